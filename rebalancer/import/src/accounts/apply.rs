//! Makes the cluster's accounts follow the source's until the cutover, without undoing what an
//! operator has done to them in the cluster.

use super::{GrantLine, SourceAccount, grant, read_all, relevant_grants};
use crate::{
    error::{ImportError, Result},
    job::ImportedAccount,
    server::Server,
    tracker::Tracker,
};
use serde::Serialize;
use shardline_model::{
    account::AccountName, catalog::User, change::Change, roles::Requirement, sql::quote_identifier,
};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of accounts that follow the source. The job lists them.
const FOLLOWED_MAX: usize = 500;

fn hash(value: impl Serialize) -> u64 {
    xxh3_64(serde_json::json!(value).to_string().as_bytes())
}

fn password_hash(user: &User) -> u64 {
    hash((&user.native_verifier, &user.sha2_verifier, user.ed25519_key))
}

fn restrictions_hash(user: &User) -> u64 {
    hash((user.admission.is_locked, user.password_age.is_expired, &user.admission.requires))
}

pub(crate) fn grants_hash(lines: &[GrantLine]) -> u64 {
    hash(BTreeSet::from_iter(lines.iter().map(|it| (&it.head, it.may_grant))))
}

fn unfollowed_note(name: &str) -> String {
    format!(
        "The source has changed or dropped the account {name}, which has its own settings in the cluster. Check it there."
    )
}

/// Creates, changes and drops accounts in the cluster as on the source.
pub(crate) async fn import(
    (source, cluster): (&mut Server, &mut Server),
    tracker: &mut Tracker,
) -> Result<()> {
    let all = read_all(source, tracker).await?;
    for (name, ImportedAccount { host, is_own, granted, .. }) in tracker.job.accounts.clone() {
        if !all.iter().any(|it| it.name == name && it.host == host && it.user.is_ok()) {
            if is_own {
                cluster.run(format!("DROP USER IF EXISTS {}", quote_identifier(&name))).await?;
            } else {
                replace_grants(cluster, &name, &[], granted, tracker).await?;
                tracker.job.note(unfollowed_note(&name));
            }
            tracker.job.accounts.remove(&name);
        }
    }
    let mut imported = BTreeSet::new();
    for account in all {
        let followed = tracker.job.accounts.get(&account.name);
        if imported.contains(&account.name) || followed.is_some_and(|it| it.host != account.host) {
            let reason =
                "an imported account gets the host %, and another of this name is imported";
            tracker.job.leave_out(
                "account",
                format!("{}@{}", account.name, account.host),
                reason.into(),
            );
        } else if import_one(cluster, &account, tracker).await? {
            imported.insert(account.name);
        }
    }
    tracker.save().await
}

/// Returns whether the cluster has the account afterwards.
async fn import_one(
    cluster: &mut Server,
    account: &SourceAccount,
    tracker: &mut Tracker,
) -> Result<bool> {
    let SourceAccount { name, host, lines, user } = account;
    let (known, job) = (tracker.importer.meta.catalog().users.get(name).cloned(), &mut tracker.job);
    let user = match (user, &known) {
        (Ok(user), _) if job.accounts.contains_key(name) => user,
        // Another import, or an earlier release, has created it.
        (Ok(user), Some(known)) if password_hash(user) == password_hash(known) => user,
        (Ok(user), None) => user,
        (_, Some(_)) => {
            job.note(format!("The cluster already has the account {name}, which is unchanged."));
            return Ok(false);
        }
        (Err(reason), None) => {
            job.leave_out("account", format!("{name}@{host}"), reason.clone());
            return Ok(false);
        }
    };
    let first =
        ImportedAccount { host: host.clone(), is_own: known.is_none(), parts: None, granted: None };
    let mut state = job.accounts.get(name).cloned().unwrap_or(first);
    let parts = [password_hash(user), restrictions_hash(user), grants_hash(lines)];
    match (state.parts, known) {
        (None, _) => state.granted = create(cluster, user, lines, &state, tracker).await?,
        // An operator has dropped it.
        (Some(_), None) => {}
        (Some(before), Some(known)) => {
            if before[..2] != parts[..2] && state.is_own {
                let changed = with_login_of(&known, user, before);
                tracker.importer.meta.propose(Change::PutUser(changed)).await?;
            } else if before[..2] != parts[..2] {
                job.note(unfollowed_note(name));
            }
            if before[2] != parts[2] {
                state.granted =
                    replace_grants(cluster, name, lines, state.granted, tracker).await?;
            }
        }
    }
    if let Some(entry) = tracker.job.accounts.get_mut(name) {
        *entry = ImportedAccount { parts: Some(parts), ..state };
    }
    Ok(true)
}

