//! Starts a metadata node, a proxy or an HTTP port. `shardline up` combines these components in one
//! process; `shardline meta` and `shardline proxy` run them separately.

use crate::catalog_copy::keeper::CopyKeeper;
use parking_lot::Mutex;
use shardline_admin::{
    exit::{ExitReason, Failure},
    secret,
};
use shardline_api::{
    Api, ApiSettings,
    listener::{self, AdminTls},
    server::{self as admin, Readiness},
};
use shardline_base::{Policy, Shutdown, Tasks, Telemetry, chain};
use shardline_failover::Supervisor;
use shardline_meta_client::{MetaClient, pause::Activity};
use shardline_mysql::account::Account;
use shardline_operations::Operations;
use shardline_proxy::config::{ClientTls, ProxyConfig};
use shardline_rebalancer::{FlowSettings, driver::Driver};
use shardline_wire::tls::Roots;
use std::{
    future::Future,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// How long the HTTP port may take to finish its responses at shutdown.
const ADMIN_STOP: Duration = Duration::from_secs(2);

/// Shutdown timeout for a proxy; longer than its drain time.
pub const PROXY_STOP: Duration = Duration::from_secs(12);

/// A group of essential tasks. Records the first failure.
pub struct TaskGroup {
    tasks: Tasks,
    failure: Arc<Mutex<Option<Failure>>>,
}

impl TaskGroup {
    /// Creates an empty group.
    pub fn new(name: &'static str) -> Self {
        Self { tasks: Tasks::new(name, &Shutdown::new()), failure: Arc::default() }
    }

    /// Returns the handle that shuts the group down.
    pub fn shutdown(&self) -> &Shutdown {
        self.tasks.shutdown()
    }

    /// Spawns an essential task on the current runtime.
    pub fn run<E>(
        &self,
        name: impl Into<std::borrow::Cow<'static, str>>,
        part: impl Future<Output = Result<(), E>> + Send + 'static,
    ) where
        E: std::error::Error + Send + 'static,
    {
        let (name, failure) = (name.into(), self.failure.clone());
        let label = name.clone();
        self.tasks.spawn(name, Policy::Essential, async move {
            if let Err(error) = part.await {
                let text = format!("{label}: {}", chain(&error));
                failure.lock().get_or_insert_with(|| Failure::new(ExitReason::Failed, text));
            }
        });
    }

    /// Runs a background task on the current runtime, and restarts it if it panics.
    pub fn keep_running<F>(
        &self,
        name: &'static str,
        start: impl FnMut(Shutdown) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn_restarting(name, start);
    }

    /// Like [`Self::keep_running`], from the time when `activity` is not paused.
    fn keep_running_once_resumed<F>(
        &self,
        activity: Activity,
        meta: &Arc<MetaClient>,
        mut start: impl FnMut(Shutdown) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let meta = meta.clone();
        self.keep_running(activity.name(), move |stop| {
            let (meta, work) = (meta.clone(), Box::pin(start(stop.clone())));
            async move {
                if activity.resumed(&meta, &stop).await {
                    work.await;
                }
            }
        });
    }

    /// Waits until a task exits unexpectedly and returns the cause.
    pub async fn failed(&self) -> Failure {
        self.tasks.shutdown().triggered().await;
        self.take_failure().unwrap_or_else(|| {
            Failure::new(ExitReason::Failed, "a component exited unexpectedly; see the log")
        })
    }

    /// Stops all tasks, waiting at most `limit`.
    pub async fn stop(&self, limit: Duration) {
        self.tasks.stop_within(limit).await;
    }

    fn take_failure(&self) -> Option<Failure> {
        self.failure.lock().take()
    }
}

/// Builds and runs a metadata node.
pub async fn start_meta(parts: &TaskGroup, config: shardline_meta::Config) -> Result<(), Failure> {
    let id = config.node_id;
    let node = config.build().await.map_err(|error| {
        Failure::new(
            ExitReason::Failed,
            format!("cannot start metadata node {id}: {}", chain(&error)),
        )
    })?;
    parts.run(format!("metadata node {id}"), node.run(parts.shutdown().clone()));
    Ok(())
}

/// Settings of a process's HTTP port.
#[derive(Clone, Debug)]
pub struct AdminConfig {
    /// Listen address.
    pub listen: SocketAddr,
    /// TLS files; required on a non-loopback address.
    pub tls: Option<AdminTls>,
    /// File that contains the local API token; created if it does not exist.
    pub token_file: Option<PathBuf>,
}

/// Binds and serves the HTTP port of a process.
pub async fn start_admin(
    parts: &TaskGroup,
    wanted: &AdminConfig,
    readiness: Readiness,
    telemetry: Telemetry,
    operations: Option<Arc<Operations>>,
) -> Result<Option<Arc<Api>>, Failure> {
    let listener = listener::listen(wanted.listen, wanted.tls.as_ref()).await?;
    if let (Some(operations), Some(tls)) = (&operations, &wanted.tls) {
        operations.add_certificate(tls.certificate.clone());
    }
    let local_token = wanted.token_file.as_deref().map(local_token).transpose()?;
    let stop = parts.shutdown().clone();
    let settings =
        ApiSettings { local_token, beyond_loopback: listener.has_tls(), stop: stop.clone() };
    let api = match operations {
        Some(operations) => Some(Api::new(operations, readiness.clone(), settings)?),
        None => None,
    };
    parts.run("telemetry", {
        let (telemetry, stop) = (telemetry.clone(), stop.clone());
        async move {
            telemetry.run(stop).await;
            Ok::<(), std::io::Error>(())
        }
    });
    let served = admin::serve(listener, readiness, telemetry, api.clone(), stop.clone());
    parts.run("http", async move {
        // A client that does not read its response must not delay shutdown.
        let deadline = async {
            stop.triggered().await;
            tokio::time::sleep(ADMIN_STOP).await;
        };
        tokio::select! {
            served = served => served,
            () = deadline => Ok(()),
        }
    });
    Ok(api)
}

/// Returns the hash of the token in a file, creating the file if it does not exist.
fn local_token(path: &std::path::Path) -> Result<secret::SecretHash, Failure> {
    let token = match std::fs::read_to_string(path) {
        Ok(token) if !token.trim().is_empty() => token.trim().to_owned(),
        Ok(_) => {
            return Err(Failure::new(
                ExitReason::Usage,
                format!("token file {} is empty", path.display()),
            ));
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let token = format!("local_{}", secret::generate()?);
            shardline_local::account::write_secret(path, &token)?;
            token
        }
        Err(error) => {
            let path = path.display();
            return Err(Failure::new(ExitReason::Failed, format!("cannot read {path}: {error}")));
        }
    };
    Ok(secret::hash(&token))
}

/// Waits for SIGTERM or SIGINT. A second signal exits the process immediately, and the kernel then
/// signals its database servers.
pub async fn stop_signal() -> Result<&'static str, Failure> {
    use tokio::signal::unix::{SignalKind, signal};
    let failed = |error| {
        Failure::new(ExitReason::Failed, format!("cannot install signal handlers: {error}"))
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let name = tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    };
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        eprintln!("second signal received; exiting immediately");
        std::process::exit(130);
    });
    Ok(name)
}

