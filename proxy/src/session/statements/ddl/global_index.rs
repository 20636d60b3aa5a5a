//! DDL for global indexes. An internal index table is created on every shard; from then on, DML
//! maintains it in the same transaction. Existing rows are backfilled.

use super::{
    change::{self, SchemaChangeSpec, object},
    dry_run, prepare,
};
use crate::{
    cluster::{
        schema::{Definition, full_name, name_of},
        schema_change::of_state,
    },
    error::{SqlError, failure::Failure},
    session::{Session, statements::trigger},
};
use shardline_backend::state::{Names, SessionState};
use shardline_ddl::{
    definition::{self, Key},
    index_table, unique,
};
use shardline_model::{
    catalog::{Catalog, Table, UniqueKey},
    change::{Change, ChangeError},
    details::ReferentialAction,
    global_index::GlobalIndex,
    id::{Incarnation, TableId},
    schema::{ApplyDetection, NewSchemaChange, SchemaFill},
    sql::quote_identifier,
    table_definition::{ShardingFunction, TableSharding},
};
use shardline_router::plan::{Ddl, DdlKind, TableName};
use std::{sync::Arc, time::Instant};

/// Name prefix of global index tables.
pub(crate) const PREFIX: &str = "_shardline_index_";
/// Placeholder for the id of the table that the same schema change creates.
const LAST_MADE: TableId = TableId(0);

/// The table that stores a global index, and the catalog changes that add it.
struct IndexTable {
    table: Arc<Table>,
    sql: String,
    create: Change,
    add: Change,
}

impl IndexTable {
    /// Builds the index table for `index`, and applies its changes to the scratch catalog `trial`.
    fn of(trial: &mut Catalog, table: &Table, index: GlobalIndex) -> Result<Self, SqlError> {
        let mut names = (1..).map(|number| format!("{PREFIX}{number}"));
        let name =
            names.find(|name| trial.table(&table.database, name).is_none()).unwrap_or_default();
        let (entry, sql) = index
            .entry(table, "")
            .zip(index_table::create_sql(&name, table, &index))
            .ok_or_else(missing)?;
        let columns: Vec<_> = entry.into_iter().map(|(column, _)| column).collect();
        let keys = columns.iter().take(index.columns.len()).map(|column| column.name.clone());
        let sharding = TableSharding::Sharded {
            columns: keys.collect(),
            function: ShardingFunction::Hash,
            colocate: None,
        };
        let unique_keys =
            vec![UniqueKey { name: "PRIMARY".to_owned(), columns: index.primary_key() }];
        let definition = Definition { columns, unique_keys, auto_increment: None };
        let create =
            Change::CreateTable { table: definition.named(&table.database, &name), sharding };
        let invalid = |error: ChangeError| SqlError::invalid_sharding(error.to_string());
        trial.apply(&create).map_err(invalid)?;
        let own = trial.table(&table.database, &name).cloned().ok_or_else(missing)?;
        let placement = own.group(trial).ok_or_else(missing)?.placement.clone();
        let add = Change::AddGlobalIndex {
            database: table.database.clone(),
            name,
            of: table.id,
            index,
            placement,
        };
        trial.apply(&add).map_err(invalid)?;
        Ok(Self { table: own, sql, create, add })
    }
}

/// Makes a schema change also build a global index. `trial` is the catalog after the change. A table
/// that `is_new` needs no backfill.
pub(super) fn attach(
    wanted: &mut SchemaChangeSpec,
    trial: &mut Catalog,
    table: &Table,
    index: GlobalIndex,
    is_new: bool,
) -> Result<(), SqlError> {
    let IndexTable { table: own, sql, create, mut add } =
        IndexTable::of(trial, table, index.clone())?;
    match &mut add {
        Change::AddGlobalIndex { of, .. } if is_new => *of = LAST_MADE,
        _ => wanted.fills.push(fill(trial, table, &own, &index)?),
    }
    let name = name_of(&own);
    let mut first = prepare::of_table(&name, None, sql.as_bytes());
    first.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(&name)));
    first.changes = vec![create];
    wanted.objects.insert(object(&name));
    wanted.changes.push(add);
    wanted.first.push((name, first));
    Ok(())
}

