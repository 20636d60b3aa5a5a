//! The `shardline shard switchover`, `add-replica`, `remove-replica`, `failover` and `journal`
//! commands.

use super::{
    arguments::Output,
    confirm,
    job::print_json,
    operator_arguments::{
        AddReplicaArguments, ApiArguments, FailoverArguments, RemoveReplicaArguments,
        ReplicaArguments,
    },
    shard::{client, print_shard},
    show::table,
};
use shardline_admin::exit::Failure;
use shardline_failover::SwitchoverResult;
use shardline_operations::{
    ShardView,
    topology::replicas::{
        AddReplicaRequest, FailoverRequest, JournalEntryView, RemoveReplicaRequest,
        SwitchoverRequest,
    },
    view::Listing,
};

pub(super) async fn switch_over(arguments: &ReplicaArguments) -> Result<(), Failure> {
    let api = client(&arguments.api)?;
    let path = format!("/api/v1/shards/{}:switchover", arguments.name);
    let (force, consent) = (arguments.force, arguments.consent);
    let request = SwitchoverRequest { to: arguments.to.clone(), force, dry_run: consent.dry_run };
    if force && !consent.dry_run && !consent.yes {
        let preview = SwitchoverRequest { dry_run: true, ..request.clone() };
        let preview: SwitchoverResult = api.post(&path, &preview).await?;
        eprintln!("{}", losses(&preview));
        let what = format!("make {} the primary of {}", preview.to, preview.shard);
        confirm::ask(&what, &arguments.name, consent)?;
    }
    let done: SwitchoverResult = api.post(&path, &request).await?;
    if matches!(arguments.api.output, Output::Json) {
        return print_json(&done);
    }
    let SwitchoverResult { shard, from, to, pause_ms, .. } = &done;
    if from == to {
        let verb = if consent.dry_run { "would accept" } else { "✓ accepted" };
        println!("{verb} the data that {to} has for {shard}");
    } else if consent.dry_run {
        println!("would switch the primary of {shard} from {from} to {to}");
    } else {
        println!(
            "✓ switched the primary of {shard} from {from} to {to}; statements paused for \
             {pause_ms} ms"
        );
    }
    if force {
        println!("{}", losses(&done));
    }
    if !consent.dry_run && !done.may_lose.is_empty() {
        println!(
            "The shard serves, and tables with global indexes take writes, once they are repaired.\n  \
             next: shardline inspect data show"
        );
    }
    Ok(())
}

fn losses(switchover: &SwitchoverResult) -> String {
    if switchover.may_lose.is_empty() {
        return "No acknowledged commit is lost.".to_owned();
    }
    format!("May be lost:\n  - {}", switchover.may_lose.join("\n  - "))
}

pub(super) async fn add(arguments: &AddReplicaArguments) -> Result<(), Failure> {
    let request = AddReplicaRequest { local: arguments.local, server: arguments.server.clone() };
    let path = format!("/api/v1/shards/{}:add-replica", arguments.name);
    let shard: ShardView = client(&arguments.api)?.post(&path, &request).await?;
    print_shard(&shard, arguments.api.output)
}

pub(super) async fn remove(arguments: &RemoveReplicaArguments) -> Result<(), Failure> {
    let (api, name, replica) = (client(&arguments.api)?, &arguments.name, &arguments.replica);
    let (force, dry_run) = (arguments.force, arguments.consent.dry_run);
    let request = RemoveReplicaRequest { replica: replica.clone(), force, dry_run };
    let path = format!("/api/v1/shards/{name}:remove-replica");
    if dry_run {
        let _: ShardView = api.post(&path, &request).await?;
        println!("would remove {replica} from shard {name} and stop it if it is a local server");
        return Ok(());
    }
    confirm::ask(&format!("remove replica {replica} from shard {name}"), name, arguments.consent)?;
    let shard: ShardView = api.post(&path, &request).await?;
    print_shard(&shard, arguments.api.output)
}

pub(super) async fn failover(arguments: &FailoverArguments) -> Result<(), Failure> {
    let api = client(&arguments.api)?;
    let set: FailoverRequest = match &arguments.policy {
        None => api.get("/api/v1/supervisor").await?,
        Some(policy) => {
            let request = FailoverRequest { policy: policy.clone() };
            api.post("/api/v1/supervisor:failover", &request).await?
        }
    };
    match arguments.api.output {
        Output::Json => print_json(&set),
        Output::Table => {
            println!("failover: {}", set.policy);
            Ok(())
        }
    }
}

pub(super) async fn journal(arguments: &ApiArguments) -> Result<(), Failure> {
    let all: Listing<JournalEntryView> =
        client(arguments)?.get("/api/v1/supervisor/journal").await?;
    match arguments.output {
        Output::Json => print_json(&all),
        Output::Table => {
            let mut lines = table(&["NUMBER", "TIME (UTC)", "SHARD", "KIND", "MESSAGE"]);
            for note in &all.items {
                lines.add_row([
                    note.number.to_string(),
                    shardline_admin::time::format_utc(note.unix_s),
                    note.shard.clone(),
                    note.kind.clone(),
                    note.text.clone(),
                ]);
            }
            println!("{lines}");
            Ok(())
        }
    }
}
