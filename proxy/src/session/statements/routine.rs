//! CREATE and DROP of stored functions and procedures, applied on every shard.

use super::trigger;
use crate::{
    cluster::{memos::announce_routine_change, schema_change::all_acknowledged},
    error::{SqlError, failure::Failure},
    session::Session,
};
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::details::DETAILS_VERSION;
use shardline_model::{
    function::FunctionDependencies,
    id::{Epoch, ShardId},
    sql::quote_qualified,
};
use shardline_router::{
    call_dependencies,
    definer::Clauses,
    lexer::SqlMode,
    plan::{Routine, RoutineStatement, TableName},
};
use std::time::{Duration, Instant};

/// How long to wait for all proxies to learn of a function.
const FOLLOW_MAX: Duration = Duration::from_secs(30);
/// ER_NO_SUCH_USER: the server has no account with the definer's name.
const NO_SUCH_DEFINER: u16 = 1449;
const PAUSE: Duration = Duration::from_millis(5);

fn full(name: &TableName) -> String {
    quote_qualified(&name.database, &name.table)
}

impl Session {
    /// Creates or drops a routine on all shards, or on none.
    pub(super) async fn routine_statement(
        &mut self,
        statement: &RoutineStatement,
        sql: &[u8],
    ) -> Result<(), Failure> {
        super::implicit_commit::commit_before(self, sql).await?;
        let changed = self.change_routine(statement, sql).await;
        // A failed statement may have replaced the routine on some shards.
        announce_routine_change(&self.exec.shared).await;
        changed
    }

    async fn change_routine(
        &mut self,
        statement: &RoutineStatement,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let catalog = self.exec.catalog();
        if let Some(joining) = catalog.shards.values().find(|shard| catalog.is_joining(shard.id)) {
            let what = format!(
                "shard '{}' is joining the cluster and still receiving the schema",
                joining.name
            );
            return Err(SqlError::not_supported(what, "retry after the shard has joined").into());
        }
        // A fixed order makes the loser of a race for one name fail on the first shard.
        let shards: Vec<ShardId> = catalog.shards.keys().copied().collect();
        drop(catalog);
        match statement {
            RoutineStatement::Create { routine, name, if_not_exists, or_replace, text, uses } => {
                let text = sql.get(text.clone()).unwrap_or_default();
                let verb = if *or_replace { "CREATE OR REPLACE " } else { "CREATE " };
                let definer = self.definer_of(Clauses::of(sql, self.exec.mode));
                let Some(uses) = uses.as_deref() else {
                    // Servers never run a procedure, so they can keep its true definer.
                    let clause = definer.map(|definer| definer.clause()).unwrap_or_default();
                    let create = [verb.as_bytes(), clause.as_bytes(), b" ", text].concat();
                    self.create_routine_on_shards(
                        &shards,
                        (*routine, name),
                        &create,
                        *if_not_exists,
                    )
                    .await?;
                    self.exec.diagnostics.remove(NO_SUCH_DEFINER);
                    return Ok(());
                };
                if uses.has_side_effects() && self.exec.catalog().version < DETAILS_VERSION {
                    let reason =
                        "a function that writes or uses session state needs cluster version 4";
                    return Err(SqlError::not_supported(
                        reason,
                        "run `shardline cluster finalize`",
                    )
                    .into());
                }
                let mut uses = uses.clone();
                if self.exec.catalog().version < DETAILS_VERSION {
                    uses.variables.clear();
                }
                let create = [verb.as_bytes(), text].concat();
                // A function with this name may already exist, and may remain.
                let before = self.exec.catalog().function(&name.database, &name.table);
                // Until the new body is on every shard, the invoker's privileges apply.
                let stays = before.as_ref().filter(|_| !or_replace);
                let mut both = FunctionDependencies {
                    definer: stays.and_then(|old| old.definer.clone()),
                    ..uses.clone()
                };
                both.extend(before.clone().unwrap_or_default());
                let since = self.note_function(name, Some(&both)).await?;
                if let Err(refusal) = self.admit_function(name, &shards, since).await {
                    self.note_function(name, before.as_ref()).await?;
                    return Err(refusal.into());
                }
                self.create_routine_on_shards(&shards, (*routine, name), &create, *if_not_exists)
                    .await?;
                let created = FunctionDependencies { definer, ..uses.clone() };
                let existed = *if_not_exists && stays.is_some();
                self.note_function(name, Some(if existed { &both } else { &created })).await?;
            }
            RoutineStatement::Drop { routine, name, if_exists } => {
                let forgotten =
                    self.exec.catalog().with_function(&name.database, &name.table, None);
                for (number, shard) in shards.into_iter().enumerate() {
                    // Once the first shard has dropped it, finish on all the others.
                    let condition = if *if_exists || number > 0 { "IF EXISTS " } else { "" };
                    let drop = format!("DROP {} {condition}{}", routine.word(), full(name));
                    self.exec.on_shard(shard, drop.as_bytes()).await?;
                }
                if let Some(change) = forgotten.filter(|_| *routine == Routine::Function)
                    && let Err(error) = self.exec.shared.meta.propose(change).await
                {
                    // It may be being recreated concurrently. A stale record affects no result.
                    tracing::info!(%error, "cannot remove the catalog record of a dropped function");
                }
            }
        }
        Ok(())
    }

