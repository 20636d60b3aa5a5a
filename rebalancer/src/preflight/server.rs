//! Preflight checks of server settings, privileges and disk space.

use super::Finding;
use crate::{
    error::{MoveError, Side},
    session::Session,
    spec::{MoveSpec, MovedRows, TableSpec},
    state,
    table::Table,
};
use shardline_binlog::{Family, literal};
use shardline_codec::READ_ONLY_DATABASES;
use shardline_model::swap::INTERNAL_DATABASE;
use shardline_mysql::{binlog_filter::is_logged, connection::text, version::status_statement};
use std::{collections::BTreeMap, sync::Arc};

/// Minimum binlog retention; it should cover the time for which a move may be paused.
const RETENTION_MIN_SECONDS: u64 = 3_600;
/// Free disk space required on the target, as a multiple of the size of the moving rows.
const ROOM_FACTOR: f64 = 2.0;

/// A server's product, version and relevant global variables.
#[derive(Clone, Debug)]
pub(super) struct ServerFacts {
    family: Family,
    version: String,
    variables: BTreeMap<String, String>,
}

impl ServerFacts {
    pub(super) async fn read(session: &mut Session) -> Result<Self, MoveError> {
        const NAMES: &str = "'log_bin', 'binlog_format', 'binlog_row_image', 'binlog_row_metadata', \
            'binlog_row_value_options', 'binlog_expire_logs_seconds', 'expire_logs_days', \
            'binlog_order_commits', 'max_binlog_size', 'max_allowed_packet', 'read_only', \
            'lower_case_table_names', 'server_uuid', 'server_id', 'hostname', 'port', 'log_slave_updates'";
        const WHAT: &str = "reading global variables";
        let sql = format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({NAMES})");
        let rows = session.one(WHAT, &sql).await?.rows;
        let pair = |row| Some((text(row, 0)?.to_lowercase(), text(row, 1)?));
        let mut variables: BTreeMap<String, String> = rows.iter().filter_map(pair).collect();
        // The check of the privileges reports a refusal.
        match session.one(WHAT, status_statement(session.version())).await {
            Err(MoveError::Refused { .. }) => {}
            status => {
                let status = status?;
                variables.extend(status.rows.is_empty().then(|| ("log_bin".into(), "OFF".into())));
                variables.extend(status.text(2).map(|it| ("binlog_do_db".into(), it)));
                variables.extend(status.text(3).map(|it| ("binlog_ignore_db".into(), it)));
            }
        }
        Ok(Self { family: session.family(), version: session.version().to_owned(), variables })
    }

    fn get(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse::<f64>().ok().map(|number| number as u64)
    }

    /// Checks one server's settings. Both servers need a binlog, because rollback reads it too.
    pub(super) fn findings(&self, side: Side) -> Vec<Finding> {
        let mut findings = Vec::new();
        let place = format!("the {side}");
        let mut must = |name: &str, allowed: &[&str], problem: &str, advice: &str| {
            let value = self.get(name);
            if !allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(value)) {
                let code = match name {
                    "log_bin" => "binlog",
                    "binlog_format" => "binlog_format",
                    "binlog_row_image" => "binlog_row_image",
                    "binlog_row_metadata" => "binlog_row_metadata",
                    "binlog_row_value_options" => "binlog_row_value_options",
                    _ => "binlog_order_commits",
                };
                let problem = format!("{name} is '{value}': {problem}");
                findings.push(Finding::blocking(code, &place, problem, advice));
            }
        };
        must(
            "log_bin",
            &["ON"],
            "changes cannot be replicated without a binlog",
            "restart the server with log_bin enabled",
        );
        must(
            "binlog_format",
            &["ROW"],
            "changes are not logged as rows",
            "SET GLOBAL binlog_format = ROW, and reconnect all sessions",
        );
        must(
            "binlog_row_image",
            &["FULL"],
            "row events do not contain all columns",
            "SET GLOBAL binlog_row_image = FULL, and reconnect all sessions",
        );
        must(
            "binlog_row_metadata",
            &["FULL"],
            "row events do not contain column names and signedness",
            "SET GLOBAL binlog_row_metadata = FULL",
        );
        if self.family == Family::Mysql {
            must(
                "binlog_row_value_options",
                &[""],
                "JSON updates are logged as partial values",
                "SET GLOBAL binlog_row_value_options = '', and reconnect all sessions",
            );
            must(
                "binlog_order_commits",
                &["ON", "1"],
                "transactions may commit in a different order than in the binlog",
                "SET GLOBAL binlog_order_commits = ON",
            );
        }
        findings.extend(self.retention(&place));
        if side == Side::Target && !matches!(self.get("read_only"), "OFF" | "0" | "") {
            findings.push(Finding::blocking(
                "read_only",
                place,
                "the server is read-only",
                "SET GLOBAL read_only = OFF, or move to the shard's primary",
            ));
        }
        findings
    }

    /// Checks that the binlog has the changes of these databases, and the copy's own markers.
    pub(super) fn check_logged<'a>(
        &self,
        side: Side,
        databases: impl Iterator<Item = &'a str>,
    ) -> Option<Finding> {
        let (only, ignored) = (self.get("binlog_do_db"), self.get("binlog_ignore_db"));
        let database =
            databases.chain([INTERNAL_DATABASE]).find(|it| !is_logged(only, ignored, it))?;
        Some(Finding::blocking(
            "binlog",
            format!("the {side}"),
            format!("the server does not log the changes of database {database}"),
            "restart it without binlog_do_db and binlog_ignore_db",
        ))
    }

    fn retention(&self, place: &str) -> Option<Finding> {
        let seconds = match self.number("binlog_expire_logs_seconds") {
            Some(0) | None => self.number("expire_logs_days").unwrap_or(0) * 86_400,
            Some(seconds) => seconds,
        };
        (seconds > 0 && seconds < RETENTION_MIN_SECONDS).then(|| {
            Finding::blocking(
                "binlog_retention",
                place,
                format!(
                    "the binlog is purged after {seconds} s, possibly before the move has read it"
                ),
                "SET GLOBAL binlog_expire_logs_seconds = 86400",
            )
        })
    }
}

