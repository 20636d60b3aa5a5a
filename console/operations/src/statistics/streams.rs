//! Change data capture endpoints. Each shard's server has its own binlog, and consumers such as
//! Debezium read each one separately.

use super::Statistics;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_model::catalog::ServerAddress;
use std::time::Duration;

/// Timeout for reading a server's binlog position.
const ASK_MAX: Duration = Duration::from_secs(4);

/// The binlog endpoint of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamView {
    /// Shard name.
    pub shard: String,
    /// Address to which a consumer connects as a replica, as `host:port`.
    pub address: String,
    /// Server version.
    pub version: Option<String>,
    /// Current GTID position. A consumer that starts here receives all later changes.
    pub gtid: Option<String>,
    /// Current binlog position, as `file:offset`.
    pub place: Option<String>,
    /// Why the position could not be read.
    pub problem: Option<String>,
}

impl Statistics {
    /// Lists the binlog endpoints of all shards.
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
            Err(_) => Some(format!("no response within {} s", ASK_MAX.as_secs())),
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
