//! The catalog's record of a shard: each server's data identity and a recent position, and
//! which replicas may hold acknowledged commits. It outlives any supervisor and any server's disk.
//! A change is stored before the supervisor acts on it. No I/O.

use crate::{
    gtid::GtidHistory,
    probe::{ServerInstance, ServerStatus},
};
use serde::{Deserialize, Serialize};
use shardline_admin::server::place;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    differing_replicas::differs,
    id::ShardId,
};
use std::collections::{BTreeMap, BTreeSet};

/// The kind of these records. A record's name is its shard's id.
pub const KIND: &str = "server_history";

/// What is known about a shard's servers, each named by `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecord {
    pub(crate) primary: String,
    pub(crate) state: PrimaryState,
    pub(crate) servers: BTreeMap<String, ServerRecord>,
    /// Stored before `SetPrimary`, and takes effect with it.
    pub(crate) promotion: Option<Promotion>,
}

/// Whether the primary's running process may serve.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PrimaryState {
    /// It has not been compared with the replicas since it started.
    #[default]
    Unverified,
    Verified,
    /// It has lost history, as described.
    Fenced(String),
}

/// What is known about one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerRecord {
    pub(crate) instance: ServerInstance,
    /// Transactions that the server has had on disk.
    #[serde(rename = "gtids")]
    pub(crate) position: GtidHistory,
    /// The servers whose commits it may have acknowledged.
    pub(crate) acknowledges_to: BTreeSet<String>,
    /// It still has every commit that it acknowledged.
    pub(crate) is_trusted: bool,
    /// It has restarted and not caught up since, so any trust in it rests on its disk.
    pub(crate) has_restarted: bool,
    /// The position from which the shard went on without this server. Whatever it has beyond that
    /// differs from the primary's transactions, even under equal GTIDs.
    pub(crate) fork: Option<GtidHistory>,
    /// Its data directory was replaced or rolled back, so its GTIDs may not describe its rows.
    pub(crate) has_lost_data: bool,
}

/// The start of a new primary's term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Promotion {
    pub(crate) primary: String,
    pub(crate) instance: ServerInstance,
    #[serde(rename = "gtids")]
    pub(crate) position: GtidHistory,
    /// The servers that have nothing beyond `position`, and can receive nothing more.
    pub(crate) followers: BTreeSet<String>,
}

impl ServerRecord {
    /// Describes how a server falls short of this record, if it does.
    pub(crate) fn shortfall(&self, status: &ServerStatus) -> Option<String> {
        if self.has_other_identity(status) {
            return Some("its data directory was replaced or rolled back".to_owned());
        }
        let missing = self.position.missing_in(&status.history)?;
        Some(format!("it no longer has transaction {missing}"))
    }

    /// Whether the data directory is another one, or an image from an earlier run. Its GTIDs may
    /// then denote other transactions.
    pub(crate) fn has_other_identity(&self, status: &ServerStatus) -> bool {
        let (known, now) = (&self.instance, &status.instance);
        (known.identity.is_some() && known.identity != now.identity)
            || now.stamp_unix_s < known.stamp_unix_s
    }

    /// The GTIDs that denote the same transactions on this server as in `history`.
    pub(crate) fn shared_with(&self, history: &GtidHistory) -> GtidHistory {
        self.fork.as_ref().map_or_else(|| history.clone(), |fork| fork.intersection(history))
    }

    /// Whether the server's history is a prefix of the primary's, as far as is known.
    pub(crate) fn is_consistent(&self) -> bool {
        self.fork.is_none() && !self.has_lost_data
    }
}

impl GroupRecord {
    /// Reads a shard's record as it is stored; an empty one if there is none.
    pub(crate) fn stored(catalog: &Catalog, shard: ShardId) -> Self {
        let record = catalog.records.get(KIND).and_then(|all| all.get(&shard.to_string()));
        record.and_then(|record| serde_json::from_str(&record.text).ok()).unwrap_or_default()
    }

    /// Whether a shard has no replicas, and its stored record has none either.
    pub fn is_standalone(catalog: &Catalog, shard: &Shard) -> bool {
        shard.replicas.is_empty() && Self::stored(catalog, shard.id).servers.len() == 1
    }

    /// Reads a shard's record, for its current servers.
    pub fn of(catalog: &Catalog, shard: &Shard) -> Self {
        let mut record = Self::stored(catalog, shard.id);
        if shard.replicas.is_empty() && record.servers.len() == 1 && record.is_fenced() {
            // The fence follows the server to a new address.
            record.primary = place(&shard.primary);
            let known = record.servers.into_values();
            record.servers = known.map(|it| (record.primary.clone(), it)).collect();
        }
        record.set_topology(&place(&shard.primary), shard.replicas.iter().map(place).collect());
        record
    }

