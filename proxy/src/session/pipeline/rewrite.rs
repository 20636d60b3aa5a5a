//! Statements that are rewritten before planning: those with sequence values or WITH QUERY
//! EXPANSION, and those whose parameters must be inlined or whose identifiers must be transcoded.

use crate::{
    execute::{statement::Statement, statement_context::StatementContext},
    session::{Session, statements::sql_prepare::with_values},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::catalog::Catalog;
use shardline_router::{
    normalize,
    plan::{Refusal, Rewrite},
    search::QueryExpansion,
    sequence_values::SequenceCalls,
    template::literal_sql,
    variable_hints::VariableHints,
};
use std::{borrow::Cow, sync::Arc, time::Instant};
use xxhash_rust::xxh3::xxh3_64;

impl Session {
    /// Rewrites and runs a statement if the router's error requests that; otherwise reports it.
    pub(super) async fn rewrite_and_run(
        &mut self,
        rewrite: Rewrite,
        error: SqlError,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        match rewrite {
            Rewrite::InlineViews => Box::pin(self.run_with_inlined_views(statement, catalog)).await,
            Rewrite::CallFunctions => {
                Box::pin(self.call_functions(statement, error, catalog)).await
            }
            Rewrite::SetVariables => {
                drop(catalog);
                let hints = VariableHints::of(statement.sql, self.exec.mode()).ok_or(error)?;
                let plain = Statement { sql: &hints.sql, ..statement };
                Box::pin(self.set_for(&hints.assignments, plain)).await
            }
            Rewrite::FilterSystemTables => {
                self.check_text(statement.sql, &catalog)?;
                drop(catalog);
                Box::pin(self.run_with_filtered_tables(statement)).await
            }
            Rewrite::ExpandSearch => Box::pin(self.search_twice(statement, catalog)).await,
            Rewrite::InlineParameters if statement.literals.is_none() => {
                Err(SqlError::refused(&Refusal::syntax(error.message_text(), "")).into())
            }
            Rewrite::InlineParameters => {
                drop(catalog);
                let text = self.with_literals(&statement)?;
                self.statement(statement.written_as(&text), None, Instant::now()).await
            }
            Rewrite::Normalize => {
                drop(catalog);
                let text = normalize::normalize(statement.sql, self.exec.mode());
                let text = text.map_err(|refusal| SqlError::refused(&refusal))?;
                self.statement(Statement { sql: &text, ..statement }, None, Instant::now()).await
            }
            Rewrite::ConvertNames => {
                drop(catalog);
                let text = self.with_literals(&statement)?;
                let run = async |own: &mut Self, text: &[u8]| {
                    own.statement(statement.written_as(text), None, Instant::now()).await
                };
                Box::pin(self.as_utf8(&text, run)).await
            }
        }
    }

    /// Returns the statement's SQL with its parameters inlined.
    pub(crate) fn with_literals<'a>(
        &self,
        statement: &Statement<'a>,
    ) -> Result<Cow<'a, [u8]>, SqlError> {
        let Some(literals) = statement.literals.filter(|literals| !literals.is_empty()) else {
            return Ok(Cow::Borrowed(statement.sql));
        };
        let values: Vec<_> =
            literals.iter().map(|literal| literal_sql(literal, self.exec.mode())).collect();
        Ok(Cow::Owned(with_values(statement.sql, self.exec.mode(), &values)?))
    }

    /// Runs a statement whose privileges are checked, with its system tables replaced.
    async fn run_with_filtered_tables(&mut self, statement: Statement<'_>) -> Result<(), Failure> {
        let text = self.with_literals(&statement)?;
        let text = self
            .replace_system_tables(&text, statement.context)
            .await?
            .unwrap_or_else(|| text.into_owned());
        let context =
            StatementContext { filtered_text: Some(xxh3_64(&text)), ..statement.context.checked() };
        self.statement(Statement { context, ..statement.written_as(&text) }, None, Instant::now())
            .await
    }

    /// Fetches an INSERT's sequence values, then runs it with them inlined.
    pub(super) async fn run_with_sequence_values(
        &mut self,
        statement: Statement<'_>,
        numbers: SequenceCalls<'_>,
    ) -> Result<(), Failure> {
        let taken = self.rows_for(&numbers.query(), statement.context).await?.rows;
        let row =
            taken.first().ok_or_else(|| SqlError::internal("a sequence returned no value"))?;
        let text = numbers.written(row.iter().map(|number| number.as_deref().unwrap_or(b"NULL")));
        self.statement(Statement { sql: &text, ..statement }, None, Instant::now()).await
    }

    /// WITH QUERY EXPANSION: searches all shards, then searches again with the matches' words.
    async fn search_twice(
        &mut self,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let expansion =
            QueryExpansion::of(statement.sql, statement.literals, &self.view(), &catalog);
        let expansion = expansion
            .ok_or_else(|| SqlError::internal("cannot locate the WITH QUERY EXPANSION search"))?;
        drop(catalog);
        let found = self.rows_for(&expansion.query, statement.context).await?.rows;
        let text =
            expansion.rewrite_with_words(found.iter().flatten().filter_map(Option::as_deref));
        self.statement(Statement { sql: &text, ..statement }, None, Instant::now()).await
    }
}
