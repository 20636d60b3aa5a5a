//! Selects a move's next step from the current state of the catalog and the servers. It is
//! stateless and does no I/O: any driver decides the same, so crash recovery uses the normal path.

use crate::{Side, mover::CutoverRecords, state::Direction};
use shardline_model::{
    id::Epoch,
    moves::{DesiredState, JobPhase, MoveState, StopPoint},
};
use std::time::Duration;

/// The lag that a change stream must stay within before a cutover holds statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LagRequirement {
    /// Maximum lag.
    pub lag_max: Duration,
    /// How long the lag must have stayed within `lag_max`.
    pub lasting: Duration,
}

impl LagRequirement {
    /// Returns the requirement after waiting for `waited`. It relaxes over time, because a stream
    /// on slow servers never gets close; a hold can still wait out the remaining lag.
    pub fn after(waited: Duration) -> Self {
        Self {
            lag_max: (Duration::from_millis(50) + waited / 50).min(Duration::from_secs(1)),
            lasting: Duration::from_secs(1).saturating_sub(waited / 10),
        }
    }
}

/// The state of a move's flow in this driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlowView {
    /// No flow is running.
    Stopped,
    /// A flow is running.
    Running {
        /// The flow's direction.
        direction: Direction,
        /// Every row has been copied.
        copied: bool,
        /// The lag is low enough for a cutover attempt ([`LagRequirement`]).
        calm: bool,
    },
}

/// The state of a move, as observed by its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveView {
    /// The move's state in the catalog.
    pub state: MoveState,
    /// The epoch at which it entered that state.
    pub since: Epoch,
    /// Every proxy has acknowledged that epoch.
    pub acknowledged: bool,
    /// The cutovers recorded on the servers.
    pub switches: CutoverRecords,
    /// The preflight checks have passed since the epoch was acknowledged.
    pub checked: bool,
    /// The state of the flow in this driver.
    pub flow: FlowView,
    /// Verification found no differences.
    pub verified: bool,
    /// The flow's sender has had a failover since the last verification.
    pub needs_repair: bool,
    /// The last cutover attempt failed recently, so the next one must wait.
    pub backs_off: bool,
}

/// The next action for a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait for the given condition, and poll again soon.
    Wait(WaitReason),
    /// Run the preflight checks and prepare the move.
    Check,
    /// Start or resume the flow.
    Start(Direction),
    /// Stop the flow, keeping its progress.
    Stop,
    /// Compare both sides.
    Verify,
    /// Hold statements and cut over in this direction.
    CutOver(Direction),
    /// Clear a cutover record that is on the server but not in the catalog, so the flow resumes.
    ClearCutoverRecord(Direction),
    /// Set the move's state in the catalog; `None` removes the move.
    Set(Option<MoveState>),
    /// Delete this side's unowned rows and the move's state.
    Clear(Side),
    /// Do nothing: the desired state is reached.
    Idle,
}

/// What a move waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// All proxies acknowledging the move's state.
    Acknowledgement,
    /// The end of the copy.
    Copy,
    /// The change stream catching up.
    Lag,
    /// The end of the backoff after an aborted cutover.
    Attempt,
}

/// The next step of a move.
pub fn next(wish: DesiredState, view: &MoveView) -> Step {
    match view.state {
        MoveState::Incoming => incoming(wish, view),
        MoveState::Held => resolve_abandoned_hold(view, view.switches.forward, MoveState::Outgoing),
        MoveState::Outgoing => outgoing(wish, view),
        MoveState::HeldBack => {
            resolve_abandoned_hold(view, view.switches.reverse, MoveState::Incoming)
        }
        MoveState::Purging => Step::Clear(Side::Source),
        MoveState::Clearing => Step::Clear(Side::Target),
    }
}

/// Resolves a hold that a driver abandoned. The server's record shows whether it completed.
fn resolve_abandoned_hold(view: &MoveView, recorded: Option<u64>, on: MoveState) -> Step {
    let gone = recorded == Some(view.since.0);
    Step::Set(Some(if gone { on } else { view.state.released() }))
}

