//! Settings that must be the same on all servers, since one statement runs on several of them.

use crate::inspection::{
    Check, Facts, Fix, Found,
    Level::{High, Low, Medium},
    Words,
    facts::ServerFacts,
};
use shardline_model::sql::quote_standard_string;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "sql_mode_differs",
        level: High,
        title: Words("Servers have different SQL modes", "各服务器的 sql_mode 不一致"),
        impact: Words(
            "The same statement is refused by one shard and changes values on another.",
            "同一条语句可能在一个分片上报错，而在另一个分片上悄悄改变数据。",
        ),
        look: |facts| drift(facts, &["sql_mode"]),
    },
    Check {
        id: "charset_differs",
        level: Medium,
        title: Words("Servers have different character sets", "各服务器的字符集或排序规则不一致"),
        impact: Words(
            "New tables compare and sort texts in another way on some shards.",
            "新建表在不同分片上的比较和排序规则不同，结果可能不一致。",
        ),
        look: |facts| drift(facts, &["character_set_server", "collation_server"]),
    },
    Check {
        id: "name_case_differs",
        level: High,
        title: Words(
            "Names of tables are compared in different ways",
            "lower_case_table_names 不一致",
        ),
        impact: Words(
            "A table that one server finds is missing on another.",
            "同一张表在部分服务器上会因大小写而找不到。",
        ),
        look: |facts| fixed_drift(facts, "lower_case_table_names"),
    },
    Check {
        id: "time_zone_differs",
        level: High,
        title: Words("Servers have different time zones", "各服务器的时区不一致"),
        impact: Words(
            "NOW() and TIMESTAMP values differ between shards.",
            "NOW() 和 TIMESTAMP 在不同分片上得到不同的时间。",
        ),
        look: time_zones,
    },
    Check {
        id: "version_differs",
        level: Medium,
        title: Words("Servers have different versions", "各服务器的版本不一致"),
        impact: Words(
            "A statement may be understood by some shards only, and replicas may stop.",
            "部分语句只有部分分片支持，主从复制也可能中断。",
        ),
        look: versions,
    },
    Check {
        id: "isolation_differs",
        level: High,
        title: Words("Servers have different isolation levels", "各服务器的事务隔离级别不一致"),
        impact: Words(
            "A transaction sees changes of others on some shards and not on the rest.",
            "同一个事务在不同分片上看到的数据可见性不同。",
        ),
        look: |facts| drift(facts, &["tx_isolation", "transaction_isolation"]),
    },
    Check {
        id: "packet_size_differs",
        level: Medium,
        title: Words(
            "Servers take packets of different sizes",
            "各服务器的 max_allowed_packet 不一致",
        ),
        impact: Words(
            "Large rows are stored on some shards and refused by others.",
            "大字段在部分分片上可写入，在另一些分片上被拒绝。",
        ),
        look: |facts| drift(facts, &["max_allowed_packet"]),
    },
    Check {
        id: "results_differ",
        level: Medium,
        title: Words("Settings that shape results differ", "影响计算结果的参数不一致"),
        impact: Words(
            "Divisions, weeks and joined texts come out in another way on some shards.",
            "除法精度、周数或 GROUP_CONCAT 的结果在不同分片上不同。",
        ),
        look: |facts| {
            drift(
                facts,
                &["div_precision_increment", "default_week_format", "group_concat_max_len"],
            )
        },
    },
    Check {
        id: "lock_wait_differs",
        level: Low,
        title: Words("Servers wait for locks for different times", "各服务器的锁等待时间不一致"),
        impact: Words(
            "Statements over several shards give up at different moments.",
            "跨分片语句在各分片上超时的时间不同。",
        ),
        look: |facts| drift(facts, &["innodb_lock_wait_timeout", "lock_wait_timeout"]),
    },
    Check {
        id: "timestamp_defaults_differ",
        level: Medium,
        title: Words(
            "TIMESTAMP columns get different defaults",
            "explicit_defaults_for_timestamp 不一致",
        ),
        impact: Words(
            "The same CREATE TABLE makes another column on some shards.",
            "同一条建表语句在不同分片上得到不同的列定义。",
        ),
        look: |facts| fixed_drift(facts, "explicit_defaults_for_timestamp"),
    },
];

