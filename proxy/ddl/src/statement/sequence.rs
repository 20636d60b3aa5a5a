//! Moves a sequence to another shard. Every shard has its definition, so only its position moves.

use super::{admin, prepare};
use crate::{
    Cluster,
    spec::{SchemaChangeSpec, full_name},
};
use shardline_backend::state::{Names, SessionState};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Table, TableKind},
    change::Change,
    er,
    id::ShardId,
    schema::ApplyDetection,
    table_definition::{TableDefinition, TableSharding},
};
use shardline_router::plan::TableName;
use shardline_syntax::ddl::ShownTable;
use std::sync::Arc;

/// How many values each attempt skips. An attempt fails if clients take more before its hold begins.
const SKIPPED: [u32; 7] = [0, 0, 100, 1_000, 10_000, 100_000, 1_000_000];

/// Moves a sequence to `shard`, or else to the first one that takes data, where the other sequences go.
/// Returns false if the table is no sequence.
///
/// # Errors
/// The schema change has failed, and the sequence stays where it was.
pub async fn relocate(
    cluster: &Arc<Cluster>,
    name: &TableName,
    shard: Option<ShardId>,
) -> Result<bool, SqlError> {
    let mut margins = SKIPPED.into_iter().peekable();
    while let Some(skipped) = margins.next() {
        let (table, text) = admin::definition_text(cluster, name).await?;
        let (TableKind::Single { shard: from }, true) =
            (&table.kind, ShownTable::parse(&text).is_sequence)
        else {
            return Ok(false);
        };
        let to = shard.or(cluster.meta.catalog().open_shards().first().copied());
        let to = to.ok_or_else(SqlError::no_shards)?;
        if *from == to {
            break;
        }

        let position = read_position(cluster, *from, name, skipped).await?;
        let state = SessionState::new(Names::utf8mb4(), None);
        match admin::make(cluster, &state, change(&table, name, to, &position), |_| false).await {
            Err(error) if error.number == er::SIGNAL_EXCEPTION && margins.peek().is_some() => {}
            moved => return moved.map(|()| true),
        }
    }
    Ok(true)
}

/// Returns the arguments of SETVAL for a position that is `skipped` values after all reserved ones.
async fn read_position(
    cluster: &Cluster,
    shard: ShardId,
    name: &TableName,
    skipped: u32,
) -> Result<String, SqlError> {
    let next = format!(
        "(CAST(next_not_cached_value AS DECIMAL(30)) + {skipped} * IF(increment = 0, 1, increment))"
    );
    let sql = format!(
        "SELECT CONCAT_WS(', ', LEAST(GREATEST({next}, minimum_value), maximum_value), \
         {next} NOT BETWEEN minimum_value AND maximum_value, cycle_count) FROM {}",
        full_name(name)
    );
    let unreachable =
        |why: &str| SqlError::shard_unreachable(&cluster.meta.catalog().shard_name(shard), why);
    let found = cluster.distributed.control.query(shard, &sql).await;
    let value = found.map_err(|it| unreachable(&it.to_string()))?.rows.concat().pop().flatten();
    let value = value.ok_or_else(|| unreachable("the sequence has no row"))?;
    Ok(String::from_utf8_lossy(&value).into_owned())
}

/// SETVAL returns NULL instead of going back, which shows that the old shard has issued a later value.
fn change(table: &Table, name: &TableName, to: ShardId, position: &str) -> SchemaChangeSpec {
    let sql = format!(
        "BEGIN NOT ATOMIC IF SETVAL({}, {position}) IS NULL THEN SIGNAL SQLSTATE '45000' \
         SET MESSAGE_TEXT = 'the sequence advanced too fast to be moved; retry'; END IF; END",
        full_name(name)
    );
    let definition = TableDefinition {
        database: table.database.clone(),
        name: table.name.clone(),
        columns: table.columns.clone(),
        unique_keys: Vec::new(),
        auto_increment: None,
        view: None,
        definer: None,
    };
    SchemaChangeSpec {
        summary: Some(format!("move sequence {}", full_name(name))),
        back: Some("DO 0".to_owned()),
        told: ApplyDetection::Again(Vec::new()),
        changes: vec![
            Change::DropTable { database: table.database.clone(), name: table.name.clone() },
            Change::CreateTable {
                table: definition,
                sharding: TableSharding::Single { shard: Some(to) },
            },
        ],
        ..prepare::of_table(name, Some(table.id), sql.as_bytes())
    }
}
