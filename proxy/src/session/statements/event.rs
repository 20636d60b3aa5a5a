//! Connects event statements to the session; see [`shardline_programs::event`].

use super::audit_log::AuditCategory;
use crate::{cluster::peers::PEER_USER, execute::Position, session::Session};
use shardline_ddl::shard::definition::texts;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::{ProposeError, RejectionKind, pause::Activity};
use shardline_model::{catalog::Catalog, change::Change, event::Event, privileges::Privileges};
use shardline_programs::event::{self, Answer, Context, Host};
use shardline_results::{answer::Protocol, diagnostics::Level};
use shardline_router::lexer::Lexer;
use shardline_syntax::trigger::with_database_collation;
use std::{sync::Arc, time::SystemTime};

/// Runs an event statement and responds to the client.
pub(super) async fn run(
    session: &mut Session,
    sql: &[u8],
    protocol: Protocol,
    position: Position,
) -> Result<(), Failure> {
    let (user, database) =
        (session.current_user().to_owned(), session.exec.state().database().map(str::to_owned));
    let context = Context {
        mode: session.exec.mode(),
        database: database.as_deref(),
        user: &user,
        is_proxy: session.user == PEER_USER,
        now_unix_s: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        resumed_unix_s: Activity::Events.resumed_unix_s(&session.exec.catalog()),
    };
    let mut answer = Answer::Done;
    let mut run = async |session: &mut Session| {
        answer = event::run(&mut EventHost(session), sql, context).await?;
        Ok::<_, Failure>(())
    };
    if event::is_definition(sql, context.mode) {
        // An import waits for older snapshots before it lists the events to pause.
        let mut snapshot = Some(session.exec.catalog()).filter(|it| it.has_imports());
        super::implicit_commit::commit_before(session, sql).await?;
        let change = async |session: &mut Session| {
            run(session).await?;
            snapshot = None;
            Box::pin(super::binlog::log(session, sql)).await
        };
        session.run_audited(AuditCategory::Routines, sql, change).await?;
    } else {
        run(session).await?;
    }
    match answer {
        Answer::Rows(table) => return session.exec.answer_table(&table, protocol, position),
        Answer::Run(event) => {
            if !session.exec.catalog().users.contains_key(&event.definer) {
                return Err(SqlError::no_such_definer(&event.definer).into());
            }
            session.become_account(&event.definer);
            session.exec.values_mut().user = format!("{}@localhost", session.user);
            let done = session.interpreter().run_event(&event).await;
            // A server drops an expired event in the event's own session, which commits.
            if event.next_unix_s.is_none() && !event.is_preserved {
                session.commit_implicitly().await?;
            }
            done?;
        }
        Answer::Done => {}
    }
    session.exec.values_mut().row_count = 0;
    session.answer_ok_at(position)
}

/// Precedes an `ALTER DATABASE`, which must not change how existing events compare strings.
pub(super) async fn keep_collation(
    session: &mut Session,
    database: &str,
    alter: &[u8],
) -> Result<(), Failure> {
    let mode = session.exec.mode();
    let sets_collation = Lexer::tokenize(alter, mode).is_ok_and(|tokens| {
        let words = ["CHAR", "CHARACTER", "CHARSET", "COLLATE"];
        (0..tokens.len()).any(|at| words.iter().any(|it| tokens.is_keyword(at, it)))
    });
    if !sets_collation {
        return Ok(());
    }
    event::keep_inherited_collation(&mut EventHost(session), database).await
}

/// Runs `SET GLOBAL event_scheduler`.
pub(super) async fn set_scheduler(session: &mut Session, value: &str) -> Result<(), Failure> {
    let is_on = match value.trim_matches(['\'', '"']).to_ascii_uppercase().as_str() {
        "ON" | "1" | "TRUE" | "DEFAULT" => true,
        "OFF" | "0" | "FALSE" => false,
        _ => return Err(SqlError::wrong_value("event_scheduler", value).into()),
    };
    let change = session.exec.catalog().with_event_scheduler(is_on);
    let Some(change) = change else { return Ok(()) };
    EventHost(session).propose(change).await.map(drop)
}

struct EventHost<'s>(&'s mut Session);

impl Host for EventHost<'_> {
    type Failure = Failure;

    fn catalog(&self) -> Arc<Catalog> {
        self.0.exec.catalog()
    }

    fn check(&self, database: &str, definer: Option<&str>) -> Result<(), SqlError> {
        let (catalog, user) = (self.catalog(), self.0.current_user());
        let held = self.0.privileges(&catalog).on(database, None);
        if !held.contains(Privileges::EVENT) {
            return Err(SqlError::denied_on_database(user, database));
        }
        match definer.is_none_or(|definer| definer == user) || held.contains(Privileges::SUPER) {
            true => Ok(()),
            false => Err(SqlError::denied_globally(&["SUPER"])),
        }
    }

    async fn check_body(&mut self, body: &str) -> Result<(), Failure> {
        let exec = &mut self.0.exec;
        if exec.shared.own_login().is_none() {
            let reason = "events need a backend account with a password";
            return Err(SqlError::not_supported(reason, "set one in the configuration").into());
        }
        shardline_ddl::statement::dry_run_program(exec, body).await
    }

    fn body_with_collation(&self, event: &Event, collation: &str) -> String {
        with_database_collation(
            &event.body,
            &event.sql_mode,
            collation,
            self.0.exec.mode().is_mariadb(),
        )
    }

    async fn row(&mut self, sql: &str) -> Result<Vec<Option<String>>, Failure> {
        let notes = self.0.exec.diagnostics.clone();
        let rows = Box::pin(self.0.rows(sql.as_bytes())).await?;
        self.0.exec.diagnostics = notes;
        Ok(texts(rows).pop().unwrap_or_default())
    }

    async fn propose(&mut self, change: Change) -> Result<bool, Failure> {
        match self.0.exec.shared.meta.propose(change).await {
            Ok(_) => Ok(true),
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => Ok(false),
            Err(ProposeError::Rejected(why)) => {
                Err(SqlError::not_supported(why.to_string(), "move the body into a procedure")
                    .into())
            }
            Err(error) => {
                Err(SqlError::metadata_unavailable("the event", &error.to_string()).into())
            }
        }
    }

    fn note(&mut self, error: &SqlError) {
        self.0.exec.diagnostics.push(Level::Note, error.number, error.message.clone());
    }
}
