//! Resolves one branch of an aborted transaction. A branch that has not committed is fenced.
//! Otherwise one local transaction compensates it from the binlog and deletes its locks and row.
//!
//! Any number of proxies may resolve the same branch concurrently: the lock on the branch row
//! admits one, and the others then find the row gone.

use crate::{
    anchor::number,
    binlog::{BinlogSearcher, SearchError, prepared_us},
    control::{Control, ControlConnection, ControlError},
    fault,
    spool::BranchChanges,
    stuck::{Choice, StuckBranches, StuckResolution},
    table_definitions::{self, DefinitionError, UndoCheckCache},
    telemetry::Telemetry,
    undo::{CompensationError, PartialUndo, Undo, run_while_alive},
};
use shardline_backend::PoolSet;
use shardline_binlog::undo::SESSION;
use shardline_model::{er, id::ShardId};
use shardline_txn::{
    lock_key::LockSet,
    outcome::{BranchResolution, DecisionState},
    sql::{self, FENCED, PREPARED, TxnParticipants},
    undo_hints::{ExpressionSettings, UndoHints},
    xid::Xid,
};
use std::{sync::Arc, time::Duration};

/// Interval between statements on the idle transaction during the binlog search, which keep the
/// server from ending it.
const KEEPALIVE_PERIOD: Duration = Duration::from_millis(500);
/// Keeps the undo's SQL text out of the binlog. MySQL rejects these variables.
/// An old row may violate a CHECK constraint, for example in this time zone.
const OPTIONAL_SETTINGS: [&str; 2] =
    ["SET SESSION check_constraint_checks = 0", "SET SESSION binlog_annotate_row_events = 0"];

/// Fences or compensates the branches of aborted transactions.
pub struct BranchResolver {
    pub(super) control: Arc<Control>,
    pub(super) logs: BinlogSearcher,
    pub stuck: StuckBranches,
    pub checked: UndoCheckCache,
    pub(super) telemetry: Telemetry,
}

/// An open local transaction that holds the lock on a branch row.
struct LockedBranch {
    connection: ControlConnection,
    locks: LockSet,
    packet_max: usize,
    prepared_us: Option<u64>,
}

/// Why an operator's choice could not be applied. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ResolveStuckError {
    /// This proxy knows of no such stuck branch.
    #[error("this proxy knows of no stuck branch of transaction {xid} on {shard}")]
    NotStuck {
        /// The transaction.
        xid: Xid,
        /// The shard.
        shard: ShardId,
    },
    /// Only a transaction whose anchor confirms the abort, or has forgotten it, may be compensated.
    #[error(
        "cannot confirm on its anchor shard that transaction {xid} is aborted (state: \
         {standing:?})"
    )]
    NotAborted {
        /// The transaction.
        xid: Xid,
        /// The state on the anchor; `None` if the anchor did not respond.
        standing: Option<DecisionState>,
    },
    /// A transient failure.
    #[error("temporary failure, retry later: {0}")]
    Later(#[from] ControlError),
    /// A failure that a retry alone cannot fix.
    #[error("{0}")]
    Impossible(String),
}

impl From<CompensationError> for ResolveStuckError {
    fn from(trouble: CompensationError) -> Self {
        match trouble {
            CompensationError::Later(error) => ResolveStuckError::Later(error),
            CompensationError::Never(reason) => ResolveStuckError::Impossible(reason),
        }
    }
}

impl BranchResolver {
    pub fn new(control: Arc<Control>, pools: Arc<PoolSet>) -> Self {
        BranchResolver {
            logs: BinlogSearcher::new(control.clone(), pools),
            control,
            stuck: StuckBranches::default(),
            checked: UndoCheckCache::default(),
            telemetry: Telemetry::default(),
        }
    }

    /// Fences or compensates a branch of a transaction whose anchor says ABORTED.
    pub(crate) async fn settle(
        &self,
        names: TxnParticipants<'_>,
        shard: ShardId,
    ) -> BranchResolution {
        if self.stuck.is_fresh(names.xid, shard) {
            return BranchResolution::Stuck;
        }
        let settled = match self.try_resolve_branch(names, shard).await {
            Ok(settled) => settled,
            Err(error) => {
                tracing::debug!(xid = %names.xid, %shard, %error, "cannot resolve a branch yet");
                BranchResolution::Failed
            }
        };
        self.telemetry.settled(settled);
        settled
    }

