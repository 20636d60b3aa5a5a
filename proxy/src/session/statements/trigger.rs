//! Trigger DDL. Every shard has each trigger, and so has the catalog, for the writes whose triggers
//! the proxy fires. On the shards, the permanent, configured account creates them.

use super::ddl::admin::record_details;
use crate::cluster::schema::{TextRow, name_of, texts};
use crate::{
    cluster::{context::Shared, memos::SchemaVersion},
    error::{SqlError, failure::Failure},
    session::Session,
};
use shardline_meta_client::ProposeError;
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
    sql::{quote_identifier, quote_qualified},
};
use shardline_model::{
    change::Change,
    details::{DetailsChange, Trigger},
    version::Requires,
};
use shardline_router::{
    call_dependencies,
    lexer::SqlMode,
    plan::{LockedTable, TableName, TriggerStatement},
    trigger::{unwrap_body, wrap_body},
    utf8_literal,
};
use shardline_router::{definer::Clauses, reserved::ROW_BY_ROW, trigger::BodyTraits};
use shardline_txn_driver::control::{ControlConnection, ControlError};

/// The FROM and WHERE clauses for the triggers from before cluster version 4, or from a server.
const UNRECORDED: &str =
    "FROM information_schema.triggers WHERE LOCATE('{mark}', action_statement) = 0";
const RECREATE: &str =
    "drop the trigger, and create it again through Shardline at cluster version 4";
/// The server's `lock_wait_timeout`, in seconds. The cluster's table lock keeps statements away.
const WAIT_S: u32 = 3;

impl Session {
    /// Creates or drops a trigger on all shards. Creating one locks its table.
    pub(super) async fn trigger_statement(
        &mut self,
        statement: &TriggerStatement,
        sql: &[u8],
    ) -> Result<(), Failure> {
        super::implicit_commit::commit_before(self, sql).await?;
        record_details(&self.exec.shared).await?;
        let catalog = self.exec.catalog();
        if let Some(joining) = catalog.shards.values().find(|shard| catalog.is_joining(shard.id)) {
            let what = format!(
                "shard '{}' is joining the cluster and still receiving the schema",
                joining.name
            );
            return Err(SqlError::not_supported(what, "retry after the shard has joined").into());
        }
        let shards: Vec<ShardId> = catalog.shards.keys().copied().collect();
        let (TriggerStatement::Create { name, .. } | TriggerStatement::Drop { name, .. }) =
            statement;
        let tables =
            catalog.databases.get(&name.database).into_iter().flat_map(|it| it.tables.values());
        let mut tables =
            tables.filter(|table| table.triggers().iter().any(|it| it.name == name.table));
        let existing = tables.next().map(|table| name_of(table));
        let table = match statement {
            TriggerStatement::Create { table, .. } => {
                check(&catalog, statement, self.exec.mode)?;
                Some(table.clone())
            }
            TriggerStatement::Drop { .. } => existing.clone(),
        };
        drop(catalog);
        // A dump creates triggers while it has their table locked.
        let lock = table
            .filter(|_| self.table_lock.is_none())
            .map(|name| LockedTable { name, writes: true });
        if let Some(lock) = &lock {
            self.lock_tables(std::slice::from_ref(lock), false, None).await?;
        }
        let done = match statement {
            TriggerStatement::Create { .. } => {
                self.create_trigger(&shards, statement, sql, existing).await
            }
            TriggerStatement::Drop { if_exists, .. } => {
                self.drop_trigger(&shards, name, *if_exists, existing).await
            }
        };
        if lock.is_some() {
            self.unlock_tables().await?;
        }
        done
    }

