//! A server cannot print some invalid views, such as one whose index hint or partition was dropped. They
//! must not stop a backup, so their text comes from the catalog. `information_schema` would alter its strings.

use crate::logical::{
    manifest::{DefinitionEntry, ObjectSettings},
    session::Session,
};
use shardline_admin::error::OperationError;
use shardline_model::{
    account::AccountName, catalog::Catalog, server_errors::is_transient, sql::quote_qualified,
};
use shardline_router::{expand::with_plain_strings, lexer::SqlMode, utf8_literal};

/// Builds the definition of a view for which `SHOW CREATE VIEW` has failed with `error`.
pub(super) async fn rebuild(
    server: &mut Session,
    catalog: &Catalog,
    (database, name): (&str, &str),
    error: OperationError,
) -> Result<DefinitionEntry, OperationError> {
    if error.server_number().is_none_or(is_transient) {
        return Err(error);
    }
    // MySQL does not show the algorithm. These two keep what statements can do with the view.
    let algorithm = match server.is_mariadb().await? {
        true => "algorithm",
        false => "IF(is_updatable = 'YES', 'UNDEFINED', 'TEMPTABLE')",
    };
    let query = format!(
        "SELECT {algorithm}, definer, security_type, collation_connection FROM information_schema.views \
         WHERE table_schema = {} AND table_name = {}",
        utf8_literal(database),
        utf8_literal(name)
    );
    let row = server.texts(&query).await?.concat();
    let [algorithm, definer, security, collation] = row.as_slice() else { return Err(error) };
    let Some(select) = catalog.table(database, name).and_then(|it| it.view.as_ref()) else {
        let message = format!(
            "cannot read the definition of view {database}.{name}; repair or drop it: {error}"
        );
        return Err(OperationError { message, ..error });
    };

    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
    let head = format!(
        "CREATE ALGORITHM={algorithm} DEFINER={} SQL SECURITY {security} VIEW {} AS ",
        AccountName { user, host }.in_sql(),
        quote_qualified(database, name)
    );
    let select =
        with_plain_strings(select.as_bytes(), SqlMode { utf8: true, ..SqlMode::default() });
    let mut view = DefinitionEntry {
        kind: "VIEW".to_owned(),
        database: database.to_owned(),
        name: name.to_owned(),
        settings: Some(ObjectSettings {
            character_set: "utf8mb4".to_owned(),
            collation: collation.clone(),
            ..ObjectSettings::default()
        }),
        ..DefinitionEntry::default()
    };
    view.set_statement(&[head.into_bytes(), select].concat());
    Ok(view)
}
