//! Repeats in the cluster what happens to the source's accounts, until the cutover.
//!
//! Each round reads the accounts, selects what the cluster is to have, and applies the difference
//! from the previous round. An operator's changes in the cluster therefore stay.

pub(crate) mod grants;
mod merge;
mod patterns;
mod select;
mod source;
mod store;
mod upgrade;

use crate::{
    definers::Definers,
    error::{ImportError, Result},
    job::State,
    server::Server,
    tracker::Tracker,
};
use merge::AccountState;
use select::Selection;
use shardline_model::change::{Change, UserChange};

pub use merge::ImportedAccount;
pub(crate) use store::forget;

/// Maximum number of accounts in one catalog change.
const CHANGED_AT_ONCE: usize = 50;

/// Runs one round.
pub(crate) async fn sync(
    server: &mut Server,
    definers: &mut Definers,
    tracker: &mut Tracker,
) -> Result<()> {
    definers.refresh(server, &tracker.job).await?;
    let id = tracker.job.id;
    let mut imported = store::load(&tracker.importer.fresh_catalog().await?, id)?;
    let needed = definers.accounts(id, imported.keys());
    let mut source = source::read(server, tracker.job.settings.with_accounts, &needed).await?;
    let (catalog, job) = (tracker.importer.fresh_catalog().await?, &mut tracker.job);
    let is_upgraded = job.settings.with_accounts
        && job.state != State::Preparing
        && !store::exists(&catalog, id)?;
    if is_upgraded {
        imported = upgrade::adopt(&source, &catalog, job);
    }
    upgrade::add_widened(&mut source, &imported, job);
    let selection = Selection::new(&source, &needed, &imported, &catalog, job);
    selection.report(job);
    for (key, user) in &selection.users {
        let entry = imported.entry(key.clone()).or_insert_with(|| {
            definers.invalidate_objects_of(key, job);
            ImportedAccount::new(!catalog.users.contains_key(key))
        });
        if is_upgraded
            && catalog.users.get(key).is_some_and(|it| upgrade::has_been_granted(it, user, job))
        {
            entry.assume_granted(user);
        }
        entry.announce(AccountState::of(user));
    }
    let mut changes = Vec::new();
    for (key, entry) in &imported {
        let (from, wanted) = (catalog.users.get(key).cloned(), selection.users.get(key));
        if entry.has_unapplied_login(wanted) {
            job.note(format!(
                "The source has changed or dropped the account {key}, which the cluster had before \
                 the import. Only its privileges have followed."
            ));
        }
        let to = entry.merge(from.as_deref(), wanted);
        if to.as_ref() != from.as_deref() {
            changes.push(UserChange { name: key.clone(), from, to });
        }
    }
    tracker.save().await?;
    store::save(&tracker.importer, id, &imported).await?;
    apply(&changes, tracker).await?;
    imported.retain(|key, entry| {
        selection.users.get(key).map(|user| entry.confirm(AccountState::of(user))).is_some()
    });
    store::save(&tracker.importer, id, &imported).await
}

async fn apply(changes: &[UserChange], tracker: &Tracker) -> Result<()> {
    for changes in changes.chunks(CHANGED_AT_ONCE) {
        let proposed = tracker.importer.meta.propose(Change::SetUsers(changes.to_vec())).await;
        proposed.map_err(|error| ImportError::Blocked(shardline_base::chain(&error)))?;
    }
    Ok(())
}

/// Drops the accounts that a cancelled import has created, unless they have found another use.
pub(crate) async fn drop_unused(tracker: &Tracker) -> Result<()> {
    let catalog = tracker.importer.fresh_catalog().await?;
    let imported = store::load(&catalog, tracker.job.id)?;
    let unused = imported.iter().filter_map(|(key, entry)| {
        let user = catalog.users.get(key).filter(|user| entry.is_untouched(user))?;
        let roles = Vec::from_iter(user.rights.roles.keys().cloned());
        let held = catalog.effective_privileges(key, &roles);
        let is_used = catalog.databases.keys().any(|database| held.reaches(database));
        (!is_used).then(|| UserChange { name: key.clone(), from: Some(user.clone()), to: None })
    });
    apply(&Vec::from_iter(unused), tracker).await
}
