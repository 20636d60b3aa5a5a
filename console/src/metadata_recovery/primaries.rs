//! Finds each shard's primary, and whether it still has what its replicas received. A recovery
//! promotes no replica: only a forced switchover applies all relay logs, chooses the best server,
//! and has the shard repaired.

use super::{RecoveryReport, RecoveryRequest, servers::ShardServers};
use shardline_admin::{
    exit::{ExitReason, Failure},
    server::place,
};
use shardline_failover::{
    gtid::GtidHistory,
    member::{Member, MemberError},
    probe::ServerStatus,
    record::GroupRecord,
};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::ShardId,
};
use std::{collections::BTreeMap, sync::Arc};

/// A primary that does not respond, or lacks transactions.
pub(super) struct LostPrimary {
    /// The transactions that its replicas have received, or that the supervisor has recorded.
    pub(super) required: GtidHistory,
    /// The replica that has applied the most, if one responds.
    pub(super) best: Option<ServerAddress>,
}

/// The shards that have lost their primary.
pub(super) type LostPrimaries = BTreeMap<ShardId, LostPrimary>;

/// A server that responds.
struct Surveyed {
    address: ServerAddress,
    status: ServerStatus,
    /// Its transactions, with those in its relay log.
    stored: GtidHistory,
}

impl Surveyed {
    fn is_replica(&self) -> bool {
        self.status.replication.is_some()
    }

    /// The transactions that it got from a primary, as a replica.
    fn replicated(&self) -> GtidHistory {
        if self.is_replica() {
            self.stored.clone().except_from(self.status.writer)
        } else {
            GtidHistory::default()
        }
    }
}

/// Applies `--primary` to the catalog, and reports the primaries that are doubtful or lost.
pub(super) async fn resolve(
    catalog: &mut Catalog,
    request: &RecoveryRequest,
    servers: &mut ShardServers,
    report: &mut RecoveryReport,
) -> Result<LostPrimaries, Failure> {
    let is_unknown =
        |name: &&String| super::servers::addresses(catalog).all(|it| place(it) != **name);
    if let Some(name) = request.primaries.iter().find(is_unknown) {
        return Err(Failure::new(
            ExitReason::Usage,
            format!("--primary {name} is not a server of any shard"),
        ));
    }

    let mut lost = LostPrimaries::new();
    let mut recorded = BTreeMap::from_iter(
        catalog
            .shards
            .keys()
            .copied()
            .filter(|id| !catalog.is_compute_node(*id) && !catalog.is_joining(*id))
            .map(|id| (id, GroupRecord::known_transactions(catalog, id))),
    );
    for shard in catalog.shards.values_mut().map(Arc::make_mut) {
        let Some(recorded) = recorded.remove(&shard.id) else { continue };
        if shard.replicas.is_empty() && servers.get(&shard.primary).is_ok() {
            continue;
        }
        let group = survey(shard, request, servers, report).await;
        let is_applied =
            |it: &Surveyed| group.iter().any(|other| other.status.history.contains(&it.stored));
        report
            .unapplied
            .extend(group.iter().filter(|it| !is_applied(it)).map(|it| it.address.clone()));
        let is_named = |address: &ServerAddress| request.primaries.contains(&place(address));
        if let Some(at) = shard.replicas.iter().position(is_named) {
            if took_writes(&shard.replicas[at], shard, &group) {
                std::mem::swap(&mut shard.replicas[at], &mut shard.primary);
                catalog.handovers.remove(&shard.id);
            } else {
                report.sources.push(format!(
                    "--primary {} is ignored, because that server is still a replica",
                    place(&shard.replicas[at])
                ));
            }
        }

        if !is_named(&shard.primary)
            && let Some(obstacle) = missed_failover(shard, &group)
        {
            report.obstacles.push(format!("shard {}: {obstacle}", shard.name));
        }
        if let Some(primary) = lost_primary(shard, &group, recorded) {
            report.losses.push(format!(
                "shard {0} stays unavailable, because its primary {1} is down or lacks commits; \
                 restart that on the right disk, or run `shardline shard switchover {0} --force` \
                 once the cluster runs",
                shard.name,
                place(&shard.primary)
            ));
            lost.insert(shard.id, primary);
        }
    }
    Ok(lost)
}

async fn survey(
    shard: &Shard,
    request: &RecoveryRequest,
    servers: &mut ShardServers,
    report: &mut RecoveryReport,
) -> Vec<Surveyed> {
    let read = async |address: &ServerAddress| {
        let mut member = Member::new(address.clone(), request.account.clone());
        // The first probe also connects, within the same short timeout.
        member.look().await;
        let status = member.status().await?;
        let stored = member.stored_transactions(&status).await?;
        Ok::<_, MemberError>(Surveyed { address: address.clone(), status, stored })
    };
    let mut group = Vec::new();
    for address in
        shard.replicas.iter().chain([&shard.primary]).filter(|it| servers.get(it).is_ok())
    {
        match read(address).await {
            // An interrupted rebuild has left GTIDs that do not describe its rows.
            Ok(server) if server.status.history.is_incomplete() => {}
            Ok(server) => group.push(server),
            Err(error) => {
                report.obstacles.push(format!("cannot read the transactions of {error}; retry"))
            }
        }
    }
    group
}

fn find<'g>(group: &'g [Surveyed], address: &ServerAddress) -> Option<&'g Surveyed> {
    group.iter().find(|server| server.address == *address)
}

/// Whether a server may have been promoted, or has all of an intact primary and writes of its own.
fn took_writes(address: &ServerAddress, shard: &Shard, group: &[Surveyed]) -> bool {
    let Some(server) = find(group, address).filter(|server| server.is_replica()) else {
        return true;
    };
    !lacks_replicated(shard, group)
        && find(group, &shard.primary).is_some_and(|it| server.stored.contains(&it.stored))
}

/// The supervisor would rebuild a server that took writes which the primary lacks.
fn missed_failover(shard: &Shard, group: &[Surveyed]) -> Option<String> {
    let primary = find(group, &shard.primary);
    let is_lost = lacks_replicated(shard, group);
    let mut others =
        group.iter().filter(|it| it.address != shard.primary && !(is_lost && it.is_replica()));
    others.find_map(|server| {
        let sign = match primary {
            Some(primary) if !primary.stored.contains(&server.stored) => "has transactions that the primary lacks",
            None if !server.status.read_only => "accepts writes",
            Some(_) | None => return None,
        };
        Some(format!(
            "the catalog's primary is {}, but {} {sign}; name the server that last took writes with --primary",
            place(&shard.primary),
            place(&server.address)
        ))
    })
}

/// Whether the primary is down, or lacks what a replica has received.
fn lacks_replicated(shard: &Shard, group: &[Surveyed]) -> bool {
    lost_primary(shard, group, GtidHistory::default()).is_some()
}

fn lost_primary(shard: &Shard, group: &[Surveyed], recorded: GtidHistory) -> Option<LostPrimary> {
    let others = || group.iter().filter(|server| server.address != shard.primary);
    let required = others().fold(recorded, |all, it| all.with(&it.replicated()));
    if find(group, &shard.primary).is_some_and(|primary| primary.stored.contains(&required)) {
        return None;
    }
    let best =
        others().reduce(
            |best, it| if best.status.history.contains(&it.status.history) { best } else { it },
        );
    Some(LostPrimary { required, best: best.map(|server| server.address.clone()) })
}
