//! Chooses the order in which a compute plan's tables are fetched, and applies semi-join filters:
//! if a column must equal one that is already fetched, only matching rows are requested. No I/O.

use super::scratch::MANY_ROWS;
use shardline_router::plan::{Fetch, ReferenceScan, SemiJoinSource, ShardStatement};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Maximum number of values in a generated IN list.
pub(super) const KEYS_MAX: usize = 60_000;
/// Assumed number of rows per key value.
const ROWS_OF_KEY: f64 = 8.0;
/// Assumed selectivity of each condition in the statement.
const FILTERED: f64 = 0.3;
/// Assumed row count when the server gives no estimate.
const ROWS_UNKNOWN: f64 = 1e6;

/// The distinct values of a column; `None` if they do not fit in an IN list.
type Values = Option<HashSet<i128>>;

/// Identifies a [`ReferenceScan`]: the index of its fetch in the plan, and its index in that fetch.
pub(super) type ScanId = (usize, usize);

/// Tracks which scans have been fetched and which are pending.
pub(super) struct FetchOrder<'p> {
    fetches: &'p [Fetch],
    waiting: BTreeMap<ScanId, f64>,
    /// For each table, the queries already fetched and the index of their scan.
    fetched: BTreeMap<usize, Vec<(Vec<ShardStatement>, usize)>>,
    values: BTreeMap<SemiJoinSource, Values>,
}

/// Collects the distinct values of selected columns from a scan's rows.
#[derive(Debug, Default)]
pub(super) struct KeyCollector {
    /// Keyed by the column's index in the row.
    columns: BTreeMap<usize, Values>,
}

/// What a scan requires.
#[derive(Debug, PartialEq)]
pub(super) enum ScanAction {
    /// Fetch the rows of these queries.
    Fetch(Vec<ShardStatement>),
    /// The rows have already been fetched.
    AlreadyFetched,
}

impl<'p> FetchOrder<'p> {
    /// Starts with all scans pending. Without `one_snapshot`, multi-scan tables are left out.
    pub(super) fn new(fetches: &'p [Fetch], one_snapshot: bool) -> Self {
        let scans = |(place, fetch): (usize, &'p Fetch)| {
            let count = fetch.scans.len();
            let count = if one_snapshot || count < 2 { count } else { 0 };
            (0..count).map(move |portion| ((place, portion), ROWS_UNKNOWN))
        };
        let all = fetches.iter().enumerate().flat_map(scans);
        let waiting = all.filter(|(place, _)| !comes_with_another(fetches, *place)).collect();
        Self { fetches, waiting, fetched: BTreeMap::new(), values: BTreeMap::new() }
    }

