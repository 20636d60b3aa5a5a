//! Finds the system tables to replace in a query, and its column spellings. No I/O.

use shardline_lexer::contains_ignoring_case;
use shardline_model::sql::quote_identifier;
use shardline_router::{
    lexer::{Lexer, TokenKind, Tokens},
    plan::TableName,
    view::SessionView,
};
use std::{borrow::Cow, ops::Range};

const SCHEMA: &str = "information_schema";
/// The one table outside `information_schema` that is replaced.
pub const USERS: &str = "user";
const USERS_SCHEMA: &str = "mysql";
/// The `information_schema` tables that are replaced.
const CORRECTED: [&str; 14] = [
    "APPLICABLE_ROLES",
    "COLUMNS",
    "ENABLED_ROLES",
    "EVENTS",
    "GLOBAL_STATUS",
    "KEY_COLUMN_USAGE",
    "PARTITIONS",
    "PROCESSLIST",
    "SCHEMATA",
    "SESSION_STATUS",
    "STATISTICS",
    "TABLE_CONSTRAINTS",
    "TABLES",
    "TRIGGERS",
];
/// The tables that are replaced only to hide rows from an account, or for their SECURITY_TYPE.
pub const FILTERED: [&str; 5] =
    ["CHECK_CONSTRAINTS", "PARAMETERS", "REFERENTIAL_CONSTRAINTS", "ROUTINES", "VIEWS"];
/// The `information_schema` tables that are the same for every account.
const PUBLIC: [&str; 14] = [
    "ALL_PLUGINS",
    "CHARACTER_SETS",
    "COLLATIONS",
    "COLLATION_CHARACTER_SET_APPLICABILITY",
    "ENGINES",
    "GLOBAL_VARIABLES",
    "KEYWORDS",
    "PLUGINS",
    "SESSION_VARIABLES",
    "SPATIAL_REF_SYS",
    "SQL_FUNCTIONS",
    "ST_SPATIAL_REFERENCE_SYSTEMS",
    "ST_UNITS_OF_MEASURE",
    "SYSTEM_VARIABLES",
];
/// Keywords that precede a table name.
const BEFORE_TABLES: [&str; 8] =
    ["FROM", "JOIN", "STRAIGHT_JOIN", "OJ", "USING", "UPDATE", "IGNORE", "LOW_PRIORITY"];
/// Keywords that can follow a table name and are not an alias.
const BEHIND_TABLES: [&str; 23] = [
    "SET",
    "WHERE",
    "GROUP",
    "HAVING",
    "ORDER",
    "LIMIT",
    "JOIN",
    "INNER",
    "LEFT",
    "RIGHT",
    "CROSS",
    "NATURAL",
    "STRAIGHT_JOIN",
    "ON",
    "USING",
    "UNION",
    "EXCEPT",
    "INTERSECT",
    "FOR",
    "LOCK",
    "INTO",
    "WINDOW",
    "PROCEDURE",
];

/// Keywords between SELECT and the select list.
const BEFORE_ITEMS: [&str; 2] = ["ALL", "DISTINCT"];
/// Number of tokens in `information_schema.table.column`.
const COLUMN_TOKENS: usize = 5;
/// Maximum length of a column alias, in characters.
const NAME_MAX: usize = 256;

/// Whether the SQL mentions a schema with tables to replace, or that is the default database.
pub fn is_mentioned(sql: &[u8], database: Option<&str>) -> bool {
    let has = |name: &str| contains_ignoring_case(sql, name);
    is_schema(database) || has(SCHEMA) || has(USERS_SCHEMA)
}

/// Whether an `information_schema` table may show what only the server's account may see.
pub fn is_unfiltered(name: &TableName) -> bool {
    name.database.eq_ignore_ascii_case(SCHEMA)
        && corrected(SCHEMA, &name.table).is_none()
        && !PUBLIC.iter().any(|it| it.eq_ignore_ascii_case(&name.table))
}

/// Returns the qualified name of a table that is replaced.
pub fn qualified(table: &str) -> String {
    format!("{}.{table}", if table == USERS { USERS_SCHEMA } else { SCHEMA })
}

fn is_schema(database: Option<&str>) -> bool {
    database.is_some_and(|name| name.eq_ignore_ascii_case(SCHEMA) || name == USERS_SCHEMA)
}

