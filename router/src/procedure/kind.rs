//! Types of procedure variables, and which values fit them without conversion by a server.

use crate::{
    cursor::Cursor,
    lexer::{Lexer, SqlMode},
    plan::Refusal,
};

/// A declared type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VariableType {
    /// Untyped: the operand of a CASE statement.
    Any,
    /// An SQL data type.
    Declared {
        /// The type as written, with any synonym replaced.
        text: String,
        /// The values that need no conversion.
        plain: NativeValues,
        /// The source of its character set, if it has one.
        charset: Charset,
    },
}

impl VariableType {
    /// Whether it is an integer, decimal or floating-point type.
    pub fn is_numeric(&self) -> bool {
        let VariableType::Declared { text, plain, .. } = self else { return false };
        matches!(plain, NativeValues::Integers(..))
            || DECIMALS.iter().chain(&["FLOAT", "DOUBLE", "REAL"]).any(|name| {
                text.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
            })
    }
}

/// The values that fit a type without conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NativeValues {
    /// Integers in this inclusive range.
    Integers(i64, i64),
    /// Decimals with this precision and scale.
    Decimals(u32, u32),
    /// Strings of at most this many characters.
    Texts(usize),
    /// Dates.
    Dates,
    /// Datetimes without fractional seconds.
    DateTimes,
    /// No values: a server must convert all of them.
    None,
}

/// Where a type's character set comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Charset {
    /// The type has no character set.
    None,
    /// The database default.
    Database,
    /// The binary collation of the database's character set.
    DatabaseBinary,
    /// The default collation of the database's character set.
    DatabaseDefault,
    /// Specified in the declaration.
    Written {
        /// The character set, if specified.
        charset: Option<String>,
        /// The collation, if specified.
        collation: Option<String>,
    },
}

/// Integer types, with their minimum and maximum values.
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
/// TEXT types, with the number of characters that always fit.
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
    "JSON",
    "UUID",
    "INET4",
    "INET6",
    "GEOMETRY",
    "POINT",
    "LINESTRING",
    "POLYGON",
    "MULTIPOINT",
    "MULTILINESTRING",
    "MULTIPOLYGON",
    "GEOMETRYCOLLECTION",
];
/// Other spellings of types, longer ones first, with the character set that they imply.
const SYNONYMS: &[(&str, &str, Option<&str>)] = &[
    ("NATIONAL CHARACTER VARYING", "VARCHAR", NATIONAL),
    ("NATIONAL CHAR VARYING", "VARCHAR", NATIONAL),
    ("NATIONAL VARCHAR", "VARCHAR", NATIONAL),
    ("NATIONAL CHARACTER", "CHAR", NATIONAL),
    ("NATIONAL CHAR", "CHAR", NATIONAL),
    ("NCHAR VARCHAR", "VARCHAR", NATIONAL),
    ("NCHAR VARYING", "VARCHAR", NATIONAL),
    ("NVARCHAR", "VARCHAR", NATIONAL),
    ("NCHAR", "CHAR", NATIONAL),
    ("CHARACTER VARYING", "VARCHAR", None),
    ("CHAR VARYING", "VARCHAR", None),
    ("DOUBLE PRECISION", "DOUBLE", None),
    ("LONG VARBINARY", "MEDIUMBLOB", None),
    ("LONG VARCHAR", "MEDIUMTEXT", None),
    ("LONG", "MEDIUMTEXT", None),
    ("INT1", "TINYINT", None),
    ("INT2", "SMALLINT", None),
    ("INT3", "MEDIUMINT", None),
    ("MIDDLEINT", "MEDIUMINT", None),
    ("INT4", "INT", None),
    ("INT8", "BIGINT", None),
    ("FLOAT4", "FLOAT", None),
    ("FLOAT8", "DOUBLE", None),
];
const NATIONAL: Option<&str> = Some("utf8mb3");

impl VariableType {
    pub(super) fn bigint() -> Self {
        let plain = NativeValues::Integers(i64::MIN, i64::MAX);
        Self::Declared { text: "BIGINT".to_owned(), plain, charset: Charset::None }
    }

    /// Parses a data type.
    pub fn parse(text: &str) -> Option<Self> {
        let tokens = Lexer::tokenize(text.as_bytes(), SqlMode::default()).ok()?;
        Self::read(&mut Cursor::new(&tokens), &[]).ok()
    }

