//! Functions that affect routing: those that return session state (spliced in as literals, because
//! backend connections are shared), those that keep state on a connection, and those that return a
//! different value on each shard.

use crate::{
    lexer::TokenKind,
    parse::{Pieces, into_variables},
    plan::Refusal,
    planner::sequence,
    word::WordFlags,
};
use std::ops::Range;

/// Nondeterministic or side-effecting functions, which must not be evaluated twice.
pub(crate) const NONDETERMINISTIC: &[&str] = &[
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

/// Functions that return state of the client's session.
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

/// Whether a function returns session state or uses named locks.
pub(crate) fn is_of_session(name: &[u8]) -> bool {
    let is = |one: &&str| one.as_bytes().eq_ignore_ascii_case(name);
    SESSION_FUNCTIONS.iter().chain(LOCKS).any(is)
}

/// Whether a function's result depends on the server or connection that evaluates it.
pub(crate) fn depends_on_server(name: &[u8]) -> bool {
    is_of_session(name) || VOLATILE.iter().any(|it| it.as_bytes().eq_ignore_ascii_case(name))
}

/// Whether a statement has any of [`WORDS`].
pub(crate) fn has_special_words(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(WordFlags::CALL)
}

/// The token index of the first call in `range` to one of `names`.
pub(crate) fn calls(pieces: &Pieces<'_>, range: Range<usize>, names: &[&str]) -> Option<usize> {
    range.into_iter().find(|&index| {
        pieces.is(index + 1, TokenKind::LeftParen) && pieces.is_any_word(index, names)
    })
}

/// Words that may precede a parenthesis without implying a nonlocking read: keywords, and functions
/// that depend only on their arguments, the session and the clock.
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

/// Whether the tokens from `from` on have no subquery and no call that could contain one, so that
/// every row read is locked. Valid for single-table writes and locking reads.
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

/// The named-lock functions, whose locks are local to one server.
pub(crate) const LOCKS: &[&str] =
    &["GET_LOCK", "RELEASE_LOCK", "RELEASE_ALL_LOCKS", "IS_FREE_LOCK", "IS_USED_LOCK"];

/// Other words that planning looks for.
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

/// All words that [`super::session_call`] and [`check`] look for.
pub(crate) const WORDS: &[&[&str]] = &[SESSION_FUNCTIONS, LOCKS, OTHER_WORDS];

/// Refuses constructs that cannot work on shared connections to multiple servers.
pub(crate) fn check(pieces: &Pieces<'_>) -> Result<(), Refusal> {
    if let Some(name) = quoted_call(pieces) {
        return Err(Refusal::not_supported(
            format!("calling built-in function {name} by a quoted name is not supported"),
            "remove the quotes around the function name",
        ));
    }
    if !pieces.has_marked(WordFlags::CALL) {
        return Ok(());
    }
    for index in 0..pieces.len() {
        if pieces.is_word(index, "INTO") && pieces.is_any_word(index + 1, &["OUTFILE", "DUMPFILE"])
        {
            return Err(Refusal::not_supported(
                "INTO OUTFILE and INTO DUMPFILE would write a file on a shard's host",
                "SELECT the rows and write the file on the client",
            ));
        }
    }
    Ok(())
}

/// Finds a quoted call to a function that the planner recognizes only when unquoted.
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
        (is_of_session(name.as_bytes()) && !is_among(&["USER"]))
            || (writes && is_among(NONDETERMINISTIC))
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

/// Token indexes of the `LAST_INSERT_ID(expr)` calls.
pub(crate) fn insert_ids(pieces: &Pieces<'_>) -> impl Iterator<Item = usize> {
    (0..pieces.len()).filter(|&index| {
        pieces.is(index + 1, TokenKind::LeftParen)
            && pieces.is_word(index, "LAST_INSERT_ID")
            && !pieces.is(index + 2, TokenKind::RightParen)
    })
}

/// Whether a statement calls `LAST_INSERT_ID(expr)`, which sets state on its connection.
pub(crate) fn sets_insert_id(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(WordFlags::CALL) && insert_ids(pieces).next().is_some()
}

/// Whether a query has SQL_CALC_FOUND_ROWS, which leaves a row count on its connection.
pub(crate) fn counts_found_rows(pieces: &Pieces<'_>) -> bool {
    pieces.has_marked(WordFlags::CALL)
        && (0..pieces.len()).any(|index| pieces.is_word(index, "SQL_CALC_FOUND_ROWS"))
}

/// Whether a statement assigns user variables, including a sequence's last value.
pub(crate) fn assigns_variables(pieces: &Pieces<'_>) -> bool {
    sequence::is_changed(pieces)
        || keeps_insert_id(pieces)
        || (0..pieces.len()).any(|index| {
            pieces.is(index, TokenKind::UserVariable) && pieces.is(index + 1, TokenKind::Assign)
        })
}

/// Refuses user variable assignments in a statement that runs on multiple shards.
pub(crate) fn refuse_variable_assignment(assigns_variables: bool) -> Result<(), Refusal> {
    if !assigns_variables {
        return Ok(());
    }
    Err(Refusal::not_supported(
        "a cross-shard statement assigns user variables",
        "modify one shard at a time, or SET the variables before the statement",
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

/// Like [`volatile`], for a token range.
pub(crate) fn volatile_in(pieces: &Pieces<'_>, mut part: Range<usize>) -> Option<String> {
    let word = |index: usize| {
        pieces.is_any_word(index, VOLATILE_WORDS)
            || pieces.is(index, TokenKind::SystemVariable)
            || (pieces.is(index + 1, TokenKind::LeftParen) && pieces.is_any_word(index, VOLATILE))
    };
    let index = part.find(|&index| word(index))?;
    Some(String::from_utf8_lossy(pieces.text(index)).to_uppercase())
}

/// Whether a statement reads the statement timestamp. SYSDATE() does not; it varies per row.
pub(crate) fn reads_clock(pieces: &Pieces<'_>) -> bool {
    calls(pieces, 0..pieces.len(), &["NOW", "CURDATE", "CURTIME", "UNIX_TIMESTAMP"]).is_some()
        || (0..pieces.len()).any(|index| pieces.is_any_word(index, VOLATILE_WORDS))
}

/// Whether a statement calls ROWNUM().
pub(crate) fn numbers_rows(pieces: &Pieces<'_>) -> bool {
    has_special_words(pieces) && calls(pieces, 0..pieces.len(), &["ROWNUM"]).is_some()
}

/// Whether a statement calls RAND() with a seed that starts a sequence.
pub(crate) fn has_seeded_rand(pieces: &Pieces<'_>) -> bool {
    (0..pieces.len()).any(|index| {
        pieces.is(index + 1, TokenKind::LeftParen)
            && pieces.is_word(index, "RAND")
            && !pieces.is(index + 2, TokenKind::RightParen)
            // A column argument reseeds on every row.
            && (pieces.identifier(index + 2).is_none() || pieces.is(index + 3, TokenKind::LeftParen))
    })
}

/// Refuses functions with row-to-row state, such as seeded RAND(): each shard would restart it.
pub(crate) fn refuse_stateful_functions(pieces: &Pieces<'_>) -> Result<(), Refusal> {
    if numbers_rows(pieces) || sets_insert_id(pieces) {
        return Err(Refusal::not_supported(
            "ROWNUM() and LAST_INSERT_ID(expr) would be evaluated separately on each shard",
            "add a shard key value to the WHERE clause",
        ));
    }
    if !has_seeded_rand(pieces) {
        return Ok(());
    }
    Err(Refusal::not_supported(
        "RAND() with a seed would return the same sequence on each shard",
        "remove the seed, or add a shard key value to the WHERE clause",
    ))
}

/// Whether a query leaves session state on its backend connection.
pub(crate) fn leaves_values(pieces: &Pieces<'_>) -> bool {
    assigns_variables(pieces)
        || counts_found_rows(pieces)
        || sets_insert_id(pieces)
        || has_into(pieces)
}

/// Whether a query has `INTO @a`.
pub(crate) fn has_into(pieces: &Pieces<'_>) -> bool {
    has_special_words(pieces) && (0..pieces.len()).any(|index| into_variables(pieces, index) > 0)
}

/// Whether `part` calls a function that builds JSON from values.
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
