//! A statement as a list of pieces: tokens, except that a multi-token literal is one piece. Texts
//! with the same fingerprint have the same pieces, so templates store piece indexes.

use crate::{
    lexer::{Lexer, Span, SqlMode, TokenKind, Tokens},
    word::{self, WordFlags},
};
use smallvec::SmallVec;
use sqlparser::keywords::Keyword;
use std::{borrow::Cow, ops::Range};

/// A token, or a whole multi-token literal such as `_utf8mb4'a' 'b'`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Piece {
    pub(crate) kind: TokenKind,
    pub(crate) span: Span,
    /// The literal or parameter index. For `(`, the piece after its `)`, or 0 if it has none.
    pub(crate) ordinal: u32,
    /// Whether whitespace or a comment precedes the piece.
    pub(crate) gap: bool,
    /// The word's classification flags.
    pub(crate) marks: WordFlags,
    /// The word's sqlparser keyword.
    pub(crate) keyword: Keyword,
}

#[derive(Clone, Debug)]
pub(crate) struct Pieces<'a> {
    pub(crate) sql: &'a [u8],
    pub(crate) mode: SqlMode,
    list: Vec<Piece>,
    pub(crate) literals: usize,
    pub(crate) parameters: usize,
    /// The union of all pieces' marks.
    marks: WordFlags,
}

impl<'a> Pieces<'a> {
    /// Tokenizes `sql` exactly as the digest scan does.
    pub(crate) fn of(sql: &'a [u8], mode: SqlMode) -> Result<Self, crate::lexer::LexError> {
        Ok(Self::from_tokens(&Lexer::tokenize(sql, mode)?))
    }

    pub(crate) fn from_tokens(tokens: &Tokens<'a>) -> Self {
        let mut pieces = Self {
            sql: tokens.sql,
            mode: tokens.mode,
            list: Vec::with_capacity(tokens.len()),
            literals: 0,
            parameters: 0,
            marks: WordFlags::default(),
        };
        let (mut index, mut open) = (0, SmallVec::<usize, 16>::new());
        while index < tokens.len() {
            let length = literal_length(tokens, index);
            let first = tokens[index];
            let mut piece = Piece {
                kind: first.kind,
                span: Span {
                    start: first.span.start,
                    end: tokens[index + length.max(1) - 1].span.end,
                },
                ordinal: 0,
                gap: !tokens.is_adjacent(index),
                marks: WordFlags::default(),
                keyword: Keyword::NoKeyword,
            };
            if length > 0 {
                piece.ordinal = pieces.literals as u32;
                pieces.literals += 1;
                if first.kind == TokenKind::Introducer {
                    piece.kind = TokenKind::String;
                }
            } else if first.kind == TokenKind::Parameter {
                piece.ordinal = pieces.parameters as u32;
                pieces.parameters += 1;
            } else if first.kind == TokenKind::Word {
                let known = word::look_up(first.span.of(tokens.sql));
                (piece.marks, piece.keyword) = (known.marks, known.keyword);
            } else if first.kind == TokenKind::SystemVariable {
                piece.marks = WordFlags::CALL;
            } else if first.kind == TokenKind::LeftParen {
                open.push(pieces.list.len());
            } else if first.kind == TokenKind::RightParen
                && let Some(open) = open.pop()
            {
                pieces.list[open].ordinal = pieces.list.len() as u32 + 1;
            }
            pieces.marks = pieces.marks.union(piece.marks);
            pieces.list.push(piece);
            index += length.max(1);
        }
        if pieces.list.last().is_some_and(|p| p.kind == TokenKind::Semicolon) {
            pieces.list.pop();
        }
        pieces
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Piece> {
        self.list.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn get(&self, index: usize) -> Option<Piece> {
        self.list.get(index).copied()
    }

    pub(crate) fn kind(&self, index: usize) -> Option<TokenKind> {
        self.list.get(index).map(|piece| piece.kind)
    }

    pub(crate) fn is(&self, index: usize, kind: TokenKind) -> bool {
        self.kind(index) == Some(kind)
    }

    /// Whether piece `index` is a word with one of these marks.
    pub(crate) fn is_marked(&self, index: usize, marks: WordFlags) -> bool {
        self.list.get(index).is_some_and(|piece| piece.marks.intersects(marks))
    }

    /// Whether any piece has one of these marks.
    pub(crate) fn has_marked(&self, marks: WordFlags) -> bool {
        self.marks.intersects(marks)
    }

    pub(crate) fn text(&self, index: usize) -> &'a [u8] {
        self.list.get(index).map_or(&[], |piece| piece.span.of(self.sql))
    }

    /// Whether piece `index` is this unquoted word and does not follow a dot.
    pub(crate) fn is_word(&self, index: usize, word: &str) -> bool {
        self.is(index, TokenKind::Word)
            && self.text(index).eq_ignore_ascii_case(word.as_bytes())
            && !(index > 0 && self.is(index - 1, TokenKind::Dot))
    }

    pub(crate) fn is_any_word(&self, index: usize, words: &[&str]) -> bool {
        words.iter().any(|word| self.is_word(index, word))
    }

    /// Whether these words occur in sequence from `index`.
    pub(crate) fn are_words(&self, index: usize, words: &[&str]) -> bool {
        words.iter().enumerate().all(|(offset, word)| self.is_word(index + offset, word))
    }

    /// The identifier at `index`, unquoted.
    pub(crate) fn identifier(&self, index: usize) -> Option<Cow<'a, str>> {
        let text = self.text(index);
        match self.kind(index)? {
            TokenKind::Word | TokenKind::Introducer => {
                std::str::from_utf8(text).ok().map(Cow::Borrowed)
            }
            TokenKind::QuotedIdentifier => {
                let quote = char::from(*text.first()?);
                let content = std::str::from_utf8(text.get(1..text.len().checked_sub(1)?)?).ok()?;
                if !content.contains(quote) {
                    return Some(Cow::Borrowed(content));
                }
                let doubled: String = [quote, quote].iter().collect();
                Some(Cow::Owned(content.replace(&doubled, quote.encode_utf8(&mut [0; 4]))))
            }
            _ => None,
        }
    }

