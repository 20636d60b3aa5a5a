//! Decides whether a shadow table can replace an ALTER TABLE, and how its rows are filled.

use crate::clauses::AlterClauses;
use shardline_model::{
    catalog::{Catalog, Column, Table, TableKind},
    shadow::{CLOCK_FUNCTIONS, IdentityColumn, RowMapping},
};
use shardline_syntax::{
    ddl::{Key, ShownTable},
    trigger::{may_name, missing_columns},
};

/// The modes that affect how a value is computed, or converted to a column's type.
const CONVERSION_MODES: [&str; 7] =
    ["NO_UNSIGNED_", "PAD_CHAR_", "STRICT_", "NO_ZERO_", "ALLOW_INVALID", "ERROR_FOR_", "TIME_"];

/// Returns the part of a session's `sql_mode` under which rows are copied.
pub fn conversion_mode(sql_mode: &str) -> String {
    let converts = |mode: &&str| CONVERSION_MODES.iter().any(|prefix| mode.starts_with(prefix));
    sql_mode.split(',').filter(converts).collect::<Vec<_>>().join(",")
}

/// One version of a table.
#[derive(Clone, Copy, Debug)]
pub struct Shape<'a> {
    /// Its catalog entry.
    pub table: &'a Table,
    /// Its SHOW CREATE TABLE output.
    pub shown: &'a ShownTable<'a>,
}

impl Shape<'_> {
    /// Whether a DELETE may have to run in the writers' time zone, to find a row's index entries.
    fn has_local_virtual_index(&self) -> bool {
        let lines = self.shown.lines(|_| true);
        let is_virtual = |name: &str| {
            let name = shardline_model::sql::quote_identifier(name);
            lines.iter().any(|it| it.starts_with(&name) && it.contains(") VIRTUAL"))
        };
        let mut parts = self.shown.keys().into_iter().flat_map(|key| key.parts);
        self.table.depends_on_session()
            && parts.any(|(name, _)| name.is_empty() || is_virtual(&name))
    }

    /// Whether an index finds the rows with given values of these columns.
    fn has_index_on(&self, columns: &[&str]) -> bool {
        self.shown.keys().iter().any(|key| {
            let first = key.parts.iter().take(columns.len());
            let is_wanted = |name: &str| columns.iter().any(|it| it.eq_ignore_ascii_case(name));
            first.filter(|(name, prefix)| *prefix == 0 && is_wanted(name)).count() == columns.len()
        })
    }
}

/// Returns the mapping from `old` to `new`, and the one back if there is one. `unix_s` is the time
/// of the statement.
///
/// # Errors
/// Why the change needs the server's own ALTER TABLE, as a clause.
pub fn mappings(
    catalog: &Catalog,
    (old, new): (Shape<'_>, Shape<'_>),
    clauses: &AlterClauses,
    (is_strict, unix_s): (bool, &str),
) -> Result<(RowMapping, Option<RowMapping>), String> {
    let is = |one: &str, other: &str| one.eq_ignore_ascii_case(other);
    let successor = |column: &Column| clauses.successor(new.table, &column.name);
    let pairs = old.table.columns.iter().filter_map(|from| Some((from, successor(from)?)));
    let pairs: Vec<(&Column, &Column)> = pairs.collect();
    let numbered = |shape: Shape<'_>| {
        shape.table.auto_increment.map(|at| shape.table.columns[at].name.clone())
    };
    let was_numbered = pairs.iter().find(|(from, _)| numbered(old).as_ref() == Some(&from.name));
    if numbered(new).is_some() && numbered(new) != was_numbered.map(|(_, to)| to.name.clone()) {
        return Err("it adds AUTO_INCREMENT".into());
    }
    let is_explained = |column: &&Column| {
        successor(column).is_some() || clauses.drops.iter().any(|it| is(it, &column.name))
    };
    if let Some(column) = old.table.columns.iter().find(|column| !is_explained(column)) {
        return Err(format!("it is unclear what becomes of column '{}'", column.name));
    }
    if clauses.may_remove_rows {
        return Err("it has IGNORE or a partition operation".into());
    }
    if !old.shown.is_plain_innodb() || !new.shown.is_plain_innodb() {
        return Err("the table is system-versioned, or does not use InnoDB".into());
    }
    check_attachments(catalog, (old, new), &pairs)?;
    let mut forward = mapping((old, new), &pairs, is_strict)?;
    for column in new.table.columns.iter().filter(|column| pairs.iter().all(|it| it.1 != *column)) {
        if lacks_valid_default(column, new) {
            return Err(format!(
                "no statement can write the implicit default of '{}'",
                column.name
            ));
        }
        let default = column.default.as_deref().unwrap_or_default().to_lowercase();
        if default.trim_end_matches(|it: char| "()".contains(it) || it.is_ascii_digit())
            == "current_timestamp"
        {
            // All existing rows get the time of the statement, on every shard.
            let digits = default.chars().find(char::is_ascii_digit).unwrap_or('0');
            let time =
                format!("FROM_UNIXTIME(TRUNCATE(CAST({unix_s} AS DECIMAL(20,6)), {digits}))");
            forward.constants.push((column.name.clone(), time));
        } else if !default.starts_with('\'') && default.contains("@@") {
            return Err(format!("the default of '{}' reads a system variable", column.name));
        } else if !default.starts_with('\'') && default.contains("@`") {
            // A default's user variables are those of the session that has opened the table.
            if !default.starts_with('@') {
                return Err(format!(
                    "the default of '{}' computes with a user variable",
                    column.name
                ));
            }
            forward.constants.push((column.name.clone(), default.to_owned()));
        } else if old.table.kind == TableKind::Broadcast
            && !default.starts_with('\'')
            && CLOCK_FUNCTIONS.iter().any(|it| default.contains(it))
        {
            return Err(format!(
                "the default of '{}' would differ between the shards",
                column.name
            ));
        }
    }
    let back: Vec<_> = pairs.iter().map(|(from, to)| (*to, *from)).collect();
    let reverse = mapping((new, old), &back, true).ok().map(|reverse| {
        let is_dropped = |column: &&Column| !column.generated && successor(column).is_none();
        let kept = old.table.columns.iter().filter(is_dropped).map(|it| it.name.clone()).collect();
        RowMapping { kept, ..reverse }
    });
    Ok((forward, reverse))
}

