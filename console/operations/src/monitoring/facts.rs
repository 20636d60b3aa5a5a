//! Collects cluster facts for inspections and alarms. Servers are queried in parallel, with bounded
//! concurrency and timeouts. The facts are evaluated elsewhere.

use super::Monitoring;
use crate::{recovery::backups::COMPLETE, statistics::live::DigestOrder};
use futures_util::future::join_all;
use shardline_accounts::login::PEER_USER;
use shardline_admin::{
    dialect::replication_filter,
    error::OperationError,
    server::{Server, number, place},
};
use shardline_base::unix_s;
use shardline_config::{SharedSettings, planner::confirmations::unconfirmed_tables};
use shardline_meta_client::{IncarnationState, rpc::ClusterStatus};
use shardline_model::catalog::{Catalog, ServerAddress, ShardStatus, Table, TableKind};
use shardline_model::differing_replicas::differs;
use shardline_model::reference_systems::ReferenceSystems;
use shardline_model::result_settings::{NAMED_ZONES_SQL, ResultSettings};
use shardline_monitor::inspection::{
    certificate,
    facts::{
        AutoIncrementColumn, CertificateFacts, DigestFacts, DiskFacts, Facts, JobFacts, NodeFacts,
        ProxyFacts, ReplicationFacts, ServerFacts, ShardFacts, StatementFacts, TableFacts,
        TransactionFacts,
    },
};
use shardline_stats::Point;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::sync::Semaphore;

/// Maximum number of servers queried concurrently.
const AT_ONCE: usize = 16;
/// Maximum number of digests collected.
const DIGESTS_MAX: usize = 200;
/// Window for statement metrics.
const MINUTE: Duration = Duration::from_secs(60);
/// Timeout for reading the binlog filter, which blocks while commits wait for a replica.
const BINLOG_STATUS_MAX: Duration = Duration::from_secs(2);
/// Timeout for statistics from other proxies.
const OTHERS_MAX: Duration = Duration::from_secs(4);

/// Reads the server variables that checks use.
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'server_id', 'datadir', \
     'character_set_server', 'lower_case_table_names', 'time_zone', \
     'system_time_zone', 'tx_isolation', 'transaction_isolation', 'max_allowed_packet', \
     'innodb_lock_wait_timeout', \
     'lock_wait_timeout', 'explicit_defaults_for_timestamp', 'log_bin', 'binlog_format', 'binlog_row_image', \
     'binlog_row_metadata', 'gtid_strict_mode', 'gtid_mode', 'binlog_expire_logs_seconds', \
     'innodb_flush_log_at_trx_commit', 'sync_binlog', 'innodb_doublewrite', 'innodb_snapshot_isolation', \
     'log_slave_updates', 'rpl_semi_sync_master_enabled', 'rpl_semi_sync_master_timeout', 'read_only', \
     'max_connections', 'innodb_buffer_pool_size', 'userstat', 'require_secure_transport')";
const STATUS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Uptime', 'Threads_connected', \
     'Max_used_connections', 'Innodb_buffer_pool_read_requests', 'Innodb_buffer_pool_reads', \
     'Questions', 'Threads_running', 'Innodb_buffer_pool_pages_total', 'Innodb_buffer_pool_pages_free', \
     'Innodb_row_lock_waits', 'Innodb_row_lock_current_waits', 'Ssl_server_not_after', \
     'Rpl_semi_sync_master_clients', 'Rpl_semi_sync_source_clients')";
/// Reads the age of the oldest transaction and lock wait. Their times are in the system time zone.
const OLDEST: &str = "SELECT COALESCE(MAX(TIMESTAMPDIFF(SECOND, trx_started, NOW())), 0), \
     COALESCE(MAX(TIMESTAMPDIFF(SECOND, trx_wait_started, NOW())), 0) \
     FROM information_schema.innodb_trx";

/// How many facts to collect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FactDepth {
    /// Only fast-changing status.
    Quick,
    /// Also tables, indexes and accounts.
    Whole,
}

impl FactDepth {
    /// Returns the timeout for one server.
    fn limit(self) -> Duration {
        match self {
            FactDepth::Quick => Duration::from_secs(4),
            FactDepth::Whole => Duration::from_secs(60),
        }
    }
}

