//! Privilege checks for the session's account. Servers see only the proxy's backend accounts, so
//! privileges are enforced here, before a statement reaches them.

use crate::{cluster::peers::PEER_USER, session::Session};
use shardline_accounts::check::{check, check_execute, definer_rights};
use shardline_error::SqlError;
use shardline_model::{
    account::AccountName,
    catalog::Catalog,
    definer::Definer,
    id::Epoch,
    privileges::{self as held, Privileges},
    roles::EffectivePrivileges,
};
use shardline_router::{
    definer::Clauses,
    plan::{Refusal, TableName},
    privileges::{self, PrivilegeRequirement},
    template::Template,
};

/// Whether the account is exempt from privilege checks, cached for one catalog version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CachedExemption {
    planned: Epoch,
    is_free: bool,
}

impl Session {
    /// Whether privilege checks can be skipped, as they can for most accounts. Cached.
    #[inline]
    pub(super) fn is_exempt_from_checks(&mut self, catalog: &Catalog) -> bool {
        match self.known_rights {
            Some(known) if known.planned == catalog.planned => known.is_free,
            _ => {
                let is_free = self.needs_no_check(catalog);
                self.known_rights = Some(CachedExemption { planned: catalog.planned, is_free });
                is_free
            }
        }
    }

    pub(crate) fn needs_no_check(&self, catalog: &Catalog) -> bool {
        self.privileges(catalog).is_all() && !self.exec.shared.limited_definers.exist(catalog)
    }

    /// Returns the effective privileges, including those of the active roles.
    pub(crate) fn privileges<'c>(&self, catalog: &'c Catalog) -> EffectivePrivileges<'c> {
        match self.user == PEER_USER {
            true => EffectivePrivileges::own(&held::EVERYTHING),
            false => match self.programs.definer() {
                Some(definer) => definer_rights(catalog, definer),
                None => catalog.effective_privileges(&self.account, &self.roles),
            },
        }
    }

    /// The account whose privileges apply: a running procedure's definer, or the session's own.
    pub(crate) fn current_user(&self) -> &str {
        self.programs.definer().unwrap_or(&self.account)
    }

    /// The definer of a new view or routine. A restore runs as no account, so an object that its
    /// backup has without a definer stays without one.
    pub(crate) fn definer_of(&self, clauses: Clauses) -> Option<Definer> {
        let has_account = clauses.account.is_some() || self.current_user() != PEER_USER;
        has_account
            .then(|| clauses.in_catalog(&self.exec.catalog()).or_default(self.current_user()))
    }

    /// Runs the following statements as a procedure's definer, or as the session's account again.
    /// Returns the previous definer.
    pub(crate) fn set_definer(&mut self, definer: Option<String>) -> Option<String> {
        let previous = self.programs.replace_definer(definer);
        self.known_rights = None;
        self.exec.values_mut().current_user = AccountName::of(self.current_user()).to_string();
        previous
    }

    /// Refuses a procedure that the current account, or the definer it runs as, may not execute.
    pub(crate) fn check_execute(
        &self,
        name: &TableName,
        definer: Option<&Definer>,
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        check_execute(name, &self.privileges(catalog), (self.current_user(), &self.host))?;
        match definer.and_then(Definer::runs_as) {
            Some(user) if !catalog.users.contains_key(user) => Err(SqlError::no_such_definer(user)),
            Some(user) => check_execute(name, &definer_rights(catalog, user), (user, "%")),
            None => Ok(()),
        }
    }

    /// Whether the account has these global privileges.
    pub(crate) fn may(&self, privileges: Privileges) -> bool {
        self.privileges(&self.exec.catalog()).everywhere().contains(privileges)
    }

    /// Checks the privileges for `sql`, whose template is `template`. Returns whether the backend
    /// connection needs its privileged role.
    pub(super) fn check_template(
        &self,
        template: &Template,
        sql: &[u8],
        catalog: &Catalog,
    ) -> Result<bool, SqlError> {
        // Do not even compute the required privileges for an exempt account.
        if self.needs_no_check(catalog) {
            return Ok(true);
        }
        self.check_statement(template.needs(sql, &self.view(), catalog), catalog)
    }

    /// Checks a text that has no template, and chooses the backend role for it.
    pub(crate) fn check_text(&mut self, sql: &[u8], catalog: &Catalog) -> Result<(), SqlError> {
        let is_checked = !self.needs_no_check(catalog);
        self.check_resolved(
            is_checked.then(|| privileges::required_privileges(sql, &self.view(), catalog)),
            catalog,
        )
    }

    /// Checks the privileges that a statement needs, and chooses the backend role for it. `None`
    /// means that the session is exempt from checks.
    pub(crate) fn check_resolved(
        &mut self,
        needs: Option<Result<Vec<PrivilegeRequirement>, Refusal>>,
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        let privileged = match needs {
            None => true,
            Some(Ok(needs)) => self.check_statement(&needs, catalog)?,
            Some(Err(_)) if self.privileges(catalog).is_all() => true,
            Some(Err(refusal)) => return Err(SqlError::refused(&refusal)),
        };
        self.exec.state_mut().set_privileged(privileged);
        Ok(())
    }

    fn check_statement(
        &self,
        needs: &[PrivilegeRequirement],
        catalog: &Catalog,
    ) -> Result<bool, SqlError> {
        self.check_needs(needs, catalog)?;
        // SUPER may set restricted session variables, which every later statement carries.
        let is_super = self.privileges(catalog).everywhere().contains(Privileges::SUPER);
        Ok(is_super || needs.iter().any(PrivilegeRequirement::needs_backend_role))
    }

    /// Rejects access to a database on which the account has no privilege at all.
    pub(crate) fn check_reach(&self, database: &str, catalog: &Catalog) -> Result<(), SqlError> {
        self.check_needs(&[PrivilegeRequirement::Any { database: database.to_owned() }], catalog)
    }

    pub(crate) fn check_needs(
        &self,
        needs: &[PrivilegeRequirement],
        catalog: &Catalog,
    ) -> Result<(), SqlError> {
        let rights = self.privileges(catalog);
        let account = (self.current_user(), self.host.as_str());
        needs.iter().try_for_each(|need| match need {
            PrivilegeRequirement::Nested { account: definer, view, need } => {
                let checked = match definer {
                    _ if view.is_none() && self.is_of_temporary(need) => Ok(()),
                    None => check(need, &rights, account),
                    Some(name) if !catalog.users.contains_key(name) => {
                        return Err(SqlError::no_such_definer(name));
                    }
                    Some(name) => check(need, &definer_rights(catalog, name), (name, "%")),
                };
                // The client must not learn what the view reads.
                checked.map_err(|error| match view {
                    Some(view) => SqlError::view_invalid(&view.database, &view.table),
                    None => error,
                })
            }
            _ if rights.is_all() || self.is_of_temporary(need) => Ok(()),
            _ => check(need, &rights, account),
        })
    }

    /// A session needs no privilege on its own temporary tables.
    fn is_of_temporary(&self, need: &PrivilegeRequirement) -> bool {
        matches!(need, PrivilegeRequirement::Table { name, .. }
            | PrivilegeRequirement::Columns { name, .. } | PrivilegeRequirement::AnyOnTable { name } | PrivilegeRequirement::Listing { name } if self.exec.temporary().has(name))
    }
}
