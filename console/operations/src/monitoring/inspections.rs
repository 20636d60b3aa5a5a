//! Inspections: made, kept and compared. What is looked for is in [`shardline_monitor::inspection`].

use super::{Monitoring, facts::Depth};
use crate::control::keeping::{Kept, numbered};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_monitor::inspection::{
    Language, Report, document,
    report::{Difference, inspect},
};

/// The kind of their records.
const KIND: &str = "inspection";
/// The newest reports that are kept.
const REPORTS_MAX: usize = 20;

/// What is to be inspected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InspectRequest {
    /// These checks alone, by id; all when there is none.
    pub only: Vec<String>,
}

/// A report in one line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportLine {
    /// Its number.
    pub id: u64,
    /// When, in seconds since 1970.
    pub unix_s: u64,
    /// How many checks were made.
    pub checks: u64,
    /// Findings that put data or service at risk.
    pub high: u64,
    /// Findings that cost something, or will.
    pub medium: u64,
    /// Findings that are worth knowing.
    pub low: u64,
}

/// A report as a file for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportDocument {
    /// What the file may be called.
    pub name: String,
    /// The file: HTML that needs nothing else.
    pub html: String,
}

impl Monitoring {
    /// Inspects the cluster and keeps the report.
    ///
    /// # Errors
    /// There is no such check, or the catalog does not take the report.
    pub async fn inspect(&self, request: &InspectRequest) -> Result<Report, OperationError> {
        let facts = self.facts(Depth::Whole).await;
        let mut report = inspect(&facts, &request.only)
            .map_err(|error| OperationError::usage(error).hint("shardline inspect checks"))?;
        report.cluster = self.control.meta.catalog().cluster.clone();
        report.unseen = facts
            .servers
            .iter()
            .filter_map(|server| Some(format!("{}: {}", server.name(), server.problem.as_ref()?)))
            .collect();
        let kept = self.reports();
        report.id = kept.last().map_or(0, |last| last.value.id) + 1;
        for old in kept.iter().rev().skip(REPORTS_MAX - 1) {
            self.control.forget(KIND, &old.name, old.version).await?;
        }
        // Whoever inspects at the same time gets the number first, and this one is told.
        self.control.keep(KIND, &numbered(report.id), None, &report).await?;
        Ok(report)
    }

    /// The reports that are kept, the newest first.
    pub fn report_lines(&self) -> Vec<ReportLine> {
        use shardline_monitor::inspection::Level::{High, Low, Medium};
        let line = |kept: Kept<Report>| ReportLine {
            id: kept.value.id,
            unix_s: kept.value.unix_s,
            checks: kept.value.checks,
            high: kept.value.count(High),
            medium: kept.value.count(Medium),
            low: kept.value.count(Low),
        };
        self.reports().into_iter().rev().map(line).collect()
    }

    /// A report by its number, or the `latest`.
    ///
    /// # Errors
    /// There is none.
    pub fn report(&self, id: &str) -> Result<Report, OperationError> {
        let mut all = self.reports();
        let found = match id {
            "latest" => all.pop(),
            id => all.into_iter().find(|kept| kept.value.id.to_string() == id),
        };
        found.map(|kept| kept.value).ok_or_else(|| {
            OperationError::not_found("inspection", id).hint("shardline inspect run makes one")
        })
    }

    /// A report as a file.
    ///
    /// # Errors
    /// There is none.
    pub fn report_document(
        &self,
        id: &str,
        language: Language,
    ) -> Result<ReportDocument, OperationError> {
        let report = self.report(id)?;
        let name = format!("inspection-{}.html", report.id);
        let moment = shardline_admin::time::moment(report.unix_s);
        Ok(ReportDocument { name, html: document::html(&report, &moment, language) })
    }

    /// What has changed between two reports: the last two unless they are named.
    ///
    /// # Errors
    /// There are none.
    pub fn compare_reports(
        &self,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<Difference, OperationError> {
        let newer = self.report(to.unwrap_or("latest"))?;
        let older = match from {
            Some(from) => self.report(from)?,
            None => {
                let before = self.reports().into_iter().rev().map(|kept| kept.value);
                before.into_iter().find(|report| report.id < newer.id).ok_or_else(|| {
                    OperationError::not_found("inspection before", newer.id)
                        .hint("shardline inspect run makes another one")
                })?
            }
        };
        Ok(older.compare(&newer))
    }

    fn reports(&self) -> Vec<Kept<Report>> {
        self.control.kept(KIND)
    }
}
