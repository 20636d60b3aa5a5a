//! The one mechanism for long-running jobs: rebalances, schema changes, shard joins, backups and
//! restores.
//!
//! - **Lease.** A job's record in the catalog names its owner, the incarnation of a proxy. The job
//!   is the owner's for as long as [`ClusterStatus::owns_jobs`] says so.
//! - **Progress and cancellation.** A [`JobSet`] lists the jobs of one kind that run in this
//!   process, and shares their progress and a cancel flag with other tasks.
//! - **Resume.** For a [`Resumable`] kind, [`resume_orphans`] claims the jobs whose owner is gone by
//!   compare-and-set, and continues them from their record. A kind that cannot continue, such as a
//!   backup whose snapshot ended with its process, reports the job as interrupted.

use crate::{ClusterStatus, IncarnationState, MetaClient};
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, Incarnation},
};
use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::task::JoinSet;

/// The longest time between two searches for orphaned jobs.
const PAUSE: Duration = Duration::from_millis(500);

/// When an owner loses its jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// When its lease ends. For jobs that fence a previous owner's writes themselves.
    AfterLease,
    /// When it has been fenced, so that none of its statements can still reach a shard.
    AfterFencing,
}

impl ClusterStatus {
    /// The incarnations that still own their jobs.
    pub fn owners(&self, takeover: Takeover) -> impl Iterator<Item = Incarnation> {
        let owns = move |state| match state {
            IncarnationState::Live(_) => true,
            IncarnationState::Ended => takeover == Takeover::AfterFencing,
            IncarnationState::Fenced { .. } => false,
        };
        self.incarnations.iter().filter(move |one| owns(one.state)).map(|one| one.incarnation)
    }

    /// Whether `owner` is among the [`Self::owners`].
    pub fn owns_jobs(&self, owner: Incarnation, takeover: Takeover) -> bool {
        self.owners(takeover).any(|one| one == owner)
    }

    /// Whether every proxy uses the catalog of `epoch` or a later one, and every ended proxy is
    /// fenced. A job waits for this before a step that older plans must not see.
    pub fn is_acknowledged(&self, epoch: Epoch) -> bool {
        self.all_report(epoch, |lease| lease.acknowledged)
    }

    /// Like [`Self::is_acknowledged`], for a schema change that has held its tables since `epoch`.
    /// Older statements on other tables may still be running.
    pub fn is_schema_hold_acknowledged(&self, epoch: Epoch) -> bool {
        self.all_report(epoch, |lease| lease.acknowledged.max(Some(lease.schema_acknowledged)))
    }

    fn all_report(&self, epoch: Epoch, of: fn(&crate::rpc::LeaseStatus) -> Option<Epoch>) -> bool {
        self.confirmed
            && self.epoch >= epoch
            && self.leases.iter().all(|lease| of(lease) >= Some(epoch))
            && self.incarnations.iter().all(|one| one.state != IncarnationState::Ended)
    }
}

/// What a running job shares with the rest of the process.
#[derive(Debug, Default)]
pub struct JobControl<P = ()> {
    /// The job's counters.
    pub progress: Arc<P>,
    cancelled: AtomicBool,
}

impl<P> JobControl<P> {
    /// Asks the job to stop at the next point where it still can.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::cancel`] was called.
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }
}

type Entries<Id, P> = Arc<Mutex<BTreeMap<Id, Arc<JobControl<P>>>>>;

/// The jobs of one kind that run in this process.
#[derive(Debug)]
pub struct JobSet<Id, P = ()>(Entries<Id, P>);

impl<Id, P> Default for JobSet<Id, P> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<Id: Ord + Clone, P: Default> JobSet<Id, P> {
    /// Registers a job, unless it already runs.
    pub fn start(&self, id: Id) -> Option<RunningJob<Id, P>> {
        self.start_unless(id.clone(), |other| *other == id).ok()
    }

    /// Registers a job of a kind that runs one at a time. The error is the job that runs.
    pub fn start_alone(&self, id: Id) -> Result<RunningJob<Id, P>, Id> {
        self.start_unless(id, |_| true)
    }

    fn start_unless(
        &self,
        id: Id,
        conflicts: impl Fn(&Id) -> bool,
    ) -> Result<RunningJob<Id, P>, Id> {
        let mut entries = self.0.lock();
        if let Some(other) = entries.keys().find(|other| conflicts(other)) {
            return Err(other.clone());
        }
        let control = Arc::<JobControl<P>>::default();
        entries.insert(id.clone(), control.clone());
        Ok(RunningJob { entries: self.0.clone(), id, control })
    }

