//! Reads back what a statement changed on its backend connection: variables, FOUND_ROWS() and
//! LAST_INSERT_ID().

use crate::execute::Executor;
use bytes::Bytes;
use shardline_backend::{
    BackendConnection, BackendError, TextLimits, TextResult,
    state::{
        Names, SessionState, SqlLiteral, StateError, system_variable_literal, user_variable_literal,
    },
};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, ClientLost, Failure},
};
use shardline_model::sql::{quote_identifier, quote_standard_string};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, contains_ignoring_case},
    template::INSERT_ID_VARIABLE,
};
use shardline_wire::session_track::SessionChange;

/// The modifier that makes FOUND_ROWS() ignore LIMIT.
const COUNTS_FOUND_ROWS: &str = "SQL_CALC_FOUND_ROWS";

/// In shard SQL this call always has an argument; the planner inlines the form without one.
const SETS_INSERT_ID: &str = "LAST_INSERT_ID";

async fn number(
    connection: &mut BackendConnection,
    question: &[u8],
) -> Result<Option<u64>, BackendError> {
    let answer = connection.query_rows(question, TextLimits::default()).await?;
    let value = answer.rows.into_iter().next().and_then(|mut row| row.pop().flatten());
    Ok(value.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok()))
}

/// Whether the shard SQL may call LAST_INSERT_ID(expr).
pub(crate) fn sets_insert_id(sql: &[u8]) -> bool {
    contains_ignoring_case(sql, SETS_INSERT_ID)
}

/// Whether a statement has a keyword or a call, and not just a string or an alias with its text.
fn has_word(sql: &[u8], mode: SqlMode, word: &str, is_call: bool) -> bool {
    contains_ignoring_case(sql, word)
        && Lexer::tokenize(sql, mode).is_ok_and(|tokens| {
            let opens = |at: usize| tokens.kind(at + 1) == Some(TokenKind::LeftParen);
            (0..tokens.len()).any(|at| tokens.is_keyword(at, word) && (!is_call || opens(at)))
        })
}

/// Returns LAST_INSERT_ID() of a connection.
pub(crate) async fn read_insert_id(
    connection: &mut BackendConnection,
) -> Result<Option<u64>, BackendError> {
    number(connection, b"SELECT LAST_INSERT_ID() LIMIT 1").await
}

impl Executor {
    /// Copies the connection's FOUND_ROWS() into the session.
    pub(crate) async fn read_found_rows(
        &mut self,
        connection: &mut BackendConnection,
    ) -> Result<(), BackendError> {
        if let Some(found) = number(connection, b"SELECT FOUND_ROWS() LIMIT 1").await? {
            self.values_mut().found_rows = found;
        }
        Ok(())
    }

    /// Reads back FOUND_ROWS() and LAST_INSERT_ID() when the response did not carry them.
    pub(super) async fn read_back_numbers(
        &mut self,
        connection: &mut BackendConnection,
        sql: &[u8],
    ) -> Result<(), BackendError> {
        let mode = self.mode();
        // With no rows, LAST_INSERT_ID(expr) was not called.
        let has_rows = self.values().found_rows > 0;
        if has_word(sql, mode, COUNTS_FOUND_ROWS, false) {
            self.read_found_rows(connection).await?;
        }
        if contains_ignoring_case(sql, INSERT_ID_VARIABLE) {
            let taken = format!("SELECT {INSERT_ID_VARIABLE}|0 LIMIT 1");
            if let Some(id) = number(connection, taken.as_bytes()).await? {
                self.values_mut().last_insert_id = id;
                connection.query_ok(format!("SET {INSERT_ID_VARIABLE} = NULL").as_bytes()).await?;
            }
        } else if has_word(sql, mode, SETS_INSERT_ID, true)
            && has_rows
            && let Some(id) = read_insert_id(connection).await?
        {
            self.values_mut().last_insert_id = id;
        }
        Ok(())
    }
}

/// Variables that are set together as [`Names`].
const CHARACTER_SETS: [&str; 4] = [
    "character_set_client",
    "character_set_connection",
    "character_set_results",
    "collation_connection",
];

/// The assignments of one SET that run on a server.
#[derive(Debug, Default)]
pub(crate) struct ServerPart {
    /// `SET` list, in order.
    list: Vec<String>,
    /// Session variables to read back.
    pub(crate) variables: Vec<String>,
    /// User variables to read back.
    user_variables: Vec<String>,
    /// Whether to read back the character sets.
    names: bool,
    /// Whether `character_set_client` is assigned.
    pub(crate) client: bool,
    /// `SET SESSION TRANSACTION` statements, which run separately.
    pub(crate) transaction: Vec<String>,
}

