//! Statement rules and policies: changes to their records, and what the rules have done.

use crate::{Operations, view::Listing};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_policy::{
    ConsoleLoginPolicy, PasswordPolicy, Policy, RULES, RULES_MAX, SlowSqlPolicy, SqlAuditPolicy,
    StatementRule, StatementTimePolicy, check_rule_name, check_version,
};

/// All policies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PoliciesView {
    /// Which statements are listed as slow, and how many are kept.
    pub slow_sql: SlowSqlPolicy,
    /// Time limits for the sessions that set none of their own.
    pub statement_time: StatementTimePolicy,
    /// Requirements for the passwords of SQL accounts.
    pub passwords: PasswordPolicy,
    /// The SQL audit.
    pub sql_audit: SqlAuditPolicy,
    /// Login to the console by LDAP and OpenID Connect.
    pub console_login: ConsoleLoginPolicy,
}

/// A statement rule, and what it has done since it was changed or its proxies started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatementRuleView {
    /// The rule's name.
    pub name: String,
    /// Its conditions and action.
    pub rule: StatementRule,
    /// `active`, `dry_run` or `expired`.
    pub state: String,
    /// Statements that matched its conditions.
    pub matched: u64,
    /// Statements that it stopped, or would have stopped in a dry run.
    pub stopped: u64,
}

impl StatementRuleView {
    fn new(name: &str, rule: StatementRule) -> Self {
        let state = match (rule.is_expired(unix_s()), rule.dry_run) {
            (true, _) => "expired",
            (false, true) => "dry_run",
            (false, false) => "active",
        };
        Self { name: name.to_owned(), rule, state: state.to_owned(), matched: 0, stopped: 0 }
    }
}

impl Operations {
    /// Returns all policies.
    pub fn policies(&self) -> PoliciesView {
        let catalog = self.control.catalog();
        PoliciesView {
            slow_sql: Policy::of(&catalog),
            statement_time: Policy::of(&catalog),
            passwords: Policy::of(&catalog),
            sql_audit: Policy::of(&catalog),
            console_login: Policy::of(&catalog),
        }
    }

    fn check_policy_version(&self) -> Result<(), OperationError> {
        check_version(&self.control.catalog())
            .map_err(|why| OperationError::precondition("cluster_version", why))
    }

    /// Replaces a policy.
    ///
    /// # Errors
    /// A value is invalid, or the cluster version is too old.
    pub async fn set_policy(&self, policy: &(impl Policy + Sync)) -> Result<(), OperationError> {
        self.check_policy_version()?;
        let change = policy.change(&self.control.catalog()).map_err(OperationError::usage)?;
        if let Some(change) = change {
            self.control.propose(change).await?;
        }
        Ok(())
    }

    /// Returns the policy that is in force.
    #[must_use]
    pub fn policy<P: Policy>(&self) -> P {
        P::of(&self.control.meta.catalog())
    }

    /// Lists the statement rules, with the counts of all proxies.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn statement_rules(&self) -> Result<Listing<StatementRuleView>, OperationError> {
        let hits =
            self.statistics.of_all(self.statistics.inside()?.rule_hits(), "rules", 0).await?;
        let view = |(name, rule, _)| {
            let own = || hits.value.iter().filter(|it| it.name == name);
            let (matched, stopped) =
                (own().map(|it| it.matched).sum(), own().map(|it| it.stopped).sum());
            StatementRuleView { matched, stopped, ..StatementRuleView::new(name, rule) }
        };
        let catalog = self.control.catalog();
        let items = StatementRule::all(&catalog).map(view).collect();
        Ok(Listing { missing: hits.missing, ..Listing::of("StatementRuleList", items) })
    }

    /// Adds a statement rule, or replaces the one with this name.
    ///
    /// # Errors
    /// The rule is invalid or has expired, or there are too many.
    pub async fn set_statement_rule(
        &self,
        name: &str,
        rule: StatementRule,
    ) -> Result<StatementRuleView, OperationError> {
        check_rule_name(name).and(rule.check()).map_err(OperationError::usage)?;
        if rule.is_expired(unix_s()) {
            return Err(OperationError::usage("expires_unix_s is in the past"));
        }
        self.check_policy_version()?;
        let all = self.control.read_records::<StatementRule>(RULES);
        let old = all.iter().find(|it| it.name == name).map(|it| it.version);
        if old.is_none() && all.len() >= RULES_MAX {
            let message = format!("the limit of {RULES_MAX} statement rules is reached");
            return Err(OperationError::precondition("limit", message)
                .hint("remove one: shardline rule remove NAME"));
        }
        self.control.keep(RULES, name, old, &rule).await?;
        Ok(StatementRuleView::new(name, rule))
    }

    /// Removes a statement rule, and returns it.
    ///
    /// # Errors
    /// The rule does not exist.
    pub async fn remove_statement_rule(&self, name: &str) -> Result<StatementRule, OperationError> {
        let found = self
            .control
            .read_records::<StatementRule>(RULES)
            .into_iter()
            .find(|it| it.name == name);
        let found = found.ok_or_else(|| {
            OperationError::not_found("statement rule", name).hint("run `shardline rule list`")
        })?;
        self.control.forget(RULES, name, found.version).await?;
        Ok(found.value)
    }
}
