//! Combines the next steps of a transfer's shard pairs. Some steps run independently per pair; the
//! cutover runs for all pairs at once, when all are ready. No I/O.

use crate::workflow::Step;
use shardline_model::moves::MoveState;

/// The combined next action of all pairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CombinedStep {
    /// Each pair with an independent step runs it; the others wait.
    PerPair,
    /// One step for the whole transfer.
    All(Step),
}

/// Whether a pair runs `step` independently of the others.
fn is_own(step: Step) -> bool {
    match step {
        Step::Check | Step::Start(_) | Step::Stop | Step::Verify | Step::ClearCutoverRecord(_) => {
            true
        }
        Step::Wait(_) | Step::Idle | Step::CutOver(_) | Step::Set(_) | Step::Clear(_) => false,
    }
}

fn is_waiting(step: Step) -> bool {
    match step {
        Step::Wait(_) => true,
        Step::Check
        | Step::Start(_)
        | Step::Stop
        | Step::Verify
        | Step::ClearCutoverRecord(_)
        | Step::Idle
        | Step::CutOver(_)
        | Step::Set(_)
        | Step::Clear(_) => false,
    }
}

/// Combines the steps of all pairs. `steps` must not be empty.
pub(super) fn combine_steps(state: MoveState, steps: &[Step]) -> CombinedStep {
    if steps.iter().any(|step| is_own(*step)) {
        return CombinedStep::PerPair;
    }
    if let Some(wait) = steps.iter().find(|step| is_waiting(**step)) {
        return CombinedStep::All(*wait);
    }
    let first = steps.first().copied().unwrap_or(Step::Idle);
    if steps.iter().all(|step| *step == first) {
        return CombinedStep::All(first);
    }
    // An abandoned hold: not every pair recorded the cutover, so it did not happen.
    if state.holds() {
        CombinedStep::All(Step::Set(Some(state.released())))
    } else {
        CombinedStep::PerPair
    }
}

impl CombinedStep {
    /// Returns the step to display: the common one, or else the first independent one.
    pub(super) fn displayed_step(self, steps: &[Step]) -> Step {
        match self {
            CombinedStep::All(step) => step,
            CombinedStep::PerPair => {
                steps.iter().copied().find(|step| is_own(*step)).unwrap_or(Step::Idle)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Side, state::Direction, workflow::WaitReason};

    #[test]
    fn the_owners_change_when_all_can() {
        let cut = Step::CutOver(Direction::Forward);
        assert_eq!(combine_steps(MoveState::Incoming, &[cut, cut]), CombinedStep::All(cut));
        let lag = Step::Wait(WaitReason::Lag);
        assert_eq!(combine_steps(MoveState::Incoming, &[cut, lag]), CombinedStep::All(lag));
        assert_eq!(combine_steps(MoveState::Incoming, &[cut, Step::Verify]), CombinedStep::PerPair);
        assert_eq!(combine_steps(MoveState::Incoming, &[lag, Step::Check]), CombinedStep::PerPair);
        assert_eq!(CombinedStep::PerPair.displayed_step(&[lag, Step::Check]), Step::Check);
    }

    #[test]
    fn a_hold_that_was_left_goes_on_when_all_have_noted_it() {
        let set = |state| Step::Set(Some(state));
        let (on, back) = (set(MoveState::Outgoing), set(MoveState::Incoming));
        assert_eq!(combine_steps(MoveState::Held, &[on, on]), CombinedStep::All(on));
        assert_eq!(combine_steps(MoveState::Held, &[on, back]), CombinedStep::All(back));
        let (on, back) = (set(MoveState::Incoming), set(MoveState::Outgoing));
        assert_eq!(combine_steps(MoveState::HeldBack, &[back, on]), CombinedStep::All(back));
    }

    #[test]
    fn the_end_is_one_for_all() {
        let clear = Step::Clear(Side::Source);
        assert_eq!(combine_steps(MoveState::Purging, &[clear, clear]), CombinedStep::All(clear));
        assert_eq!(
            combine_steps(MoveState::Outgoing, &[Step::Idle, Step::Idle]),
            CombinedStep::All(Step::Idle)
        );
    }
}
