//! Result sets built by the proxy itself, encoded in the text or binary protocol. No I/O.

use bytes::{Bytes, BytesMut};
use data_encoding::HEXUPPER;
use shardline_backend::TextResult;
use shardline_model::pattern;
use shardline_wire::temporal::Time;
use shardline_wire::{
    capability::Capabilities,
    column::ColumnDefinition,
    lenenc,
    response::{EofPacket, OkPacket, encode_rows_end},
    row::{BinaryColumn, put_binary, put_text},
    status::Status,
    temporal::DateTime,
    value::{ColumnType, Value},
};

/// The protocol in which a client reads rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// COM_QUERY.
    Text,
    /// COM_STMT_EXECUTE.
    Binary,
}

/// A result set: every value is text or NULL; integer columns hold decimal digits.
#[derive(Clone, Debug, Default)]
pub struct Table {
    /// The column definitions.
    pub columns: Vec<ColumnDefinition>,
    /// The rows, one value for each column.
    pub rows: Vec<Vec<Option<Vec<u8>>>>,
}

impl From<TextResult> for Table {
    fn from(TextResult { columns, rows }: TextResult) -> Self {
        let row = |row: Vec<Option<Bytes>>| row.into_iter().map(|one| one.map(Vec::from)).collect();
        Table { columns, rows: rows.into_iter().map(row).collect() }
    }
}

impl Table {
    /// Creates an empty table with text columns of these names.
    pub fn of_text(names: &[&str]) -> Self {
        let columns = names.iter().map(|name| ColumnDefinition::text(*name, 1_024)).collect();
        Table { columns, rows: Vec::new() }
    }

    /// Makes the column at `index` an integer column.
    pub fn with_integer(mut self, index: usize) -> Self {
        if let Some(column) = self.columns.get_mut(index) {
            let name = String::from_utf8_lossy(&column.name).into_owned();
            *column = ColumnDefinition::integer(name, true);
        }
        self
    }

    /// Sets the type of the column at `index`.
    pub fn with_kind(mut self, index: usize, kind: ColumnType, unsigned: bool) -> Self {
        if let Some(column) = self.columns.get_mut(index) {
            let name = String::from_utf8_lossy(&column.name).into_owned();
            *column = match kind {
                ColumnType::Long | ColumnType::LongLong | ColumnType::Double => {
                    ColumnDefinition { kind, ..ColumnDefinition::integer(name, unsigned) }
                }
                _ => ColumnDefinition { kind, ..ColumnDefinition::text(name, u32::MAX) },
            };
        }
        self
    }

    /// Adds a row.
    pub fn push<V: Into<Option<String>>>(&mut self, values: impl IntoIterator<Item = V>) {
        let row = values.into_iter().map(|value| value.into().map(String::into_bytes)).collect();
        self.rows.push(row);
    }

    /// Renders the rows as a parenthesized derived table. `text` builds a string literal from hex
    /// digits, which parse the same under every SQL mode.
    pub fn as_derived(&self, text: impl Fn(&str) -> String) -> Vec<u8> {
        let nothing = [vec![None; self.columns.len()]];
        let rows = if self.rows.is_empty() { &nothing[..] } else { &self.rows[..] };
        let select = |(number, row): (usize, &Vec<Option<Vec<u8>>>)| {
            let items = self.columns.iter().zip(row).map(|(column, value)| {
                let mut item = match value {
                    None => b"NULL".to_vec(),
                    Some(digits) if is_number(column.kind) => digits.clone(),
                    Some(bytes) => text(&HEXUPPER.encode(bytes)).into_bytes(),
                };
                if number == 0 {
                    let name: Vec<_> = column.name.split(|byte| *byte == b'`').collect();
                    item.extend([b" AS `", &name.join(&b"``"[..])[..], b"`"].concat());
                }
                item
            });
            items.collect::<Vec<_>>().join(&b", "[..])
        };
        let selects: Vec<_> = rows.iter().enumerate().map(select).collect();
        let end: &[u8] = if self.rows.is_empty() { b" LIMIT 0)" } else { b")" };
        [b"(SELECT ", &selects.join(&b" UNION ALL SELECT "[..])[..], end].concat()
    }

    /// Encodes the whole result set as packet payloads.
    pub fn packets(
        &self,
        protocol: Protocol,
        capabilities: Capabilities,
        status: Status,
    ) -> Vec<Bytes> {
        let mut packets = header_packets(&self.columns, capabilities, status);
        for row in &self.rows {
            let mut out = BytesMut::new();
            self.encode_row(row, protocol, &mut out);
            packets.push(out.freeze());
        }
        let mut out = BytesMut::new();
        encode_rows_end(&OkPacket::with_status(status), capabilities, &mut out);
        packets.push(out.freeze());
        packets
    }

    fn encode_row(&self, row: &[Option<Vec<u8>>], protocol: Protocol, out: &mut BytesMut) {
        match protocol {
            Protocol::Text => row.iter().for_each(|value| put_text(out, value.as_deref())),
            Protocol::Binary => {
                let columns: Vec<_> = self.columns.iter().map(binary_column).collect();
                let values: Vec<_> =
                    row.iter().zip(&columns).map(|(value, column)| typed(value, *column)).collect();
                // Cannot fail: `typed` converted each value to its column's type.
                let encoded = put_binary(out, &columns, &values);
                debug_assert!(encoded.is_ok());
            }
        }
    }
}

