//! The `shardline backup schedule` command.

use super::{
    access::print_output,
    backup_arguments::{ScheduleSetArguments, ScheduleVerb},
    shard::client,
    show::table,
};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_operations::{
    recovery::schedules::{Schedule, ScheduleView},
    view::Listing,
};

const PATH: &str = "/api/v1/backup-schedules";

pub(super) async fn run(verb: &ScheduleVerb) -> Result<(), Failure> {
    match verb {
        ScheduleVerb::List(api) => {
            let all: Listing<ScheduleView> = client(api)?.get(PATH).await?;
            print_output(&all, api.output, || match all.items.is_empty() {
                true => {
                    "No backups are scheduled. To add a schedule: shardline backup schedule set"
                        .to_owned()
                }
                false => list(&all.items),
            })
        }
        ScheduleVerb::Set(arguments) => {
            let schedule = schedule_from_arguments(arguments)?;
            let made: ScheduleView = client(&arguments.api)?.post(PATH, &schedule).await?;
            print_output(&made, arguments.api.output, || list(std::slice::from_ref(&made)))
        }
        ScheduleVerb::Remove(arguments) => {
            let path = format!("{PATH}/{}:remove", arguments.name);
            let gone: ScheduleView = client(&arguments.api)?.post(&path, &()).await?;
            print_output(&gone, arguments.api.output, || {
                format!("✓ schedule {} removed; its backups are kept", gone.schedule.name)
            })
        }
    }
}

/// Parses a time of day such as `02:30` into minutes after midnight.
pub(super) fn minute_of_day(at: &str) -> Result<u32, Failure> {
    let minute = || {
        let (hour, minute) = at.split_once(':')?;
        let (hour, minute): (u32, u32) = (hour.parse().ok()?, minute.parse().ok()?);
        (hour < 24 && minute < 60).then_some(hour * 60 + minute)
    };
    minute().ok_or_else(|| {
        Failure::new(
            ExitReason::Usage,
            format!("invalid time {at:?} for --at; use HH:MM, such as 02:00"),
        )
    })
}

fn schedule_from_arguments(arguments: &ScheduleSetArguments) -> Result<Schedule, Failure> {
    let at_minute = minute_of_day(&arguments.at)?;
    Ok(Schedule {
        name: arguments.name.clone(),
        every_h: arguments.every_h,
        at_minute,
        keep: arguments.keep,
        to: arguments.to.clone(),
        databases: arguments.databases.clone(),
        check: !arguments.no_check,
        encrypt_for: arguments.encrypt_for.clone(),
    })
}

fn list(all: &[ScheduleView]) -> String {
    let mut table = table(&["SCHEDULE", "EVERY", "NEXT", "KEEP", "LAST BACKUP", "OVERDUE"]);
    for ScheduleView { schedule, next_unix_s, last, overdue_s } in all {
        table.add_row([
            schedule.name.clone(),
            format!("{} h", schedule.every_h),
            format_utc(*next_unix_s),
            schedule.keep.to_string(),
            last.clone().unwrap_or_else(|| "-".to_owned()),
            overdue_s.map_or_else(|| "-".to_owned(), |late| format!("{} min", late / 60)),
        ]);
    }
    table.to_string()
}
