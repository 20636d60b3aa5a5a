//! Supervises the shards without replicas. Every proxy verifies a server process before it uses a
//! connection to it, and the leading supervisor keeps the record recent.

mod verdict;

use crate::{
    RECORD_ATTEMPTS, Supervisor, SupervisorError, SwitchoverResult,
    claim::Premise,
    group::history::POSITION_INTERVAL,
    member::{Member, ORDER_MAX},
    probe::ServerStatus,
    provision::USER_TABLES,
    record::{GroupRecord, PrimaryState},
};
use shardline_admin::server::place;
use shardline_backend::gate::ServerGate;
use shardline_base::{Admission, Shutdown};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::ShardId,
    supervision::NoteKind,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// Timeout for admitting a connection.
const ADMIT_MAX: Duration = Duration::from_secs(10);
/// How long connections, or a shutdown, wait for a verified server to be stamped and recorded.
const RECORD_MAX: Duration = Duration::from_millis(1_500);
/// The pause after a statement that a concurrent fence may have ended.
const FENCE_PAUSE: Duration = Duration::from_millis(100);

/// A connection to a verified server process. While it responds, the server has not restarted.
pub(crate) struct VerifiedServer {
    member: Member,
    /// When the last request that it answered was sent.
    alive_at: Instant,
}

fn supervised(catalog: &Catalog, id: ShardId) -> Option<Arc<Shard>> {
    catalog.shards.get(&id).filter(|it| it.replicas.is_empty() && !catalog.is_joining(id)).cloned()
}

impl ServerGate for Supervisor {
    fn admit(self: Arc<Self>, shard: ShardId) -> Admission {
        let (runtime, opened) = (self.runtime.clone(), Instant::now());
        let task = runtime
            .spawn(async move { timeout(ADMIT_MAX, self.admit_connection(shard, opened)).await });
        Box::pin(async move {
            match task.await {
                Ok(Ok(admitted)) => admitted.map_err(|error| error.to_string()),
                Ok(Err(_)) | Err(_) => Err("its data could not be verified in time".to_owned()),
            }
        })
    }

    fn admit_clients(self: Arc<Self>, shard: ShardId) -> Admission {
        Box::pin(async move { self.wait_until_readmitted(shard).await })
    }

    fn has_diverged(&self, shard: ShardId, replica: &ServerAddress) -> bool {
        let record = GroupRecord::stored(&self.meta.catalog(), shard);
        record.servers.get(&place(replica)).is_some_and(|it| !it.is_consistent())
    }
}

impl Supervisor {
    /// Admits the connections to a shard that were opened before `opened`.
    ///
    /// # Errors
    /// The shard has no replicas, and its server has lost data or does not respond.
    pub async fn admit_connection(
        &self,
        id: ShardId,
        opened: Instant,
    ) -> Result<(), SupervisorError> {
        let Some(shard) = supervised(&self.meta.catalog(), id) else { return Ok(()) };
        let slot = self.verified.lock().entry(id).or_default().clone();
        let mut slot = slot.lock().await;
        let now = Instant::now();
        let is_fenced = GroupRecord::stored(&self.meta.catalog(), id).is_fenced();
        slot.take_if(|known| is_fenced || known.member.address != shard.primary);
        if slot.as_ref().is_some_and(|known| known.alive_at >= opened) {
            return Ok(());
        }
        if let Some(VerifiedServer { mut member, .. }) = slot.take()
            && member.ask("DO 0", ORDER_MAX).await.is_ok()
        {
            *slot = Some(VerifiedServer { member, alive_at: now });
            return Ok(());
        }
        let member = self.verify_standalone(&shard, None).await?;
        *slot = member.map(|member| VerifiedServer { member, alive_at: now });
        Ok(())
    }

    /// Records the server's position while this process leads, and a last time at `stop`.
    pub(crate) async fn watch_standalone(&self, id: ShardId, stop: &Shutdown) {
        let (mut connection, mut witnessed) = (None, None);
        let mut is_running = true;
        while is_running {
            is_running = stop.or(tokio::time::sleep(POSITION_INTERVAL)).await.is_some();
            let open = connection.take();
            let shard = supervised(&self.meta.catalog(), id).filter(|_| self.leads());
            let Some(shard) = shard else { continue };
            let overdue = async {
                stop.triggered().await;
                tokio::time::sleep(RECORD_MAX).await;
            };
            let verify = async {
                let verified = self.verify_standalone(&shard, open).await;
                witnessed = self.update_witnesses(id, witnessed).await;
                verified
            };
            tokio::select! {
                () = overdue => return,
                verified = verify => match verified {
                    Ok(member) => connection = member,
                    Err(error) => tracing::debug!(shard = %shard.name, %error, "server not verified"),
                },
            }
        }
    }

    /// Records the server's state, or fences it. Returns the connection, if it is still usable.
    async fn verify_standalone(
        &self,
        shard: &Shard,
        open: Option<Member>,
    ) -> Result<Option<Member>, SupervisorError> {
        let open = open.filter(|member| member.address == shard.primary);
        let mut member = open.unwrap_or_else(|| self.member(&shard.primary));
        member.connect().await?;
        member.pin();
        // Read first, so that the record cannot be ahead of an intact server.
        let catalog = self.catalog();
        let record = GroupRecord::stored(&catalog, shard.id);
        let status = member.standalone_status().await?;

        if let Some(reason) = record.standalone_shortfall(&status) {
            let has_rows =
                catalog.tables().next().is_some() || !catalog.recycle_bin.tables.is_empty();
            // The operator has named another server, and has loaded it.
            let is_replacement = record.primary != place(&shard.primary)
                && record.is_other_directory(&status)
                && member.is_busy(USER_TABLES).await?;
            if catalog.is_compute_node(shard.id) {
                // It has only copies of broadcast tables, which the data check repairs.
                self.mark_lost_commits(shard.id).await?;
            } else if record.is_fenced() || (has_rows && !is_replacement) {
                let problem = self.fence_standalone(&catalog, shard, &status, reason).await?;
                return Err(SupervisorError::Refused(problem));
            }
        }
        let is_stamped = status.instance.stamp_unix_s >= status.instance.started_unix_s;
        if is_stamped && record == GroupRecord::standalone(place(&shard.primary), &status) {
            return Ok(Some(member));
        }
        // An intact server serves even if its disk is full or the metadata service is unavailable.
        let recorded = self.record_standalone(&catalog, shard, &mut member, status);
        Ok(timeout(RECORD_MAX, recorded).await.is_ok().then_some(member))
    }

