//! Lists, drains and removes shards.

use super::{Topology, single_tables};
use crate::{
    PlanRequest, ShardView, StartRequest, StartResult, rebalancing::rebalance, view::named,
};
use futures_util::future::join_all;
use shardline_admin::{error::OperationError, server::number};
use shardline_failover::lost_commits::UNDER_REPAIR;
use shardline_model::{
    catalog::{Catalog, Shard, ShardStatus, TableKind},
    change::Change,
    id::ShardId,
    moves::Throttle,
    placement::Placement,
    repair::lost_commits::Stage,
    retention_clock::RetentionClock,
};

/// Estimates the rows and bytes of all user tables.
const SIZES: &str = "SELECT COALESCE(SUM(table_rows), 0), COALESCE(SUM(data_length + index_length), 0) \
     FROM information_schema.tables WHERE table_type = 'BASE TABLE' AND table_schema NOT IN \
     ('information_schema', 'performance_schema', 'mysql', 'sys', '_shardline')";

impl Topology {
    /// Lists all shards.
    pub async fn shards(&self) -> Vec<ShardView> {
        self.shards_by_catalog(&self.control.catalog()).await
    }

    /// Lists the shards of a given catalog snapshot.
    pub(crate) async fn shards_by_catalog(&self, catalog: &Catalog) -> Vec<ShardView> {
        let asked = catalog.shards.values().map(|shard| self.view_of_shard(catalog, shard));
        join_all(asked).await
    }

    /// Returns a shard.
    ///
    /// # Errors
    /// The shard does not exist.
    pub async fn shard(&self, name: &str) -> Result<ShardView, OperationError> {
        let catalog = self.control.catalog();
        let shard = named(&catalog, name)?.clone();
        Ok(self.view_of_shard(&catalog, &shard).await)
    }

    async fn view_of_shard(&self, catalog: &Catalog, shard: &Shard) -> ShardView {
        let mut view = catalog_view(catalog, shard);
        let asked = async {
            let mut server = self.control.server(&shard.name, &shard.primary).await?;
            server.texts(SIZES).await
        };
        match asked.await {
            Ok(rows) => {
                view.problem =
                    shardline_failover::record::GroupRecord::of(catalog, shard).problem();
                view.up = view.problem.is_none();
                if Stage::Rows.is_pending(catalog, shard.id) {
                    view.problem.get_or_insert_with(|| UNDER_REPAIR.to_owned());
                }
                let of = |place: usize| {
                    rows.first().and_then(|row| row.get(place)).map(|text| number(text))
                };
                (view.rows, view.bytes) = (of(0), of(1));
            }
            Err(error) => view.problem = Some(error.message),
        }
        view
    }

    /// Drains a shard: stops placing new data on it, and starts one job for its sharded data and
    /// one for each single table.
    ///
    /// # Errors
    /// A single table cannot be moved, no other shard can take data, or planning fails.
    pub async fn drain_shard(
        &self,
        name: &str,
        mut start: StartRequest,
    ) -> Result<StartResult, OperationError> {
        let catalog = self.control.catalog();
        let shard = named(&catalog, name)?.clone();
        let others: Vec<ShardId> =
            catalog.open_shards().into_iter().filter(|id| *id != shard.id).collect();
        let Some(first) = others.first().copied() else {
            return Err(OperationError::precondition(
                "last_shard",
                format!("cannot drain {}: no other shard can take its data", shard.name),
            )
            .hint("add a shard first: shardline shard add"));
        };
        let throttle = rebalance::update_throttle(Throttle::default(), &start.throttle)?;
        let tables = single_tables::living_on(&catalog, shard.id);
        single_tables::check(&catalog, &tables, first)?;
        self.check_engines(&shard, &tables).await?;
        self.control
            .propose(Change::SetApart { id: shard.id, apart: Some(ShardStatus::Draining) })
            .await?;
        for database in catalog.databases.values().filter(|database| database.home == shard.id) {
            let homes = |id: &ShardId| {
                catalog.databases.values().filter(|database| database.home == *id).count()
            };
            let home = others.iter().copied().min_by_key(homes).unwrap_or(first);
            self.control.propose(Change::SetHome { name: database.name.clone(), home }).await?;
        }
        start.plan = None;
        start.goal =
            Some(PlanRequest { drain: Some(shard.name.clone()), ..start.goal.unwrap_or_default() });
        let table_jobs = self.move_to_home_shards(&tables, throttle).await?;
        let started = self.rebalancing.start(start).await.map_err(|error| {
            let undo =
                format!("{name} takes no new data until `shardline shard drain {name} --undo`");
            let hints = Vec::from_iter(error.hint.clone().into_iter().chain([undo]));
            error.hint(hints.join("; "))
        })?;
        Ok(StartResult { table_jobs, ..started })
    }

    /// Allows new data on a shard again.
    ///
    /// # Errors
    /// The shard is neither draining nor a compute node.
    pub async fn undrain_shard(&self, name: &str) -> Result<ShardView, OperationError> {
        let catalog = self.control.catalog();
        let id = named(&catalog, name)?.id;
        if !matches!(catalog.apart.get(&id), Some(ShardStatus::Draining | ShardStatus::Computing)) {
            let message = format!("shard {name} is not being drained");
            return Err(OperationError::precondition("not_draining", message));
        }
        self.rebalancing.cancel_queued_drains(&catalog.shard_name(id)).await?;
        self.control.propose(Change::SetApart { id, apart: None }).await?;
        if let Some(local) = self.local.get().filter(|_| catalog.is_compute_node(id)) {
            local.joined(name, false).await?;
        }
        self.shard(name).await
    }

