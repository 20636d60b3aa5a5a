//! Random foreign keys, triggers and unique keys over random shardings. Every write must have the
//! same effect as on one server, and none may be rejected. Column `x` of each table has a type of the
//! hostile database, and the triggers and the writes have its SQL modes.
//!
//! `SHARDLINE_STATEMENTS` sets the number of writes. To study a failure, `SHARDLINE_FIRST_SCHEMA` skips
//! schemas, `SHARDLINE_COMPARE=1` compares after every write, and `SHARDLINE_SHOWN` prints more of them.

use super::pair::{Bench, Pair};
use crate::copies::hostile::{
    self,
    columns::{self, Column},
    compare::same_bytes,
};
use anyhow::{Context, Result, bail, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{
    random::{Random, number},
    server::is_mysql,
    sql,
};

const TABLES: usize = 4;
/// Writes per schema.
const WRITES: u64 = 250;
/// If a statement violates several constraints, which one is reported is unspecified.
const VIOLATIONS: [u16; 6] = [1048, 1062, 1451, 1452, 1644, 1761];
const ACTIONS: [&str; 5] = ["RESTRICT", "CASCADE", "CASCADE", "SET NULL", "NO ACTION"];
const WORDS: [&str; 8] = ["'ab'", "'AB'", "'abc'", "'abd'", "'x'", "'y '", "'é'", "NULL"];
/// The mode in which every default of the hostile database is valid.
const LENIENT: &str = "SET sql_mode = 'ALLOW_INVALID_DATES'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_keys_triggers_and_keys_behave_as_on_one_server() -> Result<()> {
    let (seed, count) = (number("SHARDLINE_SEED", 1), number("SHARDLINE_STATEMENTS", 1_000));
    let bench = Bench::start(3).await?;
    let texts = columns::texts(&mut bench.plain.connect().await?, &mut Random::new(seed)).await?;
    let mut succeeded = 0;
    for round in number("SHARDLINE_FIRST_SCHEMA", 0)..count.div_ceil(WRITES) {
        let mut run = Run { pair: bench.nth_pair(round).await?, log: Vec::new(), succeeded: 0 };
        let done = run.schema(&mut Random::part(seed, round), round, &texts).await;
        let shown = |statement: &&String| {
            !["CREATE", "ALTER", "SET"].iter().any(|it| statement.starts_with(it))
        };
        let old = run
            .log
            .iter()
            .filter(shown)
            .count()
            .saturating_sub(number("SHARDLINE_SHOWN", 6) as usize);
        let mut skipped = 0;
        run.log.retain(|statement| {
            !shown(&statement) || {
                skipped += 1;
                skipped > old
            }
        });
        done.with_context(|| format!("seed {seed}, schema {round}:\n{};", run.log.join(";\n")))?;
        succeeded += run.succeeded;
        run.pair.close().await?;
    }
    let count = count - number("SHARDLINE_FIRST_SCHEMA", 0) * WRITES;
    println!("{succeeded} of {count} writes changed rows");
    ensure!(succeeded * 6 > count, "only {succeeded} of {count} writes changed rows");
    Ok(())
}

struct Run {
    pair: Pair,
    log: Vec<String>,
    /// How many writes changed rows.
    succeeded: u64,
}

impl Run {
    async fn schema(&mut self, random: &mut Random, round: u64, texts: &[Column]) -> Result<()> {
        let database = format!("keys{round}");
        self.pair
            .both(&[&format!("CREATE DATABASE {database}"), &format!("USE {database}")])
            .await?;
        let types = columns::types(random, !is_mysql());
        let is_text = random.percent(15);
        let x = random.pick(if is_text { texts } else { &types });
        let (definitions, later) = schema(random, x);
        for statement in &definitions {
            self.define(statement).await?;
        }
        let every = number("SHARDLINE_COMPARE", 5);
        for step in 1..=WRITES {
            if step == WRITES / 3 {
                self.define("COMMIT").await?;
                self.define(LENIENT).await?;
                for statement in &later {
                    self.define(statement).await?;
                }
                self.define(&set_mode(random)).await?;
            }
            match random.below(40) {
                0 => self.define("BEGIN").await?,
                1 | 2 => self.define("COMMIT").await?,
                3 => self.define("ROLLBACK").await?,
                _ => {}
            }
            self.write(&write(random, x)).await?;
            if step % every == 0 {
                self.compare().await?;
            }
        }
        self.pair.both(&["COMMIT", &format!("DROP DATABASE {database}")]).await
    }

