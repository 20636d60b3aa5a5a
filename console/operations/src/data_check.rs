//! The data check: compares the shards' definitions, global indexes, broadcast copies and
//! cross-shard foreign keys, and repairs what has one right answer. The leading supervisor's
//! process runs it, on request or when a shard is marked as having lost commits.

pub mod report;

mod missed_changes;
mod plan;
mod sql;

mod confirm;
mod definitions;
mod loaded_rows;
mod renumbered;
mod repaired_ids;
mod replay;
mod replica_indexes;
mod replicas;
mod row_copy;
mod scan;
mod verification;

mod readmission;

use crate::{Operations, control::ControlPlane};
use plan::{Authority, Subject};
use replicas::Scope;
use report::{DataCheckReport, DataCheckView, DataRepairRequest, ObjectReport, StoredRequest};
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::error::OperationError;
use shardline_base::BackoffConfig;
use shardline_failover::{Supervisor, record::GroupRecord};
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, JobId, ShardId},
    repair::lost_commits::{self, IndexState, Stage},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

/// The kind and the names of the catalog records.
const KIND: &str = "data-check";
const REQUEST: &str = "request";
const REPORT: &str = "report";
/// Interval between looks at the catalog.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Backoff for the objects that could not be checked after a loss of commits.
const RETRIES: BackoffConfig = BackoffConfig { first_ms: 2_000, longest_ms: 30_000 };
/// Attempts to repair a shard before the report says why that fails, and the pause after each.
const QUIET_ATTEMPTS: usize = 3;
const QUIET_PAUSE: Duration = Duration::from_secs(1);

fn read<T: DeserializeOwned>(catalog: &Catalog, name: &str) -> Option<(Epoch, T)> {
    let record = catalog.records.get(KIND)?.get(name)?;
    Some((record.version, serde_json::from_str(&record.text).ok()?))
}

/// The epoch of the latest request or loss of commits.
fn requested_at(catalog: &Catalog) -> Epoch {
    let request = read::<StoredRequest>(catalog, REQUEST).map(|(version, _)| version);
    lost_commits::marked(catalog).into_values().chain(request).max().unwrap_or_default()
}

/// Whether a shard's primary is the one whose data counts.
fn serves(catalog: &Catalog, id: ShardId) -> bool {
    let has_problem = |shard| GroupRecord::of(catalog, shard).problem().is_some();
    !catalog.handovers.contains_key(&id)
        && !catalog.shards.get(&id).is_some_and(|it| has_problem(it))
}

impl ControlPlane {
    /// Returns the last data check's report, and whether another check is under way.
    pub fn data_check(&self) -> DataCheckView {
        let catalog = self.meta.catalog();
        let report = read::<DataCheckReport>(&catalog, REPORT).map(|(_, report)| report);
        let running = requested_at(&catalog).0 > report.as_ref().map_or(0, |it| it.epoch);
        let blocked = Stage::Rows.pending(&catalog).into_keys();
        let blocked_shards = blocked.map(|id| catalog.shard_name(id)).collect();
        let indexes = IndexState::of(&catalog).blocks_writes;
        let tables =
            indexes.iter().filter_map(|id| catalog.table_by_id(catalog.global_indexes.get(id)?.of));
        let tables: BTreeSet<_> = tables.map(|it| format!("{}.{}", it.database, it.name)).collect();
        DataCheckView { running, blocked_shards, blocked_tables: Vec::from_iter(tables), report }
    }

    /// Starts a data check in place of any running one. It repairs if `repair` is given.
    ///
    /// # Errors
    /// The named shard does not exist, or the metadata service is unavailable.
    pub async fn start_data_check(
        &self,
        repair: Option<DataRepairRequest>,
    ) -> Result<DataCheckView, OperationError> {
        let catalog = self.catalog();
        let from = repair.as_ref().and_then(|it| it.from.as_ref());
        let from = from.map(|name| crate::view::named(&catalog, name)).transpose()?;
        if let Some(shard) = from.filter(|shard| catalog.is_joining(shard.id)) {
            let message = format!("shard {} is still joining, and may lack rows", shard.name);
            return Err(OperationError::precondition("joining", message).hint("name another shard"));
        }
        let request = StoredRequest { repair: repair.is_some(), from: from.map(|shard| shard.id) };
        self.store_data_check(REQUEST, &request).await?;
        Ok(self.data_check())
    }

    async fn store_data_check(
        &self,
        name: &str,
        value: &impl Serialize,
    ) -> Result<(), OperationError> {
        let records = self.meta.catalog().records.clone();
        let from = records.get(KIND).and_then(|all| all.get(name)).map(|it| it.version);
        self.keep(KIND, name, from, value).await
    }

