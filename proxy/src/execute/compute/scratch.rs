//! The connection on which a statement's tables are made and filled.

use super::{definition, keys::Order};
use crate::{
    cluster::schema::full_name,
    config::Limits,
    error::{
        SqlError,
        failure::{BackendFailure, Failure, server_error},
    },
    execute::outgoing::Outgoing,
};
use shardline_backend::{
    BackendError, PooledConnection, TextLimits,
    state::{Names, SessionState, SqlLiteral, StateError},
};
use shardline_model::{catalog::UniqueKey, id::ShardId, sql::quote_identifier};
use shardline_router::plan::{Carried, Compute, Fetch, FetchColumn, Groups, Sought, TableName};
use std::{collections::BTreeMap, time::Instant};

/// From so many rows on it pays to leave out keys that are of no use, and to send a file instead of an INSERT.
pub(super) const MANY_ROWS: f64 = 1_000.0;

/// What the connection was sent of a table's rows without having answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Sent {
    #[default]
    Nothing,
    Insert,
    /// Lines of a file, and more may follow.
    Lines,
    /// The whole file, and how many of its lines must be stored; None where some may be there already.
    AllLines(Option<u64>),
}

/// The connection, and what may still be brought to it.
pub(crate) struct Scratch {
    pub(in crate::execute) connection: PooledConnection,
    name: String,
    /// The tables that were made, as they are named in statements.
    tables: Vec<String>,
    /// The INSERT or the lines that are being written; empty between batches.
    pub(super) batch: Vec<u8>,
    pub(super) sent: Sent,
    /// Whether it takes files.
    takes_files: bool,
    /// The statement that a file is sent with; None for INSERT.
    pub(super) load: Option<String>,
    /// The lines of the file, where all of them are new.
    pub(super) lines: Option<u64>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) rows_max: usize,
    pub(super) bytes_max: usize,
    /// When the rows must be there.
    pub(super) deadline: Instant,
    /// Its connection broke.
    lost: bool,
}

impl Scratch {
    pub(super) fn new(mut connection: PooledConnection, limits: &Limits) -> Self {
        connection.set_scratch(true);
        Scratch {
            name: connection.shard_name().to_string(),
            connection,
            tables: Vec::new(),
            batch: Vec::new(),
            sent: Sent::Nothing,
            takes_files: false,
            load: None,
            lines: None,
            rows: 0,
            bytes: 0,
            rows_max: limits.compute_rows_max,
            bytes_max: limits.compute_bytes_max,
            deadline: Instant::now() + limits.compute_timeout,
            lost: false,
        }
    }

    /// Whether its server was lost with what was brought there.
    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    pub(in crate::execute) fn shard(&self) -> ShardId {
        self.connection.shard()
    }

    /// The connection takes values as they are, whatever the session's modes are. `session` has
    /// the database, without which a connection cannot be once it has one.
    pub(in crate::execute) async fn prepare_to_fill(
        &mut self,
        plan: &Compute,
        session: &SessionState,
    ) -> Result<(), Failure> {
        let strict =
            plan.fetches.iter().all(|fetch| fetch.complete && takes_strictly(&fetch.columns));
        let state = self.filling_state(strict, session)?;
        self.apply(&state).await
    }

    async fn apply(&mut self, state: &SessionState) -> Result<(), Failure> {
        let applied = self.connection.apply(state).await;
        applied.map_err(|error| self.failure(error))
    }

    /// Makes the table of groups under the session's own state, then takes values for it.
    pub(super) async fn make_groups(
        &mut self,
        groups: &Groups,
        session: &SessionState,
    ) -> Result<(), Failure> {
        self.make_in_session(&groups.table, &groups.make, session).await?;
        let mut state = self.filling_state(true, session)?;
        // Moments come as the session is shown them.
        match session.variable("time_zone").cloned() {
            Some(zone) => state.set_variable("time_zone", zone).map_err(unset)?,
            None => state.set_variable_default("time_zone"),
        }
        self.apply(&state).await
    }

    async fn make_in_session(
        &mut self,
        table: &TableName,
        make: &[u8],
        session: &SessionState,
    ) -> Result<(), Failure> {
        let mut making = session.clone();
        for name in ["transaction_read_only", "default_tmp_storage_engine"] {
            making.set_variable_default(name);
        }
        self.apply(&making).await?;
        let made = self.connection.query_ok(make).await;
        made.map_err(|error| self.failure(error))?;
        self.tables.push(full_name(table));
        Ok(())
    }

