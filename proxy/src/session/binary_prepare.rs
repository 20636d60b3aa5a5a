//! Binary-protocol prepared statements: prepared on a shard, then planned with their parameters.

use super::{
    Session,
    client_charset::{texts_in_utf8, with_texts},
    cursor, parameters,
    prepared::{SessionPreparedStatement, TextSyntax},
    prepared_context::PreparedContext,
    statements::sql_prepare::with_values,
};
use crate::execute::{
    Position, outgoing::Parameters, statement::Statement, statement_context::StatementContext,
};
use bytes::Bytes;
use shardline_backend::BackendStatement;
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{catalog::Catalog, er, sql::quote_identifier};
use shardline_results::answer::{Protocol, header_packets};
use shardline_router::{
    lexer::Lexer,
    plan::{Plan, Rewrite, SessionStatement, TableName},
    privileges::PrivilegeRequirement,
    reserved::is_hidden_database,
    router::Scratch,
    template::BindInput,
};
use shardline_wire::{
    column::ColumnDefinition,
    response::EofPacket,
    statement::{Execute, PrepareOk},
};
use std::{borrow::Cow, sync::Arc, time::Instant};

/// ER_UNSUPPORTED_PS: the server can run the statement but not prepare it.
const UNPREPARABLE: u16 = er::UNSUPPORTED_PS;

impl Session {
    /// COM_STMT_PREPARE.
    pub(super) async fn prepare(&mut self, sql: &[u8]) -> Result<(), Failure> {
        self.statements.set_latest(None);
        self.exec.shared.check_lease(Instant::now())?;
        self.statements.check_room(sql.len())?;
        let statement = self.describe_statement(sql, Protocol::Binary).await?;
        // Copy the text, because the packet shares its buffer with other received data.
        let id = self.statements.insert(
            Bytes::copy_from_slice(sql),
            statement.parameters.len(),
            TextSyntax::of(&self.exec),
            PreparedContext::of(&self.exec),
        );
        self.statements.set_latest(Some(id));
        self.answer_prepare(id, &statement);
        Ok(())
    }

    /// Validates a statement for preparation, and gets its parameters and columns from a shard.
    pub(super) async fn describe_statement(
        &mut self,
        sql: &[u8],
        protocol: Protocol,
    ) -> Result<Arc<BackendStatement>, Failure> {
        let catalog = super::pipeline::import::planning_catalog(self, sql);
        let mut scratch = Scratch::new();
        let mut text = Cow::Borrowed(sql);
        let mut template = self.template(&text, &catalog, &mut scratch).await;
        let rewrite = template.as_ref().ok().and_then(|template| template.rewrite());
        if matches!(rewrite, Some((Rewrite::InlineViews, _))) {
            template = self.inline_views(sql, &catalog).await?.and_then(|(written, _)| {
                self.check_text(sql, &catalog)?;
                text = Cow::Owned(written);
                self.template_of_any(&text, StatementContext::default(), &catalog, &mut scratch)
            });
        }
        let template = match template {
            Ok(template) => template,
            Err(error) => {
                return Err(self.refusal(error, sql, StatementContext::default(), &catalog).await);
            }
        };
        match template.rewrite() {
            None => {}
            Some((
                Rewrite::ExpandSearch
                | Rewrite::SetVariables
                | Rewrite::FilterSystemTables
                | Rewrite::CallFunctions,
                _,
            )) => {
                self.check_text(sql, &catalog)?;
                return self.prepare_on_shard(sql, &catalog).await;
            }
            Some((Rewrite::InlineParameters, _)) => {
                // Privileges never depend on parameter values.
                let values = vec!["0"; scratch.digest().parameters];
                self.check_text(&with_values(sql, self.exec.mode(), &values)?, &catalog)?;
                return self.prepare_on_shard(sql, &catalog).await;
            }
            Some((Rewrite::Normalize, _)) => {
                let text = shardline_router::normalize::normalize(sql, self.exec.mode());
                let text = text.map_err(|refusal| SqlError::refused(&refusal))?;
                return Box::pin(self.describe_statement(&text, protocol)).await;
            }
            Some((Rewrite::ConvertNames, _)) => {
                let examine = async |own: &mut Self, text: &[u8]| {
                    Box::pin(own.describe_statement(text, protocol)).await
                };
                return self.as_utf8(sql, examine).await;
            }
            Some((Rewrite::InlineViews, refusal)) => return Err(SqlError::refused(refusal).into()),
        }
        let parameters = template.parameter_count();
        let input = BindInput {
            sql: &text,
            literals: scratch.literals(),
            params: Some(&[]),
            session: self.exec.values(),
            catalog: &catalog,
            ids: None,
        };
        let own = if parameters == 0 { template.bind(&input).ok() } else { None };
        let statement = match own {
            Some(Plan::Session(
                SessionStatement::Prepare { .. }
                | SessionStatement::Execute { .. }
                | SessionStatement::ExecuteImmediate { .. }
                | SessionStatement::Deallocate { .. },
            )) => return Err(SqlError::not_preparable().into()),
            Some(Plan::Session(
                SessionStatement::CallOperation { .. } | SessionStatement::ReadOperations { .. },
            )) if protocol == Protocol::Binary => {
                return Err(SqlError::operation_not_prepared().into());
            }
            Some(Plan::Session(
                SessionStatement::SetFor { .. }
                | SessionStatement::ShowDefinitions(_)
                | SessionStatement::ShowWhere { .. },
            )) => self.prepare_on_shard(sql, &catalog).await?,
            Some(Plan::Session(statement)) => {
                let columns = self.columns_of(&statement).into();
                Arc::new(BackendStatement::local(columns))
            }
            Some(Plan::Ddl(_)) => Arc::new(BackendStatement::local(Box::default())),
            Some(Plan::Rewrite(_, refusal) | Plan::Refuse(refusal)) => {
                return Err(self
                    .refusal(
                        SqlError::refused(&refusal),
                        sql,
                        StatementContext::default(),
                        &catalog,
                    )
                    .await);
            }
            Some(
                Plan::Single(_)
                | Plan::Scatter(_)
                | Plan::Compute(_)
                | Plan::Write(_)
                | Plan::StagedWrite(_)
                | Plan::Steps(_),
            )
            | None => self.prepare_on_shard(sql, &catalog).await?,
        };
        if statement.parameters.len() != parameters {
            let text = "the proxy and the server disagree on the number of parameters";
            return Err(SqlError::internal(text).into());
        }
        Ok(statement)
    }