    /// Changes the state of the global indexes, unless a shard was marked after `mark`.
    async fn update_indexes(
        &self,
        mark: Epoch,
        update: impl FnOnce(&mut IndexState),
    ) -> Result<(), OperationError> {
        let catalog = self.catalog();
        let old = IndexState::of(&catalog);
        let mut new = old.clone();
        update(&mut new);
        new.incomplete.retain(|id| catalog.global_indexes.contains_key(id));
        if old.mark <= mark && new != old {
            self.propose(new.change(&catalog)).await?;
        }
        Ok(())
    }

    /// Does what `catalog` asks for. After a loss of commits, it retries until all is checked.
    async fn check_data(
        &self,
        supervisor: &Supervisor,
        catalog: &Catalog,
        is_replaying: &AtomicBool,
    ) -> Result<(), OperationError> {
        let marks = lost_commits::marked(catalog);
        let answered = read::<DataCheckReport>(catalog, REPORT).map_or(0, |(_, it)| it.epoch);
        let request = read::<StoredRequest>(catalog, REQUEST).filter(|(at, _)| at.0 > answered);
        let (asked_at, request) = request.unwrap_or_default();
        let authority = Authority {
            repairs: request.repair || !marks.is_empty(),
            // The operator's choice does not outlast a later loss on that shard.
            chosen: request.from.filter(|id| marks.get(id).is_none_or(|at| *at < asked_at)),
            outdated: marks.keys().copied().collect(),
            loaded: BTreeSet::new(),
        };

        let mut check = Check {
            control: self,
            supervisor,
            authority,
            epoch: catalog.epoch,
            marks: marks.clone(),
            is_replaying,
            saved: Default::default(),
            misplaced: Default::default(),
            loaded: ObjectReport::default(),
            replay: ObjectReport::default(),
            definitions: ObjectReport::default(),
            objects: BTreeMap::new(),
        };
        let mut retries = RETRIES.build();
        for attempt in 1.. {
            // An automatic repair could meet a script that is still running.
            if request.repair && (attempt == 1 || check.loaded.error.is_some()) {
                check.find_loaded_rows().await;
            }
            let is_readmitted = check.readmit().await;
            if is_readmitted {
                check.check_definitions().await;
                check.check_subjects(|_| true).await?;
            } else if attempt < QUIET_ATTEMPTS {
                tokio::time::sleep(QUIET_PAUSE).await;
                continue;
            }
            let is_last =
                marks.is_empty() || (is_readmitted && check.reports().all(|it| it.error.is_none()));
            // A repair is urgent, and changes no replica directly.
            let scope = if check.authority.repairs { Scope::Suspects } else { Scope::All };
            let replicas =
                if is_last { Box::pin(replicas::check(self, scope)).await } else { Vec::new() };
            let report =
                DataCheckReport::of(requested_at(catalog), check.reports().chain(&replicas));
            self.store_data_check(REPORT, &report).await?;
            if is_last {
                break;
            }
            tokio::time::sleep(retries.next_delay()).await;
        }
        for (shard, version) in marks {
            self.propose(lost_commits::unmark(shard, version)).await?;
        }
        Ok(())
    }
}

/// One data check, with the results so far.
struct Check<'a> {
    control: &'a ControlPlane,
    supervisor: &'a Supervisor,
    authority: Authority,
    /// The epoch at which it began, and the marks of that time.
    epoch: Epoch,
    marks: BTreeMap<ShardId, Epoch>,
    /// Set while an interruption would leave a schema change in doubt.
    is_replaying: &'a AtomicBool,
    saved: replay::SavedTables,
    /// No client changes misplaced rows, so a retry need not save them again.
    misplaced: scan::SavedSelections,
    /// Whether the search for loaded rows is complete.
    loaded: ObjectReport,
    replay: ObjectReport,
    definitions: ObjectReport,
    objects: BTreeMap<Subject, ObjectReport>,
}

