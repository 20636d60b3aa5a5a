//! Whether any view or function runs as an account with limited privileges. If none does, the
//! statements of an account with all privileges need no check.

use parking_lot::Mutex;
use shardline_model::{
    catalog::Catalog,
    definer::Definer,
    function::{self, FunctionDependencies},
    id::Epoch,
};
use std::collections::BTreeMap;

/// The cached result for one catalog version, shared by all sessions.
#[derive(Debug, Default)]
pub(crate) struct LimitedDefiners(Mutex<Option<(Epoch, bool)>>);

impl LimitedDefiners {
    pub(crate) fn exist(&self, catalog: &Catalog) -> bool {
        let catalog = catalog.under.as_deref().unwrap_or(catalog);
        let mut known = self.0.lock();
        match *known {
            Some((planned, exist)) if planned == catalog.planned => exist,
            _ => known.insert((catalog.planned, find(catalog))).1,
        }
    }
}

fn find(catalog: &Catalog) -> bool {
    let is_limited = |definer: &Option<Definer>| {
        let account = definer.as_ref().and_then(Definer::runs_as);
        account.is_some_and(|account| !catalog.effective_privileges(account, &[]).is_all())
    };
    let records = catalog.records.get(function::KIND).into_iter().flat_map(|all| all.values());
    let mut functions = records
        .filter_map(|record| {
            serde_json::from_str::<BTreeMap<String, FunctionDependencies>>(&record.text).ok()
        })
        .flat_map(BTreeMap::into_values);
    catalog.tables().any(|table| is_limited(&table.definer))
        || functions.any(|uses| is_limited(&uses.definer))
}
