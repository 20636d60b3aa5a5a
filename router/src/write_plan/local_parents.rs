//! Recognizes an INSERT whose rows may have the shard keys of their parent rows, although its foreign
//! keys could name others. If they do, the server can enforce those keys, as between colocated tables.

use crate::write_statement::{WriteBody, WriteStatement};
use shardline_model::{
    catalog::{Catalog, Table},
    details::ForeignKey,
};

/// Returns the pairs of columns that must have equal literals in each row for that.
pub(super) fn column_pairs(
    write: &WriteStatement,
    catalog: &Catalog,
) -> Option<Vec<(usize, usize)>> {
    let WriteBody::Insert(insert) = &write.body else { return None };
    let child = &*insert.table;
    let is_plain =
        !(write.ignores || insert.replaces || insert.query.is_some() || catalog.is_moving(child))
            && insert.on_duplicate.is_empty()
            && child.triggers().is_empty();

    let remote =
        child.foreign_keys().iter().filter(|key| !catalog.is_enforced_by_servers(child, key));
    let pairs =
        remote.map(|key| key_pairs(child, key, catalog)).collect::<Option<Vec<_>>>()?.concat();
    let has_id = pairs
        .iter()
        .any(|(own, foreign)| [Some(*own), Some(*foreign)].contains(&child.auto_increment));
    (is_plain && !has_id && !pairs.is_empty()).then_some(pairs)
}

/// Pairs each column of the child's shard key with the one that references the same part of the
/// parent's; `None` unless equal literals in them put both rows on one shard.
fn key_pairs(child: &Table, key: &ForeignKey, catalog: &Catalog) -> Option<Vec<(usize, usize)>> {
    let (parent, sharding) = (catalog.parent_of(key)?, child.sharding()?);
    let is_together = parent.sharding()?.group == sharding.group
        && parent.database == child.database
        && [child.id, parent.id].iter().all(|id| catalog.reshard_of(*id).is_none());
    let pair = |(own, name): (&usize, &str)| {
        let place = key.parent_columns.iter().position(|it| it.eq_ignore_ascii_case(name))?;
        let foreign = child.column_index(&key.columns[place])?;
        let [one, other] = [*own, foreign].map(|at| &child.columns[at]);
        let is_alike = (&one.column_type, &one.collation) == (&other.column_type, &other.collation);
        (is_together && is_alike && !one.generated && !other.generated).then_some((*own, foreign))
    };
    sharding.key_columns.iter().zip(parent.key_column_names()).map(pair).collect()
}