    fn portion(&self, (fetch, portion): ScanId) -> Option<&'p ReferenceScan> {
        self.fetches.get(fetch)?.scans.get(portion)
    }

    /// Returns, for each pending scan, the query used to estimate its row count.
    pub(super) fn queries(&self) -> Vec<(ScanId, &'p [u8])> {
        let query =
            |place: &ScanId| Some((*place, self.portion(*place)?.parts.first()?.sql.as_slice()));
        self.waiting.keys().filter_map(query).collect()
    }

    /// Records a server's row estimate for a scan on one shard.
    pub(super) fn estimate(&mut self, place: ScanId, rows: f64) {
        let Some(portion) = self.portion(place) else { return };
        let filters = i32::try_from(portion.filters).unwrap_or(i32::MAX);
        let rows = rows * portion.parts.len() as f64 * FILTERED.powi(filters.min(3));
        self.waiting.insert(place, rows);
    }

    /// Returns the pending scan with the fewest estimated rows, and that estimate.
    pub(super) fn next(&self) -> Option<(ScanId, f64)> {
        let expected = |(place, rows): (&ScanId, &f64)| {
            let lists = self.lists(*place);
            let least = lists.values().map(|keys| keys.len() as f64 * ROWS_OF_KEY);
            (*place, least.fold(*rows, f64::min))
        };
        let all = self.waiting.iter().map(expected);
        all.min_by(|one, other| one.1.total_cmp(&other.1))
    }

    /// Whether a table has pending scans.
    pub(super) fn has(&self, fetch: usize) -> bool {
        self.waiting.range((fetch, 0)..(fetch + 1, 0)).next().is_some()
    }

    /// Whether any pending scan is estimated at [`MANY_ROWS`] or more.
    pub(super) fn is_long(&self) -> bool {
        self.waiting.values().any(|rows| *rows >= MANY_ROWS)
    }

    /// Returns the total estimated rows of a table's pending scans.
    pub(super) fn expected(&self, fetch: usize) -> f64 {
        self.waiting.range((fetch, 0)..(fetch + 1, 0)).map(|(_, rows)| *rows).sum()
    }

    /// Returns the shortest known list of allowed values for each filtered column of a scan.
    fn lists(&self, place: ScanId) -> BTreeMap<&'p str, &HashSet<i128>> {
        let mut lists: BTreeMap<&str, &HashSet<i128>> = BTreeMap::new();
        for semi_join in self.portion(place).into_iter().flat_map(|portion| &portion.semi_join) {
            let Some(Some(keys)) = self.values.get(&semi_join.of) else { continue };
            let known = lists.entry(&semi_join.column).or_insert(keys);
            if keys.len() < known.len() {
                *known = keys;
            }
        }
        lists
    }

    /// Removes a scan from the pending set and returns what must be fetched for it.
    pub(super) fn take(&mut self, place: ScanId) -> ScanAction {
        let rows = self.waiting.remove(&place).unwrap_or(ROWS_UNKNOWN);
        let Some(portion) = self.portion(place) else { return ScanAction::AlreadyFetched };
        let parts = self.add_semi_join_filters(place, portion, rows);
        let fetched = self.fetched.entry(place.0).or_default();
        // Check whether the whole table, or exactly these rows, are already fetched.
        let there = fetched.iter().find(|(other, _)| {
            *other == parts
                || (other.len() >= parts.len()
                    && other.iter().all(|part| part.sql.len() == portion.head))
        });
        match there.map(|(_, portion)| *portion) {
            Some(same) => {
                let columns =
                    |source: &&SemiJoinSource| (source.fetch, source.portion) == (place.0, same);
                let known: Vec<SemiJoinSource> =
                    self.values.keys().filter(columns).copied().collect();
                for source in known {
                    let values = self.values[&source].clone();
                    self.values.insert(SemiJoinSource { portion: place.1, ..source }, values);
                }
                ScanAction::AlreadyFetched
            }
            None => {
                fetched.push((parts.clone(), place.1));
                ScanAction::Fetch(parts)
            }
        }
    }

    /// Returns a scan's queries with IN lists added where they reduce the row count.
    fn add_semi_join_filters(
        &self,
        place: ScanId,
        portion: &ReferenceScan,
        rows: f64,
    ) -> Vec<ShardStatement> {
        let lists = self.lists(place);
        if lists.values().any(|keys| keys.is_empty()) {
            return Vec::new();
        }
        let mut condition = Vec::new();
        for (column, keys) in lists.iter().filter(|(_, keys)| (keys.len() as f64) < rows) {
            let start = if condition.is_empty() { " WHERE " } else { " AND " };
            let name = shardline_model::sql::quote_identifier(column);
            condition.extend_from_slice(format!("{start}{name} IN (").as_bytes());
            let mut sorted: Vec<i128> = keys.iter().copied().collect();
            sorted.sort_unstable();
            for (number, key) in sorted.into_iter().enumerate() {
                let comma = if number > 0 { "," } else { "" };
                condition.extend_from_slice(format!("{comma}{key}").as_bytes());
            }
            condition.push(b')');
        }
        let part = |part: &ShardStatement| {
            let (head, rest) = part.sql.split_at(portion.head.min(part.sql.len()));
            let mut sql = [head, &condition].concat();
            match rest.strip_prefix(b" WHERE ") {
                Some(rest) if !condition.is_empty() => {
                    sql.extend_from_slice(b" AND ");
                    sql.extend_from_slice(rest);
                }
                _ => sql.extend_from_slice(rest),
            }
            ShardStatement { shard: part.shard, sql }
        };
        portion.parts.iter().map(part).collect()
    }

    /// Returns a collector for the columns of a scan that pending scans filter on.
    pub(super) fn gathering(&self, place: ScanId) -> KeyCollector {
        let waiting = self.waiting.keys().filter_map(|place| self.portion(*place));
        let sources = waiting.flat_map(|portion| &portion.semi_join).map(|semi_join| semi_join.of);
        // Another scan of the table may reuse these rows.
        let columns = sources.filter(|source| source.fetch == place.0).map(|source| source.column);
        let columns: BTreeSet<usize> = columns.collect();
        let values = |column| (column, Some(HashSet::new()));
        KeyCollector { columns: columns.into_iter().map(values).collect() }
    }

    /// Records the values collected from a completed scan.
    pub(super) fn done(&mut self, place: ScanId, gathered: KeyCollector) {
        let (fetch, portion) = place;
        for (column, values) in gathered.columns {
            self.values.insert(SemiJoinSource { fetch, portion, column }, values);
        }
    }
}

