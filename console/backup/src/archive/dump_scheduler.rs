//! Decides when each shard is dumped and from which server, and whether the result may be kept.

use super::{
    archiver::{ArchiverHealth, IsSound},
    clone::uncloned_table,
    directory::ArchiveDir,
    dump::{DumpSource, check, discard, dump},
    follow::{Follower, has_transactions, position, server_id},
    lost_tables,
    points::now_ms,
    record::{BaseDump, BinlogRun, DumpFormat},
    replay_check::reaches_head,
    tools::Toolset,
    unresolved::wait_for_resolution,
};
use crate::server_dump::{DumpPosition, is_dumped};
use parking_lot::Mutex;
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, place},
};
use shardline_base::Shutdown;
use shardline_binlog::{Position, gtid::executed::ExecutedGtids};
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::{Epoch, ShardId},
    repair::lost_commits,
};
use shardline_mysql::account::Account;
use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

const POLL_PERIOD: Duration = Duration::from_secs(1);
/// The first and the longest delay before a failed dump is retried.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Takes dumps, one shard at a time.
pub(super) struct DumpScheduler {
    pub(super) place: ArchiveDir,
    pub(super) meta: Arc<MetaClient>,
    pub(super) account: Account,
    pub(super) every_ms: u64,
    pub(super) files: bool,
    pub(super) is_sound: IsSound,
    pub(super) followers: Arc<Mutex<BTreeMap<ShardId, Arc<Follower>>>>,
    pub(super) health: Arc<Mutex<ArchiverHealth>>,
}

/// What the scheduler knows about one shard.
#[derive(Default)]
struct ShardDumps {
    /// The run to which a dump is known to lead.
    checked: Option<u32>,
    /// The [`last_divergence`] that precedes a dump. After another, the shard's rows may differ from
    /// what its binlog gives.
    loss: Option<Epoch>,
    /// Since when no dump has led to the current run, in Unix milliseconds.
    missing_since_ms: Option<u64>,
    /// The newest dump's file when its checksum last matched.
    verified: Option<FileVersion>,
    failure: Option<Failure>,
}

/// A dump's start, and when its file was last modified.
type FileVersion = (u64, SystemTime);

struct Failure {
    message: String,
    at: Instant,
    delay: Duration,
    /// The number of failures in a row.
    count: usize,
}

/// The server that is dumped.
struct Source {
    address: ServerAddress,
    server: Server,
    /// Whether its files are to be copied.
    is_local: bool,
}

/// When a shard last lost commits, or its binlog failed on a replica.
fn last_divergence(catalog: &Catalog, shard: ShardId) -> Option<Epoch> {
    lost_commits::last_repaired(catalog, shard).max(super::failed_replay::last(catalog, shard))
}

async fn can_copy_files(server: &mut Server, dialect: Dialect) -> Result<bool, OperationError> {
    // The files lack the rows of a MEMORY table, and a server logs its own TRUNCATE when it opens one.
    let in_memory = "SELECT table_schema FROM information_schema.tables WHERE engine = 'MEMORY' \
                     AND table_type = 'BASE TABLE'";
    if server.texts(in_memory).await?.iter().any(|row| is_dumped(&row[0])) {
        return Ok(false);
    }
    // A server recovered from files would open a `DATA DIRECTORY` that the original still uses.
    let outside = "SELECT 1 FROM information_schema.innodb_sys_tablespaces \
                   WHERE filename LIKE '/%.ibd' AND INSTR(filename, @@datadir) <> 1 LIMIT 1";
    Ok(match dialect {
        Dialect::Mariadb => server.rows(outside).await?.is_empty(),
        Dialect::Mysql => uncloned_table(server).await?.is_none(),
    })
}

impl DumpScheduler {
    pub(super) async fn run(self, stop: Shutdown) {
        let mut all = BTreeMap::<ShardId, ShardDumps>::new();
        while stop.or(tokio::time::sleep(POLL_PERIOD)).await.is_some() {
            let shards: Vec<ShardId> = self.meta.catalog().shards.keys().copied().collect();
            all.retain(|id, _| shards.contains(id));
            for shard in shards {
                let state = all.entry(shard).or_insert_with(|| ShardDumps {
                    loss: last_divergence(&self.meta.catalog(), shard),
                    ..ShardDumps::default()
                });
                if state.failure.as_ref().is_none_or(|it| it.at.elapsed() >= it.delay) {
                    let delay =
                        state.failure.as_ref().map_or(RETRY_MIN, |it| RETRY_MAX.min(2 * it.delay));
                    let count = state.failure.as_ref().map_or(1, |it| it.count + 1);
                    state.failure = self.keep_up(shard, state).await.err().map(|error| {
                        tracing::warn!(%shard, %error, "cannot dump shard into the archive");
                        Failure { message: error.message, at: Instant::now(), delay, count }
                    });
                }

                let mut health = self.health.lock();
                health.dumps =
                    all.values().find_map(|it| Some(it.failure.as_ref()?.message.clone()));
                health.undumped_since_ms = all.values().filter_map(|it| it.missing_since_ms).min();
            }
        }
    }

