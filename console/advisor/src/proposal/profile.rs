//! What is known about each table before keys are chosen: its size, its share of the writes, and
//! from these whether it needs sharding or could be broadcast.

use crate::{
    advice::Reason,
    relations::{LinkSource, Relations},
    schema::{Table, TypeFamily},
    statement::Verb,
};

/// A table with this many rows is sharded.
const LARGE_ROWS: u64 = 1_000_000;
/// A table with this share of its database's size is sharded, given [`SAMPLE_ROWS`].
const LARGE_SHARE: f64 = 0.05;
/// Sizes mean nothing in a database in which no table has this many rows.
const SAMPLE_ROWS: u64 = 1_000;
/// A table with this share of the writes is sharded, given [`SAMPLE_WRITES`].
const WRITTEN_SHARE: f64 = 0.10;
/// Shares of the writes mean nothing in a workload with fewer writes.
const SAMPLE_WRITES: f64 = 100.0;
/// Limits of a broadcast table: its rows, its bytes and its share of the writes.
const BROADCAST_ROWS_MAX: u64 = 100_000;
const BROADCAST_BYTES_MAX: u64 = 64 << 20;
const BROADCAST_WRITTEN_SHARE_MAX: f64 = 0.01;
/// A parent with fewer rows is a lookup table, and its key has too few values for sharding.
const LOOKUP_ROWS: u64 = 100;
/// Most columns of a table that is taken for a lookup table by its shape.
const LOOKUP_COLUMNS_MAX: usize = 3;
/// Without a workload, a wider table is broadcast only if its size is known and it has no parent.
const REFERENCE_COLUMNS_MAX: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Profile {
    /// Counted or estimated rows.
    pub(crate) rows: Option<u64>,
    /// Whether its database has enough rows to compare sizes.
    pub(crate) has_sizes: bool,
    /// Why it should be sharded, if it should.
    pub(crate) need: Option<Reason>,
    /// How much its choice of key counts, from 1 to 11.
    pub(crate) weight: f64,
    /// Whether it can be anything but single.
    pub(crate) can_move: bool,
    pub(crate) can_broadcast: bool,
    /// Whether it is a short list of codes or names.
    pub(crate) is_lookup: bool,
}

/// What the tables of one database have together.
struct Totals {
    has_data: bool,
    has_sizes: bool,
    /// Whether no table is large by its rows alone.
    is_young: bool,
    size: f64,
    writes: f64,
}

pub(super) fn of_tables(relations: &Relations<'_>, rows_min: Option<u64>) -> Vec<Profile> {
    let mut writes = vec![0.0; relations.tables.len()];
    for query in relations.queries.iter().filter(|query| query.verb != Verb::Read) {
        writes[query.references[0].table] += query.count as f64;
    }
    let mut profiles = Vec::new();
    for database in relations.tables.chunk_by(|left, right| left.0.database == right.0.database) {
        let writes = &writes[profiles.len()..][..database.len()];
        let tables = || database.iter().map(|(_, table)| *table);
        let has_data = tables().any(|table| table.rows > 0);
        let most = tables().filter_map(|table| rows(table, has_data)).max();
        let totals = Totals {
            has_data,
            has_sizes: most.is_some_and(|rows| rows >= SAMPLE_ROWS || rows_min.is_some()),
            is_young: most.is_none_or(|rows| rows < LARGE_ROWS),
            size: tables().map(|table| size(table, has_data)).sum(),
            writes: writes.iter().sum(),
        };
        for ((name, table), writes) in database.iter().zip(writes) {
            let mut profile = profile(table, *writes, &totals, rows_min);
            // In a rule, `*` is a wildcard.
            profile.can_move &= !name.table.contains('*') && !name.database.contains('*');
            profile.can_broadcast &= profile.can_move;
            profiles.push(profile);
        }
    }
    // Where sizes are unknown, the details of a growing table grow with it.
    let grows: Vec<bool> = profiles.iter().map(|profile| profile.need.is_some()).collect();
    for link in relations.links.iter().filter(|link| link.source != LinkSource::Join) {
        let profile = &mut profiles[link.child.table];
        if profile.rows.is_none_or(|_| !profile.has_sizes)
            && grows[link.parent.table]
            && relations.column(link.child).is_not_null
        {
            profile.need = profile.need.or(Some(Reason::LikelyToGrow));
            (profile.can_broadcast, profile.is_lookup) = (false, false);
        }
    }
    profiles
}

