//! View DDL. Every shard has the view, for single-shard statements. Cross-shard statements are
//! planned by inlining the SELECT that the catalog stores.

use super::{
    change::{self, SchemaChangeSpec, object},
    check_database, dry_run,
    prepare::{self, PreparedDdl},
};
use crate::{
    DdlExecutor, DdlSession,
    information_schema::Definition,
    job::with_undo_collation,
    shard::{built_in_functions, definition::texts},
    spec::full_name,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, Table},
    change::Change,
    definer::Definer,
    er,
    schema::ApplyDetection,
    server_errors::is_transient,
    table_definition::{TableDefinition, TableSharding},
    version::ClusterVersion,
};
use shardline_router::{
    definer::Clauses,
    expand,
    function_names::qualify_in_view,
    lexer::SqlMode,
    plan::{IfExists, TableName},
};
use std::{collections::BTreeSet, sync::Arc, time::Instant};

pub(super) async fn prepare_create_view(
    session: &mut impl DdlSession,
    catalog: &Catalog,
    view: &TableName,
    there: IfExists,
    algorithm: Option<&str>,
    (body, sql): (&str, &[u8]),
) -> Result<PreparedDdl, Failure> {
    check_database(&view.database)?;
    if !catalog.databases.contains_key(&view.database) {
        return Err(SqlError::unknown_database(&view.database).into());
    }
    let before = catalog.table(&view.database, &view.table).cloned();
    match (&before, there) {
        (Some(_), IfExists::Refused | IfExists::Kept) => {
            let kept = there == IfExists::Kept;
            super::exists_already(session.exec_mut(), kept, SqlError::table_exists(&view.table))?;
            return Ok(PreparedDdl::Answered);
        }
        (Some(table), IfExists::Replaced | IfExists::Needed) if !table.is_view() => {
            return Err(SqlError::wrong_object(&view.database, &view.table, "VIEW").into());
        }
        (None, IfExists::Needed) => {
            return Err(SqlError::no_such_table(&view.database, &view.table).into());
        }
        (Some(_), IfExists::Replaced | IfExists::Needed)
        | (None, IfExists::Refused | IfExists::Kept | IfExists::Replaced) => {}
    }
    let shard = prepare::first_shard(catalog)?;
    let body = with_qualified_calls(session.exec(), body).await?;
    let (definition, shown) = dry_run::dry_run_view(session.exec_mut(), shard, view, &body).await?;
    let selects = expand::of_create(&shown.encoded).zip(expand::of_create(&shown.plain));
    let (select, plain) = selects.ok_or_else(|| {
        SqlError::not_supported(
            "the view contains text in a character set that other sessions would read \
                 differently",
            "write the text in utf8mb4",
        )
    })?;
    let mut clauses = Clauses::of(sql, session.exec().mode());
    if let (IfExists::Needed, Some(old)) =
        (there, before.as_ref().and_then(|old| old.definer.clone()))
    {
        // ALTER VIEW keeps the clauses that it does not specify.
        clauses.account.get_or_insert(old.account);
        clauses.security.get_or_insert(old.security);
    }
    let definer = session.definer_of(clauses).filter(|_| catalog.version >= ClusterVersion(3));
    let change = created(view, definition, select, definer);
    let mut changes: Vec<Change> = before.iter().map(|_| dropped(view)).collect();
    changes.push(change);
    let mut trial = catalog.clone();
    for change in &changes {
        let applied = trial.apply(change);
        applied.map_err(|error| SqlError::invalid_sharding(error.to_string()))?;
    }
    let back = match before.as_deref().and_then(|table| table.view.as_deref()) {
        Some(select) => restore_sql(session, view, select).await?,
        None => drop_sql(view),
    };
    let mode = SqlMode { utf8: session.exec().mode().utf8_names, ..session.exec().mode() };
    let select = expand::with_plain_strings(plain.as_bytes(), mode);
    let select = String::from_utf8_lossy(&select);
    let wanted = SchemaChangeSpec {
        back: Some(back),
        told: ApplyDetection::Again(Vec::new()),
        changes,
        ..of_view(view, create_sql(view, algorithm, &select))
    };
    Ok(PreparedDdl::Change(Box::new(wanted)))
}

async fn with_qualified_calls(exec: &impl DdlExecutor, body: &str) -> Result<String, SqlError> {
    let Some(database) = exec.state().database() else { return Ok(body.to_owned()) };
    let calls =
        built_in_functions::resolve(exec.cluster(), body.as_bytes(), exec.mode(), database).await?;
    qualify_in_view(body, exec.mode(), database, &calls.stored).map_err(|it| SqlError::refused(&it))
}