impl Check<'_> {
    /// Checks the definitions. Returns the shards that must not serve with theirs.
    async fn check_definitions(&mut self) -> BTreeSet<ShardId> {
        let repaired = self.definitions.repaired;
        self.definitions =
            ObjectReport { object: "definitions".to_owned(), repaired, ..ObjectReport::default() };
        definitions::check(self.control, &self.authority, &mut self.definitions).await
    }

    /// Checks the wanted subjects that have no complete result yet.
    async fn check_subjects(
        &mut self,
        is_wanted: impl Fn(&Subject) -> bool,
    ) -> Result<(), OperationError> {
        // A reshard or DDL that delayed a check may have replaced its subject.
        let subjects = Subject::all(&self.control.catalog(), &self.authority);
        self.objects.retain(|subject, _| subjects.contains_key(subject));
        for (subject, object) in subjects {
            let earlier = self.objects.get(&subject);
            if is_wanted(&subject) && earlier.is_none_or(|it| it.error.is_some()) {
                let repaired = earlier.map_or(0, |it| it.repaired);
                let mut report = ObjectReport { object, repaired, ..ObjectReport::default() };
                if self.awaits_earlier_rows(&subject) {
                    report.set_error("rows that were saved earlier must be restored first");
                    self.objects.insert(subject, report);
                    continue;
                }
                let unsaved = Default::default();
                let saved = if matches!(subject, Subject::Ownership(_)) {
                    &self.misplaced
                } else {
                    &unsaved
                };
                scan::check(
                    self.control,
                    Some(self.supervisor),
                    &subject,
                    &self.authority,
                    saved,
                    &mut report,
                )
                .await;
                if report.repaired > 0
                    && let Err(error) =
                        repaired_ids::skip_copied_ids(self.control, &subject, &self.authority).await
                {
                    report.set_error(&format!("cannot advance AUTO_INCREMENT: {}", error.message));
                }
                if let (Subject::GlobalIndex(id), None) = (&subject, &report.error) {
                    let update = |state: &mut IndexState| {
                        // Only a write can remove a duplicate.
                        state.blocks_writes.remove(id);
                        state.incomplete.remove(id);
                        state.incomplete.extend((report.inconsistent > 0).then_some(*id));
                    };
                    self.control.update_indexes(self.epoch, update).await?;
                }
                // Restored rows outdate the results of the checks that follow.
                if matches!(subject, Subject::SavedRows(..)) && report.repaired > repaired {
                    self.objects.retain(|it, _| matches!(it, Subject::SavedRows(..)));
                }
                self.objects.insert(subject, report);
            }
        }
        Ok(())
    }

    /// Whether the subject is saved rows, and earlier ones of the same table could not be restored.
    fn awaits_earlier_rows(&self, subject: &Subject) -> bool {
        let Subject::SavedRows(own) = subject else { return false };
        self.objects.range(..subject).any(|(earlier, report)| {
            report.error.is_some()
                && matches!(earlier, Subject::SavedRows(it) if it.staging.table == own.staging.table)
        })
    }

    fn reports(&self) -> impl Iterator<Item = &ObjectReport> {
        let schema = [&self.replay, &self.definitions, &self.loaded].into_iter();
        schema.filter(|it| it.repaired > 0 || it.problem().is_some()).chain(self.objects.values())
    }
}

impl Operations {
    /// Carries out the request's decision about a stopped repair, if any, and starts a repair.
    ///
    /// # Errors
    /// The request is inconsistent, or the shard's repair has not stopped as it says.
    pub async fn repair_data(
        &self,
        request: DataRepairRequest,
    ) -> Result<DataCheckView, OperationError> {
        match (&request.shard, request.skip_job, request.serve_unrepaired) {
            (None, None, false) => {}
            (Some(name), skip @ Some(_), false) | (Some(name), skip @ None, true)
                if request.from.is_none() =>
            {
                let shard = crate::view::named(&self.control.catalog(), name)?.clone();
                Box::pin(self.overrule_repair(&shard, skip.map(JobId))).await?;
            }
            _ => {
                let message = "--shard goes with either --skip-job or --serve-unrepaired, and not with --from";
                return Err(OperationError::usage(message));
            }
        }
        self.control.start_data_check(Some(request)).await
    }

    /// Runs the data checks that are due, until it is dropped.
    pub(crate) async fn run_data_checks(&self) {
        let control = &self.control;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(supervisor) = self.topology.supervisor.get().filter(|it| it.leads()) else {
                continue;
            };
            if lost_commits::marked(&control.meta.catalog()).is_empty()
                && !control.data_check().running
            {
                continue;
            }
            let catalog = control.catalog();
            let marks = lost_commits::marked(&catalog);
            let serving = |now: &Catalog| marks.keys().filter(|shard| serves(now, **shard)).count();
            if !marks.is_empty() && serving(&catalog) == 0 {
                continue;
            }
            let is_replaying = AtomicBool::new(false);
            let is_current = |now: &Catalog| {
                let is_wanted = supervisor.leads()
                    && requested_at(now) <= catalog.epoch
                    && serving(now) <= serving(&catalog);
                is_wanted
                    || (is_replaying.load(Ordering::Relaxed)
                        && lost_commits::marked(now) == marks
                        && now.shards == catalog.shards)
            };
            let superseded = async {
                while is_current(&control.meta.catalog()) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                () = superseded => {}
                checked = Box::pin(control.check_data(supervisor, &catalog, &is_replaying)) => if let Err(error) = checked {
                    tracing::warn!(%error, "cannot record the data check; it will run again");
                },
            }
        }
    }
}
