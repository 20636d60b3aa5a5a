//! Checks of settings that must match on all servers, because one statement can run on several.

use crate::inspection::{
    Check, Facts, Fix,
    Level::{High, Low, Medium},
    LocalizedText, RawFinding,
    facts::ServerFacts,
};
use shardline_model::reference_systems;
use shardline_model::{
    result_settings::{DYNAMIC, LOAD_ZONES, NAMED_ZONES, STATIC},
    sql::quote_standard_string,
};

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "sql_mode_differs",
        level: High,
        title: LocalizedText("SQL modes differ between servers", "各服务器的 sql_mode 不一致"),
        impact: LocalizedText(
            "The same statement can fail on one shard and silently alter values on another.",
            "同一条语句可能在一个分片上报错，而在另一个分片上悄悄改变数据。",
        ),
        look: |facts| drift(facts, &["sql_mode"]),
    },
    Check {
        id: "charset_differs",
        level: Medium,
        title: LocalizedText(
            "Character sets or collations differ between servers",
            "各服务器的字符集或排序规则不一致",
        ),
        impact: LocalizedText(
            "New tables compare and sort strings differently on some shards.",
            "新建表在不同分片上的比较和排序规则不同，结果可能不一致。",
        ),
        look: |facts| drift(facts, &["character_set_server", "collation_server"]),
    },
    Check {
        id: "name_case_differs",
        level: High,
        title: LocalizedText(
            "lower_case_table_names differs between servers",
            "lower_case_table_names 不一致",
        ),
        impact: LocalizedText(
            "A table name that resolves on one server may not resolve on another.",
            "同一张表在部分服务器上会因大小写而找不到。",
        ),
        look: |facts| fixed_drift(facts, "lower_case_table_names"),
    },
    Check {
        id: "time_zone_differs",
        level: High,
        title: LocalizedText("Time zones differ between servers", "各服务器的时区不一致"),
        impact: LocalizedText(
            "NOW() and TIMESTAMP values differ between shards.",
            "NOW() 和 TIMESTAMP 在不同分片上得到不同的时间。",
        ),
        look: time_zones,
    },
    Check {
        id: "version_differs",
        level: Medium,
        title: LocalizedText("Server versions differ", "各服务器的版本不一致"),
        impact: LocalizedText(
            "Only some shards may support a statement, and replication may break.",
            "部分语句只有部分分片支持，主从复制也可能中断。",
        ),
        look: versions,
    },
    Check {
        id: "isolation_differs",
        level: High,
        title: LocalizedText(
            "Isolation levels differ between servers",
            "各服务器的事务隔离级别不一致",
        ),
        impact: LocalizedText(
            "A transaction sees concurrent changes on some shards but not on others.",
            "同一个事务在不同分片上看到的数据可见性不同。",
        ),
        look: |facts| drift(facts, &["tx_isolation", "transaction_isolation"]),
    },
    Check {
        id: "packet_size_differs",
        level: Medium,
        title: LocalizedText(
            "max_allowed_packet differs between servers",
            "各服务器的 max_allowed_packet 不一致",
        ),
        impact: LocalizedText(
            "Large rows are accepted by some shards and rejected by others.",
            "大字段在部分分片上可写入，在另一些分片上被拒绝。",
        ),
        look: |facts| drift(facts, &["max_allowed_packet"]),
    },
    Check {
        id: "results_differ",
        level: Medium,
        title: LocalizedText(
            "Settings that affect query results differ",
            "影响计算结果的参数不一致",
        ),
        impact: LocalizedText(
            "Division, dates, GROUP_CONCAT or full-text search give different results on some shards.",
            "除法精度、日期、GROUP_CONCAT 或全文搜索的结果在不同分片上不同。",
        ),
        look: result_drift,
    },
    Check {
        id: "lock_wait_differs",
        level: Low,
        title: LocalizedText(
            "Lock wait timeouts differ between servers",
            "各服务器的锁等待时间不一致",
        ),
        impact: LocalizedText(
            "A cross-shard statement times out at a different time on each shard.",
            "跨分片语句在各分片上超时的时间不同。",
        ),
        look: |facts| drift(facts, &["innodb_lock_wait_timeout", "lock_wait_timeout"]),
    },
    Check {
        id: "timestamp_defaults_differ",
        level: Medium,
        title: LocalizedText(
            "explicit_defaults_for_timestamp differs between servers",
            "explicit_defaults_for_timestamp 不一致",
        ),
        impact: LocalizedText(
            "The same CREATE TABLE produces different TIMESTAMP columns on some shards.",
            "同一条建表语句在不同分片上得到不同的列定义。",
        ),
        look: |facts| fixed_drift(facts, "explicit_defaults_for_timestamp"),
    },
];

/// The most common value among the servers. Ties go to the value seen first.
fn usual(facts: &Facts, of: impl Fn(&ServerFacts) -> Option<String>) -> Option<String> {
    let mut counts: Vec<(String, usize)> = Vec::new();
    for value in facts.reachable_servers().filter_map(of) {
        match counts.iter_mut().find(|(known, _)| *known == value) {
            Some((_, count)) => *count += 1,
            None => counts.push((value, 1)),
        }
    }
    let most = counts.iter().map(|(_, count)| *count).max()?;
    counts.into_iter().find(|(_, count)| *count == most).map(|(value, _)| value)
}

