//! Expands privilege requirements through views and stored functions, following MySQL's rules for
//! definers and invokers.

use super::{PrivilegeCollector, PrivilegeRequirement, own_needs};
use crate::{
    expand,
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    plan::TableName,
    table_refs,
    view::SessionView,
};
use shardline_model::{
    catalog::{Catalog, Table},
    definer::Definer,
    function::FunctionDependencies,
    privileges::Privileges,
};

/// The privileges that change rows.
const WRITES: Privileges = Privileges::INSERT.union(Privileges::UPDATE).union(Privileges::DELETE);

/// Appends the requirements of the views and functions in `needs`. Each is visited once, so this
/// terminates even for circular definitions.
pub(super) fn with_nested(
    mut needs: Vec<PrivilegeRequirement>,
    mode: SqlMode,
    catalog: &Catalog,
) -> Vec<PrivilegeRequirement> {
    let base = catalog.under.as_deref().unwrap_or(catalog);
    // LOCK TABLES needs its privilege on every table that it reaches.
    let locks = needs.iter().any(
        |need| matches!(need, PrivilegeRequirement::Table { privileges, .. } if privileges.contains(Privileges::LOCK_TABLES)),
    );
    let mut next = 0;
    while let Some(need) = needs.get(next).cloned() {
        next += 1;
        let (account, view, need, within) = match need {
            PrivilegeRequirement::Nested { account, view, need } => (account, view, *need, base),
            need => (None, None, need, catalog),
        };
        let (definer, view, inner) = match &need {
            PrivilegeRequirement::Table { name, privileges }
            | PrivilegeRequirement::BaseTable { name, privileges } => {
                let table = within.table(&name.database, &name.table);
                let Some((table, definer)) =
                    table.and_then(|one| Some((one, one.definer.clone()?)))
                else {
                    continue;
                };
                let writes = privileges.difference(Privileges::ALL.difference(WRITES));
                let shows = privileges.contains(Privileges::SHOW_VIEW)
                    || privileges.contains(Privileges::CREATE);
                if shows || (writes.is_empty() && !privileges.contains(Privileges::SELECT)) {
                    continue;
                }
                (Some(definer), view.or(Some(name.clone())), of_view(table, writes, mode, base))
            }
            PrivilegeRequirement::Function { name } => {
                let Some(uses) = catalog.function(&name.database, &name.table) else { continue };
                // Its definer needs EXECUTE on it, too.
                let definer = uses.definer.clone();
                (definer, view, [vec![need.clone()], of_function(uses, catalog)].concat())
            }
            _ => continue,
        };
        let account = definer.as_ref().and_then(Definer::runs_as).map(str::to_owned).or(account);
        let is_function = matches!(need, PrivilegeRequirement::Function { .. });
        // The first requirement is that the definer exists.
        for mut need in
            std::iter::once(PrivilegeRequirement::Everywhere(Privileges::NONE)).chain(inner)
        {
            if let (true, PrivilegeRequirement::Table { privileges, .. }) = (locks, &mut need) {
                *privileges = privileges.union(Privileges::LOCK_TABLES);
            }
            // MariaDB locks a function's tables with the privileges of the session.
            let by_session =
                (locks && is_function && matches!(need, PrivilegeRequirement::Table { .. }))
                    .then_some(None);
            for account in std::iter::once(account.clone()).chain(by_session) {
                let nested = PrivilegeRequirement::Nested {
                    account,
                    view: view.clone(),
                    need: need.clone().into(),
                };
                if !needs.contains(&nested) {
                    needs.push(nested);
                }
            }
        }
    }
    needs
}

