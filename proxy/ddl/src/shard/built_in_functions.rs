//! Asks the servers which function names are built in. That depends on their version and plugins.

use crate::Cluster;
use parking_lot::Mutex;
use shardline_codec::built_in_functions::Resolution;
use shardline_error::SqlError;
use shardline_router::{
    function_names::{self, CallName},
    lexer::SqlMode,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of answers that are kept.
const ANSWERS_MAX: usize = 16_384;

/// Whether a name is built in, by server version.
#[derive(Default)]
pub(crate) struct BuiltInFunctions(Mutex<BTreeMap<(u32, CallName), bool>>);

/// The unqualified calls in a statement that have the name of a stored function.
#[derive(Default)]
pub struct ResolvedCalls {
    /// Those that call it.
    pub(crate) stored: BTreeSet<CallName>,
    /// Those that call a built-in function instead.
    pub built_in: BTreeSet<CallName>,
}

/// Resolves the calls of a statement whose default database is `database`.
///
/// # Errors
/// No shard responds.
pub async fn resolve(
    cluster: &Cluster,
    sql: &[u8],
    mode: SqlMode,
    database: &str,
) -> Result<ResolvedCalls, SqlError> {
    let (answers, mut calls) = (&cluster.built_in_functions.0, ResolvedCalls::default());
    for call in function_names::candidates(sql, mode, database, &cluster.meta.catalog()) {
        let key = (mode.server_version, call.clone());
        let known = answers.lock().get(&key).copied();
        let is_built_in = match known {
            Some(known) => known,
            None => ask(cluster, &call).await?,
        };
        let mut answers = answers.lock();
        if answers.len() >= ANSWERS_MAX {
            answers.clear();
        }
        answers.insert(key, is_built_in);
        if is_built_in { &mut calls.built_in } else { &mut calls.stored }.insert(call);
    }
    Ok(calls)
}

async fn ask(cluster: &Cluster, call: &CallName) -> Result<bool, SqlError> {
    let (catalog, mut failure) = (cluster.meta.catalog(), SqlError::no_shards());
    let sql = Resolution::query(&call.empty_call());
    for shard in catalog.open_shards() {
        let Err(error) = cluster.distributed.control.query(shard, &sql).await else {
            return Ok(true);
        };
        if let Some(resolution) = error.number().and_then(Resolution::of_error) {
            return Ok(resolution != Resolution::Stored);
        }
        failure = SqlError::shard_unreachable(&catalog.shard_name(shard), &error.to_string());
    }
    Err(failure)
}
