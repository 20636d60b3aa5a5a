//! Functions that matter to routing: those whose answer belongs to the client's session
//! (spliced in as literals, since connections to shards are shared), those that hold
//! state on a connection, and those that give another value on every shard.

use crate::{
    lexer::TokenKind,
    parse::{Pieces, into_variables},
    plan::Refusal,
    planner::sequence,
    word::Marks,
};
use std::ops::Range;

/// What may be evaluated twice, and must not be.
pub(crate) const UNSTEADY: &[&str] = &[
    "RAND",
    "UUID",
    "UUID_SHORT",
    "UUID_V4",
    "UUID_V7",
    "SYS_GUID",
    "RANDOM_BYTES",
    "SLEEP",
    "ROWNUM",
];

/// Functions whose answer belongs to the client's session.
const SESSION_FUNCTIONS: &[&str] = &[
    "CONNECTION_ID",
    "LAST_INSERT_ID",
    "USER",
    "SESSION_USER",
    "SYSTEM_USER",
    "CURRENT_USER",
    "CURRENT_ROLE",
    "FOUND_ROWS",
    "ROW_COUNT",
];

/// Whether a function tells of the client's session, or holds something for it.
pub(crate) fn is_of_session(name: &[u8]) -> bool {
    let is = |one: &&str| one.as_bytes().eq_ignore_ascii_case(name);
    SESSION_FUNCTIONS.iter().chain(LOCKS).any(is)
}

/// Whether a statement has any of [`WORDS`].
pub(crate) fn are_any(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(Marks::CALL)
}

/// Whether a function is called anywhere.
pub(crate) fn calls(pieces: &Pieces<'_>, range: Range<usize>, names: &[&str]) -> Option<usize> {
    range.into_iter().find(|&index| {
        pieces.is(index + 1, TokenKind::LeftParen) && pieces.is_any_word(index, names)
    })
}

/// What may stand before a parenthesis where no row is read without a lock: syntax, and functions
/// that look at their arguments, at the session and at the clock alone.
const ROWLESS: &[&str] = &[
    "AND",
    "OR",
    "XOR",
    "NOT",
    "IN",
    "AS",
    "BETWEEN",
    "LIKE",
    "VALUES",
    "VALUE",
    "SET",
    "WHERE",
    "THEN",
    "ELSE",
    "WHEN",
    "CASE",
    "INTERVAL",
    "BY",
    "ON",
    "USING",
    "ABS",
    "CAST",
    "CEIL",
    "CEILING",
    "CHAR_LENGTH",
    "COALESCE",
    "CONCAT",
    "CONCAT_WS",
    "CONVERT",
    "CRC32",
    "CURDATE",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURTIME",
    "DATE",
    "DATEDIFF",
    "DATE_ADD",
    "DATE_FORMAT",
    "DATE_SUB",
    "DAY",
    "FLOOR",
    "FROM_UNIXTIME",
    "GREATEST",
    "HEX",
    "HOUR",
    "IF",
    "IFNULL",
    "INSERT",
    "INSTR",
    "ISNULL",
    "JSON_ARRAY",
    "JSON_ARRAY_APPEND",
    "JSON_EXTRACT",
    "JSON_MERGE_PATCH",
    "JSON_OBJECT",
    "JSON_REMOVE",
    "JSON_REPLACE",
    "JSON_SET",
    "JSON_UNQUOTE",
    "LAST_INSERT_ID",
    "LEAST",
    "LEFT",
    "LENGTH",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "LOCATE",
    "LOWER",
    "LPAD",
    "LTRIM",
    "MD5",
    "MINUTE",
    "MOD",
    "MONTH",
    "NOW",
    "NULLIF",
    "POW",
    "POWER",
    "RAND",
    "REPEAT",
    "REPLACE",
    "RIGHT",
    "ROUND",
    "RPAD",
    "RTRIM",
    "SECOND",
    "SHA1",
    "SHA2",
    "SIGN",
    "SQRT",
    "SUBSTR",
    "SUBSTRING",
    "SYSDATE",
    "TIMESTAMPADD",
    "TIMESTAMPDIFF",
    "TRIM",
    "TRUNCATE",
    "UNHEX",
    "UNIX_TIMESTAMP",
    "UPPER",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
    "UUID",
    "YEAR",
];

/// Whether no row is read without a lock from piece `from` on: there is no query, and no call of what may
/// hold one. Of a statement that writes, or has a locking clause; of one table.
pub(crate) fn locks_all_it_reads(pieces: &Pieces<'_>, from: usize) -> bool {
    (from..pieces.len()).all(|index| match pieces.kind(index) {
        Some(TokenKind::Word) if pieces.is_any_word(index, &["SELECT", "WITH", "TABLE"]) => false,
        Some(TokenKind::Word) if pieces.is(index + 1, TokenKind::LeftParen) => {
            pieces.is_any_word(index, ROWLESS)
        }
        Some(TokenKind::QuotedIdentifier) => !pieces.is(index + 1, TokenKind::LeftParen),
        Some(_) | None => true,
    })
}

