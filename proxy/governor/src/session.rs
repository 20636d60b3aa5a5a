//! Applies rules and limits to one session's statements.

use crate::{Governor, Policies, StatementFacts, TimeLimit, rule::CompiledRule, time_limit};
use shardline_base::unix_s;
use shardline_error::SqlError;
use shardline_model::{account::AccountName, catalog::Catalog, id::Epoch};
use shardline_policy::{RuleAction, SlowSqlPolicy};
use shardline_registry::Registration;
use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A rule that the current statement matches, and when it first did.
#[derive(Debug)]
struct Entered(Arc<CompiledRule>, Instant);

impl Drop for Entered {
    fn drop(&mut self) {
        self.0.leave();
    }
}

/// The rules and limits of one session. A statement includes those that run on its behalf.
#[derive(Debug, Default)]
pub struct Governed {
    /// The key of the session's account.
    account: String,
    /// Whether the session is one of Shardline's own, to which nothing applies.
    is_exempt: bool,
    /// The catalog version that the fields below are from.
    epoch: Epoch,
    policies: Option<Arc<Policies>>,
    /// Distinguishes this account and schema version in the cache of unmatched statements.
    salt: u64,
    /// Whether every statement needs attention, for a limit or the audit.
    is_watched: bool,
    account_time: Option<TimeLimit>,
    account_rows: Option<u64>,
    /// Whether the session may only change its password.
    pub has_expired_password: bool,
    entered: Vec<Entered>,
    has_written: bool,
    warnings: Vec<Arc<SqlError>>,
}

impl Governed {
    /// Creates the state for a session of the account with this key.
    pub fn new(account: &str, is_exempt: bool) -> Self {
        Self { account: account.to_owned(), is_exempt, ..Self::default() }
    }

    /// Whether it is known that nothing applies to a statement with this digest.
    #[inline]
    pub fn is_clear(&self, epoch: Epoch, digest: u64) -> bool {
        self.epoch == epoch
            && !self.is_watched
            && self.policies.as_ref().is_none_or(|it| it.is_unmatched(digest ^ self.salt))
    }

    /// Whether the session is one of Shardline's own.
    pub fn is_exempt(&self) -> bool {
        self.is_exempt
    }

    /// Adopts the policies and account limits of `catalog`. Returns whether it is a new version.
    pub fn refresh(&mut self, governor: &Governor, catalog: &Catalog) -> bool {
        if std::mem::replace(&mut self.epoch, catalog.epoch) == catalog.epoch || self.is_exempt {
            return false;
        }
        let (policies, account) = (governor.policies(catalog), catalog.users.get(&self.account));
        let limits = account.map(|it| it.admission.limits).unwrap_or_default();
        let name = "the account's max_statement_time";
        self.account_time = time_limit(name, limits.statement_ms_max, governor.is_mariadb());
        self.account_rows = Some(limits.rows_max).filter(|rows| *rows > 0);
        self.salt = xxh3_64_with_seed(self.account.as_bytes(), catalog.planned.0);
        self.is_watched = self.has_expired_password
            || self.account_time.is_some()
            || self.account_rows.is_some()
            || policies.time_limits.iter().any(Option::is_some)
            || !policies.audit.statements.is_empty();
        self.policies = Some(policies);
        true
    }

    /// Returns the session's policies; `None` if it is exempt or has run no statement.
    pub fn policies(&self) -> Option<&Arc<Policies>> {
        self.policies.as_ref()
    }

    /// Returns the latency from which a statement is slow.
    #[inline]
    pub fn slow_threshold(&self) -> Duration {
        let usual = || SlowSqlPolicy::default().threshold_ms;
        Duration::from_millis(self.policies.as_ref().map_or_else(usual, |it| it.slow.threshold_ms))
    }

    /// Returns the rules that match a statement, and remembers if there are none.
    fn matching(&self, statement: &StatementFacts<'_>) -> Vec<Arc<CompiledRule>> {
        let key = statement.digest.key ^ self.salt;
        let Some(policies) = self.policies.as_ref().filter(|it| !it.is_unmatched(key)) else {
            return Vec::new();
        };
        let (user, now) = (AccountName::of(&self.account).user, unix_s());
        let rules = policies
            .rules
            .iter()
            .filter(|it| it.matches(user, statement) && !it.spec.is_expired(now));
        let rules: Vec<_> = rules.cloned().collect();
        if let Some(slot) = policies.slot(key).filter(|_| rules.is_empty()) {
            slot.store(key, Ordering::Relaxed);
        }
        rules
    }

