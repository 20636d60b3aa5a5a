//! Finds the transactions that an operator has made a MariaDB replica skip, with a skip counter, a
//! position or a temporary filter. Each needs a restart of replication, and leaves a gap in the
//! replica's own binary log. So does an empty transaction; the primary's log tells them apart.

use crate::{
    gtid::GtidHistory,
    injected::SearchedLog,
    log_events::{FIRST_EVENT, gtid_of},
    log_gaps::{GapFinder, Gaps, has_effect},
    member::{LOOK_MAX, Member, MemberError},
    probe::{ServerStatus, Skips},
    relay_log::EMPTY_TRANSACTION,
    restart_watch::{Checkpoint, RestartWatch},
};
use shardline_admin::dialect::Dialect;
use shardline_binlog::{Decoder, EventBody, Position, control::Checksum};
use shardline_model::catalog::ServerAddress;
use shardline_mysql::{
    account::{Endpoint, endpoint},
    connection::{Connection, Error},
    stream::BinlogStream,
};
use std::{
    ops::ControlFlow,
    time::{Duration, Instant},
};
use tokio::{task::JoinSet, time::timeout};

/// Timeout of one search in the primary's binary log, which begins at the start of a file.
const LOOKUP_MAX: Duration = Duration::from_secs(300);

/// The server's message for an offset beyond the end of a file.
const BEYOND_END: &str = "Invalid pos specified";
/// After this long without a probe, a log that was reset may be that of a rebuilt replica.
const UNSEEN_REBUILD_MIN: Duration = Duration::from_secs(5);

/// What the probes of one replica have shown so far.
#[derive(Debug, Default)]
pub(super) struct SkipWatch {
    restarts: RestartWatch,
    /// The gaps that the primary has not explained yet, oldest first.
    unexplained: Vec<Gaps>,
    /// The search for the first of them, which may outlast a probe.
    lookup: JoinSet<Option<bool>>,
    /// Only on MySQL.
    searched: Option<SearchedLog>,
    has_skipped: bool,
    probed_at: Option<Instant>,
}

impl SkipWatch {
    /// Asks the primary about the gaps, for at most the time of one probe each.
    async fn explain(&mut self, primary: &Endpoint, history: &GtidHistory) {
        while let Some(gaps) = self.unexplained.first().filter(|it| it.are_within(history)) {
            if self.lookup.is_empty() {
                self.lookup.spawn(look_up(primary.clone(), gaps.clone()));
            }
            let Ok(Some(Ok(Some(has_changes)))) = timeout(LOOK_MAX, self.lookup.join_next()).await
            else {
                return;
            };
            self.has_skipped |= has_changes;
            self.unexplained.remove(0);
        }
    }
}

impl Member {
    /// Searches the binary log of a replica in this state, if its replication was restarted.
    pub(super) async fn find_gaps(&mut self, status: &ServerStatus) {
        if self.dialect == Dialect::Mysql {
            let mut searched = self.skips.searched.clone();
            let is_same_process = searched
                .as_ref()
                .is_some_and(|it| it.started_unix_s == status.instance.started_unix_s);
            match self.find_injected(status, &mut searched).await {
                Ok(is_found) => {
                    self.skips.has_skipped = is_found || (self.skips.has_skipped && is_same_process)
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot check for skipped transactions; will retry")
                }
            }
            self.skips.searched = searched;
            return;
        }
        if self.skips.restarts.is_other_log(status) {
            self.skips = SkipWatch::default();
        } else if self.skips.restarts.is_log_reset(status) {
            let has_skipped =
                self.skips.probed_at.is_some_and(|at| at.elapsed() < UNSEEN_REBUILD_MIN);
            self.skips = SkipWatch { has_skipped, ..SkipWatch::default() };
        }
        self.skips.probed_at = Some(Instant::now());
        let Some(from) = self.skips.restarts.observe(status) else { return };
        let mut found = self.search_log(from.clone()).await;
        let is_invalid_offset = match &found {
            Ok((Some(_), end)) => {
                end.position == from.position && !from.passed.contains(&status.history)
            }
            Ok((None, _)) => false,
            Err(error) => error.reason.contains(BEYOND_END),
        };
        if is_invalid_offset {
            // After a rotation, the server may pair the new file with an offset in the old one.
            let position = Position { offset: FIRST_EVENT, ..from.position };
            found = self.search_log(Checkpoint { position, ..from }).await;
        }
        match found {
            Ok((gaps, end)) => {
                self.skips.restarts.searched(end);
                self.skips.unexplained.extend(gaps);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot check for skipped transactions; will retry")
            }
        }
    }

