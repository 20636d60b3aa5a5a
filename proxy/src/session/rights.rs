//! What the session's account may do. Servers are asked by accounts of the proxy's own, so it is looked at here,
//! before anything reaches them.

use super::Session;
use crate::{error::SqlError, peers::PEER_USER};
use shardline_model::{
    catalog::Catalog,
    id::Epoch,
    rights::{self as held, Privileges},
    roles::Held,
};
use shardline_router::{
    rights::{self, Need},
    template::Template,
};

/// Whether an account may do everything, as of a version of the catalog.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    planned: Epoch,
    is_free: bool,
}

impl Session {
    /// Whether the account may do everything, so that nothing has to be asked. Most may.
    #[inline]
    pub(super) fn may_everything(&mut self, catalog: &Catalog) -> bool {
        match self.known_rights {
            Some(known) if known.planned == catalog.planned => known.is_free,
            _ => {
                let is_free = self.rights(catalog).is_all();
                self.known_rights = Some(Known { planned: catalog.planned, is_free });
                is_free
            }
        }
    }

    /// With those of the roles that the session has taken on.
    pub(super) fn rights<'c>(&self, catalog: &'c Catalog) -> Held<'c> {
        match self.user == PEER_USER {
            true => Held::own(&held::EVERYTHING),
            false => catalog.rights_of(&self.user, &self.roles),
        }
    }

    /// Whether the account may do something everywhere.
    pub(super) fn may(&self, privileges: Privileges) -> bool {
        self.rights(&self.catalog()).everywhere().has(privileges)
    }

    /// Refuses a statement that the account may not run; `template` is that of the text.
    pub(super) fn check_template(
        &self,
        template: &Template,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        // What a statement needs is not even asked for those who may do everything.
        if self.rights(catalog).is_all() {
            return Ok(());
        }
        self.check_needs(template.needs(sql, &self.view(), catalog), catalog)
    }

    /// The same for a text that reads views: rights on these are enough, whatever is inside.
    pub(super) fn check_text(&self, sql: &[u8], catalog: &Catalog) -> Result<(), SqlError> {
        if self.rights(catalog).is_all() {
            return Ok(());
        }
        let needs = rights::needs(sql, &self.view(), catalog);
        self.check_needs(&needs.map_err(|refusal| SqlError::refused(&refusal))?, catalog)
    }

    /// Refuses to show what is in a database in which the account has no right at all.
    pub(super) fn check_reach(&self, database: &str, catalog: &Catalog) -> Result<(), SqlError> {
        self.check_needs(&[Need::Any { database: database.to_owned() }], catalog)
    }

    pub(super) fn check_needs(&self, needs: &[Need], catalog: &Catalog) -> Result<(), SqlError> {
        let rights = self.rights(catalog);
        if rights.is_all() {
            return Ok(());
        }
        needs.iter().try_for_each(|need| self.check_need(need, &rights))
    }

    fn check_need(&self, need: &Need, rights: &Held<'_>) -> Result<(), SqlError> {
        match need {
            Need::Everywhere(wanted) => match wanted.without(rights.everywhere()) {
                Privileges::NONE => Ok(()),
                missing => Err(SqlError::denied_everywhere(&missing.names())),
            },
            Need::Database { name, privileges } => match rights.on(name, None).has(*privileges) {
                true => Ok(()),
                false => Err(SqlError::denied_on_database(&self.user, name)),
            },
            Need::Table { name, .. } if self.temporary.has(name) => Ok(()),
            Need::Table { name, privileges } => {
                let missing = privileges.without(rights.on(&name.database, Some(&name.table)));
                match missing.names().first() {
                    None => Ok(()),
                    Some(_) if missing.has(Privileges::LOCK_TABLES) => {
                        Err(SqlError::denied_on_database(&self.user, &name.database))
                    }
                    Some(command) => {
                        let account = (self.user.as_str(), self.host.as_str());
                        Err(SqlError::denied_on_table(
                            command,
                            account,
                            &name.database,
                            &name.table,
                        ))
                    }
                }
            }
            Need::Function { name } => {
                let execute = Privileges::named("EXECUTE").unwrap_or(Privileges::ALL);
                match rights.on(&name.database, None).has(execute) {
                    true => Ok(()),
                    false => {
                        let account = (self.user.as_str(), self.host.as_str());
                        Err(SqlError::denied_on_routine(account, &name.database, &name.table))
                    }
                }
            }
            Need::Any { database } => match rights.reaches(database) {
                true => Ok(()),
                false => Err(SqlError::denied_on_database(&self.user, database)),
            },
        }
    }
}
