//! The SQL audit. Sessions append entries to a buffer, and one task per proxy chains their hashes
//! and writes them to files and syslog. `docs/operations/security.md` describes the format.

mod chain;
mod files;
mod search;
mod statement;
mod syslog;
mod writer;

pub use files::{AuditVerdict, verify_directory};
pub use search::{AuditSearch, SearchResult};
pub use statement::{Actor, AuditedStatement, Outcome};

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use shardline_model::retention_clock::RetentionClock;
use shardline_policy::{AuditFailure, SqlAuditPolicy};
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::Notify;
use writer::Writer;

/// Maximum size of the entries that await writing, in bytes.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// How long entries are collected before they are written, and so what a crash can lose.
const FLUSH_PAUSE: Duration = Duration::from_millis(50);
/// Interval between attempts after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Interval between checks of the retention, which each new file also triggers.
const PURGE_PAUSE: Duration = Duration::from_secs(600);
/// Number of digests whose part of an entry is cached.
const STATEMENTS_MAX: usize = 4_096;

/// The state of one proxy's SQL audit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditStatus {
    /// The directory of its files, if it has one.
    pub directory: Option<String>,
    /// Entries written since the proxy started.
    pub written: u64,
    /// Entries dropped since the proxy started.
    pub lost: u64,
    /// Why entries cannot be written now.
    pub problem: Option<String>,
}

/// Entries without their number and hash, one per line.
#[derive(Debug, Default)]
struct Buffer {
    lines: Vec<u8>,
    /// Entries dropped since the last write.
    lost: u64,
}

/// One proxy's SQL audit.
#[derive(Debug)]
pub struct SqlAudit {
    directory: Option<PathBuf>,
    policy: Mutex<Arc<SqlAuditPolicy>>,
    clock: Mutex<RetentionClock>,
    buffer: Mutex<Buffer>,
    wake: Notify,
    is_failing: AtomicBool,
    status: Mutex<AuditStatus>,
    writer: Mutex<Writer>,
    statements: Cache<u64, Arc<AuditedStatement>>,
}

impl SqlAudit {
    /// Creates an audit whose files are in `directory`, which is created with the first entry.
    pub fn new(directory: Option<PathBuf>) -> Self {
        metrics::counter!("shardline_proxy_sql_audit_lost_total").increment(0);
        let shown = directory.as_ref().map(|path| path.display().to_string());
        Self {
            directory,
            policy: Mutex::default(),
            clock: Mutex::default(),
            buffer: Mutex::default(),
            wake: Notify::new(),
            is_failing: AtomicBool::new(false),
            status: Mutex::new(AuditStatus { directory: shown, ..AuditStatus::default() }),
            writer: Mutex::default(),
            statements: Cache::new(STATEMENTS_MAX),
        }
    }

