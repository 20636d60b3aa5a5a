//! Registers what a shard's server had in a database before the cluster did. Its tables become
//! single tables of that shard, and the other shards get their definitions. Nothing that exists is
//! changed, and nothing is dropped if this fails.

use super::{admin, change::SchemaChangeSpec, prepare, view};
use crate::{
    cluster::{
        context::Shared,
        schema::{self, Definition, TextRow, full_name, texts},
    },
    error::{SqlError, number},
};
use shardline_backend::state::{Names, SessionState, SqlLiteral};
use shardline_model::{
    binlog::Logged, catalog::Catalog, change::Change, id::ShardId, schema::ApplyDetection,
    sql::quote_identifier, table_definition::TableSharding, version::ClusterVersion,
};
use shardline_router::{definer::Clauses, expand, lexer::SqlMode, plan::TableName, utf8_literal};
use shardline_syntax::ddl::ShownTable;
use std::{collections::BTreeMap, sync::Arc};

/// A no-op rollback statement.
const NOTHING: &str = "DO 0";

/// The schema change for CREATE DATABASE. If a shard has the database, the others get one like it.
pub(super) async fn database(shared: &Shared, name: &str, sql: &[u8]) -> SchemaChangeSpec {
    for shard in shards(shared) {
        // If a shard does not answer, the change itself reports that.
        let found = query(shared, shard, &schema::collation_sql(name)).await.unwrap_or_default();
        if let Some(collation) = found.into_iter().flatten().flatten().next() {
            let sql = format!(
                "CREATE DATABASE IF NOT EXISTS {} COLLATE {collation}",
                quote_identifier(name)
            );
            let wanted = prepare::new_database(name, sql.as_bytes());
            return SchemaChangeSpec {
                back: Some(NOTHING.into()),
                told: ApplyDetection::Again(Vec::new()),
                ..wanted
            };
        }
    }
    prepare::new_database(name, sql)
}

/// Registers the tables and views of a database that the catalog lacks. Returns a message for each
/// one that stays unregistered.
pub(super) async fn register(shared: &Arc<Shared>, database: &str) -> Vec<String> {
    let mut waiting = match unregistered(shared, database).await {
        Ok(found) => found.into_iter().collect::<Vec<_>>(),
        Err(error) => {
            return vec![format!("Cannot list the existing tables: {}", error.message_text())];
        }
    };
    // Tables come first. A view that uses a later one is tried again.
    loop {
        let (count, mut problems) = (waiting.len(), Vec::new());
        for ((is_view, table), shards) in std::mem::take(&mut waiting) {
            let name = TableName { database: database.to_owned(), table: table.clone() };
            if let Err(error) = register_one(shared, &name, is_view, &shards).await {
                problems.push(format!(
                    "{} is not registered: {}",
                    full_name(&name),
                    error.message_text()
                ));
                waiting.push(((is_view, table), shards));
            }
        }
        if waiting.is_empty() || waiting.len() == count {
            return problems;
        }
    }
}

/// Whether a shard has a table or view of this name that the catalog lacks.
pub(super) async fn is_unregistered(shared: &Shared, name: &TableName) -> Result<bool, SqlError> {
    Ok(unregistered(shared, &name.database).await?.keys().any(|(_, table)| *table == name.table))
}

/// Maps each unregistered object, as (is a view, name), to the shards that have it.
async fn unregistered(
    shared: &Shared,
    database: &str,
) -> Result<BTreeMap<(bool, String), Vec<ShardId>>, SqlError> {
    let sql = format!(
        "SELECT table_schema, table_name, table_type FROM information_schema.tables WHERE table_schema = {}",
        utf8_literal(database)
    );
    let mut found: BTreeMap<_, Vec<ShardId>> = BTreeMap::new();
    for shard in shards(shared) {
        for row in query(shared, shard, &sql).await? {
            let [Some(schema), Some(name), Some(kind)] = row.as_slice() else { continue };
            let catalog = shared.meta.catalog();
            let object =
                super::change::object(&TableName { database: schema.clone(), table: name.clone() });
            let is_known = catalog.table(schema, name).is_some()
                || catalog.schema_change_of(&object).is_some();
            if schema == database && !is_known {
                found.entry((kind == "VIEW", name.clone())).or_default().push(shard);
            }
        }
    }
    Ok(found)
}

