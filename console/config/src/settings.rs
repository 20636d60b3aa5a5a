//! The `limits`, `settings` and `policies` sections of `cluster.yaml`. Limits and settings are
//! stored as one catalog record, which every proxy follows.

use crate::step::StepKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use shardline_admin::records::{DEFAULTS, SETTINGS};
use shardline_model::{
    catalog::Catalog, change::Change, record::Record, supervision::FailoverPolicy,
};
use shardline_policy::{
    ConsoleLoginPolicy, PasswordPolicy, SlowSqlPolicy, SqlAuditPolicy, StatementTimePolicy,
};
use shardline_wire::proxy_protocol::Network;
use std::collections::BTreeMap;

/// Name of the catalog record that stores limits and settings.
pub const RECORD_NAME: &str = "settings";

/// Resource limits that apply to every proxy. An omitted limit uses the proxy's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of client sessions per proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions_max: Option<usize>,
    /// Maximum number of connections from one proxy to each shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard_connections_max: Option<usize>,
    /// Maximum number of statements waiting for a connection to a shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard_waiters_max: Option<usize>,
    /// Maximum number of statements per proxy waiting for a cutover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_statements_max: Option<usize>,
    /// Maximum time a statement waits for a shard connection, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkout_timeout_ms: Option<u64>,
    /// Maximum time a statement waits while a shard with replicas has no reachable primary, in
    /// milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable_wait_ms: Option<u64>,
    /// Maximum size of a packet from a client, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packet_bytes_max: Option<usize>,
    /// Maximum proxy memory for one statement's groups and distinct values, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge_bytes_max: Option<usize>,
    /// Maximum number of rows that one statement may materialize on a compute node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute_rows_max: Option<usize>,
    /// Maximum number of bytes that one statement may materialize on a compute node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute_bytes_max: Option<usize>,
    /// Maximum time to materialize one statement's rows on a compute node, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute_timeout_ms: Option<u64>,
}

impl Limits {
    /// Rejects a limit so low that no statement could run.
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

/// Settings that apply to every proxy. An omitted setting uses the proxy's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingsSpec {
    /// Default `shardline_read_consistency` for new sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_consistency: Option<ReadLevel>,
    /// Default `shardline_read_from` for new sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_from: Option<ReadSource>,
    /// Whether to read the binlogs to verify that distributed transactions are atomic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auditor: Option<bool>,
    /// Whether LOAD DATA LOCAL INFILE may request files from clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_infile: Option<bool>,
    /// Addresses and networks of load balancers trusted to send a PROXY protocol header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol_from: Option<Vec<NetworkSpec>>,
    /// CA certificates (PEM) that sign client certificates, for accounts with REQUIRE X509.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_authority: Option<String>,
    /// URL of an OpenTelemetry collector that accepts traces as OTLP over HTTP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traces_to: Option<CollectorSpec>,
}

/// URL of a trace collector: `http[s]://HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct CollectorSpec(String);

impl CollectorSpec {
    /// Returns the URL as written in the file.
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
            Some(_) | None => Err(format!("invalid collector URL {text:?}; use http://HOST:4318")),
        }
    }
}

impl From<CollectorSpec> for String {
    fn from(collector: CollectorSpec) -> Self {
        collector.0
    }
}

/// An IP address, or a network such as `10.1.0.0/16`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct NetworkSpec {
    text: String,
    network: Network,
}

impl NetworkSpec {
    /// Returns the parsed network.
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

/// Read consistency level: what reads see of distributed transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReadLevel {
    /// Reads see what each shard's own isolation level allows.
    Local,
    /// Reads never see rows of an in-doubt or compensated transaction.
    Committed,
    /// Reads see each distributed transaction on all of its shards or on none.
    Atomic,
    /// Reads see one consistent snapshot of all shards.
    Strict,
}

/// Which server of a shard serves reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReadSource {
    /// The primary.
    Primary,
    /// A replica, preferably in the proxy's zone.
    Replica,
    /// A server in the proxy's zone, preferably the primary.
    Nearest,
}