    /// Dumps a shard when a dump is due, or at once if no dump connects to the current run.
    async fn keep_up(&self, id: ShardId, state: &mut ShardDumps) -> Result<(), OperationError> {
        let (runs, bases) = (self.place.runs(id)?, self.place.bases(id)?);
        let shard = self.meta.catalog().shards.get(&id).cloned();
        let Some((run, shard)) = runs.last().zip(shard) else { return Ok(()) };
        let connects = state.checked == Some(run.number)
            || tokio::task::block_in_place(|| reaches_head(&self.place, id, run));
        let newest = bases.last().filter(|base| connects && self.is_intact(id, base, state));
        let loss = last_divergence(&self.meta.catalog(), id);

        if newest.is_none() {
            let since_ms = *state.missing_since_ms.get_or_insert_with(now_ms);
            self.health.lock().undumped_since_ms.get_or_insert(since_ms);
        }
        // The dumps of earlier releases, which have no such file, round FLOAT values.
        if loss > state.loss
            || newest.is_some_and(|it| !self.place.environment(id, it.began_ms).exists())
            || newest.is_none_or(|it| {
                now_ms().abs_diff(self.place.dump_time_ms(id, it)) >= self.every_ms
            })
        {
            if !self.is_current(&shard, run).await? {
                return Ok(());
            }
            let failures = state.failure.as_ref().map_or(0, |it| it.count);
            self.add_dump(&shard, run, newest.is_none(), failures).await?;
        }
        *state = ShardDumps {
            checked: Some(run.number),
            loss,
            verified: state.verified,
            ..ShardDumps::default()
        };
        Ok(())
    }

    /// Reads a dump back once, and again whenever its file was modified.
    fn is_intact(&self, id: ShardId, base: &BaseDump, state: &mut ShardDumps) -> bool {
        let modified =
            self.place.dump(id, base.began_ms, base.form).metadata().and_then(|it| it.modified());
        let version = modified.ok().map(|time| (base.began_ms, time));
        if state.verified != version {
            let checked = tokio::task::block_in_place(|| check(&self.place, id, base));
            let checked = checked.inspect_err(
                |error| tracing::warn!(shard = %id, %error, "replacing a damaged dump"),
            );
            state.verified = checked.ok().and(version);
        }
        state.verified.is_some()
    }

    /// Whether `run` is being copied from the serving primary. Otherwise the shard may have begun another
    /// history under the same sequence numbers, and its dump would be replayed with the old one.
    async fn is_current(&self, shard: &Shard, run: &BinlogRun) -> Result<bool, OperationError> {
        let primary = server_id(&mut Server::connect_primary(shard, &self.account).await?).await?;
        let follower = self.followers.lock().get(&shard.id).cloned();
        Ok(primary == run.server_id
            && follower.is_some_and(|it| it.copied.lock().run.as_ref() == Some(run)))
    }

    /// Prefers a replica: it has spare capacity and the same GTIDs.
    async fn choose_source(
        &self,
        shard: &Shard,
        run: &BinlogRun,
        failures: usize,
    ) -> Result<Source, OperationError> {
        let catalog = Catalog::clone(&self.meta.catalog());
        Server::connect_primary(shard, &self.account).await?.refuse_binlog_filter(&catalog).await?;
        let mut servers = Vec::new();
        for replica in &shard.replicas {
            let is_sound = (self.is_sound)(&catalog, shard, replica);
            if is_sound && self.is_following(shard, replica, run).await.unwrap_or(false) {
                servers.push(replica);
            }
        }
        servers.push(&shard.primary);

        let is_local = |it: &ServerAddress| {
            it.socket.as_ref().is_some_and(|socket| Path::new(socket).exists())
        };
        servers.sort_by_key(|it| !(self.files && is_local(it)));
        // A server with a damaged page would fail every time.
        let count = servers.len();
        servers.rotate_left(failures % count);
        let mut reasons = Vec::new();
        for address in servers {
            let connect = || Server::connect(&shard.name, address, &self.account);
            let Some(table) = lost_tables::find(connect().await?, &self.meta, shard.id).await?
            else {
                let is_local = self.files && is_local(address);
                return Ok(Source { address: address.clone(), server: connect().await?, is_local });
            };
            reasons.push(format!("{} lacks {table}", place(address)));
        }
        let message = format!(
            "no server of shard {} can be dumped: {}; restore or drop that table",
            shard.name,
            reasons.join(", ")
        );
        Err(OperationError::precondition("damaged", message))
    }

