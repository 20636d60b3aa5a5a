//! The compute node connection on which a statement's temporary tables are created and loaded.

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
use shardline_compute::{definition, fetch_order::MANY_ROWS};
use shardline_model::{catalog::UniqueKey, id::ShardId, sql::quote_identifier};
use shardline_router::plan::{
    Compute, Fetch, FetchColumn, KeyedColumn, MergedGroupsTable, TableName, ValueEncoding,
};
use std::{collections::BTreeMap, time::Instant};

/// Rows sent on the connection whose response has not been read yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PendingLoad {
    #[default]
    Nothing,
    Insert,
    /// Lines of a LOAD DATA file; more may follow.
    Lines,
    /// The whole file, with the row count that must be stored; `None` if duplicates are possible.
    AllLines(Option<u64>),
}

/// A compute node connection, its temporary tables, and the limits on what it may receive.
pub(crate) struct ComputeConnection {
    pub(in crate::execute) connection: PooledConnection,
    name: String,
    /// Quoted names of the temporary tables created so far.
    tables: Vec<String>,
    /// The INSERT or lines being built; empty between batches.
    pub(super) batch: Vec<u8>,
    pub(super) sent: PendingLoad,
    /// Whether the server accepts LOAD DATA LOCAL.
    takes_files: bool,
    /// The LOAD DATA statement for the current table; `None` to use INSERT.
    pub(super) load: Option<String>,
    /// Number of lines in the file; `None` if some may be duplicates.
    pub(super) lines: Option<u64>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) rows_max: usize,
    pub(super) bytes_max: usize,
    /// Deadline for loading all rows.
    pub(super) deadline: Instant,
    /// Whether the connection was lost.
    lost: bool,
}

