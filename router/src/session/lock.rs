//! Recognises LOCK TABLES, UNLOCK TABLES and FLUSH of tables and privileges.

use super::end;
use crate::{
    cursor::Cursor,
    lexer::TokenKind,
    plan::{LockedTable, Refusal, SessionStatement},
};

/// Parses the statement; None for any other kind of FLUSH.
pub(super) fn recognise(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<Option<SessionStatement>, Refusal> {
    if cursor.accept_any(&["UNLOCK TABLES", "UNLOCK TABLE"]) {
        end(cursor)?;
        return Ok(Some(SessionStatement::UnlockTables));
    }
    if cursor.accept_any(&["LOCK TABLES", "LOCK TABLE"]) {
        return lock(cursor, database).map(Some);
    }
    let mut at = *cursor;
    at.accept("FLUSH");
    at.accept_any(&["NO_WRITE_TO_BINLOG", "LOCAL"]);
    if at.accept("PRIVILEGES") {
        end(&at)?;
        return Ok(Some(SessionStatement::FlushTables));
    }
    if !at.accept_any(&["TABLES", "TABLE"]) {
        return Ok(None);
    }
    *cursor = at;
    if cursor.at_end() {
        return Ok(Some(SessionStatement::FlushTables));
    }
    if cursor.accept("WITH READ LOCK") {
        end(cursor)?;
        return Ok(Some(SessionStatement::LockEverything));
    }
    let mut tables = Vec::new();
    loop {
        tables.push(LockedTable { name: cursor.table(database)?, writes: false });
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    if cursor.at_end() {
        return Ok(Some(SessionStatement::FlushTables));
    }
    if !cursor.accept_any(&["WITH READ LOCK", "FOR EXPORT"]) {
        return Err(cursor.unexpected("WITH READ LOCK"));
    }
    end(cursor)?;
    Ok(Some(SessionStatement::LockTables { tables, wait_s: None }))
}

/// `t [[AS] alias] READ [LOCAL] | [LOW_PRIORITY] WRITE [CONCURRENT], ..`
fn lock(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<SessionStatement, Refusal> {
    let mut tables: Vec<LockedTable> = Vec::new();
    loop {
        let name = cursor.table(database)?;
        let is_mode = |cursor: &Cursor<'_, '_>| {
            ["READ", "WRITE", "LOW_PRIORITY"].iter().any(|word| cursor.is(word))
        };
        if !is_mode(cursor) {
            cursor.accept("AS");
            cursor.identifier().ok_or_else(|| cursor.unexpected("READ or WRITE"))?;
        }
        let writes = if cursor.accept("READ") {
            cursor.accept("LOCAL");
            false
        } else {
            cursor.accept("LOW_PRIORITY");
            if !cursor.accept("WRITE") {
                return Err(cursor.unexpected("READ or WRITE"));
            }
            cursor.accept("CONCURRENT");
            true
        };
        tables.push(LockedTable { name, writes });
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    let wait_s = if cursor.accept("WAIT") {
        Some(cursor.integer().ok_or_else(|| cursor.unexpected("seconds"))?)
    } else {
        cursor.accept("NOWAIT").then_some(0)
    };
    end(cursor)?;
    Ok(SessionStatement::LockTables { tables, wait_s })
}
