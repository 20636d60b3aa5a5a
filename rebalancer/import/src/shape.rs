//! A table as the target has it, and the statements that read and write its rows. No I/O.

use crate::{job::Name, row_text::RowText};
use shardline_binlog::{
    Row, Value,
    json::Json,
    undo::{ColumnDefinition, Generated, SqlType, image},
};
use shardline_codec::{ColumnCodec, definition::TableSchema};
use shardline_ddl::information_schema::Definition;
use shardline_model::{
    catalog::{Catalog, Column, Table},
    details::ReferentialAction,
    sql::quote_identifier,
};
use shardline_replicate::{
    chunk::KeyedTable,
    key::{Key, KeyColumns},
};

/// Stands for a stored generated value that the binlog omits. Any value in parentheses is not from it.
pub(crate) const UNLOGGED: &[u8] = b"(NULL)";

/// A table's columns and keys. Positions refer to `columns`.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    pub(crate) name: Name,
    /// The columns that are not generated, and then the stored ones of a `zoned` table.
    pub(crate) columns: Vec<ColumnDefinition>,
    /// Their codecs.
    pub(crate) codecs: Vec<ColumnCodec>,
    /// How many of them are not generated.
    pub(crate) written: usize,
    /// The definition, if stored generated columns depend on the time zone.
    pub(crate) zoned: Option<TableSchema>,
    /// Their positions in a binlog image.
    logged_at: Vec<usize>,
    /// The name of each column of a binlog image, and whether it is generated.
    pub(crate) image_columns: Vec<(String, bool)>,
    /// The primary key, or a unique key without NULLs.
    pub(crate) key: Vec<usize>,
    /// The key and the shard key. `REPLACE` finds an older row only if both are the same.
    pub(crate) identity: Vec<usize>,
    /// The `AUTO_INCREMENT` column.
    pub(crate) counter: Option<usize>,
    /// Whether an update is a delete and an insert: a generated shard key can move the row without a
    /// change of its identity, and a global index makes `REPLACE` slow.
    pub(crate) reinserts: bool,
    /// Whether deleting a row changes rows of other tables.
    pub(crate) deletes_cascade: bool,
    /// The foreign keys by which it does, if they only delete rows, and those cascade no further.
    pub(crate) leaf_cascades: Option<Vec<LeafCascade>>,
    /// The columns whose changes do.
    pub(crate) cascading: Vec<usize>,
    /// Whether it is written outside of transactions. After a write of an Aria table, a server rejects
    /// savepoints, and MySQL's GTIDs allow no transaction with both kinds of tables.
    pub(crate) autocommits: bool,
}

/// A foreign key with ON DELETE CASCADE.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeafCascade {
    pub(crate) child: Name,
    pub(crate) columns: Vec<String>,
    /// The positions of the referenced columns in the parent's shape.
    pub(crate) referenced: Vec<usize>,
}

fn leaf_cascades(
    catalog: &Catalog,
    parent: &Table,
    place: impl Fn(&str) -> Option<usize>,
) -> Option<Vec<LeafCascade>> {
    let mut cascades = Vec::new();
    for (child, key) in catalog.children_of(parent) {
        let is_leaf = catalog
            .children_of(child)
            .iter()
            .all(|(_, it)| it.on_delete == ReferentialAction::Restrict);
        if key.on_delete == ReferentialAction::Cascade && is_leaf {
            cascades.push(LeafCascade {
                child: Name(child.database.clone(), child.name.clone()),
                columns: key.columns.clone(),
                referenced: key.parent_columns.iter().map(|it| place(it)).collect::<Option<_>>()?,
            });
        } else if key.on_delete != ReferentialAction::Restrict {
            return None;
        }
    }
    Some(cascades)
}

/// Why a table cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ShapeError {
    #[error("its rows belong to other tables, and the binlog does not say to which")]
    NoOwnRows,
    #[error("it has no primary key, and no unique key of NOT NULL columns")]
    NoKey,
    #[error("column {0} has the unsupported type {1}")]
    Type(String, String),
}

fn definition(column: &Column) -> Result<ColumnDefinition, ShapeError> {
    let mut parts = column.column_type.split(|it: char| !it.is_ascii_alphanumeric());
    let data_type = parts.next().unwrap_or_default();
    let size = parts.next().and_then(|digits| digits.parse().ok()).unwrap_or(0);
    let charset =
        column.collation.as_deref().and_then(|it| it.split('_').next()).unwrap_or_default();
    let kind = SqlType::from_text(data_type, &column.column_type, charset, size, size.min(6));
    let unsupported = || ShapeError::Type(column.name.clone(), column.column_type.clone());
    let (name, kind) = (column.name.clone(), kind.ok_or_else(unsupported)?);
    Ok(ColumnDefinition { name, kind, generated: Generated::No, on_update: false })
}

