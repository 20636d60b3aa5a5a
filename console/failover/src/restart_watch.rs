//! Decides from a replica's probes when, and from where, its binary log must be searched. No I/O.

use crate::{gtid::GtidHistory, probe::ServerStatus};
use shardline_binlog::Position;

/// Transactions that need no search, and a position in the log that is not after them.
#[derive(Clone, Debug)]
pub(super) struct Checkpoint {
    pub(super) passed: GtidHistory,
    pub(super) position: Position,
}

#[derive(Debug, Default)]
pub(super) struct RestartWatch {
    last: Option<ServerStatus>,
    /// From the last probe. It counts once the next one shows that nothing was restarted meanwhile.
    unconfirmed: Option<Checkpoint>,
    checkpoint: Option<Checkpoint>,
    /// Whether the last probe showed a restart, whose skips may not have been complete.
    was_restarted: bool,
    is_search_due: bool,
    /// Whether a `RESET` has begun since the log last grew. It may take several probes.
    is_reset_pending: bool,
}

impl RestartWatch {
    /// Whether the earlier probes were of another process, or of data that has been replaced.
    pub(super) fn is_other_log(&self, status: &ServerStatus) -> bool {
        self.last.as_ref().is_some_and(|last| {
            last.instance.started_unix_s != status.instance.started_unix_s
                || last.history.is_incomplete()
                || !status.history.contains(&last.history)
        })
    }

    /// Whether `RESET MASTER` has deleted the log since the last probe, and with it any gap.
    pub(super) fn is_log_reset(&self, status: &ServerStatus) -> bool {
        let last = self.last.as_ref().and_then(|it| it.trace.as_ref());
        last.zip(status.trace.as_ref()).is_some_and(|(last, now)| {
            let is_shorter = (&now.end.file, now.end.offset) < (&last.end.file, last.end.offset);
            (self.is_reset_pending || now.resets > last.resets) && is_shorter
        })
    }

    /// Processes a probe, and returns where to search, if anywhere.
    pub(super) fn observe(&mut self, status: &ServerStatus) -> Option<Checkpoint> {
        let now = status.trace.as_ref()?;
        let last = self.last.replace(status.clone())?;
        self.is_reset_pending = last.trace.as_ref().is_some_and(|last| {
            now.resets > last.resets || (self.is_reset_pending && now.end == last.end)
        });
        // The position of a stopped replica can be set.
        let is_applying = status.replication.as_ref().is_some_and(|it| it.applying);
        let is_restarted = last.restarts != status.restarts || !is_applying;
        let unconfirmed = self.unconfirmed.take();
        if std::mem::replace(&mut self.was_restarted, is_restarted)
            || is_restarted
            || self.is_search_due
        {
            self.is_search_due = self.checkpoint.is_some();
            return self.checkpoint.clone();
        }
        // An idle replica has passed the empty transactions too, which it does not log.
        let received = status.received();
        let passed = if status.has_passed(&received) { received } else { status.history.clone() };
        let current = Checkpoint { passed, position: last.trace?.end };
        self.checkpoint = unconfirmed.or(self.checkpoint.take()).or_else(|| Some(current.clone()));
        self.unconfirmed = Some(current);
        None
    }

    /// Records where a search has ended.
    pub(super) fn searched(&mut self, end: Checkpoint) {
        (self.checkpoint, self.is_search_due) = (Some(end), false);
    }

    /// Whether the last search has failed.
    pub(super) fn is_search_due(&self) -> bool {
        self.is_search_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::{ApplierTrace, Replication};

    #[test]
    fn a_reset_is_found_if_the_log_shrinks_some_probes_later() {
        let status = |resets: u64, offset: u64| {
            let end = Position { file: "binlog.000001".to_owned(), offset };
            ServerStatus { trace: Some(ApplierTrace { resets, end }), ..ServerStatus::default() }
        };
        for (offset, expected) in [(900, true), (950, false)] {
            let mut watch = RestartWatch::default();
            for probe in [status(0, 900), status(1, 900), status(1, offset)] {
                watch.observe(&probe);
            }
            assert_eq!(watch.is_log_reset(&status(1, 400)), expected);
        }
    }

    #[test]
    fn a_restart_is_searched_from_before_it_until_a_search_succeeds() {
        let mut watch = RestartWatch::default();
        let mut searched_from = |(restarts, offset, succeeds): (u64, u64, bool)| {
            let position = Position { file: "binlog.000001".to_owned(), offset };
            let from = watch.observe(&ServerStatus {
                restarts,
                trace: Some(ApplierTrace { resets: 0, end: position.clone() }),
                replication: Some(Replication { applying: true, ..Replication::default() }),
                ..ServerStatus::default()
            })?;
            if succeeds {
                watch.searched(Checkpoint { position, ..from.clone() });
            }
            Some(from.position.offset)
        };
        let probes = [(1, 4), (1, 5), (1, 6), (1, 7), (2, 8), (2, 9), (2, 10), (2, 11)];
        let found = probes.map(|(restarts, offset)| searched_from((restarts, offset, offset != 9)));
        assert_eq!(found, [None, None, None, None, Some(5), Some(8), Some(8), None]);
    }
}
