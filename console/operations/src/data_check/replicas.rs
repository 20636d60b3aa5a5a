//! Compares each replica's tables with its primary's, without locks.

use super::{
    replica_indexes::{FINDING, has_other_index_entries},
    report::ObjectReport,
};
use crate::control::ControlPlane;
use shardline_admin::{error::OperationError, server::place};
use shardline_backup::{
    archive::failed_replay,
    logical::{objects, session::Session},
};
use shardline_model::{
    catalog::{Catalog, Shard, Table},
    differing_replicas, replay,
    sql::quote_string,
    swap::INTERNAL_DATABASE,
};
use shardline_replicate::{
    chunk::KeyedTable,
    throttle::JobThrottle,
    verify::{DifferenceKind, Replication, Verifier, differing_element, row_hash},
};
use shardline_syntax::ddl::ShownTable;
use std::{collections::BTreeSet, time::Instant};

/// How long a replica may lag, in seconds.
const LAG_MAX_S: u32 = 60;
/// A hot row can change and change back between two reads, so a difference must recur this often.
pub(super) const CONFIRMATIONS: usize = 8;
/// Each query lists the name and a hash of the objects in `{database}`. An event's status is omitted,
/// because replicas disable events, and so is a routine's comment, which replication may garble.
const OBJECTS: [&str; 5] = [
    "SELECT 'the default collation', default_collation_name \
     FROM information_schema.schemata WHERE schema_name = {database}",
    "SELECT CONCAT(IF(table_type = 'VIEW', 'view ', 'table '), table_name), '' \
     FROM information_schema.tables WHERE table_schema = {database}",
    "SELECT CONCAT('trigger ', trigger_name), SHA2(CONCAT(action_order, sql_mode, action_statement), 256) \
     FROM information_schema.triggers WHERE event_object_schema = {database}",
    "SELECT CONCAT('routine ', routine_name), SHA2(CONCAT(sql_mode, routine_definition), 256), \
     is_deterministic, sql_data_access, security_type, SHA2(dtd_identifier, 256) \
     FROM information_schema.routines WHERE routine_schema = {database}",
    "SELECT CONCAT('event ', event_name), SHA2(CONCAT(sql_mode, event_definition), 256) \
     FROM information_schema.events WHERE event_schema = {database}",
];

pub(super) struct Servers {
    pub(super) primary: Session,
    pub(super) replica: Session,
}

impl Replication for Servers {
    type Error = OperationError;
    type Session = Session;
    const RECHECKS: u32 = 6;

    fn sessions(&mut self) -> (&mut Session, &mut Session) {
        (&mut self.primary, &mut self.replica)
    }

    async fn catch_up(&mut self) -> Result<(), OperationError> {
        let is_mariadb = value(&mut self.primary, "SELECT VERSION()").await?.contains("MariaDB");
        let (variable, wait) = if is_mariadb {
            ("gtid_binlog_pos", "MASTER_GTID_WAIT")
        } else {
            ("gtid_executed", "WAIT_FOR_EXECUTED_GTID_SET")
        };
        let gtids =
            quote_string(&value(&mut self.primary, &format!("SELECT @@global.{variable}")).await?);
        let sql =
            format!("SELECT IF(@@global.{variable} = {gtids}, 0, {wait}({gtids}, {LAG_MAX_S}))");
        if value(&mut self.replica, &sql).await? != "0" {
            return Err(OperationError::timed_out("replica", "the replica did not catch up"));
        }
        Ok(())
    }
}

async fn value(session: &mut Session, sql: &str) -> Result<String, OperationError> {
    Ok(session.texts(sql).await?.concat().join(","))
}

/// Which replicas are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// Those that are not promoted until they pass.
    Suspects,
}

/// Keeps a shard's replicas from being promoted until they are compared. A statement that the operator runs on
/// its primary may give them other values.
pub(super) async fn suspect(control: &ControlPlane, shard: &Shard) -> Result<(), OperationError> {
    for name in shard.replicas.iter().map(place) {
        for change in differing_replicas::record(&control.catalog(), shard, &name, true) {
            control.propose(change).await?;
        }
    }
    Ok(())
}

