//! SQL text for the `_shardline` tables and for every packet that uses them. A *packet* is one
//! multi-statement COM_QUERY. The driver reads its results in order; the server stops at the first
//! error, so no statement after a failed one runs.
//!
//! Prepare and decide run inside a client's transaction, under that session's settings. So names
//! are qualified, strings are hexadecimal, and nothing depends on `sql_mode` (deliberate failures
//! use a duplicate key or an overflow, never a NULL). COMMIT says NO CHAIN NO RELEASE to override
//! `completion_type`, and every result set has a LIMIT to override `sql_select_limit`. These
//! packets take no gap lock that outlives the packet or that many packets would hold in turn, since
//! it would starve inserts of lock rows. The other packets run on control connections, set up by
//! [`CONTROL_SESSION`].

mod counts;
mod tables;

pub use counts::{count_branches, count_left, count_orphans, count_prepared};
pub use tables::{READ_VERSION, SCHEMA_VERSION, SETUP};

use crate::{
    forget::BATCH_MAX,
    lock_key::{LockCheck, LockKey, LockSet},
    outcome::{ALL, Decision},
    recovery::SCAN_ROWS_MAX,
    xid::Xid,
};
use data_encoding::HEXLOWER;
use shardline_model::{
    er,
    id::{Incarnation, ShardId},
};
use std::fmt::Write as _;

/// Maximum number of shards in a distributed transaction: the capacity of `participants`.
pub const PARTICIPANTS_MAX: usize = 256;

/// The settings of a control connection. Under READ COMMITTED, deleting a missing row takes no gap
/// lock. The short lock wait timeout is what detects [`crate::outcome::AbortResult::Waiting`].
pub const CONTROL_SESSION: [&str; 2] = [
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SET SESSION innodb_lock_wait_timeout = 1, SESSION autocommit = 1, \
     SESSION sql_mode = 'STRICT_ALL_TABLES', SESSION time_zone = '+00:00'",
];

/// `branch.state`: committed locally and awaiting the decision.
pub const PREPARED: u8 = 1;
/// `branch.state`: keeps a branch of an aborted transaction from committing later.
pub const FENCED: u8 = 2;
/// `branch.state`: a stuck branch that an operator resolved. Set only inside the local transaction
/// that deletes the row, as a marker for binlog readers.
pub const RESOLVED: u8 = 3;

/// Encodes a decision for `gtx.state`.
pub fn state_number(decision: Decision) -> u8 {
    match decision {
        Decision::Committed => 1,
        Decision::Aborted => 2,
    }
}

/// Decodes `gtx.state`; `None` for an unknown value.
pub fn decision_of(state: u8) -> Option<Decision> {
    match state {
        1 => Some(Decision::Committed),
        2 => Some(Decision::Aborted),
        _ => None,
    }
}

/// Commits a client's transaction regardless of the session's `completion_type`.
pub const COMMIT: &str = "COMMIT AND NO CHAIN NO RELEASE";

/// Rolls back a client's transaction; under CHAIN, a plain ROLLBACK would start a new one.
pub const ROLLBACK: &str = "ROLLBACK AND NO CHAIN NO RELEASE";

/// Opens a running transaction's snapshot, by a lookup that finds no row.
pub const OPEN_SNAPSHOT: &str =
    "SELECT xid FROM _shardline.rlock WHERE lock_key = x'ffffffffffffffffffffffffffffffff' LIMIT 1";

/// How a connection reads lock rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockReads {
    /// Through a HANDLER that stays open ([`OPEN_HANDLE`]), since opening the table is the main
    /// cost. MariaDB only: on MySQL an idle HANDLER blocks FLUSH TABLES, and so backups.
    Handle,
    /// With a SELECT.
    Query,
}

impl LockReads {
    /// Chooses the method for a server version.
    pub fn on(server_version: &str) -> Self {
        if server_version.contains("MariaDB") { Self::Handle } else { Self::Query }
    }
}

