//! Query attributes: named values that MySQL clients send alongside a statement. They are stripped
//! from the command here, so that later stages need not handle them.
//!
//! Source: "COM_QUERY" and "COM_STMT_EXECUTE" of the MySQL source documentation.

use crate::{
    command::code,
    connection::Payload,
    reader::{DecodeError, Reader},
    statement::{LongData, ParameterType},
    value::{ColumnType, Value},
};
use bytes::{BufMut, BytesMut};

/// `PARAMETER_COUNT_AVAILABLE`: a count is sent even if the statement has no parameters.
const COUNT_AVAILABLE: u8 = 8;
/// Maximum number of values per command, equal to the limit on statement parameters.
const VALUES_MAX: u64 = u16::MAX as u64;
/// Offset of the flags in COM_STMT_EXECUTE, and the length of its fixed header, in bytes.
const FLAGS: usize = 5;
const EXECUTE_HEAD: usize = 10;

/// The type and name of one value in a command. Only attributes have a non-empty name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedParameterType {
    kind: ParameterType,
    name: Box<str>,
}

/// Query attributes as (name, value) pairs. Values that are not UTF-8 strings are omitted.
pub type QueryAttributes = Vec<(Box<str>, Box<str>)>;

fn count(reader: &mut Reader<'_>) -> Result<usize, DecodeError> {
    let field = "attribute count";
    match reader.lenenc(field)? {
        count @ 0..=VALUES_MAX => Ok(count as usize),
        _ => Err(DecodeError::TooLarge { field, limit: VALUES_MAX as usize }),
    }
}

fn read_named_types(
    reader: &mut Reader<'_>,
    count: usize,
) -> Result<Vec<NamedParameterType>, DecodeError> {
    let mut all = Vec::new();
    for _ in 0..count {
        let [kind, flags] = reader.array("attribute type")?;
        let kind =
            ParameterType { kind: ColumnType::from_byte(kind)?, unsigned: flags & 0x80 != 0 };
        let name = reader.lenenc_bytes("attribute name")?;
        all.push(NamedParameterType { kind, name: String::from_utf8_lossy(name).into() });
    }
    Ok(all)
}

fn is_null(nulls: &[u8], index: usize) -> bool {
    nulls[index / 8] & (1 << (index % 8)) != 0
}

fn text(value: Value<'_>) -> Option<Box<str>> {
    let Value::Bytes(bytes) = value else { return None };
    std::str::from_utf8(bytes).ok().map(Into::into)
}

/// Parses a COM_QUERY with attributes. Returns the offset of the SQL text, and the attributes.
///
/// # Errors
/// The packet is malformed.
pub fn split_query(payload: &[u8]) -> Result<(usize, QueryAttributes), DecodeError> {
    let mut reader = Reader::new(payload);
    reader.u8("command")?;
    let count = count(&mut reader)?;
    if reader.lenenc("parameter set count")? != 1 {
        return Err(DecodeError::Invalid { field: "parameter set count" });
    }
    let mut attributes = Vec::new();
    if count > 0 {
        let nulls = reader.bytes(count.div_ceil(8), "null bitmap")?;
        if reader.u8("new parameters bound flag")? != 1 {
            return Err(DecodeError::Invalid { field: "new parameters bound flag" });
        }
        for (index, NamedParameterType { kind, name }) in
            read_named_types(&mut reader, count)?.into_iter().enumerate()
        {
            if is_null(nulls, index) {
                continue;
            }
            let value = Value::decode(&mut reader, kind.kind, kind.unsigned)?;
            attributes.extend(text(value).map(|value| (name, value)));
        }
    }
    Ok((payload.len() - reader.remaining(), attributes))
}

