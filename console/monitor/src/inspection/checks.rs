//! All checks, by what they look at.

mod binlog;
mod capacity;
mod control;
mod doors;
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

/// A check, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckView {
    /// What it is called by.
    pub id: String,
    /// How bad its findings are.
    pub level: Level,
    /// What is wrong when it finds something.
    pub title: String,
    /// What comes of it.
    pub impact: String,
}

/// All of them.
pub fn all() -> impl Iterator<Item = &'static Check> {
    [
        settings::CHECKS,
        binlog::CHECKS,
        replication::CHECKS,
        capacity::CHECKS,
        schema::CHECKS,
        control::CHECKS,
        statements::CHECKS,
        doors::CHECKS,
        zones::CHECKS,
    ]
    .into_iter()
    .flatten()
}

/// The check of an id.
pub fn named(id: &str) -> Option<&'static Check> {
    all().find(|check| check.id == id)
}

/// All of them, for people.
pub fn views(language: Language) -> Vec<CheckView> {
    let view = |check: &Check| CheckView {
        id: check.id.to_owned(),
        level: check.level,
        title: check.title.in_language(language).to_owned(),
        impact: check.impact.in_language(language).to_owned(),
    };
    all().map(view).collect()
}