impl Monitoring {
    /// Collects the current facts about the cluster.
    pub(crate) async fn facts(&self, depth: FactDepth) -> Facts {
        let catalog = self.control.catalog();
        let turns = Semaphore::new(AT_ONCE);
        let mut asked = Vec::new();
        for shard in catalog.shards.values() {
            let servers = std::iter::once((true, &shard.primary))
                .chain(shard.replicas.iter().map(|replica| (false, replica)));
            asked.extend(servers.map(|(primary, address)| {
                self.server_facts(&shard.name, primary, address, depth, &turns)
            }));
        }
        let (servers, status) = tokio::join!(join_all(asked), self.control.meta.cluster_status());
        let mut facts = Facts { now_unix_s: unix_s(), servers, ..Facts::default() };
        facts.is_demo = self.is_demo.load(std::sync::atomic::Ordering::Relaxed);
        self.forecast_disks(&mut facts);
        of_catalog(&mut facts, &catalog);
        if let Ok(status) = status {
            of_metadata(&mut facts, &status, &catalog);
        }
        facts.transactions = self.transaction_facts();
        facts.statements = self.statement_facts(depth).await;
        facts.certificates = self.certificate_facts(&facts);
        let schedules = self.recovery.schedules().await.into_iter();
        let overdue = schedules.filter_map(|one| Some((one.schedule.name, one.overdue_s?)));
        facts.overdue_backups = overdue.collect();
        facts.difference = shardline_meta_client::mismatch::SelfCheckMismatch::last(&catalog);
        facts.binlog_incident =
            shardline_meta_client::binlog_incident::BinlogIncident::last(&catalog);
        facts.panic = shardline_meta_client::panic::ReportedPanic::last(&catalog);
        facts.audit_problems = self.statistics.audit_problems().await;
        let checked = self.control.data_check().report.unwrap_or_default().objects;
        facts.inconsistent_data =
            checked.iter().filter_map(|it| Some((it.object.clone(), it.problem()?))).collect();
        for shard in catalog.shards.values() {
            for name in shard.replicas.iter().map(place).filter(|it| differs(&catalog, shard, it)) {
                let object = format!("replica {name} of {}", shard.name);
                if !checked.iter().any(|it| it.object == object) {
                    let problem = "differs from its primary, or is unchecked after a manual repair; \
                                   run shardline inspect data check";
                    facts.inconsistent_data.push((object, problem.to_owned()));
                }
            }
        }
        facts.inconsistent_data.extend(self.recovery.half_restored_databases().await);
        facts.found_anew = self.inspection_news();
        facts.binlog_behind_s = self.control.binlog_behind_s().await;
        facts.archive_behind_s = self.recovery.archive_behind_s().await;
        if depth == FactDepth::Whole {
            let backups = self.recovery.backups().await;
            let complete = backups.iter().filter(|one| one.state == COMPLETE);
            facts.backup_age_s = Some(complete.filter_map(|one| one.age_s).min());
            facts.tables = catalog.tables().map(|table| table_facts(&catalog, table)).collect();
            facts.has_old_read_default = SharedSettings::default_read_level(&catalog).is_none()
                && SharedSettings::of(&catalog).settings.read_consistency.is_none();
            facts.audit_broken_at = catalog.access.audit.verify().err();
        }
        facts
    }

    async fn server_facts(
        &self,
        shard: &str,
        primary: bool,
        address: &ServerAddress,
        depth: FactDepth,
        turns: &Semaphore,
    ) -> ServerFacts {
        // The semaphore is never closed.
        let _turn = turns.acquire().await;
        let mut facts = ServerFacts {
            shard: shard.to_owned(),
            primary,
            place: place(address),
            zone: self.control.catalog().zone_of(&address.host, address.port).map(str::to_owned),
            ..ServerFacts::default()
        };
        let limit = depth.limit();
        let asked = self.ask(address, depth, &mut facts);
        facts.problem = match tokio::time::timeout(limit, asked).await {
            Ok(Ok(())) => {
                let catalog = self.control.catalog();
                let shard = catalog.shard_named(shard).filter(|_| primary);
                shard.and_then(|it| {
                    shardline_failover::record::GroupRecord::of(&catalog, it).problem()
                })
            }
            Ok(Err(error)) => Some(error.message),
            Err(_) => Some(format!("no response within {} s", limit.as_secs())),
        };
        facts
    }

