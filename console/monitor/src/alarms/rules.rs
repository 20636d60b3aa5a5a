//! The built-in alarm rules. To add a rule, define it in its subject's module and list it in [`RULES`].

mod data;
mod servers;
mod signals;
mod workload;

use super::rule::Rule;

/// Looks up a rule by id.
pub fn find_rule(id: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.id == id)
}

/// All built-in rules.
pub const RULES: &[Rule] = &[
    servers::SERVER_DOWN,
    servers::SERVER_RESTARTED,
    servers::PRIMARY_CHANGED,
    servers::HANDOVER_OPEN,
    servers::REPLICA_BROKEN,
    servers::REPLICA_BEHIND,
    workload::TRANSACTION_UNDECIDED,
    workload::TRANSACTION_STUCK,
    workload::TRANSACTION_OPEN_LONG,
    data::ARCHIVE_BEHIND,
    data::BINLOG_BEHIND,
    data::BINLOG_INCIDENT,
    data::INSPECTION_NEWS,
    data::BACKUP_MISSING,
    servers::DISK_FULL,
    servers::DISK_DAYS,
    servers::CONNECTIONS_FULL,
    servers::CLOCK_DIFFERS,
    workload::ERRORS,
    workload::SLOW_STATEMENTS,
    workload::LATENCY,
    workload::STATEMENT_RUNAWAY,
    workload::LOCK_WAIT,
    data::TABLE_DROPPED,
    data::ROTATION_UNCONFIRMED,
    data::SQL_AUDIT_FAILING,
    servers::LEASE_LATE,
    servers::PROXY_NOT_FENCED,
    servers::NODE_BEHIND,
    data::DATA_INCONSISTENT,
    workload::ANSWERS_DIFFER,
    servers::TASK_PANICKED,
    data::JOB_FAILED,
    servers::CERTIFICATE_ENDS,
];
