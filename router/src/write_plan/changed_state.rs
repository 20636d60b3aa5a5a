//! The tables and variables that a write changes for each row, and that its own expressions may use.
//! `INSERT .. SELECT balance()` sees what the triggers of its earlier rows have done to that balance.

use super::{TableChange, WritePlan, cascade_reads::CascadeReads};
use crate::{
    call_dependencies::{self, CallDependencies},
    lexer::{Lexer, TokenKind, Tokens},
    plan::TableName,
    trigger::BodyTraits,
    view::SessionView,
    write_statement::{WriteBody, WriteStatement},
};
use shardline_model::{catalog::Catalog, details::RowEvent, id::TableId};
use std::collections::BTreeSet;

/// What may differ from one row of a write to the next.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangedState {
    /// The session's database.
    database: Option<String>,
    /// The tables that the steps write.
    tables: BTreeSet<TableId>,
    /// For an UPDATE that changes nothing else, the columns that it may change, in lowercase.
    columns: Option<BTreeSet<String>>,
    /// The user variables that its triggers name or its clauses share, as [`variable_name`] returns them.
    variables: BTreeSet<String>,
    /// Whether a trigger may call a procedure, which can change anything.
    is_incomplete: bool,
    cascades: Option<CascadeReads>,
}

impl ChangedState {
    /// Returns `None` unless the statement `sql` may use what its plan changes.
    pub(super) fn of(
        plan: &WritePlan,
        statement: &WriteStatement,
        sql: &[u8],
        view: &SessionView<'_>,
        catalog: &Catalog,
    ) -> Option<Self> {
        let mut state = Self {
            database: view.database.map(str::to_owned),
            tables: plan.tables.iter().filter(|it| it.1.is_written).map(|it| *it.0).collect(),
            columns: assigned_columns(&plan.changes),
            cascades: CascadeReads::of(statement, &plan.changes),
            ..Self::default()
        };
        // If the rows may pass in batches, nothing assigns a variable.
        let written = plan.tables.values().filter(|it| it.is_written && plan.ordering.is_some());
        for table in written.map(|it| &it.table) {
            for trigger in table.triggers() {
                let mode = view.sql_mode.changed_to(&trigger.sql_mode).unwrap_or(view.sql_mode);
                let body = BodyTraits::of(&trigger.body, mode, &table.database, catalog);
                state.variables.extend(body.variables.iter().map(|it| variable_name(it)));
                state.is_incomplete |= body.may_call_procedure;
            }
        }

        // The clause that chooses a row may assign variables for the one that changes it.
        let choice = match &statement.body {
            WriteBody::Insert(it) => it.query.as_ref().filter(|_| !it.on_duplicate.is_empty()),
            WriteBody::Change(it) => Some(&it.selection),
        };
        if let Some(Ok(tokens)) = choice.map(|it| Lexer::tokenize(it, view.sql_mode)) {
            let assigned =
                (1..tokens.len()).filter(|at| tokens.kind(*at) == Some(TokenKind::Assign));
            let name = |at: usize| variable_name(&String::from_utf8_lossy(tokens.text(at - 1)));
            state.variables.extend(assigned.map(name));
        }

        let tokens = Lexer::tokenize(sql, view.sql_mode).ok()?;
        let is_used = |at: usize| {
            state.may_change_variable(&tokens, at)
                || state.affected_function(&tokens, at, catalog).is_some()
                || state.is_affected_subquery(&tokens, at)
        };
        (0..tokens.len()).any(is_used).then_some(state)
    }

    /// Whether a subquery starts at the token `at` that may see the referential actions of earlier rows.
    pub fn is_affected_subquery(&self, tokens: &Tokens<'_>, at: usize) -> bool {
        self.cascades.as_ref().is_some_and(|it| it.is_affected(tokens, at))
    }

    /// Whether the token at `at` is a user variable that may change.
    pub fn has_variable(&self, tokens: &Tokens<'_>, at: usize) -> bool {
        tokens.kind(at) == Some(TokenKind::UserVariable)
            && self.variables.contains(&variable_name(&String::from_utf8_lossy(tokens.text(at))))
    }

    /// The same, or one that a trigger's procedure could use.
    pub fn may_change_variable(&self, tokens: &Tokens<'_>, at: usize) -> bool {
        self.has_variable(tokens, at)
            || (self.is_incomplete && tokens.kind(at) == Some(TokenKind::UserVariable))
    }

    /// Returns the stored function whose name ends at the token `at`.
    pub fn function(&self, tokens: &Tokens<'_>, at: usize, catalog: &Catalog) -> Option<TableName> {
        let is_other_name = |first: usize| tokens.is_keyword(first.wrapping_sub(1), "INTO");
        if tokens.kind(at + 1) != Some(TokenKind::LeftParen) || is_other_name(at) {
            return None;
        }
        let database = match tokens.kind(at.wrapping_sub(1)) {
            Some(TokenKind::Dot) => tokens.identifier(at.wrapping_sub(2))?.into_owned(),
            _ => self.database.clone()?,
        };
        let table = tokens.identifier(at)?.into_owned();
        catalog.function(&database, &table).map(|_| TableName { database, table })
    }

    /// The same, if it has side effects or reads what may change.
    pub fn affected_function(
        &self,
        tokens: &Tokens<'_>,
        at: usize,
        catalog: &Catalog,
    ) -> Option<TableName> {
        self.function(tokens, at, catalog).filter(|TableName { database, table }| {
            self.overlaps(&call_dependencies::of_function(
                (database.clone(), table.clone()),
                catalog,
            ))
        })
    }

    fn overlaps(&self, CallDependencies { uses, tables, .. }: &CallDependencies) -> bool {
        let reads_columns = uses.all_columns
            || self.columns.as_ref().is_none_or(|it| !it.is_disjoint(&uses.columns));
        let is_changed = |id: TableId| reads_columns && self.tables.contains(&id);
        let has_state = !tables.is_empty() || !uses.variables.is_empty();
        uses.has_side_effects()
            || tables.iter().any(|it| is_changed(it.id))
            || uses.variables.iter().any(|it| self.variables.contains(&variable_name(it)))
            || (self.is_incomplete && has_state)
    }
}

/// Returns the name of a user variable without its sign and quotes, in lowercase.
fn variable_name(written: &str) -> String {
    written.strip_prefix('@').unwrap_or(written).trim_matches(['`', '\'', '"']).to_lowercase()
}

fn assigned_columns(changes: &[TableChange]) -> Option<BTreeSet<String>> {
    let [change] = changes else { return None };
    let has_others = change.triggers().next().is_some() || change.actions().next().is_some();
    if change.event != RowEvent::Update || has_others {
        return None;
    }
    let columns = change.table.columns.iter().enumerate().filter(|(at, it)| {
        let may_have_clock = ["datetime", "timestamp"].contains(&it.type_name());
        change.columns.contains(at) || it.generated || may_have_clock
    });
    Some(columns.map(|(_, it)| it.name.to_lowercase()).collect())
}