/// Splits a COM_STMT_EXECUTE into a payload without attributes, and the attributes. `known` holds
/// the types and names of the previous execution, if it had attributes, and is updated.
///
/// # Errors
/// The packet is malformed, or has fewer unnamed values than the statement has `parameters`.
pub fn split_execute(
    payload: &[u8],
    parameters: usize,
    known: &mut Option<Vec<NamedParameterType>>,
    long: &LongData,
) -> Result<(BytesMut, QueryAttributes), DecodeError> {
    let mut reader = Reader::new(payload);
    let mut plain = BytesMut::with_capacity(payload.len());
    plain.put_slice(reader.bytes(EXECUTE_HEAD, "head")?);
    let has_values = parameters > 0 || plain[FLAGS] & COUNT_AVAILABLE != 0;
    plain[FLAGS] &= !COUNT_AVAILABLE;
    let count = if has_values { count(&mut reader)? } else { 0 };
    let mut attributes = Vec::new();
    if count == 0 && parameters == 0 {
        return Ok((plain, attributes));
    }
    let nulls = reader.bytes(count.div_ceil(8), "null bitmap")?;
    let is_new = reader.u8("new parameters bound flag")? == 1;
    if is_new {
        let sent = read_named_types(&mut reader, count)?;
        *known = Some(sent);
    }
    let none_named = |all: &Vec<NamedParameterType>| all.iter().all(|one| one.name.is_empty());
    if count == parameters && known.as_ref().is_none_or(none_named) {
        // No attributes: only the empty names must be removed.
        plain.put_slice(nulls);
        plain.put_u8(is_new.into());
        if let Some(all) = known.take().filter(|_| is_new) {
            all.iter().for_each(|one| put_type(&mut plain, one.kind));
        }
        plain.put_slice(reader.rest());
        return Ok((plain, attributes));
    }
    let all = known.as_deref().unwrap_or_default();
    // Servers ignore surplus values.
    let own = all.iter().filter(|one| one.name.is_empty()).take(parameters);
    if all.len() != count || own.clone().count() != parameters {
        return Err(DecodeError::Invalid { field: "attribute count" });
    }
    if parameters == 0 {
        // Without parameters the plain payload ends here; only attributes remain.
        read_all(&mut reader, all, nulls, long, &mut attributes, |_, _| {})?;
        return Ok((plain, attributes));
    }
    let bitmap = plain.len();
    plain.put_bytes(0, parameters.div_ceil(8));
    plain.put_u8(1);
    own.for_each(|one| put_type(&mut plain, one.kind));
    read_all(&mut reader, all, nulls, long, &mut attributes, |index, value| match value {
        _ if index >= parameters => {}
        Some(bytes) => plain.put_slice(bytes),
        None => plain[bitmap + index / 8] |= 1 << (index % 8),
    })?;
    Ok((plain, attributes))
}

/// Reads all values. Collects attributes and passes raw parameters to `parameter` (`None`: NULL).
fn read_all(
    reader: &mut Reader<'_>,
    all: &[NamedParameterType],
    nulls: &[u8],
    long: &LongData,
    attributes: &mut QueryAttributes,
    mut parameter: impl FnMut(usize, Option<&[u8]>),
) -> Result<(), DecodeError> {
    let mut own = 0;
    for (index, NamedParameterType { kind, name }) in all.iter().enumerate() {
        let is_own = name.is_empty();
        let before = *reader;
        let value = if is_own && long.get(own).is_some() {
            Some(None)
        } else if is_null(nulls, index) {
            None
        } else {
            Some(Some(Value::decode(reader, kind.kind, kind.unsigned)?))
        };
        if is_own {
            let length = before.remaining() - reader.remaining();
            let bytes = before.clone().bytes(length, "value")?;
            parameter(own, value.map(|_| bytes));
            own += 1;
        } else if let Some(value) = value.flatten().and_then(text) {
            attributes.push((name.clone(), value));
        }
    }
    Ok(())
}

fn put_type(out: &mut BytesMut, kind: ParameterType) {
    out.put_u8(kind.kind as u8);
    out.put_u8(if kind.unsigned { 0x80 } else { 0 });
}

