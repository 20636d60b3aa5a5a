//! Finds a branch's changes in its shard's binlog.
//!
//! Clocks only choose where to search first. If the transaction is not there, every binlog file is
//! read, so the search succeeds unless the transaction is no longer in the binlog. A primary that was
//! seeded after the prepare never had it, so the replicas are searched last.

use crate::{
    anchor::number,
    control::{Control, ControlConnection, ControlError},
    spool::{CHUNK_BYTES, Spool},
};
use bytes::Bytes;
use parking_lot::Mutex;
use shardline_backend::{BackendConnection, PoolSet, TextLimits, TextResult};
use shardline_base::chain;
use shardline_binlog::{
    Decoder, EventBody, Family, Position, Row, TableMap, Value,
    change_log::ChangeLog,
    control::Checksum,
    find::{MarkerRow, TransactionFinder},
    request::DumpFlags,
    transaction::CollectError,
};
use shardline_model::{catalog::ServerAddress, id::ShardId};
use shardline_mysql::{
    connection::Error,
    stream::{BinlogStream, Transport},
    version::{family, status_statement},
};
use shardline_txn::{
    sql::{PREPARED, Packet, StatementRole},
    xid::Xid,
};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Maximum position samples per shard. Older samples are thinned out.
const SAMPLES_MAX: usize = 256;
/// Interval between samples of a shard.
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// The search starts this many microseconds before the branch's prepare time.
const MARGIN_US: u64 = 2_000_000;
/// Maximum number of files whose creation time is read to pick the likeliest one.
const AGES_MAX: usize = 64;
/// `SHOW BINARY LOGS` hangs while commits wait for a replica.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The position of a file's first event.
const FILE_START: u64 = 4;

/// The end of a binlog at a time on its server's clock, in microseconds.
#[derive(Clone, Debug)]
struct Sample {
    clock_us: u64,
    end: Position,
}

#[derive(Debug, Default)]
struct Samples {
    taken: Option<Instant>,
    all: Vec<Sample>,
}

/// Why a branch's changes were not found.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SearchError {
    /// A transient failure.
    #[error("the binlog is temporarily unreadable: {0}")]
    Later(String),
    /// A permanent failure.
    #[error("{0}")]
    Never(String),
}

impl SearchError {
    /// Whether retrying is pointless.
    pub(super) fn is_gone(&self) -> bool {
        matches!(self, SearchError::Never(_))
    }
}

impl From<ControlError> for SearchError {
    fn from(error: ControlError) -> Self {
        SearchError::Later(error.to_string())
    }
}

/// Searches the binlogs of all shards.
pub(crate) struct BinlogSearcher {
    control: Arc<Control>,
    pools: Arc<PoolSet>,
    samples: Mutex<HashMap<ShardId, Samples>>,
}

/// One of a shard's servers.
#[derive(Clone, Copy)]
struct LogServer<'a> {
    pools: &'a PoolSet,
    shard: ShardId,
    /// `None` for the primary.
    replica: Option<&'a ServerAddress>,
}

/// The result of reading one range of a binlog.
enum RangeSearchResult {
    Found(ChangeLog, Spool),
    /// The range was read to its end without a match.
    Read,
    /// The server does not have the range.
    Gone(String),
}

impl BinlogSearcher {
    pub(crate) fn new(control: Arc<Control>, pools: Arc<PoolSet>) -> Self {
        BinlogSearcher { control, pools, samples: Mutex::default() }
    }

    /// Records the binlog's current end, at most once per second.
    pub(crate) async fn sample(&self, shard: ShardId) -> Result<(), ControlError> {
        {
            let mut samples = self.samples.lock();
            let samples = samples.entry(shard).or_default();
            if samples.taken.is_some_and(|taken| taken.elapsed() < SAMPLE_PERIOD) {
                return Ok(());
            }
            samples.taken = Some(Instant::now());
        }
        let mut connection = self.control.connection(shard).await?;
        // Read the time first: a sample's time must not be later than its position.
        let packet = Packet::default()
            .then(
                StatementRole::Plain,
                "SELECT CAST(UNIX_TIMESTAMP(UTC_TIMESTAMP(6)) * 1000000 AS UNSIGNED)",
            )
            .then(StatementRole::Plain, status_statement(connection.server_version()));
        let answer = connection.run(&packet).await?;
        connection.release();
        let [time, end] = &answer.results[..] else { return Ok(()) };
        let clock = time.rows.rows.first().and_then(|row| number(row.first()?.as_ref()?));
        let end = position_of(&end.rows);
        if let (Some(clock_us), Some(end)) = (clock, end) {
            let mut samples = self.samples.lock();
            samples.entry(shard).or_default().add(Sample { clock_us, end });
        }
        Ok(())
    }

