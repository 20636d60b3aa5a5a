//! Passes a plan to its executor.

use super::{first_error, index_lookup, planned::AnnotatedPlan, self_check};
use crate::{
    execute::{
        outgoing::Outgoing,
        relay::ColumnOverrides,
        single::SingleRun,
        statement::{Statement, single_run},
        transaction::write_set::WriteSetEntry,
    },
    session::{Session, statements::binlog},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Catalog,
    id::{ShardId, TableId},
};
use shardline_router::plan::{
    InsertId, Plan, SessionStatement, Single, StatementTraits, Target, Write,
};
use smallvec::SmallVec;
use std::sync::Arc;

impl Session {
    pub(super) async fn run_plan(
        &mut self,
        noted: AnnotatedPlan,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        if noted.note.is_some()
            && super::unique_checks::are_off(&self.exec)
            && !matches!(noted.plan, Plan::Session(_) | Plan::Ddl(_))
        {
            super::unique_checks::set(&mut self.exec, true);
            let done = Box::pin(self.run_plan(noted, statement, catalog)).await;
            super::unique_checks::set(&mut self.exec, false);
            return done;
        }

        let AnnotatedPlan { plan, note, lookup, check, .. } = noted;
        match plan {
            Plan::Single(single) if single.traits.locks_names => {
                drop(catalog);
                Box::pin(self.exec.named_lock(&single, &statement)).await
            }
            Plan::Single(Single { target: Target::Any, .. })
                if binlog::shows_variables(self, statement.sql) =>
            {
                drop(catalog);
                Box::pin(binlog::show_variables(self, statement)).await
            }
            Plan::Single(single) => self.single(&single, statement, note, catalog).await,
            Plan::Scatter(mut scatter) => {
                if lookup.is_some() {
                    Box::pin(index_lookup::narrow(&mut self.exec, &mut scatter, lookup)).await?;
                }
                if let Some(note) = note.filter(|_| self.exec.transaction.is_transactional()) {
                    for part in &scatter.parts {
                        self.exec.connections.written_mut().note(part.shard, &note)?;
                    }
                }
                if let Some(check) = check {
                    let twice = self_check::read_twice(
                        &mut self.exec,
                        &scatter,
                        &check,
                        &statement,
                        catalog,
                    );
                    return Box::pin(twice).await;
                }
                self.exec.running.hold_catalog(catalog);
                let run = Box::pin(self.exec.run_scatter(&scatter, &statement)).await;
                self.exec.running.release_catalog();
                run
            }
            Plan::Compute(compute) => {
                Box::pin(self.computed(&compute, &statement, note, catalog)).await
            }
            Plan::Write(write) => Box::pin(self.write(&write, statement, note, catalog)).await,
            Plan::StagedWrite(plan) => {
                Box::pin(self.run_staged_write(&plan, &statement, note, catalog)).await
            }
            Plan::Steps(plan) => self.run_write_steps(&plan, statement, catalog).await,
            Plan::Ddl(ddl) => {
                // The implicit commit must not wait for this statement's own catalog snapshot.
                drop(catalog);
                Box::pin(self.ddl(&ddl, statement.sql, statement.position)).await
            }
            Plan::Session(SessionStatement::Call { .. } | SessionStatement::Program) => {
                drop(catalog);
                Box::pin(self.call(&statement)).await
            }
            Plan::Session(session) => {
                drop(catalog);
                let (protocol, position) = (statement.protocol, statement.position);
                self.session_statement(session, statement.sql, protocol, position).await
            }
            Plan::Rewrite(_, refusal) | Plan::Refuse(refusal) => {
                let error = SqlError::refused(&refusal);
                Err(self.refusal(error, statement.sql, statement.context, &catalog).await)
            }
        }
    }

    async fn single(
        &mut self,
        single: &Single,
        statement: Statement<'_>,
        note: Option<WriteSetEntry>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        if let InsertId::Explicit { high, table, .. } = single.insert_id {
            self.advance(table, high).await?;
        }
        let edited;
        let single = match self.asks_of_server(single, statement.sql) {
            true => {
                edited =
                    Box::pin(self.as_one_server(single, statement.sql, statement.context)).await?;
                edited.as_ref().unwrap_or(single)
            }
            false => single,
        };
        // Reads hold the catalog too, so that their units cannot move until they finish.
        let candidates: SmallVec<ShardId, 4> = match single.target {
            Target::Shard(shard) => SmallVec::from(&[shard]),
            Target::Any => self.shards_for(statement.sql, &catalog),
        };
        let mut candidates = candidates.into_iter().peekable();
        while let Some(shard) = candidates.next() {
            let run = single_run(single, shard, &statement);
            match self.run_single_tracked(run, note.as_ref()).await {
                Err(Failure::Sql(error))
                    if error.is_unreachable_shard() && candidates.peek().is_some() => {}
                outcome => return outcome,
            }
        }
        Err(SqlError::no_shards().into())
    }

    pub(crate) async fn advance(&self, table: TableId, high: u64) -> Result<(), Failure> {
        if !self.exec.shared.sequences.advance_now(table, high) {
            Box::pin(self.exec.shared.sequences.advance(table, high)).await?;
        }
        Ok(())
    }

    /// Returns the candidate shards for SQL that can run anywhere unless it uses a temporary table.
    pub(crate) fn shards_for(&self, sql: &[u8], catalog: &Catalog) -> SmallVec<ShardId, 4> {
        match self.exec.temporary().home_of(sql) {
            Some(home) => SmallVec::from(&[home]),
            None => self.exec.any_shards(catalog),
        }
    }

    async fn write(
        &mut self,
        write: &Write,
        statement: Statement<'_>,
        note: Option<WriteSetEntry>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        if let Some(load) = &write.load {
            // The client may be slow to send its file.
            drop(catalog);
            return Box::pin(self.load(load, statement)).await;
        }
        if let InsertId::Explicit { high, table, .. } = write.insert_id {
            self.advance(table, high).await?;
        }
        let Some(part) = write.alone() else {
            let noted = note.unwrap_or_default();
            for part in write.statements() {
                self.exec.connections.written_mut().note(part.shard, &noted)?;
            }
            let done = Box::pin(self.exec.run_write(write, statement.position, catalog)).await;
            return first_error::correct(self, statement, done).await;
        };
        let traits = StatementTraits {
            writes: true,
            opens_no_snapshot: write.opens_no_snapshot,
            ..StatementTraits::default()
        };
        let run = SingleRun {
            shard: part.shard,
            outgoing: Outgoing::Query(&part.sql),
            traits,
            insert_id: write.insert_id,
            position: statement.position,
            held: false,
            shown: &ColumnOverrides::Own,
        };
        self.run_single_tracked(run, note.as_ref()).await
    }
}