/// Imports an account for the first time, and returns its [`ImportedAccount::granted`].
async fn create(
    cluster: &mut Server,
    user: &User,
    lines: &[GrantLine],
    state: &ImportedAccount,
    tracker: &mut Tracker,
) -> Result<Option<u64>> {
    let (job, name, host) = (&mut tracker.job, &user.name, &state.host);
    if host != "%" {
        job.note(format!("The account {name}@{host} can log in to the cluster from any host."));
    }
    if job.accounts.len() < FOLLOWED_MAX {
        job.accounts.insert(name.clone(), state.clone());
    } else {
        job.note(format!("Only {FOLLOWED_MAX} accounts follow later changes on the source."));
    }
    if state.is_own {
        tracker.save().await?;
        tracker.importer.meta.propose(Change::PutUser(user.clone())).await?;
    }
    let (quoted, job) = (quote_identifier(name), &mut tracker.job);
    let had_none = relevant_grants(cluster, &quoted, job).await?.lines.is_empty();
    grant(cluster, (&quoted, name), lines, job).await?;
    Ok(had_none.then_some(grants_hash(&relevant_grants(cluster, &quoted, job).await?.lines)))
}

/// Applies the source's changes since `before`. A password or restriction of the cluster stays.
fn with_login_of(known: &User, source: &User, [password, restrictions, _]: [u64; 3]) -> User {
    let mut user = known.clone();
    if password == password_hash(known) {
        let User { rights, admission, password_age, .. } = user;
        user = User { rights, admission, password_age, ..source.clone() };
    }
    let keeps = restrictions_hash(known) != restrictions;
    user.admission.is_locked = source.admission.is_locked || (keeps && known.admission.is_locked);
    user.password_age.is_expired =
        source.password_age.is_expired || (keeps && known.password_age.is_expired);
    if !keeps || known.admission.requires == Requirement::Nothing {
        user.admission.requires = source.admission.requires.clone();
    }
    user
}

/// Replaces an account's grants on the imported databases, if they are still those `granted`, and
/// returns their new hash. They are prepared on a locked draft, so that clients see one change.
async fn replace_grants(
    cluster: &mut Server,
    name: &str,
    lines: &[GrantLine],
    granted: Option<u64>,
    tracker: &mut Tracker,
) -> Result<Option<u64>> {
    let meta = tracker.importer.meta.clone();
    let Some(known) = meta.catalog().users.get(name).cloned() else { return Ok(None) };
    let old = relevant_grants(cluster, &AccountName::of(name).in_sql(), &tracker.job).await?.lines;
    if granted != Some(grants_hash(&old)) {
        // Another import may have made the same change.
        let is_equal = grants_hash(&old) == grants_hash(lines);
        if !is_equal {
            tracker.job.note(unfollowed_note(name));
        }
        return Ok(granted.filter(|_| is_equal).map(|_| grants_hash(&old)));
    }
    let draft_name = format!("_shardline_import_{}", tracker.job.id);
    let mut draft = User { name: draft_name.clone(), ..User::clone(&known) };
    draft.admission.is_locked = true;
    meta.propose(Change::PutUser(draft)).await?;
    let quoted = quote_identifier(&draft_name);
    for line in old {
        let (_, what) = line.head.split_once(' ').unwrap_or_default();
        if let Some((_, scope)) = what.split_once(" ON ").filter(|_| line.may_grant) {
            cluster.run(format!("REVOKE GRANT OPTION ON {scope} FROM {quoted}")).await?;
        }
        cluster.run(format!("REVOKE {what} FROM {quoted}")).await?;
    }
    grant(cluster, (&quoted, name), lines, &mut tracker.job).await?;
    let granted = grants_hash(&relevant_grants(cluster, &quoted, &tracker.job).await?.lines);
    let users = tracker.importer.fresh_catalog().await?.users;
    let draft = users.get(&draft_name).filter(|_| users.get(name) == Some(&known));
    if let Some(draft) = draft {
        meta.propose(Change::PutUser(User { rights: draft.rights.clone(), ..User::clone(&known) }))
            .await?;
    }
    meta.propose(Change::DropUser { name: draft_name }).await?;
    draft
        .map(|_| Some(granted))
        .ok_or_else(|| ImportError::Blocked(format!("the account {name} has changed meanwhile")))
}

/// Like [`replace_grants`], whatever the account has now.
pub(crate) async fn set_grants(
    cluster: &mut Server,
    key: &str,
    lines: &[GrantLine],
    tracker: &mut Tracker,
) -> Result<()> {
    let old = relevant_grants(cluster, &AccountName::of(key).in_sql(), &tracker.job).await?.lines;
    replace_grants(cluster, key, lines, Some(grants_hash(&old)), tracker).await.map(drop)
}
