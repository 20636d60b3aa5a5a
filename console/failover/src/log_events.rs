//! Finds transactions in a server's binary log or relay log, with `SHOW ... EVENTS`.

use crate::{
    gtid::GtidHistory,
    member::{Member, MemberError},
};
use shardline_binlog::Position;
use shardline_model::sql::quote_string;
use std::ops::ControlFlow;

/// Maximum number of events that one statement lists.
const PAGE_EVENTS: usize = 2_048;
/// The offset of a file's first event.
pub(super) const FIRST_EVENT: u64 = 4;
/// The server's messages for a file that does not exist, and for an event that is cut short.
const NO_SUCH_FILE: &str = "Could not find target log";
const TORN_EVENT: &str = "Wrong offset or I/O error";

/// The transactions of a log that a given history lacks.
#[derive(Debug, Default)]
pub(super) struct LogTail {
    /// Where the first of them begins.
    pub(super) start: Option<Position>,
    /// Those whose last event is in the log.
    pub(super) complete: GtidHistory,
    /// Whether transactions are missing before its first file, or between two.
    pub(super) has_hole: bool,
    /// The position up to which all are applied, whatever the history says.
    pub(super) passed: GtidHistory,
    open: Option<OpenTransaction>,
    /// The file of the last event, unless that was a rotation.
    unclosed_file: Option<String>,
    /// Whether a transaction was seen, and no file has ended without a rotation since. A missing
    /// sequence number is then missing in the source's log too.
    is_unbroken: bool,
}

#[derive(Debug)]
struct OpenTransaction {
    gtid: GtidHistory,
    /// It is one statement without a commit event, such as DDL.
    is_standalone: bool,
}

/// The GTID in the description of a GTID event.
pub(super) fn gtid_of(info: &str) -> Option<GtidHistory> {
    GtidHistory::parse(info.split(' ').skip_while(|word| *word != "GTID").nth(1)?)
}

impl LogTail {
    /// Processes a row of `SHOW ... EVENTS`.
    fn push(&mut self, event: &[String], known: &GtidHistory) {
        let [file, offset, kind, _, _, info] = event else { return };
        self.is_unbroken &= self.unclosed_file.as_ref().is_none_or(|it| it == file);
        self.unclosed_file = (kind != "Rotate").then(|| file.clone());
        if kind == "Gtid" {
            let gtid =
                gtid_of(info).filter(|it| !known.contains(it) && it.count_after(&self.passed) > 0);
            if !std::mem::replace(&mut self.is_unbroken, true)
                && let Some(gtid) = &gtid
            {
                let before = known.clone().with(&self.passed).with(&self.complete);
                self.has_hole |= gtid.count_after(&before) > 1;
            }
            let is_standalone = info.starts_with("GTID");
            self.open = gtid.map(|gtid| OpenTransaction { gtid, is_standalone });
            if self.open.is_some() && self.start.is_none() {
                self.start =
                    offset.parse().ok().map(|offset| Position { file: file.clone(), offset });
            }
            return;
        }
        let ends = |open: &mut OpenTransaction| match kind.as_str() {
            "Xid" | "XA_prepare" => true,
            "Query" | "Query_compressed" => {
                open.is_standalone || info == "COMMIT" || info == "ROLLBACK"
            }
            _ => false,
        };
        if let Some(ended) = self.open.take_if(ends) {
            self.complete = std::mem::take(&mut self.complete).with(&ended.gtid);
        }
    }
}

impl Member {
    /// Finds the transactions in the relay log that `applied` lacks, and that the SQL thread has not passed.
    pub(super) async fn relay_log_tail(
        &mut self,
        applied: &GtidHistory,
    ) -> Result<LogTail, MemberError> {
        let tail = LogTail { passed: self.applier_position().await?, ..LogTail::default() };
        let first = self.first_relay_log().await?;
        self.scan("RELAYLOG", first, applied, tail).await
    }

    pub(super) async fn first_relay_log(&mut self) -> Result<Option<String>, MemberError> {
        self.value("SHOW RELAYLOG EVENTS LIMIT 1").await
    }

    /// Finds the first transaction in the binary log that `known` lacks; `None` if it was purged.
    pub(super) async fn binlog_position_after(
        &mut self,
        known: &GtidHistory,
    ) -> Result<Option<Position>, MemberError> {
        let files = self.texts("SHOW BINARY LOGS").await?;
        for file in files.iter().rev().filter_map(|row| row.first()) {
            let head = format!("SHOW BINLOG EVENTS IN {} LIMIT 3", quote_string(file));
            let before = self.texts(&head).await?.iter().find_map(|event| match &event[..] {
                [_, _, kind, _, _, info] if kind == "Gtid_list" => {
                    GtidHistory::parse(info.trim_matches(['[', ']']))
                }
                _ => None,
            });
            if before.is_some_and(|before| known.contains(&before)) {
                return Ok(self
                    .scan("BINLOG", Some(file.clone()), known, LogTail::default())
                    .await?
                    .start);
            }
        }
        Ok(None)
    }

