//! SHOW statements that present the cluster as one server, and EXPLAIN SHARDING.

use crate::{
    cluster::{peers::PEER_USER, sessions::is_question},
    execute::{Position, settings::Settings},
    session::Session,
};
use shardline_backend::{TextLimits, TextResult};
use shardline_ddl::{row_id, unique};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{
    catalog::Catalog, er, id::ShardId, privileges::Privileges, sql::quote_identifier,
};
use shardline_results::{
    answer::{Protocol, Table, like},
    diagnostics::Level,
};
use shardline_router::{
    clause,
    expand::{self, InlineContext},
    plan::{
        Compute, Fetch, Plan, Rewrite, SessionList, ShardSql, ShardStatement, TableName, Target,
    },
    reserved::is_hidden_database,
    router::{Router, Scratch},
    search::QueryExpansion,
    template::{BindError, BindInput, LiteralSpan, SessionValues, Template},
    view::SessionView,
};
use shardline_syntax::ddl::CreateTable;
use shardline_wire::value::ColumnType;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Pattern of the status variables that hold a position in one shard's binlog.
const ONE_SHARDS_PLACE: &str = "binlog\\_snapshot\\_%";
/// ER_UNKNOWN_ERROR, for warnings that have no error number of their own.
const LEFT_OUT: u16 = er::UNKNOWN_ERROR;
/// Maximum characters of a statement in SHOW PROCESSLIST without FULL.
const INFO_CHARS_MAX: usize = 100;

/// Builds the result of SHOW PROCESSLIST, or of SHOW SESSIONS, which has one more column.
pub(super) fn processlist_table(
    sessions: &[shardline_registry::SessionView],
    list: SessionList,
) -> Table {
    let names =
        ["Id", "User", "Host", "db", "Command", "Time", "State", "Info", "Progress", "Pinned_by"];
    let with_pins = list == SessionList::Sessions;
    let names = &names[..names.len() - usize::from(!with_pins)];
    let full = list != SessionList::Processes { full: false };
    let info = if full { ColumnType::LongBlob } else { ColumnType::VarString };
    let mut table = Table::of_text(names)
        .with_kind(0, ColumnType::LongLong, false)
        .with_kind(5, ColumnType::Long, false)
        .with_kind(7, info, false)
        .with_kind(8, ColumnType::Double, false);
    for session in sessions {
        let info = (!session.statement.is_empty()).then(|| {
            let text = String::from_utf8_lossy(&session.statement);
            let chars_max = if full { usize::MAX } else { INFO_CHARS_MAX };
            text.chars().take(chars_max).collect::<String>()
        });
        let row = [
            Some(session.id.to_string()),
            Some(session.user.clone()),
            Some(session.host.clone()),
            session.database.clone(),
            Some(session.command.clone().into_owned()),
            Some(session.elapsed.as_secs().to_string()),
            Some(session.state.clone().into_owned()),
            info,
            Some("0.000".to_owned()),
            session.pinned_by.clone(),
        ];
        table.push(row.into_iter().take(names.len()));
    }
    table
}

impl Session {
    pub(super) fn databases_table(&self, pattern: Option<&str>) -> Table {
        let name = match pattern {
            Some(pattern) => format!("Database ({pattern})"),
            None => "Database".to_owned(),
        };
        let catalog = self.exec.catalog();
        let system = ["information_schema", "mysql", "performance_schema", "sys"];
        let mut names: Vec<&str> = catalog.databases.keys().map(String::as_str).collect();
        names.extend(system.iter().filter(|name| !catalog.databases.contains_key(**name)));
        names.sort_unstable();
        let mut table = Table::of_text(&[&name]);
        let rights = self.privileges(&catalog);
        let sees = |name: &str| {
            rights.everywhere().contains(Privileges::SHOW_DATABASES)
                || name == "information_schema"
                || rights.reaches(name)
        };
        for name in names {
            let shown = pattern.is_none_or(|pattern| like(pattern, name));
            if shown && sees(name) && !is_hidden_database(name) {
                table.push([Some(name.to_owned())]);
            }
        }
        table
    }

