//! Gives the triggers of an import's source the state of the session whose write fires them; see
//! [`shardline_passthrough::triggers`].

use super::Executor;
use crate::cluster::memos::SchemaVersion;
use shardline_backend::{BackendConnection, BackendError, TextLimits};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_passthrough::triggers::{ProgramUses, routines_query, variables_query};
use std::{collections::BTreeSet, sync::Arc};

/// What a source's triggers, and the routines that they call, may leave on a connection.
pub(crate) struct TriggerEffects {
    /// The user variables, separated by commas.
    user_variables: String,
    sets_system_variables: bool,
}

/// Returns the statement that sets LAST_INSERT_ID() before a write, if the source's triggers may read it.
#[cold]
pub(super) fn insert_id_statement(exec: &Executor, source: ShardId) -> Option<Vec<u8>> {
    let imports = exec.shared.pass_through.imports(&exec.catalog(), &exec.shared.pools);
    imports.trigger_state(source)?;
    Some(format!("DO LAST_INSERT_ID({})", exec.values.last_insert_id).into_bytes())
}

/// Returns the user variables to read back after a write, separated by commas. If a trigger may have
/// set a system variable, no other session gets the connection.
#[cold]
pub(super) async fn after_write(
    exec: &mut Executor,
    connection: &mut BackendConnection,
) -> Result<String, BackendError> {
    let (catalog, source) = (exec.catalog(), connection.shard());
    let imports = exec.shared.pass_through.imports(&catalog, &exec.shared.pools);
    let Some(triggers) = imports.trigger_state(source) else { return Ok(String::new()) };
    let (memo, version) = (&exec.shared.memos.source_triggers, SchemaVersion::of(&catalog));
    let effects = match memo.get(version, &source) {
        Some(known) => known,
        None => {
            let read = Arc::new(read_effects(connection, triggers.clone(), &catalog).await?);
            memo.put(version, source, read.clone());
            read
        }
    };
    if effects.sets_system_variables {
        connection.set_scratch(true);
    }
    Ok(effects.user_variables.clone())
}

async fn read_effects(
    connection: &mut BackendConnection,
    mut uses: ProgramUses,
    catalog: &Catalog,
) -> Result<TriggerEffects, BackendError> {
    let mut query = async |sql: String| {
        connection.query_rows(sql.as_bytes(), TextLimits::default()).await.map(|it| it.rows)
    };
    let mut read = BTreeSet::new();
    while read != uses.routines {
        let unread = Vec::from_iter(uses.routines.difference(&read).cloned());
        for row in query(routines_query(&unread)).await? {
            if let [Some(body), Some(sql_mode)] = &row[..] {
                uses.add(body, &String::from_utf8_lossy(sql_mode), catalog);
            }
        }
        read.extend(unread);
    }

    let sets_system_variables = uses.sets_other_state()
        || !(uses.assigned.is_empty() || query(variables_query(&uses.assigned)).await?.is_empty());
    let user_variables = Vec::from_iter(uses.user_variables).join(",");
    Ok(TriggerEffects { user_variables, sets_system_variables })
}
