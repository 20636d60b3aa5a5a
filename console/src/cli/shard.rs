//! The `shardline shard` command: lists, adds, drains and removes shards.

use super::{
    arguments::Output,
    client::{ApiClient, ApiTarget},
    confirm,
    job::{print_json, wait_for_all, watch},
    operator_arguments::{
        ApiArguments, ConnectionArguments, ShardAddArguments, ShardDrainArguments, ShardVerb,
    },
    replica,
    show::{self, table},
};
use shardline_admin::exit::Failure;
use shardline_operations::{
    PlanRequest, ShardView, StartRequest, StartResult, topology::joining::AddRequest, view::Listing,
};
use shardline_rebalancer::plan::RebalancePlan;

pub(super) async fn run(verb: &ShardVerb) -> Result<(), Failure> {
    match verb {
        ShardVerb::List(arguments) => {
            let all: Listing<ShardView> = client(arguments)?.get("/api/v1/shards").await?;
            match arguments.output {
                Output::Json => print_json(&all),
                Output::Table => {
                    println!("{}", shards(&all.items));
                    Ok(())
                }
            }
        }
        ShardVerb::Show(arguments) => {
            let path = format!("/api/v1/shards/{}", arguments.name);
            let shard: ShardView = client(&arguments.api)?.get(&path).await?;
            print_shard(&shard, arguments.api.output)
        }
        ShardVerb::Add(arguments) => add(arguments).await,
        ShardVerb::Drain(arguments) => drain(arguments).await,
        ShardVerb::Switchover(arguments) => replica::switch_over(arguments).await,
        ShardVerb::AddReplica(arguments) => replica::add(arguments).await,
        ShardVerb::RemoveReplica(arguments) => replica::remove(arguments).await,
        ShardVerb::Failover(arguments) => replica::failover(arguments).await,
        ShardVerb::Journal(arguments) => replica::journal(arguments).await,
        ShardVerb::Remove(arguments) => {
            let (api, name) = (client(&arguments.api)?, &arguments.name);
            if arguments.consent.dry_run {
                let shard: ShardView = api.get(&format!("/api/v1/shards/{name}/removal")).await?;
                println!(
                    "would remove {name} ({}) from the catalog and stop its local server",
                    shard.address
                );
                return Ok(());
            }
            confirm::ask(
                &format!("remove shard {name} from the cluster"),
                name,
                arguments.consent,
            )?;
            let gone: ShardView = api.post(&format!("/api/v1/shards/{name}:remove"), &()).await?;
            match arguments.api.output {
                Output::Json => print_json(&gone),
                Output::Table => {
                    println!("✓ shard {} removed", gone.name);
                    Ok(())
                }
            }
        }
    }
}

pub(super) fn client(arguments: &ApiArguments) -> Result<ApiClient, Failure> {
    client_of(&arguments.place)
}

pub(super) fn client_of(arguments: &ConnectionArguments) -> Result<ApiClient, Failure> {
    let place = ApiTarget {
        address: arguments.api.clone(),
        token_file: arguments.token_file.clone(),
        authority: arguments.api_ca.clone(),
    };
    ApiClient::find(&place, &arguments.dir.dir)
}

async fn add(arguments: &ShardAddArguments) -> Result<(), Failure> {
    let request = AddRequest {
        name: arguments.name.clone(),
        local: arguments.local,
        primary: arguments.primary.clone(),
        replicas: arguments.replicas.clone(),
        compute: arguments.compute,
    };
    let shard: ShardView = client(&arguments.api)?.post("/api/v1/shards:add", &request).await?;
    match arguments.api.output {
        Output::Json => print_json(&shard),
        Output::Table => {
            println!(
                "✓ shard {} added at {}; it has the schema but no data yet",
                shard.name, shard.address
            );
            match arguments.compute {
                true => println!("  it is a compute node for cross-shard statements"),
                false => println!("  next: shardline rebalance start --all"),
            }
            Ok(())
        }
    }
}

