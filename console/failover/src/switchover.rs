//! Replaces a primary that lives, because somebody wants it: new statements wait in the proxies,
//! what runs may end, and the shard moves on in a fraction of a second. Nothing that commits by
//! itself fails; a transaction that stays open is rolled back with 1213.

use crate::{
    Supervisor, SupervisorError,
    claim::{Claim, Premise},
    gtid::History,
    member::Member,
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use shardline_admin::server::place;
use shardline_model::{
    catalog::{ServerAddress, Shard},
    change::Change,
    id::{Epoch, ShardId},
    supervision::{HandoverKind, NoteKind},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// How far behind the new primary may be before anybody is made to wait.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// How long proxies may take to hold statements back.
const FOLLOWED_MAX: Duration = Duration::from_millis(2_000);
/// How long what runs may take to end.
const DRAIN_MAX: Duration = Duration::from_millis(250);
/// How long the old primary may take to stop writing.
const LOCK_MAX: Duration = Duration::from_millis(1_500);
const PAUSE: Duration = Duration::from_millis(2);
/// How often a switchover is tried that a server could not make, and the pause between: clients go on in it.
const ATTEMPTS: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(500);
/// A server looks at its transactions anew only when nobody has asked for 100 ms.
const TRANSACTIONS_PAUSE: Duration = Duration::from_millis(105);
/// Statements of clients that run.
const RUNNING: &str = "SELECT id FROM information_schema.processlist \
     WHERE user LIKE 'shardline-%' AND command <> 'Sleep' LIMIT 1";
/// Their open transactions in which none does.
const IDLE: &str = "SELECT p.id FROM information_schema.processlist p JOIN \
     information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id \
     WHERE p.user LIKE 'shardline-%' AND p.command = 'Sleep'";

/// What a switchover came to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct Switched {
    /// The shard.
    pub shard: String,
    /// The primary before.
    pub from: String,
    /// The primary now.
    pub to: String,
    /// For how long statements on the shard waited, in milliseconds.
    pub pause_ms: u64,
}

impl Supervisor {
    /// Makes a replica of a shard its primary: the one at `wanted`, or one that has everything. What a server
    /// cannot do in time, since statements there do not end, is tried again.
    ///
    /// # Errors
    /// Why not; the primary is then as it was.
    pub async fn switchover(
        &self,
        id: ShardId,
        wanted: Option<&str>,
    ) -> Result<Switched, SupervisorError> {
        let mut attempts = 1;
        loop {
            match self.switch_over_once(id, wanted).await {
                Err(SupervisorError::Member(error)) if attempts < ATTEMPTS => {
                    tracing::info!(%error, "a switchover is tried again");
                    attempts += 1;
                    tokio::time::sleep(ATTEMPT_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    async fn switch_over_once(
        &self,
        id: ShardId,
        wanted: Option<&str>,
    ) -> Result<Switched, SupervisorError> {
        let shard = self.catalog().shards.get(&id).cloned();
        let shard = shard.ok_or_else(|| refused("the shard is not there"))?;
        self.forget_distant(&shard).await?;
        let (mut old, mut new) = self.sides(&shard, wanted).await?;
        wait_for(&mut new, &old.status().await?.history, CATCH_UP_MAX).await?;
        let (primary, kind) = (shard.primary.clone(), HandoverKind::Switchover);
        let begun = Instant::now();
        let since = self.propose(Change::BeginHandover { shard: id, primary, kind }).await?.epoch;
        let to = new.address.clone();
        let mut old = match self.switch(&shard, since, (old, new)).await {
            Ok(old) => old,
            Err(error) => {
                self.give_up(&shard, since, &error).await;
                return Err(error);
            }
        };
        let switched = Switched {
            shard: shard.name.clone(),
            from: place(&shard.primary),
            to: place(&to),
            pause_ms: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
        };
        if let Err(error) = leave(&mut old, &to).await {
            tracing::warn!(shard = %shard.name, %error, "the old primary does not follow yet");
        }
        let Switched { from, to, pause_ms, .. } = &switched;
        let text = format!("{to} has taken the place of {from}, as was asked; pause {pause_ms} ms");
        self.note(&shard, NoteKind::Done, &text).await;
        Ok(switched)
    }

    /// Both servers, of which the new one follows the old one.
    async fn sides(
        &self,
        shard: &Shard,
        wanted: Option<&str>,
    ) -> Result<(Member, Member), SupervisorError> {
        let source = place(&shard.primary);
        let is_wanted = |address: &ServerAddress| match wanted {
            None => true,
            Some(wanted) => is_called(address, wanted),
        };
        let mut reasons = Vec::new();
        for replica in shard.replicas.iter().filter(|replica| is_wanted(replica)) {
            let mut member = self.member(replica);
            match member.status().await {
                Ok(status) if status.follows(&source) => {
                    return Ok((self.member(&shard.primary), member));
                }
                Ok(_) => reasons.push(format!("{} does not follow the primary", place(replica))),
                Err(error) => reasons.push(error.to_string()),
            }
        }
        let reason = match (reasons.is_empty(), wanted) {
            (false, _) => reasons.join("; "),
            (true, Some(wanted)) => format!("shard {} has no replica {wanted}", shard.name),
            (true, None) => format!("shard {} has no replicas", shard.name),
        };
        Err(SupervisorError::Refused(reason))
    }

    /// The old primary, which is locked until its claim ends.
    async fn switch(
        &self,
        shard: &Arc<Shard>,
        since: Epoch,
        (old, new): (Member, Member),
    ) -> Result<Claim, SupervisorError> {
        let premise = Premise::new(shard, Some(since));
        let (mut old, mut new, ()) = tokio::try_join!(
            Claim::new(old, &premise, &self.meta),
            Claim::new(new, &premise, &self.meta),
            self.followed(since, FOLLOWED_MAX, FOLLOWED_MAX),
        )?;
        if !new.status().await?.follows(&place(&shard.primary)) {
            return Err(new.error("it does not follow the primary any more").into());
        }
        drain(&mut old).await?;
        old.order("SET SESSION lock_wait_timeout = 1").await?;
        let locked = old.order("FLUSH TABLES WITH READ LOCK");
        let late = || refused("statements on the shard do not end: see SHOW PROCESSLIST");
        tokio::time::timeout(LOCK_MAX, locked).await.map_err(|_| late())??;
        // Nothing is written any more, as long as this connection lives.
        let all = old.status().await?.history;
        wait_for(&mut new, &all, LOCK_MAX).await?;
        old.order("DO 0").await?;
        let (from, to) = (shard.primary.clone(), new.address.clone());
        self.propose(Change::SetPrimary { shard: shard.id, since, from, to }).await?;
        // What fails from here on is set right by whoever watches.
        if let Err(error) = self.hand_over(shard, since, &mut old, &mut new).await {
            tracing::warn!(shard = %shard.name, %error, "a switchover is finished by the supervisor");
        }
        Ok(old)
    }

    /// The old primary is locked until nobody listens to it who could acknowledge something, and
    /// nobody is left who could write there.
    async fn hand_over(
        &self,
        shard: &Shard,
        since: Epoch,
        old: &mut Claim,
        new: &mut Claim,
    ) -> Result<(), SupervisorError> {
        new.lead().await?;
        let others = shard.replicas.iter().filter(|replica| **replica != new.address);
        let premise = Premise::led_by(shard, &new.address, Some(since));
        let followed = join_all(others.map(|replica| async {
            let mut claim = self.claim(replica, &premise).await?;
            Ok::<_, SupervisorError>(claim.follow(&new.address, true).await?)
        }));
        let acknowledged = followed.await.iter().any(Result::is_ok);
        if !acknowledged {
            leave(old, &new.address).await?;
        }
        self.propose(Change::EndHandover { shard: shard.id, since }).await?;
        Ok(())
    }

    async fn give_up(&self, shard: &Shard, since: Epoch, error: &SupervisorError) {
        if let Err(error) = self.propose(Change::EndHandover { shard: shard.id, since }).await {
            tracing::warn!(shard = %shard.name, %error, "a handover does not end");
        }
        let text = format!("no switchover: {error}");
        self.note(shard, NoteKind::Refused, &text).await;
    }
}

/// The old primary gives up its lock, and becomes a replica; it may be one already.
async fn leave(old: &mut Claim, new: &ServerAddress) -> Result<(), SupervisorError> {
    if old.status().await?.follows(&place(new)) {
        return Ok(());
    }
    old.end_clients().await?;
    old.refuse_writes().await?;
    // Whoever came in between waits for the lock, and may be free to write all the same.
    old.end_clients().await?;
    old.order("UNLOCK TABLES").await?;
    Ok(old.follow(new, true).await?)
}

/// Whether a server is meant by `host:port`, its port, or its socket's name (`s1-r1`).
pub fn is_called(address: &ServerAddress, name: &str) -> bool {
    let of_socket = || {
        let socket = std::path::Path::new(address.socket.as_deref()?);
        Some(socket.file_stem()?.to_string_lossy().into_owned())
    };
    place(address) == name
        || address.port.to_string() == name
        || of_socket().as_deref() == Some(name)
}

/// Waits until a replica has applied all of that.
async fn wait_for(
    member: &mut Member,
    all: &History,
    limit: Duration,
) -> Result<(), SupervisorError> {
    let deadline = Instant::now() + limit;
    loop {
        let status = member.status().await?;
        let Some(missing) = all.missing_in(&status.history) else { return Ok(()) };
        if Instant::now() >= deadline {
            let (place, seconds) = (place(&member.address), limit.as_secs_f32());
            return Err(SupervisorError::Refused(format!(
                "{place} has not applied {missing} within {seconds:.1} s: it is too far behind"
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until nothing runs, for a while: what stays is cut off.
async fn drain(old: &mut Claim) -> Result<(), SupervisorError> {
    let deadline = Instant::now() + DRAIN_MAX;
    while Instant::now() < deadline {
        let pause = if old.is_busy(RUNNING).await? {
            PAUSE
        } else if old.is_busy(IDLE).await? || old.is_busy(RUNNING).await? {
            TRANSACTIONS_PAUSE
        } else {
            return Ok(());
        };
        tokio::time::sleep_until(deadline.min(Instant::now() + pause).into()).await;
    }
    // Statements may wait for their rows, and would keep everybody from the lock.
    for id in old.texts(IDLE).await?.concat() {
        // It may have ended by itself.
        drop(old.order(&format!("KILL CONNECTION {id}")).await);
    }
    Ok(())
}

fn refused(text: &str) -> SupervisorError {
    SupervisorError::Refused(text.to_owned())
}