/// Whether an ENUM or SET gets the binary character set. MySQL's `CONVERT TO` then keeps each value's
/// number, whereas a copy would match the values by their bytes.
pub fn makes_members_binary((old, new): (Shape<'_>, Shape<'_>), clauses: &AlterClauses) -> bool {
    let is_binary = |column: &Column| column.collation.as_deref().is_none_or(|it| it == "binary");
    let has_members = |column: &Column| ["enum", "set"].contains(&column.type_name());
    old.table.columns.iter().filter(|it| has_members(it) && !is_binary(it)).any(|from| {
        clauses.successor(new.table, &from.name).is_some_and(|to| has_members(to) && is_binary(to))
    })
}

/// Checks that the foreign keys and triggers fit both versions, because they move between them.
fn check_attachments(
    catalog: &Catalog,
    (old, new): (Shape<'_>, Shape<'_>),
    pairs: &[(&Column, &Column)],
) -> Result<(), String> {
    let keys = |shape: Shape<'_>| shape.shown.foreign_keys("");
    if keys(old) != keys(new) {
        return Err("it changes a foreign key".into());
    }
    let successor = |name: &str| pairs.iter().find(|it| it.0.name.eq_ignore_ascii_case(name));
    let own = old.table.foreign_keys().iter().map(|key| (&key.name, &key.columns));
    let children = catalog.children_of(old.table);
    for (name, columns) in
        own.chain(children.iter().map(|(_, key)| (&key.name, &key.parent_columns)))
    {
        let stays = |name: &String| {
            let shape = |it: &Column| {
                (it.name.clone(), it.column_type.clone(), it.collation.clone(), it.nullable)
            };
            successor(name).is_some_and(|(from, to)| shape(from) == shape(to))
        };
        let leads = |key: &Key| key.parts.iter().map(|it| &it.0).take(columns.len()).eq(columns);
        if !columns.iter().all(stays) || !new.shown.keys().iter().any(leads) {
            return Err(format!("it changes a column or index of foreign key '{name}'"));
        }
    }
    for trigger in old.table.triggers() {
        if let Some(column) = missing_columns(&trigger.body, &trigger.sql_mode, old.shown).first() {
            return Err(format!("trigger '{}' names the missing column '{column}'", trigger.name));
        }
    }
    for column in &old.table.columns {
        let is_gone = successor(&column.name).is_none_or(|(from, to)| from.name != to.name);
        let mut users = old.table.triggers().iter().filter(|_| is_gone);
        if let Some(trigger) = users.find(|it| may_name(&it.body, &it.sql_mode, &column.name)) {
            return Err(format!("trigger '{}' may use column '{}'", trigger.name, column.name));
        }
    }
    Ok(())
}