    async fn define(&mut self, statement: &str) -> Result<()> {
        self.log.push(statement.to_owned());
        self.pair.set(statement).await
    }

    async fn write(&mut self, statement: &str) -> Result<()> {
        self.log.push(statement.to_owned());
        let run =
            async |side: &mut Conn| side.query_drop(statement).await.map(|()| side.affected_rows());
        let code = |error: &mysql_async::Error| {
            sql::error_number(error).map(|code| if VIOLATIONS.contains(&code) { 0 } else { code })
        };
        match (run(&mut self.pair.plain).await, run(&mut self.pair.sharded).await) {
            // REPLACE counts 1 or 2 for an equal row, depending on the table's keys.
            (Ok(one), Ok(other)) if one == other || statement.starts_with("REPLACE") => {
                self.succeeded += u64::from(one > 0);
            }
            (Err(one), Err(other)) if code(&one).is_some() && code(&one) == code(&other) => {}
            (one, other) => bail!("one server: {one:?}; Shardline: {other:?}"),
        }
        Ok(())
    }

    async fn compare(&mut self) -> Result<()> {
        let tables = (0..TABLES).map(|table| format!("t{table}"));
        for table in tables.chain(["audit", "total"].map(str::to_owned)) {
            let columns = match &*table {
                "total" => "*",
                "audit" => "what, id, w, n",
                _ => "id, a, b, w, e, n, g",
            };
            let query = format!("SELECT {columns} FROM {table}");
            let mut plain = sql::rows(&mut self.pair.plain, &query).await?;
            let mut sharded = sql::rows(&mut self.pair.sharded, &query).await?;
            plain.sort();
            sharded.sort();
            let only = |these: &[Vec<String>], those: &[Vec<String>]| {
                these.iter().filter(|row| !those.contains(row)).cloned().collect::<Vec<_>>()
            };
            ensure!(
                plain == sharded,
                "{table}: {} rows on one server, only there {:?}; {} rows in Shardline, only there {:?}",
                plain.len(),
                only(&plain, &sharded),
                sharded.len(),
                only(&sharded, &plain)
            );
            if table != "total" {
                let query = format!("SELECT id, x FROM {table}");
                same_bytes(&mut self.pair.plain, &mut self.pair.sharded, &query).await?;
                self.pair.both(&["SET character_set_results = utf8mb4"]).await?;
            }
        }
        Ok(())
    }
}

fn set_mode(random: &mut Random) -> String {
    if random.percent(40) {
        return "SET sql_mode = DEFAULT".to_owned();
    }
    format!("SET sql_mode = '{}'", random.of(&hostile::sql_modes()))
}

fn sharding(random: &mut Random, keys: &[&str]) -> String {
    let key = random.of(keys);
    let is_number = ["id", "a", "b"].contains(&key);
    match random.below(10) {
        0 => "BROADCAST".to_owned(),
        1 => format!("SINGLE ON s{}", 1 + random.below(3)),
        2 if is_number => format!(
            "SHARD BY RANGE ({key}) (VALUES LESS THAN (4) ON s2, VALUES LESS THAN (MAXVALUE) ON s3)"
        ),
        3 if is_number => {
            format!("SHARD BY LIST ({key}) (VALUES IN (1, 2, 7) ON s1, DEFAULT ON s2)")
        }
        _ => format!("SHARD BY HASH ({key})"),
    }
}

