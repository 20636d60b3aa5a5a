//! Adds a shard. Its server receives the schema, then the broadcast tables by copy and change
//! stream. The catalog then marks it as joining, so that all new changes reach it, and it serves
//! once no older write is in flight. It owns no data until a rebalance moves some there.

use super::{Topology, new_server, new_settings};
use crate::{ShardView, control::schema_copy};
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::Server};
use shardline_backup::server_dump::environment::copy_reference_data;
use shardline_base::unix_s;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard, ShardStatus, TableKind},
    change::Change,
    moves::JobKind,
    schema::{SHARD_ADD_LOCK, SchemaStage},
    sql::quote_identifier,
};
use shardline_rebalancer::{
    Direction, FlowSettings, MoveError, MoveSpec, MovedRows, Mover, TableSpec, preflight::Severity,
    spec::NAME_MAX,
};
use shardline_replicate::verify::DIFFERENCE_ADVICE;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Maximum time that writes to broadcast tables are blocked while the change stream drains.
const STANDSTILL_MAX: Duration = Duration::from_millis(800);
/// Maximum attempts to drain the change stream; writes resume between attempts.
const ATTEMPTS_MAX: u32 = 60;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);
/// Maximum wait for running schema changes. New ones wait meanwhile, by default for up to 50 s.
const SCHEMA_CHANGE_WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_PERIOD: Duration = Duration::from_millis(50);
/// Maximum attempts to add a shard while the schema changes.
const JOINS_MAX: u32 = 3;
/// The error codes of an attempt that a schema change has overtaken.
const CHANGED_MEANWHILE: &str = "changed_meanwhile";
const COPY_FAILED: &str = "copy";
/// Timeout for copying the broadcast tables.
const COPY_MAX: Duration = Duration::from_secs(6 * 3_600);

/// A request to add a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AddRequest {
    /// Shard name.
    pub name: String,
    /// Start the shard's server on this host, in a cluster whose servers Shardline runs.
    pub local: bool,
    /// Address of an already running primary, as `host:port`.
    pub primary: Option<String>,
    /// Addresses of the replicas, as `host:port`.
    pub replicas: Vec<String>,
    /// Add it as a compute node, which owns no rows and runs cross-shard statements.
    pub compute: bool,
}

/// The copy that keeps broadcast tables in sync on the new server until it serves.
struct BroadcastCopy {
    mover: Mover,
    tables: Vec<TableSpec>,
}

impl Topology {
    /// Adds a shard. An interrupted attempt starts again, since the tables may have changed since.
    ///
    /// # Errors
    /// The shard cannot be added. The operation can be retried.
    pub async fn add_shard(&self, request: &AddRequest) -> Result<ShardView, OperationError> {
        let _alone = self.membership.start_alone(()).map_err(|_| {
            OperationError::precondition("busy", "another shard is being added or removed")
        })?;
        for _ in 0..JOINS_MAX {
            self.control.wait_behind(|it| it.schema_changes.values().next().map(|it| it.job)).await;
            let last_job = self.control.catalog().last_ids.job;
            let error = match Box::pin(self.try_add_shard(request)).await {
                Ok(shard) => return Ok(shard),
                Err(error) => error,
            };
            // DDL on a broadcast table ends its copy.
            let catalog = self.control.catalog();
            let has_ddl =
                catalog.jobs.values().any(|it| it.id.0 > last_job && it.kind == JobKind::Schema);
            if !(has_ddl && [CHANGED_MEANWHILE, COPY_FAILED].contains(&error.code.as_str())) {
                return Err(error);
            }
            tracing::info!(%error, "adding the shard starts again after a schema change");
        }
        let message = format!("schema changes overtook {JOINS_MAX} attempts to add the shard");
        Err(OperationError::precondition(CHANGED_MEANWHILE, message)
            .hint(format!("retry when they have ended: shardline shard add {}", request.name)))
    }

