//! Classifies differences from a plain server and checks each against the published list.

use crate::replay::peer::Shape;
use anyhow::{Context, Result};
use std::{fmt, fs};

/// The page that publishes the list, as the table below `HEADING`.
const PAGE: &str = "docs/reference/compatibility.md";
const HEADING: &str = "## Differences";
/// The wildcard in a listed statement.
const ANY: char = '…';

/// How an answer differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// Shardline rejects the statement or returns a different error.
    Error(u16),
    /// Only the plain server returns an error.
    NoError,
    /// The columns' names or types.
    Columns,
    /// The number of rows.
    Rows,
    /// The number of affected rows.
    Count,
    /// The number or kind of results.
    Results,
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error(number) => write!(f, "error {number}"),
            Self::NoError => f.write_str("no error"),
            Self::Columns => f.write_str("columns"),
            Self::Rows => f.write_str("rows"),
            Self::Count => f.write_str("count"),
            Self::Results => f.write_str("results"),
        }
    }
}

/// Classifies how Shardline's answer differs from a plain server's, if it does.
pub(crate) fn way(plain: &[Shape], sharded: &[Shape]) -> Option<Way> {
    plain.iter().zip(sharded).find_map(|(plain, sharded)| of_one(plain, sharded)).or_else(|| {
        let as_many = plain.len() == sharded.len();
        (!as_many).then_some(Way::Results)
    })
}

fn of_one(plain: &Shape, sharded: &Shape) -> Option<Way> {
    match (plain, sharded) {
        (Shape::Error { number: one, .. }, Shape::Error { number, .. }) => {
            (one != number).then_some(Way::Error(*number))
        }
        (_, Shape::Error { number, .. }) => Some(Way::Error(*number)),
        (Shape::Error { .. }, _) => Some(Way::NoError),
        (Shape::Done { affected: one }, Shape::Done { affected }) => {
            (one != affected).then_some(Way::Count)
        }
        (Shape::Rows { columns: one, rows: one_rows }, Shape::Rows { columns, rows }) => {
            if one != columns {
                return Some(Way::Columns);
            }
            (one_rows != rows).then_some(Way::Rows)
        }
        (Shape::Text, Shape::Text) => None,
        (Shape::Done { .. } | Shape::Rows { .. } | Shape::Text, _) => Some(Way::Results),
    }
}

/// One line of the list.
#[derive(Debug)]
pub(crate) struct Listed {
    pattern: String,
    way: String,
    pub(crate) used: usize,
}

impl Listed {
    fn is_of(&self, statement: &str, way: Way) -> bool {
        self.way == way.to_string() && fits(&self.pattern, statement)
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} | {}", self.pattern, self.way)
    }
}

/// Reads the published list.
pub(crate) fn listed() -> Result<Vec<Listed>> {
    let path = shardline_tests::checkout().join(PAGE);
    let page = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let (_, behind) = page.split_once(HEADING).context("the list's heading")?;
    let rows = behind.lines().skip_while(|line| !line.starts_with("|--")).skip(1);
    rows.take_while(|line| line.starts_with('|')).map(line).collect()
}

fn line(line: &str) -> Result<Listed> {
    let mut cells = line.trim_matches('|').split(" | ").map(str::trim);
    let mut next = || cells.next().with_context(|| format!("a cell is missing: {line}"));
    let (pattern, way) = (next()?.trim_matches('`').trim().to_owned(), next()?.to_owned());
    next().context("the reason")?;
    Ok(Listed { pattern, way, used: 0 })
}

/// Whether the list has this difference.
pub(crate) fn is_listed(list: &mut [Listed], statement: &str, way: Way) -> bool {
    match list.iter_mut().find(|one| one.is_of(statement, way)) {
        Some(one) => {
            one.used += 1;
            true
        }
        None => false,
    }
}

/// Whether a text matches a wildcard pattern.
fn fits(pattern: &str, text: &str) -> bool {
    let mut pieces = pattern.split(ANY);
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let mut last = first;
    for piece in pieces {
        let Some((_, behind)) = rest.split_once(piece).filter(|_| !piece.is_empty()) else {
            if piece.is_empty() {
                last = piece;
                continue;
            }
            return false;
        };
        (rest, last) = (behind, piece);
    }
    rest.is_empty() || (last.is_empty() && pattern.contains(ANY))
}

#[test]
fn a_pattern_holds_any_text_at_its_mark() {
    for (pattern, text, expected) in [
        ("SELECT 1", "SELECT 1", true),
        ("SELECT 1", "SELECT 12", false),
        ("SELECT …", "SELECT 12", true),
        ("SELECT … FROM t", "SELECT a FROM t", true),
        ("SELECT … FROM t", "SELECT a FROM t2", false),
        ("SELECT … FROM … WHERE …", "SELECT a FROM t2 WHERE 1", true),
    ] {
        assert_eq!(fits(pattern, text), expected, "{pattern} {text}");
    }
}
