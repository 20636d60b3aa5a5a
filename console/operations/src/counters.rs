//! Keeps sequences and the AUTO_INCREMENT columns of single tables from repeating values after a
//! loss of commits. Their counters are on one shard, so the catalog has a high-water mark of each.
//! A mark may lag by one margin, and a repair skips two.

use crate::{Operations, control::ControlPlane};
use futures_util::future::join_all;
use shardline_admin::{
    dialect::Dialect, error::OperationError, records::COUNTER_MARKS, server::Server,
};
use shardline_codec::{Query, Row, definition::keeping_defaults};
use shardline_model::{
    catalog::{Catalog, Shard, Table, TableKind},
    id::{ShardId, TableId},
    repair::lost_commits::{self, Stage},
    sql::{quote_qualified, quote_string},
    swap::INTERNAL_DATABASE,
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// The interval between readings, and the timeout of one.
const INTERVAL: Duration = Duration::from_secs(5);
const READING_MAX: Duration = Duration::from_secs(30);
/// The number of values that a counter is assumed not to issue between two readings.
const MARGIN: i128 = 1_000_000;
/// With few values left, the margin is this fraction of them.
const MARGIN_DIVISOR: i128 = 16;
/// Maximum number of counters that a warning names.
const NAMED_MAX: usize = 20;

/// How many values each counter has issued at least.
pub type Marks = BTreeMap<TableId, u64>;

/// A counter as a server has it.
struct Counter<'a> {
    table: &'a Table,
    first: i128,
    next: i128,
    /// The bound in the direction of `increment`.
    last: i128,
    increment: i128,
    cycles: bool,
}

impl Counter<'_> {
    fn issued(&self) -> i128 {
        (self.next - self.first) / self.increment
    }

    /// How many values it can issue in all.
    fn capacity(&self) -> i128 {
        self.issued() + (self.last + self.increment - self.next) / self.increment
    }

    fn margin(&self, issued: i128) -> i128 {
        ((self.capacity() - issued) / MARGIN_DIVISOR).clamp(1, MARGIN)
    }

    fn mark(&self, marks: &Marks) -> i128 {
        marks.get(&self.table.id).copied().unwrap_or(0).into()
    }

    /// Skips all values that may have been issued, and returns the statement for that.
    fn advance(&mut self, marks: &Marks) -> String {
        let known = self.issued().max(self.mark(marks));
        let target = (known + 2 * self.margin(known)).min(self.capacity());
        self.next += (target - self.issued()) * self.increment;
        let name = quote_qualified(&self.table.database, &self.table.name);
        if self.table.auto_increment.is_some() {
            format!("ALTER TABLE {name} AUTO_INCREMENT = {}", self.next.min(u64::MAX.into()))
        } else {
            format!("DO SETVAL({name}, {})", self.next - self.increment)
        }
    }
}

/// A server, as the reader of definitions needs it.
pub(crate) struct Definitions<'a>(pub(crate) &'a mut Server);

impl Query for Definitions<'_> {
    type Error = OperationError;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Row>, OperationError> {
        let rows = self.0.rows(&String::from_utf8_lossy(sql)).await?.into_iter();
        Ok(rows.map(|row| row.into_iter().map(|it| it.map(Into::into)).collect()).collect())
    }

    fn endpoint(&self) -> Option<shardline_codec::Endpoint> {
        Some((*self.0.endpoint).clone())
    }
}

/// The tables whose counters only this shard has. Those in the recycle bin have their names there.
pub(crate) fn tables(catalog: &Catalog, shard: ShardId) -> Vec<Arc<Table>> {
    let recycled = catalog.recycle_bin.tables.iter().filter(|it| !it.is_purging).map(|it| {
        Arc::new(Table {
            database: INTERNAL_DATABASE.to_owned(),
            name: it.stored_as.clone(),
            ..Table::clone(&it.table)
        })
    });
    let all = catalog.tables().cloned().chain(recycled);
    let own = all.filter(|it| it.kind == TableKind::Single { shard } && !it.is_view());
    own.filter(|it| it.auto_increment.is_some() || it.column("next_not_cached_value").is_some())
        .collect()
}

