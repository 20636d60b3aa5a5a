//! Token types. A token holds no text, only a kind and a byte span in the statement.

use crate::SqlMode;
use std::{borrow::Cow, ops::Deref, ops::Range};

/// A range of bytes of the statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Span {
    /// First byte.
    pub start: u32,
    /// The byte after the last one.
    pub end: u32,
}

impl Span {
    /// Converts the span to an index range.
    #[inline]
    pub fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    /// Returns the span's bytes in `sql`.
    #[inline]
    pub fn of(self, sql: &[u8]) -> &[u8] {
        &sql[self.range()]
    }
}

/// One token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    /// The token's kind.
    pub kind: TokenKind,
    /// The token's byte range.
    pub span: Span,
}

/// The kind of a token. Keywords are plain words; the parser decides which are reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenKind {
    /// An unquoted identifier or keyword; may start with digits and contain `$` or bytes >= 0x80.
    Word,
    /// `` `x` ``, or `"x"` under ANSI_QUOTES.
    QuotedIdentifier,
    /// `'x'`, or `"x"` without ANSI_QUOTES.
    String,
    /// `N'x'`.
    NationalString,
    /// `x'41'` or `0x41`.
    Hex,
    /// `b'01'` or `0b01`.
    Bit,
    /// An unsigned integer.
    Integer,
    /// A number with a decimal point.
    Decimal,
    /// A number with an exponent.
    Float,
    /// An underscore followed by a character set name, such as `_utf8mb4`.
    Introducer,
    /// `@name`, `` @`name` ``, `@'name'`; also the host part of an account.
    UserVariable,
    /// `@@name`, `@@scope.name`.
    SystemVariable,
    /// `?`.
    Parameter,
    /// `\N`, which is NULL.
    BackslashN,
    /// `,`
    Comma,
    /// `;`
    Semicolon,
    /// `(`
    LeftParen,
    /// `)`
    RightParen,
    /// `{`
    LeftBrace,
    /// `}`
    RightBrace,
    /// `.`
    Dot,
    /// `:`
    Colon,
    /// `:=`
    Assign,
    /// `+`
    Plus,
    /// `-`
    Minus,
    /// `*`
    Star,
    /// `/`
    Slash,
    /// `%`
    Percent,
    /// `=`
    Equal,
    /// `<=>`
    NullSafeEqual,
    /// `<>` or `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterEqual,
    /// `<<`
    ShiftLeft,
    /// `>>`
    ShiftRight,
    /// `|`
    Pipe,
    /// `||`: OR, or concatenation under PIPES_AS_CONCAT.
    PipePipe,
    /// `&`
    Ampersand,
    /// `&&`
    AmpersandAmpersand,
    /// `^`
    Caret,
    /// `~`
    Tilde,
    /// `!`
    Exclamation,
    /// `->`
    Arrow,
    /// `->>`
    LongArrow,
}

impl TokenKind {
    /// Whether it is a literal that the digest replaces.
    #[inline]
    pub fn is_literal(self) -> bool {
        matches!(
            self,
            Self::String
                | Self::NationalString
                | Self::Hex
                | Self::Bit
                | Self::Integer
                | Self::Decimal
                | Self::Float
        )
    }
}

/// A comment, or one end of an executable comment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comment {
    /// The comment's kind.
    pub kind: CommentKind,
    /// The comment's byte range, including its delimiters.
    pub span: Span,
    /// Number of tokens before the comment.
    pub before_token: u32,
}

impl Comment {
    /// Whether it is, or starts, an executable comment that only some versions of the servers run.
    #[inline]
    pub fn depends_on_version(self, sql: &[u8], mode: SqlMode) -> bool {
        if !matches!(self.kind, CommentKind::Skipped { .. } | CommentKind::ExecutableStart) {
            return false;
        }
        let text = self.span.of(sql);
        let version = match self.kind {
            CommentKind::Skipped { version, .. } => version,
            _ => text
                .iter()
                .filter(|it| it.is_ascii_digit())
                .fold(0, |sum, it| sum * 10 + u32::from(it - b'0')),
        };
        mode.differs_by_version(version, text.starts_with(b"/*M"))
    }
}

/// The kind of a comment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommentKind {
    /// `-- x` or `# x`, without the line terminator.
    Line,
    /// `/* x */`.
    Block,
    /// `/*!999999 x */` and other executable comments that the server skips.
    Skipped {
        /// The minimum server version in the comment.
        version: u32,
        /// The bytes between the version and the closing `*/`.
        content: Span,
    },
    /// `/*!`, `/*!40101`, `/*M!100100` whose content the server executes.
    ExecutableStart,
    /// The closing `*/` of an executed comment.
    ExecutableEnd,
}

