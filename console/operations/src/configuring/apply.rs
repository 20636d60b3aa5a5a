//! Executes a configuration plan in order. Each step is one catalog change or one operation with
//! its own rollback. The plan is recomputed before each step, so no unreviewed change is made.

use super::{
    Configuring,
    file::{ConfigRequest, DesiredConfig},
};
use crate::{
    PlanRequest, StartRequest, StartResult,
    topology::{joining::AddRequest, replicas::AddReplicaRequest},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::{OperationError, Problem};
use shardline_config::{
    ShardsSpec, bootstrap as sow,
    planner::{self, DesiredState, confirmations::Confirmations, full_name},
    seed,
    step::{Step, StepAction, StepKind},
};
use shardline_error::SqlError;
use shardline_model::{
    access::Scope,
    catalog::{Catalog, Table},
    change::Change,
    privileges::AccountPrivileges,
    roles::LoginPolicy,
    supervision::FailoverPolicy,
};
use std::sync::Arc;

/// A request to apply a configuration.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ApplyRequest {
    /// Desired configuration.
    pub config: ConfigRequest,
    /// The reviewed steps. If the current plan differs from them, nothing is applied.
    pub seen: Option<Vec<Step>>,
    /// Also start the steps that move data, as jobs.
    pub move_data: bool,
    /// Reason for the change, stored in the history.
    pub message: String,
}

/// The result of applying a configuration. An error response means that nothing was changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApplyView {
    /// Version added to the history; null if there was nothing to do.
    pub version: Option<u64>,
    /// Steps that were applied.
    pub done: Vec<Step>,
    /// The step that failed, if one did after others were applied.
    pub failed: Option<FailedStep>,
    /// Steps not applied: those after a failure, and those that must be run separately.
    pub left: Vec<Step>,
    /// Ids of the jobs that were started.
    pub jobs: Vec<u64>,
}

/// A step that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedStep {
    /// The step.
    pub step: Step,
    /// Why the step failed.
    pub error: OperationError,
}

impl Configuring {
    /// Applies a file, or reverts to an earlier version.
    ///
    /// # Errors
    /// The file is invalid, the plan is stale, or the first step failed. Nothing was changed.
    pub async fn apply_config(
        &self,
        request: &ApplyRequest,
        user: &str,
        scopes: &[Scope],
    ) -> Result<ApplyView, OperationError> {
        let _alone = self.applying.try_lock().map_err(|_| {
            OperationError::precondition("busy", "another apply is running in this process")
        })?;
        let catalog = self.control.catalog();
        let wanted = self.wanted(&catalog, &request.config)?;
        let steps = wanted.steps(&catalog)?;
        if let Some(seen) = &request.seen {
            check_seen(&steps, seen, request.move_data, catalog.epoch.0)?;
        }
        let (mine, left): (Vec<Step>, Vec<Step>) =
            steps.into_iter().partition(|step| step.is_applied(request.move_data));
        let is_guarded = |step: &&Step| {
            ["policies.sql_audit", "policies.passwords", "policies.console_login"]
                .contains(&step.name.as_str())
        };
        if let Some(step) =
            mine.iter().find(is_guarded).filter(|_| !scopes.contains(&Scope::Access))
        {
            let message = format!("changing {} requires the access scope", step.name);
            return Err(OperationError::new(Problem::Forbidden, "forbidden", message)
                .hint("ask an administrator"));
        }
        let mut view = ApplyView { left, ..ApplyView::default() };
        if mine.is_empty() {
            return Ok(view);
        }
        drop(catalog);
        let (mut version, begun) = self.begin_version(user, &request.message).await?;
        view.version = Some(version.version);
        let mut units = units(mine).into_iter();
        for unit in units.by_ref() {
            match self.apply_unit(&wanted, &unit).await {
                Ok(jobs) => {
                    view.jobs.extend(jobs);
                    view.done.extend(unit);
                }
                Err(error) => {
                    let mut unit = unit.into_iter();
                    view.failed = unit.next().map(|step| FailedStep { step, error });
                    view.left.splice(0..0, unit);
                    break;
                }
            }
        }
        view.left.extend(units.flatten());
        if let Some(failed) = view.failed.take_if(|_| view.done.is_empty()) {
            self.forget_version(&version, begun).await?;
            return Err(failed.error);
        }
        version.steps.clone_from(&view.done);
        version.state = if view.failed.is_some() { "partly" } else { "applied" }.to_owned();
        version.yaml = Some(self.export_yaml(&self.control.catalog())?);
        self.end_version(&version, begun).await?;
        Ok(view)
    }

