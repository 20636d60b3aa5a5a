//! Parses a server's `SHOW GRANTS`. No I/O.

use super::patterns::{PatternOrder, database_scope, resolve};
use crate::dialect;
use shardline_model::{
    account::AccountName,
    pattern,
    privileges::{AccountPrivileges, Grant, Privileges, Scope},
    roles::Membership,
    sql::quote_identifier,
};
use shardline_router::{cursor::Cursor, lexer::TokenKind, privileges::parse_grant_lines};
use std::{collections::BTreeMap, fmt};

/// The name of an account of the source. A MariaDB role has an empty host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SourceName {
    pub(crate) user: String,
    pub(crate) host: String,
}

impl SourceName {
    pub(crate) fn new(user: &str, host: &str) -> Self {
        Self { user: user.to_owned(), host: host.to_ascii_lowercase() }
    }

    pub(crate) fn take(cursor: &mut Cursor<'_, '_>) -> Option<Self> {
        Some(Self::new(&cursor.name_or_string()?, &cursor.host().unwrap_or_default()))
    }

    /// Takes names that are separated by commas.
    pub(super) fn take_list(cursor: &mut Cursor<'_, '_>) -> Vec<Self> {
        let first = Self::take(cursor);
        let next = |_: &Self| cursor.accept_kind(TokenKind::Comma).then(|| Self::take(cursor))?;
        std::iter::successors(first, next).collect()
    }

    pub(crate) fn as_account(&self) -> AccountName<'_> {
        AccountName { user: &self.user, host: &self.host }
    }

    pub(crate) fn key(&self) -> String {
        self.as_account().key()
    }

    pub(crate) fn in_sql(&self) -> String {
        if self.host.is_empty() { quote_identifier(&self.user) } else { self.as_account().in_sql() }
    }
}

impl fmt::Display for SourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.is_empty() { f.write_str(&self.user) } else { self.as_account().fmt(f) }
    }
}

/// The privileges and roles of an account.
#[derive(Clone, Debug, Default)]
pub(crate) struct Grants {
    granted: Vec<Grant>,
    /// MySQL's partial revokes, by literal database name.
    revoked: Vec<Grant>,
    pub(super) roles: BTreeMap<SourceName, Membership>,
    /// Those of `roles` that it has only by MySQL's `mandatory_roles`. No member inherits them.
    pub(super) mandatory_roles: Vec<SourceName>,
    /// The privileges that the cluster does not have, each with the pattern of its databases.
    unsupported: Vec<(String, String)>,
    pub(super) order: PatternOrder,
}

/// Whether a level includes anything of these databases.
pub(super) fn concerns(scope: &Scope, databases: &[String]) -> bool {
    match scope {
        Scope::Everywhere => true,
        Scope::Database(name) => databases.iter().any(|it| pattern::matches(name, it)),
        Scope::Table { database, .. } | Scope::Column { database, .. } => {
            databases.contains(database)
        }
    }
}

impl Grants {
    /// Reads the lines about `grantee`, or all of them. Servers also list the grants of roles.
    pub(crate) fn parse(lines: &[String], grantee: Option<&SourceName>) -> Self {
        let mut grants = Self::default();
        for line in lines {
            grants.add(line, grantee);
        }
        grants
    }

    fn add(&mut self, line: &str, grantee: Option<&SourceName>) -> Option<()> {
        let tokens = &dialect::tokens(line.as_bytes(), "")?;
        let at = |index: usize| Cursor { tokens, index };
        let find = |words: &str| (1..tokens.len()).find(|index| at(*index).are(words));
        let mut cursor = at(0);
        if cursor.accept("SET DEFAULT ROLE") {
            self.roles.get_mut(&SourceName::take(&mut cursor)?)?.is_default = true;
            return Some(());
        }
        let is_revoke = cursor.is("REVOKE");
        let to = find(if is_revoke { "FROM" } else { "TO" })?;
        SourceName::take(&mut at(to + 1)).filter(|name| grantee.is_none_or(|it| it == name))?;
        cursor.index += 1;
        let Some(on) = find("ON").filter(|on| *on < to) else {
            let may_grant = find("WITH ADMIN OPTION").is_some();
            for role in SourceName::take_list(&mut cursor) {
                self.roles.entry(role).or_default().may_grant |= may_grant;
            }
            return Some(());
        };
        let level = String::from_utf8_lossy(at(to).source(on));
        let option = find("WITH GRANT OPTION").map_or("", |_| " WITH GRANT OPTION");
        while cursor.index < on {
            let first = cursor.index;
            cursor.skip_to_comma_before(on);
            let text = format!("{} {level}{option}", String::from_utf8_lossy(cursor.source(first)));
            match (parse_grant_lines(&[&text]), is_revoke) {
                (Ok(parsed), false) => self.granted.extend(parsed.grants()),
                (Ok(parsed), true) => self.revoked.extend(parsed.grants()),
                (Err(_), false) => {
                    let database = tokens.identifier(to - 3).map_or("%".to_owned(), String::from);
                    // It still hides less specific patterns.
                    if tokens.kind(to - 1) == Some(TokenKind::Star)
                        && tokens.identifier(to - 3).is_some()
                    {
                        let scope = Scope::Database(database.clone());
                        self.granted.push(Grant { privileges: Privileges::NONE, scope });
                    }
                    self.unsupported.push((text, database));
                }
                (Err(_), true) => {}
            }
            cursor.index += 1;
        }
        Some(())
    }

