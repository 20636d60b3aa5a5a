//! Switchover: replaces a healthy primary on request, in under a second. Proxies hold new
//! statements while running ones finish. No autocommit statement fails; a transaction that stays
//! open is rolled back with error 1213.

use crate::{
    Supervisor, SupervisorError,
    claim::{Claim, Premise},
    defects,
    gtid::GtidHistory,
    member::Member,
    record::{GroupRecord, Promotion},
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use shardline_admin::server::place;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    differing_replicas::differs,
    id::{Epoch, ShardId},
    sql::kill_connection,
    supervision::{HandoverKind, NoteKind},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for the new primary to catch up before clients are paused.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// Timeout for proxies to start holding statements.
const FOLLOWED_MAX: Duration = Duration::from_millis(2_000);
/// Timeout for running statements to finish.
const DRAIN_MAX: Duration = Duration::from_millis(250);
/// Timeout for the old primary to stop writing.
const LOCK_MAX: Duration = Duration::from_millis(1_500);
const PAUSE: Duration = Duration::from_millis(2);
/// Attempts after a server-side failure, and the delay between them, in which clients resume.
const ATTEMPTS: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(500);
/// InnoDB refreshes `innodb_trx` only after it has not been read for 100 ms.
const TRANSACTIONS_PAUSE: Duration = Duration::from_millis(105);
/// Finds a running client statement.
const RUNNING: &str = "SELECT id FROM information_schema.processlist \
     WHERE user LIKE 'shardline-%' AND command <> 'Sleep' LIMIT 1";
/// Lists the client connections that are idle in an open transaction.
const IDLE: &str = "SELECT p.id FROM information_schema.processlist p JOIN \
     information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id \
     WHERE p.user LIKE 'shardline-%' AND p.command = 'Sleep'";

/// The result of a switchover.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
#[serde(rename = "Switched")]
pub struct SwitchoverResult {
    /// Shard name.
    pub shard: String,
    /// Address of the old primary.
    pub from: String,
    /// Address of the new primary.
    pub to: String,
    /// How long statements on the shard were paused, in milliseconds.
    pub pause_ms: u64,
    /// The acknowledged commits that a forced switchover may lose. Empty if it loses none.
    pub may_lose: Vec<String>,
}

impl Supervisor {
    /// Promotes the replica `wanted`, or any replica that is replicating. Retries after server-side
    /// failures, such as statements that do not finish in time.
    ///
    /// # Errors
    /// The switchover fails; the primary is then unchanged.
    pub async fn switchover(
        &self,
        id: ShardId,
        wanted: Option<&str>,
    ) -> Result<SwitchoverResult, SupervisorError> {
        let mut attempts = 1;
        loop {
            match self.switch_over_once(id, wanted).await {
                Err(SupervisorError::Member(error)) if attempts < ATTEMPTS => {
                    tracing::info!(%error, "retrying switchover");
                    attempts += 1;
                    tokio::time::sleep(ATTEMPT_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// Returns what [`Self::switchover`] would do.
    ///
    /// # Errors
    /// The primary does not serve, or no such replica follows it.
    pub async fn preview_switchover(
        &self,
        shard: &Shard,
        wanted: Option<&str>,
    ) -> Result<SwitchoverResult, SupervisorError> {
        let (old, new) = self.sides(shard, wanted).await?;
        let (from, to) = (place(&old.address), place(&new.address));
        Ok(SwitchoverResult { shard: shard.name.clone(), from, to, ..SwitchoverResult::default() })
    }

    /// Returns the shard's record, if its primary responds and has lost nothing.
    async fn require_serving(
        &self,
        shard: &Shard,
        primary: &mut Member,
    ) -> Result<GroupRecord, SupervisorError> {
        const REMEDY: &str =
            "if the primary is lost for good, use --force with `shardline shard switchover`";
        let record = GroupRecord::of(&self.catalog(), shard);
        let status = primary.status().await;
        let status =
            status.map_err(|error| primary.error(format!("{}; {REMEDY}", error.reason)))?;
        if record.may_serve(&status) {
            return Ok(record);
        }
        let problem = record.problem().unwrap_or_else(|| "the primary has restarted".to_owned());
        Err(SupervisorError::Refused(format!("{problem}; {REMEDY}")))
    }

    async fn switch_over_once(
        &self,
        id: ShardId,
        wanted: Option<&str>,
    ) -> Result<SwitchoverResult, SupervisorError> {
        let shard = self.catalog().shards.get(&id).cloned();
        let shard = shard.ok_or_else(|| refused("the shard does not exist"))?;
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
        let switched = SwitchoverResult {
            shard: shard.name.clone(),
            from: place(&shard.primary),
            to: place(&to),
            pause_ms: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
            may_lose: Vec::new(),
        };
        if let Err(error) = leave(&mut old, &to).await {
            tracing::warn!(shard = %shard.name, %error, "cannot make the old primary a replica yet");
        }
        let SwitchoverResult { from, to, pause_ms, .. } = &switched;
        let text = format!(
            "promoted {to} to replace {from} in a planned switchover; paused for {pause_ms} ms"
        );
        self.note(&shard, NoteKind::Done, &text).await;
        Ok(switched)
    }

    /// Returns the current primary and a matching replica that replicates from it.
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
        let mut primary = self.member(&shard.primary);
        let record = self.require_serving(shard, &mut primary).await?;
        let status = primary.status().await?;
        if let Some(name) = primary.unlogged_database(&status, &self.catalog()).await {
            return Err(SupervisorError::Refused(format!(
                "{source} does not log database {name}, so its replicas may lack rows; restart it \
                 without binlog_do_db and binlog_ignore_db, and add the replicas again"
            )));
        }
        let mut reasons = Vec::new();
        let mut replicas = Vec::from_iter(shard.replicas.iter().filter(|it| is_wanted(it)));
        replicas.sort_by_key(|it| !record.server(&place(it)).is_trusted);
        for replica in replicas {
            let mut member = self.member(replica);
            match member.status_within(crate::member::LOOK_MAX).await {
                Ok(_) if wanted.is_none() && differs(&self.catalog(), shard, &place(replica)) => {
                    let finding = defects::difference(&place(replica));
                    reasons.push(format!("{finding}; check again, or name it with --to"));
                }
                Ok(status) if status.is_filtered() => {
                    reasons.push(format!(
                        "{} has a replication filter or lacks log_slave_updates",
                        place(replica)
                    ));
                }
                Ok(status)
                    if status.follows(&source) && record.server(&place(replica)).fork.is_none() =>
                {
                    if let Some(table) =
                        lost_table(&mut primary, &mut member, &self.catalog()).await?
                    {
                        reasons.push(format!(
                            "{} has lost table {table}; replace that replica",
                            place(replica)
                        ));
                        continue;
                    }
                    match member.unlogged_database(&status, &self.catalog()).await {
                        None => return Ok((primary, member)),
                        Some(name) => {
                            reasons.push(format!("{} does not log database {name}", place(replica)))
                        }
                    }
                }
                Ok(_) => {
                    reasons.push(format!("{} is not replicating from the primary", place(replica)))
                }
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

    /// Performs the switch. Returns the old primary, which stays locked until its claim ends.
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
            self.wait_for_proxies(since, FOLLOWED_MAX, FOLLOWED_MAX),
        )?;
        if !new.status().await?.follows(&place(&shard.primary)) {
            return Err(new.error("no longer replicating from the primary").into());
        }
        let record = self.require_serving(shard, &mut old).await?;
        if record.server(&place(&new.address)).fork.is_some() {
            return Err(new.error("it lacks changes or has diverged, and will be rebuilt").into());
        }
        drain(&mut old).await?;
        old.execute("SET SESSION lock_wait_timeout = 1").await?;
        let locked = old.execute("FLUSH TABLES WITH READ LOCK");
        let late =
            || refused("statements on the shard did not finish in time; see SHOW PROCESSLIST");
        tokio::time::timeout(LOCK_MAX, locked).await.map_err(|_| late())??;
        // The lock blocks all writes for as long as this connection lives.
        let all = old.status().await?.history;
        wait_for(&mut new, &all, LOCK_MAX).await?;
        new.log_empty_transactions(|status| status.history.contains(&all)).await?;
        old.execute("DO 0").await?;
        let followers = record.servers.iter().filter(|(_, server)| server.is_consistent());
        let promotion = Promotion {
            primary: place(&new.address),
            instance: new.status().await?.instance,
            position: all,
            followers: followers.map(|(name, _)| name.clone()).collect(),
        };
        self.set_primary(shard, since, &new.address, &promotion).await?;
        // The supervisor repairs any failure from here on.
        if let Err(error) = self.hand_over(shard, since, &promotion, &mut old, &mut new).await {
            tracing::warn!(shard = %shard.name, %error, "switchover incomplete; the supervisor will finish it");
        }
        Ok(old)
    }

    /// Promotes `new` and repoints the replicas. The old primary stays locked until no replica can
    /// acknowledge its commits and no client can write to it.
    async fn hand_over(
        &self,
        shard: &Shard,
        since: Epoch,
        promotion: &Promotion,
        old: &mut Claim,
        new: &mut Claim,
    ) -> Result<(), SupervisorError> {
        new.lead().await?;
        let others = shard.replicas.iter().filter(|replica| {
            **replica != new.address && promotion.followers.contains(&place(replica))
        });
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

    pub(super) async fn give_up(&self, shard: &Shard, since: Epoch, error: &SupervisorError) {
        if let Err(error) = self.propose(Change::EndHandover { shard: shard.id, since }).await {
            tracing::warn!(shard = %shard.name, %error, "cannot end the handover");
        }
        let text = format!("switchover failed: {error}");
        self.note(shard, NoteKind::Refused, &text).await;
    }
}

/// A table that the primary has, and that the replica lacks even after it has caught up.
async fn lost_table(
    primary: &mut Member,
    replica: &mut Member,
    catalog: &Catalog,
) -> Result<Option<String>, SupervisorError> {
    let all = primary.table_names(catalog).await?;
    if all.missing_in(&replica.table_names(catalog).await?, catalog).is_none() {
        return Ok(None);
    }
    wait_for(replica, &primary.status().await?.history, CATCH_UP_MAX).await?;
    Ok(primary
        .table_names(catalog)
        .await?
        .missing_in(&replica.table_names(catalog).await?, catalog))
}

/// Unlocks the old primary and makes it a replica, unless it already is one.
async fn leave(old: &mut Claim, new: &ServerAddress) -> Result<(), SupervisorError> {
    if old.status().await?.follows(&place(new)) {
        return Ok(());
    }
    old.fence().await?;
    old.execute("UNLOCK TABLES").await?;
    Ok(old.follow(new, true).await?)
}

/// Whether `name` is the server's `host:port`, its port, or its socket name (`s1-r1`).
pub fn is_called(address: &ServerAddress, name: &str) -> bool {
    let of_socket = || {
        let socket = std::path::Path::new(address.socket.as_deref()?);
        Some(socket.file_stem()?.to_string_lossy().into_owned())
    };
    place(address) == name
        || address.port.to_string() == name
        || of_socket().as_deref() == Some(name)
}

/// Waits until a replica has applied every transaction in `all`.
async fn wait_for(
    member: &mut Member,
    all: &GtidHistory,
    limit: Duration,
) -> Result<(), SupervisorError> {
    let deadline = Instant::now() + limit;
    loop {
        let applied = member.status().await?.history.with(&member.passed_transactions().await?);
        let Some(missing) = all.missing_in(&applied) else { return Ok(()) };
        if Instant::now() >= deadline {
            let (place, seconds) = (place(&member.address), limit.as_secs_f32());
            return Err(SupervisorError::Refused(format!(
                "{place} is lagging: it did not apply {missing} within {seconds:.1} s"
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits briefly for clients to finish, then kills connections that are idle in a transaction.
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
    // Statements blocked on their row locks would keep us from getting the read lock.
    for id in old.texts(IDLE).await?.concat() {
        // The connection may have closed already.
        drop(old.execute(&kill_connection(id)).await);
    }
    Ok(())
}

fn refused(text: &str) -> SupervisorError {
    SupervisorError::Refused(text.to_owned())
}
