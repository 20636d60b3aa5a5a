//! Brings a moment back onto servers that are new: each shard's dump, then its log up to there.

use super::{
    accounts::without_accounts,
    dump,
    files::unpack,
    log_file::behind,
    place::Place,
    record::{Form, Point},
    route::{Route, Stretch, route},
    tools::{Kit, LoginFile, Tool},
    trail::trail,
    whole::steps_on,
};
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, number},
};
use shardline_binlog::gtid::executed::Reach;
use shardline_local::{self as local, Programs};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::{Incarnation, ShardId},
};
use shardline_mysql::account::Account;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    process::{ChildStdin, Stdio},
    sync::Arc,
};

/// The longest packet, as the servers take it.
const PACKETS: &str = "--max-allowed-packet=1G";

/// A moment of an archive that can be brought back.
#[derive(Clone, Debug)]
pub struct Past {
    place: Place,
    point: Point,
    /// The catalog of that moment.
    pub catalog: Catalog,
    routes: BTreeMap<ShardId, Route>,
}

/// Where a shard comes back.
#[derive(Clone, Debug)]
pub struct Home {
    /// Its server: new, and nobody else uses it.
    pub address: ServerAddress,
    /// A name for files that are needed for a while.
    pub scratch: std::path::PathBuf,
}

impl Past {
    /// Looks for the last point before a moment, or the last of all, and the way there.
    ///
    /// # Errors
    /// There is none, or a shard has no dump that leads there.
    pub fn find(folder: &Path, at_ms: Option<u64>) -> Result<Self, OperationError> {
        let place = Place::at(folder)?;
        if place.about()?.is_none() {
            return Err(OperationError::not_found("archive in", folder.display()));
        }
        let point = match at_ms {
            Some(at_ms) => place.point(at_ms)?,
            None => place.last()?,
        };
        let catalog = place.catalog(point.catalog)?;
        let mut routes = BTreeMap::new();
        for (shard, reached) in &point.shards {
            let (bases, runs) = (place.bases(*shard)?, place.runs(*shard)?);
            let way = route(&bases, &runs, reached).ok_or_else(|| {
                let message = format!("shard {shard} has no dump from before that moment");
                OperationError::precondition("no_dump", message)
                    .hint("take a later one: shardline backup archive show")
            })?;
            routes.insert(*shard, way);
        }
        Ok(Self { place, point, catalog, routes })
    }

    /// What its shards are called, and whether they compute.
    pub fn shard_names(&self) -> Vec<(String, bool)> {
        let shards = self.catalog.shards.values();
        shards.map(|shard| (shard.name.clone(), self.catalog.is_computing(shard.id))).collect()
    }

    /// When it is, in milliseconds since 1970.
    pub fn at_ms(&self) -> u64 {
        self.point.at_ms
    }

    /// Loads all shards, and leaves them as after a crash at that moment.
    ///
    /// # Errors
    /// A file is damaged or a server refuses something. The servers are of no use then.
    pub async fn bring(
        &self,
        homes: &BTreeMap<ShardId, Home>,
        login: &Account,
    ) -> Result<(), OperationError> {
        let past = self.clone();
        let past = blocking(move || past.whole()).await?;
        // Who loses power meanwhile begins anew. One client alone would wait for the disk at each transaction.
        let usual = hurry(homes, login).await?;
        past.load_all(homes, login).await?;
        for (shard, settings) in usual {
            let Some(home) = homes.get(&shard) else { continue };
            let mut server = Server::connect("restored", &home.address, login).await?;
            past.check(shard, &mut server).await?;
            server.run(&settings).await?;
        }
        Ok(())
    }

    async fn load_all(
        &self,
        homes: &BTreeMap<ShardId, Home>,
        login: &Account,
    ) -> Result<(), OperationError> {
        let loads = self.routes.iter().map(|(shard, route)| {
            let home = homes.get(shard).cloned();
            let (past, shard, route) = (Arc::new(self.clone()), *shard, route.clone());
            let login = login.clone();
            async move {
                let missing = || OperationError::failed("shard", format!("no server for {shard}"));
                let home = home.ok_or_else(missing)?;
                let kit = kit_of(&home, &login).await?;
                blocking(move || past.load(shard, &route, &home, &login, &kit)).await
            }
        });
        futures_util::future::join_all(loads).await.into_iter().collect()
    }

