//! Copied files of a binlog: their events, one after the other, and where the last whole one ends.

use bytes::Bytes;
use shardline_admin::error::OperationError;
use shardline_binlog::{
    Body, Decoder, EventHeader, EventKind,
    control::Checksum,
    gtid::{
        GtidSet, MariadbGtid,
        executed::{Gtid, Reach},
    },
    header::HEADER_LENGTH,
};
use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};

/// What every file begins with.
pub(super) const MAGIC: &[u8; 4] = b"\xfebin";
/// An event is no longer: the servers' own limit on packets.
const EVENT_MAX: usize = 1 << 30;

/// A file says within so many events what is before it.
const HEAD_EVENTS_MAX: usize = 8;

/// A file that is being read.
pub(super) struct LogFile {
    path: PathBuf,
    file: BufReader<File>,
    /// Where the last event ended.
    pub(super) end: u64,
}

impl LogFile {
    /// Opens a file; None for one that breaks off before it has begun.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, OperationError> {
        let failed = |error: io::Error| broken(path, &error.to_string());
        let mut file = BufReader::with_capacity(1 << 20, File::open(path).map_err(failed)?);
        let mut magic = [0; MAGIC.len()];
        match file.read_exact(&mut magic) {
            Ok(()) if magic == *MAGIC => {
                Ok(Some(Self { path: path.to_owned(), file, end: MAGIC.len() as u64 }))
            }
            Ok(()) => Err(broken(path, "it is no log")),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// The next event; None where the file ends, or breaks off.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, OperationError> {
        let mut event = vec![0; HEADER_LENGTH];
        if !self.fill(&mut event)? {
            return Ok(None);
        }
        let length = u32::from_le_bytes([event[9], event[10], event[11], event[12]]) as usize;
        if !(HEADER_LENGTH..=EVENT_MAX).contains(&length) {
            return Err(broken(&self.path, "an event has no length"));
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

/// The transactions before a file and in it.
#[derive(Debug, Default)]
pub(super) struct Extent {
    /// Whether the file says what is before it: its first events are there.
    pub(super) begun: bool,
    pub(super) start: Reach,
    pub(super) reached: Reach,
    /// Where the last whole event ends.
    pub(super) end: u64,
    /// Whether the one that was looked for is its last of that domain before it, or in it.
    pub(super) found: bool,
}

/// Reads through a file, and looks for a transaction.
pub(super) fn extent(path: &Path, wanted: Option<MariadbGtid>) -> Result<Extent, OperationError> {
    let mut extent = Extent::default();
    let Some(mut file) = LogFile::open(path)? else { return Ok(extent) };
    let mut decoder = Decoder::new(Checksum::Crc32);
    while let Some(event) = file.next()? {
        let unreadable = |error: shardline_binlog::DecodeError| broken(path, &error.to_string());
        let header = EventHeader::decode(&event).map_err(unreadable)?;
        match EventKind::from_byte(header.kind) {
            Some(EventKind::FormatDescription | EventKind::MariadbGtidList) => {
                let body = decoder.decode(event).map_err(unreadable)?.body;
                extent.begun |= matches!(body, Body::MariadbGtidList(_));
                for gtid in if let Body::MariadbGtidList(list) = body { list } else { Vec::new() } {
                    extent.start.reach(Gtid::Mariadb(gtid));
                    extent.found |= Some(gtid) == wanted;
                }
                extent.reached = extent.start.clone();
            }
            Some(EventKind::PreviousGtids) => {
                let Body::PreviousGtids(set) = decoder.decode(event).map_err(unreadable)?.body
                else {
                    continue;
                };
                extent.start = Reach::Mysql(GtidSet::decode(set).map_err(unreadable)?);
                (extent.begun, extent.reached) = (true, extent.start.clone());
            }
            Some(EventKind::MariadbGtid | EventKind::MysqlGtid | EventKind::TaggedGtid) => {
                if let Some(gtid) = Gtid::of_event(&event) {
                    extent.found |= wanted.map(Gtid::Mariadb).as_ref() == Some(&gtid);
                    extent.reached.reach(gtid);
                }
            }
            _ => {}
        }
    }
    extent.end = file.end;
    Ok(extent)
}

/// The files from the one on that has what comes behind a position. One that is just being begun has nothing yet.
pub(super) fn behind(files: Vec<PathBuf>, at: &Reach) -> Result<Vec<PathBuf>, OperationError> {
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

/// What is before a file: one of its first events says so. None when they are not there yet.
fn start(path: &Path) -> Result<Option<Reach>, OperationError> {
    let Some(mut file) = LogFile::open(path)? else { return Ok(None) };
    let mut decoder = Decoder::new(Checksum::Crc32);
    for _ in 0..HEAD_EVENTS_MAX {
        let Some(event) = file.next()? else { return Ok(None) };
        let event = decoder.decode(event).map_err(|error| broken(path, &error.to_string()))?;
        match event.body {
            Body::MariadbGtidList(list) => {
                return Ok(Some(Reach::Mariadb(list.into_iter().collect())));
            }
            Body::PreviousGtids(set) => {
                let set = GtidSet::decode(set).map_err(|error| broken(path, &error.to_string()))?;
                return Ok(Some(Reach::Mysql(set)));
            }
            _ => {}
        }
    }
    Err(broken(path, "it does not say what is before it"))
}
