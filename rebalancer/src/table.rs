//! A table being moved: its definition as read from a server, and the SQL derived from it.

use crate::{
    batch::Tuple,
    error::{MoveError, Side},
    key,
    session::Session,
    spec::TableSpec,
    units::Membership,
    weights::{CanonicalValues, StoredValue},
};
use shardline_binlog::{
    Row, Value,
    literal::quote_identifier as quoted,
    undo::{ColumnDefinition, Generated, TableDefinition, UndoError, definition, image},
};
use shardline_codec::{ColumnCodec, definition::TableSchema, generated::depends_on_time_zone};
use shardline_model::{hash, key::Key};
use shardline_mysql::connection::{Row as TextRow, text};
use shardline_replicate::{chunk::KeyedTable, key::KeyColumns};
use shardline_syntax::ddl::ShownTable;
use std::ops::Range;

/// How rows are partitioned among apply workers. Each worker writes in binlog order, so two rows
/// that may hold the same unique value at different times must go to the same worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkerPartitioning {
    /// By primary key: it is the only unique key, and is compared byte for byte.
    PrimaryKey,
    /// By shard key: every unique key contains it.
    ShardKey,
    /// All rows go to a single worker.
    SingleWorker,
}

/// A table of a move, as defined on one of its servers.
#[derive(Debug)]
pub(crate) struct Table {
    /// Index of the table within the move.
    pub(crate) number: usize,
    pub(crate) definition: TableDefinition,
    /// The codec of each column.
    codecs: Vec<ColumnCodec>,
    /// The exact definition, if the rows must be read by [`crate::zoned_rows`].
    pub(crate) zoned: Option<TableSchema>,
    /// `database.table`.
    pub(crate) name: String,
    /// The qualified name, quoted with backticks.
    pub(crate) sql_name: String,
    /// Indexes of the primary key columns in the definition.
    pub(crate) primary: Vec<usize>,
    /// Indexes of the shard key columns.
    pub(crate) shard_key: Vec<usize>,
    /// Indexes of the columns to write, which are those that are not generated.
    written: Vec<usize>,
    /// The columns of each unique key, primary key first; an expression has an empty name.
    pub(crate) unique_keys: Vec<Vec<String>>,
    /// How rows are partitioned among apply workers.
    pub(crate) spread: WorkerPartitioning,
    /// Whether a unique key lacks the shard key, so that rows outside the move can conflict.
    pub(crate) guarded: bool,
    /// Indexes of the columns of the unique keys without the shard key, one key after the other.
    guards: Vec<usize>,
    /// The positions of each of those keys in `guards`.
    guard_keys: Vec<Range<usize>>,
    /// Those columns.
    guard_columns: KeyColumns,
    /// The primary key, and an SQL condition that matches exactly the moving rows.
    pub(crate) rows: KeyedTable,
    /// Whether the server takes a BIT(64) for a signed number, as MariaDB does.
    has_signed_bits: bool,
    /// Whether it has a trigger, even one that fires only for client statements.
    pub(crate) has_triggers: bool,
    /// Whether a key has `WITHOUT OVERLAPS`, which allows no REPLACE.
    pub(crate) has_period_key: bool,
    /// The moving rows.
    pub(crate) units: Membership,
}

