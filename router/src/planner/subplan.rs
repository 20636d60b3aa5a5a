//! Plans a query that was extracted or generated from a statement as if a client had sent it.

use super::{scatter::ScatterForm, select::ReadForm};
use crate::{
    digest::Digest,
    lexer::{Lexer, SqlMode},
    plan::{Plan, Scatter},
    planner,
    template::{BindInput, PlanForm, Template},
    view::SessionView,
};

/// A planned query with the values of one execution.
pub(super) struct Subplan<'a> {
    pub(super) template: Template,
    digest: Digest,
    input: BindInput<'a>,
}

impl<'a> Subplan<'a> {
    /// Plans the SQL and parameters of `input`. Its literals are ignored and scanned again.
    pub(super) fn of(
        input: BindInput<'a>,
        database: Option<&str>,
        sql_mode: SqlMode,
    ) -> Option<Self> {
        let view = SessionView { database, sql_mode, allow_explicit_ids: false };
        let mut digest = Digest::new();
        digest.scan(input.sql, sql_mode).ok()?;
        let tokens = Lexer::tokenize(input.sql, sql_mode).ok()?;
        let template = planner::plan(&tokens, &view, input.catalog).ok()?;
        Some(Self { template, digest, input })
    }

    pub(super) fn input(&self) -> BindInput<'_> {
        BindInput { literals: &self.digest.literals, ids: None, ..self.input }
    }

    /// The scatter form; `None` if the query cannot run as a scatter for any values.
    pub(super) fn form(&self) -> Option<&ScatterForm> {
        let PlanForm::Read(ReadForm { scatter, .. }) = self.template.form() else { return None };
        scatter.as_deref().ok()
    }

    /// The scatter plan for these values; `None` if the plan is of another kind.
    pub(super) fn scatter(&self) -> Option<Scatter> {
        let Ok(Plan::Scatter(scatter)) = self.template.bind(&self.input()) else { return None };
        Some(scatter)
    }
}
