//! Error numbers and constructors for refusals: a reason, and a hint on what to do instead.

use crate::{
    lexer::LexError,
    plan::{Refusal, Rewrite},
};
use shardline_model::er;

impl Refusal {
    /// Returns the rewrite after which the statement could be planned.
    pub fn rewrite(&self) -> Option<Rewrite> {
        self.rewrite
    }

    /// Marks a write as one whose steps the proxy can run.
    pub(crate) fn unless_in_steps(self) -> Self {
        Self { needs_steps: true, ..self }
    }

    /// Whether the write can still run as [`Plan::Steps`](crate::plan::Plan::Steps).
    pub fn needs_steps(&self) -> bool {
        self.needs_steps
    }

    /// A refusal with a MySQL error number, its reason, and what to do instead.
    pub fn new(code: u16, reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { code, reason: reason.into(), hint: hint.into(), rewrite: None, needs_steps: false }
    }

    /// Stops planning because the statement needs a rewrite. The router turns this into
    /// [`Plan::Rewrite`](crate::plan::Plan::Rewrite).
    pub(crate) fn unless(rewrite: Rewrite, reason: impl Into<String>, hint: &str) -> Self {
        // The error for a caller that cannot rewrite.
        let code = match rewrite {
            Rewrite::InlineViews => 1356,
            Rewrite::ExpandSearch => 1191,
            Rewrite::InlineParameters => 1210,
            Rewrite::ConvertNames => 1300,
            Rewrite::SetVariables
            | Rewrite::Normalize
            | Rewrite::FilterSystemTables
            | Rewrite::CallFunctions => er::NOT_SUPPORTED_YET,
        };
        Self { rewrite: Some(rewrite), ..Self::new(code, reason, hint) }
    }

    /// Builds an ER_NOT_SUPPORTED_YET refusal.
    pub fn not_supported(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(er::NOT_SUPPORTED_YET, reason, hint)
    }

    /// Whether only sharding causes the refusal, so that a single server may run the statement.
    pub(crate) fn is_sharding_limit(&self) -> bool {
        self.code == er::NOT_SUPPORTED_YET
    }

    /// Refuses a non-UTF-8 identifier, which would not match its name in the catalog.
    pub(crate) fn of_encoded_name() -> Self {
        Self::unless(
            Rewrite::ConvertNames,
            "non-ASCII identifiers require a UTF-8 session character set",
            "SET NAMES utf8mb4, or use ASCII identifiers",
        )
    }

    /// The catalog has no such table. A client sees this only if some server has the table;
    /// otherwise it gets that server's own error.
    pub(crate) fn unknown_table(database: &str, table: &str) -> Self {
        Self::new(
            er::NO_SUCH_TABLE,
            format!("Table '{database}.{table}' doesn't exist"),
            format!(
                "if it was created directly on a shard, register it with CREATE DATABASE IF NOT EXISTS {}",
                shardline_model::sql::quote_identifier(database)
            ),
        )
    }

    /// Refuses a `?` where the plan needs a value.
    pub(crate) fn of_parameters() -> Self {
        Self::unless(
            Rewrite::InlineParameters,
            "a parameter (?) is used in a statement that is not prepared",
            "prepare the statement, or replace the parameter with a literal",
        )
    }

    /// Signals that a view must be inlined.
    pub(crate) fn of_view(database: &str, name: &str) -> Self {
        Self::unless(
            Rewrite::InlineViews,
            format!("'{database}.{name}' is a view whose base tables span multiple shards"),
            "query the view's base tables directly",
        )
    }

    /// Builds a syntax error.
    pub fn syntax(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(er::PARSE_ERROR, reason, hint)
    }

    /// Refuses an unqualified name when the session has no current database.
    pub fn no_database() -> Self {
        Self::new(
            er::NO_DB_ERROR,
            "No database selected",
            "select one with USE, or write database.table",
        )
    }

    /// Refuses a statement without tokens.
    pub fn empty() -> Self {
        Self::new(er::EMPTY_QUERY, "Query was empty", "send a statement")
    }
}

impl From<LexError> for Refusal {
    fn from(error: LexError) -> Self {
        Self::syntax(
            format!("cannot tokenize the statement: {error}"),
            "check the quotes and comments; their meaning depends on the session's sql_mode",
        )
    }
}
