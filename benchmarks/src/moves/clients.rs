//! Clients that read and write single rows at a steady rate and verify each result.

use super::fixture::MoveFixture;
use crate::random::Random;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// Client latency over an interval.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub(super) struct LatencyStats {
    pub(super) statements: usize,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) longest_ms: f64,
}

pub(super) struct Clients {
    stop: Arc<AtomicBool>,
    taken: Arc<Mutex<Vec<Duration>>>,
    running: Vec<JoinHandle<Result<u64>>>,
    begun: Instant,
}

/// The total work done by the clients.
pub(super) struct ClientTotals {
    pub(super) statements: u64,
    /// How many of the statements added 1 to a row's `n`.
    pub(super) updates: u64,
    time: Duration,
}

impl ClientTotals {
    pub(super) fn per_second(&self) -> f64 {
        self.statements as f64 / self.time.as_secs_f64()
    }
}

impl Clients {
    /// Starts `count` clients at a combined `rate` in statements/s; `None` is unlimited.
    pub(super) async fn start(bed: &MoveFixture, count: usize, rate: Option<f64>) -> Result<Self> {
        let (stop, taken) = (Arc::<AtomicBool>::default(), Arc::default());
        let mut running = Vec::new();
        for number in 0..count {
            let client = Client {
                session: bed.cluster.connect(0).await?,
                random: Random::new(0x9e37_79b9 ^ ((number as u64 + 1) << 20)),
                rows: u64::from(bed.rows),
                own: (count as u64, number as u64),
                pause: rate.map(|rate| Duration::from_secs_f64(count as f64 / rate)),
                stop: stop.clone(),
                taken: Arc::clone(&taken),
            };
            running.push(tokio::spawn(client.run()));
        }
        Ok(Self { stop, taken, running, begun: Instant::now() })
    }

    /// Returns the latency statistics since the previous call.
    pub(super) fn since_last(&self) -> LatencyStats {
        let mut taken =
            std::mem::take(&mut *self.taken.lock().unwrap_or_else(|lock| lock.into_inner()));
        taken.sort_unstable();
        let at = |part: usize| {
            let index = (taken.len() * part / 100).min(taken.len().saturating_sub(1));
            taken.get(index).map_or(0.0, |taken| taken.as_secs_f64() * 1e3)
        };
        LatencyStats {
            statements: taken.len(),
            p50_ms: at(50),
            p99_ms: at(99),
            longest_ms: at(100),
        }
    }

    /// Stops the clients.
    ///
    /// # Errors
    /// A statement failed or returned a wrong result.
    pub(super) async fn finish(self) -> Result<ClientTotals> {
        self.stop.store(true, Ordering::Relaxed);
        let (mut statements, mut updates) = (0, 0);
        for client in self.running {
            let count = client.await.context("a client panicked")??;
            (statements, updates) = (statements + count, updates + count / 2);
        }
        Ok(ClientTotals { statements, updates, time: self.begun.elapsed() })
    }
}

struct Client {
    session: Conn,
    random: Random,
    rows: u64,
    /// Number of clients and this client's index; each client has its own rows.
    own: (u64, u64),
    /// Interval between statements; `None` is unlimited.
    pause: Option<Duration>,
    stop: Arc<AtomicBool>,
    taken: Arc<Mutex<Vec<Duration>>>,
}

impl Client {
    async fn run(mut self) -> Result<u64> {
        let (mut statements, mut next) = (0, Instant::now());
        while !self.stop.load(Ordering::Relaxed) {
            let (clients, number) = self.own;
            let id = self.random.below(self.rows / clients) * clients + number;
            let begun = Instant::now();
            if statements % 2 == 0 {
                let read = format!("SELECT pad FROM b.row WHERE id = {id}");
                let pad: Option<String> = self.session.query_first(read).await?;
                ensure!(pad == Some(format!("{id:0120}")), "row {id} is {pad:?}");
            } else {
                let write = format!("UPDATE b.row SET n = n + 1 WHERE id = {id}");
                self.session.query_drop(write).await?;
                let changed = self.session.affected_rows();
                ensure!(changed == 1, "the UPDATE of id {id} changed {changed} rows instead of 1");
            }
            statements += 1;
            self.taken.lock().unwrap_or_else(|lock| lock.into_inner()).push(begun.elapsed());
            if let Some(pause) = self.pause {
                next = (next + pause).max(begun);
                tokio::time::sleep_until(next.into()).await;
            }
        }
        self.session.disconnect().await?;
        Ok(statements)
    }
}
