//! Tests the generated SQL, and that copied and streamed rows go to the same apply worker.

use super::*;
use shardline_binlog::undo::SqlType;
use shardline_model::{
    key::{KeyPart, KeyType},
    placement::Units,
};

const INT: SqlType = SqlType::Int { bytes: 8, unsigned: false };

fn column(name: &str, kind: SqlType, generated: Generated) -> ColumnDefinition {
    ColumnDefinition { name: name.into(), kind, generated, on_update: false }
}

pub(crate) fn table(unique_keys: &[&[&str]]) -> Table {
    table_of(&["K"], unique_keys)
}

pub(crate) fn table_of(shard_key: &[&str], unique_keys: &[&[&str]]) -> Table {
    let text = SqlType::Text { charset: "latin1".into(), is_fixed: false };
    let definition = TableDefinition {
        database: "d".into(),
        table: "t".into(),
        columns: vec![
            column("id", INT, Generated::No),
            column("k", INT, Generated::No),
            column("sum", INT, Generated::Virtual),
            column("note", text, Generated::No),
        ],
        primary_key: unique_keys[0].iter().map(|name| (*name).to_owned()).collect(),
        engine: "InnoDB".into(),
        system_versioned: false,
        has_functional_index: false,
        triggers: Vec::new(),
        cascades: Vec::new(),
    };
    let keys = unique_keys.iter().map(|key| key.iter().map(|name| (*name).to_owned()).collect());
    let key_columns = shard_key.iter().map(|name| (*name).to_owned()).collect();
    Table::of(3, definition, keys.collect(), &spec(key_columns)).expect("a table")
}

/// The keys 0 to 9 move.
pub(crate) fn spec(key_columns: Vec<String>) -> TableSpec {
    let key = |value| Some([KeyPart::Integer(value)].into_iter().collect());
    TableSpec {
        database: "d".into(),
        table: "t".into(),
        key_columns,
        key_types: vec![KeyType::Integer { min: i64::MIN.into(), max: i64::MAX.into() }],
        units: Units::Interval { start: key(0), end: key(10) }.into(),
        proxies_enforce_keys: false,
    }
}

#[test]
fn what_is_selected_and_written() {
    let table = table(&[&["k", "id"]]);
    assert_eq!(
        table.select_list(),
        "`k`, `id`, `id`, `k`, COALESCE(CONVERT(`note` USING binary),CAST(`note` AS BINARY))"
    );
    assert_eq!(table.write_sql("REPLACE"), "REPLACE INTO `d`.`t` (`id`, `k`, `note`) VALUES ");
    let row = [Some(&b"7"[..]), Some(b"1"), Some(b"1"), Some(b"7"), None];
    let mut tuple = Vec::new();
    table.push_tuple(&mut tuple, &row);
    assert_eq!(tuple, b"(1,7,NULL)");
    let values = [Value::Int(1), Value::Int(7), Value::Null, Value::Bytes("a'b".into())];
    let tuple = table.tuple_of_image(&values).expect("a tuple");
    assert_eq!((&tuple.sql[..], tuple.guards.len()), (&b"(1,7,'a\\'b')"[..], 0));
    let literals = table.literals_of_image(&values).expect("literals");
    assert_eq!(table.rows.key.any_of([&literals]), "((`k` = 7 AND `id` = 1))");
}

#[test]
fn rows_that_may_swap_a_unique_value_share_a_lane() {
    assert_eq!(table(&[&["k", "id"]]).spread, WorkerPartitioning::PrimaryKey);
    assert_eq!(table(&[&["id"]]).spread, WorkerPartitioning::PrimaryKey);
    assert_eq!(table(&[&["k", "note"]]).spread, WorkerPartitioning::ShardKey);
    assert_eq!(table(&[&["k", "id"], &["k", "note"]]).spread, WorkerPartitioning::ShardKey);
    assert_eq!(table(&[&["id"], &["k", "note"]]).spread, WorkerPartitioning::SingleWorker);
    assert!(table(&[&["id"]]).guarded && !table(&[&["k", "id"]]).guarded);
}
