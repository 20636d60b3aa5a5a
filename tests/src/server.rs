//! One real MariaDB server.

use crate::{folder::Folder, port::Port, process::Process, sql, wait};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use shardline_local::{
    Account, ServerBinaries, ServerSettings, Template, account::LOOPBACK, settings::ServerTuning,
};
use std::{ffi::OsString, fs, path::PathBuf, process::Command, sync::OnceLock, time::Duration};

/// Timeout for a server to start, including crash recovery.
const READY: Duration = Duration::from_secs(180);

/// Version of the template data directory; increment it when its creation changes.
const TEMPLATE: u32 = 1;

/// A server, running unless it was killed. Its directory and port survive restarts.
#[derive(Debug)]
pub struct Server {
    process: Option<Process>,
    settings: ServerSettings,
    programs: ServerBinaries,
    environment: Vec<(OsString, OsString)>,
    _port: Port,
    folder: Folder,
}

/// Returns the account that every test server has.
pub fn account() -> Account {
    Account { user: Account::USER.to_owned(), password: "for-tests-only".to_owned() }
}

/// Finds the installed server binaries, or those named by `SHARDLINE_TEST_SERVER` (e.g. MySQL).
pub fn programs() -> Result<ServerBinaries> {
    Ok(ServerBinaries::find(chosen().as_deref(), &ServerBinaries::default_folders())?)
}

/// Returns the server binary selected for all tests, if any.
pub(crate) fn chosen() -> Option<PathBuf> {
    std::env::var_os("SHARDLINE_TEST_SERVER").map(PathBuf::from)
}

/// Whether all tests run against MySQL.
pub fn is_mysql() -> bool {
    static IS_MYSQL: OnceLock<bool> = OnceLock::new();
    *IS_MYSQL.get_or_init(|| programs().is_ok_and(|programs| !programs.is_mariadb()))
}

/// Finds MySQL 8.4: the server that `SHARDLINE_MYSQLD` names, or the one that
/// `.ci/dependencies mysql` installs. A test that calls this has `mysql` in its name.
///
/// # Errors
/// MySQL is not installed.
pub fn mysql_programs() -> Result<ServerBinaries> {
    let named = std::env::var_os("SHARDLINE_MYSQLD").map(PathBuf::from);
    let usual = || {
        let home = PathBuf::from(std::env::var_os("HOME")?);
        Some(home.join(".cache/shardline/mysql-8.4/bin/mysqld")).filter(|path| path.is_file())
    };
    let server = named.or_else(usual).context(
        "this test needs MySQL: run `.ci/dependencies mysql`, or set SHARDLINE_MYSQLD to a mysqld",
    )?;
    Ok(ServerBinaries::find(Some(&server), &[])?)
}

/// Returns the path of one of MySQL's client programs, such as `mysqldump`.
pub fn mysql_tool(name: &str) -> Result<PathBuf> {
    Ok(mysql_programs()?.server.with_file_name(name))
}

/// Returns the template data directory, which is created once per machine and version.
pub(crate) fn template(programs: &ServerBinaries) -> Result<Template> {
    let user = rustix::process::geteuid().as_raw();
    let version = programs.short_version();
    let folder =
        std::env::temp_dir().join(format!("shardline-test-template-{user}-{version}-{TEMPLATE}"));
    fs::create_dir_all(&folder).context("making the template's folder")?;
    let lock = fs::OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(folder.join("lock"))
        .context("opening the template's lock")?;
    lock.lock().context("locking the template")?;
    Ok(Template::prepare(programs, &folder.join("data"), &account(), &LOOPBACK, &[])?)
}

impl Server {
    /// Starts a fresh server and waits until it answers.
    pub async fn start() -> Result<Self> {
        Self::start_with(ServerTuning { buffer_pool_mib: 32, ..ServerTuning::default() }, 1).await
    }

    /// Starts a fresh server with the given settings and server id.
    pub async fn start_with(tuning: ServerTuning, server_id: u32) -> Result<Self> {
        Self::start_in(tuning, server_id, Vec::new()).await
    }

    /// Starts a fresh server with extra environment variables.
    pub async fn start_in(
        tuning: ServerTuning,
        server_id: u32,
        environment: Vec<(OsString, OsString)>,
    ) -> Result<Self> {
        Self::start_of(programs()?, tuning, server_id, environment).await
    }

    /// Starts a fresh server from the given binaries, such as MySQL's.
    pub async fn start_of(
        programs: ServerBinaries,
        tuning: ServerTuning,
        server_id: u32,
        environment: Vec<(OsString, OsString)>,
    ) -> Result<Self> {
        let mut server = Self::create(programs, tuning, server_id, environment)?;
        server.restart().await?;
        Ok(server)
    }