    /// Stamps the server and stores `status`, unless the record has changed since `catalog`.
    async fn record_standalone(
        &self,
        catalog: &Catalog,
        shard: &Shard,
        member: &mut Member,
        mut status: ServerStatus,
    ) -> Result<(), SupervisorError> {
        let old = GroupRecord::stored(catalog, shard.id);
        let known = old.servers.get(&old.primary).map_or(0, |it| it.instance.stamp_unix_s);
        let next = known.max(status.instance.stamp_unix_s) + 1;
        match member.write_stamp(&format!("GREATEST({next}, UNIX_TIMESTAMP())")).await {
            Ok(()) => status.instance = member.standalone_status().await?.instance,
            Err(error) => tracing::debug!(%error, "cannot stamp the data directory"),
        }
        let new = GroupRecord::standalone(place(&shard.primary), &status);
        if new != old && catalog.shards.get(&shard.id).is_some_and(|now| **now == *shard) {
            self.propose(new.change(catalog, shard.id)).await?;
        }
        Ok(())
    }

    /// Records that the server has lost data, and makes it read-only, which stops data moves and
    /// the archive. Returns the explanation.
    async fn fence_standalone(
        &self,
        catalog: &Catalog,
        shard: &Shard,
        status: &ServerStatus,
        reason: String,
    ) -> Result<String, SupervisorError> {
        let mut record = GroupRecord::stored(catalog, shard.id);
        let was_fenced = record.is_fenced();
        record.state = PrimaryState::Fenced(reason);
        record.servers.retain(|name, _| *name == record.primary);
        let problem = record.problem().unwrap_or_default();
        if !was_fenced {
            self.propose(record.change(catalog, shard.id)).await?;
            self.note(shard, NoteKind::Seen, &problem).await;
        }
        if !status.read_only {
            let mut claim = self.claim(&shard.primary, &Premise::new(shard, None)).await?;
            // The loss may have been accepted, or the right disk put back.
            let record = GroupRecord::stored(&self.catalog(), shard.id);
            if record.standalone_shortfall(&claim.standalone_status().await?).is_some() {
                claim.fence().await?;
            }
        }
        Ok(problem)
    }

    /// Reads the status of a shard's only server. A concurrent fence closes its connections.
    ///
    /// # Errors
    /// The server does not respond.
    pub async fn status_despite_fence(
        &self,
        shard: &Shard,
    ) -> Result<ServerStatus, SupervisorError> {
        for _ in 1..RECORD_ATTEMPTS {
            if let Ok(status) = self.member(&shard.primary).standalone_status().await {
                return Ok(status);
            }
            tokio::time::sleep(FENCE_PAUSE).await;
        }
        Ok(self.member(&shard.primary).standalone_status().await?)
    }

    /// Returns what [`Self::accept_loss`] would lose.
    ///
    /// # Errors
    /// The server does not respond, or has lost nothing.
    pub async fn preview_loss(&self, shard: &Shard) -> Result<SwitchoverResult, SupervisorError> {
        let record = GroupRecord::stored(&self.catalog(), shard.id);
        let status = self.status_despite_fence(shard).await?;
        if record.standalone_shortfall(&status).is_none() {
            let text =
                format!("shard {} has no replicas, and its server is not fenced", shard.name);
            return Err(SupervisorError::Refused(text));
        }
        Ok(SwitchoverResult {
            shard: shard.name.clone(),
            from: place(&shard.primary),
            to: place(&shard.primary),
            pause_ms: 0,
            may_lose: record.standalone_losses(&status),
        })
    }

    /// Lets the fenced server of a shard without replicas serve with the data that it has.
    ///
    /// # Errors
    /// The server does not respond, or has lost nothing.
    pub async fn accept_loss(&self, shard: &Shard) -> Result<SwitchoverResult, SupervisorError> {
        // This proxy must not fence the server again meanwhile. Another one revokes the claim.
        let slot = self.verified.lock().entry(shard.id).or_default().clone();
        let _admissions = slot.lock().await;
        let result = self.preview_loss(shard).await?;
        self.mark_lost_commits(shard.id).await?;
        let attempt = || async {
            let mut claim = self.claim(&shard.primary, &Premise::new(shard, None)).await?;
            let catalog = self.catalog();
            claim.execute("SET GLOBAL read_only = OFF").await?;
            let status = claim.standalone_status().await?;
            self.record_standalone(&catalog, shard, &mut claim, status).await?;
            Ok::<_, SupervisorError>(claim.execute("DO 0").await?)
        };
        let mut attempts = 1;
        while let Err(error) = attempt().await {
            if attempts == RECORD_ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
            tokio::time::sleep(FENCE_PAUSE).await;
        }
        let losses = result.may_lose.join("; ");
        let text = format!("accepted the data of {} by force; may be lost: {losses}", result.to);
        self.note(shard, NoteKind::Done, &text).await;
        Ok(result)
    }
}
