//! Moves rows to the shards that own them under a corrected collation, while statements on their
//! tables wait.
//!
//! First every unique key is checked for duplicates; if there are any, nothing has changed. Then
//! rows are copied to their owners, and only then deleted elsewhere. Each step can be repeated, so
//! another proxy can take over at any point.

use super::shards::{self, ShardFailure};
use crate::{
    Cluster,
    information_schema::TextRow,
    shard::definition::{codec_of, texts},
};
use shardline_backend::{
    ConnClass, ConnRequest, PooledConnection, TextLimits,
    state::{Names, SessionState, SqlLiteral},
};
use shardline_error::{SqlError, failure::BackendFailure};
use shardline_model::{
    catalog::{Catalog, Column, Table},
    change::Change,
    er,
    id::ShardId,
    predicate,
    server_collation::ServerCollation,
    sql::{quote_identifier, quote_qualified},
};
use shardline_results::stream::{next_row, open_rows};
use shardline_router::utf8_literal;
use shardline_txn_driver::fault::point;
use std::{collections::BTreeMap, sync::Arc};

/// A failure and the shard on which it occurred.
type Failed = (ShardId, ShardFailure);

/// Approximate size of one INSERT, in bytes.
const BATCH_BYTES: usize = 256 << 10;
/// Maximum number of rows per DELETE.
const DELETED_MAX: u64 = 10_000;
/// Maximum number of duplicate values that the error lists per key.
const LISTED_MAX: usize = 10;
/// The error number for a row that no range or list covers.
const NO_OWNER: u16 = er::NO_PARTITION_FOR_GIVEN_VALUE;
/// The temporary table in which a shard collects the keys that it will own.
const KEYS: &str = "`_shardline`.`repair_keys`";
const SETTINGS: [(&str, &str); 4] = [
    ("foreign_key_checks", "0"),
    ("sql_mode", "'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"),
    ("time_zone", "'+00:00'"),
    ("net_write_timeout", "3600"),
];

/// Runs the correction on the shards. `again`: an earlier attempt may have copied rows.
pub(super) async fn run(cluster: &Cluster, correction: &Change, again: bool) -> Result<(), Failed> {
    let before = Catalog::clone(&cluster.meta.catalog());
    let mut after = before.clone();
    let lost = |error: String| (ShardId(0), ShardFailure::Lost(error));
    after.apply(correction).map_err(|error| lost(error.to_string()))?;
    let is_affected = |table: &&Arc<Table>| {
        let is_changed_index =
            after.is_global_index(table.id) && before.table_by_id(table.id) != Some(table);
        is_changed_index || table.group(&after) != table.group(&before)
    };
    let tables: Vec<&Arc<Table>> = after.tables().filter(is_affected).collect();
    if tables.is_empty() {
        return Ok(());
    }
    let mut servers = Servers::open(cluster, &after).await?;
    let mut duplicates = Vec::new();
    for table in &tables {
        if !again {
            servers.check_generated(table).await?;
        }
        let found = servers.duplicates(table, again).await;
        let is_final = |failure: &ShardFailure| matches!(failure, ShardFailure::ServerError(error) if error.number == NO_OWNER);
        duplicates.extend(found.map_err(|failed| {
            if again && !is_final(&failed.1) { retried(failed) } else { failed }
        })?);
    }
    if !duplicates.is_empty() {
        let message = format!(
            "Duplicate entries: {}. Nothing was changed. For each value, delete or rename all \
             but one row (select it with WHERE HEX(column) = HEX('value')), then run REPAIR \
             TABLE again",
            duplicates.join("; ")
        );
        let error = SqlError::from_server(er::DUP_ENTRY, *b"23000", message.into_bytes());
        return Err((servers.shards()[0], ShardFailure::ServerError(error)));
    }
    for table in tables {
        servers.relocate(table).await.map_err(retried)?;
    }
    Ok(())
}

/// Two connections to each shard: one streams rows while the other writes.
struct Servers<'a> {
    catalog: &'a Catalog,
    readers: BTreeMap<ShardId, PooledConnection>,
    writers: BTreeMap<ShardId, PooledConnection>,
}

