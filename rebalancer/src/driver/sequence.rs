//! Hands AUTO_INCREMENT generation over from the server to the cluster's sequence when a single
//! table is resharded.

use super::Driver;
use crate::{
    Side,
    session::{READING, Session},
    state::Direction,
};
use shardline_binlog::literal::quote_identifier as quoted;
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::MoveId,
};
use shardline_syntax::ddl::ShownTable;

/// Advances the cluster's sequence for a resharded table past every id that its server has
/// generated, including those of deleted rows.
///
/// # Errors
/// The server's counter cannot be read, or the sequence cannot be advanced.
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
    let (TableKind::Single { shard }, TableKind::Sharded(_) | TableKind::Broadcast) =
        (before, afterwards)
    else {
        return Ok(());
    };
    let table = catalog.table_by_id(one.table).ok_or("the table no longer exists")?;
    let Some(column) = table.auto_increment.and_then(|index| table.columns.get(index)) else {
        return Ok(());
    };
    let shard = catalog.shards.get(shard).ok_or("the table's shard no longer exists")?;
    let name = format!("{}.{}", quoted(&table.database), quoted(&table.name));
    let endpoint = driver.endpoint(&shard.primary);
    let asked = async {
        let mut session = Session::open(Side::Source, &endpoint, READING).await?;
        let sql = format!("SELECT MAX({}) FROM {name}", quoted(&column.name));
        let highest = session.one("reading the table's highest id", &sql).await?.text(0);
        // MySQL caches the counter that information_schema shows.
        let sql = format!("SHOW CREATE TABLE {name}");
        let definition =
            session.one("reading the table's AUTO_INCREMENT value", &sql).await?.text(1);
        Ok::<_, crate::MoveError>((
            highest,
            definition.and_then(|it| ShownTable::parse(&it).next_id()),
        ))
    };
    let (highest, counter) = asked.await.map_err(|error| error.to_string())?;
    let highest = match highest {
        // The table is empty.
        None => 0,
        Some(text) => text.parse::<i128>().map_err(|_| {
            format!(
                "the highest value in the table's AUTO_INCREMENT column is not an integer: {text}"
            )
        })?,
    };
    let last = u64::try_from(highest.max(0)).unwrap_or(u64::MAX);
    let last = last.max(counter.unwrap_or(1).saturating_sub(1));
    if last == 0 {
        return Ok(());
    }
    let reserved = driver.meta.reserve(one.table, 1, Some(last)).await;
    reserved.map(|_| ()).map_err(|error| error.to_string())
}
