//! MariaDB GTIDs. A GTID event also starts its transaction.

use crate::{
    error::DecodeError,
    header::{EventHeader, EventKind, HEADER_LENGTH},
    reader::Reader,
};
use bytes::Bytes;
use std::{collections::BTreeMap, fmt, str::FromStr};

/// A MariaDB GTID: `domain-server-sequence`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MariadbGtid {
    /// Replication domain.
    pub domain: u32,
    /// The `server_id` of the server that first executed the transaction.
    pub server: u32,
    /// Sequence number within the domain.
    pub sequence: u64,
}

impl MariadbGtid {
    /// Returns the GTID in a raw event, or `None` if it is not a valid MariaDB GTID event.
    pub fn of_event(event: &Bytes) -> Option<Self> {
        let header = EventHeader::decode(event).ok()?;
        if EventKind::from_byte(header.kind) != Some(EventKind::MariadbGtid) {
            return None;
        }
        let body = event.slice(HEADER_LENGTH..);
        MariadbGtidEvent::decode(body, header.server_id).ok().map(|event| event.gtid)
    }
}

impl fmt::Display for MariadbGtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.domain, self.server, self.sequence)
    }
}

/// The text is not a GTID of the form `domain-server-sequence`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid MariaDB GTID: expected domain-server-sequence")]
pub struct ParseGtidError;

impl FromStr for MariadbGtid {
    type Err = ParseGtidError;

    fn from_str(text: &str) -> Result<Self, ParseGtidError> {
        let mut parts = text.trim().split('-');
        let (Some(domain), Some(server), Some(sequence), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(ParseGtidError);
        };
        let found = || {
            Some(Self {
                domain: domain.parse().ok()?,
                server: server.parse().ok()?,
                sequence: sequence.parse().ok()?,
            })
        };
        found().ok_or(ParseGtidError)
    }
}

/// The replication position of a server or a binlog copy: the last GTID of each domain. Uses the
/// server's text format, `0-1-5,1-1-7`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GtidPosition(BTreeMap<u32, MariadbGtid>);

impl GtidPosition {
    /// Sets the position of `gtid`'s domain to `gtid`.
    pub fn reach(&mut self, gtid: MariadbGtid) {
        self.0.insert(gtid.domain, gtid);
    }

    /// Iterates over the last GTID of each domain.
    pub fn iter(&self) -> impl Iterator<Item = MariadbGtid> {
        self.0.values().copied()
    }

    /// Whether this position is at or past `other` in every domain. Sequence numbers only grow.
    pub fn has(&self, other: &Self) -> bool {
        other.0.values().all(|wanted| {
            self.0.get(&wanted.domain).is_some_and(|known| known.sequence >= wanted.sequence)
        })
    }
}

impl FromIterator<MariadbGtid> for GtidPosition {
    fn from_iter<I: IntoIterator<Item = MariadbGtid>>(gtids: I) -> Self {
        let mut position = Self::default();
        gtids.into_iter().for_each(|gtid| position.reach(gtid));
        position
    }
}

impl fmt::Display for GtidPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, gtid) in self.0.values().enumerate() {
            let comma = if place == 0 { "" } else { "," };
            write!(f, "{comma}{gtid}")?;
        }
        Ok(())
    }
}

impl FromStr for GtidPosition {
    type Err = ParseGtidError;

    fn from_str(text: &str) -> Result<Self, ParseGtidError> {
        let mut position = Self::default();
        for gtid in text.split(',').filter(|gtid| !gtid.trim().is_empty()) {
            position.reach(gtid.parse()?);
        }
        Ok(position)
    }
}

/// A MariaDB `GTID_EVENT`, which starts a transaction or a standalone statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MariadbGtidEvent {
    /// The transaction's GTID.
    pub gtid: MariadbGtid,
    /// `FL_STANDALONE`: a single event follows, with no commit. Mostly DDL.
    pub standalone: bool,
    /// `FL_TRANSACTIONAL`: no nontransactional table is changed, so a full rollback is possible.
    pub transactional: bool,
    /// `FL_DDL`: the event group contains DDL.
    pub ddl: bool,
    /// The XA phase; `None` if this is not an XA transaction.
    pub xa: Option<XaStep>,
}

/// The phase of an XA transaction that a GTID event starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum XaStep {
    /// The changes follow, ending with XA PREPARE.
    Prepare,
    /// XA COMMIT or XA ROLLBACK of a prepared transaction.
    Complete,
}

impl MariadbGtidEvent {
    pub(crate) fn decode(body: Bytes, server: u32) -> Result<Self, DecodeError> {
        let field = "GTID event";
        let mut reader = Reader::new(body);
        let sequence = reader.u64(field)?;
        let domain = reader.u32(field)?;
        let flags = reader.u8(field)?;
        Ok(Self {
            gtid: MariadbGtid { domain, server, sequence },
            standalone: flags & 1 != 0,
            transactional: flags & 4 != 0,
            ddl: flags & 32 != 0,
            xa: match flags & 0xc0 {
                0 => None,
                0x40 => Some(XaStep::Prepare),
                _ => Some(XaStep::Complete),
            },
        })
    }
}

/// Decodes a `GTID_LIST_EVENT`: the last GTID of each domain before the file starts.
pub(crate) fn decode_list(body: Bytes) -> Result<Vec<MariadbGtid>, DecodeError> {
    let field = "GTID list";
    let mut reader = Reader::new(body);
    let count = reader.u32(field)? & 0x0fff_ffff;
    if reader.remaining() / 16 < count as usize {
        return Err(DecodeError::Truncated { field });
    }
    let one = |_| {
        let domain = reader.u32(field)?;
        let server = reader.u32(field)?;
        Ok(MariadbGtid { domain, server, sequence: reader.u64(field)? })
    };
    (0..count).map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_events() {
        let gtid = MariadbGtid { domain: 0, server: 3, sequence: 99 };
        assert_eq!("0-3-99".parse(), Ok(gtid));
        assert_eq!(gtid.to_string(), "0-3-99");
        for wrong in ["", "0-3", "0-3-9-1", "a-1-2", "4294967296-1-1"] {
            assert!(wrong.parse::<MariadbGtid>().is_err(), "{wrong}");
        }
        let body = [99, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0];
        let event = MariadbGtidEvent::decode(Bytes::copy_from_slice(&body), 3).expect("an event");
        assert_eq!((event.gtid, event.standalone, event.transactional), (gtid, false, true));
    }

    #[test]
    fn positions_have_what_is_before_them() {
        let at = |text: &str| text.parse::<GtidPosition>().expect("a position");
        assert!(at("0-1-5,1-9-2").has(&at("0-3-5")) && at("0-1-5").has(&at("")));
        assert!(!at("0-1-5").has(&at("0-1-6")) && !at("0-1-5").has(&at("1-1-1")));
        assert_eq!(at(" 1-9-2, 0-1-5").to_string(), "0-1-5,1-9-2");
        assert!("0-1".parse::<GtidPosition>().is_err());
    }

    #[test]
    fn lists_say_how_long_they_are() {
        let mut body = vec![1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 99, 0, 0, 0, 0, 0, 0, 0];
        let list = decode_list(Bytes::from(body.clone())).expect("a list");
        assert_eq!(list, [MariadbGtid { domain: 0, server: 3, sequence: 99 }]);
        body[0] = 2;
        assert!(decode_list(Bytes::from(body)).is_err());
    }
}
