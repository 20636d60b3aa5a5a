//! The output of `SHOW CREATE TABLE`: its catalog entries, and edits that keep its layout.

use super::{AttributeKind, Column, CreateTable, Element, ElementKind, IndexKind, splice};
use crate::cursor::{ANY_SERVER, Sql};
use shardline_lexer::{LexError, SqlMode, TokenKind, literal::unquote};
use shardline_model::{
    details::{Constraints, ForeignKey},
    sql::quote_identifier,
    swap::Constraint,
};
use std::collections::BTreeSet;

/// A primary, unique or plain key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// `PRIMARY` or the index name.
    pub name: String,
    /// Whether it is the primary key or a unique key.
    pub is_unique: bool,
    /// The columns, each with its prefix length or 0. An expression has an empty name.
    pub parts: Vec<(String, u32)>,
    /// Its definition.
    pub line: String,
}

impl Key {
    /// Whether equal keys imply equal values in all of these columns.
    pub fn covers(&self, columns: &[&str]) -> bool {
        let has =
            |name: &&str| self.parts.iter().any(|it| it.1 == 0 && it.0.eq_ignore_ascii_case(name));
        columns.iter().all(has)
    }
}

/// A definition as a server printed it, whole or from its parenthesis on. A view's has no parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownTable<'a> {
    /// The printed text.
    pub text: &'a str,
    table: CreateTable,
}

impl std::ops::Deref for ShownTable<'_> {
    type Target = CreateTable;

    fn deref(&self) -> &CreateTable {
        &self.table
    }
}