/// Returns a report for each replica that responds.
pub(super) async fn check(control: &ControlPlane, scope: Scope) -> Vec<ObjectReport> {
    let mut reports = Vec::new();
    for shard in control.catalog().shards.values() {
        for address in &shard.replicas {
            if scope == Scope::Suspects
                && !differing_replicas::differs(&control.catalog(), shard, &place(address))
            {
                continue;
            }
            // A server that is down has an alarm of its own.
            let Ok(replica) = Session::on_server(address, &control.account).await else { continue };
            let object = format!("replica {} of {}", place(address), shard.name);
            let mut report = ObjectReport { object, ..ObjectReport::default() };
            let is_suspect =
                differing_replicas::differs(&control.catalog(), shard, &place(address));
            if let Err(error) =
                check_replica(control, shard, replica, is_suspect, &mut report).await
            {
                report.set_error(&error.message);
            }
            if let Err(error) = record(control, shard, place(address), &report).await {
                report.set_error(&error.message);
            }
            reports.push(report);
        }
    }
    reports
}

/// Tells the supervisor whether it may promote the replica. An incomplete check clears nothing.
async fn record(
    control: &ControlPlane,
    shard: &Shard,
    name: String,
    report: &ObjectReport,
) -> Result<(), OperationError> {
    let differs = report.inconsistent > 0;
    let is_new = !differing_replicas::differs(&control.catalog(), shard, &name);
    if differs || report.error.is_none() {
        for change in differing_replicas::record(&control.catalog(), shard, &name, differs) {
            control.propose(change).await?;
        }
    }
    if differs {
        // The binary log may not give the primary's rows either.
        control.propose_latest(|it| (!replay::is_forbidden(it)).then(replay::forbid)).await?;
        // The archive's last dump may be of this replica.
        control.propose_latest(|it| is_new.then(|| failed_replay::mark(it, shard.id))).await?;
    }
    Ok(())
}

/// A replica that `is_suspect` passes only with the rows that an undrop or a revert could bring back.
async fn check_replica(
    control: &ControlPlane,
    shard: &Shard,
    replica: Session,
    is_suspect: bool,
    report: &mut ObjectReport,
) -> Result<(), OperationError> {
    let primary = Session::on_server(&shard.primary, &control.account).await?;
    let mut servers = Servers { primary, replica };
    let catalog = control.catalog();
    for database in catalog.databases.keys() {
        let mut objects = differing_objects(&mut servers, database).await?;
        objects.extend(differing_views(&mut servers, &catalog, database).await?);
        for object in objects {
            report.add_inconsistent(&format!(
                "{database}: {object} differs, or is on one server only"
            ));
        }
    }

    let catalog = control.catalog();
    let named = |table: &Table| format!("{}.{}", table.database, table.name);
    let mut tables = Vec::from_iter(
        catalog.tables().filter(|it| !it.is_view()).map(|it| (named(it), it.clone())),
    );
    if is_suspect {
        let recycled = catalog.recycle_bin.tables.iter();
        for entry in recycled.filter(|it| !it.is_purging && it.shards.contains(&shard.id)) {
            let (database, name) = (INTERNAL_DATABASE.to_owned(), entry.stored_as.clone());
            let stored = Table { database, name, ..Table::clone(&entry.table) };
            tables.push((format!("recycled table {}", named(&entry.table)), stored.into()));
        }
        if catalog.schema_changes.values().any(|it| it.work.shadow.is_some()) {
            report.set_error(
                "an online ALTER TABLE has a second copy of its table; finish it, and check again",
            );
        }
    }
    drop(catalog);

    for (name, table) in tables {
        servers.catch_up().await?;
        let mut add = |finding: String| report.add_inconsistent(&format!("{name}: {finding}"));
        if let Err(error) = check_table(&mut servers, &table, &mut add).await {
            report.set_error(&format!("{name}: {}", error.message));
        }
    }
    Ok(())
}

