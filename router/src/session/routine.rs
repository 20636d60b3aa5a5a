//! Parses CREATE and DROP of functions and procedures. Every shard has every function, and the
//! catalog records what each one reads. Servers only store procedures; sessions run them.

use super::{
    administrative::is_administrative,
    body_assignments::{assigned_system_variables, is_evaluation_setting},
    trigger,
};
use crate::lexer::contains_ignoring_case;
use crate::{
    bind::is_system_schema,
    call_dependencies,
    cursor::Cursor,
    lexer::{LexError, Lexer, SqlMode, TokenKind, Tokens},
    parse::Pieces,
    plan::{Refusal, Routine, RoutineStatement},
    planner::functions,
    procedure,
};
use shardline_model::function::FunctionDependencies;
use std::collections::BTreeSet;
use std::ops::Range;

/// Maximum number of tokens between CREATE and the object type.
const HEAD_TOKENS_MAX: usize = 12;
const VIEW_HEAD_TOKENS_MAX: usize = 18;
/// The types of stored program.
const PROGRAMS: [&str; 4] = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT"];
/// Keywords that start a compound statement.
pub(super) const COMPOUND: [&str; 6] = ["IF", "CASE", "LOOP", "REPEAT", "WHILE", "FOR"];
/// Keywords that make a body use something local to one server.
const OUTSIDE: &[&str] = &[
    "CALL", "LOAD", "OUTFILE", "DUMPFILE", "PREPARE", "EXECUTE", "TABLE", "CREATE", "ALTER",
    "DROP", "TRUNCATE", "SONAME",
];

/// Finds the keyword FUNCTION or PROCEDURE in a CREATE or DROP of a routine.
fn find_routine_keyword(tokens: &Tokens<'_>) -> Option<(usize, Routine)> {
    let starts = tokens.is_keyword(0, "CREATE") || tokens.is_keyword(0, "DROP");
    let others = ["TABLE", "VIEW", "TRIGGER", "EVENT", "INDEX", "DATABASE", "PACKAGE"];
    let mut head = (1..tokens.len().min(HEAD_TOKENS_MAX)).filter(|_| starts);
    head.find_map(|index| {
        let is = |word: &str| tokens.is_keyword(index, word);
        let routines = [Routine::Function, Routine::Procedure];
        let found = routines.into_iter().find(|routine| is(routine.word()));
        (found.is_some() || others.iter().any(|word| is(word))).then_some((index, found))
    })
    .and_then(|(index, found)| Some((index, found?)))
}

/// Whether the statement creates or drops a routine.
pub(super) fn is(tokens: &Tokens<'_>) -> bool {
    find_routine_keyword(tokens).is_some()
}

/// Whether the statement is about an event.
pub(super) fn is_event(tokens: &Tokens<'_>) -> bool {
    tokens.is_any_keyword(0, &["CREATE", "ALTER", "DROP", "RUN"])
        && object_keyword(tokens, 0).is_some_and(|at| tokens.is_keyword(at, "EVENT"))
}

/// Splits a text at semicolons into statements, keeping compound statements whole.
///
/// # Errors
/// The text cannot be tokenized.
pub fn pieces(sql: &[u8], mode: SqlMode) -> Result<Vec<Range<usize>>, LexError> {
    let tokens = Lexer::tokenize(sql, mode)?;
    let mut pieces = Vec::new();
    let (mut at, mut start) = (0, 0);
    while at < tokens.len() {
        let end = end_of_statement(&tokens, at);
        let place = tokens.get(end).map_or(sql.len()..sql.len(), |token| token.span.range());
        // Skip empty statements.
        if end > at {
            pieces.push(start..place.start);
        }
        (at, start) = (end + 1, place.end);
    }
    Ok(pieces)
}

/// Returns the semicolon that ends the statement starting at `first`, or the token count.
fn end_of_statement(tokens: &Tokens<'_>, first: usize) -> usize {
    let is = |at: usize, word: &str| tokens.is_keyword(at, word);
    let kind = |at: usize| tokens.kind(at);
    let compound = COMPOUND.iter().any(|word| is(first, word))
        || (is(first, "BEGIN") && is(first + 1, "NOT"))
        || ((is(first, "CREATE") || is(first, "ALTER")) && creates_program(tokens, first));
    let begins_statement = |at: usize| {
        at == first
            || kind(at - 1) == Some(TokenKind::Semicolon)
            || kind(at - 1) == Some(TokenKind::Colon)
            // After a procedure's parameters, or a trigger's FOLLOWS or PRECEDES clause.
            || kind(at - 1) == Some(TokenKind::RightParen)
            || (at > 1 && (is(at - 2, "FOLLOWS") || is(at - 2, "PRECEDES")))
            || ["ROW", "BEGIN", "THEN", "ELSE", "DO", "LOOP", "REPEAT"].iter().any(|word| is(at - 1, word))
    };
    let is_compound = |at: usize| COMPOUND.iter().any(|word| is(at, word));
    let mut depth = 0_usize;
    let mut at = first;
    while at < tokens.len() {
        if kind(at) == Some(TokenKind::Semicolon) && depth == 0 {
            return at;
        }
        if compound {
            if is(at, "END") {
                depth = depth.saturating_sub(1);
                // END IF, END CASE and so on.
                at += usize::from(is_compound(at + 1));
            } else if is(at, "BEGIN")
                || is(at, "CASE")
                || (is_compound(at)
                    && begins_statement(at)
                    && !is_call(tokens, at)
                    && (!is(at, "FOR") || is(at + 2, "IN")))
            {
                depth += 1;
            }
        }
        at += 1;
    }
    tokens.len()
}

