//! A statement's plan with what belongs to it, or why there is none.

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

/// A statement's plan, and the snapshot that it was made from and is run on.
pub(crate) struct Planned {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) plan: Result<Noted, Unplanned>,
}

impl Planned {
    /// Whether it is one that ends transactions, as COMMIT and schema changes do.
    pub(super) fn may_end_transaction(&self) -> bool {
        matches!(&self.plan, Ok(Noted { plan: Plan::Ddl(_) | Plan::Session(_), .. }))
    }

    /// Whether it is a statement on rows.
    pub(super) fn runs_on_shards(&self) -> bool {
        matches!(&self.plan, Ok(Noted { plan, .. })
            if !matches!(plan, Plan::Ddl(_) | Plan::Session(_) | Plan::Rewrite(..) | Plan::Refuse(_)))
    }
}

/// A plan, and what of it concerns transactions over several shards.
pub(crate) struct Noted {
    pub(crate) plan: Plan,
    pub(crate) note: Option<Note>,
    /// What a read level above `local` asks first.
    pub(super) reading: Option<Box<Reading>>,
    /// What a global index is asked first.
    pub(crate) lookup: Option<Box<Lookup>>,
    /// Another way to answer it, when it is checked.
    pub(crate) check: Option<Box<Check>>,
    /// Several servers would each look at their clock.
    pub(super) timed: bool,
}

impl Unplanned {
    /// Whether it may be a statement that writes.
    pub(super) fn may_write(&self) -> bool {
        match self {
            Unplanned::Refused(_) | Unplanned::Rewrite(..) | Unplanned::SnapshotTooOld => false,
            Unplanned::NeedsIds { .. } | Unplanned::Held(_) | Unplanned::Locked(_) => true,
        }
    }
}

/// Why there is no plan.
pub(crate) enum Unplanned {
    /// The client is told.
    Refused(SqlError),
    /// It must be rewritten first; the error applies if it cannot be.
    Rewrite(Rewrite, SqlError),
    /// These sequence numbers have to be waited for.
    NeedsIds { table: TableId, count: u64, above: u64 },
    /// These moves hold what it touches.
    Held(SmallVec<[Seen; 1]>),
    /// Sessions have locked what it touches.
    Locked(SmallVec<[SeenLock; 1]>),
    /// It would miss rows that came to a shard after the transaction's snapshot.
    SnapshotTooOld,
}

/// Passes a template on unless it asks for a rewrite.
pub(super) fn runnable(template: Arc<Template>) -> Result<Arc<Template>, Unplanned> {
    match template.rewrite() {
        Some((rewrite, refusal)) => Err(Unplanned::Rewrite(rewrite, SqlError::refused(refusal))),
        None => Ok(template),
    }
}