    /// Whether a replica has caught up since its last restart, and has neither lost data nor diverged.
    pub fn is_sound_replica(catalog: &Catalog, shard: &Shard, replica: &ServerAddress) -> bool {
        let known = Self::of(catalog, shard).servers.remove(&place(replica));
        !differs(catalog, shard, &place(replica))
            && known.is_some_and(|it| {
                it.is_consistent() && !it.has_restarted && !it.position.is_empty()
            })
    }

    /// The change that stores this record, unless another one has been stored since `catalog`.
    pub(crate) fn change(&self, catalog: &Catalog, shard: ShardId) -> Change {
        let name = shard.to_string();
        let from = catalog.records.get(KIND).and_then(|all| all.get(&name)).map(|it| it.version);
        let text = serde_json::to_string(self).expect("all map keys are strings");
        Change::PutRecord { kind: KIND.to_owned(), name, from, text }
    }

    /// Transactions that every later primary of a shard has, unless their loss was accepted.
    pub fn known_transactions(catalog: &Catalog, shard: ShardId) -> GtidHistory {
        let record = Self::stored(catalog, shard);
        let known =
            record.servers.get(&record.primary).map(|it| it.position.clone()).unwrap_or_default();
        match record.promotion {
            Some(promotion) => known.intersection(&promotion.position),
            None => known,
        }
    }

    /// The change after which a shard's primary is fenced unless it has these transactions.
    pub fn require(catalog: &Catalog, shard: &Shard, transactions: GtidHistory) -> Change {
        let mut record = Self::of(catalog, shard);
        record.server_mut(&place(&shard.primary)).position = transactions;
        record.change(catalog, shard.id)
    }

    /// Adds to `changes` those that keep each server's record when it gets another address.
    pub fn follow_addresses(catalog: &Catalog, changes: Vec<Change>) -> Vec<Change> {
        let rename = |change: &Change| {
            let Change::UpdateShard { id, primary, replicas, .. } = change else { return None };
            let old = catalog.shards.get(id).filter(|it| !it.replicas.is_empty())?;
            let pairs = old.replicas.iter().zip(replicas).chain([(&old.primary, primary)]);
            let names = pairs.map(|(old, new)| (place(old), place(new))).collect();
            Some(Self::stored(catalog, *id).renamed(&names).change(catalog, *id))
        };
        changes.into_iter().flat_map(|it| rename(&it).into_iter().chain([it])).collect()
    }

    fn renamed(self, names: &BTreeMap<String, String>) -> Self {
        let one = |name: &String| names.get(name).unwrap_or(name).clone();
        let all = |old: &BTreeSet<String>| old.iter().map(one).collect();
        let servers = self.servers.into_iter().map(|(name, it)| {
            (one(&name), ServerRecord { acknowledges_to: all(&it.acknowledges_to), ..it })
        });
        let promotion = self.promotion.map(|it| Promotion {
            primary: one(&it.primary),
            followers: all(&it.followers),
            ..it
        });
        Self {
            primary: one(&self.primary),
            state: self.state,
            servers: servers.collect(),
            promotion,
        }
    }

    /// Whether the primary has lost history.
    pub fn is_fenced(&self) -> bool {
        matches!(self.state, PrimaryState::Fenced(_))
    }

    /// Explains why the primary is kept from serving, if it is.
    pub fn problem(&self) -> Option<String> {
        let primary = &self.primary;
        match &self.state {
            PrimaryState::Fenced(reason) if self.servers.len() == 1 => Some(format!(
                "primary {primary} has lost data and is fenced: {reason}; restart it on the right \
                 disk, or see what is lost with shardline shard switchover --force --dry-run"
            )),
            PrimaryState::Fenced(reason) => {
                Some(format!("primary {primary} has lost data and is fenced: {reason}"))
            }
            PrimaryState::Unverified if !self.server(primary).position.is_empty() => Some(format!(
                "primary {primary} has restarted, and stays read-only until its replicas confirm \
                 that it has lost nothing"
            )),
            PrimaryState::Unverified | PrimaryState::Verified => None,
        }
    }

    /// Whether `primary` is the process that was verified, and has lost nothing since.
    pub(crate) fn is_verified(&self, primary: &ServerStatus) -> bool {
        let known = self.server(&self.primary);
        self.state == PrimaryState::Verified
            && known.instance.started_unix_s == primary.instance.started_unix_s
            && known.shortfall(primary).is_none()
    }

