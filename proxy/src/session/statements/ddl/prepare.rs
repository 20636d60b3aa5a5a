//! Prepares each kind of schema change: its SQL, rollback SQL, objects and catalog changes.

use super::{
    NewTable,
    change::{Wanted, object},
    check_database, existing, foreign, global,
    rehearsal::{self, Rehearsed},
    rename, replacement, unique, values,
};
use crate::{
    cluster::{collations, schema::full_name},
    error::{SqlError, failure::Failure},
    session::Session,
};
use shardline_model::{
    catalog::{Catalog, UniqueKey},
    change::Change,
    declared::TableSharding,
    id::{ShardId, TableId},
    schema::{SchemaObject, SchemaTold},
    sql::quote_identifier,
};
use shardline_router::plan::{Ddl, DdlKind, TableName};
use std::collections::{BTreeMap, BTreeSet};

/// The result of preparing a DDL statement.
pub(super) enum Prepared {
    /// A change to apply on the shards and in the catalog.
    Change(Box<Wanted>),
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
    ) -> Result<Prepared, Failure> {
        let sql = ddl.sql.as_slice();
        let wanted = match &ddl.kind {
            DdlKind::CreateDatabase { name, if_not_exists } => {
                check_database(name)?;
                if catalog.databases.contains_key(name) {
                    self.exists_already(*if_not_exists, SqlError::database_exists(name))?;
                    return Ok(Prepared::Answered);
                }
                existing::database(&self.exec.shared, name, sql).await
            }
            DdlKind::AlterDatabase { name } => {
                check_database(name)?;
                if !catalog.databases.contains_key(name) {
                    return Err(SqlError::unknown_database(name).into());
                }
                Wanted { told: SchemaTold::Again(Vec::new()), ..of_database(name, sql) }
            }
            DdlKind::DropDatabase { name, if_exists } => {
                check_database(name)?;
                let Some(found) = catalog.databases.get(name) else {
                    self.exists_already(*if_exists, SqlError::no_database_to_drop(name))?;
                    return Ok(Prepared::Answered);
                };
                Wanted {
                    tables: found.tables.values().map(|table| table.id).collect(),
                    told: SchemaTold::Again(vec![super::NO_DATABASE_TO_DROP]),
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
                    return Ok(Prepared::Answered);
                }
                let wanted = NewTable { table, sharding: sharding.as_ref(), like: like.as_ref() };
                self.created_table(catalog, wanted, sql).await?
            }
            DdlKind::AlterTable { table, renamed } => {
                return self.altered_table(catalog, table, renamed.as_ref(), sql).await;
            }
            DdlKind::TruncateTable { table } => {
                check_database(&table.database)?;
                let found = catalog.table(&table.database, &table.table);
                if found.is_some_and(|found| found.is_view()) {
                    return Err(SqlError::no_such_table(&table.database, &table.table).into());
                }
                let id = known(catalog, table)?;
                if catalog.is_global_index(id) {
                    return Err(
                        global::is_one(&table.table, "TRUNCATE the indexed table instead").into()
                    );
                }
                let numbered = found.is_some_and(|found| found.auto_increment.is_some());
                let mut wanted = Wanted {
                    told: SchemaTold::Again(Vec::new()),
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
                let text = rehearsal::definition_text(&mut self.exec, first_shard(catalog)?, table)
                    .await?;
                if text.contains(&format!("\n  KEY {} (", quote_identifier(name))) {
                    return self.altered_table(catalog, table, None, sql).await;
                }
                global::dropped(catalog, table, name)?
            }
            DdlKind::RenameTables { pairs } => renamed_tables(catalog, pairs, sql)?,
            DdlKind::CreateView { view, there, materialized, body } => {
                return self.created_view(catalog, view, *there, *materialized, (body, sql)).await;
            }
            DdlKind::CreateTableAs { .. }
            | DdlKind::DropTables { .. }
            | DdlKind::DropViews { .. }
            | DdlKind::CreateGlobalIndex { .. }
            | DdlKind::Reshard { .. } => {
                return Err(SqlError::internal("unexpected kind of schema change").into());
            }
        };
        Ok(Prepared::Change(Box::new(wanted)))
    }

    async fn created_table(
        &mut self,
        catalog: &Catalog,
        wanted: NewTable<'_>,
        sql: &[u8],
    ) -> Result<Wanted, Failure> {
        let table = wanted.table;
        let shard = first_shard(catalog)?;
        let (mut definition, keys, text) =
            rehearsal::rehearse_create(&mut self.exec, shard, table, sql).await?;
        let sharding =
            collations::with_weights(&self.exec.shared, || wanted.sharding(&definition, catalog))
                .await?;
        let sharding = foreign::beside(sharding, &keys, catalog, table);
        let mut made = of_table(table, None, sql);
        let mut over_shards = Vec::new();
        if let TableSharding::Sharded { columns, .. } = &sharding {
            values::check_key(columns, &text)?;
            let shard_key: Vec<&str> = columns.iter().map(String::as_str).collect();
            over_shards = unique::taken_out(&mut definition, &shard_key);
            if !over_shards.is_empty() {
                let plain = Self::plain_definition(&text, &over_shards)?;
                made.forward = format!("CREATE TABLE {} {plain}", full_name(table)).into_bytes();
            }
            let like = wanted.like.and_then(|like| catalog.table(&like.database, &like.table));
            let like = like.into_iter().flat_map(|like| catalog.keys_over_shards(like.id));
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
        foreign::check(&keys, &after, table, table)?;
        made.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(table)));
        made.changes = vec![change];
        let new = after.table(&table.database, &table.table).cloned();
        if let Some(new) = new.filter(|_| !over_shards.is_empty()) {
            global::check_cascades(&table.table, &text)?;
            self.index_new_table(&mut made, &mut after, &new, &over_shards).await?;
        }
        let added = after.groups.values().filter(|group| !catalog.groups.contains_key(&group.id));
        let key_types: Vec<_> = added.flat_map(|group| group.key_types.clone()).collect();
        collations::prepare(&self.exec.shared, &key_types).await?;
        made.changes.extend(self.asked_number(table, auto_increment, sql));
        Ok(made)
    }

    async fn altered_table(
        &mut self,
        catalog: &Catalog,
        table: &TableName,
        renamed: Option<&TableName>,
        sql: &[u8],
    ) -> Result<Prepared, Failure> {
        check_database(&table.database)?;
        let id = known(catalog, table)?;
        let now = renamed.unwrap_or(table);
        check_database(&now.database)?;
        if now != table && catalog.table(&now.database, &now.table).is_some() {
            return Err(SqlError::table_exists(&now.table).into());
        }
        let shard = first_shard(catalog)?;
        let mut rehearsed =
            rehearsal::rehearse_alter(&mut self.exec, catalog, shard, (table, now), sql).await?;
        let shard_key = catalog.table_by_id(id).map(|table| table.key_column_names());
        if let Some(shard_key) = shard_key.filter(|names| !names.is_empty()) {
            values::check_key(&shard_key, &rehearsed.texts.1)?;
            let new = unique::taken_out(&mut rehearsed.definition, &shard_key);
            if !new.is_empty() {
                return added_alone(table, new, &rehearsed);
            }
        }
        let mut wanted = of_table(table, Some(id), sql);
        let (before, after) = &rehearsed.texts;
        for index in catalog.global_indexes_of(id) {
            global::check_cascades(&table.table, after)?;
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
        Ok(Prepared::Change(Box::new(wanted)))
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
        rehearsal::asked_counter(sql, self.exec.mode).map(|next| restarted(table, next))
    }
}