/// The marks of all shards, since a table may have moved.
fn marks(catalog: &Catalog) -> Marks {
    let records = catalog.records.get(COUNTER_MARKS).into_iter().flat_map(BTreeMap::values);
    let mut all = Marks::new();
    for (id, mark) in records.flat_map(|it| serde_json::from_str::<Marks>(&it.text)).flatten() {
        all.entry(id).and_modify(|known| *known = mark.max(*known)).or_insert(mark);
    }
    all
}

/// The largest value of a table's AUTO_INCREMENT column.
fn largest_id(table: &Table) -> Option<i128> {
    let column = table.columns.get(table.auto_increment?)?;
    let bits = match column.type_name() {
        "tinyint" => 7,
        "smallint" => 15,
        "mediumint" | "float" => 23,
        "int" => 31,
        "double" => 52,
        _ => 63,
    };
    Some((1 << (bits + u8::from(column.column_type.contains("unsigned")))) - 1)
}

/// Returns the AUTO_INCREMENT value to continue with, if those from `next` on may have been issued.
pub fn past_margin(table: &Table, next: u64) -> u64 {
    let Some(last) = largest_id(table) else { return next };
    let mut counter =
        Counter { table, first: 1, next: next.into(), last, increment: 1, cycles: false };
    counter.advance(&Marks::new());
    u64::try_from(counter.next).unwrap_or(u64::MAX).max(next)
}

/// Reads a counter; `None` if the server has no such table, or it only looks like a sequence.
async fn read<'a>(
    server: &mut Server,
    table: &'a Table,
) -> Result<Option<Counter<'a>>, OperationError> {
    let sql = format!(
        "SELECT table_type, auto_increment FROM information_schema.tables \
         WHERE table_schema = {} AND table_name = {}",
        quote_string(&table.database),
        quote_string(&table.name)
    );
    let [kind, next] = &server.texts(&sql).await?.concat()[..] else { return Ok(None) };
    if kind != "SEQUENCE" {
        let next = next.parse().unwrap_or(1);
        let counter = |last| Counter { table, first: 1, next, last, increment: 1, cycles: false };
        return Ok(largest_id(table).map(counter));
    }
    let sql = format!(
        "SELECT start_value, next_not_cached_value, IF(increment < 0, minimum_value, maximum_value), \
         IF(increment = 0, 1, increment), cycle_option FROM {}",
        quote_qualified(&table.database, &table.name)
    );
    let row: Vec<i128> =
        server.texts(&sql).await?.concat().iter().flat_map(|it| it.parse()).collect();
    let [first, next, last, increment, cycles] = row[..] else { return Ok(None) };
    Ok(Some(Counter { table, first, next, last, increment, cycles: cycles != 0 }))
}

/// Describes what a loss of commits means for a shard's counters, if it has any.
pub(crate) fn warning(catalog: &Catalog, shard: ShardId) -> Option<String> {
    let tables = tables(catalog, shard);
    let remedy = if catalog.version >= lost_commits::REPAIR_VERSION {
        "the repair skips up to 2,000,000 values of each, and shardline shard journal names those \
         that may still repeat a value"
    } else {
        "advance them before clients write"
    };
    (!tables.is_empty()).then(|| {
        format!(
            "the position of sequences and AUTO_INCREMENT columns ({}); {remedy}",
            list(&tables)
        )
    })
}

fn list(tables: &[Arc<Table>]) -> String {
    let names = tables.iter().take(NAMED_MAX).map(|it| format!("{}.{}", it.database, it.name));
    let more = (tables.len() > NAMED_MAX).then(|| format!("{} more", tables.len() - NAMED_MAX));
    Vec::from_iter(names.chain(more)).join(", ")
}

impl ControlPlane {
    async fn counter_connection(&self, shard: &Shard) -> Result<Server, OperationError> {
        let mut server = Server::connect_primary(shard, &self.account).await?;
        let own = match Dialect::of_server(&mut server).await? {
            Dialect::Mariadb => "system_versioning_alter_history = KEEP",
            Dialect::Mysql => "information_schema_stats_expiry = 0",
        };
        server.run(&format!("SET autocommit = 1, lock_wait_timeout = 2, {own}")).await?;
        Ok(server)
    }

