//! Undoes a branch's changes inside an open local transaction, in one of three modes: all or
//! nothing, only the rows that still match (listing the others), or overwriting every row.
//!
//! Nothing here commits. A transaction that locks a row to be undone has written on top of aborted
//! data, so its connection is killed if it belongs to a proxy.

use crate::{
    anchor::number,
    control::{Control, ControlConnection, ControlError},
    stuck::StuckRow,
    table_definitions::TableDefinitions,
};
use shardline_backend::PacketResponse;
use shardline_binlog::{
    ChangeKind, RowChange,
    undo::{self, RowReport, TableDefinition, UndoError, UndoStatement},
};
use shardline_model::id::ShardId;
use shardline_txn::sql::{Packet, StatementRole};
use std::{
    collections::{BTreeSet, HashSet},
    future::Future,
    time::Duration,
};

/// Maximum number of changes planned at once.
const PLANNED_MAX: usize = 64;
/// Maximum bytes of statements per packet, unless a single statement is larger.
const PACKET_BYTES: usize = 1 << 20;
/// How long a packet runs before its blockers are looked up.
const LOOK_AFTER: Duration = Duration::from_millis(50);
/// Maximum number of rows listed with their images.
pub(super) const ROWS_LISTED_MAX: usize = 16;
/// Bytes reserved for a packet's overhead beyond its statements.
const STATEMENT_ROOM: usize = 4_096;

/// Transient errors: lock waits, deadlocks, full disks, read-only or stopping servers, and kills.
/// Any other error of an undo statement is attributed to its row.
const PASSING: [u16; 20] = [
    1205, 1213, 1021, 1037, 1038, 1040, 1041, 1053, 1114, 1180, 1290, 1317, 1792, 1836, 1927, 1969,
    3024, 3100, 3572, 1020,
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
    pub(super) changes: &'a [RowChange],
    pub(super) definitions: &'a TableDefinitions,
    /// The server's `max_allowed_packet`.
    pub(super) packet_max: usize,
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

impl<'u> Undo<'u> {
    /// Undoes all changes. Returns false if a row differs; the caller must then roll back.
    pub(super) async fn all(
        &self,
        connection: &mut ControlConnection,
    ) -> Result<bool, CompensationError> {
        let mut end = self.changes.len();
        while end > 0 {
            let start = end.saturating_sub(PLANNED_MAX);
            let statements = self.plan(&self.changes[start..end])?;
            let mut rest = &statements[..];
            while !rest.is_empty() {
                let (batch, later) = rest.split_at(batch_length(rest));
                if !self.run(connection, batch).await?.0 {
                    return Ok(false);
                }
                rest = later;
            }
            end = start;
        }
        Ok(true)
    }

    /// Undoes the changes whose rows still match what the branch wrote. A row that differs is left
    /// as it is, including the branch's earlier changes to it.
    pub(super) async fn undo_matching(
        &self,
        connection: &mut ControlConnection,
    ) -> Result<PartialUndo, CompensationError> {
        let mut survey = PartialUndo::default();
        let mut left: HashSet<(String, String)> = HashSet::new();
        for change in self.changes.iter().rev() {
            let subject = undo::report_row(change, &self.lookup())?;
            let key = (subject.table.clone(), subject.key.clone());
            let reason = if left.contains(&key) {
                "a later change to the same row cannot be undone".to_owned()
            } else {
                let statements = self.plan(std::slice::from_ref(change))?;
                send(connection, "SAVEPOINT shardline_undo").await?;
                let (undone, reason) = self.run(connection, &statements).await?;
                if undone {
                    survey.undone += 1;
                    continue;
                }
                send(connection, "ROLLBACK TO SAVEPOINT shardline_undo").await?;
                reason
            };
            survey.differing += 1;
            if !left.contains(&key) && survey.rows.len() < ROWS_LISTED_MAX {
                survey.rows.push(describe(connection, &subject, reason).await?);
            }
            left.insert(key);
            if change.kind == ChangeKind::Update {
                let before = RowChange { kind: ChangeKind::Delete, after: None, ..change.clone() };
                let before = undo::report_row(&before, &self.lookup())?;
                left.insert((before.table, before.key));
            }
        }
        Ok(survey)
    }

    /// Restores every row's before image, whatever its current value.
    pub(super) async fn overwrite(
        &self,
        connection: &mut ControlConnection,
    ) -> Result<usize, CompensationError> {
        let mut end = self.changes.len();
        while end > 0 {
            let start = end.saturating_sub(PLANNED_MAX);
            let changes = &self.changes[start..end];
            for sql in undo::overwrite(changes, &self.lookup(), self.statement_max())? {
                let packet = Packet::default().then(StatementRole::Plain, &sql);
                let answer = self.run_killing_blockers(connection, &packet).await?;
                if let Some((_, error)) = answer.failed {
                    return Err(match is_transient(error.code) {
                        true => CompensationError::Later(ControlError::Refused(error)),
                        false => CompensationError::Never(error.to_string()),
                    });
                }
            }
            end = start;
        }
        Ok(self.changes.len())
    }

    fn plan(&self, changes: &[RowChange]) -> Result<Vec<UndoStatement>, CompensationError> {
        Ok(undo::plan(changes, &self.lookup(), self.statement_max())?)
    }

    fn lookup(&self) -> impl Fn(&str, &str) -> Option<&'u TableDefinition> + Send + Sync + use<'u> {
        let definitions = self.definitions;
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
        let mut packet = Packet::default();
        for statement in statements {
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
        let mut work = std::pin::pin!(connection.run(packet));
        loop {
            if let Some(done) = until(work.as_mut(), tokio::time::sleep(LOOK_AFTER)).await {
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

/// The number of statements that fit in the next packet; at least 1.
fn batch_length(statements: &[UndoStatement]) -> usize {
    let mut bytes = 0;
    let fits = |statement: &&UndoStatement| {
        bytes += statement.sql.len() + statement.verify.as_ref().map_or(0, String::len) + 4;
        bytes <= PACKET_BYTES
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
            verify: None,
        };
        assert_eq!(batch_length(&[statement(PACKET_BYTES * 2), statement(1)]), 1);
        let small = vec![statement(PACKET_BYTES / 4); 9];
        assert_eq!(batch_length(&small), 3);
        assert_eq!(batch_length(&small[..2]), 2);
    }
}
