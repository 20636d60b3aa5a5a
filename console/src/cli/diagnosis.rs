//! The commands that find the cause of an incident: slow statements, digests, load, lock waits and
//! the support bundle.

use super::{
    access::{percent_encode, print_output},
    confirm,
    diagnosis_arguments::{
        DiagnoseArguments, LoadArguments, ResolveArguments, SlowArguments, TimeRange,
    },
    live::{cut, digests, maybe, rows, server_plan, us},
    live_arguments::DigestArguments,
    operator_arguments::ApiArguments,
    shard::client,
    show::{bytes, count},
};
use serde_json::{Value, json};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_operations::{
    monitoring::server_history::LoadHistory,
    statistics::{
        diagnosis::Diagnosis,
        live::{ShardTimeView, SlowView, TransactionRow},
        lock_waits::{LockParty, LockWaitView},
        slow::CsvFile,
        structure::StructureView,
    },
    view::Listing,
};
use shardline_stats::Phase;
use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt};

/// Builds a query string from a limit, a time range and the filters that are set.
pub(super) fn query(limit: u64, range: &TimeRange, filters: &[(&str, &Option<String>)]) -> String {
    let [since, until] = [range.since, range.until].map(|time| time.map(|it| it.to_string()));
    let times = [("since", &since), ("until", &until)];
    let set = times
        .iter()
        .chain(filters)
        .filter_map(|(name, value)| Some(format!("&{name}={}", percent_encode(value.as_ref()?))));
    format!("?limit={limit}{}", set.collect::<String>())
}

/// Reports the data that a response lacks.
pub(super) fn warn(missing: &[String]) {
    missing.iter().for_each(|reason| eprintln!("! {reason}"));
}

/// Runs `shardline sql-stats slow`.
pub(super) async fn slow(arguments: &SlowArguments) -> Result<(), Failure> {
    let SlowArguments { limit, range, min_ms, search, account, database, shard, digest, csv, api } =
        arguments;
    let min_ms = min_ms.map(|ms| ms.to_string());
    let filters = [
        ("min_ms", &min_ms),
        ("search", search),
        ("user", account),
        ("database", database),
        ("shard", shard),
        ("digest", digest),
    ];
    let query = query(*limit, range, &filters);
    if *csv {
        let file: CsvFile = client(api)?.get(&format!("/api/v1/sql/slow:export{query}")).await?;
        warn(&file.missing);
        print!("{}", file.csv);
        return Ok(());
    }
    let all: Listing<SlowView> = client(api)?.get(&format!("/api/v1/sql/slow{query}")).await?;
    warn(&all.missing);
    let row = |one: &SlowView| {
        let phases = Phase::NAMES.into_iter().zip(one.timings.all()).filter(|(_, ms)| *ms >= 1.0);
        vec![
            format_utc(one.unix_s),
            format!("{} ms", one.ms),
            Vec::from_iter(phases.map(|(name, ms)| format!("{name} {ms:.0}"))).join(", "),
            Vec::from_iter(one.shards.iter().map(ShardTimeView::text)).join(", "),
            one.user.clone(),
            maybe(one.database.as_ref()),
            maybe(one.error),
            one.digest.clone(),
            cut(one.sample.as_deref().or(one.text.as_deref())),
        ]
    };
    let header = [
        "TIME",
        "DURATION",
        "PHASES (MS)",
        "SHARDS",
        "USER",
        "DATABASE",
        "ERROR",
        "DIGEST",
        "STATEMENT",
    ];
    print_output(&all, api.output, || rows(&header, all.items.iter().map(row)))
}

/// Runs `shardline sql-stats diagnose`.
pub(super) async fn digest(DigestArguments { id, api }: &DigestArguments) -> Result<(), Failure> {
    let found: Diagnosis =
        client(api)?.get(&format!("/api/v1/sql/digests/{}/diagnosis", percent_encode(id))).await?;
    warn(&found.missing);
    print_output(&found, api.output, || {
        let digest = &found.digest;
        let per_call = |rows: u64| count(rows / digest.calls.max(1));
        let mut parts = vec![
            format!(
                "{}\n{}",
                digest.text.as_deref().unwrap_or("-"),
                digests(std::slice::from_ref(digest))
            ),
            format!(
                "{} running · rows per call: {} returned, {} fetched from the shards, about {} examined",
                found.running,
                per_call(digest.rows),
                per_call(digest.rows_fetched),
                maybe(found.rows_examined.map(count))
            ),
        ];
        parts.extend(found.plan_problem.iter().map(|problem| format!("! no plan: {problem}")));
        for plan in found.plan.iter() {
            parts.push(plan.plan.join("\n"));
            parts.extend(plan.servers.first().map(server_plan));
        }
        parts.extend(found.advice.iter().map(|it| {
            format!("Advice: {}\n  {}", it.text, it.command.as_deref().unwrap_or_default())
        }));
        parts.push(format!("To limit it: shardline rule set NAME --digest {} --action limit_concurrency --limit 1 --for 1h", digest.id));
        parts.join("\n\n")
    })
}