    /// Whether a limit, the audit or a rule applies to a statement.
    pub fn applies_to(&self, statement: &StatementFacts<'_>) -> bool {
        self.is_watched || !self.matching(statement).is_empty()
    }

    /// Admits a statement, and sets its deadline. The caller must call [`Self::end`] afterwards.
    ///
    /// # Errors
    /// A rule rejects it.
    pub fn admit(
        &mut self,
        statement: &StatementFacts<'_>,
        session: &Registration,
    ) -> Result<(), SqlError> {
        self.has_written |= statement.writes;
        let stop_after = |ms: u64, error: &Arc<SqlError>| {
            session.set_deadline(Instant::now() + Duration::from_millis(ms), error.clone());
        };
        for rule in self.matching(statement) {
            if self.entered.iter().any(|known| known.0.version == rule.version) {
                continue;
            }
            let is_allowed = rule.enter();
            let entered = Entered(rule.clone(), Instant::now());
            if !is_allowed {
                rule.stop()?;
            }
            self.entered.push(entered);
            match rule.spec.action {
                RuleAction::Warn if !rule.spec.dry_run => self.warnings.push(rule.error.clone()),
                RuleAction::Timeout if !rule.spec.dry_run => stop_after(rule.limit(), &rule.error),
                _ => {}
            }
        }
        if let Some(policies) = self.policies.as_ref().filter(|_| statement.accesses_rows) {
            let [has_any, has_select] = statement.has_own_time_limits;
            let [any, select] = &policies.time_limits;
            // As on MariaDB, the account's limit replaces the global one. A session cannot lift it.
            let any = self.account_time.as_ref().or(any.as_ref().filter(|_| !has_any));
            let select = select.as_ref().filter(|_| !has_select && !statement.writes);
            any.into_iter().chain(select).for_each(|(ms, error)| stop_after(*ms, error));
        }
        Ok(())
    }

    fn with_action(&self, action: RuleAction) -> impl Iterator<Item = &CompiledRule> {
        self.entered.iter().map(|it| &*it.0).filter(move |rule| rule.spec.action == action)
    }

    /// Checks a statement whose plan has more than one shard.
    ///
    /// # Errors
    /// A rule refuses that.
    pub fn check_scatter(&self) -> Result<(), SqlError> {
        self.with_action(RuleAction::RefuseScatter).try_for_each(CompiledRule::stop)
    }

    /// Checks a statement whose copy of a whole table has grown from `before` to `after` rows.
    ///
    /// # Errors
    /// A rule refuses that.
    pub fn check_table_copy(&self, before: u64, after: u64) -> Result<(), SqlError> {
        let rules = self.with_action(RuleAction::RefuseTableCopy);
        rules
            .filter(|rule| (before..after).contains(&rule.limit()))
            .try_for_each(CompiledRule::stop)
    }

    /// Whether the proxy must look at the response: it has a row limit, or gets warnings.
    #[inline]
    pub fn inspects_response(&self) -> bool {
        self.account_rows.is_some() || !self.warnings.is_empty()
    }

    /// Checks the number of rows of a query's result.
    ///
    /// # Errors
    /// It exceeds the account's limit.
    #[inline]
    pub fn check_rows(&self, rows: u64) -> Result<(), SqlError> {
        match self.account_rows {
            Some(limit) if rows > limit && !self.has_written => {
                Err(SqlError::account_limit(AccountName::of(&self.account).user, "max_rows", limit))
            }
            _ => Ok(()),
        }
    }

    /// Returns the warnings of the rules that the statement matches.
    pub fn warnings(&self) -> &[Arc<SqlError>] {
        &self.warnings
    }

    /// Ends the statement, which frees its places under concurrency limits.
    pub fn end(&mut self) {
        for Entered(rule, since) in &self.entered {
            if rule.spec.action == RuleAction::Timeout
                && since.elapsed().as_millis() >= rule.limit().into()
            {
                // The deadline has stopped it; this only counts.
                let _ = rule.stop();
            }
        }
        self.entered.clear();
        self.warnings.clear();
        self.has_written = false;
    }
}
