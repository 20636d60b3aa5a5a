//! Compares the tables of two servers. GTIDs do not show that a table's files are gone.

use crate::member::{Member, MemberError};
use shardline_admin::server::{Server, place};
use shardline_backup::server_dump::is_dumped;
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_qualified,
};
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for listing the tables, of which a shard can have 100,000.
const LIST_MAX: Duration = Duration::from_secs(60);
/// How long opening them may delay a failover. The remaining ones count as intact.
const OPEN_MAX: Duration = Duration::from_secs(1);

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
    /// Lists the server's tables, except those of the catalog that it cannot open.
    ///
    /// # Errors
    /// The query fails.
    pub async fn table_names(&mut self, catalog: &Catalog) -> Result<TableNames, MemberError> {
        let list = "SELECT table_schema, table_name FROM information_schema.tables";
        let rows = self.ask(list, LIST_MAX).await?;
        let names = rows
            .into_iter()
            .filter_map(|row| mysql_async::from_row_opt::<(String, String)>(row).ok());
        let mut names = BTreeSet::from_iter(names.filter(|(database, _)| is_dumped(database)));

        let server = Server::connect(&place(&self.address), &self.address, &self.account).await;
        let mut server = server.map_err(|error| self.error(error))?;
        let deadline = Instant::now() + OPEN_MAX;
        for table in catalog.tables() {
            if Instant::now() >= deadline {
                break;
            }
            let name = quote_qualified(&table.database, &table.name);
            if !table.is_view()
                && server.has_lost(&name).await.map_err(|error| self.error(error))?
            {
                names.remove(&(table.database.clone(), table.name.clone()));
            }
        }
        Ok(TableNames(names))
    }
}
