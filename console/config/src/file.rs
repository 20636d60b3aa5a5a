//! The schema of `cluster.yaml`, and the validation that serde cannot do.

use crate::{
    ValidationError, clause,
    environment::References,
    hosts::{self, HostSpec},
    password_hash::PasswordHash,
    records::{AlarmsSpec, Records},
    rotation::RotationSpec,
    settings::{Limits, PoliciesSpec, SettingsSpec},
};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, de};
use serde_saphyr::Spanned;
use shardline_model::{
    account::AccountLimits,
    privileges::AccountPrivileges,
    roles::{LoginPolicy, Requirement},
};
use shardline_policy::StatementRule;
use std::{collections::BTreeMap, path::PathBuf};

/// The supported `apiVersion` of `cluster.yaml`.
pub const API_VERSION: &str = "shardline/v1";
/// Default cluster name.
const NAME: &str = "shardline";
/// Maximum number of shards in a cluster.
const SHARDS_MAX: u32 = 1_024;

/// A `cluster.yaml` file. Anything that it does not mention is left unchanged.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterFile {
    /// Format version of the file; must be `shardline/v1`.
    #[schemars(with = "String", extend("const" = API_VERSION))]
    pub api_version: Spanned<String>,
    /// The cluster's name.
    pub cluster: Option<String>,
    /// A number of local shards, or shards by name with their server addresses.
    #[schemars(with = "Option<ShardsSpec>")]
    pub shards: Option<Spanned<ShardsSpec>>,
    /// Hosts for `shardline cluster deploy`, by name. Shard addresses may use these names.
    #[serde(default)]
    pub hosts: BTreeMap<String, HostSpec>,
    /// Settings for the database servers run by `shardline up` and `shardline cluster deploy`.
    #[serde(default)]
    pub local: LocalSpec,
    /// Databases by name or pattern.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, DatabaseSpec>")]
    pub databases: BTreeMap<String, Spanned<DatabaseSpec>>,
    /// SQL accounts that clients use to connect to the proxies, by name.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, UserSpec>")]
    pub users: BTreeMap<String, Spanned<UserSpec>>,
    /// Resource limits that apply to every proxy.
    #[serde(default)]
    pub limits: Limits,
    /// Settings that apply to every proxy.
    #[serde(default)]
    pub settings: SettingsSpec,
    /// Policies for failover, slow statements, time limits, passwords and the SQL audit.
    #[serde(default)]
    pub policies: PoliciesSpec,
    /// Rules that warn of, limit or block statements, by name.
    #[serde(rename = "statement_rules")]
    pub statement_rules: Option<BTreeMap<String, StatementRule>>,
    /// Alarm thresholds and receivers.
    pub alarms: Option<AlarmsSpec>,
    /// Set by `export`: a sharding rule that only describes an existing table is not added.
    #[serde(default)]
    pub exported: bool,
}

/// The cluster's shards: a number of local shards, or the addresses of their servers.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(untagged)]
pub enum ShardsSpec {
    /// Number of local shards that `shardline up` runs, named `s1`, `s2` and so on.
    Local(#[schemars(range(min = 1, max = 1024))] u32),
    /// Shards by name, on servers that `shardline up` does not run.
    Servers(BTreeMap<String, ShardSpec>),
}

/// The server addresses of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShardSpec {
    /// Address of the primary, as `host:port`.
    pub primary: String,
    /// Addresses of the replicas, each as `host:port`.
    #[serde(default)]
    pub replicas: Vec<String>,
    /// Unix socket of the primary, if it runs on the same host as the proxies.
    pub socket: Option<String>,
    /// Makes this a compute node, which stores no rows and runs cross-shard statements.
    #[serde(default)]
    pub compute: bool,
}

impl<'de> Deserialize<'de> for ShardsSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Shards;
        impl<'de> de::Visitor<'de> for Shards {
            type Value = ShardsSpec;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a number of local shards, or a map from shard name to servers")
            }

            fn visit_u64<E: de::Error>(self, count: u64) -> Result<ShardsSpec, E> {
                u32::try_from(count)
                    .ok()
                    .filter(|count| (1..=SHARDS_MAX).contains(count))
                    .map(ShardsSpec::Local)
                    .ok_or_else(|| E::custom(format!("shards must be 1 to {SHARDS_MAX}")))
            }

            fn visit_i64<E: de::Error>(self, count: i64) -> Result<ShardsSpec, E> {
                self.visit_u64(u64::try_from(count).unwrap_or(0))
            }

            fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<ShardsSpec, A::Error> {
                BTreeMap::deserialize(de::value::MapAccessDeserializer::new(map))
                    .map(ShardsSpec::Servers)
            }
        }
        deserializer.deserialize_any(Shards)
    }
}

