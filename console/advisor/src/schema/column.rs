//! A column definition: its type, as far as it decides whether the column can be a shard key, and
//! the attributes that sharding depends on.

use shardline_syntax::ddl::{self, AttributeKind};

/// Longest string column that can be a shard key, in characters.
const KEY_CHARS_MAX: u32 = 1_024;
/// Longest binary column that can be a shard key, in bytes.
const KEY_BYTES_MAX: u32 = 3_072;
/// Most digits of a `DECIMAL` shard key.
const KEY_DIGITS_MAX: u32 = 38;
/// Longest string column that is taken for a code, such as a country or a currency.
const CODE_CHARS_MAX: u32 = 3;
/// Functions that a column default must not call through Shardline.
const SESSION_FUNCTIONS: &str = "USER CURRENT_USER SESSION_USER SYSTEM_USER CURRENT_ROLE \
     CONNECTION_ID NEXTVAL NEXT";
/// Last words of the names of integer and string columns that hold a time.
const TIME_WORDS: [&str; 8] =
    ["at", "clock", "created", "date", "lastchange", "time", "timestamp", "ts"];

#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) family: TypeFamily,
    /// The collation, or else the character set; empty for the table's.
    pub(crate) collation: String,
    /// Whether the type has too few values to fill many shards evenly.
    pub(crate) is_narrow: bool,
    pub(crate) is_not_null: bool,
    pub(crate) is_auto_increment: bool,
    pub(crate) has_on_update: bool,
    /// Whether the default differs each time, as `UUID()` does.
    pub(crate) has_random_default: bool,
    /// The part of the definition that Shardline rejects, if any.
    pub(crate) unsupported: Option<&'static str>,
}

/// Column types. Equal families hash equal values alike, so they can be colocated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum TypeFamily {
    Integer,
    Decimal {
        scale: u32,
    },
    /// `CHAR` and `VARCHAR`, whose collations must agree too.
    Characters,
    /// `BINARY(n)`, or `VARBINARY` without a length.
    Bytes(Option<u32>),
    Uuid,
    /// A date or time type, with its fractional digits.
    Temporal(String, u32),
    Enum,
    /// A type that makes a poor shard key, or none.
    #[default]
    Other,
}

impl Column {
    /// Describes a column of the statement `sql`. Keys among the attributes are left to the caller.
    pub(super) fn of(declared: &ddl::Column, sql: &[u8]) -> Self {
        let mut column = Self { name: declared.name.clone(), ..Self::default() };
        let type_name = &*declared.type_name;
        let number = |at: usize| {
            str::from_utf8(&sql[declared.arguments.get(at)?.clone()]).ok()?.parse().ok()
        };
        column.set_type(type_name, number(0), number(1));
        if matches!(type_name, "nchar" | "nvarchar") {
            column.collation = "utf8mb3".to_owned();
        }
        for attribute in &declared.attributes {
            column.apply(&attribute.kind);
        }
        if column.family == TypeFamily::Characters && column.collation == "binary" {
            let is_fixed = !type_name.contains("varchar");
            column.family = TypeFamily::Bytes(is_fixed.then_some(number(0).unwrap_or(1)));
        }
        column
    }

    fn set_type(&mut self, name: &str, length: Option<u32>, scale: Option<u32>) {
        let size = length.unwrap_or(1);
        (self.family, self.is_narrow) = match name {
            "tinyint" | "bool" | "boolean" | "smallint" | "int1" | "int2" => {
                (TypeFamily::Integer, true)
            }
            "mediumint" | "int" | "integer" | "bigint" | "serial" | "int3" | "int4" | "int8" => {
                (TypeFamily::Integer, false)
            }
            "decimal" | "numeric" | "dec" | "fixed" if size <= KEY_DIGITS_MAX => {
                (TypeFamily::Decimal { scale: scale.unwrap_or(0) }, false)
            }
            "char" | "character" | "varchar" | "nchar" | "nvarchar" if size <= KEY_CHARS_MAX => {
                (TypeFamily::Characters, size <= CODE_CHARS_MAX)
            }
            "binary" | "varbinary" if size <= KEY_BYTES_MAX => {
                (TypeFamily::Bytes((name == "binary").then_some(size)), size <= CODE_CHARS_MAX)
            }
            "uuid" => (TypeFamily::Uuid, false),
            "date" | "datetime" | "timestamp" | "time" | "year" => {
                (TypeFamily::Temporal(name.to_owned(), length.unwrap_or(0)), name == "year")
            }
            "enum" => (TypeFamily::Enum, true),
            _ => (TypeFamily::Other, false),
        };
        (self.is_auto_increment, self.is_not_null) = (name == "serial", name == "serial");
        if name == "year" && length == Some(2) {
            self.unsupported = Some("YEAR(2)");
        }
    }

    fn apply(&mut self, attribute: &AttributeKind) {
        match attribute {
            AttributeKind::NotNull => self.is_not_null = true,
            AttributeKind::AutoIncrement => self.is_auto_increment = true,
            AttributeKind::OnUpdate => self.has_on_update = true,
            AttributeKind::Charset(name) | AttributeKind::Collate(name) => {
                self.collation.clone_from(name)
            }
            AttributeKind::Binary => self.collation.push_str("_bin"),
            AttributeKind::DefaultExpression(words) => {
                let calls =
                    |names: &str| names.split(' ').any(|name| words.iter().any(|it| it == name));
                self.has_random_default = calls("UUID UUID_SHORT SYS_GUID RAND SYSDATE");
                if calls(SESSION_FUNCTIONS) {
                    self.unsupported = Some("DEFAULT");
                }
            }
            _ => {}
        }
    }

    /// Whether a rule can name this column as the shard key.
    pub(crate) fn can_be_key(&self) -> bool {
        let can_be_written = !self.name.contains(',') && self.name.trim() == self.name;
        self.family != TypeFamily::Other && !self.has_on_update && can_be_written
    }

    /// Whether the column holds a time, by its type or its name.
    pub(crate) fn is_time(&self) -> bool {
        let name = self.name.to_lowercase();
        let last = name.trim_end_matches('_').rsplit('_').next().unwrap_or_default();
        matches!(self.family, TypeFamily::Temporal(..)) || TIME_WORDS.contains(&last)
    }
}
