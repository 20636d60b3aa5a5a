//! Alarm rules: a condition, its threshold, and how long it must hold.

use crate::{
    inspection::{Facts, Level, LocalizedText},
    signal::Signal,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A built-in alarm rule with its default settings.
#[derive(Clone, Copy)]
pub struct Rule {
    /// Stable machine-readable id. Its meaning never changes.
    pub id: &'static str,
    /// Severity of the rule's alarms.
    pub level: Level,
    /// Description of the problem.
    pub title: LocalizedText,
    /// Recommended action.
    pub advice: LocalizedText,
    /// The web console page with details.
    pub page: &'static str,
    /// Threshold, in `unit`; 0 if the rule measures nothing.
    pub limit: u64,
    /// Unit of the threshold.
    pub unit: &'static str,
    /// Seconds for which the condition must hold before an alarm is raised.
    pub for_s: u64,
    /// Evaluates the condition against the facts and a threshold.
    pub look: fn(&Facts, u64) -> Vec<Signal>,
}

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.level)
    }
}

/// An operator's overrides of an alarm rule's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RuleSetting {
    /// Whether the rule is enabled.
    pub enabled: Option<bool>,
    /// Severity of the rule's alarms.
    pub level: Option<Level>,
    /// Threshold, in the rule's unit.
    pub limit: Option<u64>,
    /// Seconds for which the condition must hold before an alarm is raised.
    pub for_s: Option<u64>,
}

impl RuleSetting {
    /// Merges two sets of overrides; `other` takes precedence.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            enabled: other.enabled.or(self.enabled),
            level: other.level.or(self.level),
            limit: other.limit.or(self.limit),
            for_s: other.for_s.or(self.for_s),
        }
    }

    /// Drops the overrides that equal the rule's defaults.
    #[must_use]
    pub fn beside(self, rule: &Rule) -> Self {
        Self {
            enabled: self.enabled.filter(|enabled| !enabled),
            level: self.level.filter(|level| *level != rule.level),
            limit: self.limit.filter(|limit| *limit != rule.limit),
            for_s: self.for_s.filter(|for_s| *for_s != rule.for_s),
        }
    }
}

/// A rule with its effective settings.
#[derive(Clone, Debug)]
pub struct ActiveRule {
    /// The built-in definition.
    pub rule: &'static Rule,
    /// Whether the rule is enabled.
    pub enabled: bool,
    /// Severity of the rule's alarms.
    pub level: Level,
    /// Threshold, in the rule's unit.
    pub limit: u64,
    /// Seconds for which the condition must hold before an alarm is raised.
    pub for_s: u64,
}

impl ActiveRule {
    /// Applies an operator's overrides to `rule`.
    pub fn new(rule: &'static Rule, setting: &RuleSetting) -> Self {
        Self {
            rule,
            enabled: setting.enabled.unwrap_or(true),
            level: setting.level.unwrap_or(rule.level),
            limit: setting.limit.unwrap_or(rule.limit),
            for_s: setting.for_s.unwrap_or(rule.for_s),
        }
    }
}
