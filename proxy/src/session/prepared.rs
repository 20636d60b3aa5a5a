//! A session's prepared statements: ids, SQL, parameter types and long data. Bounded; no I/O.

use super::{cursor::Cursor, prepared_context::PreparedContext};
use crate::{config::Limits, execute::Executor};
use bytes::Bytes;
use shardline_error::SqlError;
use shardline_model::id::Epoch;
use shardline_router::{
    lexer::SqlMode,
    mode_change::{quotes_alike, respell},
    router::Scratch,
    template::{LiteralSpan, Template},
    view::SessionView,
};
use shardline_wire::{
    attributes::NamedParameterType,
    reader::DecodeError,
    statement::{LongData, ParameterTypes},
};
use std::{collections::HashMap, sync::Arc};

/// The id with which a MariaDB client refers to its most recently prepared statement.
const LATEST: u32 = u32::MAX;

/// How the session reads quotes and characters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TextSyntax<'a> {
    pub(crate) mode: SqlMode,
    /// `character_set_client`, as the servers get it.
    pub(crate) charset: &'a str,
}

impl<'a> TextSyntax<'a> {
    #[inline]
    pub(crate) fn of(exec: &'a Executor) -> Self {
        Self { mode: exec.mode(), charset: exec.state().names().client() }
    }
}

/// One prepared statement.
#[derive(Debug)]
pub(crate) struct SessionPreparedStatement {
    /// The client's SQL text, or what means the same in `mode`.
    pub(crate) sql: Bytes,
    mode: SqlMode,
    /// The character set of the text; `None` if it is ASCII.
    charset: Option<Box<str>>,
    /// What it counts against the session's limit.
    bytes: usize,
    /// The settings that it was prepared with, and runs with.
    pub(crate) context: PreparedContext,
    /// The number of `?` markers.
    pub(crate) parameters: usize,
    /// Indexes of the parameters that are row counts; `None` before the first execution.
    pub(super) row_counts: Option<Box<[usize]>>,
    /// The parameter types of the last execution.
    pub(crate) types: Option<ParameterTypes>,
    /// The parameters that the last execution sent, if it had query attributes.
    pub(super) sent: Option<Vec<NamedParameterType>>,
    /// Long data for the next execution.
    pub(crate) long: LongData,
    /// Long data was rejected; the next execution reports the error.
    pub(crate) long_error: bool,
    /// The last execution had long data.
    pub(super) had_long: bool,
    /// The template cached by the last execution.
    pub(crate) known: Option<CachedTemplate>,
    /// The open cursor of the last execution.
    pub(super) cursor: Option<Box<Cursor>>,
}

impl SessionPreparedStatement {
    /// Makes the text mean under the session's settings what it meant when it was prepared.
    ///
    /// # Errors
    /// No text does.
    #[inline]
    fn adapt(&mut self, now: TextSyntax<'_>) -> Result<(), SqlError> {
        let is_utf8 = |name: &str| name.starts_with("utf8");
        if let Some(charset) = self.charset.as_deref()
            && charset != now.charset
            && !(is_utf8(charset) && is_utf8(now.charset))
        {
            return Err(SqlError::needs_reprepare("character_set_client"));
        }
        if !quotes_alike(self.mode, now.mode) {
            let sql = respell(&self.sql, self.mode, now.mode)
                .ok_or_else(|| SqlError::needs_reprepare("NO_BACKSLASH_ESCAPES"))?;
            (self.sql, self.mode, self.known) = (sql.into(), now.mode, None);
        }
        Ok(())
    }
}

/// A cached template, valid while the epoch and the session's parsing context are unchanged.
#[derive(Debug)]
pub(crate) struct CachedTemplate {
    epoch: Epoch,
    database: Option<Box<str>>,
    mode: SqlMode,
    allow_explicit_ids: bool,
    /// The statement's template.
    pub(crate) template: Arc<Template>,
    /// The spans of the literals in the SQL text.
    pub(crate) literals: Box<[LiteralSpan]>,
}

impl CachedTemplate {
    /// Caches a template that was just prepared with `scratch`.
    pub(crate) fn new(
        view: &SessionView<'_>,
        epoch: Epoch,
        template: Arc<Template>,
        scratch: &Scratch,
    ) -> Self {
        CachedTemplate {
            epoch,
            database: view.database.map(Into::into),
            mode: view.sql_mode,
            allow_explicit_ids: view.allow_explicit_ids,
            template,
            literals: scratch.literals().into(),
        }
    }