impl Table {
    /// Reads a table's definition from a server.
    pub(crate) async fn read(
        session: &mut Session,
        side: Side,
        number: usize,
        spec: &TableSpec,
    ) -> Result<Self, MoveError> {
        const WHAT: &str = "reading a table definition";
        let [own @ .., cascades] = definition::queries(&spec.database, &spec.table);
        // Finding cascades opens every table of the server.
        let cascades = if spec.proxies_enforce_keys { "DO 0" } else { &cascades };
        let (keys, triggers) = (unique_keys_sql(spec), triggers_sql(spec));
        let packet = format!("{}; {cascades}; {keys}; {triggers}", own.join("; "));
        let mut results = session.run(WHAT, packet.as_bytes()).await?;
        let has_triggers = !results.pop().unwrap_or_default().rows.is_empty();
        let rows = results.pop().unwrap_or_default().rows;
        let mut answers: [Vec<definition::TextRow>; 5] = Default::default();
        for (answer, result) in answers.iter_mut().zip(results) {
            *answer = result.rows.iter().map(texts).collect();
        }
        let definition = TableDefinition::from_rows(&spec.database, &spec.table, answers);
        let definition = definition.map_err(|error| MoveError::row(&error))?;
        let mut zoned = None;
        if definition.columns.iter().any(|column| column.generated == Generated::Stored) {
            let schema = session.read_table(&spec.database, &spec.table).await?;
            zoned = Some(schema).filter(depends_on_time_zone);
        }
        let table = Table::of(number, definition, unique_keys(&rows), spec);
        let has_signed_bits = session.family() == shardline_binlog::Family::Mariadb;
        let mut table = Self {
            has_signed_bits,
            has_triggers,
            zoned,
            ..table.ok_or_else(|| missing_column(side, spec))?
        };
        // Such a key ends with the two columns of its period.
        if table.unique_keys.iter().any(|key| key.len() > 2) {
            let shown = session.one(WHAT, &format!("SHOW CREATE TABLE {}", table.sql_name)).await?;
            let keys = ShownTable::parse(&shown.text(1).unwrap_or_default()).keys();
            if keys.iter().any(|key| key.line.contains(" WITHOUT OVERLAPS)")) {
                (table.has_period_key, table.spread) = (true, WorkerPartitioning::SingleWorker);
            }
        }
        Ok(table)
    }

    fn of(
        number: usize,
        definition: TableDefinition,
        unique_keys: Vec<Vec<String>>,
        spec: &TableSpec,
    ) -> Option<Self> {
        let units = Membership::new(spec);
        let place = |name: &String| {
            let same = |column: &ColumnDefinition| column.name.eq_ignore_ascii_case(name);
            definition.columns.iter().position(same)
        };
        let primary: Vec<usize> =
            definition.primary_key.iter().map(place).collect::<Option<_>>()?;
        let shard_key: Vec<usize> = spec.key_columns.iter().map(place).collect::<Option<_>>()?;
        let written = definition.columns.iter().enumerate();
        let written = written.filter(|(_, column)| column.generated == Generated::No);
        let written = written.map(|(place, _)| place).collect();
        let has_shard_key = |key: &Vec<String>| {
            let has = |name: &String| key.iter().any(|column| column.eq_ignore_ascii_case(name));
            spec.key_columns.iter().all(has)
        };
        let guarded = !unique_keys.iter().all(has_shard_key);
        let (mut guards, mut guard_keys) = (Vec::new(), Vec::new());
        for key in unique_keys.iter().filter(|key| !has_shard_key(key)) {
            let Some(columns) = key.iter().map(place).collect::<Option<Vec<_>>>() else { continue };
            guard_keys.push(guards.len()..guards.len() + columns.len());
            guards.extend(columns);
        }
        let plain = primary.iter().all(|place| key::is_plain(&definition.columns[*place].kind));
        let spread = if unique_keys.len() == 1 && plain {
            WorkerPartitioning::PrimaryKey
        } else if guarded || units.has_server_collation() {
            WorkerPartitioning::SingleWorker
        } else {
            WorkerPartitioning::ShardKey
        };
        let columns: Vec<&str> =
            shard_key.iter().map(|place| definition.columns[*place].name.as_str()).collect();
        let sql_name = format!("{}.{}", quoted(&spec.database), quoted(&spec.table));
        let all = KeyedTable::by_primary_key(&sql_name, key_columns(&definition, &primary));
        Some(Self {
            number,
            name: spec.full_name(),
            sql_name,
            rows: KeyedTable { filter: units.sql(&columns), ..all },
            guard_columns: key_columns(&definition, &guards),
            units,
            primary,
            shard_key,
            written,
            unique_keys,
            spread,
            guarded,
            guards,
            guard_keys,
            has_signed_bits: false,
            has_triggers: false,
            has_period_key: false,
            codecs: definition.columns.iter().map(|it| ColumnCodec::of(&it.kind)).collect(),
            zoned: None,
            definition,
        })
    }