/// Checks that the source and target are compatible.
pub(super) fn pair(source: &ServerFacts, target: &ServerFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if source.family != target.family {
        findings.push(Finding::blocking(
            "family",
            "both servers",
            format!(
                "the source runs {} and the target runs {}, whose types and collations differ",
                source.version, target.version
            ),
            "use the same server product (MariaDB or MySQL) for both shards",
        ));
    }
    let identity = |facts: &ServerFacts| match facts.get("server_uuid") {
        "" => format!("{}:{}:{}", facts.get("hostname"), facts.get("port"), facts.get("server_id")),
        uuid => uuid.to_owned(),
    };
    if identity(source) == identity(target) {
        findings.push(Finding::blocking(
            "same_server",
            "both servers",
            "the source and target are the same server",
            "use a separate server for the target shard",
        ));
    }
    if source.get("lower_case_table_names") != target.get("lower_case_table_names") {
        findings.push(Finding::blocking(
            "table_names",
            "both servers",
            "lower_case_table_names differs",
            "configure the same value on both",
        ));
    }
    let (ours, theirs) = (source.number("max_allowed_packet"), target.number("max_allowed_packet"));
    if ours > theirs {
        findings.push(
            Finding::blocking(
                "max_allowed_packet",
                "the target",
                "max_allowed_packet is smaller than on the source, so a large row may not fit",
                format!("SET GLOBAL max_allowed_packet = {}", ours.unwrap_or(0)),
            )
            .warning(),
        );
    }
    findings
}

/// Checks that the source will be able to delete the moved rows.
pub(super) async fn check_read_only(
    source: &mut Session,
    spec: &MoveSpec,
) -> Result<Vec<Finding>, MoveError> {
    let rows = source.one("listing read-only databases", READ_ONLY_DATABASES).await?.rows;
    let names = rows.iter().filter_map(|row| text(row, 0));
    // A new shard gets a copy of all rows, and the option afterwards.
    let is_moved = |it: &TableSpec, name: &str| it.database == name && it.units != MovedRows::All;
    let finding = |name: String| {
        let quoted = literal::quote_identifier(&name);
        let advice =
            format!("run ALTER DATABASE {quoted} READ ONLY = 0 until the job has finished");
        Finding::blocking("read_only_database", name, "the database is read-only", advice)
    };
    Ok(names.filter(|name| spec.tables.iter().any(|it| is_moved(it, name))).map(finding).collect())
}

