//! Parses CREATE and DROP TRIGGER, and analyzes trigger bodies. Every shard has every trigger. Data
//! moves and compensation must not fire them, nor must a write whose triggers the proxy fires, so
//! the body on the servers is wrapped in a condition.

use super::{end, routine};
use crate::{
    bind::is_system_schema,
    call_dependencies::{self, CallDependencies},
    lexer::SqlMode,
};
use crate::{
    cursor::Cursor,
    lexer::{Lexer, TokenKind, Tokens},
    parse::Pieces,
    plan::{Refusal, TriggerStatement},
    planner::functions,
};
use shardline_model::{
    catalog::{Catalog, Table},
    details::{RowEvent, TriggerOrder},
};
use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

/// Maximum number of tokens between CREATE and TRIGGER.
const HEAD_TOKENS_MAX: usize = 12;
/// Wraps a body on the servers. Client statements run under accounts named `shardline-N`.
pub const BEFORE: &str =
    "BEGIN /*shardline:*/ IF USER() LIKE 'shardline-%' AND @_shardline_96024_70213 IS NULL THEN ";
/// The prefix before cluster version 4. The catalog does not have such triggers.
const BEFORE_UNRECORDED: &str = "BEGIN /*shardline:*/ IF USER() LIKE 'shardline-%' THEN ";
const BEHIND: &str = "; END IF; /*:shardline*/ END";

/// The prefixes and the suffix that wrap a trigger body on the servers.
pub const AROUND: [&str; 3] = [BEFORE, BEFORE_UNRECORDED, BEHIND];

/// Wraps a body so that it runs only for client statements.
pub fn wrap_body(body: &str, is_recorded: bool) -> String {
    format!("{}{body}{BEHIND}", if is_recorded { BEFORE } else { BEFORE_UNRECORDED })
}

/// Removes the wrapper that [`wrap_body`] adds from a server's trigger text.
pub fn unwrap_body(text: &str) -> Cow<'_, str> {
    match text.split_once(BEFORE).or_else(|| text.split_once(BEFORE_UNRECORDED)) {
        Some((head, body)) if body.ends_with(BEHIND) => {
            Cow::Owned(format!("{head}{}", &body[..body.len() - BEHIND.len()]))
        }
        _ => Cow::Borrowed(text),
    }
}

/// What a trigger body does.
#[derive(Debug, Default)]
pub struct BodyTraits {
    /// The `NEW` columns that it may assign.
    pub assigned: Vec<String>,
    /// Whether its result may differ between servers.
    pub is_volatile: bool,
    /// Whether it uses what only the proxy has, such as session state, procedures or views.
    pub needs_proxy: bool,
    /// Whether it may change or lock rows of `tables`.
    pub writes: bool,
    /// Whether it may update or delete them.
    pub replaces_rows: bool,
    /// The tables that it uses, also through functions.
    pub tables: Vec<Arc<Table>>,
    /// The variables that it names, also through functions.
    pub variables: BTreeSet<String>,
    /// Whether it may call a procedure, whose tables and variables the catalog does not have.
    pub may_call_procedure: bool,
}

impl BodyTraits {
    /// Analyzes the body of a trigger in `database`.
    pub fn of(body: &str, mode: SqlMode, database: &str, catalog: &Catalog) -> Self {
        let Ok(tokens) = Lexer::tokenize(body.as_bytes(), mode) else {
            return Self { needs_proxy: true, ..Self::default() };
        };
        let pieces = Pieces::from_tokens(&tokens);
        let called = CallDependencies::of(&pieces, catalog, Some(database)).unwrap_or_default();
        let named = call_dependencies::uses(&pieces, database).tables;
        let tables = named.iter().filter_map(|(database, name)| catalog.table(database, name));
        let tables: Vec<_> = tables.chain(&called.tables).cloned().collect();
        let effects = routine::SideEffects::of(&tokens, 0);
        Self {
            assigned: assigned(&tokens),
            is_volatile: called.uses.is_volatile || functions::volatile(&pieces).is_some(),
            needs_proxy: effects.needs_proxy
                || called.uses.needs_proxy
                || !(effects.variables.is_empty() && called.uses.variables.is_empty())
                || called.locks_names
                || !(called.sequences.is_empty() && called.views.is_empty())
                || named.iter().any(|(database, _)| is_system_schema(database))
                || tables.iter().any(|table| table.is_view()),
            writes: effects.writes || called.uses.writes,
            replaces_rows: called.uses.writes
                || (0..pieces.len()).any(|at| {
                    pieces.is_any_word(at, &["UPDATE", "DELETE"])
                        || (pieces.is_word(at, "REPLACE")
                            && !pieces.is(at + 1, TokenKind::LeftParen))
                }),
            tables,
            variables: &effects.variables | &called.uses.variables,
            may_call_procedure: called.uses.needs_proxy
                || (0..pieces.len()).any(|at| pieces.is_word(at, "CALL")),
        }
    }

