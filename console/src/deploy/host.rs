//! The host side of a deployment: the implementation of the `shardline host` commands.

use super::{
    files, layout, members,
    plan::{HostPlan, HostProcess, HostWriteRequest, Secrets, ServerProcess},
};
use crate::{catalog_copy::ownership, up::nodes::roots};
use serde::{Deserialize, Serialize};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::{Shutdown, chain};
use shardline_config::bootstrap;
use shardline_failover::Supervisor;
use shardline_local::{
    Account, ServerBinaries, ServerSettings, Template, account::EVERYWHERE, settings::REDO_LOG_MIB,
};
use shardline_meta_client::{ClientConfig, ClusterStatus, MetaClient, TlsFiles};
use shardline_model::{change::Change, version::ClusterVersion};
use shardline_operations::control::upgrade;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::process::CommandExt,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

/// How long metadata nodes may take to catch up after one of them starts.
pub(super) const SETTLE_MAX: Duration = Duration::from_secs(60);
/// Interval between polls of the metadata nodes.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// Fraction of a host's memory given to the buffer pools of all its servers.
const MEMORY_SHARE: f64 = 0.5;
/// Maximum redo log size in MiB; crash recovery reads all of it.
const REDO_LOG_MIB_MAX: u32 = 4_096;
/// Minimum buffer pool size in MiB.
const BUFFER_POOL_MIB_MIN: u64 = 64;

/// The state of a host's processes after its files were written.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WriteResult {
    /// Processes that are running with an outdated configuration or build.
    pub stale: BTreeSet<HostProcess>,
    /// Processes that are not running.
    pub stopped: BTreeSet<HostProcess>,
    /// Processes that are no longer in the plan but have not been stopped.
    pub surplus: BTreeSet<HostProcess>,
}

/// Writes the files and enables the units at boot, without starting or stopping anything.
///
/// # Errors
/// A file cannot be written, or `systemctl` fails.
pub fn write(order: &HostWriteRequest) -> Result<WriteResult, Failure> {
    let before = files::installed_plan()?.map(|plan| plan.parts()).unwrap_or_default();
    let changed = files::write(order)?;
    systemctl(&["daemon-reload"])?;
    let units: Vec<String> = order.plan.parts().iter().map(HostProcess::unit).collect();
    let mut enable = vec!["enable", "--quiet"];
    enable.extend(units.iter().map(String::as_str));
    systemctl(&enable)?;
    let runs = |part: &HostProcess| systemctl(&["is-active", "--quiet", &part.unit()]).is_ok();
    let (running, stopped): (BTreeSet<HostProcess>, BTreeSet<HostProcess>) =
        order.plan.parts().into_iter().partition(runs);
    let now = order.plan.parts();
    let surplus = before.into_iter().filter(|part| !now.contains(part)).collect();
    Ok(WriteResult { stale: changed.intersection(&running).cloned().collect(), stopped, surplus })
}

/// Returns the cluster's secrets, for deploying another host.
///
/// # Errors
/// This host does not have them.
pub fn secrets() -> Result<Secrets, Failure> {
    files::secrets()
}

/// Starts processes, or restarts them if `again`. Returns when all are ready.
///
/// # Errors
/// A process fails to start. The error quotes its last log line.
pub fn start(parts: &BTreeSet<HostProcess>, again: bool) -> Result<(), Failure> {
    let verb = if again { "restart" } else { "start" };
    for part in parts {
        let unit = part.unit();
        if let Err(failure) = systemctl(&[verb, &unit]) {
            // Otherwise systemd would restart it forever.
            let _ = systemctl(&["stop", &unit]);
            let said = last_log_line(&unit);
            let message = format!("the {part} failed to start: {said}");
            return Err(Failure::new(ExitReason::Failed, message)
                .hint(failure.hint.unwrap_or_else(|| format!("journalctl -u {unit}"))));
        }
    }
    Ok(())
}

/// Stops and disables processes, keeping their data.
///
/// # Errors
/// `systemctl` fails.
pub fn end(parts: &BTreeSet<HostProcess>) -> Result<(), Failure> {
    parts.iter().try_for_each(|part| systemctl(&["disable", "--quiet", "--now", &part.unit()]))
}

