//! Strings whose bytes a server takes as they are, whatever the client character set: `N'..'`, and
//! those after an introducer. They must be written in hexadecimal before a statement is transcoded.

use crate::{TokenKind, Tokens, literal::unquote};
use data_encoding::HEXUPPER;
use std::ops::Range;

/// One such string, or several adjacent ones.
#[derive(Debug, PartialEq, Eq)]
pub struct RawString {
    /// Its bytes in the statement, after any introducer.
    pub range: Range<usize>,
    /// Its value.
    pub value: Vec<u8>,
    is_national: bool,
}

impl RawString {
    /// Finds all in a statement.
    pub fn find(tokens: &Tokens<'_>) -> Vec<Self> {
        let is_string = |at: &usize| tokens.kind(*at) == Some(TokenKind::String);
        let string_at = |at: usize| {
            let is_national = tokens.kind(at) == Some(TokenKind::NationalString);
            let is_introduced =
                is_string(&at) && at > 0 && tokens[at - 1].kind == TokenKind::Introducer;
            if !is_national && !is_introduced {
                return None;
            }
            let last = (at + 1..).take_while(is_string).last().unwrap_or(at);
            let mut value =
                unquote(&tokens.text(at)[usize::from(is_national)..], tokens.mode).into_owned();
            (at + 1..=last)
                .for_each(|next| value.extend(&*unquote(tokens.text(next), tokens.mode)));
            let range = tokens[at].span.start as usize..tokens[last].span.end as usize;
            Some(Self { range, value, is_national })
        };
        (0..tokens.len()).filter_map(string_at).collect()
    }

    /// The edits that write those with non-ASCII bytes in hexadecimal.
    pub fn edits(tokens: &Tokens<'_>) -> Vec<(Range<usize>, Vec<u8>)> {
        let all = Self::find(tokens).into_iter().filter(|it| !it.value.is_ascii());
        all.map(|it| (it.range.clone(), it.hexadecimal(&it.value).into_bytes())).collect()
    }

    /// The text that replaces its range to give it `value`.
    pub fn hexadecimal(&self, value: &[u8]) -> String {
        let introducer = if self.is_national { "_utf8mb3" } else { "" };
        format!("{introducer} x'{}'", HEXUPPER.encode(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lexer, SqlMode};

    #[test]
    fn adjacent_strings_are_one_literal() {
        let sql = b"DO '\xfc', _latin1'a' \"\xfc\", N'\xc3\xbc', _binary'a'";
        let edits = RawString::edits(&Lexer::tokenize(sql, SqlMode::default()).expect("tokens"));
        assert_eq!(edits, [(15..22, b" x'61FC'".to_vec()), (24..29, b"_utf8mb3 x'C3BC'".to_vec())]);
    }
}
