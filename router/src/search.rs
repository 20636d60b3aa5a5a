//! Parses `MATCH (..) AGAINST (..)` and implements cross-shard WITH QUERY EXPANSION. InnoDB repeats
//! the search with all words of the matched rows, and a shard would see only its own matches.

use crate::{
    lexer::{SqlMode, TokenKind},
    naming,
    parse::Pieces,
    plan::{Refusal, Rewrite},
    planner::{Context, functions, unparsed},
    splice::{Splicer, utf8_literal},
    table_refs,
    view::SessionView,
};
use shardline_model::{
    catalog::{Catalog, Table},
    key::Literal,
    sql::quote_identifier,
};
use std::{collections::BTreeSet, ops::Range, sync::Arc};

/// The longest column list: a FULLTEXT key has at most 32 columns, each at most `d . t . c ,`.
const COLUMN_PIECES_MAX: usize = 4 + 32 * 6;

/// One MATCH .. AGAINST expression.
pub(crate) struct FullTextMatch {
    start: usize,
    names: Vec<String>,
    /// The table qualifier of its columns, if any.
    pub(crate) qualifier: Option<String>,
    /// The pieces inside the parentheses after AGAINST.
    pub(crate) against: Range<usize>,
}

impl FullTextMatch {
    /// Parses the expression whose MATCH keyword is at piece `start`.
    pub(crate) fn at(pieces: &Pieces<'_>, start: usize) -> Option<Self> {
        let is_against =
            |at: &usize| pieces.is_word(*at, "AGAINST") && pieces.is(at + 1, TokenKind::LeftParen);
        let word = (start + 2..start + COLUMN_PIECES_MAX).find(is_against)?;
        let end = pieces.after_parenthesis(word + 1).min(pieces.len());
        let parentheses = usize::from(pieces.is(start + 1, TokenKind::LeftParen));
        let list = pieces.split_commas(start + 1 + parentheses..word - parentheses);
        let names: Vec<_> =
            list.iter().map(|one| pieces.identifier(one.end - 1)).collect::<Option<_>>()?;
        let qualified = list.iter().filter(|one| one.len() > 2);
        let mut qualifiers = qualified.filter_map(|one| pieces.identifier(one.end - 3));
        let qualifier = qualifiers.next();
        if qualifiers.any(|other| Some(other) != qualifier) {
            return None;
        }

        let (names, qualifier) =
            (names.into_iter().map(String::from).collect(), qualifier.map(String::from));
        Some(Self { start, names, qualifier, against: word + 2..(end - 1).max(word + 2) })
    }

    /// Returns the searched columns as a quoted, comma-separated list.
    pub(crate) fn columns(&self) -> String {
        self.names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(",")
    }

    /// Whether `table` has all the searched columns.
    pub(crate) fn fits(&self, table: &Table) -> bool {
        self.names.iter().all(|name| table.column(name).is_some())
    }

    /// Returns the nearest table that the search may refer to; None if no query names one.
    pub(crate) fn table(&self, pieces: &Pieces<'_>, fits: impl Fn(&str) -> bool) -> Option<String> {
        let meant = table_refs::tables(pieces).into_iter().filter_map(|name| {
            let table = pieces.identifier(name.end - 1)?;
            let alias = table_refs::alias(pieces, table_refs::table_selector(pieces, name.end).end);
            let called = pieces.identifier(alias.unwrap_or(name.end - 1))?;
            let fits = self.qualifier.as_ref().is_none_or(|qualifier| *qualifier == called)
                && fits(&table);
            fits.then_some((
                distance(pieces, self.start.min(name.start)..self.start.max(name.start)),
                table,
            ))
        });
        meant.min().map(|(_, table)| table.into_owned())
    }
}

/// Counts the SELECTs and parentheses between two pieces, skipping balanced groups.
fn distance(pieces: &Pieces<'_>, between: Range<usize>) -> (usize, usize) {
    let (mut at, mut queries, mut parentheses) = (between.start, 0, 0);
    while at < between.end {
        if pieces.is(at, TokenKind::LeftParen) && pieces.after_parenthesis(at) <= between.end {
            at = pieces.after_parenthesis(at);
            continue;
        }
        queries += usize::from(pieces.is_word(at, "SELECT"));
        parentheses += usize::from(matches!(
            pieces.kind(at),
            Some(TokenKind::LeftParen | TokenKind::RightParen)
        ));
        at += 1;
    }
    (queries, parentheses)
}

