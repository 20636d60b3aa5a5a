//! The host side of a staged upgrade: a root service that waits for the host's turn and restarts its
//! processes. The catalog tells it only when; the builds come from its unit file, which root wrote.

use super::{
    files, host,
    plan::HostPlan,
    remote::{SshHost, is_plain},
    units,
};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_meta_client::MetaClient;
use shardline_model::version::ClusterVersion;
use shardline_operations::control::staged_upgrade::{self, HostState, HostStep, StagedUpgrade};
use std::{fs, time::Duration};

const UNIT: &str = "shardline-upgrade.service";
/// Attempts to record an outcome, while the metadata service may be electing a leader.
const RECORD_ATTEMPTS: u32 = 60;
const RECORD_PAUSE: Duration = Duration::from_secs(1);

fn unit_path() -> String {
    format!("{}/{UNIT}", files::UNITS)
}

/// Stages an upgrade in the catalog, or removes the staged one.
///
/// # Errors
/// An upgrade is in progress, or the metadata service is unavailable.
pub async fn set_staged(upgrade: Option<StagedUpgrade>) -> Result<(), Failure> {
    let meta = host::connect(&host::require_installed_plan()?).await?;
    let replaced = staged_upgrade::replace(&meta, upgrade.as_ref()).await;
    meta.stop().await;
    Ok(replaced?)
}

/// Installs and starts the service for an upgrade to `build`.
///
/// # Errors
/// The unit cannot be written or started.
pub fn enable(build: &str) -> Result<(), Failure> {
    let previous = host::require_installed_plan()?.program;
    if let Some(wrong) = [build, &previous].into_iter().find(|id| !is_plain(id)) {
        return Err(Failure::new(ExitReason::Usage, format!("invalid build id {wrong:?}")));
    }
    // It fails if there is no service from an earlier upgrade.
    let _ = host::systemctl(&["stop", UNIT]);
    fs::write(unit_path(), units::upgrade_agent(build, &previous))
        .map_err(|error| files::failed("write", &unit_path(), error))?;
    host::systemctl(&["daemon-reload"])?;
    host::systemctl(&["enable", "--quiet", "--now", UNIT])
}

/// Takes this host's steps until the upgrade is over or cancelled, then removes the service.
///
/// # Errors
/// The metadata service is unavailable. Systemd restarts the service, which repeats its step.
pub async fn run(build: &str, previous: &str) -> Result<(), Failure> {
    let plan = host::require_installed_plan()?;
    let meta = host::connect(&plan).await?;
    let agent = Agent { meta: &meta, name: &plan.host, build, previous };
    let followed = agent.follow().await;
    meta.stop().await;
    followed?;
    host::systemctl(&["disable", "--quiet", UNIT])?;
    fs::remove_file(unit_path()).map_err(|error| files::failed("remove", &unit_path(), error))
}

struct Agent<'a> {
    meta: &'a MetaClient,
    /// The host's name.
    name: &'a str,
    build: &'a str,
    previous: &'a str,
}

impl Agent<'_> {
    async fn follow(&self) -> Result<(), Failure> {
        let mut epochs = self.meta.subscribe();
        loop {
            let upgrade = staged_upgrade::read(&self.meta.catalog());
            let upgrade = upgrade.filter(|it| it.build == self.build);
            let step = upgrade.map_or(HostStep::Exit, |it| it.next_step(self.name));
            let outcome = match step {
                HostStep::Exit => return Ok(()),
                HostStep::Wait => {
                    let changed = epochs.changed().await;
                    changed.map_err(|error| Failure::new(ExitReason::Unavailable, error))?;
                    continue;
                }
                HostStep::Begin => self.check().await.map(|()| HostState::Upgrading),
                HostStep::Install => self.install().await.map(|()| HostState::Upgraded),
                HostStep::Revert => {
                    self.switch_to(self.previous).await.map(|()| HostState::Reverted)
                }
            };
            self.record(step, outcome).await?;
        }
    }

    /// Checks that what was checked at staging still holds, and that a restart keeps the quorum.
    async fn check(&self) -> Result<(), String> {
        let plan = host::require_installed_plan().map_err(|failure| failure.message)?;
        if plan.program != self.previous || self.meta.catalog().version > ClusterVersion::CURRENT {
            return Err(
                "the cluster was upgraded after this build was staged; stage it again".into()
            );
        }
        host::wait_for_meta_nodes(&plan).await.map_err(|failure| failure.message)
    }

    /// Reverts a failure before it is recorded, which may need this host's metadata node.
    async fn install(&self) -> Result<(), String> {
        let Err(error) = self.switch_to(self.build).await else { return Ok(()) };
        Err(match self.switch_to(self.previous).await {
            Ok(()) => format!("{error}; the host was reverted"),
            Err(second) => format!("{error}; reverting also failed: {second}"),
        })
    }

    /// Restarts even if no file changes, because an interrupted attempt may have written them.
    async fn switch_to(&self, build: &str) -> Result<(), String> {
        let switched = async {
            let plan = HostPlan { program: build.to_owned(), ..host::require_installed_plan()? };
            let local = SshHost::local(self.name);
            local.write(&plan, &host::secrets()?).await?;
            local.renew(build, &plan.parts().into_iter().collect()).await
        };
        switched.await.map_err(|failure| failure.message)
    }

    /// Records a step's outcome, unless the upgrade was cancelled meanwhile.
    async fn record(
        &self,
        step: HostStep,
        outcome: Result<HostState, String>,
    ) -> Result<(), Failure> {
        let mut attempts = 0;
        loop {
            let catalog = self.meta.catalog();
            let is_due =
                |it: &StagedUpgrade| it.build == self.build && it.next_step(self.name) == step;
            let Some(mut upgrade) = staged_upgrade::read(&catalog).filter(is_due) else {
                return Ok(());
            };
            upgrade.record(self.name, outcome.clone());
            attempts += 1;
            match staged_upgrade::write(self.meta, &catalog, Some(&upgrade)).await {
                Err(_) if attempts < RECORD_ATTEMPTS => tokio::time::sleep(RECORD_PAUSE).await,
                written => return Ok(written?),
            }
        }
    }
}
