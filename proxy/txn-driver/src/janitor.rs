//! The janitor: fences dead proxies, sweeps what they left behind, and advances guards that no
//! session is waiting for. Every proxy runs one, but only the proxy with the smallest id acts. It
//! is safe for two to act at once.

use crate::{Distributed, fence::has_no_tables, telemetry::ClusterGauges};
use bytes::Bytes;
use parking_lot::Mutex;
use shardline_base::{Policy, Shutdown, Tasks, unix_s};
use shardline_meta_client::{ClusterStatus, IncarnationState, ProxyLease};
use shardline_model::{
    guard::{Guard, GuardState},
    id::{Incarnation, ShardId},
};
use shardline_txn::{guard::IDLE_AFTER, sweep::OUTCOMES_KEPT};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

/// Interval between polls of the metadata service.
const PERIOD: Duration = Duration::from_secs(1);
/// Timeout for one poll or one guard transition.
const LOOK_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of incarnations that are fenced or swept at once.
const AT_ONCE: usize = 4;
/// Interval between attempts to sweep an incarnation.
const SWEEP_PAUSE: Duration = Duration::from_secs(60);
/// Interval between checks for distributed commit activity.
const IDLE_PERIOD: Duration = Duration::from_secs(60);

/// Runs the janitor until shutdown.
pub async fn run(
    distributed: Arc<Distributed>,
    lease: impl Fn() -> Option<Arc<ProxyLease>>,
    stop: Shutdown,
) {
    let mut janitor = Janitor {
        distributed: distributed.clone(),
        tasks: Tasks::new("janitor", &stop),
        busy: Arc::default(),
        attempts: BTreeMap::new(),
        idleness: IdleTracker::default(),
        gauges: ClusterGauges::default(),
    };
    while stop.or(tokio::time::sleep(PERIOD)).await.is_some() {
        let held = lease().filter(|one| one.valid()).map(|one| one.proxy_id());
        let Some(own) = held else { continue };
        let Some(status) = stop.or(janitor.look()).await else { break };
        let Some(status) = status else { continue };
        janitor.show(&status);
        let acts = status.leases.iter().map(|lease| lease.proxy).min() == Some(own);
        distributed.acts.store(acts, Ordering::Relaxed);
        if !acts {
            janitor.idleness = IdleTracker::default();
            janitor.attempts.clear();
            continue;
        }
        janitor.fence_and_sweep(&status);
        if stop.or(janitor.move_guards()).await.is_none() {
            break;
        }
    }
    janitor.tasks.stop().await;
}

struct Janitor {
    distributed: Arc<Distributed>,
    tasks: Tasks,
    /// The incarnations that are being fenced or swept.
    busy: Arc<Mutex<BTreeSet<Incarnation>>>,
    /// Each incarnation's last attempt and attempt count. The least recently tried goes first.
    attempts: BTreeMap<Incarnation, (Instant, u32)>,
    idleness: IdleTracker,
    gauges: ClusterGauges,
}

/// The cleanup that an incarnation needs.
#[derive(Clone, Copy)]
enum JanitorTask {
    Fence,
    Sweep { fenced_for: Duration },
}

impl Janitor {
    async fn look(&self) -> Option<ClusterStatus> {
        match tokio::time::timeout(LOOK_LIMIT, self.distributed.meta.cluster_status()).await {
            Ok(Ok(status)) => Some(status),
            Ok(Err(error)) => {
                tracing::debug!(%error, "janitor cannot read the cluster status");
                None
            }
            Err(_) => None,
        }
    }

    fn show(&self, status: &ClusterStatus) {
        let of = |wanted: fn(&IncarnationState) -> bool| {
            status.incarnations.iter().filter(|one| wanted(&one.state)).count()
        };
        let live = of(|state| matches!(state, IncarnationState::Live(_)));
        let ended = of(|state| matches!(state, IncarnationState::Ended));
        let fenced = of(|state| matches!(state, IncarnationState::Fenced { .. }));
        self.gauges.incarnations(live, ended, fenced);
        let catalog = self.distributed.meta.catalog();
        let guards = |state| catalog.guards.values().filter(|one| one.state == state).count();
        let states = [GuardState::Raising, GuardState::On, GuardState::Lowering];
        for state in states {
            self.gauges.guards(state, guards(state));
        }
    }

