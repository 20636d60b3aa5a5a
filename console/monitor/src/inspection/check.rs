//! One check: what it is called, why it matters, and the function that finds it.

use super::Facts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// How bad something is.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Worth knowing.
    Low,
    /// Costs something, or will.
    Medium,
    /// Data or service are at risk.
    High,
}

impl Level {
    /// All of them, the worst first.
    pub const ALL: [Level; 3] = [Level::High, Level::Medium, Level::Low];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Level::High => "high",
            Level::Medium => "medium",
            Level::Low => "low",
        }
    }

    /// Its name for people.
    pub fn words(self) -> Words {
        match self {
            Level::High => Words("high", "高"),
            Level::Medium => Words("medium", "中"),
            Level::Low => Words("low", "低"),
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
        found.ok_or_else(|| format!("a level is high, medium or low, not {text:?}"))
    }
}

/// A language of people.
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
            _ => Err(format!("a language is en or zh, not {text:?}")),
        }
    }
}

/// The same in English and in Chinese.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Words(pub &'static str, pub &'static str);

impl Words {
    /// In a language.
    pub fn in_language(self, language: Language) -> &'static str {
        match language {
            Language::English => self.0,
            Language::Chinese => self.1,
        }
    }
}

/// Where a fix is to be typed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// SQL on the server that the finding names, around the proxies.
    Server,
    /// SQL through a proxy.
    Cluster,
    /// A shell.
    Shell,
    /// The option file of the server, which is then started anew.
    OptionFile,
}

/// What mends something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fix {
    /// Where it is to be typed.
    pub place: Place,
    /// What.
    pub text: String,
}

impl Fix {
    /// SQL on the server.
    pub fn server(text: impl Into<String>) -> Self {
        Self { place: Place::Server, text: text.into() }
    }

    /// SQL through a proxy.
    pub fn cluster(text: impl Into<String>) -> Self {
        Self { place: Place::Cluster, text: text.into() }
    }

    /// A command.
    pub fn shell(text: impl Into<String>) -> Self {
        Self { place: Place::Shell, text: text.into() }
    }

    /// A line of the server's option file.
    pub fn file(text: impl Into<String>) -> Self {
        Self { place: Place::OptionFile, text: text.into() }
    }
}

/// Something that a check has found. The evidence is made of names and values alone, so that it reads the
/// same in every language.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Where: a server, a table, a job.
    pub subject: String,
    /// What was seen.
    pub evidence: String,
    /// What mends it.
    pub fix: Fix,
}

impl Found {
    /// Something found.
    pub fn new(subject: impl Into<String>, evidence: impl Into<String>, fix: Fix) -> Self {
        Self { subject: subject.into(), evidence: evidence.into(), fix }
    }
}

/// A check.
#[derive(Clone, Copy)]
pub struct Check {
    /// For programs; it never changes its meaning.
    pub id: &'static str,
    /// How bad its findings are.
    pub level: Level,
    /// What is wrong when it finds something.
    pub title: Words,
    /// What comes of it.
    pub impact: Words,
    /// Finds it.
    pub look: fn(&Facts) -> Vec<Found>,
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.level)
    }
}
