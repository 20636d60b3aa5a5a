//! The items in a table's parentheses: columns, indexes and constraints.

use super::{AttributeKind, Column, Name, Span};
use crate::cursor::Cursor;
use shardline_lexer::TokenKind;
use shardline_model::details::ReferentialAction;

/// One item of a table definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Element {
    /// What it defines.
    pub kind: ElementKind,
    /// All of it, with its comments.
    pub span: Span,
}

/// What an [`Element`] defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ElementKind {
    /// A column.
    Column(Column),
    /// An index.
    Index(Index),
    /// A foreign key.
    ForeignKey(ForeignKey),
    /// A CHECK constraint.
    Check {
        /// Empty if it has none.
        name: String,
        /// The first byte of the keyword CHECK.
        start: usize,
    },
    /// `PERIOD FOR SYSTEM_TIME`.
    SystemPeriod,
    /// Another `PERIOD FOR`.
    ApplicationPeriod,
    /// None of these.
    Malformed,
}

/// The kind of an [`Index`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexKind {
    /// `PRIMARY KEY`.
    Primary,
    /// `UNIQUE`.
    Unique,
    /// `KEY` or `INDEX`.
    Plain,
    /// `FULLTEXT`.
    FullText,
    /// `SPATIAL`.
    Spatial,
    /// `VECTOR`.
    Vector,
}

/// An index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    /// Its kind.
    pub kind: IndexKind,
    /// `PRIMARY` for the primary key; empty if the server chooses it.
    pub name: String,
    /// The columns, each with its prefix length or 0. An expression has an empty name.
    pub parts: Vec<(String, u32)>,
    /// Those expressions, with their parentheses.
    pub expressions: Vec<Span>,
    /// The byte after the last part.
    pub parts_end: usize,
}

/// A foreign key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKey {
    /// Empty if the server chooses it.
    pub name: String,
    /// A name after `FOREIGN KEY`, if `CONSTRAINT` has one too.
    pub second_name: Option<Span>,
    /// The referencing columns.
    pub columns: Vec<String>,
    /// What they reference.
    pub reference: Reference,
}

/// A `REFERENCES` clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The parent table.
    pub parent: Name,
    /// Its columns.
    pub columns: Vec<String>,
    /// `ON DELETE`.
    pub on_delete: ReferentialAction,
    /// `ON UPDATE`.
    pub on_update: ReferentialAction,
}

impl Element {
    pub(super) fn read(cursor: Cursor<'_>) -> Self {
        Self { kind: kind(cursor).unwrap_or(ElementKind::Malformed), span: cursor.padded_span() }
    }

    /// The column, if it is one.
    pub fn column(&self) -> Option<&Column> {
        if let ElementKind::Column(column) = &self.kind { Some(column) } else { None }
    }

    /// The index, if it is one.
    pub fn index(&self) -> Option<&Index> {
        if let ElementKind::Index(index) = &self.kind { Some(index) } else { None }
    }

    /// The foreign key, if it is one.
    pub fn foreign_key(&self) -> Option<&ForeignKey> {
        if let ElementKind::ForeignKey(key) = &self.kind { Some(key) } else { None }
    }

    /// Whether it is a foreign key.
    pub fn is_foreign_key(&self) -> bool {
        self.foreign_key().is_some()
    }

    /// Whether it is a CHECK constraint.
    pub fn is_check(&self) -> bool {
        matches!(self.kind, ElementKind::Check { .. })
    }

    /// Whether it declares the primary key, as an index or in a column.
    pub fn is_primary_key(&self) -> bool {
        self.index().is_some_and(|index| index.kind == IndexKind::Primary)
            || self.column().is_some_and(|column| column.has(&AttributeKind::PrimaryKey))
    }

    /// What it references, as a foreign key or in a column.
    pub fn reference(&self) -> Option<&Reference> {
        self.foreign_key().map(|key| &key.reference).or_else(|| {
            self.column()?.attributes.iter().find_map(|it| {
                if let AttributeKind::References(found) = &it.kind { Some(found) } else { None }
            })
        })
    }
}

