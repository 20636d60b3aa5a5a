//! Encodes a table map, with the optional metadata that its columns have.

use super::{Column, TableMap, metadata};
use crate::{
    column::ColumnType,
    control::Family,
    encode::{bitmap, lenenc, lenenc_bytes},
};

impl TableMap {
    /// Encodes the event body that follows the table id.
    pub fn encode_definition(&self, family: Family) -> Vec<u8> {
        // The flag TM_BIT_LEN_EXACT_F.
        let mut out = vec![1, 0];
        for name in [&self.database, &self.table] {
            out.push(name.len() as u8);
            out.extend_from_slice(name.as_bytes());
            out.push(0);
        }
        lenenc(&mut out, self.columns.len() as u64);
        let mut types = Vec::new();
        out.extend(self.columns.iter().map(|column| encode_type(column.kind, &mut types)));
        lenenc_bytes(&mut out, &types);
        out.extend(bitmap(self.columns.iter().map(|column| column.nullable)));
        for (kind, value) in self.optional_metadata(family) {
            if !value.is_empty() {
                out.push(kind);
                lenenc_bytes(&mut out, &value);
            }
        }
        out
    }

    fn optional_metadata(&self, family: Family) -> [(u8, Vec<u8>); 10] {
        let columns =
            |chosen: fn(&Column) -> bool| self.columns.iter().filter(move |it| chosen(it));
        let numbers = |chosen: fn(&Column) -> bool, of: fn(&Column) -> Option<u64>| {
            let mut out = Vec::new();
            columns(chosen).filter_map(of).for_each(|number| lenenc(&mut out, number));
            out
        };
        let highest_first = |chosen: fn(&Column) -> bool, of: fn(&Column) -> Option<bool>| {
            bitmap(columns(chosen).filter_map(of)).into_iter().map(u8::reverse_bits).collect()
        };
        let labels = |chosen: fn(&Column) -> bool| {
            let mut out = Vec::new();
            for labels in columns(chosen).filter_map(|column| column.labels.as_ref()) {
                lenenc(&mut out, labels.len() as u64);
                labels.iter().for_each(|label| lenenc_bytes(&mut out, label));
            }
            out
        };
        let mut names = Vec::new();
        for name in self.columns.iter().filter_map(|column| column.name.as_ref()) {
            lenenc_bytes(&mut names, name.as_bytes());
        }
        let charset = |column: &Column| column.charset.map(u64::from);
        [
            (1, highest_first(|it| it.kind.is_numeric(), |it| it.unsigned)),
            (3, numbers(metadata::has_charset(family), charset)),
            (7, numbers(|_| true, |it| it.geometry.map(u64::from))),
            (4, names),
            (11, numbers(metadata::is_label, charset)),
            (5, labels(metadata::is_set)),
            (6, labels(metadata::is_enum)),
            (9, self.primary_key()),
            (12, highest_first(|_| true, |it| it.visible)),
            (13, numbers(|_| true, |it| it.dimensions)),
        ]
    }

    fn primary_key(&self) -> Vec<u8> {
        let columns = self.columns.iter().enumerate();
        let mut parts: Vec<_> = columns.filter_map(|(at, it)| Some((it.primary?, at))).collect();
        parts.sort_by_key(|(part, _)| part.place);
        let mut out = Vec::new();
        for (part, at) in parts {
            lenenc(&mut out, at as u64);
            lenenc(&mut out, part.prefix);
        }
        out
    }
}

/// Returns a type's code, and appends its metadata.
fn encode_type(kind: ColumnType, out: &mut Vec<u8>) -> u8 {
    let (code, metadata): (u8, &[u8]) = match kind {
        ColumnType::Int { bytes: 3 } => (9, &[]),
        ColumnType::Int { bytes: 4 } => (3, &[]),
        ColumnType::Int { bytes } => (bytes, &[]),
        ColumnType::Float => (4, &[4]),
        ColumnType::Double => (5, &[8]),
        ColumnType::Decimal { precision, scale } => (246, &[precision, scale]),
        ColumnType::Bit { bits } => (16, &[bits % 8, bits / 8]),
        ColumnType::Year => (13, &[]),
        ColumnType::Date => (10, &[]),
        ColumnType::OldTime { .. } => (11, &[]),
        ColumnType::OldDateTime { .. } => (12, &[]),
        ColumnType::OldTimestamp { .. } => (7, &[]),
        ColumnType::Time { digits } => (19, &[digits]),
        ColumnType::DateTime { digits } => (18, &[digits]),
        ColumnType::Timestamp { digits } => (17, &[digits]),
        ColumnType::Char { bytes } => (254, &[254 ^ ((bytes & 0x300) >> 4) as u8, bytes as u8]),
        ColumnType::VarChar { bytes, compressed } => {
            (if compressed { 141 } else { 15 }, &bytes.to_le_bytes())
        }
        ColumnType::Blob { length_bytes, compressed } => {
            (if compressed { 140 } else { 252 }, &[length_bytes])
        }
        ColumnType::Enum { bytes } => (254, &[247, bytes]),
        ColumnType::Set { bytes } => (254, &[248, bytes]),
        ColumnType::Json { length_bytes } => (245, &[length_bytes]),
        ColumnType::Geometry { length_bytes } => (255, &[length_bytes]),
        ColumnType::Vector { length_bytes } => (242, &[length_bytes]),
    };
    out.extend_from_slice(metadata);
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_table_map_decodes_to_itself() {
        let decode =
            |body: Vec<u8>| TableMap::decode(body.into(), Family::Mysql, 6).expect("a map");
        let mut map = decode(super::super::tests::body());
        let kinds = [
            ColumnType::Char { bytes: 1_020 },
            ColumnType::Blob { length_bytes: 3, compressed: false },
        ];
        let text = map.columns[1].clone();
        map.columns.extend(kinds.map(|kind| Column { kind, ..text.clone() }));
        let body = [&map.id.to_le_bytes()[..6], &map.encode_definition(Family::Mysql)].concat();
        assert_eq!(decode(body), map);
    }
}
