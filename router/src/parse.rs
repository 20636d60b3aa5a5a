//! Parses tokens into a sqlparser tree. The tree is only inspected, never printed. The column of
//! each location in it is a piece index plus one, which leads back to the byte span.
//!
//! Syntax that sqlparser would misread is replaced or removed first; the rest is [`AnalysisError`].

mod arguments;
mod size;

use crate::{
    dialect::ServerDialect, lexer::TokenKind, planner::sequence, table_refs, word::WordFlags,
};
use smallvec::SmallVec;
use sqlparser::{
    ast::Statement,
    keywords::Keyword,
    parser::Parser,
    tokenizer::{Location, Span as TreeSpan, Token, TokenWithSpan, Word},
};
use std::ops::Range;

pub(crate) use crate::pieces::Pieces;
pub use size::STACK_BYTES;

/// The statement could not be analyzed. It may still be valid on a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AnalysisError {
    /// The cause, for error messages.
    pub(crate) reason: String,
}

/// A successfully parsed statement.
#[derive(Debug)]
pub(crate) struct Parsed {
    /// Boxed, because it is several kilobytes and is passed around.
    pub(crate) statement: Box<Statement>,
}

/// Parses one statement.
pub(crate) fn parse(pieces: &Pieces<'_>) -> Result<Parsed, AnalysisError> {
    size::check(pieces)
        .map_err(|what| AnalysisError { reason: format!("the statement has {what}") })?;
    let tokens = tree_tokens(pieces)?;
    let dialect = ServerDialect;
    let mut parser = Parser::new(&dialect)
        .with_recursion_limit(size::NESTING_MAX * 4)
        .with_tokens_with_locations(tokens);
    let statement = if pieces.is_word(0, "SELECT") {
        // Equivalent to parse_statement, but avoids copying the Statement between calls.
        parser.parse_query().map(|query| Box::new(Statement::Query(query)))
    } else {
        parser.parse_statement().map(Box::new)
    };
    let statement = statement.map_err(|error| not_understood(pieces, &error))?;
    if parser.peek_token_ref().token != Token::EOF {
        let at = piece_of(&parser.peek_token_ref().span).unwrap_or(pieces.len());
        return Err(AnalysisError { reason: near(pieces, at) });
    }
    Ok(Parsed { statement })
}

/// Returns the piece at which a tree node starts.
pub(crate) fn piece_of(span: &TreeSpan) -> Option<usize> {
    usize::try_from(span.start.column).ok()?.checked_sub(1)
}

fn near(pieces: &Pieces<'_>, at: usize) -> String {
    let start = pieces.start_of(at);
    let end = (start + 40).min(pieces.sql.len());
    let text = String::from_utf8_lossy(pieces.sql.get(start..end).unwrap_or_default());
    format!("cannot parse the statement near '{text}' at byte {start}")
}

fn not_understood(pieces: &Pieces<'_>, error: &sqlparser::parser::ParserError) -> AnalysisError {
    // The parser reports "... at Line: 1, Column: N", where N identifies a piece.
    let text = error.to_string();
    let at = text
        .rsplit_once("Column: ")
        .and_then(|(_, number)| number.trim().parse::<usize>().ok())
        .map_or(pieces.len(), |column| column.saturating_sub(1));
    AnalysisError { reason: near(pieces, at) }
}

fn tree_tokens(pieces: &Pieces<'_>) -> Result<Vec<TokenWithSpan>, AnalysisError> {
    let mut tokens = Vec::with_capacity(pieces.len());
    let mut lists = JoinLists::new(pieces);
    let (mut index, mut left_out) = (0, Vec::<Range<usize>>::new());
    while index < pieces.len() {
        if let Some(range) = left_out.pop_if(|range| range.start <= index) {
            index = index.max(range.end);
            continue;
        }
        if pieces.is_marked(index, WordFlags::SKIPPED) {
            left_out.extend(arguments::left_out(pieces, index));
        }
        let skipped = skipped(pieces, index);
        if skipped > 0 {
            index += skipped;
            continue;
        }
        let location = Location::new(1, index as u64 + 1);
        let mut push = |token| {
            tokens.push(TokenWithSpan::new(token, TreeSpan::new(location, location)));
        };
        if let Some((others, end)) = substitute_tokens(pieces, index) {
            others.into_iter().for_each(push);
            index = end - 1;
        } else if lists.joins(pieces, index) {
            push(Token::make_keyword("CROSS"));
            push(Token::make_keyword("JOIN"));
        } else {
            let token = tree_token(pieces, index);
            push(token.ok_or_else(|| AnalysisError { reason: near(pieces, index) })?);
        }
        index += 1;
    }
    if pieces.is_word(0, "DELETE") {
        returning_first(pieces, &mut tokens);
    }
    Ok(tokens)
}