impl<'a> Servers<'a> {
    async fn open(cluster: &Cluster, catalog: &'a Catalog) -> Result<Self, Failed> {
        let mut servers = Self { catalog, readers: BTreeMap::new(), writers: BTreeMap::new() };
        let binary = Names::new("utf8mb4", None, Names::utf8mb4().collation());
        for shard in shards::open_shards(catalog) {
            let names =
                binary.clone().map_err(|error| (shard, ShardFailure::Lost(error.to_string())))?;
            servers.readers.insert(shard, connect(cluster, shard, names).await?);
            servers.writers.insert(shard, connect(cluster, shard, Names::utf8mb4()).await?);
        }
        Ok(servers)
    }

    fn shards(&self) -> Vec<ShardId> {
        self.writers.keys().copied().collect()
    }

    /// Fails if a row has generated values that its copy, which is written in UTC, would not get.
    async fn check_generated(&mut self, table: &Table) -> Result<(), Failed> {
        let differs = shardline_rowwise::old_values::differs(table, "", Default::default());
        for shard in self.shards().into_iter().filter(|_| table.depends_on_session()) {
            let sql = format!(
                "SELECT 1 FROM {} WHERE {} <> {} AND {differs} LIMIT 1",
                full_name(table),
                self.owner_sql(table),
                shard.0
            );
            if !self.query(shard, &sql).await?.is_empty() {
                let reason = format!(
                    "moving rows of '{}' would compute their generated columns in another time zone",
                    table.name
                );
                let error = SqlError::not_supported(reason, "make them ordinary columns first");
                return Err((shard, ShardFailure::ServerError(error)));
            }
        }
        Ok(())
    }

    /// Describes the values that occur twice in each unique key. With `again`, identical rows are
    /// copies of an earlier attempt.
    async fn duplicates(&mut self, table: &Table, again: bool) -> Result<Vec<String>, Failed> {
        let mut found = Vec::new();
        let digests = stored(table).map(|column| {
            format!("IFNULL(MD5({}),'')", codec_of(column).select(&collated(column)))
        });
        let digest = format!("MD5(CONCAT_WS(',',{}))", digests.collect::<Vec<_>>().join(","));
        let digest_column = Column {
            name: "digest".into(),
            column_type: "binary(32)".into(),
            collation: None,
            ..table.columns[0].clone()
        };
        for (key, parts) in self.unique_keys(table).await? {
            let names: Vec<String> = (0..parts.len()).map(|number| format!("k{number}")).collect();
            let definitions = parts
                .iter()
                .zip(&names)
                .map(|((column, _), name)| format!("{name} {}", type_sql(column)));
            let create = format!(
                "CREATE TEMPORARY TABLE {KEYS} ({}, digest BINARY(32))",
                definitions.collect::<Vec<_>>().join(",")
            );
            self.on_all(&create).await?;
            let mut values: Vec<(&Column, String)> =
                parts.iter().map(|(column, sql)| (*column, sql.clone())).collect();
            let present = values.iter().map(|(_, sql)| format!("{sql} IS NOT NULL"));
            let present = present.collect::<Vec<_>>().join(" AND ");
            values.push((&digest_column, digest.clone()));
            self.send(table, &values, |_| present.clone(), &format!("INSERT INTO {KEYS} VALUES "))
                .await?;
            let names = names.join(",");
            let count = if again { "DISTINCT digest" } else { "*" };
            let sql = format!(
                "SELECT LEFT(CONCAT_WS('-',{names}),40) FROM {KEYS} GROUP BY {names} HAVING COUNT({count}) > 1 LIMIT {}",
                LISTED_MAX + 1
            );
            let mut values = Vec::new();
            for shard in self.shards() {
                let rows = self.query(shard, &sql).await?.into_iter().flatten().flatten();
                values.extend(rows.map(|value| format!("'{value}'")));
            }
            self.on_all(&format!("DROP TEMPORARY TABLE {KEYS}")).await?;
            let more = if values.len() > LISTED_MAX { " and more" } else { "" };
            values.truncate(LISTED_MAX);
            if !values.is_empty() {
                found.push(format!(
                    "{}{more} for key {}",
                    values.join(", "),
                    self.key_name(table, &key)
                ));
            }
        }
        Ok(found)
    }

    /// Returns a key's name for messages, using the index name for a global index's table.
    fn key_name(&self, table: &Table, key: &str) -> String {
        let index = self.catalog.global_indexes.get(&table.id);
        match index.and_then(|index| Some((index, self.catalog.table_by_id(index.of)?))) {
            Some((index, of)) => format!("'{}' of {}.{}", index.name, of.database, of.name),
            None => format!("'{key}' of {}.{}", table.database, table.name),
        }
    }