async fn register_one(
    shared: &Arc<Shared>,
    name: &TableName,
    is_view: bool,
    shards: &[ShardId],
) -> Result<(), SqlError> {
    let TableName { database, table } = name;
    let missing = || SqlError::no_such_table(database, table);
    let shard = if is_view { shards[0] } else { owner(shared, name, shards).await? };
    let columns = query(shared, shard, &schema::columns_sql(database, table)).await?;
    let keys = query(shared, shard, &schema::unique_keys_sql(database, table)).await?;
    let definition = schema::definition(columns, keys).ok_or_else(missing)?;
    let shown = query(shared, shard, &format!("SHOW CREATE TABLE {}", full_name(name))).await?;
    let create = shown.into_iter().flatten().nth(1).flatten().ok_or_else(missing)?;
    let (sql, change) = match is_view {
        true => view_change(&shared.meta.catalog(), name, definition, &create)?,
        false => {
            (ShownTable::parse(&create).without_counter(), table_change(name, definition, shard))
        }
    };
    let wanted = SchemaChangeSpec {
        back: Some(NOTHING.into()),
        told: ApplyDetection::Again(vec![number::TABLE_EXISTS]),
        changes: vec![change],
        logged: Some(Logged::Incident(format!(
            "{} already existed on a shard; copy it from the cluster",
            full_name(name)
        ))),
        ..prepare::of_table(name, None, sql.as_bytes())
    };
    let mut state = SessionState::new(Names::utf8mb4(), Some(database));
    for (variable, value) in [("foreign_key_checks", "0"), ("sql_mode", "'NO_ENGINE_SUBSTITUTION'")]
    {
        let set = state.set_variable(variable, SqlLiteral::from_trusted(value));
        set.map_err(|error| SqlError::internal(error.to_string()))?;
    }
    admin::make(shared, &state, wanted, |catalog| catalog.table(database, table).is_some()).await
}

/// The shard that has a table's rows. `shard add` has copied its definition to the others.
async fn owner(shared: &Shared, name: &TableName, shards: &[ShardId]) -> Result<ShardId, SqlError> {
    let mut with_rows = Vec::new();
    for shard in shards {
        if !query(shared, *shard, &format!("SELECT 1 FROM {} LIMIT 1", full_name(name)))
            .await?
            .is_empty()
        {
            with_rows.push(*shard);
        }
    }
    match with_rows.as_slice() {
        [] => Ok(shards[0]),
        [shard] => Ok(*shard),
        several => {
            let catalog = shared.meta.catalog();
            let names: Vec<String> =
                several.iter().map(|shard| catalog.shard_name(*shard)).collect();
            Err(SqlError::not_supported(
                format!("it has rows on several shards ({})", names.join(", ")),
                "merge the rows onto one of these servers, then run CREATE DATABASE IF NOT \
                 EXISTS again",
            ))
        }
    }
}

fn table_change(name: &TableName, definition: Definition, shard: ShardId) -> Change {
    let table = definition.named(&name.database, &name.table);
    Change::CreateTable { table, sharding: TableSharding::Single { shard: Some(shard) } }
}

fn view_change(
    catalog: &Catalog,
    name: &TableName,
    definition: Definition,
    create: &str,
) -> Result<(String, Change), SqlError> {
    let select = expand::of_create(create).ok_or_else(|| {
        SqlError::not_supported(
            "the view definition is not in UTF-8",
            "recreate the view in utf8mb4",
        )
    })?;
    // Server accounts are not cluster accounts: keep the definer only if the cluster has it.
    let definer = Some(Clauses::of(create.as_bytes(), SqlMode::default()).or_default(""));
    let definer = definer.filter(|definer| {
        catalog.version >= ClusterVersion(3)
            && definer.runs_as().is_none_or(|account| catalog.users.contains_key(account))
    });
    let sql = format!("CREATE SQL SECURITY INVOKER VIEW {} AS {select}", full_name(name));
    Ok((sql, view::created(name, definition, select, definer)))
}

fn shards(shared: &Shared) -> Vec<ShardId> {
    let catalog = shared.meta.catalog();
    catalog.shards.keys().copied().filter(|shard| !catalog.is_joining(*shard)).collect()
}

async fn query(shared: &Shared, shard: ShardId, sql: &str) -> Result<Vec<TextRow>, SqlError> {
    let rows = shared.distributed.control.query(shard, sql).await;
    rows.map(texts).map_err(|error| {
        SqlError::shard_unreachable(&shared.meta.catalog().shard_name(shard), &error.to_string())
    })
}