    fn column(&self, place: usize) -> &ColumnDefinition {
        &self.definition.columns[place]
    }

    /// Whether a shard key column is generated. MariaDB's single-table DELETE computes even a stored one
    /// again in its own session, for its condition and for the row that it logs.
    pub(crate) fn has_generated_shard_key(&self) -> bool {
        self.shard_key.iter().any(|place| self.column(*place).generated != Generated::No)
    }

    /// Returns the statement that deletes the moving rows that match `condition`.
    pub(crate) fn delete_sql(&self, condition: &str) -> String {
        let (name, filter) = (&self.sql_name, &self.rows.filter);
        match self.has_generated_shard_key() {
            true => format!("DELETE {name} FROM {name} WHERE {condition} AND {filter}"),
            false => format!("DELETE FROM {name} WHERE {condition} AND {filter}"),
        }
    }

    /// Returns the INSERT or REPLACE statement up to and including `VALUES`.
    pub(crate) fn write_sql(&self, verb: &str) -> String {
        let names: Vec<String> =
            self.written.iter().map(|place| quoted(&self.column(*place).name)).collect();
        format!("{verb} INTO {} ({}) VALUES ", self.sql_name, names.join(", "))
    }

    /// Returns the unique keys that need a collision check, because they lack the shard key and a row
    /// outside the move may hold a moving row's value. Each is its columns as SQL, and their positions
    /// among a row's guard values.
    pub(crate) fn guards(&self) -> impl Iterator<Item = (String, Range<usize>)> {
        self.guard_keys.iter().map(|key| {
            let names =
                self.guards[key.clone()].iter().map(|place| quoted(&self.column(*place).name));
            (row_sql(&names.collect::<Vec<_>>()), key.clone())
        })
    }

    /// Returns the copy's select list: primary key, guards, then written columns. A table with
    /// [`Table::zoned`] has its stored generated columns last.
    pub(crate) fn select_list(&self) -> String {
        let keys = self.rows.key.selected().into_iter().chain(self.guard_columns.selected());
        let select = |place: usize| self.codecs[place].select(&quoted(&self.column(place).name));
        let is_stored = |place: &usize| self.column(*place).generated == Generated::Stored;
        let generated = (0..self.codecs.len()).filter(|it| self.zoned.is_some() && is_stored(it));
        keys.chain(self.written.iter().copied().chain(generated).map(select))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Returns the columns to write.
    pub(crate) fn written_columns(&self) -> impl Iterator<Item = &ColumnDefinition> {
        self.written.iter().map(|place| self.column(*place))
    }

    /// Pairs them with their values in a row selected by [`Table::select_list`].
    pub(crate) fn written_values<'a>(
        &self,
        row: &[Option<&'a [u8]>],
    ) -> impl Iterator<Item = (&ColumnDefinition, Option<&'a [u8]>)> {
        let skipped = self.primary.len() + self.guards.len();
        self.written_columns().zip(row.iter().skip(skipped).copied())
    }

    /// Appends the value list `(...)` for a row selected by [`Table::select_list`].
    pub(crate) fn push_tuple(&self, out: &mut Vec<u8>, row: &[Option<&[u8]>]) {
        out.push(b'(');
        for (number, (_, value)) in self.written_values(row).enumerate() {
            if number > 0 {
                out.push(b',');
            }
            self.codecs[self.written[number]].push_literal(out, value);
        }
        out.push(b')');
    }

    /// The values of the guards of a row selected by [`Table::select_list`].
    pub(crate) fn guards_of_selected(&self, row: &[Option<&[u8]>]) -> Vec<String> {
        self.guard_columns.literals(row.get(self.primary.len()..).unwrap_or_default())
    }

    fn plain_text<'a>(&self, values: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
        let mut text = Vec::new();
        for (place, value) in self.primary.iter().zip(values) {
            let value = key::plain(&self.column(*place).kind, value);
            text.extend_from_slice(&(value.len() as u32).to_le_bytes());
            text.extend_from_slice(value);
        }
        text
    }

