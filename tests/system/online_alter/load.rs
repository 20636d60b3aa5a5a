//! Clients that write and read `d.t`, and check every answer against what they have written.

use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_base::Shutdown;
use shardline_tests::{sql, wait};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

const WORKERS: u64 = 2;
/// Each worker uses this many ids, spread over the table.
const KEYS: u64 = 200;

pub(super) const TABLE: &str = "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, n INT NOT NULL, \
    s VARCHAR(20) NOT NULL, spare INT) CHARSET latin1 SHARD BY HASH (id)";

/// Inserts the rows 1 to `rows`, in which `n` and `spare` are the id.
pub(super) async fn fill(client: &mut Conn, rows: u64) -> Result<()> {
    for first in (1..=rows).step_by(5_000) {
        let values =
            (first..=rows.min(first + 4_999)).map(|id| format!("({id},{id},'é{id}',{id})"));
        let values = values.collect::<Vec<_>>().join(",");
        sql::run(client, &[format!("INSERT INTO t (id, n, s, spare) VALUES {values}")]).await?;
    }
    Ok(())
}

#[derive(Default)]
struct Counters {
    rounds: AtomicU64,
    longest_ms: AtomicU64,
}

/// The value of `n` that each id must have; `None` for a deleted row.
type Expected = BTreeMap<u64, Option<u64>>;

pub(super) struct Load {
    stop: Shutdown,
    counters: Arc<Counters>,
    workers: Vec<JoinHandle<Result<Expected>>>,
    rows: u64,
}

impl Load {
    pub(super) async fn start(connect: impl AsyncFn() -> Result<Conn>, rows: u64) -> Result<Self> {
        let (stop, counters, mut workers) =
            (Shutdown::new(), Arc::<Counters>::default(), Vec::new());
        for worker in 0..WORKERS {
            let ids = (0..KEYS).map(|at| at * (rows / KEYS) + worker + 1);
            let expected = ids.map(|id| (id, Some(id))).collect();
            workers.push(tokio::spawn(work(
                connect().await?,
                expected,
                stop.clone(),
                counters.clone(),
            )));
        }
        Ok(Self { stop, counters, workers, rows })
    }

    /// Waits until the workers have written some more, or one has failed.
    pub(super) async fn advance(&self) -> Result<()> {
        let goal = self.counters.rounds.load(Ordering::Relaxed) + 40;
        wait::until("more writes", Duration::from_secs(120), async || {
            let has_failed = self.workers.iter().any(JoinHandle::is_finished);
            ensure!(has_failed || self.counters.rounds.load(Ordering::Relaxed) >= goal);
            Ok(())
        })
        .await
    }

    /// Returns the longest statement since the last call.
    pub(super) fn longest_ms(&self) -> u64 {
        self.counters.longest_ms.swap(0, Ordering::Relaxed)
    }

    /// Stops the workers, and checks the whole table.
    pub(super) async fn finish(self, client: &mut Conn) -> Result<()> {
        self.stop.trigger();
        let (mut count, mut sum) = (self.rows, self.rows * (self.rows + 1) / 2);
        for worker in self.workers {
            for (id, n) in worker.await?? {
                check(client, id, n).await?;
                (count, sum) = (count - u64::from(n.is_none()), sum - id + n.unwrap_or(0));
            }
        }
        let totals = "SELECT CONCAT(COUNT(*), ' ', SUM(n)) FROM t WHERE CONVERT(s USING utf8mb4) = CONCAT('é', id)";
        let found = sql::value(client, totals).await?;
        ensure!(found == format!("{count} {sum}"), "count and sum are {found}, not {count} {sum}");
        Ok(())
    }
}

async fn check(client: &mut Conn, id: u64, n: Option<u64>) -> Result<()> {
    let found = sql::rows(client, &format!("SELECT n FROM t WHERE id = {id}")).await?.concat();
    ensure!(found == Vec::from_iter(n.map(|n| n.to_string())), "row {id} has {found:?}, not {n:?}");
    Ok(())
}

async fn work(
    mut client: Conn,
    mut expected: Expected,
    stop: Shutdown,
    counters: Arc<Counters>,
) -> Result<Expected> {
    let ids: Vec<u64> = expected.keys().copied().collect();
    for round in (0..).take_while(|_| !stop.is_triggered()) {
        let [id, other] = [7, 11].map(|step| ids[(round * step + step) % ids.len()]);
        let begun = Instant::now();
        check(&mut client, id, expected[&id]).await?;
        counters.longest_ms.fetch_max(begun.elapsed().as_millis() as u64, Ordering::Relaxed);
        let increment = |id| format!("UPDATE t SET n = n + 1 WHERE id = {id}");
        let (statements, n) = match (expected[&id], round % 9) {
            (None, _) => {
                (vec![format!("INSERT INTO t (id, n, s) VALUES ({id}, 1, 'é{id}')")], Some(1))
            }
            (Some(_), 0) => (vec![format!("DELETE FROM t WHERE id = {id}")], None),
            (Some(n), 1) if other != id => {
                expected.insert(other, expected[&other].map(|n| n + 1));
                (
                    vec!["BEGIN".into(), increment(id), increment(other), "COMMIT".into()],
                    Some(n + 1),
                )
            }
            (Some(n), _) => (vec![increment(id)], Some(n + 1)),
        };
        for statement in statements {
            let begun = Instant::now();
            sql::run(&mut client, &[statement]).await?;
            counters.longest_ms.fetch_max(begun.elapsed().as_millis() as u64, Ordering::Relaxed);
        }
        expected.insert(id, n);
        counters.rounds.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(expected)
}
