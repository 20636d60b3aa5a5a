//! Connects a session to statement rules, limits, routing hints and the SQL audit.

use crate::{execute::Executor, session::Session};
use shardline_audit::{Actor, AuditedStatement, Outcome};
use shardline_backend::config::ReadFrom;
use shardline_error::{SqlError, failure::Failure};
use shardline_governor::StatementFacts;
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{catalog::Catalog, er};
use shardline_policy::{Policy, SlowSqlPolicy, StatementClass, StatementTimePolicy};
use shardline_results::diagnostics::Level;
use shardline_router::{
    digest::Digest,
    plan::{AccountStatement, Plan, SessionStatement},
    template::{StatementDigest, TIME_VARIABLES, Template},
    view::SessionView,
};
use shardline_wire::command::Command;
use std::{sync::Arc, time::Duration};

/// Maximum number of audit entries for one statement and those that run on its behalf.
const AUDITED_MAX: usize = 256;
/// Maximum attempts of a SET GLOBAL that races with another.
const ATTEMPTS: usize = 10;

fn facts<'t>(
    exec: &Executor,
    template: &'t Template,
    sql: &[u8],
    catalog: &Catalog,
) -> StatementFacts<'t> {
    let view = SessionView {
        database: exec.state().database(),
        sql_mode: exec.mode(),
        allow_explicit_ids: exec.settings.allow_explicit_ids,
    };
    StatementFacts {
        digest: template.digest(),
        needs: template.needs(sql, &view, catalog),
        accesses_rows: template.accesses_rows(),
        writes: template.traits().writes,
        has_own_time_limits: [1, 2].map(|at| exec.state().variable(TIME_VARIABLES[at]).is_some()),
    }
}

/// Whether rules apply to a statement. They never stop COMMIT, ROLLBACK, SET or SHOW.
#[inline]
pub(super) fn is_ruled(template: &Template) -> bool {
    use SessionStatement::{Call, Handler, Program};
    !matches!(template.constant_plan(), Some(Plan::Session(it)) if !matches!(it, Call { .. } | Program | Handler))
}

/// Whether a statement must be planned by itself, instead of running inside a pushed-down block.
pub(super) fn needs_attention(
    exec: &Executor,
    template: &Template,
    sql: &[u8],
    catalog: &Catalog,
) -> bool {
    template.hint().is_some()
        || (!exec.governed.is_clear(catalog.epoch, template.digest().key)
            && exec.governed.applies_to(&facts(exec, template, sql, catalog)))
}

/// Applies the audit, the rules and the account's limits to a statement that is being planned.
#[cold]
pub(super) fn admit(
    exec: &mut Executor,
    user: &str,
    (template, sql): (&Template, &[u8]),
    catalog: &Catalog,
) -> Result<(), SqlError> {
    if exec.governed.refresh(&exec.shared.governor, catalog) {
        show_time_variables(exec);
    }
    let is_expired = exec.governed.has_expired_password;
    if !is_expired && exec.governed.is_clear(catalog.epoch, template.digest().key) {
        return Ok(());
    }
    let is_nested = std::mem::replace(&mut exec.running.policy().is_engaged, true);
    let facts = facts(exec, template, sql, catalog);
    if let Some(policy) =
        exec.governed.policies().map(|it| &it.audit).filter(|it| !it.statements.is_empty())
    {
        let statement = exec.shared.audit.describe(template, facts.needs, catalog.planned.0);
        let audited = &mut exec.running.policy().audited;
        if statement.is_selected(policy, user) {
            let ends_transaction = matches!(
                template.constant_plan(),
                Some(Plan::Session(SessionStatement::Rollback { .. }))
            );
            if exec.shared.audit.refuses() && !ends_transaction {
                return Err(SqlError::audit_unavailable());
            }
            if audited.len() < AUDITED_MAX
                && !audited.iter().any(|(it, _)| Arc::ptr_eq(it, &statement))
            {
                audited.push((statement, is_nested));
            }
        }
    }
    if is_expired && !is_allowed_when_expired(template) {
        return Err(SqlError::password_expired());
    }
    if is_ruled(template) { exec.governed.admit(&facts, &exec.registration) } else { Ok(()) }
}

/// Drivers send SET when they connect. The account statement checks whose password it changes.
fn is_allowed_when_expired(template: &Template) -> bool {
    match template.constant_plan() {
        Some(Plan::Session(SessionStatement::Account(it))) => {
            matches!(**it, AccountStatement::Alter { .. })
        }
        Some(Plan::Session(SessionStatement::Set { .. })) => true,
        _ => false,
    }
}

/// Makes the running statement read from replicas.
#[cold]
pub(super) fn read_from_replica(exec: &mut Executor) {
    if exec.settings.read_from == ReadFrom::Primary {
        exec.running.policy().is_engaged = true;
        exec.running.policy().read_from =
            Some(std::mem::replace(&mut exec.settings.read_from, ReadFrom::Replica));
        // Earlier writes were not tracked, so assume that there were some.
        exec.connections.freshness().ask_primary();
        exec.shared.pools.want_readers(&exec.catalog());
    }
}