    /// Puts the files of those shards in their place that were copied as files, before their servers are started. It
    /// blocks its thread.
    ///
    /// # Errors
    /// A file is damaged, or a program is missing.
    pub fn unpack(
        &self,
        programs: &Programs,
        login: &local::Account,
        data: impl Fn(&str) -> PathBuf,
    ) -> Result<(), OperationError> {
        for (shard, route) in &self.routes {
            let name = self.catalog.shards.get(shard).map(|shard| &shard.name);
            if let Some(name) = name.filter(|_| route.base.form == Form::Files) {
                let copy = self.place.dump(*shard, route.base.began_ms, Form::Files);
                tracing::info!(%shard, bytes = route.base.bytes, "puts a server's files in their place");
                dump::check(&mut open(&copy)?, &route.base)?;
                unpack(&copy, &data(name), programs, login)?;
            }
        }
        Ok(())
    }

    /// The dump and its logs, one after the other.
    fn load(
        &self,
        shard: ShardId,
        route: &Route,
        home: &Home,
        login: &Account,
        kit: &Kit,
    ) -> Result<(), OperationError> {
        let (login, log) = (
            LoginFile::write(&home.scratch, &home.address, login, kit.dialect)?,
            home.scratch.with_extension("said"),
        );
        // Files are there already.
        if route.base.form == Form::Statements {
            let path = self.place.dump(shard, route.base.began_ms, Form::Statements);
            dump::check(&mut open(&path)?, &route.base)?;
            tracing::info!(%shard, bytes = route.base.bytes, "loads a shard's dump");
            self.run_client(kit, &login, &log, |mut stdin| {
                stdin.write_all(b"SET SESSION sql_log_bin = 0;\n")?;
                let dump = zstd::Decoder::new(open(&path).map_err(io::Error::other)?);
                io::copy(&mut dump?, &mut stdin).map(|_| ())
            })?;
        }
        for stretch in &route.stretches {
            self.replay(shard, stretch, kit, &login, &log)?;
        }
        drop(std::fs::remove_file(&log));
        Ok(())
    }

    /// Gives a client what is written to it, to its end.
    fn run_client(
        &self,
        kit: &Kit,
        login: &LoginFile,
        log: &Path,
        write: impl FnOnce(ChildStdin) -> io::Result<()>,
    ) -> Result<(), OperationError> {
        let (mut client, tool) = (kit.command(Tool::Client)?, kit.tool(Tool::Client));
        client.arg(login.argument()).args(["--binary-mode", PACKETS]).stdin(Stdio::piped());
        client.stdout(Stdio::null()).stderr(self.place.create(log)?);
        let mut client = tool.start(&mut client)?;
        let written = client.stdin.take().map_or(Ok(()), write);
        let status = client.wait().map_err(|error| tool.failed(&error.to_string()))?;
        // What the server said tells more than that nobody read on.
        tool.ended(status, log)?;
        written.map_err(|error| tool.failed(&error.to_string()))
    }

    /// Applies a stretch of a log.
    fn replay(
        &self,
        shard: ShardId,
        stretch: &Stretch,
        kit: &Kit,
        login: &LoginFile,
        log: &Path,
    ) -> Result<(), OperationError> {
        let files = behind(self.place.logs(shard, stretch.run), &stretch.from)?;
        tracing::info!(%shard, from = %stretch.from, to = %stretch.to, "applies a shard's log");
        let (mut reader, tool) = (kit.command(Tool::Binlog)?, kit.tool(Tool::Binlog));
        reader.args(["--no-defaults", "--verify-binlog-checksum"]);
        match (&stretch.from, &stretch.to) {
            // What is there is not read, nor what comes behind.
            (from, Reach::Mysql(to)) => {
                let wanted = match from {
                    Reach::Mysql(from) => to.without(from),
                    Reach::Mariadb(_) => to.clone(),
                };
                reader.arg(format!("--include-gtids={wanted}"));
            }
            (from, to) => {
                reader.arg("--skip-annotate-row-events");
                let from = from.to_string();
                if !from.is_empty() {
                    reader.arg(format!("--start-position={from}"));
                }
                reader.arg(format!("--stop-position={to}"));
            }
        }
        reader.args(files).stdin(Stdio::null());
        let said = log.with_extension("read");
        reader.stdout(Stdio::piped()).stderr(self.place.create(&said)?);
        let mut reader = tool.start(&mut reader)?;
        let text = reader.stdout.take().map(|text| BufReader::with_capacity(1 << 20, text));
        let applied = self.run_client(kit, login, log, |stdin| match text {
            Some(text) => without_accounts(text, BufWriter::with_capacity(1 << 20, stdin)),
            None => Ok(()),
        });
        let read = reader.wait().map_err(|error| tool.failed(&error.to_string()))?;
        applied?;
        tool.ended(read, &said)?;
        drop(std::fs::remove_file(&said));
        Ok(())
    }

