//! MySQL GTIDs: tagged and untagged GTID events, and GTID sets.
//!
//! Source: the comments on `Gtid_event`, `Gtid_set::encode` and the serialization library in MySQL.

use crate::{
    error::DecodeError,
    header::{EventHeader, EventKind, HEADER_LENGTH},
    reader::{Reader, text},
};
use bytes::{BufMut, Bytes, BytesMut};
use data_encoding::HEXLOWER_PERMISSIVE;
use std::{collections::BTreeMap, fmt, str::FromStr};

/// Maximum tag length in bytes.
const TAG_MAX: usize = 32;
/// Maximum number of intervals in a decoded GTID set.
const INTERVALS_MAX: usize = 1 << 20;

/// The source of a GTID: a server UUID and an optional tag.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GtidSource {
    /// The server's UUID.
    pub uuid: [u8; 16],
    /// The GTID tag; empty if untagged.
    pub tag: Box<str>,
}

impl fmt::Display for GtidSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::literal::uuid(&self.uuid))?;
        if self.tag.is_empty() { Ok(()) } else { write!(f, ":{}", self.tag) }
    }
}

/// A MySQL GTID event, which starts a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MysqlGtidEvent {
    /// The GTID's source; `None` with `gtid_mode=OFF`.
    pub source: Option<GtidSource>,
    /// The transaction sequence number; 0 with `gtid_mode=OFF`.
    pub number: u64,
}

impl MysqlGtidEvent {
    /// Decodes a raw event. Returns `None` unless it is a valid, non-anonymous GTID event.
    pub fn of_event(event: &Bytes) -> Option<Self> {
        let header = EventHeader::decode(event).ok()?;
        let body = event.slice(HEADER_LENGTH..);
        match EventKind::from_byte(header.kind)? {
            EventKind::MysqlGtid => Self::decode(body, false).ok(),
            EventKind::TaggedGtid => Self::decode_tagged(body).ok(),
            _ => None,
        }
    }

    /// Decodes a `GTID_LOG_EVENT` or an `ANONYMOUS_GTID_LOG_EVENT`.
    pub(crate) fn decode(body: Bytes, anonymous: bool) -> Result<Self, DecodeError> {
        let field = "GTID event";
        let mut reader = Reader::new(body);
        reader.skip(1, field)?;
        let uuid = reader.array(field)?;
        let number = reader.u64(field)?;
        let source = (!anonymous).then(|| GtidSource { uuid, tag: "".into() });
        Ok(Self { source, number })
    }

    /// Decodes a `GTID_TAGGED_LOG_EVENT`. Its fields are numbered in ascending order and have no
    /// length prefix. Only the first 4 are needed.
    pub(crate) fn decode_tagged(body: Bytes) -> Result<Self, DecodeError> {
        let field = "tagged GTID event";
        let invalid = DecodeError::Invalid { field };
        let mut reader = Reader::new(body);
        // Header: format version, message size, and last non-ignorable field id.
        if read_varint(&mut reader)? != 1 {
            return Err(invalid);
        }
        read_varint(&mut reader)?;
        read_varint(&mut reader)?;
        let (mut uuid, mut number, mut tag) = (None, None, None);
        while tag.is_none() {
            match read_varint(&mut reader)? {
                0 => drop(read_varint(&mut reader)?),
                1 => {
                    let mut bytes = [0; 16];
                    for byte in &mut bytes {
                        *byte =
                            u8::try_from(read_varint(&mut reader)?).map_err(|_| invalid.clone())?;
                    }
                    uuid = Some(bytes);
                }
                // Signed integers store the sign in the lowest bit.
                2 => {
                    number = Some(read_varint(&mut reader)?).filter(|n| n & 1 == 0).map(|n| n >> 1)
                }
                3 => tag = Some(decode_tag(&mut reader)?),
                _ => return Err(invalid),
            }
        }
        match (uuid, number, tag) {
            (Some(uuid), Some(number), Some(tag)) => {
                Ok(Self { source: Some(GtidSource { uuid, tag }), number })
            }
            _ => Err(invalid),
        }
    }
}

