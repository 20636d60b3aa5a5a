//! Column pruning: which columns a statement may need, and how to select their values so that
//! another server stores them unchanged.

use crate::{
    bind::same_name,
    lexer::TokenKind,
    parse::Pieces,
    plan::{ColumnCodec, FetchColumn, Refusal},
    planner::shape::QUANTIFIERS,
};
use shardline_model::{
    catalog::{Column, Table},
    sql::quote_identifier,
};
use std::collections::BTreeSet;

/// The columns that a statement may reference, judging by its tokens.
#[derive(Debug, Default)]
pub(crate) struct NeededColumns {
    /// Whether all columns are needed: the statement has `*`, NATURAL, or a non-ASCII name (servers
    /// treat some of those as equal).
    pub(crate) all: bool,
    /// Every identifier in the statement, in lowercase; any of them may be a column.
    pub(crate) names: BTreeSet<String>,
}

impl NeededColumns {
    pub(crate) fn of(pieces: &Pieces<'_>) -> Self {
        let star = |index: usize| {
            let Some(before) = index.checked_sub(1) else { return false };
            // `EXISTS (SELECT * ..` needs no columns.
            let unseen = index > 2 && pieces.is_word(index - 3, "EXISTS");
            pieces.text(index) == b"*"
                && !unseen
                && (pieces.is(before, TokenKind::Comma)
                    || pieces.is(before, TokenKind::Dot)
                    || pieces.is_word(before, "SELECT")
                    || pieces.is_any_word(before, QUANTIFIERS))
        };
        let foreign = |index: usize| {
            let name = matches!(
                pieces.kind(index),
                Some(TokenKind::Word | TokenKind::QuotedIdentifier | TokenKind::Introducer)
            );
            name && !pieces.text(index).is_ascii()
        };
        let all = (0..pieces.len()).any(|index| {
            star(index) || foreign(index) || pieces.is_any_word(index, &["NATURAL", "TABLE"])
        });
        let names = (0..pieces.len()).filter_map(|index| pieces.identifier(index));
        Self { all, names: names.map(|name| name.to_ascii_lowercase()).collect() }
    }

    /// The columns to fetch, and whether an INSERT may omit all the others.
    pub(super) fn columns(&self, table: &Table) -> Result<(Vec<FetchColumn>, bool), Refusal> {
        self.chosen(table, true)
    }

    /// Like `columns`, without unreferenced key columns; `None` if that omits nothing.
    pub(super) fn unkeyed(&self, table: &Table) -> Option<(Vec<FetchColumn>, bool)> {
        let (keyed, _) = self.chosen(table, true).ok()?;
        self.chosen(table, false).ok().filter(|(columns, _)| columns.len() < keyed.len())
    }

    fn chosen(&self, table: &Table, with_keys: bool) -> Result<(Vec<FetchColumn>, bool), Refusal> {
        let named = |column: &&Column| {
            !column.name.is_ascii() || self.names.contains(&column.name.to_ascii_lowercase())
        };
        let keyed = |column: &Column| {
            let mut names = table.unique_keys.iter().flat_map(|key| &key.columns);
            names.any(|name| same_name(name, &column.name))
        };
        // An unnamed key part is an expression over unknown columns.
        let unknown =
            table.unique_keys.iter().flat_map(|key| &key.columns).any(|name| name.is_empty());
        let generated = table.columns.iter().filter(|column| column.generated);
        let all =
            self.all || unknown || generated.clone().any(|column| named(&column) || keyed(column));
        let stored = || table.columns.iter().filter(|column| !column.generated);
        let mut chosen: Vec<&Column> = stored()
            .filter(|column| {
                all || named(column) || needs_value(column) || (with_keys && keyed(column))
            })
            .collect();
        if chosen.is_empty() {
            chosen.extend(stored().next());
        }
        let auto = table.auto_increment.and_then(|index| table.columns.get(index));
        let may_lack = |column: &Column| {
            column.nullable
                || column.default.is_some()
                || auto.is_some_and(|auto| auto.name == column.name)
        };
        let left = |column: &&Column| !chosen.iter().any(|one| one.name == column.name);
        let complete = stored().filter(left).all(may_lack);
        if all {
            // A copy could compute other values than are stored, or fail to.
            chosen.extend(table.generated_columns().map(|(column, _)| column));
        }
        let columns = chosen.into_iter().map(|column| fetch_column(table, column));
        Ok((columns.collect::<Result<_, Refusal>>()?, complete))
    }
}

pub(crate) fn fetch_column(table: &Table, column: &Column) -> Result<FetchColumn, Refusal> {
    // A string of an unknown character set is fetched and written as bytes, as one of latin1 is.
    let collation = column.collation.as_deref().unwrap_or("latin1");
    let codec = ColumnCodec::of_type(&column.column_type, collation).ok_or_else(|| {
        Refusal::not_supported(
            format!(
                "column '{}' of '{}' has type {}, which cannot be copied between servers",
                column.name, table.name, column.column_type
            ),
            "omit the column, or add a shard key value to the WHERE clause",
        )
    })?;
    Ok(FetchColumn { name: column.name.clone(), codec })
}

/// All non-generated columns of a table.
pub(crate) fn all(table: &Table) -> Result<Vec<FetchColumn>, Refusal> {
    let stored = table.columns.iter().filter(|column| !column.generated);
    stored.map(|column| fetch_column(table, column)).collect()
}

pub(super) fn kind(column: &Column) -> &str {
    column.type_name()
}

/// Whether no SQL mode gives the column an implicit default: there is no empty geometry.
fn needs_value(column: &Column) -> bool {
    !column.nullable
        && ["geom", "point", "linestring", "polygon"].iter().any(|part| kind(column).contains(part))
}

pub(super) fn select(column: &FetchColumn, sql: &mut Vec<u8>) {
    sql.extend_from_slice(read(column, "").as_bytes());
}

/// The expression that selects a column's value, with `prefix` as the table qualifier.
pub(crate) fn read(column: &FetchColumn, prefix: &str) -> String {
    column.codec.fetch(&format!("{prefix}{}", quote_identifier(&column.name)))
}
