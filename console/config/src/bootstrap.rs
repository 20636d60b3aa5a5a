//! Bootstraps the catalog from a seed: adds what is missing, updates what differs and removes
//! nothing. Idempotent.

use crate::{
    Seed,
    planner::confirmations::Confirmations,
    seed::{SeedShard, SeedUser},
    settings::SharedSettings,
};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::chain;
use shardline_meta_client::MetaClient;
use shardline_model::{
    account::PasswordAge,
    catalog::{ServerAddress, Shard, ShardStatus, User},
    change::Change,
    id::ShardId,
    privileges::AccountPrivileges,
};
use shardline_mysql::password::{has_password, with_password};
use std::{sync::Arc, time::Duration};

/// How long the changes of another node get to arrive.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Proposes the changes that bring the catalog in line with `seed`. Other nodes may do the same
/// at the same time.
pub async fn apply_seed(meta: &MetaClient, seed: &Seed) -> Result<(), Failure> {
    let mut wanted = changes(&meta.catalog(), seed)?;
    loop {
        let count = wanted.len();
        let Err(failure) = propose(meta, wanted).await else { return Ok(()) };
        tokio::time::sleep(RETRY_PAUSE).await;
        wanted = changes(&meta.catalog(), seed)?;
        if wanted.len() >= count {
            return Err(failure);
        }
    }
}

/// Proposes changes one at a time, in order.
pub async fn propose(meta: &MetaClient, changes: Vec<Change>) -> Result<(), Failure> {
    for change in changes {
        meta.propose(change).await.map_err(|error| {
            Failure::new(
                ExitReason::Failed,
                format!("cannot bootstrap the catalog: {}", chain(&error)),
            )
        })?;
    }
    Ok(())
}

/// Returns the changes that bring `catalog` in line with `seed`.
pub fn changes(
    catalog: &shardline_model::catalog::Catalog,
    seed: &Seed,
) -> Result<Vec<Change>, Failure> {
    let mut changes = Vec::new();
    if catalog.last_ids.shard == 0 && SharedSettings::default_read_level(catalog).is_none() {
        changes.push(SharedSettings::defaults_of_new_cluster());
    }
    // Before the accounts, so that no session starts without the settings.
    changes.extend(seed.shared.as_ref().and_then(|shared| shared.change(catalog)));
    // Keep an existing name: the cluster may have been renamed.
    if catalog.cluster.is_empty() {
        changes.push(Change::SetCluster { name: seed.cluster.clone() });
    }
    let mut last = catalog.last_ids.shard;
    for wanted in &seed.shards {
        let (name, primary) = (wanted.name.clone(), wanted.primary.clone());
        let replicas = wanted.replicas.clone();
        match catalog.shard_named(&wanted.name) {
            None if wanted.unsown => {}
            None => {
                changes.push(Change::AddShard { name, primary, replicas });
                last += 1;
                let apart = wanted.computes.then_some(ShardStatus::Computing);
                let id = ShardId(last);
                changes.extend(apart.map(|apart| Change::SetApart { id, apart: Some(apart) }));
            }
            Some(shard) => {
                let (primary, replicas) = current_addresses(shard, wanted);
                if shard.primary != primary || shard.replicas != replicas {
                    changes.push(Change::UpdateShard { id: shard.id, name, primary, replicas });
                }
            }
        }
    }
    if let Some(rules) = &seed.rules {
        let set = (catalog.rules != *rules).then(|| Change::SetRules(rules.clone()));
        let changed = Vec::from_iter(set.into_iter().chain(seed.rotations.change(catalog)));
        if !changed.is_empty() {
            changes.extend(Confirmations::freeze(catalog, &seed.rotations));
        }
        changes.extend(changed);
    }
    for wanted in &seed.users {
        let known = catalog.users.get(&wanted.name).map(Arc::as_ref);
        let user = user(known, wanted)?;
        if known != Some(&user) {
            changes.push(Change::PutUser(user));
        }
    }
    let records =
        seed.records.differences(catalog).map_err(|why| Failure::new(ExitReason::Usage, why))?;
    changes.extend(records.into_iter().filter_map(|(_, change)| change));
    if let Some(policy) = seed.failover
        && catalog.supervision.policy != policy
    {
        changes.push(Change::SetFailoverPolicy(policy));
    }
    Ok(changes)
}

/// Returns a shard's current primary and replica addresses. Local servers are matched by socket and
/// keep their catalog roles; a shard without replicas takes the seed's addresses.
fn current_addresses(shard: &Shard, wanted: &SeedShard) -> (ServerAddress, Vec<ServerAddress>) {
    if shard.replicas.is_empty() {
        return (wanted.primary.clone(), wanted.replicas.clone());
    }
    let now = || std::iter::once(&wanted.primary).chain(&wanted.replicas);
    let of = |known: &ServerAddress| {
        let same = |one: &&ServerAddress| one.socket.is_some() && one.socket == known.socket;
        now().find(same).unwrap_or(known).clone()
    };
    (of(&shard.primary), shard.replicas.iter().map(of).collect())
}

