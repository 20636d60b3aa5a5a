//! Applies the changes of an account on the source to the cluster's account. No I/O.

use serde::{Deserialize, Serialize};
use shardline_model::{
    account::PasswordAge,
    catalog::User,
    privileges::{AccountPrivileges, Grant, Privileges},
    roles::LoginPolicy,
};
use std::collections::HashMap;
use xxhash_rust::xxh3::xxh3_64;

/// An account without its password verifiers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportedAccountState")]
pub(super) struct AccountState {
    /// A hash of the verifiers.
    password: u64,
    password_age: PasswordAge,
    login: LoginPolicy,
    privileges: AccountPrivileges,
}

impl AccountState {
    pub(super) fn of(user: &User) -> Self {
        let key = user.ed25519_key.unwrap_or_default();
        let verifiers = [&user.native_verifier[..], user.sha2_verifier.as_bytes(), &key].concat();
        Self {
            password: xxh3_64(&verifiers),
            password_age: user.password_age,
            login: user.admission.clone(),
            privileges: user.rights.clone(),
        }
    }
}

/// An account of the cluster that follows the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedAccount {
    /// Whether this import has created it, and may therefore drop it or change how it logs in.
    pub(super) is_own: bool,
    /// The source's account when it was last applied.
    applied: Option<AccountState>,
    /// Its later states, which an interrupted round may have applied.
    announced: Vec<AccountState>,
}

impl ImportedAccount {
    pub(super) fn new(is_own: bool) -> Self {
        Self { is_own, applied: None, announced: Vec::new() }
    }

    /// Records a state before it is applied.
    pub(super) fn announce(&mut self, state: AccountState) {
        if self.applied.as_ref() != Some(&state) && !self.announced.contains(&state) {
            self.announced.push(state);
        }
    }

    /// Records that a state is applied.
    pub(super) fn confirm(&mut self, state: AccountState) {
        (self.applied, self.announced) = (Some(state), Vec::new());
    }

    /// Takes the source's privileges as applied, so that those which an operator has revoked stay so.
    pub(super) fn assume_granted(&mut self, source: &User) {
        let applied = self.applied.get_or_insert_with(|| AccountState::of(source));
        source.rights.grants().iter().for_each(|it| applied.privileges.grant(it));
    }

    /// The privileges that were last applied.
    pub(super) fn privileges(&self) -> Option<&AccountPrivileges> {
        self.applied.as_ref().map(|state| &state.privileges)
    }

    /// Whether only this import has written the cluster's account.
    pub(super) fn is_untouched(&self, current: &User) -> bool {
        let current = AccountState::of(current);
        self.is_own && self.applied.iter().chain(&self.announced).any(|it| *it == current)
    }

    /// Whether [`Self::merge`] skips a change of how the account logs in.
    pub(super) fn has_unapplied_login(&self, source: Option<&User>) -> bool {
        let login = |it: &AccountState| (it.password, it.password_age, it.login.clone());
        let source = source.map(|user| login(&AccountState::of(user)));
        !self.is_own && self.applied.as_ref().is_some_and(|it| Some(login(it)) != source)
    }

    /// Returns the cluster's account after the source's changes. `None` is a missing account.
    pub(super) fn merge(&self, current: Option<&User>, source: Option<&User>) -> Option<User> {
        if self.is_own && (source.is_none() || (self.applied.is_none() && current.is_none())) {
            return source.cloned();
        }
        let (mut user, source) = (current?.clone(), source.cloned().unwrap_or_default());
        if self.applied.is_none() {
            merge_privileges(&mut user.rights, &AccountPrivileges::default(), &source.rights);
        }
        for before in self.applied.iter().chain(&self.announced) {
            merge_privileges(&mut user.rights, &before.privileges, &source.rights);
            if self.is_own {
                merge_login(&mut user, before, &source);
            }
        }
        Some(user)
    }
}

fn merge_value<T: Clone + PartialEq>(own: &mut T, before: &T, after: &T) {
    if before != after {
        own.clone_from(after);
    }
}

