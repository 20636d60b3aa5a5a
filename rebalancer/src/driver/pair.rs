//! A source and target shard with their mover: its observed state and its independent steps.

use crate::{
    CutoverRecords, FlowState, MoveError, Mover, Side,
    fault::point,
    preflight::{ExpectedRows, Severity, check_misplaced_rows},
    state::Direction,
    workflow::{FlowView, LagRequirement, MoveView, Step},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::{Epoch, ShardId},
    moves::MoveState,
    reshard::Transfer,
};
use shardline_replicate::verify::DIFFERENCE_ADVICE;
use std::time::{Duration, Instant};

pub(super) struct ShardPair {
    pub(super) source: ShardId,
    pub(super) target: ShardId,
    pub(super) mover: Mover,
    /// The tables in which the source must have no misplaced rows.
    pub(super) expected: Vec<ExpectedRows>,
    /// The source and target primaries that the mover was created for.
    primaries: [ServerAddress; 2],
    checked: bool,
    verified: bool,
    /// The cutover records read from the servers, cached until a step may change them.
    switches: Option<(Epoch, CutoverRecords)>,
    /// Since when the change stream's lag has been within the cutover limit.
    close_since: Option<Instant>,
}

/// State shared by all pairs of a transfer.
#[derive(Clone, Copy, Debug)]
pub(super) struct TransferContext {
    /// Every proxy has acknowledged the transfer's current state.
    pub(super) acknowledged: bool,
    /// Cutover attempts are backing off.
    pub(super) backs_off: bool,
    /// How long the transfer has been waiting only for change streams to catch up.
    pub(super) waited: Duration,
}

/// Returns the view of a transfer in which no row changes shard.
pub(super) fn empty_transfer_view(one: &Transfer, around: TransferContext) -> MoveView {
    let direction = match one.state {
        MoveState::Incoming | MoveState::Held | MoveState::Clearing => Direction::Forward,
        MoveState::Outgoing | MoveState::HeldBack | MoveState::Purging => Direction::Reverse,
    };
    MoveView {
        state: one.state,
        since: one.since,
        acknowledged: around.acknowledged,
        switches: CutoverRecords::default(),
        checked: true,
        flow: FlowView::Running { direction, copied: true, calm: true },
        verified: true,
        needs_repair: false,
        backs_off: around.backs_off,
    }
}

impl ShardPair {
    pub(super) fn new([source, target]: [&Shard; 2], mover: Mover) -> Self {
        let primaries = [source.primary.clone(), target.primary.clone()];
        let (source, target) = (source.id, target.id);
        let (checked, verified, switches, close_since) = (false, false, None, None);
        let expected = Vec::new();
        Self {
            source,
            target,
            mover,
            expected,
            primaries,
            checked,
            verified,
            switches,
            close_since,
        }
    }

    /// Whether both shards still have the primaries that this pair was created for.
    pub(super) fn is_current(&self, catalog: &Catalog) -> bool {
        [self.source, self.target].iter().zip(&self.primaries).all(|(shard, address)| {
            catalog.shards.get(shard).is_some_and(|shard| shard.primary == *address)
        })
    }

    pub(super) fn clear_cached_state(&mut self) {
        self.switches = None;
        self.close_since = None;
    }

    /// Requests another verification.
    pub(super) fn reset_verified(&mut self) {
        self.verified = false;
    }

    pub(super) async fn view(
        &mut self,
        one: &Transfer,
        around: TransferContext,
    ) -> Result<MoveView, MoveError> {
        let known = self.switches.take().filter(|(since, _)| *since == one.since);
        let switches = match known {
            Some((_, switches)) => switches,
            None => self.mover.read_cutover_records().await?,
        };
        self.switches = Some((one.since, switches.clone()));
        let flow = self.flow(LagRequirement::after(around.waited))?;
        Ok(MoveView {
            state: one.state,
            since: one.since,
            acknowledged: around.acknowledged,
            switches,
            flow,
            checked: self.checked,
            verified: self.verified,
            needs_repair: self.mover.needs_repair(),
            backs_off: around.backs_off,
        })
    }

