//! Prepares each kind of schema change: its SQL, rollback SQL, objects and catalog changes.

use super::{
    NewTable, alter_table,
    change::{SchemaChangeSpec, object},
    check_database, create_table, dry_run, existing, global_index, rename,
};
pub(super) use crate::spec::{of_objects, of_table, restarted};
use crate::{
    DdlExecutor, DdlSession,
    job::unlogged_settings::{with_defaults, with_substituted_engine},
    key_changes::Widening,
    spec::full_name,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Database},
    change::Change,
    er,
    id::{ShardId, TableId},
    schema::{ApplyDetection, SchemaObject},
    sql::quote_identifier,
};
use shardline_router::{
    lexer::SqlMode,
    plan::{Ddl, DdlKind, TableName},
};
use shardline_syntax::ddl::{Key, ShownTable};
use std::collections::{BTreeMap, BTreeSet};

/// The result of preparing a DDL statement.
pub(super) enum PreparedDdl {
    /// A change to apply on the shards and in the catalog.
    Change(Box<SchemaChangeSpec>),
    /// Nothing to do; the session has added a note that says why.
    Answered,
    /// The statement only adds unique keys that need global indexes.
    Unique(TableName, Vec<Key>),
    /// These index tables must be widened, and the statement prepared again.
    Widen(Vec<Widening>),
    /// This table must get a row id, and the statement be prepared again.
    RowId(Box<shardline_model::catalog::Table>),
    /// The table must be on one shard for the statement.
    Unsharded(Box<super::unsharded::UnshardedAlter>),
}

/// Placeholder for the collation that the servers report once they have created the database.
const UNKNOWN_COLLATION: &str = "utf8mb4_general_ci";

/// Refuses to drop a database that a foreign key of another one references. MariaDB would drop its
/// other tables before it fails, and so on the first shard alone.
fn refuse_outside_children(
    catalog: &Catalog,
    database: &Database,
    mode: SqlMode,
) -> Result<(), SqlError> {
    let outside = catalog.tables().filter(|it| it.database != database.name);
    for (child, key) in outside.flat_map(|it| it.foreign_keys().iter().map(move |key| (it, key))) {
        if key.parent_database == database.name && database.tables.contains_key(&key.parent_table) {
            let text = format!(
                "Cannot drop table '{}' referenced by a foreign key constraint '{}' on table '{}.{}'; \
                 drop that constraint first",
                key.parent_table, key.name, child.database, child.name
            );
            let (number, state) =
                if mode.is_mariadb() { (1451, b"23000") } else { (3730, b"HY000") };
            return Err(SqlError::from_server(number, *state, text.into_bytes()));
        }
    }
    Ok(())
}

pub(super) async fn prepared(
    session: &mut impl DdlSession,
    catalog: &Catalog,
    ddl: &Ddl,
) -> Result<PreparedDdl, Failure> {
    let (state, mode) = (session.exec().state(), session.exec().mode());
    let modes =
        session.exec().cluster().distributed.server_defaults.mode_names(state.variable("sql_mode"));
    let sql = with_substituted_engine(state, mode, &modes, &ddl.sql)?;
    let sql = &with_defaults(state, mode, &sql)[..];
    let wanted = match &ddl.kind {
        DdlKind::CreateDatabase { name, if_not_exists } => {
            check_database(name)?;
            if catalog.databases.contains_key(name) {
                super::exists_already(
                    session.exec_mut(),
                    *if_not_exists,
                    SqlError::database_exists(name),
                )?;
                return Ok(PreparedDdl::Answered);
            }
            super::binlog_filter::require_logged(session.exec().cluster(), name).await?;
            existing::database(session.exec().cluster(), name, sql).await
        }
        DdlKind::AlterDatabase { name } => {
            check_database(name)?;
            if !catalog.databases.contains_key(name) {
                return Err(SqlError::unknown_database(name).into());
            }
            SchemaChangeSpec { told: ApplyDetection::Again(Vec::new()), ..of_database(name, sql) }
        }
        DdlKind::DropDatabase { name, if_exists } => {
            check_database(name)?;
            let Some(found) = catalog.databases.get(name) else {
                super::exists_already(
                    session.exec_mut(),
                    *if_exists,
                    SqlError::no_database_to_drop(name),
                )?;
                return Ok(PreparedDdl::Answered);
            };
            if session.exec().state().checks_foreign_keys() {
                refuse_outside_children(catalog, found, session.exec().mode())?;
            }
            SchemaChangeSpec {
                tables: found.tables.values().map(|table| table.id).collect(),
                told: ApplyDetection::Again(vec![er::DB_DROP_EXISTS]),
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
                super::exists_already(
                    session.exec_mut(),
                    *if_not_exists,
                    SqlError::table_exists(&table.table),
                )?;
                return Ok(PreparedDdl::Answered);
            }
            let wanted = NewTable { table, sharding: sharding.as_ref(), like: like.as_ref() };
            // A restore brings each definition as the shards had it.
            let adds_row_id = !session.is_internal();
            create_table::prepare(session.exec_mut(), catalog, wanted, sql, adds_row_id).await?
        }
        DdlKind::AlterTable { table, renamed } => {
            return alter_table::prepare(session.exec_mut(), catalog, table, renamed.as_ref(), sql)
                .await;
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
                let name = TableName { database: own.database.clone(), table: own.name.clone() };
                wanted.also.push(format!("TRUNCATE TABLE {}", full_name(&name)));
                wanted.objects.insert(object(&name));
                wanted.tables.insert(own.id);
            }
            if let Some(found) = found {
                super::recycle::keep_rows(session.exec_mut(), (catalog, found), &mut wanted)
                    .await?;
            }
            wanted
        }
        DdlKind::DropGlobalIndex { table, name } => {
            let text =
                dry_run::definition_text(session.exec_mut(), first_shard(catalog)?, table).await?;
            if ShownTable::parse(&text).keys().iter().any(|key| key.name.eq_ignore_ascii_case(name))
            {
                return alter_table::prepare(session.exec_mut(), catalog, table, None, sql).await;
            }
            global_index::dropped(catalog, table, name)?
        }
        DdlKind::RenameTables { pairs } => renamed_tables(catalog, pairs, sql)?,
        DdlKind::CreateView { view, there, algorithm, body } => {
            return super::view::prepare_create_view(
                session,
                catalog,
                view,
                *there,
                *algorithm,
                (body, sql),
            )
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

/// Returns the change that restarts the table's sequence at the statement's AUTO_INCREMENT.
pub(super) fn asked_number(
    table: &TableName,
    column: Option<usize>,
    sql: &[u8],
    mode: SqlMode,
) -> Option<Change> {
    column?;
    crate::retarget::asked_counter(sql, mode).map(|next| restarted(table, next))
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

pub(super) fn known(catalog: &Catalog, table: &TableName) -> Result<TableId, SqlError> {
    let found = catalog.table(&table.database, &table.table);
    let found = found.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    if found.is_view() {
        return Err(SqlError::wrong_object(&table.database, &table.table, "BASE TABLE"));
    }
    Ok(found.id)
}

/// Returns the shard for dry runs.
pub fn first_shard(catalog: &Catalog) -> Result<ShardId, SqlError> {
    let mut shards = catalog.shards.keys().copied();
    shards.find(|shard| !catalog.is_joining(*shard)).ok_or_else(SqlError::no_shards)
}
