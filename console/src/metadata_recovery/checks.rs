//! Compares the recovered catalog with the servers, for signs that it has missed a
//! cutover or a schema change, or that the old cluster still runs.

use super::{
    RecoveryReport,
    primaries::LostPrimaries,
    servers::{ShardServer, ShardServers},
};
use crate::catalog_copy::{sequences::is_changing, table};
use shardline_admin::{
    error::OperationError,
    server::{Server, number},
};
use shardline_model::{catalog::Catalog, sql::quote_string};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// A running proxy probes every primary each second. A lost machine's connections stay, but idle.
const ACTIVE_PROXIES: &str = "SELECT host FROM information_schema.processlist \
     WHERE id <> CONNECTION_ID() AND time < 2 AND command NOT LIKE 'Binlog Dump%' \
     AND (user = SUBSTRING_INDEX(USER(), '@', 1) OR user REGEXP '^shardline-[0-9]+$') LIMIT 1";
/// How long the connections of stopped proxies may take to close or look idle.
const QUIET_MAX: Duration = Duration::from_secs(3);
const QUIET_PAUSE: Duration = Duration::from_millis(200);
/// Maximum number of tables that a finding names.
const TABLES_SHOWN: usize = 10;

/// Checks every shard that holds data.
pub(super) async fn run(
    catalog: &Catalog,
    lost: &LostPrimaries,
    servers: &mut ShardServers,
    report: &mut RecoveryReport,
) -> Result<(), OperationError> {
    let deadline = Instant::now() + QUIET_MAX;
    let shards = catalog.shards.values();
    for shard in shards.filter(|it| !catalog.is_compute_node(it.id) && !catalog.is_joining(it.id)) {
        let mut findings = Vec::new();
        let witness = lost.get(&shard.id).and_then(|primary| primary.best.as_ref());
        match servers.get(witness.unwrap_or(&shard.primary)) {
            Ok(ShardServer { connection, .. }) => {
                findings.extend(active_proxy(connection, deadline).await?);
                findings.extend(missed_cutover(catalog, connection).await?);
                findings.extend(missed_schema_change(catalog, connection, report).await?);
            }
            Err(reason) => findings.push(format!("none of its servers responds ({reason})")),
        }
        report.obstacles.extend(findings.iter().map(|it| format!("shard {}: {it}", shard.name)));
    }
    Ok(())
}

async fn active_proxy(
    server: &mut Server,
    deadline: Instant,
) -> Result<Option<String>, OperationError> {
    while let Some(host) = server.texts(ACTIVE_PROXIES).await?.concat().pop() {
        if Instant::now() >= deadline {
            return Ok(Some(format!(
                "the backend account is still in use from {host}; stop every proxy"
            )));
        }
        tokio::time::sleep(QUIET_PAUSE).await;
    }
    Ok(None)
}

async fn missed_cutover(
    catalog: &Catalog,
    server: &mut Server,
) -> Result<Option<String>, OperationError> {
    if !table::exists(server, "move_flow").await? {
        return Ok(None);
    }
    let newest = server.texts("SELECT MAX(switched) FROM _shardline.move_flow").await?;
    let newest = number(&newest.concat().concat());
    Ok((newest > catalog.epoch.0)
        .then(|| format!("it has a cutover of epoch {newest}, which the catalog lacks")))
}

async fn missed_schema_change(
    catalog: &Catalog,
    server: &mut Server,
    report: &mut RecoveryReport,
) -> Result<Option<String>, OperationError> {
    let (mut different, mut unknown) = (Vec::new(), Vec::new());
    for database in catalog.databases.values() {
        let sql = format!(
            "SELECT table_name, column_name FROM information_schema.columns WHERE table_schema = {}",
            quote_string(&database.name)
        );
        let mut found = BTreeMap::<String, BTreeSet<String>>::new();
        for row in server.texts(&sql).await? {
            let [table, column] = &row[..] else { continue };
            found.entry(table.clone()).or_default().insert(column.to_lowercase());
        }
        for table in database.tables.values() {
            let expected = table.columns.iter().map(|column| column.name.to_lowercase()).collect();
            if found.remove(&table.name) != Some(expected)
                && !table.is_view()
                && !is_changing(catalog, table)
            {
                different.push(format!("{}.{}", database.name, table.name));
            }
        }
        unknown.extend(found.keys().map(|table| format!("{}.{table}", database.name)));
    }
    let list = |names: &[String]| names[..names.len().min(TABLES_SHOWN)].join(", ");
    let loss = format!(
        "{} tables on the servers are not in the catalog: {}",
        unknown.len(),
        list(&unknown)
    );
    if !unknown.is_empty() && !report.losses.contains(&loss) {
        report.losses.push(loss);
    }
    Ok((!different.is_empty()).then(|| {
        format!(
            "{} tables are missing or have other columns: {}",
            different.len(),
            list(&different)
        )
    }))
}
