//! Decodes `COM_BINLOG_DUMP` and `COM_BINLOG_DUMP_GTID`, with the user variables that go with them.

use crate::{CdcError, identity::DOMAIN};
use bytes::Bytes;
use shardline_binlog::{
    control::Checksum,
    gtid::{GtidPosition, GtidSet, executed::ExecutedGtids},
};
use std::time::Duration;

const BINLOG_DUMP_GTID: u8 = 0x1e;
const SEMISYNC_MAGIC: u8 = 0xef;
const NON_BLOCKING: u16 = 1;
/// The value of `@mariadb_slave_capability` from which a reader understands GTID events.
const KNOWS_GTIDS: u64 = 4;

/// Where a reader starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// At an offset of a file; without a name, of the oldest one.
    Position(String, u64),
    /// After the transactions that it has.
    After(ExecutedGtids),
}

/// A request for the binlog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Where the reader starts.
    pub start: Start,
    /// For `START SLAVE UNTIL master_gtid_pos`, the number of the last transaction that it wants.
    pub until: Option<u64>,
    /// Whether it waits for new events at the end.
    pub is_blocking: bool,
    /// What it expects of the events before the first format description.
    pub checksum: Checksum,
    /// How often it wants an event while nothing happens.
    pub heartbeat: Option<Duration>,
    /// Whether it understands MariaDB's own event types.
    pub knows_mariadb: bool,
    /// Whether it expects the header of semisynchronous replication. A MySQL replica does if its
    /// source has the plugin, even disabled.
    pub is_semisynchronous: bool,
}

impl Request {
    /// Decodes a command packet. `variable` returns the value of a user variable.
    ///
    /// # Errors
    /// The packet or a variable is malformed, or the reader cannot handle checksums.
    pub fn decode(
        packet: &[u8],
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, CdcError> {
        let invalid = |text: &str| CdcError::Invalid(text.to_owned());
        let (flags, server_id, start) =
            fields(packet).ok_or_else(|| invalid("malformed binlog dump request"))?;
        let either = |name: &str| {
            variable(&format!("source_{name}")).or_else(|| variable(&format!("master_{name}")))
        };
        let number = |text: String| text.parse::<f64>().ok().map(|number| number as u64);
        let start = match variable("slave_connect_state").map(|gtids| gtids.parse()) {
            Some(Ok(gtids)) => Start::After(ExecutedGtids::Mariadb(gtids)),
            Some(Err(_)) => return Err(invalid("@slave_connect_state is not a GTID position")),
            None => start,
        };
        let stops_before = variable("slave_gtid_until_before_gtids").and_then(number) > Some(0);
        let until = match variable("slave_until_gtid").map(|gtids| gtids.parse::<GtidPosition>()) {
            // A replica wants nothing of a domain that it does not name.
            Some(Ok(gtids)) => {
                let last = gtids.iter().find(|it| it.domain == DOMAIN).map_or(0, |it| it.sequence);
                Some(last.saturating_sub(stops_before.into()))
            }
            Some(Err(_)) => return Err(invalid("@slave_until_gtid is not a GTID position")),
            None => None,
        };
        let checksum = match either("binlog_checksum") {
            Some(name) if name.eq_ignore_ascii_case("CRC32") => Checksum::Crc32,
            Some(_) => Checksum::None,
            None => {
                return Err(invalid(
                    "the binlog has checksums, and the replica did not set @master_binlog_checksum",
                ));
            }
        };
        let heartbeat = either("heartbeat_period").and_then(number).filter(|period| *period > 0);
        Ok(Self {
            start,
            until,
            is_blocking: flags & NON_BLOCKING == 0 && server_id != 0,
            checksum,
            heartbeat: heartbeat.map(Duration::from_nanos),
            knows_mariadb: variable("mariadb_slave_capability").and_then(number)
                >= Some(KNOWS_GTIDS),
            is_semisynchronous: ["rpl_semi_sync_replica", "rpl_semi_sync_slave"]
                .iter()
                .any(|name| variable(name).and_then(number) > Some(0)),
        })
    }

    /// Returns the bytes that precede each event in its packet. No acknowledgement is requested.
    pub fn event_prefix(&self) -> &'static [u8] {
        if self.is_semisynchronous { &[0, SEMISYNC_MAGIC, 0] } else { &[0] }
    }
}

/// Returns the flags, the reader's server id and the start.
fn fields(packet: &[u8]) -> Option<(u16, u32, Start)> {
    let (command, rest) = packet.split_first()?;
    let u16_at = |at: usize| rest.get(at..)?.first_chunk().copied().map(u16::from_le_bytes);
    let u32_at = |at: usize| rest.get(at..)?.first_chunk().copied().map(u32::from_le_bytes);
    if *command != BINLOG_DUMP_GTID {
        let file = String::from_utf8_lossy(rest.get(10..)?).trim_end_matches('\0').to_owned();
        return Some((u16_at(4)?, u32_at(6)?, Start::Position(file, u32_at(0)?.into())));
    }
    // The file name and the 8-byte offset are ignored, as a server ignores them.
    let set = rest.get(10 + u32_at(6)? as usize + 8..)?.get(4..).unwrap_or_default();
    let set = match set.is_empty() {
        true => GtidSet::default(),
        false => GtidSet::decode(Bytes::copy_from_slice(set)).ok()?,
    };
    Some((u16_at(0)?, u32_at(2)?, Start::After(ExecutedGtids::Mysql(set))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_binlog::request::{self, DumpFlags};

    fn decode(packet: &[u8]) -> Result<Request, CdcError> {
        Request::decode(packet, |name| (name == "master_binlog_checksum").then(|| "CRC32".into()))
    }

    #[test]
    fn both_commands_decode_and_no_cut_panics() {
        let set: GtidSet = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5".parse().expect("a set");
        for (packet, start) in [
            (request::dump(7, DumpFlags::default(), "b.1", 9), Start::Position("b.1".into(), 9)),
            (
                request::dump_gtid(7, DumpFlags::default(), &set),
                Start::After(ExecutedGtids::Mysql(set.clone())),
            ),
        ] {
            let request = decode(&packet).expect("a request");
            assert_eq!((request.start, request.is_blocking), (start, true));
            assert!((0..11).all(|end| decode(&packet[..end]).is_err()));
            (11..packet.len()).for_each(|end| drop(decode(&packet[..end])));
            assert!(Request::decode(&packet, |_| None).is_err());
        }
    }
}
