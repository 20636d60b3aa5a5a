//! Adding a spatial NOT NULL column gives the existing rows an empty value, which no literal
//! denotes. MariaDB stores it again when `INSERT IGNORE` writes NULL to such a column. If the
//! column has become nullable since, a copy gets NULL, as spatial functions do from the empty value.

use shardline_binlog::undo::SqlType;

/// Whether a column's empty values must be written in that way.
pub(crate) fn may_occur(type_name: &str) -> bool {
    SqlType::from_text(type_name, type_name, "", 0, 0) == Some(SqlType::Geometry)
}
