//! Watches one shard: probes its servers, steps the state machine, and executes its commands.

use crate::{
    Supervisor, SupervisorError, SupervisorRole,
    binlog_rollover::RolloverWatch,
    claim::{Claim, Premise},
    group::{Command, FailoverLimits, GroupState},
    interventions::Interventions,
    member::Member,
    probe::{ProbeOutcome, ServerProbe, ServerStatus, ShardProbe},
    provision::needs_copy,
    rebuild::{Cause, Rebuilds},
    record::{GroupRecord, PrimaryState},
    relay_log::has_damaged_files,
    sequences,
    skipped::SkipWatch,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use shardline_admin::server::place;
use shardline_base::Shutdown;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    id::ShardId,
    supervision::{FailoverPolicy, HandoverKind, NoteKind},
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// After this long without a probe, earlier observations are discarded.
const BLIND_MAX: Duration = Duration::from_secs(5);
/// Interval between attempts to start a replica with damaged files. Each one kills its clients,
/// among them the monitor and the operator.
const DAMAGED_PAUSE: Duration = Duration::from_secs(10);

/// How long a probe waits for the check of a restarted server, which goes on in the background.
const RESTART_CHECK_WAIT: Duration = Duration::from_secs(1);

/// The supervision loop of one shard.
pub(super) struct ShardWatcher {
    pub(super) supervisor: Arc<Supervisor>,
    shard: ShardId,
    pub(super) group: GroupState,
    /// The shard's servers, primary first.
    members: Vec<Member>,
    last: Option<ShardProbe>,
    interventions: Mutex<Interventions>,
    rebuilds: Rebuilds,
    rollover: RolloverWatch,
    /// The replicas that the last step has found in need of a rebuild.
    unusable_replicas: usize,
    /// When replicas last failed to open their replication files, by name and start time.
    damaged: BTreeMap<(String, u64), Instant>,
}

/// A replica's binlog filter counts as a replication filter: its log would serve no other server.
async fn probe_replica(member: &mut Member, catalog: &Catalog) -> ServerProbe {
    let mut probe = member.look().await;
    let ProbeOutcome::Status(status) = &mut probe.answer else { return probe };
    member.find_gaps(status).await;
    if member.unlogged_database(status, catalog).await.is_some()
        && let Some(replication) = &mut status.replication
    {
        replication.is_filtered = true;
    }
    probe
}

impl ShardWatcher {
    pub(super) fn new(supervisor: Arc<Supervisor>, shard: ShardId) -> Self {
        let group = GroupState::new(FailoverLimits::default());
        ShardWatcher {
            supervisor,
            shard,
            group,
            members: Vec::new(),
            last: None,
            interventions: Mutex::default(),
            rebuilds: Rebuilds::default(),
            rollover: RolloverWatch::default(),
            unusable_replicas: 0,
            damaged: BTreeMap::new(),
        }
    }

    /// Runs until shutdown.
    pub(super) async fn run(mut self, stop: Shutdown) {
        let mut looked = Instant::now();
        loop {
            let turn = async {
                let is_seeing = looked.elapsed() < BLIND_MAX;
                if !is_seeing || self.supervisor.part() == SupervisorRole::None {
                    // Events may have been missed, so start over.
                    self.group = GroupState::new(FailoverLimits::default());
                }
                match self.supervisor.part() {
                    SupervisorRole::Leader => self.tick(None).await,
                    SupervisorRole::Standby => self.observe().await,
                    SupervisorRole::None => {}
                }
                looked = Instant::now();
                tokio::time::sleep(LOOK_PAUSE).await;
            };
            if stop.or(turn).await.is_none() {
                return;
            }
        }
    }

    /// Probes without acting, so that this process is ready to become the leader.
    async fn observe(&mut self) {
        let catalog = self.supervisor.catalog();
        let Some(shard) = catalog.shards.get(&self.shard).cloned() else { return };
        let mut look = self.look(&catalog, &shard).await;
        if self.check_restarts(&catalog, &shard, &mut look, RESTART_CHECK_WAIT).await.is_none() {
            // The leader's restarts would look like an operator's, so none counts.
            Interventions::default().mark(&mut look);
            self.group.remember(Instant::now(), &look);
        }
        self.interventions = Mutex::default();
    }

    /// Probes once and executes the resulting commands. `policy` overrides the catalog's.
    pub(super) async fn tick(&mut self, policy: Option<FailoverPolicy>) {
        self.rebuilds.reap().await;
        let catalog = self.supervisor.catalog();
        let shard = catalog.shards.get(&self.shard).filter(|shard| !shard.replicas.is_empty());
        let Some(shard) = shard.cloned() else { return };
        let mut look = self.look(&catalog, &shard).await;
        if let Some(record) =
            self.check_restarts(&catalog, &shard, &mut look, RESTART_CHECK_WAIT).await
        {
            if let Err(error) = self.supervisor.propose(record.change(&catalog, shard.id)).await {
                tracing::warn!(shard = %shard.name, %error, "cannot record that a server has lost data");
            }
            return;
        }
        self.interventions.get_mut().mark(&mut look);
        let policy = policy.unwrap_or(catalog.supervision.policy);
        let handover = catalog.handovers.get(&self.shard).copied();
        let commands = self.group.step(Instant::now(), &look, handover, policy);
        self.unusable_replicas = 0;
        self.damaged.retain(|_, at| at.elapsed() < DAMAGED_PAUSE);
        self.rebuilds.observe(&look);
        self.last = Some(look);
        if handover.is_none() && self.serves().is_ok() {
            self.rollover.poll(&self.supervisor, &shard);
        }
        for command in commands {
            // At startup, the refusal would name a policy that the operator has not chosen.
            if policy != catalog.supervision.policy
                && matches!(command, Command::Note(NoteKind::Refused, _))
            {
                continue;
            }
            // The topology may have changed since the probe.
            let now = self.supervisor.catalog();
            let same = now.shards.get(&self.shard) == Some(&shard)
                && now.handovers.get(&self.shard).copied() == handover;
            if !same {
                return;
            }
            if let Err(error) = self.execute(&catalog, &shard, &command).await {
                if matches!(command, Command::Store(_)) {
                    tracing::info!(shard = %shard.name, %error, "cannot record the servers' state; deferring to the next probe");
                    self.group.repeat_notes();
                    return;
                }
                tracing::warn!(shard = %shard.name, ?command, %error, "command failed; deferring to the next probe");
            }
        }
    }

    /// Runs [`Supervisor::check_restarts`] on the servers of the last probe.
    pub(super) async fn check_restarts(
        &mut self,
        catalog: &Catalog,
        shard: &Shard,
        probe: &mut ShardProbe,
        wait: Duration,
    ) -> Option<GroupRecord> {
        self.supervisor.check_restarts(catalog, shard, &mut self.members, probe, wait).await
    }

    /// Whether the shard cannot commit until a promotion or a rebuild.
    pub(super) fn needs_repair(&self) -> bool {
        self.last.as_ref().is_some_and(|it| it.replicas.len() == self.unusable_replicas)
            || self.group.record().is_fenced()
    }

    /// Succeeds if the primary accepted writes at the last probe; otherwise gives the reason.
    pub(super) fn serves(&self) -> Result<(), String> {
        let Some(look) = &self.last else {
            return Err("the servers have not been probed yet".to_owned());
        };
        match look.primary.status() {
            None => Err(look.primary.trouble().unwrap_or_default().to_owned()),
            Some(status) if status.read_only => Err("its primary is read-only".to_owned()),
            Some(status) if !status.semi_sync => {
                Err("semi-sync is disabled on its primary".to_owned())
            }
            Some(status) if status.acknowledging == 0 => {
                Err("no replica is acknowledging commits".to_owned())
            }
            Some(_) => Ok(()),
        }
    }

    /// Probes the replicas before the primary, so that none appears to be ahead of it.
    pub(super) async fn look(&mut self, catalog: &Catalog, shard: &Shard) -> ShardProbe {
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
        let record = GroupRecord::stored(catalog, shard.id);
        for member in &mut self.members {
            let known = record.servers.get(&place(&member.address));
            // Its data is about to be replaced, or has just been.
            let is_rebuilt = known.is_some_and(|it| it.position.is_empty() && !it.is_trusted);
            if is_rebuilt || member.address == shard.primary {
                member.skips = SkipWatch::default();
            }
        }
        let (primary, members) = self.members.split_at_mut(1);
        let mut replicas = join_all(members.iter_mut().map(|it| probe_replica(it, catalog))).await;
        let primary = primary[0].look().await;
        let history = primary.status().map(|it| &it.history);
        for (member, probe) in members.iter_mut().zip(&mut replicas) {
            if let ProbeOutcome::Status(status) = &mut probe.answer {
                status.skips = member.skips(&shard.primary, history).await;
            }
        }
        let zone = |address: &ServerAddress| catalog.zone_of(&address.host, address.port);
        let own = zone(&shard.primary);
        if own.is_some() && shard.replicas.iter().any(|replica| zone(replica) != own) {
            replicas.iter_mut().for_each(|seen| seen.near = zone(&seen.address) == own);
        }
        let distant = Supervisor::is_distant(catalog, shard);
        ShardProbe { primary, replicas, distant, record }
    }

    /// Claims a server, provided that its role is unchanged since the last probe.
    pub(super) async fn claim(
        &self,
        server: &ServerAddress,
        premise: &Premise,
    ) -> Result<Claim, SupervisorError> {
        let mut claim = self.supervisor.claim(server, premise).await?;
        let now = claim.status().await?;
        let has_same_role = self.last_status(server).is_some_and(|seen| seen.has_same_role(&now));
        match has_same_role && self.interventions.lock().claim(&place(server), &now) {
            true => Ok(claim),
            false => Err(SupervisorError::Moved(format!(
                "the role of {} changed concurrently",
                place(server)
            ))),
        }
    }

    fn last_status(&self, server: &ServerAddress) -> Option<&ServerStatus> {
        let mut all = self.last.iter().flat_map(|look| look.replicas.iter().chain([&look.primary]));
        all.find(|seen| seen.address == *server).and_then(ServerProbe::status)
    }

    /// The name and start time of a server's process.
    fn process_of(&self, server: &ServerAddress) -> (String, u64) {
        (place(server), self.last_status(server).map_or(0, |it| it.instance.started_unix_s))
    }

    /// Starts a rebuild, if one is due.
    async fn rebuild(
        &mut self,
        shard: &Arc<Shard>,
        replica: &ServerAddress,
        premise: &Premise,
        cause: Cause,
    ) -> Result<(), SupervisorError> {
        self.unusable_replicas += 1;
        if let Some(saved) = self.supervisor.saved.get()
            && self.rebuilds.is_due(replica)
        {
            let claim = self.claim(replica, premise).await?;
            self.rebuilds.begin(&self.supervisor, shard, saved, claim, cause);
        }
        Ok(())
    }

    async fn execute(
        &mut self,
        catalog: &Catalog,
        shard: &Arc<Shard>,
        command: &Command,
    ) -> Result<(), SupervisorError> {
        let handover = catalog.handovers.get(&shard.id).map(|one| one.since);
        let premise = Premise::new(shard, handover);
        match command {
            Command::Follow(replica, _)
            | Command::Listen(replica)
            | Command::Drain(replica)
            | Command::AssignIdentity(replica)
            | Command::Acknowledge(replica, _)
            | Command::Rebuild(replica, _)
                if self.rebuilds.is_busy(replica) => {}
            Command::Follow(replica, _) | Command::Drain(replica)
                if self.damaged.contains_key(&self.process_of(replica)) =>
            {
                self.unusable_replicas += 1
            }
            Command::Store(record) => {
                self.supervisor.propose(record.change(catalog, shard.id)).await?;
            }
            Command::AssignIdentity(server) => {
                self.claim(server, &premise).await?.assign_identity().await?;
            }
            Command::Fence => self.claim(&shard.primary, &premise).await?.fence().await?,
            Command::Drain(replica) => {
                let mut claim = self.claim(replica, &premise).await?;
                claim.step_down().await?;
                if let Err(error) = claim.drain().await {
                    if has_damaged_files(&error) {
                        self.damaged.insert(self.process_of(replica), Instant::now());
                        if self.group.record().state == PrimaryState::Verified {
                            drop(claim);
                            return self
                                .rebuild(shard, replica, &premise, Cause::DamagedFiles)
                                .await;
                        }
                    }
                    let text = format!("cannot apply the relay log of {error}");
                    self.supervisor.note(shard, NoteKind::Refused, &text).await;
                }
            }
            Command::Note(kind, text) => self.supervisor.note(shard, *kind, text).await,
            Command::Lead => {
                let mut claim = self.claim(&shard.primary, &premise).await?;
                let status = claim.status().await?;
                if status.read_only
                    && let Some(database) = claim.unlogged_database(&status, catalog).await
                {
                    let text = format!(
                        "the primary stays read-only, because it does not log database {database}; \
                         restart it without binlog_do_db and binlog_ignore_db"
                    );
                    self.supervisor.note(shard, NoteKind::Refused, &text).await;
                    return Ok(());
                }
                // Another supervisor has named this replica in the catalog, and was then interrupted.
                let handover = catalog.handovers.get(&shard.id);
                if handover.is_some_and(|it| it.kind == HandoverKind::Failover)
                    && status.read_only
                    && !status.semi_sync
                {
                    let names = sequences::names(catalog, shard.id);
                    self.supervisor.advance_sequences(shard, &mut claim, &names).await;
                }
                claim.lead().await?;
                tracing::info!(shard = %shard.name, "the primary is accepting writes");
            }
            Command::Follow(replica, acknowledges) => {
                let mut claim = self.claim(replica, &premise).await?;
                // The relay log is discarded, so the primary must still have its transactions.
                self.supervisor.verified_primary(shard).await?;
                let is_local = self.supervisor.local.get().is_some_and(|it| it.runs(replica));
                if (!is_local || shardline_model::replay::is_forbidden(catalog))
                    && needs_copy(&mut self.supervisor.member(&shard.primary), &mut claim).await?
                {
                    drop(claim);
                    return self
                        .rebuild(shard, replica, &premise, Cause::Other("it is empty".to_owned()))
                        .await;
                }
                let started = claim.follow(&shard.primary, *acknowledges).await;
                if started.as_ref().is_err_and(has_damaged_files) {
                    drop(claim);
                    self.damaged.insert(self.process_of(replica), Instant::now());
                    return self.rebuild(shard, replica, &premise, Cause::DamagedFiles).await;
                }
                started?;
                let (replica, source) = (place(replica), place(&shard.primary));
                tracing::info!(shard = %shard.name, replica, source, "replication started");
            }
            Command::Listen(replica) => {
                let mut claim = self.claim(replica, &premise).await?;
                claim.set_acknowledges(true).await?;
                claim.execute_translated("START SLAVE IO_THREAD").await?;
                tracing::info!(shard = %shard.name, replica = place(replica), "restarted replica I/O thread");
            }
            Command::Acknowledge(replica, on) => {
                self.claim(replica, &premise).await?.acknowledge(*on).await?;
            }
            Command::SetDistant(on) => {
                self.supervisor.set_distant(shard, *on).await?;
                let text = match on {
                    true => "only replicas outside the primary's zone acknowledge commits",
                    false => "replicas in the primary's zone may acknowledge commits",
                };
                self.supervisor.note(shard, NoteKind::Done, text).await;
            }
            Command::Rebuild(replica, why) => {
                self.rebuild(shard, replica, &premise, Cause::Other(why.clone())).await?
            }
            Command::BeginFailover(reason) => {
                let (id, primary) = (shard.id, shard.primary.clone());
                let kind = HandoverKind::Failover;
                let change = Change::BeginHandover { shard: id, primary, kind };
                let begun = Instant::now();
                match self.supervisor.propose(change).await {
                    Ok(applied) => self.promote(shard, applied.epoch, begun).await,
                    Err(error) => {
                        let text = format!("cannot start failover ({reason}): {error}");
                        self.supervisor.note(shard, NoteKind::Refused, &text).await;
                    }
                }
            }
            Command::Promote => {
                if let Some(since) = handover {
                    self.promote(shard, since, Instant::now()).await;
                }
            }
            Command::EndHandover => {
                if let Some(since) = handover {
                    self.supervisor.propose(Change::EndHandover { shard: shard.id, since }).await?;
                }
            }
        }
        Ok(())
    }

    /// The result of the last probe, if any.
    pub(super) fn last(&self) -> Option<&ShardProbe> {
        self.last.as_ref()
    }
}
