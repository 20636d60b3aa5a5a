//! Replaces a dead primary, in a handover that stands in the catalog: proxies first, then the old
//! server, then the choice, the catalog, the new server. It may be broken off anywhere and begun
//! again: the catalog says who the primary is before its server takes a write.

use crate::{
    Supervisor, SupervisorError,
    claim::{Claim, Premise},
    group::choose,
    watch::Watch,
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

/// A proxy that does not follow is cut off when its lease ends.
const FOLLOWED_MAX: Duration = Duration::from_secs(25);
/// A proxy that renews its lease has the catalog by then.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the old primary may take to be told.
const FENCE_MAX: Duration = Duration::from_millis(250);

impl Watch {
    /// A replica takes the primary's place.
    pub(super) async fn promote(&mut self, shard: &Arc<Shard>, since: Epoch, begun: Instant) {
        let supervisor = self.supervisor.clone();
        match self.try_promote(shard, since).await {
            Ok((primary, told)) => {
                let ms = begun.elapsed().as_millis();
                let (new, old) = (place(&primary), place(&shard.primary));
                let text =
                    format!("{new} has taken the place of {old}, {ms} ms after the decision");
                self.group.promoted(Instant::now(), &primary, &told);
                supervisor.note(shard, NoteKind::Done, &text).await;
            }
            Err(error) => {
                let text = format!("the failover is not done yet: {error}");
                supervisor.note(shard, NoteKind::Refused, &text).await;
                // The next look says whether it can go on.
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
    }

    async fn try_promote(
        &mut self,
        shard: &Arc<Shard>,
        since: Epoch,
    ) -> Result<(ServerAddress, Vec<ServerAddress>), SupervisorError> {
        // From here on no proxy sends anything to the old primary, and none waits for it.
        let supervisor = self.supervisor.clone();
        supervisor.followed(since, FOLLOWED_MAX, PATIENCE).await?;
        supervisor.forget_distant(shard).await?;
        let look = self.last().ok_or_else(|| refused("nobody has looked"))?;
        if look.distant != Supervisor::is_distant(&supervisor.catalog(), shard) {
            return Err(refused("who acknowledges has changed meanwhile"));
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
        new.ok_or_else(|| refused("the chosen replica is gone"))?.lead().await?;
        drop(claims);
        let premise = Premise::led_by(shard, &chosen, Some(since));
        let others = shard.replicas.iter().filter(|replica| **replica != chosen);
        let told = join_all(others.map(|replica| async {
            // Who does not answer is told nothing, and acknowledges nothing to the new primary.
            let mut member = supervisor.member(replica);
            member.status().await.ok()?;
            let mut claim = Claim::new(member, &premise, &supervisor.meta).await.ok()?;
            if let Err(error) = claim.follow(&chosen, true).await {
                tracing::warn!(shard = %shard.name, %error, "a replica does not follow yet");
            }
            Some(replica.clone())
        }));
        let told = told.await.into_iter().flatten().collect();
        supervisor.propose(Change::EndHandover { shard: shard.id, since }).await?;
        Ok((chosen, told))
    }
}

/// The old primary takes no writes any more, where it can be told. That nothing is acknowledged there
/// does not depend on it: no replica listens to it.
async fn fence(supervisor: &Supervisor, old: &ServerAddress, premise: &Premise) {
    let told = async {
        let mut old = supervisor.claim(old, premise).await?;
        old.end_clients().await?;
        Ok::<_, SupervisorError>(old.refuse_writes().await?)
    };
    match tokio::time::timeout(FENCE_MAX, told).await {
        Ok(Ok(())) => tracing::info!("the old primary is read-only"),
        Ok(Err(error)) => tracing::info!(%error, "the old primary cannot be told"),
        Err(_) => tracing::info!("the old primary does not answer"),
    }
}

fn refused(text: &str) -> SupervisorError {
    SupervisorError::Refused(text.to_owned())
}
