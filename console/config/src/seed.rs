//! Converts a cluster file to a seed: the initial contents of a new cluster's catalog.

use crate::{
    ClusterFile, ShardsSpec, SharedSettings, UserSpec, clause, file::ShardSpec,
    password_hash::PasswordHash, records::Records, rotation::Rotations,
};
use serde_saphyr::Spanned;
use shardline_model::{
    catalog::{ServerAddress, TableRule},
    privileges::AccountPrivileges,
    roles::LoginPolicy,
    supervision::FailoverPolicy,
};

/// The initial contents of a new cluster's catalog.
#[derive(Clone, Debug, PartialEq)]
pub struct Seed {
    /// The cluster's name.
    pub cluster: String,
    /// Shards in order, with the addresses of primary and replicas.
    pub shards: Vec<SeedShard>,
    /// Sharding rules, matched by table name at CREATE TABLE. `None` keeps the existing rules.
    pub rules: Option<Vec<TableRule>>,
    /// The rotation rules that belong to `rules`.
    pub rotations: Rotations,
    /// Client accounts and their passwords.
    pub users: Vec<SeedUser>,
    /// Limits and settings for every proxy. `None` keeps the existing ones.
    pub shared: Option<SharedSettings>,
    /// The failover policy. `None` keeps the existing one.
    pub failover: Option<FailoverPolicy>,
    /// Policies, statement rules, alarm thresholds and receivers.
    pub records: Records,
}

/// A shard of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedShard {
    /// Shard name.
    pub name: String,
    /// Address of the primary.
    pub primary: ServerAddress,
    /// Addresses of the replicas.
    pub replicas: Vec<ServerAddress>,
    /// If true, the shard is updated if the catalog has it, but never added.
    pub unsown: bool,
    /// Whether the shard is a compute node, which stores no rows.
    pub computes: bool,
}

/// A client account in a seed.
#[derive(Clone, PartialEq, Eq)]
pub struct SeedUser {
    /// User name.
    pub name: String,
    /// The password; the catalog stores only its verifiers. `None` keeps the current password.
    pub password: Option<String>,
    /// The verifiers that replace the current ones if there is no `password`.
    pub password_hash: Option<PasswordHash>,
    /// Privileges. `None` keeps the current ones, or grants all to a new account.
    pub rights: Option<AccountPrivileges>,
    /// Login restrictions (role, lock, TLS requirement). `None` keeps the current ones.
    pub admission: Option<LoginPolicy>,
}

impl std::fmt::Debug for SeedUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SeedUser").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Builds the seed for a file that lists its shards' server addresses.
pub fn from_file(file: &ClusterFile) -> Result<Seed, String> {
    let Some(ShardsSpec::Servers(servers)) = file.shards.as_ref().map(|shards| &shards.value)
    else {
        return Err("shards must list server addresses: {s1: {primary: HOST:PORT}, ...}".into());
    };
    let shard = |(name, spec): (&String, &ShardSpec)| -> Result<SeedShard, String> {
        let replicas = spec.replicas.iter().map(|address| server_address(address, None));
        Ok(SeedShard {
            name: name.clone(),
            primary: server_address(&spec.primary, spec.socket.clone())?,
            replicas: replicas.collect::<Result<_, _>>()?,
            unsown: false,
            computes: spec.compute,
        })
    };
    Ok(Seed {
        cluster: file.name().to_owned(),
        shards: servers.iter().map(shard).collect::<Result<_, _>>()?,
        rules: Some(rules(file)?),
        rotations: Rotations::of_file(file),
        users: users(file),
        shared: Some(shared(file)),
        failover: file.policies.failover.map(Into::into),
        records: Records::of_file(file)?,
    })
}

/// Returns the file's rules, exact names before patterns, so the most specific matches first.
pub fn rules(file: &ClusterFile) -> Result<Vec<TableRule>, String> {
    let mut rules = Vec::new();
    for (database, spec) in &file.databases {
        for (table, spec) in &spec.value.tables {
            let clause = clause::render(&spec.value)?;
            rules.push(TableRule { database: database.clone(), table: table.clone(), clause });
        }
    }
    order(&mut rules);
    Ok(rules)
}

/// Sorts rules by specificity: exact names first, then patterns.
pub fn order(rules: &mut [TableRule]) {
    let wildcards = |name: &str| name.matches('*').count();
    rules.sort_by_cached_key(|rule| {
        let exactness = (wildcards(&rule.database), wildcards(&rule.table));
        let short = usize::MAX - rule.database.len() - rule.table.len();
        (exactness, short, rule.database.clone(), rule.table.clone())
    });
}

/// Returns the limits and settings that a file declares for every proxy.
pub fn shared(file: &ClusterFile) -> SharedSettings {
    SharedSettings { limits: file.limits.clone(), settings: file.settings.clone() }
}

/// Returns the accounts that a file declares.
pub fn users(file: &ClusterFile) -> Vec<SeedUser> {
    let one = |(name, user): (&String, &Spanned<UserSpec>)| {
        let says = user.value.role.is_some()
            || user.value.locked.is_some()
            || user.value.require.is_some()
            || user.value.admission(&LoginPolicy::default(), true) != LoginPolicy::default();
        let admission = says.then(|| user.value.admission(&LoginPolicy::default(), true));
        SeedUser { admission, ..of_user(name, &user.value) }
    };
    file.users.iter().map(one).collect()
}

/// Converts one declared account to a seed account, without its login restrictions.
pub fn of_user(name: &str, spec: &UserSpec) -> SeedUser {
    SeedUser {
        name: name.to_owned(),
        password: spec.password.clone(),
        password_hash: spec.password_hash.clone(),
        rights: spec.rights.clone().map(|rights| rights.0),
        admission: None,
    }
}

/// Returns the databases to create: those named without a pattern and without `create: false`.
pub fn plain_databases(file: &ClusterFile) -> Vec<String> {
    let databases = file.databases.iter();
    let plain = databases
        .filter(|(name, database)| !name.contains('*') && database.value.create != Some(false));
    plain.map(|(name, _)| name.clone()).collect()
}

/// Parses `host:port`; IPv6 addresses are in brackets.
pub fn server_address(text: &str, socket: Option<String>) -> Result<ServerAddress, String> {
    let wrong = || format!("invalid address {text:?}; use host:port");
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let port: u16 = port.parse().map_err(|_| wrong())?;
    if host.is_empty() || port == 0 {
        return Err(wrong());
    }
    Ok(ServerAddress { host: host.to_owned(), port, socket })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_rules_come_before_patterns() {
        let text = "apiVersion: shardline/v1\ndatabases:\n  '*': {tables: {'*': {broadcast: true}}}\n  \
            b: {tables: {'t*': {single: s1}, 'tab*': {single: s2}, tab1: {single: s3}}}\n";
        let file = crate::parse(text, |_| None).expect("good");
        let rules = rules(&file).expect("rules");
        let tables: Vec<&str> = rules.iter().map(|rule| rule.table.as_str()).collect();
        assert_eq!(tables, ["tab1", "tab*", "t*", "*"]);
        assert_eq!(plain_databases(&file), ["b"]);
    }

    #[test]
    fn addresses_of_all_kinds() {
        let address = |text| server_address(text, None).map(|a| (a.host, a.port));
        assert_eq!(address("db1:3306"), Ok(("db1".into(), 3306)));
        assert_eq!(address("[::1]:3306"), Ok(("::1".into(), 3306)));
        assert!(address("db1").is_err());
        assert!(address(":1").is_err());
        assert!(address("db1:0").is_err());
    }
}
