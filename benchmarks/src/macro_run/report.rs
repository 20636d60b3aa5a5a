//! The results as a Markdown page.

use super::{
    results::{Cell, Metric, Results},
    workload::WORKLOADS,
};
use std::fmt::Write as _;

const HEAD: &str = "\
| clients | target | transactions/s | queries/s | spread | of direct | of HAProxy | p50 us | p95 us | p99 us \
| proxy us/query | of relay | of HAProxy | servers us/query | client us/query | proxy MiB |
|---|---|---|---|---|---|---|---|---|---|---|---|---|---|---|---|
";

/// Renders the results as Markdown.
pub fn markdown(results: &Results) -> String {
    let mut page = format!(
        "# Comparison with peers\n\nThe same sysbench scripts run against every target, \
         interleaved. Client, proxy and servers\nshare one machine: {}.\n\nEach figure is the \
         median of at least {} runs of {} s (after a 1 s warm-up) on tables of {} rows.\nMost \
         runs lie within the spread; a workload with one over 10% was repeated. Ratios are \
         medians of the per-repetition ratios. CPU time is user plus system time per \
         query,\nfrom `/proc/PID/stat`, over the same interval. Latencies are per transaction. \
         `relay` is a\nminimal TCP relay: the lower bound for any proxy. Servers run \
         with\n`innodb_flush_log_at_trx_commit=2` and `sync_binlog=0`. `make bench` generates \
         this page.\n",
        results.machine.sentence(),
        results.repetitions,
        results.seconds,
        results.table_rows,
    );
    let cells = results.cells();
    let mut workloads: Vec<&str> = cells.iter().map(|cell| cell.workload).collect();
    workloads.dedup();
    for name in workloads {
        let what = WORKLOADS.iter().find(|workload| workload.name == name);
        let what = what.map_or("", |workload| workload.what);
        // Writing to a String cannot fail, here and below.
        let _ = write!(page, "\n## {name}\n\n{what}\n\n{HEAD}");
        for cell in cells.iter().filter(|cell| cell.workload == name) {
            row(&mut page, results, *cell);
        }
        refusals(&mut page, results, name, &cells);
    }
    page
}

fn row(page: &mut String, results: &Results, cell: Cell<'_>) {
    let Cell { clients, target, .. } = cell;
    if results.refusal(cell).is_some() {
        let _ = writeln!(page, "| {clients} | {target} | refused{}", " |".repeat(14));
        return;
    }
    let shown = |figure: Metric, digits: usize| number(results.median(cell, figure), digits);
    let ratio = |to: &str, figure: Metric| number(results.ratio(cell, cell.on(to), figure), 2);
    let columns = [
        clients.to_string(),
        target.to_owned(),
        shown(|sample| Some(sample.tps), 0),
        shown(|sample| Some(sample.qps), 0),
        format!("±{:.0}%", results.spread(cell) * 100.0),
        ratio("direct", |sample| Some(sample.qps)),
        ratio("haproxy", |sample| Some(sample.qps)),
        shown(|sample| Some(sample.p50_us), 0),
        shown(|sample| Some(sample.p95_us), 0),
        shown(|sample| Some(sample.p99_us), 0),
        shown(|sample| sample.proxy_us, 1),
        ratio("relay", |sample| sample.proxy_us),
        ratio("haproxy", |sample| sample.proxy_us),
        shown(|sample| Some(sample.servers_us), 1),
        shown(|sample| Some(sample.client_us), 1),
        shown(|sample| sample.proxy_kib.map(|kib| kib as f64 / 1_024.0), 0),
    ];
    let _ = writeln!(page, "| {} |", columns.join(" | "));
}

/// Appends each target's first error message for the workload.
fn refusals(page: &mut String, results: &Results, workload: &str, cells: &[Cell<'_>]) {
    let mut told: Vec<(&str, &str)> = Vec::new();
    for cell in cells.iter().filter(|cell| cell.workload == workload) {
        let Some(text) = results.refusal(*cell) else { continue };
        if told.iter().all(|(target, _)| *target != cell.target) {
            told.push((cell.target, text));
        }
    }
    for (target, text) in told {
        let _ = writeln!(page, "\n{target} rejected the workload: `{}`", text.replace('`', "'"));
    }
}

/// Formats a number with `digits` decimal places, or `-` for `None`.
fn number(value: Option<f64>, digits: usize) -> String {
    match value {
        Some(value) if digits == 0 => grouped(value),
        Some(value) => format!("{value:.digits$}"),
        None => "-".to_owned(),
    }
}

/// Formats a rounded number with thousands separators.
fn grouped(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{super::results::tests::results, *};

    #[test]
    fn thousands_are_grouped() {
        assert_eq!(grouped(999.6), "1,000");
        assert_eq!(grouped(28_903.2), "28,903");
        assert_eq!(grouped(12.0), "12");
    }

    #[test]
    fn each_cell_is_a_row() {
        let page = markdown(&results(&[
            ("direct", &[(40_000.0, 0.0)]),
            ("relay", &[(30_000.0, 16.0)]),
            ("shardline-1", &[(24_000.0, 20.0)]),
        ]));
        assert!(
            page.contains("| 8 | shardline-1 | 24,000 | 24,000 | ±0% | 0.60 | - | 100 | 200 | 300 | 20.0 | 1.25 | - | 30.0 | 15.0 | 4 |"),
            "{page}"
        );
    }
}
