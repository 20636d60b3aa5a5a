//! Calls that return state of the client's session. Backend connections are shared, so these calls
//! are replaced before the SQL is sent.

use crate::{
    lexer::TokenKind,
    parse::Pieces,
    planner::{functions, named_lock, sequence},
    table_refs,
    template::{INSERT_ID_VARIABLE, SessionValues, TIME_VARIABLES},
};
use shardline_model::catalog::Catalog;
use std::ops::Range;

/// A call that is replaced by the session's own value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionCall {
    pub(crate) pieces: Range<usize>,
    function: SessionFunction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SessionFunction {
    ConnectionId,
    LastInsertId,
    /// LAST_INSERT_ID() in a statement that may also set it.
    NewInsertId,
    ReleaseAllLocks,
    /// Fixed replacement SQL, the same for all sessions.
    FixedSql(Box<str>),
    User,
    CurrentUser,
    CurrentRole,
    FoundRows,
    RowCount,
    Warnings,
    Errors,
    ReadConsistency,
    ReadFrom,
    Socket,
    EventScheduler,
    Port,
    /// One of [`TIME_VARIABLES`], by its index.
    TimeVariable {
        index: usize,
        is_global: bool,
    },
}

impl SessionCall {
    pub(crate) fn written(pieces: Range<usize>, text: impl Into<Box<str>>) -> Self {
        Self { pieces, function: SessionFunction::FixedSql(text.into()) }
    }

    /// Renders the replacement as SQL.
    pub(crate) fn text(&self, session: &SessionValues, no_escapes: bool) -> Vec<u8> {
        let quoted = |value: &str| {
            let mut text = Vec::new();
            crate::splice::write_string(value.as_bytes(), no_escapes, &mut text);
            text
        };
        // Yields a signed BIGINT; -1 is 2^64 - 1 before the cast.
        let signed = |number: u64| format!("CAST({number}|0 AS SIGNED)").into_bytes();
        match &self.function {
            SessionFunction::FixedSql(text) => text.as_bytes().to_vec(),
            SessionFunction::NewInsertId => {
                format!("(IFNULL({INSERT_ID_VARIABLE}|0, {})|0)", session.last_insert_id)
                    .into_bytes()
            }
            SessionFunction::ReleaseAllLocks => {
                format!("(RELEASE_ALL_LOCKS() - {})", named_lock::signature(session.connection_id))
                    .into_bytes()
            }
            SessionFunction::ConnectionId => session.connection_id.to_string().into_bytes(),
            // `| 0` gives a small number the function's type, BIGINT UNSIGNED.
            SessionFunction::LastInsertId => format!("({}|0)", session.last_insert_id).into_bytes(),
            SessionFunction::User => quoted(&session.user),
            SessionFunction::CurrentUser => quoted(&session.current_user),
            SessionFunction::CurrentRole => match &session.current_role {
                Some(role) => quoted(role),
                None => b"CAST(NULL AS CHAR)".to_vec(),
            },
            SessionFunction::FoundRows => signed(session.found_rows),
            SessionFunction::RowCount => signed(session.row_count.cast_unsigned()),
            // Servers describe system variables as nullable.
            SessionFunction::Warnings => {
                format!("(IF(1,{},NULL)|0)", session.warnings).into_bytes()
            }
            SessionFunction::Errors => format!("(IF(1,{},NULL)|0)", session.errors).into_bytes(),
            SessionFunction::ReadConsistency => quoted(session.read_consistency),
            SessionFunction::ReadFrom => quoted(session.read_from),
            SessionFunction::EventScheduler => {
                quoted(if session.runs_events { "ON" } else { "OFF" })
            }
            SessionFunction::TimeVariable { index, is_global } => {
                let all = session.time_variables.as_ref();
                let own = all.and_then(|all| all[*index][usize::from(*is_global)].clone());
                let scope = if *is_global { "global." } else { "" };
                own.unwrap_or_else(|| format!("@@{scope}{}", TIME_VARIABLES[*index])).into_bytes()
            }
            SessionFunction::Socket => quoted(&session.socket),
            SessionFunction::Port => format!("({}|0)", session.port).into_bytes(),
        }
    }
}

/// Whether a trigger may clear the LAST_INSERT_ID(expr) value in the OK packet of an UPDATE.
pub(crate) fn hides_insert_id(
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    database: Option<&str>,
) -> bool {
    let has_triggers = |place: &Range<usize>| {
        let name = table_refs::named(pieces, place, database);
        let table = name.and_then(|(database, name)| catalog.table(&database, &name));
        table.is_some_and(|table| !table.triggers().is_empty())
    };
    pieces.is_word(0, "UPDATE")
        && functions::sets_insert_id(pieces)
        && table_refs::tables(pieces).iter().any(has_triggers)
}

