//! One statement rule on one proxy: its conditions, its error and its counts.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use shardline_base::unix_s;
use shardline_error::SqlError;
use shardline_model::{id::Epoch, rule::matches};
use shardline_policy::{RuleAction, StatementRule, TablePattern};
use shardline_registry::{Registry, RunningCommand};
use shardline_router::{privileges::PrivilegeRequirement, template::StatementDigest};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// The rows of a whole table that `refuse_table_copy` allows if it has no limit.
const COPY_ROWS_USUAL: u64 = 100_000;

/// What rules and limits need to know about a statement.
#[derive(Clone, Copy, Debug)]
pub struct StatementFacts<'a> {
    /// Its digest.
    pub digest: &'a StatementDigest,
    /// The privileges that it needs, which name its tables, also behind views.
    pub needs: &'a [PrivilegeRequirement],
    /// Whether it is a query or a write, as opposed to DDL or CALL. Only these have time limits.
    pub accesses_rows: bool,
    /// Whether it writes.
    pub writes: bool,
    /// Whether the session has set `max_statement_time` and `max_execution_time` itself.
    pub has_own_time_limits: [bool; 2],
}

/// What a rule has done on one proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleHits {
    /// The rule's name.
    pub name: String,
    /// Statements that matched its conditions.
    pub matched: u64,
    /// Statements that it stopped, or would have stopped in a dry run.
    pub stopped: u64,
}

#[derive(Debug)]
pub(crate) struct CompiledRule {
    pub(crate) name: String,
    pub(crate) spec: StatementRule,
    /// The version of its record.
    pub(crate) version: Epoch,
    digest: Option<u64>,
    /// The error of a statement that it stops, or the text of its warning.
    pub(crate) error: Arc<SqlError>,
    matched: AtomicU64,
    stopped: AtomicU64,
    running: AtomicU64,
    /// A token bucket that holds one second of the rate limit, and when it was last filled.
    tokens: Mutex<(f64, Instant)>,
}

impl CompiledRule {
    pub(crate) fn new(name: &str, spec: StatementRule, version: Epoch, is_mariadb: bool) -> Self {
        let limit = spec.limit.unwrap_or(COPY_ROWS_USUAL);
        let note = spec.note.as_ref().map(|note| format!(" ({note})")).unwrap_or_default();
        let rejects = |what: String| SqlError::rejected_by_rule(name, &(what + &note));
        let limits = |what: String| SqlError::limited_by_rule(name, &(what + &note));
        let error = match spec.action {
            RuleAction::Warn => rejects("matches this statement".into()),
            RuleAction::Block => rejects("blocks this statement".into()),
            RuleAction::RefuseScatter => rejects("allows this statement only on one shard".into()),
            RuleAction::RefuseTableCopy => {
                rejects(format!("allows no copy of a whole table of more than {limit} rows"))
            }
            RuleAction::LimitConcurrency => {
                limits(format!("allows {limit} such statements at a time"))
            }
            RuleAction::LimitRate => limits(format!("allows {limit} such statements per second")),
            RuleAction::Timeout => SqlError::statement_timeout(
                &format!("statement rule '{name}'{note}"),
                limit,
                is_mariadb,
            ),
        };
        Self {
            name: name.to_owned(),
            digest: spec.digest_key(),
            spec,
            version,
            error: Arc::new(error),
            matched: AtomicU64::new(0),
            stopped: AtomicU64::new(0),
            running: AtomicU64::new(0),
            tokens: Mutex::new((limit as f64, Instant::now())),
        }
    }

    pub(crate) fn limit(&self) -> u64 {
        self.spec.limit.unwrap_or(COPY_ROWS_USUAL)
    }

    fn selects(&self, user: &str, digest: u64) -> bool {
        self.digest.is_none_or(|own| own == digest)
            && self.spec.account.as_ref().is_none_or(|pattern| matches(pattern, user))
    }