/// Whether a CREATE or ALTER defines a stored program.
fn creates_program(tokens: &Tokens<'_>, first: usize) -> bool {
    let kind = object_keyword(tokens, first);
    kind.is_some_and(|at| tokens.is_any_keyword(at, &PROGRAMS))
}

/// Finds the object type keyword of a CREATE or ALTER that defines a view or a stored program.
pub(crate) fn defined_object(tokens: &Tokens<'_>) -> Option<usize> {
    let defines = tokens.is_keyword(0, "CREATE") || tokens.is_keyword(0, "ALTER");
    // `ALGORITHM`, `DEFINER` and `SQL SECURITY` may precede a view's keyword.
    let mut head = (0..VIEW_HEAD_TOKENS_MAX).take_while(|_| defines);
    let at = head.find(|at| is_object_keyword(tokens, *at))?;
    PROGRAMS.iter().chain(&["VIEW"]).any(|word| tokens.is_keyword(at, word)).then_some(at)
}

/// Finds the first object type keyword of the statement that starts at `first`.
pub(crate) fn object_keyword(tokens: &Tokens<'_>, first: usize) -> Option<usize> {
    (first..first + HEAD_TOKENS_MAX).find(|at| is_object_keyword(tokens, *at))
}

fn is_object_keyword(tokens: &Tokens<'_>, at: usize) -> bool {
    let others =
        ["TABLE", "VIEW", "INDEX", "DATABASE", "SCHEMA", "USER", "ROLE", "SEQUENCE", "PREPARE"];
    PROGRAMS.iter().chain(&others).any(|word| tokens.is_keyword(at, word))
}

/// Whether this is the function IF() or REPEAT(), recognized by a comma between arguments.
fn is_call(tokens: &Tokens<'_>, at: usize) -> bool {
    if tokens.kind(at + 1) != Some(TokenKind::LeftParen) {
        return false;
    }
    let mut depth = 0_usize;
    for at in at + 1..tokens.len() {
        match tokens.kind(at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) if depth <= 1 => return false,
            Some(TokenKind::RightParen) => depth -= 1,
            Some(TokenKind::Comma) if depth == 1 => return true,
            _ => {}
        }
    }
    false
}

/// Whether a text is one statement despite its semicolons, because it has a compound body.
pub(crate) fn is_block(tokens: &Tokens<'_>) -> bool {
    let holds = |index: usize| {
        tokens.is_keyword(index, "BEGIN")
            || COMPOUND.iter().any(|word| {
                tokens.is_keyword(index, word)
                    && (*word != "FOR" || tokens.is_keyword(index + 2, "IN"))
            })
    };
    is_compound(tokens)
        || ((is(tokens) || trigger::is(tokens) || is_event(tokens)) && (0..tokens.len()).any(holds))
}

/// Whether the text is a compound statement outside a stored program.
fn is_compound(tokens: &Tokens<'_>) -> bool {
    let block = ["BEGIN", "NOT", "ATOMIC"];
    tokens.is_any_keyword(0, &COMPOUND)
        || (0..).zip(block).all(|(index, word)| tokens.is_keyword(index, word))
}

/// Whether the text is a compound statement, SIGNAL, RESIGNAL or GET DIAGNOSTICS outside a program.
pub(super) fn is_program(tokens: &Tokens<'_>) -> bool {
    is_compound(tokens) || tokens.is_any_keyword(0, &["SIGNAL", "RESIGNAL", "GET"])
}

