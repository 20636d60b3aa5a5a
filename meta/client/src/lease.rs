//! Acquires and renews a proxy's lease. Lease time is measured on the local monotonic clock from
//! the moment a request was *sent*, so the holder never sees the lease expire later than the
//! service does.

use crate::{
    CallError, LeaseError, ProxyRegistration,
    client::ClientState,
    lease_file::LeaseFile,
    rpc::{LeaseInstance, LeaseRefusal, ProxyLoad, Request, Response},
};
use parking_lot::Mutex;
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_model::id::{Epoch, Incarnation, ProxyId};
use std::{
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
};

/// Number of renewal attempts per TTL.
const RENEWALS_PER_TTL: u32 = 5;
/// Minimum interval between renewals that carry acknowledgements.
const ACKNOWLEDGE_PAUSE: Duration = Duration::from_millis(5);
/// Timeout for releasing a lease.
const END_LIMIT: Duration = Duration::from_secs(2);

/// A lease on a proxy id, owned by this process while [`ProxyLease::valid`] is true. Dropping it
/// releases the id in the background; [`ProxyLease::release`] also waits.
pub struct ProxyLease {
    holding: Arc<LeaseState>,
    /// Stops the renewal task.
    stop: Shutdown,
    released: watch::Receiver<bool>,
}

struct LeaseState {
    proxy: ProxyId,
    incarnation: Incarnation,
    instance: LeaseInstance,
    /// The origin of `valid_until_us`.
    origin: Instant,
    /// Lease expiry, in microseconds after `origin`.
    valid_until_us: AtomicU64,
    /// Set permanently when the lease is lost or released.
    ended: AtomicBool,
    acknowledged: AtomicU64,
    admits_by: AtomicU64,
    schema_acknowledged: AtomicU64,
    load: Mutex<ProxyLoad>,
    /// Triggers an early renewal when there is new state to report.
    news: Notify,
    lost: watch::Sender<bool>,
}

impl ProxyLease {
    /// Returns the proxy id, which is unique in the cluster while the lease is valid.
    #[inline]
    pub fn proxy_id(&self) -> ProxyId {
        self.holding.proxy
    }

    /// Returns the incarnation of this lease. Incarnations are never reused.
    #[inline]
    pub fn incarnation(&self) -> Incarnation {
        self.holding.incarnation
    }

    /// Whether the lease is certain to be held now. Costs an atomic load and a clock read.
    #[inline]
    pub fn valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Like [`ProxyLease::valid`], for a caller that has just read the clock.
    #[inline]
    pub fn valid_at(&self, now: Instant) -> bool {
        let holding = &*self.holding;
        if holding.ended.load(Ordering::Acquire) {
            return false;
        }
        let until = holding.valid_until_us.load(Ordering::Acquire);
        (now.saturating_duration_since(holding.origin).as_micros() as u64) < until
    }

    /// Returns the time until the lease expires unless renewed; zero if it is not held.
    #[inline]
    pub fn remaining(&self) -> Duration {
        self.holding.remaining()
    }

    /// Waits until the lease is permanently lost, because it expired or a renewal was refused. The
    /// caller must then acquire a new lease. Cancel-safe.
    pub async fn lost(&self) {
        let mut lost = self.holding.lost.subscribe();
        // The sender lives in `self.holding`.
        let _ = lost.wait_for(|lost| *lost).await;
    }

    /// Reports immediately that this proxy uses no catalog older than `epoch`. Monotonic.
    pub fn acknowledge(&self, epoch: Epoch) {
        if self.holding.acknowledged.fetch_max(epoch.0, Ordering::AcqRel) < epoch.0 {
            self.holding.news.notify_one();
        }
    }

    /// Reports immediately that this proxy will admit commits only under a catalog of `epoch` or
    /// newer. Monotonic.
    pub fn admits_by(&self, epoch: Epoch) {
        if self.holding.admits_by.fetch_max(epoch.0, Ordering::AcqRel) < epoch.0 {
            self.holding.news.notify_one();
        }
    }

