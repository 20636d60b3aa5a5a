//! The replicas whose rows differed from their primary's at their seeding or in the last data check, or that
//! a manual repair may have changed. Their GTIDs do not show that, and only the operator can tell which server is right.

use crate::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    id::Epoch,
};

/// The kind of the records. Each has a server's `host:port` as its name, and its primary's at that time as
/// its text. The servers without a record have the same rows, whichever is the primary.
const KIND: &str = "differing-replicas";

fn place(address: &ServerAddress) -> String {
    format!("{}:{}", address.host, address.port)
}

fn version(catalog: &Catalog, name: &str) -> Option<Epoch> {
    Some(catalog.records.get(KIND)?.get(name)?.version)
}

/// Whether the replica `name` may differ from the shard's current primary. Once the operator has promoted a
/// replica that differed, all others do.
pub fn differs(catalog: &Catalog, shard: &Shard, name: &str) -> bool {
    version(catalog, name).or_else(|| version(catalog, &place(&shard.primary))).is_some()
}

/// The replicas of a shard that are not known to differ.
pub fn exact_replicas<'c>(
    catalog: &'c Catalog,
    shard: &'c Shard,
) -> impl Iterator<Item = &'c ServerAddress> {
    shard.replicas.iter().filter(|it| !differs(catalog, shard, &place(it)))
}

/// The changes, in order, that record the result of comparing the replica `name` with its primary.
pub fn record(catalog: &Catalog, shard: &Shard, name: &str, differs: bool) -> Vec<Change> {
    let primary = place(&shard.primary);
    let mark = |name: &str| {
        let (kind, name, text) = (KIND.to_owned(), name.to_owned(), primary.clone());
        version(catalog, &name).is_none().then_some(Change::PutRecord {
            kind,
            name,
            from: None,
            text,
        })
    };
    if differs {
        return Vec::from_iter(mark(name));
    }

    let mut changes = Vec::new();
    // The primary's record stood for all of its replicas.
    if let Some(clear_primary) = forget(catalog, &primary) {
        let others = shard.replicas.iter().map(place).filter(|it| it != name);
        changes.extend(others.filter_map(|it| mark(&it)));
        changes.push(clear_primary);
    }
    changes.extend(forget(catalog, name));
    changes
}

/// The change that drops what is known of a server's earlier rows, if anything is.
pub fn forget(catalog: &Catalog, name: &str) -> Option<Change> {
    Some(Change::DropRecord {
        kind: KIND.to_owned(),
        name: name.to_owned(),
        from: version(catalog, name)?,
    })
}
