//! Formats imports and their checks for a terminal.

use super::show::{bytes, count, table};
use shardline_admin::terminal::escape_control_characters as escaped;
use shardline_import::check::Severity;
use shardline_operations::imports::{CheckReport, ImportView, State};

/// The number of tables that a check lists, largest first.
const TABLES_MAX: usize = 20;

pub(super) fn check(report: &CheckReport) -> String {
    let (rows, size) =
        report.tables.iter().fold((0, 0), |sum, it| (sum.0 + it.rows, sum.1 + it.bytes));
    let mut text = format!(
        "{}: {} tables with about {} rows ({}), and {} other objects\n",
        escaped(&report.version),
        report.tables.len(),
        count(rows),
        bytes(size),
        report.objects
    );
    let (mut largest, mut lines) =
        (Vec::from_iter(&report.tables), table(&["TABLE", "ROWS", "SIZE", "SHARDING"]));
    largest.sort_by_key(|it| std::cmp::Reverse(it.bytes));
    for one in largest.iter().take(TABLES_MAX) {
        lines.add_row([
            &*escaped(&one.name),
            &count(one.rows),
            &bytes(one.bytes),
            &escaped(&one.sharding),
        ]);
    }
    if !largest.is_empty() {
        text += &format!("{lines}\n");
    }
    for finding in &report.findings {
        let severity = if finding.severity == Severity::Obstacle { "obstacle" } else { "warning" };
        text += &format!(
            "{severity}: {}\n  fix: {}\n",
            escaped(&finding.message),
            escaped(&finding.fix)
        );
    }
    text + if report.obstacles().next().is_none() { "No obstacles." } else { "" }
}

pub(super) fn list(all: &[ImportView]) -> String {
    let mut lines = table(&["JOB", "FROM", "DATABASES", "STATE", "PROBLEM"]);
    for view in all {
        let (databases, problem) =
            (view.databases.join(", "), view.problem.as_deref().unwrap_or("-"));
        lines.add_row([
            &*view.id.to_string(),
            &escaped(&view.from),
            &escaped(&databases),
            view.state_text(),
            &escaped(problem),
        ]);
    }
    if all.is_empty() {
        "No imports. Start one with `shardline import start`.".to_owned()
    } else {
        lines.to_string()
    }
}

pub(super) fn progress(view: &ImportView) -> String {
    let detail = match (&view.problem, &view.pending, view.state) {
        (Some(problem), ..) => format!("; retrying after: {problem}"),
        (_, Some(pending), _) => format!("; working on {pending}"),
        (.., State::Copying) => {
            let (rows, all) = (count(view.rows_done), count(view.rows));
            format!(" table {} of {}, row {rows} of about {all}", view.tables_done + 1, view.tables)
        }
        (.., State::CatchingUp) => format!(", {} s behind", view.lag_s),
        _ => String::new(),
    };
    format!("import {}: {}{}", view.id, view.state_text(), escaped(&detail))
}

pub(super) fn import(view: &ImportView) -> String {
    let id = view.id;
    let mut lines = vec![
        ("import", format!("{id}: {} from {}", view.databases.join(", "), view.from)),
        ("state", view.state_text().to_owned()),
        (
            "copied",
            format!(
                "{} of {} tables, {} rows",
                view.tables_done,
                view.tables,
                count(view.rows_done)
            ),
        ),
    ];
    let statements = match (view.state, view.passes_through) {
        (State::Cancelled, _) => None,
        (State::CutOver | State::Finished, _) => Some("run in the cluster"),
        (_, true) => Some("pass through to the old server"),
        (_, false) => Some("read the copy; writes are refused"),
    };
    lines.extend(statements.map(|it| ("statements", it.to_owned())));
    lines.extend(
        view.position.iter().map(|it| ("applied", format!("up to {it}, {} s behind", view.lag_s))),
    );
    lines.extend(view.max_mbps.map(|it| ("limit", format!("{it} MB/s"))));
    lines.extend(view.pause_ms.map(|it| ("last pause", format!("{it} ms"))));
    lines.extend(view.made_read_only.then(|| ("old server", "made read-only".to_owned())));
    if let Some(it) = &view.verification {
        let (rows, tables) = (count(it.rows), it.tables);
        lines.push((
            "verified",
            format!(
                "{rows} rows in {tables} tables: {} differ, {} repaired",
                it.differing, it.repaired
            ),
        ));
        lines.extend(it.examples.iter().map(|row| {
            // A definition has a description instead of a key.
            let separator = if row.key.contains('=') { " WHERE" } else { "," };
            ("", format!("{}: {}{separator} {}", row.difference, row.table, row.key))
        }));
    }
    lines.extend(
        view.left_out
            .iter()
            .map(|it| ("left out", format!("{} {}: {}", it.kind, it.name, it.reason))),
    );
    lines.extend(view.notes.iter().map(|it| ("note", it.clone())));
    lines.extend(view.pending.iter().map(|it| ("pending", it.clone())));
    lines.extend(view.problem.iter().map(|it| ("problem", it.clone())));
    match view.state {
        _ if view.pending.is_some() => {}
        _ if view.is_ready() => lines.push(("next", format!("shardline import cutover {id}"))),
        State::Ready if view.problem.is_none() => {
            lines.push(("next", format!("shardline import verify {id} --repair")))
        }
        State::CutOver => {
            lines.push(("next", format!("shardline import finish {id}, or rollback {id}")))
        }
        _ => {}
    }
    lines
        .iter()
        .map(|(name, value)| format!("{name:<12}{}", escaped(value)))
        .collect::<Vec<_>>()
        .join("\n")
}

pub(super) fn rehearsal(view: &ImportView) -> String {
    let report = &view.rehearsal;
    let mut lines = table(&["RESULT", "SAMPLES", "OLD SERVER", "CLUSTER", "SHARDS", "STATEMENT"]);
    for it in &report.digests {
        let result = match it.error {
            Some(0) => "not supported".to_owned(),
            Some(number) => format!("error {number}"),
            None if it.is_write && it.cross_shard > 0 => "cross-shard write".to_owned(),
            None if it.is_write => "single-shard write".to_owned(),
            None if it.different > 0 => format!("{} different", it.different),
            None if it.equal > 0 => "equal".to_owned(),
            None => "always changing".to_owned(),
        };
        let mean = |us: u64| {
            if it.is_write {
                "-".to_owned()
            } else {
                format!("{:.2} ms", us as f64 / it.samples.max(1) as f64 / 1e3)
            }
        };
        lines.add_row([
            result,
            count(it.samples),
            mean(it.source_us),
            mean(it.cluster_us),
            it.shards_max.to_string(),
            escaped(&it.digest).into(),
        ]);
    }
    match report.digests.is_empty() {
        true => String::new(),
        false => format!(
            "\n\nRehearsal, from {} statements that passed through:\n{lines}",
            count(report.passed)
        ),
    }
}
