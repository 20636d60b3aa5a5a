//! Reads archived binlog files event by event, and finds the end of the last complete event.

use bytes::Bytes;
use shardline_admin::error::OperationError;
use shardline_binlog::{
    Decoder, EventBody, EventHeader, EventKind,
    control::Checksum,
    gtid::{
        GtidSet, MariadbGtid,
        executed::{ExecutedGtids, Gtid},
    },
    header::HEADER_LENGTH,
};
use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};

/// The magic number at the start of every binlog file.
pub(super) const MAGIC: &[u8; 4] = b"\xfebin";
/// Maximum event size in bytes, equal to the servers' packet limit.
const EVENT_MAX: usize = 1 << 30;

/// Number of leading events that are searched for a file's starting GTID state.
const HEAD_EVENTS_MAX: usize = 8;

/// A binlog file open for reading.
pub(super) struct LogFile {
    path: PathBuf,
    file: BufReader<File>,
    /// Offset of the end of the last event read.
    pub(super) end: u64,
}

impl LogFile {
    /// Opens a file; `None` if it is shorter than the magic number.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, OperationError> {
        let failed = |error: io::Error| broken(path, &error.to_string());
        let mut file = BufReader::with_capacity(1 << 20, File::open(path).map_err(failed)?);
        let mut magic = [0; MAGIC.len()];
        match file.read_exact(&mut magic) {
            Ok(()) if magic == *MAGIC => {
                Ok(Some(Self { path: path.to_owned(), file, end: MAGIC.len() as u64 }))
            }
            Ok(()) => Err(broken(path, "not a binlog file")),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// Reads the next event; `None` at the end of the file or at a truncated event.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, OperationError> {
        let mut event = vec![0; HEADER_LENGTH];
        if !self.fill(&mut event)? {
            return Ok(None);
        }
        let length = u32::from_le_bytes([event[9], event[10], event[11], event[12]]) as usize;
        if !(HEADER_LENGTH..=EVENT_MAX).contains(&length) {
            return Err(broken(&self.path, "invalid event length"));
        }
        event.resize(length, 0);
        if !self.fill(&mut event[HEADER_LENGTH..])? {
            return Ok(None);
        }
        self.end += length as u64;
        Ok(Some(Bytes::from(event)))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<bool, OperationError> {
        match self.file.read_exact(bytes) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(broken(&self.path, &error.to_string())),
        }
    }
}

pub(super) fn broken(path: &Path, why: &str) -> OperationError {
    OperationError::failed("log", format!("cannot read {}: {why}", path.display()))
}

/// The GTID state at the start and at the end of a binlog file.
#[derive(Debug, Default)]
pub(super) struct BinlogExtent {
    /// Whether the header event with the starting GTID state is present.
    pub(super) begun: bool,
    pub(super) start: ExecutedGtids,
    pub(super) reached: ExecutedGtids,
    /// Like `reached`, without a last transaction that is cut off.
    pub(super) complete: ExecutedGtids,
    /// Offset of the end of the last complete event.
    pub(super) end: u64,
    /// Whether the requested transaction is whole in the file, or in its starting GTID list.
    pub(super) found: bool,
    /// Whether a transaction has no GTID.
    pub(super) has_anonymous: bool,
}

impl BinlogExtent {
    fn add(&mut self, gtid: Option<Gtid>, wanted: Option<MariadbGtid>) {
        let Some(gtid) = gtid else { return };
        self.found |= wanted.map(Gtid::Mariadb).as_ref() == Some(&gtid);
        self.reached.reach(gtid);
    }
}