/// Runs once per connection, before a packet that [uses the handle](Packet::uses_handle). An open
/// HANDLER blocks only DDL on the table.
pub const OPEN_HANDLE: &str = "HANDLER _shardline.rlock OPEN AS shardline_rlock";
/// Above this many keys, one query is cheaper than a HANDLER read per key.
const HANDLE_READS_MAX: usize = 6;

const INSERT_LOCKS: &str = "INSERT INTO _shardline.rlock (lock_key, xid) VALUES ";

/// Whether a server has the variable `innodb_snapshot_isolation`.
fn has_snapshot_isolation(server_version: &str) -> bool {
    let numbers = server_version.trim_start_matches("5.5.5-").split(|c: char| !c.is_ascii_digit());
    let numbers = numbers.take(3).map(|number| number.parse::<u32>().unwrap_or(0).min(99));
    let version = numbers.fold(0, |version, number| version * 100 + number);
    matches!(
        version,
        100_618..100_700 | 101_108..101_200 | 110_006..110_100 | 110_105..110_200 | 110_204..110_300 | 110_402..
    )
}

/// One multi-statement COM_QUERY.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packet {
    sql: String,
    kinds: Vec<StatementRole>,
    uses_handle: bool,
}

/// The role of a statement in a packet, which determines what its error means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementRole {
    /// BEGIN and other bookkeeping.
    Plain,
    /// Inserts lock rows. Error 1062 means that another transaction holds one of them.
    Lock,
    /// Inserts the deciding row. Error 1062 means that a decision or fence row already exists, or
    /// that the transaction was forgotten.
    Decisive,
    /// A lock check. Error 1690 means that it found a conflicting lock.
    Check,
    /// COMMIT. After an error or a missing response, it may still have taken effect.
    Commit,
}

impl Packet {
    /// Appends a statement.
    #[must_use]
    pub fn then(mut self, part: StatementRole, sql: &str) -> Self {
        if !self.sql.is_empty() {
            self.sql.push_str("; ");
        }
        self.sql.push_str(sql);
        self.kinds.push(part);
        self
    }

    /// Appends a lock check, which stops the packet with error 1690 on a conflict and otherwise
    /// returns empty results. It uses nonlocking reads, so to see the latest commits the
    /// transaction must be READ COMMITTED or have no snapshot yet.
    #[must_use]
    fn then_check(self, check: &LockCheck, reads: LockReads) -> Self {
        // An overflow is an error under every sql_mode, and occurs only if a row matches.
        let fails = format!("{} + LENGTH(xid)", u64::MAX);
        let committed = (!check.committed.is_empty())
            .then(|| list(check.committed.iter().map(|xid| xid.to_bytes())));
        match handle_reads(check, reads) {
            Some(reads) => {
                let fails = match committed {
                    Some(xids) => format!("IF(xid IN ({xids}), 0, {fails})"),
                    None => fails,
                };
                let looked = reads.fold(self, |packet, read| {
                    packet.then(StatementRole::Check, &format!("{read} WHERE {fails} LIMIT 1"))
                });
                Self { uses_handle: true, ..looked }
            }
            None => {
                let condition = match committed {
                    Some(xids) => format!("({}) AND xid NOT IN ({xids})", condition(check)),
                    None => condition(check),
                };
                let sql = format!("SELECT {fails} FROM _shardline.rlock WHERE {condition} LIMIT 1");
                self.then(StatementRole::Check, &sql)
            }
        }
    }

    /// Exempts the lock rows from MariaDB's `innodb_snapshot_isolation`, under which inserting one
    /// that was released after the client's snapshot fails with error 1020.
    #[must_use]
    pub fn for_server(mut self, server_version: &str) -> Self {
        if has_snapshot_isolation(server_version)
            && let Some(at) = self.sql.find(INSERT_LOCKS)
        {
            self.sql.insert_str(at, "SET STATEMENT innodb_snapshot_isolation = OFF FOR ");
        }
        self
    }

