//! Where a procedure's statements run: its definition, and the settings that it was made under.

use super::{Stopped, frame::Frame};
use crate::{cluster::programs::KNOWN_MAX, error::SqlError, execute::Position, session::Session};
use shardline_backend::state::{Names, SqlLiteral};
use shardline_model::{definer::Definer, sql::quote_qualified};
use shardline_router::{definer::Clauses, lexer::SqlMode, plan::TableName, procedure::Procedure};
use shardline_wire::{OkPacket, status::Status};
use std::sync::Arc;

/// A procedure, and what it was made under.
pub(super) struct Definition {
    pub(super) procedure: Arc<Procedure>,
    sql_mode: String,
    mode: SqlMode,
    collation: String,
    pub(super) database_collation: String,
    /// None if a backend account defined it, as in Shardline 0.2 and earlier.
    pub(super) definer: Option<Definer>,
}

/// What the session had before.
pub(super) struct Before {
    names: Names,
    sql_mode: Option<SqlLiteral>,
    mode: SqlMode,
    database: Option<String>,
    text_collation: String,
    definer: Option<String>,
}

impl Session {
    /// Makes conversions before any is missed: a transaction that has called one keeps others from making it.
    pub(super) async fn prepare_conversions(&self, frame: &Frame) {
        let newest = self.exec.catalog().shards.keys().next_back().copied();
        let made = &self.exec.shared.programs.converting;
        for conversion in frame.conversions.iter().flatten() {
            if made.lock().get(&conversion.function) == Some(&newest) {
                continue;
            }
            if let Err(error) = self.make_conversions(std::slice::from_ref(conversion)).await {
                tracing::debug!(%error, "a conversion is left to the statement that needs it");
            }
            let mut made = made.lock();
            if made.len() >= KNOWN_MAX {
                made.clear();
            }
            made.insert(conversion.function.clone(), newest);
        }
    }

    /// A procedure as the shards have it now.
    pub(super) async fn definition(&mut self, name: &TableName) -> Result<Definition, Stopped> {
        let full = quote_qualified(&name.database, &name.table);
        let row = self.rows(format!("SHOW CREATE PROCEDURE {full}").as_bytes()).await?;
        let row = row.rows.into_iter().next().unwrap_or_default();
        let text = |index: usize| {
            let value = row.get(index).cloned().flatten()?;
            Some(String::from_utf8_lossy(&value).into_owned())
        };
        let (Some(sql_mode), Some(create)) = (text(1), text(2)) else {
            let missing = format!("PROCEDURE {}.{} does not exist", name.database, name.table);
            return Err(SqlError::of_program(1305, b"42000", &missing).into());
        };
        let mode = self.exec.mode.changed_to(&sql_mode).map_err(|error| {
            SqlError::not_supported(error.to_string(), "make it in another sql_mode")
        })?;
        let clauses = Clauses::of(create.as_bytes(), mode);
        Ok(Definition {
            definer: clauses.account.is_some().then(|| clauses.or_default("")),
            procedure: self.exec.shared.programs.of(create.as_bytes(), mode)?,
            sql_mode,
            mode,
            collation: text(4).unwrap_or_else(|| self.exec.state.names().collation().to_owned()),
            database_collation: text(5).unwrap_or_default(),
        })
    }

    /// Takes on what a procedure was made under, as the servers do.
    pub(super) fn enter_context(
        &mut self,
        definition: &Definition,
        name: &TableName,
    ) -> Result<Before, SqlError> {
        let internal = |error: &dyn std::fmt::Display| SqlError::internal(error.to_string());
        let definer = definition.definer.as_ref().and_then(Definer::runs_as);
        if let Some(missing) = definer.filter(|name| !self.exec.catalog().users.contains_key(*name))
        {
            return Err(SqlError::no_such_definer(missing));
        }
        let definer = definer.map(str::to_owned).or_else(|| self.definer.clone());
        let names = self.exec.state.names().clone();
        let inside = Names::new("utf8mb4", names.results(), &definition.collation);
        let inside = inside.map_err(|error| internal(&error))?;
        let sql_mode = SqlLiteral::text(definition.sql_mode.as_bytes(), None);
        let sql_mode = sql_mode.map_err(|error| internal(&error))?;
        let before = self.exec.state.variable("sql_mode").cloned();
        // The last that may fail: nothing else is changed yet.
        let set = self.exec.state.set_variable("sql_mode", sql_mode);
        set.map_err(|error| internal(&error))?;
        let before = Before {
            names,
            sql_mode: before,
            definer: self.set_definer(definer),
            mode: std::mem::replace(&mut self.exec.mode, definition.mode),
            database: self.exec.state.database().map(str::to_owned),
            text_collation: std::mem::replace(
                &mut self.text_collation,
                definition.database_collation.clone(),
            ),
        };
        (self.exec.mode.utf8, self.exec.mode.utf8_names) = (inside.are_utf8(), true);
        self.exec.state.set_names(inside);
        self.exec.state.set_database(Some(&name.database));
        Ok(before)
    }

    pub(super) fn leave_context(&mut self, before: Before) {
        self.exec.state.set_names(before.names);
        self.exec.state.set_database(before.database.as_deref());
        self.exec.mode = before.mode;
        self.set_definer(before.definer);
        self.text_collation = before.text_collation;
        match before.sql_mode {
            // It was kept before, so there is room for it.
            Some(sql_mode) => drop(self.exec.state.set_variable("sql_mode", sql_mode)),
            None => self.exec.state.set_variable_default("sql_mode"),
        }
    }

    /// The end of a CALL.
    pub(super) fn answer_called(&mut self, position: Position) {
        let status: Status = self.exec.status(position);
        // MariaDB adds up the rows of all statements, MySQL tells the last one's.
        let adds_up = self.exec.shared.wire.server_version.contains("MariaDB");
        let last = u64::try_from(self.exec.values.row_count).unwrap_or(0);
        let affected_rows = if adds_up { self.affected } else { last };
        let warnings = self.exec.diagnostics.count();
        let ok = OkPacket { affected_rows, warnings, ..OkPacket::with_status(status) };
        self.exec.client.queue_ok(&ok);
    }
}
