//! Physical dumps of MySQL: the server clones itself into a directory, which is archived as `tar`.

use super::{
    directory::ArchiveDir,
    dump::{DumpSource, write_compressed},
    files::run,
    record::{BaseDump, DumpFormat},
    tools::{LoginFile, Tool},
};
use crate::server_dump::{DumpPosition, is_dumped};
use shardline_admin::{error::OperationError, server::Server};
use shardline_local::{Account, ServerBinaries, account::LOOPBACK, template::running_as_root};
use shardline_model::{
    id::ShardId,
    sql::{quote_qualified, quote_string},
};
use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// Timeout for running a server on cloned files, including crash recovery.
const RUN_MAX: Duration = Duration::from_secs(3_600);
const PAUSE: Duration = Duration::from_millis(50);
/// System accounts, which the new server keeps.
const SYSTEM: &str = "'root', 'mysql.sys', 'mysql.session', 'mysql.infoschema'";
/// The grant tables.
const GRANT_TABLES: [&str; 8] = [
    "user",
    "global_grants",
    "default_roles",
    "db",
    "tables_priv",
    "columns_priv",
    "procs_priv",
    "proxies_priv",
];
/// Options for an isolated server: no network, replication, events or binlog.
const ALONE: [&str; 8] = [
    "--no-defaults",
    "--skip-networking",
    "--socket=alone.sock",
    "--loose-mysqlx=OFF",
    "--skip-log-bin",
    "--skip-replica-start",
    "--event-scheduler=OFF",
    "--performance-schema=OFF",
];

/// Finds a table whose rows a clone would lack: the plugin copies only InnoDB.
///
/// # Errors
/// The server does not respond.
pub async fn uncloned_table(source: &mut Server) -> Result<Option<String>, OperationError> {
    let list = "SELECT table_schema, table_name FROM information_schema.tables \
                WHERE engine IN ('MyISAM', 'CSV', 'ARCHIVE')";
    for row in source.texts(list).await? {
        let table = quote_qualified(&row[0], &row[1]);
        if is_dumped(&row[0])
            && !source.rows(&format!("SELECT 1 FROM {table} LIMIT 1")).await?.is_empty()
        {
            return Ok(Some(table));
        }
    }
    Ok(None)
}

/// An owner-only scratch directory that holds a data directory. Removed on drop.
struct CloneDir(PathBuf);

impl CloneDir {
    fn new(path: &Path) -> Result<Self, OperationError> {
        // Remove leftovers of a killed process.
        drop(fs::remove_dir_all(path));
        let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
        made.and_then(|()| path.canonicalize()).map(CloneDir).map_err(|error| disk(path, &error))
    }

    fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    /// Starts a server on the files, runs `sql` and shuts down. Returns its `gtid_executed`.
    fn run(&self, mut server: Command, sql: &str) -> Result<String, OperationError> {
        let (script, has) = (self.0.join("start.sql"), self.0.join("has"));
        let told = quote_string(&has.display().to_string());
        let sql = format!("{sql}SELECT @@global.gtid_executed INTO DUMPFILE {told};\nSHUTDOWN;\n");
        fs::write(&script, sql).map_err(|error| disk(&script, &error))?;
        server.args(ALONE).env_remove("NOTIFY_SOCKET");
        let paths = [
            ("datadir", &self.data()),
            ("init-file", &script),
            ("tmpdir", &self.0),
            ("secure-file-priv", &self.0),
        ];
        server.args(paths.map(|(option, path)| format!("--{option}={}", path.display())));
        server.args(running_as_root().then_some("--user=root"));
        let tool = Tool::MysqlServer;
        let said = self.0.join("said");
        let log = File::create(&said).map_err(|error| disk(&said, &error))?;
        let mut server =
            tool.start(server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log))?;
        // If a statement fails, the server keeps running instead of shutting down.
        let deadline = Instant::now() + RUN_MAX;
        let status = loop {
            match server.try_wait().map_err(|error| tool.failed(&error.to_string()))? {
                Some(status) => break status,
                None if Instant::now() >= deadline => drop(server.kill()),
                None => {}
            }
            std::thread::sleep(PAUSE);
        };
        tool.ended(status, &said)?;
        // The next server on these files must get a new `server_uuid`.
        let own = self.data().join("auto.cnf");
        fs::remove_file(&own).map_err(|error| disk(&own, &error))?;
        fs::read_to_string(&has).map_err(|error| disk(&has, &error))
    }
}

impl Drop for CloneDir {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

fn disk(path: &Path, error: &io::Error) -> OperationError {
    OperationError::failed("disk", format!("{}: {error}", path.display()))
}

/// Clones a server that runs on this host as this user into the archive. Blocks the thread.
pub(super) fn take(
    place: &ArchiveDir,
    shard: ShardId,
    began_ms: u64,
    source: &DumpSource<'_>,
) -> Result<(BaseDump, DumpPosition), OperationError> {
    let path = place.dump(shard, began_ms, DumpFormat::Files);
    let (kit, room) = (source.kit, CloneDir::new(&path.with_file_name("clone.room"))?);
    let login = LoginFile::write(&path, source.address, source.account, kit.dialect)?;
    let mut client = kit.command(Tool::Client)?;
    client.arg(login.argument());
    let sql = format!(
        "CLONE LOCAL DATA DIRECTORY = {};",
        quote_string(&room.data().display().to_string())
    );
    run(Tool::MysqlClient, client, &room.0.join("said"), |mut stdin| {
        stdin.write_all(sql.as_bytes())
    })?;
    // A clone reports its GTID set only once started. Also clear its replication settings.
    let has = room.run(kit.command(Tool::Server)?, "RESET REPLICA ALL;\n")?;
    let has = has
        .parse()
        .map_err(|_| Tool::MysqlServer.failed("cannot parse the clone's gtid_executed"))?;
    let packed = write_compressed(place, &path, began_ms, DumpFormat::Files, |out| {
        let mut files = tar::Builder::new(out);
        files.append_dir_all("data", room.data())?;
        files.finish()
    });
    let (base, ()) = packed.inspect_err(|_| drop(fs::remove_file(&path)))?;
    Ok((base, DumpPosition::Had(has)))
}

/// Unpacks a clone into `data` and replaces its non-system accounts with `account`.
pub(super) fn unpack(
    copy: &Path,
    data: &Path,
    programs: &ServerBinaries,
    account: &Account,
) -> Result<(), OperationError> {
    let room = CloneDir::new(&data.with_extension("room"))?;
    let files = File::open(copy).and_then(zstd::Decoder::new);
    files
        .and_then(|files| tar::Archive::new(files).unpack(&room.0))
        .map_err(|error| disk(copy, &error))?;
    let forget = GRANT_TABLES
        .map(|table| format!("DELETE FROM mysql.{table} WHERE User NOT IN ({SYSTEM});\n"));
    room.run(Command::new(&programs.server), &(forget.concat() + &account.create_sql(&LOOPBACK)))?;
    fs::rename(room.data(), data).map_err(|error| disk(data, &error))
}
