//! Golden plans, in `testdata/writes.case`. A line `! trigger=TABLE TIMING EVENT BODY` gives a case a trigger.

use super::WritePlan;
use crate::{golden, planner::tests::catalog, view::SessionView};
use shardline_model::{
    catalog::{Catalog, Sharding, Table, TableKind, UniqueKey},
    details::{Constraints, ForeignKey, ReferentialAction, RowEvent, TableDetails, Trigger},
    id::{GroupId, TableId},
};
use std::sync::Arc;

/// Each table with its columns, of which the first is its primary key and its shard key.
const TABLES: [(&str, &str); 8] = [
    ("account", "id int; number int; balance int"),
    ("history", "id int; account int; amount int"),
    ("entry", "id int; account int"),
    ("card", "id int; account int"),
    ("payment", "id int; card int"),
    ("node", "id int; parent int"),
    ("total", "id int; amount int"),
    ("log", "id int; amount int"),
];
/// The child table, its column, the parent table, and the action.
const FOREIGN_KEYS: [(&str, &str, &str, ReferentialAction); 4] = [
    ("entry", "account", "account", ReferentialAction::Restrict),
    ("card", "account", "account", ReferentialAction::Cascade),
    ("payment", "card", "card", ReferentialAction::SetNull),
    ("node", "parent", "node", ReferentialAction::Cascade),
];

fn trigger_of(table: &str, (number, text): (usize, &String)) -> Option<Trigger> {
    let [on, timing, event, body] = Vec::from_iter(text.splitn(4, ' '))[..] else {
        panic!("{text}")
    };
    let event = match event {
        "INSERT" => RowEvent::Insert,
        "UPDATE" => RowEvent::Update,
        _ => RowEvent::Delete,
    };
    (on == table).then(|| Trigger {
        name: format!("g{}", number + 1),
        is_before: timing == "BEFORE",
        event,
        body: body.into(),
        sql_mode: String::new(),
        collation: "utf8mb4_general_ci".into(),
        definer: None,
    })
}

fn catalog_with(triggers: &[String]) -> Catalog {
    let mut catalog = catalog::catalog(3);
    let tables = TABLES.into_iter().zip(100..).map(|((name, columns), id)| {
        let key = |name: &str, column: &str| UniqueKey {
            name: name.into(),
            columns: vec![column.into()],
        };
        let foreign_keys =
            FOREIGN_KEYS.iter().filter(|it| it.0 == name).map(|(_, column, parent, action)| {
                ForeignKey {
                    name: format!("{name}_{column}"),
                    columns: vec![(*column).into()],
                    parent_database: "bank".into(),
                    parent_table: (*parent).into(),
                    parent_columns: vec!["id".into()],
                    on_delete: *action,
                    on_update: *action,
                }
            });
        let details = TableDetails {
            constraints: Constraints {
                foreign_keys: foreign_keys.collect(),
                ..Constraints::default()
            },
            triggers: triggers.iter().enumerate().filter_map(|it| trigger_of(name, it)).collect(),
            awaited: None,
        };
        let unique_keys = match name {
            "log" => Vec::new(),
            "account" => vec![key("PRIMARY", "id"), key("number", "number")],
            _ => vec![key("PRIMARY", "id")],
        };
        let table = Table {
            id: TableId(id),
            database: "bank".into(),
            name: name.into(),
            kind: TableKind::Sharded(Sharding { group: GroupId(1), key_columns: vec![0] }),
            columns: catalog::columns(columns),
            unique_keys,
            auto_increment: (name == "history").then_some(0),
            view: None,
            definer: None,
            details: Some(Arc::new(details)),
        };
        (name.to_owned(), Arc::new(table))
    });
    Arc::make_mut(catalog.databases.get_mut("bank").unwrap()).tables = tables.collect();
    catalog
}

#[test]
fn writes_have_their_golden_plans() {
    golden::check("writes.case", |case| {
        let view = SessionView {
            database: case.database.as_deref(),
            sql_mode: case.mode,
            ..SessionView::default()
        };
        WritePlan::of(case.sql.as_bytes(), &view, &catalog_with(&case.triggers))
            .unwrap()
            .to_string()
    });
}
