//! Functions that matter to routing: those whose answer belongs to the client's session
//! (spliced in as literals, since connections to shards are shared), those that hold
//! state on a connection, and those that give another value on every shard.

use crate::{lexer::TokenKind, parse::Pieces, plan::Refusal, template::SessionValues, word::Marks};
use std::ops::Range;

/// What may be evaluated twice, and must not be.
pub(crate) const UNSTEADY: &[&str] =
    &["RAND", "UUID", "UUID_SHORT", "UUID_V4", "UUID_V7", "SYS_GUID", "RANDOM_BYTES", "SLEEP"];

/// A call that is replaced by the session's own value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionCall {
    pub(crate) pieces: Range<usize>,
    function: SessionFunction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionFunction {
    ConnectionId,
    LastInsertId,
    User,
    CurrentUser,
    CurrentRole,
    FoundRows,
    RowCount,
    ReadConsistency,
    ReadFrom,
    Socket,
    Port,
}

impl SessionCall {
    /// The value as SQL.
    pub(crate) fn text(&self, session: &SessionValues, no_escapes: bool) -> Vec<u8> {
        let quoted = |value: &str| {
            let mut text = Vec::new();
            crate::splice::write_string(value.as_bytes(), no_escapes, &mut text);
            text
        };
        // The same for BIGINT; -1 is 2^64 - 1 before the cast.
        let signed = |number: u64| format!("CAST({number}|0 AS SIGNED)").into_bytes();
        match self.function {
            SessionFunction::ConnectionId => session.connection_id.to_string().into_bytes(),
            // `| 0` makes a small number the BIGINT UNSIGNED that the function has.
            SessionFunction::LastInsertId => format!("({}|0)", session.last_insert_id).into_bytes(),
            SessionFunction::User => quoted(&session.user),
            SessionFunction::CurrentUser => quoted(&session.current_user),
            SessionFunction::CurrentRole => match &session.current_role {
                Some(role) => quoted(role),
                None => b"CAST(NULL AS CHAR)".to_vec(),
            },
            SessionFunction::FoundRows => signed(session.found_rows),
            SessionFunction::RowCount => signed(session.row_count.cast_unsigned()),
            SessionFunction::ReadConsistency => quoted(session.read_consistency),
            SessionFunction::ReadFrom => quoted(session.read_from),
            SessionFunction::Socket => quoted(&session.socket),
            SessionFunction::Port => format!("({}|0)", session.port).into_bytes(),
        }
    }
}

/// Names of such functions.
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

/// All calls of such functions.
pub(crate) fn session_calls(pieces: &Pieces<'_>) -> Vec<SessionCall> {
    if !pieces.has_marked(Marks::CALL) {
        return Vec::new();
    }
    (0..pieces.len()).filter_map(|index| session_call(pieces, index)).collect()
}

