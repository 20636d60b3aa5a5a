//! Checks whether a server is configured for distributed transactions. Its binlog must have full
//! row images, because aborted branches are compensated from it. With replicas, a commit must not
//! be acknowledged before one of them has it. No I/O: only the queries and their evaluation.

use shardline_mysql::version::unsupported_server;
use std::collections::HashMap;

/// Reads the relevant variables. Those that a server lacks are absent from the result.
pub(crate) const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN ('version', \
     'tx_isolation', 'transaction_isolation', 'log_bin', 'binlog_format', 'binlog_row_image', 'binlog_row_value_options', 'init_connect', \
     'binlog_storage_engine', \
     'rpl_semi_sync_master_enabled', 'rpl_semi_sync_master_wait_point', \
     'rpl_semi_sync_master_timeout', 'rpl_semi_sync_master_wait_no_slave', \
     'rpl_semi_sync_source_enabled', 'rpl_semi_sync_source_wait_point', \
     'rpl_semi_sync_source_timeout', 'rpl_semi_sync_source_wait_no_replica')";
/// Two spellings of the statement that shows the binlog filters; a server may reject one.
pub(crate) const BINLOG_STATUS: [&str; 2] = ["SHOW MASTER STATUS", "SHOW BINARY LOG STATUS"];
/// Two spellings of the statement that lists the connected replicas.
pub(crate) const REPLICAS: [&str; 2] = ["SHOW SLAVE HOSTS", "SHOW REPLICAS"];

/// Minimum semi-sync timeout. Once it expires, the server acknowledges commits that no replica has.
pub(crate) const SEMI_SYNC_TIMEOUT_MS: u64 = 3_600_000;

/// A server's settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerTxnSettings {
    /// Global variables, keyed by lowercase name.
    pub variables: HashMap<String, String>,
    /// `Binlog_Do_DB` and `Binlog_Ignore_DB`.
    pub(crate) binlog_filter: [String; 2],
    /// Whether replicas are connected or listed in the catalog.
    pub(crate) has_replicas: bool,
}

/// Returns the setting that disqualifies the server and its required value; `None` if it is ready.
pub(crate) fn unmet_requirement(answers: &ServerTxnSettings) -> Option<String> {
    let value = |name: &str| answers.variables.get(name).map(String::as_str);
    let version = value("version").unwrap_or_default();
    if let Some(reason) = unsupported_server(version, value("binlog_storage_engine")) {
        return Some(reason);
    }
    if value("log_bin").is_none_or(|found| !is_on(found)) {
        return Some("binary logging is disabled; start the server with log_bin".into());
    }
    // A server that lacks one of these variables always logs full rows.
    let settings =
        [("binlog_format", "ROW"), ("binlog_row_image", "FULL"), ("binlog_row_value_options", "")];
    for (name, wanted) in settings {
        let shown = if wanted.is_empty() { "empty" } else { wanted };
        if let Some(found) = value(name).filter(|found| !found.eq_ignore_ascii_case(wanted)) {
            return Some(format!("{name} is {found:?} but must be {shown}"));
        }
    }
    for name in ["tx_isolation", "transaction_isolation"] {
        if value(name).is_some_and(|level| level.eq_ignore_ascii_case("SERIALIZABLE")) {
            return Some(format!(
                "the global {name} is SERIALIZABLE, which turns lock checks into locking reads; \
                 set it to REPEATABLE-READ, and use SERIALIZABLE only in the sessions that need \
                 it"
            ));
        }
    }
    let init = value("init_connect").unwrap_or_default().to_ascii_lowercase();
    if ["binlog", "sql_log_bin"].iter().any(|name| init.contains(name)) {
        return Some("init_connect changes what sessions write to the binlog".into());
    }
    for (name, list) in ["binlog_do_db", "binlog_ignore_db"].iter().zip(&answers.binlog_filter) {
        if !list.is_empty() {
            return Some(format!("{name} excludes databases from the binlog and must be empty"));
        }
    }
    answers.has_replicas.then(|| without_semi_sync(answers)).flatten()
}

fn is_on(value: &str) -> bool {
    value.eq_ignore_ascii_case("ON") || value == "1"
}