impl Shape {
    /// Derives the shape from a definition. `catalog` is the cluster's, if that is the target.
    pub(crate) fn new(
        name: Name,
        table: &Definition,
        catalog: Option<&Catalog>,
    ) -> Result<Self, ShapeError> {
        let stored = table.columns.iter().enumerate().filter(|(_, column)| !column.generated);
        let (logged_at, stored): (Vec<_>, Vec<_>) = stored.unzip();
        let place = |name: &str| stored.iter().position(|it| it.name.eq_ignore_ascii_case(name));
        let key = table.unique_keys.iter().find_map(|key| {
            let places = key.columns.iter().map(|it| place(it).filter(|at| !stored[*at].nullable));
            places.collect::<Option<Vec<_>>>().filter(|places| !places.is_empty())
        });
        let key = key.ok_or(ShapeError::NoKey)?;
        let counter = table.auto_increment.and_then(|at| place(&table.columns[at].name));
        let (mut identity, mut cascading) = (key.clone(), Vec::new());
        let (mut reinserts, mut deletes_cascade) = (false, false);
        let mut leaves = None;
        if let Some((catalog, own)) = catalog.and_then(|it| Some((it, it.table(&name.0, &name.1)?)))
        {
            leaves = leaf_cascades(catalog, own, place);
            reinserts = catalog.global_indexes_of(own.id).next().is_some();
            for place in own.key_column_names().into_iter().map(place) {
                reinserts |= place.is_none();
                identity.extend(place.filter(|place| !key.contains(place)));
            }
            for (_, foreign) in catalog.children_of(own) {
                deletes_cascade |= foreign.on_delete != ReferentialAction::Restrict;
                if foreign.on_update != ReferentialAction::Restrict {
                    cascading.extend(foreign.parent_columns.iter().filter_map(|it| place(it)));
                }
            }
        }
        cascading.sort_unstable();
        cascading.dedup();
        let columns: Vec<_> = stored.into_iter().map(definition).collect::<Result<_, _>>()?;
        let codecs = columns.iter().map(|column| ColumnCodec::of(&column.kind)).collect();
        let (written, zoned) = (columns.len(), None);
        Ok(Self {
            name,
            columns,
            codecs,
            written,
            zoned,
            logged_at,
            image_columns: table.columns.iter().map(|it| (it.name.clone(), it.generated)).collect(),
            key,
            identity,
            counter,
            reinserts,
            deletes_cascade,
            leaf_cascades: leaves,
            cascading,
            autocommits: false,
        })
    }

    /// Adds the stored generated columns, which are then read, reproduced and verified.
    pub(crate) fn zoned(
        mut self,
        table: &Definition,
        schema: TableSchema,
    ) -> Result<Self, ShapeError> {
        for (at, column) in table.columns.iter().enumerate().filter(|it| it.1.generated) {
            if let Some(stored) = schema.stored_columns().find(|it| it.name == column.name) {
                self.columns.push(definition(column)?);
                self.codecs.push(stored.codec.clone());
                self.logged_at.push(at);
            }
        }
        Ok(Self { zoned: Some(schema), ..self })
    }

    pub(crate) fn column_names(&self) -> Vec<String> {
        self.columns.iter().map(|column| column.name.clone()).collect()
    }

    fn quoted(&self, place: usize) -> String {
        quote_identifier(&self.columns[place].name)
    }

    fn list(&self, places: impl IntoIterator<Item = usize>) -> String {
        places.into_iter().map(|place| self.quoted(place)).collect::<Vec<_>>().join(",")
    }

    /// Writes a binlog image as literals; `None` if it lacks columns or has other types.
    pub(crate) fn logged(&self, image: &Row) -> Option<RowText> {
        let mut row = RowText::default();
        for (at, place) in self.logged_at.iter().enumerate() {
            match image.get(*place)? {
                Some(value) => row.push(|out| self.push_logged(out, at, value))?,
                None if at >= self.written => row.push(|out| out.extend_from_slice(UNLOGGED)),
                None => return None,
            }
        }
        Some(row)
    }

