//! The commands `shardline cluster recover-metadata` and `shardline cluster resume`.

use super::{
    access::print_output,
    confirm,
    recovery_arguments::{RecoverArguments, ResumeArguments},
    shard::client_of,
};
use crate::{
    deploy::{files, host, plan::HostPlan},
    metadata_recovery::{self, RecoveryRequest},
    up::{nodes::roots, plan},
};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_config::{Seed, seed::server_address};
use shardline_local::{
    ServerBinaries,
    directory::ClusterDir,
    ports::ReservedPorts,
    servers::{self, Servers},
};
use shardline_meta::recovery::NodeDirectory;
use shardline_meta_client::pause::paused;
use shardline_model::catalog::ServerAddress;
use shardline_mysql::account::Account;
use shardline_operations::control::pause::{ResumeRequest, ResumeView, describe};
use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
};

/// The nodes to recover, and how to reach their shards.
struct RecoveryTarget {
    /// The voters of the recovered service, by id.
    members: BTreeMap<u64, String>,
    /// Their data directories.
    folders: Vec<PathBuf>,
    account: Account,
    servers: Vec<ServerAddress>,
    local: Option<Seed>,
    /// What the operator does afterwards.
    next_step: String,
}

/// Runs `shardline cluster resume`.
pub(super) async fn resume(arguments: &ResumeArguments) -> Result<(), Failure> {
    let request = ResumeRequest { activities: arguments.activities.clone() };
    let view: ResumeView =
        client_of(&arguments.api.place)?.post("/api/v1/cluster:resume", &request).await?;
    let list =
        |names: &[String]| if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
    print_output(&view, arguments.api.output, || {
        format!("✓ resumed: {}\n  still paused: {}", list(&view.resumed), list(&view.paused))
    })
}

/// Runs `shardline cluster recover-metadata`.
pub(super) async fn recover_metadata(arguments: &RecoverArguments) -> Result<(), Failure> {
    match (arguments.data_dir.as_ref().zip(arguments.node.as_ref()), &arguments.dir) {
        (Some((folder, node)), _) => recover(arguments, own_node(arguments, folder, node)?).await,
        (None, Some(dir)) => recover_local(arguments, dir).await,
        (None, None) => match files::read_plan(Path::new(files::PLAN))? {
            Some(plan) => recover(arguments, deployed_node(&plan)?).await,
            None => recover_local(arguments, Path::new(".shardline")).await,
        },
    }
}

fn address(text: &str) -> Result<ServerAddress, Failure> {
    server_address(text, None).map_err(|message| Failure::new(ExitReason::Usage, message))
}

fn own_node(
    arguments: &RecoverArguments,
    folder: &Path,
    node: &str,
) -> Result<RecoveryTarget, Failure> {
    let members = super::meta::members(&[node.to_owned()])?;
    members.values().try_for_each(|member| address(member).map(drop))?;
    Ok(RecoveryTarget {
        members,
        folders: vec![folder.to_owned()],
        account: Account {
            user: arguments.backend_user.clone(),
            password: super::proxy::backend_password(arguments.backend_password_file.as_deref())?,
            roots: arguments.backend_tls_ca.as_deref().map(roots).transpose()?,
        },
        servers: Vec::new(),
        local: None,
        next_step: "start this node and the proxies, then add empty nodes with `shardline cluster set-nodes`".to_owned(),
    })
}

fn deployed_node(plan: &HostPlan) -> Result<RecoveryTarget, Failure> {
    let id = plan.meta.ok_or_else(|| {
        Failure::new(ExitReason::Precondition, format!("{} has no metadata node", plan.host))
            .hint("run this command on a host that has one")
    })?;
    Ok(RecoveryTarget {
        members: [(id, crate::deploy::layout::member(plan.address))].into(),
        folders: vec![Path::new(files::DATA).join("meta")],
        account: host::backend_account()?,
        servers: plan
            .servers
            .iter()
            .map(|it| address(&it.listen.to_string()))
            .collect::<Result<_, _>>()?,
        local: None,
        next_step:
            "run `systemctl start shardline-meta shardline-proxy` here, move the other hosts' \
                    metadata away, then run `shardline cluster deploy`"
                .to_owned(),
    })
}

