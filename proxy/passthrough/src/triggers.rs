//! The session state that a source's triggers use. The source fires them on a pooled connection, so
//! the proxy must put that state there first, and read it back afterwards. No I/O.

use shardline_model::{catalog::Catalog, import::ImportRoute};
use shardline_router::lexer::{Lexer, SqlMode, TokenKind, Tokens};
use std::collections::BTreeSet;

/// What the triggers of an import's databases use.
#[derive(Debug, Default)]
pub struct TriggerState {
    /// The user variables that they name, as written.
    pub variables: BTreeSet<String>,
    /// If they call stored routines, a query for the body and SQL mode of those with user variables.
    pub routines_query: Option<String>,
    reads_insert_id: bool,
}

impl TriggerState {
    pub(crate) fn of(route: &ImportRoute, catalog: &Catalog) -> Self {
        let mut state = Self::default();
        let tables = catalog.tables().filter(|table| route.has(&table.database));
        for trigger in tables.flat_map(|table| table.triggers()) {
            let Some(tokens) = tokenize(trigger.body.as_bytes(), &trigger.sql_mode) else {
                continue;
            };
            state.variables.extend(variables_of(trigger.body.as_bytes(), &trigger.sql_mode));
            for at in 0..tokens.len() {
                let word = String::from_utf8_lossy(tokens.text(at)).to_lowercase();
                state.reads_insert_id |=
                    word.contains("last_insert_id") || word.ends_with("identity");
                if word == "call" || catalog.has_function_named(word.trim_matches(['`', '"'])) {
                    state.routines_query.get_or_insert_with(|| routines_query(route));
                }
            }
        }
        state
    }

    /// Whether a write may read or change the state of its session.
    pub fn is_any(&self) -> bool {
        self.reads_insert_id || self.routines_query.is_some() || !self.variables.is_empty()
    }
}

fn tokenize<'b>(body: &'b [u8], sql_mode: &str) -> Option<Tokens<'b>> {
    Lexer::tokenize(body, SqlMode::default().changed_to(sql_mode).unwrap_or_default()).ok()
}

/// Returns the user variables that a stored program's body names, as written.
pub fn variables_of(body: &[u8], sql_mode: &str) -> Vec<String> {
    let Some(tokens) = tokenize(body, sql_mode) else { return Vec::new() };
    let found = (0..tokens.len()).filter(|at| tokens.kind(*at) == Some(TokenKind::UserVariable));
    found.map(|at| String::from_utf8_lossy(tokens.text(at)).into_owned()).collect()
}

/// It runs in a client's session, so it depends on no character set, SQL mode or row limit.
fn routines_query(route: &ImportRoute) -> String {
    let hex = |name: &String| String::from_iter(name.bytes().map(|byte| format!("{byte:02x}")));
    let databases = Vec::from_iter(route.databases.iter().map(|name| format!("X'{}'", hex(name))));
    format!(
        "SELECT CAST(routine_definition AS BINARY), CAST(sql_mode AS BINARY) \
         FROM information_schema.routines WHERE CAST(routine_schema AS BINARY) IN ({}) \
         AND INSTR(CAST(routine_definition AS BINARY), X'40') LIMIT {}",
        databases.join(","),
        u32::MAX
    )
}
