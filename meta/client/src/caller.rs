//! Sends requests to the leader: pools idle connections, follows leader hints, and retries with
//! backoff until the operation times out. Every request is safe to retry.

use crate::{
    CallError, ClientConfig,
    frame::FrameError,
    generation::Generation,
    rpc::{ClusterStatus, Request, Response},
    transport::{self, Channel, Frames, TransportError},
};
use parking_lot::Mutex;
use shardline_base::Shutdown;
use std::{
    collections::VecDeque,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;

/// Maximum concurrent requests per process; further requests wait.
const CALLS_MAX: usize = 32;
const IDLE_MAX: usize = 4;

/// Finds the leader and sends requests to it.
pub(crate) struct Caller {
    pub(crate) config: ClientConfig,
    tls: Option<TlsConnector>,
    /// Nodes discovered from the cluster status that are not among the configured endpoints.
    learned: Mutex<Vec<String>>,
    /// The endpoint that last responded as the leader, or that a leader hint named.
    leader: Mutex<Option<String>>,
    next_endpoint: AtomicUsize,
    /// Idle connections with their endpoints, oldest first.
    idle: Mutex<VecDeque<(String, Frames)>>,
    /// The generation of the catalog in use. Nodes of earlier ones are avoided.
    generation: Mutex<Generation>,
    permits: Semaphore,
    shutdown: Shutdown,
}

/// Why one attempt got no response.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("{endpoint}: {source}")]
    Frame { endpoint: String, source: FrameError },
    #[error("{endpoint} closed the connection")]
    Closed { endpoint: String },
    #[error("{endpoint} did not respond in time")]
    Timeout { endpoint: String },
}

pub(crate) struct CallResponse {
    pub(crate) response: Response,
    pub(crate) attempts: u32,
}

impl Caller {
    pub(crate) fn new(config: ClientConfig, tls: Option<TlsConnector>, shutdown: Shutdown) -> Self {
        Self {
            config,
            tls,
            learned: Mutex::default(),
            leader: Mutex::new(None),
            next_endpoint: AtomicUsize::new(0),
            idle: Mutex::default(),
            generation: Mutex::default(),
            permits: Semaphore::new(CALLS_MAX),
            shutdown,
        }
    }

    /// Retries the request until the leader responds or the call timeout expires.
    pub(crate) async fn call(
        &self,
        operation: &'static str,
        request: &Request,
    ) -> Result<CallResponse, CallError> {
        let limit = Duration::from_millis(self.config.timing.call_timeout_ms);
        self.call_within(operation, request, limit).await
    }

    /// Like [`Caller::call`], with an explicit timeout.
    pub(crate) async fn call_within(
        &self,
        operation: &'static str,
        request: &Request,
        limit: Duration,
    ) -> Result<CallResponse, CallError> {
        let last = Mutex::new(String::from("no attempt was made"));
        let asking = self.ask_until_answered(operation, request, &last);
        match self.shutdown.or(tokio::time::timeout(limit, asking)).await {
            None => Err(CallError::Stopping { operation }),
            Some(Ok(answered)) => answered,
            Some(Err(_)) => Err(CallError::Unavailable {
                operation,
                endpoints: self.endpoints(),
                waited_ms: limit.as_millis() as u64,
                last: last.into_inner(),
            }),
        }
    }

