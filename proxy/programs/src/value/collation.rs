//! The collation of a string variable. It has the coercibility of a column, which neither a literal
//! nor a `COLLATE` clause has.

use super::{DataType, Storage, Value, charset};
use shardline_codec::{is_utf8, push_hex};
use shardline_model::catalog::Column;
use shardline_router::procedure::{Charset, VariableType};

/// The collations of MySQL that `CONVERT` gives, besides those of Chinese, Japanese and Korean.
const MYSQL_DEFAULTS: [&str; 5] =
    ["binary", "ascii_general_ci", "latin1_swedish_ci", "utf8mb3_general_ci", "utf8mb4_0900_ai_ci"];

/// The name of a collation, or of a character set for its default one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collation(String);

impl Collation {
    /// Returns that of a variable; `None` if it is no string. `database` is the default.
    pub fn of_variable(kind: &VariableType, database: &str, is_mariadb: bool) -> Option<Self> {
        let VariableType::Declared { text, charset, .. } = kind else { return None };
        let name = match charset {
            Charset::None if is_mariadb && DataType::of(text).storage() == Storage::Json => {
                "utf8mb4_bin"
            }
            Charset::None => has_bytes(text).then_some("binary")?,
            Charset::Database => Some(database).filter(|it| !it.is_empty())?,
            Charset::DatabaseBinary => {
                let (charset, _) = database.split_once('_')?;
                return Some(Self(format!("{charset}_bin")));
            }
            Charset::DatabaseDefault => database.split_once('_')?.0,
            Charset::Written { charset, collation } => collation.as_ref().or(charset.as_ref())?,
        };
        Some(Self::named(name))
    }

    /// The collation of this name, in any letter case.
    pub fn named(name: &str) -> Self {
        Self(name.to_ascii_lowercase())
    }

    fn of_column(column: &Column) -> Option<Self> {
        let binary = || has_bytes(&column.column_type).then(|| "binary".to_owned());
        column.collation.clone().or_else(binary).map(Self)
    }

    /// Its name; `None` for the default of a character set.
    pub fn name(&self) -> Option<&str> {
        (self.0.contains('_') || self.is_binary()).then_some(&self.0)
    }

    /// Whether its strings are bytes.
    pub fn is_binary(&self) -> bool {
        self.0 == "binary"
    }

    /// Whether a literal has the bytes of its strings.
    pub fn has_literal_bytes(&self) -> bool {
        self.is_binary() || is_utf8(self.charset())
    }

    fn charset(&self) -> &str {
        self.0.split('_').next().unwrap_or_default()
    }

    /// Whether a comparison with the column needs more than a literal, which takes the column's collation.
    pub fn prevails_over(&self, column: &Column) -> bool {
        let Some(other) = Self::of_column(column) else { return false };
        if other.is_binary() {
            return !self.has_literal_bytes();
        }
        if self.rank() == other.rank() && (self.rank() > 0 || self.charset() == other.charset()) {
            return self.0.ends_with("_bin") && !other.0.ends_with("_bin");
        }
        self.rank() > other.rank()
    }

    /// A server converts both operands to the character set with the higher rank.
    fn rank(&self) -> u8 {
        match self.charset() {
            "binary" => 4,
            "utf8mb4" => 3,
            "utf8" | "utf8mb3" => 2,
            "ucs2" | "utf16" | "utf16le" | "utf32" => 1,
            _ => 0,
        }
    }

    /// Returns an expression with this collation and a variable's coercibility; `None` if the server has
    /// none. `connection` is `collation_connection`.
    pub fn implicit(&self, value: &Value, is_mariadb: bool, connection: &str) -> Option<String> {
        let charset = self.charset();
        let bytes = match value.printed() {
            Value::Text(text) => charset::encode(charset, text)?,
            Value::Binary(bytes) => bytes.clone(),
            Value::Encoded { charset: own, bytes } if *own == charset || bytes.is_empty() => {
                bytes.clone()
            }
            _ => return None,
        };
        let mut literal = Vec::new();
        push_hex(&mut literal, charset, &bytes);
        let literal = String::from_utf8(literal).ok()?;

        if is_mariadb {
            let named = self.name().filter(|_| !self.is_binary());
            let clause = named.map(|it| format!(" COLLATE {it}")).unwrap_or_default();
            Some(format!("NAME_CONST('v',{literal}{clause})"))
        } else if self.name().is_none_or(|it| MYSQL_DEFAULTS.contains(&it) || is_asian(it)) {
            Some(format!("CONVERT({literal} USING {charset})"))
        } else if self.0 == connection {
            Some(format!("CAST({literal} AS CHAR)"))
        } else {
            (self.0 == format!("{charset}_bin"))
                .then(|| format!("CAST({literal} AS CHAR CHARACTER SET {charset} BINARY)"))
        }
    }
}

fn has_bytes(declared: &str) -> bool {
    matches!(DataType::of(declared).storage(), Storage::Binary | Storage::Varbinary)
}

fn is_asian(collation: &str) -> bool {
    ["_chinese_ci", "_japanese_ci", "_korean_ci"].iter().any(|it| collation.ends_with(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_family_gets_an_expression_with_implicit_coercibility() {
        let implicit = |name: &str, is_mariadb: bool| {
            let value = Value::Text("é".into());
            Collation::named(name).implicit(&value, is_mariadb, "utf8mb4_general_ci")
        };
        for (name, is_mariadb, expected) in [
            ("latin1_bin", true, Some("NAME_CONST('v',_latin1 x'e9' COLLATE latin1_bin)")),
            ("utf16", true, Some("NAME_CONST('v',_utf16 x'00e9')")),
            ("latin1_swedish_ci", false, Some("CONVERT(_latin1 x'e9' USING latin1)")),
            ("utf8mb4_general_ci", false, Some("CAST(_utf8mb4 x'c3a9' AS CHAR)")),
            ("utf8mb4_unicode_ci", false, None),
            ("koi8r_bin", true, None),
        ] {
            assert_eq!(implicit(name, is_mariadb).as_deref(), expected, "{name}");
        }
    }
}
