//! DDL for global indexes. An internal index table is created on every shard; from then on, DML
//! maintains it in the same transaction. Existing rows are backfilled online.

use super::{
    change::{self, SchemaChangeSpec, object},
    dry_run, prepare, unique,
};
use crate::{
    cluster::{
        schema::{Definition, full_name},
        schema_change::of_state,
    },
    error::{SqlError, failure::Failure},
    session::{Session, statements::trigger},
};
use shardline_backend::state::{Names, SessionState};
use shardline_model::{
    catalog::{Catalog, Column, Table, UniqueKey},
    change::{Change, ChangeError},
    global_index::{GlobalIndex, can_be_indexed, row_locator_columns},
    id::{Incarnation, TableId},
    predicate,
    schema::{ApplyDetection, NewSchemaChange, SchemaFill},
    sql::quote_identifier,
    table_definition::{ShardingFunction, TableDefinition, TableSharding},
};
use shardline_router::plan::{Ddl, DdlKind, TableName};
use std::time::Instant;

/// Rows per backfill chunk. They are locked while they are copied.
const PAGE: usize = 500;
/// Name prefix of global index tables.
pub(crate) const PREFIX: &str = "_shardline_index_";
/// Placeholder for a table id that the catalog assigns later.
const UNKNOWN: TableId = TableId(0);
/// Placeholder for the id of the table that the same schema change creates.
const LAST_MADE: TableId = TableId(0);

/// The table that stores a global index, and the catalog changes that add it.
struct IndexTable {
    name: TableName,
    sql: String,
    create: Change,
    add: Change,
}

impl Session {
    /// Builds the index table for `index`, and applies its changes to the scratch catalog `trial`.
    async fn index_table(
        &mut self,
        trial: &mut Catalog,
        table: &Table,
        index: GlobalIndex,
    ) -> Result<IndexTable, Failure> {
        let names = (1..).map(|number| format!("{PREFIX}{number}"));
        let mut names = names.filter(|name| trial.table(&table.database, name).is_none());
        let name = TableName {
            database: table.database.clone(),
            table: names
                .next()
                .ok_or_else(|| SqlError::internal("no unused name for the global index table"))?,
        };
        let sql = create_sql(&name, table, &index)?;
        let shard = prepare::first_shard(trial)?;
        let (definition, _, _) =
            dry_run::dry_run_create(&mut self.exec, shard, &name, sql.as_bytes()).await?;
        let create = create_change(&name, definition, &index);
        let invalid = |error: ChangeError| SqlError::invalid_sharding(error.to_string());
        trial.apply(&create).map_err(invalid)?;
        let made = trial.table(&name.database, &name.table).cloned();
        let made = made.ok_or_else(|| SqlError::internal("the global index has no table"))?;
        let placement = made.group(trial).map(|group| group.placement.clone());
        let placement =
            placement.ok_or_else(|| SqlError::internal("the global index has no placement"))?;
        let add = Change::AddGlobalIndex {
            database: name.database.clone(),
            name: name.table.clone(),
            of: table.id,
            index: index.clone(),
            placement,
        };
        trial.apply(&add).map_err(invalid)?;
        Ok(IndexTable { name, sql, create, add })
    }

