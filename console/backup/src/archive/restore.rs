//! Point-in-time recovery onto new servers: loads each shard's dump, then replays its binlog.

use super::{
    binlog_window::read_window,
    consistent_cut::{LocalTransaction, compute_cut},
    directory::ArchiveDir,
    files::unpack,
    point_index::RecoveryTarget,
    record::{DumpFormat, RecoveryPoint},
    recovered_catalog::inherited,
    replay_check::{DumpCheck, plan_point},
    replay_plan::{BinlogRange, ReplayPlan},
    rivals, server_programs,
    shard_load::{Leftovers, ShardLoad, without_idle_domains},
    tools::Toolset,
};
use crate::logical::{read_only, session::Session};
use crate::server_dump::{environment::StartupSettings, views::resolve_placeholders};
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, number},
};
use shardline_binlog::gtid::executed::ExecutedGtids;
use shardline_local::{self as local, ServerBinaries};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::{Incarnation, ShardId},
};
use shardline_mysql::account::Account;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::BufReader,
    path::{Path, PathBuf},
    sync::Arc,
};

/// A recovery point in an archive, with the plan to restore each shard to it.
#[derive(Clone, Debug)]
pub struct RecoveryPlan {
    place: ArchiveDir,
    point: RecoveryPoint,
    remainder: Option<Remainder>,
    /// The catalog at the recovery point.
    pub catalog: Catalog,
    routes: BTreeMap<ShardId, ReplayPlan>,
}

/// The transactions between a recovery point and the target time.
#[derive(Clone, Debug)]
struct Remainder {
    /// They were logged before this Unix time. A binlog has only whole seconds.
    until_s: u64,
    /// The next recovery point, which bounds them whatever the servers' clocks show.
    limit: RecoveryPoint,
}

impl Remainder {
    fn find(
        place: &ArchiveDir,
        point: &RecoveryPoint,
        target: Option<RecoveryTarget>,
    ) -> Result<Option<Self>, OperationError> {
        let until_s = target.map_or(0, |it| it.at_ms / 1_000);
        if until_s * 1_000 <= point.at_ms {
            return Ok(None);
        }
        Ok(place.continuation(point)?.map(|limit| Self { until_s, limit }))
    }

    /// How many of the transactions after a point of `from_ms` are due. A session can set the time that
    /// is logged, so one from outside the two points counts only if a due one follows it.
    fn count_due(&self, shard: ShardId, from_ms: u64, behind: &[LocalTransaction]) -> usize {
        let is_sampled = |it: &&LocalTransaction| {
            let gtid = ExecutedGtids::of(it.gtid.clone());
            self.limit.shards.get(&shard).is_some_and(|limit| limit.gtid.has(&gtid))
        };
        let possible_s = (from_ms / 1_000).saturating_sub(1)..=self.limit.at_ms / 1_000 + 1;
        let times = behind.iter().take_while(is_sampled).map(|it| it.logged_s).zip(1..);
        let known = times.filter(|(logged_s, _)| possible_s.contains(logged_s));
        known.take_while(|(logged_s, _)| *logged_s < self.until_s).last().map_or(0, |it| it.1)
    }
}

/// The restore target of one shard.
#[derive(Clone, Debug)]
pub struct RestoreTarget {
    /// A new server that nothing else uses.
    pub address: ServerAddress,
    /// Base path for temporary files.
    pub scratch: std::path::PathBuf,
}

impl RecoveryPlan {
    /// Plans a restore to `target` (`None`: the latest recovery point), from the last point before it.
    /// Blocks the thread while it verifies the dumps.
    ///
    /// # Errors
    /// There is no such point, or a shard has no dump from which to reach it.
    pub fn find(folder: &Path, target: Option<RecoveryTarget>) -> Result<Self, OperationError> {
        Self::find_checked(folder, target, DumpCheck::Checksum)
    }

    /// The time and catalog of the point that [`RecoveryPlan::find`] would choose. Reads no dump.
    ///
    /// # Errors
    /// See [`RecoveryPlan::find`].
    pub fn preview(
        folder: &Path,
        target: RecoveryTarget,
    ) -> Result<(u64, Catalog), OperationError> {
        Self::find_checked(folder, Some(target), DumpCheck::Size)
            .map(|plan| (plan.at_ms(), plan.catalog))
    }

