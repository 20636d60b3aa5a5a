//! Runs statements whose rows are materialized on a compute node.

use crate::{
    execute::{
        statement::{Statement, single_run},
        statement_context::StatementContext,
        transaction::{Chain, Verb, write_set::WriteSetEntry},
    },
    session::Session,
};
use shardline_ddl::shard::triggers;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_programs::{StepError, interpreter::Cell};
use shardline_router::{
    lexer::{Lexer, SqlMode},
    naming,
    plan::{AliasedCopies, Compute, ShardSql, Single, StagedWrite, UncorrelatedSubquery},
};
use std::{borrow::Cow, sync::Arc, time::Instant};

/// Maximum number of values in a generated IN list.
const LISTED_MAX: usize = 10_000;

/// Whether the statement is an INSERT without IGNORE, ON DUPLICATE KEY UPDATE or RETURNING.
fn is_plain_insert(sql: &[u8], mode: SqlMode) -> bool {
    Lexer::tokenize(sql, mode).is_ok_and(|tokens| {
        let is = |index: usize, word: &str| tokens.is_keyword(index, word);
        let others =
            |index: usize| is(index, "IGNORE") || is(index, "DUPLICATE") || is(index, "RETURNING");
        is(0, "INSERT") && !(1..tokens.len()).any(others)
    })
}

impl Session {
    /// Runs a compute plan. In a transaction, `note` is added to the write set.
    pub(crate) async fn computed(
        &mut self,
        plan: &Compute,
        statement: &Statement<'_>,
        note: Option<WriteSetEntry>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        // Subquery and outer query need one snapshot.
        let has_snapshot = self.exec.keeps_one_snapshot();
        let is_text = statement.literals.is_none_or(<[_]>::is_empty);
        if !plan.first.is_empty()
            && !statement.context.has_tried_subqueries
            && has_snapshot
            && is_text
        {
            // Each step takes the current catalog, and enforces the read level itself.
            self.exec.client.end_ticket();
            drop(catalog);
            return Box::pin(self.answer_in_steps(plan, statement)).await;
        }
        if let Some(note) = note.filter(|_| self.exec.transaction.is_transactional()) {
            for shard in plan.shards() {
                self.exec.connections.written_mut().note(shard, &note)?;
            }
        }
        let shards = catalog.shards.keys().copied().collect();
        self.exec.running.hold_catalog(catalog);
        let run = Box::pin(self.compute(plan, statement, shards)).await;
        self.exec.running.release_catalog();
        run
    }

    /// Evaluates uncorrelated subqueries, then substitutes their values. Falls back to one plan.
    async fn answer_in_steps(
        &mut self,
        plan: &Compute,
        statement: &Statement<'_>,
    ) -> Result<(), Failure> {
        let own = !self.exec.transaction.is_transactional();
        if own {
            self.exec.transaction.begin_read();
        }
        let observed = self.exec.observed.clone();
        let answered = match self.with_values(plan, statement).await {
            Ok(None) => None,
            Ok(Some(text)) => {
                let statement = Statement { sql: &text, ..*statement };
                Some(self.statement(statement, None, Instant::now()).await)
            }
            Err(failure) => Some(Err(failure)),
        };
        // An error may already have ended the transaction.
        if own && self.exec.transaction.is_transactional() {
            let finish = self.exec.transaction.finish(Verb::Rollback, Chain::No);
            // The response has already been sent.
            let _ = self.exec.finish(finish).await;
        }
        self.exec.observed.counts_as(&observed);
        if let Some(answered) = answered {
            return answered;
        }
        let context = StatementContext { has_tried_subqueries: true, ..statement.context };
        self.statement(Statement { context, ..*statement }, None, Instant::now()).await
    }

