//! SET with values that depend on tables, session state, sequences or locks. An arbitrary server
//! cannot evaluate them, so they are planned as a query. Also `SET STATEMENT .. FOR`.

use crate::{
    execute::{statement::Statement, statement_context::StatementContext},
    session::{Session, nested::inner},
};
use shardline_backend::state::SqlLiteral;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::sql::quote_identifier;
use shardline_programs::interpreter::with_subquery_locks;
use shardline_results::answer::Protocol;
use shardline_router::{
    call_dependencies::is_plain_value, plan::Assignment, variable_hints::parse_alike,
};
use shardline_wire::connection::Overflow;
use std::time::Instant;

/// Upper bound on the size of an OK or ERR packet.
const ANSWER_BYTES_MAX: usize = 64 << 10;

impl Session {
    /// Runs a SET. As on a server, all values are evaluated before any is assigned.
    pub(crate) async fn set(&mut self, assignments: &[Assignment]) -> Result<(), Failure> {
        let (mut plain, mut values, mut names) = (assignments.to_vec(), Vec::new(), Vec::new());
        for assignment in &mut plain {
            if let Assignment::UserVariable { value, .. } | Assignment::Session { value, .. } =
                assignment
                && !is_plain_value(
                    value.as_bytes(),
                    self.exec.mode(),
                    self.exec.state().database(),
                    &self.exec.catalog(),
                )
            {
                let name = format!("_shardline_value_{}", names.len());
                values.push(std::mem::replace(value, format!("@{name}")));
                names.push(name);
            }
        }
        match assignments {
            _ if values.is_empty() => self.set_plain(assignments).await,
            [Assignment::UserVariable { name, .. }] => {
                self.assign_by_query(&values, std::slice::from_ref(name)).await
            }
            _ => {
                self.assign_by_query(&values, &names).await?;
                let set = self.set_plain(&plain).await;
                for name in &names {
                    // A NULL cannot exceed any limit.
                    let _ = self.exec.state_mut().set_user_variable(name, SqlLiteral::null());
                }
                set
            }
        }
    }

    async fn assign_by_query(
        &mut self,
        values: &[String],
        names: &[String],
    ) -> Result<(), Failure> {
        let names: Vec<String> =
            names.iter().map(|name| format!("@{}", quote_identifier(name))).collect();
        let sql = format!("SELECT ({}) INTO {} LIMIT 1", values.join("), ("), names.join(", "));
        let (observed, found_rows) = (self.exec.observed.clone(), self.exec.values().found_rows);
        let run = async |session: &mut Self, sql: &[u8]| {
            session.held(inner(sql, Protocol::Text), ANSWER_BYTES_MAX, Overflow::Drop).await
        };
        let held =
            Box::pin(with_subquery_locks(self, (sql.as_bytes(), StatementContext::default()), run))
                .await;
        self.exec.observed.counts_as(&observed);
        self.exec.values_mut().found_rows = found_rows;
        held.map(drop).map_err(Failure::from)
    }

    /// Runs a statement with temporary variable values, which are restored even on failure.
    pub(crate) async fn set_for(
        &mut self,
        assignments: &[Assignment],
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let (before, mode, settings) =
            (self.exec.state().clone(), self.exec.mode(), self.exec.settings.clone());
        let done = match self.set(assignments).await {
            Ok(()) if !parse_alike(self.exec.mode(), mode) => Err(SqlError::not_supported(
                "SET STATEMENT sets an sql_mode that changes how the statement is parsed",
                "SET SESSION sql_mode before the statement and restore it afterwards",
            )
            .into()),
            Ok(()) => {
                self.exec.client.tracked().clear();
                Box::pin(self.statement(statement, None, Instant::now())).await
            }
            Err(failure) => Err(failure),
        };
        for assignment in assignments {
            let Assignment::Session { name, .. } = assignment else { continue };
            self.exec.state_mut().restore_variable(name, before.variable(name).cloned());
        }
        *self.exec.variables.mode_mut() = mode;
        self.keep_settings(settings);
        done
    }
}