    fn find_checked(
        folder: &Path,
        target: Option<RecoveryTarget>,
        check: DumpCheck,
    ) -> Result<Self, OperationError> {
        let mut error = OperationError::not_found("archive in", folder.display());
        let (mut found, mut hints) = (Vec::new(), Vec::new());
        if target.is_none() {
            rivals::refuse_overlap(&ArchiveDir::at(folder)?)?;
        }
        for place in ArchiveDir::at(folder)?.generations() {
            // A recovery needs nothing from the header.
            match place.about() {
                Ok(None) if place.ends()?.is_none() => continue,
                Err(error) if error.code != "damaged" => return Err(error),
                Ok(_) | Err(_) => {}
            }
            match target.map_or_else(|| place.last(), |target| place.point(target)) {
                Ok(point) => {
                    // An earlier generation's clock may have been ahead.
                    found.retain(|(_, earlier)| target.is_some() || !point.extends(earlier));
                    found.push((place, point));
                }
                Err(missing) => {
                    hints.extend(missing.hint.clone());
                    error = if hints.is_empty() { missing } else { missing.hint(hints.join("; ")) };
                }
            }
        }
        found.sort_by_key(|(_, point)| point.at_ms);
        while let Some((place, point)) = found.pop() {
            for (other, earlier) in &found {
                if *earlier != point && other.last()?.at_ms > point.at_ms {
                    return Err(rivals::refusal(&place, other));
                }
            }
            if target.is_none() {
                place.check_last_point(&point)?;
            }
            match plan_point(&place, &point, check) {
                Ok(routes) => {
                    return Ok(Self {
                        catalog: place.catalog(point.catalog)?,
                        remainder: Remainder::find(&place, &point, target)?,
                        place,
                        point,
                        routes,
                    });
                }
                Err(damage) => error = damage,
            }
            // Only the operator may settle for an earlier time than the latest.
            found.retain(|(_, other)| target.is_some() || other.at_ms == point.at_ms);
        }
        Err(error)
    }

    /// Each shard's name, and whether it is a compute node.
    pub fn shard_names(&self) -> Vec<(String, bool)> {
        let shards = self.catalog.shards.values();
        shards.map(|shard| (shard.name.clone(), self.catalog.is_compute_node(shard.id))).collect()
    }

    /// The settings of each shard's server, by the shard's name, if its dump has them.
    pub fn startup_settings(&self) -> Vec<(String, StartupSettings)> {
        let zones = self.routes.iter().filter_map(|(shard, route)| {
            let file = File::open(self.place.environment(*shard, route.base.began_ms));
            let script = BufReader::new(file.and_then(zstd::Decoder::new).ok()?);
            Some((self.catalog.shard_name(*shard), StartupSettings::of_script(script)?))
        });
        zones.collect()
    }

    /// The time that the restore reaches, in Unix milliseconds.
    pub fn at_ms(&self) -> u64 {
        self.remainder.as_ref().map_or(self.point.at_ms, |it| it.until_s * 1_000)
    }

