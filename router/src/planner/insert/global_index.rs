//! Global index maintenance for INSERT, when the indexed values are known from the statement.

use super::{ColumnSource, InsertForm, Row, bind::store, ids::RowId, row_value};
use crate::{
    access_set::AccessedRows,
    bind::column_index,
    plan::{IndexRows, Refusal, ShardStatement},
    route::Values,
    splice::Splicer,
};
use shardline_model::{
    catalog::{Catalog, Table},
    global_index::{GlobalIndex, IndexPart},
    key::{Key, KeyType, Literal},
    moves::UnitMove,
    sql::quote_identifier,
};
use std::{collections::BTreeMap, sync::Arc};

/// A global index of the INSERT's target table.
#[derive(Debug)]
pub(crate) struct InsertIndex {
    index: Arc<GlobalIndex>,
    /// The table that stores the index.
    pub(crate) own: Arc<Table>,
    /// The source of each index column's value, indexed columns first.
    places: Vec<ColumnSource>,
    /// The types of the indexed columns.
    key_types: Vec<KeyType>,
    /// The base table's type of each column that is wider in the index table.
    narrower: Vec<Option<KeyType>>,
}

impl InsertIndex {
    /// Collects a table's global indexes; `None` if one cannot be resolved.
    pub(super) fn all(
        catalog: &Catalog,
        table: &Table,
        place: impl Fn(usize) -> ColumnSource,
    ) -> Option<Vec<Self>> {
        let of = |index: &Arc<GlobalIndex>| {
            let own = catalog.table_by_id(index.table)?.clone();
            let places = index.pairs().map(|(name, _)| column_index(table, name).map(&place));
            let (places, key_types) = (places.collect::<Option<_>>()?, own.key_types().ok()?);
            let entry = index.entry(table, "")?.into_iter().zip(&own.columns);
            let narrower = entry.map(|((column, _), stored)| {
                KeyType::of_column(&column).ok().filter(|_| !column.covers(stored))
            });
            Some(Self {
                index: index.clone(),
                narrower: narrower.collect(),
                own,
                places,
                key_types,
            })
        };
        catalog.global_indexes_of(table.id).map(of).collect()
    }

    /// Builds the index's INSERTs for the new rows. `splicer` has the generated-id edits.
    ///
    /// # Errors
    /// A value cannot be determined from the statement.
    pub(super) fn rows(
        &self,
        form: &InsertForm,
        values: &Values<'_>,
        ids: &[RowId],
        catalog: &Catalog,
        splicer: &Splicer<'_>,
    ) -> Result<IndexRows, Refusal> {
        let group = self
            .own
            .group(catalog)
            .ok_or_else(|| self.refuse_unknown_value("the placement is missing"))?;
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
            let owner =
                owner.ok_or_else(|| self.refuse_unknown_value("no shard owns the row's value"))?;
            let sql = parts.entry(owner).or_insert_with(|| head.clone().into_bytes());
            let mut separator = if sql.len() > head.len() { &b",("[..] } else { b"(" };
            for (place, narrower) in self.places.iter().zip(&self.narrower) {
                let literal = self.literal(form, row, place, values, id)?;
                // Non-strict modes would store a different value in the base table.
                if let Some(narrower) = narrower.as_ref().filter(|_| literal != Literal::Null) {
                    store(narrower, &literal, &form.table.columns[place.column].name)?;
                }
                sql.extend_from_slice(separator);
                separator = b",";
                match (literal, place.position) {
                    (_, Some(position)) => {
                        let value = row.values.get(position).map(|(pieces, _)| pieces.clone());
                        sql.extend_from_slice(&splicer.text(value.unwrap_or_default()));
                    }
                    (Literal::Integer(id), None) => {
                        sql.extend_from_slice(id.to_string().as_bytes());
                    }
                    (Literal::Null, None) => sql.extend_from_slice(b"NULL"),
                    (_, None) => return Err(self.refuse_unknown_value("a value is omitted")),
                }
            }
            sql.push(b')');
        }
        let parts = parts.into_iter().map(|(shard, sql)| ShardStatement { shard, sql }).collect();
        Ok(IndexRows { index: self.index.name.clone(), parts })
    }

    /// The index rows that one execution writes.
    pub(crate) fn touched(
        &self,
        form: &InsertForm,
        values: &Values<'_>,
        ids: &[RowId],
        catalog: &Catalog,
    ) -> AccessedRows {
        AccessedRows::of_table(&self.own, self.keys(form, values, ids), &self.key_types, catalog)
    }

    /// Whether an execution may write index rows that belong to the move `one`.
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

    /// A row's index key; `None` if it contains NULL, so that the row is not indexed.
    fn key(
        &self,
        form: &InsertForm,
        row: &Row,
        values: &Values<'_>,
        id: Option<&RowId>,
    ) -> Result<Option<Key>, Refusal> {
        let mut key = Key::new();
        for (at, (place, key_type)) in self.places.iter().zip(&self.key_types).enumerate() {
            let column = &form.table.columns[place.column];
            match self.literal(form, row, place, values, id)? {
                Literal::Null if column.nullable => return Ok(None),
                // Non-strict modes would store a different value.
                Literal::Null => {
                    return Err(self.refuse_unknown_value("NULL is given for a NOT NULL column"));
                }
                // A value that is no longer than its prefix fits the index table's column.
                _ if matches!(self.index.part(at), IndexPart::Digest(_) | IndexPart::Text) => {
                    return Err(self.refuse_unknown_value("a server must compute the entry"));
                }
                _ if self.index.part(at) != IndexPart::Whole && column.type_name() == "binary" => {
                    return Err(self.refuse_unknown_value("a server must pad the prefix"));
                }
                Literal::Text(text)
                    if self.index.part(at) != IndexPart::Whole && text.ends_with(' ') =>
                {
                    return Err(self.refuse_unknown_value("a server must cut the prefix"));
                }
                literal => key.push(store(key_type, &literal, &column.name)?),
            }
        }
        Ok(Some(key))
    }

    fn literal<'v>(
        &self,
        form: &InsertForm,
        row: &Row,
        place: &ColumnSource,
        values: &Values<'v>,
        id: Option<&RowId>,
    ) -> Result<Literal<'v>, Refusal> {
        if let (true, Some(RowId::Generated(id))) =
            (form.table.auto_increment == Some(place.column), id)
        {
            return Ok(Literal::Integer(i128::from(*id)));
        }
        if form.table.columns[place.column].generated {
            return Err(self.refuse_unknown_value("a value is generated"));
        }
        row_value(&form.table, row, place, values).map_err(|why| self.refuse_unknown_value(why))
    }

    /// A refusal that triggers a staged write, in which a server computes the values.
    fn refuse_unknown_value(&self, why: &str) -> Refusal {
        Refusal::not_supported(
            format!("{why} for global index '{}'", self.index.name),
            "use literals for the index's columns",
        )
    }
}