    /// Adds global indexes to a new table. The index tables are created first, then attached.
    pub(super) async fn index_new_table(
        &mut self,
        wanted: &mut SchemaChangeSpec,
        trial: &mut Catalog,
        table: &Table,
        keys: &[UniqueKey],
    ) -> Result<(), Failure> {
        for key in keys {
            let index = described(table, key)?;
            let IndexTable { name, sql, create, mut add } =
                self.index_table(trial, table, index).await?;
            if let Change::AddGlobalIndex { of, .. } = &mut add {
                *of = LAST_MADE;
            }
            let mut first = prepare::of_table(&name, None, sql.as_bytes());
            first.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(&name)));
            first.changes = vec![create];
            wanted.objects.insert(object(&name));
            wanted.changes.push(add);
            wanted.first.push((name, first));
        }
        Ok(())
    }

    /// Adds a global index to an existing table: starts index maintenance, backfills, then adds a
    /// matching local index on each shard if missing. A unique index fails on duplicates.
    pub(super) async fn add_global_index(
        &mut self,
        table: &TableName,
        (key, unique): (&UniqueKey, bool),
        deadline: Instant,
    ) -> Result<(), Failure> {
        loop {
            let catalog = self.exec.catalog();
            let check = catalog.check_table_not_moving(&table.database, &table.table);
            check.map_err(|error| SqlError::table_moves(error.to_string()))?;
            let wanted = self.new_global_index(&catalog, table, (key, unique)).await?;
            drop(catalog);
            if change::apply(&mut self.exec, wanted, deadline).await? {
                break;
            }
        }
        let added = match self.fill_global_index(table, &key.name, deadline).await {
            Ok(()) => self.add_plain_index(table, key, deadline).await,
            Err(failure) => Err(failure),
        };
        if added.is_err() {
            loop {
                let wanted = dropped(&self.exec.catalog(), table, &key.name)?;
                if change::apply(&mut self.exec, wanted, deadline).await? {
                    break;
                }
            }
        }
        added
    }

    async fn fill_global_index(
        &mut self,
        table: &TableName,
        name: &str,
        deadline: Instant,
    ) -> Result<(), Failure> {
        loop {
            let wanted = filled(&self.exec.catalog(), table, name)?;
            if change::apply(&mut self.exec, wanted, deadline).await? {
                return Ok(());
            }
        }
    }

    /// Adds the local index with which each shard finds its own rows.
    async fn add_plain_index(
        &mut self,
        table: &TableName,
        key: &UniqueKey,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let shard = prepare::first_shard(&self.exec.catalog())?;
        if unique::has_plain(&dry_run::definition_text(&mut self.exec, shard, table).await?, key) {
            return Ok(());
        }
        let sql = format!("ALTER TABLE {} ADD {}", full_name(table), unique::line(key));
        let kind = DdlKind::AlterTable { table: table.clone(), renamed: None };
        self.change_schema(&Ddl { kind, sql: sql.into_bytes() }, deadline).await
    }

    async fn new_global_index(
        &mut self,
        catalog: &Catalog,
        name: &TableName,
        (key, unique): (&UniqueKey, bool),
    ) -> Result<SchemaChangeSpec, Failure> {
        let table = catalog.table(&name.database, &name.table).cloned();
        let table = table.ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
        let shard = prepare::first_shard(catalog)?;
        let copies = "a global index makes DML run as staged writes on copies of the rows, where triggers \
             do not fire";
        trigger::check_none(&self.exec.shared, shard, &[name], copies).await?;
        check_cascades(&table.name, &dry_run::definition_text(&mut self.exec, shard, name).await?)?;
        let index = GlobalIndex { unique, filling: true, ..described(&table, key)? };
        let one = self.index_table(&mut catalog.clone(), &table, index).await?;
        let mut wanted = prepare::of_table(name, Some(table.id), one.sql.as_bytes());
        wanted.objects.insert(object(&one.name));
        wanted.back = Some(format!("DROP TABLE IF EXISTS {}", full_name(&one.name)));
        wanted.changes = vec![one.create, one.add];
        Ok(wanted)
    }
}

/// Builds the error for a statement that names a global index table.
pub(super) fn is_one(name: &str, instead: &str) -> SqlError {
    SqlError::not_supported(format!("'{name}' is a global index"), instead)
}