    /// Whether a replica replicates, and has reached the archived binlog.
    async fn is_following(
        &self,
        shard: &Shard,
        replica: &ServerAddress,
        run: &BinlogRun,
    ) -> Result<bool, OperationError> {
        let mut server = Server::connect(&shard.name, replica, &self.account).await?;
        let columns = server.named("SHOW REPLICA STATUS").await?.into_iter().flatten();
        let threads = columns.filter(|(name, _)| name.ends_with("_running"));
        let is_running = threads.filter(|(_, state)| state.as_deref() == Some("Yes")).count() == 2;

        let dialect = Dialect::of_server(&mut server).await?;
        let reached = server.texts(dialect.reached()).await?.concat().pop();
        let reached = reached.and_then(|it| it.parse::<ExecutedGtids>().ok());
        Ok(is_running && reached.is_some_and(|it| it.has(&run.start)))
    }

    async fn add_dump(
        &self,
        shard: &Shard,
        run: &BinlogRun,
        is_first: bool,
        failures: usize,
    ) -> Result<(), OperationError> {
        let (id, began_ms) = (shard.id, self.place.next_dump(shard.id, now_ms()));
        let mut source = self.choose_source(shard, run, failures).await?;
        let kit = Toolset::of(&mut source.server).await?;
        let is_physical =
            source.is_local && can_copy_files(&mut source.server, kit.dialect).await?;
        let form = if is_physical { DumpFormat::Files } else { DumpFormat::Statements };

        let catalog = Catalog::clone(&self.meta.catalog());
        let (place, account, address) =
            (self.place.clone(), self.account.clone(), source.address.clone());
        let dumped = tokio::task::spawn_blocking(move || {
            let source =
                DumpSource { kit: &kit, address: &address, account: &account, catalog: &catalog };
            dump(&place, id, began_ms, form, &source)
        });
        let broken = |error| OperationError::failed("broken", format!("dump task failed: {error}"));
        let (base, at) = dumped.await.map_err(broken)??;
        if is_first && !wait_for_resolution(&mut source.server).await {
            tracing::warn!(shard = %id, "the dump has an in-doubt transaction, which is stuck in a recovery to a time before its end");
        }

        let has = self.check(shard, run, &mut source, at).await;
        let has = has.inspect_err(|_| discard(&self.place, id, began_ms, form))?;
        tracing::info!(shard = %id, ?form, bytes = base.bytes, %has, "dumped shard into the archive");
        self.place.add_base(id, &BaseDump { run: run.number, has, ..base })
    }

    /// Returns a dump's transactions, if they are still the shard's history. Retention will rely on it.
    async fn check(
        &self,
        shard: &Shard,
        run: &BinlogRun,
        source: &mut Source,
        at: DumpPosition,
    ) -> Result<ExecutedGtids, OperationError> {
        let has = match at {
            DumpPosition::At(Position { file, offset }) => {
                // The first connection has been idle for the whole dump.
                source.server =
                    Server::connect(&shard.name, &source.address, &self.account).await?;
                ExecutedGtids::Mariadb(
                    position(&mut source.server, &file, offset).await?.unwrap_or_default(),
                )
            }
            DumpPosition::Had(has) => has,
        };
        if !has.has(&run.start) {
            let message = "the dumped replica is behind the start of the archived binlog";
            return Err(OperationError::precondition("behind", message));
        }

        let catalog = Catalog::clone(&self.meta.catalog());
        let Some(now) = catalog.shards.get(&shard.id) else { return Ok(has) };
        let mut primary = Server::connect_primary(now, &self.account).await?;
        if source.address == now.primary
            || ((self.is_sound)(&catalog, now, &source.address)
                && has_transactions(&mut primary, &has).await?)
        {
            return Ok(has);
        }
        let message = format!(
            "{} may have diverged from shard {} while it was dumped",
            place(&source.address),
            now.name
        );
        Err(OperationError::precondition("behind", message))
    }
}
