//! Loads one shard's dump into a new server, and replays its binlog there. Blocks the thread.

use super::{
    directory::ArchiveDir,
    large_statements::split,
    lifted_constraints::{Lifted, PendingDdl, discard_load, lift, locate, review_indexes},
    log_file::{files_after, start},
    record::{BaseDump, DumpFormat},
    replay_plan::{BinlogRange, ReplayPlan},
    replay_script::write_script,
    tools::{LoginFile, Tool, Toolset},
};
use crate::{logical::session::Session, server_dump::block_on};
use shardline_admin::{dialect::Dialect, error::OperationError};
use shardline_binlog::gtid::executed::{ExecutedGtids, Gtid};
use shardline_model::{catalog::ServerAddress, id::ShardId};
use shardline_mysql::account::Account;
use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    process::{ChildStdin, Stdio},
};

/// Maximum number of constraints that a load lifts.
const LIFTED_MAX: usize = 1_000;
/// The largest packet size that the servers accept.
const PACKETS: &str = "--max-allowed-packet=1G";
/// MariaDB does not log a replayed transaction that has only savepoints. If that was the last one,
/// this statement takes its GTID, so that the server shows the position that it has reached.
const CONSUME_LAST_GTID: &str = "\nEXECUTE IMMEDIATE IF(@@session.gtid_seq_no > 0, \
     'CREATE DATABASE IF NOT EXISTS _shardline', 'DO 0');\n";

pub(super) struct ShardLoad {
    pub(super) place: ArchiveDir,
    pub(super) shard: ShardId,
    pub(super) address: ServerAddress,
    pub(super) account: Account,
    pub(super) login: LoginFile,
    pub(super) kit: Toolset,
    /// The file for the client's errors.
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
        drop(std::fs::remove_file(&self.log));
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

    /// Runs a compressed script. `lifted` is from earlier attempts.
    fn load(&self, path: &Path, lifted: &[Lifted]) -> Result<(), OperationError> {
        self.run_client(&["--force"], |mut stdin| {
            stdin.write_all(b"SET SESSION sql_log_bin = 0;\n")?;
            let mut dump = zstd::Decoder::new(open(path).map_err(io::Error::other)?)?;
            if lifted.is_empty() {
                return io::copy(&mut dump, &mut stdin).map(drop);
            }
            let mut pending = lifted.iter();
            for line in BufReader::new(dump).split(b'\n') {
                let line = line?;
                if line.starts_with(b"INSERT ") {
                    pending.try_for_each(|it| writeln!(stdin, "{};", it.lift))?;
                }
                // The first attempt has run this.
                if !line.starts_with(b"SET GLOBAL gtid_purged") {
                    stdin.write_all(&line)?;
                    stdin.write_all(b"\n")?;
                }
            }
            Ok(())
        })
    }

    /// Runs the command-line client to completion, with `write` feeding its stdin.
    fn run_client(
        &self,
        options: &[&str],
        write: impl FnOnce(ChildStdin) -> io::Result<()>,
    ) -> Result<(), OperationError> {
        let Self { kit, login, log, .. } = self;
        let (mut client, tool) = (kit.command(Tool::Client)?, kit.tool(Tool::Client));
        client
            .arg(login.argument())
            .args(["--binary-mode", "--comments", PACKETS])
            .args(options)
            .stdin(Stdio::piped());
        client.stdout(Stdio::null()).stderr(self.place.create(log)?);
        let mut client = tool.start(&mut client)?;
        let written = client.stdin.take().map_or(Ok(()), write);
        let status = client.wait().map_err(|error| tool.failed(&error.to_string()))?;
        // The server's error is more useful than a broken pipe.
        check_client_errors(tool, log)?;
        tool.ended(status, log)?;
        written.map_err(|error| tool.failed(&error.to_string()))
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
        let applied = self.run_client(&[], |mut stdin| {
            // The binary log does not record that a session had lifted these checks.
            stdin.write_all(
                b"SET innodb_strict_mode = 0 /*M! , system_versioning_alter_history = KEEP */;\n",
            )?;
            if let Some(text) = text {
                write_script(text, BufWriter::with_capacity(1 << 20, &mut stdin), kit.dialect)?;
            }
            match kit.dialect {
                Dialect::Mariadb => stdin.write_all(CONSUME_LAST_GTID.as_bytes()),
                Dialect::Mysql => Ok(()),
            }
        });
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

/// Fails on any error that the client has passed over, except for a trigger that names a dropped
/// column. Dumps from `mariadb-dump` may have one, and a server does not create it.
fn check_client_errors(tool: Tool, log: &Path) -> Result<(), OperationError> {
    for line in BufReader::new(open(log)?).split(b'\n') {
        let line = line.map_err(|error| tool.failed(&error.to_string()))?;
        let error = String::from_utf8_lossy(&line);
        let is_of_trigger = [" in 'NEW'", " in 'OLD'"].iter().any(|end| error.ends_with(end));
        if error.starts_with("ERROR 1054 ") && is_of_trigger {
            tracing::warn!(%error, "skipped a trigger that was invalid; drop or replace it");
        } else if error.starts_with("ERROR") {
            return Err(tool.failed(&error).hint(
                "if the original's servers had plugins, keys or other settings, run `up --archive` \
                 with a --config file that has them in local.options",
            ));
        }
    }
    Ok(())
}

fn open(path: &Path) -> Result<File, OperationError> {
    File::open(path).map_err(|error| {
        OperationError::failed("files", format!("cannot open {}: {error}", path.display()))
    })
}
