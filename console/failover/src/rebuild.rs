//! Rebuilds a replica that is broken or has transactions that were never acknowledged.

use crate::{
    Supervisor,
    claim::{Claim, Premise},
    member::{Member, ORDER_MAX},
    provision::{empty, provision},
};
use shardline_admin::{error::OperationError, server::place};
use shardline_model::{
    catalog::{ServerAddress, Shard},
    supervision::{FailoverPolicy, NoteKind},
};
use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// Minimum interval between attempts to rebuild a replica.
const REBUILD_PAUSE: Duration = Duration::from_secs(10);
const DEADLOCK_POLL: Duration = Duration::from_secs(1);
/// Finds the commit that waits for an acknowledgement, if a read by the backend account, which the
/// dump uses, has waited for a metadata lock for 5 seconds.
const BLOCKING_COMMIT: &str = "SELECT id FROM information_schema.processlist \
     WHERE state LIKE 'Waiting for semi-sync ACK%' AND EXISTS (\
     SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for %lock' \
     AND time >= 5 AND user = SUBSTRING_INDEX(USER(), '@', 1) \
     AND (info LIKE 'SHOW %' OR info LIKE 'SELECT %' OR info LIKE 'USE %'))";

/// The rebuilds of one shard, by replica address.
#[derive(Default)]
pub(super) struct Rebuilds {
    tried: BTreeMap<String, Instant>,
    copies: BTreeMap<String, JoinHandle<()>>,
}

impl Rebuilds {
    /// Whether a copy to the replica is running. It gets no other commands meanwhile.
    pub(super) fn is_busy(&self, replica: &ServerAddress) -> bool {
        self.copies.get(&place(replica)).is_some_and(|copy| !copy.is_finished())
    }

    /// Whether enough time has passed since the last attempt.
    pub(super) fn is_due(&self, replica: &ServerAddress) -> bool {
        self.tried.get(&place(replica)).is_none_or(|at| at.elapsed() >= REBUILD_PAUSE)
    }

    /// Starts a rebuild. A copy runs in the background; the next probe after it starts replication.
    pub(super) async fn begin(
        &mut self,
        supervisor: &Arc<Supervisor>,
        shard: &Arc<Shard>,
        replica: Claim,
        why: &str,
    ) {
        let key = place(&replica.address);
        self.tried.insert(key.clone(), Instant::now());
        match renew(supervisor, shard, replica).await {
            Ok(None) => {
                let text = format!("replica {key} was rebuilt: {why}");
                supervisor.note(shard, NoteKind::Done, &text).await;
            }
            Ok(Some(replica)) => {
                let text = format!("rebuilding replica {key} from a copy of the primary: {why}");
                supervisor.note(shard, NoteKind::Decided, &text).await;
                self.copies
                    .insert(key, tokio::spawn(copy(supervisor.clone(), shard.clone(), replica)));
            }
            Err(error) => {
                let text = format!("replica {key} is unusable: {why}; {}", error.message);
                supervisor.note(shard, NoteKind::Refused, &text).await;
            }
        }
    }
}

/// Resets a locally managed server. Returns the claim if the replica still needs a full copy.
async fn renew(
    supervisor: &Supervisor,
    shard: &Shard,
    mut replica: Claim,
) -> Result<Option<Claim>, OperationError> {
    // Discard nothing unless the primary responds.
    let has_whole_log = supervisor.member(&shard.primary).has_whole_log().await?;
    let address = replica.address.clone();
    let Some(local) = supervisor.local.get().filter(|local| local.runs(&address)) else {
        if supervisor.catalog().supervision.policy != FailoverPolicy::Auto {
            let text =
                "wiping and rebuilding it requires the auto policy: shardline shard failover auto";
            return Err(OperationError::precondition("policy", text));
        }
        return Ok(Some(replica));
    };
    // No claim protects its files, but once it is down only this process restarts it.
    replica.execute("SHUTDOWN").await?;
    local.rebuild(&address).await?;
    let mut replica = supervisor.claim(&address, &Premise::new(shard, None)).await?;
    if !has_whole_log {
        return Ok(Some(replica));
    }
    // With a new server id it accepts all events. The next probe decides who acknowledges.
    replica.follow(&shard.primary, false).await?;
    Ok(None)
}

async fn copy(supervisor: Arc<Supervisor>, shard: Arc<Shard>, mut replica: Claim) {
    let key = place(&replica.address);
    let done = async {
        empty(&mut replica).await?;
        provision(&shard.primary, replica).await
    };
    let done = tokio::select! {
        done = done => done,
        never = break_deadlocks(supervisor.member(&shard.primary)), if shard.replicas.len() == 1 => {
            match never {}
        }
    };
    let (kind, text) = match done {
        Ok(()) => (NoteKind::Done, format!("replica {key} was rebuilt from a copy of the primary")),
        Err(error) => {
            (NoteKind::Refused, format!("cannot rebuild replica {key}: {}", error.message))
        }
    };
    supervisor.note(&shard, kind, &text).await;
}

/// While a shard's only replica is rebuilt, no commit is acknowledged. A statement that waits to
/// commit keeps its metadata locks, so the dump may wait for it, and it for the dump. Killing the
/// connection ends the wait on MariaDB, and leaves the client with an unknown outcome.
async fn break_deadlocks(mut primary: Member) -> Infallible {
    loop {
        tokio::time::sleep(DEADLOCK_POLL).await;
        // The copy itself reports a primary that does not respond.
        let Ok(Some(id)) = primary.value(BLOCKING_COMMIT).await else { continue };
        tracing::warn!(
            primary = place(&primary.address),
            connection = id,
            "killing a connection whose commit waits for the replica and blocks its rebuild"
        );
        drop(primary.ask(&format!("KILL CONNECTION {id}"), ORDER_MAX).await);
    }
}
