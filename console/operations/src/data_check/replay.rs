//! Repeats on an outdated shard the schema changes that it lacks, from the other shards' logs. It
//! saves the rows that a change may erase, and stops at the first change that it cannot prove.

use super::{
    confirm::{HAS_BRANCHES, PREPARED},
    missed_changes::{self, Evidence, Log, MissedChange},
    renumbered,
};
use crate::{
    accepted_loss::AcceptedLoss,
    control::{ControlPlane, schema_copy::NOT_OURS},
};
use shardline_admin::{
    error::OperationError,
    server::{Server, number},
};
use shardline_backup::server_dump::RowSelection;
use shardline_failover::{Supervisor, claim::Premise, saved_rows::UnsavedRows};
use shardline_model::{
    catalog::Shard,
    id::{Epoch, JobId, TableId},
    repair::{
        lost_commits::{self, Stage},
        schema_log::{self, BASELINE, Entry, State},
    },
    sql::{quote_qualified, quote_string},
};
use shardline_mysql::{
    account::endpoint,
    connection::{Connection, Error},
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// Timeout of one statement, which may copy a large table.
const STATEMENT_MAX: Duration = Duration::from_secs(86_400);
/// How long the disk's in-doubt transactions may take to resolve, and the interval between checks.
const BRANCHES_MAX: Duration = Duration::from_secs(30);
const BRANCH_PAUSE: Duration = Duration::from_millis(100);
/// In an ALTER TABLE, these would give each replica other values.
const NONDETERMINISTIC: [&str; 7] =
    ["uuid(", "uuid_short(", "uuid_v", "sys_guid(", "rand(", "random_bytes(", "sysdate("];

/// The tables that were saved for one loss, with the job for which each was.
pub(super) type SavedTables = BTreeSet<(String, JobId, (String, String))>;

/// A connection to the primary of a shard whose schema is being repaired.
pub(super) struct Replay<'a> {
    control: &'a ControlPlane,
    supervisor: &'a Supervisor,
    shard: &'a Shard,
    server: Server,
    /// Connections to the shards whose logs were read.
    witnesses: Vec<Server>,
    logs: Vec<Log>,
}

async fn read_log(server: &mut Server) -> Result<Log, OperationError> {
    let exists = "SELECT 1 FROM information_schema.tables \
                  WHERE table_schema = '_shardline' AND table_name = 'schema_log'";
    if server.rows(exists).await?.is_empty() {
        return Ok(Log::new());
    }
    let rows = server.texts("SELECT job, epoch, state FROM _shardline.schema_log").await?;
    let parse =
        |it: &Vec<String>| (JobId(number(&it[0])), (Epoch(number(&it[1])), State::parse(&it[2])));
    Ok(rows.iter().map(parse).collect())
}

impl<'a> Replay<'a> {
    pub(super) async fn open(
        control: &'a ControlPlane,
        supervisor: &'a Supervisor,
        shard: &'a Shard,
    ) -> Result<Self, OperationError> {
        let mut server = Server::connect_primary(shard, &control.account).await?;
        supervisor.admit_connection(shard.id, Instant::now()).await?;
        server.run("SET autocommit = 1").await?;
        Ok(Self { control, supervisor, shard, server, witnesses: Vec::new(), logs: Vec::new() })
    }

    /// Fails unless the server is still the primary, and clients are still kept off it.
    async fn confirm(&self) -> Result<(), OperationError> {
        Premise::new(self.shard, None).confirm(&self.control.meta).await?;
        let catalog = self.control.catalog();
        if super::serves(&catalog, self.shard.id)
            && Stage::Schema.is_pending(&catalog, self.shard.id)
        {
            return Ok(());
        }
        let message =
            format!("shard {} is fenced, or its schema is not being repaired", self.shard.name);
        Err(OperationError::precondition("changed_meanwhile", message))
    }

    async fn store(&mut self, verb: &str, row: &str) -> Result<(), OperationError> {
        self.confirm().await?;
        for sql in schema_log::CREATE {
            self.server.run(sql).await?;
        }
        self.server.run(&format!("{verb} {row}")).await
    }

    /// Records that no change up to now is ever to be replayed on this disk.
    pub(super) async fn skip_all(&mut self) -> Result<(), OperationError> {
        let row = Entry::default().row(BASELINE, self.control.catalog().epoch, State::Done);
        self.store("REPLACE", &row).await
    }

    /// Records that the server has the outcome of the change at which the replay stops.
    pub(super) async fn skip(&mut self, job: JobId) -> Result<(), OperationError> {
        let next = self.missed().await?.into_iter().next().filter(|it| it.0.job == job);
        let (change, entry) = next.ok_or_else(|| {
            let message =
                format!("the repair of shard {} has not stopped at job {}", self.shard.name, job.0);
            OperationError::precondition("not_stopped", message).hint("shardline inspect data show")
        })?;
        let outcome =
            change.witness.map(|at| self.logs[at][&job].1).filter(|it| *it == State::Undone);
        self.store("REPLACE", &entry.row(job, change.epoch, outcome.unwrap_or(State::Done))).await
    }

