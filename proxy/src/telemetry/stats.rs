//! What statements cost: digests with their times, slow statements, and a week of rates at falling resolution.
//! Each thread that serves sessions has a table of its own, which only whoever reads also locks; what is read is
//! merged then. Everything is bounded, and nothing is allocated for a digest that is known.

mod digests;
mod histogram;
mod keys;
mod series;
mod slow;
mod traces;

pub use digests::{DigestStat, DigestTotals};
pub use histogram::Histogram;
pub use keys::{SAMPLED_MINUTES, SampledMinute};
pub(crate) use series::{Known, spans, step_of};
pub use series::{Point, SERIES_SPAN};
pub use slow::{ShardTime, SlowStatement};
pub use traces::{TraceParent, TracedStatement};

use digests::{DigestTable, Slot};
use keys::{KeySamples, Sampling};
use parking_lot::Mutex;
use series::{Counters, Series};
use shardline_backend::WorkerId;
use shardline_meta_client::rpc::ProxyLoad;
use shardline_model::{id::ShardId, sample::SampledStatement};
use shardline_router::{
    plan::{Plan, Single, Target},
    template::{BindInput, StatementDigest, Template},
};
use slow::SlowLog;
use smallvec::SmallVec;
use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use traces::Traces;

/// From here on a statement is slow, unless something else is set.
pub const SLOW_USUAL: Duration = Duration::from_millis(200);
/// Between two points of the series.
pub(crate) const POINT_PAUSE: Duration = Duration::from_secs(1);

/// Points that say what is usual now.
const USUAL_POINTS: usize = 5;

/// All statistics of a proxy.
#[derive(Debug)]
pub struct Statistics {
    workers: Box<[Mutex<Worker>]>,
    slow: SlowLog,
    /// Where somebody takes them.
    traces: Option<Traces>,
    series: Mutex<Series>,
    slow_from: Duration,
    began: Instant,
    began_unix: Duration,
}

/// What one thread has counted.
#[derive(Debug, Default)]
struct Worker {
    digests: DigestTable,
    counters: Counters,
    samples: KeySamples,
}

/// The statement that a session runs, as far as statistics go.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    slot: Option<Slot>,
    shards: SmallVec<[ShardId; 4]>,
    times: SmallVec<[(ShardId, Duration); 4]>,
    since: Option<Instant>,
    /// Of the transaction that it is part of.
    sampling: Sampling,
    trace: Option<TraceParent>,
}

impl Observed {
    /// A statement begins.
    pub(crate) fn begin(&mut self, since: Instant) {
        self.slot = None;
        self.shards.clear();
        self.times.clear();
        self.trace = None;
        self.since = Some(since);
    }

    /// Others ran for it: it counts as the statement that it was.
    pub(crate) fn counts_as(&mut self, before: &Observed) {
        self.slot.clone_from(&before.slot);
    }

    /// Where it runs.
    pub(crate) fn planned(&mut self, plan: &Plan) {
        match plan {
            Plan::Single(Single { target: Target::Shard(shard), .. }) => self.on_shards([*shard]),
            Plan::Scatter(scatter) => self.on_shards(scatter.parts.iter().map(|part| part.shard)),
            Plan::Write(write) => self.on_shards(write.shards()),
            Plan::Compute(compute) => self.on_shards(compute.shards()),
            Plan::Rehearse(rehearsal) => self.on_shards(rehearsal.shards()),
            Plan::Single(Single { target: Target::Any, .. })
            | Plan::Ddl(_)
            | Plan::Session(_)
            | Plan::Rewrite(..)
            | Plan::Refuse(_) => {}
        }
    }

    /// Where it runs, and the keys that it reaches.
    pub(crate) fn reaches(&mut self, template: &Template, input: &BindInput<'_>, plan: &Plan) {
        let traits = template.traits();
        self.sampling.add(|| {
            let mut observed = Observed::default();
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

    /// A shard has answered all of its part.
    pub(crate) fn answered(&mut self, shard: ShardId) {
        if let Some(since) = self.since.filter(|_| self.times.len() < self.shards.len()) {
            self.times.push((shard, since.elapsed()));
        }
    }
}

/// How a statement ended.
pub struct Ended<'a> {
    pub(crate) started: Instant,
    pub(crate) ended: Instant,
    /// The number of its error.
    pub(crate) error: Option<u16>,
    pub(crate) user: &'a str,
    pub(crate) host: &'a str,
    pub(crate) session: u32,
    /// Whether no transaction goes on.
    pub(crate) outside: bool,
    /// Its text with its values, if it was slow.
    pub(crate) sample: Option<Arc<str>>,
}

impl Statistics {
    /// Empty ones for so many threads.
    pub fn new(workers: usize, slow_from: Duration, keeps_traces: bool) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            workers: (0..workers.max(1))
                .map(|_| {
                    let samples = KeySamples::of_threads(workers);
                    Mutex::new(Worker { samples, ..Worker::default() })
                })
                .collect(),
            slow: SlowLog::default(),
            traces: keeps_traces.then(Traces::default),
            series: Mutex::default(),
            slow_from,
            began: Instant::now(),
            began_unix: now,
        }
    }

    /// Whether something that ran on shards was slow.
    pub(crate) fn was_slow(&self, observed: &Observed, took: Duration) -> bool {
        took >= self.slow_from && !observed.shards.is_empty()
    }

