//! Keeps the values of dropped columns for a revert, by primary key. The old table loses a row
//! whenever that is copied again, and for good when a new shard key takes it to another shard. So
//! the values are set aside, and those of departed rows are sent to all other shards.

use super::{ShadowJob, ShardLink};
use crate::{MoveError, session::Session, table::key_columns};
use shardline_codec::{
    ColumnCodec, Row,
    definition::TableSchema,
    generated::{UTC, set_time_zone},
};
use shardline_model::{
    shadow::{IdentityColumn, RowMapping},
    sql::{quote_identifier, quote_qualified, quote_string},
    swap::INTERNAL_DATABASE,
};
use shardline_replicate::key::{Key, KeyColumns};
use shardline_syntax::ddl::ShownTable;

const WHAT: &str = "keeping the values of dropped columns";
/// Rows per exchange. Few, because values may be large.
const BATCH_ROWS: usize = 100;
/// The states of an entry: nothing to send, the row is still here, and the row has departed.
const SETTLED: u8 = 0;
const PRESENT: u8 = 1;
const DEPARTED: u8 = 2;

/// The quoted name of the job's table of values.
pub(super) fn table(job: &ShadowJob) -> String {
    quote_qualified(INTERNAL_DATABASE, &table_name(job))
}

fn table_name(job: &ShadowJob) -> String {
    format!("{}_dropped", job.shadow.prefix)
}

/// Returns the old primary key if the new one only extends it, so that an update of an added key
/// column keeps the row's values. A table that exists keeps its key.
async fn choose_key(
    session: &mut Session,
    job: &ShadowJob,
    old: &TableSchema,
    new_key: Vec<IdentityColumn>,
) -> Result<Vec<IdentityColumn>, MoveError> {
    let old_key = ShownTable::parse(&old.create).keys().into_iter().find(|it| it.name == "PRIMARY");
    let old_key = old_key.map(|it| it.parts).unwrap_or_default();
    let is_old = |it: &&IdentityColumn| {
        old_key.iter().any(|(name, _)| name.to_lowercase() == it.target.to_lowercase())
    };
    let shared = Vec::from_iter(new_key.iter().filter(is_old).cloned());
    if shared.is_empty() || shared.len() != old_key.len() || shared.len() == new_key.len() {
        return Ok(new_key);
    }

    let has_longer_key = format!(
        "SELECT 1 FROM information_schema.columns WHERE table_schema = {} AND table_name = {} \
         AND column_name = 'key {}'",
        quote_string(INTERNAL_DATABASE),
        quote_string(&table_name(job)),
        shared.len()
    );
    Ok(if session.one(WHAT, &has_longer_key).await?.rows.is_empty() { shared } else { new_key })
}

/// That table on one shard. It has the columns `key N`, `value N` and `row state`.
pub(super) struct DroppedValues {
    pub(super) table: String,
    /// The columns of its key.
    pub(super) identity: Vec<IdentityColumn>,
    key: KeyColumns,
    values: Vec<ColumnCodec>,
    /// The old table, and its columns in the same order.
    old: String,
    old_columns: String,
}

impl DroppedValues {
    /// Creates the table if `mapping` needs it. The first `key_length` identity columns are the new
    /// primary key.
    pub(super) async fn open(
        session: &mut Session,
        job: &ShadowJob,
        old: &(String, String),
        mapping: &RowMapping,
        key_length: usize,
    ) -> Result<Option<Self>, MoveError> {
        if mapping.kept.is_empty() {
            return Ok(None);
        }
        let old = session.read_table(&old.0, &old.1).await?;
        let find = |name: &String| {
            old.columns.iter().find(|it| it.name.to_lowercase() == name.to_lowercase())
        };
        let new_key = Vec::from_iter(mapping.identity.iter().take(key_length).cloned());
        let identity = choose_key(session, job, &old, new_key).await?;
        let keys = identity.iter().filter_map(|it| find(&it.target));
        let keys: Vec<_> = keys.enumerate().map(|(at, it)| (format!("key {at}"), it)).collect();
        let values = mapping.kept.iter().filter_map(find);
        let values: Vec<_> =
            values.enumerate().map(|(at, it)| (format!("value {at}"), it)).collect();
        let dropped = Self {
            table: table(job),
            identity,
            key: keys.iter().map(|(name, it)| (name.clone(), it.codec.clone())).collect(),
            values: values.iter().map(|(_, it)| it.codec.clone()).collect(),
            old: old.qualified(),
            old_columns: keys
                .iter()
                .chain(&values)
                .map(|(_, it)| it.codec.copy(&quote_identifier(&it.name)) + ", ")
                .collect(),
        };
        let columns: String = keys
            .iter()
            .chain(&values)
            .map(|(name, it)| format!("`{name}` {}, ", it.declared_type))
            .collect();
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {} ({columns}`row state` TINYINT NOT NULL, \
             PRIMARY KEY ({}), KEY (`row state`)) ENGINE=InnoDB",
            dropped.table,
            dropped.key.order()
        );
        session.one(WHAT, &create).await?;
        Ok(Some(dropped))
    }

    /// Sets aside the values of the old rows that match `condition`.
    pub(super) fn before_delete(&self, condition: &str) -> String {
        self.record(condition, DEPARTED, DEPARTED)
    }

    /// Notes which of those rows are back. One without an entry is new here, and has only defaults.
    pub(super) fn after_insert(&self, condition: &str) -> String {
        self.record(condition, SETTLED, PRESENT)
    }

    fn record(&self, condition: &str, new_state: u8, state: u8) -> String {
        let Self { table, old, old_columns, .. } = self;
        format!(
            "INSERT INTO {table} SELECT {old_columns}{new_state} FROM {old} WHERE {condition} \
             ON DUPLICATE KEY UPDATE `row state` = IF(`row state` = {SETTLED}, {SETTLED}, {state})"
        )
    }

    fn select_departed(&self) -> String {
        let mut columns = self.key.selected();
        columns.extend(
            self.values.iter().enumerate().map(|(at, it)| it.select(&format!("`value {at}`"))),
        );
        format!(
            "SELECT {} FROM {} WHERE `row state` = {DEPARTED} LIMIT {BATCH_ROWS}",
            columns.join(", "),
            self.table
        )
    }

    /// Stores a row of [`DroppedValues::select_departed`] from another shard.
    fn receive(&self, row: &Row) -> Vec<u8> {
        let key = self.key.of_row(row);
        let mut sql =
            format!("REPLACE INTO {} VALUES ({}", self.table, key.join(", ")).into_bytes();
        for (codec, value) in self.values.iter().zip(&row[key.len()..]) {
            sql.push(b',');
            codec.push_literal(&mut sql, value.as_deref());
        }
        [sql, format!(", {SETTLED})").into_bytes()].concat()
    }
}

