//! The request and the report of a data check, as the catalog stores them. No I/O.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_model::id::{Epoch, ShardId};

/// Limits that keep a report within one catalog record. The log has every row.
const OBJECTS_MAX: usize = 60;
const ROWS_MAX: usize = 300;
const OBJECT_ROWS_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 280;

/// A request to check and repair the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DataRepairRequest {
    /// The shard whose copies of broadcast tables are right. The other copies are overwritten.
    pub from: Option<String>,
    /// The shard that `skip_job` or `serve_unrepaired` is for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<String>,
    /// The schema change at which the shard's repair has stopped, and whose outcome it now has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skip_job: Option<u64>,
    /// Let the shard serve, and tables with global indexes take writes, before they are repaired.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub serve_unrepaired: bool,
}

/// The operator's latest request.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct StoredRequest {
    pub(super) repair: bool,
    pub(super) from: Option<ShardId>,
}

/// The state of the data check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DataCheckView {
    /// Whether a check has been started since the report.
    pub running: bool,
    /// The shards that serve no statement until they are repaired.
    #[serde(default)]
    pub blocked_shards: Vec<String>,
    /// The tables that take no writes until their global indexes are repaired.
    #[serde(default)]
    pub blocked_tables: Vec<String>,
    /// The latest report, if any.
    pub report: Option<DataCheckReport>,
}

/// The result of a data check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DataCheckReport {
    /// The catalog epoch at which the check was requested.
    pub epoch: u64,
    /// When it ended, in Unix seconds.
    pub unix_s: u64,
    /// Number of global indexes, broadcast tables and foreign keys that were checked.
    pub checked: u64,
    /// Number of those that could not be checked.
    pub unchecked: u64,
    /// Number of rows that were repaired.
    pub repaired: u64,
    /// Number of rows that remain inconsistent.
    pub inconsistent: u64,
    /// Up to 60 objects with findings, those that need attention first.
    pub objects: Vec<ObjectReport>,
}

/// The findings for one global index, broadcast table or foreign key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ObjectReport {
    /// The object's kind and name.
    pub object: String,
    /// Number of rows that were repaired.
    pub repaired: u64,
    /// Number of rows that remain inconsistent.
    pub inconsistent: u64,
    /// Up to 100 of those rows, each with its key and problem.
    pub rows: Vec<String>,
    /// Why the check of this object is incomplete, if it is.
    pub error: Option<String>,
}

fn shorten(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

impl ObjectReport {
    pub(super) fn add_inconsistent(&mut self, row: &str) {
        tracing::warn!(object = self.object, row, "the data check found an inconsistent row");
        self.inconsistent += 1;
        if self.rows.len() < OBJECT_ROWS_MAX {
            self.rows.push(shorten(row));
        }
    }

    pub(super) fn set_error(&mut self, error: &str) {
        tracing::warn!(object = self.object, error, "the data check is incomplete");
        self.error = Some(shorten(error));
    }

    /// Describes what is left to do, without any row's values; `None` if nothing is.
    pub fn problem(&self) -> Option<String> {
        match (self.inconsistent, &self.error) {
            (0, None) => None,
            (0, Some(_)) => Some("not checked".to_owned()),
            (rows, _) => Some(format!("inconsistent rows = {rows}")),
        }
    }
}

impl DataCheckReport {
    pub(super) fn of<'a>(epoch: Epoch, objects: impl Iterator<Item = &'a ObjectReport>) -> Self {
        let mut report =
            Self { epoch: epoch.0, unix_s: shardline_base::unix_s(), ..Self::default() };
        let mut rows_left = ROWS_MAX;
        for mut object in objects.cloned() {
            report.checked += u64::from(object.error.is_none());
            report.unchecked += u64::from(object.error.is_some());
            report.repaired += object.repaired;
            report.inconsistent += object.inconsistent;
            object.rows.truncate(rows_left);
            rows_left -= object.rows.len();
            if object.repaired > 0 || object.problem().is_some() {
                report.objects.push(ObjectReport { object: shorten(&object.object), ..object });
            }
        }
        report.objects.sort_by_key(|object| object.problem().is_none());
        report.objects.truncate(OBJECTS_MAX);
        report
    }
}
