//! Chooses the order in which a compute plan's tables are fetched, and narrows each scan: to the
//! keys that earlier scans returned, and to its first rows if the statement has a limit.

use crate::{
    compute::keys::{BATCH_MAX, KeyCollector, Keys, any_of, in_rounds},
    plan::{Fetch, ReferenceScan, SemiJoinFilter, SemiJoinSource, ShardStatement, TopRows},
};
use shardline_model::id::ShardId;
use std::{collections::BTreeMap, sync::Arc};

/// Row count from which it pays to drop unused keys and to use LOAD DATA instead of INSERT.
pub const MANY_ROWS: f64 = 1_000.0;
/// Assumed number of rows per key value.
const ROWS_OF_KEY: f64 = 8.0;
/// Assumed selectivity of each condition in the statement.
const FILTERED: f64 = 0.3;
/// Assumed row count when the server gives no estimate.
const ROWS_UNKNOWN: f64 = 1e6;
/// An inexact limit below this is always worth another attempt.
const CHEAP_LIMIT: f64 = 128.0;
/// The factor by which an inexact limit grows.
const GROWTH: u64 = 4;

/// Identifies a [`ReferenceScan`]: the index of its fetch in the plan, and its index in that fetch.
pub type ScanId = (usize, usize);

/// Queries to run one round after another; a round has at most one query per shard.
pub type Rounds = Vec<Vec<ShardStatement>>;

/// Tracks which scans have been fetched and which are pending.
#[derive(Clone)]
pub struct FetchOrder<'p> {
    fetches: &'p [Fetch],
    one_snapshot: bool,
    /// The pending scans, each with its estimated rows before any limit or lookup.
    waiting: BTreeMap<ScanId, f64>,
    /// The scans that were fetched, with their queries.
    fetched: Vec<(ScanId, Rounds)>,
    values: BTreeMap<SemiJoinSource, Arc<Keys>>,
    /// The multiple of its first value that an inexact limit has reached; `None` for no limit.
    growth: Option<u64>,
}

/// What a scan requires.
#[derive(Debug, PartialEq)]
pub enum ScanAction {
    /// Fetch the rows of these queries.
    Fetch(Rounds),
    /// The rows have already been fetched.
    AlreadyFetched,
}

impl<'p> FetchOrder<'p> {
    /// Starts with all scans pending. Without `one_snapshot`, a row could differ between two
    /// nonlocking scans, so tables with several are left out.
    pub fn new(fetches: &'p [Fetch], one_snapshot: bool) -> Self {
        let scans = |(place, fetch): (usize, &'p Fetch)| {
            let count = fetch.scans.len();
            let count = if one_snapshot || fetch.lock.is_some() || count < 2 { count } else { 0 };
            (0..count).map(move |portion| ((place, portion), ROWS_UNKNOWN))
        };
        let all = fetches.iter().enumerate().flat_map(scans);
        let waiting = all.filter(|(place, _)| !comes_with_another(fetches, *place)).collect();
        let (fetched, values) = Default::default();
        Self { fetches, one_snapshot, waiting, fetched, values, growth: Some(1) }
    }