/// Reads a 1- to 9-byte integer. The first byte's trailing 1 bits count the bytes that follow.
fn read_varint(reader: &mut Reader) -> Result<u64, DecodeError> {
    let field = "variable-length integer";
    let first = reader.u8(field)?;
    let more = first.trailing_ones();
    let high = reader.uint(more as usize, field)?;
    Ok(match more {
        8 => high,
        7 => high,
        _ => high << (7 - more) | u64::from(first >> (more + 1)),
    })
}

fn put_varint(out: &mut BytesMut, value: u64) {
    let bits = 64 - value.leading_zeros();
    let more = bits.saturating_sub(1) / 7;
    if more >= 8 {
        out.put_u8(0xff);
        out.put_u64_le(value);
        return;
    }
    let word = u128::from(value) << (more + 1) | ((1 << more) - 1);
    out.extend_from_slice(&word.to_le_bytes()[..=more as usize]);
}

fn decode_tag(reader: &mut Reader) -> Result<Box<str>, DecodeError> {
    let length = read_varint(reader)?;
    let tag = reader.bytes_of(length, "tag")?;
    if tag.len() > TAG_MAX {
        return Err(DecodeError::TooLarge { field: "tag", limit: TAG_MAX });
    }
    text(&tag, "tag")
}

/// A GTID set: for each source, half-open intervals of transaction numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GtidSet {
    intervals: BTreeMap<GtidSource, Vec<(u64, u64)>>,
}

impl GtidSet {
    /// Whether the set contains no GTIDs.
    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    /// Whether the set contains the GTID `source:number`.
    pub fn contains(&self, source: &GtidSource, number: u64) -> bool {
        let intervals = self.intervals.get(source).map_or(&[][..], Vec::as_slice);
        intervals.iter().any(|(start, end)| (*start..*end).contains(&number))
    }

    /// Returns the set of a source's first `count` GTIDs.
    pub fn first(source: GtidSource, count: u64) -> Self {
        let mut set = Self::default();
        if count > 0 {
            set.add(source, 1, count.saturating_add(1));
        }
        set
    }

    /// Returns each source, with the number of its GTIDs that the set has from 1 on without a gap.
    pub fn leading(&self) -> impl Iterator<Item = (&GtidSource, u64)> {
        self.intervals.iter().map(|(source, intervals)| {
            (source, intervals.first().filter(|it| it.0 == 1).map_or(0, |it| it.1 - 1))
        })
    }

    /// Adds the GTID `source:number`.
    pub fn insert(&mut self, source: GtidSource, number: u64) {
        self.add(source, number, number.saturating_add(1));
    }

    fn add(&mut self, source: GtidSource, start: u64, end: u64) {
        let intervals = self.intervals.entry(source).or_default();
        intervals.push((start, end));
        intervals.sort_unstable();
        let mut merged: Vec<(u64, u64)> = Vec::with_capacity(intervals.len());
        for (start, end) in intervals.drain(..) {
            match merged.last_mut() {
                Some(last) if start <= last.1 => last.1 = last.1.max(end),
                _ => merged.push((start, end)),
            }
        }
        *intervals = merged;
    }

    /// Adds all GTIDs of `other`.
    pub fn extend(&mut self, other: &Self) {
        for (source, intervals) in &other.intervals {
            intervals.iter().for_each(|(start, end)| self.add(source.clone(), *start, *end));
        }
    }

