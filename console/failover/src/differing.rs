//! The replicas whose rows differed from their primary's at their seeding or in the last data check, or that
//! a manual repair may have changed. Their GTIDs do not show that, and only the operator can tell which server is right.

use shardline_admin::server::place;
use shardline_model::{
    catalog::{Catalog, Shard},
    change::Change,
};

/// The kind of the records. Each has a replica's `host:port` as its name, and its primary's as its text.
const KIND: &str = "differing-replicas";

/// Whether the replica `name` may differ from the shard's current primary.
pub fn differs(catalog: &Catalog, shard: &Shard, name: &str) -> bool {
    let record = catalog.records.get(KIND).and_then(|all| all.get(name));
    record.is_some_and(|it| *it.text == place(&shard.primary))
}

/// Why such a replica is promoted only if the operator names it.
pub(crate) fn finding(name: &str) -> String {
    format!("the data check has not passed for {name}, whose rows may differ from the primary's")
}

/// The change that records the result of comparing the replica `name`; `None` if it is known.
pub fn record(catalog: &Catalog, shard: &Shard, name: String, differs: bool) -> Option<Change> {
    let old = catalog.records.get(KIND).and_then(|all| all.get(&name));
    let (kind, from, text) = (KIND.to_owned(), old.map(|it| it.version), place(&shard.primary));
    if !differs {
        return Some(Change::DropRecord { kind, name, from: from? });
    }
    old.is_none_or(|it| *it.text != text).then_some(Change::PutRecord { kind, name, from, text })
}
