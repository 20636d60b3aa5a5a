//! The steps of a schema change's cutover on one shard.

use super::{ShardLink, compare::key_text, foreign_keys::Incoming, replay::SIDE, sql::CopySql};
use crate::{
    MoveError,
    cutover_preparation::Anchors,
    fault,
    session::{READING, Session, WRITING, unreadable},
    state::Direction,
};
use shardline_binlog::Family;
use shardline_codec::definition::read_expressions;
use shardline_model::{
    catalog::{Catalog, Table},
    change::Change,
    er,
    repair::schema_log,
    sql::{quote_identifier, quote_qualified},
    swap::{Attachments, Constraint, DefinitionSource, SwapStep, TriggerDefinition, dry_run},
};
use shardline_mysql::connection::text;
use shardline_syntax::{ddl::ShownTable, trigger::missing_columns};
use std::time::Duration;

const WHAT: &str = "swapping the tables";
/// How long MySQL, which has no NOWAIT for table locks, may wait for them.
const LOCK_WAIT: Duration = Duration::from_millis(25);
/// Errors for a lock that was not granted.
const BUSY: [u16; 3] = [er::LOCK_WAIT_TIMEOUT, er::LOCK_DEADLOCK, er::QUERY_INTERRUPTED];

impl DefinitionSource for Session {
    type Error = MoveError;

    fn error_number(error: &MoveError) -> Option<u16> {
        let MoveError::Refused { error, .. } = error else { return None };
        Some(error.code)
    }

    fn has_global_check_names(&self) -> bool {
        self.family() == Family::Mysql
    }

    async fn constraints(&mut self, table: &Table) -> Result<Vec<Constraint>, MoveError> {
        let read = read_expressions(self, &table.database, &table.name).await;
        let name = quote_qualified(&table.database, &table.name);
        Ok(ShownTable::parse(&read.map_err(unreadable)?).detachable_constraints(&name))
    }

    fn with_database_collation(&self, trigger: &str, sql_mode: &str, collation: &str) -> String {
        let is_mariadb = self.family() == Family::Mariadb;
        shardline_syntax::trigger::with_database_collation(trigger, sql_mode, collation, is_mariadb)
    }

    async fn texts(&mut self, sql: &str) -> Result<Vec<Vec<String>>, MoveError> {
        let rows = self.one("reading a table definition", sql).await?.rows;
        let texts =
            |row: &_| (0..Vec::len(row)).map(|at| text(row, at).unwrap_or_default()).collect();
        Ok(rows.iter().map(texts).collect())
    }
}

impl ShardLink {
    /// Reads the foreign keys and triggers that must stay with the table's name. Fails if one
    /// could not be created again on the table that `direction` puts in place, with these catalog `changes`.
    pub(crate) async fn attachments(
        &mut self,
        catalog: &Catalog,
        direction: Direction,
        changes: &[Change],
    ) -> Result<Attachments, MoveError> {
        let mut session = self.take_session().await?;
        let table = catalog.table_by_id(self.job.table.id).unwrap_or(&self.job.table);
        let found = Attachments::read(&mut session, catalog, table).await?;
        let references = dry_run::references(catalog, table);
        if !references.is_empty() {
            let mut other = Session::open(SIDE, &self.endpoint, WRITING).await?;
            other.one(WHAT, &SwapStep::settings().sql).await?;
            if let Some(reason) = dry_run::rejected_key(other, table, &references).await? {
                let reason = format!("{reason}; correct the parent and resume the job");
                return Err(MoveError::Definition { table: table.name.clone(), reason });
            }
        }

        let show = format!("SHOW CREATE TABLE {}", self.job.versions(direction).0);
        let shown = session.one(WHAT, &show).await?.text(1).unwrap_or_default();
        let shown = ShownTable::parse(&shown);
        let incoming =
            self.job.mapping(direction).map(|mapping| Incoming { shown: &shown, mapping, changes });
        if let Some(reason) = incoming.and_then(|it| it.conflict(catalog, table)) {
            return Err(MoveError::Definition { table: table.name.clone(), reason });
        }
        for TriggerDefinition { name, create, sql_mode, .. } in &found.triggers {
            let Some(column) = missing_columns(create, sql_mode, &shown).pop_first() else {
                continue;
            };
            let reason = format!(
                "trigger '{name}' names column '{column}', which the table would lose; drop the trigger and resume the job"
            );
            return Err(MoveError::Definition { table: table.name.clone(), reason });
        }
        self.session = Some(session);
        Ok(found)
    }

    /// Whether no transaction uses `tables`, which are quoted names, or the receiving table.
    pub(crate) async fn is_unused(
        &mut self,
        tables: &[String],
        direction: Direction,
    ) -> Result<bool, MoveError> {
        let mut session = self.take_session().await?;
        let others: String = tables.iter().map(|name| format!(", {name} WRITE")).collect();
        let lock = format!("LOCK TABLES {} WRITE{others}", self.job.versions(direction).0);
        let locked = match session.family() {
            Family::Mariadb => session.one(WHAT, &format!("{lock} NOWAIT")).await,
            Family::Mysql => {
                let thread = session.one(WHAT, "SELECT CONNECTION_ID()").await?.text(0);
                let mut locked = std::pin::pin!(session.one(WHAT, &lock));
                match tokio::time::timeout(LOCK_WAIT, &mut locked).await {
                    Ok(locked) => locked,
                    Err(_) => {
                        let mut other = Session::open(SIDE, &self.endpoint, READING).await?;
                        other
                            .one(
                                WHAT,
                                &shardline_model::sql::kill_query(thread.unwrap_or_default()),
                            )
                            .await?;
                        locked.await
                    }
                }
            }
        };
        let is_unused = match locked {
            Err(MoveError::Refused { error, .. }) if BUSY.contains(&error.code) => false,
            locked => locked.map(|_| true)?,
        };
        session.one(WHAT, "UNLOCK TABLES").await?;
        self.session = Some(session);
        Ok(is_unused)
    }

