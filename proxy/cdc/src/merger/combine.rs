//! Combines the shards' parts of a distributed transaction into one list of changes. No I/O.

use crate::merger::{entry::Change, net_changes};
use foldhash::HashMap;
use shardline_binlog::{ChangeKind, DecodeError};
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
};

/// Returns the changes in an order in which one server can apply them.
pub(crate) fn combine(
    mut parts: Vec<Vec<Change>>,
    catalog: &Catalog,
) -> Result<Vec<Change>, DecodeError> {
    for later in 1..parts.len() {
        let (earlier, rest) = parts.split_at_mut(later);
        drop_copies(earlier, &mut rest[0]);
    }

    for sample in tables_with_unchecked_order(&parts, catalog) {
        let is_own = |change: &Change| change.is_of_same_table(&sample);
        let own = parts.iter().map(|part| Vec::from_iter(part.iter().filter(|it| is_own(it))));
        let Some(net) = net_changes::if_needed(&Vec::from_iter(own), catalog)? else { continue };

        let first =
            parts.iter().enumerate().find_map(|(at, it)| Some((at, it.iter().position(is_own)?)));
        parts.iter_mut().for_each(|part| part.retain(|it| !is_own(it)));
        if let Some((part, at)) = first {
            parts[part].splice(at..at, net);
        }
    }
    Ok(parts.into_iter().flatten().collect())
}

/// Removes a part's changes of broadcast tables that an earlier part has too. Only copies of a table
/// can have the same change on two shards. The catalog cannot tell: the table may be resharded by now.
fn drop_copies(earlier: &[Vec<Change>], part: &mut Vec<Change>) {
    let mut tables: Vec<(Change, bool)> = Vec::new();
    part.retain(|change| {
        if let Some((_, is_copy)) = tables.iter().find(|(first, _)| first.is_of_same_table(change))
        {
            return !is_copy;
        }
        let is_alike =
            |it: &&Change| it.is_of_same_table(change) && it.rows.change() == change.rows.change();
        let mut alike = earlier.iter().flatten().filter(is_alike).peekable();
        let first = alike.peek().and_then(|_| change.rows.clone().next()?.ok());
        let is_copy = first.is_some_and(|first| {
            alike.flat_map(|it| it.rows.clone().flatten()).any(|it| it == first)
        });
        tables.push((change.clone(), is_copy));
        !is_copy
    });
}

/// Removes the changes of broadcast tables, unless they are the first shard's. This is for engines
/// without transactions, whose copies no distributed transaction links. They cannot be resharded.
pub(crate) fn drop_unlinked_copies(changes: &mut Vec<Change>, shard: ShardId, catalog: &Catalog) {
    let is_serving = |id: &&ShardId| !catalog.is_joining(**id) && !catalog.is_compute_node(**id);
    if catalog.shards.keys().find(is_serving) == Some(&shard) {
        return;
    }
    changes.retain(|change| {
        let logged = change.rows.table();
        let table = catalog.table(&logged.database, &logged.table);
        table.is_none_or(|it| it.kind != TableKind::Broadcast)
    });
}

/// What a transaction does to one table.
struct TableUse<'c> {
    sample: &'c Change,
    first_part: usize,
    has_several_parts: bool,
    frees: bool,
    takes: bool,
}

/// Returns a change of each table in which a row may take a key value that another frees, while no
/// server has checked their order: the rows are on different shards, or the key is a global index.
fn tables_with_unchecked_order(parts: &[Vec<Change>], catalog: &Catalog) -> Vec<Change> {
    let mut tables: HashMap<(&str, &str), TableUse<'_>> = HashMap::default();
    for (at, part) in parts.iter().enumerate() {
        for sample in part {
            let table = sample.rows.table();
            let first = TableUse {
                sample,
                first_part: at,
                has_several_parts: false,
                frees: false,
                takes: false,
            };
            let used = tables.entry((&table.database, &table.table)).or_insert(first);
            used.has_several_parts |= used.first_part != at;
            used.frees |= sample.rows.change() != ChangeKind::Insert;
            used.takes |= sample.rows.change() != ChangeKind::Delete;
        }
    }

    let has_global_key = |(database, name): (&str, &str)| {
        let table = catalog.table(database, name);
        table.is_some_and(|it| catalog.unique_global_indexes(it.id).next().is_some())
    };
    tables
        .retain(|name, it| it.frees && it.takes && (it.has_several_parts || has_global_key(*name)));
    tables.into_values().map(|it| it.sample.clone()).collect()
}