/// Returns substitute tokens for syntax that sqlparser lacks, and the piece after that syntax.
fn substitute_tokens(pieces: &Pieces<'_>, index: usize) -> Option<(Vec<Token>, usize)> {
    // An opaque value, like a variable.
    let unknown = || Token::make_word("@", Some('`'));
    let piece = pieces.get(index)?;
    if piece.marks.intersects(WordFlags::CALL) {
        return Some((vec![unknown()], sequence::SequenceCall::at(pieces, index)?.pieces.end));
    }
    if piece.kind == TokenKind::LeftBrace {
        // `{d '2026-01-31'}`
        let is_value =
            pieces.is(index + 2, TokenKind::String) && pieces.is(index + 3, TokenKind::RightBrace);
        return is_value.then(|| (vec![unknown()], index + 4));
    }
    if !piece.marks.intersects(WordFlags::RENAMED) {
        return None;
    }
    if pieces.is_any_word(index, SIDES) && pieces.is_word(index + 1, "FROM") {
        return Some((vec![word(pieces, index)?, unknown()], index + 1));
    }
    if pieces.are_words(index, &["SOUNDS", "LIKE"]) {
        return Some((vec![Token::make_keyword("REGEXP")], index + 2));
    }
    if pieces.is_word(index, "INTERVAL") && pieces.is(index + 1, TokenKind::LeftParen) {
        // With several arguments, INTERVAL is a function.
        let inside = index + 2..pieces.after_parenthesis(index + 1) - 1;
        let name = Token::make_word("INTERVAL", Some('`'));
        return (pieces.split_commas(inside).len() > 1).then(|| (vec![name], index + 1));
    }
    // JSON_TABLE becomes an opaque derived table.
    let end = json_table(pieces, index)?;
    let [select, null] = ["SELECT", "NULL"].map(Token::make_keyword);
    let hides_tables = (index..end).any(|at| pieces.is_any_word(at, &["SELECT", "TABLE"]));
    (!hides_tables).then(|| (vec![Token::LParen, select, null, Token::RParen], end))
}

/// Returns the end of a JSON_TABLE(..) that starts at `index`. The tree omits its column
/// references.
pub(crate) fn json_table(pieces: &Pieces<'_>, index: usize) -> Option<usize> {
    let begins = pieces.is_word(index, "JSON_TABLE") && pieces.is(index + 1, TokenKind::LeftParen);
    begins.then(|| pieces.after_parenthesis(index + 1).min(pieces.len()))
}

/// Moves a DELETE's RETURNING before ORDER BY and LIMIT, where sqlparser expects it.
fn returning_first(pieces: &Pieces<'_>, tokens: &mut [TokenWithSpan]) {
    let (mut depth, mut order) = (0, None);
    for place in 0..tokens.len() {
        let at = piece_of(&tokens[place].span).unwrap_or_default();
        depth += i32::from(tokens[place].token == Token::LParen)
            - i32::from(tokens[place].token == Token::RParen);
        match order {
            None if depth == 0 && pieces.is_any_word(at, &["ORDER", "LIMIT"]) => {
                order = Some(place)
            }
            Some(order) if depth == 0 && pieces.is_word(at, "RETURNING") => {
                return tokens[order..].rotate_left(place - order);
            }
            _ => {}
        }
    }
}

/// Finds commas that join tables where sqlparser expects none: `UPDATE a, b` and
/// `a LEFT JOIN (b, c)`.
struct JoinLists {
    /// Whether commas are joins, for the statement and for each open parenthesis.
    open: SmallVec<bool, 16>,
}

impl JoinLists {
    fn new(pieces: &Pieces<'_>) -> Self {
        Self { open: SmallVec::from(&[pieces.is_word(0, "UPDATE")]) }
    }

