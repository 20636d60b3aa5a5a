//! Chains entries and writes them to the files and to syslog. A batch is kept until both have it.

use crate::{
    Buffer,
    chain::Chain,
    files::{self, AuditDirectory},
    statement::write_event,
    syslog::Syslog,
};
use shardline_model::retention_clock::RetentionClock;
use shardline_policy::SqlAuditPolicy;
use std::{io, path::Path};

#[derive(Debug, Default)]
pub(crate) struct Writer {
    pub(crate) clock: RetentionClock,
    chain: Chain,
    directory: Option<AuditDirectory>,
    /// The connection, and the policy's text for it.
    syslog: Option<(String, Syslog)>,
    /// The chained lines that the files and syslog do not have yet.
    unwritten: Vec<u8>,
    unsent: Vec<u8>,
}

impl Writer {
    /// Writes what an earlier call left, and then the entries that `take` returns. Returns their
    /// number.
    pub(crate) fn write(
        &mut self,
        policy: &SqlAuditPolicy,
        path: Option<&Path>,
        take: impl FnOnce() -> Buffer,
    ) -> Result<u64, String> {
        let in_files = |error: io::Error| match path {
            Some(path) => format!("cannot write to {}: {error}", path.display()),
            None => error.to_string(),
        };
        if !policy.files {
            // Files that are enabled again continue their own chain.
            self.directory = None;
        }
        let delivered = self
            .open(policy, path)
            .map_err(in_files)
            .and_then(|()| self.deliver(policy, &in_files));
        if policy.is_on() {
            delivered?;
        } else if delivered.is_err() {
            // Turning the audit off ends its failure.
            *self = Self::default();
            take();
            return Ok(0);
        }
        let Buffer { lines, lost } = take();
        let first = self.chain.seq;
        if !lines.is_empty() {
            self.chain_batch(policy, &lines, lost);
        }
        self.deliver(policy, &in_files).map(|()| self.chain.seq - first)
    }

    /// Opens the directory and makes room for the next batch.
    fn open(&mut self, policy: &SqlAuditPolicy, path: Option<&Path>) -> io::Result<()> {
        if policy.files && policy.is_on() && self.directory.is_none() {
            let missing = || {
                io::Error::other("the proxy has no audit directory; start it with --sql-audit-dir")
            };
            let (directory, chain) = AuditDirectory::open(path.ok_or_else(missing)?)?;
            directory.purge(policy, self.clock)?;
            (self.directory, self.chain) = (Some(directory), chain.unwrap_or(self.chain));
        }
        let Some(directory) = &mut self.directory else { return Ok(()) };
        if self.unwritten.is_empty() && directory.needs_file(policy) {
            directory.purge(policy, self.clock)?;
            directory.begin_file(self.chain.seq + 1)?;
            self.chain_event(policy, "start", &self.chain.start_fields());
        }
        Ok(())
    }

    fn chain_event(&mut self, policy: &SqlAuditPolicy, event: &str, fields: &str) {
        let mut line = Vec::new();
        write_event(&mut line, event, fields);
        self.chain_batch(policy, &line, 0);
    }

    fn chain_batch(&mut self, policy: &SqlAuditPolicy, lines: &[u8], lost: u64) {
        let start = self.unwritten.len();
        files::lines(lines).for_each(|line| self.chain.append(line, &mut self.unwritten));
        if policy.syslog.is_some() {
            self.unsent.extend_from_slice(&self.unwritten[start..]);
        }
        if lost > 0 {
            self.chain_event(policy, "lost", &format!(r#""entries":{lost}"#));
        }
    }

    fn deliver(
        &mut self,
        policy: &SqlAuditPolicy,
        in_files: &dyn Fn(io::Error) -> String,
    ) -> Result<(), String> {
        if let Some(directory) = &mut self.directory {
            directory.append(&self.unwritten).map_err(in_files)?;
        }
        self.unwritten.clear();
        if let Some((text, target)) = policy.syslog.as_ref().zip(policy.syslog_target())
            && !self.unsent.is_empty()
        {
            let known = self.syslog.take().filter(|(known, _)| known == text);
            let syslog = known.map_or_else(|| Syslog::connect(target), |(_, syslog)| Ok(syslog));
            let sent = syslog.and_then(|mut syslog| syslog.send(&self.unsent).map(|()| syslog));
            let syslog =
                sent.map_err(|error| format!("cannot send to syslog at {text}: {error}"))?;
            self.syslog = Some((text.clone(), syslog));
        }
        self.unsent.clear();
        Ok(())
    }

    /// Applies the retention.
    pub(crate) fn purge(&self, policy: &SqlAuditPolicy) {
        if let Some(Err(error)) = self.directory.as_ref().map(|it| it.purge(policy, self.clock)) {
            tracing::warn!(%error, "cannot delete old SQL audit files");
        }
    }
}