    /// SHOW PROCESSLIST and SHOW SESSIONS, for all proxies. A peer proxy gets only local sessions.
    pub(crate) async fn show_sessions(
        &mut self,
        list: SessionList,
        protocol: Protocol,
        position: Position,
    ) -> Result<(), Failure> {
        // That is how another proxy collects the cluster's list.
        let sessions = if self.user == PEER_USER && list == SessionList::Sessions {
            self.exec.shared.sessions_here()
        } else {
            self.sessions_shown().await?
        };
        self.exec.answer_table(&processlist_table(&sessions, list), protocol, position)
    }

    /// Returns the sessions that this session's account may see.
    pub(super) async fn sessions_shown(
        &mut self,
    ) -> Result<Vec<shardline_registry::SessionView>, Failure> {
        let mut sessions = self.exec.shared.sessions_here();
        let shared = self.exec.shared.clone();
        let (elsewhere, missing) =
            self.exec.await_interruptibly(shared.sessions_elsewhere()).await?;
        sessions.extend(elsewhere);
        sessions.retain(|session| !is_question(session));
        sessions.sort_by_key(|session| session.id);
        for reason in missing {
            self.exec.diagnostics.push(Level::Warning, LEFT_OUT, reason);
        }
        if self.user != PEER_USER && !self.may(Privileges::PROCESS) {
            sessions.retain(|session| session.user == self.user);
        }
        Ok(sessions)
    }

    pub(super) fn shards_table(&self) -> Table {
        let names =
            ["Shard", "Address", "State", "In_use", "Idle", "Waiting", "Connections_max", "Reason"];
        let mut table = Table::of_text(&names);
        for column in 3..7 {
            table = table.with_integer(column);
        }
        for pool in self.exec.shared.pools.status() {
            let state = if pool.down.is_some() { "down" } else { "up" };
            table.push([
                Some(pool.name.to_string()),
                Some(pool.address.to_string()),
                Some(state.to_owned()),
                Some(pool.in_use.to_string()),
                Some(pool.idle.to_string()),
                Some(pool.waiting.to_string()),
                Some(pool.connections_max.to_string()),
                pool.down.map(|reason| reason.to_string()),
            ]);
        }
        table
    }

    /// Runs a query on any reachable shard.
    pub(crate) async fn query_any_shard(&mut self, sql: &[u8]) -> Result<TextResult, Failure> {
        self.query_one_of(&self.shards_for(sql, &self.exec.catalog()), sql).await
    }

