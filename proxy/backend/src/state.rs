//! Session state. One type describes both what a session has set and what a backend connection has
//! applied, so their difference is what must be sent before a statement. No I/O.

mod collations;
mod literal;
mod restore;

pub use literal::{LiteralError, SqlLiteral, system_variable_literal, user_variable_literal};
pub use restore::{NotRestorable, Restore, RestoreCommand, diff};

use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of session variables that one session may change.
pub const VARIABLES_MAX: usize = 512;
/// Maximum number of user variables per session.
pub const USER_VARIABLES_MAX: usize = 4096;
/// Maximum total bytes of the names and literals of one session's variables.
pub const STATE_BYTES_MAX: usize = 4 << 20;

/// Variables that depend on the current database and are reset by every USE.
const DATABASE_VARIABLES: [&str; 2] = ["character_set_database", "collation_database"];
/// Pairs of names for the same variable; the one set last wins.
const ALIASES: [(&str, &str); 3] = [
    ("tx_isolation", "transaction_isolation"),
    ("tx_read_only", "transaction_read_only"),
    ("identity", "last_insert_id"),
];
/// Variables that a session may set, and that MySQL cannot change inside a transaction.
const FIXED_IN_TRANSACTION: [&str; 7] = [
    "binlog_direct_non_transactional_updates",
    "binlog_transaction_compression",
    "binlog_transaction_compression_level_zstd",
    "explicit_defaults_for_timestamp",
    "group_replication_consistency",
    "session_track_gtids",
    "xa_detach_on_prepare",
];
/// Variables that no statement can reset. A connection that has set one is not reused.
const NOT_RESTORABLE: [&str; 7] = [
    "gtid_next",
    "identity",
    "insert_id",
    "last_insert_id",
    "rand_seed1",
    "rand_seed2",
    "wsrep_gtid_seq_no",
];

/// The three character sets of a session, as SET NAMES sets them together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Names {
    /// `character_set_client`.
    client: Box<str>,
    /// `character_set_results`; `None` is NULL (no conversion).
    results: Option<Box<str>>,
    /// `collation_connection`; its character set is `character_set_connection`.
    collation: Box<str>,
}

impl Names {
    /// Validates and lowercases the names of the character sets and the collation.
    ///
    /// # Errors
    /// A name is empty, is too long, or contains invalid characters.
    pub fn new(client: &str, results: Option<&str>, collation: &str) -> Result<Self, StateError> {
        for name in [Some(client), results, Some(collation)].into_iter().flatten() {
            check_name(name)?;
        }
        Ok(Names {
            client: client.to_ascii_lowercase().into(),
            results: results.map(|name| name.to_ascii_lowercase().into()),
            collation: collation.to_ascii_lowercase().into(),
        })
    }

    /// `SET NAMES utf8mb4 COLLATE utf8mb4_general_ci`.
    pub fn utf8mb4() -> Self {
        Names {
            client: "utf8mb4".into(),
            results: Some("utf8mb4".into()),
            collation: "utf8mb4_general_ci".into(),
        }
    }

    /// Returns a copy with `character_set_client` set to utf8mb4.
    pub fn with_utf8_client(&self) -> Self {
        self.with_client("utf8mb4")
    }

    /// Returns a copy with another `character_set_client`.
    pub fn with_client(&self, charset: &str) -> Self {
        Names { client: charset.into(), ..self.clone() }
    }

    /// Returns a copy with the client and results character sets set to utf8mb4.
    pub fn in_utf8(&self) -> Self {
        Names { results: Some("utf8mb4".into()), ..self.with_utf8_client() }
    }

    /// `character_set_client`.
    pub fn client(&self) -> &str {
        &self.client
    }

    /// `character_set_results`; `None` is NULL.
    pub fn results(&self) -> Option<&str> {
        self.results.as_deref()
    }

    /// `collation_connection`.
    pub fn collation(&self) -> &str {
        &self.collation
    }