fn merge_login(user: &mut User, before: &AccountState, source: &User) {
    if before.password != AccountState::of(source).password {
        user.native_verifier.clone_from(&source.native_verifier);
        user.sha2_verifier.clone_from(&source.sha2_verifier);
        user.ed25519_key = source.ed25519_key;
    }
    merge_value(&mut user.password_age, &before.password_age, &source.password_age);
    let LoginPolicy { is_role, is_locked, requires, limits, password_lifetime_days } =
        &mut user.admission;
    let (before, after) = (&before.login, &source.admission);
    merge_value(is_role, &before.is_role, &after.is_role);
    merge_value(is_locked, &before.is_locked, &after.is_locked);
    merge_value(requires, &before.requires, &after.requires);
    merge_value(
        password_lifetime_days,
        &before.password_lifetime_days,
        &after.password_lifetime_days,
    );
    let (before, after) = (before.limits, after.limits);
    merge_value(&mut limits.connections_max, &before.connections_max, &after.connections_max);
    merge_value(&mut limits.statement_ms_max, &before.statement_ms_max, &after.statement_ms_max);
    merge_value(&mut limits.rows_max, &before.rows_max, &after.rows_max);
}

/// The grants of `all` without those of `removed`. Unlike `REVOKE`, it treats each level alone.
fn without(all: Vec<Grant>, removed: Vec<Grant>) -> Vec<Grant> {
    let removed: HashMap<_, _> = removed.into_iter().map(|it| (it.scope, it.privileges)).collect();
    let rest = all.into_iter().map(|Grant { privileges, scope }| {
        let removed = removed.get(&scope).copied().unwrap_or(Privileges::NONE);
        Grant { privileges: privileges.difference(removed), scope }
    });
    rest.collect()
}

fn merge_privileges(
    own: &mut AccountPrivileges,
    before: &AccountPrivileges,
    after: &AccountPrivileges,
) {
    let kept = without(own.grants(), without(before.grants(), after.grants()));
    own.roles = std::mem::take(own).roles;
    kept.iter().chain(&without(after.grants(), before.grants())).for_each(|it| own.grant(it));
    own.roles.retain(|role, _| after.roles.contains_key(role) || !before.roles.contains_key(role));
    for (role, membership) in &after.roles {
        match (own.roles.get_mut(role), before.roles.get(role)) {
            (Some(own), Some(before)) => merge_value(own, before, membership),
            (None, Some(_)) => {}
            (_, None) => drop(own.roles.insert(role.clone(), *membership)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_router::privileges::parse_grant_lines;

    fn user(lines: &[&str]) -> User {
        User { rights: parse_grant_lines(lines).unwrap(), ..User::default() }
    }

    fn following(source: &User, is_own: bool) -> ImportedAccount {
        let mut imported = ImportedAccount::new(is_own);
        imported.confirm(AccountState::of(source));
        imported
    }

    #[test]
    fn the_changes_of_both_sides_are_kept() {
        let imported = following(&user(&["SELECT, INSERT, SELECT (a) ON d.t", "r", "s"]), true);
        let cluster = user(&["SELECT, SELECT (a) ON d.t", "SELECT ON e.*", "r"]);
        let source = user(&["INSERT, DELETE, SELECT (a) ON d.t", "DEFAULT ROLE s", "q"]);
        let merged = user(&["DELETE, SELECT (a) ON d.t", "SELECT ON e.*", "q"]);
        assert_eq!(imported.merge(Some(&cluster), Some(&source)), Some(merged));
        assert_eq!(imported.merge(None, Some(&source)), None);
        assert_eq!(imported.merge(Some(&cluster), None), None);
    }

    #[test]
    fn a_grant_of_an_interrupted_round_is_revoked() {
        let (narrow, wide) = (user(&["SELECT ON d.*"]), user(&["ALL ON d.*"]));
        let mut imported = following(&narrow, true);
        imported.announce(AccountState::of(&wide));
        assert_eq!(imported.merge(Some(&wide), Some(&narrow)), Some(narrow));
    }

    #[test]
    fn an_earlier_account_loses_only_the_imported_grants() {
        let imported = following(&user(&["SELECT ON d.*"]), false);
        let cluster = user(&["SELECT ON d.*", "SELECT ON e.*"]);
        assert_eq!(imported.merge(Some(&cluster), None), Some(user(&["SELECT ON e.*"])));
        assert!(imported.has_unapplied_login(None));
    }
}
