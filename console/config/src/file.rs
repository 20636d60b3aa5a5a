//! The file's shape, as serde reads it, and the checks that serde cannot make.

use crate::{
    Fault, clause,
    environment::References,
    hosts::{self, HostSpec},
    settings::{Limits, PoliciesSpec, SettingsSpec},
};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, de};
use serde_saphyr::Spanned;
use shardline_model::{
    rights::Rights,
    roles::{Admission, Requirement},
};
use std::{collections::BTreeMap, path::PathBuf};

/// The version of the format.
pub const API_VERSION: &str = "shardline/v1";
/// The name of a cluster that nobody has named.
const NAME: &str = "shardline";
/// Most shards of a cluster.
const SHARDS_MAX: u32 = 1_024;

/// A whole cluster file. What it does not name is left as it is.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterFile {
    /// Must be [`API_VERSION`].
    #[schemars(with = "String", extend("const" = API_VERSION))]
    pub api_version: Spanned<String>,
    /// The cluster's name.
    pub cluster: Option<String>,
    /// The shards.
    #[schemars(with = "Option<ShardsSpec>")]
    pub shards: Option<Spanned<ShardsSpec>>,
    /// Machines for `shardline cluster deploy`, by name. Addresses of shards may begin with such a name.
    #[serde(default)]
    pub hosts: BTreeMap<String, HostSpec>,
    /// How `shardline up` and `shardline cluster deploy` run their servers.
    #[serde(default)]
    pub local: LocalSpec,
    /// Databases by name or pattern.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, DatabaseSpec>")]
    pub databases: BTreeMap<String, Spanned<DatabaseSpec>>,
    /// Accounts of the proxies' clients, by name.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, UserSpec>")]
    pub users: BTreeMap<String, Spanned<UserSpec>>,
    /// Limits of every proxy.
    #[serde(default)]
    pub limits: Limits,
    /// How every proxy works.
    #[serde(default)]
    pub settings: SettingsSpec,
    /// What the cluster does by itself.
    #[serde(default)]
    pub policies: PoliciesSpec,
}

/// The shards: how many local ones to run, or where the servers of others are.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(untagged)]
pub enum ShardsSpec {
    /// This many local shards, named `s1`, `s2` ..., on servers of `shardline up`.
    Local(#[schemars(range(min = 1, max = 1024))] u32),
    /// Shards on servers that someone else runs, by name.
    Servers(BTreeMap<String, ShardSpec>),
}

/// Where one shard's servers are.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShardSpec {
    /// `host:port` of the server that takes writes.
    pub primary: String,
    /// `host:port` of servers that replicate it.
    #[serde(default)]
    pub replicas: Vec<String>,
    /// Unix socket of the primary, when it runs on the proxies' machine.
    pub socket: Option<String>,
    /// It gets no rows: statements over several shards bring theirs to its server.
    #[serde(default)]
    pub compute: bool,
}

impl<'de> Deserialize<'de> for ShardsSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Shards;
        impl<'de> de::Visitor<'de> for Shards {
            type Value = ShardsSpec;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a number of local shards, or shards by name with their servers")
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

/// How `shardline up` and `shardline cluster deploy` run their servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LocalSpec {
    /// InnoDB's cache of each server, in MiB.
    pub buffer_pool_mib: Option<u32>,
    /// Connections that each server takes.
    pub connections_max: Option<u32>,
    /// Replicas that each shard of a new cluster gets.
    pub replicas: Option<u32>,
    /// Servers of a new cluster that have no rows and compute for them.
    pub compute: Option<u32>,
    /// More server options, such as `--tmp-table-size=64M`.
    #[serde(default)]
    pub options: Vec<String>,
}

/// A database and its tables.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DatabaseSpec {
    /// `false`: the database is not made. Its rules hold when somebody makes it.
    pub create: Option<bool>,
    /// Tables by name or by a pattern with `*`.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, TableSpec>")]
    pub tables: BTreeMap<String, Spanned<TableSpec>>,
}

/// How the tables of a name or pattern are placed: exactly one of the three.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TableSpec {
    /// `hash(column, ...)`, `range(column, ...)` or `list(column, ...)`.
    pub shard_by: Option<String>,
    /// The table whose placement this one follows; for `shard_by`.
    pub colocate: Option<String>,
    /// Intervals of a range table, ascending.
    #[serde(default)]
    pub ranges: Vec<RangeSpec>,
    /// Value sets of a list table.
    #[serde(default)]
    pub lists: Vec<ListSpec>,
    /// The shard of every value that no list names.
    pub default: Option<String>,
    /// A whole copy on every shard.
    #[serde(default)]
    pub broadcast: bool,
    /// Whole, on the shard of this name.
    pub single: Option<String>,
}

/// One interval of a range table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RangeSpec {
    /// Exclusive upper bound, one value for each key column; absent is MAXVALUE.
    pub less_than: Option<Values>,
    /// The shard's name.
    pub on: String,
}

/// One value set of a list table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListSpec {
    /// The values.
    #[serde(rename = "in")]
    pub values: Vec<Values>,
    /// The shard's name.
    pub on: String,
}

/// One value, or one for each key column.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(untagged)]
pub enum Values {
    /// An integer.
    Integer(i128),
    /// A text, a date, a decimal.
    Text(String),
    /// Several key columns.
    Many(Vec<Values>),
}

