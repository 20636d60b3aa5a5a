//! Runs a `RENAME TABLE` in which tables only exchange their names.
//!
//! Their definitions may be equal, so these do not show whether it has run, and a second run would
//! succeed. The statement therefore also renames an empty marker table.

use super::shards::{self, Direction, ShardFailure};
use crate::Cluster;
use shardline_model::{
    change::Change, id::ShardId, schema::SchemaChange, sql::quote_qualified,
    swap::INTERNAL_DATABASE,
};
use shardline_txn_driver::control::{Control, ControlError};

pub(super) struct NameExchange {
    /// The quoted old and new names, in order.
    pairs: Vec<[String; 2]>,
    /// The marker's names before and after the statement.
    marker: [String; 2],
}

impl NameExchange {
    /// `None` for any other change.
    pub(super) fn of(change: &SchemaChange) -> Option<Self> {
        let pairs = Vec::from_iter(change.work.changes.iter().filter_map(|change| {
            let Change::RenameTable { database, name, to_database, to_name } = change else {
                return None;
            };
            Some([quote_qualified(database, name), quote_qualified(to_database, to_name)])
        }));
        let [old, new] = [0, 1].map(|side| {
            let mut names = Vec::from_iter(pairs.iter().map(|pair| &pair[side]));
            names.sort();
            names
        });
        let marker = ["renaming", "renamed"].map(|state| {
            quote_qualified(INTERNAL_DATABASE, &format!("{state}_{}_{}", change.id.0, change.job.0))
        });
        (pairs.len() > 1 && old == new && change.work.swap.is_none())
            .then_some(Self { pairs, marker })
    }

    /// Whether a shard has run the statement, and not undone it.
    pub(super) async fn has_run(
        &self,
        control: &Control,
        shard: ShardId,
    ) -> Result<bool, ControlError> {
        match control.query(shard, &format!("SELECT 1 FROM {}", self.marker[1])).await {
            Err(error) if error.number().is_some_and(|it| shards::ABSENT.contains(&it)) => {
                Ok(false)
            }
            found => found.map(|_| true),
        }
    }

    pub(super) async fn run(
        &self,
        cluster: &Cluster,
        shard: ShardId,
        change: &SchemaChange,
        way: Direction,
    ) -> Result<(), ShardFailure> {
        let (mut pairs, mut from) = (Vec::from_iter(&self.pairs), 0);
        if way == Direction::Back {
            pairs.reverse();
            from = 1;
        }
        let pairs = [&self.marker].into_iter().chain(pairs);
        let pairs = Vec::from_iter(pairs.map(|it| format!("{} TO {}", it[from], it[1 - from])));
        let marker = &self.marker[from];
        let create =
            format!("CREATE TABLE IF NOT EXISTS {marker} (id INT PRIMARY KEY) ENGINE = InnoDB");
        shards::run_own(cluster, shard, change, &create).await?;
        shards::run_own(cluster, shard, change, &format!("RENAME TABLE {}", pairs.join(", "))).await
    }

    /// Drops the markers of a change that has ended. One that stays has no effect.
    pub(super) async fn drop_markers(&self, cluster: &Cluster) {
        let sql = format!("DROP TABLE IF EXISTS {}", self.marker.join(", "));
        let shards = Vec::from_iter(cluster.meta.catalog().shards.keys().copied());
        let drops = shards.into_iter().map(|shard| cluster.distributed.control.query(shard, &sql));
        futures_util::future::join_all(drops).await;
    }
}
