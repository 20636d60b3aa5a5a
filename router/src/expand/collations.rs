//! A view's strings have the collation of the session that created it, whichever session reads it.

use super::{InlineContext, reached_views};
use crate::{
    coercible::{self, charset_of},
    lexer::SqlMode,
    parse::Pieces,
};
use shardline_model::{
    catalog::{Catalog, Table},
    id::TableId,
};
use std::collections::BTreeMap;

/// The values of `collation_connection`. The catalog does not have those of views.
#[derive(Clone, Debug, Default)]
pub struct ViewCollations {
    /// That of the reading session.
    pub connection: String,
    /// That of each view. The strings of other views get the reading session's.
    pub views: BTreeMap<TableId, String>,
}

/// Returns the views with strings that a statement may read, also through other views.
pub fn views_with_strings<'c>(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &'c Catalog,
) -> Vec<&'c Table> {
    let mut views = reached_views(sql, mode, database, catalog);
    views.retain(|it| it.view.as_ref().is_some_and(|select| select.contains('\'')));
    views
}

/// Writes the strings of a view's SELECT in the view's collation, where it matters.
pub(super) fn with_own_collation(
    select: Vec<u8>,
    view: &Table,
    reading: &InlineContext<'_>,
) -> Vec<u8> {
    let ViewCollations { connection, views } = reading.collations;
    // The strings are all plain, and the reading session gives them the right collation.
    let is_same = |own: &&String| *own == connection && !select.windows(2).any(|it| it == b"x'");
    let Some(collation) = views.get(&view.id).filter(|it| !is_same(it)) else { return select };
    let Ok(pieces) = Pieces::of(&select, SqlMode::default()) else { return select };
    // Where the view has no introducer, a stored definition may have that of its connection.
    let own = format!("_{} ", charset_of(collation).replace("utf8mb3", "utf8mb4"));
    let edit = |at: usize| {
        let range = pieces.start_of(at)..pieces.end_of(at + 1);
        let literal = &select[range.clone()];
        let is_plain = !literal.starts_with(b"_") || is_escaped_ascii(literal);
        (is_plain || literal.starts_with(own.as_bytes())).then_some(())?;
        let text = coercible::with_collation(literal, collation, connection, reading.mode)?;
        Some((range, text))
    };
    let strings = coercible::uncoerced(&pieces, None, reading.catalog);
    shardline_syntax::ddl::splice(&select, Vec::from_iter(strings.into_iter().filter_map(edit)))
}

/// Whether it is the stored form of an ASCII string that has escapes, but no introducer. Definitions of
/// earlier releases have that form for other strings with an introducer too.
fn is_escaped_ascii(literal: &[u8]) -> bool {
    let digits = literal.strip_prefix(b"_utf8mb4 x'").and_then(|it| it.strip_suffix(b"'"));
    digits.is_some_and(|it| it.iter().step_by(2).all(|high| *high < b'8'))
}