impl Session {
    /// Adds a global index to an existing table: starts index maintenance, backfills, then adds a
    /// matching local index on each shard if missing. A unique index fails on duplicates.
    pub(super) async fn add_global_index(
        &mut self,
        name: &TableName,
        key: &Key,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let index = loop {
            let catalog = Catalog::clone(&self.exec.catalog());
            let check = catalog.check_table_not_moving(&name.database, &name.table);
            check.map_err(|error| SqlError::table_moves(error.to_string()))?;
            let table = catalog.table(&name.database, &name.table);
            let table =
                table.ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
            if table.sharding().is_none() {
                let reason =
                    format!("table '{}' is not sharded, so it needs no global index", table.name);
                return Err(SqlError::invalid_sharding(reason + "; use an ordinary index").into());
            }
            let shard = prepare::first_shard(&catalog)?;
            trigger::check_all_recorded(
                &self.exec.shared,
                shard,
                &[name],
                "staged writes would not fire it",
            )
            .await?;
            check_cascades(
                &catalog,
                name,
                &dry_run::definition_text(&mut self.exec, shard, name).await?,
            )?;
            let index =
                GlobalIndex { filling: true, ..described(table, key, &table.key_column_names())? };
            if change::apply(&mut self.exec, added(&catalog, table, index.clone())?, deadline)
                .await?
            {
                break index;
            }
        };
        let added =
            match self.apply_until_done(|catalog| filled(catalog, name, &key.name), deadline).await
            {
                Ok(()) => self.add_plain_index(name, &index, key, deadline).await,
                Err(failure) => Err(failure),
            };
        if added.is_err() {
            self.apply_until_done(|catalog| dropped(catalog, name, &key.name), deadline).await?;
        }
        added
    }

    async fn apply_until_done(
        &mut self,
        prepare: impl Fn(&Catalog) -> Result<SchemaChangeSpec, SqlError>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        loop {
            let wanted = prepare(&self.exec.catalog())?;
            if change::apply(&mut self.exec, wanted, deadline).await? {
                return Ok(());
            }
        }
    }

    /// Adds the local index with which each shard finds its own rows.
    async fn add_plain_index(
        &mut self,
        table: &TableName,
        index: &GlobalIndex,
        key: &Key,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if self.shards_key(table, index).await?.is_some_and(|plain| plain.parts == key.parts) {
            return Ok(());
        }
        let line =
            unique::plain_line(index, Some(key.line.as_str()).filter(|line| !line.is_empty()));
        self.alter(table, &format!("ADD {line}"), deadline).await
    }

    /// Returns the shards' index with a global index's name.
    async fn shards_key(
        &mut self,
        table: &TableName,
        index: &GlobalIndex,
    ) -> Result<Option<Key>, Failure> {
        let shard = prepare::first_shard(&self.exec.catalog())?;
        let keys = definition::keys(&dry_run::definition_text(&mut self.exec, shard, table).await?);
        Ok(keys.into_iter().find(|key| key.name.eq_ignore_ascii_case(&index.name)))
    }

    async fn alter(
        &mut self,
        table: &TableName,
        clauses: &str,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let sql = format!("ALTER TABLE {} {clauses}", full_name(table));
        let kind = DdlKind::AlterTable { table: table.clone(), renamed: None };
        self.change_schema(&Ddl { kind, sql: sql.into_bytes() }, deadline).await
    }

    /// After a reshard, leaves to the shards the unique keys that they can now enforce themselves.
    pub(super) async fn drop_needless_indexes(
        &mut self,
        name: &TableName,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let catalog = Catalog::clone(&self.exec.catalog());
        let Some(table) = catalog.table(&name.database, &name.table) else { return Ok(()) };
        for index in catalog.unique_global_indexes(table.id) {
            let Some(key) = self.shards_key(name, index).await? else { continue };
            if !key.covers(&table.key_column_names()) {
                continue;
            }
            if key.is_unique {
                self.apply_until_done(|catalog| dropped(catalog, name, &index.name), deadline)
                    .await?;
            } else {
                let line = unique::shown_line(index, Some(&key.line));
                self.alter(
                    name,
                    &format!("DROP INDEX {}, ADD {line}", quote_identifier(&key.name)),
                    deadline,
                )
                .await?;
            }
        }
        Ok(())
    }
}

/// Builds the error for a statement that names a global index table.
pub(super) fn is_one(name: &str, instead: &str) -> SqlError {
    SqlError::not_supported(format!("'{name}' is a global index"), instead)
}

/// Before cluster version 4, rejects cascading foreign keys: they would bypass a global index.
pub(super) fn check_cascades(
    catalog: &Catalog,
    table: &TableName,
    text: &str,
) -> Result<(), SqlError> {
    let keys = definition::constraints(text, &table.database).foreign_keys;
    let mut actions = keys.iter().flat_map(|key| [key.on_delete, key.on_update]);
    if catalog.has_all_details() || actions.all(|action| action == ReferentialAction::Restrict) {
        return Ok(());
    }
    Err(SqlError::not_supported(
        format!(
            "table '{}' has a cascading foreign key, whose changes would bypass the global index",
            table.table
        ),
        "finish the upgrade with `shardline cluster finalize`",
    ))
}

