//! Of the errors in the rows of an INSERT, a server reports the first row's. The shards write their rows at
//! the same time, and global indexes after all of them. A staged write checks all values before any key. So a
//! later row's error may come first.

use crate::{execute::statement::Statement, session::Session};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::er;
use shardline_router::{
    router::Scratch,
    write_statement::{WriteBody, WriteStatement},
};
use shardline_rowwise::{BATCH_ROWS, is_about_row};

/// If an earlier row of an INSERT that has failed and been rolled back may have another error, repeats it
/// in row order. Of several shards' errors, a duplicate key is reported only if all are.
pub(super) async fn correct(
    session: &mut Session,
    statement: Statement<'_>,
    done: Result<(), Failure>,
) -> Result<(), Failure> {
    match done {
        Err(Failure::Sql(error)) if is_about_row(&error) && error.number != er::DUP_ENTRY => {
            Box::pin(repeat(session, statement, error)).await
        }
        done => done,
    }
}

async fn repeat(
    session: &mut Session,
    statement: Statement<'_>,
    error: SqlError,
) -> Result<(), Failure> {
    let catalog = session.exec.catalog_of(statement.sql);
    let write = WriteStatement::of(&session.with_literals(&statement)?, &session.view(), &catalog);
    let has_rows = |it: &WriteBody| matches!(it, WriteBody::Insert(it) if (2..=BATCH_ROWS).contains(&it.rows.len()));
    if !write.is_some_and(|it| it.returning.is_none() && has_rows(&it.body)) {
        return Err(error.into());
    }

    let template =
        session.template_of_any(statement.sql, statement.context, &catalog, &mut Scratch::new())?;
    let plan = template.write_plan(statement.sql, &session.view(), &catalog).filter(|_| {
        !statement.context.is_write_step()
            && template.side_effects().is_none()
            && !template.traits().assigns_variables
    });
    let Some(plan) = plan else { return Err(error.into()) };
    if !super::write_steps::can_roll_back_all(&session.exec, plan).await {
        return Err(error.into());
    }

    let diagnostics = session.exec.diagnostics.clone();
    match session.run_write_steps(plan, statement, catalog).await {
        // The first attempt has numbered the row within the whole statement.
        Err(Failure::Sql(first)) if first.number == error.number => {
            session.exec.diagnostics = diagnostics;
            Err(error.into())
        }
        done => done,
    }
}
