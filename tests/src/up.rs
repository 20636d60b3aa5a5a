//! A complete `shardline up` cluster on exclusive ports.

use crate::{
    folder::Folder,
    port::Port,
    process::{self, Process},
    server, sql, wait,
};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, OptsBuilder};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use shardline_base::Shutdown;
use shardline_local::{account::write_secret, directory::ClusterDir, leftover};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::catalog::Catalog;
use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    sync::Arc,
    time::Duration,
};

/// The name of the cluster's directory.
const DIR: &str = "c";
/// Timeout for the cluster to become ready. The target is 10 s on an idle machine.
const READY: Duration = Duration::from_secs(180);
/// Timeout for the cluster to stop.
const STOP: Duration = Duration::from_secs(40);

/// A running `shardline up`, in the foreground of a child process.
#[derive(Debug)]
pub struct UpCluster {
    process: Process,
    folder: Folder,
    sql: Port,
    console: Port,
    /// Ports reserved for the metadata nodes and servers, even while the cluster is down.
    _internal: Port,
    /// Environment variables of the process.
    variables: Vec<(OsString, OsString)>,
}

/// The part of a cluster's `run.json` that tests need.
#[derive(Debug, Deserialize)]
pub struct RunFile {
    /// The process id.
    pub pid: u32,
    /// Whether the cluster accepts statements.
    pub ready: bool,
    /// The proxy's port.
    pub sql_port: u16,
    /// Addresses of metadata nodes.
    pub meta: Vec<String>,
}

impl UpCluster {
    /// Starts a cluster with extra arguments and an optional `cluster.yaml`.
    pub async fn start(arguments: &[&str], yaml: Option<&str>) -> Result<Self> {
        Self::start_with(arguments, yaml, &[]).await
    }

    /// Like [`UpCluster::start`], with environment variables for the process.
    pub async fn start_with(
        arguments: &[&str],
        yaml: Option<&str>,
        variables: &[(&str, &str)],
    ) -> Result<Self> {
        Self::start_program(&process::shardline()?, arguments, yaml, variables).await
    }

    /// Starts a cluster with another build. [`UpCluster::restart`] then starts this build.
    pub async fn start_program(
        program: &Path,
        arguments: &[&str],
        yaml: Option<&str>,
        variables: &[(&str, &str)],
    ) -> Result<Self> {
        let internal = Port::take_block()?;
        let mut variables: Vec<(OsString, OsString)> =
            variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
        variables.push(("SHARDLINE_FIRST_PORT".into(), internal.number().to_string().into()));
        let (folder, sql, console) = (Folder::new()?, Port::take()?, Port::take()?);
        let may_differ =
            arguments.iter().any(|it| ["--archive", "--demo", "--mariadbd"].contains(it));
        if !may_differ && yaml.is_none() && program == process::shardline()? {
            install_template(&folder.path().join(DIR))?;
        }
        let mut arguments: Vec<OsString> = arguments.iter().map(OsString::from).collect();
        if let Some(yaml) = yaml {
            let path = folder.path().join("cluster.yaml");
            fs::write(&path, yaml).context("writing cluster.yaml")?;
            arguments.extend(["--config".into(), path.into_os_string()]);
        }
        let process =
            start_process(program, folder.path(), [&sql, &console], &arguments, &variables).await?;
        let mut cluster = Self { process, folder, sql, console, _internal: internal, variables };
        cluster.wait_ready().await?;
        if arguments.iter().any(|it| it == "--archive") {
            // A recovery prints its warnings after the proxy is ready.
            let is_printed = async || {
                ensure!(cluster.process.log_text().contains("Ready in"));
                Ok(())
            };
            crate::wait::until("the summary is printed", crate::timing::HANG, is_printed).await?;
        }
        Ok(cluster)
    }