    /// Since when they count, in seconds since 1970.
    pub fn since_unix_s(&self) -> u64 {
        self.began_unix.as_secs()
    }

    fn unix(&self, moment: Instant) -> Duration {
        self.began_unix + moment.saturating_duration_since(self.began)
    }

    fn worker(&self, worker: WorkerId) -> Option<&Mutex<Worker>> {
        self.workers.get(usize::from(worker.0))
    }

    /// The statement of a session has this digest; `of_rows` when it reads or writes rows.
    pub(crate) fn is(
        &self,
        worker: WorkerId,
        observed: &mut Observed,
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

    /// A statement may name the trace that it is part of.
    #[inline]
    pub(crate) fn is_traced(&self, observed: &mut Observed, sql: &[u8]) {
        if self.traces.is_some() && observed.trace.is_none() {
            observed.trace = TraceParent::of(sql);
        }
    }

    /// The client names the trace beside the statement.
    pub(crate) fn belongs_to(&self, observed: &mut Observed, trace: &str) {
        if self.traces.is_some() {
            observed.trace = TraceParent::read(trace);
        }
    }

    /// The statements of traces that have ended since this was called last.
    pub fn take_traced(&self) -> Vec<TracedStatement> {
        self.traces.as_ref().map_or_else(Vec::new, Traces::take)
    }

    /// A command has ended.
    pub(crate) fn ended(&self, worker: WorkerId, observed: &mut Observed, end: &Ended<'_>) {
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
        counted.digests.count(slot, took, failed, shards, second);
        let parent = observed.trace.take();
        if took < self.slow_from && parent.is_none() {
            return;
        }
        let digest = counted.digests.named(slot);
        drop(counted);
        let Some((id, text, database)) = digest else { return };
        let single = (observed.shards.len() == 1).then_some(took);
        let shard_time = |shard: &ShardId| {
            let time = observed.times.iter().find(|(on, _)| on == shard).map(|(_, took)| *took);
            ShardTime { shard: *shard, took: time.or(single) }
        };
        let shards: Vec<ShardTime> = observed.shards.iter().map(shard_time).collect();
        if let (Some(traces), Some(parent)) = (&self.traces, parent) {
            traces.push(TracedStatement {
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
        if took < self.slow_from {
            return;
        }
        self.slow.push(SlowStatement {
            number: 0,
            unix_ms: self.unix(end.ended).as_millis() as u64,
            took,
            digest: id,
            text,
            sample: end.sample.clone(),
            database,
            user: end.user.to_owned(),
            host: end.host.to_owned(),
            session: end.session,
            error: end.error,
            shards,
        });
    }

    /// All digests that are kept, those of all threads together.
    pub fn digests(&self) -> DigestTotals {
        let mut totals = DigestTotals::default();
        for worker in &self.workers {
            worker.lock().digests.add_to(&mut totals);
        }
        totals
    }

    /// Some of the transactions of the last hours, with the keys that they reached. Minutes of several
    /// threads are listed one by one.
    pub fn sampled(&self) -> Vec<SampledMinute> {
        let of = |worker: &Mutex<Worker>| worker.lock().samples.all().cloned().collect::<Vec<_>>();
        self.workers.iter().flat_map(of).collect()
    }

    /// Slow statements with a number above this one, the oldest first.
    pub fn slow_since(&self, number: u64) -> Vec<Arc<SlowStatement>> {
        self.slow.since(number)
    }

    /// The number of the newest slow statement.
    pub fn slow_last(&self) -> u64 {
        self.slow.last()
    }

    /// Points not older than `span`, and how many seconds each stands for.
    pub fn series(&self, span: Duration) -> (u64, Vec<Point>) {
        self.series.lock().points(span)
    }

    /// Points that somebody does not know who keeps them.
    pub(crate) fn points_after(&self, known: &Known, points_max: usize) -> Vec<Point> {
        self.series.lock().after(known, points_max)
    }

    /// The last second.
    pub fn last_point(&self) -> Option<Point> {
        self.series.lock().last()
    }

    /// What the clients do and feel.
    pub(crate) fn load(&self) -> ProxyLoad {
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

    /// Makes a point of what was counted since the last one.
    pub(crate) fn make_point(&self, sessions: u64, running: u64) {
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
        let statistics = Statistics::new(2, Duration::from_millis(10), false);
        let begin = Instant::now();
        for (worker, millis) in [(0, 1), (0, 2), (1, 30)] {
            let worker = WorkerId(worker);
            let mut observed = Observed::default();
            observed.begin(begin);
            statistics.is(worker, &mut observed, &digest("SELECT ?"), true);
            observed.on_shards([ShardId(7)]);
            let error = (millis == 2).then_some(1_064);
            let ended = begin + Duration::from_millis(millis);
            let (user, host, session, outside) = ("u", "h", 9, true);
            let sample = Some("SELECT 1".into());
            let end = Ended { started: begin, ended, error, user, host, session, outside, sample };
            statistics.ended(worker, &mut observed, &end);
        }
        let totals = statistics.digests();
        let [one] = &totals.digests[..] else { panic!("{totals:?}") };
        assert_eq!((one.calls, one.errors, one.shards), (3, 1, 3));
        assert_eq!((&*one.text, one.database.as_deref()), ("SELECT ?", Some("bank")));
        assert!((29_000..40_000).contains(&one.times.quantile_us(0.99).unwrap()));
        let slow = statistics.slow_since(0);
        assert_eq!(slow.len(), 1);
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