    /// Finds the local transaction that prepared the branch, with its changes outside `_shardline`.
    /// `prepared_us` is its prepare time on the server's clock, which a client may have overridden.
    pub(crate) async fn find(
        &self,
        shard: ShardId,
        xid: Xid,
        prepared_us: Option<u64>,
    ) -> Result<(ChangeLog, Spool), SearchError> {
        let primary = LogServer { pools: &self.pools, shard, replica: None };
        let hint = prepared_us.and_then(|at| self.samples.lock().get(&shard)?.before(at));
        if let Some(from) = hint {
            match primary.read(xid, &from, false).await {
                Ok(RangeSearchResult::Found(log, spool)) => return Ok((log, spool)),
                // After a failover the position may be another server's, so search by file.
                Ok(RangeSearchResult::Read | RangeSearchResult::Gone(_))
                | Err(SearchError::Never(_)) => {
                    tracing::debug!(%shard, %xid, ?from, "branch not found at the expected binlog position");
                }
                Err(error @ SearchError::Later(_)) => return Err(error),
            }
        }
        let missing = match primary.find(xid, prepared_us).await {
            Err(missing @ SearchError::Never(_)) => missing,
            found => return found,
        };
        // A stuck branch is tried again, so a replica that is down now gets its turn.
        for address in self.pools.replicas(shard) {
            let replica = LogServer { replica: Some(&address), ..primary };
            if let Ok(found) = replica.find(xid, prepared_us).await {
                return Ok(found);
            }
        }
        Err(missing)
    }
}

