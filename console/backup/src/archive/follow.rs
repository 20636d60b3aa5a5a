//! Copies the log of a shard's primary, file by file and byte by byte, as it is written.

use super::{
    log_file::{MAGIC, extent},
    place::Place,
    record::Run,
};
use parking_lot::Mutex;
use shardline_admin::{dialect::Dialect, error::OperationError, server::Server};
use shardline_base::Shutdown;
use shardline_binlog::{
    gtid::{
        GtidPosition,
        executed::{Gtid, Reach},
    },
    position::Position,
};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{ServerAddress, Shard},
    id::ShardId,
    sql::quote_string,
};
use shardline_mysql::{
    account::{Account, endpoint},
    log_reader::{LogReader, Piece},
};
use std::{
    collections::VecDeque,
    fs::{File, OpenOptions},
    io::{BufWriter, Write},
    sync::Arc,
    time::{Duration, Instant},
};

/// What was copied is on the disk after so long, while there is more.
const SYNC_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A server that is not the primary any more is read to the end of its log, for so long at most.
const LAST_MAX: Duration = Duration::from_secs(5);
/// Logs that are remembered after their end.
const ENDED_MAX: usize = 16;

/// How far a shard's log is copied.
#[derive(Clone, Debug, Default)]
pub(super) struct Copied {
    /// The log that is being copied.
    pub(super) run: Option<Run>,
    /// What is on the disk.
    pub(super) reached: Reach,
    /// The same of the logs before it.
    ended: VecDeque<(u32, Reach)>,
    /// Why nothing is copied now.
    pub(super) trouble: Option<String>,
}

impl Copied {
    /// Whether a log is there up to a transaction; None while that may come.
    pub(super) fn has(&self, run: u32, gtid: &Reach) -> Option<bool> {
        if self.run.as_ref().is_some_and(|now| now.number == run) {
            return self.reached.has(gtid).then_some(true);
        }
        let ended = self.ended.iter().find(|(number, _)| *number == run);
        Some(ended.is_some_and(|(_, reached)| reached.has(gtid)))
    }

