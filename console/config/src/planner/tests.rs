//! Tests that plan files against a catalog and check the printed steps.

use super::*;
use crate::{export, parse};
use shardline_model::{
    catalog::{Column, ServerAddress, User},
    change::Change,
    table_definition::{ShardingFunction, TableDefinition, TableSharding},
};

pub(super) fn server(port: u16) -> ServerAddress {
    ServerAddress { host: "db".to_owned(), port, socket: None }
}

fn table(name: &str, sharding: TableSharding) -> Change {
    let column = |name: &str| Column {
        name: name.to_owned(),
        column_type: "bigint(20)".to_owned(),
        collation: None,
        nullable: false,
        default: None,
        generated: false,
        invisible: false,
    };
    let table = TableDefinition {
        database: "bank".to_owned(),
        name: name.to_owned(),
        columns: vec![column("id"), column("customer_id")],
        unique_keys: Vec::new(),
        auto_increment: None,
        view: None,
        definer: None,
    };
    Change::CreateTable { table, sharding }
}

fn hashed(column: &str) -> TableSharding {
    let columns = vec![column.to_owned()];
    TableSharding::Sharded { columns, function: ShardingFunction::Hash, colocate: None }
}

/// Two shards, a database with two tables, two rules and a user.
fn catalog() -> Catalog {
    let rule = |table: &str, clause: &str| TableRule {
        database: "bank".to_owned(),
        table: table.to_owned(),
        clause: clause.to_owned(),
    };
    let user =
        User { name: "root".to_owned(), rights: AccountPrivileges::all(), ..User::default() };
    let changes = [
        Change::SetCluster { name: "bank".to_owned() },
        Change::AddShard { name: "s1".to_owned(), primary: server(1), replicas: vec![server(11)] },
        Change::AddShard { name: "s2".to_owned(), primary: server(2), replicas: vec![] },
        Change::CreateDatabase {
            name: "bank".to_owned(),
            home: None,
            collation: "utf8mb4_bin".to_owned(),
        },
        table("account", hashed("customer_id")),
        table("branch", TableSharding::Broadcast),
        Change::SetRules(vec![
            rule("account", "SHARD BY HASH (customer_id)"),
            rule("branch", "BROADCAST"),
        ]),
        Change::PutUser(user),
    ];
    let mut catalog = Catalog::default();
    for change in &changes {
        catalog.apply(change).expect("valid");
    }
    catalog
}

fn steps(catalog: &Catalog, yaml: &str, prune: bool) -> Vec<Step> {
    let file = parse(&format!("apiVersion: shardline/v1\n{yaml}"), |_| None).expect("a good file");
    plan(catalog, &DesiredState { file: &file, prune, whole: false, local: false }).expect("a plan")
}

fn lines(catalog: &Catalog, yaml: &str, prune: bool) -> Vec<String> {
    let who = |by| match by {
        ApplyMode::Apply => "",
        ApplyMode::Move => " (moves data)",
        ApplyMode::Hand => " (by hand)",
    };
    let steps = steps(catalog, yaml, prune);
    steps.iter().map(|step| format!("{}{}", step.line(), who(step.by))).collect()
}

const NOTHING: [&str; 0] = [];

#[test]
fn what_a_file_does_not_name_is_left_alone() {
    let catalog = catalog();
    assert_eq!(lines(&catalog, "", false), NOTHING);
    assert_eq!(lines(&catalog, "", true), NOTHING);
    assert_eq!(lines(&catalog, "users: {root: {}}\ndatabases: {bank: {}}", false), NOTHING);
}

#[test]
fn a_section_that_is_there_is_pruned() {
    let yaml = "users: {app: {password: x}}\ndatabases: {shop: {tables: {t: {broadcast: true}}}}";
    let expected = [
        "+ user app",
        "- user root",
        "+ database shop",
        "- database bank: 2 tables (by hand)",
        "- rule bank.account: SHARD BY HASH (customer_id)",
        "- rule bank.branch: BROADCAST",
        "+ rule shop.t: BROADCAST",
    ];
    assert_eq!(lines(&catalog(), yaml, true), expected);
}

#[test]
fn texts_settings_and_policies() {
    let yaml = "cluster: shop\nlimits: {sessions_max: 9}\nsettings: {auditor: false}\npolicies: {failover: off}";
    let expected = [
        "~ cluster name: bank -> shop",
        "~ failover policy: auto -> off",
        "+ limit sessions_max: 9",
        "+ setting auditor: false",
    ];
    assert_eq!(lines(&catalog(), yaml, false), expected);
}

#[test]
fn another_rule_says_what_becomes_of_the_table() {
    let yaml = "databases: {bank: {tables: {account: {shard_by: hash(id)}}}}";
    let catalog = catalog();
    let expected = [
        "~ rule bank.account: SHARD BY HASH (customer_id) -> SHARD BY HASH (id)",
        "~ table bank.account: SHARD BY HASH (`customer_id`) -> SHARD BY HASH (id) (moves data)",
    ];
    assert_eq!(lines(&catalog, yaml, false), expected);
    let command = steps(&catalog, yaml, false)[1].command.clone();
    let wanted = "ALTER TABLE `bank`.`account` SHARD BY HASH (id) ASYNC";
    assert_eq!(command.as_deref(), Some(wanted));
}

#[test]
fn shards_come_and_go_without_rows() {
    let yaml = "shards: {s1: {primary: 'db:1', replicas: ['db:12']}, s3: {primary: 'db:3'}}";
    let expected = [
        "+ shard s3: db:3",
        "- shard s2: db:2 (moves data)",
        "+ replica s1 db:12 (moves data)",
        "- replica s1 db:11 (by hand)",
        "~ data all: on 2 shards -> on 3 shards (moves data)",
    ];
    assert_eq!(lines(&catalog(), yaml, true), expected);
    let yaml = "shards: {s1: {primary: 'db:11', replicas: ['db:1']}}";
    assert_eq!(lines(&catalog(), yaml, false), ["~ primary s1: db:1 -> db:11 (by hand)"]);
    assert_eq!(lines(&catalog(), "shards: 1", false), ["- shard s2: db:2 (moves data)"]);
}

#[test]
fn a_new_user_needs_a_password() {
    assert_eq!(lines(&catalog(), "users: {app: {}}", false), ["+ user app (by hand)"]);
    let other = lines(&catalog(), "users: {root: {password: x}}", false);
    assert_eq!(other, ["~ user root: no password -> another password"]);
}

#[test]
fn the_export_is_what_a_person_would_write() {
    let expected = "apiVersion: shardline/v1\ncluster: bank\nshards:\n  \
        s1: {primary: \"db:1\", replicas: [\"db:11\"]}\n  s2: {primary: \"db:2\"}\n\
        databases:\n  bank:\n    tables:\n      account: {shard_by: hash(customer_id)}\n      \
        branch: {broadcast: true}\nusers:\n  root: {}\npolicies:\n  failover: auto\n";
    let text = export::text(&catalog(), false, export::Extent::Declared).expect("a text");
    let (_, text) = text.split_once('\n').expect("a first line");
    assert_eq!(text, expected);
}
