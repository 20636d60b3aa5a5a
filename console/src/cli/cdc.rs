//! The `shardline cdc` commands.

use super::{
    access::print_output,
    cdc_arguments::{CdcVerb, DisableArguments, EnableArguments},
    confirm,
    shard::client,
    show::{bytes, table},
};
use shardline_admin::exit::Failure;
use shardline_api::handlers::Empty;
use shardline_operations::{
    cdc::{BinlogRequest, BinlogView},
    statistics::streams::StreamView,
    view::Listing,
};

const PATH: &str = "/api/v1/binlog";

pub(super) async fn run(verb: &CdcVerb) -> Result<(), Failure> {
    let (view, api): (BinlogView, _) = match verb {
        CdcVerb::Status(api) => (client(api)?.get(PATH).await?, api),
        CdcVerb::Enable(EnableArguments { keep_hours, max_mib, shard, api }) => {
            let request =
                BinlogRequest { keep_hours: *keep_hours, max_mib: *max_mib, shard: shard.clone() };
            (client(api)?.post(&format!("{PATH}:enable"), &request).await?, api)
        }
        CdcVerb::Disable(DisableArguments { consent, api }) => {
            let what = "delete the cluster binlog, after which its replicas need a new dump";
            if consent.dry_run {
                println!("would {what}");
                return Ok(());
            }
            confirm::ask(what, "disable", *consent)?;
            (client(api)?.post(&format!("{PATH}:disable"), &Empty {}).await?, api)
        }
        CdcVerb::Endpoints(api) => {
            let all: Listing<StreamView> = client(api)?.get("/api/v1/streams").await?;
            return print_output(&all, api.output, || endpoints(&all.items));
        }
    };
    print_output(&view, api.output, || summary(&view))
}

fn summary(view: &BinlogView) -> String {
    let state = match view.state.as_str() {
        "behind" => format!("{} s behind", view.lag_s),
        state => state.to_owned(),
    };
    let size = |file: &String| format!("{} from {file} on", bytes(view.bytes));
    let retention = view.keep_hours.zip(view.max_mib);
    let lines = [
        ("binlog", Some(state)),
        ("problem", view.problem.clone()),
        ("position", view.position.clone()),
        ("GTID", view.gtid.clone()),
        ("server id", view.server_id.map(|id| id.to_string())),
        ("size", view.oldest_file.as_ref().map(size)),
        (
            "retention",
            retention.map(|(hours, mib)| format!("{hours} h, at most {}", bytes(mib << 20))),
        ),
        ("stored on", view.shard.clone()),
    ];
    let lines = lines.into_iter().filter_map(|(name, value)| Some(format!("{name:<11}{}", value?)));
    lines.collect::<Vec<_>>().join("\n")
}

fn endpoints(streams: &[StreamView]) -> String {
    let mut lines = table(&["SHARD", "SERVER", "GTID", "BINLOG POSITION"]);
    for stream in streams {
        let [gtid, place] =
            [stream.gtid.as_ref().or(stream.problem.as_ref()), stream.place.as_ref()]
                .map(|value| value.map_or("-", String::as_str));
        lines.add_row([&stream.shard, &stream.address, gtid, place]);
    }
    lines.to_string()
}
