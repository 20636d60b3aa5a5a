//! Samples the statements that pass through, for the rehearsal. Clients never wait for it.

use parking_lot::Mutex;
use shardline_model::import::ImportRoute;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

/// Maximum number of samples that wait; later ones are dropped.
const QUEUED_MAX: usize = 256;
/// Longer statements are not sampled.
pub const BYTES_MAX: usize = 64 << 10;
/// Maximum number of digests that are counted. The counts then start again.
const DIGESTS_MAX: usize = 10_000;
/// The counts also start again after this long, so a rare statement gets another chance if its
/// sample was dropped.
const COUNTS_AGE_MAX: Duration = Duration::from_secs(60);

/// A statement to rehearse.
#[derive(Clone, Debug)]
pub struct Sample {
    /// The import's id.
    pub import: u32,
    /// The statement's digest, without values.
    pub digest: Arc<str>,
    /// The session's default database.
    pub database: Option<String>,
    /// The session's `sql_mode` as an SQL literal, if it has set one.
    pub sql_mode: Option<String>,
    /// The statement, with its values.
    pub sql: String,
    /// Whether it writes or locks, so that it is only planned.
    pub is_write: bool,
}

/// What has passed through since the last [`Sampler::take`].
#[derive(Debug, Default)]
pub struct Sampled {
    /// The number of statements, by import.
    pub counts: BTreeMap<u32, u64>,
    /// The samples.
    pub samples: Vec<Sample>,
}

/// The samples of one proxy.
#[derive(Debug, Default)]
pub struct Sampler(Mutex<(Sampled, Executions)>);

/// The number of executions, by import and digest, and when the counting began.
type Executions = (HashMap<(u32, u64), u64>, Option<Instant>);

impl Sampler {
    /// Counts a statement, and returns whether to sample it. The first of each digest is sampled.
    pub fn count(&self, route: &ImportRoute, digest: u64) -> bool {
        let (sampled, (digests, _)) = &mut *self.0.lock();
        *sampled.counts.entry(route.id).or_default() += 1;
        if sampled.samples.len() >= QUEUED_MAX {
            return false;
        }
        if digests.len() >= DIGESTS_MAX {
            digests.clear();
        }
        let (seen, percent) =
            (digests.entry((route.id, digest)).or_default(), route.rehearse_percent);
        *seen += 1;
        (*seen - 1) * u64::from(percent) % 100 < u64::from(percent)
    }

    /// Queues a sample.
    pub fn push(&self, sample: Sample) {
        self.0.lock().0.samples.push(sample);
    }

    /// Takes the counts and the samples.
    pub fn take(&self) -> Sampled {
        let (sampled, executions) = &mut *self.0.lock();
        if executions.1.get_or_insert_with(Instant::now).elapsed() > COUNTS_AGE_MAX {
            *executions = Executions::default();
        }
        std::mem::take(sampled)
    }
}