    /// Returns the changes that the shard may lack, in order.
    async fn missed(&mut self) -> Result<Vec<(MissedChange, Entry)>, OperationError> {
        let catalog = self.control.catalog();
        let marks = lost_commits::marked(&catalog);
        let mut shards: Vec<_> =
            catalog.shards.values().filter(|it| !catalog.is_joining(it.id)).collect();
        shards.sort_by_key(|it| (marks.contains_key(&it.id), it.id == self.shard.id));
        for shard in shards {
            let mut server = Server::connect_primary(shard, &self.control.account).await?;
            self.supervisor.admit_connection(shard.id, Instant::now()).await?;
            self.logs.push(read_log(&mut server).await?);
            self.witnesses.push(server);
        }
        let own = read_log(&mut self.server).await?;
        let current =
            AcceptedLoss::of(&catalog, self.shard.id).map_or(u64::MAX, |it| it.current_unix_s);

        let mut missed = Vec::new();
        for change in missed_changes::find(&catalog, &own, &self.logs, current) {
            let summary =
                catalog.jobs.get(&change.job).map(|it| it.summary.clone()).unwrap_or_default();
            let mut entry = Entry { summary, ..Entry::default() };
            if let Some(at) = change.witness {
                let sql =
                    format!("SELECT entry FROM _shardline.schema_log WHERE job = {}", change.job.0);
                let text = self.witnesses[at].texts(&sql).await?.concat().concat();
                entry = serde_json::from_str(&text).unwrap_or(entry);
            }
            if entry.shards.is_empty() || entry.shards.contains(&self.shard.id) {
                missed.push((change, entry));
            }
        }
        Ok(missed)
    }

    /// Replays all that the shard lacks, and counts the changes in `replayed`. Returns the lines that
    /// explain why it has stopped; none if it is complete.
    pub(super) async fn run(
        &mut self,
        saved: &mut SavedTables,
        replayed: &mut u64,
    ) -> Result<Vec<String>, OperationError> {
        let any_table = format!(
            "SELECT 1 FROM information_schema.tables WHERE table_schema NOT IN {NOT_OURS} \
             OR table_name LIKE 'recycled%' LIMIT 1"
        );
        if self.server.rows(&any_table).await?.is_empty() {
            // A server without rows gets the current definitions instead.
            return self.skip_all().await.map(|()| Vec::new());
        }
        for (change, entry) in self.missed().await? {
            renumbered::record(self.control, &entry).await?;
            let failure = match self.obstacle(&change, &entry) {
                Some(reason) => Some(reason.to_owned()),
                None => self.apply(&change, &entry, saved).await?,
            };
            if let Some(reason) = failure {
                let (shard, job) = (&self.shard.name, change.job.0);
                let mut lines = vec![
                    format!("job {job} cannot be replayed on {shard}: {reason}"),
                    format!("job {job} is: {}", entry.summary),
                    format!(
                        "remove the cause on the primary of {shard}; or give it that job's outcome \
                         yourself, and run: shardline inspect data repair --shard {shard} --skip-job {job}"
                    ),
                ];
                lines.extend(self.old_versions().await?);
                return Ok(lines);
            }
            *replayed += 1;
        }
        Ok(Vec::new())
    }

    /// Names the tables that online ALTERs had replaced on this disk, and still kept.
    async fn old_versions(&mut self) -> Result<Vec<String>, OperationError> {
        let list = "SELECT table_name FROM information_schema.tables WHERE table_schema = '_shardline' \
                    AND table_name RLIKE '^shadow_[0-9]+_[0-9]+_old$'";
        let catalog = self.control.catalog();
        let describe = |name: &String| {
            let id = TableId(name.split('_').nth(1)?.parse().ok()?);
            let table = catalog.table_by_id(id)?;
            Some(format!(
                "_shardline.{name} has the rows of {}.{} from before an ALTER; if that was rolled back, \
                 copy the columns that it dropped or changed from there, or their values are lost",
                table.database, table.name
            ))
        };
        Ok(self.server.texts(list).await?.concat().iter().filter_map(describe).collect())
    }

