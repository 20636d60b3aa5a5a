//! Compares the tables of a restarted server with the end of its own binary log. That finds a lost
//! redo log tail or an older copy of a table's file, however little it lacks.

use crate::{
    Supervisor, SupervisorRole, accepted_tables,
    gtid::GtidHistory,
    member::Member,
    probe::ServerStatus,
    recent_changes::{RecentChanges, TableChanges},
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use shardline_admin::server::{number, place};
use shardline_backup::server_dump::is_dumped;
use shardline_binlog::{
    Decoder, EventBody, Position,
    control::Checksum,
    literal,
    request::DumpFlags,
    undo::{SESSION, TableDefinition, definition},
};
use shardline_model::{
    catalog::{ServerAddress, Shard},
    sql::quote_qualified,
    supervision::NoteKind,
};
use shardline_mysql::{
    account::{Endpoint, endpoint},
    connection::{Connection, Error, Row, text},
    stream::BinlogStream,
};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// The newest files are read, until they have this many bytes.
const LOG_BYTES_MIN: u64 = 32 << 20;
/// How long a comparison may keep a server from rejoining.
const COMPARISON_MAX: Duration = Duration::from_secs(30);
const ATTEMPTS: u32 = 3;
/// Part of the error for the incomplete event that a crash leaves at the end of a file.
const TORN_EVENT: &str = "truncated in the middle of event";

/// A running or finished comparison. It yields the name of an outdated table.
pub(crate) type Comparison = Shared<BoxFuture<'static, Option<String>>>;

impl Supervisor {
    /// Returns the comparison for a server's current process, and starts it if necessary.
    pub(crate) fn compare_with_log(
        self: &Arc<Self>,
        shard: &Shard,
        server: &ServerAddress,
        status: &ServerStatus,
    ) -> Comparison {
        let (name, started) = (place(server), status.instance.started_unix_s);
        let mut all = self.comparisons.lock();
        if let Some((_, comparison)) = all.get(&name).filter(|(known, _)| *known == started) {
            return comparison.clone();
        }

        let (supervisor, shard, mut member) = (self.clone(), shard.clone(), self.member(server));
        let accepted = accepted_tables::read(&self.meta.catalog(), shard.id);
        let task = self.runtime.spawn(async move {
            let reason = match timeout(COMPARISON_MAX, find_with_retries(&mut member, &accepted)).await {
                Ok(Ok(found)) => return found,
                Ok(Err(reason)) => reason,
                Err(_) => format!("it takes more than {} s", COMPARISON_MAX.as_secs()),
            };
            let text = format!(
                "cannot compare the tables of {} with its binary log ({reason}); run shardline inspect data check",
                place(&member.address)
            );
            // A standby may be too late only because the leader has finished.
            if supervisor.part() != SupervisorRole::Standby {
                supervisor.note(&shard, NoteKind::Seen, &text).await;
            }
            None
        });
        let comparison = task.map(Result::unwrap_or_default).boxed().shared();
        all.insert(name, (started, comparison.clone()));
        comparison
    }
}

async fn find_with_retries(
    member: &mut Member,
    accepted: &GtidHistory,
) -> Result<Option<String>, String> {
    for _ in 1..ATTEMPTS {
        if let Ok(found) = find_at_rest(member, accepted).await {
            return Ok(found);
        }
    }
    find_at_rest(member, accepted).await
}

/// A difference counts only if the server has committed nothing meanwhile.
async fn find_at_rest(
    member: &mut Member,
    accepted: &GtidHistory,
) -> Result<Option<String>, String> {
    let is_at_rest = |it: &ServerStatus| {
        it.read_only
            && !it.has_waiting_commit
            && it.replication.as_ref().is_none_or(|it| !it.applying)
    };
    let before = member.status().await.map_err(|error| error.reason)?;
    if is_at_rest(&before) {
        let found = find(&endpoint(&member.address, &member.account), accepted).await;
        let found = found.map_err(|error| error.to_string())?;
        let after = member.status().await.map_err(|error| error.reason)?;
        if is_at_rest(&after) && after.history == before.history {
            return Ok(found);
        }
    }
    Err("it already accepts writes or replicates".to_owned())
}

async fn find(server: &Endpoint, accepted: &GtidHistory) -> Result<Option<String>, Error> {
    let mut connection = Connection::open(server).await?;
    for sql in SESSION.into_iter().chain(["SET SESSION lock_wait_timeout = 1"]) {
        connection.one(sql).await?;
    }

    let (mut files, mut bytes) = (Vec::new(), 0);
    for row in connection.one("SHOW BINARY LOGS").await?.rows.iter().rev() {
        files.extend(text(row, 0).filter(|_| bytes < LOG_BYTES_MIN));
        bytes += number(&text(row, 1).unwrap_or_default());
    }
    let mut changes = RecentChanges::after(accepted.clone());
    while !files.is_empty() {
        match read_log(server, &mut files, &mut changes).await {
            Ok(()) => break,
            Err(Error::Purged(reason)) if reason.contains(TORN_EVENT) => {}
            Err(Error::Purged(_)) => changes.forget_all(),
            Err(error) => return Err(error),
        }
    }

    for (database, table, changes) in changes.finish().into_iter().filter(|it| is_dumped(&it.0)) {
        match is_outdated(&mut connection, &database, &table, changes).await {
            Ok(true) => return Ok(Some(quote_qualified(&database, &table))),
            Ok(false) => {}
            // A table that cannot be read returns no old rows.
            Err(Error::Refused(error)) => {
                tracing::warn!(%database, %table, %error, "cannot compare a table with the binary log");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Reads to the end of the log. `files` has the newest first; those that were begun are removed.
async fn read_log(
    server: &Endpoint,
    files: &mut Vec<String>,
    changes: &mut RecentChanges,
) -> Result<(), Error> {
    let from =
        Position { file: files.pop().unwrap_or_default(), offset: crate::log_events::FIRST_EVENT };
    let flags = DumpFlags { non_blocking: true, ..DumpFlags::default() };
    let mut stream = BinlogStream::open(Connection::open(server).await?, flags, &from).await?;
    let mut decoder = Decoder::new(Checksum::Crc32);
    while let Some(event) = stream.next().await? {
        // A slice would keep the whole receive buffer alive.
        for event in decoder.decode_each(event.to_vec().into()) {
            match event.map(|it| it.body) {
                Ok(EventBody::Rotate(next)) => drop(files.pop_if(|it| **it == *next.file)),
                Ok(body) => changes.push(body),
                Err(_) => changes.forget_all(),
            }
        }
    }
    Ok(())
}

async fn is_outdated(
    connection: &mut Connection,
    database: &str,
    table: &str,
    mut changes: TableChanges,
) -> Result<bool, Error> {
    let texts = |row: &Row| Vec::from_iter((0..row.len()).map(|at| text(row, at)));
    let mut results: [Vec<_>; 5] = Default::default();
    // Triggers and child tables do not matter here, and are slow to list.
    for (result, sql) in results.iter_mut().zip(definition::queries(database, table)).take(3) {
        result.extend(connection.one(&sql).await?.rows.iter().map(texts));
    }
    // Opening it would log that the restart has emptied it, and wait for a replica.
    if results[0].iter().any(|row| row[0].as_deref() == Some("MEMORY")) {
        return Ok(false);
    }
    let Ok(definition) = TableDefinition::from_rows(database, table, results) else {
        return Ok(false);
    };

    let [database, table] = [database, table].map(|it| literal::text("utf8mb4", it.as_bytes()));
    let cascading_keys = format!(
        "SELECT update_rule NOT IN ('RESTRICT', 'NO ACTION') FROM information_schema.referential_constraints \
         WHERE constraint_schema = {database} AND table_name = {table} \
         AND NOT (delete_rule IN ('RESTRICT', 'NO ACTION') AND update_rule IN ('RESTRICT', 'NO ACTION'))"
    );
    for key in connection.one(&cascading_keys).await?.rows {
        changes.allow_for_cascades(text(&key, 0).is_some_and(|it| it == "1"));
    }
    let Some(sql) = changes.query(&definition) else { return Ok(false) };
    Ok(connection.one(&sql).await?.text(0).is_some_and(|it| it == "0"))
}
