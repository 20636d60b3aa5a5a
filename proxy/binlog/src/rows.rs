//! Rows events: the before and after images of inserted, updated or deleted rows of one table.

mod encode;

pub use encode::{EncodedChange, EncodedImage};

use crate::{
    change_log::{put_sized, take_sized},
    compress,
    error::DecodeError,
    header::RowsKind,
    reader::Reader,
    table_map::{COLUMNS_MAX, TableMap, is_set},
    value::{self, Value},
};
use bytes::Bytes;
use std::sync::Arc;

/// The type of a row change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChangeKind {
    /// The row was inserted.
    Insert,
    /// The row was updated.
    Update,
    /// The row was deleted.
    Delete,
}

/// A row image: one value per table map column, `None` if omitted under `binlog_row_image`.
pub type Row = Vec<Option<Value>>;

/// The before and after images of one row.
#[derive(Clone, Debug, PartialEq)]
pub struct RowImages {
    /// The before image; `None` for inserts.
    pub before: Option<Row>,
    /// The after image; `None` for deletes.
    pub after: Option<Row>,
}

/// A rows event. Iterating over it decodes one row at a time.
#[derive(Clone, Debug)]
pub struct Rows {
    table: Arc<TableMap>,
    change: ChangeKind,
    flags: u16,
    /// Bitmap of the columns present in the first or only image.
    first: Vec<u8>,
    /// Bitmap of the columns present in an update's after image.
    second: Vec<u8>,
    data: Reader,
}

/// The table id of a dummy rows event, which only marks the end of a statement.
const NO_TABLE: u64 = 0xff_ffff;
/// `STMT_END_F`: set on the last rows event of a statement.
const STATEMENT_END: u16 = 1;
/// `NO_FOREIGN_KEY_CHECKS_F`.
const NO_FOREIGN_KEY_CHECKS: u16 = 2;

/// A rows event not yet matched with its table map.
pub(crate) struct RawRows {
    pub(crate) table_id: u64,
    flags: u16,
    body: Reader,
}

impl RawRows {
    pub(crate) fn decode(
        body: Bytes,
        kind: RowsKind,
        id_length: usize,
    ) -> Result<Self, DecodeError> {
        let mut body = Reader::new(body);
        let table_id = body.uint(id_length, "table id")?;
        let flags = body.u16("rows event flags")?;
        if kind.extra {
            let field = "rows event extra data";
            let length = usize::from(body.u16(field)?);
            let length = length.checked_sub(2).ok_or(DecodeError::Invalid { field })?;
            body.skip(length, field)?;
        }
        Ok(Self { table_id, flags, body })
    }

    pub(crate) fn ends_statement(&self) -> bool {
        self.flags & STATEMENT_END != 0
    }

    /// Whether this is a dummy event, with no table and no rows.
    pub(crate) fn is_dummy(&self) -> bool {
        self.table_id == NO_TABLE
    }

    pub(crate) fn of(self, table: Arc<TableMap>, kind: RowsKind) -> Result<Rows, DecodeError> {
        let mut body = self.body;
        let field = "rows event columns";
        let count = usize::try_from(body.lenenc(field)?)
            .ok()
            .filter(|count| *count <= COLUMNS_MAX)
            .ok_or(DecodeError::TooLarge { field, limit: COLUMNS_MAX })?;
        if count != table.columns.len() {
            return Err(DecodeError::Invalid { field });
        }
        let first = body.bytes(count.div_ceil(8), field)?.to_vec();
        let second = match kind.change {
            ChangeKind::Update => body.bytes(count.div_ceil(8), field)?.to_vec(),
            ChangeKind::Insert | ChangeKind::Delete => Vec::new(),
        };
        let data = if kind.compressed {
            Reader::new(compress::decompress_event_rest(&mut body)?)
        } else {
            body
        };
        let rows = Rows { table, change: kind.change, flags: self.flags, first, second, data };
        if rows.data.is_empty() {
            // An image with no columns takes no bytes, so the row count cannot be determined.
            return Err(DecodeError::Invalid { field: "empty row image" });
        }
        Ok(rows)
    }
}

