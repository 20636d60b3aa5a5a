//! Finds the tables that a statement names from its tokens alone, without a catalog.

use crate::{
    call_dependencies, lexer::TokenKind, parse::Pieces, plan::TableName, planner::sequence,
    table_refs, view::SessionView,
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
        Some(Self {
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