    /// Returns the SQL with subqueries replaced by their values; `None` if one has no literal form.
    async fn with_values(
        &mut self,
        plan: &Compute,
        statement: &Statement<'_>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let Statement { sql, context, .. } = *statement;
        let mut edits = Vec::new();
        for UncorrelatedSubquery { text: place, is_list } in &plan.first {
            let Some(inner) = sql.get(place.start + 1..place.end - 1) else { return Ok(None) };
            let value = match *is_list {
                true => self.list(inner, context).await,
                false => self.cell_for(inner, context).await.map(|cell| cell.compared()),
            };
            let value = match value {
                Ok(value) => value,
                // Running the whole statement will report the error.
                Err(StepError::Raised(_)) => None,
                Err(StepError::Ended(failure)) => return Err(failure),
            };
            let Some(value) = value else { return Ok(None) };
            edits.push((place.clone(), value.into_bytes()));
        }
        Ok(Some(naming::replace_keeping_names(sql, self.exec.mode(), edits)))
    }

    /// Renders a single-column query's result as an IN list; `None` if that is not possible.
    async fn list(
        &mut self,
        sql: &[u8],
        context: StatementContext,
    ) -> Result<Option<String>, StepError> {
        let rows = self.rows_for(sql, context).await?;
        let [column] = rows.columns.as_slice() else { return Ok(None) };
        if !(1..=LISTED_MAX).contains(&rows.rows.len()) {
            return Ok(None);
        }
        let values = rows.rows.into_iter().flatten();
        let values = values.map(|value| Cell { column: column.clone(), value }.compared());
        let values: Option<Vec<_>> = values.collect();
        Ok(values.map(|values| format!("({})", values.join(", "))))
    }

    /// Runs a compute plan on the server of one of `shards`.
    async fn compute(
        &mut self,
        plan: &Compute,
        statement: &Statement<'_>,
        shards: Vec<ShardId>,
    ) -> Result<(), Failure> {
        let anywhere = shards.first().copied().ok_or_else(SqlError::no_shards)?;
        let edited = match self.asks_of_server(&plan.statement, statement.sql) {
            true => {
                Box::pin(self.as_one_server(&plan.statement, statement.sql, statement.context))
                    .await?
            }
            false => None,
        };
        let mut plan = Cow::Borrowed(plan);
        if let (Some(_), Some(apart)) = (&edited, &plan.apart) {
            let plain = Single { sql: ShardSql::Unchanged, ..plan.statement.clone() };
            let edited =
                Box::pin(self.as_one_server(&plain, &apart.sql, statement.context)).await?;
            if let Some(Single { sql: ShardSql::Edited { sql, .. }, .. }) = edited {
                plan.to_mut().apart = Some(AliasedCopies { sql, copies: apart.copies.clone() });
            }
        }
        let single = edited.as_ref().unwrap_or(&plan.statement);
        let run = single_run(single, plan.home.unwrap_or(anywhere), statement);
        self.exec.run_compute(&plan, run, shards).await
    }

    /// Runs a staged write.
    pub(crate) async fn run_staged_write(
        &mut self,
        plan: &StagedWrite,
        statement: &Statement<'_>,
        note: Option<WriteSetEntry>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let shards: Vec<ShardId> =
            catalog.shards.keys().copied().filter(|shard| !catalog.is_joining(*shard)).collect();
        let anywhere = shards.first().copied().ok_or_else(SqlError::no_shards)?;
        if plan.compute.apart.is_some() && !self.exec.mode().is_mariadb() {
            // MySQL rejects most DML that reads its target (1093), but cannot detect it on copies.
            self.prepare_on_shard(statement.sql, &catalog).await?;
        }
        // Plain inserts fire the shards' triggers; other changes may be applied as different DML.
        if !is_plain_insert(statement.sql, self.exec.mode()) {
            let changed = plan.outcomes.iter().map(|outcome| &outcome.table);
            let copies = "this statement is a staged write";
            triggers::check_all_recorded(
                &self.exec.shared.ddl,
                anywhere,
                &changed.collect::<Vec<_>>(),
                copies,
            )
            .await?;
        }
        let run = single_run(&plan.compute.statement, anywhere, statement);
        let note = note.unwrap_or_default();
        match Box::pin(self.exec.run_staged_write(plan, run, shards, &note, catalog)).await {
            Err(Failure::Sql(error))
                if error.is_unreserved_ids()
                    || (error.is_explicit_id() && !plan.compute.statement.traits.returns_rows) =>
            {
                Box::pin(self.fall_back_to_steps(*statement, error, self.exec.catalog())).await
            }
            done => super::first_error::correct(self, *statement, done).await,
        }
    }
}
