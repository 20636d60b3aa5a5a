//! Reads a table's attachments from a shard, and runs the steps of a swap there. It uses the
//! configured account, which is the definer of all triggers.

use super::{attempt_lock, shards::ShardFailure};
use crate::{Cluster, shard::definition::texts};
use shardline_backend::TextResult;
use shardline_codec::{
    Endpoint, Query, ReadError, Row,
    definition::{keeping_defaults, read_expressions},
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::Table,
    er,
    id::ShardId,
    schema::SchemaChange,
    sql::quote_qualified,
    swap::{Constraint, DefinitionSource, SwapStep},
};
use shardline_syntax::ddl::ShownTable;
use shardline_txn_driver::control::{ControlConnection, ControlError};

/// A connection of its own, because a swap changes the session's settings.
pub(crate) struct ShardDefinitions(ControlConnection, Option<Endpoint>);

impl ShardDefinitions {
    pub(crate) async fn open(cluster: &Cluster, shard: ShardId) -> Result<Self, ControlError> {
        let mut connection = cluster.distributed.control.new_connection(shard).await?;
        connection.query(&SwapStep::settings().sql).await?;
        // An existing table need not pass these checks. On MySQL, the account may lack the privilege.
        let _ = connection.query("SET innodb_strict_mode = 0").await;
        Ok(Self(connection, crate::shard::exact_definition::endpoint_of(cluster, shard)))
    }

    /// Returns a table's definition from the opening parenthesis on.
    pub(crate) async fn definition(&mut self, table: &Table) -> Result<String, ControlError> {
        let sql = format!("SHOW CREATE TABLE {}", quote_qualified(&table.database, &table.name));
        let text = self.texts(&sql).await?.into_iter().flatten().nth(1).unwrap_or_default();
        Ok(ShownTable::parse(&text).without_name_and_counter())
    }
}

impl Query for ShardDefinitions {
    type Error = ControlError;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<Row>, ControlError> {
        Ok(self.0.query(&String::from_utf8_lossy(sql)).await?.rows)
    }

    fn endpoint(&self) -> Option<Endpoint> {
        self.1.clone()
    }
}

impl DefinitionSource for ShardDefinitions {
    type Error = ControlError;

    fn error_number(error: &ControlError) -> Option<u16> {
        error.number()
    }

    fn has_global_check_names(&self) -> bool {
        !self.0.server_version().contains("MariaDB")
    }

    async fn constraints(&mut self, table: &Table) -> Result<Vec<Constraint>, ControlError> {
        let read = read_expressions(self, &table.database, &table.name).await;
        let definition = read.map_err(|error| error.into_error(ControlError::Unreachable))?;
        let name = quote_qualified(&table.database, &table.name);
        Ok(ShownTable::parse(&definition).detachable_constraints(&name))
    }

    fn with_database_collation(&self, trigger: &str, sql_mode: &str, collation: &str) -> String {
        let is_mariadb = self.0.server_version().contains("MariaDB");
        shardline_syntax::trigger::with_database_collation(trigger, sql_mode, collation, is_mariadb)
    }

    async fn texts(&mut self, sql: &str) -> Result<Vec<Vec<String>>, ControlError> {
        let rows = texts(self.0.query(sql).await?).into_iter();
        Ok(rows.map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
    }
}

/// Runs the steps on a shard, each only while `is_owner` holds: this account is not fenced.
/// For a trigger, it returns the warnings of the last.
pub(super) async fn run(
    cluster: &Cluster,
    (shard, change): (ShardId, &SchemaChange),
    steps: &[SwapStep],
    is_owner: impl Fn() -> bool,
) -> Result<TextResult, ShardFailure> {
    let failure = |error: ControlError| match error {
        ControlError::Refused(error) if error.code != er::LOCK_WAIT_TIMEOUT => {
            ShardFailure::ServerError(SqlError::from_server(
                error.code,
                error.sql_state,
                error.message.to_vec(),
            ))
        }
        error => ShardFailure::Lost(error.to_string()),
    };
    let mut server = ShardDefinitions::open(cluster, shard).await.map_err(failure)?;
    attempt_lock::check_taken(
        &server.0.query(&attempt_lock::take_sql(change.id)).await.map_err(failure)?,
    )?;
    for step in steps {
        if !is_owner() {
            return Err(ShardFailure::Lost("this proxy has lost its lease".into()));
        }
        // Replicas need that setting too.
        let lenient = if step.sql.starts_with("CREATE TABLE ") {
            "/*M! SET STATEMENT innodb_strict_mode = 0 FOR */ "
        } else {
            ""
        };
        let ran = async {
            let sql = format!("{lenient}{}", keeping_defaults(&mut server, &step.sql).await?);
            // MySQL copies a table to add a CHECK constraint.
            Ok::<_, ReadError<ControlError>>(
                cluster.distributed.control.long_query(shard, &mut server.0, &sql).await?,
            )
        };
        match ran.await {
            Ok(_) => {}
            Err(ReadError::Query(error))
                if error.number().is_some_and(|it| step.tolerated.contains(&it)) => {}
            Err(ReadError::Query(error)) => return Err(failure(error)),
            Err(inexact) => {
                return Err(ShardFailure::ServerError(SqlError::internal(inexact.to_string())));
            }
        }
    }
    if !change.is_of_program() {
        return Ok(TextResult::default());
    }
    Ok(server.0.query("SHOW WARNINGS").await.unwrap_or_default())
}
