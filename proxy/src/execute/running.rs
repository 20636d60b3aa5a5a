//! What the executor keeps between the steps of one statement.

use super::{lock_order::NoWait, profile::Profile};
use shardline_model::catalog::Catalog;
use shardline_passthrough::triggers::TriggerEffects;
use shardline_results::checksum::ResultChecksum;
use std::sync::Arc;

/// What rules, hints and the SQL audit have left to do at the end of the running statement.
#[derive(Default)]
pub(crate) struct PolicyState {
    /// Whether any of them has looked at the statement.
    pub(crate) is_engaged: bool,
    /// The audited statements, each with whether it ran on behalf of another.
    pub(crate) audited: Vec<(Arc<shardline_audit::AuditedStatement>, bool)>,
    /// The `shardline_read_from` that a hint has replaced.
    pub(crate) read_from: Option<shardline_backend::config::ReadFrom>,
}

/// The state of the running statement.
#[derive(Default)]
pub(crate) struct RunningStatement {
    /// The catalog snapshot of a cross-shard read, held until every shard starts to respond.
    pub(super) catalog: Option<Arc<Catalog>>,
    /// The digest of the last statement that may have opened a snapshot without reading from it.
    pub(super) snapshot_opener: u64,
    /// The last read's response was discarded, and it should run again.
    pub(super) must_reread: bool,
    /// The checksum of its result, during a self-check.
    pub(super) checksum: Option<Box<ResultChecksum>>,
    /// Its steps, during EXPLAIN ANALYZE SHARDING.
    pub(super) profile: Option<Box<Profile>>,
    policy: PolicyState,
    pub(super) no_wait: NoWait,
    /// The user variables that the stored functions of the last such statement name.
    pub(super) function_variables: String,
    /// What its triggers may do, if it is a write to an import's source.
    pub(super) source_triggers: Option<Arc<TriggerEffects>>,
}

impl RunningStatement {
    pub(crate) fn policy(&mut self) -> &mut PolicyState {
        &mut self.policy
    }

    /// Keeps a catalog snapshot in use, which delays moves and schema changes.
    pub(crate) fn hold_catalog(&mut self, catalog: Arc<Catalog>) {
        self.catalog = Some(catalog);
    }

    pub(crate) fn release_catalog(&mut self) {
        self.catalog = None;
    }

    /// Returns, once, whether the last read should run again.
    pub(crate) fn take_reread(&mut self) -> bool {
        std::mem::take(&mut self.must_reread)
    }

    /// Starts or ends a checksum, and returns the previous one.
    pub(crate) fn replace_checksum(
        &mut self,
        new: Option<ResultChecksum>,
    ) -> Option<Box<ResultChecksum>> {
        std::mem::replace(&mut self.checksum, new.map(Box::new))
    }

    /// Starts or ends a profile, and returns the previous one.
    pub(crate) fn replace_profile(&mut self, new: Option<Box<Profile>>) -> Option<Box<Profile>> {
        std::mem::replace(&mut self.profile, new)
    }

    pub(crate) fn set_function_variables(&mut self, names: &[String]) {
        self.function_variables = names.join(",");
    }

    pub(crate) fn set_source_triggers(&mut self, effects: Option<Arc<TriggerEffects>>) {
        self.source_triggers = effects;
    }
}
