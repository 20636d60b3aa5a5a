//! The policies for slow statements, statement time and passwords.

use crate::{Policy, check_range};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest time that a policy or rule accepts: 1 year, as for `long_query_time`.
pub(crate) const MS_MAX: u64 = 31_536_000_000;

/// Which statements are listed as slow, and how many are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SlowSqlPolicy {
    /// A statement is slow from this latency, in milliseconds: the global `long_query_time`.
    pub threshold_ms: u64,
    /// Number of slow statements that the history keeps.
    pub history_max: u64,
}

impl Default for SlowSqlPolicy {
    fn default() -> Self {
        Self { threshold_ms: 200, history_max: 50_000 }
    }
}

impl Policy for SlowSqlPolicy {
    const NAME: &'static str = "slow_sql";

    fn check(&self) -> Result<(), String> {
        check_range("threshold_ms", self.threshold_ms, 0, MS_MAX)?;
        check_range("history_max", self.history_max, 1, 1_000_000)
    }
}

/// Time limits for the sessions that set none of their own. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StatementTimePolicy {
    /// Limit for queries and writes, in milliseconds: MariaDB's global `max_statement_time`.
    pub statement_ms: u64,
    /// Limit for queries, in milliseconds: MySQL's global `max_execution_time`.
    pub select_ms: u64,
}

impl Policy for StatementTimePolicy {
    const NAME: &'static str = "statement_time";

    fn check(&self) -> Result<(), String> {
        check_range("statement_ms", self.statement_ms, 0, MS_MAX)?;
        check_range("select_ms", self.select_ms, 0, MS_MAX)
    }
}

/// Requirements for the passwords of SQL accounts. 0 turns a requirement off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PasswordPolicy {
    /// Minimum length, in characters.
    pub length_min: u16,
    /// How many of these must occur: lowercase letters, uppercase letters, digits, others.
    pub character_classes_min: u8,
    /// Days after which a password expires, unless its account has a lifetime of its own.
    pub lifetime_days: u16,
    /// Consecutive failed logins on one proxy after which it blocks the account.
    pub failed_logins_max: u32,
    /// How long the account stays blocked, in seconds.
    pub lockout_s: u32,
}

impl Default for PasswordPolicy {
    fn default() -> Self {
        Self {
            length_min: 0,
            character_classes_min: 0,
            lifetime_days: 0,
            failed_logins_max: 0,
            lockout_s: 900,
        }
    }
}

impl Policy for PasswordPolicy {
    const NAME: &'static str = "passwords";

    fn check(&self) -> Result<(), String> {
        check_range("length_min", self.length_min.into(), 0, 256)?;
        check_range("character_classes_min", self.character_classes_min.into(), 0, 4)?;
        check_range("lockout_s", self.lockout_s.into(), 1, MS_MAX / 1_000)
    }
}

impl PasswordPolicy {
    /// Checks a new password.
    ///
    /// # Errors
    /// Names the requirement that it fails.
    pub fn check_password(&self, password: &str) -> Result<(), String> {
        if password.chars().count() < self.length_min.into() {
            return Err(format!("it needs at least {} characters", self.length_min));
        }
        let class = |c: char| {
            [c.is_lowercase(), c.is_uppercase(), c.is_numeric(), true].iter().position(|is| *is)
        };
        let classes = (0..4).filter(|wanted| password.chars().any(|c| class(c) == Some(*wanted)));
        match classes.count() >= self.character_classes_min.into() {
            true => Ok(()),
            false => Err(format!(
                "it needs {} of these: a lowercase letter, an uppercase letter, a digit, another \
                 character",
                self.character_classes_min
            )),
        }
    }
}
