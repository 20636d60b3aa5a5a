//! The registry of inspection checks, grouped by topic.

mod access;
mod binlog;
mod capacity;
mod control;
mod replication;
mod schema;
mod settings;
mod statements;
mod zones;

#[cfg(test)]
mod tests;

use super::{Check, Language, Level};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Description of an inspection check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckView {
    /// Check id.
    pub id: String,
    /// Severity of the check's findings.
    pub level: Level,
    /// Description of the problem.
    pub title: String,
    /// Consequences of the problem.
    pub impact: String,
}

/// Iterates over all checks.
pub fn all() -> impl Iterator<Item = &'static Check> {
    [
        settings::CHECKS,
        binlog::CHECKS,
        replication::CHECKS,
        capacity::CHECKS,
        schema::CHECKS,
        control::CHECKS,
        statements::CHECKS,
        access::CHECKS,
        zones::CHECKS,
    ]
    .into_iter()
    .flatten()
}

/// Looks up a check by id.
pub fn find_check(id: &str) -> Option<&'static Check> {
    all().find(|check| check.id == id)
}

/// Describes all checks in `language`.
pub fn views(language: Language) -> Vec<CheckView> {
    let view = |check: &Check| CheckView {
        id: check.id.to_owned(),
        level: check.level,
        title: check.title.in_language(language).to_owned(),
        impact: check.impact.in_language(language).to_owned(),
    };
    all().map(view).collect()
}
