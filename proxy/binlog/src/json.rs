//! Decodes MySQL's binary JSON, a tree of values linked by offsets. MariaDB stores JSON as text.
//!
//! Source: the comment at the head of `json_binary.h` in MySQL.

mod text;

use crate::{
    error::DecodeError,
    reader::{Reader, text as utf8},
    value::{Date, DateTime, Decimal, Time},
};
use bytes::Bytes;

/// MySQL's maximum nesting depth.
const DEPTH_MAX: usize = 100;
const FIELD: &str = "JSON";
const INVALID: DecodeError = DecodeError::Invalid { field: FIELD };

/// A JSON value, with the types that MySQL distinguishes.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer, even if it would fit in a signed one.
    UInt(u64),
    /// A double.
    Double(f64),
    /// A string.
    String(Box<str>),
    /// A decimal.
    Decimal(Decimal),
    /// A `DATE`.
    Date(Date),
    /// A `TIME`.
    Time(Time),
    /// A `DATETIME`.
    DateTime(DateTime),
    /// A `TIMESTAMP`, in the local time of the session that wrote it.
    Timestamp(DateTime),
    /// An opaque value of another SQL type, printed as `base64:type...:...`.
    Opaque {
        /// The MySQL column type code.
        kind: u8,
        /// The raw value.
        bytes: Bytes,
    },
    /// An array.
    Array(Vec<Json>),
    /// An object, with its keys in the server's order.
    Object(Vec<(Box<str>, Json)>),
}

impl Json {
    /// Decodes a value in the binary storage format.
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Ok(Self::Null);
        }
        // Valid values share no nodes, so the input size bounds nodes plus string bytes.
        let mut tree = JsonDecoder { budget: bytes.len() };
        tree.value(bytes[0], bytes.slice(1..), 0)
    }

    /// Whether it has a decimal, a temporal or an opaque value, for which JSON text has no type.
    pub fn has_sql_types(&self) -> bool {
        match self {
            Self::Null | Self::Bool(_) | Self::String(_) => false,
            Self::Int(_) | Self::UInt(_) | Self::Double(_) => false,
            Self::Array(items) => items.iter().any(Self::has_sql_types),
            Self::Object(members) => members.iter().any(|(_, value)| value.has_sql_types()),
            _ => true,
        }
    }

    /// Whether the value keeps its types and content when printed as JSON text and parsed again.
    pub fn is_plain(&self) -> bool {
        match self {
            Self::Null | Self::Bool(_) | Self::String(_) => true,
            Self::Int(number) => *number <= u32::MAX.into(),
            Self::Double(number) => is_read_exactly(*number),
            Self::UInt(number) => *number > u32::MAX.into(),
            Self::Array(items) => items.iter().all(Self::is_plain),
            Self::Object(members) => members.iter().all(|(_, value)| value.is_plain()),
            Self::Decimal(_)
            | Self::Date(_)
            | Self::Time(_)
            | Self::DateTime(_)
            | Self::Timestamp(_)
            | Self::Opaque { .. } => false,
        }
    }
}

/// Whether every server parses the number exactly: at most 15 digits, all within 15 places of the
/// units. MySQL 8.4 parses longer numbers in JSON text with a 1-bit error.
fn is_read_exactly(number: f64) -> bool {
    let text = format!("{number:e}");
    let Some((digits, exponent)) = text.split_once('e') else { return false };
    let count: i32 = digits.bytes().map(|it| i32::from(it.is_ascii_digit())).sum();
    count <= 15 && exponent.parse().is_ok_and(|it: i32| it <= 15 && count - 1 - it <= 15)
}

struct JsonDecoder {
    budget: usize,
}

impl JsonDecoder {
    fn spend(&mut self, amount: usize) -> Result<(), DecodeError> {
        self.budget = self.budget.checked_sub(amount).ok_or(INVALID)?;
        Ok(())
    }

    fn value(&mut self, kind: u8, bytes: Bytes, depth: usize) -> Result<Json, DecodeError> {
        self.spend(1)?;
        let mut reader = Reader::new(bytes);
        Ok(match kind {
            0..=3 if depth >= DEPTH_MAX => return Err(INVALID),
            0 | 1 => self.object(reader.rest(), kind == 1, depth + 1)?,
            2 | 3 => self.array(reader.rest(), kind == 3, depth + 1)?,
            4 => match reader.u8(FIELD)? {
                0 => Json::Null,
                1 => Json::Bool(true),
                2 => Json::Bool(false),
                _ => return Err(INVALID),
            },
            5 => Json::Int(i64::from(reader.u16(FIELD)? as i16)),
            6 => Json::UInt(u64::from(reader.u16(FIELD)?)),
            7 => Json::Int(i64::from(reader.u32(FIELD)? as i32)),
            8 => Json::UInt(u64::from(reader.u32(FIELD)?)),
            9 => Json::Int(reader.u64(FIELD)? as i64),
            10 => Json::UInt(reader.u64(FIELD)?),
            11 => Json::Double(f64::from_bits(reader.u64(FIELD)?)),
            12 => {
                let bytes = self.counted(&mut reader)?;
                Json::String(utf8(&bytes, FIELD)?)
            }
            15 => {
                let kind = reader.u8(FIELD)?;
                opaque(kind, self.counted(&mut reader)?)?
            }
            _ => return Err(INVALID),
        })
    }

