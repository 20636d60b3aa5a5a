//! Undoes a branch's changes inside an open local transaction, in one of three modes: all or
//! nothing, only the rows that still match (listing the others), or overwriting every row.
//!
//! Nothing here commits. A transaction that locks a row to be undone has written on top of aborted
//! data, so its connection is killed if it belongs to a proxy.

mod row;
mod session_zone;

use crate::{
    anchor::number,
    control::{Control, ControlConnection, ControlError},
    fault,
    spool::BranchChanges,
    stuck::StuckRow,
    table_definitions::TableDefinitions,
};
use shardline_backend::PacketResponse;
use shardline_binlog::{
    ChangeKind, RowChange,
    undo::{self, RowReport, TableDefinition, UndoError, UndoStatement},
};
use shardline_model::{er, id::ShardId, time_zone_log};
use shardline_txn::{
    sql::{Packet, StatementRole},
    undo_hints::{ExpressionSettings, UndoHints},
};
use std::{
    collections::{BTreeSet, HashSet},
    future::Future,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Maximum bytes of a long value that one statement sends.
const PIECE_BYTES: usize = 4 << 20;
/// Maximum bytes of statements per packet, unless a single statement is larger.
const PACKET_BYTES: usize = 1 << 20;
/// How long a packet runs before its blockers are looked up.
const LOOK_AFTER: Duration = Duration::from_millis(50);
/// After this many packets the undo is a long one. Starting it again would cost more than waiting
/// for a lock, and its packets are slow without being blocked.
const LONG_PACKETS: u64 = 100;
const LONG_LOOK_AFTER: Duration = Duration::from_millis(500);
const LONG_LOCK_WAIT: &str = "SET SESSION innodb_lock_wait_timeout = 600";
/// Maximum number of rows listed with their images.
pub(super) const ROWS_LISTED_MAX: usize = 16;
/// Bytes reserved for a packet's overhead beyond its statements.
const STATEMENT_ROOM: usize = 4_096;

/// No other writer causes these errors, so `merge` must not pass over the row.
const HA_FTS_INVALID_DOCID: u16 = 182;
const BINLOG_CACHE_FULL: [u16; 2] = [er::TRANS_CACHE_FULL, er::BINLOG_ROW_LOGGING_FAILED];
/// A procedure does not exist, or the account may not call it. The shard's setup has warned of that.
const NO_PROCEDURE: [u16; 2] = [er::SP_DOES_NOT_EXIST, er::PROCACCESS_DENIED_ERROR];
const OUT_OF_RANGE: &str = "ERROR 1690 ";

/// Transient errors: lock waits, deadlocks, full disks, read-only or stopping servers, and kills.
/// Any other error of an undo statement is attributed to its row.
const PASSING: [u16; 20] = [
    er::LOCK_WAIT_TIMEOUT,
    er::LOCK_DEADLOCK,
    er::DISK_FULL,
    er::OUTOFMEMORY,
    er::OUT_OF_SORTMEMORY,
    er::CON_COUNT_ERROR,
    er::OUT_OF_RESOURCES,
    er::SERVER_SHUTDOWN,
    er::RECORD_FILE_FULL,
    er::ERROR_DURING_COMMIT,
    er::OPTION_PREVENTS_STATEMENT,
    er::QUERY_INTERRUPTED,
    er::CANT_EXECUTE_IN_READ_ONLY_TRANSACTION,
    er::READ_ONLY_MODE,
    er::CONNECTION_KILLED,
    er::STATEMENT_TIMEOUT,
    er::QUERY_TIMEOUT,
    er::RUN_HOOK_ERROR,
    er::LOCK_NOWAIT,
    er::CHECKREAD,
];

/// Why an undo did not complete.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompensationError {
    /// A transient failure.
    #[error(transparent)]
    Later(#[from] ControlError),
    /// A failure that a retry alone cannot fix.
    #[error("{0}")]
    Never(String),
}

impl From<UndoError> for CompensationError {
    fn from(error: UndoError) -> Self {
        CompensationError::Never(error.to_string())
    }
}

/// The undo of one branch.
pub(super) struct Undo<'a> {
    pub(super) control: &'a Control,
    pub(super) shard: ShardId,
    pub(super) definitions: TableDefinitions,
    /// The server's `max_allowed_packet`.
    pub(super) packet_max: usize,
    /// The number of packets sent so far.
    pub(super) packets: AtomicU64,
    pub(super) hints: UndoHints,
    /// What a session that sets nothing gets from the server's `sql_mode`.
    pub(super) server_settings: ExpressionSettings,
    /// Whether an operator accepts other generated values where no settings give the old ones.
    pub(super) may_recompute: bool,
}

