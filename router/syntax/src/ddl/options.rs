//! Table options, such as `ENGINE=InnoDB`.

use super::Span;
use crate::cursor::Cursor;
use shardline_lexer::TokenKind;

/// The name of the option `WITH SYSTEM VERSIONING`.
pub const SYSTEM_VERSIONING: &str = "SYSTEM VERSIONING";

/// The options that have a value even without `=`.
const WITH_VALUE: &str = "ALGORITHM AUTO_INCREMENT AVG_ROW_LENGTH CHECKSUM COLLATE COMMENT ENGINE \
     KEY_BLOCK_SIZE LOCK MAX_ROWS MIN_ROWS PACK_KEYS ROW_FORMAT SEQUENCE STATS_AUTO_RECALC \
     STATS_PERSISTENT STATS_SAMPLE_PAGES TABLESPACE TYPE";

/// A table option, or any other word among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOption {
    /// In upper case. `DEFAULT CHARACTER SET` is `CHARSET`.
    pub name: String,
    /// In lower case and without quotes; empty if it has none.
    pub value: String,
    /// The whole option.
    pub span: Span,
    /// The value as it is written.
    pub value_span: Span,
}

pub(super) fn eat_charset(cursor: &mut Cursor<'_>) -> bool {
    cursor.eat("CHARACTER SET") || cursor.eat("CHAR SET") || cursor.eat("CHARSET")
}

pub(super) fn read(mut cursor: Cursor<'_>) -> Vec<TableOption> {
    let mut options = Vec::new();
    while !cursor.is_empty() {
        if cursor.eat_kind(TokenKind::Comma) {
            continue;
        }
        let start = cursor;
        cursor.eat("DEFAULT");
        let (name, has_value) = if eat_charset(&mut cursor) {
            ("CHARSET".to_owned(), true)
        } else if cursor.eat("WITH SYSTEM VERSIONING") || cursor.eat("ADD SYSTEM VERSIONING") {
            (SYSTEM_VERSIONING.to_owned(), false)
        } else {
            let word = cursor;
            cursor.skip();
            cursor.eat("DIRECTORY");
            (word.upper_case(), word.is_any(WITH_VALUE))
        };

        let has_value = cursor.eat_kind(TokenKind::Equal) || has_value;
        let value_start = cursor;
        let value = if has_value { cursor.option_value() } else { String::new() };
        let (span, value_span) = (cursor.span_since(start), cursor.span_since(value_start));
        options.push(TableOption { name, value, span, value_span });
    }
    options
}
