//! Checks the crate graph in `ARCHITECTURE.md` against `cargo metadata`.

use crate::root;
use serde_json::Value;
use std::{collections::BTreeMap, process::Command};

/// Our crates, bottom up, and which of the others each may import.
const ALLOWED: [(&str, &str); 49] = [
    ("allocator", ""),
    ("formats", ""),
    ("tidy", ""),
    ("base", ""),
    ("model", ""),
    ("wire", ""),
    ("binlog", ""),
    ("lexer", "model"),
    ("syntax", "model lexer"),
    ("value", "model binlog"),
    ("router", "model lexer syntax value"),
    ("txn", "model"),
    ("sim", "model txn"),
    ("merge", "router wire"),
    (
        "ddl",
        "BASE lexer router error syntax wire mysql codec replicate backend txn txn-driver registry results cdc programs rowwise",
    ),
    ("results", "model wire router backend error"),
    ("programs", "model meta-client wire codec syntax router backend error results"),
    ("rowwise", "model codec router error programs"),
    ("meta-client", "base model"),
    ("meta", BASE),
    ("mysql", "BASE wire binlog"),
    ("codec", "model lexer binlog mysql syntax value"),
    ("replicate", "BASE binlog mysql codec lexer syntax"),
    ("cdc", "BASE lexer binlog mysql"),
    ("backend", "base model wire router txn"),
    ("stats", "BASE router backend"),
    ("txn-driver", "BASE wire binlog mysql router txn backend"),
    ("error", "base model wire router backend txn-driver"),
    ("policy", "model"),
    ("accounts", "model policy wire router mysql error"),
    ("governor", "base model policy router error registry"),
    ("audit", "model policy router"),
    ("registry", "base model wire router backend txn txn-driver error"),
    ("passthrough", "BASE router backend error"),
    (
        "proxy",
        "BASE wire binlog mysql codec router txn backend txn-driver merge stats registry error ddl results programs rowwise cdc passthrough policy accounts governor audit syntax",
    ),
    ("rebalancer", "BASE wire binlog mysql codec replicate cdc syntax"),
    ("admin", "BASE mysql"),
    ("local", "BASE admin"),
    ("config", "BASE policy wire router mysql admin monitor"),
    ("advisor", "lexer config syntax"),
    (
        "import",
        "BASE wire binlog mysql codec replicate router ddl programs passthrough advisor syntax",
    ),
    ("backup", "BASE policy binlog mysql codec replicate ddl router txn admin local syntax"),
    ("failover", "BASE wire binlog mysql backend admin local backup"),
    ("monitor", "BASE wire admin local"),
    ("operations", "BASE SERVICES cdc passthrough import syntax error registry"),
    ("api", "BASE SERVICES advisor operations"),
    ("console", "BASE SERVICES advisor import operations api backend meta allocator"),
    ("tests", "BASE wire local"),
    ("benchmarks", "BASE SERVICES merge tests"),
];
/// Groups of crates, which `ALLOWED` names in capitals.
const BASE: &str = "base model meta-client";
const SERVICES: &str = "policy accounts governor audit wire binlog router mysql codec replicate stats proxy rebalancer admin local config backup failover monitor";

/// Third-party crates that only the listed crates may use.
const ROOMS: [(&str, &[&str]); 10] = [
    ("openraft", &["meta"]),
    ("redb", &["meta"]),
    ("sqlparser", &["syntax", "router"]),
    ("mysql_async", &["admin", "backup", "failover", "local", "console", "tests", "benchmarks"]),
    ("object_store", &["backup"]),
    ("age", &["backup"]),
    ("lettre", &["monitor"]),
    ("ldap3", &["api"]),
    ("jsonwebtoken", &["api"]),
    ("clap", &["console", "benchmarks"]),
];

/// Returns each crate's direct dependencies, flagging dev-dependencies. Those count for `ROOMS` but
/// not for `ALLOWED`.
fn dependencies() -> BTreeMap<String, Vec<(String, bool)>> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    metadata["packages"]
        .as_array()
        .expect("packages")
        .iter()
        .map(|package| {
            let wanted = package["dependencies"].as_array().expect("dependencies");
            let wanted = wanted.iter().map(|one| (text(&one["name"]), one["kind"] == "dev"));
            (text(&package["name"]), wanted.collect())
        })
        .collect()
}

#[test]
fn crates_import_only_whom_they_may() {
    let expand = |names: &str| names.replace("BASE", BASE).replace("SERVICES", SERVICES);
    let allowed: BTreeMap<_, _> = ALLOWED.map(|(name, others)| (name, expand(others))).into();
    let all = dependencies();
    assert!(all.len() >= ALLOWED.len(), "crates are missing: {all:?}");
    let mut faults = Vec::new();
    for (package, wanted) in &all {
        let Some(short) = package.strip_prefix("shardline-") else { continue };
        let Some(allowed) = allowed.get(short) else {
            faults.push(format!("{package} has no place in the crate graph"));
            continue;
        };
        for (other, dev) in wanted {
            if let Some(other) = other.strip_prefix("shardline-")
                && !*dev
                && !allowed.split(' ').any(|name| name == other)
            {
                faults.push(format!("{short} must not depend on {other}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn third_parties_keep_to_their_room() {
    let mut faults = Vec::new();
    for (package, wanted) in dependencies() {
        let short = package.strip_prefix("shardline-").unwrap_or(&package);
        for (guest, rooms) in ROOMS {
            if wanted.iter().any(|(name, _)| name == guest) && !rooms.contains(&short) {
                faults.push(format!("{guest} belongs in {rooms:?}, not in {short}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
