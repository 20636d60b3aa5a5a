//! Compares the defaults of a database, which its later tables and programs inherit.

use crate::{
    error::Result,
    job::{Name, Verification},
    link::Link,
    server::Server,
    tables::database_changes,
    tracker::Tracker,
};
use shardline_ddl::information_schema::collation_sql;
use shardline_model::sql::quote_identifier;
use shardline_replicate::verify::DifferenceKind;

impl Link {
    pub(super) async fn verify_database(
        &mut self,
        database: &str,
        repairs: bool,
        result: &mut Verification,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let mut changes = Vec::new();
        // An ALTER DATABASE may come between the catch-up and the reads.
        for _ in 0..2 {
            self.catch_up(tracker).await?;
            let sides = (&mut self.origin, &mut self.target);
            changes = database_changes(sides, &self.dialect, database).await?;
            if changes.is_empty() {
                return Ok(());
            }
        }

        let name = Name(database.to_owned(), "*".to_owned());
        let what = "the database's collation or comment".to_owned();
        result.add(&name, what, DifferenceKind::Changed, repairs);
        for sql in changes.into_iter().filter(|_| repairs) {
            self.target.run(sql).await?;
        }
        Ok(())
    }
}

impl Server {
    /// Gives every shard of a cluster the collation that a proxy shows for the database.
    pub(super) async fn reassign_collation(&mut self, database: &str) -> Result<()> {
        let collation = quote_identifier(&self.value(&collation_sql(database)).await?);
        self.run(format!("ALTER DATABASE {} COLLATE {collation}", quote_identifier(database))).await
    }
}
