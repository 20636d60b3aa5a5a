//! Privileges for indirect access: to files and stored functions through calls, and to files and
//! other tables through table options.

use super::{PrivilegeCollector, PrivilegeRequirement};
use crate::{
    function_names::called_names,
    lexer::{TokenKind, Tokens},
    parse::Pieces,
    plan::TableName,
    table_refs,
};
use shardline_model::{catalog::Table, privileges::Privileges};
use std::ops::Range;

impl PrivilegeCollector<'_> {
    /// Adds the requirements of function calls; `database` applies to unqualified names.
    pub(super) fn of_calls(&mut self, pieces: &Pieces<'_>, database: Option<&str>) {
        self.of_file_functions(pieces);
        for name in called_names(pieces) {
            let Some((database, function)) = table_refs::named(pieces, &name, database) else {
                continue;
            };
            // A qualified name is a stored function, even if the catalog lacks it.
            let is_qualified = name.len() > 1 && !database.eq_ignore_ascii_case("_shardline");
            if is_qualified || self.catalog.function(&database, &function).is_some() {
                self.add(PrivilegeRequirement::Function {
                    name: TableName { database, table: function },
                });
            }
        }
    }

    /// Requires FILE for LOAD_FILE(), which can also be called by its quoted name.
    pub(super) fn of_file_functions(&mut self, pieces: &Pieces<'_>) {
        let mut functions = called_names(pieces).filter_map(|name| pieces.identifier(name.end - 1));
        if functions.any(|function| function.eq_ignore_ascii_case("LOAD_FILE")) {
            self.everywhere(Privileges::FILE);
        }
    }

    /// Adds the requirements of the column defaults and options of a table in `database`.
    pub(super) fn of_table_definition(&mut self, tokens: &Tokens<'_>, database: &str) {
        let pieces = Pieces::from_tokens(tokens);
        self.of_file_functions(&pieces);
        for index in 0..pieces.len() {
            if pieces.is_any_word(index, &["DATA", "INDEX"]) && is_directory(&pieces, index + 1) {
                self.everywhere(Privileges::FILE);
            }
            if let Some(list) = merged_tables(&pieces, index) {
                let all = Privileges::SELECT.union(Privileges::UPDATE).union(Privileges::DELETE);
                for item in pieces.split_commas(list) {
                    self.of_table_at(&pieces, item.start, database, all);
                }
            }
        }
    }

    /// An unqualified name may be resolved in the table's database or the session's.
    fn of_table_at(&mut self, pieces: &Pieces<'_>, at: usize, own: &str, privileges: Privileges) {
        let Some(name) = table_refs::name_at(pieces, at) else { return };
        for database in [Some(own), self.view.database] {
            if let Some((database, table)) = table_refs::named(pieces, &name, database) {
                self.base_table(&TableName { database, table }, privileges);
            }
        }
    }
}

/// Whether `DIRECTORY [=] 'path'` starts at `index`.
fn is_directory(pieces: &Pieces<'_>, index: usize) -> bool {
    pieces.is_word(index, "DIRECTORY") && !pieces.is(index + 1, TokenKind::LeftParen)
}

/// The list of a MERGE table's `UNION [=] (table, ..)` that starts at `index`.
fn merged_tables(pieces: &Pieces<'_>, index: usize) -> Option<Range<usize>> {
    let open = index + 1 + usize::from(pieces.is(index + 1, TokenKind::Equal));
    let is_list = pieces.is_word(index, "UNION")
        && pieces.is(open, TokenKind::LeftParen)
        && !pieces.is_any_word(open + 1, &["SELECT", "WITH", "VALUES", "TABLE"]);
    is_list.then(|| open + 1..pieces.after_parenthesis(open) - 1)
}

/// Whether the ON DUPLICATE KEY UPDATE of an INSERT reads a column of the existing row.
pub(super) fn update_reads_columns(pieces: &Pieces<'_>, table: &Table) -> bool {
    let clause = (0..pieces.len()).find(|at| pieces.are_words(*at, &["ON", "DUPLICATE", "KEY"]));
    let assignments = clause.map(|at| pieces.split_commas(at + 4..pieces.len()));
    assignments.into_iter().flatten().any(|assignment| {
        let mut value = assignment.skip_while(|at| !pieces.is(*at, TokenKind::Equal));
        value.any(|at| {
            !pieces.is(at + 1, TokenKind::LeftParen)
                && pieces.identifier(at).is_some_and(|name| table.column(&name).is_some())
        })
    })
}