    /// Whether [`OPEN_HANDLE`] must have run on the connection.
    pub fn uses_handle(&self) -> bool {
        self.uses_handle
    }

    /// Whether it may commit a transaction.
    pub fn may_commit(&self) -> bool {
        self.kinds.iter().any(|it| matches!(it, StatementRole::Commit | StatementRole::Decisive))
    }

    /// The SQL text.
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// The role of each statement, in the order of their results.
    pub fn parts(&self) -> &[StatementRole] {
        &self.kinds
    }
}

/// Identifies a packet's transaction and its participants.
#[derive(Clone, Copy, Debug)]
pub struct TxnParticipants<'a> {
    /// The transaction.
    pub xid: Xid,
    /// Its anchor.
    pub anchor: ShardId,
    /// Its branches, at most [`PARTICIPANTS_MAX`].
    pub branches: &'a [ShardId],
}

/// Registers an incarnation. Runs before the incarnation's first write on a shard.
pub fn register(incarnation: Incarnation) -> String {
    format!("INSERT IGNORE INTO _shardline.incarnation (id, dead) VALUES ({}, 0)", incarnation.0)
}

/// Marks an incarnation dead, as part of fencing.
pub fn mark_dead(incarnation: Incarnation) -> String {
    let id = incarnation.0;
    format!(
        "INSERT INTO _shardline.incarnation (id, dead) VALUES ({id}, 1) ON DUPLICATE KEY UPDATE dead = 1"
    )
}

/// Builds the prepare packet for the branch's own connection: check for conflicting locks, take
/// over those of the committed `freed`, insert the lock rows and branch row, commit with the data.
pub fn prepare(
    names: TxnParticipants<'_>,
    anchor_thread: u64,
    check: Option<(&LockCheck, LockReads)>,
    locks: &LockSet,
    freed: &[Xid],
) -> Packet {
    let mut packet = start_with_check(check);
    if !locks.is_empty() {
        let xid = hex(&names.xid.to_bytes());
        let mut sql = INSERT_LOCKS.to_owned();
        for (at, key) in locks.keys().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            let _ = write!(sql, "{comma}({}, {xid})", hex(&key.0));
        }
        if !freed.is_empty() {
            // Update in place: deleting a row that was just deleted would lock the gap.
            let xids = list(freed.iter().map(|xid| xid.to_bytes()));
            let _ = write!(
                sql,
                " ON DUPLICATE KEY UPDATE xid = \
                 IF(xid IN ({xids}), {xid}, 18446744073709551615 + LENGTH(xid))"
            );
        }
        packet = packet.then(StatementRole::Lock, &sql);
    }
    let row = format!(
        "{}, {PREPARED}, {}, {}, {anchor_thread}, {}, UTC_TIMESTAMP(6)",
        hex(&names.xid.to_bytes()),
        names.anchor.0,
        participants(names.branches),
        hex(&locks.to_bytes()),
    );
    let columns = "xid, state, anchor, participants, anchor_thread, locks, prepared_at";
    let sql = format!("INSERT INTO _shardline.branch ({columns}) VALUES ({row})");
    packet.then(StatementRole::Decisive, &sql).then(StatementRole::Commit, COMMIT)
}

/// Builds the decide packet for the anchor's own connection. It fails on a lock conflict.
pub fn decide(names: TxnParticipants<'_>, check: Option<(&LockCheck, LockReads)>) -> Packet {
    let row = gtx_row(names, Decision::Committed);
    let sql = format!("INSERT INTO _shardline.gtx ({GTX_COLUMNS}) VALUES ({row})");
    start_with_check(check).then(StatementRole::Decisive, &sql).then(StatementRole::Commit, COMMIT)
}

