//! Tracks losses of metadata quorum, during which no failover is possible. The journal is stored in
//! the catalog, so an outage is recorded after it ends. No I/O.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

/// Shorter outages are treated as leader elections.
const LENGTH_MIN: Duration = Duration::from_secs(5);
/// Only a supervisor that leads this soon after an outage records it: it may have been local.
const TOLD_WITHIN: Duration = Duration::from_secs(15);

/// One supervisor's view of quorum outages.
#[derive(Debug, Default)]
pub(super) struct Outage {
    since: Option<Instant>,
    /// The last outage, until it is recorded.
    over: Option<Range<Instant>>,
}

impl Outage {
    /// Processes a metadata query that ran during `asked`. Returns a journal entry if one is due.
    pub(super) fn step(
        &mut self,
        asked: Range<Instant>,
        confirmed: bool,
        leads: bool,
    ) -> Option<String> {
        let since = self.since.take().unwrap_or(asked.start);
        if !confirmed {
            self.since = Some(since);
            return None;
        }
        if asked.end - since >= LENGTH_MIN {
            self.over = Some(since..asked.end);
        }
        let over =
            self.over.take_if(|_| leads).filter(|over| asked.end - over.end < TOLD_WITHIN)?;
        Some(format!(
            "for {} s the supervisor had no quorum of metadata nodes and could not have \
             performed a failover; make sure that the nodes do not fail together: shardline \
             cluster nodes",
            (over.end - over.start).as_secs()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_one_is_told_once_by_who_leads_soon_after_it() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        let mut step = |second: u64, confirmed, leads| {
            let now = start + Duration::from_secs(second);
            outage.step(now..now, confirmed, leads)
        };
        assert_eq!([step(0, false, false), step(1, true, true)], [None, None]);
        assert_eq!([step(2, false, false), step(11, true, false)], [None, None]);
        assert!(step(12, true, true).unwrap().starts_with("for 9 s"));
        assert_eq!([step(13, true, true), step(14, false, false)], [None, None]);
        assert_eq!([step(30, true, false), step(60, true, true)], [None, None]);
    }
}
