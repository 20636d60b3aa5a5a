//! The `shardline inspect` command.

use super::{
    access::{percent_encode, print_output},
    arguments::Output,
    backup_schedule::minute_of_day,
    inspect_arguments::{
        ChecksArguments, DiffArguments, FormatArguments, InspectArguments, InspectScheduleVerb,
        InspectVerb, LanguageArgument, ReportFormat,
    },
    job::print_json,
    operator_arguments::ApiArguments,
    shard::client,
    show::table,
};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_monitor::inspection::{
    Finding, Level, Report, checks::CheckView, document, report::ReportDiff,
};
use shardline_operations::{
    monitoring::{
        inspection_schedule::{InspectionSchedule, InspectionScheduleView},
        inspections::{InspectRequest, ReportLine},
    },
    view::Listing,
};

pub(super) async fn run(verb: &InspectVerb) -> Result<(), Failure> {
    match verb {
        InspectVerb::Run(arguments) => inspect(arguments).await,
        InspectVerb::Data(verb) => super::data_check::run(verb).await,
        InspectVerb::List(api) => list(api).await,
        InspectVerb::Show(arguments) => {
            let language = arguments.format.lang.name();
            let path =
                format!("/api/v1/inspections/{}?lang={language}", percent_encode(&arguments.id));
            let report: Report = client(&arguments.api)?.get(&path).await?;
            print(&report, arguments.format, arguments.api.output)
        }
        InspectVerb::Diff(arguments) => diff(arguments).await,
        InspectVerb::Checks(arguments) => checks(arguments).await,
        InspectVerb::Schedule(verb) => schedule(verb).await,
    }
}

async fn schedule(verb: &InspectScheduleVerb) -> Result<(), Failure> {
    const PATH: &str = "/api/v1/inspection-schedule";
    let (api, view) = match verb {
        InspectScheduleVerb::Show(api) => (api, client(api)?.get(PATH).await?),
        InspectScheduleVerb::Set(arguments) => {
            let at_minute = minute_of_day(&arguments.at)?;
            let schedule = InspectionSchedule { every_h: arguments.every_h, at_minute };
            (&arguments.api, client(&arguments.api)?.post(PATH, &schedule).await?)
        }
        InspectScheduleVerb::Remove(api) => {
            (api, client(api)?.post(&format!("{PATH}:remove"), &()).await?)
        }
    };
    let view: InspectionScheduleView = view;
    print_output(&view, api.output, || match (view.schedule, view.next_unix_s) {
        (Some(schedule), Some(next)) => {
            format!(
                "Inspections run every {} h; the next is at {}",
                schedule.every_h,
                format_utc(next)
            )
        }
        _ => "No inspections are scheduled. To add a schedule: shardline inspect schedule set"
            .to_owned(),
    })
}

async fn inspect(arguments: &InspectArguments) -> Result<(), Failure> {
    let request = InspectRequest { only: arguments.only.clone() };
    let path = format!("/api/v1/inspections?lang={}", arguments.format.lang.name());
    let report: Report = client(&arguments.api)?.post(&path, &request).await?;
    print(&report, arguments.format, arguments.api.output)
}

async fn list(api: &ApiArguments) -> Result<(), Failure> {
    let all: Listing<ReportLine> = client(api)?.get("/api/v1/inspections").await?;
    print_output(&all, api.output, || {
        let mut table = table(&["INSPECTION", "TIME", "CHECKS", "HIGH", "MEDIUM", "LOW"]);
        for one in &all.items {
            let counts = [one.checks, one.high, one.medium, one.low].map(|count| count.to_string());
            table.add_row([one.id.to_string(), format_utc(one.unix_s)].into_iter().chain(counts));
        }
        table.to_string()
    })
}

async fn diff(arguments: &DiffArguments) -> Result<(), Failure> {
    let mut path = format!("/api/v1/inspections:diff?lang={}", arguments.lang.name());
    for (name, value) in [("from", &arguments.from), ("to", &arguments.to)] {
        if let Some(value) = value {
            path.push_str(&format!("&{name}={}", percent_encode(value)));
        }
    }
    let found: ReportDiff = client(&arguments.api)?.get(&path).await?;
    print_output(&found, arguments.api.output, || {
        let mut lines = vec![format!("Inspection {} -> {}", found.from, found.to)];
        let line = |sign: char, one: &Finding| {
            format!(
                "{sign} {:<6} {}: {} · {}",
                one.level.name(),
                one.title,
                one.subject,
                one.evidence
            )
        };
        lines.extend(found.appeared.iter().map(|one| line('+', one)));
        lines.extend(found.gone.iter().map(|one| line('-', one)));
        let (new, gone) = (found.appeared.len(), found.gone.len());
        lines.push(format!("{new} new · {gone} resolved · {} unchanged", found.stayed));
        lines.join("\n")
    })
}

async fn checks(arguments: &ChecksArguments) -> Result<(), Failure> {
    let path = format!("/api/v1/checks?lang={}", arguments.lang.name());
    let all: Listing<CheckView> = client(&arguments.api)?.get(&path).await?;
    print_output(&all, arguments.api.output, || {
        let mut table = table(&["CHECK", "LEVEL", "PROBLEM", "IMPACT"]);
        for one in &all.items {
            table.add_row([&one.id, one.level.name(), &one.title, &one.impact]);
        }
        table.to_string()
    })
}

/// Prints a report. Fails with exit code 2 if a finding reaches the `--fail-on` level.
fn print(report: &Report, format: FormatArguments, output: Output) -> Result<(), Failure> {
    let usual = match output {
        Output::Table => ReportFormat::Text,
        Output::Json => ReportFormat::Json,
    };
    match format.format.unwrap_or(usual) {
        ReportFormat::Json => print_json(report)?,
        ReportFormat::Html => {
            print!(
                "{}",
                document::html(report, &format_utc(report.unix_s), format.lang.language())
            );
        }
        ReportFormat::Text => println!("{}", text(report, format.lang)),
    }
    let Some(limit) = format.fail_on.filter(|limit| report.worst() >= Some(*limit)) else {
        return Ok(());
    };
    let bad = Level::ALL.into_iter().filter(|level| *level >= limit);
    let count: u64 = bad.map(|level| report.count(level)).sum();
    let message = format!("{count} findings of severity {limit} or higher");
    Err(Failure::new(ExitReason::Findings, message))
}

fn text(report: &Report, lang: LanguageArgument) -> String {
    let language = lang.language();
    let mut lines = vec![format!(
        "Inspection {} · {} · {} checks · {} servers",
        report.id,
        format_utc(report.unix_s),
        report.checks,
        report.servers
    )];
    let mut last = "";
    for one in &report.findings {
        if one.check != last {
            lines.push(format!(
                "\n{} {} ({})\n  {}",
                one.level.words().in_language(language).to_uppercase(),
                one.title,
                one.check,
                one.impact
            ));
            last = &one.check;
        }
        let place = document::place(one.fix.place).in_language(language);
        lines.push(format!("  - {}: {}\n    {place}: {}", one.subject, one.evidence, one.fix.text));
    }
    lines.extend(
        report.left_out.iter().map(|(check, count)| format!("+ {count} more findings of {check}")),
    );
    lines.extend(report.unseen.iter().map(|why| format!("! {why}")));
    let counts = Level::ALL.map(|level| format!("{} {level}", report.count(level)));
    lines.push(format!("\n{}", counts.join(" · ")));
    lines.join("\n")
}