/// Runs `shardline cluster load`.
pub(super) async fn load(
    LoadArguments { minutes, shard, api }: &LoadArguments,
) -> Result<(), Failure> {
    let shard = percent_encode(shard.as_deref().unwrap_or_default());
    let history: LoadHistory = client(api)?
        .get(&format!("/api/v1/metrics/servers?minutes={minutes}&shard={shard}"))
        .await?;
    warn(&history.missing);
    print_output(&history, api.output, || {
        let number = |value: Option<f64>| maybe(value.map(|value| format!("{value:.1}")));
        let mut lines = Vec::new();
        for server in &history.servers {
            for point in &server.points {
                let shard = history
                    .shards
                    .iter()
                    .find(|it| it.shard == server.shard && it.unix_s >= point.unix_s);
                lines.push(vec![
                    format_utc(point.unix_s),
                    format!("{} {}", server.shard, server.address),
                    number(point.statements_per_s),
                    us(shard.map(|it| it.mean_us)),
                    maybe(point.connections),
                    maybe(point.lag_s),
                    number(point.buffer_pool_hit_percent),
                    number(point.lock_waits_per_s),
                    number(point.disk_used_percent),
                ]);
            }
        }
        lines.sort();
        let header = [
            "TIME",
            "SERVER",
            "QPS",
            "SHARD LATENCY",
            "CONNECTIONS",
            "LAG S",
            "POOL HITS %",
            "LOCK WAITS/S",
            "DISK %",
        ];
        let marks =
            history.marks.iter().map(|mark| format!("\n{} {}", format_utc(mark.unix_s), mark.text));
        rows(&header, lines) + &marks.collect::<String>()
    })
}

/// Runs `shardline txn waits`.
pub(super) async fn lock_waits(api: &ApiArguments) -> Result<(), Failure> {
    let all: Listing<LockWaitView> = client(api)?.get("/api/v1/lock-waits").await?;
    warn(&all.missing);
    let name = |party: &LockParty| match &party.session {
        Some(session) => format!("{} {}", session.id, session.user),
        None => format!("server thread {}", party.thread),
    };
    let row = |wait: &LockWaitView| {
        let waiter = wait.waiter.session.as_ref();
        vec![
            name(&wait.blocker) + if wait.is_head { " (head)" } else { "" },
            wait.blocked.to_string(),
            wait.shard.clone(),
            name(&wait.waiter),
            maybe(waiter.map(|it| format!("{} ms", it.elapsed_ms))),
            cut(waiter.and_then(|it| it.statement.as_deref())),
        ]
    };
    print_output(&all, api.output, || {
        let head =
            all.items.iter().filter(|it| it.is_head).find_map(|it| it.blocker.session.as_ref());
        let hint =
            head.map(|it| format!("\nTo end the longest chain: shardline session kill {}", it.id));
        rows(
            &["BLOCKER", "BLOCKS", "SHARD", "WAITER", "TIME", "STATEMENT"],
            all.items.iter().map(row),
        ) + &hint.unwrap_or_default()
    })
}

/// Runs `shardline txn resolve`.
pub(super) async fn resolve(
    ResolveArguments { xid, choice, shard, consent, api }: &ResolveArguments,
) -> Result<(), Failure> {
    let what = format!("{choice} the rows of transaction {xid}");
    if consent.dry_run {
        println!("would {what}");
        return Ok(());
    }
    confirm::ask(&what, choice, *consent)?;
    let path = format!("/api/v1/transactions/{}:resolve", percent_encode(xid));
    let done: Listing<TransactionRow> =
        client(api)?.post(&path, &json!({"choice": choice, "shard": shard})).await?;
    let row = |one: &TransactionRow| {
        ["shard", "changes_undone", "changes_kept"]
            .map(|name| maybe(one.get(name).cloned().flatten()))
            .into()
    };
    print_output(&done, api.output, || {
        rows(&["SHARD", "CHANGES UNDONE", "CHANGES KEPT"], done.items.iter().map(row))
    })
}

/// Runs `shardline table describe` for the table at an API path.
pub(super) async fn describe(table: &str, api: &ApiArguments) -> Result<(), Failure> {
    let found: StructureView = client(api)?.get(&format!("{table}/structure")).await?;
    let yes = |is: bool| if is { "yes" } else { "" }.to_owned();
    print_output(&found, api.output, || {
        let columns = found.columns.iter().map(|it| {
            vec![
                it.name.clone(),
                it.column_type.clone(),
                yes(it.nullable),
                maybe(it.default.as_ref()),
                yes(it.is_shard_key),
            ]
        });
        let indexes = found
            .indexes
            .iter()
            .map(|it| vec![it.name.clone(), it.columns.join(", "), yes(it.unique), yes(it.global)]);
        let columns = rows(&["COLUMN", "TYPE", "NULL", "DEFAULT", "SHARD KEY"], columns);
        format!("{columns}\n\n{}", rows(&["INDEX", "COLUMNS", "UNIQUE", "GLOBAL"], indexes))
    })
}

/// Runs `shardline diagnose`.
pub(super) async fn bundle(
    DiagnoseArguments { to, api }: &DiagnoseArguments,
) -> Result<(), Failure> {
    let bundle: Value = client(api)?.get("/api/v1/support-bundle").await?;
    let path =
        to.clone().unwrap_or_else(|| format!("shardline-support-{}.json", bundle["unix_s"]).into());
    let text = format!("{bundle:#}\n");
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| {
        Failure::new(ExitReason::Failed, format!("cannot write {}: {error}", path.display()))
            .hint("choose another file with --to")
    })?;
    print_output(&json!({"file": path, "bytes": text.len()}), api.output, || {
        format!(
            "✓ wrote {} ({}); it has no passwords, literal values or client addresses",
            path.display(),
            bytes(text.len() as u64)
        )
    })
}