    async fn try_add_shard(&self, request: &AddRequest) -> Result<ShardView, OperationError> {
        let known = self.control.catalog().shard_named(&request.name).cloned();
        if let Some(shard) = known.as_ref().filter(|it| !self.control.catalog().is_joining(it.id)) {
            let message = format!("shard {} already exists", shard.name);
            return Err(OperationError::precondition("exists", message));
        }
        Box::pin(self.control.require_equal_copies()).await?;
        let catalog = self.control.catalog();
        if let Some(shard) = catalog.shards.values().find(|shard| !catalog.is_joining(shard.id)) {
            let mut server = self.control.server(&shard.name, &shard.primary).await?;
            Box::pin(new_settings::refuse_changed_defaults(&catalog, &mut server)).await?;
        }
        drop(catalog);
        let (primary, replicas) = self.new_server(request).await?;
        // Only that server was checked for data, which the copy would overwrite.
        if let Some(shard) = known.as_ref().filter(|shard| shard.primary != primary) {
            let (name, server) = (&shard.name, shardline_admin::server::place(&shard.primary));
            let message = format!("shard {name} is already joining on {server}");
            return Err(OperationError::precondition("exists", message)
                .hint(format!("name that server, or run `shardline shard remove {name}` first")));
        }
        if let Some(shard) = &known {
            self.mark_former_shard(&self.control.catalog(), shard).await;
            let removed = self.control.propose(Change::RemoveShard { id: shard.id }).await?;
            self.control.wait_for_acknowledgement(removed.epoch).await?;
        }
        let catalog = self.control.catalog();
        let mut target = self.control.server(&request.name, &primary).await?;
        target.refuse_unsupported().await?;
        let source = catalog.shards.values().find(|shard| !catalog.is_joining(shard.id)).cloned();
        let Some(source) = source else {
            // The first shard has nothing to copy.
            let change = Change::AddShard { name: request.name.clone(), primary, replicas };
            self.control.propose(change).await?;
            return self.shard(&request.name).await;
        };
        let mut from = self.control.server(&source.name, &source.primary).await?;
        self.require_intact(&source).await?;
        self.refuse_known_server(&catalog, &primary)?;
        self.refuse_same_server(&catalog, &mut target).await?;
        let account = &self.control.account;
        if request.local {
            copy_reference_data((&source.primary, account), (&primary, account)).await?;
            new_settings::adopt(&mut target, &mut from).await?;
            // A session keeps the values that it began with.
            target = self.control.server(&request.name, &primary).await?;
        }
        new_settings::refuse_other_zone(&mut target, &mut from).await?;
        new_settings::refuse_differing(&catalog, &mut target, &mut from).await?;
        for replica in &replicas {
            // A replica may start later; the inspection compares it then.
            let Ok(mut replica) = self.control.server(&request.name, replica).await else {
                let replica = shardline_admin::server::place(replica);
                tracing::warn!(replica, "cannot compare the settings of an unreachable replica");
                continue;
            };
            new_settings::refuse_other_zone(&mut replica, &mut from).await?;
            new_settings::refuse_other_variables(&mut replica, &mut from).await?;
        }
        match known {
            Some(_) => new_server::clear(&catalog, &mut target).await?,
            None => new_server::prepare(&catalog, &mut target).await?,
        }
        if !request.local {
            copy_reference_data((&source.primary, account), (&primary, account)).await?;
        }
        let servers = [&source.primary, &primary];
        let mut copied = schema_copy::CopiedTables::new();
        schema_copy::copy_schema(&catalog, servers, &self.control.account, &mut copied).await?;
        let mut copying = self.copying(&request.name, &catalog, &source, &primary)?;
        if let Some(copying) = &mut copying {
            copy(&mut copying.mover).await.map_err(copy_failed)?;
        }
        let join =
            Change::JoinShard { name: request.name.clone(), primary: primary.clone(), replicas };
        self.control.wait_until_accepted(&join).await;
        let since = self.control.propose(join).await?.epoch;
        self.control.wait_for_acknowledgement(since).await?;
        // The catalog does not show all DDL since the first copy: it lacks routines and indexes.
        let now = self.block_schema_changes(&mut from).await?;
        if schema_copy::copy_schema(&now, servers, &self.control.account, &mut copied).await?
            || broadcast(&now) != broadcast(&catalog)
        {
            return Err(
                schema_changed().hint(format!("retry: shardline shard add {}", request.name))
            );
        }
        self.serve(request, &now, (from, servers), copying).await?;
        if let Some(local) = self.local.get().filter(|_| request.local) {
            local.joined(&request.name, request.compute).await?;
        }
        self.shard(&request.name).await
    }

