//! Finds the staging tables into which the operator has loaded saved rows.

use super::{Check, report::ObjectReport};
use shardline_admin::server::Server;
use shardline_failover::saved_rows::STAGING_PREFIX;
use shardline_model::id::TableId;

const TABLES: &str =
    "SELECT table_name FROM information_schema.tables WHERE table_schema = '_shardline'";

impl Check<'_> {
    /// Adds them to the subjects of the check.
    pub(super) async fn find_loaded_rows(&mut self) {
        self.loaded = ObjectReport { object: "saved rows".to_owned(), ..ObjectReport::default() };
        let control = self.control;
        for shard in control.catalog().shards.values() {
            let listed = async {
                Server::connect_primary(shard, &control.account).await?.texts(TABLES).await
            };
            match listed.await {
                Ok(names) => {
                    self.authority.loaded.extend(names.concat().iter().filter_map(|name| {
                        Some((TableId(name.strip_prefix(STAGING_PREFIX)?.parse().ok()?), shard.id))
                    }))
                }
                Err(error) => self.loaded.set_error(&error.message),
            }
        }
    }
}
