//! A client's connections: one to a server or proxy, or one to each server if it routes by itself.

use super::schema::Scale;
use anyhow::{Context, Result};
use mysql_async::{Conn, Opts, prelude::Queryable};
use shardline_tests::sql;

/// Connections with a transaction that begins on each at its first statement. The transaction
/// commits on one after the other, so it is not atomic across them.
pub(super) struct Sessions {
    /// Each connection, and whether it is in the transaction.
    connections: Vec<(Conn, bool)>,
    scale: Scale,
}

impl Sessions {
    pub(super) async fn connect(endpoints: &[Opts], scale: Scale) -> Result<Self> {
        let mut connections = Vec::new();
        for endpoint in endpoints {
            let mut connection = sql::connect(endpoint.clone()).await?;
            // Nothing detects a deadlock between servers without Shardline.
            connection.query_drop("SET innodb_lock_wait_timeout = 2").await?;
            connections.push((connection, false));
        }
        Ok(Self { connections, scale })
    }

    /// Runs a statement on the rows of a warehouse.
    pub(super) async fn run(&mut self, warehouse: u32, sql: String) -> Result<Vec<Vec<String>>> {
        let server = self.scale.server_of(warehouse, self.connections.len());
        let (connection, is_open) = &mut self.connections[server];
        if !std::mem::replace(is_open, true) {
            connection.query_drop("BEGIN").await?;
        }
        sql::rows(connection, &sql).await
    }

    /// Runs a query that must return a row, and returns the first.
    pub(super) async fn row(&mut self, warehouse: u32, sql: String) -> Result<Vec<String>> {
        let rows = self.run(warehouse, sql.clone()).await?;
        rows.into_iter().next().with_context(|| format!("no row for {sql}"))
    }

    /// Ends the transaction with COMMIT or ROLLBACK.
    pub(super) async fn end(&mut self, verb: &str) -> Result<()> {
        for (connection, is_open) in &mut self.connections {
            if *is_open {
                connection.query_drop(verb).await?;
                *is_open = false;
            }
        }
        Ok(())
    }
}
