//! Proxy-wide state for cutover holds. The wait itself is implemented by the session.
//!
//! A hold blocks new statements on a set of units until their cutover completes. This proxy
//! acknowledges a hold only when no statement it started earlier can still reach the old owner.
//!
//! Safety does not depend on clocks, and a crashed job driver cannot block clients: a waiter that
//! times out releases the hold with a compare-and-set on the move's state. Either the cutover or
//! the release wins, and all proxies see the same result.

use super::{auto_increment::Sequences, context::Shared, table_locks};
use shardline_base::Shutdown;
use shardline_error::SqlError;
use shardline_meta_client::{MetaClient, ProposeError, RejectionKind};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, MoveId, TableId},
    moves::MoveState,
    reshard::{Transfer, TransferKind},
    schema::SchemaChange,
};
use shardline_passthrough::hold::{held_since, switching_databases};
use shardline_registry::{COMPOUND, Registry};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

/// Maximum total time that one statement waits for consecutive holds.
pub const HELD_STATEMENT_MAX: Duration = Duration::from_secs(10);
/// Maximum total time that one statement waits for schema change holds.
pub const SCHEMA_HELD_STATEMENT_MAX: Duration = Duration::from_secs(50);
/// Age at which a hold is released even if no statement is waiting for it.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// Interval between checks for overdue holds.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between checks of whether a pending hold can be acknowledged.
pub(crate) const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_millis(2);

/// A proxy's state for holds.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// Number of waiting statements.
    waiting: AtomicUsize,
    /// Locked by the one task that is releasing holds; the others see the result in the catalog.
    taking_back: tokio::sync::Mutex<()>,
}

/// Counts a statement as waiting until dropped.
pub(crate) struct WaiterGuard<'a>(&'a AtomicUsize);

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The observed state of a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObservedHold {
    pub(crate) id: MoveId,
    pub(crate) state: MoveState,
    pub(crate) since: Epoch,
    pub(crate) kind: TransferKind,
    /// How long a statement may wait, or a transaction may delay this proxy's acknowledgment,
    /// before the hold is released.
    pub(crate) hold_max: Duration,
}

impl ObservedHold {
    pub(crate) fn of(one: &Transfer) -> Self {
        let Transfer { id, state, since, kind, hold_max, .. } = *one;
        ObservedHold { id, state, since, kind, hold_max }
    }

    /// Whether the hold is still in this state in `catalog`.
    pub(crate) fn stands(&self, catalog: &Catalog) -> bool {
        catalog.transfer(self.id).is_some_and(|one| ObservedHold::of(&one) == *self)
    }
}

impl Holds {
    /// Registers one more waiting statement.
    ///
    /// # Errors
    /// `limit` statements are already waiting.
    pub(crate) fn wait(&self, limit: usize) -> Result<WaiterGuard<'_>, SqlError> {
        let place = WaiterGuard(&self.waiting);
        let before = self.waiting.fetch_add(1, Ordering::Relaxed);
        if before >= limit { Err(SqlError::too_many_held(limit)) } else { Ok(place) }
    }

    /// Releases holds, or returns at once if another task of this proxy is doing so. The result
    /// appears in a later catalog. Cancel-safe.
    pub(crate) async fn take_back(&self, meta: &MetaClient, holds: &[ObservedHold]) {
        let Ok(_turn) = self.taking_back.try_lock() else { return };
        let may_be = |hold: &&ObservedHold| hold.kind != TransferKind::RunningSchema;
        for hold in holds.iter().filter(may_be).filter(|hold| hold.stands(&meta.catalog())) {
            let to = Some(hold.state.released());
            let change = Change::SetMove { id: hold.id, from: (hold.state, hold.since), to };
            match meta.propose(change).await {
                Ok(applied) => {
                    tracing::warn!(unit_move = %hold.id, epoch = %applied.epoch, "released an overdue hold");
                }
                Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {}
                Err(error) => {
                    tracing::warn!(unit_move = %hold.id, %error, "cannot release an overdue hold yet");
                }
            }
        }
    }
}

/// Whether the catalog has any hold or table lock.
pub(crate) fn is_any(catalog: &Catalog) -> bool {
    catalog.held().next().is_some()
        || !catalog.table_locks.is_empty()
        || held_since(catalog).next().is_some()
}

