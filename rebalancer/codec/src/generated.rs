//! Reproduces stored generated columns that depend on the time zone, such as `DATE(timestamp)`.
//! No statement can write such a column, and the server does not record the zone of the session
//! that computed it. So a copy searches for a zone that gives the stored value, and writes in that.

use crate::{
    ColumnCodec, Query,
    definition::{ColumnSchema, PROBE_KEY, TableSchema, create_probe},
    query::text,
    virtual_index::zone_dependent_indexes,
};
use shardline_binlog::undo::{
    DEFAULT_EXPRESSION_SETTINGS, Generated, NAMED_ZONES, SIGNED_SUBTRACTION, UtcOffset,
    expression_settings,
};
use shardline_model::sql::{quote_identifier, quote_qualified, quote_string};
use shardline_syntax::ddl::ShownTable;

/// The zone of [`crate::SESSION`].
pub const UTC: &str = "+00:00";
/// Functions that read the session's time zone without a `TIMESTAMP` column.
pub(crate) const ZONE_FUNCTIONS: [&str; 2] = ["from_unixtime(", "unix_timestamp("];

/// Whether a copy of the table's rows needs a [`ZoneFinder`].
pub fn depends_on_time_zone(table: &TableSchema) -> bool {
    let reads_zone = |column: &ColumnSchema| {
        ZONE_FUNCTIONS.iter().any(|name| column.expression.contains(name))
            || (is_timestamp(column) && is_computed_or_read(column))
    };
    table.columns.iter().any(|column| column.generated == Generated::Stored)
        && table.columns.iter().any(reads_zone)
}

/// Whether a stored column may depend on one of the [`expression_settings`].
fn depends_on_variables(table: &TableSchema) -> bool {
    let parts = [" / ", "date", "time", "day", "week", "month", "year", "interval", "second("];
    let is_affected = |it: &ColumnSchema| match it.generated {
        Generated::No => it.is_read && (it.data_type == "char" || it.data_type.contains("time")),
        Generated::Virtual | Generated::Stored => {
            parts.iter().any(|part| it.expression.contains(part)) || is_date(it)
        }
    };
    table.columns.iter().any(|it| it.generated == Generated::Stored)
        && table.columns.iter().any(is_affected)
}

fn subtracts_unsigned(table: &TableSchema) -> bool {
    table.columns.iter().any(|it| it.expression.contains(" - "))
        && table.columns.iter().any(|it| it.is_read && it.declared_type.contains("unsigned"))
}

/// The settings under which to write a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowSettings {
    /// The `time_zone`.
    pub zone: String,
    /// One of the [`expression_settings`].
    assignment: Option<String>,
}

impl Default for RowSettings {
    fn default() -> Self {
        Self::in_zone(UTC.to_owned())
    }
}

impl RowSettings {
    fn in_zone(zone: String) -> Self {
        Self { zone, assignment: None }
    }

    /// Whether they make differences of unsigned integers signed. A server applies that when it opens a table.
    pub fn is_signed(&self) -> bool {
        self.assignment.as_ref().is_some_and(|it| it.ends_with(SIGNED_SUBTRACTION))
    }

    /// The statement that replaces any other such settings.
    pub fn statement(&self) -> String {
        let more = self.assignment.as_ref().map(|it| format!(", {it}")).unwrap_or_default();
        format!("{}, {DEFAULT_EXPRESSION_SETTINGS}{more}", set_time_zone(&self.zone))
    }
}

fn is_date(column: &ColumnSchema) -> bool {
    column.data_type.starts_with("date")
}

fn is_timestamp(column: &ColumnSchema) -> bool {
    column.data_type == "timestamp"
}

fn is_computed_or_read(column: &ColumnSchema) -> bool {
    column.generated != Generated::No || column.is_read
}

/// Finds the time zones of one table's rows, in a temporary table of one session.
#[derive(Debug)]
pub struct ZoneFinder {
    probe: String,
    /// The start of the INSERT, and the indexes in a row of the values that follow.
    insert: String,
    inserted: Vec<usize>,
    /// The UPDATE that computes the generated columns.
    compute: String,
    /// The condition that the computed values equal the stored ones.
    matches: String,
    /// The part of it that concerns only the generated columns.
    equal: String,
    /// The index in a row and the quoted name of each writable `TIMESTAMP` column.
    timestamps: Vec<(usize, String)>,
    /// The settings to try. Those that have matched come first.
    zones: Vec<RowSettings>,
    /// How many of them stay in front.
    preferred: usize,
    /// The zones to try after those.
    rare: Vec<String>,
    /// Whether [`SIGNED_SUBTRACTION`] is still to be tried if a value cannot be computed.
    may_overflow: bool,
}

