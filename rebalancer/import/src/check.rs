//! Finds what would stop an import, or make it incomplete. It changes nothing on either side.

mod other_family;
mod schema;
mod settings;

use crate::{
    Importer,
    error::{ImportError, Result},
    job::{Name, Settings},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_binlog::Family;
use shardline_model::catalog::{Catalog, TableRule};
use shardline_router::{plan::ShardingClause, rule};

/// Maximum number of findings in a report.
const FINDINGS_MAX: usize = 1_000;

/// How much a finding matters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename = "ImportSeverity", rename_all = "snake_case")]
pub enum Severity {
    /// The import cannot start.
    Obstacle,
    /// It can, but something is left out, behaves differently or may fail later.
    Warning,
}

/// One finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "ImportFinding")]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// `version`, `binlog`, `retention`, `privileges`, `connection`, `settings`, `key`,
    /// `character_set`, `disk`, `table`, `rule`, `object` or `database`.
    pub topic: String,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub fix: String,
}

/// A table that would be imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckedTable {
    /// Its name, as `database.table`.
    pub name: String,
    /// Its estimated number of rows.
    pub rows: u64,
    /// The size of its rows and indexes, in bytes.
    pub bytes: u64,
    /// Its sharding clause.
    pub sharding: String,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "ImportCheck")]
pub struct Report {
    /// The source's version.
    pub version: String,
    /// The tables, by name.
    pub tables: Vec<CheckedTable>,
    /// The number of views, routines, triggers, events and sequences.
    pub objects: u64,
    /// The findings, obstacles first.
    pub findings: Vec<Finding>,
}

/// What the check needs besides the import's settings.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether the advisor proposes a rule for each table that has none.
    pub advises: bool,
    /// The least free space of a shard's disk, in bytes, if it is known.
    pub free_bytes: Option<u64>,
}

/// A report, and what a start needs of it.
#[derive(Clone, Debug, Default)]
pub struct Checked {
    /// The report.
    pub report: Report,
    /// The rules that the advisor proposes.
    pub rules: Vec<TableRule>,
    /// Whether the source is MariaDB.
    pub is_mariadb: bool,
    /// Whether the server that takes its writes is read-only.
    pub is_read_only: bool,
}

impl Report {
    /// The findings that prevent a start.
    pub fn obstacles(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.severity == Severity::Obstacle)
    }

    /// Adds a finding, unless the report has it.
    pub fn add(
        &mut self,
        severity: Severity,
        topic: &str,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) {
        let finding =
            Finding { severity, topic: topic.to_owned(), message: message.into(), fix: fix.into() };
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }
}

/// Whether a table's rule names another table, which is then better created first.
pub(crate) fn is_colocated(catalog: &Catalog, name: &Name) -> bool {
    use ShardingClause::{Hash, List, Range};
    let clause = catalog.rule_for(&name.0, &name.1).and_then(|it| rule::parse(&it.clause).ok());
    matches!(clause, Some(Hash { colocate, .. } | Range { colocate, .. } | List { colocate, .. }) if colocate.is_some())
}

impl Importer {
    /// Checks that the cluster's copy is not the last one.
    ///
    /// # Errors
    /// The source is unreachable, has lost history, or lacks a table of the copy.
    pub async fn check_source_is_whole(&self, job: &crate::job::Job) -> Result<()> {
        let (sides, databases) = (self.sides(&job.settings)?, &job.settings.databases);
        let mut source = sides.source.open().await?;
        crate::source_history::check(&sides.source, &mut source, &mut job.checkpoint.clone())
            .await?;
        let copied = sides.cluster.open().await?.tables(databases).await?;
        let present = source.tables(databases).await?;
        match copied.iter().find(|copy| present.iter().all(|table| table.name != copy.name)) {
            Some(copy) => {
                Err(ImportError::Blocked(format!("the source has no table {}", copy.name)))
            }
            None => Ok(()),
        }
    }

    /// Checks the source and this cluster for an import.
    ///
    /// # Errors
    /// A server is unreachable, or refuses the login.
    pub async fn check(&self, settings: &Settings, options: Options) -> Result<Checked> {
        let sides = self.sides(settings)?;
        let (mut source, mut cluster) =
            (sides.source.open_plain().await?, sides.cluster.open_plain().await?);
        let mut checked =
            Checked { is_mariadb: source.family() == Family::Mariadb, ..Checked::default() };
        if settings::check(&sides, (&mut source, &mut cluster), settings, &mut checked).await? {
            let (mut source, catalog) = (sides.source.open().await?, self.fresh_catalog().await?);
            let dialect = cluster.dialect(&mut source).await?;
            schema::check(
                (&mut source, &mut cluster),
                (catalog, &dialect),
                settings,
                options,
                &mut checked,
            )
            .await?;
        }
        let findings = &mut checked.report.findings;
        findings.sort_by_key(|finding| finding.severity);
        if let omitted @ 1.. = findings.len().saturating_sub(FINDINGS_MAX) {
            findings.truncate(FINDINGS_MAX);
            let message = format!("{omitted} more findings are not listed.");
            checked.report.add(
                Severity::Warning,
                "object",
                message,
                "Fix the others, and check again.",
            );
        }
        Ok(checked)
    }
}
