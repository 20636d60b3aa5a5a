//! Registers a write's [`shardline_txn_driver::announce::UnlockedReads`], at every read level.

use crate::execute::{
    Executor,
    transaction::{
        commit::is_guarded,
        write_set::{WriteSetEntry, check_of},
    },
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::{
    access_set::AccessSet,
    plan::{Plan, Single, Target, WriteEffects},
};
use shardline_txn::lock_key::LockCheck;
use shardline_txn_driver::{announce::ShardChecks, isolation::Isolation};

/// Returns the rows that a write may read without keeping a lock, if some can be in doubt.
pub(super) fn of_write(
    exec: &Executor,
    plan: &Plan,
    rows: &AccessSet,
    effects: Option<&WriteEffects>,
    catalog: &Catalog,
) -> Option<Box<ShardChecks>> {
    // Such values outlast ROLLBACK TO SAVEPOINT, which may release the locks.
    let traits = match plan {
        Plan::Single(single) => Some(single.traits),
        Plan::StagedWrite(write) => Some(write.compute.statement.traits),
        _ => None,
    };
    let returns_values = traits.is_some_and(|it| it.assigns_variables || it.returns_rows);
    // A trigger's queries lock nothing, and these levels unlock the rows that do not match.
    let skips_locks = || {
        effects.is_some_and(|it| it.reads_in_triggers)
            || returns_values
            || matches!(exec.isolation(), Isolation::ReadCommitted | Isolation::ReadUncommitted)
    };
    // Such a write runs again if its own lock check fails.
    let is_retried = !exec.transaction.is_transactional()
        && matches!(plan, Plan::Single(_))
        && rows.sources.is_none();
    let own = (!is_retried && skips_locks()).then_some(rows);
    let sets = own.into_iter().chain(rows.sources.as_deref());
    let sets = sets.filter(|it| is_guarded(catalog, &it.databases));
    sets.clone().next()?;

    let shards = shards_of(plan, catalog);
    let checks = sets.flat_map(|set| shards.iter().map(|shard| (*shard, check_of(*shard, set))));
    Some(Box::new(checks.filter(|(_, check)| *check != LockCheck::default()).collect()))
}

/// Registers them if that needs no waiting, and returns whether it did.
pub(super) fn register_now(exec: &mut Executor, note: &WriteSetEntry) -> bool {
    let Some(checks) = &note.unlocked else { return true };
    let distributed = &exec.shared.distributed;
    let is_ready = exec.transaction.is_transactional()
        && note.touches.as_ref().is_some_and(|it| it.sources.is_none())
        && distributed.announcements().covers(checks.iter().map(|(shard, _)| *shard));
    if is_ready {
        exec.connections.written_mut().unlocked.add(distributed, checks);
    }
    is_ready
}

/// Registers them, once none is in doubt.
pub(super) async fn register(exec: &mut Executor, note: &WriteSetEntry) -> Result<(), Failure> {
    let Some(checks) = note.unlocked.as_ref().filter(|_| !register_now(exec, note)) else {
        return Ok(());
    };
    let distributed = exec.shared.distributed.clone();
    let ended = exec.await_interruptibly(distributed.until_ended(checks)).await?;
    ended.map_err(|shard| SqlError::locked_by_transaction(&exec.shard_name(shard)))?;
    exec.connections.written_mut().unlocked.add(&distributed, checks);
    Ok(())
}

/// The shards on which a write reads or changes rows.
pub(super) fn shards_of(plan: &Plan, catalog: &Catalog) -> Vec<ShardId> {
    match plan {
        Plan::Single(Single { target: Target::Shard(shard), .. }) => vec![*shard],
        Plan::Write(write) => write.shards().into_iter().collect(),
        Plan::StagedWrite(write) => {
            let conflicts = write.conflicts.iter().flat_map(|it| &it.parts).map(|part| part.shard);
            write.compute.shards().into_iter().chain(write.compute.home).chain(conflicts).collect()
        }
        _ => catalog.open_shards(),
    }
}
