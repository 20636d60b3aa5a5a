//! Computes the privileges that a statement requires, for accounts that do not have all of them. It
//! errs on the side of too many: an unparsed statement requires them on every table it may name.

mod columns;
mod indirect;
mod schema;
mod stored;

use crate::{
    bind::{TableInstance, is_system_schema},
    cursor::Cursor,
    ddl,
    lexer::{Lexer, Span, SqlMode, TokenKind, Tokens},
    parse::Pieces,
    plan::{Assignment, Plan, Refusal, SessionStatement, ShowTarget, TableName, TemporaryTable},
    planner::{Context, insert::syntax, modify, unparsed},
    session::{self, Prefix, Recognised},
    view::SessionView,
    walk::Walk,
};
use shardline_model::{
    catalog::{Catalog, Table},
    privileges::{AccountPrivileges, Privileges},
    roles::Requirement,
};
use sqlparser::ast::{Expr, Statement};
use std::ops::ControlFlow;

/// One privilege requirement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrivilegeRequirement {
    /// Global privileges.
    Everywhere(Privileges),
    /// Privileges on a database.
    Database {
        /// The database name.
        name: String,
        /// The privileges, all of which are required.
        privileges: Privileges,
    },
    /// Privileges on a table.
    Table {
        /// The table name.
        name: TableName,
        /// The privileges, all of which are required.
        privileges: Privileges,
    },
    /// Privileges on a table that has column grants, which may satisfy them too.
    Columns {
        /// The table name.
        name: TableName,
        /// The privileges, each required on the table or on at least one column.
        privileges: Privileges,
        /// The columns that the statement may use, each with the privilege for that use.
        columns: Vec<(String, Privileges)>,
    },
    /// Privileges on a table or view, even if a temporary table has the same name.
    BaseTable {
        /// The table or view name.
        name: TableName,
        /// The privileges, all of which are required.
        privileges: Privileges,
    },
    /// Any privilege on a table, to show its definition.
    AnyOnTable {
        /// The table name.
        name: TableName,
    },
    /// SELECT or any table-level privilege on a table, to list its columns or indexes.
    Listing {
        /// The table name.
        name: TableName,
    },
    /// The session must be this account or have SUPER.
    Definer {
        /// The object's current or new definer.
        account: String,
    },
    /// A requirement of a view or stored function that the statement uses.
    Nested {
        /// The definer who must satisfy it; None for the session's account.
        account: Option<String>,
        /// The view in the statement that it arises from, if any.
        view: Option<TableName>,
        /// The requirement itself.
        need: Box<PrivilegeRequirement>,
    },
    /// No client privilege, but the backend connection needs its privileged role.
    BackendRole,
    /// EXECUTE on a stored function.
    Function {
        /// The function name.
        name: TableName,
    },
    /// Any privilege in a database, to show its schema.
    Any {
        /// The database name.
        database: String,
    },
}

impl PrivilegeRequirement {
    /// Whether the backend account needs its privileged role: global privileges, system schemas.
    pub fn needs_backend_role(&self) -> bool {
        match self {
            Self::BackendRole => true,
            Self::Everywhere(privileges) => !privileges.is_empty(),
            Self::Table { name, .. }
            | Self::BaseTable { name, .. }
            | Self::Columns { name, .. }
            | Self::AnyOnTable { name }
            | Self::Listing { name }
            | Self::Function { name } => is_system_schema(&name.database),
            Self::Any { database } => is_system_schema(database),
            Self::Nested { need, .. } => need.needs_backend_role(),
            Self::Database { .. } | Self::Definer { .. } => false,
        }
    }

    /// The table or view that it concerns, also through a view or function.
    pub fn table(&self) -> Option<&TableName> {
        match self {
            Self::Table { name, .. }
            | Self::Columns { name, .. }
            | Self::BaseTable { name, .. }
            | Self::AnyOnTable { name }
            | Self::Listing { name } => Some(name),
            Self::Nested { need, .. } => need.table(),
            Self::Everywhere(_)
            | Self::Database { .. }
            | Self::Definer { .. }
            | Self::BackendRole
            | Self::Function { .. }
            | Self::Any { .. } => None,
        }
    }

    /// Whether it is a privilege to change the rows of `table`.
    pub(crate) fn writes(&self, table: &Table) -> bool {
        let (Self::Table { name, privileges } | Self::Columns { name, privileges, .. }) = self
        else {
            return false;
        };
        (&name.database, &name.table) == (&table.database, &table.name)
            && !privileges.difference(Privileges::SELECT).is_empty()
    }
}

