//! CREATE VIEW, ALTER VIEW and DROP VIEW.

use super::{check_count, end};
use crate::{
    cursor::Cursor,
    lexer::TokenKind,
    parse::Pieces,
    plan::{DdlKind, IfExists, Refusal},
    splice::Splicer,
    stored_text::with_hexadecimal_separators,
};

/// Options that precede the keyword VIEW; the shards keep only the algorithm.
const OPTIONS: &[&str] = &["ALGORITHM", "DEFINER", "SQL SECURITY"];

/// Parses the statement; None unless it creates, alters or drops a view.
pub(super) fn recognise(
    cursor: &mut Cursor<'_, '_>,
    database: Option<&str>,
) -> Result<Option<DdlKind>, Refusal> {
    if cursor.accept("DROP VIEW") {
        return dropped(cursor, database).map(Some);
    }
    let alters = cursor.is("ALTER");
    if !alters && !cursor.is("CREATE") {
        return Ok(None);
    }
    let mut at = *cursor;
    at.index += 1;
    let mut there = if alters { IfExists::Needed } else { IfExists::Refused };
    if !alters && at.accept("OR REPLACE") {
        there = IfExists::Replaced;
    }
    while OPTIONS.iter().any(|option| at.are(option)) {
        at.index += 1;
        while !at.at_end() && !at.is("VIEW") && !OPTIONS.iter().any(|option| at.are(option)) {
            at.index += 1;
        }
    }
    let is_named = |name: &&str| {
        (2..at.index).any(|index| {
            at.tokens.is_keyword(index - 2, "ALGORITHM") && at.tokens.is_keyword(index, name)
        })
    };
    let algorithm = ["MERGE", "TEMPTABLE"].into_iter().find(is_named);
    if !at.accept("VIEW") {
        return Ok(None);
    }
    if there == IfExists::Refused && at.accept("IF NOT EXISTS") {
        there = IfExists::Kept;
    }
    let view = at.table(database)?;
    if !at.is("AS") && at.kind() != Some(TokenKind::LeftParen) {
        return Err(at.unexpected("a column list, or AS and a SELECT"));
    }
    let start = at.tokens.get(at.index).map_or(0, |token| token.span.start);
    let pieces = Pieces::from_tokens(at.tokens);
    let first = pieces.iter().position(|piece| piece.span.start == start).unwrap_or_default();
    let splicer = Splicer { pieces: &pieces, edits: Vec::new().into(), params: None };
    let body = with_hexadecimal_separators(splicer.text(first..pieces.len()), at.tokens.mode);
    let body = String::from_utf8(body).map_err(|_| {
        Refusal::not_supported("the view definition is not UTF-8", "SET NAMES utf8mb4 first")
    })?;
    Ok(Some(DdlKind::CreateView { view, there, algorithm, body }))
}

fn dropped(cursor: &mut Cursor<'_, '_>, database: Option<&str>) -> Result<DdlKind, Refusal> {
    let if_exists = cursor.accept("IF EXISTS");
    let mut views = Vec::new();
    loop {
        views.push(cursor.table(database)?);
        check_count(views.len())?;
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    cursor.accept_any(&["RESTRICT", "CASCADE"]);
    end(cursor)?;
    Ok(DdlKind::DropViews { views, if_exists })
}
