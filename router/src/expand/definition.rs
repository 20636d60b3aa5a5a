//! Converts SHOW CREATE VIEW output to a definition that parses identically in every session.

use crate::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens, literal::unquote},
    splice::write_string,
};
use data_encoding::HEXLOWER;

/// Extracts the text after AS from SHOW CREATE VIEW output, read with an empty `sql_mode`. None if
/// `create` is not such a statement.
pub fn of_create(create: &str) -> Option<String> {
    let tokens = Lexer::tokenize(create.as_bytes(), SqlMode::default()).ok()?;
    let mut at = (0..tokens.len()).find(|index| tokens.is_keyword(*index, "VIEW"))? + 2;
    if tokens.kind(at) == Some(TokenKind::Dot) {
        at += 2;
    }
    let columns = at;
    if tokens.kind(at) == Some(TokenKind::LeftParen) {
        at = (at..tokens.len()).find(|index| tokens.kind(*index) == Some(TokenKind::RightParen))?
            + 1;
    }
    if !tokens.is_keyword(at, "AS") {
        return None;
    }
    let (end, check) = find_check_option(&tokens);
    let mut text = render_mode_independent(&tokens, at + 1, end)?;
    if at > columns {
        // MySQL does not repeat the column names in the SELECT.
        let names = Vec::from_iter((columns + 1..at).step_by(2).map(|it| tokens.text(it)));
        text = with_column_names(&text, &names).unwrap_or_else(|| {
            format!(
                "select * from ({text}) `view` ({})",
                String::from_utf8_lossy(&names.join(&b','))
            )
        });
    }
    if check {
        text.push(' ');
        text.push_str(&render_mode_independent(&tokens, end, tokens.len())?);
    }
    Some(text)
}

/// Replaces the aliases of a SELECT, so that the view stays updatable. None if it may refer to one.
fn with_column_names(select: &str, names: &[&[u8]]) -> Option<String> {
    let tokens = Lexer::tokenize(select.as_bytes(), SqlMode::default()).ok()?;
    let is = |at: usize, kind: TokenKind| tokens.kind(at) == Some(kind);

    let (mut aliases, mut depth) = (Vec::new(), 0);
    for at in (1..tokens.len()).take_while(|_| tokens.is_keyword(0, "SELECT")) {
        depth += i32::from(is(at, TokenKind::LeftParen)) - i32::from(is(at, TokenKind::RightParen));
        if depth == 0 && tokens.is_any_keyword(at, &["FROM", "UNION", "EXCEPT", "INTERSECT"]) {
            break;
        }
        aliases.extend((depth == 0 && tokens.is_keyword(at - 1, "AS")).then_some(at));
    }
    let last = *aliases.last().filter(|_| aliases.len() == names.len())?;

    // A server qualifies columns, so an alias is a name that stands alone, in the list or after the tables.
    let clauses = (last..tokens.len())
        .find(|at| tokens.is_any_keyword(*at, &["GROUP", "HAVING", "ORDER", "WINDOW"]));
    let fold = |name: &[u8]| String::from_utf8_lossy(name).to_lowercase();
    let is_reference = |at: usize| {
        let mut all = aliases.iter().map(|it| tokens.text(*it)).chain(names.iter().copied());
        !is(at - 1, TokenKind::Dot)
            && !is(at + 1, TokenKind::Dot)
            && !tokens.is_keyword(at - 1, "AS")
            && all.any(|name| fold(name) == fold(tokens.text(at)))
    };
    if (1..last).chain(clauses.unwrap_or(tokens.len())..tokens.len()).any(is_reference) {
        return None;
    }
    let edits = aliases.iter().zip(names).map(|(at, name)| (tokens[*at].span.range(), *name));
    String::from_utf8(shardline_syntax::ddl::splice(select.as_bytes(), Vec::from_iter(edits))).ok()
}

/// The SELECT of a definition, without CHECK OPTION.
pub(crate) fn select(definition: &str) -> String {
    let Ok(tokens) = Lexer::tokenize(definition.as_bytes(), SqlMode::default()) else {
        return definition.to_owned();
    };
    let (end, _) = find_check_option(&tokens);
    let bytes = tokens.get(end).map_or(definition.len(), |token| token.span.start as usize);
    definition.get(..bytes).unwrap_or(definition).trim_end().to_owned()
}

/// Writes the strings that had no introducer without one, for the session that creates the view. They
/// then have its collation.
pub fn with_plain_strings(definition: &[u8], mode: SqlMode) -> Vec<u8> {
    without_introducers(definition, mode, |_| true)
}

/// The same for any session that reads the view. It may use utf8mb3, or other escapes.
pub(crate) fn with_portable_strings(definition: &[u8], mode: SqlMode) -> Vec<u8> {
    without_introducers(definition, mode, |it| it.len_utf8() < 4 && it != '\\' && it != '\0')
}

