//! Saves what only one replica has, before a rebuild erases it: its extra transactions as SQL, or
//! a dump of all its databases.

use crate::{claim::Claim, gtid::GtidHistory};
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, place},
};
use shardline_backup::{
    archive::tools::{LoginFile, Tool, Toolset},
    server_dump::{is_dumped, write_script},
};
use shardline_model::catalog::Catalog;
use std::{
    fs::{self, File},
    io,
    path::Path,
    process::Stdio,
};

pub(super) const NO_ROOM: &str = "that would take more than half of the free disk space";
const DECODING: [&str; 3] = ["--read-from-remote-server", "--to-last-log", "--verbose"];

/// Writes the replica's whole binary log to `binlog.sql` in `directory`, with readable row images.
///
/// # Errors
/// The tool fails.
pub(super) async fn save_binlog(
    replica: &mut Claim,
    directory: &Path,
) -> Result<(), OperationError> {
    let first = replica.value("SHOW BINARY LOGS").await?;
    decode_binlog(
        replica,
        DECODING.map(str::to_owned).into_iter().chain(first).collect(),
        &directory.join("binlog.sql"),
    )
    .await
}

/// Writes the replica's transactions beyond `shared` to `transactions.sql` in `directory`.
///
/// # Errors
/// The binary log no longer has all of them, or the tool fails.
pub(super) async fn save_transactions(
    replica: &mut Claim,
    shared: &GtidHistory,
    directory: &Path,
) -> Result<(), OperationError> {
    let range = match replica.dialect {
        Dialect::Mariadb => {
            let start = replica.binlog_position_after(shared).await?;
            start.map(|start| [format!("--start-position={}", start.offset), start.file])
        }
        Dialect::Mysql => {
            let purged = replica.value("SELECT @@global.gtid_purged").await?.unwrap_or_default();
            let is_whole = GtidHistory::parse(&purged).is_some_and(|gone| shared.contains(&gone));
            let first = replica.value("SHOW BINARY LOGS").await?.filter(|_| is_whole);
            first.map(|file| [format!("--exclude-gtids={shared}"), file])
        }
    };
    let range =
        range.ok_or_else(|| OperationError::failed("binlog", "the binary log was purged"))?;
    let options = DECODING.map(str::to_owned);
    let arguments = options.into_iter().chain(range).collect();
    decode_binlog(replica, arguments, &directory.join("transactions.sql")).await
}

/// Lists the databases that a rebuild would erase.
pub(super) async fn databases(replica: &mut Claim) -> Result<Vec<String>, OperationError> {
    let all = replica.texts("SHOW DATABASES").await?.into_iter().flatten();
    Ok(all.filter(|name| is_dumped(name)).collect())
}

/// Writes all of the replica's databases to `dump.sql` in `directory`, or fails after `bytes_max`.
pub(super) async fn save_dump(
    replica: &mut Claim,
    directory: &Path,
    catalog: &Catalog,
    bytes_max: u64,
) -> Result<(), OperationError> {
    let (address, account) = (replica.address.clone(), replica.account.clone());
    let catalog = catalog.clone();
    let write = move |file| {
        write_script(&address, &account, &catalog, LimitedFile { file, bytes_left: bytes_max })
            .map(drop)
    };
    write_durably(&directory.join("dump.sql"), write).await
}

struct LimitedFile {
    file: File,
    bytes_left: u64,
}

impl io::Write for LimitedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let left = self.bytes_left.checked_sub(bytes.len() as u64);
        self.bytes_left = left.ok_or_else(|| io::Error::other(NO_ROOM))?;
        self.file.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Runs the binlog tool against the replica.
async fn decode_binlog(
    replica: &Claim,
    arguments: Vec<String>,
    output: &Path,
) -> Result<(), OperationError> {
    let (address, account) = (&replica.address, &replica.account);
    let tools = Toolset::of(&mut Server::connect(&place(address), address, account).await?).await?;
    let mut command = tools.command(Tool::Binlog)?;
    let login = LoginFile::write(output, address, account, replica.dialect)?;
    let tool = tools.tool(Tool::Binlog);
    let log = output.with_extension("log");
    write_durably(output, move |file| {
        command.arg(login.argument()).args(&arguments).stdin(Stdio::null()).stdout(file);
        command.stderr(File::create(&log).map_err(|error| disk_error(&log, &error))?);
        let status = tool.start(&mut command)?.wait();
        let ended = tool.ended(status.map_err(|error| tool.failed(&error.to_string()))?, &log);
        drop(fs::remove_file(&log));
        ended
    })
    .await
}

/// `output` exists afterwards only if it is complete and on disk. `write` may block.
pub(super) async fn write_durably(
    output: &Path,
    write: impl FnOnce(File) -> Result<(), OperationError> + Send + 'static,
) -> Result<(), OperationError> {
    let path = output.to_owned();
    let task = tokio::task::spawn_blocking(move || {
        let draft = path.with_extension("draft");
        let disk = |error: io::Error| disk_error(&path, &error);
        let written = File::create(&draft).map_err(disk).and_then(write).and_then(|()| {
            File::open(&draft).and_then(|file| file.sync_all()).map_err(disk)?;
            shardline_local::saved::rename_durably(&draft, &path).map_err(disk)
        });
        drop(fs::remove_file(&draft));
        written
    });
    task.await.map_err(|error| disk_error(output, &error.into()))?
}

fn disk_error(path: &Path, error: &io::Error) -> OperationError {
    OperationError::failed("disk", format!("cannot write {}: {error}", path.display()))
}
