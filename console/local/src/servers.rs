//! The database servers of a local cluster: copied from one template, started together and
//! supervised until shutdown. Servers can be added or stopped while the others keep running.

use crate::{
    Account, ServerBinaries, ServerSettings, ServerState, Spawner, Supervisor, Template,
    account::LOOPBACK,
    directory::{BACKUPS, ClusterDir, ClusterDirState, LocalServer, LocalShard, first_server_port},
    leftover,
    ports::{PortRequest, ReservedPorts},
    settings::ServerTuning,
};
use shardline_admin::{
    error::OperationError,
    exit::{ExitReason, Failure},
};
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_model::catalog::ServerAddress;
use shardline_model::retention_clock::RetentionClock;
use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use tokio::sync::{Mutex, watch};

/// Shutdown timeout; longer than a supervisor takes to stop or kill its server.
const STOP_LIMIT: Duration = Duration::from_secs(25);
/// Maximum number of local shards.
const LOCAL_SHARDS_MAX: usize = 64;

/// The running database servers of a local cluster.
pub struct Servers {
    tasks: Tasks,
    /// The binaries that the servers are started from.
    programs: ServerBinaries,
    account: Account,
    tuning: ServerTuning,
    spawner: Spawner,
    sockets: PathBuf,
    running: BTreeMap<String, ServerHandle>,
}

struct ServerHandle {
    state: watch::Receiver<ServerState>,
    replicated: watch::Sender<bool>,
    stop: Shutdown,
}

/// Stops servers left over from an earlier run in this directory, to free their ports and files.
pub async fn end_leftovers(folder: &ClusterDir, state: &ClusterDirState) -> Result<(), Failure> {
    for server in state.servers() {
        for pid in leftover::end_all(&folder.shard_data(&server.name)).await? {
            tracing::warn!(server = %server.name, pid, "stopped a server left over from an earlier run");
        }
    }
    Ok(())
}

impl Servers {
    /// Creates any missing data directories and starts all servers.
    pub async fn start(
        folder: &ClusterDir,
        state: &ClusterDirState,
        programs: &ServerBinaries,
        account: &Account,
        tuning: &ServerTuning,
    ) -> Result<Self, Failure> {
        prepare_folders(folder, &state.servers(), programs, account).await?;
        let helper = std::env::current_exe().map_err(|error| {
            Failure::new(ExitReason::Failed, format!("cannot locate the shardline binary: {error}"))
        })?;
        let spawner =
            Spawner::start(helper).map_err(|error| Failure::new(ExitReason::Failed, error))?;
        let mut servers = Self {
            tasks: Tasks::new("servers", &Shutdown::new()),
            programs: programs.clone(),
            account: account.clone(),
            tuning: tuning.clone(),
            spawner,
            sockets: folder.socket_folder(state)?,
            running: BTreeMap::new(),
        };
        servers.tuning.options.splice(..0, folder.recovered_options()?);
        servers.tuning.options.extend(folder.fixed_options().iter().map(|it| (*it).to_owned()));
        for server in state.servers() {
            servers.start_one(folder, &server);
        }
        Ok(servers)
    }

    /// Starts one server, whose data directory must exist.
    pub(super) fn start_one(&mut self, folder: &ClusterDir, server: &LocalServer) {
        let (replicated, is_replicated) = watch::channel(server.replicated);
        let supervisor = Supervisor {
            name: server.name.clone(),
            settings: ServerSettings {
                data_dir: folder.shard_data(&server.name),
                socket: self.socket(&server.name),
                listen: SocketAddr::from((Ipv4Addr::LOCALHOST, server.port)),
                error_log: folder.path("shards").join(&server.name).join("error.log"),
                server_id: server.server_id,
                replicated: server.replicated,
                tuning: self.tuning.clone(),
            },
            replicated: is_replicated,
            zone_files: folder.zone_files(&server.name),
            programs: self.programs.clone(),
            account: self.account.clone(),
            spawner: self.spawner.clone(),
        };
        let (sender, receiver) = watch::channel(ServerState::Starting);
        let stop = self.tasks.shutdown().child();
        let running = ServerHandle { state: receiver, replicated, stop: stop.clone() };
        self.running.insert(server.name.clone(), running);
        self.tasks.spawn(format!("server {}", server.name), Policy::Isolated, async move {
            if let Err(error) = supervisor.run(stop, sender.clone()).await {
                let reason = shardline_base::chain(&error);
                sender.send_replace(ServerState::Down { reason });
            }
        });
    }

