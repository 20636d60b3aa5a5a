//! Collects one server's tables, indexes and accounts for inspections.

use crate::control::schema_copy::NOT_OURS;
use shardline_admin::{
    error::OperationError,
    server::{Server, number},
};
use shardline_monitor::inspection::facts::{AccountFacts, ServerFacts, ServerIndex, ServerTable};
use std::collections::BTreeMap;

/// Maximum number of tables read per server.
const TABLES_MAX: usize = 10_000;
/// Maximum number of indexes read per server.
const INDEXES_MAX: usize = 50_000;
/// Built-in server accounts, which cannot log in.
const OF_SERVERS: [&str; 4] = ["mariadb.sys", "mysql.sys", "mysql.session", "mysql.infoschema"];
/// Authentication plugins that use the OS identity instead of a password.
const BY_SOCKET: [&str; 2] = ["unix_socket", "auth_socket"];

/// Collects the facts. Tables are read only from primaries, because replicas have the same.
pub(super) async fn ask(
    server: &mut Server,
    facts: &mut ServerFacts,
) -> Result<(), OperationError> {
    facts.accounts = accounts(server).await?;
    if !facts.primary {
        return Ok(());
    }
    facts.tables = tables(server).await?;
    facts.tables_whole = facts.tables.len() < TABLES_MAX;
    facts.indexes = indexes(server).await?;
    if facts.is_on("userstat") == Some(true) {
        let sql = format!(
            "SELECT table_schema, table_name, index_name FROM information_schema.index_statistics \
             LIMIT {INDEXES_MAX}"
        );
        let rows = server.texts(&sql).await?;
        facts.used_indexes = Some(rows.into_iter().filter_map(|row| row.try_into().ok()).collect());
    }
    Ok(())
}

async fn tables(server: &mut Server) -> Result<Vec<ServerTable>, OperationError> {
    // Columns are compared by checksum to avoid transferring them all.
    let sums = format!(
        "SELECT table_schema, table_name, SUM(CRC32(CONCAT_WS('|', ordinal_position, column_name, column_type, \
         is_nullable))), IFNULL(SUM(CRC32(CONCAT(ordinal_position, '|', collation_name))), 0) \
         FROM information_schema.columns WHERE table_schema NOT IN {NOT_OURS} GROUP BY 1, 2"
    );
    let sum = |row: Vec<String>| {
        let [database, name, sum, collations] = <[String; 4]>::try_from(row).ok()?;
        Some(((database, name), (sum, number(&collations))))
    };
    let mut sums: BTreeMap<(String, String), (String, u64)> =
        server.texts(&sums).await?.into_iter().filter_map(sum).collect();
    let sql = format!(
        "SELECT table_schema, table_name, engine, table_rows, data_length + index_length, auto_increment \
         FROM information_schema.tables WHERE table_type NOT IN ('VIEW', 'TEMPORARY') AND table_schema NOT IN {NOT_OURS} \
         ORDER BY 1, 2 LIMIT {TABLES_MAX}"
    );
    let table = |row: Vec<String>| {
        let [database, name, engine, rows, bytes, next] = <[String; 6]>::try_from(row).ok()?;
        let (columns, collations) =
            sums.remove(&(database.clone(), name.clone())).unwrap_or_default();
        Some(ServerTable {
            database,
            name,
            engine,
            rows: number(&rows),
            bytes: number(&bytes),
            next_number: next.parse().ok(),
            columns,
            collations,
        })
    };
    Ok(server.texts(&sql).await?.into_iter().filter_map(table).collect())
}

async fn indexes(server: &mut Server) -> Result<Vec<ServerIndex>, OperationError> {
    let sql = format!(
        "SELECT table_schema, table_name, index_name, non_unique, index_type, GROUP_CONCAT(CONCAT(column_name, \
         COALESCE(CONCAT('(', sub_part, ')'), '')) ORDER BY seq_in_index SEPARATOR '\\n') \
         FROM information_schema.statistics WHERE table_schema NOT IN {NOT_OURS} \
         GROUP BY 1, 2, 3, 4, 5 LIMIT {INDEXES_MAX}"
    );
    let index = |row: Vec<String>| {
        let [database, table, name, many, kind, columns] = <[String; 6]>::try_from(row).ok()?;
        let columns = columns.split('\n').map(str::to_owned).collect();
        Some(ServerIndex { database, table, name, unique: many == "0", kind, columns })
    };
    Ok(server.texts(&sql).await?.into_iter().filter_map(index).collect())
}

async fn accounts(server: &mut Server) -> Result<Vec<AccountFacts>, OperationError> {
    // MariaDB and MySQL have different columns in this table.
    let rows = server.named("SELECT * FROM mysql.user").await?;
    let account = |row: BTreeMap<String, Option<String>>| {
        let text = |name: &str| row.get(name).cloned().flatten().unwrap_or_default();
        let is = |name: &str| text(name) == "Y";
        let user = text("user");
        let no_login = is("is_role") || is("account_locked") || OF_SERVERS.contains(&&*user);
        let proof = !text("authentication_string").is_empty() || !text("password").is_empty();
        (!no_login).then(|| AccountFacts {
            guarded: proof || BY_SOCKET.contains(&&*text("plugin")),
            has_super: is("super_priv"),
            host: text("host"),
            user,
        })
    };
    Ok(rows.into_iter().filter_map(account).collect())
}
