//! Decides what a recovered metadata service starts with, from the surviving nodes and the shards.
//! It only has replicas apply their relay logs: `shardline_meta::recovery` writes the result.

mod checks;
mod primaries;
mod servers;

use crate::catalog_copy::{
    holders, sequences,
    table::{self, CopyTable},
};
use futures_util::future::join_all;
use servers::ShardServers;
use shardline_admin::{
    exit::{ExitReason, Failure},
    server::{number, place},
};
use shardline_config::{Seed, bootstrap};
use shardline_failover::{
    claim::Claim,
    member::{Member, MemberError},
    record::{self, GroupRecord},
    witnesses,
};
use shardline_meta::recovery::{Metadata, NodeDirectory, Survivor};
use shardline_meta_client::{
    generation::{ClusterIdentity, Generation},
    pause::pause_all,
    timeline::have_diverged,
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    id::{Epoch, Incarnation},
};
use shardline_mysql::account::Account;
use std::{collections::BTreeMap, sync::Arc};

/// The kinds of records that describe the lost processes, or that the copy does not keep current.
const DISCARDED: [&str; 3] = ["distant-replicas", "staged-upgrade", "unsubscribed"];
/// The incarnations that are not swept yet, and so still have their accounts.
const INCARNATIONS: &str = "SELECT id FROM _shardline.incarnation WHERE NOT dead OR \
     CAST(CONCAT('shardline-', id) AS BINARY) IN (SELECT CAST(user AS BINARY) FROM mysql.user)";

/// Where to look, and what the operator has decided.
pub(crate) struct RecoveryRequest {
    /// The id of the node that is recovered.
    pub(crate) node_id: u64,
    pub(crate) account: Account,
    /// Servers to ask, besides those that the catalogs name.
    pub(crate) servers: Vec<ServerAddress>,
    /// The current addresses of an `up` directory's servers.
    pub(crate) local: Option<Seed>,
    /// Servers that are primaries whatever the catalog says, as `HOST:PORT`.
    pub(crate) primaries: Vec<String>,
    /// The cluster to recover, if the servers have copies of several.
    pub(crate) cluster_id: Option<String>,
    /// Whether the servers must be left as they are.
    pub(crate) is_dry_run: bool,
}

/// What the operator must know before recovering.
#[derive(Debug, Default)]
pub(crate) struct RecoveryReport {
    /// The catalogs that were found, and the one that is used.
    pub(crate) sources: Vec<String>,
    /// What may be lost.
    pub(crate) losses: Vec<String>,
    /// Signs that the recovery would damage data.
    pub(crate) obstacles: Vec<String>,
    /// The replicas whose relay logs have transactions that no server has applied.
    unapplied: Vec<ServerAddress>,
}

/// Returns the metadata to restart with. A relay log may have the newest catalog, and a forced
/// switchover would apply it later, so that the data would be ahead of the recovered catalog.
pub(crate) async fn plan(
    request: &RecoveryRequest,
    nodes: &[NodeDirectory],
) -> Result<(Metadata, RecoveryReport), Failure> {
    let mut outcomes = BTreeMap::<String, Result<(), MemberError>>::new();
    // Each round tries at least one more server, which a newer catalog may name.
    loop {
        let (metadata, mut report) = plan_from_applied(request, nodes).await?;
        let untried = report.unapplied.iter().filter(|it| !outcomes.contains_key(&place(it)));
        let untried = Vec::from_iter(untried.filter(|_| !request.is_dry_run));
        if untried.is_empty() {
            report.describe_relay_logs(outcomes);
            return Ok((metadata, report));
        }
        let drained = untried.into_iter().map(async |address| {
            let member = Member::new(address.clone(), request.account.clone());
            let drained = async { Claim::without_metadata(member).await?.drain().await };
            (place(address), drained.await)
        });
        outcomes.extend(join_all(drained).await);
    }
}