impl ServerPart {
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty() && self.transaction.is_empty()
    }

    pub(crate) fn user_variable(&mut self, name: &str, value: &str) {
        self.list.push(format!("@{} = {value}", quote_identifier(name)));
        self.user_variables.push(name.to_lowercase());
    }

    pub(crate) fn session_variable(&mut self, name: &str, value: &str) {
        self.list.push(format!("@@session.{name} = {value}"));
        if CHARACTER_SETS.contains(&name) {
            self.names = true;
            self.client |= name == CHARACTER_SETS[0];
        } else {
            self.variables.push(name.to_owned());
        }
    }

    pub(crate) fn names(
        &mut self,
        charset: Option<&str>,
        collation: Option<&str>,
        charset_only: bool,
    ) {
        let mut text = if charset_only { "CHARACTER SET " } else { "NAMES " }.to_owned();
        match charset {
            Some(charset) => text.push_str(&quote_standard_string(charset)),
            None => text.push_str("DEFAULT"),
        }
        if let Some(collation) = collation {
            text.push_str(&format!(" COLLATE {}", quote_standard_string(collation)));
        }
        self.list.push(text);
        (self.names, self.client) = (true, true);
    }

    /// Runs the assignments on a connection with `state`, and reads the values back. Sets `made` if
    /// the SET list succeeded; servers validate it first, so a failed list changes nothing.
    pub(crate) async fn apply(
        &self,
        connection: &mut BackendConnection,
        state: &SessionState,
        made: &mut bool,
        tracked: &mut Vec<SessionChange>,
    ) -> Result<(SessionState, Option<SqlMode>), BackendFailure> {
        connection.apply(state).await?;
        if !self.list.is_empty() {
            let sql = format!("SET {}", self.list.join(", "));
            tracked.extend(connection.query_ok(sql.as_bytes()).await?.session);
        }
        *made = true;
        for sql in &self.transaction {
            tracked.extend(connection.query_ok(sql.as_bytes()).await?.session);
        }
        let (state, mode) = self.read_back(connection, state.clone()).await?;
        connection.note_applied(state.clone());
        Ok((state, mode))
    }

    /// Returns `state` with the assigned variables marked unknown, so that they are set again.
    pub(crate) fn unsure(&self, state: &SessionState) -> SessionState {
        let mut unsure = state.clone();
        let Ok(unknown) = SqlLiteral::text(b"\0unknown", None) else { return unsure };
        for name in &self.variables {
            // Variables that cannot be stored were rejected before they were sent.
            let _ = unsure.set_variable(name, unknown.clone());
        }
        for name in &self.user_variables {
            let _ = unsure.set_user_variable(name, unknown.clone());
        }
        unsure
    }

    async fn read_back(
        &self,
        connection: &mut BackendConnection,
        mut state: SessionState,
    ) -> Result<(SessionState, Option<SqlMode>), BackendFailure> {
        let mut variables = self.variables.clone();
        if !self.transaction.is_empty() {
            let mariadb = connection.server_version().contains("MariaDB");
            let prefix = if mariadb { "tx" } else { "transaction" };
            variables.push(format!("{prefix}_isolation"));
            variables.push(format!("{prefix}_read_only"));
        }
        if self.names {
            state.set_names(read_names(connection).await?);
        }
        let mut items: Vec<String> =
            variables.iter().map(|name| format!("@@session.{name}")).collect();
        for name in &self.user_variables {
            let name = quote_identifier(name);
            items.push(format!("@{name}, COLLATION(@{name})"));
        }
        if items.is_empty() {
            return Ok((state, None));
        }
        let result =
            in_utf8(connection, &state, &format!("SELECT {}{ONE}", items.join(", "))).await?;
        let mode = self.keep(&variables, &result, &mut state)?;
        let values =
            result.rows.first().and_then(|row| row.get(variables.len()..)).unwrap_or_default();
        for (name, pair) in self.user_variables.iter().zip(values.chunks(2)) {
            if let [Some(text), Some(collation)] = pair
                && may_be_converted(text, collation)
                && let Some(exact) =
                    Box::pin(stored_string(connection, name, text, collation)).await?
            {
                state.set_user_variable(name, exact).map_err(state_error)?;
            }
        }
        if let Some(place) = variables.iter().position(|name| name == "timestamp") {
            // An unpinned `timestamp` also returns a value, which must not pin other connections.
            let again =
                in_utf8(connection, &state, &format!("SELECT @@session.timestamp{ONE}")).await?;
            if result.rows.first().and_then(|row| row.get(place)) != Some(&first_value(&again)) {
                state.set_variable_default("timestamp");
            }
        }
        Ok((state, mode))
    }

    fn keep(
        &self,
        variables: &[String],
        result: &TextResult,
        state: &mut SessionState,
    ) -> Result<Option<SqlMode>, SqlError> {
        let unreadable = || SqlError::internal("a shard did not return the assigned values");
        let row = result.rows.first().ok_or_else(unreadable)?;
        let mut mode = None;
        for (index, name) in variables.iter().enumerate() {
            let (column, value) =
                result.columns.get(index).zip(row.get(index)).ok_or_else(unreadable)?;
            if name == "sql_mode" {
                let text =
                    String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned();
                let parsed = SqlMode::parse(&text).map_err(|error| {
                    SqlError::not_supported(error.to_string(), "remove ORACLE from sql_mode")
                })?;
                mode = Some(parsed);
            }
            if name == "completion_type" && value.as_deref() != Some(b"NO_CHAIN") {
                let what = "only completion_type = NO_CHAIN is supported";
                return Err(SqlError::not_supported(
                    what,
                    "add AND CHAIN or RELEASE to COMMIT and ROLLBACK",
                ));
            }
            let literal = system_variable_literal(column, value.as_deref())?;
            state.set_variable(name, literal).map_err(state_error)?;
        }
        for (index, name) in self.user_variables.iter().enumerate() {
            let at = variables.len() + 2 * index;
            let (column, value) = result.columns.get(at).zip(row.get(at)).ok_or_else(unreadable)?;
            let collation = row.get(at + 1).cloned().flatten();
            let collation = collation.as_deref().and_then(|name| std::str::from_utf8(name).ok());
            let literal = user_variable_literal(column, value.as_deref(), collation)?;
            state.set_user_variable(name, literal).map_err(state_error)?;
        }
        Ok(mode)
    }
}