/// Policies, which apply without a restart. An omitted policy is left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PoliciesSpec {
    /// What to do when a shard's primary fails.
    pub failover: Option<FailoverSpec>,
    /// Which statements are listed as slow, and how many are kept.
    pub slow_sql: Option<SlowSqlPolicy>,
    /// Time limits for the sessions that set none of their own.
    pub statement_time: Option<StatementTimePolicy>,
    /// Requirements for the passwords of SQL accounts.
    pub passwords: Option<PasswordPolicy>,
    /// The SQL audit.
    pub sql_audit: Option<SqlAuditPolicy>,
    /// Login to the console by LDAP and OpenID Connect.
    pub console_login: Option<ConsoleLoginPolicy>,
}

/// What to do when a shard's primary fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FailoverSpec {
    /// Promote a replica automatically.
    Auto,
    /// Only record the suggested failover in the journal.
    Suggest,
    /// Do nothing.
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

/// The limits and settings shared by all proxies, as stored in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedSettings {
    /// The `limits` section.
    pub limits: Limits,
    /// The `settings` section.
    pub settings: SettingsSpec,
}

impl SharedSettings {
    /// Reads them from the catalog, ignoring fields and values that only a newer version knows.
    pub fn of(catalog: &Catalog) -> Self {
        let text = record(catalog).map_or("", |record| &record.text);
        let written: Value = serde_json::from_str(text).unwrap_or_default();
        Self { limits: known(&written["limits"]), settings: known(&written["settings"]) }
    }

    /// Returns the change that stores these values, or `None` if the catalog already has them.
    pub fn change(&self, catalog: &Catalog) -> Option<Change> {
        if Self::of(catalog) == *self {
            return None;
        }
        let text = json!({"limits": self.limits, "settings": self.settings}).to_string();
        let from = record(catalog).map(|record| record.version);
        let (kind, name) = (SETTINGS.to_owned(), RECORD_NAME.to_owned());
        Some(Change::PutRecord { kind, name, from, text })
    }

    /// Returns the change that gives a new cluster its defaults. Existing clusters keep theirs.
    pub fn defaults_of_new_cluster() -> Change {
        let text = json!({"settings": {"read_consistency": ReadLevel::Atomic}}).to_string();
        let (kind, name) = (DEFAULTS.to_owned(), RECORD_NAME.to_owned());
        Change::PutRecord { kind, name, from: None, text }
    }

    /// The read level of a cluster that sets none; `None` if it was created with `local`.
    pub fn default_read_level(catalog: &Catalog) -> Option<ReadLevel> {
        let text = &catalog.records.get(DEFAULTS)?.get(RECORD_NAME)?.text;
        let written: Value = serde_json::from_str(text).ok()?;
        known::<SettingsSpec>(&written["settings"]).read_consistency
    }

    /// Returns each value as a string, keyed by kind and name.
    pub fn texts(&self) -> BTreeMap<(StepKind, String), String> {
        let parts =
            [(StepKind::Limit, json!(self.limits)), (StepKind::Setting, json!(self.settings))];
        let mut all = BTreeMap::new();
        for (kind, part) in parts {
            for (name, value) in part.as_object().into_iter().flatten() {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                all.insert((kind, name.clone()), text);
            }
        }
        all
    }

    /// Returns a copy in which every value set in `others` overrides this one's.
    #[must_use]
    pub fn with(&self, others: &Self) -> Self {
        Self {
            limits: known(&over(json!(self.limits), json!(others.limits))),
            settings: known(&over(json!(self.settings), json!(others.settings))),
        }
    }
}

fn over(mut own: Value, others: Value) -> Value {
    if let (Value::Object(own), Value::Object(others)) = (&mut own, others) {
        own.extend(others);
    }
    own
}

/// Deserializes an object, dropping each field that does not parse.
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
    catalog.records.get(SETTINGS)?.get(RECORD_NAME)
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
            kind: SETTINGS.to_owned(),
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
