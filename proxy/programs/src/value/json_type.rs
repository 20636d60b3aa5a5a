//! The SQL types that MySQL's JSON functions tell from those of all literals.

use super::{DataType, Value};
use shardline_codec::{json_opaque, json_timestamp};

/// The binary types, with their codes in the protocol.
const OPAQUE: [(&str, u8); 6] = [
    ("bit", 16),
    ("tinyblob", 249),
    ("mediumblob", 250),
    ("longblob", 251),
    ("blob", 252),
    ("binary", 254),
];
const SPATIAL: [&str; 9] = [
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geomcollection",
    "geometrycollection",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonType {
    Timestamp,
    Geometry,
    Opaque(u8),
}

impl JsonType {
    pub(super) fn of(declared: DataType<'_>) -> Option<Self> {
        let opaque = OPAQUE.into_iter().find(|(name, _)| declared.is(name));
        opaque
            .map(|(_, code)| Self::Opaque(code))
            .or(declared.is("timestamp").then_some(Self::Timestamp))
            .or(declared.is_any(&SPATIAL).then_some(Self::Geometry))
    }

    /// An argument with this type; `None` for NULL and the zero date.
    pub(super) fn sql(self, value: &Value) -> Option<String> {
        match (self, value) {
            (Self::Timestamp, Value::Text(text)) => {
                let is_printed =
                    text.bytes().all(|it| it.is_ascii_digit() || b"-:. ".contains(&it));
                (is_printed && !text.starts_with('0')).then(|| json_timestamp(text))
            }
            (Self::Geometry, Value::Binary(_)) => Some(format!("ST_AsGeoJSON({})", value.sql())),
            (Self::Opaque(code), Value::Binary(bytes)) => json_opaque(code, bytes),
            _ => None,
        }
    }
}
