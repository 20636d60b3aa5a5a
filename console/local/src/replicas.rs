//! Adds, removes and rebuilds the replicas of local shards while the other servers keep running.

use crate::{
    directory::{ClusterDirState, LocalReplica, LocalServer, first_server_port},
    saved::{SAVED, SavedData, has_room_for_copy, keep_durably},
    servers::{LocalShards, Servers, failed, prepare_folders},
};
use shardline_admin::error::OperationError;
use shardline_model::catalog::ServerAddress;
use std::{os::unix::fs::MetadataExt, path::Path};

/// The code of the error for a data directory that could not be saved, and so is unchanged.
pub const NOT_KEPT: &str = "disk";
/// Maximum number of local replicas per shard.
const LOCAL_REPLICAS_MAX: usize = 4;
/// Maximum number of attempts to rebuild a server that fails during startup.
const REBUILDS_MAX: u32 = 5;

impl LocalShards {
    /// Returns whether this process runs the server at `address`.
    pub fn runs(&self, address: &ServerAddress) -> bool {
        self.state().is_ok_and(|state| find_server(&state, address).is_some())
    }

    /// Returns where the data of erased servers is kept.
    pub fn saved_data(&self) -> SavedData {
        SavedData::at(&self.folder.path(SAVED))
    }

    /// Whether a server's data directory can be moved aside while it gets a new one.
    pub async fn has_room_for_copy(&self, address: &ServerAddress) -> bool {
        let Some(server) = self.state().ok().and_then(|it| find_server(&it, address)) else {
            return false;
        };
        let (data, root) = (self.folder.shard_data(&server.name), self.folder.root().to_owned());
        let has_room = tokio::task::spawn_blocking(move || has_room_for_copy(&data, &root));
        matches!(has_room.await, Ok(Ok(true)))
    }

    /// Moves a stopped server's data directory into `keep_in`, if that is given.
    pub(crate) fn keep_data(
        &self,
        name: &str,
        keep_in: Option<&Path>,
    ) -> Result<(), OperationError> {
        let data = self.folder.shard_data(name);
        let Some(keep_in) = keep_in.filter(|_| data.exists()) else { return Ok(()) };
        keep_durably(&data, &keep_in.join("data")).map_err(|error| {
            let (from, to) = (data.display(), keep_in.display());
            OperationError::failed(NOT_KEPT, format!("cannot move {from} into {to}: {error}"))
        })
    }

    /// Checks that [`Self::rebuild`] can replace a server's data directory.
    ///
    /// # Errors
    /// It is a mount point, which could only be emptied.
    pub fn check_replaceable(&self, address: &ServerAddress) -> Result<(), OperationError> {
        let Some(server) = find_server(&self.state()?, address) else { return Ok(()) };
        let data = self.folder.shard_data(&server.name);
        let parent = data.parent().unwrap_or(&data);
        match (data.symlink_metadata(), parent.metadata()) {
            (Ok(own), Ok(above)) if own.dev() != above.dev() => {
                let message = format!(
                    "cannot replace {}, because it is a mount point; mount that disk at {} instead",
                    data.display(),
                    parent.display()
                );
                Err(OperationError::precondition("folder", message))
            }
            _ => Ok(()),
        }
    }

    /// Stops a server and restarts it from the template. Its data directory is moved into
    /// `keep_in`, or deleted.
    ///
    /// # Errors
    /// Its data directory cannot be created, or it fails to start.
    pub async fn rebuild(
        &self,
        address: &ServerAddress,
        keep_in: Option<&Path>,
    ) -> Result<(), OperationError> {
        let mut servers = self.servers.lock().await;
        let (before, mut state) = (self.state()?, self.state()?);
        let pair =
            find_server(&before, address).and_then(|old| Some((state.renumber(&old.name)?, old)));
        let (server, old) = pair.ok_or_else(|| {
            OperationError::failed("local", "this process does not run that server")
        })?;
        self.folder.save(&state).map_err(failed)?;
        servers.stop_one(&server.name).await;
        if let Err(error) = self.keep_data(&server.name, keep_in) {
            // Under another id, its own transactions would look like ones that the primary has lost.
            self.folder.save(&before).map_err(failed)?;
            self.start(&mut servers, &old).await?;
            return Err(error);
        }
        let mut tries = 1;
        loop {
            self.remove_files(&server.name)?;
            match self.start(&mut servers, &server).await {
                // Nothing else would restart this server, so retry here.
                Err(error) if tries < REBUILDS_MAX => {
                    tracing::warn!(server = %server.name, error = error.message, "the rebuilt server failed to start; retrying");
                    tries += 1;
                }
                done => return done,
            }
        }
    }