    fn fence_and_sweep(&mut self, status: &ClusterStatus) {
        let now = Instant::now();
        let listed: BTreeSet<_> = status.incarnations.iter().map(|one| one.incarnation).collect();
        self.attempts.retain(|one, _| listed.contains(one));
        let mut work: Vec<_> = status
            .incarnations
            .iter()
            .filter_map(|one| Some((one.incarnation, work(one.state, unix_s())?)))
            .filter(|(one, work)| self.is_due(*one, *work, now))
            .collect();
        work.sort_by_key(|(one, _)| self.attempts.get(one).map(|(at, _)| *at));
        for (incarnation, work) in work {
            if self.busy.lock().len() >= AT_ONCE {
                return;
            }
            let tried = self.attempts.get(&incarnation).map_or(0, |(_, tried)| *tried);
            self.attempts.insert(incarnation, (now, tried.saturating_add(1)));
            self.busy.lock().insert(incarnation);
            let (distributed, busy) = (self.distributed.clone(), self.busy.clone());
            let name = format!("janitor of {incarnation}");
            self.tasks.spawn(name, Policy::Isolated, async move {
                let _busy = BusyIncarnationGuard { busy, incarnation };
                match work {
                    JanitorTask::Fence => fence(&distributed, incarnation, tried).await,
                    JanitorTask::Sweep { fenced_for } => {
                        sweep(&distributed, incarnation, fenced_for).await;
                    }
                }
            });
        }
    }

    fn is_due(&self, incarnation: Incarnation, work: JanitorTask, now: Instant) -> bool {
        if self.busy.lock().contains(&incarnation) {
            return false;
        }
        let pause = match work {
            JanitorTask::Fence => Duration::ZERO,
            JanitorTask::Sweep { .. } => SWEEP_PAUSE,
        };
        self.attempts.get(&incarnation).is_none_or(|(at, _)| now >= *at + pause)
    }

    /// Advances guards that were left in mid-transition, and lowers idle ones.
    async fn move_guards(&mut self) {
        let catalog = self.distributed.meta.catalog();
        let guards = catalog.guards.clone();
        // Holding the catalog would keep this proxy from acknowledging later epochs.
        drop(catalog);
        if guards.is_empty() {
            return;
        }
        let idle = self.idleness.look(&self.distributed, &guards).await;
        for (database, guard) in guards {
            let moves = match guard.state {
                GuardState::Off => false,
                GuardState::On => idle,
                GuardState::Raising | GuardState::Lowering => true,
            };
            if moves {
                let step = self.distributed.move_guard(&database, false, idle);
                match tokio::time::timeout(LOOK_LIMIT, step).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(stuck)) => tracing::debug!(database, ?stuck, "cannot advance a guard"),
                    Err(_) => tracing::debug!(database, "timed out advancing a guard"),
                }
            }
        }
    }
}

/// Returns the cleanup that an incarnation in this state needs, if any.
fn work(state: IncarnationState, now_unix_s: u64) -> Option<JanitorTask> {
    match state {
        IncarnationState::Live(_) => None,
        IncarnationState::Ended => Some(JanitorTask::Fence),
        IncarnationState::Fenced { at_unix_s } => {
            let fenced_for = Duration::from_secs(now_unix_s.saturating_sub(at_unix_s));
            (fenced_for >= OUTCOMES_KEPT).then_some(JanitorTask::Sweep { fenced_for })
        }
    }
}

/// Removes an incarnation from the busy set on drop, however the work ends.
struct BusyIncarnationGuard {
    busy: Arc<Mutex<BTreeSet<Incarnation>>>,
    incarnation: Incarnation,
}

impl Drop for BusyIncarnationGuard {
    fn drop(&mut self) {
        self.busy.lock().remove(&self.incarnation);
    }
}

async fn fence(distributed: &Arc<Distributed>, incarnation: Incarnation, tried: u32) {
    match distributed.fence(incarnation).await {
        Ok(()) => match distributed.meta.mark_fenced(incarnation, unix_s()).await {
            Ok(()) => tracing::info!(%incarnation, "fenced"),
            Err(error) => {
                tracing::warn!(%incarnation, %error, "incarnation is fenced, but the metadata service has not recorded it yet")
            }
        },
        // Do not warn on every attempt: a shard may be down for hours.
        Err(hindrance) if (tried + 1).is_power_of_two() => {
            tracing::warn!(%incarnation, hindrance, "cannot yet fence a proxy that lost its lease");
        }
        Err(hindrance) => tracing::debug!(%incarnation, hindrance, "incarnation is not fenced yet"),
    }
}

async fn sweep(distributed: &Distributed, incarnation: Incarnation, fenced_for: Duration) {
    if !distributed.sweep(incarnation, fenced_for).await {
        tracing::debug!(%incarnation, "incarnation is not swept yet");
        return;
    }
    match distributed.meta.mark_swept(incarnation).await {
        Ok(()) => tracing::info!(%incarnation, "swept"),
        Err(error) => {
            tracing::warn!(%incarnation, %error, "incarnation is swept, but the metadata service has not recorded it yet")
        }
    }
}

