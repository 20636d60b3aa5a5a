//! Keeps statements that pass through from using outdated definitions. The cluster's copy gets the
//! schema changes of an import's source only after a lag.

use super::source_locks::LOCK_WAIT;
use crate::{cluster::memos::SourceView, execute::Executor};
use shardline_backend::{
    TextLimits, TextResult,
    state::{Names, SessionState, SqlLiteral},
};
use shardline_ddl::{
    information_schema::{collation_sql, columns_sql, definition, view_collation_sql},
    shard::definition::texts,
    statement,
};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_meta_client::memo::{SchemaVersion, announce_routine_change};
use shardline_model::{
    catalog::{Catalog, Column},
    id::ShardId,
    sql::quote_qualified,
};
use shardline_passthrough::source_of;
use shardline_router::{
    definer::Clauses,
    expand::{self, ViewCollations},
    lexer::SqlMode,
    plan::{Plan, Single, TableName, Target},
    stored_text,
};
use std::sync::Arc;

/// The source whose schema a plan changes. Such a statement was planned for the cluster.
#[inline]
pub(super) fn changed_source(plan: &Plan, catalog: &Catalog) -> Option<ShardId> {
    let Plan::Single(Single { target: Target::Shard(source), traits, .. }) = plan else {
        return None;
    };
    (source.is_import_source() && source_of(catalog).is_none() && traits.writes).then_some(*source)
}

/// Ends a schema change on a source, which may have taken effect even if it failed. The caller must
/// hold no catalog snapshot.
pub(super) async fn after_change(exec: &mut Executor, source: ShardId) {
    announce_routine_change(&exec.shared.meta).await;

    let Some(database) = exec.state().database().map(str::to_owned) else { return };
    let is_imported = exec
        .catalog()
        .import_routes()
        .any(|(route, _)| route.source_id() == source && route.has(&database));
    if is_imported
        && query(exec, source, Names::utf8mb4(), &collation_sql(&database))
            .await
            .is_ok_and(|found| found.rows.is_empty())
    {
        exec.state_mut().set_database(None);
        exec.registration.set_database(None);
    }
}

/// Returns a source's `catalog` with the source's own definitions of the views that `sql` may use.
pub(super) async fn with_current_views(
    exec: &mut Executor,
    source: ShardId,
    sql: &[u8],
    catalog: &Catalog,
) -> Result<(Arc<Catalog>, ViewCollations), Failure> {
    let (version, mut current) = (SchemaVersion::of(catalog), catalog.clone());
    let (mut collations, mut visited) = (ViewCollations::default(), Vec::new());
    let mut has_replaced = false;
    loop {
        let reached = expand::reached_views(sql, exec.mode(), exec.state().database(), &current);
        let Some(mut view) = reached.iter().find(|it| !visited.contains(&it.id)).copied().cloned()
        else {
            // The plan was for a view whose name a table has taken.
            if has_replaced && reached.is_empty() {
                return Err(SqlError::table_definition_changed().into());
            }
            return Ok((Arc::new(current), collations));
        };
        visited.push(view.id);

        let name = TableName { database: view.database.clone(), table: view.name.clone() };
        let found = match exec.shared.memos.source_views.get(version, &name) {
            Some(known) => known,
            None => {
                let found = read_view(exec, source, &name).await?;
                exec.shared.memos.source_views.put(version, name, found.clone());
                found
            }
        };
        has_replaced |= found.is_none();
        view.view = found.as_ref().map(|it| it.select.clone());
        if let Some(SourceView { columns, collation, .. }) = found {
            view.columns = columns;
            collations.views.insert(view.id, collation);
        }
        if let Some(database) = current.databases.get_mut(&view.database) {
            Arc::make_mut(database).tables.insert(view.name.clone(), Arc::new(view));
        }
    }
}

/// Returns `None` if the source has no such view.
pub(super) async fn read_view(
    exec: &mut Executor,
    source: ShardId,
    view: &TableName,
) -> Result<Option<SourceView>, Failure> {
    let TableName { database, table: name } = view;
    let found = query(exec, source, Names::utf8mb4(), &view_collation_sql(database, name)).await?;
    let Some(collation) = texts(found).concat().pop().flatten() else { return Ok(None) };
    let columns = read_columns(exec, source, view).await?;

    // MariaDB resolves the view's expressions, which needs the collation that it was created with.
    let names = Names::new("utf8mb4", Some("utf8mb4"), &collation).map_err(internal)?;
    let show = format!("SHOW CREATE VIEW {}", quote_qualified(database, name));
    let shown = query(exec, source, names, &show).await?.rows.concat().into_iter().nth(1).flatten();
    let text =
        shown.and_then(|it| stored_text::with_exact_strings(&it, "utf8mb4", SqlMode::default()));
    let text = text.ok_or_else(SqlError::table_definition_changed)?;
    let charset = collation.split('_').next().unwrap_or_default();
    let text = statement::with_strings_in(exec, source, text, charset).await?;
    let select = expand::of_create(&String::from_utf8_lossy(&text));
    let select = select.ok_or_else(SqlError::table_definition_changed)?;
    Ok(Some(SourceView {
        select,
        columns,
        collation,
        clauses: Clauses::of(&text, SqlMode::default()),
    }))
}

pub(super) async fn read_columns(
    exec: &mut Executor,
    source: ShardId,
    of: &TableName,
) -> Result<Vec<Column>, Failure> {
    let columns =
        query(exec, source, Names::utf8mb4(), &columns_sql(&of.database, &of.table)).await?;
    Ok(definition(texts(columns), Vec::new()).map(|it| it.columns).unwrap_or_default())
}

/// Uses another connection than the transaction's, whose snapshot the query would open on MySQL.
pub(super) async fn query(
    exec: &mut Executor,
    source: ShardId,
    names: Names,
    sql: &str,
) -> Result<TextResult, Failure> {
    // MySQL omits the default database from a view's names. An empty mode gives the usual quotes.
    let mut state = SessionState::new(names, Some("information_schema"));
    let no_mode = SqlLiteral::text(b"", None).map_err(internal)?;
    state.set_variable("sql_mode", no_mode).map_err(internal)?;
    state.set_variable(LOCK_WAIT.0, SqlLiteral::integer(LOCK_WAIT.1)).map_err(internal)?;

    let mut connection = exec.connection_outside_transaction(source).await?;
    let rows = connection.query_under(&state, sql.as_bytes(), TextLimits::default()).await;
    rows.map_err(|error| match BackendFailure::from(error) {
        BackendFailure::Told(error) => error.into(),
        BackendFailure::Lost(reason) => {
            SqlError::shard_unreachable(&exec.shard_name(source), &reason).into()
        }
    })
}

fn internal(error: impl std::fmt::Display) -> SqlError {
    SqlError::internal(error.to_string())
}
