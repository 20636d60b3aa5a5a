//! A sharded table of bank accounts, for tests that run cross-shard transfers.

use anyhow::Result;
use mysql_async::Conn;
use shardline_tests::sql;

/// Initial balance of each account.
pub(crate) const BALANCE: u64 = 100;

/// Creates `bank.account`, sharded by hash, with accounts 1 to `count`.
pub(crate) async fn make(client: &mut Conn, count: u64) -> Result<()> {
    let rows: Vec<String> = (1..=count).map(|id| format!("({id}, {BALANCE})")).collect();
    let statements = [
        "CREATE DATABASE bank",
        "CREATE TABLE bank.account (id BIGINT NOT NULL PRIMARY KEY, v INT NOT NULL) \
         SHARD BY HASH (id)",
        &format!("INSERT INTO bank.account VALUES {}", rows.join(", ")),
    ];
    sql::run(client, &statements).await
}