    /// Whether the statement meets all conditions, regardless of the rule's expiry.
    pub(crate) fn matches(&self, user: &str, statement: &StatementFacts<'_>) -> bool {
        let StatementRule { database, table, .. } = &self.spec;
        let mut tables = statement.needs.iter().filter_map(PrivilegeRequirement::table);
        self.selects(user, statement.digest.key)
            && ((database.is_none() && table.is_none())
                || tables.any(|name| {
                    database.as_ref().is_none_or(|pattern| matches(pattern, &name.database))
                        && table
                            .as_ref()
                            .is_none_or(|it| TablePattern(it).matches(&name.database, &name.table))
                }))
    }

    /// Counts a matching statement as running until [`Self::leave`]. Returns whether the rule
    /// allows it to start.
    pub(crate) fn enter(&self) -> bool {
        self.matched.fetch_add(1, Relaxed);
        let running = self.running.fetch_add(1, Relaxed);
        match self.spec.action {
            RuleAction::Block => false,
            RuleAction::LimitConcurrency => running < self.limit(),
            RuleAction::LimitRate => self.take_token(Instant::now()),
            RuleAction::Warn
            | RuleAction::Timeout
            | RuleAction::RefuseScatter
            | RuleAction::RefuseTableCopy => true,
        }
    }

    pub(crate) fn leave(&self) {
        self.running.fetch_sub(1, Relaxed);
    }

    fn take_token(&self, now: Instant) -> bool {
        let (mut bucket, rate) = (self.tokens.lock(), self.limit() as f64);
        let tokens =
            (bucket.0 + now.saturating_duration_since(bucket.1).as_secs_f64() * rate).min(rate);
        *bucket = (if tokens >= 1.0 { tokens - 1.0 } else { tokens }, now);
        tokens >= 1.0
    }

    /// Counts a statement that violates the rule.
    ///
    /// # Errors
    /// The rule's error, unless this is a dry run.
    pub(crate) fn stop(&self) -> Result<(), SqlError> {
        if self.stopped.fetch_add(1, Relaxed).is_power_of_two() {
            tracing::warn!(
                rule = self.name,
                dry_run = self.spec.dry_run,
                "statements violate a rule"
            );
        }
        let outcome = if self.spec.dry_run { "dry_run" } else { "stopped" };
        metrics::counter!("shardline_proxy_rule_violations_total", "rule" => self.name.clone(), "outcome" => outcome)
            .increment(1);
        if self.spec.dry_run { Ok(()) } else { Err(SqlError::clone(&self.error)) }
    }

    /// Stops the running statements that the rule would not have allowed. Their tables are unknown.
    pub(crate) fn apply_to_running(&self, registry: &Registry) {
        let spec = &self.spec;
        if spec.dry_run
            || spec.is_expired(unix_s())
            || spec.database.is_some()
            || spec.table.is_some()
        {
            return;
        }
        let (spared, after_ms) = match spec.action {
            RuleAction::Block => (0, 0),
            RuleAction::Timeout => (0, self.limit()),
            RuleAction::LimitConcurrency => (self.limit() as usize, 0),
            RuleAction::Warn
            | RuleAction::LimitRate
            | RuleAction::RefuseScatter
            | RuleAction::RefuseTableCopy => return,
        };
        let is_selected =
            |it: &&RunningCommand| it.digest != 0 && self.selects(&it.user, it.digest);
        for command in registry.running_commands().iter().filter(is_selected).skip(spared) {
            let at = command.since + Duration::from_millis(after_ms);
            registry.stop_at(command, at, self.error.clone());
        }
    }

    pub(crate) fn hits(&self) -> RuleHits {
        let (matched, stopped) = (self.matched.load(Relaxed), self.stopped.load(Relaxed));
        RuleHits { name: self.name.clone(), matched, stopped }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_limit_allows_one_second_at_once_and_then_refills() {
        let spec =
            StatementRule { action: RuleAction::LimitRate, limit: Some(10), ..Default::default() };
        let (rule, start) = (CompiledRule::new("r", spec, Epoch(1), true), Instant::now());
        let allowed = |after_ms| {
            (0..100).filter(|_| rule.take_token(start + Duration::from_millis(after_ms))).count()
        };
        assert_eq!([allowed(0), allowed(350), allowed(60_000)], [10, 3, 10]);
    }
}
