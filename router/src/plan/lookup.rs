//! Lookup keys: values read from one table and sent to the shards as a filter on another.

use super::SemiJoinSource;
use data_encoding::HEXLOWER;
use shardline_model::{
    catalog::ColocationGroup,
    id::ShardId,
    key::{KeyType, KeyUse, Literal},
};
use std::sync::Arc;

/// A semi-join filter: keeps rows whose column equals a value from another scan.
#[derive(Clone, Debug, PartialEq)]
pub struct SemiJoinFilter {
    /// The filtered column's name.
    pub column: String,
    /// The column that supplies the values.
    pub of: SemiJoinSource,
    /// How those values are written.
    pub literal: KeyLiteral,
    /// Set if the filtered column is the table's whole shard key.
    pub owner: Option<KeyOwner>,
    /// Set if a global index has the filtered column as its key.
    pub index: Option<Arc<IndexRoute>>,
    /// The source is a scalar subquery. The filter does not apply if that may return several rows,
    /// because it could hide the error.
    pub is_scalar: bool,
}

/// How a fetched value is written so that it compares like its column, in any session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyLiteral {
    /// An integer or a decimal.
    Number,
    /// A string in this character set.
    Text(String),
    /// A binary string.
    Binary,
    /// A DATE or DATETIME.
    Date,
    /// A TIME, UUID or network address.
    Quoted,
    /// A floating-point number.
    Float,
    /// A string that is compared with a number. Only short integers have a literal.
    Digits,
    /// A TIMESTAMP, as Unix time. It has no literal; see [`timestamp_condition`].
    Timestamp,
}

/// Maps the values of a single-column shard key to their shards.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyOwner {
    /// The table's colocation group.
    pub group: Arc<ColocationGroup>,
    /// The type of the table's key column.
    pub key_type: KeyType,
}

/// Finds the shards that have rows with given values, in a single-column global index.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexRoute {
    /// The index name.
    pub name: String,
    /// The query for shard numbers, up to a condition on the column `k1`.
    pub query: String,
    /// Maps a value to the shard that has its entries.
    pub owner: KeyOwner,
    /// The shards of the index.
    pub shards: Vec<ShardId>,
}

impl KeyLiteral {
    /// Appends `value` as a literal. Returns `None` if some SQL mode would reject it.
    pub fn write(&self, value: &[u8], sql: &mut Vec<u8>) -> Option<()> {
        let plain = || {
            let fits = |byte: &u8| byte.is_ascii_hexdigit() || b"-:. ".contains(byte);
            (!value.is_empty() && value.iter().all(fits)).then_some(value)
        };
        let hex = |charset: &str| format!("_{charset} x'{}'", HEXLOWER.encode(value));
        match self {
            Self::Number => sql.extend_from_slice(plain()?),
            Self::Text(charset) => sql.extend_from_slice(hex(charset).as_bytes()),
            Self::Binary => sql.extend_from_slice(hex("binary").as_bytes()),
            Self::Float => {
                let number: f64 = std::str::from_utf8(value).ok()?.parse().ok()?;
                sql.extend(number.is_finite().then(|| format!("{number:e}"))?.bytes());
            }
            // Servers compare a string with a number as DOUBLE, which has 15 exact digits.
            Self::Digits if value.len() <= 15 && value.iter().all(u8::is_ascii_digit) => {
                sql.extend_from_slice(plain()?)
            }
            Self::Digits | Self::Timestamp => return None,
            Self::Date if !is_valid_date(value) => return None,
            Self::Date | Self::Quoted => sql.extend([b"'", plain()?, b"'"].concat()),
        }
        Some(())
    }

    /// Whether different bytes are always different values. A collation may equate them.
    pub fn is_exact(&self) -> bool {
        !matches!(self, Self::Text(_) | Self::Float | Self::Digits | Self::Timestamp)
    }
}