fn incoming(wish: DesiredState, view: &MoveView) -> Step {
    match wish {
        DesiredState::Cancel | DesiredState::RollBack => {
            return Step::Set(Some(MoveState::Clearing));
        }
        DesiredState::Pause if view.flow == FlowView::Stopped => return Step::Idle,
        DesiredState::Pause => return Step::Stop,
        DesiredState::GoOn(_) | DesiredState::Finish => {}
    }
    if !view.acknowledged {
        return Step::Wait(WaitReason::Acknowledgement);
    }
    // A cutover was recorded, but its hold was released before the catalog was updated.
    if view.switches.forward > view.switches.reverse {
        return Step::ClearCutoverRecord(Direction::Forward);
    }
    if !view.checked {
        return Step::Check;
    }
    let FlowView::Running { direction: Direction::Forward, copied, calm } = view.flow else {
        return Step::Start(Direction::Forward);
    };
    if !copied {
        return Step::Wait(WaitReason::Copy);
    }
    if !view.verified || view.needs_repair {
        return Step::Verify;
    }
    match wish {
        DesiredState::GoOn(StopPoint::Ready) => Step::Idle,
        _ => when_calm(calm, view, Direction::Forward),
    }
}

fn outgoing(wish: DesiredState, view: &MoveView) -> Step {
    match wish {
        DesiredState::Finish => return Step::Set(Some(MoveState::Purging)),
        DesiredState::Pause if view.flow == FlowView::Stopped => return Step::Idle,
        DesiredState::Pause => return Step::Stop,
        // Cancelling after the cutover rolls the move back.
        DesiredState::GoOn(_) | DesiredState::RollBack | DesiredState::Cancel => {}
    }
    if view.switches.reverse > view.switches.forward {
        return Step::ClearCutoverRecord(Direction::Reverse);
    }
    let FlowView::Running { direction: Direction::Reverse, copied, calm } = view.flow else {
        return Step::Start(Direction::Reverse);
    };
    let rolls_back = matches!(wish, DesiredState::RollBack | DesiredState::Cancel);
    if view.needs_repair || (rolls_back && !view.verified) {
        // A reverse flow has nothing to copy, but reports that only once it has started.
        return if copied { Step::Verify } else { Step::Wait(WaitReason::Copy) };
    }
    match wish {
        DesiredState::RollBack | DesiredState::Cancel => when_calm(calm, view, Direction::Reverse),
        DesiredState::GoOn(_) | DesiredState::Pause | DesiredState::Finish => Step::Idle,
    }
}

fn when_calm(calm: bool, view: &MoveView, direction: Direction) -> Step {
    if !calm {
        return Step::Wait(WaitReason::Lag);
    }
    match view.backs_off {
        true => Step::Wait(WaitReason::Attempt),
        false => Step::CutOver(direction),
    }
}

/// Derives a job's phase from the state and next step of each of its moves in the catalog.
pub fn phase(wish: DesiredState, steps: &[(MoveState, Step)]) -> JobPhase {
    let any = |wanted: fn(&(MoveState, Step)) -> bool| steps.iter().any(wanted);
    if steps.is_empty() {
        return match wish {
            DesiredState::Cancel => JobPhase::Cancelled,
            DesiredState::RollBack => JobPhase::RolledBack,
            DesiredState::GoOn(_) | DesiredState::Pause | DesiredState::Finish => {
                JobPhase::Finished
            }
        };
    }
    if wish == DesiredState::Pause && steps.iter().all(|(_, step)| *step == Step::Idle) {
        return JobPhase::Paused;
    }
    if any(|(_, step)| matches!(step, Step::Check | Step::Wait(WaitReason::Acknowledgement))) {
        return JobPhase::Preparing;
    }
    let copies = |(state, step): &(MoveState, Step)| {
        let begins = matches!(step, Step::Start(Direction::Forward) | Step::Wait(WaitReason::Copy));
        begins && *state == MoveState::Incoming
    };
    if any(copies) {
        return JobPhase::Copying;
    }
    if any(|(_, step)| *step == Step::Verify) {
        return JobPhase::Verifying;
    }
    let moved = |(state, step): &(MoveState, Step)| {
        *state == MoveState::Outgoing && matches!(step, Step::Idle | Step::Start(_))
    };
    if steps.iter().all(moved) {
        return JobPhase::Watching;
    }
    if any(|(_, step)| *step == Step::Wait(WaitReason::Lag)) {
        return JobPhase::CatchingUp;
    }
    let waits =
        |(state, step): &(MoveState, Step)| *state == MoveState::Incoming && *step == Step::Idle;
    if steps.iter().all(waits) { JobPhase::Ready } else { JobPhase::Cutover }
}

#[cfg(test)]
mod tests;