    /// Whether it uses nothing but its own row.
    pub fn is_row_only(&self) -> bool {
        !self.needs_proxy && !self.writes && self.tables.is_empty()
    }
}

/// Finds the keyword TRIGGER in a CREATE or DROP TRIGGER.
fn find_trigger_keyword(tokens: &Tokens<'_>) -> Option<usize> {
    let starts = tokens.is_keyword(0, "CREATE") || tokens.is_keyword(0, "DROP");
    let others = ["TABLE", "VIEW", "PROCEDURE", "FUNCTION", "EVENT", "INDEX", "DATABASE", "USER"];
    let is_any = |index: usize| others.iter().any(|word| tokens.is_keyword(index, word));
    let mut head = (1..tokens.len().min(HEAD_TOKENS_MAX)).filter(|_| starts);
    let found = head.find(|index| tokens.is_keyword(*index, "TRIGGER") || is_any(*index))?;
    (!is_any(found)).then_some(found)
}

/// Whether the statement creates or drops a trigger.
pub(crate) fn is(tokens: &Tokens<'_>) -> bool {
    find_trigger_keyword(tokens).is_some()
}

pub(super) fn recognise(
    tokens: &Tokens<'_>,
    database: Option<&str>,
) -> Result<TriggerStatement, Refusal> {
    let at = find_trigger_keyword(tokens).unwrap_or(1);
    let mut cursor = Cursor { tokens, index: at + 1 };
    if tokens.is_keyword(0, "DROP") {
        let if_exists = cursor.accept("IF EXISTS");
        let name = cursor.table(database)?;
        end(&cursor)?;
        return Ok(TriggerStatement::Drop { name, if_exists });
    }
    let or_replace = (1..at).any(|index| tokens.is_keyword(index, "REPLACE"));
    let if_not_exists = cursor.accept("IF NOT EXISTS");
    let name = cursor.table(database)?;
    let event = cursor.index;
    let is_before = cursor.is("BEFORE");
    if !cursor.accept_any(&["BEFORE", "AFTER"]) {
        return Err(cursor.unexpected("BEFORE or AFTER"));
    }
    let events =
        [("INSERT", RowEvent::Insert), ("UPDATE", RowEvent::Update), ("DELETE", RowEvent::Delete)];
    let Some((_, fires_on)) = events.into_iter().find(|(word, _)| cursor.accept(word)) else {
        return Err(cursor.unexpected("INSERT, UPDATE or DELETE"));
    };
    if !cursor.accept("ON") {
        return Err(cursor.unexpected("ON"));
    }
    let table = cursor.table(Some(&name.database))?;
    if !cursor.accept("FOR EACH ROW") {
        return Err(cursor.unexpected("FOR EACH ROW"));
    }
    let (follows, mut order) = (cursor.is("FOLLOWS"), None);
    if cursor.accept_any(&["FOLLOWS", "PRECEDES"]) {
        let other = cursor.name_or_string().ok_or_else(|| cursor.unexpected("a trigger name"))?;
        order = Some(if follows {
            TriggerOrder::Follows(other)
        } else {
            TriggerOrder::Precedes(other)
        });
    }
    let text = |bytes: &[u8]| {
        String::from_utf8(bytes.to_vec()).map_err(|_| {
            Refusal::not_supported(
                "the trigger definition is not valid UTF-8",
                "run SET NAMES utf8mb4 first",
            )
        })
    };
    let event = text(cursor.source(event))?;
    let body =
        tokens.body_range(cursor.index).ok_or_else(|| cursor.unexpected("a trigger body"))?;
    let body = text(&tokens.sql[body])?;
    // A dump taken directly from a shard contains the wrapped body.
    let body = unwrap_body(&body).into_owned();
    let inner = Lexer::tokenize(body.as_bytes(), tokens.mode)?;
    let (assigned, timing) = (assigned(&inner), (is_before, fires_on));
    Ok(TriggerStatement::Create {
        name,
        table,
        if_not_exists,
        or_replace,
        event,
        timing,
        order,
        assigned,
        body,
    })
}

