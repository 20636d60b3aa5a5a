//! The keys of the rows that an INSERT or REPLACE creates or conflicts with.

use super::{
    AccessedRows, KeyOwner, Keys, has_other_unique_keys, may_lock_rows, primary_key_types, space_of,
};
use crate::{
    bind::{column_index, primary_key},
    lexer::TokenKind,
    parse::Pieces,
    planner::insert::{
        ColumnSource, InsertForm, Row,
        bind::shard_key,
        bindable_value,
        ids::{RowId, row_ids},
        listed_columns, syntax,
    },
    planner::modify::may_change_by_itself,
    route::Values,
    template::BindInput,
};
use shardline_model::{
    catalog::{Catalog, Table},
    hash::canonical_text,
    key::{Key, KeyType, KeyUse, Literal},
    lock_scope::{LockScope, RowHash},
};
use smallvec::SmallVec;
use std::ops::Range;

/// The positions of the primary key values in an inserted row.
#[derive(Debug)]
pub(crate) struct PrimaryKeyPositions {
    places: SmallVec<ColumnSource, 1>,
    key_types: SmallVec<KeyType, 1>,
}

impl PrimaryKeyPositions {
    /// Locates the primary key. None if other keys may be affected: through another unique key of
    /// an unsharded table, or because an existing row's primary key is reassigned.
    pub(crate) fn of(
        table: &Table,
        pieces: &Pieces<'_>,
        tail: Range<usize>,
        place: impl Fn(usize) -> ColumnSource,
    ) -> Option<Self> {
        let columns = primary_key(table)?.columns.iter();
        let columns = columns.map(|name| column_index(table, name));
        let columns = columns.collect::<Option<SmallVec<usize, 1>>>()?;
        let has_other_keys = table.sharding().is_none() && has_other_unique_keys(table);
        let follows_clock = tail.clone().any(|at| pieces.is_word(at, "DUPLICATE"))
            && columns.iter().any(|at| may_change_by_itself(&table.columns[*at]));
        if has_other_keys || follows_clock || reassigns(table, pieces, tail, &columns) {
            return None;
        }
        let places = columns.into_iter().map(place).collect();
        Some(Self { places, key_types: primary_key_types(table)? })
    }

    /// Returns a row's primary key; None if the text does not determine it. `id` is the row's
    /// AUTO_INCREMENT value, if the cluster's sequence manages it.
    fn key(
        &self,
        table: &Table,
        row: &Row,
        id: Option<&RowId>,
        values: &Values<'_>,
    ) -> Option<Key> {
        let mut key = Key::new();
        for (place, key_type) in self.places.iter().zip(&self.key_types) {
            let is_auto = table.auto_increment == Some(place.column);
            let literal = match (is_auto, id) {
                (true, Some(RowId::Generated(id))) => Literal::Integer(i128::from(*id)),
                (true, Some(RowId::Explicit(id))) => Literal::Integer(*id),
                _ => values.get(bindable_value(&row.values.get(place.position?)?.1)?)?,
            };
            // The server generates the value.
            if is_auto
                && id.is_none()
                && !matches!(literal, Literal::Integer(number) if number != 0)
            {
                return None;
            }
            key.push(key_type.canonical(&literal, KeyUse::Store).ok()?);
        }
        Some(key)
    }
}

/// Whether ON DUPLICATE KEY UPDATE assigns one of these columns.
pub(crate) fn reassigns(
    table: &Table,
    pieces: &Pieces<'_>,
    tail: Range<usize>,
    columns: &[usize],
) -> bool {
    let on = tail.clone().find(|i| pieces.are_words(*i, &["ON", "DUPLICATE", "KEY", "UPDATE"]));
    let Some(on) = on else { return false };
    pieces.split_commas(on + 4..tail.end).into_iter().any(|assignment| {
        let equal = assignment.clone().find(|i| pieces.is(*i, TokenKind::Equal));
        let name = equal.and_then(|equal| pieces.identifier(equal.checked_sub(1)?));
        let column = name.and_then(|name| column_index(table, &name));
        column.is_none_or(|column| columns.contains(&column))
    })
}

