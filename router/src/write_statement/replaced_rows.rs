//! Derives a condition that holds for every row which a write updates or deletes. It uses only
//! constants and the row's own ordinary columns, so any session can evaluate it at any later time.
//! Whatever might not have that property is left out, which makes the condition match more rows.

use super::{Change, Insert, Target, WriteBody, WriteStatement, find};
use crate::{
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
};
use shardline_model::{
    catalog::{Column, Table},
    sql::quote_identifier,
};
use std::ops::Range;

/// Keywords and functions whose results depend only on their operands and the session's settings.
const PURE_WORDS: &str = "AND OR NOT IN IS NULL TRUE FALSE BETWEEN LIKE ESCAPE DIV MOD BINARY CAST \
     CONVERT AS USING COLLATE CHAR SIGNED UNSIGNED DECIMAL FLOAT DOUBLE DATE TIME DATETIME TIMESTAMP \
     UNHEX CONCAT REPLACE LOWER UPPER FROM_UNIXTIME UNIX_TIMESTAMP";

/// The session in which a write runs.
pub struct WriteContext<'a> {
    /// The lexer settings.
    pub mode: SqlMode,
    /// The value of a user variable, if it is an integer that the write does not change.
    pub variable: &'a dyn Fn(&str) -> Option<i128>,
}

impl WriteStatement {
    /// The condition for the rows of `table`; `None` if any row may be affected.
    pub fn replaced_rows(&self, table: &Table, context: &WriteContext<'_>) -> Option<String> {
        let alternatives = match &self.body {
            WriteBody::Insert(insert) => duplicates(insert, context)?,
            WriteBody::Change(change) => {
                let targets = change.targets.iter().filter(|it| it.table.id == table.id);
                targets.map(|it| selected(change, it, context)).collect::<Option<_>>()?
            }
        };
        Some(if alternatives.is_empty() { "FALSE".to_owned() } else { alternatives.join(" OR ") })
    }
}

fn conjunction(parts: impl Iterator<Item = String>) -> Option<String> {
    parts.map(|it| format!("({it})")).reduce(|all, part| format!("{all} AND {part}"))
}

fn selected(change: &Change, target: &Target, context: &WriteContext<'_>) -> Option<String> {
    let pieces = Pieces::of(&change.selection, context.mode).ok()?;
    let start = find(&pieces, 0..pieces.len(), &["WHERE"])? + 1;
    let has_merged_columns = (0..start).any(|at| pieces.is_any_word(at, &["USING", "NATURAL"]));
    let is_own = |qualifiers: &[String], name: &str| {
        let table = &target.table;
        table.column(name).is_some_and(|it| !it.generated)
            && match qualifiers {
                [] => !has_merged_columns,
                [alias] => alias == target.alias.as_ref().unwrap_or(&table.name),
                [database, name] => {
                    target.alias.is_none() && (database, name) == (&table.database, &table.name)
                }
                _ => false,
            }
    };
    let is_column = |name: &str| target.table.column(name).is_some();
    let columns = Columns { is_own: &is_own, exists: &is_column };
    let parts = conjuncts(&pieces, start..pieces.len()).into_iter();
    conjunction(parts.filter_map(|range| pure_sql(&pieces, range, &columns, context)))
}

/// Splits a condition at each AND that is sure to be its outermost operator.
fn conjuncts(pieces: &Pieces<'_>, mut range: Range<usize>) -> Vec<Range<usize>> {
    while pieces.is(range.start, TokenKind::LeftParen)
        && pieces.after_parenthesis(range.start) == range.end
    {
        range = range.start + 1..range.end - 1;
    }
    let mut parts = Vec::new();
    let mut start = range.start;
    let mut open_betweens = 0;
    let mut at = range.start;
    while at < range.end {
        if pieces.is_any_word(at, &["OR", "XOR", "CASE", "SELECT", "WITH"])
            || matches!(
                pieces.kind(at),
                Some(TokenKind::PipePipe | TokenKind::Assign | TokenKind::LeftBrace)
            )
        {
            return vec![range];
        }
        if pieces.is_word(at, "BETWEEN") {
            open_betweens += 1;
        } else if pieces.is_word(at, "AND") && open_betweens > 0 {
            open_betweens -= 1;
        } else if pieces.is_word(at, "AND") {
            parts.push(start..at);
            start = at + 1;
        }
        at =
            if pieces.is(at, TokenKind::LeftParen) { pieces.after_parenthesis(at) } else { at + 1 };
    }
    parts.push(start..range.end);
    parts
}

/// The columns that an expression may read.
struct Columns<'a> {
    is_own: &'a dyn Fn(&[String], &str) -> bool,
    /// Whether the table has the column, readable or not.
    exists: &'a dyn Fn(&str) -> bool,
}

