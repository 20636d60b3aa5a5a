//! The SQL with which a server hashes a row. It does not use the codec, so it can disagree with it.

use shardline_binlog::undo::SqlType;
use shardline_codec::definition::TableSchema;
use shardline_model::sql::quote_identifier;

/// Longer strings are hashed on their own: a concatenation may not exceed `max_allowed_packet`.
const INLINE_BYTES_MAX: usize = 512;

/// Returns an expression that is equal only for rows with identical stored columns, barring hash
/// collisions. It uses SHA2 because MySQL has removed MD5.
pub fn row_hash(table: &TableSchema) -> String {
    let values = table.stored_columns().map(|column| {
        let kind = SqlType::from_text(&column.data_type, &column.data_type, "binary", 0, 0);
        let name = quote_identifier(&column.name);
        format!("{name} IS NULL, {}", exact(&name, &kind.unwrap_or(SqlType::Bytes)))
    });
    format!("SHA2(CONCAT_WS(x'2c', {}), 256)", values.collect::<Vec<_>>().join(", "))
}

fn exact(name: &str, kind: &SqlType) -> String {
    match kind {
        // The text of a JSON value does not show the types of its parts.
        SqlType::Json => format!(
            "SHA2(CAST({name} AS CHAR), 256), JSON_TYPE({name}), \
             (SELECT BIT_XOR(CRC32(SHA2(CONCAT(`part number`, JSON_TYPE(`part value`)), 224))) \
             FROM JSON_TABLE(JSON_EXTRACT({name}, '$**.*', '$**[*]'), '$[*]' \
             COLUMNS (`part number` FOR ORDINALITY, `part value` JSON PATH '$')) AS `json parts`)"
        ),
        SqlType::Text { .. } | SqlType::Binary { .. } | SqlType::Bytes => format!(
            "LENGTH({name}), IF(LENGTH({name}) > {INLINE_BYTES_MAX}, SHA2({name}, 256), CAST({name} AS BINARY))"
        ),
        SqlType::Geometry | SqlType::Vector => format!("SHA2({name}, 256)"),
        // A point holds the IEEE 754 bits. As text, MySQL drops digits and MariaDB the sign of zero.
        SqlType::Float | SqlType::Double => format!("HEX(POINT({name}, 0))"),
        SqlType::Bit => format!("CAST({name} AS UNSIGNED)"),
        // The same number is another value if the members differ.
        SqlType::Enum | SqlType::Set => {
            format!("CAST({name} AS UNSIGNED), CAST(CONCAT({name}) AS BINARY)")
        }
        SqlType::Int { .. }
        | SqlType::Decimal
        | SqlType::Year
        | SqlType::Date
        | SqlType::Time { .. }
        | SqlType::DateTime { .. }
        | SqlType::Timestamp { .. }
        | SqlType::Uuid
        | SqlType::Inet4
        | SqlType::Inet6 => format!("CAST({name} AS CHAR)"),
    }
}
