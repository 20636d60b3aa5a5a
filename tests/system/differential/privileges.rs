//! Random accounts by host, grants down to columns, and statements: whatever one server denies, Shardline denies.

use crate::differential::pair::Bench;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{random::Random, sql, up::client_options};
use std::collections::{BTreeMap, BTreeSet};

const USERS: [&str; 3] = ["u0", "u1", "u2"];
/// The hosts of each user's two accounts. The tests connect from 127.0.0.1, which the first matches.
const HOSTS: [[&str; 2]; 3] =
    [["%", "10.%"], ["127.0.0.%", "10.0.0.1"], ["127.0.0.0/255.255.255.0", "127.0.1.%"]];
const ON_COLUMNS: [&str; 6] =
    ["SELECT (id)", "SELECT (v)", "INSERT (id)", "INSERT (v)", "UPDATE (id)", "UPDATE (v)"];
const DATABASES: [&str; 2] = ["a", "b"];
const TABLES: [(&str, &str); 3] =
    [("h", "SHARD BY HASH (id)"), ("c", "BROADCAST"), ("s", "SINGLE")];
const ON_TABLES: [&str; 13] = [
    "SELECT",
    "SELECT",
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "CREATE",
    "DROP",
    "ALTER",
    "INDEX",
    "CREATE VIEW",
    "SHOW VIEW",
    "TRIGGER",
];
const ON_DATABASES: [&str; 6] = [
    "EXECUTE",
    "EXECUTE",
    "CREATE ROUTINE",
    "ALTER ROUTINE",
    "LOCK TABLES",
    "CREATE TEMPORARY TABLES",
];
const GLOBAL: [&str; 3] = ["FILE", "PROCESS", "RELOAD"];
/// The errors with which a server denies access.
const DENIED: [u16; 9] = [1044, 1045, 1142, 1143, 1227, 1345, 1356, 1370, 1449];
/// Number of statements between changes of the grants.
const ROUND: usize = 100;

// In the templates, $T is a table or view, $B a base table, $D a database, $E an expression, $Q a
// query, $U a DEFINER clause and $S an SQL SECURITY clause.

