//! Configuration history, stored as catalog records. Each apply adds a version with its user, time,
//! message, steps and full YAML. Drift between two applies is recorded as a version too.

use super::Configuring;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_config::step::Step;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::Epoch,
    record::{RECORD_BYTES_MAX, Record},
};

const KIND: &str = "config_version";
/// Maximum number of versions retained.
const VERSIONS_MAX: usize = 50;
/// Maximum total size of all versions, which leaves space for other kinds of records.
const VERSIONS_BYTES_MAX: usize = 2 << 20;
/// Maximum message length, in bytes.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// A version of the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigVersion {
    /// Version number.
    pub version: u64,
    /// Creation time, in Unix seconds.
    pub unix_s: u64,
    /// User who applied the file; empty if the version records drift.
    pub user: String,
    /// Reason given for the change.
    pub message: String,
    /// `applying`, `applied`, `partly` (a step failed) or `elsewhere` (not made by an apply).
    pub state: String,
    /// Changes in this version.
    pub steps: Vec<Step>,
    /// Full configuration at this version; null in lists, or if it was too large to store.
    pub yaml: Option<String>,
}

/// Returns all versions, oldest first.
pub(super) fn all(catalog: &Catalog) -> Vec<ConfigVersion> {
    let records = catalog.records.get(KIND).into_iter().flatten();
    let mut all: Vec<_> = records.filter_map(|(name, record)| read(name, record)).collect();
    all.sort_by_key(|version| version.version);
    all
}

fn read(name: &str, record: &Record) -> Option<ConfigVersion> {
    let version = name.parse().ok()?;
    // A record from a newer build may not parse, but its number is still taken.
    let known: ConfigVersion = serde_json::from_str(&record.text).unwrap_or_default();
    Some(ConfigVersion { version, ..known })
}

/// Looks up a version by number.
pub(super) fn found(catalog: &Catalog, number: u64) -> Result<ConfigVersion, OperationError> {
    let found = all(catalog).into_iter().find(|version| version.version == number);
    found.ok_or_else(|| {
        OperationError::not_found("configuration version", number)
            .hint("run `shardline config history`")
    })
}

impl Configuring {
    /// Lists all versions without their YAML, newest first.
    pub fn config_versions(&self) -> Vec<ConfigVersion> {
        let all = all(&self.control.catalog()).into_iter().rev();
        all.map(|version| ConfigVersion { yaml: None, ..version }).collect()
    }

    /// Returns a version with its YAML.
    ///
    /// # Errors
    /// The version does not exist.
    pub fn config_version(&self, number: u64) -> Result<ConfigVersion, OperationError> {
        found(&self.control.catalog(), number)
    }

    /// Claims the next version number exclusively. Any drift since the last version is first
    /// recorded as a version of its own.
    pub(crate) async fn begin_version(
        &self,
        user: &str,
        message: &str,
    ) -> Result<(ConfigVersion, Epoch), OperationError> {
        let catalog = self.control.catalog();
        let last = all(&catalog).last().map(|last| last.version);
        let drift = self.drift(&catalog)?;
        let mut next = ConfigVersion {
            version: last.unwrap_or(0) + 1,
            unix_s: shardline_base::unix_s(),
            ..ConfigVersion::default()
        };
        if last.is_none() || !drift.is_empty() {
            let elsewhere = ConfigVersion {
                state: "elsewhere".to_owned(),
                steps: drift,
                yaml: Some(self.export_yaml(&catalog)?),
                ..next.clone()
            };
            self.write_version(&elsewhere, None).await?;
            next.version += 1;
        }
        user.clone_into(&mut next.user);
        message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].clone_into(&mut next.message);
        "applying".clone_into(&mut next.state);
        let written = self.write_version(&next, None).await?;
        Ok((next, written))
    }

    /// Deletes a version that changed nothing.
    pub(crate) async fn forget_version(
        &self,
        version: &ConfigVersion,
        from: Epoch,
    ) -> Result<(), OperationError> {
        self.control.forget(KIND, &version.version.to_string(), from).await
    }

    /// Completes a version and prunes the oldest ones.
    pub(crate) async fn end_version(
        &self,
        version: &ConfigVersion,
        from: Epoch,
    ) -> Result<(), OperationError> {
        self.write_version(version, Some(from)).await?;
        let catalog = self.control.catalog();
        let records = catalog.records.get(KIND).into_iter().flatten();
        let mut newest: Vec<_> = records
            .filter_map(|(name, record)| Some((name.parse::<u64>().ok()?, name, record)))
            .collect();
        newest.sort_by_key(|(number, ..)| std::cmp::Reverse(*number));
        let mut bytes = 0;
        for (place, (_, name, record)) in newest.into_iter().enumerate() {
            bytes += record.text.len();
            if place >= VERSIONS_MAX || (place > 0 && bytes > VERSIONS_BYTES_MAX) {
                self.control.forget(KIND, name, record.version).await?;
            }
        }
        Ok(())
    }

    async fn write_version(
        &self,
        version: &ConfigVersion,
        from: Option<Epoch>,
    ) -> Result<Epoch, OperationError> {
        let (kind, name) = (KIND.to_owned(), version.version.to_string());
        let text = serialize_to_fit(version)?;
        self.control
            .propose(Change::PutRecord { kind, name, from, text })
            .await
            .map(|made| made.epoch)
    }
}

/// Serializes a version. To fit in a record, it drops the YAML first and then the steps.
fn serialize_to_fit(version: &ConfigVersion) -> Result<String, OperationError> {
    let text = |version: &ConfigVersion| {
        serde_json::to_string(version)
            .map_err(|error| OperationError::failed("version", error.to_string()))
    };
    let whole = text(version)?;
    if whole.len() <= RECORD_BYTES_MAX {
        return Ok(whole);
    }
    let short = ConfigVersion { yaml: None, ..version.clone() };
    let without_file = text(&short)?;
    if without_file.len() <= RECORD_BYTES_MAX {
        return Ok(without_file);
    }
    text(&ConfigVersion { steps: Vec::new(), ..short })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_version_loses_its_text_and_not_its_place() {
        let long = ConfigVersion {
            version: 7,
            user: "li".to_owned(),
            yaml: Some("x".repeat(RECORD_BYTES_MAX)),
            ..ConfigVersion::default()
        };
        let text = serialize_to_fit(&long).expect("text");
        assert!(text.len() < 1_000, "{}", text.len());
        let record = Record { version: Epoch(1), text: text.into() };
        let read = read("7", &record).expect("a version");
        assert_eq!((read.version, read.user.as_str(), read.yaml), (7, "li", None));
    }
}