/// A query that reads `information_schema` tables that must be replaced.
pub struct Query<'a> {
    sql: &'a [u8],
    tokens: Tokens<'a>,
    /// The token range and the table of each reference, as a row source or a column qualifier.
    places: Vec<(Range<usize>, &'static str)>,
    all_columns: bool,
}

impl<'a> Query<'a> {
    /// Parses a query; `None` if it reads no such table, or names one in an unknown position.
    pub fn read(sql: &'a [u8], view: &SessionView<'_>, hides_rows: bool) -> Option<Self> {
        let tokens = Lexer::tokenize(sql, view.sql_mode).ok()?;
        let place = |index: usize| match named(&tokens, index) {
            Some(table) => Some((index..index + 3, table)),
            None if is_schema(view.database) => {
                Some((index..index + 1, bare(&tokens, index, view.database?)?))
            }
            None => None,
        };
        let mut places: Vec<_> = (0..tokens.len()).filter_map(place).collect();
        let is_all = |index: usize| {
            let before = index.checked_sub(1).and_then(|before| tokens.kind(before));
            tokens.kind(index) == Some(TokenKind::Star)
                && matches!(before, Some(TokenKind::Word | TokenKind::Comma | TokenKind::Dot))
        };
        let all_columns = (0..tokens.len()).any(is_all);
        let is_security = |index: usize| {
            tokens.identifier(index).is_some_and(|it| it.eq_ignore_ascii_case("SECURITY_TYPE"))
        };
        let reads_security = all_columns || (0..tokens.len()).any(is_security);
        places.retain(|(_, table)| {
            hides_rows
                || !FILTERED.contains(table)
                || (reads_security && ["ROUTINES", "VIEWS"].contains(table))
        });
        let understood = |(name, _): &(Range<usize>, _)| {
            qualifies(&tokens, name.start) || is_read(&tokens, name.start)
        };
        if hides_rows {
            // No other reference may keep a table from being filtered.
            places.retain(understood);
        }
        if places.is_empty() || !places.iter().all(understood) {
            return None;
        }
        Some(Self { sql, tokens, places, all_columns })
    }

    /// Returns the distinct tables that the query references.
    pub fn tables(&self) -> Vec<&'static str> {
        let mut tables: Vec<_> = self.places.iter().map(|(_, table)| *table).collect();
        tables.sort_unstable();
        tables.dedup();
        tables
    }

    /// Whether the query may read any of these columns.
    pub fn reads_any(&self, columns: &[&str]) -> bool {
        self.all_columns || columns.iter().any(|column| self.written(column).is_some())
    }

    /// Returns the query's spelling of a column, for the result header; `None` if it uses `*`.
    pub fn spelling(&self, column: &str) -> Option<Cow<'_, str>> {
        self.written(column).filter(|_| !self.all_columns)
    }

    fn written(&self, column: &str) -> Option<Cow<'_, str>> {
        let mut names = (0..self.tokens.len()).filter_map(|index| self.tokens.identifier(index));
        names.find(|name| name.eq_ignore_ascii_case(column))
    }

    /// Returns the SQL with each table replaced by its entry in `texts`.
    pub fn with(&self, texts: &[(&'static str, String)]) -> Vec<u8> {
        let mut edits = self.names();
        for (name, table) in &self.places {
            let place = self.start(name.start)..self.end(name.end - 1);
            let written = self.tokens.text(name.end - 1);
            if qualifies(&self.tokens, name.start) {
                edits.push((place, written.to_vec()));
                continue;
            }
            let text = texts.iter().find(|(name, _)| name == table);
            let mut text = text.map_or_else(Vec::new, |(_, text)| text.clone().into_bytes());
            if !is_aliased(&self.tokens, name.end) {
                text.extend_from_slice(b" AS ");
                text.extend_from_slice(written);
            }
            edits.push((place, text));
        }
        edits.sort_by_key(|(place, _)| place.start);
        let (mut sql, mut copied) = (Vec::with_capacity(self.sql.len() + 1024), 0);
        for (place, text) in edits {
            sql.extend_from_slice(&self.sql[copied..place.start]);
            sql.extend(text);
            copied = place.end;
        }
        sql.extend_from_slice(&self.sql[copied..]);
        sql
    }

    /// Aliases rewritten select items with their original text, as a server would name them.
    fn names(&self) -> Vec<(Range<usize>, Vec<u8>)> {
        let changes =
            |item: &Range<usize>| self.places.iter().any(|(name, _)| item.contains(&name.start));
        let items = items(&self.tokens).into_iter().filter(changes);
        let is_column = |item: &Range<usize>| {
            qualifies(&self.tokens, item.start) && item.len() == COLUMN_TOKENS
        };
        let unnamed =
            items.filter(|item| !is_column(item) && !is_named(&self.tokens, item.end - 1));
        let name = |item: Range<usize>| {
            let end = self.end(item.end - 1);
            let text = String::from_utf8_lossy(&self.sql[self.start(item.start)..end]);
            let text: String = text.chars().take(NAME_MAX).collect();
            (end..end, format!(" AS {}", quote_identifier(&text)).into_bytes())
        };
        unnamed.map(name).collect()
    }

    fn start(&self, token: usize) -> usize {
        self.tokens[token].span.range().start
    }

    fn end(&self, token: usize) -> usize {
        self.tokens[token].span.range().end
    }
}

/// The reserved words that end a select list.
const AFTER_ITEMS: [&str; 10] =
    ["FROM", "INTO", "WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "UNION", "EXCEPT", "INTERSECT"];

/// Returns the token range of each item in the select list.
fn items(tokens: &Tokens<'_>) -> Vec<Range<usize>> {
    let (mut items, mut depth) = (Vec::new(), 0_usize);
    if !tokens.is_keyword(0, "SELECT") {
        return items;
    }
    let begins = |index: usize| tokens.is_any_keyword(index, &BEFORE_ITEMS);
    let mut first = (1..tokens.len()).find(|index| !begins(*index)).unwrap_or(1);
    let mut index = first;
    while index < tokens.len() {
        match tokens.kind(index) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) => depth = depth.saturating_sub(1),
            Some(TokenKind::Comma) if depth == 0 => {
                items.push(first..index);
                first = index + 1;
            }
            Some(_) | None if depth == 0 && tokens.is_any_keyword(index, &AFTER_ITEMS) => {
                break;
            }
            Some(_) | None => {}
        }
        index += 1;
    }
    if first < index {
        items.push(first..index);
    }
    items
}