const EXPRESSIONS: [&str; 12] = [
    "1",
    "1",
    "2",
    "3",
    "$D.f()",
    "`$D`.`F` ()",
    "(SELECT MAX(v) FROM $T)",
    "EXISTS ($Q)",
    "1 IN (SELECT id FROM $T)",
    "(SELECT COUNT(*) FROM mysql.user)",
    "COALESCE($E, $E)",
    "/*!50000 $D.f() + */ 1",
];
const QUERIES: [&str; 11] = [
    "SELECT id, v FROM $T",
    "SELECT id, 1 AS v FROM $B",
    "SELECT id, 1 AS v FROM $B ORDER BY v + 0",
    "SELECT 1 AS id, COUNT(*) AS v FROM $B NATURAL JOIN $B y",
    "SELECT id, v FROM $T WHERE id = 1",
    "SELECT id, v FROM $T WHERE v <= $E",
    "SELECT x.id, y.v FROM $T x JOIN $T y USING (id)",
    "SELECT id, v FROM ($Q) AS h",
    "SELECT id, v FROM $T UNION SELECT id, v FROM $T",
    "WITH s AS ($Q) SELECT id, v FROM s",
    "SELECT id, $E AS v FROM $T",
];
/// Statements that change no definition. Writes are rolled back.
const STATEMENTS: [&str; 40] = [
    "$Q",
    "$Q",
    "$Q",
    "$Q",
    "SELECT $E",
    "SET @x = $E",
    "DO $E",
    "EXPLAIN $Q",
    "SELECT * FROM $T FOR UPDATE",
    "EXECUTE IMMEDIATE '$Q'",
    "BEGIN NOT ATOMIC IF $E THEN $Q; END IF; END",
    "SET STATEMENT max_statement_time = 60 FOR $Q",
    "CALL $D.p()",
    "CALL $D.p()",
    "INSERT INTO $T (id, v) VALUES (7, $E), (8, 1)",
    "INSERT INTO $T (id, v) VALUES (1, 1) ON DUPLICATE KEY UPDATE v = $E",
    "INSERT INTO $T (id, v) VALUES (1, 1) ON DUPLICATE KEY UPDATE v = v + 1",
    "INSERT INTO $T (id, v) VALUES (9, 1) RETURNING v",
    "INSERT IGNORE INTO $T (id, v) $Q",
    "REPLACE INTO $T (id, v) VALUES (1, $E)",
    "UPDATE $T SET v = $E",
    "UPDATE $T SET v = v + 1",
    "UPDATE $T SET v = 1 WHERE id = 1",
    "UPDATE $T SET v = 1 ORDER BY id LIMIT 1",
    "UPDATE $T x JOIN $T y USING (id) SET x.v = y.v",
    "UPDATE $T x, $T y SET y.v = 1",
    "DELETE FROM $T",
    "DELETE FROM $T WHERE id = $E",
    "DELETE FROM $T RETURNING v",
    "DELETE x FROM $T x JOIN $T y USING (id)",
    "EXPLAIN UPDATE $T SET v = $E",
    "SHOW CREATE TABLE $T",
    "SHOW CREATE VIEW $D.w",
    "SHOW COLUMNS FROM $T",
    "SHOW INDEX FROM $B",
    "SHOW TABLES FROM $D WHERE $D.f() + (SELECT MAX(v) FROM $B)",
    "CHECKSUM TABLE $B",
    "ANALYZE TABLE $B",
    "LOCK TABLES $T READ, $T x WRITE",
    "CREATE OR REPLACE TEMPORARY TABLE $D.tmp $Q",
];
/// Statements that change a definition. They run on the plain server only after Shardline has
/// accepted them, so that both keep the same schema.
const DEFINITIONS: [&str; 14] = [
    "CREATE OR REPLACE $U $S VIEW $D.w AS SELECT id, v FROM $B",
    "CREATE OR REPLACE $U $S VIEW $D.w AS SELECT id, v FROM $B WHERE v <= (SELECT MAX(v) FROM $B)",
    "CREATE OR REPLACE $U $S VIEW $D.ww AS SELECT id, v FROM $D.w",
    "CREATE OR REPLACE $U $S VIEW $D.ww AS SELECT id, $D.f() AS v FROM $B",
    "ALTER $U $S VIEW $D.w AS SELECT id, v FROM $B",
    "CREATE OR REPLACE $U FUNCTION $D.f() RETURNS INT READS SQL DATA $S RETURN (SELECT MAX(v) FROM $B)",
    "CREATE OR REPLACE $U PROCEDURE $D.p() $S SELECT id FROM $T",
    "CREATE OR REPLACE $U PROCEDURE $D.p() $S UPDATE $T SET v = $E WHERE id = 1",
    "CREATE OR REPLACE TABLE $D.n LIKE $B",
    "CREATE TABLE IF NOT EXISTS $D.n (id INT)",
    "DROP TABLE IF EXISTS $D.n",
    "ALTER TABLE $B COMMENT 'c'",
    "CREATE OR REPLACE INDEX i ON $B (v)",
    "CREATE TABLE IF NOT EXISTS $D.n SELECT id, v FROM $B",
];

fn fill(random: &mut Random, template: &str, depth: usize) -> String {
    let mut parts = template.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (hole, rest) = part.split_at(1);
        let chosen = match hole {
            "T" => random.of(&["$B", "$B", "$D.w", "$D.ww"]),
            "B" => random.of(&["$D.h", "$D.c", "$D.s"]),
            "D" => random.of(&DATABASES),
            "E" if depth > 2 => "1",
            "Q" if depth > 2 => QUERIES[0],
            "E" => random.of(&EXPRESSIONS),
            "Q" => random.of(&QUERIES),
            "U" => random.of(&[
                "",
                "",
                "DEFINER = u0",
                "DEFINER = u1@'127.0.0.%'",
                "DEFINER = u1@'10.0.0.1'",
            ]),
            _ => random.of(&["", "SQL SECURITY DEFINER", "SQL SECURITY INVOKER"]),
        };
        text += &(fill(random, chosen, depth + 1) + rest);
    }
    text
}

