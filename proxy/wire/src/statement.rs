//! Prepared statements: the COM_STMT_PREPARE response, and COM_STMT_EXECUTE with its parameters.

use crate::{
    command::code,
    reader::{DecodeError, Reader},
    value::{ColumnType, Value},
};
use bytes::{BufMut, BytesMut};
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// COM_STMT_PREPARE_OK, which precedes the parameter and column definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrepareOk {
    /// The statement id on this connection.
    pub statement_id: u32,
    /// Number of result columns; 0 if the statement returns no result set.
    pub columns: u16,
    /// Number of parameter markers (`?`).
    pub parameters: u16,
    /// Number of warnings.
    pub warnings: u16,
}

impl PrepareOk {
    /// Appends the payload.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(0);
        out.put_u32_le(self.statement_id);
        out.put_u16_le(self.columns);
        out.put_u16_le(self.parameters);
        out.put_u8(0);
        out.put_u16_le(self.warnings);
    }

    /// Decodes a payload with header `0x00`.
    pub fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("prepare response status")? != 0 {
            return Err(DecodeError::Invalid { field: "prepare response status" });
        }
        let statement_id = reader.u32("statement id")?;
        let columns = reader.u16("columns")?;
        let parameters = reader.u16("parameters")?;
        reader.u8("filler")?;
        // Servers before 5.0 end here.
        let warnings = if reader.is_empty() { 0 } else { reader.u16("warnings")? };
        Ok(Self { statement_id, columns, parameters, warnings })
    }
}

/// The type of a parameter. It is sent with the first execution and may be omitted later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParameterType {
    /// The column type code.
    pub kind: ColumnType,
    /// Whether integers are unsigned.
    pub unsigned: bool,
}

/// Types of all parameters of a statement.
pub type ParameterTypes = SmallVec<ParameterType, 8>;

/// No cursor: all rows are sent.
pub const CURSOR_NONE: u8 = 0;
/// A read-only cursor: rows are fetched by COM_STMT_FETCH.
pub const CURSOR_READ_ONLY: u8 = 1;

/// A decoded COM_STMT_EXECUTE.
#[derive(Clone, Debug, PartialEq)]
pub struct Execute<'a> {
    /// The prepared statement id.
    pub statement_id: u32,
    /// Cursor flags.
    pub cursor: u8,
    /// The parameter types, if this packet includes them. Keep them for later executions.
    pub new_types: Option<ParameterTypes>,
    /// The values, one for each parameter.
    pub values: SmallVec<Parameter<'a>, 8>,
}

/// A parameter's value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Parameter<'a> {
    /// A value sent in the COM_STMT_EXECUTE packet.
    Value(Value<'a>),
    /// A value sent earlier in COM_STMT_SEND_LONG_DATA packets.
    Long(&'a [u8]),
}

impl<'a> Execute<'a> {
    /// Decodes a payload, including the command byte. `parameters` is the statement's parameter
    /// count, `known` the types from its previous execution, and `long` its accumulated long data.
    pub fn decode(
        payload: &'a [u8],
        parameters: usize,
        known: Option<&[ParameterType]>,
        long: &'a LongData,
    ) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        if reader.u8("command")? != code::STMT_EXECUTE {
            return Err(DecodeError::Invalid { field: "command" });
        }
        let statement_id = reader.u32("statement id")?;
        let cursor = reader.u8("cursor flags")?;
        reader.u32("iterations")?;
        let mut execute = Self { statement_id, cursor, new_types: None, values: SmallVec::new() };
        if parameters == 0 {
            return Ok(execute);
        }
        let nulls = reader.bytes(parameters.div_ceil(8), "null bitmap")?;
        if reader.u8("new parameters bound flag")? == 1 {
            execute.new_types = Some(decode_types(&mut reader, parameters)?);
        }
        let missing = DecodeError::Invalid { field: "parameter types" };
        let types = execute.new_types.as_deref().or(known).ok_or(missing)?;
        if types.len() != parameters {
            return Err(missing);
        }
        let mut values = SmallVec::with_capacity(parameters);
        for (index, parameter) in types.iter().enumerate() {
            let value = if let Some(data) = long.get(index) {
                Parameter::Long(data)
            } else if nulls[index / 8] & (1 << (index % 8)) != 0 {
                Parameter::Value(Value::Null)
            } else {
                let value = Value::decode(&mut reader, parameter.kind, parameter.unsigned)?;
                Parameter::Value(value)
            };
            values.push(value);
        }
        execute.values = values;
        Ok(execute)
    }
}

