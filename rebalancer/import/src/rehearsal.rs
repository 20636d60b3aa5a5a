//! Rehearses the statements that pass through. Each proxy runs its sampled reads again on both sides,
//! in sessions of its own, and compares the results. Writes are only planned.

use crate::{
    Importer,
    error::{ImportError, Result},
    job,
    server::{Address, Server},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_base::unix_s;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::Epoch,
    import::{ImportRoute, Side},
};
use shardline_mysql::connection::NextRow;
use shardline_passthrough::sampler::Sample;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use xxhash_rust::xxh3::xxh3_64;

/// The kind of the records that hold a [`Report`], named `import-proxy`.
pub const KIND: &str = "import-rehearsal";
/// The interval between two rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two writes of a report.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// The samples that a round has not reached by then are dropped.
const ROUND_MAX: Duration = Duration::from_secs(5);
/// A read is abandoned after this long.
const READ_MAX: Duration = Duration::from_secs(30);
/// The pauses after which a read with different results is tried again, as the copy may be behind.
/// The last attempt first waits until the copy has all earlier changes.
const RETRY_PAUSES_MS: [u64; 3] = [50, 250, 0];
/// Maximum number of digests in one proxy's report.
const DIGESTS_MAX: usize = 250;

/// The rehearsal of one digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RehearsedDigest {
    /// The statement, without its values.
    pub digest: String,
    /// Whether it writes or locks rows, so that it was only planned.
    pub is_write: bool,
    /// The number of samples.
    pub samples: u64,
    /// Reads with the same rows on both sides.
    pub equal: u64,
    /// Reads whose rows differed each time, while the old server's stayed the same.
    pub different: u64,
    /// Reads whose rows kept changing on the old server, so that they could not be compared.
    pub unstable: u64,
    /// Samples that only the cluster rejected.
    pub failed: u64,
    /// The error number of the last of these; 0 if it could not be planned.
    pub error: Option<u16>,
    /// The total time of the reads on the old server, in microseconds.
    pub source_us: u64,
    /// Their total time in the cluster, in microseconds.
    pub cluster_us: u64,
    /// The most shards that a sample reached.
    pub shards_max: u64,
    /// Samples that reached more than one shard.
    pub cross_shard: u64,
}

/// The result of a rehearsal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "RehearsalReport")]
pub struct Report {
    /// The number of statements that have passed through.
    pub passed: u64,
    /// When the last one did, in Unix seconds.
    pub passed_unix_s: Option<u64>,
    /// The digests, those with differences first.
    pub digests: Vec<RehearsedDigest>,
    /// The number of samples of further digests, which are not listed.
    pub omitted: u64,
}

impl Report {
    fn add(&mut self, new: RehearsedDigest, digests_max: usize) {
        let Some(known) = self.digests.iter_mut().find(|it| it.digest == new.digest) else {
            match self.digests.len() < digests_max {
                true => self.digests.push(new),
                false => self.omitted += new.samples,
            }
            return;
        };
        known.samples += new.samples;
        known.equal += new.equal;
        known.different += new.different;
        known.unstable += new.unstable;
        known.failed += new.failed;
        known.source_us += new.source_us;
        known.cluster_us += new.cluster_us;
        known.cross_shard += new.cross_shard;
        (known.error, known.shards_max) =
            (new.error.or(known.error), new.shards_max.max(known.shards_max));
    }
}

/// The names and versions of an import's records.
pub(crate) fn records(catalog: &Catalog, import: u32) -> Vec<(String, Epoch)> {
    let all = catalog.records.get(KIND).into_iter().flatten();
    let own = all.filter(|(name, _)| name.starts_with(&format!("{import}-")));
    own.map(|(name, record)| (name.clone(), record.version)).collect()
}

/// Combines the reports of all proxies.
pub fn report(catalog: &Catalog, import: u32) -> Report {
    let mut all = Report::default();
    for (name, _) in records(catalog, import) {
        let one: Report = job::read(catalog, KIND, &name).map(|it| it.0).unwrap_or_default();
        (all.passed, all.omitted) = (all.passed + one.passed, all.omitted + one.omitted);
        all.passed_unix_s = all.passed_unix_s.max(one.passed_unix_s);
        one.digests.into_iter().for_each(|digest| all.add(digest, usize::MAX));
    }
    all.digests.sort_by_key(|it| std::cmp::Reverse((it.different + it.failed, it.samples)));
    all
}

/// One proxy's rehearsal of one import.
#[derive(Default)]
struct Rehearsal {
    /// Sessions on the source and in the cluster.
    sessions: Option<[Server; 2]>,
    /// What is not yet in the proxy's record.
    unsaved: Report,
    saved_at: Option<Instant>,
}

/// Rehearses this proxy's samples, forever.
pub(crate) async fn run(importer: &Importer) {
    let mut all = BTreeMap::<u32, Rehearsal>::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (sampled, began) = (importer.host.take_samples(), Instant::now());
        let routes: Vec<_> = importer.meta.catalog().import_routes().map(|it| it.0).collect();
        all.retain(|id, _| routes.iter().any(|route| route.id == *id));
        for route in &routes {
            let own = all.entry(route.id).or_default();
            if let Some(count) = sampled.counts.get(&route.id) {
                (own.unsaved.passed, own.unsaved.passed_unix_s) =
                    (own.unsaved.passed + count, Some(unix_s()));
            }
            own.save(importer, route.id).await;
            let samples = sampled.samples.iter().filter(|sample| sample.import == route.id);
            for sample in samples.take_while(|_| {
                began.elapsed() < ROUND_MAX && comparable(importer, route.id).is_some()
            }) {
                match tokio::time::timeout(READ_MAX, own.rehearse(importer, route, sample)).await {
                    Ok(Ok(digest)) => own.unsaved.add(digest, DIGESTS_MAX),
                    Ok(Err(_)) | Err(_) => own.sessions = None,
                }
            }
        }
    }
}

