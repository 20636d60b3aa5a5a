//! Watches one shard: looks at its servers, steps the judgement, and does what it says.

use super::{
    Part, Supervisor,
    group::{Command, Group, Rules},
    look::{Look, place},
    member::Member,
    provision::{empty, provision},
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    id::ShardId,
    supervision::{FailoverPolicy, HandoverKind, NoteKind},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

/// Between two looks.
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// Who has not looked for so long has missed something.
const BLIND_MAX: Duration = Duration::from_secs(5);
/// A replica that could not be made anew is left alone for so long.
const REBUILD_PAUSE: Duration = Duration::from_secs(10);

/// What a server is that gets a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Before {
    /// One that has nothing.
    New,
    /// One that others run: what it has is taken from it.
    Emptied,
}

/// One shard under watch.
pub(super) struct Watch {
    pub(super) supervisor: Arc<Supervisor>,
    shard: ShardId,
    pub(super) group: Group,
    /// The primary first.
    pub(super) members: Vec<Member>,
    last: Option<Look>,
    rebuilt: BTreeMap<String, Instant>,
    /// Replicas that get all that the primary has: nobody else tells them anything.
    provisioned: Arc<Mutex<BTreeSet<String>>>,
}

impl Watch {
    pub(super) fn new(supervisor: Arc<Supervisor>, shard: ShardId) -> Self {
        let group = Group::new(Rules::default());
        Watch {
            supervisor,
            shard,
            group,
            members: Vec::new(),
            last: None,
            rebuilt: BTreeMap::new(),
            provisioned: Arc::default(),
        }
    }

    /// Watches until it is told to stop.
    pub(super) async fn run(mut self, stop: Shutdown) {
        let mut looked = Instant::now();
        loop {
            let turn = async {
                let is_seeing = looked.elapsed() < BLIND_MAX;
                if !is_seeing || self.supervisor.part() == Part::None {
                    // Things have happened that we have not seen.
                    self.group = Group::new(Rules::default());
                }
                match self.supervisor.part() {
                    Part::Leader => self.tick(None).await,
                    Part::Understudy => self.observe().await,
                    Part::None => {}
                }
                looked = Instant::now();
                tokio::time::sleep(LOOK_PAUSE).await;
            };
            if stop.or(turn).await.is_none() {
                return;
            }
        }
    }

    /// One look, so that this process knows the servers if it has to lead.
    async fn observe(&mut self) {
        let catalog = self.supervisor.catalog();
        let Some(shard) = catalog.shards.get(&self.shard).cloned() else { return };
        let look = self.look(&catalog, &shard).await;
        self.group.remember(Instant::now(), &look);
    }

    /// One look, and what follows.
    pub(super) async fn tick(&mut self, policy: Option<FailoverPolicy>) {
        let catalog = self.supervisor.catalog();
        let Some(shard) = catalog.shards.get(&self.shard).cloned() else { return };
        let look = self.look(&catalog, &shard).await;
        let policy = policy.unwrap_or(catalog.supervision.policy);
        let handover = catalog.handovers.get(&self.shard).copied();
        let commands = self.group.step(Instant::now(), &look, handover, policy);
        self.last = Some(look);
        for command in commands {
            // What was looked at may have been changed meanwhile.
            let now = self.supervisor.catalog();
            let same = now.shards.get(&self.shard) == Some(&shard)
                && now.handovers.get(&self.shard).copied() == handover;
            if !same {
                return;
            }
            self.obey(&catalog, &shard, command).await;
        }
    }

    /// Whether the primary took writes at the last look, or why not.
    pub(super) fn serves(&self) -> Result<(), String> {
        let Some(look) = &self.last else { return Err("nobody has looked".to_owned()) };
        match look.primary.status() {
            None => Err(look.primary.trouble().unwrap_or_default().to_owned()),
            Some(status) if status.read_only => Err("its primary is read-only".to_owned()),
            Some(status) if !status.semi_sync => Err("its primary does not wait".to_owned()),
            Some(status) if status.acknowledging == 0 => Err("no replica acknowledges".to_owned()),
            Some(_) => Ok(()),
        }
    }

