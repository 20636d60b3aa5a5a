//! Zones: assigns hosts and processes to zones, and switches all primaries over to one zone.

use crate::{
    Operations,
    cluster::{MetaNodeView, ProxyView},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::place};
use shardline_failover::{SwitchoverResult, switchover::is_called};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    zone::ZONE,
};
use std::{collections::BTreeMap, net::IpAddr};

/// Maximum length of a zone name.
const NAME_CHARS_MAX: usize = 32;

/// Hosts and processes to assign to a zone or remove from one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ZoneMembers {
    /// Each is `HOST` (everything on that host), `HOST:PORT`, or a server name such as `s1-r1`.
    pub members: Vec<String>,
}

/// A zone and its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ZoneView {
    /// Zone name; null for the entry that lists unassigned members.
    pub name: Option<String>,
    /// Shards whose primary is in the zone.
    pub primaries: Vec<String>,
    /// Shards that have replicas in the zone.
    pub replicas: Vec<String>,
    /// Addresses of proxies.
    pub proxies: Vec<String>,
    /// Addresses of metadata nodes.
    pub meta_nodes: Vec<String>,
}

/// The result of switching all primaries over to a zone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ZoneSwitched {
    /// Shards that were switched over.
    pub switched: Vec<SwitchoverResult>,
    /// Shards whose primary is still in another zone.
    pub left: Vec<UnswitchedShard>,
}

/// A shard that could not be switched over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[serde(rename = "LeftShard")]
pub struct UnswitchedShard {
    /// Shard name.
    pub shard: String,
    /// Why the shard was not switched over.
    pub reason: String,
}

/// Resolves a member to the name of its record.
fn member(catalog: &Catalog, text: &str) -> Result<String, OperationError> {
    let wrong = || {
        OperationError::usage(format!("unknown host or server: {text}"))
            .hint("use HOST, HOST:PORT or a server name such as s1-r1")
    };
    let servers = || {
        let shards = catalog.shards.values();
        shards.flat_map(|shard| std::iter::once(&shard.primary).chain(&shard.replicas))
    };
    // Exclude a bare port number, which would also match a server.
    let is_called =
        |address: &&ServerAddress| text.parse::<u16>().is_err() && is_called(address, text);
    if let Some(address) = servers().find(is_called) {
        return Ok(place(address));
    }
    let (host, port) = match text.parse::<IpAddr>() {
        Ok(_) => (text, None),
        Err(_) => match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port.parse::<u16>().map_err(|_| wrong())?)),
            None => (text, None),
        },
    };
    let host = host.trim_matches(['[', ']']);
    let named = |address: &ServerAddress| address.host == host;
    if host.parse::<IpAddr>().is_err() && !servers().any(named) {
        return Err(wrong());
    }
    Ok(port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")))
}

fn check_name(name: &str) -> Result<(), OperationError> {
    let plain = |one: char| one.is_ascii_alphanumeric() || matches!(one, '-' | '_' | '.');
    if !name.is_empty() && name.len() <= NAME_CHARS_MAX && name.chars().all(plain) {
        return Ok(());
    }
    let message = format!("invalid zone name {name:?}");
    Err(OperationError::usage(message).hint("use 1 to 32 letters, digits, -, _ or ."))
}

impl Operations {
    /// Lists zones and their members; unassigned members come last.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn zones(&self) -> Result<Vec<ZoneView>, OperationError> {
        let mut zones = BTreeMap::<Option<String>, ZoneView>::new();
        fn at<'a>(
            zones: &'a mut BTreeMap<Option<String>, ZoneView>,
            zone: Option<&str>,
        ) -> &'a mut ZoneView {
            let name = zone.map(str::to_owned);
            zones.entry(name.clone()).or_insert_with(|| ZoneView { name, ..ZoneView::default() })
        }
        let catalog = self.control.catalog();
        for shard in catalog.shards.values() {
            let zone = |address: &ServerAddress| catalog.zone_of(&address.host, address.port);
            at(&mut zones, zone(&shard.primary)).primaries.push(shard.name.clone());
            for replica in &shard.replicas {
                at(&mut zones, zone(replica)).replicas.push(shard.name.clone());
            }
        }
        for ProxyView { zone, address, .. } in self.proxies().await? {
            at(&mut zones, zone.as_deref()).proxies.push(address);
        }
        for MetaNodeView { zone, address, .. } in self.meta_nodes().await? {
            at(&mut zones, zone.as_deref()).meta_nodes.push(address);
        }
        let nowhere = zones.remove(&None);
        Ok(zones.into_values().chain(nowhere).collect())
    }

    /// Assigns members to a zone.
    ///
    /// # Errors
    /// The zone name is invalid, or a member is unknown.
    pub async fn assign_zone(
        &self,
        zone: &str,
        members: &[String],
    ) -> Result<Vec<ZoneView>, OperationError> {
        check_name(zone)?;
        self.put_zone(members, Some(zone)).await
    }

    /// Removes members from their zone.
    ///
    /// # Errors
    /// A member is unknown.
    pub async fn release_zone(&self, members: &[String]) -> Result<Vec<ZoneView>, OperationError> {
        self.put_zone(members, None).await
    }

    async fn put_zone(
        &self,
        members: &[String],
        zone: Option<&str>,
    ) -> Result<Vec<ZoneView>, OperationError> {
        let catalog = self.control.catalog();
        let names: Vec<String> =
            members.iter().map(|text| member(&catalog, text)).collect::<Result<_, _>>()?;
        if names.is_empty() {
            return Err(OperationError::usage("specify at least one member"));
        }
        for name in names {
            let known = catalog.records.get(ZONE).and_then(|zones| zones.get(&name));
            let (kind, from) = (ZONE.to_owned(), known.map(|record| record.version));
            let change = match (zone, from) {
                (Some(zone), _) if known.is_some_and(|known| &*known.text == zone) => continue,
                (Some(zone), from) => Change::PutRecord { kind, name, from, text: zone.to_owned() },
                (None, Some(from)) => Change::DropRecord { kind, name, from },
                (None, None) => continue,
            };
            self.control.propose(change).await?;
        }
        self.zones().await
    }

    /// Promotes a replica in the zone for each shard that has one, one shard at a time.
    ///
    /// # Errors
    /// No server is in the zone. Failures of individual shards are reported in the result instead.
    pub async fn switch_zone_over(&self, zone: &str) -> Result<ZoneSwitched, OperationError> {
        let catalog = self.control.catalog();
        let is_there =
            |address: &ServerAddress| catalog.zone_of(&address.host, address.port) == Some(zone);
        let shards = || catalog.shards.values();
        if !shards().any(|one| is_there(&one.primary) || one.replicas.iter().any(is_there)) {
            return Err(
                OperationError::not_found("server in zone", zone).hint("run `shardline zone list`")
            );
        }
        let mut all = ZoneSwitched::default();
        for shard in shards().filter(|shard| !is_there(&shard.primary)) {
            let mut reason = "the shard has no replica in this zone".to_owned();
            let mut done = None;
            for replica in shard.replicas.iter().filter(|replica| is_there(replica)) {
                let request = crate::topology::replicas::SwitchoverRequest {
                    to: Some(place(replica)),
                    ..Default::default()
                };
                match self.topology.switch_over(&shard.name, &request).await {
                    Ok(switched) => {
                        done = Some(switched);
                        break;
                    }
                    Err(error) => reason = error.message,
                }
            }
            match done {
                Some(switched) => all.switched.push(switched),
                None => all.left.push(UnswitchedShard { shard: shard.name.clone(), reason }),
            }
        }
        Ok(all)
    }
}
