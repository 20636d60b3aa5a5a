//! Checks of server availability and resources: disk, connections, memory and clocks.

use crate::inspection::{
    Check, Facts, Fix,
    Level::{High, Low, Medium},
    LocalizedText, RawFinding,
    facts::ServerFacts,
};

/// Free disk space thresholds, in percent: critical, then warning.
const FREE_MIN: u64 = 10;
const FREE_USUAL: u64 = 25;
/// A disk above the critical threshold has room for any data move with this many bytes free, and
/// this many times the data on it.
const AMPLE: (u64, u64) = (10 << 30, 10);
/// Maximum peak connection usage, in percent of `max_connections`.
const TAKEN_MAX: u64 = 80;
/// Minimum number of page read requests for the buffer pool check to apply.
const READS_MIN: u64 = 1_000_000;
/// Maximum buffer pool miss rate, in percent.
const MISSES_MAX: u64 = 2;
/// Maximum transaction age. Older transactions hold back the purge of old row versions.
const OPEN_MAX_S: u64 = 600;
/// Maximum clock skew.
const CLOCK_MAX_MS: u64 = 500;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "server_down",
        level: High,
        title: LocalizedText("Server unreachable", "服务器无响应"),
        impact: LocalizedText(
            "If it is a primary, the shard's statements fail; if a replica, redundancy is reduced.",
            "若为主库则该分片不可用；若为从库则冗余降低。",
        ),
        look: |facts| {
            let down = |server: &ServerFacts| {
                let fix = Fix::shell("shardline cluster servers && shardline shard journal");
                Some(RawFinding::new(server.name(), server.problem.clone()?, fix))
            };
            facts.servers.iter().filter_map(down).collect()
        },
    },
    Check {
        id: "disk_full",
        level: High,
        title: LocalizedText("Disk nearly full", "磁盘即将写满"),
        impact: LocalizedText(
            "When the disk fills up, the server stalls in the middle of a write.",
            "磁盘写满后服务器会停在写入途中。",
        ),
        look: |facts| disks(facts, 0, FREE_MIN),
    },
    Check {
        id: "disk_filling",
        level: Medium,
        title: LocalizedText("Low free disk space", "磁盘剩余空间偏低"),
        impact: LocalizedText(
            "There may not be enough space for the copies that a data move creates.",
            "迁移数据时可能没有足够空间存放副本。",
        ),
        look: |facts| disks(facts, FREE_MIN, FREE_USUAL),
    },
    Check {
        id: "disk_unknown",
        level: Low,
        title: LocalizedText("Disk usage is unavailable", "无法获知磁盘空间"),
        impact: LocalizedText(
            "The disk can fill up without warning.",
            "磁盘写满前不会有任何预警。",
        ),
        look: |facts| {
            let unknown = |server: &&ServerFacts| server.disk.is_none();
            let found = |server: &ServerFacts| {
                let fix = Fix::server("INSTALL SONAME 'disks'");
                RawFinding::new(server.name(), "information_schema.disks = -", fix)
            };
            facts.reachable_servers().filter(unknown).map(found).collect()
        },
    },
    Check {
        id: "connections_short",
        level: Medium,
        title: LocalizedText("Connections near the limit", "连接数接近上限"),
        impact: LocalizedText(
            "At the limit, proxies wait for a connection and then statements fail.",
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
                Some(RawFinding::new(server.name(), evidence, fix))
            };
            facts.reachable_servers().filter_map(short).collect()
        },
    },
    Check {
        id: "cache_too_small",
        level: Low,
        title: LocalizedText("Low buffer pool hit rate", "缓冲池命中率偏低"),
        impact: LocalizedText("Statements wait for disk reads.", "语句频繁等待磁盘读取。"),
        look: |facts| facts.reachable_servers().filter_map(cache).collect(),
    },
    Check {
        id: "transaction_open_long",
        level: Medium,
        title: LocalizedText("Long-running transaction", "存在长时间未结束的事务"),
        impact: LocalizedText(
            "It holds locks and retains old row versions, so tables grow and slow down.",
            "它持有锁和历史版本，表会膨胀并变慢。",
        ),
        look: |facts| {
            let old = |server: &ServerFacts| {
                let age = server.oldest_transaction_s.filter(|age| *age > OPEN_MAX_S)?;
                let fix = Fix::shell("shardline session list  # shardline session kill ID");
                Some(RawFinding::new(server.name(), format!("age = {age} s"), fix))
            };
            facts.reachable_servers().filter_map(old).collect()
        },
    },
    Check {
        id: "clock_differs",
        level: Medium,
        title: LocalizedText("Server clock skew", "服务器时钟偏差过大"),
        impact: LocalizedText(
            "NOW() differs between shards, and log timestamps cannot be compared.",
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
                Some(RawFinding::new(server.name(), format!("clock skew = {ahead:+} ms"), fix))
            };
            facts.reachable_servers().filter_map(wrong).collect()
        },
    },
];

/// Reports the disks whose free space is in `from_percent..to_percent`.
/// Identifies a server's disk by its host and size.
fn disk_of(server: &ServerFacts) -> Option<(&str, u64)> {
    Some((server.place.rsplit_once(':')?.0, server.disk?.size))
}

/// Reports each disk whose free space is in a range, under the first server that uses it.
fn disks(facts: &Facts, from_percent: u64, to_percent: u64) -> Vec<RawFinding> {
    let found = |server: &ServerFacts| {
        let disk = server.disk.filter(|disk| disk.size > 0)?;
        let percent = (u128::from(disk.free) * 100 / u128::from(disk.size)) as u64;
        if !(from_percent..to_percent).contains(&percent) {
            return None;
        }
        let sharing = || facts.reachable_servers().filter(|it| disk_of(it) == disk_of(server));
        let data: u64 = sharing().flat_map(|it| &it.tables).map(|table| table.bytes).sum();
        let is_ample = percent >= FREE_MIN
            && server.tables_whole
            && disk.free >= AMPLE.0.max(data.saturating_mul(AMPLE.1));
        if is_ample || sharing().next()?.place != server.place {
            return None;
        }
        let evidence =
            format!("free = {percent} % ({} of {} GiB)", disk.free >> 30, disk.size >> 30);
        let fix = Fix::shell(
            "shardline shard add NAME --primary HOST:PORT && shardline rebalance start --all",
        );
        Some(RawFinding::new(server.name(), evidence, fix))
    };
    facts.reachable_servers().filter_map(found).collect()
}

fn cache(server: &ServerFacts) -> Option<RawFinding> {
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
    Some(RawFinding::new(server.name(), evidence, fix))
}