    fn flow(&mut self, asked: LagRequirement) -> Result<FlowView, MoveError> {
        let direction = match (self.mover.direction(), self.mover.state()) {
            // The flow cannot resume on the new primary of the source: start again from the check step.
            (_, Some(FlowState::Failed(MoveError::OtherServer { side: Side::Source, .. }))) => {
                (self.checked, self.verified, self.close_since) = (false, false, None);
                return Ok(FlowView::Stopped);
            }
            (_, Some(FlowState::Failed(error))) => return Err(error),
            (
                Some(direction),
                Some(FlowState::Starting | FlowState::Running | FlowState::Waiting(_)),
            ) => direction,
            (_, None) | (None, _) => {
                self.close_since = None;
                return Ok(FlowView::Stopped);
            }
        };
        let progress = self.mover.progress();
        let lag = progress.lag_ms.map(Duration::from_millis);
        let is_close = progress.copied && lag.is_some_and(|lag| lag <= asked.lag_max);
        let now = Instant::now();
        self.close_since = is_close.then_some(self.close_since.unwrap_or(now));
        let calm = self.close_since.is_some_and(|since| now - since >= asked.lasting);
        Ok(FlowView::Running { direction, copied: progress.copied, calm })
    }

    /// Runs a step that needs no other pair. Verification stops when `other_wish` completes.
    pub(super) async fn perform(
        &mut self,
        step: Step,
        other_wish: impl Future<Output = ()>,
    ) -> Result<(), MoveError> {
        match step {
            Step::Check => self.check().await,
            Step::Start(direction) => {
                self.clear_cached_state();
                self.mover.start(direction).await
            }
            Step::Stop => {
                self.mover.stop().await;
                Ok(())
            }
            Step::Verify => tokio::select! {
                verified = self.verify() => verified,
                () = other_wish => Ok(()),
            },
            Step::ClearCutoverRecord(direction) => {
                self.clear_cached_state();
                self.mover.clear_cutover_record(direction).await
            }
            // The other pairs have not reached this step yet.
            Step::Wait(_) | Step::Idle | Step::CutOver(_) | Step::Set(_) | Step::Clear(_) => Ok(()),
        }
    }

    /// Runs preflight checks. Schemas cannot change once every proxy has seen the transfer.
    async fn check(&mut self) -> Result<(), MoveError> {
        if let Some(FlowState::Failed(MoveError::OtherServer { .. })) = self.mover.state() {
            tracing::warn!(
                source = %self.source,
                "cannot resume on the source shard's new primary; restarting the copy"
            );
            self.mover.purge(Side::Target).await?;
            self.mover.forget().await?;
        }
        if !self.mover.is_prepared().await? {
            let mut findings = self.mover.preflight().await?;
            if findings.iter().all(|it| it.severity != Severity::Blocking) {
                findings = check_misplaced_rows(self.mover.spec(), &self.expected).await?;
            }
            let blocking: Vec<String> = findings
                .iter()
                .filter(|finding| finding.severity == Severity::Blocking)
                .map(ToString::to_string)
                .collect();
            if !blocking.is_empty() {
                return Err(self.mover.step("begin", blocking.join("; ")));
            }
            self.mover.prepare().await?;
            point("move.prepared").await?;
        }
        self.checked = true;
        Ok(())
    }

    async fn verify(&mut self) -> Result<(), MoveError> {
        let verified = self.mover.verify().await?;
        if let Some(difference) = verified.differences.first() {
            let rows = verified.differences.len();
            let reason = match self.mover.direction() {
                Some(Direction::Reverse) => format!(
                    "the old copy differs in at least {rows} row(s), starting with {difference}; \
                     correct it and resume the job, or finish the job and move the rows back"
                ),
                Some(Direction::Forward) | None => format!(
                    "source and target differ in at least {rows} row(s), starting with {difference}; \
                     cancel the job, and before you start it again, {DIFFERENCE_ADVICE}"
                ),
            };
            return Err(self.mover.step("be verified", reason));
        }
        self.verified = true;
        Ok(())
    }

    /// Deletes the unowned rows on one side.
    pub(super) async fn purge(&mut self, side: Side) -> Result<(), MoveError> {
        self.mover.purge(side).await?;
        point("move.purged").await
    }

    /// Deletes the move's state on both sides.
    pub(super) async fn forget(&mut self) -> Result<(), MoveError> {
        self.mover.forget().await?;
        point("move.forgotten").await
    }
}
