//! Statements that the proxy implements itself, such as transaction control, USE, KILL and SHOW.

use super::{
    audit_log::AuditCategory,
    binlog, maintain, table_status,
    transactions::{self, transaction_resolve_columns, transaction_status_columns},
};
use crate::{
    execute::{
        Position,
        profile::Profile,
        statement::Statement,
        transaction::{Chain, Verb, release_sql, rollback_to_sql, savepoint_names, savepoint_sql},
    },
    session::Session,
};
use shardline_cdc::{dump::list::Selection, purge::PurgeBound};
use shardline_error::{
    SqlError,
    failure::{ClientLost, Failure},
};
use shardline_model::privileges::Privileges;
use shardline_registry::Kill;
use shardline_results::answer::{Protocol, Table};
use shardline_router::plan::{AccountStatement, SessionStatement};
use shardline_wire::column::ColumnDefinition;

impl Session {
    /// Runs a session statement and responds to the client.
    pub(crate) async fn session_statement(
        &mut self,
        statement: SessionStatement,
        sql: &[u8],
        protocol: Protocol,
        position: Position,
    ) -> Result<(), Failure> {
        match statement {
            SessionStatement::Use { database } => {
                self.use_database(&database)?;
                self.exec.track_database();
            }
            SessionStatement::Set { assignments } => Box::pin(self.set(&assignments)).await?,
            SessionStatement::Begin { read_only, consistent_snapshot } => {
                self.exec.transaction.check_may_end()?;
                self.unlock_for_transaction().await?;
                self.check_isolation()?;
                let finish = self.exec.transaction.begin(read_only, consistent_snapshot);
                self.exec.finish(finish).await?;
                if consistent_snapshot && self.exec.keeps_one_snapshot() {
                    Box::pin(self.begin_snapshots()).await?;
                }
                self.exec.pin_isolation();
            }
            SessionStatement::Commit { chain, release } => {
                return self.end_transaction(Verb::Commit, chain, release, position).await;
            }
            SessionStatement::Rollback { chain, release } => {
                return self.end_transaction(Verb::Rollback, chain, release, position).await;
            }
            SessionStatement::Savepoint { name } => {
                let name = savepoint_names::canonical(&name, self.exec.mode());
                if self.exec.transaction.savepoint(&name)? {
                    let sql = savepoint_sql(&self.exec.transaction.savepoint_name(&name));
                    if let Err(failure) = self.exec.on_branches(&sql).await {
                        // Only some branches could roll back to it.
                        let _ = self.exec.transaction.release_savepoint(&name);
                        return Err(failure);
                    }
                }
            }
            SessionStatement::RollbackTo { name } => {
                let missing = |_| SqlError::no_such_savepoint(&name);
                let name = savepoint_names::canonical(&name, self.exec.mode());
                self.exec.transaction.rollback_to(&name).map_err(missing)?;
                self.exec.connections.written_mut().keep(self.exec.transaction.writers());
                let name = self.exec.transaction.savepoint_name(&name);
                self.exec.on_branches(&rollback_to_sql(&name)).await?;
            }
            SessionStatement::ReleaseSavepoint { name } => {
                let missing = |_| SqlError::no_such_savepoint(&name);
                let name = savepoint_names::canonical(&name, self.exec.mode());
                self.exec.transaction.release_savepoint(&name).map_err(missing)?;
                let name = self.exec.transaction.savepoint_name(&name);
                self.exec.on_branches(&release_sql(&name)).await?;
            }
            SessionStatement::Prepare { name, text } => {
                Box::pin(self.prepare_text(name, text)).await?;
                self.exec.values_mut().row_count = 0;
                return self.answer_ok_saying("Statement prepared", position);
            }
            SessionStatement::Execute { name, arguments } => {
                return Box::pin(self.execute_text(&name, &arguments, position)).await;
            }
            SessionStatement::ExecuteImmediate { text, arguments } => {
                return Box::pin(self.execute_immediate(text, &arguments, position)).await;
            }
            SessionStatement::SetFor { assignments, statement } => {
                let sql = sql.get(statement).unwrap_or_default();
                let inner = Statement { protocol, ..Statement::text(sql, position) };
                return Box::pin(self.set_for(&assignments, inner)).await;
            }
            SessionStatement::Deallocate { name } => {
                if !self.statements.remove_named(&name) {
                    return Err(SqlError::unknown_statement(&name, "DEALLOCATE PREPARE").into());
                }
            }
            SessionStatement::LockTables { tables, wait_s } => {
                Box::pin(self.lock_statement(sql, Some(&tables), wait_s)).await?;
            }
            SessionStatement::LockEverything => {
                Box::pin(self.lock_statement(sql, None, None)).await?;
            }
            SessionStatement::UnlockTables => Box::pin(self.unlock_statement()).await?,
            SessionStatement::FlushTables => self.commit_implicitly().await?,
            SessionStatement::Kill { id, query_only } => {
                let kill = if query_only { Kill::Query } else { Kill::Connection };
                Box::pin(self.kill(id, kill)).await?;
            }
            SessionStatement::ShowDatabases { like } => {
                let table = self.databases_table(like.as_deref());
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowCreateTable { table } => {
                return Box::pin(self.show_create_table(&table, protocol, position)).await;
            }
            SessionStatement::ShowWarnings { errors_only, count_only, offset, limit } => {
                self.exec.diagnostics.keep_first(self.conditions_shown());
                let table = if count_only {
                    self.exec.diagnostics.count_table(errors_only)
                } else {
                    self.exec.diagnostics.table(errors_only, offset, limit)
                };
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowSessions(list) => {
                return Box::pin(self.show_sessions(list, protocol, position)).await;
            }
            SessionStatement::ShowStatus { like } => {
                return Box::pin(self.show_status(like.as_deref(), sql, protocol, position)).await;
            }
            SessionStatement::ShowVariables { global, like } => {
                let table = self.variables_table(global, &like);
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowTableStatus { database } => {
                let database = database.as_deref();
                return Box::pin(table_status::show_table_status(
                    self, sql, database, protocol, position,
                ))
                .await;
            }
            SessionStatement::MaintainTables { tables } => {
                Box::pin(super::implicit_commit::commit_before(self, sql)).await?;
                return Box::pin(maintain::maintain_tables(
                    &mut self.exec,
                    &tables,
                    sql,
                    protocol,
                    position,
                ))
                .await;
            }
            SessionStatement::ChecksumTables { tables } => {
                return Box::pin(maintain::checksum_tables(
                    &mut self.exec,
                    &tables,
                    sql,
                    protocol,
                    position,
                ))
                .await;
            }
            SessionStatement::Account(statement) => match &*statement {
                AccountStatement::SetRoles(roles) => self.set_roles(roles)?,
                statement => {
                    let change = async |own: &mut Self| own.account_statement(statement).await;
                    Box::pin(self.run_audited(AuditCategory::Accounts, sql, change)).await?;
                }
            },
            SessionStatement::Temporary(statement) => {
                return Box::pin(self.temporary_table(&statement, sql, position)).await;
            }
            SessionStatement::Call { .. } | SessionStatement::Program => {
                return Err(SqlError::internal("CALL was dispatched without its arguments").into());
            }
            SessionStatement::Routine(statement) => {
                let change = async |own: &mut Self| own.routine_statement(&statement, sql).await;
                Box::pin(self.run_audited(AuditCategory::Routines, sql, change)).await?;
            }
            SessionStatement::Trigger(statement) => {
                let change = async |own: &mut Self| own.trigger_statement(&statement, sql).await;
                Box::pin(self.run_audited(AuditCategory::Triggers, sql, change)).await?;
            }
            SessionStatement::Event => {
                return Box::pin(super::event::run(self, sql, protocol, position)).await;
            }
            SessionStatement::Handler => {
                return Box::pin(super::handler::run(self, sql, protocol, position)).await;
            }
            SessionStatement::ShowDefinitions(shown) => {
                return Box::pin(self.show_definitions(&shown, sql, protocol, position)).await;
            }
            SessionStatement::ShowWhere { show, condition } => {
                let table = Box::pin(self.shown_where(&show, &condition)).await?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowGrants { user } => {
                let table = self.grants_table(user.as_deref())?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowCreateUser { user } => {
                let table = self.create_user_table(user.as_deref())?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowShards => {
                let table = self.shards_table();
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowTransactions => {
                let table = transactions::table(&self.exec.shared, self.may(Privileges::SELECT));
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowTransactionStatus { xid } => {
                let table =
                    transactions::transaction_status_table(&self.exec, xid.as_deref()).await?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::TransactionResolve { xid, choice, shard } => {
                let table = transactions::resolve_transaction(
                    &self.exec.shared,
                    &xid,
                    choice,
                    shard.as_deref(),
                )
                .await?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ShowBinlog { files } => {
                return Box::pin(binlog::show(self, files, protocol, position)).await;
            }
            SessionStatement::ShowBinlogEvents { file, from, skipped, limit } => {
                let wanted = Selection { file, from, skipped, limit };
                let table = Box::pin(binlog::list_events(self, wanted)).await?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::PurgeBinlogTo { file } => {
                Box::pin(binlog::purge(self, PurgeBound::To(file))).await?;
            }
            SessionStatement::PurgeBinlogBefore { time } => {
                Box::pin(binlog::purge_before(self, &time)).await?;
            }
            SessionStatement::ShowJobs => {
                let table = self.jobs_table().await?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::CallOperation { procedure, arguments } => {
                let table = self.call_operation(procedure, arguments).await?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ReadOperations { tables } => {
                return self.read_operations(sql, &tables, protocol, position).await;
            }
            SessionStatement::AnalyzeSharding { statement } => {
                let table = Box::pin(self.analyze(sql.get(statement).unwrap_or_default())).await?;
                return self.exec.answer_table(&table, protocol, position);
            }
            SessionStatement::ExplainSharding { statement } => {
                let inner = sql.get(statement).unwrap_or_default();
                let table = Box::pin(self.explain(inner)).await?;
                return self.exec.answer_table(&table, protocol, position);
            }
        }
        self.exec.values_mut().row_count = 0;
        self.answer_ok_at(position)
    }

    /// Returns `max_error_count`, or the server's default for it.
    fn conditions_shown(&self) -> usize {
        let set =
            self.exec.state().variable("max_error_count").and_then(|one| one.as_str().parse().ok());
        set.unwrap_or(if self.exec.mode().is_mariadb() { 64 } else { 1_024 })
    }

    async fn end_transaction(
        &mut self,
        verb: Verb,
        chain: bool,
        release: bool,
        position: Position,
    ) -> Result<(), Failure> {
        self.exec.transaction.check_may_end()?;
        let finish = self.exec.transaction.finish(verb, if chain { Chain::Yes } else { Chain::No });
        self.exec.finish(finish).await?;
        self.exec.values_mut().row_count = 0;
        self.answer_ok_at(position)?;
        if release {
            self.exec.client.flush(&self.exec.registration.kill).await?;
            return Err(ClientLost::Quit.into());
        }
        Ok(())
    }

    /// Returns the result columns of a session statement, for COM_STMT_PREPARE.
    pub(crate) fn columns_of(&self, statement: &SessionStatement) -> Vec<ColumnDefinition> {
        match statement {
            SessionStatement::ShowDatabases { like } => {
                self.databases_table(like.as_deref()).columns
            }
            SessionStatement::ShowWarnings { errors_only, count_only: true, .. } => {
                self.exec.diagnostics.count_table(*errors_only).columns
            }
            SessionStatement::ShowWarnings { errors_only, .. } => {
                self.exec.diagnostics.table(*errors_only, 0, None).columns
            }
            SessionStatement::ShowSessions(list) => {
                super::show::processlist_table(&[], *list).columns
            }
            SessionStatement::ShowGrants { user } => {
                self.grants_table(user.as_deref()).map(|table| table.columns).unwrap_or_default()
            }
            SessionStatement::ShowCreateUser { user } => {
                self.create_user_table(user.as_deref()).map(|it| it.columns).unwrap_or_default()
            }
            SessionStatement::ShowTableStatus { .. } => Table::of_text(&TABLE_STATUS).columns,
            SessionStatement::MaintainTables { .. } => Table::of_text(&maintain::COLUMNS).columns,
            SessionStatement::ChecksumTables { .. } => {
                Table::of_text(&maintain::CHECKSUM_COLUMNS).columns
            }
            SessionStatement::ShowShards => self.shards_table().columns,
            SessionStatement::ShowTransactions => {
                transactions::table(&self.exec.shared, false).columns
            }
            SessionStatement::ShowJobs => self.jobs_columns(),
            SessionStatement::ShowBinlogEvents { .. } => binlog::event_columns().columns,
            SessionStatement::ShowBinlog { files } => {
                binlog::columns(*files, self.exec.mode().is_mariadb()).columns
            }
            SessionStatement::ShowTransactionStatus { .. } => transaction_status_columns().columns,
            SessionStatement::TransactionResolve { .. } => transaction_resolve_columns().columns,
            SessionStatement::ShowStatus { .. } | SessionStatement::ShowVariables { .. } => {
                Table::of_text(&["Variable_name", "Value"]).columns
            }
            SessionStatement::ShowCreateTable { .. } => {
                Table::of_text(&["Table", "Create Table"]).columns
            }
            SessionStatement::AnalyzeSharding { .. } => Profile::header().columns,
            SessionStatement::ExplainSharding { .. } => Table::of_text(&["Plan"]).columns,
            SessionStatement::Use { .. }
            | SessionStatement::Set { .. }
            | SessionStatement::Begin { .. }
            | SessionStatement::Commit { .. }
            | SessionStatement::Rollback { .. }
            | SessionStatement::Savepoint { .. }
            | SessionStatement::RollbackTo { .. }
            | SessionStatement::ReleaseSavepoint { .. }
            | SessionStatement::Prepare { .. }
            | SessionStatement::Execute { .. }
            | SessionStatement::ExecuteImmediate { .. }
            | SessionStatement::SetFor { .. }
            | SessionStatement::Program
            | SessionStatement::Deallocate { .. }
            | SessionStatement::CallOperation { .. }
            | SessionStatement::ReadOperations { .. }
            | SessionStatement::LockTables { .. }
            | SessionStatement::Account(_)
            | SessionStatement::Temporary(_)
            | SessionStatement::Routine(_)
            | SessionStatement::Trigger(_)
            | SessionStatement::Event
            | SessionStatement::Handler
            | SessionStatement::ShowDefinitions(_)
            | SessionStatement::ShowWhere { .. }
            | SessionStatement::Call { .. }
            | SessionStatement::LockEverything
            | SessionStatement::UnlockTables
            | SessionStatement::PurgeBinlogTo { .. }
            | SessionStatement::PurgeBinlogBefore { .. }
            | SessionStatement::FlushTables
            | SessionStatement::Kill { .. } => Vec::new(),
        }
    }
}

/// The columns of SHOW TABLE STATUS, for COM_STMT_PREPARE.
const TABLE_STATUS: [&str; 20] = [
    "Name",
    "Engine",
    "Version",
    "Row_format",
    "Rows",
    "Avg_row_length",
    "Data_length",
    "Max_data_length",
    "Index_length",
    "Data_free",
    "Auto_increment",
    "Create_time",
    "Update_time",
    "Check_time",
    "Collation",
    "Checksum",
    "Create_options",
    "Comment",
    "Max_index_length",
    "Temporary",
];
