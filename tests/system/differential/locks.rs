//! The lock oracle: a statement waits for another session's locks only if it would on one server,
//! apart from a few neighbouring rows. And a row that a statement has changed is locked.
//! INSERTs probe the gaps: one next to a row that is locked by a unique key, and one into a locked range.

use super::{
    answer::{self, Statement},
    pair::{Bench, Seen},
    small::{self, Case},
};
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::random::Random;

const ROWS: i64 = 3_000;
/// The distance in rows between the two statements, which exceeds any batch that is locked in
/// addition.
const DISTANCE: i64 = 150;
const LOCK_WAIT_TIMEOUT: u16 = 1205;

/// Whether `second` waits while the transaction of `first` is open, and whether `first` changed rows.
async fn waits(sessions: [&mut Conn; 2], first: &Case, second: &Case) -> Result<(bool, bool)> {
    let [one, other] = sessions;
    one.query_drop("BEGIN").await?;
    other.query_drop("BEGIN").await?;
    let held = answer::run(one, &Statement::text(first.sql.as_str())).await?;
    let tried = answer::run(other, &Statement::text(second.sql.as_str())).await?;
    other.query_drop("ROLLBACK").await?;
    one.query_drop("ROLLBACK").await?;
    let waited = tried.error.is_some_and(|error| error.code == LOCK_WAIT_TIMEOUT);
    Ok((waited, held.sets.iter().any(|set| set.affected > 0)))
}

fn locking(random: &mut Random, near: i64) -> Case {
    let cases = std::iter::repeat_with(|| small::case(random, near));
    cases.take(1_000).find(|case| case.locks).expect("half of the forms lock")
}

/// The place of a new row next to an existing one.
struct Gap {
    insert: Case,
    /// Locks the existing row by a unique key.
    neighbour: Case,
    /// Locks rows by a condition that the new row meets.
    range: Case,
}

fn gap(random: &mut Random, near: i64) -> Gap {
    let order = near - near % 3 + 1;
    let (table, row, neighbour, range) = match random.below(3) {
        0 => (
            "customers",
            format!("(id, email) VALUES (-{near}, 'c{near}@example.test.x')"),
            format!("email = 'c{near}@example.test'"),
            [format!("email = 'c{near}@example.test.x'"), format!("email LIKE 'c{near}@%'")],
        ),
        1 => (
            "products",
            format!("(sku, id) VALUES ('sku-é{near}!', {near})"),
            format!("sku = 'sku-é{near}'"),
            [format!("sku = 'sku-é{near}!'"), format!("id = {near}")],
        ),
        _ => (
            "items",
            format!("(order_id, n, product) VALUES ({order}, 3, {near})"),
            format!("order_id = {order} AND n = 2"),
            [format!("order_id = {order}"), format!("product BETWEEN {near} AND {near} + 1")],
        ),
    };
    let (verb, tail) = *random.pick(&[
        ("SELECT * FROM", " FOR UPDATE"),
        ("SELECT * FROM", " LOCK IN SHARE MODE"),
        ("DELETE FROM", ""),
    ]);
    let case = |form, sql| Case { sql, form, changes: None, locks: true };
    Gap {
        insert: case("INSERT into a gap", format!("INSERT INTO {table} {row}")),
        neighbour: case("locked neighbour", format!("{verb} {table} WHERE {neighbour}{tail}")),
        range: case("locked range", format!("{verb} {table} WHERE {}{tail}", random.pick(&range))),
    }
}

pub(crate) async fn run(bench: &Bench, seed: u64, count: u64) -> Result<Seen> {
    let (mut one, mut other) = (bench.pair().await?, bench.pair().await?);
    small::create(&mut one, ROWS).await?;
    other.both(&[&format!("USE of_{ROWS}"), "SET innodb_lock_wait_timeout = 0"]).await?;
    let (mut random, mut conflicts) = (Random::part(seed, 30), 0);
    for _ in 0..count {
        let near = random.between(1_000, 2_000);
        let far = near + DISTANCE * *random.pick(&[-1, 1]);
        let first = locking(&mut random, near);
        let second = if random.percent(30) {
            gap(&mut random, far).insert
        } else {
            locking(&mut random, far)
        };
        let (waited, changed) =
            waits([&mut one.sharded, &mut other.sharded], &first, &second).await?;
        one.seen.statements += 2;
        if waited
            && ![&first, &second].iter().any(|case| small::is_exempt("locks", case))
            && !waits([&mut one.plain, &mut other.plain], &first, &second).await?.0
        {
            let text = format!(
                "{}: {}\n  waits for {}: {}",
                second.form, second.sql, first.form, first.sql
            );
            one.seen.differences.push(text);
        }
        let Gap { insert, neighbour, range } = gap(&mut random, near);
        for held in [neighbour, range] {
            let (waited, _) = waits([&mut one.sharded, &mut other.sharded], &held, &insert).await?;
            let (expected, _) = waits([&mut one.plain, &mut other.plain], &held, &insert).await?;
            // A server may lock the gap before a secondary key's entry, which no statement needs.
            if waited != expected && (waited || held.form == "locked range") {
                let text = format!("{}\n  waits: {waited}, after {}", insert.sql, held.sql);
                one.seen.differences.push(text);
            }
        }
        if changed && !first.sql.contains("SKIP LOCKED") {
            conflicts += 1;
            if !waits([&mut one.sharded, &mut other.sharded], &first, &first).await?.0 {
                one.seen.differences.push(format!("{}\n  runs twice without waiting", first.sql));
            }
        }
    }
    ensure!(conflicts > count / 5, "only {conflicts} statements changed rows");
    other.close().await?;
    one.close().await
}