    fn shard_key_of<'a>(
        &self,
        values: impl Iterator<Item = Option<&'a [u8]>>,
        weighed: &CanonicalValues,
    ) -> Result<Key, MoveError> {
        let columns = self.shard_key.iter().zip(self.units.types()).zip(values).enumerate();
        columns
            .map(|(index, ((place, key_type), value))| {
                let Some(value) = value else { return Ok(key_type.null_substitute()) };
                let asked = || weighed.get(&((self.number, index), value.to_vec())).cloned();
                let part = key_type.server_collation().and_then(|_| asked());
                part.or_else(|| key::canonical_part(key_type, value)).ok_or_else(|| {
                    key::unroutable_key_error(&self.name, &self.column(*place).name, value)
                })
            })
            .collect()
    }

    /// Returns the values of a row image's shard key that have a server collation.
    pub(crate) fn collated_values(&self, values: &[Value]) -> Vec<StoredValue> {
        let columns = self.shard_key.iter().zip(self.units.types()).enumerate();
        let collated = columns.filter(|(_, (_, key_type))| key_type.server_collation().is_some());
        collated
            .filter_map(|(index, (place, _))| {
                Some(((self.number, index), key::selected_bytes(&values[*place])?.into_owned()))
            })
            .collect()
    }

    /// Returns the values of a row image in this definition's column order.
    pub(crate) fn image(
        &self,
        places: &image::ColumnMapping,
        row: &Row,
    ) -> Result<Vec<Value>, MoveError> {
        let keys = [&self.primary, &self.shard_key, &self.guards];
        let is_needed = |at| keys.iter().any(|key| key.contains(&at));
        places.values(&self.definition, row, is_needed).map_err(|error| MoveError::row(&error))
    }

    /// Like [`Table::image`], if only the primary key is needed.
    pub(crate) fn primary_image(
        &self,
        places: &image::ColumnMapping,
        row: &Row,
    ) -> Result<Vec<Value>, MoveError> {
        let is_needed = |at| self.primary.contains(&at);
        places.values(&self.definition, row, is_needed).map_err(|error| MoveError::row(&error))
    }

    /// The shard key of a row image.
    pub(crate) fn key_of_image(
        &self,
        values: &[Value],
        weighed: &CanonicalValues,
    ) -> Result<Key, MoveError> {
        // A row's place follows from the number that its server computes.
        let stored = self.shard_key.iter().map(|place| match &values[*place] {
            Value::Bit(number) if self.has_signed_bits => Some(key::signed(*number)),
            Value::Set(number) => Some(key::signed(*number)),
            value => key::selected_bytes(value),
        });
        let stored = Vec::from_iter(stored);
        self.shard_key_of(stored.iter().map(|value| value.as_deref()), weighed)
    }

    /// Returns the index of the apply worker for a row image with shard key `key`.
    pub(crate) fn worker_of_image(&self, values: &[Value], key: &Key, lanes: usize) -> usize {
        let text = match self.spread {
            WorkerPartitioning::SingleWorker => Vec::new(),
            WorkerPartitioning::PrimaryKey => {
                let stored: Vec<_> = self
                    .primary
                    .iter()
                    .map(|place| key::selected_bytes(&values[*place]).unwrap_or_default())
                    .collect();
                self.plain_text(stored.iter().map(|value| &**value))
            }
            WorkerPartitioning::ShardKey => hash::canonical_text(key, self.units.types()),
        };
        lane(self.number, &text, lanes)
    }

    /// The primary key of a row image as literals.
    pub(crate) fn literals_of_image(&self, values: &[Value]) -> Result<Vec<String>, MoveError> {
        self.literals(&self.primary, values)
    }

    /// The values of [`TableSpec::key_columns`] in a row image, as literals.
    pub(crate) fn shard_key_literals(&self, values: &[Value]) -> Result<Vec<String>, MoveError> {
        self.literals(&self.shard_key, values)
    }

    fn literals(&self, places: &[usize], values: &[Value]) -> Result<Vec<String>, MoveError> {
        let written =
            |place: &usize| image::written(&self.definition, self.column(*place), &values[*place]);
        let all: Result<_, UndoError> = places.iter().map(written).collect();
        all.map_err(|error| MoveError::row(&error))
    }

    /// Converts a row image to a row to write.
    pub(crate) fn tuple_of_image(&self, values: &[Value]) -> Result<Tuple, MoveError> {
        let guards = self.literals(&self.guards, values)?;
        Ok(Tuple { sql: self.sql_of_image(values)?, guards, zone: None })
    }

    fn sql_of_image(&self, values: &[Value]) -> Result<Vec<u8>, MoveError> {
        let mut out = vec![b'('];
        for (number, place) in self.written.iter().enumerate() {
            if number > 0 {
                out.push(b',');
            }
            match (&self.codecs[*place], &values[*place]) {
                (codec @ ColumnCodec::String(_), Value::Bytes(bytes)) => {
                    codec.push_literal(&mut out, Some(bytes));
                }
                (_, value) => {
                    let sql = image::written(&self.definition, self.column(*place), value);
                    out.extend_from_slice(sql.map_err(|error| MoveError::row(&error))?.as_bytes());
                }
            }
        }
        out.push(b')');
        Ok(out)
    }
}