/// Returns an import if its copy is complete, and the source still serves.
fn comparable(importer: &Importer, id: u32) -> Option<job::Job> {
    let (job, _) = job::read::<job::Job>(&importer.meta.catalog(), job::JOBS, &id.to_string())?;
    (job.state == job::State::Ready && job.problem.is_none()).then_some(job)
}

/// Waits until the copy has everything that the source has now. The caller limits the time.
async fn wait_for_copy(importer: &Importer, id: u32) -> Result<()> {
    let job = || comparable(importer, id).ok_or(ImportError::Superseded);
    let end = importer.sides(&job()?.settings)?.log(Side::Source).await?.end().await?;
    while job()?.checkpoint.position.precedes(&end) {
        tokio::time::sleep(INTERVAL).await;
    }
    Ok(())
}

async fn open(address: Address) -> Result<Server> {
    let mut server = address.open_plain().await?;
    // A stored function must not write a second time.
    server.run("SET SESSION TRANSACTION READ ONLY").await.map(|()| server)
}

/// Runs a read, and returns its time and a checksum of its rows, or its error number.
async fn read(server: &mut Server, sample: &Sample) -> Result<(u64, Result<u64, u16>)> {
    let is_ordered = sample.digest.to_ascii_uppercase().contains("ORDER BY");
    let (began, mut checksum) = (Instant::now(), 0_u64);
    let rows = async {
        server.connection.start_rows(sample.sql.as_bytes()).await?;
        while let NextRow::Row(row) = server.connection.next_row().await? {
            checksum = checksum.rotate_left(is_ordered.into()).wrapping_add(xxh3_64(&row));
        }
        Ok(())
    };
    let outcome = match rows.await.map_err(|error| server.failed(error)) {
        Ok(()) => Ok(checksum),
        Err(error) => Err(error.code().filter(|_| error.is_rejection()).ok_or(error)?),
    };
    Ok((began.elapsed().as_micros() as u64, outcome))
}

impl Rehearsal {
    async fn rehearse(
        &mut self,
        importer: &Importer,
        route: &ImportRoute,
        sample: &Sample,
    ) -> Result<RehearsedDigest> {
        // With any other default database, the statement has qualified its names.
        let database = sample.database.as_deref().filter(|it| route.has(it));
        let shards = importer.host.shards_reached(database, &sample.sql);
        let mut result = RehearsedDigest {
            digest: job::shortened(sample.digest.to_string()),
            is_write: sample.is_write,
            samples: 1,
            shards_max: shards.unwrap_or(0) as u64,
            cross_shard: shards.is_some_and(|shards| shards > 1).into(),
            ..RehearsedDigest::default()
        };
        if sample.is_write {
            (result.failed, result.error) =
                (shards.is_none().into(), shards.is_none().then_some(0));
            return Ok(result);
        }
        let sessions = match &mut self.sessions {
            Some(sessions) => sessions,
            None => {
                let source = open(importer.source_address(&route.source)?).await?;
                self.sessions.insert([source, open(importer.cluster_address()?).await?])
            }
        };
        for server in sessions.iter_mut() {
            server.use_database(database.unwrap_or(&route.databases[0])).await?;
            server
                .run(format!("SET sql_mode = {}", sample.sql_mode.as_deref().unwrap_or("DEFAULT")))
                .await?;
        }
        let ([source, cluster], mut answers) = (sessions, Vec::new());
        for pause_ms in [0].into_iter().chain(RETRY_PAUSES_MS) {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            if answers.len() == RETRY_PAUSES_MS.len() {
                wait_for_copy(importer, route.id).await?;
            }
            let (wanted, got);
            (result.source_us, wanted) = read(source, sample).await?;
            (result.cluster_us, got) = read(cluster, sample).await?;
            answers.push(wanted);
            match (wanted, got) {
                _ if wanted == got => result.equal = 1,
                (Ok(_), Err(code)) => (result.failed, result.error) = (1, Some(code)),
                _ if answers.iter().any(|earlier| *earlier != wanted) => result.unstable = 1,
                _ => continue,
            }
            return Ok(result);
        }
        Ok(RehearsedDigest { different: 1, ..result })
    }

    /// Adds the new results to this proxy's record, if that is due.
    async fn save(&mut self, importer: &Importer, import: u32) {
        let is_due = self.saved_at.is_none_or(|at| at.elapsed() >= SAVE_INTERVAL);
        let Some((proxy, _)) =
            importer.host.lease().filter(|_| is_due && self.unsaved != Report::default())
        else {
            return;
        };
        let name = format!("{import}-{proxy}");
        let (saved, version) = job::read::<Report>(&importer.meta.catalog(), KIND, &name).unzip();
        let mut report = saved.unwrap_or_default();
        (report.passed, report.omitted) =
            (report.passed + self.unsaved.passed, report.omitted + self.unsaved.omitted);
        report.passed_unix_s = report.passed_unix_s.max(self.unsaved.passed_unix_s);
        self.unsaved.digests.iter().for_each(|digest| report.add(digest.clone(), DIGESTS_MAX));
        self.saved_at = Some(Instant::now());
        let Ok(applied) =
            importer.meta.propose(job::put(KIND, name.clone(), version, &report)).await
        else {
            return;
        };
        self.unsaved = Report::default();
        if importer.meta.catalog().import_route(import).is_none() {
            // The import has just ended. If this fails, a small record stays.
            let _ = importer
                .meta
                .propose(Change::DropRecord { kind: KIND.into(), name, from: applied.epoch })
                .await;
        }
    }
}