    async fn ask(
        &self,
        address: &ServerAddress,
        depth: FactDepth,
        facts: &mut ServerFacts,
    ) -> Result<(), OperationError> {
        let mut server = self.control.server(&facts.shard, address).await?;
        facts.variables = pairs(&mut server, VARIABLES).await?;
        for query in [&ResultSettings::query(), NAMED_ZONES_SQL] {
            facts.variables.extend(pairs(&mut server, query).await?);
        }
        facts.status = pairs(&mut server, STATUS).await?;
        facts.clock_ahead_ms = clock(&mut server).await?;
        server.run("SET time_zone = 'SYSTEM', group_concat_max_len = 65536").await?;
        let oldest = server.texts(OLDEST).await?;
        facts.oldest_transaction_s =
            oldest.first().and_then(|row| row.first()).map(|age| number(age));
        facts.oldest_lock_wait_s = oldest.first().and_then(|row| row.get(1)).map(|age| number(age));
        facts.replication = replication(&mut server, facts.variable("version")).await?;
        facts.disk = disk(&mut server, address, facts).await;
        if depth == FactDepth::Whole {
            super::schema_facts::ask(&mut server, facts).await?;
            if facts.variable("version").is_some_and(|it| !it.contains("MariaDB")) {
                let mut systems = ReferenceSystems::default();
                systems.add(server.texts(&ReferenceSystems::query()).await?);
                facts.variables.extend([systems.on_any_server().into()]);
            }
        }
        if depth == FactDepth::Whole || facts.replication.is_some() {
            let catalog = self.control.catalog();
            if let Ok(Ok(names)) =
                tokio::time::timeout(BINLOG_STATUS_MAX, server.unlogged_databases(&catalog)).await
            {
                if let Some((replication, name)) = facts.replication.as_mut().zip(names.last()) {
                    replication.runs = false;
                    replication.error =
                        format!("it does not log database {name}; remove its binlog filter");
                }
                facts.unlogged_databases = names;
            }
        }
        Ok(())
    }

    fn transaction_facts(&self) -> Vec<TransactionFacts> {
        let rows = self.statistics.transaction_rows().unwrap_or_default().into_iter();
        let fact = |mut row: crate::statistics::live::TransactionRow| {
            let mut text = |name: &str| row.remove(name).flatten().unwrap_or_default();
            TransactionFacts {
                xid: text("xid"),
                state: text("state"),
                age_s: number(&text("age")),
                waits_for: text("waits_for"),
            }
        };
        rows.map(fact).collect()
    }

    /// Collects statement statistics from all reachable proxies.
    async fn statement_facts(&self, depth: FactDepth) -> StatementFacts {
        let digests = match depth {
            FactDepth::Quick => Vec::new(),
            FactDepth::Whole => {
                let all =
                    self.statistics.digests(DigestOrder::Time, DIGESTS_MAX, None, false).await;
                all.map(|all| all.items).unwrap_or_default()
            }
        };
        let digest = |one: crate::statistics::live::DigestView| DigestFacts {
            id: one.id,
            calls: one.calls,
            errors: one.errors,
            p99_ms: one.p99_us.unwrap_or(0) / 1_000,
            several_shards: one.several_shards,
        };
        let since = unix_s().saturating_sub(MINUTE.as_secs());
        let (points, slow, sessions) = tokio::join!(
            self.statistics.all_points(MINUTE, OTHERS_MAX),
            self.statistics.all_slow(since),
            self.statistics.session_rows(false)
        );
        let sessions = sessions.map(|all| all.items).unwrap_or_default().into_iter();
        let running = sessions.filter(|it| it.state.is_empty() && it.user != PEER_USER);
        let points = points.unwrap_or_default().value;
        // One slow statement on an idle cluster is not high latency.
        let mut p99_us: Vec<u64> = points.iter().filter_map(Point::p99_us).collect();
        p99_us.sort_unstable();
        StatementFacts {
            running: running.filter_map(|it| Some((it.digest?, it.elapsed_ms / 1_000))).collect(),
            digests: digests.into_iter().map(digest).collect(),
            minute: points.iter().map(|point| point.statements).sum(),
            minute_errors: points.iter().map(|point| point.errors).sum(),
            minute_slow: slow.unwrap_or_default().value.len() as u64,
            minute_p99_ms: p99_us.iter().rev().nth(2).map_or(0, |us| us / 1_000),
        }
    }

