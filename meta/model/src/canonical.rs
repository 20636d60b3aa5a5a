//! Converts literals to canonical key values, following the server's comparison and assignment
//! rules. A literal that the server would alter (round, clip, pad, parse leniently, or compare as
//! another type) yields [`KeyError::Inexact`]; the caller then scatters or rejects the write.
//!
//! | column \ literal | Integer | Decimal | Float | Text | Bytes | Temporal |
//! |---|---|---|---|---|---|---|
//! | integer | yes | fraction of zeros | whole, below 2^53 | canonical; compared below 2^53 | - | - |
//! | YEAR | four digits | - | - | four digits | - | - |
//! | DECIMAL | yes | within the scale | whole, below 2^53, 15 digits at most | as Decimal; compared at 15 digits at most | - | - |
//! | text | stored | - | - | yes | - | - |
//! | binary | stored | - | - | yes | yes | - |
//! | temporal | `YYYYMMDD[hhmmss]` | - | - | strict | - | strict |
//! | UUID | - | - | - | 32 hex digits, standard hyphens or none | 16 bytes | - |
//! | ENUM | a position | - | - | a value, as declared | - | - |

use crate::{
    collation,
    key::{
        CollatedType, KeyCollation, KeyError, KeyPart, KeyType, KeyUse, Literal, TEXT_CHARS_MAX,
        YEAR_MIN,
    },
    temporal, uuid,
};
use std::borrow::Cow;

/// Every integer below this is exactly representable as a double.
const DOUBLE_EXACT: i128 = 1 << 53;
/// Distinct decimals of up to this many digits convert to distinct doubles.
const DOUBLE_DIGITS: u8 = 15;
/// Integer literals are integers in this range and DECIMAL beyond it.
const INTEGER_LITERALS: std::ops::RangeInclusive<i128> = (i64::MIN as i128)..=(u64::MAX as i128);

impl KeyType {
    /// Returns the canonical value of `literal` in a column of this type.
    ///
    /// For [`KeyUse::Compare`] the value may be outside the column's range. It then matches no row
    /// but still sorts correctly.
    ///
    /// # Errors
    /// [`KeyError::Null`] for NULL; [`KeyError::Inexact`] if the server would alter the value.
    pub fn canonical(&self, literal: &Literal<'_>, usage: KeyUse) -> Result<KeyPart, KeyError> {
        if matches!(literal, Literal::Null) {
            return Err(KeyError::Null);
        }
        let part = match self {
            KeyType::Integer { min, max } => integer(literal, usage, *min, *max),
            KeyType::Decimal { precision, scale, .. } => {
                decimal(literal, usage, *precision, *scale)
            }
            KeyType::Text { .. } => self.text(literal, usage),
            KeyType::Collated(_, column) => collated(*column, literal, usage),
            KeyType::Binary { bytes_max, fixed } => binary(literal, usage, *bytes_max, *fixed),
            KeyType::Date | KeyType::DateTime { .. } | KeyType::Time { .. } => {
                self.temporal(literal)
            }
            KeyType::Enum(_, values) => match literal {
                // The error value is empty too, and a member may be declared twice.
                Literal::Text(text)
                    if usage == KeyUse::Compare
                        && (text.is_empty()
                            || values
                                .iter()
                                .filter(|it| it.eq_ignore_ascii_case(text))
                                .count()
                                > 1) =>
                {
                    None
                }
                Literal::Text(text) => {
                    values.iter().position(|value| value == text).map(|at| at + 1)
                }
                Literal::Integer(position) => {
                    usize::try_from(*position).ok().filter(|at| (1..=values.len()).contains(at))
                }
                _ => None,
            }
            .map(|position| KeyPart::Integer(position as i128)),
            KeyType::Timestamp(_) | KeyType::Numeric(..) => None,
            KeyType::Uuid => match literal {
                Literal::Text(text) => uuid::parse(text).map(|bytes| KeyPart::Bytes(bytes.into())),
                Literal::Bytes(bytes) => {
                    (bytes.len() == uuid::BYTES).then(|| KeyPart::Bytes(bytes.to_vec()))
                }
                _ => None,
            },
        };
        let fits = |part: &KeyPart| usage == KeyUse::Compare || self.holds(part);
        part.filter(fits).ok_or_else(|| KeyError::Inexact {
            value: literal.to_string(),
            column_type: self.to_string(),
        })
    }

