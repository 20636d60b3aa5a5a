//! Makes a query also return what the text of its values does not show.

use crate::{
    lexer::{SqlMode, TokenKind},
    naming,
    parse::{self, Pieces},
    plan::ExactMatch,
    planner::{scatter::has_aggregate, shape},
    splice::{Edit, Splicer},
    write_statement::has_side_effects,
};
use shardline_model::sql::json_types;

/// What a value's text does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// The types inside a document of MySQL's JSON.
    JsonTypes,
    /// The Unix time of a `TIMESTAMP` whose local time may occur twice.
    UnixTime,
    /// That an `ENUM` has its error value, and not the member `''`.
    EnumError,
    /// That a `FLOAT` is a negative zero, which MariaDB sends as zero in both protocols.
    NegativeZero,
}

impl Detail {
    /// Whether values that differ only in it are distinct.
    pub fn affects_equality(self) -> bool {
        matches!(self, Self::UnixTime | Self::EnumError)
    }

    /// Returns the select item for an expression's detail. It is NULL if the text says all.
    pub fn select(self, value: &str) -> String {
        match self {
            Self::JsonTypes => json_types(value),
            Self::UnixTime => ExactMatch::select_instant(value),
            Self::EnumError => format!("NULLIF({value} + 0 = 0, 0)"),
            Self::NegativeZero => format!("NULLIF({value} = 0 AND ATAN2({value}, -1) < 0, 0)"),
        }
    }
}

/// A result column whose detail is wanted.
#[derive(Clone, Debug)]
pub struct DetailedColumn {
    /// Its position in the result.
    pub at: usize,
    /// The qualified name of the table column that it shows, if any.
    pub name: Option<String>,
    /// What is wanted.
    pub detail: Detail,
}

/// Whether a query assigns a variable, takes a named lock or advances a sequence.
pub fn has_builtin_side_effects(sql: &[u8], mode: SqlMode) -> bool {
    Pieces::of(sql, mode).is_ok_and(|it| has_side_effects(&it))
}

/// Appends an item for each of `columns`. `None` if the query cannot be extended.
pub fn with_details(sql: &[u8], mode: SqlMode, columns: &[DetailedColumn]) -> Option<Vec<u8>> {
    let pieces = Pieces::of(sql, mode).ok()?;
    let keeps_distinct_rows = columns.iter().all(|it| it.detail.affects_equality());
    let shape = shape::of(&pieces).filter(|it| !it.distinct || keeps_distinct_rows)?;
    let nameless = naming::unaliased_items(&pieces, Some(&parse::parse(&pieces).ok()?.statement));
    let numbered = shape.items.iter().take_while(|it| !pieces.is(it.end - 1, TokenKind::Star));

    let mut text = Vec::new();
    for DetailedColumn { at, name, detail } in columns {
        let selected = match (numbered.clone().nth(*at), name) {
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
                if is_nested && *detail == Detail::JsonTypes {
                    of_expression(value)
                } else {
                    detail.select(value)
                }
            }
            (None, name) => detail.select(name.as_deref()?),
        };
        text.extend(format!(",{selected} AS `detail {at}` ").into_bytes());
    }
    let edits = vec![Edit { pieces: shape.list_end..shape.list_end, text }];
    Some(Splicer { pieces: &pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}

/// Like [`with_details`], for a query of any form that has `width` columns. Its rows may return
/// in another order.
pub fn derived_with_details(
    sql: &[u8],
    mode: SqlMode,
    width: usize,
    columns: &[DetailedColumn],
) -> Option<Vec<u8>> {
    let pieces = Pieces::of(sql, mode).ok()?;
    let name = |at: usize| format!("`value {at}`");
    let names = Vec::from_iter((0..width).map(name)).join(",");
    let details = Vec::from_iter(columns.iter().map(|it| it.detail.select(&name(it.at)))).join(",");
    let query =
        Splicer { pieces: &pieces, edits: Vec::new().into(), params: None }.text(0..pieces.len());
    let head = format!("WITH `own rows` ({names}) AS (");
    let tail = format!("\n) SELECT {names},{details} FROM `own rows`");
    Some([head.as_bytes(), &query, tail.as_bytes()].concat())
}

/// The argument of JSON_TABLE may have no subquery or aggregate.
fn of_expression(value: &str) -> String {
    format!(
        "(SELECT {} FROM (SELECT {value} AS `json value`) AS `json row`)",
        json_types("`json value`")
    )
}
