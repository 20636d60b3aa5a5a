//! Fuzz targets. Each accepts arbitrary bytes and must not panic or allocate out of proportion to
//! its input. A test runs the inputs in `corpus/<entry>/`.

use crate::{
    control::{Checksum, Family},
    decoder::{Decoder, Event, EventBody},
    gtid::mysql::GtidSet,
    json::Json,
    literal,
    table_map::TableMap,
    transaction::{CollectProgress, TransactionCollector},
};
use bytes::{Bytes, BytesMut};

/// A fuzz target.
pub type Entry = fn(&[u8]);

/// All fuzz targets, each with the name of its corpus directory.
pub const ENTRIES: [(&str, Entry); 4] =
    [("stream", stream), ("json", json), ("gtid_set", gtid_set), ("table_map", table_map)];

/// Decodes consecutive events and their rows, as in a binlog file, and collects transactions.
/// Checksums are off until a format description event enables them.
pub fn stream(bytes: &[u8]) {
    let mut rest = Bytes::copy_from_slice(bytes);
    let mut decoder = Decoder::new(Checksum::None);
    let mut collector = TransactionCollector::default();
    while let Some(length) = rest.get(9..13).and_then(|length| length.try_into().ok()) {
        let length = u32::from_le_bytes(length) as usize;
        let event = rest.split_to(length.clamp(13, rest.len()));
        let Ok(event) = decoder.decode(event) else { continue };
        decode_rows(&event);
        match collector.push(event, &|_| true) {
            Ok(CollectProgress::Transaction(transaction)) => {
                assert!(transaction.changes.len() <= 1_000)
            }
            Ok(CollectProgress::None | CollectProgress::File(_)) => {}
            Err(_) => collector = TransactionCollector::default(),
        }
    }
}

fn decode_rows(event: &Event) {
    match &event.body {
        EventBody::Rows(rows) => {
            let count = rows.clone().take_while(Result::is_ok).count();
            assert!(count <= event.header.length as usize * 1_100);
        }
        EventBody::Payload(events) => events.iter().for_each(decode_rows),
        _ => {}
    }
}

/// Decodes binary JSON, then formats it as text and as a SQL expression.
pub fn json(bytes: &[u8]) {
    if let Ok(json) = Json::decode(&Bytes::copy_from_slice(bytes)) {
        let text = json.to_string();
        // A control character is escaped as 6 bytes of text.
        assert!(text.len() <= 400 + bytes.len() * 400, "{} from {}", text.len(), bytes.len());
        let _ = literal::json(&json);
    }
}

/// Checks that a GTID set round-trips through its binary and text forms.
pub fn gtid_set(bytes: &[u8]) {
    if let Ok(set) = GtidSet::decode(Bytes::copy_from_slice(bytes)) {
        let mut out = BytesMut::new();
        set.encode(&mut out);
        assert_eq!(GtidSet::decode(out.freeze()), Ok(set));
    }
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(set) = text.parse::<GtidSet>()
    {
        assert_eq!(set.to_string().parse(), Ok(set));
    }
}

/// Decodes the body of a table map event.
pub fn table_map(bytes: &[u8]) {
    for (family, id_length) in [(Family::Mariadb, 6), (Family::Mysql, 6), (Family::Mysql, 4)] {
        let _ = TableMap::decode(Bytes::copy_from_slice(bytes), family, id_length);
    }
}
