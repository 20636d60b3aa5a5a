//! Owned column values, and their decoding from row images.

mod compressed;
mod decimal;
pub(crate) mod decode;
mod temporal;

use bytes::Bytes;
use std::hash::{Hash, Hasher};

pub use decimal::Decimal;
pub(crate) use decode::{decode, pad_with_zeros};
pub use temporal::{Date, DateTime, Time, Timestamp};

/// The value of one column in one row image.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// NULL.
    Null,
    /// A signed integer, or an integer whose signedness is not in the table map.
    Int(i64),
    /// An unsigned integer.
    UInt(u64),
    /// A `FLOAT`.
    Float(f32),
    /// A `DOUBLE`.
    Double(f64),
    /// A `DECIMAL`, with all digits of its scale.
    Decimal(Decimal),
    /// The bits of a `BIT` column as a number.
    Bit(u64),
    /// A `YEAR`; 0 is `0000`.
    Year(u16),
    /// A `DATE`.
    Date(Date),
    /// A `TIME`.
    Time(Time),
    /// A `DATETIME`.
    DateTime(DateTime),
    /// A `TIMESTAMP`.
    Timestamp(Timestamp),
    /// A string in its column's character set, a binary string, a spatial or vector value, or a
    /// MariaDB UUID, INET4 or INET6 in storage byte order.
    Bytes(Bytes),
    /// The 1-based index of an `ENUM` member; 0 is the empty-string error value.
    Enum(u16),
    /// A `SET` as a bitmask; the first member is the lowest bit.
    Set(u64),
    /// MySQL's binary JSON, which [`crate::json`] decodes.
    Json(Bytes),
}

impl Value {
    /// Whether the value is NULL.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Hashes the value consistently with [`Self::is_identical`].
    pub fn hash_bits(&self, hasher: &mut impl Hasher) {
        std::mem::discriminant(self).hash(hasher);
        match self {
            Self::Null => {}
            Self::Int(number) => number.hash(hasher),
            Self::UInt(number) | Self::Bit(number) | Self::Set(number) => number.hash(hasher),
            Self::Float(number) => number.to_bits().hash(hasher),
            Self::Double(number) => number.to_bits().hash(hasher),
            Self::Decimal(number) => number.hash(hasher),
            Self::Year(number) | Self::Enum(number) => number.hash(hasher),
            Self::Date(date) => date.hash(hasher),
            Self::Time(time) => time.hash(hasher),
            Self::DateTime(moment) => moment.hash(hasher),
            Self::Timestamp(moment) => moment.hash(hasher),
            Self::Bytes(bytes) | Self::Json(bytes) => bytes.hash(hasher),
        }
    }

    /// Whether the values are bitwise equal: -0 differs from 0, and a NaN equals itself.
    pub fn is_identical(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Float(a), Self::Float(b)) => a.to_bits() == b.to_bits(),
            (Self::Double(a), Self::Double(b)) => a.to_bits() == b.to_bits(),
            _ => self == other,
        }
    }
}
