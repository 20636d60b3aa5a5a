//! The catalog record from which a backfill resumes. It is named by its schema change.

use crate::Cluster;
use shardline_model::{
    change::Change,
    id::{Incarnation, MoveId},
};
use shardline_replicate::key::Key;

const KIND: &str = "index-backfill";

/// How far a backfill has come.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// Its writer. An owner of an earlier release ignores the record, and empties the index.
    pub(super) owner: Incarnation,
    /// The number of completed pairs of an index and a source shard.
    pub(super) parts: usize,
    /// The last copied key of the next pair.
    pub(super) key: Key,
}

impl Checkpoint {
    fn encode(&self) -> String {
        serde_json::json!([self.owner, self.parts, self.key]).to_string()
    }

    fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok().map(|(owner, parts, key)| Self { owner, parts, key })
    }

    pub(super) fn read(cluster: &Cluster, id: MoveId) -> Option<Self> {
        Self::decode(&cluster.meta.catalog().records.get(KIND)?.get(&id.to_string())?.text)
    }

    /// A failure only makes a successor repeat more.
    pub(super) async fn save(&self, cluster: &Cluster, id: MoveId) {
        let name = id.to_string();
        let from =
            cluster.meta.catalog().records.get(KIND).and_then(|all| Some(all.get(&name)?.version));
        let _ = cluster
            .meta
            .propose(Change::PutRecord { kind: KIND.to_owned(), name, from, text: self.encode() })
            .await;
    }
}

/// Removes the records of schema changes that have ended. The next change repeats what fails.
pub(crate) async fn remove_ended(cluster: &Cluster) {
    let records = cluster.meta.catalog().records.get(KIND).cloned();
    for (name, record) in records.unwrap_or_default() {
        if !cluster.meta.catalog().schema_changes.keys().any(|id| id.to_string() == name) {
            let _ = cluster
                .meta
                .propose(Change::DropRecord { kind: KIND.to_owned(), name, from: record.version })
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_written() {
        let golden = include_str!("checkpoint-1.json").trim_end();
        let checkpoint = Checkpoint { owner: Incarnation(7), parts: 2, key: vec!["5".into()] };
        assert_eq!(checkpoint.encode(), golden);
        assert_eq!(Checkpoint::decode(golden), Some(checkpoint));
    }
}
