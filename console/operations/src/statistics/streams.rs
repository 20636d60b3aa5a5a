//! Where changes of rows can be read as they happen: each shard's server has a binlog of its own, and programs such as
//! Debezium read each.

use super::Statistics;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_model::catalog::ServerAddress;
use std::time::Duration;

/// How long a server may take to say where its binlog ends.
const ASK_MAX: Duration = Duration::from_secs(4);

/// The binlog of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamView {
    /// The shard.
    pub shard: String,
    /// Where a program that reads it connects, as a replica does.
    pub address: String,
    /// Its server's version.
    pub version: Option<String>,
    /// Where it ends now, as GTIDs: a reader that begins here sees all that comes.
    pub gtid: Option<String>,
    /// The same as a file and a place in it.
    pub place: Option<String>,
    /// Why the server does not say it.
    pub problem: Option<String>,
}

impl Statistics {
    /// The binlogs of all shards.
    pub async fn streams(&self) -> Vec<StreamView> {
        let catalog = self.control.catalog();
        let shards = catalog.shards.values();
        join_all(shards.map(|shard| self.stream(&shard.name, &shard.primary))).await
    }

    async fn stream(&self, shard: &str, address: &ServerAddress) -> StreamView {
        let mut view = StreamView {
            shard: shard.to_owned(),
            address: format!("{}:{}", address.host, address.port),
            ..StreamView::default()
        };
        let asked = tokio::time::timeout(ASK_MAX, self.ask_end(shard, address, &mut view)).await;
        view.problem = match asked {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.message),
            Err(_) => Some(format!("no answer within {} s", ASK_MAX.as_secs())),
        };
        view
    }

    async fn ask_end(
        &self,
        shard: &str,
        address: &ServerAddress,
        view: &mut StreamView,
    ) -> Result<(), OperationError> {
        let mut server = self.control.server(shard, address).await?;
        let mut one = async |sql: &str| {
            let rows = server.texts(sql).await?;
            Ok::<_, OperationError>(rows.into_iter().next().unwrap_or_default())
        };
        let version = one("SELECT VERSION()").await?.concat();
        let (gtid, place) = match version.contains("MariaDB") {
            true => ("SELECT @@gtid_binlog_pos", "SHOW MASTER STATUS"),
            false => ("SELECT @@gtid_executed", "SHOW BINARY LOG STATUS"),
        };
        view.version = Some(version);
        view.gtid = Some(one(gtid).await?.concat().replace('\n', ""));
        let place = one(place).await?;
        view.place = place.get(..2).map(|file_and_place| file_and_place.join(":"));
        Ok(())
    }
}
