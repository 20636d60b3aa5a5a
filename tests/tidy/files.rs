//! Checks that every source file has a header comment and a bounded length.

use crate::{files_with, shown};
use std::fs;

const LINES_MAX: usize = 600;
/// File names that are too generic to be allowed.
const EMPTY_NAMES: [&str; 5] = ["utils", "util", "common", "helpers", "misc"];

#[test]
fn every_source_file_says_what_it_is() {
    let faults: Vec<String> = files_with("rs")
        .iter()
        .filter(|path| {
            let text = fs::read_to_string(path).expect("UTF-8");
            !text.starts_with("//! ")
        })
        .map(|path| format!("{} does not begin with a //! header", shown(path)))
        .collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn no_source_file_is_too_long() {
    let faults: Vec<String> = files_with("rs")
        .iter()
        .filter_map(|path| {
            let lines = fs::read_to_string(path).expect("UTF-8").lines().count();
            (lines > LINES_MAX).then(|| format!("{} has {lines} lines", shown(path)))
        })
        .collect();
    assert!(faults.is_empty(), "more than {LINES_MAX} lines:\n{}", faults.join("\n"));
}

#[test]
fn no_file_has_a_name_that_says_nothing() {
    let faults: Vec<String> = files_with("rs")
        .iter()
        .filter(|path| {
            let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
            EMPTY_NAMES.contains(&stem) || stem.ends_with("_impl")
        })
        .map(|path| shown(path))
        .collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn no_test_is_ignored() {
    // Written in two parts, so that this file does not hold it.
    let mark = ["#[ign", "ore"].concat();
    let faults: Vec<String> = files_with("rs")
        .iter()
        .filter(|path| fs::read_to_string(path).expect("UTF-8").contains(&mark))
        .map(|path| shown(path))
        .collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// On MariaDB, a plain `KILL` acknowledges commits that no replica has.
#[test]
fn kill_statements_are_built_in_one_place() {
    const ALLOWED: [&str; 2] = [
        "meta/model/src/sql.rs",
        // It sends them to another proxy.
        "proxy/src/cluster/sessions.rs",
    ];
    let starts =
        ["\"KILL {", "\"KILL QUERY {", "\"KILL CONNECTION {", "\"KILL HARD", "\"KILL USER"];
    for path in files_with("rs") {
        let name = shown(&path);
        let is_product = !name.starts_with("tests/") && !name.starts_with("benchmarks/");
        if is_product && !ALLOWED.contains(&name.as_str()) {
            let text = fs::read_to_string(&path).expect("UTF-8");
            let found = starts.iter().find(|start| text.contains(**start));
            assert_eq!(found, None, "{name}: use shardline_model::sql::kill_connection");
        }
    }
}
