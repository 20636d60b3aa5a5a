//! The deployment commands (`shardline cluster check`, `deploy`, `upgrade` and `rollback`), the
//! `shardline host` commands that they run on each host, and `shardline api`.

use super::{
    configuration, confirm,
    deploy_arguments::{
        CallArguments, DeployArguments, HostVerb, HostsArguments, NodesArguments, ReplaceArguments,
    },
    job::print_json,
    shard::client_of,
};
use crate::deploy::{
    facts, host,
    layout::{self, HostLayout},
    members,
    remote::{Build, SshHost},
    rollout::{HostStartRequest, Rollout},
    upgrade_agent,
};
use serde::de::DeserializeOwned;
use shardline_admin::exit::{ExitReason, Failure};
use shardline_api::handlers::session::LinkView;
use shardline_base::{Shutdown, chain};
use shardline_config::{self as config, ClusterFile, Seed, bootstrap as sow, seed};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::version::ClusterVersion;
use shardline_operations::{
    configuring::{
        apply::{ApplyRequest, ApplyView},
        file::ConfigPlan,
    },
    view::Listing,
    zones::{ZoneMembers, ZoneView},
};
use std::{collections::BTreeMap, env, io::Read, path::Path};

/// Maximum size in bytes of a host request or API request body on standard input.
const INPUT_BYTES_MAX: u64 = 16 << 20;

/// Runs `shardline cluster check`.
pub(super) async fn check(arguments: &HostsArguments) -> Result<(), Failure> {
    let (_, rollout) = begin(arguments).await?;
    rollout.describe_hosts().iter().for_each(|line| println!("  {line}"));
    rollout.check()?;
    println!(
        "✓ all hosts passed the checks; next: shardline cluster deploy -f {}",
        arguments.file.display()
    );
    Ok(())
}

/// Runs `shardline cluster deploy`.
pub(super) async fn deploy(arguments: &DeployArguments) -> Result<(), Failure> {
    let (file, rollout) = begin(&arguments.hosts).await?;
    rollout.describe_hosts().iter().for_each(|line| println!("  {line}"));
    rollout.check()?;
    if arguments.how.consent.dry_run {
        println!("Nothing was changed.");
        return Ok(());
    }
    let mut passwords = file.users.values().filter_map(|user| user.value.password.as_deref());
    if rollout.is_new() && !passwords.any(|password| !password.is_empty()) {
        return Err(Failure::new(
            ExitReason::Usage,
            "cannot deploy a new cluster: no account under users has a password",
        )
        .hint("add an account, such as users: {app: {password: \"${APP_PASSWORD}\"}}"));
    }
    let mut first = seed_of(&file)?;
    layout::with_sockets(&mut first.shards, &layout_of(&file, &arguments.hosts.file)?);
    let first = Seed {
        records: Default::default(),
        rules: None,
        users: Vec::new(),
        shared: None,
        failover: None,
        ..first
    };
    let told = rollout.deploy(&sow::changes(&Default::default(), &first)?).await?;
    let api =
        rollout.api().ok_or_else(|| Failure::new(ExitReason::Usage, "no host has a proxy"))?;
    configure(api, arguments).await?;
    for (zone, members) in zones_of(&file) {
        let path = format!("/api/v1/zones/{zone}:assign");
        let _: Listing<ZoneView> = api.call(&path, &ZoneMembers { members }).await?;
    }
    told.iter().for_each(|line| println!("  {line}"));
    let link: LinkView = api.call("/api/v1/login-links", &serde_json::json!({})).await?;
    let proxies = rollout.proxies();
    let user = file.users.keys().next().map_or("root", String::as_str);
    println!("\n✓ {} is running on {} hosts", file.name(), file.hosts.len());
    for proxy in &proxies {
        println!("SQL      mariadb -h {} -P {} -u {user} -p", proxy.ip(), proxy.port());
    }
    if let Some(console) = proxies.first() {
        let port = crate::deploy::plan::CONSOLE_PORT;
        println!(
            "Console  https://{}:{port}/?login={}  (single use, expires in 15 minutes)",
            console.ip(),
            link.link
        );
    }
    println!("Run commands on any host: shardline status, shardline inspect run");
    Ok(())
}

