//! Handles an ALTER TABLE whose result depends on the order of the rows: one that numbers them, or
//! removes duplicates. Without a key, InnoDB keeps them in the order of their insertion, which on a
//! replica is that of their commits. Other engines fill the gaps of deleted rows, which a copy lacks.

use super::{online::has_rows, replay_safety::forbid_replay};
use crate::{
    cluster::{
        context::Shared,
        schema::{full_name, name_of, show_create},
        schema_change::row_probe::has_more_rows,
    },
    error::SqlError,
};
use shardline_ddl::{
    clauses::{AlterClauses, DeletedRows},
    key_changes::KeyChanges,
    row_id,
    spec::SchemaChangeSpec,
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::ShardId,
    replay,
    sql::quote_identifier,
};
use shardline_syntax::ddl::{AlterTable, Key, ShownTable, splice};

/// A replica may scan the table for each row that gets its id.
const ROWS_MAX: u64 = 20_000;

/// Whether the table must first get a row id, whose values are logged and keep the order.
///
/// # Errors
/// It needs one and cannot have one.
pub(super) async fn needs_row_id(
    shared: &Shared,
    changes: &KeyChanges<'_>,
    wanted: &mut SchemaChangeSpec,
) -> Result<bool, SqlError> {
    let (table, shown) = (changes.old.table, changes.old.shown);
    let is_clustered = |key: &Key| {
        let is_whole = |(name, prefix): &(String, u32)| {
            *prefix == 0 && table.column(name).is_some_and(|it| !it.nullable)
        };
        key.is_unique && key.parts.iter().all(is_whole) && !key.line.contains(" USING HASH")
    };
    if shown.has_engine("InnoDB")
        && (shown.has_primary_key() || shown.keys().iter().any(is_clustered))
    {
        return Ok(false);
    }
    let Some(column) = affected_column(shared, changes).await? else { return Ok(false) };
    if !has_rows(shared, table, wanted).await? {
        return Ok(false);
    }
    let can_have_id = row_id::is_needed(shown.text)
        && changes.catalog.has_all_details()
        && table.kind != TableKind::Broadcast;
    if replay::is_in_use(changes.catalog)
        && can_have_id
        && !has_more_rows(shared, table, ROWS_MAX).await?
    {
        return Ok(true);
    }
    let refusal =
        forbid_replay(shared, &column, "it is not an InnoDB table with a primary key").await;
    refusal.map(|()| false).map_err(|mut error| {
        error.message.extend(b"; or copy the rows into a new table with INSERT .. SELECT");
        error
    })
}

/// The column that gets numbers, or the first of a new or changed unique key under IGNORE.
async fn affected_column(
    shared: &Shared,
    changes: &KeyChanges<'_>,
) -> Result<Option<String>, SqlError> {
    let (old, new) = (changes.old.table, changes.new.table);
    let is_changed = |name: &String| {
        changes.old.shown.column_line(name) != changes.new.shown.column_line(name)
            || changes.predecessor(name).is_none_or(|(from, to)| from != to || to.generated)
    };
    if changes.clauses.may_remove_rows
        && changes.clauses.deleted_rows != Some(DeletedRows::OfPartitions)
        && let Some(key) = new
            .unique_keys
            .iter()
            .find(|key| !old.unique_keys.contains(key) || key.columns.iter().any(is_changed))
    {
        return Ok(key.columns.first().cloned());
    }
    // A sharded table is moved to one shard first, or refused.
    let Some(at) = new.auto_increment.filter(|_| old.sharding().is_none()) else { return Ok(None) };
    let name = new.columns[at].name.clone();
    let Some((from, _)) = changes.predecessor(&name) else { return Ok(Some(name)) };
    if old.auto_increment == old.column_index(&from.name) {
        return Ok(None);
    }
    let sql = format!(
        "SELECT 1 FROM {} WHERE IFNULL({}, 0) = 0 LIMIT 1",
        full_name(&name_of(old)),
        quote_identifier(&from.name)
    );
    let shard = &owner(changes.catalog, old)?;
    let found = shared.distributed.control.query(*shard, &sql).await;
    let found = found.map_err(|it| {
        SqlError::shard_unreachable(&changes.catalog.shard_name(*shard), &it.to_string())
    })?;
    Ok((!found.rows.is_empty()).then_some(name))
}

fn owner(catalog: &Catalog, table: &Table) -> Result<ShardId, SqlError> {
    match table.kind {
        TableKind::Single { shard } => Ok(shard),
        TableKind::Sharded(_) | TableKind::Broadcast => super::prepare::first_shard(catalog),
    }
}

/// Spells out the counter of a statement that moves AUTO_INCREMENT to the column `numbered`. The
/// numbers start at it, and a rolled-back INSERT advances it on the primary alone.
pub(super) async fn with_counter(
    shared: &Shared,
    (catalog, table): (&Catalog, &Table),
    (sql, alter): (&[u8], &AlterTable),
    numbered: Option<&str>,
) -> Result<Vec<u8>, SqlError> {
    let clauses = AlterClauses::of(alter);
    let is_moved = table.auto_increment.zip(numbered).is_some_and(|(at, numbered)| {
        let old = &table.columns[at].name;
        let renamed = clauses.renames.iter().find(|it| it.0.eq_ignore_ascii_case(old));
        // Dropping the column resets the counter.
        !clauses.drops.iter().any(|it| it.eq_ignore_ascii_case(old))
            && !renamed.map_or(old, |it| &it.1).eq_ignore_ascii_case(numbered)
    });
    if !is_moved
        || table.sharding().is_some()
        || alter.options().any(|it| it.name == "AUTO_INCREMENT")
    {
        return Ok(sql.to_vec());
    }
    let shard = owner(catalog, table)?;
    let shown = show_create(&shared.distributed.control, shard, table).await;
    let shown = shown
        .map_err(|it| SqlError::shard_unreachable(&catalog.shard_name(shard), &it.to_string()))?;
    let option =
        format!(" AUTO_INCREMENT = {}, ", ShownTable::parse(&shown).next_id().unwrap_or(1));
    Ok(splice(sql, [(alter.specs_start..alter.specs_start, option)]))
}
