//! Splits, narrows and encodes rows events, without converting their values.

use super::{ChangeKind, NO_FOREIGN_KEY_CHECKS, RowImages, Rows, STATEMENT_END};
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

impl Rows {
    /// Returns the encoded rows that have not been read yet.
    pub fn encoded(&self) -> Bytes {
        self.data.clone().rest()
    }

    /// Returns each row, with an event that holds only that row.
    pub fn split(&self) -> Result<Vec<(RowImages, Rows)>, DecodeError> {
        let (mut rest, mut rows) = (self.clone(), Vec::new());
        while !rest.data.is_empty() {
            let from = rest.encoded();
            let images = rest.images()?;
            let data = Reader::new(from.slice(..from.len() - rest.data.remaining()));
            rows.push((images, Rows { data, ..self.clone() }));
        }
        Ok(rows)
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