async fn drain(arguments: &ShardDrainArguments) -> Result<(), Failure> {
    let (api, name) = (client(&arguments.api)?, &arguments.name);
    if arguments.undo {
        let shard: ShardView = api.post(&format!("/api/v1/shards/{name}:undrain"), &()).await?;
        return print_shard(&shard, arguments.api.output);
    }
    if arguments.consent.dry_run {
        let request = PlanRequest { drain: Some(name.clone()), ..PlanRequest::default() };
        let plan: RebalancePlan = api.post("/api/v1/rebalances:plan", &request).await?;
        let shard: ShardView = api.get(&format!("/api/v1/shards/{name}")).await?;
        if !shard.single_tables.is_empty() {
            eprintln!("these single tables would move too: {}", shard.single_tables.join(", "));
        }
        return show::plan(&plan, arguments.api.output);
    }
    confirm::ask(&format!("move all data off shard {name}"), name, arguments.consent)?;
    let request = StartRequest {
        until: arguments.until.into(),
        throttle: arguments.throttle.request(),
        ..StartRequest::default()
    };
    let started: StartResult = api.post(&format!("/api/v1/shards/{name}:drain"), &request).await?;
    if !started.table_jobs.is_empty() {
        let count = started.table_jobs.len();
        eprintln!("moving {count} single tables, one job each: shardline job list");
        wait_for_all(&api, &started.table_jobs, arguments.wait).await?;
    }
    match &started.job {
        None if arguments.wait.no_wait && !started.table_jobs.is_empty() => Ok(()),
        None => {
            let shard: ShardView = api.get(&format!("/api/v1/shards/{name}")).await?;
            if arguments.api.output == Output::Json {
                return print_json(&shard);
            }
            match shard.single_tables.len() {
                0 => println!("✓ shard {name} has no data; next: shardline shard remove {name}"),
                left => {
                    println!("{left} single tables remain: {}", shard.single_tables.join(", "));
                    println!(
                        "  cancel any failed job in `shardline job list`; next: shardline shard drain {name}"
                    );
                }
            }
            Ok(())
        }
        Some(job) => watch(&api, job.id, arguments.wait, arguments.api.output).await,
    }
}

pub(super) fn print_shard(shard: &ShardView, output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => return print_json(shard),
        Output::Table => println!("{}", shards(std::slice::from_ref(shard))),
    }
    if !shard.home_of.is_empty() {
        println!("\nHome shard of databases: {}", shard.home_of.join(", "));
    }
    if !shard.single_tables.is_empty() {
        println!("Single tables: {}", shard.single_tables.join(", "));
    }
    if !shard.replicas.is_empty() {
        println!("Replicas: {}", shard.replicas.join(", "));
    }
    for replica in &shard.differing_replicas {
        println!(
            "Replica {replica} may differ from the primary, and is not promoted automatically; \
             `shardline inspect data check` lists the rows"
        );
    }
    if let Some(handover) = &shard.handover {
        println!("Primary handover in progress: {handover}");
    }
    if let Some(problem) = &shard.problem {
        println!("Problem: {problem}");
    }
    Ok(())
}

fn shards(all: &[ShardView]) -> String {
    let header =
        ["SHARD", "PRIMARY", "STATE", "UP", "SLOTS", "INTERVALS+VALUES", "ROWS", "SIZE", "MOVES"];
    let mut table = table(&header);
    for shard in all {
        table.add_row([
            shard.name.clone(),
            shard.address.clone(),
            shard.state.clone(),
            if shard.up { "yes" } else { "no" }.to_owned(),
            shard.slots.to_string(),
            shard.intervals_and_values.to_string(),
            shard.rows.map_or_else(|| "-".to_owned(), show::count),
            shard.bytes.map_or_else(|| "-".to_owned(), show::bytes),
            shard.moves.to_string(),
        ]);
    }
    table.to_string()
}