    /// Whether the template is still valid for this session view and epoch.
    pub(crate) fn holds(&self, view: &SessionView<'_>, epoch: Epoch) -> bool {
        self.epoch == epoch
            && self.database.as_deref() == view.database
            && self.mode == view.sql_mode
            && self.allow_explicit_ids == view.allow_explicit_ids
    }
}

/// All prepared statements of one session.
#[derive(Debug)]
pub(crate) struct Statements {
    /// A value is `None` while its statement is executing.
    by_id: HashMap<u32, Option<Box<SessionPreparedStatement>>, foldhash::fast::RandomState>,
    /// Statements from SQL-level PREPARE, by lowercase name.
    named: HashMap<String, u32>,
    last_id: u32,
    /// The id from the last COM_STMT_PREPARE; `None` if that failed.
    latest: Option<u32>,
    bytes: usize,
    count_max: usize,
    bytes_max: usize,
    long_data_max: usize,
}

impl Statements {
    /// Creates an empty set with these limits.
    pub(crate) fn new(limits: &Limits) -> Self {
        Statements {
            by_id: HashMap::default(),
            named: HashMap::new(),
            last_id: 0,
            latest: None,
            bytes: 0,
            count_max: limits.statements_max,
            bytes_max: limits.statement_bytes_max,
            long_data_max: limits.packet_bytes_max,
        }
    }

