//! Drives the jobs of a cluster: takes those that nobody lives for, and does for each of their moves what
//! [`crate::workflow`] says, on the servers and in the catalog. Any number of drivers may run; a job has
//! one, by a change of the catalog that is taken only if nobody else was faster.

mod cutover;
mod job;
mod pair;
mod replicas;
mod rows;
mod sequence;
mod together;
mod transfer;

use crate::{Pace, PaceStatus, Progress, Settings, workflow::Step};
use futures_util::future::BoxFuture;
use job::JobRun;
use parking_lot::Mutex;
pub use rows::names_on_targets;
use shardline_base::Shutdown;
use shardline_meta_client::{
    MetaClient, ProposeError, RejectionKind,
    job::{JobSet, Resumable, RunningJob, Takeover, Unfinished, resume_orphans},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::{Applied, Change},
    id::{Epoch, Incarnation, JobId, MoveId, ShardId},
    moves::{Job, JobKind, JobPhase, JobState, MoveState, Wish},
};
use shardline_mysql::account::{Account, Endpoint, endpoint};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Between two looks at jobs.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// Tables that a driver spreads anew for good at a time: a shard that is drained may have hundreds.
const TABLES_AT_ONCE: usize = 4;

/// What a driver knows of a move that it drives.
#[derive(Clone, Debug)]
pub struct MoveStatus {
    /// How far it is by the catalog.
    pub state: MoveState,
    /// What it does next.
    pub step: Step,
    /// How far its flow is.
    pub progress: Progress,
    /// How long statements were held at its last change of owner.
    pub pause: Option<Duration>,
    /// Attempts to change the owner that were given up.
    pub attempts: u32,
    /// Why the last one was, or what is tried again.
    pub last_error: Option<String>,
}

/// Drives jobs in one process.
pub struct Driver {
    running: JobSet<JobId>,
    meta: Arc<MetaClient>,
    account: Account,
    settings: Settings,
    /// The lease under which this process serves, while it does.
    incarnation: Box<dyn Fn() -> Option<Incarnation> + Send + Sync>,
    status: Mutex<BTreeMap<MoveId, MoveStatus>>,
    paces: Mutex<BTreeMap<JobId, Arc<Pace>>>,
    /// Moves whose sides a person wants to be compared again.
    to_verify: Mutex<BTreeSet<MoveId>>,
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("account", &self.account).finish_non_exhaustive()
    }
}

impl Driver {
    /// A driver; `incarnation` says under which lease this process serves now. Nothing runs yet.
    pub fn new(
        meta: Arc<MetaClient>,
        account: Account,
        settings: Settings,
        incarnation: impl Fn() -> Option<Incarnation> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let incarnation = Box::new(incarnation);
        let (status, paces, to_verify) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Self {
            running: JobSet::default(),
            meta,
            account,
            settings,
            incarnation,
            status,
            paces,
            to_verify,
        })
    }

    /// How fast the copies of a job are that this driver is at work on, and why.
    pub fn pace(&self, job: JobId) -> Option<PaceStatus> {
        self.paces.lock().get(&job).map(|pace| pace.status())
    }

    /// The moves that this driver is at work on.
    pub fn status(&self) -> BTreeMap<MoveId, MoveStatus> {
        self.status.lock().clone()
    }

    /// Compares both sides of moves again, which this driver is at work on and whose rows are copied and
    /// have not changed their owner; a difference fails their job.
    pub fn verify_again(&self, moves: impl IntoIterator<Item = MoveId>) {
        let status = self.status.lock();
        let known = moves.into_iter().filter(|id| status.contains_key(id));
        self.to_verify.lock().extend(known);
    }

    /// Whether a comparison that was asked for has not begun.
    pub fn is_to_verify(&self, id: MoveId) -> bool {
        self.to_verify.lock().contains(&id)
    }

    /// Looks for jobs and drives them until it is told to stop.
    pub fn run(self: Arc<Self>, stop: Shutdown) -> BoxFuture<'static, ()> {
        // Boxed, so that copying rows is compiled with this crate's optimization level.
        Box::pin(resume_orphans(self.clone(), self.meta.clone(), stop))
    }

    /// Makes a change; None when what it stands on has changed.
    async fn change(&self, change: Change) -> Result<Option<Applied>, ProposeError> {
        match self.meta.propose(change).await {
            Ok(applied) => Ok(Some(applied)),
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// How a shard's primary is reached.
    fn endpoint(&self, address: &ServerAddress) -> Endpoint {
        endpoint(address, &self.account)
    }

    /// How every shard's primary is reached.
    fn shards(&self) -> Vec<(ShardId, Endpoint)> {
        let catalog = self.meta.catalog();
        catalog.shards.values().map(|one| (one.id, self.endpoint(&one.primary))).collect()
    }

    /// Whether every proxy acts by an epoch or a newer one, and nothing of one that has ended can
    /// reach a shard any more.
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
        jobs.sort_by_key(|job| is_for_good(job).then_some(Reverse(job.id)));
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
        let reshards = || catalog.jobs.values().filter(|job| is_for_good(job));
        reshards().all(|other| other.id != job.id)
            || reshards().filter(|job| self.running.get(&job.id).is_some()).count() < TABLES_AT_ONCE
    }

    async fn resume(self: Arc<Self>, job: RunningJob<JobId>, me: Incarnation) {
        JobRun::new(self, job.id, me).run().await;
    }
}

/// Whether a job is to be driven: it has moves, and no person has to look at it first.
fn is_driven(catalog: &Catalog, job: &Job) -> bool {
    // Proxies drive those themselves.
    if job.kind == JobKind::Schema {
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

/// Whether a job spreads a table anew and ends by itself.
fn is_for_good(job: &Job) -> bool {
    matches!(job.kind, JobKind::Full { .. }) && job.state.wish == Wish::Finish
}
