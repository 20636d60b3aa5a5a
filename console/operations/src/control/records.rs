//! Typed access to catalog records, which store the persistent state of cluster operations.

use super::ControlPlane;
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::error::OperationError;
use shardline_model::{change::Change, id::Epoch};

/// A record's value, with its name and the version that was read.
#[derive(Clone, Debug)]
pub(crate) struct VersionedRecord<T> {
    pub name: String,
    pub version: Epoch,
    pub(crate) value: T,
}

impl ControlPlane {
    /// Returns all records of a kind, by name. Skips unparsable ones, e.g. from another build.
    pub(crate) fn read_records<T: DeserializeOwned>(&self, kind: &str) -> Vec<VersionedRecord<T>> {
        let records = self.meta.catalog().records.clone();
        let all = records.get(kind).into_iter().flatten();
        let read = |(name, record): (&String, &shardline_model::record::Record)| {
            let value = serde_json::from_str(&record.text).inspect_err(|error| {
                tracing::warn!(kind, %name, %error, "cannot parse catalog record");
            });
            Some(VersionedRecord {
                name: name.clone(),
                version: record.version,
                value: value.ok()?,
            })
        };
        all.filter_map(read).collect()
    }

    /// Writes a record if its version is still `from`; `None` means that it must not exist.
    pub(crate) async fn keep<T: Serialize>(
        &self,
        kind: &str,
        name: &str,
        from: Option<Epoch>,
        value: &T,
    ) -> Result<(), OperationError> {
        let text = serde_json::to_string(value)
            .map_err(|error| OperationError::failed("record", error.to_string()))?;
        let change = Change::PutRecord { kind: kind.to_owned(), name: name.to_owned(), from, text };
        self.propose(change).await.map(|_| ())
    }

    /// Deletes a record if its version is still `from`.
    pub(crate) async fn forget(
        &self,
        kind: &str,
        name: &str,
        from: Epoch,
    ) -> Result<(), OperationError> {
        let change = Change::DropRecord { kind: kind.to_owned(), name: name.to_owned(), from };
        self.propose(change).await.map(|_| ())
    }
}

/// Formats a number as a zero-padded record name, so that names sort numerically.
pub(crate) fn numeric_record_name(number: u64) -> String {
    format!("{number:012}")
}

#[cfg(test)]
mod tests {
    use shardline_formats::{Walker, layout};
    use shardline_model::version::ClusterVersion;

    /// The types that are stored as records. Their layout belongs to the cluster version.
    type StoredRecords = (
        (
            shardline_monitor::alarms::alarm::Alarm,
            shardline_monitor::alarms::alarm::Silence,
            shardline_monitor::alarms::receiver::Receiver,
            shardline_monitor::alarms::rule::RuleSetting,
        ),
        (crate::access::approvals::ApprovalPolicy, crate::access::approvals::StoredApproval),
        (
            crate::recovery::archives::StoredArchiveSettings,
            crate::recovery::schedules::StoredSchedule,
        ),
        (crate::recovery::backups::BackupView, crate::recovery::restores::RestoreView),
        (
            crate::monitoring::inspection_schedule::InspectionSchedule,
            shardline_monitor::inspection::report::Report,
        ),
        (crate::monitoring::capacity::DiskSamples, crate::configuring::versions::ConfigVersion),
        (
            shardline_meta_client::mismatch::SelfCheckMismatch,
            shardline_model::function::FunctionDependencies,
        ),
        (
            shardline_meta_client::panic::ReportedPanic,
            shardline_model::binlog::BinlogSettings,
            shardline_meta_client::pause::Pause,
            shardline_meta_client::generation::ClusterIdentity,
        ),
        (
            (shardline_model::import::ImportRoute, shardline_import::rehearsal::Report),
            (
                shardline_import::job::Job,
                shardline_import::job::Control,
                shardline_import::ImportedAccount,
            ),
        ),
        (
            (shardline_policy::StatementRule, shardline_policy::SqlAuditPolicy),
            crate::control::staged_upgrade::StagedUpgrade,
            shardline_failover::record::GroupRecord,
            (
                shardline_policy::SlowSqlPolicy,
                shardline_policy::StatementTimePolicy,
                shardline_policy::PasswordPolicy,
                shardline_policy::ConsoleLoginPolicy,
            ),
        ),
    );

    #[test]
    fn no_record_changes_without_a_new_cluster_version() {
        let records =
            Walker::json(&[("gtids", "0-1-1"), ("fork", "0-1-1")]).layout::<StoredRecords>();
        layout::check("catalog-records", ClusterVersion::CURRENT.0, &records);
        let marks = Walker::json(&[]).layout::<shardline_failover::data_marks::DataMarks>();
        layout::check("data-marks", 1, &marks);
        let clock = Walker::json(&[]).layout::<shardline_model::retention_clock::RetentionClock>();
        layout::check("retention-clock", 1, &clock);
        let expiry = Walker::json(&[]).layout::<crate::binlog_expiry::SuspendedExpiry>();
        layout::check("suspended-binlog-expiry", 1, &expiry);
        let cascades = Walker::json(&[]).layout::<shardline_import::CascadeRecord>();
        layout::check("import-cascades", 1, &cascades);
        let events = Walker::json(&[]).layout::<shardline_import::SuspendedEvents>();
        layout::check("import-suspended-events", 1, &events);
        let checksums = Walker::json(&[]).layout::<shardline_import::DefinitionChecksums>();
        layout::check("import-definitions", 1, &checksums);
        let incident =
            Walker::json(&[]).layout::<shardline_meta_client::binlog_incident::BinlogIncident>();
        layout::check("binlog-incident", 1, &incident);
        let queued = Walker::json(&[]).layout::<crate::rebalancing::queue::QueuedJob>();
        layout::check("queued-job", 1, &queued);
    }

    #[test]
    fn an_inexact_statement_keeps_its_mark() {
        use shardline_model::binlog::Logged;
        let plain =
            Logged::Statement { sql: b"ALTER TABLE t FORCE\n".to_vec(), user: Default::default() };
        let Logged::Statement { sql, .. } = plain.inexact() else { panic!("no statement") };
        let marks =
            [shardline_model::shadow::Algorithm::InPlace, shardline_model::shadow::Algorithm::Copy]
                .map(|it| it.mark())
                .concat();
        layout::check("shadow-algorithm", 1, &String::from_utf8_lossy(&marks));
        layout::check("inexact-statement", 1, &String::from_utf8_lossy(&sql));
    }
}