/// Scans a file for its GTID range, and for `wanted` if given.
pub(super) fn scan_extent(
    path: &Path,
    wanted: Option<MariadbGtid>,
) -> Result<BinlogExtent, OperationError> {
    let mut extent = BinlogExtent::default();
    let Some(mut file) = LogFile::open(path)? else { return Ok(extent) };
    let mut decoder = Decoder::new(Checksum::Crc32);
    // The last transaction, and whether its last event so far can end one.
    let (mut last, mut is_whole) = (None::<Gtid>, true);
    while let Some(event) = file.next()? {
        let unreadable = |error: shardline_binlog::DecodeError| broken(path, &error.to_string());
        let header = EventHeader::decode(&event).map_err(unreadable)?;
        match EventKind::from_byte(header.kind) {
            Some(EventKind::FormatDescription | EventKind::MariadbGtidList) => {
                let body = decoder.decode(event).map_err(unreadable)?.body;
                extent.begun |= matches!(body, EventBody::MariadbGtidList(_));
                for gtid in
                    if let EventBody::MariadbGtidList(list) = body { list } else { Vec::new() }
                {
                    extent.start.reach(Gtid::Mariadb(gtid));
                    extent.found |= Some(gtid) == wanted;
                }
                extent.reached = extent.start.clone();
            }
            Some(EventKind::PreviousGtids) => {
                let EventBody::PreviousGtids(set) = decoder.decode(event).map_err(unreadable)?.body
                else {
                    continue;
                };
                extent.start = ExecutedGtids::Mysql(GtidSet::decode(set).map_err(unreadable)?);
                (extent.begun, extent.reached) = (true, extent.start.clone());
            }
            Some(EventKind::MariadbGtid | EventKind::MysqlGtid | EventKind::TaggedGtid) => {
                extent.add(std::mem::replace(&mut last, Gtid::of_event(&event)), wanted);
                is_whole = false;
            }
            Some(
                EventKind::TableMap
                | EventKind::Rows(_)
                | EventKind::AnnotateRows
                | EventKind::QueryContext
                | EventKind::RowsQuery,
            ) => is_whole = false,
            Some(EventKind::AnonymousGtid) => extent.has_anonymous = true,
            Some(EventKind::Query) => {
                let body = decoder.decode(event).map(|event| event.body);
                is_whole = !matches!(body, Ok(EventBody::Query(it)) if it.is("BEGIN") || it.starts_with("SAVEPOINT") || it.starts_with("ROLLBACK TO"));
            }
            _ => is_whole = true,
        }
    }
    extent.add(last.take_if(|_| is_whole), wanted);
    extent.complete = extent.reached.clone();
    extent.add(last, None);
    extent.end = file.end;
    Ok(extent)
}

/// Whether all complete events match their checksums. A power cut can leave a hole in unsynced ones.
pub(super) fn is_intact(path: &Path) -> bool {
    let Ok(Some(mut file)) = LogFile::open(path) else { return false };
    let mut decoder = Decoder::new(Checksum::Crc32);
    std::iter::from_fn(|| file.next().transpose()).all(|event| {
        event.is_ok_and(|it| {
            !matches!(
                decoder.decode_each(it).next(),
                Some(Err(shardline_binlog::DecodeError::Checksum { .. }))
            )
        })
    })
}

/// Completes a state from a file with an `earlier` one. MySQL's files do not list the transactions
/// that a server got from a clone or a dump.
pub(super) fn with_unlogged(state: ExecutedGtids, earlier: &ExecutedGtids) -> ExecutedGtids {
    let ExecutedGtids::Mysql(mut all) = earlier.clone() else { return state };
    if let ExecutedGtids::Mysql(logged) = &state {
        all.extend(logged);
    }
    ExecutedGtids::Mysql(all)
}

/// Selects the files that hold the transactions after `at`. Skips files without a header yet.
pub(super) fn files_after(
    files: Vec<PathBuf>,
    at: &ExecutedGtids,
) -> Result<Vec<PathBuf>, OperationError> {
    let mut needed = Vec::new();
    for path in files.into_iter().rev() {
        let Some(start) = start(&path)? else { continue };
        needed.push(path);
        if at.has(&start) {
            break;
        }
    }
    needed.reverse();
    Ok(needed)
}

/// Reads a file's starting GTID state; `None` if its header events are not written yet.
pub(super) fn start(path: &Path) -> Result<Option<ExecutedGtids>, OperationError> {
    let Some(mut file) = LogFile::open(path)? else { return Ok(None) };
    let mut decoder = Decoder::new(Checksum::Crc32);
    for _ in 0..HEAD_EVENTS_MAX {
        let Some(event) = file.next()? else { return Ok(None) };
        let event = decoder.decode(event).map_err(|error| broken(path, &error.to_string()))?;
        match event.body {
            EventBody::MariadbGtidList(list) => {
                return Ok(Some(ExecutedGtids::Mariadb(list.into_iter().collect())));
            }
            EventBody::PreviousGtids(set) => {
                let set = GtidSet::decode(set).map_err(|error| broken(path, &error.to_string()))?;
                return Ok(Some(ExecutedGtids::Mysql(set)));
            }
            _ => {}
        }
    }
    Err(broken(path, "no Gtid_list or Previous_gtids event at the start of the file"))
}
