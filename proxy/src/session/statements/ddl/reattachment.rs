//! Checks that a table's foreign keys and triggers can be created again, before an exchange drops them.
//! A server keeps some that it would reject as new ones.

use super::{admin::definition_text, dry_run, prepare::first_shard};
use crate::{
    cluster::schema::{full_name, name_of},
    error::failure::Failure,
    execute::Executor,
};
use shardline_backend::state::Names;
use shardline_ddl::recycle::StoredTable;
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_identifier,
};
use shardline_syntax::{ddl::ShownTable, trigger::missing_columns};
use std::collections::BTreeSet;

/// The errors for too many columns and too large a row.
const NO_ROOM: [u16; 3] = [1005, 1117, 1118];

/// Describes a foreign key from or to the table that no longer fits its parent. Servers allow such
/// changes while `foreign_key_checks` is off.
pub(super) async fn broken_key(
    exec: &mut Executor,
    catalog: &Catalog,
    table: &Table,
) -> Result<Option<String>, Failure> {
    let mut keys = Vec::from_iter(table.foreign_keys().iter().map(|key| (table, key)));
    keys.extend(catalog.children_of(table).into_iter().map(|(child, key)| (&**child, key)));
    for (child, key) in keys {
        let Some(parent) = catalog.table(&key.parent_database, &key.parent_table) else { continue };
        let collation =
            |table: &Table, name: &str| table.column(name).map(|it| it.collation.clone());
        if key
            .columns
            .iter()
            .zip(&key.parent_columns)
            .any(|(own, other)| collation(child, own) != collation(parent, other))
        {
            return Ok(Some(format!(
                "the columns of foreign key '{}' differ from its parent's",
                key.name
            )));
        }
        let primary = parent.unique_keys.first().map(|it| &it.columns[..]).unwrap_or_default();
        if !exec.mode.is_mariadb() || parent.is_view() || primary.starts_with(&key.parent_columns) {
            continue;
        }
        let (_, text) = definition_text(&exec.shared, &name_of(parent)).await?;
        let is_indexed = ShownTable::parse(&text).keys().iter().any(|index| {
            // InnoDB appends the primary key to each index.
            let own = Vec::from_iter(index.parts.iter().map(|(name, _)| name));
            let mut all = own.iter().copied().chain(primary.iter().filter(|it| !own.contains(it)));
            key.parent_columns
                .iter()
                .all(|name| all.next().is_some_and(|it| it.eq_ignore_ascii_case(name)))
        });
        if !is_indexed {
            return Ok(Some(format!(
                "the parent of foreign key '{}' has no index for it",
                key.name
            )));
        }
    }
    Ok(None)
}

/// Describes a trigger's missing column, if the table has no room for its stand-in.
pub(super) async fn unfit_stand_in(
    exec: &mut Executor,
    table: &Table,
    stored: &StoredTable,
) -> Result<Option<String>, Failure> {
    let shown = ShownTable::parse(&stored.definition);
    let missing = BTreeSet::from_iter(
        stored
            .attachments
            .triggers
            .iter()
            .flat_map(|it| missing_columns(&it.create, &it.sql_mode, &shown)),
    );
    let Some(first) = missing.first() else { return Ok(None) };
    let (shard, copy) = (first_shard(&exec.catalog())?, dry_run::copy(exec, "new"));
    let added =
        Vec::from_iter(missing.iter().map(|it| format!("ADD {} TINYINT", quote_identifier(it))));
    let create = format!("CREATE TABLE {} LIKE {}", full_name(&copy), full_name(&name_of(table)));
    let alter = format!("ALTER TABLE {} {}", full_name(&copy), added.join(", "));
    let probe = async |exec: &mut Executor| {
        exec.state.set_names(Names::utf8mb4());
        dry_run::run_ddl(exec, shard, create.as_bytes()).await?;
        dry_run::run_ddl(exec, shard, alter.as_bytes()).await
    };
    match dry_run::in_own_schema(exec, "TABLE", shard, &[&copy], probe).await {
        Err(Failure::Sql(error)) if NO_ROOM.contains(&error.number) => {
            Ok(Some(format!("a trigger names the missing column '{first}'")))
        }
        done => done.map(|()| None),
    }
}
