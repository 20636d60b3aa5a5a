//! Prepares each kind of schema change: its SQL, rollback SQL, objects and catalog changes.

use super::{
    NewTable,
    change::{SchemaChangeSpec, object},
    check_database,
    dry_run::{self, AlterDryRun},
    existing, foreign_keys, global_index, rename, replacement, unique, values,
};
use crate::{
    cluster::{collations, schema::full_name},
    error::{SqlError, failure::Failure},
    session::Session,
};
use shardline_model::{
    catalog::{Catalog, UniqueKey},
    change::Change,
    id::{ShardId, TableId},
    schema::{ApplyDetection, SchemaObject},
    sql::quote_identifier,
    table_definition::TableSharding,
};
use shardline_router::plan::{Ddl, DdlKind, TableName};
use std::collections::{BTreeMap, BTreeSet};

/// The result of preparing a DDL statement.
pub(super) enum PreparedDdl {
    /// A change to apply on the shards and in the catalog.
    Change(Box<SchemaChangeSpec>),
    /// Nothing to do; the session has added a note that says why.
    Answered,
    /// The statement only adds unique keys that need global indexes.
    Unique(TableName, Vec<UniqueKey>),
}

/// Placeholder for the collation that the servers report once they have created the database.
const UNKNOWN_COLLATION: &str = "utf8mb4_general_ci";

impl Session {
    pub(super) async fn prepared(
        &mut self,
        catalog: &Catalog,
        ddl: &Ddl,
    ) -> Result<PreparedDdl, Failure> {
        let sql = ddl.sql.as_slice();
        let wanted = match &ddl.kind {
            DdlKind::CreateDatabase { name, if_not_exists } => {
                check_database(name)?;
                if catalog.databases.contains_key(name) {
                    self.exists_already(*if_not_exists, SqlError::database_exists(name))?;
                    return Ok(PreparedDdl::Answered);
                }
                existing::database(&self.exec.shared, name, sql).await
            }
            DdlKind::AlterDatabase { name } => {
                check_database(name)?;
                if !catalog.databases.contains_key(name) {
                    return Err(SqlError::unknown_database(name).into());
                }
                SchemaChangeSpec {
                    told: ApplyDetection::Again(Vec::new()),
                    ..of_database(name, sql)
                }
            }
            DdlKind::DropDatabase { name, if_exists } => {
                check_database(name)?;
                let Some(found) = catalog.databases.get(name) else {
                    self.exists_already(*if_exists, SqlError::no_database_to_drop(name))?;
                    return Ok(PreparedDdl::Answered);
                };
                SchemaChangeSpec {
                    tables: found.tables.values().map(|table| table.id).collect(),
                    told: ApplyDetection::Again(vec![super::NO_DATABASE_TO_DROP]),
                    changes: vec![Change::DropDatabase { name: name.clone() }],
                    ..of_database(name, sql)
                }
            }
            DdlKind::CreateTable { table, if_not_exists, sharding, like, or_replace: _ } => {
                check_database(&table.database)?;
                if !catalog.databases.contains_key(&table.database) {
                    return Err(SqlError::unknown_database(&table.database).into());
                }
                if catalog.table(&table.database, &table.table).is_some() {
                    self.exists_already(*if_not_exists, SqlError::table_exists(&table.table))?;
                    return Ok(PreparedDdl::Answered);
                }
                let wanted = NewTable { table, sharding: sharding.as_ref(), like: like.as_ref() };
                self.prepare_create_table(catalog, wanted, sql).await?
            }
            DdlKind::AlterTable { table, renamed } => {
                return self.prepare_alter_table(catalog, table, renamed.as_ref(), sql).await;
            }
            DdlKind::TruncateTable { table } => {
                check_database(&table.database)?;
                let found = catalog.table(&table.database, &table.table);
                if found.is_some_and(|found| found.is_view()) {
                    return Err(SqlError::no_such_table(&table.database, &table.table).into());
                }
                let id = known(catalog, table)?;
                if catalog.is_global_index(id) {
                    return Err(global_index::is_one(
                        &table.table,
                        "TRUNCATE the indexed table instead",
                    )
                    .into());
                }
                let numbered = found.is_some_and(|found| found.auto_increment.is_some());
                let mut wanted = SchemaChangeSpec {
                    told: ApplyDetection::Again(Vec::new()),
                    changes: numbered.then(|| restarted(table, 1)).into_iter().collect(),
                    ..of_table(table, Some(id), sql)
                };
                let indexes = catalog.global_indexes_of(id);
                for own in indexes.filter_map(|index| catalog.table_by_id(index.table)) {
                    let name =
                        TableName { database: own.database.clone(), table: own.name.clone() };
                    wanted.also.push(format!("TRUNCATE TABLE {}", full_name(&name)));
                    wanted.objects.insert(object(&name));
                    wanted.tables.insert(own.id);
                }
                wanted
            }
            DdlKind::DropGlobalIndex { table, name } => {
                let text =
                    dry_run::definition_text(&mut self.exec, first_shard(catalog)?, table).await?;
                if text.contains(&format!("\n  KEY {} (", quote_identifier(name))) {
                    return self.prepare_alter_table(catalog, table, None, sql).await;
                }
                global_index::dropped(catalog, table, name)?
            }
            DdlKind::RenameTables { pairs } => renamed_tables(catalog, pairs, sql)?,
            DdlKind::CreateView { view, there, materialized, body } => {
                return self
                    .prepare_create_view(catalog, view, *there, *materialized, (body, sql))
                    .await;
            }
            DdlKind::CreateTableAs { .. }
            | DdlKind::DropTables { .. }
            | DdlKind::DropViews { .. }
            | DdlKind::CreateGlobalIndex { .. }
            | DdlKind::Reshard { .. } => {
                return Err(SqlError::internal("unexpected kind of schema change").into());
            }
        };
        Ok(PreparedDdl::Change(Box::new(wanted)))
    }

