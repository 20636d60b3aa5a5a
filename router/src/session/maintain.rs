//! Recognises ANALYZE, OPTIMIZE, CHECK, REPAIR and CHECKSUM of tables.

use crate::{
    cursor::Cursor,
    lexer::TokenKind,
    plan::{Refusal, SessionStatement},
};

/// Whether this is a table maintenance statement; ANALYZE can also prefix a statement.
pub(super) fn is(cursor: &Cursor<'_, '_>) -> bool {
    let mut at = *cursor;
    at.index += 1;
    at.accept_any(&["NO_WRITE_TO_BINLOG", "LOCAL"]);
    let verbs = ["ANALYZE", "OPTIMIZE", "CHECK", "REPAIR", "CHECKSUM"];
    verbs.iter().any(|verb| cursor.is(verb)) && at.accept_any(&["TABLES", "TABLE", "VIEW"])
}

/// Parses the table list and ignores the options after it.
pub(super) fn recognise(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<SessionStatement, Refusal> {
    let sums = cursor.is("CHECKSUM");
    cursor.index += 1;
    cursor.accept_any(&["NO_WRITE_TO_BINLOG", "LOCAL"]);
    if !cursor.accept_any(&["TABLES", "TABLE", "VIEW"]) {
        return Err(cursor.unexpected("TABLE"));
    }
    let mut tables = Vec::new();
    loop {
        tables.push(cursor.table(database)?);
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    Ok(if sums {
        SessionStatement::ChecksumTables { tables }
    } else {
        SessionStatement::MaintainTables { tables }
    })
}

/// Parses `ALTER TABLE name ANALYZE PARTITION` and its like, which return rows as for a table.
pub(super) fn of_partitions(
    mut cursor: Cursor<'_, '_>,
    database: Option<&str>,
) -> Option<SessionStatement> {
    let table = cursor.accept("ALTER TABLE").then(|| cursor.table(database))?.ok()?;
    (cursor.accept_any(&["ANALYZE", "CHECK", "OPTIMIZE", "REPAIR"]) && cursor.is("PARTITION"))
        .then(|| SessionStatement::MaintainTables { tables: vec![table] })
}
