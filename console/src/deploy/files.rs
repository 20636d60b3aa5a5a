//! The files of a host: where they are, who may read them, and which of them are not as they should be.

use super::{
    plan::{FORMAT, HostPlan, Order, Part, Secrets, ServerPart},
    units,
};
use shardline_admin::{
    exit::{Failure, Reason},
    secret::random,
};
use shardline_local::{Programs, certificates::Authority};
use shardline_model::version::NewerFormat;
use std::{
    collections::BTreeSet,
    fs,
    io::Write,
    os::unix::fs::{OpenOptionsExt, chown, symlink},
    path::Path,
    process::Command,
};

/// The programs, a folder for each version, and `current`.
pub const PROGRAMS: &str = "/opt/shardline";
const VERSIONS: &str = "/opt/shardline/versions";
/// Data of metadata node and database servers.
pub const DATA: &str = "/var/lib/shardline";
/// Sockets of database servers.
pub const SOCKETS: &str = "/var/lib/shardline/sockets";
/// Configuration and secrets.
pub const CONFIGURATION: &str = "/etc/shardline";
/// What the host is, as it was told.
pub const PLAN: &str = "/etc/shardline/host.json";
/// The password of the cluster's account on its database servers.
pub const PASSWORD: &str = "/etc/shardline/backend.password";
/// The certificate of what signs certificates.
pub const AUTHORITY: &str = "/etc/shardline/tls/ca.pem";
/// Its key, which only root reads.
pub const AUTHORITY_KEY: &str = "/etc/shardline/tls/ca-key.pem";
/// The host's certificate.
pub const CERTIFICATE: &str = "/etc/shardline/tls/host.pem";
/// The key of the host's certificate.
pub const KEY: &str = "/etc/shardline/tls/host-key.pem";
/// The token of commands that are run on the host.
pub const TOKEN: &str = "/etc/shardline/console.token";

const TLS: &str = "/etc/shardline/tls";
const SERVERS: &str = "/var/lib/shardline/servers";
const UNITS: &str = "/etc/systemd/system";
const WRAPPER: &str = "/usr/local/bin/shardline";
const USER: &str = "shardline";
/// Programs that stay, besides those that run or ran last.
const VERSIONS_KEPT: usize = 4;
/// Random bytes of a token.
const TOKEN_BYTES: usize = 24;

/// What people run on the host: the program, told which cluster.
const WRAPPER_TEXT: &str = "\
#!/bin/sh
# The cluster of this host, for whoever may read its token. Variables that are set already win.
. /etc/shardline/client.sh
exec /opt/shardline/current/shardline \"$@\"
";

/// Who may read a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum For {
    Everybody,
    Program,
    Root,
    Execution,
}

/// The numbers of the system's account that runs everything.
struct Owner {
    user: u32,
    group: u32,
}

/// Writes what is missing or different; which parts must be started again to follow it.
pub(super) fn write(order: &Order) -> Result<BTreeSet<Part>, Failure> {
    NewerFormat::check("the order", order.plan.format, FORMAT)?;
    let (plan, owner) = (&order.plan, owner()?);
    for folder in [CONFIGURATION, TLS] {
        fs::create_dir_all(folder).map_err(|error| failed("create", folder, error))?;
    }
    for folder in [DATA, SERVERS, SOCKETS] {
        fs::create_dir_all(folder)
            .and_then(|()| chown(folder, Some(owner.user), Some(owner.group)))
            .map_err(|error| failed("create", folder, error))?;
    }
    let known = known()?;
    let mut changed = BTreeSet::new();
    if write_secrets(order, known.as_ref(), &owner)? {
        changed.extend(plan.parts());
    }
    let servers = Programs::find(None, &Programs::default_folders()).ok();
    changed.extend(write_variables(plan, servers.as_ref(), &owner)?);
    for part in plan.parts() {
        let (name, text) = units::unit(&part, servers.as_ref().is_none_or(Programs::is_mariadb));
        if put(&format!("{UNITS}/{name}"), &text, For::Everybody, &owner)? {
            changed.insert(part);
        }
    }
    if switch(&plan.program)? {
        changed.extend([Part::Meta, Part::Proxy]);
    }
    changed.extend(servers_that_differ(known.as_ref(), plan));
    let text = serde_json::to_string_pretty(plan).map_err(|e| Failure::new(Reason::Failed, e))?;
    put(PLAN, &text, For::Everybody, &owner)?;
    let there = plan.parts();
    changed.retain(|part| there.contains(part));
    Ok(changed)
}

/// The password, what certificates are signed by, the host's own one, and the token of its commands; whether any
/// but the last is new.
fn write_secrets(order: &Order, known: Option<&HostPlan>, owner: &Owner) -> Result<bool, Failure> {
    let (plan, authority) = (&order.plan, &order.secrets.authority);
    let mut new = put(PASSWORD, &order.secrets.password, For::Program, owner)?;
    new |= put(AUTHORITY, &authority.certificate, For::Everybody, owner)?;
    new |= put(AUTHORITY_KEY, &authority.key, For::Root, owner)?;
    if new || !Path::new(KEY).is_file() || known.is_none_or(|known| known.address != plan.address) {
        let here = ["localhost", "127.0.0.1"].map(str::to_owned);
        let names = [&[plan.host.clone(), plan.address.to_string()], &here[..]].concat();
        let signed = authority.sign(&names)?;
        put(CERTIFICATE, &signed.certificate, For::Everybody, owner)?;
        put(KEY, &signed.key, For::Program, owner)?;
        new = true;
    }
    if !Path::new(TOKEN).is_file() {
        put(TOKEN, &random(TOKEN_BYTES)?, For::Program, owner)?;
    }
    Ok(new)
}

