//! The stage of a schema change in which it waits until nothing uses its tables.
//!
//! Table locks wait out open transactions. Once all shards hold the locks at the same time, no
//! transaction is using the tables and new statements are held, so the locks can be released.

use super::{DriverAction, SchemaChangeDriver};
use crate::job::{
    in_doubt, log, row_probe, shard_add,
    shards::{self, Locks},
};
use shardline_error::SqlError;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    er,
    id::{Epoch, ShardId},
    recycle::RecycleChange,
    schema::{ApplyDetection, SchemaChange, SchemaEnd, SchemaObject, SchemaStage},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// Timeout for all proxies to acknowledge one step.
const FOLLOW_MAX: Duration = Duration::from_secs(1);
/// Interval between checks for acknowledgments.
const LOOK_PAUSE: Duration = Duration::from_millis(2);

impl SchemaChangeDriver {
    /// Before any shard changes, waits out transactions on the tables and syncs all proxies.
    pub(super) async fn wait(&mut self, change: &SchemaChange) -> DriverAction {
        if let Some(error) =
            log::wait_for_repair(&self.cluster).await.or_else(|| self.given_up(change))
        {
            self.error.get_or_insert(error);
            return self.end(change, SchemaEnd::Undone).await;
        }
        let serving = shards::open_shards(&self.cluster.meta.catalog());
        if shard_add::check_complete(&self.cluster, &serving).await.is_err() {
            return DriverAction::Pause;
        }
        self.at_rest = Some(self.cluster.schema_changes.at_rest.clone().read_owned().await);
        if self.cluster.meta.catalog().barrier.is_some()
            || self.cluster.meta.catalog().has_earlier_conflict(change)
        {
            self.at_rest = None;
            return DriverAction::Pause;
        }
        // Holding statements would not help, and a table lock would delay the compensation.
        if !self.is_settled(change).await {
            self.at_rest = None;
            return DriverAction::Pause;
        }
        let locked = match self.holds_statements(change) {
            false => Ok((change.since, self.locked(&BTreeSet::new()).await)),
            true => self.lock(change).await,
        };
        let (since, locks) = match locked {
            Ok((since, Ok(locks))) => (since, locks),
            Ok((_, Err(why))) | Err(why) => {
                tracing::debug!(schema_change = %self.id, why, "cannot lock the tables yet");
                self.at_rest = None;
                self.back_to_waiting().await;
                return DriverAction::Pause;
            }
        };
        let running = self.begin_running(change, since, locks).await;
        if let Err(why) = running {
            tracing::debug!(schema_change = %self.id, why, "cannot start the schema change yet");
            self.at_rest = None;
            self.back_to_waiting().await;
            return DriverAction::Pause;
        }
        DriverAction::Look
    }

    /// Returns what a running change does instead of its first statement, if a related table is changing or
    /// has changed.
    pub(super) async fn yield_to_conflicts(
        &mut self,
        change: &SchemaChange,
    ) -> Option<DriverAction> {
        if self.has_attempted {
            return None;
        }
        let catalog = Catalog::clone(&self.cluster.meta.catalog());
        let assumed = self.preconditions.assumes_unchanged.as_ref();
        let must_wait = catalog.has_earlier_conflict(change);
        let is_recycling = |it: &Change| matches!(it, Change::Recycle(_, RecycleChange::Put(_)));
        // A takeover does not know what the change was prepared with.
        let is_unknown = self.asker.is_none() && change.work.changes.iter().any(is_recycling);
        let is_outdated = match is_unknown {
            true => match log::may_have_begun(&self.cluster, change).await {
                Ok(has_begun) => !has_begun,
                Err(_) => return Some(DriverAction::Pause),
            },
            false => assumed.is_some_and(|it| must_wait || !it.are_unchanged(&catalog)),
        };
        if is_outdated {
            let error =
                if is_unknown { SqlError::interrupted } else { SqlError::table_definition_changed };
            self.error = Some(error());
            let next = self.end(change, SchemaEnd::Undone).await;
            self.error.take_if(|_| !matches!(next, DriverAction::Over));
            return Some(next);
        }
        must_wait.then_some(DriverAction::Pause)
    }

    fn holds_statements(&self, change: &SchemaChange) -> bool {
        !change.online && (!change.tables.is_empty() || self.preconditions.drain.is_some())
    }

    async fn drain(&self) -> Result<(), String> {
        let Some(sql) = &self.preconditions.drain else { return Ok(()) };
        let shards = shards::open_shards(&self.cluster.meta.catalog());
        let drains = shards.into_iter().map(|shard| async move {
            let mut connection = self.cluster.distributed.control.connection(shard).await?;
            connection.query(shards::LOCK_WAIT).await?;
            connection.query(sql).await
        });
        // The change itself reports any other error.
        let mut errors =
            futures_util::future::join_all(drains).await.into_iter().filter_map(Result::err);
        errors.find(log::is_transient).map_or(Ok(()), |error| Err(error.to_string()))
    }

    async fn is_settled(&self, change: &SchemaChange) -> bool {
        let shards = shards::open_shards(&self.cluster.meta.catalog());
        in_doubt::are_resolved(&self.cluster, &change.tables, shards).await
    }

