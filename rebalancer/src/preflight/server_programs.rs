//! Finds what a server runs without a proxy: its own triggers and events, and defaults that use a
//! sequence. After a move they would use the wrong shard's rows.

use super::{Finding, full};
use crate::{
    error::{MoveError, Side},
    session::Session,
    spec::TableSpec,
};
use shardline_binlog::undo::definition::CLIENT_ONLY_TRIGGER_PREFIX;
use shardline_mysql::connection::text;
use shardline_syntax::ddl::{AttributeKind, ShownTable};

const EVENTS: &str = "SELECT event_schema, event_name, event_definition \
     FROM information_schema.events WHERE status = 'ENABLED'";
const ROUTINES_AND_VIEWS: &str = "SELECT routine_schema, routine_name, routine_definition \
     FROM information_schema.routines WHERE routine_schema <> 'sys'; \
     SELECT table_schema, table_name, view_definition FROM information_schema.views WHERE table_schema <> 'sys'";

/// A stored program or a view.
struct Program {
    database: String,
    name: String,
    /// In lower case.
    body: String,
}

impl Program {
    /// Whether it may use an object. Names in strings count, because a program may prepare them.
    fn mentions(&self, database: &str, name: &str) -> bool {
        let is_letter = |it: char| it.is_alphanumeric() || it == '_';
        let has = |name: &str| {
            self.body.match_indices(&name.to_lowercase().replace('`', "``")).any(|(at, name)| {
                let (before, after) = (&self.body[..at], &self.body[at + name.len()..]);
                !before.ends_with(is_letter) && !after.starts_with(is_letter)
            })
        };
        has(name) && (self.database == database || has(database))
    }
}

/// Reports each table that one of the server's own triggers or events may use.
pub(super) async fn check(
    source: &mut Session,
    tables: &[TableSpec],
) -> Result<Vec<Finding>, MoveError> {
    let own = format!(
        "{EVENTS}; SELECT trigger_schema, trigger_name, action_statement FROM information_schema.triggers \
         WHERE trigger_schema <> 'sys' AND action_statement NOT LIKE '{CLIENT_ONLY_TRIGGER_PREFIX}%'"
    );
    let own = read(source, &own).await?;
    let callable =
        if own.is_empty() { Vec::new() } else { read(source, ROUTINES_AND_VIEWS).await? };
    let mut findings = Vec::new();
    for root in &own {
        let (mut pending, mut unused) = (vec![root], Vec::from_iter(&callable));
        let mut tables = Vec::from_iter(tables);
        while let Some(program) = pending.pop() {
            pending.extend(unused.extract_if(.., |it| program.mentions(&it.database, &it.name)));
            for table in tables.extract_if(.., |it| program.mentions(&it.database, &it.table)) {
                findings.push(Finding::blocking(
                    "triggers",
                    full(table, Side::Source),
                    format!(
                        "the server's own trigger or event {}.{} may use the table, and would not follow its rows",
                        root.database, root.name
                    ),
                    "drop it on the server, and create it through a proxy",
                ));
            }
        }
    }
    Ok(findings)
}

/// Reports a default that uses a sequence, whose copy on the target would repeat its values.
pub(super) fn check_defaults(create: &str, table: &TableSpec) -> Option<Finding> {
    let shown = ShownTable::parse(create);
    let column = shown.columns().find(|column| {
        column.attributes.iter().any(|it| {
            matches!(&it.kind, AttributeKind::DefaultExpression(words) if words.iter().any(|it| it == "NEXTVAL"))
        })
    })?;
    let problem = format!("the default of column {} uses a sequence of this server", column.name);
    Some(Finding::blocking(
        "definition",
        full(table, Side::Source),
        problem,
        "drop the default, or use AUTO_INCREMENT",
    ))
}

async fn read(source: &mut Session, sql: &str) -> Result<Vec<Program>, MoveError> {
    let results = source.run("listing stored programs", sql.as_bytes()).await?;
    let rows = results.into_iter().flat_map(|it| it.rows).map(|row| {
        let [database, name, body] = [0, 1, 2].map(|at| text(&row, at).unwrap_or_default());
        Program { database, name, body: body.to_lowercase() }
    });
    Ok(rows.collect())
}