impl RecoveryReport {
    fn describe_relay_logs(&mut self, mut outcomes: BTreeMap<String, Result<(), MemberError>>) {
        for name in self.unapplied.iter().map(place) {
            let finding = format!("the relay log of {name} may have a newer catalog");
            match outcomes.remove(&name) {
                None => self.sources.push(format!("{finding}; the recovery applies it first")),
                Some(Ok(())) => {
                    self.obstacles.push(format!("{finding}, but it is a delayed replica"))
                }
                Some(Err(error)) => {
                    self.obstacles.push(format!("{finding}, but cannot be applied: {error}"))
                }
            }
        }
        let applied = outcomes.into_iter().filter(|(_, outcome)| outcome.is_ok());
        self.sources.extend(applied.map(|(name, _)| format!("{name} has applied its relay log")));
    }
}

async fn plan_from_applied(
    request: &RecoveryRequest,
    nodes: &[NodeDirectory],
) -> Result<(Metadata, RecoveryReport), Failure> {
    let (mut report, mut servers) =
        (RecoveryReport::default(), ShardServers::new(request.account.clone()));
    servers.add(request.servers.iter()).await;
    let mut survivors = Vec::new();
    for node in nodes {
        let found = match &node.survivor {
            Ok(survivor) => {
                servers.add_shards(&request.relocated(&survivor.latest.catalog)?).await;
                survivors.push(survivor);
                format!("epoch {}", survivor.latest.catalog.epoch.0)
            }
            Err(reason) => format!("unusable, because {reason}"),
        };
        report.sources.push(format!("{}: {found}", node.path().display()));
    }
    let copy = read_copy(request, &mut servers, &mut report).await?;
    // A node that was bootstrapped after the loss knows nothing of this cluster.
    let id = |catalog: &Catalog| ClusterIdentity::of(catalog).map(|identity| identity.id);
    survivors.retain(|it| copy.as_ref().is_none_or(|copy| id(copy) == id(&it.latest.catalog)));
    let catalog = choose(copy.as_ref(), &survivors, &mut report).ok_or_else(|| {
        let searched = [report.sources.clone(), servers.describe()].concat().join("\n  ");
        Failure::new(
            ExitReason::Precondition,
            format!("found no catalog to recover:\n  {searched}"),
        )
        .hint("name a server of the oldest shard with --server, or restore a backup")
    })?;
    let mut metadata = Metadata { catalog: request.relocated(catalog)?, ..Metadata::default() };
    servers.add_shards(&metadata.catalog).await;
    for server in servers.reachable() {
        witnesses::adopt_newer(&mut metadata.catalog, &mut server.connection).await?;
    }
    let lost =
        primaries::resolve(&mut metadata.catalog, request, &mut servers, &mut report).await?;
    for shard in holders(&metadata.catalog).filter(|it| lost.contains_key(&it.id)) {
        let silent =
            shard.replicas.iter().chain([&shard.primary]).filter(|it| servers.get(it).is_err());
        report.losses.extend(silent.map(|it| {
            format!(
                "catalog changes that reached only {}; start it first if it has its disk",
                place(it)
            )
        }));
    }
    checks::run(&metadata.catalog, &lost, &mut servers, &mut report).await?;
    for survivor in &survivors {
        metadata.incarnations.extend(&survivor.latest.incarnations);
        for (table, next) in &survivor.latest.sequences {
            let known = metadata.sequences.entry(*table).or_default();
            *known = (*next).max(*known);
        }
    }
    read_counters(&mut metadata, &mut servers).await?;
    if !lost.is_empty() {
        sequences::skip_unseen(&mut metadata.sequences, &metadata.catalog);
    }
    let stored = id(catalog).and_then(|id| servers.newest(&id));
    begin_generation(&mut metadata, stored.unwrap_or_default(), &survivors, request.node_id)?;
    for (shard, primary) in lost.into_iter().filter(|(_, it)| !it.required.is_empty()) {
        let catalog = &mut metadata.catalog;
        let change = GroupRecord::require(catalog, &catalog.shards[&shard], primary.required);
        catalog.apply(&change).map_err(|error| Failure::new(ExitReason::Failed, error))?;
    }
    report.losses.extend([
        "the latest alarms, inspection reports, and entries of the audit log and failover journal"
            .to_owned(),
        "AUTO_INCREMENT values that were issued but are on no surviving disk may be issued again"
            .to_owned(),
        "the recent positions of the shards, if no other shard has kept them: disks that were all \
         restored from images of one time are not fenced"
            .to_owned(),
    ]);
    Ok((metadata, report))
}

