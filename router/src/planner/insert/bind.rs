//! Binds an INSERT for one execution: assigns ids, routes each row, then renders the SQL.

use super::syntax::ValueSource;
use crate::{
    lexer::{Lexer, SqlMode},
    parse::Pieces,
    plan::{AffectedRows, Plan, Refusal, ShardStatement, Single, Target, Write},
    planner::{
        functions,
        insert::{
            ColumnSource, InsertForm, Row,
            ids::{RowId, first_used_id_query, id_edits, insert_id, row_ids},
        },
    },
    route::{Destination, Values},
    template::{BindError, BindInput, Editor},
};
use shardline_model::{catalog::Column, version::Requires};
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Sharding, TableKind},
    id::ShardId,
    key::{Key, KeyError, KeyPart, KeyType, KeyUse, Literal},
};
use std::{collections::BTreeMap, ops::Range, sync::Arc};

/// Builds the plan for one execution.
pub(crate) fn bind(
    form: &InsertForm,
    input: &BindInput<'_>,
    values: &Values<'_>,
    editor: &Editor<'_>,
) -> Result<Plan, BindError> {
    let ids = row_ids(form, input, values);
    let generates = matches!(ids, Err(BindError::NeedsIds { .. }));
    if form.upsert.is_some() && (generates || input.session.falls_back) {
        return refused("the table's global indexes must be updated", "simplify the syntax");
    }
    let ids = ids?;
    let insert_id = insert_id(form, &ids);
    let edits = id_edits(form, &ids);
    let one_row = match form.indexes.as_slice() {
        [] => route_single_row(form, input.catalog, values, &ids).map_err(BindError::Refused)?,
        _ => None,
    };
    let placed = match one_row {
        Some(_) => BTreeMap::new(),
        None => route_rows(form, input.catalog, values, &ids).map_err(BindError::Refused)?,
    };
    let taken = first_used_id_query(form, insert_id);
    let can_be_one = form.indexes.is_empty()
        && taken.is_none()
        && (form.table.sharding().is_some() || input.catalog.shards.len() == 1);
    let alone = placed.keys().next().copied().filter(|_| placed.len() == 1 && can_be_one);
    if let Some(shard) = one_row.or(alone) {
        check_others(form, values, input.catalog, shard)?;
        // A generated id makes the SQL differ every time, so it is not worth preparing.
        let replaces_parameter = edits.iter().any(|edit| !edit.pieces.is_empty())
            || (!edits.is_empty() && !form.returning && values.params.iter().all(is_short_text));
        let sql = editor.single(edits, replaces_parameter).map_err(BindError::Refused)?;
        return Ok(Plan::Single(Single {
            target: Target::Shard(shard),
            sql,
            traits: form.traits,
            insert_id,
        }));
    }
    check_several(form)?;
    if form.sets_id && (placed.len() > 1 || !form.indexes.is_empty()) {
        return refused(
            "LAST_INSERT_ID(expr) depends on the order of the rows",
            "insert one row per statement",
        );
    }
    let affected = match form.table.kind {
        TableKind::Broadcast => AffectedRows::Copies,
        TableKind::Sharded(_) | TableKind::Single { .. } => AffectedRows::Sum,
    };
    let pieces = editor.pieces().map_err(BindError::Refused)?;
    // An id appended after a row's last value is not part of that value.
    let replaced = edits.iter().filter(|edit| !edit.pieces.is_empty()).cloned().collect();
    let each = editor.splicer(&pieces, replaced, true);
    let splicer = editor.splicer(&pieces, edits, true);
    let mut parts = Vec::with_capacity(placed.len());
    for (shard, rows) in &placed {
        let mut sql = part(form, &pieces, rows, &splicer, values);
        sql.extend(form.upsert.iter().flat_map(|upsert| upsert.suffix.bytes()));
        parts.push(ShardStatement { shard: *shard, sql });
    }
    let indexes = form.indexes.iter();
    let indexes = indexes.map(|index| index.rows(form, values, &ids, input.catalog, &each));
    let indexes = indexes.collect::<Result<Vec<_>, _>>().map_err(BindError::Refused)?;
    let reason = match affected {
        AffectedRows::Copies => {
            format!("broadcast table {} has a copy on every shard", form.table.name)
        }
        AffectedRows::Sum if placed.len() == 1 && taken.is_some() => {
            "a follow-up query must find which generated ids were used".into()
        }
        AffectedRows::Sum if placed.len() == 1 => {
            format!("global indexes of {} must be updated", form.table.name)
        }
        AffectedRows::Sum => format!("the rows of {} belong to multiple shards", form.table.name),
    };
    let numbered = |rows: Vec<usize>| rows.into_iter().map(|row| row as u64 + 1).collect();
    Ok(Plan::Write(Write {
        parts,
        rows: placed.into_iter().map(|(shard, rows)| (shard, numbered(rows))).collect(),
        opens_no_snapshot: form.traits.opens_no_snapshot,
        locks_rows: form.may_keep_rows || pieces.is_word(0, "REPLACE"),
        choice: None,
        locator: None,
        upsert: form.upsert.as_ref().map(|upsert| upsert.kind),
        affected,
        insert_id,
        reason,
        taken,
        load: None,
        indexes,
        follows: Vec::new(),
    }))
}