    fn filling_state(&self, strict: bool, session: &SessionState) -> Result<SessionState, Failure> {
        let mut state = SessionState::new(Names::utf8mb4(), session.database());
        state.set_privileged(session.is_privileged());
        let mode = match strict {
            true => "STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES",
            // Nobody reads the columns that are left out and have no default; and see takes_strictly.
            false => "NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES",
        };
        let off = || SqlLiteral::integer(0);
        let mut settings = vec![("sql_mode", text(mode)?), ("time_zone", text("+00:00")?)];
        settings.push(("innodb_strict_mode", off()));
        if self.connection.server_version().contains("MariaDB") {
            // Columns that are left out have their defaults, which need not be valid.
            settings.push(("check_constraint_checks", off()));
        }
        for (name, value) in settings {
            state.set_variable(name, value).map_err(unset)?;
        }
        Ok(state)
    }

    /// Asks the server how many rows it takes the portions to have: in which order they come depends on it, and
    /// nothing else.
    pub(super) async fn estimate(&mut self, order: &mut Order<'_>) -> Result<(), Failure> {
        let estimated = estimate(&mut self.connection, order).await;
        estimated.map_err(|error| self.failure(error))?;
        self.ask_for_files(order).await
    }

    /// The same where another server has the rows.
    pub(super) async fn estimate_by(
        &mut self,
        other: &mut PooledConnection,
        order: &mut Order<'_>,
        session: &SessionState,
    ) -> Result<(), Failure> {
        let state = self.filling_state(true, session)?;
        let estimated = match other.apply(&state).await {
            Ok(()) => estimate(other, order).await,
            Err(error) => Err(error),
        };
        if let Err(error) = estimated {
            // The rows come from there: if it is lost, whoever asks for them finds out.
            tracing::debug!(%error, "a shard does not say how many rows it has");
            other.poison();
        }
        self.ask_for_files(order).await
    }

    async fn ask_for_files(&mut self, order: &Order<'_>) -> Result<(), Failure> {
        // MySQL takes none unless it was told to, and other columns than these have their own ways.
        if order.is_long() && self.connection.server_version().contains("MariaDB") {
            let sql = b"SELECT @@GLOBAL.local_infile";
            let answer = self.connection.query_rows(sql, TextLimits::default()).await;
            let rows = answer.map_err(|error| self.failure(error))?.rows;
            let value = rows.into_iter().next().and_then(|mut row| row.pop().flatten());
            self.takes_files = value.as_deref() == Some(b"1");
        }
        Ok(())
    }

    /// The rows of a table begin.
    pub(super) fn begin(&mut self, fetch: &Fetch, rows: f64) {
        let fits = |column: &FetchColumn| column.carried != Carried::Code;
        let as_file = self.takes_files && rows >= MANY_ROWS && fetch.columns.iter().all(fits);
        self.load = as_file.then(|| load_sql(fetch));
        self.lines = (fetch.portions.len() < 2).then_some(0);
    }

    /// Makes an empty table that is seen in the place of the real one.
    pub(in crate::execute) async fn make_table(
        &mut self,
        fetch: &Fetch,
        many: bool,
    ) -> Result<(), Failure> {
        let full = full_name(&fetch.table);
        let real = full_name(fetch.stand_in.of.as_ref().unwrap_or(&fetch.table));
        // MySQL cannot be told to pass over CHECK, and renames no table to one whose constraints have the same names.
        if fetch.stand_in.has_periods
            || (self.reads_once() && self.definition(&real).await?.contains(" CHECK ("))
        {
            let why = SqlError::internal(format!("the definition of {real} cannot be read"));
            self.make_otherwise(&real, fetch, why).await?;
            return self.made(fetch, full).await;
        }
        let aside = TableName {
            database: fetch.table.database.clone(),
            table: format!("_shardline_scratch_{}", self.tables.len()),
        };
        let aside = full_name(&aside);
        let make = format!("CREATE TEMPORARY TABLE {aside} LIKE {real}");
        match self.connection.query_ok(make.as_bytes()).await {
            Ok(_) => {
                let useless = match &fetch.sought {
                    Some(sought) if many => self.useless_keys(&aside, sought).await?,
                    _ => String::new(),
                };
                let unique = self.over_shards(fetch);
                let alter = format!("ALTER TABLE {aside} RENAME {full}{useless}{unique}");
                let quicker = many && fetch.sought.is_some() && !self.reads_once();
                if !(quicker && self.tries(&format!("{alter}, ENGINE=Aria")).await?) {
                    self.run(&alter).await?;
                }
            }
            Err(BackendError::Server { error, .. }) => {
                let made = self.make_otherwise(&real, fetch, server_error(&error)).await;
                made.map_err(|failure| uncopied(&fetch.table, failure))?;
            }
            Err(error) => return Err(self.failure(error)),
        }
        self.made(fetch, full).await
    }

