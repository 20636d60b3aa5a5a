//! Creates a statement's temporary tables on the compute node, or reuses those that the connection
//! has kept. A table is created in its own round trips, so that no statement is ever sent to a real
//! table in its place.

use super::scratch::ComputeConnection;
use shardline_backend::{
    BackendError, TextLimits,
    state::{Names, SessionState},
};
use shardline_ddl::{
    information_schema::view_collation_sql,
    shard::{definition::texts, exact_definition},
    spec::full_name,
};
use shardline_error::{
    SqlError,
    failure::{Failure, server_error},
};
use shardline_model::{global_index::GlobalIndex, sql::quote_identifier};
use shardline_router::{
    compute::definition,
    expand::with_plain_strings,
    lexer::SqlMode,
    plan::{Compute, Fetch, KeyedColumn, MergedGroupsTable, StagedWrite, TableName},
};
use shardline_syntax::ddl::ShownTable;
use std::{collections::BTreeMap, sync::Arc};

impl ComputeConnection {
    /// Provides an empty temporary table that shadows the real one. One for `many` rows lacks keys.
    pub(super) async fn provide_table(&mut self, fetch: &Fetch, many: bool) -> Result<(), Failure> {
        let Fetch { temp_table, unique, unkeyed, locked, shown, .. } = fetch;
        let full = full_name(&fetch.table);
        let signature =
            (!many).then(|| format!("{:?}", (temp_table, unique, unkeyed, locked, shown)));
        if !self.reuse(&full, signature.as_deref()) {
            temp_table.of.iter().for_each(|real| self.reveal(real));
            self.sync().await?;
            self.create_table(fetch, many).await?;
            self.tables.add(full, signature);
        }
        Ok(())
    }

    /// Provides the empty table `name`, which `create` models on the temporary table `of`. Returns
    /// false if the server rejects that statement.
    pub(in crate::execute) async fn provide_like(
        &mut self,
        name: &str,
        of: &TableName,
        create: &str,
    ) -> Result<bool, Failure> {
        let signature = self.tables.signature(&full_name(of)).map(|of| format!("{create}{of}"));
        if !self.reuse(name, signature.as_deref()) {
            if !self.tries(create).await? {
                return Ok(false);
            }
            self.tables.add(name.to_owned(), signature);
        }
        Ok(true)
    }

    /// Provides an empty copy of a temporary table, and defers the statement that fills it.
    pub(in crate::execute) async fn copy_table(
        &mut self,
        name: &str,
        of: &TableName,
        fill: &str,
    ) -> Result<(), Failure> {
        let create = format!("CREATE TEMPORARY TABLE {name} LIKE {}", full_name(of));
        if !self.provide_like(name, of, &create).await? {
            // Run it again for the server's error.
            self.run(&create).await?;
            self.tables.add(name.to_owned(), None);
        }
        self.defer(fill);
        Ok(())
    }

    /// Takes a kept table into use if it has this signature, and otherwise drops it.
    fn reuse(&mut self, name: &str, signature: Option<&str>) -> bool {
        let is_reused = self.tables.reuse(name, signature);
        if !is_reused && self.tables.forget(name) {
            self.defer(&format!("DROP TEMPORARY TABLE {name}"));
        }
        is_reused
    }

    /// Drops any kept table that hides this real one.
    pub(super) fn reveal(&mut self, table: &TableName) {
        self.reuse(&full_name(table), None);
    }