    /// The log that was being copied goes no further.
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

/// One shard's log on its way into the archive.
pub(super) struct Follower {
    pub(super) place: Place,
    pub(super) shard: ShardId,
    pub(super) meta: Arc<MetaClient>,
    pub(super) account: Account,
    pub(super) copied: Mutex<Copied>,
}

impl Follower {
    /// Follows the shard's primary, whichever that is, until it is told to stop or the shard is gone.
    pub(super) async fn run(&self, stop: &Shutdown) {
        while let Some(shard) = self.now() {
            let ended = self.follow(&shard, stop).await;
            if stop.is_triggered() {
                return;
            }
            self.copied.lock().end();
            let Err(error) = ended else { continue };
            tracing::warn!(shard = shard.name, %error, "a log is not archived now");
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

    /// Copies until the server is not the primary any more.
    async fn follow(&self, shard: &Shard, stop: &Shutdown) -> Result<(), OperationError> {
        let mut server = Server::connect(&shard.name, &shard.primary, &self.account).await?;
        let begin = match self.resume(&mut server).await? {
            Some(begin) => begin,
            None => self.begin(&mut server).await?,
        };
        drop(server);
        let Begin { run, at, reached } = begin;
        tracing::info!(shard = shard.name, run = run.number, %at, "a log is archived");
        let lost = |error: shardline_mysql::connection::Error| {
            OperationError::unavailable("log", shardline_base::chain(&error))
        };
        let reader = LogReader::open(&endpoint(&shard.primary, &self.account), &at).await;
        let mut reader = reader.map_err(lost)?;
        let mut copy = Copy::new(self, run, reached);
        let copied = async {
            let mut replaced = None::<Instant>;
            while let Some(piece) = stop.or(reader.next()).await {
                match piece.map_err(lost)? {
                    Piece::File(at) => copy.open(&at)?,
                    Piece::Event(event) => copy.write(&event)?,
                    Piece::Quiet => {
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

    /// Where the last run goes on, if it is this server's log and still there.
    async fn resume(&self, server: &mut Server) -> Result<Option<Begin>, OperationError> {
        let Some(run) = self.place.runs(self.shard)?.pop() else { return Ok(None) };
        let Some(last) = self.place.logs(self.shard, run.number).pop() else { return Ok(None) };
        let file = last.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let extent = extent(&last, None)?;
        if !extent.begun {
            return Ok(None);
        }
        let dialect = Dialect::of_server(server).await?;
        let known = files(server).await?.into_iter().find(|(known, _)| *known == file);
        let same = match known {
            Some((_, length)) if run.server_id == server_id(server).await? => match dialect {
                Dialect::Mariadb => {
                    let theirs = position(server, &file, extent.end).await?;
                    theirs.map(Reach::Mariadb).as_ref() == Some(&extent.reached)
                }
                Dialect::Mysql => {
                    let theirs = before(server, dialect, &file).await?;
                    let begins_alike = theirs.has(&extent.start) && extent.start.has(&theirs);
                    length >= extent.end && begins_alike
                }
            },
            Some(_) | None => false,
        };
        if !same {
            return Ok(None);
        }
        // What was broken off is copied again.
        let opened = OpenOptions::new().write(true).open(&last);
        let cut = opened.and_then(|file| file.set_len(extent.end));
        cut.map_err(|error| OperationError::failed("files", error.to_string()))?;
        let at = Position { file, offset: extent.end };
        Ok(Some(Begin { run, at, reached: extent.reached }))
    }

    /// Begins a run, as far back as the one before it needs.
    async fn begin(&self, server: &mut Server) -> Result<Begin, OperationError> {
        let server_id = server_id(server).await?;
        let dialect = Dialect::of_server(server).await?;
        let old = self.place.runs(self.shard)?.pop();
        let mut found = None;
        for (file, _) in files(server).await?.into_iter().rev() {
            let start = before(server, dialect, &file).await?;
            let joins = match &old {
                Some(old) => self.has(old, &start)?,
                None => false,
            };
            let newest = found.get_or_insert((file.clone(), start.clone(), joins));
            if joins {
                *newest = (file, start, joins);
            }
            if joins || old.is_none() {
                break;
            }
        }
        let Some((file, start, joins)) = found else {
            let message = "the server writes no log: log_bin is off";
            return Err(OperationError::precondition("no_log", message));
        };
        let number = old.map_or(0, |old| old.number) + 1;
        let run = Run { number, server_id, start, joins };
        self.place.add_run(self.shard, &run)?;
        let reached = run.start.clone();
        Ok(Begin { run, at: Position { file, offset: MAGIC.len() as u64 }, reached })
    }

    /// Whether a run has the very transactions that another server's file begins behind. Numbers alone do not tell: a
    /// server that has died may have given them to something that nobody else has.
    fn has(&self, run: &Run, start: &Reach) -> Result<bool, OperationError> {
        let files = self.place.logs(self.shard, run.number);
        let wanted = match start {
            Reach::Mariadb(start) => start,
            // Nobody else gives out the same numbers.
            Reach::Mysql(_) => {
                for file in files.iter().rev() {
                    let extent = extent(file, None)?;
                    if extent.begun {
                        return Ok(extent.reached.has(start));
                    }
                }
                return Ok(false);
            }
        };
        for gtid in wanted.iter() {
            let mut found = false;
            for file in files.iter().rev() {
                let extent = extent(file, Some(gtid))?;
                if !extent.begun {
                    continue;
                }
                found |= extent.found;
                let older = match &extent.start {
                    Reach::Mariadb(start) => start
                        .iter()
                        .all(|one| one.domain != gtid.domain || one.sequence < gtid.sequence),
                    Reach::Mysql(_) => true,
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

/// Where copying begins.
struct Begin {
    run: Run,
    at: Position,
    reached: Reach,
}

async fn server_id(server: &mut Server) -> Result<u32, OperationError> {
    let rows = server.texts("SELECT @@global.server_id").await?;
    Ok(rows.first().and_then(|row| row.first()?.parse().ok()).unwrap_or(0))
}

/// The files of a server's log, with their lengths.
async fn files(server: &mut Server) -> Result<Vec<(String, u64)>, OperationError> {
    let rows = server.texts("SHOW BINARY LOGS").await?;
    let file = |row: Vec<String>| {
        let length = row.get(1)?.parse().ok()?;
        Some((row.into_iter().next()?, length))
    };
    Ok(rows.into_iter().filter_map(file).collect())
}

/// What is before a file of a server's log.
async fn before(
    server: &mut Server,
    dialect: Dialect,
    file: &str,
) -> Result<Reach, OperationError> {
    if dialect == Dialect::Mariadb {
        let position = position(server, file, MAGIC.len() as u64).await?;
        return Ok(Reach::Mariadb(position.unwrap_or_default()));
    }
    // Its second event says so: log, place, kind, server, end, text.
    let file = quote_string(file);
    let events = server.texts(&format!("SHOW BINLOG EVENTS IN {file} LIMIT 2")).await?;
    let says = |row: &Vec<String>| row.get(2).is_some_and(|kind| kind == "Previous_gtids");
    let text = events.into_iter().find(says).and_then(|row| row.into_iter().nth(5));
    let text = text.unwrap_or_default();
    text.parse().map_err(|_| OperationError::failed("position", format!("{text} is no set")))
}

/// What is before a place in a server's log; None when there is no such place.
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
        OperationError::failed("position", format!("{text} is no position of a log"))
    })?;
    Ok(Some(position))
}

/// A file that grows.
struct Copy<'a> {
    follower: &'a Follower,
    run: Run,
    /// Transactions that are there whole.
    reached: Reach,
    /// One whose end is not known yet: at the start that may be the last of the file.
    open: Option<Option<Gtid>>,
    file: Option<BufWriter<File>>,
    synced: Instant,
}

impl<'a> Copy<'a> {
    fn new(follower: &'a Follower, run: Run, reached: Reach) -> Self {
        let mut copied = follower.copied.lock();
        (copied.run, copied.trouble) = (Some(run.clone()), None);
        drop(copied);
        Self { follower, run, reached, open: Some(None), file: None, synced: Instant::now() }
    }

    fn open(&mut self, at: &Position) -> Result<(), OperationError> {
        self.sync()?;
        let Follower { place, shard, .. } = self.follower;
        if at.file.contains('/') {
            return Err(disk(&std::io::Error::other("a log's name has a slash")));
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
            let message = format!("{} has {length} bytes, not {}", path.display(), at.offset);
            return Err(OperationError::failed("files", message));
        }
        self.file = Some(BufWriter::with_capacity(1 << 18, file));
        Ok(())
    }

    fn write(&mut self, event: &bytes::Bytes) -> Result<(), OperationError> {
        let Some(file) = &mut self.file else {
            return Err(OperationError::failed("log", "the server does not name the file"));
        };
        file.write_all(event).map_err(|error| disk(&error))?;
        // A number comes before its rows.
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

    /// Everything is on the disk before anybody hears of it.
    fn sync(&mut self) -> Result<(), OperationError> {
        self.synced = Instant::now();
        if let Some(file) = &mut self.file {
            let synced = file.flush().and_then(|()| file.get_ref().sync_data());
            synced.map_err(|error| disk(&error))?;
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
