//! The tokenizer: converts SQL bytes to tokens with byte spans. It must match the server's lexer
//! (sql_mode, executable comments, non-UTF-8 bytes), because every later stage relies on its spans.
//! It builds no tree and has no grammar.

pub mod charset;
pub mod digest;
pub mod lines;
pub mod literal;
pub mod mode;
pub mod multibyte;
pub mod raw_string;
mod scanner;
mod search;
pub mod statement_digest;
#[cfg(test)]
mod tests;
pub mod token;

pub use literal::{LiteralKind, LiteralSpan};
pub use mode::{SqlMode, SqlModeError};
pub use scanner::Scanner;
pub use search::contains_ignoring_case;
pub use token::{Comment, CommentKind, Span, Token, TokenKind, Tokens};

/// Maximum statement length in bytes; `max_allowed_packet` is smaller.
pub const SQL_BYTES_MAX: usize = 1 << 30;

/// Why a text cannot be tokenized: the server would reject it too, or its reading is uncertain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LexError {
    /// An unterminated string, quoted identifier or comment.
    #[error("unterminated {what} at byte {at}")]
    Unterminated {
        /// The kind of construct, for the message.
        what: &'static str,
        /// Byte offset of its start.
        at: usize,
    },
    /// A byte that starts no token.
    #[error("unexpected byte 0x{byte:02x} at byte {at}")]
    UnexpectedByte {
        /// The offending byte.
        byte: u8,
        /// Byte offset in the text.
        at: usize,
    },
    /// `x'..'` or `b'..'` with wrong digits, or `1.5e` without an exponent.
    #[error("malformed {what} at byte {at}")]
    Malformed {
        /// The kind of token, for the message.
        what: &'static str,
        /// Byte offset of its start.
        at: usize,
    },
    /// More than [`SQL_BYTES_MAX`] bytes.
    #[error("the statement is longer than {SQL_BYTES_MAX} bytes")]
    TooLong,
}

/// Appends a space to SQL that ends between two tokens. After two minus signs, as in `a--b`, a space would
/// begin a comment, so those are separated first.
pub fn push_space(sql: &mut Vec<u8>) {
    if sql.ends_with(b"--") {
        sql.insert(sql.len() - 1, b' ');
    }
    sql.push(b' ');
}

/// The tokenizer's entry points.
#[derive(Clone, Copy, Debug)]
pub struct Lexer;

impl Lexer {
    /// Splits `sql` into tokens. Whitespace is skipped; comments are listed separately.
    pub fn tokenize(sql: &[u8], mode: SqlMode) -> Result<Tokens<'_>, LexError> {
        let mut scanner = Scanner::new(sql, mode)?;
        let mut tokens = Vec::with_capacity(sql.len() / 5 + 4);
        let mut comments = Vec::new();
        loop {
            scanner.skip_trivia(&mut |comment| comments.push(comment))?;
            match scanner.token()? {
                Some(token) => tokens.push(token),
                None => break,
            }
        }
        Ok(Tokens { sql, mode, tokens, comments })
    }

    /// Returns up to `count` tokens from the start of a text whose rest may be malformed.
    pub fn leading_tokens(sql: &[u8], mode: SqlMode, count: usize) -> Tokens<'_> {
        let mut scanner = Scanner::new(sql, mode).ok();
        let next = || {
            let scanner = scanner.as_mut()?;
            scanner.skip_trivia(&mut |_| {}).ok()?;
            scanner.token().ok()?
        };
        let tokens = std::iter::from_fn(next).take(count).collect();
        Tokens { sql, mode, tokens, comments: Vec::new() }
    }
}
