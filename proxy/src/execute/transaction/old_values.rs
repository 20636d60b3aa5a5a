//! Logs the [`UndoHints`] of a distributed commit's branches.
//!
//! Until a branch commits, it keeps its rows locked, and other connections see their old versions.
//! Those are read just before the prepare, so that the client's statements run unchanged.

use super::write_set::WriteSet;
use crate::{
    cluster::stream::{next_row, open_rows},
    error::{
        SqlError,
        failure::{BackendFailure, Failure},
    },
    execute::Executor,
};
use shardline_backend::{
    PooledConnection,
    state::{Names, SessionState, SqlLiteral},
};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::plan::TableName;
use shardline_rowwise::old_values::{differs, select_fingerprints};
use shardline_txn::undo_hints::UndoHints;
use shardline_wire::row::TextRow;
use std::sync::Arc;

/// Conditions are joined until they have this size.
const QUERY_BYTES: usize = 64 << 10;
/// Beyond this size of all conditions on a shard, their tables are scanned instead.
const CONDITION_BYTES_MAX: usize = 8 << 20;
/// The variables that affect a condition.
const CONDITION_VARIABLES: [&str; 3] = ["time_zone", "sql_mode", "div_precision_increment"];
/// The lock timeout ends a wait behind DDL that itself waits for the transaction.
const QUERY_PREFIX: &str = "SET STATEMENT sql_big_selects = 1, max_statement_time = 0, \
     sql_select_limit = 18446744073709551615, lock_wait_timeout = 10 FOR";

/// Rows that a statement may update or delete, in a table with generated columns that depend on the
/// time zone.
#[derive(Clone, Debug)]
pub(crate) struct ReplacedRows {
    table: Arc<TableName>,
    /// `None` for all rows.
    condition: Option<String>,
    settings: SessionState,
}

impl ReplacedRows {
    pub(crate) fn new(table: TableName, condition: Option<String>, session: &SessionState) -> Self {
        let mut settings = SessionState::new(session.names().in_utf8(), None);
        for (name, value) in session.variables().filter(|it| CONDITION_VARIABLES.contains(&it.0)) {
            // It fitted in the larger state.
            let _ = settings.set_variable(name, value.clone());
        }
        Self { table: Arc::new(table), condition, settings }
    }

    fn zone(&self) -> Option<&SqlLiteral> {
        self.settings.variable("time_zone")
    }
}

/// The [`ReplacedRows`] of one branch.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplacedRowSet {
    entries: Vec<ReplacedRows>,
    bytes: usize,
}

impl ReplacedRowSet {
    pub(crate) fn add(&mut self, rows: &ReplacedRows) {
        self.bytes += rows.condition.as_ref().map_or(0, String::len);
        let condition = rows.condition.as_ref().filter(|_| self.bytes <= CONDITION_BYTES_MAX);
        let is_alike =
            |it: &&mut ReplacedRows| it.table == rows.table && it.settings == rows.settings;
        match (self.entries.iter_mut().rfind(is_alike).map(|it| &mut it.condition), condition) {
            (Some(None), _) => {}
            (Some(Some(known)), Some(more)) if known.len() < QUERY_BYTES => {
                known.extend([" OR ", more]);
            }
            _ => self.entries.push(ReplacedRows { condition: condition.cloned(), ..rows.clone() }),
        }
    }
}

/// Logs the hints of the branch on `shard`, if it needs any.
pub(super) async fn log_hints(
    exec: &mut Executor,
    shard: ShardId,
    written: &WriteSet,
    catalog: &Catalog,
) -> Result<(), Failure> {
    let names = written.tables(shard).into_iter().flatten();
    let mut tables = names.filter_map(|it| catalog.table(&it.database, &it.table));
    if !tables.any(|table| table.depends_on_time_zone()) {
        return Ok(());
    }
    let entries = written.replaced_rows(shard).map_or(&[][..], |it| &it.entries);
    let zone =
        entries.first().map_or(exec.state.variable("time_zone"), ReplacedRows::zone).cloned();
    let mut hints = UndoHints::in_zone(zone.as_ref().map(|it| it.plain_text().to_string()));
    if entries.iter().any(|it| it.zone() != zone.as_ref()) {
        hints.distrust_images();
    }

    let mut log = HintLog { exec, shard, catalog, zone, hints };
    let mut scanned = Vec::new();
    let (whole, narrowed): (Vec<_>, Vec<_>) = entries.iter().partition(|it| it.condition.is_none());
    for rows in whole.into_iter().chain(narrowed) {
        if !scanned.contains(&&rows.table) && Box::pin(log.add(rows)).await? == Extent::Table {
            scanned.push(&rows.table);
        }
    }
    Ok(log.flush().await?)
}

