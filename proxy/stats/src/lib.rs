//! Statement statistics: per-digest latencies, slow statements, and a week of rates at decreasing
//! resolution. Each session thread has its own table, contended only by readers, which merge the
//! tables. All memory is bounded, and counting a known digest does not allocate.

mod digest_series;
mod digests;
mod histogram;
mod keys;
mod series;
mod slow;
mod timings;
mod traces;

pub use digest_series::{DIGEST_STEP_S, DigestPoint};
pub use digests::{DigestStat, DigestTotals};
pub use histogram::Histogram;
pub use keys::{SAMPLED_MINUTES, SampledMinute};
pub use series::{PersistedMarks, spans, step_of};
pub use series::{Point, SERIES_SPAN, ShardLoad};
pub use slow::{ShardTime, SlowStatement};
pub use timings::{Phase, Timings};
pub use traces::{TraceParent, TracedStatement};

use digests::{DigestTable, Slot};
use keys::{KeySamples, Sampling};
use parking_lot::Mutex;
use series::{Counters, Series};
use shardline_backend::WorkerId;
use shardline_meta_client::rpc::ProxyLoad;
use shardline_model::{id::ShardId, sample::SampledStatement};
use shardline_router::{
    plan::{Plan, SessionStatement, Single, Target},
    template::{BindInput, StatementDigest, Template},
};
use slow::SlowLog;
use smallvec::SmallVec;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use traces::Traces;

/// Interval between points of the time series.
pub const POINT_PAUSE: Duration = Duration::from_secs(1);

/// Number of recent points from which the typical p99 latency is computed.
const USUAL_POINTS: usize = 5;

/// All statistics of a proxy.
#[derive(Debug)]
pub struct Statistics {
    workers: Box<[Mutex<Worker>]>,
    slow: SlowLog,
    /// Traced statements awaiting export.
    traces: Traces,
    /// Whether a collector is configured.
    keeps_traces: AtomicBool,
    series: Mutex<Series>,
    digest_series: Mutex<digest_series::DigestSeries>,
    began: Instant,
    began_unix: Duration,
}

/// One thread's statistics.
#[derive(Debug, Default)]
struct Worker {
    digests: DigestTable,
    counters: Counters,
    samples: KeySamples,
}

/// Statistics collected for a session's current statement.
#[derive(Clone, Debug, Default)]
pub struct StatementObservation {
    slot: Option<Slot>,
    shards: SmallVec<ShardId, 4>,
    times: SmallVec<(ShardId, Duration), 4>,
    since: Option<Instant>,
    /// The sampling state of the enclosing transaction.
    sampling: Sampling,
    trace: Option<TraceParent>,
    has_copied_table: bool,
    /// Whether a statement of the command may have had a password in its text.
    has_secrets: bool,
    /// Rows returned or changed.
    pub rows: u64,
    /// Rows that the shards sent to merges and compute nodes.
    pub rows_fetched: u64,
    phase: Phase,
    /// When the phase began; `None` while the statement has had no other.
    phase_since: Option<Instant>,
    /// The time of the earlier phases. Valid only if `phase_since` is set.
    timings: Timings,
}

impl StatementObservation {
    /// Resets the state for a new statement.
    pub fn begin(&mut self, since: Instant) {
        self.slot = None;
        self.shards.clear();
        self.times.clear();
        self.trace = None;
        (self.has_copied_table, self.has_secrets) = (false, false);
        self.since = Some(since);
        (self.rows, self.rows_fetched, self.phase, self.phase_since) = (0, 0, Phase::Shards, None);
    }

    /// Starts a phase, and returns the previous one, to which the caller returns afterwards.
    pub fn enter(&mut self, phase: Phase) -> Phase {
        if phase != self.phase {
            let now = Instant::now();
            if self.phase_since.is_none() {
                self.timings = Timings::default();
            }
            let since = self.phase_since.replace(now).or(self.since).unwrap_or(now);
            self.timings.add(self.phase, now.saturating_duration_since(since));
        }
        std::mem::replace(&mut self.phase, phase)
    }

    /// The time until a shard's last response; `None` if it was not measured.
    fn time_on(&self, shard: ShardId, took: Duration) -> Option<Duration> {
        let time = self.times.iter().find(|(on, _)| *on == shard).map(|(_, took)| *took);
        time.or((self.shards.len() == 1).then_some(took))
    }

