//! Privileges of MySQL client accounts, with MySQL's names, at the global, database, table and
//! column levels. A privilege at one level also applies to the levels below it.

use crate::{pattern, roles::Membership, sql::quote_identifier, version::Since};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fmt::{self, Debug, Display, Formatter},
};

/// Maximum number of grants and roles per account.
pub const GRANTS_MAX: usize = 1_000;

/// The lowest level at which a privilege can be granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GrantLevel {
    Table,
    Database,
    Everywhere,
}

/// A set of privileges.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Privileges(u32);

#[expect(missing_docs, reason = "the privileges are named as in MySQL")]
mod flags {
    use super::{NAMES, Privileges};

    bitflags::bitflags! {
        impl Privileges: u32 {
            const NONE = 0;
            const SELECT = 1;
            const INSERT = 1 << 1;
            const UPDATE = 1 << 2;
            const DELETE = 1 << 3;
            const CREATE = 1 << 4;
            const DROP = 1 << 5;
            const RELOAD = 1 << 6;
            const PROCESS = 1 << 8;
            const FILE = 1 << 9;
            const REFERENCES = 1 << 10;
            const INDEX = 1 << 11;
            const ALTER = 1 << 12;
            const SHOW_DATABASES = 1 << 13;
            const SUPER = 1 << 14;
            const CREATE_TEMPORARY_TABLES = 1 << 15;
            const LOCK_TABLES = 1 << 16;
            const EXECUTE = 1 << 17;
            const REPLICATION_SLAVE = 1 << 18;
            const REPLICATION_CLIENT = 1 << 19;
            const CREATE_VIEW = 1 << 20;
            const SHOW_VIEW = 1 << 21;
            const CREATE_ROUTINE = 1 << 22;
            const ALTER_ROUTINE = 1 << 23;
            const CREATE_USER = 1 << 24;
            const EVENT = 1 << 25;
            const TRIGGER = 1 << 26;
            const GRANT_OPTION = 1 << 28;
            const ALL = (1 << NAMES.len()) - 1;
        }
    }
}

impl Debug for Privileges {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "({})", self.names().join(", "))
    }
}

/// Privileges in SHOW GRANTS order. Catalogs store the index as a bit, so never reorder them.
const NAMES: [(&str, GrantLevel); 29] = [
    ("SELECT", GrantLevel::Table),
    ("INSERT", GrantLevel::Table),
    ("UPDATE", GrantLevel::Table),
    ("DELETE", GrantLevel::Table),
    ("CREATE", GrantLevel::Table),
    ("DROP", GrantLevel::Table),
    ("RELOAD", GrantLevel::Everywhere),
    ("SHUTDOWN", GrantLevel::Everywhere),
    ("PROCESS", GrantLevel::Everywhere),
    ("FILE", GrantLevel::Everywhere),
    ("REFERENCES", GrantLevel::Table),
    ("INDEX", GrantLevel::Table),
    ("ALTER", GrantLevel::Table),
    ("SHOW DATABASES", GrantLevel::Everywhere),
    ("SUPER", GrantLevel::Everywhere),
    ("CREATE TEMPORARY TABLES", GrantLevel::Database),
    ("LOCK TABLES", GrantLevel::Database),
    ("EXECUTE", GrantLevel::Database),
    ("REPLICATION SLAVE", GrantLevel::Everywhere),
    ("REPLICATION CLIENT", GrantLevel::Everywhere),
    ("CREATE VIEW", GrantLevel::Table),
    ("SHOW VIEW", GrantLevel::Table),
    ("CREATE ROUTINE", GrantLevel::Database),
    ("ALTER ROUTINE", GrantLevel::Database),
    ("CREATE USER", GrantLevel::Everywhere),
    ("EVENT", GrantLevel::Database),
    ("TRIGGER", GrantLevel::Table),
    ("CREATE TABLESPACE", GrantLevel::Everywhere),
    ("GRANT OPTION", GrantLevel::Table),
];

impl Privileges {
    /// Looks up a privilege by case-insensitive name.
    pub fn named(name: &str) -> Option<Self> {
        let place = NAMES.iter().position(|(one, _)| one.eq_ignore_ascii_case(name))?;
        Some(Self(1 << place))
    }

    /// Returns what ALL PRIVILEGES means at this level. It excludes GRANT OPTION.
    pub fn all_on(scope: &Scope) -> Self {
        let least = match scope {
            Scope::Everywhere => GrantLevel::Everywhere,
            Scope::Database(_) => GrantLevel::Database,
            Scope::Table { .. } => GrantLevel::Table,
            Scope::Column { .. } => {
                return Self::SELECT | Self::INSERT | Self::UPDATE | Self::REFERENCES;
            }
        };
        let granted = NAMES.iter().enumerate().filter(|(_, (_, needs))| *needs <= least);
        let all = granted.fold(Self::NONE, |all, (place, _)| all.union(Self(1 << place)));
        all.difference(Self::GRANT_OPTION)
    }