    pub(super) async fn prepare_on_shard(
        &mut self,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Result<Arc<BackendStatement>, Failure> {
        let mut last = Err(SqlError::no_shards().into());
        for shard in self.shards_for(sql, catalog) {
            let mut connection = match self.exec.connection(shard).await {
                Ok(connection) => connection,
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => {
                    last = Err(error.into());
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            let prepared = async {
                connection.apply(self.exec.state()).await?;
                Ok::<_, BackendFailure>(connection.prepare(sql).await?)
            };
            let prepared = prepared.await;
            return self.exec.put_back(connection, prepared).await;
        }
        last
    }

    /// Chooses the error for an unsupported statement. If a server rejects it too (a typo, an
    /// unknown column), the server's error is returned.
    pub(crate) async fn refusal(
        &mut self,
        error: SqlError,
        sql: &[u8],
        context: StatementContext,
        catalog: &Catalog,
    ) -> Failure {
        let verbs = ["SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE", "WITH"];
        let asks = [er::NOT_SUPPORTED_YET, er::NO_SUCH_TABLE].contains(&error.number)
            && Lexer::tokenize(sql, self.exec.mode())
                .is_ok_and(|tokens| verbs.iter().any(|verb| tokens.is_keyword(0, verb)));
        if !asks {
            return error.into();
        }
        // The server's error would reveal tables that the account may not use.
        if context.needs_privileges()
            && let Err(denied) = self.check_text(sql, catalog)
        {
            return denied.into();
        }
        match self.prepare_on_shard(sql, catalog).await {
            Err(Failure::Sql(told)) if told.is_from_server() && told.number != UNPREPARABLE => {
                told.into()
            }
            Err(Failure::Client(lost)) => lost.into(),
            Ok(_) | Err(_) => error.into(),
        }
    }

    fn answer_prepare(&mut self, id: u32, statement: &BackendStatement) {
        let head = PrepareOk {
            statement_id: id,
            columns: statement.columns.len() as u16,
            parameters: statement.parameters.len() as u16,
            warnings: statement.warnings,
        };
        self.exec.client.connection().queue_with(|out| head.encode(out));
        let (capabilities, status) =
            (self.exec.client.capabilities(), self.exec.status(Position::Only));
        for definitions in [&statement.parameters, &statement.columns] {
            let definitions: &[ColumnDefinition] = definitions;
            for definition in definitions {
                self.exec
                    .client
                    .connection()
                    .queue_with(|out| definition.encode_for(capabilities, out));
            }
            if !definitions.is_empty() && !capabilities.deprecate_eof() {
                let eof = EofPacket { warnings: 0, status };
                self.exec.client.connection().queue_with(|out| eof.encode(out));
            }
        }
    }

    /// COM_STMT_EXECUTE.
    pub(crate) async fn execute(
        &mut self,
        id: u32,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        let mut prepared = self.statements.lend(id, TextSyntax::of(&self.exec))?;
        self.exec.registration.begin("Execute", &prepared.sql, now);
        prepared.cursor = None;
        let outer = prepared.context.enter(&mut self.exec, &prepared.sql);
        let outcome = match cursor::is_wanted(payload, &prepared.sql, self.exec.mode()) {
            false => self.execute_prepared(&mut prepared, payload, now).await,
            true => Box::pin(self.open_cursor(&mut prepared, payload, now)).await,
        };
        outer.leave(&mut self.exec);
        self.statements.put_back(id, prepared);
        outcome
    }

    pub(super) async fn execute_prepared(
        &mut self,
        prepared: &mut SessionPreparedStatement,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        if prepared.long_error {
            return Err(SqlError::wrong_arguments("mysqld_stmt_send_long_data").into());
        }
        let types = prepared.types.as_deref();
        let execute = Execute::decode(payload, prepared.parameters, types, &prepared.long)
            .map_err(|_| SqlError::wrong_arguments("mysqld_stmt_execute"))?;
        let types = execute.new_types.as_deref().or(types).unwrap_or_default();
        let mut long = (!prepared.long.is_empty()).then_some(&prepared.long);
        let (texts, fetched);
        let mut values = &execute.values[..];
        if let Some(wide) = self.wide {
            texts = texts_in_utf8(wide, types, values)?;
            fetched = with_texts(values, &texts);
            // Long data is now inlined in the values.
            (values, long) = (&fetched, None);
        }
        let mut literals = parameters::literals(types, values, self.exec.mode().utf8);
        let find = || super::pipeline::row_counts::parameters(&prepared.sql, self.exec.mode());
        for number in prepared.row_counts.get_or_insert_with(find).iter() {
            if let Some(literal) = literals.get_mut(*number) {
                super::pipeline::row_counts::convert(literal);
            }
        }
        let statement = Statement {
            context: StatementContext::default(),
            sql: &prepared.sql,
            protocol: Protocol::Binary,
            parameters: Parameters { types, values, long },
            literals: Some(&literals),
            position: Position::Only,
        };
        let outcome = self.statement(statement, Some(&mut prepared.known), now).await;
        drop(literals);
        if let Some(types) = execute.new_types {
            prepared.types = Some(types);
        }
        outcome
    }

    /// COM_FIELD_LIST: returns a table's columns, as a shard describes them.
    pub(super) async fn field_list(&mut self, table: &[u8]) -> Result<(), Failure> {
        self.exec.shared.check_lease(Instant::now())?;
        self.exec.diagnostics.clear();
        let Some(database) = self.exec.state().database().filter(|name| !is_hidden_database(name))
        else {
            return Err(SqlError::no_database().into());
        };
        let catalog = self.exec.catalog();
        self.check_reach(database, &catalog)?;
        let name = String::from_utf8_lossy(table).into_owned();
        let listed = TableName { database: database.to_owned(), table: name.clone() };
        if !database.eq_ignore_ascii_case("information_schema") {
            self.check_needs(&[PrivilegeRequirement::Listing { name: listed }], &catalog)?;
        }
        let sql = format!("SELECT * FROM {} LIMIT 0", quote_identifier(&name));
        let statement = self.prepare_on_shard(sql.as_bytes(), &catalog).await?;
        let definitions = statement
            .columns
            .iter()
            .map(|column| ColumnDefinition { default: Some(None), ..column.clone() });
        let definitions: Vec<_> = definitions.collect();
        // The response is a result set header without the column count.
        let (capabilities, status) =
            (self.exec.client.capabilities(), self.exec.status(Position::Only));
        let packets = header_packets(&definitions, capabilities, status);
        let columns = &packets[1..=definitions.len()];
        self.exec.client.queue_all(columns);
        let ok = shardline_wire::OkPacket::with_status(status);
        self.exec.client.connection().queue_with(|out| {
            shardline_wire::response::encode_rows_end(&ok, capabilities, out);
        });
        Ok(())
    }
}
