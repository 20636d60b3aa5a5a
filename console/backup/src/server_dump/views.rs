//! Views, in the order of their dependencies. No server would create a view that names a dropped
//! table, column or function, so a dump has a placeholder for it, and later binlog events apply.

use super::source::Source;
use crate::logical::{manifest::DefinitionEntry, objects, session::Session};
use data_encoding::HEXLOWER;
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    server_errors::is_transient,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use shardline_mysql::{account::Account, connection::Error};
use std::collections::BTreeSet;

/// The table in `_shardline` that the placeholders select from. Dropping it makes them invalid.
/// Its rows are the views' definitions; it is empty in dumps from `mariadb-dump`.
const MARKER: &str = "invalid_view_placeholder";

pub(super) async fn is_valid(
    source: &mut Source,
    view: &DefinitionEntry,
) -> Result<bool, OperationError> {
    let name = quote_qualified(&view.database, &view.name);
    match source.connection.one(&format!("SHOW FIELDS FROM {name}")).await {
        Ok(_) => Ok(true),
        Err(Error::Refused(error)) if !is_transient(error.code) => Ok(false),
        Err(error) => Err(source.failed(error)),
    }
}

/// Sorts views after those that they read.
pub(super) fn in_dependency_order(mut waiting: Vec<DefinitionEntry>) -> Vec<DefinitionEntry> {
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let labels: BTreeSet<_> = waiting.iter().map(DefinitionEntry::label).collect();
        let is_ready = |view: &DefinitionEntry| {
            crate::logical::objects::dependencies(view).iter().all(|it| !labels.contains(it))
        };
        let mut ready: Vec<_>;
        (ready, waiting) = waiting.into_iter().partition(is_ready);
        // Views in a cycle are invalid, and their placeholders depend on nothing.
        ordered.append(if ready.is_empty() { &mut waiting } else { &mut ready });
    }
    ordered
}

/// The statements that create a placeholder with the view's columns, and store its definition.
pub(super) fn placeholder(catalog: &Catalog, view: &DefinitionEntry) -> [String; 4] {
    let columns = catalog.table(&view.database, &view.name).map_or("NULL".to_owned(), |view| {
        let names = view.columns.iter().map(|it| quote_identifier(&it.name));
        names.map(|name| format!("NULL AS {name}")).collect::<Vec<_>>().join(", ")
    });
    let name = quote_qualified(&view.database, &view.name);
    let definition = quote_string(&serde_json::json!(view).to_string());
    [
        "CREATE DATABASE IF NOT EXISTS _shardline".to_owned(),
        format!("CREATE TABLE IF NOT EXISTS _shardline.{MARKER} (definition LONGBLOB)"),
        format!("INSERT INTO _shardline.{MARKER} VALUES ({definition})"),
        format!(
            "CREATE SQL SECURITY INVOKER VIEW {name} AS SELECT {columns} FROM _shardline.{MARKER} \
             WHERE definition = {}",
            tag(view)
        ),
    ]
}

/// The string by which a placeholder refers to its definition. A replay may give it another view's name.
fn tag(view: &DefinitionEntry) -> String {
    format!("'{}'", HEXLOWER.encode(quote_qualified(&view.database, &view.name).as_bytes()))
}

/// Replaces each remaining placeholder by its view, without logging that.
///
/// # Errors
/// The server does not respond.
pub async fn resolve_placeholders(
    address: &ServerAddress,
    account: &Account,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    let mut server = Session::on_server(address, account).await?;
    server.run("SET SESSION sql_log_bin = 0").await?;
    let list = format!(
        "SELECT table_schema, table_name, view_definition FROM information_schema.views \
         WHERE view_definition LIKE '%`_shardline`.`{MARKER}`%'"
    );
    let placeholders = server.texts(&list).await?;
    // The table is missing if the dump had no invalid view.
    let stored =
        server.texts(&format!("SELECT * FROM _shardline.{MARKER}")).await.unwrap_or_default();
    let stored: Vec<DefinitionEntry> =
        stored.concat().iter().filter_map(|it| serde_json::from_str(it).ok()).collect();

    let mut views = Vec::new();
    for row in placeholders {
        let [database, name, text] = &row[..] else { continue };
        let own =
            stored.iter().find(|it| text.contains(&tag(it))).and_then(|it| it.view_named(name));
        let view = own.or_else(|| from_catalog(catalog, database, name));
        if view.is_none() {
            tracing::warn!(
                database,
                view = name,
                "the view's definition is unknown; drop or replace it"
            );
        }
        views.extend(view);
    }
    for view in &mut views {
        view.edit(|create| create.replacen("CREATE", "CREATE OR REPLACE", 1));
    }
    let databases = server.texts("SHOW DATABASES").await?.concat();
    for (view, error) in objects::create(&mut server, &views, &databases).await? {
        tracing::warn!(view, %error, "the view is invalid; drop or replace it");
    }
    server.run(&format!("DROP TABLE IF EXISTS _shardline.{MARKER}")).await
}

/// The definition of a view whose placeholder has no [`tag`], as in the dumps of earlier releases.
fn from_catalog(catalog: &Catalog, database: &str, name: &str) -> Option<DefinitionEntry> {
    let select = catalog.table(database, name)?.view.as_ref()?;
    Some(DefinitionEntry {
        kind: "VIEW".to_owned(),
        database: database.to_owned(),
        name: name.to_owned(),
        create: format!(
            "CREATE SQL SECURITY INVOKER VIEW {} AS {select}",
            quote_qualified(database, name)
        ),
        ..DefinitionEntry::default()
    })
}
