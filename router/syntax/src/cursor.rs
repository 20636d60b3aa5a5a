//! A statement's tokens with their parentheses matched, and a cursor over a range of them. Its
//! users pick out what they need and step over the rest.

use shardline_lexer::{LexError, Lexer, SqlMode, TokenKind, Tokens};
use std::ops::Range;

/// The server version whose executable comments are read: any MariaDB, but not `/*!999999`.
pub(crate) const ANY_SERVER: u32 = 900_000;

/// One tokenized statement.
#[derive(Debug)]
pub struct Sql<'a> {
    tokens: Tokens<'a>,
    /// For each token the index of the next one, which for `(` is the one after its `)`.
    next: Vec<usize>,
    /// Whether every parenthesis is matched.
    pub is_balanced: bool,
}

impl<'a> Sql<'a> {
    /// Tokenizes a whole statement.
    pub fn new(text: &'a [u8], mode: SqlMode) -> Result<Self, LexError> {
        Lexer::tokenize(text, mode).map(Self::of_tokens)
    }

    /// Tokenizes a statement from a file, whose server is unknown.
    pub fn of_dump(text: &'a [u8]) -> Result<Self, LexError> {
        Self::new(text, SqlMode { server_version: ANY_SERVER, ..SqlMode::default() })
    }

    /// Matches the parentheses of a statement.
    pub fn of_tokens(tokens: Tokens<'a>) -> Self {
        let mut next: Vec<usize> = (1..=tokens.len()).collect();
        let (mut open, mut is_balanced) = (Vec::new(), true);
        for (index, token) in tokens.iter().enumerate() {
            if token.kind == TokenKind::LeftParen {
                open.push(index);
                next[index] = tokens.len() + 1;
            } else if token.kind == TokenKind::RightParen {
                match open.pop() {
                    Some(start) => next[start] = index + 1,
                    None => is_balanced = false,
                }
            }
        }
        Self { tokens, next, is_balanced: is_balanced && open.is_empty() }
    }

    /// Tokenizes a statement that may be cut short, up to its first error.
    pub fn of_prefix(mut text: &'a [u8]) -> Option<Self> {
        // A cut can leave a string open inside an executable comment, hence 3 attempts.
        for _ in 0..3 {
            match Self::of_dump(text) {
                Ok(sql) => return Some(sql),
                Err(
                    LexError::Unterminated { at, .. }
                    | LexError::UnexpectedByte { at, .. }
                    | LexError::Malformed { at, .. },
                ) => text = text.get(..at)?,
                Err(LexError::TooLong) => return None,
            }
        }
        None
    }

    /// Returns the tokens themselves.
    pub fn tokens(&self) -> &Tokens<'a> {
        &self.tokens
    }

    /// Returns a cursor over all tokens.
    pub fn cursor(&self) -> Cursor<'_> {
        Cursor { sql: self, at: 0, end: self.tokens.len() }
    }
}

/// A position in a range of tokens.
#[derive(Clone, Copy, Debug)]
pub struct Cursor<'a> {
    sql: &'a Sql<'a>,
    at: usize,
    end: usize,
}

impl<'a> Cursor<'a> {
    /// Whether no token is left.
    pub fn is_empty(&self) -> bool {
        self.at >= self.end
    }

    /// Returns the kind of the current token.
    pub fn kind(&self) -> Option<TokenKind> {
        self.sql.tokens.kind(self.at).filter(|_| !self.is_empty())
    }