/// Groups the file's host addresses by zone.
fn zones_of(file: &ClusterFile) -> BTreeMap<String, Vec<String>> {
    let mut zones = BTreeMap::<String, Vec<String>>::new();
    for host in file.hosts.values() {
        if let Some(zone) = &host.zone {
            zones.entry(zone.clone()).or_default().push(host.address.to_string());
        }
    }
    zones
}

/// Applies the file's databases, tables, users and limits, as `shardline apply` does.
async fn configure(api: &SshHost, arguments: &DeployArguments) -> Result<(), Failure> {
    let path = &arguments.hosts.file;
    let config = configuration::request(&config::read_text(path)?, path, false)?;
    let plan: ConfigPlan = api.call("/api/v1/config:plan", &config).await?;
    let how = &arguments.how;
    println!("{}", configuration::format_plan(&plan));
    if plan.steps.iter().any(|step| step.is_applied(how.move_data) && step.destroys) {
        confirm::ask("make changes that a rollback cannot undo", "apply", how.consent)?;
    }
    let (seen, message) = (Some(plan.steps), how.message.clone());
    let request = ApplyRequest { config, seen, move_data: how.move_data, message };
    let made: ApplyView = api.call("/api/v1/config:apply", &request).await?;
    println!("{}", configuration::outcome(&made));
    configuration::check_apply_result(made)
}

/// Runs `shardline cluster upgrade`.
pub(super) async fn upgrade(arguments: &ReplaceArguments) -> Result<(), Failure> {
    let (file, rollout) = begin(&arguments.hosts).await?;
    if check_and_confirm(
        &file,
        arguments,
        &rollout,
        "restart every proxy and metadata node, one at a time",
    )? {
        rollout.upgrade().await?;
        println!("✓ all hosts run the new build; to undo: shardline cluster rollback");
        println!("  to enable its new features, run on any host: shardline cluster finalize");
    }
    Ok(())
}

/// Runs `shardline cluster rollback`.
pub(super) async fn roll_back(arguments: &ReplaceArguments) -> Result<(), Failure> {
    let (file, rollout) = begin(&arguments.hosts).await?;
    if check_and_confirm(
        &file,
        arguments,
        &rollout,
        "roll back to the previous build, one host at a time",
    )? {
        rollout.roll_back().await?;
        println!("✓ all hosts run the previous build");
    }
    Ok(())
}

/// Runs `shardline cluster set-nodes`.
pub(super) async fn set_nodes(arguments: &NodesArguments) -> Result<(), Failure> {
    let wanted = super::meta::members(&arguments.nodes)?;
    let mut config = ClientConfig::new(arguments.meta.clone());
    config.tls = arguments.tls.files();
    let meta = MetaClient::connect(config, &Shutdown::new()).await.map_err(|error| {
        Failure::new(
            ExitReason::Unavailable,
            format!("cannot connect to the metadata service: {}", chain(&error)),
        )
    })?;
    members::set(&meta, &wanted).await?;
    println!("✓ the cluster has {} metadata nodes; any others can now be stopped", wanted.len());
    Ok(())
}

fn check_and_confirm(
    file: &ClusterFile,
    arguments: &ReplaceArguments,
    rollout: &Rollout,
    what: &str,
) -> Result<bool, Failure> {
    rollout.describe_hosts().iter().for_each(|line| println!("  {line}"));
    rollout.check()?;
    if arguments.consent.dry_run {
        println!("Nothing was changed.");
        return Ok(false);
    }
    confirm::ask(what, file.name(), arguments.consent)?;
    Ok(true)
}

/// Reads `cluster.yaml` and copies the binary to its hosts.
pub(super) async fn begin(arguments: &HostsArguments) -> Result<(ClusterFile, Rollout), Failure> {
    let path = &arguments.file;
    let file = config::load(path, |name| env::var(name).ok())?;
    let layout = layout_of(&file, path)?;
    let own = || env::current_exe().map_err(|error| Failure::new(ExitReason::Failed, error));
    let program = match &arguments.program {
        Some(path) => Build::read(path)?,
        None => Build::read(&own()?)?,
    };
    let rollout = Rollout::begin(layout, &program, arguments.ssh_config.as_deref()).await?;
    Ok((file, rollout))
}

