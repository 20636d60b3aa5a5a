//! Views that name a dropped table, column or function. The dump tools fail on them, and no server
//! would create them. A dump has a placeholder for each, so that later binlog events apply.

use shardline_admin::{error::OperationError, server::Server};
use shardline_model::{
    catalog::Catalog,
    sql::{quote_identifier, quote_qualified, quote_string},
};

/// The table in `_shardline` that the placeholders select from. Dropping it makes them invalid.
const MARKER: &str = "invalid_view_placeholder";

/// The invalid views of a server, each as its database, name and placeholder's select list.
#[derive(Debug, Default)]
pub struct InvalidViews(Vec<[String; 3]>);

impl InvalidViews {
    /// Finds the invalid views in `databases`.
    ///
    /// # Errors
    /// The server does not respond.
    pub async fn find(
        server: &mut Server,
        databases: &[String],
        catalog: &Catalog,
    ) -> Result<Self, OperationError> {
        let mut found = Vec::new();
        for database in databases {
            let list = format!(
                "SELECT table_name FROM information_schema.views WHERE table_schema = {}",
                quote_string(database)
            );
            for name in server.texts(&list).await?.into_iter().flatten() {
                let view = quote_qualified(database, &name);
                let Err(error) = server.run(&format!("SHOW FIELDS FROM {view}")).await else {
                    continue;
                };
                server.run("DO 0").await?;
                tracing::warn!(view, %error, "dumping a placeholder for an invalid view");
                let columns = catalog.table(database, &name).map_or("NULL".to_owned(), |view| {
                    let names = view.columns.iter().map(|it| quote_identifier(&it.name));
                    names.map(|name| format!("NULL AS {name}")).collect::<Vec<_>>().join(", ")
                });
                found.push([database.clone(), name, columns]);
            }
        }
        Ok(Self(found))
    }

    /// The dump tool's options that omit the views.
    pub fn options(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|[database, name, _]| format!("--ignore-table={database}.{name}"))
    }

    /// The statements to append to the dump.
    pub fn placeholders(&self) -> String {
        let create = |[database, name, columns]: &[String; 3]| {
            format!(
                "SET NAMES utf8mb4;\nCREATE DATABASE IF NOT EXISTS _shardline;\n\
                 CREATE TABLE IF NOT EXISTS _shardline.{MARKER} (id INT PRIMARY KEY);\n\
                 CREATE SQL SECURITY INVOKER VIEW {} AS SELECT {columns} FROM _shardline.{MARKER};\n",
                quote_qualified(database, name)
            )
        };
        self.0.iter().map(create).collect()
    }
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
