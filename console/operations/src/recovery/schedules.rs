//! Scheduled backups. Schedules are stored in the catalog. The process that leads supervision takes
//! the backups, and each process deletes the expired ones on its own host.

use super::{
    Recovery,
    backup_tasks::{INTERRUPTED, RUNNING, TaskRecord},
    backups::{BackupRequest, BackupView, COMPLETE, FAILED, PASSED, VerifyRequest},
};
use crate::control::records::VersionedRecord;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, records::SCHEDULES};
use shardline_backup::logical::encryption::Recipients;
use shardline_base::unix_s;
use shardline_model::retention_clock::{RetentionClock, TOLERANCE_S};
use std::sync::Arc;

/// Delay before a failed backup is retried, in seconds.
const RETRY_S: u64 = 900;
const SCHEDULES_MAX: usize = 20;
/// Maximum interval between backups, in hours (31 days).
const EVERY_H_MAX: u32 = 744;
/// Maximum number of backups that one schedule can retain.
const KEEP_MAX: u32 = 200;

/// A backup schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Schedule {
    /// Schedule name: 1 to 32 letters, digits, `-` or `_`.
    pub name: String,
    /// Interval between backups, in hours (1 to 744).
    pub every_h: u32,
    /// Time to which runs are aligned, in minutes after midnight UTC (0 to 1439).
    pub at_minute: u32,
    /// Number of complete backups to retain (1 to 200); older ones are deleted.
    pub keep: u32,
    /// Directory on the host that takes the backup, or `s3://BUCKET/PREFIX`. Defaults to that
    /// process's backup directory.
    pub to: Option<String>,
    /// Databases to back up. Defaults to all.
    pub databases: Vec<String>,
    /// Verify each backup by reading its files back in full.
    pub check: bool,
    /// Public keys (`age1...`) used to encrypt the row data.
    pub encrypt_for: Vec<String>,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            name: "daily".to_owned(),
            every_h: 24,
            at_minute: 120,
            keep: 7,
            to: None,
            databases: Vec::new(),
            check: true,
            encrypt_for: Vec::new(),
        }
    }
}

/// A backup schedule and its status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScheduleView {
    /// Schedule settings.
    pub schedule: Schedule,
    /// Time of the next backup, in Unix seconds.
    pub next_unix_s: u64,
    /// Id of the newest complete backup.
    pub last: Option<String>,
    /// How long a backup has been overdue, in seconds; null if none is.
    pub overdue_s: Option<u64>,
}

impl Schedule {
    fn check(&self) -> Result<(), OperationError> {
        let good = |one: char| one.is_ascii_alphanumeric() || one == '-' || one == '_';
        let wrong = match () {
            () if self.name.is_empty() || self.name.len() > 32 || !self.name.chars().all(good) => {
                "a schedule name must be 1 to 32 letters, digits, - or _".to_owned()
            }
            () if !(1..=EVERY_H_MAX).contains(&self.every_h) => {
                format!("the backup interval must be 1 to {EVERY_H_MAX} hours")
            }
            () if self.at_minute >= 24 * 60 => "at_minute must be from 0 to 1439".to_owned(),
            () if !(1..=KEEP_MAX).contains(&self.keep) => {
                format!("keep must be from 1 to {KEEP_MAX}")
            }
            () => return Ok(()),
        };
        Err(OperationError::usage(wrong))
    }

    fn last_time(&self, now_unix_s: u64) -> u64 {
        last_time(self.every_h, self.at_minute, now_unix_s)
    }

    /// Whether a backup is due. The first is due immediately, to reveal a wrong location early.
    /// `own` holds this schedule's backups, in any order.
    fn is_due(&self, own: &[&BackupView], now_unix_s: u64) -> bool {
        let time = self.last_time(now_unix_s);
        let begun = own.iter().copied().filter(|backup| backup.began_unix_s >= time);
        let newest = begun.max_by_key(|backup| backup.began_unix_s);
        let again = |one: &BackupView| {
            [FAILED, INTERRUPTED].contains(&one.state.as_str())
                && now_unix_s.saturating_sub(one.began_unix_s) >= RETRY_S
        };
        newest.is_none_or(again)
    }

