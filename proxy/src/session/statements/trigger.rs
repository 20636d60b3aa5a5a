//! Trigger DDL. Every shard has each trigger, and so has the catalog, for the writes whose triggers
//! the proxy fires. On the shards, the permanent, configured account creates them.

use super::binlog;
use crate::session::Session;
use shardline_backend::state::Names;
use shardline_ddl::{
    spec::{SchemaChangeSpec, name_of, object},
    statement::{
        admin::record_details,
        program::{self, Program, TRIGGER},
    },
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Catalog, TableKind},
    change::Change,
    details::{DETAILS_VERSION, DetailsChange, Trigger, TriggerOrder},
    er,
    sql::{quote_identifier, quote_string},
    swap::{Swap, SwapStep},
    version::Requires,
};
use shardline_router::{
    definer::Clauses,
    lexer::SqlMode,
    plan::{LockedTable, TableName, TriggerStatement},
    trigger::{BodyTraits, unwrap_body, wrap_body},
};
use shardline_syntax::trigger::with_database_collation;

/// ER_REFERENCED_TRG_DOES_NOT_EXIST, on MariaDB and on MySQL.
const NO_REFERENCED_TRIGGER: [u16; 2] =
    [er::REFERENCED_TRG_DOES_NOT_EXIST, er::MYSQL_REFERENCED_TRG_DOES_NOT_EXIST];

/// The table that has a trigger of this name in the catalog.
fn table_of(catalog: &Catalog, name: &TableName) -> Option<TableName> {
    let mut tables = catalog.databases.get(&name.database)?.tables.values();
    tables
        .find(|table| table.triggers().iter().any(|it| it.name == name.table))
        .map(|it| name_of(it))
}

fn record(table: &TableName, change: DetailsChange) -> Change {
    Change::ChangeDetails(Requires, table.database.clone(), table.table.clone(), change)
}

impl Session {
    /// Creates or drops a trigger on all shards, or on none.
    pub(super) async fn trigger_statement(
        &mut self,
        statement: &TriggerStatement,
        sql: &[u8],
    ) -> Result<(), Failure> {
        super::implicit_commit::commit_before(self, sql).await?;
        record_details(&self.exec.shared.ddl).await?;
        loop {
            let table = match statement {
                TriggerStatement::Create { table, .. } if self.exec.is_temporary(table) => {
                    let text = format!(
                        "Trigger's '{}' is a view, temporary table or sequence",
                        table.table
                    );
                    return Err(SqlError::of_program(
                        er::TRG_ON_VIEW_OR_TEMP_TABLE,
                        b"HY000",
                        &text,
                    )
                    .into());
                }
                TriggerStatement::Create { table, .. } => {
                    check(&self.exec.catalog(), statement, self.exec.mode())?;
                    Some(table.clone())
                }
                TriggerStatement::Drop { name, .. } => table_of(&self.exec.catalog(), name),
            };
            table.iter().try_for_each(|it| self.check_own_lock(it))?;
            // A dump creates triggers while it has their table locked.
            let lock = table
                .filter(|_| self.table_lock.is_none())
                .map(|name| LockedTable { name, writes: true });
            if let Some(lock) = &lock {
                program::wait_until_free(&mut self.exec, &object(&lock.name)).await?;
                self.lock_tables(std::slice::from_ref(lock), false, None).await?;
            }
            let is_applied = self.change_trigger(statement, sql).await;
            if lock.is_some() {
                self.unlock_tables().await?;
            }
            if is_applied? {
                return Ok(());
            }
        }
    }

    /// Returns false if another schema change came first.
    async fn change_trigger(
        &mut self,
        statement: &TriggerStatement,
        sql: &[u8],
    ) -> Result<bool, Failure> {
        let (TriggerStatement::Create { name, .. } | TriggerStatement::Drop { name, .. }) =
            statement;
        let found = Program::read(&mut self.exec, TRIGGER, name).await?;
        let mut old = table_of(&self.exec.catalog(), name);
        let mut wanted = match statement {
            TriggerStatement::Create { or_replace, .. } => {
                old.take_if(|_| found.exists() && !or_replace);
                self.trigger_creation(statement, sql, &found).await?
            }
            TriggerStatement::Drop { if_exists, .. } => {
                found.removal(*if_exists || (old.is_some() && !found.exists()))?
            }
        };
        if let Some(table) = &old {
            program::hold_table(&mut wanted, &self.exec.catalog(), table);
            wanted.changes.insert(0, record(table, DetailsChange::DropTrigger(name.table.clone())));
        }
        if wanted.swap.is_some() && self.exec.catalog().version < DETAILS_VERSION {
            return self.create_trigger_without_steps(wanted, name).await;
        }
        wanted.logged = Some(binlog::of_program(self, sql));
        program::apply(&mut self.exec, wanted).await
    }