    /// Starts another server for a shard, as a member of a replica group.
    ///
    /// # Errors
    /// The shard is not local, no port is free, or the server fails to start.
    pub async fn add_replica(&self, shard: &str) -> Result<ServerAddress, OperationError> {
        let mut servers = self.servers.lock().await;
        let mut state = self.state()?;
        let server_id = state.free_server_id();
        let at = state.shards.iter().position(|one| one.name == shard).ok_or_else(|| {
            let message = format!("this process does not run the servers of shard {shard}");
            OperationError::precondition("not_local", message)
        })?;
        let replicas = &state.shards[at].replicas;
        if replicas.len() >= LOCAL_REPLICAS_MAX {
            let message = format!("a local shard can have at most {LOCAL_REPLICAS_MAX} replicas");
            return Err(OperationError::precondition("limit", message));
        }
        let name = (1..)
            .map(|number| format!("{shard}-r{number}"))
            .find(|name| state.servers().iter().all(|server| server.name != *name))
            .unwrap_or_default();
        let port = self.free_port(first_server_port(&state))?;
        let replica = LocalReplica { name: name.clone(), port, server_id, unsown: true };
        state.shards[at].replicas.push(replica);
        self.folder.save(&state).map_err(failed)?;
        let server = LocalServer { name: name.clone(), port, server_id, replicated: true };
        if let Err(error) = self.start(&mut servers, &server).await {
            self.held().release(port);
            state.shards[at].replicas.retain(|replica| replica.name != name);
            self.folder.save(&state).map_err(failed)?;
            self.remove_files(&name)?;
            return Err(error);
        }
        Ok(Self::address(&servers, &name, port))
    }

    /// Returns the replicas that were being added or removed, each with its shard's name.
    ///
    /// # Errors
    /// The cluster directory cannot be read.
    pub async fn unsettled_replicas(&self) -> Result<Vec<(String, ServerAddress)>, OperationError> {
        let (servers, mut all) = (self.servers.lock().await, Vec::new());
        for shard in self.state()?.shards {
            for replica in shard.replicas.iter().filter(|it| it.unsown) {
                all.push((
                    shard.name.clone(),
                    Self::address(&servers, &replica.name, replica.port),
                ));
            }
        }
        Ok(all)
    }

    /// Records whether the replica at `address` is in the catalog.
    ///
    /// # Errors
    /// The cluster directory cannot be written.
    pub async fn set_replica_in_catalog(
        &self,
        address: &ServerAddress,
        sown: bool,
    ) -> Result<(), OperationError> {
        let servers = self.servers.lock().await;
        let mut state = self.state()?;
        let Some(server) = find_server(&state, address) else { return Ok(()) };
        for shard in &mut state.shards {
            let Some(replica) = shard.replicas.iter_mut().find(|one| one.name == server.name)
            else {
                continue;
            };
            replica.unsown = !sown;
            for one in shard.servers(0) {
                servers.set_replicated(&one.name, true);
            }
        }
        self.folder.save(&state).map_err(failed)
    }

    /// Stops a replica that has left the catalog and deletes its files, after moving its data
    /// directory into `keep_in`. Do not pass a shard's first server, which stays in the directory's
    /// state for as long as the shard exists.
    ///
    /// # Errors
    /// The cluster directory cannot be written.
    pub async fn remove_replica(
        &self,
        address: &ServerAddress,
        keep_in: Option<&Path>,
    ) -> Result<(), OperationError> {
        let mut servers = self.servers.lock().await;
        let mut state = self.state()?;
        let Some(server) = find_server(&state, address) else { return Ok(()) };
        servers.stop_one(&server.name).await;
        self.held().release(server.port);
        for shard in &mut state.shards {
            let before = shard.replicas.len();
            shard.replicas.retain(|replica| replica.name != server.name);
            if shard.replicas.is_empty() && before > 0 {
                servers.set_replicated(&shard.name, false);
            }
        }
        self.folder.save(&state).map_err(failed)?;
        self.keep_data(&server.name, keep_in)?;
        self.remove_files(&server.name)
    }

    /// Returns whether a server is its shard's first server, which shares the shard's name.
    pub fn is_first(&self, address: &ServerAddress) -> bool {
        let Ok(state) = self.state() else { return false };
        find_server(&state, address)
            .is_some_and(|server| state.shards.iter().any(|shard| shard.name == server.name))
    }

    async fn start(
        &self,
        servers: &mut Servers,
        server: &LocalServer,
    ) -> Result<(), OperationError> {
        let (programs, account) = servers.made_with();
        let one = std::slice::from_ref(server);
        prepare_folders(&self.folder, one, &programs, &account).await.map_err(failed)?;
        servers.start_one(&self.folder, server);
        if let Err(failure) = servers.one_ready(&server.name).await {
            servers.stop_one(&server.name).await;
            return Err(failed(failure));
        }
        Ok(())
    }
}

/// Finds the local server at `address` by its socket name and port.
fn find_server(state: &ClusterDirState, address: &ServerAddress) -> Option<LocalServer> {
    let socket = Path::new(address.socket.as_deref()?);
    let name = socket.file_stem()?.to_string_lossy().into_owned();
    state.servers().into_iter().find(|server| server.name == name && server.port == address.port)
}