/// Whether a parameter is short and keeps its meaning when inlined as a literal.
fn is_short_text(value: &Literal<'_>) -> bool {
    const BYTES_MAX: usize = 4_096;
    match value {
        Literal::Null | Literal::Integer(_) | Literal::Decimal(_) | Literal::Temporal(_) => true,
        Literal::Text(text) => text.len() <= BYTES_MAX,
        Literal::Float(_) | Literal::Encoded(_) | Literal::Bytes(_) => false,
    }
}

pub(super) fn refused<T>(reason: impl Into<String>, hint: &str) -> Result<T, BindError> {
    Err(BindError::Refused(Refusal::not_supported(reason, hint)))
}

fn check_others(
    form: &InsertForm,
    values: &Values<'_>,
    catalog: &Catalog,
    shard: ShardId,
) -> Result<(), BindError> {
    match form.others.destination(values, catalog) {
        Destination::Anywhere => Ok(()),
        Destination::One(other) if other == shard => Ok(()),
        _ => refused(
            "a subquery of this INSERT reads a shard other than the target shard",
            "SELECT the values first, then INSERT them as literals",
        ),
    }
}

fn check_several(form: &InsertForm) -> Result<(), BindError> {
    if form.returning {
        return refused("RETURNING spans multiple shards", "insert one row per statement");
    }
    functions::refuse_variable_assignment(form.traits.assigns_variables)
        .map_err(BindError::Refused)?;
    if form.others != crate::route::Route::default() {
        return refused(
            "a cross-shard INSERT contains subqueries",
            "SELECT the values first, then INSERT them as literals",
        );
    }
    Ok(())
}

/// Groups the row indexes by target shard.
fn route_rows(
    form: &InsertForm,
    catalog: &Catalog,
    values: &Values<'_>,
    ids: &[RowId],
) -> Result<BTreeMap<ShardId, Vec<usize>>, Refusal> {
    let mut placed: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
    match &form.table.kind {
        TableKind::Broadcast => {
            for shard in catalog.shards.keys() {
                placed.insert(*shard, (0..form.rows.len()).collect());
            }
        }
        TableKind::Single { shard } => {
            placed.insert(*shard, (0..form.rows.len()).collect());
        }
        TableKind::Sharded(sharding) => {
            let group = group_of(sharding, catalog)?;
            for (number, row) in form.rows.iter().enumerate() {
                let owner = owner(form, group, values, number, row, ids.get(number))?;
                placed.entry(owner).or_default().push(number);
            }
        }
    }
    Ok(placed)
}

/// Fast path: routes a single-row INSERT into a sharded table without building a map.
fn route_single_row(
    form: &InsertForm,
    catalog: &Catalog,
    values: &Values<'_>,
    ids: &[RowId],
) -> Result<Option<ShardId>, Refusal> {
    let (TableKind::Sharded(sharding), [row]) = (&form.table.kind, form.rows.as_slice()) else {
        return Ok(None);
    };
    owner(form, group_of(sharding, catalog)?, values, 0, row, ids.first()).map(Some)
}

