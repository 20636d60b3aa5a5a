//! Roles and login restrictions. A role is an account that cannot log in and lends its privileges.

use crate::{
    account::AccountLimits,
    catalog::{Catalog, User},
    privileges::{self, AccountPrivileges, Privileges},
    sql::quote_string,
    version::Since,
};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};

/// The options with which a role is granted to an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Whether the account may grant the role to others.
    pub may_grant: bool,
    /// Whether the role is active when a session starts.
    pub is_default: bool,
}

/// Login restrictions of an account, in addition to its password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Admission")]
pub struct LoginPolicy {
    /// Whether the account is a role, which cannot log in.
    pub is_role: bool,
    /// Whether the account is locked.
    pub is_locked: bool,
    /// The TLS requirement for connections.
    pub requires: Requirement,
    /// The account's resource limits.
    #[serde(default, with = "Since::<10>")]
    pub limits: AccountLimits,
    /// Days after which the password expires; 0 for never. `None` follows the password policy.
    #[serde(default, with = "Since::<10>")]
    pub password_lifetime_days: Option<u16>,
}

/// The TLS requirement of a REQUIRE clause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requirement {
    /// No requirement.
    #[default]
    Nothing,
    /// The connection must use TLS.
    Tls,
    /// TLS with a client certificate signed by a CA that the proxies trust.
    Certificate {
        /// The required subject, such as `/C=SE/CN=client`; `None` accepts any.
        subject: Option<String>,
        /// The required issuer, in the same format; `None` accepts any.
        issuer: Option<String>,
    },
}

impl Requirement {
    /// Returns the SQL text that follows REQUIRE.
    pub fn text(&self) -> String {
        match self {
            Self::Nothing => "NONE".to_owned(),
            Self::Tls => "SSL".to_owned(),
            Self::Certificate { subject: None, issuer: None } => "X509".to_owned(),
            Self::Certificate { subject, issuer } => {
                let issuer = issuer.iter().map(|name| format!("ISSUER {}", quote_string(name)));
                let subject = subject.iter().map(|name| format!("SUBJECT {}", quote_string(name)));
                issuer.chain(subject).collect::<Vec<_>>().join(" ")
            }
        }
    }
}

/// The options that set the limits, each after a space.
impl Display for AccountLimits {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let AccountLimits { connections_max, statement_ms_max, rows_max } = *self;
        for (name, limit) in [
            ("MAX_USER_CONNECTIONS", f64::from(connections_max)),
            ("MAX_STATEMENT_TIME", statement_ms_max as f64 / 1e3),
            ("MAX_ROWS", rows_max as f64),
        ] {
            if limit > 0.0 {
                write!(f, " {name} {limit}")?;
            }
        }
        Ok(())
    }
}

impl Display for LoginPolicy {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.is_role, self.is_locked) {
            (true, _) => "a role",
            (false, true) => "ACCOUNT LOCK",
            (false, false) => "ACCOUNT UNLOCK",
        })?;
        write!(f, " REQUIRE {}{}", self.requires.text(), self.limits)?;
        match self.password_lifetime_days {
            None => Ok(()),
            Some(0) => f.write_str(" PASSWORD EXPIRE NEVER"),
            Some(days) => write!(f, " PASSWORD EXPIRE INTERVAL {days} DAY"),
        }
    }
}

/// The effective privileges of a session: those of its account and of its active roles.
#[derive(Clone, Debug)]
pub struct EffectivePrivileges<'a> {
    own: &'a AccountPrivileges,
    roles: Vec<&'a AccountPrivileges>,
}

impl<'a> EffectivePrivileges<'a> {
    /// Uses only the account's own privileges, with no roles.
    pub fn own(rights: &'a AccountPrivileges) -> Self {
        Self { own: rights, roles: Vec::new() }
    }

