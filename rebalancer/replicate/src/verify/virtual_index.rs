//! Checks that the time zone in which a copy writes and deletes gives the entries of a table's
//! [virtual indexes](shardline_codec::virtual_index).

use crate::{
    chunk::{Chunker, KeyedTable},
    key::{KEYS_MAX, Key, KeyRange},
};
use shardline_binlog::{
    literal,
    undo::{NAMED_ZONES, UtcOffset},
};
use shardline_codec::{
    Query, Row,
    definition::TableSchema,
    generated::{UTC, set_time_zone},
    virtual_index::{VirtualIndex, zone_dependent_indexes},
};
use shardline_model::sql::quote_identifier;
use shardline_mysql::connection::text;
use shardline_syntax::ddl::ShownTable;

/// The number of rows that a check before a copy looks at.
pub const SAMPLE_ROWS: usize = 20_000;
/// A row that changes and changes back between two counts looks missing, so they are repeated.
const ATTEMPTS: usize = 5;
/// Maximum number of scans of a table in [`find_zone`].
const SCANS_MAX: usize = 16;
/// What to do about the result of [`find_local_index`].
pub const REMEDY: &str =
    "drop the index until the copy has finished, or index a STORED column instead";

/// Describes an index that was written in another zone, if the first `rows` rows show one.
///
/// # Errors
/// A query fails.
pub async fn find_local_index<Q: Query>(
    server: &mut Q,
    schema: &TableSchema,
    rows: usize,
) -> Result<Option<String>, Q::Error> {
    for index in zone_dependent_indexes(schema) {
        let problem = match is_from_other_zone(server, schema, &index, rows).await? {
            Some(false) => continue,
            Some(true) => {
                let zone =
                    server.query(b"SELECT @@time_zone").await?.pop().and_then(|it| text(&it, 0));
                let zone = zone.unwrap_or_default();
                format!("has values that time zone {zone} would compute differently")
            }
            None => "depends on the time zone, and only a visible, single-valued B-tree index can \
                     be verified"
                .to_owned(),
        };
        return Ok(Some(format!("index '{}' {problem}", index.name)));
    }
    Ok(None)
}

/// Whether the session misses one of the first `rows` rows in an index; `None` if it cannot search it.
///
/// # Errors
/// A query fails.
pub async fn is_from_other_zone<Q: Query>(
    server: &mut Q,
    schema: &TableSchema,
    index: &VirtualIndex,
    rows: usize,
) -> Result<Option<bool>, Q::Error> {
    let table = KeyedTable::read(server, &schema.database, &schema.name).await?;
    let Some(table) = table.filter(|_| is_searchable(schema, index)) else { return Ok(None) };
    let mut chunker = Chunker::new(&table, Key::new());
    for _ in 0..rows / KEYS_MAX {
        let Some(range) = chunker.next(server, KEYS_MAX as u64).await? else { break };
        if misses_rows(server, (schema, &table), index, &range, ATTEMPTS).await? {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
}

/// The time zone that gives all entries of a table's virtual indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexZone {
    /// The server's default. Also if the table has no such index that can be searched.
    Default,
    /// Only another one.
    Other(String),
    /// None was found.
    Mixed,
}

/// Lists the zones for [`find_zone`], beginning with the server's default. Call it outside a transaction.
///
/// # Errors
/// A query fails.
pub async fn candidate_zones<Q: Query>(server: &mut Q) -> Result<Vec<String>, Q::Error> {
    let first = |rows: Vec<Row>| rows.into_iter().filter_map(|it| text(&it, 0));
    let default = first(server.query(b"SELECT @@global.time_zone").await?);
    // The account may be unable to read them.
    let named = first(server.query(NAMED_ZONES.as_bytes()).await.unwrap_or_default());
    Ok(default.chain(UtcOffset::all().iter().map(UtcOffset::to_string)).chain(named).collect())
}

/// Looks up every row. The session must be in UTC, and read from a snapshot.
///
/// # Errors
/// A query fails.
pub async fn find_zone<Q: Query>(
    server: &mut Q,
    schema: &TableSchema,
    candidates: &[String],
) -> Result<IndexZone, Q::Error> {
    let mut indexes = zone_dependent_indexes(schema);
    indexes.retain(|it| is_searchable(schema, it));
    let table = KeyedTable::read(server, &schema.database, &schema.name).await?;
    let Some(table) = table else { return Ok(IndexZone::Default) };
    // A write in another zone leaves the row's old entry.
    for index in &indexes {
        let [entries, rows] = [&index.name, "PRIMARY"].map(|name| {
            format!(
                "SELECT COUNT(*) FROM {} FORCE INDEX ({})",
                schema.qualified(),
                quote_identifier(name)
            )
        });
        let entries = server.query(entries.as_bytes()).await?;
        if entries != server.query(rows.as_bytes()).await? {
            return Ok(IndexZone::Mixed);
        }
    }

    // The ranges that have ruled out a zone rule out most others, without a scan.
    let mut missed: Vec<(&VirtualIndex, KeyRange)> = Vec::new();
    let mut found = IndexZone::Mixed;
    'zones: for (at, zone) in candidates.iter().enumerate() {
        if missed.len() == SCANS_MAX {
            break;
        }
        server.query(set_time_zone(zone).as_bytes()).await?;
        for (index, range) in &missed {
            if misses_rows(server, (schema, &table), index, range, 1).await? {
                continue 'zones;
            }
        }
        for index in &indexes {
            let mut chunker = Chunker::new(&table, Key::new());
            while let Some(range) = chunker.next(server, KEYS_MAX as u64).await? {
                if misses_rows(server, (schema, &table), index, &range, 1).await? {
                    missed.push((index, range));
                    continue 'zones;
                }
            }
        }
        found = if at == 0 { IndexZone::Default } else { IndexZone::Other(zone.clone()) };
        break;
    }
    server.query(set_time_zone(UTC).as_bytes()).await?;
    Ok(found)
}

