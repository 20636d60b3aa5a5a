//! Logs the [`UndoHints`] of a distributed commit's branches.
//!
//! Until a branch commits, it keeps its rows locked, and other connections see their old versions.
//! Those are read just before the prepare, so that the client's statements run unchanged.

use super::write_set::WriteSet;
use crate::execute::Executor;
use shardline_backend::{
    PooledConnection,
    state::{Names, SessionState, SqlLiteral},
};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{catalog::Catalog, er, id::ShardId};
use shardline_results::stream::{next_row, open_rows};
use shardline_router::plan::TableName;
use shardline_rowwise::old_values::{differs, select_fingerprints};
use shardline_txn::undo_hints::{ExpressionSettings, UndoHints};
use shardline_wire::row::TextRow;
use std::sync::Arc;

/// Conditions are joined until they have this size.
const QUERY_BYTES: usize = 64 << 10;
/// Beyond this size of all conditions on a shard, their tables are scanned instead.
const CONDITION_BYTES_MAX: usize = 8 << 20;
/// The variables that affect a condition.
const CONDITION_VARIABLES: [&str; 5] =
    ["time_zone", "sql_mode", "div_precision_increment", "default_week_format", "lc_time_names"];
/// A wait for the metadata lock would be behind DDL that itself waits for the transaction.
const QUERY_PREFIX: &str = "SET STATEMENT sql_big_selects = 1, max_statement_time = 0, \
     sql_select_limit = 18446744073709551615, lock_wait_timeout = 0 FOR";

/// The condition of a statement whose old rows are not needed.
pub(crate) const NO_ROWS: &str = "FALSE";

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

pub(crate) fn expression_settings(session: &SessionState) -> ExpressionSettings {
    ExpressionSettings::of_session(|name| session.variable(name).map(SqlLiteral::plain_text))
}

/// The [`ReplacedRows`] of one branch.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplacedRowSet {
    entries: Vec<ReplacedRows>,
    bytes: usize,
}

impl ReplacedRowSet {
    pub(crate) fn add(&mut self, rows: &ReplacedRows) {
        self.bytes += rows.condition.as_ref().filter(|it| *it != NO_ROWS).map_or(0, String::len);
        let condition = rows
            .condition
            .as_ref()
            .filter(|it| *it == NO_ROWS || self.bytes <= CONDITION_BYTES_MAX);
        let is_alike =
            |it: &&mut ReplacedRows| it.table == rows.table && it.settings == rows.settings;
        match (self.entries.iter_mut().rfind(is_alike).map(|it| &mut it.condition), condition) {
            (Some(None), _) => {}
            (Some(_), Some(more)) if more == NO_ROWS => {}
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
    let Some(ReplacedRowSet { entries, .. }) = written.replaced_rows(shard) else { return Ok(()) };
    // A compensation computes a table's values in the zone of its first write.
    let zone_of = |rows: &ReplacedRows| entries.iter().find(|it| it.table == rows.table)?.zone();
    let name = |zone: &SqlLiteral| zone.plain_text().into_owned();
    let mut hints = UndoHints::in_zone(entries.first().and_then(zone_of).map(name));
    for rows in entries {
        hints.set_zone(&rows.table.database, &rows.table.table, zone_of(rows).map(name));
        hints.add_settings(
            &rows.table.database,
            &rows.table.table,
            expression_settings(&rows.settings),
        );
        if exec.mode().is_mariadb() && rows.zone() != zone_of(rows) {
            hints.distrust_images();
        }
    }

    let mut log = HintLog { exec, shard, catalog, hints };
    let mut scanned = Vec::new();
    let (whole, narrowed): (Vec<_>, Vec<_>) = entries
        .iter()
        .filter(|it| it.condition.as_deref() != Some(NO_ROWS))
        .partition(|it| it.condition.is_none());
    for rows in whole.into_iter().chain(narrowed) {
        if !scanned.contains(&&rows.table)
            && Box::pin(log.add(rows, zone_of(rows))).await? == Extent::Table
        {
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
    hints: UndoHints,
}

impl HintLog<'_> {
    /// Logs the values that `zone` does not reproduce.
    async fn add(
        &mut self,
        rows: &ReplacedRows,
        zone: Option<&SqlLiteral>,
    ) -> Result<Extent, Failure> {
        let distributed = self.exec.shared.distributed.clone();
        let is_virtual =
            distributed.lacks_stored_columns(self.catalog, self.shard, &rows.table).await;
        let table = self.catalog.table(&rows.table.database, &rows.table.table);
        let Some(table) = table.filter(|_| !is_virtual) else { return Ok(Extent::Table) };
        let differs = match table.depends_on_opening_session() {
            true => "TRUE".to_owned(),
            false => differs(table, "", self.exec.mode()),
        };
        let select = format!("{QUERY_PREFIX} {} WHERE", select_fingerprints(table));

        if table.computes_dates() {
            self.hints.distrust_images();
        }

        if let Some(condition) = &rows.condition {
            let is_predictable = rows.zone() == zone && !table.computes_dates();
            let filter = if is_predictable { &differs } else { "TRUE" };
            let sql = format!("{select} ({condition}) AND {filter}");
            // A condition can fail on a row that its statement never looked at.
            if self.add_query(rows.settings.clone(), &sql).await?.is_ok() {
                return Ok(Extent::Rows);
            }
        }

        let mut settings = SessionState::new(Names::utf8mb4(), None);
        // The mode that a compensation tries first.
        set(&mut settings, "sql_mode", SqlLiteral::from_trusted("'ALLOW_INVALID_DATES'"))?;
        if let Some(zone) = zone {
            set(&mut settings, "time_zone", zone.clone())?;
        }
        let added = self.add_query(settings, &format!("{select} {differs}")).await?;
        added.map(|()| Extent::Table).map_err(|failure| {
            let reason = match failure {
                BackendFailure::Told(error) if error.number == er::LOCK_WAIT_TIMEOUT => {
                    return SqlError::deadlock_with_ddl(&table.name).into();
                }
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
        settings.set_database(self.exec.state().database());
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
            let Some(branch) = self.exec.connections.branches.get_mut(self.shard) else { break };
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
    Ok(settings.set_variable(name, value)?)
}
