//! SQL statements about distributed transactions: listing unfinished ones, looking up an outcome,
//! and letting an operator resolve a stuck one.

use crate::{cluster::context::Shared, execute::Executor};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::id::ShardId;
use shardline_results::answer::Table;
use shardline_router::plan::ResolveChoice;
use shardline_txn::xid::{Xid, XidError};
use shardline_txn_driver::{
    open::{OpenTransactions, Phase},
    overview::{TransactionState, TransactionStatus},
    stuck::Choice,
};

/// Lists the unfinished distributed transactions that this proxy knows of. With `shows_rows`, a
/// violation has the values of its rows, which may be of any table.
pub(crate) fn table(shared: &Shared, shows_rows: bool) -> Table {
    let catalog = shared.meta.catalog();
    let name = |shard: ShardId| catalog.shard_name(shard);
    let names = ["Xid", "State", "Anchor", "Shards", "Age", "Waits_for", "Session", "Statements"];
    let mut table = Table::of_text(&names).with_integer(4).with_integer(6).with_integer(7);
    for view in shared.registry.multi_shard() {
        let (state, xid, waits_for) = match (view.phase, view.wait) {
            (Phase::Open, Some(_)) => ("open", None, "the end of a statement"),
            (Phase::Open, None) => ("open", None, "its client"),
            (Phase::Preparing(xid), _) => ("preparing", xid, "the end of its COMMIT"),
        };
        let shards = view.places.iter().map(|place| name(place.shard));
        table.push([
            xid.map(|xid| xid.to_string()),
            Some(state.to_owned()),
            None,
            Some(shards.collect::<Vec<_>>().join(",")),
            Some(view.age.as_secs().to_string()),
            Some(waits_for.to_owned()),
            Some(view.session.to_string()),
            Some(view.statements.to_string()),
        ]);
    }
    for (violation, age) in shared.distributed.findings.violations() {
        let shards = violation.anchor.into_iter().chain(violation.branches);
        let shards: Vec<_> = shards.map(name).collect();
        let rows = violation
            .rows
            .iter()
            .filter(|_| shows_rows)
            .map(|row| format!("; {row}"))
            .collect::<String>();
        table.push([
            Some(violation.xid.to_string()),
            Some("violation".to_owned()),
            violation.anchor.map(name),
            Some(shards.join(",")),
            Some(age.as_secs().to_string()),
            Some(violation.reason + &rows),
            None,
            None,
        ]);
    }
    for view in shared.distributed.overview() {
        let state = match view.state {
            TransactionState::Undecided => "undecided",
            TransactionState::Stuck => "stuck",
        };
        let shards = [view.anchor].into_iter().chain(view.branches);
        let shards: Vec<_> = shards.map(name).collect();
        table.push([
            Some(view.xid.to_string()),
            Some(state.to_owned()),
            Some(name(view.anchor)),
            Some(shards.join(",")),
            Some(view.age.as_secs().to_string()),
            Some(view.waits_for),
            None,
            None,
        ]);
    }
    table
}

/// SHOW TRANSACTION STATUS; empty when no transaction is named and the session had none.
pub(super) async fn transaction_status_table(
    exec: &Executor,
    xid: Option<&str>,
) -> Result<Table, Failure> {
    let mut table = transaction_status_columns();
    let xid = match xid {
        Some(text) => text.parse().map_err(wrong_xid)?,
        None => match exec.connections.last_xid() {
            Some(xid) => xid,
            None => return Ok(table),
        },
    };
    let shards = exec.shared.meta.catalog().shard_ids();
    let status = exec.shared.distributed.status(xid, &shards).await;
    let (word, meaning) = match status {
        TransactionStatus::Committed => ("committed", "committed on all its shards".into()),
        TransactionStatus::Aborted => (
            "aborted",
            "rolled back; SHOW TRANSACTIONS lists any changes still being undone".into(),
        ),
        TransactionStatus::Undecided => {
            ("undecided", "in doubt: it will commit on all shards or on none".into())
        }
        TransactionStatus::Forgotten => (
            "forgotten",
            "no record is left: it committed if COMMIT failed with SQLSTATE 08007, and rolled \
             back if COMMIT failed with another error"
                .into(),
        ),
        TransactionStatus::Finished => {
            ("finished", "ended long ago; its outcome is no longer recorded".into())
        }
        TransactionStatus::Unknown => ("unknown", "no shard has a record of it".into()),
        TransactionStatus::Unreachable(silent) => {
            let names: Vec<_> = silent.iter().map(|shard| exec.shard_name(*shard)).collect();
            ("unreachable", format!("no response from {}", names.join(", ")))
        }
    };
    table.push([Some(xid.to_string()), Some(word.to_owned()), Some(meaning)]);
    Ok(table)
}

/// CALL shardline.txn_resolve: resolves a transaction's stuck branches, or only the one on `shard`.
/// Returns how many changes were undone and how many kept.
pub(crate) async fn resolve_transaction(
    shared: &Shared,
    xid: &str,
    choice: ResolveChoice,
    shard: Option<&str>,
) -> Result<Table, Failure> {
    let xid: Xid = xid.parse().map_err(wrong_xid)?;
    let shard = match shard {
        None => None,
        Some(name) => Some(shard_of_name(shared, name)?),
    };
    let choice = match choice {
        ResolveChoice::Keep => Choice::Keep,
        ResolveChoice::Restore => Choice::Restore,
        ResolveChoice::Merge => Choice::Merge,
    };
    let branch_resolver = &shared.distributed.recovery.branch_resolver;
    let wanted = |on: ShardId| shard.is_none_or(|shard| shard == on);
    let stuck = branch_resolver.stuck.all().into_iter();
    let stuck: Vec<ShardId> = stuck
        .filter(|branch| branch.xid == xid && wanted(branch.shard))
        .map(|branch| branch.shard)
        .collect();
    if stuck.is_empty() {
        let reason = format!("this proxy knows of no matching stuck branch of transaction {xid}");
        return Err(SqlError::not_resolved(&reason).into());
    }
    let mut table = transaction_resolve_columns();
    for shard in stuck {
        let done = branch_resolver.unstick(xid, shard, choice).await;
        let done = done.map_err(|error| SqlError::not_resolved(&error.to_string()))?;
        table.push([
            shared.meta.catalog().shard_name(shard),
            done.undone.to_string(),
            done.kept.to_string(),
        ]);
    }
    Ok(table)
}

fn shard_of_name(shared: &Shared, name: &str) -> Result<ShardId, SqlError> {
    let catalog = shared.meta.catalog();
    let found = catalog.shards.iter().find(|(_, shard)| shard.name == name);
    found.map(|(id, _)| *id).ok_or_else(|| {
        SqlError::not_resolved(&format!("unknown shard {name:?}; SHOW SHARDS lists the shards"))
    })
}

/// The columns of SHOW TRANSACTION STATUS.
pub(super) fn transaction_status_columns() -> Table {
    Table::of_text(&["Xid", "Status", "Meaning"])
}

/// The columns of CALL shardline.txn_resolve.
pub(super) fn transaction_resolve_columns() -> Table {
    Table::of_text(&["Shard", "Changes_undone", "Changes_kept"]).with_integer(1).with_integer(2)
}

fn wrong_xid(error: XidError) -> SqlError {
    SqlError::not_resolved(&error.to_string())
}
