//! The files on a deployed host: their paths, their permissions, and idempotent updates to them.

use super::{
    plan::{FORMAT, HostPlan, HostProcess, HostWriteRequest, Secrets, ServerProcess},
    units,
};
use shardline_admin::{
    exit::{ExitReason, Failure},
    secret::random,
};
use shardline_local::{ServerBinaries, certificates::CertificateAuthority};
use shardline_model::version::NewerFormat;
use std::{
    collections::BTreeSet,
    fs,
    io::Write,
    os::unix::fs::{OpenOptionsExt, chown, symlink},
    path::Path,
    process::Command,
};

/// Holds the binaries: one directory per build, and the `current` symlink.
pub const PROGRAMS: &str = "/opt/shardline";
const VERSIONS: &str = "/opt/shardline/versions";
/// Data directory of the metadata node and the database servers.
pub const DATA: &str = "/var/lib/shardline";
/// Directory of the database servers' Unix sockets.
pub const SOCKETS: &str = "/var/lib/shardline/sockets";
/// Directory of configuration files and secrets.
pub const CONFIGURATION: &str = "/etc/shardline";
/// The installed [`HostPlan`].
pub const PLAN: &str = "/etc/shardline/host.json";
/// Password of the cluster's account on its database servers.
pub const PASSWORD: &str = "/etc/shardline/backend.password";
/// The CA certificate.
pub const AUTHORITY: &str = "/etc/shardline/tls/ca.pem";
/// The CA's private key, readable only by root.
pub const AUTHORITY_KEY: &str = "/etc/shardline/tls/ca-key.pem";
/// The host's certificate.
pub const CERTIFICATE: &str = "/etc/shardline/tls/host.pem";
/// The private key of the host's certificate.
pub const KEY: &str = "/etc/shardline/tls/host-key.pem";
/// API token for commands run on the host.
pub const TOKEN: &str = "/etc/shardline/console.token";

const TLS: &str = "/etc/shardline/tls";
const SERVERS: &str = "/var/lib/shardline/servers";
pub(super) const UNITS: &str = "/etc/systemd/system";
const WRAPPER: &str = "/usr/local/bin/shardline";
const USER: &str = "shardline";
/// Number of recent builds to keep, in addition to the current and previous ones.
const VERSIONS_KEPT: usize = 4;
/// Number of random bytes in a token.
const TOKEN_BYTES: usize = 24;

/// The `shardline` wrapper script for operators, which points the binary at this cluster.
const WRAPPER_TEXT: &str = "\
#!/bin/sh
# Runs the CLI on this host's cluster; needs read access to its token. Preset variables win.
. /etc/shardline/client.sh
exec /opt/shardline/current/shardline \"$@\"
";

/// Permission class of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileAccess {
    Everybody,
    Program,
    Root,
    Execution,
}

/// The uid and gid of the system account that runs all processes.
struct SystemAccount {
    user: u32,
    group: u32,
}

/// Writes missing or changed files. Returns the processes that need a restart as a result.
pub(super) fn write(order: &HostWriteRequest) -> Result<BTreeSet<HostProcess>, Failure> {
    NewerFormat::check("the deployment request", order.plan.format, FORMAT)?;
    let (plan, owner) = (&order.plan, owner()?);
    for folder in [CONFIGURATION, TLS] {
        fs::create_dir_all(folder).map_err(|error| failed("create", folder, error))?;
    }
    for folder in [DATA, SERVERS, SOCKETS] {
        fs::create_dir_all(folder)
            .and_then(|()| chown(folder, Some(owner.user), Some(owner.group)))
            .map_err(|error| failed("create", folder, error))?;
    }
    let known = installed_plan()?;
    let mut changed = BTreeSet::new();
    if write_secrets(order, known.as_ref(), &owner)? {
        changed.extend(plan.parts());
    }
    let servers = ServerBinaries::find(None, &ServerBinaries::default_folders()).ok();
    changed.extend(write_variables(plan, servers.as_ref(), &owner)?);
    for part in plan.parts() {
        let (name, text) =
            units::unit(&part, servers.as_ref().is_none_or(ServerBinaries::is_mariadb));
        if write_if_changed(&format!("{UNITS}/{name}"), &text, FileAccess::Everybody, &owner)? {
            changed.insert(part);
        }
    }
    if switch(&plan.program)? {
        changed.extend([HostProcess::Meta, HostProcess::Proxy]);
    }
    changed.extend(servers_that_differ(known.as_ref(), plan));
    let text =
        serde_json::to_string_pretty(plan).map_err(|e| Failure::new(ExitReason::Failed, e))?;
    write_if_changed(PLAN, &text, FileAccess::Everybody, &owner)?;
    let there = plan.parts();
    changed.retain(|part| there.contains(part));
    Ok(changed)
}

