//! Shard keys: the supported column types, and the canonical form of a value, on which the proxy
//! and the server-side SQL agree.

use crate::{
    collation,
    server_collation::{CollatedText, ServerCollation},
    temporal, uuid,
    version::Requires,
};
use serde::{Deserialize, Serialize};
use std::{cmp::Ordering, fmt};

/// The properties of a shard-key column's type that placement depends on.
///
/// A NULL is placed like the type's [`KeyType::null_substitute`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyType {
    /// TINYINT to BIGINT, YEAR, BOOL.
    Integer {
        /// Smallest value of the column.
        min: i128,
        /// Largest value of the column.
        max: i128,
    },
    /// DECIMAL(precision, scale).
    Decimal {
        /// Total number of digits, at most [`DECIMAL_DIGITS_MAX`].
        precision: u8,
        /// Digits after the point.
        scale: u8,
        /// Whether the column is UNSIGNED.
        unsigned: bool,
    },
    /// CHAR, VARCHAR and TEXT under a collation that this crate implements.
    Text {
        /// The column's character set.
        charset: KeyCharset,
        /// The column's collation.
        collation: KeyCollation,
        /// Length in characters.
        chars_max: u32,
        /// CHAR: trailing spaces are not stored.
        padded_char: bool,
    },
    /// VARBINARY(n), BINARY(n) and BLOB.
    Binary {
        /// Length in bytes.
        bytes_max: u32,
        /// BINARY(n): values are padded with 0x00 to their full length.
        fixed: bool,
    },
    /// DATE.
    Date,
    /// DATETIME(fsp).
    DateTime {
        /// Fractional seconds precision, 0 to 6.
        fsp: u8,
    },
    /// TIME(fsp).
    Time {
        /// Fractional seconds precision, 0 to 6.
        fsp: u8,
    },
    /// MariaDB's UUID.
    Uuid,
    /// CHAR, VARCHAR and TEXT under any other collation.
    Collated(Requires<3>, CollatedType),
    /// ENUM with these values. The key is the value's position, from 1.
    Enum(Requires<4>, Vec<String>),
    /// TIMESTAMP. The key is Unix time in whole seconds. A literal depends on the session's time
    /// zone, so only a server can compute its key.
    Timestamp(Requires<4>),
    /// Another type with a numeric value, as declared: FLOAT, DOUBLE, BIT, SET or a long DECIMAL.
    /// The key is [`whole_number`] of the value, which only a server can compute from a literal.
    Numeric(Requires<8>, String),
}

/// The largest key of a [`KeyType::Numeric`].
pub(crate) const WHOLE_MAX: i64 = 1_000_000_000_000_000;

/// Returns the key of a [`KeyType::Numeric`] value: rounded down, and clamped to 10^15.
pub fn whole_number(value: f64) -> KeyPart {
    KeyPart::Integer((value.floor() as i64).clamp(-WHOLE_MAX, WHOLE_MAX).into())
}

/// A string column whose collation's weights come from the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CollatedType {
    /// The column's collation.
    pub collation: ServerCollation,
    /// Length in characters.
    pub chars_max: u32,
    /// CHAR: trailing spaces are not stored.
    pub padded_char: bool,
}

impl CollatedType {
    /// Whether trailing spaces are removed before a value is weighed.
    pub fn trims(self) -> bool {
        self.padded_char || self.collation.pads()
    }
}

/// Maximum precision of a DECIMAL key; the most digits that fit an `i128`.
pub const DECIMAL_DIGITS_MAX: u8 = 38;
/// Maximum length of a CHAR or VARCHAR whose values the proxy compares, in characters.
pub const TEXT_CHARS_MAX: u32 = 1_024;
/// The same for BINARY and VARBINARY, in bytes.
pub const BINARY_BYTES_MAX: u32 = 3_072;
/// The smallest YEAR accepted as a key. 0000 is rejected, and 1 or 2 digits denote a different
/// year. No other integer type has a positive minimum.
pub(crate) const YEAR_MIN: i128 = 1_901;

/// The character set of a string key column. Each is a superset of the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyCharset {
    /// `ascii`.
    Ascii,
    /// `latin1`: code page 1252 with its five gaps filled by the C1 controls.
    Latin1,
    /// `utf8mb3`: the Basic Multilingual Plane.
    Utf8mb3,
    /// `utf8mb4`.
    Utf8mb4,
}

/// The collations whose equality and order this crate implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyCollation {
    /// `utf8mb4_bin`, `utf8mb3_bin`, `latin1_bin`, `ascii_bin`: code points (bytes for
    /// latin1), PAD SPACE.
    Bin,
    /// `utf8mb4_0900_bin` and the `_nopad_bin` collations: code points, NO PAD.
    NopadBin,
    /// `utf8mb4_general_ci`, `utf8mb3_general_ci`: simple case and accent folding, PAD SPACE.
    GeneralCi,
    /// `ascii_general_ci`: ASCII case folding, PAD SPACE.
    AsciiCi,
}