    /// Reads a type up to one of these words, a comma, a semicolon or a closing parenthesis.
    pub(super) fn read(cursor: &mut Cursor<'_, '_>, ends: &[&str]) -> Result<Self, Refusal> {
        use crate::lexer::TokenKind::{Comma, LeftParen, RightParen, Semicolon};
        if cursor.accept("TYPE OF") {
            // The type is put in its place when the routine is called.
            while cursor.identifier().is_some() && cursor.accept_kind(crate::lexer::TokenKind::Dot)
            {
            }
            return Ok(Self::Any);
        }
        let first = cursor.index;
        let synonym = SYNONYMS.iter().find(|(words, ..)| cursor.accept(words));
        let mut word = synonym.map_or_else(
            || String::from_utf8_lossy(cursor.tokens.text(first)).to_ascii_uppercase(),
            |(_, name, _)| (*name).to_owned(),
        );
        cursor.index += usize::from(synonym.is_none());
        let mut arguments = String::new();
        let mut sizes = Vec::new();
        if cursor.kind() == Some(LeftParen) {
            let open = cursor.index;
            cursor.skip_parentheses();
            arguments = String::from_utf8_lossy(cursor.source(open)).into_owned();
            let mut size = Cursor { tokens: cursor.tokens, index: open + 1 };
            while let Some(number) = size.integer() {
                sizes.push(number);
                size.accept_kind(Comma);
            }
        }
        let (mut unsigned, mut is_binary, mut is_abbreviated) = (false, false, synonym.is_some());
        let (mut charset, mut collation) = (synonym.and_then(|it| it.2).map(str::to_owned), None);
        let (attributes, mut has_default_collation) = (cursor.index, false);
        while !matches!(cursor.kind(), None | Some(Comma | Semicolon | RightParen))
            && !ends.iter().any(|end| cursor.is(end))
        {
            if cursor.accept_any(&["UNSIGNED", "ZEROFILL"]) {
                unsigned = true;
            } else if cursor.accept_any(&["CHARACTER SET", "CHAR SET", "CHARSET"]) {
                charset = cursor.name_or_string();
            } else if cursor.accept("COLLATE DEFAULT") {
                (has_default_collation, is_abbreviated) = (true, true);
            } else if cursor.accept("COLLATE") {
                collation = cursor.name_or_string();
            } else if cursor.accept("BINARY") {
                (is_binary, is_abbreviated) = (true, true);
            } else if cursor.accept("BYTE") {
                charset = Some("binary".to_owned());
            } else if cursor.accept("ASCII") {
                (charset, is_abbreviated) = (Some("latin1".to_owned()), true);
            } else if cursor.accept("UNICODE") {
                (charset, is_abbreviated) = (Some("ucs2".to_owned()), true);
            } else if !cursor.accept("SIGNED") {
                return Err(refused(&String::from_utf8_lossy(cursor.source(first)), cursor));
            }
        }
        let is_bytes = |name: &Option<String>| {
            name.as_ref().is_some_and(|it| it.eq_ignore_ascii_case("binary"))
        };
        if (is_bytes(&charset) || is_bytes(&collation)) && !matches!(&*word, "ENUM" | "SET") {
            word =
                word.replace("CHARACTER", "CHAR").replace("CHAR", "BINARY").replace("TEXT", "BLOB");
            (charset, collation, is_abbreviated) = (None, None, true);
        }
        if is_binary && collation.is_none() {
            collation = charset.as_ref().map(|it| format!("{it}_bin"));
        }
        let text = match (is_abbreviated, unsigned) {
            (false, _) => String::from_utf8_lossy(cursor.source(first)).into_owned(),
            (true, true) => {
                format!("{word}{arguments} {}", String::from_utf8_lossy(cursor.source(attributes)))
            }
            (true, false) => {
                let charset = charset.iter().map(|it| format!(" CHARACTER SET {it}"));
                let clauses = charset.chain(collation.iter().map(|it| format!(" COLLATE {it}")));
                format!("{word}{arguments}{}", String::from_iter(clauses))
            }
        };
        let size = |index: usize| sizes.get(index).copied();
        let length = |default: u64| usize::try_from(size(0).unwrap_or(default)).unwrap_or(0);
        let is = |words: &[&str]| words.contains(&word.as_str());
        let (plain, has_charset) = if let Some((_, least, most)) =
            INTEGERS.iter().find(|(name, ..)| *name == word)
        {
            (
                if unsigned { NativeValues::None } else { NativeValues::Integers(*least, *most) },
                false,
            )
        } else if is(DECIMALS) {
            let digits = u32::try_from(size(0).unwrap_or(10)).unwrap_or(0);
            let behind = u32::try_from(size(1).unwrap_or(0)).unwrap_or(0);
            (
                if unsigned { NativeValues::None } else { NativeValues::Decimals(digits, behind) },
                false,
            )
        } else if is(&["VARCHAR"]) {
            (NativeValues::Texts(length(0)), true)
        } else if is(&["BIT"]) {
            (NativeValues::Integers(0, i64::MAX >> (63 - length(1).min(63))), false)
        } else if is(&["CHAR", "CHARACTER", "ENUM", "SET"]) {
            // CHAR strips trailing spaces.
            (NativeValues::None, true)
        } else if let Some((_, length)) = TEXTS.iter().find(|(name, _)| *name == word) {
            (NativeValues::Texts(*length), true)
        } else if is(&["DATE"]) {
            (NativeValues::Dates, false)
        } else if is(&["DATETIME"]) {
            (
                if size(0).unwrap_or(0) == 0 {
                    NativeValues::DateTimes
                } else {
                    NativeValues::None
                },
                false,
            )
        } else if is(OTHERS) {
            (NativeValues::None, false)
        } else {
            return Err(refused(&text, cursor));
        };
        let charset = match (has_charset, charset.is_some() || collation.is_some()) {
            (false, _) => Charset::None,
            // MySQL ignores the attribute without a character set.
            (true, false) if is_binary && cursor.tokens.mode.is_mariadb() => {
                Charset::DatabaseBinary
            }
            (true, false) if has_default_collation => Charset::DatabaseDefault,
            (true, false) => Charset::Database,
            (true, true) => Charset::Written { charset, collation },
        };
        Ok(VariableType::Declared { text, plain, charset })
    }
}

fn refused(text: &str, cursor: &Cursor<'_, '_>) -> Refusal {
    Refusal::not_supported(
        format!("unsupported procedure variable type {text} (near {})", cursor.describe_next()),
        "use a numeric, string, binary, date or time type",
    )
}
