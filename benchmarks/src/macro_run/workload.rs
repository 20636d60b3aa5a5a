//! Workload definitions: stock and custom sysbench scripts, with their options and tables.

use crate::peers::data::TableSet;
use anyhow::{Context, Result, bail};
use shardline_tests::folder::Folder;
use std::{fs, path::PathBuf};

/// A sysbench script with its options, tables and client counts.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Name used in flags and results.
    pub name: &'static str,
    /// Description for the report.
    pub what: &'static str,
    /// The Lua script to run.
    script: Script,
    /// Additional sysbench options.
    pub options: &'static [&'static str],
    /// Whether statements are prepared, or sent as text.
    pub prepared: bool,
    /// The tables that the script needs.
    pub set: TableSet,
    /// Default client counts; `--clients` overrides them.
    pub clients: &'static [u32],
}

/// The source of a script.
#[derive(Clone, Copy, Debug)]
enum Script {
    /// Shipped with sysbench.
    Stock(&'static str),
    /// Embedded in this binary, by file name.
    Own(&'static str),
}

/// The embedded scripts, by file name.
const OWN: &[(&str, &str)] = &[
    ("keyed_read_write.lua", include_str!("../../lua/keyed_read_write.lua")),
    ("multi_insert.lua", include_str!("../../lua/multi_insert.lua")),
    ("scatter.lua", include_str!("../../lua/scatter.lua")),
];

/// The embedded scripts, written to files that sysbench can read.
#[derive(Debug)]
pub struct Scripts {
    folder: Folder,
}

impl Scripts {
    /// Writes the scripts to a temporary directory.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write() -> Result<Self> {
        let folder = Folder::new()?;
        for (name, text) in OWN {
            fs::write(folder.path().join(name), text).with_context(|| format!("writing {name}"))?;
        }
        Ok(Self { folder })
    }

    /// Returns the script argument for sysbench.
    pub fn path(&self, workload: &Workload) -> PathBuf {
        match workload.script {
            Script::Stock(name) => name.into(),
            Script::Own(name) => self.folder.path().join(name),
        }
    }
}

/// Client counts of the main workloads.
const ALL: &[u32] = &[1, 8, 64, 512];
/// Client count of the secondary workloads.
const MANY: &[u32] = &[64];
/// Client count of workloads where one statement already saturates every CPU.
const ONE: &[u32] = &[1];

const fn stock(name: &'static str, what: &'static str, script: &'static str) -> Workload {
    let script = Script::Stock(script);
    let set = TableSet::Sbtest;
    Workload { name, what, script, options: &[], prepared: false, set, clients: ALL }
}

const fn own(name: &'static str, what: &'static str, script: &'static str) -> Workload {
    let script = Script::Own(script);
    let set = TableSet::Ledger;
    Workload { name, what, script, options: &[], prepared: false, set, clients: MANY }
}

const fn scatter(
    name: &'static str,
    what: &'static str,
    options: &'static [&'static str],
) -> Workload {
    let set = TableSet::Scatter;
    Workload { options, set, clients: ONE, ..own(name, what, "scatter.lua") }
}

const RANGE: Workload = Workload {
    options: &[
        "--point_selects=0",
        "--sum_ranges=0",
        "--order_ranges=0",
        "--distinct_ranges=0",
        "--skip_trx=on",
    ],
    clients: MANY,
    ..stock("range-text", "SELECT of 100 rows by a range of keys, as text", "oltp_read_only")
};

const KEYED: &str = "transactions of 10 statements with one shard key value";

/// All workloads, in the order in which they run.
pub const WORKLOADS: &[Workload] = &[
    stock("point-text", "SELECT of one row by its key, as text", "oltp_point_select"),
    Workload {
        prepared: true,
        ..stock("point-prepared", "SELECT of one row by its key, prepared", "oltp_point_select")
    },
    stock("rw-text", "sysbench's transactions of 20 statements, as text", "oltp_read_write"),
    Workload {
        prepared: true,
        ..stock(
            "rw-prepared",
            "sysbench's transactions of 20 statements, prepared",
            "oltp_read_write",
        )
    },
    own("keyed-rw-text", KEYED, "keyed_read_write.lua"),
    Workload { prepared: true, ..own("keyed-rw-prepared", KEYED, "keyed_read_write.lua") },
    RANGE,
    Workload { name: "range-prepared", what: "range-text, prepared", prepared: true, ..RANGE },
    Workload {
        clients: MANY,
        set: TableSet::Empty,
        ..stock("insert-text", "INSERT of one row, as text", "oltp_insert")
    },
    Workload {
        clients: MANY,
        ..stock("update-index-text", "UPDATE of an indexed column by key", "oltp_update_index")
    },
    Workload {
        clients: MANY,
        ..stock("update-plain-text", "non-index UPDATE by key", "oltp_update_non_index")
    },
    Workload {
        clients: &[8],
        set: TableSet::Empty,
        ..own("multi-insert", "INSERT of 100 rows", "multi_insert.lua")
    },
    scatter("scatter-count", "COUNT(*) over 300,000 rows", &["--statement=count"]),
    scatter("scatter-group", "GROUP BY with 100 groups over 300,000 rows", &["--statement=group"]),
    scatter("scatter-order", "ORDER BY LIMIT 10 over 300,000 rows", &["--statement=order"]),
    scatter("scatter-average", "AVG and COUNT(DISTINCT), 300,000 rows", &["--statement=average"]),
];

impl Workload {
    /// Whether to run this workload on `target`. Full scans skip the TCP relays, which would only
    /// measure the single server behind them.
    pub fn suits(&self, target: &str) -> bool {
        self.set != TableSet::Scatter || !["relay", "haproxy"].contains(&target)
    }
}

/// Finds workloads by name or name prefix.
///
/// # Errors
/// A name matches no workload.
pub fn find(names: &[String]) -> Result<Vec<Workload>> {
    for name in names {
        if !WORKLOADS.iter().any(|workload| workload.name.starts_with(name.as_str())) {
            let all: Vec<&str> = WORKLOADS.iter().map(|workload| workload.name).collect();
            bail!("unknown workload {name}; available: {}", all.join(", "));
        }
    }
    let wanted =
        |workload: &&Workload| names.iter().any(|name| workload.name.starts_with(name.as_str()));
    Ok(WORKLOADS.iter().filter(wanted).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_by_their_beginning() {
        let names = |wanted: &[&str]| -> Vec<&str> {
            let wanted: Vec<String> = wanted.iter().map(|name| (*name).to_owned()).collect();
            find(&wanted).expect("known").iter().map(|workload| workload.name).collect()
        };
        assert_eq!(names(&["point"]), ["point-text", "point-prepared"]);
        assert_eq!(names(&["rw-text", "rw"]), ["rw-text", "rw-prepared"]);
        assert_eq!(names(&[""]).len(), WORKLOADS.len());
        find(&["nothing".to_owned()]).expect_err("unknown");
    }

    #[test]
    fn names_are_unique_and_scripts_exist() {
        for (number, workload) in WORKLOADS.iter().enumerate() {
            assert!(WORKLOADS[..number].iter().all(|other| other.name != workload.name));
            if let Script::Own(script) = workload.script {
                assert!(OWN.iter().any(|(name, _)| *name == script), "{script}");
            }
        }
    }
}