/// Returns the rows of a cluster-routed INSERT and of its global indexes, using the bound ids.
pub(crate) fn of_form(
    form: &InsertForm,
    input: &BindInput<'_>,
    values: &Values<'_>,
) -> Vec<AccessedRows> {
    let keys = form_keys(form, input, values).unwrap_or(Keys::Unpinned);
    let own = AccessedRows { space: space_of(&form.table), keys };
    if form.indexes.is_empty() {
        return vec![own];
    }
    let ids = row_ids(form, input, values).unwrap_or_default();
    let indexes = form.indexes.iter();
    let indexes = indexes.map(|index| index.touched(form, values, &ids, input.catalog));
    [own].into_iter().chain(indexes).collect()
}

fn form_keys(form: &InsertForm, input: &BindInput<'_>, values: &Values<'_>) -> Option<Keys> {
    let ids = row_ids(form, input, values).ok()?;
    // An explicit id may previously have belonged to a row with another shard key.
    let explicit = || ids.iter().any(|id| matches!(id, RowId::Explicit(_)));
    if form.id_is_uncovered && (form.reassigns_id || explicit()) {
        return None;
    }
    let rows = form.rows.iter().enumerate();
    let sharded = form.table.sharding().is_some();
    let keys = rows.map(|(number, row)| match sharded {
        true => shard_key(form, row, values, ids.get(number)).ok(),
        false => form.primary.as_ref()?.key(&form.table, row, ids.get(number), values),
    });
    let keys = keys.collect::<Option<Vec<Key>>>()?;
    let key_types = match &form.primary {
        Some(primary) if !sharded => primary.key_types.as_slice(),
        Some(_) | None => form.key_types.as_slice(),
    };
    let row_hash = |number: usize| {
        let primary = form.primary.as_ref().filter(|_| may_lock_rows(keys.len(), input.catalog))?;
        let key = primary.key(&form.table, &form.rows[number], ids.get(number), values)?;
        Some(RowHash::of(form.table.id, &canonical_text(&key, &primary.key_types)))
    };
    let scope = |number: usize| match form.scope {
        LockScope::Row(()) => row_hash(number).map_or(LockScope::KeyAndRows, LockScope::Row),
        LockScope::Key => LockScope::Key,
        LockScope::KeyAndRows => LockScope::KeyAndRows,
    };
    let scopes: SmallVec<LockScope, 1> = (0..keys.len()).map(scope).collect();
    let keys = keys.iter().zip(scopes.iter().copied());
    Some(KeyOwner::of(&form.table).listed(keys, key_types, input.catalog))
}

/// Returns the rows of an INSERT into a single table, which is sent to its server unchanged.
pub(crate) fn of_text(table: &Table, values: &Values<'_>, catalog: &Catalog) -> AccessedRows {
    let keys = text_keys(table, values, catalog).unwrap_or(Keys::Unpinned);
    AccessedRows { space: space_of(table), keys }
}

fn text_keys(table: &Table, values: &Values<'_>, catalog: &Catalog) -> Option<Keys> {
    let pieces = Pieces::of(values.sql, values.mode).ok()?;
    let head = syntax::head(&pieces).filter(|head| !head.query)?;
    let columns = listed_columns(&head, table).ok()?;
    let (layout, rows) = syntax::body(&pieces, &head, columns.len())?;
    let place = |column| ColumnSource {
        column,
        position: columns.iter().position(|listed| *listed == column),
        default: None,
    };
    let primary = PrimaryKeyPositions::of(table, &pieces, layout.tail, place)?;
    let keys = rows.iter().map(|row| {
        let whole = row.values.len() == columns.len();
        whole.then(|| primary.key(table, row, None, values)).flatten()
    });
    let keys = keys.collect::<Option<Vec<Key>>>()?;
    let keys = keys.iter().map(|key| (key, LockScope::Key));
    Some(KeyOwner::of(table).listed(keys, &primary.key_types, catalog))
}
