//! Verifies a backup's checksums: every byte of every file, and every row of every table.

use super::{
    checksum::RowChecksum, progress::Progress, store::StoredBackup, worker_pool::WorkerPool,
};
use shardline_admin::error::OperationError;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Maximum number of problems reported. Any one of them calls for a new backup.
pub const FINDINGS_MAX: usize = 100;

/// Reads all files and returns the problems found, at most [`FINDINGS_MAX`].
///
/// # Errors
/// The worker threads cannot start. An unreadable file is a finding, not an error.
pub async fn check(
    kept: &Arc<StoredBackup>,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    progress.begin("verifying files", kept.manifest.rows());
    let crew = WorkerPool::start("backup-check", workers)?;
    let next = Arc::new(AtomicUsize::new(0));
    let all = (0..workers.max(1)).map(|_| {
        let (kept, next, progress) = (kept.clone(), next.clone(), progress.clone());
        async move { Ok(verify_parts(&kept, &next, &progress)) }
    });
    let mut findings = crew.all(all).await?.concat();
    for table in &kept.manifest.tables {
        let mut content = RowChecksum::default();
        table.parts.iter().for_each(|part| content.join(part.content));
        if content != table.content {
            findings.push(format!("{}: files are missing from the manifest", table.full_name()));
        }
    }
    if let Some(part) = &kept.manifest.configuration
        && let Err(error) = kept.check(part)
    {
        findings.push(format!("{} (configuration): {error}", part.file));
    }
    findings.sort();
    findings.truncate(FINDINGS_MAX);
    Ok(findings)
}

/// Worker loop: verifies files until none are left, and returns the problems found.
fn verify_parts(kept: &StoredBackup, next: &AtomicUsize, progress: &Progress) -> Vec<String> {
    let mut findings = Vec::new();
    while let Some((table, part)) = kept.manifest.parts().nth(next.fetch_add(1, Relaxed)) {
        if let Err(error) = kept.check(part) {
            findings.push(format!("{} ({}): {error}", part.file, table.full_name()));
        }
        progress.count(part.content.rows, part.text_bytes);
    }
    findings
}