/// Returns the `NEW` columns that a body assigns.
fn assigned(tokens: &Tokens<'_>) -> Vec<String> {
    let is_new = |index: usize| {
        tokens.identifier(index).is_some_and(|it| it.eq_ignore_ascii_case("NEW"))
            && tokens.kind(index + 1) == Some(TokenKind::Dot)
    };
    let begins = |index: usize| {
        index.checked_sub(1).is_some_and(|before| {
            (tokens.kind(before) == Some(TokenKind::Comma)
                && matches!(tokens.kind(index + 3), Some(TokenKind::Equal | TokenKind::Assign)))
                || tokens.is_any_keyword(before, &["SET", "INTO"])
        })
    };
    let columns = (0..tokens.len()).filter(|index| is_new(*index) && begins(*index));
    columns.filter_map(|index| Some(tokens.identifier(index + 2)?.into_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::SqlMode;

    fn read(sql: &str) -> Result<TriggerStatement, Refusal> {
        let tokens = Lexer::tokenize(sql.as_bytes(), SqlMode::default()).unwrap();
        assert!(is(&tokens), "{sql}");
        recognise(&tokens, Some("d"))
    }

    #[test]
    fn triggers_of_rows_alone_are_made() {
        let sql = "CREATE DEFINER=`a`@`b` TRIGGER x BEFORE UPDATE ON t FOR EACH ROW FOLLOWS y \
                   BEGIN IF NEW.v < OLD.v THEN SET NEW.v = OLD.v, NEW.`at` = NOW(); END IF; END";
        let Ok(TriggerStatement::Create { table, event, assigned, body, .. }) = read(sql) else {
            panic!("{sql}")
        };
        assert_eq!((table.database.as_str(), table.table.as_str()), ("d", "t"));
        assert_eq!(event, "BEFORE UPDATE ON t FOR EACH ROW FOLLOWS y");
        assert_eq!(assigned, ["v", "at"]);
        assert!(body.starts_with("BEGIN IF") && body.ends_with("END IF; END"));
        let again = sql.replace(&body, &wrap_body(&body, true));
        assert_eq!(read(&again), read(sql), "a server's own text is taken back");
        assert_eq!(unwrap_body(&again), sql);
    }

    #[test]
    fn a_body_is_analyzed_for_tables_and_session_state() {
        let catalog = crate::planner::tests::catalog::catalog(3);
        let table = catalog.tables().find(|table| !table.is_view()).unwrap();
        let of = |body: &str| {
            let body = body.replace("TABLE", &table.name);
            BodyTraits::of(&body, SqlMode::default(), &table.database, &catalog)
        };
        for body in [
            "INSERT INTO TABLE VALUES (NEW.id) ON DUPLICATE KEY UPDATE n = n + 1",
            "REPLACE LOW_PRIORITY TABLE (a) VALUES (REPLACE('a', 'b', 'c'))",
            "IF NEW.v THEN UPDATE IGNORE TABLE SET a = 1; END IF",
            "BEGIN DO 1; DELETE FROM TABLE; END",
            "DELETE FROM x USING TABLE AS x",
        ] {
            assert!(of(body).writes && of(body).tables == [table.clone()], "{body}");
        }
        assert!(!of("SET NEW.v = (SELECT MAX(v) FROM TABLE)").writes);
        assert!(of("SET @last = NEW.id").needs_proxy && of("SET NEW.who = USER()").needs_proxy);
        assert!(of("SET NEW.v = 1").is_row_only());
        assert!(read("DROP TRIGGER IF EXISTS e.x").is_ok());
    }
}
