//! CREATE and DROP of stored functions and procedures, applied on every shard.

use super::binlog;
use crate::session::Session;
use shardline_ddl::{
    job::all_acknowledged,
    shard::triggers,
    spec::SchemaChangeSpec,
    statement::program::{self, Program},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::{ProposeError, RejectionKind, memo::announce_routine_change};
use shardline_model::{
    details::DETAILS_VERSION, er, function::FunctionDependencies, id::Epoch, sql::quote_qualified,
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
        let mut changed = Ok(false);
        while let Ok(false) = changed {
            changed = self.change_routine(statement, sql).await;
        }
        // After an error, another proxy may be completing the change.
        announce_routine_change(&self.exec.shared.meta).await;
        changed.map(drop)
    }

    /// Returns false if another schema change came first.
    async fn change_routine(
        &mut self,
        statement: &RoutineStatement,
        sql: &[u8],
    ) -> Result<bool, Failure> {
        let (RoutineStatement::Create { routine, name, .. }
        | RoutineStatement::Drop { routine, name, .. }) = statement;
        let found = Program::read(&mut self.exec, routine.word(), name).await?;
        let logged = Some(binlog::of_program(self, sql));
        match statement {
            RoutineStatement::Create { if_not_exists, or_replace, text, uses, .. } => {
                if !if_not_exists && !or_replace {
                    found.require_absent()?;
                }
                let verb = if *or_replace { "CREATE OR REPLACE " } else { "CREATE " };
                let definer = self.definer_of(Clauses::of(sql, self.exec.mode()));
                // Servers never run a procedure, so they can keep its true definer.
                let clause = definer
                    .as_ref()
                    .filter(|_| uses.is_none())
                    .map(|it| it.clause() + " ")
                    .unwrap_or_default();
                let create =
                    [verb.as_bytes(), clause.as_bytes(), sql.get(text.clone()).unwrap_or_default()]
                        .concat();
                let wanted = SchemaChangeSpec { logged, ..found.creation(&create) };
                if let Some(uses) = uses.as_deref() {
                    let uses = FunctionDependencies { definer, ..uses.clone() };
                    let may_stay = found.exists() && !or_replace;
                    return self.create_function((name, &found), uses, wanted, may_stay).await;
                }
                let is_applied = program::apply(&mut self.exec, wanted).await?;
                self.exec.diagnostics.remove(er::NO_SUCH_USER);
                Ok(is_applied)
            }
            RoutineStatement::Drop { if_exists, .. } => {
                let forgotten =
                    self.exec.catalog().with_function(&name.database, &name.table, None);
                let wanted = SchemaChangeSpec { logged, ..found.removal(*if_exists)? };
                let is_applied = program::apply(&mut self.exec, wanted).await?;
                if let Some(change) =
                    forgotten.filter(|_| is_applied && *routine == Routine::Function)
                    && let Err(error) = self.exec.shared.meta.propose(change).await
                {
                    // It may be being recreated concurrently. A stale record affects no result.
                    tracing::info!(%error, "cannot remove the catalog record of a dropped function");
                }
                Ok(is_applied)
            }
        }
    }

    /// Applies `wanted` while the catalog covers both the old body and the new one. With `may_stay`, the
    /// old one remains.
    async fn create_function(
        &mut self,
        (name, found): (&TableName, &Program<'_>),
        mut uses: FunctionDependencies,
        mut wanted: SchemaChangeSpec,
        may_stay: bool,
    ) -> Result<bool, Failure> {
        if self.exec.catalog().version < DETAILS_VERSION {
            if uses.has_side_effects() {
                let reason = "a function that writes or uses session state needs cluster version 4";
                return Err(
                    SqlError::not_supported(reason, "run `shardline cluster finalize`").into()
                );
            }
            uses.variables.clear();
        }
        // Its definer on the servers is this proxy's backend account, which is dropped with the proxy.
        wanted.also.push(format!("ALTER FUNCTION {} SQL SECURITY INVOKER", full(name)));

        let before = self.exec.catalog().function(&name.database, &name.table);
        let old_definer = before.as_ref().and_then(|it| it.definer.clone());
        let mut both = uses.clone();
        both.extend(before.clone().unwrap_or_default());
        if may_stay {
            both.definer = old_definer;
        } else if (found.exists() || before.is_some()) && old_definer != uses.definer {
            // Neither body may run as the other's definer, so the invoker's privileges apply.
            both.definer = None;
        }
        let since = self.note_function(name, Some(&both)).await?;
        if let Err(refusal) = self.admit_function(name, since).await {
            self.note_function(name, before.as_ref()).await?;
            return Err(refusal.into());
        }

        let applied = program::apply(&mut self.exec, wanted).await;
        if let Ok(true) = applied {
            self.note_function(name, Some(if may_stay { &both } else { &uses })).await?;
        } else if found.exists()
            && Program::read(&mut self.exec, Routine::Function.word(), name)
                .await
                .is_ok_and(|now| now == *found)
        {
            self.note_function(name, before.as_ref()).await?;
        }
        applied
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
    async fn admit_function(&self, name: &TableName, since: Epoch) -> Result<(), SqlError> {
        if !call_dependencies::reads_tables(
            format!("{}()", full(name)).as_bytes(),
            SqlMode::default(),
            None,
            &self.exec.catalog(),
        ) {
            return Ok(());
        }
        let deadline = Instant::now() + FOLLOW_MAX;
        while !all_acknowledged(&self.exec.shared.ddl, since).await {
            if Instant::now() >= deadline {
                let what = "a statement that started before this CREATE FUNCTION is still running";
                return Err(SqlError::not_supported(what, "retry later"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        let shard =
            self.exec.catalog().shards.keys().next().copied().ok_or_else(SqlError::no_shards)?;
        triggers::check_calls(&self.exec.shared.ddl, shard).await
    }
}