/// Builds the commit of a transaction that wrote on one shard. It fails on a lock conflict.
pub fn commit_unless_locked(check: &LockCheck, reads: LockReads) -> Packet {
    start_with_check(Some((check, reads))).then(StatementRole::Commit, COMMIT)
}

/// Starts a packet with a lock check, if there is anything to check.
fn start_with_check(check: Option<(&LockCheck, LockReads)>) -> Packet {
    match check {
        Some((check, reads)) if !check.is_empty() => Packet::default().then_check(check, reads),
        Some(_) | None => Packet::default(),
    }
}

/// Builds the commit of a read-only participant.
pub fn end_reader() -> Packet {
    Packet::default().then(StatementRole::Commit, COMMIT)
}

/// Builds the rollback of a participant.
pub fn roll_back() -> Packet {
    Packet::default().then(StatementRole::Plain, ROLLBACK)
}

/// Builds the abort packet, for a control connection to the anchor. OK: inserted. Error 1062: run
/// [`confirm_decision`]. Error 1205: another connection holds the row uncommitted. The insert is rejected
/// below the watermark, so a forgotten transaction is never decided again.
pub fn abort(names: TxnParticipants<'_>) -> Packet {
    let row = gtx_row(names, Decision::Aborted);
    let Xid { incarnation, counter } = names.xid;
    let sql = format!(
        "INSERT INTO _shardline.gtx ({GTX_COLUMNS}) SELECT {row} UNION ALL SELECT {row} \
         FROM _shardline.forgotten WHERE incarnation = {} AND below > {counter} LOCK IN SHARE MODE",
        incarnation.0
    );
    Packet::default().then(StatementRole::Decisive, &sql)
}

/// Builds the follow-up to error 1062 from [`abort`], for the same connection: ensures that the row
/// is durable, then reads it as [`read_decision`] does.
pub fn confirm_decision(xid: Xid) -> Packet {
    let key = hex(&xid.to_bytes());
    let confirm = format!("UPDATE _shardline.gtx SET confirmed = confirmed + 1 WHERE xid = {key}");
    Packet::default()
        .then(StatementRole::Commit, &confirm)
        .then(StatementRole::Plain, &read_decision(xid))
}

/// Selects one row, from one snapshot: `gtx.state` or NULL, and `forgotten.below` or NULL.
pub fn read_decision(xid: Xid) -> String {
    format!("{} LIMIT 1", decision_row(xid))
}

/// Like [`read_decision`], with one row per xid, in order.
pub fn read_decisions(xids: &[Xid]) -> String {
    let rows: Vec<_> = xids.iter().map(|xid| decision_row(*xid)).collect();
    format!("{} LIMIT {}", rows.join(" UNION ALL "), rows.len())
}

fn decision_row(xid: Xid) -> String {
    let (key, incarnation) = (hex(&xid.to_bytes()), xid.incarnation.0);
    format!(
        "SELECT (SELECT state FROM _shardline.gtx WHERE xid = {key}), \
         (SELECT below FROM _shardline.forgotten WHERE incarnation = {incarnation})"
    )
}

/// Selects the aborts of the last `seconds`: xid, age in microseconds, participants.
pub fn recent_aborts(seconds: u64) -> String {
    format!(
        "SELECT xid, TIMESTAMPDIFF(MICROSECOND, decided_at, UTC_TIMESTAMP(6)), participants \
         FROM _shardline.gtx WHERE state = {} AND decided_at \
         BETWEEN UTC_TIMESTAMP(6) - INTERVAL {seconds} SECOND AND UTC_TIMESTAMP(6)",
        state_number(Decision::Aborted)
    )
}

/// Step 1 of resolving a branch, on a control connection. OK: it had not committed and now never
/// will. Error 1062: continue with [`lock_branch_row`]. Error 1205: the branch is committing.
pub fn fence_branch(names: TxnParticipants<'_>) -> String {
    format!(
        "INSERT INTO _shardline.branch \
         (xid, state, anchor, participants, anchor_thread, locks, prepared_at) \
         VALUES ({}, {FENCED}, {}, {}, 0, '', UTC_TIMESTAMP(6))",
        hex(&names.xid.to_bytes()),
        names.anchor.0,
        participants(names.branches),
    )
}

