//! Inspection reports and their comparison. Reports are stored in the catalog, so they are compact
//! and bounded in size.

use super::{
    Facts,
    check::{Check, Fix, Language, Level, RawFinding},
    checks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The checks for what a demo lacks by design; there, their findings are only informational.
const EXPECTED_IN_DEMO: [&str; 4] =
    ["no_replica", "nodes_too_few", "backup_old", "client_account_open"];
/// Maximum number of findings listed per check.
const OF_A_CHECK_MAX: usize = 50;
/// Maximum length of a finding's subject or evidence, in bytes.
const TEXT_BYTES_MAX: usize = 400;
/// Maximum total size of a report's findings, in bytes.
const REPORT_BYTES_MAX: usize = 64 << 10;

/// A problem found by an inspection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// Id of the check that found the problem.
    pub check: String,
    /// Severity.
    pub level: Level,
    /// Localized description of the problem. Not stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// The affected object, such as a server, a table or a job.
    pub subject: String,
    /// The observed values.
    pub evidence: String,
    /// Localized consequences of the problem. Not stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub impact: String,
    /// The suggested fix.
    pub fix: Fix,
}

/// The result of an inspection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Report {
    /// Report id.
    pub id: u64,
    /// Time of the inspection, in Unix seconds.
    pub unix_s: u64,
    /// Cluster name.
    pub cluster: String,
    /// Shardline version of the process that ran the inspection.
    pub version: String,
    /// Number of checks run.
    pub checks: u64,
    /// Number of servers that responded.
    pub servers: u64,
    /// What could not be inspected, and why.
    pub unseen: Vec<String>,
    /// The findings, most severe first.
    pub findings: Vec<Finding>,
    /// Number of findings omitted from the list, by check id.
    pub left_out: BTreeMap<String, u64>,
}

/// The changes between two inspection reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Difference")]
pub struct ReportDiff {
    /// Id of the older report.
    pub from: u64,
    /// Id of the newer report.
    pub to: u64,
    /// Findings that are only in the newer report.
    pub appeared: Vec<Finding>,
    /// Findings that are only in the older report.
    pub gone: Vec<Finding>,
    /// Number of findings in both reports.
    pub stayed: u64,
}

/// Runs the checks listed in `only`, or all checks if it is empty.
///
/// # Errors
/// A check id is unknown.
pub fn inspect(facts: &Facts, only: &[String]) -> Result<Report, String> {
    if let Some(unknown) = only.iter().find(|id| checks::find_check(id).is_none()) {
        return Err(format!("unknown check {unknown:?}"));
    }
    let wanted = |check: &&Check| only.is_empty() || only.iter().any(|id| id == check.id);
    let mut report = Report {
        unix_s: facts.now_unix_s,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        servers: facts.reachable_servers().count() as u64,
        ..Report::default()
    };
    for check in checks::all().filter(wanted) {
        report.checks += 1;
        let is_expected = facts.is_demo && EXPECTED_IN_DEMO.contains(&check.id);
        report.add(check, if is_expected { Level::Low } else { check.level }, (check.look)(facts));
    }
    report.findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    report.fit();
    Ok(report)
}

impl Report {
    fn add(&mut self, check: &Check, level: Level, all: Vec<RawFinding>) {
        if all.len() > OF_A_CHECK_MAX {
            self.left_out.insert(check.id.to_owned(), (all.len() - OF_A_CHECK_MAX) as u64);
        }
        let finding = |found: RawFinding| Finding {
            check: check.id.to_owned(),
            level,
            title: String::new(),
            subject: cut(found.subject),
            evidence: cut(found.evidence),
            impact: String::new(),
            fix: found.fix,
        };
        self.findings.extend(all.into_iter().take(OF_A_CHECK_MAX).map(finding));
    }

    /// Enforces the size limit by moving the least severe findings into `left_out`.
    fn fit(&mut self) {
        let size =
            |one: &Finding| one.subject.len() + one.evidence.len() + one.fix.text.len() + 120;
        let mut bytes: usize = self.findings.iter().map(size).sum();
        while bytes > REPORT_BYTES_MAX {
            let Some(last) = self.findings.pop() else { return };
            bytes -= size(&last);
            *self.left_out.entry(last.check).or_default() += 1;
        }
    }

    /// Fills in the localized title and impact of each finding.
    #[must_use]
    pub fn told(mut self, language: Language) -> Self {
        self.findings.iter_mut().for_each(|finding| finding.tell(language));
        self
    }

    /// Counts the findings of a level, including omitted ones.
    pub fn count(&self, level: Level) -> u64 {
        let listed = self.findings.iter().filter(|finding| finding.level == level).count() as u64;
        let of_level = |id: &str| checks::find_check(id).is_some_and(|check| check.level == level);
        let more = self.left_out.iter().filter(|(id, _)| of_level(id)).map(|(_, count)| count);
        listed + more.sum::<u64>()
    }

    /// The highest severity among the findings.
    pub fn worst(&self) -> Option<Level> {
        self.findings.iter().map(|finding| finding.level).max()
    }

    /// Compares this report with a newer one.
    pub fn compare(&self, newer: &Report) -> ReportDiff {
        fn keys(report: &Report) -> BTreeSet<(&str, &str)> {
            report.findings.iter().map(Finding::key).collect()
        }
        let (old, new) = (keys(self), keys(newer));
        let but = |report: &Report, known: &BTreeSet<(&str, &str)>| {
            let all = report.findings.iter().filter(|finding| !known.contains(&finding.key()));
            all.cloned().collect()
        };
        ReportDiff {
            from: self.id,
            to: newer.id,
            appeared: but(newer, &old),
            gone: but(self, &new),
            stayed: old.intersection(&new).count() as u64,
        }
    }
}

impl ReportDiff {
    /// Fills in the localized title and impact of each finding.
    #[must_use]
    pub fn told(mut self, language: Language) -> Self {
        let all = self.appeared.iter_mut().chain(&mut self.gone);
        all.for_each(|finding| finding.tell(language));
        self
    }
}

impl Finding {
    /// Identifies the finding across reports.
    fn key(&self) -> (&str, &str) {
        (&self.check, &self.subject)
    }

    /// Fills in the localized title and impact. An unknown check gets its id as the title.
    pub fn tell(&mut self, language: Language) {
        let known = checks::find_check(&self.check);
        self.title = known.map_or(&*self.check, |one| one.title.in_language(language)).to_owned();
        self.impact = known.map_or("", |one| one.impact.in_language(language)).to_owned();
    }
}

fn cut(text: String) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text;
    }
    format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
}