    /// Returns the key of a stored DATE or DATETIME, as a server prints it, even if it is no valid date.
    pub fn canonical_stored_date(&self, text: &str) -> Option<KeyPart> {
        matches!(self, KeyType::Date | KeyType::DateTime { .. })
            .then(|| temporal::parse_stored(text).map(KeyPart::Temporal))?
    }

    /// Returns the canonical value of a literal that does not come from a session, such as a range
    /// bound. A TIMESTAMP is in UTC or Unix time.
    ///
    /// # Errors
    /// As for [`KeyType::canonical`].
    pub fn canonical_in_utc(&self, literal: &Literal<'_>) -> Result<KeyPart, KeyError> {
        let number = match (self, literal) {
            (
                KeyType::Timestamp(_) | KeyType::Enum(..) | KeyType::Numeric(..),
                Literal::Integer(number),
            ) => Some(*number),
            (KeyType::Timestamp(_), Literal::Text(text) | Literal::Temporal(text)) => {
                temporal::unix_seconds(text).map(i128::from)
            }
            _ => None,
        };
        let part = number.map(KeyPart::Integer).filter(|part| self.holds(part));
        part.map_or_else(|| self.canonical(literal, KeyUse::Store), Ok)
    }

    fn text(&self, literal: &Literal<'_>, usage: KeyUse) -> Option<KeyPart> {
        let KeyType::Text { charset, collation, chars_max, .. } = self else {
            return None;
        };
        let text = string(literal, usage)?;
        if usage == KeyUse::Store
            && *collation == KeyCollation::NopadBin
            && text.chars().count() > *chars_max as usize
        {
            return None;
        }
        collation::canonical(*charset, *collation, &text).map(KeyPart::Text)
    }

    fn temporal(&self, literal: &Literal<'_>) -> Option<KeyPart> {
        let value = match literal {
            Literal::Text(text) | Literal::Temporal(text) => temporal::parse(self, text),
            Literal::Integer(value) => temporal::parse_integer(self, *value),
            Literal::Null
            | Literal::Decimal(_)
            | Literal::Float(_)
            | Literal::Encoded(_)
            | Literal::Bytes(_) => None,
        };
        value.map(KeyPart::Temporal)
    }
}

/// Returns the literal's string value for a CHAR or VARCHAR column.
fn string<'a>(literal: &'a Literal<'_>, usage: KeyUse) -> Option<Cow<'a, str>> {
    match (literal, usage) {
        (Literal::Text(text), _) => Some(Cow::Borrowed(text)),
        // Assignment only: the server compares a string with a number numerically.
        (Literal::Integer(value), KeyUse::Store) if INTEGER_LITERALS.contains(value) => {
            Some(Cow::Owned(value.to_string()))
        }
        _ => None,
    }
}

fn collated(column: CollatedType, literal: &Literal<'_>, usage: KeyUse) -> Option<KeyPart> {
    let written = string(literal, usage)?;
    let text = if column.trims() { written.trim_end_matches(' ') } else { &written };
    // Whether a NO PAD CHAR column matches trailing spaces depends on the query plan.
    let is_ambiguous =
        usage == KeyUse::Compare && !column.collation.pads() && text.len() < written.len();
    if is_ambiguous || text.chars().count() > TEXT_CHARS_MAX as usize {
        return None;
    }
    column.collation.look_up(text).map(KeyPart::from)
}

fn integer(literal: &Literal<'_>, usage: KeyUse, min: i128, max: i128) -> Option<KeyPart> {
    let value = match literal {
        Literal::Integer(value) => *value,
        Literal::Decimal(text) => parse_decimal(text, 0)?,
        Literal::Float(value) => whole_float(*value)?,
        Literal::Text(text) => {
            let value = canonical_integer(text)?;
            let as_double = usage == KeyUse::Compare && value.abs() >= DOUBLE_EXACT;
            (!as_double).then_some(value)?
        }
        Literal::Null | Literal::Encoded(_) | Literal::Bytes(_) | Literal::Temporal(_) => {
            return None;
        }
    };
    if min == YEAR_MIN {
        // 1 or 2 digits denote another year; fractions and doubles vary by server version.
        let exact = matches!(literal, Literal::Integer(_) | Literal::Text(_));
        return (exact && (min..=max).contains(&value)).then_some(KeyPart::Integer(value));
    }
    Some(KeyPart::Integer(value))
}

