//! The history of the configuration: each applied file is a version, with who, when, why, what it changed, and the
//! whole text to go back to. What was changed otherwise in between is a version too. They are records of the catalog.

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

/// The kind of the records.
const KIND: &str = "config_version";
/// Versions that are kept.
const VERSIONS_MAX: usize = 50;
/// The bytes of all of them: records of other kinds need room too.
const VERSIONS_BYTES_MAX: usize = 2 << 20;
/// The longest message, in bytes.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// A version of the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConfigVersion {
    /// Its number.
    pub version: u64,
    /// When, in seconds since 1970.
    pub unix_s: u64,
    /// Who; empty when it was not made by applying a file.
    pub user: String,
    /// Why.
    pub message: String,
    /// `applying`, `applied`, `partly` when a step failed, or `elsewhere` when it was not made by applying a file.
    pub state: String,
    /// What was changed.
    pub steps: Vec<Step>,
    /// The whole configuration after it; None in lists, and when it was too long.
    pub yaml: Option<String>,
}

/// All versions, the oldest first.
pub(super) fn all(catalog: &Catalog) -> Vec<ConfigVersion> {
    let records = catalog.records.get(KIND).into_iter().flatten();
    let mut all: Vec<_> = records.filter_map(|(name, record)| read(name, record)).collect();
    all.sort_by_key(|version| version.version);
    all
}

fn read(name: &str, record: &Record) -> Option<ConfigVersion> {
    let version = name.parse().ok()?;
    // What a newer program wrote may not be understood: its number still counts.
    let known: ConfigVersion = serde_json::from_str(&record.text).unwrap_or_default();
    Some(ConfigVersion { version, ..known })
}

/// One version.
pub(super) fn found(catalog: &Catalog, number: u64) -> Result<ConfigVersion, OperationError> {
    let found = all(catalog).into_iter().find(|version| version.version == number);
    found.ok_or_else(|| {
        OperationError::not_found("version of the configuration", number)
            .hint("shardline config history lists them")
    })
}

impl Configuring {
    /// All versions without their texts, the newest first.
    pub fn config_versions(&self) -> Vec<ConfigVersion> {
        let all = all(&self.control.catalog()).into_iter().rev();
        all.map(|version| ConfigVersion { yaml: None, ..version }).collect()
    }

    /// One version with its text.
    ///
    /// # Errors
    /// There is none of that number.
    pub fn config_version(&self, number: u64) -> Result<ConfigVersion, OperationError> {
        found(&self.control.catalog(), number)
    }

    /// Begins the next version: nobody else can begin the same one. What was changed since the last one
    /// comes before it.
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
                yaml: Some(self.exported(&catalog)?),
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

    /// Takes back a version that has changed nothing.
    pub(crate) async fn forget_version(
        &self,
        version: &ConfigVersion,
        from: Epoch,
    ) -> Result<(), OperationError> {
        self.control.forget(KIND, &version.version.to_string(), from).await
    }

    /// Ends a version, and lets the oldest ones go.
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
        let text = fitting(version)?;
        self.control
            .propose(Change::PutRecord { kind, name, from, text })
            .await
            .map(|made| made.epoch)
    }
}

/// A version as text. The whole file goes first where it is too long for a record, then the steps.
fn fitting(version: &ConfigVersion) -> Result<String, OperationError> {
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
        let text = fitting(&long).expect("text");
        assert!(text.len() < 1_000, "{}", text.len());
        let record = Record { version: Epoch(1), text: text.into() };
        let read = read("7", &record).expect("a version");
        assert_eq!((read.version, read.user.as_str(), read.yaml), (7, "li", None));
    }
}
