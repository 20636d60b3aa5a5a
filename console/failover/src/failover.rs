//! Failover: replaces a dead primary during a handover recorded in the catalog. It waits for the
//! proxies, fences the old primary, chooses a replica, updates the catalog, then promotes. It can
//! be interrupted and restarted anywhere, as the catalog names a primary before it accepts writes.

use crate::{
    Supervisor, SupervisorError,
    candidates::{Candidate, choose},
    claim::{Claim, Premise},
    defects,
    record::Promotion,
    sequences,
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
pub(super) const FOLLOWED_MAX: Duration = Duration::from_secs(25);
/// After this long, a proxy that renews its lease is assumed to have the catalog.
pub(super) const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for fencing the old primary.
const FENCE_MAX: Duration = Duration::from_millis(250);

impl ShardWatcher {
    /// Promotes a replica and records the outcome in the journal.
    pub(super) async fn promote(&mut self, shard: &Arc<Shard>, since: Epoch, begun: Instant) {
        let supervisor = self.supervisor.clone();
        match self.try_promote(shard, since).await {
            Ok(new) => {
                let ms = begun.elapsed().as_millis();
                let old = place(&shard.primary);
                let text =
                    format!("promoted {new} to replace {old}, {ms} ms after the failover decision");
                self.group.promoted(Instant::now());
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
    ) -> Result<String, SupervisorError> {
        // After this, no proxy sends to the old primary or waits for it.
        let supervisor = self.supervisor.clone();
        supervisor.wait_for_proxies(since, FOLLOWED_MAX, CATALOG_TIMEOUT).await?;
        supervisor.forget_distant(shard).await?;
        let look = self.last().ok_or_else(|| refused("the servers have not been probed yet"))?;
        if look.distant != Supervisor::is_distant(&supervisor.catalog(), shard) {
            return Err(refused("the set of acknowledging replicas changed concurrently"));
        }
        let (counted, premise) = (self.group.counted(look), Premise::new(shard, Some(since)));
        let applied = join_all(counted.iter().map(|replica| async {
            let mut claim = self.claim(replica, &premise).await?;
            claim.drain().await?;
            let candidate = Candidate::new(place(replica), claim.status().await?);
            let tables = claim.table_names(&supervisor.catalog()).await?;
            Ok::<_, SupervisorError>((candidate, claim, tables))
        }));
        let (applied, ()) = tokio::join!(applied, fence(&supervisor, &shard.primary, &premise));
        let (mut candidates, claims, tables): (Vec<_>, Vec<_>, Vec<_>) =
            applied.into_iter().collect::<Result<_, _>>()?;
        defects::mark(&mut candidates, &tables, &supervisor.catalog(), shard);
        let chosen = choose(&Vec::from_iter(&candidates)).map_err(SupervisorError::Refused)?;
        let promotion = chosen.promotion(self.group.record(), &candidates);
        let sequences = sequences::names(&supervisor.catalog(), shard.id);
        supervisor.install_primary(shard, since, &promotion, claims, &sequences).await?;
        Ok(promotion.primary)
    }
}

impl Supervisor {
    /// Names the new primary in the catalog, together with the history that its term starts from.
    pub(super) async fn set_primary(
        &self,
        shard: &Shard,
        since: Epoch,
        to: &ServerAddress,
        promotion: &Promotion,
    ) -> Result<(), SupervisorError> {
        if *to == shard.primary {
            return self.update_record(shard, |record| record.begin_term(promotion.clone())).await;
        }
        self.update_record(shard, |record| record.promotion = Some(promotion.clone())).await?;
        let (from, to) = (shard.primary.clone(), to.clone());
        self.propose(Change::SetPrimary { shard: shard.id, since, from, to }).await.map(drop)
    }

    /// Promotes one of the claimed servers, repoints its followers and ends the handover. The next
    /// probe decides about the other servers. The `sequences` skip their cached values.
    pub(super) async fn install_primary(
        &self,
        shard: &Shard,
        since: Epoch,
        promotion: &Promotion,
        mut claims: Vec<Claim>,
        sequences: &[String],
    ) -> Result<(), SupervisorError> {
        let new = claims.iter_mut().find(|claim| place(&claim.address) == promotion.primary);
        let new = new.ok_or_else(|| refused("the chosen replica is no longer available"))?;
        let primary = new.address.clone();
        // It fails if the server has restarted since its history was read.
        new.execute("DO 0").await?;
        self.set_primary(shard, since, &primary, promotion).await?;
        self.advance_sequences(shard, new, sequences).await;
        new.lead().await?;

        claims.retain(|claim| promotion.followers.contains(&place(&claim.address)));
        let followed = join_all(claims.iter_mut().map(|claim| claim.follow(&primary, true))).await;
        for error in followed.into_iter().filter_map(Result::err) {
            tracing::warn!(shard = %shard.name, %error, "cannot repoint replica to the new primary yet");
        }
        let ended = self.propose(Change::EndHandover { shard: shard.id, since }).await;
        // The leading supervisor ends a slow switchover itself, once its new primary serves.
        if ended.is_err()
            && Premise::led_by(shard, &primary, None).confirm(&self.meta).await.is_ok()
        {
            return Ok(());
        }
        ended.map(drop)
    }
}

/// Makes the old primary read-only if it is reachable. Safety does not depend on this: no replica
/// receives from it, so none of its commits can be acknowledged.
pub(super) async fn fence(supervisor: &Supervisor, old: &ServerAddress, premise: &Premise) {
    let told = async {
        let mut old = supervisor.claim(old, premise).await?;
        Ok::<_, SupervisorError>(old.fence().await?)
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