    /// Each unique key's columns, with the SQL for the indexed part of each.
    async fn unique_keys<'t>(
        &mut self,
        table: &'t Table,
    ) -> Result<BTreeMap<String, Vec<(&'t Column, String)>>, Failed> {
        let sql = format!(
            "SELECT index_name, column_name, sub_part FROM information_schema.statistics \
             WHERE table_schema = {} AND table_name = {} AND non_unique = 0 ORDER BY index_name, seq_in_index",
            utf8_literal(&table.database),
            utf8_literal(&table.name)
        );
        let mut keys: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for row in self.query(self.shards()[0], &sql).await? {
            let [Some(key), Some(name), length] = row.as_slice() else { continue };
            let Some(column) = table.column(name) else { continue };
            let part = match length {
                Some(length) => format!("LEFT({},{length})", collated(column)),
                None => collated(column),
            };
            keys.entry(key.clone()).or_default().push((column, part));
        }
        Ok(keys)
    }

    async fn relocate(&mut self, table: &Table) -> Result<(), Failed> {
        let name = full_name(table);
        if self.catalog.is_global_index(table.id) {
            let modify = |column: &Column| {
                format!("MODIFY {} {} NOT NULL", quote_identifier(&column.name), type_sql(column))
            };
            let changes: Vec<String> = table.columns.iter().map(modify).collect();
            self.on_all(&format!("ALTER TABLE {name} {}", changes.join(","))).await?;
        }
        let values: Vec<(&Column, String)> =
            stored(table).map(|column| (column, collated(column))).collect();
        let names: Vec<String> =
            stored(table).map(|column| quote_identifier(&column.name)).collect();
        let owner = self.owner_sql(table);
        let is_misplaced = |shard: ShardId| format!("{owner} <> {}", shard.0);
        // The duplicate check guarantees that REPLACE can only overwrite an identical row.
        let replace = format!("REPLACE INTO {name} ({}) VALUES ", names.join(","));
        self.send(table, &values, is_misplaced, &replace).await?;
        for shard in self.shards() {
            let fault = point("repair.before_delete", shard).await;
            fault.map_err(|error| (shard, ShardFailure::Lost(error.to_string())))?;
            let misplaced = is_misplaced(shard);
            // MariaDB's single-table DELETE would compute a generated shard key again.
            let delete = match table.has_generated_shard_key() {
                true => format!("DELETE {name} FROM {name} WHERE {misplaced}"),
                false => format!("DELETE FROM {name} WHERE {misplaced} LIMIT {DELETED_MAX}"),
            };
            while execute(&mut self.writers, shard, &delete).await? == DELETED_MAX {}
        }
        Ok(())
    }

    fn owner_sql(&self, table: &Table) -> String {
        let names = table.key_column_names();
        let columns: Vec<String> =
            names.iter().filter_map(|name| table.column(name)).map(collated).collect();
        let group = table.group(self.catalog);
        let types = table.key_types().unwrap_or_default();
        group
            .map(|group| predicate::owner_sql(&group.placement, &types, &columns))
            .unwrap_or_default()
    }

    /// Reads `values` from the rows that match `condition` on each shard, and appends them to
    /// `insert` on the shard that owns the row.
    async fn send(
        &mut self,
        table: &Table,
        values: &[(&Column, String)],
        condition: impl Fn(ShardId) -> String,
        insert: &str,
    ) -> Result<(), Failed> {
        let list: Vec<_> =
            values.iter().map(|(column, sql)| codec_of(column).select(sql)).collect();
        let codecs: Vec<_> = values.iter().map(|(column, _)| codec_of(column)).collect();
        let head = format!(
            "SELECT {},{} FROM {}",
            self.owner_sql(table),
            list.join(","),
            full_name(table)
        );
        for (source, reader) in &mut self.readers {
            let failed = |error| (*source, failure(error));
            open_rows(reader, &format!("{head} WHERE {}", condition(*source)))
                .await
                .map_err(failed)?;
            let mut batches: BTreeMap<ShardId, Vec<u8>> = BTreeMap::new();
            while let Some(row) = next_row(reader).await.map_err(failed)? {
                let mut row = shardline_wire::row::TextRow::new(&row).map_while(Result::ok);
                let owner = row
                    .next()
                    .flatten()
                    .and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
                let owner = owner.map(ShardId);
                let owner = owner.ok_or_else(|| {
                    (*source, ShardFailure::ServerError(SqlError::no_owner(&table.name)))
                })?;
                let batch = batches.entry(owner).or_default();
                let head = if batch.is_empty() { insert } else { "," };
                let literals: Vec<_> =
                    codecs.iter().zip(row).map(|(codec, value)| codec.literal(value)).collect();
                batch.extend([head.as_bytes(), b"(", &literals.join(&b','), b")"].concat());
                if batch.len() >= BATCH_BYTES {
                    execute(&mut self.writers, owner, std::mem::take(batch)).await?;
                }
            }
            for (owner, batch) in batches.into_iter().filter(|(_, batch)| !batch.is_empty()) {
                execute(&mut self.writers, owner, &batch).await?;
            }
        }
        Ok(())
    }

    async fn on_all(&mut self, sql: &str) -> Result<(), Failed> {
        for shard in self.shards() {
            execute(&mut self.writers, shard, sql).await?;
        }
        Ok(())
    }

    async fn query(&mut self, shard: ShardId, sql: &str) -> Result<Vec<TextRow>, Failed> {
        let rows = writer(&mut self.writers, shard)?
            .query_rows(sql.as_bytes(), TextLimits::default())
            .await;
        rows.map(texts).map_err(|error| (shard, failure(error)))
    }
}

