//! Computes a statement's digest in one pass: its normalized text, fingerprint and literals.
//! Statements with the same normalized text share a plan; they differ only in whitespace, comments
//! and literal values. Identifiers and keywords keep their case, because the servers compare table
//! names byte by byte.
//!
//! A literal becomes a marker for its kind (`?` for an integer, `'?'` for a string, ...) and a
//! parameter becomes `?p`. Tokens are separated by one space, except around parentheses, commas and
//! dots. Whitespace before `(` and around `.` is preserved, because the server parses `count (x)`
//! and `t .1` differently from `count(x)` and `t.1`.

use crate::{LexError, LiteralKind, LiteralSpan, Scanner, Span, SqlMode, Token, TokenKind};
use xxhash_rust::xxh3::xxh3_128;

/// Maximum number of literals in one statement.
pub const LITERALS_MAX: usize = 1 << 20;
/// What a comment that is a routing hint starts with.
const HINT_MARK: &[u8] = b"shardline:";

/// The result of a scan; its buffers are reused for the next statement.
#[derive(Clone, Debug, Default)]
pub struct Digest {
    /// A hash of `text`.
    pub fingerprint: u128,
    /// The normalized SQL text.
    pub text: Vec<u8>,
    /// The literals, in source order.
    pub literals: Vec<LiteralSpan>,
    /// Number of `?` parameters.
    pub parameters: usize,
    /// Where the options of a routing hint are in `text`, which ends with them.
    pub hint: Option<std::ops::Range<usize>>,
    /// Whether servers of different versions may read the statement differently.
    pub depends_on_version: bool,
}

impl Digest {
    /// Creates an empty digest.
    pub fn new() -> Self {
        Self::default()
    }

    /// Scans `sql`. Does not allocate once the buffers are large enough.
    ///
    /// # Errors
    /// The text cannot be tokenized; the digest is then invalid.
    pub fn scan(&mut self, sql: &[u8], mode: SqlMode) -> Result<(), LexError> {
        self.text.clear();
        self.literals.clear();
        self.parameters = 0;
        self.text.reserve(sql.len() + sql.len() / 4);
        let mut scanner = Scanner::new(sql, mode)?;
        let mut previous: Option<Token> = None;
        let mut index = 0;
        let (mut hint, mut depends_on_version) = (None, false);
        loop {
            let gap = scanner.skip_trivia(&mut |comment| {
                hint = hint_options(comment.span.of(sql)).or(hint);
                depends_on_version |= comment.depends_on_version(sql, mode);
            })?;
            let Some(token) = scanner.token()? else { break };
            self.push(sql, previous, token, gap, index)?;
            previous = Some(token);
            index += 1;
        }
        self.depends_on_version = depends_on_version;
        self.hint = hint.map(|options| self.push_hint(options));
        self.fingerprint = xxh3_128(&self.text);
        Ok(())
    }

    #[cold]
    fn push_hint(&mut self, options: &[u8]) -> std::ops::Range<usize> {
        self.text.extend_from_slice(b" /* shardline: ");
        let start = self.text.len();
        self.text.extend_from_slice(options);
        self.text.extend_from_slice(b" */");
        start..start + options.len()
    }

    #[inline]
    fn push(
        &mut self,
        sql: &[u8],
        previous: Option<Token>,
        token: Token,
        gap: bool,
        index: u32,
    ) -> Result<(), LexError> {
        let before = previous.map(|previous| previous.kind);
        if token.kind.is_literal() {
            return self.push_literal(previous, token, index);
        }
        if let Some(before) = before
            && separated(before, token.kind, gap)
        {
            self.text.push(b' ');
        }
        if token.kind == TokenKind::Parameter {
            self.parameters += 1;
            self.text.extend_from_slice(b"?p");
        } else {
            self.text.extend_from_slice(token.span.of(sql));
        }
        Ok(())
    }

    #[inline]
    fn push_literal(
        &mut self,
        previous: Option<Token>,
        token: Token,
        index: u32,
    ) -> Result<(), LexError> {
        let (kind, mark): (_, &[u8]) = match token.kind {
            TokenKind::Integer => (LiteralKind::Integer, b"?"),
            TokenKind::Decimal => (LiteralKind::Decimal, b"?d"),
            TokenKind::Float => (LiteralKind::Float, b"?f"),
            TokenKind::Hex => (LiteralKind::Hex, b"x'?'"),
            TokenKind::Bit => (LiteralKind::Bit, b"b'?'"),
            TokenKind::NationalString => (LiteralKind::National, b"N'?'"),
            _ => (LiteralKind::String, b"'?'"),
        };
        let mut literal = LiteralSpan { span: token.span, kind, token: index };
        if let Some(previous) = previous {
            if self.continues(previous, token.kind) {
                if let Some(last) = self.literals.last_mut() {
                    last.span.end = token.span.end;
                }
                return Ok(());
            }
            if previous.kind == TokenKind::Introducer
                && !matches!(kind, LiteralKind::National)
                && token_is_text(token.kind)
            {
                literal.span = Span { start: previous.span.start, end: token.span.end };
                literal.kind = LiteralKind::Introduced;
                literal.token = index - 1;
            }
            if separated(previous.kind, token.kind, true) {
                self.text.push(b' ');
            }
        }
        if self.literals.len() >= LITERALS_MAX {
            return Err(LexError::TooLong);
        }
        self.text.extend_from_slice(mark);
        self.literals.push(literal);
        Ok(())
    }

    /// Whether a token continues the preceding string literal.
    fn continues(&self, previous: Token, kind: TokenKind) -> bool {
        kind == TokenKind::String
            && matches!(previous.kind, TokenKind::String | TokenKind::NationalString)
            && self.literals.last().is_some_and(|last| last.span.end == previous.span.end)
    }
}

fn token_is_text(kind: TokenKind) -> bool {
    matches!(kind, TokenKind::String | TokenKind::Hex | TokenKind::Bit)
}

/// Whether the normalised text has a space between two tokens.
#[inline]
fn separated(before: TokenKind, kind: TokenKind, gap: bool) -> bool {
    use TokenKind::{Comma, Dot, LeftParen, RightParen, Semicolon, Word};
    match (before, kind) {
        (_, Comma | RightParen | Semicolon) | (LeftParen, _) => false,
        (Dot, _) | (_, Dot) | (Word, LeftParen) => gap,
        _ => true,
    }
}

/// Returns the options of a comment that is a hint. A version number may precede the mark, because
/// command-line clients remove other comments.
fn hint_options(comment: &[u8]) -> Option<&[u8]> {
    let body = comment.strip_prefix(b"/*")?.strip_suffix(b"*/")?;
    let start = body.iter().position(|byte| !b"M!+ \t\r\n0123456789".contains(byte))?;
    Some(body[start..].strip_prefix(HINT_MARK)?.trim_ascii())
}