    /// Replicas first, so that none is taken for ahead of its primary.
    async fn look(&mut self, catalog: &Catalog, shard: &Shard) -> Look {
        let wanted = || std::iter::once(&shard.primary).chain(&shard.replicas);
        let same = self.members.iter().map(|member| &member.address).eq(wanted());
        if !same {
            let mut old = std::mem::take(&mut self.members);
            for address in wanted() {
                let known = old.iter().position(|member| member.address == *address);
                let member = known.map(|at| old.swap_remove(at));
                self.members.push(member.unwrap_or_else(|| self.supervisor.member(address)));
            }
        }
        let (primary, replicas) = self.members.split_at_mut(1);
        let mut replicas = join_all(replicas.iter_mut().map(Member::look)).await;
        let primary = primary[0].look().await;
        let zone = |address: &ServerAddress| catalog.zone_of(&address.host, address.port);
        let own = zone(&shard.primary);
        if own.is_some() && shard.replicas.iter().any(|replica| zone(replica) != own) {
            replicas.iter_mut().for_each(|seen| seen.near = zone(&seen.address) == own);
        }
        let distant = Supervisor::is_distant(catalog, shard);
        Look { primary, replicas, distant }
    }

    pub(super) fn member(&mut self, address: &ServerAddress) -> Option<&mut Member> {
        self.members.iter_mut().find(|member| member.address == *address)
    }

    async fn obey(&mut self, catalog: &Catalog, shard: &Arc<Shard>, command: Command) {
        if let Command::Follow(replica, _)
        | Command::Listen(replica)
        | Command::Acknowledge(replica, _)
        | Command::Rebuild(replica, _) = &command
            && self.provisioned.lock().contains(&place(replica))
        {
            return;
        }
        if matches!(command, Command::Follow(..) | Command::Rebuild(..))
            && !self.supervisor.is_current(shard).await
        {
            tracing::info!(shard = %shard.name, ?command, "left to the next look");
            return;
        }
        match command {
            Command::Note(kind, text) => self.supervisor.note(shard, kind, &text).await,
            Command::Lead => {
                let Some(primary) = self.members.first_mut() else { return };
                match primary.lead().await {
                    Ok(()) => tracing::info!(shard = %shard.name, "the primary takes writes"),
                    Err(error) => tracing::warn!(shard = %shard.name, %error, "no primary yet"),
                }
            }
            Command::Follow(replica, acknowledges) => {
                let Some(member) = self.member(&replica) else { return };
                let (source, replica) = (&shard.primary, place(&replica));
                match member.follow(source, acknowledges).await {
                    Ok(()) => {
                        let source = place(source);
                        tracing::info!(shard = %shard.name, replica, source, "a replica follows");
                    }
                    Err(error) => {
                        tracing::warn!(shard = %shard.name, replica, %error, "a replica does not follow");
                    }
                }
            }
            Command::Listen(replica) => {
                let Some(member) = self.member(&replica) else { return };
                let listens = member.order_of_its_own("START SLAVE IO_THREAD").await;
                let replica = place(&replica);
                match listens {
                    Ok(()) => {
                        tracing::info!(shard = %shard.name, replica, "a replica listens again")
                    }
                    Err(error) => {
                        tracing::warn!(shard = %shard.name, replica, %error, "a replica does not listen");
                    }
                }
            }
            Command::Acknowledge(replica, on) => {
                let Some(member) = self.member(&replica) else { return };
                if let Err(error) = member.acknowledge(on).await {
                    tracing::warn!(shard = %shard.name, %error, "a replica does not obey");
                }
            }
            Command::SetDistant(on) => match self.supervisor.set_distant(shard, on).await {
                Ok(()) => {
                    let text = match on {
                        true => "only replicas in other zones than the primary's acknowledge",
                        false => "replicas in the primary's own zone may acknowledge",
                    };
                    self.supervisor.note(shard, NoteKind::Done, text).await;
                }
                Err(error) => {
                    tracing::warn!(shard = %shard.name, %error, "who acknowledges stays as it is");
                }
            },
            Command::Rebuild(replica, why) => self.rebuild(shard, &replica, &why).await,
            Command::BeginFailover(reason) => {
                let (id, primary) = (shard.id, shard.primary.clone());
                let kind = HandoverKind::Failover;
                let change = Change::BeginHandover { shard: id, primary, kind };
                let begun = Instant::now();
                match self.supervisor.propose(change).await {
                    Ok(applied) => self.promote(shard, applied.epoch, begun).await,
                    Err(error) => {
                        let text = format!("no failover ({reason}): {error}");
                        self.supervisor.note(shard, NoteKind::Refused, &text).await;
                    }
                }
            }
            Command::Promote => {
                let Some(handover) = catalog.handovers.get(&shard.id) else { return };
                self.promote(shard, handover.since, Instant::now()).await;
            }
            Command::EndHandover => {
                let Some(handover) = catalog.handovers.get(&shard.id) else { return };
                let since = handover.since;
                let change = Change::EndHandover { shard: shard.id, since };
                if let Err(error) = self.supervisor.propose(change).await {
                    tracing::warn!(shard = %shard.name, %error, "a handover does not end");
                }
            }
        }
    }

