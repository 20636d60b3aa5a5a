//! The sessions that insert a restore's rows. All files share them, so one file can keep several
//! shards busy.

use super::{
    checks,
    progress::Progress,
    session::{Login, Session},
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_replicate::apply::{Applier, Sink};
use std::{collections::VecDeque, sync::Arc};
use tokio::sync::Semaphore;

/// A multi-row INSERT.
#[derive(Default)]
pub(super) struct Insert {
    /// The `SET` statement that it needs.
    pub(super) settings: String,
    /// Quoted and qualified.
    pub(super) table: String,
    pub(super) sql: Vec<u8>,
    pub(super) rows: u64,
}

/// A bounded set of sessions on a proxy.
#[derive(Clone)]
pub(super) struct InsertPool {
    login: Login,
    /// Each session, with the last `SET` that it ran.
    idle: Arc<Mutex<Vec<(Session, String)>>>,
    size: usize,
    permits: Arc<Semaphore>,
    progress: Arc<Progress>,
}

impl InsertPool {
    pub(super) fn new(login: Login, size: usize, progress: Arc<Progress>) -> Self {
        Self { login, idle: Arc::default(), size, permits: Semaphore::new(size).into(), progress }
    }

    /// Starts an applier that may use all sessions.
    pub(super) fn applier(&self) -> Applier<Self> {
        Applier::new(vec![self.clone(); self.size])
    }

    async fn open(&self) -> Result<Session, OperationError> {
        let mut session = Session::open(&self.login).await?;
        // Stored rows may have bypassed their CHECK constraints.
        if session.is_mariadb().await? {
            session.run("SET check_constraint_checks = 0").await?;
        }
        Ok(session)
    }

    pub(super) async fn close(&self) {
        let idle = std::mem::take(&mut *self.idle.lock());
        for (session, _) in idle {
            session.close().await;
        }
    }
}

impl Sink for InsertPool {
    type Work = Insert;
    type Error = OperationError;
    const QUEUED_MAX: usize = 1;

    async fn apply(
        &mut self,
        insert: Insert,
        _: &mut VecDeque<Insert>,
    ) -> Result<(), OperationError> {
        let _permit = self.permits.acquire().await;
        self.progress.check()?;
        let idle = self.idle.lock().pop();
        let (mut session, settings) = match idle {
            Some(idle) => idle,
            None => (self.open().await?, String::new()),
        };
        if settings != insert.settings {
            session.run(&insert.settings).await?;
        }
        checks::insert(&mut session, &insert.table, &insert.sql).await?;
        self.progress.count(insert.rows, insert.sql.len() as u64);
        self.idle.lock().push((session, insert.settings));
        Ok(())
    }
}
