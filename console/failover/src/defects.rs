//! Finds what the candidates for promotion lack although their GTIDs do not show it. No I/O.

use crate::{candidates::Candidate, missing_tables::TableNames};
use shardline_model::{
    catalog::{Catalog, Shard, Table, TableKind},
    differing_replicas::differs,
    schema::SchemaObject,
    sql::quote_qualified,
};

/// Sets each candidate's defect. `tables` has their tables, in the same order.
pub(crate) fn mark(all: &mut [Candidate], tables: &[TableNames], catalog: &Catalog, shard: &Shard) {
    let servers = || all.iter().zip(tables);
    let defect = |(one, own): (&Candidate, &TableNames)| {
        if differs(catalog, shard, &one.name) {
            return Some(difference(&one.name));
        }
        // A server that lags may not have created the table yet.
        let mut earlier = servers().filter(|it| one.status.history.contains(&it.0.status.history));
        earlier.find_map(|(other, theirs)| {
            let is_ahead = !other.status.history.contains(&one.status.history);
            let mut absent = theirs.absent_from(own, catalog);
            let table = absent.find(|it| !is_ahead || !may_be_dropped(it, catalog, shard))?;
            let table = quote_qualified(&table.database, &table.name);
            Some(format!("{} has lost table {table}", one.name))
        })
    };
    let defects: Vec<_> = servers().map(defect).collect();
    all.iter_mut().zip(defects).for_each(|(one, defect)| one.defect = defect);
}

/// Whether a transaction may have dropped or renamed a table of the catalog on this shard.
fn may_be_dropped(table: &Table, catalog: &Catalog, shard: &Shard) -> bool {
    let object = SchemaObject::Table(table.database.clone(), table.name.clone());
    catalog.schema_change_of(&object).is_some()
        || matches!(table.kind, TableKind::Single { shard: home } if home != shard.id)
}

/// Why a replica that may differ is promoted only if the operator names it.
pub(crate) fn difference(name: &str) -> String {
    format!("the data check has not passed for {name}, whose rows may differ from the primary's")
}
