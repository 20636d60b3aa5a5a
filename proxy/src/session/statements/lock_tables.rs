//! LOCK TABLES, FLUSH TABLES WITH READ LOCK and UNLOCK TABLES, and waiting for such locks. Locks
//! are stored in the catalog and, like holds, take effect once every proxy acknowledges them.
//! Unlike on a server, the holder may use tables that it has not locked.

use crate::{
    cluster::table_locks::{self, ObservedLock},
    session::{
        Session,
        pipeline::{import, planned::PlanObstacle},
    },
};
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, TableId},
    table_lock::{LockHolder, LockMode, TableLock},
};
use shardline_registry::WAITING_FOR_TABLE_LOCK;
use shardline_router::{
    plan::{DdlKind, LockedTable, TableName},
    template::Template,
};
use smallvec::SmallVec;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Default `lock_wait_timeout`, in seconds.
const WAIT_S: u64 = 86_400;
/// Interval between attempts to acquire a lock.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// The table lock that a session holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldLock {
    seen: ObservedLock,
    /// Whether it is the global lock of FLUSH TABLES WITH READ LOCK.
    everything: bool,
}

impl Session {
    /// Releases the current lock, then locks `tables`, or all writes if `everything` is set.
    pub(super) async fn lock_tables(
        &mut self,
        tables: &[LockedTable],
        everything: bool,
        wait_s: Option<u64>,
    ) -> Result<(), Failure> {
        self.exec.commit_implicitly().await?;
        self.sync_entered_shards();
        self.unlock_tables().await?;
        let deadline = self.lock_deadline(wait_s);
        let tables = self.tables_to_lock(tables)?;
        let locked = self.lock_until(tables, everything, deadline).await;
        if locked.is_err() {
            // Withdraw the pending lock request.
            self.unlock_tables().await?;
        }
        locked
    }

    /// A client's LOCK TABLES, or FLUSH TABLES WITH READ LOCK if `tables` is `None`.
    pub(super) async fn lock_statement(
        &mut self,
        sql: &[u8],
        tables: Option<&[LockedTable]>,
        wait_s: Option<u64>,
    ) -> Result<(), Failure> {
        self.lock_tables(tables.unwrap_or_default(), tables.is_none(), wait_s).await?;
        let locked = import::lock_on_sources(self, sql, tables).await;
        if locked.is_err() {
            self.unlock_tables().await?;
        }
        locked
    }

