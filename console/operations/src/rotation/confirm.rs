//! Confirms a rule without an operator: for a table that a client creates under it, and for one from
//! which it deletes nothing yet.

use super::expired_rows;
use crate::Operations;
use jiff::civil::Date;
use shardline_config::{
    planner::{
        confirmations::{Confirmations, created_tables},
        rotated_tables,
    },
    rotation::{RotationSpec, Rotations},
};
use shardline_model::catalog::{Catalog, Table};

impl Operations {
    /// Follows the catalog. Every process does, so that one sees a table before it can be renamed.
    pub(super) async fn confirm_created_tables(&self) {
        let mut epochs = self.control.meta.subscribe();
        let mut before = self.control.catalog();
        while epochs.changed().await.is_ok() {
            let now = self.control.catalog();
            let has_ddl = (&now.last_ids, now.schema_changes.len(), now.reshards.len())
                != (&before.last_ids, before.schema_changes.len(), before.reshards.len());
            if has_ddl && Rotations::of(&now).deletes_rows() {
                self.confirm(&now, created_tables(&before, &now)).await;
            }
            before = now;
        }
    }

    /// Confirms the tables that have no row before their `cutoff`, or are exempt from their rule.
    pub(super) async fn confirm_unexpired_tables(
        &self,
        catalog: &Catalog,
        rules: &Rotations,
        cutoff: impl Fn(&Table, &RotationSpec) -> Option<Date>,
    ) {
        let (confirmed, mut found) = (Confirmations::of(catalog), Vec::new());
        for (table, rule) in Vec::from_iter(rotated_tables(rules, catalog)) {
            let Some(cutoff) = cutoff(table, rule).filter(|_| !confirmed.covers(table, rule))
            else {
                continue;
            };
            // A restore that resumes may load expired rows.
            if self.recovery.half_restored_databases().await.contains_key(&table.database) {
                continue;
            }
            let any = format!("SELECT 1 {} LIMIT 1", expired_rows(table, cutoff));
            let has_none = async { self.connect_proxy().await?.texts(&any).await };
            if self.control.is_exempt_from_rotation(catalog, table)
                || has_none.await.is_ok_and(|rows| rows.is_empty())
            {
                found.push((table.clone(), rule.clone()));
            }
        }
        self.confirm(catalog, found).await;
    }

    /// Records the tables, unless they were being loaded in the catalog `seen`. Also removes those
    /// that have left their rule.
    async fn confirm(&self, seen: &Catalog, mut tables: Vec<(Table, RotationSpec)>) {
        tables.retain(|(table, _)| !seen.import_routes().any(|(it, _)| it.has(&table.database)));
        if !tables.is_empty() && self.recovery.is_restoring(seen).await {
            tables.clear();
        }
        let change = |catalog: &Catalog| {
            let mut confirmed = Confirmations::of(catalog);
            for (table, rule) in &tables {
                if catalog.table(&table.database, &table.name).is_some_and(|it| it.id == table.id) {
                    confirmed.add(table, rule);
                }
            }
            confirmed.change(catalog).filter(|_| Rotations::of(catalog).deletes_rows())
        };
        if let Err(error) = self.control.propose_latest(change).await {
            tracing::warn!(%error, "cannot record the tables that are rotated");
        }
    }
}
