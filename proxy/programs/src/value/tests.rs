//! Tests of the SQL that values get in each context.

use super::*;
use shardline_wire::{column::ColumnDefinition, value::ColumnType};

fn read(kind: ColumnType, text: &str) -> TypedValue {
    let column = ColumnDefinition { kind, ..ColumnDefinition::integer("v", true) };
    TypedValue::of_result(&column, Some(text.as_bytes()), None)
}

#[test]
fn values_are_written_with_and_without_their_types() {
    let number = read(ColumnType::LongLong, "7");
    assert_eq!([number.bare(), number.typed()], ["7", "CAST(7 AS UNSIGNED)"]);
    assert_eq!(number.integer(), None);
    let date = read(ColumnType::Date, "2026-02-03");
    assert_eq!([date.bare(), date.typed()], ["'2026-02-03'", "DATE'2026-02-03'"]);
    assert_eq!(date.assigned(Storage::Number), "20260203");
    assert_eq!(read(ColumnType::Date, "0000-00-00").typed(), "'0000-00-00'");
    assert_eq!(TypedValue::of_integer(None).integer(), Some(None));
}

#[test]
fn only_members_in_their_printed_form_have_a_number() {
    assert_eq!(DataType::of("enum('a,b','it''s')").member_number("it's"), Some(2));
    let set = DataType::of("SET('a','b','c') CHARACTER SET latin1");
    assert_eq!(
        ["a,c", "", "c,a", "A"].map(|it| set.member_number(it)),
        [Some(5), Some(0), None, None]
    );
}

#[test]
fn legacy_strings_keep_their_bytes() {
    assert_eq!(Value::of_bytes("cp932_bin", b"\x87\x90").sql(), "_cp932 x'8790'");
    assert_eq!(Value::of_bytes("latin1", b"\xe9"), Value::Text("é".to_owned()));
    assert_eq!([95, 1_032, 2_304].map(charset::of_id), [Some("cp932"), Some("latin1"), None]);
}