    fn socket(&self, name: &str) -> PathBuf {
        self.sockets.join(format!("{name}.sock"))
    }

    /// Waits until every server is ready or has failed to start, and returns the failures.
    pub async fn start_failures(&mut self, state: &ClusterDirState) -> Vec<Failure> {
        let mut failures = Vec::new();
        for server in state.servers() {
            failures.extend(self.one_ready(&server.name).await.err());
        }
        failures
    }

    /// Waits until every server is ready or has failed to start. An existing cluster needs only one
    /// server of each shard; the errors of the others are returned.
    pub async fn shards_ready(&mut self, state: &ClusterDirState) -> Result<Vec<String>, Failure> {
        let mut warnings = Vec::new();
        for shard in &state.shards {
            let servers = shard.servers(0);
            let mut remaining = servers.len();
            for server in &servers {
                let Err(failure) = self.one_ready(&server.name).await else { continue };
                remaining -= 1;
                if remaining == 0 || !state.progress.seeded || state.progress.bringing_back {
                    return Err(failure);
                }
                warnings.push(failure.message);
            }
        }
        Ok(warnings)
    }

    /// Waits until the named server is ready or has failed to start.
    pub(super) async fn one_ready(&mut self, name: &str) -> Result<(), Failure> {
        match self.running.get_mut(name) {
            Some(running) => wait_ready(name, running).await,
            None => Err(Failure::new(ExitReason::Failed, format!("server {name} was not started"))),
        }
    }

    /// Sets whether a server joins a replica group at its next start.
    pub(super) fn set_replicated(&self, name: &str, replicated: bool) {
        if let Some(running) = self.running.get(name) {
            running.replicated.send_replace(replicated);
        }
    }

    /// Returns the binaries and the account that all servers share.
    pub(super) fn made_with(&self) -> (ServerBinaries, Account) {
        (self.programs.clone(), self.account.clone())
    }

    /// Shuts all servers down cleanly and waits for them.
    pub async fn stop(&self) {
        self.tasks.stop_within(STOP_LIMIT).await;
    }

    /// Stops one server and waits.
    pub(super) async fn stop_one(&mut self, name: &str) {
        let Some(mut running) = self.running.remove(name) else { return };
        running.stop.trigger();
        let stopped = running.state.wait_for(|state| *state == ServerState::Stopped);
        if tokio::time::timeout(STOP_LIMIT, stopped).await.is_err() {
            tracing::error!(server = name, "server did not stop in time");
        }
    }
}

/// Waits until a server is ready or has failed to start.
async fn wait_ready(name: &str, running: &mut ServerHandle) -> Result<(), Failure> {
    let decided = running.state.wait_for(|state| *state != ServerState::Starting).await;
    match decided.map(|state| state.clone()) {
        Ok(ServerState::Running { .. }) => Ok(()),
        Ok(ServerState::Down { reason }) => Err(Failure::new(ExitReason::Failed, reason)),
        _ => Err(Failure::new(ExitReason::Failed, format!("server {name} was stopped"))),
    }
}

/// Adds and removes local shards, keeping the running servers and the directory's state in sync.
pub struct LocalShards {
    pub(crate) folder: ClusterDir,
    pub(crate) servers: Mutex<Servers>,
    held: parking_lot::Mutex<ReservedPorts>,
    /// Path of the server binary.
    pub program: PathBuf,
}

impl LocalShards {
    /// Wraps a directory's running servers and the cluster's reserved ports.
    pub fn new(folder: ClusterDir, servers: Servers, held: ReservedPorts) -> Self {
        let program = servers.programs.server.clone();
        Self { folder, servers: Mutex::new(servers), held: held.into(), program }
    }

    /// Returns the default backup directory, which survives `down --purge`.
    pub fn backups(&self) -> PathBuf {
        self.folder.path(BACKUPS)
    }

    /// Waits for the servers; see [`Servers::shards_ready`].
    ///
    /// # Errors
    /// A server failed to start. The error names it and gives the cause.
    pub async fn ready(&self, state: &ClusterDirState) -> Result<Vec<String>, Failure> {
        self.servers.lock().await.shards_ready(state).await
    }

