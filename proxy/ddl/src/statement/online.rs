//! Chooses how an ALTER TABLE runs: on the servers without a hold, on the servers under a hold if
//! that is brief, or as a job that fills a shadow table.

use super::{algorithm, dry_run, reattachment::broken_key, replay_safety::forbid_replay};
use crate::{
    Cluster, DdlExecutor,
    clauses::DeletedRows,
    job::row_probe::has_more_rows,
    key_changes::{KeyChanges, renaming_back},
    mapping::{self, Shape},
    retarget::retarget,
    spec::{SchemaChangeSpec, Trial, name_of},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::{Column, Table},
    change::Change,
    details::{Constraints, DetailsChange},
    er,
    moves::DesiredState,
    shadow::{Shadow, Version},
    swap::INTERNAL_DATABASE,
    version::Requires,
};
use shardline_results::diagnostics::Level;
use shardline_router::plan::TableName;
use shardline_syntax::ddl::{AttributeKind, Element};

/// A server rebuilds this many rows in about the time of a cutover.
const SMALL_ROWS_MAX: u64 = 10_000;

/// An ALTER TABLE that has passed its dry run.
pub(super) struct Alteration<'a> {
    pub(super) changes: KeyChanges<'a>,
    /// The session's `sql_mode`.
    pub(super) sql_mode: String,
    /// How far the job of an ASYNC statement runs.
    pub(super) until: Option<DesiredState>,
}

/// Whether the table has rows. If not, the change runs only if the table stays empty.
pub(super) async fn has_rows(
    cluster: &Cluster,
    table: &Table,
    wanted: &mut SchemaChangeSpec,
) -> Result<bool, SqlError> {
    if wanted.assumes_empty.is_none() && !has_more_rows(cluster, table, 0).await? {
        wanted.assumes_empty = Some(table.id);
    }
    Ok(wanted.assumes_empty.is_none())
}