    /// Returns the privilege names in SHOW GRANTS order.
    pub fn names(self) -> Vec<&'static str> {
        let named = NAMES.iter().enumerate().filter(|(place, _)| self.0 & (1 << place) != 0);
        named.map(|(_, (name, _))| *name).collect()
    }
}

/// The level at which privileges are granted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// The global level, `*.*`.
    Everywhere,
    /// All databases that match a pattern. `%` and `_` are wildcards unless backslash-escaped.
    Database(String),
    /// One table.
    Table {
        /// The database name.
        database: String,
        /// The table name.
        table: String,
    },
    /// One column of a table.
    Column {
        /// The database name.
        database: String,
        /// The table name.
        table: String,
        /// The column name, in lower case.
        column: String,
    },
}

impl Display for Scope {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everywhere => f.write_str("*.*"),
            Self::Database(name) => write!(f, "{}.*", quote_identifier(name)),
            Self::Table { database, table } | Self::Column { database, table, .. } => {
                write!(f, "{}.{}", quote_identifier(database), quote_identifier(table))
            }
        }
    }
}

/// Privileges at one level. Displays as the text between GRANT and TO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The granted privileges.
    pub privileges: Privileges,
    /// The level to which they apply.
    pub scope: Scope,
}

impl Display for Grant {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let plain = self.privileges.difference(Privileges::GRANT_OPTION);
        if let Scope::Column { column, .. } = &self.scope {
            let of_column = |name: &str| format!("{name} ({})", quote_identifier(column));
            let names: Vec<String> = plain.names().into_iter().map(of_column).collect();
            return write!(f, "{} ON {}", names.join(", "), self.scope);
        }
        let names = match plain.names() {
            names if names.is_empty() => "USAGE".to_owned(),
            _ if plain == Privileges::all_on(&self.scope) => "ALL PRIVILEGES".to_owned(),
            names => names.join(", "),
        };
        write!(f, "{names} ON {}", self.scope)
    }
}

/// All privileges and roles of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Rights")]
pub struct AccountPrivileges {
    everywhere: Privileges,
    /// Database privileges by name or pattern.
    databases: BTreeMap<String, Privileges>,
    /// Table privileges by database and table name.
    tables: BTreeMap<String, BTreeMap<String, Privileges>>,
    /// The roles granted to the account.
    pub roles: BTreeMap<String, Membership>,
    /// Column privileges by database, table and lowercase column name.
    #[serde(default, with = "Since::<10>")]
    columns: BTreeMap<String, BTreeMap<String, BTreeMap<String, Privileges>>>,
}

/// No privileges.
pub static NOTHING: AccountPrivileges = AccountPrivileges::on_everything(Privileges::NONE);
/// All global privileges, with GRANT OPTION.
pub static EVERYTHING: AccountPrivileges = AccountPrivileges::on_everything(Privileges::ALL);

impl AccountPrivileges {
    const fn on_everything(everywhere: Privileges) -> Self {
        Self {
            everywhere,
            databases: BTreeMap::new(),
            tables: BTreeMap::new(),
            roles: BTreeMap::new(),
            columns: BTreeMap::new(),
        }
    }

    /// Returns all global privileges, with GRANT OPTION.
    pub fn all() -> Self {
        Self::on_everything(Privileges::ALL)
    }

    /// Whether the account has every global privilege, so checks can be skipped.
    pub fn is_all(&self) -> bool {
        self.everywhere == Privileges::ALL
    }

    /// Returns the effective privileges on a database, or on one of its tables.
    pub fn on(&self, database: &str, table: Option<&str>) -> Privileges {
        let tables = self.tables.get(database);
        let own = table.and_then(|table| tables?.get(table)).copied().unwrap_or_default();
        self.everywhere.union(self.of_database(database)).union(own)
    }

    fn columns_of(&self, database: &str, table: &str) -> Option<&BTreeMap<String, Privileges>> {
        self.columns.get(database)?.get(table)
    }

    /// Whether any privilege is granted on individual columns of a table.
    pub fn has_column_grants(&self, database: &str, table: &str) -> bool {
        self.columns_of(database, table).is_some()
    }

    /// Returns the effective privileges on one column.
    pub fn on_column(&self, database: &str, table: &str, column: &str) -> Privileges {
        let own = self.columns_of(database, table).and_then(|all| all.get(&column.to_lowercase()));
        self.on(database, Some(table)).union(own.copied().unwrap_or_default())
    }

