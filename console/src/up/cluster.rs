//! Runs a whole cluster from one process. The database servers, metadata nodes, proxy and HTTP port
//! start in this order and stop in reverse, except that the HTTP port stops last.

use super::{
    nodes::{self, TaskGroup},
    plan, restore,
    settings::ClusterSettings,
    summary, tls,
};
use crate::{catalog_copy::ownership, demo};
use mysql_async::{Opts, OptsBuilder, prelude::Queryable};
use shardline_admin::{
    exit::{ExitReason, Failure},
    server::Server,
    time::format_utc_ms,
};
use shardline_api::server::Readiness;
use shardline_backend::config::BackendAccount;
use shardline_backup::{archive::restore::RecoveryPlan, logical::session::wait_for_snapshot};
use shardline_base::{Policy, Shutdown, Tasks, Telemetry, chain};
use shardline_config::{ClusterFile, bootstrap as sow, seed};
use shardline_failover::{Supervisor, record::GroupRecord};
use shardline_local::{
    Account, ServerBinaries,
    directory::{CONSOLE_TOKEN, ClusterDir, ClusterDirState, RunState},
    ports::ReservedPorts,
    servers::{self, LocalShards, Servers},
};
use shardline_meta_client::{
    ClientConfig, MetaClient,
    pause::{pause_all, paused},
};
use shardline_model::{catalog::Catalog, sql::quote_identifier};
use shardline_operations::{Operations, control::pause::describe};
use shardline_proxy::config::{ClientTls, ProxyConfig};
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

/// Number of clients in the demo workload.
const LOAD_CLIENTS: u64 = 4;
/// Timeout for resolving transactions that were in doubt at the recovery point.
const SETTLED_MAX: Duration = Duration::from_secs(300);
/// How long the metadata nodes may take to stop.
const META_STOP: Duration = Duration::from_secs(8);

/// Everything needed to run a local cluster.
pub struct Cluster {
    /// The cluster's directory, locked by this process.
    pub folder: ClusterDir,
    /// Options from the command line.
    pub wishes: plan::UpOptions,
    /// The parsed `cluster.yaml`, if one was given.
    pub file: Option<ClusterFile>,
    /// The database server binaries.
    pub programs: ServerBinaries,
    /// Logs and metrics.
    pub telemetry: Telemetry,
    /// Whether to load the demo database.
    pub demo: bool,
    /// Whether to run the demo workload.
    pub load: bool,
    /// Whether to pause the events, jobs and other activities.
    pub paused: bool,
    /// The archive recovery point to restore from, if any.
    pub past: Option<RecoveryPlan>,
}

/// The components started so far, in startup order.
#[derive(Default)]
struct StartedComponents {
    servers: Option<Arc<LocalShards>>,
    meta: Option<TaskGroup>,
    client: Option<Arc<MetaClient>>,
    copy: Option<TaskGroup>,
    proxy: Option<TaskGroup>,
    admin: Option<TaskGroup>,
    load: Option<Tasks>,
    readiness: Readiness,
}

impl Cluster {
    /// Runs the cluster until a signal or a failure. `data` is the proxy's runtime. Call this on a
    /// different runtime, so that query load cannot delay heartbeats.
    pub async fn run(self, data: tokio::runtime::Handle) -> Result<(), Failure> {
        let stop = Shutdown::new();
        let signal = {
            let stop = stop.clone();
            tokio::spawn(async move {
                let signal = nodes::stop_signal().await;
                stop.trigger();
                signal
            })
        };
        let mut running = StartedComponents::default();
        let result = match stop.or(self.start(&mut running, &data)).await {
            Some(Ok(())) => tokio::select! {
                () = stop.triggered() => Ok(()),
                failure = running.failed() => Err(failure),
            },
            Some(Err(failure)) => Err(failure),
            None => Ok(()),
        };
        if stop.is_triggered() {
            let name = signal.await.map_err(|error| Failure::new(ExitReason::Failed, error))??;
            tracing::info!(signal = name, "draining");
        }
        self.folder.unpublish();
        running.stop().await;
        if result.is_ok() {
            crate::terminal::announce(&format!(
                "✓ stopped · data kept in {}",
                self.folder.root().display()
            ));
        }
        result
    }

