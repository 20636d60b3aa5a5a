//! Finds the transactions that an operator has made a MariaDB replica skip. A skip counter is used up
//! between two probes, but it needs a `START SLAVE`, and leaves a gap in the replica's own binary log.

use crate::{
    gtid::GtidHistory,
    log_events::gtid_of,
    member::{LOOK_MAX, Member},
    probe::ServerStatus,
};
use shardline_binlog::Position;
use shardline_model::sql::quote_string;

/// Maximum number of events that are searched for a gap.
const EVENTS_MAX: usize = 20_000;

/// What a probe shows of the statements that control replication, and of the binary log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplierTrace {
    /// The number of `START SLAVE` statements.
    pub(crate) starts: u64,
    /// The number of `CHANGE MASTER` and `RESET` statements, after which a gap proves nothing.
    pub(crate) changes: u64,
    /// The end of the binary log. It is read after the GTIDs.
    pub(crate) end: Position,
}

/// The probes of one server so far.
#[derive(Debug, Default)]
pub(super) struct SkipWatch {
    /// The start of the process that `last` is from.
    started_unix_s: u64,
    last: Option<ApplierTrace>,
    /// Transactions that were not skipped, and a position that is not after them.
    verified: Option<(GtidHistory, Position)>,
    /// The history when a start was seen. A gap shows only once a later transaction is logged.
    started_at: Option<GtidHistory>,
}

impl SkipWatch {
    /// Processes a probe, and returns where to search, if anywhere.
    fn step(&mut self, status: &ServerStatus) -> Option<(GtidHistory, Position)> {
        let now = status.trace.as_ref()?;
        let last = self.last.replace(now.clone());
        let started_unix_s = status.instance.started_unix_s;
        let is_same_process =
            std::mem::replace(&mut self.started_unix_s, started_unix_s) == started_unix_s;
        let Some(last) = last.filter(|it| is_same_process && it.changes == now.changes) else {
            (self.verified, self.started_at) = (None, None);
            return None;
        };
        if last.starts != now.starts {
            self.started_at = Some(status.history.clone());
            return self.verified.clone();
        }
        if self.started_at.as_ref() == Some(&status.history) {
            return None;
        }
        // An idle replica has passed the empty transactions too, which it does not log.
        let received = status.received();
        let passed = if status.has_passed(&received) { received } else { status.history.clone() };
        let earlier = self.verified.replace((passed, last.end));
        self.started_at.take().and(earlier)
    }
}

/// Whether the transactions that continue `known` lack a sequence number.
fn has_gap(mut known: GtidHistory, logged: impl Iterator<Item = GtidHistory>) -> bool {
    for gtid in logged {
        if known.has_gap_before(&gtid) {
            return true;
        }
        known = known.with(&gtid);
    }
    false
}

impl Member {
    /// Whether a replica in this state is found to have skipped a transaction since its last probes.
    pub(super) async fn has_skipped(&mut self, status: &ServerStatus) -> bool {
        let Some((known, Position { file, offset })) = self.skips.step(status) else {
            return false;
        };
        let show = format!(
            "SHOW BINLOG EVENTS IN {} FROM {offset} LIMIT {EVENTS_MAX}",
            quote_string(&file)
        );
        let events = self.ask(&show, LOOK_MAX).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot check whether a restarted replica has skipped a transaction");
            Vec::new()
        });
        let logged = events.iter().filter_map(|event| {
            let text = |at| event.get_opt::<String, _>(at)?.ok();
            gtid_of(&text(5)?).filter(|_| text(2).as_deref() == Some("Gtid"))
        });
        has_gap(known, logged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(text: &str) -> GtidHistory {
        GtidHistory::parse(text).expect("a history")
    }

    #[test]
    fn a_gap_is_a_missing_number_of_a_known_domain() {
        for (logged, expected) in
            [("0-1-6 0-1-7 0-2-8 5-2-90 0-2-9", false), ("0-1-9", true), ("0-1-8 0-1-10", true)]
        {
            assert_eq!(
                has_gap(history("0-3-2,0-1-7"), logged.split(' ').map(history)),
                expected,
                "{logged}"
            );
        }
    }

    #[test]
    fn a_start_is_searched_until_a_later_transaction_is_logged() {
        let mut watch = SkipWatch::default();
        let mut searched_from = |starts, changes, number: u64| {
            let end = Position { file: "binlog.000001".to_owned(), offset: number };
            let trace = Some(ApplierTrace { starts, changes, end });
            let history = history(&format!("0-1-{number}"));
            watch
                .step(&ServerStatus { trace, history, ..ServerStatus::default() })
                .map(|it| it.1.offset)
        };
        let probes = [(1, 0, 5), (1, 0, 6), (2, 0, 6), (2, 0, 6), (2, 0, 8), (2, 0, 9), (3, 1, 20)];
        let found = probes.map(|(starts, changes, number)| searched_from(starts, changes, number));
        assert_eq!(found, [None, None, Some(5), None, Some(5), None, None]);
    }
}
