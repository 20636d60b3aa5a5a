//! Gathers facts about a host and checks them for problems that prevent deployment.

use super::{files, plan::HostPlan};
use serde::{Deserialize, Serialize};
use shardline_admin::exit::Failure;
use shardline_local::{ServerBinaries, ports};
use std::path::Path;

/// The facts that a host reports about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HostFacts {
    /// Whether the command runs as root.
    pub root: bool,
    /// Whether the host runs systemd.
    pub systemd: bool,
    /// The MariaDB or MySQL version, or why none is usable. `None` if no server is planned.
    pub server: Option<Result<String, String>>,
    /// Free space for the data directory, in MiB.
    pub free_mib: u64,
    /// One message for each required port that another process is using.
    pub taken: Vec<String>,
    /// The plan of an earlier deployment, if any.
    pub installed: Option<HostPlan>,
    /// The build that ran before the installed one, if any.
    pub previous: Option<String>,
    /// The host's clock, in Unix seconds.
    pub unix_s: u64,
}

/// Minimum free space for data, in MiB.
const FREE_MIB_MIN: u64 = 1_024;
/// Maximum clock skew in seconds. Certificates, statistics and journals rely on timestamps.
const CLOCKS_APART_S_MAX: u64 = 10;

/// Gathers facts about this host.
///
/// # Errors
/// The installed `host.json` cannot be read.
pub fn gather(plan: &HostPlan) -> Result<HostFacts, Failure> {
    let installed = files::installed_plan()?;
    let ours = installed.as_ref().map(HostPlan::ports).unwrap_or_default();
    let foreign = plan.ports().into_iter().filter(|port| !ours.contains(port));
    let taken = foreign
        .filter_map(|port| Some(format!("port {port} is in use by {}", ports::holder(port)?)));
    Ok(HostFacts {
        root: rustix::process::geteuid().is_root(),
        systemd: Path::new("/run/systemd/system").is_dir(),
        server: (!plan.servers.is_empty()).then(|| {
            ServerBinaries::find(None, &ServerBinaries::default_folders())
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

/// Returns the free space in MiB on the file system that holds, or will hold, the data.
fn free_mib() -> Option<u64> {
    let folder = if Path::new(files::DATA).is_dir() { files::DATA } else { "/var/lib" };
    let found = rustix::fs::statvfs(folder).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize) >> 20)
}

/// Returns one message for each problem that prevents deployment on this host.
pub fn problems(plan: &HostPlan, facts: &HostFacts, unix_s: u64) -> Vec<String> {
    let mut found = Vec::new();
    if !facts.root {
        found
            .push("not running as root: log in over SSH as root or as a user with sudo".to_owned());
    }
    if !facts.systemd {
        found.push(
            "systemd is not running; it is required to manage the cluster's processes".to_owned(),
        );
    }
    if let Some(Err(why)) = &facts.server {
        found.push(format!("{why}: run apt-get install mariadb-server-core mariadb-client"));
    }
    if facts.free_mib < FREE_MIB_MIN && !plan.servers.is_empty() {
        found.push(format!(
            "only {} MiB free in /var/lib; at least {FREE_MIB_MIN} MiB are required",
            facts.free_mib
        ));
    }
    found.extend(
        facts
            .taken
            .iter()
            .map(|taken| format!("{taken}: stop that process or choose another port")),
    );
    let apart_s = facts.unix_s.abs_diff(unix_s);
    if apart_s > CLOCKS_APART_S_MAX {
        found.push(format!(
            "the clock is {apart_s} s off from this machine's: synchronize both with NTP"
        ));
    }
    let Some(installed) = &facts.installed else { return found };
    if installed.cluster != plan.cluster {
        found.push(format!("another cluster, {}, is already deployed there", installed.cluster));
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

    fn good() -> HostFacts {
        HostFacts { root: true, systemd: true, free_mib: 10_000, ..HostFacts::default() }
    }

    #[test]
    fn a_good_host_has_no_problems() {
        assert_eq!(problems(&plan(), &good(), 5), Vec::<String>::new());
        let again = HostFacts { installed: Some(plan()), ..good() };
        assert_eq!(problems(&plan(), &again, 0), Vec::<String>::new());
    }

    #[test]
    fn each_problem_is_told() {
        let other = HostPlan { cluster: "shop".into(), ..plan() };
        let facts = HostFacts {
            server: Some(Err("no mariadbd".into())),
            taken: vec!["port 4306 is in use by mysqld (pid 7)".into()],
            installed: Some(other),
            unix_s: 60,
            ..HostFacts::default()
        };
        let found = problems(&plan(), &facts, 0).join("\n");
        for part in ["root", "systemd", "apt-get", "pid 7", "clock is 60 s", "shop"] {
            assert!(found.contains(part), "{part}: {found}");
        }
    }
}