    /// The last look, for whoever decides on it once more.
    pub(super) fn last(&self) -> Option<&Look> {
        self.last.as_ref()
    }

    /// Makes a replica anew from the primary's log, where this process runs its server.
    async fn rebuild(&mut self, shard: &Arc<Shard>, replica: &ServerAddress, why: &str) {
        let key = place(replica);
        let tried = self.rebuilt.get(&key);
        if tried.is_some_and(|at| at.elapsed() < REBUILD_PAUSE) {
            return;
        }
        self.rebuilt.insert(key.clone(), Instant::now());
        let supervisor = self.supervisor.clone();
        let outcome = self.make_anew(shard, replica).await;
        let (kind, text) = match outcome {
            Ok(()) => (NoteKind::Done, format!("replica {key} was made anew: {why}")),
            Err(reason) => {
                (NoteKind::Refused, format!("replica {key} is of no use: {why}; {reason}"))
            }
        };
        supervisor.note(shard, kind, &text).await;
    }

    /// Has a new server get all that the primary has, however long that takes. The next look after it makes it a replica.
    fn provision(&self, shard: &Shard, replica: &ServerAddress, before: Before) {
        let (key, busy, supervisor) =
            (place(replica), self.provisioned.clone(), self.supervisor.clone());
        let (shard, replica) = (shard.clone(), replica.clone());
        busy.lock().insert(key.clone());
        tokio::spawn(async move {
            let (source, account) = (&shard.primary, &supervisor.account);
            let done = async {
                if before == Before::Emptied {
                    empty(&replica, account).await?;
                }
                provision(source, &replica, account).await
            };
            let done = done.await;
            let (kind, text) = match done {
                Ok(()) => (NoteKind::Done, format!("replica {key} has a copy of the primary")),
                Err(error) => {
                    (NoteKind::Refused, format!("replica {key} gets no copy: {}", error.message))
                }
            };
            supervisor.note(&shard, kind, &text).await;
            busy.lock().remove(&key);
        });
    }

    async fn make_anew(&mut self, shard: &Shard, replica: &ServerAddress) -> Result<(), String> {
        let local = self.supervisor.local.get().cloned();
        let local = local.filter(|local| local.runs(replica));
        let Some(local) = local else {
            if self.supervisor.catalog().supervision.policy != FailoverPolicy::Auto {
                return Err(
                    "it is emptied and gets a copy when the policy is auto: shardline shard \
                            failover auto"
                        .to_owned(),
                );
            }
            self.provision(shard, replica, Before::Emptied);
            return Ok(());
        };
        let primary = self.member(&shard.primary).ok_or("the primary has changed")?;
        let has_whole_log = primary.has_whole_log().await.map_err(|error| error.to_string())?;
        local.rebuild(replica).await.map_err(|error| error.message)?;
        let member = self.member(replica).ok_or("it is gone")?;
        member.forget_connection();
        if !has_whole_log {
            self.provision(shard, replica, Before::New);
            return Ok(());
        }
        // It has a new number, and so takes all that there is. The next look says who is to acknowledge.
        member.follow(&shard.primary, false).await.map_err(|error| error.to_string())
    }
}