    async fn prepare_create_table(
        &mut self,
        catalog: &Catalog,
        wanted: NewTable<'_>,
        sql: &[u8],
    ) -> Result<SchemaChangeSpec, Failure> {
        let table = wanted.table;
        let shard = first_shard(catalog)?;
        let (mut definition, keys, text) =
            dry_run::dry_run_create(&mut self.exec, shard, table, sql).await?;
        let sharding =
            collations::with_weights(&self.exec.shared, || wanted.sharding(&definition, catalog))
                .await?;
        let sharding = foreign_keys::beside(sharding, &keys, catalog, table);
        let mut made = of_table(table, None, sql);
        let mut over_shards = Vec::new();
        if let TableSharding::Sharded { columns, .. } = &sharding {
            values::check_key(columns, &text)?;
            let shard_key: Vec<&str> = columns.iter().map(String::as_str).collect();
            over_shards = unique::take_global_keys(&mut definition, &shard_key);
            if !over_shards.is_empty() {
                let plain = Self::plain_definition(&text, &over_shards)?;
                made.forward = format!("CREATE TABLE {} {plain}", full_name(table)).into_bytes();
            }
            let like = wanted.like.and_then(|like| catalog.table(&like.database, &like.table));
            let like = like.into_iter().flat_map(|like| catalog.unique_global_indexes(like.id));
            over_shards.extend(like.map(|index| index.key()));
        }
        made.objects.extend(wanted.like.map(object));
        if let TableSharding::Sharded { colocate: Some(with), .. } = &sharding {
            made.objects.insert(SchemaObject::Table(with.database.clone(), with.table.clone()));
        }
        let auto_increment = definition.auto_increment;
        let table_definition = definition.named(&table.database, &table.table);
        let change = Change::CreateTable { table: table_definition, sharding };
        let mut after = catalog.clone();
        let applied = after.apply(&change);
        applied.map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
        foreign_keys::check(&keys, &after, table, table)?;
        made.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(table)));
        made.changes = vec![change];
        let new = after.table(&table.database, &table.table).cloned();
        if let Some(new) = new.filter(|_| !over_shards.is_empty()) {
            global_index::check_cascades(&table.table, &text)?;
            self.index_new_table(&mut made, &mut after, &new, &over_shards).await?;
        }
        let added = after.groups.values().filter(|group| !catalog.groups.contains_key(&group.id));
        let key_types: Vec<_> = added.flat_map(|group| group.key_types.clone()).collect();
        collations::prepare(&self.exec.shared, &key_types).await?;
        made.changes.extend(self.asked_number(table, auto_increment, sql));
        Ok(made)
    }

    async fn prepare_alter_table(
        &mut self,
        catalog: &Catalog,
        table: &TableName,
        renamed: Option<&TableName>,
        sql: &[u8],
    ) -> Result<PreparedDdl, Failure> {
        check_database(&table.database)?;
        let id = known(catalog, table)?;
        let now = renamed.unwrap_or(table);
        check_database(&now.database)?;
        if now != table && catalog.table(&now.database, &now.table).is_some() {
            return Err(SqlError::table_exists(&now.table).into());
        }
        let shard = first_shard(catalog)?;
        let mut rehearsed =
            dry_run::dry_run_alter(&mut self.exec, catalog, shard, (table, now), sql).await?;
        let shard_key = catalog.table_by_id(id).map(|table| table.key_column_names());
        if let Some(shard_key) = shard_key.filter(|names| !names.is_empty()) {
            values::check_key(&shard_key, &rehearsed.texts.1)?;
            let new = unique::take_global_keys(&mut rehearsed.definition, &shard_key);
            if !new.is_empty() {
                return added_alone(table, new, &rehearsed);
            }
        }
        let mut wanted = of_table(table, Some(id), sql);
        let (before, after) = &rehearsed.texts;
        for index in catalog.global_indexes_of(id) {
            global_index::check_cascades(&table.table, after)?;
            let key = index.key();
            if !unique::has_plain(before, &key) || unique::has_plain(after, &key) {
                continue;
            }
            if unique::has_renamed(before, after, &key) {
                return Err(SqlError::not_supported(
                    format!("global index '{}' cannot be renamed", key.name),
                    "drop the index and add it again under the new name",
                )
                .into());
            }
            wanted.changes.push(Change::DropGlobalIndex { table: index.table });
            if let Some(own) = catalog.table_by_id(index.table) {
                let own_name =
                    TableName { database: own.database.clone(), table: own.name.clone() };
                wanted.objects.insert(object(&own_name));
                wanted.tables.insert(own.id);
                wanted.behind.push(own_name);
            }
        }
        if now != table {
            wanted.objects.insert(object(now));
            wanted.changes.push(rename(table, now));
        }
        let mut restart = self.asked_number(now, rehearsed.definition.auto_increment, sql);
        if let Some(old) = catalog.table_by_id(id) {
            values::check_key_stays(old, &rehearsed.definition)?;
            values::check_new_columns(&mut self.exec, old, &rehearsed.definition).await?;
            if old.auto_increment.is_none() && rehearsed.definition.auto_increment.is_some() {
                // AUTO_INCREMENT continues after the highest existing value.
                restart.get_or_insert_with(|| restarted(now, 1));
            }
        }
        wanted.changes.push(replacement(now, rehearsed.definition));
        wanted.back = rehearsed.difference.back;
        wanted.online =
            rehearsed.difference.only_speed && restart.is_none() && wanted.behind.is_empty();
        wanted.changes.extend(restart);
        Ok(PreparedDdl::Change(Box::new(wanted)))
    }

    /// Returns the shards' table definition, with plain indexes for the global unique keys.
    fn plain_definition(text: &str, keys: &[UniqueKey]) -> Result<String, SqlError> {
        unique::plain(text, keys).map_err(|name| {
            SqlError::not_supported(
                format!(
                    "unique key '{name}' does not include the shard key, so it must consist of \
                     full columns only"
                ),
                "add the shard key to it, or index full columns",
            )
        })
    }

    /// Returns the change that restarts the table's sequence at the statement's AUTO_INCREMENT.
    fn asked_number(&self, table: &TableName, column: Option<usize>, sql: &[u8]) -> Option<Change> {
        column?;
        dry_run::asked_counter(sql, self.exec.mode).map(|next| restarted(table, next))
    }
}