impl ZoneFinder {
    /// Prepares the search in a session with the [`crate::SESSION`] settings, on any server that
    /// has the table. It replaces the session's previous finder. `None` if the table needs none.
    ///
    /// # Errors
    /// A statement fails.
    pub async fn open<Q: Query>(
        server: &mut Q,
        table: &TableSchema,
    ) -> Result<Option<Self>, Q::Error> {
        if !depends_on_time_zone(table) {
            return Ok(None);
        }
        Self::with_all_zones(server, table).await.map(Some)
    }

    async fn with_all_zones<Q: Query>(
        server: &mut Q,
        table: &TableSchema,
    ) -> Result<Self, Q::Error> {
        let mut finder = Self::create(server, table).await?;
        // No offset reproduces an interval that spans a change to daylight saving time.
        let default = server.query(b"SELECT @@global.time_zone").await?;
        let offsets = UtcOffset::all().into_iter().map(|it| it.to_string());
        finder.zones = offsets
            .chain(default.first().map(|row| text(row, 0)))
            .map(RowSettings::in_zone)
            .collect();
        Ok(finder)
    }

    /// Like [`Self::open`]. On MySQL, the zone must also satisfy the CHECK constraints.
    async fn open_with_checks<Q: Query>(
        server: &mut Q,
        table: &TableSchema,
    ) -> Result<Option<Self>, Q::Error> {
        let checks = ShownTable::parse(&table.create).zone_dependent_checks();
        let switch = b"SHOW VARIABLES LIKE 'check_constraint_checks'";
        if checks.is_empty() || !server.query(switch).await?.is_empty() {
            return Self::open(server, table).await;
        }
        let mut table = table.clone();
        for column in &mut table.columns {
            column.is_read |= checks.iter().any(|it| it.columns.contains(&column.name));
        }
        let mut finder = Self::with_all_zones(server, &table).await?;
        finder
            .matches
            .extend(checks.iter().map(|it| format!(" AND ({}) IS NOT FALSE", it.condition)));
        Ok(Some(finder))
    }

    /// Like [`Self::open`], for a copy that applies all of [`RowSettings`] because it cannot refuse a row.
    ///
    /// # Errors
    /// A statement fails.
    pub async fn open_with_variables<Q: Query>(
        server: &mut Q,
        table: &TableSchema,
    ) -> Result<Option<Self>, Q::Error> {
        let has_virtual_index = !zone_dependent_indexes(table).is_empty();
        let mut finder = match Self::open_with_checks(server, table).await? {
            Some(mut finder) => {
                // The account may be unable to read them. Any other error recurs below.
                let named = server.query(NAMED_ZONES.as_bytes()).await.unwrap_or_default();
                let offsets = UtcOffset::unusual().map(|it| it.to_string());
                finder.rare = named.iter().map(|row| text(row, 0)).chain(offsets).collect();
                finder
            }
            None if has_virtual_index
                || depends_on_variables(table)
                || subtracts_unsigned(table) =>
            {
                let mut finder = Self::create(server, table).await?;
                // MySQL converts a string with a UTC offset to the session's zone.
                if table
                    .columns
                    .iter()
                    .any(|it| it.is_read && matches!(it.codec, ColumnCodec::String(_)))
                {
                    finder.rare = UtcOffset::all().into_iter().map(|it| it.to_string()).collect();
                }
                finder
            }
            None => return Ok(None),
        };
        if has_virtual_index {
            // Replication maintains such an index in this zone.
            let default = server.query(b"SELECT @@global.time_zone").await?;
            finder.zones.splice(..0, default.iter().map(|row| RowSettings::in_zone(text(row, 0))));
            finder.preferred = default.len();
        }
        finder.may_overflow = subtracts_unsigned(table);
        let assignments = expression_settings().into_iter().map(Some);
        finder.zones.extend(
            assignments.map(|assignment| RowSettings { assignment, ..RowSettings::default() }),
        );
        Ok(Some(finder))
    }

    /// Like [`Self::open_with_variables`], for a copy that must notice every stored value that it cannot
    /// reproduce.
    ///
    /// # Errors
    /// A statement fails.
    pub async fn open_for_all_stored<Q: Query>(
        server: &mut Q,
        table: &TableSchema,
    ) -> Result<Option<Self>, Q::Error> {
        match Self::open_with_variables(server, table).await? {
            None if table.columns.iter().any(|it| it.generated == Generated::Stored) => {
                Self::create(server, table).await.map(Some)
            }
            finder => Ok(finder),
        }
    }

