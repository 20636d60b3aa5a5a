//! Remembers the tables that were restored under another name. They are wanted for their old rows,
//! so a rotation rule that only matches their name by a wildcard leaves them alone.

use super::{ControlPlane, records::numeric_record_name};
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, records::RESTORED_TABLES};
use shardline_base::unix_s;
use shardline_model::catalog::{Catalog, Table};

/// How long a record is kept without its table, which a restore may still be about to create.
const PENDING_MAX_S: u64 = 86_400;

/// The catalog record of one table.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestoredTable {
    database: String,
    name: String,
    unix_s: u64,
}

impl ControlPlane {
    /// Records a table's new name. This must precede its restore.
    pub(crate) async fn note_restored_table(
        &self,
        database: &str,
        name: &str,
    ) -> Result<(), OperationError> {
        let table = RestoredTable {
            database: database.to_owned(),
            name: name.to_owned(),
            unix_s: unix_s(),
        };
        let record = numeric_record_name(self.meta.catalog().epoch.0);
        self.keep(RESTORED_TABLES, &record, None, &table).await
    }

    /// Whether a table was restored under its name, and no rule names it exactly.
    pub(crate) fn is_exempt_from_rotation(&self, catalog: &Catalog, table: &Table) -> bool {
        let mut restored =
            self.read_records::<RestoredTable>(RESTORED_TABLES).into_iter().map(|it| it.value);
        restored.any(|it| it.database == table.database && it.name == table.name)
            && catalog
                .rule_for(&table.database, &table.name)
                .is_none_or(|it| it.table != table.name)
    }

    /// Drops the records of tables that no longer exist.
    pub(crate) async fn prune_restored_tables(&self, catalog: &Catalog) {
        for record in self.read_records::<RestoredTable>(RESTORED_TABLES) {
            let table = &record.value;
            if catalog.table(&table.database, &table.name).is_none()
                && table.unix_s + PENDING_MAX_S < unix_s()
            {
                // The next round tries again.
                drop(self.forget(RESTORED_TABLES, &record.name, record.version).await);
            }
        }
    }
}