    /// Checks that another statement of `bytes` bytes fits.
    ///
    /// # Errors
    /// The count or size limit is reached.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<(), SqlError> {
        if self.by_id.len() >= self.count_max || self.bytes + bytes > self.bytes_max {
            return Err(SqlError::too_many_statements(self.count_max));
        }
        Ok(())
    }

    /// Stores a statement and returns its new id.
    pub(crate) fn insert(
        &mut self,
        sql: Bytes,
        parameters: usize,
        syntax: TextSyntax<'_>,
        context: PreparedContext,
    ) -> u32 {
        self.bytes += sql.len();
        loop {
            self.last_id = self.last_id.wrapping_add(1);
            if self.last_id != 0 && !self.by_id.contains_key(&self.last_id) {
                break;
            }
        }
        let prepared = SessionPreparedStatement {
            row_counts: None,
            mode: syntax.mode,
            charset: (!sql.is_ascii()).then(|| syntax.charset.into()),
            bytes: sql.len(),
            sql,
            context,
            parameters,
            types: None,
            sent: None,
            long: LongData::new(),
            long_error: false,
            had_long: false,
            known: None,
            cursor: None,
        };
        self.by_id.insert(self.last_id, Some(Box::new(prepared)));
        self.last_id
    }

    /// Resolves [`LATEST`], which pipelining clients send, to a real id.
    fn meant(&self, id: u32) -> u32 {
        if id == LATEST { self.latest.unwrap_or(id) } else { id }
    }

    /// Records the most recently prepared statement; `None` if preparing failed.
    pub(crate) fn set_latest(&mut self, id: Option<u32>) {
        self.latest = id;
    }

    /// Returns the statement with this id.
    ///
    /// # Errors
    /// The id is unknown.
    pub(crate) fn get_mut(
        &mut self,
        id: u32,
        operation: &str,
    ) -> Result<&mut SessionPreparedStatement, SqlError> {
        let prepared = self.by_id.get_mut(&self.meant(id)).and_then(Option::as_deref_mut);
        prepared.ok_or_else(|| SqlError::unknown_statement(id, operation))
    }

    /// Returns the statement with this id, if any.
    pub(crate) fn get(&self, id: u32) -> Option<&SessionPreparedStatement> {
        self.by_id.get(&self.meant(id))?.as_deref()
    }

    /// Takes a statement out for execution; [`Statements::put_back`] must follow.
    ///
    /// # Errors
    /// The id is unknown, or the statement cannot run in the session's context.
    pub(crate) fn lend(
        &mut self,
        id: u32,
        now: TextSyntax<'_>,
    ) -> Result<Box<SessionPreparedStatement>, SqlError> {
        let prepared = self.by_id.get_mut(&self.meant(id)).and_then(Option::take);
        let mut prepared =
            prepared.ok_or_else(|| SqlError::unknown_statement(id, "mysqld_stmt_execute"))?;
        if let Err(error) = prepared.adapt(now) {
            self.put_back(id, prepared);
            return Err(error);
        }
        Ok(prepared)
    }

    /// Puts a statement back, without the long data of its execution.
    pub(crate) fn put_back(&mut self, id: u32, mut prepared: Box<SessionPreparedStatement>) {
        prepared.had_long = !prepared.long.is_empty();
        prepared.long.clear();
        prepared.long_error = false;
        if let Some(place) = self.by_id.get_mut(&self.meant(id)) {
            *place = Some(prepared);
        }
    }

    /// Appends long data. COM_STMT_SEND_LONG_DATA has no response, so errors fail the execution.
    pub(crate) fn append_long(&mut self, id: u32, parameter: u16, data: &[u8]) {
        let limit = self.long_data_max;
        let Ok(prepared) = self.get_mut(id, "mysqld_stmt_send_long_data") else { return };
        let parameters = u16::try_from(prepared.parameters).unwrap_or(u16::MAX);
        let kept: Result<(), DecodeError> =
            prepared.long.append(parameter, data, parameters, limit);
        prepared.long_error |= kept.is_err();
    }

    /// Stores a statement for `PREPARE name`. The caller has removed any previous one.
    ///
    /// # Errors
    /// The count or size limit is reached.
    pub(crate) fn insert_named(
        &mut self,
        name: String,
        sql: Bytes,
        parameters: usize,
        syntax: TextSyntax<'_>,
        context: PreparedContext,
    ) -> Result<(), SqlError> {
        self.check_room(sql.len())?;
        let id = self.insert(sql, parameters, syntax, context);
        self.named.insert(name, id);
        Ok(())
    }

    /// Returns the statement with this name, for execution.
    ///
    /// # Errors
    /// As [`Self::lend`].
    pub(crate) fn named(
        &mut self,
        name: &str,
        now: TextSyntax<'_>,
    ) -> Result<&SessionPreparedStatement, SqlError> {
        let prepared = self.named.get(name).and_then(|id| self.by_id.get_mut(id)?.as_deref_mut());
        let prepared = prepared.ok_or_else(|| SqlError::unknown_statement(name, "EXECUTE"))?;
        prepared.adapt(now)?;
        Ok(prepared)
    }

    /// `DEALLOCATE PREPARE name`. Returns false if the name is unknown.
    pub(crate) fn remove_named(&mut self, name: &str) -> bool {
        let id = self.named.remove(name);
        if let Some(id) = id {
            self.remove(id);
        }
        id.is_some()
    }

    /// COM_STMT_CLOSE.
    pub(crate) fn remove(&mut self, id: u32) {
        if let Some(Some(prepared)) = self.by_id.remove(&self.meant(id)) {
            self.bytes -= prepared.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_and_bytes_are_bounded() {
        let limits = Limits { statements_max: 2, statement_bytes_max: 10, ..Limits::default() };
        let mut statements = Statements::new(&limits);
        assert!(statements.check_room(10).is_ok());
        assert!(statements.check_room(11).is_err());
        let first = statements.insert(
            Bytes::from_static(b"SELECT 1"),
            0,
            TextSyntax::default(),
            PreparedContext::default(),
        );
        assert!(statements.check_room(3).is_err());
        statements.remove(first);
        statements.remove(first);
        assert!(statements.check_room(10).is_ok());
        statements.insert(Bytes::new(), 0, TextSyntax::default(), PreparedContext::default());
        statements.insert(Bytes::new(), 0, TextSyntax::default(), PreparedContext::default());
        assert_eq!(statements.check_room(0).unwrap_err().number, 1461);
    }

    #[test]
    fn long_data_for_no_parameter_fails_the_execution() {
        let mut statements = Statements::new(&Limits::default());
        let id = statements.insert(
            Bytes::from_static(b"SELECT ?"),
            1,
            TextSyntax::default(),
            PreparedContext::default(),
        );
        statements.append_long(id, 0, b"ab");
        statements.append_long(id, 0, b"c");
        assert_eq!(statements.get_mut(id, "EXECUTE").unwrap().long.get(0), Some(&b"abc"[..]));
        statements.append_long(id, 1, b"x");
        assert!(statements.get_mut(id, "EXECUTE").unwrap().long_error);
        assert_eq!(statements.get_mut(99, "EXECUTE").unwrap_err().number, 1243);
    }
}