    /// Waits for the transactions that are in doubt now, and may yet be compensated. Returns false
    /// if some still are after `limit`.
    pub(crate) async fn settle(
        &mut self,
        anchors: &mut Anchors,
        limit: Duration,
    ) -> Result<bool, MoveError> {
        let mut session = self.take_session().await?;
        let is_settled = anchors.wait_for_in_doubt(&mut session, limit).await?;
        self.session = Some(session);
        Ok(is_settled)
    }

    /// Waits until all transactions that are open now have ended.
    pub(crate) async fn wait_for_open_transactions(&mut self) -> Result<(), MoveError> {
        let mut session = self.take_session().await?;
        crate::open_transactions::wait(&mut session).await?;
        self.session = Some(session);
        Ok(())
    }

    /// Applies the last changes, and carries the AUTO_INCREMENT counter over. Nothing may write the
    /// table meanwhile.
    pub(crate) async fn drain(&mut self) -> Result<(), MoveError> {
        let (Some(mut session), Some(replay)) = (self.session.take(), &mut self.replay) else {
            return Err(MoveError::Stopped);
        };
        // Repeated duplicates end this with an error.
        while replay.catch_up(&mut session, &self.job).await.map(|_| !replay.pending.is_empty())? {}
        if self.job.table.auto_increment.is_some() {
            let shown = format!("SHOW CREATE TABLE {}", self.job.sql_name());
            if let Some(next) = session
                .one(WHAT, &shown)
                .await?
                .text(1)
                .and_then(|it| ShownTable::parse(&it).next_id())
            {
                let sql = format!("ALTER TABLE {} AUTO_INCREMENT = {next}", replay.sql.target);
                session.change_schema(WHAT, &sql).await?;
            }
        }
        self.session = Some(session);
        Ok(())
    }

    /// Fails if a revert would restore the dropped AUTO_INCREMENT `column` with a row that never had
    /// a value in it.
    pub(crate) async fn check_reverted_ids(&mut self, column: &str) -> Result<(), MoveError> {
        let (Some(mut session), Some(replay)) = (self.session.take(), &self.replay) else {
            return Err(MoveError::Stopped);
        };
        let CopySql { target, mapping, conversion, .. } = &replay.sql;
        if mapping.kept.iter().any(|it| it == column) {
            let key = key_text(conversion.identity.iter().map(|it| &it.target), "s");
            let quoted = quote_identifier(column);
            let sql = format!("SELECT {key} FROM {target} AS s WHERE {quoted} = 0 LIMIT 1");
            if let Some(key) = session.one(WHAT, &sql).await?.text(0) {
                let reason = format!(
                    "row {key} has no value for the dropped AUTO_INCREMENT column '{column}'; delete \
                     the row and resume the job, or finish the job and add the column again"
                );
                return Err(MoveError::Row { table: self.job.table.name.clone(), reason });
            }
        }
        self.session = Some(session);
        Ok(())
    }

    /// Returns the highest positive value of a column in the table that a revert puts back.
    pub(crate) async fn highest_reverted_id(&mut self, column: &str) -> Result<u64, MoveError> {
        let mut session = self.take_session().await?;
        let (table, column) = (self.job.versions(Direction::Reverse).0, quote_identifier(column));
        let sql = format!("SELECT CAST(GREATEST(MAX({column}), 0) AS UNSIGNED) FROM {table}");
        let highest = session.one(WHAT, &sql).await?.text(0).and_then(|it| it.parse().ok());
        self.session = Some(session);
        Ok(highest.unwrap_or(0))
    }

    /// Puts the table that receives rows in `direction` in place, unless it is already. With `undo`,
    /// puts the other one back.
    /// `log` has the statements for the schema log, before and after.
    pub(crate) async fn swap(
        &mut self,
        attachments: &Attachments,
        direction: Direction,
        undo: bool,
        log: Option<&[String; 2]>,
    ) -> Result<(), MoveError> {
        let mut session = self.take_session().await?;
        self.replay = None;
        let (name, (mut incoming, mut outgoing)) =
            (self.job.sql_name(), self.job.versions(direction));
        if undo {
            std::mem::swap(&mut incoming, &mut outgoing);
        }
        let rename = SwapStep::rename(&[(&name, &outgoing), (&incoming, &name)]);
        let has_happened = SwapStep::new(format!("SELECT 1 FROM {outgoing} LIMIT 0"));
        if let Some([begin, _]) = log
            && session.one(WHAT, begin).await.is_err()
        {
            for sql in schema_log::CREATE.into_iter().chain([begin.as_str()]) {
                session.one(WHAT, sql).await?;
            }
        }
        for step in attachments.around(vec![rename, has_happened], attachments) {
            match session.change_schema(WHAT, &step.sql).await {
                Err(MoveError::Refused { error, .. }) if step.tolerated.contains(&error.code) => {}
                done => done?,
            }
            fault::point("shadow.swap_step").await?;
        }
        if let Some([_, end]) = log {
            session.one(WHAT, end).await?;
        }
        if direction == Direction::Forward && !undo {
            self.record_start(&mut session, Direction::Reverse).await?;
        }
        self.session = Some(session);
        Ok(())
    }
}