/// Requires that an ALTER that adds global unique keys changes nothing else.
fn added_alone(
    table: &TableName,
    keys: Vec<UniqueKey>,
    rehearsed: &AlterDryRun,
) -> Result<PreparedDdl, Failure> {
    let (before, after) = &rehearsed.texts;
    if unique::adds_alone(before, after, &keys) {
        return Ok(PreparedDdl::Unique(table.clone(), keys));
    }
    let names: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
    Err(SqlError::not_supported(
        format!(
            "cannot add unique keys without the shard key ({}) together with other changes",
            names.join(", ")
        ),
        "add them in a separate statement, on full columns: ALTER TABLE .. ADD UNIQUE (columns)",
    )
    .into())
}

/// Builds the schema change that creates a database with this statement.
pub(super) fn new_database(name: &str, sql: &[u8]) -> SchemaChangeSpec {
    let collation = UNKNOWN_COLLATION.to_owned();
    SchemaChangeSpec {
        back: Some(format!("DROP DATABASE IF EXISTS {}", quote_identifier(name))),
        changes: vec![Change::CreateDatabase { name: name.to_owned(), home: None, collation }],
        ..of_database(name, sql)
    }
}

fn of_database(name: &str, sql: &[u8]) -> SchemaChangeSpec {
    of_objects(BTreeSet::from([SchemaObject::Database(name.to_owned())]), sql)
}

