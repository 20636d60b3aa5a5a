//! `ALTER TABLE`, and the index statements that servers map to it.

use super::{
    Element, ElementKind, Index, IndexKind, Name, Span, TableOption, column::column_name, options,
};
use crate::cursor::{Cursor, Sql};
use shardline_lexer::{SqlMode, TokenKind};

/// An `ALTER TABLE`, `CREATE INDEX` or `DROP INDEX` statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlterTable {
    /// The table.
    pub name: Name,
    /// The keyword `ONLINE`.
    pub online: Option<Span>,
    /// Whether it has `IGNORE`.
    pub ignores: bool,
    /// The first byte of the first specification of an `ALTER TABLE`.
    pub specs_start: usize,
    /// What it changes, in order.
    pub specs: Vec<AlterSpec>,
}

/// One change of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlterSpec {
    /// `ADD`.
    Add(Element),
    /// `CHANGE` or `MODIFY`.
    Change {
        /// The column's old name.
        from: String,
        /// Its new definition.
        to: Element,
    },
    /// `DROP`.
    Drop {
        /// What is dropped.
        kind: DropKind,
        /// The keywords that say so.
        keywords: Span,
        /// Its name; `PRIMARY` for the primary key.
        name: String,
    },
    /// `DROP SYSTEM VERSIONING`.
    DropVersioning,
    /// `RENAME COLUMN`, with the old and the new name.
    RenameColumn(String, String),
    /// `RENAME INDEX`, with the old and the new name.
    RenameIndex(String, String),
    /// `RENAME TO`.
    RenameTable(Name),
    /// A table option, `ALGORITHM`, `LOCK`, or a word such as `FORCE`.
    Option(TableOption),
    /// An operation on existing partitions.
    Partitions(PartitionOperation),
    /// An operation that attaches or detaches a tablespace, with its keywords.
    Tablespace(&'static str),
    /// Any other, such as `ALTER COLUMN` or `PARTITION BY`.
    Other,
    /// One that lacks a part.
    Malformed(Span),
}

/// What a `DROP` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropKind {
    /// A column.
    Column,
    /// An index, or the primary key.
    Index,
    /// A foreign key.
    ForeignKey,
    /// A CHECK constraint.
    Check,
    /// A constraint of any kind.
    Constraint,
}

/// What an operation on partitions does to their rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionOperation {
    /// `DROP`, `TRUNCATE`, or `REORGANIZE` into lists that may lack a row's value.
    Deletes,
    /// Any other.
    Keeps,
}

const TABLESPACE_OPERATIONS: [&str; 7] = [
    "EXCHANGE PARTITION",
    "CONVERT TABLE",
    "CONVERT PARTITION",
    "DISCARD TABLESPACE",
    "IMPORT TABLESPACE",
    "DISCARD PARTITION",
    "IMPORT PARTITION",
];

impl AlterTable {
    /// `None` for any other statement.
    pub fn parse(sql: &[u8], mode: SqlMode) -> Option<Self> {
        Self::read(Sql::new(sql, mode).ok()?.cursor())
    }

    /// Like [`AlterTable::parse`], from tokens.
    pub fn read(mut cursor: Cursor<'_>) -> Option<Self> {
        let mut cursor = cursor.until(|at| at.kind() == Some(TokenKind::Semicolon));
        if !cursor.eat("ALTER") {
            return Self::read_index_statement(cursor);
        }
        let mut alter = Self::default();
        let modifiers = cursor.until(|at| !at.is_any("ONLINE IGNORE"));
        alter.ignores = modifiers.positions().any(|at| at.is_any("IGNORE"));
        let online = modifiers.positions().find(|at| at.is_any("ONLINE"));
        alter.online = online.map(|at| at.token_span());
        cursor.eat("TABLE").then_some(())?;
        cursor.eat("IF EXISTS");
        alter.name = Name::parse(&mut cursor)?;
        if cursor.eat("WAIT") || cursor.is_any("NOWAIT") {
            cursor.skip();
        }

        alter.specs_start = cursor.span().start;
        // No comma precedes a new partitioning.
        let mut list = cursor.until(|at| { *at }.eat("PARTITION BY"));
        while !list.is_empty() {
            if let Some(last) = final_spec(list) {
                alter.specs.push(last);
                break;
            }
            let item = list.until(|at| at.kind() == Some(TokenKind::Comma));
            alter
                .specs
                .extend(specs(item).unwrap_or_else(|| vec![AlterSpec::Malformed(item.span())]));
            list.skip();
        }
        alter.specs.extend((!cursor.is_empty()).then_some(AlterSpec::Other));
        Some(alter)
    }

    fn read_index_statement(mut cursor: Cursor<'_>) -> Option<Self> {
        let start = cursor;
        let creates = cursor.is_any("CREATE");
        cursor.eat_any("CREATE DROP").then_some(())?;
        let drops = !creates || cursor.eat("OR REPLACE");
        cursor.eat_any("ONLINE OFFLINE");
        let kind = IndexKind::read(&mut cursor)?;
        let keywords = cursor.span_since(start);
        cursor.eat("IF EXISTS");
        let index = cursor.name()?;
        cursor.until(|at| at.is_any("ON"));
        cursor.skip();
        let name = Name::parse(&mut cursor)?;

        let mut specs = Vec::new();
        if drops {
            specs.push(AlterSpec::Drop { kind: DropKind::Index, keywords, name: index.clone() });
        }
        if creates {
            specs.push(match Index::read(kind, index, &mut cursor).map(ElementKind::Index) {
                Some(kind) => AlterSpec::Add(Element { kind, span: start.span() }),
                None => AlterSpec::Malformed(start.span()),
            });
        }
        let methods = options::read(cursor).into_iter();
        let methods = methods.filter(|it| it.name == "ALGORITHM" || it.name == "LOCK");
        specs.extend(methods.map(AlterSpec::Option));
        Some(Self { name, specs, ..Self::default() })
    }