/// Recovers all nodes of an `up` directory. Its servers run meanwhile.
async fn recover_local(arguments: &RecoverArguments, dir: &Path) -> Result<(), Failure> {
    let name = dir.display();
    let missing = || {
        Failure::new(ExitReason::Precondition, format!("{name} contains no cluster")).hint(
            "select a local cluster with --dir, or a metadata node with --data-dir and --node",
        )
    };
    let folder = ClusterDir::open(dir)?.ok_or_else(missing)?;
    let _lock = folder.lock()?.ok_or_else(|| {
        Failure::new(ExitReason::Precondition, format!("the cluster in {name} is running"))
            .hint(format!("stop it first: shardline down --dir {name}"))
    })?;
    let state = folder.state()?.filter(|state| state.progress.seeded).ok_or_else(missing)?;
    let file = arguments
        .config
        .as_ref()
        .map(|path| shardline_config::load(path, |name| env::var(name).ok()));
    let tuning = plan::tuning(file.transpose()?.as_ref());
    let programs =
        ServerBinaries::find(arguments.mariadbd.as_deref(), &ServerBinaries::default_folders())?;
    let password = super::proxy::backend_password(Some(&folder.path("backend.password")))?;
    let account =
        shardline_local::Account { user: shardline_local::Account::USER.into(), password };
    servers::end_leftovers(&folder, &state).await?;
    let mut ports = ReservedPorts::default();
    let state = plan::decide(&plan::UpOptions::default(), None, &folder, Some(state), &mut ports)?;
    let seed = plan::seed(None, &folder, &state)?;
    let (members, folders) = plan::meta_nodes(&folder, &state)
        .into_iter()
        .map(|it| ((it.node_id, it.listen.to_string()), it.data_dir))
        .unzip();
    let mut running = Servers::start(&folder, &state, &programs, &account, &tuning).await?;
    let target = RecoveryTarget {
        members,
        folders,
        account: Account { user: account.user, password: account.password, roots: None },
        servers: seed
            .shards
            .iter()
            .flat_map(|it| it.replicas.iter().chain([&it.primary]))
            .cloned()
            .collect(),
        local: Some(seed),
        next_step: format!("run `shardline up --dir {name}`"),
    };
    for failure in running.start_failures(&state).await {
        eprintln!("warning: {}", failure.message);
    }
    let recovered = recover(arguments, target).await;
    running.stop().await;
    recovered
}

async fn recover(arguments: &RecoverArguments, target: RecoveryTarget) -> Result<(), Failure> {
    let RecoveryTarget { members, folders, account, mut servers, local, next_step } = target;
    for server in &arguments.server {
        servers.push(address(server)?);
    }
    let mut nodes = Vec::new();
    for folder in folders {
        let node = NodeDirectory::open(folder).await;
        nodes.push(node.map_err(|error| Failure::new(ExitReason::Precondition, error))?);
    }
    let request = RecoveryRequest {
        node_id: members.keys().next().copied().unwrap_or_default(),
        account,
        servers,
        local,
        primaries: arguments.primary.clone(),
        cluster_id: arguments.cluster_id.clone(),
        is_dry_run: arguments.consent.dry_run,
    };
    let (metadata, report) = metadata_recovery::plan(&request, &nodes).await?;
    for (title, lines) in [
        ("Catalog", &report.sources),
        ("May be lost", &report.losses),
        ("Obstacles", &report.obstacles),
    ] {
        if !lines.is_empty() {
            println!("{title}:\n  {}", lines.join("\n  "));
        }
    }
    if !report.obstacles.is_empty() && !arguments.force {
        return Err(Failure::new(
            ExitReason::Precondition,
            "the recovery is not safe; nothing was changed",
        )
        .hint("remove the obstacles, or accept them with --force"));
    }
    if arguments.consent.dry_run {
        println!("Nothing was changed.");
        return Ok(());
    }
    let what =
        "replace the metadata service, so that its other nodes can never rejoin with their data";
    confirm::ask(what, &metadata.catalog.cluster, arguments.consent)?;
    for node in &nodes {
        node.replace(&metadata, &members)
            .await
            .map_err(|error| Failure::new(ExitReason::Failed, error))?;
    }
    println!("✓ recovered the metadata of {}\n  next: {next_step}", metadata.catalog.cluster);
    println!("  {}", describe(&paused(&metadata.catalog)).unwrap_or_default());
    Ok(())
}