/// Reads the CA certificates that verify the shards' database servers.
///
/// # Errors
/// The file is unreadable or contains no certificate.
pub fn roots(path: &Path) -> Result<Roots, Failure> {
    let wrong = |why: String| {
        Failure::new(
            ExitReason::Usage,
            format!("cannot load CA certificates from {}: {why}", path.display()),
        )
    };
    let pem = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
    Roots::new(pem).map_err(|error| wrong(chain(&error)))
}

/// Starts copying the catalog to the shards. `parts` must outlive the proxy, which changes the
/// catalog while it drains.
pub async fn start_catalog_copy(parts: &TaskGroup, meta: &Arc<MetaClient>, account: Account) {
    let (keeper, epoch) = (CopyKeeper::install(meta, account), meta.catalog().epoch);
    parts.run("catalog copy", keeper.clone().run(meta.clone(), parts.shutdown().clone()));
    keeper.stored(epoch).await;
}

/// Builds and runs a proxy on the `data` runtime, and starts the cluster's background services.
pub async fn start_proxy(
    parts: &TaskGroup,
    mut config: ProxyConfig,
    meta: Arc<MetaClient>,
    data: &tokio::runtime::Handle,
) -> Result<Arc<Operations>, Failure> {
    let listen = config.listen;
    let account = config.account();
    let (jobs, names) = (meta.clone(), meta.clone());
    let operations = Operations::new(meta.clone(), account.clone());
    let supervisor = Supervisor::new(meta.clone(), account.clone());
    operations.set_supervisor(supervisor.clone());
    if let ClientTls::Files { certificate, .. } = &config.tls {
        operations.add_certificate(certificate.clone());
    }
    config.operations = Some(operations.clone());
    config.server_gate = Some(supervisor.clone());
    let built = data.spawn(config.build(meta.clone())).await;
    let proxy =
        built.map_err(|error| Failure::new(ExitReason::Failed, error))?.map_err(|error| {
            Failure::new(
                ExitReason::Failed,
                format!("cannot start the proxy on {listen}: {}", chain(&error)),
            )
        })?;
    let gate = supervisor.clone();
    let admit = move |shard| shardline_backend::gate::ServerGate::admit(gate.clone(), shard);
    let handle = proxy.inside();
    let end_reshard = move |table| handle.end_reshard(table);
    let settings = FlowSettings::default();
    let driver = Driver::new(jobs, account, settings, proxy.incarnation(), admit, end_reshard);
    operations.set_driver(driver.clone());
    operations.set_proxy_handle(proxy.inside());
    supervisor.set_incarnation(proxy.incarnation());
    parts.keep_running("supervisor", move |stop| supervisor.clone().run(stop));
    let inside = proxy.inside();
    parts.keep_running("traces", move |stop| {
        crate::traces::send(inside.clone(), names.clone(), stop)
    });
    let [journal, alarms, backups, archive, rotation, binlog, imports] =
        [(); 7].map(|()| operations.clone());
    parts.keep_running("journal", move |stop| journal.clone().run(stop));
    parts.keep_running("alarms", move |stop| alarms.monitoring.clone().watch_alarms(stop));
    parts.keep_running("backups", move |stop| backups.clone().run_schedules(stop));
    parts.keep_running_once_resumed(Activity::Archive, &meta, move |stop| {
        archive.recovery.clone().run_archiver(stop)
    });
    parts.keep_running_once_resumed(Activity::Rotation, &meta, move |stop| {
        rotation.clone().run_rotations(stop)
    });
    parts.keep_running_once_resumed(Activity::Binlog, &meta, move |stop| {
        binlog.clone().run_binlog_merger(stop)
    });
    parts.keep_running("imports", move |stop| imports.imports.run(stop));
    let statistics = operations.statistics.clone();
    parts.keep_running("slow history", move |stop| statistics.clone().keep_slow_history(stop));
    parts.keep_running("jobs", move |stop| driver.clone().run(stop));
    let _on_data = data.enter();
    parts.run("proxy", proxy.run(parts.shutdown().clone()));
    Ok(operations)
}