    /// Applies the steps that form one change, and returns the ids of any jobs started.
    async fn apply_unit(
        &self,
        wanted: &DesiredConfig,
        unit: &[Step],
    ) -> Result<Vec<u64>, OperationError> {
        let Some(step) = unit.first() else { return Ok(Vec::new()) };
        let catalog = self.control.catalog();
        // Not rechecked: balancing is planned to run after the new shards have been added.
        if step.kind != StepKind::Data {
            let now = wanted.steps(&catalog)?;
            if let Some(step) = unit.iter().find(|step| !now.iter().any(|one| one.is_same(step))) {
                let message = format!("a concurrent change affects this step: {}", step.line());
                return Err(OperationError::precondition("changed_meanwhile", message));
            }
        }
        let wish = wanted.wish();
        let change = match step.kind {
            StepKind::Cluster => {
                let name = wanted.file.name().to_owned();
                Some(Change::SetCluster { name })
            }
            StepKind::Failover => {
                let policy = wanted.file.policies.failover.map(FailoverPolicy::from);
                policy.map(Change::SetFailoverPolicy)
            }
            StepKind::Limit | StepKind::Setting => {
                let records =
                    planner::records(&catalog, &wish).and_then(|it| it.differences(&catalog));
                for change in
                    records.map_err(OperationError::usage)?.into_iter().filter_map(|(_, it)| it)
                {
                    self.control.propose(change).await?;
                }
                planner::shared(&catalog, &wish).change(&catalog)
            }
            StepKind::Rule => {
                self.set_rules(&catalog, &wish).await?;
                None
            }
            StepKind::User => Some(user_change(wanted, &catalog, step)?),
            StepKind::Database => {
                self.statistics
                    .inside()?
                    .create_database(&step.name)
                    .await
                    .map_err(statement_failed)?;
                None
            }
            StepKind::Shard
            | StepKind::Replica
            | StepKind::Table
            | StepKind::Data
            | StepKind::Primary => {
                return self.move_data(wanted, &catalog, step).await;
            }
        };
        if let Some(change) = change {
            self.control.propose(change).await?;
        }
        Ok(Vec::new())
    }

    /// Stores the sharding and rotation rules, and confirms them for the tables of the `reviewed` catalog.
    async fn set_rules(
        &self,
        reviewed: &Catalog,
        wish: &DesiredState<'_>,
    ) -> Result<(), OperationError> {
        let rules = planner::rules(reviewed, wish).map_err(OperationError::usage)?;
        let rotations = planner::rotations(reviewed, wish);
        let planned = Catalog { rules: rules.clone(), ..reviewed.clone() };
        self.control.propose_latest(|catalog| Confirmations::freeze(catalog, &rotations)).await?;
        for change in [Change::SetRules(rules)].into_iter().chain(rotations.change(reviewed)) {
            self.control.propose(change).await?;
        }
        self.control
            .propose_latest(|catalog| {
                let mut confirmed = Confirmations::of(catalog);
                for (table, rule) in planner::rotated_tables(&rotations, &planned) {
                    confirmed.add(table, rule);
                }
                confirmed.change(catalog).filter(|_| rotations.deletes_rows())
            })
            .await
    }

    /// Applies a step that copies or moves rows.
    async fn move_data(
        &self,
        wanted: &DesiredConfig,
        catalog: &Catalog,
        step: &Step,
    ) -> Result<Vec<u64>, OperationError> {
        let jobs = |started: StartResult| started.jobs();
        match step.kind {
            StepKind::Shard if step.sign == StepAction::Add => {
                self.topology.add_shard(&new_shard(wanted, &step.name)).await.map(|_| Vec::new())
            }
            StepKind::Shard => {
                self.topology.drain_shard(&step.name, StartRequest::default()).await.map(jobs)
            }
            StepKind::Replica => {
                let (shard, server) = step.name.split_once(' ').unwrap_or((&step.name, ""));
                let local = server.starts_with('#');
                let request =
                    AddReplicaRequest { local, server: (!local).then(|| server.to_owned()) };
                self.topology.add_replica(shard, &request).await.map(|_| Vec::new())
            }
            StepKind::Table => {
                let is_it =
                    |table: &&Arc<Table>| full_name(&table.database, &table.name) == step.name;
                let table = catalog.tables().find(is_it);
                let table = table.ok_or_else(|| OperationError::not_found("table", &step.name))?;
                let clause = step.after.as_deref().unwrap_or_default();
                let begun =
                    self.statistics.inside()?.reshard(&table.database, &table.name, clause).await;
                begun.map(|job| vec![job.0]).map_err(statement_failed)
            }
            StepKind::Data => {
                let goal = Some(PlanRequest { all: true, ..PlanRequest::default() });
                self.rebalancing
                    .start(StartRequest { goal, ..StartRequest::default() })
                    .await
                    .map(jobs)
            }
            StepKind::Primary
            | StepKind::Cluster
            | StepKind::Failover
            | StepKind::Limit
            | StepKind::Setting
            | StepKind::User
            | StepKind::Database
            | StepKind::Rule => {
                let message = format!("this step must be done manually: {}", step.line());
                Err(OperationError::precondition("by_hand", message))
            }
        }
    }
}

