//! Typed `CREATE TABLE` and `ALTER TABLE` statements. Each part has its byte span, so that an edit
//! leaves the rest as it was written. Servers validate statements: this parser steps over what it
//! does not know.

mod alter_table;
mod column;
mod create_table;
mod element;
mod fixed_scale;
mod load_obstacles;
mod mariadb;
mod options;
mod own_qualifiers;
mod shown;
mod subject;
#[cfg(test)]
mod tests;

pub use alter_table::{AlterSpec, AlterTable, DropKind, PartitionOperation};
pub use column::{Attribute, AttributeKind, Column};
pub use create_table::{CreateTable, REMOTE_ENGINES};
pub use element::{Element, ElementKind, ForeignKey, Index, IndexKind, Reference};
pub use fixed_scale::{DeferredScales, FixedScaleColumn};
pub use load_obstacles::{UnusedVirtualColumns, ZoneDependentCheck, set_default};
pub use options::{SYSTEM_VERSIONING, TableOption};
pub use shown::{Key, ShownTable};
pub use subject::Subject;

use crate::cursor::{Cursor, Sql};
use shardline_lexer::SqlMode;

/// A range of the statement's bytes.
pub type Span = std::ops::Range<usize>;

/// A table name as it is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Name {
    /// The qualifier.
    pub database: Option<String>,
    /// The unqualified name.
    pub table: String,
    /// Both of them.
    pub span: Span,
}

impl Name {
    /// Takes `[database.]table`.
    pub fn parse(cursor: &mut Cursor<'_>) -> Option<Self> {
        let start = *cursor;
        let (database, table) = cursor.qualified_name()?;
        Some(Self { database, table, span: cursor.span_since(start) })
    }
}

/// A statement that defines or changes one table.
#[derive(Clone, Debug)]
pub enum Statement {
    /// `CREATE TABLE` or `CREATE SEQUENCE`.
    Create(CreateTable),
    /// `ALTER TABLE`, `CREATE INDEX` or `DROP INDEX`.
    Alter(AlterTable),
}

impl Statement {
    /// `None` for any other statement.
    pub fn parse(sql: &[u8], mode: SqlMode) -> Option<Self> {
        let sql = Sql::new(sql, mode).ok()?;
        let create = CreateTable::read(sql.cursor()).map(Self::Create);
        create.or_else(|| AlterTable::read(sql.cursor()).map(Self::Alter))
    }

    /// The table.
    pub fn name(&self) -> &Name {
        match self {
            Self::Create(create) => &create.name,
            Self::Alter(alter) => &alter.name,
        }
    }

    /// The columns, keys and constraints that it declares.
    pub fn elements(&self) -> Vec<&Element> {
        match self {
            Self::Create(create) => create.elements.iter().collect(),
            Self::Alter(alter) => alter.elements().collect(),
        }
    }

    /// The last table option with this name.
    pub fn option(&self, name: &str) -> Option<&TableOption> {
        match self {
            Self::Create(create) => create.option(name),
            Self::Alter(alter) => alter.options().filter(|it| it.name == name).last(),
        }
    }
}

/// Replaces spans of a statement. They must not overlap.
pub fn splice<T: AsRef<[u8]>>(sql: &[u8], edits: impl IntoIterator<Item = (Span, T)>) -> Vec<u8> {
    let mut edits = Vec::from_iter(edits);
    edits.sort_by_key(|(span, _)| (span.start, span.end));
    let mut edited = Vec::with_capacity(sql.len());
    let mut copied = 0;
    for (span, replacement) in edits {
        edited.extend_from_slice(&sql[copied..span.start]);
        edited.extend_from_slice(replacement.as_ref());
        copied = span.end;
    }
    edited.extend_from_slice(&sql[copied..]);
    edited
}

/// Edits a statement that need not be UTF-8, as with a binary default. Private-use characters stand
/// for its other bytes meanwhile.
pub fn edit_as_text(sql: &[u8], edit: impl FnOnce(&str) -> String) -> Vec<u8> {
    const FIRST: u32 = 0x10_ff00;
    let escape = |byte: u8| char::from_u32(FIRST + u32::from(byte));
    let mut text = String::new();
    for chunk in sql.utf8_chunks() {
        for character in chunk.valid().chars() {
            if u32::from(character) < FIRST {
                text.push(character);
            } else {
                text.extend(character.to_string().bytes().filter_map(escape));
            }
        }
        text.extend(chunk.invalid().iter().copied().filter_map(escape));
    }

    let mut edited = Vec::new();
    for character in edit(&text).chars() {
        match u32::from(character).checked_sub(FIRST) {
            Some(byte) => edited.push(byte as u8),
            None => edited.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    edited
}
