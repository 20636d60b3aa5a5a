//! Classifies statements, selects them by the policy, and formats the entries.

use crate::SqlAudit;
use serde::Serialize;
use shardline_model::{account::AccountName, rule::matches};
use shardline_policy::{AuditFilter, SqlAuditPolicy, StatementClass, TablePattern};
use shardline_router::{
    plan::{Plan, SessionStatement, TableName},
    privileges::PrivilegeRequirement,
    template::{StatementDigest, Template},
};
use std::{
    io::Write,
    sync::Arc,
    time::{Duration, SystemTime},
};

/// Maximum number of tables in an entry.
const TABLES_MAX: usize = 256;

/// Who logged in or ran a statement.
#[derive(Clone, Copy, Debug)]
pub struct Actor<'a> {
    /// The user name that the client sent.
    pub user: &'a str,
    /// The key of the account that it matched, if any.
    pub account: Option<&'a str>,
    /// The client's address.
    pub host: &'a str,
    /// The connection id.
    pub session: u32,
}

/// How a statement ended.
#[derive(Clone, Copy, Debug)]
pub struct Outcome<'a> {
    /// The error number, if it failed.
    pub error: Option<u16>,
    /// Rows returned or changed.
    pub rows: u64,
    /// Its latency.
    pub took: Duration,
    /// Its text with the literals, if the policy records them.
    pub values: Option<&'a str>,
    /// Whether it ran on behalf of another statement, whose outcome this is.
    pub is_nested: bool,
}

/// What all executions of a statement have in common.
#[derive(Debug)]
pub struct AuditedStatement {
    /// The statement's class.
    pub class: StatementClass,
    tables: Vec<TableName>,
    /// Its fields, in JSON.
    fields: Vec<u8>,
}

fn write_field(line: &mut Vec<u8>, name: &str, value: &(impl Serialize + ?Sized)) {
    for part in [b",\"", name.as_bytes(), b"\":"] {
        line.extend_from_slice(part);
    }
    // Strings and numbers always serialize, and writing to a Vec does not fail.
    let _ = serde_json::to_writer(line, value);
}

/// Begins an entry. `fields` is JSON, or empty.
pub(crate) fn write_event(line: &mut Vec<u8>, event: &str, fields: &str) {
    let unix_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let comma = if fields.is_empty() { "" } else { "," };
    let _ = write!(line, r#""unix_ms":{unix_ms},"event":"{event}"{comma}{fields}"#);
}

fn write_actor(line: &mut Vec<u8>, actor: &Actor<'_>) {
    write_field(line, "user", actor.user);
    if let Some(key) = actor.account {
        write_field(line, "account_host", AccountName::of(key).host);
    }
    write_field(line, "host", actor.host);
    write_field(line, "session", &actor.session);
}

fn class_of(template: &Template) -> StatementClass {
    use SessionStatement::{Account, Event, Routine, Trigger};
    let is_show =
        || template.digest().text.get(..4).is_some_and(|verb| verb.eq_ignore_ascii_case("SHOW"));
    match template.constant_plan() {
        Some(Plan::Session(Account(_))) => StatementClass::Dcl,
        Some(Plan::Ddl(_) | Plan::Session(Routine(_) | Trigger(_) | Event)) if !is_show() => {
            StatementClass::Ddl
        }
        _ if template.traits().writes => StatementClass::Write,
        None => StatementClass::Read,
        Some(Plan::Single(_)) if !is_show() => StatementClass::Read,
        Some(_) => StatementClass::Other,
    }
}

impl AuditedStatement {
    /// Describes a statement that uses these tables.
    pub fn new(digest: &StatementDigest, class: StatementClass, tables: Vec<TableName>) -> Self {
        let names =
            tables.iter().take(TABLES_MAX).map(|it| format!("{}.{}", it.database, it.table));
        let mut fields = Vec::new();
        write_field(&mut fields, "class", &class);
        write_field(&mut fields, "database", &digest.database.as_deref());
        write_field(&mut fields, "tables", &Vec::from_iter(names));
        write_field(&mut fields, "digest", &format!("{:016x}", digest.key));
        write_field(&mut fields, "sql", &*digest.text);
        Self { class, tables, fields }
    }

    /// Whether the policy records this statement for `user`.
    pub fn is_selected(&self, policy: &SqlAuditPolicy, user: &str) -> bool {
        let uses = |pattern: &String| {
            self.tables.iter().any(|it| TablePattern(pattern).matches(&it.database, &it.table))
        };
        policy.statements.iter().any(|AuditFilter { accounts, tables, classes }| {
            (classes.is_empty() || classes.contains(&self.class))
                && (accounts.is_empty() || accounts.iter().any(|pattern| matches(pattern, user)))
                && (tables.is_empty() || tables.iter().any(uses))
        })
    }
}

impl SqlAudit {
    /// Describes the statement of a template. `schema_version` changes when its tables may.
    pub fn describe(
        &self,
        template: &Template,
        needs: &[PrivilegeRequirement],
        schema_version: u64,
    ) -> Arc<AuditedStatement> {
        let key = template.digest().key ^ schema_version.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.statements.get(&key).unwrap_or_else(|| {
            let mut tables: Vec<TableName> = Vec::new();
            for name in needs.iter().filter_map(PrivilegeRequirement::table) {
                tables.extend((!tables.contains(name)).then(|| name.clone()));
            }
            let described =
                Arc::new(AuditedStatement::new(template.digest(), class_of(template), tables));
            self.statements.insert(key, described.clone());
            described
        })
    }

    /// Records a login, which failed if it has an error number.
    pub fn record_login(&self, actor: &Actor<'_>, error: Option<u16>) {
        self.push(|line| {
            write_event(line, if error.is_some() { "failed_login" } else { "login" }, "");
            write_actor(line, actor);
            error.iter().for_each(|number| write_field(line, "error", number));
        });
    }

    /// Records a statement that has ended.
    pub fn record_statement(
        &self,
        actor: &Actor<'_>,
        statement: &AuditedStatement,
        outcome: &Outcome<'_>,
    ) {
        self.push(|line| {
            write_event(line, "statement", "");
            write_actor(line, actor);
            line.extend_from_slice(&statement.fields);
            outcome.values.iter().for_each(|sql| write_field(line, "sql_with_values", sql));
            outcome.error.iter().for_each(|number| write_field(line, "error", number));
            write_field(line, "rows", &outcome.rows);
            write_field(line, "us", &(outcome.took.as_micros() as u64));
            if outcome.is_nested {
                write_field(line, "nested", &true);
            }
        });
    }
}
