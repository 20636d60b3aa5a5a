//! Gives the triggers of an import's source the state of the session whose write fires them; see
//! [`shardline_passthrough::triggers`].

use super::Executor;
use crate::cluster::memos::SchemaVersion;
use shardline_backend::{BackendConnection, BackendError, TextLimits};
use shardline_model::id::ShardId;
use shardline_passthrough::triggers::variables_of;
use std::{collections::BTreeSet, sync::Arc};

/// Returns the statement that sets LAST_INSERT_ID() before a write, if the source's triggers may read it.
#[cold]
pub(super) fn insert_id_statement(exec: &Executor, source: ShardId) -> Option<Vec<u8>> {
    let imports = exec.shared.pass_through.imports(&exec.catalog(), &exec.shared.pools);
    imports.trigger_state(source)?;
    Some(format!("DO LAST_INSERT_ID({})", exec.values.last_insert_id).into_bytes())
}

/// Returns the user variables that the source's triggers may assign, separated by commas.
#[cold]
pub(super) async fn variables(
    exec: &mut Executor,
    connection: &mut BackendConnection,
) -> Result<String, BackendError> {
    let (catalog, source) = (exec.catalog(), connection.shard());
    let imports = exec.shared.pass_through.imports(&catalog, &exec.shared.pools);
    let Some(triggers) = imports.trigger_state(source) else { return Ok(String::new()) };
    let (memo, version) = (&exec.shared.memos.source_variables, SchemaVersion::of(&catalog));
    let of_routines = match (&triggers.routines_query, memo.get(version, &source)) {
        (None, _) => Arc::default(),
        (Some(_), Some(known)) => known,
        (Some(query), None) => {
            let read = Arc::new(read_routine_variables(connection, query).await?);
            memo.put(version, source, read.clone());
            read
        }
    };
    Ok(Vec::from_iter(triggers.variables.union(&of_routines).map(String::as_str)).join(","))
}

async fn read_routine_variables(
    connection: &mut BackendConnection,
    query: &str,
) -> Result<BTreeSet<String>, BackendError> {
    let routines = connection.query_rows(query.as_bytes(), TextLimits::default()).await?;
    let variables = routines.rows.iter().flat_map(|row| match &row[..] {
        [Some(body), Some(sql_mode)] => variables_of(body, &String::from_utf8_lossy(sql_mode)),
        _ => Vec::new(),
    });
    Ok(variables.collect())
}
