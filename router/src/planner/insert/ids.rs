//! AUTO_INCREMENT for INSERT: assigns ids, splices them into the SQL, and picks the insert id.

use super::{
    ColumnSource, InsertForm, Layout, Row,
    bind::refused,
    bindable_value, listed_columns,
    syntax::{self, ValueSource},
};
use crate::{
    parse::Pieces,
    plan::{InsertId, Refusal},
    route::Values,
    splice::Edit,
    template::{BindError, BindInput},
};
use shardline_model::{
    catalog::{Column, Table, TableKind},
    key::Literal,
    sql::quote_identifier,
};
use smallvec::SmallVec;
use sqlparser::ast::{self, Expr, SelectItem, SetExpr, Statement};

/// The value of a row's AUTO_INCREMENT column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowId {
    /// Generated from the cluster's sequence.
    Generated(u64),
    /// Specified by the statement.
    Explicit(i128),
}

impl RowId {
    fn explicit(&self) -> Option<u64> {
        match self {
            RowId::Explicit(id) => u64::try_from(*id).ok(),
            RowId::Generated(_) => None,
        }
    }
}

/// The ids of a statement's rows; a single id is stored inline.
pub(crate) type RowIds = SmallVec<RowId, 1>;

/// The id of every row; empty when the table has no AUTO_INCREMENT column.
pub(crate) fn row_ids(
    form: &InsertForm,
    input: &BindInput<'_>,
    values: &Values<'_>,
) -> Result<RowIds, BindError> {
    let Some(auto) = &form.auto else { return Ok(RowIds::new()) };
    let mut ids = RowIds::with_capacity(form.rows.len());
    let mut generated = 0u64;
    for row in &form.rows {
        let id = match explicit_id(form, row, auto, values)? {
            Some(value) => RowId::Explicit(value),
            None => {
                generated += 1;
                RowId::Generated(generated - 1)
            }
        };
        ids.push(id);
    }
    if form.ids_only_generated && ids.iter().any(|id| matches!(id, RowId::Explicit(_))) {
        let column = &form.table.columns[auto.column].name;
        let reason = format!("explicit values of '{column}' must be checked on all shards");
        let refusal = Refusal::not_supported(reason, "omit the column");
        return Err(BindError::Refused(refusal.unless_in_steps()));
    }
    if generated == 0 {
        return Ok(ids);
    }
    let above = ids.iter().filter_map(RowId::explicit).max().unwrap_or(0);
    let (step, offset) = input.session.id_series.unwrap_or((1, 1));
    let needed = BindError::NeedsIds { table: form.table.id, count: generated * step, above };
    let range = input.ids.clone().ok_or_else(|| needed.clone())?;
    if range.end.saturating_sub(range.start) < generated * step {
        return Err(needed);
    }
    // Servers ignore an offset above the increment.
    let offset = if offset > step { 1 } else { offset } % step;
    let first = range.start + (offset + step - range.start % step) % step;
    check_room(&form.table.columns[auto.column], first + (generated - 1) * step)?;
    for id in &mut ids {
        if let RowId::Generated(number) = id {
            *number = first + *number * step;
        }
    }
    Ok(ids)
}

/// Refuses an id too large for the column; non-strict shards would each store the maximum.
fn check_room(column: &Column, id: u64) -> Result<(), BindError> {
    let widths = [("int", 31), ("mediumint", 23), ("smallint", 15), ("tinyint", 7)];
    let bits = widths
        .iter()
        .find(|(name, _)| column.column_type.starts_with(name))
        .map_or(63, |(_, bits)| *bits);
    if id >> bits == 0 || (id >> bits == 1 && column.column_type.contains("unsigned")) {
        return Ok(());
    }
    Err(BindError::Refused(Refusal::new(
        167,
        format!("Out of range value for column '{}' at row 1", column.name),
        "the AUTO_INCREMENT values are exhausted; change the column to a wider type",
    )))
}

/// The id that a row specifies; `None` if it must be generated.
fn explicit_id(
    form: &InsertForm,
    row: &Row,
    auto: &ColumnSource,
    values: &Values<'_>,
) -> Result<Option<i128>, BindError> {
    let column = &form.table.columns[auto.column].name;
    let Some(position) = auto.position else { return Ok(None) };
    let value = match row.values.get(position).map(|(_, source)| source) {
        None | Some(ValueSource::Default) => return Ok(None),
        Some(source) => bindable_value(source).and_then(|value| values.get(value)),
    };
    let number = match value {
        Some(Literal::Null) => return Ok(None),
        Some(Literal::Integer(number)) => number,
        Some(Literal::Text(text)) if text.parse::<i128>().is_ok() => text.parse().unwrap_or(0),
        _ => {
            return refused(
                format!("the value of AUTO_INCREMENT column '{column}' is not an integer literal"),
                "use an integer literal, NULL or DEFAULT",
            );
        }
    };
    Ok((number != 0 || values.mode.no_auto_value_on_zero).then_some(number))
}

pub(super) fn insert_id(form: &InsertForm, ids: &[RowId]) -> InsertId {
    if let TableKind::Single { .. } = form.table.kind {
        return InsertId::FromServer;
    }
    let mut generated = ids.iter().filter_map(|id| match id {
        RowId::Generated(id) => Some(*id),
        RowId::Explicit(_) => None,
    });
    if let Some(first) = generated.next() {
        let count = generated.next_back().unwrap_or(first) - first + 1;
        return match form.may_keep_rows {
            true => InsertId::Offered { first, count, is_set: form.sets_id },
            false => InsertId::Generated(first),
        };
    }
    match ids.last() {
        Some(RowId::Explicit(last)) => {
            let high = ids.iter().filter_map(RowId::explicit).max().unwrap_or(0);
            // A server reports a negative id as the same 64 bits, unsigned.
            InsertId::Explicit {
                shown: *last as u64,
                high,
                table: form.table.id,
                is_set: form.sets_id,
            }
        }
        _ => InsertId::None,
    }
}