    /// Returns the privileges on a table, and those on any of its columns.
    pub fn within_table(&self, database: &str, table: &str) -> Privileges {
        let columns = self.columns_of(database, table).into_iter().flat_map(BTreeMap::values);
        columns.fold(self.on(database, Some(table)), |all, held| all.union(*held))
    }

    /// Returns the global privileges.
    pub fn everywhere(&self) -> Privileges {
        self.everywhere
    }

    /// Whether the database is visible to the account, which needs some privilege in it.
    pub fn reaches(&self, database: &str) -> bool {
        let in_databases = Privileges::all_on(&Scope::Database(String::new()));
        !self.everywhere.difference(Privileges::ALL.difference(in_databases)).is_empty()
            || !self.of_database(database).is_empty()
            || self.tables.contains_key(database)
            || self.columns.contains_key(database)
    }

    /// Returns the database-level privileges. The most specific pattern wins, as in MySQL.
    fn of_database(&self, name: &str) -> Privileges {
        if let Some(own) = self.databases.get(name) {
            return *own;
        }
        let exact = |pattern: &str| {
            let letters = pattern.replace("\\%", "..").replace("\\_", "..");
            letters.find(['%', '_']).unwrap_or(usize::MAX)
        };
        let fitting = self.databases.iter().filter(|(pattern, _)| pattern::matches(pattern, name));
        let best = fitting.max_by_key(|(pattern, _)| exact(pattern));
        best.map(|(_, privileges)| *privileges).unwrap_or_default()
    }

    /// Adds the privileges of `grant`.
    pub fn grant(&mut self, grant: &Grant) {
        if grant.privileges.is_empty() {
            return;
        }
        let held = match &grant.scope {
            Scope::Everywhere => &mut self.everywhere,
            Scope::Database(name) => self.databases.entry(name.clone()).or_default(),
            Scope::Table { database, table } => {
                self.tables.entry(database.clone()).or_default().entry(table.clone()).or_default()
            }
            Scope::Column { database, table, column } => {
                let tables = self.columns.entry(database.clone()).or_default();
                tables.entry(table.clone()).or_default().entry(column.clone()).or_default()
            }
        };
        *held = held.union(grant.privileges);
    }

    /// Removes the privileges of `grant`. Returns false if no grant exists at that level.
    pub fn revoke(&mut self, grant: &Grant) -> bool {
        match &grant.scope {
            Scope::Everywhere => {
                self.everywhere = self.everywhere.difference(grant.privileges);
                return true;
            }
            Scope::Database(name) => {
                let Some(held) = self.databases.get_mut(name) else { return false };
                *held = held.difference(grant.privileges);
            }
            Scope::Table { database, table } => {
                // As on a server, it is also revoked from the table's columns.
                let own = self.tables.get_mut(database).and_then(|tables| tables.get_mut(table));
                let columns = self.columns.get_mut(database).and_then(|all| all.get_mut(table));
                if own.is_none() && columns.is_none() {
                    return false;
                }
                for held in
                    own.into_iter().chain(columns.into_iter().flat_map(BTreeMap::values_mut))
                {
                    *held = held.difference(grant.privileges);
                }
            }
            Scope::Column { database, table, column } => {
                let columns = self.columns.get_mut(database).and_then(|all| all.get_mut(table));
                let Some(held) = columns.and_then(|all| all.get_mut(column)) else { return false };
                *held = held.difference(grant.privileges);
            }
        }
        for tables in self.columns.values_mut() {
            tables.values_mut().for_each(|columns| columns.retain(|_, held| !held.is_empty()));
            tables.retain(|_, columns| !columns.is_empty());
        }
        self.columns.retain(|_, tables| !tables.is_empty());
        self.databases.retain(|_, held| !held.is_empty());
        for tables in self.tables.values_mut() {
            tables.retain(|_, held| !held.is_empty());
        }
        self.tables.retain(|_, tables| !tables.is_empty());
        true
    }