/// Returns the statements that create a schema, and those that shard more of it once it has rows.
fn schema(random: &mut Random, x: &Column) -> (Vec<String>, Vec<String>) {
    let mut now = vec!["SET foreign_key_checks = 0".to_owned(), LENIENT.to_owned()];
    let (mut later, mut triggers, mut by_id) = (Vec::new(), Vec::new(), None);
    let mut create =
        |random: &mut Random, name: &str, definition: &str, clause: String| match random.below(5) {
            0 => {
                now.push(format!("CREATE TABLE {name} ({definition})"));
                later.push(format!("ALTER TABLE {name} /*!999999 {clause} */"));
            }
            1 => now.push(format!("CREATE TABLE {name} ({definition})")),
            _ => now.push(format!("CREATE TABLE {name} ({definition}) /*!999999 {clause} */")),
        };
    for table in 0..TABLES {
        let id = random.of(&["id INT PRIMARY KEY", "id INT AUTO_INCREMENT PRIMARY KEY"]);
        let mut definition = format!(
            "{id}, a INT, b INT, w VARCHAR(9) COLLATE utf8mb4_general_ci, e ENUM('p', 'Q', 'r') DEFAULT 'p', \
             n INT NOT NULL DEFAULT 0, g INT AS (n MOD 7) STORED, x {}",
            x.definition
        );
        definition += random.of(&[
            "",
            "",
            "",
            ", UNIQUE (w)",
            ", UNIQUE (w(2), n)",
            ", UNIQUE (e, w DESC)",
            ", UNIQUE (g, w)",
        ]);
        for column in ["a", "b"].into_iter().filter(|_| random.percent(55)).collect::<Vec<_>>() {
            let parent = if random.percent(80) && table > 0 {
                random.below(table)
            } else {
                random.below(TABLES)
            };
            let (delete, update) = (random.of(&ACTIONS), random.of(&ACTIONS));
            definition += &format!(
                ", FOREIGN KEY ({column}) REFERENCES t{parent} (id) ON DELETE {delete} ON UPDATE {update}"
            );
        }
        let mut clause = sharding(random, &["id", "id", "id", "a", "a", "b", "w", "e", "g"]);
        match by_id {
            Some(other) if clause == "SHARD BY HASH (a)" => {
                clause += &format!(" COLOCATE (t{other})")
            }
            _ => {}
        }
        let is_by_id = clause == "SHARD BY HASH (id)" && by_id.is_none();
        match is_by_id {
            true => {
                by_id = Some(table);
                triggers
                    .push(format!("CREATE TABLE t{table} ({definition}) /*!999999 {clause} */"));
                triggers.rotate_right(1);
            }
            false => create(random, &format!("t{table}"), &definition, clause),
        }
        for number in 0..random.below(3) {
            triggers.push(set_mode(random));
            triggers.push(format!("CREATE TRIGGER t{table}_{number} {}", trigger(random, table)));
        }
    }
    let mut clause = sharding(random, &["id", "w"]);
    if let Some(other) = by_id.filter(|_| clause == "SHARD BY HASH (id)") {
        clause += &format!(" COLOCATE (t{other})");
    }
    let audit = format!("what CHAR(3) NOT NULL, id INT, w VARCHAR(9), n INT, x {}", x.definition);
    create(random, "audit", &audit, clause);
    let clause = sharding(random, &["id"]);
    create(random, "total", "id INT PRIMARY KEY, n INT NOT NULL", clause);
    now.extend(triggers);
    now.extend(["SET foreign_key_checks = 1".to_owned(), set_mode(random)]);
    (now, later)
}

fn trigger(random: &mut Random, table: usize) -> String {
    let (event, row) =
        *random.pick(&[("INSERT", "NEW"), ("UPDATE", "NEW"), ("UPDATE", "OLD"), ("DELETE", "OLD")]);
    let timing = random.of(&["BEFORE", "AFTER"]);
    let body = match random.below(if timing == "BEFORE" && event != "DELETE" { 8 } else { 4 }) {
        0 | 1 => format!(
            "INSERT INTO audit (what, id, w, n, x) VALUES ('{}{table}', {row}.id, {row}.w, {row}.n, {row}.x)",
            &event[..1]
        ),
        2 => format!(
            "INSERT INTO total VALUES ({row}.id MOD 4, {row}.n) ON DUPLICATE KEY UPDATE n = n + 1"
        ),
        3 => format!("IF {row}.n = 13 THEN SIGNAL SQLSTATE '45000'; END IF"),
        4 => "SET NEW.n = (NEW.n + (SELECT COUNT(*) FROM total)) MOD 20".to_owned(),
        5 => "SET NEW.w = UPPER(NEW.w), NEW.n = NEW.n + 1".to_owned(),
        6 if event == "UPDATE" => "SET NEW.x = OLD.x".to_owned(),
        _ => "IF NEW.a > 9 THEN SET NEW.a = NULL; END IF".to_owned(),
    };
    format!("{timing} {event} ON t{table} FOR EACH ROW {body}")
}