pub(super) fn recognise(
    tokens: &Tokens<'_>,
    database: Option<&str>,
) -> Result<RoutineStatement, Refusal> {
    let (at, routine) = find_routine_keyword(tokens).unwrap_or((0, Routine::Function));
    let mut cursor = Cursor { tokens, index: at + 1 };
    if tokens.is_keyword(0, "DROP") {
        let if_exists = cursor.accept("IF EXISTS");
        let name = cursor.table(database)?;
        super::end(&cursor)?;
        return Ok(RoutineStatement::Drop { routine, name, if_exists });
    }
    let head = |word: &str| (1..at).any(|index| tokens.is_keyword(index, word));
    if head("AGGREGATE") {
        return Err(Refusal::not_supported(
            "stored aggregate functions are not supported: they would see only one shard's rows",
            "aggregate in the application",
        ));
    }
    let if_not_exists = cursor.accept("IF NOT EXISTS");
    let name = cursor.table(database)?;
    // Omit what precedes the keyword: each server uses its own definer account.
    let text = tokens.get(at).zip(tokens.body_range(at));
    let text = text.map(|(keyword, body)| keyword.span.range().start..body.end);
    let text = text.unwrap_or_default();
    let uses = match routine {
        Routine::Function => Some(Box::new(uses_of(tokens, cursor.index, &name.database)?)),
        // Report unsupported features when the procedure is created.
        Routine::Procedure => {
            procedure::read(tokens.sql.get(text.clone()).unwrap_or_default(), tokens.mode)?;
            None
        }
    };
    Ok(RoutineStatement::Create {
        routine,
        name,
        if_not_exists,
        or_replace: head("REPLACE"),
        text,
        uses,
    })
}

/// The dependencies of a function in `database`, from a server's SHOW CREATE FUNCTION.
pub fn function_dependencies(create: &str, mode: SqlMode, database: &str) -> FunctionDependencies {
    let read = Lexer::tokenize(create.as_bytes(), mode)
        .ok()
        .and_then(|tokens| uses_of(&tokens, find_routine_keyword(&tokens)?.0 + 2, database).ok());
    // A proxy checks each statement of a body that it runs itself.
    read.unwrap_or_else(|| FunctionDependencies { needs_proxy: true, ..Default::default() })
}

/// Validates a function whose parameters start at token `from` and returns its dependencies.
fn uses_of(
    tokens: &Tokens<'_>,
    from: usize,
    database: &str,
) -> Result<FunctionDependencies, Refusal> {
    if (from..tokens.len()).any(|at| tokens.is_keyword(at, "SONAME")) {
        let reason = "a loadable function must be installed on every server";
        return Err(Refusal::not_supported(reason, "run CREATE FUNCTION on each of them"));
    }
    let uses = call_dependencies::uses(&Pieces::from_tokens(tokens), database);
    let SideEffects { writes, needs_proxy, variables } = SideEffects::of(tokens, from);
    let reads_system = uses.tables.iter().any(|(database, _)| is_system_schema(database));
    Ok(FunctionDependencies { writes, variables, needs_proxy: needs_proxy || reads_system, ..uses })
}

/// What the body of a function or trigger does besides computing and reading.
pub(super) struct SideEffects {
    /// It changes or locks rows.
    pub(super) writes: bool,
    /// It uses the session, or something else that no single server has.
    pub(super) needs_proxy: bool,
    /// See [`FunctionDependencies::variables`].
    pub(super) variables: BTreeSet<String>,
}