    /// Sets the policy for writing. A change is itself recorded.
    pub fn configure(&self, policy: &Arc<SqlAuditPolicy>) {
        let old = std::mem::replace(&mut *self.policy.lock(), policy.clone());
        if old != *policy && (old.is_on() || policy.is_on()) {
            let policy = serde_json::to_string(&**policy).unwrap_or_default();
            self.push(|line| {
                statement::write_event(line, "policy", &format!(r#""policy":{policy}"#))
            });
        }
    }

    /// Sets the clock by which files expire.
    pub fn set_retention_clock(&self, clock: RetentionClock) {
        *self.clock.lock() = clock;
    }

    fn writer(&self) -> parking_lot::MutexGuard<'_, Writer> {
        let mut writer = self.writer.lock();
        writer.clock = *self.clock.lock();
        writer
    }

    /// Whether what would be audited must be rejected, because it cannot be recorded.
    #[inline]
    pub fn refuses(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
            && self.policy.lock().on_failure == AuditFailure::Refuse
    }

    /// Returns the audit's state.
    pub fn status(&self) -> AuditStatus {
        self.status.lock().clone()
    }

    /// Appends the entry that `write` formats, or drops it if the buffer is full.
    fn push(&self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut buffer = self.buffer.lock();
        if buffer.lines.len() >= BUFFER_BYTES_MAX / 2 {
            // The rest is for the statements that are already running.
            self.is_failing.store(true, Ordering::Relaxed);
        }
        if buffer.lines.len() >= BUFFER_BYTES_MAX {
            buffer.lost += 1;
            self.status.lock().lost += 1;
            metrics::counter!("shardline_proxy_sql_audit_lost_total").increment(1);
            return;
        }
        if buffer.lines.is_empty() {
            self.wake.notify_one();
        }
        write(&mut buffer.lines);
        buffer.lines.push(b'\n');
    }

    /// Writes the buffered entries. Blocks; returns whether it succeeded.
    pub fn flush(&self) -> bool {
        let (policy, mut writer) = (self.policy.lock().clone(), self.writer());
        let take = || std::mem::take(&mut *self.buffer.lock());
        let written = writer.write(&policy, self.directory.as_deref(), take);
        let mut status = self.status.lock();
        if let Err(problem) = written.as_ref().map(|count| status.written += count)
            && status.problem.as_ref() != Some(problem)
        {
            tracing::error!(problem, "cannot write the SQL audit");
        }
        status.problem = written.err();
        self.is_failing.store(status.problem.is_some(), Ordering::Relaxed);
        status.problem.is_none()
    }

    /// Writes entries as they arrive. Never returns; call [`Self::flush`] after cancelling it.
    pub async fn run(self: Arc<Self>) {
        let mut purged = Instant::now();
        loop {
            if purged.elapsed() >= PURGE_PAUSE {
                let (audit, policy) = (self.clone(), self.policy.lock().clone());
                // A panic is reported by the runtime.
                let _ = tokio::task::spawn_blocking(move || audit.writer().purge(&policy)).await;
                purged = Instant::now();
            }
            if tokio::time::timeout(PURGE_PAUSE, self.wake.notified()).await.is_err() {
                continue;
            }
            tokio::time::sleep(FLUSH_PAUSE).await;
            let flush = || {
                let audit = self.clone();
                tokio::task::spawn_blocking(move || audit.flush())
            };
            while !flush().await.unwrap_or(false) {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_in(audit: &SqlAudit, users: std::ops::Range<u32>) {
        for number in users {
            let user = format!("user \"{number}\"\n");
            audit.record_login(
                &Actor { user: &user, account: None, host: "10.0.0.1", session: number },
                None,
            );
        }
    }

    fn started(directory: &std::path::Path, policy: SqlAuditPolicy) -> SqlAudit {
        let audit = SqlAudit::new(Some(directory.to_owned()));
        audit.configure(&Arc::new(SqlAuditPolicy { logins: true, ..policy }));
        audit
    }

    #[test]
    fn the_chain_survives_rotation_retention_and_a_torn_line() {
        let directory = tempfile::tempdir().expect("a directory");
        let policy = SqlAuditPolicy { file_mib: 1, max_mib: 3, ..SqlAuditPolicy::default() };
        let files = || files::list(directory.path()).expect("files");
        for round in 0..6 {
            let audit = started(directory.path(), policy.clone());
            log_in(&audit, round * 4_000..(round + 1) * 4_000);
            assert!(audit.flush(), "{:?}", audit.status());
            let newest = files().pop().expect("a file");
            let torn = [std::fs::read(&newest).expect("a file"), b"{\"seq\":".to_vec()].concat();
            std::fs::write(newest, torn).expect("written");
        }
        let verdict = verify_directory(directory.path()).expect("readable");
        assert_eq!(verdict.broken_at, None);
        assert!((2..=4).contains(&files().len()) && verdict.entries < 24_000, "{verdict:?}");

        let search = AuditSearch {
            user: Some("user \"23999\"\n".into()),
            limit: 5,
            ..AuditSearch::default()
        };
        let found = started(directory.path(), policy).search(&search).expect("readable").entries;
        assert_eq!((found.len(), &found[0]["session"]), (1, &23_999.into()));

        let file = files().remove(1);
        let text = std::fs::read_to_string(&file).expect("a file");
        std::fs::write(&file, text.replacen("10.0.0.1", "10.0.0.2", 1)).expect("written");
        assert!(verify_directory(directory.path()).expect("readable").broken_at.is_some());
    }

    #[test]
    fn entries_wait_while_they_cannot_be_written() {
        let parent = tempfile::tempdir().expect("a directory");
        let directory = parent.path().join("audit");
        std::fs::write(&directory, "").expect("a file in the way");
        let audit = started(
            &directory,
            SqlAuditPolicy { on_failure: AuditFailure::Refuse, ..Default::default() },
        );
        log_in(&audit, 0..3);
        assert!(!audit.flush() && audit.refuses() && audit.status().problem.is_some());
        std::fs::remove_file(&directory).expect("removed");
        assert!(audit.flush() && !audit.refuses());
        let logins =
            AuditSearch { event: Some("login".into()), limit: 9, ..AuditSearch::default() };
        assert_eq!(audit.search(&logins).expect("readable").entries.len(), 3);
    }
}