pub(super) fn of_table(table: &TableName, id: Option<TableId>, sql: &[u8]) -> SchemaChangeSpec {
    let wanted = of_objects(BTreeSet::from([object(table)]), sql);
    SchemaChangeSpec { tables: id.into_iter().collect(), ..wanted }
}

pub(super) fn of_objects(objects: BTreeSet<SchemaObject>, sql: &[u8]) -> SchemaChangeSpec {
    SchemaChangeSpec {
        objects,
        tables: BTreeSet::new(),
        online: false,
        forward: sql.to_vec(),
        back: None,
        told: ApplyDetection::ByDefinition,
        also: Vec::new(),
        fill: None,
        changes: Vec::new(),
        first: Vec::new(),
        behind: Vec::new(),
    }
}

fn renamed_tables(
    catalog: &Catalog,
    pairs: &[(TableName, TableName)],
    sql: &[u8],
) -> Result<SchemaChangeSpec, Failure> {
    let mut wanted = of_objects(BTreeSet::new(), sql);
    // Tracks which names exist as the renames are applied in order.
    let mut names: BTreeMap<&TableName, bool> = BTreeMap::new();
    let mut back = Vec::new();
    for (old, new) in pairs {
        check_database(&old.database)?;
        check_database(&new.database)?;
        let in_catalog = |name: &TableName| catalog.table(&name.database, &name.table).is_some();
        if !names.get(old).copied().unwrap_or_else(|| in_catalog(old)) {
            return Err(SqlError::no_such_table(&old.database, &old.table).into());
        }
        if names.get(new).copied().unwrap_or_else(|| in_catalog(new)) {
            return Err(SqlError::table_exists(&new.table).into());
        }
        if !catalog.databases.contains_key(&new.database) {
            return Err(SqlError::unknown_database(&new.database).into());
        }
        names.insert(old, false);
        names.insert(new, true);
        let id = catalog.table(&old.database, &old.table).map(|table| table.id);
        wanted.tables.extend(id);
        wanted.objects.extend([object(old), object(new)]);
        wanted.changes.push(rename(old, new));
        back.push(format!("{} TO {}", full_name(new), full_name(old)));
    }
    back.reverse();
    wanted.back = Some(format!("RENAME TABLE {}", back.join(", ")));
    Ok(wanted)
}

fn restarted(table: &TableName, next: u64) -> Change {
    Change::RestartSequence { database: table.database.clone(), name: table.table.clone(), next }
}

fn known(catalog: &Catalog, table: &TableName) -> Result<TableId, SqlError> {
    let found = catalog.table(&table.database, &table.table);
    let found = found.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    if found.is_view() {
        return Err(SqlError::wrong_object(&table.database, &table.table, "BASE TABLE"));
    }
    Ok(found.id)
}

pub(super) fn first_shard(catalog: &Catalog) -> Result<ShardId, SqlError> {
    let mut shards = catalog.shards.keys().copied();
    shards.find(|shard| !catalog.is_joining(*shard)).ok_or_else(SqlError::no_shards)
}
