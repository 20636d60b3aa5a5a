//! What `cluster.yaml` says of every proxy and of the supervisor. Limits and settings are kept as one record of
//! the catalog; a proxy takes them from there when it starts.

use crate::step::Kind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use shardline_model::{
    catalog::Catalog, change::Change, record::Record, supervision::FailoverPolicy,
};
use shardline_wire::forwarded::Network;
use std::collections::BTreeMap;

/// The kind of the record that has limits and settings.
pub const RECORD_KIND: &str = "config";
/// Its name.
pub const RECORD_NAME: &str = "settings";

/// Limits of every proxy. What is absent has the proxy's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// Client sessions of a proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions_max: Option<usize>,
    /// Connections of a proxy to each shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard_connections_max: Option<usize>,
    /// Statements that may wait for a connection to a shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard_waiters_max: Option<usize>,
    /// Statements of a proxy that wait for rows that change their shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_statements_max: Option<usize>,
    /// How long a statement waits for a connection, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkout_timeout_ms: Option<u64>,
    /// How long a statement waits while a shard that has replicas has no primary that answers, in
    /// milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable_wait_ms: Option<u64>,
    /// Largest packet taken from a client, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packet_bytes_max: Option<usize>,
    /// Bytes of groups and distinct values that one statement may keep in a proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge_bytes_max: Option<usize>,
    /// Rows that one statement may bring to one server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute_rows_max: Option<usize>,
    /// Bytes of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute_bytes_max: Option<usize>,
    /// How long bringing them may take, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute_timeout_ms: Option<u64>,
}

impl Limits {
    /// Refuses a limit under which no statement could run.
    pub(super) fn check(&self) -> Result<(), String> {
        let wide = |value: Option<usize>| value.map(|value| value as u64);
        let least = [
            ("sessions_max", wide(self.sessions_max), 1),
            ("shard_connections_max", wide(self.shard_connections_max), 1),
            ("checkout_timeout_ms", self.checkout_timeout_ms, 1),
            ("packet_bytes_max", wide(self.packet_bytes_max), 1_024),
            ("merge_bytes_max", wide(self.merge_bytes_max), 1),
            ("compute_rows_max", wide(self.compute_rows_max), 1),
            ("compute_bytes_max", wide(self.compute_bytes_max), 1),
            ("compute_timeout_ms", self.compute_timeout_ms, 1),
        ];
        match least.into_iter().find(|(_, value, least)| value.is_some_and(|value| value < *least))
        {
            Some((name, _, least)) => {
                Err(format!("limits.{name} must be at least {least}; remove it to get the default"))
            }
            None => Ok(()),
        }
    }
}

/// How every proxy works. What is absent has the proxy's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingsSpec {
    /// `shardline_read_consistency` of new sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_consistency: Option<ReadLevel>,
    /// `shardline_read_from` of new sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_from: Option<ReadSource>,
    /// Whether binlogs are read to prove that transactions over several shards are whole.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auditor: Option<bool>,
    /// Whether LOAD DATA LOCAL INFILE may ask clients for files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_infile: Option<bool>,
    /// Load balancers that may say for whom they connect, by the PROXY protocol: addresses and networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol_from: Option<Vec<NetworkSpec>>,
    /// Certificates (PEM) of the authorities that sign those of clients, for accounts with REQUIRE X509.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_authority: Option<String>,
    /// A collector of traces that takes OTLP over HTTP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traces_to: Option<CollectorSpec>,
}

/// `http[s]://HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct CollectorSpec(String);

impl CollectorSpec {
    /// As it was written.
    pub fn url(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for CollectorSpec {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let known = |url: &reqwest::Url| ["http", "https"].contains(&url.scheme());
        match reqwest::Url::parse(&text).ok().filter(known) {
            Some(url) if url.has_host() => Ok(Self(text)),
            Some(_) | None => Err(format!("{text:?} is no collector: write http://HOST:4318")),
        }
    }
}

impl From<CollectorSpec> for String {
    fn from(collector: CollectorSpec) -> Self {
        collector.0
    }
}

/// An address, or a network like `10.1.0.0/16`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct NetworkSpec {
    text: String,
    network: Network,
}

impl NetworkSpec {
    /// What it says.
    pub fn network(&self) -> Network {
        self.network
    }
}

impl TryFrom<String> for NetworkSpec {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.parse() {
            Ok(network) => Ok(Self { text, network }),
            Err(error) => Err(format!("'{text}': {error}")),
        }
    }
}

impl From<NetworkSpec> for String {
    fn from(spec: NetworkSpec) -> Self {
        spec.text
    }
}

/// A level of reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReadLevel {
    /// Each shard's own isolation.
    Local,
    /// Nothing that is not decided.
    Committed,
    /// Nothing in part.
    Atomic,
    /// All of one moment.
    Strict,
}