fn write(random: &mut Random, x: &Column) -> String {
    let (table, other) = (random.below(TABLES), random.below(TABLES));
    let id = |random: &mut Random| random.between(1, 12);
    let parent = |random: &mut Random| match random.below(10) {
        0..=3 => "NULL".to_owned(),
        4 => format!("{} + 1", id(random)),
        _ => id(random).to_string(),
    };
    let value = |random: &mut Random| match random.below(10) {
        0 => "NULL",
        1 => "DEFAULT",
        _ => random.pick(&x.values),
    };
    let row = |random: &mut Random| {
        let (word, kind) =
            (random.of(&WORDS), random.of(&["'p'", "'Q'", "'q'", "3", "NULL", "DEFAULT"]));
        format!(
            "({}, {}, {}, {word}, {kind}, {}, {})",
            id(random),
            parent(random),
            parent(random),
            random.below(15),
            value(random)
        )
    };
    let count = if random.percent(70) { 1 } else { 3 };
    let rows: Vec<String> = (0..count).map(|_| row(random)).collect();
    let into = format!("INTO t{table} (id, a, b, w, e, n, x)");
    let values = format!("{into} VALUES {}", rows.join(", "));
    let assignment = |random: &mut Random| match random.below(9) {
        0 => format!("id = {}", id(random)),
        1 => "id = id + 1".to_owned(),
        2 => format!("a = {}", parent(random)),
        3 => format!("b = {}, n = n + 1", parent(random)),
        4 => format!("w = {}", random.of(&WORDS)),
        5 => "n = n + 1, a = n".to_owned(),
        6 => format!("e = {}", random.of(&["'r'", "'Q'", "NULL"])),
        7 => format!("x = {}", value(random)),
        _ => format!("n = {}", random.below(15)),
    };
    let condition = match random.below(6) {
        0 => format!("id > {} ORDER BY id", id(random)),
        1 => format!("id < {} ORDER BY id DESC LIMIT 2", id(random)),
        2 => format!("e = 'Q' AND n < {} ORDER BY id", id(random)),
        _ => format!("id = {}", id(random)),
    };
    // MariaDB counts an unchanged row as affected if NULL replaces NULL in a column with a default.
    let upserted_x =
        if x.definition.contains("DEFAULT") { "x = VALUES(x), n = n + 1" } else { "x = VALUES(x)" };
    match random.below(20) {
        0..=4 => format!("INSERT {values}"),
        5..=7 => format!("INSERT IGNORE {values}"),
        8 => format!("REPLACE {values}"),
        9 | 10 => format!(
            "INSERT {values} ON DUPLICATE KEY UPDATE {}",
            random.of(&["n = n + VALUES(n)", "a = VALUES(a)", "w = VALUES(w)", upserted_x])
        ),
        11 if other != table => format!(
            "INSERT IGNORE {into} SELECT id, b, NULL, w, e, n, x FROM t{other} ORDER BY id LIMIT 3"
        ),
        12 if other != table => {
            format!(
                "UPDATE t{table} u JOIN t{other} y ON y.id = u.id SET u.b = y.id, u.n = y.n, u.x = y.x WHERE u.id = {}",
                id(random)
            )
        }
        11..=15 => format!("UPDATE t{table} SET {} WHERE {condition}", assignment(random)),
        16 => format!("UPDATE IGNORE t{table} SET {} WHERE {condition}", assignment(random)),
        17 => format!("DELETE IGNORE FROM t{table} WHERE {condition}"),
        _ => format!("DELETE FROM t{table} WHERE {condition}"),
    }
}