fn kind(mut cursor: Cursor<'_>) -> Option<ElementKind> {
    let mut name = String::new();
    if cursor.eat("CONSTRAINT") {
        cursor.eat("IF NOT EXISTS");
        if !cursor.is_any("PRIMARY UNIQUE FOREIGN CHECK") {
            name = cursor.qualified_name()?.1;
        }
    }
    if cursor.eat("FOREIGN KEY") {
        ForeignKey::read(name, cursor).map(ElementKind::ForeignKey)
    } else if let Some(kind) = IndexKind::read(&mut cursor) {
        let name = if cursor.is_any("USING") { name } else { cursor.name().unwrap_or(name) };
        Index::read(kind, name, &mut cursor).map(ElementKind::Index)
    } else if cursor.is_any("CHECK") {
        Some(ElementKind::Check { name, start: cursor.span().start })
    } else if cursor.eat("PERIOD FOR SYSTEM_TIME") {
        Some(ElementKind::SystemPeriod)
    } else if cursor.eat("PERIOD FOR") || cursor.eat("PERIOD IF") {
        Some(ElementKind::ApplicationPeriod)
    } else {
        Column::read(cursor).map(ElementKind::Column)
    }
}

impl IndexKind {
    /// Takes the keywords before an index's name.
    pub(super) fn read(cursor: &mut Cursor<'_>) -> Option<Self> {
        let kinds = [
            ("PRIMARY", Self::Primary),
            ("UNIQUE", Self::Unique),
            ("FULLTEXT", Self::FullText),
            ("SPATIAL", Self::Spatial),
            ("KEY", Self::Plain),
            ("INDEX", Self::Plain),
            ("VECTOR", Self::Vector),
        ];
        let mut rest = *cursor;
        let (_, kind) = kinds.into_iter().find(|(word, _)| rest.eat(word))?;
        let is_certain = rest.eat_any("KEY INDEX") || rest.kind() == Some(TokenKind::LeftParen);
        // VECTOR is not a reserved word.
        if kind == Self::Vector && !is_certain {
            return None;
        }
        rest.eat("IF NOT EXISTS");
        *cursor = rest;
        Some(kind)
    }

    /// Whether no two rows may have the same key.
    pub fn is_unique(self) -> bool {
        matches!(self, Self::Primary | Self::Unique)
    }
}

impl Index {
    /// Takes everything up to the end of the next parentheses, which have the parts.
    pub(super) fn read(kind: IndexKind, name: String, cursor: &mut Cursor<'_>) -> Option<Self> {
        cursor.until(|at| at.kind() == Some(TokenKind::LeftParen));
        let list = cursor.group()?;
        let name = if kind == IndexKind::Primary { "PRIMARY".to_owned() } else { name };
        let expressions = list.items().into_iter().filter_map(|start| {
            let mut item = start;
            item.group().map(|_| item.span_since(start))
        });
        Some(Self {
            kind,
            name,
            parts: key_parts(list),
            expressions: expressions.collect(),
            parts_end: list.span().end,
        })
    }

    /// The names of its columns.
    pub fn columns(&self) -> impl Iterator<Item = &String> {
        self.parts.iter().map(|(name, _)| name)
    }
}

fn key_parts(list: Cursor<'_>) -> Vec<(String, u32)> {
    let part = |mut item: Cursor<'_>| {
        let name = item.name()?;
        let prefix = item.group().and_then(|it| str::from_utf8(it.text()).ok()?.parse().ok());
        Some((name, prefix.unwrap_or(0)))
    };
    list.items().into_iter().map(|item| part(item).unwrap_or_default()).collect()
}

fn column_names(list: Cursor<'_>) -> Vec<String> {
    key_parts(list).into_iter().map(|(name, _)| name).collect()
}

impl ForeignKey {
    fn read(mut name: String, mut cursor: Cursor<'_>) -> Option<Self> {
        cursor.eat("IF NOT EXISTS");
        let mut second_name = None;
        match Name::parse(&mut cursor) {
            Some(own) if name.is_empty() => name = own.table,
            own => second_name = own.map(|it| it.span),
        }
        let columns = column_names(cursor.group()?);
        cursor.eat("REFERENCES").then_some(())?;
        Some(Self { name, second_name, columns, reference: Reference::read(&mut cursor)? })
    }
}

impl Reference {
    /// Takes the rest of an element, after `REFERENCES`.
    pub(super) fn read(cursor: &mut Cursor<'_>) -> Option<Self> {
        let parent = Name::parse(cursor)?;
        let columns = cursor.group().map(column_names).unwrap_or_default();
        let rest = cursor.until(|_| false);
        let action = |event: &str| {
            let mut at = rest;
            at.until(|at| at.is_any(event));
            at.skip();
            if at.eat("CASCADE") {
                ReferentialAction::Cascade
            } else if at.eat("SET NULL") {
                ReferentialAction::SetNull
            } else {
                ReferentialAction::Restrict
            }
        };
        Some(Self { parent, columns, on_delete: action("DELETE"), on_update: action("UPDATE") })
    }
}
