//! Statements that are written anew before they are planned: those with views or numbers of sequences, and searches WITH QUERY EXPANSION.

use super::{Session, failure::Failure, statement::Statement};
use crate::error::SqlError;
use shardline_model::catalog::Catalog;
use shardline_router::{
    expand::{self, Reading},
    lexer::Lexer,
    numbers::Numbers,
    search::Expansion,
};
use std::{sync::Arc, time::Instant};

impl Session {
    /// Runs a statement with its views written out.
    pub(super) async fn through_views(
        &mut self,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let (text, is_hidden) = match self.without_views(statement.sql, &catalog) {
            Ok(written) => written,
            Err(error) => return Err(self.refusal(error, statement.sql, &catalog).await),
        };
        self.check_text(statement.sql, &catalog)?;
        let verbs = ["INSERT", "REPLACE", "UPDATE", "DELETE"];
        if Lexer::tokenize(statement.sql, self.mode)
            .is_ok_and(|tokens| verbs.iter().any(|verb| tokens.is_keyword(0, verb)))
        {
            // A server says whether rows may be changed through it.
            self.prepare_on_shard(statement.sql, &catalog).await?;
        }
        drop(catalog);
        let aside = is_hidden.then(|| std::mem::take(&mut self.temporary));
        self.views_written = true;
        let done =
            self.statement(Statement { sql: &text, ..statement }, None, Instant::now()).await;
        self.views_written = false;
        if let Some(temporary) = aside {
            self.temporary = temporary;
        }
        done
    }

    /// The text with its views written out, and whether it must not see the session's temporary tables, which hide theirs.
    pub(super) fn without_views(
        &self,
        sql: &[u8],
        catalog: &Arc<Catalog>,
    ) -> Result<(Vec<u8>, bool), SqlError> {
        let reading = Reading {
            database: self.state.database(),
            mode: self.mode,
            utf8: self.state.names().client_is_utf8(),
            catalog: &self.temporary.over_all(catalog),
        };
        // It needs neither those tables nor their connection.
        let is_apart = self.temporary.is_any()
            && catalog.under.is_none()
            && !self.transaction.is_transactional();
        let written = match expand::views(sql, &reading) {
            Err(_) if is_apart => {
                expand::views(sql, &Reading { catalog, ..reading }).map(|text| (text, true))
            }
            written => written.map(|text| (text, false)),
        };
        written.map_err(|refusal| SqlError::refused(&refusal))
    }

    /// Takes an INSERT's numbers, then runs it with them.
    pub(super) async fn numbers_first(
        &mut self,
        statement: Statement<'_>,
        numbers: Numbers<'_>,
    ) -> Result<(), Failure> {
        let taken = self.rows(&numbers.query()).await?.rows;
        let row = taken.first().ok_or_else(|| SqlError::internal("a sequence gave no number"))?;
        let text = numbers.written(row.iter().map(|number| number.as_deref().unwrap_or(b"NULL")));
        self.statement(Statement { sql: &text, ..statement }, None, Instant::now()).await
    }

    /// Asks all shards for the texts that a search finds, then runs the statement with their words.
    pub(super) async fn search_twice(
        &mut self,
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let expansion = Expansion::of(statement.sql, statement.literals, &self.view(), &catalog);
        let expansion =
            expansion.ok_or_else(|| SqlError::internal("a search is not found again"))?;
        drop(catalog);
        let found = self.rows(&expansion.query).await?.rows;
        let text = expansion.expanded(found.iter().flatten().filter_map(Option::as_deref));
        self.statement(Statement { sql: &text, ..statement }, None, Instant::now()).await
    }
}
