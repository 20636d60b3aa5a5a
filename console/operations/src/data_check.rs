//! The data check: compares the shards' definitions, global indexes, broadcast copies and
//! cross-shard foreign keys, and repairs what has one right answer. The leading supervisor's
//! process runs it, on request or when a shard is marked as having lost commits.

pub mod report;

mod plan;
mod sql;

mod confirm;
mod definitions;
mod scan;

use crate::{Operations, control::ControlPlane};
use plan::{Authority, Subject};
use report::{DataCheckReport, DataCheckView, DataRepairRequest, ObjectReport, StoredRequest};
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::error::OperationError;
use shardline_base::BackoffConfig;
use shardline_failover::{Supervisor, lost_commits, record::GroupRecord};
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, ShardId},
};
use std::{collections::BTreeMap, time::Duration};

/// The kind and the names of the catalog records.
const KIND: &str = "data-check";
const REQUEST: &str = "request";
const REPORT: &str = "report";
/// Interval between looks at the catalog.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Backoff for the objects that could not be checked after a loss of commits.
const RETRIES: BackoffConfig = BackoffConfig { first_ms: 2_000, longest_ms: 300_000 };
/// Attempts to repair a shard before clients use it, and the pause after each. A repair that needs
/// a shard which never returns must not keep the others down.
const QUARANTINE_ATTEMPTS: usize = 3;
const QUARANTINE_PAUSE: Duration = Duration::from_secs(1);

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
        DataCheckView { running, report }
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

    /// Does what `catalog` asks for. After a loss of commits, it retries until all is checked.
    async fn check_data(
        &self,
        supervisor: &Supervisor,
        catalog: &Catalog,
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
        };

        let mut check = Check {
            control: self,
            supervisor,
            authority,
            definitions: ObjectReport::default(),
            objects: BTreeMap::new(),
        };
        let mut retries = RETRIES.build();
        loop {
            check.end_quarantines(&marks).await?;
            check.run(|_| true).await;
            let report = DataCheckReport::of(requested_at(catalog), check.reports());
            self.store_data_check(REPORT, &report).await?;
            if report.unchecked == 0 || marks.is_empty() {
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
    definitions: ObjectReport,
    objects: BTreeMap<Subject, ObjectReport>,
}

impl Check<'_> {
    /// Checks the definitions, and the wanted subjects that have no complete result yet.
    async fn run(&mut self, is_wanted: impl Fn(&Subject) -> bool) {
        let repaired = self.definitions.repaired;
        self.definitions =
            ObjectReport { object: "definitions".to_owned(), repaired, ..ObjectReport::default() };
        definitions::check(self.control, &self.authority, &mut self.definitions).await;

        // A reshard or DDL that delayed a check may have replaced its subject.
        let subjects = Subject::all(&self.control.catalog());
        self.objects.retain(|subject, _| subjects.contains_key(subject));
        for (subject, object) in subjects {
            let earlier = self.objects.get(&subject);
            if is_wanted(&subject) && earlier.is_none_or(|it| it.error.is_some()) {
                let repaired = earlier.map_or(0, |it| it.repaired);
                let mut report = ObjectReport { object, repaired, ..ObjectReport::default() };
                scan::check(self.control, self.supervisor, &subject, &self.authority, &mut report)
                    .await;
                self.objects.insert(subject, report);
            }
        }
    }

    fn reports(&self) -> impl Iterator<Item = &ObjectReport> {
        let definitions =
            Some(&self.definitions).filter(|it| it.repaired > 0 || it.problem().is_some());
        definitions.into_iter().chain(self.objects.values())
    }

    /// Repairs the own copies of the marked shards that serve, and lets clients use them.
    async fn end_quarantines(
        &mut self,
        marks: &BTreeMap<ShardId, Epoch>,
    ) -> Result<(), OperationError> {
        let catalog = self.control.catalog();
        let mut waiting = marks.clone();
        waiting
            .retain(|id, _| lost_commits::is_quarantined(&catalog, *id) && serves(&catalog, *id));
        if waiting.is_empty() {
            return Ok(());
        }
        // Reading all rows would delay every promotion, and a replica is rarely older than a move.
        let has_old_disk = catalog
            .shards
            .values()
            .any(|it| waiting.contains_key(&it.id) && it.replicas.is_empty());
        let is_urgent = |subject: &Subject| match subject {
            Subject::Broadcast(_) => true,
            Subject::Ownership(_) => has_old_disk,
            Subject::GlobalIndex(_) | Subject::ForeignKey(..) => false,
        };
        for _ in 0..QUARANTINE_ATTEMPTS {
            self.run(is_urgent).await;
            if self.reports().all(|report| report.error.is_none()) {
                break;
            }
            tokio::time::sleep(QUARANTINE_PAUSE).await;
        }
        for (shard, mark) in waiting {
            self.control
                .propose(lost_commits::readmit(&self.control.catalog(), shard, mark))
                .await?;
        }
        Ok(())
    }
}

impl Operations {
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
            let superseded = async {
                while supervisor.leads()
                    && requested_at(&control.meta.catalog()) <= catalog.epoch
                    && serving(&control.meta.catalog()) <= serving(&catalog)
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                () = superseded => {}
                checked = Box::pin(control.check_data(supervisor, &catalog)) => if let Err(error) = checked {
                    tracing::warn!(%error, "cannot record the data check; it will run again");
                },
            }
        }
    }
}
