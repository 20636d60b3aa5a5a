//! Makes a move's transactions give way to clients. One that waits for a lock while holding others
//! can cause a deadlock in which the server rolls back the client's transaction. On MariaDB they
//! therefore roll back and retry instead of waiting, and wait only after many failed attempts.
//! MySQL has no lock wait timeout below 1 s.

use crate::{error::MoveError, session::Session};
use shardline_binlog::Family;
use std::time::Duration;

/// Maximum number of retries, about 30 s in total.
const ATTEMPTS: u32 = 300;
/// Number of retries after which the transaction waits for locks.
const NO_WAIT_ATTEMPTS: u32 = 60;
/// Delay before a retry; it grows linearly up to `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(100);

const WHAT: &str = "setting the lock wait timeout";

/// The retry state of one transaction.
#[derive(Debug, Default)]
pub(crate) struct LockRetry {
    attempts: u32,
    waits: bool,
}

impl LockRetry {
    /// Configures a session not to wait for locks.
    ///
    /// # Errors
    /// The server rejects the setting.
    pub(crate) async fn begin(session: &mut Session) -> Result<(), MoveError> {
        set_wait(session, 0).await
    }

    /// Rolls back after `error` and sleeps until the next attempt.
    ///
    /// # Errors
    /// Returns `error` if it is not a lock conflict or the retries are exhausted.
    pub(crate) async fn again(
        &mut self,
        session: &mut Session,
        error: MoveError,
    ) -> Result<(), MoveError> {
        // MariaDB reports a concurrent change as 1020 under REPEATABLE READ.
        let locked = matches!(&error, MoveError::Refused { error, .. } if matches!(error.code, 1020 | 1205 | 1213));
        if !locked || self.attempts >= ATTEMPTS {
            return Err(error);
        }
        self.attempts += 1;
        session.one("rolling back", "ROLLBACK").await?;
        if self.attempts == NO_WAIT_ATTEMPTS {
            self.waits = true;
            set_wait(session, 1).await?;
        }
        tokio::time::sleep((PAUSE * self.attempts).min(PAUSE_MAX)).await;
        Ok(())
    }

    /// Restores the no-wait setting after a successful attempt.
    ///
    /// # Errors
    /// The server rejects the setting.
    pub(crate) async fn done(self, session: &mut Session) -> Result<(), MoveError> {
        if self.waits { set_wait(session, 0).await } else { Ok(()) }
    }
}

async fn set_wait(session: &mut Session, seconds: u32) -> Result<(), MoveError> {
    match session.family() {
        Family::Mariadb => {
            let sql = format!("SET SESSION innodb_lock_wait_timeout = {seconds}");
            session.one(WHAT, &sql).await.map(|_| ())
        }
        Family::Mysql => Ok(()),
    }
}