/// Suffix for single-row queries, because `sql_select_limit` may be 0.
pub(crate) const ONE: &str = " LIMIT 1";

/// Whether the UTF-8 `text` of a string with this collation may convert back to other bytes.
fn may_be_converted(text: &[u8], collation: &[u8]) -> bool {
    let is_exact =
        ["utf8", "latin1_", "binary"].iter().any(|it| collation.starts_with(it.as_bytes()));
    // Some character sets have two codes for an ASCII punctuation mark.
    !is_exact && !text.iter().all(|it| it.is_ascii_alphanumeric() || *it == b' ')
}

/// Returns the literal of a user variable's own bytes, if its UTF-8 `text` gives other ones.
async fn stored_string(
    connection: &mut BackendConnection,
    name: &str,
    text: &[u8],
    collation: &[u8],
) -> Result<Option<SqlLiteral>, BackendFailure> {
    let collation = String::from_utf8_lossy(collation);
    let converted = SqlLiteral::text(text, Some(&collation)).map_err(SqlError::from)?;
    let stored = format!("CAST(@{} AS BINARY)", quote_identifier(name));
    // MySQL prints a lone surrogate, but rejects it in a literal.
    let converted = if str::from_utf8(text).is_ok() { converted.as_str() } else { "NULL" };
    let sql = format!("SELECT NULLIF({stored}, CAST({converted} AS BINARY)){ONE}");
    let found = connection.query_rows(sql.as_bytes(), TextLimits::default()).await?;
    Ok(first_value(&found).map(|bytes| {
        let mut literal = Vec::new();
        shardline_codec::push_hex(
            &mut literal,
            collation.split('_').next().unwrap_or_default(),
            &bytes,
        );
        SqlLiteral::from_trusted(&format!(
            "{} COLLATE {collation}",
            String::from_utf8_lossy(&literal)
        ))
    }))
}

async fn read_names(connection: &mut BackendConnection) -> Result<Names, BackendFailure> {
    let sql = format!(
        "SELECT @@character_set_client, @@character_set_results, @@collation_connection{ONE}"
    );
    let result = connection.query_rows(sql.as_bytes(), TextLimits::default()).await?;
    let texts: Vec<Option<String>> = result
        .rows
        .into_iter()
        .next()
        .unwrap_or_default()
        .into_iter()
        .map(|value| value.map(|value| String::from_utf8_lossy(&value).into_owned()))
        .collect();
    match texts.as_slice() {
        [Some(client), results, Some(collation)] => {
            let names = Names::new(client, results.as_deref(), collation);
            names.map_err(|error| BackendFailure::Told(SqlError::internal(error.to_string())))
        }
        _ => Err(BackendFailure::Told(SqlError::internal(
            "a shard did not return its character sets",
        ))),
    }
}