/// Returns the unit's last error line in the journal, or else its last line.
fn last_log_line(unit: &str) -> String {
    let mut command = Command::new("journalctl");
    command.args(["-u", unit, "-n", "20", "-o", "cat", "--no-pager"]);
    let output = command.output().map(|output| output.stdout).unwrap_or_default();
    let text = String::from_utf8_lossy(&output);
    let mut ours = text.lines().filter(|line| line.contains("error") || line.contains("ERROR"));
    let last = ours.next_back().or_else(|| text.lines().next_back()).unwrap_or("no log output");
    last.trim_start_matches("error: ").to_owned()
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<(), Failure> {
    let output = Command::new("systemctl").args(arguments).output();
    let output = output.map_err(|error| {
        Failure::new(ExitReason::Unavailable, format!("cannot run systemctl: {error}"))
    })?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Failure::new(ExitReason::Failed, format!("systemctl {}: {said}", arguments.join(" "))))
}

/// Waits until the metadata nodes have a leader and all have caught up, so that another one can be
/// restarted safely.
///
/// # Errors
/// They do not catch up within 60 s. The error names the lagging node.
pub async fn wait_for_meta_nodes(plan: &HostPlan) -> Result<(), Failure> {
    let begun = Instant::now();
    let meta = connect(plan).await?;
    let mut why = "no response".to_owned();
    while begun.elapsed() < SETTLE_MAX {
        match meta.cluster_status().await {
            Ok(status) => match behind(&status) {
                None => return Ok(()),
                Some(reason) => why = reason,
            },
            Err(error) => why = chain(&error),
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(Failure::new(
        ExitReason::TimedOut,
        format!("timed out waiting for the metadata nodes: {why}"),
    ))
}

/// Returns why it is not yet safe to stop a metadata node, or `None` if it is safe.
pub(super) fn behind(status: &ClusterStatus) -> Option<String> {
    if !status.confirmed {
        return Some("no leader is confirmed by a majority".to_owned());
    }
    let late = status.nodes.iter().find(|node| node.matched_index < status.applied_index)?;
    Some(format!("node {} ({}) has not caught up", late.id, late.address))
}

pub(super) async fn connect(plan: &HostPlan) -> Result<std::sync::Arc<MetaClient>, Failure> {
    let mut config = ClientConfig::new(plan.members.values().cloned());
    config.tls = Some(TlsFiles {
        authority: files::AUTHORITY.into(),
        certificate: files::CERTIFICATE.into(),
        key: files::KEY.into(),
    });
    let begun = Instant::now();
    loop {
        match MetaClient::connect(config.clone(), &Shutdown::new()).await {
            Ok(client) => return Ok(client),
            Err(error) if begun.elapsed() > SETTLE_MAX => {
                let message = format!("cannot connect to the metadata service: {}", chain(&error));
                return Err(Failure::new(ExitReason::Unavailable, message));
            }
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Sets the metadata membership to `wanted`, connecting through the nodes in `plan`.
///
/// # Errors
/// See [`members::set`].
pub async fn set_members(plan: &HostPlan, wanted: &BTreeMap<u64, String>) -> Result<(), Failure> {
    let meta = connect(plan).await?;
    let set = members::set(&meta, wanted).await;
    meta.stop().await;
    set
}

/// Bootstraps the catalog if it has no shards, then sets up replication on each shard.
///
/// # Errors
/// The metadata service or a server is unreachable.
pub async fn bootstrap_catalog(plan: &HostPlan, changes: Vec<Change>) -> Result<(), Failure> {
    let meta = connect(plan).await?;
    if meta.catalog().shards.is_empty() {
        upgrade::finalize_new_cluster(&meta).await;
        bootstrap::propose(&meta, changes).await?;
    }
    let login = backend_account()?;
    ownership::check(&meta, &login).await?;
    let set_up = Supervisor::new(meta.clone(), login).set_up().await;
    meta.stop().await;
    set_up.map_err(|reason| Failure::new(ExitReason::Failed, reason))
}

/// Returns the account with which this host connects to the database servers.
pub(crate) fn backend_account() -> Result<shardline_mysql::account::Account, Failure> {
    let account = Account::load_or_create(Path::new(files::PASSWORD))?;
    Ok(shardline_mysql::account::Account {
        user: account.user,
        password: account.password,
        roots: Some(roots(Path::new(files::AUTHORITY))?),
    })
}

/// Reads the cluster version from the metadata service.
///
/// # Errors
/// The service cannot be reached.
pub async fn cluster_version(plan: &HostPlan) -> Result<ClusterVersion, Failure> {
    let meta = connect(plan).await?;
    meta.stop().await;
    Ok(meta.catalog().version)
}

/// Returns this host's installed plan.
///
/// # Errors
/// The host was never deployed.
pub fn require_installed_plan() -> Result<HostPlan, Failure> {
    files::installed_plan()?.ok_or_else(|| {
        Failure::new(ExitReason::Precondition, format!("{} does not exist", files::PLAN))
            .hint("this command runs only on hosts set up by `shardline cluster deploy`")
    })
}

/// Replaces this process with the named database server, creating its data directory if necessary.
/// Returns only on failure.
pub fn exec_server(name: &str) -> Failure {
    let prepared = || -> Result<Command, Failure> {
        let plan = require_installed_plan()?;
        let server = plan.servers.iter().find(|server| server.name == name).ok_or_else(|| {
            Failure::new(ExitReason::Precondition, format!("this host has no server named {name}"))
        })?;
        let programs = ServerBinaries::find(None, &ServerBinaries::default_folders())?;
        let settings = settings(&plan, server, &programs);
        let account = Account::load_or_create(Path::new(files::PASSWORD))?;
        for folder in settings.data_dir.parent().into_iter().chain([&*settings.temporary_dir()]) {
            fs::create_dir_all(folder)
                .map_err(shardline_local::LocalError::file("create", folder))?;
        }
        Template::prepare(&programs, &settings.data_dir, &account, &EVERYWHERE, &[])?;
        settings.postpone_binlog_expiry()?;
        let mut command = Command::new(&programs.server);
        command.args(settings.arguments(&programs));
        Ok(command)
    };
    match prepared() {
        Ok(mut command) => {
            let error = command.exec();
            let program = Path::new(command.get_program()).display();
            Failure::new(ExitReason::Failed, format!("cannot run {program}: {error}"))
        }
        Err(failure) => failure,
    }
}

fn settings(plan: &HostPlan, server: &ServerProcess, programs: &ServerBinaries) -> ServerSettings {
    let folder = Path::new(files::DATA).join("servers").join(&server.name);
    let mut tuning = plan.tuning.clone();
    if tuning.buffer_pool_mib == 0 {
        tuning.buffer_pool_mib = buffer_pool_mib(memory_mib(), plan.servers.len());
    }
    let tls = [("ca", files::AUTHORITY), ("cert", files::CERTIFICATE), ("key", files::KEY)];
    let tls = tls.map(|(what, path)| format!("--ssl-{what}={path}"));
    let alone = "--require-secure-transport=ON".to_owned();
    let redo = format!("--innodb-log-file-size={}M", redo_log_mib(tuning.buffer_pool_mib));
    let redo = programs.is_mariadb().then_some(redo);
    // The user's options come last, so they take precedence.
    tuning.options.splice(0..0, tls.into_iter().chain([alone]).chain(redo));
    ServerSettings {
        data_dir: folder.join("data"),
        socket: layout::socket(server.listen).into(),
        listen: server.listen,
        error_log: folder.join("error.log"),
        server_id: server.server_id,
        replicated: server.replicated,
        tuning,
    }
}

/// Returns the default buffer pool size: 50% of the host's memory, split among its servers.
fn buffer_pool_mib(memory_mib: u64, servers: usize) -> u32 {
    let share = (memory_mib as f64 * MEMORY_SHARE) as u64 / servers.max(1) as u64;
    u32::try_from(share.max(BUFFER_POOL_MIB_MIN)).unwrap_or(u32::MAX)
}

/// Returns a redo log size large enough to avoid constant flushing of this buffer pool.
fn redo_log_mib(buffer_pool_mib: u32) -> u32 {
    (buffer_pool_mib / 4).clamp(REDO_LOG_MIB, REDO_LOG_MIB_MAX)
}

fn memory_mib() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|rest| rest.trim().trim_end_matches("kB").trim().parse().ok());
    kib.unwrap_or(0_u64) / 1_024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_share_half_of_the_memory() {
        assert_eq!(buffer_pool_mib(64_000, 2), 16_000);
        assert_eq!(buffer_pool_mib(64, 4), 64);
        assert!(memory_mib() > 100);
        assert_eq!((redo_log_mib(64), redo_log_mib(16_000)), (REDO_LOG_MIB, 4_000));
    }
}