/// Which servers of a shard reads go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReadSource {
    /// The one that takes writes.
    Primary,
    /// A replica, best one of the proxy's zone.
    Replica,
    /// One of the proxy's zone, best the primary.
    Nearest,
}

/// What the cluster does by itself. What is absent stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PoliciesSpec {
    /// What is done when the primary of a shard is dead.
    pub failover: Option<FailoverSpec>,
}

/// What is done when the primary of a shard is dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FailoverSpec {
    /// A replica takes over.
    Auto,
    /// The journal says what would be done.
    Suggest,
    /// Nothing.
    Off,
}

impl From<FailoverSpec> for FailoverPolicy {
    fn from(spec: FailoverSpec) -> Self {
        match spec {
            FailoverSpec::Auto => FailoverPolicy::Auto,
            FailoverSpec::Suggest => FailoverPolicy::Suggest,
            FailoverSpec::Off => FailoverPolicy::Off,
        }
    }
}

/// What every proxy follows, as the catalog keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedSettings {
    /// Limits.
    pub limits: Limits,
    /// Settings.
    pub settings: SettingsSpec,
}

impl SharedSettings {
    /// What the catalog has. What a newer version has written and this one does not know is left out.
    pub fn of(catalog: &Catalog) -> Self {
        let text = record(catalog).map_or("", |record| &record.text);
        let written: Value = serde_json::from_str(text).unwrap_or_default();
        Self { limits: known(&written["limits"]), settings: known(&written["settings"]) }
    }

    /// The change that writes them, if the catalog does not have them.
    pub fn change(&self, catalog: &Catalog) -> Option<Change> {
        if Self::of(catalog) == *self {
            return None;
        }
        let text = json!({"limits": self.limits, "settings": self.settings}).to_string();
        let from = record(catalog).map(|record| record.version);
        let (kind, name) = (RECORD_KIND.to_owned(), RECORD_NAME.to_owned());
        Some(Change::PutRecord { kind, name, from, text })
    }

    /// Each by its kind and name, with its value as a text.
    pub fn texts(&self) -> BTreeMap<(Kind, String), String> {
        let parts = [(Kind::Limit, json!(self.limits)), (Kind::Setting, json!(self.settings))];
        let mut all = BTreeMap::new();
        for (kind, part) in parts {
            for (name, value) in part.as_object().into_iter().flatten() {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                all.insert((kind, name.clone()), text);
            }
        }
        all
    }

    /// These with others put over them; what the others do not name stays.
    #[must_use]
    pub fn with(&self, others: &Self) -> Self {
        Self {
            limits: known(&over(json!(self.limits), json!(others.limits))),
            settings: known(&over(json!(self.settings), json!(others.settings))),
        }
    }
}

/// One object with the fields of another put over its own.
fn over(mut own: Value, others: Value) -> Value {
    if let (Value::Object(own), Value::Object(others)) = (&mut own, others) {
        own.extend(others);
    }
    own
}

/// What is understood of an object, field by field.
fn known<T: DeserializeOwned + Default>(written: &Value) -> T {
    let fields = written.as_object().into_iter().flatten();
    let understood = |(name, value): &(&String, &Value)| {
        let alone = Map::from_iter([((*name).clone(), (*value).clone())]);
        serde_json::from_value::<T>(Value::Object(alone)).is_ok()
    };
    let fields = fields.filter(understood).map(|(name, value)| (name.clone(), value.clone()));
    serde_json::from_value(Value::Object(fields.collect())).unwrap_or_default()
}

fn record(catalog: &Catalog) -> Option<&Record> {
    catalog.records.get(RECORD_KIND)?.get(RECORD_NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_are_kept_and_what_is_not_known_is_left_out() {
        let mut catalog = Catalog::default();
        let limits = Limits { sessions_max: Some(7), ..Limits::default() };
        let wanted = SharedSettings { limits, ..SharedSettings::default() };
        catalog.apply(&wanted.change(&catalog).expect("a change")).expect("valid");
        assert_eq!((SharedSettings::of(&catalog), wanted.change(&catalog)), (wanted.clone(), None));
        let newer = Change::PutRecord {
            kind: RECORD_KIND.to_owned(),
            name: RECORD_NAME.to_owned(),
            from: record(&catalog).map(|record| record.version),
            text:
                r#"{"limits":{"sessions_max":7,"later":1},"settings":{"read_consistency":"new"}}"#
                    .to_owned(),
        };
        catalog.apply(&newer).expect("valid");
        assert_eq!(SharedSettings::of(&catalog), wanted);
        let more = Limits { packet_bytes_max: Some(9), ..Limits::default() };
        let more = SharedSettings { limits: more, ..SharedSettings::default() };
        let both = wanted.with(&more).limits;
        assert_eq!((both.sessions_max, both.packet_bytes_max), (Some(7), Some(9)));
    }
}
