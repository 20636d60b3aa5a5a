//! The SQL interface to operations: `CALL shardline.*`, `SHOW JOBS` and the virtual tables.

mod plans;

use crate::{
    JobVerb, JobView, Operations, PlanRequest, ShardView, StartRequest,
    procedure_arguments::{goal, number, throttle, until},
    statistics::live::{
        DigestOrder, DigestView, SessionRow, ShardTimeView, SlowView, StatementVisibility,
    },
    topology::{
        joining::AddRequest,
        replicas::{
            AddReplicaRequest, FailoverRequest, JournalEntryView, RemoveReplicaRequest,
            SwitchoverRequest,
        },
    },
};
use plans::{forecast_table, plan_table};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_failover::SwitchoverResult;
use shardline_model::access::{AuditNote, AuditPhase};
use shardline_monitor::inspection::Language;
use shardline_proxy::operations::{
    Answer, Caller, OperationColumn, OperationRefusal, OperationTable,
    Operations as ProxyOperations, VirtualTable,
};
use std::sync::Arc;

/// Maximum length of a call's arguments or error in the audit log, in bytes.
const TEXT_BYTES_MAX: usize = 2_048;
/// Maximum length of a name in the audit log, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Maximum number of rows in `shardline.top_sql`.
const DIGEST_ROWS_MAX: usize = 1_000;
/// Maximum number of rows in `shardline.slow_sql`.
const SLOW_ROWS_MAX: usize = 1_000;
/// The columns of SHOW JOBS and `shardline.jobs`.
const JOBS: [(&str, bool); 20] = [
    ("id", true),
    ("kind", false),
    ("summary", false),
    ("phase", false),
    ("wish", false),
    ("percent", true),
    ("rows_copied", true),
    ("rows_estimated", true),
    ("bytes_copied", true),
    ("rows_per_second", true),
    ("bytes_per_second", true),
    ("eta_s", true),
    ("lag_ms", true),
    ("lag_gate_ms", true),
    ("pause_ms", true),
    ("attempts", true),
    ("waits_for", false),
    ("last_error", false),
    ("driver", false),
    ("created_unix_s", true),
];
const MOVES: [(&str, bool); 14] = [
    ("id", true),
    ("job", true),
    ("state", false),
    ("tables", false),
    ("what", false),
    ("from_shard", false),
    ("to_shard", false),
    ("rows_copied", true),
    ("rows_estimated", true),
    ("bytes_copied", true),
    ("lag_ms", true),
    ("pause_ms", true),
    ("waits_for", false),
    ("last_error", false),
];
const SHARDS: [(&str, bool); 11] = [
    ("id", true),
    ("name", false),
    ("address", false),
    ("state", false),
    ("up", true),
    ("problem", false),
    ("slots", true),
    ("intervals_and_values", true),
    ("row_count", true),
    ("bytes", true),
    ("moves", true),
];

const SESSIONS: [(&str, bool); 10] = [
    ("id", true),
    ("proxy", true),
    ("user_name", false),
    ("host", false),
    ("database_name", false),
    ("command", false),
    ("elapsed_ms", true),
    ("state", false),
    ("statement", false),
    ("pinned_by", false),
];
const TOP_SQL: [(&str, bool); 13] = [
    ("digest", false),
    ("database_name", false),
    ("statement", false),
    ("calls", true),
    ("errors", true),
    ("total_us", true),
    ("mean_us", true),
    ("p50_us", true),
    ("p99_us", true),
    ("max_us", true),
    ("shards_touched", true),
    ("last_unix_s", true),
    ("table_copies", true),
];
const SLOW_SQL: [(&str, bool); 9] = [
    ("unix_s", true),
    ("ms", true),
    ("digest", false),
    ("statement", false),
    ("database_name", false),
    ("user_name", false),
    ("session", true),
    ("error", true),
    ("shards", false),
];
const ALARMS: [(&str, bool); 9] = [
    ("id", true),
    ("rule_name", false),
    ("level", false),
    ("title", false),
    ("subject", false),
    ("evidence", false),
    ("raised_unix_s", true),
    ("resolved_unix_s", true),
    ("owner", false),
];