    /// Whether `primary` is verified, or already serves in a group that has no history yet.
    pub fn may_serve(&self, primary: &ServerStatus) -> bool {
        let is_new = self.state == PrimaryState::Unverified && self.problem().is_none();
        self.is_verified(primary) || (is_new && !primary.read_only)
    }

    /// The record of a server of the current topology.
    pub(crate) fn server(&self, name: &str) -> &ServerRecord {
        &self.servers[name]
    }

    pub(crate) fn server_mut(&mut self, name: &str) -> &mut ServerRecord {
        self.servers.get_mut(name).expect("a server of the current topology")
    }

    /// Whether a server that may have acknowledged the primary's commits is not among `replicas`.
    pub(crate) fn loses_acknowledger(&self, replicas: &BTreeSet<String>) -> bool {
        let mut acknowledgers =
            self.servers.iter().filter(|(_, it)| it.acknowledges_to.contains(&self.primary));
        acknowledgers.any(|(name, _)| *name != self.primary && !replicas.contains(name))
    }

    /// Adapts the record to the catalog's list of servers. A replica's removal thus takes effect with
    /// its catalog change: the others must catch up with what only it had acknowledged.
    pub(crate) fn set_topology(&mut self, primary: &str, replicas: BTreeSet<String>) {
        // The stamps of a standalone server mean something else, so a new group starts afresh.
        if self.servers.len() == 1 && !replicas.is_empty() && !self.is_fenced() {
            *self = Self::default();
        }
        let mut all = replicas;
        all.insert(primary.to_owned());
        if self.loses_acknowledger(&all) {
            self.servers.values_mut().for_each(|it| it.is_trusted = false);
        }
        self.servers.retain(|name, _| all.contains(name));
        for name in &all {
            if !self.servers.contains_key(name) {
                let unknown = ServerRecord { acknowledges_to: all.clone(), ..Default::default() };
                self.servers.insert(name.clone(), unknown);
            }
        }
        if self.primary == primary {
            return;
        }
        if let Some(promotion) = self.promotion.take().filter(|it| it.primary == primary) {
            return self.begin_term(promotion);
        }
        // The record is new, or a proxy of an earlier release has replaced the primary.
        primary.clone_into(&mut self.primary);
        self.state = PrimaryState::Unverified;
        for server in self.servers.values_mut() {
            server.is_trusted = false;
            server.acknowledges_to.insert(primary.to_owned());
        }
    }

    /// Makes the promoted server's history the shard's history.
    pub(crate) fn begin_term(&mut self, promotion: Promotion) {
        let Promotion { primary, instance, position, followers } = promotion;
        let shared = self.server(&primary).shared_with(&position);
        for (name, server) in &mut self.servers {
            server.is_trusted = false;
            if followers.contains(name) {
                server.acknowledges_to.insert(primary.clone());
                server.fork = None;
            } else {
                server.fork = Some(server.shared_with(&shared));
            }
        }
        *self.server_mut(&primary) = ServerRecord { instance, position, ..Default::default() };
        self.primary = primary;
        self.state = PrimaryState::Verified;
    }

    /// Adds the data losses that another copy of the record has found.
    pub(crate) fn add_findings(&mut self, other: &Self) {
        for (name, found) in other.servers.iter().filter(|(_, it)| it.has_lost_data) {
            let server = self.server_mut(name);
            server.has_lost_data = true;
            if let Some(fork) = &found.fork {
                server.fork = Some(server.shared_with(fork));
            }
        }
    }

    /// Forgets the data of a replica that was erased for a rebuild.
    pub(crate) fn forget_data(&mut self, name: &str) {
        if let Some(server) = self.servers.get_mut(name).filter(|_| name != self.primary) {
            let acknowledges_to = std::mem::take(&mut server.acknowledges_to);
            *server = ServerRecord { acknowledges_to, ..Default::default() };
        }
    }

    /// Whether the records are equal, except that positions have advanced since `earlier`.
    pub(crate) fn has_only_advanced(&self, earlier: &Self) -> bool {
        let is_same = |(now, then): (&ServerRecord, &ServerRecord)| {
            now.position.contains(&then.position)
                && *then == ServerRecord { position: then.position.clone(), ..now.clone() }
        };
        (&self.primary, &self.state, &self.promotion)
            == (&earlier.primary, &earlier.state, &earlier.promotion)
            && self.servers.keys().eq(earlier.servers.keys())
            && self.servers.values().zip(earlier.servers.values()).all(is_same)
    }
}
