//! The leader's check that a command fits the cluster version: nothing of a later version enters
//! the log, and the version rises only when every metadata node and proxy supports it.
//!
//! A process of an older build that starts after the check is harmless. The service refuses its
//! connections, so it gets no lease and no log entry.

use crate::{command::Command, service::Context};
use openraft::rt::WatchReceiver;
use shardline_meta_client::{
    codec::Message,
    rpc::Response,
    transport::{self, Channel},
};
use shardline_model::{change::Change, version::ClusterVersion};
use std::time::Duration;

/// How long a metadata node may take to report its version.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl Context {
    /// Returns the cluster version in this node's catalog.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.machine.with_state(|state| state.catalog.version)
    }

    /// Checks that `command` may enter the log; the error is the response to the client.
    pub(crate) async fn check_version(&self, command: &Command) -> Result<(), Response> {
        let refused = |reason: String| Response::Refused { reason };
        let required = command.encode().map_err(|error| refused(error.to_string()))?.version;
        if required <= self.cluster_version() {
            return Ok(());
        }
        // Only the leader's catalog and leases are up to date.
        self.confirm_leadership().await?;
        match self.cluster_version() {
            active if required <= active => Ok(()),
            _ if raised_version(command) == Some(required) => self.check_members(required).await,
            active => Err(refused(not_finalized(required, active))),
        }
    }

    async fn check_members(&self, target: ClusterVersion) -> Result<(), Response> {
        let mut obstacles = self.outdated_nodes(target).await;
        let mut silent = None;
        for (proxy, version) in self.proxy_versions() {
            match version {
                Some(version) => obstacles.extend(outdated(&proxy, version, target)),
                None => silent = Some(proxy),
            }
        }
        if !obstacles.is_empty() {
            let obstacles = obstacles.join("; ");
            let reason = format!("cannot raise the cluster version to {target}: {obstacles}");
            return Err(Response::Refused { reason });
        }
        // The proxy renews or loses its lease within seconds, and the client retries until then.
        let reason = silent.map(|proxy| format!("{proxy} has not reported its version yet"));
        reason.map_or(Ok(()), |reason| Err(Response::Unavailable { reason }))
    }

    /// Describes each other member, voter or learner, that is too old or cannot be reached.
    async fn outdated_nodes(&self, target: ClusterVersion) -> Vec<String> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.node_id);
        let probes = others.map(|(id, node)| async move {
            let name = format!("metadata node {id} ({})", node.addr);
            let tls = self.connector.as_ref();
            match transport::connect(&node.addr, tls, Channel::Client, PROBE_TIMEOUT).await {
                Ok(frames) => outdated(&name, frames.peer_version(), target),
                Err(_) => Some(format!("{name} is unreachable")),
            }
        });
        futures_util::future::join_all(probes).await.into_iter().flatten().collect()
    }

    /// Returns each proxy that holds a lease, with the version of its last renewal in this term.
    fn proxy_versions(&self) -> Vec<(String, Option<ClusterVersion>)> {
        let term = self.raft.metrics().borrow_watched().current_term;
        let mut board = self.board.lock();
        board.lead(term);
        self.machine.with_state(|state| {
            let versions = state.leases.iter().map(|(proxy, lease)| {
                let version = board.renewal(*proxy, lease.instance).map(|it| it.said.version);
                (format!("proxy {proxy} ({})", lease.registration.address), version)
            });
            versions.collect()
        })
    }
}

/// Returns the cluster version that a command sets, if it sets one.
fn raised_version(command: &Command) -> Option<ClusterVersion> {
    match command {
        Command::Change { change, .. } => match **change {
            Change::FinalizeUpgrade(_, version) => Some(version),
            _ => None,
        },
        Command::Plant { catalog, .. } => Some(catalog.version),
        _ => None,
    }
}

fn outdated(name: &str, supported: ClusterVersion, target: ClusterVersion) -> Option<String> {
    (supported < target).then(|| format!("{name} supports only version {supported}"))
}

fn not_finalized(required: ClusterVersion, active: ClusterVersion) -> String {
    format!(
        "this feature requires cluster version {required}, and the cluster is at version \
         {active}; upgrade every metadata node and proxy, then run `shardline cluster finalize`"
    )
}