impl Payload {
    /// Removes the attributes from a COM_QUERY payload and returns them.
    ///
    /// # Errors
    /// See [`split_query`].
    pub fn take_query_attributes(&mut self) -> Result<QueryAttributes, DecodeError> {
        let (start, attributes) = split_query(self)?;
        // The byte before the SQL text becomes the command byte.
        self.skip(start - 1);
        if let Some(first) = self.first_mut() {
            *first = code::QUERY;
        }
        Ok(attributes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        lenenc::put_bytes,
        statement::{Execute, Parameter, encode_execute},
    };

    const TEXT: [u8; 2] = [ColumnType::VarString as u8, 0];

    #[test]
    fn a_query_begins_behind_its_attributes() {
        assert_eq!(split_query(b"\x03\x00\x01SELECT 1").unwrap(), (3, Vec::new()));
        let mut payload = BytesMut::from(&b"\x03\x02\x01\x02\x01"[..]);
        for name in ["traceparent", "nothing"] {
            payload.put_slice(&TEXT);
            put_bytes(&mut payload, name.as_bytes());
        }
        put_bytes(&mut payload, b"00-a");
        payload.put_slice(b"SELECT 2");
        let (start, attributes) = split_query(&payload).unwrap();
        assert_eq!(&payload[start..], b"SELECT 2");
        assert_eq!(attributes, [("traceparent".into(), "00-a".into())]);
        for cut in 0..start {
            assert!(split_query(&payload[..cut]).is_err(), "{cut}");
        }
    }

    /// Builds a COM_STMT_EXECUTE of `? and ?` with 7 and 'b', in the query attributes format.
    fn execution(with_types: bool, attribute: Option<&str>) -> BytesMut {
        let mut payload = BytesMut::from(&b"\x17\x05\0\0\0\x08\x01\0\0\0"[..]);
        payload.put_u8(2 + u8::from(attribute.is_some()));
        payload.put_u8(0);
        payload.put_u8(with_types.into());
        if with_types {
            payload.put_slice(&[ColumnType::Long as u8, 0, 0]);
            if let Some(name) = attribute {
                payload.put_slice(&TEXT);
                put_bytes(&mut payload, name.as_bytes());
            }
            payload.put_slice(&[TEXT[0], 0, 0]);
        }
        payload.put_u32_le(7);
        if attribute.is_some() {
            put_bytes(&mut payload, b"value");
        }
        put_bytes(&mut payload, b"b");
        payload
    }

    #[test]
    fn executions_are_as_without_attributes() {
        let long = LongData::new();
        let number = ParameterType { kind: ColumnType::Long, unsigned: false };
        let text = ParameterType { kind: ColumnType::VarString, unsigned: false };
        let values = [Parameter::Value(Value::Int(7)), Parameter::Value(Value::Bytes(b"b"))];
        let mut expected = BytesMut::new();
        encode_execute(5, 0, &[number, text], &values, &mut expected).unwrap();

        let mut known = None;
        let (plain, none) = split_execute(&execution(true, None), 2, &mut known, &long).unwrap();
        assert_eq!((&plain, none.len(), &known), (&expected, 0, &None));
        let (plain, _) = split_execute(&execution(false, None), 2, &mut known, &long).unwrap();
        let execute = Execute::decode(&plain, 2, Some(&[number, text]), &long).unwrap();
        assert_eq!(execute.values.as_slice(), values);

        // With an attribute, including when its type was sent in an earlier execution.
        for with_types in [true, false] {
            let payload = execution(with_types, Some("name"));
            let (plain, attributes) = split_execute(&payload, 2, &mut known, &long).unwrap();
            assert_eq!(plain, expected);
            assert_eq!(attributes, [("name".into(), "value".into())]);
            for cut in 0..payload.len() {
                let _ = split_execute(&payload[..cut], 2, &mut known.clone(), &long);
            }
        }
        assert!(split_execute(&execution(true, Some("name")), 3, &mut known, &long).is_err());
    }
}
