//! The privileges that account statements need, and the output of SHOW GRANTS.

use shardline_model::{
    account::AccountName,
    catalog::{Catalog, User},
    privileges::{Grant, Privileges, Scope},
    sql::quote_identifier,
};
use shardline_router::{
    plan::{AccountOptions, AccountStatement, Login, TableName},
    privileges::PrivilegeRequirement,
};

use std::collections::BTreeMap;

/// Returns the required privileges. Changing one's own password requires none.
pub fn needs_of(
    statement: &AccountStatement,
    own: &str,
    catalog: &Catalog,
) -> Vec<PrivilegeRequirement> {
    let manages = PrivilegeRequirement::Everywhere(Privileges::CREATE_USER);
    let may_grant = |role: &String| {
        let membership = catalog.users.get(own).and_then(|own| own.rights.roles.get(role));
        membership.is_some_and(|role| role.may_grant)
    };
    let is_own = |login: &Login| login.user.as_ref().is_none_or(|user| *user == own);
    match statement {
        AccountStatement::Alter { accounts, options, .. }
            if *options == AccountOptions::default() && accounts.iter().all(is_own) =>
        {
            Vec::new()
        }
        AccountStatement::SetDefaultRoles { accounts, .. }
            if accounts.iter().flatten().all(|user| *user == own) =>
        {
            Vec::new()
        }
        AccountStatement::GrantRoles { roles, .. }
        | AccountStatement::RevokeRoles { roles, .. }
            if roles.iter().all(may_grant) =>
        {
            Vec::new()
        }
        AccountStatement::SetRoles(_) => Vec::new(),
        AccountStatement::GrantRoles { .. } | AccountStatement::RevokeRoles { .. } => {
            vec![PrivilegeRequirement::Everywhere(Privileges::SUPER)]
        }
        AccountStatement::Create { .. }
        | AccountStatement::Alter { .. }
        | AccountStatement::Drop { .. }
        | AccountStatement::Rename { .. }
        | AccountStatement::RevokeAll { .. }
        | AccountStatement::CreateRoles { .. }
        | AccountStatement::DropRoles { .. }
        | AccountStatement::SetDefaultRoles { .. } => vec![manages],
        AccountStatement::Revoke { grants, .. } => grants.iter().map(needed_to_grant).collect(),
        AccountStatement::Grant { grants, to } => {
            let sets = to.iter().any(|login| login.password.is_some());
            let manages = sets.then_some(manages);
            grants.iter().map(needed_to_grant).chain(manages).collect()
        }
    }
}

/// Whether the statement grants or revokes global privileges.
pub fn is_on_everything(statement: &AccountStatement) -> bool {
    match statement {
        AccountStatement::Grant { grants, .. } | AccountStatement::Revoke { grants, .. } => {
            grants.iter().any(|grant| grant.scope == Scope::Everywhere)
        }
        _ => false,
    }
}

/// Granting a privilege requires holding it, plus GRANT OPTION.
fn needed_to_grant(grant: &Grant) -> PrivilegeRequirement {
    let privileges = grant.privileges.union(Privileges::GRANT_OPTION);
    match &grant.scope {
        Scope::Everywhere => PrivilegeRequirement::Everywhere(privileges),
        Scope::Database(name) => match literal(name) {
            Some(name) => PrivilegeRequirement::Database { name, privileges },
            // A pattern may match databases that only a global privilege covers.
            None => PrivilegeRequirement::Everywhere(privileges),
        },
        Scope::Column { database, table, column } => PrivilegeRequirement::Columns {
            name: TableName { database: database.clone(), table: table.clone() },
            privileges,
            columns: vec![(column.clone(), grant.privileges)],
        },
        Scope::Table { database, table } => {
            let name = TableName { database: database.clone(), table: table.clone() };
            PrivilegeRequirement::Table { name, privileges }
        }
    }
}

/// Returns the database name if the pattern has no unescaped wildcard.
fn literal(pattern: &str) -> Option<String> {
    let plain = pattern.replace("\\_", "\0").replace("\\%", "\u{1}");
    let is_one = !plain.contains(['%', '_']);
    is_one.then(|| plain.replace('\0', "_").replace('\u{1}', "%"))
}

