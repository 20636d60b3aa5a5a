//! The parts of the data check that an import, a backup and `shard add` need. They change nothing.

use super::{
    plan::{Authority, Subject},
    report::ObjectReport,
    scan,
};
use crate::control::ControlPlane;
use shardline_admin::error::OperationError;
use shardline_backup::logical::session::Session;
use shardline_import::Inconsistency;
use shardline_model::catalog::{Catalog, Table, TableKind};
use shardline_replicate::verify::programs;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Attempts to check one object, and the pause in between. A schema change interrupts a check.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

fn tables_of<'c>(catalog: &'c Catalog, databases: &[String]) -> Vec<&'c Table> {
    let tables = catalog.tables().filter(|it| databases.contains(&it.database));
    tables
        .filter(|it| !it.is_view() && !catalog.is_global_index(it.id))
        .map(AsRef::as_ref)
        .collect()
}

fn inconsistency(table: &Table, problem: String) -> Inconsistency {
    let Table { database, name, .. } = table;
    Inconsistency { database: database.clone(), name: name.clone(), kind: "table".into(), problem }
}

impl ControlPlane {
    /// Returns these databases, their tables and their programs if their definitions differ between shards.
    pub(crate) async fn compare_shards(
        &self,
        databases: &[String],
    ) -> Result<Vec<Inconsistency>, OperationError> {
        let catalog = self.catalog();
        let (mut expected, mut found) = (BTreeMap::new(), Vec::new());
        for shard in catalog.shards.values().filter(|it| !catalog.is_joining(it.id)) {
            let mut session = Session::on_server(&shard.primary, &self.account).await?;
            for table in tables_of(&catalog, databases) {
                let lines =
                    session.read_table(&table.database, &table.name).await?.comparable_lines();
                let (first, wanted) =
                    expected.entry(table.id).or_insert((&shard.name, lines.clone()));
                if *wanted != lines {
                    found.push(inconsistency(
                        table,
                        format!("its definition on {first} and on {}", shard.name),
                    ));
                }
            }
        }
        for database in databases {
            found.extend(self.compare_collations(&catalog, database).await?);
            found.extend(self.compare_programs(&catalog, database).await?);
        }
        Ok(found)
    }

    async fn compare_collations(
        &self,
        catalog: &Catalog,
        database: &str,
    ) -> Result<Option<Inconsistency>, OperationError> {
        let sql = format!(
            "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = {}",
            shardline_router::utf8_literal(database)
        );
        let mut first = None;
        for shard in catalog.shards.values().filter(|it| !catalog.is_joining(it.id)) {
            let mut session = Session::on_server(&shard.primary, &self.account).await?;
            let own = session.texts(&sql).await?;
            let (other, wanted) = first.get_or_insert((&shard.name, own.clone()));
            if own != *wanted {
                return Ok(Some(Inconsistency {
                    database: database.to_owned(),
                    name: "*".to_owned(),
                    kind: "database".to_owned(),
                    problem: format!("the database's collation on {other} and on {}", shard.name),
                }));
            }
        }
        Ok(None)
    }

    /// Fails if the shards disagree on a stored program or on a broadcast table's rows, since a new
    /// shard gets those of only one.
    pub(crate) async fn require_equal_copies(&self) -> Result<(), OperationError> {
        let catalog = self.catalog();
        let refuse = |object: String, problem: &str| {
            let message = format!("the shards differ in {object}: {problem}");
            Err(OperationError::precondition("differs", message).hint(
                "run `shardline inspect data repair --from SHARD` with a shard that is right, then retry",
            ))
        };
        for database in catalog.databases.keys() {
            // A shard that is down must not keep an operator from adding another.
            let found = self.compare_programs(&catalog, database).await.unwrap_or_else(|error| {
                tracing::warn!(%error, database, "cannot compare the shards' stored programs");
                Vec::new()
            });
            // Proxies take views from the catalog.
            if let Some(it) = found.iter().find(|it| it.kind != "view") {
                return refuse(format!("{database}.{}", it.name), &it.problem);
            }
        }
        match self
            .compare_broadcast_copies(&Vec::from_iter(catalog.databases.keys().cloned()))
            .await
            .first()
        {
            Some(it) => refuse(format!("{}.{}", it.database, it.name), &it.problem),
            None => Ok(()),
        }
    }

