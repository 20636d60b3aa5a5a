//! The cost oracle: where one server's work does not grow with its tables, neither may that of the
//! shards. Work is the rows read and written, from the servers' status counters.

use super::{
    answer::{self, Statement},
    pair::{Bench, Pair, Seen},
    small::{self, Case},
};
use anyhow::Result;
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{random::Random, sql};

/// The table sizes. The last one only confirms a growth: at the second, a shard may still prefer a
/// table scan to 150 index lookups.
const ROWS: [i64; 3] = [300, 3_000, 30_000];
/// The growth in rows that counts. A scan of one table adds several times as much.
const GROWTH_MIN: u64 = 1_000;

async fn work(servers: &mut [Conn]) -> Result<u64> {
    const COUNTERS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Handler_read_key', \
        'Handler_read_next', 'Handler_read_prev', 'Handler_read_rnd_next', 'Handler_write')";
    let mut sum = 0;
    for server in servers {
        sum +=
            server.query::<(String, u64), _>(COUNTERS).await?.iter().map(|row| row.1).sum::<u64>();
    }
    Ok(sum)
}

/// Runs a case on one side and undoes it. Returns the servers' work.
async fn measured(client: &mut Conn, servers: &mut [Conn], case: &Case) -> Result<u64> {
    if case.locks {
        client.query_drop("BEGIN").await?;
    }
    let before = work(servers).await?;
    answer::run(client, &Statement::text(case.sql.as_str())).await?;
    let after = work(servers).await?;
    client.query_drop("ROLLBACK").await?;
    Ok(after - before)
}

/// Returns how much more work the shards do for a case in the second database than in the first.
async fn growth([small, large]: [&mut Pair; 2], shards: &mut [Conn], case: &Case) -> Result<u64> {
    let mut growth = u64::MAX;
    // Background tasks read rows too, but not during every attempt.
    for _ in 0..3 {
        if growth >= GROWTH_MIN {
            let few = measured(&mut small.sharded, shards, case).await?;
            growth = measured(&mut large.sharded, shards, case).await?.saturating_sub(few);
        }
    }
    Ok(growth)
}

/// Compares the two sides' responses, and the changed table.
async fn compare(pair: &mut Pair, case: &Case) -> Result<()> {
    pair.both(&["BEGIN"]).await?;
    let statement = |sql: &str| Statement { strict: false, origins: false, ..Statement::text(sql) };
    // Equal strings may represent a group or a join key.
    pair.check(case.form, &Statement { representative: vec![0], ..statement(&case.sql) }).await?;
    if let Some(table) = case.changes {
        let label = format!("after {}", case.sql);
        pair.check(&label, &statement(&format!("SELECT * FROM {table}"))).await?;
    }
    pair.both(&["ROLLBACK"]).await
}

pub(crate) async fn run(bench: &Bench, seed: u64, count: u64) -> Result<Seen> {
    let (mut small, mut large) = (bench.pair().await?, bench.pair().await?);
    sql::run(&mut small.sharded, &["SET GLOBAL shardline_self_check_ratio = 0"]).await?;
    small::create(&mut small, ROWS[0]).await?;
    small::create(&mut large, ROWS[1]).await?;
    let (mut plain, mut shards) = ([bench.plain.connect().await?], Vec::new());
    for shard in &bench.cluster.shards {
        shards.push(shard.connect().await?);
    }
    let (mut random, mut largest) = (Random::part(seed, 29), None);
    for _ in 0..count {
        let near = random.between(100, 200);
        let case = small::case(&mut random, near);
        compare(&mut small, &case).await?;
        if growth([&mut small, &mut large], &mut shards, &case).await? < GROWTH_MIN
            || small::is_exempt("cost", &case)
        {
            continue;
        }
        let few = measured(&mut small.plain, &mut plain, &case).await?;
        let many = measured(&mut large.plain, &mut plain, &case).await?;
        if many.saturating_sub(few) >= GROWTH_MIN / 4 {
            continue;
        }
        let largest = match &mut largest {
            Some(pair) => pair,
            None => {
                let pair = largest.insert(bench.pair().await?);
                small::create(pair, ROWS[2]).await?;
                pair
            }
        };
        let more = growth([&mut small, largest], &mut shards, &case).await?;
        if more >= GROWTH_MIN {
            let text = format!("{}: {}\n  {more} more rows in larger tables", case.form, case.sql);
            small.seen.differences.push(text);
        }
    }
    if let Some(pair) = largest {
        pair.close().await?;
    }
    large.close().await?;
    small.close().await
}
