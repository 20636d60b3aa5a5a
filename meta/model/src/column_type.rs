//! Derives a [`KeyType`] from a column definition, or explains why the column cannot be a shard key
//! and what to declare instead.

use crate::{
    catalog::Column,
    collation,
    key::{
        BINARY_BYTES_MAX, CollatedType, DECIMAL_DIGITS_MAX, KeyCollation, KeyType, TEXT_CHARS_MAX,
        YEAR_MIN,
    },
    server_collation::ServerCollation,
    version::{ClusterVersion, Requires},
};
use smallvec::SmallVec;

/// From this version on, a shard key may have a type that [`KeyType::of_column`] refuses.
pub(crate) const ANY_KEY_VERSION: ClusterVersion = ClusterVersion(8);

/// Why a column cannot be a shard key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("column '{column}' cannot be a shard key: {reason}; {fix}")]
pub struct KeyTypeError {
    /// The column name.
    pub column: String,
    /// Why the column is unsuitable.
    pub reason: String,
    /// The suggested remedy.
    pub fix: String,
}

impl KeyType {
    /// Returns the key type that places the rows of a table that is sharded by `column`.
    ///
    /// # Errors
    /// The column's type cannot be a shard key.
    pub fn of_shard_key(column: &Column) -> Result<KeyType, KeyTypeError> {
        KeyType::of_column(column).or_else(|error| {
            let column_type = column.column_type.trim().to_ascii_lowercase();
            let parsed = TypeText::parse(&column_type);
            let length = match parsed.name {
                "tinytext" | "tinyblob" => (1 << 8) - 1,
                "text" | "blob" => (1 << 16) - 1,
                "mediumtext" | "mediumblob" => (1 << 24) - 1,
                "longtext" | "longblob" => u32::MAX,
                _ => parsed.numbers.first().copied().unwrap_or(1),
            };
            let string = |chars_max| string(column.collation.as_deref(), chars_max, false).ok();
            match parsed.name {
                "varchar" => string(length),
                // The limit is in bytes, and a character takes up to 4.
                "tinytext" | "text" | "mediumtext" | "longtext" => string(length / 4),
                "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                    Some(KeyType::Binary { bytes_max: length, fixed: false })
                }
                "float" | "double" | "real" | "decimal" | "numeric" | "bit" | "set" => {
                    Some(KeyType::Numeric(Requires, column.column_type.clone()))
                }
                _ => None,
            }
            .ok_or(error)
        })
    }

    /// Returns the key type of a column, if that describes exactly which values the column stores.
    ///
    /// # Errors
    /// The column has another type.
    pub fn of_column(column: &Column) -> Result<KeyType, KeyTypeError> {
        let refuse = |reason: String, fix: &str| {
            Err(KeyTypeError { column: column.name.clone(), reason, fix: fix.to_owned() })
        };
        let column_type = column.column_type.trim().to_ascii_lowercase();
        let parsed = TypeText::parse(&column_type);
        let unsigned = parsed.has("unsigned") || parsed.has("zerofill");
        match parsed.name {
            "tinyint" => Ok(integer(8, unsigned)),
            "smallint" => Ok(integer(16, unsigned)),
            "mediumint" => Ok(integer(24, unsigned)),
            "int" | "integer" => Ok(integer(32, unsigned)),
            "bigint" => Ok(integer(64, unsigned)),
            "year" if parsed.numbers[..] != [2] => {
                Ok(KeyType::Integer { min: YEAR_MIN, max: 2_155 })
            }
            "decimal" | "numeric" => {
                decimal(&parsed, unsigned).or_else(|(reason, fix)| refuse(reason, fix))
            }
            "char" | "varchar" => text(&parsed, column.collation.as_deref())
                .or_else(|(reason, fix)| refuse(reason, fix)),
            "binary" | "varbinary" => binary(&parsed).or_else(|(reason, fix)| refuse(reason, fix)),
            "date" => Ok(KeyType::Date),
            "datetime" => Ok(KeyType::DateTime { fsp: parsed.fsp() }),
            "time" => Ok(KeyType::Time { fsp: parsed.fsp() }),
            "uuid" => Ok(KeyType::Uuid),
            "timestamp" => Ok(KeyType::Timestamp(Requires)),
            "enum" => Ok(KeyType::Enum(Requires, enum_values(&column.column_type))),
            _ => refuse(format!("its type is {column_type}"), fix_for(parsed.name)),
        }
    }
}