    /// Whether the server does this. Aria, which many rows are written to in two thirds of the time, has shorter keys and rows.
    async fn tries(&mut self, sql: &str) -> Result<bool, Failure> {
        match self.connection.query_ok(sql.as_bytes()).await {
            Ok(_) => Ok(true),
            Err(BackendError::Server { .. }) => Ok(false),
            Err(error) => Err(self.failure(error)),
        }
    }

    /// What ALTER TABLE makes unique ones of the plain indexes of a shard, whose values a global index keeps apart.
    fn over_shards(&self, fetch: &Fetch) -> String {
        let there = if self.reads_once() { "" } else { "IF EXISTS " };
        let key = |key: &UniqueKey| {
            let name = quote_identifier(&key.name);
            let columns = key.columns.iter().map(|column| quote_identifier(column));
            let columns = columns.collect::<Vec<_>>().join(",");
            format!(", DROP KEY {there}{name}, ADD UNIQUE KEY {name} ({columns})")
        };
        fetch.unique.iter().map(key).collect()
    }

    /// What ALTER TABLE leaves out the keys with that no comparison can use and that the answer does not tell of.
    async fn useless_keys(&mut self, table: &str, sought: &[Sought]) -> Result<String, Failure> {
        let sql = format!("SHOW INDEX FROM {table}");
        let answer = self.connection.query_rows(sql.as_bytes(), TextLimits::default()).await;
        let answer = answer.map_err(|error| self.failure(error))?;
        let place = |name: &str| {
            answer.columns.iter().position(|column| column.name.as_ref() == name.as_bytes())
        };
        let places = [place("Key_name"), place("Non_unique"), place("Column_name")];
        let [Some(key), Some(shared), Some(column)] = places else { return Ok(String::new()) };
        let mut keys: BTreeMap<String, Vec<Option<String>>> = BTreeMap::new();
        for row in &answer.rows {
            let text = |place: usize| {
                let value = row.get(place)?.as_deref()?;
                Some(String::from_utf8_lossy(value).into_owned())
            };
            if text(shared).as_deref() == Some("1") {
                keys.entry(text(key).unwrap_or_default()).or_default().push(text(column));
            }
        }
        // An expression instead of a column may be anything.
        let is_used = |columns: &Vec<Option<String>>| {
            let mut columns = columns.iter().enumerate();
            columns.any(|(place, column)| {
                column.as_ref().is_none_or(|column| {
                    let same = |one: &&Sought| one.column.eq_ignore_ascii_case(column);
                    sought.iter().filter(same).any(|one| one.shown || place == 0)
                })
            })
        };
        let useless = keys.iter().filter(|(_, columns)| !is_used(columns));
        Ok(useless.map(|(name, _)| format!(", DROP KEY {}", quote_identifier(name))).collect())
    }

    /// The same by this statement.
    pub(super) async fn make_as(&mut self, fetch: &Fetch, make: &str) -> Result<(), Failure> {
        self.run(make).await?;
        self.made(fetch, full_name(&fetch.table)).await
    }

    async fn made(&mut self, fetch: &Fetch, full: String) -> Result<(), Failure> {
        self.tables.push(full.clone());
        for column in &fetch.stand_in.searches {
            self.run(&format!("ALTER TABLE {full} ADD {column} DOUBLE INVISIBLE")).await?;
        }
        if !fetch.unkeyed.is_empty() {
            let key = |name: &String| match name.as_str() {
                "PRIMARY" => "DROP PRIMARY KEY".to_owned(),
                name => format!("DROP KEY {}", quote_identifier(name)),
            };
            let keys: Vec<String> = fetch.unkeyed.iter().map(key).collect();
            self.run(&format!("ALTER TABLE {full} {}", keys.join(", "))).await?;
        }
        if fetch.locked && !(fetch.unique.is_empty() && fetch.stand_in.searches.is_empty()) {
            self.reopen(&fetch.table).await?;
        }
        // The server may have another definition by now than the plan.
        let sql = format!("SELECT * FROM {full} LIMIT 0");
        let answer = self.connection.query_rows(sql.as_bytes(), TextLimits::default()).await;
        let shown = answer.map_err(|error| self.failure(error))?.columns;
        let names = || shown.iter().map(|column| column.name.as_ref());
        match names().eq(fetch.shown.iter().map(String::as_bytes)) {
            true => {}
            false => {
                let reason = format!("table '{}' is being altered", fetch.table.table);
                return Err(SqlError::not_supported(reason, "send the statement again").into());
            }
        }
        Ok(())
    }

