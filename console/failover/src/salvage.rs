//! Saves what only one replica has, before a rebuild erases it: its extra transactions as SQL, or
//! a dump of all its databases.

use crate::{claim::Claim, gtid::GtidHistory};
use shardline_admin::{
    dialect::Dialect,
    error::OperationError,
    server::{Server, place},
};
use shardline_backup::archive::{
    dump::is_dumped,
    invalid_views::InvalidViews,
    tools::{LoginFile, Tool, Toolset},
};
use shardline_model::catalog::Catalog;
use std::{
    fs::{self, File},
    io,
    path::Path,
    process::Stdio,
};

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
    let options = ["--read-from-remote-server", "--to-last-log", "--verbose"].map(str::to_owned);
    let arguments = options.into_iter().chain(range).collect();
    run_tool(replica, Tool::Binlog, arguments, &directory.join("transactions.sql")).await
}

/// Lists the databases that a rebuild would erase.
pub(super) async fn databases(replica: &mut Claim) -> Result<Vec<String>, OperationError> {
    let all = replica.texts("SHOW DATABASES").await?.into_iter().flatten();
    Ok(all.filter(|name| is_dumped(name)).collect())
}

/// Writes all of the replica's databases to `dump.sql` in `directory`.
pub(super) async fn save_dump(
    replica: &mut Claim,
    directory: &Path,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    let databases = databases(replica).await?;
    let invalid_views =
        InvalidViews::find(&mut connect(replica).await?, &databases, catalog).await?;
    let options = "--single-transaction --routines --events --hex-blob --max-allowed-packet=1G";
    let options = options.split(' ').chain(["--databases", "--"]).map(str::to_owned);
    let arguments = invalid_views.options().chain(options).chain(databases).collect();
    run_tool(replica, Tool::Dump, arguments, &directory.join("dump.sql")).await
}

async fn connect(replica: &Claim) -> Result<Server, OperationError> {
    Server::connect(&place(&replica.address), &replica.address, &replica.account).await
}

/// Runs a tool against the replica. `output` exists afterwards only if it is complete and on disk.
async fn run_tool(
    replica: &Claim,
    tool: Tool,
    arguments: Vec<String>,
    output: &Path,
) -> Result<(), OperationError> {
    let (address, account) = (&replica.address, &replica.account);
    let tools = Toolset::of(&mut connect(replica).await?).await?;
    let mut command = tools.command(tool)?;
    let login = LoginFile::write(output, address, account, replica.dialect)?;
    let (tool, output) = (tools.tool(tool), output.to_owned());
    let ran = tokio::task::spawn_blocking(move || {
        let (draft, log) = (output.with_extension("draft"), output.with_extension("log"));
        let disk = |error: io::Error| {
            OperationError::failed("disk", format!("cannot write {}: {error}", output.display()))
        };
        let mut write = || {
            command.arg(login.argument()).args(&arguments).stdin(Stdio::null());
            command.stdout(File::create(&draft).map_err(disk)?);
            command.stderr(File::create(&log).map_err(disk)?);
            tool.ended(tool.start(&mut command)?.wait().map_err(disk)?, &log)?;
            File::open(&draft).and_then(|file| file.sync_all()).map_err(disk)?;
            shardline_local::saved::rename_durably(&draft, &output).map_err(disk)
        };
        let written = write();
        drop((fs::remove_file(&draft), fs::remove_file(&log)));
        written
    });
    ran.await.map_err(|error| tool.failed(&error.to_string()))?
}
