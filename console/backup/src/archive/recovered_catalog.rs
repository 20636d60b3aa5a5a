//! What a recovered cluster takes from the original's catalog. The archive stores a snapshot whenever
//! any of that changes. No I/O.

use shardline_admin::records::{
    ACCEPTED_LOSSES, APPROVAL_POLICY, COUNTER_MARKS, DEFAULTS, RESTORED_TABLES, ROTATION,
    RULE_SETTINGS, SETTINGS,
};
use shardline_model::{
    access::Access,
    catalog::Catalog,
    event::{self, Event},
    function,
    id::Epoch,
    import::ROUTES,
    repair::lost_commits,
};
use std::{collections::BTreeMap, sync::Arc};

/// The inherited kinds of records. Schedules, alarm receivers and the rest belong to the original.
const KINDS: [&str; 13] = [
    function::KIND,
    event::KIND,
    event::STOPPED,
    ROTATION,
    RESTORED_TABLES,
    COUNTER_MARKS,
    ACCEPTED_LOSSES,
    SETTINGS,
    DEFAULTS,
    APPROVAL_POLICY,
    RULE_SETTINGS,
    shardline_policy::POLICIES,
    shardline_policy::RULES,
];

/// Returns the catalog without what belongs to the original cluster alone.
pub(super) fn inherited(catalog: &Catalog) -> Catalog {
    // The recovered data needs the repairs that were pending at its time.
    let is_inherited = |kind: &str| KINDS.contains(&kind) || lost_commits::KINDS.contains(&kind);
    let records = catalog.records.iter().filter(|(kind, _)| is_inherited(kind));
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

    // A recovery warns of databases that were still being imported.
    if let Some(routes) = catalog.records.get(ROUTES) {
        Arc::make_mut(&mut essence.records).insert(ROUTES.to_owned(), routes.clone());
    }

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

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::repair::lost_commits::{REPAIR_VERSION, Stage};
    use shardline_model::{id::ShardId, record::Record};

    #[test]
    fn a_pending_repair_is_archived_and_inherited() {
        let intact = Catalog { version: REPAIR_VERSION, ..Catalog::default() };
        let mut marked = intact.clone();
        for (kind, text) in [("lost-commits", "{}"), ("schema-repaired", "7")] {
            let record = Record { version: Epoch(7), text: text.into() };
            Arc::make_mut(&mut marked.records).insert(kind.into(), [("1".into(), record)].into());
        }

        assert_ne!(essence(&marked), essence(&intact));
        assert!(Stage::Rows.is_pending(&inherited(&marked), ShardId(1)));
        assert!(!Stage::Schema.is_pending(&inherited(&marked), ShardId(1)));
    }
}
