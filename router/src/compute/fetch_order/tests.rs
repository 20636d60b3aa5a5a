//! Tests of the order in which tables are fetched.

use super::*;
use crate::plan::{ColumnCodec, FetchColumn, KeyLiteral, TableName};

const HEAD: &str = "SELECT `k`,`o` FROM `t`";

fn portion(rest: &str, semi_join: &[(&str, ScanId, usize)]) -> ReferenceScan {
    let sql = format!("{HEAD}{rest}").into_bytes();
    let part = |shard| ShardStatement { shard: ShardId(shard), sql: sql.clone() };
    let semi_join = semi_join.iter().map(|(column, (fetch, portion), of)| SemiJoinFilter {
        column: (*column).to_owned(),
        of: SemiJoinSource { fetch: *fetch, portion: *portion, column: *of },
        literal: KeyLiteral::Number,
        owner: None,
        index: None,
        is_scalar: false,
    });
    let (parts, semi_join) = ((1..=2).map(part).collect(), semi_join.collect());
    ReferenceScan {
        parts,
        lock: None,
        top: None,
        is_keyed: false,
        is_of_functions: false,
        filters: 0,
        semi_join,
    }
}

fn fetch(scans: Vec<ReferenceScan>) -> Fetch {
    let column = |name: &str| FetchColumn { name: name.into(), codec: ColumnCodec::Number };
    let table = TableName { database: "d".into(), table: "t".into() };
    Fetch { scans, head: HEAD.len(), ..Fetch::of_columns(table, vec![column("k"), column("o")]) }
}

fn bring(order: &mut FetchOrder<'_>, place: ScanId, keys: &[i32]) -> Vec<String> {
    let next = order.take(place);
    let mut gathering = order.gathering(place);
    for key in keys {
        gathering.note(0, Some(key.to_string().as_bytes()));
        gathering.note(1, None);
    }
    if next != ScanAction::AlreadyFetched {
        order.done(place, gathering);
    }
    match next {
        ScanAction::AlreadyFetched => vec!["there".into()],
        ScanAction::Fetch(rounds) => {
            rounds.into_iter().flatten().map(|part| String::from_utf8(part.sql).unwrap()).collect()
        }
    }
}

#[test]
fn the_smallest_comes_first_and_narrows_the_others() {
    let fetches = [
        fetch(vec![portion(" WHERE (`a` > 1)", &[("o", (1, 0), 0)])]),
        fetch(vec![portion("", &[("k", (0, 0), 1)])]),
    ];
    let mut order = FetchOrder::new(&fetches, true);
    order.estimate((0, 0), 5e5);
    order.estimate((1, 0), 50.0);
    assert_eq!(order.next().map(|next| next.0), Some((1, 0)));
    assert_eq!(bring(&mut order, (1, 0), &[7, 3, 7]), [HEAD, HEAD]);
    assert_eq!(order.next().map(|next| next.0), Some((0, 0)));
    let narrowed = format!("{HEAD} WHERE `o` IN (3,7) AND (`a` > 1)");
    assert_eq!(bring(&mut order, (0, 0), &[]), [narrowed.clone(), narrowed]);
    assert_eq!(order.next(), None);
}

#[test]
fn without_values_there_is_nothing_to_bring() {
    let fetches = [fetch(vec![portion("", &[])]), fetch(vec![portion("", &[("k", (0, 0), 0)])])];
    let mut order = FetchOrder::new(&fetches, true);
    bring(&mut order, (0, 0), &[]);
    assert!(bring(&mut order, (1, 0), &[]).is_empty());
}