    /// Runs a query on the first of these shards that is reachable.
    pub(crate) async fn query_one_of(
        &mut self,
        shards: &[ShardId],
        sql: &[u8],
    ) -> Result<TextResult, Failure> {
        let mut last = Err(SqlError::no_shards().into());
        for &shard in shards {
            let mut connection = match self.exec.connection(shard).await {
                Ok(connection) => connection,
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => {
                    last = Err(error.into());
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            let asked = async {
                connection.apply(self.exec.state()).await?;
                Ok::<_, BackendFailure>(connection.query_rows(sql, TextLimits::default()).await?)
            };
            let asked = asked.await;
            return self.exec.put_back(connection, asked).await;
        }
        last
    }

    /// SHOW STATUS: a shard's result, overridden by the proxy's own status variables.
    pub(super) async fn show_status(
        &mut self,
        pattern: Option<&str>,
        sql: &[u8],
        protocol: Protocol,
        position: Position,
    ) -> Result<(), Failure> {
        let result = self.query_any_shard(sql).await?;
        let own = self.own_status();
        let mut table = Table { columns: result.columns, rows: Vec::new() };
        let mut seen = Vec::new();
        for row in result.rows {
            let name = row.first().cloned().flatten().unwrap_or_default();
            let name = String::from_utf8_lossy(&name).into_owned();
            if like(ONE_SHARDS_PLACE, &name) {
                continue;
            }
            let value = match own.iter().find(|(own, _)| own.eq_ignore_ascii_case(&name)) {
                Some((_, value)) => Some(value.clone().into_bytes()),
                None => row.get(1).cloned().flatten().map(|value| value.to_vec()),
            };
            seen.push(name.to_ascii_lowercase());
            table.rows.push(vec![Some(name.into_bytes()), value]);
        }
        for (name, value) in own {
            let wanted = pattern.is_none_or(|pattern| like(pattern, name));
            if wanted && !seen.contains(&name.to_ascii_lowercase()) {
                table.push([Some(name.to_owned()), Some(value)]);
            }
        }
        self.exec.answer_table(&table, protocol, position)
    }

    /// Lists the `shardline_*` variables. `global` selects the defaults for new sessions.
    pub(super) fn variables_table(&self, global: bool, pattern: &str) -> Table {
        let mut table = Table::of_text(&["Variable_name", "Value"]);
        let usual = Settings::new(&self.exec.shared.settings().config);
        let settings = if global { &usual } else { &self.exec.settings };
        let scheduler = if self.exec.catalog().runs_events() { "ON" } else { "OFF" };
        let own = settings.variables(self.exec.shared.self_checks.share());
        for (name, value) in [("event_scheduler", scheduler.to_owned())].into_iter().chain(own) {
            if like(pattern, name) {
                table.push([Some(name.to_owned()), Some(value)]);
            }
        }
        table
    }

    /// Returns the status variables that the proxy reports in place of a server's.
    pub(super) fn own_status(&self) -> Vec<(&'static str, String)> {
        let registry = &self.exec.shared.registry;
        let running = registry.running();
        let questions = self.exec.shared.metrics.questions().to_string();
        let tls = self.exec.client.stream().tls_details();
        let (version, cipher) = tls.unwrap_or_default();
        let audited = self.exec.shared.distributed.findings.counts();
        let checks = &self.exec.shared.self_checks;
        let counted = |count: &AtomicU64| count.load(Ordering::Relaxed).to_string();
        vec![
            ("Connections", registry.opened().to_string()),
            ("Prepared_stmt_count", "0".to_owned()),
            ("Queries", questions.clone()),
            ("Shardline_audit_agreed", audited.agreed.to_string()),
            ("Shardline_audit_open", audited.open.to_string()),
            ("Shardline_audit_unknown", audited.unknown.to_string()),
            ("Shardline_audit_violations", audited.violations.to_string()),
            ("Shardline_self_checks", counted(&checks.checked)),
            ("Shardline_self_check_differences", counted(&checks.different)),
            ("Questions", questions),
            ("Ssl_cipher", cipher),
            ("Ssl_version", version),
            ("Threads_connected", registry.connected().to_string()),
            ("Threads_running", running.to_string()),
            ("Uptime", registry.uptime().as_secs().to_string()),
        ]
    }

    /// SHOW CREATE TABLE: a shard's result with the sharding clause added.
    pub(super) async fn show_create_table(
        &mut self,
        name: &TableName,
        protocol: Protocol,
        position: Position,
    ) -> Result<(), Failure> {
        let catalog = self.exec.catalog();
        let sql = format!(
            "SHOW CREATE TABLE {}.{}",
            quote_identifier(&name.database),
            quote_identifier(&name.table)
        );
        let result = self.query_any_shard(sql.as_bytes()).await?;
        let shown = catalog
            .table(&name.database, &name.table)
            .filter(|table| !table.is_view() && !self.exec.temporary().has(name));
        let clause =
            shown.and_then(|table| shardline_router::clause::of_table::clause_of(table, &catalog));
        let indexes = shown.into_iter().flat_map(|table| catalog.unique_global_indexes(table.id));
        let indexes: Vec<_> = indexes.map(AsRef::as_ref).collect();
        let hides = shown.is_some_and(|table| self.hides_row_id(table));
        let mut table = Table { columns: result.columns, rows: Vec::new() };
        for row in result.rows {
            let mut row: Vec<_> =
                row.into_iter().map(|value| value.map(|value| value.to_vec())).collect();
            if let Some(Some(text)) = row.get_mut(1) {
                if hides || !indexes.is_empty() {
                    *text = shardline_syntax::ddl::edit_as_text(text, |own| {
                        let own = unique::shown(own, indexes.iter().copied());
                        if hides { row_id::hide(&own) } else { own }
                    });
                }
                if let Some(clause) = &clause {
                    *text = with_carrier(text, &clause::render_as_comment(clause, &name.database));
                }
            }
            table.rows.push(row);
        }
        self.show_view_definer(name, &mut table);
        self.exec.answer_table(&table, protocol, position)
    }

    /// Returns the session settings that affect parsing and planning.
    pub(crate) fn view(&self) -> SessionView<'_> {
        SessionView {
            database: self.exec.state().database(),
            sql_mode: self.exec.mode(),
            allow_explicit_ids: self.exec.settings.allow_explicit_ids,
        }
    }
}

/// Plans a statement without running it. Sequence values are placeholders.
pub(crate) fn plan_alone(
    template: &Template,
    sql: &[u8],
    literals: &[LiteralSpan],
    catalog: &Catalog,
    session: &SessionValues,
) -> Result<Plan, SqlError> {
    let mut ids = None;
    loop {
        let ids_now = ids.clone();
        let input = BindInput { sql, literals, params: None, session, catalog, ids: ids_now };
        match template.bind(&input) {
            Ok(plan) => return Ok(plan),
            Err(BindError::NeedsIds { count, .. }) if ids.is_none() => {
                ids = Some(1..count.saturating_add(1));
            }
            Err(BindError::Refused(refusal)) => return Ok(Plan::Refuse(refusal)),
            Err(error @ BindError::NeedsIds { .. }) => {
                return Err(SqlError::internal(error.to_string()));
            }
        }
    }
}

/// The result of explaining a statement.
#[derive(Debug, Default)]
pub(crate) struct PlanExplanation {
    /// The lines of the plan's text form.
    pub(crate) lines: Vec<String>,
    /// The statements that would be sent to the shards first.
    pub(crate) parts: Vec<ShardStatement>,
    /// The tables whose rows would be fetched to the compute node.
    pub(super) fetches: Vec<Fetch>,
    /// The shards to which the compute node's results may be written.
    pub(crate) written: Vec<shardline_model::id::ShardId>,
}

impl PlanExplanation {
    fn add(&mut self, inner: PlanExplanation) {
        self.lines.extend(inner.lines.into_iter().map(|line| format!("  {line}")));
        self.parts.extend(inner.parts);
        self.fetches.extend(inner.fetches);
        self.written.extend(inner.written);
    }
}

/// Plans a statement and describes the plan.
pub(crate) fn explain_statement(
    router: &Router,
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Arc<Catalog>,
    session: &SessionValues,
) -> Result<PlanExplanation, SqlError> {
    let mut scratch = Scratch::new();
    let template = router.prepare(sql, view, catalog, &mut scratch);
    let template = template.map_err(|refusal| SqlError::refused(&refusal))?;
    if let Some((Rewrite::InlineViews, _)) = template.rewrite() {
        let (database, mode) = (view.database, view.sql_mode);
        let reading =
            InlineContext { database, mode, utf8: true, catalog, collations: &Default::default() };
        let text =
            expand::inline_views(sql, &reading).map_err(|refusal| SqlError::refused(&refusal))?;
        return explain_statement(router, &text, view, catalog, session);
    }
    if let Some(expansion) =
        template.rewrite().and_then(|_| QueryExpansion::of(sql, None, view, catalog))
    {
        let mut plan = explain_statement(
            router,
            &expansion.rewrite_with_words(std::iter::empty()),
            view,
            catalog,
            session,
        )?;
        plan.lines.insert(
            0,
            format!(
                "first collect the query expansion words: {}",
                String::from_utf8_lossy(&expansion.query)
            ),
        );
        return Ok(plan);
    }
    if let Some((_, refusal)) = template.rewrite() {
        return Err(SqlError::refused(refusal));
    }
    let plan = plan_alone(&template, sql, scratch.literals(), catalog, session)?;
    let first = match &plan {
        Plan::Compute(compute) => &compute.first[..],
        _ => &[],
    };
    if first.is_empty() {
        let mut lines: Vec<String> = plan.describe(catalog).lines().map(str::to_owned).collect();
        let literals = scratch.literals();
        let input = BindInput { sql, literals, params: None, session, catalog, ids: None };
        let lookup = template.lookup(&input).filter(|_| matches!(plan, Plan::Scatter(_)));
        if let Some(lookup) = lookup {
            lines.push(format!(
                "  outside transactions only the shards found in global index {}:",
                lookup.index
            ));
            let asked = lookup.parts.iter();
            let asked = asked
                .map(|part| (catalog.shard_name(part.shard), String::from_utf8_lossy(&part.sql)));
            lines.extend(asked.map(|(shard, sql)| format!("    {shard}: {sql}")));
        }
        let parts = parts(&plan, sql, catalog);
        let outcomes = if let Plan::StagedWrite(write) = &plan { &write.outcomes[..] } else { &[] };
        let written = outcomes.iter().flat_map(|it| it.shards.iter().copied()).collect();
        let fetches = if let Plan::Compute(compute) = plan { compute.fetches } else { Vec::new() };
        return Ok(PlanExplanation { lines, parts, fetches, written });
    }
    // Plan with 0 in place of each subquery, as its value will be a literal too.
    let (mut all, mut text, mut copied) = (PlanExplanation::default(), Vec::new(), 0);
    for place in first {
        let place = &place.text;
        let inner = sql.get(place.start + 1..place.end - 1).unwrap_or_default();
        all.lines.push(format!("first {}", String::from_utf8_lossy(inner)));
        all.add(explain_statement(router, inner, view, catalog, session)?);
        text.extend_from_slice(&sql[copied..place.start]);
        text.extend_from_slice(b"(0) ");
        copied = place.end;
    }
    text.extend_from_slice(&sql[copied..]);
    all.lines.push("then, with 0 in place of each subquery result".into());
    all.add(explain_statement(router, &text, view, catalog, session)?);
    Ok(all)
}

/// Returns the shard statements of a plan, except those that depend on row data.
fn parts(plan: &Plan, sql: &[u8], catalog: &Catalog) -> Vec<ShardStatement> {
    match plan {
        Plan::Single(single) => {
            let shard = match single.target {
                Target::Shard(shard) => Some(shard),
                Target::Any => catalog.shard_ids().first().copied(),
            };
            let sql = match &single.sql {
                ShardSql::Unchanged => sql.to_vec(),
                ShardSql::Edited { sql, .. } => sql.clone(),
            };
            shard.map(|shard| ShardStatement { shard, sql }).into_iter().collect()
        }
        Plan::Scatter(scatter) => scatter.parts.clone(),
        Plan::Write(write) => write.statements().cloned().collect(),
        Plan::Compute(compute) => fetch_statements(compute),
        Plan::StagedWrite(rehearsal) => fetch_statements(&rehearsal.compute),
        Plan::Steps(_) | Plan::Ddl(_) | Plan::Session(_) | Plan::Rewrite(..) | Plan::Refuse(_) => {
            Vec::new()
        }
    }
}

fn fetch_statements(compute: &Compute) -> Vec<ShardStatement> {
    let groups = compute.groups.iter().flat_map(|groups| &groups.scatter.parts);
    compute.fetches.iter().flat_map(|fetch| &fetch.parts).chain(groups).cloned().collect()
}

/// Puts the clause at the end of the `) ENGINE=` line, before what follows (PARTITION BY).
fn with_carrier(create: &[u8], carrier: &str) -> Vec<u8> {
    let start = CreateTable::of_printed(create).body.map_or(create.len(), |body| body.end);
    let end = memchr::memchr(b'\n', &create[start..]).map_or(create.len(), |at| start + at);
    let mut text = create[..end].to_vec();
    text.push(b' ');
    text.extend_from_slice(carrier.as_bytes());
    text.extend_from_slice(&create[end..]);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clause_stands_on_the_engine_line() {
        let create = b"CREATE TABLE `t` (\n  `a` int\n) ENGINE=InnoDB\n PARTITION BY HASH (`a`)";
        let text = with_carrier(create, "/*!999999 X */");
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains(") ENGINE=InnoDB /*!999999 X */\n PARTITION"));
    }
}