    /// Holds new statements, then locks the tables on all shards at once.
    async fn lock(
        &mut self,
        change: &SchemaChange,
    ) -> Result<(Epoch, Result<Locks, String>), String> {
        let since = self.change(change.since, SchemaStage::Locking).await?;
        self.await_acknowledgments(since).await?;
        self.drain().await?;
        Ok((since, self.locked(&change.tables).await))
    }

    async fn locked(
        &self,
        tables: &BTreeSet<shardline_model::id::TableId>,
    ) -> Result<Locks, String> {
        let catalog = Catalog::clone(&self.cluster.meta.catalog());
        Locks::take(&self.cluster.distributed.control, &catalog, tables).await
    }

    /// Enters the `Running` stage. No shard changes until all proxies have acknowledged it.
    async fn begin_running(
        &mut self,
        change: &SchemaChange,
        since: Epoch,
        mut locks: Locks,
    ) -> Result<(), String> {
        if let Err(why) = self.check_rows(change, &mut locks).await {
            locks.release().await;
            return Err(why);
        }
        let control = self.cluster.distributed.control.clone();
        let looked = locks.look(&control, &change.objects).await;
        let begun = match looked {
            Ok(before) => match self.is_in_the_way(change, &before) {
                Some(shard) => Err(format!("shard {shard} already has an object with this name")),
                None => self.record_running(since, before).await,
            },
            Err(error) => Err(error.to_string()),
        };
        let followed = match begun {
            Ok(since) if self.holds_statements(change) => {
                match self.await_acknowledgments(since).await {
                    // A function's lock cannot be kept, so an open transaction may have taken it again.
                    Ok(()) => self.drain().await,
                    late => late,
                }
            }
            Ok(_) => Ok(()),
            Err(why) => Err(why),
        };
        locks.release().await;
        followed
    }

    async fn record_running(
        &self,
        since: Epoch,
        before: BTreeMap<ShardId, u64>,
    ) -> Result<Epoch, String> {
        let shards = Vec::from_iter(before.keys().copied());
        let since = self.change(since, SchemaStage::Running { before, back: false }).await?;
        shard_add::check_complete(&self.cluster, &shards).await.map(|()| since)
    }

    /// Checks that the locked tables have no in-doubt rows, and none at all if the change needs that.
    async fn check_rows(&mut self, change: &SchemaChange, locks: &mut Locks) -> Result<(), String> {
        if !self.is_settled(change).await {
            return Err("a distributed transaction is in doubt".to_owned());
        }
        let Some(table) = self.preconditions.assumes_empty else { return Ok(()) };
        let checked = row_probe::recheck(&self.cluster, locks, table).await;
        self.error = checked.map_err(|error| error.to_string())?;
        self.error.as_ref().map_or(Ok(()), |error| Err(error.message_text()))
    }

    /// Returns a shard on which the table to be created already exists.
    fn is_in_the_way(
        &mut self,
        change: &SchemaChange,
        before: &BTreeMap<ShardId, u64>,
    ) -> Option<ShardId> {
        let made = |change: &Change| {
            let Change::CreateTable { table, .. } = change else { return None };
            Some(SchemaObject::Table(table.database.clone(), table.name.clone()))
        };
        let makes = change.work.changes.iter().find_map(made)?;
        let replaces =
            change.work.changes.iter().any(|one| matches!(one, Change::DropTable { .. }));
        let registers = change.work.told == ApplyDetection::Again(vec![er::TABLE_EXISTS_ERROR]);
        if change.objects.len() != 1 || replaces || registers {
            return None;
        }
        let absent = shards::absent(&change.objects);
        let (shard, _) = before.iter().find(|(_, number)| **number != absent)?;
        if let SchemaObject::Table(_, name) = &makes {
            self.error = Some(SqlError::table_exists(name).on_shard(
                &self.cluster.meta.catalog().shard_name(*shard),
                "that server has a table with this name that Shardline did not create; nothing \
                 was changed. Choose another name, or rename the table on that server",
            ));
        }
        Some(*shard)
    }

    /// Returns the reason to stop waiting, if any.
    fn given_up(&self, change: &SchemaChange) -> Option<SqlError> {
        if let Some(error) = &self.error {
            return Some(error.clone());
        }
        let by_hand = self.given_up_by_hand(change);
        match &self.asker {
            None => Some(SqlError::interrupted()),
            Some(_) if by_hand.is_some() => by_hand,
            Some((deadline, _)) if Instant::now() >= *deadline => Some(SqlError::blocked_by(
                "open transactions on its tables, one in doubt (see shardline txn list), or shard add",
            )),
            Some(_) => None,
        }
    }

    /// Waits until every proxy has acknowledged `since` and every ended incarnation is fenced.
    pub(super) async fn await_acknowledgments(&self, since: Epoch) -> Result<(), String> {
        let followed = async {
            let meta = &self.cluster.meta;
            while !meta.cluster_status().await.is_ok_and(|it| it.is_schema_hold_acknowledged(since))
            {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
        };
        let within = tokio::time::timeout(FOLLOW_MAX, followed).await;
        within.map_err(|_| "an earlier statement is still running".to_owned())
    }
}
