//! Zero-copy readers, and writers, for result set rows in the text and binary protocols.

use crate::{
    lenenc,
    reader::{DecodeError, Reader},
    value::{ColumnType, Value},
};
use bytes::{BufMut, BytesMut};

/// Iterates over the values of a text protocol row; `None` is NULL. Stops after an error.
#[derive(Clone, Debug)]
pub struct TextRow<'a> {
    reader: Reader<'a>,
}

impl<'a> TextRow<'a> {
    /// Creates an iterator over the row in `payload`.
    pub fn new(payload: &'a [u8]) -> Self {
        Self { reader: Reader::new(payload) }
    }
}

impl<'a> Iterator for TextRow<'a> {
    type Item = Result<Option<&'a [u8]>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.reader.is_empty() {
            return None;
        }
        let value = self.reader.lenenc_bytes_or_null("row value");
        if value.is_err() {
            self.reader.rest();
        }
        Some(value)
    }
}

/// Appends one value of a text row.
pub fn put_text(out: &mut BytesMut, value: Option<&[u8]>) {
    match value {
        None => out.put_u8(0xfb),
        Some(text) => lenenc::put_bytes(out, text),
    }
}

/// The type and signedness of a column in a binary protocol row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BinaryColumn {
    /// The column type.
    pub kind: ColumnType,
    /// Whether integers are unsigned.
    pub unsigned: bool,
}

/// Iterates over the values of a binary protocol row. Stops after an error.
#[derive(Clone, Debug)]
pub struct BinaryRow<'a> {
    columns: &'a [BinaryColumn],
    nulls: &'a [u8],
    reader: Reader<'a>,
    position: usize,
}

/// Bit offset of the first column in a binary row's NULL bitmap.
const NULL_BITS_OFFSET: usize = 2;

impl<'a> BinaryRow<'a> {
    /// Creates an iterator over the row in `payload`, whose types are given by `columns`.
    pub fn new(payload: &'a [u8], columns: &'a [BinaryColumn]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("binary row header")? != 0 {
            return Err(DecodeError::Invalid { field: "binary row header" });
        }
        let nulls = reader.bytes((columns.len() + NULL_BITS_OFFSET).div_ceil(8), "null bitmap")?;
        Ok(Self { columns, nulls, reader, position: 0 })
    }
}

impl<'a> Iterator for BinaryRow<'a> {
    type Item = Result<Value<'a>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        let column = self.columns.get(self.position)?;
        let bit = self.position + NULL_BITS_OFFSET;
        self.position += 1;
        if self.nulls[bit / 8] & (1 << (bit % 8)) != 0 {
            return Some(Ok(Value::Null));
        }
        let value = Value::decode(&mut self.reader, column.kind, column.unsigned);
        if value.is_err() {
            self.position = self.columns.len();
        }
        Some(value)
    }
}

/// Appends a binary row. `values` has one value for each column; a missing one is NULL.
pub fn put_binary(
    out: &mut BytesMut,
    columns: &[BinaryColumn],
    values: &[Value<'_>],
) -> Result<(), DecodeError> {
    out.put_u8(0);
    let bitmap = out.len();
    out.put_bytes(0, (columns.len() + NULL_BITS_OFFSET).div_ceil(8));
    for (index, column) in columns.iter().enumerate() {
        match values.get(index) {
            None | Some(Value::Null) => {
                let bit = index + NULL_BITS_OFFSET;
                out[bitmap + bit / 8] |= 1 << (bit % 8);
            }
            Some(value) => value.encode(column.kind, out)?,
        }
    }
    Ok(())
}
