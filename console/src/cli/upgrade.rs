//! The `shardline upgrade` commands.

use super::{
    access::print_output,
    confirm, deploy,
    deploy_arguments::{HostsArguments, UpgradeArguments, UpgradeVerb},
    operator_arguments::ApiArguments,
    shard::client,
    show::table,
};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_api::handlers::Empty;
use shardline_operations::control::staged_upgrade::{StartUpgradeRequest, UpgradeView};

const PATH: &str = "/api/v1/upgrade";
const NONE_STAGED: &str = "no upgrade is staged";

pub(super) async fn run(verb: &UpgradeVerb) -> Result<(), Failure> {
    let (view, api): (UpgradeView, _) = match verb {
        UpgradeVerb::Stage(hosts) => return stage(hosts).await,
        UpgradeVerb::Status(api) => (client(api)?.get(PATH).await?, api),
        UpgradeVerb::Start(UpgradeArguments { consent, api }) => {
            let view: UpgradeView = client(api)?.get(PATH).await?;
            if consent.dry_run {
                return preview(&view, api, start_action);
            }
            let build = view.upgrade.map(|it| it.build).ok_or_else(|| {
                Failure::new(ExitReason::Precondition, NONE_STAGED)
                    .hint("run shardline upgrade stage with the new binary")
            })?;
            confirm::ask(&start_action(&build), "upgrade", *consent)?;
            let request = StartUpgradeRequest { build };
            (client(api)?.post(&format!("{PATH}:start"), &request).await?, api)
        }
        UpgradeVerb::Cancel(UpgradeArguments { consent, api }) => {
            if consent.dry_run {
                let view = client(api)?.get(PATH).await?;
                return preview(&view, api, |build| format!("cancel the upgrade to {build}"));
            }
            confirm::ask("cancel the staged upgrade", "cancel", *consent)?;
            (client(api)?.post(&format!("{PATH}:cancel"), &Empty {}).await?, api)
        }
    };
    print_output(&view, api.output, || summary(&view))
}

fn start_action(build: &str) -> String {
    format!("restart every proxy and metadata node with {build}, one at a time")
}

/// Prints the upgrade, and the action that a command would take on its build.
fn preview(
    view: &UpgradeView,
    api: &ApiArguments,
    action: fn(&str) -> String,
) -> Result<(), Failure> {
    print_output(view, api.output, || match &view.upgrade {
        Some(upgrade) if !upgrade.is_over() => {
            format!("{}\nwould {}", summary(view), action(&upgrade.build))
        }
        Some(_) | None => summary(view),
    })
}

async fn stage(hosts: &HostsArguments) -> Result<(), Failure> {
    let (_, rollout) = deploy::begin(hosts).await?;
    rollout.describe_hosts().iter().for_each(|line| println!("  {line}"));
    rollout.check()?;
    println!("✓ {} is staged on all hosts", rollout.stage().await?);
    println!("  start it on the console's Upgrade page, or on any host: shardline upgrade start");
    Ok(())
}

fn summary(view: &UpgradeView) -> String {
    let Some(upgrade) = &view.upgrade else { return NONE_STAGED.to_owned() };
    let mut hosts = table(&["HOST", "PREVIOUS BUILD", "STATE", "ERROR"]);
    for host in &upgrade.hosts {
        let state = format!("{:?}", host.state).to_lowercase();
        hosts.add_row([&host.name, &host.previous, &state, host.error.as_deref().unwrap_or("-")]);
    }
    let state = format!("{:?}", upgrade.state).to_lowercase();
    format!("upgrade to {}: {state}\n{hosts}", upgrade.build)
}