    /// Restores the digest of `before`, after other statements ran on its behalf.
    pub fn counts_as(&mut self, before: &StatementObservation) {
        self.slot.clone_from(&before.slot);
    }

    /// Records the shards that the plan uses.
    pub fn planned(&mut self, plan: &Plan) {
        match plan {
            Plan::Single(Single { target: Target::Shard(shard), .. }) => self.on_shards([*shard]),
            Plan::Scatter(scatter) => self.on_shards(scatter.parts.iter().map(|part| part.shard)),
            Plan::Write(write) => self.on_shards(write.shards()),
            Plan::Compute(compute) => self.on_shards(compute.shards()),
            Plan::StagedWrite(rehearsal) => self.on_shards(rehearsal.shards()),
            Plan::Single(Single { target: Target::Any, .. })
            | Plan::Session(SessionStatement::Call { .. })
            | Plan::Steps(_)
            | Plan::Rewrite(..) => {}
            Plan::Ddl(_) | Plan::Session(_) | Plan::Refuse(_) => self.has_secrets = true,
        }
    }

    /// Whether the command consisted of queries and writes, whose text has no passwords.
    pub fn has_only_rows(&self) -> bool {
        !self.has_secrets && self.slot.is_some()
    }

    /// Records the statement's shards and keys, if its transaction is sampled.
    pub fn reaches(&mut self, template: &Template, input: &BindInput<'_>, plan: &Plan) {
        let traits = template.traits();
        self.sampling.add(|| {
            let mut observed = StatementObservation::default();
            observed.planned(plan);
            SampledStatement {
                digest: template.digest().key,
                writes: traits.writes || traits.locks,
                reached: template.reached(input),
                shards: observed.shards.into_vec(),
            }
        });
    }

    fn on_shards(&mut self, shards: impl IntoIterator<Item = ShardId>) {
        self.shards.clear();
        self.shards.extend(shards);
    }

    /// Records that the statement copied a large table whole.
    pub fn copied_table(&mut self) {
        self.has_copied_table = true;
    }

    /// Records the time at which a shard finished responding.
    pub fn answered(&mut self, shard: ShardId) {
        let Some(since) = self.since else { return };
        self.times.retain(|(on, _)| *on != shard);
        self.times.push((shard, since.elapsed()));
    }
}

/// The outcome and context of a finished statement.
pub struct StatementEnd<'a> {
    /// When the statement began.
    pub started: Instant,
    /// When it ended.
    pub ended: Instant,
    /// The error number, if the statement failed.
    pub error: Option<u16>,
    /// The session's account.
    pub user: &'a str,
    /// The client's host.
    pub host: &'a str,
    /// The connection id.
    pub session: u32,
    /// Whether the session is outside a transaction after the statement.
    pub outside: bool,
    /// Set if the statement was slow.
    pub slow: Option<SlowDetails>,
}

/// What is collected only for slow statements.
#[derive(Clone, Debug, Default)]
pub struct SlowDetails {
    /// The SQL text including literals.
    pub sample: Option<Arc<str>>,
    /// How long samples have found the statement waiting for row locks.
    pub lock_wait: Duration,
}

