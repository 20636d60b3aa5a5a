//! Column definitions (ColumnDefinition41), as sent in result sets and prepare responses.

use crate::{
    capability::Capabilities,
    lenenc,
    reader::{DecodeError, Reader},
    value::ColumnType,
};
use bytes::{BufMut, Bytes, BytesMut};

/// The `decimals` value of a column without a fixed number of decimals.
pub const DECIMALS_NOT_FIXED: u8 = 31;

/// Column flag: NULL is not allowed.
pub const NOT_NULL: u16 = 0x0001;
/// Column flag: part of the primary key.
pub const PRIMARY_KEY: u16 = 0x0002;
/// Column flag: unsigned.
pub const UNSIGNED: u16 = 0x0020;
/// Numbers are padded with zeros to the display length.
pub const ZEROFILL: u16 = 0x0040;
/// Column flag: binary collation.
pub const BINARY: u16 = 0x0080;
/// Column flag: numeric, which clients use for alignment.
pub const NUM: u16 = 0x8000;

/// Maximum number of columns in a result set. A select list may exceed a table's limit of 4,096.
pub const COLUMNS_MAX: usize = 65_535;

/// The metadata of one result column. String fields are slices of the received packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDefinition {
    /// The database name; empty for expressions.
    pub schema: Bytes,
    /// The table name or alias.
    pub table: Bytes,
    /// The original table name.
    pub org_table: Bytes,
    /// Column name or alias.
    pub name: Bytes,
    /// The original column name.
    pub org_name: Bytes,
    /// The collation id.
    pub charset: u16,
    /// Display length in bytes.
    pub length: u32,
    /// The column type.
    pub kind: ColumnType,
    /// The column flags, such as [`NOT_NULL`].
    pub flags: u16,
    /// Digits after the point; 0x1f for floating-point values, 0x27 for other dynamic values.
    pub decimals: u8,
    /// MariaDB's raw extended type information; `None` without `EXTENDED_METADATA`.
    pub extended: Option<Bytes>,
    /// The default value, only in COM_FIELD_LIST responses. `Some(None)` is SQL NULL.
    pub default: Option<Option<Bytes>>,
}

/// Size in bytes of the fixed-length fields that end a definition, excluding their length prefix.
const FIXED_BYTES: usize = 0x0c;
/// The collation id of utf8mb4_general_ci.
pub const UTF8MB4_GENERAL_CI: u16 = 45;
/// The collation id of binary strings and numbers.
pub const BINARY_CHARSET: u16 = 63;

impl ColumnDefinition {
    /// Creates a string column for a result set that the proxy generates.
    pub fn text(name: impl Into<String>, length: u32) -> Self {
        Self {
            schema: Bytes::new(),
            table: Bytes::new(),
            org_table: Bytes::new(),
            name: Bytes::from(name.into()),
            org_name: Bytes::new(),
            charset: UTF8MB4_GENERAL_CI,
            length,
            kind: ColumnType::VarString,
            flags: 0,
            decimals: 0x27,
            extended: None,
            default: None,
        }
    }

    /// Creates a BIGINT column for a result set that the proxy generates.
    pub fn integer(name: impl Into<String>, unsigned: bool) -> Self {
        let flags = if unsigned { BINARY | NUM | UNSIGNED } else { BINARY | NUM };
        Self {
            charset: BINARY_CHARSET,
            kind: ColumnType::LongLong,
            flags,
            decimals: 0,
            ..Self::text(name, 21)
        }
    }

    /// Whether the column has the `UNSIGNED` flag.
    pub fn unsigned(&self) -> bool {
        self.flags & UNSIGNED != 0
    }

    /// Appends the payload, adding or removing extended metadata to match `capabilities`.
    pub fn encode_for(&self, capabilities: Capabilities, out: &mut BytesMut) {
        let wanted = capabilities.contains(Capabilities::EXTENDED_METADATA);
        if wanted == self.extended.is_some() {
            return self.encode(out);
        }
        Self { extended: wanted.then(Bytes::new), ..self.clone() }.encode(out);
    }

