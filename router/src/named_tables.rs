//! Finds the tables that a statement names from its tokens alone, without a catalog.

use crate::{lexer::TokenKind, parse::Pieces, plan::TableName, table_refs, view::SessionView};

/// The names in a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedTables {
    /// The names in table positions, including those of common table expressions.
    pub tables: Vec<TableName>,
    /// The identifiers that qualify a function or a sequence.
    pub qualifiers: Vec<String>,
    /// Whether the statement defines or drops objects. Its names are then incomplete.
    pub is_definition: bool,
}

impl NamedTables {
    /// Reads a statement; `None` if it cannot be tokenized.
    pub fn of(sql: &[u8], view: &SessionView<'_>) -> Option<Self> {
        let pieces = Pieces::of(sql, view.sql_mode).ok()?;
        let tables = table_refs::program_tables(&pieces).into_iter().filter_map(|name| {
            let (database, table) = table_refs::named(&pieces, &name, view.database)?;
            Some(TableName { database, table })
        });
        let qualified = (0..pieces.len()).filter(|at| pieces.is(at + 1, TokenKind::Dot));
        Some(Self {
            tables: tables.collect(),
            qualifiers: qualified.filter_map(|at| Some(pieces.identifier(at)?.into())).collect(),
            is_definition: pieces
                .is_any_word(0, &["CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE"]),
        })
    }
}
