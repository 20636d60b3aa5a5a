//! The global defaults of a server that Shardline's connections override. With `autocommit = 0` a
//! write would get OK without a commit, and with `sql_select_limit` a copy would lack rows.

use std::sync::LazyLock;

/// What a vector index without options means in a definition that MariaDB has printed.
pub const VECTOR_DEFAULTS: [(&str, &str); 2] =
    [("mhnsw_default_distance", "euclidean"), ("mhnsw_default_m", "6")];

/// The end of a `SET` statement that assigns the [`VECTOR_DEFAULTS`], if the server has them.
pub fn assign_vector_defaults() -> String {
    let assignments = VECTOR_DEFAULTS.map(|(name, value)| format!(", {name} = {value}"));
    format!("/*M!110700 {} */", assignments.concat())
}

/// The SQL modes that change how a statement or a value is read. A connection has one only if its
/// session has set it, so that a proxy and a server never disagree on what a statement says.
pub const SYNTAX_MODES: [&str; 16] = [
    "ANSI_QUOTES",
    "ANSI",
    "DB2",
    "EMPTY_STRING_IS_NULL",
    "HIGH_NOT_PRECEDENCE",
    "IGNORE_SPACE",
    "MAXDB",
    "MSSQL",
    "MYSQL323",
    "MYSQL40",
    "NO_AUTO_VALUE_ON_ZERO",
    "NO_BACKSLASH_ESCAPES",
    "ORACLE",
    "PAD_CHAR_TO_FULL_LENGTH",
    "PIPES_AS_CONCAT",
    "POSTGRESQL",
];

/// An expression for the server's SQL mode without the [`SYNTAX_MODES`].
pub static PLAIN_SQL_MODE: LazyLock<String> = LazyLock::new(|| {
    // A server ignores empty items, but an empty string may be NULL.
    SYNTAX_MODES
        .iter()
        .fold("@@global.sql_mode".to_owned(), |rest, mode| format!("REPLACE({rest},'{mode}',',')"))
});

const CONSTANTS: [(&str, &str); 4] = [
    ("autocommit", "1"),
    ("completion_type", "0"),
    ("sql_quote_show_create", "1"),
    ("sql_select_limit", "18446744073709551615"),
];

/// Lifts the restrictions that are meant for clients. A proxy accepts it too.
pub const UNRESTRICTED: &str = "SET sql_big_selects = 1, sql_safe_updates = 0, sql_auto_is_null = 0 \
     /*M! , max_statement_time = 0 */ /*!80000 , max_execution_time = 0 */";

/// The variables and values that every connection starts with, and that a pooled one returns to.
fn baseline() -> impl Iterator<Item = (&'static str, &'static str)> {
    CONSTANTS.into_iter().chain([("sql_mode", PLAIN_SQL_MODE.as_str())])
}

/// The expression that resets a session variable.
pub fn default_of(variable: &str) -> &'static str {
    baseline().find(|it| it.0 == variable).map_or("DEFAULT", |it| it.1)
}

/// What every connection to a server assigns first, for a `SET` statement.
pub fn baseline_assignments() -> String {
    Vec::from_iter(baseline().map(|(name, value)| format!("{name} = {value}"))).join(", ")
}

/// The first statement of a connection to a server on which no client's statement runs.
pub fn internal_session() -> String {
    format!("{UNRESTRICTED}, {}", baseline_assignments())
}

/// Whether a version string is that of a proxy, whose sessions have the baseline already.
pub fn is_proxy(version: &str) -> bool {
    version.contains("-shardline-")
}