    /// Returns how long a complete backup has been overdue, in seconds.
    fn overdue_s(&self, own: &[&BackupView], since_unix_s: u64, now_unix_s: u64) -> Option<u64> {
        let time = self.last_time(now_unix_s);
        let done = |one: &&&BackupView| one.state == COMPLETE && one.began_unix_s >= time;
        let missing = time >= since_unix_s && own.iter().find(done).is_none();
        // Earlier missed runs count too.
        let last = own.iter().filter(|one| one.state == COMPLETE).map(|one| one.began_unix_s).max();
        let first = last.unwrap_or(since_unix_s) + u64::from(self.every_h) * 3_600;
        missing.then(|| now_unix_s.saturating_sub(first.min(time)))
    }

    /// Whether a backup counts towards the retention count.
    fn is_good(&self, backup: &BackupView) -> bool {
        let verified = backup.verification.as_ref().map(|check| check.state.as_str());
        backup.state == COMPLETE
            && if self.check { verified == Some(PASSED) } else { verified != Some(FAILED) }
    }

    /// Returns the complete backups that precede `keep` good ones, oldest first.
    fn surplus<'a>(&self, own: &[&'a BackupView]) -> Vec<&'a BackupView> {
        let mut complete: Vec<&BackupView> =
            own.iter().copied().filter(|one| one.state == COMPLETE).collect();
        complete.sort_by_key(|one| one.began_unix_s);
        let mut good = (0..complete.len()).rev().filter(|at| self.is_good(complete[*at]));
        let oldest_kept = good.nth((self.keep as usize).saturating_sub(1));
        // Nothing will replace the last backup of a database that the schedule no longer names.
        let mut covered = std::collections::BTreeSet::from_iter(&self.databases);
        let mut last_copies = Vec::new();
        for one in complete.iter().rev().filter(|it| !self.databases.is_empty() && self.is_good(it))
        {
            if !one.databases.iter().all(|it| covered.contains(it)) {
                covered.extend(&one.databases);
                last_copies.push(*one);
            }
        }
        complete.truncate(oldest_kept.unwrap_or(0));
        complete.retain(|it| !last_copies.contains(it));
        complete
    }
}

/// Returns the latest scheduled time, in Unix seconds, of a task that runs every `every_h` hours
/// aligned to `at_minute` after midnight UTC.
pub(crate) fn last_time(every_h: u32, at_minute: u32, now_unix_s: u64) -> u64 {
    let (every, at) = (u64::from(every_h) * 3_600, u64::from(at_minute) * 60);
    at + now_unix_s.saturating_sub(at) / every * every
}

/// The stored form of a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[serde(rename = "Noted")]
pub(crate) struct StoredSchedule {
    schedule: Schedule,
    since_unix_s: u64,
}

/// Whether the clock was wrong when a backup began, or is now. Its age is then unknown.
fn is_postdated(backup: &BackupView) -> bool {
    backup.began_unix_s > unix_s() + TOLERANCE_S
}

fn of<'a>(all: &'a [BackupView], schedule: &Schedule) -> Vec<&'a BackupView> {
    all.iter()
        .filter(|one| one.schedule.as_ref() == Some(&schedule.name) && !is_postdated(one))
        .collect()
}

impl Recovery {
    /// Lists backup schedules by name.
    pub async fn schedules(&self) -> Vec<ScheduleView> {
        let schedules = self.noted_schedules();
        if schedules.is_empty() {
            return Vec::new();
        }
        let (backups, now) = (self.backups().await, unix_s());
        let view = |StoredSchedule { schedule, since_unix_s }: StoredSchedule| {
            let own = of(&backups, &schedule);
            let last = own.iter().find(|backup| backup.state == COMPLETE);
            ScheduleView {
                next_unix_s: match schedule.is_due(&own, now) {
                    true => now,
                    false => schedule.last_time(now) + u64::from(schedule.every_h) * 3_600,
                },
                last: last.map(|backup| backup.id.clone()),
                overdue_s: schedule.overdue_s(&own, since_unix_s, now),
                schedule,
            }
        };
        schedules.into_iter().map(|kept| view(kept.value)).collect()
    }

    fn noted_schedules(&self) -> Vec<VersionedRecord<StoredSchedule>> {
        self.control.read_records(SCHEDULES)
    }