    /// Returns a shard if it can be removed now. Changes nothing.
    ///
    /// # Errors
    /// The shard does not exist, is not empty, or has the only copy of something.
    pub async fn check_shard_removal(&self, name: &str) -> Result<ShardView, OperationError> {
        self.check_removable(name).await?;
        self.shard(name).await
    }

    async fn check_removable(&self, name: &str) -> Result<(), OperationError> {
        let catalog = self.control.catalog();
        let shard = named(&catalog, name)?;
        if catalog.shards.len() == 1 {
            let message = format!("cannot remove {name}: it is the only shard");
            return Err(OperationError::precondition("last_shard", message));
        }
        if let Err(error) = catalog.check(&Change::RemoveShard { id: shard.id }) {
            let hint = match catalog.check_shard_not_moving(shard.id) {
                Ok(()) => format!("drain it first: shardline shard drain {name}"),
                Err(_) => "end the move first: shardline rebalance finish JOB".to_owned(),
            };
            return Err(OperationError::rejected(&(&error).into()).hint(hint));
        }
        if catalog.is_joining(shard.id) {
            return Ok(());
        }
        self.refuse_last_copies(&catalog, shard).await?;
        self.control.check_release_from_binlog(shard.id).await
    }

    /// Removes an empty shard, and its server if this process started it.
    ///
    /// # Errors
    /// The shard does not exist, is not empty, or has the only copy of something.
    pub async fn remove_shard(&self, name: &str) -> Result<ShardView, OperationError> {
        let _alone = self.membership.start_alone(()).map_err(|_| {
            OperationError::precondition("busy", "another shard is being added or removed")
        })?;
        let id = named(&self.control.catalog(), name)?.id;
        self.control.wait_until_accepted(&Change::RemoveShard { id }).await;
        self.check_removable(name).await?;
        let view = self.shard(name).await?;
        let catalog = self.control.catalog();
        if !catalog.is_joining(id) {
            self.control.release_from_binlog(id).await?;
        }
        self.mark_former_shard(&catalog, named(&catalog, name)?).await;
        if let Some(local) = self.local.get() {
            // Prevents a restart after a crash from adding the shard again.
            local.set_in_catalog(&view.name, false).await?;
        }
        self.control.wait_until_accepted(&Change::RemoveShard { id }).await;
        let epoch = match self.control.propose(Change::RemoveShard { id }).await {
            Ok(applied) => applied.epoch,
            Err(error) => {
                if let Some(local) = self.local.get() {
                    local.set_in_catalog(&view.name, true).await?;
                }
                return Err(error.hint(format!("drain it first: shardline shard drain {name}")));
            }
        };
        self.control.wait_for_acknowledgement(epoch).await?;
        if let Some(local) = self.local.get() {
            // Nothing proves that the other copies of its broadcast tables are intact.
            let keeps_data = !catalog.is_joining(id);
            local
                .remove(&view.name, keeps_data, RetentionClock::of(&self.control.catalog()))
                .await?;
        }
        Ok(view)
    }
}

/// Builds the part of a shard's view that comes from the catalog.
fn catalog_view(catalog: &Catalog, shard: &Shard) -> ShardView {
    let mut view = ShardView {
        id: shard.id.0,
        name: shard.name.clone(),
        address: format!("{}:{}", shard.primary.host, shard.primary.port),
        state: match catalog.apart.get(&shard.id) {
            None => "serving",
            Some(ShardStatus::Joining) => "joining",
            Some(ShardStatus::Draining) => "draining",
            Some(ShardStatus::Computing) => "computing",
        }
        .to_owned(),
        ..ShardView::default()
    };
    (view.replicas, view.handover) = super::replicas::places(catalog, shard);
    let differs =
        |name: &&String| shardline_model::differing_replicas::differs(catalog, shard, name);
    view.differing_replicas = view.replicas.iter().filter(differs).cloned().collect();
    for group in catalog.groups.values() {
        match &group.placement {
            Placement::Hash(map) => {
                let owners = map.owners();
                view.slots += owners.iter().filter(|owner| **owner == shard.id).count() as u64;
            }
            Placement::Range(units) => {
                let its = units.iter().filter(|unit| unit.shard == shard.id);
                view.intervals_and_values += its.count() as u64;
            }
            Placement::List(map) => {
                let its = map.values.values().chain(&map.default);
                view.intervals_and_values += its.filter(|owner| **owner == shard.id).count() as u64;
            }
        }
    }
    for database in catalog.databases.values().filter(|database| database.home == shard.id) {
        view.home_of.push(database.name.clone());
    }
    for table in catalog.tables() {
        if table.kind == (TableKind::Single { shard: shard.id }) && !table.is_view() {
            view.single_tables.push(format!("{}.{}", table.database, table.name));
        }
    }
    let units = catalog.moves.values().filter(|one| one.from == shard.id || one.to == shard.id);
    let tables = catalog.reshards.values();
    let tables = tables
        .filter(|one| [&one.from_shards, &one.to_shards].iter().any(|all| all.contains(&shard.id)));
    view.moves = (units.count() + tables.count()) as u64;
    view
}
