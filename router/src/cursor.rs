//! A token cursor for the hand-written parsers of sharding clauses, session statements and DDL. It
//! advances only past tokens that match.

use crate::{
    lexer::{Span, TokenKind, Tokens},
    plan::{Refusal, TableName},
};

/// A position in a statement's tokens.
#[derive(Clone, Copy, Debug)]
pub struct Cursor<'t, 'a> {
    /// The statement.
    pub tokens: &'t Tokens<'a>,
    /// The next token.
    pub index: usize,
}

impl<'t, 'a> Cursor<'t, 'a> {
    /// Starts at the first token.
    pub fn new(tokens: &'t Tokens<'a>) -> Self {
        Self { tokens, index: 0 }
    }

    /// Returns the kind of the next token.
    pub fn kind(&self) -> Option<TokenKind> {
        self.tokens.kind(self.index)
    }

    /// Whether all tokens are consumed.
    pub fn at_end(&self) -> bool {
        self.index >= self.tokens.len()
    }

    /// Whether the next word is `keyword`.
    pub fn is(&self, keyword: &str) -> bool {
        self.tokens.is_keyword(self.index, keyword)
    }

    /// Whether the next words match `keywords`, a space-separated list.
    pub fn are(&self, keywords: &str) -> bool {
        keywords
            .split(' ')
            .enumerate()
            .all(|(i, word)| self.tokens.is_keyword(self.index + i, word))
    }

    /// Consumes `keywords` if they come next.
    pub fn accept(&mut self, keywords: &str) -> bool {
        let accepted = self.are(keywords);
        if accepted {
            self.index += keywords.split(' ').count();
        }
        accepted
    }

    /// Consumes the first of the alternatives that matches.
    pub fn accept_any(&mut self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.accept(keyword))
    }

    /// Consumes the next token if it has this kind.
    pub fn accept_kind(&mut self, kind: TokenKind) -> bool {
        let accepted = self.kind() == Some(kind);
        self.index += usize::from(accepted);
        accepted
    }

    /// Consumes an identifier and returns it unquoted.
    pub fn identifier(&mut self) -> Option<String> {
        let name = self.tokens.identifier(self.index)?.into_owned();
        self.index += 1;
        Some(name)
    }

    /// Consumes an identifier or string and returns it unquoted.
    pub fn name_or_string(&mut self) -> Option<String> {
        if self.kind() == Some(TokenKind::String) {
            return self.string();
        }
        self.identifier()
    }

    /// Takes the `@host` of an account name.
    pub fn host(&mut self) -> Option<String> {
        if self.kind() != Some(TokenKind::UserVariable) {
            return None;
        }
        let host = String::from_utf8_lossy(self.tokens.text(self.index)).into_owned();
        self.index += 1;
        Some(host.trim_start_matches('@').trim_matches(['\'', '"', '`']).to_owned())
    }

    /// Consumes one string token; None if there is none or it is not UTF-8.
    pub fn string(&mut self) -> Option<String> {
        if self.kind() != Some(TokenKind::String) {
            return None;
        }
        let text = self.tokens.text(self.index);
        let value = crate::lexer::literal::unquote(text, self.tokens.mode);
        let value = String::from_utf8(value.into_owned()).ok()?;
        self.index += 1;
        Some(value)
    }

    /// Consumes an unsigned integer.
    pub fn integer(&mut self) -> Option<u64> {
        if self.kind() != Some(TokenKind::Integer) {
            return None;
        }
        let value = std::str::from_utf8(self.tokens.text(self.index)).ok()?.parse().ok()?;
        self.index += 1;
        Some(value)
    }

    /// Consumes `[database.]table`.
    ///
    /// # Errors
    /// No name comes next, or it needs a default database.
    pub fn table(&mut self, database: Option<&str>) -> Result<TableName, Refusal> {
        let first = self.identifier().ok_or_else(|| self.unexpected("a table name"))?;
        if !self.accept_kind(TokenKind::Dot) {
            let database = database.ok_or_else(Refusal::no_database)?.to_owned();
            return Ok(TableName { database, table: first });
        }
        let table = self.identifier().ok_or_else(|| self.unexpected("a table name"))?;
        Ok(TableName { database: first, table })
    }

    /// Returns the source bytes from token `first` through the last consumed token.
    pub fn source(&self, first: usize) -> &'a [u8] {
        self.span_from(first).of(self.tokens.sql)
    }

    /// Returns the span from token `first` through the last consumed token.
    pub fn span_from(&self, first: usize) -> Span {
        match (self.tokens.get(first), self.index.checked_sub(1).and_then(|i| self.tokens.get(i))) {
            (Some(start), Some(end)) if first < self.index => {
                Span { start: start.span.start, end: end.span.end }
            }
            _ => Span::default(),
        }
    }

    /// Skips a parenthesized group; false if none starts here or it is not closed.
    pub fn skip_parentheses(&mut self) -> bool {
        if self.kind() != Some(TokenKind::LeftParen) {
            return false;
        }
        let mut depth = 0_usize;
        while let Some(kind) = self.kind() {
            self.index += 1;
            match kind {
                TokenKind::LeftParen => depth += 1,
                TokenKind::RightParen => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return true;
            }
        }
        false
    }

    /// Advances to the next comma outside parentheses, or to the end.
    pub fn skip_to_comma(&mut self) {
        self.skip_to_comma_before(self.tokens.len());
    }

    /// Advances to the next comma outside parentheses, but stops searching at token `end`.
    pub fn skip_to_comma_before(&mut self, end: usize) {
        while let Some(kind) = self.kind().filter(|_| self.index < end) {
            match kind {
                TokenKind::Comma => return,
                TokenKind::LeftParen if self.skip_parentheses() => {}
                _ => self.index += 1,
            }
        }
    }

    /// The next token as text, for messages.
    pub fn describe_next(&self) -> String {
        if self.at_end() {
            return "the end of the statement".into();
        }
        let text = String::from_utf8_lossy(self.tokens.text(self.index));
        let short: String = text.chars().take(40).collect();
        format!("'{short}'")
    }

    /// Builds a syntax error at the current position.
    pub fn unexpected(&self, wanted: &str) -> Refusal {
        Refusal::syntax(
            format!("expected {wanted} near {}", self.describe_next()),
            "see docs/reference/sql.md for the syntax",
        )
    }
}
