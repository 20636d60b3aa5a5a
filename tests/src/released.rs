//! The released builds, and the small bank that their fixtures and the upgrade tests contain.

use crate::sql;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use std::path::PathBuf;

/// The bank's `cluster.yaml`.
pub const CLUSTER_YAML: &str = include_str!("../formats/record/cluster.yaml");
const BANK: &str = include_str!("../formats/record/bank.sql");
const CHECKSUMS: &str = include_str!("../formats/record/checksums.sql");

/// A released build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// Its commit, which names its fixtures and its build directory.
    pub commit: &'static str,
    /// Its package version.
    pub version: &'static str,
    /// The newest cluster version that it supports.
    pub cluster_version: u32,
}

/// Release 0.1.0.
pub const V0_1: Release = Release { commit: "e6da92f", version: "0.1.0", cluster_version: 1 };
/// Release 0.10.0.
pub const V0_10: Release = Release { commit: "91425739", version: "0.10.0", cluster_version: 10 };

impl Release {
    /// Returns the path of its `shardline`.
    ///
    /// # Errors
    /// It has not been built.
    pub fn program(self) -> Result<PathBuf> {
        let path = crate::checkout().join(format!("target/released/{}/shardline", self.commit));
        ensure!(
            path.is_file(),
            "no {}: run tests/formats/record/build-released.sh",
            path.display()
        );
        Ok(path)
    }
}

/// Makes a module of tests of each named `async fn(Release) -> Result<()>`, one for each release.
#[macro_export]
macro_rules! test_each_release {
    ($($test:ident),+) => {$(
        mod $test {
            #[tokio::test(flavor = "multi_thread")]
            async fn from_0_1_0() -> anyhow::Result<()> {
                super::$test($crate::released::V0_1).await
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn from_0_10_0() -> anyhow::Result<()> {
                super::$test($crate::released::V0_10).await
            }
        }
    )+};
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

/// Run on the first shard, this rejects every decision there, so its transactions stay in doubt.
pub const BLOCK_DECISIONS: &str = "SET sql_log_bin = 0; CREATE TRIGGER _shardline.undecided \
    BEFORE INSERT ON _shardline.gtx FOR EACH ROW SIGNAL SQLSTATE \"45000\"";
/// Reverts [`BLOCK_DECISIONS`].
pub const ALLOW_DECISIONS: &str = "SET sql_log_bin = 0; DROP TRIGGER _shardline.undecided";

/// Leaves a transaction in doubt, after [`BLOCK_DECISIONS`].
pub async fn leave_in_doubt(client: &mut Conn) -> Result<()> {
    let statements = [
        "CREATE TABLE bank.doubt (id INT PRIMARY KEY, v INT) SHARD BY RANGE (id) \
         (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "BEGIN",
        "INSERT INTO bank.doubt VALUES (1, 1)",
        "INSERT INTO bank.doubt VALUES (2, 1)",
    ];
    sql::run(client, &statements).await?;
    ensure!(sql::error_of(client, "COMMIT").await? == 1213);
    check_in_doubt(client).await
}

/// Checks that the row of that transaction's branch cannot be written.
pub async fn check_in_doubt(client: &mut Conn) -> Result<()> {
    let refused = sql::error_of(client, "UPDATE bank.doubt SET v = 7 WHERE id = 2").await?;
    ensure!(refused == 1205, "error {refused} for a write to an in-doubt row");
    Ok(())
}

/// Waits until that transaction is compensated, after [`ALLOW_DECISIONS`].
pub async fn until_compensated(options: mysql_async::OptsBuilder) -> Result<()> {
    crate::wait::until("the branch is compensated", crate::timing::HANG, || async {
        let mut client = sql::connect(options.clone()).await?;
        ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM bank.doubt").await? == "0");
        Ok(())
    })
    .await
}
