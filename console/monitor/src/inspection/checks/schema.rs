//! Checks of tables: schema consistency, movability, AUTO_INCREMENT headroom, indexes and skew.

use crate::inspection::{
    Check, Facts, Fix,
    Level::{High, Low, Medium},
    LocalizedText, RawFinding,
    facts::{ServerFacts, ServerIndex, ServerTable, TableFacts},
};
use shardline_model::sql::{quote_identifier, quote_qualified};
use std::collections::{BTreeMap, BTreeSet};

/// Percentage of its range that an AUTO_INCREMENT column may use before it is reported.
const NUMBERS_MAX: u128 = 75;
/// Maximum size of the largest shard, in percent of the mean.
const SKEW_MAX: u64 = 150;
/// Tables with fewer rows are not checked for skew.
const SKEWED_ROWS_MIN: u64 = 100_000;
/// Size skew is not reported while the largest shard is smaller than this.
const SKEWED_BYTES_MIN: u64 = 1_000_000_000;
/// Minimum server uptime before an index is reported as unused.
const UNUSED_S: u64 = 7 * 86_400;

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "no_primary_key",
        level: Medium,
        title: LocalizedText("Table has no primary key", "表没有主键"),
        impact: LocalizedText(
            "It cannot be moved online, and replicas scan the whole table to apply its changes.",
            "无法在线迁移；从库应用变更时需要全表扫描。",
        ),
        look: |facts| {
            let found = |table: &TableFacts| {
                let mut columns: Vec<String> =
                    table.shard_key.iter().map(|name| quote_identifier(name)).collect();
                columns.push("...".to_owned());
                let sql = format!(
                    "ALTER TABLE {} ADD PRIMARY KEY ({})",
                    quoted(table),
                    columns.join(", ")
                );
                RawFinding::new(name(table), "PRIMARY KEY = -", Fix::cluster(sql))
            };
            facts
                .tables
                .iter()
                .filter(|table| !table.view && !table.primary_key)
                .map(found)
                .collect()
        },
    },
    Check {
        id: "not_innodb",
        level: High,
        title: LocalizedText("Table does not use InnoDB", "表未使用 InnoDB 引擎"),
        impact: LocalizedText(
            "Its changes cannot be rolled back and can be lost in a crash.",
            "不支持回滚，崩溃时会丢失数据。",
        ),
        look: |facts| {
            let strange = |table: &ServerTable| !table.engine.eq_ignore_ascii_case("InnoDB");
            once(facts, |_, table| {
                let sql =
                    format!("ALTER TABLE {} ENGINE=InnoDB", full(&table.database, &table.name));
                strange(table).then(|| (format!("ENGINE = {}", table.engine), Fix::cluster(sql)))
            })
        },
    },
    Check {
        id: "numbers_end",
        level: High,
        title: LocalizedText("AUTO_INCREMENT is near its maximum", "自增列即将用尽"),
        impact: LocalizedText(
            "Inserts fail once the maximum is reached.",
            "用尽后将无法插入新行。",
        ),
        look: numbers,
    },
    Check {
        id: "table_missing",
        level: High,
        title: LocalizedText("Table is missing on a shard", "分片上缺少表"),
        impact: LocalizedText("Statements that reach that shard fail.", "访问该分片的语句会报错。"),
        look: missing,
    },
    Check {
        id: "table_unknown",
        level: Low,
        title: LocalizedText(
            "Table on a server is not in the catalog",
            "服务器上存在集群未登记的表",
        ),
        impact: LocalizedText(
            "Proxies reject statements on it, and backups omit it.",
            "代理会拒绝访问该表，备份也不包含该表。",
        ),
        look: |facts| {
            once(facts, |server, table| {
                let known = facts.table(&table.database, &table.name).is_some();
                let sql =
                    format!("CREATE DATABASE IF NOT EXISTS {}", quote_identifier(&table.database));
                let evidence = format!("{}, rows = {}", server.name(), table.rows);
                (!known).then(|| (evidence, Fix::cluster(sql)))
            })
        },
    },
    Check {
        id: "collation_differs",
        level: High,
        title: LocalizedText(
            "Table collations differ from the catalog",
            "元数据中表的排序规则与实际不符",
        ),
        impact: LocalizedText(
            "Rows may be on the wrong shard, so queries can miss them and unique keys can hold duplicates.",
            "数据行可能位于错误的分片，导致查询遗漏或唯一键重复。",
        ),
        look: |facts| {
            once(facts, |server, table| {
                let known = facts.table(&table.database, &table.name).filter(|one| !one.moving)?;
                let fix = Fix::cluster(format!("REPAIR TABLE {}", quoted(known)));
                (known.collations != table.collations).then(|| (server.name(), fix))
            })
        },
    },
    Check {
        id: "view_without_definer",
        level: Medium,
        title: LocalizedText("View has no recorded definer", "视图未记录定义者"),
        impact: LocalizedText(
            "A privilege on the view is enough to read and change its tables, regardless of who created it.",
            "无论由谁创建，只要拥有该视图的权限即可读写其基表。",
        ),
        look: |facts| {
            let found = |view: &TableFacts| {
                let sql = format!("ALTER DEFINER = account VIEW {} AS ...", quoted(view));
                RawFinding::new(name(view), "DEFINER = -", Fix::cluster(sql))
            };
            facts.tables.iter().filter(|table| table.lacks_definer).map(found).collect()
        },
    },
    Check {
        id: "definitions_differ",
        level: High,
        title: LocalizedText("Table definition differs between shards", "各分片的表结构不一致"),
        impact: LocalizedText(
            "Rows cannot be merged or moved, and statements fail on some shards.",
            "结果无法合并，数据无法迁移，部分分片上的语句会报错。",
        ),
        look: definitions,
    },
    Check {
        id: "index_twice",
        level: Low,
        title: LocalizedText("Redundant index", "存在冗余索引"),
        impact: LocalizedText("It uses space and slows down writes.", "浪费空间，并拖慢每次写入。"),
        look: |facts| indexes(facts, redundant),
    },
    Check {
        id: "index_unused",
        level: Low,
        title: LocalizedText("Index unused for 7 days", "索引一周内未被使用"),
        impact: LocalizedText("It uses space and slows down writes.", "浪费空间，并拖慢每次写入。"),
        look: |facts| {
            let counted = facts.primaries().all(|server| {
                server.used_indexes.is_some() && server.counter("uptime") >= Some(UNUSED_S)
            });
            if !counted {
                return Vec::new();
            }
            let used: BTreeSet<[&str; 3]> = facts
                .primaries()
                .flat_map(|server| server.used_indexes.iter().flatten())
                .map(|[database, table, index]| [&**database, &**table, &**index])
                .collect();
            indexes(facts, |index, _| {
                let key = [&*index.database, &*index.table, &*index.name];
                (!index.unique && !used.contains(&key)).then(|| "uses = 0".to_owned())
            })
        },
    },
    Check {
        id: "rows_uneven",
        level: Medium,
        title: LocalizedText("Table rows are unevenly distributed", "表数据分布不均"),
        impact: LocalizedText(
            "One shard takes most of the load and fills up first.",
            "单个分片承担大部分负载，并最先写满。",
        ),
        look: |facts| facts.tables.iter().filter_map(|table| uneven_rows(facts, table)).collect(),
    },
    Check {
        id: "bytes_uneven",
        level: Medium,
        title: LocalizedText("Shard holds much more data than the others", "分片数据量不均"),
        impact: LocalizedText("Its disk fills up first.", "该分片的磁盘会最先写满。"),
        look: uneven_bytes,
    },
];

