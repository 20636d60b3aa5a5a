//! Finds the transactions that an operator has made a MySQL replica skip, by committing their GTIDs with
//! `gtid_next`. Its binary log has those under its own server id.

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

/// How far the log of one server process is known to have no such transaction.
#[derive(Clone, Debug)]
pub(super) struct SearchedLog {
    pub(super) started_unix_s: u64,
    stops_and_starts: u64,
    end: Position,
}

impl Member {
    /// Searches the log since `last`, if the applier was stopped meanwhile. Advances `last`.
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
        let mut row = self.texts("SELECT VERSION(), @@server_id").await?.concat();
        row.extend(self.texts(status_statement(row.first().map_or("", |it| it))).await?.concat());
        let [_, own_id, file, offset, ..] = &row[..] else { return Ok(false) };
        let now = SearchedLog {
            started_unix_s: status.instance.started_unix_s,
            stops_and_starts: self
                .texts(STOPS_AND_STARTS)
                .await?
                .concat()
                .iter()
                .map(|it| number(it))
                .sum(),
            end: Position { file: file.clone(), offset: number(offset) },
        };

        let mut is_found = false;
        if let Some(last) = last.as_ref().filter(|it| it.started_unix_s == now.started_unix_s)
            && (last.stops_and_starts != now.stops_and_starts || !replication.applying)
            && (last.end.file != now.end.file || last.end.offset < now.end.offset)
        {
            let visit = |event: &[String]| {
                let [file, offset, kind, id, _, info] = event else {
                    return ControlFlow::Continue(());
                };
                if kind.starts_with("Gtid") && id == own_id {
                    // Its own transactions, and the mark of a rebuild, show in its GTIDs.
                    let gtid =
                        info.split('\'').nth(1).and_then(GtidHistory::parse).unwrap_or_default();
                    is_found = !gtid.is_incomplete() && !gtid.except_from(status.writer).is_empty();
                }
                let is_beyond = *file == now.end.file && number(offset) >= now.end.offset;
                if is_found || is_beyond {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            self.visit_events("BINLOG", last.end.clone(), visit).await?;
        }
        *last = Some(now);
        Ok(is_found)
    }
}