/// Settings for the database servers run by `shardline up` and `shardline cluster deploy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LocalSpec {
    /// InnoDB buffer pool size of each server, in MiB.
    pub buffer_pool_mib: Option<u32>,
    /// Maximum number of connections to each server (`max_connections`).
    pub connections_max: Option<u32>,
    /// Number of replicas per shard in a new cluster.
    pub replicas: Option<u32>,
    /// Number of replicas by shard name. `apply` adds those that are missing.
    #[serde(default)]
    pub replicas_of: BTreeMap<String, u8>,
    /// Number of compute nodes in a new cluster.
    pub compute: Option<u32>,
    /// Additional server options, such as `--tmp-table-size=64M`.
    #[serde(default)]
    pub options: Vec<String>,
}

/// A database and its tables.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DatabaseSpec {
    /// If `false`, the database is not created; its rules apply once it is created.
    pub create: Option<bool>,
    /// Sharding rules by table name, or by a pattern containing `*`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, TableSpec>")]
    pub tables: BTreeMap<String, Spanned<TableSpec>>,
}

/// Sharding rule for the matching tables. Set exactly one of `shard_by`, `broadcast` or `single`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TableSpec {
    /// Sharding function and key: `hash(column, ...)`, `range(column, ...)` or `list(column, ...)`.
    pub shard_by: Option<String>,
    /// Table whose placement this table shares. Requires `shard_by`.
    pub colocate: Option<String>,
    /// Key ranges of a range-sharded table, in ascending order.
    #[serde(default)]
    pub ranges: Vec<RangeSpec>,
    /// Adds ranges ahead of time, and archives or drops old ones.
    pub rotation: Option<RotationSpec>,
    /// Value lists of a list-sharded table.
    #[serde(default)]
    pub lists: Vec<ListSpec>,
    /// Shard for the values that are not in any list.
    pub default: Option<String>,
    /// Keeps a full copy of the table on every shard.
    #[serde(default)]
    pub broadcast: bool,
    /// Keeps the whole table on the shard with this name.
    pub single: Option<String>,
}

/// One key range of a range-sharded table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RangeSpec {
    /// Exclusive upper bound, with one value per key column. Omit it for MAXVALUE.
    pub less_than: Option<KeyValue>,
    /// Name of the shard that stores this range.
    pub on: String,
}

/// One value list of a list-sharded table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListSpec {
    /// The shard key values in this list.
    #[serde(rename = "in")]
    pub values: Vec<KeyValue>,
    /// Name of the shard that stores these values.
    pub on: String,
}

/// A shard key value: a scalar, or a list with one value per key column.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(untagged)]
#[schemars(rename = "Values")]
pub enum KeyValue {
    /// An integer.
    Integer(i128),
    /// A string, date or decimal.
    Text(String),
    /// One value per column of a composite key.
    Many(Vec<KeyValue>),
}

impl<'de> Deserialize<'de> for KeyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrMany;
        impl<'de> de::Visitor<'de> for OneOrMany {
            type Value = KeyValue;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an integer, a string (quote decimals and dates), or a list of these")
            }

            fn visit_i64<E: de::Error>(self, number: i64) -> Result<KeyValue, E> {
                Ok(KeyValue::Integer(number.into()))
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<KeyValue, E> {
                Ok(KeyValue::Integer(number.into()))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<KeyValue, E> {
                Ok(KeyValue::Text(text.to_owned()))
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, seq: A) -> Result<KeyValue, A::Error> {
                Vec::deserialize(de::value::SeqAccessDeserializer::new(seq)).map(KeyValue::Many)
            }
        }
        deserializer.deserialize_any(OneOrMany)
    }
}

/// An SQL account for clients of the proxies. Set `password` or `password_file`; with neither, an
/// existing account keeps its password.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserSpec {
    /// The password, preferably as `${NAME}`. An empty string means no password.
    pub password: Option<String>,
    /// Path of a file that contains the password.
    pub password_file: Option<PathBuf>,
    /// The password's verifiers, as `shardline export --secrets` writes them.
    pub password_hash: Option<PasswordHash>,
    /// Privileges in GRANT syntax, such as `SELECT, INSERT ON shop.*`, or role names. If omitted,
    /// an existing account keeps its privileges and a new account gets all privileges.
    pub rights: Option<RightsSpec>,
    /// Whether this is a role, which cannot log in.
    pub role: Option<bool>,
    /// Whether the account is locked against logins.
    pub locked: Option<bool>,
    /// TLS requirement in REQUIRE syntax: `SSL`, `X509` or `SUBJECT '/CN=name'`.
    pub require: Option<RequirementSpec>,
    /// Maximum number of sessions on one proxy; 0 for no limit.
    pub connections_max: Option<u32>,
    /// Maximum duration of a statement, in milliseconds; 0 for no limit.
    pub statement_ms_max: Option<u64>,
    /// Maximum number of rows that a query returns; 0 for no limit.
    pub rows_max: Option<u64>,
    /// Days after which the password expires; 0 for never.
    pub password_lifetime_days: Option<u16>,
}