/// Closes the connections, which have their own settings and temporary tables.
impl Drop for Servers<'_> {
    fn drop(&mut self) {
        self.readers.values_mut().chain(self.writers.values_mut()).for_each(|one| one.poison());
    }
}

/// A connection of this incarnation's account, which is fenced if the proxy loses its lease.
async fn connect(
    cluster: &Cluster,
    shard: ShardId,
    names: Names,
) -> Result<PooledConnection, Failed> {
    let lost = |error: &dyn std::fmt::Display| (shard, ShardFailure::Lost(error.to_string()));
    let mut state = SessionState::new(names, None);
    for (name, value) in SETTINGS {
        state.set_variable(name, SqlLiteral::from_trusted(value)).map_err(|error| lost(&error))?;
    }
    let connection = cluster.pools.checkout(shard, ConnRequest::from(ConnClass::default())).await;
    let mut connection = connection.map_err(|error| lost(&error))?;
    if connection.server_version().contains("MariaDB") {
        state
            .set_variable("check_constraint_checks", SqlLiteral::integer(0))
            .map_err(|error| lost(&error))?;
    }
    connection.apply(&state).await.map_err(|error| lost(&error))?;
    Ok(connection)
}

fn writer(
    writers: &mut BTreeMap<ShardId, PooledConnection>,
    shard: ShardId,
) -> Result<&mut PooledConnection, Failed> {
    writers.get_mut(&shard).ok_or((shard, ShardFailure::Lost("the shard is still joining".into())))
}

/// Returns the number of affected rows.
async fn execute(
    writers: &mut BTreeMap<ShardId, PooledConnection>,
    shard: ShardId,
    sql: impl AsRef<[u8]>,
) -> Result<u64, Failed> {
    let done = writer(writers, shard)?.query_ok(sql.as_ref()).await;
    done.map(|ok| ok.affected_rows).map_err(|error| (shard, failure(error)))
}

fn failure(error: impl Into<BackendFailure>) -> ShardFailure {
    match error.into() {
        BackendFailure::Told(error) => ShardFailure::ServerError(error),
        BackendFailure::Lost(reason) => ShardFailure::Lost(reason),
    }
}

/// Makes a server's error retryable. Once rows start to move, the change cannot be rolled back.
fn retried((shard, failure): Failed) -> Failed {
    match failure {
        ShardFailure::ServerError(error) => (shard, ShardFailure::Lost(error.message_text())),
        lost => (shard, lost),
    }
}

fn full_name(table: &Table) -> String {
    quote_qualified(&table.database, &table.name)
}

fn stored(table: &Table) -> impl Iterator<Item = &Column> {
    table.columns.iter().filter(|column| !column.generated)
}

fn type_sql(column: &Column) -> String {
    let collation =
        column.collation.as_deref().map(|name| format!(" COLLATE {}", quote_identifier(name)));
    format!("{}{}", column.column_type, collation.unwrap_or_default())
}

/// A column in its corrected collation, which a global index's table does not have yet.
fn collated(column: &Column) -> String {
    match column.collation.as_deref().and_then(ServerCollation::named) {
        Some(collation) => format!("({})", collation.convert_sql(&quote_identifier(&column.name))),
        None => quote_identifier(&column.name),
    }
}
