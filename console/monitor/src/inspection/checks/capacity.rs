//! Servers that are gone, and what they run out of: disk, connections, memory, time.

use crate::inspection::{
    Check, Facts, Fix, Found,
    Level::{High, Low, Medium},
    Words,
    facts::ServerFacts,
};

/// Percent of a disk that are to stay free, at the least and usually.
const FREE_MIN: u64 = 10;
const FREE_USUAL: u64 = 25;
/// Percent of all connections that may be taken.
const TAKEN_MAX: u64 = 80;
/// Reads of pages before anything is said of the cache.
const READS_MIN: u64 = 1_000_000;
/// Percent of them that may come from the disk.
const MISSES_MAX: u64 = 2;
/// A transaction that is open for longer keeps old versions of rows from being removed.
const OPEN_MAX_S: u64 = 600;
/// How far clocks may be apart.
const CLOCK_MAX_MS: u64 = 500;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "server_down",
        level: High,
        title: Words("A server does not answer", "服务器无响应"),
        impact: Words(
            "A primary's statements fail; a replica's shard has less to fall back on.",
            "若为主库则该分片不可用；若为从库则冗余降低。",
        ),
        look: |facts| {
            let down = |server: &ServerFacts| {
                let fix = Fix::shell("shardline cluster servers && shardline shard journal");
                Some(Found::new(server.name(), server.problem.clone()?, fix))
            };
            facts.servers.iter().filter_map(down).collect()
        },
    },
    Check {
        id: "disk_full",
        level: High,
        title: Words("A disk is nearly full", "磁盘即将写满"),
        impact: Words(
            "A server without space stops in the middle of a write.",
            "磁盘写满后服务器会停在写入途中。",
        ),
        look: |facts| disks(facts, 0, FREE_MIN),
    },
    Check {
        id: "disk_filling",
        level: Medium,
        title: Words("A disk fills up", "磁盘剩余空间偏低"),
        impact: Words(
            "There may be no room for copies while data is moved.",
            "迁移数据时可能没有足够空间存放副本。",
        ),
        look: |facts| disks(facts, FREE_MIN, FREE_USUAL),
    },
    Check {
        id: "disk_unknown",
        level: Low,
        title: Words("Nobody sees how full a disk is", "无法获知磁盘空间"),
        impact: Words("A full disk comes without a warning.", "磁盘写满前不会有任何预警。"),
        look: |facts| {
            let unknown = |server: &&ServerFacts| server.disk.is_none();
            let found = |server: &ServerFacts| {
                let fix = Fix::server("INSTALL SONAME 'disks'");
                Found::new(server.name(), "information_schema.disks = -", fix)
            };
            facts.answering().filter(unknown).map(found).collect()
        },
    },
    Check {
        id: "connections_short",
        level: Medium,
        title: Words("Connections run out", "连接数接近上限"),
        impact: Words(
            "Proxies wait for a connection, then statements fail.",
            "代理等待连接，随后语句失败。",
        ),
        look: |facts| {
            let short = |server: &ServerFacts| {
                let most = server.number("max_connections").filter(|most| *most > 0)?;
                let used = server.counter("max_used_connections")?;
                if used * 100 <= most * TAKEN_MAX {
                    return None;
                }
                let fix = Fix::server(format!("SET GLOBAL max_connections = {}", most * 2));
                let evidence = format!("max_used_connections = {used}, max_connections = {most}");
                Some(Found::new(server.name(), evidence, fix))
            };
            facts.answering().filter_map(short).collect()
        },
    },
    Check {
        id: "cache_too_small",
        level: Low,
        title: Words("Many pages are read from the disk", "缓冲池命中率偏低"),
        impact: Words("Statements wait for the disk.", "语句频繁等待磁盘读取。"),
        look: |facts| facts.answering().filter_map(cache).collect(),
    },
    Check {
        id: "transaction_open_long",
        level: Medium,
        title: Words("A transaction is open for long", "存在长时间未结束的事务"),
        impact: Words(
            "It holds locks and old versions of rows: tables grow and get slower.",
            "它持有锁和历史版本，表会膨胀并变慢。",
        ),
        look: |facts| {
            let old = |server: &ServerFacts| {
                let age = server.oldest_transaction_s.filter(|age| *age > OPEN_MAX_S)?;
                let fix = Fix::shell("shardline session list  # shardline session kill ID");
                Some(Found::new(server.name(), format!("age = {age} s"), fix))
            };
            facts.answering().filter_map(old).collect()
        },
    },
    Check {
        id: "clock_differs",
        level: Medium,
        title: Words("A clock is wrong", "服务器时钟偏差过大"),
        impact: Words(
            "NOW() jumps between shards, and logs cannot be compared.",
            "NOW() 在分片间不一致，日志也无法对照。",
        ),
        look: |facts| {
            let wrong = |server: &ServerFacts| {
                let ahead = server.clock_ahead_ms?;
                if ahead.unsigned_abs() <= CLOCK_MAX_MS {
                    return None;
                }
                let host = server.place.rsplit_once(':').map_or("", |(host, _)| host);
                let fix = Fix::shell(format!("timedatectl set-ntp true  # {host}"));
                Some(Found::new(server.name(), format!("clock = {ahead:+} ms"), fix))
            };
            facts.answering().filter_map(wrong).collect()
        },
    },
];

/// Disks with a part free that is in between.
fn disks(facts: &Facts, from_percent: u64, to_percent: u64) -> Vec<Found> {
    let found = |server: &ServerFacts| {
        let disk = server.disk.filter(|disk| disk.size > 0)?;
        let percent = (u128::from(disk.free) * 100 / u128::from(disk.size)) as u64;
        if !(from_percent..to_percent).contains(&percent) {
            return None;
        }
        let evidence = format!(
            "free = {percent} % ({} of {} GB)",
            disk.free / 1_000_000_000,
            disk.size / 1_000_000_000
        );
        let fix = Fix::shell(
            "shardline shard add NAME --primary HOST:PORT && shardline rebalance start --all",
        );
        Some(Found::new(server.name(), evidence, fix))
    };
    facts.answering().filter_map(found).collect()
}

fn cache(server: &ServerFacts) -> Option<Found> {
    let asked = server.counter("innodb_buffer_pool_read_requests")?;
    let from_disk = server.counter("innodb_buffer_pool_reads")?;
    if asked < READS_MIN || from_disk * 100 <= asked * MISSES_MAX {
        return None;
    }
    let bytes = server.number("innodb_buffer_pool_size")?;
    let evidence = format!(
        "innodb_buffer_pool_reads = {from_disk} of {asked}, innodb_buffer_pool_size = {} MB",
        bytes >> 20
    );
    let fix = Fix::server(format!("SET GLOBAL innodb_buffer_pool_size = {}", bytes * 2));
    Some(Found::new(server.name(), evidence, fix))
}