    /// The change for a CREATE TRIGGER. It has steps, since those run as the configured account.
    async fn trigger_creation(
        &mut self,
        statement: &TriggerStatement,
        sql: &[u8],
        found: &Program<'_>,
    ) -> Result<SchemaChangeSpec, Failure> {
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
            return Err(SqlError::internal("not a CREATE TRIGGER").into());
        };
        if !if_not_exists && !or_replace {
            found.require_absent()?;
        }
        let mode = self.cell(b"SELECT @@sql_mode").await?.value.unwrap_or_default();
        let mut trigger = Trigger {
            name: name.table.clone(),
            is_before: timing.0,
            event: timing.1,
            body: body.clone(),
            sql_mode: String::from_utf8_lossy(&mode).into_owned(),
            collation: self.exec.state().names().collation().to_owned(),
            definer: self
                .definer_of(Clauses::of(sql, self.exec.mode()))
                .and_then(|it| it.runs_as().map(str::to_owned)),
        };
        let (catalog, is_mariadb) = (self.exec.catalog(), self.exec.mode().is_mariadb());
        if let Some(database) = catalog.databases.get(&name.database) {
            trigger.body =
                with_database_collation(body, &trigger.sql_mode, &database.collation, is_mariadb);
        }
        let is_recorded = catalog.has_all_details();
        let condition = if *if_not_exists { "IF NOT EXISTS " } else { "" };
        let mut create = format!(
            "CREATE TRIGGER {condition}{} {event} {}",
            quote_identifier(&name.table),
            wrap_body(body, is_recorded)
        );
        let settings = format!(
            "SET collation_connection = {}, sql_mode = {}",
            quote_string(&trigger.collation),
            quote_string(&trigger.sql_mode)
        );
        let mut forward = Vec::from(
            [format!("USE {}", quote_identifier(&name.database)), settings].map(SwapStep::new),
        );
        if *or_replace && found.exists() {
            check_order(&catalog, table, &trigger, order.as_ref(), is_mariadb)?;
            if is_mariadb {
                create.insert_str("CREATE".len(), " OR REPLACE");
            } else if table_of(&catalog, name).as_ref() != Some(table) {
                // As on MariaDB. The account may have no privileges on the other table.
                return Err(found.missing_error().into());
            } else {
                // MySQL has no OR REPLACE, so the definition is tried under another name first.
                let probe = format!("_shardline_probe_{}", self.exec.registration.id);
                let drop = format!("DROP TRIGGER IF EXISTS {probe}");
                let tried = create.replacen(&quote_identifier(&name.table), &probe, 1);
                forward
                    .extend([drop.clone(), tried, drop, found.drop_sql(true)].map(SwapStep::new));
            }
        }

        let mut wanted = found.creation(create.as_bytes());
        forward.push(SwapStep::new(create));
        wanted.swap = Some(Swap { forward, back: wanted.back.iter().map(SwapStep::new).collect() });
        program::hold_table(&mut wanted, &catalog, table);
        if is_recorded && (*or_replace || !found.exists()) {
            wanted
                .changes
                .push(record(table, DetailsChange::AddTrigger(Box::new(trigger), order.clone())));
        }
        Ok(wanted)
    }

    /// Before cluster version 4, a schema change stores only a statement and its session's settings.
    async fn create_trigger_without_steps(
        &mut self,
        mut wanted: SchemaChangeSpec,
        name: &TableName,
    ) -> Result<bool, Failure> {
        let shard =
            self.exec.catalog().shards.keys().next().copied().ok_or_else(SqlError::no_shards)?;
        let account = shardline_ddl::shard::triggers::query(
            &self.exec.shared.ddl,
            shard,
            "SELECT CURRENT_USER()",
        )
        .await?
        .concat()
        .pop()
        .flatten()
        .unwrap_or_default();
        let (user, host) = account.rsplit_once('@').unwrap_or_default();
        let definer =
            format!("DEFINER = {}@{} {TRIGGER}", quote_identifier(user), quote_identifier(host));
        wanted.forward =
            String::from_utf8_lossy(&wanted.forward).replacen(TRIGGER, &definer, 1).into_bytes();
        wanted.swap = None;

        let names = Names::new("utf8mb4", Some("utf8mb4"), self.exec.state().names().collation());
        let own = self.exec.state().clone();
        self.exec.state_mut().set_names(names.unwrap_or_else(|_| Names::utf8mb4()));
        self.exec.state_mut().set_database(Some(&name.database));
        let applied = program::apply(&mut self.exec, wanted).await;
        *self.exec.state_mut() = own;
        applied
    }
}

/// Checks FOLLOWS or PRECEDES of a replacement, which a server may do only after the old trigger is gone.
fn check_order(
    catalog: &Catalog,
    table: &TableName,
    new: &Trigger,
    order: Option<&TriggerOrder>,
    is_mariadb: bool,
) -> Result<(), SqlError> {
    let Some(TriggerOrder::Follows(other) | TriggerOrder::Precedes(other)) = order else {
        return Ok(());
    };
    let all =
        catalog.table(&table.database, &table.table).map(|it| it.triggers()).unwrap_or_default();
    let is_it = |it: &Trigger| {
        it.name != new.name
            && (&it.name, it.is_before, it.event) == (other, new.is_before, new.event)
    };
    if all.is_empty() || all.iter().any(is_it) {
        return Ok(());
    }
    let text = format!(
        "Referenced trigger '{other}' for the given action time and event type does not exist"
    );
    Err(SqlError::from_server(
        NO_REFERENCED_TRIGGER[usize::from(!is_mariadb)],
        *b"HY000",
        text.into_bytes(),
    ))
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