/// Tokenizes a server's output. That may have bytes which no server accepts, such as the `x` before
/// an odd number of digits in MySQL's binary ENUM members. They count as spaces.
pub(super) fn with_tokens<T: Default>(printed: &[u8], read: impl FnOnce(&Sql<'_>) -> T) -> T {
    let mode = SqlMode { ansi_quotes: true, server_version: ANY_SERVER, ..SqlMode::default() };
    let mut printed = printed.to_vec();
    loop {
        match Sql::new(&printed, mode) {
            Ok(sql) => return read(&sql),
            Err(
                LexError::Unterminated { at, .. }
                | LexError::UnexpectedByte { at, .. }
                | LexError::Malformed { at, .. },
            ) if printed.get(at).is_some_and(|byte| *byte != b' ') => printed[at] = b' ',
            Err(_) => return T::default(),
        }
    }
}

impl CreateTable {
    /// Like [`ShownTable::parse`], for output that need not be UTF-8.
    pub fn of_printed(printed: &[u8]) -> Self {
        with_tokens(printed, |sql| Self::read(sql.cursor()).unwrap_or_default())
    }
}

/// Whether this line of a definition makes MariaDB add history partitions.
fn adds_partitions(line: &str) -> bool {
    line.trim_start().starts_with("PARTITION BY SYSTEM_TIME ") && line.trim_end().ends_with(" AUTO")
}

impl<'a> ShownTable<'a> {
    /// Parses the output of any SQL mode.
    pub fn parse(text: &'a str) -> Self {
        Self { text, table: CreateTable::of_printed(text.as_bytes()) }
    }

    /// The definition of one of its elements.
    pub fn line(&self, element: &Element) -> &'a str {
        &self.text[element.span.clone()]
    }

    /// The definitions of the selected elements.
    pub fn lines(&self, is_selected: impl Fn(&Element) -> bool) -> Vec<&'a str> {
        self.elements.iter().filter(|it| is_selected(it)).map(|it| self.line(it)).collect()
    }

    /// The definition of a column.
    pub fn column_line(&self, name: &str) -> Option<&'a str> {
        self.lines(|it| it.column().is_some_and(|column| column.name == name)).pop()
    }

    /// The columns whose expressions a server evaluates to fill this one, each with its line: itself, the virtual
    /// columns that it reads, and those that it names in `DEFAULT(column)`.
    pub fn evaluated_columns(&self, name: &str) -> Vec<(&Column, &'a str)> {
        let (mut pending, mut others): (Vec<_>, Vec<_>) =
            self.columns().partition(|it| it.name == name);
        let mut evaluated = Vec::new();
        while let Some(column) = pending.pop() {
            let is_computed = column.expression().is_some() || column.has_default_expression();
            let Some(text) = self.column_line(&column.name).filter(|_| is_computed) else {
                continue;
            };
            evaluated.push((column, text));

            pending.extend(others.extract_if(.., |other| {
                let is_virtual = other.expression().is_some() && !other.has(&AttributeKind::Stored);
                column.reads.contains(&other.name.to_lowercase())
                    && (is_virtual || text.contains("default("))
            }));
        }
        evaluated
    }

    /// The options and the partitioning.
    pub fn tail(&self) -> &'a str {
        self.body.as_ref().map_or("", |body| &self.text[body.end..])
    }

    /// The B-tree and hash keys.
    pub fn keys(&self) -> Vec<Key> {
        let key = |element: &Element| {
            let index = element.index()?;
            (index.kind.is_unique() || index.kind == IndexKind::Plain).then(|| Key {
                name: index.name.clone(),
                is_unique: index.kind.is_unique(),
                parts: index.parts.clone(),
                line: self.line(element).to_owned(),
            })
        };
        self.elements.iter().filter_map(key).collect()
    }

    /// The foreign keys of a table in `database`.
    pub fn foreign_keys(&self, database: &str) -> Vec<ForeignKey> {
        let keys = self.elements.iter().filter_map(Element::foreign_key).cloned();
        keys.map(|key| ForeignKey {
            name: key.name,
            columns: key.columns,
            parent_database: key.reference.parent.database.unwrap_or_else(|| database.to_owned()),
            parent_table: key.reference.parent.table,
            parent_columns: key.reference.columns,
            on_delete: key.reference.on_delete,
            on_update: key.reference.on_update,
        })
        .collect()
    }

    /// What the catalog stores of a table in `database`, beside its columns and unique keys.
    pub fn constraints(&self, database: &str) -> Constraints {
        let prefixes = self.keys().into_iter().filter_map(|key| {
            let lengths: Vec<u32> = key.parts.iter().map(|(_, length)| *length).collect();
            (key.is_unique && lengths.iter().any(|it| *it > 0)).then_some((key.name, lengths))
        });
        let generated = self
            .columns()
            .filter_map(|it| Some((it.name.clone(), self.text[it.expression()?].to_owned())));
        let functional =
            self.elements.iter().filter_map(Element::index).flat_map(|it| &it.expressions);
        let functional = functional.map(|span| (String::new(), self.text[span.clone()].to_owned()));
        Constraints {
            foreign_keys: self.foreign_keys(database),
            prefixes: prefixes.collect(),
            generated: generated.chain(functional).collect(),
        }
    }

    /// The definition of the column or CHECK constraint that has the name of another table's `element`.
    pub fn line_of(&self, element: &Element) -> Option<&'a str> {
        let ElementKind::Check { name, .. } = &element.kind else {
            return self.column_line(&element.column()?.name);
        };
        let is_same =
            |it: &&Element| matches!(&it.kind, ElementKind::Check { name: own, .. } if own == name);
        self.elements.iter().find(is_same).map(|it| self.line(it))
    }

    /// The foreign keys and CHECK constraints, as an exchange of `table` drops and adds them.
    pub fn detachable_constraints(&self, table: &str) -> Vec<Constraint> {
        let keys = self.keys();
        let constraint = |element: &Element| {
            let (kind, name, index) = if let ElementKind::Check { name, .. } = &element.kind {
                ("CHECK", name, None)
            } else {
                let key = element.foreign_key()?;
                let columns = Vec::from_iter(key.columns.iter().map(|it| quote_identifier(it)));
                let implicit = |name: &str| format!("KEY {name} ({})", columns.join(","));
                let mut names = keys.iter().map(|it| (quote_identifier(&it.name), &it.line));
                ("FOREIGN KEY", &key.name, names.find(|(name, line)| **line == implicit(name)))
            };
            Some(Constraint {
                table: table.to_owned(),
                drop: format!("DROP {kind} {}", quote_identifier(name)),
                line: self.line(element).to_owned(),
                index: index.map(|(name, _)| name),
            })
        };
        self.elements.iter().filter_map(constraint).collect()
    }

    /// The text without the AUTO_INCREMENT option, which every INSERT changes.
    pub fn without_counter(&self) -> String {
        match self.option("AUTO_INCREMENT") {
            Some(it) => [self.text[..it.span.start].trim_end(), &self.text[it.span.end..]].concat(),
            None => self.text.to_owned(),
        }
    }

    /// Whether MariaDB adds history partitions by itself, so that they differ between shards.
    pub fn has_automatic_partitions(&self) -> bool {
        self.text[self.body.as_ref().map_or(0, |body| body.end)..].lines().any(adds_partitions)
    }

    /// The text without what writes change: the AUTO_INCREMENT option, and the history partitions that
    /// MariaDB adds by itself.
    pub fn comparable(&self) -> String {
        let text = self.without_counter();
        let (head, tail) = text.split_at(self.body.as_ref().map_or(0, |body| body.end));
        let lines = Vec::from_iter(tail.split('\n'));
        let Some(at) = lines.iter().position(|it| adds_partitions(it)) else { return text };
        let subpartitions = lines[at..].iter().filter(|it| it.starts_with("SUBPARTITION"));
        head.to_owned()
            + &Vec::from_iter(lines[..=at].iter().chain(subpartitions).copied()).join("\n")
    }

    /// The lines of [`ShownTable::comparable`] after the table's name. The order of indexes does not matter,
    /// but that of columns does, so one more line lists them.
    pub fn comparable_lines(&self) -> BTreeSet<String> {
        let text = self.comparable();
        let lines = text.lines().skip(1).map(|it| it.trim().trim_end_matches(',').to_owned());
        let names = Vec::from_iter(self.columns().map(|it| quote_identifier(&it.name)));
        lines.chain([format!("columns in the order {}", names.join(", "))]).collect()
    }

    /// Like [`ShownTable::without_counter`], from the parenthesis on.
    pub fn without_name_and_counter(&self) -> String {
        self.without_counter().split_off(self.body.as_ref().map_or(0, |body| body.start))
    }

    /// The databases and names of a MERGE table's members. The table is in `database`.
    pub fn members(&self, database: &str) -> Vec<(String, String)> {
        let Some(union) = self.option("UNION") else { return Vec::new() };
        with_tokens(self.text[union.span.clone()].as_bytes(), |sql| {
            let tokens = sql.tokens();
            let name = |at: usize| tokens.identifier(at).unwrap_or_default().into_owned();
            let is_dot = |at: usize| tokens.kind(at) == Some(TokenKind::Dot);
            let names = (3..tokens.len()).filter(|at| {
                matches!(tokens.kind(at + 1), Some(TokenKind::Comma | TokenKind::RightParen))
            });
            names
                .map(|at| {
                    (if is_dot(at - 1) { name(at - 2) } else { database.to_owned() }, name(at))
                })
                .collect()
        })
    }

    /// The text with other elements.
    pub fn with_lines(&self, lines: &[impl std::borrow::Borrow<str>]) -> String {
        let Some(body) = &self.body else { return self.text.to_owned() };
        format!("{}(\n  {}\n){}", &self.text[..body.start], lines.join(",\n  "), self.tail())
    }

    /// The text with more elements at the end.
    pub fn with_added(&self, added: &[&str]) -> String {
        self.with_lines(&[&self.lines(|_| true), added].concat())
    }

    /// The text without the selected elements.
    pub fn without(&self, is_removed: impl Fn(&Element) -> bool) -> String {
        self.with_lines(&self.lines(|it| !is_removed(it)))
    }

    /// The text with each element replaced for which `replacement` returns a definition.
    pub fn with_replaced(&self, replacement: impl Fn(&Element) -> Option<String>) -> String {
        let line = |it| replacement(it).unwrap_or_else(|| self.line(it).to_owned());
        self.with_lines(&Vec::from_iter(self.elements.iter().map(line)))
    }

    /// The text for a session with NO_BACKSLASH_ESCAPES. Servers print escapes in that mode too.
    pub fn without_backslash_escapes(&self) -> String {
        let edits: Vec<_> = with_tokens(self.text.as_bytes(), |sql| {
            let strings =
                sql.cursor().positions().filter(|at| at.kind() == Some(TokenKind::String));
            strings
                .map(|at| {
                    let value = unquote(at.text(), SqlMode::default());
                    let value = String::from_utf8_lossy(&value).replace('\'', "''");
                    (at.token_span(), format!("'{value}'"))
                })
                .collect()
        });
        String::from_utf8_lossy(&splice(self.text.as_bytes(), edits)).into_owned()
    }
}
