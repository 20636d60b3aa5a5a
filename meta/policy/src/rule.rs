//! Statement rules: which statements they select, and what happens to them.

use crate::{check_range, limits::MS_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_model::{catalog::Catalog, id::Epoch, rule::matches};

/// The kind of the records that hold a [`StatementRule`], by its name.
pub const RULES: &str = "statement-rule";
/// Maximum number of rules.
pub const RULES_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 500;

/// What a rule does to the statements that it selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RuleAction {
    /// Runs them with a warning.
    #[default]
    Warn,
    /// Rejects them while `limit` of them are running on the proxy.
    LimitConcurrency,
    /// Rejects those beyond `limit` per second on the proxy.
    LimitRate,
    /// Stops them after `limit` milliseconds.
    Timeout,
    /// Rejects them.
    Block,
    /// Rejects those that read or change more than one shard, except INSERT.
    RefuseScatter,
    /// Stops those that copy more than `limit` rows of a whole table to a compute node.
    RefuseTableCopy,
}

impl RuleAction {
    /// Returns the action's name in `cluster.yaml` and the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Warn => "warn",
            Self::LimitConcurrency => "limit_concurrency",
            Self::LimitRate => "limit_rate",
            Self::Timeout => "timeout",
            Self::Block => "block",
            Self::RefuseScatter => "refuse_scatter",
            Self::RefuseTableCopy => "refuse_table_copy",
        }
    }
}

/// A rule for the statements that match all of its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StatementRule {
    /// Digest id, as `shardline sql-stats top` shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// User name of the SQL account; `*` is a wildcard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// A database whose tables the statement uses; `*` is a wildcard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// A table that the statement uses, as `TABLE` or `DATABASE.TABLE`; `*` is a wildcard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// What happens to the statements.
    pub action: RuleAction,
    /// Statements, statements per second, milliseconds or rows, depending on the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Only count the statements that the rule would stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// When the rule stops applying, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_unix_s: Option<u64>,
    /// Why the rule exists. Clients see it in the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

impl StatementRule {
    /// Returns the catalog's rules by name, each with the version of its record.
    pub fn all(catalog: &Catalog) -> impl Iterator<Item = (&str, Self, Epoch)> {
        catalog.records.get(RULES).into_iter().flatten().filter_map(|(name, record)| {
            Some((name.as_str(), serde_json::from_str(&record.text).ok()?, record.version))
        })
    }

    /// The digest as a number; `None` if the rule has none.
    pub fn digest_key(&self) -> Option<u64> {
        u64::from_str_radix(self.digest.as_deref()?, 16).ok()
    }

    /// Whether the rule has expired at this time.
    pub fn is_expired(&self, now_unix_s: u64) -> bool {
        self.expires_unix_s.is_some_and(|end| end <= now_unix_s)
    }

    /// Validates the rule.
    ///
    /// # Errors
    /// Names the invalid field.
    pub fn check(&self) -> Result<(), String> {
        use RuleAction as Action;
        let conditions = [&self.digest, &self.account, &self.database, &self.table];
        if conditions.iter().all(|it| it.is_none()) {
            return Err("a rule needs a digest, an account, a database or a table; \
                        the account `*` selects all statements"
                .to_owned());
        }
        for text in conditions.into_iter().chain([&self.note]).flatten() {
            check_range(
                "the length of a condition or note",
                text.len() as u64,
                1,
                TEXT_BYTES_MAX as u64,
            )?;
        }
        if self.digest.as_ref().is_some_and(|id| id.len() != 16 || self.digest_key().is_none()) {
            return Err(
                "digest must be 16 hexadecimal digits; see `shardline sql-stats top`".into()
            );
        }
        let action = self.action.name();
        match (self.action, self.limit) {
            (Action::LimitConcurrency | Action::LimitRate | Action::Timeout, None) => {
                Err(format!("the action {action} needs a limit"))
            }
            (Action::Warn | Action::Block | Action::RefuseScatter, Some(_)) => {
                Err(format!("the action {action} takes no limit"))
            }
            (Action::RefuseTableCopy, _) | (_, None) => Ok(()),
            (_, Some(limit)) => check_range("limit", limit, 1, MS_MAX),
        }
    }
}

/// Validates the name of a rule.
///
/// # Errors
/// It is empty, too long or has other characters than letters, digits, `-` and `_`.
pub fn check_rule_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_alphanumeric() || "-_".contains(c);
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        true => Ok(()),
        false => Err(format!(
            "invalid rule name {name:?}: use 1 to {NAME_BYTES_MAX} letters, digits, - and _"
        )),
    }
}

/// `TABLE` or `DATABASE.TABLE`, in which `*` matches any characters.
#[derive(Clone, Copy, Debug)]
pub struct TablePattern<'a>(pub &'a str);

impl TablePattern<'_> {
    /// Whether it matches this table.
    pub fn matches(self, database: &str, table: &str) -> bool {
        let mut dots = self.0.match_indices('.').map(|(at, _)| at);
        matches(self.0, table)
            || dots.any(|at| matches(&self.0[..at], database) && matches(&self.0[at + 1..], table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_rules_are_rejected_with_their_cause() {
        for (json, cause) in [
            (r#"{"action":"block"}"#, "needs a digest"),
            (r#"{"action":"block","digest":"12"}"#, "16 hexadecimal"),
            (r#"{"action":"timeout","account":"a"}"#, "needs a limit"),
            (r#"{"action":"limit_rate","account":"a","limit":0}"#, "from 1"),
            (r#"{"action":"block","account":"a","limit":1}"#, "takes no limit"),
        ] {
            let rule: StatementRule = serde_json::from_str(json).expect("a rule");
            assert!(rule.check().expect_err(json).contains(cause), "{json}");
        }
    }

    #[test]
    fn table_patterns_may_name_the_database() {
        for (pattern, expected) in
            [("t", true), ("d.t", true), ("d.*", true), ("e.t", false), ("d", false)]
        {
            assert_eq!(TablePattern(pattern).matches("d", "t"), expected, "{pattern}");
        }
    }
}
