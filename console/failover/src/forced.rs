//! Forced switchover: promotes the best server that responds when the primary is lost and no
//! promotion is provably safe. The result says which acknowledged commits may be lost.

use crate::{
    Supervisor, SupervisorError, SwitchoverResult, accepted_tables,
    candidates::{Candidate, choose_by_force, possible_losses},
    claim::{Claim, Premise},
    defects,
    failover::{CATALOG_TIMEOUT, FOLLOWED_MAX, fence},
    missing_tables::TableNames,
    probe::{ServerProbe, ShardProbe},
    record::GroupRecord,
    relay_log::has_damaged_files,
    switchover::is_called,
    watch::ShardWatcher,
};
use futures_util::future::try_join_all;
use shardline_admin::server::place;
use shardline_model::{
    catalog::{ServerAddress, Shard},
    change::Change,
    id::Epoch,
    replay,
    supervision::{HandoverKind, NoteKind},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Attempts after a lost claim. The leading supervisor may be applying the same relay logs.
const ATTEMPTS: u32 = 5;
/// How long a server must fail to respond before it is left out.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_PAUSE: Duration = Duration::from_millis(100);

/// A forced switchover that has been checked and has changed nothing yet.
pub struct ForcedSwitchover {
    supervisor: Arc<Supervisor>,
    shard: Arc<Shard>,
    wanted: Option<String>,
    probe: ShardProbe,
    record: GroupRecord,
    /// The expected result.
    pub preview: SwitchoverResult,
}

impl Supervisor {
    /// Plans a forced switchover; `None` if the primary serves, so that no force is needed.
    ///
    /// # Errors
    /// No server can be promoted.
    pub async fn plan_forced_switchover(
        self: &Arc<Self>,
        shard: &Arc<Shard>,
        wanted: Option<&str>,
    ) -> Result<Option<ForcedSwitchover>, SupervisorError> {
        if shard.replicas.is_empty() {
            return Ok(None);
        }
        let mut watcher = ShardWatcher::new(self.clone(), shard.id);
        let mut probe = watcher.probe_patiently(shard).await;
        watcher.group.remember(Instant::now(), &probe);
        let record = watcher.group.record().clone();
        // Of equal histories, the first is chosen.
        probe.replicas.sort_by_key(|it| !record.server(&it.place()).is_trusted);
        if probe.primary.working().is_some_and(|primary| record.may_serve(primary)) {
            return Ok(None);
        }

        let resolve = |name: &str| {
            let found = servers(&probe).find(|server| is_called(&server.address, name));
            let unknown = || format!("shard {} has no server {name}", shard.name);
            found.map(ServerProbe::place).ok_or_else(unknown).map_err(SupervisorError::Refused)
        };
        let wanted = wanted.map(resolve).transpose()?;
        let (mut candidates, mut tables) = (Vec::new(), Vec::new());
        for (server, status) in usable(&probe).filter_map(|it| Some((it, it.status()?))) {
            candidates.push(Candidate::new(server.place(), status.clone()));
            tables.push(self.tables_despite_kills(&server.address).await?);
        }
        defects::mark(&mut candidates, &tables, &self.catalog(), shard);
        let chosen = choose_by_force(&record, &candidates, wanted.as_deref())
            .map_err(SupervisorError::Refused)?;
        let preview = SwitchoverResult {
            shard: shard.name.clone(),
            from: place(&shard.primary),
            to: chosen.name.clone(),
            may_lose: possible_losses(&probe, &record, &candidates, chosen),
            pause_ms: 0,
        };
        let (supervisor, shard) = (self.clone(), shard.clone());
        Ok(Some(ForcedSwitchover { supervisor, shard, wanted, probe, record, preview }))
    }

    /// The leading supervisor closes a replica's connections when it applies the relay log.
    async fn tables_despite_kills(
        &self,
        server: &ServerAddress,
    ) -> Result<TableNames, SupervisorError> {
        for _ in 1..ATTEMPTS {
            if let Ok(tables) = self.member(server).table_names(&self.catalog()).await {
                return Ok(tables);
            }
            tokio::time::sleep(PROBE_PAUSE).await;
        }
        Ok(self.member(server).table_names(&self.catalog()).await?)
    }
}

impl ShardWatcher {
    /// Probes until each server has responded once, or [`RESPONSE_TIMEOUT`] has passed. A single
    /// failed probe must not leave out the server that has the most.
    async fn probe_patiently(&mut self, shard: &Shard) -> ShardProbe {
        let catalog = self.supervisor.catalog();
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        let mut probe = self.look(&catalog, shard).await;
        while servers(&probe).any(|it| it.status().is_none()) && Instant::now() < deadline {
            tokio::time::sleep(PROBE_PAUSE).await;
            let next = self.look(&catalog, shard).await;
            let known = probe.replicas.iter_mut().chain([&mut probe.primary]);
            for (known, next) in known.zip(servers(&next)).filter(|it| it.1.status().is_some()) {
                known.clone_from(next);
            }
        }
        // The leading supervisor may not have checked a server that has just started.
        if let Some(record) = self.check_restarts(&catalog, shard, &mut probe, Duration::MAX).await
        {
            probe.record = record;
        }
        probe
    }
}

impl ForcedSwitchover {
    /// Promotes the server that has the most once all relay logs are applied.
    ///
    /// # Errors
    /// A server or the topology has changed since the plan.
    pub async fn run(self) -> Result<SwitchoverResult, SupervisorError> {
        let (supervisor, shard) = (&self.supervisor, &self.shard);
        let begun = Instant::now();
        // A failover that cannot finish would compete for the servers.
        if let Some(open) = supervisor.catalog().handovers.get(&shard.id) {
            Premise::new(shard, Some(open.since)).confirm(&supervisor.meta).await?;
            supervisor.propose(Change::EndHandover { shard: shard.id, since: open.since }).await?;
        }
        let (primary, kind) = (shard.primary.clone(), HandoverKind::Switchover);
        let change = Change::BeginHandover { shard: shard.id, primary, kind };
        let since = supervisor.propose(change).await?.epoch;

        let mut attempts = 1;
        let mut result = loop {
            match self.promote(since).await {
                Ok(result) => break result,
                Err(SupervisorError::Member(_)) if attempts < ATTEMPTS => {
                    attempts += 1;
                    tokio::time::sleep(PROBE_PAUSE).await;
                }
                Err(error) => {
                    supervisor.give_up(shard, since, &error).await;
                    return Err(error);
                }
            }
        };
        result.pause_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        Ok(result)
    }

    async fn promote(&self, since: Epoch) -> Result<SwitchoverResult, SupervisorError> {
        let Self { supervisor, shard, probe, record, .. } = self;
        supervisor.wait_for_proxies(since, FOLLOWED_MAX, CATALOG_TIMEOUT).await?;
        supervisor.forget_distant(shard).await?;
        let premise = Premise::new(shard, Some(since));
        fence(supervisor, &shard.primary, &premise).await;
        let drained = try_join_all(usable(probe).map(|server| async {
            let mut claim = supervisor.claim(&server.address, &premise).await?;
            let mut applied = claim.drain().await;
            if applied.is_ok() && self.wanted == Some(server.place()) {
                // Naming a delayed replica ends its delay.
                applied = claim.apply_all().await.map(drop);
            }
            let candidate = Candidate::new(server.place(), claim.status().await?);
            if applied.as_ref().is_err_and(has_damaged_files) {
                // As for a server that is down, the result lists what only it may have.
                return match self.wanted.as_ref().is_some_and(|it| *it != candidate.name) {
                    true => Ok(None),
                    false => Err(SupervisorError::Refused(format!(
                        "{} cannot open its relay log, which may hold acknowledged commits; copy those \
                         files and run RESET REPLICA ALL on it, or name another server with --to",
                        candidate.name
                    ))),
                };
            }
            if apply_failure(&candidate).is_none() {
                applied?;
            }
            let tables = claim.table_names(&supervisor.catalog()).await?;
            Ok(Some((candidate, claim, tables)))
        }));
        let (mut candidates, mut claims, tables): (Vec<_>, Vec<Claim>, Vec<_>) =
            drained.await?.into_iter().flatten().collect();
        defects::mark(&mut candidates, &tables, &supervisor.catalog(), shard);

        let (candidates, failed): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|it| apply_failure(it).is_none());
        let is_needed =
            |failed: &&Candidate| self.wanted.as_ref().is_none_or(|it| *it == failed.name);
        if let Some(refusal) = failed.iter().filter(is_needed).find_map(apply_failure) {
            return Err(refusal);
        }
        let chosen = choose_by_force(record, &candidates, self.wanted.as_deref())
            .map_err(SupervisorError::Refused)?;
        let may_lose = possible_losses(probe, record, &candidates, chosen);
        let mut promotion = chosen.promotion(record, &candidates);
        // The server may now use GTIDs again that an image from an earlier run has.
        if let Some(claim) = claims.iter_mut().find(|it| place(&it.address) == chosen.name) {
            claim.assign_identity().await?;
            promotion.instance = claim.status().await?.instance;
        }
        // The leading supervisor may not have stored yet what the plan's probe has found.
        supervisor.update_record(shard, |stored| stored.add_findings(record)).await?;
        if record.server(&chosen.name).has_lost_data {
            // A replica that replayed its log would get the rows that it lacks.
            if !replay::is_forbidden(&supervisor.catalog()) {
                supervisor.propose(replay::forbid()).await?;
            }
            supervisor
                .propose(accepted_tables::accept(
                    &supervisor.catalog(),
                    shard.id,
                    &promotion.position,
                ))
                .await?;
        }
        if !may_lose.is_empty() {
            supervisor.mark_lost_commits(shard.id).await?;
        }
        supervisor.install_primary(shard, since, &promotion, claims, &[]).await?;

        let losses = if may_lose.is_empty() { "nothing".to_owned() } else { may_lose.join("; ") };
        let text = format!(
            "promoted {} at {} in a forced switchover from {}; may be lost: {losses}",
            chosen.name, promotion.position, self.preview.from
        );
        supervisor.note(shard, NoteKind::Done, &text).await;
        Ok(SwitchoverResult { to: promotion.primary, may_lose, ..self.preview.clone() })
    }
}

/// All servers, with the primary last: of two with equal histories, the replica is preferred.
fn servers(probe: &ShardProbe) -> impl Iterator<Item = &ServerProbe> {
    probe.replicas.iter().chain([&probe.primary])
}

/// The servers that respond and can write.
fn usable(probe: &ShardProbe) -> impl Iterator<Item = &ServerProbe> {
    servers(probe).filter(|server| server.working().is_some())
}

/// The refusal for a replica whose SQL thread fails. Promoting it would erase its relay log.
fn apply_failure(replica: &Candidate) -> Option<SupervisorError> {
    let error = replica.status.replication.as_ref().filter(|it| it.apply_failed)?.error.as_ref()?;
    Some(SupervisorError::Refused(format!(
        "{} cannot apply its relay log, which may hold acknowledged commits: {error}; fix that on \
         the server with sql_log_bin = 0 and run this command again, or name another server with --to",
        replica.name
    )))
}
