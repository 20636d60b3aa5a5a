//! `TABLE_MAP_EVENT`, which describes a table before its rows events: names, column types, and the
//! optional metadata enabled by `binlog_row_metadata`.
//!
//! Source: the comment on `Table_map_log_event` in the server sources.

use crate::{
    column::ColumnType,
    control::Family,
    error::DecodeError,
    reader::{Reader, text},
};
use bytes::Bytes;
use std::sync::Arc;

mod encode;
mod metadata;

/// Maximum number of columns in a table.
pub const COLUMNS_MAX: usize = 4_096;
/// The collation id of binary strings.
pub const BINARY: u32 = 63;

/// A table's structure at the time its rows were logged.
#[derive(Clone, Debug, PartialEq)]
pub struct TableMap {
    /// The table id by which rows events refer to this table map.
    pub id: u64,
    /// The database name.
    pub database: Box<str>,
    /// The table name.
    pub table: Box<str>,
    /// The columns in table order, including hidden ones.
    pub columns: Vec<Column>,
}

/// A table map column. Fields are `None` if they were not logged (`binlog_row_metadata`).
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct Column {
    /// The column type.
    pub kind: ColumnType,
    /// Whether NULL is allowed.
    pub nullable: bool,
    /// Whether the column is unsigned. Numeric columns only.
    pub unsigned: Option<bool>,
    /// The collation id. Character and binary string columns only.
    pub charset: Option<u32>,
    /// The column name.
    pub name: Option<Box<str>>,
    /// The members of an ENUM or SET.
    pub labels: Option<Vec<Bytes>>,
    /// The geometry type code of a spatial column.
    pub geometry: Option<u32>,
    /// The number of dimensions of a `VECTOR` column.
    pub dimensions: Option<u64>,
    /// The column's part in the primary key, if any.
    pub primary: Option<PrimaryKeyPart>,
    /// Whether the column is visible to `SELECT *` (MySQL only).
    pub visible: Option<bool>,
}

/// One key part of a primary key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PrimaryKeyPart {
    /// The zero-based position in the key.
    pub place: usize,
    /// The prefix length in characters or bytes; 0 for the whole column.
    pub prefix: u64,
}

impl Column {
    pub(crate) fn new(kind: ColumnType, nullable: bool) -> Self {
        Self {
            kind,
            nullable,
            unsigned: None,
            charset: None,
            name: None,
            labels: None,
            geometry: None,
            dimensions: None,
            primary: None,
            visible: None,
        }
    }
}

impl TableMap {
    /// Returns `database.table`.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.database, self.table)
    }

    /// Decodes the event body. `id_length` is the size of the table id in bytes.
    pub(crate) fn decode(
        body: Bytes,
        family: Family,
        id_length: usize,
    ) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(body);
        let id = reader.uint(id_length, "table id")?;
        reader.skip(2, "table flags")?;
        let database = name(&mut reader, "database")?;
        let table = name(&mut reader, "table")?;
        let count = reader.lenenc_count("column count")?;
        if count > COLUMNS_MAX {
            return Err(DecodeError::TooLarge { field: "column count", limit: COLUMNS_MAX });
        }
        let kinds = reader.bytes(count, "column types")?;
        let mut metadata = Reader::new(reader.lenenc_bytes("column metadata")?);
        let nullable = reader.bytes(count.div_ceil(8), "nullable columns")?;
        let mut columns = Vec::with_capacity(count);
        for (place, kind) in kinds.iter().enumerate() {
            let found = ColumnType::decode(*kind, &mut metadata)?;
            let decoded = found.ok_or_else(|| DecodeError::UnsupportedColumn {
                table: format!("{database}.{table}"),
                column: place,
                kind: *kind,
            })?;
            columns.push(Column::new(decoded, is_set(&nullable, place)));
        }
        if !metadata.is_empty() {
            return Err(DecodeError::Invalid { field: "column metadata" });
        }
        metadata::read(&mut reader, family, &mut columns)?;

        let mut map = Self { id, database, table, columns };
        // The commit protocol's own tables are read without their definitions.
        if &*map.database == "_shardline" && matches!(&*map.table, "branch" | "gtx") {
            map.set_precisions(|_| 6);
        }
        Ok(map)
    }

    /// Completes the columns in the old temporal format. MariaDB does not log their fractional
    /// seconds precision, which determines the length of a value. `digits_of` gives it by column index.
    pub fn with_precisions(self: Arc<Self>, digits_of: impl Fn(usize) -> u8) -> Arc<Self> {
        let is_incomplete = |mut kind: ColumnType| kind.unlogged_precision().is_some();
        if !self.columns.iter().any(|it| is_incomplete(it.kind)) {
            return self;
        }
        let mut map = Arc::unwrap_or_clone(self);
        map.set_precisions(digits_of);
        Arc::new(map)
    }

    fn set_precisions(&mut self, digits_of: impl Fn(usize) -> u8) {
        for (index, column) in self.columns.iter_mut().enumerate() {
            if let Some(digits) = column.kind.unlogged_precision() {
                *digits = digits_of(index).min(6);
            }
        }
    }
}

