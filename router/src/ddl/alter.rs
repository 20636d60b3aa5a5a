//! Parses ALTER TABLE, inspecting only the specifications that affect routing.

use crate::{
    clause,
    cursor::Cursor,
    ddl::wait,
    lexer::{Span, TokenKind},
    plan::{DdlKind, Refusal, ShardingClause, TableName},
};
use shardline_model::{
    catalog::{Catalog, Sharding, Table, TableKind},
    placement::Placement,
};
use shardline_syntax::{
    cursor::Sql,
    ddl::{AlterSpec, AlterTable},
};

pub(super) fn alter_table(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
    catalog: &Catalog,
    cuts: &mut Vec<Span>,
) -> Result<DdlKind, Refusal> {
    cursor.accept("ONLINE");
    cursor.accept("IGNORE");
    if !cursor.accept("TABLE") {
        return Err(cursor.unexpected("TABLE or DATABASE"));
    }
    cursor.accept("IF EXISTS");
    let name = cursor.table(database)?;
    wait(cursor);
    let table = catalog.databases.get(&name.database).and_then(|db| db.tables.get(&name.table));
    if let Some(table) = table
        && let Some(anew) = parse_reshard(cursor, &name, table, catalog)?
    {
        return Ok(anew);
    }
    let found = clause::find(cursor.tokens, cursor.index, &name.database)?;
    if let (Some(table), Some(clause)) = (table, &found.clause)
        && (cursor.at_end() || is_comment_alone(cursor))
        && !matches_current_sharding(table, clause, catalog)
    {
        let (table, sharding, commented) = (name, clause.clone(), found.in_comment);
        return Ok(DdlKind::Reshard { table, sharding, background: false, commented });
    }
    if let Some(clause) = &found.clause {
        check_sharding(&name, table.map(AsRef::as_ref), clause, catalog)?;
        cuts.extend(&found.cuts);
    }
    let alter = AlterTable::read(Sql::of_tokens(cursor.tokens.clone()).cursor());
    let alter = alter.ok_or_else(|| cursor.unexpected("an alteration"))?;
    alter.specs.iter().try_for_each(|spec| check_spec(spec, cursor.tokens.sql))?;
    let mut renamed = None;
    for new in alter.new_names() {
        // An unqualified name is in the default database, not in the table's.
        let database = new.database.as_deref().or(database).ok_or_else(Refusal::no_database)?;
        renamed = Some(TableName { database: database.to_owned(), table: new.table.clone() });
    }
    Ok(DdlKind::AlterTable { table: name, renamed })
}

fn check_spec(spec: &AlterSpec, sql: &[u8]) -> Result<(), Refusal> {
    match spec {
        AlterSpec::Tablespace(words) => Err(Refusal::not_supported(
            format!(
                "ALTER TABLE .. {words} is not supported: it operates on one server's tablespaces"
            ),
            "move the rows with INSERT and DELETE",
        )),
        AlterSpec::Malformed(span) => Err(Refusal::syntax(
            format!(
                "cannot parse the alteration '{:.80}'",
                String::from_utf8_lossy(&sql[span.clone()])
            ),
            "see the server's manual for the syntax of ALTER TABLE",
        )),
        _ => Ok(()),
    }
}

/// Whether only the table COMMENT changes, which some schema tools do after CREATE TABLE.
fn is_comment_alone(cursor: &Cursor<'_, '_>) -> bool {
    let mut at = *cursor;
    if !at.accept("COMMENT") {
        return false;
    }
    at.accept_kind(TokenKind::Equal);
    at.string().is_some() && at.at_end()
}

/// Recognizes a reshard: a lone sharding clause that changes the sharding or has ASYNC.
fn parse_reshard(
    cursor: &Cursor<'_, '_>,
    name: &TableName,
    table: &Table,
    catalog: &Catalog,
) -> Result<Option<DdlKind>, Refusal> {
    if !clause::starts(cursor) {
        return Ok(None);
    }
    let mut at = *cursor;
    let sharding = clause::parse(&mut at, &name.database, false)?;
    let background = at.accept("ASYNC");
    if background && at.accept("UNTIL") {
        return Err(Refusal::not_supported(
            "UNTIL READY cannot postpone the cutover of a reshard",
            "use ASYNC alone, and pause the job or roll it back",
        ));
    }
    let is_new = background || !matches_current_sharding(table, &sharding, catalog);
    let alone = at.at_end() && is_new;
    Ok(alone.then(|| DdlKind::Reshard {
        table: name.clone(),
        sharding,
        background,
        commented: false,
    }))
}

/// Whether a clause only restates the table's current sharding.
fn matches_current_sharding(table: &Table, clause: &ShardingClause, catalog: &Catalog) -> bool {
    let same = |columns: &[String], colocate: &Option<TableName>, function: ShardingMethod| {
        let TableKind::Sharded(sharding) = &table.kind else { return false };
        let names = sharding.key_columns.iter().filter_map(|&index| table.columns.get(index));
        let group = |sharding: &Sharding| catalog.groups.get(&sharding.group);
        let other = colocate.as_ref().map(|other| catalog.table(&other.database, &other.table));
        sharding.key_columns.len() == columns.len()
            && names.zip(columns).all(|(key, column)| key.name.eq_ignore_ascii_case(column))
            && group(sharding).is_none_or(|group| ShardingMethod::of(&group.placement) == function)
            && other.is_none_or(|other| {
                let other = other.and_then(|other| other.sharding());
                other.is_some_and(|other| other.group == sharding.group)
            })
    };
    match clause {
        ShardingClause::Hash { columns, colocate } => same(columns, colocate, ShardingMethod::Hash),
        ShardingClause::Range { columns, units, colocate } => {
            units.is_empty() && same(columns, colocate, ShardingMethod::Range)
        }
        ShardingClause::List { columns, units, default, colocate } => {
            units.is_empty() && default.is_none() && same(columns, colocate, ShardingMethod::List)
        }
        ShardingClause::Broadcast => table.kind == TableKind::Broadcast,
        ShardingClause::Single { shard: wanted } => {
            let TableKind::Single { shard } = table.kind else { return false };
            let current = catalog.shards.get(&shard).map(|shard| &shard.name);
            wanted.is_none() || wanted.as_ref() == current
        }
    }
}

/// A sharding method, without its units.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ShardingMethod {
    Hash,
    Range,
    List,
}

impl ShardingMethod {
    fn of(placement: &Placement) -> Self {
        match placement {
            Placement::Hash(_) => ShardingMethod::Hash,
            Placement::Range(_) => ShardingMethod::Range,
            Placement::List(_) => ShardingMethod::List,
        }
    }
}

/// Refuses a clause that changes the sharding together with other specifications.
fn check_sharding(
    name: &TableName,
    table: Option<&Table>,
    clause: &ShardingClause,
    catalog: &Catalog,
) -> Result<(), Refusal> {
    if table.is_none_or(|table| matches_current_sharding(table, clause, catalog)) {
        return Ok(());
    }
    Err(Refusal::not_supported(
        format!(
            "cannot change the sharding of {}.{} together with other alterations",
            name.database, name.table
        ),
        "run ALTER TABLE .. SHARD BY .. (or BROADCAST, SINGLE) as a separate statement",
    ))
}