/// Step 2: locks the branch row and returns (state, locks), or no row if another process undid it.
/// If PREPARED, undo its changes and run [`finish_compensation`]; otherwise roll back.
pub fn lock_branch_row(xid: Xid) -> Packet {
    let key = hex(&xid.to_bytes());
    let sql = format!("SELECT state, locks FROM _shardline.branch WHERE xid = {key} FOR UPDATE");
    Packet::default().then(StatementRole::Plain, "BEGIN").then(StatementRole::Plain, &sql)
}

/// Marks a branch as resolved by an operator. Runs before [`finish_compensation`].
pub fn note_resolved(xid: Xid) -> String {
    let key = hex(&xid.to_bytes());
    format!("UPDATE _shardline.branch SET state = {RESOLVED} WHERE xid = {key}")
}

/// Step 3: deletes the locks that the branch still owns and its row, and commits with the undo.
pub fn finish_compensation(xid: Xid, locks: &LockSet) -> Packet {
    let mut packet = Packet::default();
    if !locks.is_empty() {
        packet = packet.then(StatementRole::Plain, &delete_locks(locks.keys(), [xid]));
    }
    let sql = format!("DELETE FROM _shardline.branch WHERE xid = {}", hex(&xid.to_bytes()));
    packet.then(StatementRole::Plain, &sql).then(StatementRole::Commit, "COMMIT")
}

/// Forgets up to [`BATCH_MAX`] committed branches of one shard. Deletes only the locks that still
/// carry one of their xids, since a later writer may have taken some over.
pub fn forget_branches(branches: &[(Xid, LockSet)]) -> Packet {
    debug_assert!(branches.len() <= BATCH_MAX);
    let xids = || branches.iter().map(|(xid, _)| *xid);
    let mut packet = Packet::default().then(StatementRole::Plain, "BEGIN");
    if branches.iter().any(|(_, locks)| !locks.is_empty()) {
        let keys = branches.iter().flat_map(|(_, locks)| locks.keys());
        packet = packet.then(StatementRole::Plain, &delete_locks(keys, xids()));
    }
    let sql = format!(
        "DELETE FROM _shardline.branch WHERE xid IN ({}) AND state = {PREPARED}",
        list(xids().map(Xid::to_bytes))
    );
    packet
        .then(StatementRole::Plain, &sql)
        .then(StatementRole::Plain, COUNT_FORGETTING)
        .then(StatementRole::Commit, "COMMIT")
}

/// Counts a [`forget_branches`] batch, so that snapshots before and after it can be distinguished.
/// No incarnation has id 0. Runs last before COMMIT, because the batches of all proxies on the
/// shard serialize on this row.
const COUNT_FORGETTING: &str = "INSERT INTO _shardline.forgotten (incarnation, below) VALUES (0, 1) \
     ON DUPLICATE KEY UPDATE below = below + 1";

/// Selects the input of snapshot validation in one statement, and so at one point in time. Rows are
/// (1, xid, anchor, NULL, participants): prepared; (2, xid, NULL, NULL, participants): committed;
/// (3, NULL, incarnation, below, NULL): a mark.
pub fn show() -> String {
    let committed = state_number(Decision::Committed);
    format!(
        "SELECT 1, xid, anchor, NULL, participants FROM _shardline.branch WHERE state = {PREPARED} \
         UNION ALL SELECT 2, xid, NULL, NULL, participants FROM _shardline.gtx \
         WHERE state = {committed} UNION ALL SELECT 3, NULL, incarnation, below, NULL \
         FROM _shardline.forgotten LIMIT {SHOWN_MAX}"
    )
}