    /// Creates a trigger. `existing` is the table that has a trigger of this name in the catalog.
    async fn create_trigger(
        &mut self,
        shards: &[ShardId],
        statement: &TriggerStatement,
        sql: &[u8],
        mut existing: Option<TableName>,
    ) -> Result<(), Failure> {
        let TriggerStatement::Create {
            name,
            table,
            if_not_exists,
            or_replace,
            event,
            timing,
            order,
            body,
            ..
        } = statement
        else {
            return Ok(());
        };
        let is_recorded = self.exec.catalog().has_all_details();
        let condition = if *if_not_exists { "IF NOT EXISTS " } else { "" };
        let create = format!(
            "CREATE TRIGGER {condition}{} {event} {}",
            quote_identifier(&name.table),
            wrap_body(body, is_recorded)
        );
        let settings = self.cell(b"SELECT @@sql_mode").await?.value.unwrap_or_default();
        let trigger = Trigger {
            name: name.table.clone(),
            is_before: timing.0,
            event: timing.1,
            body: body.clone(),
            sql_mode: String::from_utf8_lossy(&settings).into_owned(),
            collation: self.trigger_collation().to_owned(),
            definer: self
                .definer_of(Clauses::of(sql, self.exec.mode))
                .and_then(|it| it.runs_as().map(str::to_owned)),
        };
        if *or_replace {
            // A server checks the definition before it finds that the name is taken.
            const ER_TRG_ALREADY_EXISTS: u16 = 1359;
            if existing.is_some()
                && let Err(failure) = self.make_trigger(&shards[..1], name, &create, true).await
                && !matches!(&failure, Failure::Sql(error) if error.number == ER_TRG_ALREADY_EXISTS)
            {
                return Err(failure);
            }
            self.drop_trigger(shards, name, true, existing.take()).await?;
            self.exec.diagnostics.clear();
        }
        let unrecorded = unrecorded(&self.exec.shared, shards[0], &[table]).await?;
        let is_new = is_recorded
            && existing.is_none()
            && unrecorded.iter().all(|(other, _)| *other != name.table);
        // No shard may fire a trigger that the proxies do not know.
        if is_new {
            self.record_trigger(table, DetailsChange::AddTrigger(Box::new(trigger), order.clone()))
                .await?;
        }
        let made = self.make_trigger(shards, name, &create, *if_not_exists).await;
        if is_new && made.is_err() {
            self.record_trigger(table, DetailsChange::DropTrigger(name.table.clone())).await?;
        }
        made
    }

    async fn drop_trigger(
        &mut self,
        shards: &[ShardId],
        name: &TableName,
        if_exists: bool,
        table: Option<TableName>,
    ) -> Result<(), Failure> {
        let full = quote_qualified(&name.database, &name.table);
        for (number, shard) in shards.iter().enumerate() {
            // Once it is known to exist, finish on all shards.
            let condition =
                if if_exists || number > 0 || table.is_some() { "IF EXISTS " } else { "" };
            self.exec
                .on_shard(*shard, format!("DROP TRIGGER {condition}{full}").as_bytes())
                .await?;
        }
        match table {
            Some(table) => Ok(self
                .record_trigger(&table, DetailsChange::DropTrigger(name.table.clone()))
                .await?),
            None => Ok(()),
        }
    }

