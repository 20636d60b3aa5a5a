//! Tests of view inlining.

use super::*;
use crate::planner::tests::catalog::{catalog, columns};
use shardline_model::{
    catalog::{Table, TableKind},
    id::TableId,
};
use std::sync::Arc;

/// The planner's catalog with more views.
fn with_views() -> Catalog {
    let mut all = catalog(3);
    let views = [
        (
            "named",
            "number bigint(20); twice decimal(21,2)",
            "select `bank`.`accounts`.`id` AS `number`,`bank`.`accounts`.`balance` * 2 AS `twice` from `bank`.`accounts`",
        ),
        (
            "moves",
            "id bigint(20); owner varchar(64)",
            "select `t`.`id` AS `id`,`a`.`owner` AS `owner` from (`bank`.`transfers` `t` join `bank`.`accounts` `a` on(`a`.`id` = `t`.`account_id`)) where `t`.`amount` > 0 order by `t`.`id`",
        ),
        (
            "sums",
            "owner varchar(64); n bigint(21)",
            "select `bank`.`accounts`.`owner` AS `owner`,count(0) AS `n` from `bank`.`accounts` group by `bank`.`accounts`.`owner`",
        ),
        (
            "richest",
            "id bigint(20)",
            "select `bank`.`rich`.`id` AS `id` from `bank`.`rich` where `bank`.`rich`.`id` < 100 WITH CASCADED CHECK OPTION",
        ),
        ("checked", "id bigint(20)", "select `bank`.`richest`.`id` AS `id` from `bank`.`richest`"),
    ];
    let views = views.into_iter().chain([(
        // As MySQL writes it.
        "wealthy",
        "id bigint(20); owner varchar(64)",
        "select `bank`.`accounts`.`id` AS `id`,`bank`.`accounts`.`owner` AS `owner` from `bank`.`accounts` where (`bank`.`accounts`.`balance` > 1000)",
    )]);
    let mut bank = (*all.databases["bank"]).clone();
    for (number, (name, types, select)) in (100..).zip(views) {
        let view = Table {
            id: TableId(number),
            database: "bank".into(),
            name: name.into(),
            kind: TableKind::Broadcast,
            columns: columns(types),
            unique_keys: Vec::new(),
            auto_increment: None,
            view: Some(select.into()),
            definer: None,
            details: None,
        };
        bank.tables.insert(name.into(), Arc::new(view));
    }
    all.databases.insert("bank".into(), Arc::new(bank));
    all
}

fn written(sql: &str) -> String {
    let catalog = with_views();
    let reading = InlineContext {
        database: Some("bank"),
        mode: SqlMode::default(),
        utf8: true,
        catalog: &catalog,
        collations: &ViewCollations::default(),
    };
    match inline_views(sql.as_bytes(), &reading) {
        Ok(text) => {
            String::from_utf8(text).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
        }
        Err(refusal) => format!("{}: {}", refusal.code, refusal.reason),
    }
}

#[track_caller]
fn check(sql: &str, expected: &str) {
    assert_eq!(written(sql), expected, "{sql}");
}

#[test]
fn plain_views_become_part_of_the_statement() {
    check(
        "SELECT * FROM rich WHERE id = ? LIMIT 3",
        "SELECT `rich`.`id` AS `id`, `rich`.`owner` AS `owner` FROM `bank`.`accounts` `rich` WHERE ( \
         `rich`.`id` = ? ) AND (`rich`.`balance` > 1000) LIMIT 3",
    );
    check(
        "select r.owner, count(*) n from bank.rich as r group by owner having n > 1 order by n",
        "select `r`.`owner` AS `owner` , count(*) n from `bank`.`accounts` `r` WHERE (`r`.`balance` > 1000) \
         group by `r`.`owner` having n > 1 order by n",
    );
    check(
        "SELECT twice, twice + 1 FROM named WHERE number = 7 ORDER BY twice",
        "SELECT (`named`.`balance` * 2) AS `twice` , (`named`.`balance` * 2) + 1 AS `twice + 1` FROM \
         `bank`.`accounts` `named` WHERE `named`.`id` = 7 ORDER BY (`named`.`balance` * 2)",
    );
    // A nested view; columns that the view omits stay hidden.
    check(
        "SELECT id FROM richest",
        "SELECT `richest`.`id` AS `id` FROM `bank`.`accounts` `richest` WHERE (( `richest`.`id` < 100 ) AND \
         ( `richest`.`balance` > 1000))",
    );
    assert!(written("SELECT balance FROM rich").starts_with("SELECT balance FROM (select"));
}

#[test]
fn joined_views_keep_their_tables_together() {
    check(
        "SELECT m.*, code FROM moves m JOIN currencies c ON c.name = m.owner",
        "SELECT `m$1`.`id` AS `id`, `m$2`.`owner` AS `owner` , `c`.`code` AS `code` FROM (( `bank`.`transfers` `m$1` join \
         `bank`.`accounts` `m$2` on( `m$2`.`id` = `m$1`.`account_id` ))) JOIN currencies c ON c.name = `m$2`.`owner` \
         WHERE (`m$1`.`amount` > 0)",
    );
    // When the view is the only table, its ORDER BY applies to the statement.
    assert!(written("SELECT id FROM moves").ends_with("order by `moves$1`.`id`"));
    assert!(!written("SELECT count(*) FROM moves").contains("order by"));
}

