//! Splits, narrows and encodes rows events, without converting their values.

use super::{ChangeKind, NO_FOREIGN_KEY_CHECKS, Row, Rows, STATEMENT_END};
use crate::{
    control::Family,
    encode::{bitmap, lenenc},
    error::DecodeError,
    reader::Reader,
    table_map::is_set,
    value,
};
use bytes::Bytes;

/// `RELAXED_UNIQUE_CHECKS_F`.
const RELAXED_UNIQUE_CHECKS: u16 = 4;

/// One image of a row, from which an event can be built again.
#[derive(Clone, Debug)]
pub struct EncodedImage {
    /// Its values.
    pub row: Row,
    present: Vec<u8>,
    data: Bytes,
}

/// The images of one row change.
#[derive(Clone, Debug)]
pub struct EncodedChange {
    /// `None` for an insert.
    pub before: Option<EncodedImage>,
    /// `None` for a delete.
    pub after: Option<EncodedImage>,
}

impl Rows {
    /// Returns the encoded rows that have not been read yet.
    pub fn encoded(&self) -> Bytes {
        self.data.clone().rest()
    }

    /// Returns the change of each row.
    pub fn split(&self) -> Result<Vec<EncodedChange>, DecodeError> {
        let (mut rest, mut changes) = (self.clone(), Vec::new());
        while !rest.data.is_empty() {
            let first = Some(rest.encoded_image(false)?);
            changes.push(match self.change {
                ChangeKind::Insert => EncodedChange { before: None, after: first },
                ChangeKind::Delete => EncodedChange { before: first, after: None },
                ChangeKind::Update => {
                    EncodedChange { before: first, after: Some(rest.encoded_image(true)?) }
                }
            });
        }
        Ok(changes)
    }

    fn encoded_image(&mut self, is_second: bool) -> Result<EncodedImage, DecodeError> {
        let from = self.encoded();
        let row = self.image(is_second)?;
        let data = from.slice(..from.len() - self.data.remaining());
        if data.is_empty() {
            return Err(DecodeError::Invalid { field: "empty row image" });
        }
        let present = if is_second { &self.second } else { &self.first }.clone();
        Ok(EncodedImage { row, present, data })
    }

    /// Returns an event of the same table with one change; `None` if that has no image.
    pub fn with_change(&self, EncodedChange { before, after }: EncodedChange) -> Option<Self> {
        let (change, first, second, data) = match (before, after) {
            (None, None) => return None,
            (None, Some(new)) => (ChangeKind::Insert, new.present, Vec::new(), new.data),
            (Some(old), None) => (ChangeKind::Delete, old.present, Vec::new(), old.data),
            (Some(old), Some(new)) => {
                (ChangeKind::Update, old.present, new.present, [old.data, new.data].concat().into())
            }
        };
        let (table, flags) = (self.table.clone(), self.flags);
        Some(Self { table, change, flags, first, second, data: Reader::new(data) })
    }

    /// Returns the type code of the event that [`Self::encode`] writes.
    pub fn type_code(&self, family: Family) -> u8 {
        let first = if family == Family::Mariadb { 23 } else { 30 };
        match self.change {
            ChangeKind::Insert => first,
            ChangeKind::Update => first + 1,
            ChangeKind::Delete => first + 2,
        }
    }

    /// Returns the event body from the column count on, uncompressed and without the column
    /// `omitted`. Updates of only that column are left out; `None` if no row remains.
    pub fn encode_rows(&self, omitted: Option<usize>) -> Result<Option<Vec<u8>>, DecodeError> {
        let kept = || (0..self.table.columns.len()).filter(|at| Some(*at) != omitted);
        let mut out = Vec::with_capacity(self.data.remaining() + 2 * self.first.len() + 3);
        lenenc(&mut out, kept().count() as u64);
        let images = [&self.first, &self.second].into_iter().filter(|it| !it.is_empty());
        for present in images.clone() {
            out.extend(bitmap(kept().map(|at| is_set(present, at))));
        }
        let (head, mut data) = (out.len(), self.data.clone());
        let Some(omitted) = omitted else {
            out.extend_from_slice(&data.rest());
            return Ok(Some(out));
        };
        while !data.is_empty() {
            let left = data.remaining();
            let row = images.clone().map(|present| self.image_without(&mut data, present, omitted));
            let row = row.collect::<Result<Vec<_>, _>>()?;
            if data.remaining() == left {
                return Err(DecodeError::Invalid { field: "empty row image" });
            }
            if row.first() != row.get(1) {
                out.extend(row.concat());
            }
        }
        Ok((out.len() > head).then_some(out))
    }

    /// Appends the start of the event body, for a replica that must not check foreign keys.
    pub fn encode_head(&self, family: Family, table_id: u64, is_last: bool, out: &mut Vec<u8>) {
        let flags = self.flags & !(STATEMENT_END | RELAXED_UNIQUE_CHECKS);
        out.extend_from_slice(&table_id.to_le_bytes()[..6]);
        out.extend((flags | NO_FOREIGN_KEY_CHECKS | u16::from(is_last)).to_le_bytes());
        if family == Family::Mysql {
            // The length of the extra data, which includes this field.
            out.extend([2, 0]);
        }
    }

    fn image_without(
        &self,
        data: &mut Reader,
        present: &[u8],
        omitted: usize,
    ) -> Result<Vec<u8>, DecodeError> {
        let columns = self.table.columns.iter().enumerate().filter(|(at, _)| is_set(present, *at));
        let nulls = data.bytes(columns.clone().count().div_ceil(8), "row NULL bitmap")?;
        let (mut kept_nulls, mut values) = (Vec::new(), Vec::new());
        for (taken, (at, column)) in columns.enumerate() {
            let (is_null, from) = (is_set(&nulls, taken), data.clone().rest());
            if !is_null {
                value::decode(data, column)?;
            }
            if at != omitted {
                kept_nulls.push(is_null);
                values.extend_from_slice(&from[..from.len() - data.remaining()]);
            }
        }
        Ok([bitmap(kept_nulls), values].concat())
    }
}