/// The value that most servers have; of two as frequent ones that of the first server.
fn usual(facts: &Facts, of: impl Fn(&ServerFacts) -> Option<String>) -> Option<String> {
    let mut counts: Vec<(String, usize)> = Vec::new();
    for value in facts.answering().filter_map(of) {
        match counts.iter_mut().find(|(known, _)| *known == value) {
            Some((_, count)) => *count += 1,
            None => counts.push((value, 1)),
        }
    }
    let most = counts.iter().map(|(_, count)| *count).max()?;
    counts.into_iter().find(|(_, count)| *count == most).map(|(value, _)| value)
}

/// Servers that are not as most others.
fn odd(
    facts: &Facts,
    of: impl Fn(&ServerFacts) -> Option<String>,
    found: impl Fn(&ServerFacts, &str, &str) -> Found,
) -> Vec<Found> {
    let Some(usual) = usual(facts, &of) else { return Vec::new() };
    let odd = |server: &ServerFacts| {
        let value = of(server).filter(|value| *value != usual)?;
        Some(found(server, &value, &usual))
    };
    facts.answering().filter_map(odd).collect()
}

/// Variables that can be set while a server runs.
fn drift(facts: &Facts, names: &[&str]) -> Vec<Found> {
    let of_one = |name: &&str| {
        let value = |server: &ServerFacts| server.variable(name).map(str::to_owned);
        odd(facts, value, |server, value, usual| {
            let fix = Fix::server(format!("SET GLOBAL {name} = {}", literal(usual)));
            Found::new(server.name(), format!("{name} = {value} ({usual})"), fix)
        })
    };
    names.iter().flat_map(of_one).collect()
}

/// A variable that is read from the option file alone.
fn fixed_drift(facts: &Facts, name: &str) -> Vec<Found> {
    let value = |server: &ServerFacts| server.variable(name).map(str::to_owned);
    odd(facts, value, |server, value, usual| {
        let fix = Fix::file(format!("{name} = {usual}"));
        Found::new(server.name(), format!("{name} = {value} ({usual})"), fix)
    })
}

/// A value as SET takes it: numbers as they are.
fn literal(value: &str) -> String {
    match value.parse::<f64>() {
        Ok(_) => value.to_owned(),
        Err(_) => quote_standard_string(value),
    }
}

fn time_zones(facts: &Facts) -> Vec<Found> {
    // What SYSTEM means is up to the machine.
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
        let fix = match usual.starts_with(['+', '-']) || facts.answering().any(by_name) {
            true => Fix::server(format!("SET GLOBAL time_zone = '{usual}'")),
            false => Fix::shell(format!("timedatectl set-timezone {usual}  # {}", server.place)),
        };
        Found::new(server.name(), format!("time_zone = {value} ({usual})"), fix)
    })
}

/// `10.11` of `10.11.19-MariaDB-log`.
fn versions(facts: &Facts) -> Vec<Found> {
    let series = |server: &ServerFacts| {
        let version = server.variable("version")?;
        let family = if version.contains("MariaDB") { "MariaDB" } else { "MySQL" };
        let numbers: Vec<&str> = version.split('.').take(2).collect();
        Some(format!("{family} {}", numbers.join(".")))
    };
    odd(facts, series, |server, value, usual| {
        let package = if usual.starts_with("MariaDB") { "mariadb-server" } else { "mysql-server" };
        let fix = Fix::shell(format!("apt-get install {package}  # {}: {usual}", server.place));
        Found::new(server.name(), format!("version = {value} ({usual})"), fix)
    })
}
