//! A server keeps a view whose table, column or function was dropped, but refuses to create one.
//! Empty stand-ins take the place of what it lacks, for the time of its `CREATE VIEW`.

use super::{list_sql, references::References};
use crate::logical::{manifest::DefinitionEntry, session::Session};
use shardline_admin::error::OperationError;
use shardline_model::reserved_names::STAGED_PREFIX;
use shardline_model::sql::{quote_identifier, quote_qualified};
use std::collections::{BTreeMap, BTreeSet};

/// The stand-ins of one view.
#[derive(Default)]
pub(super) struct StandIns {
    /// The statements that remove them, last first. Each is added after its object was created.
    undo: Vec<String>,
}

impl StandIns {
    /// Creates what `view` lacks in `databases`, and in databases that do not exist.
    pub(super) async fn create(
        &mut self,
        session: &mut Session,
        view: &DefinitionEntry,
        databases: &[String],
    ) -> Result<(), OperationError> {
        let References { tables, functions } = References::of(&view.create, &view.database);
        let used: BTreeSet<_> = tables.keys().chain(functions.keys()).map(|it| &it.0).collect();
        for database in used {
            if !databases.contains(database) {
                let name = quote_identifier(database);
                if session.run(&format!("CREATE DATABASE {name}")).await.is_err() {
                    continue;
                }
                self.undo.push(format!("DROP DATABASE {name}"));
            }
            for ((_, name), columns) in tables.iter().filter(|it| it.0.0 == *database) {
                self.table(session, database, name, columns).await?;
            }
            for ((_, name), count) in functions.iter().filter(|it| it.0.0 == *database) {
                let name = quote_qualified(database, name);
                if session.run(&format!("SHOW CREATE FUNCTION {name}")).await.is_err() {
                    let parameters: Vec<_> = (0..*count).map(|at| format!("p{at} INT")).collect();
                    let head = format!("CREATE FUNCTION {name}({})", parameters.join(", "));
                    session.run(&format!("{head} RETURNS INT DETERMINISTIC RETURN NULL")).await?;
                    self.undo.push(format!("DROP FUNCTION {name}"));
                }
            }
        }
        Ok(())
    }

    /// Columns are integers, for which a server adds no character set conversion to the view.
    async fn table(
        &mut self,
        session: &mut Session,
        database: &str,
        table: &str,
        columns: &BTreeSet<String>,
    ) -> Result<(), OperationError> {
        let name = quote_qualified(database, table);
        let shown = session.texts(&format!("SHOW COLUMNS FROM {name}")).await.unwrap_or_default();
        let columns: BTreeMap<_, _> =
            columns.iter().map(|it| (it.to_lowercase(), quote_identifier(it))).collect();
        let mut missing = columns.clone();
        missing.retain(|column, _| shown.iter().all(|row| row[0].to_lowercase() != *column));
        let views = session.texts(&list_sql("VIEW", database)).await?.concat();
        let is_view = views.iter().any(|view| view == table);
        if !shown.is_empty() && (missing.is_empty() || !is_view) {
            // A virtual column touches no row.
            let alter = format!("ALTER TABLE {name} ALGORITHM = INSTANT,");
            for column in missing.values() {
                session
                    .alter(&format!("{alter} ADD COLUMN {column} INT AS (NULL) VIRTUAL"))
                    .await?;
                self.undo.push(
                    session.keeping_defaults(&format!("{alter} DROP COLUMN {column}")).await?,
                );
            }
            return Ok(());
        }
        if is_view {
            self.rename(session, &name, &self.temporary_name(database)).await?;
        }
        // Under another name, it hides no dropped table in the recycle bin.
        let temporary = self.temporary_name(database);
        let columns: Vec<_> = columns.values().map(|column| format!(", {column} INT")).collect();
        let body = format!("(_shardline_key INT PRIMARY KEY{})", columns.concat());
        session.run(&format!("CREATE TABLE {temporary} {body} /*!999999 SINGLE */")).await?;
        self.undo.push(format!("DROP TABLE {temporary}"));
        self.rename(session, &temporary, &name).await
    }

    fn temporary_name(&self, database: &str) -> String {
        quote_qualified(database, &format!("{STAGED_PREFIX}stand_in_{}", self.undo.len()))
    }

    async fn rename(
        &mut self,
        session: &mut Session,
        from: &str,
        to: &str,
    ) -> Result<(), OperationError> {
        session.run(&format!("RENAME TABLE {from} TO {to}")).await?;
        self.undo.push(format!("RENAME TABLE {to} TO {from}"));
        Ok(())
    }

    /// Removes the stand-ins.
    pub(super) async fn remove(self, session: &mut Session) -> Result<(), OperationError> {
        for sql in self.undo.iter().rev() {
            session.run_with_retries(sql.as_bytes()).await?;
        }
        Ok(())
    }
}