    /// Restores all shards to the state that a crash at the recovery point would have left.
    ///
    /// # Errors
    /// A file is corrupt or a server returns an error. The servers are then unusable.
    pub async fn bring(
        &self,
        homes: &BTreeMap<ShardId, RestoreTarget>,
        login: &Account,
    ) -> Result<Leftovers, OperationError> {
        let past = self.clone();
        let past = blocking(move || past.advance_to_consistent_cut()).await?;
        // Avoid a flush per transaction: after a power loss the restore starts over anyway.
        let usual = relax_durability(homes, login).await?;
        let loaded = past.load_all(homes, login).await?;
        for (shard, settings) in usual {
            let Some(home) = homes.get(&shard) else { continue };
            let mut server = Server::connect("restored", &home.address, login).await?;
            past.check(shard, &mut server).await?;
            let mut session = Session::on_server(&home.address, login).await?;
            let read_only = read_only::databases(&mut session).await?;
            read_only::set(&mut session, &read_only, false).await?;
            server_programs::create_definers(&mut server).await?;
            server_programs::disable_events(&home.address, login, &past.catalog).await?;
            resolve_placeholders(&home.address, login, &past.catalog).await?;
            read_only::set(&mut session, &read_only, true).await?;
            server.run(&settings).await?;
        }
        let mut all = Leftovers::default();
        for shard in loaded {
            let Leftovers { lifted, omitted, recomputed, differing, repartitioned, unchecked } =
                shard;
            all.differing.extend(differing);
            all.unchecked.extend(unchecked);
            all.repartitioned.extend(repartitioned);
            all.recomputed.extend(recomputed);
            all.lifted.extend(lifted);
            all.omitted.extend(omitted);
        }
        // An undrop names what a table in the recycle bin lacks.
        all.lifted.retain(|it| it.database != shardline_model::swap::INTERNAL_DATABASE);
        Ok(all)
    }

    async fn load_all(
        &self,
        homes: &BTreeMap<ShardId, RestoreTarget>,
        login: &Account,
    ) -> Result<Vec<Leftovers>, OperationError> {
        let loads = self.routes.iter().map(|(shard, route)| {
            let home = homes.get(shard).cloned();
            let (place, shard, route) = (self.place.clone(), *shard, route.clone());
            let login = login.clone();
            async move {
                let missing = || {
                    OperationError::failed("shard", format!("no target server for shard {shard}"))
                };
                let home = home.ok_or_else(missing)?;
                let mut server = Server::connect("restored", &home.address, &login).await?;
                let kit = Toolset::of(&mut server).await?;
                // The binlog will lack the dump. Without its first file, replicas get a full copy.
                if kit.dialect == Dialect::Mariadb {
                    server.run("RESET MASTER TO 2").await?;
                }
                let load = ShardLoad {
                    place,
                    shard,
                    log: home.scratch.with_extension("said"),
                    address: home.address,
                    account: login,
                    kit,
                };
                blocking(move || load.run(&route)).await
            }
        });
        futures_util::future::join_all(loads).await.into_iter().collect()
    }

    /// Unpacks physical dumps into the data directories of their shards. Call it before starting
    /// the servers. Blocks the thread.
    ///
    /// # Errors
    /// A file is corrupt, or a required binary is missing.
    pub fn unpack(
        &self,
        programs: &ServerBinaries,
        login: &local::Account,
        data: impl Fn(&str) -> PathBuf,
    ) -> Result<(), OperationError> {
        for (shard, route) in &self.routes {
            let name = self.catalog.shards.get(shard).map(|shard| &shard.name);
            if let Some(name) = name.filter(|_| route.base.form == DumpFormat::Files) {
                let copy = self.place.dump(*shard, route.base.began_ms, DumpFormat::Files);
                tracing::info!(%shard, bytes = route.base.bytes, "unpacking physical dump");
                unpack(&copy, &data(name), programs, login)?;
            }
        }
        Ok(())
    }

    /// Advances shards past the recovery point to the target time, and then as needed for a consistent
    /// cut. Blocks the thread.
    fn advance_to_consistent_cut(mut self) -> Result<Self, OperationError> {
        if self.point.shards.len() < 2 && self.remainder.is_none() {
            return Ok(self);
        }
        let mut trails = BTreeMap::new();
        for (shard, at) in &self.point.shards {
            let mut window = read_window(&self.place, &self.catalog, *shard, at)?;
            // A branch precedes its commit. So if the run goes on past every commit that the recovery
            // can reach, a branch that the window lacks is older than the window, and not lost.
            if let Some(horizon) = self.place.horizon(&self.point, *shard)? {
                let mut reached = at.gtid.clone();
                window.behind.iter().for_each(|step| reached.reach(step.gtid.clone()));
                window.breaks_off &= !reached.has(&horizon);
            }
            if let Some(remainder) = &self.remainder {
                window.due = remainder.count_due(*shard, self.point.at_ms, &window.behind);
            }
            trails.insert(*shard, window);
        }
        let steps = compute_cut(&trails).ok_or_else(|| {
            let message = "cannot find a consistent recovery point this close to a failover";
            OperationError::precondition("failover", message)
                .hint("choose a time 10 s earlier or later")
        })?;
        for ((shard, at), route) in self.point.shards.iter_mut().zip(self.routes.values_mut()) {
            let Some(count) = steps.get(shard) else { continue };
            let from = at.gtid.clone();
            trails[shard].behind[..*count].iter().for_each(|step| at.gtid.reach(step.gtid.clone()));
            route.stretches.push(BinlogRange { run: at.run, from, to: at.gtid.clone() });
        }
        Ok(self)
    }