/// Returns the roles that are active when the account logs in.
pub fn defaults(account: Option<&User>) -> Vec<String> {
    let roles = account.into_iter().flat_map(|account| &account.rights.roles);
    roles.filter(|(_, role)| role.is_default).map(|(name, _)| name.clone()).collect()
}

/// Returns the rows of SHOW GRANTS. `taken` lists the active roles; a role's own are always active.
pub fn grants(account: &User, catalog: &Catalog, taken: &[String]) -> Vec<String> {
    let named = |user: &User| match user.admission.is_role {
        true => quote_identifier(&user.name),
        false => AccountName::of(&user.name).in_sql(),
    };
    let mut lines = Vec::new();
    let own: Vec<String> = account.rights.roles.keys().cloned().collect();
    let taken = if account.admission.is_role { &own } else { taken };
    let inherited = catalog.with_inherited(taken.iter());
    for user in std::iter::once(account).chain(inherited) {
        let to = named(user);
        for (role, membership) in &user.rights.roles {
            let option = if membership.may_grant { " WITH ADMIN OPTION" } else { "" };
            lines.push(format!("GRANT {} TO {to}{option}", quote_identifier(role)));
        }
        let option = |held: Privileges| match held.contains(Privileges::GRANT_OPTION) {
            true => " WITH GRANT OPTION",
            false => "",
        };
        let grants = grant_texts(&user.rights.grants()).into_iter();
        lines.extend(grants.map(|(grant, held)| format!("GRANT {grant} TO {to}{}", option(held))));
    }
    for role in defaults(Some(account)) {
        lines.push(format!("SET DEFAULT ROLE {} FOR {}", quote_identifier(&role), named(account)));
    }
    lines
}

/// Formats an account's grants. Those on columns are merged into their table's, as a server does.
pub fn grant_texts(grants: &[Grant]) -> Vec<(String, Privileges)> {
    let mut texts = Vec::new();
    let mut tables: BTreeMap<String, Vec<&Grant>> = BTreeMap::new();
    for grant in grants {
        match grant.scope {
            Scope::Everywhere | Scope::Database(_) => {
                texts.push((grant.to_string(), grant.privileges))
            }
            Scope::Table { .. } | Scope::Column { .. } => {
                tables.entry(grant.scope.to_string()).or_default().push(grant)
            }
        }
    }
    for (table, grants) in tables {
        let whole = grants.iter().find(|it| matches!(it.scope, Scope::Table { .. }));
        let held = whole.map_or(Privileges::NONE, |it| it.privileges);
        let columns = |privilege: Privileges| {
            let with = grants.iter().filter(|it| it.privileges.contains(privilege));
            let name = |it: &&Grant| match &it.scope {
                Scope::Column { column, .. } => Some(quote_identifier(column)),
                Scope::Everywhere | Scope::Database(_) | Scope::Table { .. } => None,
            };
            with.filter_map(name).collect::<Vec<_>>().join(", ")
        };
        let all = grants.iter().fold(Privileges::NONE, |all, it| all | it.privileges);
        let mut names = Vec::new();
        for name in all.difference(Privileges::GRANT_OPTION).names() {
            let privilege = Privileges::named(name).unwrap_or_default();
            names.extend(held.contains(privilege).then(|| name.to_owned()));
            names.extend(
                Some(columns(privilege))
                    .filter(|it| !it.is_empty())
                    .map(|it| format!("{name} ({it})")),
            );
        }
        texts.push(match whole.filter(|_| grants.len() == 1) {
            Some(grant) => (grant.to_string(), held),
            None => (format!("{} ON {table}", names.join(", ")), held),
        });
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_of_one_database_is_its_name() {
        assert_eq!(literal("bank").as_deref(), Some("bank"));
        assert_eq!(literal("my\\_bank").as_deref(), Some("my_bank"));
        assert_eq!(literal("my_bank"), None);
        assert_eq!(literal("my%"), None);
    }
}
