//! Computes the commands that change a connection's state to a session's. They are sent in the same
//! write as the session's own command.

use super::{NOT_RESTORABLE, SessionState};
use shardline_model::session_defaults::default_of;
use smallvec::SmallVec;
use std::fmt::Write as _;

/// Checks that MySQL (8.4, 9.7) disables when set to DEFAULT, although new sessions enable them.
const OFF_BY_DEFAULT: [&str; 2] = ["foreign_key_checks", "unique_checks"];

/// One command of a [`Restore`]; its response is a single OK packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreCommand {
    /// COM_INIT_DB with this database name.
    InitDb(Box<str>),
    /// COM_QUERY with this SQL text.
    Query(String),
}

/// The commands to send before a statement; at most 7.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restore {
    /// The commands, in order.
    pub commands: SmallVec<RestoreCommand, 2>,
}

impl Restore {
    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Adds the change of role. The role is active for the other commands, since setting or
    /// resetting a restricted variable needs it.
    pub(crate) fn change_role(
        &mut self,
        role: &str,
        applied: &SessionState,
        wanted: &SessionState,
        is_mariadb: bool,
    ) {
        // MySQL restricts this variable, which the proxy sets to materialize rows for any client.
        let strict_mode = [applied, wanted].map(|state| state.variable("innodb_strict_mode"));
        let needs_role =
            wanted.is_privileged() || (!is_mariadb && strict_mode[0] != strict_mode[1]);
        if needs_role && !applied.is_privileged() {
            self.commands.insert(0, RestoreCommand::Query(format!("SET ROLE {role}")));
        }
        if (needs_role || applied.is_privileged()) && !wanted.is_privileged() {
            let last = self.commands.len() - usize::from(wanted.next_transaction().is_some());
            self.commands.insert(last, RestoreCommand::Query("SET ROLE NONE".into()));
        }
    }
}

/// Why a session's state cannot be applied to a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotRestorable {
    /// The connection has a default database and the session has none; no command deselects it.
    #[error("the connection uses database '{database}' and the session uses none")]
    Database {
        /// The connection's database.
        database: String,
    },
    /// A variable was set that no statement can reset.
    #[error("the connection has set a variable that cannot be reset")]
    Variable,
}

/// Returns the commands that change `applied` to `wanted`. `SET TRANSACTION` comes last, and
/// applies to the statement that follows.
///
/// # Errors
/// No command can make the change; use another connection.
pub fn diff(applied: &SessionState, wanted: &SessionState) -> Result<Restore, NotRestorable> {
    let mut restore = Restore::default();
    if applied == wanted && wanted.next_transaction().is_none() {
        return Ok(restore);
    }
    let is_reset =
        |name: &&str| applied.variable(name).is_some() && wanted.variable(name).is_none();
    if !applied.is_restorable() && NOT_RESTORABLE.iter().any(is_reset) {
        return Err(NotRestorable::Variable);
    }
    let database = match (applied.database(), wanted.database()) {
        (one, other) if one == other => None,
        (_, Some(database)) => Some(database),
        (Some(database), None) => {
            return Err(NotRestorable::Database { database: database.to_owned() });
        }
        (None, None) => None,
    };
    let mut list = assignments(applied, wanted);
    let is_ascii = list.is_ascii() && database.is_none_or(str::is_ascii);
    let utf8_first = !is_ascii && !applied.names().client_is_utf8();
    if utf8_first {
        restore.commands.push(RestoreCommand::Query("SET NAMES utf8mb4".into()));
    }
    if let Some(database) = database {
        restore.commands.push(RestoreCommand::InitDb(database.into()));
    }
    if utf8_first || applied.names() != wanted.names() {
        push_names(&mut list, wanted);
    }
    if !list.is_empty() {
        restore.commands.push(RestoreCommand::Query(format!("SET {list}")));
    }
    if let Some(characteristics) = wanted.next_transaction() {
        restore.commands.push(RestoreCommand::Query(format!("SET TRANSACTION {characteristics}")));
    }
    Ok(restore)
}

/// Lists an assignment for every difference. Resets to DEFAULT come first, so that an assignment to
/// an alias of the same variable wins.
fn assignments(applied: &SessionState, wanted: &SessionState) -> String {
    let mut list = String::new();
    let volatile = applied.volatile_variables();
    let (applied, wanted) = (applied.settings(), wanted.settings());
    for name in applied.variables.keys().map(|it| &**it).chain(volatile.iter().map(String::as_str))
    {
        if wanted.variables.contains_key(name) {
            continue;
        }
        match OFF_BY_DEFAULT.contains(&name) {
            true => push_assignment(&mut list, format_args!("@@session.{name}=@@global.{name}")),
            false => {
                push_assignment(&mut list, format_args!("@@session.{name}={}", default_of(name)))
            }
        }
    }
    for (name, value) in &wanted.variables {
        if applied.variables.get(name) != Some(value) || volatile.iter().any(|it| **it == **name) {
            push_assignment(&mut list, format_args!("@@session.{name}={value}"));
        }
    }
    for name in applied.user_variables.keys() {
        if !wanted.user_variables.contains_key(name) {
            // A plain NULL would keep the type that another session gave the variable.
            push_assignment(&mut list, format_args!("@{}=CAST(NULL AS BINARY)", Quoted(name)));
        }
    }
    for (name, value) in &wanted.user_variables {
        if applied.user_variables.get(name) != Some(value) {
            push_assignment(&mut list, format_args!("@{}={value}", Quoted(name)));
        }
    }
    list
}

fn push_names(list: &mut String, wanted: &SessionState) {
    let names = wanted.names();
    // SET NAMES also applies the collation to results, whose column definitions show its id.
    let (charset, _) = names.collation().split_once('_').unwrap_or((names.collation(), ""));
    if names.client() == charset && names.results() == Some(charset) {
        push_assignment(list, format_args!("NAMES {charset} COLLATE {}", names.collation()));
        return;
    }
    push_assignment(
        list,
        format_args!("character_set_results={}", names.results().unwrap_or("NULL")),
    );
    push_assignment(list, format_args!("collation_connection={}", names.collation()));
    push_assignment(list, format_args!("character_set_client={}", names.client()));
}

fn push_assignment(list: &mut String, assignment: std::fmt::Arguments<'_>) {
    if !list.is_empty() {
        list.push(',');
    }
    // Writing to a String cannot fail.
    let _ = list.write_fmt(assignment);
}

/// A backtick-quoted identifier, which is valid in every sql_mode.
struct Quoted<'a>(&'a str);

impl std::fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_char('`')?;
        for part in self.0.split_inclusive('`') {
            f.write_str(part)?;
            if part.ends_with('`') {
                f.write_char('`')?;
            }
        }
        f.write_char('`')
    }
}

#[cfg(test)]
mod tests;