fn full(database: &str, table: &str) -> String {
    quote_qualified(database, table)
}

fn quoted(table: &TableFacts) -> String {
    full(&table.database, &table.name)
}

fn name(table: &TableFacts) -> String {
    format!("{}.{}", table.database, table.name)
}

/// Runs `look` on each primary's tables, and reports each table at most once.
fn once(
    facts: &Facts,
    look: impl Fn(&ServerFacts, &ServerTable) -> Option<(String, Fix)>,
) -> Vec<RawFinding> {
    let mut all: BTreeMap<String, RawFinding> = BTreeMap::new();
    for server in facts.primaries() {
        for table in &server.tables {
            let name = format!("{}.{}", table.database, table.name);
            if let Some((evidence, fix)) = look(server, table) {
                all.entry(name.clone()).or_insert_with(|| RawFinding::new(name, evidence, fix));
            }
        }
    }
    all.into_values().collect()
}

/// The maximum value of an integer column type; `None` for other types.
fn largest(column_type: &str) -> Option<u128> {
    let kind = column_type.split(['(', ' ']).next()?;
    let bits = match kind {
        "tinyint" => 8,
        "smallint" => 16,
        "mediumint" => 24,
        "int" => 32,
        "bigint" => 64,
        _ => return None,
    };
    let sign = u32::from(!column_type.contains("unsigned"));
    Some((1 << (bits - sign)) - 1)
}

