//! Applies the statements of a dump to a schema. Statements that do not affect sharding are
//! ignored. A table definition that cannot be read is an error, because advice without it would
//! mislead.

use super::{
    DEFINITION_BYTES_MAX, Schema, TABLES_MAX, Table, TableName, Trigger, definition::qualify,
};
use crate::statement::{self, Access};
use shardline_lexer::{CommentKind, TokenKind};
use shardline_syntax::{
    cursor::{Cursor, Sql},
    ddl::{AlterSpec, AlterTable, CreateTable, Name},
};

/// The keywords that say what a `CREATE` statement creates.
const OBJECTS: &str = "TABLE INDEX UNIQUE FULLTEXT SPATIAL TRIGGER VIEW TEMPORARY DATABASE SCHEMA \
     PROCEDURE FUNCTION EVENT SEQUENCE PACKAGE USER ROLE SERVER";

fn table_name(cursor: &mut Cursor<'_>, database: &str) -> Option<TableName> {
    Name::parse(cursor).map(|name| qualify(&name, database))
}

impl Schema {
    /// Applies one statement.
    ///
    /// # Errors
    /// The reason why a definition cannot be read, or the limit that it exceeds.
    pub fn apply(&mut self, text: &[u8]) -> Result<(), String> {
        let Some(prefix) = Sql::of_prefix(text) else { return Ok(()) };
        let mut cursor = prefix.cursor();
        if cursor.eat("USE") {
            self.current = cursor.name().ok_or("USE names no database")?;
            return Ok(());
        }
        if !cursor.is_any("CREATE ALTER DROP RENAME") {
            return Ok(());
        }
        self.definition_bytes += text.len();
        if self.definition_bytes > DEFINITION_BYTES_MAX {
            return Err(format!("the definitions exceed {} MiB", DEFINITION_BYTES_MAX >> 20));
        }
        let tokens = prefix.tokens();
        let is_name = |kind| matches!(kind, TokenKind::Word | TokenKind::QuotedIdentifier);
        let mut names = tokens.iter().filter(|token| is_name(token.kind));
        if names.any(|token| std::str::from_utf8(token.span.of(text)).is_err()) {
            return Err("a name is not in UTF-8; convert the file, for example with iconv".into());
        }
        let start = || {
            let words = String::from_utf8_lossy(&text[..text.len().min(60)]).into_owned();
            words.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        self.define(&prefix).ok_or_else(|| match Sql::of_dump(text) {
            Ok(_) => format!("cannot read the statement: {} ...", start()),
            Err(error) => format!("{error} of the statement: {} ...", start()),
        })?;
        match self.tables.len() + self.views.len() > TABLES_MAX {
            true => Err(format!("more than {TABLES_MAX} tables and views")),
            false => Ok(()),
        }
    }

    /// Counts the rows of an `INSERT` or `REPLACE` that starts with `head`, is `bytes` long and has
    /// `groups` parentheses at its top level.
    pub(crate) fn count_rows(&mut self, head: &[u8], groups: u64, bytes: u64) {
        let Some(sql) = Sql::of_prefix(head) else { return };
        let mut cursor = sql.cursor();
        while cursor.eat_any("INSERT REPLACE LOW_PRIORITY HIGH_PRIORITY DELAYED IGNORE INTO") {}
        let name = table_name(&mut cursor, &self.current);
        let Some(table) = name.and_then(|name| self.tables.get_mut(&name)) else { return };
        let column_lists = u64::from(cursor.group().is_some());
        table.rows += groups.saturating_sub(column_lists).max(1);
        table.bytes += bytes;
    }

    fn define(&mut self, sql: &Sql<'_>) -> Option<()> {
        let mut cursor = sql.cursor();
        if let Some(alter) = AlterTable::read(cursor) {
            return self.alter_table(&alter, sql.tokens().sql);
        }
        if cursor.eat("CREATE") {
            cursor.until(|at| at.is_any(OBJECTS));
            if cursor.eat("TABLE") {
                return self.create_table(sql);
            } else if cursor.eat("TRIGGER") {
                return self.create_trigger(cursor);
            } else if cursor.eat("VIEW") {
                return self.create_view(cursor);
            }
        } else if cursor.eat("RENAME TABLE") {
            for mut pair in cursor.items() {
                pair.eat("IF EXISTS");
                let old = table_name(&mut pair, &self.current)?;
                pair.until(|at| at.is_any("TO"));
                pair.skip();
                self.rename(&old, &table_name(&mut pair, &self.current)?);
            }
        } else if cursor.eat("DROP TABLE") {
            cursor.eat("IF EXISTS");
            for mut item in cursor.items() {
                self.tables.remove(&table_name(&mut item, &self.current)?);
            }
        }
        Some(())
    }

    fn table_after_on(&mut self, cursor: &mut Cursor<'_>) -> Option<&mut Table> {
        cursor.until(|at| at.is_any("ON"));
        cursor.skip();
        self.tables.get_mut(&table_name(cursor, &self.current)?)
    }

    fn create_table(&mut self, sql: &Sql<'_>) -> Option<()> {
        let create = CreateTable::read(sql.cursor()).filter(|_| sql.is_balanced)?;
        let name = qualify(&create.name, &self.current);
        let mut table = Table::default();
        if let Some(like) = &create.like {
            let model = self.tables.get(&qualify(like, &self.current))?;
            self.definition_bytes += model.columns.len() * size_of::<super::Column>();
            let (foreign_keys, triggers) = (Vec::new(), Vec::new());
            table =
                Table { foreign_keys, triggers, next_id: None, rows: 0, bytes: 0, ..model.clone() };
        } else if create.body.is_some() {
            create
                .elements
                .iter()
                .try_for_each(|it| table.add(it, sql.tokens().sql, &name.database))?;
            create.options.iter().for_each(|option| table.set_option(option));
        } else {
            // The columns of CREATE TABLE ... SELECT are unknown, so the table stays single.
            sql.cursor().positions().any(|at| at.is_any("SELECT")).then_some(())?;
        }
        let mut comments = sql.tokens().comments.iter();
        table.has_sharding_clause |= comments
            .any(|comment| matches!(comment.kind, CommentKind::Skipped { version: 999_999, .. }));
        if !(create.if_not_exists && self.tables.contains_key(&name)) {
            self.tables.insert(name, table);
        }
        Some(())
    }

    fn alter_table(&mut self, alter: &AlterTable, sql: &[u8]) -> Option<()> {
        let mut name = qualify(&alter.name, &self.current);
        for spec in &alter.specs {
            if let AlterSpec::RenameTable(new) = spec {
                let new = qualify(new, &self.current);
                self.rename(&name, &new);
                name = new;
            } else if let Some(table) = self.tables.get_mut(&name) {
                table.alter(spec, sql, &name.database)?;
            }
        }
        Some(())
    }

    fn rename(&mut self, old: &TableName, new: &TableName) {
        let Some(table) = self.tables.remove(old) else { return };
        self.tables.insert(new.clone(), table);
        let keys = self.tables.values_mut().flat_map(|table| &mut table.foreign_keys);
        keys.filter(|key| key.parent == *old).for_each(|key| key.parent = new.clone());
    }

    fn create_trigger(&mut self, mut cursor: Cursor<'_>) -> Option<()> {
        cursor.eat("IF NOT EXISTS");
        let name = table_name(&mut cursor, &self.current)?;
        let Some(table) = self.table_after_on(&mut cursor) else { return Some(()) };
        let tables = statement::possible_tables(cursor, &name.database);
        table.triggers.retain(|trigger| trigger.name != name.table);
        table.triggers.push(Trigger { name: name.table, tables });
        Some(())
    }

    fn create_view(&mut self, mut cursor: Cursor<'_>) -> Option<()> {
        cursor.eat("IF NOT EXISTS");
        let name = table_name(&mut cursor, &self.current)?;
        // Older dumps create a table in a view's place first.
        self.tables.remove(&name);
        let access = Access::of(cursor, &name.database);
        self.views.insert(name, access);
        Some(())
    }
}
