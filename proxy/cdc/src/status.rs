//! The current position and the files of the cluster binlog.

use crate::{
    CdcError, ClusterBinlog,
    checkpoint::{File, Tail},
    identity::Identity,
    mark::{Mark, Markers},
    store::{Head, Store},
};
use std::time::{Duration, Instant};

/// How long a statement waits for the binlog to include everything that was committed before it.
pub const CATCH_UP_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(15);

/// The state of the cluster binlog at one time.
#[derive(Clone, Debug)]
pub struct Status {
    /// The server that the cluster appears to be.
    pub identity: Identity,
    /// Its state.
    pub head: Head,
    /// The files that are not purged, oldest first.
    pub files: Vec<File>,
}

impl Status {
    /// Returns the end of the binlog.
    ///
    /// # Errors
    /// The binlog has not begun.
    pub fn tail(&self) -> Result<Tail, CdcError> {
        let starting = || CdcError::Unavailable("the cluster binlog is still starting".to_owned());
        self.head.checkpoint.tail.ok_or_else(starting)
    }

    /// Returns the row of SHOW MASTER STATUS, with MySQL's columns.
    ///
    /// # Errors
    /// The binlog has not begun.
    pub fn master_status(&self) -> Result<Vec<String>, CdcError> {
        let Tail { file, transactions } = self.tail()?;
        let (name, gtids) =
            (self.identity.file_name(file.number), self.identity.gtids(transactions));
        Ok(vec![name, file.bytes.to_string(), String::new(), String::new(), gtids.to_string()])
    }

    /// Returns the rows of SHOW BINARY LOGS, with MySQL's columns.
    pub fn binary_logs(&self) -> Vec<Vec<String>> {
        let row = |file: &File| {
            vec![self.identity.file_name(file.number), file.bytes.to_string(), "No".to_owned()]
        };
        self.files.iter().map(row).collect()
    }

    /// Returns the number of purged transactions.
    pub fn purged(&self) -> u64 {
        self.files.first().map_or(0, |file| file.preceding)
    }
}

impl ClusterBinlog {
    /// Reads the state of the binlog as it is.
    pub async fn status(&self) -> Result<Status, CdcError> {
        self.status_after(&[]).await
    }

    /// Waits until the binlog has everything that was committed before this call. While writes are
    /// locked, its end is therefore exactly the position of a snapshot.
    ///
    /// # Errors
    /// A shard is unavailable, or the binlog has not caught up within `limit`.
    pub async fn caught_up(&self, limit: Duration) -> Result<Status, CdcError> {
        let deadline = Instant::now() + limit;
        let waited = async {
            loop {
                let stream = self.settings().ok_or_else(CdcError::disabled)?.id;
                let attempt = async {
                    let marks =
                        Markers::open(self, stream, self.serving_shards()).await?.mark().await?;
                    self.status_after(&marks).await
                };
                match attempt.await {
                    // A failover may be under way.
                    Err(CdcError::Shard { .. } | CdcError::Unavailable(_))
                        if Instant::now() + POLL_INTERVAL * 40 < deadline =>
                    {
                        tokio::time::sleep(POLL_INTERVAL * 20).await;
                    }
                    done => return done,
                }
            }
        };
        if let Ok(done) = tokio::time::timeout(limit, waited).await {
            return done;
        }
        let problem = self.status().await?.head.problem;
        let reason = problem.unwrap_or_else(|| "see `shardline cdc status`".to_owned());
        let seconds = limit.as_secs();
        Err(CdcError::Unavailable(format!(
            "the cluster binlog did not catch up within {seconds} s: {reason}"
        )))
    }

    async fn status_after(&self, marks: &[Mark]) -> Result<Status, CdcError> {
        let settings = self.settings().ok_or_else(CdcError::disabled)?;
        let mut store = Store::open(self, settings.id, settings.shard).await?;
        loop {
            let head = store.head().await?;
            let is_merged = |(shard, mark): &Mark| {
                let mut shards = head.checkpoint.progress.shards.iter();
                shards.any(|it| it.shard == *shard && it.mark >= *mark)
                    && head.checkpoint.tail.is_some()
            };
            if marks.iter().all(is_merged) {
                let current = head.checkpoint.tail.map(|tail| tail.file);
                let mut files = store.closed_files().await?;
                files.retain(|file| current.is_some_and(|current| file.number < current.number));
                files.extend(current);
                return Ok(Status { identity: self.identity(&settings), head, files });
            }
            let catalog = self.meta.catalog();
            let is_gone = marks.iter().any(|(shard, _)| !catalog.shards.contains_key(shard));
            if is_gone
                || catalog
                    .binlog()
                    .is_none_or(|(now, _)| (now.id, now.shard) != (settings.id, settings.shard))
            {
                return Err(CdcError::Unavailable(
                    "the cluster binlog was reconfigured".to_owned(),
                ));
            }
            drop(catalog);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
