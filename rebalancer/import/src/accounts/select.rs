//! Decides which accounts the cluster gets for those of the source. No I/O.
//!
//! An account keeps its name, host and roles. A definer that the cluster cannot have with exactly
//! its privileges gets a substitute: a locked account that no client can match.

use super::{
    grants::{Grants, SourceName, concerns},
    patterns::{database_scope, may_overlap, precedes},
    source::SourceAccounts,
    store::ImportedAccounts,
};
use crate::job::{Job, LISTED_MAX, LeftOut, shortened};
use shardline_model::{
    account::AccountName,
    catalog::{Catalog, User},
    import::{ADMINISTRATOR, substitute_key},
    pattern,
    privileges::{AccountPrivileges, GRANTS_MAX, Grant, Privileges, Scope},
};
use std::collections::{BTreeMap, BTreeSet};

/// The accounts that servers and their packages create for themselves.
const SYSTEM: [&str; 6] =
    ["mariadb.sys", "mysql", "mysql.sys", "mysql.session", "mysql.infoschema", "debian-sys-maint"];
/// What the substitute of an administrator may do outside the imported databases.
const DATA_PRIVILEGES: Privileges = Privileges::SELECT
    .union(Privileges::INSERT)
    .union(Privileges::UPDATE)
    .union(Privileges::DELETE)
    .union(Privileges::EXECUTE);
/// A `mysql_native_password` verifier of no known password.
const NO_PASSWORD_MATCHES: [u8; 20] = [0; 20];

/// What the cluster is to have.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) users: BTreeMap<String, User>,
    /// The kind and the name of what it lacks, and why.
    left_out: Vec<(&'static str, String, String)>,
    notes: Vec<String>,
}

struct Selector<'a> {
    source: &'a SourceAccounts,
    imported: &'a ImportedAccounts,
    catalog: &'a Catalog,
    job: &'a Job,
    /// The roles that are imported as roles.
    roles: BTreeSet<&'a SourceName>,
    selection: Selection,
}

impl Selection {
    pub(super) fn new(
        source: &SourceAccounts,
        definers: &BTreeSet<SourceName>,
        imported: &ImportedAccounts,
        catalog: &Catalog,
        job: &Job,
    ) -> Self {
        let (roles, selection) = Default::default();
        let mut selector = Selector { source, imported, catalog, job, roles, selection };
        let (roles, accounts): (Vec<_>, Vec<_>) =
            source.logins.keys().partition(|it| source.is_role(it));
        selector.add_roles(&roles);
        for namesakes in accounts.chunk_by(|one, other| one.user == other.user) {
            selector.add_accounts(namesakes);
        }
        definers.iter().for_each(|definer| selector.add_substitute(definer));
        selector.note_differences(definers);
        selector.selection
    }

    /// Puts what differs from the source into the import's status.
    pub(super) fn report(&self, job: &mut Job) {
        let listed = self.left_out.iter().take(LISTED_MAX).map(|(kind, name, reason)| LeftOut {
            kind: (*kind).to_owned(),
            name: shortened(name.clone()),
            reason: shortened(reason.clone()),
        });
        // Each entry is logged, and most rounds change none.
        if listed.ne(job.left_out.iter().filter(|it| it.is_of_account()).cloned()) {
            job.left_out.retain(|it| !it.is_of_account());
            for (kind, name, reason) in &self.left_out {
                job.leave_out(kind, shortened(name.clone()), reason.clone());
            }
        }
        // Later notes need room too.
        self.notes.iter().take(LISTED_MAX / 2).for_each(|note| job.note(note.clone()));
    }
}

impl SourceAccounts {
    pub(super) fn is_role(&self, name: &SourceName) -> bool {
        name.host.is_empty()
            || matches!(self.logins.get(name), Some(Ok(it)) if it.admission.is_role)
    }

    /// The grants of these roles, and of those that they inherit.
    fn inherited<'a>(&'a self, roles: impl IntoIterator<Item = &'a SourceName>) -> Vec<&'a Grants> {
        let (mut next, mut seen) = (Vec::from_iter(roles), BTreeMap::new());
        while let Some(role) = next.pop() {
            if let Some(grants) = self.grants.get(role)
                && seen.insert(role, grants).is_none()
            {
                next.extend(grants.roles.keys().filter(|it| !grants.mandatory_roles.contains(it)));
            }
        }
        seen.into_values().collect()
    }

