//! `shardline_self_check_ratio`: a fraction of cross-shard reads is run again as a compute plan, in
//! the same snapshots. The two results must match.

use crate::execute::{
    Executor,
    statement::{Statement, single_run},
    transaction::{Chain, Verb},
};
use shardline_error::{
    SqlError,
    failure::{ClientLost, Failure},
};
use shardline_meta_client::mismatch::SelfCheckMismatch;
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_results::checksum::ResultChecksum;
use shardline_router::{
    plan::{Compute, Plan, Scatter},
    template::{BindInput, Template},
};
use std::sync::Arc;

/// An alternative plan that verifies a read's result.
#[derive(Debug)]
pub(crate) struct SelfCheckPlan {
    pub(crate) compute: Compute,
    /// The statement's digest, without literal values.
    pub(crate) text: Arc<str>,
}

/// Returns the alternative plan for a cross-shard read, if it is sampled for a self-check.
pub(crate) fn check(
    exec: &Executor,
    template: &Template,
    input: &BindInput<'_>,
    plan: &Plan,
) -> Option<Box<SelfCheckPlan>> {
    let Plan::Scatter(scatter) = plan else { return None };
    let checks = &exec.shared.self_checks;
    let share = exec.settings.self_check.unwrap_or_else(|| checks.share());
    if exec.transaction.is_transactional() || !checks.is_due(share) {
        return None;
    }
    let compute = template.again(input, scatter)?;
    Some(Box::new(SelfCheckPlan { compute, text: template.digest().text.clone() }))
}

/// Runs a read, then compares its result with that of the alternative plan.
pub(super) async fn read_twice(
    exec: &mut Executor,
    scatter: &Scatter,
    check: &SelfCheckPlan,
    statement: &Statement<'_>,
    catalog: Arc<Catalog>,
) -> Result<(), Failure> {
    let shards: Vec<ShardId> = catalog.shards.keys().copied().collect();
    exec.running.hold_catalog(catalog);
    exec.transaction.begin_read();
    exec.running.replace_checksum(Some(ResultChecksum::new(&scatter.merge)));
    let run = exec.run_scatter(scatter, statement).await;
    let result_checksum = exec.running.replace_checksum(None);
    let mut lost: Option<ClientLost> = None;
    if let (Ok(()), Some(result_checksum), true) =
        (&run, result_checksum, exec.transaction.is_transactional())
    {
        // Flush first, so that the client does not wait for the check.
        lost = exec.client.flush(&exec.registration.kill).await.err();
        let first = shards.first().copied().ok_or_else(SqlError::no_shards)?;
        let run = single_run(&check.compute.statement, first, statement);
        match exec.recompute_checksum(&check.compute, run, shards, &result_checksum).await {
            Ok(again) => judge(exec, &result_checksum, &again, &check.text).await,
            Err(Failure::Client(client)) => lost = Some(client),
            Err(failure) => {
                exec.shared.self_checks.counted[2].increment(1);
                tracing::debug!(?failure, "self-check abandoned");
            }
        }
    }
    // An error may already have ended the transaction.
    if exec.transaction.is_transactional() {
        let finish = exec.transaction.finish(Verb::Rollback, Chain::No);
        // The response has already been sent.
        let _ = exec.finish(finish).await;
    }
    exec.running.release_catalog();
    match lost {
        Some(lost) => Err(lost.into()),
        None => run,
    }
}

async fn judge(exec: &Executor, one: &ResultChecksum, other: &ResultChecksum, statement: &str) {
    let same = one.agrees(other);
    exec.shared.self_checks.found(same);
    if !same {
        let (merged, computed) = (one.told(), other.told());
        tracing::error!(
            statement,
            merged,
            computed,
            "self-check failed: merged and computed results differ; report this line as a bug"
        );
        let (merged, computed) = (one.digest(), other.digest());
        let evidence = format!("merged = {merged}, computed = {computed}: {statement}");
        SelfCheckMismatch::report(&exec.shared.meta, evidence).await;
    }
}