/// Finds all calls in a statement that must be replaced.
pub(crate) fn all(
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    database: Option<&str>,
) -> Vec<SessionCall> {
    if !functions::has_special_words(pieces) {
        return Vec::new();
    }
    let mut calls: Vec<_> =
        (0..pieces.len()).filter_map(|index| session_call(pieces, index)).collect();
    // A write returns the value that it set in its OK packet.
    let is_query = pieces.is_any_word(0, &["SELECT", "WITH", "DO", "VALUES"])
        || pieces.is(0, TokenKind::LeftParen);
    let is_asked = calls.iter().any(|call| call.function == SessionFunction::LastInsertId);
    let needs_variable = match is_query {
        true => {
            let starts = Vec::from_iter(functions::insert_ids(pieces));
            // DO has no row that would show whether the call was evaluated.
            let is_hidden = || pieces.is_word(0, "DO") || !are_whole_items(pieces, &starts);
            !starts.is_empty() && (is_asked || is_hidden())
        }
        false => functions::keeps_insert_id(pieces) || hides_insert_id(pieces, catalog, database),
    };
    if needs_variable {
        for call in calls.iter_mut().filter(|call| call.function == SessionFunction::LastInsertId) {
            call.function = SessionFunction::NewInsertId;
        }
        let before = format!("({INSERT_ID_VARIABLE} := LAST_INSERT_ID(");
        calls.extend(
            functions::insert_ids(pieces).flat_map(|start| around(pieces, start, &before, "))")),
        );
    }
    for start in 0..pieces.len() {
        if pieces.is(start + 1, TokenKind::LeftParen) && pieces.is_word(start, "IS_USED_LOCK") {
            let [before, behind] = named_lock::around_holder();
            calls.extend(around(pieces, start, &before, &behind));
        }
    }
    calls
        .extend(sequence::calls(pieces).filter_map(|call| call.written(pieces, catalog, database)));
    calls
}

/// Replaces the text before and after a call's arguments.
fn around(pieces: &Pieces<'_>, start: usize, before: &str, behind: &str) -> Vec<SessionCall> {
    let end = pieces.after_parenthesis(start + 1);
    if !pieces.is(end - 1, TokenKind::RightParen) {
        return Vec::new();
    }
    vec![SessionCall::written(start..start + 2, before), SessionCall::written(end - 1..end, behind)]
}

/// Whether each of these calls, in ascending order, begins an item of SELECT or DO, so that each
/// row evaluates it.
fn are_whole_items(pieces: &Pieces<'_>, starts: &[usize]) -> bool {
    let (mut index, mut depth) = (0, 0_isize);
    for &start in starts {
        while index < start {
            if pieces.is_any_word(index, &["FROM", "DISTINCT"]) {
                return false;
            }
            depth += isize::from(pieces.is(index, TokenKind::LeftParen))
                - isize::from(pieces.is(index, TokenKind::RightParen));
            index += 1;
        }
        let begins = start.checked_sub(1).is_some_and(|before| {
            pieces.is(before, TokenKind::Comma) || pieces.is_any_word(before, &["SELECT", "DO"])
        });
        if !begins || depth != 0 {
            return false;
        }
    }
    !functions::has_into(pieces)
}

fn session_call(pieces: &Pieces<'_>, index: usize) -> Option<SessionCall> {
    let call = |length, function| Some(SessionCall { pieces: index..index + length, function });
    if pieces.is(index, TokenKind::SystemVariable) {
        let name = pieces.text(index).to_ascii_lowercase();
        let scopes = [&b"@@session."[..], b"@@local.", b"@@"];
        return match scopes.iter().find_map(|scope| name.strip_prefix(*scope))? {
            b"last_insert_id" | b"identity" => call(1, SessionFunction::LastInsertId),
            b"pseudo_thread_id" => call(1, SessionFunction::ConnectionId),
            b"warning_count" => call(1, SessionFunction::Warnings),
            b"error_count" => call(1, SessionFunction::Errors),
            b"shardline_read_consistency" => call(1, SessionFunction::ReadConsistency),
            b"shardline_read_from" => call(1, SessionFunction::ReadFrom),
            b"event_scheduler" | b"global.event_scheduler" => {
                call(1, SessionFunction::EventScheduler)
            }
            // Local clients read these to find a faster route to the server.
            b"socket" | b"global.socket" => call(1, SessionFunction::Socket),
            b"port" | b"global.port" => call(1, SessionFunction::Port),
            name => {
                let global = name.strip_prefix(b"global.");
                let is_it = |known: &&str| known.as_bytes() == global.unwrap_or(name);
                let index = TIME_VARIABLES.iter().position(is_it)?;
                call(1, SessionFunction::TimeVariable { index, is_global: global.is_some() })
            }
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
    } else if pieces.is_word(index, "RELEASE_ALL_LOCKS") {
        SessionFunction::ReleaseAllLocks
    } else {
        return None;
    };
    match (bare, &function) {
        (true, _) => call(3, function),
        // CURRENT_USER is also valid without parentheses.
        (false, SessionFunction::CurrentUser) => call(1, function),
        // So is CURRENT_ROLE on MariaDB.
        (false, SessionFunction::CurrentRole) if pieces.mode.is_mariadb() => call(1, function),
        (false, _) => None,
    }
}
