//! The result of planning: an annotated plan, or the reason why there is none.

use super::{reads::Reading, self_check::Check};
use crate::{
    cluster::{holds::Seen, table_locks::SeenLock},
    error::SqlError,
    execute::transaction::written::Note,
};
use shardline_model::{catalog::Catalog, id::TableId};
use shardline_router::{
    plan::{Lookup, Plan, Rewrite},
    template::Template,
};
use smallvec::SmallVec;
use std::sync::Arc;

/// A statement's plan, and the catalog snapshot that it is planned and run on.
pub(crate) struct Planned {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) plan: Result<Noted, Unplanned>,
}

impl Planned {
    /// Whether the statement may end a transaction, as COMMIT and DDL do.
    pub(super) fn may_end_transaction(&self) -> bool {
        matches!(&self.plan, Ok(Noted { plan: Plan::Ddl(_) | Plan::Session(_), .. }))
    }

    /// Whether the statement reads or writes rows.
    pub(super) fn runs_on_shards(&self) -> bool {
        matches!(&self.plan, Ok(Noted { plan, .. })
            if !matches!(plan, Plan::Ddl(_) | Plan::Session(_) | Plan::Rewrite(..) | Plan::Refuse(_)))
    }
}

/// A plan, annotated with its write set and the steps that its execution needs.
pub(crate) struct Noted {
    pub(crate) plan: Plan,
    pub(crate) note: Option<Note>,
    /// The preparation that a read consistency level above `local` requires.
    pub(super) reading: Option<Box<Reading>>,
    /// The global index lookup to run first.
    pub(crate) lookup: Option<Box<Lookup>>,
    /// The alternative plan, if the statement is self-checked.
    pub(crate) check: Option<Box<Check>>,
    /// Whether the statement reads the clock on several servers.
    pub(super) timed: bool,
}

impl Unplanned {
    /// Whether the statement may be a write.
    pub(super) fn may_write(&self) -> bool {
        match self {
            Unplanned::Refused(_) | Unplanned::Rewrite(..) | Unplanned::SnapshotTooOld => false,
            Unplanned::NeedsIds { .. } | Unplanned::Held(_) | Unplanned::Locked(_) => true,
        }
    }
}

/// Why a statement has no plan.
pub(crate) enum Unplanned {
    /// The statement is rejected with this error.
    Refused(SqlError),
    /// It must be rewritten first; the error applies if it cannot be.
    Rewrite(Rewrite, SqlError),
    /// The statement must wait for AUTO_INCREMENT values.
    NeedsIds { table: TableId, count: u64, above: u64 },
    /// These moves hold units that the statement uses.
    Held(SmallVec<[Seen; 1]>),
    /// Other sessions have locked tables that the statement uses.
    Locked(SmallVec<[SeenLock; 1]>),
    /// The statement would miss rows that moved to a shard after the transaction's snapshot.
    SnapshotTooOld,
}

/// Passes a template on unless it asks for a rewrite.
pub(super) fn runnable(template: Arc<Template>) -> Result<Arc<Template>, Unplanned> {
    match template.rewrite() {
        Some((rewrite, refusal)) => Err(Unplanned::Rewrite(rewrite, SqlError::refused(refusal))),
        None => Ok(template),
    }
}
