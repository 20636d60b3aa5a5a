//! Trigger DDL. Every shard has each trigger and fires it for client DML. Triggers are created by
//! the permanent, configured account; Shardline's own row changes use it too, and fire none.

use crate::{
    cluster::{context::Shared, memos::SchemaVersion},
    error::{SqlError, failure::Failure},
    session::Session,
};
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
    sql::{quote_identifier, quote_qualified},
};
use shardline_router::{
    call_dependencies,
    lexer::SqlMode,
    plan::{LockedTable, TableName, TriggerStatement},
    trigger::{unwrap_body, wrap_body},
    utf8_literal,
};
use shardline_txn_driver::control::{ControlConnection, ControlError};

/// The reason why a table with triggers cannot be resharded.
pub(super) const RESHARD_REFUSAL: &str = "resharding would not copy it to the new table";
/// The server's `lock_wait_timeout`, in seconds. The cluster's table lock keeps statements away.
const WAIT_S: u32 = 3;

impl Session {
    /// Creates or drops a trigger on all shards. Creating one locks its table.
    pub(super) async fn trigger_statement(
        &mut self,
        statement: &TriggerStatement,
    ) -> Result<(), Failure> {
        self.exec.commit_implicitly().await?;
        if self.table_lock.is_some() {
            let what = "cannot create or drop a trigger while the session holds table locks";
            return Err(SqlError::not_supported(what, "run UNLOCK TABLES first").into());
        }
        let catalog = self.exec.catalog();
        if let Some(joining) = catalog.shards.values().find(|shard| catalog.is_joining(shard.id)) {
            let what = format!(
                "shard '{}' is joining the cluster and still receiving the schema",
                joining.name
            );
            return Err(SqlError::not_supported(what, "retry after the shard has joined").into());
        }
        let shards: Vec<ShardId> = catalog.shards.keys().copied().collect();
        match statement {
            TriggerStatement::Create { name, table, if_not_exists, event, body, .. } => {
                check(&catalog, statement, self.exec.mode)?;
                calls_no_reader(name, body, self.exec.mode, &catalog)?;
                drop(catalog);
                let condition = if *if_not_exists { "IF NOT EXISTS " } else { "" };
                let (own, body) = (quote_identifier(&name.table), wrap_body(body));
                let create = format!("CREATE TRIGGER {condition}{own} {event} {body}");
                let lock = LockedTable { name: table.clone(), writes: true };
                self.lock_tables(&[lock], false, None).await?;
                let made = self.make_trigger(&shards, name, &create, *if_not_exists).await;
                self.unlock_tables().await?;
                made
            }
            TriggerStatement::Drop { name, if_exists } => {
                drop(catalog);
                let full = quote_qualified(&name.database, &name.table);
                for (number, shard) in shards.into_iter().enumerate() {
                    // Once the first shard has dropped it, finish on all the others.
                    let condition = if *if_exists || number > 0 { "IF EXISTS " } else { "" };
                    self.exec
                        .on_shard(shard, format!("DROP TRIGGER {condition}{full}").as_bytes())
                        .await?;
                }
                Ok(())
            }
        }
    }

    async fn make_trigger(
        &mut self,
        shards: &[ShardId],
        name: &TableName,
        create: &str,
        may_be_there: bool,
    ) -> Result<(), Failure> {
        for (done, shard) in shards.iter().enumerate() {
            let error = match self.make_trigger_on(*shard, name, create).await {
                Err(error) => error,
                Ok(notes) => {
                    // All shards return the same notes.
                    for (number, text) in notes.into_iter().filter(|_| done == 0) {
                        self.exec.push_note(number, text);
                    }
                    continue;
                }
            };
            // Do not drop a trigger that may have existed before.
            for shard in shards.iter().take(if may_be_there { 0 } else { done }) {
                let full = quote_qualified(&name.database, &name.table);
                // Report the first error.
                let _ = self
                    .exec
                    .on_shard(*shard, format!("DROP TRIGGER IF EXISTS {full}").as_bytes())
                    .await;
            }
            return Err(match error {
                ControlError::Refused(error) => {
                    let message = error.message.to_vec();
                    SqlError::from_server(error.code, error.sql_state, message).into()
                }
                ControlError::Unreachable(reason) | ControlError::Lost(reason) => {
                    SqlError::shard_unreachable(&self.exec.shard_name(*shard), &reason).into()
                }
            });
        }
        Ok(())
    }

    async fn make_trigger_on(
        &self,
        shard: ShardId,
        name: &TableName,
        create: &str,
    ) -> Result<Vec<(u16, String)>, ControlError> {
        let control = &self.exec.shared.distributed.control;
        // Use a throwaway connection: these settings are only for the trigger, which keeps them.
        let mut connection: ControlConnection = control.new_connection(shard).await?;
        let mode =
            self.exec.state.variable("sql_mode").map_or("@@global.sql_mode", |mode| mode.as_str());
        let settings = format!(
            "SET NAMES utf8mb4 COLLATE {}, sql_mode = {mode}, lock_wait_timeout = {WAIT_S}",
            match self.exec.state.names().collation() {
                utf8 if utf8.starts_with("utf8mb4_") => utf8,
                _ => "utf8mb4_general_ci",
            }
        );
        connection.query(&settings).await?;
        connection.query(&format!("USE {}", quote_identifier(&name.database))).await?;
        connection.query(create).await?;
        let told = connection.query("SHOW WARNINGS").await?.rows.into_iter();
        let text = |value: Option<bytes::Bytes>| {
            value.map_or_else(String::new, |text| String::from_utf8_lossy(&text).into_owned())
        };
        let notes = told.filter_map(|mut row| {
            let (message, number) = (text(row.pop()?), text(row.pop()?));
            Some((number.parse().ok()?, message))
        });
        Ok(notes.collect())
    }
}