    /// Tries this zone first for every row.
    pub fn prefer(&mut self, zone: String) {
        self.zones.insert(0, RowSettings::in_zone(zone));
        self.preferred += 1;
    }

    async fn create<Q: Query>(server: &mut Q, table: &TableSchema) -> Result<Self, Q::Error> {
        let (finder, create) = Self::plan(table);
        server.query(format!("DROP TEMPORARY TABLE IF EXISTS {}", finder.probe).as_bytes()).await?;
        server.query(create.as_bytes()).await?;
        Ok(finder)
    }

    /// Returns the finder, and the statement that creates its temporary table.
    fn plan(table: &TableSchema) -> (Self, String) {
        let probe = quote_qualified(&table.database, "_shardline_zones");
        let is_needed =
            |it: &ColumnSchema| is_timestamp(it) || is_date(it) || is_computed_or_read(it);
        // A table needs a column, even if only a functional index reads the zone.
        let needed = || {
            table.columns.iter().filter(|it| is_needed(it) || !table.columns.iter().any(is_needed))
        };
        let mut columns: Vec<String> = needed().map(|it| quote_identifier(&it.name)).collect();
        // Assigning a column to itself suppresses ON UPDATE CURRENT_TIMESTAMP.
        let assignments: Vec<String> = needed()
            .zip(&columns)
            .map(|(column, name)| match column.generated {
                Generated::No => format!("{name} = {name}"),
                Generated::Virtual | Generated::Stored => format!("{name} = {}", column.expression),
            })
            .collect();

        let mut names = vec![PROBE_KEY.to_owned()];
        let mut inserted = Vec::new();
        let mut conditions = vec!["TRUE".to_owned()];
        let mut equal = conditions.clone();
        let mut timestamps = Vec::new();
        for (at, column) in table.stored_columns().enumerate().filter(|(_, it)| is_needed(it)) {
            let name = quote_identifier(&column.name);
            inserted.push(at);
            if column.generated == Generated::Stored {
                let stored = format!("_shardline_stored_{at}");
                columns.push(format!("{name} AS {stored}"));
                equal.push(format!("{name} <=> {stored}"));
                names.push(stored);
                continue;
            }
            if is_timestamp(column) {
                // A local time may denote two instants, or lie outside the type's range.
                conditions.push(format!(
                    "IFNULL(UNIX_TIMESTAMP({name}), 0) = IFNULL(UNIX_TIMESTAMP(CONCAT({name})), 0)"
                ));
                timestamps.push((at, name.clone()));
            }
            if is_date(column) {
                // The SQL mode must accept the row's own dates.
                conditions
                    .push(format!("ISNULL(CONCAT({name})) = ISNULL(CAST(CONCAT({name}) AS DATE))"));
            }
            names.push(name);
        }

        let create = create_probe(&probe, &columns.join(", "), &table.qualified());
        let finder = Self {
            insert: format!("INSERT INTO {probe} ({})", names.join(", ")),
            inserted,
            compute: format!("UPDATE IGNORE {probe} SET {}", assignments.join(", ")),
            equal: equal.join(" AND "),
            matches: [equal, conditions].concat().join(" AND "),
            timestamps,
            zones: vec![RowSettings::default()],
            preferred: 0,
            rare: Vec::new(),
            may_overflow: false,
            probe,
        };
        (finder, create)
    }

