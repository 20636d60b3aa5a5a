//! Streams the binlog of a shard's primary into the archive as byte-identical files.

use super::{
    directory::ArchiveDir,
    log_file::{MAGIC, is_intact, scan_extent, with_unlogged},
    record::BinlogRun,
};
use parking_lot::Mutex;
use shardline_admin::{dialect::Dialect, error::OperationError, server::Server};
use shardline_base::Shutdown;
use shardline_binlog::{
    EventHeader, EventKind,
    gtid::{
        GtidPosition,
        executed::{ExecutedGtids, Gtid},
    },
    position::Position,
};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::ShardId,
    sql::quote_string,
};
use shardline_mysql::{
    account::{Account, endpoint},
    log_reader::{BinlogItem, LogReader},
};
use std::{
    collections::VecDeque,
    fs::{File, OpenOptions},
    io::{BufWriter, Write},
    os::unix::fs::MetadataExt,
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval between syncs to disk while events keep arriving.
const SYNC_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Interval between checks for transactions that the binlog lacks, and for a damaged run record.
const CHECK_PAUSE: Duration = Duration::from_secs(10);
/// Maximum time spent reading the rest of a former primary's binlog.
const LAST_MAX: Duration = Duration::from_secs(5);
/// Number of finished runs whose final position is remembered.
const ENDED_MAX: usize = 16;

/// Archiving progress of one shard's binlog.
#[derive(Clone, Debug, Default)]
pub(super) struct FollowerProgress {
    /// The run being copied, if any.
    pub(super) run: Option<BinlogRun>,
    /// The transactions of the current run that are synced to disk.
    pub(super) reached: ExecutedGtids,
    /// The number and final position of each recently finished run.
    ended: VecDeque<(u32, ExecutedGtids)>,
    /// The last sampled position, and its run.
    sampled: (u32, ExecutedGtids),
    /// The run whose server has gone back behind that, as after `RESET MASTER`.
    reset: Option<u32>,
    /// Why copying is currently failing, if it is.
    pub(super) trouble: Option<String>,
}

impl FollowerProgress {
    /// Whether `run` is archived up to `gtid`; `None` while it may still get there.
    pub(super) fn has(&self, run: u32, gtid: &ExecutedGtids) -> Option<bool> {
        if self.run.as_ref().is_some_and(|now| now.number == run) {
            return self.reached.has(gtid).then_some(true);
        }
        let ended = self.ended.iter().find(|(number, _)| *number == run);
        Some(ended.is_some_and(|(_, reached)| reached.has(gtid)))
    }

    /// The number of the run that a server's sampled position belongs to, if any.
    pub(super) fn run_of_sample(&mut self, server_id: u32, gtid: &ExecutedGtids) -> Option<u32> {
        let run = self.run.as_ref().filter(|run| run.server_id == server_id)?.number;
        let (earlier_run, earlier) = std::mem::replace(&mut self.sampled, (run, gtid.clone()));
        if earlier_run == run && !gtid.has(&earlier) {
            self.reset = Some(run);
        }
        (self.reset != Some(run)).then_some(run)
    }

    /// Marks the current run as finished.
    fn end(&mut self) {
        if let Some(run) = self.run.take() {
            self.ended.retain(|(number, _)| *number != run.number);
            self.ended.push_back((run.number, std::mem::take(&mut self.reached)));
            if self.ended.len() > ENDED_MAX {
                self.ended.pop_front();
            }
        }
    }
}

/// Whether an event begins a transaction of another server.
fn is_replicated(event: &bytes::Bytes, server_id: u32) -> bool {
    Gtid::of_event(event).is_some()
        && EventHeader::decode(event).is_ok_and(|it| it.server_id != server_id)
}

/// Archives the binlog of one shard.
pub(super) struct Follower {
    pub(super) place: ArchiveDir,
    pub(super) shard: ShardId,
    pub(super) meta: Arc<MetaClient>,
    pub(super) account: Account,
    pub(super) copied: Mutex<FollowerProgress>,
}

impl Follower {
    /// Follows the shard's current primary until shutdown or until the shard is removed.
    pub(super) async fn run(&self, stop: &Shutdown) {
        while let Some(shard) = self.now() {
            let ended = self.follow(&shard, stop).await;
            if stop.is_triggered() {
                return;
            }
            self.copied.lock().end();
            let Err(error) = ended else { continue };
            tracing::warn!(shard = shard.name, %error, "binlog archiving failed; retrying");
            self.copied.lock().trouble = Some(error.message);
            if stop.or(tokio::time::sleep(RETRY_PAUSE)).await.is_none() {
                return;
            }
        }
    }

    fn now(&self) -> Option<Arc<Shard>> {
        self.meta.catalog().shards.get(&self.shard).cloned()
    }

    fn is_primary(&self, address: &ServerAddress) -> bool {
        self.now().is_some_and(|shard| shard.primary == *address)
    }

    /// Copies the binlog until the server is no longer the primary.
    async fn follow(&self, shard: &Shard, stop: &Shutdown) -> Result<(), OperationError> {
        let mut server = Server::connect_primary(shard, &self.account).await?;
        let dialect = Dialect::of_server(&mut server).await?;
        if server.rows(dialect.reached()).await?.is_empty() {
            return Err(without_gtids());
        }
        let mut databases = self.check_filter(&mut server).await?;
        let begin = match self.resume(&mut server).await? {
            Some(begin) => begin,
            None => self.begin(&mut server).await?,
        };
        drop(server);
        let RunStart { run, at, reached } = begin;
        tracing::info!(shard = shard.name, run = run.number, %at, "archiving binlog");
        let lost = |error: shardline_mysql::connection::Error| {
            OperationError::unavailable("log", shardline_base::chain(&error))
        };
        let reader = LogReader::open(&endpoint(&shard.primary, &self.account), &at).await;
        let mut reader = reader.map_err(lost)?;
        let mut copy = BinlogWriter::new(self, run, reached);
        let copied = async {
            let mut replaced = None::<Instant>;
            let [mut checked, mut listed] = [Instant::now(); 2];
            while let Some(piece) = stop.or(reader.next()).await {
                match piece.map_err(lost)? {
                    BinlogItem::File(at) => copy.open(&at)?,
                    // A former primary that follows the new one under load sends no heartbeat.
                    BinlogItem::Event(event)
                        if replaced.is_some() && is_replicated(&event, copy.run.server_id) =>
                    {
                        copy.end_transaction();
                        return Ok(());
                    }
                    BinlogItem::Event(event) => copy.write(&event)?,
                    BinlogItem::Heartbeat => {
                        copy.end_transaction();
                        copy.sync()?;
                        if replaced.is_some() {
                            return Ok(());
                        }
                    }
                }
                if copy.synced.elapsed() >= SYNC_PAUSE {
                    copy.sync()?;
                }
                if replaced.is_none() && copy.synced >= listed {
                    if self.copied.lock().reset == Some(copy.run.number) {
                        self.record_gap()?;
                        return Err(OperationError::failed(
                            "log",
                            "the binlog was reset; a new dump is needed",
                        ));
                    }
                    if !self.meta.catalog().databases.keys().eq(&databases) {
                        let mut server = Server::connect_primary(shard, &self.account).await?;
                        databases = self.check_filter(&mut server).await?;
                    }
                    listed = Instant::now();
                }
                if checked.elapsed() >= CHECK_PAUSE {
                    self.place.repair_run(self.shard, &copy.run)?;
                    if dialect == Dialect::Mysql {
                        self.check_all_logged(shard, &copy.reached).await?;
                    }
                    checked = Instant::now();
                }
                if replaced.is_none() && !self.is_primary(&shard.primary) {
                    replaced = Some(Instant::now());
                }
                if replaced.is_some_and(|since| since.elapsed() >= LAST_MAX) {
                    return Ok(());
                }
            }
            Ok(())
        };
        let copied = copied.await;
        copy.sync()?;
        copied
    }

    /// Returns the cluster's databases, if the server logs them all.
    async fn check_filter(&self, server: &mut Server) -> Result<Vec<String>, OperationError> {
        let catalog = Catalog::clone(&self.meta.catalog());
        match server.refuse_binlog_filter(&catalog).await {
            Err(error) if error.code == "no_log" => self.record_gap().and(Err(error)),
            checked => checked.map(|()| catalog.databases.keys().cloned().collect()),
        }
    }

    /// Adds an empty run, so that only a new dump leads to later ones.
    fn record_gap(&self) -> Result<(), OperationError> {
        if let Some(last) = self.place.runs(self.shard)?.pop()
            && !self.place.logs(self.shard, last.number).is_empty()
        {
            let number = self.place.next_run(self.shard)?;
            self.place.add_run(self.shard, &BinlogRun { number, joins: false, ..last })?;
        }
        Ok(())
    }

    /// Fails if a MySQL server has gained transactions outside its binlog, as by loading a dump.
    async fn check_all_logged(
        &self,
        shard: &Shard,
        reached: &ExecutedGtids,
    ) -> Result<(), OperationError> {
        let query = format!("SELECT 1 WHERE NOT GTID_SUBSET(@@global.gtid_purged, '{reached}')");
        let unlogged =
            async { Server::connect_primary(shard, &self.account).await?.rows(&query).await };
        match tokio::time::timeout(RETRY_PAUSE, unlogged).await {
            Ok(Ok(rows)) if !rows.is_empty() => {
                Err(OperationError::failed("log", "gtid_purged was changed; a new dump is needed"))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Finds where to resume the last run, if it is this server's and the binlog is not purged.
    async fn resume(&self, server: &mut Server) -> Result<Option<RunStart>, OperationError> {
        let Some(run) = self.place.runs(self.shard)?.pop() else { return Ok(None) };
        let Some(last) = self.place.logs(self.shard, run.number).pop() else { return Ok(None) };
        let file = last.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let Some(extent) = scan_extent(&last, None).ok().filter(|it| it.begun && !it.has_anonymous)
        else {
            return Ok(None);
        };
        let dialect = Dialect::of_server(server).await?;
        let known = files(server).await?.into_iter().find(|(known, _)| *known == file);
        let same = match known {
            Some((_, length)) if run.server_id == server_id(server).await? => match dialect {
                // BINLOG_GTID_POS() takes no offset beyond 4 GiB.
                Dialect::Mariadb if u32::try_from(extent.end).is_ok() => {
                    let theirs = position(server, &file, extent.end).await?;
                    theirs.map(ExecutedGtids::Mariadb).as_ref() == Some(&extent.reached)
                }
                Dialect::Mariadb | Dialect::Mysql => {
                    let theirs = before(server, dialect, &file).await?;
                    let ours = with_unlogged(extent.start, &run.start);
                    length >= extent.end && theirs.has(&ours) && ours.has(&theirs)
                }
            },
            Some(_) | None => false,
        };
        if !same || !is_intact(&last) {
            return Ok(None);
        }
        // Truncate a partial event; it is copied again.
        let opened = OpenOptions::new().write(true).open(&last);
        let cut = opened.and_then(|file| file.set_len(extent.end));
        cut.map_err(|error| OperationError::failed("files", error.to_string()))?;
        let at = Position { file, offset: extent.end };
        Ok(Some(RunStart { reached: with_unlogged(extent.reached, &run.start), run, at }))
    }

    /// Starts a new run, from a binlog file old enough to continue the previous run if possible.
    async fn begin(&self, server: &mut Server) -> Result<RunStart, OperationError> {
        let server_id = server_id(server).await?;
        let dialect = Dialect::of_server(server).await?;
        let number = self.place.next_run(self.shard)?;
        let old = self.place.runs(self.shard)?.pop().filter(|old| old.number + 1 == number);
        // A server that cannot resume its own run, or lacks what was dumped, has lost history. It
        // may use the same GTIDs for other transactions, so only a new dump leads to its binlog.
        let has_dumped = self.has_archived_history(server).await?;
        let old = old.filter(|old| old.server_id != server_id && has_dumped);
        let mut found = None;
        for (file, _) in files(server).await?.into_iter().rev() {
            let start = before(server, dialect, &file).await?;
            // A run with an unreadable file cannot be continued.
            let joins = old.as_ref().is_some_and(|old| self.has(old, &start).unwrap_or(false));
            let newest = found.get_or_insert((file.clone(), start.clone(), joins));
            if joins {
                *newest = (file, start, joins);
            }
            if joins || old.is_none() {
                break;
            }
        }
        let Some((file, start, joins)) = found else {
            let message = "binary logging is disabled on the server: log_bin is OFF";
            return Err(OperationError::precondition("no_log", message));
        };
        let run = BinlogRun { number, server_id, start, joins };
        self.place.add_run(self.shard, &run)?;
        let reached = run.start.clone();
        Ok(RunStart { run, at: Position { file, offset: MAGIC.len() as u64 }, reached })
    }

    /// Whether the server has all that a recovery would load before its binlog: the newest dump, and
    /// each later run up to the next one's start.
    async fn has_archived_history(&self, server: &mut Server) -> Result<bool, OperationError> {
        let Some(dump) = self.place.bases(self.shard)?.pop() else { return Ok(true) };
        for run in self.place.runs(self.shard)? {
            if run.number > dump.run
                && !dump.has.has(&run.start)
                && !has_transactions(server, &run.start).await?
            {
                return Ok(false);
            }
        }
        has_transactions(server, &dump.has).await
    }

    /// Whether `run` contains the exact transactions at `start`. Sequence numbers are not enough: a
    /// failed primary may have used the same ones for transactions that were never replicated.
    fn has(&self, run: &BinlogRun, start: &ExecutedGtids) -> Result<bool, OperationError> {
        let files = self.place.logs(self.shard, run.number);
        let wanted = match start {
            ExecutedGtids::Mariadb(start) => start,
            // MySQL GTIDs are unique across servers.
            ExecutedGtids::Mysql(_) => {
                for file in files.iter().rev() {
                    let extent = scan_extent(file, None)?;
                    if extent.begun {
                        return Ok(with_unlogged(extent.complete, &run.start).has(start));
                    }
                }
                return Ok(false);
            }
        };
        for gtid in wanted.iter() {
            let mut found = false;
            for file in files.iter().rev() {
                let extent = scan_extent(file, Some(gtid))?;
                if !extent.begun {
                    continue;
                }
                found |= extent.found;
                let older = match &extent.start {
                    ExecutedGtids::Mariadb(start) => start
                        .iter()
                        .all(|one| one.domain != gtid.domain || one.sequence < gtid.sequence),
                    ExecutedGtids::Mysql(_) => true,
                };
                if found || older {
                    break;
                }
            }
            if !found {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn without_gtids() -> OperationError {
    OperationError::precondition(
        "no_log",
        "a transaction without a GTID cannot be replayed; set gtid_mode = ON",
    )
}

/// The position from which a run is copied.
struct RunStart {
    run: BinlogRun,
    at: Position,
    reached: ExecutedGtids,
}

/// Whether a server has these very transactions, and not others under the same sequence numbers.
pub(super) async fn has_transactions(
    server: &mut Server,
    wanted: &ExecutedGtids,
) -> Result<bool, OperationError> {
    if Dialect::of_server(server).await? == Dialect::Mysql {
        let subset = format!("SELECT GTID_SUBSET('{wanted}', @@global.gtid_executed)");
        return Ok(server.texts(&subset).await?.concat() == ["1"]);
    }
    // The state has the last sequence number of each domain and server.
    fn split(gtid: &str) -> Option<(&str, u64)> {
        let (origin, sequence) = gtid.rsplit_once('-')?;
        Some((origin, sequence.parse().ok()?))
    }
    let state = server.texts("SELECT @@global.gtid_binlog_state").await?.concat().concat();
    Ok(wanted.to_string().split(',').filter_map(split).all(|(origin, sequence)| {
        state.split(',').filter_map(split).any(|own| own.0 == origin && own.1 >= sequence)
    }))
}

pub(super) async fn server_id(server: &mut Server) -> Result<u32, OperationError> {
    let rows = server.texts("SELECT @@global.server_id").await?;
    Ok(rows.first().and_then(|row| row.first()?.parse().ok()).unwrap_or(0))
}

/// Lists a server's binlog files with their sizes in bytes.
async fn files(server: &mut Server) -> Result<Vec<(String, u64)>, OperationError> {
    let rows = server.texts("SHOW BINARY LOGS").await?;
    let file = |row: Vec<String>| {
        let length = row.get(1)?.parse().ok()?;
        Some((row.into_iter().next()?, length))
    };
    Ok(rows.into_iter().filter_map(file).collect())
}

/// The transactions executed before the start of a server's binlog file.
async fn before(
    server: &mut Server,
    dialect: Dialect,
    file: &str,
) -> Result<ExecutedGtids, OperationError> {
    if dialect == Dialect::Mariadb {
        let position = position(server, file, MAGIC.len() as u64).await?;
        return Ok(ExecutedGtids::Mariadb(position.unwrap_or_default()));
    }
    // The second event has the set. Columns: file, position, type, server, end, info.
    let file = quote_string(file);
    let events = server.texts(&format!("SHOW BINLOG EVENTS IN {file} LIMIT 2")).await?;
    let says = |row: &Vec<String>| row.get(2).is_some_and(|kind| kind == "Previous_gtids");
    let text = events.into_iter().find(says).and_then(|row| row.into_iter().nth(5));
    let purged = server.texts("SELECT @@global.gtid_purged").await?.concat().concat();
    let [logged, purged] = [text.unwrap_or_default(), purged].map(|text| {
        text.parse()
            .map_err(|_| OperationError::failed("position", format!("invalid GTID set: {text}")))
    });
    Ok(with_unlogged(logged?, &purged?))
}

/// The GTID position at the given binlog coordinates; `None` if they do not exist.
pub async fn position(
    server: &mut Server,
    file: &str,
    offset: u64,
) -> Result<Option<GtidPosition>, OperationError> {
    let file = quote_string(file);
    let rows = server.rows(&format!("SELECT BINLOG_GTID_POS({file}, {offset})")).await?;
    let Some(Some(text)) = rows.into_iter().next().and_then(|row| row.into_iter().next()) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&text).into_owned();
    let position = text.parse().map_err(|_| {
        OperationError::failed("position", format!("invalid GTID position: {text}"))
    })?;
    Ok(Some(position))
}

/// Appends binlog events to the files of a run.
struct BinlogWriter<'a> {
    follower: &'a Follower,
    run: BinlogRun,
    /// The transactions that have been written completely.
    reached: ExecutedGtids,
    /// The transaction that may be incomplete. `Some(None)`: the file's last one, at startup.
    open: Option<Option<Gtid>>,
    file: Option<BufWriter<File>>,
    synced: Instant,
}

impl<'a> BinlogWriter<'a> {
    fn new(follower: &'a Follower, run: BinlogRun, reached: ExecutedGtids) -> Self {
        let mut copied = follower.copied.lock();
        (copied.run, copied.trouble) = (Some(run.clone()), None);
        drop(copied);
        Self { follower, run, reached, open: Some(None), file: None, synced: Instant::now() }
    }

    fn open(&mut self, at: &Position) -> Result<(), OperationError> {
        self.sync()?;
        let Follower { place, shard, .. } = self.follower;
        if at.file.contains('/') {
            return Err(disk(&std::io::Error::other("binlog file name contains a slash")));
        }
        let path = place.run_folder(*shard, self.run.number).join(&at.file);
        let opened = if at.offset == MAGIC.len() as u64 {
            let mut file = place.create(&path)?;
            file.write_all(MAGIC).map(|()| file)
        } else {
            OpenOptions::new().append(true).open(&path)
        };
        let file = opened.map_err(|error| disk(&error))?;
        let length = file.metadata().map_err(|error| disk(&error))?.len();
        if length != at.offset {
            let message = format!("{} has {length} bytes, expected {}", path.display(), at.offset);
            return Err(OperationError::failed("files", message));
        }
        self.file = Some(BufWriter::with_capacity(1 << 18, file));
        Ok(())
    }

    fn write(&mut self, event: &bytes::Bytes) -> Result<(), OperationError> {
        let Some(file) = &mut self.file else {
            return Err(OperationError::failed(
                "log",
                "the server sent an event before the binlog file name",
            ));
        };
        file.write_all(event).map_err(|error| disk(&error))?;
        // It stays in the file, so that this run is never resumed.
        if event.get(4).and_then(|kind| EventKind::from_byte(*kind))
            == Some(EventKind::AnonymousGtid)
        {
            return Err(without_gtids());
        }
        // A GTID event starts a transaction, so the previous one is complete.
        if let Some(gtid) = Gtid::of_event(event) {
            self.end_transaction();
            self.open = Some(Some(gtid));
        }
        Ok(())
    }

    fn end_transaction(&mut self) {
        if let Some(Some(gtid)) = self.open.take() {
            self.reached.reach(gtid);
        }
    }

    /// Syncs the file to disk, and only then publishes the new position.
    fn sync(&mut self) -> Result<(), OperationError> {
        self.synced = Instant::now();
        if let Some(file) = &mut self.file {
            let synced = file.flush().and_then(|()| file.get_ref().sync_data());
            synced.map_err(|error| disk(&error))?;
            if file.get_ref().metadata().is_ok_and(|about| about.nlink() == 0) {
                return Err(disk(&std::io::Error::other("the open binlog file was removed")));
            }
        }
        if self.open != Some(None) {
            self.follower.copied.lock().reached.clone_from(&self.reached);
        }
        Ok(())
    }
}

fn disk(error: &std::io::Error) -> OperationError {
    OperationError::failed("disk", format!("cannot write the archive: {error}"))
}
