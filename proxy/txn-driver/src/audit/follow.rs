//! Reads the binlogs of all shards for the auditor, starting at their current ends, in one round
//! per second. Only the proxy with the active janitor does this. If a server lacks the last
//! position read, reading restarts at the end of the binlogs and the gap is not audited.

use super::{Auditor, Verdict, Violation, gather::LocalTxnAssembler};
use crate::{
    Distributed,
    binlog::{SearchError, end_of_log, stream},
};
use futures_util::future::join_all;
use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_binlog::{Decoder, EventBody, Position, control::Checksum};
use shardline_model::id::ShardId;
use shardline_txn::outcome::Decision;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval between rounds.
const PERIOD: Duration = Duration::from_secs(1);
/// Timeout for one round; its progress is kept.
const ROUND_MAX: Duration = Duration::from_secs(60);
/// Maximum number of violations kept for display.
const VIOLATIONS_MAX: usize = 64;

/// The auditor's published results.
#[derive(Default)]
pub struct AuditFindings {
    violations: Mutex<VecDeque<(Violation, Instant)>>,
    counts: Mutex<AuditCounts>,
}

/// Transactions by verdict since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub struct AuditCounts {
    /// Transactions on whose outcome all shards agree.
    pub agreed: u64,
    /// Transactions that are not atomic.
    pub violations: u64,
    /// Transactions without a verdict: they began before the audit, or have unreadable rows.
    pub unknown: u64,
    /// Transactions that still await a verdict.
    pub open: usize,
}

impl AuditFindings {
    /// The number of audited transactions, by verdict.
    pub fn counts(&self) -> AuditCounts {
        *self.counts.lock()
    }

    fn count(&self, verdict: &Verdict) {
        let mut counts = self.counts.lock();
        match verdict {
            Verdict::Agreed(_) | Verdict::Resolved => counts.agreed += 1,
            Verdict::Violation(_) => counts.violations += 1,
            Verdict::Unseen | Verdict::Unread(_) => counts.unknown += 1,
        }
    }

    /// The most recent violations, each with the time since it was found.
    pub fn violations(&self) -> Vec<(Violation, Duration)> {
        let violations = self.violations.lock();
        violations.iter().map(|(one, found)| (one.clone(), found.elapsed())).collect()
    }

    fn add(&self, violation: Violation) {
        let mut violations = self.violations.lock();
        if violations.len() >= VIOLATIONS_MAX {
            violations.pop_front();
        }
        violations.push_back((violation, Instant::now()));
    }
}

/// Runs the auditor until shutdown.
pub async fn run(distributed: Arc<Distributed>, stop: Shutdown) {
    let mut following: Option<BinlogFollower> = None;
    let telemetry = Telemetry::default();
    while stop.or(tokio::time::sleep(PERIOD)).await.is_some() {
        let catalog = distributed.meta.catalog();
        let shards = catalog.shard_ids();
        // Distributed transactions cannot run without a guard.
        if !distributed.acts() || catalog.guards.is_empty() {
            following = None;
            telemetry.idle();
            continue;
        }
        drop(catalog);
        let round = async {
            let mut current = match following.take() {
                Some(current) if current.is_of(&distributed, &shards) => current,
                Some(_) | None => BinlogFollower::begin(&distributed, &shards).await?,
            };
            let read = tokio::time::timeout(ROUND_MAX, current.round(&distributed)).await;
            if !current.is_of(&distributed, &shards) {
                let reason = "a primary was replaced while its binlog was being read".to_owned();
                return Err(SearchError::Never(reason));
            }
            match read {
                Ok(Ok(())) => current.judge(&distributed, &telemetry),
                Ok(Err(error)) if error.is_gone() => return Err(error),
                Ok(Err(error)) => tracing::debug!(%error, "auditor is waiting for a shard"),
                Err(_) => tracing::debug!("auditor is lagging"),
            }
            telemetry.following(&current);
            Ok::<_, SearchError>(current)
        };
        match stop.or(round).await {
            None => break,
            Some(Ok(current)) => following = Some(current),
            Some(Err(error)) => {
                if error.is_gone() {
                    telemetry.gaps.increment(1);
                }
                tracing::debug!(%error, "auditor is restarting at the current binlog positions");
            }
        }
    }
}

/// The auditor's read positions in all binlogs.
struct BinlogFollower {
    logs: BTreeMap<ShardId, Position>,
    /// The server of each binlog: a position is meaningless on another server.
    servers: Vec<String>,
    auditor: Mutex<Auditor>,
    /// When the last complete round ended.
    whole: Instant,
}

impl BinlogFollower {
    async fn begin(distributed: &Distributed, shards: &[ShardId]) -> Result<Self, SearchError> {
        let mut logs = BTreeMap::new();
        // Record the servers first, so that a primary change from here on is detected.
        let servers = servers(distributed, shards);
        for shard in shards {
            logs.insert(*shard, end_of_log(&distributed.control, *shard).await?);
        }
        Ok(BinlogFollower { logs, servers, auditor: Mutex::default(), whole: Instant::now() })
    }