impl<'de> Deserialize<'de> for Values {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrMany;
        impl<'de> de::Visitor<'de> for OneOrMany {
            type Value = Values;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an integer, a text (decimals and dates in quotes), or a list of them")
            }

            fn visit_i64<E: de::Error>(self, number: i64) -> Result<Values, E> {
                Ok(Values::Integer(number.into()))
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Values, E> {
                Ok(Values::Integer(number.into()))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Values, E> {
                Ok(Values::Text(text.to_owned()))
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, seq: A) -> Result<Values, A::Error> {
                Vec::deserialize(de::value::SeqAccessDeserializer::new(seq)).map(Values::Many)
            }
        }
        deserializer.deserialize_any(OneOrMany)
    }
}

/// An account of the proxies' clients: its password here or in a file. Without either, the account keeps the
/// one that it has.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserSpec {
    /// The password, best as `${NAME}`. Empty means that none is asked for.
    pub password: Option<String>,
    /// A file that holds the password.
    pub password_file: Option<PathBuf>,
    /// What it may do, as GRANT says it: `SELECT, INSERT ON shop.*`, or the name of a role. Without it the account keeps
    /// its rights, and a new one may do everything.
    pub rights: Option<RightsSpec>,
    /// Whether it is a role, which nobody logs in as.
    pub role: Option<bool>,
    /// Whether nobody may log in as it for now.
    pub locked: Option<bool>,
    /// What connections must be like, as REQUIRE says it: `SSL`, `X509` or `SUBJECT '/CN=name'`.
    pub require: Option<RequirementSpec>,
}

impl UserSpec {
    /// Who gets in as the account, which is known so. Of what the spec does not say nothing is `usual`, or what it was.
    pub fn admission(&self, known: &Admission, usual: bool) -> Admission {
        let known = if usual { &Admission::default() } else { known };
        Admission {
            is_role: self.role.unwrap_or(known.is_role),
            is_locked: self.locked.unwrap_or(known.is_locked),
            requires: self
                .require
                .as_ref()
                .map_or_else(|| known.requires.clone(), |one| one.0.clone()),
        }
    }
}

/// What connections of an account must be like.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(with = "String")]
pub struct RequirementSpec(pub Requirement);

impl TryFrom<String> for RequirementSpec {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let requirement = shardline_router::rights::requirement(&text);
        requirement.map(Self).map_err(|refusal| format!("{}; {}", refusal.reason, refusal.hint))
    }
}

/// Rights, line by line.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(try_from = "Vec<String>")]
#[schemars(with = "Vec<String>")]
pub struct RightsSpec(pub Rights);

impl TryFrom<Vec<String>> for RightsSpec {
    type Error = String;

    fn try_from(lines: Vec<String>) -> Result<Self, String> {
        let rights = shardline_router::rights::of_lines(&lines);
        rights.map(Self).map_err(|refusal| format!("{}; {}", refusal.reason, refusal.hint))
    }
}

impl std::fmt::Debug for UserSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserSpec").finish_non_exhaustive()
    }
}

impl ClusterFile {
    /// The cluster's name, also when the file has none.
    pub fn name(&self) -> &str {
        self.cluster.as_deref().unwrap_or(NAME)
    }

    /// Puts environment variables and password files in their places.
    pub(super) fn resolve(&mut self, references: &References<'_>) -> Result<(), Fault> {
        for (name, user) in &mut self.users {
            let place = Fault::at(user, String::new()).place;
            let fault = |message| Fault { place, message };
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
        if let Some(shards) = &mut self.shards {
            let place = Fault::at(shards, String::new()).place;
            let fault = |message| Fault { place, message };
            if let ShardsSpec::Servers(servers) = &mut shards.value {
                for shard in servers.values_mut() {
                    for address in shard.replicas.iter_mut().chain([&mut shard.primary]) {
                        *address = references.expand(address).map_err(fault)?;
                        if let Some(known) = hosts::named(&self.hosts, address) {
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

    /// Checks what the shape alone does not say.
    pub(super) fn check(&self) -> Result<(), Fault> {
        if let Some(shards) = &self.shards
            && let ShardsSpec::Servers(servers) = &shards.value
        {
            if servers.is_empty() {
                return Err(Fault::at(shards, "a cluster needs at least one shard"));
            }
            for (name, shard) in servers {
                for address in shard.replicas.iter().chain([&shard.primary]) {
                    crate::seed::server_address(address, None)
                        .map_err(|message| Fault::at(shards, format!("shard {name}: {message}")))?;
                }
            }
        }
        for database in self.databases.values() {
            for (name, table) in &database.value.tables {
                clause::render(&table.value)
                    .map_err(|message| Fault::at(table, format!("table {name}: {message}")))?;
            }
        }
        Ok(())
    }

    /// How many local shards the file asks for; None when it leaves that open.
    pub fn local_shards(&self) -> Result<Option<u32>, Fault> {
        match &self.shards {
            None => Ok(None),
            Some(shards) => match &shards.value {
                ShardsSpec::Local(count) => Ok(Some(*count)),
                ShardsSpec::Servers(_) => Err(Fault::at(
                    shards,
                    "shards has servers of its own; `shardline up` starts local ones: write \
                     `shards: 3`, or use the file with `shardline meta --bootstrap`",
                )),
            },
        }
    }
}
