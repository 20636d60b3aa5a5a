//! Terminal formatting of tables, sizes, rebalance plans and jobs.

use super::{arguments::Output, job::print_json};
use comfy_table::{Table, presets};
use shardline_admin::{exit::Failure, time::format_utc};
use shardline_operations::JobView;
use shardline_rebalancer::plan::{
    RebalancePlan,
    forecast::{Forecast, LoadDistribution},
};

/// Maximum number of moves listed in a table.
const MOVES_SHOWN: usize = 50;

/// Creates an empty table with no borders.
pub(super) fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    table
}

/// Formats a byte count with a binary unit, as the console does: `35.8 GiB`.
pub(super) fn bytes(number: u64) -> String {
    let units = [(1_u64 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let unit = units.iter().find(|(size, _)| number >= *size);
    match unit {
        Some((size, name)) => format!("{:.1} {name}", number as f64 / *size as f64),
        None => format!("{number} B"),
    }
}

/// Formats a count with a k, M or G suffix: `81.2M`.
pub(super) fn count(number: u64) -> String {
    let units = [(1_000_000_000, "G"), (1_000_000, "M"), (10_000, "k")];
    match units.iter().find(|(size, _)| number >= *size) {
        Some((1_000_000_000, name)) => format!("{:.1}{name}", number as f64 / 1e9),
        Some((1_000_000, name)) => format!("{:.1}{name}", number as f64 / 1e6),
        Some((_, name)) => format!("{:.1}{name}", number as f64 / 1e3),
        None => number.to_string(),
    }
}

/// Formats a duration in seconds, minutes or hours.
pub(super) fn seconds(number: u64) -> String {
    match number {
        0..=99 => format!("{number} s"),
        100..=5_999 => format!("{} min", number.div_ceil(60)),
        _ => format!("{:.1} h", number as f64 / 3_600.0),
    }
}

pub(super) fn plan(plan: &RebalancePlan, output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => return print_json(plan),
        Output::Table => {}
    }
    if plan.moves.is_empty() {
        println!("Nothing to move: {}", plan.goal);
        return Ok(());
    }
    let mut table = table(&["TABLES", "UNITS", "FROM", "TO", "ROWS", "SIZE"]);
    for one in plan.moves.iter().take(MOVES_SHOWN) {
        table.add_row([
            one.tables.join(" "),
            one.what.clone(),
            one.from_name.clone(),
            one.to_name.clone(),
            count(one.rows),
            bytes(one.bytes),
        ]);
    }
    println!("{}\n{table}", plan.goal);
    if plan.moves.len() > MOVES_SHOWN {
        println!("... and {} more moves", plan.moves.len() - MOVES_SHOWN);
    }
    println!(
        "\n{} moves · about {} rows · {} · about {:.0} min · reversible until finish · planned \
         at catalog epoch {}",
        plan.moves.len(),
        count(plan.rows),
        bytes(plan.bytes),
        plan.minutes.ceil(),
        plan.epoch
    );
    for note in &plan.notes {
        println!("note: {note}");
    }
    if let Some(forecast) = &plan.forecast {
        self::forecast(forecast);
    }
    Ok(())
}

/// Prints the simulated effect of a plan on the load.
fn forecast(forecast: &Forecast) {
    if forecast.samples == 0 {
        println!(
            "\nCannot simulate the plan: no transactions were observed in the last few hours."
        );
        return;
    }
    let percent = |part: f64| format!("{:.1} %", part * 100.0);
    println!(
        "\nLoad from {} to {} ({} transactions, {} sampled):",
        format_utc(forecast.from_unix_s),
        format_utc(forecast.until_unix_s),
        count(forecast.transactions),
        forecast.samples
    );
    let mut spread = table(&["", "CURRENT", "PLANNED"]);
    let (now, then) = (&forecast.now, &forecast.then);
    let rows = [
        ("single-shard statements", now.single_shard_statements, then.single_shard_statements),
        ("distributed transactions", now.distributed_transactions, then.distributed_transactions),
    ];
    for (what, now, then) in rows {
        spread.add_row([what.to_owned(), percent(now), percent(then)]);
    }
    for one in &forecast.shards {
        spread.add_row([format!("load on {}", one.shard), percent(one.now), percent(one.then)]);
    }
    let busiest = |spread: &LoadDistribution| format!("{:.2}", spread.busiest_by_mean);
    spread.add_row(["busiest shard / mean".to_owned(), busiest(now), busiest(then)]);
    println!("{spread}");
    for one in &forecast.wider {
        println!(
            "{} calls would go to {:.1} shards instead of {:.1}: shardline sql-stats show {:016x}",
            count(one.calls),
            one.then,
            one.now,
            one.digest
        );
    }
}

pub(super) fn job(job: &JobView) {
    println!("Job {} · {} · {} · desired state: {}", job.id, job.summary, job.phase, job.wish);
    println!("  {}", progress(job));
    let lag = job.lag_ms.map_or_else(|| "-".to_owned(), |lag| format!("{lag} ms"));
    let pause = job.pause_ms.map_or_else(|| "-".to_owned(), |pause| format!("{pause} ms"));
    println!(
        "  lag {lag} (cutover limit {} ms) · longest pause {pause} · {} aborted cutovers",
        job.lag_gate_ms, job.attempts
    );
    let limit =
        job.max_mbps.map_or_else(|| "unlimited".to_owned(), |limit| format!("{limit} MB/s"));
    let window = job.window.as_deref().unwrap_or("always");
    println!(
        "  throttle {limit} · window {window} · driver {}",
        job.driver.as_deref().unwrap_or("-")
    );
    if !job.moves.is_empty() {
        let mut table = table(&["MOVE", "UNITS", "FROM", "TO", "STATE", "ROWS", "WAITING FOR"]);
        for one in job.moves.iter().take(MOVES_SHOWN) {
            let rows = one.rows_estimated.map_or_else(|| "?".to_owned(), count);
            table.add_row([
                one.id.to_string(),
                format!("{}: {}", one.tables.first().map_or("", String::as_str), one.what),
                one.from.clone(),
                one.to.clone(),
                one.state.clone(),
                format!("{} of {rows}", count(one.rows_copied)),
                one.waits_for.clone(),
            ]);
        }
        println!("{table}");
    }
    println!("  last error: {}", job.last_error.as_deref().unwrap_or("none"));
    if !job.waits_for.is_empty() {
        println!("  waiting for: {}", job.waits_for);
    }
    if !job.next_steps.is_empty() {
        println!("  next: {}", job.next_steps.join(" · "));
    }
}

/// Formats a job's progress as one line.
pub(super) fn progress(job: &JobView) -> String {
    let rows = job.rows_estimated.map_or_else(|| "?".to_owned(), count);
    let mut line = format!(
        "{} {:.0} % · {} of {rows} rows · {}",
        job.phase,
        job.percent.floor(),
        count(job.rows_copied),
        bytes(job.bytes_copied)
    );
    if job.bytes_per_second >= 1.0 {
        line.push_str(&format!(" · {}/s", bytes(job.bytes_per_second as u64)));
    }
    if let Some(eta) = job.eta_s.filter(|eta| *eta > 0) {
        line.push_str(&format!(" · {} left", seconds(eta)));
    }
    let felt = job.clients_p99_ms.zip(job.clients_p99_limit_ms);
    if let Some(((felt, limit), share)) = felt.zip(job.share).filter(|_| job.phase == "copying") {
        let percent = share * 100.0;
        line.push_str(&format!(
            " · {percent:.0} % speed (client p99 {felt:.1} ms, limit {limit:.1} ms)"
        ));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_for_people() {
        assert_eq!(bytes(999), "999 B");
        assert_eq!(bytes(38_400_000_000), "35.8 GiB");
        assert_eq!((count(9_999), count(81_200_000)), ("9999".into(), "81.2M".into()));
        assert_eq!((seconds(42), seconds(600)), ("42 s".into(), "10 min".into()));
    }
}