    /// Returns one of the plan's scans.
    pub fn scan(&self, (fetch, portion): ScanId) -> &'p ReferenceScan {
        &self.fetches[fetch].scans[portion]
    }

    /// Drops a table's scans, because it is not copied.
    pub fn skip(&mut self, fetch: usize) {
        self.waiting.retain(|place, _| place.0 != fetch);
    }

    /// Assumes that keyed scans return few rows. Returns whether that settles the order: every
    /// other scan is limited, or has no filter and is a lookup.
    pub fn assume_estimates(&mut self) -> bool {
        let before = self.waiting.clone();
        for place in before.keys() {
            if self.scan(*place).is_keyed {
                self.waiting.insert(*place, ROWS_OF_KEY);
            }
        }
        let is_settled = self.projected().iter().all(|(place, rows)| {
            let scan = self.scan(*place);
            *rows < MANY_ROWS && (scan.is_keyed || scan.top.is_some() || scan.filters == 0)
        });
        if !is_settled {
            self.waiting = before;
        }
        is_settled
    }

    /// Returns, for each pending scan, the query used to estimate its row count.
    pub fn queries(&self) -> Vec<(ScanId, &'p ShardStatement)> {
        let query = |place: &ScanId| Some((*place, self.scan(*place).parts.first()?));
        self.waiting.keys().filter_map(query).collect()
    }

    /// Records a server's row estimate for a scan on one shard.
    pub fn estimate(&mut self, place: ScanId, rows: f64) {
        let scan = self.scan(place);
        let filters = i32::try_from(scan.filters).unwrap_or(i32::MAX);
        self.waiting.insert(place, rows * scan.parts.len() as f64 * FILTERED.powi(filters.min(3)));
    }

    /// Returns the limit for each shard of a pending scan, if it gets one.
    pub fn limit(&self, place: ScanId) -> Option<(&'p TopRows, u64)> {
        let scan = self.scan(place);
        let top = scan.top.as_ref()?;
        if top.enough.is_none() {
            return Some((top, top.count));
        }
        let limit = top.count.checked_add(top.count / 4 + 2)?.checked_mul(self.growth?)?;
        let saves = 2.0 * (limit as f64) * scan.parts.len() as f64 <= *self.waiting.get(&place)?;
        // Small attempts are cheap, and estimates for small tables are unreliable.
        let cheap = if self.growth == Some(1) { MANY_ROWS } else { CHEAP_LIMIT };
        (saves || (limit as f64) < cheap).then_some((top, limit))
    }

    /// Raises the inexact limit after an attempt that fetched `rows` in all. If few of them came
    /// from the limited scan, repeating the others would cost more than the limit saves.
    pub fn grow(&mut self, rows: usize) {
        let own: f64 = self.waiting.keys().filter_map(|place| self.limited_rows(*place)).sum();
        let is_worth = rows as f64 <= (own * 64.0).max(MANY_ROWS);
        self.growth =
            self.growth.filter(|_| is_worth).and_then(|growth| growth.checked_mul(GROWTH));
    }

    /// Removes the inexact limit.
    pub fn lift_limit(&mut self) {
        self.growth = None;
    }

    fn limited_rows(&self, place: ScanId) -> Option<f64> {
        Some(self.limit(place)?.1 as f64 * self.scan(place).parts.len() as f64)
    }

    /// The estimated rows of a pending scan if it were fetched now.
    fn rows_now(&self, place: ScanId) -> f64 {
        let lists =
            self.lists(place).into_iter().map(|(_, keys)| keys.values.len() as f64 * ROWS_OF_KEY);
        lists.chain(self.limited_rows(place)).fold(self.waiting[&place], f64::min)
    }

    /// The estimated rows of each pending scan once the scans that filter it are fetched.
    fn projected(&self) -> BTreeMap<ScanId, f64> {
        let mut rows: BTreeMap<_, _> =
            self.waiting.keys().map(|at| (*at, self.rows_now(*at))).collect();
        // Three lookups in a row already exceed what counts as few.
        for place in (0..3).flat_map(|_| self.waiting.keys()) {
            for filter in &self.scan(*place).semi_join {
                let Some(source) = rows.get(&(filter.of.fetch, filter.of.portion)) else {
                    continue;
                };
                let fanout = if filter.owner.is_some() { 2.0 } else { ROWS_OF_KEY };
                let least = rows[place].min(source.max(1.0) * fanout);
                rows.insert(*place, least);
            }
        }
        rows
    }

    /// Returns the pending scan with the fewest estimated rows, and that estimate. A scan that
    /// chooses rows goes first: another one could wait for the rows that it skips.
    pub fn next(&self) -> Option<(ScanId, f64)> {
        let rank = |(place, rows): &(ScanId, f64)| match &self.scan(*place).top {
            Some(TopRows { choice: Some(_), .. }) => -1.0,
            _ => *rows,
        };
        let all = self.waiting.keys().map(|place| (*place, self.rows_now(*place)));
        all.min_by(|one, other| rank(one).total_cmp(&rank(other)))
    }

    /// Whether a table has pending scans.
    pub fn has(&self, fetch: usize) -> bool {
        self.waiting.range((fetch, 0)..(fetch + 1, 0)).next().is_some()
    }

    /// Returns the estimated rows of each table's pending scans, and whether limits or lookups
    /// reduce them to a few.
    pub fn expected(&self) -> Vec<(f64, bool)> {
        let mut tables = vec![(0.0, false); self.fetches.len()];
        for (place, rows) in self.projected() {
            let (own, table) = (self.waiting[&place], &mut tables[place.0]);
            let is_reduced = rows < MANY_ROWS && own >= MANY_ROWS;
            *table = (table.0 + if is_reduced { rows } else { own }, table.1 || is_reduced);
        }
        tables
    }

    /// Whether a table's rows supply the keys of a pending scan.
    pub fn is_source(&self, fetch: usize) -> bool {
        self.filters().any(|filter| filter.of.fetch == fetch)
    }

    fn filters(&self) -> impl Iterator<Item = &'p SemiJoinFilter> {
        self.waiting.keys().flat_map(|place| &self.scan(*place).semi_join)
    }

    /// Returns the shortest known list for each filtered column of a scan, shortest first.
    fn lists(&self, place: ScanId) -> Vec<(&'p SemiJoinFilter, &Keys)> {
        let known = self.scan(place).semi_join.iter().filter_map(|filter| {
            let keys = self.values.get(&filter.of)?;
            let source = self.scan((filter.of.fetch, filter.of.portion));
            let is_one = keys.rows <= 1 || source.top.as_ref().is_some_and(|top| top.count == 1);
            (is_one || !filter.is_scalar).then_some((filter, keys.as_ref()))
        });
        let mut lists: Vec<_> = known.collect();
        lists.sort_by_key(|(filter, keys)| (&filter.column, keys.values.len()));
        lists.dedup_by_key(|(filter, _)| &filter.column);
        lists.sort_by_key(|(_, keys)| keys.values.len());
        lists
    }

    /// Returns a query on a global index for the shards that a pending scan needs, if its keys are
    /// too few to be on most of them.
    pub fn index_lookup(&self, place: ScanId) -> Option<Vec<ShardStatement>> {
        let (scan, lists) = (self.scan(place), self.lists(place));
        if scan.lock.is_some() || lists.iter().any(|(filter, _)| filter.owner.is_some()) {
            return None;
        }
        lists.into_iter().find_map(|(filter, keys)| {
            let index =
                filter.index.as_ref().filter(|_| 2 * keys.values.len() < scan.parts.len())?;
            let (column, owner) = ("k1".to_owned(), Some(index.owner.clone()));
            let entries = SemiJoinFilter { column, owner, ..filter.clone() };
            let part = |(shard, lists): (ShardId, Vec<Vec<u8>>)| ShardStatement {
                shard,
                sql: [index.query.as_bytes(), &any_of(&lists)].concat(),
            };
            Some(keys.conditions(&entries, &index.shards)?.into_iter().map(part).collect())
        })
    }

    /// Removes a scan from the pending set and returns what must be fetched for it.
    pub fn take(&mut self, place: ScanId) -> ScanAction {
        let (fetch, scan) = (&self.fetches[place.0], self.scan(place));
        let mut tail = match self.limit(place) {
            Some((top, limit)) => top.clauses(false, limit),
            None if fetch.needs_limit => format!(" LIMIT {}", u64::MAX),
            None => String::new(),
        };
        tail.extend(scan.lock.iter().flat_map(|lock| [" ", lock.as_str()]));
        let rows = self.waiting.remove(&place).unwrap_or(ROWS_UNKNOWN);
        let mut rounds = self.narrowed(place, rows);
        rounds.iter_mut().flatten().for_each(|part| part.sql.extend_from_slice(tail.as_bytes()));
        // Check whether all rows of these shards, or exactly these rows, are already fetched.
        let covers = |(other, queries): &&(ScanId, Rounds)| {
            let is_whole_on = |part: &ShardStatement| {
                let mut queries = queries.iter().flatten();
                queries.any(|one| one.shard == part.shard && one.sql.len() == fetch.head)
            };
            other.0 == place.0 && (*queries == rounds || rounds.iter().flatten().all(is_whole_on))
        };
        let same = self.fetched.iter().find(covers).filter(|_| !rounds.is_empty());
        let Some((same, _)) = same else {
            self.fetched.push((place, rounds.clone()));
            return ScanAction::Fetch(rounds);
        };
        let known =
            self.values.iter().filter(|(source, _)| (source.fetch, source.portion) == *same);
        let own =
            known.map(|(of, keys)| (SemiJoinSource { portion: place.1, ..*of }, keys.clone()));
        let own: Vec<_> = own.collect();
        self.values.extend(own);
        ScanAction::AlreadyFetched
    }

    /// Returns a scan's queries with IN lists added where they reduce the rows read or locked.
    fn narrowed(&self, place: ScanId, rows: f64) -> Rounds {
        let (head, scan) = (self.fetches[place.0].head, self.scan(place));
        let shards: Vec<ShardId> = scan.parts.iter().map(|part| part.shard).collect();
        let mut queries: Vec<Vec<ShardStatement>> =
            scan.parts.iter().map(|part| vec![part.clone()]).collect();
        let mut may_split = self.one_snapshot || scan.lock.is_some();
        for (filter, keys) in self.lists(place) {
            let count = keys.values.len() as f64;
            let is_useful = match keys.fits_one_batch() {
                // The estimate is from one shard, which may have none of the rows.
                true => count < rows.max(MANY_ROWS) || scan.lock.is_some(),
                // Two batches must not return the same row.
                false => may_split && filter.literal.is_exact() && count * ROWS_OF_KEY < rows,
            };
            let Some(lists) = is_useful.then(|| keys.conditions(filter, &shards)).flatten() else {
                continue;
            };
            may_split &= keys.values.len() <= BATCH_MAX;
            for (shard, own) in shards.iter().zip(&mut queries) {
                let lists = lists.get(shard).map(Vec::as_slice).unwrap_or_default();
                let pairs = own.iter().flat_map(|part| lists.iter().map(move |list| (part, list)));
                *own = pairs.map(|(part, list)| part.with_condition(head, "", list)).collect();
            }
        }
        in_rounds(queries.into_iter())
    }

    /// Returns a collector for the columns of a scan that pending scans filter on.
    pub fn gathering(&self, place: ScanId) -> KeyCollector {
        // Another scan of the table may reuse these rows.
        let own = self.filters().filter(|filter| filter.of.fetch == place.0);
        KeyCollector::new(own.map(|filter| filter.of.column))
    }

    /// Records the values collected from a completed scan.
    pub fn done(&mut self, (fetch, portion): ScanId, gathered: KeyCollector) {
        let source = |(column, keys)| (SemiJoinSource { fetch, portion, column }, keys);
        self.values.extend(gathered.finish().map(source));
    }
}

/// Whether a scan is redundant: an unfiltered scan covers it, and it filters no other scan.
fn comes_with_another(fetches: &[Fetch], place: ScanId) -> bool {
    let Fetch { scans, head, .. } = &fetches[place.0];
    let own = &scans[place.1];
    let is_plain = |one: &ReferenceScan| {
        one.top.is_none() && one.parts.iter().all(|part| part.sql.len() == *head)
    };
    let covers = |other: &ReferenceScan| {
        is_plain(other)
            && other.lock == own.lock
            && own.parts.iter().all(|part| other.parts.iter().any(|one| one.shard == part.shard))
            && other.semi_join.iter().all(|semi_join| own.semi_join.contains(semi_join))
    };
    let mut ties = fetches.iter().flat_map(|fetch| &fetch.scans).flat_map(|one| &one.semi_join);
    !is_plain(own)
        && scans.iter().any(covers)
        && !ties.any(|semi_join| (semi_join.of.fetch, semi_join.of.portion) == place)
}

#[cfg(test)]
mod tests;
