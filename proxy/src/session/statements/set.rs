//! SET. Variables that the proxy owns are set here. All others are set on a server that has the
//! session's state, then read back, so that they can be restored on any connection.

use crate::{
    cluster::self_checks::SampleRatio,
    execute::{
        read_back::{ONE, ServerPart, first_value, state_error},
        settings::{SELF_CHECK, Settings, boolean},
    },
    session::{
        Session,
        pipeline::{import, policy},
    },
};
use shardline_backend::{config::ReadFrom, state::SqlLiteral};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::er;
use shardline_results::diagnostics::Level;
use shardline_router::{lexer::SqlMode, plan::Assignment, template::TIME_VARIABLES};
use std::time::Duration;

impl Session {
    /// Runs a SET whose values any server can evaluate.
    pub(super) async fn set_plain(&mut self, assignments: &[Assignment]) -> Result<(), Failure> {
        let mut server = ServerPart::default();
        let mut own = Vec::new();
        for assignment in assignments {
            match assignment {
                Assignment::Global { name, value } if name == SELF_CHECK => {
                    let share = SampleRatio::parse(value);
                    let share = share.ok_or_else(|| SqlError::wrong_value(name, value))?;
                    self.exec.shared.self_checks.set_share(share);
                }
                Assignment::Global { name, value } if name == "event_scheduler" => {
                    Box::pin(super::event::set_scheduler(self, value)).await?;
                }
                Assignment::Global { name, value } if TIME_VARIABLES.contains(&name.as_str()) => {
                    Box::pin(policy::set_global(&self.exec, name, value)).await?;
                }
                Assignment::Global { name, .. } => {
                    return Err(SqlError::global_variable(name).into());
                }
                Assignment::Transaction { global: true, .. } => {
                    return Err(SqlError::global_variable("TRANSACTION").into());
                }
                Assignment::Session { name, .. }
                    if name == "autocommit"
                        || name == "sql_log_bin"
                        || name.starts_with("shardline_") =>
                {
                    own.push(assignment);
                }
                Assignment::Transaction { next_only: true, .. } => own.push(assignment),
                Assignment::Transaction { characteristics, .. } => {
                    server.transaction.push(format!("SET SESSION TRANSACTION {characteristics}"));
                }
                Assignment::UserVariable { name, value } => server.user_variable(name, value),
                Assignment::Session { name, value } => server.session_variable(name, value),
                Assignment::Names { charset, collation, character_set_only } => {
                    server.names(charset.as_deref(), collation.as_deref(), *character_set_only);
                }
            }
        }
        if !server.is_empty() {
            self.set_on_server(&server).await?;
        }
        for assignment in own {
            self.set_own(assignment).await?;
        }
        Ok(())
    }

    async fn set_own(&mut self, assignment: &Assignment) -> Result<(), Failure> {
        match assignment {
            Assignment::Session { name, value } if name == "autocommit" => {
                let on = match boolean(value) {
                    _ if value.trim().eq_ignore_ascii_case("default") => true,
                    Some(on) => on,
                    None => self.evaluate_boolean(name, value).await?,
                };
                self.exec.transaction.check_may_set_autocommit()?;
                self.exec.track_autocommit(on);
                self.set_autocommit(on).await
            }
            Assignment::Session { name, value } if name == "sql_log_bin" => {
                if boolean(value) == Some(false) {
                    let text = "sql_log_bin stays ON: distributed transactions and replicas need \
                         complete binlogs";
                    self.exec.diagnostics.push(Level::Note, er::NOT_SUPPORTED_YET, text);
                }
                Ok(())
            }
            Assignment::Session { name, .. } if name == import::IMPORTER => {
                Ok(import::become_importer(self)?)
            }
            Assignment::Session { name, value } => {
                // The level cannot change during a transaction.
                if name == "shardline_read_consistency" && self.exec.transaction.is_open() {
                    return Err(SqlError::transaction_in_progress().into());
                }
                let mut settings = self.exec.settings.clone();
                settings.set(name, value)?;
                self.keep_settings(settings);
                Ok(())
            }
            Assignment::Transaction { characteristics, .. } => {
                Ok(self.exec.transaction.set_next(characteristics)?)
            }
            Assignment::UserVariable { .. }
            | Assignment::Global { .. }
            | Assignment::Names { .. } => Ok(()),
        }
    }

