//! What an account has to be allowed for a statement. It is asked only for accounts that may not do everything,
//! and names too much rather than too little: of a statement that is not understood, all tables that it could
//! name.

mod indirect;

use crate::{
    bind::is_system_schema,
    cursor::Cursor,
    ddl,
    lexer::{Lexer, Span, SqlMode, TokenKind, Tokens},
    parse::Pieces,
    plan::{
        Assignment, DdlKind, Plan, Refusal, RoutineStatement, SessionStatement, TableName,
        TemporaryTable, TriggerStatement, WhereThere,
    },
    planner::{Context, insert::read, modify, untold},
    session::{self, Recognised},
    view::SessionView,
    walk::Walk,
};
use shardline_model::{
    catalog::{Catalog, Table},
    rights::{Privileges, Rights},
    roles::Requirement,
};
use sqlparser::ast::{Expr, Statement};
use std::ops::ControlFlow;

/// One thing that must be allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// These, on everything.
    Everywhere(Privileges),
    /// These, on a database.
    Database {
        /// The database.
        name: String,
        /// All of these.
        privileges: Privileges,
    },
    /// These, on a table.
    Table {
        /// The table.
        name: TableName,
        /// All of these.
        privileges: Privileges,
    },
    /// EXECUTE on a stored function.
    Function {
        /// The function.
        name: TableName,
    },
    /// Any right in a database: its definitions are shown.
    Any {
        /// The database.
        database: String,
    },
}

impl Need {
    /// Whether it is a privilege to change the rows of `table`.
    pub(crate) fn writes(&self, table: &Table) -> bool {
        let Self::Table { name, privileges } = self else { return false };
        (&name.database, &name.table) == (&table.database, &table.name)
            && !privileges.without(Privileges::SELECT).is_none()
    }
}

/// The rights that lines of the form `SELECT, INSERT ON bank.*` give.
///
/// # Errors
/// A line is none.
pub fn of_lines(lines: &[impl AsRef<str>]) -> Result<Rights, Refusal> {
    session::account::rights(lines)
}

/// What `X509`, `SUBJECT '/CN=name'` and their kin ask of connections.
///
/// # Errors
/// The text asks for nothing that is known.
pub fn requirement(text: &str) -> Result<Requirement, Refusal> {
    let tokens = Lexer::tokenize(text.as_bytes(), SqlMode::default())?;
    let mut cursor = Cursor::new(&tokens);
    let requirement = session::account::requirement(&mut cursor)?;
    if cursor.at_end() { Ok(requirement) } else { Err(cursor.unexpected("the end")) }
}

/// What a statement needs. `information_schema` is free: it shows definitions, not rows.
///
/// # Errors
/// The text is no statement.
pub fn needs(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> Result<Vec<Need>, Refusal> {
    let mut tokens = Lexer::tokenize(sql, view.sql_mode)?;
    while tokens.tokens.last().is_some_and(|token| token.kind == TokenKind::Semicolon) {
        tokens.tokens.pop();
    }
    if tokens.is_empty() {
        return Ok(Vec::new());
    }
    let mut asked = Asked { view, catalog, needs: Vec::new() };
    match session::recognise(&tokens, view.database)? {
        Recognised::Statement => asked.of_rows(&tokens),
        Recognised::Prefixed { statement, .. } => {
            asked.of_text(tokens_from(&tokens, statement))?;
        }
        Recognised::Ddl => {
            if let Plan::Ddl(ddl) = ddl::recognise(&tokens, view.database, catalog)? {
                asked.of_schema_change(&ddl.kind, &tokens)?;
            }
        }
        Recognised::Plan(Plan::Session(statement)) => asked.of_session(&statement, sql)?,
        Recognised::Plan(_) => asked.of_shown(&tokens),
    }
    Ok(asked.needs)
}

/// The text from a token on.
fn tokens_from<'a>(tokens: &Tokens<'a>, first: usize) -> &'a [u8] {
    match (tokens.get(first), tokens.last()) {
        (Some(first), Some(last)) => {
            Span { start: first.span.start, end: last.span.end }.of(tokens.sql)
        }
        _ => b"",
    }
}

/// How tables of `information_schema` begin that tell what other accounts do, or values of their rows.
const OF_OTHERS: [&str; 5] =
    ["PROCESSLIST", "INNODB_", "CLIENT_STATISTICS", "USER_STATISTICS", "COLUMN_STATISTICS"];
const DEFINITIONS: &str = "information_schema";

