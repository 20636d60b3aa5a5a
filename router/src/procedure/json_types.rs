//! Makes a query also return the types inside its MySQL JSON values, which their text does not show.

use crate::{
    lexer::{SqlMode, TokenKind},
    naming,
    parse::{self, Pieces},
    planner::{scatter::has_aggregate, shape},
    splice::{Edit, Splicer},
    write_statement::has_side_effects,
};
use shardline_model::sql::json_types;

/// Appends an item for each of `columns`: a position in the result, and the qualified name of the
/// table column that it shows, if any. `None` if the query cannot be extended, or may not run twice.
pub fn with_json_types(
    sql: &[u8],
    mode: SqlMode,
    columns: &[(usize, Option<String>)],
) -> Option<Vec<u8>> {
    let pieces = Pieces::of(sql, mode).ok().filter(|it| !has_side_effects(it))?;
    let shape = shape::of(&pieces).filter(|it| !it.distinct)?;
    let nameless = naming::unaliased_items(&pieces, Some(&parse::parse(&pieces).ok()?.statement));
    let numbered = shape.items.iter().take_while(|it| !pieces.is(it.end - 1, TokenKind::Star));

    let mut text = Vec::new();
    for (at, name) in columns {
        let types = match (numbered.clone().nth(*at), name) {
            (Some(item), _) => {
                let is_column = matches!(item.len(), 1 | 3 | 5)
                    && item.clone().skip(1).step_by(2).all(|at| pieces.is(at, TokenKind::Dot));
                let alias = if is_column || nameless.contains(item) {
                    0
                } else {
                    1 + usize::from(pieces.is_word(item.end - 2, "AS"))
                };
                let value = str::from_utf8(
                    &sql[pieces.start_of(item.start)..pieces.end_of(item.end - alias)],
                )
                .ok()?;
                let is_nested = has_aggregate(&pieces, item.clone())
                    || item.clone().any(|at| pieces.is_word(at, "SELECT"));
                if is_nested { of_expression(value) } else { json_types(value) }
            }
            (None, name) => json_types(name.as_deref()?),
        };
        text.extend(format!(",{types} AS json_types_{at} ").into_bytes());
    }
    let edits = vec![Edit { pieces: shape.list_end..shape.list_end, text }];
    Some(Splicer { pieces: &pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}

/// Like [`with_json_types`], for a query of any form that has `width` columns. Its rows may return
/// in another order.
pub fn derived_with_json_types(
    sql: &[u8],
    mode: SqlMode,
    width: usize,
    columns: &[(usize, Option<String>)],
) -> Option<Vec<u8>> {
    let pieces = Pieces::of(sql, mode).ok().filter(|it| !has_side_effects(it))?;
    let name = |at: usize| format!("`value {at}`");
    let names = Vec::from_iter((0..width).map(name)).join(",");
    let types = Vec::from_iter(columns.iter().map(|(at, _)| json_types(&name(*at)))).join(",");
    let query =
        Splicer { pieces: &pieces, edits: Vec::new().into(), params: None }.text(0..pieces.len());
    let head = format!("WITH `json rows` ({names}) AS (");
    let tail = format!("\n) SELECT {names},{types} FROM `json rows`");
    Some([head.as_bytes(), &query, tail.as_bytes()].concat())
}

/// The argument of JSON_TABLE may have no subquery or aggregate.
fn of_expression(value: &str) -> String {
    format!(
        "(SELECT {} FROM (SELECT {value} AS `json value`) AS `json row`)",
        json_types("`json value`")
    )
}
