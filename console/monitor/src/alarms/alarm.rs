//! Alarms and silences, as they are stored and as they are displayed.

use super::rules;
use crate::inspection::{Language, Level};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An alarm. At most one is open for each rule and subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Alarm {
    /// Alarm id.
    pub id: u64,
    /// Id of the rule that raised the alarm.
    pub rule: String,
    /// Severity.
    pub level: Level,
    /// The affected object, such as a server, a job or a transaction.
    pub subject: String,
    /// The values observed when the alarm was raised.
    pub evidence: String,
    /// When the alarm was raised, in Unix seconds.
    pub raised_unix_s: u64,
    /// When the alarm was resolved, in Unix seconds. Not set while it is open.
    #[serde(default)]
    pub resolved_unix_s: Option<u64>,
    /// The user who acknowledged the alarm.
    #[serde(default)]
    pub owner: Option<String>,
    /// The owner's note.
    #[serde(default)]
    pub note: Option<String>,
    /// Localized description of the problem. Not stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub title: String,
    /// Localized recommended action. Not stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
    /// The web console page with details. Not stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub page: String,
    /// Whether a silence currently suppresses notifications for this alarm.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silenced: bool,
}

/// Suppresses notifications for matching alarms until it expires.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Silence {
    /// Silence id.
    pub id: u64,
    /// Match only alarms of this rule.
    pub rule: Option<String>,
    /// Match only alarms whose subject contains this text.
    pub subject: Option<String>,
    /// Expiry time, in Unix seconds.
    pub until_unix_s: u64,
    /// The user who created the silence.
    pub owner: String,
    /// Reason for the silence.
    pub note: Option<String>,
}

impl Alarm {
    /// Creates an open alarm with an empty subject and evidence.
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

    /// Whether the alarm is unresolved.
    pub fn is_open(&self) -> bool {
        self.resolved_unix_s.is_none()
    }

    /// Fills in the display fields: title, advice, page and `silenced`.
    #[must_use]
    pub fn told(mut self, language: Language, silences: &[Silence], now_unix_s: u64) -> Self {
        self.silenced = silences.iter().any(|silence| silence.covers(&self, now_unix_s));
        match rules::find_rule(&self.rule) {
            Some(rule) => {
                self.title = rule.title.in_language(language).to_owned();
                self.advice = rule.advice.in_language(language).to_owned();
                self.page = rule.page.to_owned();
            }
            // The rule belongs to another Shardline version.
            None => self.title.clone_from(&self.rule),
        }
        self
    }
}

impl Silence {
    /// Whether this silence is unexpired and matches `alarm`.
    pub fn covers(&self, alarm: &Alarm, now_unix_s: u64) -> bool {
        now_unix_s < self.until_unix_s
            && self.rule.as_ref().is_none_or(|rule| *rule == alarm.rule)
            && self.subject.as_ref().is_none_or(|subject| alarm.subject.contains(&**subject))
    }
}