    /// Returns the bytes of the current token; empty at the end.
    pub fn text(&self) -> &'a [u8] {
        if self.is_empty() { &[] } else { self.sql.tokens.text(self.at) }
    }

    /// Returns the current token in upper case, without backticks.
    pub fn upper_case(&self) -> String {
        String::from_utf8_lossy(self.text()).trim_matches('`').to_ascii_uppercase()
    }

    /// The first byte of a token, or the end of the text.
    fn start_of(&self, index: usize) -> usize {
        let tokens = &self.sql.tokens;
        tokens.get(index).map_or(tokens.sql.len(), |token| token.span.range().start)
    }

    /// The byte after the token that precedes this one.
    fn end_before(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.sql.tokens[before].span.range().end)
    }

    /// Returns the byte range of the remaining tokens.
    pub fn span(&self) -> Range<usize> {
        let start = self.start_of(self.at);
        start..self.end_before(self.end).max(start)
    }

    /// Like [`Cursor::span`], with the comments before and after them.
    pub fn padded_span(&self) -> Range<usize> {
        let end = self.start_of(self.end);
        let text = self.sql.tokens.sql[self.end_before(self.at)..end].trim_ascii_start();
        end - text.len()..end - text.len() + text.trim_ascii_end().len()
    }

    /// Returns the byte range of the current token.
    pub fn token_span(&self) -> Range<usize> {
        Self { end: self.end.min(self.at + 1), ..*self }.span()
    }

    /// Returns the tokens that were taken since `start`.
    #[must_use]
    pub fn since(&self, start: Self) -> Self {
        Self { end: self.at, ..start }
    }

    /// Returns the byte range of the tokens that were taken since `start`.
    pub fn span_since(&self, start: Self) -> Range<usize> {
        self.since(start).span()
    }

    /// Steps over one token, or over a whole group in parentheses.
    pub fn skip(&mut self) {
        self.at = self.sql.next.get(self.at).map_or(self.end, |next| self.end.min(*next));
    }

    /// Steps over one token, and thereby into a group.
    pub fn step(&mut self) {
        self.at = self.end.min(self.at + 1);
    }

    /// Whether the current token is one of these keywords, which spaces separate.
    pub fn is_any(&self, keywords: &str) -> bool {
        let is_it = |word: &str| self.text().eq_ignore_ascii_case(word.as_bytes());
        self.kind() == Some(TokenKind::Word) && keywords.split(' ').any(is_it)
    }

    /// Takes the current token if it is one of these keywords.
    pub fn eat_any(&mut self, keywords: &str) -> bool {
        let found = self.is_any(keywords);
        self.at += usize::from(found);
        found
    }

    /// Takes all of these keywords in order, or none.
    pub fn eat(&mut self, keywords: &str) -> bool {
        let mut ahead = *self;
        let found = keywords.split(' ').all(|word| ahead.eat_any(word));
        if found {
            *self = ahead;
        }
        found
    }

    /// Takes the current token if it has this kind.
    pub fn eat_kind(&mut self, kind: TokenKind) -> bool {
        let found = self.kind() == Some(kind);
        self.at += usize::from(found);
        found
    }

    /// Takes an identifier. Double quotes count, because a dump may be written with ANSI_QUOTES.
    pub fn name(&mut self) -> Option<String> {
        let text = self.text();
        let name = match self.kind()? {
            TokenKind::String if text.starts_with(b"\"") => {
                std::str::from_utf8(text.get(1..text.len() - 1)?).ok()?.replace("\"\"", "\"")
            }
            TokenKind::Word | TokenKind::QuotedIdentifier if str::from_utf8(text).is_err() => {
                String::from_utf8_lossy(text).trim_matches(['`', '"']).to_owned()
            }
            _ => self.sql.tokens.identifier(self.at)?.into_owned(),
        };
        self.at += 1;
        Some(name)
    }

    /// Takes `a`, `a.b` or `a.b.c`, and returns the last name and the one before it.
    pub fn qualified_name(&mut self) -> Option<(Option<String>, String)> {
        let (mut qualifier, mut name) = (None, self.name()?);
        while self.eat_kind(TokenKind::Dot) {
            qualifier = Some(std::mem::replace(&mut name, self.name()?));
        }
        Some((qualifier, name))
    }

    /// Takes the value of an option, after an optional `=`, in lower case and without quotes.
    pub fn option_value(&mut self) -> String {
        self.eat_kind(TokenKind::Equal);
        let value = String::from_utf8_lossy(self.text()).to_lowercase();
        self.skip();
        value.trim_matches(['\'', '"', '`']).to_owned()
    }

    /// Takes a group in parentheses and returns its content.
    pub fn group(&mut self) -> Option<Self> {
        if self.kind() != Some(TokenKind::LeftParen) {
            return None;
        }
        let end = self.end.min(self.sql.next[self.at] - 1);
        let content = Self { sql: self.sql, at: self.at + 1, end };
        self.skip();
        Some(content)
    }

    /// Takes everything before the first token outside parentheses for which `stop` holds.
    pub fn until(&mut self, stop: impl Fn(&Self) -> bool) -> Self {
        let start = *self;
        while !self.is_empty() && !stop(self) {
            self.skip();
        }
        Self { end: self.at, ..start }
    }

    /// Splits the range at the separators outside parentheses.
    pub fn split(mut self, is_separator: impl Fn(&Self) -> bool) -> Vec<Self> {
        let mut parts = Vec::new();
        while !self.is_empty() {
            parts.push(self.until(&is_separator));
            self.skip();
        }
        parts
    }

    /// Splits the range at the commas outside parentheses.
    pub fn items(self) -> Vec<Self> {
        self.split(|cursor| cursor.kind() == Some(TokenKind::Comma))
    }

    /// Returns a cursor at each token of the range, inside parentheses too.
    pub fn positions(self) -> impl Iterator<Item = Self> {
        (self.at..self.end).map(move |at| Self { at, ..self })
    }
}