    /// Shuts all servers down cleanly and waits for them.
    pub async fn stop(&self) {
        self.servers.lock().await.stop().await;
    }

    /// Records a new shard in the directory, then starts its server unless it is already running.
    ///
    /// # Errors
    /// The name is invalid, no port is free, or the server fails to start.
    pub async fn add(&self, name: &str) -> Result<ServerAddress, OperationError> {
        let good = |one: char| one.is_ascii_alphanumeric() || one == '-' || one == '_';
        if name.is_empty() || name.len() > 32 || !name.chars().all(good) {
            return Err(OperationError::usage(
                "a local shard name must be 1 to 32 letters, digits, hyphens or underscores",
            ));
        }
        let mut servers = self.servers.lock().await;
        let mut state = self.state()?;
        let known = state.shards.iter().position(|shard| shard.name == name);
        if let Some(known) = known.filter(|_| servers.running.contains_key(name)) {
            let shard = &state.shards[known];
            return Ok(Self::address(&servers, &shard.name, shard.port));
        }
        let at = match known {
            Some(known) => known,
            None => Self::new_shard(&mut state, name)?,
        };
        if state.shards[at].unsown {
            // The port is not in the catalog yet, so any free port will do.
            state.shards[at].port = self.free_port(state.shards[at].port)?;
            self.folder.save(&state).map_err(failed)?;
        }
        let shard = state.shards[at].clone();
        let (programs, account) = (servers.programs.clone(), servers.account.clone());
        let all = shard.servers(0);
        prepare_folders(&self.folder, &all, &programs, &account).await.map_err(failed)?;
        for server in &all {
            servers.start_one(&self.folder, server);
        }
        if let Err(failure) = servers.one_ready(name).await {
            servers.stop_one(name).await;
            self.held().release(shard.port);
            return Err(failed(failure));
        }
        Ok(Self::address(&servers, &shard.name, shard.port))
    }

    /// Adds a shard to the state and returns its index.
    fn new_shard(state: &mut ClusterDirState, name: &str) -> Result<usize, OperationError> {
        if state.shards.len() >= LOCAL_SHARDS_MAX {
            let message = format!("a local cluster can have at most {LOCAL_SHARDS_MAX} shards");
            return Err(OperationError::precondition("limit", message));
        }
        // A server's name is also the name of its directory.
        if state.servers().iter().any(|server| server.name == name) {
            let message = format!("a replica is named {name}; choose another name for the shard");
            return Err(OperationError::precondition("exists", message));
        }
        let server_id = state.free_server_id();
        let (port, replicas) = (first_server_port(state), Vec::new());
        let name = name.to_owned();
        let computes = false;
        state.shards.push(LocalShard { name, port, server_id, unsown: true, replicas, computes });
        Ok(state.shards.len() - 1)
    }

    /// Records that a shard has joined the cluster, as a compute node if `computes`.
    ///
    /// # Errors
    /// The cluster directory cannot be written.
    pub async fn joined(&self, name: &str, computes: bool) -> Result<(), OperationError> {
        self.note(name, |shard| (shard.unsown, shard.computes) = (false, computes)).await?;
        if computes {
            return Ok(());
        }
        let Some(mut run) = self.folder.run_state().map_err(failed)? else { return Ok(()) };
        if !run.shards.iter().any(|shard| shard == name) {
            run.shards.push(name.to_owned());
            self.folder.publish(&run).map_err(failed)?;
        }
        Ok(())
    }

    /// Sets whether the next start adds the shard to the catalog if it is missing.
    ///
    /// # Errors
    /// The cluster directory cannot be written.
    pub async fn set_in_catalog(&self, name: &str, sown: bool) -> Result<(), OperationError> {
        self.note(name, |shard| shard.unsown = !sown).await
    }

    async fn note(&self, name: &str, what: impl Fn(&mut LocalShard)) -> Result<(), OperationError> {
        let _alone = self.servers.lock().await;
        let mut state = self.state()?;
        state.shards.iter_mut().filter(|shard| shard.name == name).for_each(what);
        self.folder.save(&state).map_err(failed)
    }