    fn joins(&mut self, pieces: &Pieces<'_>, index: usize) -> bool {
        match pieces.kind(index) {
            Some(TokenKind::LeftParen) => {
                let query = pieces.is_any_word(index + 1, &["SELECT", "WITH", "VALUES", "TABLE"]);
                let joined = index > 0 && pieces.is_word(index - 1, "JOIN") && !query;
                self.open.push(joined);
            }
            Some(TokenKind::RightParen) => {
                self.open.pop();
            }
            Some(TokenKind::Word) if pieces.is_word(index, "SET") => {
                if let [statement] = self.open.as_mut_slice() {
                    *statement = false;
                }
            }
            Some(TokenKind::Comma) => return self.open.last().copied().unwrap_or_default(),
            _ => {}
        }
        false
    }
}

/// Words that sqlparser treats as keywords of other SQL dialects.
const NOT_KEYWORDS: &[&str] = &[
    "ILIKE",
    "SIMILAR",
    "AT",
    "QUALIFY",
    "PREWHERE",
    "CONNECT",
    "OVERLAPS",
    "TOP",
    "FULL",
    "GLOB",
    "OPERATOR",
    "NOTNULL",
    "SETTINGS",
    "FORMAT",
    "FINAL",
    "SAMPLE",
    "TABLESAMPLE",
    "ANTI",
    "SEMI",
    "ASOF",
    "GLOBAL",
    "UNNEST",
    "STRUCT",
    "ARRAY",
    "MAP",
    "PIVOT",
    "UNPIVOT",
    "CLUSTER",
    "DISTRIBUTE",
    "SORT",
    "START",
    "MINUS",
    "QUALIFIED",
    "CUBE",
    "GROUPING",
    "TRY_CAST",
    "SAFE_CAST",
    "TRY_CONVERT",
    "OVERLAY",
    "ROLLUP_",
    "ISNULL",
    "APPLY",
    "EXCLUDE",
    "RENAME",
    "MATCH_RECOGNIZE",
    "OPENJSON",
    "XMLTABLE",
    "JSON_TABLE",
    "LISTAGG",
    "EMPTY",
];

/// Two-part units of INTERVAL and EXTRACT.
const COMPOUND_UNITS: &[&str] = &[
    "YEAR_MONTH",
    "DAY_HOUR",
    "DAY_MINUTE",
    "DAY_SECOND",
    "DAY_MICROSECOND",
    "HOUR_MINUTE",
    "HOUR_SECOND",
    "HOUR_MICROSECOND",
    "MINUTE_SECOND",
    "MINUTE_MICROSECOND",
    "SECOND_MICROSECOND",
];

/// The side keywords of TRIM().
const SIDES: &[&str] = &["BOTH", "LEADING", "TRAILING"];

/// Words that are replaced before sqlparser sees them.
pub(crate) const RENAMED_WORDS: &[&[&str]] =
    &[&["MOD", "DISTINCTROW", "SOUNDS", "INTERVAL"], COMPOUND_UNITS, NOT_KEYWORDS, SIDES];