    async fn try_resolve_branch(
        &self,
        names: TxnParticipants<'_>,
        shard: ShardId,
    ) -> Result<BranchResolution, ControlError> {
        fault::point("settle.before_fence", shard).await?;
        match self.control.query(shard, &sql::fence_branch(names)).await {
            Ok(_) => {
                fault::point("settle.after_fence", shard).await?;
                return Ok(BranchResolution::Done);
            }
            Err(error) if error.number() == Some(er::DUP_ENTRY) => {}
            Err(error) => return Err(error),
        }
        let Some(mut held) = self.hold(names.xid, shard).await? else {
            self.stuck.remove(names.xid, shard);
            return Ok(BranchResolution::Done);
        };
        match self.undo(names.xid, shard, &mut held).await {
            Ok(true) => return self.end(names.xid, shard, held).await,
            Ok(false) => {}
            Err(CompensationError::Later(error)) => {
                self.roll_back(shard, held).await;
                return Err(error);
            }
            Err(CompensationError::Never(reason)) => {
                self.roll_back(shard, held).await;
                self.found_stuck(names, shard, reason, PartialUndo::default());
                return Ok(BranchResolution::Stuck);
            }
        }
        self.roll_back(shard, held).await;
        self.survey(names, shard).await
    }

    /// After a mismatch, finds the rows that differ. Completes the undo if none does any longer.
    async fn survey(
        &self,
        names: TxnParticipants<'_>,
        shard: ShardId,
    ) -> Result<BranchResolution, ControlError> {
        let Some(mut held) = self.hold(names.xid, shard).await? else {
            return Ok(BranchResolution::Done);
        };
        match self.undo_matching(names.xid, shard, &mut held).await {
            Ok(survey) if survey.differing == 0 => self.end(names.xid, shard, held).await,
            Ok(survey) => {
                self.roll_back(shard, held).await;
                let reason = "another writer has since changed the branch's rows, or the server rejects their old values".to_owned();
                self.found_stuck(names, shard, reason, survey);
                Ok(BranchResolution::Stuck)
            }
            Err(CompensationError::Later(error)) => {
                self.roll_back(shard, held).await;
                Err(error)
            }
            Err(CompensationError::Never(reason)) => {
                self.roll_back(shard, held).await;
                self.found_stuck(names, shard, reason, PartialUndo::default());
                Ok(BranchResolution::Stuck)
            }
        }
    }

    /// Marks the remaining branches of a forgotten transaction as stuck. Only an outdated disk has any.
    pub(crate) async fn report_without_outcome(&self, names: TxnParticipants<'_>) {
        let key = sql::hex(&names.xid.to_bytes());
        let sql =
            format!("SELECT 1 FROM _shardline.branch WHERE xid = {key} AND state = {PREPARED}");
        for shard in names.branches {
            if self.control.query(*shard, &sql).await.is_ok_and(|it| !it.rows.is_empty()) {
                let reason = "its outcome is no longer recorded; choose 'keep' if the other shards \
                              have its changes, or else 'merge'";
                self.found_stuck(names, *shard, reason.to_owned(), PartialUndo::default());
            }
        }
    }

    fn found_stuck(
        &self,
        names: TxnParticipants<'_>,
        shard: ShardId,
        reason: String,
        survey: PartialUndo,
    ) {
        let xid = names.xid;
        let PartialUndo { differing, rows, .. } = survey;
        if self.stuck.add(names, shard, reason.clone(), differing, rows.clone()) {
            tracing::error!(
                %xid, %shard, %reason, differing, ?rows,
                "a branch of a transaction is stuck; its keys stay locked until an \
                 operator runs CALL shardline.txn_resolve"
            );
        }
        self.telemetry.stuck_rows(self.stuck.rows());
    }