impl Statistics {
    /// Creates empty statistics for `workers` threads.
    pub fn new(workers: usize, keeps_traces: bool) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            workers: (0..workers.max(1))
                .map(|_| {
                    let samples = KeySamples::of_threads(workers);
                    Mutex::new(Worker { samples, ..Worker::default() })
                })
                .collect(),
            slow: SlowLog::default(),
            traces: Traces::default(),
            keeps_traces: keeps_traces.into(),
            series: Mutex::default(),
            digest_series: Mutex::default(),
            began: Instant::now(),
            began_unix: now,
        }
    }

    /// Returns when collection started, in Unix seconds.
    pub fn since_unix_s(&self) -> u64 {
        self.began_unix.as_secs()
    }

    fn unix(&self, moment: Instant) -> Duration {
        self.began_unix + moment.saturating_duration_since(self.began)
    }

    fn worker(&self, worker: WorkerId) -> Option<&Mutex<Worker>> {
        self.workers.get(usize::from(worker.0))
    }

    /// Sets the current statement's digest. `of_rows` is true if it reads or writes rows.
    pub fn is(
        &self,
        worker: WorkerId,
        observed: &mut StatementObservation,
        digest: &StatementDigest,
        of_rows: bool,
    ) {
        let Some(worker) = self.worker(worker) else { return };
        let mut worker = worker.lock();
        observed.slot = Some(worker.digests.slot(digest));
        if of_rows && matches!(observed.sampling, Sampling::Open) {
            observed.sampling = worker.samples.draw();
        }
    }

    /// Takes the trace context from a comment in `sql`, if there is one.
    #[inline]
    pub fn read_trace_comment(&self, observed: &mut StatementObservation, sql: &[u8]) {
        if self.keeps_traces.load(Ordering::Relaxed) && observed.trace.is_none() {
            observed.trace = TraceParent::of(sql);
        }
    }

    /// Sets the trace context that the client sent separately from the SQL text.
    pub fn set_trace(&self, observed: &mut StatementObservation, trace: &str) {
        if self.keeps_traces.load(Ordering::Relaxed) {
            observed.trace = TraceParent::read(trace);
        }
    }

    /// Takes the traced statements that have finished since the last call.
    pub fn take_traced(&self) -> Vec<TracedStatement> {
        self.traces.take()
    }

    /// Starts or stops collecting traced statements.
    pub fn set_keeps_traces(&self, keeps_traces: bool) {
        self.keeps_traces.store(keeps_traces, Ordering::Relaxed);
    }

    /// Records a finished command.
    pub fn ended(
        &self,
        worker: WorkerId,
        observed: &mut StatementObservation,
        end: &StatementEnd<'_>,
    ) {
        let Some(worker) = self.worker(worker) else { return };
        let took = end.ended.saturating_duration_since(end.started);
        let failed = end.error.is_some();
        let mut counted = worker.lock();
        counted.counters.count(took, failed);
        if end.outside
            && let Sampling::Drawn(kept) = std::mem::take(&mut observed.sampling)
        {
            counted.samples.keep(*kept);
        }
        let Some(slot) = observed.slot else { return };
        let shards = observed.shards.len() as u64;
        let second = self.unix(end.ended).as_secs();
        let stat = counted.digests.count(slot, took, failed, shards, second);
        stat.table_copies += u64::from(observed.has_copied_table);
        stat.rows += observed.rows;
        stat.rows_fetched += observed.rows_fetched;
        for shard in &observed.shards {
            counted.counters.count_shard(*shard, observed.time_on(*shard, took).unwrap_or(took));
        }
        let parent = observed.trace.take();
        if end.slow.is_none() && parent.is_none() {
            return;
        }
        let digest = counted.digests.named(slot);
        drop(counted);
        let Some((id, text, database)) = digest else { return };
        let shard_time =
            |shard: &ShardId| ShardTime { shard: *shard, took: observed.time_on(*shard, took) };
        let shards: Vec<ShardTime> = observed.shards.iter().map(shard_time).collect();
        if let Some(parent) = parent {
            self.traces.push(TracedStatement {
                parent,
                began: self.unix(end.started),
                took,
                text: text.clone(),
                database: database.clone(),
                session: end.session,
                error: end.error,
                shards: shards.clone(),
            });
        }
        let Some(slow) = &end.slow else { return };
        let timings = observed.phase_since.map_or_else(Timings::default, |_| observed.timings);
        self.slow.push(SlowStatement {
            number: 0,
            unix_ms: self.unix(end.ended).as_millis() as u64,
            took,
            digest: id,
            text,
            sample: slow.sample.clone(),
            timings: timings.finish(observed.phase, took, slow.lock_wait),
            rows: observed.rows,
            database,
            user: end.user.to_owned(),
            host: end.host.to_owned(),
            session: end.session,
            error: end.error,
            shards,
        });
    }

    /// Returns the retained digests, merged across threads.
    pub fn digests(&self) -> DigestTotals {
        let mut totals = DigestTotals::default();
        for worker in &self.workers {
            worker.lock().digests.add_to(&mut totals);
        }
        totals
    }

    /// Ends the current interval of the per-digest series. Call it every [`DIGEST_STEP_S`].
    pub fn make_digest_points(&self) {
        let end = self.unix(Instant::now()).as_secs().next_multiple_of(DIGEST_STEP_S);
        let digests = self.digests().digests;
        self.digest_series.lock().push(end, &digests);
    }

    /// Returns a digest's intervals of the last hour, oldest first.
    pub fn digest_points(&self, digest: u64) -> Vec<DigestPoint> {
        self.digest_series.lock().of(digest)
    }

    /// Returns the sampled transactions of the last hours, with the keys that they accessed. Each
    /// thread's minutes are listed separately.
    pub fn sampled(&self) -> Vec<SampledMinute> {
        let of = |worker: &Mutex<Worker>| worker.lock().samples.all().cloned().collect::<Vec<_>>();
        self.workers.iter().flat_map(of).collect()
    }

    /// Returns the slow statements numbered above `number`, oldest first.
    pub fn slow_since(&self, number: u64) -> Vec<Arc<SlowStatement>> {
        self.slow.since(number)
    }

    /// Returns the seconds per point, and the points not older than `span`.
    pub fn series(&self, span: Duration) -> (u64, Vec<Point>) {
        self.series.lock().points(span)
    }

    /// Returns the points that `known` does not mark as persisted.
    pub fn points_after(&self, known: &PersistedMarks, points_max: usize) -> Vec<Point> {
        self.series.lock().after(known, points_max)
    }

    /// Returns the point for the last second.
    pub fn last_point(&self) -> Option<Point> {
        self.series.lock().last()
    }

    /// Returns the current client load and latency.
    pub fn load(&self) -> ProxyLoad {
        let Some((point, usual)) = self.series.lock().usual(USUAL_POINTS) else {
            return ProxyLoad::default();
        };
        let number = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        ProxyLoad {
            sessions: number(point.sessions),
            statements: number(point.statements),
            errors: number(point.errors),
            p99_us: number(point.p99_us().unwrap_or(0)),
            usual_p99_us: number(usual.unwrap_or(0)),
        }
    }

    /// Appends a point with everything counted since the previous one.
    pub fn make_point(&self, sessions: u64, running: u64) {
        let mut counters = Counters::default();
        let now = self.unix(Instant::now()).as_secs();
        for worker in &self.workers {
            let mut worker = worker.lock();
            counters.take(&mut worker.counters);
            worker.samples.tick(now);
        }
        self.series.lock().push(now, &counters, sessions, running);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(text: &str) -> StatementDigest {
        StatementDigest::new(text.as_bytes(), Some("bank"))
    }

    #[test]
    fn threads_are_added_up_and_slow_ones_are_kept() {
        let statistics = Statistics::new(2, false);
        let begin = Instant::now();
        for (worker, millis) in [(0, 1), (0, 2), (1, 30)] {
            let worker = WorkerId(worker);
            let mut observed = StatementObservation::default();
            observed.begin(begin);
            statistics.is(worker, &mut observed, &digest("SELECT ?"), true);
            observed.on_shards([ShardId(7)]);
            let error = (millis == 2).then_some(1_064);
            let ended = begin + Duration::from_millis(millis);
            let (user, host, session, outside) = ("u", "h", 9, true);
            let lock_wait = Duration::from_millis(20);
            let slow = (millis >= 10).then_some(SlowDetails { sample: None, lock_wait });
            let end =
                StatementEnd { started: begin, ended, error, user, host, session, outside, slow };
            statistics.ended(worker, &mut observed, &end);
        }
        let totals = statistics.digests();
        let [one] = &totals.digests[..] else { panic!("{totals:?}") };
        assert_eq!((one.calls, one.errors, one.shards), (3, 1, 3));
        assert_eq!((&*one.text, one.database.as_deref()), ("SELECT ?", Some("bank")));
        assert!((29_000..40_000).contains(&one.times.quantile_us(0.99).unwrap()));
        let slow = statistics.slow_since(0);
        assert_eq!(slow.len(), 1);
        assert_eq!(slow[0].timings, Timings([0, 20_000, 10_000, 0, 0, 0]));
        assert_eq!(
            slow[0].shards,
            [ShardTime { shard: ShardId(7), took: Some(Duration::from_millis(30)) }]
        );
        statistics.make_point(4, 1);
        let load = statistics.load();
        assert_eq!((load.statements, load.errors, load.sessions), (3, 1, 4));
        assert!(load.p99_us > 20_000 && load.usual_p99_us == load.p99_us, "{load:?}");
        let point = statistics.last_point().unwrap();
        assert_eq!((point.statements, point.errors, point.sessions), (3, 1, 4));
    }
}
