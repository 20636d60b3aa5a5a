//! Summarizes what a database contains, as a client sees it, so that two can be compared.

use anyhow::Result;
use mysql_async::{Conn, Row, prelude::Queryable};
use shardline_model::sql::quote_identifier;
use shardline_tests::sql;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// A description of each table's rows and of each key, by its name.
pub(crate) struct Contents(BTreeMap<String, String>);

impl Contents {
    /// Reads the connection's database. A failed read becomes that table's description.
    pub(crate) async fn read(connection: &mut Conn) -> Result<Self> {
        sql::run(connection, &["SET NAMES utf8mb4, time_zone = '+00:00'"]).await?;
        let mut parts: BTreeMap<String, String> = BTreeMap::new();
        for table in sql::rows(connection, "SHOW TABLES").await?.concat() {
            let rows = describe_rows(connection, &quote_identifier(&table)).await;
            parts.insert(
                format!("table {table}"),
                rows.unwrap_or_else(|error| format!("{error:#}")),
            );
        }
        let keys = "SELECT TABLE_NAME, CONSTRAINT_NAME, COLUMN_NAME, REFERENCED_TABLE_NAME, \
             REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE \
             WHERE TABLE_SCHEMA = DATABASE() ORDER BY REFERENCED_TABLE_NAME, ORDINAL_POSITION";
        for row in sql::rows(connection, keys).await? {
            let part = parts.entry(format!("key {}.{}", row[0], row[1])).or_default();
            *part += &format!("({})", row[2..].join(" ").trim_end_matches(" NULL"));
        }
        Ok(Self(parts))
    }

    /// Describes where `self` differs from what one server has.
    pub(crate) fn differences(&self, expected: &Self) -> Vec<String> {
        let names: BTreeSet<&String> = self.0.keys().chain(expected.0.keys()).collect();
        let difference = |name: &String| {
            let [found, expected] =
                [self, expected].map(|it| it.0.get(name).map_or("absent", |it| it));
            (found != expected).then(|| format!("{name}: {found}; on one server: {expected}"))
        };
        names.into_iter().filter_map(difference).collect()
    }
}

/// Returns the server's checksum, and one of the rows as they arrive, in whatever order.
async fn describe_rows(connection: &mut Conn, table: &str) -> Result<String> {
    let rows: Vec<Row> = connection.query(format!("SELECT * FROM {table}")).await?;
    let count = rows.len();
    let hash = |row: Row| {
        let values: Vec<String> = row.unwrap().iter().map(|value| value.as_sql(false)).collect();
        xxh3_64(values.join(",").as_bytes())
    };
    let sum = rows.into_iter().map(hash).fold(0, u64::wrapping_add);
    let checksum = sql::rows(connection, &format!("CHECKSUM TABLE {table}")).await?.concat();
    Ok(format!("{count} rows with hash {sum:016x} and checksum {}", checksum[1]))
}