/// The row limit of [`show`]. A result of this size may be truncated.
pub const SHOWN_MAX: usize = 200_000;

/// Atomically forgets decisions on one anchor and raises the watermark.
pub fn forget_decisions(incarnation: Incarnation, xids: &[Xid], below: u64) -> Packet {
    let sql = format!(
        "DELETE FROM _shardline.gtx WHERE xid IN ({}) AND state = {}",
        list(xids.iter().map(|xid| xid.to_bytes())),
        state_number(Decision::Committed)
    );
    Packet::default()
        .then(StatementRole::Plain, "BEGIN")
        .then(StatementRole::Plain, &raise_watermark(incarnation, below))
        .then(StatementRole::Plain, &sql)
        .then(StatementRole::Commit, "COMMIT")
}

/// Deletes a dead incarnation's remaining rows: tombstones, decisions and fence rows.
pub fn sweep(incarnation: Incarnation) -> Packet {
    let range = range_of(incarnation);
    Packet::default()
        .then(StatementRole::Plain, "BEGIN")
        .then(StatementRole::Plain, &raise_watermark(incarnation, ALL))
        .then(StatementRole::Plain, &format!("DELETE FROM _shardline.gtx WHERE {range}"))
        .then(
            StatementRole::Plain,
            &format!("DELETE FROM _shardline.branch WHERE {range} AND state = {FENCED}"),
        )
        .then(StatementRole::Commit, "COMMIT")
}

/// Selects old prepared branches, oldest first: xid, anchor, participants, anchor_thread, locks, and
/// whether the age is doubtful. A client may have set its clock (`SET timestamp`), so a future time
/// counts as old, and neither that nor a distant past proves that the commit has stopped.
pub fn scan() -> String {
    format!(
        "SELECT xid, anchor, participants, anchor_thread, locks, prepared_at NOT BETWEEN \
         UTC_TIMESTAMP(6) - INTERVAL 10 SECOND AND UTC_TIMESTAMP(6) FROM _shardline.branch \
         WHERE state = {PREPARED} AND (prepared_at < UTC_TIMESTAMP(6) - INTERVAL 2 SECOND \
         OR prepared_at > UTC_TIMESTAMP(6) + INTERVAL 2 SECOND) \
         ORDER BY prepared_at LIMIT {SCAN_ROWS_MAX}"
    )
}

/// Builds a cheap probe for locks in the transaction's snapshot. Rows only show that locks exist;
/// [`find_lock_holders`] finds their holders. `None` if no probe is cheaper than that query.
pub fn probe_locks(check: &LockCheck, reads: LockReads) -> Option<Packet> {
    let reads = handle_reads(check, reads)?;
    let looked = reads.fold(Packet::default(), |packet, read| {
        packet.then(StatementRole::Plain, &format!("{read} LIMIT 1"))
    });
    Some(Packet { uses_handle: true, ..looked })
}

/// Builds one HANDLER read per key; `None` if the check needs a query instead.
fn handle_reads(check: &LockCheck, reads: LockReads) -> Option<impl Iterator<Item = String>> {
    let few = check.ranges.is_empty() && check.keys.len() <= HANDLE_READS_MAX;
    (few && reads == LockReads::Handle).then(|| {
        let read =
            |key: &LockKey| format!("HANDLER shardline_rlock READ `PRIMARY` = ({})", hex(&key.0));
        check.keys.iter().map(read)
    })
}

/// Builds the lock check for a control connection, to run while the writer holds its row locks.
/// Selects each holder's xid and anchor; the anchor is NULL if the holder has just ended.
pub fn find_lock_holders(check: &LockCheck) -> String {
    let condition = condition(check);
    format!(
        "SELECT held.xid, branch.anchor FROM (SELECT DISTINCT xid FROM _shardline.rlock \
         WHERE {condition} LIMIT {HOLDERS_MAX}) held \
         LEFT JOIN _shardline.branch ON branch.xid = held.xid LIMIT {HOLDERS_MAX}"
    )
}

