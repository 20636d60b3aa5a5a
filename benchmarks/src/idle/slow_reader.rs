//! Measures the proxy's peak memory while one client reads a large result slowly.

use super::Args;
use crate::peers::{target::Target, usage};
use anyhow::{Context, Result, ensure};
use mysql_async::{OptsBuilder, Row, prelude::Queryable};
use serde::{Deserialize, Serialize};
use shardline_tests::sql;
use std::{
    fs,
    time::{Duration, Instant},
};

/// Queries run before the proxy's memory is first sampled.
const WARM_UP_QUERIES: u32 = 100;
/// Length of column `c`, in bytes.
const COLUMN_BYTES: u64 = 119;
/// Bursts per second. In each burst the client reads at full speed, then pauses.
const BURSTS: u64 = 10;

/// Results of the slow reader measurement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SlowReaderResult {
    /// Bytes of row data read.
    pub(super) bytes: u64,
    /// Time taken to read the result, in seconds.
    pub(super) seconds: f64,
    /// Proxy memory before the query, in KiB.
    pub(super) before_kib: u64,
    /// Peak proxy memory during the query, in KiB.
    pub(super) peak_kib: u64,
}

/// Reads a large result at a limited rate and records the proxy's memory usage.
pub(super) async fn measure(args: &Args, target: &Target) -> Result<SlowReaderResult> {
    let pid = target.proxy_pid()?;
    let options = OptsBuilder::from_opts(target.options()).db_name(Some(target.database.clone()));
    let mut conn = sql::connect(options).await?;
    // Fill pools and caches before measuring.
    for id in 1..=WARM_UP_QUERIES {
        conn.query_drop(format!("SELECT c FROM sbtest1 WHERE id={id}")).await?;
    }
    let wanted = args.result_mib << 20;
    let times = wanted.div_ceil(COLUMN_BYTES * u64::from(args.table_rows));
    let before_kib = usage::resident_kib(pid)?;
    // Resets the peak (proc(5), clear_refs).
    fs::write(format!("/proc/{pid}/clear_refs"), "5").context("resetting the peak RSS")?;
    let begun = Instant::now();
    let burst = (args.rate_mib << 20) / BURSTS;
    let (mut bytes, mut of_burst) = (0, 0);
    let query = format!("SELECT id, REPEAT(c, {times}) FROM sbtest1");
    let mut rows = conn.query_iter(query).await.context("sending the query")?;
    while let Some(row) = rows.next().await.context("reading the result")? {
        let length = text_length(&row)?;
        bytes += length;
        of_burst += length;
        if of_burst >= burst {
            of_burst = 0;
            let due = Duration::from_secs_f64(bytes as f64 / (args.rate_mib << 20) as f64);
            tokio::time::sleep(due.saturating_sub(begun.elapsed())).await;
        }
    }
    drop(rows);
    let seconds = begun.elapsed().as_secs_f64();
    ensure!(bytes >= wanted, "the result had only {bytes} bytes");
    let peak_kib = usage::resident_peak_kib(pid)?;
    conn.disconnect().await?;
    Ok(SlowReaderResult { bytes, seconds, before_kib, peak_kib })
}

fn text_length(row: &Row) -> Result<u64> {
    match row.as_ref(1) {
        Some(mysql_async::Value::Bytes(bytes)) => Ok(bytes.len() as u64),
        other => anyhow::bail!("expected a string column, got {other:?}"),
    }
}
