//! A new server must compute what the others do, since a move or a failover would otherwise change the
//! results of views, triggers and queries for the rows that it then serves.

use crate::counters::Definitions;
use shardline_admin::{error::OperationError, server::Server, server_defaults};
use shardline_codec::{
    ReadError,
    built_in_functions::hidden,
    default_collations::{ChangedDefault, DefaultCollations},
    definition::stored_default_clauses,
};
use shardline_model::{
    catalog::Catalog,
    er,
    result_settings::{ChangedSetting, ResultSettings},
    sql::quote_qualified,
};

/// Gives a server that the cluster has just started the sessions' defaults of the `existing` one. Both
/// have the same options, but `SET GLOBAL` or a recovery may have changed some.
pub(super) async fn adopt(new: &mut Server, existing: &mut Server) -> Result<(), OperationError> {
    server_defaults::adopt(new, &server_defaults::read(existing).await?).await
}

/// Refuses a server on which the same statements would give other results than on the `existing` one.
pub(super) async fn refuse_differing(
    catalog: &Catalog,
    new: &mut Server,
    existing: &mut Server,
) -> Result<(), OperationError> {
    refuse_other_collations(new, existing).await?;
    refuse_other_variables(new, existing).await?;
    refuse_other_functions(catalog, new, existing).await
}

/// Refuses a table whose default expression would have another value on a new server. With that
/// value in its place, the shards would disagree after the next `ALTER TABLE`.
pub(super) async fn refuse_changed_defaults(
    catalog: &Catalog,
    existing: &mut Server,
) -> Result<(), OperationError> {
    for table in catalog.tables().filter(|it| !it.is_view()) {
        let (database, name) = (&table.database, &table.name);
        let clauses = match stored_default_clauses(&mut Definitions(existing), database, name).await
        {
            Err(ReadError::Query(error)) if error.server_number() == Some(er::NO_SUCH_TABLE) => {
                continue;
            }
            read => {
                read.map_err(|it| it.into_error(|it| OperationError::failed("definition", it)))?
            }
        };
        if let Some(clauses) = clauses.strip_prefix(',') {
            let message =
                format!("a default of {database}.{name} would have another value on a new server");
            let alter = format!("ALTER TABLE {}{clauses}", quote_qualified(database, name));
            return Err(OperationError::precondition("definition", message)
                .hint(format!("give it its present value, then retry: {alter}")));
        }
    }
    Ok(())
}

/// Refuses a server with other [`ResultSettings`].
pub(super) async fn refuse_other_variables(
    new: &mut Server,
    existing: &mut Server,
) -> Result<(), OperationError> {
    let query = ResultSettings::query();
    let own = ResultSettings::of_rows(new.texts(&query).await?);
    let expected = ResultSettings::of_rows(existing.texts(&query).await?);
    let describe = |ChangedSetting { name, old, new }: ChangedSetting<'_>| {
        format!("{name}='{new}' instead of '{old}'")
    };
    let changes = Vec::from_iter(expected.changes(&own).map(describe));
    if changes.is_empty() {
        return Ok(());
    }
    let message = format!("the new server has {}", changes.join(", "));
    Err(OperationError::precondition("settings", message)
        .hint("start it with the shards' values, since query results depend on them"))
}

/// Refuses a server on which one session would read and write other times than on the `existing` one.
pub(super) async fn refuse_other_zone(
    new: &mut Server,
    existing: &mut Server,
) -> Result<(), OperationError> {
    let query = format!(
        "SELECT {}, IF(@@global.time_zone = 'SYSTEM', @@system_time_zone, @@global.time_zone)",
        shardline_backup::server_dump::zone_rules::fingerprint_sql("@@global.time_zone", &[2025])
    );
    match (&new.texts(&query).await?.concat()[..], &existing.texts(&query).await?.concat()[..]) {
        ([own, name], [other, expected]) if own != other => {
            let message =
                format!("the new server's time zone is {name}, but the cluster's is {expected}");
            Err(OperationError::precondition("time_zone", message)
                .hint("start it with the same default_time_zone or TZ"))
        }
        _ => Ok(()),
    }
}

/// Refuses a server on which the same trigger, function or query would compare strings differently.
async fn refuse_other_collations(
    new: &mut Server,
    existing: &mut Server,
) -> Result<(), OperationError> {
    let query = DefaultCollations::query();
    let own = DefaultCollations::of_rows(&new.texts(&query).await?);
    let expected = DefaultCollations::of_rows(&existing.texts(&query).await?);
    let Some((charset, ChangedDefault { old, new })) = expected.changes(&own).0.pop_last() else {
        return Ok(());
    };
    let message = format!(
        "the new server's default collation of {charset} is {new}, but the cluster's is {old}"
    );
    Err(OperationError::precondition("collation", message).hint(
        "use the shards' server version, or start it with their character_set_collations and old_mode",
    ))
}

/// Refuses a server on which the same call would run another function.
async fn refuse_other_functions(
    catalog: &Catalog,
    new: &mut Server,
    existing: &mut Server,
) -> Result<(), OperationError> {
    let names = catalog.functions().map(|(_, name, _)| name.to_owned()).collect();
    let own = hidden(&mut Definitions(new), &names, OperationError::server_number).await?;
    let expected =
        hidden(&mut Definitions(existing), &names, OperationError::server_number).await?;
    let Some(name) = own.symmetric_difference(&expected).next() else { return Ok(()) };
    let message =
        format!("the name of stored function {name} is built in on only some of the servers");
    Err(OperationError::precondition("function", message)
        .hint("use the shards' server version, or rename the function"))
}