    /// Collects the expiry times of this process's certificates and of the servers'.
    fn certificate_facts(&self, facts: &Facts) -> Vec<CertificateFacts> {
        let files = self.certificates.lock().clone();
        let of_file = |path: std::path::PathBuf| {
            let pem = std::fs::read(&path).ok();
            CertificateFacts {
                name: path.display().to_string(),
                until_unix_s: pem.and_then(|pem| certificate::end_of_pem(&pem)),
            }
        };
        let of_server = |server: &ServerFacts| {
            let text = server.status.get("ssl_server_not_after").filter(|text| !text.is_empty())?;
            Some(CertificateFacts {
                name: server.name(),
                until_unix_s: certificate::end_of_text(text),
            })
        };
        files
            .into_iter()
            .map(of_file)
            .chain(facts.reachable_servers().filter_map(of_server))
            .collect()
    }
}

/// Runs a query that returns name-value rows; names are lowercased.
async fn pairs(server: &mut Server, sql: &str) -> Result<BTreeMap<String, String>, OperationError> {
    let pair = |row: Vec<String>| {
        let mut row = row.into_iter();
        Some((row.next()?.to_ascii_lowercase(), row.next()?))
    };
    Ok(server.texts(sql).await?.into_iter().filter_map(pair).collect())
}

/// Returns how far the server's clock is ahead of ours, in ms, discounting the round trip.
async fn clock(server: &mut Server) -> Result<Option<i64>, OperationError> {
    let now_ms = || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        now.map_or(0, |now| now.as_millis() as i64)
    };
    let before = now_ms();
    let told = server.texts("SELECT CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS SIGNED)").await?;
    let after = now_ms();
    let told = told.first().and_then(|row| row.first()).and_then(|text| text.parse::<i64>().ok());
    Ok(told.map(|told| if told < before { told - before } else { (told - after).max(0) }))
}

/// Reads the replication state of a server of this version; `None` if it is no replica.
pub(crate) async fn replication(
    server: &mut Server,
    version: Option<&str>,
) -> Result<Option<ReplicationFacts>, OperationError> {
    let mariadb = version.is_some_and(|version| version.contains("MariaDB"));
    let sql = if mariadb { "SHOW SLAVE STATUS" } else { "SHOW REPLICA STATUS" };
    let Some(row) = server.named(sql).await?.into_iter().next() else { return Ok(None) };
    let text = |old: &str, new: &str| {
        let found = row.get(old).or_else(|| row.get(new));
        found.cloned().flatten()
    };
    let runs = |old, new| text(old, new).as_deref() == Some("Yes");
    let filter = replication_filter(|name| text(&name.to_lowercase(), "").unwrap_or_default());
    let skips =
        filter.as_ref().map(|name| format!("{name} makes it skip changes; remove that filter"));
    let errors = [skips, text("last_sql_error", ""), text("last_io_error", "")];
    Ok(Some(ReplicationFacts {
        runs: filter.is_none()
            && runs("slave_io_running", "replica_io_running")
            && runs("slave_sql_running", "replica_sql_running"),
        lag_s: text("seconds_behind_master", "seconds_behind_source")
            .and_then(|text| text.parse().ok()),
        error: errors.into_iter().flatten().find(|error| !error.is_empty()).unwrap_or_default(),
    }))
}

/// Returns the data directory's disk usage: by `statvfs` if local, otherwise by a query.
async fn disk(
    server: &mut Server,
    address: &ServerAddress,
    facts: &ServerFacts,
) -> Option<DiskFacts> {
    let folder = facts.variable("datadir")?;
    let here = address.host == "localhost"
        || address.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if here && Path::new(folder).is_dir() {
        let disk = rustix::fs::statvfs(folder).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        return Some(DiskFacts { free: bytes(disk.f_bavail), size: bytes(disk.f_blocks) });
    }
    // Requires a plugin that may not be installed.
    let sql = "SELECT path, available, total FROM information_schema.disks";
    let rows = server.texts(sql).await.ok()?;
    let holds = |row: &&Vec<String>| row.first().is_some_and(|path| folder.starts_with(&**path));
    let row = rows.iter().filter(holds).max_by_key(|row| row.first().map(String::len))?;
    let bytes = |place: usize| row.get(place).map(|text| number(text).saturating_mul(1_024));
    Some(DiskFacts { free: bytes(1)?, size: bytes(2)? })
}

