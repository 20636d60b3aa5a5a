//! Plans a procedure's statements, and has one shard run the whole body if they all go there.

use crate::{
    config::ReadConsistency,
    execute::{block::Block, transaction::commit::is_guarded},
    session::{Session, nested::ROWS_BYTES_MAX},
};
use shardline_backend::config::ReadFrom;
use shardline_error::SqlError;
use shardline_programs::{
    StepError,
    frame::Frame,
    pushdown::{self, BodyPlan, Outputs, Pushdown},
    value::ResultFormat,
};
use shardline_results::{answer::Protocol, held::decoded};
use shardline_router::plan::Plan;
use shardline_txn_driver::ticket::Ticket;
use shardline_wire::{Capabilities, connection::Overflow};

/// A body that is ready to run.
pub(super) struct PushedBody {
    block: Block,
    outputs: Outputs,
    needs_commit: bool,
    /// What must be confirmed about the block's reads before it commits.
    ticket: Option<Ticket>,
}

impl Session {
    /// Returns the block that runs the procedure's body on one shard, if that is possible now.
    pub(super) fn pushdown(&mut self, frame: &Frame, protocol: Protocol) -> Option<PushedBody> {
        let (catalog, exec) = (self.exec.catalog(), &self.exec);
        let database = catalog.databases.get(exec.state().database()?)?;
        let is_plain = exec.mode().is_mariadb()
            && catalog.barrier.is_none()
            // The variables of a block get the database's current collation.
            && database.collation == self.programs.text_collation()
            && !exec.temporary().is_any()
            && !catalog.has_imports()
            && !exec.connections.has_named_locks()
            && !exec.reads_strictly()
            && exec.settings.read_from == ReadFrom::Primary
            && exec.state().variable("completion_type").is_none()
            && !exec.state().is_serializable()
            && !exec.transaction.has_characteristics();
        let (mut body, mut is_privileged) = (BodyPlan::default(), false);
        // What the statements write or lock, and what the others read.
        let (mut notes, mut reads) = (Vec::new(), Vec::new());
        for (at, sql) in pushdown::statements(frame, &catalog).filter(|_| is_plain)? {
            is_privileged |= self.plan_in_block(&sql, &catalog, |plan, note| {
                body.add(at, &frame.procedure.code[at], plan)?;
                if let Plan::Single(single) = plan {
                    let locks = single.traits.writes || single.traits.locks;
                    if locks { &mut notes } else { &mut reads }.push(note());
                }
                Some(())
            })?;
        }
        let takes_rows = protocol == Protocol::Text
            && !self.programs.discards_results()
            && self.exec.client.capabilities().contains(Capabilities::MULTI_RESULTS);
        if body.returns_rows && !takes_rows {
            return None;
        }
        let is_local = self.exec.settings.read_consistency == ReadConsistency::Local;
        reads.retain(|read| !is_local && !read.databases.is_empty());
        let in_transaction = self.exec.transaction.is_transactional();
        // Only the proxy can keep a transaction's snapshots consistent.
        if in_transaction && !reads.is_empty() {
            return None;
        }
        reads.retain(|read| is_guarded(&catalog, &read.databases));
        let is_guarded = notes.iter().any(|note| is_guarded(&catalog, &note.databases))
            || (body.writes && !reads.is_empty());
        let writes = body.writes;
        let Pushdown { shard, sql, outputs, needs_commit } =
            body.finish(frame, in_transaction, is_guarded)?;
        let block = Block { shard, sql, writes, notes };
        let ticket =
            if reads.is_empty() { None } else { Some(self.exec.watch_block(&block, &reads)?) };
        self.enter_block(&block, catalog.epoch);
        self.exec.state_mut().set_privileged(is_privileged);
        self.exec.running.hold_catalog(catalog);
        Some(PushedBody { block, outputs, needs_commit, ticket })
    }

    /// Runs the block that [`Self::pushdown`] returned.
    pub(super) async fn run_pushed(
        &mut self,
        PushedBody { block, mut outputs, needs_commit, ticket }: PushedBody,
    ) -> Result<Outputs, StepError> {
        let names = (!outputs.parameters.is_empty())
            .then(|| ResultFormat::EXACT.apply(self.exec.state_mut()));
        let names = names.transpose().inspect_err(|_| self.exec.running.release_catalog())?;
        if names.is_some() {
            self.exec.client.connection().hold(ROWS_BYTES_MAX, Overflow::Drop);
        }
        self.exec.diagnostics.clear();
        let is_in_compound = self.is_in_compound();
        let affected = self.exec.run_block(&block, ticket).await;
        // The commit takes a newer catalog, and may wait for this one to be released.
        self.exec.running.release_catalog();
        let held = names.map(|names| {
            self.exec.state_mut().set_names(names);
            self.exec.client.connection().take_held()
        });
        let mut done = affected.map(|affected| outputs.affected = affected);
        if done.is_err() && self.exec.registration.kill.is_deadlock() {
            done = self.exec.handle_deadlock(done).await;
            self.exec.registration.kill.rearm();
        } else if done.is_ok() && needs_commit {
            done = self.exec.commit_implicitly().await;
        }
        self.sync_entered_shards_within(is_in_compound);
        done.map_err(StepError::Ended)?;
        let Some(held) = held else { return Ok(outputs) };
        let unreadable =
            || SqlError::internal("cannot decode the output parameters of a procedure");
        outputs.result = decoded(held.packets, self.exec.client.capabilities(), Protocol::Text)
            .ok_or_else(unreadable)?;
        Ok(outputs)
    }
}
