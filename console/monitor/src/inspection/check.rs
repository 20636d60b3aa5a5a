//! Types that define an inspection check: its id, severity, texts and evaluation function.

use super::Facts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// Severity of a finding or an alarm.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Informational.
    Low,
    /// Has a cost now, or will have one.
    Medium,
    /// Data or availability is at risk.
    High,
}

impl Level {
    /// All levels, most severe first.
    pub const ALL: [Level; 3] = [Level::High, Level::Medium, Level::Low];

    /// The machine-readable name.
    pub fn name(self) -> &'static str {
        match self {
            Level::High => "high",
            Level::Medium => "medium",
            Level::Low => "low",
        }
    }

    /// The localized name.
    pub fn words(self) -> LocalizedText {
        match self {
            Level::High => LocalizedText("high", "高"),
            Level::Medium => LocalizedText("medium", "中"),
            Level::Low => LocalizedText("low", "低"),
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|level| level.name() == text);
        found.ok_or_else(|| format!("invalid level {text:?}: use high, medium or low"))
    }
}

/// A display language.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Language {
    /// English.
    #[default]
    English,
    /// Chinese.
    Chinese,
}

impl FromStr for Language {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "en" => Ok(Language::English),
            "zh" => Ok(Language::Chinese),
            _ => Err(format!("invalid language {text:?}: use en or zh")),
        }
    }
}

/// A text in English and in Chinese.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalizedText(pub &'static str, pub &'static str);

impl LocalizedText {
    /// The text in `language`.
    pub fn in_language(self, language: Language) -> &'static str {
        match language {
            Language::English => self.0,
            Language::Chinese => self.1,
        }
    }
}

/// Where to apply a fix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Place")]
pub enum FixLocation {
    /// Run the SQL directly on the affected server, bypassing the proxy.
    Server,
    /// Run the SQL through a proxy.
    Cluster,
    /// Run the command in a shell.
    Shell,
    /// Add the line to the server's option file, then restart the server.
    OptionFile,
}

/// A suggested fix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fix {
    /// Where to apply the fix.
    pub place: FixLocation,
    /// The statement, command or option.
    pub text: String,
}

impl Fix {
    /// SQL to run directly on the server.
    pub fn server(text: impl Into<String>) -> Self {
        Self { place: FixLocation::Server, text: text.into() }
    }

    /// SQL to run through a proxy.
    pub fn cluster(text: impl Into<String>) -> Self {
        Self { place: FixLocation::Cluster, text: text.into() }
    }

    /// A shell command.
    pub fn shell(text: impl Into<String>) -> Self {
        Self { place: FixLocation::Shell, text: text.into() }
    }

    /// A line for the server's option file.
    pub fn file(text: impl Into<String>) -> Self {
        Self { place: FixLocation::OptionFile, text: text.into() }
    }
}

/// A problem found by a check. The evidence consists of names and values, so it needs no
/// translation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawFinding {
    /// The affected object, such as a server, a table or a job.
    pub subject: String,
    /// The observed values.
    pub evidence: String,
    /// The suggested fix.
    pub fix: Fix,
}

impl RawFinding {
    /// Creates a finding.
    pub fn new(subject: impl Into<String>, evidence: impl Into<String>, fix: Fix) -> Self {
        Self { subject: subject.into(), evidence: evidence.into(), fix }
    }
}

/// An inspection check.
#[derive(Clone, Copy)]
pub struct Check {
    /// Stable machine-readable id. Its meaning never changes.
    pub id: &'static str,
    /// Severity of the check's findings.
    pub level: Level,
    /// Description of the problem.
    pub title: LocalizedText,
    /// Consequences of the problem.
    pub impact: LocalizedText,
    /// Evaluates the check.
    pub look: fn(&Facts) -> Vec<RawFinding>,
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.level)
    }
}