fn decimal(literal: &Literal<'_>, usage: KeyUse, precision: u8, scale: u8) -> Option<KeyPart> {
    let unit = 10_i128.pow(u32::from(scale));
    let value = match literal {
        Literal::Integer(value) => value.checked_mul(unit)?,
        Literal::Decimal(text) => parse_decimal(text, scale)?,
        Literal::Float(value) if precision <= DOUBLE_DIGITS => {
            whole_float(*value)?.checked_mul(unit)?
        }
        // The server compares a DECIMAL with a string as doubles.
        Literal::Text(text) if usage == KeyUse::Store || precision <= DOUBLE_DIGITS => {
            let value = parse_decimal(text, scale)?;
            let as_double = usage == KeyUse::Compare
                && value.unsigned_abs() >= 10_u128.pow(u32::from(DOUBLE_DIGITS));
            (!as_double).then_some(value)?
        }
        Literal::Null
        | Literal::Float(_)
        | Literal::Text(_)
        | Literal::Encoded(_)
        | Literal::Bytes(_)
        | Literal::Temporal(_) => return None,
    };
    Some(KeyPart::Decimal(value))
}

fn binary(literal: &Literal<'_>, usage: KeyUse, bytes_max: u32, fixed: bool) -> Option<KeyPart> {
    let mut bytes = match (literal, usage) {
        (Literal::Bytes(bytes), _) => bytes.to_vec(),
        (Literal::Text(text), _) => text.as_bytes().to_vec(),
        (Literal::Integer(value), KeyUse::Store) if INTEGER_LITERALS.contains(value) => {
            value.to_string().into_bytes()
        }
        _ => return None,
    };
    let length = bytes_max as usize;
    if fixed && bytes.len() != length {
        // Comparison does not pad. Assignment pads but never truncates.
        if usage == KeyUse::Compare || bytes.len() > length {
            return None;
        }
        bytes.resize(length, 0);
    }
    Some(KeyPart::Bytes(bytes))
}

/// Parses `[-]digits` with no leading zeros, plus sign or spaces.
fn canonical_integer(text: &str) -> Option<i128> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let canonical = match digits.as_bytes() {
        [b'0'] => digits.len() == text.len(),
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if canonical { text.parse().ok() } else { None }
}

/// Parses `[+-][digits][.digits]` as an unscaled integer; `None` if it would need rounding.
fn parse_decimal(text: &str, scale: u8) -> Option<i128> {
    let (negative, digits) = match text.as_bytes() {
        [b'-', ..] => (true, &text[1..]),
        [b'+', ..] => (false, &text[1..]),
        _ => (false, text),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let all_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if whole.len() + fraction.len() == 0 || !all_digits(whole) || !all_digits(fraction) {
        return None;
    }
    let fraction = fraction.trim_end_matches('0');
    let missing = usize::from(scale).checked_sub(fraction.len())?;
    let mut value: i128 = 0;
    for digit in whole.bytes().chain(fraction.bytes()).chain(std::iter::repeat_n(b'0', missing)) {
        value = value.checked_mul(10)?.checked_add(i128::from(digit - b'0'))?;
    }
    Some(if negative { -value } else { value })
}

/// Converts a double if it is a whole number that no other integer rounds to.
fn whole_float(value: f64) -> Option<i128> {
    let exact = value.fract() == 0.0 && value.abs() < DOUBLE_EXACT as f64;
    exact.then_some(value as i128)
}

/// Formats the literal as SQL for messages, truncating long values.
impl std::fmt::Display for Literal<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const SHOWN_MAX: usize = 64;
        match self {
            Literal::Null => write!(f, "NULL"),
            Literal::Integer(value) => write!(f, "{value}"),
            Literal::Decimal(text) => write!(f, "{text}"),
            Literal::Float(value) => write!(f, "{value:e}"),
            Literal::Text(text) | Literal::Temporal(text) => {
                let shown: String = text.chars().take(SHOWN_MAX).collect();
                let dots = if shown.len() < text.len() { "..." } else { "" };
                write!(f, "'{shown}{dots}'")
            }
            Literal::Encoded(bytes) | Literal::Bytes(bytes) => {
                write!(f, "0x")?;
                bytes.iter().take(SHOWN_MAX / 2).try_for_each(|byte| write!(f, "{byte:02X}"))?;
                if bytes.len() > SHOWN_MAX / 2 { write!(f, "...") } else { Ok(()) }
            }
        }
    }
}
