//! The `shardline cluster`, `database`, `table`, `session`, `txn`, `explain` and `sql-stats`
//! commands.

use super::{
    access::{percent_encode, print_output},
    deploy, diagnosis,
    live_arguments::{
        ClusterVerb, DatabaseVerb, ExplainArguments, HeatArguments, SessionVerb, StatisticsVerb,
        TableArguments, TableVerb, TransactionVerb,
    },
    shard::client,
    show::{bytes, count, table},
};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_api::handlers::live::{ExplainRequest, KillRequest, KillResult};
use shardline_operations::{
    cluster::{ClusterView, MetaNodeView, ProxyView, ServerView},
    monitoring::capacity::CapacityView,
    statistics::{
        advice::{KeyAdvice, KeyCandidate},
        heat::HeatView,
        live::{
            DigestListing, DigestView, PlanView, SeriesView, ServerPlanView, SessionRow,
            TransactionRow,
        },
        tables::{DatabaseView, TableView},
    },
    view::Listing,
};

/// Maximum number of characters of SQL text shown in a table cell.
const TEXT_CHARS: usize = 80;

pub(super) fn maybe(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(super) fn cut(text: Option<&str>) -> String {
    text.unwrap_or("-").chars().take(TEXT_CHARS).collect()
}

pub(super) fn us(us: Option<u64>) -> String {
    us.map_or_else(|| "-".to_owned(), |us| format!("{:.2} ms", us as f64 / 1e3))
}

pub(super) fn rows(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = table(header);
    for row in rows {
        table.add_row(row);
    }
    table.to_string()
}

/// Runs `shardline cluster`.
pub(super) async fn cluster(verb: &ClusterVerb) -> Result<(), Failure> {
    match verb {
        ClusterVerb::Show(api) => {
            let cluster: ClusterView = client(api)?.get("/api/v1/cluster").await?;
            print_output(&cluster, api.output, || summary(&cluster))
        }
        ClusterVerb::Servers(api) => {
            let all: Listing<ServerView> = client(api)?.get("/api/v1/servers").await?;
            print_output(&all, api.output, || servers(&all.items))
        }
        ClusterVerb::Proxies(api) => {
            let all: Listing<ProxyView> = client(api)?.get("/api/v1/proxies").await?;
            print_output(&all, api.output, || {
                let row = |proxy: &ProxyView| {
                    vec![
                        proxy.id.to_string(),
                        proxy.address.clone(),
                        proxy.version.clone(),
                        proxy.state.clone(),
                        maybe(proxy.acknowledged_epoch),
                        maybe(proxy.sessions),
                        maybe(proxy.statements_per_s),
                        proxy.p99_us.map_or_else(
                            || "-".to_owned(),
                            |us| format!("{:.1} ms", us as f64 / 1_000.0),
                        ),
                    ]
                };
                let header = [
                    "PROXY",
                    "ADDRESS",
                    "VERSION",
                    "STATE",
                    "EPOCH",
                    "SESSIONS",
                    "STATEMENTS/S",
                    "P99",
                ];
                rows(&header, all.items.iter().map(row))
            })
        }
        ClusterVerb::Nodes(api) => {
            let all: Listing<MetaNodeView> = client(api)?.get("/api/v1/meta-nodes").await?;
            print_output(&all, api.output, || {
                let row = |node: &MetaNodeView| {
                    vec![
                        node.id.to_string(),
                        node.address.clone(),
                        node.role.clone(),
                        maybe(node.matched_index),
                    ]
                };
                rows(&["NODE", "ADDRESS", "ROLE", "LOG INDEX"], all.items.iter().map(row))
            })
        }
        ClusterVerb::Capacity(api) => {
            let all: Listing<CapacityView> = client(api)?.get("/api/v1/capacity").await?;
            print_output(&all, api.output, || {
                let row = |one: &CapacityView| {
                    let grows = |per_day: i64| match per_day {
                        0.. => bytes(per_day.unsigned_abs()),
                        _ => format!("-{}", bytes(per_day.unsigned_abs())),
                    };
                    vec![
                        one.shard.clone(),
                        one.address.clone(),
                        maybe(one.size.map(bytes)),
                        maybe(one.free.map(bytes)),
                        maybe(one.per_day.map(grows)),
                        maybe(one.days_left),
                    ]
                };
                let header = ["SHARD", "SERVER", "DISK", "FREE", "GROWTH/DAY", "DAYS LEFT"];
                rows(&header, all.items.iter().map(row))
            })
        }
        ClusterVerb::Rates(arguments) => {
            let path = format!("/api/v1/metrics/series?minutes={}", arguments.minutes);
            let series: SeriesView = client(&arguments.api)?.get(&path).await?;
            series.missing.iter().for_each(|reason| eprintln!("! {reason}"));
            print_output(&series, arguments.api.output, || rates(&series))
        }
        ClusterVerb::Load(arguments) => diagnosis::load(arguments).await,
        ClusterVerb::Watch(api) => client(api)?.stream("/api/v1/events").await,
        ClusterVerb::Check(arguments) => deploy::check(arguments).await,
        ClusterVerb::Deploy(arguments) => deploy::deploy(arguments).await,
        ClusterVerb::Upgrade(arguments) => deploy::upgrade(arguments).await,
        ClusterVerb::Rollback(arguments) => deploy::roll_back(arguments).await,
        ClusterVerb::Finalize(arguments) => super::finalize::run(arguments).await,
        ClusterVerb::RecoverMetadata(arguments) => {
            super::recovery::recover_metadata(arguments).await
        }
        ClusterVerb::Resume(arguments) => super::recovery::resume(arguments).await,
        ClusterVerb::SetNodes(arguments) => deploy::set_nodes(arguments).await,
    }
}

fn summary(cluster: &ClusterView) -> String {
    let mut text = format!("{} · {}\n", cluster.name, cluster.health.sentence);
    for reason in &cluster.health.reasons {
        text.push_str(&format!("  {}: {}\n", reason.code, reason.text));
    }
    text.push_str(&format!(
        "{} databases · {} tables · {} jobs running · catalog epoch {}",
        cluster.databases, cluster.tables, cluster.jobs_running, cluster.epoch
    ));
    text.push_str(&format!(" · {}", cluster.cluster_version.describe()));
    if let Some(now) = &cluster.now {
        text.push_str(&format!(
            "\n{:.0} statements/s · {:.1} errors/s · p50 {} · p99 {} · {} sessions",
            now.statements_per_s,
            now.errors_per_s,
            us(now.p50_us),
            us(now.p99_us),
            now.sessions
        ));
    }
    text
}

fn servers(servers: &[ServerView]) -> String {
    let row = |server: &ServerView| {
        vec![
            server.shard.clone(),
            server.role.clone(),
            server.address.clone(),
            if server.up { "up" } else { "down" }.to_owned(),
            maybe(server.version.as_ref()),
            format!("{} of {}", maybe(server.connections), maybe(server.connections_max)),
            maybe(server.problem.as_ref()),
        ]
    };
    let header = ["SHARD", "ROLE", "ADDRESS", "STATE", "VERSION", "CONNECTIONS", "PROBLEM"];
    rows(&header, servers.iter().map(row))
}

fn rates(series: &SeriesView) -> String {
    let header = ["INTERVAL END", "STATEMENTS/S", "ERRORS/S", "P50", "P99", "SESSIONS"];
    let points = series.points.iter().map(|point| {
        vec![
            format_utc(point.unix_s),
            format!("{:.1}", point.statements_per_s),
            format!("{:.1}", point.errors_per_s),
            us(point.p50_us),
            us(point.p99_us),
            point.sessions.to_string(),
        ]
    });
    rows(&header, points)
}

/// Runs `shardline database`.
pub(super) async fn database(verb: &DatabaseVerb) -> Result<(), Failure> {
    let DatabaseVerb::List(api) = verb;
    let all: Listing<DatabaseView> = client(api)?.get("/api/v1/databases").await?;
    print_output(&all, api.output, || {
        let row = |one: &DatabaseView| {
            vec![
                one.name.clone(),
                one.home.clone(),
                one.collation.clone(),
                one.tables.to_string(),
                maybe(one.guard.as_ref()),
            ]
        };
        rows(&["DATABASE", "HOME SHARD", "COLLATION", "TABLES", "GUARD"], all.items.iter().map(row))
    })
}

/// Runs `shardline table`.
pub(super) async fn tables(verb: &TableVerb) -> Result<(), Failure> {
    match verb {
        TableVerb::Recycled(api) => super::recycle_bin::list(api).await,
        TableVerb::Undrop(arguments) => super::recycle_bin::undrop(arguments).await,
        TableVerb::Purge(arguments) => super::recycle_bin::purge(arguments).await,
        TableVerb::Retention(arguments) => super::recycle_bin::retention(arguments).await,
        TableVerb::List(arguments) => {
            let path = format!("/api/v1/databases/{}/tables", percent_encode(&arguments.database));
            let all: Listing<TableView> = client(&arguments.api)?.get(&path).await?;
            print_output(&all, arguments.api.output, || {
                let row = |one: &TableView| {
                    vec![
                        one.name.clone(),
                        one.kind.clone(),
                        one.clause.clone().unwrap_or_else(|| "-".to_owned()),
                        one.rows.map_or_else(|| "-".to_owned(), count),
                        one.bytes.map_or_else(|| "-".to_owned(), bytes),
                        one.skew.map_or_else(|| "-".to_owned(), |skew| format!("{skew:.2}")),
                    ]
                };
                let header = ["TABLE", "KIND", "SHARDING", "ROWS", "SIZE", "SKEW"];
                rows(&header, all.items.iter().map(row))
            })
        }
        TableVerb::Show(arguments) => {
            let one: TableView = client(&arguments.api)?.get(&path(arguments)?).await?;
            print_output(&one, arguments.api.output, || placement(&one))
        }
        TableVerb::Describe(arguments) => {
            diagnosis::describe(&path(arguments)?, &arguments.api).await
        }
        TableVerb::Keys(arguments) => {
            let path = format!("{}/keys", path(arguments)?);
            let found: KeyAdvice = client(&arguments.api)?.get(&path).await?;
            print_output(&found, arguments.api.output, || keys(&found))
        }
        TableVerb::Heat(HeatArguments { table, minutes }) => {
            let path = format!("{}/heat?minutes={minutes}", path(table)?);
            let found: HeatView = client(&table.api)?.get(&path).await?;
            found.missing.iter().for_each(|reason| eprintln!("! {reason}"));
            print_output(&found, table.api.output, || heat(&found))
        }
    }
}

/// Returns the API path of a table given as `DATABASE.TABLE`.
fn path(arguments: &TableArguments) -> Result<String, Failure> {
    let mut is_quoted = false;
    let is_separator = |c: char| {
        is_quoted ^= c == '`';
        c == '.' && !is_quoted
    };
    let unquote = |name: &str| {
        name.strip_prefix('`')
            .and_then(|it| it.strip_suffix('`'))
            .map_or(name.to_owned(), |it| it.replace("``", "`"))
    };
    let (database, name) = arguments
        .table
        .split_once(is_separator)
        .ok_or_else(|| Failure::new(ExitReason::Usage, "specify the table as DATABASE.TABLE"))?;
    Ok(format!(
        "/api/v1/databases/{}/tables/{}",
        percent_encode(&unquote(database)),
        percent_encode(&unquote(name))
    ))
}

fn keys(advice: &KeyAdvice) -> String {
    let row = |one: &KeyCandidate| {
        let values = maybe(one.values.map(count));
        vec![
            one.column.clone(),
            format!("{:.1} %", one.on_one_shard * 100.0),
            if one.few_values { format!("{values} (too few)") } else { values },
            one.clause.clone(),
        ]
    };
    let header = ["COLUMN", "SINGLE-SHARD CALLS", "DISTINCT VALUES", "CLAUSE"];
    let table = rows(&header, advice.candidates.iter().map(row));
    let calls = count(advice.calls);
    let problem = advice.candidates.first().and_then(|best| best.problem.clone());
    let best = match (&advice.statement, problem) {
        (Some(statement), _) => format!("{statement};"),
        (None, Some(problem)) => format!("! {problem}"),
        (None, None) => {
            "No recommendation yet: run the application for a while to collect statements"
                .to_owned()
        }
    };
    format!("Based on {calls} observed statement executions\n{table}\n{best}")
}

fn heat(heat: &HeatView) -> String {
    const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let peak = |rates: &[f64]| rates.iter().copied().fold(0.0, f64::max);
    let most = heat.parts.iter().map(|part| peak(&part.per_s)).fold(0.0, f64::max);
    // Round up so that any nonzero rate is visible.
    let bar = |rate: &f64| match most > 0.0 {
        true => BARS[(rate / most * 8.0).ceil().clamp(0.0, 8.0) as usize],
        false => ' ',
    };
    let row = |what: &str, shards: &str, rates: &[f64]| {
        let mean = rates.iter().sum::<f64>() / rates.len().max(1) as f64;
        let bars = rates.iter().map(bar).collect();
        let rates = [mean, peak(rates)].map(|rate| format!("{rate:.1}"));
        [what.to_owned(), shards.to_owned()].into_iter().chain(rates).chain([bars]).collect()
    };
    let mut all: Vec<Vec<String>> = heat
        .parts
        .iter()
        .map(|part| row(&part.what, &part.shards.join(" "), &part.per_s))
        .collect();
    if peak(&heat.everywhere) > 0.0 {
        all.push(row("no shard key", "all", &heat.everywhere));
    }
    let (tables, minutes) = (heat.tables.join(" "), heat.step_s / 60);
    let table = rows(&["KEYS", "SHARDS", "MEAN/S", "PEAK/S", "TIMELINE"], all);
    format!("{tables} · from {} · {minutes} min per bar\n{table}", format_utc(heat.from_unix_s))
}

fn placement(one: &TableView) -> String {
    let how = one.clause.as_deref().unwrap_or(&one.kind);
    let parts = one.shards.iter().map(|part| {
        vec![
            part.shard.clone(),
            part.share.clone(),
            part.rows.map_or_else(|| "-".to_owned(), count),
            part.bytes.map_or_else(|| "-".to_owned(), bytes),
            maybe(part.problem.as_ref()),
        ]
    });
    let parts = rows(&["SHARD", "OWNS", "ROWS", "SIZE", "PROBLEM"], parts);
    let skew = one.skew.map_or_else(String::new, |skew| format!(" · skew {skew:.2}"));
    format!("{}.{} · {how}{skew}\n{parts}", one.database, one.name)
}

/// Runs `shardline session`.
pub(super) async fn session(verb: &SessionVerb) -> Result<(), Failure> {
    match verb {
        SessionVerb::List(api) => {
            let all: Listing<SessionRow> = client(api)?.get("/api/v1/sessions").await?;
            all.missing.iter().for_each(|reason| eprintln!("! {reason}"));
            print_output(&all, api.output, || {
                let row = |one: &SessionRow| {
                    vec![
                        one.id.to_string(),
                        one.user.clone(),
                        one.host.clone(),
                        maybe(one.database.as_ref()),
                        one.command.clone(),
                        format!("{} ms", one.elapsed_ms),
                        maybe(one.pinned_by.as_ref()),
                        cut(one.statement.as_deref()),
                    ]
                };
                let header = [
                    "SESSION",
                    "USER",
                    "HOST",
                    "DATABASE",
                    "COMMAND",
                    "TIME",
                    "PINNED BY",
                    "STATEMENT",
                ];
                rows(&header, all.items.iter().map(row))
            })
        }
        SessionVerb::Kill(arguments) => {
            let path = format!("/api/v1/sessions/{}:kill", arguments.id);
            let request = KillRequest { query_only: arguments.query_only };
            let killed: KillResult = client(&arguments.api)?.post(&path, &request).await?;
            print_output(&killed, arguments.api.output, || {
                format!("✓ kill request sent to session {}", killed.id)
            })
        }
    }
}

/// Runs `shardline txn`.
pub(super) async fn transaction(verb: &TransactionVerb) -> Result<(), Failure> {
    let api = match verb {
        TransactionVerb::List(api) => api,
        TransactionVerb::Waits(api) => return diagnosis::lock_waits(api).await,
        TransactionVerb::Resolve(arguments) => return diagnosis::resolve(arguments).await,
    };
    let all: Listing<TransactionRow> = client(api)?.get("/api/v1/transactions").await?;
    print_output(&all, api.output, || {
        let names = ["xid", "state", "anchor", "shards", "age", "waits_for"];
        let row = |one: &TransactionRow| {
            names.iter().map(|name| maybe(one.get(*name).cloned().flatten())).collect()
        };
        let header = ["XID", "STATE", "ANCHOR", "SHARDS", "AGE", "WAITING FOR"];
        rows(&header, all.items.iter().map(row))
    })
}

/// Runs `shardline explain`.
pub(super) async fn explain(arguments: &ExplainArguments) -> Result<(), Failure> {
    let request = ExplainRequest {
        database: arguments.database.clone(),
        sql: arguments.sql.clone(),
        servers: arguments.servers,
    };
    let plan: PlanView = client(&arguments.api)?.post("/api/v1/sql:explain", &request).await?;
    print_output(&plan, arguments.api.output, || {
        let servers = plan.servers.iter().map(server_plan);
        std::iter::once(plan.plan.join("\n")).chain(servers).collect::<Vec<_>>().join("\n\n")
    })
}

pub(super) fn server_plan(one: &ServerPlanView) -> String {
    let head = format!("{}: {}", one.shard, one.statement);
    if let Some(problem) = &one.problem {
        return format!("{head}\n! {problem}");
    }
    let columns: Vec<&str> = one.columns.iter().map(String::as_str).collect();
    let row = |row: &Vec<Option<String>>| row.iter().map(|value| maybe(value.as_ref())).collect();
    format!("{head}\n{}", rows(&columns, one.rows.iter().map(row)))
}

/// Runs `shardline sql-stats`.
pub(super) async fn statistics(verb: &StatisticsVerb) -> Result<(), Failure> {
    match verb {
        StatisticsVerb::Top(arguments) => {
            let mut path = format!(
                "/api/v1/sql/digests?order={}&limit={}",
                percent_encode(&arguments.order),
                arguments.limit
            );
            if let Some(database) = &arguments.database {
                path.push_str(&format!("&database={}", percent_encode(database)));
            }
            let all: DigestListing = client(&arguments.api)?.get(&path).await?;
            all.missing.iter().for_each(|reason| eprintln!("! {reason}"));
            print_output(&all, arguments.api.output, || digests(&all.items))
        }
        StatisticsVerb::Slow(arguments) => diagnosis::slow(arguments).await,
        StatisticsVerb::Diagnose(arguments) => diagnosis::digest(arguments).await,
        StatisticsVerb::Show(arguments) => {
            let path = format!("/api/v1/sql/digests/{}", percent_encode(&arguments.id));
            let one: DigestView = client(&arguments.api)?.get(&path).await?;
            print_output(&one, arguments.api.output, || {
                format!(
                    "{}\n{}",
                    one.text.as_deref().unwrap_or("-"),
                    digests(std::slice::from_ref(&one))
                )
            })
        }
    }
}

pub(super) fn digests(all: &[DigestView]) -> String {
    let row = |one: &DigestView| {
        vec![
            one.id.clone(),
            count(one.calls),
            one.errors.to_string(),
            us(Some(one.mean_us)),
            us(one.p99_us),
            us(Some(one.max_us)),
            format!("{:.1}", one.shards_touched),
            count(one.table_copies),
            maybe(one.database.as_ref()),
            cut(one.text.as_deref()),
        ]
    };
    let header = [
        "DIGEST",
        "CALLS",
        "ERRORS",
        "MEAN",
        "P99",
        "MAX",
        "SHARDS",
        "COPIES",
        "DATABASE",
        "STATEMENT",
    ];
    rows(&header, all.iter().map(row))
}