#[test]
fn other_views_become_derived_tables() {
    check(
        "SELECT bank.sums.n FROM sums WHERE sums.owner = 'x'",
        "SELECT sums.n FROM (select `bank`.`accounts`.`owner` AS `owner`,count(0) AS `n` from `bank`.`accounts` \
         group by `bank`.`accounts`.`owner`) AS `sums` WHERE sums.owner = 'x'",
    );
    // In an outer join, the view's condition cannot move to WHERE.
    assert!(
        written("SELECT * FROM accounts a LEFT JOIN rich r ON r.id = a.id").contains("(select")
    );
    let named = written("SELECT (SELECT MAX(id) FROM rich) FROM accounts");
    assert!(
        named.contains("(select")
            && named.ends_with("AS `(SELECT MAX(id) FROM rich)` FROM accounts"),
        "{named}"
    );
    assert!(written("INSERT INTO audit SELECT id, owner FROM rich").contains("(select"));
    // An alias that servers may resolve to a different column.
    assert!(written("SELECT id AS owner, owner AS x FROM rich GROUP BY owner").contains("(select"));
}

#[test]
fn names_of_with_are_no_views() {
    let none = "1235: the view cannot be inlined at this position in the statement";
    check("WITH rich AS (SELECT 1 AS id) SELECT id FROM rich", none);
    check(
        "WITH RECURSIVE rich AS (SELECT 1 AS id UNION SELECT id + 1 FROM rich WHERE id < 3) SELECT id FROM rich",
        none,
    );
    let inside = written("WITH rich AS (SELECT id FROM rich) SELECT id FROM rich");
    assert!(
        inside.starts_with("WITH rich AS (SELECT id FROM (select")
            && inside.ends_with("SELECT id FROM rich"),
        "{inside}"
    );
    let qualified = written("WITH rich AS (SELECT 1 AS id) SELECT id FROM bank.rich");
    assert!(qualified.contains("FROM (select"), "{qualified}");
}

#[test]
fn rows_are_changed_through_plain_views() {
    check(
        "UPDATE rich SET owner = 'x' WHERE id = 1 ORDER BY id LIMIT 1",
        "UPDATE `bank`.`accounts` SET `owner` = 'x' WHERE ( `accounts`.`id` = 1 ) AND (`accounts`.`balance` > 1000) \
         ORDER BY `accounts`.`id` LIMIT 1",
    );
    check(
        "UPDATE wealthy SET owner = 'x' WHERE id = 1",
        "UPDATE `bank`.`accounts` SET `owner` = 'x' WHERE ( `accounts`.`id` = 1 ) AND (( `accounts`.`balance` > 1000))",
    );
    check(
        "DELETE FROM bank.named WHERE twice > 5",
        "DELETE FROM `bank`.`accounts` WHERE (`accounts`.`balance` * 2) > 5",
    );
    check("DELETE FROM rich", "DELETE FROM `bank`.`accounts` WHERE (`accounts`.`balance` > 1000)");
    check(
        "INSERT INTO rich (id, owner) VALUES (1, 'a')",
        "INSERT INTO `bank`.`accounts` ( `id` , `owner` ) VALUES (1, 'a')",
    );
    check(
        "INSERT INTO rich VALUES (1, 'a')",
        "INSERT INTO `bank`.`accounts` (`id`,`owner`) VALUES (1, 'a')",
    );
    check("UPDATE named SET twice = 1", "1348: Column 'twice' is not updatable");
    for sql in [
        "UPDATE rich SET balance = 1",
        "DELETE FROM sums",
        "DELETE FROM moves",
        "UPDATE richest SET id = 1",
        "UPDATE checked SET id = 1",
        "INSERT INTO checked VALUES (1)",
        "DELETE FROM rich RETURNING *",
        "UPDATE rich SET owner = (SELECT MAX(owner) FROM accounts)",
    ] {
        let refusal = written(sql);
        assert!(refusal.contains("is a view"), "{sql}: {refusal}");
    }
    assert!(
        written("UPDATE accounts SET owner = (SELECT MAX(owner) FROM rich)").contains("(select")
    );
}

#[test]
fn a_view_reads_no_temporary_table() {
    let under = Arc::new(with_views());
    let mut over = Catalog::clone(&under);
    let bank = Arc::make_mut(over.databases.get_mut("bank").unwrap());
    let hides = Table {
        id: shardline_model::id::TableId(u64::MAX),
        ..Table::clone(&bank.tables["accounts"])
    };
    bank.tables.insert("accounts".into(), Arc::new(hides));
    over.under = Some(under);
    let reading = InlineContext {
        database: Some("bank"),
        mode: SqlMode::default(),
        utf8: true,
        catalog: &over,
        collations: &ViewCollations::default(),
    };
    let refused = inline_views(b"SELECT * FROM sums", &reading).unwrap_err().to_string();
    assert!(refused.contains("a view reads 'bank.accounts'"), "{refused}");
}

#[test]
fn definitions_read_alike_in_every_session() {
    let shown = "CREATE ALGORITHM=UNDEFINED DEFINER=`a`@`b` SQL SECURITY INVOKER VIEW `d`.`v` AS select `d`.`t`.`a` AS `a`,'x' AS `x`,'a\\\\b' AS `y`,_latin1'q\\'' AS `z` from `d`.`t` WITH LOCAL CHECK OPTION";
    let kept = of_create(shown).unwrap();
    assert_eq!(
        kept,
        "select `d`.`t`.`a` AS `a`,'x' AS `x`,_utf8mb4 x'615c62' AS `y`,_latin1'q''' AS `z` from `d`.`t` \
         WITH LOCAL CHECK OPTION"
    );
    assert!(definition::select(&kept).ends_with("from `d`.`t`"));
    let columns = "CREATE VIEW `v` (`b`) AS select 1 AS `a`";
    assert_eq!(of_create(columns).unwrap(), "select 1 AS `b`");
    let ordered = of_create(&format!("{columns} order by `a`")).unwrap();
    assert_eq!(ordered, "select * from (select 1 AS `a` order by `a`) `view` (`b`)");
    assert_eq!(of_create("CREATE TABLE t (a INT)"), None);
}
