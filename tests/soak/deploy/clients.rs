//! Clients that write continuously through any available proxy and track acknowledged rows.

use anyhow::{Context, Result, bail, ensure};
use mysql_async::{Conn, DriverError, Error, OptsBuilder, prelude::Queryable};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// The error that a proxy returns for a statement sent while it shuts down.
const SHUTDOWN: u16 = 1053;
/// Timeout for finding an available proxy.
const LOST_MAX: Duration = Duration::from_secs(20);

/// Returns the connection options for a proxy.
pub(crate) fn options(address: &str) -> OptsBuilder {
    OptsBuilder::default()
        .ip_or_hostname(address)
        .tcp_port(4306)
        .user(Some("app"))
        .pass(Some("pass word"))
        .prefer_socket(false)
}

/// The running clients.
pub(crate) struct Clients {
    stop: Arc<AtomicBool>,
    running: Vec<tokio::task::JoinHandle<Result<Written>>>,
}

/// A client's statistics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Written {
    /// Number of acknowledged rows.
    pub(crate) rows: u64,
    /// Number of reconnects.
    pub(crate) moves: u64,
    /// The longest time without a response.
    pub(crate) longest: Duration,
}

impl Clients {
    /// Starts `count` clients, each writing its own keys to `bank.written (id)`.
    pub(crate) fn start(count: u64, addresses: &[String]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let running = (0..count).map(|client| {
            let (stop, addresses) = (stop.clone(), addresses.to_vec());
            tokio::spawn(async move { write(client, &addresses, &stop).await })
        });
        Self { running: running.collect(), stop }
    }

    /// Stops the clients and returns their combined statistics.
    pub(crate) async fn stop(self) -> Result<Written> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Written::default();
        for client in self.running {
            let one = client.await.context("a client ended")??;
            all.rows += one.rows;
            all.moves += one.moves;
            all.longest = all.longest.max(one.longest);
        }
        Ok(all)
    }
}

async fn write(client: u64, addresses: &[String], stop: &AtomicBool) -> Result<Written> {
    let mut done = Written::default();
    let mut at = client as usize;
    let mut connection = find(addresses, &mut at).await?;
    while !stop.load(Ordering::Relaxed) {
        let begun = Instant::now();
        let id = client * 1_000_000 + done.rows;
        loop {
            match connection.query_drop(format!("INSERT INTO bank.written VALUES ({id})")).await {
                Ok(()) => break,
                Err(error) if is_over(&error) => {
                    at += 1;
                    done.moves += 1;
                    connection = find(addresses, &mut at).await?;
                }
                // Also "duplicate entry": a statement that was done and not acknowledged.
                Err(error) => {
                    bail!("client {client}, row {id}, after {} moves: {error}", done.moves)
                }
            }
        }
        done.rows += 1;
        done.longest = done.longest.max(begun.elapsed());
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    Ok(done)
}

/// Whether the connection was closed before the statement, so drivers would reconnect.
fn is_over(error: &Error) -> bool {
    match error {
        Error::Server(error) => error.code == SHUTDOWN,
        Error::Io(_) | Error::Driver(DriverError::ConnectionClosed) => true,
        _ => false,
    }
}

/// Connects to the next proxy that accepts a connection.
async fn find(addresses: &[String], at: &mut usize) -> Result<Conn> {
    let begun = Instant::now();
    loop {
        let address = &addresses[*at % addresses.len()];
        let error = match Conn::new(options(address)).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        };
        ensure!(begun.elapsed() < LOST_MAX, "no proxy takes a client: {error}");
        *at += 1;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