    /// Whether string literals are sent in UTF-8 and stay UTF-8 when the server compares them.
    pub fn are_utf8(&self) -> bool {
        let within = if &*self.client == "utf8mb4" { "utf8mb4" } else { "utf8" };
        self.client_is_utf8() && self.collation.starts_with(within)
    }

    /// Whether SQL text is read as UTF-8.
    pub fn client_is_utf8(&self) -> bool {
        self.client.starts_with("utf8")
    }
}

/// Why a setting cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The name is not valid for a variable, character set or collation.
    #[error("'{name}' is not a valid variable, character set or collation name")]
    Name {
        /// The invalid name.
        name: String,
    },
    /// Too many session variables.
    #[error("a session may change at most {VARIABLES_MAX} session variables")]
    TooManyVariables,
    /// Too many user variables.
    #[error("a session may hold at most {USER_VARIABLES_MAX} user variables")]
    TooManyUserVariables,
    /// The variables exceed [`STATE_BYTES_MAX`].
    #[error("a session's variables may use at most {STATE_BYTES_MAX} bytes in total")]
    TooManyBytes,
}

/// The settings of a session, or those applied on a backend connection. Copy-on-write: a clone only
/// increments a reference count.
#[derive(Clone, Debug)]
pub struct SessionState(Arc<Settings>, Privileged);

/// Whether the backend account's privileged role is active.
type Privileged = bool;

/// The part of the session state that is restored on a backend connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The default database.
    pub database: Option<Box<str>>,
    /// Character sets and collation.
    pub names: Names,
    /// Session system variables, by name.
    pub variables: BTreeMap<Box<str>, SqlLiteral>,
    /// User variables, by name.
    pub user_variables: BTreeMap<Box<str>, SqlLiteral>,
    pub(crate) next_transaction: Option<Box<str>>,
    volatile: Option<VolatileVariables>,
    bytes: usize,
}

/// The system variables that the stored functions of one statement may set. Those of two statements
/// never compare equal, so that a connection is restored between them.
#[derive(Clone, Debug, Eq)]
struct VolatileVariables(Arc<[String]>);

impl PartialEq for VolatileVariables {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl PartialEq for SessionState {
    fn eq(&self, other: &Self) -> bool {
        self.1 == other.1 && (Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0)
    }
}

impl Eq for SessionState {}

impl SessionState {
    /// Creates the state of a connection right after its handshake.
    pub fn new(names: Names, database: Option<&str>) -> Self {
        let settings = Settings {
            database: database.map(Into::into),
            names,
            variables: BTreeMap::new(),
            user_variables: BTreeMap::new(),
            next_transaction: None,
            volatile: None,
            bytes: 0,
        };
        SessionState(Arc::new(settings), false)
    }

    /// Activates the backend account's privileged role for the next statement, or deactivates it.
    pub fn set_privileged(&mut self, privileged: bool) {
        self.1 = privileged;
    }

    /// Whether the privileged role is active.
    pub fn is_privileged(&self) -> bool {
        self.1
    }

    /// The current database.
    pub fn database(&self) -> Option<&str> {
        self.0.database.as_deref()
    }

    /// Sets or clears the current database.
    pub fn set_database(&mut self, database: Option<&str>) {
        if self.database() == database && !self.has_database_variables() {
            return;
        }
        for name in DATABASE_VARIABLES {
            self.forget_variable(name);
        }
        Arc::make_mut(&mut self.0).database = database.map(Into::into);
    }

    /// The character sets.
    pub fn names(&self) -> &Names {
        &self.0.names
    }

    /// Sets the character sets.
    pub fn set_names(&mut self, names: Names) {
        if self.0.names != names {
            Arc::make_mut(&mut self.0).names = names;
        }
    }

    /// Returns a session variable's literal; `None` if it has its default. `name` must be
    /// lowercase.
    pub fn variable(&self, name: &str) -> Option<&SqlLiteral> {
        self.0.variables.get(name)
    }

