//! Keeps the readers of a standby from tables that are incomplete, or ahead of the others. No I/O.

use crate::{Imports, SessionFacts, admit::Denial};
use parking_lot::Mutex;
use shardline_error::SqlError;
use shardline_model::{
    catalog::Catalog,
    id::Epoch,
    import::{ImportRoute, JOBS, Side, Unready},
};
use shardline_router::{call_dependencies::used_tables, named_tables::NamedTables};
use std::{collections::BTreeMap, sync::Arc};

/// A database and a table.
type Name = (String, String);

/// A statement that the cluster's copies would answer.
#[derive(Clone, Copy)]
pub struct CopyAccess<'a> {
    /// Its text, if it reads rows.
    pub query: Option<&'a [u8]>,
    /// The catalog that it was planned with.
    pub catalog: &'a Catalog,
    /// Its session.
    pub session: SessionFacts<'a>,
    /// The epoch at which its transaction first reached a server.
    pub began: Option<Epoch>,
}

/// What a proxy has seen of the copies that it serves, by import.
#[derive(Debug, Default)]
pub struct Standbys(Mutex<BTreeMap<u32, Arc<Observed>>>);

#[derive(Clone, Debug)]
struct Observed {
    /// The version of the import's record.
    version: Epoch,
    unready: Unready,
    /// For each table that was unready, the first version in which it was seen ready again. `None` is all.
    ready_since: BTreeMap<Option<Name>, Epoch>,
}

impl Observed {
    fn followed_by(&self, unready: Unready, version: Epoch, latest: Epoch) -> Self {
        let mut ready_since = self.ready_since.clone();
        match &self.unready {
            Unready::All => ready_since.extend([(None, latest)]),
            Unready::Tables(names) => {
                ready_since.extend(names.iter().map(|it| (Some(it.clone()), latest)));
            }
        }
        Self { version, unready, ready_since }
    }

    /// Whether a transaction that began at `began` may have a snapshot in which a table was unready.
    fn is_too_old(&self, began: Option<Epoch>, table: &Name) -> bool {
        let since = [None, Some(table.clone())].map(|it| self.ready_since.get(&it).copied());
        began.is_some() && since.iter().any(|it| *it > began)
    }

    fn admits_all(&self, began: Option<Epoch>) -> bool {
        self.unready == Unready::Tables(Vec::new())
            && began.is_none_or(|began| self.ready_since.values().all(|it| *it <= began))
    }
}

impl Standbys {
    /// Checks a statement. It must see every one that may open a snapshot.
    ///
    /// # Errors
    /// The statement must wait, or is refused.
    pub fn admit(&self, imports: &Imports, access: CopyAccess<'_>) -> Result<(), Denial> {
        let routes = imports.all.iter().map(|it| &it.route);
        for route in routes.filter(|it| it.serving == Side::Source && !it.passes_through) {
            let Some(observed) = self.observe(route.id, access.catalog) else { continue };
            if let Some(sql) = access.query.filter(|_| !observed.admits_all(access.began)) {
                check_tables(route, &observed, sql, access)?;
            }
        }
        Ok(())
    }

    fn observe(&self, id: u32, catalog: &Catalog) -> Option<Arc<Observed>> {
        let record = catalog.records.get(JOBS)?.get(&id.to_string())?;
        let (version, mut all) = (record.version, self.0.lock());
        let known = all.get(&id);
        if let Some(known) = known.filter(|it| it.version == version) {
            return Some(known.clone());
        }

        let unready = Unready::of_job(&record.text);
        let observed = Arc::new(match known {
            // A statement may have an older catalog than the one before it.
            Some(known) => known.followed_by(unready, version, known.version.max(version)),
            None => Observed { version, unready, ready_since: BTreeMap::new() },
        });
        all.insert(id, observed.clone());
        Some(observed)
    }
}

fn check_tables(
    route: &ImportRoute,
    observed: &Observed,
    sql: &[u8],
    CopyAccess { catalog, session, began, .. }: CopyAccess<'_>,
) -> Result<(), Denial> {
    let mut names = NamedTables::of(sql, &session.view).unwrap_or_default();
    names.tables.retain(|it| !(session.is_temporary)(it));
    for table in used_tables(names, catalog).into_iter().filter(|it| route.has(&it.0)) {
        let error = || SqlError::being_copied(&table.0, &table.1, route.id);
        match &observed.unready {
            Unready::All => return Err(Denial::Refused(error())),
            Unready::Tables(names) if names.contains(&table) => {
                return Err(Denial::BeingCopied(error()));
            }
            Unready::Tables(_) if observed.is_too_old(began, &table) => {
                return Err(Denial::Refused(SqlError::table_definition_changed()));
            }
            Unready::Tables(_) => {}
        }
    }
    Ok(())
}
