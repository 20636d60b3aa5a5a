//! The released build, and the small bank that its fixtures and the upgrade tests contain.

use crate::sql;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use std::path::PathBuf;

/// The bank's `cluster.yaml`.
pub const CLUSTER_YAML: &str = include_str!("../formats/record/cluster.yaml");
const BANK: &str = include_str!("../formats/record/bank.sql");
const CHECKSUMS: &str = include_str!("../formats/record/checksums.sql");

/// Returns the path of the released `shardline`.
///
/// # Errors
/// It has not been built.
pub fn program() -> Result<PathBuf> {
    let path = crate::checkout().join("target/released/shardline");
    ensure!(path.is_file(), "no {}: run tests/formats/record/build-released.sh", path.display());
    Ok(path)
}

/// Creates and fills the bank's tables, in the existing database `bank`.
pub async fn create_bank(client: &mut Conn) -> Result<()> {
    sql::run(client, &Vec::from_iter(BANK.lines())).await
}

/// Returns a line for each table of the bank: its name, row count and checksum, separated by tabs.
pub async fn checksums(client: &mut Conn) -> Result<String> {
    let mut lines = String::new();
    for query in CHECKSUMS.lines() {
        lines += &(sql::rows(client, query).await?.concat().join("\t") + "\n");
    }
    Ok(lines)
}