/// Checks the account's privileges by running statements that need them.
pub(super) async fn check_privileges(
    session: &mut Session,
    side: Side,
    spec: &MoveSpec,
) -> Result<Vec<Finding>, MoveError> {
    let mut findings = Vec::new();
    let mut attempts: Vec<String> = state::SETUP.map(str::to_owned).into();
    let log = match session.family() {
        Family::Mariadb => "SHOW BINARY LOGS",
        Family::Mysql => "SHOW BINARY LOGS",
    };
    attempts.push(log.to_owned());
    if side == Side::Target {
        for table in &spec.tables {
            let name = format!(
                "{}.{}",
                literal::quote_identifier(&table.database),
                literal::quote_identifier(&table.table)
            );
            // Deletes nothing, but fails without the privilege.
            attempts.push(format!("DELETE FROM {name} WHERE 1 = 0"));
        }
    }
    for sql in attempts {
        match session.one("checking privileges", &sql).await {
            Ok(_) => {}
            Err(MoveError::Refused { error, .. }) if error.code == 1146 => {}
            Err(MoveError::Refused { error, .. }) => {
                let shown: String = sql.chars().take(100).collect();
                findings.push(Finding::blocking(
                    "privileges",
                    format!("the {side}"),
                    format!(
                        "the account cannot run a statement that the move needs: {shown}: {error}"
                    ),
                    "GRANT ALL ON *.* to the account that the proxies use",
                ));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(findings)
}

/// Checks the target's free disk space, if the server reports it.
pub(super) async fn check_disk_space(
    source: &mut Session,
    target: &mut Session,
    tables: &[Arc<Table>],
) -> Result<Vec<Finding>, MoveError> {
    if target.family() != Family::Mariadb {
        return Ok(Vec::new());
    }
    // Requires the DISKS plugin.
    let room = target
        .one(
            "checking free disk space",
            "SELECT MAX(Available) * 1024 FROM information_schema.DISKS \
             WHERE @@datadir LIKE CONCAT(Path, '%')",
        )
        .await;
    let room = match room {
        Ok(answer) => answer.text(0).and_then(|text| text.parse::<f64>().ok()),
        Err(MoveError::Refused { .. }) => None,
        Err(error) => return Err(error),
    };
    let Some(room) = room else { return Ok(Vec::new()) };
    let mut bytes = 0.0;
    for table in tables {
        let name = |name: &str| literal::text("utf8mb4", name.as_bytes());
        let sql = format!(
            "SELECT DATA_LENGTH + INDEX_LENGTH FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
            name(&table.definition.database),
            name(&table.definition.table)
        );
        let answer = source.one("reading table statistics", &sql).await?;
        let size = answer.text(0).and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0);
        bytes += size * table.units.share();
    }
    let needed = bytes * ROOM_FACTOR;
    if needed <= room {
        return Ok(Vec::new());
    }
    Ok(vec![Finding::blocking(
        "disk",
        "the target",
        format!(
            "{:.0} MB of disk space is free, but the rows and their binlog need about {:.0} MB",
            room / 1e6,
            needed / 1e6
        ),
        "free some disk space, or move less data",
    )])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(changes: &[(&str, &str)]) -> ServerFacts {
        let good = [
            ("log_bin", "ON"),
            ("binlog_format", "ROW"),
            ("binlog_row_image", "FULL"),
            ("binlog_row_metadata", "FULL"),
            ("binlog_expire_logs_seconds", "259200"),
            ("max_allowed_packet", "16777216"),
            ("hostname", "h"),
            ("server_id", "1"),
        ];
        let all = good
            .iter()
            .chain(changes)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        ServerFacts { family: Family::Mariadb, version: "10.11".into(), variables: all.collect() }
    }

    fn codes(findings: Vec<Finding>) -> Vec<&'static str> {
        findings.into_iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn settings_that_hinder() {
        assert_eq!(codes(facts(&[]).findings(Side::Source)), Vec::<&str>::new());
        let bad = [
            ("binlog_format", "MIXED"),
            ("binlog_row_image", "MINIMAL"),
            ("binlog_row_metadata", "NO_LOG"),
            ("binlog_expire_logs_seconds", "60"),
        ];
        assert_eq!(
            codes(facts(&bad).findings(Side::Source)),
            ["binlog_format", "binlog_row_image", "binlog_row_metadata", "binlog_retention"]
        );
        assert_eq!(codes(facts(&[("read_only", "ON")]).findings(Side::Target)), ["read_only"]);
    }

    #[test]
    fn servers_that_do_not_go_together() {
        let other = [("server_id", "2"), ("max_allowed_packet", "1048576")];
        assert_eq!(codes(pair(&facts(&[]), &facts(&[]))), ["same_server"]);
        assert_eq!(codes(pair(&facts(&[]), &facts(&other))), ["max_allowed_packet"]);
    }
}