/// An expression without its qualifiers; `None` if it reads anything but constants and `columns`.
fn pure_sql(
    pieces: &Pieces<'_>,
    range: Range<usize>,
    columns: &Columns<'_>,
    context: &WriteContext<'_>,
) -> Option<String> {
    let mut sql = String::new();
    let mut qualifiers = Vec::new();
    for at in range {
        let text = str::from_utf8(pieces.text(at)).ok();
        let text = text.filter(|it| context.mode.utf8 || it.is_ascii())?;
        let is_call = pieces.is(at + 1, TokenKind::LeftParen);
        let word = match pieces.kind(at)? {
            TokenKind::Dot => continue,
            TokenKind::SystemVariable | TokenKind::Parameter | TokenKind::Assign => return None,
            TokenKind::UserVariable => format!("({})", (context.variable)(&text[1..])?),
            TokenKind::Word | TokenKind::QuotedIdentifier => {
                let name = pieces.identifier(at)?;
                if pieces.is(at + 1, TokenKind::Dot) {
                    qualifiers.push(name.into_owned());
                    continue;
                }
                let qualifiers = std::mem::take(&mut qualifiers);
                let is_keyword = PURE_WORDS.split(' ').any(|it| it.eq_ignore_ascii_case(text))
                    || (at > 0 && pieces.is_any_word(at - 1, &["COLLATE", "USING"]));
                let is_pure = if !is_call && (columns.exists)(&name) {
                    (columns.is_own)(&qualifiers, &name)
                } else {
                    is_keyword && qualifiers.is_empty()
                };
                let word =
                    if qualifiers.is_empty() { text.to_owned() } else { quote_identifier(&name) };
                is_pure.then_some(word)?
            }
            _ => text.to_owned(),
        };
        sql += &word;
        if !is_call {
            sql.push(' ');
        }
    }
    Some(sql.trim_end().to_owned())
}

/// A condition for each unique key of each new row.
fn duplicates(insert: &Insert, context: &WriteContext<'_>) -> Option<Vec<String>> {
    let table = &insert.table;
    if insert.query.is_some() || table.triggers().iter().any(|it| it.is_before) {
        return None;
    }
    let mut conditions = Vec::new();
    for key in &table.unique_keys {
        let mut prefixes = table.details.iter().flat_map(|it| &it.constraints.prefixes);
        let prefixes = prefixes.find(|it| it.0 == key.name).map_or(&[][..], |it| &it.1);
        let whole_columns = key.columns.iter().enumerate().filter_map(|(part, name)| {
            table.column_index(name).filter(|_| prefixes.get(part).is_none_or(|it| *it == 0))
        });
        let columns = Vec::from_iter(whole_columns.filter(|at| !table.columns[*at].generated));

        for row in &insert.rows {
            let value = |at: usize| row.get(insert.columns.iter().position(|it| *it == at)?);
            if columns.iter().any(|at| cannot_conflict(table, *at, value(*at).map(Vec::as_slice))) {
                continue;
            }
            let parts = columns.iter().filter_map(|at| stored(table, *at, value(*at)?, context));
            conditions.push(conjunction(parts)?);
        }
    }
    Some(conditions)
}

/// Whether a column gets NULL or a new id. `value` is `None` if the statement omits the column.
fn cannot_conflict(table: &Table, at: usize, value: Option<&[u8]>) -> bool {
    let column = &table.columns[at];
    let given = value.filter(|it| !it.eq_ignore_ascii_case(b"DEFAULT"));
    let value = given.or(column.default.as_deref().map(str::as_bytes));
    value.is_none_or(|it| it.eq_ignore_ascii_case(b"NULL"))
        && (column.nullable || table.auto_increment == Some(at))
}

/// The condition that a column holds what `value` would store in it, in any SQL mode.
fn stored(table: &Table, at: usize, value: &[u8], context: &WriteContext<'_>) -> Option<String> {
    let pieces = Pieces::of(value, context.mode).ok()?;
    let columns = Columns { is_own: &|_, _| false, exists: &|name| table.column(name).is_some() };
    let value = pure_sql(&pieces, 0..pieces.len(), &columns, context)?;
    let column = &table.columns[at];
    let name = quote_identifier(&column.name);
    let size = || column.column_type.split(['(', ')']).nth(1);

    // Outside strict mode, NULL and invalid values become the type's zero.
    let values = match column.type_name() {
        "char" | "varchar" => {
            let collation = column.collation.as_deref()?;
            let charset = collation.split('_').next()?;
            let text = format!("LEFT(CONVERT({value} USING {charset}),{})", size()?);
            format!("{text} COLLATE {collation},RTRIM({text}) COLLATE {collation},''")
        }
        "binary" => format!("CAST(IFNULL({value},'') AS BINARY({}))", size()?),
        "varbinary" => format!("LEFT(CAST({value} AS BINARY),{}),''", size()?),
        "date" => format!("CAST({value} AS DATE),'0000-00-00'"),
        "uuid" => format!("CAST({value} AS UUID),CAST(REPEAT('0',32) AS UUID)"),
        _ => integer(column, &value)?.to_string(),
    };
    Some(format!("{name} IN ({values})"))
}

/// The value of an integer literal that fits in an integer column.
fn integer(column: &Column, literal: &str) -> Option<i128> {
    let sizes = [("tinyint", 8), ("smallint", 16), ("mediumint", 24), ("int", 32), ("bigint", 64)];
    let (_, bits) = sizes.into_iter().find(|it| it.0 == column.type_name())?;
    let lowest = if column.column_type.contains("unsigned") { 0 } else { -1_i128 << (bits - 1) };
    let number = match literal.strip_prefix("- ") {
        Some(digits) => -i128::from(digits.parse::<u64>().ok()?),
        None => literal.trim_matches(['(', ')']).trim_matches('\'').parse().ok()?,
    };
    (lowest..lowest + (1 << bits)).contains(&number).then_some(number)
}