/// How much of a table the hints cover.
#[derive(PartialEq)]
enum Extent {
    Rows,
    Table,
}

/// Writes hints into a branch, in bounded memory.
struct HintLog<'a> {
    exec: &'a mut Executor,
    shard: ShardId,
    catalog: &'a Catalog,
    /// The zone in which a compensation computes the values that have no fingerprint.
    zone: Option<SqlLiteral>,
    hints: UndoHints,
}

impl HintLog<'_> {
    async fn add(&mut self, rows: &ReplacedRows) -> Result<Extent, Failure> {
        let distributed = self.exec.shared.distributed.clone();
        let is_virtual =
            distributed.lacks_stored_columns(self.catalog, self.shard, &rows.table).await;
        let table = self.catalog.table(&rows.table.database, &rows.table.table);
        let Some(table) = table.filter(|_| !is_virtual) else { return Ok(Extent::Table) };
        let differs = differs(table, "", self.exec.mode);
        let select = format!("{QUERY_PREFIX} {} WHERE", select_fingerprints(table));

        if let Some(condition) = &rows.condition {
            let filter = if rows.zone() == self.zone.as_ref() { &differs } else { "TRUE" };
            let sql = format!("{select} ({condition}) AND {filter}");
            // A condition can fail on a row that its statement never looked at.
            if self.add_query(rows.settings.clone(), &sql).await?.is_ok() {
                return Ok(Extent::Rows);
            }
        }

        let mut settings = SessionState::new(Names::utf8mb4(), None);
        if let Some(zone) = &self.zone {
            set(&mut settings, "time_zone", zone.clone())?;
        }
        let added = self.add_query(settings, &format!("{select} {differs}")).await?;
        added.map(|()| Extent::Table).map_err(|failure| {
            let reason = match failure {
                BackendFailure::Told(error) => error.message_text().to_string(),
                BackendFailure::Lost(reason) => reason,
            };
            self.lost(&format!("cannot read the old rows of '{}': {reason}", table.name)).into()
        })
    }

    /// Logs the fingerprints that a query returns. The inner error is the query's.
    async fn add_query(
        &mut self,
        mut settings: SessionState,
        sql: &str,
    ) -> Result<Result<(), BackendFailure>, Failure> {
        set(&mut settings, "tx_isolation", SqlLiteral::from_trusted("'READ-COMMITTED'"))?;
        // A connection cannot leave its database for none.
        settings.set_database(self.exec.state.database());
        let mut reader = self.exec.connection_outside_transaction(self.shard).await?;
        Ok(self.stream(&mut reader, &settings, sql).await)
    }

    async fn stream(
        &mut self,
        reader: &mut PooledConnection,
        settings: &SessionState,
        sql: &str,
    ) -> Result<(), BackendFailure> {
        reader.apply(settings).await?;
        open_rows(reader, sql).await?;
        while let Some(row) = next_row(reader).await? {
            TextRow::new(&row).flatten().flatten().for_each(|it| self.hints.add_value(it));
            if self.hints.fill_savepoint() {
                self.flush().await.map_err(BackendFailure::Told)?;
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), SqlError> {
        for sql in Vec::from_iter(self.hints.statements()) {
            let Some(branch) = self.exec.branches.get_mut(self.shard) else { break };
            let logged = branch.query_ok(sql.as_bytes()).await;
            logged.map_err(|error| self.lost(&error.to_string()))?;
        }
        self.hints = UndoHints::default();
        Ok(())
    }

    fn lost(&self, reason: &str) -> SqlError {
        SqlError::transaction_lost(&self.exec.shard_name(self.shard), reason)
    }
}

fn set(settings: &mut SessionState, name: &str, value: SqlLiteral) -> Result<(), SqlError> {
    settings.set_variable(name, value).map_err(|error| SqlError::internal(error.to_string()))
}
