//! The sessions that insert a restore's rows. All files share them, so one file can keep several
//! shards busy.

use super::{
    checks, load_warnings::LoadWarnings, progress::Progress, session::Session, target::Target,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_model::er;
use shardline_replicate::apply::{Applier, Sink};
use std::{collections::VecDeque, sync::Arc};
use tokio::sync::Semaphore;

/// A server computes generated columns in the SQL mode of the session that opened the table. An INSERT that
/// needs its own mode has the table reopened up to this often.
const REOPENS_MAX: u32 = 10;

/// A multi-row INSERT.
#[derive(Default)]
pub(super) struct Insert {
    /// The `SET` statement that it needs.
    pub(super) settings: String,
    /// Quoted and qualified.
    pub(super) table: String,
    pub(super) sql: Vec<u8>,
    pub(super) rows: u64,
    /// Those of its table.
    pub(super) warnings: Arc<LoadWarnings>,
    /// Held while it runs. `INSERT IGNORE` locks the gaps of a global index before it writes there, so
    /// that two such statements would deadlock on every attempt.
    pub(super) turn: Option<Arc<tokio::sync::Mutex<()>>>,
}

/// A bounded set of sessions on a proxy.
#[derive(Clone)]
pub(super) struct InsertPool {
    target: Target,
    /// Each session, with the last `SET` that it ran.
    idle: Arc<Mutex<Vec<(Session, String)>>>,
    size: usize,
    permits: Arc<Semaphore>,
    progress: Arc<Progress>,
}

impl InsertPool {
    pub(super) fn new(target: Target, size: usize, progress: Arc<Progress>) -> Self {
        Self { target, idle: Arc::default(), size, permits: Semaphore::new(size).into(), progress }
    }

    /// Starts an applier that may use all sessions.
    pub(super) fn applier(&self) -> Applier<Self> {
        Applier::new(vec![self.clone(); self.size])
    }

    async fn open(&self) -> Result<Session, OperationError> {
        let mut session = Session::for_schema_changes(&self.target).await?;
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

fn with_remedy(error: OperationError) -> OperationError {
    if error.server_number() != Some(er::DUP_ENTRY) {
        return error;
    }
    error.hint(
        "unless a client wrote this key meanwhile, two shards had it when the backup was taken; see \
         \"Duplicate keys\" in the backup manual",
    )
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
        let _turn = match &insert.turn {
            Some(turn) => Some(turn.lock().await),
            None => None,
        };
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
        let mut reopened = 0..REOPENS_MAX;
        while let Err(error) = checks::insert(&mut session, &insert.table, &insert.sql).await {
            let is_stale = insert.settings.contains("NO_UNSIGNED_SUBTRACTION")
                && error.message.contains("ERROR 1690 ");
            reopened.next().filter(|_| is_stale).ok_or_else(|| with_remedy(error))?;
            for mut server in
                self.target.servers(&self.target.catalog().await?).await?.into_values()
            {
                server.run(&format!("FLUSH LOCAL TABLES {}", insert.table)).await?;
            }
        }
        insert.warnings.add(&session.warnings().await?);
        self.progress.count(insert.rows, insert.sql.len() as u64);
        self.idle.lock().push((session, insert.settings));
        Ok(())
    }
}
