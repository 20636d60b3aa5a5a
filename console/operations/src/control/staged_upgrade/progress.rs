//! Whose turn it is in a staged upgrade. No I/O.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A rolling upgrade that the hosts perform themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StagedUpgrade {
    /// The id of the new build.
    pub build: String,
    /// The state of the whole upgrade.
    pub state: UpgradeState,
    /// The hosts, in the order in which they are upgraded.
    pub hosts: Vec<UpgradeHost>,
}

/// The state of a staged upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeState {
    /// It has not been started.
    Staged,
    /// The hosts are upgraded one at a time.
    Running,
    /// A host has failed, and those before it return to their previous build.
    Reverting,
    /// All hosts run the new build.
    Finished,
    /// A host has failed.
    Failed,
}

/// One host of a staged upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeHost {
    /// Its name in `cluster.yaml`.
    pub name: String,
    /// The build that it ran when the upgrade was staged.
    pub previous: String,
    /// How far it is.
    pub state: HostState,
    /// Why it has failed.
    pub error: Option<String>,
}

/// The state of one host in a staged upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    /// It has not been touched.
    Pending,
    /// It is restarting with the new build.
    Upgrading,
    /// It serves with the new build.
    Upgraded,
    /// It serves with its previous build again.
    Reverted,
    /// It could not be upgraded, or not be reverted.
    Failed,
}

/// What a host does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostStep {
    /// Wait for its turn.
    Wait,
    /// Check that it may restart, and record that it will.
    Begin,
    /// Restart with the new build.
    Install,
    /// Restart with the previous build.
    Revert,
    /// Nothing more.
    Exit,
}

impl StagedUpgrade {
    /// Creates the upgrade of hosts, each given with the build that it runs.
    pub fn new(build: String, hosts: impl IntoIterator<Item = (String, String)>) -> Self {
        let pending = |(name, previous)| UpgradeHost {
            name,
            previous,
            state: HostState::Pending,
            error: None,
        };
        Self { build, state: UpgradeState::Staged, hosts: hosts.into_iter().map(pending).collect() }
    }

    /// Whether hosts are restarting.
    pub fn is_active(&self) -> bool {
        matches!(self.state, UpgradeState::Running | UpgradeState::Reverting)
    }

    /// Whether it has finished or failed.
    pub fn is_over(&self) -> bool {
        matches!(self.state, UpgradeState::Finished | UpgradeState::Failed)
    }

    /// Returns the host whose turn it is.
    fn current(&self) -> Option<&UpgradeHost> {
        let is_upgraded = |host: &&UpgradeHost| host.state == HostState::Upgraded;
        match self.state {
            UpgradeState::Running => self.hosts.iter().find(|host| !is_upgraded(host)),
            UpgradeState::Reverting => self.hosts.iter().rfind(is_upgraded),
            UpgradeState::Staged | UpgradeState::Finished | UpgradeState::Failed => None,
        }
    }

    /// Returns what the host with this name does next.
    pub fn next_step(&self, name: &str) -> HostStep {
        match self.current().filter(|host| host.name == name).map(|host| host.state) {
            Some(HostState::Pending) => HostStep::Begin,
            Some(HostState::Upgrading) => HostStep::Install,
            Some(HostState::Upgraded) => HostStep::Revert,
            _ if self.is_over() || self.hosts.iter().all(|it| it.name != name) => HostStep::Exit,
            _ => HostStep::Wait,
        }
    }

    /// Records the outcome of a host's step. A failure reverts the hosts that were upgraded.
    pub fn record(&mut self, name: &str, outcome: Result<HostState, String>) {
        let Some(host) = self.hosts.iter_mut().find(|host| host.name == name) else { return };
        match outcome {
            Ok(state) => host.state = state,
            Err(error) => {
                (host.state, host.error) = (HostState::Failed, Some(error));
                self.state = UpgradeState::Reverting;
            }
        }
        self.state = match self.state {
            UpgradeState::Running if self.current().is_none() => UpgradeState::Finished,
            UpgradeState::Reverting if self.current().is_none() => UpgradeState::Failed,
            state => state,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs an upgrade in which the steps `failing` fail. Returns its steps and its final state.
    fn run(failing: &[&str]) -> (String, UpgradeState) {
        let names = ["a", "b", "c"];
        let mut upgrade = StagedUpgrade::new("2".into(), names.map(|it| (it.into(), "1".into())));
        assert_eq!(names.map(|it| upgrade.next_step(it)), [HostStep::Wait; 3]);
        upgrade.state = UpgradeState::Running;
        let mut steps = Vec::new();
        while upgrade.is_active() && steps.len() < 20 {
            let busy =
                Vec::from_iter(names.iter().filter(|it| upgrade.next_step(it) != HostStep::Wait));
            let [name] = busy[..] else { panic!("{busy:?} act at once") };
            let step = upgrade.next_step(name);
            let state = match step {
                HostStep::Begin => HostState::Upgrading,
                HostStep::Install => HostState::Upgraded,
                _ => HostState::Reverted,
            };
            let step = format!("{name}:{step:?}");
            upgrade
                .record(name, if failing.contains(&&*step) { Err("no".into()) } else { Ok(state) });
            steps.push(step);
        }
        assert_eq!(names.map(|it| upgrade.next_step(it)), [HostStep::Exit; 3]);
        (steps.join(" "), upgrade.state)
    }

    #[test]
    fn hosts_take_turns_and_revert_in_reverse_order() {
        let all = "a:Begin a:Install b:Begin b:Install c:Begin c:Install";
        assert_eq!(run(&[]), (all.into(), UpgradeState::Finished));
        assert_eq!(run(&["a:Begin"]), ("a:Begin".into(), UpgradeState::Failed));
        let reverted = (format!("{all} b:Revert a:Revert"), UpgradeState::Failed);
        assert_eq!(run(&["c:Install"]), reverted);
        assert_eq!(run(&["c:Install", "b:Revert"]), reverted);
    }
}