    /// Whether this replica has skipped a transaction. `history` is the primary's, if it responds.
    pub(super) async fn skips(
        &mut self,
        primary: &ServerAddress,
        history: Option<&GtidHistory>,
    ) -> Skips {
        if let Some(history) = history {
            self.skips.explain(&endpoint(primary, &self.account), history).await;
        }
        if self.skips.has_skipped {
            Skips::Found
        } else if self.skips.restarts.is_search_due() || !self.skips.unexplained.is_empty() {
            Skips::Suspected
        } else {
            Skips::None
        }
    }

    /// The gaps from a checkpoint up to the SQL thread's position, and the checkpoint there.
    async fn search_log(
        &mut self,
        from: Checkpoint,
    ) -> Result<(Option<Gaps>, Checkpoint), MemberError> {
        // It is read first, so that the log has all that was logged up to it.
        let passed = self.passed_transactions().await?;
        let (mut finder, mut position) = (GapFinder::new(from.passed), from.position.clone());
        let mut begun = None;
        let visit = |event: &[String]| {
            let [file, offset, kind, _, _, info] = event else { return ControlFlow::Continue(()) };
            if let Some(gtid) = begun.take().filter(|_| info != EMPTY_TRANSACTION) {
                finder.add_logged(&gtid);
            }
            if kind == "Gtid" {
                if finder.has_reached(&passed) {
                    return ControlFlow::Break(());
                }
                begun = gtid_of(info);
                if let Ok(offset) = offset.parse() {
                    position = Position { file: file.clone(), offset };
                }
            }
            ControlFlow::Continue(())
        };
        self.visit_events("BINLOG", from.position, visit).await?;
        finder.add_passed(&passed);
        let (passed, gaps) = finder.finish();
        Ok((gaps, Checkpoint { passed, position }))
    }
}

/// Whether a transaction in the gaps has changed anything; `None` if the primary cannot tell now.
async fn look_up(primary: Endpoint, gaps: Gaps) -> Option<bool> {
    match timeout(LOOKUP_MAX, has_changes(&primary, gaps)).await.ok()? {
        Ok(found) => Some(found),
        // Nothing can prove any more that they were empty.
        Err(Error::Purged(_) | Error::Binlog(_)) => Some(true),
        Err(error) => {
            tracing::warn!(%error, "cannot look up the transactions that a replica has not logged");
            None
        }
    }
}

async fn has_changes(primary: &Endpoint, mut gaps: Gaps) -> Result<bool, Error> {
    let connection = Connection::open(primary).await?;
    let mut events = BinlogStream::open_after(connection, &gaps.start()).await?;
    let (mut decoder, mut current) = (Decoder::new(Checksum::Crc32), None);
    while !gaps.is_empty() {
        let event = decoder.decode(events.wait().await?);
        let body = event.map_err(|error| Error::Binlog(error.to_string()))?.body;
        if let EventBody::MariadbGtid(event) = &body {
            current = Some(*event);
        }
        let Some(transaction) = current else { continue };
        let (changes, ends) = match &body {
            EventBody::Query(query) => {
                let ends = [&b"COMMIT"[..], b"ROLLBACK"].contains(&&query.sql[..]);
                (has_effect(&query.sql), transaction.standalone || ends)
            }
            other => (matches!(other, EventBody::TableMap(_)), matches!(other, EventBody::Xid(_))),
        };
        if changes && gaps.contains(transaction.gtid) {
            return Ok(true);
        }
        if ends {
            gaps.forget_through(transaction.gtid);
        }
    }
    Ok(false)
}