/// One shard's part in an exchange.
enum Exchange<'a> {
    ListDeparted,
    Receive(&'a [Row]),
    MarkSent(&'a [Row]),
}

impl ShardLink {
    async fn exchange(&mut self, step: Exchange<'_>) -> Result<Vec<Row>, MoveError> {
        let replay = self.replay.as_mut().ok_or(MoveError::Stopped)?;
        let Some(dropped) = &replay.sql.dropped else { return Ok(Vec::new()) };
        let mut session = self.session.take().ok_or(MoveError::Stopped)?;
        session.one(WHAT, &set_time_zone(UTC)).await?;
        let keys =
            |rows: &[Row]| -> Vec<Key> { rows.iter().map(|row| dropped.key.of_row(row)).collect() };
        let mut departed = Vec::new();
        match step {
            Exchange::ListDeparted => {
                departed = session.one(WHAT, &dropped.select_departed()).await?.rows
            }
            Exchange::MarkSent(rows) => {
                let sent = dropped.key.any_of(&keys(rows));
                let sql =
                    format!("UPDATE {} SET `row state` = {SETTLED} WHERE {sent}", dropped.table);
                session.one(WHAT, &sql).await?;
            }
            Exchange::Receive(rows) => {
                session.one(WHAT, "BEGIN").await?;
                for row in rows {
                    session.run(WHAT, &dropped.receive(row)).await?;
                }
                session.one(WHAT, "COMMIT").await?;
                let source = &replay.sql.source;
                let identity = key_columns(&source.definition, &source.shard_key);
                let columns = identity.selected().join(", ");
                let places = Vec::from_iter(dropped.identity.iter().filter_map(|key| {
                    let mut columns = source.definition.columns.iter();
                    columns.position(|it| it.name.to_lowercase() == key.source.to_lowercase())
                }));
                let arrived = key_columns(&source.definition, &places).any_of(&keys(rows));
                let sql = format!("SELECT {columns} FROM {} WHERE {arrived}", source.sql_name);
                let arrived = session.one(WHAT, &sql).await?.rows;
                replay.pending.extend(arrived.iter().map(|row| identity.of_row(row)));
            }
        }
        session.one(WHAT, &replay.sql.conversion.key_settings()).await?;
        while !replay.pending.is_empty() {
            replay.catch_up(&mut session, &self.job).await?;
        }
        self.session = Some(session);
        Ok(departed)
    }
}

/// Gives the rows that have changed their shard their values. It can be repeated at any point. An
/// error has the index of its link.
pub(crate) async fn exchange_dropped_values(
    links: &mut [ShardLink],
) -> Result<(), (usize, MoveError)> {
    for sender in 0..links.len() {
        loop {
            let rows =
                links[sender].exchange(Exchange::ListDeparted).await.map_err(|it| (sender, it))?;
            if rows.is_empty() {
                break;
            }
            for (at, link) in links.iter_mut().enumerate() {
                if at != sender && link.job.table.sharding().is_some() {
                    link.exchange(Exchange::Receive(&rows)).await.map_err(|it| (at, it))?;
                }
            }
            links[sender].exchange(Exchange::MarkSent(&rows)).await.map_err(|it| (sender, it))?;
        }
    }
    Ok(())
}
