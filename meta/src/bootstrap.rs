//! Startup of a node with an empty data directory. In a new cluster, the member with the lowest id
//! initializes Raft. In an existing cluster, the node is new or has lost entries that it once
//! acknowledged, so it must not vote until it has caught up.

use crate::{config::Config, raft_types::Raft, service::Context};
use openraft::{BasicNode, rt::WatchReceiver};
use shardline_meta_client::{
    ClusterStatus,
    frame::FrameError,
    rpc::{Request, Response},
    transport::{self, Channel},
};
use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio_rustls::TlsConnector;

/// The file of the [`CatchUpMarker`].
pub(crate) const MARKER: &str = "incomplete";
/// Timeout for one member's response.
const ASK_LIMIT: Duration = Duration::from_millis(500);
/// Delay between polling rounds.
const ASK_PAUSE: Duration = Duration::from_millis(50);

/// Tracks whether this node has every entry that it may have acknowledged. If not, it must not
/// vote: a majority of such nodes could undo committed entries. A marker file preserves this state
/// across a restart during catch-up.
pub(crate) struct CatchUpMarker {
    lost: AtomicBool,
    mark: PathBuf,
}

impl CatchUpMarker {
    pub(crate) fn open(folder: &Path) -> Self {
        let mark = folder.join(MARKER);
        Self { lost: mark.exists().into(), mark }
    }

    pub(crate) fn lose(&self) -> std::io::Result<()> {
        self.lost.store(true, Ordering::SeqCst);
        File::create(&self.mark)?.sync_all()?;
        self.mark.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
    }

    fn regain(&self) -> std::io::Result<()> {
        std::fs::remove_file(&self.mark)?;
        self.lost.store(false, Ordering::SeqCst);
        Ok(())
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.lost.load(Ordering::SeqCst)
    }
}

/// Makes an empty node eligible to vote, by initializing a new cluster or by catching up.
pub(crate) async fn begin(
    context: &Context,
    config: &Config,
    tls: Option<&TlsConnector>,
) -> Result<(), String> {
    if !context.memory.is_lost() {
        return Ok(());
    }
    // The node must not stand for election either.
    context.raft.runtime_config().elect(false);
    let owed = loop {
        let others = config.members.iter().filter(|(id, _)| **id != config.node_id);
        let asked = others.map(|(_, address)| fetch_status(address, tls));
        if let Some(owed) = catch_up_index(&futures_util::future::join_all(asked).await) {
            break owed;
        }
        tokio::time::sleep(ASK_PAUSE).await;
    };
    if owed > 0 {
        tracing::warn!(
            owed,
            "this node has no data but the cluster does; it will not vote until it has caught up"
        );
        let mut metrics = context.raft.metrics();
        let caught_up =
            metrics.wait_until(|now| now.last_applied.is_some_and(|at| at.index >= owed));
        caught_up.await.map_err(|_| "Raft has stopped".to_owned())?;
        tracing::info!("this node has caught up and can vote");
    }
    context.memory.regain().map_err(|error| format!("cannot remove the marker file: {error}"))?;
    context.raft.runtime_config().elect(true);
    let begun = context.raft.is_initialized().await.map_err(|error| error.to_string())?;
    match owed == 0 && config.is_lowest() && !begun {
        true => initialise(&context.raft, config).await,
        false => Ok(()),
    }
}

/// Returns the last log index that an empty node may have acknowledged, based on the other members'
/// status: 0 in a new cluster, `None` while too few have responded.
fn catch_up_index(others: &[Option<ClusterStatus>]) -> Option<u64> {
    let answers = || others.iter().flatten();
    let history = |status: &ClusterStatus| status.last_log_index.unwrap_or(0);
    // A confirmed leader has every committed entry.
    if let Some(leader) = answers().find(|status| status.confirmed) {
        return Some(history(leader).max(1));
    }
    let (members, answered) = (others.len() + 1, answers().count());
    let most = answers().map(history).max().unwrap_or(0);
    // Entry 0 holds only the initial membership.
    let nothing = most == 0 && 2 * (answered + 1) > members;
    (nothing || answered == others.len()).then_some(most)
}

async fn initialise(raft: &Raft, config: &Config) -> Result<(), String> {
    let members: BTreeMap<u64, BasicNode> = config
        .members
        .iter()
        .map(|(&id, address)| (id, BasicNode { addr: address.clone() }))
        .collect();
    tracing::info!(members = members.len(), "initializing a new metadata cluster");
    raft.initialize(members).await.map_err(|error| error.to_string())
}

/// Fetches a member's status; `None` if it does not respond, which is normal at first startup.
pub(crate) async fn fetch_status(
    address: &str,
    tls: Option<&TlsConnector>,
) -> Option<ClusterStatus> {
    let mut frames = transport::connect(address, tls, Channel::Client, ASK_LIMIT).await.ok()?;
    let asking = async {
        frames.send(&Request::ClusterStatus).await?;
        frames.receive::<Response>().await
    };
    let answered: Result<_, FrameError> = tokio::time::timeout(2 * ASK_LIMIT, asking).await.ok()?;
    match answered.ok()?? {
        Response::Status(status) => Some(*status),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::Epoch;

    fn status(last_log_index: Option<u64>, confirmed: bool) -> Option<ClusterStatus> {
        Some(ClusterStatus {
            answered_by: 2,
            leader: None,
            term: 1,
            nodes: Vec::new(),
            last_log_index,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            epoch: Epoch(0),
            leases: Vec::new(),
            incarnations: Vec::new(),
            confirmed,
        })
    }

    #[test]
    fn a_node_that_is_started_again_in_the_middle_has_no_vote_either() {
        let folder = tempfile::tempdir().expect("tempdir");
        let open = || CatchUpMarker::open(folder.path());
        assert!(!open().is_lost());
        open().lose().expect("noted");
        assert!(open().is_lost());
        open().regain().expect("noted");
        assert!(!open().is_lost());
    }

    #[test]
    fn a_new_cluster_needs_a_majority_that_knows_nothing() {
        assert_eq!(catch_up_index(&[]), Some(0));
        assert_eq!(catch_up_index(&[status(None, false), None]), Some(0));
        assert_eq!(catch_up_index(&[status(Some(0), false), None]), Some(0));
        assert_eq!(catch_up_index(&[None, None]), None);
    }

    #[test]
    fn what_was_acknowledged_is_on_the_leader_or_among_all_others() {
        assert_eq!(catch_up_index(&[status(Some(70), true), None]), Some(70));
        assert_eq!(catch_up_index(&[status(Some(70), false), None]), None);
        assert_eq!(catch_up_index(&[status(Some(70), false), status(Some(90), false)]), Some(90));
    }
}
