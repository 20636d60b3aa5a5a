//! Hands a table's AUTO_INCREMENT counter over when it becomes a single table, or stops being one on
//! its shard. The ids of deleted rows must not be generated again.

use super::Driver;
use crate::{
    MoveError, Side,
    session::{READING, Session, WRITING},
    state::Direction,
};
use futures_util::future::try_join_all;
use shardline_binlog::literal::quote_identifier as quoted;
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::MoveId,
    sql::quote_qualified,
};
use shardline_syntax::ddl::ShownTable;

const WHAT: &str = "carrying the AUTO_INCREMENT counter over";

/// The highest ids of a table.
#[derive(Clone, Copy)]
struct HighestIds {
    stored: u64,
    /// Including those of deleted rows.
    used: u64,
}

async fn read_ids(
    session: &mut Session,
    table: &str,
    column: &str,
) -> Result<HighestIds, MoveError> {
    let sql = format!("SELECT CAST(GREATEST(MAX({}), 0) AS UNSIGNED) FROM {table}", quoted(column));
    let stored = session.one(WHAT, &sql).await?.text(0).and_then(|it| it.parse().ok()).unwrap_or(0);
    // MySQL caches the counter that information_schema shows.
    let definition = session.one(WHAT, &format!("SHOW CREATE TABLE {table}")).await?.text(1);
    let next = definition.and_then(|it| ShownTable::parse(&it).next_id()).unwrap_or(1);
    Ok(HighestIds { stored, used: stored.max(next.saturating_sub(1)) })
}

/// Advances the counter that a resharded table will use past every id that it has had.
///
/// # Errors
/// A counter cannot be read or advanced.
pub(super) async fn advance(
    driver: &Driver,
    catalog: &Catalog,
    id: MoveId,
    direction: Direction,
) -> Result<(), String> {
    let Some(one) = catalog.reshards.get(&id) else { return Ok(()) };
    let (before, afterwards) = match direction {
        Direction::Forward => (&one.from, &one.to),
        Direction::Reverse => (&one.to, &one.from),
    };
    let owners = match (before, afterwards) {
        (TableKind::Single { shard }, _) => vec![*shard],
        (TableKind::Sharded(sharding), TableKind::Single { .. }) => {
            let group = catalog.groups.get(&sharding.group);
            group.into_iter().flat_map(|it| it.placement.shards()).collect()
        }
        (TableKind::Broadcast, TableKind::Single { .. }) => {
            catalog.shards.keys().copied().collect()
        }
        // The cluster's sequence stays in use.
        (TableKind::Sharded(_) | TableKind::Broadcast, _) => return Ok(()),
    };
    let table = catalog.table_by_id(one.table).ok_or("the table no longer exists")?;
    let Some(column) = table.auto_increment.and_then(|index| table.columns.get(index)) else {
        return Ok(());
    };
    let name = &quote_qualified(&table.database, &table.name);

    let mut reads = Vec::new();
    for shard in owners.iter().filter_map(|id| catalog.shards.get(id)) {
        let endpoint = driver.endpoint(&shard.primary);
        reads.push(async move {
            let mut session = Session::open(Side::Source, &endpoint, READING).await?;
            read_ids(&mut session, name, &column.name).await
        });
    }
    let all = try_join_all(reads).await.map_err(|error| error.to_string())?;
    let mut used = all.iter().map(|it| it.used).max().unwrap_or(0);
    if !matches!(before, TableKind::Single { .. }) {
        // A row may have been deleted before the table came to these shards.
        let next = driver.meta.reserve(one.table, 0, None).await.map_err(|it| it.to_string())?;
        used = used.max(next.start.saturating_sub(1));
    }
    if used == 0 {
        return Ok(());
    }

    let TableKind::Single { shard } = afterwards else {
        let reserved = driver.meta.reserve(one.table, 1, Some(used)).await;
        return reserved.map(drop).map_err(|error| error.to_string());
    };
    // The copy of that row advances the server's counter.
    if all.iter().any(|it| it.stored == used) {
        return Ok(());
    }
    let shard = catalog.shards.get(shard).ok_or("the table's shard no longer exists")?;
    let raised = async {
        let mut session =
            Session::open(Side::Target, &driver.endpoint(&shard.primary), WRITING).await?;
        if read_ids(&mut session, name, &column.name).await?.used < used {
            let next = used.saturating_add(1);
            session.one(WHAT, "SET lock_wait_timeout = 1").await?;
            session
                .change_schema(WHAT, &format!("ALTER TABLE {name} AUTO_INCREMENT = {next}"))
                .await?;
        }
        Ok::<_, MoveError>(())
    };
    raised.await.map_err(|error| error.to_string())
}