/// Restores the trigger bodies as written, in SHOW TRIGGERS and SHOW CREATE TRIGGER.
pub(super) fn show_plain(rows: &mut [Vec<Option<Vec<u8>>>]) {
    for value in rows.iter_mut().flatten().flatten() {
        if let Ok(text) = std::str::from_utf8(value) {
            *value = unwrap_body(text).into_owned().into_bytes();
        }
    }
}

/// Rejects a trigger that would misplace rows, or make a broadcast table's copies diverge.
fn check(catalog: &Catalog, statement: &TriggerStatement, mode: SqlMode) -> Result<(), SqlError> {
    let TriggerStatement::Create { table, assigned, unsteady, body, .. } = statement else {
        return Ok(());
    };
    let Some(found) = catalog.table(&table.database, &table.table) else {
        return Err(SqlError::no_such_table(&table.database, &table.table));
    };
    let refuse = |why: String, hint: &str| Err(SqlError::not_supported(why, hint));
    let name = &found.name;
    if catalog.global_indexes_of(found.id).next().is_some() {
        let why = format!(
            "table '{name}' has a global index, so its DML runs as staged writes, where \
                 triggers do not fire"
        );
        return refuse(why, "drop the index, or move the trigger's logic to the application");
    }
    let stored =
        call_dependencies::is_volatile(body.as_bytes(), mode, Some(&table.database), catalog);
    match (&found.kind, unsteady.as_deref().or(stored.then_some("a stored function"))) {
        (TableKind::Sharded(sharding), _) => {
            let keys = sharding.key_columns.iter().filter_map(|index| found.columns.get(*index));
            let is_assigned = |key: &str| assigned.iter().any(|one| one.eq_ignore_ascii_case(key));
            let mut keys = keys.map(|column| column.name.as_str());
            match keys.find(|key| is_assigned(key)) {
                Some(key) => refuse(
                    format!("the trigger assigns '{key}', a shard key column of '{name}'"),
                    "set the value in the application",
                ),
                None => Ok(()),
            }
        }
        (TableKind::Broadcast, Some(function)) => refuse(
            format!(
                "'{name}' is a broadcast table, and the result of {function} may differ between \
                 shards"
            ),
            "set the value in the application",
        ),
        (TableKind::Broadcast, None) | (TableKind::Single { .. }, _) => Ok(()),
    }
}

fn calls_no_reader(
    name: &TableName,
    body: &str,
    mode: SqlMode,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    match call_dependencies::reads_tables(body.as_bytes(), mode, Some(&name.database), catalog) {
        true => Err(SqlError::not_supported(
            format!(
                "trigger '{}' calls a function that reads tables, but would see only one shard's \
                 rows",
                name.table
            ),
            "move the logic to a procedure or to the application",
        )),
        false => Ok(()),
    }
}

/// Fails if an existing trigger calls a function that reads tables.
pub(super) async fn check_calls(shared: &Shared, shard: ShardId) -> Result<(), SqlError> {
    let sql =
        "SELECT trigger_schema, trigger_name, action_statement FROM information_schema.triggers";
    let found = shared.distributed.control.query(shard, sql).await;
    let found = found
        .map_err(|error| SqlError::shard_unreachable(&shard.to_string(), &error.to_string()))?;
    found.rows.iter().try_for_each(|row| {
        let [database, table, body] = [0, 1, 2].map(|index| {
            let value = row.get(index).and_then(|value| value.as_deref());
            String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
        });
        calls_no_reader(
            &TableName { database, table },
            &body,
            SqlMode::default(),
            &shared.meta.catalog(),
        )
    })
}

/// Fails, giving `why` as the reason, if any of these tables has a trigger.
pub(crate) async fn check_none(
    shared: &Shared,
    shard: ShardId,
    tables: &[&TableName],
    why: &str,
) -> Result<(), SqlError> {
    // CREATE TRIGGER locks its table, which changes the schema version before and after.
    let (known, version) =
        (&shared.memos.without_triggers, SchemaVersion::of(&shared.meta.catalog()));
    if tables.iter().all(|table| known.get(version, table).is_some()) {
        return Ok(());
    }
    let one = |table: &&TableName| {
        let (database, name) = (utf8_literal(&table.database), utf8_literal(&table.table));
        format!("(event_object_schema = {database} AND event_object_table = {name})")
    };
    let conditions: Vec<String> = tables.iter().map(one).collect();
    let sql = format!(
        "SELECT trigger_name, event_object_table FROM information_schema.triggers WHERE {} LIMIT 1",
        conditions.join(" OR ")
    );
    let found = shared.distributed.control.query(shard, &sql).await;
    let found = found
        .map_err(|error| SqlError::shard_unreachable(&shard.to_string(), &error.to_string()))?;
    let Some(row) = found.rows.first() else {
        tables.iter().for_each(|table| known.put(version, (*table).clone(), ()));
        return Ok(());
    };
    let name = |index: usize| {
        let name = row.get(index).and_then(Option::as_ref);
        name.map_or_else(String::new, |name| String::from_utf8_lossy(name).into_owned())
    };
    Err(SqlError::not_supported(
        format!("table '{}' has trigger '{}': {why}", name(1), name(0)),
        "drop the trigger temporarily, or move its logic to the application",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_are_known_where_rows_are_undone_and_moved() {
        assert!(
            wrap_body("SET NEW.a = 1")
                .starts_with(shardline_binlog::undo::definition::CLIENT_ONLY_TRIGGER_PREFIX)
        );
    }
}