    /// Kills leftover servers, which would write to a directory that is about to be removed.
    fn end_servers(&self) {
        let folders = fs::read_dir(self.dir().join("shards")).into_iter().flatten().flatten();
        let folders: Vec<PathBuf> = folders.map(|entry| entry.path().join("data")).collect();
        let left = || folders.iter().flat_map(|folder| leftover::find(folder)).collect::<Vec<_>>();
        for _ in 0..100 {
            let pids = left();
            if pids.is_empty() {
                return;
            }
            for pid in pids {
                let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
                // It may have ended by itself.
                pid.map(|pid| kill_process(pid, Signal::KILL));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Removes an environment variable, from the next restart.
    pub fn remove_variable(&mut self, name: &str) {
        self.variables.retain(|(known, _)| known != name);
    }

    /// Restarts the cluster in its directory after it has exited.
    pub async fn restart(&mut self, arguments: &[&str]) -> Result<()> {
        let arguments: Vec<OsString> = arguments.iter().map(OsString::from).collect();
        let ports = [&self.sql, &self.console];
        self.process = start_process(
            &process::shardline()?,
            self.folder.path(),
            ports,
            &arguments,
            &self.variables,
        )
        .await?;
        self.wait_ready().await
    }

    async fn wait_ready(&mut self) -> Result<()> {
        let (dir, process) = (self.dir(), &mut self.process);
        wait::until("the cluster is ready", READY, || {
            let state = process.check_running().and_then(|()| read_run(&dir));
            let (pid, said) = (process.pid(), process.log_tail());
            async move {
                let (state, pid) = (state?, pid?);
                ensure!(state.pid == pid && state.ready, "not ready: {said}");
                Ok(())
            }
        })
        .await
    }

    /// Returns the cluster's directory.
    pub fn dir(&self) -> PathBuf {
        self.folder.path().join(DIR)
    }

    /// Reads the cluster's `run.json`.
    pub fn run_file(&self) -> Result<RunFile> {
        read_run(&self.dir())
    }

    /// The proxy's port.
    pub fn sql_port(&self) -> u16 {
        self.sql.number()
    }

    /// The HTTP port.
    pub fn console_port(&self) -> u16 {
        self.console.number()
    }

    /// Returns the path of the CA certificate that verifies the proxy.
    pub fn authority(&self) -> PathBuf {
        self.dir().join("tls/ca.pem")
    }

    /// Returns the `shardline up` process.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    pub async fn stop(&mut self) -> Result<()> {
        let status = self.process.terminate(crate::timing::limit(STOP)).await?;
        ensure!(status.success(), "ended with {status}: {}", self.process.log_tail());
        Ok(())
    }

    /// Options of a client connection as root.
    pub fn options(&self) -> OptsBuilder {
        client_options(self.sql_port())
    }

    /// Connects to the proxy as root.
    pub async fn connect(&self) -> Result<Conn> {
        sql::connect(self.options()).await
    }

    /// Connects directly to a shard's server, bypassing the proxy.
    pub async fn connect_shard(&self, name: &str) -> Result<Conn> {
        let password = fs::read_to_string(self.dir().join("backend.password"))?;
        let socket = self.dir().join(format!("{name}.sock"));
        let options = OptsBuilder::default()
            .socket(Some(socket.display().to_string()))
            .user(Some("shardline"))
            .pass(Some(password.trim()));
        sql::connect(options).await
    }

    /// Fetches the catalog from the metadata service.
    pub async fn catalog(&self) -> Result<Arc<Catalog>> {
        catalog(self.run_file()?.meta).await
    }

    /// Runs `shardline VERB --dir <this cluster's> ...` to completion.
    pub async fn command(&self, verb: &str, arguments: &[&str]) -> Result<Output> {
        let dir = self.dir();
        let mut all = vec![verb.as_ref(), "--dir".as_ref(), dir.as_os_str()];
        all.extend(arguments.iter().map(std::ffi::OsStr::new));
        run_shardline(all).await
    }
}

impl Drop for UpCluster {
    fn drop(&mut self) {
        // It may have ended by itself.
        self.process.signal(Signal::KILL).ok();
        self.end_servers();
    }
}

/// Fetches the catalog from the metadata service at these addresses.
pub async fn catalog(endpoints: Vec<String>) -> Result<Arc<Catalog>> {
    let shutdown = Shutdown::new();
    let client = MetaClient::connect(ClientConfig::new(endpoints), &shutdown).await?;
    let catalog = client.catalog();
    client.stop().await;
    Ok(catalog)
}

/// Options of a client connection to a proxy, as root without a password.
pub fn client_options(port: u16) -> OptsBuilder {
    OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(port)
        .prefer_socket(false)
        .user(Some("root"))
}

/// Runs the `shardline` binary to completion.
pub async fn run_shardline(
    arguments: impl IntoIterator<Item = impl AsRef<std::ffi::OsStr>>,
) -> Result<Output> {
    tokio::process::Command::new(process::shardline()?)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .await
        .context("running shardline")
}

async fn start_process(
    program: &Path,
    folder: &Path,
    [sql, console]: [&Port; 2],
    more: &[OsString],
    variables: &[(OsString, OsString)],
) -> Result<Process> {
    let mut arguments: Vec<OsString> = vec!["up".into(), "--dir".into(), folder.join(DIR).into()];
    arguments.extend(["--sql-port".into(), sql.number().to_string().into()]);
    arguments.extend(["--console-port".into(), console.number().to_string().into()]);
    arguments.extend(more.iter().cloned());
    // Most tests need none, and the machine may be small.
    if !more.iter().any(|one| one == "--compute") {
        arguments.extend(["--compute".into(), "0".into()]);
    }
    if let Some(server) = crate::server::chosen() {
        arguments.extend(["--mariadbd".into(), server.into_os_string()]);
    }
    let log = folder.join("up.log");
    Process::start("shardline up", program, arguments, variables.to_vec(), &log).await
}

fn read_run(dir: &Path) -> Result<RunFile> {
    let text = fs::read_to_string(dir.join("run.json")).context("reading run.json")?;
    serde_json::from_str(&text).context("understanding run.json")
}

/// Spares `up` the servers' installer, which takes more processor time than most tests.
fn install_template(dir: &Path) -> Result<()> {
    let dir = ClusterDir::open_or_take(dir).map_err(|error| anyhow::anyhow!("{error:?}"))?;
    write_secret(&dir.path("backend.password"), &server::account().password)?;
    Ok(server::template(&server::programs()?)?.copy_to(&dir.path("template"))?)
}
