//! The SQL audit policy: what is recorded, where, and what happens if that fails.

use crate::{Policy, check_range};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const FILTERS_MAX: u64 = 100;

/// The class of an audited statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StatementClass {
    /// Queries.
    Read,
    /// INSERT, UPDATE, DELETE, REPLACE and LOAD DATA.
    Write,
    /// Changes to tables, views, routines, triggers and events.
    Ddl,
    /// Changes to accounts and privileges.
    Dcl,
    /// All other statements, and those that cannot be parsed.
    Other,
}

/// Selects statements for the audit. An empty list selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuditFilter {
    /// User names; `*` is a wildcard.
    pub accounts: Vec<String>,
    /// Tables, as `TABLE` or `DATABASE.TABLE`; `*` is a wildcard.
    pub tables: Vec<String>,
    /// Statement classes.
    pub classes: Vec<StatementClass>,
}

/// What happens while audit entries cannot be written, as on a full disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditFailure {
    /// Statements run. Entries are buffered, and then dropped and counted.
    #[default]
    Continue,
    /// The logins and statements that would be audited are rejected.
    Refuse,
}

/// The SQL audit. It is off while `logins` is false and `statements` is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SqlAuditPolicy {
    /// Record logins and failed logins.
    pub logins: bool,
    /// Record the statements that match any of these filters.
    pub statements: Vec<AuditFilter>,
    /// Record the literal values of queries and writes.
    pub values: bool,
    /// Write to files in each proxy's audit directory.
    pub files: bool,
    /// Send to syslog: `local`, `udp://HOST:PORT` or `tcp://HOST:PORT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub syslog: Option<String>,
    /// Start a new file at this size, in MiB.
    pub file_mib: u64,
    /// Delete a file this many days after its last entry.
    pub keep_days: u64,
    /// Delete a proxy's oldest files while all are larger than this, in MiB.
    pub max_mib: u64,
    /// What happens while entries cannot be written.
    pub on_failure: AuditFailure,
}

impl Default for SqlAuditPolicy {
    fn default() -> Self {
        Self {
            logins: false,
            statements: Vec::new(),
            values: false,
            files: true,
            syslog: None,
            file_mib: 16,
            keep_days: 180,
            max_mib: 10_240,
            on_failure: AuditFailure::Continue,
        }
    }
}

/// A syslog receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyslogTarget<'a> {
    /// The socket `/dev/log`.
    Local,
    /// `HOST:PORT` over UDP.
    Udp(&'a str),
    /// `HOST:PORT` over TCP.
    Tcp(&'a str),
}

impl SqlAuditPolicy {
    /// Whether anything is recorded.
    pub fn is_on(&self) -> bool {
        self.logins || !self.statements.is_empty()
    }

    /// Returns the syslog receiver; `None` if there is none or it is invalid.
    pub fn syslog_target(&self) -> Option<SyslogTarget<'_>> {
        let text = self.syslog.as_deref()?;
        let Some((scheme, address)) = text.split_once("://") else {
            return (text == "local").then_some(SyslogTarget::Local);
        };
        address
            .rsplit_once(':')
            .filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())?;
        match scheme {
            "udp" => Some(SyslogTarget::Udp(address)),
            "tcp" => Some(SyslogTarget::Tcp(address)),
            _ => None,
        }
    }
}

impl Policy for SqlAuditPolicy {
    const NAME: &'static str = "sql_audit";

    fn check(&self) -> Result<(), String> {
        if self.syslog.is_some() && self.syslog_target().is_none() {
            return Err("syslog must be local, udp://HOST:PORT or tcp://HOST:PORT".to_owned());
        }
        if !self.files && self.syslog.is_none() {
            return Err("the SQL audit needs files or syslog".to_owned());
        }
        check_range("the number of filters", self.statements.len() as u64, 0, FILTERS_MAX)?;
        check_range("file_mib", self.file_mib, 1, 256)?;
        check_range("keep_days", self.keep_days, 1, 36_500)?;
        check_range("max_mib", self.max_mib, self.file_mib, 1 << 30)
    }
}
