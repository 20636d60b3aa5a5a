//! Streams the rows of one table as INSERT statements, in bounded memory.

use super::{
    checksum::TableChecksum,
    schema::{Rows, Table, create_staging_table},
    sink::Sink,
    source::{Source, texts},
    zone_rules::fingerprint_sql,
};
use crate::empty_geometry;
use shardline_admin::error::OperationError;
use shardline_binlog::{literal, undo::Generated};
use shardline_codec::{
    ColumnCodec, Row,
    definition::{ColumnSchema, TableSchema},
    generated::{RowSettings, UTC, ZoneFinder, set_time_zone},
    virtual_index::zone_dependent_indexes,
};
use shardline_model::{
    sql::{quote_identifier, quote_qualified, quote_string},
    swap::INTERNAL_DATABASE,
};
use shardline_replicate::verify::virtual_index::{IndexZone, candidate_zones, find_zone};
use shardline_syntax::ddl::{DeferredScales, FixedScaleColumn, ShownTable, UnusedVirtualColumns};

/// A statement ends once its values have this many bytes.
const BATCH_BYTES: usize = 512 << 10;
/// A longer string is sent in pieces of this size, since its row may exceed `max_allowed_packet`.
const PIECE_BYTES: usize = 2 << 20;

/// The literal of each stored column.
type Literals = Vec<Vec<u8>>;

/// Returns the statement that verifies the loaded table, if it gets all rows.
pub(super) async fn dump_table(
    table: &Table,
    snapshot: &mut Source,
    control: &mut Source,
    sink: &mut impl Sink,
) -> Result<Option<String>, OperationError> {
    let (verb, condition) = match &table.rows {
        Rows::None => return Ok(None),
        Rows::All if table.schema.columns.iter().any(|it| may_be_empty(it) && !it.is_nullable) => {
            ("INSERT IGNORE", String::new())
        }
        Rows::All => ("INSERT", String::new()),
        Rows::Matching { condition, .. } => ("INSERT IGNORE", format!(" WHERE {condition}")),
    };
    let (mut schema, history) = with_history(table);
    snapshot.rows("SAVEPOINT before_table").await?;
    let failing = failing_virtual_columns(table, snapshot).await?;
    if let Some(columns) = &failing {
        sink.execute(columns.drop.as_bytes()).await?;
        schema.columns.retain(|it| !columns.names.contains(&it.name));
    }
    if !history.is_empty() {
        sink.execute(b"SET system_versioning_insert_history = 1").await?;
    }
    let zones = ZoneFinder::open_with_variables(&mut control.connection, &schema).await;
    let mut zones = zones.map_err(|error| control.failed(error))?;
    if let Some(finder) = &mut zones
        && let Some(zone) = index_zone(&schema, snapshot, control).await?
    {
        finder.prefer(zone);
    }
    let (target, create) = match &table.rows {
        Rows::Matching { staging_table: Some(name), .. } => {
            let target = quote_qualified(INTERNAL_DATABASE, name);
            // This tells a reader whose rows follow.
            let mut create = vec![format!("DO {}", quote_string(&schema.qualified()))];
            create.extend(create_staging_table(&schema, &target, control.connection.family()));
            (target, create)
        }
        _ => (schema.qualified(), Vec::new()),
    };
    let mut writer = RowWriter {
        verb,
        target,
        create,
        schema: &schema,
        zones,
        control,
        sink,
        lost_geometries: 0,
    };

    let is_whole = matches!(table.rows, Rows::All);
    let shown = ShownTable::parse(&schema.create);
    let scales = shown.defer_scales(&schema.qualified(), &[]).filter(|_| is_whole);
    let Copied { checksum, has_rows, restore_scales } =
        writer.copy(snapshot, &format!("{history}{condition}"), scales).await?;
    if let values @ 1.. = writer.lost_geometries {
        tracing::warn!(
            table = schema.qualified(),
            values,
            "the copy has NULL for empty geometries"
        );
    }
    for alter in restore_scales.into_iter().chain(failing.map(|columns| columns.add)) {
        sink.execute(alter.as_bytes()).await?;
    }
    if let Some(next) = shown
        .next_id()
        .filter(|_| is_whole && !has_rows && crate::engines::needs_ascending_ids(&shown))
    {
        let alter = format!(
            "ALTER TABLE {} AUTO_INCREMENT = {next}{}",
            schema.qualified(),
            shown.kept_defaults()
        );
        sink.execute(alter.as_bytes()).await?;
    }

    // An instant ALTER can give a column's name to another, without an error for the snapshot.
    let current = snapshot.table(&schema.database, &schema.name).await?;
    if !current.columns.starts_with(&table.schema.columns) {
        return Err(snapshot.failed(format!("{} was altered during the dump", schema.qualified())));
    }
    // This releases the table's metadata lock.
    snapshot.rows("ROLLBACK TO SAVEPOINT before_table").await?;
    Ok(is_whole.then(|| checksum.statement(&schema.qualified(), history)))
}