    /// Adds or replaces a schedule.
    ///
    /// # Errors
    /// The schedule is invalid, or there are too many schedules.
    pub async fn put_schedule(&self, schedule: Schedule) -> Result<ScheduleView, OperationError> {
        schedule.check()?;
        Recipients::parse(&schedule.encrypt_for)?;
        let known = self.noted_schedules();
        let old = known.iter().find(|kept| kept.name == schedule.name).map(|kept| kept.version);
        if old.is_none() && known.len() >= SCHEDULES_MAX {
            let message = format!("the limit of {SCHEDULES_MAX} backup schedules is reached");
            return Err(OperationError::precondition("limit", message));
        }
        let noted = StoredSchedule { schedule, since_unix_s: unix_s() };
        self.control.keep(SCHEDULES, &noted.schedule.name, old, &noted).await?;
        self.schedule(&noted.schedule.name).await
    }

    async fn schedule(&self, name: &str) -> Result<ScheduleView, OperationError> {
        let found = self.schedules().await.into_iter().find(|view| view.schedule.name == name);
        found.ok_or_else(|| {
            OperationError::not_found("backup schedule", name)
                .hint("run `shardline backup schedule list`")
        })
    }

    /// Removes a schedule and keeps its backups.
    ///
    /// # Errors
    /// The schedule does not exist.
    pub async fn drop_schedule(&self, name: &str) -> Result<ScheduleView, OperationError> {
        let view = self.schedule(name).await?;
        let kept = self.noted_schedules().into_iter().find(|kept| kept.name == name);
        match kept {
            Some(kept) => self.control.forget(SCHEDULES, name, kept.version).await.map(|()| view),
            None => Ok(view),
        }
    }

    /// Starts the scheduled backups that are due, and deletes expired ones.
    pub(crate) async fn run_schedules(self: &Arc<Self>) {
        let schedules = self.noted_schedules();
        if schedules.is_empty() {
            return;
        }
        if self.leads()
            && let Err(error) = self.correct_dates().await
        {
            tracing::warn!(%error, "cannot correct the date of a backup");
        }
        let backups = self.backups().await;
        for StoredSchedule { schedule, .. } in schedules.into_iter().map(|kept| kept.value) {
            let own = of(&backups, &schedule);
            if let Err(error) = self.keep_schedule(&schedule, &own).await {
                tracing::warn!(schedule = schedule.name, %error, "scheduled backup postponed");
            }
        }
    }

    /// Dates the scheduled backups from a time when the clock was ahead to now. Retention would otherwise
    /// come to prefer them to newer ones.
    async fn correct_dates(&self) -> Result<(), OperationError> {
        if !RetentionClock::of(&self.control.catalog()).agrees_with(unix_s()) {
            return Ok(());
        }
        let mut all = self.control.read_records::<BackupView>(BackupView::KIND);
        all.retain(|it| it.value.schedule.is_some() && is_postdated(&it.value));
        for (age_s, record) in (0..).zip(all.into_iter().rev()) {
            let backup = BackupView { began_unix_s: unix_s() - age_s, ..record.value };
            self.control
                .keep(BackupView::KIND, &record.name, Some(record.version), &backup)
                .await?;
        }
        Ok(())
    }

    /// Whether this process leads supervision, and so runs the scheduled work.
    pub(crate) fn leads(&self) -> bool {
        self.supervisor.get().is_some_and(|supervisor| supervisor.leads())
    }

    /// Whether this process deletes the backup: it is local, or it is in S3 and this process leads.
    fn keeps(&self, backup: &BackupView) -> bool {
        match self.store(&backup.place) {
            Ok(store) => match store.folder() {
                Some(folder) => folder.join(&backup.id).is_dir(),
                None => self.leads(),
            },
            Err(_) => false,
        }
    }

    /// Whether a later good backup still exists. For one on another host, its record must do.
    async fn has_successor(
        &self,
        schedule: &Schedule,
        own: &[&BackupView],
        old: &BackupView,
    ) -> bool {
        for new in own.iter().filter(|it| it.began_unix_s > old.began_unix_s) {
            let Ok(store) = self.store(&new.place) else { continue };
            let is_elsewhere = store.folder().is_some() && !self.leads();
            if schedule.is_good(new) && (is_elsewhere || store.open(&new.id).await.is_ok()) {
                return true;
            }
        }
        false
    }

