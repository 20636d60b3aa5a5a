//! Zones: which machines and processes are in which, and all primaries brought into one.

use crate::{
    Operations,
    cluster::{MetaNodeView, ProxyView},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::place};
use shardline_failover::{Switched, switchover::is_called};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::Change,
    zone::ZONE,
};
use std::{collections::BTreeMap, net::IpAddr};

/// The longest name of a zone.
const NAME_CHARS_MAX: usize = 32;

/// Machines and processes that are meant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ZoneMembers {
    /// `HOST` for a machine with all that runs there, `HOST:PORT` for one process, or a name as `s1-r1`.
    pub members: Vec<String>,
}

/// A zone, and who is there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ZoneView {
    /// Its name; none for those that are in no zone.
    pub name: Option<String>,
    /// Shards whose primary is there.
    pub primaries: Vec<String>,
    /// Shards that have replicas there.
    pub replicas: Vec<String>,
    /// Addresses of proxies.
    pub proxies: Vec<String>,
    /// Addresses of metadata nodes.
    pub meta_nodes: Vec<String>,
}

/// What came of bringing all primaries into a zone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ZoneSwitched {
    /// Shards whose primary is there now and was not before.
    pub switched: Vec<Switched>,
    /// Shards whose primary is still elsewhere, and why.
    pub left: Vec<LeftShard>,
}

/// A shard whose primary stays where it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LeftShard {
    /// Its name.
    pub shard: String,
    /// Why.
    pub reason: String,
}

/// The name of a member's record.
fn member(catalog: &Catalog, text: &str) -> Result<String, OperationError> {
    let wrong = || {
        OperationError::usage(format!("nothing here is called {text}"))
            .hint("write HOST, HOST:PORT, or the name of a server as s1-r1")
    };
    let servers = || {
        let shards = catalog.shards.values();
        shards.flat_map(|shard| std::iter::once(&shard.primary).chain(&shard.replicas))
    };
    // A port alone would be a server's too.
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
    let message = format!("{name:?} is no name of a zone");
    Err(OperationError::usage(message).hint("letters, digits, -, _ and ., 32 at most"))
}

impl Operations {
    /// All zones with who is there; those that are in none come last.
    ///
    /// # Errors
    /// The metadata service does not answer.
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

    /// Says that these are in a zone.
    ///
    /// # Errors
    /// The name is none, or nothing is called so.
    pub async fn assign_zone(
        &self,
        zone: &str,
        members: &[String],
    ) -> Result<Vec<ZoneView>, OperationError> {
        check_name(zone)?;
        self.put_zone(members, Some(zone)).await
    }

    /// Says that these are in no zone.
    ///
    /// # Errors
    /// Nothing is called so.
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
            return Err(OperationError::usage("no members are named"));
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

    /// Makes replicas of a zone the primaries of all shards that have one there, one shard after the other.
    ///
    /// # Errors
    /// There is no such zone, or this process watches over no servers. What a shard says against it is told
    /// with the others.
    pub async fn switch_zone_over(&self, zone: &str) -> Result<ZoneSwitched, OperationError> {
        let catalog = self.control.catalog();
        let is_there =
            |address: &ServerAddress| catalog.zone_of(&address.host, address.port) == Some(zone);
        let shards = || catalog.shards.values();
        if !shards().any(|one| is_there(&one.primary) || one.replicas.iter().any(is_there)) {
            return Err(OperationError::not_found("server in zone", zone)
                .hint("shardline zone list shows who is where"));
        }
        let mut all = ZoneSwitched::default();
        for shard in shards().filter(|shard| !is_there(&shard.primary)) {
            let mut reason = "it has no replica there".to_owned();
            let mut done = None;
            for replica in shard.replicas.iter().filter(|replica| is_there(replica)) {
                let request =
                    crate::topology::replicas::SwitchoverRequest { to: Some(place(replica)) };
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
                None => all.left.push(LeftShard { shard: shard.name.clone(), reason }),
            }
        }
        Ok(all)
    }
}
