//! The statements that define, show and start events. A server evaluates all dates and times, so
//! that expressions and time zones mean what they do there.

mod parse;
pub mod schedule;
pub mod show;

use parse::{Clauses, EventStatement, ScheduleSql};
use shardline_error::SqlError;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    details::DETAILS_VERSION,
    event::{Event, EventStatus},
    id::Epoch,
};
use shardline_results::answer::Table;
use shardline_router::{
    definer,
    lexer::{Lexer, SqlMode},
    plan::TableName,
};
use std::sync::Arc;

/// Maximum number of events in a cluster.
const EVENTS_MAX: usize = 1_000;
/// How often a statement is retried because its event changed meanwhile.
const ATTEMPTS: usize = 20;

/// The session that runs an event statement.
#[expect(async_fn_in_trait, reason = "it is never used as a trait object")]
pub trait Host {
    /// Why a statement failed.
    type Failure: From<SqlError>;

    /// Returns the current catalog.
    fn catalog(&self) -> Arc<Catalog>;

    /// Checks the EVENT privilege, and the right to name `definer`.
    ///
    /// # Errors
    /// The account lacks a privilege.
    fn check(&self, database: &str, definer: Option<&str>) -> Result<(), SqlError>;

    /// Has a server check the syntax of a body.
    async fn check_body(&mut self, body: &str) -> Result<(), Self::Failure>;

    /// Returns an event's body with `collation` spelled out wherever it inherits its database's.
    fn body_with_collation(&self, event: &Event, collation: &str) -> String;

    /// Runs a query and returns its first row.
    async fn row(&mut self, sql: &str) -> Result<Vec<Option<String>>, Self::Failure>;

    /// Commits a catalog change. Returns false if its record has changed.
    async fn propose(&mut self, change: Change) -> Result<bool, Self::Failure>;

    /// Adds a note to the client's warnings.
    fn note(&mut self, error: &SqlError);
}

/// The state of the session.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The parsing options.
    pub mode: SqlMode,
    /// The default database.
    pub database: Option<&'a str>,
    /// The account, which is the default definer.
    pub user: &'a str,
    /// Whether the client is a proxy, which may start events with `RUN EVENT name`.
    pub is_proxy: bool,
    /// The current Unix time.
    pub now_unix_s: u64,
    /// When the last pause of all events ended. Executions that were due before are skipped.
    pub resumed_unix_s: Option<u64>,
}

/// What remains to do for a statement.
#[derive(Debug)]
pub enum Answer {
    /// Send OK.
    Done,
    /// Send these rows.
    Rows(Table),
    /// Run this event's body: the session has claimed its execution.
    Run(Box<Event>),
}

/// Runs an event statement.
///
/// # Errors
/// The error that one server would return, or the host's.
pub async fn run<H: Host>(
    host: &mut H,
    sql: &[u8],
    context: Context<'_>,
) -> Result<Answer, H::Failure> {
    let statement = parse::statement(sql, context).map_err(|it| SqlError::refused(&it))?;
    let named = definer::Clauses::of(sql, context.mode).in_catalog(&host.catalog()).account;
    host.check(statement.database(), named.as_deref())?;
    let mut run = Run { host, context, definer: named.unwrap_or_else(|| context.user.to_owned()) };
    for _ in 0..ATTEMPTS {
        if let Some(answer) = run.attempt(&statement).await? {
            return Ok(answer);
        }
    }
    Err(SqlError::blocked_by("concurrent changes to the event").into())
}

/// Writes a database's collation into the events that inherit it, so that they keep it when it changes.
///
/// # Errors
/// The host's.
pub async fn keep_inherited_collation<H: Host>(
    host: &mut H,
    database: &str,
) -> Result<(), H::Failure> {
    for _ in 0..ATTEMPTS {
        let (catalog, mut is_done) = (host.catalog(), true);
        let Some(collation) = catalog.databases.get(database).map(|it| &it.collation) else {
            return Ok(());
        };
        for (event, version) in catalog.events().into_iter().filter(|it| it.0.database == database)
        {
            let body = host.body_with_collation(&event, collation);
            if body != event.body {
                is_done &= host.propose(Event { body, ..event }.put(Some(version))).await?;
            }
        }
        if is_done {
            return Ok(());
        }
    }
    Err(SqlError::blocked_by("concurrent changes to the database's events").into())
}

fn error(number: u16, text: &str) -> SqlError {
    SqlError::of_program(number, b"HY000", text)
}

