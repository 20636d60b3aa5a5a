//! A rule: what is looked at, from where on it is too much, and for how long it must be so.

use crate::inspection::{Facts, Level, Words};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A rule.
#[derive(Clone, Copy)]
pub struct Rule {
    /// For programs; it never changes its meaning.
    pub id: &'static str,
    /// How bad its alarms are.
    pub level: Level,
    /// What is wrong.
    pub title: Words,
    /// What to do.
    pub advice: Words,
    /// The page of the console that shows more.
    pub page: &'static str,
    /// From where on it is too much; 0 where there is nothing to measure.
    pub limit: u64,
    /// What the limit is measured in.
    pub unit: &'static str,
    /// For how many seconds it must be so.
    pub for_s: u64,
    /// Finds it.
    pub look: fn(&Facts, u64) -> Vec<Signal>,
}

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.level)
    }
}

/// Something that is too much at this moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signal {
    /// What it is about.
    pub subject: String,
    /// What was seen: names and values.
    pub evidence: String,
}

impl Signal {
    /// Something seen.
    pub fn new(subject: impl Into<String>, evidence: impl Into<String>) -> Self {
        Self { subject: subject.into(), evidence: evidence.into() }
    }
}

/// What an operator has changed of a rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RuleSetting {
    /// Whether it is on.
    pub enabled: Option<bool>,
    /// How bad its alarms are.
    pub level: Option<Level>,
    /// From where on it is too much.
    pub limit: Option<u64>,
    /// For how many seconds it must be so.
    pub for_s: Option<u64>,
}

impl RuleSetting {
    /// The same with what another one says on top.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            enabled: other.enabled.or(self.enabled),
            level: other.level.or(self.level),
            limit: other.limit.or(self.limit),
            for_s: other.for_s.or(self.for_s),
        }
    }

    /// The same without what the rule says itself.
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

/// A rule as it is in force.
#[derive(Clone, Debug)]
pub struct ActiveRule {
    /// The rule.
    pub rule: &'static Rule,
    /// Whether it is on.
    pub enabled: bool,
    /// How bad its alarms are.
    pub level: Level,
    /// From where on it is too much.
    pub limit: u64,
    /// For how many seconds it must be so.
    pub for_s: u64,
}

impl ActiveRule {
    /// A rule with what an operator has changed.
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
