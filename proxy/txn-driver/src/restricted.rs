//! The privileges of the account that runs clients' SQL. No I/O.
//!
//! The account has the configured account's database privileges, but no global ones such as FILE or
//! SUPER and no access to the `mysql` schema. So a statement that the proxy's own check misjudges
//! reaches no file and no account. The rest belongs to a role that is inactive by default. The proxy
//! activates it for a statement only after it has found that the client holds such a privilege.

use crate::account::{Account, grant_for};
use shardline_model::privileges::{Privileges, Scope};

/// The name prefix of the privileged role.
pub const ROLE_PREFIX: &str = "shardline_privileged_";
/// Database privileges that only MariaDB has.
const MARIADB_PRIVILEGES: [&str; 2] = ["DELETE HISTORY", "SHOW CREATE ROUTINE"];

/// The statements that set an account up.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Restriction {
    /// The role's name, which needs no quotes.
    pub(super) role: String,
    /// Create the role and grant it to the account.
    pub(super) role_sql: Vec<String>,
    /// Give the account its own privileges.
    pub(super) account_sql: Vec<String>,
}

/// Splits the configured account's SHOW GRANTS between the account and the role. Returns None if
/// they include roles or partial revokes, whose effect cannot be copied.
pub(super) fn plan(
    grants: &[String],
    configured: &Account,
    account: &Account,
    has_partial_revokes: bool,
) -> Option<Restriction> {
    // On MariaDB only a role's creator may grant it, so each configured account has its own.
    let role = format!("{ROLE_PREFIX}{:08x}", crc32fast::hash(configured.quoted().as_bytes()));
    let to = format!(" TO {}", account.quoted());
    let (mut role_sql, mut global, mut local) = (Vec::new(), Vec::new(), Vec::new());
    role_sql.push(format!("CREATE ROLE IF NOT EXISTS {role}"));
    for grant in grants.iter().filter_map(|grant| grant_for(grant, configured, account)) {
        let (head, option) = grant.strip_prefix("GRANT ")?.rsplit_once(&to)?;
        let (list, scope) = head.split_once(" ON ")?;
        role_sql.push(format!("GRANT {head} TO {role}{option}"));
        if scope == "*.*" {
            global.extend(
                list.split(',')
                    .map(str::trim)
                    .filter(|one| is_of_databases(one))
                    .map(str::to_owned),
            );
        } else if !scope.contains("`mysql`.") {
            local.push((list.to_owned(), scope.to_owned()));
        }
    }
    role_sql.push(format!("GRANT {role}{to}"));
    let mut account_sql: Vec<String> =
        local.iter().map(|(list, scope)| format!("GRANT {list} ON {scope}{to}")).collect();
    if global.is_empty() {
        return Some(Restriction { role, role_sql, account_sql });
    }
    let global = global.join(", ");
    if has_partial_revokes {
        account_sql.push(format!("GRANT {global} ON *.*{to}"));
        account_sql.push(format!("REVOKE {global} ON `mysql`.* FROM {}", account.quoted()));
    } else {
        // Of the grants that match a database only the most specific one applies. SHOW VIEW alone
        // allows nothing, so it hides the wildcard from `mysql`.
        account_sql.insert(0, format!("GRANT SHOW VIEW ON `mysql`.*{to}"));
        let databases =
            local.iter().map(|(_, scope)| scope.as_str()).filter(|one| one.ends_with(".*"));
        account_sql.extend(
            databases.chain(["`%`.*"]).map(|scope| format!("GRANT {global} ON {scope}{to}")),
        );
    }
    Some(Restriction { role, role_sql, account_sql })
}

fn is_of_databases(privilege: &str) -> bool {
    let all = Privileges::all_on(&Scope::Database(String::new()));
    privilege == "ALL PRIVILEGES"
        || MARIADB_PRIVILEGES.contains(&privilege)
        || Privileges::named(privilege).is_some_and(|one| all.contains(one))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::Incarnation;

    fn planned(grant: &str, has_partial_revokes: bool) -> Option<Vec<String>> {
        let (from, to) = (Account::parse("app@%").unwrap(), Account::of(Incarnation(7), "%"));
        plan(&[grant.to_owned()], &from, &to, has_partial_revokes).map(|plan| plan.account_sql)
    }

    #[test]
    fn the_account_gets_database_privileges_only() {
        let grant = "GRANT SELECT, FILE, SUPER, EXECUTE ON *.* TO `app`@`%` WITH GRANT OPTION";
        assert_eq!(
            planned(grant, false).unwrap(),
            [
                "GRANT SHOW VIEW ON `mysql`.* TO 'shardline-7'@'%'",
                "GRANT SELECT, EXECUTE ON `%`.* TO 'shardline-7'@'%'",
            ]
        );
        assert_eq!(
            planned(grant, true).unwrap(),
            [
                "GRANT SELECT, EXECUTE ON *.* TO 'shardline-7'@'%'",
                "REVOKE SELECT, EXECUTE ON `mysql`.* FROM 'shardline-7'@'%'",
            ]
        );
        assert_eq!(planned("GRANT `r` TO `app`@`%`", false), None);
    }
}
