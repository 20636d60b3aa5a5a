//! Recovery of unfinished transactions. Every proxy scans every shard for old prepared branches,
//! and also resolves the commits that its own coordinators hand over.

use crate::{
    anchor::{number, xid_of},
    control::{Control, ControlError},
    fault,
    forget::{LedgerDriver, run_atomically},
    resolve_branch::BranchResolver,
};
use bytes::Bytes;
use parking_lot::Mutex;
use shardline_backend::PoolSet;
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_model::{er, id::ShardId};
use shardline_txn::{
    forget::CommittedTxn,
    lock_key::LockSet,
    outcome::{AbortResult, BranchResolution},
    recovery::{
        Command, Event, InDoubtTxn, Resolution, Resolver, SCAN_AGE, SCAN_PERIOD, SCAN_ROWS_MAX,
    },
    rules::Rules,
    sql::{self, PREPARED, TxnParticipants},
    xid::Xid,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{sync::Semaphore, task::JoinSet};

/// Maximum number of concurrent resolvers.
const RESOLVERS_MAX: usize = 32;
/// How often to check for new shards.
const SHARDS_PERIOD: Duration = Duration::from_secs(1);
/// Errors of a shard without the `_shardline` tables, which never had a distributed transaction.
const NO_TABLES: [u16; 2] = [er::NO_SUCH_TABLE, er::BAD_DB_ERROR];

/// Finds and resolves unfinished transactions. One per proxy.
pub struct Recovery {
    control: Arc<Control>,
    pools: Arc<PoolSet>,
    ledgers: Arc<LedgerDriver>,
    pub branch_resolver: Arc<BranchResolver>,
    places: Arc<Semaphore>,
    /// In-doubt transactions that scans found and that are not resolved yet.
    seen: Mutex<BTreeMap<Xid, DiscoveredTxn>>,
    /// Whether [`Self::compensating_shards`] was not empty at the last scan.
    is_compensating: AtomicBool,
}

/// A transaction that a scan has found.
#[derive(Clone, Debug)]
pub(crate) struct DiscoveredTxn {
    /// The contents of its branch rows.
    pub(crate) in_doubt: InDoubtTxn,
    /// The id of the connection that may hold the decision uncommitted; 0 if unknown.
    pub(crate) anchor_thread: u64,
    /// When this proxy discovered the transaction.
    pub since: Instant,
    /// The shards whose last scan found the transaction.
    pub on: BTreeSet<ShardId>,
    /// Whether a resolver is working on the transaction.
    pub(crate) resolving: bool,
    /// Whether a resolver has learned that it is aborted.
    is_aborted: bool,
    /// Whether its time may be a client's, so that only this proxy's clock tells its age.
    has_doubtful_age: bool,
}

impl Recovery {
    pub fn new(
        control: Arc<Control>,
        pools: Arc<PoolSet>,
        ledgers: Arc<LedgerDriver>,
        branch_resolver: Arc<BranchResolver>,
    ) -> Arc<Self> {
        let places = Arc::new(Semaphore::new(RESOLVERS_MAX));
        let (seen, is_compensating) = Default::default();
        Arc::new(Recovery {
            control,
            pools,
            ledgers,
            branch_resolver,
            places,
            seen,
            is_compensating,
        })
    }

    /// Scans all shards, until shutdown.
    pub async fn run(self: Arc<Self>, shutdown: Shutdown) {
        let tasks = Arc::new(Tasks::new("recovery", &shutdown));
        let mut scanned: BTreeMap<ShardId, Shutdown> = BTreeMap::new();
        loop {
            let shards: BTreeSet<ShardId> =
                self.pools.status().iter().map(|pool| pool.shard).collect();
            scanned.retain(|shard, stop| {
                let there = shards.contains(shard);
                if !there {
                    stop.trigger();
                }
                there
            });
            for shard in shards {
                scanned.entry(shard).or_insert_with(|| {
                    let stop = tasks.shutdown().child();
                    let scans = self.clone().scans(shard, tasks.clone(), stop.clone());
                    tasks.spawn(format!("scan {shard}"), Policy::Isolated, scans);
                    stop
                });
            }
            tokio::select! {
                () = shutdown.triggered() => break,
                () = tokio::time::sleep(SHARDS_PERIOD) => self.report(),
            }
        }
        tasks.stop_within(Duration::from_secs(1)).await;
    }

    async fn scans(self: Arc<Self>, shard: ShardId, tasks: Arc<Tasks>, stop: Shutdown) {
        let random = RandomState::new();
        let mut turn = 0_u64;
        loop {
            turn += 1;
            // Jitter of 0.5x to 1.5x the period keeps proxies from scanning in lockstep.
            let jitter = random.hash_one(turn) % SCAN_PERIOD.as_millis() as u64;
            let pause = SCAN_PERIOD / 2 + Duration::from_millis(jitter);
            tokio::select! {
                () = stop.triggered() => return,
                () = tokio::time::sleep(pause) => {}
            }
            match self.scan(shard).await {
                Ok(found) => {
                    for xid in found {
                        self.start(xid, &tasks);
                    }
                }
                Err(error) if error.number().is_some_and(|number| NO_TABLES.contains(&number)) => {}
                Err(error) => tracing::debug!(%shard, %error, "cannot scan for in-doubt branches"),
            }
            self.is_compensating.store(!self.compensating_shards().is_empty(), Ordering::Relaxed);
        }
    }

    /// Scans a shard once and returns the transactions to resolve.
    async fn scan(&self, shard: ShardId) -> Result<Vec<Xid>, ControlError> {
        fault::point("resolve.scan", shard).await?;
        let scanned = Instant::now();
        let rows = self.control.query(shard, &sql::scan()).await?.rows;
        self.branch_resolver.logs.sample(shard).await?;
        let all = rows.len() < SCAN_ROWS_MAX;
        let found: Vec<DiscoveredTxn> = rows.iter().filter_map(|row| discovered(row)).collect();
        let there: BTreeSet<Xid> = found.iter().map(|it| it.in_doubt.xid).collect();
        if all {
            self.branch_resolver.stuck.retain(shard, &there, scanned);
        }
        let mut seen = self.seen.lock();
        for fresh in found {
            seen.entry(fresh.in_doubt.xid).or_insert(fresh).on.insert(shard);
        }
        seen.retain(|xid, one| {
            if all && !there.contains(xid) {
                one.on.remove(&shard);
            }
            !one.on.is_empty() || one.resolving
        });
        let wanted = |one: &&DiscoveredTxn| {
            // A stuck transaction waits for an operator or for its next retry.
            let is_stuck =
                |shard: &ShardId| self.branch_resolver.stuck.is_fresh(one.in_doubt.xid, *shard);
            let is_old = !one.has_doubtful_age || one.since.elapsed() >= SCAN_AGE;
            is_old && !one.resolving && one.on.contains(&shard) && !one.on.iter().all(is_stuck)
        };
        Ok(seen.values().filter(wanted).map(|one| one.in_doubt.xid).collect())
    }

    /// Starts a resolver, unless one is running or the limit is reached; the next scan retries.
    fn start(self: &Arc<Self>, xid: Xid, tasks: &Tasks) {
        let Ok(place) = self.places.clone().try_acquire_owned() else { return };
        let (in_doubt, anchor_thread) = {
            let mut seen = self.seen.lock();
            let Some(one) = seen.get_mut(&xid).filter(|one| !one.resolving) else { return };
            one.resolving = true;
            (one.in_doubt.clone(), one.anchor_thread)
        };
        let recovery = self.clone();
        tasks.spawn("resolve", Policy::Isolated, async move {
            // The guard also runs if the task is aborted.
            let _ending = ResolverGuard { recovery: recovery.clone(), xid };
            recovery.resolve(in_doubt, anchor_thread).await;
            drop(place);
        });
    }

    /// Makes one attempt to resolve a transaction.
    pub(crate) async fn resolve(
        self: &Arc<Self>,
        in_doubt: InDoubtTxn,
        anchor_thread: u64,
    ) -> Resolution {
        let mut resolver = Resolver::new(in_doubt.clone(), Rules::default());
        let mut commands = resolver.step(Event::Begin);
        let mut work = JoinSet::new();
        let resolution = loop {
            for command in std::mem::take(&mut commands) {
                if let Command::Finish(resolution) = command {
                    return self.finished(&in_doubt, resolution).await;
                }
                let (recovery, in_doubt) = (self.clone(), in_doubt.clone());
                work.spawn(
                    async move { recovery.carry_out(&in_doubt, anchor_thread, command).await },
                );
            }
            match work.join_next().await {
                Some(Ok(Some(event))) => commands = resolver.step(event),
                Some(Ok(None)) => {}
                // A task that panicked yields no event; the next scan retries.
                Some(Err(_)) | None => break Resolution::Later,
            }
        };
        self.branch_resolver.telemetry.resolved(resolution);
        resolution
    }

    async fn carry_out(
        &self,
        in_doubt: &InDoubtTxn,
        anchor_thread: u64,
        command: Command,
    ) -> Option<Event> {
        let InDoubtTxn { xid, anchor, branches } = in_doubt;
        let names = TxnParticipants { xid: *xid, anchor: *anchor, branches };
        Some(match command {
            Command::InsertAborted => {
                let answer = match fault::point("resolve.before_abort", *anchor).await {
                    Ok(()) => self.control.insert_aborted(names).await,
                    Err(_) => AbortResult::Unreachable,
                };
                Event::Abort(answer)
            }
            // A plain read decides nothing; only the simulator, with a rule disabled, asks for it.
            Command::ReadDecision => Event::Read(None),
            Command::KillAnchor => {
                if anchor_thread > 0 {
                    self.control.kill_anchor(*xid, *anchor, anchor_thread).await;
                }
                Event::Killed
            }
            Command::ResolveBranch(shard) => {
                self.seen.lock().entry(*xid).and_modify(|it| it.is_aborted = true);
                let settled = match fault::point("resolve.before_settle", shard).await {
                    Ok(()) => self.branch_resolver.settle(names, shard).await,
                    Err(_) => BranchResolution::Failed,
                };
                Event::BranchResolved(shard, settled)
            }
            Command::Finish(_) => return None,
        })
    }

    async fn finished(&self, in_doubt: &InDoubtTxn, resolution: Resolution) -> Resolution {
        self.branch_resolver.telemetry.resolved(resolution);
        let xid = in_doubt.xid;
        match resolution {
            Resolution::Committed => {
                for shard in &in_doubt.branches {
                    if let Err(error) = self.forget_branch(xid, *shard).await {
                        tracing::debug!(%xid, %shard, %error, "cannot forget a committed branch yet");
                    }
                }
            }
            Resolution::Aborted => tracing::info!(%xid, "rolled back an abandoned transaction"),
            Resolution::Forgotten => {
                let names =
                    TxnParticipants { xid, anchor: in_doubt.anchor, branches: &in_doubt.branches };
                self.branch_resolver.report_without_outcome(names).await;
            }
            Resolution::Stuck(_) | Resolution::Later => {}
        }
        resolution
    }

    /// Forgets a committed branch and the locks that its row lists.
    async fn forget_branch(&self, xid: Xid, shard: ShardId) -> Result<(), ControlError> {
        let key = sql::hex(&xid.to_bytes());
        let sql =
            format!("SELECT locks FROM _shardline.branch WHERE xid = {key} AND state = {PREPARED}");
        let rows = self.control.query(shard, &sql).await?.rows;
        let locks = rows.first().and_then(|row| LockSet::from_bytes(row.first()?.as_ref()?));
        let Some(locks) = locks else { return Ok(()) };
        fault::point("resolve.before_forget", shard).await?;
        run_atomically(&self.control, shard, &sql::forget_branches(&[(xid, locks)])).await
    }

    /// Resolves a commit that this proxy's coordinator handed over, retrying until it is decided
    /// and its branches are resolved, and then updates the ledger. `thread` is the backend
    /// connection that had the anchor's transaction.
    pub(crate) async fn resolve_now(
        self: Arc<Self>,
        committed: CommittedTxn,
        thread: u64,
        shutdown: Shutdown,
    ) -> Resolution {
        let xid = committed.xid;
        let branches = committed.branches.iter().map(|(shard, _)| *shard).collect();
        let in_doubt = InDoubtTxn { xid, anchor: committed.anchor, branches };
        loop {
            let resolution = self.resolve(in_doubt.clone(), thread).await;
            match resolution {
                Resolution::Committed => self.ledgers.committed(committed),
                Resolution::Aborted | Resolution::Stuck(_) | Resolution::Forgotten => {
                    self.ledgers.aborted(xid);
                }
                Resolution::Later => {
                    if shutdown.or(tokio::time::sleep(SCAN_PERIOD)).await.is_some() {
                        continue;
                    }
                }
            }
            return resolution;
        }
    }

    /// Lists the in-doubt transactions that scans found and that are not resolved yet.
    pub(crate) fn in_doubt(&self) -> Vec<DiscoveredTxn> {
        self.seen.lock().values().cloned().collect()
    }

    /// The shards on which scans have found an aborted branch that is not stuck.
    pub fn compensating_shards(&self) -> BTreeSet<ShardId> {
        let (seen, stuck) = (self.seen.lock(), &self.branch_resolver.stuck);
        let aborted = seen.iter().filter(|(_, it)| it.is_aborted);
        let shards =
            aborted.flat_map(|(xid, it)| it.on.iter().filter(|on| !stuck.is_fresh(*xid, **on)));
        shards.copied().collect()
    }

    /// Whether there were such shards at the last scan. It takes no lock.
    pub fn is_compensating(&self) -> bool {
        self.is_compensating.load(Ordering::Relaxed)
    }

    fn report(&self) {
        let seen = self.seen.lock();
        let oldest = seen.values().map(|one| one.since.elapsed()).max().unwrap_or_default();
        self.branch_resolver.telemetry.in_doubt(seen.len(), oldest);
        let (committing, unforgotten) = self.ledgers.sizes();
        self.branch_resolver.telemetry.ledger(committing, unforgotten);
    }
}

/// On drop, makes a transaction available to the next resolver.
struct ResolverGuard {
    recovery: Arc<Recovery>,
    xid: Xid,
}

impl Drop for ResolverGuard {
    fn drop(&mut self) {
        if let Some(one) = self.recovery.seen.lock().get_mut(&self.xid) {
            one.resolving = false;
        }
    }
}

/// Parses a row of [`sql::scan`].
fn discovered(row: &[Option<Bytes>]) -> Option<DiscoveredTxn> {
    let [Some(xid), Some(anchor), Some(participants), Some(thread), Some(_locks), Some(doubtful)] =
        row
    else {
        return None;
    };
    let anchor = ShardId(number(anchor)?.try_into().ok()?);
    let branches = sql::participants_of(participants)?.into();
    Some(DiscoveredTxn {
        in_doubt: InDoubtTxn { xid: xid_of(xid)?, anchor, branches },
        anchor_thread: number(thread)?,
        since: Instant::now(),
        on: BTreeSet::new(),
        resolving: false,
        is_aborted: false,
        has_doubtful_age: number(doubtful)? != 0,
    })
}