/// The columns with these indexes.
pub(crate) fn key_columns(table: &TableDefinition, indexes: &[usize]) -> KeyColumns {
    let columns = indexes.iter().map(|at| &table.columns[*at]);
    columns.map(|column| (column.name.clone(), ColumnCodec::of(&column.kind))).collect()
}

fn lane(table: usize, text: &[u8], lanes: usize) -> usize {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(table as u64).to_le_bytes());
    hasher.update(text);
    hasher.finalize() as usize % lanes.max(1)
}

fn texts(row: &TextRow) -> definition::TextRow {
    (0..row.len()).map(|place| text(row, place)).collect()
}

fn missing_column(side: Side, spec: &TableSpec) -> MoveError {
    let reason =
        format!("a column of the shard key ({}) does not exist", spec.key_columns.join(", "));
    MoveError::Row { table: format!("{} on the {side}", spec.full_name()), reason }
}

/// Returns a condition that compares a column of `information_schema` with a name exactly.
fn is(column: &str, name: &str) -> String {
    let name = shardline_binlog::literal::text("utf8mb4", name.as_bytes());
    format!("{column} = {name} AND CAST({column} AS BINARY) = CAST({name} AS BINARY)")
}

fn triggers_sql(spec: &TableSpec) -> String {
    format!(
        "SELECT 1 FROM information_schema.TRIGGERS WHERE {} AND {}",
        is("EVENT_OBJECT_SCHEMA", &spec.database),
        is("EVENT_OBJECT_TABLE", &spec.table)
    )
}

fn unique_keys_sql(spec: &TableSpec) -> String {
    format!(
        "SELECT INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS \
         WHERE {} AND {} AND NON_UNIQUE = 0 ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX",
        is("TABLE_SCHEMA", &spec.database),
        is("TABLE_NAME", &spec.table)
    )
}

fn unique_keys(rows: &[TextRow]) -> Vec<Vec<String>> {
    let mut keys: Vec<(String, Vec<String>)> = Vec::new();
    for row in rows {
        let index = text(row, 0).unwrap_or_default();
        let column = text(row, 1).unwrap_or_default();
        match keys.last_mut() {
            Some((last, columns)) if *last == index => columns.push(column),
            Some(_) | None => keys.push((index, vec![column])),
        }
    }
    keys.into_iter().map(|(_, columns)| columns).collect()
}

/// Joins values into one SQL expression: a row constructor if there are several.
pub(crate) fn row_sql(values: &[String]) -> String {
    match values {
        [one] => one.clone(),
        _ => format!("({})", values.join(", ")),
    }
}

#[cfg(test)]
pub(crate) mod tests;
