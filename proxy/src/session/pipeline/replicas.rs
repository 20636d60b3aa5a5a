//! `shardline_read_from`: routes non-locking autocommit reads to replicas on request. A session
//! never sees data older than it has already read or written, nor a shard's state from before a
//! data move or schema change.

use super::planned::{AnnotatedPlan, PlannedStatement};
use crate::execute::Executor;
use shardline_backend::ReplicaRequest;
use shardline_error::failure::Failure;
use shardline_model::id::ShardId;
use shardline_router::plan::{Plan, Single, StatementTraits, Target};
use smallvec::SmallVec;
use std::time::Instant;

fn only_reads(traits: StatementTraits) -> bool {
    !traits.writes && !traits.locks && !traits.locks_names
}

/// Redirects the plan to replicas, if it is eligible and they have caught up. Returns whether
/// it now reads from any.
pub(super) async fn lead_to_replicas(exec: &mut Executor, planned: &mut PlannedStatement) -> bool {
    let PlannedStatement { catalog, plan } = planned;
    let is_retry = std::mem::take(&mut exec.connections.freshness().lost_replica);
    let noted = match plan {
        Ok(noted) => noted,
        Err(why) => {
            if why.may_write() {
                exec.connections.freshness().ask_primary();
            }
            return false;
        }
    };
    let may = !is_retry
        && catalog.under.is_none()
        && !exec.transaction.is_transactional()
        && matches!(
            noted,
            AnnotatedPlan { note: None, reading: None, lookup: None, check: None, .. }
        );
    let mut any = None;
    let targets: SmallVec<&mut ShardId, 4> = match &mut noted.plan {
        Plan::Single(Single { target, traits, .. }) if may && only_reads(*traits) => {
            if let Target::Any = target
                && let Some(shard) = exec.any_shards(catalog).first()
            {
                any = Some(*shard);
                *target = Target::Shard(*shard);
            }
            match target {
                Target::Shard(shard) => SmallVec::from([shard]),
                Target::Any => SmallVec::new(),
            }
        }
        Plan::Scatter(scatter) if may && only_reads(scatter.traits) => {
            scatter.parts.iter_mut().map(|part| &mut part.shard).collect()
        }
        Plan::Rewrite(..) | Plan::Refuse(_) => return false,
        Plan::Single(_)
        | Plan::Scatter(_)
        | Plan::Compute(_)
        | Plan::Write(_)
        | Plan::StagedWrite(_)
        | Plan::Steps(_)
        | Plan::Ddl(_)
        | Plan::Session(_) => {
            exec.connections.freshness().ask_primary();
            return false;
        }
    };
    let now = Instant::now();
    let pools = exec.shared.pools.clone();
    let oldest = now.checked_sub(exec.settings.read_lag).unwrap_or(now);
    let since = exec
        .connections
        .freshness()
        .until(now)
        .max(Some(pools.first_observed_at(catalog).unwrap_or(now)));
    let since = since.map_or(oldest, |since| since.max(oldest));
    let (from, session) = (exec.settings.read_from, exec.registration.id);
    let reading = ReplicaRequest { from, catalog, session };
    // Query all replicas before waiting for any.
    let mut readers: SmallVec<_, 4> = SmallVec::new();
    for target in targets {
        let Some(reader) = pools.reader(*target, reading) else {
            exec.connections.freshness().ask_primary();
            continue;
        };
        let stays = exec.connections.freshness().last.contains(&(*target, reader.id()));
        let since = if stays { since } else { now };
        let shows = reader.shows(since);
        readers.push((target, reader, since, shows));
    }
    let mut uses_replica = false;
    for (target, reader, since, shows) in readers {
        if shows || reader.wait_until_caught_up(since).await {
            exec.connections.freshness().read(*target, reader.id());
            *target = reader.id();
            uses_replica = true;
            exec.shared.metrics.replica_reads.increment(1);
        } else {
            exec.connections.freshness().ask_primary();
        }
    }
    if let Some(any) = any
        && let Plan::Single(Single { target, .. }) = &mut noted.plan
        && matches!(target, Target::Shard(shard) if *shard == any)
    {
        // No replica took the read: let other shards serve it if this one is down.
        *target = Target::Any;
    }
    uses_replica
}

/// Whether a read from replicas lost a server before it sent anything. If so, its next attempt
/// uses the primaries.
pub(super) fn falls_back_to_primaries(exec: &mut Executor, done: &Result<(), Failure>) -> bool {
    exec.connections.freshness().lost_replica = matches!(done, Err(Failure::Sql(error)) if error.is_server_loss())
        && exec.client.may_restart()
        && exec.registration.kill.state().is_none();
    exec.connections.freshness().lost_replica
}
