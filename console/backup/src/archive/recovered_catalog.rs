//! What a recovered cluster takes from the original's catalog. The archive stores a snapshot whenever
//! any of that changes. No I/O.

use shardline_admin::records::{APPROVAL_POLICY, DEFAULTS, RULE_SETTINGS};
use shardline_model::{
    access::Access,
    catalog::Catalog,
    event::{self, Event},
    function,
    id::Epoch,
};
use std::{collections::BTreeMap, sync::Arc};

/// The inherited kinds of records. Schedules, alarm receivers and the rest belong to the original.
const KINDS: [&str; 11] = [
    function::KIND,
    event::KIND,
    "event scheduler stopped",
    "rotation",
    "restored-table",
    "config",
    DEFAULTS,
    APPROVAL_POLICY,
    RULE_SETTINGS,
    shardline_policy::POLICIES,
    shardline_policy::RULES,
];

/// Returns the catalog without what belongs to the original cluster alone.
pub(super) fn inherited(catalog: &Catalog) -> Catalog {
    let records = catalog.records.iter().filter(|(kind, _)| KINDS.contains(&kind.as_str()));
    Catalog {
        barrier: None,
        table_locks: BTreeMap::new(),
        handovers: BTreeMap::new(),
        records: Arc::new(records.map(|(kind, all)| (kind.clone(), all.clone())).collect()),
        ..catalog.clone()
    }
}

/// Returns a value that is equal for two catalogs if one snapshot serves for both.
pub(super) fn essence(catalog: &Catalog) -> Catalog {
    let mut essence = Catalog {
        epoch: Epoch::default(),
        planned: Epoch::default(),
        access: Arc::new(Access { audit: Arc::default(), ..Access::clone(&catalog.access) }),
        handovers: catalog.handovers.clone(),
        supervision: Arc::default(),
        under: None,
        ..inherited(catalog)
    };

    // An execution needs no snapshot, because a recovered cluster skips all that are overdue.
    let events = Arc::make_mut(&mut essence.records).get_mut(event::KIND);
    for record in events.into_iter().flat_map(BTreeMap::values_mut) {
        let Ok(event) = serde_json::from_str(&record.text) else { continue };
        let definition = Event { next_unix_s: None, last_executed: None, ..event };
        record.text = serde_json::json!(definition).to_string().into();
        record.version = Epoch::default();
    }
    essence
}
