//! Runs one SQL statement of a program.

use super::{Interpreter, lacks_conversion};
use crate::{
    Host, StepError,
    frame::{Frame, InvalidCopies},
};
use shardline_backend::state::SqlLiteral;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::er;
use shardline_results::answer::Protocol;
use shardline_router::procedure::SqlTemplate;

impl<H: Host> Interpreter<'_, H> {
    pub(super) async fn run_statement(
        &mut self,
        frame: &mut Frame,
        text: &SqlTemplate,
        protocol: Protocol,
    ) -> Result<(), StepError> {
        let sql = frame.statement(text, &self.host.catalog());
        if let Some(appended) = &mut frame.appended {
            let is_added = appended.add(&sql, self.mode());
            let error = || SqlError::internal("a trigger's statement is no plain INSERT").into();
            return is_added.then_some(()).ok_or_else(error);
        }

        let copies = frame.invalid_copies(text, &self.host.catalog());
        let mut done = if copies.is_empty() {
            self.host.run_inside(&sql, protocol).await
        } else {
            Box::pin(self.copy_invalid_values(&sql, &copies, protocol)).await
        };
        let needs_function = |done: &Result<(), StepError>| matches!(done, Err(StepError::Raised(it)) if lacks_conversion(&it.error));
        // An import's source gets no functions of ours.
        if needs_function(&done)
            && self.host.catalog().import_routes().any(|(route, _)| route.is_passing())
        {
            let portable = frame.portable_statement(text, &self.host.catalog());
            done = self.host.run_inside(&portable, protocol).await;
        }
        if needs_function(&done) {
            self.make_conversions(&Vec::from_iter(frame.conversions.iter().flatten().cloned()))
                .await?;
            done = self.host.run_inside(&sql, protocol).await;
        }
        done?;

        self.host.programs_mut().affected += u64::try_from(self.values().row_count).unwrap_or(0);
        self.warned()
    }

    /// A server copies a value to a column of the same type without checking it. The literal of an invalid
    /// one needs another SQL mode.
    async fn copy_invalid_values(
        &mut self,
        sql: &[u8],
        copies: &InvalidCopies,
        protocol: Protocol,
    ) -> Result<(), StepError> {
        let own = self.state().variable("sql_mode").cloned();
        let current = self.host.query_any_shard(b"SELECT CAST(@@sql_mode AS BINARY) LIMIT 1").await;
        let names = current.map_err(StepError::Ended)?.rows.concat().pop().flatten();
        let names = String::from_utf8_lossy(names.as_deref().unwrap_or_default());
        let is_strict = |name: &&str| name.starts_with("STRICT_") || *name == "TRADITIONAL";
        let was_strict = names.split(',').any(|it| is_strict(&it));
        let mut modes = Vec::from_iter(names.split(',').filter(|it| !it.is_empty()));
        modes.retain(|it| copies.enums.is_empty() || !is_strict(it));
        // These modes have a server check even a copy.
        if copies.has_date && !names.contains("NO_ZERO_") {
            modes.push("ALLOW_INVALID_DATES");
        }
        let mode = SqlLiteral::text(modes.join(",").as_bytes(), None).map_err(SqlError::from)?;

        let scope = self.host.begin_scope(false)?;
        self.state_mut().restore_variable("sql_mode", Some(mode));
        let mut done = self.host.run_inside(sql, protocol).await;
        self.state_mut().restore_variable("sql_mode", own);
        if done.is_ok() && !copies.enums.is_empty() {
            let is_expected = |it: &SqlError| {
                it.number == er::WARN_DATA_TRUNCATED
                    && copies
                        .enums
                        .iter()
                        .any(|name| it.message_text().contains(&format!("'{name}'")))
            };
            let mut others = self.host.diagnostics().conditions();
            others.retain(|it| !is_expected(it));
            if others.is_empty() {
                self.host.diagnostics().clear();
            } else if was_strict {
                done = Err(others.remove(0).into());
            }
        }
        let ended = self.host.end_scope(scope, done.map_err(Failure::from)).await;
        ended.map_err(|failure| self.raise(failure))
    }
}
