//! The lock oracle: a statement waits for another session's locks only if it would on one server,
//! apart from a few neighbouring rows. And a row that a statement has changed is locked.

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

pub(crate) async fn run(bench: &Bench, seed: u64, count: u64) -> Result<Seen> {
    let (mut one, mut other) = (bench.pair().await?, bench.pair().await?);
    small::create(&mut one, ROWS).await?;
    other.both(&[&format!("USE of_{ROWS}"), "SET innodb_lock_wait_timeout = 0"]).await?;
    let (mut random, mut conflicts) = (Random::part(seed, 30), 0);
    for _ in 0..count {
        let near = random.between(1_000, 2_000);
        let far = near + DISTANCE * *random.pick(&[-1, 1]);
        let (first, second) = (locking(&mut random, near), locking(&mut random, far));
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
