//! A statement's tokens with their parentheses matched, and a cursor over a range of them. The
//! parsers of this crate pick out what they need and step over the rest.

use shardline_lexer::{LexError, Lexer, SqlMode, TokenKind, Tokens};

/// The server version whose executable comments are read: any MariaDB, but not `/*!999999`.
const SERVER_VERSION: u32 = 900_000;

/// One tokenized statement.
pub(crate) struct Sql<'a> {
    tokens: Tokens<'a>,
    /// For each token the index of the next one, which for `(` is the one after its `)`.
    next: Vec<usize>,
    /// Whether every parenthesis is matched.
    pub(crate) is_balanced: bool,
}

impl<'a> Sql<'a> {
    /// Tokenizes a whole statement.
    pub(crate) fn new(text: &'a [u8]) -> Result<Self, LexError> {
        let mode = SqlMode { server_version: SERVER_VERSION, ..SqlMode::default() };
        let tokens = Lexer::tokenize(text, mode)?;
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
        Ok(Self { tokens, next, is_balanced: is_balanced && open.is_empty() })
    }

    /// Tokenizes a statement that may be cut short, up to its first error.
    pub(crate) fn of_prefix(mut text: &'a [u8]) -> Option<Self> {
        // A cut can leave a string open inside an executable comment, hence 3 attempts.
        for _ in 0..3 {
            match Self::new(text) {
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
    pub(crate) fn tokens(&self) -> &Tokens<'a> {
        &self.tokens
    }

    /// Returns a cursor over all tokens.
    pub(crate) fn cursor(&self) -> Cursor<'_> {
        Cursor { sql: self, at: 0, end: self.tokens.len() }
    }
}

/// A position in a range of tokens.
#[derive(Clone, Copy)]
pub(crate) struct Cursor<'a> {
    sql: &'a Sql<'a>,
    at: usize,
    end: usize,
}

impl<'a> Cursor<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.at >= self.end
    }

    pub(crate) fn kind(&self) -> Option<TokenKind> {
        self.sql.tokens.kind(self.at).filter(|_| !self.is_empty())
    }

    /// Returns the bytes of the current token; empty at the end.
    pub(crate) fn text(&self) -> &'a [u8] {
        if self.is_empty() { &[] } else { self.sql.tokens.text(self.at) }
    }

    /// Steps over one token, or over a whole group in parentheses.
    pub(crate) fn skip(&mut self) {
        self.at = self.sql.next.get(self.at).map_or(self.end, |next| self.end.min(*next));
    }

    /// Steps over one token, and thereby into a group.
    pub(crate) fn step(&mut self) {
        self.at = self.end.min(self.at + 1);
    }

    /// Whether the current token is one of these keywords, which spaces separate.
    pub(crate) fn is_any(&self, keywords: &str) -> bool {
        let is_it = |word: &str| self.text().eq_ignore_ascii_case(word.as_bytes());
        self.kind() == Some(TokenKind::Word) && keywords.split(' ').any(is_it)
    }

    /// Takes the current token if it is one of these keywords.
    pub(crate) fn eat_any(&mut self, keywords: &str) -> bool {
        let found = self.is_any(keywords);
        self.at += usize::from(found);
        found
    }

    /// Takes all of these keywords in order, or none.
    pub(crate) fn eat(&mut self, keywords: &str) -> bool {
        let mut ahead = *self;
        let found = keywords.split(' ').all(|word| ahead.eat_any(word));
        if found {
            *self = ahead;
        }
        found
    }

    pub(crate) fn eat_kind(&mut self, kind: TokenKind) -> bool {
        let found = self.kind() == Some(kind);
        self.at += usize::from(found);
        found
    }

    /// Takes an identifier. Double quotes count, because a dump may be written with ANSI_QUOTES.
    pub(crate) fn name(&mut self) -> Option<String> {
        let text = self.text();
        let name = match self.kind()? {
            TokenKind::String if text.starts_with(b"\"") => {
                std::str::from_utf8(text.get(1..text.len() - 1)?).ok()?.replace("\"\"", "\"")
            }
            _ => self.sql.tokens.identifier(self.at)?.into_owned(),
        };
        self.at += 1;
        Some(name)
    }

    /// Takes `a`, `a.b` or `a.b.c`, and returns the last name and the one before it.
    pub(crate) fn qualified_name(&mut self) -> Option<(Option<String>, String)> {
        let (mut qualifier, mut name) = (None, self.name()?);
        while self.eat_kind(TokenKind::Dot) {
            qualifier = Some(std::mem::replace(&mut name, self.name()?));
        }
        Some((qualifier, name))
    }

    /// Takes the value of an option, after an optional `=`, in lower case and without quotes.
    pub(crate) fn option_value(&mut self) -> String {
        self.eat_kind(TokenKind::Equal);
        let value = String::from_utf8_lossy(self.text()).to_lowercase();
        self.skip();
        value.trim_matches(['\'', '"', '`']).to_owned()
    }

    /// Takes a group in parentheses and returns its content.
    pub(crate) fn group(&mut self) -> Option<Self> {
        if self.kind() != Some(TokenKind::LeftParen) {
            return None;
        }
        let end = self.end.min(self.sql.next[self.at] - 1);
        let content = Self { sql: self.sql, at: self.at + 1, end };
        self.skip();
        Some(content)
    }

    /// Takes everything before the first token outside parentheses for which `stop` holds.
    pub(crate) fn until(&mut self, stop: impl Fn(&Self) -> bool) -> Self {
        let start = *self;
        while !self.is_empty() && !stop(self) {
            self.skip();
        }
        Self { end: self.at, ..start }
    }

    /// Splits the range at the separators outside parentheses.
    pub(crate) fn split(mut self, is_separator: impl Fn(&Self) -> bool) -> Vec<Self> {
        let mut parts = Vec::new();
        while !self.is_empty() {
            parts.push(self.until(&is_separator));
            self.skip();
        }
        parts
    }

    /// Splits the range at the commas outside parentheses.
    pub(crate) fn items(self) -> Vec<Self> {
        self.split(|cursor| cursor.kind() == Some(TokenKind::Comma))
    }

    /// Returns a cursor at each token of the range, inside parentheses too.
    pub(crate) fn positions(self) -> impl Iterator<Item = Self> {
        (self.at..self.end).map(move |at| Self { at, ..self })
    }
}