fn is_searchable(schema: &TableSchema, index: &VirtualIndex) -> bool {
    let obstacles = [" USING HASH", " IGNORED", " INVISIBLE */", " array))"];
    let keys = ShownTable::parse(&schema.create).keys();
    keys.iter()
        .any(|key| key.name == index.name && !obstacles.iter().any(|it| key.line.contains(it)))
}

/// Looks for each row under its computed values. Only constants make MySQL use a functional index.
async fn misses_rows<Q: Query>(
    server: &mut Q,
    (schema, table): (&TableSchema, &KeyedTable),
    index: &VirtualIndex,
    range: &KeyRange,
    attempts: usize,
) -> Result<bool, Q::Error> {
    let key = table.key.selected();
    let parts = index.parts.iter().map(|it| format!("CAST({it} AS BINARY), CHARSET(CONCAT({it}))"));
    let select = table.select(&[key.clone(), parts.collect()].concat().join(", "), range);
    let rows = server.query(select.as_bytes()).await?;
    if rows.is_empty() {
        return Ok(false);
    }

    let condition = |row: &Row| {
        let parts =
            index.parts.iter().zip((key.len()..).step_by(2)).map(|(part, at)| match &row[at] {
                Some(value) => {
                    format!(
                        "{part} = {} AND ",
                        literal::text(&text(row, at + 1).unwrap_or_default(), value)
                    )
                }
                None => format!("{part} IS NULL AND "),
            });
        parts.collect::<String>() + &table.key.equal(&table.key.of_row(row))
    };
    let condition = Vec::from_iter(rows.iter().map(condition)).join(" OR ");
    // A proxy passes the hint on only in a simple query. A concurrent write lowers the later count.
    let mut counts = Vec::new();
    for name in [index.name.as_str(), "PRIMARY"].repeat(attempts) {
        let (table, name) = (schema.qualified(), quote_identifier(name));
        let count = format!("SELECT COUNT(*) FROM {table} FORCE INDEX ({name}) WHERE {condition}");
        let row = server.query(count.as_bytes()).await?.pop();
        counts.push(row.and_then(|it| text(&it, 0)?.parse::<u64>().ok()));
        if counts.as_chunks().0.iter().any(|[first, second]| first >= second) {
            return Ok(false);
        }
    }
    Ok(true)
}