    /// Gives a logged row the generated values of `current`, which may be a later version of it.
    pub(crate) fn with_generated_of(&self, logged: &RowText, current: &RowText) -> RowText {
        let mut row = RowText::default();
        for at in 0..self.written {
            row.push(|out| out.extend_from_slice(logged.value(at)));
        }
        for at in self.written..self.columns.len() {
            row.push(|out| out.extend([b"(", current.value(at), b")"].concat()));
        }
        row
    }

    /// Appends the literal of a logged value; `None` if it does not match the column's type.
    fn push_logged(&self, out: &mut Vec<u8>, at: usize, value: &Value) -> Option<()> {
        let (column, codec) = (&self.columns[at], &self.codecs[at]);
        match (&column.kind, value) {
            // A key must be UTF-8, which the codec's literal of a long value need not be.
            (_, Value::Bytes(bytes))
                if self.identity.contains(&at) && str::from_utf8(bytes).is_err() =>
            {
                out.extend_from_slice(image::logged(column, value)?.as_bytes());
            }
            // JSON is a type in MySQL, and text in MariaDB.
            (SqlType::Text { .. } | SqlType::Bytes | SqlType::Json, Value::Bytes(bytes)) => {
                codec.push_literal(out, Some(bytes));
            }
            (SqlType::Text { .. }, Value::Json(json)) => {
                codec.push_literal(out, Some(Json::decode(json).ok()?.to_string().as_bytes()));
            }
            _ => out.extend_from_slice(image::logged(column, value)?.as_bytes()),
        }
        Some(())
    }

    pub(crate) fn columns_at(&self, places: &[usize]) -> KeyColumns {
        places.iter().map(|at| (self.columns[*at].name.clone(), self.codecs[*at].clone())).collect()
    }

    /// All rows, by their key.
    pub(crate) fn keyed(&self) -> KeyedTable {
        KeyedTable {
            from: self.name.quoted(),
            key: self.columns_at(&self.key),
            filter: "TRUE".to_owned(),
        }
    }

    pub(crate) fn select_list(&self) -> String {
        let columns = self.codecs.iter().enumerate().map(|(at, it)| it.select(&self.quoted(at)));
        columns.collect::<Vec<_>>().join(",")
    }

    /// The query that locks and selects the row with this identity.
    pub(crate) fn select_locked(&self, identity: &Key) -> String {
        let row = self.columns_at(&self.identity).equal(identity);
        format!(
            "SELECT {} FROM {} WHERE {row} LOCK IN SHARE MODE",
            self.select_list(),
            self.name.quoted()
        )
    }

    /// An `INSERT` or a `REPLACE`, up to its rows.
    pub(crate) fn write_head(&self, verb: &str) -> Vec<u8> {
        let columns = self.list(0..self.written);
        format!("{verb} INTO {} ({columns}) VALUES ", self.name.quoted()).into_bytes()
    }

    /// The `DELETE` of the rows whose columns at `places` have one of these keys.
    pub(crate) fn delete(&self, places: &[usize], keys: &[Key]) -> String {
        format!("DELETE FROM {} WHERE {}", self.name.quoted(), self.columns_at(places).any_of(keys))
    }

    /// The `UPDATE` that gives the row with identity `old` the cascading columns of `row`.
    pub(crate) fn update(&self, old: &Key, row: &RowText) -> Vec<u8> {
        let assign = |at: &usize| [self.quoted(*at).as_bytes(), b"=", row.value(*at)].concat();
        let assignments = self.cascading.iter().map(assign).collect::<Vec<_>>().join(&b',');
        let (head, old) = (
            format!("UPDATE {} SET ", self.name.quoted()),
            self.columns_at(&self.identity).equal(old),
        );
        [head.as_bytes(), &assignments, b" WHERE ", old.as_bytes()].concat()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use shardline_model::catalog::UniqueKey;

    /// `d.t` with integer columns `a`, `b` and `c`.
    pub(crate) fn shape(key: &[&str]) -> Result<Shape, ShapeError> {
        let column = |name: &str| Column {
            name: name.into(),
            column_type: "int(11)".into(),
            collation: None,
            nullable: name == "c",
            default: None,
            generated: false,
            invisible: false,
        };
        let key =
            UniqueKey { name: "k".into(), columns: key.iter().map(|it| (*it).into()).collect() };
        let columns = ["a", "b", "c"].map(column).into();
        let table = Definition { columns, unique_keys: vec![key], auto_increment: None };
        Shape::new(Name("d".into(), "t".into()), &table, None)
    }

    #[test]
    fn a_key_that_allows_null_identifies_no_row() {
        assert_eq!(shape(&["a", "c"]).unwrap_err(), ShapeError::NoKey);
    }
}
