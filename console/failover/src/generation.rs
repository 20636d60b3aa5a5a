//! Keeps the supervisor of a replaced metadata service away from the recovered cluster's servers.

use crate::{SupervisorError, member::Member};
use shardline_meta_client::{
    MetaClient,
    generation::{Generation, NEWEST_INCARNATION},
};

/// Fails if a proxy of a later generation has used the server.
pub(crate) async fn check(member: &mut Member, meta: &MetaClient) -> Result<(), SupervisorError> {
    // An empty server has no such table. If the connection is lost, so is the claim.
    let newest = member.value(NEWEST_INCARNATION).await.ok().flatten();
    if Generation::of(meta.catalog().epoch.0).is_replaced_by(newest.as_deref()) {
        let reason = "it belongs to a recovered metadata service, which has replaced this one";
        return Err(member.error(reason).into());
    }
    Ok(())
}
