//! Preflight checks: find what could make a move fail before it starts. Each finding states the
//! location, the problem and the fix. The checks modify only tables in `_shardline`.

use crate::{
    error::{MoveError, Side},
    flow::endpoint,
    preflight::server::ServerFacts,
    session::{READING, Session},
    spec::{MoveSpec, TableSpec},
    state::Direction,
    table::Table,
};
use std::{fmt, sync::Arc};

mod collations;
mod schema;
mod server;
mod server_programs;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The move may start, but may have to wait or be retried.
    Warning,
    /// The move must not start.
    Blocking,
}

/// A problem found by a preflight check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Whether the finding blocks the move.
    pub severity: Severity,
    /// Stable identifier, such as `primary_key` or `binlog_format`.
    pub code: &'static str,
    /// The affected server, table or key.
    pub place: String,
    /// What was found and why it matters.
    pub problem: String,
    /// How to fix the problem.
    pub advice: String,
}

impl Finding {
    fn blocking(
        code: &'static str,
        place: impl Into<String>,
        problem: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        let (place, problem, advice) = (place.into(), problem.into(), advice.into());
        Finding { severity: Severity::Blocking, code, place, problem, advice }
    }

    fn warning(self) -> Self {
        Finding { severity: Severity::Warning, ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}; {}", self.place, self.code, self.problem, self.advice)
    }
}

/// Checks both servers and every table.
///
/// # Errors
/// A server cannot be queried. A misconfigured server yields a finding, not an error.
pub async fn preflight(spec: &MoveSpec) -> Result<Vec<Finding>, MoveError> {
    let mut source = Session::open(Side::Source, endpoint(spec, Side::Source), READING).await?;
    let mut target = Session::open(Side::Target, endpoint(spec, Side::Target), READING).await?;
    let facts = ServerFacts::read(&mut source).await?;
    let target_facts = ServerFacts::read(&mut target).await?;
    let mut findings = facts.findings(Side::Source);
    findings.extend(target_facts.findings(Side::Target));
    for (facts, side) in [(&facts, Side::Source), (&target_facts, Side::Target)] {
        findings
            .extend(facts.check_logged(side, spec.tables.iter().map(|it| it.database.as_str())));
    }
    findings.extend(server::pair(&facts, &target_facts));
    let read_only = server::check_read_only(&mut source, spec).await?;
    if !read_only.is_empty() {
        // The other checks would fail for that reason.
        return Ok(read_only);
    }
    for (session, side) in [(&mut source, Side::Source), (&mut target, Side::Target)] {
        findings.extend(server::check_privileges(session, side, spec).await?);
    }
    findings.extend(server_programs::check(&mut source, &spec.tables).await?);
    let mut known = Vec::new();
    for (number, table) in spec.tables.iter().enumerate() {
        match Table::read(&mut source, Side::Source, number, table).await {
            Ok(table) => known.push(Arc::new(table)),
            Err(error @ MoveError::Row { .. }) => findings.push(Finding::blocking(
                "definition",
                format!("{} on the source", table.full_name()),
                error.to_string(),
                "alter the table, or remove it from the colocation group",
            )),
            Err(error) => return Err(error),
        }
    }
    if known.len() == spec.tables.len() {
        for table in &known {
            let spec = &spec.tables[table.number];
            let types = &spec.key_types;
            findings.extend(collations::check(&mut source, &mut target, spec, types).await?);
            findings.extend(schema::check_table(table, spec));
            findings.extend(schema::check_same_definition(&mut source, &mut target, spec).await?);
            findings.extend(schema::check_virtual_indexes(&mut source, spec).await?);
            let group = if table.units.is_reshard() { &[][..] } else { &known[..] };
            if !spec.proxies_enforce_keys {
                findings.extend(schema::check_foreign_keys(&mut source, spec, group).await?);
            }
        }
        if findings.iter().all(|finding| finding.code != "schema") {
            if spec.needs_transfer(Direction::Forward) {
                findings.extend(check_existing_rows(&mut target, &known).await?);
            }
            findings.extend(server::check_disk_space(&mut source, &mut target, &known).await?);
        }
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}

/// Checks the binlog settings of one server. Returns what keeps a change stream from starting.
pub(crate) async fn check_server(
    session: &mut Session,
    side: Side,
) -> Result<Option<String>, MoveError> {
    let findings = ServerFacts::read(session).await?.findings(side).into_iter();
    let blocking = findings.filter(|finding| finding.severity == Severity::Blocking);
    Ok(blocking.map(|finding| finding.to_string()).reduce(|all, one| format!("{all}; {one}")))
}

/// Fails unless the server logs these databases. A restart or a failover may have changed that, so
/// each change stream checks it.
pub(crate) async fn require_logged(
    session: &mut Session,
    side: Side,
    id: &str,
    databases: &[&str],
) -> Result<(), MoveError> {
    let finding = ServerFacts::read(session).await?.check_logged(side, databases.iter().copied());
    finding.map_or(Ok(()), |it| {
        Err(MoveError::Step {
            id: id.to_owned(),
            step: "follow the binlog",
            reason: it.to_string(),
        })
    })
}

/// Reports tables that already have rows of the moving units on the target.
async fn check_existing_rows(
    target: &mut Session,
    tables: &[Arc<Table>],
) -> Result<Vec<Finding>, MoveError> {
    let mut findings = Vec::new();
    for table in tables {
        let sql = format!("SELECT 1 FROM {} WHERE {} LIMIT 1", table.sql_name, table.rows.filter);
        if target.one("checking for existing rows", &sql).await?.rows.is_empty() {
            continue;
        }
        findings.push(Finding::blocking(
            "rows_on_target",
            format!("{} on the target", table.name),
            "the table already has rows with keys that are about to move here",
            format!(
                "inspect them (SELECT ... WHERE {}); they may be the only copy, so save them before you delete them on the target",
                table.rows.filter
            ),
        ));
    }
    Ok(findings)
}

/// The rows that a move's source may have, of a table whose other rows the move would hide.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedRows {
    /// The table's quoted and qualified name.
    pub(crate) table: String,
    /// An SQL condition.
    pub(crate) condition: String,
}

/// Reports tables with rows that the source does not own. Queries find those only as long as they
/// go to it, and no move takes them along.
pub(crate) async fn check_misplaced_rows(
    spec: &MoveSpec,
    tables: &[ExpectedRows],
) -> Result<Vec<Finding>, MoveError> {
    let mut findings = Vec::new();
    if tables.is_empty() {
        return Ok(findings);
    }
    let mut source = Session::open(Side::Source, endpoint(spec, Side::Source), READING).await?;
    for ExpectedRows { table, condition } in tables {
        let sql = format!("SELECT 1 FROM {table} WHERE ({condition}) IS NOT TRUE LIMIT 1");
        if !source.one("checking for misplaced rows", &sql).await?.rows.is_empty() {
            findings.push(Finding::blocking(
                "misplaced_rows",
                format!("{table} on the source"),
                "the table has rows that belong to another shard, and that would not move",
                "once the job is cancelled, run `shardline inspect data repair`, and restore or delete the rows that it lists",
            ));
        }
    }
    Ok(findings)
}

fn full(table: &TableSpec, side: Side) -> String {
    format!("{} on the {side}", table.full_name())
}