    async fn create_table(&mut self, fetch: &Fetch, many: bool) -> Result<(), Failure> {
        let full = full_name(&fetch.table);
        let real = full_name(fetch.temp_table.of.as_ref().unwrap_or(&fetch.table));
        self.tables.begin_creating();
        let unreadable =
            || SqlError::internal(format!("cannot read the definition of table {real}"));
        // MySQL can neither skip CHECK constraints nor rename a table if their names would clash.
        if fetch.temp_table.has_periods
            || fetch.temp_table.is_materialized
            || fetch.temp_table.needs_exact_defaults
            || (self.reads_once() && self.definition(&real).await?.contains(" CHECK ("))
        {
            self.create_from_definition(&real, fetch, unreadable()).await?;
            return self.finish_table(fetch, &full).await;
        }
        let aside = TableName {
            database: fetch.table.database.clone(),
            table: "_shardline_scratch".to_owned(),
        };
        let aside = full_name(&aside);
        let make = format!("CREATE TEMPORARY TABLE {aside} LIKE {real}");
        let made = self.connection.query_ok(make.as_bytes()).await;
        // MariaDB warns that it strips system versioning, and drops the unique keys with it.
        let has_lost_keys = made.as_ref().is_ok_and(|it| it.warnings > 0)
            && !self.reads_once()
            && ShownTable::parse(&self.definition(&real).await?).is_versioned();
        match made {
            Ok(_) if has_lost_keys => {
                self.run(&format!("DROP TEMPORARY TABLE {aside}")).await?;
                self.create_from_definition(&real, fetch, unreadable()).await?;
            }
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
        self.finish_table(fetch, &full).await
    }

    /// Runs `sql` and returns whether the server accepted it. Used to try Aria, which loads many
    /// rows in about 2/3 of the time but has lower limits on key and row length.
    async fn tries(&mut self, sql: &str) -> Result<bool, Failure> {
        Ok(self.try_query(sql.as_bytes(), TextLimits::default()).await?.is_some())
    }

    /// Returns ALTER TABLE clauses that make keys unique if a global index enforces that.
    fn global_unique_key_clauses(&self, fetch: &Fetch) -> String {
        let there = if self.reads_once() { "" } else { "IF EXISTS " };
        let key = |index: &Arc<GlobalIndex>| {
            let name = quote_identifier(&index.name);
            format!(", DROP KEY {there}{name}, ADD UNIQUE KEY {name} ({})", index.key_parts_sql())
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
        let answer = self.query(&sql).await?;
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
        let full = full_name(&fetch.table);
        self.tables.begin_creating();
        self.run(make).await?;
        self.finish_table(fetch, &full).await?;
        self.tables.add(full, None);
        Ok(())
    }

    async fn finish_table(&mut self, fetch: &Fetch, full: &str) -> Result<(), Failure> {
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
            self.reopen(&fetch.table);
        }
        // The table definition may have changed since the statement was planned.
        let sql = format!("SELECT * FROM {full} LIMIT 0");
        let shown = self.query(&sql).await?.columns;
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

    /// Makes the next statement apply computed defaults and ON UPDATE to the tables that it writes.
    pub(in crate::execute) fn reopen_targets(&mut self, plan: &StagedWrite) {
        for target in plan.outcomes.iter().filter(|it| it.index.is_none()) {
            self.reopen(&target.table);
        }
    }

    /// Makes MariaDB open a temporary table again, by referencing it twice. The handle that ALTER TABLE
    /// leaves applies neither computed defaults nor ON UPDATE, and other DDL may close the newer one.
    fn reopen(&mut self, table: &TableName) {
        if !self.reads_once() {
            let name = full_name(table);
            self.defer(&format!("DO EXISTS (SELECT 1 FROM {name} a, {name} b WHERE FALSE)"));
        }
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
            Some(zone) => state.set_variable("time_zone", zone)?,
            None => state.set_variable_default("time_zone"),
        }
        self.defer_state(&state)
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
        self.defer_state(&making)?;
        let made = self.query_after_deferred(make, TextLimits::default()).await;
        made.map_err(|error| self.failure(error))?;
        self.tables.add(full_name(table), None);
        Ok(())
    }

    /// Creates the tables derived from the loaded ones: self-join copies and materialized views.
    pub(in crate::execute) async fn derive(
        &mut self,
        plan: &Compute,
        session: &SessionState,
        mode: SqlMode,
    ) -> Result<(), Failure> {
        if let Some(apart) = plan.apart.as_ref().filter(|_| self.reads_once()) {
            for (fetch, copy) in &apart.copies {
                self.copy(&plan.fetches[*fetch], copy).await?;
            }
        }
        for (view, select) in &plan.views {
            // The view's strings have the collation that it was created with.
            let found = self.query(&view_collation_sql(&view.database, &view.table)).await?;
            let (names, own) = (session.names(), texts(found).concat().pop().flatten());
            let names =
                Names::new("utf8mb4", names.results(), own.as_deref().unwrap_or(names.collation()));
            let mut making = session.clone();
            making.set_names(names?);
            let select = with_plain_strings(select.as_bytes(), SqlMode { utf8: true, ..mode });
            // IGNORE: what is a warning in a query would be an error when storing its rows.
            let make = format!("CREATE TEMPORARY TABLE {} IGNORE AS ", full_name(view));
            self.make_in_session(view, &[make.as_bytes(), &select].concat(), &making).await?;
            self.prepare_to_fill(plan, session)?;
        }
        Ok(())
    }

    async fn copy(&mut self, of: &Fetch, copy: &TableName) -> Result<(), Failure> {
        let (full, from) = (full_name(copy), full_name(&of.table));
        let names = of.columns.iter().map(|column| quote_identifier(&column.name));
        let names = names.collect::<Vec<_>>().join(",");
        let values = of.columns.iter().map(|it| it.codec.copy(&quote_identifier(&it.name)));
        let values = values.collect::<Vec<_>>().join(",");
        let fill = format!("INSERT INTO {full} ({names}) SELECT {values} FROM {from}");
        self.copy_table(&full, &of.table, &fill).await
    }

    /// Deletes rows of a temporary table; `clauses` may choose which.
    pub(super) fn delete_from(&mut self, fetch: &Fetch, clauses: &str) -> Result<(), Failure> {
        self.defer(&format!("DELETE FROM {}{clauses}", self.name_of_copy(&fetch.table)?));
        Ok(())
    }

    /// Returns the name for a write. Without a temporary table, that would reach the real one.
    pub(in crate::execute) fn name_of_copy(&self, table: &TableName) -> Result<String, SqlError> {
        let name = full_name(table);
        if !self.tables.is_in_use(&name) {
            return Err(SqlError::internal(format!("table {name} has no temporary copy")));
        }
        Ok(name)
    }

    /// Creates the table from a rewritten definition. Fails with `why` if there is none.
    async fn create_from_definition(
        &mut self,
        real: &str,
        fetch: &Fetch,
        why: SqlError,
    ) -> Result<(), Failure> {
        let (full, shown) = (full_name(&fetch.table), self.definition(real).await?);
        let table = fetch.temp_table.of.as_ref().unwrap_or(&fetch.table);
        let shown = Box::pin(exact_definition::correct(self, table, shown)).await?;
        // MySQL's DEFAULT() rejects the expression that protects a FLOAT default from later statements.
        let mut spec = fetch.temp_table.clone();
        spec.needs_exact_defaults &= fetch.locked
            || !(fetch.unique.is_empty() && fetch.unkeyed.is_empty() && spec.searches.is_empty());
        self.run(&definition::temporary(&shown, &full, &spec, fetch.locked).ok_or(why)?).await?;
        match self.global_unique_key_clauses(fetch).strip_prefix(',') {
            Some(unique) => self.run(&format!("ALTER TABLE {full}{unique}")).await,
            None => Ok(()),
        }
    }

    /// Returns the output of SHOW CREATE TABLE.
    async fn definition(&mut self, table: &str) -> Result<String, Failure> {
        let show = format!("SHOW CREATE TABLE {table}");
        let rows = self.query(&show).await?.rows;
        let shown = rows.into_iter().next().and_then(|row| row.into_iter().nth(1).flatten());
        Ok(String::from_utf8_lossy(&shown.unwrap_or_default()).into_owned())
    }
}

impl shardline_codec::Query for ComputeConnection {
    type Error = Failure;

    async fn query(&mut self, sql: &[u8]) -> Result<Vec<shardline_codec::Row>, Failure> {
        Ok(ComputeConnection::query(self, &String::from_utf8_lossy(sql)).await?.rows)
    }

    fn endpoint(&self) -> Option<shardline_codec::Endpoint> {
        exact_definition::endpoint_of(&self.shared.ddl, self.connection.shard())
    }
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