/// Parses grant lines of the form `SELECT, INSERT ON bank.*`.
///
/// # Errors
/// A line is invalid.
pub fn parse_grant_lines(lines: &[impl AsRef<str>]) -> Result<AccountPrivileges, Refusal> {
    session::account::parse_grant_lines(lines)
}

/// Parses a REQUIRE option such as `X509` or `SUBJECT '/CN=name'`.
///
/// # Errors
/// The text is not a valid option.
pub fn requirement(text: &str) -> Result<Requirement, Refusal> {
    let tokens = Lexer::tokenize(text.as_bytes(), SqlMode::default())?;
    let mut cursor = Cursor::new(&tokens);
    let requirement = session::account::requirement(&mut cursor)?;
    if cursor.at_end() { Ok(requirement) } else { Err(cursor.unexpected("no further text")) }
}

/// Returns a statement's requirements. `information_schema` needs none, as it shows no rows.
///
/// # Errors
/// The text is not a valid statement.
pub fn required_privileges(
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Catalog,
) -> Result<Vec<PrivilegeRequirement>, Refusal> {
    let needs = stored::with_nested(own_needs(sql, view, catalog)?, view.sql_mode, catalog);
    Ok(columns::refine(needs, sql, view, catalog))
}

/// Returns the requirements on the objects that a statement names directly.
fn own_needs(
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Catalog,
) -> Result<Vec<PrivilegeRequirement>, Refusal> {
    let mut tokens = Lexer::tokenize(sql, view.sql_mode)?;
    while tokens.tokens.last().is_some_and(|token| token.kind == TokenKind::Semicolon) {
        tokens.tokens.pop();
    }
    if tokens.is_empty() {
        return Ok(Vec::new());
    }
    let mut asked = PrivilegeCollector { view, catalog, needs: Vec::new() };
    match session::recognise(&tokens, view.database)? {
        Recognised::Statement => asked.of_rows(&tokens),
        Recognised::Prefixed { prefix, statement } => {
            asked.of_text(tokens_from(&tokens, statement))?;
            if prefix != Prefix::Set {
                asked.of_explained_views();
            }
        }
        Recognised::Ddl => {
            if let Plan::Ddl(ddl) = ddl::recognise(&tokens, view.database, catalog)? {
                asked.of_schema_change(&ddl.kind, &tokens)?;
            }
        }
        Recognised::Plan(Plan::Session(statement)) => asked.of_session(&statement, &tokens)?,
        Recognised::Plan(_) => asked.of_shown(&tokens),
    }
    Ok(asked.needs)
}

/// Returns the SQL text from token `first` onwards.
fn tokens_from<'a>(tokens: &Tokens<'a>, first: usize) -> &'a [u8] {
    match (tokens.get(first), tokens.last()) {
        (Some(first), Some(last)) => {
            Span { start: first.span.start, end: last.span.end }.of(tokens.sql)
        }
        _ => b"",
    }
}

/// Prefixes of `information_schema` tables that expose other accounts' activity or row values.
const OF_OTHERS: [&str; 5] =
    ["PROCESSLIST", "INNODB_", "CLIENT_STATISTICS", "USER_STATISTICS", "COLUMN_STATISTICS"];
const DEFINITIONS: &str = "information_schema";

struct PrivilegeCollector<'a> {
    view: &'a SessionView<'a>,
    catalog: &'a Catalog,
    needs: Vec<PrivilegeRequirement>,
}

