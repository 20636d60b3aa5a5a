//! Finds the view references in a statement, skipping CTEs that share a view's name.

use crate::{
    bind::find_table,
    lexer::TokenKind,
    parse::{Pieces, piece_of},
    table_refs,
    walk::Walk,
};
use shardline_model::catalog::{Catalog, Table};
use sqlparser::ast::{ObjectName, Query, Statement, TableFactor, Visitor};
use std::{
    collections::VecDeque,
    ops::{ControlFlow, Range},
    sync::Arc,
};

/// A view in FROM.
#[derive(Clone, Debug)]
pub(crate) struct ViewReference {
    /// The pieces of the view name.
    pub(crate) name: Range<usize>,
    /// The piece of its alias.
    pub(crate) alias: Option<usize>,
    pub(crate) view: Arc<Table>,
}

/// Returns all view references of a statement, in source order.
pub(crate) fn references(
    statement: &Statement,
    pieces: &Pieces<'_>,
    database: Option<&str>,
    catalog: &Catalog,
) -> Vec<ViewReference> {
    let mut finder =
        ViewFinder { pieces, database, catalog, queries: Vec::new(), found: Vec::new() };
    // This visitor never breaks.
    let _ = statement.walk(&mut finder);
    finder.found.sort_by_key(|reference| reference.name.start);
    finder.found
}

/// The pieces of a table's name.
pub(super) fn name_pieces(name: &ObjectName) -> Option<Range<usize>> {
    let piece = |part: &sqlparser::ast::ObjectNamePart| piece_of(&part.as_ident()?.span);
    Some(piece(name.0.first()?)?..piece(name.0.last()?)? + 1)
}

/// Resolves a name to a view, ignoring CTEs.
pub(super) fn view_named(
    name: &ObjectName,
    database: Option<&str>,
    catalog: &Catalog,
) -> Option<Arc<Table>> {
    let parts: Option<Vec<&str>> =
        name.0.iter().map(|part| Some(part.as_ident()?.value.as_str())).collect();
    let (database, table) = match parts?.as_slice() {
        [table] => (database?, *table),
        [database, table] => (*database, *table),
        _ => return None,
    };
    find_table(catalog, database, table).filter(|table| table.is_view())
}

struct ViewFinder<'a> {
    pieces: &'a Pieces<'a>,
    database: Option<&'a str>,
    catalog: &'a Catalog,
    /// The CTE names of each enclosing query, innermost last.
    queries: Vec<CteNames>,
    found: Vec<ViewReference>,
}

/// The lowercase CTE names of one query. Each CTE sees earlier ones, or all with RECURSIVE.
#[derive(Default)]
struct CteNames {
    seen: Vec<String>,
    /// CTEs not yet visited; their bodies are the next nested queries.
    coming: VecDeque<String>,
}

impl ViewFinder<'_> {
    fn table(&mut self, name: &ObjectName, alias: Option<usize>) -> Option<()> {
        if let [table] = name.0.as_slice() {
            let own = table.as_ident()?.value.to_lowercase();
            if self.queries.iter().any(|names| names.seen.contains(&own)) {
                return None;
            }
        }
        let view = view_named(name, self.database, self.catalog)?;
        let name = name_pieces(name).filter(|place| place.end <= self.pieces.len())?;
        self.found.push(ViewReference { name, alias, view });
        Some(())
    }
}

impl Visitor for ViewFinder<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let mut names = CteNames::default();
        if let Some(with) = &query.with {
            let own = with.cte_tables.iter().map(|cte| cte.alias.name.value.to_lowercase());
            match with.recursive {
                true => names.seen = own.collect(),
                false => names.coming = own.collect(),
            }
        }
        self.queries.push(names);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.queries.pop();
        if let Some(around) = self.queries.last_mut() {
            around.seen.extend(around.coming.pop_front());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, alias, args: None, .. } = factor {
            let alias = alias.as_ref().and_then(|alias| piece_of(&alias.name.span));
            self.table(name, alias);
        }
        ControlFlow::Continue(())
    }
}

/// Finds the view references of an unparsed query from its tokens; None if they are ambiguous.
pub(crate) fn references_by_words(
    pieces: &Pieces<'_>,
    database: Option<&str>,
    catalog: &Catalog,
) -> Option<Vec<ViewReference>> {
    let common_tables = table_refs::names_where(pieces, |at| {
        pieces.is(at + 1 + usize::from(pieces.is_word(at + 1, "AS")), TokenKind::LeftParen)
    });
    let mut found = Vec::new();
    for name in table_refs::tables(pieces) {
        let named = table_refs::named(pieces, &name, database);
        let table = named.and_then(|(database, name)| find_table(catalog, &database, &name));
        let Some(view) = table.filter(|table| table.is_view()) else { continue };
        if pieces.is_word(name.end, "PARTITION")
            || pieces.is_word(name.start - 1, "TABLE")
            || common_tables.contains(&view.name.to_lowercase())
        {
            return None;
        }
        found.push(ViewReference {
            alias: table_refs::alias(pieces, table_refs::table_selector(pieces, name.end).end),
            name,
            view,
        });
    }
    Some(found)
}