/// The result of undoing only the rows that still match.
#[derive(Debug, Default)]
pub(super) struct PartialUndo {
    pub(super) undone: usize,
    /// The number of changes whose rows differ from what the branch wrote.
    pub(super) differing: usize,
    /// The first few rows that differ.
    pub(super) rows: Vec<StuckRow>,
}

impl Undo<'_> {
    /// Undoes and counts all changes. `None` if a row differs or needs other settings; the
    /// caller must then roll back.
    pub(super) async fn all(
        &self,
        mut changes: BranchChanges,
        connection: &mut ControlConnection,
    ) -> Result<Option<usize>, CompensationError> {
        let mut undone = 0;
        while let Some(changes) = changes.next().await? {
            fault::point("settle.undo_batch", self.shard).await.map_err(ControlError::from)?;
            if changes
                .iter()
                .any(|change| self.needs_session_zone(change) || self.needs_settings(change))
            {
                return Ok(None);
            }
            let statements = self.plan(&changes)?;
            let mut rest = &statements[..];
            while !rest.is_empty() {
                let length = batch_length(rest, PACKET_BYTES.min(self.statement_max()));
                let (batch, later) = rest.split_at(length);
                if !self.run(connection, batch).await?.0 {
                    return Ok(None);
                }
                rest = later;
            }
            undone += changes.len();
        }
        Ok(Some(undone))
    }

    /// Undoes the changes whose rows still match what the branch wrote. A row that differs is left
    /// as it is, including the branch's earlier changes to it.
    pub(super) async fn undo_matching(
        &self,
        mut changes: BranchChanges,
        connection: &mut ControlConnection,
    ) -> Result<PartialUndo, CompensationError> {
        let mut survey = PartialUndo::default();
        let mut left: HashSet<u128> = HashSet::new();
        let mut zones = row::time_zones(connection).await?;
        while let Some(changes) = changes.next().await? {
            for change in changes.iter().rev() {
                let subject = undo::report_row(change, &self.lookup())?;
                let key = row_hash(&subject);
                let reason = if left.contains(&key) {
                    "a later change to the same row cannot be undone".to_owned()
                } else {
                    let Some(reason) = self.undo_row(connection, change, &mut zones).await? else {
                        survey.undone += 1;
                        continue;
                    };
                    if self.may_recompute && reason.starts_with(OUT_OF_RANGE) {
                        return Err(CompensationError::Never(format!(
                            "{reason}; if that is a virtual column, correct its expression on this shard's primary"
                        )));
                    }
                    reason
                };
                survey.differing += 1;
                if !left.contains(&key) && survey.rows.len() < ROWS_LISTED_MAX {
                    survey.rows.push(describe(connection, &subject, reason).await?);
                }
                left.insert(key);
                if change.kind == ChangeKind::Update {
                    let before =
                        RowChange { kind: ChangeKind::Delete, after: None, ..change.clone() };
                    let before = undo::report_row(&before, &self.lookup())?;
                    left.insert(row_hash(&before));
                }
            }
        }
        Ok(survey)
    }

    /// Restores every row's before image, whatever its current value.
    pub(super) async fn overwrite(
        &self,
        mut changes: BranchChanges,
        connection: &mut ControlConnection,
    ) -> Result<usize, CompensationError> {
        let mut undone = 0;
        let mut zones = row::time_zones(connection).await?;
        while let Some(changes) = changes.next().await? {
            for change in changes.iter().rev() {
                if self.has_generated_columns(change) {
                    self.overwrite_generated(connection, change, &mut zones).await?;
                } else {
                    self.overwrite_row(connection, change).await?;
                }
            }
            undone += changes.len();
        }
        Ok(undone)
    }

    async fn overwrite_row(
        &self,
        connection: &mut ControlConnection,
        change: &RowChange,
    ) -> Result<(), CompensationError> {
        self.log_time_zone(connection).await?;
        for statement in
            undo::overwrite(std::slice::from_ref(change), &self.lookup(), self.statement_max())?
        {
            self.set_variables(connection, &statement).await?;
            let packet = Packet::default().then(StatementRole::Plain, &statement.sql);
            let answer = self.run_killing_blockers(connection, &packet).await?;
            if let Some((_, error)) = answer.failed {
                return Err(match is_transient(error.code) {
                    true => CompensationError::Later(ControlError::Refused(error)),
                    false => CompensationError::Never(error.to_string()),
                });
            }
        }
        Ok(())
    }

    /// Lets MySQL's replicas compute the generated columns of the next statements as this session does.
    async fn log_time_zone(&self, connection: &mut ControlConnection) -> Result<(), ControlError> {
        let is_mariadb = connection.server_version().contains("MariaDB");
        if is_mariadb || !self.definitions.values().any(TableDefinition::has_expressions) {
            return Ok(());
        }
        match send(connection, time_zone_log::CALL).await {
            Err(error) if error.number().is_some_and(|it| NO_PROCEDURE.contains(&it)) => Ok(()),
            sent => sent,
        }
    }

    async fn set_variables(
        &self,
        connection: &mut ControlConnection,
        statement: &UndoStatement,
    ) -> Result<(), CompensationError> {
        for variable in &statement.variables {
            if variable.value.len() > self.packet_max {
                return Err(CompensationError::Never(format!(
                    "a value of {} bytes exceeds the shard's max_allowed_packet; raise that, and \
                     the proxy retries within a minute",
                    variable.value.len()
                )));
            }
            for sql in variable.assignments(PIECE_BYTES.min(self.statement_max())) {
                let packet = Packet::default().then(StatementRole::Plain, &sql);
                let answer = run_while_alive(self.control, self.shard, connection, &packet).await?;
                if let Some((_, error)) = answer.failed {
                    return Err(ControlError::Refused(error).into());
                }
            }
        }
        Ok(())
    }

    fn plan(&self, changes: &[RowChange]) -> Result<Vec<UndoStatement>, CompensationError> {
        Ok(undo::plan(changes, &self.lookup(), self.statement_max())?)
    }

    fn lookup<'u>(
        &'u self,
    ) -> impl Fn(&str, &str) -> Option<&'u TableDefinition> + Send + Sync + use<'u> {
        let definitions = &self.definitions;
        move |database, table| definitions.get(&(database.to_owned(), table.to_owned()))
    }

    fn statement_max(&self) -> usize {
        self.packet_max.saturating_sub(STATEMENT_ROOM) / 2
    }

    /// Runs statements and their verifications. Returns whether all succeeded and, if not, why.
    async fn run(
        &self,
        connection: &mut ControlConnection,
        statements: &[UndoStatement],
    ) -> Result<(bool, String), CompensationError> {
        if statements.is_empty() {
            return Ok((true, String::new()));
        }
        self.log_time_zone(connection).await?;
        let mut packet = Packet::default();
        for statement in statements {
            self.set_variables(connection, statement).await?;
            packet = packet.then(StatementRole::Plain, &statement.sql);
            if let Some(verify) = &statement.verify {
                packet = packet.then(StatementRole::Check, verify);
            }
        }
        let answer = self.run_killing_blockers(connection, &packet).await?;
        if let Some((_, error)) = answer.failed {
            if is_transient(error.code) {
                return Err(CompensationError::Later(ControlError::Refused(error)));
            }
            if BINLOG_CACHE_FULL.contains(&error.code) {
                return Err(CompensationError::Never(format!(
                    "the shard cannot log the undo ({error}); raise max_binlog_cache_size on all its servers, and the proxy retries within a minute"
                )));
            }
            if error.code == HA_FTS_INVALID_DOCID {
                return Err(CompensationError::Never(
                    "a full-text index rejects a row's old FTS_DOC_ID; drop the table's FULLTEXT indexes on \
                     this shard's primary, wait for the compensation, and add them again".to_owned(),
                ));
            }
            return Ok((false, error.to_string()));
        }
        let results = answer.results.iter().zip(packet.parts());
        for (result, part) in results {
            let first = result.rows.rows.first().and_then(|row| row.first()?.as_ref());
            let fits = match part {
                StatementRole::Check => first.and_then(number) == Some(1),
                StatementRole::Plain
                | StatementRole::Lock
                | StatementRole::Decisive
                | StatementRole::Commit => result.affected == 1,
            };
            if !fits {
                return Ok((false, "the row differs from what the transaction wrote".to_owned()));
            }
        }
        Ok((true, String::new()))
    }

    /// Runs a packet, killing any proxy connections that block it.
    async fn run_killing_blockers(
        &self,
        connection: &mut ControlConnection,
        packet: &Packet,
    ) -> Result<PacketResponse, ControlError> {
        let thread = connection.thread_id();
        let sent = self.packets.fetch_add(1, Ordering::Relaxed);
        if sent == LONG_PACKETS {
            send(connection, LONG_LOCK_WAIT).await?;
        }
        let look_after = if sent < LONG_PACKETS { LOOK_AFTER } else { LONG_LOOK_AFTER };
        let mut work =
            std::pin::pin!(run_while_alive(self.control, self.shard, connection, packet));
        loop {
            if let Some(done) = until(work.as_mut(), tokio::time::sleep(look_after)).await {
                return done;
            }
            if let Some(done) = until(work.as_mut(), self.kill_blockers(thread)).await {
                return done;
            }
        }
    }

    /// Kills the proxy connections that hold locks that `thread` waits for.
    async fn kill_blockers(&self, thread: u32) {
        let waits = match self.control.lock_waits(self.shard).await {
            Ok(waits) => waits,
            Err(error) => {
                tracing::debug!(shard = %self.shard, %error, "cannot find the transactions that block compensation");
                return;
            }
        };
        let own = waits.iter().filter(|wait| wait.waiter.thread == thread);
        let blockers: BTreeSet<u32> = own.map(|wait| wait.blocker.thread).collect();
        for blocker in blockers {
            match self.control.kill_writer(self.shard, blocker.into(), is_incarnation).await {
                Ok(true) => {
                    tracing::warn!(shard = %self.shard, thread = blocker, "killed a connection that blocked compensation");
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(shard = %self.shard, %error, "cannot kill a connection that blocks compensation")
                }
            }
        }
    }
}