    /// Returns the piece after the `)` that matches `open`, or the end if it is unclosed.
    pub(crate) fn after_parenthesis(&self, open: usize) -> usize {
        let is_opening = |piece: &&Piece| piece.kind == TokenKind::LeftParen;
        match self.list.get(open..).and_then(|rest| rest.iter().find(is_opening)) {
            Some(piece) if piece.ordinal > 0 => piece.ordinal as usize,
            _ => self.len(),
        }
    }

    /// Splits `range` at commas outside parentheses.
    pub(crate) fn split_commas(&self, range: Range<usize>) -> Vec<Range<usize>> {
        let mut parts = Vec::new();
        let mut start = range.start;
        let mut index = range.start;
        while index < range.end {
            match self.kind(index) {
                Some(TokenKind::LeftParen) => {
                    index = self.after_parenthesis(index);
                    continue;
                }
                Some(TokenKind::Comma) => {
                    parts.push(start..index);
                    start = index + 1;
                }
                _ => {}
            }
            index += 1;
        }
        if start < range.end || !parts.is_empty() {
            parts.push(start..range.end);
        }
        parts
    }

    /// The first byte of piece `index`, or the text's end.
    pub(crate) fn start_of(&self, index: usize) -> usize {
        self.get(index).map_or_else(|| self.end_of_text(), |piece| piece.span.start as usize)
    }

    /// Returns the end offset of the piece before `index`.
    pub(crate) fn end_of(&self, index: usize) -> usize {
        index.checked_sub(1).and_then(|i| self.get(i)).map_or(0, |piece| piece.span.end as usize)
    }

    /// Returns the end offset of the last piece.
    pub(crate) fn end_of_text(&self) -> usize {
        self.list.last().map_or(0, |piece| piece.span.end as usize)
    }
}

/// Returns the number of tokens in the literal at `index`, counting an introducer and adjacent
/// strings; 0 if there is no literal.
fn literal_length(tokens: &Tokens<'_>, index: usize) -> usize {
    let kind = |i: usize| tokens.kind(i);
    let introduced = usize::from(
        kind(index) == Some(TokenKind::Introducer)
            && matches!(kind(index + 1), Some(TokenKind::String | TokenKind::Hex | TokenKind::Bit)),
    );
    let mut end = index + introduced;
    match kind(end) {
        Some(TokenKind::String | TokenKind::NationalString) => {
            end += 1;
            while kind(end) == Some(TokenKind::String) {
                end += 1;
            }
        }
        Some(kind) if kind.is_literal() => end += 1,
        _ => return 0,
    }
    end - index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parentheses_are_matched_at_any_depth() {
        let ends = |sql: &str, opens: &[usize]| {
            let pieces = Pieces::of(sql.as_bytes(), SqlMode::default()).unwrap();
            Vec::from_iter(opens.iter().map(|open| pieces.after_parenthesis(*open)))
        };
        assert_eq!(ends("f((1), ()) + (2", &[0, 1, 2, 6, 10, 99]), [9, 9, 5, 8, 12, 12]);
        assert_eq!(ends(") ('a' 'b') x", &[1]), [4]);
        let deep = "(".repeat(100_000) + &")".repeat(100_000);
        let opens = Vec::from_iter(0..100_000);
        assert_eq!(ends(&deep, &opens), Vec::from_iter((100_001..=200_000).rev()));
    }
}