impl ComputeConnection {
    pub(super) fn new(mut connection: PooledConnection, limits: &Limits) -> Self {
        connection.set_scratch(true);
        ComputeConnection {
            name: connection.shard_name().to_string(),
            connection,
            tables: Vec::new(),
            batch: Vec::new(),
            sent: PendingLoad::Nothing,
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

    /// Whether the connection was lost, along with the rows loaded so far.
    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    pub(in crate::execute) fn shard(&self) -> ShardId {
        self.connection.shard()
    }

    /// Makes the connection store values unchanged, whatever the session's SQL mode. `session`
    /// supplies the default database, which a connection cannot unset once it has one.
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

    /// Creates the table of groups under the session's state, then prepares to load it.
    pub(super) async fn create_groups_table(
        &mut self,
        groups: &MergedGroupsTable,
        session: &SessionState,
    ) -> Result<(), Failure> {
        self.make_in_session(&groups.table, &groups.make, session).await?;
        let mut state = self.filling_state(true, session)?;
        // Timestamps arrive in the session's time zone.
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
            // Omitted columns without a default are never read. See also takes_strictly.
            false => "NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES",
        };
        let off = || SqlLiteral::integer(0);
        let mut settings = vec![("sql_mode", text(mode)?), ("time_zone", text("+00:00")?)];
        settings.push(("innodb_strict_mode", off()));
        if self.connection.server_version().contains("MariaDB") {
            // Omitted columns get their defaults, which may violate CHECK constraints.
            settings.push(("check_constraint_checks", off()));
        }
        for (name, value) in settings {
            state.set_variable(name, value).map_err(unset)?;
        }
        Ok(state)
    }

    /// Asks whether the server accepts LOAD DATA LOCAL.
    pub(super) async fn ask_for_files(&mut self) -> Result<(), Failure> {
        // MySQL disables LOAD DATA LOCAL by default. Some column types need INSERT regardless.
        if self.connection.server_version().contains("MariaDB") {
            let sql = b"SELECT @@GLOBAL.local_infile";
            let answer = self.connection.query_rows(sql, TextLimits::default()).await;
            let rows = answer.map_err(|error| self.failure(error))?.rows;
            let value = rows.into_iter().next().and_then(|mut row| row.pop().flatten());
            self.takes_files = value.as_deref() == Some(b"1");
        }
        Ok(())
    }

    /// Starts loading a table, choosing LOAD DATA or INSERT from the estimated `rows`. With
    /// `may_repeat`, rows that the table already has are skipped.
    pub(super) fn begin(&mut self, fetch: &Fetch, rows: f64, may_repeat: bool) {
        let fits = |column: &FetchColumn| column.carried != ValueEncoding::Code;
        let as_file = self.takes_files && rows >= MANY_ROWS && fetch.columns.iter().all(fits);
        self.load = as_file.then(|| load_sql(fetch));
        self.lines = (!may_repeat).then_some(0);
    }

    /// Creates an empty temporary table that shadows the real one.
    pub(in crate::execute) async fn create_table(
        &mut self,
        fetch: &Fetch,
        many: bool,
    ) -> Result<(), Failure> {
        let full = full_name(&fetch.table);
        let real = full_name(fetch.temp_table.of.as_ref().unwrap_or(&fetch.table));
        // MySQL can neither skip CHECK constraints nor rename a table if their names would clash.
        if fetch.temp_table.has_periods
            || (self.reads_once() && self.definition(&real).await?.contains(" CHECK ("))
        {
            let why = SqlError::internal(format!("cannot read the definition of table {real}"));
            self.create_from_definition(&real, fetch, why).await?;
            return self.finish_table(fetch, full).await;
        }
        let aside = TableName {
            database: fetch.table.database.clone(),
            table: format!("_shardline_scratch_{}", self.tables.len()),
        };
        let aside = full_name(&aside);
        let make = format!("CREATE TEMPORARY TABLE {aside} LIKE {real}");
        match self.connection.query_ok(make.as_bytes()).await {
            Ok(_) => {
                let useless = match &fetch.keyed_columns {
                    Some(keyed_columns) if many => self.useless_keys(&aside, keyed_columns).await?,
                    _ => String::new(),
                };
                let unique = self.global_unique_key_clauses(fetch);
                let alter = format!("ALTER TABLE {aside} RENAME {full}{useless}{unique}");
                let quicker = many && fetch.keyed_columns.is_some() && !self.reads_once();
                if !(quicker && self.tries(&format!("{alter}, ENGINE=Aria")).await?) {
                    self.run(&alter).await?;
                }
            }
            Err(BackendError::Server { error, .. }) => {
                let made = self.create_from_definition(&real, fetch, server_error(&error)).await;
                made.map_err(|failure| uncopied(&fetch.table, failure))?;
            }
            Err(error) => return Err(self.failure(error)),
        }
        self.finish_table(fetch, full).await
    }

    /// Runs `sql` and returns whether the server accepted it. Used to try Aria, which loads many
    /// rows in about 2/3 of the time but has lower limits on key and row length.
    pub(in crate::execute) async fn tries(&mut self, sql: &str) -> Result<bool, Failure> {
        match self.connection.query_ok(sql.as_bytes()).await {
            Ok(_) => Ok(true),
            Err(BackendError::Server { .. }) => Ok(false),
            Err(error) => Err(self.failure(error)),
        }
    }

    /// Returns ALTER TABLE clauses that make keys unique if a global index enforces that.
    fn global_unique_key_clauses(&self, fetch: &Fetch) -> String {
        let there = if self.reads_once() { "" } else { "IF EXISTS " };
        let key = |key: &UniqueKey| {
            let name = quote_identifier(&key.name);
            let columns = key.columns.iter().map(|column| quote_identifier(column));
            let columns = columns.collect::<Vec<_>>().join(",");
            format!(", DROP KEY {there}{name}, ADD UNIQUE KEY {name} ({columns})")
        };
        fetch.unique.iter().map(key).collect()
    }

    /// Returns ALTER TABLE clauses that drop keys unused by comparisons and by result metadata.
    async fn useless_keys(
        &mut self,
        table: &str,
        keyed_columns: &[KeyedColumn],
    ) -> Result<String, Failure> {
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
        // An index on an expression may be used by anything.
        let is_used = |columns: &Vec<Option<String>>| {
            let mut columns = columns.iter().enumerate();
            columns.any(|(place, column)| {
                column.as_ref().is_none_or(|column| {
                    let same = |one: &&KeyedColumn| one.column.eq_ignore_ascii_case(column);
                    keyed_columns.iter().filter(same).any(|one| one.shown || place == 0)
                })
            })
        };
        let useless = keys.iter().filter(|(_, columns)| !is_used(columns));
        Ok(useless.map(|(name, _)| format!(", DROP KEY {}", quote_identifier(name))).collect())
    }

    /// Creates the temporary table with the given CREATE statement.
    pub(super) async fn make_as(&mut self, fetch: &Fetch, make: &str) -> Result<(), Failure> {
        self.run(make).await?;
        self.finish_table(fetch, full_name(&fetch.table)).await
    }

    async fn finish_table(&mut self, fetch: &Fetch, full: String) -> Result<(), Failure> {
        self.tables.push(full.clone());
        for column in &fetch.temp_table.searches {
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
        if fetch.locked && !(fetch.unique.is_empty() && fetch.temp_table.searches.is_empty()) {
            self.reopen(&fetch.table).await?;
        }
        // The table definition may have changed since the statement was planned.
        let sql = format!("SELECT * FROM {full} LIMIT 0");
        let answer = self.connection.query_rows(sql.as_bytes(), TextLimits::default()).await;
        let shown = answer.map_err(|error| self.failure(error))?.columns;
        let names = || shown.iter().map(|column| column.name.as_ref());
        match names().eq(fetch.shown.iter().map(String::as_bytes)) {
            true => {}
            false => {
                let reason = format!("table '{}' is being altered", fetch.table.table);
                return Err(SqlError::not_supported(reason, "retry the statement").into());
            }
        }
        Ok(())
    }

    /// Makes MariaDB reopen a temporary table by referencing it twice. After ALTER TABLE, computed
    /// defaults and ON UPDATE do not apply until the table is reopened.
    pub(in crate::execute) async fn reopen(&mut self, table: &TableName) -> Result<(), Failure> {
        if self.reads_once() {
            return Ok(());
        }
        let name = full_name(table);
        self.run(&format!("DO EXISTS (SELECT 1 FROM {name} a, {name} b WHERE FALSE)")).await
    }

    /// Whether the server cannot reference a temporary table twice in one statement (MySQL).
    fn reads_once(&self) -> bool {
        !self.connection.server_version().contains("MariaDB")
    }

    /// Returns the statement to send, with self-joins rewritten if the server needs that.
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

    /// Creates the tables derived from the loaded ones: self-join copies and materialized views.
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
            // IGNORE: what is a warning in a query would be an error when storing its rows.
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

    /// Runs `statements` to create an internal temporary table, and registers it for cleanup.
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

    /// Deletes rows of a temporary table; `clauses` may choose which.
    pub(super) async fn delete_from(
        &mut self,
        fetch: &Fetch,
        clauses: &str,
    ) -> Result<(), Failure> {
        let name = full_name(&fetch.table);
        // Without a temporary table of that name, the statement would reach the real one.
        if !self.tables.contains(&name) {
            return Err(SqlError::internal(format!("table {name} has no temporary copy")).into());
        }
        self.run(&format!("DELETE FROM {name}{clauses}")).await
    }

    /// Creates the table from a rewritten definition. Fails with `why` if there is none.
    async fn create_from_definition(
        &mut self,
        real: &str,
        fetch: &Fetch,
        why: SqlError,
    ) -> Result<(), Failure> {
        let (full, shown) = (full_name(&fetch.table), self.definition(real).await?);
        self.run(
            &definition::temporary(&shown, &full, fetch.temp_table.has_periods, fetch.locked)
                .ok_or(why)?,
        )
        .await?;
        match self.global_unique_key_clauses(fetch).strip_prefix(',') {
            Some(unique) => self.run(&format!("ALTER TABLE {full}{unique}")).await,
            None => Ok(()),
        }
    }

    /// Returns the output of SHOW CREATE TABLE, or an empty string if it is not UTF-8.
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

    /// Poisons the connection and converts its error for the client. The session's transaction runs
    /// on other connections and is unaffected.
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

    /// Drops the temporary tables and returns the connection to the pool.
    pub(in crate::execute) async fn clear(self) {
        drop(self.into_connection().await);
    }

    /// Drops the temporary tables and returns the connection; `None` if it had to be closed.
    pub(super) async fn into_connection(mut self) -> Option<PooledConnection> {
        if !self.tables.is_empty() {
            let drop = format!("DROP TEMPORARY TABLE {}", self.tables.join(","));
            let dropped: Result<_, BackendError> = self.connection.query_ok(drop.as_bytes()).await;
            if let Err(error) = dropped {
                tracing::debug!(%error, "cannot drop temporary tables; closing their connection");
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

/// Whether every value of these columns can be stored in strict SQL mode. An ENUM may hold the
/// error value (index 0), which only non-strict modes store.
pub(crate) fn takes_strictly(columns: &[FetchColumn]) -> bool {
    columns.iter().all(|column| column.carried != ValueEncoding::Code)
}

/// Returns EXPLAIN's row estimate for a single-table query.
pub(crate) async fn expected_rows(
    connection: &mut PooledConnection,
    query: &[u8],
) -> Result<f64, BackendError> {
    let answer =
        connection.query_rows(&[b"EXPLAIN ", query].concat(), TextLimits::default()).await?;
    let rows = answer.columns.iter().position(|column| column.name.as_ref() == b"rows");
    let told = answer.rows.first().zip(rows).and_then(|(row, at)| row.get(at)?.as_ref());
    // The estimate is NULL when the optimizer knows that no rows match.
    Ok(told.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok()).unwrap_or(0.0))
}

/// Returns the LOAD DATA statement for a table.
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
    SqlError::internal("a shard returned a row in an unexpected format").into()
}

/// Converts a server's failure to create a temporary copy of a table into error 1235.
fn uncopied(table: &TableName, failure: Failure) -> Failure {
    match failure {
        Failure::Sql(error) if error.is_from_server() => SqlError::not_supported(
            format!(
                "cannot create a temporary copy of table '{}' for a cross-shard statement: {}",
                table.table,
                error.message_text()
            ),
            "add a shard key value to the WHERE clause so that the statement runs on one shard",
        )
        .into(),
        other => other,
    }
}
