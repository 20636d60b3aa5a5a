//! The SQL that selects, matches and orders rows by a key. Only servers compare keys, so any type
//! and collation works. No I/O.

use data_encoding::HEXLOWER_PERMISSIVE;
use shardline_binlog::literal;
use shardline_codec::{ColumnCodec, Row, set_equals};
use shardline_model::sql::quote_identifier;

/// The literals of a row's key columns.
pub type Key = Vec<String>;

/// Maximum number of keys in one condition.
pub const KEYS_MAX: usize = 400;

/// The keys above one bound, up to and including another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// Empty for the start of the table.
    pub after: Key,
    /// `None` for the end of the table.
    pub until: Option<Key>,
}

/// The columns of a key.
#[derive(Clone, Debug, Default)]
pub struct KeyColumns {
    names: Vec<String>,
    codecs: Vec<ColumnCodec>,
}

impl FromIterator<(String, ColumnCodec)> for KeyColumns {
    fn from_iter<I: IntoIterator<Item = (String, ColumnCodec)>>(columns: I) -> Self {
        // The number that stores a negative zero in a FLOAT column does not compare equal to it.
        let comparable =
            |codec| if codec == ColumnCodec::Float { ColumnCodec::Double } else { codec };
        let (names, codecs) =
            columns.into_iter().map(|(name, codec)| (name, comparable(codec))).unzip();
        Self { names, codecs }
    }
}

impl KeyColumns {
    fn quoted(&self) -> impl Iterator<Item = String> {
        self.names.iter().map(|name| quote_identifier(name))
    }

    /// The list for ORDER BY.
    pub fn order(&self) -> String {
        self.quoted().collect::<Vec<_>>().join(", ")
    }

    /// The expressions that select the key.
    pub fn selected(&self) -> Vec<String> {
        self.quoted().zip(&self.codecs).map(|(name, codec)| codec.select(&name)).collect()
    }

    /// The key of a row that begins with [`KeyColumns::selected`]. The literals are ASCII.
    pub fn literals(&self, row: &[Option<&[u8]>]) -> Key {
        let literals = self.codecs.iter().zip(row).map(|(codec, value)| match (codec, value) {
            (ColumnCodec::String(charset), Some(value)) => literal::text(charset, value),
            _ => String::from_utf8_lossy(&codec.literal(*value)).into_owned(),
        });
        literals.collect()
    }

    /// Like [`KeyColumns::literals`], for a buffered row.
    pub fn of_row(&self, row: &Row) -> Key {
        self.literals(&row.iter().map(Option::as_deref).collect::<Vec<_>>())
    }

    /// The condition that the first columns have these values.
    pub fn equal(&self, key: &[String]) -> String {
        let parts =
            self.quoted().zip(key).enumerate().map(|(at, (name, value))| match self.codecs[at] {
                _ if value == "NULL" => format!("{name} IS NULL"),
                ColumnCodec::Set => set_equals(&name, value),
                _ => format!("{name} = {value}"),
            });
        parts.collect::<Vec<_>>().join(" AND ")
    }

    /// The condition for the rows with one of these keys, of which there is at least one.
    pub fn any_of<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) -> String {
        if self.names.len() == 1 && !self.codecs[0].is_numbered() {
            let values: Vec<&str> = keys.into_iter().map(|key| key[0].as_str()).collect();
            return format!("{} IN ({})", self.order(), values.join(", "));
        }
        let each: Vec<_> = keys.into_iter().map(|key| format!("({})", self.equal(key))).collect();
        format!("({})", each.join(" OR "))
    }

    /// The position, quoted name and character set of each column that has a collation.
    pub(crate) fn texts(&self) -> Vec<(usize, String, &str)> {
        let texts = self.quoted().enumerate().filter_map(|(at, name)| match &self.codecs[at] {
            ColumnCodec::String(charset) if charset != "binary" => {
                Some((at, name, charset.as_str()))
            }
            _ => None,
        });
        texts.collect()
    }

    /// The condition for a range.
    pub fn within(&self, range: &KeyRange) -> String {
        let lower = (!range.after.is_empty()).then(|| self.compare(&range.after, ">", ">"));
        let upper = range.until.as_ref().map(|until| self.compare(until, "<", "<="));
        let both =
            lower.into_iter().chain(upper).reduce(|lower, upper| format!("{lower} AND {upper}"));
        both.unwrap_or_else(|| "TRUE".to_owned())
    }

    /// Servers use no index for a comparison of rows, so it is spelled out.
    fn compare(&self, key: &[String], operator: &str, last_operator: &str) -> String {
        let cases = self.quoted().zip(key).enumerate().map(|(at, (name, value))| {
            let operator = if at + 1 == key.len() { last_operator } else { operator };
            let and = if at == 0 { "" } else { " AND " };
            let name = if self.codecs[at] == ColumnCodec::Set {
                self.codecs[at].select(&name)
            } else {
                name
            };
            format!("{}{and}{name} {operator} {value}", self.equal(&key[..at]))
        });
        format!("({})", cases.collect::<Vec<_>>().join(" OR "))
    }

    /// Formats a key for messages, such as `a=1, b='x'`.
    pub fn describe(&self, key: &[String]) -> String {
        let parts =
            self.names.iter().zip(key).map(|(name, value)| format!("{name}={}", readable(value)));
        parts.collect::<Vec<_>>().join(", ")
    }
}

/// Converts a hexadecimal string literal to a quoted string if it is printable.
pub fn readable(literal: &str) -> String {
    let decode = || {
        let digits = literal.strip_prefix('_')?.split_once(" x'")?.1.strip_suffix('\'')?;
        String::from_utf8(HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?).ok()
    };
    let text = decode().filter(|text| !text.contains(|it: char| it.is_control() || it == '\\'));
    text.map_or_else(|| literal.to_owned(), |text| format!("'{}'", text.replace('\'', "''")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn columns() -> KeyColumns {
        let text = ColumnCodec::String("latin1".into());
        [("a".to_owned(), ColumnCodec::Number), ("b".to_owned(), text)].into_iter().collect()
    }

    #[test]
    fn a_range_of_a_composite_key_is_spelled_out() {
        let key = vec!["1".to_owned(), "2".to_owned()];
        assert_eq!(
            columns().within(&KeyRange { after: key.clone(), until: Some(key) }),
            "(`a` > 1 OR `a` = 1 AND `b` > 2) AND (`a` < 1 OR `a` = 1 AND `b` <= 2)"
        );
        assert_eq!(columns().within(&KeyRange::default()), "TRUE");
    }

    #[test]
    fn keys_are_exact_in_sql_and_readable_in_messages() {
        let key = columns().literals(&[None, Some(b"ab")]);
        assert_eq!(columns().any_of([&key]), "((`a` IS NULL AND `b` = _latin1 x'6162'))");
        assert_eq!(columns().describe(&key), "a=NULL, b='ab'");
        assert_eq!(readable("_binary x'00'"), "_binary x'00'");
    }
}