    fn is_of(&self, distributed: &Distributed, shards: &[ShardId]) -> bool {
        self.logs.keys().eq(shards.iter()) && self.servers == servers(distributed, shards)
    }

    /// Reads every binlog to its end.
    async fn round(&mut self, distributed: &Distributed) -> Result<(), SearchError> {
        let auditor = &self.auditor;
        let reading = self.logs.iter_mut();
        let reading = reading.map(|(shard, position)| read(distributed, *shard, position, auditor));
        join_all(reading).await.into_iter().collect()
    }

    fn judge(&mut self, distributed: &Distributed, telemetry: &Telemetry) {
        let auditor = self.auditor.get_mut();
        for (xid, verdict) in auditor.round_ends() {
            telemetry.count(&verdict);
            distributed.findings.count(&verdict);
            match verdict {
                Verdict::Violation(violation) => {
                    tracing::error!(
                        %xid,
                        anchor = ?violation.anchor,
                        branches = ?violation.branches,
                        rows = ?violation.rows,
                        "atomicity violation in a distributed transaction: {}",
                        violation.reason
                    );
                    distributed.findings.add(violation);
                }
                Verdict::Unread(reason) => {
                    tracing::warn!(%xid, reason, "cannot audit the rows of a distributed transaction");
                }
                Verdict::Agreed(_) | Verdict::Resolved | Verdict::Unseen => {}
            }
        }
        let dropped = auditor.take_dropped();
        telemetry.unseen.increment(dropped as u64);
        distributed.findings.counts.lock().open = auditor.open();
        self.whole = Instant::now();
    }
}

/// The server addresses of `shards`.
fn servers(distributed: &Distributed, shards: &[ShardId]) -> Vec<String> {
    let address = |shard: &ShardId| distributed.control.pools.address(*shard).unwrap_or_default();
    shards.iter().map(address).collect()
}

/// Reads one binlog from `position` to its current end. `position` advances only between
/// transactions, so an interrupted read can resume there.
async fn read(
    distributed: &Distributed,
    shard: ShardId,
    position: &mut Position,
    auditor: &Mutex<Auditor>,
) -> Result<(), SearchError> {
    let mut decoder = Decoder::new(Checksum::Crc32);
    let mut gatherer = LocalTxnAssembler::new(&distributed.meta);
    let mut stream = stream(&distributed.control.pools, shard, position).await?;
    while let Some(event) = stream.next().await? {
        let event = decoder.decode(event);
        let (mut end, mut next) = (0, None);
        if let Ok(event) = &event {
            end = stream.offset();
            if let EventBody::Rotate(rotate) = &event.body {
                next = Some((rotate.file.clone(), rotate.position));
            }
        }
        if let Some(local) = gatherer.push(event) {
            auditor.lock().observe(shard, &local);
        }
        match next {
            Some((file, offset)) => *position = Position { file: file.to_string(), offset },
            // Artificial events, which the server generates for a reader, have no position.
            None if end > position.offset && !gatherer.is_open() => position.offset = end,
            None => {}
        }
    }
    Ok(())
}

struct Telemetry {
    committed: Counter,
    aborted: Counter,
    resolved: Counter,
    violations: Counter,
    unseen: Counter,
    unread: Counter,
    gaps: Counter,
    open: Gauge,
    lag: Gauge,
}

impl Default for Telemetry {
    fn default() -> Self {
        let verdict = |verdict: &'static str| counter!("shardline_audit_transactions_total", "verdict" => verdict);
        Telemetry {
            committed: verdict("agreed_committed"),
            aborted: verdict("agreed_aborted"),
            resolved: verdict("resolved"),
            violations: verdict("violation"),
            unseen: verdict("unseen"),
            unread: verdict("unread"),
            gaps: counter!("shardline_audit_gaps_total"),
            open: gauge!("shardline_audit_open_transactions"),
            lag: gauge!("shardline_audit_lag_seconds"),
        }
    }
}

impl Telemetry {
    fn count(&self, verdict: &Verdict) {
        let counter = match verdict {
            Verdict::Agreed(Decision::Committed) => &self.committed,
            Verdict::Agreed(Decision::Aborted) => &self.aborted,
            Verdict::Resolved => &self.resolved,
            Verdict::Violation(_) => &self.violations,
            Verdict::Unseen => &self.unseen,
            Verdict::Unread(_) => &self.unread,
        };
        counter.increment(1);
    }

    fn following(&self, current: &BinlogFollower) {
        self.open.set(current.auditor.lock().open() as f64);
        self.lag.set(current.whole.elapsed().as_secs_f64());
    }

    fn idle(&self) {
        self.open.set(0.0);
        self.lag.set(0.0);
    }
}
