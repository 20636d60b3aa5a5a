//! Stops a node for good when it finds that a recovery has replaced its service.
//!
//! Nodes of different generations ignore each other's Raft messages. A node therefore asks each
//! member that ignores it for its status.

use crate::{bootstrap::fetch_status, service::Context};
use openraft::rt::WatchReceiver;
use shardline_meta_client::generation::Generation;
use std::{fs::File, io, path::Path, time::Duration};

/// The file that keeps a node from starting in its directory.
pub(crate) const MARKER: &str = "replaced";
/// Interval between checks of the members that do not respond.
const PAUSE: Duration = Duration::from_millis(500);

/// Creates the [`MARKER`] durably.
pub(crate) fn mark(folder: &Path) -> io::Result<()> {
    File::create(folder.join(MARKER))?.sync_all()?;
    File::open(folder)?.sync_all()
}

impl Context {
    /// Returns this node's generation; `None` while it is empty, and may join any.
    pub(crate) fn generation(&self) -> Option<Generation> {
        let term = self.raft.metrics().borrow_watched().current_term.max(self.first_term);
        (term > 0).then(|| Generation::of(term))
    }

    /// Returns when a member turns out to be of a later generation.
    pub(crate) async fn replaced(&self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            let Some(own) = self.generation() else { continue };
            let members = self.raft.metrics().borrow_watched().membership_config.clone();
            let silent = self.silent.lock().clone();
            for node in silent.iter().filter_map(|id| members.membership().get_node(id)) {
                let status = fetch_status(&node.addr, self.connector.as_ref()).await;
                if status.is_some_and(|status| Generation::of(status.term) > own) {
                    return;
                }
            }
        }
    }
}