/// Requires that an ALTER that adds global unique keys changes nothing else.
fn added_alone(
    table: &TableName,
    keys: Vec<UniqueKey>,
    rehearsed: &Rehearsed,
) -> Result<Prepared, Failure> {
    let (before, after) = &rehearsed.texts;
    if unique::adds_alone(before, after, &keys) {
        return Ok(Prepared::Unique(table.clone(), keys));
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
pub(super) fn new_database(name: &str, sql: &[u8]) -> Wanted {
    let collation = UNKNOWN_COLLATION.to_owned();
    Wanted {
        back: Some(format!("DROP DATABASE IF EXISTS {}", quote_identifier(name))),
        changes: vec![Change::CreateDatabase { name: name.to_owned(), home: None, collation }],
        ..of_database(name, sql)
    }
}

fn of_database(name: &str, sql: &[u8]) -> Wanted {
    of_objects(BTreeSet::from([SchemaObject::Database(name.to_owned())]), sql)
}

pub(super) fn of_table(table: &TableName, id: Option<TableId>, sql: &[u8]) -> Wanted {
    let wanted = of_objects(BTreeSet::from([object(table)]), sql);
    Wanted { tables: id.into_iter().collect(), ..wanted }
}

pub(super) fn of_objects(objects: BTreeSet<SchemaObject>, sql: &[u8]) -> Wanted {
    Wanted {
        objects,
        tables: BTreeSet::new(),
        online: false,
        forward: sql.to_vec(),
        back: None,
        told: SchemaTold::ByDefinition,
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
) -> Result<Wanted, Failure> {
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