/// The colocation group of a sharded table.
pub(crate) fn group_of<'c>(
    sharding: &Sharding,
    catalog: &'c Catalog,
) -> Result<&'c Arc<ColocationGroup>, Refusal> {
    let group = catalog.groups.get(&sharding.group);
    group.ok_or_else(|| Refusal::not_supported("the table's placement is missing", "retry"))
}

/// The shard that owns one row.
fn owner(
    form: &InsertForm,
    group: &ColocationGroup,
    values: &Values<'_>,
    number: usize,
    row: &Row,
    id: Option<&RowId>,
) -> Result<ShardId, Refusal> {
    let key = shard_key(form, row, values, id)?;
    let owner = group.placement.owner(&key, &form.key_types);
    owner.ok_or_else(|| no_owner(&form.table.name, &format!("row {}", number + 1)))
}

/// The error for a row whose shard key matches no range or list value.
pub(crate) fn no_owner(table: &str, row: &str) -> Refusal {
    Refusal::new(
        1526,
        format!("Table '{table}' has no shard for the shard key value of {row}"),
        "add a matching range, list value or DEFAULT to the table's placement",
    )
}

/// The shard key of one row.
pub(crate) fn shard_key(
    form: &InsertForm,
    row: &Row,
    values: &Values<'_>,
    id: Option<&RowId>,
) -> Result<Key, Refusal> {
    let mut key = Key::new();
    for (place, key_type) in form.key.iter().zip(&form.key_types) {
        key.push(key_part(form, row, place, key_type, values, id)?);
    }
    Ok(key)
}

fn key_part(
    form: &InsertForm,
    row: &Row,
    place: &ColumnSource,
    key_type: &KeyType,
    values: &Values<'_>,
    id: Option<&RowId>,
) -> Result<KeyPart, Refusal> {
    let column = &form.table.columns[place.column].name;
    let is_auto = form.table.auto_increment == Some(place.column);
    if let (true, Some(RowId::Generated(id))) = (is_auto, id) {
        return store(key_type, &Literal::Integer(i128::from(*id)), column);
    }
    let definition = &form.table.columns[place.column];
    match place.position.and_then(|p| row.values.get(p)).map(|(_, source)| source) {
        Some(ValueSource::Expression) => Err(Refusal::not_supported(
            format!("the value of shard key column '{column}' is an expression"),
            "use a literal or a parameter",
        )),
        Some(ValueSource::Value(value)) => match values.get(*value) {
            Some(Literal::Null) if definition.nullable => Ok(key_type.null_substitute()),
            Some(Literal::Null) if *key_type == KeyType::Timestamp(Requires) => {
                Err(inexact(column, "NULL may stand for the current time"))
            }
            Some(literal) => store(key_type, &literal, column),
            None => Err(inexact(column, "the value cannot be parsed")),
        },
        Some(ValueSource::Default) | None => default_part(place, key_type, definition, values.mode),
    }
}

/// The key value of a shard key column that the statement omits.
pub(crate) fn default_part(
    place: &ColumnSource,
    key_type: &KeyType,
    definition: &Column,
    mode: SqlMode,
) -> Result<KeyPart, Refusal> {
    let column = definition.name.as_str();
    if definition.nullable && place.default.as_ref().is_none_or(|it| it.text == "NULL") {
        return Ok(key_type.null_substitute());
    }
    if let (KeyType::Enum(..), None) = (key_type, &place.default) {
        return Ok(KeyPart::Integer(1));
    }
    let Some(default) = &place.default else {
        return Err(Refusal::new(
            1364,
            format!("Field '{column}' doesn't have a default value"),
            "specify a value for the shard key column",
        ));
    };
    // The server prints `?` for the characters beyond utf8mb3, and for bytes that are no characters.
    let charset = definition.collation.as_deref().and_then(|it| it.split('_').next());
    if default.text.contains('?')
        && !matches!(charset, Some("ascii" | "latin1" | "utf8mb3" | "utf8"))
    {
        return Err(Refusal::not_supported(
            format!("the server does not show the default of shard key column '{column}' exactly"),
            "specify a value for the column",
        ));
    }
    // The server prints defaults with backslash escapes whatever the session's mode.
    let mode = SqlMode { no_backslash_escapes: false, ansi_quotes: false, utf8: true, ..mode };
    let sql = default.text.as_bytes();
    // MySQL prints string defaults without quotes.
    let is_sql =
        mode.is_mariadb() || matches!(key_type, KeyType::Integer { .. } | KeyType::Decimal { .. });
    let literal = Lexer::tokenize(sql, mode).ok().filter(|_| is_sql).and_then(|tokens| {
        let pieces = Pieces::from_tokens(&tokens);
        let negative = pieces.is(0, crate::lexer::TokenKind::Minus);
        let at = usize::from(negative);
        let value = crate::conjunct::piece_value(&pieces, at, negative)?;
        let mut digest = crate::digest::Digest::new();
        digest.scan(sql, mode).ok()?;
        let values = Values { sql, mode, literals: &digest.literals, params: &[] };
        (pieces.len() == at + 1)
            .then(|| values.get(value))
            .flatten()
            .map(|literal| store(key_type, &literal, column))
    });
    literal.unwrap_or_else(|| {
        Err(Refusal::not_supported(
            format!("the default of shard key column '{column}' is not a literal"),
            "specify a value for the column",
        ))
    })
}