    /// Makes schema changes wait until `first` is closed, and returns the catalog once none runs.
    async fn block_schema_changes(&self, first: &mut Server) -> Result<Catalog, OperationError> {
        let lock = format!("SELECT 1 FROM DUAL WHERE GET_LOCK('{SHARD_ADD_LOCK}', 1)");
        let deadline = Instant::now() + SCHEMA_CHANGE_WAIT_MAX;
        while Instant::now() < deadline {
            let is_locked = !first.rows(&lock).await?.is_empty();
            let status = self.control.meta.cluster_status().await;
            let catalog = self.control.catalog();
            if is_locked
                && status.is_ok_and(|it| it.epoch <= catalog.epoch)
                && catalog.schema_changes.values().all(|it| it.stage == SchemaStage::Waiting)
            {
                return Ok(catalog);
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
        Err(schema_changed().hint("wait for the schema changes in SHOW JOBS, then retry"))
    }

    /// Takes a shard from joining to serving. The connection `from` blocks schema changes.
    async fn serve(
        &self,
        request: &AddRequest,
        now: &Catalog,
        (mut from, servers): (Server, [&ServerAddress; 2]),
        copying: Option<BroadcastCopy>,
    ) -> Result<(), OperationError> {
        let mut done = None;
        if let Some(BroadcastCopy { mut mover, tables }) = copying {
            let verified = mover.verify().await.map_err(copy_failed)?;
            if let Some(difference) = verified.differences.first() {
                return Err(OperationError::failed(
                    "differs",
                    format!(
                        "broadcast tables differ between the source and the new shard: \
                         {difference}"
                    ),
                )
                .hint(DIFFERENCE_ADVICE));
            }
            end_stream(&mut mover, &tables, &mut from).await?;
            done = Some(mover);
        }
        schema_copy::copy_read_only(now, servers, &self.control.account).await?;
        let id = now.shard_named(&request.name).map(|shard| shard.id);
        let id = id.ok_or_else(|| OperationError::not_found("shard", &request.name))?;
        self.control.join_binlog(id).await?;
        let apart = request.compute.then_some(ShardStatus::Computing);
        // A lost connection has lost its lock.
        from.run("DO 1").await?;
        let epoch = self.control.propose(Change::SetApart { id, apart }).await?.epoch;
        drop(from);
        if let Some(mut mover) = done
            && let Err(error) = mover.forget().await
        {
            tracing::warn!(%error, "cannot remove the join state from the new shard's server");
        }
        self.control.wait_for_acknowledgement(epoch).await
    }

    /// Returns the new shard's primary and replicas, starting a local server if requested.
    async fn new_server(
        &self,
        request: &AddRequest,
    ) -> Result<(ServerAddress, Vec<ServerAddress>), OperationError> {
        let replicas = request.replicas.iter();
        let replicas = replicas.map(|text| address(text)).collect::<Result<Vec<_>, _>>()?;
        match (&request.primary, request.local) {
            (Some(primary), false) => Ok((address(primary)?, replicas)),
            (None, true) => match self.local.get() {
                Some(local) => Ok((local.add(&request.name).await?, replicas)),
                None => Err(OperationError::precondition(
                    "not_local",
                    "this process does not manage the cluster's servers",
                )
                .hint("start the server yourself and pass --primary HOST:PORT")),
            },
            (Some(_), true) | (None, false) => Err(OperationError::usage(
                "a new shard needs either --local or --primary HOST:PORT",
            )),
        }
    }

    pub(crate) fn refuse_known_server(
        &self,
        catalog: &Catalog,
        primary: &ServerAddress,
    ) -> Result<(), OperationError> {
        let same = |shard: &&Arc<Shard>| {
            (&shard.primary.host, shard.primary.port) == (&primary.host, primary.port)
        };
        match catalog.shards.values().find(same) {
            Some(shard) => Err(OperationError::precondition(
                "exists",
                format!("that server already belongs to shard {}", shard.name),
            )),
            None => Ok(()),
        }
    }

    /// Prepares the copy of the broadcast tables; `None` if there are none.
    fn copying(
        &self,
        name: &str,
        catalog: &Catalog,
        source: &Shard,
        target: &ServerAddress,
    ) -> Result<Option<BroadcastCopy>, OperationError> {
        let tables: Vec<TableSpec> = broadcast(catalog)
            .into_iter()
            .map(|(database, table)| TableSpec {
                proxies_enforce_keys: catalog.has_all_details(),
                database,
                table,
                key_columns: Vec::new(),
                key_types: Vec::new(),
                units: MovedRows::All,
            })
            .collect();
        if tables.is_empty() {
            return Ok(None);
        }
        let mut id = format!("join-{name}");
        id.truncate(id.floor_char_boundary(NAME_MAX));
        let spec = MoveSpec {
            id,
            owner: format!("join-{}-{}", std::process::id(), unix_s()),
            tables: tables.clone(),
            source: self.control.endpoint(&source.primary),
            target: self.control.endpoint(target),
        };
        let mover = Mover::new(spec, FlowSettings::default()).map_err(copy_failed)?;
        Ok(Some(BroadcastCopy { mover, tables }))
    }
}

/// Copies the tables, and leaves the change stream running.
async fn copy(mover: &mut Mover) -> Result<(), MoveError> {
    if mover.is_prepared().await? {
        // Left by an interrupted attempt, whose copied rows have been dropped.
        mover.forget().await?;
    }
    let findings = mover.preflight().await?;
    let hinders = |severity| severity == Severity::Blocking;
    if let Some(finding) = findings.iter().find(|finding| hinders(finding.severity)) {
        let (id, reason) = ("to the new shard".to_owned(), finding.to_string());
        return Err(MoveError::Step { id, step: "copy the broadcast tables", reason });
    }
    mover.prepare().await?;
    mover.start(Direction::Forward).await?;
    let late = |_| MoveError::TimedOut {
        what: "copying the broadcast tables",
        limit_ms: u64::try_from(COPY_MAX.as_millis()).unwrap_or(u64::MAX),
    };
    tokio::time::timeout(COPY_MAX, mover.copied()).await.map_err(late)?
}

fn schema_changed() -> OperationError {
    let message = "the schema changed while the shard was being added";
    OperationError::precondition(CHANGED_MEANWHILE, message)
}

/// Drains and stops the change stream under a read lock on the source tables, so that every write
/// to them has committed and reached the new server.
async fn end_stream(
    mover: &mut Mover,
    tables: &[TableSpec],
    source: &mut Server,
) -> Result<(), OperationError> {
    let names = tables.iter().map(|table| {
        format!("{}.{} READ", quote_identifier(&table.database), quote_identifier(&table.table))
    });
    let lock = format!("LOCK TABLES {}", names.collect::<Vec<_>>().join(", "));
    source.run("SET SESSION lock_wait_timeout = 1").await?;
    let mut last = None;
    for _ in 0..ATTEMPTS_MAX {
        let ended = match source.run(&lock).await {
            Ok(()) => mover.drain(STANDSTILL_MAX).await.map_err(copy_failed),
            Err(error) => Err(error),
        };
        match ended {
            Ok(_) => {
                mover.stop().await;
                return source.run("UNLOCK TABLES").await;
            }
            Err(error) => last = Some(error),
        }
        source.run("UNLOCK TABLES").await?;
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
    let why = last.map_or_else(String::new, |error| format!(": {error}"));
    Err(OperationError::timed_out(
        "busy",
        format!("cannot pause writes to the broadcast tables{why}"),
    )
    .hint("check SHOW PROCESSLIST for long transactions, then retry"))
}

/// Lists all broadcast tables, as database and name.
fn broadcast(catalog: &Catalog) -> Vec<(String, String)> {
    catalog
        .tables()
        .filter(|table| table.kind == TableKind::Broadcast && !table.is_view())
        .map(|table| (table.database.clone(), table.name.clone()))
        .collect()
}

pub(super) fn address(text: &str) -> Result<ServerAddress, OperationError> {
    shardline_config::seed::server_address(text, None).map_err(OperationError::usage)
}

fn copy_failed(error: MoveError) -> OperationError {
    OperationError::failed(COPY_FAILED, shardline_base::chain(&error))
        .hint("fix the error, then run the command again")
}