#[test]
fn many_keys_go_in_batches_if_they_save_enough_rows() {
    let fetches = [fetch(vec![portion("", &[])]), fetch(vec![portion("", &[("k", (0, 0), 0)])])];
    let keys: Vec<i32> = (0..=i32::try_from(BATCH_MAX).unwrap()).collect();
    let fetched = |one_snapshot, rows| {
        let mut order = FetchOrder::new(&fetches, one_snapshot);
        order.estimate((1, 0), rows);
        bring(&mut order, (0, 0), &keys);
        bring(&mut order, (1, 0), &[])
    };
    assert_eq!(fetched(true, 1e5), [HEAD, HEAD]);
    assert_eq!(fetched(false, 1e9), [HEAD, HEAD]);
    let batches = fetched(true, 1e9);
    assert_eq!(batches.len(), 4);
    assert_eq!(batches[3], format!("{HEAD} WHERE `k` IN ({BATCH_MAX})"));
}

#[test]
fn a_scalar_subquery_with_two_rows_filters_nothing() {
    let mut outer = portion("", &[("k", (0, 0), 0)]);
    outer.semi_join[0].is_scalar = true;
    let fetches = [fetch(vec![portion("", &[])]), fetch(vec![outer])];
    let fetched = |keys: &[i32]| {
        let mut order = FetchOrder::new(&fetches, true);
        bring(&mut order, (0, 0), keys);
        bring(&mut order, (1, 0), &[]).remove(0)
    };
    assert_eq!(fetched(&[4]), format!("{HEAD} WHERE `k` IN (4)"));
    assert_eq!(fetched(&[4, 4]), HEAD);
}

#[test]
fn an_inexact_limit_grows_until_it_is_pointless() {
    let enough = Some(b"SELECT 1".to_vec());
    let top = TopRows {
        order: vec![("k".into(), true)],
        count: 8,
        enough,
        after_limit: None,
        choice: None,
    };
    let fetches = [fetch(vec![ReferenceScan { top: Some(top), ..portion("", &[]) }])];
    let mut order = FetchOrder::new(&fetches, true);
    order.estimate((0, 0), 1_000.0);
    let sent: Vec<String> = (0..4)
        .map(|_| {
            let sql = bring(&mut order.clone(), (0, 0), &[]).remove(0);
            order.grow(0);
            sql.replace(HEAD, "")
        })
        .collect();
    let limited = [12, 48, 192].map(|limit| format!(" ORDER BY `k` DESC LIMIT {limit}"));
    assert_eq!((&sent[..3], sent[3].as_str()), (&limited[..], ""));
}

#[test]
fn without_one_snapshot_no_table_comes_in_portions() {
    let fetches = [fetch(vec![portion("", &[]), portion("", &[])]), fetch(vec![portion("", &[])])];
    let order = FetchOrder::new(&fetches, false);
    assert!(!order.has(0) && order.has(1));
    assert!(FetchOrder::new(&fetches, true).has(0));
}

#[test]
fn a_portion_is_left_out_whose_rows_a_wider_one_has() {
    let tie = [("k", (0, 0), 0)];
    let asked = |narrow: &[(&str, ScanId, usize)]| {
        let references = vec![portion("", &tie), portion(" WHERE (`a` > 1)", narrow)];
        let fetches = [fetch(vec![portion("", &[])]), fetch(references)];
        FetchOrder::new(&fetches, true).queries().len()
    };
    assert_eq!(asked(&tie), 2);
    assert_eq!(asked(&[]), 3);
    assert_eq!(asked(&[("o", (0, 0), 0)]), 3);
}

#[test]
fn rows_of_two_references_come_once() {
    let references = vec![portion("", &[]), portion(" WHERE (`a` > 1)", &[("k", (0, 0), 0)])];
    let fetches = [fetch(references), fetch(vec![portion("", &[("o", (0, 1), 0)])])];
    let mut order = FetchOrder::new(&fetches, true);
    assert_eq!(bring(&mut order, (0, 0), &[1]), [HEAD, HEAD]);
    assert_eq!(bring(&mut order, (0, 1), &[]), ["there"]);
    let narrowed = format!("{HEAD} WHERE `o` IN (1)");
    order.estimate((1, 0), 9.0);
    assert_eq!(bring(&mut order, (1, 0), &[]), [narrowed.clone(), narrowed]);
}