    /// Returns the broadcast tables of these databases whose rows differ between shards.
    pub(crate) async fn compare_broadcast_copies(
        &self,
        databases: &[String],
    ) -> Vec<Inconsistency> {
        let (catalog, mut found) = (self.catalog(), Vec::new());
        for table in tables_of(&catalog, databases) {
            if table.kind != TableKind::Broadcast {
                continue;
            }
            match self.first_inconsistent_row(table, &Subject::Broadcast(table.id)).await {
                Ok(row) => found.extend(row.map(|row| inconsistency(table, row))),
                // A copy itself waits for a changing table.
                Err(reason) => tracing::warn!(reason, "cannot compare a broadcast table's copies"),
            }
        }
        found
    }

    async fn compare_programs(
        &self,
        catalog: &Catalog,
        database: &str,
    ) -> Result<Vec<Inconsistency>, OperationError> {
        let (mut first, mut found) = (None, Vec::new());
        for shard in catalog.shards.values().filter(|it| !catalog.is_joining(it.id)) {
            let mut session = Session::on_server(&shard.primary, &self.account).await?;
            let version = session.texts("SELECT VERSION()").await?;
            let own = programs::read(&mut session, database).await?;
            let (other, other_version, wanted) =
                first.get_or_insert((&shard.name, version.clone(), own.clone()));

            // Versions print views differently.
            let differing = wanted.symmetric_difference(&own);
            let differing = differing.filter(|it| it.kind != "view" || version == *other_version);
            for (kind, name) in BTreeSet::from_iter(differing.map(|it| (&it.kind, &it.name))) {
                found.push(Inconsistency {
                    database: database.to_owned(),
                    name: name.clone(),
                    kind: kind.clone(),
                    problem: format!("the {kind}'s definition on {other} and on {}", shard.name),
                });
            }
        }
        Ok(found)
    }

    /// Returns the tables whose placement, broadcast copies or global indexes are wrong, or else why one of them
    /// could not be checked.
    pub(crate) async fn compare_copies(
        &self,
        databases: &[String],
    ) -> Result<Vec<Inconsistency>, String> {
        let catalog = self.catalog();
        let mut found = Vec::new();
        for table in tables_of(&catalog, databases) {
            let copies = match table.kind {
                TableKind::Broadcast => Some(Subject::Broadcast(table.id)),
                // A move has rows on two shards, and verifies them itself.
                _ if catalog.is_moving(table) => None,
                TableKind::Sharded(_) | TableKind::Single { .. } => {
                    Some(Subject::Ownership(table.id))
                }
            };
            let indexes =
                catalog.global_indexes_of(table.id).map(|it| Subject::GlobalIndex(it.table));
            for subject in Vec::from_iter(copies.into_iter().chain(indexes)) {
                let row = self.first_inconsistent_row(table, &subject).await?;
                found.extend(row.map(|row| inconsistency(table, row)));
            }
        }
        Ok(found)
    }

    async fn first_inconsistent_row(
        &self,
        table: &Table,
        subject: &Subject,
    ) -> Result<Option<String>, String> {
        let authority = Authority {
            repairs: false,
            chosen: None,
            outdated: Default::default(),
            loaded: Default::default(),
        };
        let (object, mut attempts) = (format!("{}.{}", table.database, table.name), 0);
        loop {
            let mut report = ObjectReport { object: object.clone(), ..ObjectReport::default() };
            scan::check(self, None, subject, &authority, &Default::default(), &mut report).await;
            attempts += 1;
            match (report.rows.into_iter().next(), report.error) {
                (None, Some(error)) if attempts == ATTEMPTS_MAX => {
                    return Err(format!("{object}: {error}"));
                }
                (None, Some(_)) => tokio::time::sleep(RETRY_PAUSE).await,
                (row, _) => return Ok(row),
            }
        }
    }
}