impl RecoveryRequest {
    /// Returns a catalog with the addresses that its servers have now.
    fn relocated(&self, catalog: &Catalog) -> Result<Catalog, Failure> {
        let mut catalog = catalog.clone();
        let changes =
            self.local.as_ref().map(|seed| bootstrap::changes(&catalog, seed)).transpose()?;
        for change in changes.into_iter().flatten() {
            if let Change::UpdateShard { id, primary, replicas, .. } = change
                && let Some(shard) = catalog.shards.get_mut(&id).map(Arc::make_mut)
            {
                (shard.primary, shard.replicas) = (primary, replicas);
            }
        }
        Ok(catalog)
    }
}

/// Reads the newest copy. Each copy may name further servers, which may have a newer one.
async fn read_copy(
    request: &RecoveryRequest,
    servers: &mut ShardServers,
    report: &mut RecoveryReport,
) -> Result<Option<Catalog>, Failure> {
    let Some(id) = servers.cluster_id(request.cluster_id.as_deref())? else { return Ok(None) };
    let table = CopyTable::new(&id, &request.account.password);
    let (mut newest, mut tried) = (None::<Catalog>, Vec::new());
    loop {
        let known = newest.as_ref().map(|catalog| catalog.epoch);
        let untried = servers
            .reachable()
            .filter(|it| !tried.contains(&it.place) && it.copies.get(&id).copied() > known);
        let Some(server) = untried.max_by_key(|it| it.copies.get(&id).copied()) else { break };
        tried.push(server.place.clone());
        let name = format!("the copy on {}", server.place);
        match table.read(&mut server.connection).await {
            Ok(catalog) => {
                report.sources.push(format!("{name}: epoch {}", catalog.epoch.0));
                servers.add_shards(&request.relocated(&catalog)?).await;
                newest = newest.into_iter().chain([catalog]).max_by_key(|it| it.epoch);
            }
            Err(error) => {
                report.sources.push(format!("{name}: unusable, because {}", error.message))
            }
        }
    }
    if let Some(stored) =
        servers.newest(&id).filter(|it| Some(*it) > newest.as_ref().map(|it| it.epoch))
    {
        report.obstacles.push(format!("the newest copy, of epoch {}, cannot be read", stored.0));
    }
    Ok(newest)
}

/// Whether a copy of an earlier generation has changes that the recovery of `own` did not see.
fn has_missed(own: &Catalog, copy: &Catalog) -> bool {
    let seen = ClusterIdentity::of(own).and_then(|it| it.recovered_from);
    Generation::of(own.epoch.0) > Generation::of(copy.epoch.0)
        && seen.is_some_and(|it| copy.epoch > it)
}

/// Whether a proxy has used the catalog's generation.
fn has_served(metadata: &Metadata) -> bool {
    let generation = Generation::of(metadata.catalog.epoch.0);
    metadata.incarnations.last().is_some_and(|it| Generation::of(it.0) >= generation)
}

