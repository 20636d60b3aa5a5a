//! Which range a rotation rule moves next, on a given day. No I/O.

use jiff::{Span, civil::Date};
use shardline_config::rotation::{RotationPeriod, RotationSpec};
use shardline_model::{
    catalog::ColocationGroup,
    id::ShardId,
    key::{Key, KeyType},
    placement::{Placement, RangeUnit, compare_keys},
    predicate::literal_sql,
};
use shardline_rebalancer::plan::sizes::key_of_texts;

/// A range as `rebalance --range` takes it, and the shard that it moves to.
pub(super) type RangeMove = (String, ShardId);

/// Returns the first day of the period that is `offset` periods after today's; `None` before year 1.
pub(super) fn start(period: RotationPeriod, today: Date, offset: i32) -> Option<Date> {
    let (weekday, month) =
        (i32::from(today.weekday().to_monday_zero_offset()), i32::from(today.month() - 1));
    let (from, span) = match period {
        RotationPeriod::Day => (today, Span::new().try_days(offset)),
        RotationPeriod::Week => (today, Span::new().try_days(offset * 7 - weekday)),
        RotationPeriod::Month => (today.first_of_month(), Span::new().try_months(offset)),
        RotationPeriod::Quarter => {
            (today.first_of_month(), Span::new().try_months(offset * 3 - month % 3))
        }
        RotationPeriod::Year => (today.first_of_year(), Span::new().try_years(offset)),
    };
    from.checked_add(span.ok()?).ok().filter(|day| day.year() > 0)
}

/// Returns the start of a day as text and as a key; `None` if the key's type cannot hold it.
fn bound(group: &ColocationGroup, day: Date) -> Option<(String, Key)> {
    let time = if group.key_types == [KeyType::Date] { "" } else { " 00:00:00" };
    let text = format!("{day}{time}");
    key_of_texts(&group.key_types, &[text.as_bytes()]).map(|key| (text, key))
}

fn ranges(group: &ColocationGroup) -> &[RangeUnit] {
    match &group.placement {
        Placement::Range(ranges) => ranges,
        Placement::Hash(_) | Placement::List(_) => &[],
    }
}

/// Splits the MAXVALUE range at the first future period inside it, for the next of `shards`.
pub(super) fn new_range(
    rule: &RotationSpec,
    group: &ColocationGroup,
    shards: &[ShardId],
    today: Date,
) -> Option<RangeMove> {
    let (last, others) = ranges(group).split_last()?;
    let from = others.last().and_then(|range| range.less_than.as_ref());
    let (text, _) = (1..=i32::from(rule.ahead))
        .filter_map(|offset| bound(group, start(rule.every, today, offset)?))
        .find(|(_, key)| {
            from.is_none_or(|from| compare_keys(key, from, &group.key_types).is_gt())
        })?;
    let after_owner = shards.iter().skip_while(|shard| **shard != last.shard).chain(shards);
    after_owner.copied().find(|shard| *shard != last.shard).map(|to| (format!("{text}.."), to))
}

/// Moves everything before the periods that stay in place to `archive`, unless it is there.
pub(super) fn old_range(
    rule: &RotationSpec,
    group: &ColocationGroup,
    archive: ShardId,
    today: Date,
) -> Option<RangeMove> {
    let (mut text, cutoff) =
        bound(group, start(rule.every, today, -i32::from(rule.archive_after?))?)?;
    let is_old = |end: &Key| compare_keys(end, &cutoff, &group.key_types).is_lt();
    let ranges = ranges(group);
    let old = ranges.partition_point(|range| range.less_than.as_ref().is_some_and(is_old));
    // No shard owns the keys above the last bound.
    if old == ranges.len() {
        let end =
            literal_sql(ranges.last()?.less_than.as_ref()?.first()?, group.key_types.first()?);
        end.trim_matches(|c: char| !c.is_ascii_digit()).clone_into(&mut text);
    }
    ranges
        .iter()
        .take(old + 1)
        .any(|range| range.shard != archive)
        .then(|| (format!("..{text}"), archive))
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::civil::date;
    use shardline_model::{id::GroupId, version::Requires};

    const TODAY: Date = date(2024, 2, 29);
    const RULE: RotationSpec = RotationSpec {
        every: RotationPeriod::Month,
        ahead: 2,
        shards: Vec::new(),
        archive_after: Some(3),
        archive_on: None,
        drop_after: None,
    };

    fn group(key_type: KeyType, ranges: &[(&str, u32)]) -> ColocationGroup {
        let placement = Placement::Range(Vec::new());
        let empty = ColocationGroup { id: GroupId(1), key_types: vec![key_type], placement };
        let ranges = ranges.iter().map(|(end, shard)| RangeUnit {
            less_than: end.parse().ok().map(|day| bound(&empty, day).expect("a key").1),
            shard: ShardId(*shard),
        });
        ColocationGroup { placement: Placement::Range(ranges.collect()), ..empty }
    }

    #[test]
    fn periods_follow_the_calendar() {
        use RotationPeriod::{Day, Month, Quarter, Week, Year};
        let starts = |offset| {
            [Day, Week, Month, Quarter, Year]
                .map(|it| start(it, TODAY, offset).expect("a day").to_string())
        };
        assert_eq!(
            starts(1),
            ["2024-03-01", "2024-03-04", "2024-03-01", "2024-04-01", "2025-01-01"]
        );
        assert_eq!(
            starts(-2),
            ["2024-02-27", "2024-02-12", "2023-12-01", "2023-07-01", "2022-01-01"]
        );
        assert_eq!(start(Year, TODAY, -3_000), None);
    }

    #[test]
    fn only_the_last_range_is_split_and_only_in_the_future() {
        let next = |key_type, ranges: &[(&str, u32)]| {
            new_range(&RULE, &group(key_type, ranges), &[ShardId(1), ShardId(2)], TODAY)
        };
        assert_eq!(
            next(KeyType::Date, &[("2020-01-01", 1), ("", 2)]),
            Some(("2024-03-01..".into(), ShardId(1)))
        );
        assert_eq!(next(KeyType::Date, &[("2024-04-01", 1), ("", 2)]), None);
        for key_type in [KeyType::DateTime { fsp: 3 }, KeyType::Timestamp(Requires)] {
            let expected = Some(("2024-04-01 00:00:00..".into(), ShardId(2)));
            assert_eq!(next(key_type, &[("2024-03-01", 2), ("", 1)]), expected);
        }
    }

    #[test]
    fn old_ranges_move_once() {
        let next = |ranges: &[(&str, u32)]| {
            old_range(&RULE, &group(KeyType::Date, ranges), ShardId(3), TODAY).map(|it| it.0)
        };
        assert_eq!(next(&[("2023-10-01", 3), ("", 1)]).as_deref(), Some("..2023-11-01"));
        assert_eq!(next(&[("2023-11-01", 3), ("", 1)]), None);
        assert_eq!(next(&[("2020-01-01", 1)]).as_deref(), Some("..2020-01-01"));
    }
}
