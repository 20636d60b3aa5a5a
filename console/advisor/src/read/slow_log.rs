//! Reads the slow query log of MariaDB or MySQL. An entry is a header of `#` lines, an optional
//! `use`, `SET timestamp`, and the statement.

use super::decode::Text;
use crate::{
    error::AdviseError,
    workload::{STATEMENT_BYTES_MAX, Workload},
};
use std::io::{BufRead, BufReader, Read};

/// The starts of the lines that end an entry.
const HEADERS: [&str; 3] = ["# Time:", "# User@Host:", "# Query_time:"];

pub(super) fn read(input: Text<'_>, workload: &mut Workload) -> Result<(), AdviseError> {
    let mut input = BufReader::new(input);
    let (mut line, mut statement, mut database) = (Vec::new(), Vec::new(), String::new());
    let (mut has_entries, mut is_in_entry) = (false, false);
    loop {
        line.clear();
        input.by_ref().take(STATEMENT_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            input.skip_until(b'\n')?;
        }
        let text = String::from_utf8_lossy(&line);
        let text = text.trim();
        if line.is_empty() || HEADERS.iter().any(|header| text.starts_with(header)) {
            workload.add(&database, &statement, 1);
            statement.clear();
            is_in_entry = text.starts_with("# Query_time:");
            has_entries |= is_in_entry;
            if line.is_empty() {
                return if has_entries { Ok(()) } else { Err(AdviseError::NoLogEntries) };
            }
        } else if !statement.is_empty() {
            let room = STATEMENT_BYTES_MAX.saturating_sub(statement.len());
            statement.extend_from_slice(&line[..line.len().min(room)]);
        } else if let Some(name) = text.strip_prefix("use ").and_then(|it| it.strip_suffix(';')) {
            name.trim_matches('`').clone_into(&mut database);
        } else if is_in_entry && !is_preamble(text) {
            statement.extend_from_slice(&line);
        }
    }
}

/// Whether a line after `# Query_time` comes before the statement.
fn is_preamble(line: &str) -> bool {
    let sets_timestamp = line.starts_with("SET ") && line.contains("timestamp=");
    line.is_empty() || line.starts_with('#') || sets_timestamp
}