fn numbers(facts: &Facts) -> Vec<RawFinding> {
    let of_one = |table: &TableFacts| {
        let column = table.numbered.as_ref()?;
        let largest = largest(&column.column_type)?;
        let on_servers = facts.primaries().flat_map(|server| &server.tables);
        let its = on_servers.filter(|one| one.database == table.database && one.name == table.name);
        let next = u128::from(its.filter_map(|one| one.next_number).max()?);
        let percent = next * 100 / largest;
        if percent < NUMBERS_MAX {
            return None;
        }
        let column_name = quote_identifier(&column.name);
        let sql = format!(
            "ALTER TABLE {} MODIFY {column_name} BIGINT UNSIGNED NOT NULL AUTO_INCREMENT",
            quoted(table)
        );
        let evidence = format!("{} {}: {next} ({percent} %)", column.name, column.column_type);
        Some(RawFinding::new(name(table), evidence, Fix::cluster(sql)))
    };
    facts.tables.iter().filter_map(of_one).collect()
}

fn missing(facts: &Facts) -> Vec<RawFinding> {
    let mut all = Vec::new();
    for server in facts.primaries().filter(|server| server.tables_whole) {
        let has: BTreeSet<(&str, &str)> =
            server.tables.iter().map(|table| (&*table.database, &*table.name)).collect();
        let wanted = facts
            .tables
            .iter()
            .filter(|table| !table.view && !table.moving && table.shards.contains(&server.shard));
        for table in wanted.filter(|table| !has.contains(&(&*table.database, &*table.name))) {
            let fix = Fix::cluster(format!("SHOW CREATE TABLE {}", quoted(table)));
            all.push(RawFinding::new(name(table), server.name(), fix));
        }
    }
    all
}

fn definitions(facts: &Facts) -> Vec<RawFinding> {
    let mut sums: BTreeMap<(&str, &str), BTreeMap<&str, &str>> = BTreeMap::new();
    for server in facts.primaries() {
        for table in &server.tables {
            let of_table = sums.entry((&table.database, &table.name)).or_default();
            of_table.insert(&server.shard, &table.columns);
        }
    }
    let differs = |table: &TableFacts| {
        let by_shard = sums.get(&(&*table.database, &*table.name))?;
        let its: Vec<(&str, &str)> = by_shard
            .iter()
            .filter(|(shard, _)| table.shards.iter().any(|one| one == *shard))
            .map(|(shard, sum)| (*shard, *sum))
            .collect();
        let first = its.first()?.1;
        if table.moving || its.iter().all(|(_, sum)| *sum == first) {
            return None;
        }
        let evidence: Vec<String> =
            its.iter().map(|(shard, sum)| format!("{shard} = {sum}")).collect();
        let fix = Fix::server(format!("SHOW CREATE TABLE {}", quoted(table)));
        Some(RawFinding::new(name(table), evidence.join(", "), fix))
    };
    facts.tables.iter().filter_map(differs).collect()
}

