//! Splits the row events of large statements before a replay. The binlog tools print all events of
//! a statement as one `BINLOG` statement, which must fit in `max_allowed_packet`.

use super::{
    directory::ArchiveDir,
    log_file::{LogFile, MAGIC},
};
use crate::logical::store::failed;
use shardline_admin::error::OperationError;
use shardline_binlog::{EventHeader, EventKind, encode::patch, header::HEADER_LENGTH};
use std::{
    io::{self, BufWriter, Write},
    path::Path,
};

/// A statement is ended once its row events have this many bytes.
const STATEMENT_BYTES: usize = 32 << 20;
/// Where a rows event has its flags, after the table id.
const FLAGS: usize = HEADER_LENGTH + 6;
/// `STMT_END_F`.
const STATEMENT_END: u8 = 1;

/// If `file` has a large statement, writes the same transactions in smaller statements to `copy`
/// and returns true.
pub(super) fn split(place: &ArchiveDir, file: &Path, copy: &Path) -> Result<bool, OperationError> {
    if !rewrite(file, |_| Ok(()))? {
        return Ok(false);
    }
    let (mut out, disk) =
        (BufWriter::new(place.create(copy)?), |it: io::Error| failed("write", copy, &it));
    out.write_all(MAGIC).map_err(disk)?;
    rewrite(file, |event| out.write_all(event).map_err(disk))?;
    out.flush().map_err(disk).map(|()| true)
}

/// Passes each event to `write`. Returns whether a statement was split.
fn rewrite(
    path: &Path,
    mut write: impl FnMut(&[u8]) -> Result<(), OperationError>,
) -> Result<bool, OperationError> {
    let Some(mut file) = LogFile::open(path)? else { return Ok(false) };
    let (mut table_maps, mut bytes, mut is_split) = (Vec::new(), 0, false);
    while let Some(event) = file.next()? {
        let kind = EventHeader::decode(&event).ok().and_then(|it| EventKind::from_byte(it.kind));
        match (kind, event.get(FLAGS)) {
            (Some(EventKind::TableMap), _) => table_maps.push(event.clone()),
            (Some(EventKind::Rows(_)), Some(flags)) if flags & STATEMENT_END != 0 => {
                (table_maps, bytes) = (Vec::new(), 0);
            }
            (Some(EventKind::Rows(_)), Some(flags)) if bytes + event.len() >= STATEMENT_BYTES => {
                write(&patch(&event, FLAGS, &[flags | STATEMENT_END]))?;
                table_maps.iter().try_for_each(|map| write(map))?;
                (bytes, is_split) = (0, true);
                continue;
            }
            (Some(EventKind::Rows(_)), _) => bytes += event.len(),
            _ => {}
        }
        write(&event)?;
    }
    Ok(is_split)
}