    /// Returns the GTIDs that are in this set but not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        for (source, intervals) in &self.intervals {
            let theirs = other.intervals.get(source).map_or(&[][..], Vec::as_slice);
            for (start, end) in intervals {
                let mut from = *start;
                for (their_start, their_end) in theirs.iter().filter(|(_, after)| after > start) {
                    if their_start >= end {
                        break;
                    }
                    if from < *their_start {
                        rest.add(source.clone(), from, *their_start);
                    }
                    from = from.max(*their_end);
                }
                if from < *end {
                    rest.add(source.clone(), from, *end);
                }
            }
        }
        rest
    }

    /// Whether the set contains any GTID with this server UUID.
    pub fn contains_uuid(&self, uuid: &[u8; 16]) -> bool {
        self.intervals.keys().any(|source| source.uuid == *uuid)
    }

    /// Appends the server's binary encoding. It starts with the number of sources; the tagged
    /// format sets the highest and lowest bytes of that field to 1.
    pub fn encode(&self, out: &mut BytesMut) {
        let count = self.intervals.len() as u64;
        let tagged = self.intervals.keys().any(|source| !source.tag.is_empty());
        out.put_u64_le(if tagged { 1 << 56 | count << 8 | 1 } else { count });
        for (source, intervals) in &self.intervals {
            out.extend_from_slice(&source.uuid);
            if tagged {
                put_varint(out, source.tag.len() as u64);
                out.extend_from_slice(source.tag.as_bytes());
            }
            out.put_u64_le(intervals.len() as u64);
            for (start, end) in intervals {
                out.put_u64_le(*start);
                out.put_u64_le(*end);
            }
        }
    }

    /// Decodes the format that `encode` writes, such as the body of a `PREVIOUS_GTIDS` event.
    pub fn decode(body: Bytes) -> Result<Self, DecodeError> {
        let field = "GTID set";
        let invalid = DecodeError::Invalid { field };
        let mut reader = Reader::new(body);
        let head = reader.u64(field)?;
        let (count, tagged) = match (head >> 56, head & 0xff) {
            (0, _) => (head, false),
            (1, 1) => (head >> 8 & 0xffff_ffff_ffff, true),
            _ => return Err(invalid),
        };
        let mut set = Self::default();
        let mut total = 0;
        for _ in 0..count {
            let uuid = reader.array(field)?;
            let tag = if tagged { decode_tag(&mut reader)? } else { "".into() };
            let intervals = reader.u64(field)?;
            total += usize::try_from(intervals).unwrap_or(usize::MAX).min(INTERVALS_MAX + 1);
            if total > INTERVALS_MAX {
                return Err(DecodeError::TooLarge { field, limit: INTERVALS_MAX });
            }
            let mut found: Vec<(u64, u64)> = Vec::new();
            for _ in 0..intervals {
                let (start, end) = (reader.u64(field)?, reader.u64(field)?);
                if start >= end || found.last().is_some_and(|last| last.1 > start) {
                    return Err(invalid);
                }
                found.push((start, end));
            }
            set.intervals.insert(GtidSource { uuid, tag }, found);
        }
        if reader.is_empty() { Ok(set) } else { Err(invalid) }
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (source, intervals)) in self.intervals.iter().enumerate() {
            write!(f, "{}{source}", if place == 0 { "" } else { "," })?;
            for (start, end) in intervals {
                write!(f, ":{start}")?;
                if end - start > 1 {
                    write!(f, "-{}", end - 1)?;
                }
            }
        }
        Ok(())
    }
}

/// The text is not a GTID set in the format of `@@gtid_executed`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid GTID set element {0:?}")]
pub struct ParseGtidSetError(String);

impl FromStr for GtidSet {
    type Err = ParseGtidSetError;

