//! `MATCH (..) AGAINST (..)`: its parts, and WITH QUERY EXPANSION over shards. InnoDB searches once more for all words of
//! the rows that it has found; each shard would know only its own.

use crate::{
    lexer::{SqlMode, TokenKind},
    naming,
    parse::Pieces,
    places,
    plan::{Refusal, Rewrite},
    planner::{Context, functions, untold},
    splice::{Splicer, utf8_literal},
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

/// One search.
pub(crate) struct Match {
    start: usize,
    names: Vec<String>,
    /// What its table is called, where it says that.
    pub(crate) qualifier: Option<String>,
    /// What is in the parentheses behind AGAINST.
    pub(crate) against: Range<usize>,
}

impl Match {
    /// The one whose word MATCH is at this piece.
    pub(crate) fn at(pieces: &Pieces<'_>, start: usize) -> Option<Self> {
        let is_against =
            |at: &usize| pieces.is_word(*at, "AGAINST") && pieces.is(at + 1, TokenKind::LeftParen);
        let word = (start + 2..start + COLUMN_PIECES_MAX).find(is_against)?;
        let end = pieces.behind_parenthesis(word + 1).min(pieces.len());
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

    /// Those that are searched, as a list.
    pub(crate) fn columns(&self) -> String {
        self.names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(",")
    }

    /// Whether a table has them.
    pub(crate) fn fits(&self, table: &Table) -> bool {
        self.names.iter().all(|name| table.column(name).is_some())
    }

    /// The name of the nearest table that it may mean; None where no query names one.
    pub(crate) fn table(&self, pieces: &Pieces<'_>, fits: impl Fn(&str) -> bool) -> Option<String> {
        let meant = places::tables(pieces).into_iter().filter_map(|name| {
            let table = pieces.identifier(name.end - 1)?;
            let alias = places::alias(pieces, places::choice(pieces, name.end).end);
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

/// How many queries and parentheses begin or end between two pieces, and not both.
fn distance(pieces: &Pieces<'_>, between: Range<usize>) -> (usize, usize) {
    let (mut at, mut queries, mut parentheses) = (between.start, 0, 0);
    while at < between.end {
        if pieces.is(at, TokenKind::LeftParen) && pieces.behind_parenthesis(at) <= between.end {
            at = pieces.behind_parenthesis(at);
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

/// The first search WITH QUERY EXPANSION in a sharded table.
fn expanding(context: &Context<'_>) -> Option<(Match, Arc<Table>)> {
    let pieces = context.pieces;
    if !functions::are_any(pieces) || context.catalog.shards.len() == 1 {
        return None;
    }
    (0..pieces.len()).filter(|at| pieces.is_word(*at, "MATCH")).find_map(|start| {
        let call = Match::at(pieces, start).filter(|call| {
            pieces.are_words(call.against.end - 3, &["WITH", "QUERY", "EXPANSION"])
        })?;
        let mut tables = untold::tables(context);
        tables.retain(|table| call.fits(table));
        let meant = call.table(pieces, |name| tables.iter().any(|table| table.name == name));
        let table = tables
            .into_iter()
            .find(|table| meant.as_ref().is_none_or(|name| *name == table.name))?;
        table.sharding().is_some().then_some((call, table))
    })
}

/// Refuses to plan a statement that has one.
pub(crate) fn check(context: &Context<'_>) -> Result<(), Refusal> {
    expanding(context).map_or(Ok(()), |_| {
        Err(Refusal::unless(
            Rewrite::ExpandSearch,
            "WITH QUERY EXPANSION would search each shard for other words",
            "search twice",
        ))
    })
}

/// The two steps of such a search.
#[derive(Debug)]
pub struct Expansion<'a> {
    /// What selects the texts that are found without expansion.
    pub query: Vec<u8>,
    sql: &'a [u8],
    mode: SqlMode,
    /// Bytes of the parenthesis behind AGAINST, and of the words that say how to search.
    open: Range<usize>,
    modifier: Range<usize>,
}

impl<'a> Expansion<'a> {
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
        let sought =
            Splicer { pieces: &pieces, edits: Vec::new().into(), params }.text(start..modifier);
        let (columns, database, name) =
            (call.columns(), quote_identifier(&table.database), quote_identifier(&table.name));
        let head =
            format!("SELECT {columns} FROM {database}.{name} WHERE MATCH ({columns}) AGAINST (");
        Some(Self {
            query: [head.as_bytes(), &sought, b")"].concat(),
            sql,
            mode: view.sql_mode,
            open: pieces.start_of(start - 1)..pieces.end_of(start),
            modifier: pieces.start_of(modifier)..pieces.end_of(end),
        })
    }

    /// The statement that searches for the words of these texts too, which are UTF-8. Its parameters are the same.
    pub fn expanded<'t>(&self, texts: impl Iterator<Item = &'t [u8]>) -> Vec<u8> {
        let parts = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric() && *byte != b'_';
        let words: BTreeSet<_> = texts.flat_map(|text| text.split(parts)).collect();
        let words = utf8_literal(
            words.into_iter().flat_map(|word| b" ".iter().chain(word)).copied().collect::<Vec<_>>(),
        );
        let more = format!("USING utf8mb4), {words})").into_bytes();
        naming::replaced(
            self.sql,
            self.mode,
            vec![(self.open.clone(), b"(CONCAT(CONVERT(".to_vec()), (self.modifier.clone(), more)],
        )
    }
}
