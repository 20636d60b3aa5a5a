//! Chooses how an ALTER TABLE runs: on the servers without a hold, on the servers under a hold if
//! that is brief, or as a job that fills a shadow table.

use super::dry_run;
use crate::{
    cluster::schema::{full_name, name_of, texts},
    error::{SqlError, failure::Failure},
    execute::{Executor, diagnostics::Level},
    session::statements::{maintain, table_status::counts},
};
use shardline_ddl::{
    clauses::AlterClauses,
    definition,
    mapping::{self, Shape},
    retarget::retarget,
    spec::SchemaChangeSpec,
};
use shardline_model::{
    catalog::{Catalog, Table},
    change::Change,
    details::{Constraints, DetailsChange},
    moves::DesiredState,
    shadow::{Shadow, Version},
    swap::INTERNAL_DATABASE,
    version::Requires,
};
use shardline_router::plan::TableName;

/// A server rebuilds this many rows in about the time of a cutover.
const SMALL_ROWS_MAX: u64 = 10_000;
/// ER_ALTER_OPERATION_NOT_SUPPORTED_REASON.
const NOT_ONLINE: u16 = 1846;

/// An ALTER TABLE that has passed its dry run.
pub(super) struct Alteration<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) old: Shape<'a>,
    pub(super) new: Shape<'a>,
    pub(super) clauses: &'a AlterClauses,
    /// How far the job of an ASYNC statement runs.
    pub(super) until: Option<DesiredState>,
}

/// Whether some shard has more than `rows` rows of the table.
pub(super) async fn has_more_rows(
    exec: &mut Executor,
    table: &Table,
    rows: u64,
) -> Result<bool, Failure> {
    let sql = format!("SELECT 1 FROM {} LIMIT {rows}, 1", full_name(&name_of(table)));
    for (shard, _) in maintain::asked_shards(exec) {
        let has_rows = counts(&exec.catalog(), &table.database, &table.name, shard);
        if has_rows && !exec.query_shard(shard, &sql).await?.rows.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Alteration<'_> {
    /// Gives the change a shadow table if it needs one and can have one.
    pub(super) async fn choose(
        &self,
        exec: &mut Executor,
        wanted: &mut SchemaChangeSpec,
    ) -> Result<(), Failure> {
        let (table, mut is_large) = (self.old.table, true);
        if self.until.is_none() {
            if wanted.online || self.clauses.locks("EXCLUSIVE") {
                return Ok(());
            }
            is_large = has_more_rows(exec, table, SMALL_ROWS_MAX).await?;
            // One shard may reject a change that the others cannot undo.
            let is_risky = wanted.back.is_none() && self.catalog.shards.len() > 1;
            if !(is_large || (is_risky && has_more_rows(exec, table, 0).await?)) {
                return Ok(());
            }
            let names = (&name_of(table), &name_of(self.new.table));
            let is_quick = wanted.first.is_empty()
                && !dry_run::reads_all_rows(exec, self.catalog, names, &wanted.forward).await?;
            if is_quick {
                return Ok(());
            }
        }
        let reason = match self.shadow(exec, wanted).await? {
            Ok(shadow) => {
                wanted.changes.push(self.constraints(self.new));
                wanted.blocks_writes = self.clauses.locks("SHARED").then(|| name_of(table));
                (wanted.shadow, wanted.online) = (Some(shadow), false);
                return Ok(());
            }
            Err(reason) => reason,
        };
        if self.until.is_some()
            || (is_large && (self.clauses.locks("NONE") || self.clauses.locks("SHARED")))
        {
            let asked = self
                .clauses
                .lock
                .as_ref()
                .filter(|_| self.until.is_none())
                .map_or("ASYNC".to_owned(), |it| format!("LOCK={it}"));
            let text = format!(
                "{asked} is not supported. Reason: the table cannot be copied online, because \
                 {reason}. Try LOCK=EXCLUSIVE without ASYNC"
            );
            return Err(SqlError::from_server(NOT_ONLINE, *b"0A000", text.into_bytes()).into());
        }
        if is_large {
            let text = format!("The table is blocked during this change, because {reason}");
            exec.diagnostics.push(Level::Note, NOT_ONLINE, text);
        }
        Ok(())
    }

    /// Describes the shadow table, or why there can be none.
    async fn shadow(
        &self,
        exec: &mut Executor,
        wanted: &SchemaChangeSpec,
    ) -> Result<Result<Shadow, String>, Failure> {
        let (catalog, table) = (self.catalog, self.old.table);
        let has_checks = |text: &str| text.contains("` CHECK (");
        let blocks = self.clauses.locks("SHARED") || self.clauses.locks("EXCLUSIVE");
        let obstacles = [
            (blocks && self.until.is_some(), "a background job cannot keep the table locked"),
            (!catalog.has_all_details(), "the upgrade to cluster version 4 is not finalized"),
            (
                catalog.shards.keys().any(|it| catalog.is_joining(*it)),
                "a shard is joining the cluster",
            ),
            (!wanted.first.is_empty() || !wanted.behind.is_empty(), "it changes a global index"),
            (wanted.changes.len() > 1, "it renames the table or sets AUTO_INCREMENT"),
            (
                matches!(self.clauses.algorithm.as_deref(), Some("INSTANT" | "NOCOPY")),
                "its ALGORITHM forbids a copy",
            ),
            (
                !exec.mode.is_mariadb() && (has_checks(self.old.text) || has_checks(self.new.text)),
                "MySQL lets no two tables have CHECK constraints of the same name",
            ),
        ];
        if let Some((_, reason)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Ok(Err(reason.to_owned()));
        }
        let shard = super::prepare::first_shard(catalog)?;
        let mode = texts(exec.query_shard(shard, "SELECT @@sql_mode").await?);
        let sql_mode =
            mapping::conversion_mode(&mode.into_iter().flatten().flatten().collect::<String>());
        let shapes = (self.old, self.new);
        let (forward, reverse) = match mapping::mappings(
            catalog,
            shapes,
            self.clauses,
            (sql_mode.contains("STRICT_"), shardline_base::unix_s()),
        ) {
            Ok(found) => found,
            Err(reason) => return Ok(Err(reason)),
        };
        let prefix = format!("shadow_{}_{}", table.id.0, catalog.epoch.0);
        let name =
            TableName { database: INTERNAL_DATABASE.to_owned(), table: Version::New.name(&prefix) };
        let alter = retarget(&wanted.forward, exec.mode, &name, None);
        let alter = alter.ok_or_else(|| SqlError::internal("the table name was not found"))?;
        let Table { database, name, columns, unique_keys, auto_increment, .. } = table.clone();
        let back = Change::ReplaceTable { database, name, columns, unique_keys, auto_increment };
        let mut trial = catalog.clone();
        let reverts =
            wanted.changes.iter().chain([&back]).all(|change| trial.apply(change).is_ok());
        Ok(Ok(Shadow {
            table: table.id,
            prefix,
            alter,
            sql_mode,
            forward,
            reverse: reverse.filter(|_| reverts),
            reverse_changes: vec![back, self.constraints(self.old)],
            wish: self.until.unwrap_or(DesiredState::Finish),
        }))
    }

    fn constraints(&self, shape: Shape<'_>) -> Change {
        let Table { database, name, .. } = self.old.table;
        let foreign_keys = self.old.table.foreign_keys().to_vec();
        let all = Constraints { foreign_keys, ..definition::constraints(shape.text, database) };
        Change::ChangeDetails(
            Requires,
            database.clone(),
            name.clone(),
            DetailsChange::Constraints(all),
        )
    }
}