/// Reports the servers whose value differs from the most common one.
fn odd(
    facts: &Facts,
    of: impl Fn(&ServerFacts) -> Option<String>,
    found: impl Fn(&ServerFacts, &str, &str) -> RawFinding,
) -> Vec<RawFinding> {
    let Some(usual) = usual(facts, &of) else { return Vec::new() };
    let odd = |server: &ServerFacts| {
        let value = of(server).filter(|value| *value != usual)?;
        Some(found(server, &value, &usual))
    };
    facts.reachable_servers().filter_map(odd).collect()
}

/// Reports drift in dynamic variables, which `SET GLOBAL` can fix.
fn drift(facts: &Facts, names: &[&str]) -> Vec<RawFinding> {
    let of_one = |name: &&str| {
        let value = |server: &ServerFacts| server.variable(name).map(str::to_owned);
        odd(facts, value, |server, value, usual| {
            let fix = Fix::server(format!("SET GLOBAL {name} = {}", literal(usual)));
            RawFinding::new(server.name(), format!("{name} = {value} ({usual})"), fix)
        })
    };
    names.iter().flat_map(of_one).collect()
}

/// Reports drift in a variable that can only be set in the option file.
fn fixed_drift(facts: &Facts, name: &str) -> Vec<RawFinding> {
    let value = |server: &ServerFacts| server.variable(name).map(str::to_owned);
    odd(facts, value, |server, value, usual| {
        let fix = Fix::file(format!("{name} = {usual}"));
        RawFinding::new(server.name(), format!("{name} = {value} ({usual})"), fix)
    })
}

fn result_drift(facts: &Facts) -> Vec<RawFinding> {
    let mut findings = drift(facts, &DYNAMIC);
    findings.extend(STATIC.iter().flat_map(|name| fixed_drift(facts, name)));
    let lacks_zones = |server: &&ServerFacts| server.variable(NAMED_ZONES) == Some("missing");
    if facts.reachable_servers().any(|it| it.variable(NAMED_ZONES) == Some("loaded")) {
        findings.extend(facts.reachable_servers().filter(lacks_zones).map(|server| {
            RawFinding::new(server.name(), "mysql.time_zone_name is empty", Fix::shell(LOAD_ZONES))
        }));
    }
    findings.extend(facts.reachable_servers().filter_map(|it| missing_reference_system(facts, it)));
    findings
}

/// Reports a spatial reference system of another server that this one lacks, or defines differently.
fn missing_reference_system(facts: &Facts, server: &ServerFacts) -> Option<RawFinding> {
    let own = server.variable(reference_systems::SETTING)?;
    facts.reachable_servers().find_map(|other| {
        let missing = reference_systems::missing(other.variable(reference_systems::SETTING)?, own);
        let (id, _) = missing.first()?.split_once(':')?;
        let evidence = format!("SRID {} ({})", missing.join(", "), other.name());
        let fix = format!(
            "SELECT {} {} AND srs_id = {id}  -- query {}, and run the result here",
            reference_systems::CREATE_STATEMENT,
            reference_systems::USER_DEFINED,
            other.name()
        );
        Some(RawFinding::new(server.name(), evidence, Fix::server(fix)))
    })
}

/// Formats a value for `SET`, quoting it unless it is a number.
fn literal(value: &str) -> String {
    match value.parse::<f64>() {
        Ok(_) => value.to_owned(),
        Err(_) => quote_standard_string(value),
    }
}

fn time_zones(facts: &Facts) -> Vec<RawFinding> {
    // SYSTEM means the host's time zone.
    let zone = |server: &ServerFacts| {
        let zone = match server.variable("time_zone")? {
            "SYSTEM" => server.variable("system_time_zone")?,
            zone => zone,
        };
        let utc = ["UTC", "GMT", "+00:00"].contains(&zone);
        Some(if utc { "+00:00" } else { zone }.to_owned())
    };
    odd(facts, zone, |server, value, usual| {
        let by_name = |one: &ServerFacts| one.variable("time_zone") == Some(usual);
        let fix = match usual.starts_with(['+', '-']) || facts.reachable_servers().any(by_name) {
            true => Fix::server(format!("SET GLOBAL time_zone = '{usual}'")),
            false => Fix::shell(format!("timedatectl set-timezone {usual}  # {}", server.place)),
        };
        RawFinding::new(server.name(), format!("time_zone = {value} ({usual})"), fix)
    })
}

/// Compares release series, such as `10.11` for `10.11.19-MariaDB-log`.
fn versions(facts: &Facts) -> Vec<RawFinding> {
    let series = |server: &ServerFacts| {
        let version = server.variable("version")?;
        let family = if version.contains("MariaDB") { "MariaDB" } else { "MySQL" };
        let numbers: Vec<&str> = version.split('.').take(2).collect();
        Some(format!("{family} {}", numbers.join(".")))
    };
    odd(facts, series, |server, value, usual| {
        let package = if usual.starts_with("MariaDB") { "mariadb-server" } else { "mysql-server" };
        let fix = Fix::shell(format!("apt-get install {package}  # {}: {usual}", server.place));
        RawFinding::new(server.name(), format!("version = {value} ({usual})"), fix)
    })
}