/// Whether bit `place` is set. Bits are numbered from the least significant bit of each byte.
pub(crate) fn is_set(bitmap: &[u8], place: usize) -> bool {
    bitmap.get(place / 8).is_some_and(|byte| byte >> (place % 8) & 1 == 1)
}

/// Reads a length-prefixed, NUL-terminated name.
fn name(reader: &mut Reader, field: &'static str) -> Result<Box<str>, DecodeError> {
    let length = usize::from(reader.u8(field)?);
    let name = reader.bytes(length, field)?;
    reader.skip(1, field)?;
    text(&name, field)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `d.t (id INT UNSIGNED, name VARCHAR(20) utf8mb4, e ENUM)` with full metadata.
    pub(crate) fn body() -> Vec<u8> {
        let mut body = vec![7, 0, 0, 0, 0, 0, 1, 0];
        body.extend(b"\x01d\0\x01t\0");
        body.extend([3, 3, 15, 254, 4, 80, 0, 247, 1, 0b110]);
        body.extend([1, 1, 0x80]);
        body.extend([2, 1, 45]);
        body.extend(b"\x04\x0a\x02id\x04name\x01e");
        body.extend(b"\x06\x05\x02\x01a\x01b");
        body.extend([8, 1, 0]);
        body.extend([12, 1, 0b1100_0000]);
        body
    }

    #[test]
    fn reads_all_metadata() {
        let map = TableMap::decode(Bytes::from(body()), Family::Mysql, 6).expect("a table map");
        assert_eq!((map.id, map.full_name().as_str()), (7, "d.t"));
        let [id, name, label] = &map.columns[..] else { panic!("{:?}", map.columns) };
        assert_eq!((id.unsigned, id.nullable), (Some(true), false));
        assert_eq!(id.primary, Some(PrimaryKeyPart { place: 0, prefix: 0 }));
        assert_eq!((name.name.as_deref(), name.charset), (Some("name"), Some(45)));
        assert_eq!(label.labels.as_ref().map(Vec::len), Some(2));
        assert_eq!((name.visible, label.visible), (Some(true), Some(false)));
    }

    #[test]
    fn every_cut_is_an_error_or_lacks_metadata() {
        let body = body();
        let fixed = 24;
        for end in 0..body.len() {
            let map = TableMap::decode(Bytes::copy_from_slice(&body[..end]), Family::Mysql, 6);
            assert!(end >= fixed || map.is_err(), "{end}");
        }
    }

    #[test]
    fn unknown_types_are_named() {
        let mut body = body();
        body[15] = 20;
        let error =
            TableMap::decode(Bytes::from(body), Family::Mysql, 6).expect_err("a typed array");
        assert_eq!(error.to_string(), "column 0 of d.t has unsupported type code 20");
    }
}
