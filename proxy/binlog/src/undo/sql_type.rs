//! Column types from `information_schema`, and their compatibility with binlog column types.

use crate::column::ColumnType;

/// A column type, with only the detail needed to compare and write values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SqlType {
    /// An integer of 1, 2, 3, 4 or 8 bytes.
    Int {
        /// Storage size in bytes.
        bytes: u8,
        /// Whether the column is `UNSIGNED`.
        unsigned: bool,
    },
    /// `FLOAT`.
    Float,
    /// `DOUBLE`.
    Double,
    /// `DECIMAL`.
    Decimal,
    /// `BIT(n)`.
    Bit,
    /// `YEAR`.
    Year,
    /// `DATE`.
    Date,
    /// `TIME`.
    Time {
        /// Fractional seconds precision, 0 to 6.
        digits: u8,
    },
    /// `DATETIME`.
    DateTime {
        /// Fractional seconds precision, 0 to 6.
        digits: u8,
    },
    /// `TIMESTAMP`.
    Timestamp {
        /// Fractional seconds precision, 0 to 6.
        digits: u8,
    },
    /// `CHAR`, `VARCHAR` and the `TEXT` types.
    Text {
        /// The character set name.
        charset: String,
        /// Whether it is `CHAR`, which stores no trailing spaces.
        is_fixed: bool,
    },
    /// `BINARY(n)`.
    Binary {
        /// The length in bytes.
        length: usize,
    },
    /// `VARBINARY` and the `BLOB` types.
    Bytes,
    /// `ENUM`.
    Enum,
    /// `SET`.
    Set,
    /// MySQL's binary JSON.
    Json,
    /// Any spatial type.
    Geometry,
    /// `VECTOR`.
    Vector,
    /// MariaDB's UUID.
    Uuid,
    /// MariaDB's INET4.
    Inet4,
    /// MariaDB's INET6.
    Inet6,
}

impl SqlType {
    /// Parses the type fields of `information_schema.COLUMNS`; `None` for an unsupported type.
    pub fn from_text(
        data_type: &str,
        column_type: &str,
        charset: &str,
        octets: u64,
        digits: u64,
    ) -> Option<Self> {
        let words = column_type.to_ascii_lowercase();
        let unsigned = words.contains("unsigned") || words.contains("zerofill");
        let int = |bytes| Self::Int { bytes, unsigned };
        let digits = u8::try_from(digits).ok()?;
        Some(match data_type.to_ascii_lowercase().as_str() {
            "tinyint" => int(1),
            "smallint" => int(2),
            "mediumint" => int(3),
            "int" => int(4),
            "bigint" => int(8),
            "float" => Self::Float,
            "double" => Self::Double,
            "decimal" => Self::Decimal,
            "bit" => Self::Bit,
            "year" => Self::Year,
            "date" => Self::Date,
            "time" => Self::Time { digits },
            "datetime" => Self::DateTime { digits },
            "timestamp" => Self::Timestamp { digits },
            "binary" => Self::Binary { length: usize::try_from(octets).ok()? },
            "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Self::Bytes,
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
                let name = |c: char| c.is_ascii_alphanumeric() || c == '_';
                if charset.is_empty() || !charset.chars().all(name) {
                    return None;
                }
                Self::Text {
                    charset: charset.to_owned(),
                    is_fixed: data_type.eq_ignore_ascii_case("char"),
                }
            }
            "enum" => Self::Enum,
            "set" => Self::Set,
            "json" => Self::Json,
            "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
            | "multipolygon" | "geometrycollection" | "geomcollection" => Self::Geometry,
            "vector" => Self::Vector,
            // The older UUID format has a different byte order and a different COLUMN_TYPE.
            "uuid" if words == "uuid" => Self::Uuid,
            "inet4" => Self::Inet4,
            "inet6" => Self::Inet6,
            _ => return None,
        })
    }

    /// The fractional seconds precision of a temporal type, or else 0.
    pub fn precision(&self) -> u8 {
        match self {
            Self::Time { digits } | Self::DateTime { digits } | Self::Timestamp { digits } => {
                *digits
            }
            _ => 0,
        }
    }

    /// Whether the `logged` type is compatible. If not, the table was altered after logging.
    pub(crate) fn fits(&self, logged: ColumnType) -> bool {
        use ColumnType as C;
        match (self, logged) {
            (Self::Int { bytes, .. }, C::Int { bytes: logged }) => *bytes == logged,
            (Self::Time { digits }, C::Time { digits: logged } | C::OldTime { digits: logged })
            | (
                Self::DateTime { digits },
                C::DateTime { digits: logged } | C::OldDateTime { digits: logged },
            )
            | (
                Self::Timestamp { digits },
                C::Timestamp { digits: logged } | C::OldTimestamp { digits: logged },
            ) => *digits == logged,
            (Self::Binary { length }, C::Char { bytes }) => *length == usize::from(bytes),
            (Self::Uuid | Self::Inet6, C::Char { bytes }) => bytes == 16,
            (Self::Inet4, C::Char { bytes }) => bytes == 4,
            (Self::Float, C::Float)
            | (Self::Double, C::Double)
            | (Self::Decimal, C::Decimal { .. })
            | (Self::Bit, C::Bit { .. })
            | (Self::Year, C::Year)
            | (Self::Date, C::Date)
            | (Self::Text { .. }, C::Char { .. } | C::VarChar { .. } | C::Blob { .. })
            | (Self::Bytes, C::VarChar { .. } | C::Blob { .. })
            | (Self::Vector, C::Vector { .. } | C::VarChar { .. })
            | (Self::Enum, C::Enum { .. })
            | (Self::Set, C::Set { .. })
            | (Self::Json, C::Json { .. })
            | (Self::Geometry, C::Geometry { .. }) => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn from_the_servers_words() {
        let of = |data: &str, column: &str| SqlType::from_text(data, column, "utf8mb4", 8, 0);
        assert_eq!(of("INT", "int(10) unsigned"), Some(SqlType::Int { bytes: 4, unsigned: true }));
        assert_eq!(of("binary", "binary(8)"), Some(SqlType::Binary { length: 8 }));
        assert_eq!(of("uuid", "uuid"), Some(SqlType::Uuid));
        assert_eq!(of("uuid", "uuid_old"), None);
        assert_eq!(SqlType::from_text("char", "char(1)", "utf8mb4'", 0, 0), None);
    }

    #[test]
    fn an_altered_column_does_not_fit() {
        let int = SqlType::Int { bytes: 4, unsigned: false };
        assert!(int.fits(ColumnType::Int { bytes: 4 }));
        assert!(!int.fits(ColumnType::Int { bytes: 8 }));
        assert!(!SqlType::Time { digits: 3 }.fits(ColumnType::OldTime { digits: 0 }));
        assert!(!SqlType::Enum.fits(ColumnType::Set { bytes: 1 }));
    }
}
