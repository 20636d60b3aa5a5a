//! What an inspection has found, and what two of them tell apart. A report is kept in the catalog: it is
//! compact, and its size is bounded.

use super::{
    Facts,
    check::{Check, Fix, Found, Language, Level},
    checks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Findings of one check that are told one by one.
const OF_A_CHECK_MAX: usize = 50;
/// The longest text of a finding, in bytes.
const TEXT_BYTES_MAX: usize = 400;
/// The texts of all findings of a report, in bytes.
const REPORT_BYTES_MAX: usize = 64 << 10;

/// Something that is not as it should be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The check that found it.
    pub check: String,
    /// How bad it is.
    pub level: Level,
    /// What is wrong; absent in what is kept.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// Where: a server, a table, a job.
    pub subject: String,
    /// What was seen.
    pub evidence: String,
    /// What comes of it; absent in what is kept.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub impact: String,
    /// What mends it.
    pub fix: Fix,
}

/// What an inspection has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Report {
    /// Its number.
    pub id: u64,
    /// When, in seconds since 1970.
    pub unix_s: u64,
    /// The cluster's name.
    pub cluster: String,
    /// The version of whoever inspected.
    pub version: String,
    /// How many checks were made.
    pub checks: u64,
    /// How many servers answered.
    pub servers: u64,
    /// What nobody could look at, and why.
    pub unseen: Vec<String>,
    /// The findings, the worst first.
    pub findings: Vec<Finding>,
    /// How many more there are, by check.
    pub left_out: BTreeMap<String, u64>,
}

/// What has changed from one report to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The number of the older one.
    pub from: u64,
    /// The number of the newer one.
    pub to: u64,
    /// Findings that only the newer one has.
    pub appeared: Vec<Finding>,
    /// Findings that only the older one has.
    pub gone: Vec<Finding>,
    /// How many both have.
    pub stayed: u64,
}

/// Makes checks: all, or those that are named.
///
/// # Errors
/// There is no such check.
pub fn inspect(facts: &Facts, only: &[String]) -> Result<Report, String> {
    if let Some(unknown) = only.iter().find(|id| checks::named(id).is_none()) {
        return Err(format!("there is no check {unknown:?}"));
    }
    let wanted = |check: &&Check| only.is_empty() || only.iter().any(|id| id == check.id);
    let mut report = Report {
        unix_s: facts.now_unix_s,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        servers: facts.answering().count() as u64,
        ..Report::default()
    };
    for check in checks::all().filter(wanted) {
        report.checks += 1;
        report.add(check, (check.look)(facts));
    }
    report.findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    report.fit();
    Ok(report)
}

impl Report {
    fn add(&mut self, check: &Check, all: Vec<Found>) {
        if all.len() > OF_A_CHECK_MAX {
            self.left_out.insert(check.id.to_owned(), (all.len() - OF_A_CHECK_MAX) as u64);
        }
        let finding = |found: Found| Finding {
            check: check.id.to_owned(),
            level: check.level,
            title: String::new(),
            subject: cut(found.subject),
            evidence: cut(found.evidence),
            impact: String::new(),
            fix: found.fix,
        };
        self.findings.extend(all.into_iter().take(OF_A_CHECK_MAX).map(finding));
    }

    /// Counts what has no room any more, the least bad first.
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

    /// The same with titles and impacts.
    #[must_use]
    pub fn told(mut self, language: Language) -> Self {
        self.findings.iter_mut().for_each(|finding| finding.tell(language));
        self
    }

    /// Findings of a level, with those that were left out.
    pub fn count(&self, level: Level) -> u64 {
        let listed = self.findings.iter().filter(|finding| finding.level == level).count() as u64;
        let of_level = |id: &str| checks::named(id).is_some_and(|check| check.level == level);
        let more = self.left_out.iter().filter(|(id, _)| of_level(id)).map(|(_, count)| count);
        listed + more.sum::<u64>()
    }

    /// The worst level that there is.
    pub fn worst(&self) -> Option<Level> {
        self.findings.iter().map(|finding| finding.level).max()
    }

    /// What a newer report has that this one had not, and the other way round.
    pub fn compare(&self, newer: &Report) -> Difference {
        fn keys(report: &Report) -> BTreeSet<(&str, &str)> {
            report.findings.iter().map(Finding::key).collect()
        }
        let (old, new) = (keys(self), keys(newer));
        let but = |report: &Report, known: &BTreeSet<(&str, &str)>| {
            let all = report.findings.iter().filter(|finding| !known.contains(&finding.key()));
            all.cloned().collect()
        };
        Difference {
            from: self.id,
            to: newer.id,
            appeared: but(newer, &old),
            gone: but(self, &new),
            stayed: old.intersection(&new).count() as u64,
        }
    }
}

impl Difference {
    /// The same with titles and impacts.
    #[must_use]
    pub fn told(mut self, language: Language) -> Self {
        let all = self.appeared.iter_mut().chain(&mut self.gone);
        all.for_each(|finding| finding.tell(language));
        self
    }
}

impl Finding {
    /// What makes it the same one in another report.
    fn key(&self) -> (&str, &str) {
        (&self.check, &self.subject)
    }

    /// Adds title and impact. A check that is not there any more has its id.
    pub fn tell(&mut self, language: Language) {
        let known = checks::named(&self.check);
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