impl SideEffects {
    /// Analyzes the tokens from index `from`.
    pub(super) fn of(tokens: &Tokens<'_>, from: usize) -> Self {
        let is = |at: usize, words: &[&str]| words.iter().any(|word| tokens.is_keyword(at, word));
        let is_call = |at: usize| tokens.kind(at + 1) == Some(TokenKind::LeftParen);
        // INSERT() and REPLACE() are functions.
        let writes = |at: usize| {
            is(at, &["UPDATE"])
                || (is(at, &["FOR"]) && is(at + 1, &["SHARE"]))
                || (is(at, &["LOCK", "INSERT", "REPLACE", "DELETE"]) && !is_call(at))
        };
        let needs_proxy = |at: usize| match is_call(at) {
            _ if is(at, &["CURRENT_USER", "CURRENT_ROLE"]) || is_administrative(tokens, at) => true,
            true => {
                is(at, &["MATCH", "NEXTVAL", "LASTVAL", "SETVAL", "LOAD_FILE"])
                    || functions::is_of_session(tokens.text(at))
            }
            false => {
                // A binlog does not show whose savepoint a ROLLBACK TO names. The proxy's names do.
                is(at, OUTSIDE)
                    || is(at, &["ROLLBACK"])
                    || (is(at, &["FOR"])
                        && (is(at + 1, &["SYSTEM_TIME"]) || is(at.wrapping_sub(1), &["VALUE"])))
                    || (is(at, &["HANDLER"]) && !is(at + 1, &["FOR"]))
            }
        };
        let variables =
            (from..tokens.len()).filter(|at| tokens.kind(*at) == Some(TokenKind::UserVariable));
        let variables = variables.map(|at| String::from_utf8_lossy(tokens.text(at)).into_owned());
        let (settings, others): (Vec<_>, Vec<_>) = assigned_system_variables(tokens, from)
            .into_iter()
            .partition(|it| is_evaluation_setting(it));
        // The proxy must know whether each statement cascades. The name may also be in a hint.
        let sets_checks = contains_ignoring_case(tokens.sql, "foreign_key_checks");
        Self {
            variables: variables.chain(settings.iter().map(|name| format!("@@{name}"))).collect(),
            writes: (from..tokens.len()).any(writes),
            needs_proxy: (from..tokens.len()).any(needs_proxy) || !others.is_empty() || sets_checks,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(sql: &str) -> Result<RoutineStatement, Refusal> {
        let tokens = Lexer::tokenize(sql.as_bytes(), SqlMode::default()).unwrap();
        assert!(is(&tokens), "{sql}");
        recognise(&tokens, Some("d"))
    }

    #[test]
    fn functions_of_their_arguments_are_made() {
        assert!(read("CREATE FUNCTION f(x INT) RETURNS INT RETURN (SELECT x + 1)").is_ok());
        let sql = "CREATE DEFINER=`a`@`%` FUNCTION f(x INT) RETURNS INT DETERMINISTIC BEGIN SET x = INSERT('a', 1, 1, 'b'); RETURN x; END";
        let Ok(RoutineStatement::Create { name, text, .. }) = read(sql) else { panic!("{sql}") };
        assert_eq!((name.database.as_str(), name.table.as_str()), ("d", "f"));
        assert!(sql[text].starts_with("FUNCTION f(x INT)"));
    }

    #[test]
    fn blocks_are_not_cut() {
        let pieces = |sql: &str| {
            let pieces = pieces(sql.as_bytes(), SqlMode::default()).unwrap();
            pieces.into_iter().map(|piece| sql[piece].trim().to_owned()).collect::<Vec<_>>()
        };
        let procedure = "CREATE PROCEDURE p(a INT) BEGIN IF a THEN SELECT IF(a, 1, 2); ELSE CASE a WHEN 1 THEN SET a = 2; END CASE; END IF; w: WHILE a DO SET a = CASE WHEN a THEN REPEAT('x', 2) END; END WHILE w; END";
        let text = format!("DROP PROCEDURE IF EXISTS p;; {procedure}; CALL p(1); ");
        assert_eq!(pieces(&text), ["DROP PROCEDURE IF EXISTS p", procedure, "CALL p(1)"]);
        assert_eq!(pieces("BEGIN; SELECT 1 end; COMMIT"), ["BEGIN", "SELECT 1 end", "COMMIT"]);
        assert_eq!(pieces("CREATE FUNCTION f() RETURNS INT RETURN 1; SELECT 2").len(), 2);
        assert_eq!(pieces("IF (1) THEN SELECT 1; END IF; SELECT 2").len(), 2);
        assert_eq!(
            pieces("CREATE PROCEDURE p(a INT) IF a THEN SELECT 1; END IF; SELECT 2").len(),
            2
        );
        let trigger = "CREATE TRIGGER x AFTER DELETE ON t FOR EACH ROW";
        for body in ["IF OLD.v THEN SIGNAL x; END IF", "FOLLOWS y IF (1) THEN SIGNAL x; END IF"] {
            assert_eq!(pieces(&format!("{trigger} {body}; SELECT 2")).len(), 2, "{body}");
        }
        assert!(pieces(" ; /* nothing */ ;").is_empty());
    }

    #[test]
    fn side_effects_are_recorded() {
        for body in [
            "RETURN (SELECT 1 FROM t FOR UPDATE)",
            "RETURN (SELECT (1) FROM mysql.user)",
            "RETURN NEXT VALUE FOR s",
            "BEGIN INSERT INTO t VALUES (1); RETURN 1; END",
        ] {
            let made = read(&format!("CREATE FUNCTION f() RETURNS INT {body}"));
            let Ok(RoutineStatement::Create { uses: Some(uses), .. }) = made else {
                panic!("{body}")
            };
            assert!(uses.has_side_effects(), "{body}");
        }
        assert_eq!(read("CREATE FUNCTION f RETURNS INT SONAME 'x.so'").unwrap_err().code, 1235);
        assert!(read("DROP FUNCTION IF EXISTS e.f").is_ok());
    }

    #[test]
    fn other_statements_are_none() {
        for sql in ["CREATE TABLE t (function INT)", "DROP VIEW v", "CREATE TRIGGER function_x"] {
            assert!(!is(&Lexer::tokenize(sql.as_bytes(), SqlMode::default()).unwrap()), "{sql}");
        }
    }
}