    /// Reports immediately that no statement with an older catalog than `epoch` uses a table that a
    /// schema change holds at `epoch`. Monotonic; requires cluster version 4.
    pub fn acknowledge_schema(&self, epoch: Epoch) {
        if self.holding.schema_acknowledged.fetch_max(epoch.0, Ordering::AcqRel) < epoch.0 {
            self.holding.news.notify_one();
        }
    }

    /// Reports client load and latency to the service immediately.
    pub fn report(&self, load: ProxyLoad) {
        *self.holding.load.lock() = load;
        self.holding.news.notify_one();
    }

    /// Releases the lease, which becomes invalid immediately. If the service cannot be notified
    /// within 2 s, it lets the lease expire.
    pub async fn release(mut self) {
        self.stop.trigger();
        // An error means that the task has already exited.
        let _ = self.released.wait_for(|released| *released).await;
    }
}

impl Drop for ProxyLease {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

impl LeaseState {
    #[inline]
    fn remaining(&self) -> Duration {
        if self.ended.load(Ordering::Acquire) {
            return Duration::ZERO;
        }
        let until = Duration::from_micros(self.valid_until_us.load(Ordering::Acquire));
        until.saturating_sub(self.origin.elapsed())
    }

    fn extend(&self, sent: Instant, ttl: Duration) {
        let until = sent.saturating_duration_since(self.origin) + ttl;
        self.valid_until_us.fetch_max(until.as_micros() as u64, Ordering::AcqRel);
    }

    fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.lost.send_replace(true);
    }
}

/// Acquires a lease, starts renewing it, and waits for the minimum epoch that it requires.
pub(crate) async fn acquire(
    shared: &Arc<ClientState>,
    tasks: &Tasks,
    runtime: &Handle,
    registration: ProxyRegistration,
) -> Result<ProxyLease, LeaseError> {
    end_predecessor(shared).await;
    let grant = request_grant(shared, registration).await?;
    if let Some(note) = shared.note.lock().as_mut()
        && let Err(error) = note.write(grant.proxy, grant.instance)
    {
        tracing::warn!(%error, "cannot write the lease file; a crash will not end the lease early");
    }
    let lease = hold(shared, tasks, runtime, &grant);
    let waited = Instant::now();
    if shared.wait_for(grant.epoch, shared.caller.deadline()).await {
        return Ok(lease);
    }
    // Dropping the lease releases it.
    Err(LeaseError::Call(CallError::Unavailable {
        operation: "receive the catalog that the new lease requires",
        endpoints: shared.caller.endpoints(),
        waited_ms: waited.elapsed().as_millis() as u64,
        last: shared.watch_failure(),
    }))
}

/// Ends the lease of the dead process that last held the lease file.
async fn end_predecessor(shared: &ClientState) {
    let known = shared.note.lock().as_mut().and_then(LeaseFile::read);
    let Some((proxy, instance)) = known else { return };
    let request = Request::EndLease { proxy, instance };
    let ended = shared.caller.call_within("end the predecessor's lease", &request, END_LIMIT).await;
    if let Err(error) = ended {
        tracing::debug!(%error, %proxy, "cannot end the previous process's lease; it will expire");
    }
}

struct Grant {
    proxy: ProxyId,
    incarnation: Incarnation,
    instance: LeaseInstance,
    epoch: Epoch,
    ttl: Duration,
    /// When the request was first sent; the TTL counts from here.
    sent: Instant,
}

async fn request_grant(
    shared: &ClientState,
    registration: ProxyRegistration,
) -> Result<Grant, LeaseError> {
    let operation = "acquire a proxy lease";
    let instance = random_instance();
    let request = Request::GrantLease { instance, registration };
    loop {
        // The response may belong to an early attempt, so the TTL counts from the first. If 50% of
        // the TTL has already passed, request again: the service returns the same grant.
        let sent = Instant::now();
        match shared.caller.call(operation, &request).await?.response {
            Response::LeaseGranted { proxy, incarnation, epoch, ttl_ms } => {
                let ttl = Duration::from_millis(ttl_ms);
                if sent.elapsed() < ttl / 2 {
                    return Ok(Grant { proxy, incarnation, instance, epoch, ttl, sent });
                }
            }
            Response::LeaseRefused(refusal) => return Err(LeaseError::Refused(refusal)),
            other => return Err(shared.unexpected(operation, &other).into()),
        }
    }
}