/// Discards the AUTO_INCREMENT blocks of tables being resharded or imported (a server may issue the
/// same ids) and of tables whose sequence restarts. Must run before a hold is acknowledged.
pub(crate) fn forget_sequences(catalog: &Catalog, sequences: &Sequences) {
    let imported = switching_databases(catalog);
    if catalog.reshards.is_empty() && catalog.schema_changes.is_empty() && imported.is_empty() {
        return;
    }
    let restarts = |change: &SchemaChange| change.holds() && change.restarts().next().is_some();
    let restarting: BTreeSet<TableId> = catalog
        .schema_changes
        .values()
        .filter(|change| restarts(change))
        .flat_map(|change| change.tables.iter().copied())
        .chain(catalog.tables().filter(|it| imported.contains(&it.database)).map(|it| it.id))
        .collect();
    let is_held = |table| {
        restarting.contains(&table)
            // A revert may give it the attribute back, after clients have chosen ids.
            || catalog.table_by_id(table).is_some_and(|it| it.auto_increment.is_none())
            || catalog.reshard_of(table).is_some_and(|one| one.state.holds())
    };
    sequences.retain(|table| !is_held(table));
}

/// Returns the newest epoch to acknowledge: `oldest` (the oldest in use, read before `catalog`), or
/// the epoch before any hold or table lock that an older transaction still blocks.
pub(crate) fn acknowledgeable(oldest: Epoch, catalog: &Catalog, registry: &Registry) -> Epoch {
    let hindered = catalog
        .held()
        .filter(|one| one.since <= oldest && is_blocked(one, registry))
        .map(|one| Epoch(one.since.0.saturating_sub(1)));
    let locked = catalog
        .table_locks
        .values()
        .filter(|lock| lock.since <= oldest && table_locks::is_hindered(lock, registry))
        .map(|lock| Epoch(lock.since.0.saturating_sub(1)));
    let switching = held_since(catalog)
        .filter(|(source, since)| {
            *since <= oldest
                && [*source, COMPOUND].iter().any(|it| registry.has_older_branch(*it, *since))
        })
        .map(|(_, since)| Epoch(since.0.saturating_sub(1)));
    hindered.chain(locked).chain(switching).min().unwrap_or(oldest)
}

/// Whether a local transaction has had a branch on an owner shard since before the hold. Schema
/// changes rely on the servers' table locks instead.
fn is_blocked(one: &Transfer, registry: &Registry) -> bool {
    if one.kind != TransferKind::Rows {
        return false;
    }
    one.owners.iter().any(|owner| registry.has_older_branch(*owner, one.since))
}

/// Releases overdue holds: those blocked by long local transactions or abandoned by their driver.
pub(crate) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let mut epochs = shared.meta.subscribe();
    let mut known: HashMap<MoveId, (ObservedHold, Instant)> = HashMap::new();
    loop {
        let now = Instant::now();
        let catalog = shared.meta.catalog();
        let mut overdue = Vec::new();
        known.retain(|_, (seen, _)| seen.stands(&catalog));
        for one in catalog.held() {
            let (seen, first) =
                *known.entry(one.id).or_insert_with(|| (ObservedHold::of(&one), now));
            let stands = now.saturating_duration_since(first);
            let hindered = stands > one.hold_max && is_blocked(&one, &shared.registry);
            let stale = stands > STALE_AFTER && one.kind != TransferKind::RunningSchema;
            if hindered || stale {
                overdue.push(seen);
            }
        }
        drop(catalog);
        let taken = stop.or(shared.holds.take_back(&shared.meta, &overdue)).await;
        if taken.is_none() {
            return;
        }
        tokio::select! {
            () = stop.triggered() => return,
            changed = epochs.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(LOOK_INTERVAL), if !known.is_empty() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_wait_than_may() {
        let holds = Holds::default();
        let first = holds.wait(2).unwrap();
        let second = holds.wait(2).unwrap();
        assert_eq!(holds.wait(2).err().map(|error| error.number), Some(1205));
        drop(first);
        assert!(holds.wait(2).is_ok());
        drop(second);
        assert_eq!(holds.waiting.load(Ordering::Relaxed), 0);
    }
}