/// Builds the request that adds a shard declared in the file.
fn new_shard(wanted: &DesiredConfig, name: &str) -> AddRequest {
    let name = name.to_owned();
    let spec = match wanted.file.shards.as_ref().map(|shards| &shards.value) {
        Some(ShardsSpec::Servers(servers)) => servers.get(&name),
        Some(ShardsSpec::Local(_)) | None => None,
    };
    match spec {
        Some(spec) => {
            let (primary, replicas) = (Some(spec.primary.clone()), spec.replicas.clone());
            AddRequest { name, local: false, primary, replicas, compute: spec.compute }
        }
        None => AddRequest { name, local: true, ..AddRequest::default() },
    }
}

fn user_change(
    wanted: &DesiredConfig,
    catalog: &Catalog,
    step: &Step,
) -> Result<Change, OperationError> {
    let name = step.name.clone();
    if step.sign == StepAction::Remove {
        return Ok(Change::DropUser { name });
    }
    let spec = wanted.file.users.get(&name);
    let spec = spec.ok_or_else(|| OperationError::usage(format!("the file has no user {name}")))?;
    let written = &spec.value;
    let mut spec = seed::of_user(&name, written);
    // An export lists privileges only for users who do not have all of them.
    if wanted.whole && spec.rights.is_none() {
        spec.rights = Some(AccountPrivileges::all());
    }
    let known = catalog.users.get(&name).map(Arc::as_ref);
    let usual = LoginPolicy::default();
    let admitted = known.map_or(&usual, |user| &user.admission);
    spec.admission = Some(written.admission(admitted, wanted.whole));
    let user = sow::user(known, &spec);
    user.map(Change::PutUser).map_err(|failure| OperationError::failed("user", failure.message))
}

fn statement_failed(error: SqlError) -> OperationError {
    OperationError::precondition("statement", error.message_text())
}

/// Groups steps into catalog changes: all rules form one, as do all limits and settings.
fn units(steps: Vec<Step>) -> Vec<Vec<Step>> {
    let together = |one: &Step, other: &Step| match (one.kind, other.kind) {
        (StepKind::Rule, StepKind::Rule) => true,
        (one, other) => {
            [one, other].iter().all(|kind| [StepKind::Limit, StepKind::Setting].contains(kind))
        }
    };
    let mut units: Vec<Vec<Step>> = Vec::new();
    for step in steps {
        match units.last_mut().filter(|unit| unit.last().is_some_and(|last| together(last, &step)))
        {
            Some(unit) => unit.push(step),
            None => units.push(vec![step]),
        }
    }
    units
}

/// Fails if the steps to apply differ from the reviewed ones.
fn check_seen(
    now: &[Step],
    seen: &[Step],
    move_data: bool,
    epoch: u64,
) -> Result<(), OperationError> {
    let mine = |steps: &[Step]| -> Vec<Step> {
        steps.iter().filter(|step| step.is_applied(move_data)).cloned().collect()
    };
    let (now, seen) = (mine(now), mine(seen));
    let lacks = |steps: &[Step], step: &Step| !steps.iter().any(|one| one.is_same(step));
    let new = now.iter().find(|step| lacks(&seen, step)).map(|step| ("new", step));
    let gone = seen.iter().find(|step| lacks(&now, step)).map(|step| ("obsolete", step));
    let Some((what, step)) = gone.or(new) else { return Ok(()) };
    let message = format!(
        "the plan is out of date: at catalog version {epoch}, this step is {what}: {}",
        step.line()
    );
    Err(OperationError::new(Problem::Stale, "stale_plan", message)
        .hint("create a new plan: shardline plan -f cluster.yaml"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_config::step::ApplyMode;

    fn step(kind: StepKind, name: &str, before: &str) -> Step {
        Step::new(kind, name, Some(before.to_owned()), Some("wanted".to_owned()))
    }

    #[test]
    fn rules_are_one_change_and_users_are_not() {
        let kinds = [
            StepKind::Limit,
            StepKind::Setting,
            StepKind::User,
            StepKind::User,
            StepKind::Rule,
            StepKind::Rule,
        ];
        let units = units(kinds.into_iter().map(|kind| step(kind, "x", "")).collect());
        assert_eq!(units.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 2]);
    }

    #[test]
    fn a_plan_is_out_of_date_when_what_it_touches_has_changed() {
        let seen = [step(StepKind::Rule, "a.b", "BROADCAST")];
        let priced = Step { cost: Some(Default::default()), ..seen[0].clone() };
        assert_eq!(check_seen(&[priced], &seen, false, 7), Ok(()));
        let other = [step(StepKind::Rule, "a.b", "SINGLE")];
        let error = check_seen(&other, &seen, false, 7).expect_err("another rule by now");
        assert_eq!((error.problem, error.code.as_str()), (Problem::Stale, "stale_plan"));
        assert!(check_seen(&[], &seen, false, 7).is_err(), "somebody has done it");
        assert!(check_seen(&seen, &[], false, 7).is_err(), "there is more to do");
        // Steps that this apply does not run may change.
        let table =
            [step(StepKind::Table, "a.b", "BROADCAST").by(ApplyMode::Move, "ALTER TABLE", "")];
        assert_eq!(check_seen(&table, &[], false, 7), Ok(()));
        assert!(check_seen(&table, &[], true, 7).is_err());
    }
}