impl Column {
    /// Whether this column stores every value of `other` unchanged, and compares it alike.
    pub fn covers(&self, other: &Column) -> bool {
        // The key of a TIMESTAMP ignores its precision.
        let key =
            |it| KeyType::of_column(it).ok().filter(|it| !matches!(it, KeyType::Timestamp(_)));
        (&self.column_type, &self.collation) == (&other.column_type, &other.collation)
            || key(other).zip(key(self)).is_some_and(|(other, own)| other.fits_into(&own))
    }
}

fn fix_for(type_name: &str) -> &'static str {
    match type_name {
        "inet4" | "inet6" => "declare it VARBINARY(16)",
        _ => "choose a column of a numeric, string, date or time type, or a generated column",
    }
}

/// Returns the values of `enum('a','b')`. Servers double a quote, and escape other characters.
fn enum_values(column_type: &str) -> Vec<String> {
    let mut values = Vec::new();
    let mut rest = column_type.chars().peekable();
    while rest.any(|next| next == '\'') {
        let mut value = String::new();
        while let Some(next) = rest.next() {
            match next {
                '\'' if rest.next_if_eq(&'\'').is_none() => break,
                '\\' => value.extend(rest.next().map(|escaped| match escaped {
                    'n' => '\n',
                    'r' => '\r',
                    '0' => '\0',
                    other => other,
                })),
                other => value.push(other),
            }
        }
        values.push(value);
    }
    values
}

fn integer(bits: u32, unsigned: bool) -> KeyType {
    if unsigned {
        KeyType::Integer { min: 0, max: (1 << bits) - 1 }
    } else {
        KeyType::Integer { min: -(1 << (bits - 1)), max: (1 << (bits - 1)) - 1 }
    }
}

type Refused = (String, &'static str);

fn decimal(parsed: &TypeText<'_>, unsigned: bool) -> Result<KeyType, Refused> {
    let precision = parsed.numbers.first().copied().unwrap_or(10);
    let scale = parsed.numbers.get(1).copied().unwrap_or(0);
    match (u8::try_from(precision), u8::try_from(scale)) {
        (Ok(precision), Ok(scale)) if precision <= DECIMAL_DIGITS_MAX && scale <= precision => {
            Ok(KeyType::Decimal { precision, scale, unsigned })
        }
        _ => Err((
            format!("DECIMAL({precision},{scale}) has more than {DECIMAL_DIGITS_MAX} digits"),
            "declare it with at most 38 digits",
        )),
    }
}

fn text(parsed: &TypeText<'_>, name: Option<&str>) -> Result<KeyType, Refused> {
    let chars_max = parsed.numbers.first().copied().unwrap_or(1);
    if chars_max > TEXT_CHARS_MAX {
        return Err((
            format!("it is longer than {TEXT_CHARS_MAX} characters"),
            "declare it VARCHAR(1024) or shorter",
        ));
    }
    string(name, chars_max, parsed.name == "char")
}

fn string(name: Option<&str>, chars_max: u32, padded_char: bool) -> Result<KeyType, Refused> {
    match name.and_then(collation::of_name) {
        // Servers compare a NO PAD CHAR without padding, but sort it with padding.
        Some((_, KeyCollation::NopadBin)) if padded_char => {}
        Some((charset, collation)) => {
            return Ok(KeyType::Text { charset, collation, chars_max, padded_char });
        }
        None => {}
    }
    let collation = name.and_then(ServerCollation::named);
    let collation =
        collation.ok_or(("its collation is unknown".to_owned(), "add a COLLATE clause"))?;
    Ok(KeyType::Collated(Requires, CollatedType { collation, chars_max, padded_char }))
}

fn binary(parsed: &TypeText<'_>) -> Result<KeyType, Refused> {
    let bytes_max = parsed.numbers.first().copied().unwrap_or(1);
    if bytes_max > BINARY_BYTES_MAX {
        return Err((
            format!("it is longer than {BINARY_BYTES_MAX} bytes"),
            "declare it VARBINARY(3072) or shorter",
        ));
    }
    Ok(KeyType::Binary { bytes_max, fixed: parsed.name == "binary" })
}

/// A parsed `information_schema.columns.column_type` value.
struct TypeText<'a> {
    /// The type name, such as `bigint` or `varchar`.
    name: &'a str,
    /// The parenthesized arguments; empty if they are not numbers.
    numbers: SmallVec<u32, 2>,
    /// Trailing attributes, such as `unsigned zerofill`.
    attributes: &'a str,
}

