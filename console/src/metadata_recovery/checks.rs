//! Compares the recovered catalog with the servers, for signs that it has missed a failover, a
//! cutover or a schema change, or that the old cluster still runs.

use super::{
    RecoveryReport,
    servers::{ShardServer, ShardServers},
};
use crate::catalog_copy::table;
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    exit::{ExitReason, Failure},
    server::{Server, number, place},
};
use shardline_failover::gtid::GtidHistory;
use shardline_model::{
    catalog::{Catalog, Shard, Table},
    sql::quote_string,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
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

/// Whether the servers may have the table's old or its new definition.
pub(super) fn is_changing(catalog: &Catalog, table: &Table) -> bool {
    catalog.schema_changes.values().any(|change| change.tables.contains(&table.id))
}

/// Makes the named servers the primaries of their shards.
pub(super) fn set_primaries(catalog: &mut Catalog, primaries: &[String]) -> Result<(), Failure> {
    for name in primaries {
        let has = |shard: &&mut Arc<Shard>| {
            shard.replicas.iter().chain([&shard.primary]).any(|it| place(it) == *name)
        };
        let shard = catalog.shards.values_mut().find(has).map(Arc::make_mut).ok_or_else(|| {
            Failure::new(
                ExitReason::Usage,
                format!("--primary {name} is not a server of any shard"),
            )
        })?;
        if let Some(replica) = shard.replicas.iter_mut().find(|it| place(it) == *name) {
            std::mem::swap(replica, &mut shard.primary);
            catalog.handovers.remove(&shard.id);
        }
    }
    Ok(())
}

/// Checks every shard that holds data. `primaries` are those that the operator has confirmed.
pub(super) async fn run(
    catalog: &Catalog,
    primaries: &[String],
    servers: &mut ShardServers,
    report: &mut RecoveryReport,
) -> Result<(), OperationError> {
    let deadline = Instant::now() + QUIET_MAX;
    let shards = catalog.shards.values();
    for shard in shards.filter(|it| !catalog.is_compute_node(it.id) && !catalog.is_joining(it.id)) {
        let mut findings = Vec::new();
        let mut addresses = [&shard.primary].into_iter().chain(&shard.replicas);
        let witness = addresses.find(|address| servers.get(address).is_ok());
        match servers.get(witness.unwrap_or(&shard.primary)) {
            Ok(ShardServer { connection, .. }) => {
                findings.extend(active_proxy(connection, deadline).await?);
                findings.extend(missed_cutover(catalog, connection).await?);
                findings.extend(missed_schema_change(catalog, connection, report).await?);
            }
            Err(reason) => findings.push(format!("none of its servers responds ({reason})")),
        }
        if witness != Some(&shard.primary) {
            report.losses.push(format!(
                "shard {} stays unavailable until {} returns or is replaced; AUTO_INCREMENT \
                 values that only that server has may be issued again",
                shard.name,
                place(&shard.primary)
            ));
        }
        if !shard.replicas.is_empty() && !primaries.contains(&place(&shard.primary)) {
            findings.extend(missed_failover(shard, servers).await?);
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

/// The supervisor would rebuild a replica that has more than its primary.
async fn missed_failover(
    shard: &Shard,
    servers: &mut ShardServers,
) -> Result<Option<String>, OperationError> {
    let primary = match servers.get(&shard.primary) {
        Ok(server) => Some(history(&mut server.connection).await?),
        Err(_) => None,
    };
    for address in &shard.replicas {
        let Ok(ShardServer { connection, place: name, .. }) = servers.get(address) else {
            continue;
        };
        let sign = match &primary {
            Some(primary) if !primary.contains(&history(connection).await?) => {
                "has transactions that the primary lacks"
            }
            None if table::is_writable(connection).await? => "accepts writes",
            None if is_applying(connection).await? => {
                return Ok(Some(format!("{name} is still applying its relay log; wait and retry")));
            }
            Some(_) | None => continue,
        };
        return Ok(Some(format!(
            "the catalog's primary is {}, but {name} {sign}; name the server that last took \
             writes with --primary",
            place(&shard.primary)
        )));
    }
    Ok(None)
}

async fn history(server: &mut Server) -> Result<GtidHistory, OperationError> {
    let sql = match Dialect::of_server(server).await? {
        Dialect::Mariadb => "SELECT @@global.gtid_binlog_state",
        Dialect::Mysql => "SELECT @@global.gtid_executed",
    };
    let text = server.texts(sql).await?.concat().concat();
    GtidHistory::parse(&text).ok_or_else(|| {
        OperationError::failed("gtid", format!("cannot parse the GTID set {text:?}"))
    })
}

async fn is_applying(server: &mut Server) -> Result<bool, OperationError> {
    let dialect = Dialect::of_server(server).await?;
    let status = server.named(&dialect.translate("SHOW SLAVE STATUS")).await?.pop();
    let state =
        status.and_then(|mut row| row.remove(&dialect.translate("slave_sql_running_state"))?);
    Ok(state.is_some_and(|state| !state.is_empty() && !state.contains("read all relay log")))
}