/// Returns the desired account, starting from the existing account `known`, if any.
pub fn user(known: Option<&User>, wanted: &SeedUser) -> Result<User, Failure> {
    let new =
        || User { name: wanted.name.clone(), rights: AccountPrivileges::all(), ..User::default() };
    let hashed =
        wanted.password_hash.as_ref().map(|hash| hash.set_in(known.cloned().unwrap_or_else(new)));
    let user = match (hashed.as_ref().or(known), &wanted.password) {
        (Some(user), None) => user.clone(),
        (Some(user), Some(password)) if has_password(user, password) => user.clone(),
        (None, None) if wanted.admission.as_ref().is_some_and(|one| one.is_role) => {
            User { name: wanted.name.clone(), ..User::default() }
        }
        (None, None) => {
            let message = format!("new user {} has no password", wanted.name);
            return Err(Failure::new(ExitReason::Usage, message)
                .hint("write password: ${NAME}, or password: \"\" for none"));
        }
        (known, Some(password)) => {
            let mut user = known.cloned().unwrap_or_else(new);
            if user.password_age != PasswordAge::default() {
                user.password_age =
                    PasswordAge { changed_unix_s: shardline_base::unix_s(), is_expired: false };
            }
            with_password(user, password)
                .map_err(|error| Failure::new(ExitReason::Failed, chain(&error)))?
        }
    };
    let rights = wanted.rights.clone().unwrap_or_else(|| user.rights.clone());
    let admission = wanted.admission.clone().unwrap_or_else(|| user.admission.clone());
    Ok(User { rights, admission, ..user })
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::catalog::Catalog;

    fn seed(port: u16) -> Seed {
        let primary = ServerAddress { host: "127.0.0.1".into(), port, socket: None };
        Seed {
            cluster: "bank".into(),
            shards: vec![SeedShard {
                name: "s1".into(),
                primary,
                replicas: Vec::new(),
                unsown: false,
                computes: false,
            }],
            rules: None,
            rotations: Default::default(),
            users: vec![
                SeedUser {
                    name: "root".into(),
                    password: Some(String::new()),
                    rights: None,
                    admission: None,
                    password_hash: None,
                },
                SeedUser {
                    name: "app".into(),
                    password: Some("secret".into()),
                    rights: None,
                    admission: None,
                    password_hash: None,
                },
            ],
            shared: None,
            failover: None,
            records: Default::default(),
        }
    }

    #[test]
    fn a_second_sowing_changes_nothing_and_a_moved_server_is_corrected() {
        let mut catalog = Catalog::default();
        let first = changes(&catalog, &seed(4311)).expect("changes");
        assert_eq!(first.len(), 5);
        for change in first {
            catalog.apply(&change).expect("valid");
        }
        assert_eq!(changes(&catalog, &seed(4311)).expect("changes"), []);
        let moved = changes(&catalog, &seed(4399)).expect("changes");
        assert!(matches!(moved.as_slice(), [Change::UpdateShard { .. }]), "{moved:?}");
    }

    #[test]
    fn a_user_without_a_password_keeps_the_one_that_is_there() {
        let mut catalog = Catalog::default();
        for change in changes(&catalog, &seed(1)).expect("changes") {
            catalog.apply(&change).expect("valid");
        }
        let named = |name: &str| SeedUser {
            name: name.into(),
            password: None,
            rights: None,
            admission: None,
            password_hash: None,
        };
        let kept = Seed { users: vec![named("app")], ..seed(1) };
        assert_eq!(changes(&catalog, &kept).expect("changes"), []);
        let new = Seed { users: vec![named("new")], ..seed(1) };
        assert!(changes(&catalog, &new).expect_err("refused").message.contains("no password"));
    }

    #[test]
    fn servers_keep_their_parts_when_their_ports_move() {
        let server = |name: &str, port| ServerAddress {
            host: "127.0.0.1".into(),
            port,
            socket: Some(format!("/{name}.sock")),
        };
        let with = |ports: [u16; 2]| SeedShard {
            replicas: vec![server("s1-r1", ports[1])],
            primary: server("s1", ports[0]),
            ..seed(0).shards[0].clone()
        };
        let mut catalog = Catalog::default();
        let first = Seed { shards: vec![with([1, 2])], ..seed(0) };
        for change in changes(&catalog, &first).expect("changes") {
            catalog.apply(&change).expect("valid");
        }
        let shard = catalog.shard_named("s1").expect("there").clone();
        let (id, name) = (shard.id, shard.name.clone());
        let (primary, replicas) = (server("s1-r1", 2), vec![server("s1", 1)]);
        catalog.apply(&Change::UpdateShard { id, name, primary, replicas }).expect("valid");
        assert_eq!(changes(&catalog, &first).expect("changes"), []);
        let moved = Seed { shards: vec![with([7, 8])], ..seed(0) };
        match changes(&catalog, &moved).expect("changes").as_slice() {
            [Change::UpdateShard { primary, replicas, .. }] => {
                assert_eq!((primary, replicas), (&server("s1-r1", 8), &vec![server("s1", 7)]));
            }
            other => panic!("{other:?}"),
        }
    }
}
