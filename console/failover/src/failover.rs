//! Failover: replaces a dead primary during a handover recorded in the catalog. It waits for the
//! proxies, fences the old primary, chooses a replica, updates the catalog, then promotes. It can
//! be interrupted and restarted anywhere, as the catalog names a primary before it accepts writes.

use crate::{
    Supervisor, SupervisorError,
    claim::{Claim, Premise},
    group::choose,
    watch::ShardWatcher,
};
use futures_util::future::join_all;
use shardline_admin::server::place;
use shardline_model::{
    catalog::{ServerAddress, Shard},
    change::Change,
    id::Epoch,
    supervision::NoteKind,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for proxies to see the handover. One that does not is cut off when its lease expires.
const FOLLOWED_MAX: Duration = Duration::from_secs(25);
/// After this long, a proxy that renews its lease is assumed to have the catalog.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for fencing the old primary.
const FENCE_MAX: Duration = Duration::from_millis(250);

impl ShardWatcher {
    /// Promotes a replica and records the outcome in the journal.
    pub(super) async fn promote(&mut self, shard: &Arc<Shard>, since: Epoch, begun: Instant) {
        let supervisor = self.supervisor.clone();
        match self.try_promote(shard, since).await {
            Ok((primary, told)) => {
                let ms = begun.elapsed().as_millis();
                let (new, old) = (place(&primary), place(&shard.primary));
                let text =
                    format!("promoted {new} to replace {old}, {ms} ms after the failover decision");
                self.group.promoted(Instant::now(), &primary, &told);
                supervisor.note(shard, NoteKind::Done, &text).await;
            }
            Err(error) => {
                let text = format!("failover is not complete yet: {error}");
                supervisor.note(shard, NoteKind::Refused, &text).await;
                // The next probe decides whether to continue.
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
    }

    async fn try_promote(
        &mut self,
        shard: &Arc<Shard>,
        since: Epoch,
    ) -> Result<(ServerAddress, Vec<ServerAddress>), SupervisorError> {
        // After this, no proxy sends to the old primary or waits for it.
        let supervisor = self.supervisor.clone();
        supervisor.wait_for_proxies(since, FOLLOWED_MAX, CATALOG_TIMEOUT).await?;
        supervisor.forget_distant(shard).await?;
        let look = self.last().ok_or_else(|| refused("the servers have not been probed yet"))?;
        if look.distant != Supervisor::is_distant(&supervisor.catalog(), shard) {
            return Err(refused("the set of acknowledging replicas changed concurrently"));
        }
        let counted = self.group.counted(look);
        let premise = Premise::new(shard, Some(since));
        let applied = join_all(counted.iter().map(|replica| async {
            let mut claim = self.claim(replica, &premise).await?;
            let history = claim.apply_all().await?;
            Ok::<_, SupervisorError>(((replica.clone(), history), claim))
        }));
        let (applied, ()) = tokio::join!(applied, fence(&supervisor, &shard.primary, &premise));
        let (histories, mut claims): (Vec<_>, Vec<_>) =
            applied.into_iter().collect::<Result<_, _>>()?;
        let chosen = choose(&histories).map_err(SupervisorError::Refused)?;
        let change = Change::SetPrimary {
            shard: shard.id,
            since,
            from: shard.primary.clone(),
            to: chosen.clone(),
        };
        supervisor.propose(change).await?;
        let new = claims.iter_mut().find(|claim| claim.address == chosen);
        new.ok_or_else(|| refused("the chosen replica is no longer available"))?.lead().await?;
        drop(claims);
        let premise = Premise::led_by(shard, &chosen, Some(since));
        let others = shard.replicas.iter().filter(|replica| **replica != chosen);
        let told = join_all(others.map(|replica| async {
            // Skip an unreachable replica. It acknowledges nothing to the new primary.
            let mut member = supervisor.member(replica);
            member.status().await.ok()?;
            let mut claim = Claim::new(member, &premise, &supervisor.meta).await.ok()?;
            if let Err(error) = claim.follow(&chosen, true).await {
                tracing::warn!(shard = %shard.name, %error, "cannot repoint replica to the new primary yet");
            }
            Some(replica.clone())
        }));
        let told = told.await.into_iter().flatten().collect();
        supervisor.propose(Change::EndHandover { shard: shard.id, since }).await?;
        Ok((chosen, told))
    }
}

/// Makes the old primary read-only if it is reachable. Safety does not depend on this: no replica
/// receives from it, so none of its commits can be acknowledged.
async fn fence(supervisor: &Supervisor, old: &ServerAddress, premise: &Premise) {
    let told = async {
        let mut old = supervisor.claim(old, premise).await?;
        old.kill_clients().await?;
        Ok::<_, SupervisorError>(old.refuse_writes().await?)
    };
    match tokio::time::timeout(FENCE_MAX, told).await {
        Ok(Ok(())) => tracing::info!("the old primary is read-only"),
        Ok(Err(error)) => tracing::info!(%error, "cannot fence the old primary"),
        Err(_) => tracing::info!("timed out fencing the old primary"),
    }
}

fn refused(text: &str) -> SupervisorError {
    SupervisorError::Refused(text.to_owned())
}
