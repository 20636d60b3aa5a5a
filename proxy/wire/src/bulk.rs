//! MariaDB's COM_STMT_BULK_EXECUTE, which runs a prepared statement with many parameter rows.

use crate::{
    command::code,
    reader::{DecodeError, Reader},
    statement::{ParameterType, ParameterTypes, decode_types},
    value::Value,
};
use bytes::{BufMut, BytesMut};
use smallvec::SmallVec;

/// `SEND_TYPES_TO_SERVER`: the packet contains the parameter types.
const TYPES: u16 = 128;

/// The indicator before a parameter's value.
pub const VALUE: u8 = 0;
/// The indicator of a NULL, which no value follows.
pub const NULL: u8 = 1;

/// Appends a payload. In `rows`, each parameter is an indicator and its binary encoding.
pub fn encode(statement_id: u32, types: &[ParameterType], rows: &[u8], out: &mut BytesMut) {
    out.put_u8(code::STMT_BULK_EXECUTE);
    out.put_u32_le(statement_id);
    out.put_u16_le(TYPES);
    for one in types {
        out.put_slice(&[one.kind as u8, if one.unsigned { 0x80 } else { 0 }]);
    }
    out.put_slice(rows);
}

/// One parameter in a row of a bulk execution.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BulkParameter<'a> {
    /// A value, or NULL.
    Value(Value<'a>),
    /// Use the column's default value.
    Default,
    /// Leave the column unchanged, or use its default value in a new row.
    Ignore,
}

/// A decoded COM_STMT_BULK_EXECUTE, whose rows are read one at a time.
#[derive(Clone, Debug)]
pub struct BulkExecute<'a> {
    /// The parameter types, if this packet includes them. Keep them for later executions.
    pub new_types: Option<ParameterTypes>,
    rows: Reader<'a>,
}

impl<'a> BulkExecute<'a> {
    /// Decodes a payload, including the command byte. `parameters` must be at least 1.
    ///
    /// # Errors
    /// The packet is truncated or is a different command.
    pub fn decode(payload: &'a [u8], parameters: usize) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("command")? != code::STMT_BULK_EXECUTE {
            return Err(DecodeError::Invalid { field: "command" });
        }
        reader.u32("statement id")?;
        let flags = reader.u16("flags")?;
        if parameters == 0 {
            return Err(DecodeError::Invalid { field: "parameters" });
        }
        let new_types = match flags & TYPES != 0 {
            true => Some(decode_types(&mut reader, parameters)?),
            false => None,
        };
        Ok(Self { new_types, rows: reader })
    }

    /// Reads the next row; `None` after the last one.
    ///
    /// # Errors
    /// The row is truncated, or has an invalid indicator or value.
    pub fn next_row(
        &mut self,
        types: &[ParameterType],
    ) -> Result<Option<SmallVec<BulkParameter<'a>, 8>>, DecodeError> {
        if self.rows.is_empty() {
            return Ok(None);
        }
        let mut row = SmallVec::with_capacity(types.len());
        for parameter in types {
            row.push(match self.rows.u8("indicator")? {
                VALUE => BulkParameter::Value(Value::decode(
                    &mut self.rows,
                    parameter.kind,
                    parameter.unsigned,
                )?),
                NULL => BulkParameter::Value(Value::Null),
                2 => BulkParameter::Default,
                3 => BulkParameter::Ignore,
                _ => return Err(DecodeError::Invalid { field: "indicator" }),
            });
        }
        Ok(Some(row))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_values_nulls_and_defaults() {
        let mut payload = vec![code::STMT_BULK_EXECUTE, 1, 0, 0, 0, 128, 0];
        payload.extend([3, 0, 253, 0]);
        payload.extend([0, 7, 0, 0, 0, 0, 2, b'a', b'b']);
        payload.extend([1, 2]);
        let mut bulk = BulkExecute::decode(&payload, 2).unwrap();
        let types = bulk.new_types.clone().unwrap();
        let row = bulk.next_row(&types).unwrap().unwrap();
        let wanted = [Value::Int(7), Value::Bytes(b"ab")].map(BulkParameter::Value);
        assert_eq!(row[..], wanted);
        let row = bulk.next_row(&types).unwrap().unwrap();
        assert_eq!(row[..], [BulkParameter::Value(Value::Null), BulkParameter::Default]);
        assert_eq!(bulk.next_row(&types), Ok(None));
        let mut cut = BulkExecute::decode(&payload[..payload.len() - 1], 2).unwrap();
        assert!(cut.next_row(&types).unwrap().is_some() && cut.next_row(&types).is_err());
        assert!(BulkExecute::decode(&payload, 0).is_err());
    }
}
