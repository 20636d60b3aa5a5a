//! Re-executes a completed read as a compute plan, for the self-check.

use super::super::single::SingleRun;
use crate::{error::failure::Failure, execute::Executor, telemetry::summed::Summed};
use shardline_backend::TextLimits;
use shardline_model::id::ShardId;
use shardline_router::plan::Compute;

impl Executor {
    /// Returns the checksum of the compute plan's result over the same columns as `like`. The
    /// session must be in a transaction, so that both executions use the same snapshots.
    ///
    /// # Errors
    /// The plan fails, or the result is too large to check.
    pub(crate) async fn sum_again(
        &mut self,
        plan: &Compute,
        run: SingleRun<'_>,
        shards: Vec<ShardId>,
        like: &Summed,
    ) -> Result<Summed, Failure> {
        let shared = self.shared.clone();
        let _turn = self.turn_to_compute(&shared).await?;
        let mut scratch = self.open_scratch(plan, shards).await?;
        let filled = self.fill_all(plan, &mut scratch, true).await;
        if let Err(failure) = filled {
            scratch.give_up();
            return Err(failure);
        }
        let state = self.state_alone();
        let sql = scratch.outgoing(plan, run.outgoing).sql();
        let connection = &mut scratch.connection;
        let answer = async {
            connection.apply(&state).await?;
            connection.query_rows(sql, TextLimits::default()).await
        };
        match answer.await {
            Ok(answer) => {
                scratch.clear().await;
                let mut summed = like.again();
                for row in &answer.rows {
                    summed.add_values(row.iter().map(|value| value.as_deref()));
                }
                Ok(summed)
            }
            Err(error) => {
                let failure = scratch.failure(error);
                scratch.give_up();
                Err(failure)
            }
        }
    }
}
