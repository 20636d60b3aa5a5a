//! Routines, triggers and events, each with the session settings under which it was created.

use super::{
    schema::{Table, list},
    source::{Source, texts},
};
use shardline_admin::error::OperationError;
use shardline_codec::{Row, SESSION, definition::TableSchema};
use shardline_model::sql::{quote_identifier, quote_qualified, quote_string};
use shardline_router::lexer::{Lexer, SqlMode, TokenKind};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the statements that create all of them.
pub(super) async fn read(
    source: &mut Source,
    tables: &[Table],
) -> Result<Vec<Vec<u8>>, OperationError> {
    let collations = list(source, "schema_name, default_collation_name", "schemata", "1").await?;
    let collations = collations.into_iter().map(|[name, collation]| (name, collation)).collect();
    let mut script = ProgramScript { collations, statements: Vec::new() };

    let columns = "routine_schema, routine_type, routine_name";
    for [database, kind, name] in list(source, columns, "routines", "1, 2, 3").await? {
        script.create(&database, &show(source, &kind, &database, &name).await?);
    }

    let columns = "trigger_schema, event_object_table, trigger_name";
    for [database, table, name] in
        list(source, columns, "triggers", "1, 2, action_order, 3").await?
    {
        let shown = show(source, "TRIGGER", &database, &name).await?;
        let schema =
            tables.iter().find(|it| it.schema.database == database && it.schema.name == table);
        let dropped = schema.map(|it| dropped_columns(&shown, &it.schema)).unwrap_or_default();
        let alter = format!("ALTER TABLE {}", quote_qualified(&database, &table));
        dropped.iter().for_each(|column| script.push(format!("{alter} ADD {column} INT")));
        script.create(&database, &shown);
        dropped.iter().for_each(|column| script.push(format!("{alter} DROP {column}")));
    }

    for [database, name] in list(source, "event_schema, event_name", "events", "1, 2").await? {
        let mut shown = show(source, "EVENT", &database, &name).await?;
        let [_, _, zone] = texts(&shown);
        shown.remove(2);
        // A server drops or disables a new event whose time has passed.
        script.push(format!("SET time_zone = {}, timestamp = 1", quote_string(&zone)));
        script.create(&database, &shown);
        script.push("SET timestamp = DEFAULT".to_owned());
    }
    Ok(script.statements)
}

async fn show(
    source: &mut Source,
    kind: &str,
    database: &str,
    name: &str,
) -> Result<Row, OperationError> {
    let object = format!("{kind} {}", quote_qualified(database, name));
    let shown = source.row(&format!("SHOW CREATE {object}")).await?;
    if !matches!(shown.get(2), Some(Some(_))) {
        return Err(source.failed(format!("the account lacks the privilege to read {object}")));
    }
    Ok(shown)
}

struct ProgramScript {
    /// The current default collation of each database.
    collations: BTreeMap<String, String>,
    statements: Vec<Vec<u8>>,
}

impl ProgramScript {
    fn push(&mut self, sql: String) {
        self.statements.push(sql.into_bytes());
    }

    /// `shown` has the columns of `SHOW CREATE PROCEDURE`.
    fn create(&mut self, database: &str, shown: &Row) {
        let [_, mode, _, charset, collation, then] = texts(shown);
        let now = self.collations.get(database).filter(|now| **now != then).cloned();
        let database = quote_identifier(database);

        self.push(format!("USE {database}"));
        if now.is_some() {
            self.push(format!("ALTER DATABASE {database} COLLATE {}", quote_string(&then)));
        }
        self.push(format!(
            "{}, sql_mode = {}",
            set_names(&charset, &collation),
            quote_string(&mode)
        ));
        self.statements.push(shown[2].as_deref().unwrap_or_default().to_vec());
        self.push(SESSION.to_owned());
        if let Some(now) = now {
            self.push(format!("ALTER DATABASE {database} COLLATE {}", quote_string(&now)));
        }
    }
}

/// Sets the character sets that a stored object records.
pub(super) fn set_names(charset: &str, collation: &str) -> String {
    let (charset, collation) = (quote_string(charset), quote_string(collation));
    format!("SET character_set_client = {charset}, collation_connection = {collation}")
}

/// The quoted columns that a trigger names and its table no longer has. A server keeps such a
/// trigger, but creates it only while they exist.
fn dropped_columns(shown: &Row, table: &TableSchema) -> BTreeSet<String> {
    let [_, mode, sql] = texts(shown);
    let mode = SqlMode::parse(&mode).unwrap_or_default();
    let Ok(tokens) = Lexer::tokenize(sql.as_bytes(), mode) else { return BTreeSet::new() };
    let name = |at: usize| tokens.identifier(at).map(|name| name.to_lowercase());
    let exists = |name: &String| {
        ["row_start", "row_end"].contains(&name.as_str())
            || table.columns.iter().any(|column| column.name.to_lowercase() == *name)
    };
    (0..tokens.len())
        .filter(|at| matches!(name(*at).as_deref(), Some("new" | "old")))
        .filter(|at| tokens.kind(at + 1) == Some(TokenKind::Dot))
        .filter_map(|at| name(at + 2).filter(|name| !exists(name)))
        .map(|name| quote_identifier(&name))
        .collect()
}