/// Rejects cascading foreign keys, which would change rows without maintaining the index.
pub(super) fn check_cascades(table: &str, definition: &str) -> Result<(), SqlError> {
    match unique::cascades(definition) {
        false => Ok(()),
        true => Err(SqlError::not_supported(
            format!(
                "table '{table}' has a cascading foreign key, whose changes would bypass the \
                 global index"
            ),
            "remove CASCADE and SET NULL, or include the shard key in the unique key",
        )),
    }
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

fn described(table: &Table, key: &UniqueKey) -> Result<GlobalIndex, SqlError> {
    let refuse = |reason: String, hint: &str| Err(SqlError::not_supported(reason, hint));
    let Some(kept) = row_locator_columns(table) else {
        return refuse(
            format!(
                "table '{}' has no primary key, which global index '{}' needs to identify rows",
                table.name, key.name
            ),
            "add a primary key to the table",
        );
    };
    let mut columns = Vec::new();
    for name in &key.columns {
        let Some(column) = table.column(name) else {
            return Err(SqlError::no_such_key_column(name));
        };
        columns.push(column.name.clone());
    }
    for name in columns.iter().chain(&kept) {
        if !table.column(name).is_some_and(can_be_indexed) {
            return refuse(
                format!(
                    "column '{name}' cannot be used in a global index: its type or collation is \
                     not supported, or it is a generated column"
                ),
                "use an integer, DECIMAL, CHAR, VARCHAR, BINARY, VARBINARY, date or time column \
                 (not TIMESTAMP) with a collation that is valid for a shard key",
            );
        }
    }
    Ok(GlobalIndex {
        table: UNKNOWN,
        of: table.id,
        name: key.name.clone(),
        unique: true,
        columns,
        kept,
        filling: false,
    })
}

fn create_sql(own: &TableName, table: &Table, index: &GlobalIndex) -> Result<String, SqlError> {
    let mut parts = Vec::new();
    for (source, name) in index.pairs() {
        let column = table.column(source);
        let column = column.ok_or_else(|| SqlError::no_such_key_column(source))?;
        let collation = column.collation.as_ref();
        let collation = collation.map(|name| format!(" COLLATE {name}")).unwrap_or_default();
        parts.push(format!(
            "{} {}{collation} NOT NULL",
            quote_identifier(&name),
            column.column_type
        ));
    }
    let key: Vec<String> = index.primary_key().iter().map(|name| quote_identifier(name)).collect();
    parts.push(format!("PRIMARY KEY ({})", key.join(", ")));
    Ok(format!("CREATE TABLE {} ({}) ENGINE=InnoDB", full_name(own), parts.join(", ")))
}

fn create_change(own: &TableName, definition: Definition, index: &GlobalIndex) -> Change {
    let Definition { columns, unique_keys, auto_increment } = definition;
    let keys = index.pairs().take(index.columns.len()).map(|(_, name)| name);
    let sharding = TableSharding::Sharded {
        columns: keys.collect(),
        function: ShardingFunction::Hash,
        colocate: None,
    };
    let table = TableDefinition {
        database: own.database.clone(),
        name: own.table.clone(),
        columns,
        unique_keys,
        auto_increment,
        view: None,
        definer: None,
    };
    Change::CreateTable { table, sharding }
}

/// Builds the online schema change that backfills an index with the existing rows.
fn filled(catalog: &Catalog, name: &TableName, index: &str) -> Result<SchemaChangeSpec, SqlError> {
    let table = catalog.table(&name.database, &name.table);
    let table = table.ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
    let index = catalog.global_index(table, index);
    let own = index.and_then(|index| catalog.table_by_id(index.table));
    let (Some(index), Some(own)) = (index, own) else {
        return Err(SqlError::internal("the global index no longer exists"));
    };
    let own_name = TableName { database: own.database.clone(), table: own.name.clone() };
    let nothing = format!("DO 0 /* rows of {} for its index {} */", name.table, index.name);
    let mut wanted = prepare::of_table(name, Some(table.id), nothing.as_bytes());
    wanted.objects.insert(object(&own_name));
    wanted.tables.insert(own.id);
    wanted.online = true;
    wanted.told = ApplyDetection::Again(Vec::new());
    wanted.back = Some("DO 0".to_owned());
    wanted.fill = Some(fill(catalog, (table, own), index, &own_name)?);
    wanted.changes = vec![Change::FillGlobalIndex { table: index.table }];
    Ok(wanted)
}

fn fill(
    catalog: &Catalog,
    (table, own): (&Table, &Table),
    index: &GlobalIndex,
    name: &TableName,
) -> Result<SchemaFill, SqlError> {
    let types = own.key_types().map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
    let group = own
        .group(catalog)
        .ok_or_else(|| SqlError::internal("the global index has no placement"))?;
    let columns: Vec<String> = index.columns.iter().map(|name| quote_identifier(name)).collect();
    let owner = predicate::owner_sql(&group.placement, &types, &columns);
    let literal = |name: &String| table.column(name).map(literal_sql);
    let literals = |names: &mut dyn Iterator<Item = &String>| -> String {
        names.filter_map(literal).collect::<Vec<_>>().join(",',',")
    };
    let is_it = index.pairs().filter_map(|(name, there)| {
        Some(format!("'{}=',{}", quote_identifier(&there), literal(name)?))
    });
    let primary: Vec<String> =
        table.unique_keys.first().map(|key| key.columns.clone()).unwrap_or_default();
    let order: Vec<String> = primary.iter().map(|name| quote_identifier(name)).collect();
    let order = order.join(",");
    let present: Vec<String> = columns.iter().map(|name| format!("{name} IS NOT NULL")).collect();
    let source = TableName { database: table.database.clone(), table: table.name.clone() };
    let rows = format!(
        "SELECT {owner},CONCAT('(',{},')'),CONCAT('(',{},')'),CONCAT('(',{},')') FROM {} \
         WHERE {} AND ({{after}}) ORDER BY {order} LIMIT {PAGE} LOCK IN SHARE MODE",
        literals(&mut index.columns.iter().chain(&index.kept)),
        literals(&mut primary.iter()),
        is_it.collect::<Vec<_>>().join(",' AND ',"),
        full_name(&source),
        present.join(" AND "),
    );
    let names: Vec<String> = index.pairs().map(|(_, name)| quote_identifier(&name)).collect();
    let group = table.group(catalog);
    Ok(SchemaFill {
        from: group.map(|group| group.placement.shards().into_iter().collect()).unwrap_or_default(),
        rows,
        order: format!("({order})"),
        insert: format!("INSERT INTO {} ({}) VALUES ", full_name(name), names.join(",")),
        delete: format!("DELETE FROM {} WHERE ", full_name(name)),
        key: index.name.clone(),
    })
}

/// Returns an SQL expression that renders the column's value as an SQL literal.
fn literal_sql(column: &Column) -> String {
    let name = quote_identifier(&column.name);
    let kind = column.column_type.split(|letter: char| !letter.is_ascii_alphanumeric()).next();
    match kind.unwrap_or_default() {
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
            format!("'x''',HEX({name}),''''")
        }
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
            format!("'_utf8mb4 x''',HEX(CONVERT({name} USING utf8mb4)),''''")
        }
        "date" | "datetime" | "time" => format!("'''',{name},''''"),
        _ => name,
    }
}
