//! Re-executes a completed read as a compute plan, for the self-check.

use crate::execute::{Executor, single::SingleRun};
use shardline_backend::TextLimits;
use shardline_error::failure::Failure;
use shardline_model::id::ShardId;
use shardline_results::checksum::ResultChecksum;
use shardline_router::plan::Compute;

impl Executor {
    /// Returns the checksum of the compute plan's result over the same columns as `like`. The
    /// session must be in a transaction, so that both executions use the same snapshots.
    ///
    /// # Errors
    /// The plan fails, or the result is too large to check.
    pub(crate) async fn recompute_checksum(
        &mut self,
        plan: &Compute,
        run: SingleRun<'_>,
        shards: Vec<ShardId>,
        like: &ResultChecksum,
    ) -> Result<ResultChecksum, Failure> {
        let shared = self.shared.clone();
        let _turn = self.acquire_compute_permit(&shared).await?;
        let mut scratch = self.open_scratch(plan, shards).await?;
        let filled = self.fill_all(plan, &mut scratch, true).await;
        if let Err(failure) = filled {
            scratch.give_up();
            return Err(failure);
        }
        let state = self.state_without_transaction();
        let sql = scratch.outgoing(plan, run.outgoing).sql();
        scratch.defer_state(&state)?;
        match scratch.query_after_deferred(sql, TextLimits::default()).await {
            Ok(answer) => {
                scratch.release();
                let mut result_checksum = like.again();
                for row in &answer.rows {
                    result_checksum.add_values(row.iter().map(|value| value.as_deref()));
                }
                Ok(result_checksum)
            }
            Err(error) => {
                let failure = scratch.failure(error);
                scratch.give_up();
                Err(failure)
            }
        }
    }
}