fn of_catalog(facts: &mut Facts, catalog: &Catalog) {
    let shard = |shard: &std::sync::Arc<shardline_model::catalog::Shard>| ShardFacts {
        name: shard.name.clone(),
        state: match catalog.apart.get(&shard.id) {
            None => "serving",
            Some(ShardStatus::Joining) => "joining",
            Some(ShardStatus::Draining) => "draining",
            Some(ShardStatus::Computing) => "computing",
        }
        .to_owned(),
        replicas: shard.replicas.len(),
        handover: catalog.handovers.get(&shard.id).map(|one| one.kind.to_string()),
    };
    facts.shards = catalog.shards.values().map(shard).collect();
    let running = catalog.jobs.values().filter(|job| !job.state.phase.is_over());
    let job = |job: &std::sync::Arc<shardline_model::moves::Job>| JobFacts {
        id: job.id.0,
        summary: job.summary.clone(),
        phase: job.state.phase.to_string(),
        age_s: facts.now_unix_s.saturating_sub(job.created_unix_s),
        error: job.state.last_error.clone().unwrap_or_default(),
    };
    facts.jobs = running.map(job).collect();
    let open = catalog.users.values().filter(|user| user.native_verifier.is_empty());
    facts.open_accounts = open.map(|user| user.name.clone()).collect();
    let dropped = catalog.recycle_bin.tables.iter().filter(|it| !it.is_purging);
    facts.dropped_tables = dropped
        .map(|it| (format!("{}.{}", it.table.database, it.table.name), it.since_unix_s))
        .collect();
    let waiting = unconfirmed_tables(catalog);
    facts.unconfirmed_rotations =
        waiting.iter().map(|it| format!("{}.{}", it.database, it.name)).collect();
    facts.failover = catalog.supervision.policy.name().to_owned();
}

fn table_facts(catalog: &Catalog, table: &Table) -> TableFacts {
    let name = |id| catalog.shards.get(&id).map(|shard| shard.name.clone());
    let group = table.sharding().and_then(|sharding| catalog.groups.get(&sharding.group));
    let shards: Vec<String> = match &table.kind {
        TableKind::Single { shard } => name(*shard).into_iter().collect(),
        // Every shard has the definition of a sharded table, even if it owns none of its rows.
        TableKind::Sharded(_) | TableKind::Broadcast => {
            catalog.shards.keys().filter_map(|id| name(*id)).collect()
        }
    };
    let moves = group.is_some_and(|group| catalog.moves_of_group(group.id).next().is_some());
    let changes = !catalog.reshards.is_empty() || !catalog.schema_changes.is_empty();
    let column = table.auto_increment.and_then(|place| table.columns.get(place));
    TableFacts {
        database: table.database.clone(),
        name: table.name.clone(),
        sharded: group.is_some(),
        view: table.is_view(),
        collations: shardline_monitor::inspection::facts::collation_sum(&table.columns),
        lacks_definer: table.is_view() && table.definer.is_none(),
        shard_key: table.key_column_names().into_iter().map(str::to_owned).collect(),
        shards,
        numbered: column.map(|column| AutoIncrementColumn {
            name: column.name.clone(),
            column_type: column.column_type.clone(),
        }),
        // A sequence needs none.
        primary_key: table.unique_keys.first().is_some_and(|key| key.name == "PRIMARY")
            || table.column("next_not_cached_value").is_some(),
        // A joining shard may not have the full schema yet.
        moving: moves
            || changes
            || catalog.apart.values().any(|apart| *apart != ShardStatus::Computing),
    }
}

fn of_metadata(facts: &mut Facts, status: &ClusterStatus, catalog: &Catalog) {
    let last = status.last_log_index.unwrap_or(0);
    let node = |node: &shardline_meta_client::rpc::NodeStatus| NodeFacts {
        id: node.id,
        address: node.address.clone(),
        zone: catalog.zone_at(&node.address).map(str::to_owned),
        behind: node.matched_index.map(|index| last.saturating_sub(index)),
    };
    facts.nodes = status.nodes.iter().map(node).collect();
    let proxy = |lease: &shardline_meta_client::rpc::LeaseStatus| ProxyFacts {
        id: lease.proxy.to_string(),
        address: lease.registration.address.clone(),
        version: lease.registration.version.clone(),
        renewed_ms_ago: lease.renewed_ms_ago,
    };
    facts.proxies = status.leases.iter().map(proxy).collect();
    let ended = status.incarnations.iter().filter(|one| one.state == IncarnationState::Ended);
    facts.unfenced = ended.count() as u64;
}
