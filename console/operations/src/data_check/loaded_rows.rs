//! The staging tables into which the operator has loaded saved rows: finds them, and decides whether their
//! rows may be restored without a review.

use super::{
    Check,
    report::ObjectReport,
    row_copy::RowSource,
    scan::{Connections, READING, Scan},
};
use shardline_admin::{error::OperationError, server::Server};
use shardline_failover::staging_table::StagingTable;
use shardline_model::{catalog::Table, id::ShardId, swap::INTERNAL_DATABASE};

const TABLES: &str =
    "SELECT table_name FROM information_schema.tables WHERE table_schema = '_shardline'";

/// A staging table on a shard. They are ordered as they were saved, because the first version of a row wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoadedRows {
    pub(super) staging: StagingTable,
    pub(super) shard: ShardId,
}

impl LoadedRows {
    pub(super) fn qualified(&self) -> String {
        format!("{INTERNAL_DATABASE}.{}", self.staging)
    }

    /// The name of an empty table that exists from the start of their restore.
    fn marker(&self) -> String {
        format!("begun_{}", self.staging)
    }
}

impl Check<'_> {
    /// Adds them to the subjects of the check.
    pub(super) async fn find_loaded_rows(&mut self) {
        self.loaded = ObjectReport { object: "saved rows".to_owned(), ..ObjectReport::default() };
        let control = self.control;
        for shard in control.catalog().shards.values() {
            let listed = async {
                Server::connect_primary(shard, &control.account).await?.texts(TABLES).await
            };
            let rows = listed.await.inspect_err(|error| self.loaded.set_error(&error.message));
            for row in rows.unwrap_or_default() {
                let Some(staging) = StagingTable::parse(&row[0]) else { continue };
                self.authority.loaded.insert(LoadedRows { staging, shard: shard.id });
            }
        }
    }
}

impl Scan<'_> {
    /// Fails unless the rows can be matched with those of their table. Otherwise it records that their restore has
    /// begun, and returns whether the table has a newer CHECK constraint than they have passed.
    pub(super) async fn begin_restore(&self, loaded: &LoadedRows) -> Result<bool, OperationError> {
        let table = self.base_table()?;
        let (database, name) = (INTERNAL_DATABASE.to_owned(), loaded.staging.to_string());
        let staged = Table { database, name, ..Table::clone(&table) };
        let staging = RowSource::open(self, loaded.shard, &staged).await?;
        // One comment confirms them all, so they are shown together.
        let mut reviews = Vec::new();
        if loaded.staging.is_foreign(&self.catalog) {
            reviews.push(format!(
                "another cluster has saved these rows; make sure that the file's DO statement names {}.{}",
                table.database, table.name
            ));
        }
        if super::renumbered::contains(&self.catalog, table.id) {
            reviews.push(
                "a replayed schema change may have given the table's rows other keys; delete the saved rows that it \
                 already has".to_owned(),
            );
        }
        if !reviews.is_empty() {
            staging.require_reviewed(&reviews.join("; also, "))?;
        }
        let current = RowSource::open(self, loaded.shard, &table).await?;
        current.require_same_columns(&staging)?;

        let (mut server, marker) = (Connections::new(self, READING), loaded.marker());
        if !server
            .query(loaded.shard, &format!("{TABLES} AND table_name = '{marker}'"))
            .await?
            .is_empty()
        {
            let text = format!(
                "an earlier restore of these rows did not finish; delete those that clients have deleted since from \
                 {} on {}, run DROP TABLE {INTERNAL_DATABASE}.{marker} there, and repair again",
                loaded.qualified(),
                self.shard(loaded.shard)?.name
            );
            return Err(OperationError::precondition("data_check", text));
        }
        super::repaired_ids::skip_saved_ids(self.control, loaded).await?;
        let create = format!("CREATE TABLE {INTERNAL_DATABASE}.{marker} (id INT PRIMARY KEY)");
        server.query(loaded.shard, &create).await?;
        Ok(current.has_newer_checks(&staging))
    }

    /// Drops the staging table. A later repair would restore rows that clients have deleted since.
    pub(super) async fn finish_restore(&self, loaded: &LoadedRows) -> Result<(), OperationError> {
        let sql =
            format!("DROP TABLE {}, {INTERNAL_DATABASE}.{}", loaded.qualified(), loaded.marker());
        Connections::new(self, READING).query(loaded.shard, &sql).await.map(drop)
    }
}
