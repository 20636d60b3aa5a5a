//! Checks the source's version, its binlog, and the privileges of the import's account.

use super::{
    Checked, Report,
    Severity::{Obstacle, Warning},
};
use crate::{
    accounts::grants::Grants,
    error::Result,
    follow::Reader,
    job::{ObjectKind, Settings},
    objects::KINDS,
    server::{Server, Sides},
};
use shardline_model::{
    import::Side,
    reference_systems,
    result_settings::{self, ChangedSetting, LOAD_ZONES, NAMED_ZONES, ResultSettings},
    session_defaults::SYNTAX_MODES,
    sql::quote_identifier,
};
use shardline_mysql::version::unsupported_server;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The values that the binlog needs. A server that lacks a variable behaves as required.
const REQUIRED: [(&str, &str); 4] = [
    ("log_bin", "ON"),
    ("binlog_format", "ROW"),
    ("binlog_row_image", "FULL"),
    ("binlog_row_value_options", ""),
];
/// MySQL's name for what expressions and parameters get. MariaDB 11 has it in `character_set_collations`.
const UTF8MB4_COLLATION: &str = "default_collation_for_utf8mb4";
/// The defaults that change what an application's statements do, besides the [`ResultSettings`].
const BEHAVIOR: [&str; 7] = [
    "time_zone",
    "system_time_zone",
    "explicit_defaults_for_timestamp",
    "tx_isolation",
    "transaction_isolation",
    "lower_case_table_names",
    "max_allowed_packet",
];
/// A binlog that is kept for less than this may be purged during a copy or an outage, in seconds.
const RETENTION_MIN_S: u64 = 86_400;
/// Without these, a server hides tables or objects from the account.
const TO_READ: [&str; 5] = ["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "EXECUTE"];
/// With one of these, or `SUPER`, an account can name another one as a definer.
const TO_SET_DEFINERS: [&str; 3] = ["SET USER", "SET_USER_ID", "SET_ANY_DEFINER"];
const TO_WRITE: [&str; 7] = ["INSERT", "UPDATE", "DELETE", "CREATE", "DROP", "ALTER", "INDEX"];

type Variables = BTreeMap<String, String>;

async fn variables(server: &mut Server) -> Result<Variables> {
    let shown = server.texts("SHOW GLOBAL VARIABLES").await?;
    let mut all = Variables::from_iter(shown.into_iter().map(|[name, value]| (name, value)));
    let collation = server.value("SELECT COLLATION(CONVERT(_latin1'' USING utf8mb4))").await?;
    all.entry(UTF8MB4_COLLATION.to_owned()).or_insert(collation);
    let zones = match server.texts(result_settings::NAMED_ZONES_SQL).await {
        Err(error) if error.is_rejection() => server.texts(result_settings::COMMON_ZONES_SQL).await,
        zones => zones,
    };
    all.extend(zones?.into_iter().map(|[name, value]| (name, value)));
    Ok(all)
}

/// Returns whether the schema can be checked too.
pub(super) async fn check(
    sides: &Sides,
    (source, cluster): (&mut Server, &mut Server),
    settings: &Settings,
    checked: &mut Checked,
) -> Result<bool> {
    let (mut own, mut shards) = (variables(source).await?, variables(cluster).await?);
    if source.has_reference_systems() && cluster.has_reference_systems() {
        own.extend([sides.source.reference_systems().await?.on_any_server().into()]);
        shards.extend([sides.cluster.reference_systems().await?.on_every_server().into()]);
    }
    let report = &mut checked.report;
    let get = |name: &str| own.get(name).map(String::as_str);
    get("version").unwrap_or_default().clone_into(&mut report.version);
    if let Some(reason) = unsupported_server(&report.version, get("binlog_storage_engine")) {
        let fix =
            "Upgrade the source, or import from a replica of it that has a supported version.";
        report.add(Obstacle, "version", format!("The source is not supported: {reason}."), fix);
        return Ok(false);
    }
    check_variables(&own, &shards, settings, report);
    if get("log_bin") == Some("ON") {
        check_stream(sides, source, settings, report).await?;
    }
    let mut primary = sides.writer(Side::Source).open_plain().await?;
    checked.is_read_only = primary.value("SELECT @@global.read_only + 0").await? == "1";
    if checked.is_read_only && !settings.follows_only {
        let message = "The source is read-only, so writes cannot pass through to it.";
        report.add(
            Warning,
            "settings",
            message,
            "If it is a replica, name its primary with --primary.",
        );
    }
    let is_local = ["localhost", "127.0.0.1", "::1"].contains(&&*settings.source.host);
    if settings.source.tls_ca.is_none() && !is_local {
        let message = "The password and the rows would cross the network without TLS.";
        report.add(
            Warning,
            "connection",
            message,
            "Pass the source's CA certificate with --tls-ca.",
        );
    }
    check_privileges(source, settings, report).await
}

fn check_variables(own: &Variables, cluster: &Variables, settings: &Settings, report: &mut Report) {
    let mut required = REQUIRED.to_vec();
    if settings.primary.is_some() || own.get("read_only").is_some_and(|value| value != "OFF") {
        required.push(("log_slave_updates", "ON"));
    }
    if settings.primary.is_some() {
        required.push(("gtid_mode", "ON"));
    }
    for (name, wanted) in required {
        if let Some(value) = own.get(name).filter(|value| *value != wanted) {
            let fix = match name == "log_slave_updates" && settings.primary.is_none() {
                true => "A read-only source may be a replica. Set log_slave_updates='ON', or read_only='OFF' if it is none.".to_owned(),
                false => format!("Set {name}='{wanted}' on the source, and reconnect its clients."),
            };
            report.add(Obstacle, "binlog", format!("The source has {name}='{value}'."), fix);
        }
    }
    let kept_s = own.get("binlog_expire_logs_seconds").and_then(|value| value.parse().ok());
    if let Some(kept_s @ 1..RETENTION_MIN_S) = kept_s {
        let message = format!(
            "The source keeps its binlog for {kept_s} s, and the import needs all of it from the start of the copy."
        );
        report.add(
            Warning,
            "retention",
            message,
            format!("Set binlog_expire_logs_seconds to {RETENTION_MIN_S} or more."),
        );
    }
    check_behavior(own, cluster, settings, report);
}

fn check_behavior(own: &Variables, cluster: &Variables, settings: &Settings, report: &mut Report) {
    let uses_system_zone = own.get("time_zone").is_some_and(|it| it == "SYSTEM");
    let names = [
        &[NAMED_ZONES, reference_systems::SETTING][..],
        &result_settings::MODES,
        &BEHAVIOR,
        &result_settings::DYNAMIC,
        &result_settings::STATIC,
    ]
    .concat();
    let [own, cluster] = [own, cluster].map(|all| {
        let compared = names.iter().filter(|it| **it != "system_time_zone" || uses_system_zone);
        ResultSettings::of_rows(
            compared.filter_map(|&it| Some([it.to_owned(), all.get(it)?.clone()])),
        )
    });
    for ChangedSetting { name, old, new } in own.changes(&cluster) {
        let message = format!("The source has {name}='{old}', and the shards have '{new}'.");
        match name {
            "sql_mode" if !settings.follows_only && syntax_modes(old) != syntax_modes(new) => {
                let message = format!("{message} Statements would be read differently.");
                let fix = "Set the source's sql_mode on the shards' servers, globally and in their options.";
                report.add(Obstacle, "settings", message, fix);
            }
            UTF8MB4_COLLATION => {
                let fix = "Name the collation wherever an expression or a parameter names utf8mb4, or set \
                     character_set_collations on MariaDB 11 shards.";
                report.add(Warning, "settings", message, fix);
            }
            NAMED_ZONES => {
                let message = "The source has named time zones, and the shards have none, so CONVERT_TZ() would return NULL.";
                report.add(
                    Warning,
                    "settings",
                    message,
                    format!("Run on each shard's primary: {LOAD_ZONES}"),
                );
            }
            reference_systems::SETTING => {
                let message = format!(
                    "{message} A geometry whose system is missing reads with swapped axes, or fails."
                );
                let fix = "Run CREATE OR REPLACE SPATIAL REFERENCE SYSTEM for them on the primary of each shard and compute node.";
                report.add(Obstacle, "settings", message, fix);
            }
            _ if result_settings::STATIC.contains(&name) => {
                report.add(
                    Warning,
                    "settings",
                    message,
                    "Start the shards with the same value before the import.",
                );
            }
            _ => {
                let fix =
                    "Give the shards the same value, or set it in the application's sessions.";
                report.add(Warning, "settings", message, fix);
            }
        }
    }
}

/// The modes that a session gets from the shards even while its statements pass through.
fn syntax_modes(sql_mode: &str) -> BTreeSet<&str> {
    sql_mode.split(',').filter(|it| SYNTAX_MODES.contains(it)).collect()
}

/// Reads the binlog's position and its first event.
async fn check_stream(
    sides: &Sides,
    source: &mut Server,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    let fix = "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* to the account. If the source is a Shardline cluster, run `shardline cdc enable` there.";
    let (position, [only, ignored]) = match source.binlog_status().await {
        Err(error) if error.is_rejection() => {
            report.add(
                Obstacle,
                "privileges",
                format!("The binlog's position cannot be read: {error}."),
                fix,
            );
            return Ok(());
        }
        status => status?,
    };
    for database in &settings.databases {
        if !shardline_mysql::binlog_filter::is_logged(&only, &ignored, database) {
            let message = format!("The source does not log the changes of {database}.");
            report.add(Obstacle, "binlog", message, "Remove binlog_do_db and binlog_ignore_db.");
        }
    }
    let read = async {
        Reader::open(&sides.source, &position, &[]).await?.first(Duration::from_secs(5)).await
    };
    if let Err(error) = read.await {
        report.add(Obstacle, "privileges", format!("The binlog cannot be read: {error}."), fix);
    }
    Ok(())
}

async fn check_privileges(
    source: &mut Server,
    settings: &Settings,
    report: &mut Report,
) -> Result<bool> {
    let lines = source.texts::<1>("SHOW GRANTS").await?.concat();
    let privileges = Grants::parse(&lines, None).privileges(&settings.databases);
    let mut may_read = true;
    for database in &settings.databases {
        let held = privileges.on(database, None).names();
        let missing = |wanted: &[&str]| {
            let missing = wanted.iter().filter(|it| !held.contains(it));
            missing.copied().collect::<Vec<_>>().join(", ")
        };
        let grant = |names: &str| {
            format!("GRANT {names} ON {}.* to the account.", quote_identifier(database))
        };
        if let names = missing(&TO_READ)
            && !names.is_empty()
        {
            may_read = false;
            report.add(
                Obstacle,
                "privileges",
                format!("Without {names}, the account cannot see all of {database}."),
                grant(&names),
            );
        }
        if let names = missing(&TO_WRITE)
            && !names.is_empty()
            && !settings.follows_only
        {
            let message = format!(
                "Without {names}, writes to {database} cannot pass through, and a rollback is impossible."
            );
            report.add(Warning, "privileges", message, grant(&names));
        }
    }
    let may_change_triggers = privileges.everywhere().names().contains(&"SUPER")
        || source.value("SELECT @@log_bin AND NOT @@log_bin_trust_function_creators").await? == "0";
    for database in &settings.databases {
        if may_read
            && !may_change_triggers
            && !settings.follows_only
            && !source.objects(database, ObjectKind::Trigger).await?.is_empty()
        {
            let message = format!(
                "The account cannot drop and create the triggers of {database}, so the old server \
                 cannot follow after the cutover, and a rollback is impossible."
            );
            let fix =
                "GRANT SUPER ON *.* to the account, or set log_bin_trust_function_creators=ON.";
            report.add(Warning, "privileges", message, fix);
        }
    }
    let may_set_definers = privileges.everywhere().names().contains(&"SUPER")
        || lines.iter().any(|line| TO_SET_DEFINERS.iter().any(|it| line.contains(it)));
    if may_read && !may_set_definers && !settings.follows_only {
        warn_of_lost_definers(source, settings, report).await?;
    }
    let accounts = b"SELECT 1 FROM mysql.user LIMIT 0; SELECT 1 FROM mysql.db LIMIT 0";
    if settings.with_accounts && !source.run_unless(accounts, &[1044, 1142]).await? {
        report.add(
            Obstacle,
            "privileges",
            "The account cannot read the other accounts.",
            "GRANT SELECT ON mysql.* to the account.",
        );
    }
    Ok(may_read)
}

async fn warn_of_lost_definers(
    source: &mut Server,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    for database in &settings.databases {
        let mut has_objects = false;
        for kind in KINDS.into_iter().filter(|it| *it != ObjectKind::Sequence) {
            has_objects = has_objects || !source.objects(database, kind).await?.is_empty();
        }
        if has_objects {
            let message = format!(
                "After a rollback, the triggers and events of {database}, and the views and routines that \
                 have changed since the cutover, would run with this account's privileges."
            );
            let fix = "GRANT SET USER (MySQL: SET_ANY_DEFINER) ON *.* to the account.";
            report.add(Warning, "privileges", message, fix);
        }
    }
    Ok(())
}
