//! Adding a spatial NOT NULL column gives the existing rows an empty value, which no literal
//! denotes. MariaDB stores it again when `INSERT IGNORE` writes NULL to such a column.

use shardline_binlog::undo::SqlType;

/// Whether a column's empty values must be written in that way.
pub(crate) fn may_occur(type_name: &str, is_nullable: bool) -> bool {
    !is_nullable && SqlType::from_text(type_name, type_name, "", 0, 0) == Some(SqlType::Geometry)
}