impl PrivilegeCollector<'_> {
    /// Returns the nested requirements of using a view with `privileges`; empty for a table.
    fn behind_view(&self, name: &TableName, privileges: Privileges) -> Vec<PrivilegeRequirement> {
        let used = vec![PrivilegeRequirement::Table { name: name.clone(), privileges }];
        with_nested(used, self.view.sql_mode, self.catalog).split_off(1)
    }

    /// A multiple-table UPDATE opens each of its views for update, even one that it only reads.
    pub(super) fn of_view_in_update(&mut self, name: &TableName) {
        self.behind_view(name, Privileges::UPDATE).into_iter().for_each(|need| self.add(need));
    }

    /// Listing a view's columns resolves the functions that it calls, also for the session's account.
    pub(super) fn of_listed_view(&mut self, name: &TableName) {
        for nested in self.behind_view(name, Privileges::SELECT) {
            if let PrivilegeRequirement::Nested { need, .. } = &nested
                && matches!(**need, PrivilegeRequirement::Function { .. })
            {
                self.add(PrivilegeRequirement::clone(need));
                self.add(nested);
            }
        }
    }

    /// A plan shows a view's tables, so the session's own account must be allowed to read them.
    pub(super) fn of_explained_view(&mut self, view: &TableName) {
        for need in self.behind_view(view, Privileges::SELECT) {
            let PrivilegeRequirement::Nested { need, .. } = need else { continue };
            let PrivilegeRequirement::Table { name, mut privileges } = *need else { continue };
            if self.catalog.table(&name.database, &name.table).is_some_and(|one| one.is_view()) {
                privileges = privileges.union(Privileges::SHOW_VIEW);
            }
            let need = PrivilegeRequirement::Table { name, privileges }.into();
            self.add(PrivilegeRequirement::Nested {
                account: None,
                view: Some(view.clone()),
                need,
            });
        }
    }
}

/// Returns the requirements of a view's query, plus `writes` on the tables it can update.
fn of_view(
    view: &Table,
    writes: Privileges,
    mode: SqlMode,
    catalog: &Catalog,
) -> Vec<PrivilegeRequirement> {
    let select = expand::select(view.view.as_deref().unwrap_or_default());
    let sql_mode = SqlMode { server_version: mode.server_version, ..SqlMode::default() };
    let session =
        SessionView { database: Some(&view.database), sql_mode, ..SessionView::default() };
    let read = own_needs(select.as_bytes(), &session, catalog).ok();
    let Some((mut needs, pieces)) = read.zip(Pieces::of(select.as_bytes(), sql_mode).ok()) else {
        return vec![PrivilegeRequirement::Everywhere(Privileges::ALL)];
    };
    if !writes.is_empty() {
        let tables = table_refs::tables(&pieces);
        let outer = tables.iter().filter(|name| !is_in_subquery(&pieces, name.start));
        let names = outer.filter_map(|name| table_refs::named(&pieces, name, Some(&view.database)));
        needs.extend(names.map(|(database, table)| PrivilegeRequirement::Table {
            name: TableName { database, table },
            privileges: writes,
        }));
    }
    needs
}

pub(super) fn is_in_subquery(pieces: &Pieces<'_>, index: usize) -> bool {
    (1..index).any(|open| {
        pieces.is(open, TokenKind::LeftParen)
            && pieces.is_any_word(open + 1, &["SELECT", "WITH"])
            && pieces.after_parenthesis(open) > index
    })
}

fn of_function(uses: FunctionDependencies, catalog: &Catalog) -> Vec<PrivilegeRequirement> {
    let name = |(database, table)| TableName { database, table };
    let tables = uses.tables.into_iter().map(name);
    // A server would run the writes with the privileges of the proxy's account.
    let writes = Privileges::INSERT.union(Privileges::UPDATE).union(Privileges::DELETE);
    let privileges =
        if uses.writes { writes.union(Privileges::SELECT) } else { Privileges::SELECT };
    let tables = tables.map(|name| PrivilegeRequirement::Table { name, privileges });
    let calls = uses.calls.into_iter().map(name).filter_map(|name| {
        if name.table.eq_ignore_ascii_case("LOAD_FILE") {
            return Some(PrivilegeRequirement::Everywhere(Privileges::FILE));
        }
        catalog
            .function(&name.database, &name.table)
            .map(|_| PrivilegeRequirement::Function { name })
    });
    tables.chain(calls).collect()
}
