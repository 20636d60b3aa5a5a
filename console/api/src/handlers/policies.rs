//! Endpoints for statement rules and policies.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use schemars::JsonSchema;
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    policies::{PoliciesView, StatementRuleView},
    view::Listing,
};
use shardline_policy::{
    ConsoleLoginPolicy, PasswordPolicy, Policy, SlowSqlPolicy, SqlAuditPolicy, StatementRule,
    StatementTimePolicy,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
/// Like killing a session, containing a statement cannot wait for a second person.
const OPERATE: AccessRule = AccessRule::Any(&[Scope::Operate]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);
const ACCESS: AccessRule = AccessRule::Any(&[Scope::Access]);

fn setter<P: Policy + JsonSchema + Send + Sync + 'static>(
    id: &'static str,
    path: &'static str,
    rule: AccessRule,
) -> Endpoint {
    Endpoint::post::<P, PoliciesView, _>(id, path, rule, set_policy::<P>).cli("policy set")
}

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<Listing<StatementRuleView>, _>(
            "listStatementRules",
            "/statement-rules",
            READ,
            rules,
        )
        .cli("rule list")
        .does("List the statement rules and what they have stopped"),
        Endpoint::post::<StatementRule, StatementRuleView, _>(
            "setStatementRule",
            "/statement-rules/{name}:set",
            OPERATE,
            set_rule,
        )
        .cli("rule set")
        .does("Add or replace a statement rule"),
        Endpoint::post::<Empty, Empty, _>(
            "removeStatementRule",
            "/statement-rules/{name}:remove",
            OPERATE,
            remove_rule,
        )
        .cli("rule remove")
        .does("Remove a statement rule"),
        Endpoint::get::<PoliciesView, _>("getPolicies", "/policies", READ, policies)
            .cli("policy show")
            .does(
                "Show the policies for slow statements, time limits, passwords and the SQL audit",
            ),
        setter::<SlowSqlPolicy>("setSlowSqlPolicy", "/policies/slow_sql:set", OPERATE)
            .does("Replace the slow statement policy"),
        setter::<StatementTimePolicy>(
            "setStatementTimePolicy",
            "/policies/statement_time:set",
            CHANGE,
        )
        .does("Replace the global time limits"),
        setter::<PasswordPolicy>("setPasswordPolicy", "/policies/passwords:set", ACCESS)
            .does("Replace the password policy"),
        setter::<SqlAuditPolicy>("setSqlAuditPolicy", "/policies/sql_audit:set", ACCESS)
            .does("Replace the SQL audit policy"),
        setter::<ConsoleLoginPolicy>(
            "setConsoleLoginPolicy",
            "/policies/console_login:set",
            ACCESS,
        )
        .does("Replace the LDAP and OpenID Connect settings"),
    ]
}

async fn rules(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().statement_rules().await?)
}

async fn set_rule(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().set_statement_rule(call.part("name")?, call.body()?).await?)
}

async fn remove_rule(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    call.audit_before(&call.operations().remove_statement_rule(call.part("name")?).await?);
    Reply::of(&Empty {})
}

async fn policies(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().policies())
}

async fn set_policy<P: Policy + Send + Sync>(call: Arc<Call>) -> Result<Reply, OperationError> {
    let (operations, policy): (_, P) = (call.operations(), call.body()?);
    call.audit_target(P::NAME);
    call.audit_before(&operations.policy::<P>());
    operations.set_policy(&policy).await?;
    call.audit_after(&policy);
    Reply::of(&operations.policies())
}