fn without_semi_sync(answers: &ServerTxnSettings) -> Option<String> {
    let known = |prefix: &&&str| answers.variables.contains_key(&format!("{prefix}_enabled"));
    let Some(prefix) = ["rpl_semi_sync_source", "rpl_semi_sync_master"].iter().find(known) else {
        return Some(
            "the server has replicas but no semisynchronous replication; install it and use the \
             AFTER_SYNC wait point"
                .into(),
        );
    };
    let value = |name: &str| {
        answers.variables.get(&format!("{prefix}_{name}")).map(String::as_str).unwrap_or_default()
    };
    if !is_on(value("enabled")) {
        return Some(format!(
            "{prefix}_enabled is OFF but must be ON because the server has replicas"
        ));
    }
    let point = value("wait_point");
    if !point.eq_ignore_ascii_case("AFTER_SYNC") {
        return Some(format!("{prefix}_wait_point is {point:?} but must be AFTER_SYNC"));
    }
    let timeout = value("timeout");
    if timeout.parse::<u64>().is_ok_and(|timeout| timeout < SEMI_SYNC_TIMEOUT_MS) {
        return Some(format!(
            "{prefix}_timeout is {timeout} ms but must be at least {SEMI_SYNC_TIMEOUT_MS}"
        ));
    }
    let alone = if prefix.ends_with("source") { "wait_no_replica" } else { "wait_no_slave" };
    let found = value(alone);
    (!is_on(found)).then(|| format!("{prefix}_{alone} is {found:?} but must be ON"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: [(&str, &str); 6] = [
        ("version", "10.11.6-MariaDB-log"),
        ("log_bin", "ON"),
        ("binlog_format", "ROW"),
        ("binlog_row_image", "FULL"),
        ("init_connect", ""),
        ("rpl_semi_sync_master_enabled", "OFF"),
    ];
    const SEMI_SYNC: [(&str, &str); 4] = [
        ("rpl_semi_sync_master_enabled", "ON"),
        ("rpl_semi_sync_master_wait_point", "AFTER_SYNC"),
        ("rpl_semi_sync_master_timeout", "3600000"),
        ("rpl_semi_sync_master_wait_no_slave", "ON"),
    ];

    fn answers(changes: &[(&str, &str)]) -> ServerTxnSettings {
        let all = GOOD.iter().chain(changes);
        let variables = all.map(|(name, value)| ((*name).into(), (*value).into())).collect();
        ServerTxnSettings { variables, ..ServerTxnSettings::default() }
    }

    fn check(answers: &ServerTxnSettings, expected: Option<&str>) {
        let found = unmet_requirement(answers);
        match (&found, expected) {
            (None, None) => {}
            (Some(found), Some(expected)) if found.contains(expected) => {}
            _ => panic!("{answers:?}: {found:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn each_setting_is_named() {
        check(&answers(&[]), None);
        check(&answers(&[("version", "9.7.0"), ("binlog_row_value_options", "")]), None);
        for (name, value) in [
            ("binlog_format", "MIXED"),
            ("binlog_row_image", "MINIMAL"),
            ("binlog_row_value_options", "PARTIAL_JSON"),
            ("init_connect", "SET sql_log_bin = 0"),
            ("tx_isolation", "SERIALIZABLE"),
            ("binlog_storage_engine", "innodb"),
        ] {
            check(&answers(&[(name, value)]), Some(name));
        }
        check(&answers(&[("log_bin", "OFF")]), Some("log_bin"));
        check(&answers(&[("version", "10.5.26-MariaDB")]), Some("MariaDB 10.6"));
        check(&answers(&[("version", "5.7.44-log")]), Some("MySQL 8.0"));
        let filtered =
            ServerTxnSettings { binlog_filter: ["d".into(), String::new()], ..answers(&[]) };
        check(&filtered, Some("binlog_do_db"));
    }

    #[test]
    fn replicas_ask_for_semi_synchronous_commits_that_wait() {
        let with = |change: (&str, &str)| {
            let mut answers = answers(&SEMI_SYNC);
            answers.variables.insert(change.0.into(), change.1.into());
            ServerTxnSettings { has_replicas: true, ..answers }
        };
        check(&with(("x", "y")), None);
        check(&answers(&[]), None);
        check(&ServerTxnSettings { has_replicas: true, ..answers(&[]) }, Some("_enabled"));
        for (name, value) in [
            ("rpl_semi_sync_master_wait_point", "AFTER_COMMIT"),
            ("rpl_semi_sync_master_timeout", "10000"),
            ("rpl_semi_sync_master_wait_no_slave", "OFF"),
        ] {
            check(&with((name, value)), Some(name));
        }
        let mut none = ServerTxnSettings { has_replicas: true, ..answers(&[]) };
        none.variables.remove("rpl_semi_sync_master_enabled");
        check(&none, Some("install"));
    }
}