/// Chooses the newest catalog. A proxy has used no entry that the copy lacks, so a survivor's
/// uncommitted entries count only if there is no copy.
fn choose<'a>(
    copy: Option<&'a Catalog>,
    survivors: &[&'a Survivor],
    report: &mut RecoveryReport,
) -> Option<&'a Catalog> {
    let mut survivors = survivors.to_vec();
    // The old service may have gone on after a recovery.
    survivors.retain(|it| {
        let Some(copy) = copy.filter(|copy| has_missed(&it.committed, copy)) else { return true };
        let has_served = has_served(&it.latest);
        if has_served {
            report.obstacles.push(format!(
                "both this service and the one that it replaced have served since its recovery; the changes of the other, up to epoch {}, are lost",
                copy.epoch.0
            ));
        }
        has_served
    });
    let own =
        survivors.iter().map(|it| if copy.is_some() { &it.committed } else { &it.latest.catalog });
    // A node that was restored from an image has issued the copy's epochs again.
    let own = own.filter(|own| {
        copy.is_none_or(|copy| {
            Generation::of(own.epoch.0) > Generation::of(copy.epoch.0) || !have_diverged(own, copy)
        })
    });
    let chosen = own.chain(copy).filter(|it| !it.shards.is_empty()).max_by_key(|it| it.epoch)?;
    report.sources.push(format!(
        "using epoch {}: {} shards, {} tables, {} open jobs",
        chosen.epoch.0,
        chosen.shards.len(),
        chosen.tables().count(),
        chosen.jobs.values().filter(|job| !job.state.phase.is_over()).count()
    ));
    if copy.is_none() {
        report.obstacles.push(
            "no shard has a usable copy of the catalog, so every change that this node missed is \
             lost; if one of them moved data, those rows will be missing"
                .to_owned(),
        );
    }
    Some(chosen)
}

/// Adds the incarnations and AUTO_INCREMENT values that the servers have seen.
async fn read_counters(metadata: &mut Metadata, servers: &mut ShardServers) -> Result<(), Failure> {
    let Metadata { catalog, sequences, incarnations } = metadata;
    for address in servers::addresses(catalog) {
        let Ok(server) = servers.get(address) else { continue };
        sequences::raise(sequences, catalog, &mut server.connection).await?;
        if table::exists(&mut server.connection, "incarnation").await? {
            let ids = server.connection.texts(INCARNATIONS).await?.concat();
            incarnations.extend(ids.iter().map(|id| Incarnation(number(id))));
        }
    }
    Ok(())
}

/// Moves the catalog into a new generation, with everything paused. `stored` is the newest epoch on
/// the shards.
fn begin_generation(
    metadata: &mut Metadata,
    stored: Epoch,
    survivors: &[&Survivor],
    node_id: u64,
) -> Result<(), Failure> {
    // A recovery that no proxy has used knows no more of the old service than it did then.
    let unused = ClusterIdentity::of(&metadata.catalog).filter(|_| !has_served(metadata));
    let catalog = &mut metadata.catalog;
    let known = unused.and_then(|it| it.recovered_from).unwrap_or(catalog.epoch).max(stored);
    let used = survivors
        .iter()
        .map(|it| it.latest.catalog.epoch)
        .fold(catalog.epoch.max(stored), Epoch::max);
    let highest = metadata.incarnations.last().map_or(0, |last| last.0).max(used.0);
    catalog.epoch = Epoch(Generation::of(highest).next(node_id).first());
    catalog.barrier = None;
    catalog.table_locks.clear();
    Arc::make_mut(&mut catalog.records).retain(|kind, _| !DISCARDED.contains(&kind.as_str()));
    // The record of a replica group may have outdated roles. That of a lone server is a lower
    // bound of its data, however old.
    let kept = catalog.shards.values().filter(|shard| GroupRecord::is_standalone(catalog, shard));
    let kept: Vec<_> = kept.map(|shard| shard.id.to_string()).collect();
    if let Some(history) = Arc::make_mut(&mut catalog.records).get_mut(record::KIND) {
        history.retain(|shard, _| kept.contains(shard));
    }
    let identity = ClusterIdentity::of(catalog)
        .map(|it| ClusterIdentity { recovered_from: Some(known), ..it }.put(catalog));
    for change in pause_all(catalog).into_iter().chain(identity) {
        catalog.apply(&change).map_err(|error| Failure::new(ExitReason::Failed, error))?;
    }
    Ok(())
}
