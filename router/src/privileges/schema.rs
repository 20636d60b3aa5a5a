//! Privileges required by DDL and by statements that show the schema.

use super::{PrivilegeCollector, PrivilegeRequirement, tokens_from};
use crate::{
    bind::is_system_schema,
    cursor::Cursor,
    definer::Clauses,
    lexer::{TokenKind, Tokens},
    parse::Pieces,
    plan::{DdlKind, IfExists, Refusal, RoutineStatement, TableName, TriggerStatement},
    session::routine::object_keyword,
};
use shardline_model::privileges::Privileges;

impl PrivilegeCollector<'_> {
    pub(super) fn of_schema_change(
        &mut self,
        kind: &DdlKind,
        tokens: &Tokens<'_>,
    ) -> Result<(), Refusal> {
        let database = |name: &String, privileges| PrivilegeRequirement::Database {
            name: name.clone(),
            privileges,
        };
        let filled = Privileges::CREATE.union(Privileges::INSERT);
        let moved = Privileges::ALTER.union(Privileges::DROP);
        let replaces = Cursor { tokens, index: 0 }.are("CREATE OR REPLACE");
        let replaced = if replaces { Privileges::DROP } else { Privileges::NONE };
        match kind {
            DdlKind::CreateDatabase { name, .. } => {
                self.add(database(name, Privileges::CREATE.union(replaced)));
            }
            DdlKind::AlterDatabase { name } => self.add(database(name, Privileges::ALTER)),
            DdlKind::DropDatabase { name, .. } => self.add(database(name, Privileges::DROP)),
            DdlKind::CreateTable { table, like, .. } => {
                self.base_table(table, Privileges::CREATE.union(replaced));
                if let Some(like) = like {
                    self.named(like, Privileges::SELECT);
                }
            }
            DdlKind::CreateTableAs { table, query, .. } => {
                self.base_table(table, filled.union(replaced));
                self.of_text(tokens.sql.get(query.clone()).unwrap_or_default())?;
            }
            DdlKind::AlterTable { table, renamed } => {
                let index = tokens.is_any_keyword(0, &["CREATE", "DROP"]);
                self.named(table, if index { Privileges::INDEX } else { Privileges::ALTER });
                if let Some(renamed) = renamed {
                    self.named(table, moved);
                    self.base_table(renamed, filled);
                }
                self.of_partitions(table, tokens);
            }
            DdlKind::CreateGlobalIndex { table, .. } | DdlKind::DropGlobalIndex { table, .. } => {
                self.base_table(table, Privileges::INDEX);
            }
            DdlKind::Reshard { table, .. } => self.base_table(table, Privileges::ALTER),
            DdlKind::DropViews { views, .. } => {
                views.iter().for_each(|view| self.base_table(view, Privileges::DROP));
            }
            DdlKind::DropTables { tables, .. } => {
                tables.iter().for_each(|table| self.named(table, Privileges::DROP));
            }
            DdlKind::TruncateTable { table } => self.named(table, Privileges::DROP),
            DdlKind::RenameTables { pairs } => {
                for (from, to) in pairs {
                    self.named(from, moved);
                    self.base_table(to, filled);
                }
            }
            DdlKind::CreateView { view, there, .. } => {
                let replaced = match there {
                    IfExists::Refused | IfExists::Kept => Privileges::NONE,
                    IfExists::Replaced | IfExists::Needed => Privileges::DROP,
                };
                self.base_table(view, Privileges::CREATE_VIEW.union(replaced));
                self.of_definer(tokens);
                let old = self.catalog.table(&view.database, &view.table);
                if let (IfExists::Needed, Some(old)) =
                    (there, old.and_then(|old| old.definer.as_ref()))
                {
                    self.add(PrivilegeRequirement::Definer { account: old.account.clone() });
                }
                let query = (0..tokens.len()).find(|index| {
                    tokens.is_any_keyword(*index, &["SELECT", "WITH", "VALUES", "TABLE"])
                });
                let first = self.needs.len();
                self.of_text(tokens_from(tokens, query.unwrap_or(tokens.len())))?;
                // The view outlives the session's temporary tables.
                for need in &mut self.needs[first..] {
                    if let PrivilegeRequirement::Table { name, privileges } = need.clone() {
                        *need = PrivilegeRequirement::BaseTable { name, privileges };
                    }
                }
            }
        }
        if let DdlKind::CreateTable { table, .. }
        | DdlKind::CreateTableAs { table, .. }
        | DdlKind::AlterTable { table, .. } = kind
        {
            self.of_table_definition(tokens, &table.database);
        }
        for index in (0..tokens.len()).filter(|index| tokens.is_keyword(*index, "REFERENCES")) {
            if let Ok(parent) = (Cursor { tokens, index: index + 1 }).table(self.view.database) {
                self.base_table(&parent, Privileges::REFERENCES);
            }
        }
        Ok(())
    }

    /// Dropping or truncating a partition deletes rows.
    fn of_partitions(&mut self, table: &TableName, tokens: &Tokens<'_>) {
        let deletes = |cursor: Cursor<'_, '_>| {
            cursor.are("DROP PARTITION") || cursor.are("TRUNCATE PARTITION")
        };
        if (0..tokens.len()).any(|index| deletes(Cursor { tokens, index })) {
            self.named(table, Privileges::DROP);
        }
    }

    /// Requires SELECT on the source of `CREATE TEMPORARY TABLE name [(] LIKE source`.
    pub(super) fn of_like(&mut self, tokens: &Tokens<'_>) {
        let Some(table) = (0..tokens.len()).find(|at| tokens.is_keyword(*at, "TABLE")) else {
            return;
        };
        let mut cursor = Cursor { tokens, index: table + 1 };
        cursor.accept("IF NOT EXISTS");
        if cursor.table(self.view.database).is_ok() {
            cursor.accept_kind(TokenKind::LeftParen);
            if cursor.accept("LIKE")
                && let Ok(source) = cursor.table(self.view.database)
            {
                self.named(&source, Privileges::SELECT);
            }
        }
    }

    fn of_definer(&mut self, tokens: &Tokens<'_>) {
        if let Some(account) = Clauses::of_tokens(tokens).in_catalog(self.catalog).account {
            self.add(PrivilegeRequirement::Definer { account });
        }
    }

    pub(super) fn of_routine(&mut self, statement: &RoutineStatement, tokens: &Tokens<'_>) {
        self.add(PrivilegeRequirement::BackendRole);
        let (RoutineStatement::Create { name, .. } | RoutineStatement::Drop { name, .. }) =
            statement;
        let privileges = match statement {
            RoutineStatement::Create { or_replace: false, .. } => Privileges::CREATE_ROUTINE,
            RoutineStatement::Create { or_replace: true, .. } => {
                Privileges::CREATE_ROUTINE.union(Privileges::ALTER_ROUTINE)
            }
            RoutineStatement::Drop { .. } => Privileges::ALTER_ROUTINE,
        };
        self.add(PrivilegeRequirement::Database { name: name.database.clone(), privileges });
        self.of_definer(tokens);
        // A function runs on the servers; a procedure's statements are checked as they run.
        if let RoutineStatement::Create { uses: Some(_), .. } = statement {
            self.of_file_functions(&Pieces::from_tokens(tokens));
        }
    }

    /// The session checks the statements that define no event.
    pub(super) fn of_event(&mut self, tokens: &Tokens<'_>) {
        self.add(PrivilegeRequirement::BackendRole);
        let defines = tokens.is_any_keyword(0, &["CREATE", "ALTER", "DROP"]);
        let Some(kind) = object_keyword(tokens, 0).filter(|_| defines) else { return };
        let is_condition = |at: &usize| tokens.is_any_keyword(*at, &["IF", "NOT", "EXISTS"]);
        let Some(at) = (kind + 1..tokens.len()).find(|at| !is_condition(at)) else { return };
        let database = match tokens.kind(at + 1) {
            Some(TokenKind::Dot) => tokens.identifier(at).map(String::from),
            _ => self.view.database.map(str::to_owned),
        };
        if let Some(name) = database {
            self.add(PrivilegeRequirement::Database { name, privileges: Privileges::EVENT });
        }
    }

    /// What a trigger needs on its own row is checked when it is created, the rest when it fires.
    pub(super) fn of_trigger(&mut self, statement: &TriggerStatement, tokens: &Tokens<'_>) {
        self.add(PrivilegeRequirement::BackendRole);
        match statement {
            TriggerStatement::Create { table, assigned, .. } => {
                let pieces = Pieces::from_tokens(tokens);
                let is_row = |at: &usize| {
                    pieces.is(at + 1, TokenKind::Dot)
                        && pieces.identifier(*at).is_some_and(|name| {
                            ["NEW", "OLD"].iter().any(|row| name.eq_ignore_ascii_case(row))
                        })
                };
                self.base_table(table, Privileges::TRIGGER);
                if (0..pieces.len()).filter(is_row).count() > assigned.len() {
                    self.base_table(table, Privileges::SELECT);
                }
                if !assigned.is_empty() {
                    self.base_table(table, Privileges::UPDATE);
                }
                self.of_definer(tokens);
                self.of_calls(&pieces, Some(&table.database));
            }
            // DROP TRIGGER does not name the table.
            TriggerStatement::Drop { name, .. } => {
                let name = name.database.clone();
                self.add(PrivilegeRequirement::Database { name, privileges: Privileges::TRIGGER });
            }
        }
    }

    /// SHOW CREATE TABLE and SHOW CREATE VIEW.
    pub(super) fn of_shown_definition(&mut self, name: &TableName) {
        let table = self.catalog.table(&name.database, &name.table);
        match table.is_some_and(|table| table.is_view()) {
            true => self.base_table(name, Privileges::SHOW_VIEW.union(Privileges::SELECT)),
            false => self.any_on_table(name),
        }
    }

    pub(super) fn any_on_table(&mut self, name: &TableName) {
        if !name.database.eq_ignore_ascii_case(super::DEFINITIONS) {
            self.add(PrivilegeRequirement::AnyOnTable { name: name.clone() });
        }
    }

    /// Adds requirements for the statement's views, since a plan reveals their definitions.
    pub(super) fn of_explained_views(&mut self) {
        for need in self.needs.clone() {
            if let PrivilegeRequirement::Table { name, .. } = need
                && self.catalog.table(&name.database, &name.table).is_some_and(|one| one.is_view())
            {
                self.of_shown_definition(&name);
                self.of_explained_view(&name);
            }
        }
    }

    /// Adds the requirements of a SHOW or DESCRIBE that any shard can answer.
    pub(super) fn of_shown(&mut self, tokens: &Tokens<'_>) {
        let cursor = Cursor { tokens, index: 0 };
        if let Some(condition) = (0..tokens.len()).find(|at| tokens.is_keyword(*at, "WHERE")) {
            let query = [b"SELECT 1 ", tokens_from(tokens, condition)].concat();
            if self.of_text(&query).is_err() {
                self.everywhere(Privileges::ALL);
            }
        }
        let replicas = ["SHOW SLAVE", "SHOW ALL SLAVES", "SHOW REPLICA", "SHOW ALL REPLICAS"];
        if replicas.iter().any(|words| cursor.are(words)) {
            return self.everywhere(Privileges::REPLICATION_CLIENT);
        }
        if cursor.are("SHOW ENGINE") {
            return self.everywhere(Privileges::PROCESS);
        }
        let named = Cursor { tokens, index: 3 }.table(self.view.database).ok();
        match named {
            Some(name) if cursor.are("SHOW CREATE VIEW") || cursor.are("SHOW CREATE SEQUENCE") => {
                return self.of_shown_definition(&name);
            }
            Some(name) if cursor.are("SHOW CREATE TRIGGER") => {
                let privileges = Privileges::TRIGGER;
                return self
                    .add(PrivilegeRequirement::Database { name: name.database, privileges });
            }
            // The servers show a routine's body only to its backend account.
            Some(name)
                if cursor.are("SHOW CREATE PROCEDURE") || cursor.are("SHOW CREATE FUNCTION") =>
            {
                self.add(PrivilegeRequirement::BackendRole);
                return self.any(&name.database);
            }
            Some(_) | None => {}
        }
        if let Some(database) = crate::named_tables::shown_database(tokens) {
            return self.any(&database);
        }
        let names = (1..tokens.len()).filter_map(|index| tokens.identifier(index));
        let databases: Vec<String> = names
            .filter(|name| {
                self.catalog.databases.contains_key(name.as_ref()) || is_system_schema(name)
            })
            .map(|name| name.into_owned())
            .collect();
        match (databases.as_slice(), self.view.database) {
            ([], Some(database)) => self.any(database),
            (named, _) => named.iter().for_each(|database| self.any(database)),
        }
    }
}
