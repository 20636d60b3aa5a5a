//! The session settings that a prepared statement keeps from its preparation.

use crate::execute::Executor;
use shardline_backend::state::{Names, SqlLiteral};
use shardline_router::lexer::contains_ignoring_case;
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind},
    mode_change::execution_mode,
};

/// The settings that give a statement's text its meaning.
#[derive(Clone, Debug, Default)]
pub(crate) struct PreparedContext {
    database: Option<Box<str>>,
    /// `None` for the default.
    sql_mode: Option<SqlLiteral>,
    /// `collation_connection`, which string literals have.
    collation: Box<str>,
}

/// The session's own settings, where a statement has replaced them.
pub(super) struct OuterContext {
    database: Option<Box<str>>,
    variables: Option<Box<OuterVariables>>,
}

struct OuterVariables {
    sql_mode: Option<(Option<SqlLiteral>, SqlMode)>,
    /// With [`SqlMode::utf8`].
    names: Option<(Names, bool)>,
}

impl PreparedContext {
    pub(super) fn of(exec: &Executor) -> Self {
        Self {
            database: exec.state().database().map(Into::into),
            sql_mode: exec.state().variable("sql_mode").cloned(),
            collation: exec.state().names().collation().into(),
        }
    }

    /// Gives the session these settings for one execution of `sql`.
    #[inline]
    pub(super) fn enter(&self, exec: &mut Executor, sql: &[u8]) -> OuterContext {
        let is_unchanged = exec.state().variable("sql_mode") == self.sql_mode.as_ref()
            && exec.state().names().collation() == &*self.collation;
        OuterContext {
            database: switch_database(exec, self.database.as_deref()),
            variables: if is_unchanged { None } else { self.set_variables(exec, sql) },
        }
    }

    #[cold]
    fn set_variables(&self, exec: &mut Executor, sql: &[u8]) -> Option<Box<OuterVariables>> {
        let tokens = Lexer::tokenize(sql, exec.mode()).ok()?;
        let has = |kind: TokenKind| tokens.iter().any(|it| it.kind == kind);
        // A statement that reads or assigns a variable must find the session's value.
        let may_name_variable = |at: &usize| match tokens[*at].kind {
            TokenKind::SystemVariable => true,
            TokenKind::Word | TokenKind::QuotedIdentifier => tokens.is_keyword(0, "SET"),
            _ => tokens.is_keyword(0, "SHOW"),
        };
        let mentions = |name: &[u8]| {
            let mut texts = (0..tokens.len()).filter(may_name_variable).map(|at| tokens.text(at));
            texts.any(|text| contains_ignoring_case(text, name))
        };
        let uses_collation = mentions(b"collation_connection")
            || (tokens.is_keyword(0, "SET") && (mentions(b"names") || mentions(b"char")));

        let sql_mode = if mentions(b"sql_mode") { None } else { self.set_sql_mode(exec) };
        let own = exec.state().names().clone();
        // MariaDB gives parameters the collation of the execution. Both servers convert them to its
        // character set.
        let keeps_parameters = !has(TokenKind::Parameter)
            || (!exec.mode().is_mariadb()
                && own.collation().split('_').next() == self.collation.split('_').next());
        let names = Names::new(own.client(), own.results(), &self.collation).ok();
        let names = names.filter(|it| {
            *it != own && has(TokenKind::String) && keeps_parameters && !uses_collation
        });
        let names = names.map(|names| {
            let utf8 = std::mem::replace(&mut exec.variables.mode_mut().utf8, names.are_utf8());
            exec.state_mut().set_names(names);
            (own, utf8)
        });
        Some(Box::new(OuterVariables { sql_mode, names }))
    }

    fn set_sql_mode(&self, exec: &mut Executor) -> Option<(Option<SqlLiteral>, SqlMode)> {
        let own = exec.state().variable("sql_mode").cloned();
        let [prepared, current] = [&self.sql_mode, &own]
            .map(|it| exec.shared.distributed.server_defaults.mode_names(it.as_ref()));
        let names = execution_mode(&prepared, &current, exec.mode().is_mariadb())?;
        let mode = exec.mode().changed_to(&names).ok()?;
        exec.state_mut()
            .set_variable("sql_mode", SqlLiteral::text(names.as_bytes(), None).ok()?)
            .ok()?;
        Some((own, std::mem::replace(exec.variables.mode_mut(), mode)))
    }
}

impl OuterContext {
    /// Puts the session's settings back.
    #[inline]
    pub(super) fn leave(self, exec: &mut Executor) {
        switch_database(exec, self.database.as_deref());
        let Some(variables) = self.variables else { return };
        if let Some((names, utf8)) = variables.names {
            exec.state_mut().set_names(names);
            exec.variables.mode_mut().utf8 = utf8;
        }
        if let Some((value, mode)) = variables.sql_mode {
            *exec.variables.mode_mut() =
                SqlMode { utf8: exec.mode().utf8, utf8_names: exec.mode().utf8_names, ..mode };
            match value {
                // It was stored before, so it fits.
                Some(value) => drop(exec.state_mut().set_variable("sql_mode", value)),
                None => exec.state_mut().set_variable_default("sql_mode"),
            }
        }
    }
}

/// Returns the previous default database if it was different.
#[inline]
fn switch_database(exec: &mut Executor, database: Option<&str>) -> Option<Box<str>> {
    let database = database?;
    let before = exec.state().database().filter(|before| *before != database)?.into();
    exec.state_mut().set_database(Some(database));
    Some(before)
}