    /// Verifies that a shard has reached its target GTID position.
    async fn check(&self, shard: ShardId, server: &mut Server) -> Result<(), OperationError> {
        let Some(first) = self.routes.get(&shard).and_then(|route| route.stretches.first()) else {
            return Ok(());
        };
        let dialect = Dialect::of_server(server).await?;
        let rows = server.texts(dialect.reached()).await?;
        let at = rows.first().and_then(|row| row.get(1)?.parse().ok());
        let at: ExecutedGtids = at.unwrap_or_default();
        match self.point.shards.get(&shard) {
            Some(wanted) if !at.has(&without_idle_domains(&wanted.gtid, &first.from)) => {
                let message =
                    format!("shard {shard} was restored to {at} instead of {}", wanted.gtid);
                Err(OperationError::failed("incomplete", message))
            }
            _ => Ok(()),
        }
    }
}

/// Disables flushing at commit. Returns the statement that restores each server's settings.
async fn relax_durability(
    homes: &BTreeMap<ShardId, RestoreTarget>,
    login: &Account,
) -> Result<BTreeMap<ShardId, String>, OperationError> {
    let mut usual = BTreeMap::new();
    for (shard, home) in homes {
        let mut server = Server::connect("restored", &home.address, login).await?;
        let asked = "SELECT CONCAT('SET GLOBAL sync_binlog = ', @@global.sync_binlog, \
             ', GLOBAL innodb_flush_log_at_trx_commit = ', @@global.innodb_flush_log_at_trx_commit)";
        let said = server.texts(asked).await?.into_iter().flatten().next();
        let nothing = || {
            OperationError::failed(
                "settings",
                format!("shard {shard} did not return its durability settings"),
            )
        };
        usual.insert(*shard, said.ok_or_else(nothing)?);
        server.run("SET GLOBAL sync_binlog = 0, GLOBAL innodb_flush_log_at_trx_commit = 0").await?;
    }
    Ok(usual)
}

/// The proxy incarnations recorded on a shard.
pub async fn read_incarnations(
    server: &mut Server,
) -> Result<BTreeSet<Incarnation>, OperationError> {
    let known = "SELECT 1 FROM information_schema.tables WHERE table_schema = '_shardline' AND table_name = 'incarnation'";
    if server.rows(known).await?.is_empty() {
        return Ok(BTreeSet::new());
    }
    let rows = server.texts("SELECT id FROM _shardline.incarnation").await?;
    Ok(rows.iter().filter_map(|row| Some(Incarnation(number(row.first()?)))).collect())
}

/// Builds the initial catalog of a restored cluster: `past` with its shards moved to `homes`.
pub fn relocate_catalog(past: &Catalog, homes: &BTreeMap<ShardId, RestoreTarget>) -> Catalog {
    let moved = |shard: &Arc<Shard>| match homes.get(&shard.id) {
        Some(home) => Arc::new(Shard {
            primary: home.address.clone(),
            replicas: Vec::new(),
            ..Shard::clone(shard)
        }),
        None => shard.clone(),
    };
    Catalog {
        shards: past.shards.iter().map(|(id, shard)| (*id, moved(shard))).collect(),
        ..inherited(past)
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OperationError> + Send + 'static,
) -> Result<T, OperationError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended
        .map_err(|error| OperationError::failed("broken", format!("worker task failed: {error}")))?
}