fn tree_token(pieces: &Pieces<'_>, index: usize) -> Option<Token> {
    let piece = pieces.get(index)?;
    let quoted = |text: &str| Token::make_word(text, Some('`'));
    Some(match piece.kind {
        TokenKind::Word | TokenKind::Introducer => word(pieces, index)?,
        TokenKind::QuotedIdentifier => quoted(&pieces.identifier(index)?),
        TokenKind::String | TokenKind::NationalString => Token::SingleQuotedString(String::new()),
        TokenKind::Hex | TokenKind::Bit => Token::HexStringLiteral(String::new()),
        TokenKind::Integer | TokenKind::Decimal | TokenKind::Float => {
            Token::Number(std::str::from_utf8(pieces.text(index)).ok()?.to_owned(), false)
        }
        TokenKind::UserVariable | TokenKind::SystemVariable => quoted("@"),
        TokenKind::Parameter => Token::Placeholder("?".to_owned()),
        TokenKind::BackslashN => Token::make_keyword("NULL"),
        TokenKind::Comma => Token::Comma,
        TokenKind::LeftParen => Token::LParen,
        TokenKind::RightParen => Token::RParen,
        TokenKind::Dot => Token::Period,
        TokenKind::Assign if index > 0 && pieces.is(index - 1, TokenKind::UserVariable) => {
            Token::Assignment
        }
        TokenKind::Assign => Token::Eq,
        TokenKind::Plus => Token::Plus,
        TokenKind::Minus => Token::Minus,
        TokenKind::Star => Token::Mul,
        TokenKind::Slash => Token::Div,
        TokenKind::Percent => Token::Mod,
        TokenKind::Equal => Token::Eq,
        TokenKind::NullSafeEqual => Token::Spaceship,
        TokenKind::NotEqual => Token::Neq,
        TokenKind::Less => Token::Lt,
        TokenKind::LessEqual => Token::LtEq,
        TokenKind::Greater => Token::Gt,
        TokenKind::GreaterEqual => Token::GtEq,
        TokenKind::ShiftLeft => Token::ShiftLeft,
        TokenKind::ShiftRight => Token::ShiftRight,
        TokenKind::Pipe => Token::Pipe,
        TokenKind::PipePipe if pieces.mode.pipes_as_concat => Token::StringConcat,
        TokenKind::PipePipe => Token::make_keyword("OR"),
        TokenKind::Ampersand => Token::Ampersand,
        TokenKind::AmpersandAmpersand => Token::make_keyword("AND"),
        TokenKind::Caret => Token::Caret,
        TokenKind::Tilde => Token::Tilde,
        TokenKind::Exclamation => Token::ExclamationMark,
        TokenKind::Arrow => Token::Arrow,
        TokenKind::LongArrow => Token::LongArrow,
        TokenKind::Semicolon | TokenKind::LeftBrace | TokenKind::RightBrace | TokenKind::Colon => {
            return None;
        }
    })
}

fn word(pieces: &Pieces<'_>, index: usize) -> Option<Token> {
    let piece = pieces.get(index)?;
    let plain =
        |value| Some(Token::Word(Word { value, quote_style: None, keyword: piece.keyword }));
    let is_qualified = index > 0 && pieces.is(index - 1, TokenKind::Dot);
    if !is_qualified && is_reserved(piece.keyword) {
        return plain(String::new());
    }
    let text = std::str::from_utf8(pieces.text(index)).ok()?;
    let is = |word: &str| text.eq_ignore_ascii_case(word);
    if is_qualified {
        return Some(Token::make_word(text, Some('`')));
    }
    if !piece.marks.intersects(WordFlags::RENAMED) {
        return plain(text.to_owned());
    }
    if is("MOD") && ends_operand(pieces, index) {
        return Some(Token::Mod);
    }
    if is("DISTINCTROW") {
        return Some(Token::make_keyword("DISTINCT"));
    }
    if COMPOUND_UNITS.iter().any(|unit| is(unit)) {
        return Some(Token::make_keyword("DAY"));
    }
    if NOT_KEYWORDS.iter().any(|word| is(word)) {
        return Some(Token::make_word(text, Some('`')));
    }
    Some(Token::make_word(text, None))
}

/// Whether a keyword is reserved, so that sqlparser does not need its text. Lists only the most
/// frequent ones, to avoid copying their text several times.
fn is_reserved(keyword: Keyword) -> bool {
    use Keyword::{AND, BETWEEN, BY, DELETE, FROM, GROUP, IN, INTO, LIMIT, NOT, OR, ORDER};
    use Keyword::{SELECT, UPDATE, WHERE};
    matches!(
        keyword,
        AND | BETWEEN
            | BY
            | DELETE
            | FROM
            | GROUP
            | IN
            | INTO
            | LIMIT
            | NOT
            | OR
            | ORDER
            | SELECT
            | UPDATE
            | WHERE
    )
}

/// Whether the piece before `index` ends an operand, so that MOD is an operator.
fn ends_operand(pieces: &Pieces<'_>, index: usize) -> bool {
    let Some(before) = index.checked_sub(1) else { return false };
    match pieces.kind(before) {
        Some(TokenKind::RightParen | TokenKind::QuotedIdentifier | TokenKind::Parameter) => true,
        Some(TokenKind::UserVariable | TokenKind::SystemVariable) => true,
        Some(TokenKind::Word) => !pieces.is(index + 1, TokenKind::LeftParen),
        Some(kind) => kind.is_literal(),
        None => false,
    }
}

