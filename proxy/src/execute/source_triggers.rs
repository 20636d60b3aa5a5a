//! Reads which session state the triggers of an import's source use; see
//! [`shardline_passthrough::triggers`].

use super::Executor;
use shardline_backend::{
    BackendConnection, TextLimits,
    state::{Names, SessionState},
};
use shardline_ddl::shard::definition::texts;
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_passthrough::triggers::{ProgramUses, TriggerEffects, triggers_query};
use std::sync::Arc;

/// The limits for the text of all of a source's triggers.
const DEFINITIONS_MAX: TextLimits = TextLimits { rows_max: 1_000_000, bytes_max: 256 << 20 };

/// Returns the effects of a source's triggers, if they were read lately.
pub(crate) fn known(exec: &Executor, source: ShardId) -> Option<Arc<TriggerEffects>> {
    exec.shared.memos.source_triggers.get(SchemaVersion::of(&exec.catalog()), &source)
}

/// Returns the effects of the triggers in the source's own `catalog`; `None` if they have none.
pub(crate) async fn read(
    exec: &mut Executor,
    source: ShardId,
    catalog: &Catalog,
) -> Result<Option<Arc<TriggerEffects>>, Failure> {
    let effects = match known(exec, source) {
        Some(effects) => effects,
        None => {
            let version = SchemaVersion::of(&exec.catalog());
            let triggers = triggers_query(&Vec::from_iter(catalog.databases.keys().cloned()));
            let read = ask_source(exec, source, catalog, ProgramUses::default(), triggers);
            let effects = Arc::new(read.await?);
            exec.shared.memos.source_triggers.put(version, source, effects.clone());
            effects
        }
    };
    Ok(Some(effects).filter(|it| !it.are_none()))
}

/// Returns the effects of the source's functions that `sql` calls; `None` if they have none.
pub(crate) async fn read_called(
    exec: &mut Executor,
    source: ShardId,
    catalog: &Catalog,
    sql: &[u8],
) -> Result<Option<Arc<TriggerEffects>>, Failure> {
    let mut uses = ProgramUses::default();
    uses.add(
        &String::from_utf8_lossy(sql),
        exec.state().database().unwrap_or_default(),
        exec.mode(),
        catalog,
    );
    let Some(routines) = uses.next_routines_query() else { return Ok(None) };
    let effects = ask_source(exec, source, catalog, uses, routines).await?;
    Ok((!effects.are_none()).then(|| Arc::new(effects)))
}

/// Adds the programs that the query `programs` selects, and those that they call, to `uses`.
/// Uses another connection than the transaction's, whose snapshot the queries would open on MySQL.
async fn ask_source(
    exec: &mut Executor,
    source: ShardId,
    catalog: &Catalog,
    mut uses: ProgramUses,
    programs: String,
) -> Result<TriggerEffects, Failure> {
    let mut connection = exec.connection_outside_transaction(source).await?;
    let state = SessionState::new(Names::utf8mb4(), exec.state().database());
    let (name, mode) = (exec.shard_name(source), exec.mode());
    let mut query = async |sql: String| {
        let rows = connection.query_under(&state, sql.as_bytes(), DEFINITIONS_MAX).await;
        rows.map(texts).map_err(|error| match BackendFailure::from(error) {
            BackendFailure::Told(error) => error,
            BackendFailure::Lost(reason) => SqlError::shard_unreachable(&name, &reason),
        })
    };

    let mut next = Some(programs);
    while let Some(sql) = next {
        for row in query(sql).await? {
            if let [Some(body), Some(database), Some(sql_mode)] = &row[..] {
                uses.add(body, database, mode.changed_to(sql_mode).unwrap_or(mode), catalog);
            }
        }
        next = uses.next_routines_query();
    }

    let sets_variable = match uses.variables_query() {
        Some(sql) => !query(sql).await?.is_empty(),
        None => false,
    };
    Ok(uses.into_effects(sets_variable))
}

impl Executor {
    /// Returns the effects of the running statement's triggers, if they concern this connection.
    pub(super) fn triggers_on(
        &self,
        connection: &BackendConnection,
    ) -> Option<Arc<TriggerEffects>> {
        self.running.source_triggers.clone().filter(|_| connection.shard().is_import_source())
    }
}