fn mapping(
    (source, target): (Shape<'_>, Shape<'_>),
    pairs: &[(&Column, &Column)],
    is_strict: bool,
) -> Result<RowMapping, String> {
    let has_prefix = |shape: Shape<'_>| {
        let keys = shape.shown.keys();
        keys.iter().any(|key| key.name == "PRIMARY" && key.parts.iter().any(|part| part.1 > 0))
    };
    if [source, target].iter().any(|it| it.table.primary_key().is_empty() || has_prefix(*it)) {
        return Err("the table has no primary key of whole columns".into());
    }
    let lost = |name: &String| format!("primary key column '{name}' does not keep its values");
    let mut identity = Vec::new();
    for name in source.table.primary_key() {
        identity.push(pairs.iter().find(|it| it.0.name == *name).ok_or_else(|| lost(name))?);
    }
    if !target.has_index_on(&identity.iter().map(|it| &*it.1.name).collect::<Vec<_>>()) {
        for name in target.table.primary_key() {
            let pair = pairs.iter().find(|it| it.1.name == *name).ok_or_else(|| lost(name))?;
            identity.extend(Some(pair).filter(|pair| !identity.contains(pair)));
        }
    }
    let replaces_null = |from: &Column, to: &Column| from.nullable && !to.nullable && !is_strict;
    if let Some((from, _)) = identity
        .iter()
        .find(|(from, to)| !keeps_values(from, to, is_strict) || replaces_null(from, to))
    {
        return Err(lost(&from.name));
    }
    let is_new = |column: &&Column| !column.generated && pairs.iter().all(|it| it.1 != *column);
    let is_clock = |column: &Column| ["timestamp", "datetime"].contains(&column.type_name());
    let converts_time = pairs
        .iter()
        .any(|(from, to)| from.type_name() != to.type_name() && (is_clock(from) || is_clock(to)));
    if identity.iter().any(|it| it.0.type_name() == "timestamp")
        && (converts_time
            || target.has_local_virtual_index()
            || target.table.columns.iter().filter(is_new).any(is_clock))
    {
        return Err("it depends on the time zone, and the primary key has a TIMESTAMP".into());
    }
    let needs_value = |column: &&Column| !column.nullable && column.default.is_none();
    let constants = target.table.columns.iter().filter(is_new).filter(needs_value);
    let copied = pairs.iter().filter(|(_, to)| !to.generated);
    Ok(RowMapping {
        columns: copied.map(|(from, to)| (from.name.clone(), to.name.clone())).collect(),
        constants: constants.map(|it| (it.name.clone(), implicit_default(it).to_owned())).collect(),
        kept: Vec::new(),
        identity: Vec::from_iter(identity.iter().map(|(from, to)| IdentityColumn {
            source: from.name.clone(),
            target: to.name.clone(),
            collation: to.collation.clone().filter(|_| from.collation != to.collation),
        })),
    })
}

/// Whether a string may be too long for its new type. Even a strict mode then cuts off trailing
/// whitespace without an error.
pub(crate) fn is_shortened(from: &Column, to: &Column) -> bool {
    const CHARACTER_BYTES_MAX: u64 = 4;
    let capacity = |column: &Column| match column.type_name() {
        "char" | "varchar" => column.column_type.split(['(', ')']).nth(1)?.parse().ok(),
        "tinytext" => Some(0xff),
        "text" => Some(0xffff),
        "mediumtext" => Some(0xff_ffff),
        "longtext" => Some(u64::MAX),
        _ => None,
    };
    // The capacity of a TEXT type is in bytes.
    let is_text = |column: &Column| column.type_name().ends_with("text");
    let may_grow = is_text(to) && !(is_text(from) && from.collation == to.collation);
    let growth = if may_grow { CHARACTER_BYTES_MAX } else { 1 };
    capacity(from).zip(capacity(to)).is_some_and(|(from, to)| from.saturating_mul(growth) > to)
}

/// Whether each value either arrives unchanged or is rejected.
pub(crate) fn keeps_values(from: &Column, to: &Column, is_strict: bool) -> bool {
    let is_integer = |column: &Column| column.type_name().ends_with("int");
    let is_varying = |it: &Column| it.type_name() == "varchar" || it.type_name().ends_with("text");
    let is_text =
        [from, to].map(Column::type_name) == ["char"; 2] || (is_varying(from) && is_varying(to));
    // A VARCHAR loses only spaces, which all but NO PAD collations ignore.
    let pads = |name: &String| !name.contains("nopad") && !name.contains("_0900_");
    let is_uncut = !is_shortened(from, to)
        || ([from, to].map(Column::type_name) == ["varchar"; 2] && to.collation.iter().all(pads));
    let is_checked = (is_integer(from) && is_integer(to)) || (is_text && is_uncut);
    !from.generated && !to.generated && (to.covers(from) || (is_strict && is_checked))
}

/// Whether ALTER TABLE gives the existing rows a value in this new column that INSERT would reject.
fn lacks_valid_default(column: &Column, shape: Shape<'_>) -> bool {
    let types = ["geometry", "point", "linestring", "polygon", "collection", "vector"];
    !(column.nullable || column.generated || column.default.is_some())
        && (types.iter().any(|it| column.type_name().ends_with(it))
            || shape.shown.column_line(&column.name).is_some_and(|it| it.contains("json_valid(")))
}

/// The value that ALTER TABLE gives the existing rows in a new NOT NULL column without a default.
fn implicit_default(column: &Column) -> &'static str {
    match column.type_name() {
        "enum" => "1",
        "json" => "'null'",
        "uuid" => "'00000000-0000-0000-0000-000000000000'",
        "inet4" => "'0.0.0.0'",
        "inet6" => "'::'",
        name if ["char", "text", "blob", "binary", "set"].iter().any(|it| name.ends_with(it)) => {
            "''"
        }
        _ => "0",
    }
}