impl Rows {
    /// Returns the table map of the changed table.
    pub fn table(&self) -> &Arc<TableMap> {
        &self.table
    }

    /// Applies [`TableMap::with_precisions`] to the table.
    pub fn with_precisions(self, digits_of: impl Fn(usize) -> u8) -> Self {
        Self { table: self.table.with_precisions(digits_of), ..self }
    }

    /// Returns whether the rows were inserted, updated or deleted.
    pub fn change(&self) -> ChangeKind {
        self.change
    }

    /// Whether this is the last rows event of its statement.
    pub fn ends_statement(&self) -> bool {
        self.flags & STATEMENT_END != 0
    }

    /// Whether the session had `foreign_key_checks` on, so that unlogged cascades took place.
    pub fn checks_foreign_keys(&self) -> bool {
        self.flags & NO_FOREIGN_KEY_CHECKS == 0
    }

    /// Size of the rows that are not decoded yet, in bytes.
    pub fn bytes(&self) -> usize {
        self.data.remaining()
    }

    /// Appends everything but the table, for [`Rows::load`].
    pub(crate) fn store(mut self, out: &mut Vec<u8>) {
        out.push(self.change as u8);
        out.extend(self.flags.to_le_bytes());
        for part in [&self.first[..], &self.second, &self.data.rest()] {
            put_sized(out, part);
        }
    }

    /// Reads what [`Rows::store`] wrote.
    pub(crate) fn load(table: Arc<TableMap>, from: &mut Reader) -> Result<Self, DecodeError> {
        let field = "stored rows";
        let (code, flags) = (from.u8(field)?, from.u16(field)?);
        let mut kinds = [ChangeKind::Insert, ChangeKind::Update, ChangeKind::Delete].into_iter();
        let change =
            kinds.find(|kind| *kind as u8 == code).ok_or(DecodeError::Invalid { field })?;
        let (first, second) = (take_sized(from)?.to_vec(), take_sized(from)?.to_vec());
        Ok(Self { table, change, flags, first, second, data: Reader::new(take_sized(from)?) })
    }

    fn image(&mut self, second: bool) -> Result<Row, DecodeError> {
        let present = if second { &self.second } else { &self.first };
        let count = (0..self.table.columns.len()).filter(|place| is_set(present, *place)).count();
        let nulls = self.data.bytes(count.div_ceil(8), "row NULL bitmap")?;
        let mut row = Vec::with_capacity(self.table.columns.len());
        let mut taken = 0;
        for (place, column) in self.table.columns.iter().enumerate() {
            if !is_set(present, place) {
                row.push(None);
                continue;
            }
            let null = is_set(&nulls, taken);
            taken += 1;
            row.push(Some(match null {
                true => Value::Null,
                false => value::decode(&mut self.data, column)?,
            }));
        }
        Ok(row)
    }

    fn images(&mut self) -> Result<RowImages, DecodeError> {
        let left = self.data.remaining();
        let images = match self.change {
            ChangeKind::Insert => RowImages { before: None, after: Some(self.image(false)?) },
            ChangeKind::Delete => RowImages { before: Some(self.image(false)?), after: None },
            ChangeKind::Update => {
                let before = Some(self.image(false)?);
                RowImages { before, after: Some(self.image(true)?) }
            }
        };
        if self.data.remaining() == left {
            return Err(DecodeError::Invalid { field: "empty row image" });
        }
        Ok(images)
    }
}

/// Decodes one row at a time and stops after the first error.
impl Iterator for Rows {
    type Item = Result<RowImages, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.data.is_empty() {
            return None;
        }
        let images = self.images();
        if images.is_err() {
            self.data.rest();
        }
        Some(images)
    }
}

#[cfg(test)]
mod tests;
