//! Times without a majority of the metadata nodes, in which no primary is replaced. The journal is in the catalog, so it is told
//! afterwards. Pure.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

/// Shorter ones are elections.
const LENGTH_MIN: Duration = Duration::from_secs(5);
/// Who does not come to lead so soon after one was cut off alone, or leaves the note to another.
const TOLD_WITHIN: Duration = Duration::from_secs(15);

/// What one supervisor knows of them.
#[derive(Debug, Default)]
pub(super) struct Outage {
    since: Option<Instant>,
    /// The last one, until it is told.
    over: Option<Range<Instant>>,
}

impl Outage {
    /// After a question to the metadata service, from its beginning to its end: the note that is due, if any.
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
            "for {} s the supervisor has reached no majority of the metadata nodes, and could not have replaced a \
             primary; see that they do not fail together: shardline cluster nodes",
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