    /// Locks the branch row. Returns `None` if there is nothing left to undo.
    async fn hold(&self, xid: Xid, shard: ShardId) -> Result<Option<LockedBranch>, ControlError> {
        let mut connection = self.control.connection(shard).await?;
        let mut answer = connection.run(&sql::lock_branch_row(xid)).await?;
        if let Some((_, error)) = answer.failed {
            connection.query("ROLLBACK").await?;
            connection.release();
            return Err(ControlError::Refused(error));
        }
        let rows = answer.last_rows().rows;
        let state = rows.first().and_then(|row| number(row.first()?.as_ref()?));
        if state.is_none() || state == Some(u64::from(FENCED)) {
            connection.query("ROLLBACK").await?;
            connection.release();
            return Ok(None);
        }
        let strange =
            || ControlError::Lost(format!("cannot read the branch row of transaction {xid}"));
        if state != Some(u64::from(PREPARED)) {
            return Err(strange());
        }
        let locks = rows.first().and_then(|row| LockSet::from_bytes(row.get(1)?.as_ref()?));
        let locks = locks.ok_or_else(strange)?;
        for statement in SESSION {
            connection.query(statement).await?;
        }
        for statement in OPTIONAL_SETTINGS {
            match connection.query(statement).await {
                Ok(_) | Err(ControlError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let prepared_us = prepared_us(&mut connection, xid).await?;
        let packet = connection.query("SELECT @@max_allowed_packet").await?.rows;
        let packet = packet.first().and_then(|row| number(row.first()?.as_ref()?));
        let packet_max = packet.and_then(|most| most.try_into().ok()).ok_or_else(strange)?;
        fault::point("settle.after_read", shard).await?;
        Ok(Some(LockedBranch { connection, locks, packet_max, prepared_us }))
    }

    /// Reads the branch's row changes and the definitions of their tables.
    async fn changes(
        &self,
        xid: Xid,
        shard: ShardId,
        held: &mut LockedBranch,
    ) -> Result<(Undo<'_>, BranchChanges), CompensationError> {
        let mut search = Box::pin(self.logs.find(shard, xid, held.prepared_us));
        let found = loop {
            match tokio::time::timeout(KEEPALIVE_PERIOD, &mut search).await {
                Ok(found) => break found,
                Err(_) => held.connection.query("DO 0").await?,
            };
        };
        let (mut log, spool) = match found {
            Ok(found) => found,
            Err(SearchError::Later(reason)) => {
                return Err(CompensationError::Later(ControlError::Unreachable(reason)));
            }
            Err(SearchError::Never(reason)) => return Err(CompensationError::Never(reason)),
        };
        let definitions =
            match table_definitions::of_tables(&self.control, shard, log.tables()).await {
                Ok(definitions) => definitions,
                Err(DefinitionError::Control(error)) => return Err(error.into()),
                Err(DefinitionError::Undo(error)) => return Err(error.into()),
            };
        log.set_precisions(|map, column| {
            let table = definitions.get(&(map.database.to_string(), map.table.to_string()));
            table.and_then(|it| it.columns.get(column)).map_or(0, |it| it.kind.precision())
        });
        let mode = held.connection.query("SELECT @@global.sql_mode").await?.rows.pop();
        let mode = shardline_mysql::connection::text(&mode.unwrap_or_default(), 0);
        let undo = Undo {
            server_settings: ExpressionSettings::parse(&mode.unwrap_or_default()),
            control: &self.control,
            shard,
            definitions,
            packet_max: held.packet_max,
            packets: 0.into(),
            may_recompute: false,
            hints: UndoHints::read(log.take_hints()),
        };
        Ok((undo, BranchChanges::new(log, spool)?))
    }

    async fn undo(
        &self,
        xid: Xid,
        shard: ShardId,
        held: &mut LockedBranch,
    ) -> Result<bool, CompensationError> {
        let (undo, changes) = self.changes(xid, shard, held).await?;
        fault::point("settle.before_undo", shard).await.map_err(ControlError::from)?;
        let undone = undo.all(changes, &mut held.connection).await?;
        if let Some(undone) = undone {
            self.telemetry.undone(undone);
        }
        Ok(undone.is_some())
    }

    async fn undo_matching(
        &self,
        xid: Xid,
        shard: ShardId,
        held: &mut LockedBranch,
    ) -> Result<PartialUndo, CompensationError> {
        let (undo, changes) = self.changes(xid, shard, held).await?;
        undo.undo_matching(changes, &mut held.connection).await
    }

    /// Deletes the lock rows and the branch row, and commits them with the undo.
    async fn end(
        &self,
        xid: Xid,
        shard: ShardId,
        mut held: LockedBranch,
    ) -> Result<BranchResolution, ControlError> {
        fault::point("settle.before_end", shard).await?;
        // A lock wait can roll back the whole transaction; never delete the row without the undo.
        if !held.connection.in_transaction() {
            return Err(ControlError::Lost(
                "the server rolled back the compensating transaction".to_owned(),
            ));
        }
        let packet = sql::finish_compensation(xid, &held.locks);
        let answer = run_while_alive(&self.control, shard, &mut held.connection, &packet).await?;
        if let Some((_, error)) = answer.failed {
            self.roll_back(shard, held).await;
            return Err(ControlError::Refused(error));
        }
        fault::point("settle.after_end", shard).await?;
        self.stuck.remove(xid, shard);
        self.telemetry.stuck_rows(self.stuck.rows());
        Ok(BranchResolution::Done)
    }

    /// Applies an operator's choice to a stuck branch.
    ///
    /// # Errors
    /// See [`ResolveStuckError`]; nothing is changed on error.
    pub async fn unstick(
        &self,
        xid: Xid,
        shard: ShardId,
        choice: Choice,
    ) -> Result<StuckResolution, ResolveStuckError> {
        let branch =
            self.stuck.get(xid, shard).ok_or(ResolveStuckError::NotStuck { xid, shard })?;
        match self.control.standing(xid, branch.anchor).await {
            Some(DecisionState::Aborted | DecisionState::Finished) => {}
            standing => return Err(ResolveStuckError::NotAborted { xid, standing }),
        }
        let Some(mut held) = self.hold(xid, shard).await? else {
            self.stuck.remove(xid, shard);
            return Err(ResolveStuckError::NotStuck { xid, shard });
        };
        match self.carry_out(xid, shard, choice, &mut held).await {
            Ok(done) => {
                held.connection.query(&sql::note_resolved(xid)).await?;
                self.end(xid, shard, held).await?;
                tracing::warn!(%xid, %shard, ?choice, ?done, "a stuck branch was resolved");
                Ok(done)
            }
            Err(trouble) => {
                self.roll_back(shard, held).await;
                Err(trouble.into())
            }
        }
    }

    async fn carry_out(
        &self,
        xid: Xid,
        shard: ShardId,
        choice: Choice,
        held: &mut LockedBranch,
    ) -> Result<StuckResolution, CompensationError> {
        match choice {
            Choice::Keep => Ok(StuckResolution::default()),
            Choice::Restore => {
                let (undo, changes) = self.changes(xid, shard, held).await?;
                let undo = Undo { may_recompute: true, ..undo };
                let undone = undo.overwrite(changes, &mut held.connection).await?;
                Ok(StuckResolution { undone, kept: 0 })
            }
            Choice::Merge => {
                let (undo, changes) = self.changes(xid, shard, held).await?;
                let undo = Undo { may_recompute: true, ..undo };
                let survey = undo.undo_matching(changes, &mut held.connection).await?;
                Ok(StuckResolution { undone: survey.undone, kept: survey.differing })
            }
        }
    }

    /// Releases the row lock at once; after a disconnect it could linger. The connection is not
    /// reused, because its settings differ from those of other control connections.
    async fn roll_back(&self, shard: ShardId, mut held: LockedBranch) {
        let packet = sql::roll_back();
        if let Err(error) =
            run_while_alive(&self.control, shard, &mut held.connection, &packet).await
        {
            tracing::debug!(%error, "cannot roll back a compensating transaction; closing its connection");
        }
    }
}
