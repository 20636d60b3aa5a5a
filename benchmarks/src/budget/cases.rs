//! The cases that have an instruction budget. Each runs in its own process, so the difference
//! between two iteration counts measures only the case.

use super::{
    routing::{INSERT, POINT, Session, TABLES, for_all_tables},
    rows::{ShardResults, result, walk},
};
use anyhow::{bail, ensure};
use shardline_model::{
    hash,
    key::{KeyCharset, KeyCollation, KeyPart, KeyType},
};
use shardline_router::{digest::Digest, lexer::SqlMode};
use std::hint::black_box;

/// A benchmark case and its iteration count.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// Key in the budget file.
    pub name: &'static str,
    /// Description of the measured work.
    pub about: &'static str,
    /// Iterations of the shorter of two runs; the longer has twice as many.
    pub rounds: usize,
}

const fn case(name: &'static str, rounds: usize, about: &'static str) -> Case {
    Case { name, about, rounds }
}

/// All cases that have a budget.
pub const CASES: &[Case] = &[
    case("digest_point_select", 2_000, "digest scan of the sysbench point select"),
    case("hit_point_select", 2_000, "digest, plan-cache hit and bind of the point select"),
    case("hit_point_select_prepared", 2_000, "point select hit, prepared"),
    case("hit_insert", 1_000, "digest, plan-cache hit and bind of a sysbench insert"),
    case("miss_point_select", 500, "digest, parse, plan and insert into the cache"),
    case("relay_1_row", 2_000, "relay packet scan of a 1-row result"),
    case("relay_100_rows", 500, "relay packet scan of a 100-row result"),
    case("slot_of_integer", 4_000, "hash slot of an integer key"),
    case("slot_of_string", 4_000, "hash slot of a 16-byte string key"),
    case("merge_ordered", 10, "ordered merge of 3 shards with 100 rows each"),
    case("merge_groups", 10, "GROUP BY merge of 3 shards with 100 groups each"),
];

/// Runs a case `rounds` times.
///
/// # Errors
/// The case is unknown or fails.
pub fn run(name: &str, rounds: usize) -> anyhow::Result<()> {
    match name {
        "digest_point_select" => {
            let mut digest = Digest::new();
            repeat(rounds, || Ok(digest.scan(black_box(POINT.as_bytes()), SqlMode::default())?))
        }
        "hit_point_select" => routed(rounds, |session| session.route(black_box(POINT), None)),
        "hit_insert" => routed(rounds, |session| session.route(black_box(INSERT), None)),
        "hit_point_select_prepared" => {
            routed(rounds, |session| session.route_prepared(black_box(50_123)))
        }
        "miss_point_select" => {
            let mut session = Session::always_missing()?;
            let texts = for_all_tables(POINT);
            let mut next = 0;
            repeat(rounds, || {
                next = (next + 1) % TABLES as usize;
                session.prepare(&texts[next])
            })
        }
        "relay_1_row" => walked(rounds, 1),
        "relay_100_rows" => walked(rounds, 100),
        "slot_of_integer" => {
            let types = [KeyType::Integer { min: 0, max: i128::from(u32::MAX) }];
            let key = [KeyPart::Integer(50_123)];
            repeat(rounds, || Ok(hash::slot_of(black_box(&key), &types)))
        }
        "slot_of_string" => {
            let types = [text_key()];
            let key = [KeyPart::Text(b"customer-0050123".to_vec())];
            repeat(rounds, || Ok(hash::slot_of(black_box(&key), &types)))
        }
        "merge_ordered" => merged(rounds, &ShardResults::ordered(100)?, 300),
        "merge_groups" => merged(rounds, &ShardResults::grouped(100)?, 100),
        _ => bail!("unknown case {name}"),
    }
}

/// A VARCHAR key under a `_bin` collation.
pub fn text_key() -> KeyType {
    KeyType::Text {
        charset: KeyCharset::Utf8mb4,
        collation: KeyCollation::Bin,
        chars_max: 64,
        padded_char: false,
    }
}

fn repeat<T>(rounds: usize, mut once: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<()> {
    for _ in 0..rounds {
        black_box(once()?);
    }
    Ok(())
}

fn routed<T>(
    rounds: usize,
    mut once: impl FnMut(&mut Session) -> anyhow::Result<T>,
) -> anyhow::Result<()> {
    let mut session = Session::new()?;
    repeat(rounds, || once(&mut session))
}

fn walked(rounds: usize, rows: usize) -> anyhow::Result<()> {
    let bytes = result(rows);
    repeat(rounds, || {
        ensure!(walk(black_box(&bytes)), "the end of the result was not found");
        Ok(())
    })
}

fn merged(rounds: usize, shards: &ShardResults, rows: usize) -> anyhow::Result<()> {
    repeat(rounds, || {
        ensure!(black_box(shards).merge()? == rows, "the merge returned the wrong number of rows");
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_runs() {
        for case in CASES {
            run(case.name, 3).unwrap();
        }
        assert!(run("nothing", 1).is_err());
    }
}