    async fn keep_schedule(
        self: &Arc<Self>,
        schedule: &Schedule,
        own: &[&BackupView],
    ) -> Result<(), OperationError> {
        for old in schedule.surplus(own) {
            // A failed deletion must not prevent new backups.
            if self.keeps(old)
                && self.has_successor(schedule, own, old).await
                && let Err(error) = self.delete_backup(&old.id).await
            {
                tracing::warn!(id = old.id, %error, "cannot delete expired backup");
            }
        }
        let unchecked = |one: &&&BackupView| {
            one.state == COMPLETE && one.verification.is_none() && one.by == self.own_name()
        };
        if let Some(new) = own.iter().find(unchecked).filter(|_| schedule.check) {
            return self.verify_backup(&new.id, VerifyRequest::default()).await.map(|_| ());
        }
        let running = own.iter().any(|one| one.state == RUNNING);
        if !self.leads() || running || !schedule.is_due(own, unix_s()) {
            return Ok(());
        }
        let request = BackupRequest {
            to: schedule.to.clone(),
            databases: schedule.databases.clone(),
            encrypt_for: schedule.encrypt_for.clone(),
            ..BackupRequest::default()
        };
        tracing::info!(schedule = schedule.name, "starting scheduled backup");
        self.begin_backup(request, Some(schedule.name.clone())).await.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    fn backup(began_unix_s: u64, state: &str) -> BackupView {
        let state = state.to_owned();
        BackupView { id: began_unix_s.to_string(), began_unix_s, state, ..BackupView::default() }
    }

    #[test]
    fn one_is_due_from_its_time_on_until_it_was_taken() {
        let daily = Schedule::default();
        let two = 10 * DAY + 7_200;
        let yesterday = backup(two - DAY + 5, COMPLETE);
        assert!(!daily.is_due(&[&yesterday], two - 1));
        assert!(daily.is_due(&[&yesterday], two));
        assert!(daily.is_due(&[&yesterday], two + 40_000), "a missed one is taken later");
        assert!(!daily.is_due(&[&yesterday, &backup(two + 3, RUNNING)], two + 60));
        assert!(!daily.is_due(&[&backup(two + 3, COMPLETE)], two + DAY - 1));
        assert!(daily.is_due(&[], two - 60), "the first is taken at once");
    }

    #[test]
    fn what_failed_is_tried_again_later() {
        let (daily, two) = (Schedule::default(), 10 * DAY + 7_200);
        let failed = backup(two + 3, FAILED);
        assert!(!daily.is_due(&[&failed], two + 600));
        assert!(daily.is_due(&[&failed], two + 1_000));
        assert_eq!(daily.overdue_s(&[&failed], 0, two + 7_200), Some(two + 7_200 - DAY));
        let before = backup(two - DAY, COMPLETE);
        assert_eq!(daily.overdue_s(&[&failed, &before], 0, two + 7_200), Some(7_200));
        assert_eq!(daily.overdue_s(&[&backup(two, COMPLETE)], 0, two + 7_200), None);
    }

    #[test]
    fn the_newest_stay() {
        let schedule = Schedule { keep: 2, check: false, ..Schedule::default() };
        let all = [5, 1, 4, 3].map(|day| backup(day * DAY, COMPLETE));
        let failed = backup(2 * DAY, FAILED);
        let own: Vec<&BackupView> = all.iter().chain([&failed]).collect();
        let gone: Vec<u64> =
            schedule.surplus(&own).iter().map(|one| one.began_unix_s / DAY).collect();
        assert_eq!(gone, [1, 3]);
    }

    #[test]
    fn the_last_backup_of_a_deselected_database_stays() {
        let schedule =
            Schedule { keep: 1, check: false, databases: vec!["b".into()], ..Schedule::default() };
        let all = [(1, "a"), (2, "a"), (3, "b"), (4, "b")].map(|(day, name)| BackupView {
            databases: vec![name.into()],
            ..backup(day * DAY, COMPLETE)
        });
        assert_eq!(schedule.surplus(&all.each_ref()), [&all[0], &all[2]]);
    }

    #[test]
    fn only_a_verified_backup_displaces_an_older_one() {
        let schedule = Schedule { keep: 1, ..Schedule::default() };
        let verified = |day: u64, state: &str| {
            let mut backup = backup(day * DAY, COMPLETE);
            backup.verification.get_or_insert_default().state = state.to_owned();
            backup
        };
        let (good, bad, new) =
            (verified(1, PASSED), verified(2, FAILED), backup(3 * DAY, COMPLETE));
        assert!(schedule.surplus(&[&good, &bad, &new]).is_empty());
        assert_eq!(schedule.surplus(&[&good, &bad, &verified(3, PASSED)]), [&good, &bad]);
    }
}
