//! The session state that a source's triggers use. The source fires them on a pooled connection, so
//! the proxy must put that state there first, and take it away afterwards. No I/O.

use shardline_model::{catalog::Catalog, import::ImportRoute};
use shardline_router::{
    assigned_system_variables,
    lexer::{Lexer, SqlMode, TokenKind},
};
use std::collections::BTreeSet;

/// What some stored programs use, as far as their text shows.
#[derive(Clone, Debug, Default)]
pub struct ProgramUses {
    /// The user variables that they name, as written.
    pub user_variables: BTreeSet<String>,
    /// The system variables that they set. A routine's parameters look the same in its body.
    pub assigned: BTreeSet<String>,
    /// The routines that they may call, in lower case.
    pub routines: BTreeSet<String>,
    reads_insert_id: bool,
}

impl ProgramUses {
    /// Those of the triggers of an import's databases.
    pub(crate) fn of_triggers(route: &ImportRoute, catalog: &Catalog) -> Self {
        let mut uses = Self::default();
        let tables = catalog.tables().filter(|table| route.has(&table.database));
        for trigger in tables.flat_map(|table| table.triggers()) {
            uses.add(trigger.body.as_bytes(), &trigger.sql_mode, catalog);
        }
        uses
    }

    /// Adds the body of a program.
    pub fn add(&mut self, body: &[u8], sql_mode: &str, catalog: &Catalog) {
        let mode = SqlMode::default().changed_to(sql_mode).unwrap_or_default();
        let Ok(tokens) = Lexer::tokenize(body, mode) else { return };
        self.assigned.extend(assigned_system_variables(&tokens, 0));
        for at in 0..tokens.len() {
            let text = String::from_utf8_lossy(tokens.text(at));
            if tokens.kind(at) == Some(TokenKind::UserVariable) {
                self.user_variables.insert(text.into_owned());
                continue;
            }
            let name =
                tokens.identifier(at).map_or(text, |it| it.to_string().into()).to_lowercase();
            self.reads_insert_id |= name.contains("last_insert_id") || name.ends_with("identity");

            let is_qualified = tokens.kind(at.wrapping_sub(1)) == Some(TokenKind::Dot);
            let is_procedure =
                tokens.is_keyword(at.wrapping_sub(if is_qualified { 3 } else { 1 }), "CALL");
            let is_function = tokens.kind(at + 1) == Some(TokenKind::LeftParen)
                && catalog.has_function_named(&name);
            if is_procedure || is_function {
                self.routines.insert(name);
            }
        }
    }

    /// Whether a write may read or change the state of its session.
    pub fn is_any(&self) -> bool {
        let sets = [&self.user_variables, &self.assigned, &self.routines];
        self.reads_insert_id || sets.iter().any(|it| !it.is_empty())
    }

    /// Whether they use a form of `SET` that changes the session, but names no variable.
    pub fn sets_other_state(&self) -> bool {
        let forms = ["names", "character", "charset", "transaction", "role"];
        forms.iter().any(|it| self.assigned.contains(*it))
    }
}

/// The queries below run in a client's session, so they depend on no character set or SQL mode.
fn literals<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    let hex = |name: &String| String::from_iter(name.bytes().map(|byte| format!("{byte:02x}")));
    Vec::from_iter(names.into_iter().map(|name| format!("_utf8mb4 X'{}'", hex(name)))).join(",")
}

/// The query for the body and the SQL mode of all routines with these names.
pub fn routines_query(names: &[String]) -> String {
    format!(
        "SELECT CAST(routine_definition AS BINARY), CAST(sql_mode AS BINARY) \
         FROM information_schema.routines WHERE routine_name IN ({}) LIMIT {}",
        literals(names),
        u32::MAX
    )
}

/// The query that returns a row if one of these names is a system variable.
pub fn variables_query(names: &BTreeSet<String>) -> String {
    format!("SHOW SESSION VARIABLES WHERE Variable_name IN ({})", literals(names))
}