    async fn lock_until(
        &mut self,
        tables: BTreeMap<TableId, LockMode>,
        everything: bool,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let shared = self.exec.shared.clone();
        let holder = self.lock_holder()?;
        loop {
            let change = Change::LockTables { holder, tables: tables.clone(), everything };
            match shared.meta.propose(change).await {
                Ok(applied) => {
                    let seen = (holder, applied.epoch);
                    self.table_lock = Some(HeldLock { seen, everything });
                    if self
                        .exec
                        .await_interruptibly(table_locks::await_acknowledged(
                            &shared,
                            applied.epoch,
                        ))
                        .await?
                    {
                        return Ok(());
                    }
                    self.unlock_tables().await?;
                }
                Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                    let others: SmallVec<ObservedLock, 4> = shared
                        .meta
                        .catalog()
                        .table_locks
                        .iter()
                        .map(|(holder, lock)| (*holder, lock.since))
                        .collect();
                    let again = deadline.min(Instant::now() + Duration::from_secs(2));
                    self.exec
                        .await_interruptibly(table_locks::await_release(&shared, &others, again))
                        .await?;
                }
                Err(error) => return Err(SqlError::tables_not_locked(&error.to_string()).into()),
            }
            if Instant::now() >= deadline {
                return Err(SqlError::table_lock_timeout().into());
            }
            self.exec.await_interruptibly(tokio::time::sleep(AGAIN_AFTER)).await?;
        }
    }

    /// Releases the session's table lock, if any.
    pub(crate) async fn unlock_tables(&mut self) -> Result<(), Failure> {
        self.exec.unlock_on_sources().await;
        let Some(HeldLock { seen: (holder, since), .. }) = self.table_lock.take() else {
            return Ok(());
        };
        match self.exec.shared.meta.propose(Change::UnlockTables { holder, since }).await {
            Ok(_) => Ok(()),
            // The lock was already released on this session's behalf.
            Err(ProposeError::Rejected(_)) => Ok(()),
            Err(error) => {
                self.table_lock = Some(HeldLock { seen: (holder, since), everything: false });
                Err(SqlError::tables_not_locked(&error.to_string()).into())
            }
        }
    }

    /// UNLOCK TABLES.
    pub(super) async fn unlock_statement(&mut self) -> Result<(), Failure> {
        if self.table_lock.is_some_and(|lock| !lock.everything) {
            self.exec.commit_implicitly().await?;
        }
        self.unlock_tables().await
    }

    /// Releases the locks of LOCK TABLES, as starting a transaction does.
    pub(super) async fn unlock_for_transaction(&mut self) -> Result<(), Failure> {
        match self.table_lock {
            Some(lock) if !lock.everything => self.unlock_tables().await,
            Some(_) | None => Ok(()),
        }
    }

    fn lock_holder(&self) -> Result<LockHolder, SqlError> {
        let lease = self.exec.shared.lease.load();
        let lease = lease.as_ref().ok_or_else(SqlError::no_lease)?;
        Ok(LockHolder { by: lease.incarnation(), session: self.exec.registration.id })
    }

    fn lock_deadline(&self, wait_s: Option<u64>) -> Instant {
        let set = self.exec.state().variable("lock_wait_timeout");
        let set = set.and_then(|literal| literal.as_str().parse().ok());
        let seconds = wait_s.or(set).unwrap_or(WAIT_S).min(WAIT_S);
        Instant::now() + Duration::from_secs(seconds)
    }

    fn tables_to_lock(
        &self,
        tables: &[LockedTable],
    ) -> Result<BTreeMap<TableId, LockMode>, SqlError> {
        let catalog = self.exec.catalog();
        let mut found = BTreeMap::new();
        for LockedTable { name, writes } in tables {
            let TableName { database, table } = name;
            let system = shardline_router::reserved::is_system_database(database)
                || self.exec.temporary().has(name);
            let Some(known) = catalog.table(database, table) else {
                match system {
                    true => continue,
                    false => return Err(SqlError::no_such_table(database, table)),
                }
            };
            let mode = if *writes { LockMode::Write } else { LockMode::Read };
            let strongest = found.entry(known.id).or_insert(mode);
            *strongest = mode.max(*strongest);
        }
        Ok(found)
    }

    /// Checks whether table locks prevent the statement from running now.
    pub(crate) fn check_table_locks(
        &self,
        template: &Template,
        catalog: &Catalog,
    ) -> Result<(), PlanObstacle> {
        let traits = template.traits();
        let writes = traits.writes || traits.locks;
        let locked = template.locked_tables();
        // A locking read needs a WRITE lock on every table; a write, on its targets. The steps of a
        // write lock parent rows, for which a READ lock is enough.
        let read = if self.open_scopes > 0 { &[] } else { locked };
        let written = if traits.writes { template.locked_written_tables() } else { read };
        let waits = self.locks_in_the_way(locked, writes.then_some(written), catalog);
        let waits = waits.map_err(PlanObstacle::Refused)?;
        if waits.is_empty() { Ok(()) } else { Err(PlanObstacle::Locked(waits)) }
    }

    /// Rejects a change of a table on which the session itself holds a READ lock.
    pub(super) fn check_own_lock(&self, name: &TableName) -> Result<(), SqlError> {
        let catalog = self.exec.catalog();
        let tables = Vec::from_iter(catalog.table(&name.database, &name.table).map(|it| it.id));
        self.locks_in_the_way(&tables, Some(&tables), &catalog).map(drop)
    }

    /// Returns other sessions' conflicting locks. `written` is `None` for a plain read.
    fn locks_in_the_way(
        &self,
        tables: &[TableId],
        written: Option<&[TableId]>,
        catalog: &Catalog,
    ) -> Result<SmallVec<ObservedLock, 1>, SqlError> {
        let (mut waits, writes) = (SmallVec::new(), written.is_some());
        let own = self.table_lock.map(|lock| lock.seen);
        for (holder, lock) in &catalog.table_locks {
            if own == Some((*holder, lock.since)) {
                check_own(written, lock, catalog)?;
            } else if lock.blocks(tables.iter().copied(), writes) && !self.was_before(lock) {
                waits.push((*holder, lock.since));
            }
        }
        Ok(waits)
    }

    /// Whether the lock is waiting for this session's transaction, which may therefore continue.
    fn was_before(&self, lock: &TableLock) -> bool {
        let older = |since: Epoch| self.entered.iter().any(|(_, epoch)| *epoch < since);
        let excludes_readers = lock.tables.values().any(|mode| *mode == LockMode::Write);
        older(lock.since) && (excludes_readers || self.exec.registration.is_writing())
    }

    /// Waits until all of these locks are released. The caller must hold no catalog snapshot.
    pub(crate) async fn wait_for_unlock(&mut self, locks: &[ObservedLock]) -> Result<(), Failure> {
        let shared = self.exec.shared.clone();
        let _place = shared.holds.wait(shared.settings().config.limits.held_statements_max)?;
        let deadline = self.lock_deadline(None);
        self.exec.registration.set_state(WAITING_FOR_TABLE_LOCK);
        let waited = self
            .exec
            .await_interruptibly(table_locks::await_release(&shared, locks, deadline))
            .await;
        self.exec.registration.set_state("");
        self.exec.shared.check_lease(Instant::now())?;
        match waited? {
            true => Ok(()),
            false => Err(SqlError::table_lock_timeout().into()),
        }
    }

    /// Waits for other sessions' locks on the tables of a schema change.
    pub(super) async fn admit_schema_change(&mut self, kind: &DdlKind) -> Result<(), Failure> {
        loop {
            let catalog = self.exec.catalog();
            if catalog.table_locks.is_empty() {
                return Ok(());
            }
            let tables = tables_of(kind, &catalog);
            let waits = self.locks_in_the_way(&tables, Some(&tables), &catalog)?;
            drop(catalog);
            if waits.is_empty() {
                return Ok(());
            }
            self.wait_for_unlock(&waits).await?;
        }
    }
}