    /// Parses `uuid:1-5:8,uuid:tag:1`. A tag applies to the intervals that follow it.
    fn from_str(text: &str) -> Result<Self, ParseGtidSetError> {
        let mut set = Self::default();
        for group in text.split(',').map(str::trim).filter(|group| !group.is_empty()) {
            let wrong = || ParseGtidSetError(group.chars().take(80).collect());
            let mut parts = group.split(':').map(str::trim);
            let uuid = parts.next().and_then(parse_uuid).ok_or_else(wrong)?;
            let mut source = GtidSource { uuid, tag: "".into() };
            for part in parts {
                if part.starts_with(|c: char| c.is_ascii_digit()) {
                    let (first, last) = part.split_once('-').unwrap_or((part, part));
                    let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>()) else {
                        return Err(wrong());
                    };
                    if first == 0 || first > last || last > i64::MAX as u64 {
                        return Err(wrong());
                    }
                    set.add(source.clone(), first, last + 1);
                } else {
                    let valid = part.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'_');
                    if !valid || part.is_empty() || part.len() > TAG_MAX {
                        return Err(wrong());
                    }
                    source.tag = part.to_ascii_lowercase().into();
                }
            }
        }
        Ok(set)
    }
}

/// Parses a server UUID; `None` if it is malformed.
pub fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b'-').collect();
    HEXLOWER_PERMISSIVE.decode(&digits).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SET: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5:8,\
        3e11fa47-71ca-11e1-9e33-c80aa9429562:red:1,ffffffff-ffff-ffff-ffff-ffffffffffff:7-9";

    fn encoded(set: &GtidSet) -> Bytes {
        let mut out = BytesMut::new();
        set.encode(&mut out);
        out.freeze()
    }

    #[test]
    fn sets_as_text_and_as_bytes() {
        let set: GtidSet = SET.parse().expect("a set");
        assert_eq!(set.to_string(), SET);
        assert_eq!(GtidSet::decode(encoded(&set)), Ok(set.clone()));
        let mut whole = set.clone();
        let source = GtidSource { uuid: [0xff; 16], tag: "".into() };
        assert!(set.contains(&source, 9) && !set.contains(&source, 10));
        whole.insert(source, 10);
        assert!(whole.to_string().ends_with(":7-10"));
        let plain: GtidSet = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5".parse().expect("a set");
        assert_eq!(encoded(&plain).len(), 8 + 16 + 8 + 16);
        assert_eq!(GtidSet::decode(encoded(&plain)), Ok(plain));
        for wrong in ["x", "3e11fa47:1", "3e11fa47-71ca-11e1-9e33-c80aa9429562:5-1"] {
            assert!(wrong.parse::<GtidSet>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn sets_are_joined_and_taken_apart() {
        const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let set = |text: &str| text.replace('u', UUID).parse::<GtidSet>().expect("a set");
        for (one, other, rest, both) in [
            ("u:1-9", "u:1-9", "", "u:1-9"),
            ("u:1-9", "", "u:1-9", "u:1-9"),
            ("u:1-9", "u:3:5-6:20", "u:1-2:4:7-9", "u:1-9:20"),
            ("u:4-5:8", "u:1-4:8-9", "u:5", "u:1-5:8-9"),
            ("u:1-3", "u:red:1-3", "u:1-3", "u:1-3,u:red:1-3"),
        ] {
            assert_eq!(set(one).without(&set(other)), set(rest), "{one} {other}");
            let mut joined = set(one);
            joined.extend(&set(other));
            assert_eq!(joined, set(both), "{one} {other}");
        }
        let uuid = parse_uuid(UUID).expect("a UUID");
        assert!(set("u:red:1").contains_uuid(&uuid) && !set("").contains_uuid(&uuid));
    }

    #[test]
    fn broken_sets_are_errors() {
        let bytes = encoded(&SET.parse().expect("a set"));
        for end in 0..bytes.len() {
            assert!(GtidSet::decode(bytes.slice(..end)).is_err(), "{end}");
        }
        let huge = [&[0xff; 7][..], &[0]].concat();
        assert!(GtidSet::decode(Bytes::from(huge)).is_err());
    }

    proptest! {
        #[test]
        fn numbers_of_variable_length_agree(value in prop_oneof![any::<u64>(), 0u64..1 << 20], cut in 0u32..64) {
            let value = value >> cut;
            let mut out = BytesMut::new();
            put_varint(&mut out, value);
            prop_assert_eq!(read_varint(&mut Reader::new(out.freeze())), Ok(value));
        }
    }
}