fn without_introducers(definition: &[u8], mode: SqlMode, is_allowed: fn(char) -> bool) -> Vec<u8> {
    let Ok(tokens) = Lexer::tokenize(definition, SqlMode::default()) else {
        return definition.to_vec();
    };
    let edit = |at: usize| {
        let digits = tokens.text(at).strip_prefix(b"x'")?.strip_suffix(b"'")?;
        let is_separator = tokens.is_keyword(at - 1, "SEPARATOR");
        let is_ours = is_separator
            || (tokens.kind(at - 1) == Some(TokenKind::Introducer)
                && tokens.text(at - 1) == b"_utf8mb4");
        let value = String::from_utf8(HEXLOWER.decode(digits).ok()?).ok()?;
        let is_writable = (mode.utf8 || value.is_ascii()) && value.chars().all(is_allowed);
        let mut text = Vec::new();
        write_string(value.as_bytes(), mode.no_backslash_escapes, &mut text);
        let first = if is_separator { at } else { at - 1 };
        let range = tokens[first].span.range().start..tokens[at].span.range().end;
        (is_ours && is_writable && !value.is_empty()).then_some((range, text))
    };
    shardline_syntax::ddl::splice(definition, Vec::from_iter((1..tokens.len()).filter_map(edit)))
}

/// Writes the empty strings so that they are not NULL in `mode`.
pub(crate) fn with_empty_strings(definition: Vec<u8>, mode: SqlMode) -> Vec<u8> {
    let tokens =
        mode.empty_string_is_null.then(|| Lexer::tokenize(&definition, SqlMode::default()));
    let Some(Ok(tokens)) = tokens else { return definition };
    let edit = |at: usize| {
        let has_prefix = tokens.kind(at - 1) == Some(TokenKind::Introducer)
            || tokens.is_keyword(at - 1, "SEPARATOR");
        let text = if has_prefix { " x''" } else { "_utf8mb4 x''" };
        (tokens.text(at) == b"''").then(|| (tokens[at].span.range(), text))
    };
    shardline_syntax::ddl::splice(&definition, Vec::from_iter((1..tokens.len()).filter_map(edit)))
}

/// Returns where `WITH [CASCADED | LOCAL] CHECK OPTION` starts (or the end) and whether it exists.
fn find_check_option(tokens: &Tokens<'_>) -> (usize, bool) {
    let count = tokens.len();
    let is = |back: usize, word: &str| {
        count.checked_sub(back).is_some_and(|index| tokens.is_keyword(index, word))
    };
    if !(is(1, "OPTION") && is(2, "CHECK")) {
        return (count, false);
    }
    let with = if is(3, "WITH") { 3 } else { 4 };
    if is(with, "WITH") { (count - with, true) } else { (count, false) }
}

/// Renders tokens with strings that do not depend on the session's `sql_mode` or character set.
fn render_mode_independent(tokens: &Tokens<'_>, from: usize, to: usize) -> Option<String> {
    let mut text = Vec::new();
    for index in from..to {
        let token = tokens.get(index)?;
        let before = index.checked_sub(1).filter(|before| *before >= from);
        let bytes = token.span.of(tokens.sql);
        if before.is_some() && !tokens.is_adjacent(index) {
            crate::lexer::push_space(&mut text);
        }
        let is_introduced = before.is_some_and(|one| tokens.text(one) == b"_utf8mb4");
        if let Some(digits) = bytes.strip_prefix(b"x'").filter(|_| is_introduced) {
            // A small letter marks the strings that have no introducer in the view.
            text.extend([b"X'", digits].concat());
            continue;
        }
        let simple = bytes.is_ascii() && !bytes.contains(&b'\\');
        if token.kind != TokenKind::String || simple {
            text.extend_from_slice(bytes);
            continue;
        }
        let introduced = before.filter(|one| tokens.kind(*one) == Some(TokenKind::Introducer));
        let introducer = introduced.map(|one| tokens.text(one).to_ascii_lowercase());
        let value = unquote(bytes, SqlMode::default());
        match introducer.as_deref() {
            // SEPARATOR does not accept an introducer.
            None if before.is_some_and(|one| tokens.is_keyword(one, "SEPARATOR")) => {
                // Hex bytes would be interpreted in the character set of the values.
                match value.is_ascii() || value.contains(&b'\\') {
                    true => hexadecimal(&value, &mut text),
                    false => write_string(&value, true, &mut text),
                }
            }
            None => {
                text.extend_from_slice(b"_utf8mb4 ");
                hexadecimal(&value, &mut text);
            }
            Some(b"_utf8mb4" | b"_utf8mb3" | b"_utf8" | b"_binary") => {
                // The capital tells [`with_plain_strings`] that the view has this introducer.
                text.extend(format!(" X'{}'", HEXLOWER.encode(&value)).into_bytes());
            }
            // It is unknown how the server converted this text.
            Some(_) if !bytes.is_ascii() => return None,
            Some(_) => write_string(&value, true, &mut text),
        }
    }
    String::from_utf8(text).ok()
}

fn hexadecimal(value: &[u8], text: &mut Vec<u8>) {
    text.extend_from_slice(b"x'");
    text.extend(HEXLOWER.encode(value).into_bytes());
    text.push(b'\'');
}