fn session_call(pieces: &Pieces<'_>, index: usize) -> Option<SessionCall> {
    let call = |length, function| Some(SessionCall { pieces: index..index + length, function });
    if pieces.is(index, TokenKind::SystemVariable) {
        let name = pieces.text(index).to_ascii_lowercase();
        return match name.as_slice() {
            b"@@last_insert_id"
            | b"@@identity"
            | b"@@session.last_insert_id"
            | b"@@session.identity" => call(1, SessionFunction::LastInsertId),
            b"@@pseudo_thread_id" | b"@@session.pseudo_thread_id" => {
                call(1, SessionFunction::ConnectionId)
            }
            b"@@shardline_read_consistency"
            | b"@@session.shardline_read_consistency"
            | b"@@local.shardline_read_consistency" => call(1, SessionFunction::ReadConsistency),
            b"@@shardline_read_from"
            | b"@@session.shardline_read_from"
            | b"@@local.shardline_read_from" => call(1, SessionFunction::ReadFrom),
            // Clients on the same host look there for a faster way to the server.
            b"@@socket" | b"@@global.socket" => call(1, SessionFunction::Socket),
            b"@@port" | b"@@global.port" => call(1, SessionFunction::Port),
            _ => None,
        };
    }
    if !pieces.is(index, TokenKind::Word) {
        return None;
    }
    let bare =
        pieces.is(index + 1, TokenKind::LeftParen) && pieces.is(index + 2, TokenKind::RightParen);
    let function = if pieces.is_word(index, "CONNECTION_ID") {
        SessionFunction::ConnectionId
    } else if pieces.is_word(index, "LAST_INSERT_ID") {
        SessionFunction::LastInsertId
    } else if pieces.is_any_word(index, &["USER", "SESSION_USER", "SYSTEM_USER"]) {
        SessionFunction::User
    } else if pieces.is_word(index, "CURRENT_USER") {
        SessionFunction::CurrentUser
    } else if pieces.is_word(index, "CURRENT_ROLE") {
        SessionFunction::CurrentRole
    } else if pieces.is_word(index, "FOUND_ROWS") {
        SessionFunction::FoundRows
    } else if pieces.is_word(index, "ROW_COUNT") {
        SessionFunction::RowCount
    } else {
        return None;
    };
    match (bare, function) {
        (true, _) => call(3, function),
        // It is a function without parentheses too.
        (false, SessionFunction::CurrentUser) => call(1, function),
        // So is this one on MariaDB, whose versions begin with 10.
        (false, SessionFunction::CurrentRole) if pieces.mode.server_version >= 100_000 => {
            call(1, function)
        }
        (false, _) => None,
    }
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

/// Other words that are refused.
const REFUSED_WORDS: &[&str] =
    &["INTO", "SQL_CALC_FOUND_ROWS", "NEXT", "PREVIOUS", "NEXTVAL", "LASTVAL", "SETVAL"];

/// All words of [`session_calls`] and [`check`].
pub(crate) const WORDS: &[&[&str]] = &[SESSION_FUNCTIONS, LOCKS, REFUSED_WORDS];

/// Refuses what cannot be right on shared connections to several servers.
pub(crate) fn check(pieces: &Pieces<'_>) -> Result<(), Refusal> {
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
        let last_value = pieces.are_words(index, &["PREVIOUS", "VALUE", "FOR"])
            || (pieces.is_word(index, "LASTVAL") && pieces.is(index + 1, TokenKind::LeftParen));
        if last_value {
            return Err(Refusal::not_supported(
                "the last number of a sequence is kept by a connection that sessions share",
                "keep what NEXTVAL() has said",
            ));
        }
    }
    // What is set within an expression may be set or not, and nobody could tell afterwards.
    let reads =
        pieces.is_any_word(0, &["SELECT", "WITH", "DO"]) || pieces.is(0, TokenKind::LeftParen);
    if reads && insert_ids(pieces).any(|index| !is_whole_item(pieces, index)) {
        return Err(Refusal::not_supported(
            "LAST_INSERT_ID(expr) stands within an expression of a query",
            "let it be a column by itself, use it in UPDATE ... SET, or keep the value in a user variable",
        ));
    }
    Ok(())
}

/// Calls that give LAST_INSERT_ID() another value.
fn insert_ids(pieces: &Pieces<'_>) -> impl Iterator<Item = usize> {
    (0..pieces.len()).filter(|&index| {
        pieces.is(index + 1, TokenKind::LeftParen)
            && pieces.is_word(index, "LAST_INSERT_ID")
            && !pieces.is(index + 2, TokenKind::RightParen)
    })
}

/// Whether a call is an item of SELECT or DO, so that each row evaluates it.
fn is_whole_item(pieces: &Pieces<'_>, index: usize) -> bool {
    let begins = index.checked_sub(1).is_some_and(|before| {
        pieces.is(before, TokenKind::Comma) || pieces.is_any_word(before, &["SELECT", "DO"])
    });
    let count = |kind| (0..index).filter(|&before| pieces.is(before, kind)).count();
    begins
        && count(TokenKind::LeftParen) == count(TokenKind::RightParen)
        && !(0..index).any(|before| pieces.is_any_word(before, &["FROM", "DISTINCT"]))
}

/// Whether a query gives LAST_INSERT_ID() another value, which the server that ran it knows afterwards.
pub(crate) fn sets_insert_id(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(Marks::CALL) && insert_ids(pieces).next().is_some()
}

/// Whether a number is taken from a sequence.
pub(crate) fn takes_numbers(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(Marks::CALL)
        && (calls(pieces, 0..pieces.len(), &["NEXTVAL", "SETVAL"]).is_some()
            || (0..pieces.len()).any(|index| pieces.are_words(index, &["NEXT", "VALUE", "FOR"])))
}

/// Whether a query says how many rows there are without its LIMIT, which the server that ran it
/// knows afterwards.
pub(crate) fn counts_found_rows(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(Marks::CALL)
        && (0..pieces.len()).any(|index| pieces.is_word(index, "SQL_CALC_FOUND_ROWS"))
}

/// Whether user variables are assigned within the statement.
pub(crate) fn assigns_variables(pieces: &Pieces<'_>) -> bool {
    (0..pieces.len()).any(|index| {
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

/// Refuses RAND() with a constant seed where several shards would each begin its sequence.
pub(crate) fn seeded_once(pieces: &Pieces<'_>) -> Result<(), Refusal> {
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
