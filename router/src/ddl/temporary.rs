//! Parses CREATE TEMPORARY TABLE and DROP TEMPORARY TABLE, which affect one session only.

use super::{create_select, dropped};
use crate::{
    cursor::Cursor,
    lexer::Tokens,
    plan::{DdlKind, Filled, Refusal, TemporaryTable},
};

const BEGINNINGS: [&str; 4] = [
    "CREATE TEMPORARY TABLE",
    "CREATE OR REPLACE TEMPORARY TABLE",
    "DROP TEMPORARY TABLE",
    "DROP TEMPORARY TABLES",
];

/// Whether the statement creates or drops a temporary table.
pub(crate) fn is(cursor: &Cursor<'_, '_>) -> bool {
    BEGINNINGS.iter().any(|words| cursor.are(words))
}

pub(crate) fn recognise(
    tokens: &Tokens<'_>,
    database: Option<&str>,
) -> Result<TemporaryTable, Refusal> {
    let mut cursor = Cursor::new(tokens);
    if cursor.accept_any(&["DROP TEMPORARY TABLES", "DROP TEMPORARY TABLE"]) {
        let (tables, if_exists) = dropped(&mut cursor, database)?;
        return Ok(TemporaryTable::Drop { tables, if_exists });
    }
    let or_replace = cursor.are("CREATE OR REPLACE");
    // Parse the rest as for an ordinary table.
    let words = if or_replace { 1..4 } else { 1..2 };
    let mut ordinary = tokens.clone();
    ordinary.tokens.drain(words);
    if let Some(ddl) = create_select::recognise(&ordinary, database)?
        && let DdlKind::CreateTableAs { table, if_not_exists, sharding, filling, query } = ddl.kind
    {
        if sharding.is_some() {
            return Err(refuse_sharded_temporary());
        }
        let filled = Some(Filled { filling, query });
        let sql = ddl.sql;
        return Ok(TemporaryTable::Create { table, or_replace, if_not_exists, filled, sql });
    }
    let mut cursor = Cursor::new(&ordinary);
    let if_not_exists = cursor.accept("CREATE TABLE") && cursor.accept("IF NOT EXISTS");
    let table = cursor.table(database)?;
    if crate::clause::find(&ordinary, cursor.index, &table.database)?.clause.is_some() {
        return Err(refuse_sharded_temporary());
    }
    let sql = tokens.sql.to_vec();
    Ok(TemporaryTable::Create { table, or_replace, if_not_exists, filled: None, sql })
}

fn refuse_sharded_temporary() -> Refusal {
    Refusal::not_supported(
        "a temporary table cannot be sharded: it belongs to one session and one shard",
        "remove the sharding clause",
    )
}