pub(crate) fn decode_types(
    reader: &mut Reader<'_>,
    parameters: usize,
) -> Result<ParameterTypes, DecodeError> {
    // Check that the bytes are present before allocating.
    let bytes = reader.bytes(parameters * 2, "parameter types")?;
    let (pairs, _) = bytes.as_chunks();
    pairs
        .iter()
        .map(|&[kind, flags]| {
            Ok(ParameterType { kind: ColumnType::from_byte(kind)?, unsigned: flags & 0x80 != 0 })
        })
        .collect()
}

/// Appends a COM_STMT_EXECUTE payload with types and values. `Parameter::Long` values must have
/// been sent before.
pub fn encode_execute(
    statement_id: u32,
    cursor: u8,
    types: &[ParameterType],
    values: &[Parameter<'_>],
    out: &mut BytesMut,
) -> Result<(), DecodeError> {
    if types.len() != values.len() {
        return Err(DecodeError::Invalid { field: "parameter types" });
    }
    out.put_u8(code::STMT_EXECUTE);
    out.put_u32_le(statement_id);
    out.put_u8(cursor);
    out.put_u32_le(1);
    if types.is_empty() {
        return Ok(());
    }
    let bitmap = out.len();
    out.put_bytes(0, types.len().div_ceil(8));
    out.put_u8(1);
    for parameter in types {
        out.put_u8(parameter.kind as u8);
        out.put_u8(if parameter.unsigned { 0x80 } else { 0 });
    }
    for (index, (parameter, value)) in types.iter().zip(values).enumerate() {
        match value {
            Parameter::Long(_) => {}
            Parameter::Value(Value::Null) => out[bitmap + index / 8] |= 1 << (index % 8),
            Parameter::Value(value) => value.encode(parameter.kind, out)?,
        }
    }
    Ok(())
}

/// Size-limited COM_STMT_SEND_LONG_DATA values of one statement, kept until its next execution.
#[derive(Clone, Debug, Default)]
pub struct LongData {
    values: BTreeMap<u16, BytesMut>,
    total: usize,
}

impl LongData {
    /// Creates an empty set of long data.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a chunk to the value of `parameter`, which must be less than the statement's
    /// parameter count, `parameters`. The total over all parameters must not exceed `limit` bytes.
    pub fn append(
        &mut self,
        parameter: u16,
        data: &[u8],
        parameters: u16,
        limit: usize,
    ) -> Result<(), DecodeError> {
        if parameter >= parameters {
            return Err(DecodeError::Invalid { field: "parameter" });
        }
        if self.total.saturating_add(data.len()) > limit {
            return Err(DecodeError::TooLarge { field: "long data", limit });
        }
        self.total += data.len();
        self.values.entry(parameter).or_default().extend_from_slice(data);
        Ok(())
    }

    /// Returns a parameter's long data, if any was received.
    pub fn get(&self, parameter: usize) -> Option<&[u8]> {
        let value = self.values.get(&u16::try_from(parameter).ok()?)?;
        Some(value)
    }

    /// Iterates over the parameter indexes that have long data, with their values.
    pub fn iter(&self) -> impl Iterator<Item = (u16, &[u8])> {
        self.values.iter().map(|(parameter, value)| (*parameter, &value[..]))
    }

    /// Whether no long data was received.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Discards all long data, as after an execution or COM_STMT_RESET.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}