    /// The progress and cancel flag of a job, if it runs here.
    pub fn get(&self, id: &Id) -> Option<Arc<JobControl<P>>> {
        self.0.lock().get(id).cloned()
    }
}

/// A job's entry in its [`JobSet`]. Dropping it, also by a panic, removes the entry.
#[derive(Debug)]
pub struct RunningJob<Id: Ord, P = ()> {
    entries: Entries<Id, P>,
    /// The job.
    pub id: Id,
    /// Its progress and cancel flag.
    pub control: Arc<JobControl<P>>,
}

impl<Id: Ord, P> Drop for RunningJob<Id, P> {
    fn drop(&mut self) {
        self.entries.lock().remove(&self.id);
    }
}

/// A job that the catalog lists as unfinished.
#[derive(Debug)]
pub struct Unfinished<Id> {
    /// The job.
    pub id: Id,
    /// Its owner; `None` if it has had none yet.
    pub owner: Option<Incarnation>,
    /// The compare-and-set that makes this process the owner; `None` if none is needed.
    pub claim: Option<Change>,
}

/// A kind of job that another process can continue from its record in the catalog.
pub trait Resumable: Send + Sync + 'static {
    /// Identifies a job.
    type Id: Ord + Clone + Display + Send + Sync + 'static;
    /// When an owner loses its jobs of this kind.
    const TAKEOVER: Takeover;

    /// This process's incarnation, while its lease is valid.
    fn incarnation(&self) -> Option<Incarnation>;

    /// The jobs that run in this process.
    fn running(&self) -> &JobSet<Self::Id>;

    /// The jobs that need an owner, in the order in which `me` should resume them.
    fn unfinished(&self, catalog: &Catalog, me: Incarnation) -> Vec<Unfinished<Self::Id>>;

    /// Whether an orphaned job may start here at this moment.
    fn admits(&self, job: &Unfinished<Self::Id>, me: Incarnation) -> bool;

    /// Continues a job that `me` has claimed.
    fn resume(
        self: Arc<Self>,
        job: RunningJob<Self::Id>,
        me: Incarnation,
    ) -> impl Future<Output = ()> + Send;
}

/// Resumes the orphaned jobs of a kind until `stop`, which also aborts them. Any number of processes
/// may run this at once.
pub async fn resume_orphans<K: Resumable>(kind: Arc<K>, meta: Arc<MetaClient>, stop: Shutdown) {
    let (mut tasks, mut epochs) = (JoinSet::new(), meta.subscribe());
    loop {
        while let Some(ended) = tasks.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(%error, "a job panicked and will be resumed");
            }
        }
        if let Some(me) = kind.incarnation() {
            for orphan in orphans(&*kind, &meta, me).await {
                let admitted = kind.admits(&orphan, me).then(|| kind.running().start(orphan.id));
                let Some(job) = admitted.flatten() else { continue };
                if let Some(claim) = orphan.claim {
                    if let Err(error) = meta.propose(claim).await {
                        tracing::debug!(job = %job.id, %error, "cannot take over a job");
                        continue;
                    }
                    tracing::info!(job = %job.id, "this proxy has taken over a job");
                }
                tasks.spawn(kind.clone().resume(job, me));
            }
        }
        tokio::select! {
            () = stop.triggered() => return,
            _ = epochs.changed() => tokio::time::sleep(PAUSE / 10).await,
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
}

/// The unfinished jobs that neither run here nor belong to another process.
async fn orphans<K: Resumable>(
    kind: &K,
    meta: &MetaClient,
    me: Incarnation,
) -> Vec<Unfinished<K::Id>> {
    let mut jobs = kind.unfinished(&meta.catalog(), me);
    jobs.retain(|job| kind.running().get(&job.id).is_none());
    if jobs.is_empty() {
        return jobs;
    }
    let status = meta.cluster_status().await.ok().filter(|status| status.confirmed);
    let Some(status) = status else { return Vec::new() };
    jobs.retain(|job| {
        job.owner.is_none_or(|owner| owner == me || !status.owns_jobs(owner, K::TAKEOVER))
    });
    jobs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_listed_while_its_entry_lives() {
        let jobs = JobSet::<u32>::default();
        let first = jobs.start(1).unwrap();
        assert!(jobs.start(1).is_none() && jobs.start(2).is_some());
        assert_eq!(jobs.start_alone(3).err(), Some(1));
        jobs.get(&1).unwrap().cancel();
        assert!(first.control.is_cancelled());
        drop(first);
        assert!(jobs.get(&1).is_none());
        assert!(!jobs.start_alone(1).unwrap().control.is_cancelled());
    }
}
