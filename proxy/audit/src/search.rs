//! Searches a proxy's audit files, newest entry first.

use crate::{AuditVerdict, SqlAudit, files};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    io,
    time::{Duration, Instant},
};

/// A search reads no further file after this time.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Selects the entries that match all given conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditSearch {
    /// The user name.
    pub user: Option<String>,
    /// A table, as `TABLE` or `DATABASE.TABLE`.
    pub table: Option<String>,
    /// The event, or the class of a statement.
    pub event: Option<String>,
    /// Text in the statement or the client's address, in any case.
    pub text: Option<String>,
    /// The earliest time, in Unix seconds.
    pub since_unix_s: Option<u64>,
    /// The latest time, in Unix seconds.
    pub until_unix_s: Option<u64>,
    /// Maximum number of entries.
    pub limit: usize,
}

/// The entries that a search found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SearchResult {
    /// The entries as they are stored, newest first.
    pub entries: Vec<Value>,
    /// Whether older files were not read for lack of time.
    pub is_incomplete: bool,
}

impl AuditSearch {
    fn matches(&self, entry: &Value, unix_s: u64) -> bool {
        let text = |name: &str| entry[name].as_str().unwrap_or_default();
        let has_table = |wanted: &String| {
            let mut tables =
                entry["tables"].as_array().into_iter().flatten().filter_map(Value::as_str);
            tables.any(|name| {
                name.strip_suffix(wanted).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            })
        };
        let has_text = |wanted: &String| {
            ["sql", "host"]
                .iter()
                .any(|name| text(name).to_lowercase().contains(&wanted.to_lowercase()))
        };
        self.until_unix_s.is_none_or(|until| unix_s <= until)
            && self.since_unix_s.is_none_or(|since| unix_s >= since)
            && self.user.as_ref().is_none_or(|user| user == text("user"))
            && self
                .event
                .as_ref()
                .is_none_or(|event| event == text("event") || event == text("class"))
            && self.table.as_ref().is_none_or(has_table)
            && self.text.as_ref().is_none_or(has_text)
    }

    /// Returns the conditions as they appear in a matching line, to skip most lines unparsed.
    fn needles(&self) -> Vec<String> {
        let exact = [&self.user, &self.table, &self.event].into_iter().flatten();
        let quoted = exact.filter_map(|text| serde_json::to_string(text).ok());
        quoted.map(|text| text[1..].to_owned()).collect()
    }
}

impl SqlAudit {
    /// Searches this proxy's files. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn search(&self, search: &AuditSearch) -> io::Result<SearchResult> {
        let (began, needles, mut found) =
            (Instant::now(), search.needles(), SearchResult::default());
        let paths = self.directory.as_deref().map(files::list).transpose()?.unwrap_or_default();
        let unix_s = |entry: &Value| entry["unix_ms"].as_u64().unwrap_or_default() / 1_000;
        for path in paths.iter().rev() {
            if began.elapsed() > TIME_MAX {
                return Ok(SearchResult { is_incomplete: true, ..found });
            }
            let text = files::read_lines(path)?;
            let first =
                files::lines(&text).next().and_then(|line| serde_json::from_slice(line).ok());
            let start = first.as_ref().map_or(0, unix_s);
            if search.until_unix_s.is_some_and(|until| start > until + 1) {
                continue;
            }
            let has_needles = |line: &&[u8]| {
                needles.iter().all(|it| memchr::memmem::find(line, it.as_bytes()).is_some())
            };
            let entries = files::lines(&text)
                .rev()
                .filter(has_needles)
                .filter_map(|line| serde_json::from_slice(line).ok());
            let wanted = entries.filter(|entry| search.matches(entry, unix_s(entry)));
            let room = search.limit - found.entries.len();
            found.entries.extend(wanted.take(room));
            if found.entries.len() == search.limit
                || search.since_unix_s.is_some_and(|since| (1..since).contains(&start))
            {
                break;
            }
        }
        Ok(found)
    }

    /// Verifies the chain of this proxy's files. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn verify(&self) -> io::Result<AuditVerdict> {
        self.directory
            .as_deref()
            .map_or_else(|| Ok(AuditVerdict::default()), files::verify_directory)
    }
}