    /// Reads bytes prefixed by a variable-length size, 7 bits per byte.
    fn counted(&mut self, reader: &mut Reader) -> Result<Bytes, DecodeError> {
        let mut length = 0u64;
        for place in 0..5 {
            let byte = reader.u8(FIELD)?;
            length |= u64::from(byte & 0x7f) << (7 * place);
            if byte & 0x80 == 0 {
                let bytes = reader.bytes_of(length, FIELD)?;
                self.spend(bytes.len())?;
                return Ok(bytes);
            }
        }
        Err(INVALID)
    }

    fn array(&mut self, whole: Bytes, large: bool, depth: usize) -> Result<Json, DecodeError> {
        let mut reader = Reader::new(whole.clone());
        let count = self.head(&mut reader, &whole, large)?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(self.entry(&mut reader, &whole, large, depth)?);
        }
        Ok(Json::Array(items))
    }

    fn object(&mut self, whole: Bytes, large: bool, depth: usize) -> Result<Json, DecodeError> {
        let mut reader = Reader::new(whole.clone());
        let count = self.head(&mut reader, &whole, large)?;
        let mut keys = Vec::with_capacity(count);
        for _ in 0..count {
            let offset = offset(&mut reader, large)?;
            let length = usize::from(reader.u16(FIELD)?);
            let end = offset.checked_add(length).ok_or(INVALID)?;
            let key = whole.get(offset..end).ok_or(INVALID)?;
            self.spend(length)?;
            keys.push(utf8(key, FIELD)?);
        }
        let mut members = Vec::with_capacity(count);
        for key in keys {
            members.push((key, self.entry(&mut reader, &whole, large, depth)?));
        }
        Ok(Json::Object(members))
    }

    /// Reads the element count, and checks the size that follows it against the available bytes.
    fn head(
        &mut self,
        reader: &mut Reader,
        whole: &Bytes,
        large: bool,
    ) -> Result<usize, DecodeError> {
        let (count, size) = (offset(reader, large)?, offset(reader, large)?);
        if size > whole.len() || count > reader.remaining() {
            return Err(INVALID);
        }
        Ok(count)
    }

    /// Reads a value entry: a type, then either a small inlined value or an offset.
    fn entry(
        &mut self,
        reader: &mut Reader,
        whole: &Bytes,
        large: bool,
        depth: usize,
    ) -> Result<Json, DecodeError> {
        let kind = reader.u8(FIELD)?;
        let inline = matches!(kind, 4..=6) || (large && matches!(kind, 7 | 8));
        if inline {
            let bytes = reader.bytes(if large { 4 } else { 2 }, FIELD)?;
            return self.value(kind, bytes, depth);
        }
        let offset = offset(reader, large)?;
        if offset > whole.len() {
            return Err(INVALID);
        }
        self.value(kind, whole.slice(offset..), depth)
    }
}

fn offset(reader: &mut Reader, large: bool) -> Result<usize, DecodeError> {
    let bytes = if large { 4 } else { 2 };
    usize::try_from(reader.uint(bytes, FIELD)?).map_err(|_| INVALID)
}

/// Decodes an opaque value. Temporal types are packed integers whose low 24 bits are the fraction.
fn opaque(kind: u8, bytes: Bytes) -> Result<Json, DecodeError> {
    let mut reader = Reader::new(bytes.clone());
    let value = match kind {
        0 | 246 => {
            let [precision, scale] = reader.array(FIELD)?;
            // The result of an expression may have more digits than a column.
            if !(1..=81).contains(&precision) || scale > precision {
                return Err(INVALID);
            }
            Json::Decimal(Decimal::decode(&mut reader, precision, scale)?)
        }
        10 => Json::Date(packed_datetime(&mut reader)?.date),
        7 => Json::Timestamp(packed_datetime(&mut reader)?),
        12 => Json::DateTime(packed_datetime(&mut reader)?),
        11 => {
            let packed = (reader.u64(FIELD)? as i64).checked_add(0x8000_0000_0000);
            let packed = packed.and_then(|packed| u64::try_from(packed).ok()).ok_or(INVALID)?;
            let bytes = Bytes::copy_from_slice(&packed.to_be_bytes()[2..]);
            if packed >> 48 != 0 {
                return Err(INVALID);
            }
            Json::Time(Time::decode(&mut Reader::new(bytes), 6)?)
        }
        _ => {
            reader.rest();
            Json::Opaque { kind, bytes }
        }
    };
    if reader.is_empty() { Ok(value) } else { Err(INVALID) }
}

fn packed_datetime(reader: &mut Reader) -> Result<DateTime, DecodeError> {
    let packed = reader.u64(FIELD)?;
    let packed = packed.checked_add(0x8000_0000_0000_0000).ok_or(INVALID)?;
    DateTime::decode(&mut Reader::new(Bytes::copy_from_slice(&packed.to_be_bytes())), 6)
}

#[cfg(test)]
mod tests;
