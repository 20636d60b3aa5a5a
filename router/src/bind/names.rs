//! Helpers for looking up and comparing table and column names.

use super::{BoundStatement, TableInstance};
use crate::{
    lexer::TokenKind,
    parse::{Pieces, piece_of},
    table_refs,
};
use shardline_model::catalog::{Catalog, Table, UniqueKey};
use smallvec::SmallVec;
use sqlparser::ast::{Expr, Ident};
use std::sync::Arc;

/// Schemas that are local to each server.
const SYSTEM_SCHEMAS: &[&str] = &["information_schema", "performance_schema", "mysql", "sys"];

/// Compares two names case-insensitively.
pub(crate) fn same_name(one: &str, other: &str) -> bool {
    if one.is_ascii() && other.is_ascii() {
        return one.eq_ignore_ascii_case(other);
    }
    one.to_lowercase() == other.to_lowercase()
}

pub(crate) fn find_table(catalog: &Catalog, database: &str, name: &str) -> Option<Arc<Table>> {
    catalog.databases.get(database)?.tables.get(name).cloned()
}

/// Whether the server itself provides a table: a system table, or a series such as
/// `seq_1_to_10_step_3`, which MariaDB has in every database.
pub(crate) fn is_built_in(database: &str, table: &str) -> bool {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let lower = table.to_ascii_lowercase();
    let series = lower.strip_prefix("seq_").and_then(|rest| rest.split_once("_to_"));
    is_system_schema(database)
        || series.is_some_and(|(first, rest)| {
            let (last, step) = rest.split_once("_step_").unwrap_or((rest, "1"));
            number(first) && number(last) && number(step)
        })
}

/// Whether every server has this database.
pub fn is_system_schema(name: &str) -> bool {
    SYSTEM_SCHEMAS.iter().any(|schema| schema.eq_ignore_ascii_case(name))
}

/// Returns the parts of a column reference; None for anything else, such as a user variable.
pub(crate) fn column_parts<'e>(
    expr: &'e Expr,
    pieces: &Pieces<'_>,
) -> Option<SmallVec<&'e str, 3>> {
    let idents: &[Ident] = match expr {
        Expr::Identifier(ident) => std::slice::from_ref(ident),
        Expr::CompoundIdentifier(idents) => idents,
        _ => return None,
    };
    let is_name = |ident: &Ident| {
        let kind = piece_of(&ident.span).and_then(|piece| pieces.kind(piece));
        matches!(kind, Some(TokenKind::Word | TokenKind::QuotedIdentifier | TokenKind::Introducer))
    };
    idents.iter().all(is_name).then(|| idents.iter().map(|ident| ident.value.as_str()).collect())
}

/// Returns the index of a column; the name is matched case-insensitively.
pub(crate) fn column_index(table: &Table, name: &str) -> Option<usize> {
    table.columns.iter().position(|column| same_name(&column.name, name))
}

pub(crate) fn primary_key(table: &Table) -> Option<&UniqueKey> {
    table.unique_keys.first().filter(|key| key.name == "PRIMARY")
}

/// Whether every FOR SYSTEM_TIME clause applies to a base table.
pub(super) fn system_time_is_on_base_tables(pieces: &Pieces<'_>, facts: &BoundStatement) -> bool {
    let is_table = |one: &&TableInstance| {
        !one.is_hidden && one.table.as_ref().is_none_or(|table| !table.is_view())
    };
    let choices = || {
        facts
            .instances
            .iter()
            .filter(is_table)
            .map(|one| table_refs::table_selector(pieces, one.pieces.end))
    };
    let mut clauses =
        (0..pieces.len()).filter(|at| table_refs::has_system_time(pieces, *at..at + 1));
    clauses.all(|at| choices().any(|choice| choice.contains(&at)))
}