const KEY_SAMPLES: [(&str, bool); 3] = [("unix_s", true), ("weight", true), ("sample", false)];

fn table_of(columns: &[(&str, bool)], rows: Vec<Vec<Option<String>>>) -> OperationTable {
    let column = |(name, is_number): &(&str, bool)| OperationColumn {
        name: (*name).to_owned(),
        is_number: *is_number,
    };
    OperationTable { columns: columns.iter().map(column).collect(), rows }
}

fn some(value: impl ToString) -> Option<String> {
    Some(value.to_string())
}

fn maybe(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn job_row(job: &JobView) -> Vec<Option<String>> {
    vec![
        some(job.id),
        some(&job.kind),
        some(&job.summary),
        some(&job.phase),
        some(&job.wish),
        some(format!("{:.1}", job.percent)),
        some(job.rows_copied),
        maybe(job.rows_estimated),
        some(job.bytes_copied),
        some(format!("{:.0}", job.rows_per_second)),
        some(format!("{:.0}", job.bytes_per_second)),
        maybe(job.eta_s),
        maybe(job.lag_ms),
        some(job.lag_gate_ms),
        maybe(job.pause_ms),
        some(job.attempts),
        some(&job.waits_for),
        job.last_error.clone(),
        job.driver.clone(),
        some(job.created_unix_s),
    ]
}

impl Operations {
    async fn rows_of(&self, table: VirtualTable) -> OperationTable {
        match table {
            VirtualTable::Jobs => {
                table_of(&JOBS, self.rebalancing.jobs().await.iter().map(job_row).collect())
            }
            VirtualTable::Moves => {
                let jobs = self.rebalancing.jobs().await;
                let moves = jobs.iter().flat_map(|job| &job.moves).map(|one| {
                    vec![
                        some(one.id),
                        some(one.job),
                        some(&one.state),
                        some(one.tables.join(",")),
                        some(&one.what),
                        some(&one.from),
                        some(&one.to),
                        some(one.rows_copied),
                        maybe(one.rows_estimated),
                        some(one.bytes_copied),
                        maybe(one.lag_ms),
                        maybe(one.pause_ms),
                        some(&one.waits_for),
                        one.last_error.clone(),
                    ]
                });
                table_of(&MOVES, moves.collect())
            }
            VirtualTable::Shards => {
                let shards = self.topology.shards().await;
                let rows = shards.iter().map(|shard| {
                    vec![
                        some(shard.id),
                        some(&shard.name),
                        some(&shard.address),
                        some(&shard.state),
                        some(u8::from(shard.up)),
                        shard.problem.clone(),
                        some(shard.slots),
                        some(shard.intervals_and_values),
                        maybe(shard.rows),
                        maybe(shard.bytes),
                        some(shard.moves),
                    ]
                });
                table_of(&SHARDS, rows.collect())
            }
            VirtualTable::Sessions => table_of(&SESSIONS, self.session_texts().await),
            VirtualTable::TopSql => table_of(&TOP_SQL, self.digest_texts().await),
            VirtualTable::SlowSql => table_of(&SLOW_SQL, self.slow_texts().await),
            VirtualTable::Alarms => table_of(&ALARMS, self.alarm_texts()),
        }
    }

    /// Returns the rows of the sessions table; empty if this process has no proxy.
    async fn session_texts(&self) -> Vec<Vec<Option<String>>> {
        let sessions = self.statistics.session_rows(true).await.map(|all| all.items);
        let row = |one: SessionRow| {
            vec![
                some(one.id),
                some(one.proxy),
                some(one.user),
                some(one.host),
                one.database,
                some(one.command),
                some(one.elapsed_ms),
                some(one.state),
                one.statement,
                one.pinned_by,
            ]
        };
        sessions.unwrap_or_default().into_iter().map(row).collect()
    }

    fn alarm_texts(&self) -> Vec<Vec<Option<String>>> {
        let row = |one: shardline_monitor::alarms::Alarm| {
            vec![
                some(one.id),
                some(one.rule),
                some(one.level),
                some(one.title),
                some(one.subject),
                some(one.evidence),
                some(one.raised_unix_s),
                maybe(one.resolved_unix_s),
                one.owner,
            ]
        };
        self.monitoring.alarms(true, Language::English).into_iter().map(row).collect()
    }

    async fn digest_texts(&self) -> Vec<Vec<Option<String>>> {
        let all = self.statistics.digests(DigestOrder::Time, DIGEST_ROWS_MAX, None, true).await;
        let row = |one: DigestView| {
            vec![
                some(one.id),
                one.database,
                one.text,
                some(one.calls),
                some(one.errors),
                some(one.total_us),
                some(one.mean_us),
                maybe(one.p50_us),
                maybe(one.p99_us),
                some(one.max_us),
                some(format!("{:.3}", one.shards_touched)),
                some(one.last_unix_s),
                some(one.table_copies),
            ]
        };
        all.unwrap_or_default().items.into_iter().map(row).collect()
    }

    async fn slow_texts(&self) -> Vec<Vec<Option<String>>> {
        let row = |one: SlowView| {
            let shards: Vec<String> = one.shards.iter().map(ShardTimeView::text).collect();
            vec![
                some(one.unix_s),
                some(one.ms),
                some(one.digest),
                one.text,
                one.database,
                some(one.user),
                some(one.session),
                maybe(one.error),
                some(shards.join(", ")),
            ]
        };
        let slow = self
            .statistics
            .slow(SLOW_ROWS_MAX, StatementVisibility::Texts)
            .await
            .map(|all| all.items);
        slow.unwrap_or_default().into_iter().rev().map(row).collect()
    }

    fn journal_rows(&self, shard: Option<&str>) -> OperationTable {
        let columns = [
            ("number", true),
            ("unix_s", true),
            ("shard", false),
            ("kind", false),
            ("text", false),
        ];
        let row = |note: JournalEntryView| {
            vec![
                some(note.number),
                some(note.unix_s),
                some(note.shard),
                some(note.kind),
                some(note.text),
            ]
        };
        table_of(&columns, self.topology.supervisor_notes(shard).into_iter().map(row).collect())
    }

    /// Runs a procedure and, unless it is read-only, audits it before and after.
    async fn run_audited_procedure(
        &self,
        caller: &Caller,
        name: &str,
        arguments: &[String],
    ) -> Result<OperationTable, OperationError> {
        let looks =
            ["rebalance_plan", "rebalance_simulate", "key_samples", "seen", "supervisor_journal"];
        if looks.iter().any(|only| name.eq_ignore_ascii_case(only)) {
            // Only proxies may read the SQL audit through SQL.
            if let ([what, request], true) =
                (arguments, caller.user == shardline_accounts::login::PEER_USER)
                && let Some(answer) = self.statistics.answer_audit_peer(what, request).await
            {
                return Ok(table_of(&[("value", false)], vec![vec![Some(answer?)]]));
            }
            return self.procedure(name, arguments).await;
        }
        if self.access.approval_policy().required {
            let message = "CALL cannot make changes while two-person approval is enabled";
            return Err(OperationError::precondition("approval_needed", message)
                .hint("use the CLI, the console or the API"));
        }
        let text = |text: String| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        let short = |text: &str| text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        let mut note = AuditNote {
            unix_s: unix_s(),
            user: short(&caller.user),
            via: "sql".to_owned(),
            source: short(&caller.host),
            operation: short(name),
            target: String::new(),
            request: shardline_admin::secret::generate()?,
            phase: AuditPhase::Asked,
            before: None,
            after: None,
            detail: text(arguments.join(", ")),
        };
        self.access.note(note.clone()).await?;
        let done = self.procedure(name, arguments).await;
        note.unix_s = unix_s();
        (note.phase, note.detail) = match &done {
            Ok(_) => (AuditPhase::Done, String::new()),
            Err(error) => (AuditPhase::Refused, text(error.message.clone())),
        };
        if let Err(error) = self.access.note(note).await {
            // The preceding entry still records the request.
            tracing::error!(procedure = name, %error, "cannot audit the outcome");
        }
        done
    }

    async fn procedure(
        &self,
        name: &str,
        arguments: &[String],
    ) -> Result<OperationTable, OperationError> {
        let name = name.to_ascii_lowercase();
        let jobs = |job: &JobView| table_of(&JOBS, vec![job_row(job)]);
        match (name.as_str(), arguments) {
            ("rebalance_plan", words) => {
                let plan = self.rebalancing.plan(&goal(words)?).await?;
                Ok(plan_table(&plan))
            }
            ("key_samples", []) => Ok(table_of(&KEY_SAMPLES, self.statistics.sample_texts())),

            ("seen", [what, since]) => {
                let rows = self.statistics.seen_texts(what, number(since)?).ok_or_else(|| {
                    OperationError::usage("the first argument must be digests, slow or points")
                })?;
                Ok(table_of(&[("value", false)], rows))
            }
            ("rebalance_simulate", words) => {
                let request = PlanRequest { simulate: true, ..goal(words)? };
                Ok(forecast_table(&self.rebalancing.plan(&request).await?))
            }
            ("rebalance_start", words) => {
                let (until, words) = until(words)?;
                let goal = Some(goal(&words)?);
                let started = self
                    .rebalancing
                    .start(StartRequest { goal, until, ..StartRequest::default() })
                    .await?;
                Ok(started.job.as_ref().map_or_else(|| table_of(&JOBS, Vec::new()), jobs))
            }
            ("job", [verb, id]) if verb.eq_ignore_ascii_case("verify") => {
                Ok(jobs(&self.rebalancing.verify(number(id)?).await?))
            }
            ("job", [verb, id]) => {
                let verb = JobVerb::of(verb).ok_or_else(|| {
                    let names: Vec<&str> = JobVerb::ALL.iter().map(|verb| verb.name()).collect();
                    OperationError::usage(format!(
                        "the first argument must be one of {}",
                        names.join(", ")
                    ))
                })?;
                Ok(jobs(&self.rebalancing.job_verb(number(id)?, verb).await?))
            }
            ("rebalance_verify", [id]) => Ok(jobs(&self.rebalancing.verify(number(id)?).await?)),
            ("job_throttle", [id, settings @ ..]) => {
                Ok(jobs(&self.rebalancing.throttle(number(id)?, &throttle(settings)?).await?))
            }
            ("shard_add", [shard, primary]) => {
                let primary = Some(primary.clone());
                let request = AddRequest { name: shard.clone(), primary, ..AddRequest::default() };
                self.topology.add_shard(&request).await?;
                Ok(self.rows_of(VirtualTable::Shards).await)
            }
            ("shard_add_local", [shard]) => {
                let request =
                    AddRequest { name: shard.clone(), local: true, ..AddRequest::default() };
                self.topology.add_shard(&request).await?;
                Ok(self.rows_of(VirtualTable::Shards).await)
            }
            ("shard_drain", [shard]) => {
                let started = self.topology.drain_shard(shard, StartRequest::default()).await?;
                let mut all = table_of(&JOBS, Vec::new());
                for id in started.jobs() {
                    all.rows.extend(jobs(&self.rebalancing.job(id).await?).rows);
                }
                Ok(all)
            }
            ("shard_undrain", [shard]) => {
                self.topology.undrain_shard(shard).await?;
                Ok(self.rows_of(VirtualTable::Shards).await)
            }
            ("cdc_enable" | "cdc_disable", []) => {
                let view = match name.as_str() {
                    "cdc_enable" => self.control.enable_binlog(&Default::default()).await?,
                    _ => self.control.disable_binlog().await?,
                };
                let columns = [("state", false), ("position", false), ("gtid", false)];
                Ok(table_of(&columns, vec![vec![some(view.state), view.position, view.gtid]]))
            }
            ("shard_remove", [shard]) => {
                self.topology.remove_shard(shard).await?;
                Ok(self.rows_of(VirtualTable::Shards).await)
            }
            (name, arguments) => {
                if let Some(done) = self.replica_procedure(name, arguments).await {
                    return done;
                }
                match JobVerb::ALL.iter().find(|verb| name == format!("rebalance_{}", verb.name()))
                {
                    Some(verb) => match arguments {
                        [id] => Ok(jobs(&self.rebalancing.job_verb(number(id)?, *verb).await?)),
                        _ => Err(OperationError::usage(format!("use CALL shardline.{name}(job)"))),
                    },
                    None => Err(OperationError::usage(format!(
                        "unknown procedure shardline.{name} with {} arguments",
                        arguments.len()
                    ))
                    .hint("see docs/reference/sql.md for the procedures")),
                }
            }
        }
    }
}

/// Procedures for replicas, switchover and failover.
impl Operations {
    /// Runs a replica procedure; `None` if `name` and `arguments` match none.
    async fn replica_procedure(
        &self,
        name: &str,
        arguments: &[String],
    ) -> Option<Result<OperationTable, OperationError>> {
        Some(match (name, arguments) {
            ("shard_switchover", [shard, to @ ..]) if to.len() < 2 => {
                let request = SwitchoverRequest { to: to.first().cloned(), ..Default::default() };
                self.topology.switch_over(shard, &request).await.map(|done| switched(&done))
            }
            ("shard_add_replica", [shard, server @ ..]) if server.len() < 2 => {
                let server = server.first().cloned();
                let request = AddReplicaRequest { local: server.is_none(), server };
                self.shown(self.topology.add_replica(shard, &request).await).await
            }
            ("shard_remove_replica", [shard, replica]) => {
                let request =
                    RemoveReplicaRequest { replica: replica.clone(), ..Default::default() };
                self.shown(self.topology.remove_replica(shard, &request).await).await
            }
            ("failover_policy", [policy]) => {
                let set =
                    self.topology.set_failover(&FailoverRequest { policy: policy.clone() }).await;
                set.map(|set| table_of(&[("policy", false)], vec![vec![some(set.policy)]]))
            }
            ("supervisor_journal", []) => Ok(self.journal_rows(None)),
            ("supervisor_journal", [shard]) => Ok(self.journal_rows(Some(shard))),
            (_, _) => return None,
        })
    }

    /// Returns the shards table if the change succeeded.
    async fn shown(
        &self,
        changed: Result<ShardView, OperationError>,
    ) -> Result<OperationTable, OperationError> {
        changed?;
        Ok(self.rows_of(VirtualTable::Shards).await)
    }
}

impl ProxyOperations for Operations {
    fn call(self: Arc<Self>, caller: Caller, procedure: String, arguments: Vec<String>) -> Answer {
        let runtime = self.recovery.runtime.clone();
        // Spawned so that it completes even if the session disconnects.
        let call = async move {
            let done = self.run_audited_procedure(&caller, &procedure, &arguments).await;
            done.map_err(refusal)
        };
        let called = runtime.spawn(call);
        Box::pin(async move { called.await.unwrap_or_else(|error| Err(broken(&error))) })
    }

    fn table(self: Arc<Self>, table: VirtualTable) -> Answer {
        let runtime = self.recovery.runtime.clone();
        let read = runtime.spawn(async move { self.rows_of(table).await });
        Box::pin(async move { read.await.map_err(|error| broken(&error)) })
    }

    fn register_programs(self: Arc<Self>, database: String) -> Answer<Vec<String>> {
        Box::pin(async move { self.control.register_programs(database).await.map_err(refusal) })
    }

    fn columns(&self, table: VirtualTable) -> OperationTable {
        match table {
            VirtualTable::Jobs => table_of(&JOBS, Vec::new()),
            VirtualTable::Moves => table_of(&MOVES, Vec::new()),
            VirtualTable::Shards => table_of(&SHARDS, Vec::new()),
            VirtualTable::Sessions => table_of(&SESSIONS, Vec::new()),
            VirtualTable::TopSql => table_of(&TOP_SQL, Vec::new()),
            VirtualTable::SlowSql => table_of(&SLOW_SQL, Vec::new()),
            VirtualTable::Alarms => table_of(&ALARMS, Vec::new()),
        }
    }
}

fn switched(one: &SwitchoverResult) -> OperationTable {
    let columns =
        [("shard", false), ("from_server", false), ("to_server", false), ("pause_ms", true)];
    let row = vec![some(&one.shard), some(&one.from), some(&one.to), some(one.pause_ms)];
    table_of(&columns, vec![row])
}

fn broken(error: &tokio::task::JoinError) -> OperationRefusal {
    OperationRefusal { reason: format!("the operation was aborted: {error}"), hint: None }
}

fn refusal(error: OperationError) -> OperationRefusal {
    OperationRefusal { reason: error.message, hint: error.hint }
}