    /// Names the system variables that the next statement may set. Each connection that it uses gets
    /// them assigned again before any other statement.
    #[inline]
    pub fn set_volatile_variables(&mut self, names: &[String]) {
        if !names.is_empty() || self.0.volatile.is_some() {
            let names = (!names.is_empty()).then(|| VolatileVariables(names.into()));
            Arc::make_mut(&mut self.0).volatile = names;
        }
    }

    /// See [`Self::set_volatile_variables`].
    pub fn volatile_variables(&self) -> &[String] {
        self.0.volatile.as_ref().map_or(&[], |it| &it.0)
    }

    /// All session variables that were changed.
    pub fn variables(&self) -> impl Iterator<Item = (&str, &SqlLiteral)> {
        self.0.variables.iter().map(|(name, value)| (&**name, value))
    }

    /// Records that a session variable was set. Not for the variables in [`Names`].
    ///
    /// # Errors
    /// The name is invalid, or a limit is reached.
    pub fn set_variable(&mut self, name: &str, value: SqlLiteral) -> Result<(), StateError> {
        check_name(name)?;
        let name = name.to_ascii_lowercase();
        for (one, other) in ALIASES {
            if name == one {
                self.forget_variable(other);
            } else if name == other {
                self.forget_variable(one);
            }
        }
        if self.0.variables.len() >= VARIABLES_MAX && self.variable(&name).is_none() {
            return Err(StateError::TooManyVariables);
        }
        let old = self.variable(&name).map(|old| name.len() + old.as_str().len());
        let bytes = self.bytes_after(old, name.len() + value.as_str().len())?;
        let settings = Arc::make_mut(&mut self.0);
        settings.bytes = bytes;
        settings.variables.insert(name.into(), value);
        Ok(())
    }

    /// Gives a session variable a value that it has had before, and that therefore fits.
    pub fn restore_variable(&mut self, name: &str, value: Option<SqlLiteral>) {
        match value {
            _ if self.variable(name) == value.as_ref() => {}
            Some(value) => drop(self.set_variable(name, value)),
            None => self.set_variable_default(name),
        }
    }

    /// Whether `foreign_key_checks` is on.
    pub fn checks_foreign_keys(&self) -> bool {
        let value = self.variable("foreign_key_checks").map(SqlLiteral::plain_text);
        value.is_none_or(|value| value != "0" && !value.eq_ignore_ascii_case("OFF"))
    }

    /// Records that a session variable was set to DEFAULT.
    pub fn set_variable_default(&mut self, name: &str) {
        let name = name.to_ascii_lowercase();
        self.forget_variable(&name);
        for (one, other) in ALIASES {
            if name == one {
                self.forget_variable(other);
            } else if name == other {
                self.forget_variable(one);
            }
        }
    }

    /// Returns a user variable's literal; `None` for NULL. `name` must be lowercase.
    pub fn user_variable(&self, name: &str) -> Option<&SqlLiteral> {
        self.0.user_variables.get(name)
    }

    /// All user variables that are not NULL.
    pub fn user_variables(&self) -> impl Iterator<Item = (&str, &SqlLiteral)> {
        self.0.user_variables.iter().map(|(name, value)| (&**name, value))
    }

    /// Records a user variable's value. Names are case-insensitive.
    ///
    /// # Errors
    /// A limit is reached.
    pub fn set_user_variable(&mut self, name: &str, value: SqlLiteral) -> Result<(), StateError> {
        let name = name.to_lowercase();
        let old = self.user_variable(&name).map(|old| name.len() + old.as_str().len());
        if value.is_null() {
            if let Some(old) = old {
                let settings = Arc::make_mut(&mut self.0);
                settings.bytes -= old;
                settings.user_variables.remove(name.as_str());
            }
            return Ok(());
        }
        if self.0.user_variables.len() >= USER_VARIABLES_MAX && old.is_none() {
            return Err(StateError::TooManyUserVariables);
        }
        let bytes = self.bytes_after(old, name.len() + value.as_str().len())?;
        let settings = Arc::make_mut(&mut self.0);
        settings.bytes = bytes;
        settings.user_variables.insert(name.into(), value);
        Ok(())
    }