/// Converts a literal to the canonical value that a shard key column would store.
pub(crate) fn store(
    key_type: &KeyType,
    literal: &Literal<'_>,
    column: &str,
) -> Result<KeyPart, Refusal> {
    key_type.canonical(literal, KeyUse::Store).map_err(|error| match error {
        KeyError::Null => Refusal::new(
            1048,
            format!("Column '{column}' cannot be null"),
            "specify a non-NULL value for the shard key column",
        ),
        KeyError::Inexact { .. } => inexact(column, &error.to_string()),
    })
}

fn inexact(column: &str, why: &str) -> Refusal {
    Refusal::not_supported(
        format!("cannot determine the row's shard from shard key column '{column}': {why}"),
        "use a value of the column's type and within its range",
    )
}

/// Whether a row behaves differently when sent alone. In non-strict modes, a NULL for a NOT NULL
/// column is an error in a single-row INSERT, but is coerced in a multi-row one or from a SELECT.
fn differs_alone(form: &InsertForm, pieces: &Pieces<'_>, row: &Row, values: &Values<'_>) -> bool {
    // A SELECT cannot reference the row's other values.
    let is_column =
        |at| pieces.identifier(at).is_some_and(|name| form.table.column(&name).is_some());
    let can_be_query =
        form.layout.tail.is_empty() && !form.layout.set_form && !row.pieces.clone().any(is_column);
    let may_be_null = |source: &ValueSource| match source {
        ValueSource::Value(value) => values.get(*value) == Some(Literal::Null),
        ValueSource::Expression => true,
        ValueSource::Default => false,
    };
    can_be_query
        && row.values.iter().any(|(_, source)| may_be_null(source))
        && row.values.iter().all(|(_, source)| *source != ValueSource::Default)
}

/// Renders the INSERT for one shard: the head, that shard's rows, and the tail.
fn part(
    form: &InsertForm,
    pieces: &Pieces<'_>,
    rows: &[usize],
    splicer: &crate::splice::Splicer<'_>,
    values: &Values<'_>,
) -> Vec<u8> {
    if rows.len() == form.rows.len() {
        return splicer.text(0..pieces.len());
    }
    let join = |text: &mut Vec<u8>, range: Range<usize>| {
        let copied = splicer.text(range);
        if !copied.is_empty() && !text.is_empty() {
            text.push(b' ');
        }
        text.extend_from_slice(&copied);
    };
    if let [row] = rows
        && let Some(row) = form.rows.get(*row)
        && differs_alone(form, pieces, row, values)
    {
        let mut text = splicer.text(form.layout.head.start..form.layout.values_word);
        text.extend_from_slice(b" SELECT");
        join(&mut text, row.pieces.start + 1..row.pieces.end - 1);
        return text;
    }
    let mut text = splicer.text(form.layout.head.clone());
    for (number, row) in rows.iter().enumerate() {
        if number > 0 {
            text.push(b',');
        }
        join(&mut text, form.rows[*row].pieces.clone());
    }
    join(&mut text, form.layout.tail.clone());
    text
}
