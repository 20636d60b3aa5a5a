//! Gives each metric its help text, which is its description in the metrics reference.

const REFERENCE: &str = include_str!("../../docs/reference/metrics.md");

/// Registers the help texts with the installed recorder.
pub(crate) fn describe_all() {
    for line in REFERENCE.lines() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let ["", name, kind, _, help, ""] = cells[..] else { continue };
        let (name, help) = (name.trim_matches('`'), help.replace('`', ""));
        match kind {
            "counter" => metrics::describe_counter!(name, help),
            "gauge" => metrics::describe_gauge!(name, help),
            "histogram" => metrics::describe_histogram!(name, help),
            _ => {}
        }
    }
}
