//! What a host is like, and what speaks against putting a cluster on it.

use super::{files, plan::HostPlan};
use serde::{Deserialize, Serialize};
use shardline_admin::exit::Failure;
use shardline_local::{Programs, ports};
use std::path::Path;

/// What a host says of itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Facts {
    /// Whether the command runs as root.
    pub root: bool,
    /// Whether systemd runs the machine.
    pub systemd: bool,
    /// The version of its MariaDB or MySQL, or why there is none that can be used.
    pub server: Option<Result<String, String>>,
    /// Free space where data goes, in MiB.
    pub free_mib: u64,
    /// Ports that the cluster wants and somebody else has, with who it is.
    pub taken: Vec<String>,
    /// What was put there before.
    pub installed: Option<HostPlan>,
    /// The version that it ran before that.
    pub previous: Option<String>,
    /// Its clock, in seconds since 1970.
    pub unix_s: u64,
}

/// The least free space for data, in MiB.
const FREE_MIB_MIN: u64 = 1_024;
/// How far clocks may be apart, in seconds: certificates, statistics and journals tell times.
const CLOCKS_APART_S_MAX: u64 = 10;

/// Looks at this machine.
///
/// # Errors
/// What it was told before cannot be read.
pub fn look(plan: &HostPlan) -> Result<Facts, Failure> {
    let installed = files::known()?;
    let ours = installed.as_ref().map(HostPlan::ports).unwrap_or_default();
    let foreign = plan.ports().into_iter().filter(|port| !ours.contains(port));
    let taken = foreign.filter_map(|port| Some(format!("port {port} by {}", ports::holder(port)?)));
    Ok(Facts {
        root: rustix::process::geteuid().is_root(),
        systemd: Path::new("/run/systemd/system").is_dir(),
        server: (!plan.servers.is_empty()).then(|| {
            Programs::find(None, &Programs::default_folders())
                .map(|found| found.version)
                .map_err(|error| error.to_string())
        }),
        free_mib: free_mib().unwrap_or(0),
        taken: taken.collect(),
        installed,
        previous: files::previous(),
        unix_s: shardline_base::unix_s(),
    })
}

/// Free space under the folder that data goes to, or will.
fn free_mib() -> Option<u64> {
    let folder = if Path::new(files::DATA).is_dir() { files::DATA } else { "/var/lib" };
    let found = rustix::fs::statvfs(folder).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize) >> 20)
}

/// What speaks against it, in a sentence each with what to do.
pub fn problems(plan: &HostPlan, facts: &Facts, unix_s: u64) -> Vec<String> {
    let mut found = Vec::new();
    if !facts.root {
        found.push("not root there: let ssh log in as root, or as somebody with sudo".to_owned());
    }
    if !facts.systemd {
        found.push("its machine is not run by systemd, which keeps the processes".to_owned());
    }
    if let Some(Err(why)) = &facts.server {
        found.push(format!("{why}: apt-get install mariadb-server-core mariadb-client"));
    }
    if facts.free_mib < FREE_MIB_MIN && !plan.servers.is_empty() {
        found.push(format!("{} MiB are free in /var/lib, not {FREE_MIB_MIN}", facts.free_mib));
    }
    found.extend(facts.taken.iter().map(|taken| format!("{taken} is taken: name another")));
    let apart_s = facts.unix_s.abs_diff(unix_s);
    if apart_s > CLOCKS_APART_S_MAX {
        found.push(format!("its clock is {apart_s} s away from this machine's: use NTP"));
    }
    let Some(installed) = &facts.installed else { return found };
    if installed.cluster != plan.cluster {
        found.push(format!("the cluster {} is there already", installed.cluster));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::layout;
    use shardline_local::settings::ServerTuning;
    use std::collections::BTreeMap;

    fn plan() -> HostPlan {
        HostPlan {
            format: crate::deploy::plan::FORMAT,
            cluster: "bank".into(),
            host: "a".into(),
            address: [10, 0, 0, 1].into(),
            program: "1".into(),
            meta: Some(1),
            members: BTreeMap::from([(1, layout::member([10, 0, 0, 1].into()))]),
            sql_port: Some(4306),
            servers: Vec::new(),
            tuning: ServerTuning::default(),
        }
    }

    fn good() -> Facts {
        Facts { root: true, systemd: true, free_mib: 10_000, ..Facts::default() }
    }

    #[test]
    fn a_good_host_has_no_problems() {
        assert_eq!(problems(&plan(), &good(), 5), Vec::<String>::new());
        let again = Facts { installed: Some(plan()), ..good() };
        assert_eq!(problems(&plan(), &again, 0), Vec::<String>::new());
    }

    #[test]
    fn each_problem_is_told() {
        let other = HostPlan { cluster: "shop".into(), ..plan() };
        let facts = Facts {
            server: Some(Err("no mariadbd".into())),
            taken: vec!["port 4306 by mysqld (pid 7)".into()],
            installed: Some(other),
            unix_s: 60,
            ..Facts::default()
        };
        let found = problems(&plan(), &facts, 0).join("\n");
        for part in ["root", "systemd", "apt-get", "pid 7", "clock is 60 s", "shop"] {
            assert!(found.contains(part), "{part}: {found}");
        }
    }
}
