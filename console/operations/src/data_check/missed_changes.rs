//! Compares a shard's schema log with those of the other shards and with the catalog's jobs, to
//! find the schema changes that it may lack. No I/O.

use crate::accepted_loss::only_adds;
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, JobId},
    moves::{JobKind, JobPhase},
    repair::schema_log::{BASELINE, ROWS_KEPT, State},
};
use std::collections::BTreeMap;

/// A shard's log, without the entries.
pub(super) type Log = BTreeMap<JobId, (Epoch, State)>;

/// What is known about a change on the outdated shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// It never began there.
    Absent,
    /// It was the last thing that happened to its tables there, and may be incomplete.
    Interrupted,
    /// The logs do not show what the shard needs, for this reason.
    Unclear(&'static str),
}

/// A schema change that a shard may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MissedChange {
    pub(super) epoch: Epoch,
    pub(super) job: JobId,
    /// The index of a log that has its entry.
    pub(super) witness: Option<usize>,
    pub(super) evidence: Evidence,
}

/// Returns the changes in the order in which they ran. `logs` has the most trusted first. The shard
/// has all jobs from before `current_unix_s`.
pub(super) fn find(
    catalog: &Catalog,
    own: &Log,
    logs: &[Log],
    current_unix_s: u64,
) -> Vec<MissedChange> {
    let mut known = BTreeMap::<JobId, (Epoch, State, usize)>::new();
    for (at, log) in logs.iter().enumerate() {
        for (job, (epoch, state)) in log.iter().filter(|it| *it.0 != BASELINE) {
            if known.get(job).is_none_or(|it| matches!(it.1, State::Pending | State::Begun)) {
                known.insert(*job, (*epoch, *state, at));
            }
        }
    }
    let baseline = own.get(&BASELINE).map(|it| it.0).unwrap_or_default();
    let newest = own.values().map(|it| it.0).max().unwrap_or_default();
    let pruned_before = |log: &Log| {
        log.keys().copied().find(|job| *job != BASELINE).filter(|_| log.len() as u64 >= ROWS_KEPT)
    };
    let gap = logs.iter().filter_map(pruned_before).max().filter(|job| known[job].0 > newest);

    let mut missed = Vec::new();
    for (&job, &(epoch, state, witness)) in &known {
        let is_running =
            catalog.schema_changes.values().any(|it| it.job == job && it.stage.is_running());
        if is_running || epoch <= baseline || Some(job) < pruned_before(own) {
            continue;
        }
        let evidence = match (own.get(&job).map(|it| it.1), state) {
            _ if gap == Some(job) => {
                Evidence::Unclear("the changes before it are no longer logged")
            }
            (None | Some(State::Pending | State::Undone), State::Undone)
            | (Some(State::Done), State::Done) => continue,
            (_, State::Pending | State::Begun) => Evidence::Unclear("no shard has its outcome"),
            (_, State::Undone) => {
                Evidence::Unclear("it was rolled back, but the server may have it")
            }
            (None | Some(State::Begun), State::Done) if epoch < newest => {
                Evidence::Unclear("the server has later changes, and may have this one")
            }
            (Some(State::Begun), State::Done) => Evidence::Interrupted,
            (None | Some(State::Pending | State::Undone), State::Done) => Evidence::Absent,
        };
        missed.push(MissedChange { epoch, job, witness: Some(witness), evidence });
    }

    let unlogged = catalog.jobs.values().filter(|job| {
        job.kind == JobKind::Schema
            && matches!(job.state.phase, JobPhase::Finished | JobPhase::Watching)
            && !known.contains_key(&job.id)
            && job.since > newest
            && (job.created_unix_s >= current_unix_s || !own.is_empty())
            && !only_adds(&job.summary)
    });
    let evidence = Evidence::Unclear("no shard has logged it");
    missed.extend(unlogged.map(|it| MissedChange {
        epoch: it.since,
        job: it.id,
        witness: None,
        evidence,
    }));
    missed.sort_by_key(|it| it.epoch);
    missed
}
