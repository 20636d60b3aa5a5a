//! Tests that only moving rows reach the apply workers, and which statements stop a move.

use super::*;
use crate::table::tests::{table, table_of};
use shardline_binlog::{ChangeKind, Row};

/// Units are the keys 0 to 9.
fn router(unique_keys: &[&[&str]]) -> ChangeRouter {
    let mut table = table_of(&["k"], unique_keys);
    table.number = 0;
    ChangeRouter::new(vec![Arc::new(table)], 1, "m", "o")
}

fn query(database: &str, sql: &str) -> Query {
    Query {
        thread_id: 1,
        error: 0,
        database: database.into(),
        status: Default::default(),
        variables: Default::default(),
        sql: sql.as_bytes().to_vec().into(),
    }
}

fn at() -> Position {
    Position { file: "b.000001".into(), offset: 100 }
}

#[test]
fn ddl_and_statements_on_moving_tables_stop_the_move() {
    let router = router(&[&["id"]]);
    let check = |database: &str, sql: &str| router.check_statement(&query(database, sql), &at());
    for (database, sql) in [
        ("d", "ALTER TABLE t ADD c INT"),
        ("", "/* c */ alter table `d`.`T` engine=innodb"),
        ("x", "RENAME TABLE d.u TO d.t"),
        ("d", "TRUNCATE t"),
        ("d", "ALTER TABLE t DROP FOREIGN KEY f, DROP c"),
        ("d", "ALTER TABLE u EXCHANGE PARTITION p WITH TABLE t"),
        ("d", "SET STATEMENT lock_wait_timeout = 1 FOR DROP INDEX i ON t"),
        ("d", "DROP TABLE IF EXISTS `a`,`t` /* generated */"),
        ("d", "CREATE INDEX i ON t (a)"),
        ("x", "DROP DATABASE d"),
        ("d", "/*!50003 CREATE TRIGGER x BEFORE INSERT ON t FOR EACH ROW SET @a = 1 */"),
    ] {
        let found = check(database, sql);
        assert!(matches!(found, Err(MoveError::Ddl { .. })), "{sql}: {found:?}");
    }
    let found = check("d", "update t set a = 1");
    assert!(matches!(found, Err(MoveError::Statement { .. })), "{found:?}");
    for (database, sql) in [
        ("d", "ALTER TABLE tt ADD t1 INT"),
        ("d", "ALTER TABLE t DROP FOREIGN KEY f"),
        ("x", "ALTER TABLE t ADD c INT"),
        ("d", "CREATE TEMPORARY TABLE t (a INT)"),
        ("d", "DROP TEMPORARY TABLE t"),
        ("d", "ALTER TABLE u ADD t INT COMMENT 't'"),
        ("d", "CREATE TABLE u LIKE t"),
        ("d", "CREATE INDEX t ON u (t)"),
        ("d", "DROP TABLE x.t"),
        ("d", "ANALYZE TABLE t"),
        ("d", "GRANT ALL ON d.t TO u"),
        ("d", "CREATE OR REPLACE VIEW v AS SELECT * FROM t"),
        ("x", "DROP DATABASE dd"),
    ] {
        assert_eq!(check(database, sql), Ok(()), "{sql}");
    }
}

fn map(database: &str, name: &str) -> Arc<TableMap> {
    use shardline_binlog::{column::ColumnType, table_map::Column};
    let column = |name: &str, kind| Column {
        kind,
        nullable: true,
        unsigned: Some(false),
        charset: None,
        name: Some(name.into()),
        labels: None,
        geometry: None,
        dimensions: None,
        primary: None,
        visible: None,
    };
    let int = ColumnType::Int { bytes: 8 };
    let text = ColumnType::VarChar { bytes: 9, compressed: false };
    let columns =
        vec![column("id", int), column("k", int), column("sum", int), column("note", text)];
    Arc::new(TableMap { id: 1, database: database.into(), table: name.into(), columns })
}

fn row(id: i64, k: i64) -> Option<Vec<Option<Value>>> {
    let int = |value| Some(Value::Int(value));
    Some(vec![int(id), int(k), Some(Value::Null), Some(Value::Null)])
}

fn routed(
    router: &mut ChangeRouter,
    changes: Vec<(Option<Row>, Option<Row>)>,
) -> Vec<(String, bool)> {
    let changes = changes.into_iter().map(|(before, after)| RowChange {
        table: map("d", "t"),
        kind: ChangeKind::Update,
        before,
        after,
        checks_foreign_keys: true,
    });
    let transaction = Transaction { changes: changes.collect(), ..Transaction::default() };
    let routed = router.route(&transaction, &at()).expect("routed");
    let shown = |op: &RowOp| (op.key.join(","), matches!(op.change, RowState::Upsert(_)));
    routed.lanes.iter().flatten().map(shown).collect()
}

#[test]
fn rows_come_go_and_change_their_unit() {
    let mut router = router(&[&["id"]]);
    let one = |id: &str, upsert| vec![(id.to_owned(), upsert)];
    assert_eq!(routed(&mut router, vec![(None, row(1, 5))]), one("1", true));
    assert_eq!(routed(&mut router, vec![(None, row(1, 50))]), []);
    assert_eq!(routed(&mut router, vec![(row(1, 5), None)]), one("1", false));
    assert_eq!(routed(&mut router, vec![(row(1, 5), row(1, 6))]), one("1", true));
    // Out of the units, and into them.
    assert_eq!(routed(&mut router, vec![(row(1, 5), row(1, 50))]), one("1", false));
    assert_eq!(routed(&mut router, vec![(row(1, 50), row(1, 5))]), one("1", true));
    // The primary key changes.
    let both = vec![("1".to_owned(), false), ("2".to_owned(), true)];
    assert_eq!(routed(&mut router, vec![(row(1, 5), row(2, 5))]), both);
}

#[test]
fn what_appliers_wrote_is_not_carried_back() {
    let mut router = router(&[&["id"]]);
    let change = |table, after| RowChange {
        table,
        kind: ChangeKind::Insert,
        before: None,
        after,
        checks_foreign_keys: true,
    };
    let mut transaction = Transaction {
        tables: vec![map("d", "t"), map("_shardline", "move_lane")],
        changes: vec![
            change(map("d", "t"), row(1, 5)),
            change(map("_shardline", "move_lane"), row(1, 5)),
        ],
        ..Transaction::default()
    };
    let found = router.route(&transaction, &at()).expect("routed");
    assert!(found.lanes.iter().all(Vec::is_empty));
    let mark = |id: &str, owner: &str| {
        let text = |text: &str| Some(Value::Bytes(text.as_bytes().to_vec().into()));
        change(
            map("_shardline", "move_mark"),
            Some(vec![text(id), Some(Value::UInt(0)), text(owner), Some(Value::UInt(7))]),
        )
    };
    transaction.tables.clear();
    transaction.changes = vec![mark("m", "o"), mark("n", "o"), mark("m", "p")];
    assert_eq!(router.route(&transaction, &at()).expect("routed").marks, [7]);
    drop(table(&[&["id"]]));
}
