//! Makes a replica anew that is broken, or has something that nobody acknowledged.

use crate::{
    Supervisor,
    claim::{Claim, Premise},
    provision::{empty, provision},
};
use shardline_admin::{error::OperationError, server::place};
use shardline_model::{
    catalog::{ServerAddress, Shard},
    supervision::{FailoverPolicy, NoteKind},
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// A replica that could not be made anew is left alone for so long.
const REBUILD_PAUSE: Duration = Duration::from_secs(10);

/// Those of one shard, by their places.
#[derive(Default)]
pub(super) struct Rebuilds {
    tried: BTreeMap<String, Instant>,
    copies: BTreeMap<String, JoinHandle<()>>,
}

impl Rebuilds {
    /// Whether a replica is getting a copy: it is told nothing else meanwhile.
    pub(super) fn is_busy(&self, replica: &ServerAddress) -> bool {
        self.copies.get(&place(replica)).is_some_and(|copy| !copy.is_finished())
    }

    /// Whether it has been left alone for long enough.
    pub(super) fn is_due(&self, replica: &ServerAddress) -> bool {
        self.tried.get(&place(replica)).is_none_or(|at| at.elapsed() >= REBUILD_PAUSE)
    }

    /// A copy goes on after this, however long it takes; the next look after it makes the server a replica.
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
                let text = format!("replica {key} was made anew: {why}");
                supervisor.note(shard, NoteKind::Done, &text).await;
            }
            Ok(Some(replica)) => {
                let text = format!("replica {key} is to get a copy of the primary: {why}");
                supervisor.note(shard, NoteKind::Decided, &text).await;
                self.copies
                    .insert(key, tokio::spawn(copy(supervisor.clone(), shard.clone(), replica)));
            }
            Err(error) => {
                let text = format!("replica {key} is of no use: {why}; {}", error.message);
                supervisor.note(shard, NoteKind::Refused, &text).await;
            }
        }
    }
}

/// Gives a server that this process runs a new folder. The server again, if the primary's log is not enough for it.
async fn renew(
    supervisor: &Supervisor,
    shard: &Shard,
    mut replica: Claim,
) -> Result<Option<Claim>, OperationError> {
    // Nothing is thrown away unless the primary answers.
    let has_whole_log = supervisor.member(&shard.primary).has_whole_log().await?;
    let address = replica.address.clone();
    let Some(local) = supervisor.local.get().filter(|local| local.runs(&address)) else {
        if supervisor.catalog().supervision.policy != FailoverPolicy::Auto {
            let text = "it is emptied and gets a copy when the policy is auto: shardline shard failover auto";
            return Err(OperationError::precondition("policy", text));
        }
        return Ok(Some(replica));
    };
    // No claim guards its files. Once it is down nobody but this process brings it back.
    replica.order("SHUTDOWN").await?;
    local.rebuild(&address).await?;
    let mut replica = supervisor.claim(&address, &Premise::new(shard, None)).await?;
    if !has_whole_log {
        return Ok(Some(replica));
    }
    // It has a new number, and so takes all that there is. The next look says who is to acknowledge.
    replica.follow(&shard.primary, false).await?;
    Ok(None)
}

async fn copy(supervisor: Arc<Supervisor>, shard: Arc<Shard>, mut replica: Claim) {
    let key = place(&replica.address);
    let done = async {
        empty(&mut replica).await?;
        provision(&shard.primary, replica).await
    };
    let (kind, text) = match done.await {
        Ok(()) => {
            (NoteKind::Done, format!("replica {key} was made anew: it has a copy of the primary"))
        }
        Err(error) => (NoteKind::Refused, format!("replica {key} gets no copy: {}", error.message)),
    };
    supervisor.note(&shard, kind, &text).await;
}