impl LogServer<'_> {
    async fn connect(self) -> Result<BackendConnection, SearchError> {
        let connection = match self.replica {
            Some(address) => self.pools.connect_replica(self.shard, address).await,
            None => self.pools.connect_control(self.shard).await,
        };
        connection.map_err(|error| SearchError::Later(chain(&error)))
    }

    async fn stream(self, from: &Position) -> Result<BinlogStream<Reader>, SearchError> {
        let flags = DumpFlags { non_blocking: true, annotate_rows: false };
        Ok(BinlogStream::open(Reader(self.connect().await?), flags, from).await?)
    }

    /// Searches all files.
    async fn find(
        self,
        xid: Xid,
        prepared_us: Option<u64>,
    ) -> Result<(ChangeLog, Spool), SearchError> {
        let mut trouble = String::new();
        for file in self.files_by_likelihood(prepared_us).await? {
            let from = Position { file, offset: FILE_START };
            match self.read(xid, &from, true).await {
                Ok(RangeSearchResult::Found(log, spool)) => return Ok((log, spool)),
                Ok(RangeSearchResult::Read) => {}
                Ok(RangeSearchResult::Gone(reason)) => trouble = format!(" ({reason})"),
                Err(error) => return Err(error),
            }
        }
        Err(SearchError::Never(format!(
            "the branch's changes are no longer in the shard's binlog, which may have been \
             purged{trouble}"
        )))
    }

    /// Lists all binlog files in search order: the last one created before the prepare time, the
    /// newer ones, and then the older ones in reverse.
    async fn files_by_likelihood(
        self,
        prepared_us: Option<u64>,
    ) -> Result<Vec<String>, SearchError> {
        let mut connection = self.connect().await?;
        let listed = connection.query_rows(b"SHOW BINARY LOGS", TextLimits::default());
        let listed = tokio::time::timeout(LIST_TIMEOUT, listed).await;
        let listed = listed.map_err(|error| SearchError::Later(error.to_string()))?;
        let rows = listed.map_err(|error| SearchError::Later(chain(&error)))?.rows;
        let name = |row: &Vec<Option<Bytes>>| {
            Some(std::str::from_utf8(row.first()?.as_ref()?).ok()?.to_owned())
        };
        let files: Vec<String> = rows.iter().filter_map(name).collect();
        let mut likeliest = files.len().saturating_sub(1);
        if let Some(prepared_us) = prepared_us {
            for place in (0..files.len()).rev().take(AGES_MAX) {
                likeliest = place;
                let begun = self.begun_us(&files[place]).await?;
                if begun.is_some_and(|begun| begun + MARGIN_US <= prepared_us) {
                    break;
                }
            }
        }
        let (older, newer) = files.split_at(likeliest);
        Ok(newer.iter().chain(older.iter().rev()).cloned().collect())
    }

    /// Returns a file's creation time from its format description event, in microseconds.
    async fn begun_us(self, file: &str) -> Result<Option<u64>, SearchError> {
        let from = Position { file: file.to_owned(), offset: FILE_START };
        let mut stream = self.stream(&from).await?;
        let mut decoder = Decoder::new(Checksum::Crc32);
        loop {
            let event = match stream.next().await {
                Ok(Some(event)) => event,
                Ok(None) | Err(Error::Purged(_)) => return Ok(None),
                Err(error) => return Err(error.into()),
            };
            if let Ok(event) = decoder.decode(event)
                && matches!(event.body, EventBody::Format(_))
            {
                return Ok(Some(u64::from(event.header.timestamp) * 1_000_000));
            }
        }
    }

    /// Searches from a position to the end of the binlog, or of the file if `one_file`.
    async fn read(
        self,
        xid: Xid,
        from: &Position,
        one_file: bool,
    ) -> Result<RangeSearchResult, SearchError> {
        let is_it = |row: &Row| is_branch(row, xid);
        let mark = MarkerRow { database: "_shardline", table: "branch", is_it: &is_it };
        let wanted = |table: &TableMap| &*table.database != "_shardline";
        let (mut finder, mut spool) = (TransactionFinder::new(mark, &wanted), Spool::default());
        let mut decoder = Decoder::new(Checksum::Crc32);
        let mut stream = self.stream(from).await?;
        loop {
            let events = match stream.next().await {
                Ok(Some(event)) => decoder.decode_each(event),
                Ok(None) => return Ok(RangeSearchResult::Read),
                Err(Error::Purged(reason)) => return Ok(RangeSearchResult::Gone(reason)),
                Err(error) => return Err(error.into()),
            };
            for event in events {
                if let Ok(event) = &event
                    && let EventBody::Rotate(next) = &event.body
                    && one_file
                    && *next.file != *from.file
                {
                    return Ok(RangeSearchResult::Read);
                }
                if let Some(log) = finder.push(event).map_err(|error| unreadable(&error))? {
                    return Ok(RangeSearchResult::Found(log, spool));
                }
                if let Some((index, chunk)) = finder.take_chunk(CHUNK_BYTES) {
                    spool.put(index, chunk).await;
                }
            }
        }
    }
}

fn unreadable(error: &CollectError) -> SearchError {
    SearchError::Never(format!(
        "cannot read the branch's changes from the binlog: {}",
        chain(error)
    ))
}

/// Whether an inserted `_shardline.branch` row is the PREPARED row of `xid`.
fn is_branch(row: &Row, xid: Xid) -> bool {
    let Some([Some(Value::Bytes(name)), Some(state)]) = row.get(..2) else { return false };
    let state = match state {
        Value::UInt(state) => *state,
        Value::Int(state) => *state as u64,
        _ => return false,
    };
    // The binlog omits trailing zero bytes.
    let mut full = [0; 16];
    let Some(part) = full.get_mut(..name.len()) else { return false };
    part.copy_from_slice(name);
    state == u64::from(PREPARED) && full == xid.to_bytes()
}

impl Samples {
    fn add(&mut self, sample: Sample) {
        if self.all.last().is_some_and(|last| last.end == sample.end) {
            return;
        }
        if self.all.len() >= SAMPLES_MAX {
            let mut place = 0;
            self.all.retain(|_| {
                place += 1;
                place > SAMPLES_MAX / 2 || place % 2 == 1
            });
        }
        self.all.push(sample);
    }

    /// Returns the last position that is certainly before `at_us`, unless the clock was changed.
    fn before(&self, at_us: u64) -> Option<Position> {
        let earlier = |sample: &&Sample| sample.clock_us + MARGIN_US <= at_us;
        self.all.iter().take_while(earlier).last().map(|sample| sample.end.clone())
    }
}