    /// Starts a fresh server for a replica group: read-only, and with commits that wait.
    pub async fn start_in_group(tuning: ServerTuning, server_id: u32) -> Result<Self> {
        let mut server = Self::create(programs()?, tuning, server_id, Vec::new())?;
        server.settings.replicated = true;
        server.restart().await?;
        Ok(server)
    }

    fn create(
        programs: ServerBinaries,
        tuning: ServerTuning,
        server_id: u32,
        environment: Vec<(OsString, OsString)>,
    ) -> Result<Self> {
        let (folder, port) = (Folder::new()?, Port::take()?);
        let settings = ServerSettings {
            data_dir: folder.path().join("data"),
            socket: folder.path().join("server.sock"),
            listen: ([127, 0, 0, 1], port.number()).into(),
            error_log: folder.path().join("error.log"),
            server_id,
            replicated: false,
            tuning,
        };
        template(&programs)?.copy_to(&settings.data_dir)?;
        Ok(Self { process: None, settings, programs, environment, _port: port, folder })
    }

    /// Copies the data directory while the server is paused, as a disk snapshot would.
    pub fn take_image(&self) -> Result<()> {
        let image = self.folder().join("image");
        fs::remove_dir_all(&image).ok();
        fs::create_dir(&image)?;
        self.process()?.freeze()?;
        let copied = Command::new("cp").arg("-a").args([&self.settings.data_dir, &image]).status();
        self.process()?.thaw()?;
        ensure!(copied?.success(), "cannot copy the data directory");
        Ok(())
    }

    /// Kills the server, and puts back the data directory of [`Server::take_image`].
    pub async fn restore_image(&mut self) -> Result<()> {
        self.kill().await?;
        fs::remove_dir_all(&self.settings.data_dir)?;
        Ok(fs::rename(self.folder().join("image/data"), &self.settings.data_dir)?)
    }

    /// Kills the server, and gives it a freshly installed data directory.
    pub async fn blank_disk(&mut self) -> Result<()> {
        self.kill().await?;
        fs::remove_dir_all(&self.settings.data_dir)?;
        Ok(template(&self.programs)?.copy_to(&self.settings.data_dir)?)
    }

    /// Starts the server if it has ended, as a process manager would.
    pub async fn keep_running(&mut self) -> Result<()> {
        if self.process.as_mut().is_none_or(|process| process.check_running().is_err()) {
            self.restart().await?;
        }
        Ok(())
    }

    /// Restarts the server after [`Server::kill`].
    pub async fn restart(&mut self) -> Result<()> {
        fs::create_dir_all(self.settings.temporary_dir()).context("making its tmpdir")?;
        let process = Process::start(
            "mariadbd",
            &self.programs.server,
            self.settings.arguments(&self.programs),
            self.environment.clone(),
            &self.settings.error_log,
        )
        .await?;
        let process = self.process.insert(process);
        let options = options(&self.settings.socket);
        wait::until("the server answers", READY, || {
            let (alive, options) = (process.check_running(), options.clone());
            async move {
                alive?;
                let mut connection = Conn::new(options).await?;
                connection.query_drop("SELECT 1").await?;
                Ok(connection.disconnect().await?)
            }
        })
        .await
    }

    /// Restarts the server with one extra option, which overrides earlier ones.
    pub async fn restart_with(&mut self, option: &str) -> Result<()> {
        self.settings.tuning.options.push(option.to_owned());
        self.restart().await
    }

    /// Kills the server with SIGKILL.
    pub async fn kill(&mut self) -> Result<()> {
        match &mut self.process {
            Some(process) => process.kill().await,
            None => Ok(()),
        }
    }

    /// The process, for signals.
    pub fn process(&self) -> Result<&Process> {
        self.process.as_ref().context("the server is not running")
    }

    /// Connects directly to the server, bypassing the proxy.
    pub async fn connect(&self) -> Result<Conn> {
        sql::connect(self.options()).await
    }

    /// Returns the options of a direct connection, which stay valid across restarts.
    pub fn options(&self) -> OptsBuilder {
        options(&self.settings.socket)
    }

    /// Returns the first error log line that reports index corruption, if any.
    pub fn damage(&self) -> Option<String> {
        let log = fs::read(&self.settings.error_log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        log.lines().find(|line| line.contains("index corruption")).map(str::to_owned)
    }

    /// Returns the server's port on the loopback address.
    pub fn port(&self) -> u16 {
        self.settings.listen.port()
    }

    /// Returns the path of the server's Unix socket.
    pub fn socket(&self) -> &PathBuf {
        &self.settings.socket
    }

    /// Returns the server's temporary directory.
    pub fn folder(&self) -> &std::path::Path {
        self.folder.path()
    }
}

fn options(socket: &std::path::Path) -> OptsBuilder {
    let account = account();
    OptsBuilder::default()
        .socket(Some(socket.display().to_string()))
        .user(Some(account.user))
        .pass(Some(account.password))
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process must be gone before its folder is removed.
        self.process.take();
    }
}