/// The zone in which the table's virtual indexes were written, unless that is the server's default.
async fn index_zone(
    schema: &TableSchema,
    snapshot: &mut Source,
    control: &mut Source,
) -> Result<Option<String>, OperationError> {
    if zone_dependent_indexes(schema).is_empty() {
        return Ok(None);
    }
    let zones = candidate_zones(&mut control.connection).await.map_err(|it| control.failed(it))?;
    match find_zone(&mut snapshot.connection, schema, &zones).await {
        Ok(IndexZone::Default) => Ok(None),
        Ok(IndexZone::Other(zone)) => Ok(Some(zone)),
        // A damaged index must not keep the rows from being copied.
        found => {
            tracing::warn!(
                table = schema.qualified(),
                ?found,
                "no time zone gives all index entries; the copy uses the default one"
            );
            snapshot.rows(&set_time_zone(UTC)).await.map(|_| None)
        }
    }
}

/// The columns to add after the rows, if an INSERT could not compute one of them.
async fn failing_virtual_columns(
    table: &Table,
    snapshot: &mut Source,
) -> Result<Option<UnusedVirtualColumns>, OperationError> {
    let name = table.schema.qualified();
    let unused = ShownTable::parse(&table.schema.create).unused_virtual_columns(&name);
    let (Rows::All, Some(unused)) = (&table.rows, unused) else { return Ok(None) };
    let columns = table.schema.columns.iter().filter(|it| unused.names.contains(&it.name));
    let values = Vec::from_iter(columns.map(|it| match it.is_nullable {
        true => format!("IFNULL(LENGTH({}), 0)", it.expression),
        false => format!("LENGTH({})", it.expression),
    }));
    // An aggregate of a large table would exceed the timeout of a packet.
    let computed = async {
        snapshot.connection.start_rows(format!("SELECT {} FROM {name}", values.join(", "))).await?;
        let mut has_null = false;
        while let Some(row) = snapshot.connection.next_values().await? {
            has_null |= row.iter().any(Option::is_none);
        }
        Ok(has_null)
    };
    match computed.await {
        Ok(has_null) => Ok(has_null.then_some(unused)),
        Err(shardline_mysql::connection::Error::Refused(_)) => Ok(Some(unused)),
        Err(error) => Err(snapshot.failed(error)),
    }
}

fn may_be_empty(column: &ColumnSchema) -> bool {
    empty_geometry::may_occur(&column.data_type)
}

/// Returns the columns to copy, and the clause that selects the table's history, if any.
fn with_history(table: &Table) -> (TableSchema, &'static str) {
    let mut schema = table.schema.clone();
    if !table.is_versioned {
        return (schema, "");
    }
    if schema.columns.iter().any(|it| it.is_period && it.data_type != "timestamp") {
        tracing::warn!(table = schema.qualified(), "history by transaction id cannot be copied");
        schema.columns.retain(|column| !column.is_period);
        return (schema, "");
    }
    if !schema.columns.iter().any(|column| column.is_period) {
        schema.columns.extend(["row_start", "row_end"].map(|name| ColumnSchema {
            name: name.to_owned(),
            data_type: "timestamp".to_owned(),
            declared_type: "timestamp(6)".to_owned(),
            is_nullable: false,
            codec: ColumnCodec::Printed,
            generated: Generated::No,
            expression: String::new(),
            has_default_expression: false,
            is_period: true,
            is_read: false,
        }));
    }
    (schema, " FOR SYSTEM_TIME ALL")
}

