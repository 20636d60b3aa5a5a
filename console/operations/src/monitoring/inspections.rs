//! Runs, stores and compares inspections. [`shardline_monitor::inspection`] defines the checks.

use super::{Monitoring, facts::FactDepth};
use crate::control::records::{VersionedRecord, numeric_record_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_monitor::inspection::{
    Language, Report, document,
    report::{ReportDiff, inspect},
};

const KIND: &str = "inspection";
/// Maximum number of reports retained.
const REPORTS_MAX: usize = 20;

/// A request to run an inspection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InspectRequest {
    /// Ids of the checks to run. Defaults to all.
    pub only: Vec<String>,
}

/// The summary of an inspection report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportLine {
    /// Report id.
    pub id: u64,
    /// Inspection time, in Unix seconds.
    pub unix_s: u64,
    /// Number of checks run.
    pub checks: u64,
    /// Number of high-severity findings: data or availability is at risk.
    pub high: u64,
    /// Number of medium-severity findings: there is a current or future cost.
    pub medium: u64,
    /// Number of low-severity, informational findings.
    pub low: u64,
}

/// An inspection report as an HTML document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportDocument {
    /// Suggested file name.
    pub name: String,
    /// Self-contained HTML.
    pub html: String,
}

impl Monitoring {
    /// Inspects the cluster and stores the report.
    ///
    /// # Errors
    /// A requested check does not exist, or the catalog rejects the report.
    pub async fn inspect(&self, request: &InspectRequest) -> Result<Report, OperationError> {
        let facts = self.facts(FactDepth::Whole).await;
        let mut report = inspect(&facts, &request.only)
            .map_err(|error| OperationError::usage(error).hint("run `shardline inspect checks`"))?;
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
        // If a concurrent inspection takes this id first, this write fails.
        self.control.keep(KIND, &numeric_record_name(report.id), None, &report).await?;
        Ok(report)
    }

    /// Lists the stored reports, newest first.
    pub fn report_lines(&self) -> Vec<ReportLine> {
        use shardline_monitor::inspection::Level::{High, Low, Medium};
        let line = |kept: VersionedRecord<Report>| ReportLine {
            id: kept.value.id,
            unix_s: kept.value.unix_s,
            checks: kept.value.checks,
            high: kept.value.count(High),
            medium: kept.value.count(Medium),
            low: kept.value.count(Low),
        };
        self.reports().into_iter().rev().map(line).collect()
    }

    /// Returns a report by id, or the newest for `latest`.
    ///
    /// # Errors
    /// The report does not exist.
    pub fn report(&self, id: &str) -> Result<Report, OperationError> {
        let mut all = self.reports();
        let found = match id {
            "latest" => all.pop(),
            id => all.into_iter().find(|kept| kept.value.id.to_string() == id),
        };
        found.map(|kept| kept.value).ok_or_else(|| {
            OperationError::not_found("inspection", id).hint("create one: shardline inspect run")
        })
    }

    /// Renders a report as HTML.
    ///
    /// # Errors
    /// The report does not exist.
    pub fn report_document(
        &self,
        id: &str,
        language: Language,
    ) -> Result<ReportDocument, OperationError> {
        let report = self.report(id)?;
        let name = format!("inspection-{}.html", report.id);
        let moment = shardline_admin::time::format_utc(report.unix_s);
        Ok(ReportDocument { name, html: document::html(&report, &moment, language) })
    }

    /// Compares two reports; by default, the last two.
    ///
    /// # Errors
    /// Either report does not exist.
    pub fn compare_reports(
        &self,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<ReportDiff, OperationError> {
        let newer = self.report(to.unwrap_or("latest"))?;
        let older = match from {
            Some(from) => self.report(from)?,
            None => {
                let before = self.reports().into_iter().rev().map(|kept| kept.value);
                before.into_iter().find(|report| report.id < newer.id).ok_or_else(|| {
                    OperationError::not_found("inspection before", newer.id)
                        .hint("create another report: shardline inspect run")
                })?
            }
        };
        Ok(older.compare(&newer))
    }

    fn reports(&self) -> Vec<VersionedRecord<Report>> {
        self.control.read_records(KIND)
    }
}