    /// Returns the settings in which to write each row, and converts the row's `TIMESTAMP`
    /// literals from UTC to it. A row has a literal for each of [`TableSchema::stored_columns`].
    /// If no zone gives a row's stored values, its entry is `None` and the row is unchanged.
    ///
    /// # Errors
    /// A statement fails. The session's time zone is then unknown.
    pub async fn localize<Q: Query>(
        &mut self,
        server: &mut Q,
        rows: &mut [Vec<Vec<u8>>],
    ) -> Result<Vec<Option<RowSettings>>, Q::Error> {
        let mut found = vec![None; rows.len()];
        if rows.is_empty() {
            return Ok(found);
        }
        server.query(format!("DELETE FROM {}", self.probe).as_bytes()).await?;
        server.query(&self.insert_statement(rows)).await?;
        // Any other error recurs below.
        if self.may_overflow && server.query(self.compute.as_bytes()).await.is_err() {
            self.may_overflow = false;
            for RowSettings { assignment, .. } in &mut self.zones {
                let before = assignment.as_ref().map(|it| format!("{it}, ")).unwrap_or_default();
                *assignment = Some(before + SIGNED_SUBTRACTION);
            }
        }

        let matching = format!("FROM {} WHERE {}", self.probe, self.matches);
        let timestamps: String = self.timestamps.iter().map(|(_, it)| format!(", {it}")).collect();
        let select = format!("SELECT {PROBE_KEY}{timestamps} {matching}");
        let mut zones_matched = self.preferred;
        let rare = self.rare.iter().cloned().map(RowSettings::in_zone);
        for (mut tried, settings) in self.zones.clone().into_iter().chain(rare).enumerate() {
            server.query(settings.statement().as_bytes()).await?;
            server.query(self.compute.as_bytes()).await?;
            let matched = server.query(select.as_bytes()).await?;
            if matched.is_empty() {
                continue;
            }
            if self.zones.get(tried) != Some(&settings) {
                tried = self.zones.len();
                self.zones.push(settings);
            }
            for local in &matched {
                let number = text(local, 0).parse::<usize>().ok();
                let Some(number) = number.filter(|it| *it < rows.len()) else { continue };
                found[number] = Some(self.zones[tried].clone());
                for ((at, _), value) in self.timestamps.iter().zip(&local[1..]) {
                    rows[number][*at] = ColumnCodec::Printed.literal(value.as_deref());
                }
            }
            if tried >= zones_matched {
                self.zones[zones_matched..=tried].rotate_right(1);
                zones_matched += 1;
            }
            if found.iter().all(Option::is_some) {
                break;
            }
            server.query(format!("DELETE {matching}").as_bytes()).await?;
        }
        server.query(RowSettings::default().statement().as_bytes()).await?;
        Ok(found)
    }

    fn insert_statement(&self, rows: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let mut sql = format!("{} VALUES ", self.insert).into_bytes();
        for (number, row) in rows.iter().enumerate() {
            sql.extend_from_slice(format!("({number}").as_bytes());
            for at in &self.inserted {
                sql.push(b',');
                sql.extend_from_slice(&row[*at]);
            }
            sql.extend_from_slice(b"),");
        }
        sql.pop();
        sql
    }
}

/// A temporary copy of a table's stored generated values, with the columns that they read.
#[derive(Debug)]
pub struct StoredValues {
    finder: ZoneFinder,
    /// The numbers of the rows that have differed. They rule out most settings without a scan.
    differing: String,
}

impl StoredValues {
    /// Copies up to `rows` rows, in a session as for [`ZoneFinder::open`]. `None` if no column is stored.
    ///
    /// # Errors
    /// A statement fails.
    pub async fn read<Q: Query>(
        server: &mut Q,
        table: &TableSchema,
        rows: usize,
    ) -> Result<Option<Self>, Q::Error> {
        if table.columns.iter().all(|it| it.generated != Generated::Stored) {
            return Ok(None);
        }
        let finder = ZoneFinder::create(server, table).await?;
        let stored = Vec::from_iter(table.stored_columns().map(|it| quote_identifier(&it.name)));
        let columns: String =
            finder.inserted.iter().map(|at| format!(", {}", stored[*at])).collect();
        let fill = format!(
            "{} SELECT @shardline_row := @shardline_row + 1{columns} FROM {} LIMIT {rows}",
            finder.insert,
            table.qualified()
        );
        // A higher level would lock the rows.
        for sql in
            ["SET @shardline_row = 0", "SET TRANSACTION ISOLATION LEVEL READ COMMITTED", &fill]
        {
            server.query(sql.as_bytes()).await?;
        }
        Ok(Some(Self { finder, differing: "0".to_owned() }))
    }

    /// Whether the session's settings compute all of them again.
    ///
    /// # Errors
    /// A statement fails.
    pub async fn are_reproduced<Q: Query>(&mut self, server: &mut Q) -> Result<bool, Q::Error> {
        let ZoneFinder { probe, compute, equal, .. } = &self.finder;
        for rows in [format!("{PROBE_KEY} IN ({})", self.differing), format!("{PROBE_KEY} > 0")] {
            server.query(format!("{compute} WHERE {rows}").as_bytes()).await?;
            let select =
                format!("SELECT {PROBE_KEY} FROM {probe} WHERE {rows} AND NOT ({equal}) LIMIT 1");
            if let Some(row) = server.query(select.as_bytes()).await?.first() {
                self.differing += &format!(",{}", text(row, 0));
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The statement that switches a session to `zone`.
pub fn set_time_zone(zone: &str) -> String {
    format!("SET time_zone = {}", quote_string(zone))
}