/// Runs `look` on each primary's secondary indexes, and reports each index at most once.
fn indexes(
    facts: &Facts,
    look: impl Fn(&ServerIndex, &[ServerIndex]) -> Option<String>,
) -> Vec<RawFinding> {
    let mut all: BTreeMap<String, RawFinding> = BTreeMap::new();
    for server in facts.primaries() {
        for index in server.indexes.iter().filter(|index| index.name != "PRIMARY") {
            let Some(evidence) = look(index, &server.indexes) else { continue };
            let name = format!("{}.{}.{}", index.database, index.table, index.name);
            let sql = format!(
                "ALTER TABLE {} DROP INDEX {}",
                full(&index.database, &index.table),
                quote_identifier(&index.name)
            );
            all.entry(name.clone())
                .or_insert_with(|| RawFinding::new(name, evidence, Fix::cluster(sql)));
        }
    }
    all.into_values().collect()
}

/// Describes the index that makes `index` redundant. Of two duplicates, the first by name stays.
fn redundant(index: &ServerIndex, all: &[ServerIndex]) -> Option<String> {
    if index.unique || index.kind != "BTREE" {
        return None;
    }
    let covers = |other: &&ServerIndex| {
        let same_table = other.database == index.database && other.table == index.table;
        let same = other.columns == index.columns;
        same_table
            && other.name != index.name
            && other.kind == index.kind
            && other.columns.starts_with(&index.columns)
            && (!same || other.unique || other.name < index.name)
    };
    let by = all.iter().find(covers)?;
    Some(format!("({}) = {} ({})", index.columns.join(", "), by.name, by.columns.join(", ")))
}

/// The maximum of `numbers`, in percent of their mean.
fn skew(numbers: &[u64]) -> u64 {
    let sum: u64 = numbers.iter().sum();
    let most = numbers.iter().max().copied().unwrap_or(0);
    (u128::from(most) * 100 * numbers.len() as u128 / u128::from(sum.max(1))) as u64
}

fn uneven_rows(facts: &Facts, table: &TableFacts) -> Option<RawFinding> {
    if !table.sharded || table.moving || table.shards.len() < 2 {
        return None;
    }
    let rows = |server: &ServerFacts| {
        let its = |one: &&ServerTable| one.database == table.database && one.name == table.name;
        table.shards.contains(&server.shard).then(|| {
            let rows = server.tables.iter().find(its).map_or(0, |one| one.rows);
            (server.shard.clone(), rows)
        })
    };
    let all: Vec<(String, u64)> = facts.primaries().filter_map(rows).collect();
    let numbers: Vec<u64> = all.iter().map(|(_, rows)| *rows).collect();
    let whole = all.len() == table.shards.len();
    if !whole || numbers.iter().sum::<u64>() < SKEWED_ROWS_MIN || skew(&numbers) <= SKEW_MAX {
        return None;
    }
    let evidence: Vec<String> =
        all.iter().map(|(shard, rows)| format!("{shard} = {rows}")).collect();
    let name = name(table);
    let fix = Fix::shell(format!("shardline rebalance start --all --table {name} --by rows"));
    Some(RawFinding::new(name, evidence.join(", "), fix))
}

fn uneven_bytes(facts: &Facts) -> Vec<RawFinding> {
    let serving = |server: &&ServerFacts| {
        let mut shards = facts.shards.iter();
        shards.any(|shard| shard.name == server.shard && shard.state == "serving")
    };
    let size = |server: &ServerFacts| server.tables.iter().map(|table| table.bytes).sum::<u64>();
    let all: Vec<(&ServerFacts, u64)> =
        facts.primaries().filter(serving).map(|server| (server, size(server))).collect();
    let numbers: Vec<u64> = all.iter().map(|(_, bytes)| *bytes).collect();
    let Some((fullest, most)) = all.iter().max_by_key(|(_, bytes)| *bytes) else {
        return Vec::new();
    };
    if *most < SKEWED_BYTES_MIN || skew(&numbers) <= SKEW_MAX {
        return Vec::new();
    }
    let evidence: Vec<String> = all
        .iter()
        .map(|(one, bytes)| format!("{} = {} MB", one.shard, bytes / 1_000_000))
        .collect();
    let fix = Fix::shell("shardline rebalance start --all --by bytes");
    vec![RawFinding::new(&fullest.shard, evidence.join(", "), fix)]
}
