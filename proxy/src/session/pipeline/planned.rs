//! The result of planning: an annotated plan, or the reason why there is none.

use super::{self_check::SelfCheckPlan, server_checks::ServerChecks};
use crate::{
    cluster::{holds::ObservedHold, table_locks::ObservedLock},
    execute::{consistency::ReadSet, transaction::write_set::WriteSetEntry},
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, ShardId, TableId},
};
use shardline_router::{
    plan::{IndexLookup, Plan, Rewrite},
    template::Template,
};
use smallvec::SmallVec;
use std::sync::Arc;

/// A statement's plan, and the catalog snapshot that it is planned and run on.
pub(crate) struct PlannedStatement {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) plan: Result<AnnotatedPlan, PlanObstacle>,
}

impl PlannedStatement {
    /// Whether the statement may end a transaction, as COMMIT and DDL do.
    pub(super) fn may_end_transaction(&self) -> bool {
        matches!(&self.plan, Ok(AnnotatedPlan { plan: Plan::Ddl(_) | Plan::Session(_), .. }))
    }

    /// Whether the statement reads or writes rows.
    pub(super) fn runs_on_shards(&self) -> bool {
        matches!(&self.plan, Ok(AnnotatedPlan { plan, .. })
            if !matches!(plan, Plan::Steps(_) | Plan::Ddl(_) | Plan::Session(_) | Plan::Rewrite(..) | Plan::Refuse(_)))
    }
}

/// A plan, annotated with its write set and the steps that its execution needs.
pub(crate) struct AnnotatedPlan {
    pub(crate) plan: Plan,
    pub(crate) note: Option<WriteSetEntry>,
    /// What the statement reads, if its read consistency level must be enforced.
    pub(super) reading: Option<Box<ReadSet>>,
    /// The global index lookup to run first.
    pub(crate) lookup: Option<Box<IndexLookup>>,
    /// The alternative plan, if the statement is self-checked.
    pub(crate) check: Option<Box<SelfCheckPlan>>,
    /// Whether the statement reads the clock on several servers.
    pub(super) timed: bool,
    pub(super) server_checks: ServerChecks,
    /// The sources of the imports whose copies it uses.
    pub(super) used_imports: Vec<ShardId>,
}

impl AnnotatedPlan {
    /// A plan that needs no annotation.
    pub(super) fn of(plan: Plan) -> Self {
        let server_checks = ServerChecks::All;
        Self {
            plan,
            note: None,
            reading: None,
            lookup: None,
            check: None,
            timed: false,
            server_checks,
            used_imports: Vec::new(),
        }
    }
}

impl PlanObstacle {
    /// Whether the statement may be a write.
    pub(super) fn may_write(&self) -> bool {
        match self {
            PlanObstacle::Refused(_)
            | PlanObstacle::Rewrite(..)
            | PlanObstacle::BeingCopied(_)
            | PlanObstacle::SnapshotTooOld => false,
            PlanObstacle::NeedsIds { .. }
            | PlanObstacle::Held(_)
            | PlanObstacle::Locked(_)
            | PlanObstacle::Switching(..)
            | PlanObstacle::EventsPaused(_) => true,
        }
    }
}

/// Why a statement has no plan.
pub(crate) enum PlanObstacle {
    /// The statement is rejected with this error.
    Refused(SqlError),
    /// It must be rewritten first; the error applies if it cannot be.
    Rewrite(Rewrite, SqlError),
    /// The statement must wait for AUTO_INCREMENT values.
    NeedsIds { table: TableId, count: u64, above: u64 },
    /// These moves hold units that the statement uses.
    Held(SmallVec<ObservedHold, 1>),
    /// Other sessions have locked tables that the statement uses.
    Locked(SmallVec<ObservedLock, 1>),
    /// This import switches sides, under this version of its route.
    Switching(u32, Epoch),
    /// This import has disabled events for its switch, and the statement changes one.
    EventsPaused(u32),
    /// A standby copies one of its tables again. The error applies if that takes too long.
    BeingCopied(SqlError),
    /// The statement would miss rows that moved to a shard after the transaction's snapshot.
    SnapshotTooOld,
}

/// Passes a template on unless it asks for a rewrite.
pub(super) fn runnable(template: Arc<Template>) -> Result<Arc<Template>, PlanObstacle> {
    match template.rewrite() {
        Some((rewrite, refusal)) => Err(PlanObstacle::Rewrite(rewrite, SqlError::refused(refusal))),
        None => Ok(template),
    }
}

/// Returns what a refusal means for planning.
pub(super) fn refused(refusal: shardline_router::plan::Refusal) -> PlanObstacle {
    match refusal.rewrite() {
        Some(rewrite @ Rewrite::CallFunctions) => {
            PlanObstacle::Rewrite(rewrite, SqlError::refused(&refusal))
        }
        _ => PlanObstacle::Refused(SqlError::refused(&refusal)),
    }
}
