//! The tables of the hostile database, and the writes to them.

use super::{
    Feature,
    columns::{self, Column, parse},
    shuffle,
};
use shardline_tests::random::Random;

const SHARDED: &str = "/*!999999 SHARD BY HASH (id) */";
const BROADCAST: &str = "/*!999999 BROADCAST */";
const KEY: &str = ", PRIMARY KEY (id)";
const VERSIONED: &str = "WITH SYSTEM VERSIONING";
const TIME_ZONES: [&str; 5] = ["+00:00", "+08:00", "-03:30", "+05:45", "-11:00"];

const GENERATED: &str = "
    at | TIMESTAMP NULL | '2020-01-01 02:00:00' | '2020-06-30 23:59:59' | '2024-02-29 00:00:00'
    day | DATE AS (DATE(`at`)) STORED
    local | DATETIME AS (`at`) STORED
    twice | BIGINT AS (id * 2) STORED
    next | BIGINT AS (id + 1) VIRTUAL";
const AMOUNT: &str = "amount | FLOAT | 1234567.5 | 0.1 | 3";
const PERIOD: &str = "
    since | TIMESTAMP(6) AS ROW START
    until | TIMESTAMP(6) AS ROW END INVISIBLE";

/// A table whose first column is the integer `id`.
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) columns: Vec<Column>,
    keys: String,
    options: String,
    next_id: usize,
    pub(super) writes_in_utc: bool,
}

/// Chooses the tables. `texts` has a column for each character set.
pub(super) fn generate(
    random: &mut Random,
    texts: Vec<Column>,
    is_mariadb: bool,
    without: &[Feature],
) -> Vec<Table> {
    let table = |name, columns, keys: &str, options: &str| Table {
        name,
        columns,
        keys: keys.to_owned(),
        options: options.to_owned(),
        next_id: 0,
        writes_in_utc: false,
    };
    let mut types = [columns::types(random, is_mariadb), texts].concat();
    shuffle(random, &mut types);
    let third = |at: usize| types.iter().skip(at).step_by(3).cloned().collect::<Vec<_>>();
    let partitioned = format!("{SHARDED} PARTITION BY HASH (id) PARTITIONS 2");
    let mut tables = vec![
        table("`sharded 1`", third(0), KEY, SHARDED),
        table("`sharded ``2`` 表`", third(1), KEY, SHARDED),
        table("`select`", third(2), KEY, SHARDED),
        table("broadcast", [third(0), parse(GENERATED)].concat(), KEY, BROADCAST),
        table("single", third(1), KEY, "COMMENT 'a\\n) AUTO_INCREMENT=5'"),
        table("days", parse(GENERATED), ", PRIMARY KEY (id), KEY (day)", SHARDED),
        table("partitioned", parse(AMOUNT), KEY, &partitioned),
    ];
    if !without.contains(&Feature::Keyless) {
        tables.push(table("keyless", parse(AMOUNT), "", SHARDED));
    }
    if is_mariadb && !without.contains(&Feature::History) {
        let keys = format!("{KEY}, PERIOD FOR SYSTEM_TIME (since, `until`)");
        tables.push(table("versioned", parse(GENERATED), KEY, VERSIONED));
        tables.push(table(
            "periods",
            parse(&[AMOUNT, GENERATED, PERIOD].concat()),
            &keys,
            VERSIONED,
        ));
    }
    tables
}

impl Table {
    pub(super) fn is_versioned(&self) -> bool {
        self.options == VERSIONED
    }

    pub(super) fn create(&self) -> String {
        let Self { name, columns, keys, options, .. } = self;
        let columns = columns.iter().map(|it| format!("{} {}", it.name, it.definition));
        format!("CREATE TABLE {name} (id INT NOT NULL, {}{keys}) {options}", list(columns))
    }

    /// The query for everything that the table stores.
    pub(super) fn select(&self) -> String {
        let columns = list(self.columns.iter().map(|Column { name, definition, .. }| {
            let has_members = definition.starts_with("ENUM") || definition.starts_with("SET");
            if has_members { format!("{name}, CONCAT({name} + 0)") } else if definition == "JSON" {
    format!("{name}, CONCAT(JSON_TYPE(JSON_EXTRACT({name}, '$.at')), JSON_SEARCH({name}, 'all', '%0%'))")
} else { name.clone() }
        }));
        let period = if self.name == "versioned" { ", row_start, row_end" } else { "" };
        let history = if self.is_versioned() { " FOR SYSTEM_TIME ALL" } else { "" };
        format!("SELECT id, {columns}{period} FROM {}{history}", self.name)
    }

    /// Inserts every value, NULL and the default of each column, then changes and deletes rows of
    /// this and earlier rounds. Each write has its own time and time zone.
    pub(super) fn writes(&mut self, random: &mut Random, round: usize) -> Vec<String> {
        let name = self.name;
        let written: Vec<_> = self.columns.iter().filter(|it| !it.values.is_empty()).collect();
        let names = list(written.iter().map(|it| it.name.clone()));
        let mut writes = Vec::new();
        for _ in 0..=written.iter().map(|it| it.values.len()).max().unwrap_or(0) {
            let id = self.next_id;
            let values = list(written.iter().enumerate().map(|(at, Column { values, .. })| {
                values.get((id + at) % (values.len() + 1)).cloned().unwrap_or("NULL".into())
            }));
            writes.push(format!("INSERT INTO {name} (id, {names}) VALUES ({id}, {values})"));
            self.next_id += 1;
        }
        // Several rows, so that every shard is likely to apply its defaults.
        for _ in 0..4 {
            writes.push(format!("INSERT INTO {name} (id) VALUES ({})", self.next_id));
            self.next_id += 1;
        }
        for _ in 0..3 {
            let (column, id) = (random.pick(&written), random.below(self.next_id));
            let value = random.pick(&column.values);
            writes.push(format!("UPDATE {name} SET {} = {value} WHERE id = {id}", column.name));
        }
        if name == "days" {
            // Only the generated columns change, by the time zone.
            writes.extend((0..3).map(|id| format!("UPDATE days SET `at` = `at` WHERE id = {id}")));
        }
        // MariaDB's own replicas get other generated values than their primary for a versioned row
        // that is deleted in another time zone. The last row has no time.
        let any = random.below(self.next_id);
        let id = if self.is_versioned() { self.next_id - 1 } else { any };
        let timeless = if self.is_versioned() { " AND `at` IS NULL" } else { "" };
        writes.push(format!("DELETE FROM {name} WHERE id = {id}{timeless}"));
        let with_settings = |(at, write)| {
            let any = random.of(&TIME_ZONES);
            let zone = if self.writes_in_utc { "+00:00" } else { any };
            let mut settings = format!("SET time_zone = '{zone}'");
            if self.is_versioned() {
                settings += &format!(", timestamp = {}.25", 1_600_000_000 + round * 100 + at);
            }
            [settings, write]
        };
        let writes = writes.into_iter().enumerate().flat_map(with_settings);
        writes.chain(["SET timestamp = DEFAULT".to_owned()]).collect()
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
