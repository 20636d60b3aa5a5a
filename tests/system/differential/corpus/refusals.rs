//! The statements of MariaDB's test files that Shardline is known to refuse, in `refusals.txt`.
//!
//! A line has the file, a checksum of the statement, and the start of the reason. The statements are
//! MariaDB's and are not copied; their position in a file changes with each package version.

use crate::differential::pair::Seen;
use anyhow::Result;
use std::{collections::BTreeSet, fs};

const LIST: &str = "tests/system/differential/corpus/refusals.txt";
const REASON_CHARS: usize = 110;

/// Removes the listed refusals from `seen`; any other fails the test. `UPDATE_EXPECT=1` rewrites
/// the list.
pub(crate) fn accept_known(seen: &mut Seen) -> Result<()> {
    let path = shardline_tests::checkout().join(LIST);
    let found: BTreeSet<String> = seen.refusals.iter().map(|refusal| line_of(refusal)).collect();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(&path, found.iter().map(|line| format!("{line}\n")).collect::<String>())?;
    }
    let list = fs::read_to_string(path)?;
    let known: BTreeSet<&str> = list.lines().map(key_of).collect();
    seen.refusals.retain(|refusal| !known.contains(key_of(&line_of(refusal))));
    Ok(())
}

/// Converts `FILE:NUMBER: STATEMENT\n  REASON` to a line of the list.
fn line_of(refusal: &str) -> String {
    let (label, rest) = refusal.split_once(": ").unwrap_or(("", refusal));
    let (statement, reason) = rest.rsplit_once("\n  ").unwrap_or((rest, ""));
    let file = label.split(':').next().unwrap_or(label);
    let checksum = xxhash_rust::xxh3::xxh3_64(statement.as_bytes());
    let reason: String =
        reason.trim_start_matches("refused: ").chars().take(REASON_CHARS).collect();
    format!("{file} {checksum:016x}\t{}", reason.replace('\n', " ").trim_end())
}

/// The part of a line that identifies the statement; the reason may be reworded.
fn key_of(line: &str) -> &str {
    line.split('\t').next().unwrap_or(line)
}
