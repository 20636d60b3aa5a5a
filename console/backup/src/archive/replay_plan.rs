//! Selects the dump and the binlog ranges that restore a shard to a position. No I/O.

use super::record::{BaseDump, BinlogRun, ShardPosition};
use shardline_binlog::gtid::executed::ExecutedGtids;

/// A range of one run's binlog: the transactions after `from`, up to and including `to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BinlogRange {
    /// Run number.
    pub run: u32,
    /// The position before the range is applied.
    pub from: ExecutedGtids,
    /// The position after the range is applied.
    pub to: ExecutedGtids,
}

/// The restore plan of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayPlan {
    /// The dump to load first.
    pub base: BaseDump,
    /// The binlog ranges to replay afterwards, in order.
    pub stretches: Vec<BinlogRange>,
}

/// Plans from the newest dump with a gap-free binlog to `wanted`, if any. Inputs must be sorted.
pub fn plan_replay(
    bases: &[BaseDump],
    runs: &[BinlogRun],
    wanted: &ShardPosition,
) -> Option<ReplayPlan> {
    let before = |base: &&BaseDump| base.run <= wanted.run && wanted.gtid.has(&base.has);
    bases.iter().rev().filter(before).find_map(|base| {
        let stretches = stretches(base, runs, wanted)?;
        Some(ReplayPlan { base: base.clone(), stretches })
    })
}

/// Each run is used up to the start of the next; anything beyond that was lost with its server.
fn stretches(
    base: &BaseDump,
    runs: &[BinlogRun],
    wanted: &ShardPosition,
) -> Option<Vec<BinlogRange>> {
    let (mut at, mut stretches) = (base.has.clone(), Vec::new());
    let place = |number: u32| runs.iter().position(|run| run.number == number);
    for here in place(base.run)?..=place(wanted.run)? {
        let next = runs.get(here + 1).filter(|next| next.number <= wanted.run);
        let to = next.map_or(&wanted.gtid, |next| &next.start);
        let has_gap = |next: &BinlogRun| !next.joins || next.number != runs[here].number + 1;
        if !at.has(&runs[here].start) || next.is_some_and(has_gap) {
            return None;
        }
        if at.has(to) {
            continue;
        }
        let stretch = BinlogRange { run: runs[here].number, from: at, to: to.clone() };
        at = to.clone();
        stretches.push(stretch);
    }
    Some(stretches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::record::DumpFormat;

    fn at(sequence: u64) -> ExecutedGtids {
        format!("0-1-{sequence}").parse().expect("a position")
    }

    fn run(number: u32, start: u64) -> BinlogRun {
        BinlogRun { number, server_id: number, start: at(start), joins: true }
    }

    fn base(run: u32, has: u64) -> BaseDump {
        BaseDump {
            began_ms: has,
            run,
            form: DumpFormat::Statements,
            has: at(has),
            bytes: 0,
            sha256: String::new(),
        }
    }

    fn way(
        bases: &[BaseDump],
        runs: &[BinlogRun],
        run: u32,
        gtid: u64,
    ) -> Option<(u64, Vec<(u32, String)>)> {
        let found = plan_replay(bases, runs, &ShardPosition { run, gtid: at(gtid) })?;
        let stretch = |one: &BinlogRange| (one.run, format!("{}..{}", one.from, one.to));
        Some((found.base.began_ms, found.stretches.iter().map(stretch).collect()))
    }

    #[test]
    fn the_newest_dump_before_the_moment_is_taken() {
        let (bases, runs) = ([base(1, 10), base(1, 50)], [run(1, 5)]);
        let stretch = |from: u64, to: u64| vec![(1, format!("0-1-{from}..0-1-{to}"))];
        assert_eq!(way(&bases, &runs, 1, 60), Some((50, stretch(50, 60))));
        assert_eq!(way(&bases, &runs, 1, 40), Some((10, stretch(10, 40))));
        assert_eq!(way(&bases, &runs, 1, 50), Some((50, vec![])));
        assert_eq!(way(&bases, &runs, 1, 9), None, "before the first");
    }

    #[test]
    fn after_a_failover_the_new_servers_log_counts() {
        // The first server was past 70 when it failed, but those were never acknowledged.
        let (bases, runs) = ([base(1, 10)], [run(1, 5), run(2, 70), run(3, 65)]);
        let expected = vec![(1, "0-1-10..0-1-70".to_owned()), (2, "0-1-70..0-1-90".to_owned())];
        assert_eq!(way(&bases, &runs, 2, 90), Some((10, expected)));
        let all = way(&bases, &runs, 3, 100).expect("a way").1;
        assert_eq!(
            all.last(),
            Some(&(3, "0-1-70..0-1-100".to_owned())),
            "what is there counts once"
        );
    }

    #[test]
    fn a_gap_needs_a_dump_behind_it() {
        let runs = [run(1, 5), run(2, 70)];
        assert_eq!(way(&[base(2, 60)], &runs, 2, 90), None, "its log begins later");
        let gap = [run(1, 5), BinlogRun { joins: false, ..run(2, 200) }];
        assert_eq!(way(&[base(1, 10)], &gap, 2, 220), None);
        let behind = way(&[base(1, 10), base(2, 210)], &gap, 2, 220);
        assert_eq!(behind, Some((210, vec![(2, "0-1-210..0-1-220".to_owned())])));
    }
}
