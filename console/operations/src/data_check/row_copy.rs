//! Copies a row with the shared codec. The comparison does not use that, so it
//! can reject the copy.

use super::scan::Scan;
use shardline_admin::error::OperationError;
use shardline_codec::{
    ColumnCodec, Query, SESSION,
    definition::{TableSchema, read_table},
    generated::{RowSettings, ZoneFinder},
    push_hex,
};
use shardline_model::{catalog::Table, id::ShardId, sql::quote_identifier, time_zone_log};
use shardline_mysql::{account::endpoint, connection::Connection};
use shardline_replicate::verify::{differing_members, virtual_index::find_local_index};

/// One table on one shard, outside the transactions that lock its rows.
pub(super) struct RowSource {
    server: Connection,
    schema: TableSchema,
}

fn failed(error: impl std::fmt::Display) -> OperationError {
    OperationError::failed("data_check", error.to_string())
}

impl RowSource {
    pub(super) async fn open(
        scan: &Scan<'_>,
        shard: ShardId,
        table: &Table,
    ) -> Result<Self, OperationError> {
        let endpoint = endpoint(&scan.shard(shard)?.primary, &scan.control.account);
        let mut server = Connection::open(&endpoint).await.map_err(failed)?;
        server.one(SESSION).await.map_err(failed)?;
        // A temporary table inherits the CHECK constraints of its columns.
        server
            .one("SET unique_checks = 1 /*M! , check_constraint_checks = 0 */")
            .await
            .map_err(failed)?;
        let schema = read_table(&mut server, &table.database, &table.name).await.map_err(failed)?;
        Ok(Self { server, schema })
    }

    /// Fails if a check or a write in UTC would miss entries of an index.
    pub(super) async fn require_utc_indexes(&mut self) -> Result<(), OperationError> {
        let found = find_local_index(&mut self.server, &self.schema, usize::MAX).await;
        let Some(problem) = found.map_err(failed)? else { return Ok(()) };
        let text =
            format!("{problem}; drop it, repair again, and create it in the application's zone");
        Err(OperationError::precondition("data_check", text))
    }

    /// Fails if the numbers of `ENUM` or `SET` values mean something else in `other`.
    pub(super) fn require_same_members(&self, other: &Self) -> Result<(), OperationError> {
        let Some(column) = differing_members(&self.schema, &other.schema) else { return Ok(()) };
        let text = format!(
            "column '{column}' has different members on the shards; correct its definition first"
        );
        Err(OperationError::precondition("data_check", text))
    }

    /// Fails unless the columns of a staging table mean what this table's do.
    pub(super) fn require_same_columns(&self, staging: &Self) -> Result<(), OperationError> {
        let [own, other] = [self, staging]
            .map(|it| Vec::from_iter(it.schema.columns.iter().map(|it| (&it.name, &it.codec))));
        if own == other && differing_members(&self.schema, &staging.schema).is_none() {
            return Ok(());
        }
        let text = format!(
            "the table's columns have changed since the rows were saved; alter {} likewise, and repair again",
            staging.schema.qualified()
        );
        Err(OperationError::precondition("data_check", text))
    }

    /// Fails unless the operator has marked this staging table as reviewed. `request` says why and how.
    pub(super) fn require_reviewed(&self, request: &str) -> Result<(), OperationError> {
        if self.schema.create.contains("COMMENT='reviewed'") {
            return Ok(());
        }
        let text = format!(
            "{request}, run ALTER TABLE {} COMMENT 'reviewed', and repair again",
            self.schema.qualified()
        );
        Err(OperationError::precondition("data_check", text))
    }

    /// Whether this table has a CHECK constraint that it lacked when the rows were saved.
    pub(super) fn has_newer_checks(&self, staging: &Self) -> bool {
        let [own, saved] = [self, staging].map(|it| {
            Vec::from_iter(
                it.schema
                    .create
                    .lines()
                    .filter_map(|line| Some(line.split_once(" CHECK (")?.1.trim_end_matches(','))),
            )
        });
        own.iter().any(|it| !saved.contains(it))
    }

    /// The statements that write a row of `source`, which has this table's columns, into this table; none if no settings reproduce it.
    pub(super) async fn statements(
        &mut self,
        verb: &str,
        source: &str,
        condition: &str,
    ) -> Result<Vec<String>, OperationError> {
        let Self { server, schema } = self;
        let table = schema.qualified();
        let selected = Vec::from_iter(
            schema.stored_columns().map(|it| it.codec.select(&quote_identifier(&it.name))),
        );
        let select = format!("SELECT {} FROM {source} WHERE {condition}", selected.join(","));
        let Some(row) = Query::query(server, select.as_bytes()).await.map_err(failed)?.pop() else {
            return Ok(Vec::new());
        };
        let mut rows = [Vec::from_iter(
            schema
                .stored_columns()
                .zip(&row)
                .map(|(it, value)| literal(&it.codec, value.as_deref())),
        )];

        let settings =
            match ZoneFinder::open_for_all_stored(server, schema).await.map_err(failed)? {
                Some(mut finder) => {
                    finder.localize(server, &mut rows).await.map_err(failed)?.pop().flatten()
                }
                None => Some(RowSettings::default()),
            };
        let Some(settings) = settings else { return Ok(Vec::new()) };
        let written = schema
            .stored_columns()
            .zip(&rows[0])
            .filter(|(it, _)| it.expression.is_empty() && !it.is_period);
        let (names, values): (Vec<_>, Vec<_>) = written
            .map(|(it, value)| (quote_identifier(&it.name), String::from_utf8_lossy(value)))
            .unzip();
        // Such a key allows no REPLACE. The caller has deleted the row's old version.
        let has_period_key = schema.create.contains(" WITHOUT OVERLAPS)");
        let verb = if has_period_key { "INSERT IGNORE" } else { verb };
        let mut statements = vec![settings.statement()];
        // Only MySQL servers have it.
        if server.one(time_zone_log::CHECK_SETUP).await.is_ok() {
            statements.push(time_zone_log::CALL.to_owned());
        }
        statements.extend([
            format!("{verb} INTO {table} ({}) VALUES ({})", names.join(","), values.join(",")),
            RowSettings::default().statement(),
        ]);
        Ok(statements)
    }
}

/// A literal that is valid UTF-8.
fn literal(codec: &ColumnCodec, value: Option<&[u8]>) -> Vec<u8> {
    let (ColumnCodec::String(charset), Some(value)) = (codec, value) else {
        return codec.literal(value);
    };
    let mut sql = Vec::new();
    push_hex(&mut sql, charset, value);
    sql
}
