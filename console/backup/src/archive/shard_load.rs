//! Loads one shard's dump into a new server, and replays its binlog there. Blocks the thread.

use super::{
    binlog_script::{AmbiguousStatements, BinlogScript},
    directory::ArchiveDir,
    dump_script::DumpScript,
    large_statements::split,
    lifted_constraints::{
        Lifted, PendingDdl, discard_load, find_limited_history, find_recomputed, lift, locate,
        review_indexes,
    },
    log_file::{files_after, start},
    omitted_objects::{ObjectName, OmittedObjects},
    record::{BaseDump, DumpFormat},
    replay_plan::{BinlogRange, ReplayPlan},
    replay_script,
    tools::{Tool, Toolset},
};
use crate::{
    logical::{read_only, session::Session},
    server_dump::{block_on, checksum::differing_tables},
};
use shardline_admin::{dialect::Dialect, error::OperationError};
use shardline_binlog::gtid::executed::{ExecutedGtids, Gtid};
use shardline_model::{catalog::ServerAddress, er, id::ShardId, sql::quote_string};
use shardline_mysql::{
    account::{Account, endpoint},
    connection::{Connection, Error},
};
use std::{
    collections::{BTreeMap, BTreeSet},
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
/// How much of a failed DDL statement an error shows, in characters.
const SHOWN_MAX: usize = 120;
/// The binary log does not record that a session had lifted these checks.
const UNLOGGED_SETTINGS: &str =
    "SET innodb_strict_mode = 0 /*M! , system_versioning_alter_history = KEEP */";
/// MariaDB does not log a replayed transaction that has only savepoints. If that was the last one,
/// this statement takes its GTID, so that the server shows the position that it has reached.
const CONSUME_LAST_GTID: &str = "EXECUTE IMMEDIATE IF(@@session.gtid_seq_no > 0, \
     'CREATE DATABASE IF NOT EXISTS _shardline', 'DO 0')";

/// What a recovery leaves to the operator.
#[derive(Debug, Default)]
pub struct Leftovers {
    /// The constraints and indexes to create again.
    pub lifted: BTreeSet<PendingDdl>,
    /// The views and stored programs that are missing, each with the server's error.
    pub omitted: BTreeMap<ObjectName, String>,
    /// The tables whose stored generated columns a replay may have computed in another time zone.
    pub recomputed: BTreeSet<String>,
    /// The tables whose rows a dump's load has changed.
    pub differing: BTreeSet<String>,
    /// The tables whose history a dump has put into the first partition.
    pub repartitioned: BTreeSet<String>,
    /// What could not be checked, each with the error.
    pub unchecked: BTreeSet<String>,
}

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
    pub(super) fn run(&self, route: &ReplayPlan) -> Result<Leftovers, OperationError> {
        let BaseDump { began_ms, form, bytes, .. } = route.base;
        tracing::info!(shard = %self.shard, bytes, "loading shard dump");
        let environment = self.place.environment(self.shard, began_ms);
        let omitted = &mut OmittedObjects::default();
        if environment.exists() {
            self.load(&environment, &[], omitted)?;
        }
        // A dump gives each table the stopwords that it had. Later statements used the server's.
        let stopword_table = self.replace_stopword_table("")?;
        let mut lifted = Vec::new();
        let differing = loop {
            // A physical dump has already been unpacked.
            if form != DumpFormat::Statements {
                break Vec::new();
            }
            match self.load(&self.place.dump(self.shard, began_ms, form), &lifted, omitted) {
                Ok(differing) => break differing,
                Err(error) => self.lift_more(&mut lifted, error)?,
            }
            discard_load(&self.address, &self.account)?;
        };
        // If it is not among the dumped tables, `up` names the variable that differs.
        drop(self.replace_stopword_table(&stopword_table));

        for mut range in route.stretches.iter().cloned() {
            while let Err(error) = self.replay(&range, omitted) {
                self.lift_more(&mut lifted, error)?;
                self.skip_applied(&mut range)?;
            }
        }
        let mut pending = locate(&self.address, &self.account, &lifted)?;

        // The rows are recovered, whatever these checks find.
        let (address, account) = (&self.address, &self.account);
        let mut unchecked = BTreeSet::new();
        let mut note = |what: &str, error: OperationError| {
            unchecked
                .insert(format!("{what} on {}: {error}", shardline_admin::server::place(address)));
        };
        match review_indexes(address, account) {
            Ok(indexes) => pending.extend(indexes),
            Err(error) => note("the indexes on virtual columns", error),
        }
        let mut recomputed = BTreeSet::new();
        if !route.stretches.is_empty() {
            match find_recomputed(address, account) {
                Ok(tables) => recomputed.extend(tables),
                Err(error) => note("the stored generated columns", error),
            }
        }
        let mut repartitioned = BTreeSet::new();
        if form == DumpFormat::Statements {
            match find_limited_history(address, account) {
                Ok(tables) => repartitioned.extend(tables),
                Err(error) => note("the history partitions", error),
            }
        }
        Ok(Leftovers {
            unchecked,
            repartitioned,
            recomputed,
            differing: differing.into_iter().collect(),
            lifted: pending.into_iter().collect(),
            omitted: std::mem::take(&mut omitted.reasons),
        })
    }

    /// Sets the server's stopword table, or none for an empty name. Returns the previous name.
    fn replace_stopword_table(&self, name: &str) -> Result<String, OperationError> {
        const VARIABLE: &str = "@@global.innodb_ft_server_stopword_table";
        let value = if name.is_empty() { "NULL".to_owned() } else { quote_string(name) };
        block_on(async {
            let mut server = Session::on_server(&self.address, &self.account).await?;
            let previous = server.texts(&format!("SELECT IFNULL({VARIABLE}, '')")).await?;
            server.run(&format!("SET {VARIABLE} = {value}")).await?;
            Ok(previous.concat().concat())
        })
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

    /// Runs a compressed script to its end, and returns its first error, or the tables that differ from
    /// the original's. `lifted` is from earlier attempts.
    fn load(
        &self,
        path: &Path,
        lifted: &[Lifted],
        omitted: &mut OmittedObjects,
    ) -> Result<Vec<String>, OperationError> {
        let unreadable = |error: io::Error| {
            OperationError::failed("files", format!("cannot read {}: {error}", path.display()))
        };
        let dump = zstd::Decoder::new(File::open(path).map_err(unreadable)?).map_err(unreadable)?;
        let mut script = DumpScript::new(BufReader::new(dump), self.kit.dialect);
        block_on(async {
            let mut server = self.connect("SET SESSION sql_log_bin = 0").await?;
            let (mut pending, mut first_error) = (lifted.iter(), None);
            while let Some(statement) = script.next_statement().map_err(unreadable)? {
                // The first attempt has run this.
                if !lifted.is_empty() && statement.starts_with(b"SET GLOBAL gtid_purged") {
                    continue;
                }
                // The next attempt must be able to drop the database.
                if first_error.is_some() && statement.ends_with(read_only::SET_SUFFIX.as_bytes()) {
                    continue;
                }
                let lifts = pending.by_ref().take(if statement.starts_with(b"INSERT ") {
                    usize::MAX
                } else {
                    0
                });
                for sql in lifts.map(|it| it.lift.as_bytes()).chain([&statement[..]]) {
                    let Err(error) = run(&mut server, sql, omitted, script.is_exact).await else {
                        continue;
                    };
                    // After a syntax error, what follows may be the inside of a string.
                    let goes_on =
                        matches!(&error, Error::Refused(it) if it.code != er::PARSE_ERROR);
                    let first = first_error.take().unwrap_or_else(|| self.failed(&error, sql));
                    if !goes_on {
                        return Err(first);
                    }
                    first_error = Some(first);
                }
            }
            let differing = differing_tables(&mut server).await;
            server.quit();
            first_error.map_or(differing, Err)
        })
    }

    /// Runs the statements that a binlog tool prints, until one fails.
    fn apply(
        &self,
        mut script: BinlogScript<impl BufRead>,
        omitted: &mut OmittedObjects,
    ) -> Result<(), OperationError> {
        let unreadable = |error: io::Error| self.kit.tool(Tool::Binlog).failed(&error.to_string());
        block_on(async {
            let mut server = self.connect(UNLOGGED_SETTINGS).await?;
            let mut other = self.connect("SET sql_log_bin = 0, wait_timeout = 2147483").await?;
            let mut replay = replay_script::ReplayScript::default();
            while let Some(statement) = script.next_statement().map_err(unreadable)? {
                for sql in replay.adapt(statement) {
                    let ran = match sql.strip_prefix(b"use ") {
                        Some(name) => use_database(&mut server, &mut other, name).await,
                        None => run(&mut server, &sql, omitted, true).await,
                    };
                    ran.map_err(|error| self.failed(&error, &sql))?;
                }
            }
            if self.kit.dialect == Dialect::Mariadb {
                server.one(CONSUME_LAST_GTID).await.map_err(|error| self.failed(&error, b""))?;
            }
            server.quit();
            other.quit();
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
        opened.await.map_err(|error| self.failed(&error, b""))
    }

    /// Shows the start of `sql` if it is DDL. Other statements have row values.
    fn failed(&self, error: &Error, sql: &[u8]) -> OperationError {
        let head = String::from_utf8_lossy(&sql[..sql.len().min(4 * SHOWN_MAX)]);
        let head = String::from_iter(head.chars().take(SHOWN_MAX)).replace(char::is_control, " ");
        let verbs = ["CREATE ", "ALTER ", "DROP ", "RENAME ", "TRUNCATE "];
        let is_ddl = verbs.iter().any(|verb| head.to_ascii_uppercase().starts_with(verb));
        let place = if is_ddl { format!(" at `{head}`") } else { String::new() };
        OperationError::failed("program", format!("cannot load shard {}{place}: {error}", self.shard))
            .hint(
                "if the original's servers had plugins, keys or other settings, run `up --archive` \
             with a --config file that has them in local.options; otherwise choose an earlier time, \
             or one after the next dump",
            )
    }

    /// Replays one binlog range.
    fn replay(
        &self,
        stretch: &BinlogRange,
        omitted: &mut OmittedObjects,
    ) -> Result<(), OperationError> {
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
        let ambiguous = AmbiguousStatements::read(&files)?;
        reader.args(files).stdin(Stdio::null());
        let said = log.with_extension("read");
        reader.stdout(Stdio::piped()).stderr(self.place.create(&said)?);
        let mut reader = tool.start(&mut reader)?;
        let text = reader.stdout.take().map(|text| BufReader::with_capacity(1 << 20, text));
        let applied =
            text.map_or(Ok(()), |text| self.apply(BinlogScript::new(text, ambiguous), omitted));
        let read = reader.wait().map_err(|error| tool.failed(&error.to_string()))?;
        copies.iter().for_each(|file| drop(std::fs::remove_file(file)));
        applied?;
        tool.ended(read, &said)?;
        drop(std::fs::remove_file(&said));
        Ok(())
    }
}

/// Selects the default database of logged statements. Another session may have dropped it before
/// them, and their unqualified names must not resolve in the previous one then. `other` tries first,
/// because MySQL gives up the pending GTID after an error.
async fn use_database(
    server: &mut Connection,
    other: &mut Connection,
    quoted_name: &[u8],
) -> Result<(), Error> {
    let statement = |verb: &str| [verb.as_bytes(), quoted_name].concat();
    let is_missing = matches!(other.run(&statement("USE ")).await,
        Err(Error::Refused(error)) if error.code == er::BAD_DB_ERROR);
    if is_missing {
        other.run(&statement("CREATE DATABASE ")).await?;
    }
    server.run(&statement("use ")).await?;
    if is_missing {
        other.run(&statement("DROP DATABASE ")).await?;
    }
    Ok(())
}

/// Runs a statement, or omits its object. Unless the statement `is_exact`, a syntax error may be the reader's.
async fn run(
    server: &mut Connection,
    sql: &[u8],
    omitted: &mut OmittedObjects,
    is_exact: bool,
) -> Result<(), Error> {
    match server.run(sql).await {
        Ok(_) => omitted.observe(sql),
        Err(Error::Refused(error)) if is_exact || error.code != er::PARSE_ERROR => {
            let steps = omitted.omit(sql, error.code, &error.message_text());
            let Some(steps) = steps else { return Err(Error::Refused(error)) };
            for step in steps {
                if server.run(&step).await.is_err() {
                    return Err(Error::Refused(error));
                }
            }
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// The MariaDB replication domains of `to` that have transactions after `from`.
pub(super) fn without_idle_domains(to: &ExecutedGtids, from: &ExecutedGtids) -> ExecutedGtids {
    let ExecutedGtids::Mariadb(position) = to else { return to.clone() };
    let active = position.iter().filter(|it| !from.has(&ExecutedGtids::of(Gtid::Mariadb(*it))));
    ExecutedGtids::Mariadb(active.collect())
}