/// Runs a query with UTF-8 results, regardless of the session's `character_set_results`.
async fn in_utf8(
    connection: &mut BackendConnection,
    state: &SessionState,
    sql: &str,
) -> Result<TextResult, BackendError> {
    let names = state.names();
    let converts = names.results() != Some("utf8mb4");
    if converts {
        connection.query_ok(b"SET character_set_results = utf8mb4").await?;
    }
    let result = connection.query_rows(sql.as_bytes(), TextLimits::default()).await?;
    if converts {
        let back = names.results().unwrap_or("NULL");
        connection.query_ok(format!("SET character_set_results = {back}").as_bytes()).await?;
    }
    Ok(result)
}

pub(crate) fn first_value(result: &TextResult) -> Option<Bytes> {
    result.rows.first()?.first().cloned().flatten()
}

pub(crate) fn state_error(error: StateError) -> SqlError {
    SqlError::not_supported(error.to_string(), "set fewer or shorter variables in one session")
}

/// Returns the distinct, lowercase names of the user variables in a statement.
pub(crate) fn user_variables_of(sql: &[u8], mode: SqlMode) -> Vec<String> {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return Vec::new() };
    let mut names = Vec::new();
    for index in 0..tokens.tokens.len() {
        if tokens.kind(index) != Some(TokenKind::UserVariable) {
            continue;
        }
        let text = String::from_utf8_lossy(tokens.text(index)).into_owned();
        let name = text.trim_start_matches('@');
        let name = match name.chars().next() {
            Some(quote @ ('`' | '\'' | '"')) => {
                let inner = &name[1..name.len().saturating_sub(1).max(1)];
                inner.replace(&format!("{quote}{quote}"), &quote.to_string())
            }
            _ => name.to_owned(),
        };
        let name = name.to_lowercase();
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

impl Executor {
    /// Returns a connection's state after a failed statement that may have assigned variables.
    pub(crate) fn unsure_of_variables(&self, state: SessionState, sql: &[u8]) -> SessionState {
        ServerPart { user_variables: user_variables_of(sql, self.mode()), ..ServerPart::default() }
            .unsure(&state)
    }

    /// Reads back what a statement assigned on its connection.
    pub(crate) async fn read_back_variables(
        &mut self,
        connection: &mut BackendConnection,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let read = async {
            self.read_back_numbers(connection, sql).await?;
            self.read_assigned(connection, sql).await
        };
        match read.await {
            Ok(()) => Ok(()),
            Err(failure) => {
                // It has values that the proxy does not know of.
                connection.poison();
                Err(self.lost(connection.shard(), super::transaction::Access::READ, failure).await)
            }
        }
    }

    /// Like [`Self::read_back_variables`], once the client has its response and can get no error.
    pub(crate) async fn read_back_after_response(
        &mut self,
        connection: &mut BackendConnection,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let read = self.read_back_variables(connection, sql).await;
        read.map_err(|failure| {
            tracing::warn!(?failure, "closing a session whose variables cannot be read back");
            ClientLost::StateLost.into()
        })
    }

    /// Reads back the variables that a statement assigned before it failed, as a server keeps them.
    pub(crate) async fn read_back_after_error(
        &mut self,
        connection: &mut BackendConnection,
        sql: &[u8],
    ) {
        if !connection.is_broken() && self.read_assigned(connection, sql).await.is_err() {
            connection.poison();
        }
    }

    /// Reads the variables that the statement, or a stored program that it ran, may have assigned.
    async fn read_assigned(
        &mut self,
        connection: &mut BackendConnection,
        sql: &[u8],
    ) -> Result<(), BackendFailure> {
        let of_functions = std::mem::take(&mut self.running.function_variables);
        let triggers = self.triggers_on(connection);
        if triggers.as_ref().is_some_and(|it| it.changes_settings) {
            // No other session may get it.
            connection.set_scratch(true);
        }
        if let Some(sql) = triggers.as_ref().and_then(|it| it.after_write()) {
            connection.query_ok(sql.as_bytes()).await?;
        }

        let of_triggers = triggers.as_ref().map_or("", |it| &it.user_variables);
        let texts = [sql, of_functions.as_bytes(), of_triggers.as_bytes()];
        let server = ServerPart {
            variables: self.state().volatile_variables().to_vec(),
            user_variables: texts
                .iter()
                .flat_map(|it| user_variables_of(it, self.mode()))
                .collect(),
            ..ServerPart::default()
        };
        if !server.user_variables.is_empty() || !server.variables.is_empty() {
            (*self.state_mut(), _) = server.read_back(connection, self.state().clone()).await?;
            connection.note_applied(self.state().clone());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_variables_are_found_by_any_spelling() {
        let sql = b"SELECT @a := 1, @`B``c`, @'d', @@sql_mode, @A";
        let names = user_variables_of(sql, SqlMode::default());
        assert_eq!(names, ["a", "b`c", "d"]);
    }
}
