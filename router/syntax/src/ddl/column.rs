//! A column definition.

use super::{Reference, Span};
use crate::cursor::Cursor;
use shardline_lexer::TokenKind;
use shardline_model::default_expression::may_be_constant;

/// A name, a type and attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The unquoted name.
    pub name: String,
    /// The byte after the name.
    pub name_end: usize,
    /// The type's name in lower case. `NATIONAL CHAR VARYING` is `nvarchar`.
    pub type_name: String,
    /// The type's length and scale, or its members.
    pub arguments: Vec<Span>,
    /// The known attributes, in order.
    pub attributes: Vec<Attribute>,
    /// The quoted names in its expressions, in lower case. Servers print all columns with quotes.
    pub reads: Vec<String>,
    /// Whether it says `DEFAULT NULL`.
    has_null_default: bool,
}

/// An attribute of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// What it says.
    pub kind: AttributeKind,
    /// Its keywords and its value.
    pub span: Span,
}

/// What an [`Attribute`] says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttributeKind {
    /// `NOT NULL`.
    NotNull,
    /// `AUTO_INCREMENT`.
    AutoIncrement,
    /// `ON UPDATE`.
    OnUpdate,
    /// `CHARACTER SET`, in lower case.
    Charset(String),
    /// `COLLATE`, in lower case.
    Collate(String),
    /// `BINARY`, which selects a binary collation.
    Binary,
    /// A default that is a literal other than NULL.
    DefaultLiteral(Span),
    /// A computed default, with its unquoted words in upper case.
    DefaultExpression(Vec<String>),
    /// The expression of a generated column, with its parentheses.
    Generated(Span),
    /// `STORED` or `PERSISTENT`.
    Stored,
    /// `VIRTUAL`.
    Virtual,
    /// `AS ROW START`.
    RowStart,
    /// `AS ROW END`.
    RowEnd,
    /// `WITH SYSTEM VERSIONING`.
    Versioned,
    /// `WITHOUT SYSTEM VERSIONING`.
    Unversioned,
    /// `[PRIMARY] KEY`.
    PrimaryKey,
    /// `UNIQUE [KEY]` or `SERIAL DEFAULT VALUE`.
    Unique,
    /// `REFERENCES`.
    References(Reference),
}

/// The attributes that consist of keywords alone.
const KEYWORDS: [(&str, AttributeKind); 16] = [
    ("NOT NULL", AttributeKind::NotNull),
    ("AUTO_INCREMENT", AttributeKind::AutoIncrement),
    ("ON UPDATE", AttributeKind::OnUpdate),
    ("BINARY", AttributeKind::Binary),
    ("STORED", AttributeKind::Stored),
    ("VIRTUAL", AttributeKind::Virtual),
    ("PERSISTENT", AttributeKind::Stored),
    ("AS ROW START", AttributeKind::RowStart),
    ("AS ROW END", AttributeKind::RowEnd),
    ("WITH SYSTEM VERSIONING", AttributeKind::Versioned),
    ("WITHOUT SYSTEM VERSIONING", AttributeKind::Unversioned),
    ("PRIMARY KEY", AttributeKind::PrimaryKey),
    ("KEY", AttributeKind::PrimaryKey),
    ("UNIQUE KEY", AttributeKind::Unique),
    ("UNIQUE", AttributeKind::Unique),
    ("SERIAL DEFAULT VALUE", AttributeKind::Unique),
];

/// Takes a column's name, which MariaDB lets its table qualify.
pub(super) fn column_name(cursor: &mut Cursor<'_>) -> Option<String> {
    cursor.eat_kind(TokenKind::Dot);
    cursor.qualified_name().map(|(_, name)| name)
}

impl Column {
    pub(super) fn read(mut cursor: Cursor<'_>) -> Option<Self> {
        let start = cursor;
        let name = column_name(&mut cursor)?;
        let name_end = cursor.span_since(start).end;
        let quoted = cursor.positions().filter(|at| at.kind() == Some(TokenKind::QuotedIdentifier));
        let reads = quoted.filter_map(|mut at| Some(at.name()?.to_lowercase())).collect();

        let is_national = cursor.eat("NATIONAL") || cursor.is_any("NCHAR");
        let mut type_name = cursor.qualified_name()?.1.to_lowercase();
        if cursor.eat("VARYING") {
            "varchar".clone_into(&mut type_name);
        }
        cursor.eat("PRECISION");
        if is_national {
            type_name = if type_name == "varchar" { "nvarchar" } else { "nchar" }.to_owned();
        }
        let arguments = cursor.group().map(Cursor::items).unwrap_or_default();
        let arguments = arguments.iter().map(Cursor::padded_span).collect();

        let (mut attributes, mut has_null_default) = (Vec::new(), false);
        while !cursor.is_empty() {
            let start = cursor;
            let mut ahead = cursor;
            has_null_default |= ahead.eat("DEFAULT NULL");
            if let Some(kind) = attribute(&mut cursor) {
                attributes.push(Attribute { kind, span: cursor.span_since(start) });
            }
        }
        Some(Self { name, name_end, type_name, arguments, attributes, reads, has_null_default })
    }