/// The same account on both sides.
struct Client {
    plain: Conn,
    sharded: Conn,
}

impl Client {
    async fn connect(bench: &Bench, user: &str) -> Result<Self> {
        let connect = |port| sql::connect(client_options(port).user(Some(user)).pass(Some("p")));
        let (plain, sharded) = (bench.plain.port(), bench.cluster.proxies[0].port());
        Ok(Self { plain: connect(plain).await?, sharded: connect(sharded).await? })
    }

    async fn both(&mut self, statement: &str) -> Result<()> {
        sql::run(&mut self.plain, &[statement]).await?;
        sql::run(&mut self.sharded, &[statement]).await
    }

    /// Returns the plain server's error and Shardline's; 0 is success.
    async fn define(&mut self, statement: &str) -> Result<(Option<u16>, u16)> {
        let ours = outcome(&mut self.sharded, statement).await?;
        match ours {
            0 => Ok((Some(outcome(&mut self.plain, statement).await?), 0)),
            _ => Ok((None, ours)),
        }
    }

    async fn attempt(&mut self, statement: &str) -> Result<(Option<u16>, u16)> {
        self.both("BEGIN").await?;
        let (theirs, ours) = tokio::join!(
            outcome(&mut self.plain, statement),
            outcome(&mut self.sharded, statement)
        );
        let (theirs, ours) = (theirs.context("on the plain server")?, ours?);
        let after = || format!("after {statement}, which gave {ours}");
        self.both("ROLLBACK").await.with_context(after)?;
        if statement.starts_with("LOCK") {
            self.both("UNLOCK TABLES").await?;
        }
        Ok((Some(theirs), ours))
    }
}

async fn outcome(client: &mut Conn, statement: &str) -> Result<u16> {
    match client.query_drop(statement).await {
        Ok(()) => Ok(0),
        Err(error) => sql::error_number(&error).with_context(|| format!("{statement}: {error}")),
    }
}

fn accounts() -> Vec<String> {
    let of_user = |(user, hosts): (&str, [&str; 2])| hosts.map(|host| format!("{user}@'{host}'"));
    USERS.into_iter().zip(HOSTS).flat_map(of_user).collect()
}

async fn set_up(bench: &Bench) -> Result<Client> {
    let mut pair = bench.pair().await?;
    // Shardline grants nothing to a routine's creator.
    sql::run(&mut pair.plain, &["SET GLOBAL automatic_sp_privileges = OFF"]).await?;
    for account in accounts().iter().map(String::as_str).chain(["dba@'%'"]) {
        pair.both(&[&format!("CREATE USER {account} IDENTIFIED BY 'p'")]).await?;
    }
    pair.both(&["GRANT ALL PRIVILEGES ON *.* TO dba@'%' WITH GRANT OPTION"]).await?;
    let mut dba = Client::connect(bench, "dba").await?;
    for database in DATABASES {
        dba.both(&format!("CREATE DATABASE {database}")).await?;
        for (table, clause) in TABLES {
            let columns = format!("(id INT PRIMARY KEY, v INT) /*!999999 {clause} */");
            dba.both(&format!("CREATE TABLE {database}.{table} {columns}")).await?;
            dba.both(&format!("INSERT INTO {database}.{table} VALUES (1, 1), (2, 1), (3, 1)"))
                .await?;
        }
        for statement in [
            "CREATE VIEW D.w AS SELECT id, v FROM D.h",
            "CREATE VIEW D.ww AS SELECT id, v FROM D.w",
            "CREATE FUNCTION D.f() RETURNS INT DETERMINISTIC RETURN 1",
            "CREATE PROCEDURE D.p() SELECT id FROM D.h",
        ] {
            dba.both(&statement.replace("D.", &format!("{database}."))).await?;
        }
    }
    Ok(dba)
}

