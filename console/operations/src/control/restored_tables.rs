//! Remembers the tables that were restored under another name. They are wanted for their old rows,
//! so a rotation rule that only matches their name by a wildcard leaves them alone.

use super::{ControlPlane, records::numeric_record_name};
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, records::RESTORED_TABLES};
use shardline_base::unix_s;
use shardline_model::{
    catalog::{Catalog, Table},
    id::TableId,
};

/// How long a record is kept without its table, which a restore may still be about to create.
const PENDING_MAX_S: u64 = 86_400;

/// The catalog record of one table.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoredTable {
    database: String,
    name: String,
    unix_s: u64,
    /// Set once the table exists. It stays the same when the table is renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<TableId>,
}

impl RestoredTable {
    fn denotes(&self, table: &Table) -> bool {
        self.id == Some(table.id) || (self.database == table.database && self.name == table.name)
    }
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
            id: None,
        };
        let record = numeric_record_name(self.meta.catalog().epoch.0);
        self.keep(RESTORED_TABLES, &record, None, &table).await
    }

    /// Whether a table was restored under another name, and no rule names it exactly.
    pub(crate) fn is_exempt_from_rotation(&self, catalog: &Catalog, table: &Table) -> bool {
        let mut restored =
            self.read_records::<RestoredTable>(RESTORED_TABLES).into_iter().map(|it| it.value);
        restored.any(|it| it.denotes(table))
            && catalog
                .rule_for(&table.database, &table.name)
                .is_none_or(|it| it.table != table.name)
    }

    /// Adds the id and the current name to each record, and drops those of tables that no longer exist.
    /// If a change fails, the next call tries again.
    pub(crate) async fn update_restored_tables(&self, catalog: &Catalog) {
        for record in self.read_records::<RestoredTable>(RESTORED_TABLES) {
            let known = &record.value;
            let renamed = catalog.tables().find(|it| known.id == Some(it.id));
            match renamed.or_else(|| catalog.table(&known.database, &known.name)) {
                Some(table) => {
                    let (database, name) = (table.database.clone(), table.name.clone());
                    let now = RestoredTable { database, name, id: Some(table.id), ..*known };
                    if now != *known {
                        drop(
                            self.keep(RESTORED_TABLES, &record.name, Some(record.version), &now)
                                .await,
                        );
                    }
                }
                None if known.unix_s + PENDING_MAX_S < unix_s() => {
                    drop(self.forget(RESTORED_TABLES, &record.name, record.version).await);
                }
                None => {}
            }
        }
    }
}
