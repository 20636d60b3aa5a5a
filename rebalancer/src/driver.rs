//! The job driver: adopts jobs that have no live owner, and runs the steps that [`crate::workflow`]
//! selects for each move, on the servers and in the catalog. Any number of drivers may run; a
//! compare-and-set in the catalog gives each job exactly one.

mod combine;
mod cutover;
mod job;
mod movers;
mod pair;
mod replicas;
pub(crate) mod sequence;
mod shadow;
mod transfer;

use crate::{FlowSettings, JobThrottle, Progress, ThrottleStatus, workflow::Step};
use futures_util::future::BoxFuture;
use job::JobRun;
pub use movers::names_on_targets;
use parking_lot::Mutex;
use shardline_base::{Admission, Shutdown};
use shardline_cdc::ClusterBinlog;
use shardline_meta_client::{
    MetaClient, ProposeError, RejectionKind,
    job::{JobSet, Resumable, RunningJob, Takeover, Unfinished, resume_orphans},
    pause::Activity,
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::{Change, ChangeResult},
    id::{Epoch, Incarnation, JobId, MoveId, ShardId, TableId},
    moves::{DesiredState, Job, JobKind, JobPhase, JobState, MoveState},
    schema::SchemaChange,
};
use shardline_mysql::account::{Account, Endpoint, endpoint};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// The kind of the catalog records that stop all moves. Each is empty, and named by the number of a
/// shard that has lost data, of which a move may have the last copy.
pub const UNSAVED_COPIES: &str = "unsaved-copies";

/// Limit on concurrent self-finishing reshard jobs: draining a shard may create hundreds.
const TABLES_AT_ONCE: usize = 4;

/// The status of a move that this driver is running.
#[derive(Clone, Debug)]
pub struct MoveStatus {
    /// The move's state in the catalog.
    pub state: MoveState,
    /// The next step.
    pub step: Step,
    /// Progress of the copy and the change stream.
    pub progress: Progress,
    /// How long statements were held during the last cutover.
    pub pause: Option<Duration>,
    /// Number of consecutive aborted cutover attempts.
    pub attempts: u32,
    /// Why the last cutover attempt was aborted, or the error being retried.
    pub last_error: Option<String>,
}

/// Drives jobs in one process.
pub struct Driver {
    running: JobSet<JobId>,
    meta: Arc<MetaClient>,
    account: Account,
    binlog: ClusterBinlog,
    settings: FlowSettings,
    /// Returns this process's current incarnation, or `None` while it is not serving.
    incarnation: Box<dyn Fn() -> Option<Incarnation> + Send + Sync>,
    /// Verifies that a shard without replicas has its data. Other primaries are read-only until then.
    gate: Arc<dyn Fn(ShardId) -> Admission + Send + Sync>,
    /// Runs before a table's reshard job ends, and again if that is interrupted.
    end_reshard: Box<dyn Fn(TableId) -> BoxFuture<'static, ()> + Send + Sync>,
    status: Mutex<BTreeMap<MoveId, MoveStatus>>,
    paces: Mutex<BTreeMap<JobId, Arc<JobThrottle>>>,
    /// Moves for which an operator has requested another verification.
    to_verify: Mutex<BTreeSet<MoveId>>,
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("account", &self.account).finish_non_exhaustive()
    }
}

