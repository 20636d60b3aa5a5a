//! Keeps the bytes of a program's strings. A server converts its whole definition from the client's
//! character set for `SHOW CREATE`, also the strings that are in another one. No I/O.

use crate::dialect::tokens;
use shardline_binlog::literal;
use shardline_router::lexer::{TokenKind, Tokens, literal::unquote};
use shardline_syntax::ddl::splice;

/// Writes the strings that the conversion has damaged in hexadecimal. `stored` is the definition in
/// `charset`, before the conversion. Returns `None` if the two have different strings.
pub(crate) fn restore_strings(
    converted: &str,
    stored: &[u8],
    charset: &str,
    sql_mode: &str,
) -> Option<String> {
    let (new, old) = (tokens(converted.as_bytes(), sql_mode)?, tokens(stored, sql_mode)?);
    let (new_strings, old_strings) = (strings(&new), strings(&old));
    if new_strings.len() != old_strings.len() {
        return None;
    }

    let mut edits = Vec::new();
    for (at, old_at) in new_strings.into_iter().zip(old_strings) {
        let (text, bytes) = (new.text(at), old.text(old_at));
        if bytes.is_ascii() || (text == bytes && charset.starts_with("utf8")) {
            continue;
        }
        let mut range = new[at].span.range();
        let (charset, quoted) = if new.kind(at) == Some(TokenKind::NationalString) {
            ("utf8mb3", &bytes[1..])
        } else if at > 0 && new.kind(at - 1) == Some(TokenKind::Introducer) {
            range.start = new[at - 1].span.range().start;
            (&converted[new[at - 1].span.range()][1..], bytes)
        } else if converted[range.clone()].contains(char::REPLACEMENT_CHARACTER) {
            (charset, bytes)
        } else {
            continue;
        };
        edits.push((range, format!(" {}", literal::text(charset, &unquote(quoted, old.mode)))));
    }
    String::from_utf8(splice(converted.as_bytes(), edits)).ok()
}

fn strings(tokens: &Tokens<'_>) -> Vec<usize> {
    let is_string = |at: &usize| {
        matches!(tokens.kind(*at), Some(TokenKind::String | TokenKind::NationalString))
    };
    (0..tokens.len()).filter(is_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_damaged_strings_are_rewritten() {
        let restored =
            restore_strings("DO 'é',_utf8mb4'Ð–'", b"DO '\xe9',_utf8mb4'\xd0\x96'", "latin1", "");
        assert_eq!(restored.as_deref(), Some("DO 'é', _utf8mb4 x'd096'"));
        let restored = restore_strings("DO '\u{fffd}'", b"DO '\xe9'", "binary", "");
        assert_eq!(restored.as_deref(), Some("DO  _binary x'e9'"));
    }
}