    /// Stops a removed shard's servers and deletes their files, after saving their data directories if it
    /// `keeps_data`. Does nothing if it is not local.
    ///
    /// # Errors
    /// The cluster directory cannot be written.
    pub async fn remove(
        &self,
        name: &str,
        keeps_data: bool,
        clock: RetentionClock,
    ) -> Result<(), OperationError> {
        let mut servers = self.servers.lock().await;
        let mut state = self.state()?;
        if !state.shards.iter().any(|shard| shard.name == name) {
            return Ok(());
        }
        let gone = state.shards.iter().find(|shard| shard.name == name);
        let gone = gone.map_or_else(Vec::new, |shard| shard.servers(0));
        for server in &gone {
            servers.stop_one(&server.name).await;
            self.held().release(server.port);
        }
        state.shards.retain(|shard| shard.name != name);
        self.folder.save(&state).map_err(failed)?;
        if let Some(mut run) = self.folder.run_state().map_err(failed)? {
            run.shards.retain(|shard| shard != name);
            self.folder.publish(&run).map_err(failed)?;
        }
        gone.iter().try_for_each(|server| {
            let keep_in =
                keeps_data.then(|| self.saved_data().create(&server.name, clock)).transpose()?;
            self.keep_data(&server.name, keep_in.as_deref())?;
            self.remove_files(&server.name)
        })
    }

    pub(super) fn remove_files(&self, name: &str) -> Result<(), OperationError> {
        let left = self.folder.path("shards").join(name);
        match fs::remove_dir_all(&left) {
            // A mount point stays, empty.
            Err(_) if fs::read_dir(&left).is_ok_and(|mut it| it.next().is_none()) => Ok(()),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                let place = left.display();
                let message =
                    format!("server {name} was stopped, but {place} could not be removed: {error}");
                Err(OperationError::failed("folder", message))
            }
            _ => Ok(()),
        }
    }

    /// Reserves a free port for a new server, searching from `first`.
    pub(super) fn free_port(&self, first: u16) -> Result<u16, OperationError> {
        let chosen = self.held().choose(PortRequest { port: first, pinned: false });
        chosen.map_err(|error| OperationError::failed("port", error.to_string()))
    }

    pub(crate) fn held(&self) -> parking_lot::MutexGuard<'_, ReservedPorts> {
        self.held.lock()
    }

    pub(crate) fn state(&self) -> Result<ClusterDirState, OperationError> {
        let state = self.folder.state().map_err(failed)?;
        state.ok_or_else(|| {
            OperationError::failed("folder", "the cluster directory no longer exists")
        })
    }

    pub(crate) fn address(servers: &Servers, name: &str, port: u16) -> ServerAddress {
        ServerAddress {
            host: "127.0.0.1".to_owned(),
            port,
            socket: Some(servers.socket(name).display().to_string()),
        }
    }
}

pub(super) fn failed(failure: Failure) -> OperationError {
    let error = OperationError::failed("local", failure.message);
    match failure.hint {
        Some(hint) => error.hint(hint),
        None => error,
    }
}

pub(super) async fn prepare_folders(
    folder: &ClusterDir,
    wanted: &[LocalServer],
    programs: &ServerBinaries,
    account: &Account,
) -> Result<(), Failure> {
    let data: Vec<_> = wanted.iter().map(|server| folder.shard_data(&server.name)).collect();
    let (programs, account) = (programs.clone(), account.clone());
    let (template, options) = (folder.path("template"), folder.fixed_options());
    let work = tokio::task::spawn_blocking(move || -> Result<(), Failure> {
        let template = Template::prepare(&programs, &template, &account, &LOOPBACK, options)?;
        std::thread::scope(|scope| {
            let copies: Vec<_> = data
                .iter()
                .map(|target| {
                    scope.spawn(|| {
                        if let Some(parent) = target.parent() {
                            fs::create_dir_all(parent)
                                .map_err(crate::LocalError::file("create", parent))?;
                        }
                        template.copy_to(target)
                    })
                })
                .collect();
            for copy in copies {
                match copy.join() {
                    Ok(copied) => copied?,
                    Err(_) => {
                        return Err(Failure::new(
                            ExitReason::Failed,
                            "a thread panicked while copying the template data directory",
                        ));
                    }
                }
            }
            Ok(())
        })
    });
    work.await.map_err(|error| Failure::new(ExitReason::Failed, error))?
}