    /// The grants of an account while these roles are active.
    fn active<'a>(
        &'a self,
        name: &SourceName,
        roles: impl IntoIterator<Item = &'a SourceName>,
    ) -> Vec<&'a Grants> {
        let mut all = self.inherited(roles.into_iter().chain(self.public.roles.keys()));
        all.extend(self.grants.get(name).into_iter().chain([&self.public]));
        all
    }

    fn roles_of(&self, name: &SourceName) -> impl Iterator<Item = &SourceName> {
        self.grants.get(name).into_iter().flat_map(|grants| grants.roles.keys())
    }
}

fn is_administrative(held: &AccountPrivileges) -> bool {
    held.everywhere().contains(Privileges::SUPER)
}

fn locked(name: String) -> User {
    let mut user = User { name, native_verifier: NO_PASSWORD_MATCHES.to_vec(), ..User::default() };
    user.admission.is_locked = true;
    user
}

pub(super) fn has_same_password(one: &User, other: &User) -> bool {
    (!one.native_verifier.is_empty() && one.native_verifier == other.native_verifier)
        || (!one.sha2_verifier.is_empty() && one.sha2_verifier == other.sha2_verifier)
        || (one.ed25519_key.is_some() && one.ed25519_key == other.ed25519_key)
}

impl<'a> Selector<'a> {
    fn databases(&self) -> &'a [String] {
        &self.job.settings.databases
    }

    /// The union of privileges.
    fn sum(&self, all: &[&Grants]) -> AccountPrivileges {
        let (mut sum, databases) = (AccountPrivileges::default(), self.databases());
        let all = Vec::from_iter(all.iter().map(|grants| grants.privileges(databases)));
        all.iter().flat_map(AccountPrivileges::grants).for_each(|grant| sum.grant(&grant));
        // Only one of an account's database patterns applies.
        for database in databases {
            let privileges = Privileges::from_iter(all.iter().map(|it| it.on(database, None)));
            if sum.on(database, None) != privileges {
                let privileges = privileges - sum.everywhere();
                sum.grant(&Grant { privileges, scope: database_scope(database) });
            }
        }
        sum
    }

    /// The privileges that concern the imported databases, but not an administrator's global ones.
    fn relevant(&self, held: &AccountPrivileges) -> AccountPrivileges {
        let mut relevant = AccountPrivileges::default();
        for grant in held.grants().iter().filter(|it| concerns(&it.scope, self.databases())) {
            if grant.scope != Scope::Everywhere || !is_administrative(held) {
                relevant.grant(grant);
            }
        }
        relevant
    }

    fn is_needed(&self, name: &SourceName) -> bool {
        let all = self.source.active(name, self.source.roles_of(name));
        let held = self.sum(&all);
        self.imported.contains_key(&name.key())
            || is_administrative(&held)
            || self.relevant(&held) != AccountPrivileges::default()
            || all.iter().any(|grants| grants.has_pattern_for(self.databases()))
            || all.iter().any(|grants| !grants.unsupported(self.databases()).is_empty())
    }

    /// The cluster's account of this key, unless it follows the source.
    fn foreign(&self, key: &str) -> Option<&'a User> {
        self.catalog.users.get(key).filter(|_| !self.imported.contains_key(key)).map(AsRef::as_ref)
    }

    /// The cluster's accounts of a user name.
    fn namesakes(&self, user: &str) -> Vec<&'a User> {
        let names = self.catalog.users.values().map(|it| (AccountName::of(&it.name), &**it));
        names
            .filter(|(name, _)| name.user == user && !name.is_substitute())
            .map(|it| it.1)
            .collect()
    }

    fn leave_out(&mut self, name: &SourceName, reason: &str) {
        self.selection.left_out.push(("account", name.to_string(), reason.to_owned()));
    }

    fn add_roles(&mut self, roles: &[&'a SourceName]) {
        for &role in roles {
            if !self.is_needed(role) {
                continue;
            }
            let account = SourceName::new(&role.user, "%");
            let is_taken = role.host.is_empty() && self.source.logins.contains_key(&account);
            if is_taken || self.foreign(&role.key()).is_some() {
                self.leave_out(role, "the role's name is taken; an account that has it by default gets its privileges");
            } else {
                self.roles.insert(role);
            }
        }
        for role in self.roles.clone() {
            let mut user = User { name: role.key(), ..User::default() };
            user.admission.is_role = true;
            self.add(role, user);
        }
    }

    fn login(&self, name: &SourceName) -> Result<&'a User, &'a str> {
        let own = self.sum(&self.source.active(name, []));
        if is_administrative(&own) && !self.imported.contains_key(&name.key()) {
            return Err("it is an administrator of the old server");
        }
        self.source.logins[name].as_ref().map_err(String::as_str)
    }

    /// Adds all accounts of one user name or none, since the most specific host decides a login.
    fn add_accounts(&mut self, names: &[&SourceName]) {
        let user = &names[0].user;
        let is_excluded = SYSTEM.contains(&&**user) || *user == self.job.settings.source.user;
        if is_excluded || !names.iter().any(|name| self.is_needed(name)) {
            return;
        }
        let logins = Vec::from_iter(names.iter().map(|name| (*name, self.login(name))));
        let usable = Vec::from_iter(logins.iter().filter_map(|(_, login)| login.ok()));
        // Another import, or an operator, may have created the same account.
        let is_same = |it: &&User| {
            self.imported.contains_key(&it.name)
                || usable.iter().any(|own| has_same_password(own, it))
        };
        let namesakes = self.namesakes(user);
        let is_imported = namesakes.iter().any(is_same)
            || names.iter().any(|name| self.imported.contains_key(&name.key()))
            || (namesakes.is_empty() && !usable.is_empty());
        for namesake in namesakes.iter().filter(|it| !self.imported.contains_key(&it.name)) {
            let name = AccountName::of(&namesake.name);
            let note = format!(
                "The cluster already has the account {name}, which keeps its login and privileges."
            );
            self.selection.notes.push(note);
        }
        for (name, login) in logins {
            let foreign = self.foreign(&name.key());
            match login {
                Ok(login)
                    if is_imported && foreign.is_none_or(|it| has_same_password(login, it)) =>
                {
                    self.note_host(name);
                    if self.is_more_open(login) {
                        self.leave_out(
                            name,
                            "the cluster's own account lacks its lock, expiry or TLS requirement",
                        );
                        self.insert(name, login.clone());
                    } else {
                        self.add(name, login.clone());
                    }
                }
                Ok(_) => self.leave_out(name, "the cluster has another account of this name"),
                Err(_) if !is_imported && !namesakes.is_empty() => {}
                Err(reason) => {
                    self.leave_out(name, reason);
                    if is_imported && foreign.is_none() {
                        self.add(name, locked(name.key()));
                    }
                }
            }
        }
    }

    /// Whether an account that this import may not alter admits logins that the source refuses.
    fn is_more_open(&self, source: &User) -> bool {
        let is_own = self.imported.get(&source.name).is_some_and(|it| it.is_own);
        self.catalog.users.get(&source.name).filter(|_| !is_own).is_some_and(|cluster| {
            let restrictions = |it: &User| {
                [
                    it.admission.is_locked,
                    it.password_age.is_expired,
                    it.admission.requires != Default::default(),
                ]
            };
            restrictions(source)
                .into_iter()
                .zip(restrictions(cluster))
                .any(|(source, own)| source && !own)
        })
    }

    fn note_host(&mut self, name: &SourceName) {
        let may_hide = |other: &SourceName| {
            (other.user.is_empty() || other.user == name.user)
                && other.host != name.host
                && may_overlap(&name.host, &other.host)
                && !precedes(&name.host, &other.host)
                && (other.user.is_empty() || !precedes(&other.host, &name.host))
        };
        let mut others = self.source.logins.keys().chain(&self.source.anonymous);
        let problem = match &*name.host {
            _ if name.as_account().needs_name_lookup() => {
                "cannot log in, since proxies look up no host names"
            }
            "localhost" | "127.0.0.1" | "::1" => "can log in only on a proxy's own machine",
            _ if others.any(may_hide) => {
                "may admit clients that the source takes for a namesake or an anonymous user"
            }
            _ => return,
        };
        self.selection.notes.push(format!("The account {name} {problem}."));
    }

    /// Names the accounts that lack a way to log in, or privileges, that they have on the source.
    fn note_differences(&mut self, definers: &BTreeSet<SourceName>) {
        let mut notes = Vec::from_iter(self.source.without_host.iter().map(|user| {
            format!("The account {user} with an empty host is not imported. If it is in use, create it for '%'.")
        }));
        let is_imported = |name: &&SourceName| self.selection.users.contains_key(&name.key());
        for name in self.source.with_alternatives.iter().filter(is_imported) {
            notes.push(format!("The account {name} has several passwords or plugins, and keeps only its primary one."));
        }

        let public = self.source.active(&SourceName::new("PUBLIC", ""), []);
        let mandatory = self.source.grants.values().flat_map(|it| &it.mandatory_roles);
        for (what, grants) in [
            ("the grants to PUBLIC", public),
            ("mandatory_roles", self.source.inherited(mandatory)),
        ] {
            if self.job.settings.with_accounts
                && self.relevant(&self.sum(&grants)) != AccountPrivileges::default()
            {
                notes.push(format!(
                    "Each imported account has {what} as its own. After the cutover, grant and revoke them for \
                     each account, also for new ones."
                ));
            }
        }

        // A server matches the hosts of these grants against the client's, whatever its account is.
        let logins = || self.source.logins.keys();
        for name in BTreeSet::from_iter(logins().filter(is_imported).chain(definers)) {
            let own = self.sum(&self.source.active(name, []));
            let is_wider =
                |it: &&SourceName| it.user == name.user && pattern::matches(&it.host, &name.host);
            for wider in logins().filter(is_wider).filter(|it| *it != name && !name.host.is_empty())
            {
                let held = self.sum(&Vec::from_iter(self.source.grants.get(wider)));
                let mut both = own.clone();
                let grants = self.relevant(&held).grants();
                grants
                    .iter()
                    .filter(|it| it.scope != Scope::Everywhere)
                    .for_each(|it| both.grant(it));
                if both != own && !is_administrative(&own) && self.source.grants.contains_key(name)
                {
                    notes.push(format!(
                        "On the source, {name} may also use the database and table privileges of {wider}. \
                         Grant those that it needs to it there."
                    ));
                }
            }
        }
        self.selection.notes.extend(notes);
    }

    /// Adds an account or a role with its privileges.
    fn add(&mut self, name: &SourceName, mut user: User) {
        let (grants, is_role) = (&self.source.grants[name], user.admission.is_role);
        let (mut roles, mut merged, mut lacking) = (BTreeMap::new(), Vec::new(), Vec::new());
        // The cluster adds up the privileges of roles, where a server lets their patterns compete.
        let inherited = self.source.inherited([name]);
        let (sum, combined) =
            (self.sum(&inherited), Grants::combined(&inherited, self.databases()));
        let patterns_compete = (is_role || self.source.is_mysql)
            && self.databases().iter().any(|it| sum.on(it, None) != combined.on(it, None));
        if patterns_compete || grants.has_narrowed_pattern(self.databases()) {
            self.note_overlap(name);
        }
        for (role, membership) in &grants.roles {
            if is_role && grants.mandatory_roles.contains(role) {
                continue;
            }
            if self.roles.contains(role) && !patterns_compete {
                roles.insert(role.key(), *membership);
            } else if is_role || membership.is_default {
                merged.push(role);
            } else if self.is_needed(role) {
                lacking.push((role.to_string(), "the role is left out"));
            }
        }
        let all = self.source.active(name, merged);
        let held = if patterns_compete {
            Grants::combined(&all, self.databases())
        } else {
            self.sum(&all)
        };
        if is_administrative(&held) {
            lacking.push(("ALL ON *.*".to_owned(), "it makes an administrator of the old server"));
        } else {
            let unsupported = all.iter().flat_map(|it| it.unsupported(self.databases()));
            lacking
                .extend(unsupported.map(|it| (it.to_owned(), "the cluster has no such privilege")));
        }
        for (what, reason) in lacking {
            let grant = format!("GRANT {what} TO {name}");
            self.selection.left_out.push(("grant", grant, reason.to_owned()));
        }
        user.rights = self.relevant(&held);
        user.rights.roles = roles;
        let mut others = self.catalog.databases.keys().filter(|it| !self.databases().contains(it));
        if let Some(other) = others.find(|it| !user.rights.on(it, None).is_empty()) {
            self.selection.notes.push(format!(
                "The grants of {name} also apply to other databases of the cluster, such as {other}."
            ));
        }
        self.insert(name, user);
    }

    fn note_overlap(&mut self, name: &SourceName) {
        self.selection.notes.push(format!(
            "The database patterns of {name} overlap, and apply only to the imported databases. Check its grants."
        ));
    }

    fn insert(&mut self, name: &SourceName, mut user: User) {
        if user.rights.grants().len() + user.rights.roles.len() > GRANTS_MAX {
            self.leave_out(name, &format!("it has more than {GRANTS_MAX} grants, and gets none"));
            user.rights = AccountPrivileges::default();
        }
        self.selection.users.insert(user.name.clone(), user);
    }

    /// The privileges that the source gives a definer's objects.
    fn of_definer(&self, name: &SourceName) -> Option<AccountPrivileges> {
        let roles = self.source.grants.get(name)?.roles.iter().filter(|(_, membership)| {
            name.host.is_empty() || (self.source.is_mysql && membership.is_default)
        });
        let all = self.source.active(name, roles.map(|(role, _)| role));
        let (sum, combined) = (self.sum(&all), Grants::combined(&all, self.databases()));
        let patterns_compete = self.source.is_mysql
            && self.databases().iter().any(|it| sum.on(it, None) != combined.on(it, None));
        Some(if patterns_compete { combined } else { sum })
    }

    fn add_substitute(&mut self, name: &SourceName) {
        let (key, namesakes) =
            (substitute_key(self.job.id, name.as_account()), self.namesakes(&name.user));
        let (held, is_unreadable) = (self.of_definer(name), self.source.unreadable.contains(name));
        let own = self.selection.users.get(&name.key()).filter(|it| !it.admission.is_role);
        let is_unneeded = match (&held, own) {
            (Some(held), Some(own)) => {
                !is_administrative(held) && self.relevant(held).grants() == own.rights.grants()
            }
            _ if name.user == ADMINISTRATOR && !namesakes.is_empty() => {
                is_unreadable || held.as_ref().is_some_and(is_administrative)
            }
            // An object whose definer is gone fails on the source too.
            (None, _) if !is_unreadable => namesakes.is_empty(),
            _ => !self.job.settings.with_accounts && self.catalog.users.contains_key(&name.key()),
        };
        if is_unneeded && !self.imported.contains_key(&key) {
            return;
        }
        let mut user = locked(key);
        let earlier = self.imported.get(&user.name).and_then(|it| it.privileges());
        if let Some(earlier) = earlier.filter(|_| is_unreadable) {
            // The loss of a privilege of the import's account must not widen these.
            return self.insert(name, User { rights: earlier.clone(), ..user });
        }
        let mut origin = "its privileges";
        user.rights = held.unwrap_or_default();
        if is_unreadable && let Some(namesake) = self.catalog.users.get(&name.user) {
            (user.rights, origin) =
                (namesake.rights.clone(), "the privileges of its namesake in the cluster");
        } else if is_unreadable {
            origin = "all privileges on the imported databases, since its own are unreadable";
            self.grant_databases(&mut user.rights, |_| Privileges::ALL);
        } else if is_administrative(&user.rights) {
            let held = user.rights.clone();
            let privileges = Privileges::ALL - DATA_PRIVILEGES;
            user.rights.revoke(&Grant { privileges, scope: Scope::Everywhere });
            self.grant_databases(&mut user.rights, |database| held.on(database, None));
        } else if let Some(grants) = self.source.grants.get(name) {
            if grants.has_narrowed_pattern(self.databases()) {
                self.note_overlap(name);
            }
            for what in grants.unsupported(self.databases()) {
                let reason = "the cluster has no such privilege; objects of this definer that need it will fail";
                self.selection.left_out.push((
                    "grant",
                    format!("GRANT {what} TO {name}"),
                    reason.to_owned(),
                ));
            }
        }
        let (definer, substitute) = (&name.user, AccountName::of(&user.name));
        let note = format!(
            "The objects of {definer} belong to the locked account {substitute}, which has {origin}."
        );
        self.selection.notes.push(note);
        self.insert(name, user);
    }

    fn grant_databases(&self, held: &mut AccountPrivileges, on: impl Fn(&str) -> Privileges) {
        for database in self.databases() {
            let scope = database_scope(database);
            held.grant(&Grant { privileges: on(database) & Privileges::all_on(&scope), scope });
        }
    }
}