impl PrivilegeCollector<'_> {
    fn add(&mut self, need: PrivilegeRequirement) {
        if !self.needs.contains(&need) {
            self.needs.push(need);
        }
    }

    fn everywhere(&mut self, privileges: Privileges) {
        self.add(PrivilegeRequirement::Everywhere(privileges));
    }

    fn table(&mut self, database: &str, table: &str, privileges: Privileges) {
        if database.eq_ignore_ascii_case(DEFINITIONS) {
            return;
        }
        let name = TableName { database: database.to_owned(), table: table.to_owned() };
        self.add(PrivilegeRequirement::Table { name, privileges });
    }

    fn named(&mut self, name: &TableName, privileges: Privileges) {
        self.table(&name.database, &name.table, privileges);
    }

    /// Requires privileges on a table reference, by its real name and never by its alias.
    fn instance(
        &mut self,
        context: &Context<'_>,
        instance: &TableInstance,
        privileges: Privileges,
    ) {
        match instance.table_name(context.pieces) {
            Some(name) => self.table(&instance.database, &name, privileges),
            None => self.everywhere(Privileges::ALL),
        }
    }

    fn base_table(&mut self, name: &TableName, privileges: Privileges) {
        self.add(PrivilegeRequirement::BaseTable { name: name.clone(), privileges });
    }

    fn any(&mut self, database: &str) {
        if !database.eq_ignore_ascii_case(DEFINITIONS) {
            self.add(PrivilegeRequirement::Any { database: database.to_owned() });
        }
    }

    /// Adds the requirements of a nested statement.
    fn of_text(&mut self, sql: &[u8]) -> Result<(), Refusal> {
        for need in own_needs(sql, self.view, self.catalog)? {
            self.add(need);
        }
        Ok(())
    }

    /// Adds the requirements of a query or DML statement.
    fn of_rows(&mut self, tokens: &Tokens<'_>) {
        let pieces = Pieces::from_tokens(tokens);
        let context = Context { pieces: &pieces, view: self.view, catalog: self.catalog };
        self.of_calls(&pieces, self.view.database);
        if (0..pieces.len()).any(|index| self.exposes_other_accounts(&pieces, index)) {
            self.everywhere(Privileges::PROCESS);
        }
        if let Some(called) = context.called() {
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
                    self.instance(context, instance, Privileges::SELECT);
                }
            }
            Err(_) => self.of_names(context, Privileges::SELECT),
        }
    }

    /// Requires privileges on every table that an unparsed statement may name.
    fn of_names(&mut self, context: &Context<'_>, privileges: Privileges) {
        for table in unparsed::tables(context) {
            self.table(&table.database, &table.name, privileges);
        }
        for (database, table) in unparsed::unknown_tables(context) {
            self.table(&database, &table, privileges);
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

    /// Whether the piece names one of the [`OF_OTHERS`] tables.
    fn exposes_other_accounts(&self, pieces: &Pieces<'_>, index: usize) -> bool {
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
            privileges = privileges.union(Privileges::DELETE);
        }
        if all().any(|index| pieces.are_words(index, &["ON", "DUPLICATE", "KEY"])) {
            privileges = privileges.union(Privileges::UPDATE);
            // MariaDB requires SELECT even if no column is read.
            if self.view.sql_mode.is_mariadb() {
                privileges = privileges.union(Privileges::SELECT);
            }
        }
        if all().any(|index| pieces.is_word(index, "RETURNING")) {
            privileges = privileges.union(Privileges::SELECT);
        }
        let Some(head) = syntax::head(pieces) else {
            let all = Privileges::SELECT.union(Privileges::DELETE).union(Privileges::UPDATE);
            return self.of_names(context, privileges.union(all));
        };
        let table = head
            .database
            .as_deref()
            .or(self.view.database)
            .and_then(|database| self.catalog.table(database, &head.table));
        if table.is_some_and(|table| indirect::update_reads_columns(pieces, table)) {
            privileges = privileges.union(Privileges::SELECT);
        }
        if let Some(database) = head.database.as_deref().or(self.view.database) {
            self.table(database, &head.table, privileges);
        }
        if all().any(|index| pieces.is_any_word(index, &["SELECT", "TABLE"])) {
            match context.facts() {
                // The first instance is the target table.
                Ok((_, facts)) => {
                    for instance in facts.instances.iter().skip(1) {
                        self.instance(context, instance, Privileges::SELECT);
                    }
                }
                Err(_) => self.of_names(context, Privileges::SELECT),
            }
        }
    }

    fn of_load(&mut self, context: &Context<'_>, tokens: &Tokens<'_>) {
        let replaces = (0..tokens.len()).any(|index| tokens.is_keyword(index, "REPLACE"));
        let written = match replaces {
            true => Privileges::INSERT.union(Privileges::DELETE),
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

    /// Adds the requirements of an UPDATE or DELETE.
    fn of_change(&mut self, context: &Context<'_>) {
        let deletes_history = self.view.sql_mode.is_mariadb()
            && context.pieces.is_word(1, "HISTORY")
            && context.pieces.is_word(2, "FROM");
        let written = if context.pieces.is_word(0, "UPDATE") {
            Privileges::UPDATE
        } else if deletes_history {
            // There is no DELETE HISTORY privilege. With DROP, an account can erase the history anyway.
            Privileges::DELETE.union(Privileges::DROP)
        } else {
            Privileges::DELETE
        };
        let understood = context.facts().ok();
        let understood = understood.and_then(|(statement, facts)| {
            let targets = modify::targets(&facts, &statement)?;
            Some((statement, facts, targets))
        });
        let Some((statement, facts, targets)) = understood else {
            return self.of_names(context, written.union(Privileges::SELECT));
        };
        let pieces = context.pieces;
        let returns = (0..pieces.len()).any(|index| pieces.is_word(index, "RETURNING"));
        let reads = returns || facts.instances.len() > 1 || reads_columns(&statement);
        for (index, instance) in facts.instances.iter().enumerate() {
            let read = if reads { Privileges::SELECT } else { Privileges::NONE };
            let privileges = match targets.contains(&index) {
                true => written.union(read),
                false => read,
            };
            self.instance(context, instance, privileges);
            if written == Privileges::UPDATE
                && !stored::is_in_subquery(pieces, instance.pieces.start)
                && let Some(table) = instance.table_name(pieces)
            {
                self.of_view_in_update(&TableName { database: instance.database.clone(), table });
            }
        }
    }

    fn of_session(
        &mut self,
        statement: &SessionStatement,
        tokens: &Tokens<'_>,
    ) -> Result<(), Refusal> {
        let sql = tokens.sql;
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
            SessionStatement::ExplainSharding { statement }
| SessionStatement::AnalyzeSharding { statement } => {
                self.of_text(sql.get(statement.clone()).unwrap_or_default())?;
            }
            // The condition is checked when it runs as a query.
            SessionStatement::ShowWhere { show, .. } => self.of_text(show)?,
            SessionStatement::ShowCreateTable { table } => self.of_shown_definition(table),
            SessionStatement::Temporary(statement) => {
                if let TemporaryTable::Create { table, filled, .. } = &**statement {
                    let name = table.database.clone();
                    let privileges = Privileges::CREATE_TEMPORARY_TABLES;
                    self.add(PrivilegeRequirement::Database { name, privileges });
                    self.of_table_definition(tokens, &table.database);
                    self.of_like(tokens);
                    if let Some(filled) = filled {
                        self.of_text(sql.get(filled.query.clone()).unwrap_or_default())?;
                    }
                }
            }
            SessionStatement::Routine(statement) => self.of_routine(statement, tokens),
            SessionStatement::Event => self.of_event(tokens),
            SessionStatement::Trigger(statement) => self.of_trigger(statement, tokens),
            SessionStatement::ShowDefinitions(ShowTarget::Indexes(name) | ShowTarget::Columns(name)) => {
                self.of_shown(tokens);
                if !name.database.eq_ignore_ascii_case(DEFINITIONS) {
                    self.add(PrivilegeRequirement::Listing { name: name.clone() });
                    self.of_listed_view(name);
                }
            }
            SessionStatement::ShowDefinitions(_) => self.of_shown(tokens),
            SessionStatement::ShowTableStatus { database } => {
                if let Some(database) = database.as_deref().or(self.view.database) {
                    self.any(database);
                }
            }
            SessionStatement::LockTables { tables, .. } => {
                let privileges = Privileges::LOCK_TABLES.union(Privileges::SELECT);
                tables.iter().for_each(|table| self.named(&table.name, privileges));
            }
            SessionStatement::MaintainTables { tables } => {
                let privileges = Privileges::SELECT.union(Privileges::INSERT);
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
            | SessionStatement::PurgeBinlogTo { .. }
            | SessionStatement::PurgeBinlogBefore { .. }
            | SessionStatement::CallOperation { .. } => self.everywhere(Privileges::SUPER),
            // The session checks these: they depend on whose account, session or database is named.
            SessionStatement::Account(_)
            // Either of two privileges suffices.
            | SessionStatement::ShowBinlog { .. }
            | SessionStatement::ShowBinlogEvents { .. }
            | SessionStatement::ShowGrants { .. }
            | SessionStatement::ShowCreateUser { .. }
            | SessionStatement::ShowSessions(_)
            | SessionStatement::ShowDatabases { .. }
            | SessionStatement::Use { .. }
            | SessionStatement::Kill { .. }
            // EXECUTE is checked as each procedure is entered, and its statements as they run.
            | SessionStatement::Call { .. }
            // The inner statement is checked when it is prepared and when it is executed.
            | SessionStatement::Prepare { .. }
            | SessionStatement::Execute { .. }
            | SessionStatement::ExecuteImmediate { .. }
            | SessionStatement::SetFor { .. }
            | SessionStatement::Program
            | SessionStatement::Handler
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
}

/// Whether an UPDATE or DELETE reads any column.
fn reads_columns(statement: &Statement) -> bool {
    statement
        .walk_expressions(|expr| match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        })
        .is_break()
}
