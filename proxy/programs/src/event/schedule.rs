//! Builds the queries that evaluate a schedule, and reads their results.

use super::{error, parse::ScheduleSql};
use shardline_error::SqlError;
use shardline_model::event::{Event, Interval};

const DAY_S: u64 = 86_400;

/// Builds the expression for [`Interval::length`].
pub fn length_sql(quantity: &str, unit: &str) -> String {
    let counted = if Interval::is_in_months(unit) { "MONTH" } else { "SECOND" };
    let origin = "TIMESTAMP '2000-01-01 00:00:00'";
    format!("TIMESTAMPDIFF({counted}, {origin}, {origin} + INTERVAL {quantity} {unit})")
}

/// Builds the query for the start, the end, the quantity and the length of the period.
pub(super) fn values_sql(wanted: &ScheduleSql) -> String {
    let time = |sql: &str| format!("CAST(({sql}) AS DATETIME)");
    let every = wanted.every.as_ref().map_or("NULL, NULL".to_owned(), |(value, unit)| {
        // The derived table evaluates the quantity once.
        let length = length_sql("_shardline_n", unit);
        format!("_shardline_n, {length} FROM (SELECT ({value}) AS _shardline_n) AS quantity")
    });
    let starts = time(wanted.starts.as_deref().unwrap_or("NOW()"));
    format!("SELECT {starts}, {}, {every}", time(wanted.ends.as_deref().unwrap_or("NULL")))
}

/// Sets an event's schedule from the result of [`values_sql`].
pub(super) fn set(
    event: &mut Event,
    wanted: &ScheduleSql,
    values: Vec<Option<String>>,
) -> Result<(), SqlError> {
    let mut values = values.into_iter();
    let [starts, ends, value, length] = [(); 4].map(|()| values.next().flatten());
    let starts = starts.filter(|time| time.as_str() >= "1970").ok_or_else(|| {
        let clause = if wanted.every.is_some() { "STARTS" } else { "AT" };
        let given = wanted.starts.as_deref().unwrap_or_default().trim_matches('\'');
        error(1525, &format!("Incorrect {clause} value: '{given}'"))
    })?;
    if wanted.ends.is_some() && ends.as_ref().is_none_or(|ends| *ends <= starts) {
        return Err(error(1543, "ENDS is either invalid or before STARTS"));
    }
    let every = wanted.every.as_ref().map(|(_, unit)| {
        let length = length.and_then(|length| length.parse().ok()).filter(|length| *length > 0);
        let length =
            length.ok_or_else(|| error(1542, "INTERVAL is either not positive or too big"))?;
        // Any punctuation separates the parts of a quantity.
        let plain = |c: char| if "'\\".contains(c) { ':' } else { c };
        let value: String = value.unwrap_or_default().chars().map(plain).collect();
        let is_number = !unit.contains('_') && value.parse::<u64>().is_ok();
        let value = if is_number { value } else { format!("'{value}'") };
        Ok::<_, SqlError>(Interval { value, unit: (*unit).to_owned(), length })
    });
    (event.every, event.starts, event.ends) = (every.transpose()?, starts, ends);
    Ok(())
}

/// Builds the query for the local time at `after`, then in Unix time the event's end and its
/// executions around `after`. Days and months follow the calendar of the event's time zone.
pub fn next_sql(event: &Event, after: u64) -> String {
    let origin = "TIMESTAMP '1970-01-01 00:00:00'";
    let zone = format!("'{}'", event.time_zone.replace(['\'', '\\'], ""));
    let unix = |local: &str| {
        format!("TIMESTAMPDIFF(SECOND, {origin}, CONVERT_TZ({local}, {zone}, '+00:00'))")
    };
    let now = format!("CONVERT_TZ({origin} + INTERVAL {after} SECOND, '+00:00', {zone})");
    let starts = format!("TIMESTAMP '{}'", event.starts);
    let execution = |every: &Interval, more: u64| {
        let length = every.length;
        let offset =
            |passed: String| format!("(GREATEST(0, {passed} DIV {length}) + {more}) * {length}");
        let unit = match Interval::is_in_months(&every.unit) {
            true => "MONTH",
            false if length.is_multiple_of(DAY_S) => "SECOND",
            false => {
                return format!(
                    "{} + {}",
                    unix(&starts),
                    offset(format!("({after} - {})", unix(&starts)))
                );
            }
        };
        let offset = offset(format!("TIMESTAMPDIFF({unit}, {starts}, {now})"));
        unix(&format!("{starts} + INTERVAL {offset} {unit}"))
    };
    let executions = match &event.every {
        None => unix(&starts),
        Some(every) => [0, 1, 2].map(|more| execution(every, more)).join(", "),
    };
    let ends =
        event.ends.as_ref().map_or("NULL".to_owned(), |ends| unix(&format!("TIMESTAMP '{ends}'")));
    format!("SELECT {now}, {ends}, {executions}")
}

/// Returns the first execution after `after`, from the result of [`next_sql`].
pub fn next(values: &[Option<String>], after: u64) -> Option<u64> {
    let mut times = values.iter().skip(1).map(|time| time.as_ref()?.parse::<u64>().ok());
    let ends = times.next()?.unwrap_or(u64::MAX);
    times.flatten().find(|time| *time > after).filter(|time| *time <= ends)
}