    /// Whether it has this attribute.
    pub fn has(&self, kind: &AttributeKind) -> bool {
        self.attributes.iter().any(|it| it.kind == *kind)
    }

    /// The members of an `ENUM` or `SET`.
    pub fn members(&self) -> &[Span] {
        if matches!(&*self.type_name, "enum" | "set") { &self.arguments } else { &[] }
    }

    /// See [`AttributeKind::DefaultLiteral`].
    pub fn default_literal(&self) -> Option<Span> {
        self.attributes.iter().find_map(|it| {
            let AttributeKind::DefaultLiteral(span) = &it.kind else { return None };
            Some(span.clone())
        })
    }

    /// What follows `DEFAULT`, unless that is NULL.
    pub fn default_value(&self) -> Option<Span> {
        let found = self.attributes.iter().find(|it| {
            matches!(
                it.kind,
                AttributeKind::DefaultLiteral(_) | AttributeKind::DefaultExpression(_)
            )
        })?;
        Some(found.span.start + "DEFAULT".len()..found.span.end)
    }

    /// Whether it declares any default, NULL included.
    pub fn has_default(&self) -> bool {
        self.has_null_default || self.default_value().is_some()
    }

    /// Whether its default is computed.
    pub fn has_default_expression(&self) -> bool {
        self.attributes.iter().any(|it| matches!(it.kind, AttributeKind::DefaultExpression(_)))
    }

    /// The default expression in the printed definition `sql`, if MariaDB may have computed its value
    /// once, in the session that last created or altered the table.
    pub fn constant_default(&self, sql: &[u8]) -> Option<Span> {
        let span = self.default_value().filter(|_| self.has_default_expression())?;
        let text = sql[span.clone()].trim_ascii_start();
        (self.reads.is_empty() && may_be_constant(&self.type_name, &String::from_utf8_lossy(text)))
            .then(|| span.end - text.len()..span.end)
    }

    /// See [`AttributeKind::Generated`].
    pub fn expression(&self) -> Option<Span> {
        self.attributes.iter().find_map(|it| {
            let AttributeKind::Generated(span) = &it.kind else { return None };
            Some(span.clone())
        })
    }
}

/// Takes at least one token. `None` if they are no known attribute.
fn attribute(cursor: &mut Cursor<'_>) -> Option<AttributeKind> {
    cursor.eat("GENERATED ALWAYS");
    if let Some((_, kind)) = KEYWORDS.iter().find(|(words, _)| cursor.eat(words)) {
        Some(kind.clone())
    } else if super::options::eat_charset(cursor) {
        Some(AttributeKind::Charset(cursor.option_value()))
    } else if cursor.eat("COLLATE") {
        Some(AttributeKind::Collate(cursor.option_value()))
    } else if cursor.eat("DEFAULT") {
        default(cursor)
    } else if cursor.eat("AS") {
        let start = *cursor;
        cursor.group().map(|_| AttributeKind::Generated(cursor.span_since(start)))
    } else if cursor.eat("REFERENCES") {
        Reference::read(cursor).map(AttributeKind::References)
    } else {
        // What follows these may look like an attribute.
        cursor.eat_any("AFTER COLUMN_FORMAT STORAGE");
        cursor.skip();
        None
    }
}

fn default(cursor: &mut Cursor<'_>) -> Option<AttributeKind> {
    if cursor.eat("NULL") {
        return None;
    }
    let start = *cursor;
    cursor.eat_kind(TokenKind::Minus);
    let first = cursor.kind()?;
    cursor.skip();
    if first.is_literal() {
        return Some(AttributeKind::DefaultLiteral(cursor.span_since(start)));
    }
    // The arguments of a function.
    cursor.group();
    let words = cursor.since(start).positions().filter(|at| at.kind() == Some(TokenKind::Word));
    Some(AttributeKind::DefaultExpression(words.map(|at| at.upper_case()).collect()))
}