/// Finds the first WITH QUERY EXPANSION search on a sharded table.
fn expanding(context: &Context<'_>) -> Option<(FullTextMatch, Arc<Table>)> {
    let pieces = context.pieces;
    if !functions::has_special_words(pieces) || context.catalog.shards.len() == 1 {
        return None;
    }
    (0..pieces.len()).filter(|at| pieces.is_word(*at, "MATCH")).find_map(|start| {
        let call = FullTextMatch::at(pieces, start).filter(|call| {
            pieces.are_words(call.against.end - 3, &["WITH", "QUERY", "EXPANSION"])
        })?;
        let mut tables = unparsed::tables(context);
        tables.retain(|table| call.fits(table));
        let meant = call.table(pieces, |name| tables.iter().any(|table| table.name == name));
        let table = tables
            .into_iter()
            .find(|table| meant.as_ref().is_none_or(|name| *name == table.name))?;
        table.sharding().is_some().then_some((call, table))
    })
}

/// Requests a rewrite if the statement needs query expansion first.
pub(crate) fn check(context: &Context<'_>) -> Result<(), Refusal> {
    expanding(context).map_or(Ok(()), |_| {
        Err(Refusal::unless(
            Rewrite::ExpandSearch,
            "WITH QUERY EXPANSION would expand the search differently on each shard",
            "run the two searches separately",
        ))
    })
}

/// The two steps of a cross-shard search WITH QUERY EXPANSION.
#[derive(Debug)]
pub struct QueryExpansion<'a> {
    /// The first step: a query for the texts that match without expansion.
    pub query: Vec<u8>,
    sql: &'a [u8],
    mode: SqlMode,
    /// Byte ranges of the parenthesis after AGAINST and of the search modifier.
    open: Range<usize>,
    modifier: Range<usize>,
}

impl<'a> QueryExpansion<'a> {
    /// That of a statement which was refused with [`Rewrite::ExpandSearch`], with these parameters.
    pub fn of(
        sql: &'a [u8],
        params: Option<&[Literal<'_>]>,
        view: &SessionView<'_>,
        catalog: &Catalog,
    ) -> Option<Self> {
        let pieces = Pieces::of(sql, view.sql_mode).ok()?;
        let (call, table) = expanding(&Context { pieces: &pieces, view, catalog })?;
        let Range { start, end } = call.against;
        let modifier =
            (start..end).find(|at| pieces.are_words(*at, &["IN", "NATURAL"])).unwrap_or(end - 3);
        let keyed_columns =
            Splicer { pieces: &pieces, edits: Vec::new().into(), params }.text(start..modifier);
        let (columns, database, name) =
            (call.columns(), quote_identifier(&table.database), quote_identifier(&table.name));
        let head =
            format!("SELECT {columns} FROM {database}.{name} WHERE MATCH ({columns}) AGAINST (");
        Some(Self {
            query: [head.as_bytes(), &keyed_columns, b")"].concat(),
            sql,
            mode: view.sql_mode,
            open: pieces.start_of(start - 1)..pieces.end_of(start),
            modifier: pieces.start_of(modifier)..pieces.end_of(end),
        })
    }

    /// Rewrites the statement to also search for the words in the UTF-8 `texts`. Keeps parameters.
    pub fn rewrite_with_words<'t>(&self, texts: impl Iterator<Item = &'t [u8]>) -> Vec<u8> {
        let parts = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric() && *byte != b'_';
        let words: BTreeSet<_> = texts.flat_map(|text| text.split(parts)).collect();
        let words = utf8_literal(
            words.into_iter().flat_map(|word| b" ".iter().chain(word)).copied().collect::<Vec<_>>(),
        );
        let more = format!("USING utf8mb4), {words})").into_bytes();
        naming::replace_keeping_names(
            self.sql,
            self.mode,
            vec![(self.open.clone(), b"(CONCAT(CONVERT(".to_vec()), (self.modifier.clone(), more)],
        )
    }
}
