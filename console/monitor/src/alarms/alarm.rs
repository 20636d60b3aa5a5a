//! An alarm, and a silence: what is kept of them, and what is shown.

use super::rules;
use crate::inspection::{Language, Level};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An alarm. There is one at a time for a rule and what it is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Alarm {
    /// Its number.
    pub id: u64,
    /// The rule.
    pub rule: String,
    /// How bad it is.
    pub level: Level,
    /// What it is about: a server, a job, a transaction.
    pub subject: String,
    /// What was seen when it began.
    pub evidence: String,
    /// When it began, in seconds since 1970.
    pub raised_unix_s: u64,
    /// When it was over.
    #[serde(default)]
    pub resolved_unix_s: Option<u64>,
    /// Who looks after it.
    #[serde(default)]
    pub owner: Option<String>,
    /// What the owner says of it.
    #[serde(default)]
    pub note: Option<String>,
    /// What is wrong, for people; absent in what is kept.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// What to do; absent in what is kept.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
    /// The page of the console that shows more; absent in what is kept.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub page: String,
    /// Whether nobody is told of it now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silenced: bool,
}

/// Nobody is told of some alarms until an end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Silence {
    /// Its number.
    pub id: u64,
    /// Alarms of this rule alone.
    pub rule: Option<String>,
    /// Alarms about what has this in its name alone.
    pub subject: Option<String>,
    /// Its end, in seconds since 1970.
    pub until_unix_s: u64,
    /// Who wanted it.
    pub owner: String,
    /// Why.
    pub note: Option<String>,
}

impl Alarm {
    /// One that begins.
    pub fn new(id: u64, rule: &str, level: Level, now_unix_s: u64) -> Self {
        Self {
            id,
            rule: rule.to_owned(),
            level,
            subject: String::new(),
            evidence: String::new(),
            raised_unix_s: now_unix_s,
            resolved_unix_s: None,
            owner: None,
            note: None,
            title: String::new(),
            advice: String::new(),
            page: String::new(),
            silenced: false,
        }
    }

    /// Whether it goes on.
    pub fn is_open(&self) -> bool {
        self.resolved_unix_s.is_none()
    }

    /// The same with what people read.
    #[must_use]
    pub fn told(mut self, language: Language, silences: &[Silence], now_unix_s: u64) -> Self {
        self.silenced = silences.iter().any(|silence| silence.covers(&self, now_unix_s));
        match rules::named(&self.rule) {
            Some(rule) => {
                self.title = rule.title.in_language(language).to_owned();
                self.advice = rule.advice.in_language(language).to_owned();
                self.page = rule.page.to_owned();
            }
            // A rule of another version.
            None => self.title.clone_from(&self.rule),
        }
        self
    }
}

impl Silence {
    /// Whether an alarm is one of its.
    pub fn covers(&self, alarm: &Alarm, now_unix_s: u64) -> bool {
        now_unix_s < self.until_unix_s
            && self.rule.as_ref().is_none_or(|rule| *rule == alarm.rule)
            && self.subject.as_ref().is_none_or(|subject| alarm.subject.contains(&**subject))
    }
}