/// The row limit of [`find_lock_holders`]. A result of this size may be truncated.
pub const HOLDERS_MAX: usize = 256;

/// The server's "BIGINT value is out of range": a lock check found a conflict.
pub const OUT_OF_RANGE: u16 = er::DATA_OUT_OF_RANGE;

/// Builds the end of an autocommit single-shard write, sent after BEGIN and the statement: read the
/// warnings, which the check would clear; check; COMMIT. If a part fails, the caller must still
/// send [`ROLLBACK`].
pub fn check_and_commit(check: &LockCheck, reads: LockReads) -> Packet {
    read_warnings().then_check(check, reads).then(StatementRole::Commit, COMMIT)
}

/// Builds the first part of [`check_and_commit`].
pub fn read_warnings() -> Packet {
    Packet::default().then(StatementRole::Plain, "SHOW WARNINGS LIMIT 64")
}

/// Decodes a `participants` column; `None` if it is malformed.
pub fn participants_of(bytes: &[u8]) -> Option<Vec<ShardId>> {
    let (ids, rest) = bytes.as_chunks::<4>();
    rest.is_empty().then(|| ids.iter().map(|id| ShardId(u32::from_be_bytes(*id))).collect())
}

const GTX_COLUMNS: &str = "xid, state, participants, decided_at";

fn gtx_row(names: TxnParticipants<'_>, decision: Decision) -> String {
    let (xid, state) = (hex(&names.xid.to_bytes()), state_number(decision));
    format!("{xid}, {state}, {}, UTC_TIMESTAMP(6)", participants(names.branches))
}

fn raise_watermark(incarnation: Incarnation, below: u64) -> String {
    let id = incarnation.0;
    format!(
        "INSERT INTO _shardline.forgotten (incarnation, below) VALUES ({id}, {below}) \
         ON DUPLICATE KEY UPDATE below = GREATEST(below, {below})"
    )
}

fn delete_locks(
    keys: impl IntoIterator<Item = LockKey>,
    xids: impl IntoIterator<Item = Xid>,
) -> String {
    let keys = list(keys.into_iter().map(|key| key.0));
    let xids = list(xids.into_iter().map(Xid::to_bytes));
    format!("DELETE FROM _shardline.rlock WHERE lock_key IN ({keys}) AND xid IN ({xids})")
}

fn range_of(incarnation: Incarnation) -> String {
    let bound = |counter| hex(&Xid { incarnation, counter }.to_bytes());
    format!("xid BETWEEN {} AND {}", bound(0), bound(u64::MAX))
}

fn condition(check: &LockCheck) -> String {
    let mut condition = String::new();
    if !check.keys.is_empty() {
        let _ = write!(condition, "lock_key IN ({})", list(check.keys.iter().map(|key| key.0)));
    }
    for (first, last) in &check.ranges {
        let or = if condition.is_empty() { "" } else { " OR " };
        let _ = write!(condition, "{or}lock_key BETWEEN {} AND {}", hex(&first.0), hex(&last.0));
    }
    // A statement with no keys conflicts with nothing.
    if condition.is_empty() { "1 = 0".to_owned() } else { condition }
}

fn participants(shards: &[ShardId]) -> String {
    debug_assert!(shards.len() <= PARTICIPANTS_MAX);
    hex(&shards.iter().flat_map(|shard| shard.0.to_be_bytes()).collect::<Vec<_>>())
}

fn list(keys: impl IntoIterator<Item = [u8; 16]>) -> String {
    keys.into_iter().map(|key| hex(&key)).collect::<Vec<_>>().join(", ")
}

/// Formats bytes as a hexadecimal literal, which no session setting can reinterpret.
pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2 + 3);
    text.push_str("x'");
    HEXLOWER.encode_append(bytes, &mut text);
    text.push('\'');
    text
}