/// Functions that lock by name on one server.
pub(crate) const LOCKS: &[&str] =
    &["GET_LOCK", "RELEASE_LOCK", "RELEASE_ALL_LOCKS", "IS_FREE_LOCK", "IS_USED_LOCK"];

/// Other words that are looked for.
const OTHER_WORDS: &[&str] = &[
    "INTO",
    "SQL_CALC_FOUND_ROWS",
    "NEXT",
    "PREVIOUS",
    "NEXTVAL",
    "LASTVAL",
    "SETVAL",
    "EXPANSION",
    "ROWNUM",
];

/// All words of [`super::session_call`] and [`check`].
pub(crate) const WORDS: &[&[&str]] = &[SESSION_FUNCTIONS, LOCKS, OTHER_WORDS];

/// Refuses what cannot be right on shared connections to several servers.
pub(crate) fn check(pieces: &Pieces<'_>) -> Result<(), Refusal> {
    if let Some(name) = quoted_call(pieces) {
        return Err(Refusal::not_supported(
            format!("the built-in function {name} is called by a quoted name"),
            "remove the quotes around its name",
        ));
    }
    if !pieces.has_marked(Marks::CALL) {
        return Ok(());
    }
    for index in 0..pieces.len() {
        if pieces.is_word(index, "INTO") && pieces.is_any_word(index + 1, &["OUTFILE", "DUMPFILE"])
        {
            return Err(Refusal::not_supported(
                "INTO OUTFILE would write a file on a shard's machine",
                "read the rows with SELECT and write the file on the client's side",
            ));
        }
    }
    Ok(())
}

/// A quoted call of a function that planning must recognize, which it does by unquoted words.
fn quoted_call(pieces: &Pieces<'_>) -> Option<String> {
    let writes = pieces.is_any_word(0, &["INSERT", "REPLACE", "UPDATE", "DELETE"]);
    let is_call = |at: &usize| {
        pieces.is(*at, TokenKind::QuotedIdentifier)
            && pieces.is(at + 1, TokenKind::LeftParen)
            && !pieces.is(at - 1, TokenKind::Dot)
            && !pieces
                .is_any_word(at - 1, &["INSERT", "REPLACE", "IGNORE", "INTO", "TABLE", "WITH"])
    };
    let is_watched = |name: &str| {
        let is_among = |names: &[&str]| names.iter().any(|one| one.eq_ignore_ascii_case(name));
        // USER is a keyword, so its quoted form is a stored function.
        (is_of_session(name.as_bytes()) && !is_among(&["USER"])) || (writes && is_among(UNSTEADY))
    };
    let names = (1..pieces.len()).filter(is_call).filter_map(|at| pieces.identifier(at));
    names.filter(|name| is_watched(name)).map(|name| name.to_uppercase()).next()
}

/// Whether a write's LAST_INSERT_ID(expr) must be kept in a variable, because the OK packet comes
/// too late for a LAST_INSERT_ID() in the same statement, or cannot carry a 0.
pub(crate) fn keeps_insert_id(pieces: &Pieces<'_>) -> bool {
    if !sets_insert_id(pieces) {
        return false;
    }
    let is_read = |at: usize| {
        pieces.is_word(at, "LAST_INSERT_ID") && pieces.is(at + 2, TokenKind::RightParen)
    };
    let first_set = insert_ids(pieces).next().unwrap_or_default();
    let is_update = pieces.is_word(0, "UPDATE");
    (if is_update { 0 } else { first_set }..pieces.len()).any(is_read)
        || insert_ids(pieces).any(|at| {
            is_update
                && pieces.is(at + 3, TokenKind::RightParen)
                && pieces.is(at + 2, TokenKind::Integer)
        })
}

/// Calls that give LAST_INSERT_ID() another value.
pub(crate) fn insert_ids(pieces: &Pieces<'_>) -> impl Iterator<Item = usize> {
    (0..pieces.len()).filter(|&index| {
        pieces.is(index + 1, TokenKind::LeftParen)
            && pieces.is_word(index, "LAST_INSERT_ID")
            && !pieces.is(index + 2, TokenKind::RightParen)
    })
}

/// Whether a query gives LAST_INSERT_ID() another value, which the server that ran it knows afterwards.
pub(crate) fn sets_insert_id(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(Marks::CALL) && insert_ids(pieces).next().is_some()
}

/// Whether a query says how many rows there are without its LIMIT, which the server that ran it
/// knows afterwards.
pub(crate) fn counts_found_rows(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(Marks::CALL)
        && (0..pieces.len()).any(|index| pieces.is_word(index, "SQL_CALC_FOUND_ROWS"))
}