    /// The columns, keys and constraints that it adds or redefines.
    pub fn elements(&self) -> impl Iterator<Item = &Element> {
        self.specs.iter().filter_map(|spec| {
            let (AlterSpec::Add(element) | AlterSpec::Change { to: element, .. }) = spec else {
                return None;
            };
            Some(element)
        })
    }

    /// See [`AlterSpec::Option`].
    pub fn options(&self) -> impl Iterator<Item = &TableOption> {
        self.specs
            .iter()
            .filter_map(|it| if let AlterSpec::Option(it) = it { Some(it) } else { None })
    }

    /// The names after `RENAME TO`. The last one counts.
    pub fn new_names(&self) -> impl Iterator<Item = &Name> {
        self.specs
            .iter()
            .filter_map(|it| if let AlterSpec::RenameTable(it) = it { Some(it) } else { None })
    }
}

/// Reads a specification that has commas of its own, and so ends the list.
fn final_spec(mut cursor: Cursor<'_>) -> Option<AlterSpec> {
    if let Some(words) = TABLESPACE_OPERATIONS.into_iter().find(|words| cursor.eat(words)) {
        return Some(AlterSpec::Tablespace(words));
    }
    let verb = cursor;
    cursor.skip();
    cursor.is_any("PARTITION").then(|| {
        let has_lists = cursor.positions().any(|mut at| at.eat("VALUES IN"));
        if verb.is_any("DROP TRUNCATE") || (verb.is_any("REORGANIZE") && has_lists) {
            AlterSpec::Partitions(PartitionOperation::Deletes)
        } else {
            AlterSpec::Partitions(PartitionOperation::Keeps)
        }
    })
}

/// Reads what stands between two commas; `None` if it is malformed.
fn specs(mut cursor: Cursor<'_>) -> Option<Vec<AlterSpec>> {
    let element = |item| Some(Element::read(item)).filter(|it| it.kind != ElementKind::Malformed);
    let verb = cursor;
    if !{ cursor }.eat("ADD SYSTEM VERSIONING") && cursor.eat("ADD") {
        cursor.eat("COLUMN");
        cursor.eat("IF NOT EXISTS");
        let items = cursor.group().map_or_else(|| vec![cursor], Cursor::items);
        return items.into_iter().map(|item| element(item).map(AlterSpec::Add)).collect();
    }
    let spec = if cursor.eat_any("CHANGE MODIFY") {
        cursor.eat("COLUMN");
        cursor.eat("IF EXISTS");
        let definition = cursor;
        let from = column_name(&mut cursor)?;
        AlterSpec::Change {
            from,
            to: element(if verb.is_any("CHANGE") { cursor } else { definition })?,
        }
    } else if cursor.eat("DROP") {
        drop_spec(cursor)?
    } else if cursor.eat("RENAME") {
        rename_spec(cursor)?
    } else if cursor.is_any("ALTER ORDER") {
        AlterSpec::Other
    } else {
        return Some(options::read(cursor).into_iter().map(AlterSpec::Option).collect());
    };
    Some(vec![spec])
}

fn drop_spec(mut cursor: Cursor<'_>) -> Option<AlterSpec> {
    if cursor.eat("SYSTEM VERSIONING") {
        return Some(AlterSpec::DropVersioning);
    }
    if cursor.eat("PERIOD FOR") || cursor.eat("PERIOD IF") {
        return Some(AlterSpec::Other);
    }
    let kinds = [
        ("PRIMARY KEY", DropKind::Index),
        ("INDEX", DropKind::Index),
        ("KEY", DropKind::Index),
        ("FOREIGN KEY", DropKind::ForeignKey),
        ("CHECK", DropKind::Check),
        ("CONSTRAINT", DropKind::Constraint),
        ("COLUMN", DropKind::Column),
    ];
    let start = cursor;
    let kind = kinds.into_iter().find(|(words, _)| cursor.eat(words));
    let keywords = cursor.span_since(start);
    cursor.eat("IF EXISTS");
    let name =
        if start.is_any("PRIMARY") { "PRIMARY".to_owned() } else { column_name(&mut cursor)? };
    Some(AlterSpec::Drop { kind: kind.map_or(DropKind::Column, |(_, kind)| kind), keywords, name })
}

fn rename_spec(mut cursor: Cursor<'_>) -> Option<AlterSpec> {
    let is_column = cursor.is_any("COLUMN");
    if !cursor.eat_any("COLUMN INDEX KEY") {
        cursor.eat_any("TO AS");
        cursor.eat_kind(TokenKind::Equal);
        return Name::parse(&mut cursor).map(AlterSpec::RenameTable);
    }
    cursor.eat("IF EXISTS");
    let from = column_name(&mut cursor)?;
    cursor.eat("TO").then_some(())?;
    let to = column_name(&mut cursor)?;
    Some(if is_column {
        AlterSpec::RenameColumn(from, to)
    } else {
        AlterSpec::RenameIndex(from, to)
    })
}