/// Applies the rules that depend on the plan, and adds their warnings.
#[cold]
pub(super) fn check_plan(exec: &mut Executor, plan: &Plan) -> Result<(), SqlError> {
    for warning in exec.governed.warnings() {
        exec.diagnostics.push(Level::Warning, er::RULE_WARNING, warning.message.clone());
    }
    if plan.is_scatter() { exec.governed.check_scatter() } else { Ok(()) }
}

/// Ends a statement that was looked at or has failed. `command` is empty for a part of one.
#[cold]
pub(crate) fn end_statement(
    session: &mut Session,
    command: &[u8],
    error: Option<u16>,
    took: Duration,
) {
    let exec = &mut session.exec;
    exec.governed.end();
    exec.settings.read_from =
        exec.running.policy().read_from.take().unwrap_or(exec.settings.read_from);
    let was_planned = std::mem::take(&mut exec.running.policy().is_engaged);
    if !was_planned && exec.governed.refresh(&exec.shared.governor, &exec.shared.meta.catalog()) {
        show_time_variables(exec);
    }
    let Some(policies) = exec.governed.policies().filter(|it| !it.audit.statements.is_empty())
    else {
        return exec.running.policy().audited.clear();
    };
    if !was_planned
        && let Ok(Command::Query(sql) | Command::StmtPrepare(sql)) = Command::decode(command)
    {
        let mut digest = Digest::new();
        let text = digest.scan(sql, exec.mode()).map_or(&[][..], |()| &digest.text);
        let digest = StatementDigest::new(text, exec.state().database());
        let statement = AuditedStatement::new(&digest, StatementClass::Other, Vec::new());
        exec.running.policy().audited.extend(
            statement
                .is_selected(&policies.audit, &session.user)
                .then(|| (statement.into(), false)),
        );
    }
    let has_values = policies.audit.values && !exec.running.policy().audited.is_empty();
    let sample = has_values.then(|| super::sample::of(session, command)).flatten();
    let Session { exec, user, account, host, .. } = session;
    let actor = Actor { user, account: Some(account), host, session: exec.registration.id };
    for (statement, is_nested) in exec.running.policy().audited.drain(..) {
        let outcome =
            Outcome { error, rows: exec.observed.rows, took, values: sample.as_deref(), is_nested };
        exec.shared.audit.record_statement(&actor, &statement, &outcome);
    }
}

/// Makes `@@long_query_time` and the time limits show the cluster's values.
pub(crate) fn show_time_variables(exec: &mut Executor) {
    let Some(policies) = exec.governed.policies() else { return };
    let seconds = |ms: u64| format!("{}.{:03}000", ms / 1_000, ms % 1_000);
    let (threshold_ms, time) = (policies.slow.threshold_ms, policies.time);
    let globals = [
        (threshold_ms != SlowSqlPolicy::default().threshold_ms).then(|| seconds(threshold_ms)),
        (time.statement_ms > 0).then(|| seconds(time.statement_ms)),
        (time.select_ms > 0).then(|| time.select_ms.to_string()),
    ];
    exec.values_mut().time_variables = globals.iter().any(Option::is_some).then(|| {
        Box::new(std::array::from_fn(|at| {
            let is_own = exec.state().variable(TIME_VARIABLES[at]).is_some();
            [globals[at].clone().filter(|_| !is_own), globals[at].clone()]
        }))
    });
}

/// Runs SET GLOBAL of one of the [`TIME_VARIABLES`].
pub(crate) async fn set_global(exec: &Executor, name: &str, value: &str) -> Result<(), Failure> {
    let unit_ms = if name == "max_execution_time" { 1.0 } else { 1e3 };
    let number = value.trim().parse::<f64>().ok().filter(|it| it.is_finite() && *it >= 0.0);
    let ms = number.map(|number| (number * unit_ms).ceil() as u64);
    if ms.is_none() && !value.trim().eq_ignore_ascii_case("default") {
        return Err(SqlError::wrong_value(name, value).into());
    }
    let mut problem = String::new();
    for _ in 0..ATTEMPTS {
        let catalog = exec.catalog();
        let (slow, time) = (SlowSqlPolicy::of(&catalog), StatementTimePolicy::of(&catalog));
        let change = match name {
            "long_query_time" => {
                let threshold_ms = ms.unwrap_or(SlowSqlPolicy::default().threshold_ms);
                SlowSqlPolicy { threshold_ms, ..slow }.change(&catalog)
            }
            "max_statement_time" => {
                StatementTimePolicy { statement_ms: ms.unwrap_or(0), ..time }.change(&catalog)
            }
            _ => StatementTimePolicy { select_ms: ms.unwrap_or(0), ..time }.change(&catalog),
        };
        drop(catalog);
        let change =
            change.map_err(|fix| SqlError::not_supported(format!("cannot set {name}"), fix))?;
        let Some(change) = change else { return Ok(()) };
        match exec.shared.meta.propose(change).await {
            Ok(_) => return Ok(()),
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                problem = why.to_string()
            }
            Err(error) => {
                return Err(SqlError::metadata_unavailable(name, &error.to_string()).into());
            }
        }
    }
    Err(SqlError::metadata_unavailable(name, &problem).into())
}