    /// Records in the catalog what a function uses. Returns the epoch from which that applies.
    async fn note_function(
        &self,
        name: &TableName,
        uses: Option<&FunctionDependencies>,
    ) -> Result<Epoch, SqlError> {
        let deadline = Instant::now() + FOLLOW_MAX;
        loop {
            let change =
                self.exec.catalog().with_function(&name.database, &name.table, uses.cloned());
            let Some(change) = change else { return Ok(self.exec.catalog().epoch) };
            match self.exec.shared.meta.propose(change).await {
                Ok(applied) => return Ok(applied.epoch),
                Err(ProposeError::Rejected(why))
                    if why.kind == RejectionKind::Moved && Instant::now() < deadline =>
                {
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => {
                    return Err(SqlError::metadata_unavailable(
                        "CREATE FUNCTION",
                        &error.to_string(),
                    ));
                }
            }
        }
    }

    /// If the function reads tables, waits for all proxies and checks that no trigger calls it.
    async fn admit_function(
        &self,
        name: &TableName,
        shards: &[ShardId],
        since: Epoch,
    ) -> Result<(), SqlError> {
        if !call_dependencies::reads_tables(
            format!("{}()", full(name)).as_bytes(),
            SqlMode::default(),
            None,
            &self.exec.catalog(),
        ) {
            return Ok(());
        }
        let deadline = Instant::now() + FOLLOW_MAX;
        while !all_acknowledged(&self.exec.shared, since).await {
            if Instant::now() >= deadline {
                let what = "a statement that started before this CREATE FUNCTION is still running";
                return Err(SqlError::not_supported(what, "retry later"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        let shard = shards.first().ok_or_else(SqlError::no_shards)?;
        trigger::check_calls(&self.exec.shared, *shard).await
    }

    async fn create_routine_on_shards(
        &mut self,
        shards: &[ShardId],
        (routine, name): (Routine, &TableName),
        create: &[u8],
        may_be_there: bool,
    ) -> Result<(), Failure> {
        for (done, shard) in shards.iter().enumerate() {
            let Err(failure) = self.make_routine(*shard, routine, name, create).await else {
                continue;
            };
            // Do not drop a routine that may have existed before.
            for shard in shards.iter().take(if may_be_there { 0 } else { done }) {
                let drop = format!("DROP {} IF EXISTS {}", routine.word(), full(name));
                // Report the first error.
                let _ = self.exec.on_shard(*shard, drop.as_bytes()).await;
            }
            return Err(failure);
        }
        Ok(())
    }

    async fn make_routine(
        &mut self,
        shard: ShardId,
        routine: Routine,
        name: &TableName,
        create: &[u8],
    ) -> Result<(), Failure> {
        self.exec.on_shard(shard, create).await?;
        if routine == Routine::Procedure {
            return Ok(());
        }
        // The definer is this proxy's backend account, which is dropped with the proxy.
        let invoker = format!("ALTER {} {} SQL SECURITY INVOKER", routine.word(), full(name));
        self.exec.on_shard(shard, invoker.as_bytes()).await.map(|_| ())
    }
}
