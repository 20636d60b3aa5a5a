//! The statements that create views and stored programs, each under its original settings.

use super::{
    schema::{Table, list},
    source::Source,
    views,
};
use crate::logical::{manifest::DefinitionEntry, objects};
use shardline_admin::error::OperationError;
use shardline_codec::{
    SESSION,
    definition::TableSchema,
    object::{Creation, Destination, KINDS, PACKAGE_KINDS},
};
use shardline_model::{catalog::Catalog, sql::quote_identifier};
use shardline_router::lexer::{Lexer, SqlMode, TokenKind};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the statements that create all of them.
pub(super) async fn read(
    source: &mut Source,
    tables: &[Table],
    catalog: &Catalog,
) -> Result<Vec<Vec<u8>>, OperationError> {
    let collations = list(source, "schema_name, default_collation_name", "schemata", "1").await?;
    let collations: BTreeMap<_, _> = collations.into_iter().map(Into::into).collect();
    let databases: Vec<String> = collations.keys().cloned().collect();
    let kinds = [&PACKAGE_KINDS[..], &KINDS].concat();
    let all = objects::read_verbatim(
        &mut source.session().await?,
        catalog,
        &kinds,
        &databases,
        |_, _, _| true,
    )
    .await?;
    let triggers =
        list(source, "trigger_schema, trigger_name, event_object_table", "triggers", "1").await?;
    let table_of = |trigger: &DefinitionEntry| {
        let [database, _, table] =
            triggers.iter().find(|it| it[0] == trigger.database && it[1] == trigger.name)?;
        tables.iter().map(|it| &it.schema).find(|it| it.database == *database && it.name == *table)
    };

    let mut script = ProgramScript { collations, statements: Vec::new() };
    let (views, programs): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.kind == "VIEW");
    for program in &programs {
        match (program.kind.as_str(), table_of(program)) {
            ("TRIGGER", Some(table)) => script.create_trigger(program, table),
            ("EVENT", _) => {
                // A server drops or disables a new event whose time has passed.
                script.push("SET timestamp = 1".to_owned());
                script.create(&disabled(program));
                script.push("SET timestamp = DEFAULT".to_owned());
            }
            _ => script.create(program),
        }
    }
    for view in views::in_dependency_order(views) {
        if views::is_valid(source, &view).await? {
            script.create(&view);
        } else {
            views::placeholder(catalog, &view).into_iter().for_each(|sql| script.push(sql));
        }
    }
    Ok(script.statements)
}

/// A copy must not run a server's own events. Replication disables them too.
fn disabled(event: &DefinitionEntry) -> DefinitionEntry {
    let mut event = event.clone();
    event.disable("DISABLE ON SLAVE");
    event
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

    fn create_trigger(&mut self, trigger: &DefinitionEntry, table: &TableSchema) {
        let dropped = dropped_columns(trigger, table);
        let alter = format!("ALTER TABLE {}", table.qualified());
        let kept = table.kept_defaults();
        dropped.iter().for_each(|column| self.push(format!("{alter} ADD {column} INT{kept}")));
        self.create(trigger);
        dropped.iter().for_each(|column| self.push(format!("{alter} DROP {column}{kept}")));
    }

    fn create(&mut self, object: &DefinitionEntry) {
        let Creation { before, create, after } = object.creation(Destination {
            collation: self.collations.get(&object.database).map_or("", String::as_str),
            may_be_mariadb_proxy: false,
            settings: SESSION,
        });
        before.into_iter().for_each(|sql| self.push(sql));
        self.statements.push(create);
        after.into_iter().for_each(|sql| self.push(sql));
    }
}

/// The quoted columns that a trigger names and its table no longer has. A server keeps such a
/// trigger, but creates it only while they exist.
fn dropped_columns(trigger: &DefinitionEntry, table: &TableSchema) -> BTreeSet<String> {
    let mode = trigger
        .settings
        .as_ref()
        .and_then(|it| SqlMode::parse(&it.sql_mode).ok())
        .unwrap_or_default();
    let Ok(tokens) = Lexer::tokenize(trigger.create.as_bytes(), mode) else {
        return BTreeSet::new();
    };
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
