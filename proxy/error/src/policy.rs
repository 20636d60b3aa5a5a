//! Errors of statement rules, time limits and the SQL audit.

use super::{RetryClass, SqlError};

impl SqlError {
    /// A rule rejects the statement. `what` completes "Statement rule 'name' ...".
    pub fn rejected_by_rule(rule: &str, what: &str) -> Self {
        let text =
            format!("Statement rule '{rule}' {what}. Ask the DBA; see `shardline rule list`");
        Self::new(9120, b"HY000", "rule_rejected", RetryClass::Never, text)
    }

    /// The statement exceeds a rule's concurrency or rate limit.
    pub fn limited_by_rule(rule: &str, what: &str) -> Self {
        let text = format!("Statement rule '{rule}' {what}. Retry later");
        Self::new(9121, b"HY000", "rule_limited", RetryClass::Statement, text)
    }

    /// A statement ran longer than `limit` allows. The number is that of the servers' flavor.
    pub fn statement_timeout(limit: &str, ms: u64, is_mariadb: bool) -> Self {
        let (number, state) = if is_mariadb { (1969, b"70100") } else { (3024, b"HY000") };
        let text = format!("Query execution was interrupted ({limit} exceeded: {ms} ms)");
        Self::new(number, state, "statement_timeout", RetryClass::Never, text)
    }

    /// The SQL audit cannot be written, and its policy is to reject what it would record.
    pub fn audit_unavailable() -> Self {
        let text = "The SQL audit cannot be written, and its policy rejects unaudited access. See \
                    `shardline sql-audit status`, then retry";
        Self::new(9122, b"HY000", "audit_unavailable", RetryClass::Statement, text.into())
    }
}
