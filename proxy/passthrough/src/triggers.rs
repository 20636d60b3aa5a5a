//! The session state that a source's triggers use. The source fires them on a pooled connection, so
//! the proxy must put that state there first, and take it away afterwards. The source's own
//! definitions count, since the copy gets its triggers last. No I/O.

use shardline_model::{catalog::Catalog, id::TableId, sql::quote_qualified};
use shardline_router::{
    assigned_system_variables, last_value_variable,
    lexer::{Lexer, SqlMode, TokenKind},
    named_tables::NamedTables,
    utf8_literal,
    view::SessionView,
};
use std::collections::{BTreeMap, BTreeSet};

/// The longest name of a user variable.
const VARIABLE_CHARS_MAX: usize = 64;
/// The errors for a sequence that is not locked, is dropped, or has been replaced by a table.
const NO_SEQUENCE: &str = "1100, 1146, 4089, 4091";
/// The forms of `SET` that change the session, but name no variable.
const OTHER_SETTINGS: [&str; 5] = ["names", "character", "charset", "transaction", "role"];

/// What some stored programs may use, as far as their text shows.
#[derive(Debug, Default)]
pub struct ProgramUses {
    /// The user variables, as written.
    user_variables: BTreeSet<String>,
    /// The system variables that they set. A routine's parameters look the same in its body.
    assigned: BTreeSet<String>,
    /// The routines that they call, in lower case, each with whether it was asked for.
    routines: BTreeMap<String, bool>,
    /// The sequences that they advance, with their quoted names.
    sequences: BTreeMap<TableId, String>,
    reads_insert_id: bool,
}

impl ProgramUses {
    /// Adds a program of `database`.
    pub fn add(&mut self, body: &str, database: &str, sql_mode: SqlMode, catalog: &Catalog) {
        // `information_schema` drops the escapes in strings, so any part may be code.
        let is_kept = |it: char| it.is_alphanumeric() || "_$@.,;:=()".contains(it);
        let unquoted = String::from_iter(body.chars().map(|it| if is_kept(it) { it } else { ' ' }));
        let view = SessionView { database: Some(database), sql_mode, allow_explicit_ids: false };
        for text in [body, &unquoted] {
            self.add_words(text.as_bytes(), sql_mode, catalog);
            let named = NamedTables::of(text.as_bytes(), &view).filter(|it| it.changes_sequence);
            for name in named.into_iter().flat_map(|it| it.tables) {
                let table = catalog.table(&name.database, &name.table);
                let sequence = table.filter(|it| it.column("next_not_cached_value").is_some());
                self.sequences
                    .extend(sequence.map(|it| (it.id, quote_qualified(&it.database, &it.name))));
            }
        }
    }

    fn add_words(&mut self, body: &[u8], sql_mode: SqlMode, catalog: &Catalog) {
        let Ok(tokens) = Lexer::tokenize(body, sql_mode) else { return };
        self.assigned.extend(assigned_system_variables(&tokens, 0));
        for at in 0..tokens.len() {
            let text = String::from_utf8_lossy(tokens.text(at));
            if tokens.kind(at) == Some(TokenKind::UserVariable) {
                self.user_variables.extend(is_valid_variable(&text).then(|| text.into_owned()));
                continue;
            }
            let name = tokens.identifier(at).as_deref().unwrap_or(&text).to_lowercase();
            self.reads_insert_id |= name.contains("last_insert_id") || name.ends_with("@identity");

            let is_qualified = tokens.kind(at.wrapping_sub(1)) == Some(TokenKind::Dot);
            let is_procedure =
                tokens.is_keyword(at.wrapping_sub(if is_qualified { 3 } else { 1 }), "CALL");
            let is_function = tokens.kind(at + 1) == Some(TokenKind::LeftParen)
                && catalog.has_function_named(&name);
            if is_procedure || is_function {
                self.routines.entry(name).or_default();
            }
        }
    }

    /// Returns the query for the called routines that are not added yet, like [`triggers_query`].
    pub fn next_routines_query(&mut self) -> Option<String> {
        let unread = self.routines.iter_mut().filter(|(_, is_read)| !**is_read);
        let names = literals(unread.map(|(name, is_read)| {
            *is_read = true;
            name
        }))?;
        Some(format!(
            "SELECT routine_definition, routine_schema, sql_mode FROM information_schema.routines \
             WHERE routine_name IN ({names})"
        ))
    }

