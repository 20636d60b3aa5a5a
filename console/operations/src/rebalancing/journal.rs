//! A bounded in-memory history of the jobs that this process observed: timestamped events and the
//! final counters of completed moves. The catalog stores only the current state.

use super::Rebalancing;
use crate::EventView;
use parking_lot::Mutex;
use shardline_base::unix_s;
use shardline_model::{
    id::{JobId, MoveId},
    moves::JobState,
};
use shardline_rebalancer::driver::MoveStatus;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Maximum number of events retained.
const EVENTS_MAX: usize = 2_000;
/// Maximum number of moves whose final counters are retained.
const MOVES_MAX: usize = 4_096;
/// Polling interval while moves are running.
const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// The job history of this process.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    known: Mutex<JournalState>,
}

#[derive(Debug, Default)]
struct JournalState {
    events: VecDeque<EventView>,
    jobs: BTreeMap<JobId, JobState>,
    moves: BTreeMap<MoveId, (JobId, MoveStatus)>,
}

impl Journal {
    /// Returns a job's events, oldest first.
    pub(crate) fn events(&self, job: u64) -> Vec<EventView> {
        self.known.lock().events.iter().filter(|event| event.job == job).cloned().collect()
    }

    /// Returns the last status that this process observed for each of a job's moves.
    pub(crate) fn moves(&self, job: JobId) -> BTreeMap<MoveId, MoveStatus> {
        let known = self.known.lock();
        let of_job = known.moves.iter().filter(|(_, (owner, _))| *owner == job);
        of_job.map(|(id, (_, status))| (*id, status.clone())).collect()
    }

    fn note_job(&self, id: JobId, state: &JobState) {
        let mut known = self.known.lock();
        let before = known.jobs.insert(id, state.clone());
        let mut texts = Vec::new();
        if before.as_ref().is_none_or(|before| before.phase != state.phase) {
            texts.push(state.phase.to_string());
        }
        if before.as_ref().is_none_or(|before| before.owner != state.owner)
            && let Some(owner) = state.owner
        {
            texts.push(format!("driven by {owner}"));
        }
        let old_error = before.as_ref().and_then(|before| before.last_error.as_ref());
        if let Some(error) = state.last_error.as_ref().filter(|error| Some(*error) != old_error) {
            texts.push(format!("error: {error}"));
        }
        if before.as_ref().is_some_and(|before| before.wish != state.wish) {
            texts.push(format!("desired state: {}", super::jobs::desired_state_name(state.wish)));
        }
        texts.into_iter().for_each(|text| known.push(id, text));
    }

    fn note_move(&self, job: JobId, id: MoveId, status: MoveStatus) {
        let mut known = self.known.lock();
        let before = known.moves.get(&id).map(|(_, before)| before);
        let mut texts = Vec::new();
        if before.is_none_or(|before| before.state != status.state) {
            let pause = status.pause.map(|pause| format!(", held for {} ms", pause.as_millis()));
            texts.push(format!("move {}: {}{}", id.0, status.state, pause.unwrap_or_default()));
        }
        let old_error = before.and_then(|before| before.last_error.as_ref());
        if let Some(error) = status.last_error.as_ref().filter(|error| Some(*error) != old_error) {
            texts.push(format!("move {}: {error}", id.0));
        }
        // A flow's counters reset when it ends, so keep the maximum.
        let mut status = status;
        if let Some(before) = before {
            let (old, new) = (&before.progress, &mut status.progress);
            new.rows_copied = new.rows_copied.max(old.rows_copied);
            new.bytes_copied = new.bytes_copied.max(old.bytes_copied);
            new.rows_estimated = new.rows_estimated.max(old.rows_estimated);
            status.pause = status.pause.max(before.pause);
        }
        while known.moves.len() >= MOVES_MAX && !known.moves.contains_key(&id) {
            known.moves.pop_first();
        }
        known.moves.insert(id, (job, status));
        texts.into_iter().for_each(|text| known.push(job, text));
    }
}

impl JournalState {
    fn push(&mut self, job: JobId, text: String) {
        if self.events.len() >= EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(EventView { unix_s: unix_s(), job: job.0, text });
    }
}

impl Rebalancing {
    /// Records job state on every catalog change, and polls moves while any are running.
    pub(crate) async fn follow_jobs(&self) {
        let mut epochs = self.control.meta.subscribe();
        loop {
            let catalog = self.control.catalog();
            for (id, job) in &catalog.jobs {
                self.journal.note_job(*id, &job.state);
            }
            self.journal.known.lock().jobs.retain(|id, _| catalog.jobs.contains_key(id));
            let status = self.driver.get().map(|driver| driver.status()).unwrap_or_default();
            for (id, status) in status {
                if let Some(one) = catalog.transfer(id) {
                    self.journal.note_move(one.job, id, status);
                }
            }
            let copies = catalog.schema_changes.values().any(|one| one.copy.is_some());
            if catalog.moves.is_empty() && catalog.reshards.is_empty() && !copies {
                if epochs.changed().await.is_err() {
                    return;
                }
            } else {
                // Wake on a new epoch or on the timeout, whichever comes first.
                let _ = tokio::time::timeout(LOOK_PAUSE, epochs.changed()).await;
            }
        }
    }
}