    fn each(&self) -> impl Iterator<Item = &'a AccountPrivileges> {
        std::iter::once(self.own).chain(self.roles.iter().copied())
    }

    fn union(&self, of: impl Fn(&AccountPrivileges) -> Privileges) -> Privileges {
        self.each().fold(Privileges::NONE, |all, rights| all.union(of(rights)))
    }

    /// Whether the session has every global privilege, so checks can be skipped.
    pub fn is_all(&self) -> bool {
        self.each().any(AccountPrivileges::is_all)
    }

    /// Returns the global privileges.
    pub fn everywhere(&self) -> Privileges {
        self.union(AccountPrivileges::everywhere)
    }

    /// Returns the effective privileges on a database, or on one of its tables.
    pub fn on(&self, database: &str, table: Option<&str>) -> Privileges {
        self.union(|rights| rights.on(database, table))
    }

    /// Returns the effective privileges on one column.
    pub fn on_column(&self, database: &str, table: &str, column: &str) -> Privileges {
        self.union(|rights| rights.on_column(database, table, column))
    }

    /// Returns the privileges on a table, and those on any of its columns.
    pub fn within_table(&self, database: &str, table: &str) -> Privileges {
        self.union(|rights| rights.within_table(database, table))
    }

    /// Returns the grants of the account and of its active roles.
    pub fn grants(&self) -> Vec<privileges::Grant> {
        self.each().flat_map(AccountPrivileges::grants).collect()
    }

    /// Whether the database is visible to the session.
    pub fn reaches(&self, database: &str) -> bool {
        self.each().any(|rights| rights.reaches(database))
    }
}

impl Catalog {
    /// Returns the effective privileges of `user` with the roles in `taken` active. Revoked roles
    /// contribute nothing, and a dropped account has no privileges.
    pub fn effective_privileges(&self, user: &str, taken: &[String]) -> EffectivePrivileges<'_> {
        let Some(account) = self.users.get(user) else {
            return EffectivePrivileges::own(&privileges::NOTHING);
        };
        let mut held = EffectivePrivileges::own(&account.rights);
        let has = |role: &&String| account.rights.roles.contains_key(*role);
        let roles = self.with_inherited(taken.iter().filter(has));
        held.roles = roles.into_iter().map(|role| &role.rights).collect();
        held
    }

    /// Returns the given roles and all roles that they inherit, without duplicates.
    pub fn with_inherited<'a>(&self, roles: impl Iterator<Item = &'a String>) -> Vec<&User> {
        let role = |name: &String| {
            let found = self.users.get(name).map(AsRef::as_ref);
            found.filter(|user: &&User| user.admission.is_role)
        };
        let mut next: Vec<&User> = roles.filter_map(role).collect();
        let mut all: Vec<&User> = Vec::new();
        while let Some(one) = next.pop() {
            if all.iter().all(|known| known.name != one.name) {
                all.push(one);
                next.extend(one.rights.roles.keys().filter_map(role));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        change::Change,
        privileges::{Grant, Scope},
    };

    fn put(catalog: &mut Catalog, name: &str, is_role: bool, on: &str, roles: &[&str]) {
        let mut rights = AccountPrivileges::default();
        let scope = Scope::Database(on.to_owned());
        rights.grant(&Grant { privileges: Privileges::SELECT, scope });
        rights.roles = roles.iter().map(|role| (role.to_string(), Membership::default())).collect();
        let admission = LoginPolicy { is_role, ..LoginPolicy::default() };
        let user = User { name: name.to_owned(), rights, admission, ..User::default() };
        catalog.apply(&Change::PutUser(user)).expect("valid");
    }

    #[test]
    fn rights_are_those_of_the_roles_that_were_taken_on() {
        let mut catalog = Catalog::default();
        put(&mut catalog, "outer", true, "o", &["inner"]);
        // Cycles are harmless.
        put(&mut catalog, "inner", true, "i", &["outer"]);
        put(&mut catalog, "other", true, "x", &[]);
        put(&mut catalog, "ann", false, "a", &["outer"]);
        let reached = |taken: &[&str]| {
            let taken: Vec<String> = taken.iter().map(|role| role.to_string()).collect();
            let held = catalog.effective_privileges("ann", &taken);
            ["a", "o", "i", "x"].into_iter().filter(|name| held.reaches(name)).collect::<String>()
        };
        assert_eq!(reached(&[]), "a");
        assert_eq!(reached(&["outer", "other"]), "aoi");
        assert_eq!(reached(&["inner"]), "a", "it has that one only by the other");
        assert!(!catalog.effective_privileges("nobody", &[]).reaches("a"));
    }

    #[test]
    fn requirements_read_as_they_are_written() {
        let names = Requirement::Certificate {
            subject: Some("/CN=it's".to_owned()),
            issuer: Some("/O=x".to_owned()),
        };
        assert_eq!(names.text(), "ISSUER '/O=x' SUBJECT '/CN=it''s'");
        let any = Requirement::Certificate { subject: None, issuer: None };
        assert_eq!([any.text(), Requirement::Tls.text()], ["X509", "SSL"]);
    }
}
