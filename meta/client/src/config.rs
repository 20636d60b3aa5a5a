//! Client settings: the endpoints of the metadata service, and timeouts.

use crate::TlsFiles;
use shardline_base::BackoffConfig;
use std::path::PathBuf;

/// Connection settings for the metadata service.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Node addresses as `HOST:PORT`. One reachable node is enough to find the leader.
    pub endpoints: Vec<String>,
    /// Mutual TLS files; required if the service listens on a non-loopback address.
    pub tls: Option<TlsFiles>,
    /// Timeouts and retry backoff.
    pub timing: ClientTiming,
    /// A file unique to this instance, so that its successor can end the lease after a crash.
    pub lease_file: Option<PathBuf>,
}

impl ClientConfig {
    /// Creates a configuration with no TLS and the default timeouts.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            timing: ClientTiming::default(),
            lease_file: None,
        }
    }
}

/// Client timeouts and retry backoff.
#[derive(Clone, Copy, Debug)]
pub struct ClientTiming {
    /// Timeout for connecting to one node, including TLS, in milliseconds.
    pub connect_timeout_ms: u64,
    /// Timeout for one node's response, in milliseconds; another node is then tried.
    pub attempt_timeout_ms: u64,
    /// Timeout for an operation with all retries, in milliseconds. Longer than an election.
    pub call_timeout_ms: u64,
    /// The watch reconnects after this long without an event, in milliseconds.
    pub silence_timeout_ms: u64,
    /// Delays between attempts.
    pub backoff: BackoffConfig,
}

impl Default for ClientTiming {
    fn default() -> Self {
        Self {
            connect_timeout_ms: 1_000,
            attempt_timeout_ms: 3_000,
            call_timeout_ms: 10_000,
            silence_timeout_ms: 2_500,
            backoff: BackoffConfig { first_ms: 10, longest_ms: 300 },
        }
    }
}