/// Statement modifiers that do not affect routing.
const MODIFIERS: &[&str] = &[
    "HIGH_PRIORITY",
    "LOW_PRIORITY",
    "DELAYED",
    "QUICK",
    "IGNORE",
    "STRAIGHT_JOIN",
    "SQL_SMALL_RESULT",
    "SQL_BIG_RESULT",
    "SQL_BUFFER_RESULT",
    "SQL_CACHE",
    "SQL_NO_CACHE",
    "SQL_CALC_FOUND_ROWS",
];

/// Words that start syntax which is hidden from sqlparser.
pub(crate) const SKIPPED_WORDS: &[&[&str]] =
    &[MODIFIERS, arguments::FUNCTIONS, &["LOCK", "FOR", "CHARACTER", "CHARSET", "INTO"]];

/// Counts the pieces at `index` to hide: modifiers, locking clauses, FOR SYSTEM_TIME and INTO.
fn skipped(pieces: &Pieces<'_>, index: usize) -> usize {
    if pieces.is(index, TokenKind::Dot) && is_all_of_deleted(pieces, index) {
        return 2;
    }
    if !pieces.is_marked(index, WordFlags::SKIPPED) {
        return 0;
    }
    if pieces.is_any_word(index, MODIFIERS) {
        let verb = (0..index)
            .rev()
            .find(|&i| !pieces.is_any_word(i, MODIFIERS) && !is_quantifier(pieces, i));
        let verbs = ["SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE"];
        return usize::from(verb.is_some_and(|verb| pieces.is_any_word(verb, &verbs)));
    }
    let locks = locking_clause(pieces, index);
    if locks > 0 {
        return locks;
    }
    if let Some(end) = table_refs::after_system_time(pieces, index) {
        return end - index;
    }
    // CAST(x AS CHAR(5) CHARACTER SET utf8mb4)
    if index > 0
        && (pieces.is_word(index - 1, "CHAR") || pieces.is(index - 1, TokenKind::RightParen))
    {
        if pieces.are_words(index, &["CHARACTER", "SET"]) {
            return 3.min(pieces.len() - index);
        }
        if pieces.is_word(index, "CHARSET") {
            return 2.min(pieces.len() - index);
        }
    }
    into_variables(pieces, index)
}

/// Whether this is the redundant `.*` in `DELETE t.*, u.* FROM ..`.
fn is_all_of_deleted(pieces: &Pieces<'_>, index: usize) -> bool {
    pieces.is(index + 1, TokenKind::Star)
        && pieces.is_word(0, "DELETE")
        && (1..index).all(|before| {
            !pieces.is(before, TokenKind::LeftParen) && !pieces.is_word(before, "WHERE")
        })
}

fn is_quantifier(pieces: &Pieces<'_>, index: usize) -> bool {
    pieces.is_any_word(index, &["ALL", "DISTINCT", "DISTINCTROW"])
}

/// Returns the length in pieces of `LOCK IN SHARE MODE`, `FOR UPDATE` or `FOR SHARE` at `index`.
pub(crate) fn locking_clause(pieces: &Pieces<'_>, index: usize) -> usize {
    if !pieces.is_marked(index, WordFlags::SKIPPED) {
        return 0;
    }
    let mut end = index;
    if pieces.are_words(index, &["LOCK", "IN", "SHARE", "MODE"]) {
        end += 4;
    } else if pieces.are_words(index, &["FOR", "UPDATE"])
        || pieces.are_words(index, &["FOR", "SHARE"])
    {
        end += 2;
    } else {
        return 0;
    }
    if pieces.is_word(end, "OF") {
        end += 2;
        while pieces.is(end, TokenKind::Comma) {
            end += 2;
        }
    }
    if pieces.is_word(end, "NOWAIT") {
        end += 1;
    } else if pieces.are_words(end, &["SKIP", "LOCKED"]) || pieces.is_word(end, "WAIT") {
        end += 2;
    }
    end.min(pieces.len()) - index
}

/// Returns the length in pieces of `INTO @a, @b` at `index`.
pub(crate) fn into_variables(pieces: &Pieces<'_>, index: usize) -> usize {
    if !pieces.is_word(index, "INTO") || !pieces.is(index + 1, TokenKind::UserVariable) {
        return 0;
    }
    let mut end = index + 2;
    while pieces.is(end, TokenKind::Comma) && pieces.is(end + 1, TokenKind::UserVariable) {
        end += 2;
    }
    end - index
}