/// The column count, the column definitions and, without DEPRECATE_EOF, their EOF.
pub fn header_packets(
    columns: &[ColumnDefinition],
    capabilities: Capabilities,
    status: Status,
) -> Vec<Bytes> {
    let mut packets = Vec::with_capacity(columns.len() + 3);
    let mut out = BytesMut::new();
    lenenc::put_integer(&mut out, columns.len() as u64);
    packets.push(out.split().freeze());
    for column in columns {
        column.encode_for(capabilities, &mut out);
        packets.push(out.split().freeze());
    }
    if !capabilities.deprecate_eof() {
        EofPacket { warnings: 0, status }.encode(&mut out);
        packets.push(out.split().freeze());
    }
    packets
}

fn binary_column(column: &ColumnDefinition) -> BinaryColumn {
    BinaryColumn { kind: column.kind, unsigned: column.unsigned() }
}

fn is_number(kind: ColumnType) -> bool {
    use ColumnType::{Double, Long, LongLong, Short, Tiny};
    matches!(kind, Tiny | Short | Long | LongLong | Double)
}

/// Parses `YYYY-MM-DD HH:MM:SS`, with optional fractional seconds.
fn moment(text: &str) -> Option<DateTime> {
    let part = |at: usize| text.get(at..at + 2)?.parse().ok();
    let micros = format!("{:0<6}", text.get(20..).unwrap_or_default()).parse().ok()?;
    let (year, month, day) = (text.get(..4)?.parse().ok()?, part(5)?, part(8)?);
    Some(DateTime {
        year,
        month,
        day,
        hour: part(11)?,
        minute: part(14)?,
        second: part(17)?,
        micros,
    })
}

/// Parses `[-]H:MM:SS`, with optional fractional seconds.
fn duration(text: &str) -> Option<Time> {
    let (hours, rest) = text.trim_start_matches('-').split_once(':')?;
    let (hours, clock): (u32, _) = (hours.parse().ok()?, moment(&format!("0000-00-00 00:{rest}"))?);
    let DateTime { minute, second, micros, .. } = clock;
    Some(Time {
        negative: text.starts_with('-'),
        days: hours / 24,
        hours: (hours % 24) as u8,
        minutes: minute,
        seconds: second,
        micros,
    })
}

fn typed(value: &Option<Vec<u8>>, column: BinaryColumn) -> Value<'_> {
    let Some(text) = value else { return Value::Null };
    let number = std::str::from_utf8(text).unwrap_or_default();
    if column.kind == ColumnType::Double {
        return number.parse().map_or(Value::Null, Value::Double);
    }
    match column.kind {
        ColumnType::DateTime | ColumnType::Timestamp => {
            return moment(number).map_or(Value::Null, Value::DateTime);
        }
        ColumnType::Date => {
            return moment(&format!("{number} 00:00:00")).map_or(Value::Null, Value::DateTime);
        }
        ColumnType::Float => return number.parse().map_or(Value::Null, Value::Float),
        ColumnType::Time => return duration(number).map_or(Value::Null, Value::Time),
        _ => {}
    }
    if !is_number(column.kind) && !matches!(column.kind, ColumnType::Int24 | ColumnType::Year) {
        return Value::Bytes(text);
    }
    match number.parse::<u64>() {
        Ok(number) => Value::UInt(number),
        Err(_) => number.parse().map_or(Value::Null, Value::Int),
    }
}

/// Whether `name` matches a LIKE pattern of SHOW, ignoring case.
pub fn like(wanted: &str, name: &str) -> bool {
    pattern::matches(&wanted.to_lowercase(), &name.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn like_follows_the_wildcards() {
        for (pattern, name, expected) in [
            ("%", "", true),
            ("a%", "ABC", true),
            ("a_c", "abc", true),
            ("a_c", "ac", false),
            ("%thread%", "Threads_connected", true),
            ("threads\\_c%", "Threads_connected", true),
            ("threads\\_c%", "ThreadsXconnected", false),
            ("", "x", false),
            ("%b%b", "abcb", true),
            ("%b%b", "abc", false),
        ] {
            assert_eq!(like(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn a_table_has_the_same_rows_in_both_protocols() {
        let mut table = Table::of_text(&["Id", "Name"]).with_integer(0);
        table.push([Some("7".to_owned()), None]);
        let text = table.packets(Protocol::Text, Capabilities::CLIENT, Status::AUTOCOMMIT);
        assert_eq!(text.len(), 1 + 2 + 1 + 1);
        assert_eq!(&text[3][..], b"\x017\xfb");
        let binary = table.packets(Protocol::Binary, Capabilities::NONE, Status::AUTOCOMMIT);
        assert_eq!(binary.len(), 1 + 2 + 1 + 1 + 1);
        assert_eq!(&binary[4][..], b"\0\x08\x07\0\0\0\0\0\0\0");
    }
}