/// Writes the password, the CA, the host certificate and the API token. Returns whether any of them
/// except the token changed.
fn write_secrets(
    order: &HostWriteRequest,
    known: Option<&HostPlan>,
    owner: &SystemAccount,
) -> Result<bool, Failure> {
    let (plan, authority) = (&order.plan, &order.secrets.authority);
    let mut new = write_if_changed(PASSWORD, &order.secrets.password, FileAccess::Program, owner)?;
    new |= write_if_changed(AUTHORITY, &authority.certificate, FileAccess::Everybody, owner)?;
    new |= write_if_changed(AUTHORITY_KEY, &authority.key, FileAccess::Root, owner)?;
    if new || !Path::new(KEY).is_file() || known.is_none_or(|known| known.address != plan.address) {
        let here = ["localhost", "127.0.0.1"].map(str::to_owned);
        let names = [&[plan.host.clone(), plan.address.to_string()], &here[..]].concat();
        let signed = authority.sign(&names)?;
        write_if_changed(CERTIFICATE, &signed.certificate, FileAccess::Everybody, owner)?;
        write_if_changed(KEY, &signed.key, FileAccess::Program, owner)?;
        new = true;
    }
    if !Path::new(TOKEN).is_file() {
        write_if_changed(TOKEN, &random(TOKEN_BYTES)?, FileAccess::Program, owner)?;
    }
    Ok(new)
}

/// Writes the environment files and wrapper. Returns the processes whose environment changed.
fn write_variables(
    plan: &HostPlan,
    servers: Option<&ServerBinaries>,
    owner: &SystemAccount,
) -> Result<Vec<HostProcess>, Failure> {
    let mut changed = Vec::new();
    if let Some(number) = plan.meta {
        let text = variables(&units::meta(plan, number));
        if write_if_changed(
            &format!("{CONFIGURATION}/meta.env"),
            &text,
            FileAccess::Everybody,
            owner,
        )? {
            changed.push(HostProcess::Meta);
        }
    }
    if let Some(port) = plan.sql_port {
        let greeting = servers.map(ServerBinaries::greeting);
        let text = variables(&units::proxy(plan, port, greeting));
        if write_if_changed(
            &format!("{CONFIGURATION}/proxy.env"),
            &text,
            FileAccess::Everybody,
            owner,
        )? {
            changed.push(HostProcess::Proxy);
        }
    }
    write_if_changed(
        &format!("{CONFIGURATION}/client.sh"),
        &client(plan),
        FileAccess::Everybody,
        owner,
    )?;
    write_if_changed(WRAPPER, WRAPPER_TEXT, FileAccess::Execution, owner)?;
    Ok(changed)
}

/// Reads the cluster's secrets from this host.
///
/// # Errors
/// The files are missing, or the caller may not read them.
pub(super) fn secrets() -> Result<Secrets, Failure> {
    let read = |path: &str| fs::read_to_string(path).map_err(|error| failed("read", path, error));
    Ok(Secrets {
        password: read(PASSWORD)?.trim().to_owned(),
        authority: CertificateAuthority {
            certificate: read(AUTHORITY)?,
            key: read(AUTHORITY_KEY)?,
        },
    })
}

/// Reads this host's installed plan; `None` if the host was never deployed.
///
/// # Errors
/// The plan is unreadable. Treating the host as new would give it different secrets.
pub(super) fn installed_plan() -> Result<Option<HostPlan>, Failure> {
    read_plan(Path::new(PLAN))
}

/// Reads a `host.json`; None if there is no such file.
pub(crate) fn read_plan(path: &Path) -> Result<Option<HostPlan>, Failure> {
    let name = path.to_string_lossy();
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("read", &name, error)),
    };
    shardline_admin::format::check(&name, &text, FORMAT)?;
    serde_json::from_slice(&text).map(Some).map_err(|error| {
        Failure::new(ExitReason::Failed, format!("cannot parse {name}: {error}"))
            .hint("restore it from a backup, or use the Shardline build that wrote it")
    })
}

/// Returns the database servers whose settings differ from the installed plan.
fn servers_that_differ(known: Option<&HostPlan>, plan: &HostPlan) -> Vec<HostProcess> {
    let same = |part: &ServerProcess| {
        known.is_some_and(|known| known.servers.contains(part) && known.tuning == plan.tuning)
    };
    let differ = plan.servers.iter().filter(|part| !same(part));
    differ.map(|part| HostProcess::Server(part.name.clone())).collect()
}