    async fn ask_until_answered(
        &self,
        operation: &'static str,
        request: &Request,
        last: &Mutex<String>,
    ) -> Result<CallResponse, CallError> {
        // The semaphore is never closed.
        let _permit = self.permits.acquire().await;
        let mut backoff = self.config.timing.backoff.build();
        for attempts in 1.. {
            let endpoint = self.pick_endpoint();
            match self.attempt(&endpoint, request).await {
                Ok(Response::NotLeader { leader }) => {
                    *last.lock() = match &leader {
                        Some(leader) => format!("{endpoint} reports that {leader} is the leader"),
                        None => format!("{endpoint} reports no leader"),
                    };
                    let new_hint = leader.as_ref().is_some_and(|leader| *leader != endpoint);
                    self.set_leader(leader.filter(|leader| *leader != endpoint));
                    if new_hint && attempts % 4 != 0 {
                        continue;
                    }
                }
                Ok(Response::Unavailable { reason }) => {
                    self.set_leader(None);
                    *last.lock() = format!("{endpoint}: {reason}");
                }
                Ok(Response::Refused { reason }) => {
                    return Err(CallError::Refused { operation, endpoints: endpoint, reason });
                }
                Ok(response) => {
                    self.set_leader(Some(endpoint));
                    return Ok(CallResponse { response, attempts });
                }
                Err(AttemptError::Frame {
                    source: source @ FrameError::PeerTooOld { .. }, ..
                }) => {
                    let reason = source.to_string();
                    return Err(CallError::Refused { operation, endpoints: endpoint, reason });
                }
                Err(error) => {
                    self.set_leader(None);
                    *last.lock() = error_chain(&error);
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        // Unreachable in practice: the timeout expires long before 2^32 attempts.
        Err(CallError::Stopping { operation })
    }

    async fn attempt(&self, endpoint: &str, request: &Request) -> Result<Response, AttemptError> {
        // An idle connection may be stale, so its failure does not count as an attempt.
        if let Some(frames) = self.take_idle(endpoint)
            && let Ok(response) = self.exchange(endpoint, frames, request).await
        {
            return Ok(response);
        }
        let frames = self.connect(endpoint).await?;
        self.exchange(endpoint, frames, request).await
    }

    async fn exchange(
        &self,
        endpoint: &str,
        mut frames: Frames,
        request: &Request,
    ) -> Result<Response, AttemptError> {
        let limit = Duration::from_millis(self.config.timing.attempt_timeout_ms);
        let exchanging = async {
            frames.send(request).await?;
            frames.receive::<Response>().await
        };
        let endpoint = endpoint.to_owned();
        match tokio::time::timeout(limit, exchanging).await {
            Err(_) => Err(AttemptError::Timeout { endpoint }),
            Ok(Err(source)) => Err(AttemptError::Frame { endpoint, source }),
            Ok(Ok(None)) => Err(AttemptError::Closed { endpoint }),
            Ok(Ok(Some(response))) => {
                self.put_idle(endpoint, frames);
                Ok(response)
            }
        }
    }

    /// Opens a new, unpooled connection, as a watch needs.
    pub(crate) async fn connect(&self, endpoint: &str) -> Result<Frames, TransportError> {
        let limit = Duration::from_millis(self.config.timing.connect_timeout_ms);
        let mut frames =
            transport::connect(endpoint, self.tls.as_ref(), Channel::Client, limit).await?;
        let required = *self.generation.lock();
        if required == Generation::default() {
            return Ok(frames);
        }
        // Nodes that a recovery has replaced can return and elect a leader among themselves.
        let status = async {
            frames.send(&Request::ClusterStatus).await?;
            frames.receive::<Response>().await
        };
        let reason = match tokio::time::timeout(limit, status).await {
            Ok(Ok(Some(Response::Status(status))))
                if Generation::of(status.epoch.0) >= required =>
            {
                return Ok(frames);
            }
            Ok(Ok(Some(Response::Status(_)))) => "its catalog predates the last recovery",
            Ok(_) | Err(_) => "it did not report its status",
        };
        Err(TransportError::Connect {
            endpoint: endpoint.to_owned(),
            source: std::io::Error::other(reason),
        })
    }

    /// From now on, uses no node of a generation before this one.
    pub(crate) fn require_generation(&self, generation: Generation) {
        if std::mem::replace(&mut *self.generation.lock(), generation) != generation {
            self.idle.lock().clear();
        }
    }

    /// Returns the cached leader, or else the next endpoint in round-robin order.
    pub(crate) fn pick_endpoint(&self) -> String {
        if let Some(leader) = self.leader.lock().clone() {
            return leader;
        }
        let turn = self.next_endpoint.fetch_add(1, Ordering::Relaxed);
        let (told, learned) = (&self.config.endpoints, self.learned.lock());
        let turn = turn % (told.len() + learned.len());
        told.get(turn).unwrap_or_else(|| &learned[turn - told.len()]).clone()
    }

    /// Records the nodes in `seen` that are not among the configured endpoints.
    pub(crate) fn learn(&self, seen: &ClusterStatus) {
        let known = |address: &String| self.config.endpoints.contains(address);
        let nodes = seen.nodes.iter().map(|node| &node.address);
        *self.learned.lock() = nodes.filter(|address| !known(address)).cloned().collect();
    }

    /// Sets or clears the cached leader address.
    pub(crate) fn set_leader(&self, leader: Option<String>) {
        *self.leader.lock() = leader;
    }

    /// Lists the configured endpoints, for error messages.
    pub(crate) fn endpoints(&self) -> String {
        self.config.endpoints.join(", ")
    }

    /// Returns the deadline of an operation that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.config.timing.call_timeout_ms)
    }

    fn take_idle(&self, endpoint: &str) -> Option<Frames> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|(to, _)| to == endpoint)?;
        idle.remove(at).map(|(_, frames)| frames)
    }

    fn put_idle(&self, endpoint: String, frames: Frames) {
        let mut idle = self.idle.lock();
        if idle.len() == IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back((endpoint, frames));
    }
}

pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text.push_str(": ");
        text.push_str(&error.to_string());
        source = error.source();
    }
    text
}