/// Describes the global index for a key.
pub(super) fn described(
    table: &Table,
    key: &Key,
    shard_key: &[&str],
) -> Result<GlobalIndex, SqlError> {
    if let Some((name, _)) =
        key.parts.iter().find(|(name, _)| !name.is_empty() && table.column(name).is_none())
    {
        return Err(SqlError::no_such_key_column(name));
    }
    let hint = "give the table a primary key, and index only columns";
    unique::describe(table, key, shard_key).map_err(|reason| SqlError::not_supported(reason, hint))
}

/// Builds the schema change that adds an empty global index.
pub(super) fn added(
    catalog: &Catalog,
    table: &Table,
    index: GlobalIndex,
) -> Result<SchemaChangeSpec, SqlError> {
    let one = IndexTable::of(&mut catalog.clone(), table, index)?;
    let mut wanted = prepare::of_table(&name_of(table), Some(table.id), one.sql.as_bytes());
    wanted.objects.insert(object(&name_of(&one.table)));
    wanted.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(&name_of(&one.table))));
    wanted.changes = vec![one.create, one.add];
    Ok(wanted)
}

/// Builds the online schema change that backfills an index with the existing rows.
pub(super) fn filled(
    catalog: &Catalog,
    name: &TableName,
    index: &str,
) -> Result<SchemaChangeSpec, SqlError> {
    let table = catalog.table(&name.database, &name.table);
    let table = table.ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
    let index = catalog.global_index(table, index).ok_or_else(missing)?;
    let own = catalog.table_by_id(index.table).ok_or_else(missing)?;
    let nothing = format!("DO 0 /* rows of {} for its index {} */", name.table, index.name);
    let mut wanted = prepare::of_table(name, Some(table.id), nothing.as_bytes());
    wanted.objects.insert(object(&name_of(own)));
    wanted.tables.insert(own.id);
    wanted.online = true;
    wanted.told = ApplyDetection::Again(Vec::new());
    wanted.back = Some("DO 0".to_owned());
    wanted.fills = vec![fill(catalog, table, own, index)?];
    wanted.changes = vec![Change::FillGlobalIndex { table: index.table }];
    Ok(wanted)
}

fn fill(
    catalog: &Catalog,
    table: &Table,
    own: &Table,
    index: &GlobalIndex,
) -> Result<SchemaFill, SqlError> {
    index_table::fill(catalog, table, own, index).ok_or_else(missing)
}

fn missing() -> SqlError {
    SqlError::internal("the global index no longer exists")
}

/// Builds the schema change that drops a global index.
pub(super) fn dropped(
    catalog: &Catalog,
    table: &TableName,
    name: &str,
) -> Result<SchemaChangeSpec, SqlError> {
    let found = catalog.table(&table.database, &table.table);
    let found = found.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    let index = catalog.global_index(found, name).cloned();
    let own = index.as_ref().and_then(|index| catalog.table_by_id(index.table));
    let (Some(index), Some(own)) = (index, own) else {
        return Err(SqlError::internal("the global index no longer exists"));
    };
    let own_name = TableName { database: own.database.clone(), table: own.name.clone() };
    let sql = format!("DROP TABLE {}", full_name(&own_name));
    let mut wanted = prepare::of_table(table, Some(found.id), sql.as_bytes());
    wanted.objects.insert(object(&own_name));
    wanted.tables.insert(own.id);
    wanted.told = ApplyDetection::Again(vec![super::NO_TABLE_TO_DROP]);
    wanted.changes = vec![
        Change::DropGlobalIndex { table: index.table },
        Change::DropTable { database: own_name.database, name: own_name.table },
    ];
    Ok(wanted)
}

/// Builds the schema change that drops a global index whose backfill was abandoned.
pub(crate) fn abandoned(
    catalog: &Catalog,
    index: &GlobalIndex,
    owner: Incarnation,
) -> Option<NewSchemaChange> {
    let table = catalog.table_by_id(index.of)?;
    let name = TableName { database: table.database.clone(), table: table.name.clone() };
    let state = SessionState::new(Names::utf8mb4(), None);
    Some(dropped(catalog, &name, &index.name).ok()?.asked_by(owner, of_state(&state)))
}