fn unknown(name: &TableName) -> SqlError {
    error(1539, &format!("Unknown event '{}'", name.table))
}

fn exists(name: &TableName) -> SqlError {
    error(1537, &format!("Event '{}' already exists", name.table))
}

struct Run<'r, H> {
    host: &'r mut H,
    context: Context<'r>,
    definer: String,
}

impl<H: Host> Run<'_, H> {
    /// Returns `None` if the event changed meanwhile.
    async fn attempt(&mut self, statement: &EventStatement) -> Result<Option<Answer>, H::Failure> {
        let find = |name: &TableName| self.host.catalog().event(&name.database, &name.table);
        let is_done = match statement {
            EventStatement::Create { name, or_replace, if_not_exists, clauses } => match find(name)
            {
                Some(_) if *if_not_exists => self.noted(&exists(name)),
                Some(_) if !or_replace => return Err(exists(name).into()),
                old => self.create(name, clauses, old.map(|it| it.1)).await?,
            },
            EventStatement::Alter { name, clauses } => {
                let (old, version) = find(name).ok_or_else(|| unknown(name))?;
                self.alter(old, version, clauses).await?
            }
            EventStatement::Drop { name, if_exists } => match find(name) {
                Some((old, version)) => self.host.propose(old.remove(version)).await?,
                None if *if_exists => {
                    self.noted(&error(1305, &format!("Event {} does not exist", name.table)))
                }
                None => return Err(unknown(name).into()),
            },
            EventStatement::ShowCreate { name } => {
                let (event, _) = find(name).ok_or_else(|| unknown(name))?;
                return Ok(Some(Answer::Rows(show::definition(&event, &self.host.catalog()))));
            }
            EventStatement::Show { database, like } => {
                let rows = show::list(&self.host.catalog(), database, like.as_deref());
                return Ok(Some(Answer::Rows(rows)));
            }
            EventStatement::Run { name } => return self.claim(find(name)).await.map(Some),
        };
        Ok(is_done.then_some(Answer::Done))
    }

    fn noted(&mut self, note: &SqlError) -> bool {
        self.host.note(note);
        true
    }

    /// Checks that a new event may have this name.
    fn check_name(&self, name: &TableName) -> Result<(), SqlError> {
        let catalog = self.host.catalog();
        if !catalog.databases.contains_key(&name.database) {
            return Err(SqlError::unknown_database(&name.database));
        }
        if name.table.chars().count() > 64 {
            let text = format!("Identifier name '{}' is too long", name.table);
            return Err(SqlError::of_program(1059, b"42000", &text));
        }
        if catalog.version < DETAILS_VERSION {
            let reason = "events need cluster version 4";
            return Err(SqlError::not_supported(reason, "run `shardline cluster finalize`"));
        }
        if catalog.events().len() >= EVENTS_MAX {
            let reason = format!("a cluster has at most {EVENTS_MAX} events");
            return Err(SqlError::not_supported(reason, "drop events that are not needed"));
        }
        Ok(())
    }

    async fn create(
        &mut self,
        name: &TableName,
        clauses: &Clauses,
        replaced: Option<Epoch>,
    ) -> Result<bool, H::Failure> {
        self.check_name(name)?;
        let mut event =
            Event { database: name.database.clone(), name: name.table.clone(), ..Event::default() };
        self.define(&mut event, clauses).await?;
        event.created.clone_from(&event.altered);
        if event.next_unix_s.is_none() && !event.is_preserved {
            let text = "Event execution time is in the past and ON COMPLETION NOT PRESERVE is set. \
                        The event was dropped immediately after creation";
            return Ok(self.noted(&error(1588, text)));
        }
        self.disable_if_past(&mut event);
        self.host.propose(event.put(replaced)).await
    }

    async fn alter(
        &mut self,
        old: Event,
        version: Epoch,
        clauses: &Clauses,
    ) -> Result<bool, H::Failure> {
        let mut event = old.clone();
        self.define(&mut event, clauses).await?;
        if clauses.schedule.is_some() && event.next_unix_s.is_none() && !event.is_preserved {
            let text = "Event execution time is in the past and ON COMPLETION NOT PRESERVE is set. \
                        The event was not changed. Specify a time in the future";
            return Err(error(1589, text).into());
        }
        self.disable_if_past(&mut event);
        let Some(name) = &clauses.renamed else {
            return self.host.propose(event.put(Some(version))).await;
        };
        self.host.check(&name.database, None)?;
        self.check_name(name)?;
        if name.database == old.database && name.table.to_lowercase() == old.name.to_lowercase() {
            return Err(error(1551, "Same old and new event name").into());
        }
        let catalog = self.host.catalog();
        let [from, to] = [&old.database, &name.database].map(|it| catalog.databases.get(it));
        if let Some((from, _)) = from.zip(to).filter(|(from, to)| from.collation != to.collation) {
            event.body = self.host.body_with_collation(&event, &from.collation);
        }
        drop(catalog);
        (event.database, event.name) = (name.database.clone(), name.table.clone());
        if !self.host.propose(event.put(None)).await? {
            return Err(exists(name).into());
        }
        for _ in 0..ATTEMPTS {
            let Some((_, version)) = self.host.catalog().event(&old.database, &old.name) else {
                break;
            };
            self.host.propose(old.remove(version)).await?;
        }
        Ok(true)
    }

    fn disable_if_past(&mut self, event: &mut Event) {
        if event.next_unix_s.is_none() && event.status == EventStatus::Enabled {
            event.status = EventStatus::Disabled;
            self.host
                .note(&error(1544, "Event execution time is in the past. Event has been disabled"));
        }
    }

    /// Applies the clauses of CREATE or ALTER, and schedules the next execution.
    async fn define(&mut self, event: &mut Event, clauses: &Clauses) -> Result<(), H::Failure> {
        let asked = "SELECT @@sql_mode, @@collation_connection, @@time_zone, NOW()";
        let mut session = self.host.row(asked).await?.into_iter().map(Option::unwrap_or_default);
        let [sql_mode, collation, time_zone, now] =
            [(); 4].map(|()| session.next().unwrap_or_default());
        if let Some(body) = &clauses.body {
            self.host.check_body(body).await?;
            (event.body, event.sql_mode, event.collation) = (body.clone(), sql_mode, collation);
        }
        (event.definer, event.altered) = (self.definer.clone(), now);
        event.status = clauses.status.unwrap_or(event.status);
        event.is_preserved = clauses.is_preserved.unwrap_or(event.is_preserved);
        event.comment = clauses.comment.clone().unwrap_or_else(|| event.comment.clone());
        if let Some(wanted) = &clauses.schedule {
            event.time_zone = time_zone;
            self.set_schedule(event, wanted).await?;
        } else if event.next_unix_s > Some(self.context.now_unix_s) {
            return Ok(());
        }
        let after = self.context.now_unix_s - 1;
        let candidates = self.host.row(&schedule::next_sql(event, after)).await?;
        event.next_unix_s = schedule::next(&candidates, after);
        Ok(())
    }

    async fn set_schedule(
        &mut self,
        event: &mut Event,
        wanted: &ScheduleSql,
    ) -> Result<(), H::Failure> {
        let values = self.host.row(&schedule::values_sql(wanted)).await?;
        Ok(schedule::set(event, wanted, values)?)
    }

    /// Claims an execution that is due, by scheduling the following one.
    async fn claim(&mut self, found: Option<(Event, Epoch)>) -> Result<Answer, H::Failure> {
        let now = self.context.now_unix_s;
        let Some((mut event, version)) = found.filter(|it| is_due(&it.0, now)) else {
            return Ok(Answer::Done);
        };
        let candidates = self.host.row(&schedule::next_sql(&event, now)).await?;
        let is_missed = event.next_unix_s < self.context.resumed_unix_s;
        event.next_unix_s = schedule::next(&candidates, now);
        if !is_missed {
            event.last_executed = candidates.into_iter().next().flatten();
        }
        if event.next_unix_s.is_none() {
            event.status = EventStatus::Disabled;
        }
        let stays = event.next_unix_s.is_some() || event.is_preserved || is_missed;
        let change = if stays { event.put(Some(version)) } else { event.remove(version) };
        Ok(if self.host.propose(change).await? && !is_missed {
            Answer::Run(Box::new(event))
        } else {
            Answer::Done
        })
    }
}

/// Whether an event statement is CREATE, ALTER or DROP.
pub fn is_definition(sql: &[u8], mode: SqlMode) -> bool {
    let verbs = ["CREATE", "ALTER", "DROP"];
    Lexer::tokenize(sql, mode).is_ok_and(|it| verbs.iter().any(|verb| it.is_keyword(0, verb)))
}

/// Whether an event must run now.
pub fn is_due(event: &Event, now_unix_s: u64) -> bool {
    event.status == EventStatus::Enabled && event.next_unix_s.is_some_and(|next| next <= now_unix_s)
}