struct Asked<'a> {
    view: &'a SessionView<'a>,
    catalog: &'a Catalog,
    needs: Vec<Need>,
}

impl Asked<'_> {
    fn add(&mut self, need: Need) {
        if !self.needs.contains(&need) {
            self.needs.push(need);
        }
    }

    fn everywhere(&mut self, privileges: Privileges) {
        self.add(Need::Everywhere(privileges));
    }

    fn table(&mut self, database: &str, table: &str, privileges: Privileges) {
        if database.eq_ignore_ascii_case(DEFINITIONS) {
            return;
        }
        let name = TableName { database: database.to_owned(), table: table.to_owned() };
        self.add(Need::Table { name, privileges });
    }

    fn named(&mut self, name: &TableName, privileges: Privileges) {
        self.table(&name.database, &name.table, privileges);
    }

    fn any(&mut self, database: &str) {
        if !database.eq_ignore_ascii_case(DEFINITIONS) {
            self.add(Need::Any { database: database.to_owned() });
        }
    }

    /// What a statement inside needs.
    fn of_text(&mut self, sql: &[u8]) -> Result<(), Refusal> {
        for need in needs(sql, self.view, self.catalog)? {
            self.add(need);
        }
        Ok(())
    }

    /// Queries and changes of rows.
    fn of_rows(&mut self, tokens: &Tokens<'_>) {
        let pieces = Pieces::from_tokens(tokens);
        let context = Context { pieces: &pieces, view: self.view, catalog: self.catalog };
        self.of_calls(&pieces, self.view.database);
        if (0..pieces.len()).any(|index| self.tells_of_others(&pieces, index)) {
            self.everywhere(Privileges::PROCESS);
        }
        if let Some(called) = context.called() {
            for (database, table) in &called.uses.tables {
                self.table(database, table, Privileges::SELECT);
            }
            for sequence in &called.sequences {
                self.table(&sequence.database, &sequence.name, Privileges::INSERT);
            }
        }
        if pieces.is_any_word(0, &["INSERT", "REPLACE"]) {
            self.of_insert(&context);
        } else if pieces.is_word(0, "LOAD") {
            self.of_load(&context, tokens);
        } else if pieces.is_any_word(0, &["UPDATE", "DELETE"]) {
            self.of_change(&context);
        } else {
            self.of_query(&context);
        }
    }

    fn of_query(&mut self, context: &Context<'_>) {
        match context.facts() {
            Ok((_, facts)) => {
                for instance in &facts.instances {
                    let name = instance.table.as_ref().map_or(&instance.name, |table| &table.name);
                    self.table(&instance.database, name, Privileges::SELECT);
                }
            }
            Err(_) => self.of_names(context, Privileges::SELECT),
        }
    }

    /// All tables that a statement could name.
    fn of_names(&mut self, context: &Context<'_>, privileges: Privileges) {
        for table in untold::tables(context) {
            self.table(&table.database, &table.name, privileges);
        }
        let pieces = context.pieces;
        for index in (0..pieces.len()).filter(|index| pieces.is(*index + 1, TokenKind::Dot)) {
            let names = pieces.identifier(index).zip(pieces.identifier(index + 2));
            if let Some((database, table)) = names.filter(|(name, _)| is_system_schema(name)) {
                self.table(&database, &table, privileges);
            }
        }
        if let Some(database) = self.view.database.filter(|name| is_system_schema(name)) {
            self.table(database, "*", privileges);
        }
    }

    /// Whether the name at a piece is that of such a table.
    fn tells_of_others(&self, pieces: &Pieces<'_>, index: usize) -> bool {
        let Some(name) = pieces.identifier(index) else { return false };
        let begins = |start: &&str| {
            name.get(..start.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(start))
        };
        let qualified = index >= 2 && pieces.is(index - 1, TokenKind::Dot);
        let database = match qualified {
            true => pieces.identifier(index - 2),
            false => self.view.database.map(Into::into),
        };
        OF_OTHERS.iter().any(begins)
            && database.is_some_and(|database| database.eq_ignore_ascii_case(DEFINITIONS))
    }

    fn of_insert(&mut self, context: &Context<'_>) {
        let pieces = context.pieces;
        let all = || 0..pieces.len();
        let mut privileges = Privileges::INSERT;
        if pieces.is_word(0, "REPLACE") {
            privileges = privileges.with(Privileges::DELETE);
        }
        if all().any(|index| pieces.are_words(index, &["ON", "DUPLICATE", "KEY"])) {
            privileges = privileges.with(Privileges::UPDATE);
        }
        if all().any(|index| pieces.is_word(index, "RETURNING")) {
            privileges = privileges.with(Privileges::SELECT);
        }
        let Some(head) = read::head(pieces) else {
            let all = Privileges::SELECT.with(Privileges::DELETE).with(Privileges::UPDATE);
            return self.of_names(context, privileges.with(all));
        };
        if let Some(database) = head.database.as_deref().or(self.view.database) {
            self.table(database, &head.table, privileges);
        }
        if all().any(|index| pieces.is_any_word(index, &["SELECT", "TABLE"])) {
            match context.facts() {
                // The first one is the table that gets the rows.
                Ok((_, facts)) => {
                    for instance in facts.instances.iter().skip(1) {
                        let table = instance.table.as_ref();
                        let name = table.map_or(&instance.name, |table| &table.name);
                        self.table(&instance.database, name, Privileges::SELECT);
                    }
                }
                Err(_) => self.of_names(context, Privileges::SELECT),
            }
        }
    }

    fn of_load(&mut self, context: &Context<'_>, tokens: &Tokens<'_>) {
        let replaces = (0..tokens.len()).any(|index| tokens.is_keyword(index, "REPLACE"));
        let written = match replaces {
            true => Privileges::INSERT.with(Privileges::DELETE),
            false => Privileges::INSERT,
        };
        let into = (0..tokens.len()).find(|index| {
            tokens.is_keyword(*index, "INTO") && tokens.is_keyword(*index + 1, "TABLE")
        });
        let name = into.map(|index| Cursor { tokens, index: index + 2 }.table(self.view.database));
        match name {
            Some(Ok(name)) => self.named(&name, written),
            Some(Err(_)) | None => self.of_names(context, written),
        }
        if (0..tokens.len()).any(|index| tokens.is_keyword(index, "SELECT")) {
            self.of_names(context, Privileges::SELECT);
        }
    }

    /// UPDATE and DELETE.
    fn of_change(&mut self, context: &Context<'_>) {
        let written = match context.pieces.is_word(0, "UPDATE") {
            true => Privileges::UPDATE,
            false => Privileges::DELETE,
        };
        let understood = context.facts().ok();
        let understood = understood.and_then(|(statement, facts)| {
            let targets = modify::targets(&facts, &statement)?;
            Some((statement, facts, targets))
        });
        let Some((statement, facts, targets)) = understood else {
            return self.of_names(context, written.with(Privileges::SELECT));
        };
        let pieces = context.pieces;
        let returns = (0..pieces.len()).any(|index| pieces.is_word(index, "RETURNING"));
        let reads = returns || facts.instances.len() > 1 || reads_columns(&statement);
        for (index, instance) in facts.instances.iter().enumerate() {
            let read = if reads { Privileges::SELECT } else { Privileges::NONE };
            let privileges = match targets.contains(&index) {
                true => written.with(read),
                false => read,
            };
            let name = instance.table.as_ref().map_or(&instance.name, |table| &table.name);
            self.table(&instance.database, name, privileges);
        }
    }

    fn of_schema_change(&mut self, kind: &DdlKind, tokens: &Tokens<'_>) -> Result<(), Refusal> {
        let database =
            |name: &String, privileges| Need::Database { name: name.clone(), privileges };
        let filled = Privileges::CREATE.with(Privileges::INSERT);
        let moved = Privileges::ALTER.with(Privileges::DROP);
        match kind {
            DdlKind::CreateDatabase { name, .. } => self.add(database(name, Privileges::CREATE)),
            DdlKind::AlterDatabase { name } => self.add(database(name, Privileges::ALTER)),
            DdlKind::DropDatabase { name, .. } => self.add(database(name, Privileges::DROP)),
            DdlKind::CreateTable { table, like, .. } => {
                self.named(table, Privileges::CREATE);
                if let Some(like) = like {
                    self.named(like, Privileges::SELECT);
                }
            }
            DdlKind::CreateTableAs { table, query, .. } => {
                self.named(table, filled);
                self.of_text(tokens.sql.get(query.clone()).unwrap_or_default())?;
            }
            DdlKind::AlterTable { table, renamed } => {
                let index = ["CREATE", "DROP"].iter().any(|verb| tokens.is_keyword(0, verb));
                self.named(table, if index { Privileges::INDEX } else { Privileges::ALTER });
                if let Some(renamed) = renamed {
                    self.named(table, moved);
                    self.named(renamed, filled);
                }
            }
            DdlKind::CreateGlobalIndex { table, .. } | DdlKind::DropGlobalIndex { table, .. } => {
                self.named(table, Privileges::INDEX);
            }
            DdlKind::Reshard { table, .. } => self.named(table, Privileges::ALTER),
            DdlKind::DropTables { tables, .. } | DdlKind::DropViews { views: tables, .. } => {
                tables.iter().for_each(|table| self.named(table, Privileges::DROP));
            }
            DdlKind::TruncateTable { table } => self.named(table, Privileges::DROP),
            DdlKind::RenameTables { pairs } => {
                for (from, to) in pairs {
                    self.named(from, moved);
                    self.named(to, filled);
                }
            }
            DdlKind::CreateView { view, there, .. } => {
                let replaced = match there {
                    WhereThere::Refused | WhereThere::Kept => Privileges::NONE,
                    WhereThere::Replaced | WhereThere::Needed => Privileges::DROP,
                };
                self.named(view, Privileges::CREATE_VIEW.with(replaced));
                let query = (0..tokens.len()).find(|index| {
                    ["SELECT", "WITH", "VALUES", "TABLE"]
                        .iter()
                        .any(|word| tokens.is_keyword(*index, word))
                });
                self.of_text(tokens_from(tokens, query.unwrap_or(tokens.len())))?;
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
                self.named(&parent, Privileges::REFERENCES);
            }
        }
        Ok(())
    }

    fn of_session(&mut self, statement: &SessionStatement, sql: &[u8]) -> Result<(), Refusal> {
        match statement {
            SessionStatement::Set { assignments } => {
                let global = |one: &Assignment| {
                    matches!(
                        one,
                        Assignment::Global { .. } | Assignment::Transaction { global: true, .. }
                    )
                };
                if assignments.iter().any(global) {
                    self.everywhere(Privileges::SUPER);
                }
                for one in assignments {
                    if let Assignment::UserVariable { value, .. }
                    | Assignment::Session { value, .. }
                    | Assignment::Global { value, .. } = one
                    {
                        self.of_text(format!("SELECT {value}").as_bytes())?;
                    }
                }
            }
            SessionStatement::ExplainSharding { statement } => {
                self.of_text(sql.get(statement.clone()).unwrap_or_default())?;
            }
            // The condition is looked at when it runs, as a query.
            SessionStatement::ShowWhere { show, .. } => self.of_text(show)?,
            SessionStatement::ShowCreateTable { table } => self.any(&table.database),
            SessionStatement::Temporary(statement) => {
                if let TemporaryTable::Create { table, filled, .. } = &**statement {
                    let name = table.database.clone();
                    let privileges = Privileges::CREATE_TEMPORARY_TABLES;
                    self.add(Need::Database { name, privileges });
                    let tokens = Lexer::tokenize(sql, self.view.sql_mode)?;
                    self.of_table_definition(&tokens, &table.database);
                    if let Some(filled) = filled {
                        self.of_text(sql.get(filled.query.clone()).unwrap_or_default())?;
                    }
                }
            }
            SessionStatement::Routine(statement) => {
                let (name, privilege) = match &**statement {
                    RoutineStatement::Create { name, .. } => (name, "CREATE ROUTINE"),
                    RoutineStatement::Drop { name, .. } => (name, "ALTER ROUTINE"),
                };
                let privileges = Privileges::named(privilege).unwrap_or(Privileges::ALL);
                self.add(Need::Database { name: name.database.clone(), privileges });
                if let RoutineStatement::Create { or_replace: true, .. } = &**statement {
                    let privileges = Privileges::named("ALTER ROUTINE").unwrap_or(Privileges::ALL);
                    self.add(Need::Database { name: name.database.clone(), privileges });
                }
                // A function runs on the servers; a procedure's statements are checked as they run.
                if let RoutineStatement::Create { uses: Some(_), .. } = &**statement {
                    self.of_calls(&Pieces::of(sql, self.view.sql_mode)?, Some(&name.database));
                    self.needs.retain(|need| *need != Need::Function { name: name.clone() });
                }
            }
            SessionStatement::Trigger(statement) => match &**statement {
                TriggerStatement::Create { table, .. } => {
                    self.named(table, Privileges::TRIGGER);
                    self.of_calls(&Pieces::of(sql, self.view.sql_mode)?, Some(&table.database));
                }
                // Its table is not named.
                TriggerStatement::Drop { name, .. } => {
                    let name = name.database.clone();
                    self.add(Need::Database { name, privileges: Privileges::TRIGGER });
                }
            },
            SessionStatement::ShowDefinitions(_) => {
                let tokens = Lexer::tokenize(sql, self.view.sql_mode)?;
                self.of_shown(&tokens);
            }
            // Its statements are looked at when they run.
            SessionStatement::Call { name } => {
                let privileges = Privileges::named("EXECUTE").unwrap_or(Privileges::ALL);
                self.add(Need::Database { name: name.database.clone(), privileges });
            }
            SessionStatement::ShowTableStatus { database } => {
                if let Some(database) = database.as_deref().or(self.view.database) {
                    self.any(database);
                }
            }
            SessionStatement::LockTables { tables, .. } => {
                let privileges = Privileges::LOCK_TABLES.with(Privileges::SELECT);
                tables.iter().for_each(|table| self.named(&table.name, privileges));
            }
            SessionStatement::MaintainTables { tables } => {
                let privileges = Privileges::SELECT.with(Privileges::INSERT);
                tables.iter().for_each(|table| self.named(table, privileges));
            }
            SessionStatement::ChecksumTables { tables } => {
                tables.iter().for_each(|table| self.named(table, Privileges::SELECT));
            }
            SessionStatement::LockEverything | SessionStatement::FlushTables => {
                self.everywhere(Privileges::RELOAD);
            }
            SessionStatement::ShowShards
            | SessionStatement::ShowTransactions
            | SessionStatement::ShowJobs
            | SessionStatement::ReadOperations { .. } => self.everywhere(Privileges::PROCESS),
            SessionStatement::TransactionResolve { .. }
            | SessionStatement::CallOperation { .. } => self.everywhere(Privileges::SUPER),
            // What these may do depends on whose accounts, sessions and databases they name: the session looks.
            SessionStatement::Account(_)
            | SessionStatement::ShowGrants { .. }
            | SessionStatement::ShowSessions(_)
            | SessionStatement::ShowDatabases { .. }
            | SessionStatement::Use { .. }
            | SessionStatement::Kill { .. }
            // The text inside is looked at when it is prepared, and when it is executed.
            | SessionStatement::Prepare { .. }
            | SessionStatement::Execute { .. }
            | SessionStatement::ExecuteImmediate { .. }
            | SessionStatement::SetFor { .. }
            | SessionStatement::Program
            | SessionStatement::Deallocate { .. }
            | SessionStatement::Begin { .. }
            | SessionStatement::Commit { .. }
            | SessionStatement::Rollback { .. }
            | SessionStatement::Savepoint { .. }
            | SessionStatement::RollbackTo { .. }
            | SessionStatement::ReleaseSavepoint { .. }
            | SessionStatement::UnlockTables
            | SessionStatement::ShowWarnings { .. }
            | SessionStatement::ShowStatus { .. }
            | SessionStatement::ShowVariables { .. }
            | SessionStatement::ShowTransactionStatus { .. } => {}
        }
        Ok(())
    }

    /// SHOW and DESCRIBE that any one shard answers.
    fn of_shown(&mut self, tokens: &Tokens<'_>) {
        let cursor = Cursor { tokens, index: 0 };
        if cursor.are("SHOW CREATE USER") {
            return self.table("mysql", "user", Privileges::SELECT);
        }
        let replicas = ["SHOW SLAVE", "SHOW ALL SLAVES", "SHOW REPLICA", "SHOW ALL REPLICAS"];
        if replicas.iter().any(|words| cursor.are(words)) {
            return self.everywhere(Privileges::REPLICATION_CLIENT);
        }
        if cursor.are("SHOW ENGINE") {
            return self.everywhere(Privileges::PROCESS);
        }
        let names = (1..tokens.len()).filter_map(|index| tokens.identifier(index));
        let databases: Vec<String> = names
            .filter(|name| self.catalog.databases.contains_key(name.as_ref()))
            .map(|name| name.into_owned())
            .collect();
        match (databases.as_slice(), self.view.database) {
            ([], Some(database)) => self.any(database),
            (named, _) => named.iter().for_each(|database| self.any(database)),
        }
    }
}

/// Whether a change looks at columns of the rows.
fn reads_columns(statement: &Statement) -> bool {
    statement
        .walk_expressions(|expr| match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        })
        .is_break()
}
