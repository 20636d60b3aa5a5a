//! Parses all forms of SET.

use crate::{
    cursor::Cursor,
    lexer::{CommentKind, Lexer, TokenKind, Tokens, charset},
    plan::{Assignment, Plan, Refusal, SessionStatement},
    reserved,
    session::{Prefix, Recognised},
};

/// Maximum number of assignments in one statement.
const ASSIGNMENTS_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq)]
enum Scope {
    Implied,
    Session,
    Global,
}

pub(super) fn recognise(cursor: &mut Cursor<'_, '_>) -> Result<Recognised, Refusal> {
    super::refused::statement(cursor)?;
    cursor.index += 1;
    if cursor.accept("STATEMENT") {
        return set_statement(cursor);
    }
    let mut assignments = Vec::new();
    loop {
        assignments.push(assignment(cursor)?);
        if assignments.len() > ASSIGNMENTS_MAX {
            return Err(Refusal::not_supported(
                format!("SET has more than {ASSIGNMENTS_MAX} assignments"),
                "split it into several statements",
            ));
        }
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    super::end(cursor)?;
    Ok(Recognised::Plan(Plan::Session(SessionStatement::Set { assignments })))
}

/// `SET STATEMENT name = value, .. FOR statement`.
fn set_statement(cursor: &mut Cursor<'_, '_>) -> Result<Recognised, Refusal> {
    while !cursor.at_end() && !cursor.is("FOR") {
        if let Some(name) = cursor.tokens.identifier(cursor.index) {
            reserved::variable(&name)?;
        }
        if !cursor.skip_parentheses() {
            cursor.index += 1;
        }
    }
    if !cursor.accept("FOR") {
        return Err(cursor.unexpected("FOR"));
    }
    if cursor.at_end() {
        return Err(cursor.unexpected("a statement"));
    }
    Ok(Recognised::Prefixed { prefix: Prefix::Set, statement: cursor.index })
}

/// Plans `SET STATEMENT .. FOR` for the session, which sets the variables, runs the statement at
/// token `statement`, and restores them.
///
/// # Errors
/// A variable cannot be set for a single statement.
pub(crate) fn for_statement(tokens: &Tokens<'_>, statement: usize) -> Result<Plan, Refusal> {
    let place = |index: usize| tokens.get(index).map_or(0, |token| token.span.range().start);
    let mut text = b"SET ".to_vec();
    text.extend_from_slice(&tokens.sql[place(2)..place(statement.saturating_sub(1))]);
    let set = Lexer::tokenize(&text, tokens.mode)?;
    match recognise(&mut Cursor::new(&set))? {
        Recognised::Plan(Plan::Session(SessionStatement::Set { assignments })) => {
            assignments.iter().try_for_each(may_stand_in_statement)?;
            let end = tokens.last().map_or(0, |token| token.span.range().end);
            let statement = place(statement)..end;
            Ok(Plan::Session(SessionStatement::SetFor { assignments, statement }))
        }
        _ => Err(Refusal::syntax("SET STATEMENT sets no variable", "write it as name = value")),
    }
}

/// Variables that servers reject in SET STATEMENT.
const NOT_IN_STATEMENT: [&str; 13] = [
    "autocommit",
    "character_set_client",
    "character_set_connection",
    "character_set_results",
    "collation_connection",
    "interactive_timeout",
    "last_insert_id",
    "sql_log_bin",
    "transaction_isolation",
    "transaction_read_only",
    "tx_isolation",
    "tx_read_only",
    "wait_timeout",
];

fn may_stand_in_statement(assignment: &Assignment) -> Result<(), Refusal> {
    match assignment {
        Assignment::Session { name, .. } if !NOT_IN_STATEMENT.contains(&name.as_str()) => Ok(()),
        _ => Err(Refusal::not_supported(
            "this variable cannot be set in SET STATEMENT",
            "use SET SESSION before the statement and restore the value afterwards",
        )),
    }
}

fn assignment(cursor: &mut Cursor<'_, '_>) -> Result<Assignment, Refusal> {
    match cursor.kind() {
        Some(TokenKind::UserVariable) => {
            let name = user_variable(cursor)?;
            return Ok(Assignment::UserVariable { name, value: value(cursor)? });
        }
        Some(TokenKind::SystemVariable) => return system_variable(cursor),
        _ => {}
    }
    if cursor.accept("NAMES") {
        return names(cursor, false);
    }
    if cursor.accept_any(&["CHARACTER SET", "CHARSET"]) {
        return names(cursor, true);
    }
    let scope = if cursor.accept("GLOBAL") {
        Scope::Global
    } else if cursor.accept_any(&["SESSION", "LOCAL"]) {
        Scope::Session
    } else {
        Scope::Implied
    };
    if cursor.is("TRANSACTION") && !is_assigned(cursor, cursor.index + 1) {
        cursor.index += 1;
        return transaction(cursor, scope);
    }
    if cursor.kind() == Some(TokenKind::SystemVariable) {
        return Err(cursor.unexpected("a variable name"));
    }
    let mut name = cursor.identifier().ok_or_else(|| cursor.unexpected("a variable name"))?;
    if cursor.accept_kind(TokenKind::Dot) {
        let part = cursor.identifier().ok_or_else(|| cursor.unexpected("a variable name"))?;
        name = format!("{name}.{part}");
    }
    scoped(cursor, scope, name)
}

fn is_assigned(cursor: &Cursor<'_, '_>, index: usize) -> bool {
    matches!(cursor.tokens.kind(index), Some(TokenKind::Equal | TokenKind::Assign))
}

fn scoped(cursor: &mut Cursor<'_, '_>, scope: Scope, name: String) -> Result<Assignment, Refusal> {
    // Restore tools set sql_log_bin. The session ignores it with a note, so binlogs stay complete.
    if scope == Scope::Global || !name.eq_ignore_ascii_case("sql_log_bin") {
        reserved::variable(&name)?;
    }
    let name = name.to_ascii_lowercase();
    let value = value(cursor)?;
    if name == "character_set_client" {
        check_charset(value.trim_matches(['\'', '"', '`']))?;
    }
    Ok(match scope {
        Scope::Global => Assignment::Global { name, value },
        Scope::Implied | Scope::Session => Assignment::Session { name, value },
    })
}

/// Parses `@name`, `@'name'` or `` @`name` ``. The server ignores case in these names.
pub(super) fn user_variable(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    let text = std::str::from_utf8(&cursor.tokens.text(cursor.index)[1..]).map_err(|_| {
        Refusal::not_supported(
            "the name of a user variable is not UTF-8",
            "use an ASCII name, or SET NAMES utf8mb4",
        )
    })?;
    let name = unquoted(text);
    if name.is_empty() {
        return Err(cursor.unexpected("a variable name"));
    }
    cursor.index += 1;
    Ok(name)
}

fn unquoted(text: &str) -> String {
    match text.chars().next() {
        Some(quote @ ('`' | '\'' | '"')) if text.len() >= 2 && text.ends_with(quote) => {
            text[1..text.len() - 1].replace(&format!("{quote}{quote}"), &quote.to_string())
        }
        _ => text.to_owned(),
    }
}

fn system_variable(cursor: &mut Cursor<'_, '_>) -> Result<Assignment, Refusal> {
    let text = String::from_utf8_lossy(&cursor.tokens.text(cursor.index)[2..]).into_owned();
    cursor.index += 1;
    let (scope, name) = match text.split_once('.') {
        Some((scope, name)) if scope.eq_ignore_ascii_case("global") => (Scope::Global, name),
        Some((scope, name))
            if scope.eq_ignore_ascii_case("session") || scope.eq_ignore_ascii_case("local") =>
        {
            (Scope::Session, name)
        }
        _ => (Scope::Implied, text.as_str()),
    };
    let name: Vec<String> = name.split('.').map(unquoted).collect();
    scoped(cursor, scope, name.join("."))
}

fn names(cursor: &mut Cursor<'_, '_>, character_set_only: bool) -> Result<Assignment, Refusal> {
    let mut charset = None;
    if !cursor.accept("DEFAULT") {
        let name = cursor.name_or_string().ok_or_else(|| cursor.unexpected("a character set"))?;
        check_charset(&name)?;
        charset = Some(name);
    }
    let mut collation = None;
    if !character_set_only && cursor.accept("COLLATE") && !cursor.accept("DEFAULT") {
        let name = cursor.name_or_string().ok_or_else(|| cursor.unexpected("a collation"))?;
        collation = Some(name);
    }
    Ok(Assignment::Names { charset, collation, character_set_only })
}

/// Checks that clients may send statements in a character set.
///
/// # Errors
/// The character set is ASCII-unsafe and the proxy does not convert it.
pub fn check_charset(name: &str) -> Result<(), Refusal> {
    if charset::is_allowed_for_clients(name) {
        return Ok(());
    }
    Err(Refusal::not_supported(
        format!(
            "client character set {name} is not supported: its multibyte characters may contain \
             quote and backslash bytes"
        ),
        "use utf8mb4; the servers convert to the columns' character sets",
    ))
}

fn transaction(cursor: &mut Cursor<'_, '_>, scope: Scope) -> Result<Assignment, Refusal> {
    let first = cursor.index;
    loop {
        let levels = ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
        let known = if cursor.accept("ISOLATION LEVEL") {
            cursor.accept_any(&levels)
        } else {
            cursor.accept_any(&["READ ONLY", "READ WRITE"])
        };
        if !known {
            return Err(cursor.unexpected("ISOLATION LEVEL, READ ONLY or READ WRITE"));
        }
        let comma = cursor.kind() == Some(TokenKind::Comma);
        let next = cursor.index + 1;
        let more =
            cursor.tokens.is_keyword(next, "READ") || cursor.tokens.is_keyword(next, "ISOLATION");
        if !comma || !more {
            break;
        }
        cursor.index = next;
    }
    let words: Vec<_> = (first..cursor.index)
        .map(|i| String::from_utf8_lossy(cursor.tokens.text(i)).to_ascii_uppercase())
        .collect();
    Ok(Assignment::Transaction {
        next_only: scope == Scope::Implied,
        global: scope == Scope::Global,
        characteristics: words.join(" ").replace(" ,", ","),
    })
}

/// `= expression` or `:= expression`: the expression's source text.
fn value(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    if !is_assigned(cursor, cursor.index) {
        return Err(cursor.unexpected("="));
    }
    cursor.index += 1;
    let first = cursor.index;
    cursor.skip_to_comma();
    if cursor.index == first {
        return Err(cursor.unexpected("an expression"));
    }
    let text = expression_source(cursor, first);
    String::from_utf8(text).map_err(|_| {
        Refusal::not_supported(
            "a value in SET is not valid UTF-8",
            "write the bytes as a hexadecimal literal, such as x'E9'",
        )
    })
}

/// Returns the source from token `first` to the cursor, dropping executable comment delimiters.
fn expression_source(cursor: &Cursor<'_, '_>, first: usize) -> Vec<u8> {
    let is_end = |kind| matches!(kind, CommentKind::ExecutableStart | CommentKind::ExecutableEnd);
    let inside = |at: u32| (at as usize) > first && (at as usize) < cursor.index;
    let crossed = cursor.tokens.comments.iter().any(|c| is_end(c.kind) && inside(c.before_token));
    if !crossed {
        return cursor.source(first).to_vec();
    }
    let mut text = Vec::new();
    for index in first..cursor.index {
        if index > first && !cursor.tokens.is_adjacent(index) {
            crate::lexer::push_space(&mut text);
        }
        text.extend_from_slice(cursor.tokens.text(index));
    }
    text
}