    /// The same moment, where shards go on to what others stand on. It blocks its thread.
    fn whole(mut self) -> Result<Self, OperationError> {
        if self.point.shards.len() < 2 {
            return Ok(self);
        }
        let mut trails = BTreeMap::new();
        for (shard, at) in &self.point.shards {
            trails.insert(*shard, trail(&self.place, *shard, at)?);
        }
        let steps = steps_on(&trails).ok_or_else(|| {
            let message =
                "the moment is too close to a failover to tell which transactions were whole";
            OperationError::precondition("failover", message)
                .hint("take one that is ten seconds earlier, or later")
        })?;
        for ((shard, at), route) in self.point.shards.iter_mut().zip(self.routes.values_mut()) {
            let Some(count) = steps.get(shard) else { continue };
            let from = at.gtid.clone();
            trails[shard].behind[..*count].iter().for_each(|step| at.gtid.reach(step.gtid.clone()));
            route.stretches.push(Stretch { run: at.run, from, to: at.gtid.clone() });
        }
        Ok(self)
    }

    /// Checks that a shard is where it should be.
    async fn check(&self, shard: ShardId, server: &mut Server) -> Result<(), OperationError> {
        let has_logs = self.routes.get(&shard).is_some_and(|route| !route.stretches.is_empty());
        let dialect = Dialect::of_server(server).await?;
        let rows = server.texts(dialect.reached()).await?;
        let at = rows.first().and_then(|row| row.get(1)?.parse().ok());
        let at: Reach = at.unwrap_or_default();
        match self.point.shards.get(&shard) {
            Some(wanted) if has_logs && !at.has(&wanted.gtid) => {
                let message = format!("shard {shard} came to {at}, not to {}", wanted.gtid);
                Err(OperationError::failed("incomplete", message))
            }
            _ => Ok(()),
        }
    }
}

fn open(path: &Path) -> Result<File, OperationError> {
    File::open(path).map_err(|error| {
        OperationError::failed("files", format!("cannot open {}: {error}", path.display()))
    })
}

/// Lets new servers acknowledge what is not on the disk yet. Returns for each the statement that ends this.
async fn hurry(
    homes: &BTreeMap<ShardId, Home>,
    login: &Account,
) -> Result<BTreeMap<ShardId, String>, OperationError> {
    let mut usual = BTreeMap::new();
    for (shard, home) in homes {
        let mut server = Server::connect("restored", &home.address, login).await?;
        let asked = "SELECT CONCAT('SET GLOBAL sync_binlog = ', @@global.sync_binlog, \
             ', GLOBAL innodb_flush_log_at_trx_commit = ', @@global.innodb_flush_log_at_trx_commit)";
        let said = server.texts(asked).await?.into_iter().flatten().next();
        let nothing = || OperationError::failed("settings", format!("shard {shard} says nothing"));
        usual.insert(*shard, said.ok_or_else(nothing)?);
        server.run("SET GLOBAL sync_binlog = 0, GLOBAL innodb_flush_log_at_trx_commit = 0").await?;
    }
    Ok(usual)
}

/// The lives of proxies that have left something on a shard.
pub async fn lives(server: &mut Server) -> Result<BTreeSet<Incarnation>, OperationError> {
    let known = "SELECT 1 FROM information_schema.tables WHERE table_schema = '_shardline' AND table_name = 'incarnation'";
    if server.rows(known).await?.is_empty() {
        return Ok(BTreeSet::new());
    }
    let rows = server.texts("SELECT id FROM _shardline.incarnation").await?;
    Ok(rows.iter().filter_map(|row| Some(Incarnation(number(row.first()?)))).collect())
}

/// The catalog that a cluster begins with which has a shard on each of these servers and nothing else of the old one.
pub fn transplanted(past: &Catalog, homes: &BTreeMap<ShardId, Home>) -> Catalog {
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
        barrier: None,
        table_locks: BTreeMap::new(),
        handovers: BTreeMap::new(),
        // Schedules, receivers of alarms and the like are the old cluster's.
        records: Arc::default(),
        ..past.clone()
    }
}

async fn kit_of(home: &Home, login: &Account) -> Result<Kit, OperationError> {
    Kit::of(&mut Server::connect("restored", &home.address, login).await?).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OperationError> + Send + 'static,
) -> Result<T, OperationError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(|error| OperationError::failed("broken", format!("a worker ended: {error}")))?
}
