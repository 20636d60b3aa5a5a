//! Converts between session state and the settings stored with a schema change. No I/O.

use shardline_backend::state::{Names, SessionState, SqlLiteral};
use shardline_model::schema::{SchemaSettings, UNDO_SETTINGS};
use shardline_router::reserved::ROW_BY_ROW;

/// Captures the session settings that a schema change depends on.
pub fn of_state(state: &SessionState) -> SchemaSettings {
    let names = state.names();
    let variables = state.variables();
    SchemaSettings {
        database: state.database().map(str::to_owned),
        client: names.client().to_owned(),
        results: names.results().map(str::to_owned),
        collation: names.collation().to_owned(),
        variables: variables
            .map(|(name, value)| (name.to_owned(), value.as_str().to_owned()))
            .collect(),
    }
}

/// Restores the state for the client's statement. Errors are ignored: each setting was valid.
pub(super) fn state(settings: &SchemaSettings) -> SessionState {
    let names = Names::new(&settings.client, settings.results.as_deref(), &settings.collation);
    let names = names.unwrap_or_else(|_| Names::utf8mb4());
    with_names(settings, names)
}

/// Returns the state for a statement that repeats parts of SHOW CREATE TABLE. The session's settings
/// could give them another meaning, or reject them.
pub(super) fn state_for_definitions(settings: &SchemaSettings) -> SessionState {
    let mut state = state_for_undo(settings);
    use_settings_for_definitions(&mut state);
    state
}

/// Gives any state the settings of [`state_for_definitions`].
pub fn use_settings_for_definitions(state: &mut SessionState) {
    state.set_names(Names::utf8mb4());
    for (name, value) in UNDO_SETTINGS {
        let _ = state.set_variable(name, SqlLiteral::from_trusted(value));
    }
}

/// Begins an undo statement that needs a `collation_connection`. Earlier releases see a comment.
const UNDO_COLLATION: &str = "/* collation_connection = ";

/// Marks an undo statement as one whose strings have this collation.
pub fn with_undo_collation(sql: &str, collation: &str) -> String {
    format!("{UNDO_COLLATION}{collation} */ {sql}")
}

/// Returns the state for a change's undo statement.
pub(super) fn state_for_undo_statement(settings: &SchemaSettings, sql: &str) -> SessionState {
    let mut state = state_for_definitions(settings);
    let marked = sql.strip_prefix(UNDO_COLLATION).and_then(|it| it.split_once(' '));
    if let Some(Ok(names)) = marked.map(|(it, _)| Names::new("utf8mb4", Some("utf8mb4"), it)) {
        state.set_names(names);
    }
    state
}

/// Returns the state for Shardline's own statements, which are in UTF-8.
pub(super) fn state_for_undo(settings: &SchemaSettings) -> SessionState {
    let mut state = with_names(settings, Names::utf8mb4());
    // The undo only restores earlier definitions, so foreign keys need no recheck.
    let _ = state.set_variable("foreign_key_checks", SqlLiteral::integer(0));
    // Nor do the rows that it fills fire triggers.
    let _ = state.set_user_variable(ROW_BY_ROW, SqlLiteral::integer(1));
    state
}

fn with_names(settings: &SchemaSettings, names: Names) -> SessionState {
    let mut state = SessionState::new(names, settings.database.as_deref());
    // The statement has passed a dry run under the client's own backend privileges.
    state.set_privileged(true);
    for (name, value) in &settings.variables {
        let value = SqlLiteral::from_trusted(value);
        let _ = match name.strip_prefix("@`").and_then(|it| it.strip_suffix('`')) {
            Some(name) => state.set_user_variable(&name.replace("``", "`"), value),
            None => state.set_variable(name, value),
        };
    }
    state
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_comes_back() {
        let mut before = SessionState::new(Names::utf8mb4(), Some("d"));
        let mode = SqlLiteral::text(b"ANSI_QUOTES", None).unwrap();
        before.set_variable("sql_mode", mode).unwrap();
        before.set_variable("foreign_key_checks", SqlLiteral::integer(0)).unwrap();
        before.set_privileged(true);
        assert_eq!(state(&of_state(&before)), before);
    }
}
