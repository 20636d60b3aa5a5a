//! The execution context of a procedure: its definition, and the settings it was created with.

use super::Interpreter;
use crate::{
    Host, StepError,
    cache::{CreationAttempt, DefinitionRow, KNOWN_MAX},
    frame::{Conversion, Frame, StringSettings},
    value::{ResultFormat, TypedValue},
};
use bytes::Bytes;
use shardline_backend::state::{Names, SqlLiteral};
use shardline_error::SqlError;
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{catalog::Table, definer::Definer, details::Trigger, sql::quote_qualified};
use shardline_router::{
    definer::Clauses,
    lexer::SqlMode,
    plan::{Routine, TableName},
    procedure::{Procedure, Target, with_declared_types},
    stored_text::with_exact_strings,
    trigger::BodyTraits,
};
use shardline_syntax::trigger::with_database_collation;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The longest pause after a failed attempt to create a conversion function.
const CREATION_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The declaration of a stored function.
pub struct Signature {
    /// Whether each parameter is a number.
    pub are_numeric: Vec<bool>,
    /// `DETERMINISTIC`.
    pub is_deterministic: bool,
}

/// A procedure, and the settings it was created with.
pub(super) struct ProcedureDefinition {
    pub(super) procedure: Arc<Procedure>,
    pub(super) sql_mode: String,
    pub(super) mode: SqlMode,
    pub(super) collation: String,
    pub(super) database_collation: String,
    /// None if a backend account defined it, as in Shardline 0.2 and earlier.
    pub(super) definer: Option<Definer>,
}

impl ProcedureDefinition {
    /// Compiles a trigger, given as the procedure `text`.
    pub(super) fn of_trigger(
        host: &impl Host,
        table: &Table,
        trigger: &Trigger,
        text: &[u8],
    ) -> Result<Self, SqlError> {
        let settings = (trigger.sql_mode.as_str(), trigger.collation.as_str());
        let mut definition = Self::of_text(host, &table.database, settings, text)?;
        // A trigger that uses only its row needs no account, wherever it runs.
        let (catalog, mode) = (host.catalog(), definition.mode);
        let needs_account = |account: &&String| {
            catalog.users.contains_key(*account)
                || !BodyTraits::of(&trigger.body, mode, &table.database, &catalog).is_row_only()
        };
        let account = trigger.definer.as_ref().filter(needs_account);
        definition.definer = account.map(|account| Clauses::default().or_default(account));
        Ok(definition)
    }

    /// Compiles a procedure in UTF-8, given its `sql_mode` and `collation_connection`.
    pub(super) fn of_text(
        host: &impl Host,
        database: &str,
        (sql_mode, collation): (&str, &str),
        text: &[u8],
    ) -> Result<Self, SqlError> {
        let mode = host.variables().mode().changed_to(sql_mode).map_err(|error| {
            SqlError::not_supported(error.to_string(), "recreate it with a different sql_mode")
        })?;
        let (mode, catalog) =
            (SqlMode { utf8: true, utf8_names: true, ..mode }, host.catalog_of(text));
        let text = with_declared_types(text, mode, database, &catalog);
        let database = catalog.databases.get(database);
        Ok(Self {
            procedure: host.cache().of(Routine::Procedure, &text, mode)?,
            sql_mode: sql_mode.to_owned(),
            mode,
            collation: collation.to_owned(),
            database_collation: database.map(|it| it.collation.clone()).unwrap_or_default(),
            definer: None,
        })
    }
}

/// The session settings to restore when a procedure returns.
pub(super) struct CallerContext {
    names: Names,
    sql_mode: Option<SqlLiteral>,
    mode: SqlMode,
    database: Option<String>,
    text_collation: String,
    definer: Option<String>,
}