fn rows(table: &Table, has_data: bool) -> Option<u64> {
    if has_data { Some(table.rows) } else { table.next_id.map(|id| id.saturating_sub(1)) }
}

/// Returns bytes, or rows if the input has no data.
fn size(table: &Table, has_data: bool) -> f64 {
    (if has_data { table.bytes } else { rows(table, has_data).unwrap_or(0) }) as f64
}

fn profile(table: &Table, writes: f64, totals: &Totals, rows_min: Option<u64>) -> Profile {
    let rows = rows(table, totals.has_data);
    let known_rows = rows.filter(|_| totals.has_sizes);
    let share = size(table, totals.has_data) / totals.size.max(1.0);
    let written_share = (totals.writes >= SAMPLE_WRITES).then(|| writes / totals.writes);
    // A time of the last update is on lookup tables too. Any other marks a record of events.
    let times = || table.columns.iter().filter(|it| it.is_time() && !it.has_on_update);
    let has_time = times().next().is_some();
    let id = table.id_column().map(|id| &table.columns[id]);
    let has_lookup_shape = id.is_some_and(|id| {
        let is_short =
            table.columns.iter().filter(|it| !it.has_on_update).count() <= LOOKUP_COLUMNS_MAX;
        let has_name = table.columns.iter().any(|it| it.family == TypeFamily::Characters);
        id.is_narrow || (is_short && has_name && !has_time)
    });
    let is_lookup = known_rows.map_or(has_lookup_shape, |rows| rows < LOOKUP_ROWS);
    let is_large = known_rows.is_some_and(|rows| match rows_min {
        Some(least) => rows >= least,
        None => rows >= LARGE_ROWS || (rows >= SAMPLE_ROWS && share >= LARGE_SHARE),
    });
    let need = if is_large {
        Some(Reason::Large)
    } else if rows_min.is_some() && known_rows.is_some() {
        None
    } else if written_share.is_some_and(|share| share >= WRITTEN_SHARE) && !is_lookup {
        Some(Reason::OftenWritten)
    } else {
        // A new installation has its reference data, and no events yet.
        let is_indexed = |name: &str| table.indexes.iter().any(|index| index.contains(name));
        let awaits_events =
            totals.is_young && known_rows == Some(0) && times().any(|it| is_indexed(&it.name));
        let seems_to_grow = known_rows.is_none() && has_time && !is_lookup;
        (awaits_events || seems_to_grow).then_some(Reason::LikelyToGrow)
    };
    let is_lookup = is_lookup && need.is_none();
    let is_small = match known_rows {
        Some(0) => need.is_none(),
        Some(rows) => rows <= BROADCAST_ROWS_MAX && table.bytes <= BROADCAST_BYTES_MAX,
        None => need.is_none(),
    };
    let is_rarely_written = match written_share {
        Some(share) => share <= BROADCAST_WRITTEN_SHARE_MAX,
        None => {
            let is_plain = table.columns.len() <= REFERENCE_COLUMNS_MAX
                || (known_rows.is_some() && table.foreign_keys.is_empty());
            has_lookup_shape || (is_plain && !has_time)
        }
    };
    let is_deterministic =
        table.triggers.is_empty() && !table.columns.iter().any(|it| it.has_random_default);
    Profile {
        rows,
        has_sizes: totals.has_sizes,
        need,
        weight: 1.0 + if totals.has_sizes { 10.0 * share } else { 0.0 },
        can_move: table.is_innodb() && !table.is_system_versioned,
        can_broadcast: is_small && is_rarely_written && is_deterministic,
        is_lookup,
    }
}