/// Grants or revokes some privileges, so that about half of all stay granted.
async fn change_grants(
    dba: &mut Client,
    random: &mut Random,
    granted: &mut BTreeSet<(String, String)>,
) -> Result<()> {
    for _ in 0..if granted.is_empty() { 200 } else { 25 } {
        let (privilege, scope) = match random.below(26) {
            0 => (random.of(&GLOBAL), "*.*"),
            1..=5 => (random.of(&ON_DATABASES), "$D.*"),
            6..=12 => (random.of(&ON_TABLES), "$D.*"),
            13..=19 => (random.of(&ON_TABLES), "$T"),
            _ => (random.of(&ON_COLUMNS), "$B"),
        };
        let account = 2 * random.below(USERS.len()) + usize::from(random.percent(25));
        let grant =
            (format!("{privilege} ON {}", fill(random, scope, 0)), accounts().swap_remove(account));
        let (what, user) = &grant;
        if granted.remove(&grant) {
            dba.both(&format!("REVOKE {what} FROM {user}")).await?;
            // Revoking a privilege on a table also revokes it on the columns.
            if let Some(table) =
                what.strip_prefix(&format!("{privilege} ON ")).filter(|_| !privilege.contains('('))
            {
                let is_column =
                    |it: &str| it.starts_with(&format!("{privilege} (")) && it.ends_with(table);
                granted.retain(|(other, of)| of != user || !is_column(other));
            }
        } else {
            dba.both(&format!("GRANT {what} TO {user}")).await?;
            granted.insert(grant);
        }
    }
    Ok(())
}

/// Runs `count` statements, and fails if Shardline runs one that the plain server denies.
pub(crate) async fn run(bench: &Bench, seed: u64, count: usize) -> Result<()> {
    let (mut dba, mut granted) = (set_up(bench).await?, BTreeSet::new());
    let (mut allowed, mut denied, mut holes) = (0, 0, Vec::new());
    let mut stricter: BTreeMap<&str, (usize, String)> = BTreeMap::new();
    for round in 0..count.div_ceil(ROUND) {
        let mut random = Random::part(seed, 3_000_000 + round as u64);
        change_grants(&mut dba, &mut random, &mut granted).await?;
        let template = random.of(&DEFINITIONS[..8]);
        let definition = fill(&mut random, template, 0);
        let (theirs, _) = dba.define(&definition).await?;
        if theirs.is_some_and(|error| error != 0) {
            holes.push(format!("round {round}, dba: {definition}: {theirs:?}, got 0"));
        }
        // A server reads global privileges when a session begins.
        let mut clients = Vec::new();
        for user in USERS {
            clients.push(Client::connect(bench, user).await?);
        }
        for _ in 0..ROUND {
            let (user, defines) = (random.below(USERS.len()), random.percent(6));
            let template = if defines { random.of(&DEFINITIONS) } else { random.of(&STATEMENTS) };
            let statement = fill(&mut random, template, 0);
            let (theirs, ours) = match defines {
                true => clients[user].define(&statement).await?,
                false => clients[user].attempt(&statement).await?,
            };
            let shown = format!("round {round}, u{user}: {statement}: {theirs:?}, got {ours}");
            match (theirs, ours) {
                (Some(0), 0) => allowed += 1,
                (Some(error), 0) if defines || DENIED.contains(&error) => holes.push(shown),
                (Some(error), _) if DENIED.contains(&error) => denied += 1,
                (Some(0), error) if DENIED.contains(&error) => {
                    stricter.entry(template).or_insert((0, shown)).0 += 1;
                }
                _ => {}
            }
        }
        if holes.len() > 30 {
            break;
        }
    }
    stricter.values().for_each(|(count, one)| eprintln!("STRICTER {count} times, such as {one}"));
    let stricter: usize = stricter.values().map(|(count, _)| count).sum();
    eprintln!(
        "seed {seed}: both allow {allowed}, both deny {denied}, only Shardline denies {stricter}"
    );
    ensure!(holes.is_empty(), "one server denies these:\n{}", holes.join("\n"));
    ensure!(allowed * 10 > count && denied * 10 > count, "the generator is one-sided");
    // Most of these reach a table through a view or a function, where column privileges do not count.
    ensure!(stricter * 5 < allowed, "Shardline denies too much");
    Ok(())
}
