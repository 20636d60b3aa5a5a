//! Runs one SQL statement of a program.

use super::{Interpreter, lacks_conversion};
use crate::{Host, StepError, frame::Frame};
use shardline_error::SqlError;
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
            let run = async |host: &mut H| host.run_inside(&sql, protocol).await;
            Box::pin(self.with_invalid_copies(&sql, &copies, run)).await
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
}