    /// The characteristics that `SET TRANSACTION` chose for the next transaction, as SQL text.
    pub fn next_transaction(&self) -> Option<&str> {
        self.0.next_transaction.as_deref()
    }

    /// Records `SET TRANSACTION characteristics`, as parsed by the router.
    pub fn set_next_transaction(&mut self, characteristics: Option<&str>) {
        if self.next_transaction() != characteristics {
            Arc::make_mut(&mut self.0).next_transaction = characteristics.map(Into::into);
        }
    }

    /// The isolation level that the session has set, spelled like `REPEATABLE READ`, if any.
    pub fn isolation(&self) -> Option<String> {
        let chosen = ["transaction_isolation", "tx_isolation"];
        let level = chosen.iter().find_map(|name| self.variable(name))?;
        Some(level.plain_text().to_ascii_uppercase().replace('-', " "))
    }

    /// Whether the session has set the isolation level SERIALIZABLE.
    pub fn is_serializable(&self) -> bool {
        self.isolation().is_some_and(|level| level == "SERIALIZABLE")
    }

    /// Whether the session's access mode is READ ONLY.
    pub fn is_read_only(&self) -> bool {
        let mode = self.variable("transaction_read_only").or_else(|| self.variable("tx_read_only"));
        mode.is_some_and(|mode| {
            ["1", "ON", "TRUE"]
                .iter()
                .any(|on| mode.as_str().trim_matches('\'').eq_ignore_ascii_case(on))
        })
    }

    /// Whether a connection with this state can be given to another session.
    pub fn is_restorable(&self) -> bool {
        self.0.variables.is_empty()
            || !NOT_RESTORABLE.iter().any(|name| self.0.variables.contains_key(*name))
    }

    /// Returns the closest state that an open transaction on MySQL can reach from `applied`, unless that is this one.
    pub(crate) fn within_transaction(&self, applied: &SessionState) -> Option<SessionState> {
        let mut closest = None;
        for name in FIXED_IN_TRANSACTION {
            let value = applied.variable(name);
            if value != self.variable(name) {
                let state = closest.get_or_insert_with(|| self.clone());
                match value {
                    Some(value) => state.set_variable(name, value.clone()).ok()?,
                    None => state.set_variable_default(name),
                }
            }
        }
        closest
    }

    /// Whether a statement prepared under `self` means the same under `other`.
    pub fn prepares_like(&self, other: &SessionState) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
            || (self.0.database == other.0.database
                && self.0.names == other.0.names
                && self.variable("sql_mode") == other.variable("sql_mode"))
    }

    /// The state to restore on a backend connection.
    pub fn settings(&self) -> &Settings {
        &self.0
    }

    fn has_database_variables(&self) -> bool {
        DATABASE_VARIABLES.iter().any(|name| self.variable(name).is_some())
    }

    fn forget_variable(&mut self, name: &str) {
        if let Some(value) = self.variable(name) {
            let freed = name.len() + value.as_str().len();
            let settings = Arc::make_mut(&mut self.0);
            settings.bytes -= freed;
            settings.variables.remove(name);
        }
    }

    fn bytes_after(&self, old: Option<usize>, new: usize) -> Result<usize, StateError> {
        let bytes = self.0.bytes - old.unwrap_or(0) + new;
        if bytes > STATE_BYTES_MAX { Err(StateError::TooManyBytes) } else { Ok(bytes) }
    }
}

fn check_name(name: &str) -> Result<(), StateError> {
    let ok = !name.is_empty()
        && name.len() <= 128
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'$'));
    if ok { Ok(()) } else { Err(StateError::Name { name: name.chars().take(128).collect() }) }
}
