//! The `shardline zone` command.

use super::{access::print_output, confirm, shard::client, show::table, zone_arguments::ZoneVerb};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_api::handlers::Empty;
use shardline_operations::{
    view::Listing,
    zones::{ZoneMembers, ZoneSwitched, ZoneView},
};

const PATH: &str = "/api/v1/zones";

pub(super) async fn run(verb: &ZoneVerb) -> Result<(), Failure> {
    let (api, all): (_, Listing<ZoneView>) = match verb {
        ZoneVerb::List(api) => (api, client(api)?.get(PATH).await?),
        ZoneVerb::Assign(arguments) => {
            let path = format!("{PATH}/{}:assign", arguments.name);
            let members = ZoneMembers { members: arguments.members.clone() };
            (&arguments.api, client(&arguments.api)?.post(&path, &members).await?)
        }
        ZoneVerb::Release(arguments) => {
            let members = ZoneMembers { members: arguments.members.clone() };
            let path = format!("{PATH}:release");
            (&arguments.api, client(&arguments.api)?.post(&path, &members).await?)
        }
        ZoneVerb::Switchover(arguments) => {
            let name = &arguments.name;
            if arguments.consent.dry_run {
                println!("would switch the primaries of all shards to zone {name}");
                return Ok(());
            }
            let what = format!("switch the primaries of all shards to zone {name}");
            confirm::ask(&what, name, arguments.consent)?;
            let path = format!("{PATH}/{name}:switchover");
            let done: ZoneSwitched = client(&arguments.api)?.post(&path, &Empty {}).await?;
            print_output(&done, arguments.api.output, || switched(&done))?;
            return match done.left.len() {
                0 => Ok(()),
                left => Err(Failure::new(
                    ExitReason::Failed,
                    format!("{left} primaries could not be switched to the zone"),
                )),
            };
        }
    };
    print_output(&all, api.output, || list(&all.items))
}

fn list(zones: &[ZoneView]) -> String {
    let mut lines = table(&["ZONE", "PRIMARIES", "REPLICAS", "PROXIES", "METADATA NODES"]);
    let words = |all: &[String]| if all.is_empty() { "-".to_owned() } else { all.join(", ") };
    for zone in zones {
        lines.add_row([
            zone.name.clone().unwrap_or_else(|| "(none)".to_owned()),
            words(&zone.primaries),
            words(&zone.replicas),
            words(&zone.proxies),
            words(&zone.meta_nodes),
        ]);
    }
    lines.to_string()
}

fn switched(done: &ZoneSwitched) -> String {
    let moved = done.switched.iter().map(|one| {
        format!(
            "✓ {}: the primary is now {} (was {}); paused for {} ms",
            one.shard, one.to, one.from, one.pause_ms
        )
    });
    let left = done.left.iter().map(|one| format!("✗ {}: not switched: {}", one.shard, one.reason));
    let lines: Vec<String> = moved.chain(left).collect();
    match lines.is_empty() {
        true => "✓ all primaries are already in the zone".to_owned(),
        false => lines.join("\n"),
    }
}