/// Whether user variables are assigned within the statement; a sequence's last number is one.
pub(crate) fn assigns_variables(pieces: &Pieces<'_>) -> bool {
    sequence::is_changed(pieces)
        || keeps_insert_id(pieces)
        || (0..pieces.len()).any(|index| {
            pieces.is(index, TokenKind::UserVariable) && pieces.is(index + 1, TokenKind::Assign)
        })
}

/// Refuses them where several shards would each assign them.
pub(crate) fn assigned_once(assigns_variables: bool) -> Result<(), Refusal> {
    if !assigns_variables {
        return Ok(());
    }
    Err(Refusal::not_supported(
        "user variables are assigned by a statement that several shards execute",
        "change the rows of one shard at a time, or SET the variables before it",
    ))
}

/// Functions and words whose value differs between servers or calls.
const VOLATILE: &[&str] = &[
    "UUID",
    "UUID_SHORT",
    "UUID_V4",
    "UUID_V7",
    "SYS_GUID",
    "VERSION",
    "ENCRYPT",
    "CURRENT_ROLE",
    "PS_CURRENT_THREAD_ID",
    "RAND",
    "RANDOM_BYTES",
    "NOW",
    "SYSDATE",
    "CURDATE",
    "CURTIME",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
    "UNIX_TIMESTAMP",
    "CURRENT_TIMESTAMP",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "LOAD_FILE",
    "ROWNUM",
    "SLEEP",
];
const VOLATILE_WORDS: &[&str] = &[
    "CURRENT_TIMESTAMP",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
];

/// The first call whose value would differ between copies of a row.
pub(crate) fn volatile(pieces: &Pieces<'_>) -> Option<String> {
    volatile_in(pieces, 0..pieces.len())
}

/// The same in a part of a statement.
pub(crate) fn volatile_in(pieces: &Pieces<'_>, mut part: Range<usize>) -> Option<String> {
    let word = |index: usize| {
        pieces.is_any_word(index, VOLATILE_WORDS)
            || pieces.is(index, TokenKind::SystemVariable)
            || (pieces.is(index + 1, TokenKind::LeftParen) && pieces.is_any_word(index, VOLATILE))
    };
    let index = part.find(|&index| word(index))?;
    Some(String::from_utf8_lossy(pieces.text(index)).to_uppercase())
}

/// Whether it asks when the statement has begun. SYSDATE() does not: it is another moment in each row on one server too.
pub(crate) fn reads_clock(pieces: &Pieces<'_>) -> bool {
    calls(pieces, 0..pieces.len(), &["NOW", "CURDATE", "CURTIME", "UNIX_TIMESTAMP"]).is_some()
        || (0..pieces.len()).any(|index| pieces.is_any_word(index, VOLATILE_WORDS))
}

/// Whether rows are numbered as they come.
pub(crate) fn numbers_rows(pieces: &Pieces<'_>) -> bool {
    are_any(pieces) && calls(pieces, 0..pieces.len(), &["ROWNUM"]).is_some()
}

/// Refuses what goes on from row to row, where several shards would each begin it: RAND() with a constant seed too.
pub(crate) fn begun_once(pieces: &Pieces<'_>) -> Result<(), Refusal> {
    if numbers_rows(pieces) || sets_insert_id(pieces) {
        return Err(Refusal::not_supported(
            "ROWNUM() and LAST_INSERT_ID(expr) would go by the rows of each shard",
            "give the shard key a value in WHERE",
        ));
    }
    let is_seeded = |index: usize| {
        pieces.is(index + 1, TokenKind::LeftParen)
            && pieces.is_word(index, "RAND")
            && !pieces.is(index + 2, TokenKind::RightParen)
            // A column is a new seed in each row.
            && (pieces.identifier(index + 2).is_none() || pieces.is(index + 3, TokenKind::LeftParen))
    };
    if !(0..pieces.len()).any(is_seeded) {
        return Ok(());
    }
    Err(Refusal::not_supported(
        "RAND() with a seed would give the same numbers on each shard",
        "leave the seed out, or give the shard key a value in WHERE",
    ))
}

/// Whether a query leaves something for the session on its connection.
pub(crate) fn leaves_values(pieces: &Pieces<'_>) -> bool {
    assigns_variables(pieces)
        || counts_found_rows(pieces)
        || sets_insert_id(pieces)
        || has_into(pieces)
}

/// Whether a query has `INTO @a`.
pub(crate) fn has_into(pieces: &Pieces<'_>) -> bool {
    are_any(pieces) && (0..pieces.len()).any(|index| into_variables(pieces, index) > 0)
}

/// Whether a function is called that puts values into JSON.
pub(crate) fn makes_json(pieces: &Pieces<'_>, mut part: Range<usize>) -> bool {
    let makers = ["JSON_OBJECT", "JSON_ARRAY", "JSON_SET", "JSON_INSERT", "JSON_REPLACE"];
    part.any(|at| {
        makers.iter().any(|name| {
            pieces
                .text(at)
                .get(..name.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
        })
    })
}