impl<'a> TypeText<'a> {
    fn parse(text: &'a str) -> TypeText<'a> {
        let end = text.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(text.len());
        let (name, rest) = text.split_at(end);
        let parenthesised = rest.trim_start().strip_prefix('(').and_then(|r| r.split_once(')'));
        let (arguments, attributes) = parenthesised.unwrap_or(("", rest));
        let numbers = arguments
            .split(',')
            .map(|n| n.trim().parse())
            .collect::<Result<_, _>>()
            .unwrap_or_default();
        TypeText { name, numbers, attributes }
    }

    fn has(&self, attribute: &str) -> bool {
        self.attributes.split_ascii_whitespace().any(|word| word == attribute)
    }

    /// Returns the fractional seconds precision.
    fn fsp(&self) -> u8 {
        self.numbers.first().and_then(|n| u8::try_from(*n).ok()).unwrap_or(0).min(6)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::KeyCharset;

    fn column(column_type: &str, collation: Option<&str>) -> Column {
        Column {
            name: "k".to_owned(),
            column_type: column_type.to_owned(),
            collation: collation.map(str::to_owned),
            nullable: false,
            default: None,
            generated: false,
            invisible: false,
        }
    }

    #[test]
    fn accepted_types() {
        let cases = [
            ("tinyint(1)", KeyType::Integer { min: -128, max: 127 }),
            ("int(10) unsigned zerofill", KeyType::Integer { min: 0, max: 4_294_967_295 }),
            ("mediumint", KeyType::Integer { min: -8_388_608, max: 8_388_607 }),
            ("bigint unsigned", KeyType::Integer { min: 0, max: i128::from(u64::MAX) }),
            ("year(4)", KeyType::Integer { min: 1901, max: 2155 }),
            ("decimal(10,2)", KeyType::Decimal { precision: 10, scale: 2, unsigned: false }),
            ("binary(16)", KeyType::Binary { bytes_max: 16, fixed: true }),
            ("varbinary(20)", KeyType::Binary { bytes_max: 20, fixed: false }),
            ("date", KeyType::Date),
            ("datetime(6)", KeyType::DateTime { fsp: 6 }),
            ("time", KeyType::Time { fsp: 0 }),
            ("uuid", KeyType::Uuid),
        ];
        for (text, expected) in cases {
            assert_eq!(KeyType::of_column(&column(text, None)), Ok(expected), "{text}");
        }
        assert_eq!(
            KeyType::of_column(&column("char(3)", Some("utf8_bin"))),
            Ok(KeyType::Text {
                charset: KeyCharset::Utf8mb3,
                collation: KeyCollation::Bin,
                chars_max: 3,
                padded_char: true,
            })
        );
    }

    #[test]
    fn refusals_say_the_fix() {
        let text = |column: &Column| KeyType::of_shard_key(column).unwrap_err().to_string();
        assert!(text(&column("inet6", None)).contains("VARBINARY(16)"));
        assert!(
            KeyType::of_column(&Column { nullable: true, ..column("timestamp", None) }).is_ok()
        );
    }
}