/// Names the views that the replica defines differently. Stored programs read them on the server.
async fn differing_views(
    servers: &mut Servers,
    catalog: &Catalog,
    database: &str,
) -> Result<Vec<String>, OperationError> {
    let databases = [database.to_owned()];
    let read = async |server: &mut Session| {
        objects::read_verbatim(server, catalog, &["VIEW"], &databases, |_, _, _| true).await
    };
    let before = read(&mut servers.primary).await?;
    servers.catch_up().await?;
    let found = read(&mut servers.replica).await?;
    let after = read(&mut servers.primary).await?;
    let differing = before.iter().filter(|view| {
        after.iter().any(|it| it.has_definition_of(view))
            && found.iter().any(|it| it.is_same_object(view) && !it.has_definition_of(view))
    });
    Ok(differing.map(|view| format!("view {}", view.name)).collect())
}

async fn differing_objects(
    servers: &mut Servers,
    database: &str,
) -> Result<BTreeSet<String>, OperationError> {
    let mut names = BTreeSet::new();
    for sql in OBJECTS {
        let sql = sql.replace("{database}", &quote_string(database));
        let before = BTreeSet::from_iter(servers.primary.texts(&sql).await?);
        servers.catch_up().await?;
        let found = BTreeSet::from_iter(servers.replica.texts(&sql).await?);
        let after = BTreeSet::from_iter(servers.primary.texts(&sql).await?);
        names.extend(
            (&(&before ^ &found) & &(&after ^ &found)).into_iter().map(|row| row[0].clone()),
        );
    }
    Ok(names)
}

async fn check_table(
    servers: &mut Servers,
    table: &Table,
    add: &mut (dyn FnMut(String) + Send),
) -> Result<(), OperationError> {
    let (database, name) = (&table.database, &table.name);
    let schema = servers.primary.read_table(database, name).await?;
    servers.catch_up().await?;
    if let Some(element) =
        differing_element(&schema, &servers.replica.read_table(database, name).await?, false)
    {
        add(format!("{element} is defined differently"));
        return Ok(());
    }
    if has_other_index_entries(servers, &schema).await? {
        add(FINDING.to_owned());
    }
    let history = format!("{} FOR SYSTEM_TIME ALL", schema.qualified());
    if ShownTable::parse(&schema.create).is_versioned()
        && has_other_checksum(servers, &history, &row_hash(&schema)).await?
    {
        add("the row history differs".to_owned());
    }
    let Some(keyed) = KeyedTable::read(&mut servers.primary, database, name).await? else {
        if has_other_checksum(servers, &schema.qualified(), &row_hash(&schema)).await? {
            add("the rows differ".to_owned());
        }
        return Ok(());
    };

    let mut verifier = Verifier::new(keyed.clone(), row_hash(&schema));
    loop {
        let begun = Instant::now();
        let Some(mut compared) = verifier.next(servers, &JobThrottle::default()).await? else {
            return Ok(());
        };
        for _ in 0..CONFIRMATIONS {
            let keys = compared.differences.into_iter().map(|(key, _)| key).collect();
            compared = verifier.recheck(servers, keys).await?;
        }
        for (key, kind) in compared.differences {
            let problem = match kind {
                DifferenceKind::Missing => "is missing",
                DifferenceKind::Extra => "is not on the primary",
                DifferenceKind::Changed => "has other values",
            };
            add(format!("row {} {problem}", keyed.key.describe(&key)));
        }
        tokio::time::sleep(begun.elapsed()).await;
    }
}

/// Compares rows that have no key as a whole.
async fn has_other_checksum(
    servers: &mut Servers,
    table: &str,
    hash: &str,
) -> Result<bool, OperationError> {
    let sql = format!("SELECT COUNT(*), SUM(CRC32({hash})) FROM {table}");
    let first = value(&mut servers.primary, &sql).await?;
    let mut wanted = first.clone();
    for _ in 0..CONFIRMATIONS {
        servers.catch_up().await?;
        if value(&mut servers.replica, &sql).await? == wanted {
            return Ok(false);
        }
        wanted = value(&mut servers.primary, &sql).await?;
    }
    if wanted != first {
        return Err(OperationError::precondition(
            "busy",
            "it must be compared as a whole, but keeps changing",
        ));
    }
    Ok(true)
}