/// Drops views one at a time, and reports the missing ones at the end.
pub async fn drop_views(
    session: &mut impl DdlSession,
    views: &[TableName],
    if_exists: bool,
    deadline: Instant,
) -> Result<(), Failure> {
    let mut missing = Vec::new();
    for view in views {
        check_database(&view.database)?;
        loop {
            let catalog = session.exec().catalog();
            let found: Option<Arc<Table>> = catalog.table(&view.database, &view.table).cloned();
            drop(catalog);
            let Some(select) = found.as_deref().and_then(|table| table.view.as_deref()) else {
                missing.push(format!("{}.{}", view.database, view.table));
                break;
            };
            let wanted = SchemaChangeSpec {
                back: Some(restore_sql(session, view, select).await?),
                told: ApplyDetection::Again(Vec::new()),
                changes: vec![dropped(view)],
                logged: crate::logged::of_table(view, &drop_sql(view)),
                ..of_view(view, drop_sql(view))
            };
            if change::apply(session.exec_mut(), wanted, deadline).await? {
                break;
            }
        }
    }
    match (missing.is_empty(), if_exists) {
        (true, _) => Ok(()),
        (false, false) => Err(SqlError::unknown_view(&missing.join(",")).into()),
        (false, true) => {
            for name in missing {
                let text = SqlError::unknown_view(&name).message;
                session.exec_mut().push_note(er::UNKNOWN_VIEW, text);
            }
            Ok(())
        }
    }
}

/// Builds the CREATE OR REPLACE VIEW for a shard. It uses SQL SECURITY INVOKER: the proxy checks
/// access itself, and its backend accounts are temporary, so none can be the definer.
fn create_sql(view: &TableName, algorithm: Option<&str>, select: &str) -> String {
    let algorithm = algorithm.map(|it| format!("ALGORITHM = {it} ")).unwrap_or_default();
    format!(
        "CREATE OR REPLACE {algorithm}SQL SECURITY INVOKER VIEW {} AS {select}",
        full_name(view)
    )
}

/// Builds the statement that creates a view again as it is now. The catalog has only its `select`.
async fn restore_sql(
    session: &mut impl DdlSession,
    view: &TableName,
    select: &str,
) -> Result<String, Failure> {
    let shard = prepare::first_shard(&session.exec().catalog())?;
    let show = format!("SHOW CREATE VIEW {}", full_name(view));
    let shown = match session.exec_mut().query_shard(shard, &show).await {
        Ok(shown) => texts(shown).concat(),
        // A view that the server lacks or cannot open must still be dropped or replaced.
        Err(Failure::Sql(error)) if error.is_from_server() && !is_transient(error.number) => {
            Vec::new()
        }
        Err(failure) => return Err(failure),
    };
    let [_, Some(create), _, Some(collation)] = shown.as_slice() else {
        return Ok(create_sql(view, None, select));
    };

    let mut algorithms = ["MERGE", "TEMPTABLE"].into_iter();
    let algorithm = algorithms.find(|it| create.starts_with(&format!("CREATE ALGORITHM={it} ")));
    let mode = SqlMode { utf8: true, ..SqlMode::default() };
    let select = expand::with_plain_strings(select.as_bytes(), mode);
    let sql = create_sql(view, algorithm, &String::from_utf8_lossy(&select));
    Ok(with_undo_collation(&sql, collation))
}

fn drop_sql(view: &TableName) -> String {
    format!("DROP VIEW IF EXISTS {}", full_name(view))
}

pub(super) fn created(
    view: &TableName,
    definition: Definition,
    select: String,
    definer: Option<Definer>,
) -> Change {
    let table = TableDefinition {
        database: view.database.clone(),
        name: view.table.clone(),
        columns: definition.columns,
        unique_keys: Vec::new(),
        auto_increment: None,
        view: Some(select),
        definer,
    };
    Change::CreateTable { table, sharding: TableSharding::Broadcast }
}

fn dropped(view: &TableName) -> Change {
    Change::DropTable { database: view.database.clone(), name: view.table.clone() }
}

/// Builds a view's schema change. A view has no rows, so it waits for no transaction.
fn of_view(view: &TableName, sql: String) -> SchemaChangeSpec {
    prepare::of_objects(BTreeSet::from([object(view)]), sql.as_bytes())
}
