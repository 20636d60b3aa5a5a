//! The positions of AUTO_INCREMENT columns and sequences. A value that was handed out may live on in
//! other databases and systems, so a restore only ever moves them forward.

use super::{session::Session, target::Target};
use shardline_admin::error::OperationError;
use shardline_meta_client::{MetaClient, ProposeError, RejectionKind};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    change::Change,
    sql::quote_qualified,
};
use shardline_syntax::ddl::ShownTable;

/// The catalog records whose change makes proxies discard a table's reserved ids, and their number.
const REVOCATIONS: (&str, u64) = ("id-revocations", 256);

/// Raises the cluster's counter to `floor`, if given, and returns it.
pub(super) async fn reserve(
    target: &Target,
    table: &Table,
    floor: Option<u64>,
) -> Result<u64, OperationError> {
    if let Some(floor) = floor.filter(|_| !matches!(table.kind, TableKind::Single { .. })) {
        // A recovery of the metadata finds the counter only on the servers.
        let mut server = target.server(&target.catalog().await?, None).await?;
        let name = quote_qualified(&table.database, &table.name);
        let create = server.show_create(&name).await?;
        if floor > ShownTable::parse(&create).next_id().unwrap_or(1) {
            server
                .run("SET lock_wait_timeout = 30 /*M! , system_versioning_alter_history = KEEP */")
                .await?;
            server.alter(&format!("ALTER TABLE {name} AUTO_INCREMENT = {floor}")).await?;
        }
        server.close().await;
    }
    let range = target.meta.reserve(table.id, 0, floor).await;
    let failed = |error| OperationError::unavailable("metadata", shardline_base::chain(&error));
    range.map(|range| range.start).map_err(failed)
}

/// The next AUTO_INCREMENT value. A single table's comes from its server.
async fn next_id(target: &Target, catalog: &Catalog, table: &Table) -> Result<u64, OperationError> {
    if !matches!(table.kind, TableKind::Single { .. }) {
        return reserve(target, table, None).await;
    }
    let mut server = target.server(catalog, Some(table)).await?;
    let name = quote_qualified(&table.database, &table.name);
    let create = server.show_create(&name).await?;
    server.close().await;
    Ok(ShownTable::parse(&create).next_id().unwrap_or(1))
}

/// Makes the table or sequence `new` continue after the values that `old` has handed out.
pub(super) async fn carry_over(
    session: &mut Session,
    target: &Target,
    catalog: &Catalog,
    [old, new]: [&Table; 2],
) -> Result<(), OperationError> {
    let [from, to] = [old, new].map(|table| quote_qualified(&table.database, &table.name));
    if old.auto_increment.and(new.auto_increment).is_some() {
        let next = next_id(target, catalog, old).await?;
        if !matches!(new.kind, TableKind::Single { .. }) {
            reserve(target, new, Some(next)).await?;
            revoke_blocks(&target.meta, &target.catalog().await?, new).await?;
        } else if next > next_id(target, catalog, new).await? {
            session.alter(&format!("ALTER TABLE {to} AUTO_INCREMENT = {next}")).await?;
        }
    } else if is_sequence(session, old).await? && is_sequence(session, new).await? {
        let query = "SELECT next_not_cached_value, cycle_count, increment < 0 FROM";
        let was = session.texts(&format!("{query} {from}")).await?.concat();
        let is = session.texts(&format!("{query} {to}")).await?.concat();
        // SETVAL ignores an earlier position.
        if let [next, cycle, is_descending] = &was[..]
            && was != is
            && is.last() == Some(is_descending)
        {
            session.run(&format!("SELECT SETVAL({to}, {next}, 0, {cycle})")).await?;
        }
    }
    Ok(())
}

/// Gives every shard the options of a loaded sequence. They are in its row, which only its own
/// shard has received.
pub(super) async fn define_sequence(
    target: &Target,
    database: &str,
    name: &str,
) -> Result<(), OperationError> {
    let catalog = target.catalog().await?;
    let Some(table) = catalog.table(database, name) else { return Ok(()) };
    let name = quote_qualified(database, name);
    let mut owner = target.server(&catalog, Some(table)).await?;
    let row = owner.texts(&format!("SELECT * FROM {name}")).await?.concat().join(",");
    owner.close().await;
    for shard in catalog.shards.values() {
        if table.kind != (TableKind::Single { shard: shard.id }) {
            let mut server = Session::on_server(&shard.primary, &target.account).await?;
            server.run(&format!("INSERT INTO {name} VALUES ({row})")).await?;
            server.close().await;
        }
    }
    Ok(())
}

/// Makes the proxies generate only ids above `highest` for a sharded or broadcast table.
///
/// # Errors
/// The metadata service is unavailable.
pub async fn continue_after(
    meta: &MetaClient,
    catalog: &Catalog,
    table: &Table,
    highest: u64,
) -> Result<(), OperationError> {
    let reserved = meta.reserve(table.id, 0, Some(highest.saturating_add(1))).await;
    reserved
        .map_err(|error| OperationError::unavailable("metadata", shardline_base::chain(&error)))?;
    revoke_blocks(meta, catalog, table).await
}

/// Proxies may have reserved ids below a raised counter.
async fn revoke_blocks(
    meta: &MetaClient,
    catalog: &Catalog,
    table: &Table,
) -> Result<(), OperationError> {
    let (kind, name) = (REVOCATIONS.0.to_owned(), (table.id.0 % REVOCATIONS.1).to_string());
    let from = catalog.records.get(&kind).and_then(|all| all.get(&name)).map(|it| it.version);
    match meta.propose(Change::PutRecord { kind, name, from, text: "{}".into() }).await {
        // A concurrent change has the same effect.
        Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => Ok(()),
        Err(error) => Err(OperationError::unavailable("metadata", shardline_base::chain(&error))),
        Ok(_) => Ok(()),
    }
}

pub(super) async fn is_sequence(
    session: &mut Session,
    table: &Table,
) -> Result<bool, OperationError> {
    let name = quote_qualified(&table.database, &table.name);
    Ok(table.column("next_not_cached_value").is_some()
        && ShownTable::parse(&session.show_create(&name).await?).is_sequence)
}