    async fn record_trigger(
        &self,
        table: &TableName,
        change: DetailsChange,
    ) -> Result<(), SqlError> {
        let change =
            Change::ChangeDetails(Requires, table.database.clone(), table.table.clone(), change);
        match self.exec.shared.meta.propose(change).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Rejected(why)) => Err(SqlError::invalid_sharding(why.to_string())),
            Err(error) => Err(SqlError::metadata_unavailable("the trigger", &error.to_string())),
        }
    }

    fn trigger_collation(&self) -> &str {
        Some(self.exec.state.names().collation())
            .filter(|it| it.starts_with("utf8mb4_"))
            .unwrap_or("utf8mb4_general_ci")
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
        let mode = self
            .exec
            .state
            .variable("sql_mode")
            .map_or(shardline_model::session_defaults::default_of("sql_mode"), |mode| {
                mode.as_str()
            });
        let settings = format!(
            "SET NAMES utf8mb4 COLLATE {}, sql_mode = {mode}, lock_wait_timeout = {WAIT_S}",
            self.trigger_collation(),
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

/// Rejects a trigger that the proxy would have to fire but cannot.
fn check(catalog: &Catalog, statement: &TriggerStatement, mode: SqlMode) -> Result<(), SqlError> {
    let TriggerStatement::Create { name, table, body, .. } = statement else { return Ok(()) };
    let found = catalog.table(&table.database, &table.table);
    let found = found.ok_or_else(|| SqlError::no_such_table(&table.database, &table.table))?;
    let traits = BodyTraits::of(body, mode, &table.database, catalog);
    let is_key =
        |name: &String| found.key_column_names().iter().any(|key| key.eq_ignore_ascii_case(name));
    let is_native = traits.is_row_only()
        && !traits.assigned.iter().any(is_key)
        && !(traits.is_volatile && found.kind == TableKind::Broadcast)
        && catalog.global_indexes_of(found.id).next().is_none();
    if is_native || catalog.has_all_details() {
        return Ok(());
    }
    Err(SqlError::not_supported(
        format!(
            "trigger '{}' must be fired by the proxies, which needs cluster version 4",
            name.table
        ),
        "finish the upgrade with `shardline cluster finalize`",
    ))
}

/// Fails if a trigger that only the servers have calls a function that uses tables.
pub(super) async fn check_calls(shared: &Shared, shard: ShardId) -> Result<(), SqlError> {
    let sql = format!("SELECT trigger_name, trigger_schema, action_statement {UNRECORDED}");
    let catalog = Catalog::clone(&shared.meta.catalog());
    for row in query(shared, shard, &sql).await? {
        let [Some(name), Some(database), Some(body)] = row.as_slice() else { continue };
        if call_dependencies::reads_tables(
            body.as_bytes(),
            SqlMode::default(),
            Some(database),
            &catalog,
        ) {
            return Err(SqlError::not_supported(
                format!(
                    "trigger '{name}' calls a function that reads tables, but would see only one shard's rows"
                ),
                RECREATE,
            ));
        }
    }
    Ok(())
}

/// Fails, giving `why` as the reason, if one of these tables has a trigger that the catalog lacks.
pub(crate) async fn check_all_recorded(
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
    if let Some((name, table)) = unrecorded(shared, shard, tables).await?.first() {
        let reason =
            format!("table '{table}' has trigger '{name}', which only the servers can fire: {why}");
        return Err(SqlError::not_supported(reason, RECREATE));
    }
    tables.iter().for_each(|table| known.put(version, (*table).clone(), ()));
    Ok(())
}

/// Returns the names and tables of these tables' triggers that the catalog lacks.
async fn unrecorded(
    shared: &Shared,
    shard: ShardId,
    tables: &[&TableName],
) -> Result<Vec<(String, String)>, SqlError> {
    let one = |table: &&TableName| {
        let (database, name) = (utf8_literal(&table.database), utf8_literal(&table.table));
        format!("(event_object_schema = {database} AND event_object_table = {name})")
    };
    let conditions: Vec<String> = tables.iter().map(one).collect();
    let sql = format!(
        "SELECT trigger_name, event_object_table {UNRECORDED} AND ({})",
        conditions.join(" OR ")
    );
    let rows = query(shared, shard, &sql).await?.into_iter();
    Ok(rows.filter_map(|mut row| Some((row.swap_remove(0)?, row.pop()??))).collect())
}

async fn query(shared: &Shared, shard: ShardId, sql: &str) -> Result<Vec<TextRow>, SqlError> {
    let rows = shared.distributed.control.query(shard, &sql.replace("{mark}", ROW_BY_ROW)).await;
    rows.map(texts)
        .map_err(|error| SqlError::shard_unreachable(&shard.to_string(), &error.to_string()))
}
