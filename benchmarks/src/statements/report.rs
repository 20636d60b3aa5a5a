//! Statement costs as Markdown and JSON.

use super::cases::Case;
use serde::Serialize;

/// Target: maximum latency on the larger tables, relative to the smaller ones.
const GROWTH_MAX: f64 = 1.5;

/// The medians of one case.
#[derive(Serialize)]
pub(super) struct Line {
    case: &'static str,
    /// On the smaller and on the larger tables.
    shardline_ms: [f64; 2],
    one_server_ms: [f64; 2],
    round_trips: Option<u64>,
    overhead_max: f64,
}

impl Line {
    pub(super) fn new(case: &Case, ms: [f64; 4], round_trips: Option<u64>) -> Self {
        Self {
            case: case.name,
            overhead_max: case.overhead_max,
            shardline_ms: [ms[0], ms[1]],
            one_server_ms: [ms[2], ms[3]],
            round_trips,
        }
    }
}

pub(super) fn markdown(lines: &[Line]) -> String {
    let ratio = |ratio: f64, most: f64| match ratio <= most {
        true => format!("{ratio:.1}x"),
        false => format!("**{ratio:.1}x**"),
    };
    let row = |line: &Line| {
        let ([small, large], plain) = (line.shardline_ms, line.one_server_ms[1]);
        format!(
            "| {} | {large:.2} | {} | {} | {} |\n",
            line.case,
            ratio(large / small, GROWTH_MAX),
            ratio(large / plain, line.overhead_max),
            line.round_trips.map(|count| count.to_string()).unwrap_or_default()
        )
    };
    format!(
        "# Statement cost\n\nOne client, 3 shards, the larger tables. Bold ratios miss their target \
         ({GROWTH_MAX}x, and 10x or for batch writes 8x).\n\n\
         | Case | Latency (ms) | Of the smaller tables | Of one server | Round trips |\n\
         |---|---|---|---|---|\n{}",
        lines.iter().map(row).collect::<String>()
    )
}
