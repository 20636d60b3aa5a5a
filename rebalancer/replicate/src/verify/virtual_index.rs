//! Checks that the time zone in which a copy writes and deletes gives the entries of a table's
//! [virtual indexes](shardline_codec::virtual_index).

use crate::{
    chunk::{Chunker, KeyedTable},
    key::{KEYS_MAX, Key, KeyRange},
};
use shardline_binlog::literal;
use shardline_codec::{
    Query, Row,
    definition::TableSchema,
    virtual_index::{VirtualIndex, zone_dependent_indexes},
};
use shardline_model::sql::quote_identifier;
use shardline_mysql::connection::text;
use shardline_syntax::ddl::ShownTable;

/// The number of rows that a check before a copy looks at.
pub const SAMPLE_ROWS: usize = 20_000;
/// A row that changes and changes back between two counts looks missing, so they are repeated.
const ATTEMPTS: usize = 5;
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
        if misses_rows(server, (schema, &table), index, &range).await? {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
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
    for name in [index.name.as_str(), "PRIMARY"].repeat(ATTEMPTS) {
        let (table, name) = (schema.qualified(), quote_identifier(name));
        let count = format!("SELECT COUNT(*) FROM {table} FORCE INDEX ({name}) WHERE {condition}");
        let row = server.query(count.as_bytes()).await?.pop();
        counts.push(row.and_then(|it| text(&it, 0)?.parse::<u64>().ok()));
        if counts.chunks_exact(2).any(|pair| pair[0] >= pair[1]) {
            return Ok(false);
        }
    }
    Ok(true)
}