/// Rejects a write to a table on which the session itself holds a READ lock.
fn check_own(
    written: Option<&[TableId]>,
    lock: &TableLock,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    let Some(tables) = written else { return Ok(()) };
    if lock.everything {
        return Err(SqlError::conflicting_read_lock());
    }
    let read = tables.iter().find(|table| lock.tables.get(table) == Some(&LockMode::Read));
    let Some(read) = read else { return Ok(()) };
    let name = catalog.tables().find(|table| table.id == *read).map(|table| table.name.as_str());
    Err(SqlError::table_locked_for_read(name.unwrap_or_default()))
}

/// Returns the tables that a schema change affects.
fn tables_of(kind: &DdlKind, catalog: &Catalog) -> Vec<TableId> {
    let named = |names: &[&TableName]| {
        let known = names.iter().filter_map(|name| catalog.table(&name.database, &name.table));
        known.map(|table| table.id).collect()
    };
    match kind {
        DdlKind::CreateDatabase { .. } | DdlKind::AlterDatabase { .. } => Vec::new(),
        DdlKind::DropDatabase { name, .. } => {
            let tables = catalog.tables().filter(|table| table.database == *name);
            tables.map(|table| table.id).collect()
        }
        DdlKind::CreateTable { table, .. }
        | DdlKind::AlterTable { table, .. }
        | DdlKind::CreateTableAs { table, .. }
        | DdlKind::TruncateTable { table }
        | DdlKind::CreateGlobalIndex { table, .. }
        | DdlKind::DropGlobalIndex { table, .. }
        | DdlKind::Reshard { table, .. } => named(&[table]),
        DdlKind::CreateView { view, .. } => named(&[view]),
        DdlKind::DropTables { tables: all, .. } | DdlKind::DropViews { views: all, .. } => {
            named(&all.iter().collect::<Vec<_>>())
        }
        DdlKind::RenameTables { pairs } => {
            named(&pairs.iter().map(|(old, _)| old).collect::<Vec<_>>())
        }
    }
}
