//! Roles: accounts that nobody logs in as, and whose rights others take on.

use crate::{
    catalog::{Catalog, User},
    rights::{self, Privileges, Rights},
    sql::quote_string,
};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};

/// How an account has a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// It may grant the role to others.
    pub may_grant: bool,
    /// Its sessions begin with the role.
    pub is_default: bool,
}

/// Who gets in as an account, besides knowing its password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// Nobody: it is a role.
    pub is_role: bool,
    /// Nobody for now.
    pub is_locked: bool,
    /// What the connection must be like.
    pub requires: Requirement,
}

/// What a connection must be like, as REQUIRE says it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requirement {
    /// Any will do.
    #[default]
    Nothing,
    /// TLS.
    Tls,
    /// TLS with a certificate of the client's, signed by an authority that the proxies know.
    Certificate {
        /// Whose it is, as `/C=SE/CN=client`; None for anybody's.
        subject: Option<String>,
        /// Who has signed it, in the same form.
        issuer: Option<String>,
    },
}

impl Requirement {
    /// What stands behind REQUIRE.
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

impl Display for Admission {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.is_role, self.is_locked) {
            (true, _) => "a role",
            (false, true) => "ACCOUNT LOCK",
            (false, false) => "ACCOUNT UNLOCK",
        })?;
        write!(f, " REQUIRE {}", self.requires.text())
    }
}

/// What a session may do: by its account's own rights, and by those of the roles that it has taken on.
#[derive(Clone, Debug)]
pub struct Held<'a> {
    own: &'a Rights,
    roles: Vec<&'a Rights>,
}

impl<'a> Held<'a> {
    /// An account's own alone.
    pub fn own(rights: &'a Rights) -> Self {
        Self { own: rights, roles: Vec::new() }
    }

    fn each(&self) -> impl Iterator<Item = &'a Rights> {
        std::iter::once(self.own).chain(self.roles.iter().copied())
    }

    fn union(&self, of: impl Fn(&Rights) -> Privileges) -> Privileges {
        self.each().fold(Privileges::NONE, |all, rights| all.union(of(rights)))
    }

    /// Whether nothing has to be asked: everything may be done.
    pub fn is_all(&self) -> bool {
        self.each().any(Rights::is_all)
    }

    /// What is held on everything.
    pub fn everywhere(&self) -> Privileges {
        self.union(Rights::everywhere)
    }

    /// What is held on a database, or on one of its tables.
    pub fn on(&self, database: &str, table: Option<&str>) -> Privileges {
        self.union(|rights| rights.on(database, table))
    }

    /// Whether a database is there for the session.
    pub fn reaches(&self, database: &str) -> bool {
        self.each().any(|rights| rights.reaches(database))
    }
}

impl Catalog {
    /// What an account may do that has taken on these roles. Those that it has not any more give nothing, and neither
    /// does an account that was dropped.
    pub fn rights_of(&self, user: &str, taken: &[String]) -> Held<'_> {
        let Some(account) = self.users.get(user) else { return Held::own(&rights::NOTHING) };
        let mut held = Held::own(&account.rights);
        let has = |role: &&String| account.rights.roles.contains_key(*role);
        let roles = self.with_inherited(taken.iter().filter(has));
        held.roles = roles.into_iter().map(|role| &role.rights).collect();
        held
    }

    /// These roles and those that they have themselves, each once.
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
        rights::{Grant, Scope},
    };

    fn put(catalog: &mut Catalog, name: &str, is_role: bool, on: &str, roles: &[&str]) {
        let mut rights = Rights::default();
        let scope = Scope::Database(on.to_owned());
        rights.grant(&Grant { privileges: Privileges::SELECT, scope });
        rights.roles = roles.iter().map(|role| (role.to_string(), Membership::default())).collect();
        let admission = Admission { is_role, ..Admission::default() };
        let user = User { name: name.to_owned(), rights, admission, ..User::default() };
        catalog.apply(&Change::PutUser(user)).expect("valid");
    }

    #[test]
    fn rights_are_those_of_the_roles_that_were_taken_on() {
        let mut catalog = Catalog::default();
        put(&mut catalog, "outer", true, "o", &["inner"]);
        // A ring does no harm.
        put(&mut catalog, "inner", true, "i", &["outer"]);
        put(&mut catalog, "other", true, "x", &[]);
        put(&mut catalog, "ann", false, "a", &["outer"]);
        let reached = |taken: &[&str]| {
            let taken: Vec<String> = taken.iter().map(|role| role.to_string()).collect();
            let held = catalog.rights_of("ann", &taken);
            ["a", "o", "i", "x"].into_iter().filter(|name| held.reaches(name)).collect::<String>()
        };
        assert_eq!(reached(&[]), "a");
        assert_eq!(reached(&["outer", "other"]), "aoi");
        assert_eq!(reached(&["inner"]), "a", "it has that one only by the other");
        assert!(!catalog.rights_of("nobody", &[]).reaches("a"));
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