struct RowWriter<'a, S> {
    verb: &'static str,
    /// The quoted name of the table that gets the rows.
    target: String,
    /// The statements that create it before the first row.
    create: Vec<String>,
    schema: &'a TableSchema,
    zones: Option<ZoneFinder>,
    /// The session of `zones`.
    control: &'a mut Source,
    sink: &'a mut S,
    /// The number of empty geometries that became NULL.
    lost_geometries: u64,
}

/// What [`RowWriter::copy`] has written.
struct Copied {
    checksum: TableChecksum,
    has_rows: bool,
    /// The statement that gives the columns their scales again, if a row has needed them removed.
    restore_scales: Option<String>,
}

impl<S: Sink> RowWriter<'_, S> {
    /// Copies the rows that `clauses` select, which follow the table's name.
    async fn copy(
        &mut self,
        snapshot: &mut Source,
        clauses: &str,
        mut scales: Option<DeferredScales>,
    ) -> Result<Copied, OperationError> {
        let schema = self.schema;
        let mut copied =
            Copied { checksum: TableChecksum::new(schema), has_rows: false, restore_scales: None };
        let selected =
            schema.stored_columns().map(|it| it.codec.select(&quote_identifier(&it.name)));
        let selected = Vec::from_iter(selected.chain([copied.checksum.expression.clone()]));
        let select = format!("SELECT {} FROM {}{clauses}", selected.join(", "), schema.qualified());
        let failed = |error| format!("{}: {error}", schema.qualified());
        snapshot.connection.start_rows(select).await.map_err(|it| snapshot.failed(failed(it)))?;

        let scaled = ShownTable::parse(&schema.create).fixed_scale_columns();
        let scaled = Vec::from_iter(scaled.into_iter().filter_map(|column| {
            Some((schema.stored_columns().position(|it| it.name == column.name)?, column))
        }));
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        while let Some(row) =
            snapshot.connection.next_values().await.map_err(|it| snapshot.failed(failed(it)))?
        {
            batch_bytes += row.len() + row.iter().flatten().map(|value| value.len()).sum::<usize>();
            copied.checksum.add(row.last().and_then(Option::as_deref));
            copied.has_rows = true;
            let is_rounded = |(at, column): &(usize, FixedScaleColumn)| {
                row[*at].as_ref().is_some_and(|value| column.would_round(value))
            };
            if let Some(scales) = scales.take_if(|_| scaled.iter().any(is_rounded)) {
                self.sink.execute(scales.remove.as_bytes()).await?;
                copied.restore_scales = Some(scales.restore);
            }
            batch.push(self.encode(&row).await?);
            if batch_bytes >= BATCH_BYTES {
                self.write(std::mem::take(&mut batch)).await?;
                batch_bytes = 0;
            }
        }
        self.write(batch).await?;
        Ok(copied)
    }

    /// A long value goes into a user variable. It fills its batch, so no other row overwrites that.
    async fn encode(&mut self, row: &Row) -> Result<Literals, OperationError> {
        let mut literals = Vec::with_capacity(row.len());
        let columns: Vec<_> = self.schema.stored_columns().collect();
        for (at, (column, value)) in columns.into_iter().zip(row).enumerate() {
            let checked = column.codec.check(value.as_deref());
            checked
                .map_err(|it| self.control.failed(format!("{}: {it}", self.schema.qualified())))?;
            let long = value.as_ref().filter(|value| value.len() > PIECE_BYTES);
            let (Some(value), ColumnCodec::String(_)) = (long, &column.codec) else {
                let is_empty_geometry =
                    value.as_ref().is_some_and(|it| it.is_empty()) && may_be_empty(column);
                self.lost_geometries += u64::from(is_empty_geometry && column.is_nullable);
                literals
                    .push(column.codec.literal(value.as_deref().filter(|_| !is_empty_geometry)));
                continue;
            };
            let variable = format!("@value_{at}");
            self.assign(&variable, "_binary''").await?;
            for piece in value.chunks(PIECE_BYTES) {
                let longer = format!("CONCAT({variable}, {})", literal::binary(piece));
                self.assign(&variable, &longer).await?;
            }
            // Above the limit CONCAT returns NULL. This statement then fails with the reason.
            let check = format!(
                "SET sql_mode = IF({variable} IS NULL, 'a value exceeds max_allowed_packet', @@sql_mode)"
            );
            self.sink.execute(check.as_bytes()).await?;
            literals.push(variable.into_bytes());
        }
        Ok(literals)
    }

    async fn assign(&mut self, variable: &str, value: &str) -> Result<(), OperationError> {
        let sql = format!("SET {variable} = {value}");
        if self.zones.is_some() {
            self.control.rows(&sql).await?;
        }
        self.sink.execute(sql.as_bytes()).await
    }

    async fn write(&mut self, mut rows: Vec<Literals>) -> Result<(), OperationError> {
        if !rows.is_empty() {
            for statement in std::mem::take(&mut self.create) {
                self.sink.execute(statement.as_bytes()).await?;
            }
        }
        let Some(finder) = &mut self.zones else { return self.insert(&rows).await };
        let zones = finder.localize(&mut self.control.connection, &mut rows).await;
        let zones = zones.map_err(|error| self.control.failed(error))?;

        let mut by_zone = std::collections::BTreeMap::<_, Vec<_>>::new();
        for (zone, row) in zones.into_iter().zip(rows) {
            by_zone.entry(zone).or_default().push(row);
        }
        for (zone, rows) in by_zone {
            // Refusing would leave the shard without a replica, or the archive without a dump. The
            // checksum names the table.
            let settings = zone.unwrap_or_default();
            if settings.zone == "SYSTEM" {
                self.require_system_zone().await?;
            }
            self.sink.execute(settings.statement().as_bytes()).await?;
            if settings.is_signed() {
                self.sink.execute(format!("FLUSH LOCAL TABLES {}", self.target).as_bytes()).await?;
            }
            self.insert(&rows).await?;
        }
        self.sink.execute(RowSettings::default().statement().as_bytes()).await
    }

    /// Makes the load fail on a machine in another zone, where local times are other instants.
    async fn require_system_zone(&mut self) -> Result<(), OperationError> {
        let fingerprint = fingerprint_sql("'SYSTEM'", &Vec::from_iter((1975..=2035).step_by(5)));
        let [own] = texts(&self.control.row(&format!("SELECT {fingerprint} zone")).await?);
        let check = format!(
            "SET time_zone = IF({fingerprint} = {own}, 'SYSTEM', 'start this server with the TZ of the original')"
        );
        self.sink.execute(check.as_bytes()).await
    }

    async fn insert(&mut self, rows: &[Literals]) -> Result<(), OperationError> {
        if rows.is_empty() {
            return Ok(());
        }
        self.sink.execute(&insert_statement(self.verb, &self.target, self.schema, rows)).await
    }
}

fn insert_statement(verb: &str, target: &str, schema: &TableSchema, rows: &[Literals]) -> Vec<u8> {
    let written =
        schema.stored_columns().enumerate().filter(|(_, it)| it.generated == Generated::No);
    let (indexes, names): (Vec<_>, Vec<_>) =
        written.map(|(at, column)| (at, quote_identifier(&column.name))).unzip();
    let head = format!("{verb} INTO {target} ({}) VALUES ", names.join(","));
    let mut sql = head.into_bytes();
    for row in rows {
        sql.push(b'(');
        for at in &indexes {
            sql.extend_from_slice(&row[*at]);
            sql.push(b',');
        }
        sql.pop_if(|last| *last == b',');
        sql.extend_from_slice(b"),");
    }
    sql.pop();
    sql
}