/// Runs a packet while the server is seen to work on it. No fixed timeout suits every branch.
pub(super) async fn run_while_alive(
    control: &Control,
    shard: ShardId,
    connection: &mut ControlConnection,
    packet: &Packet,
) -> Result<PacketResponse, ControlError> {
    let thread = connection.thread_id();
    let lost = control.statement_lost(shard, thread);
    connection.run_until(packet, lost).await
}

/// Identifies a row in 16 bytes, since millions may differ.
fn row_hash(row: &RowReport) -> u128 {
    xxhash_rust::xxh3::xxh3_128(format!("{}\0{}", row.table, row.key).as_bytes())
}

/// Returns the result of `work`, or `None` if `other` finishes first.
async fn until<T>(work: impl Future<Output = T>, other: impl Future<Output = ()>) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = other => None,
    }
}

fn is_transient(number: u16) -> bool {
    PASSING.contains(&number)
}

/// Whether `user` is the account of a proxy incarnation.
fn is_incarnation(user: &str) -> bool {
    let number = user.strip_prefix("shardline-");
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// The number of statements that fit in the next packet; at least 1. One that reads variables
/// goes alone, because the next reuses their names.
fn batch_length(statements: &[UndoStatement], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |statement: &&UndoStatement| {
        bytes += statement.sql.len() + statement.verify.as_ref().map_or(0, String::len) + 4;
        bytes <= bytes_max && statement.variables.is_empty()
    };
    statements.iter().take_while(fits).count().max(1)
}

async fn describe(
    connection: &mut ControlConnection,
    subject: &RowReport,
    reason: String,
) -> Result<StuckRow, CompensationError> {
    let found = connection.query(&subject.sql).await?.rows;
    Ok(StuckRow::new(subject, found.first().map(|row| subject.describe(row)), reason))
}

async fn send(connection: &mut ControlConnection, sql: &str) -> Result<(), ControlError> {
    connection.query(sql).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_incarnations_are_killed() {
        for (user, expected) in [
            ("shardline-7", true),
            ("shardline-", false),
            ("shardline", false),
            ("shardline-x", false),
            ("app", false),
        ] {
            assert_eq!(is_incarnation(user), expected, "{user}");
        }
    }

    #[test]
    fn packets_are_filled_but_never_empty() {
        let statement = |length: usize| UndoStatement {
            change: 0,
            kind: ChangeKind::Insert,
            sql: "x".repeat(length),
            variables: Vec::new(),
            verify: None,
        };
        assert_eq!(batch_length(&[statement(PACKET_BYTES * 2), statement(1)], PACKET_BYTES), 1);
        let small = vec![statement(PACKET_BYTES / 4); 9];
        assert_eq!(batch_length(&small, PACKET_BYTES), 3);
        assert_eq!(batch_length(&small[..2], PACKET_BYTES), 2);
    }
}
