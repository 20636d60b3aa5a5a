//! Locates the sharding clause in a CREATE TABLE or ALTER TABLE statement.

use crate::{
    clause,
    cursor::Cursor,
    lexer::{CommentKind, Lexer, Span, TokenKind, Tokens},
    plan::{Refusal, ShardingClause},
};

/// No server executes comments with this version or higher: MariaDB skips `/*!99999`, and MySQL has
/// not reached it.
const CARRIER_VERSION_MIN: u32 = 99_999;
/// The prefix that introduces a clause in a table's COMMENT.
const COMMENT_MARK: &str = "shardline:";

/// The sharding clause of a statement and where it was found.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct FoundClause {
    /// The clause; None if the statement has none.
    pub(crate) clause: Option<ShardingClause>,
    /// Byte ranges to remove from the statement: the clause and its adjacent comma.
    pub(crate) cuts: Vec<Span>,
    /// Whether a table COMMENT declares it.
    pub(crate) in_comment: bool,
}

impl FoundClause {
    fn add(&mut self, clause: ShardingClause, place: &str) -> Result<(), Refusal> {
        match &self.clause {
            Some(other) if *other != clause => Err(Refusal::not_supported(
                format!(
                    "the statement has conflicting sharding clauses: {} and, {place}, {}",
                    clause::render(other, ""),
                    clause::render(&clause, "")
                ),
                "remove one of them",
            )),
            _ => {
                self.clause = Some(clause);
                Ok(())
            }
        }
    }
}

/// Searches all comments, and the tokens from `first` (just after the column list) onwards.
pub(crate) fn find(
    tokens: &Tokens<'_>,
    first: usize,
    database: &str,
) -> Result<FoundClause, Refusal> {
    let mut found = FoundClause::default();
    for comment in &tokens.comments {
        let CommentKind::Skipped { version, content } = comment.kind else { continue };
        if version < CARRIER_VERSION_MIN {
            continue;
        }
        let content = content.of(tokens.sql);
        let Ok(inner) = Lexer::tokenize(content, tokens.mode) else { continue };
        if clause::starts(&Cursor::new(&inner)) {
            let clause = clause::parse_alone(content, tokens.mode, database)?;
            found.add(clause, "in an executable comment")?;
        }
    }
    // SHOW CREATE TABLE prints the current clause there, beside a COMMENT that may be outdated.
    let is_printed = found.clause.is_some() && tokens.is_keyword(0, "CREATE");
    let mut cursor = Cursor { tokens, index: first };
    while let Some(kind) = cursor.kind() {
        if kind == TokenKind::LeftParen {
            if !cursor.skip_parentheses() {
                break;
            }
        } else if of_column(tokens, first, cursor.index) {
            cursor.skip_to_comma();
        } else if clause::starts(&cursor) && !is_option_value(tokens, cursor.index) {
            let start = cursor.index;
            let clause = clause::parse(&mut cursor, database, false)?;
            found.add(clause, "in the table options")?;
            found.cuts.push(with_comma(tokens, start, &mut cursor));
        } else if cursor.accept("COMMENT") {
            cursor.accept_kind(TokenKind::Equal);
            let Some(text) = cursor.string().filter(|_| !is_printed) else { continue };
            if let Some(clause) = of_comment(&text, database)? {
                found.add(clause, "in the table COMMENT")?;
                found.in_comment = true;
            }
        } else {
            cursor.index += 1;
        }
    }
    Ok(found)
}

/// Whether an ALTER TABLE specification for a column or index starts here. Its COMMENT and names do
/// not belong to the table.
fn of_column(tokens: &Tokens<'_>, first: usize, index: usize) -> bool {
    let starts = index == first || tokens.kind(index - 1) == Some(TokenKind::Comma);
    starts && tokens.is_any_keyword(index, &["ADD", "MODIFY", "CHANGE", "ALTER", "DROP", "RENAME"])
}

/// Parses the clause in a table comment, from `shardline:` up to a semicolon.
fn of_comment(text: &str, database: &str) -> Result<Option<ShardingClause>, Refusal> {
    let Some(at) = text.to_ascii_lowercase().find(COMMENT_MARK) else { return Ok(None) };
    let rest = &text[at + COMMENT_MARK.len()..];
    let rest = rest.split(';').next().unwrap_or(rest);
    clause::parse_alone(rest.as_bytes(), Default::default(), database).map(Some)
}

/// Whether the word at `index` is the value of a table option, not a clause.
fn is_option_value(tokens: &Tokens<'_>, index: usize) -> bool {
    let Some(before) = index.checked_sub(1) else { return false };
    tokens.kind(before) == Some(TokenKind::Equal)
        || tokens.is_any_keyword(
            before,
            &[
                "ENGINE",
                "TYPE",
                "CHARSET",
                "SET",
                "COLLATE",
                "TABLESPACE",
                "TO",
                "LIKE",
                "ROW_FORMAT",
            ],
        )
}

/// Returns the clause's span, extended over the preceding comma or else the following one.
fn with_comma(tokens: &Tokens<'_>, start: usize, cursor: &mut Cursor<'_, '_>) -> Span {
    let mut span = cursor.span_from(start);
    let before = start.checked_sub(1).and_then(|i| tokens.get(i));
    match before {
        Some(comma) if comma.kind == TokenKind::Comma => span.start = comma.span.start,
        _ if cursor.kind() == Some(TokenKind::Comma) => {
            cursor.index += 1;
            span = cursor.span_from(start);
        }
        _ => {}
    }
    span
}