fn layout_of(file: &ClusterFile, path: &Path) -> Result<Vec<HostLayout>, Failure> {
    let wrong = |why: String| Failure::new(ExitReason::Usage, format!("{}: {why}", path.display()));
    layout::from_file(file).map_err(wrong)
}

fn seed_of(file: &ClusterFile) -> Result<Seed, Failure> {
    seed::from_file(file).map_err(|message| Failure::new(ExitReason::Usage, message))
}

/// Runs `shardline host`, which prints its results as JSON.
pub(super) fn host(verb: &HostVerb) -> Result<(), Failure> {
    match verb {
        HostVerb::Look => print_json(&facts::gather(&read_request()?)?),
        HostVerb::Write => print_json(&host::write(&read_request()?)?),
        HostVerb::Secrets => print_json(&host::secrets()?),
        HostVerb::Start => {
            let HostStartRequest { parts, again } = read_request()?;
            print_json(&host::start(&parts, again)?)
        }
        HostVerb::Settle => {
            let runtime = super::runtime("host", 1)?;
            print_json(
                &runtime.block_on(host::wait_for_meta_nodes(&host::require_installed_plan()?))?,
            )
        }
        HostVerb::Members => {
            let (runtime, plan) = (super::runtime("host", 1)?, host::require_installed_plan()?);
            print_json(&runtime.block_on(host::set_members(&plan, &plan.members))?)
        }
        HostVerb::End => print_json(&host::end(&read_request()?)?),
        HostVerb::Sow => {
            let runtime = super::runtime("host", 1)?;
            print_json(&runtime.block_on(host::bootstrap_catalog(
                &host::require_installed_plan()?,
                read_request()?,
            ))?)
        }
        HostVerb::ClusterVersion => {
            let runtime = super::runtime("host", 1)?;
            print_json(&runtime.block_on(host::cluster_version(&host::require_installed_plan()?))?)
        }
        HostVerb::SupportedVersion => print_json(&ClusterVersion::CURRENT),
        HostVerb::SetStaged => {
            let runtime = super::runtime("host", 1)?;
            print_json(&runtime.block_on(upgrade_agent::set_staged(read_request()?))?)
        }
        HostVerb::Stage => print_json(&upgrade_agent::enable(&read_request::<String>()?)?),
        HostVerb::Upgrade { build, previous } => {
            super::runtime("host", 1)?.block_on(upgrade_agent::run(build, previous))
        }
        HostVerb::Server { name } => Err(host::exec_server(name)),
    }
}

/// Parses the JSON request on standard input.
fn read_request<T: DeserializeOwned>() -> Result<T, Failure> {
    let wrong = |why: String| {
        Failure::new(ExitReason::Usage, format!("invalid request on standard input: {why}"))
    };
    serde_json::from_slice(&input()?).map_err(|error| wrong(error.to_string()))
}

fn input() -> Result<Vec<u8>, Failure> {
    let mut text = Vec::new();
    let read = std::io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut text);
    read.map_err(|error| {
        Failure::new(ExitReason::Unavailable, format!("cannot read standard input: {error}"))
    })?;
    Ok(text)
}

/// Runs `shardline api`.
pub(super) async fn call(arguments: &CallArguments) -> Result<(), Failure> {
    let method = arguments.method.to_ascii_uppercase();
    let body = match method.as_str() {
        "GET" | "DELETE" => Vec::new(),
        "POST" | "PUT" | "PATCH" => input()?,
        other => {
            return Err(Failure::new(
                ExitReason::Usage,
                format!("unsupported HTTP method {other}; use GET, POST, PUT, PATCH or DELETE"),
            ));
        }
    };
    if !Path::new(&arguments.path).is_absolute() {
        return Err(Failure::new(
            ExitReason::Usage,
            "the path must start with /, such as /api/v1/shards",
        ));
    }
    let api = client_of(&arguments.place)?;
    let answer: serde_json::Value = api.call(&method, &arguments.path, body).await?;
    print_json(&answer)
}