impl Driver {
    /// Creates a driver without starting it. `incarnation` returns the current incarnation.
    pub fn new(
        meta: Arc<MetaClient>,
        account: Account,
        settings: FlowSettings,
        incarnation: impl Fn() -> Option<Incarnation> + Send + Sync + 'static,
        gate: impl Fn(ShardId) -> Admission + Send + Sync + 'static,
        end_reshard: impl Fn(TableId) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let incarnation = Box::new(incarnation);
        let (status, paces, to_verify) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self {
            running: JobSet::default(),
            binlog: ClusterBinlog::new(meta.clone(), account.clone()),
            meta,
            account,
            settings,
            incarnation,
            gate: Arc::new(gate),
            end_reshard: Box::new(end_reshard),
            status,
            paces,
            to_verify,
        })
    }

    /// Returns the throttling status of a job, if this driver is running it.
    pub fn pace(&self, job: JobId) -> Option<ThrottleStatus> {
        self.paces.lock().get(&job).map(|pace| pace.status())
    }

    /// Returns the status of each move that this driver is running.
    pub fn status(&self) -> BTreeMap<MoveId, MoveStatus> {
        self.status.lock().clone()
    }

    /// Requests another verification of moves that this driver is running. It runs after the copy
    /// and before the cutover; a difference fails the job.
    pub fn verify_again(&self, moves: impl IntoIterator<Item = MoveId>) {
        let status = self.status.lock();
        let known = moves.into_iter().filter(|id| status.contains_key(id));
        self.to_verify.lock().extend(known);
    }

    /// Whether a requested verification has yet to start.
    pub fn is_to_verify(&self, id: MoveId) -> bool {
        self.to_verify.lock().contains(&id)
    }

    /// Adopts and runs jobs until `stop` is triggered.
    pub fn run(self: Arc<Self>, stop: Shutdown) -> BoxFuture<'static, ()> {
        // Boxed, so that copying rows is compiled with this crate's optimization level.
        Box::pin(resume_orphans(self.clone(), self.meta.clone(), stop))
    }

    /// Proposes a catalog change. Returns `None` if its compare-and-set precondition failed.
    async fn change(&self, change: Change) -> Result<Option<ChangeResult>, ProposeError> {
        match self.meta.propose(change).await {
            Ok(applied) => Ok(Some(applied)),
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn endpoint(&self, address: &ServerAddress) -> Endpoint {
        let mut endpoint = endpoint(address, &self.account);
        if let Some(shard) = self.meta.catalog().shards.values().find(|it| it.primary == *address) {
            let (gate, id) = (self.gate.clone(), shard.id);
            endpoint.gate = Some(Arc::new(move || gate(id)));
        }
        endpoint
    }

    /// Returns the endpoint of every shard's primary.
    fn shards(&self) -> Vec<(ShardId, Endpoint)> {
        let catalog = self.meta.catalog();
        catalog.shards.values().map(|one| (one.id, self.endpoint(&one.primary))).collect()
    }

    /// Whether every proxy has acknowledged the epoch `since` or a later one, and every ended proxy
    /// incarnation is fenced off from the shards.
    async fn is_acknowledged(&self, since: Epoch) -> bool {
        self.meta.cluster_status().await.is_ok_and(|status| status.is_acknowledged(since))
    }
}

impl Resumable for Driver {
    type Id = JobId;
    const TAKEOVER: Takeover = Takeover::AfterLease;

    fn incarnation(&self) -> Option<Incarnation> {
        (self.incarnation)()
    }

    fn running(&self) -> &JobSet<JobId> {
        &self.running
    }

    fn unfinished(&self, catalog: &Catalog, me: Incarnation) -> Vec<Unfinished<JobId>> {
        let mut jobs: Vec<_> =
            catalog.jobs.values().filter(|job| is_driven(catalog, job)).collect();
        // Of the reshards that finish by themselves the newest is first: a client may wait for it.
        jobs.sort_by_key(|job| is_self_finishing_reshard(job).then_some(Reverse(job.id)));
        let unfinished = |job: &Arc<Job>| {
            let (id, owner) = (job.id, job.state.owner);
            let state = JobState { owner: Some(me), ..job.state.clone() };
            let claim =
                (owner != Some(me)).then_some(Change::SetJob { id, from: job.since, state });
            Unfinished { id, owner, claim }
        };
        jobs.into_iter().map(unfinished).collect()
    }

    fn admits(&self, job: &Unfinished<JobId>, _: Incarnation) -> bool {
        let catalog = self.meta.catalog();
        let reshards = || catalog.jobs.values().filter(|job| is_self_finishing_reshard(job));
        reshards().all(|other| other.id != job.id)
            || reshards().filter(|job| self.running.get(&job.id).is_some()).count() < TABLES_AT_ONCE
    }

    async fn resume(self: Arc<Self>, job: RunningJob<JobId>, me: Incarnation) {
        JobRun::new(self, job.id, me).run().await;
    }
}

/// Whether a job is runnable: it has moves, is not over or paused, and has not failed.
fn is_driven(catalog: &Catalog, job: &Job) -> bool {
    // The proxies run the schema changes that copy nothing.
    let is_native = |one: &Arc<SchemaChange>| one.job == job.id && one.copy.is_none();
    if catalog.schema_changes.values().any(is_native) {
        return false;
    }
    // A swap of tables that has begun blocks them until it ends.
    let is_swapping = |one: &Arc<SchemaChange>| one.job == job.id && one.stage.is_running();
    if Activity::Jobs.holds(catalog, job.since) && !catalog.schema_changes.values().any(is_swapping)
    {
        return false;
    }
    let has_moves = catalog.transfers_of(job.id).next().is_some();
    match job.state.phase {
        JobPhase::Failed | JobPhase::Finished | JobPhase::Cancelled | JobPhase::RolledBack => false,
        JobPhase::Planned => has_moves,
        JobPhase::Preparing
        | JobPhase::Copying
        | JobPhase::CatchingUp
        | JobPhase::Verifying
        | JobPhase::Ready
        | JobPhase::Cutover
        | JobPhase::Watching
        | JobPhase::Paused => true,
    }
}

/// Whether a job reshards a table and finishes without operator action.
fn is_self_finishing_reshard(job: &Job) -> bool {
    matches!(job.kind, JobKind::Full { .. }) && job.state.wish == DesiredState::Finish
}
