//! Finds the tables that a statement names from its tokens alone, without a catalog.

use crate::{
    call_dependencies,
    lexer::{Lexer, TokenKind, Tokens},
    parse::Pieces,
    plan::TableName,
    planner::sequence,
    table_refs,
    view::SessionView,
};
use std::collections::BTreeSet;

/// A name has up to 64 characters of 3 bytes.
const NAME_BYTES_MAX: usize = 192;

/// The names in a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedTables {
    /// The names in table positions, including those of common table expressions and sequences.
    pub tables: Vec<TableName>,
    /// The identifiers that qualify another name, such as a function's.
    pub qualifiers: Vec<String>,
    /// If it reads `information_schema`, the strings that are short enough to be names, as written.
    pub strings: Vec<String>,
    /// The database and name of each word before a parenthesis, which may be a stored function.
    pub calls: BTreeSet<(String, String)>,
    /// Whether it advances or sets a sequence.
    pub changes_sequence: bool,
    /// Whether the statement defines or drops objects. Its names are then incomplete.
    pub is_definition: bool,
    /// See [`shown_database`].
    pub shown_database: Option<String>,
}

/// The database whose contents or definition a `SHOW` statement asks for by name.
pub fn shown_database(tokens: &Tokens<'_>) -> Option<String> {
    let is_any = |at: usize, words: &str| words.split(' ').any(|it| tokens.is_keyword(at, it));
    let end = (0..tokens.len()).find(|at| is_any(*at, "WHERE LIKE")).unwrap_or(tokens.len());
    let mut sources = (1..end).filter(|at| is_any(*at, "FROM IN"));
    let at = if !is_any(0, "SHOW") {
        return None;
    } else if is_any(1, "CREATE") && is_any(2, "DATABASE SCHEMA") {
        if is_any(3, "IF") { 6 } else { 3 }
    } else {
        let first = sources.next()?;
        match is_any(first - 1, "TABLES TRIGGERS EVENTS STATUS") {
            true => first + 1,
            // The first name is a table's.
            false => sources.next()? + 1,
        }
    };
    tokens.identifier(at).map(Into::into)
}

impl NamedTables {
    /// Reads a statement; `None` if it cannot be tokenized.
    pub fn of(sql: &[u8], view: &SessionView<'_>) -> Option<Self> {
        let pieces = Pieces::of(sql, view.sql_mode).ok()?;
        let sequences = sequence::calls(&pieces).map(|call| call.name);
        let names = table_refs::program_tables(&pieces).into_iter().chain(sequences);
        let tables = Vec::from_iter(names.filter_map(|name| {
            let (database, table) = table_refs::named(&pieces, &name, view.database)?;
            Some(TableName { database, table })
        }));
        let reads_schema =
            tables.iter().any(|it| it.database.eq_ignore_ascii_case("information_schema"));
        let qualified = (0..pieces.len()).filter(|at| pieces.is(at + 1, TokenKind::Dot));
        let strings =
            (0..pieces.len()).filter(|_| reads_schema).filter_map(|at| match pieces.text(at) {
                [b'\'' | b'"', text @ .., _] if text.len() <= NAME_BYTES_MAX => {
                    str::from_utf8(text).ok()
                }
                _ => None,
            });
        let show = pieces.is_word(0, "SHOW").then(|| Lexer::tokenize(sql, view.sql_mode).ok());
        Some(Self {
            shown_database: show.flatten().and_then(|it| shown_database(&it)),
            strings: strings.map(str::to_owned).collect(),
            tables,
            qualifiers: qualified.filter_map(|at| Some(pieces.identifier(at)?.into())).collect(),
            calls: call_dependencies::calls(&pieces, view.database).calls,
            changes_sequence: sequence::is_changed(&pieces),
            is_definition: pieces
                .is_any_word(0, &["CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE"]),
        })
    }
}
