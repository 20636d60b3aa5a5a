//! Writes that ran on one server after its dump. They must have the same outcomes on the restored
//! tables, which shows that the foreign keys are enforced there, and not only listed.

use crate::{contents::Contents, generator};
use anyhow::Result;
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::sql;

/// Some columns record the time of an update.
const SETTINGS: &str = "SET foreign_key_checks = 1, timestamp = 1750000000";

pub(crate) struct Writes {
    /// Each statement and its outcome.
    outcomes: Vec<(String, String)>,
    /// What the database contains after them.
    contents: Contents,
}

impl Writes {
    /// Generates writes for the connection's database, and runs them.
    pub(crate) async fn record(connection: &mut Conn) -> Result<Self> {
        sql::run(connection, &[SETTINGS]).await?;
        let mut outcomes = Vec::new();
        for statement in generator::foreign_key_writes(connection).await? {
            let (outcome, _) = run(connection, &statement).await;
            outcomes.push((statement, outcome));
        }
        Ok(Self { outcomes, contents: Contents::read(connection).await? })
    }

    /// Runs the writes again, and describes each outcome and each table that differs.
    pub(crate) async fn replay(&self, connection: &mut Conn) -> Result<Vec<String>> {
        sql::run(connection, &[SETTINGS]).await?;
        let mut differences = Vec::new();
        for (statement, expected) in &self.outcomes {
            let (found, message) = run(connection, statement).await;
            if found != *expected {
                differences
                    .push(format!("{statement}\n    {found} {message}; on one server: {expected}"));
            }
        }
        differences.extend(Contents::read(connection).await?.differences(&self.contents));
        Ok(differences)
    }
}

/// Returns a statement's affected rows or its error number, and the error's text.
async fn run(connection: &mut Conn, statement: &str) -> (String, String) {
    match connection.query_drop(statement).await {
        Ok(()) => (format!("{} rows", connection.affected_rows()), String::new()),
        Err(error) => {
            (format!("error {}", sql::error_number(&error).unwrap_or(0)), error.to_string())
        }
    }
}
