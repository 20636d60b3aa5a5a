//! A restart empties MEMORY tables. The first session to open one logs that, unless its binary log is
//! off, as a dump's is. Replicas and recoveries would then keep the old rows.

use super::is_dumped;
use shardline_model::sql::quote_qualified;
use shardline_mysql::{
    account::Endpoint,
    connection::{Connection, Error, text},
};
use std::time::Duration;

/// A replica must log nothing of its own.
const TABLES: &str = "SELECT CAST(table_schema AS BINARY), CAST(table_name AS BINARY) \
     FROM information_schema.tables WHERE NOT @@read_only AND engine = 'MEMORY' AND table_type = 'BASE TABLE'";
/// The logged statement may wait for the replica that this dump is for.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Opens the MEMORY tables of a primary as a client would.
pub(super) async fn open_all(connection: &mut Connection, server: &Endpoint) -> Result<(), Error> {
    for row in connection.one(TABLES).await?.rows {
        let [database, table] = [0, 1].map(|at| text(&row, at).unwrap_or_default());
        if is_dumped(&database) {
            let mut client = Connection::open(server).await?;
            client.one("SET NAMES utf8mb4").await?;
            let sql = format!("SHOW CREATE TABLE {}", quote_qualified(&database, &table));
            // The dump reports a table that cannot be opened.
            drop(tokio::time::timeout(WAIT_MAX, client.one(&sql)).await);
        }
    }
    Ok(())
}