    /// Reads the file `first` and all later ones of a log that does not grow.
    async fn scan(
        &mut self,
        log: &str,
        first: Option<String>,
        known: &GtidHistory,
        mut tail: LogTail,
    ) -> Result<LogTail, MemberError> {
        if let Some(file) = first {
            let visit = |event: &[String]| {
                tail.push(event, known);
                ControlFlow::Continue(())
            };
            self.visit_events(log, Position { file, offset: FIRST_EVENT }, visit).await?;
        }
        Ok(tail)
    }

    /// Passes the rows of `SHOW ... EVENTS` to `visit`, from a position to the end of the last file.
    pub(super) async fn visit_events(
        &mut self,
        log: &str,
        from: Position,
        mut visit: impl FnMut(&[String]) -> ControlFlow<()>,
    ) -> Result<(), MemberError> {
        let mut next = Some(from);
        while let Some(Position { file, offset }) = next {
            let show = format!("SHOW {log} EVENTS IN {}", quote_string(&file));
            let (mut offset, mut seen, mut count) = (offset.to_string(), 0, PAGE_EVENTS);
            while count > 0 {
                match self.texts(&format!("{show} FROM {offset} LIMIT {seen}, {count}")).await {
                    Ok(events) => {
                        if events.iter().try_for_each(|event| visit(event)).is_break() {
                            return Ok(());
                        }
                        let Some(last) = events.last().and_then(|row| row.get(1)) else { break };
                        // The next page starts at this event, and skips it.
                        (offset, seen) = (last.clone(), 1);
                    }
                    Err(error) if error.reason.contains(NO_SUCH_FILE) => return Ok(()),
                    // A crash can leave one at the end. The events before it count.
                    Err(error) if error.reason.contains(TORN_EVENT) => count /= 2,
                    Err(error) => return Err(error),
                }
            }
            next = next_file(&file).map(|file| Position { file, offset: FIRST_EVENT });
        }
        Ok(())
    }
}

fn next_file(file: &str) -> Option<String> {
    let (stem, number) = file.rsplit_once('.')?;
    Some(format!("{stem}.{:06}", number.parse::<u64>().ok()? + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_number_is_a_hole_at_the_start_or_after_a_torn_file() {
        for (applied, last, next, expected) in [
            (6, "Xid", 9, true),
            (6, "Xid", 8, false),
            (6, "Rotate", 9, false),
            (5, "Rotate", 8, true),
        ] {
            let applied = GtidHistory::parse(&format!("0-1-{applied}")).expect("a history");
            let mut tail = LogTail::default();
            let next = format!("BEGIN GTID 0-1-{next}");
            for (file, kind, info) in [
                ("r.1", "Gtid", "BEGIN GTID 0-1-7"),
                ("r.1", "Xid", ""),
                ("r.1", last, ""),
                ("r.2", "Gtid", &next),
            ] {
                tail.push(&[file, "4", kind, "1", "0", info].map(str::to_owned), &applied);
            }
            assert_eq!(tail.has_hole, expected, "{last}, then {next}");
        }
    }

    #[test]
    fn tail_skips_applied_and_partial_transactions() {
        let events = [
            ("Gtid", "BEGIN GTID 0-1-7"),
            ("Xid", "COMMIT /* xid=1 */"),
            ("Gtid", "BEGIN GTID 0-1-8 cid=3"),
            ("Query", "COMMIT"),
            ("Gtid", "GTID 0-1-9"),
            ("Query", "DROP TABLE t"),
            ("Gtid", "BEGIN GTID 0-1-10"),
            ("Query", "SAVEPOINT `a`"),
        ];
        let applied = GtidHistory::parse("0-1-7").expect("a history");
        let mut tail = LogTail::default();
        for (offset, (kind, info)) in events.into_iter().enumerate() {
            let row = ["relay.000002", &offset.to_string(), kind, "1", "0", info];
            tail.push(&row.map(str::to_owned), &applied);
        }
        assert_eq!(tail.start.map(|start| start.offset), Some(2));
        assert_eq!(tail.complete.to_string(), "0-1-9");
    }
}