impl<H: Host> Interpreter<'_, H> {
    /// Creates conversion functions up front: a transaction that called one blocks its creation.
    pub(super) async fn prepare_conversions(&self, conversions: &[Option<Conversion>]) {
        let newest = self.host.catalog().shards.keys().next_back().copied();
        let made = &self.host.cache().converting;
        for conversion in conversions.iter().flatten() {
            if made.lock().get(&conversion.function).is_some_and(|last| {
                last.newest == newest && last.retry_at.is_none_or(|it| Instant::now() < it)
            }) {
                continue;
            }
            let begun = Instant::now();
            let failure = self.make_conversions(std::slice::from_ref(conversion)).await.err();
            let retry_at = failure.map(|error| {
                tracing::debug!(%error, "cannot create a conversion function; deferring it");
                // A shard that does not respond must not delay every call.
                Instant::now() + begun.elapsed().min(CREATION_PAUSE_MAX)
            });
            let mut made = made.lock();
            if made.len() >= KNOWN_MAX {
                made.clear();
            }
            made.insert(conversion.function.clone(), CreationAttempt { newest, retry_at });
        }
    }

    async fn definition_row(
        &mut self,
        routine: Routine,
        name: &TableName,
    ) -> Result<DefinitionRow, StepError> {
        let version = SchemaVersion::of(&self.host.catalog());
        let cache = self.host.cache().clone();
        let known = match routine {
            Routine::Procedure => &cache.procedures,
            Routine::Function => &cache.functions,
        };
        if let Some(row) = known.get(version, name) {
            return Ok(row);
        }
        let full = quote_qualified(&name.database, &name.table);
        let show = format!("SHOW CREATE {} {full}", routine.word());
        let unconverted = ResultFormat { keeps_charsets: true, ..ResultFormat::default() };
        let mut row = self
            .host
            .query(show.as_bytes(), Some(unconverted), Default::default())
            .await?
            .rows
            .pop()
            .unwrap_or_default();
        if let [_, Some(sql_mode), Some(create), Some(charset), ..] = &mut row[..]
            && !create.is_ascii()
        {
            let mode =
                self.mode().changed_to(&String::from_utf8_lossy(sql_mode)).unwrap_or_default();
            *create =
                self.definition_in_utf8(create, &String::from_utf8_lossy(charset), mode).await?;
        }
        if row.get(2).is_some_and(Option::is_some) {
            let own = row.iter().map(|value| value.as_deref().map(Bytes::copy_from_slice));
            known.put(version, name.clone(), own.collect());
        }
        Ok(row)
    }

    /// Reads how a function is declared.
    pub async fn signature(&mut self, function: &TableName) -> Result<Signature, StepError> {
        let procedure = self.definition(Routine::Function, function).await?.procedure;
        let parameters = procedure.variables.iter().take(procedure.parameters.len());
        let row = self.definition_row(Routine::Function, function).await?;
        let create = row.get(2).cloned().flatten().unwrap_or_default();
        Ok(Signature {
            are_numeric: parameters.map(|it| it.kind.is_numeric()).collect(),
            // A server prints this line only for such a function.
            is_deterministic: create.split(|it| *it == b'\n').any(|it| it == b"    DETERMINISTIC"),
        })
    }

    /// Converts a routine's text from the character set that it was created in.
    async fn definition_in_utf8(
        &mut self,
        stored: &[u8],
        charset: &str,
        mode: SqlMode,
    ) -> Result<Bytes, StepError> {
        let text = with_exact_strings(stored, charset, mode).unwrap_or_else(|| stored.to_vec());
        if charset.starts_with("utf8") || charset == "binary" {
            return Ok(text.into());
        }
        let convert = format!(
            "SELECT CONVERT(_{charset} x'{}' USING utf8mb4)",
            data_encoding::HEXLOWER.encode(&text)
        );
        let converted =
            self.rows(convert.as_bytes(), Default::default()).await?.rows.concat().pop().flatten();
        Ok(converted.ok_or_else(|| SqlError::invalid_characters(charset))?)
    }

    /// Returns a procedure's current definition.
    pub(super) async fn definition(
        &mut self,
        routine: Routine,
        name: &TableName,
    ) -> Result<ProcedureDefinition, StepError> {
        let row = self.definition_row(routine, name).await?;
        let text = |index: usize| {
            let value = row.get(index).cloned().flatten()?;
            Some(String::from_utf8_lossy(&value).into_owned())
        };
        let (Some(sql_mode), Some(create)) = (text(1), text(2)) else {
            let missing =
                format!("{} {}.{} does not exist", routine.word(), name.database, name.table);
            return Err(SqlError::of_program(1305, b"42000", &missing).into());
        };
        let mode = self.mode().changed_to(&sql_mode).map_err(|error| {
            SqlError::not_supported(
                error.to_string(),
                "recreate the procedure with a different sql_mode",
            )
        })?;
        let clauses =
            Clauses::of(create.as_bytes(), mode).as_shown_in(&name.database, &self.host.catalog());
        let catalog = self.host.catalog();
        let inherited = text(5).unwrap_or_default();
        let create = match catalog.databases.get(&name.database) {
            Some(now) if !inherited.is_empty() && now.collation != inherited => {
                with_database_collation(&create, &sql_mode, &inherited, mode.is_mariadb())
            }
            Some(_) | None => create,
        };
        let catalog = self.host.catalog_of(create.as_bytes());
        let create = with_declared_types(create.as_bytes(), mode, &name.database, &catalog);
        Ok(ProcedureDefinition {
            definer: clauses.account.is_some().then(|| clauses.or_default("")),
            procedure: self.host.cache().of(routine, &create, mode)?,
            sql_mode,
            mode,
            collation: text(4).unwrap_or_else(|| self.state().names().collation().to_owned()),
            database_collation: inherited,
        })
    }

    /// Switches to the settings that the procedure was created with, as a server does.
    pub(super) fn enter_context(
        &mut self,
        definition: &ProcedureDefinition,
        name: &TableName,
    ) -> Result<CallerContext, SqlError> {
        let definer = definition.definer.as_ref().and_then(Definer::runs_as);
        if let Some(missing) = definer.filter(|name| !self.host.catalog().users.contains_key(*name))
        {
            return Err(SqlError::no_such_definer(missing));
        }
        let definer = definer.or(self.host.programs().definer()).map(str::to_owned);
        let names = self.state().names().clone();
        let inside = Names::new("utf8mb4", names.results(), &definition.collation)?;
        let sql_mode = SqlLiteral::text(definition.sql_mode.as_bytes(), None)?;
        let before = self.state().variable("sql_mode").cloned();
        // The last fallible step; nothing else has changed yet.
        self.state_mut().set_variable("sql_mode", sql_mode)?;
        let before = CallerContext {
            names,
            sql_mode: before,
            definer: self.host.set_definer(definer),
            mode: self.mode(),
            database: self.state().database().map(str::to_owned),
            text_collation: std::mem::replace(
                &mut self.host.programs_mut().text_collation,
                definition.database_collation.clone(),
            ),
        };
        *self.host.variables_mut().mode_mut() =
            SqlMode { utf8: inside.are_utf8(), utf8_names: true, ..definition.mode };
        self.state_mut().set_names(inside);
        self.state_mut().set_database(Some(&name.database));
        Ok(before)
    }

    /// Assigns a program's parameters. The caller's SQL mode decides about values that do not fit.
    pub(super) async fn put_arguments(
        &mut self,
        frame: &mut Frame,
        given: Vec<(Target, TypedValue)>,
        caller: &CallerContext,
    ) -> Result<(), StepError> {
        if given.is_empty() {
            return Ok(());
        }
        let own = self.state().variable("sql_mode").cloned();
        self.state_mut().restore_variable("sql_mode", caller.sql_mode.clone());
        let done = self.put(frame, given).await;
        self.state_mut().restore_variable("sql_mode", own);
        done
    }

    /// Returns the settings of the program whose context the session is in.
    pub(super) fn string_settings(&self) -> StringSettings {
        StringSettings {
            database: self.state().database().map(str::to_owned),
            database_collation: self.host.programs().text_collation.clone(),
            connection_collation: self.state().names().collation().to_owned(),
            is_mariadb: self.mode().is_mariadb(),
            has_conversions: self.has_conversions(),
        }
    }

    pub(super) fn leave_context(&mut self, before: CallerContext) {
        self.state_mut().set_names(before.names);
        self.state_mut().set_database(before.database.as_deref());
        *self.host.variables_mut().mode_mut() = before.mode;
        self.host.set_definer(before.definer);
        self.host.programs_mut().text_collation = before.text_collation;
        self.state_mut().restore_variable("sql_mode", before.sql_mode);
    }
}
