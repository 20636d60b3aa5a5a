//! The types of variables: which values are of a type as they are, so that no server need convert them.

use crate::{cursor::Cursor, plan::Refusal};

/// A declared type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Whatever comes: what a CASE statement compares.
    Any,
    /// A type of SQL.
    Declared {
        /// As it is written.
        text: String,
        /// Values of it that need no conversion.
        plain: Plain,
        /// Whether it has a character set, and says which.
        charset: Charset,
    },
}

impl Kind {
    /// Whether it is a number with digits behind the point.
    pub fn has_fraction(&self) -> bool {
        let Kind::Declared { text, .. } = self else { return false };
        DECIMALS.iter().chain(&["FLOAT", "DOUBLE", "REAL"]).any(|name| {
            text.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
        })
    }
}

/// Values that are of a type already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plain {
    /// Integers between these.
    Integers(i64, i64),
    /// Numbers with so many digits, and so many of them behind the point.
    Decimals(u32, u32),
    /// Texts of at most so many characters.
    Texts(usize),
    /// Dates.
    Dates,
    /// Dates with times, without fractions.
    Moments,
    /// None: a server converts them all.
    None,
}

/// Where a type's character set comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Charset {
    /// It has none.
    None,
    /// The database's is meant.
    Database,
    /// It is written.
    Written {
        /// The collation, if that is written.
        collation: Option<String>,
    },
}

/// Integer types, with their least and greatest values.
const INTEGERS: &[(&str, i64, i64)] = &[
    ("TINYINT", -128, 127),
    ("SMALLINT", -32_768, 32_767),
    ("MEDIUMINT", -8_388_608, 8_388_607),
    ("INT", -2_147_483_648, 2_147_483_647),
    ("INTEGER", -2_147_483_648, 2_147_483_647),
    ("BIGINT", i64::MIN, i64::MAX),
    ("BOOL", -128, 127),
    ("BOOLEAN", -128, 127),
];
const DECIMALS: &[&str] = &["DECIMAL", "DEC", "NUMERIC", "FIXED"];
/// Texts without a length of their own, with the characters that surely fit.
const TEXTS: &[(&str, usize)] =
    &[("TINYTEXT", 63), ("TEXT", 16_383), ("MEDIUMTEXT", 4_000_000), ("LONGTEXT", 4_000_000)];
const OTHERS: &[&str] = &[
    "FLOAT",
    "DOUBLE",
    "REAL",
    "TIME",
    "TIMESTAMP",
    "YEAR",
    "BINARY",
    "VARBINARY",
    "TINYBLOB",
    "BLOB",
    "MEDIUMBLOB",
    "LONGBLOB",
];

impl Kind {
    /// Reads a type up to one of these words, a comma, a semicolon or a closing parenthesis.
    pub(super) fn read(cursor: &mut Cursor<'_, '_>, ends: &[&str]) -> Result<Self, Refusal> {
        use crate::lexer::TokenKind::{Comma, LeftParen, RightParen, Semicolon};
        let first = cursor.index;
        let word = cursor.tokens.text(first).to_ascii_uppercase();
        let word = String::from_utf8_lossy(&word).into_owned();
        cursor.index += 1;
        let mut sizes = Vec::new();
        if cursor.kind() == Some(LeftParen) {
            let open = cursor.index;
            cursor.skip_parentheses();
            let mut size = Cursor { tokens: cursor.tokens, index: open + 1 };
            while let Some(number) = size.integer() {
                sizes.push(number);
                size.accept_kind(Comma);
            }
        }
        let (mut unsigned, mut written, mut collation) = (false, false, None);
        while !matches!(cursor.kind(), None | Some(Comma | Semicolon | RightParen))
            && !ends.iter().any(|end| cursor.is(end))
        {
            if cursor.accept_any(&["UNSIGNED", "ZEROFILL"]) {
                unsigned = true;
            } else if cursor.accept_any(&["CHARACTER SET", "CHARSET"]) {
                written = true;
                cursor.index += 1;
            } else if cursor.accept("COLLATE") {
                written = true;
                collation = cursor.name_or_string();
            } else if !cursor.accept_any(&["SIGNED", "VARYING", "PRECISION"]) {
                return Err(refused(&String::from_utf8_lossy(cursor.source(first)), cursor));
            }
        }
        let text = String::from_utf8_lossy(cursor.source(first)).into_owned();
        let size = |index: usize| sizes.get(index).copied();
        let length = |default: u64| usize::try_from(size(0).unwrap_or(default)).unwrap_or(0);
        let is = |words: &[&str]| words.contains(&word.as_str());
        let (plain, has_charset) =
            if let Some((_, least, most)) = INTEGERS.iter().find(|(name, ..)| *name == word) {
                (if unsigned { Plain::None } else { Plain::Integers(*least, *most) }, false)
            } else if is(DECIMALS) {
                let digits = u32::try_from(size(0).unwrap_or(10)).unwrap_or(0);
                let behind = u32::try_from(size(1).unwrap_or(0)).unwrap_or(0);
                (if unsigned { Plain::None } else { Plain::Decimals(digits, behind) }, false)
            } else if is(&["VARCHAR"]) {
                (Plain::Texts(length(0)), true)
            } else if is(&["CHAR", "CHARACTER"]) {
                // Spaces at the end are lost.
                (Plain::None, true)
            } else if let Some((_, length)) = TEXTS.iter().find(|(name, _)| *name == word) {
                (Plain::Texts(*length), true)
            } else if is(&["DATE"]) {
                (Plain::Dates, false)
            } else if is(&["DATETIME"]) {
                (if size(0).unwrap_or(0) == 0 { Plain::Moments } else { Plain::None }, false)
            } else if is(OTHERS) {
                (Plain::None, false)
            } else {
                return Err(refused(&text, cursor));
            };
        let charset = match (has_charset, written) {
            (false, _) => Charset::None,
            (true, false) => Charset::Database,
            (true, true) => Charset::Written { collation },
        };
        Ok(Kind::Declared { text, plain, charset })
    }
}

fn refused(text: &str, cursor: &Cursor<'_, '_>) -> Refusal {
    Refusal::not_supported(
        format!("a variable of a procedure has the type {text} (near {})", cursor.shown()),
        "declare it as a number, a text, bytes, a date or a time",
    )
}