    /// Returns the query that has a row if they set a system variable; `None` if they cannot.
    pub fn variables_query(&self) -> Option<String> {
        Some(format!(
            "SHOW SESSION VARIABLES WHERE Variable_name IN ({})",
            literals(&self.assigned)?
        ))
    }

    /// `sets_variable` is the result of [`Self::variables_query`].
    pub fn into_effects(self, sets_variable: bool) -> TriggerEffects {
        let last_values = self.sequences.keys().map(|id| last_value_variable(*id));
        let variables = Vec::from_iter(self.user_variables.into_iter().chain(last_values));
        TriggerEffects {
            user_variables: variables.join(","),
            changes_settings: sets_variable
                || OTHER_SETTINGS.iter().any(|it| self.assigned.contains(*it)),
            sequences: self.sequences,
            reads_insert_id: self.reads_insert_id,
        }
    }
}

/// Whether a server can have this user variable. A string or a comment may look like any other.
fn is_valid_variable(written: &str) -> bool {
    let name = written.trim_start_matches('@').trim_matches(['`', '\'', '"']);
    (1..=VARIABLE_CHARS_MAX).contains(&name.chars().count())
        && !name.ends_with(' ')
        && name.chars().all(|it| it.len_utf8() < 4 && !it.is_control() && !"`'\"\\".contains(it))
}

/// What a write to a source may do with its connection's state.
#[derive(Debug)]
pub struct TriggerEffects {
    /// The user variables to read back, separated by commas.
    pub user_variables: String,
    /// Whether it may set a system variable.
    pub changes_settings: bool,
    sequences: BTreeMap<TableId, String>,
    reads_insert_id: bool,
}

impl TriggerEffects {
    /// Whether a write needs nothing before or after it.
    pub fn are_none(&self) -> bool {
        self.user_variables.is_empty() && !self.changes_settings && !self.reads_insert_id
    }

    /// The statements before a write of a session with this `LAST_INSERT_ID()`.
    pub fn before_write(&self, insert_id: u64) -> impl Iterator<Item = String> {
        let set_id = self.reads_insert_id.then(|| format!("DO LAST_INSERT_ID({insert_id})"));
        set_id
            .into_iter()
            .chain(self.for_each_sequence(|_, before, last| format!("{before} = {last}")))
    }

    /// The statement after a write that gives the session the values that its triggers have taken.
    pub fn after_write(&self) -> Option<String> {
        self.for_each_sequence(|own, before, last| {
            format!("{own} = IF({last} <=> {before}, {own}, {last}), {before} = NULL")
        })
    }

    /// `assign` gets the variables for the session's and the connection's last value, and the call.
    /// The block ignores a sequence that is dropped, or that `LOCK TABLES` omits.
    fn for_each_sequence(&self, assign: impl Fn(&str, &str, &str) -> String) -> Option<String> {
        let statements = String::from_iter(self.sequences.iter().map(|(id, name)| {
            let before = format!("@`_shardline_earlier_{id}`");
            let last = format!("LASTVAL({name})");
            format!("SET {}; ", assign(&last_value_variable(*id), &before, &last))
        }));
        (!statements.is_empty()).then(|| {
            format!(
                "BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR {NO_SEQUENCE} BEGIN END; {statements}END"
            )
        })
    }
}

/// The query for the body, database and SQL mode of each trigger of these databases.
pub fn triggers_query(databases: &[String]) -> String {
    let of = |database: &String| {
        let name = literals([database])?;
        Some(format!(
            "SELECT action_statement, trigger_schema, sql_mode FROM information_schema.triggers \
             WHERE event_object_schema = {name}"
        ))
    };
    Vec::from_iter(databases.iter().filter_map(of)).join(" UNION ALL ")
}

/// Literals for any SQL mode; `None` if there are none. No name has a character above U+FFFF.
fn literals<'n>(names: impl IntoIterator<Item = &'n String>) -> Option<String> {
    let names = names.into_iter().filter(|name| name.chars().all(|it| it.len_utf8() < 4));
    let literals = Vec::from_iter(names.map(utf8_literal));
    (!literals.is_empty()).then(|| literals.join(","))
}
