//! Compares the tables of two servers by name. GTIDs do not show that a table's files are gone.

use crate::member::{Member, MemberError};
use shardline_backup::server_dump::is_dumped;
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_qualified,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Timeout for listing the tables, of which a shard can have 100,000.
const LIST_MAX: Duration = Duration::from_secs(60);

/// A server's tables and views, as database and name.
#[derive(Debug)]
pub struct TableNames(BTreeSet<(String, String)>);

impl TableNames {
    /// The catalog's tables that these have and `other` lacks.
    pub(crate) fn absent_from<'a>(
        &'a self,
        other: &'a TableNames,
        catalog: &'a Catalog,
    ) -> impl Iterator<Item = &'a Arc<Table>> {
        self.0.difference(&other.0).filter_map(|(database, name)| catalog.table(database, name))
    }

    /// The quoted name of one of the catalog's tables that these have and `other` lacks.
    pub fn missing_in(&self, other: &TableNames, catalog: &Catalog) -> Option<String> {
        self.absent_from(other, catalog).next().map(|it| quote_qualified(&it.database, &it.name))
    }
}

impl Member {
    /// Lists the server's tables, without opening them.
    ///
    /// # Errors
    /// The query fails.
    pub async fn table_names(&mut self) -> Result<TableNames, MemberError> {
        let list = "SELECT table_schema, table_name FROM information_schema.tables";
        let rows = self.ask(list, LIST_MAX).await?;
        let names = rows
            .into_iter()
            .filter_map(|row| mysql_async::from_row_opt::<(String, String)>(row).ok());
        Ok(TableNames(names.filter(|(database, _)| is_dumped(database)).collect()))
    }
}
