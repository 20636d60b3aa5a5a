//! Tests online imports from real servers, with the `shardline import` command.

mod accounts;
mod both_sides;
mod cascades;
mod last_copy;
mod legacy_objects;
mod life;
mod name_resolution;
mod obstacles;
mod online_alter;
mod pass_through;
mod privileges;
mod related_tables;
mod resumption;
mod schema_changes;
mod sources;
mod standby_reads;
mod stored_objects;
mod switch_races;

use anyhow::Result;
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source, checker},
    sql,
};

/// Starts a cluster with rules for the database `shop`.
pub(crate) async fn cluster(shards: u32) -> Result<(UpCluster, ImportCommand)> {
    let yaml = format!(
        "apiVersion: shardline/v1\nshards: {shards}\nsettings: {{local_infile: true}}\ndatabases:\n  shop:\n    create: false\n    tables:\n\
         {}      every_type: {{shard_by: hash(name)}}\n      country: {{broadcast: true}}\n      \
         big*: {{shard_by: hash(id)}}\n",
        checker::RULES
    );
    let cluster = UpCluster::start(&["--compute", "0"], Some(&yaml)).await?;
    let command = ImportCommand::of(&cluster);
    Ok((cluster, command))
}

/// Rows with awkward values, whose key starts with `prefix`.
fn every_type_rows(prefix: &str) -> String {
    format!(
        "INSERT INTO shop.every_type (name, part, l, u, d, f, b, bin, big, e, s, y, dt, ts, t, j, g) VALUES \
         ('{prefix}it''s \\\\ é😀', 1, 'é', 18446744073709551615, -1.50, 0.1, b'101', x'00ff', \
         REPEAT(x'0027', 3000), 'b', 'x,z', 2001, '0000-00-00', '2026-03-29 01:30:00.123', '-838:00:00', \
         '{{\"a\": [1, \"é\"]}}', POINT(1, 2)), \
         ('{prefix}', 2, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)"
    )
}

/// Creates the database `shop` on a source, with one object of each kind.
async fn fill(source: &Source) -> Result<()> {
    let mut own = source.server.connect().await?;
    let statements = [
        "SET sql_mode = '', time_zone = '+00:00'",
        "SET GLOBAL event_scheduler = ON",
        "CREATE DATABASE shop",
        "USE shop",
        "CREATE USER owner IDENTIFIED BY 'x' ACCOUNT LOCK",
        "GRANT ALL ON shop.* TO owner",
        "CREATE USER app IDENTIFIED BY 'app secret'",
        "GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON shop.* TO app",
        "CREATE TABLE every_type (name VARCHAR(20) CHARSET utf8mb4, part TINYINT, twice INT AS (part * 2), \
         l VARCHAR(9) CHARSET latin1, u BIGINT UNSIGNED, d DECIMAL(9,2), f FLOAT, b BIT(9), bin BINARY(4), \
         big BLOB, e ENUM('a','b'), s SET('x','y','z'), y YEAR, dt DATETIME, ts TIMESTAMP(3) NULL, t TIME, \
         j JSON, g POINT, PRIMARY KEY (name, part))",
        &every_type_rows("copied"),
        "CREATE TABLE country (code CHAR(2) NOT NULL UNIQUE, name TEXT)",
        "INSERT INTO country VALUES ('de', 'Deutschland'), ('cn', 'China')",
        "CREATE TABLE ticket (id INT AUTO_INCREMENT PRIMARY KEY, v INT) AUTO_INCREMENT = 500",
        "CREATE TABLE big (id INT PRIMARY KEY, v VARCHAR(40))",
        "INSERT INTO big WITH RECURSIVE n AS (SELECT 1 i UNION ALL SELECT i + 1 FROM n WHERE i < 900) \
         SELECT i, CONCAT('row ', i) FROM n",
        "CREATE DEFINER = owner FUNCTION doubled(x INT) RETURNS INT DETERMINISTIC RETURN x * 2",
        "CREATE DEFINER = owner VIEW z_some AS SELECT id, doubled(id) AS twice FROM big WHERE id < 5",
        "CREATE DEFINER = owner VIEW a_fewer AS SELECT * FROM z_some WHERE id < 3",
        "CREATE DEFINER = owner PROCEDURE take_ticket(OUT id INT) \
         BEGIN INSERT INTO ticket (v) VALUES (1); SET id = LAST_INSERT_ID(); END",
        "SET NAMES latin1 COLLATE latin1_bin",
        "CREATE DEFINER = owner EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM ticket",
        "SET NAMES utf8mb4",
    ];
    sql::run(&mut own, &statements).await?;
    checker::create_tables(&mut own).await
}
