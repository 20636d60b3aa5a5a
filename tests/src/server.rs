//! One real MariaDB server.

use crate::{folder::Folder, port::Port, process::Process, sql, wait};
use anyhow::{Context, Result};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use shardline_local::{
    Account, Programs, ServerSettings, Template, account::LOOPBACK, settings::ServerTuning,
};
use std::{ffi::OsString, fs, path::PathBuf, sync::OnceLock, time::Duration};

/// How long a server may take to answer, recovery included.
const READY: Duration = Duration::from_secs(180);

/// Which template: to be raised when what makes it changes.
const TEMPLATE: u32 = 1;

/// A server, running unless it was killed. Its folder and port stay the same over restarts.
#[derive(Debug)]
pub struct Server {
    process: Option<Process>,
    settings: ServerSettings,
    programs: Programs,
    environment: Vec<(OsString, OsString)>,
    _port: Port,
    folder: Folder,
}

/// The account that every server of the tests has.
pub fn account() -> Account {
    Account { user: Account::USER.to_owned(), password: "for-tests-only".to_owned() }
}

/// The server programs of this machine, or those of the server that `SHARDLINE_TEST_SERVER` names, such as MySQL's.
pub fn programs() -> Result<Programs> {
    Ok(Programs::find(chosen().as_deref(), &Programs::default_folders())?)
}

/// The server that all tests are to use.
pub(crate) fn chosen() -> Option<PathBuf> {
    std::env::var_os("SHARDLINE_TEST_SERVER").map(PathBuf::from)
}

/// Whether all tests use MySQL's servers.
pub fn is_mysql() -> bool {
    static IS_MYSQL: OnceLock<bool> = OnceLock::new();
    *IS_MYSQL.get_or_init(|| programs().is_ok_and(|programs| !programs.is_mariadb()))
}

/// Finds MySQL 8.4: the server that `SHARDLINE_MYSQLD` names, or the one that
/// `.ci/dependencies mysql` installs. A test that calls this has `mysql` in its name.
///
/// # Errors
/// MySQL is not installed.
pub fn mysql_programs() -> Result<Programs> {
    let named = std::env::var_os("SHARDLINE_MYSQLD").map(PathBuf::from);
    let usual = || {
        let home = PathBuf::from(std::env::var_os("HOME")?);
        Some(home.join(".cache/shardline/mysql-8.4/bin/mysqld")).filter(|path| path.is_file())
    };
    let server = named.or_else(usual).context(
        "this test needs MySQL: run `.ci/dependencies mysql`, or set SHARDLINE_MYSQLD to a mysqld",
    )?;
    Ok(Programs::find(Some(&server), &[])?)
}

/// Returns the path of one of MySQL's client programs, such as `mysqldump`.
pub fn mysql_tool(name: &str) -> Result<PathBuf> {
    Ok(mysql_programs()?.server.with_file_name(name))
}

/// The data folder that all servers are copied from, made once for a machine and version.
fn template(programs: &Programs) -> Result<Template> {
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
    Ok(Template::prepare(programs, &folder.join("data"), &account(), &LOOPBACK)?)
}

impl Server {
    /// Starts a fresh server and waits until it answers.
    pub async fn start() -> Result<Self> {
        Self::start_with(ServerTuning { buffer_pool_mib: 32, ..ServerTuning::default() }, 1).await
    }

    /// Starts a fresh server with settings and a server id of its own.
    pub async fn start_with(tuning: ServerTuning, server_id: u32) -> Result<Self> {
        Self::start_in(tuning, server_id, Vec::new()).await
    }

    /// Starts a fresh server with environment variables as well.
    pub async fn start_in(
        tuning: ServerTuning,
        server_id: u32,
        environment: Vec<(OsString, OsString)>,
    ) -> Result<Self> {
        Self::start_of(programs()?, tuning, server_id, environment).await
    }

    /// Starts a fresh server of these programs, such as a MySQL's.
    pub async fn start_of(
        programs: Programs,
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
        let process = None;
        let mut server = Self { process, settings, programs, environment, _port: port, folder };
        server.restart().await?;
        Ok(server)
    }

    /// Starts it again after [`Server::kill`].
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

    /// Starts it again with one option more, which wins over those before.
    pub async fn restart_with(&mut self, option: &str) -> Result<()> {
        self.settings.tuning.options.push(option.to_owned());
        self.restart().await
    }

    /// kill -9.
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

    /// A direct connection, around any proxy.
    pub async fn connect(&self) -> Result<Conn> {
        sql::connect(self.options()).await
    }

    /// Options of a direct connection, which stay the same over restarts.
    pub fn options(&self) -> OptsBuilder {
        options(&self.settings.socket)
    }

    /// What the server has said of indexes that it has damaged.
    pub fn damage(&self) -> Option<String> {
        let log = fs::read(&self.settings.error_log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        log.lines().find(|line| line.contains("index corruption")).map(str::to_owned)
    }

    /// Its port on the loopback address.
    pub fn port(&self) -> u16 {
        self.settings.listen.port()
    }

    /// Its unix socket.
    pub fn socket(&self) -> &PathBuf {
        &self.settings.socket
    }

    /// Its temporary folder.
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