    /// Raises the marks that lag by a margin. Most clusters therefore never store one.
    async fn raise_marks(
        &self,
        shard: ShardId,
        counters: &[Counter<'_>],
    ) -> Result<(), OperationError> {
        let catalog = self.catalog();
        let all = marks(&catalog);
        let lagging =
            counters.iter().filter(|it| it.issued() - it.mark(&all) >= it.margin(it.mark(&all)));
        let raised: Marks =
            lagging.map(|it| (it.table.id, it.issued().try_into().unwrap_or(u64::MAX))).collect();
        if raised.is_empty() {
            return Ok(());
        }
        let own =
            tables(&catalog, shard).into_iter().filter_map(|it| Some((it.id, *all.get(&it.id)?)));
        let text = serde_json::json!(own.chain(raised).collect::<Marks>()).to_string();
        self.propose(lost_commits::put(&catalog, COUNTER_MARKS, shard.0.to_string(), text))
            .await
            .map(drop)
    }

    /// Reads all counters now. A restored table has no mark until then.
    pub(crate) async fn record_all_counters(&self) {
        let (catalog, mut readings) = (self.catalog(), Vec::new());
        for shard in catalog.shards.values() {
            readings.push(tokio::time::timeout(READING_MAX, self.record_counters(&catalog, shard)));
        }
        for result in join_all(readings).await {
            if !matches!(result, Ok(Ok(()))) {
                tracing::debug!(?result, "cannot record a shard's counters");
            }
        }
    }

    async fn record_counters(
        &self,
        catalog: &Catalog,
        shard: &Shard,
    ) -> Result<(), OperationError> {
        let tables = tables(catalog, shard.id);
        if tables.is_empty() || Stage::Schema.is_pending(catalog, shard.id) {
            return Ok(());
        }
        let (mut server, mut counters) = (self.counter_connection(shard).await?, Vec::new());
        let mut failure = Ok(());
        for table in &tables {
            // One locked or damaged table must not keep the others from being recorded.
            match read(&mut server, table).await {
                Ok(counter) => counters.extend(counter),
                Err(error) => failure = Err(error),
            }
        }
        self.raise_marks(shard.id, &counters).await.and(failure)
    }

    /// Moves a shard's counters past all values that it may have issued. Returns a warning about
    /// those that have no room for the whole margin.
    pub(crate) async fn advance_counters(
        &self,
        shard: &Shard,
    ) -> Result<Option<String>, OperationError> {
        let catalog = self.catalog();
        let (marks, mut server) = (marks(&catalog), self.counter_connection(shard).await?);
        let (mut counters, mut narrow) = (Vec::new(), Vec::new());
        let tables = tables(&catalog, shard.id);
        for table in &tables {
            // After a restart, MySQL reports an old counter until the table is opened.
            let name = quote_qualified(&table.database, &table.name);
            drop(server.rows(&format!("SELECT 1 FROM {name} LIMIT 1")).await);
            let Some(mut counter) = read(&mut server, table).await? else {
                narrow.push(table.clone());
                continue;
            };
            let sql =
                keeping_defaults(&mut Definitions(&mut server), &counter.advance(&marks)).await;
            let sql =
                sql.map_err(|it| it.into_error(|it| OperationError::failed("definition", it)))?;
            server.run(&sql).await?;
            if counter.cycles || counter.margin(counter.issued()) < MARGIN {
                narrow.push(table.clone());
            }
            counters.push(counter);
        }
        self.raise_marks(shard.id, &counters).await?;
        Ok((!narrow.is_empty()).then(|| {
            format!(
                "these counters cycle or have few values left, and may repeat one; check them, and \
                 use SETVAL or ALTER TABLE .. AUTO_INCREMENT: {}",
                list(&narrow)
            )
        }))
    }
}

impl Operations {
    /// Keeps the marks recent while this process leads, until it is dropped.
    pub(crate) async fn watch_counters(&self) {
        let mut begun = Instant::now();
        loop {
            tokio::time::sleep(INTERVAL.saturating_sub(begun.elapsed())).await;
            begun = Instant::now();
            if !self.topology.supervisor.get().is_some_and(|it| it.leads()) {
                continue;
            }
            self.control.record_all_counters().await;
        }
    }
}
