//! Reads a table's rows through a proxy, in the text encoding of a backup.

use super::{
    checksum::RowChecksum,
    legacy_value::ValueFormat,
    manifest::{Manifest, TableEntry},
    row_values::push_generated,
    session::{Session, bytes},
};
use shardline_admin::error::OperationError;
use shardline_codec::ColumnCodec;
use shardline_model::{
    catalog::{Catalog, Table},
    sql::{quote_identifier, quote_qualified},
};
use shardline_replicate::{
    chunk::KeyedTable,
    key::{KeyColumns, KeyRange},
};
use std::sync::Arc;

/// The `ROW END` of a current row, before and since MariaDB 11.5.
const END_OF_TIME: [&[u8]; 2] = [b"2038-01-19 03:14:07.999999", b"2106-02-07 06:28:15.999999"];
/// What a backup has in its place, so that the row is current on either.
pub(super) const CURRENT: &[u8] = b"DEFAULT";
/// Lets a session write the period of a row.
pub(super) const INSERT_HISTORY: &str = "SET system_versioning_insert_history = 1";

/// How a column is written in a data file.
#[derive(Clone, Debug)]
enum Encoding {
    Exact(ColumnCodec),
    Legacy(ValueFormat),
    RowEnd,
}

impl Encoding {
    fn select(&self, name: String) -> String {
        match self {
            Self::Exact(codec) => codec.select(&name),
            Self::Legacy(format) => format.selected(name),
            Self::RowEnd => name,
        }
    }

    fn push(&self, out: &mut Vec<u8>, value: Option<&[u8]>) {
        match self {
            Self::Exact(codec) => codec.push_literal(out, value),
            Self::Legacy(format) => format.push(out, value),
            Self::RowEnd if value.is_some_and(|it| END_OF_TIME.contains(&it)) => {
                out.extend(CURRENT)
            }
            Self::RowEnd => ColumnCodec::Printed.push_literal(out, value),
        }
    }
}

/// The SQL used to dump and load one table.
#[derive(Clone, Debug)]
pub(super) struct TableReader {
    table: Arc<Table>,
    /// The qualified table name, in backticks.
    name: String,
    /// The quoted names of the columns that a restore writes.
    columns: Vec<String>,
    /// The encodings of those, and then of the stored generated columns.
    encodings: Vec<Encoding>,
    /// The select list, and the FROM and WHERE clauses for all rows.
    selected: String,
    from: String,
    key: Option<KeyColumns>,
}

impl TableReader {
    /// Derives the SQL for one of the manifest's tables, from the types in the catalog.
    pub(super) fn of(
        entry: &TableEntry,
        manifest: &Manifest,
        catalog: &Catalog,
    ) -> Result<Self, OperationError> {
        let missing = || OperationError::not_found("table", entry.full_name());
        let table = catalog.table(&entry.database, &entry.name).ok_or_else(missing)?;
        let encoding = |name: &String| {
            let column = table.column(name)?;
            let (kind, collation) = (&column.column_type, column.collation.as_deref());
            match manifest.is_exact() {
                true => ColumnCodec::of_type(kind, collation.unwrap_or("")).map(Encoding::Exact),
                false => Some(Encoding::Legacy(ValueFormat::of(kind))),
            }
        };
        let plain = &entry.columns[..entry.period_at()];
        let period = [Encoding::Exact(ColumnCodec::Printed), Encoding::RowEnd];
        let period = period.into_iter().filter(|_| entry.history).map(Some);
        let all =
            plain.iter().map(encoding).chain(period).chain(entry.generated.iter().map(encoding));
        let written = table.columns.iter().filter(|it| !it.generated).map(|it| &it.name);
        let encodings =
            all.collect::<Option<Vec<_>>>().filter(|_| written.eq(plain)).ok_or_else(|| {
                let message =
                    format!("the columns of {} differ from the backup", entry.full_name());
                OperationError::precondition("columns", message)
            })?;
        let names = entry.columns.iter().chain(&entry.generated).map(|it| quote_identifier(it));
        let columns: Vec<_> = names.clone().take(entry.columns.len()).collect();
        let selected: Vec<_> =
            encodings.iter().zip(names).map(|(it, name)| it.select(name)).collect();
        // A table may have only virtual columns.
        let selected = if selected.is_empty() { "NULL".to_owned() } else { selected.join(", ") };
        let rows = match &columns[plain.len()..] {
            // A server refuses to insert a version that was current at no time.
            [start, end] => format!("FOR SYSTEM_TIME ALL WHERE {start} < {end}"),
            _ => "WHERE TRUE".to_owned(),
        };
        let name = quote_qualified(&table.database, &table.name);
        let from = format!("FROM {name} {rows}");
        Ok(Self {
            table: table.clone(),
            name,
            columns,
            encodings,
            selected,
            from,
            key: slice_key(table),
        })
    }

