//! The table `_shardline.schema_log`, in which every shard records each schema change before and
//! after it runs there. An outdated disk thereby shows which changes it lacks, and the other shards
//! have their statements.

use crate::{
    catalog::Catalog,
    change::Change,
    er,
    id::{Epoch, JobId, ShardId},
    repair::lost_commits::REPAIR_VERSION,
    schema::{ApplyDetection, SchemaChange, SchemaWork},
    sql::{quote_identifier, quote_string},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The statements that create the table.
pub const CREATE: [&str; 2] = [
    "CREATE DATABASE IF NOT EXISTS _shardline",
    "CREATE TABLE IF NOT EXISTS _shardline.schema_log (job BIGINT UNSIGNED NOT NULL PRIMARY KEY, \
     epoch BIGINT UNSIGNED NOT NULL, state TINYINT NOT NULL, entry MEDIUMBLOB NOT NULL) ENGINE=InnoDB",
];
/// The errors for a missing table or database.
pub const MISSING: [u16; 2] = [er::NO_SUCH_TABLE, er::BAD_DB_ERROR];
/// The row whose epoch says that the shard needs no earlier change.
pub const BASELINE: JobId = JobId(0);
/// The least number of rows that a pruned log keeps.
pub const ROWS_KEPT: u64 = 10_000;
/// A larger entry is stored without its statements. It then fits a `max_allowed_packet` of 1 MiB.
const ENTRY_BYTES_MAX: usize = 400 << 10;

/// How far a change has got on one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It has not run.
    Pending = 0,
    /// It may have run.
    Begun = 1,
    /// It has run.
    Done = 2,
    /// It was rejected, rolled back or reverted.
    Undone = 3,
}

impl State {
    /// Reads the column `state`.
    pub fn parse(text: &str) -> Self {
        match text {
            "0" => Self::Pending,
            "2" => Self::Done,
            "3" => Self::Undone,
            _ => Self::Begun,
        }
    }

    /// The statement that gives a job's row this state.
    pub fn update(self, job: JobId) -> String {
        format!("UPDATE _shardline.schema_log SET state = {} WHERE job = {}", self as u8, job.0)
    }
}

/// One statement of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// One character for each byte, since the client's character set may not be UTF-8.
    sql: String,
    /// The errors which mean that it has already run.
    pub tolerated: Vec<u16>,
    /// Whether the earlier steps only set up the session.
    pub is_first_change: bool,
}

impl Step {
    fn new(sql: impl AsRef<[u8]>, tolerated: &[u16]) -> Self {
        let sql = sql.as_ref().iter().copied().map(char::from).collect();
        Self { sql, tolerated: tolerated.to_vec(), is_first_change: false }
    }

    /// Returns the statement.
    pub fn sql(&self) -> Vec<u8> {
        self.sql.chars().map(|it| it as u8).collect()
    }
}

/// What a shard needs to repeat a schema change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The beginning of the statement.
    pub summary: String,
    /// The shards that ran it. Those that joined later got its result.
    pub shards: BTreeSet<ShardId>,
    /// The existing base tables that it changes, as (database, name), without index tables.
    pub tables: Vec<(String, String)>,
    /// Whether all their rows and values survive it, if only in the recycle bin.
    pub keeps_rows: bool,
    /// Whether it may run again after an interruption.
    pub is_repeatable: bool,
    /// Whether it only defines a view or a stored program, which can be copied from another shard instead.
    pub is_view: bool,
    /// The statements, for one new connection; none if they are too long.
    pub steps: Vec<Step>,
}

impl Entry {
    /// Describes an open change; `None` while some proxies may not log their changes.
    pub fn of(catalog: &Catalog, change: &SchemaChange) -> Option<Self> {
        let work = &change.work;
        let tables = change.tables.iter().filter_map(|id| catalog.table_by_id(*id));
        let tables = tables.filter(|it| {
            let is_changed = work.shadow.as_ref().is_none_or(|shadow| shadow.table == it.id);
            is_changed
                && !change.is_of_program()
                && !it.is_view()
                && !catalog.is_global_index(it.id)
        });
        let is_rename = work.forward.get(..6).is_some_and(|it| it.eq_ignore_ascii_case(b"RENAME"));
        let is_view =
            |it: &Change| matches!(it, Change::CreateTable { table, .. } if table.view.is_some());
        (catalog.version >= REPAIR_VERSION).then(|| Self {
            summary: catalog.jobs.get(&change.job).map(|it| it.summary.clone()).unwrap_or_default(),
            shards: catalog.shards.keys().copied().filter(|it| !catalog.is_joining(*it)).collect(),
            tables: tables.map(|it| (it.database.clone(), it.name.clone())).collect(),
            keeps_rows: is_rename
                || work.swap.is_some()
                || (change.online && work.shadow.is_none()),
            is_repeatable: work.swap.is_some() || work.told != ApplyDetection::ByDefinition,
            is_view: change.is_of_program() || work.changes.iter().any(is_view),
            steps: steps(work),
        })
    }

    /// The statement that stores this entry, without its leading `INSERT` or `REPLACE`.
    pub fn row(&self, job: JobId, epoch: Epoch, state: State) -> String {
        let mut text = serde_json::json!(self).to_string();
        if text.len() > ENTRY_BYTES_MAX {
            let short = Self { tables: Vec::new(), steps: Vec::new(), ..self.clone() };
            text = serde_json::json!(short).to_string();
        }
        let hex: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
        let state = state as u8;
        format!("INTO _shardline.schema_log VALUES ({}, {}, {state}, x'{hex}')", job.0, epoch.0)
    }
}

/// The statement that deletes old rows, if that is due at this job.
pub fn prune(job: JobId) -> Option<String> {
    (job.0 > ROWS_KEPT && job.0.is_multiple_of(64)).then(|| {
        format!(
            "DELETE FROM _shardline.schema_log WHERE job > 0 AND job < (SELECT job FROM (SELECT job \
             FROM _shardline.schema_log ORDER BY job DESC LIMIT {ROWS_KEPT}, 1) AS oldest)"
        )
    })
}

fn steps(work: &SchemaWork) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(swap) = &work.swap {
        steps.extend(swap.forward.iter().map(|it| Step::new(&it.sql, &it.tolerated)));
    } else {
        let settings = &work.settings;
        let database = settings.database.iter().map(|it| format!("USE {}", quote_identifier(it)));
        steps.extend(database.map(|sql| Step::new(sql, &MISSING)));
        let variables =
            settings.variables.iter().map(|(name, value)| format!(", {name} = {value}"));
        let set = format!(
            "SET character_set_client = {}, collation_connection = {}{}",
            quote_string(&settings.client),
            quote_string(&settings.collation),
            variables.collect::<String>()
        );
        let tolerated = match &work.told {
            ApplyDetection::Again(numbers) => numbers.as_slice(),
            ApplyDetection::ByDefinition => &[],
        };
        steps.extend([
            Step::new(set, &[]),
            Step { is_first_change: true, ..Step::new(&work.forward, tolerated) },
        ]);
    }
    if !work.also.is_empty() {
        steps.push(Step::new("SET NAMES utf8mb4, foreign_key_checks = 0, autocommit = 1", &[]));
        steps.extend(work.also.iter().map(|sql| Step::new(sql, &[])));
    }
    steps
}
