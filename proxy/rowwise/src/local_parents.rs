//! Recognizes an INSERT whose rows have the shard keys of their parent rows, although its foreign
//! keys could name others. The server can then enforce them, as between colocated tables.

use crate::Value;
use shardline_model::{
    catalog::{Catalog, Table},
    details::ForeignKey,
};
use shardline_router::{
    lexer::SqlMode,
    write_statement::{Sql, WriteBody, WriteStatement},
};

/// Whether a write has cross-shard foreign keys, but needs only parents on their children's shards.
pub fn has_local_parents(write: &WriteStatement, catalog: &Catalog, mode: SqlMode) -> bool {
    let WriteBody::Insert(insert) = &write.body else { return false };
    let child = &*insert.table;
    let literal = |row: &[Sql], column: usize| {
        let place = insert.columns.iter().position(|it| *it == column)?;
        Value::of_literal(row.get(place)?, mode).filter(|_| child.auto_increment != Some(column))
    };
    let are_equal = |&(own, foreign): &(usize, usize)| {
        insert
            .rows
            .iter()
            .all(|row| literal(row, own).is_some_and(|it| literal(row, foreign) == Some(it)))
    };
    let is_local = |key| key_pairs(child, key, catalog).is_some_and(|it| it.iter().all(are_equal));
    let mut remote = child
        .foreign_keys()
        .iter()
        .filter(|key| !catalog.is_enforced_by_servers(child, key))
        .peekable();
    !(write.ignores || insert.replaces || insert.query.is_some() || catalog.is_moving(child))
        && insert.on_duplicate.is_empty()
        && child.triggers().is_empty()
        && remote.peek().is_some()
        && remote.all(is_local)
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
