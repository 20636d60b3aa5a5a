//! Loads one shard's dump into a new server, and replays its binlog there. Blocks the thread.

use super::{
    directory::ArchiveDir,
    large_statements::split,
    lifted_constraints::{Lifted, PendingDdl, discard_load, lift, locate, review_indexes},
    log_file::{files_after, start},
    record::{BaseDump, DumpFormat},
    replay_plan::{BinlogRange, ReplayPlan},
    replay_script,
    script::Script,
    tools::{Tool, Toolset},
};
use crate::{logical::session::Session, server_dump::block_on};
use shardline_admin::{dialect::Dialect, error::OperationError};
use shardline_binlog::gtid::executed::{ExecutedGtids, Gtid};
use shardline_model::{catalog::ServerAddress, id::ShardId};
use shardline_mysql::{
    account::{Account, endpoint},
    connection::{Connection, Error},
};
use std::{
    fs::File,
    io::{self, BufRead, BufReader},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

/// Maximum number of constraints that a load lifts.
const LIFTED_MAX: usize = 1_000;
/// Timeout of one statement, which may rebuild a large table.
const STATEMENT_MAX: Duration = Duration::from_secs(7 * 86_400);
const ER_BAD_FIELD_ERROR: u16 = 1054;
/// The binary log does not record that a session had lifted these checks.
const UNLOGGED_SETTINGS: &str =
    "SET innodb_strict_mode = 0 /*M! , system_versioning_alter_history = KEEP */";
/// MariaDB does not log a replayed transaction that has only savepoints. If that was the last one,
/// this statement takes its GTID, so that the server shows the position that it has reached.
const CONSUME_LAST_GTID: &str = "EXECUTE IMMEDIATE IF(@@session.gtid_seq_no > 0, \
     'CREATE DATABASE IF NOT EXISTS _shardline', 'DO 0')";

pub(super) struct ShardLoad {
    pub(super) place: ArchiveDir,
    pub(super) shard: ShardId,
    pub(super) address: ServerAddress,
    pub(super) account: Account,
    pub(super) kit: Toolset,
    /// The path, but for their extensions, of temporary files.
    pub(super) log: PathBuf,
}

impl ShardLoad {
    /// Returns the constraints and indexes to create again.
    pub(super) fn run(&self, route: &ReplayPlan) -> Result<Vec<PendingDdl>, OperationError> {
        let BaseDump { began_ms, form, bytes, .. } = route.base;
        tracing::info!(shard = %self.shard, bytes, "loading shard dump");
        let environment = self.place.environment(self.shard, began_ms);
        if environment.exists() {
            self.load(&environment, &[])?;
        }
        let mut lifted = Vec::new();
        // A physical dump has already been unpacked.
        while form == DumpFormat::Statements
            && let Err(error) = self.load(&self.place.dump(self.shard, began_ms, form), &lifted)
        {
            self.lift_more(&mut lifted, error)?;
            discard_load(&self.address, &self.account)?;
        }

        for mut range in route.stretches.iter().cloned() {
            while let Err(error) = self.replay(&range) {
                self.lift_more(&mut lifted, error)?;
                self.skip_applied(&mut range)?;
            }
        }
        let mut pending = locate(&self.address, &self.account, &lifted)?;
        // The rows are recovered, whatever this finds.
        match review_indexes(&self.address, &self.account) {
            Ok(indexes) => pending.extend(indexes),
            Err(error) => {
                tracing::error!(%error, "cannot check the indexes on virtual columns; create them again")
            }
        }
        Ok(pending)
    }

    fn lift_more(
        &self,
        lifted: &mut Vec<Lifted>,
        error: OperationError,
    ) -> Result<(), OperationError> {
        if lifted.len() >= LIFTED_MAX {
            return Err(error);
        }
        lifted.extend(lift(&self.address, &self.account, error)?);
        Ok(())
    }

    /// Moves the start of a range past what a MariaDB server has applied. MySQL skips that by itself.
    fn skip_applied(&self, range: &mut BinlogRange) -> Result<(), OperationError> {
        let rows = block_on(async {
            Session::on_server(&self.address, &self.account)
                .await?
                .texts(self.kit.dialect.reached())
                .await
        })?;
        let reached = rows.first().and_then(|row| row.get(1)?.parse().ok());
        let reached = reached
            .ok_or_else(|| OperationError::failed("binlog", "it reports no binlog position"))?;
        if let ExecutedGtids::Mariadb(position) = without_idle_domains(&reached, &range.from) {
            position.iter().for_each(|it| range.from.reach(Gtid::Mariadb(it)));
        }
        Ok(())
    }

    /// Runs a compressed script to its end, and returns its first error. `lifted` is from earlier attempts.
    fn load(&self, path: &Path, lifted: &[Lifted]) -> Result<(), OperationError> {
        let unreadable = |error: io::Error| {
            OperationError::failed("files", format!("cannot read {}: {error}", path.display()))
        };
        let dump = zstd::Decoder::new(File::open(path).map_err(unreadable)?).map_err(unreadable)?;
        let mut script = Script::new(BufReader::new(dump), self.kit.dialect);
        block_on(async {
            let mut server = self.connect("SET SESSION sql_log_bin = 0").await?;
            let (mut pending, mut first_error) = (lifted.iter(), None);
            while let Some(statement) = script.next_statement().map_err(unreadable)? {
                // The first attempt has run this.
                if !lifted.is_empty() && statement.starts_with(b"SET GLOBAL gtid_purged") {
                    continue;
                }
                let lifts = pending.by_ref().take(if statement.starts_with(b"INSERT ") {
                    usize::MAX
                } else {
                    0
                });
                for sql in lifts.map(|it| it.lift.as_bytes()).chain([&statement[..]]) {
                    match server.run(sql).await {
                        Ok(_) => {}
                        Err(Error::Refused(error))
                            if is_of_invalid_trigger(error.code, &error.message_text()) =>
                        {
                            tracing::warn!(%error, "skipped a trigger that was invalid; drop or replace it");
                        }
                        Err(error @ Error::Refused(_)) => first_error = first_error.or(Some(error)),
                        Err(error) => return Err(self.failed(&first_error.unwrap_or(error))),
                    }
                }
            }
            server.quit();
            first_error.map_or(Ok(()), |error| Err(self.failed(&error)))
        })
    }

    /// Runs the statements that a binlog tool prints, until one fails.
    fn apply(&self, text: impl BufRead) -> Result<(), OperationError> {
        let mut script = Script::new(text, self.kit.dialect);
        let unreadable = |error: io::Error| self.kit.tool(Tool::Binlog).failed(&error.to_string());
        block_on(async {
            let mut server = self.connect(UNLOGGED_SETTINGS).await?;
            while let Some(statement) = script.next_statement().map_err(unreadable)? {
                for sql in replay_script::adapt(statement) {
                    server.run(&sql).await.map_err(|error| self.failed(&error))?;
                }
            }
            if self.kit.dialect == Dialect::Mariadb {
                server.one(CONSUME_LAST_GTID).await.map_err(|error| self.failed(&error))?;
            }
            server.quit();
            Ok(())
        })
    }

    async fn connect(&self, settings: &str) -> Result<Connection, OperationError> {
        let opened = async {
            let mut server = Connection::open(&endpoint(&self.address, &self.account)).await?;
            server.timeout = STATEMENT_MAX;
            server.one("SET NAMES utf8mb4").await?;
            server.one(settings).await.map(|_| server)
        };
        opened.await.map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &Error) -> OperationError {
        OperationError::failed("program", format!("cannot load shard {}: {error}", self.shard))
            .hint(
                "if the original's servers had plugins, keys or other settings, run `up --archive` \
             with a --config file that has them in local.options",
            )
    }

    /// Replays one binlog range.
    fn replay(&self, stretch: &BinlogRange) -> Result<(), OperationError> {
        let Self { shard, kit, log, .. } = self;
        let mut files = files_after(self.place.logs(*shard, stretch.run), &stretch.from)?;
        // A later file may be damaged, or still growing.
        files.retain(|file| !start(file).is_ok_and(|it| it.is_some_and(|it| it.has(&stretch.to))));
        let mut copies = Vec::new();
        for (at, file) in files.iter_mut().enumerate() {
            let copy = log.with_extension(format!("binlog-{at}"));
            if split(&self.place, file, &copy)? {
                file.clone_from(&copy);
                copies.push(copy);
            }
        }
        if files.is_empty() {
            return Ok(());
        }
        tracing::info!(%shard, from = %stretch.from, to = %stretch.to, "replaying shard binlog");
        let (mut reader, tool) = (kit.own_binlog_reader()?, kit.tool(Tool::Binlog));
        reader.args(["--no-defaults", "--verify-binlog-checksum"]);
        match (&stretch.from, &stretch.to) {
            // Skip transactions that are already applied or lie past the target.
            (from, ExecutedGtids::Mysql(to)) => {
                let wanted = match from {
                    ExecutedGtids::Mysql(from) => to.without(from),
                    ExecutedGtids::Mariadb(_) => to.clone(),
                };
                reader.arg(format!("--include-gtids={wanted}"));
            }
            (from, to) => {
                // Its own check of the range fails for a replication domain that is idle.
                reader.args(["--skip-annotate-row-events", "--loose-skip-gtid-strict-mode"]);
                let to = without_idle_domains(to, from);
                let from = from.to_string();
                if !from.is_empty() {
                    reader.arg(format!("--start-position={from}"));
                }
                reader.arg(format!("--stop-position={to}"));
            }
        }
        reader.args(files).stdin(Stdio::null());
        let said = log.with_extension("read");
        reader.stdout(Stdio::piped()).stderr(self.place.create(&said)?);
        let mut reader = tool.start(&mut reader)?;
        let text = reader.stdout.take().map(|text| BufReader::with_capacity(1 << 20, text));
        let applied = text.map_or(Ok(()), |text| self.apply(text));
        let read = reader.wait().map_err(|error| tool.failed(&error.to_string()))?;
        copies.iter().for_each(|file| drop(std::fs::remove_file(file)));
        applied?;
        tool.ended(read, &said)?;
        drop(std::fs::remove_file(&said));
        Ok(())
    }
}

/// The MariaDB replication domains of `to` that have transactions after `from`.
pub(super) fn without_idle_domains(to: &ExecutedGtids, from: &ExecutedGtids) -> ExecutedGtids {
    let ExecutedGtids::Mariadb(position) = to else { return to.clone() };
    let active = position.iter().filter(|it| !from.has(&ExecutedGtids::of(Gtid::Mariadb(*it))));
    ExecutedGtids::Mariadb(active.collect())
}

/// Whether a trigger names a dropped column. Dumps from `mariadb-dump` may have one, and a server
/// does not create it.
fn is_of_invalid_trigger(code: u16, message: &str) -> bool {
    code == ER_BAD_FIELD_ERROR
        && [" in 'NEW'", " in 'OLD'"].iter().any(|end| message.ends_with(end))
}
