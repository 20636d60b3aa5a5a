//! Views, in the order of their dependencies. No server would create a view that names a dropped
//! table, column or function, so a dump has a placeholder for it, and later binlog events apply.

use super::{
    programs::set_names,
    schema::list,
    source::{Source, texts},
};
use shardline_admin::{error::OperationError, server::Server};
use shardline_codec::SESSION;
use shardline_model::{
    catalog::Catalog,
    sql::{quote_identifier, quote_qualified},
};
use shardline_mysql::connection::Error;

/// The table in `_shardline` that the placeholders select from. Dropping it makes them invalid.
const MARKER: &str = "invalid_view_placeholder";
/// Errors that say nothing about a view: a lock wait timeout, a deadlock, and a kill.
const TRANSIENT: [u16; 3] = [1205, 1213, 1317];

/// Returns the statements that create all views.
pub(super) async fn read(
    source: &mut Source,
    catalog: &Catalog,
) -> Result<Vec<Vec<u8>>, OperationError> {
    let views = list(source, "table_schema, table_name, view_definition", "views", "1, 2").await?;
    let mut statements = Vec::new();
    for [database, name, _] in in_dependency_order(views) {
        let view = quote_qualified(&database, &name);
        match source.connection.one(&format!("SHOW FIELDS FROM {view}")).await {
            Ok(_) => {}
            Err(Error::Refused(error)) if !TRANSIENT.contains(&error.code) => {
                tracing::warn!(view, %error, "dumping a placeholder for an invalid view");
                statements.extend(placeholder(catalog, &database, &name).map(String::into_bytes));
                continue;
            }
            Err(error) => return Err(source.failed(error)),
        }
        let shown = source.row(&format!("SHOW CREATE VIEW {view}")).await?;
        let [_, _, charset, collation] = texts(&shown);
        statements.push(format!("USE {}", quote_identifier(&database)).into_bytes());
        statements.push(set_names(&charset, &collation).into_bytes());
        statements.extend(shown.get(1).cloned().flatten().map(Vec::from));
        statements.push(SESSION.into());
    }
    Ok(statements)
}

/// Sorts views, each given as its database, name and query, after those that they read.
fn in_dependency_order(mut waiting: Vec<[String; 3]>) -> Vec<[String; 3]> {
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let names: Vec<_> =
            waiting.iter().map(|view| quote_qualified(&view[0], &view[1])).collect();
        let is_ready = |[database, name, query]: &[String; 3]| {
            let own = quote_qualified(database, name);
            !names.iter().any(|other| *other != own && query.contains(other))
        };
        let mut ready: Vec<_>;
        (ready, waiting) = waiting.into_iter().partition(is_ready);
        // Views in a cycle are invalid, and their placeholders depend on nothing.
        ordered.append(if ready.is_empty() { &mut waiting } else { &mut ready });
    }
    ordered
}

fn placeholder(catalog: &Catalog, database: &str, name: &str) -> [String; 3] {
    let columns = catalog.table(database, name).map_or("NULL".to_owned(), |view| {
        let names = view.columns.iter().map(|it| quote_identifier(&it.name));
        names.map(|name| format!("NULL AS {name}")).collect::<Vec<_>>().join(", ")
    });
    let view = quote_qualified(database, name);
    [
        "CREATE DATABASE IF NOT EXISTS _shardline".to_owned(),
        format!("CREATE TABLE IF NOT EXISTS _shardline.{MARKER} (id INT PRIMARY KEY)"),
        format!(
            "CREATE SQL SECURITY INVOKER VIEW {view} AS SELECT {columns} FROM _shardline.{MARKER}"
        ),
    ]
}

/// Gives each placeholder the catalog's definition if that is valid by now, and makes the others
/// invalid. The session's writes are no longer logged afterwards.
///
/// # Errors
/// The server does not respond.
pub async fn resolve_placeholders(
    server: &mut Server,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    let list = format!(
        "SELECT table_schema, table_name FROM information_schema.views \
         WHERE view_definition LIKE '%`_shardline`.`{MARKER}`%'"
    );
    server.run("SET SESSION sql_log_bin = 0").await?;
    for row in server.texts(&list).await? {
        let [database, name] = &row[..] else { continue };
        let Some(select) = catalog.table(database, name).and_then(|it| it.view.as_ref()) else {
            continue;
        };
        let view = quote_qualified(database, name);
        server.run(&format!("USE {}", quote_identifier(database))).await?;
        let create = format!("CREATE OR REPLACE SQL SECURITY INVOKER VIEW {view} AS {select}");
        if let Err(error) = server.run(&create).await {
            tracing::warn!(view, %select, %error, "the view is invalid; drop or replace it");
        }
    }
    server.run(&format!("DROP TABLE IF EXISTS _shardline.{MARKER}")).await
}
