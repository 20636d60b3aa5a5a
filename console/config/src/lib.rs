//! Loads `cluster.yaml`, which declares a cluster's shards, databases, tables, limits and users.
//! Unknown keys are errors, reported with their line number.

pub mod clause;
pub mod environment;
pub mod file;
pub mod hosts;
pub mod notation;
pub mod password_hash;
pub mod records;
pub mod rotation;
pub mod seed;
pub mod settings;
mod yaml;

pub mod bootstrap;
pub mod export;
pub mod planner;
pub mod step;

use yaml::from_yaml;

pub use environment::References;
pub use file::{ClusterFile, DatabaseSpec, LocalSpec, ShardsSpec, TableSpec, UserSpec};
pub use hosts::HostSpec;
pub use seed::Seed;
pub use settings::{
    CollectorSpec, Limits, NetworkSpec, PoliciesSpec, ReadLevel, ReadSource, SettingsSpec,
    SharedSettings,
};

use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::chain;
use std::path::{Path, PathBuf};

/// Maximum size of a cluster file, in bytes.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Why a `cluster.yaml` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file exceeds the size limit.
    #[error("{path} is too large: {bytes} bytes, but the limit is {FILE_BYTES_MAX}")]
    TooLarge {
        /// Path of the file.
        path: PathBuf,
        /// File size in bytes.
        bytes: u64,
    },
    /// The file is not a valid cluster file.
    #[error("{path}:{line}:{column}: {message}")]
    Invalid {
        /// Path of the file.
        path: PathBuf,
        /// 1-based line.
        line: u64,
        /// 1-based column.
        column: u64,
        /// Description of the problem.
        message: String,
    },
}

/// A validation error at a position in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidationError {
    /// 1-based line and column.
    pub place: (u64, u64),
    /// Description of the problem and how to fix it.
    pub message: String,
}

impl ValidationError {
    /// Creates a fault at the position of `value`.
    pub fn at<T>(value: &serde_saphyr::Spanned<T>, message: impl Into<String>) -> Self {
        Self { place: place_of(&value.referenced), message: message.into() }
    }

    /// Converts the fault to a [`ConfigError`] for the file at `path`.
    pub fn in_file(self, path: &Path) -> ConfigError {
        let (line, column) = self.place;
        ConfigError::Invalid { path: path.to_owned(), line, column, message: self.message }
    }
}

fn place_of(location: &serde_saphyr::Location) -> (u64, u64) {
    (location.line(), location.column())
}

/// Reads and validates a cluster file. `variable` looks up the environment variables in it.
pub fn load(
    path: &Path,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<ClusterFile, ConfigError> {
    let text = read_text(path)?;
    parse(&text, variable).map_err(|fault| fault.in_file(path))
}

/// Reads a cluster file, rejecting one that exceeds the size limit.
pub fn read_text(path: &Path) -> Result<String, ConfigError> {
    let read = |source| ConfigError::Read { path: path.to_owned(), source };
    let bytes = std::fs::metadata(path).map_err(read)?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(ConfigError::TooLarge { path: path.to_owned(), bytes });
    }
    std::fs::read_to_string(path).map_err(read)
}

/// Parses and validates a cluster file's text. Password files are read from the local disk.
pub fn parse(
    text: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<ClusterFile, ValidationError> {
    parse_with(text, &References { variable: &variable, file: &environment::read_from_disk })
}

/// Like [`parse`], but resolves variables and password files through `references`.
pub fn parse_with(text: &str, references: &References<'_>) -> Result<ClusterFile, ValidationError> {
    check_api_version(text)?;
    let mut file: ClusterFile = from_yaml(text).map_err(|error| {
        let error = error.without_snippet();
        ValidationError {
            place: error.location().map_or((1, 1), |location| place_of(&location)),
            message: message_without_place(
                &error.render_with_formatter(&serde_saphyr::UserMessageFormatter),
            ),
        }
    })?;
    file.resolve(references)?;
    file.check()?;
    file.limits
        .check()
        .map_err(|message| ValidationError { place: place_of_limits(text), message })?;
    Ok(file)
}

fn place_of_limits(text: &str) -> (u64, u64) {
    #[derive(serde::Deserialize)]
    struct Section {
        limits: serde_saphyr::Spanned<serde::de::IgnoredAny>,
    }
    from_yaml::<Section>(text).map_or((1, 1), |section| place_of(&section.limits.referenced))
}

/// Checks `apiVersion` first, so that a newer file is not rejected for its unknown keys.
fn check_api_version(text: &str) -> Result<(), ValidationError> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Mark {
        api_version: serde_saphyr::Spanned<String>,
    }
    match from_yaml::<Mark>(text) {
        Ok(Mark { api_version }) if api_version.value != file::API_VERSION => {
            let (found, supported) = (&api_version.value, file::API_VERSION);
            let message = format!(
                "apiVersion must be {supported}: this build of Shardline does not support {found:?}"
            );
            Err(ValidationError::at(&api_version, message))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Strips the position from a parser message, because the caller prefixes it.
fn message_without_place(text: &str) -> String {
    let first = text.lines().next().unwrap_or(text);
    match first.split_once(": ") {
        Some((place, rest)) if place.contains("line") && place.contains("column") => {
            rest.to_owned()
        }
        _ => first.split(" at line ").next().unwrap_or(first).to_owned(),
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        let reason = match &error {
            ConfigError::Read { .. } => ExitReason::Unavailable,
            ConfigError::TooLarge { .. } | ConfigError::Invalid { .. } => ExitReason::Usage,
        };
        Self::new(reason, chain(&error))
    }
}

#[cfg(test)]
mod tests;