    /// Fails if its name, or a column's, now denotes another. A snapshot reads that without an error.
    pub(super) fn check_unchanged(&self, catalog: &Catalog) -> Result<(), OperationError> {
        let now = catalog
            .table(&self.table.database, &self.table.name)
            .filter(|it| it.id == self.table.id);
        let mut columns = now.into_iter().flat_map(|it| &it.columns);
        if self.table.columns.iter().all(|old| columns.any(|it| it.name == old.name)) {
            return Ok(());
        }
        let message = format!("{} was replaced or altered during the backup", self.name);
        Err(OperationError::precondition("columns", message))
    }

    /// The INSERT prefix, up to `VALUES`.
    pub(super) fn insert(&self) -> String {
        format!("INSERT INTO {} ({}) VALUES", self.name, self.columns.join(", "))
    }

    /// What precedes the rows of each statement in a data file.
    pub(super) fn file_head(&self) -> String {
        match self.encodings.iter().any(|it| matches!(it, Encoding::RowEnd)) {
            true => format!("{INSERT_HISTORY}; {}", self.insert()),
            false => self.insert(),
        }
    }

    /// The key by which the table can be read in slices.
    pub(super) fn slice_key(&self) -> Option<(&Table, KeyedTable)> {
        Some((&self.table, KeyedTable::by_primary_key(&self.name, self.key.clone()?)))
    }

    /// Counts the rows, without the bounds of any slice.
    pub(super) async fn count(&self, session: &mut Session) -> Result<u64, OperationError> {
        let rows = session.texts(&format!("SELECT COUNT(*) {}", self.from)).await?;
        let count = rows.first().and_then(|row| row.first()?.parse().ok());
        count.ok_or_else(|| OperationError::failed("rows", format!("cannot count {}", self.name)))
    }

    /// Streams the rows of a slice to `each`, in the backup's text encoding.
    pub(super) async fn rows(
        &self,
        session: &mut Session,
        slice: &KeyRange,
        mut each: impl FnMut(&[u8]) -> Result<(), OperationError>,
    ) -> Result<(), OperationError> {
        let within = self.key.as_ref().map_or("TRUE".to_owned(), |key| key.within(slice));
        let query = format!("SELECT {} {} AND {within}", self.selected, self.from);
        let (mut line, mut generated) = (Vec::new(), Vec::new());
        let (written, all) = (self.columns.len(), self.encodings.len());
        session
            .each(query.as_bytes(), |row| {
                for (place, encoding) in self.encodings.iter().enumerate() {
                    if let Encoding::Exact(codec) = encoding
                        && let Err(reason) = codec.check(bytes(row, place))
                    {
                        return Err(OperationError::failed(
                            "rows",
                            format!("{}: {reason}", self.name),
                        ));
                    }
                }
                for (out, places) in [(&mut line, 0..written), (&mut generated, written..all)] {
                    out.clear();
                    out.push(b'(');
                    for place in places {
                        out.extend((out.len() > 1).then_some(b','));
                        self.encodings[place].push(out, bytes(row, place));
                    }
                    out.push(b')');
                }
                if written < all {
                    push_generated(&mut line, &generated);
                }
                each(&line)
            })
            .await
    }

    /// Computes the row count and checksum of a slice.
    pub(super) async fn content(
        &self,
        session: &mut Session,
        slice: &KeyRange,
    ) -> Result<RowChecksum, OperationError> {
        let mut content = RowChecksum::default();
        self.rows(session, slice, |row| {
            content.add(row);
            Ok(())
        })
        .await?;
        Ok(content)
    }
}

/// The first primary key column, if an index orders its whole values as they compare. Whether a bound
/// on a NO PAD string does depends on its neighbours, which may be on another shard.
fn slice_key(table: &Table) -> Option<KeyColumns> {
    let primary = table.unique_keys.first().filter(|key| key.name == "PRIMARY")?;
    let column = table.column(primary.columns.first()?)?;
    let collation = column.collation.as_deref().unwrap_or("");
    let codec = ColumnCodec::of_type(&column.column_type, collation)?;
    let mut prefixes = table.details.iter().flat_map(|it| &it.constraints.prefixes);
    let is_prefix =
        prefixes.any(|(key, lengths)| *key == primary.name && lengths.first() > Some(&0));
    (!is_prefix && !collation.contains("nopad"))
        .then(|| KeyColumns::from_iter([(column.name.clone(), codec)]))
}
