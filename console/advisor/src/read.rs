//! Reads dumps and slow query logs from streams, in memory that does not grow with their rows.

mod decode;
mod slow_log;
mod splitter;

use crate::{error::AdviseError, schema::Schema, workload::Workload};
use splitter::{Item, Splitter};
use std::io::Read;

/// Reads a dump of at most `bytes_max` bytes after decompression. With a `database`, only that one
/// is kept, and tables that the dump puts in no database are in it.
///
/// # Errors
/// The input cannot be read, is not SQL, or defines no table.
pub fn read_dump(
    input: &mut dyn Read,
    database: Option<&str>,
    bytes_max: u64,
) -> Result<Schema, AdviseError> {
    let mut splitter = Splitter::new(decode::text(input, bytes_max)?);
    let mut schema = Schema::default();
    schema.use_database(database.unwrap_or_default());
    let mut has_database = database.is_some();
    while let Some(item) = splitter.next_item()? {
        match item {
            Item::Comment(text) if text.starts_with("-- PostgreSQL database") => {
                let remedy = "only MariaDB and MySQL schemas can be read";
                return Err(AdviseError::Format { format: "a PostgreSQL dump", remedy });
            }
            Item::Comment(text) => {
                if let Some(name) = database_of_header(&text).filter(|_| !has_database) {
                    schema.use_database(name);
                    has_database = true;
                }
            }
            Item::Rows { head, groups, bytes } => schema.count_rows(&head, groups, bytes),
            Item::Statement { text, line } => {
                schema.apply(&text).map_err(|reason| AdviseError::Statement { line, reason })?;
            }
        }
    }
    schema.select(database)?;
    Ok(schema)
}

/// Returns the database that the header of a dump names. A dump of one database has no `USE`.
fn database_of_header(comment: &str) -> Option<&str> {
    let name = match comment.strip_prefix("-- Database: ") {
        Some(name) => name,
        None => comment.strip_prefix("-- Host: ")?.split_once("Database: ")?.1,
    };
    Some(name.trim().trim_matches('`')).filter(|name| !name.is_empty())
}

/// Adds the statements of a slow query log of at most `bytes_max` bytes after decompression.
///
/// # Errors
/// The input cannot be read, or is not a slow query log.
pub fn read_slow_log(
    input: &mut dyn Read,
    workload: &mut Workload,
    bytes_max: u64,
) -> Result<(), AdviseError> {
    slow_log::read(decode::text(input, bytes_max)?, workload)
}