/// A shard's activity fingerprint: a row of counters that distributed commits change.
type ActivityFingerprint = Vec<Vec<Option<Bytes>>>;

/// Tracks how long this proxy has observed no distributed commit and no guard change.
#[derive(Debug, Default)]
struct IdleTracker {
    looked: Option<Instant>,
    since: Option<Instant>,
    guards: BTreeMap<String, Guard>,
    traces: BTreeMap<ShardId, ActivityFingerprint>,
    is_idle: bool,
}

impl IdleTracker {
    async fn look(&mut self, distributed: &Distributed, guards: &BTreeMap<String, Guard>) -> bool {
        let now = Instant::now();
        let same = self.guards == *guards;
        if same && self.looked.is_some_and(|at| now < at + IDLE_PERIOD) {
            return self.is_idle;
        }
        self.looked = Some(now);
        self.is_idle = match traces(distributed).await {
            None => false,
            Some(traces) => self.saw(now, guards, traces),
        };
        self.is_idle
    }

    fn saw(
        &mut self,
        now: Instant,
        guards: &BTreeMap<String, Guard>,
        traces: BTreeMap<ShardId, ActivityFingerprint>,
    ) -> bool {
        // Lowering a guard does not count as activity.
        let moved = guards.iter().any(|(database, guard)| {
            guard.state != GuardState::Lowering && self.guards.get(database) != Some(guard)
        });
        if moved || self.traces != traces {
            self.since = Some(now);
        }
        self.guards.clone_from(guards);
        self.traces = traces;
        self.since.is_some_and(|since| now >= since + IDLE_AFTER)
    }
}

/// Reads the fingerprints of all shards; `None` if a shard does not respond.
async fn traces(distributed: &Distributed) -> Option<BTreeMap<ShardId, ActivityFingerprint>> {
    const TRACE: &str = "SELECT (SELECT COALESCE(SUM(below), 0) FROM _shardline.forgotten), \
                         (SELECT COUNT(*) FROM _shardline.gtx)";
    let mut traces = BTreeMap::new();
    for shard in distributed.meta.catalog().shard_ids() {
        let trace = match distributed.control.query(shard, TRACE).await {
            Ok(result) => result.rows,
            Err(error) if has_no_tables(&error) => ActivityFingerprint::new(),
            Err(error) => {
                tracing::debug!(%shard, %error, "cannot check for distributed commit activity");
                return None;
            }
        };
        traces.insert(shard, trace);
    }
    Some(traces)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::{Epoch, ProxyId};

    #[test]
    fn the_ended_are_fenced_and_the_old_are_swept() {
        assert!(work(IncarnationState::Live(ProxyId(1)), 5).is_none());
        assert!(matches!(work(IncarnationState::Ended, 5), Some(JanitorTask::Fence)));
        let fenced = IncarnationState::Fenced { at_unix_s: 100 };
        let kept = OUTCOMES_KEPT.as_secs();
        // If the clock goes backwards, the sweep waits.
        for now in [0, 100, 99 + kept] {
            assert!(work(fenced, now).is_none());
        }
        assert!(matches!(work(fenced, 100 + kept), Some(JanitorTask::Sweep { .. })));
    }

    #[test]
    fn idle_is_an_hour_without_a_commit_or_a_guard_that_rises() {
        let start = Instant::now();
        let minutes = |count: u64| start + Duration::from_secs(60 * count);
        let guards =
            |state, since| BTreeMap::from([("d".to_owned(), Guard { state, since: Epoch(since) })]);
        let traces = |count: &'static str| {
            let row = vec![Some(Bytes::from_static(count.as_bytes()))];
            BTreeMap::from([(ShardId(1), vec![row])])
        };
        let mut idleness = IdleTracker::default();
        let on = guards(GuardState::On, 5);
        assert!(!idleness.saw(minutes(0), &on, traces("1")));
        assert!(!idleness.saw(minutes(59), &on, traces("1")));
        assert!(idleness.saw(minutes(60), &on, traces("1")));
        assert!(!idleness.saw(minutes(61), &on, traces("2")));
        assert!(idleness.saw(minutes(121), &on, traces("2")));
        assert!(idleness.saw(minutes(122), &guards(GuardState::Lowering, 6), traces("2")));
        assert!(!idleness.saw(minutes(123), &guards(GuardState::On, 7), traces("2")));
    }
}