/// Returns a condition that matches a TIMESTAMP value in any session time zone. Within 3 hours of a
/// daylight saving change, where a local time can be ambiguous, it matches 3 hours on either side.
pub fn timestamp_condition(column: &str, unix_time: &[u8]) -> Option<String> {
    const MARGIN_S: u32 = 10_800;
    let time = std::str::from_utf8(unix_time).ok()?;
    let (seconds, fraction) = time.split_once('.').unwrap_or((time, ""));
    let seconds: u32 = seconds.parse().ok()?;
    let is_inside = (2 * MARGIN_S..i32::MAX as u32 - 2 * MARGIN_S).contains(&seconds);
    if !is_inside || !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let (before, after) = (seconds - MARGIN_S, seconds + MARGIN_S);
    let margin =
        format!("{MARGIN_S}*(FROM_UNIXTIME({after})<>FROM_UNIXTIME({before})+INTERVAL 6 HOUR)");
    Some(format!(
        "{column} BETWEEN FROM_UNIXTIME({time}-{margin}) AND FROM_UNIXTIME({time}+{margin})"
    ))
}

/// Zero dates and dates such as February 30 are stored under some SQL modes only.
pub(super) fn is_valid_date(value: &[u8]) -> bool {
    let date =
        |text: &str| KeyType::Date.canonical(&Literal::Text(text.into()), KeyUse::Store).is_ok();
    value.get(..10).and_then(|text| std::str::from_utf8(text).ok()).is_some_and(date)
}

impl KeyOwner {
    /// Returns the only shard that can have rows with this key value, if that is certain.
    pub fn of(&self, literal: &KeyLiteral, value: &[u8]) -> Option<ShardId> {
        let text = || std::str::from_utf8(value).ok();
        let value = match literal {
            KeyLiteral::Number | KeyLiteral::Digits => match text()?.parse() {
                Ok(number) => Literal::Integer(number),
                Err(_) => Literal::Decimal(text()?.into()),
            },
            KeyLiteral::Text(charset) => {
                let is_ascii = ["latin1", "ascii"].contains(&charset.as_str()) && value.is_ascii();
                Literal::Text(text().filter(|_| is_ascii || charset.starts_with("utf8"))?.into())
            }
            KeyLiteral::Binary => Literal::Bytes(value.into()),
            KeyLiteral::Date | KeyLiteral::Quoted => Literal::Text(text()?.into()),
            KeyLiteral::Float | KeyLiteral::Timestamp => return None,
        };
        let key = self.key_type.canonical(&value, KeyUse::Compare).ok()?;
        self.group.placement.owner(&[key], std::slice::from_ref(&self.key_type))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(literal: &KeyLiteral, value: &str) -> Option<String> {
        let mut sql = Vec::new();
        literal.write(value.as_bytes(), &mut sql)?;
        String::from_utf8(sql).ok()
    }

    #[test]
    fn values_stay_text() {
        assert_eq!(written(&KeyLiteral::Text("latin1".into()), "'").unwrap(), "_latin1 x'27'");
        assert_eq!(written(&KeyLiteral::Number, "-1.50").unwrap(), "-1.50");
        assert_eq!(written(&KeyLiteral::Quoted, "1' OR '1"), None);
        assert_eq!(written(&KeyLiteral::Float, "0.5").unwrap(), "5e-1");
        assert_eq!(written(&KeyLiteral::Digits, "012").unwrap(), "012");
        for inexact in ["", "1e3", "12abc", "9007199254740993"] {
            assert_eq!(written(&KeyLiteral::Digits, inexact), None);
        }
        assert_eq!(timestamp_condition("t", b"1800000000.0)"), None);
    }

    #[test]
    fn only_valid_dates_are_written() {
        assert_eq!(written(&KeyLiteral::Date, "2024-02-29").unwrap(), "'2024-02-29'");
        for invalid in ["0000-00-00", "2024-00-10 10:00:00", "2023-02-30"] {
            assert_eq!(written(&KeyLiteral::Date, invalid), None);
        }
    }
}