/// Whether a scan is redundant: an unfiltered scan covers it, and it filters no other scan.
fn comes_with_another(fetches: &[Fetch], place: ScanId) -> bool {
    let scans = &fetches[place.0].scans;
    let own = &scans[place.1];
    let is_plain = |one: &ReferenceScan| one.parts.iter().all(|part| part.sql.len() == one.head);
    let covers = |other: &ReferenceScan| {
        is_plain(other)
            && own.parts.iter().all(|part| other.parts.iter().any(|one| one.shard == part.shard))
            && other.semi_join.iter().all(|semi_join| own.semi_join.contains(semi_join))
    };
    let mut ties = fetches.iter().flat_map(|fetch| &fetch.scans).flat_map(|one| &one.semi_join);
    !is_plain(own)
        && scans.iter().any(covers)
        && !ties.any(|semi_join| (semi_join.of.fetch, semi_join.of.portion) == place)
}

impl KeyCollector {
    /// Whether there is nothing left to collect.
    pub(super) fn is_over(&self) -> bool {
        self.columns.values().all(Option::is_none)
    }

    /// Returns the indexes of the collected columns.
    pub(super) fn columns(&self) -> impl Iterator<Item = usize> {
        self.columns.keys().copied()
    }

    /// Records one value of a column.
    pub(super) fn note(&mut self, column: usize, value: Option<&[u8]>) {
        let Some(values) = self.columns.get_mut(&column) else { return };
        // NULL never matches an equality.
        let (Some(keys), Some(text)) = (values.as_mut(), value) else { return };
        let key = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        match key {
            Some(key) if keys.len() < KEYS_MAX || keys.contains(&key) => _ = keys.insert(key),
            _ => *values = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::ShardId;
    use shardline_router::plan::{
        FetchColumn, FullCopyLocation, SemiJoinFilter, TableName, ValueEncoding,
    };

    const HEAD: &str = "SELECT `k`,`o` FROM `t`";

    fn portion(rest: &str, semi_join: &[(&str, ScanId, usize)]) -> ReferenceScan {
        let sql = format!("{HEAD}{rest}").into_bytes();
        let part = |shard| ShardStatement { shard: ShardId(shard), sql: sql.clone() };
        let semi_join = semi_join.iter().map(|(column, (fetch, portion), of)| SemiJoinFilter {
            column: (*column).to_owned(),
            of: SemiJoinSource { fetch: *fetch, portion: *portion, column: *of },
        });
        let (parts, head) = ((1..=2).map(part).collect(), HEAD.len());
        ReferenceScan { parts, head, filters: 0, semi_join: semi_join.collect() }
    }

    fn fetch(scans: Vec<ReferenceScan>) -> Fetch {
        let column = |name: &str| FetchColumn { name: name.into(), carried: ValueEncoding::Number };
        Fetch {
            table: TableName { database: "d".into(), table: "t".into() },
            temp_table: Default::default(),
            whole: FullCopyLocation::Nowhere,
            shown: Vec::new(),
            columns: vec![column("k"), column("o")],
            unique: Vec::new(),
            complete: true,
            parts: Vec::new(),
            scans,
            locked: false,
            unkeyed: Vec::new(),
            keyed_columns: None,
        }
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
            ScanAction::Fetch(parts) => {
                parts.into_iter().map(|part| String::from_utf8(part.sql).unwrap()).collect()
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
        let fetches =
            [fetch(vec![portion("", &[])]), fetch(vec![portion("", &[("k", (0, 0), 0)])])];
        let mut order = FetchOrder::new(&fetches, true);
        bring(&mut order, (0, 0), &[]);
        assert!(bring(&mut order, (1, 0), &[]).is_empty());
    }

    #[test]
    fn too_many_values_say_nothing() {
        let fetches =
            [fetch(vec![portion("", &[])]), fetch(vec![portion("", &[("k", (0, 0), 0)])])];
        let mut order = FetchOrder::new(&fetches, true);
        let keys: Vec<i32> = (0..=i32::try_from(KEYS_MAX).unwrap()).collect();
        bring(&mut order, (0, 0), &keys);
        assert_eq!(bring(&mut order, (1, 0), &[]), [HEAD, HEAD]);
    }

    #[test]
    fn without_one_snapshot_no_table_comes_in_portions() {
        let fetches =
            [fetch(vec![portion("", &[]), portion("", &[])]), fetch(vec![portion("", &[])])];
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
}