    /// Appends the payload.
    pub fn encode(&self, out: &mut BytesMut) {
        lenenc::put_bytes(out, b"def");
        for text in [&self.schema, &self.table, &self.org_table, &self.name, &self.org_name] {
            lenenc::put_bytes(out, text);
        }
        if let Some(extended) = &self.extended {
            lenenc::put_bytes(out, extended);
        }
        out.put_u8(0x0c);
        out.put_u16_le(self.charset);
        out.put_u32_le(self.length);
        out.put_u8(self.kind as u8);
        out.put_u16_le(self.flags);
        out.put_u8(self.decimals);
        out.put_u16_le(0);
        match &self.default {
            None => {}
            Some(None) => out.put_u8(0xfb),
            Some(Some(text)) => lenenc::put_bytes(out, text),
        }
    }

    /// Decodes a payload. String fields share its memory.
    pub fn decode(payload: &Bytes) -> Result<Self, DecodeError> {
        Self::decode_as(payload, true)
    }

    /// Decodes a payload from a connection without `EXTENDED_METADATA`. [`Self::decode`] would take
    /// a default of 12 bytes for a sign of it.
    pub fn decode_plain(payload: &Bytes) -> Result<Self, DecodeError> {
        Self::decode_as(payload, false)
    }

    fn decode_as(payload: &Bytes, may_be_extended: bool) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(payload);
        reader.lenenc_bytes("catalog")?;
        let mut text = |field| reader.lenenc_bytes(field).map(|text| payload.slice_ref(text));
        let schema = text("schema")?;
        let table = text("table")?;
        let org_table = text("original table")?;
        let name = text("column name")?;
        let org_name = text("original column name")?;
        // MariaDB's extended metadata precedes the fixed-length fields.
        let is_end = |mut reader: Reader<'_>| {
            let rest = reader.rest();
            rest.len() == 1 + FIXED_BYTES && rest[0] == 0x0c
        };
        let mut behind = reader;
        let added = behind.lenenc_bytes("extended metadata").ok();
        let extended = added.filter(|_| may_be_extended && !is_end(reader) && is_end(behind));
        if extended.is_some() {
            reader = behind;
        }
        let extended = extended.map(|added| payload.slice_ref(added));
        if reader.lenenc("length of fixed-length fields")? < 0x0c {
            return Err(DecodeError::Invalid { field: "length of fixed-length fields" });
        }
        let charset = reader.u16("charset")?;
        let length = reader.u32("column length")?;
        let kind = ColumnType::from_byte(reader.u8("column type")?)?;
        let flags = reader.u16("column flags")?;
        let decimals = reader.u8("decimals")?;
        reader.u16("filler")?;
        let default = if reader.is_empty() {
            None
        } else {
            Some(reader.lenenc_bytes_or_null("default")?.map(|text| payload.slice_ref(text)))
        };
        Ok(Self {
            schema,
            table,
            org_table,
            name,
            org_name,
            charset,
            length,
            kind,
            flags,
            decimals,
            extended,
            default,
        })
    }
}

/// Decodes the column count that begins a result set.
pub fn decode_count(payload: &[u8]) -> Result<usize, DecodeError> {
    let field = "column count";
    let mut reader = Reader::new(payload);
    let count = reader.lenenc(field)?;
    match usize::try_from(count) {
        Ok(count) if (1..=COLUMNS_MAX).contains(&count) => Ok(count),
        Ok(0) => Err(DecodeError::Invalid { field }),
        Ok(_) | Err(_) => Err(DecodeError::TooLarge { field, limit: COLUMNS_MAX }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_mariadb_adds_is_kept_for_those_who_know_of_it() {
        let both = Capabilities::EXTENDED_METADATA;
        let plain = ColumnDefinition::text("c", 7);
        for added in [&b""[..], b"\x01\x04json", b"\x00\x0alinestring"] {
            let column =
                ColumnDefinition { extended: Some(Bytes::copy_from_slice(added)), ..plain.clone() };
            let mut out = BytesMut::new();
            column.encode_for(both, &mut out);
            assert_eq!(ColumnDefinition::decode(&out.split().freeze()), Ok(column.clone()));
            column.encode_for(Capabilities::NONE, &mut out);
            assert_eq!(ColumnDefinition::decode(&out.split().freeze()), Ok(plain.clone()));
        }
        let mut out = BytesMut::new();
        plain.encode_for(both, &mut out);
        assert_eq!(ColumnDefinition::decode(&out.freeze()).unwrap().extended, Some(Bytes::new()));
    }
}