    /// After ALTER TABLE, MariaDB gives a temporary table's columns no computed defaults and no ON UPDATE until it opens the table anew,
    /// which a second reference makes it do.
    pub(in crate::execute) async fn reopen(&mut self, table: &TableName) -> Result<(), Failure> {
        if self.reads_once() {
            return Ok(());
        }
        let name = full_name(table);
        self.run(&format!("DO EXISTS (SELECT 1 FROM {name} a, {name} b WHERE FALSE)")).await
    }

    /// Whether its server cannot read a temporary table twice in one statement.
    fn reads_once(&self) -> bool {
        !self.connection.server_version().contains("MariaDB")
    }

    /// The text that its server can run.
    pub(in crate::execute) fn outgoing<'a>(
        &self,
        plan: &'a Compute,
        outgoing: Outgoing<'a>,
    ) -> Outgoing<'a> {
        match &plan.apart {
            Some(apart) if self.reads_once() => outgoing.with_sql(&apart.sql),
            _ => outgoing,
        }
    }

    /// Makes what is made of the tables that are filled: the copies that this text reads, and views.
    pub(in crate::execute) async fn derive(
        &mut self,
        plan: &Compute,
        session: &SessionState,
    ) -> Result<(), Failure> {
        if let Some(apart) = plan.apart.as_ref().filter(|_| self.reads_once()) {
            for (fetch, copy) in &apart.copies {
                self.copy(&plan.fetches[*fetch], copy).await?;
            }
        }
        for (view, select) in &plan.views {
            // What a query warns of would end a statement that stores it.
            let make = format!("CREATE TEMPORARY TABLE {} IGNORE AS {select}", full_name(view));
            let mut making = session.clone();
            making.set_names(session.names().with_utf8_client());
            self.make_in_session(view, make.as_bytes(), &making).await?;
            self.prepare_to_fill(plan, session).await?;
        }
        Ok(())
    }

    async fn copy(&mut self, of: &Fetch, copy: &TableName) -> Result<(), Failure> {
        let (full, from) = (full_name(copy), full_name(&of.table));
        let names = of.columns.iter().map(|column| quote_identifier(&column.name));
        let names = names.collect::<Vec<_>>().join(",");
        self.run(&format!("CREATE TEMPORARY TABLE {full} LIKE {from}")).await?;
        self.tables.push(full.clone());
        self.run(&format!("INSERT INTO {full} ({names}) SELECT {names} FROM {from}")).await
    }

    /// Makes one more table, of which no statement of the client's knows.
    pub(in crate::execute) async fn keep(
        &mut self,
        name: String,
        statements: &[String],
    ) -> Result<(), Failure> {
        for sql in statements {
            self.run(sql).await?;
        }
        self.tables.push(name);
        Ok(())
    }

    /// Makes a table that cannot be made as it is; `why` says that.
    async fn make_otherwise(
        &mut self,
        real: &str,
        fetch: &Fetch,
        why: SqlError,
    ) -> Result<(), Failure> {
        let (full, shown) = (full_name(&fetch.table), self.definition(real).await?);
        self.run(
            &definition::temporary(&shown, &full, fetch.stand_in.has_periods, fetch.locked)
                .ok_or(why)?,
        )
        .await?;
        match self.over_shards(fetch).strip_prefix(',') {
            Some(unique) => self.run(&format!("ALTER TABLE {full}{unique}")).await,
            None => Ok(()),
        }
    }

    /// What SHOW CREATE TABLE says; empty where that is no UTF-8.
    async fn definition(&mut self, table: &str) -> Result<String, Failure> {
        let show = format!("SHOW CREATE TABLE {table}");
        let answer = self.connection.query_rows(show.as_bytes(), TextLimits::default()).await;
        let rows = answer.map_err(|error| self.failure(error))?.rows;
        let shown = rows.into_iter().next().and_then(|row| row.into_iter().nth(1).flatten());
        Ok(shown.and_then(|text| String::from_utf8(text.into()).ok()).unwrap_or_default())
    }

    pub(in crate::execute) async fn run(&mut self, sql: &str) -> Result<(), Failure> {
        let done = self.connection.query_ok(sql.as_bytes()).await;
        done.map(|_| ()).map_err(|error| self.failure(error))
    }

    /// What a failure of the connection means to the client. It has nothing to do with the
    /// transaction, which is on other connections.
    pub(in crate::execute) fn failure(&mut self, error: impl Into<BackendFailure>) -> Failure {
        self.connection.poison();
        match error.into() {
            BackendFailure::Told(error) => error.into(),
            BackendFailure::Lost(reason) => {
                self.lost = true;
                SqlError::shard_lost(&self.name, &reason, false).into()
            }
        }
    }

    /// Takes the tables away, so that the connection may serve others.
    pub(in crate::execute) async fn clear(self) {
        drop(self.into_connection().await);
    }

    /// The same; None where the connection is closed instead.
    pub(super) async fn into_connection(mut self) -> Option<PooledConnection> {
        if !self.tables.is_empty() {
            let drop = format!("DROP TEMPORARY TABLE {}", self.tables.join(","));
            let dropped: Result<_, BackendError> = self.connection.query_ok(drop.as_bytes()).await;
            if let Err(error) = dropped {
                tracing::debug!(%error, "cannot drop temporary tables; their connection is closed");
                self.give_up();
                return None;
            }
        }
        self.connection.set_scratch(false);
        Some(self.connection)
    }

    /// Closes the connection.
    pub(in crate::execute) fn give_up(mut self) {
        self.connection.poison();
    }
}