    async fn start(
        &self,
        running: &mut StartedComponents,
        data: &tokio::runtime::Handle,
    ) -> Result<(), Failure> {
        let (folder, file) = (&self.folder, self.file.as_ref());
        let old = folder.state()?;
        if let Some(old) = &old {
            servers::end_leftovers(folder, old).await?;
        }
        let begun = Instant::now();
        let resumed = old.is_some();
        restore::check(folder, old.as_ref(), self.past.as_ref())?;
        let mut held = ReservedPorts::default();
        let mut state = plan::decide(&self.wishes, file, folder, old, &mut held)?;
        state.progress.bringing_back = self.past.is_some();
        let password = folder.path("backend.password");
        if resumed && !password.exists() {
            let message = format!("{} is missing, so no server can be reached", password.display());
            return Err(Failure::new(ExitReason::Precondition, message)
                .hint("put the file back from a copy of this directory"));
        }
        let account = Account::load_or_create(&password)?;
        folder.save(&state)?;
        folder.publish(&run_state(&state, false))?;

        let mut tuning = plan::tuning(file);
        if let Some(past) = &self.past {
            restore::unpack(past, folder, &self.programs, &account).await?;
            // A server's own events must not run before the recovery has disabled them.
            tuning.options.push("--event-scheduler=OFF".to_owned());
        }
        let servers = Servers::start(folder, &state, &self.programs, &account, &tuning).await?;
        let local = Arc::new(LocalShards::new(folder.clone(), servers, held));
        let failed_servers = running.servers.insert(local.clone()).ready(&state).await?;
        let shards_took = begun.elapsed();

        let mut seed = plan::seed(file, folder, &state)?;
        if !state.progress.seeded {
            refuse_unsupported(&seed, &account).await?;
        }
        let restored = match &self.past {
            Some(past) => Some(restore::restore_servers(past, folder, &mut seed, &account).await?),
            None => None,
        };
        let warnings = Vec::from_iter(restored.iter().flat_map(restore::RestoredState::warnings));
        let meta = self.start_meta(running, &state).await?;
        if let Some(restored) = restored {
            restored.plant(&meta).await?;
        }
        self.prepare_catalog(running, &meta, &seed, &account).await?;
        let operations = self.start_proxy(running, &state, &account, meta.clone(), data).await?;
        // This process is the whole cluster, unless an older `shardline proxy` has joined it.
        if let Err(error) = operations.control.finalize_upgrade().await {
            tracing::warn!(%error, "the upgrade is not finalized; run `shardline cluster finalize`");
        }
        operations.set_local(local);
        operations.set_demo(self.demo);
        if self.past.is_some() {
            // Transactions in doubt at the recovery point are partly visible until resolved.
            wait_for_snapshot(&operations.recovery.own_login()?, SETTLED_MAX).await?;
        }
        let admin = running.admin.insert(TaskGroup::new("admin"));
        let wanted = nodes::AdminConfig {
            listen: loopback(state.console_port),
            tls: None,
            token_file: Some(folder.path(CONSOLE_TOKEN)),
        };
        let (readiness, telemetry) = (running.readiness.clone(), self.telemetry.clone());
        let served = Some(operations.clone());
        let api = nodes::start_admin(admin, &wanted, readiness, telemetry, served).await?;
        if let Some(file) = file {
            create_databases(&state, &seed::plain_databases(file)).await?;
        }
        (state.progress.seeded, state.progress.bringing_back) = (true, false);
        folder.save(&state)?;
        let demo = self.start_demo(running, &mut state).await?;
        // This changes the saved state, so `state` must not be saved again.
        if let Err(error) = operations.topology.settle_local_replicas().await {
            tracing::warn!(%error, "cannot remove a replica that had not joined; restart the cluster");
        }
        running.readiness.set(true);

        let mut run = run_state(&state, true);
        let took_s = shards_took.as_secs_f32();
        run.headline = format!(
            "✓ {} {} ({})   ✓ ports free   ✓ shards {} up ({took_s:.1} s)   ✓ {}{demo}",
            self.programs.server.file_name().unwrap_or_default().display(),
            self.programs.short_version(),
            self.programs.server.display(),
            run.shards.join(" "),
            match (&self.past, resumed) {
                (Some(past), _) => format!("restored to {}", format_utc_ms(past.at_ms())),
                (None, true) => "resumed".to_owned(),
                (None, false) => "new cluster".to_owned(),
            },
        );
        let warnings =
            describe(&paused(&meta.catalog())).into_iter().chain(warnings).chain(failed_servers);
        run.headline.extend(warnings.map(|text| format!("\n! {text}")));
        folder.publish(&run)?;
        let link = api.map(|api| api.login_link()).transpose()?;
        crate::terminal::announce(&summary::lines(folder, &run, link.as_deref()));
        crate::terminal::announce(&format!(
            "Ready in {:.1} s · Ctrl-C stops, data is kept",
            begun.elapsed().as_secs_f32()
        ));
        Ok(())
    }

