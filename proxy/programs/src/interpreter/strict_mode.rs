//! Strict mode turns some warnings of a write into errors, but not those of the query that computes its values.

use super::Interpreter;
use crate::{Host, StepError, frame::LENIENT};
use shardline_backend::state::SqlLiteral;
use shardline_error::SqlError;
use shardline_router::lexer::contains_ignoring_case;

pub(super) fn is_strict_mode(name: &str) -> bool {
    name.starts_with("STRICT_") || name == "TRADITIONAL"
}

impl<H: Host> Interpreter<'_, H> {
    /// Fails if the last query had a warning that strict mode forbids for a value to be stored.
    pub async fn check_strict_mode(&mut self) -> Result<(), StepError> {
        let Some((number, state, text)) = self.strict_violation() else {
            return Ok(());
        };
        if !self.is_strict().await? {
            return Ok(());
        }
        Err(SqlError::from_server(number, state, text).into())
    }

    /// Whether the SQL mode is strict. Only a server knows its default.
    pub async fn is_strict(&mut self) -> Result<bool, StepError> {
        let sql = b"SELECT 1 FROM DUAL WHERE LOCATE('STRICT_', @@sql_mode) LIMIT 1";
        let found = Box::pin(self.host.query_any_shard(sql)).await;
        Ok(!found.map_err(StepError::Ended)?.rows.is_empty())
    }

    pub(super) fn strict_violation(&mut self) -> Option<(u16, [u8; 5], Vec<u8>)> {
        let is_mariadb = self.mode().is_mariadb();
        self.host.diagnostics().strict_violation(is_mariadb)
    }

    /// Returns the names in the session's SQL mode.
    pub(super) async fn sql_modes(&mut self) -> Result<Vec<String>, StepError> {
        let found = self.host.query_any_shard(b"SELECT CAST(@@sql_mode AS BINARY) LIMIT 1").await;
        let names = found.map_err(StepError::Ended)?.rows.concat().pop().flatten();
        let names = String::from_utf8_lossy(names.as_deref().unwrap_or_default());
        Ok(names.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect())
    }

    /// Runs something under another SQL mode.
    pub(super) async fn with_sql_modes<T>(
        &mut self,
        names: &[String],
        run: impl AsyncFnOnce(&mut H) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        let own = self.state().variable("sql_mode").cloned();
        let mode = SqlLiteral::text(names.join(",").as_bytes(), None).map_err(SqlError::from)?;
        self.state_mut().restore_variable("sql_mode", Some(mode));
        let done = run(self.host).await;
        self.state_mut().restore_variable("sql_mode", own);
        done
    }

    /// Runs a query for the values of a write with IGNORE. In strict mode, a warning in the argument of
    /// a [conversion](Self::column_conversion) would fail it.
    pub async fn ignoring_errors<T>(
        &mut self,
        sql: &[u8],
        run: impl AsyncFnOnce(&mut H) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        if !contains_ignoring_case(sql, format!("{LENIENT}(")) {
            return run(self.host).await;
        }
        let mut names = self.sql_modes().await?;
        names.retain(|it| !is_strict_mode(it));
        self.with_sql_modes(&names, run).await
    }
}
