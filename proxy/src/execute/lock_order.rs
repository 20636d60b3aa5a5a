//! Lock attempts without waiting. A statement normally locks its shards one after another. InnoDB
//! releases row locks only when a transaction ends, so only a statement with a transaction of its
//! own can try all shards at once, and start again in order if a row is locked.

use super::Executor;
use shardline_error::failure::Failure;
use shardline_model::er;

/// Makes a MariaDB statement fail instead of waiting for a row lock. MySQL has no such setting.
pub(super) const NO_WAIT: &[u8] = b"SET STATEMENT innodb_lock_wait_timeout=0 FOR ";

/// Whether the running statement may lock without waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NoWait {
    #[default]
    Forbidden,
    Allowed,
    /// Its latest step did so.
    Used,
}

impl Executor {
    pub(super) fn allow_no_wait(&mut self, is_allowed: bool) {
        let is_allowed = is_allowed && self.mode().is_mariadb();
        self.running.no_wait = if is_allowed { NoWait::Allowed } else { NoWait::Forbidden };
    }

    /// Starts a step, and returns whether it locks without waiting. `needs_order` says whether it
    /// locks existing rows on several shards.
    pub(super) fn begin_locking(&mut self, needs_order: bool) -> bool {
        if self.running.no_wait != NoWait::Forbidden {
            self.running.no_wait = if needs_order { NoWait::Used } else { NoWait::Allowed };
        }
        self.running.no_wait == NoWait::Used
    }

    /// Ends the attempts. If one has met a locked row, rolls back and returns true.
    pub(super) async fn restart_in_order<T>(&mut self, outcome: &Result<T, Failure>) -> bool {
        let is_locked = std::mem::take(&mut self.running.no_wait) == NoWait::Used
            && matches!(outcome, Err(Failure::Sql(error)) if error.number == er::LOCK_WAIT_TIMEOUT);
        let restarts = is_locked && self.restart_statement().await;
        if restarts {
            self.diagnostics.clear();
        }
        restarts
    }
}