    /// Brings the catalog and the servers' roles up to date, before the proxy uses them.
    async fn prepare_catalog(
        &self,
        running: &mut StartedComponents,
        meta: &Arc<MetaClient>,
        seed: &seed::Seed,
        account: &Account,
    ) -> Result<(), Failure> {
        let catalog = Catalog::clone(&meta.catalog());
        sow::propose(meta, GroupRecord::follow_addresses(&catalog, sow::changes(&catalog, seed)?))
            .await?;
        ownership::check(meta, &login(account)).await?;
        if self.paused || self.past.is_some() {
            let changes = pause_all(&meta.catalog());
            sow::propose(meta, changes).await?;
        }
        set_up_groups(meta, account).await?;
        let copy = running.copy.insert(TaskGroup::new("catalog copy"));
        nodes::start_catalog_copy(copy, meta, login(account)).await;
        Ok(())
    }

    async fn start_meta(
        &self,
        running: &mut StartedComponents,
        state: &ClusterDirState,
    ) -> Result<Arc<MetaClient>, Failure> {
        let parts = running.meta.insert(TaskGroup::new("metadata"));
        for config in plan::meta_nodes(&self.folder, state) {
            nodes::start_meta(parts, config).await?;
        }
        // The client must outlive the proxy, which uses it to release its lease.
        let mut config =
            ClientConfig::new(state.meta_ports.iter().map(|port| loopback(*port).to_string()));
        config.lease_file = Some(self.folder.path("proxy.lease"));
        let client = MetaClient::connect(config, &Shutdown::new()).await.map_err(|error| {
            Failure::new(
                ExitReason::Failed,
                format!("cannot connect to the metadata service: {}", chain(&error)),
            )
        })?;
        running.client = Some(client.clone());
        Ok(client)
    }

    async fn start_proxy(
        &self,
        running: &mut StartedComponents,
        state: &ClusterDirState,
        account: &Account,
        meta: Arc<MetaClient>,
        data: &tokio::runtime::Handle,
    ) -> Result<Arc<Operations>, Failure> {
        let paths = tls::load_or_create(&self.folder)?;
        let backend =
            BackendAccount { user: account.user.clone(), password: account.password.clone() };
        let mut config = ProxyConfig::new(loopback(state.sql_port), backend);
        config.tls = ClientTls::Files { certificate: paths.certificate, key: paths.key };
        config.server_version = self.programs.greeting();
        config.sql_audit_dir = Some(self.folder.path("sql-audit"));
        config.extended_metadata = self.programs.is_mariadb();
        config.settings = Some(Arc::new(ClusterSettings::default()));
        let parts = running.proxy.insert(TaskGroup::new("proxy"));
        nodes::start_proxy(parts, config, meta, data).await
    }

    /// Loads the demo if it is requested and not yet loaded. Returns text for the startup summary.
    async fn start_demo(
        &self,
        running: &mut StartedComponents,
        state: &mut ClusterDirState,
    ) -> Result<String, Failure> {
        if !self.demo {
            // From now on, the database of an interrupted load may hold the user's own data.
            if !state.progress.demo_loaded && std::mem::take(&mut state.progress.demo_begun) {
                self.folder.save(state)?;
            }
            return Ok(String::new());
        }
        let options = client_options(state.sql_port, None);
        let failed = |error: demo::DemoError| {
            Failure::new(ExitReason::Failed, format!("cannot load the demo: {}", chain(&error)))
        };
        if !state.progress.demo_loaded {
            if !state.progress.demo_begun {
                demo::check_name(&options).await.map_err(failed)?;
                state.progress.demo_begun = true;
                self.folder.save(state)?;
            }
            let shards = state.data_shard_names();
            demo::load(&options, &shards).await.map_err(failed)?;
            state.progress.demo_loaded = true;
            self.folder.save(state)?;
        }
        if self.load {
            let tasks = running.load.insert(Tasks::new("load", &Shutdown::new()));
            let options = client_options(state.sql_port, Some(demo::schema::DATABASE));
            for client in 1..=LOAD_CLIENTS {
                let work = demo::load::run(options.clone(), client, tasks.shutdown().clone());
                tasks.spawn(format!("load client {client}"), Policy::Isolated, work);
            }
        }
        let rows = demo::schema::ACCOUNTS;
        Ok(format!(
            "   ✓ demo: bank.account {rows} rows on {} shards",
            state.data_shard_names().len()
        ))
    }
}