    /// Replaces the session's `shardline_*` settings.
    pub(super) fn keep_settings(&mut self, settings: Settings) {
        self.exec.settings = settings;
        policy::show_time_variables(&mut self.exec);
        if self.exec.settings.read_from != ReadFrom::Primary {
            // Earlier writes were not tracked, so assume that there were some.
            self.exec.connections.freshness().ask_primary();
            self.exec.shared.pools.want_readers(&self.exec.shared.meta.catalog());
        }
        self.exec.values_mut().read_consistency = self.exec.settings.read_consistency.name();
        self.exec.values_mut().read_from = self.exec.settings.read_from.name();
    }

    async fn set_autocommit(&mut self, on: bool) -> Result<(), Failure> {
        if on {
            self.exec.state_mut().set_variable_default("autocommit");
        } else {
            let off = SqlLiteral::integer(0);
            self.exec.state_mut().set_variable("autocommit", off).map_err(state_error)?;
        }
        match self.exec.transaction.set_autocommit(on) {
            Some(finish) => self.exec.finish(finish).await,
            None => Ok(()),
        }
    }

    /// Evaluates a boolean expression, such as `@old`, on a server.
    async fn evaluate_boolean(&mut self, name: &str, value: &str) -> Result<bool, Failure> {
        let result = self.query_any_shard(format!("SELECT {value}{ONE}").as_bytes()).await?;
        let text = first_value(&result).unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned();
        boolean(&text).ok_or_else(|| SqlError::wrong_value(name, &text).into())
    }

    async fn set_on_server(&mut self, server: &ServerPart) -> Result<(), Failure> {
        let shards = self.exec.any_shards(&self.exec.catalog());
        let mut last = Err(SqlError::no_shards().into());
        for shard in shards {
            let mut connection = match self.exec.connection(shard).await {
                Ok(connection) => connection,
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => {
                    last = Err(error.into());
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            let mut made = false;
            let set = server
                .apply(
                    &mut connection,
                    self.exec.variables.state(),
                    &mut made,
                    self.exec.client.tracked(),
                )
                .await;
            if made && matches!(&set, Err(BackendFailure::Told(_))) {
                match self.exec.transaction.is_branch(shard) || self.exec.temporary().is_at(shard) {
                    true => connection.note_applied(server.unsure(self.exec.state())),
                    false => connection.poison(),
                }
            }
            let (state, mode) = self.exec.put_back(connection, set).await?;
            *self.exec.state_mut() = state;
            self.take_over(&server.variables);
            policy::show_time_variables(&mut self.exec);
            if let Some(mode) = mode {
                *self.exec.variables.mode_mut() =
                    SqlMode { server_version: self.exec.mode().server_version, ..mode };
            }
            match server.client {
                true => self.client_characters(),
                false => self.reads_utf8(),
            }
            let waits = server.variables.iter().any(|name| name == "wait_timeout");
            if waits {
                let seconds = self.exec.state().variable("wait_timeout");
                let seconds = seconds.and_then(|literal| literal.as_str().parse().ok());
                self.exec.settings.wait_timeout = seconds.map(Duration::from_secs);
            }
            return Ok(());
        }
        last
    }

    /// Handles variables that were set on a server but affect behavior that the proxy implements.
    fn take_over(&mut self, names: &[String]) {
        for name in names {
            let value =
                self.exec.state().variable(name).map(|value| value.as_str().trim_matches('\''));
            match (name.as_str(), value) {
                ("last_insert_id" | "identity", Some(id)) => {
                    self.exec.values_mut().last_insert_id = id.parse().unwrap_or_default();
                    self.exec.state_mut().set_variable_default(name);
                }
                ("long_query_time", seconds) => {
                    let seconds = seconds.and_then(|text| text.parse().ok());
                    self.exec.settings.long_query_time =
                        seconds.and_then(|it| Duration::try_from_secs_f64(it).ok());
                }
                ("insert_id" | "sql_auto_is_null", Some("0")) => {}
                ("insert_id" | "sql_auto_is_null", _) => {
                    let text =
                        format!("{name} does not apply to the ids of sharded and broadcast tables");
                    self.exec.diagnostics.push(Level::Warning, er::NOT_SUPPORTED_YET, text);
                }
                _ => {}
            }
        }
    }
}
