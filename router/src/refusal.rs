//! How refusals are worded: what and why, then what to do instead.

use crate::{
    lexer::LexError,
    plan::{Refusal, Rewrite},
};

/// ER_NOT_SUPPORTED_YET.
pub const NOT_SUPPORTED: u16 = 1235;
/// ER_PARSE_ERROR.
pub const PARSE_ERROR: u16 = 1064;
/// ER_NO_DB_ERROR.
pub const NO_DATABASE: u16 = 1046;
/// ER_NO_SUCH_TABLE.
pub const NO_SUCH_TABLE: u16 = 1146;
/// ER_EMPTY_QUERY.
pub const EMPTY_QUERY: u16 = 1065;

impl Refusal {
    /// A refusal with a MySQL error number, its reason, and what to do instead.
    pub fn new(code: u16, reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { code, reason: reason.into(), hint: hint.into(), rewrite: None }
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
        };
        Self { rewrite: Some(rewrite), ..Self::new(code, reason, hint) }
    }

    /// What this version cannot do.
    pub fn not_supported(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(NOT_SUPPORTED, reason, hint)
    }

    /// Whether it is for the sake of several shards alone: one server may run it.
    pub(crate) fn is_of_shards(&self) -> bool {
        self.code == NOT_SUPPORTED
    }

    /// A name is in a character set that is not understood: looked up in the catalog it would be another one.
    pub(crate) fn of_encoded_name() -> Self {
        Self::unless(
            Rewrite::ConvertNames,
            "a name has other characters than ASCII, and the session's character set is not UTF-8",
            "SET NAMES utf8mb4, or use names in ASCII",
        )
    }

    /// The catalog has no such table. A client sees this only if some server has one: otherwise it
    /// gets that server's own error.
    pub(crate) fn unknown_table(database: &str, table: &str) -> Self {
        Self::new(
            NO_SUCH_TABLE,
            format!("Table '{database}.{table}' doesn't exist"),
            format!(
                "if it was created directly on a shard, register it with CREATE DATABASE IF NOT EXISTS {}",
                shardline_model::sql::quote_identifier(database)
            ),
        )
    }

    /// A `?` stands where a value is needed for the plan.
    pub(crate) fn of_parameters() -> Self {
        Self::unless(
            Rewrite::InlineParameters,
            "a parameter (?) stands in a statement that is not prepared",
            "prepare it, or write the value into its text",
        )
    }

    /// The view's SELECT has to stand in the statement.
    pub(crate) fn of_view(database: &str, name: &str) -> Self {
        Self::unless(
            Rewrite::InlineViews,
            format!("'{database}.{name}' is a view, and no shard has all rows of its tables"),
            "name the view's tables in the statement",
        )
    }

    /// Text that is no statement.
    pub fn syntax(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(PARSE_ERROR, reason, hint)
    }

    /// A name without a database in a session without one.
    pub fn no_database() -> Self {
        Self::new(
            NO_DATABASE,
            "No database selected",
            "choose one with USE, or write database.table",
        )
    }

    /// A text without any token.
    pub fn empty() -> Self {
        Self::new(EMPTY_QUERY, "Query was empty", "send a statement")
    }
}

impl From<LexError> for Refusal {
    fn from(error: LexError) -> Self {
        Self::syntax(
            format!("the statement cannot be split into tokens: {error}"),
            "check the quotes and comments; the session's sql_mode decides how they are read",
        )
    }
}
