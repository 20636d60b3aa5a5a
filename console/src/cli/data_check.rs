//! The `shardline inspect data` command.

use super::{
    access::print_output,
    inspect_arguments::{DataCheckVerb, DataRepairArguments},
    shard::client,
};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_operations::data_check::report::{DataCheckReport, DataCheckView, DataRepairRequest};
use std::time::{Duration, Instant};

const PATH: &str = "/api/v1/data-check";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(verb: &DataCheckVerb) -> Result<(), Failure> {
    let (DataCheckVerb::Check(arguments)
    | DataCheckVerb::Show(arguments)
    | DataCheckVerb::Repair(DataRepairArguments { check: arguments, .. })) = verb;
    let api = client(&arguments.api)?;
    let mut view: DataCheckView = match verb {
        DataCheckVerb::Check(_) => api.post(PATH, &()).await?,
        DataCheckVerb::Repair(repair) => {
            let DataRepairArguments { from, shard, skip_job, serve_unrepaired, .. } =
                repair.clone();
            let request = DataRepairRequest { from, shard, skip_job, serve_unrepaired };
            api.post(&format!("{PATH}:repair"), &request).await?
        }
        DataCheckVerb::Show(_) => api.get(PATH).await?,
    };

    let begun = Instant::now();
    while view.running && !arguments.wait.no_wait {
        if arguments.wait.timeout_s.is_some_and(|limit| begun.elapsed().as_secs() >= limit) {
            return Err(Failure::new(ExitReason::TimedOut, "the data check is still running")
                .hint("shardline inspect data show"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        view = api.get(PATH).await?;
    }

    let report = view.report.as_ref().filter(|_| !view.running);
    print_output(&view, arguments.api.output, || match report {
        Some(report) => text(report),
        None if view.running => "The data check is running: shardline inspect data show".to_owned(),
        None => "No data check has run. To start one: shardline inspect data check".to_owned(),
    })?;
    let shards = view.blocked_shards.iter().map(|it| format!("shard {it} does not serve"));
    let tables = view.blocked_tables.iter().map(|it| format!("table {it} takes no writes"));
    let blocked = Vec::from_iter(shards.chain(tables)).join(", ");
    match report {
        Some(_) if !blocked.is_empty() => {
            Err(Failure::new(ExitReason::Failed, format!("the repair is incomplete: {blocked}"))
                .hint(
                    "remove the cause, then run `shardline inspect data repair`; to accept wrong \
                 results instead, add --shard SHARD --serve-unrepaired",
                ))
        }
        Some(DataCheckReport { inconsistent: rows @ 1.., .. }) => {
            Err(Failure::new(ExitReason::Findings, format!("{rows} rows are inconsistent")).hint(
                "correct any duplicates and orphans in SQL, then run `shardline inspect data \
                 repair`; for broadcast tables, name the right copy with --from; if a replica differs, switch over to it if its rows are right, or else replace it",
            ))
        }
        Some(DataCheckReport { unchecked: objects @ 1.., .. }) => {
            Err(Failure::new(ExitReason::Failed, format!("{objects} objects could not be checked"))
                .hint("remove the cause, then run the check again"))
        }
        Some(_) | None => Ok(()),
    }
}

fn text(report: &DataCheckReport) -> String {
    let DataCheckReport { checked, repaired, inconsistent, .. } = report;
    let mut lines = vec![format!(
        "Data check · {} · {checked} objects · {repaired} rows repaired · {inconsistent} inconsistent",
        format_utc(report.unix_s)
    )];
    for one in &report.objects {
        lines.push(format!(
            "\n{}: {} repaired, {} inconsistent",
            one.object, one.repaired, one.inconsistent
        ));
        lines.extend(one.rows.iter().map(|row| format!("  - {row}")));
        let more = one.inconsistent.saturating_sub(one.rows.len() as u64);
        lines.extend(
            (more > 0).then(|| format!("  + {more} more in the log of the supervisor's proxy")),
        );
        lines.extend(one.error.iter().map(|error| format!("  ! not checked: {error}")));
    }
    lines.join("\n")
}
