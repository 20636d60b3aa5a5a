//! Records of the catalog as values: what operating the cluster leaves behind and needs again.

use super::{OperationError, Operations};
use serde::{Serialize, de::DeserializeOwned};
use shardline_model::{change::Change, id::Epoch};

/// A value, and the version of it that was read.
#[derive(Clone, Debug)]
pub(super) struct Kept<T> {
    pub(super) name: String,
    pub(super) version: Epoch,
    pub(super) value: T,
}

impl Operations {
    /// All values of a kind, by name. What cannot be read is left out: another version may have written it.
    pub(super) fn kept<T: DeserializeOwned>(&self, kind: &str) -> Vec<Kept<T>> {
        let records = self.meta.catalog().records.clone();
        let all = records.get(kind).into_iter().flatten();
        let read = |(name, record): (&String, &shardline_model::record::Record)| {
            let value = serde_json::from_str(&record.text).inspect_err(|error| {
                tracing::warn!(kind, %name, %error, "a record is not understood");
            });
            Some(Kept { name: name.clone(), version: record.version, value: value.ok()? })
        };
        all.filter_map(read).collect()
    }

    /// Writes a value over the version that was read; None when there was none.
    pub(super) async fn keep<T: Serialize>(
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

    /// Drops a value of which this version was read.
    pub(super) async fn forget(
        &self,
        kind: &str,
        name: &str,
        from: Epoch,
    ) -> Result<(), OperationError> {
        let change = Change::DropRecord { kind: kind.to_owned(), name: name.to_owned(), from };
        self.propose(change).await.map(|_| ())
    }
}

/// The name of a number, so that names are in the order of their numbers.
pub(super) fn numbered(number: u64) -> String {
    format!("{number:012}")
}

/// The types that are stored as records. Their layout belongs to the cluster version.
#[cfg(test)]
pub(crate) type StoredRecords = (
    (
        crate::alarms::alarm::Alarm,
        crate::alarms::alarm::Silence,
        crate::alarms::receiver::Receiver,
        crate::alarms::rule::RuleSetting,
    ),
    (super::approvals::ApprovalPolicy, super::approvals::Noted),
    (super::archives::Noted, super::schedules::Noted),
    (super::backups::BackupView, super::restores::RestoreView),
    (super::inspection_schedule::InspectionSchedule, crate::inspection::report::Report),
    (super::capacity::Noted, super::configuration::versions::ConfigVersion),
    (shardline_proxy::difference::Difference, shardline_model::function::Uses),
    shardline_proxy::panics::ReportedPanic,
);