    /// Combines grants as a server does with inherited ones, so that their patterns hide each other.
    pub(super) fn combined(all: &[&Self], databases: &[String]) -> AccountPrivileges {
        let granted = all.iter().flat_map(|own| match own.revoked.is_empty() {
            true => own.granted.clone(),
            false => own.privileges(databases).grants(),
        });
        let order = all.iter().map(|it| it.order).max().unwrap_or_default();
        Self { granted: granted.collect(), order, ..Self::default() }.privileges(databases)
    }

    /// Whether a pattern is replaced by those of `databases` that it matches.
    pub(super) fn has_narrowed_pattern(&self, databases: &[String]) -> bool {
        let kept = self.privileges(databases).grants();
        let mut patterns = self.granted.iter().filter(|it| matches!(it.scope, Scope::Database(_)));
        patterns
            .any(|own| !own.privileges.is_empty() && kept.iter().all(|it| it.scope != own.scope))
    }

    /// Whether a database pattern gives a privilege on one of these, although another may hide it.
    pub(super) fn has_pattern_for(&self, databases: &[String]) -> bool {
        let mut patterns = self.granted.iter().filter(|it| matches!(it.scope, Scope::Database(_)));
        patterns.any(|it| !it.privileges.is_empty() && concerns(&it.scope, databases))
    }

    /// Makes each database's name match only itself, as with MySQL's `partial_revokes`.
    pub(super) fn escape_wildcards(&mut self) {
        for grant in &mut self.granted {
            if let Scope::Database(name) = &grant.scope {
                grant.scope = database_scope(name);
            }
        }
    }

    /// The privileges without those of roles. One that is partially revoked is not global, but
    /// granted on those of `databases` that it applies to.
    pub(crate) fn privileges(&self, databases: &[String]) -> AccountPrivileges {
        let mut held = AccountPrivileges::default();
        let mut patterns = BTreeMap::<&str, Privileges>::new();
        for grant in &self.granted {
            if let Scope::Database(name) = &grant.scope {
                *patterns.entry(name).or_default() |= grant.privileges;
            } else {
                held.grant(grant);
            }
        }
        resolve(&patterns, self.order, databases).iter().for_each(|grant| held.grant(grant));
        let restricted = held.everywhere() & self.revoked.iter().map(|it| it.privileges).collect();
        held.revoke(&Grant { privileges: restricted, scope: Scope::Everywhere });
        for database in databases {
            let scope = Scope::Database(database.clone());
            let revoked = self.revoked.iter().filter(|it| it.scope == scope);
            let privileges = restricted - Privileges::from_iter(revoked.map(|it| it.privileges));
            held.grant(&Grant { privileges, scope: database_scope(database) });
        }
        held
    }

    /// The privileges on these databases that the cluster does not have.
    pub(super) fn unsupported(&self, databases: &[String]) -> Vec<&str> {
        let concerned = self
            .unsupported
            .iter()
            .filter(|(_, name)| databases.iter().any(|it| pattern::matches(name, it)));
        concerned.map(|(text, _)| text.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &[&str]) -> Grants {
        let lines = Vec::from_iter(lines.iter().map(ToString::to_string));
        Grants::parse(&lines, Some(&SourceName::new("a", "%")))
    }

    #[test]
    fn an_unsupported_privilege_does_not_affect_the_others() {
        let grants = parse(&[
            "GRANT `reader` TO `a`@`%` WITH ADMIN OPTION",
            "GRANT USAGE ON *.* TO `a`@`%` IDENTIFIED BY PASSWORD '*12'",
            "GRANT SELECT (`to`, `b`), DELETE HISTORY, DROP ON `d`.` WITH GRANT OPTION` TO `a`@`%`",
            "GRANT EXECUTE ON PROCEDURE `d`.`p` TO `a`@`%` WITH GRANT OPTION",
            "GRANT ALL PRIVILEGES ON `d`.* TO `reader`",
            "SET DEFAULT ROLE `reader` FOR `a`@`%`",
        ]);
        let expected = parse_grant_lines(&["SELECT (`to`, b), DROP ON d.` WITH GRANT OPTION`"]);
        assert_eq!(grants.privileges(&[]), expected.unwrap());
        assert_eq!(grants.unsupported(&["d".into()]).len(), 2);
        let membership = grants.roles[&SourceName::new("reader", "")];
        assert!(membership.may_grant && membership.is_default);
    }

    #[test]
    fn a_partially_revoked_privilege_is_granted_by_database() {
        let grants = parse(&[
            "GRANT SELECT, INSERT ON *.* TO `a`@`%`",
            "REVOKE INSERT ON `a_b`.* FROM `a`@`%`",
        ]);
        let expected = parse_grant_lines(&["SELECT ON *.*", "INSERT ON `c\\_d`.*"]).unwrap();
        assert_eq!(grants.privileges(&["a_b".into(), "c_d".into()]), expected);
    }
}
