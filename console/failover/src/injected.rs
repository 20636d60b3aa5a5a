//! Finds the transactions that an operator has made a MySQL replica skip, by giving it their GTIDs. Its
//! binary log has those under its own server id, or they enter `gtid_purged` without having been logged.

use crate::{
    gtid::GtidHistory,
    member::{Member, MemberError},
    probe::ServerStatus,
};
use shardline_admin::server::number;
use shardline_binlog::Position;
use shardline_mysql::version::status_statement;
use std::ops::ControlFlow;

const STOPS_AND_STARTS: &str =
    "SHOW GLOBAL STATUS WHERE variable_name IN ('Com_replica_stop', 'Com_replica_start')";
/// So much new log is searched without a sign of an intervention. On a busier shard, an operator must
/// stop the applier or give it a GTID that has not arrived yet.
const ALWAYS_SEARCHED_BYTES: u64 = 64 << 10;

/// How far a server's log is known to have no such transaction.
#[derive(Clone, Debug)]
pub(super) struct SearchedLog {
    pub(super) started_unix_s: u64,
    server_id: String,
    stops_and_starts: u64,
    end: Position,
    /// Read after `end`.
    executed: GtidHistory,
    purged: GtidHistory,
}

impl Member {
    /// Looks for such a transaction since `last`, and advances that.
    pub(super) async fn find_injected(
        &mut self,
        status: &ServerStatus,
        last: &mut Option<SearchedLog>,
    ) -> Result<bool, MemberError> {
        // The position of a former primary cannot be read while a commit waits.
        let Some(replication) = status.replication.as_ref().filter(|_| !status.has_waiting_commit)
        else {
            return Ok(false);
        };
        let now = self.log_state(status).await?;
        // After a restart the log may be another one, so a failed search is not repeated.
        let earlier = last.take_if(|it| it.started_unix_s != now.started_unix_s);

        let is_found = if let Some(last) = last {
            let growth = (last.end.file == now.end.file)
                .then(|| now.end.offset.saturating_sub(last.end.offset));
            let is_due = last.stops_and_starts != now.stops_and_starts
                || !replication.applying
                || !last.executed.clone().with(&replication.received).contains(&status.history)
                || growth.is_none_or(|it| it <= ALWAYS_SEARCHED_BYTES);
            self.has_unlogged(last, &now).await?
                || (is_due && growth != Some(0) && self.has_own_event(status, last, &now).await?)
        } else if let Some(earlier) = earlier {
            self.has_own_event(status, &earlier, &now).await?
        } else {
            false
        };
        *last = Some(now);
        Ok(is_found)
    }

    async fn log_state(&mut self, status: &ServerStatus) -> Result<SearchedLog, MemberError> {
        let version = self.value("SELECT VERSION()").await?.unwrap_or_default();
        let end = self.texts(status_statement(&version)).await?.concat();
        let state = self
            .texts("SELECT @@server_id, @@global.gtid_executed, @@global.gtid_purged")
            .await?
            .concat();
        let ([file, offset, ..], [server_id, executed, purged]) = (&end[..], &state[..]) else {
            return Err(self.error("it has no binary log"));
        };
        let counters = self.texts(STOPS_AND_STARTS).await?.concat();
        Ok(SearchedLog {
            started_unix_s: status.instance.started_unix_s,
            server_id: server_id.clone(),
            stops_and_starts: counters.iter().map(|it| number(it)).sum(),
            end: Position { file: file.clone(), offset: number(offset) },
            executed: GtidHistory::parse(executed).unwrap_or_default(),
            purged: GtidHistory::parse(purged).unwrap_or_default(),
        })
    }

    /// Whether new GTIDs count as purged, although the file that would have them still exists.
    async fn has_unlogged(
        &mut self,
        last: &SearchedLog,
        now: &SearchedLog,
    ) -> Result<bool, MemberError> {
        Ok(!last.executed.contains(&now.purged)
            && self.texts("SHOW BINARY LOGS").await?.concat().contains(&last.end.file))
    }

    /// Whether one of the server's own sessions has logged another server's GTID.
    async fn has_own_event(
        &mut self,
        status: &ServerStatus,
        last: &SearchedLog,
        now: &SearchedLog,
    ) -> Result<bool, MemberError> {
        let mut is_found = false;
        let visit = |event: &[String]| {
            let [file, offset, kind, id, end, info] = event else {
                return ControlFlow::Continue(());
            };
            if kind.starts_with("Gtid") && *id == now.server_id {
                // Its own transactions, and the mark of a rebuild, show in its GTIDs.
                let gtid = info.split('\'').nth(1).and_then(GtidHistory::parse).unwrap_or_default();
                is_found = !gtid.is_incomplete() && !gtid.except_from(status.writer).is_empty();
            }
            let is_last =
                *file == now.end.file && number(offset).max(number(end)) >= now.end.offset;
            if is_found || is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        self.visit_events("BINLOG", last.end.clone(), visit).await?;
        Ok(is_found)
    }
}
