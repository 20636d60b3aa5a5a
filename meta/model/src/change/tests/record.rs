//! Tests of records: compare-and-set writes, size limits, and that plans stay valid.

use super::*;
use crate::record::RECORD_BYTES_MAX;

fn put(name: &str, from: Option<Epoch>, text: &str) -> Change {
    let (name, text) = (name.to_owned(), text.to_owned());
    Change::PutRecord { kind: "rule".to_owned(), name, from, text }
}

#[test]
fn a_record_changes_only_from_what_was_seen() {
    let mut catalog = Catalog::default();
    let first = catalog.apply(&put("a", None, "one")).unwrap().epoch;
    let moved = |result| matches!(result, Err(ChangeError::RecordMoved { .. }));
    assert!(moved(catalog.apply(&put("a", None, "two"))));
    let second = catalog.apply(&put("a", Some(first), "two")).unwrap().epoch;
    let record = &catalog.records["rule"]["a"];
    assert_eq!((record.version, &*record.text), (second, "two"));
    assert_eq!(catalog.planned, Epoch(0), "plans stay");
    let drop = |from| Change::DropRecord { kind: "rule".to_owned(), name: "a".to_owned(), from };
    assert!(moved(catalog.apply(&drop(first))));
    catalog.apply(&drop(second)).unwrap();
    assert!(catalog.records.is_empty());
    assert!(moved(catalog.apply(&drop(second))));
}

#[test]
fn a_record_has_its_limit() {
    let mut catalog = Catalog::default();
    let long = "x".repeat(RECORD_BYTES_MAX + 1);
    assert!(matches!(catalog.apply(&put("a", None, &long)), Err(ChangeError::TooMany { .. })));
    catalog.apply(&put("a", None, &long[1..])).unwrap();
}