    fn obstacle(&self, change: &MissedChange, entry: &Entry) -> Option<&'static str> {
        let diverges = entry.steps.iter().any(|step| {
            let sql = String::from_utf8_lossy(&step.sql()).to_lowercase();
            sql.contains("add") && NONDETERMINISTIC.iter().any(|call| sql.contains(call))
        });
        match change.evidence {
            Evidence::Unclear(reason) => Some(reason),
            Evidence::Interrupted if !entry.is_repeatable && !entry.is_view => {
                Some("it had begun on this disk, and may have run")
            }
            _ if entry.steps.is_empty() => Some("its statement is not logged"),
            _ if diverges
                && !entry.keeps_rows
                && !entry.tables.is_empty()
                && !self.shard.replicas.is_empty() =>
            {
                Some(
                    "each replica would compute other values; add the column without its default, \
                     fill it with UPDATE, and then set the default",
                )
            }
            Evidence::Absent | Evidence::Interrupted => None,
        }
    }

    /// Runs a change. Returns the server's error, if it rejects it.
    async fn apply(
        &mut self,
        change: &MissedChange,
        entry: &Entry,
        saved: &mut SavedTables,
    ) -> Result<Option<String>, OperationError> {
        let job = change.job;
        // This waits for a replica. Ending that wait must not leave the change in doubt.
        self.store("INSERT IGNORE", &entry.row(job, change.epoch, State::Pending)).await?;
        self.await_branches().await?;
        for table in &entry.tables {
            let key = (self.shard.name.clone(), job, table.clone());
            if !entry.keeps_rows && !saved.contains(&key) {
                self.save(table).await?;
                saved.insert(key);
            }
            self.drop_triggers(table).await?;
        }

        let lost = |error: Error| OperationError::unavailable("shard", error.to_string());
        let server = endpoint(&self.shard.primary, &self.control.account);
        let mut connection = Connection::open(&server).await.map_err(lost)?;
        connection.timeout = STATEMENT_MAX;
        connection.one("SET NAMES utf8mb4, autocommit = 1").await.map_err(lost)?;
        // An existing table need not pass these checks. On MySQL, the account may lack the privilege.
        let _ = connection.one("SET innodb_strict_mode = 0").await;
        self.confirm().await?;
        let begin = format!(
            "{} AND state IN ({}, {})",
            State::Begun.update(job),
            State::Pending as u8,
            State::Undone as u8
        );
        if connection.one(&begin).await.map_err(lost)?.affected == 0
            && change.evidence == Evidence::Absent
        {
            return Ok(Some("another process is replaying it".to_owned()));
        }
        for step in &entry.steps {
            match connection.run(&step.sql()).await {
                Err(Error::Refused(error))
                    if entry.is_view || step.tolerated.contains(&error.code) => {}
                Err(Error::Refused(error)) => {
                    // A rejected statement has no effect, but an earlier one of the change has.
                    if step.is_first_change {
                        self.server.run(&State::Pending.update(job)).await?;
                    }
                    return Ok(Some(error.to_string()));
                }
                ran => drop(ran.map_err(lost)?),
            }
        }
        tracing::warn!(
            shard = self.shard.name,
            statement = entry.summary,
            "replayed a schema change"
        );
        self.server.run(&State::Done.update(job)).await.map(|()| None)
    }

    /// A branch can be compensated only while its tables have their old names and definitions.
    async fn await_branches(&mut self) -> Result<(), OperationError> {
        let begun = Instant::now();
        while !self.server.rows(HAS_BRANCHES).await?.is_empty()
            && !self.server.rows(PREPARED).await?.is_empty()
        {
            if begun.elapsed() > BRANCHES_MAX {
                let text = "a distributed transaction is unresolved; see shardline txn list";
                return Err(OperationError::timed_out("data_check", text));
            }
            tokio::time::sleep(BRANCH_PAUSE).await;
        }
        Ok(())
    }

    async fn save(&mut self, (database, table): &(String, String)) -> Result<(), OperationError> {
        let exists = format!(
            "SELECT 1 FROM information_schema.tables WHERE table_schema = {} AND table_name = {} \
             AND table_type NOT IN ('VIEW', 'SEQUENCE')",
            quote_string(database),
            quote_string(table)
        );
        let any_row = format!("SELECT 1 FROM {} LIMIT 1", quote_qualified(database, table));
        if self.server.rows(&exists).await?.is_empty()
            || self.server.rows(&any_row).await?.is_empty()
        {
            return Ok(());
        }
        let selection = RowSelection::new(database, table, "TRUE".to_owned());
        self.supervisor.save_before_repair(self.shard, UnsavedRows { selection, table: None }).await
    }

    /// An outdated trigger would keep its table out of the recycle bin.
    /// The repair of the definitions copies the current ones afterwards.
    async fn drop_triggers(
        &mut self,
        (database, table): &(String, String),
    ) -> Result<(), OperationError> {
        let list = format!(
            "SELECT trigger_name, action_statement FROM information_schema.triggers \
             WHERE event_object_schema = {} AND event_object_table = {}",
            quote_string(database),
            quote_string(table)
        );
        for trigger in self.server.texts(&list).await? {
            let name = quote_qualified(database, &trigger[0]);
            tracing::warn!(
                shard = self.shard.name,
                name,
                body = trigger[1],
                "dropping a trigger for a replay"
            );
            self.server.run(&format!("DROP TRIGGER {name}")).await?;
        }
        Ok(())
    }
}
