//! The rows of global indexes that come with new rows of their table, where the statement tells their values.

use super::{ColumnPlace, InsertForm, Row, bind::store, ids::RowId, told};
use crate::{
    bind::column_index,
    plan::{IndexRows, Refusal, ShardStatement},
    route::Values,
    splice::Splicer,
    touch::TouchedRows,
};
use shardline_model::{
    catalog::{Catalog, Table},
    global_index::GlobalIndex,
    key::{Key, KeyType, Literal},
    moves::UnitMove,
    sql::quote_identifier,
};
use std::{collections::BTreeMap, sync::Arc};

/// A global index of the table that gets rows.
#[derive(Debug)]
pub(crate) struct IndexedBy {
    index: Arc<GlobalIndex>,
    /// The table that holds it.
    pub(crate) own: Arc<Table>,
    /// Where the values of its columns are, the indexed ones first.
    places: Vec<ColumnPlace>,
    /// The types of the indexed columns.
    key_types: Vec<KeyType>,
}

impl IndexedBy {
    /// Those of a table; None when one of them is not understood.
    pub(super) fn all(
        catalog: &Catalog,
        table: &Table,
        place: impl Fn(usize) -> ColumnPlace,
    ) -> Option<Vec<Self>> {
        let of = |index: &Arc<GlobalIndex>| {
            let own = catalog.table_by_id(index.table)?.clone();
            let places = index.pairs().map(|(name, _)| column_index(table, name).map(&place));
            let (places, key_types) = (places.collect::<Option<_>>()?, own.key_types().ok()?);
            Some(Self { index: index.clone(), own, places, key_types })
        };
        catalog.global_indexes_of(table.id).map(of).collect()
    }

    /// What is written into it beside the new rows. `splicer` has the edits that give rows their ids.
    ///
    /// # Errors
    /// A value is not told by the statement.
    pub(super) fn rows(
        &self,
        form: &InsertForm,
        values: &Values<'_>,
        ids: &[RowId],
        catalog: &Catalog,
        splicer: &Splicer<'_>,
    ) -> Result<IndexRows, Refusal> {
        let group = self.own.group(catalog).ok_or_else(|| self.untold("its place is missing"))?;
        let names: Vec<String> = self.index.pairs().map(|(_, n)| quote_identifier(&n)).collect();
        let head = format!(
            "INSERT INTO {}.{} ({}) VALUES ",
            quote_identifier(&self.own.database),
            quote_identifier(&self.own.name),
            names.join(",")
        );
        let mut parts: BTreeMap<_, Vec<u8>> = BTreeMap::new();
        for (number, row) in form.rows.iter().enumerate() {
            let id = ids.get(number);
            let Some(key) = self.key(form, row, values, id)? else { continue };
            let owner = group.placement.owner(&key, &self.key_types);
            let owner = owner.ok_or_else(|| self.untold("no shard has the row's value"))?;
            let sql = parts.entry(owner).or_insert_with(|| head.clone().into_bytes());
            let mut separator = if sql.len() > head.len() { &b",("[..] } else { b"(" };
            for place in &self.places {
                sql.extend_from_slice(separator);
                separator = b",";
                match (self.literal(form, row, place, values, id)?, place.position) {
                    (_, Some(position)) => {
                        let value = row.values.get(position).map(|(pieces, _)| pieces.clone());
                        sql.extend_from_slice(&splicer.text(value.unwrap_or_default()));
                    }
                    (Literal::Integer(id), None) => {
                        sql.extend_from_slice(id.to_string().as_bytes());
                    }
                    (_, None) => return Err(self.untold("a value is left out")),
                }
            }
            sql.push(b')');
        }
        let parts = parts.into_iter().map(|(shard, sql)| ShardStatement { shard, sql }).collect();
        Ok(IndexRows { index: self.index.name.clone(), parts })
    }

    /// Which rows of it an execution writes.
    pub(crate) fn touched(
        &self,
        form: &InsertForm,
        values: &Values<'_>,
        ids: &[RowId],
        catalog: &Catalog,
    ) -> TouchedRows {
        TouchedRows::of_table(&self.own, self.keys(form, values, ids), &self.key_types, catalog)
    }

    /// Whether an execution may write rows of it that are on their way.
    pub(crate) fn meets(
        &self,
        form: &InsertForm,
        values: &Values<'_>,
        ids: &[RowId],
        one: &UnitMove,
    ) -> bool {
        self.own.sharding().is_some_and(|sharding| sharding.group == one.group)
            && self
                .keys(form, values, ids)
                .is_none_or(|keys| keys.iter().any(|key| one.units.contains(key, &self.key_types)))
    }

    fn keys(&self, form: &InsertForm, values: &Values<'_>, ids: &[RowId]) -> Option<Vec<Key>> {
        let rows = form.rows.iter().enumerate();
        let keys = rows.map(|(number, row)| self.key(form, row, values, ids.get(number)).ok());
        Some(keys.collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// By what a row is found; None where it has a NULL and is not in the index.
    fn key(
        &self,
        form: &InsertForm,
        row: &Row,
        values: &Values<'_>,
        id: Option<&RowId>,
    ) -> Result<Option<Key>, Refusal> {
        let mut key = Key::new();
        for (place, key_type) in self.places.iter().zip(&self.key_types) {
            let column = &form.table.columns[place.column];
            match self.literal(form, row, place, values, id)? {
                Literal::Null if column.nullable => return Ok(None),
                // Modes that are not strict store something else.
                Literal::Null => return Err(self.untold("a value is NULL where none may be")),
                literal => key.push(store(key_type, &literal, &column.name)?),
            }
        }
        Ok(Some(key))
    }

    fn literal<'v>(
        &self,
        form: &InsertForm,
        row: &Row,
        place: &ColumnPlace,
        values: &Values<'v>,
        id: Option<&RowId>,
    ) -> Result<Literal<'v>, Refusal> {
        if let (true, Some(RowId::Generated(id))) =
            (form.table.auto_increment == Some(place.column), id)
        {
            return Ok(Literal::Integer(i128::from(*id)));
        }
        told(&form.table, row, place, values).map_err(|why| self.untold(why))
    }

    /// The rows are then brought together, where a server says what they are.
    fn untold(&self, why: &str) -> Refusal {
        Refusal::not_supported(
            format!("{why}, which the global index '{}' holds", self.index.name),
            "give its columns literals",
        )
    }
}