    /// Returns all grants. The global grant comes first, even if it is empty.
    pub fn grants(&self) -> Vec<Grant> {
        let mut grants = vec![Grant { privileges: self.everywhere, scope: Scope::Everywhere }];
        grants.extend(self.databases.iter().map(|(name, privileges)| Grant {
            privileges: *privileges,
            scope: Scope::Database(name.clone()),
        }));
        for (database, tables) in &self.tables {
            grants.extend(tables.iter().map(|(table, privileges)| {
                let (database, table) = (database.clone(), table.clone());
                Grant { privileges: *privileges, scope: Scope::Table { database, table } }
            }));
        }
        for (database, tables) in &self.columns {
            for (table, columns) in tables {
                grants.extend(columns.iter().map(|(column, privileges)| {
                    let [database, table, column] = [database, table, column].map(String::clone);
                    Grant {
                        privileges: *privileges,
                        scope: Scope::Column { database, table, column },
                    }
                }));
            }
        }
        grants
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(privileges: Privileges, scope: Scope) -> Grant {
        Grant { privileges, scope }
    }

    fn table(table: &str) -> Scope {
        Scope::Table { database: "bank".into(), table: table.into() }
    }

    #[test]
    fn names_and_bits_agree() {
        for (name, privilege) in [
            ("select", Privileges::SELECT),
            ("RELOAD", Privileges::RELOAD),
            ("process", Privileges::PROCESS),
            ("FILE", Privileges::FILE),
            ("REFERENCES", Privileges::REFERENCES),
            ("INDEX", Privileges::INDEX),
            ("ALTER", Privileges::ALTER),
            ("SHOW DATABASES", Privileges::SHOW_DATABASES),
            ("SUPER", Privileges::SUPER),
            ("LOCK TABLES", Privileges::LOCK_TABLES),
            ("REPLICATION CLIENT", Privileges::REPLICATION_CLIENT),
            ("CREATE VIEW", Privileges::CREATE_VIEW),
            ("EXECUTE", Privileges::EXECUTE),
            ("SHOW VIEW", Privileges::SHOW_VIEW),
            ("CREATE ROUTINE", Privileges::CREATE_ROUTINE),
            ("ALTER ROUTINE", Privileges::ALTER_ROUTINE),
            ("CREATE USER", Privileges::CREATE_USER),
            ("TRIGGER", Privileges::TRIGGER),
            ("GRANT OPTION", Privileges::GRANT_OPTION),
        ] {
            assert_eq!(Privileges::named(name), Some(privilege), "{name}");
        }
        assert_eq!(Privileges::ALL.names().len(), NAMES.len());
        assert_eq!(Privileges::named("everything"), None);
    }

    #[test]
    fn rights_hold_on_what_is_inside() {
        let mut rights = AccountPrivileges::default();
        assert!(!rights.reaches("bank"));
        rights.grant(&grant(Privileges::SELECT, Scope::Database("bank".into())));
        rights.grant(&grant(Privileges::INSERT, table("transfer")));
        let both = Privileges::SELECT.union(Privileges::INSERT);
        assert!(rights.on("bank", Some("transfer")).contains(both));
        assert!(!rights.on("bank", Some("account")).contains(both));
        assert!(rights.on("bank", None).contains(Privileges::SELECT));
        assert!(rights.on("other", None).is_empty());
        assert!(rights.reaches("bank") && !rights.reaches("other"));
        rights.grant(&grant(Privileges::PROCESS, Scope::Everywhere));
        assert!(!rights.reaches("other"), "it is no right in databases");
        rights.grant(&grant(Privileges::SELECT, Scope::Everywhere));
        assert!(rights.reaches("other") && !rights.is_all());
        assert!(AccountPrivileges::all().is_all());
    }

    #[test]
    fn what_is_revoked_is_gone() {
        let mut rights = AccountPrivileges::default();
        rights.grant(&grant(Privileges::SELECT, table("transfer")));
        let all = |scope: Scope| grant(Privileges::all_on(&scope), scope);
        assert!(!rights.revoke(&all(table("account"))));
        assert!(!rights.revoke(&all(Scope::Database("bank".into()))));
        assert!(rights.revoke(&all(table("transfer"))));
        assert_eq!(rights, AccountPrivileges::default());
    }

    #[test]
    fn of_patterns_the_most_exact_one_holds() {
        let mut rights = AccountPrivileges::default();
        for (pattern, privileges) in [
            ("app%", Privileges::SELECT),
            ("app\\_one", Privileges::UPDATE),
            ("app\\_%", Privileges::INSERT),
        ] {
            rights.grant(&grant(privileges, Scope::Database(pattern.into())));
        }
        assert_eq!(rights.on("application", None), Privileges::SELECT);
        assert_eq!(rights.on("app_two", None), Privileges::INSERT);
        assert_eq!(rights.on("app_one", None), Privileges::UPDATE);
        assert_eq!(rights.on("xapp", None), Privileges::NONE);
    }

    #[test]
    fn grants_read_as_they_are_written() {
        let mut rights = AccountPrivileges::default();
        let scope = Scope::Database("bank".into());
        rights.grant(&grant(Privileges::all_on(&scope), scope));
        let some = Privileges::DELETE.union(Privileges::SELECT).union(Privileges::GRANT_OPTION);
        rights.grant(&grant(some, table("odd`one")));
        let texts: Vec<String> = rights.grants().iter().map(ToString::to_string).collect();
        let expected =
            ["USAGE ON *.*", "ALL PRIVILEGES ON `bank`.*", "SELECT, DELETE ON `bank`.`odd``one`"];
        assert_eq!(texts, expected);
    }
}