/// Returns the current end of a shard's binlog.
pub(super) async fn end_of_log(control: &Control, shard: ShardId) -> Result<Position, SearchError> {
    let mut connection = control.connection(shard).await?;
    let rows = connection.query(status_statement(connection.server_version())).await;
    connection.release();
    position_of(&rows?)
        .ok_or_else(|| SearchError::Later("binary logging is disabled on the server".to_owned()))
}

/// Parses the result of [`status_statement`].
fn position_of(status: &TextResult) -> Option<Position> {
    let row = status.rows.first()?;
    let file = String::from_utf8(row.first()?.as_ref()?.to_vec()).ok()?;
    let offset = number(row.get(1)?.as_ref()?)?;
    Some(Position { file, offset })
}

/// Reads a branch's prepare time from its row, in microseconds since the Unix epoch.
pub(super) async fn prepared_us(
    connection: &mut ControlConnection,
    xid: Xid,
) -> Result<Option<u64>, ControlError> {
    let sql = format!(
        "SELECT CAST(UNIX_TIMESTAMP(prepared_at) * 1000000 AS UNSIGNED) \
         FROM _shardline.branch WHERE xid = {}",
        shardline_txn::sql::hex(&xid.to_bytes())
    );
    let rows = connection.query(&sql).await?.rows;
    Ok(rows.first().and_then(|row| number(row.first()?.as_ref()?)))
}

/// A backend connection of its own, so that a failover disconnects the stream like any other.
pub(super) struct Reader(BackendConnection);

impl Transport for Reader {
    fn family(&self) -> Family {
        family(self.0.server_version())
    }

    async fn execute(&mut self, sql: &str) -> Result<(), Error> {
        self.0.query_ok(sql.as_bytes()).await.map(drop).map_err(|error| Error::Lost(chain(&error)))
    }

    fn packets(&mut self) -> &mut shardline_wire::Connection {
        self.0.wire()
    }
}

/// Streams a shard's binlog from `from` to its current end.
pub(super) async fn stream(
    pools: &PoolSet,
    shard: ShardId,
    from: &Position,
) -> Result<BinlogStream<Reader>, SearchError> {
    LogServer { pools, shard, replica: None }.stream(from).await
}

impl From<Error> for SearchError {
    fn from(error: Error) -> Self {
        match error {
            Error::Purged(reason) | Error::Binlog(reason) => SearchError::Never(reason),
            Error::Lost(reason) => SearchError::Later(reason),
            Error::Refused(_) | Error::Malformed => SearchError::Later(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::Incarnation;

    fn sample(second: u64, offset: u64) -> Sample {
        let end = Position { file: "log.1".into(), offset };
        Sample { clock_us: second * 1_000_000, end }
    }

    #[test]
    fn samples_get_sparser_and_the_last_earlier_one_is_taken() {
        let mut samples = Samples::default();
        for second in 1..=2_000 {
            samples.add(sample(second, second));
            samples.add(sample(second + 1, second));
        }
        assert!(samples.all.len() <= SAMPLES_MAX);
        let before = |second: u64| samples.before(second * 1_000_000).map(|found| found.offset);
        assert_eq!(before(1_995), Some(1_993));
        assert!(before(1_000).is_some_and(|offset| offset < 999));
        assert_eq!(before(2), None);
    }

    #[test]
    fn a_clock_that_was_set_hides_what_comes_behind() {
        let mut samples = Samples::default();
        for (second, offset) in [(10, 1), (5_000, 2), (12, 3)] {
            samples.add(sample(second, offset));
        }
        assert_eq!(samples.before(20_000_000).map(|found| found.offset), Some(1));
    }

    #[test]
    fn branch_rows_are_told_from_fences_and_others() {
        let xid = Xid { incarnation: Incarnation(5), counter: 256 };
        let mut name = xid.to_bytes().to_vec();
        assert_eq!(name.pop(), Some(0));
        let row = |state| vec![Some(Value::Bytes(name.clone().into())), Some(Value::UInt(state))];
        assert!(is_branch(&row(1), xid));
        assert!(!is_branch(&row(2), xid));
        assert!(!is_branch(&row(1), Xid { counter: 257, ..xid }));
    }

    #[test]
    fn statements_by_version() {
        assert_eq!(status_statement("10.11.6-MariaDB-log"), "SHOW MASTER STATUS");
        assert_eq!(status_statement("8.0.36"), "SHOW MASTER STATUS");
        assert_eq!(status_statement("9.7.0"), "SHOW BINARY LOG STATUS");
    }
}