impl UserSpec {
    /// Returns the login restrictions. Unset fields take the default if `usual`, else `known`.
    pub fn admission(&self, known: &LoginPolicy, usual: bool) -> LoginPolicy {
        let known = if usual { &LoginPolicy::default() } else { known };
        LoginPolicy {
            is_role: self.role.unwrap_or(known.is_role),
            is_locked: self.locked.unwrap_or(known.is_locked),
            limits: AccountLimits {
                connections_max: self.connections_max.unwrap_or(known.limits.connections_max),
                statement_ms_max: self.statement_ms_max.unwrap_or(known.limits.statement_ms_max),
                rows_max: self.rows_max.unwrap_or(known.limits.rows_max),
            },
            password_lifetime_days: self.password_lifetime_days.or(known.password_lifetime_days),
            requires: self
                .require
                .as_ref()
                .map_or_else(|| known.requires.clone(), |one| one.0.clone()),
        }
    }
}

/// An account's TLS requirement, in REQUIRE syntax.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(with = "String")]
pub struct RequirementSpec(pub Requirement);

impl TryFrom<String> for RequirementSpec {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let requirement = shardline_router::privileges::requirement(&text);
        requirement.map(Self).map_err(|refusal| format!("{}; {}", refusal.reason, refusal.hint))
    }
}

/// An account's privileges, one grant or role per entry.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(try_from = "Vec<String>")]
#[schemars(with = "Vec<String>")]
pub struct RightsSpec(pub AccountPrivileges);

impl TryFrom<Vec<String>> for RightsSpec {
    type Error = String;

    fn try_from(lines: Vec<String>) -> Result<Self, String> {
        let rights = shardline_router::privileges::parse_grant_lines(&lines);
        rights.map(Self).map_err(|refusal| format!("{}; {}", refusal.reason, refusal.hint))
    }
}

impl std::fmt::Debug for UserSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserSpec").finish_non_exhaustive()
    }
}

impl ClusterFile {
    /// Returns the cluster's name, or the default if the file sets none.
    pub fn name(&self) -> &str {
        self.cluster.as_deref().unwrap_or(NAME)
    }

    /// Expands environment variables, reads password files and resolves host names.
    pub(super) fn resolve(&mut self, references: &References<'_>) -> Result<(), ValidationError> {
        for (name, user) in &mut self.users {
            let place = ValidationError::at(user, String::new()).place;
            let fault = |message| ValidationError { place, message };
            let spec = &mut user.value;
            spec.password = match (spec.password.take(), &spec.password_file) {
                (Some(_), Some(_)) => {
                    return Err(fault(format!(
                        "user {name} has both password and password_file; keep one"
                    )));
                }
                (Some(text), None) => Some(references.password(&text).map_err(fault)?),
                (None, Some(path)) => Some(references.secret(path).map_err(fault)?),
                (None, None) => None,
            };
        }
        for receiver in self.alarms.iter_mut().flat_map(|alarms| alarms.receivers.values_mut()) {
            let url = references.expand(&receiver.url);
            receiver.url = url.map_err(|message| ValidationError { place: (1, 1), message })?;
        }
        if let Some(shards) = &mut self.shards {
            let place = ValidationError::at(shards, String::new()).place;
            let fault = |message| ValidationError { place, message };
            if let ShardsSpec::Servers(servers) = &mut shards.value {
                for shard in servers.values_mut() {
                    for address in shard.replicas.iter_mut().chain([&mut shard.primary]) {
                        *address = references.expand(address).map_err(fault)?;
                        if let Some(known) = hosts::resolve_host_name(&self.hosts, address) {
                            *address = known;
                        }
                    }
                    if let Some(socket) = &mut shard.socket {
                        *socket = references.expand(socket).map_err(fault)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Validates the constraints that deserialization does not enforce.
    pub(super) fn check(&self) -> Result<(), ValidationError> {
        Records::of_file(self).map_err(|message| ValidationError { place: (1, 1), message })?;
        if let Some(shards) = &self.shards
            && let ShardsSpec::Servers(servers) = &shards.value
        {
            if servers.is_empty() {
                return Err(ValidationError::at(shards, "a cluster needs at least one shard"));
            }
            for (name, shard) in servers {
                for address in shard.replicas.iter().chain([&shard.primary]) {
                    crate::seed::server_address(address, None).map_err(|message| {
                        ValidationError::at(shards, format!("shard {name}: {message}"))
                    })?;
                }
            }
        }
        for database in self.databases.values() {
            for (name, table) in &database.value.tables {
                let entry = &table.value;
                let checked = clause::render(entry).and_then(|clause| {
                    entry.rotation.iter().try_for_each(|rule| rule.check(entry, &clause))
                });
                checked.map_err(|message| {
                    ValidationError::at(table, format!("table {name}: {message}"))
                })?;
            }
        }
        Ok(())
    }

    /// Returns the number of local shards, or `None` if the file has no `shards` key.
    pub fn local_shards(&self) -> Result<Option<u32>, ValidationError> {
        match &self.shards {
            None => Ok(None),
            Some(shards) => match &shards.value {
                ShardsSpec::Local(count) => Ok(Some(*count)),
                ShardsSpec::Servers(_) => Err(ValidationError::at(
                    shards,
                    "shards lists server addresses, but `shardline up` starts its own servers: \
                     write `shards: 3`, or use the file with `shardline meta --bootstrap`",
                )),
            },
        }
    }
}
