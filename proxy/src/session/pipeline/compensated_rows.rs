//! Keeps writes away from rows that are being compensated. They could not commit, and a large one
//! would make the compensation a deadlock victim again and again.

use super::{planned::AnnotatedPlan, unlocked_reads::shards_of};
use crate::execute::{Executor, transaction::write_set::check_of};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::catalog::Catalog;
use std::time::Duration;

/// The statement holds its catalog version meanwhile, which delays cutovers.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Whether writes must call [`wait`].
pub(super) fn may_exist(exec: &Executor) -> bool {
    exec.shared.distributed.recovery.is_compensating()
}

/// Waits until the compensations that recovery knows of have released a write's rows.
pub(super) async fn wait(
    exec: &mut Executor,
    noted: &AnnotatedPlan,
    catalog: &Catalog,
) -> Result<(), Failure> {
    let rows = noted.note.as_ref().and_then(|note| note.touches.as_ref());
    let Some(rows) = rows.filter(|it| !it.tables.is_empty()) else { return Ok(()) };
    let distributed = exec.shared.distributed.clone();
    let compensating = distributed.recovery.compensating_shards();
    for shard in shards_of(&noted.plan, catalog).into_iter().filter(|it| compensating.contains(it))
    {
        let check = check_of(shard, rows);
        if check != Default::default()
            && !exec.await_interruptibly(distributed.until_free(shard, &check, WAIT_MAX)).await?
        {
            return Err(SqlError::locked_by_transaction(&exec.shard_name(shard)).into());
        }
    }
    Ok(())
}