/// A SQL literal or prepared statement parameter, before conversion to a shard-key column's type.
#[derive(Clone, Debug, PartialEq)]
pub enum Literal<'a> {
    /// SQL NULL.
    Null,
    /// An integer without fraction or exponent, sign included.
    Integer(i128),
    /// A number with a decimal point and no exponent, as written, sign included.
    Decimal(std::borrow::Cow<'a, str>),
    /// A number with an exponent, or a FLOAT or DOUBLE parameter.
    Float(f64),
    /// A character string, already unescaped, in UTF-8: the statement's own character set
    /// is UTF-8, or the caller transcoded it (a text of ASCII alone is safe in any). Raw
    /// bytes that are not UTF-8 come as [`Literal::Bytes`].
    Text(std::borrow::Cow<'a, str>),
    /// A non-ASCII string in a character set other than UTF-8. Its key cannot be determined.
    Encoded(std::borrow::Cow<'a, [u8]>),
    /// A hexadecimal or bit literal, `_binary'..'`, or a binary parameter.
    Bytes(std::borrow::Cow<'a, [u8]>),
    /// DATE, DATETIME or TIME parameter in MySQL's text form.
    Temporal(std::borrow::Cow<'a, str>),
}

/// The context of a literal, which determines the conversion rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUse {
    /// `key = literal` in a predicate: the comparison rules of the server apply.
    Compare,
    /// A value stored in the column by INSERT or UPDATE: assignment rules apply.
    Store,
}

/// Why a literal has no canonical key value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The literal is NULL: it equals no key and cannot be stored in one.
    #[error("the value is NULL")]
    Null,
    /// Conversion to the column type would alter the literal (round, truncate, clip or parse it
    /// leniently), so its shard cannot be determined from the SQL text.
    #[error("the value {value} does not convert exactly to type {column_type}")]
    Inexact {
        /// The literal as text.
        value: String,
        /// The key column's type in SQL.
        column_type: String,
    },
}

/// The canonical value of one key column. Equal keys, under the column's own
/// equality, have equal canonical values. The derived order is for maps only;
/// [`KeyType::compare`] is the column's order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyPart {
    /// Integers and years.
    Integer(i128),
    /// A decimal as its unscaled integer, at the column's scale.
    Decimal(i128),
    /// A string folded by its collation (equal characters map to one representative), without
    /// trailing padding. UTF-8, or the column's bytes for latin1.
    Text(Vec<u8>),
    /// Bytes, padded to full length for BINARY(n). UUID bytes are in textual order.
    Bytes(Vec<u8>),
    /// DATE, DATETIME, TIME: microseconds in an order-preserving packed form.
    Temporal(i64),
    /// A value of [`KeyType::Collated`].
    Collated(Requires<3>, Box<CollatedText>),
}

/// A complete shard key: one part per key column, in declared order.
pub type Key = smallvec::SmallVec<KeyPart, 2>;

impl KeyType {
    /// Compares two canonical values in the column's sort order, including padding.
    pub fn compare(&self, left: &KeyPart, right: &KeyPart) -> Ordering {
        match (self, left, right) {
            (KeyType::Text { collation, .. }, KeyPart::Text(left), KeyPart::Text(right)) => {
                match collation {
                    KeyCollation::NopadBin => left.cmp(right),
                    KeyCollation::Bin | KeyCollation::GeneralCi | KeyCollation::AsciiCi => {
                        compare_padded(left, right)
                    }
                }
            }
            (KeyType::Uuid, KeyPart::Bytes(left), KeyPart::Bytes(right)) => {
                uuid::order(left).cmp(&uuid::order(right))
            }
            (_, left, right) => left.cmp(right),
        }
    }

    /// Whether keys of the two types can share a colocation group: equal values must have the same
    /// canonical text, and therefore the same shard.
    pub fn colocates_with(&self, other: &KeyType) -> bool {
        match (self, other) {
            (KeyType::Integer { .. }, KeyType::Integer { .. })
            | (KeyType::Date, KeyType::Date)
            | (KeyType::Timestamp(_), KeyType::Timestamp(_))
            | (KeyType::Uuid, KeyType::Uuid) => true,
            (KeyType::Enum(_, a), KeyType::Enum(_, b)) => a.starts_with(b) || b.starts_with(a),
            (KeyType::Numeric(_, a), KeyType::Numeric(_, b)) => a == b,
            (KeyType::Decimal { scale: a, .. }, KeyType::Decimal { scale: b, .. })
            | (KeyType::DateTime { fsp: a }, KeyType::DateTime { fsp: b })
            | (KeyType::Time { fsp: a }, KeyType::Time { fsp: b }) => a == b,
            (
                KeyType::Text { charset: charset_a, collation: a, .. },
                KeyType::Text { charset: charset_b, collation: b, .. },
            ) => a == b && charset_a.is_latin1() == charset_b.is_latin1(),
            (
                KeyType::Binary { bytes_max: max_a, fixed: a },
                KeyType::Binary { bytes_max: max_b, fixed: b },
            ) => a == b && (!a || max_a == max_b),
            (KeyType::Collated(_, a), KeyType::Collated(_, b)) => {
                a.collation.weighs_like(b.collation)
            }
            (
                KeyType::Integer { .. }
                | KeyType::Decimal { .. }
                | KeyType::Text { .. }
                | KeyType::Binary { .. }
                | KeyType::Date
                | KeyType::DateTime { .. }
                | KeyType::Time { .. }
                | KeyType::Uuid
                | KeyType::Collated(..)
                | KeyType::Enum(..)
                | KeyType::Timestamp(_)
                | KeyType::Numeric(..),
                _,
            ) => false,
        }
    }

    /// Widens this type to cover `other`, which must [colocate](Self::colocates_with) with it.
    pub fn covering(&self, other: &KeyType) -> KeyType {
        let mut wide = self.clone();
        match (&mut wide, other) {
            (KeyType::Integer { min, max }, KeyType::Integer { min: low, max: high }) => {
                (*min, *max) = ((*min).min(*low), (*max).max(*high));
            }
            (
                KeyType::Decimal { precision, unsigned, .. },
                KeyType::Decimal { precision: digits, unsigned: has_no_sign, .. },
            ) => (*precision, *unsigned) = ((*precision).max(*digits), *unsigned && *has_no_sign),
            (
                KeyType::Text { charset, chars_max, .. },
                KeyType::Text { charset: letters, chars_max: length, .. },
            ) => (*charset, *chars_max) = ((*charset).max(*letters), (*chars_max).max(*length)),
            (KeyType::Binary { bytes_max, .. }, KeyType::Binary { bytes_max: length, .. }) => {
                *bytes_max = (*bytes_max).max(*length);
            }
            (KeyType::Enum(_, own), KeyType::Enum(_, other)) if own.len() < other.len() => {
                own.clone_from(other);
            }
            (KeyType::Collated(_, own), KeyType::Collated(_, other)) => {
                own.chars_max = own.chars_max.max(other.chars_max);
                if other.collation.charset() == "utf8mb4" {
                    own.collation = other.collation;
                }
            }
            _ => {}
        }
        wide
    }

    /// Whether changing a column to type `new` preserves every value.
    pub fn fits_into(&self, new: &KeyType) -> bool {
        let is_padded = |one: &KeyType| {
            matches!(
                one,
                KeyType::Text { padded_char: true, .. }
                    | KeyType::Collated(_, CollatedType { padded_char: true, .. })
            )
        };
        self.colocates_with(new) && new.covering(self) == *new && is_padded(self) == is_padded(new)
    }

    /// Returns the value that stands for NULL in placements: 0, the empty string or the first date.
    pub fn null_substitute(&self) -> KeyPart {
        match self {
            KeyType::Integer { .. }
            | KeyType::Enum(..)
            | KeyType::Timestamp(_)
            | KeyType::Numeric(..) => KeyPart::Integer(0),
            KeyType::Decimal { .. } => KeyPart::Decimal(0),
            KeyType::Text { .. } => KeyPart::Text(Vec::new()),
            KeyType::Collated(_, column) => column.collation.empty_text().into(),
            KeyType::Binary { bytes_max, fixed } => {
                KeyPart::Bytes(vec![0; if *fixed { *bytes_max as usize } else { 0 }])
            }
            KeyType::Uuid => KeyPart::Bytes(vec![0; uuid::BYTES]),
            KeyType::Date | KeyType::DateTime { .. } | KeyType::Time { .. } => {
                KeyPart::Temporal(temporal::parse(self, "1000-01-01").unwrap_or(0))
            }
        }
    }

    /// Whether the type is CHAR or VARCHAR.
    pub fn is_string(&self) -> bool {
        matches!(self, KeyType::Text { .. } | KeyType::Collated(..))
    }

    /// Returns its collation if the weights come from the servers.
    pub fn server_collation(&self) -> Option<ServerCollation> {
        match self {
            KeyType::Collated(_, column) => Some(column.collation),
            _ => None,
        }
    }

    /// Whether `part` is a value that a column of this type can hold, in canonical form.
    pub fn holds(&self, part: &KeyPart) -> bool {
        match (self, part) {
            (KeyType::Integer { min, max }, KeyPart::Integer(value)) => {
                (min..=max).contains(&value)
            }
            (KeyType::Decimal { precision, unsigned, .. }, KeyPart::Decimal(value)) => {
                value.unsigned_abs() < 10_u128.pow(u32::from(*precision))
                    && (!unsigned || *value >= 0)
            }
            (KeyType::Text { charset, collation, chars_max, .. }, KeyPart::Text(bytes)) => {
                collation::is_canonical(*charset, *collation, *chars_max, bytes)
            }
            (KeyType::Binary { bytes_max, fixed }, KeyPart::Bytes(bytes)) => {
                bytes.len() <= *bytes_max as usize && (!fixed || bytes.len() == *bytes_max as usize)
            }
            (
                KeyType::Date | KeyType::DateTime { .. } | KeyType::Time { .. },
                KeyPart::Temporal(value),
            ) => temporal::is_canonical(self, *value),
            (KeyType::Uuid, KeyPart::Bytes(bytes)) => uuid::is_storable(bytes),
            (KeyType::Enum(_, values), KeyPart::Integer(position)) => {
                usize::try_from(*position).is_ok_and(|position| position <= values.len())
            }
            (KeyType::Timestamp(_), KeyPart::Integer(seconds)) => *seconds >= 0,
            (KeyType::Numeric(..), KeyPart::Integer(value)) => value.abs() <= WHOLE_MAX.into(),
            (KeyType::Collated(_, column), KeyPart::Collated(_, value)) => {
                value.text.chars().count() <= column.chars_max as usize
            }
            (
                KeyType::Integer { .. }
                | KeyType::Decimal { .. }
                | KeyType::Text { .. }
                | KeyType::Binary { .. }
                | KeyType::Date
                | KeyType::DateTime { .. }
                | KeyType::Time { .. }
                | KeyType::Uuid
                | KeyType::Collated(..)
                | KeyType::Enum(..)
                | KeyType::Timestamp(_)
                | KeyType::Numeric(..),
                _,
            ) => false,
        }
    }
}

impl From<CollatedText> for KeyPart {
    fn from(text: CollatedText) -> Self {
        KeyPart::Collated(Requires, Box::new(text))
    }
}

impl KeyCharset {
    /// Whether canonical bytes are latin1 rather than UTF-8.
    pub(crate) fn is_latin1(self) -> bool {
        self == KeyCharset::Latin1
    }
}

/// Compares under PAD SPACE: the shorter string is extended with spaces.
fn compare_padded(left: &[u8], right: &[u8]) -> Ordering {
    let common = left.len().min(right.len());
    left[..common].cmp(&right[..common]).then_with(|| match (&left[common..], &right[common..]) {
        ([], []) => Ordering::Equal,
        (rest, []) => compare_with_spaces(rest),
        (_, rest) => compare_with_spaces(rest).reverse(),
    })
}

/// Compares `rest` with a string of spaces of the same length.
fn compare_with_spaces(rest: &[u8]) -> Ordering {
    rest.iter().find(|byte| **byte != b' ').map_or(Ordering::Equal, |byte| byte.cmp(&b' '))
}

/// The type in SQL, for messages.
impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyType::Integer { min, .. } if *min == YEAR_MIN => write!(f, "YEAR"),
            KeyType::Integer { min, max } => write!(f, "integer from {min} to {max}"),
            KeyType::Decimal { precision, scale, unsigned } => {
                let unsigned = if *unsigned { " UNSIGNED" } else { "" };
                write!(f, "DECIMAL({precision},{scale}){unsigned}")
            }
            KeyType::Text { chars_max, padded_char: true, .. } => write!(f, "CHAR({chars_max})"),
            KeyType::Text { chars_max, padded_char: false, .. } => {
                write!(f, "VARCHAR({chars_max})")
            }
            KeyType::Binary { bytes_max, fixed: true } => write!(f, "BINARY({bytes_max})"),
            KeyType::Binary { bytes_max, fixed: false } => write!(f, "VARBINARY({bytes_max})"),
            KeyType::Date => write!(f, "DATE"),
            KeyType::DateTime { fsp } => write!(f, "DATETIME({fsp})"),
            KeyType::Time { fsp } => write!(f, "TIME({fsp})"),
            KeyType::Uuid => write!(f, "UUID"),
            KeyType::Enum(_, values) => write!(f, "ENUM({})", values.join(",")),
            KeyType::Timestamp(_) => write!(f, "TIMESTAMP"),
            KeyType::Numeric(_, declared) => f.write_str(declared),
            KeyType::Collated(_, CollatedType { collation, chars_max, padded_char }) => {
                let name = if *padded_char { "CHAR" } else { "VARCHAR" };
                write!(f, "{name}({chars_max}) COLLATE {}", collation.name())
            }
        }
    }
}
