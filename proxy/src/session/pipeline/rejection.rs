//! A constraint violation tells the client about stored rows, as a read does. An application takes a
//! duplicate key as proof of an earlier commit, so none may be reported for an in-doubt row.

use super::unlocked_reads::shards_of;
use crate::{
    execute::{
        Executor,
        client::is_rejection,
        transaction::{commit::is_guarded, write_set::check_of},
    },
    session::pipeline::planned::AnnotatedPlan,
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::catalog::Catalog;
use shardline_router::plan::Plan;
use shardline_txn_driver::{announce::ShardChecks, ticket::Ticket};
use std::borrow::Cow;

/// Returns what a rejection of this write must confirm.
pub(super) fn ticket(
    exec: &Executor,
    noted: &AnnotatedPlan,
    catalog: &Catalog,
) -> Option<Box<Ticket>> {
    let rows = noted.note.as_ref()?.touches.as_ref();
    let rows = rows.filter(|it| !it.tables.is_empty() && is_guarded(catalog, &it.databases))?;
    // The new keys of rows and index entries are not known yet.
    let mut rows = Cow::Borrowed(rows);
    if let Plan::Write(write) = &noted.plan {
        write.follows.iter().for_each(|index| rows.to_mut().add_table(&index.own));
    }
    let is_staged = matches!(noted.plan, Plan::StagedWrite(_));
    let shards = if is_staged { catalog.open_shards() } else { shards_of(&noted.plan, catalog) };

    let checks: ShardChecks =
        shards.iter().map(|shard| (*shard, check_of(*shard, &rows))).collect();
    let distributed = exec.shared.distributed.clone();
    let watched = distributed.announcements().watch(shards);
    Some(Box::new(match watched {
        Some(_) => Ticket::Poll(distributed, watched, checks),
        None => {
            Ticket::Unannounced(distributed.clone(), Box::new(distributed.watch_aborts()), checks)
        }
    }))
}

/// Whether a shard's error goes straight to the client, which must then have the ticket.
pub(super) fn is_forwarded(plan: &Plan) -> bool {
    matches!(plan, Plan::Single(_))
        || matches!(plan, Plan::Write(write) if write.load.is_none() && write.alone().is_some())
}

/// Returns the statement's result, or a retryable error in place of an unconfirmed rejection.
pub(super) async fn confirm(
    exec: &mut Executor,
    ticket: Option<Box<Ticket>>,
    done: Result<(), Failure>,
) -> Result<(), Failure> {
    exec.client.confirm_rejection(None);
    let is_discarded = exec.client.end_ticket().is_some();
    let is_confirmed = match (ticket, &done) {
        (Some(ticket), Err(Failure::Sql(error))) if is_rejection((error.number, error.state)) => {
            Box::pin(ticket.confirm()).await.is_ok()
        }
        (_, Err(Failure::Forwarded)) => !is_discarded,
        _ => true,
    };
    if is_confirmed { done } else { Err(SqlError::rejected_in_doubt().into()) }
}
