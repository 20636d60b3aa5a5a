//! Tables in `_shardline` that hold monitoring history. Rows are written to the first shard that
//! accepts them, and read from all.

use super::cluster_statistics::ClusterWide;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use shardline_model::{catalog::Catalog, er, id::ShardId};
use shardline_proxy::server::handle::ProxyHandle;

/// Renders text as a binary literal, which no SQL mode or character set affects.
pub(crate) fn literal(text: &str) -> String {
    format!("x'{}'", data_encoding::HEXLOWER.encode(text.as_bytes()))
}

/// Runs `insert`, after `create` if the table is missing. Returns the shard that accepted it.
pub(crate) async fn write(
    proxy: &ProxyHandle,
    shards: Vec<ShardId>,
    create: &str,
    insert: &str,
) -> Option<ShardId> {
    for shard in shards {
        let mut written = proxy.query_shard(shard, insert).await;
        if written.as_ref().is_err_and(|error| error.number() == Some(er::NO_SUCH_TABLE))
            && proxy.query_shard(shard, create).await.is_ok()
        {
            written = proxy.query_shard(shard, insert).await;
        }
        match written {
            Ok(_) => return Some(shard),
            Err(error) => tracing::debug!(%shard, %error, "cannot write monitoring history"),
        }
    }
    None
}

/// Runs a query for one JSON column on all shards. Values of a later format are skipped.
pub(crate) async fn read<T: DeserializeOwned>(
    proxy: &ProxyHandle,
    catalog: std::sync::Arc<Catalog>,
    query: &str,
) -> ClusterWide<Vec<T>> {
    let shards = Vec::from_iter(catalog.shards.values().map(|it| (it.id, it.name.clone())));
    drop(catalog);
    let answers = join_all(shards.iter().map(|(shard, _)| proxy.query_shard(*shard, query))).await;
    let mut all = ClusterWide { value: Vec::new(), missing: Vec::new() };
    for ((_, name), answer) in shards.iter().zip(answers) {
        match answer {
            Ok(rows) => all.value.extend(
                rows.iter().filter_map(|row| serde_json::from_str(row.first()?.as_ref()?).ok()),
            ),
            Err(error) if error.number() == Some(er::NO_SUCH_TABLE) => {}
            Err(error) => {
                all.missing.push(format!("history stored on shard {name} is unavailable: {error}"))
            }
        }
    }
    all
}