impl Alteration<'_> {
    /// Gives the change a shadow table if it needs one and can have one. Otherwise, if a shard may
    /// reject it after others have changed for good, has it tried on copies first.
    pub(super) async fn choose(
        &self,
        exec: &mut impl DdlExecutor,
        wanted: &mut SchemaChangeSpec,
    ) -> Result<(), Failure> {
        if self.until.is_some() {
            wanted.is_inexact |= self.nondeterministic_column(exec, wanted).await?.is_some();
            return self.add_shadow(exec, wanted).await;
        }
        if wanted.online {
            return Ok(());
        }
        let (catalog, table) = (self.changes.catalog, self.changes.old.table);
        // Replicas would evaluate such a default themselves, but a shadow table's rows are logged.
        if let Some(column) = self.nondeterministic_column(exec, wanted).await?
            && has_rows(exec.cluster(), table, wanted).await?
        {
            // The cluster binlog has the statement instead of those rows.
            wanted.is_inexact = true;
            match self.shadow(exec, wanted).await? {
                Ok(_) => return self.add_shadow(exec, wanted).await,
                Err(reason) => forbid_replay(exec.cluster(), column, &reason).await?,
            }
        }
        if self.is_undetectable() && has_rows(exec.cluster(), table, wanted).await? {
            if let Err(reason) = self.shadow(exec, wanted).await? {
                let why = format!(
                    "a statement that moves values between columns and leaves the definition as it \
                     is cannot be retried safely, and the table cannot be copied instead, because {reason}"
                );
                return Err(SqlError::not_supported(
                    why,
                    "change the table's COMMENT in the same statement",
                )
                .into());
            }
            return self.add_shadow(exec, wanted).await;
        }
        let is_large = has_more_rows(exec.cluster(), table, SMALL_ROWS_MAX).await?;
        let has_exact_undo = wanted.back.is_some() && self.changes.is_additive();
        // No row can make a shard reject the removal of a partition.
        let is_risky = !has_exact_undo
            && self.changes.clauses.deleted_rows != Some(DeletedRows::OfPartitions)
            && table.sharding().is_some()
            && catalog.shards.len() > 1;
        if !(is_large || (is_risky && has_rows(exec.cluster(), table, wanted).await?)) {
            return Ok(());
        }
        let names = (&name_of(table), &name_of(self.changes.new.table));
        let reads_rows = dry_run::reads_all_rows(exec, catalog, names, &wanted.forward).await?;
        let is_slow = is_large && (reads_rows || !wanted.first.is_empty());
        if is_slow && !self.changes.clauses.locks("EXCLUSIVE") {
            self.add_shadow(exec, wanted).await?;
        }
        if is_risky && (reads_rows || self.needs_implicit_default()) && wanted.shadow.is_none() {
            let columns = table.columns.iter().filter(|column| !column.generated);
            let columns = columns.map(|column| column.name.clone()).collect();
            wanted.blocks_writes = reads_rows.then(|| name_of(table));
            wanted.trial = Some(Trial {
                table: name_of(table),
                new_name: names.1.clone(),
                columns,
                reads_rows,
                period: self.history_period(),
            });
        }
        Ok(())
    }

    /// Returns the period columns of a table whose row history can be copied.
    fn history_period(&self) -> Vec<String> {
        let shown = self.changes.old.shown;
        let declared = shown
            .columns()
            .filter(|it| it.has(&AttributeKind::RowStart) || it.has(&AttributeKind::RowEnd));
        let declared = Vec::from_iter(declared);
        if declared.is_empty() && shown.is_versioned() {
            return ["row_start", "row_end"].map(str::to_owned).into();
        }
        // No statement can write a transaction id.
        declared
            .iter()
            .filter(|it| it.type_name.eq_ignore_ascii_case("timestamp"))
            .map(|it| it.name.clone())
            .collect()
    }

    pub(super) fn added_columns(&self) -> impl Iterator<Item = &Column> {
        let columns = self.changes.new.table.columns.iter();
        columns.filter(|column| self.changes.predecessor(&column.name).is_none())
    }

    /// A server may reject an implicit default, such as a zero date, only if the table has a row.
    fn needs_implicit_default(&self) -> bool {
        self.added_columns().any(|column| !column.nullable && column.default.is_none())
    }

    /// Whether values move between columns while the definition stays the same. After a lost
    /// connection, nothing would tell whether a shard has run the statement.
    fn is_undetectable(&self) -> bool {
        let KeyChanges { old, new, clauses, .. } = self.changes;
        let is_moved = |it: &Column| {
            clauses.successor(new.table, &it.name).is_some_and(|to| to.name != it.name)
        };
        old.shown.text == new.shown.text
            && name_of(old.table) == name_of(new.table)
            && old.table.columns.iter().any(is_moved)
    }

    /// Adds the shadow table. Without one, fails if the statement forbids blocking the table.
    async fn add_shadow(
        &self,
        exec: &mut impl DdlExecutor,
        wanted: &mut SchemaChangeSpec,
    ) -> Result<(), Failure> {
        let table = self.changes.old.table;
        let reason = match self.shadow(exec, wanted).await? {
            Ok(mut shadow) => {
                let KeyChanges { catalog, clauses, .. } = self.changes;
                let (name, asked) = (name_of(table), clauses.algorithm.as_deref());
                let algorithm = algorithm::of_server(exec, catalog, &name, &wanted.forward, asked);
                shadow.alter.splice(0..0, Box::pin(algorithm).await?.mark().to_vec());
                wanted.changes.push(self.constraints(self.changes.new));
                let locks = ["SHARED", "EXCLUSIVE"].iter().any(|it| self.changes.clauses.locks(it));
                wanted.blocks_writes = locks.then(|| name_of(table));
                (wanted.shadow, wanted.online) = (Some(shadow), false);
                return Ok(());
            }
            Err(reason) => reason,
        };
        if self.until.is_some()
            || self.changes.clauses.locks("NONE")
            || self.changes.clauses.locks("SHARED")
        {
            let asked = self
                .changes
                .clauses
                .lock
                .as_ref()
                .filter(|_| self.until.is_none())
                .map_or("ASYNC".to_owned(), |it| format!("LOCK={it}"));
            let text = format!(
                "{asked} is not supported. Reason: the table cannot be copied online, because \
                 {reason}. Try LOCK=EXCLUSIVE without ASYNC"
            );
            return Err(SqlError::from_server(
                er::ALTER_OPERATION_NOT_SUPPORTED_REASON,
                *b"0A000",
                text.into_bytes(),
            )
            .into());
        }
        let text = format!("The table is blocked during this change, because {reason}");
        exec.diagnostics().push(Level::Note, er::ALTER_OPERATION_NOT_SUPPORTED_REASON, text);
        Ok(())
    }

    /// Describes the shadow table, or why there can be none.
    async fn shadow(
        &self,
        exec: &mut impl DdlExecutor,
        wanted: &SchemaChangeSpec,
    ) -> Result<Result<Shadow, String>, Failure> {
        let (catalog, table) = (self.changes.catalog, self.changes.old.table);
        let mode = exec.mode();
        if let Some(variable) = self.variable_fixed_at_open(exec) {
            return Ok(Err(format!("a column depends on the session's {variable}")));
        }
        let has_checks = |shape: Shape<'_>| shape.shown.elements.iter().any(Element::is_check);
        let blocks =
            self.changes.clauses.locks("SHARED") || self.changes.clauses.locks("EXCLUSIVE");
        let renamings = Vec::from_iter(wanted.changes.iter().filter_map(renaming_back));
        let obstacles = [
            (blocks && self.until.is_some(), "a background job cannot keep the table locked"),
            (
                wanted.assumes_empty.is_some(),
                "each shard would generate its own values of a new column",
            ),
            (!catalog.has_all_details(), "the upgrade to cluster version 4 is not finalized"),
            (
                catalog.shards.keys().any(|it| catalog.is_joining(*it)),
                "a shard is joining the cluster",
            ),
            (!wanted.first.is_empty() || !wanted.behind.is_empty(), "it changes a global index"),
            (
                wanted.changes.len() > 1 + renamings.len(),
                "it renames the table or sets AUTO_INCREMENT",
            ),
            (
                matches!(self.changes.clauses.algorithm.as_deref(), Some("INSTANT" | "NOCOPY")),
                "its ALGORITHM forbids a copy",
            ),
            (
                !mode.is_mariadb()
                    && (has_checks(self.changes.old) || has_checks(self.changes.new)),
                "MySQL lets no two tables have CHECK constraints of the same name",
            ),
            (
                !mode.is_mariadb()
                    && mapping::makes_members_binary(
                        (self.changes.old, self.changes.new),
                        self.changes.clauses,
                    ),
                "it converts the members of an ENUM or SET to binary strings",
            ),
        ];
        if let Some((_, reason)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Ok(Err(reason.to_owned()));
        }
        if let Some(reason) = Box::pin(broken_key(exec.cluster(), catalog, table)).await? {
            return Ok(Err(reason));
        }
        let timestamp = exec.state().variable("timestamp").map(|it| it.as_str().to_owned());
        let unix_s = timestamp.unwrap_or_else(|| shardline_base::unix_s().to_string());
        let shapes = (self.changes.old, self.changes.new);
        let (forward, reverse) = match mapping::mappings(
            catalog,
            shapes,
            self.changes.clauses,
            (self.changes.is_strict, &unix_s),
        ) {
            Ok(found) => found,
            Err(reason) => return Ok(Err(reason)),
        };
        let prefix = format!("shadow_{}_{}", table.id.0, catalog.epoch.0);
        let name =
            TableName { database: INTERNAL_DATABASE.to_owned(), table: Version::New.name(&prefix) };
        let alter = retarget(&wanted.forward, mode, &name, None);
        let alter = alter.ok_or_else(|| SqlError::internal("the table name was not found"))?;
        let Table { database, name, columns, unique_keys, auto_increment, .. } = table.clone();
        let back = Change::ReplaceTable { database, name, columns, unique_keys, auto_increment };
        let mut reverse_changes = renamings;
        reverse_changes.extend([back, self.constraints(self.changes.old)]);
        let mut trial = catalog.clone();
        let reverts =
            wanted.changes.iter().chain(&reverse_changes).all(|change| trial.apply(change).is_ok());
        Ok(Ok(Shadow {
            table: table.id,
            prefix,
            alter,
            sql_mode: mapping::conversion_mode(&self.sql_mode),
            forward,
            reverse: reverse.filter(|_| reverts),
            reverse_changes,
            wish: self.until.unwrap_or(DesiredState::Finish),
        }))
    }

    fn constraints(&self, shape: Shape<'_>) -> Change {
        let Table { database, name, .. } = self.changes.old.table;
        let foreign_keys = self.changes.old.table.foreign_keys().to_vec();
        let all = Constraints { foreign_keys, ..shape.shown.constraints(database) };
        Change::ChangeDetails(
            Requires,
            database.clone(),
            name.clone(),
            DetailsChange::Constraints(all),
        )
    }
}