/// The edits that splice generated ids into the SQL text.
pub(super) fn id_edits(form: &InsertForm, ids: &[RowId]) -> Vec<Edit> {
    let Some(auto) = &form.auto else { return Vec::new() };
    let mut edits = Vec::new();
    let mut added = false;
    for (row, id) in form.rows.iter().zip(ids) {
        let RowId::Generated(id) = id else { continue };
        let number = id.to_string().into_bytes();
        match auto.position {
            Some(position) => {
                if let Some((range, _)) = row.values.get(position) {
                    edits.push(Edit { pieces: range.clone(), text: number });
                }
            }
            None => {
                added = true;
                edits.push(added_value(form, &form.layout, row, auto, number));
            }
        }
    }
    if added && !form.layout.set_form {
        edits.push(added_column(form, auto));
    }
    edits
}

fn quoted_name(form: &InsertForm, auto: &ColumnSource) -> Vec<u8> {
    quote_identifier(&form.table.columns[auto.column].name).into_bytes()
}

fn added_value(
    form: &InsertForm,
    layout: &Layout,
    row: &Row,
    auto: &ColumnSource,
    number: Vec<u8>,
) -> Edit {
    let comma: &[u8] = if row.values.is_empty() { b"" } else { b", " };
    if layout.set_form {
        let at = row.pieces.end;
        return Edit {
            pieces: at..at,
            text: [comma, &quoted_name(form, auto), b" = ", &number].concat(),
        };
    }
    let at = row.pieces.end - 1;
    Edit { pieces: at..at, text: [comma, &number].concat() }
}

fn added_column(form: &InsertForm, auto: &ColumnSource) -> Edit {
    let name = quoted_name(form, auto);
    match form.layout.list_close {
        Some((close, empty)) => {
            let comma: &[u8] = if empty { b"" } else { b", " };
            Edit { pieces: close..close, text: [comma, &name].concat() }
        }
        None => {
            let at = form.layout.values_word;
            Edit { pieces: at..at, text: [b"(", name.as_slice(), b")"].concat() }
        }
    }
}

/// See [`Write::taken`](crate::plan::Write::taken). For one row, the server reports the id.
pub(super) fn first_used_id_query(form: &InsertForm, id: InsertId) -> Option<String> {
    let InsertId::Offered { first, count, .. } = id else { return None };
    let is_plain =
        !form.returning && !form.traits.assigns_variables && form.others == Default::default();
    let (table, auto) =
        (&form.table, form.auto.as_ref().filter(|_| form.rows.len() > 1 && is_plain)?);
    let [database, name, id] = [&table.database, &table.name, &table.columns[auto.column].name]
        .map(|name| quote_identifier(name));
    Some(format!(
        "SELECT MIN({id}) FROM {database}.{name} WHERE {id} BETWEEN {first} AND {}",
        first + count - 1
    ))
}

/// Whether every row of an INSERT evidently gets a generated id, and ON DUPLICATE KEY UPDATE does not
/// name that column.
pub(super) fn are_ignored(pieces: &Pieces<'_>, statement: &Statement, table: &Table) -> bool {
    let Some(id) = table.auto_increment else { return false };
    let listed = syntax::head(pieces).and_then(|head| listed_columns(&head, table).ok());
    let is_generated = listed.is_some_and(|listed| {
        listed.iter().position(|it| *it == id).is_none_or(|at| selects_null(statement, at))
    });

    let mut update =
        (0..pieces.len()).skip_while(|at| !pieces.are_words(*at, &["ON", "DUPLICATE", "KEY"]));
    is_generated && !update.any(|at| names_id(pieces, at, table))
}

fn names_id(pieces: &Pieces<'_>, at: usize, table: &Table) -> bool {
    pieces.identifier(at).is_some_and(|it| {
        it.eq_ignore_ascii_case("_rowid") || table.column_index(&it) == table.auto_increment
    })
}

/// Refuses rows in which a later value reads the id. A server generates it only after all values.
pub(super) fn check_unread(
    pieces: &Pieces<'_>,
    table: &Table,
    auto: &ColumnSource,
    rows: &[Row],
) -> Result<(), Refusal> {
    let Some(position) = auto.position else { return Ok(()) };
    let later = rows.iter().flat_map(|row| row.values.iter().skip(position + 1));
    for (range, _) in later.filter(|it| matches!(it.1, ValueSource::Expression)) {
        let mut at = range.start;
        while at < range.end {
            if names_id(pieces, at, table) {
                return Err(Refusal::not_supported(
                    "a value reads the AUTO_INCREMENT column",
                    "omit that column",
                ));
            }
            at = if pieces.is_word(at + 1, "SELECT") {
                pieces.after_parenthesis(at)
            } else {
                at + 1
            };
        }
    }
    Ok(())
}

/// Whether the statement inserts from one SELECT, whose item at `position` is NULL.
fn selects_null(statement: &Statement, position: usize) -> bool {
    let Statement::Insert(insert) = statement else { return false };
    let Some(SetExpr::Select(select)) = insert.source.as_ref().map(|it| it.body.as_ref()) else {
        return false;
    };
    // A wildcard hides the positions of the later items.
    let mut items = select.projection.iter().map_while(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    });
    matches!(items.nth(position), Some(Expr::Value(it)) if it.value == ast::Value::Null)
}