/// Starts the renewal task.
fn hold(shared: &Arc<ClientState>, tasks: &Tasks, runtime: &Handle, grant: &Grant) -> ProxyLease {
    let Grant { proxy, incarnation, instance, ttl, sent, .. } = *grant;
    let holding = Arc::new(LeaseState {
        proxy,
        incarnation,
        instance,
        origin: sent,
        valid_until_us: AtomicU64::new(ttl.as_micros() as u64),
        ended: AtomicBool::new(false),
        acknowledged: AtomicU64::new(0),
        admits_by: AtomicU64::new(0),
        schema_acknowledged: AtomicU64::new(0),
        load: Mutex::default(),
        news: Notify::new(),
        lost: watch::Sender::new(false),
    });
    let stop = tasks.shutdown().child();
    let (done, released) = watch::channel(false);
    let renewal = RenewalTask { shared: shared.clone(), holding: holding.clone(), ttl };
    let until = stop.clone();
    // Load on the caller's runtime must not delay renewals.
    let _on_clients_runtime = runtime.enter();
    tasks.spawn(format!("lease of {proxy}"), Policy::Isolated, async move {
        renewal.run(until).await;
        done.send_replace(true);
    });
    ProxyLease { holding, stop, released }
}

struct RenewalTask {
    shared: Arc<ClientState>,
    holding: Arc<LeaseState>,
    ttl: Duration,
}

impl RenewalTask {
    async fn run(self, stop: Shutdown) {
        if stop.or(self.renew_until_lost()).await.is_some() {
            self.holding.end();
            return;
        }
        self.holding.end();
        let request =
            Request::EndLease { proxy: self.holding.proxy, instance: self.holding.instance };
        let ended = self.shared.caller.call_within("release a lease", &request, END_LIMIT).await;
        if let Err(error) = ended {
            tracing::debug!(%error, proxy = %self.holding.proxy, "cannot release the lease");
        }
    }

    /// Returns when the lease is lost.
    async fn renew_until_lost(&self) {
        loop {
            self.pause().await;
            let remaining = self.holding.remaining();
            if remaining.is_zero() {
                tracing::error!(proxy = %self.holding.proxy, "the lease expired without renewal");
                return;
            }
            match self.renew(remaining).await {
                Ok(Ok(())) => {}
                Ok(Err(refusal)) => {
                    tracing::error!(%refusal, "the lease renewal was refused");
                    return;
                }
                Err(error) => {
                    let remaining_ms = self.holding.remaining().as_millis() as u64;
                    tracing::warn!(%error, remaining_ms, "cannot renew the lease; retrying");
                }
            }
        }
    }

    /// Waits until a renewal is due or there is new state to report.
    async fn pause(&self) {
        let due = tokio::time::Instant::now() + self.ttl / RENEWALS_PER_TTL;
        tokio::time::sleep(ACKNOWLEDGE_PAUSE).await;
        // Either way the renewal carries the complete state.
        let _ = tokio::time::timeout_at(due, self.holding.news.notified()).await;
    }

    async fn renew(&self, limit: Duration) -> Result<Result<(), LeaseRefusal>, CallError> {
        let operation = "renew a proxy lease";
        let request = Request::RenewLease {
            proxy: self.holding.proxy,
            instance: self.holding.instance,
            acknowledged: Epoch(self.holding.acknowledged.load(Ordering::Acquire)),
            admits_by: Epoch(self.holding.admits_by.load(Ordering::Acquire)),
            schema_acknowledged: Epoch(self.holding.schema_acknowledged.load(Ordering::Acquire)),
            load: *self.holding.load.lock(),
        };
        let sent = Instant::now();
        match self.shared.caller.call_within(operation, &request, limit).await?.response {
            Response::LeaseHeld { ttl_ms, .. } => {
                self.holding.extend(sent, Duration::from_millis(ttl_ms));
                Ok(Ok(()))
            }
            Response::LeaseRefused(refusal) => Ok(Err(refusal)),
            other => Err(self.shared.unexpected(operation, &other)),
        }
    }
}

fn random_instance() -> LeaseInstance {
    let half = || u128::from(RandomState::new().hash_one(Instant::now()));
    LeaseInstance(half() << 64 | half())
}
