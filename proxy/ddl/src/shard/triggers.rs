//! The triggers that only the servers have, because the catalog does not record them.

use crate::{Cluster, information_schema::TextRow, shard::definition::texts};
use shardline_error::SqlError;
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::{
    call_dependencies, lexer::SqlMode, plan::TableName, reserved::ROW_BY_ROW, utf8_literal,
};

/// The FROM and WHERE clauses for the triggers from before cluster version 4, or from a server.
const UNRECORDED: &str =
    "FROM information_schema.triggers WHERE LOCATE('{mark}', action_statement) = 0";
const RECREATE: &str =
    "drop the trigger, and create it again through Shardline at cluster version 4";

/// Fails if a trigger that only the servers have calls a function that uses tables.
pub async fn check_calls(cluster: &Cluster, shard: ShardId) -> Result<(), SqlError> {
    let sql = format!("SELECT trigger_name, trigger_schema, action_statement {UNRECORDED}");
    let catalog = Catalog::clone(&cluster.meta.catalog());
    for row in query(cluster, shard, &sql).await? {
        let [Some(name), Some(database), Some(body)] = row.as_slice() else { continue };
        if call_dependencies::reads_tables(
            body.as_bytes(),
            SqlMode::default(),
            Some(database),
            &catalog,
        ) {
            return Err(SqlError::not_supported(
                format!(
                    "trigger '{name}' calls a function that reads tables, but would see only one shard's rows"
                ),
                RECREATE,
            ));
        }
    }
    Ok(())
}

/// Fails, giving `why` as the reason, if one of these tables has a trigger that the catalog lacks.
pub async fn check_all_recorded(
    cluster: &Cluster,
    shard: ShardId,
    tables: &[&TableName],
    why: &str,
) -> Result<(), SqlError> {
    // CREATE TRIGGER locks its table, which changes the schema version before and after.
    let (known, version) = (&cluster.without_triggers, SchemaVersion::of(&cluster.meta.catalog()));
    if tables.iter().all(|table| known.get(version, table).is_some()) {
        return Ok(());
    }
    if let Some((name, table)) = unrecorded(cluster, shard, tables).await?.first() {
        let reason =
            format!("table '{table}' has trigger '{name}', which only the servers can fire: {why}");
        return Err(SqlError::not_supported(reason, RECREATE));
    }
    tables.iter().for_each(|table| known.put(version, (*table).clone(), ()));
    Ok(())
}

/// Returns the names and tables of these tables' triggers that the catalog lacks.
async fn unrecorded(
    cluster: &Cluster,
    shard: ShardId,
    tables: &[&TableName],
) -> Result<Vec<(String, String)>, SqlError> {
    let one = |table: &&TableName| {
        let (database, name) = (utf8_literal(&table.database), utf8_literal(&table.table));
        format!("(event_object_schema = {database} AND event_object_table = {name})")
    };
    let conditions: Vec<String> = tables.iter().map(one).collect();
    let sql = format!(
        "SELECT trigger_name, event_object_table {UNRECORDED} AND ({})",
        conditions.join(" OR ")
    );
    let rows = query(cluster, shard, &sql).await?.into_iter();
    Ok(rows.filter_map(|mut row| Some((row.swap_remove(0)?, row.pop()??))).collect())
}

/// Runs a query on a control connection.
pub async fn query(cluster: &Cluster, shard: ShardId, sql: &str) -> Result<Vec<TextRow>, SqlError> {
    let rows = cluster.distributed.control.query(shard, &sql.replace("{mark}", ROW_BY_ROW)).await;
    rows.map(texts)
        .map_err(|error| SqlError::shard_unreachable(&shard.to_string(), &error.to_string()))
}
