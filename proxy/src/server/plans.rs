//! Collects the shards' own EXPLAIN output for the parts of a statement.

use super::handle::{ProxyHandle, StringTable};
use crate::cluster::context::Shared;
use futures_util::future::join_all;
use shardline_backend::TextResult;
use shardline_model::{id::ShardId, sql::quote_identifier};
use shardline_router::plan::ShardStatement;
use shardline_txn_driver::{control::ControlError, setup_steps::texts};
use std::collections::BTreeMap;

/// Maximum number of parts to explain; the rest are similar.
const PARTS_MAX: usize = 16;
/// Time limit for EXPLAIN, which may run subqueries, in MariaDB and MySQL syntax.
const TIME_MAX: [&str; 2] =
    ["SET SESSION max_statement_time = 3", "SET SESSION max_execution_time = 3000"];

/// A shard's execution plan for its part of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerPlan {
    /// The shard name.
    pub shard: String,
    /// The SQL that the shard would receive.
    pub statement: String,
    /// The EXPLAIN output, or the reason that it failed.
    pub plan: Result<StringTable, String>,
}

impl ProxyHandle {
    pub(crate) async fn server_plans(
        &self,
        database: Option<&str>,
        parts: &[ShardStatement],
    ) -> Vec<ServerPlan> {
        let names: BTreeMap<ShardId, String> = self.shared().named_shards().into_iter().collect();
        let ask = |part: &ShardStatement| {
            let statement = String::from_utf8_lossy(&part.sql).into_owned();
            let name = names.get(&part.shard).cloned().unwrap_or_default();
            let part = part.clone();
            async move {
                let plan = explain_on_shard(self.shared(), database, &part).await;
                let plan = plan.map(table).map_err(|error| error.to_string());
                ServerPlan { shard: name, statement, plan }
            }
        };
        join_all(parts.iter().take(PARTS_MAX).map(ask)).await
    }
}

/// Runs EXPLAIN on a new connection, which is closed afterwards because its settings change.
async fn explain_on_shard(
    shared: &Shared,
    database: Option<&str>,
    part: &ShardStatement,
) -> Result<TextResult, ControlError> {
    let mut connection = shared.distributed.control.new_connection(part.shard).await?;
    let mut limited = Ok(TextResult::default());
    for sql in TIME_MAX {
        limited = connection.query(sql).await;
        if limited.is_ok() {
            break;
        }
    }
    limited?;
    if let Some(database) = database {
        connection.query(&format!("USE {}", quote_identifier(database))).await?;
    }
    connection.query(&format!("EXPLAIN {}", String::from_utf8_lossy(&part.sql))).await
}

fn table(result: TextResult) -> StringTable {
    let name = |column: &shardline_wire::column::ColumnDefinition| {
        String::from_utf8_lossy(&column.name).into_owned()
    };
    StringTable { columns: result.columns.iter().map(name).collect(), rows: texts(result) }
}
