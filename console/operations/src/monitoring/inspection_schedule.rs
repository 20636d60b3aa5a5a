//! Scheduled inspections, run by the process that leads supervision.

use super::{Monitoring, inspections::InspectRequest};
use crate::{control::records::VersionedRecord, recovery::schedules::last_time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, records::INSPECTION_SCHEDULE};
use shardline_base::unix_s;
use shardline_monitor::inspection::Level;

/// Record kind for the findings that are new in the last scheduled inspection.
const NEWS: &str = "inspection-news";
/// Maximum number of new findings stored.
const NEWS_MAX: usize = 20;
/// Name of the single record of each kind.
const NAME: &str = "cluster";
/// Maximum interval between inspections, in hours (31 days).
const EVERY_H_MAX: u32 = 744;

/// The schedule for recurring inspections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InspectionSchedule {
    /// Interval between inspections, in hours (1 to 744).
    pub every_h: u32,
    /// Time to which runs are aligned, in minutes after midnight UTC (0 to 1439).
    pub at_minute: u32,
}

impl Default for InspectionSchedule {
    fn default() -> Self {
        Self { every_h: 24, at_minute: 180 }
    }
}

/// The inspection schedule and its next run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InspectionScheduleView {
    /// The schedule; null if none is set.
    pub schedule: Option<InspectionSchedule>,
    /// Time of the next run, in Unix seconds.
    pub next_unix_s: Option<u64>,
}

impl Monitoring {
    fn kept_schedule(&self) -> Option<VersionedRecord<InspectionSchedule>> {
        self.control.read_records(INSPECTION_SCHEDULE).into_iter().next()
    }

    /// Returns the inspection schedule.
    pub fn inspection_schedule(&self) -> InspectionScheduleView {
        let schedule = self.kept_schedule().map(|kept| kept.value);
        let next = |one: InspectionSchedule| {
            last_time(one.every_h, one.at_minute, unix_s()) + u64::from(one.every_h) * 3_600
        };
        InspectionScheduleView { schedule, next_unix_s: schedule.map(next) }
    }

    /// Sets the schedule. The first run starts immediately unless a recent report exists.
    ///
    /// # Errors
    /// The schedule is invalid, or the catalog rejects the change.
    pub async fn set_inspection_schedule(
        &self,
        schedule: InspectionSchedule,
    ) -> Result<InspectionScheduleView, OperationError> {
        if !(1..=EVERY_H_MAX).contains(&schedule.every_h) {
            let message = format!("the inspection interval must be 1 to {EVERY_H_MAX} hours");
            return Err(OperationError::usage(message));
        }
        if schedule.at_minute >= 24 * 60 {
            return Err(OperationError::usage("at_minute must be from 0 to 1439"));
        }
        let old = self.kept_schedule().map(|kept| kept.version);
        self.control.keep(INSPECTION_SCHEDULE, NAME, old, &schedule).await?;
        Ok(self.inspection_schedule())
    }

    /// Removes the schedule and keeps the reports.
    ///
    /// # Errors
    /// The catalog rejects the change.
    pub async fn remove_inspection_schedule(
        &self,
    ) -> Result<InspectionScheduleView, OperationError> {
        if let Some(kept) = self.kept_schedule() {
            self.control.forget(INSPECTION_SCHEDULE, NAME, kept.version).await?;
        }
        Ok(self.inspection_schedule())
    }

    /// Runs an inspection if one is due.
    pub(crate) async fn inspect_when_due(&self) -> Result<(), OperationError> {
        let Some(VersionedRecord { value: schedule, .. }) = self.kept_schedule() else {
            return Ok(());
        };
        let time = last_time(schedule.every_h, schedule.at_minute, unix_s());
        let newest = self.report_lines().first().map(|report| report.unix_s);
        if newest.is_some_and(|newest| newest >= time) {
            return Ok(());
        }
        let report = self.inspect(&InspectRequest::default()).await?;
        tracing::info!(id = report.id, findings = report.findings.len(), "scheduled inspection");
        // The first report has no predecessor to compare with.
        let appeared = self.compare_reports(None, None).map(|difference| difference.appeared);
        let appeared = appeared.unwrap_or_default().into_iter();
        let news = appeared.filter(|one| one.level != Level::Low).take(NEWS_MAX);
        let news: Vec<(String, String)> =
            news.map(|one| (one.subject, format!("{}: {}", one.check, one.evidence))).collect();
        let old =
            self.control.read_records::<Vec<(String, String)>>(NEWS).pop().map(|kept| kept.version);
        self.control.keep(NEWS, NAME, old, &news).await
    }

    /// Returns the new findings of the last scheduled inspection, as subject and description.
    pub(crate) fn inspection_news(&self) -> Vec<(String, String)> {
        self.control.read_records(NEWS).pop().map(|kept| kept.value).unwrap_or_default()
    }
}
