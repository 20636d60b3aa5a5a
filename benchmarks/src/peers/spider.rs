//! A MariaDB server with the Spider engine and three backends, tuned for a fair comparison: backend
//! connections stay open, and unnecessary session synchronization is off.

use super::{binary, data::TableName, servers};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{Server, server, sql, wait};
use std::time::Duration;

/// Number of backend servers.
pub const SERVERS: usize = 3;

/// Timeout for the Spider engine to become available.
const READY: Duration = Duration::from_secs(30);

const OPTIONS: &[&str] = &[
    "--plugin-load-add=ha_spider",
    "--loose-spider-conn-recycle-mode=2",
    "--loose-spider-sync-autocommit=0",
    "--loose-spider-sync-trx-isolation=0",
    "--loose-spider-sync-sql-mode=0",
    "--loose-spider-semi-trx=0",
];

/// Starts Spider with the backends that listen on `ports`.
///
/// # Errors
/// The plugin is not installed, or a server does not start.
pub async fn start(ports: &[u16]) -> Result<Server> {
    ensure!(ports.len() == SERVERS, "Spider needs exactly {SERVERS} backend servers");
    let mut tuning = servers::tuning();
    tuning.options.extend(OPTIONS.iter().map(|option| (*option).to_owned()));
    let spider = Server::start_with(tuning, 99).await?;
    // The engine creates its system tables after the server starts accepting queries.
    wait::until("the Spider engine", READY, || async {
        let mut conn = spider.connect().await?;
        let engines = "SELECT COUNT(*) FROM information_schema.engines WHERE engine = 'SPIDER'";
        let found = sql::value(&mut conn, engines).await?;
        conn.disconnect().await?;
        ensure!(found == "1", "Spider is missing: apt-get install mariadb-plugin-spider");
        Ok(())
    })
    .await?;
    let account = server::account();
    for (number, port) in (1..).zip(ports) {
        let create = format!(
            "CREATE SERVER s{number} FOREIGN DATA WRAPPER mysql OPTIONS (HOST '127.0.0.1', \
             PORT {port}, USER '{}', PASSWORD '{}')",
            account.user, account.password
        );
        wait::until("Spider's list of servers", READY, || async {
            let mut conn = spider.connect().await?;
            sql::run(&mut conn, &[&create]).await?;
            Ok(conn.disconnect().await?)
        })
        .await?;
    }
    Ok(spider)
}

/// Returns the CREATE TABLE suffix that puts one partition on each backend.
pub(super) fn suffix(table: &TableName, key: &str) -> String {
    let partition =
        |number| format!("PARTITION p{number} {}", link(number, &table.database, &table.name));
    let partitions: Vec<String> = (1..=SERVERS).map(partition).collect();
    format!("ENGINE=SPIDER PARTITION BY KEY ({key}) ({})", partitions.join(", "))
}

/// Returns the clause that stores a table or a partition on a backend, numbered from 1.
pub(crate) fn link(server: usize, database: &str, table: &str) -> String {
    format!(
        "COMMENT = 'wrapper \"mysql\", server \"s{server}\", database \"{database}\", table \"{table}\"'"
    )
}

/// Turns parallel backend reads on or off for new sessions. Their threads slow down single-server
/// statements, so only the full-scan workloads use them.
///
/// # Errors
/// The server rejects the setting.
pub async fn set_parallel(options: &mysql_async::Opts, parallel: bool) -> Result<()> {
    let mut conn = Conn::new(options.clone()).await.context("connecting to Spider")?;
    let mode = if parallel { 3 } else { 0 };
    sql::run(&mut conn, &[&format!("SET GLOBAL spider_bgs_mode = {mode}")]).await?;
    Ok(conn.disconnect().await?)
}

/// Checks that the Spider plugin is installed.
///
/// # Errors
/// The plugin is missing; the error names the package to install.
pub fn check_installed() -> Result<()> {
    let plugin = "ha_spider.so";
    let folders = ["/usr/lib/mysql/plugin", "/usr/lib/x86_64-linux-gnu/mariadb/plugin"];
    let here = folders.iter().any(|folder| std::path::Path::new(folder).join(plugin).is_file());
    let other = binary::find("mariadbd", "mariadb-server-core")?;
    let beside = other.ancestors().nth(2).map(|base| base.join("lib/mysql/plugin").join(plugin));
    ensure!(
        here || beside.is_some_and(|path| path.is_file()),
        "{plugin} is not installed: apt-get install mariadb-plugin-spider"
    );
    Ok(())
}
