//! How refusals are worded: what and why, then what to do instead.

use crate::{lexer::LexError, plan::Refusal};

/// ER_NOT_SUPPORTED_YET.
pub const NOT_SUPPORTED: u16 = 1235;
/// Of a statement that reads a view over several shards: [`crate::expand`] writes it out. No client is told this.
pub const OF_VIEW: u16 = 1356;
/// Of a search that needs an [`Expansion`](crate::search::Expansion) first. Nor is this told.
pub const OF_SEARCH: u16 = 1191;
/// Of a statement whose plan holds its values, so that they have to stand in its text in the place of parameters. Nor this.
pub const OF_PARAMETERS: u16 = 1210;
/// Of a statement that has to be brought to UTF-8 first, for its names.
pub const OF_NAMES: u16 = 1300;
/// ER_PARSE_ERROR.
pub const PARSE_ERROR: u16 = 1064;
/// ER_NO_DB_ERROR.
pub const NO_DATABASE: u16 = 1046;
/// ER_NO_SUCH_TABLE.
pub const NO_SUCH_TABLE: u16 = 1146;
/// ER_EMPTY_QUERY.
pub const EMPTY_QUERY: u16 = 1065;

impl Refusal {
    /// What this version cannot do.
    pub fn not_supported(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { code: NOT_SUPPORTED, reason: reason.into(), hint: hint.into() }
    }

    /// Whether it is for the sake of several shards alone: one server may run it.
    pub(crate) fn is_of_shards(&self) -> bool {
        self.code == NOT_SUPPORTED
    }

    /// A name is in a character set that is not understood: looked up in the catalog it would be another one.
    pub(crate) fn of_encoded_name() -> Self {
        Self {
            code: OF_NAMES,
            reason: "a name has other characters than ASCII, and the session's character set is not UTF-8".into(),
            hint: "SET NAMES utf8mb4, or use names in ASCII".into(),
        }
    }

    /// The catalog has no such table. A client sees this only if some server has one: otherwise it
    /// gets that server's own error.
    pub(crate) fn unknown_table(database: &str, table: &str) -> Self {
        Self {
            code: NO_SUCH_TABLE,
            reason: format!("Table '{database}.{table}' doesn't exist"),
            hint: format!(
                "if it was created directly on a shard, register it with CREATE DATABASE IF NOT EXISTS {}",
                shardline_model::predicate::quote_identifier(database)
            ),
        }
    }

    /// A `?` stands where a value is needed for the plan.
    pub(crate) fn of_parameters() -> Self {
        Self {
            code: OF_PARAMETERS,
            reason: "a parameter (?) stands in a statement that is not prepared".into(),
            hint: "prepare it, or write the value into its text".into(),
        }
    }

    /// The view's SELECT has to stand in the statement.
    pub(crate) fn of_view(database: &str, name: &str) -> Self {
        Self {
            code: OF_VIEW,
            reason: format!(
                "'{database}.{name}' is a view, and no shard has all rows of its tables"
            ),
            hint: "name the view's tables in the statement".into(),
        }
    }

    /// Text that is no statement.
    pub fn syntax(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { code: PARSE_ERROR, reason: reason.into(), hint: hint.into() }
    }

    /// A name without a database in a session without one.
    pub fn no_database() -> Self {
        Self {
            code: NO_DATABASE,
            reason: "No database selected".into(),
            hint: "choose one with USE, or write database.table".into(),
        }
    }

    /// A text without any token.
    pub fn empty() -> Self {
        Self {
            code: EMPTY_QUERY,
            reason: "Query was empty".into(),
            hint: "send a statement".into(),
        }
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