/// Whether a server takes every value that these columns may have in strict modes too. An ENUM may have one that is none of
/// its own, number 0, which only other modes store.
pub(crate) fn takes_strictly(columns: &[FetchColumn]) -> bool {
    columns.iter().all(|column| column.carried != Carried::Code)
}

/// What a server expects of each portion.
async fn estimate(
    connection: &mut PooledConnection,
    order: &mut Order<'_>,
) -> Result<(), BackendError> {
    for (place, query) in order.queries() {
        match expected_rows(connection, query).await {
            Ok(rows) => order.estimate(place, rows),
            Err(BackendError::Server { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// How many rows a server expects to look at for a query of one table.
pub(crate) async fn expected_rows(
    connection: &mut PooledConnection,
    query: &[u8],
) -> Result<f64, BackendError> {
    let answer =
        connection.query_rows(&[b"EXPLAIN ", query].concat(), TextLimits::default()).await?;
    let rows = answer.columns.iter().position(|column| column.name.as_ref() == b"rows");
    let told = answer.rows.first().zip(rows).and_then(|(row, at)| row.get(at)?.as_ref());
    // Nothing is told where it sees that there are none.
    Ok(told.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok()).unwrap_or(0.0))
}

/// The statement that takes a file with the rows of a table.
fn load_sql(fetch: &Fetch) -> String {
    let names = fetch.columns.iter().map(|column| quote_identifier(&column.name));
    let names: Vec<String> = names.collect();
    format!(
        "LOAD DATA LOCAL INFILE 'rows' INTO TABLE {} CHARACTER SET binary ({})",
        full_name(&fetch.table),
        names.join(",")
    )
}

fn unset(error: StateError) -> SqlError {
    SqlError::internal(error.to_string())
}

fn text(value: &str) -> Result<SqlLiteral, SqlError> {
    SqlLiteral::text(value.as_bytes(), None).map_err(|error| SqlError::internal(error.to_string()))
}

pub(crate) fn unreadable() -> Failure {
    SqlError::internal("a shard sent a row of another shape than was asked for").into()
}

/// A table of which a server can have no temporary copy.
fn uncopied(table: &TableName, failure: Failure) -> Failure {
    match failure {
        Failure::Sql(error) if error.is_from_server() => SqlError::not_supported(
            format!(
                "table '{}' cannot be copied for a statement on several shards: {}",
                table.table,
                error.message_text()
            ),
            "give the shard key a value in WHERE, so that one shard answers",
        )
        .into(),
        other => other,
    }
}