/// The tokens of one text.
#[derive(Clone, Debug)]
pub struct Tokens<'a> {
    /// The SQL text.
    pub sql: &'a [u8],
    /// The mode used to tokenize it.
    pub mode: SqlMode,
    /// The tokens in order.
    pub tokens: Vec<Token>,
    /// The comments in order.
    pub comments: Vec<Comment>,
}

impl Deref for Tokens<'_> {
    type Target = [Token];

    fn deref(&self) -> &[Token] {
        &self.tokens
    }
}

/// Whether a token is an identifier with non-ASCII characters.
fn is_encoded_name(kind: TokenKind, text: &[u8]) -> bool {
    matches!(kind, TokenKind::Word | TokenKind::QuotedIdentifier) && !text.is_ascii()
}

impl<'a> Tokens<'a> {
    /// The range of the body of a stored program that begins at token `first`. Like a server's, it has the
    /// comments around it, but it never ends in a line comment, which would hide what is appended.
    pub fn body_range(&self, first: usize) -> Option<std::ops::Range<usize>> {
        let (start, last) = (self.tokens.get(first)?.span.range().start, self.tokens.last()?);
        let is_plain = |it: &&Comment| {
            matches!(it.kind, CommentKind::Block | CommentKind::Line)
                && str::from_utf8(it.span.of(self.sql)).is_ok()
        };
        let before =
            |token: usize| self.comments.iter().filter(move |it| it.before_token as usize == token);
        let leading = before(first).rev().take_while(is_plain).last();
        let trailing = before(self.tokens.len()).take_while(is_plain);
        let trailing = trailing.filter(|it| it.kind == CommentKind::Block).last();
        let trailing = trailing.filter(|_| last.kind != TokenKind::Semicolon);
        Some(
            leading.map_or(start, |it| it.span.range().start)
                ..trailing.map_or(last.span, |it| it.span).range().end,
        )
    }

    /// The kind of token `index`; None after the last one.
    #[inline]
    pub fn kind(&self, index: usize) -> Option<TokenKind> {
        self.tokens.get(index).map(|token| token.kind)
    }

    /// The bytes of token `index`; empty after the last one.
    #[inline]
    pub fn text(&self, index: usize) -> &'a [u8] {
        self.tokens.get(index).map_or(&[], |token| token.span.of(self.sql))
    }

    /// Whether token `index` is this unquoted word, ignoring case.
    #[inline]
    pub fn is_keyword(&self, index: usize, keyword: &str) -> bool {
        self.tokens.get(index).is_some_and(|token| is_keyword(self.sql, *token, keyword))
    }

    /// Whether the token at `index` is one of these keywords.
    pub fn is_any_keyword(&self, index: usize, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.is_keyword(index, keyword))
    }

    /// Returns the index of the parenthesis that closes the one at `open`.
    pub fn closing(&self, open: usize) -> Option<usize> {
        (self.kind(open)? == TokenKind::LeftParen).then_some(())?;
        let mut depth = 0_usize;
        (open..self.len()).find(|at| {
            match self[*at].kind {
                TokenKind::LeftParen => depth += 1,
                TokenKind::RightParen => depth -= 1,
                _ => {}
            }
            depth == 0
        })
    }

    /// Whether an identifier has non-ASCII characters in a character set other than UTF-8.
    pub fn has_encoded_names(&self) -> bool {
        !self.mode.utf8_names
            && !self.sql.is_ascii()
            && self.tokens.iter().any(|token| is_encoded_name(token.kind, token.span.of(self.sql)))
    }

    /// Returns token `index` as an unquoted identifier; None if it is not one or not UTF-8.
    pub fn identifier(&self, index: usize) -> Option<Cow<'a, str>> {
        let token = self.tokens.get(index)?;
        let text = token.span.of(self.sql);
        match token.kind {
            TokenKind::Word | TokenKind::Introducer => {
                std::str::from_utf8(text).ok().map(Cow::Borrowed)
            }
            TokenKind::QuotedIdentifier => {
                let quote = *text.first()?;
                let content = std::str::from_utf8(text.get(1..text.len().checked_sub(1)?)?).ok()?;
                let quote = quote as char;
                if !content.contains(quote) {
                    return Some(Cow::Borrowed(content));
                }
                let doubled: String = [quote, quote].iter().collect();
                Some(Cow::Owned(content.replace(&doubled, quote.encode_utf8(&mut [0; 4]))))
            }
            _ => None,
        }
    }

    /// Whether nothing lies between token `index` and the one before it.
    pub fn is_adjacent(&self, index: usize) -> bool {
        match (index.checked_sub(1).and_then(|i| self.tokens.get(i)), self.tokens.get(index)) {
            (Some(before), Some(token)) => before.span.end == token.span.start,
            _ => false,
        }
    }
}

/// Whether `token` is this unquoted word, ignoring case.
#[inline]
pub fn is_keyword(sql: &[u8], token: Token, keyword: &str) -> bool {
    token.kind == TokenKind::Word && token.span.of(sql).eq_ignore_ascii_case(keyword.as_bytes())
}
