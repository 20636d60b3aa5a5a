//! Inspections that are made again and again, by the process that supervises servers.

use super::{Monitoring, inspections::InspectRequest};
use crate::{control::keeping::Kept, recovery::schedules::last_time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, records::INSPECTION_SCHEDULE};
use shardline_base::unix_s;
use shardline_monitor::inspection::Level;

/// What the last scheduled inspection has found that the one before had not.
const NEWS: &str = "inspection-news";
/// So much of it.
const NEWS_MAX: usize = 20;
/// There is one.
const NAME: &str = "cluster";
/// The longest time between two: a month.
const EVERY_H_MAX: u32 = 744;

/// When the cluster inspects itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InspectionSchedule {
    /// Hours from one to the next.
    pub every_h: u32,
    /// When, in minutes after midnight (UTC); the others are whole distances from it.
    pub at_minute: u32,
}

impl Default for InspectionSchedule {
    fn default() -> Self {
        Self { every_h: 24, at_minute: 180 }
    }
}

/// The schedule, and when it is time again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InspectionScheduleView {
    /// What is wanted; None when the cluster does not inspect itself.
    pub schedule: Option<InspectionSchedule>,
    /// The next time.
    pub next_unix_s: Option<u64>,
}

impl Monitoring {
    fn kept_schedule(&self) -> Option<Kept<InspectionSchedule>> {
        self.control.kept(INSPECTION_SCHEDULE).into_iter().next()
    }

    /// When the cluster inspects itself.
    pub fn inspection_schedule(&self) -> InspectionScheduleView {
        let schedule = self.kept_schedule().map(|kept| kept.value);
        let next = |one: InspectionSchedule| {
            last_time(one.every_h, one.at_minute, unix_s()) + u64::from(one.every_h) * 3_600
        };
        InspectionScheduleView { schedule, next_unix_s: schedule.map(next) }
    }

    /// Lets the cluster inspect itself; the first time is at once unless there is a newer report.
    ///
    /// # Errors
    /// The schedule contradicts itself, or the catalog does not take it.
    pub async fn set_inspection_schedule(
        &self,
        schedule: InspectionSchedule,
    ) -> Result<InspectionScheduleView, OperationError> {
        if !(1..=EVERY_H_MAX).contains(&schedule.every_h) {
            let message = format!("an inspection is made every 1 to {EVERY_H_MAX} hours");
            return Err(OperationError::usage(message));
        }
        if schedule.at_minute >= 24 * 60 {
            return Err(OperationError::usage("a day has 1440 minutes"));
        }
        let old = self.kept_schedule().map(|kept| kept.version);
        self.control.keep(INSPECTION_SCHEDULE, NAME, old, &schedule).await?;
        Ok(self.inspection_schedule())
    }

    /// Ends it; the reports stay.
    ///
    /// # Errors
    /// The catalog does not take it.
    pub async fn remove_inspection_schedule(
        &self,
    ) -> Result<InspectionScheduleView, OperationError> {
        if let Some(kept) = self.kept_schedule() {
            self.control.forget(INSPECTION_SCHEDULE, NAME, kept.version).await?;
        }
        Ok(self.inspection_schedule())
    }

    /// Inspects when it is time.
    pub(crate) async fn inspect_when_due(&self) -> Result<(), OperationError> {
        let Some(Kept { value: schedule, .. }) = self.kept_schedule() else { return Ok(()) };
        let time = last_time(schedule.every_h, schedule.at_minute, unix_s());
        let newest = self.report_lines().first().map(|report| report.unix_s);
        if newest.is_some_and(|newest| newest >= time) {
            return Ok(());
        }
        let report = self.inspect(&InspectRequest::default()).await?;
        tracing::info!(id = report.id, findings = report.findings.len(), "scheduled inspection");
        // The first one has nothing to be compared with.
        let appeared = self.compare_reports(None, None).map(|difference| difference.appeared);
        let appeared = appeared.unwrap_or_default().into_iter();
        let news = appeared.filter(|one| one.level != Level::Low).take(NEWS_MAX);
        let news: Vec<(String, String)> =
            news.map(|one| (one.subject, format!("{}: {}", one.check, one.evidence))).collect();
        let old = self.control.kept::<Vec<(String, String)>>(NEWS).pop().map(|kept| kept.version);
        self.control.keep(NEWS, NAME, old, &news).await
    }

    /// That, each with its subject.
    pub(crate) fn inspection_news(&self) -> Vec<(String, String)> {
        self.control.kept(NEWS).pop().map(|kept| kept.value).unwrap_or_default()
    }
}