/// The variables of processes and of people; which processes have others than before.
fn write_variables(
    plan: &HostPlan,
    servers: Option<&Programs>,
    owner: &Owner,
) -> Result<Vec<Part>, Failure> {
    let mut changed = Vec::new();
    if let Some(number) = plan.meta {
        let text = variables(&units::meta(plan, number));
        if put(&format!("{CONFIGURATION}/meta.env"), &text, For::Everybody, owner)? {
            changed.push(Part::Meta);
        }
    }
    if let Some(port) = plan.sql_port {
        let greeting = servers.map(Programs::greeting);
        let text = variables(&units::proxy(plan, port, greeting));
        if put(&format!("{CONFIGURATION}/proxy.env"), &text, For::Everybody, owner)? {
            changed.push(Part::Proxy);
        }
    }
    put(&format!("{CONFIGURATION}/client.sh"), &client(plan), For::Everybody, owner)?;
    put(WRAPPER, WRAPPER_TEXT, For::Execution, owner)?;
    Ok(changed)
}

/// The secrets of the cluster, as this host has them.
///
/// # Errors
/// They are not there, or not for who asks.
pub(super) fn secrets() -> Result<Secrets, Failure> {
    let read = |path: &str| fs::read_to_string(path).map_err(|error| failed("read", path, error));
    Ok(Secrets {
        password: read(PASSWORD)?.trim().to_owned(),
        authority: Authority { certificate: read(AUTHORITY)?, key: read(AUTHORITY_KEY)? },
    })
}

/// What this host was told to be before, if anything.
///
/// # Errors
/// It was told something that cannot be read: it is not to be taken for a new one, which would get other secrets.
pub(super) fn known() -> Result<Option<HostPlan>, Failure> {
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
        Failure::new(Reason::Failed, format!("{name} is not understood: {error}"))
            .hint("bring it back from a backup, or use the program that wrote it")
    })
}

/// Servers that would run otherwise if they were started now.
fn servers_that_differ(known: Option<&HostPlan>, plan: &HostPlan) -> Vec<Part> {
    let same = |part: &ServerPart| {
        known.is_some_and(|known| known.servers.contains(part) && known.tuning == plan.tuning)
    };
    let differ = plan.servers.iter().filter(|part| !same(part));
    differ.map(|part| Part::Server(part.name.clone())).collect()
}

/// Makes a version the one that is run; whether it was another, which stays for a way back.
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

/// Old programs only take room. The newest stay, since somebody may be about to run one.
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
            // It is tried again at the next change.
            let _ = fs::remove_dir_all(path);
        }
    }
}

/// The version that a link leads to.
fn version(link: &str) -> Option<String> {
    let target = fs::read_link(Path::new(PROGRAMS).join(link)).ok()?;
    Some(target.file_name()?.to_str()?.to_owned())
}

/// The version that was run before the current one.
pub(super) fn previous() -> Option<String> {
    version("previous")
}

fn link(name: &str, program: &str) -> Result<(), Failure> {
    let (path, draft) = (format!("{PROGRAMS}/{name}"), format!("{PROGRAMS}/{name}.new"));
    // What an interrupted attempt left is in nobody's way.
    let _ = fs::remove_file(&draft);
    symlink(format!("versions/{program}"), &draft)
        .and_then(|()| fs::rename(&draft, &path))
        .map_err(|error| failed("link", &path, error))
}

fn variables(all: &[(&'static str, String)]) -> String {
    all.iter().map(|(name, value)| format!("{name}={value}\n")).collect()
}

/// As a shell reads them; those that are set stay.
fn client(plan: &HostPlan) -> String {
    let lines = units::client(plan).into_iter();
    lines.map(|(name, value)| format!("export {name}=\"${{{name}-{value}}}\"\n")).collect()
}

/// Writes a file, whole or not at all, unless it is as it should be; whether it was not.
fn put(path: &str, text: &str, reader: For, owner: &Owner) -> Result<bool, Failure> {
    if fs::read(path).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(false);
    }
    let draft = format!("{path}.new");
    let mode = match reader {
        For::Everybody => 0o644,
        For::Program | For::Root => 0o600,
        For::Execution => 0o755,
    };
    let write = || {
        let _ = fs::remove_file(&draft);
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        if reader == For::Program {
            chown(&draft, Some(owner.user), Some(owner.group))?;
        }
        fs::rename(&draft, path)
    };
    write().map_err(|error| failed("write", path, error))?;
    Ok(true)
}

/// The account that everything runs as; it is made when it is not there.
fn owner() -> Result<Owner, Failure> {
    if let Some(owner) = find_owner() {
        return Ok(owner);
    }
    let mut command = Command::new("useradd");
    command.args(["--system", "--user-group", "--no-create-home", "--home-dir", DATA]);
    let made = command.args(["--shell", "/usr/sbin/nologin", USER]).output();
    let made =
        made.map_err(|error| Failure::new(Reason::Unavailable, format!("useradd: {error}")))?;
    find_owner().ok_or_else(|| {
        let said = String::from_utf8_lossy(&made.stderr).trim().to_owned();
        Failure::new(Reason::Failed, format!("cannot make the account {USER}: {said}"))
    })
}

fn find_owner() -> Option<Owner> {
    let accounts = fs::read_to_string("/etc/passwd").ok()?;
    let line = accounts.lines().find(|line| line.split(':').next() == Some(USER))?;
    let mut numbers = line.split(':').skip(2).map(str::parse);
    Some(Owner { user: numbers.next()?.ok()?, group: numbers.next()?.ok()? })
}

fn failed(action: &str, path: &str, error: std::io::Error) -> Failure {
    Failure::new(Reason::Failed, format!("cannot {action} {path}: {error}"))
}
