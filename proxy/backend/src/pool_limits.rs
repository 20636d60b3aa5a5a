//! The configuration of a pool, whose limits change while it is in use.

use crate::{PoolConfig, pool::ShardPool};
use std::sync::Arc;

impl ShardPool {
    pub(crate) fn config(&self) -> Arc<PoolConfig> {
        self.config.load_full()
    }

    /// Takes the limits and waits of `wanted`.
    pub(crate) fn set_limits(self: &Arc<Self>, wanted: &PoolConfig) {
        self.config.store(Arc::new(self.config().with_limits_of(wanted)));
        let actions = self.core().lock().state.set_limits(wanted.limits);
        actions.into_iter().for_each(|action| self.settle(action));
    }
}
