//! Corrects the defaults, ENUM members and expressions in SHOW CREATE TABLE output from which a table may be
//! created. The other lines stay as the session's time zone and SQL mode printed them.

use crate::{Cluster, spec::name_of};
use shardline_codec::{
    Endpoint, Query, ReadError, Row,
    definition::{ExactColumn, keeping_defaults, read_table},
};
use shardline_error::{
    SqlError,
    failure::{Failure, server_error},
};
use shardline_model::{catalog::Table, id::ShardId};
use shardline_router::plan::TableName;
use shardline_syntax::ddl::{Element, ShownTable};
use shardline_txn_driver::control::{ControlConnection, ControlError};
use std::{ops::Range, sync::Arc};

/// Whether the server may have replaced or rounded something in this element.
fn is_suspect(table: &ShownTable<'_>, element: &Element) -> bool {
    let Some(column) = element.column() else {
        return element.is_check() && table.line(element).contains('?');
    };
    let has_default = column.default_literal().is_some() || column.has_default_expression();
    let has_text = !column.members().is_empty() || (has_default && column.type_name != "timestamp");
    let text = &table.text[column.name_end..element.span.end];
    let may_be_replaced = !text.is_ascii() || text.contains('?') || text.contains("x'");
    let has_moment = column.default_literal().is_some() && column.type_name == "timestamp";
    (text.contains('?') && !has_moment)
        || (has_text && (may_be_replaced || has_legacy_charset(table.text)))
        || (has_default && column.type_name == "float")
        || column.constant_default(table.text.as_bytes()).is_some()
}

/// Whether a definition names a character set that may have two codes for an ASCII character.
fn has_legacy_charset(text: &str) -> bool {
    let is_plain =
        |rest: &str| ["utf8", "latin1", "ascii", "binary"].iter().any(|it| rest.starts_with(it));
    [" CHARACTER SET ", " CHARSET="].iter().any(|word| !text.split(word).skip(1).all(is_plain))
}

/// Returns `shown` with exact column definitions. Most tables need no query for that.
pub async fn correct(
    server: &mut impl Query<Error = Failure>,
    table: &TableName,
    shown: String,
) -> Result<String, Failure> {
    let parsed = ShownTable::parse(&shown);
    if !parsed.elements.iter().any(|element| is_suspect(&parsed, element)) {
        return Ok(shown);
    }
    let exact = match read_table(server, &table.database, &table.table).await {
        Ok(exact) => exact.create,
        Err(ReadError::Query(failure)) => return Err(failure),
        Err(ReadError::Inexact { reason, .. }) => return Err(inexact(table, &reason).into()),
    };
    let exact = ShownTable::parse(&exact);
    let line = |it: &Element| {
        if is_suspect(&parsed, it) { exact.line_of(it) } else { Some(parsed.line(it)) }
    };
    let lines: Option<Vec<_>> = parsed.elements.iter().map(line).collect();
    Ok(parsed.with_lines(&lines.ok_or_else(|| inexact(table, "it changed meanwhile"))?))
}

fn inexact(table: &TableName, reason: &str) -> SqlError {
    let reason = format!("cannot copy the definition of table '{}': {reason}", table.table);
    SqlError::not_supported(reason, "retry, or change that column")
}

/// Like [`correct`], over a control connection to a shard.
pub(crate) async fn correct_on_shard(
    cluster: &Cluster,
    shard: ShardId,
    table: &TableName,
    shown: String,
) -> Result<String, Failure> {
    Box::pin(correct(&mut ShardReader::new(cluster, shard), table, shown)).await
}

/// The clauses with which an ALTER TABLE of our own keeps the table's defaults, each after a comma.
pub(crate) async fn kept_defaults(
    cluster: &Cluster,
    shard: ShardId,
    table: &TableName,
) -> Result<String, SqlError> {
    let head = format!("ALTER TABLE {}", crate::spec::full_name(table));
    match Box::pin(keeping_defaults(&mut ShardReader::new(cluster, shard), &head)).await {
        Ok(mut sql) => Ok(sql.split_off(head.len())),
        Err(ReadError::Query(Failure::Sql(error))) => Err(error),
        Err(ReadError::Query(_)) => Err(SqlError::internal("a table definition could not be read")),
        Err(ReadError::Inexact { reason, .. }) => Err(inexact(table, &reason)),
    }
}

/// Reads the definition of each column from the first shard that answers.
pub async fn read_columns(
    cluster: &Cluster,
    table: &Table,
) -> Result<Arc<[ExactColumn]>, SqlError> {
    let shards: Vec<ShardId> = {
        let catalog = cluster.meta.catalog();
        catalog.shards.keys().copied().filter(|shard| !catalog.is_joining(*shard)).collect()
    };
    let mut error = SqlError::no_shards();
    for shard in shards {
        let mut server = ShardReader::new(cluster, shard);
        match read_table(&mut server, &table.database, &table.name).await {
            Ok(exact) => {
                let exact = ShownTable::parse(&exact.create);
                let text = |span: Range<usize>| exact.text[span].trim_start().to_owned();
                let read = |name: &str| {
                    let mut columns = exact.elements.iter().filter_map(Element::column);
                    let column = columns.find(|column| column.name == name)?;
                    let members = column.members().iter().cloned().map(text).collect();
                    Some(ExactColumn { default: column.default_value().map(text), members })
                };
                return Ok(table
                    .columns
                    .iter()
                    .map(|it| read(&it.name).unwrap_or_default())
                    .collect());
            }
            Err(ReadError::Query(Failure::Sql(failed))) => error = failed,
            Err(ReadError::Query(_)) => {}
            Err(ReadError::Inexact { reason, .. }) => error = inexact(&name_of(table), &reason),
        }
    }
    Err(error)
}

/// Returns where a shard's primary is.
pub fn endpoint_of(cluster: &Cluster, shard: ShardId) -> Option<Endpoint> {
    let catalog = cluster.meta.catalog();
    Some(shardline_mysql::account::endpoint(&catalog.shards.get(&shard)?.primary, &cluster.account))
}

/// A control connection that is opened on first use.
pub(crate) struct ShardReader<'a> {
    cluster: &'a Cluster,
    shard: ShardId,
    connection: Option<ControlConnection>,
}

impl<'a> ShardReader<'a> {
    pub(crate) fn new(cluster: &'a Cluster, shard: ShardId) -> Self {
        Self { cluster, shard, connection: None }
    }
}

impl Query for ShardReader<'_> {
    type Error = Failure;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Row>, Failure> {
        let failed = |error| match error {
            ControlError::Refused(error) => server_error(&error),
            error => SqlError::shard_unreachable(
                &self.cluster.meta.catalog().shard_name(self.shard),
                &error.to_string(),
            ),
        };
        let connection = match self.connection.take() {
            Some(open) => open,
            None => {
                let mut new = self
                    .cluster
                    .distributed
                    .control
                    .connection(self.shard)
                    .await
                    .map_err(failed)?;
                new.query("SET lock_wait_timeout = 5").await.map_err(failed)?;
                new
            }
        };
        let (connection, sql) = (self.connection.insert(connection), String::from_utf8_lossy(sql));
        let result =
            self.cluster.distributed.control.long_query(self.shard, connection, &sql).await;
        Ok(result.map_err(failed)?.rows)
    }

    fn endpoint(&self) -> Option<Endpoint> {
        endpoint_of(self.cluster, self.shard)
    }
}