/// Makes `program` the current build, keeping the old one for rollback. True if it changed.
fn switch(program: &str) -> Result<bool, Failure> {
    let before = version("current");
    if before.as_deref() == Some(program) {
        return Ok(false);
    }
    if let Some(before) = &before {
        link("previous", before)?;
    }
    link("current", program)?;
    remove_old_versions();
    Ok(true)
}

/// Deletes old builds. The newest are kept, because a rollout may be about to run one.
fn remove_old_versions() {
    let folders = fs::read_dir(VERSIONS).into_iter().flatten().flatten();
    let mut found: Vec<_> = folders
        .filter_map(|folder| Some((folder.metadata().ok()?.modified().ok()?, folder.path())))
        .collect();
    found.sort();
    let linked = ["current", "previous"].map(version);
    for (_, path) in found.iter().rev().skip(VERSIONS_KEPT) {
        let name = path.file_name().and_then(|name| name.to_str());
        if !linked.iter().any(|linked| linked.as_deref() == name) {
            // A failed removal is retried at the next version switch.
            let _ = fs::remove_dir_all(path);
        }
    }
}

/// Returns the build that a symlink points to.
fn version(link: &str) -> Option<String> {
    let target = fs::read_link(Path::new(PROGRAMS).join(link)).ok()?;
    Some(target.file_name()?.to_str()?.to_owned())
}

/// Returns the build that ran before the current one.
pub(super) fn previous() -> Option<String> {
    version("previous")
}

fn link(name: &str, program: &str) -> Result<(), Failure> {
    let (path, draft) = (format!("{PROGRAMS}/{name}"), format!("{PROGRAMS}/{name}.new"));
    // Remove any link left by an interrupted attempt.
    let _ = fs::remove_file(&draft);
    symlink(format!("versions/{program}"), &draft)
        .and_then(|()| fs::rename(&draft, &path))
        .map_err(|error| failed("link", &path, error))
}

fn variables(all: &[(&'static str, String)]) -> String {
    all.iter().map(|(name, value)| format!("{name}={value}\n")).collect()
}

/// Renders the client variables as shell exports that keep any value already set.
fn client(plan: &HostPlan) -> String {
    let lines = units::client(plan).into_iter();
    lines.map(|(name, value)| format!("export {name}=\"${{{name}-{value}}}\"\n")).collect()
}

/// Writes a file atomically unless it already has this content. Returns whether it wrote.
fn write_if_changed(
    path: &str,
    text: &str,
    reader: FileAccess,
    owner: &SystemAccount,
) -> Result<bool, Failure> {
    if fs::read(path).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(false);
    }
    let draft = format!("{path}.new");
    let mode = match reader {
        FileAccess::Everybody => 0o644,
        FileAccess::Program | FileAccess::Root => 0o600,
        FileAccess::Execution => 0o755,
    };
    let write = || {
        let _ = fs::remove_file(&draft);
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        if reader == FileAccess::Program {
            chown(&draft, Some(owner.user), Some(owner.group))?;
        }
        fs::rename(&draft, path)
    };
    write().map_err(|error| failed("write", path, error))?;
    Ok(true)
}

/// Returns the system account that runs all processes, creating it if necessary.
fn owner() -> Result<SystemAccount, Failure> {
    if let Some(owner) = find_owner() {
        return Ok(owner);
    }
    let mut command = Command::new("useradd");
    command.args(["--system", "--user-group", "--no-create-home", "--home-dir", DATA]);
    let made = command.args(["--shell", "/usr/sbin/nologin", USER]).output();
    let made = made.map_err(|error| {
        Failure::new(ExitReason::Unavailable, format!("cannot run useradd: {error}"))
    })?;
    find_owner().ok_or_else(|| {
        let said = String::from_utf8_lossy(&made.stderr).trim().to_owned();
        Failure::new(ExitReason::Failed, format!("cannot create the system account {USER}: {said}"))
    })
}

fn find_owner() -> Option<SystemAccount> {
    let accounts = fs::read_to_string("/etc/passwd").ok()?;
    let line = accounts.lines().find(|line| line.split(':').next() == Some(USER))?;
    let mut numbers = line.split(':').skip(2).map(str::parse);
    Some(SystemAccount { user: numbers.next()?.ok()?, group: numbers.next()?.ok()? })
}

pub(super) fn failed(action: &str, path: &str, error: std::io::Error) -> Failure {
    Failure::new(ExitReason::Failed, format!("cannot {action} {path}: {error}"))
}