/// Whether the select item that ends at token `last` has an alias.
fn is_named(tokens: &Tokens<'_>, last: usize) -> bool {
    let is_name = matches!(
        tokens.kind(last),
        Some(TokenKind::Word | TokenKind::QuotedIdentifier | TokenKind::String)
    );
    let before = last.checked_sub(1);
    let ends_value = |before: usize| {
        tokens.is_keyword(before, "AS") || tokens.kind(before) == Some(TokenKind::RightParen)
    };
    is_name && before.is_some_and(ends_value)
}

/// Matches `information_schema.table` at token `index`.
fn named(tokens: &Tokens<'_>, index: usize) -> Option<&'static str> {
    if tokens.kind(index + 1) != Some(TokenKind::Dot) {
        return None;
    }
    let qualified = index > 0 && tokens.kind(index - 1) == Some(TokenKind::Dot);
    corrected(&tokens.identifier(index)?, &tokens.identifier(index + 2)?).filter(|_| !qualified)
}

/// Matches an unqualified table name at token `index`, where only a table can appear.
fn bare(tokens: &Tokens<'_>, index: usize, schema: &str) -> Option<&'static str> {
    let table = corrected(schema, &tokens.identifier(index)?)?;
    // Parentheses that end before it belong to another clause, and an index hint has `FOR ORDER BY`.
    let mut depth = 0_usize;
    let before = (0..index).rfind(|at| tokens.kind(*at) != Some(TokenKind::LeftParen))?;
    let follows_comma = tokens.kind(before) == Some(TokenKind::Comma);
    let clause = (0..index).rfind(|at| {
        match tokens.kind(*at) {
            Some(TokenKind::RightParen) => depth += 1,
            Some(TokenKind::LeftParen) => depth = depth.saturating_sub(1),
            _ => {}
        }
        let is_clause = tokens.is_any_keyword(*at, &["SELECT", "WHERE", "HAVING", "SET"])
            || (tokens.is_any_keyword(*at, &["ON"]) && !follows_comma)
            || (tokens.is_any_keyword(*at, &["BY"])
                && !tokens.is_any_keyword(at.wrapping_sub(2), &["FOR"]));
        depth == 0 && (is_clause || tokens.is_any_keyword(*at, &BEFORE_TABLES))
    })?;
    let is_table = tokens.is_any_keyword(clause, &BEFORE_TABLES) && is_read(tokens, index);
    (is_table && tokens.kind(index + 1) != Some(TokenKind::Dot)).then_some(table)
}

fn corrected(schema: &str, name: &str) -> Option<&'static str> {
    if !schema.eq_ignore_ascii_case(SCHEMA) {
        return ((schema, name) == (USERS_SCHEMA, USERS)).then_some(USERS);
    }
    CORRECTED.into_iter().chain(FILTERED).find(|table| table.eq_ignore_ascii_case(name))
}

/// Whether the table name at `index` qualifies a column.
fn qualifies(tokens: &Tokens<'_>, index: usize) -> bool {
    [1, 3].iter().all(|behind| tokens.kind(index + behind) == Some(TokenKind::Dot))
}

/// Whether the name at `index` is in the position of a row source.
fn is_read(tokens: &Tokens<'_>, index: usize) -> bool {
    let Some(before) = index.checked_sub(1) else { return false };
    match tokens.kind(before) {
        Some(TokenKind::Comma | TokenKind::LeftParen) => true,
        Some(TokenKind::Word) => tokens.is_any_keyword(before, &BEFORE_TABLES),
        Some(_) | None => false,
    }
}

fn is_aliased(tokens: &Tokens<'_>, behind: usize) -> bool {
    match tokens.kind(behind) {
        Some(TokenKind::QuotedIdentifier) => true,
        Some(TokenKind::Word) => !tokens.is_any_keyword(behind, &BEHIND_TABLES),
        Some(_) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_replaced_where_they_are_read() {
        for (sql, expected) in [
            ("SELECT 1", None),
            ("SELECT * FROM information_schema.engines", None),
            ("SELECT 'information_schema.tables'", None),
            ("DELETE t FROM t, information_schema . tables c", Some("DELETE t FROM t, (T) c")),
            (
                "SELECT TABLE_NAME FROM `INFORMATION_SCHEMA`.`TABLES` ORDER BY 1",
                Some("SELECT TABLE_NAME FROM (T) AS `TABLES` ORDER BY 1"),
            ),
            (
                "SELECT INFORMATION_SCHEMA.Tables.a FROM INFORMATION_SCHEMA.Tables WHERE 1",
                Some("SELECT Tables.a FROM (T) AS Tables WHERE 1"),
            ),
            (
                "SELECT DISTINCT (SELECT 1 FROM information_schema.tables t), (SELECT 2 FROM information_schema.tables t) n",
                Some(
                    "SELECT DISTINCT (SELECT 1 FROM (T) t) AS `(SELECT 1 FROM information_schema.tables t)`, \
                     (SELECT 2 FROM (T) t) n",
                ),
            ),
        ] {
            let query = Query::read(sql.as_bytes(), &SessionView::default(), false);
            let text = query.map(|query| query.with(&[("TABLES", "(T)".to_owned())]));
            let text = text.map(|text| String::from_utf8(text).expect("UTF-8"));
            assert_eq!(text.as_deref(), expected, "{sql}");
        }
    }

    #[test]
    fn a_table_is_found_in_any_position_of_a_from_clause() {
        let view = SessionView { database: Some(SCHEMA), ..SessionView::default() };
        for (sql, is_found) in [
            ("SELECT 1 FROM {oj information_schema.tables LEFT JOIN b ON 1}", true),
            ("SELECT 1 FROM (SELECT 1) a, tables", true),
            ("SELECT 1 FROM a JOIN b ON 1, tables", true),
            ("SELECT 1 FROM a USE INDEX FOR ORDER BY (i), tables", true),
            ("UPDATE IGNORE tables, d.t SET n = table_name", true),
            ("SELECT (SELECT 1 FROM a), tables FROM b ORDER BY 1, tables", false),
        ] {
            assert_eq!(Query::read(sql.as_bytes(), &view, true).is_some(), is_found, "{sql}");
        }
    }

    #[test]
    fn columns_are_called_as_they_are_written() {
        let read = |sql: &'static str| {
            Query::read(sql.as_bytes(), &SessionView::default(), false)
                .expect("a query of such a table")
        };
        let named = read("SELECT Table_name, COUNT(*) FROM information_schema.tables");
        assert_eq!(named.spelling("TABLE_NAME").as_deref(), Some("Table_name"));
        assert!(!named.reads_any(&["TABLE_ROWS"]));
        let all = read("SELECT t.* FROM information_schema.tables t WHERE table_name = 'a'");
        assert_eq!(all.spelling("TABLE_NAME"), None);
        assert!(all.reads_any(&["TABLE_ROWS"]));
    }
}
