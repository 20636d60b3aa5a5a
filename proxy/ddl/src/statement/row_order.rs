//! Handles an ALTER TABLE whose result depends on the order of the rows: one that numbers them, or
//! removes duplicates. Without a key, InnoDB keeps them in the order of their insertion, which on a
//! replica is that of their commits. Other engines fill the gaps of deleted rows, which a copy lacks.

use super::{online::has_rows, replay_safety::forbid_replay};
use crate::{
    Cluster,
    clauses::{AlterClauses, DeletedRows},
    key_changes::KeyChanges,
    row_id,
    shard::definition::show_create,
    spec::{RowCheck, SchemaChangeSpec, full_name, name_of},
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    details::ROW_ID,
    id::ShardId,
    replay,
    sql::quote_identifier,
};
use shardline_syntax::ddl::{AlterSpec, AlterTable, Key, ShownTable, splice};

/// Whether the table must first get a row id, whose values are logged and keep the order.
///
/// # Errors
/// It needs one and cannot have one.
pub(super) async fn needs_row_id(
    cluster: &Cluster,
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
    let has_order = shown.has_engine("InnoDB")
        && (shown.has_primary_key() || shown.keys().iter().any(is_clustered));
    // A replica of the cluster binlog lacks the row id.
    let has_row_id = table.column(ROW_ID).is_some();
    if has_order && !(has_row_id && changes.catalog.has_binlog()) {
        return Ok(false);
    }
    let Some((column, is_existing)) = affected_column(changes) else { return Ok(false) };
    if is_existing && is_numbered(cluster, changes, &column, wanted).await? {
        return Ok(false);
    }
    if !has_rows(cluster, table, wanted).await? {
        return Ok(false);
    }
    if has_order {
        wanted.is_inexact = true;
        return Ok(false);
    }
    let can_have_id = row_id::is_needed(shown.text)
        && changes.catalog.has_all_details()
        && table.kind != TableKind::Broadcast;
    if replay::is_in_use(changes.catalog) && can_have_id {
        return Ok(true);
    }
    let refusal =
        forbid_replay(cluster, &column, "it is not an InnoDB table with a primary key").await;
    refusal.map(|()| false).map_err(|mut error| {
        error.message.extend(b"; or copy the rows into a new table with INSERT .. SELECT");
        error
    })
}

/// The column that gets numbers, or the first of a new or changed unique key under IGNORE. The flag
/// means that an existing column gets them, where it is NULL or 0.
fn affected_column(changes: &KeyChanges<'_>) -> Option<(String, bool)> {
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
        return Some((key.columns.first()?.clone(), false));
    }
    // A sharded table is moved to one shard first, or refused.
    let name = &new.columns[new.auto_increment.filter(|_| old.sharding().is_none())?].name;
    let Some((from, _)) = changes.predecessor(name) else { return Some((name.clone(), false)) };
    (old.auto_increment != old.column_index(&from.name)).then(|| (from.name.clone(), true))
}

/// Whether every row has a number in `column`. If so, the change checks that again under a lock.
async fn is_numbered(
    cluster: &Cluster,
    changes: &KeyChanges<'_>,
    column: &str,
    wanted: &mut SchemaChangeSpec,
) -> Result<bool, SqlError> {
    let (old, column) = (changes.old.table, quote_identifier(column));
    let sql =
        format!("SELECT 1 FROM {} WHERE IFNULL({column}, 0) = 0 LIMIT 1", full_name(&name_of(old)));
    let shard = &owner(changes.catalog, old)?;
    let found = cluster.distributed.control.query(*shard, &sql).await;
    let found = found.map_err(|it| {
        SqlError::shard_unreachable(&changes.catalog.shard_name(*shard), &it.to_string())
    })?;
    if found.rows.is_empty() {
        let error = move |_: &str| {
            SqlError::blocked_by(&format!("a concurrent write of NULL or 0 to {column}"))
        };
        wanted.checks.push(RowCheck {
            tables: vec![name_of(old)],
            query: sql,
            error: Box::new(error),
        });
    }
    Ok(found.rows.is_empty())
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
    cluster: &Cluster,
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
    let shown = show_create(&cluster.distributed.control, shard, table).await;
    let shown = shown
        .map_err(|it| SqlError::shard_unreachable(&catalog.shard_name(shard), &it.to_string()))?;
    let option =
        format!(" AUTO_INCREMENT = {}, ", ShownTable::parse(&shown).next_id().unwrap_or(1));
    Ok(splice(sql, [(alter.specs_start..alter.specs_start, option)]))
}

/// Makes MySQL copy a table that gets the new AUTO_INCREMENT column `numbered`. In place, it skips a number
/// whenever its sort buffer is full, so the numbers would depend on each server's settings.
pub(super) fn with_copy_algorithm(
    (sql, alter): (&[u8], &AlterTable),
    numbered: Option<&str>,
) -> Vec<u8> {
    let is_added = alter.specs.iter().any(|spec| {
        matches!(spec, AlterSpec::Add(it) if it.column().is_some_and(|it| Some(&*it.name) == numbered))
    });
    if !is_added {
        return sql.to_vec();
    }
    let own = alter
        .options()
        .filter(|it| it.name == "ALGORITHM")
        .map(|it| (it.span.clone(), "ALGORITHM = COPY"));
    splice(sql, own.chain([(alter.specs_start..alter.specs_start, " ALGORITHM = COPY, ")]))
}
