//! Tests of schema changes: mutual exclusion, releasing holds, and the resulting catalog.

use super::*;
use crate::{
    id::{Epoch, Incarnation, MoveId},
    moves::{JobPhase, MoveState},
    schema::{
        ApplyDetection, NewSchemaChange, SchemaEnd, SchemaObject, SchemaSettings, SchemaStage,
        SchemaWork,
    },
};
use std::collections::{BTreeMap, BTreeSet};

const ME: Incarnation = Incarnation(1);

fn with_table() -> Catalog {
    let mut catalog = catalog();
    let table = definition("t", &[("a", "int(11)")]);
    create(&mut catalog, table, sharded(&["a"], ShardingFunction::Hash, None)).unwrap();
    catalog
}

fn new(catalog: &Catalog, objects: &[SchemaObject], changes: Vec<Change>) -> Change {
    let tables = catalog.table("d", "t").into_iter().map(|table| table.id).collect();
    let settings = SchemaSettings {
        database: None,
        client: "utf8mb4".to_owned(),
        results: None,
        collation: "utf8mb4_bin".to_owned(),
        variables: Vec::new(),
    };
    Change::BeginSchemaChange(Box::new(NewSchemaChange {
        objects: objects.iter().cloned().collect(),
        tables,
        online: false,
        work: SchemaWork {
            swap: None,
            shadow: None,
            logged: None,
            forward: b"DROP TABLE t".to_vec(),
            back: None,
            told: ApplyDetection::ByDefinition,
            settings,
            also: Vec::new(),
            fill: None,
            more_fills: Vec::new(),
            changes,
        },
        owner: ME,
        summary: "a change".to_owned(),
        created_unix_s: 1,
    }))
}

fn table_object() -> SchemaObject {
    SchemaObject::Table("d".to_owned(), "t".to_owned())
}

fn drop_table() -> Change {
    Change::DropTable { database: "d".to_owned(), name: "t".to_owned() }
}

fn set(id: MoveId, from: Epoch, stage: SchemaStage) -> Change {
    Change::SetSchemaChange { id, from, owner: ME, stage, error: None }
}

#[test]
fn what_names_the_same_waits() {
    let mut catalog = with_table();
    let change = new(&catalog, &[table_object()], vec![drop_table()]);
    let begun = catalog.apply(&change).unwrap();
    for object in [table_object(), SchemaObject::Database("d".to_owned())] {
        let other = new(&catalog, &[object], Vec::new());
        let error = catalog.check(&other).unwrap_err();
        assert!(matches!(error, ChangeError::SchemaChanges { .. }), "{error}");
    }
    let other = SchemaObject::Table("d".to_owned(), "u".to_owned());
    assert!(catalog.check(&new(&catalog, &[other], Vec::new())).is_ok());
    // Shards cannot be added, nor rows moved, during a schema change.
    assert!(matches!(catalog.check(&add_shard("s9")), Err(ChangeError::SchemaChanges { .. })));
    assert_eq!(catalog.jobs[&begun.job.unwrap()].state.phase, JobPhase::Preparing);
}

#[test]
fn it_is_checked_before_it_begins() {
    let mut catalog = with_table();
    let unknown = Change::DropTable { database: "d".to_owned(), name: "x".to_owned() };
    let change = new(&catalog, &[table_object()], vec![drop_table(), unknown]);
    assert!(catalog.apply(&change).is_err());
    assert!(catalog.schema_changes.is_empty() && catalog.table("d", "t").is_some());
}

#[test]
fn what_only_locks_is_taken_back_and_what_runs_is_not() {
    let mut catalog = with_table();
    let table = catalog.table("d", "t").unwrap().id;
    let change = new(&catalog, &[table_object()], vec![drop_table()]);
    let begun = catalog.apply(&change).unwrap();
    let id = begun.first_move.unwrap();
    assert!(catalog.schema_hold_of(table).is_none());
    let locking = catalog.apply(&set(id, begun.epoch, SchemaStage::Locking)).unwrap().epoch;
    assert!(catalog.schema_hold_of(table).is_some());
    assert_eq!(catalog.held().count(), 1);
    let release = |since| Change::SetMove {
        id,
        from: (MoveState::Held, since),
        to: Some(MoveState::Incoming),
    };
    let mut other = catalog.clone();
    let released = other.apply(&release(locking)).unwrap().epoch;
    assert!(other.schema_hold_of(table).is_none());
    // After the release, the driver cannot advance from its stale stage.
    let running = SchemaStage::Running { before: BTreeMap::new(), back: false };
    assert!(other.apply(&set(id, locking, running.clone())).is_err());
    assert!(other.apply(&set(id, released, SchemaStage::Locking)).is_ok());
    let since = catalog.apply(&set(id, locking, running)).unwrap().epoch;
    assert!(catalog.apply(&release(since)).is_err());
    let end = |end| Change::EndSchemaChange { id, from: since, end, also: Vec::new(), error: None };
    let mut undone = catalog.clone();
    undone.apply(&end(SchemaEnd::Undone)).unwrap();
    assert!(undone.table("d", "t").is_some());
    catalog.apply(&end(SchemaEnd::Done)).unwrap();
    assert!(catalog.table("d", "t").is_none() && catalog.schema_changes.is_empty());
    let phases: BTreeSet<String> =
        catalog.jobs.values().map(|job| job.state.phase.to_string()).collect();
    assert_eq!(phases, BTreeSet::from(["finished".to_owned()]));
    assert!(catalog.validate().is_ok());
}
