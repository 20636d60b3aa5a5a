//! Checks, before any host is touched, that a build can run at the cluster's version.

use super::remote::SshHost;
use shardline_admin::exit::{ExitReason, Failure};
use shardline_model::version::ClusterVersion;

/// Fails if `target`, a build that is staged on the host, is older than the cluster version.
pub(super) async fn check_supported(
    remote: &SshHost,
    target: &str,
    cluster: ClusterVersion,
) -> Result<(), Failure> {
    if cluster == ClusterVersion::FIRST {
        return Ok(());
    }
    let supported = ask(remote, target, "host supported-version").await?;
    if supported >= cluster {
        return Ok(());
    }
    let message = format!(
        "the cluster was finalized at version {cluster}, but the build {target} supports only \
         version {supported}; nothing was changed"
    );
    Err(Failure::new(ExitReason::Precondition, message)
        .hint("to return to that build, restore a backup into a new cluster that runs it"))
}

/// Reads the cluster version through `running`, the build that the host runs now.
pub(super) async fn of_cluster(remote: &SshHost, running: &str) -> Result<ClusterVersion, Failure> {
    ask(remote, running, "host cluster-version").await
}

/// The first release has neither command. It supports version 1 and runs only at that version.
async fn ask(remote: &SshHost, build: &str, command: &str) -> Result<ClusterVersion, Failure> {
    match remote.ask(build, command, &()).await {
        Err(failure) if failure.message.contains("unrecognized subcommand") => {
            Ok(ClusterVersion::FIRST)
        }
        answer => answer,
    }
}
