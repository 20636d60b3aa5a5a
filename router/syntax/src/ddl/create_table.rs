//! `CREATE TABLE`.

use super::{Column, Element, Name, SYSTEM_VERSIONING, Span, TableOption, options};
use crate::cursor::Cursor;
use shardline_lexer::TokenKind;

/// Engines whose rows belong to other tables or servers, in upper case.
pub const REMOTE_ENGINES: [&str; 4] = ["MRG_MYISAM", "FEDERATED", "SPIDER", "CONNECT"];

/// A `CREATE TABLE` or `CREATE SEQUENCE` statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateTable {
    /// The new table.
    pub name: Name,
    /// Whether it has `IF NOT EXISTS`.
    pub if_not_exists: bool,
    /// The table after `LIKE`.
    pub like: Option<Name>,
    /// The elements with their parentheses.
    pub body: Option<Span>,
    /// The columns, keys and constraints.
    pub elements: Vec<Element>,
    /// The table options.
    pub options: Vec<TableOption>,
    /// Whether it has `PARTITION BY`.
    pub is_partitioned: bool,
    /// Whether it is `CREATE SEQUENCE`, or has `SEQUENCE=1`.
    pub is_sequence: bool,
}

impl CreateTable {
    /// Reads a statement, or a definition that starts at its parenthesis. `None` if it is neither.
    pub fn read(mut cursor: Cursor<'_>) -> Option<Self> {
        let mut table = Self::default();
        if cursor.kind() != Some(TokenKind::LeftParen) {
            cursor.eat("CREATE").then_some(())?;
            cursor.eat("OR REPLACE");
            cursor.eat("TEMPORARY");
            table.is_sequence = cursor.is_any("SEQUENCE");
            cursor.eat_any("TABLE SEQUENCE").then_some(())?;
            table.if_not_exists = cursor.eat("IF NOT EXISTS");
            table.name = Name::parse(&mut cursor)?;
        }

        let start = cursor;
        let body = cursor.group();
        let mut inside = body.unwrap_or(cursor);
        if inside.eat("LIKE") {
            table.like = Some(Name::parse(&mut inside)?);
            return Some(table);
        }
        if let Some(body) = body.filter(|body| !body.is_any("SELECT")) {
            table.body = Some(cursor.span_since(start));
            table.elements = body.items().into_iter().map(Element::read).collect();
        }
        table.options = options::read(cursor.until(|at| at.is_any("PARTITION SELECT")));
        table.is_partitioned = cursor.is_any("PARTITION");
        table.is_sequence |= table.option("SEQUENCE").is_some_and(|it| it.value == "1");
        Some(table)
    }

    /// The columns, in order.
    pub fn columns(&self) -> impl Iterator<Item = &Column> {
        self.elements.iter().filter_map(Element::column)
    }

    /// The last option with this name.
    pub fn option(&self, name: &str) -> Option<&TableOption> {
        self.options.iter().rfind(|it| it.name == name)
    }

    /// Whether it names this storage engine.
    pub fn has_engine(&self, engine: &str) -> bool {
        self.option("ENGINE").is_some_and(|it| it.value.eq_ignore_ascii_case(engine))
    }

    /// Whether its engine is none of the [`REMOTE_ENGINES`]. To copy the rows of such a table would
    /// write them to the other table a second time.
    pub fn has_own_rows(&self) -> bool {
        !REMOTE_ENGINES.iter().any(|engine| self.has_engine(engine))
    }

    /// Whether the table has `WITH SYSTEM VERSIONING`.
    pub fn is_versioned(&self) -> bool {
        self.option(SYSTEM_VERSIONING).is_some()
    }

    /// Whether it uses InnoDB, and is neither system-versioned nor a sequence.
    pub fn is_plain_innodb(&self) -> bool {
        self.has_engine("InnoDB") && !self.is_versioned() && !self.is_sequence
    }

    /// Whether it declares a primary key.
    pub fn has_primary_key(&self) -> bool {
        self.elements.iter().any(Element::is_primary_key)
    }

    /// The AUTO_INCREMENT option. Servers omit it while it is 1.
    pub fn next_id(&self) -> Option<u64> {
        self.option("AUTO_INCREMENT")?.value.parse().ok()
    }
}