impl StartedComponents {
    /// Waits until an essential component exits.
    async fn failed(&self) -> Failure {
        let (Some(meta), Some(copy), Some(proxy), Some(admin)) =
            (&self.meta, &self.copy, &self.proxy, &self.admin)
        else {
            return Failure::new(ExitReason::Failed, "some components were not started");
        };
        tokio::select! {
            failure = meta.failed() => failure,
            failure = copy.failed() => failure,
            failure = proxy.failed() => failure,
            failure = admin.failed() => failure,
        }
    }

    /// Shuts down gracefully: rejects new work, drains the proxy, then stops the rest.
    async fn stop(self) {
        self.readiness.set(false);
        if let Some(load) = self.load {
            load.stop_within(Duration::from_secs(2)).await;
        }
        if let Some(proxy) = self.proxy {
            proxy.stop(nodes::PROXY_STOP).await;
        }
        if let Some(copy) = self.copy {
            copy.stop(META_STOP).await;
        }
        if let Some(client) = self.client {
            client.stop().await;
        }
        if let Some(meta) = self.meta {
            meta.stop(META_STOP).await;
        }
        if let Some(servers) = self.servers {
            servers.stop().await;
        }
        if let Some(admin) = self.admin {
            admin.stop(Duration::from_secs(3)).await;
        }
    }
}

/// Assigns primary and replica roles in each replica group before the proxy needs them.
async fn set_up_groups(meta: &Arc<MetaClient>, account: &Account) -> Result<(), Failure> {
    match Supervisor::new(meta.clone(), login(account)).set_up().await {
        // The other shards can serve, and every repair command needs a proxy.
        Err(reason) if !meta.catalog().databases.is_empty() => {
            tracing::error!(reason, "a shard cannot commit; see `shardline shard journal`");
            Ok(())
        }
        set_up => set_up.map_err(|reason| Failure::new(ExitReason::Failed, reason)),
    }
}

/// Rejects a new cluster on a server that is known to be unsupported. A server that is not yet
/// reachable is skipped; the statements that need it report the error.
async fn refuse_unsupported(seed: &seed::Seed, account: &Account) -> Result<(), Failure> {
    for shard in &seed.shards {
        if let Ok(mut server) = Server::connect(&shard.name, &shard.primary, &login(account)).await
        {
            server.refuse_unsupported().await?;
        }
    }
    Ok(())
}

fn login(account: &Account) -> shardline_mysql::account::Account {
    let (user, password) = (account.user.clone(), account.password.clone());
    shardline_mysql::account::Account { user, password, roots: None }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

fn run_state(state: &ClusterDirState, ready: bool) -> RunState {
    RunState {
        pid: std::process::id(),
        ready,
        sql_port: state.sql_port,
        console_port: state.console_port,
        meta: state.meta_ports.iter().map(|port| loopback(*port).to_string()).collect(),
        shards: state.data_shard_names(),
        demo: state.progress.demo_loaded,
        headline: String::new(),
    }
}

fn client_options(port: u16, database: Option<&str>) -> Opts {
    OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(port)
        .prefer_socket(false)
        .user(Some("root"))
        .db_name(database)
        .into()
}

/// Creates the databases declared in the file through the proxy, as a client would.
async fn create_databases(state: &ClusterDirState, names: &[String]) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let failed = |error: mysql_async::Error| {
        Failure::new(
            ExitReason::Failed,
            format!("cannot create the databases in cluster.yaml: {}", chain(&error)),
        )
    };
    let options = client_options(state.sql_port, None);
    let mut connection = mysql_async::Conn::new(options).await.map_err(failed)?;
    for name in names {
        let statement = format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(name));
        connection.query_drop(statement).await.map_err(failed)?;
    }
    connection.disconnect().await.map_err(failed)
}
