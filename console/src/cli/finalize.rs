//! The `shardline cluster finalize` command.

use super::{
    arguments::Output, confirm, deploy_arguments::UpgradeArguments, job, shard::client_of,
};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_api::handlers::Empty;
use shardline_model::version::ClusterVersion;
use shardline_operations::{cluster::ClusterView, control::upgrade::ClusterVersionView};

/// Raises the cluster version, after the operator has confirmed that rollback ends here.
pub(super) async fn run(arguments: &UpgradeArguments) -> Result<(), Failure> {
    let api = client_of(&arguments.api.place)?;
    let cluster: ClusterView = api.get("/api/v1/cluster").await?;
    let mut version = cluster.cluster_version;
    if version.supported < ClusterVersion::CURRENT.0 {
        let message = format!(
            "cannot finalize cluster version {}: the proxy that answered runs Shardline {}, which \
             supports version {}",
            ClusterVersion::CURRENT.0,
            cluster.version,
            version.supported
        );
        return Err(Failure::new(ExitReason::Precondition, message)
            .hint("upgrade every metadata node and proxy, then finalize again"));
    }
    let is_pending = version.active < version.supported;
    if is_pending && !arguments.consent.dry_run {
        let what = format!(
            "raise the cluster version from {} to {}, which cannot be rolled back",
            version.active, version.supported
        );
        confirm::ask(&what, &cluster.name, arguments.consent)?;
        version = api.post("/api/v1/cluster:finalize", &Empty {}).await?;
    }
    match arguments.api.output {
        Output::Json => job::print_json(&version)?,
        Output::Table => println!("{}", outcome(version)),
    }
    Ok(())
}

fn outcome(version: ClusterVersionView) -> String {
    let ClusterVersionView { active, supported } = version;
    match active < supported {
        true => format!("would raise the cluster version from {active} to {supported}"),
        false => format!("✓ the cluster is at version {active}"),
    }
}
