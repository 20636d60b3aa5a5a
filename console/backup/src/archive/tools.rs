//! Runs the MariaDB and MySQL tools that dump a server, decode binlogs and load the output.

use crate::error_log::error_lines;
use shardline_admin::{dialect::Dialect, error::OperationError, server::Server};
use shardline_local::ServerBinaries;
use shardline_model::catalog::ServerAddress;
use shardline_mysql::account::Account;
use std::{
    fs,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
};

/// An external MariaDB or MySQL binary.
#[derive(Clone, Copy, Debug)]
pub enum Tool {
    /// `mariadb-binlog`.
    Binlog,
    /// `mariadb`.
    Client,
    /// Takes a physical backup of a running server, and prepares it for restore.
    Files,
    /// Extracts the stream that `Files` writes.
    Unpack,
    /// A server that is started only to run bootstrap statements.
    Server,
    /// `mysqlbinlog`.
    MysqlBinlog,
    /// `mysql`.
    MysqlClient,
    /// `mysqld`.
    MysqlServer,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Tool::Binlog => "mariadb-binlog",
            Tool::Client => "mariadb",
            Tool::Files => "mariadb-backup",
            Tool::Unpack => "mbstream",
            Tool::Server => "mariadbd",

            Tool::MysqlBinlog => "mysqlbinlog",
            Tool::MysqlClient => "mysql",
            Tool::MysqlServer => "mysqld",
        }
    }

    /// The Debian package that provides the binary.
    fn package(self) -> &'static str {
        match self {
            Tool::Binlog | Tool::Client => "mariadb-client",
            Tool::Files | Tool::Unpack => "mariadb-backup",
            Tool::Server => "mariadb-server-core",
            Tool::MysqlBinlog | Tool::MysqlClient => "mysql-client",
            Tool::MysqlServer => "mysql-server",
        }
    }

    /// Finds the binary in the default directories and builds a command for it.
    pub fn command(self) -> Result<Command, OperationError> {
        self.command_in(None)
    }

    /// Finds the binary, trying `first` before the default directories, and builds a command.
    fn command_in(self, first: Option<&Path>) -> Result<Command, OperationError> {
        let folders =
            first.map(Path::to_owned).into_iter().chain(ServerBinaries::default_folders());
        match folders.map(|one| one.join(self.name())).find(|path| path.is_file()) {
            Some(path) => Ok(Command::new(path)),
            None => {
                let message = format!("{} was not found on this host", self.name());
                Err(OperationError::unavailable("program", message)
                    .hint(format!("install it: apt-get install {}", self.package())))
            }
        }
    }

    /// Spawns `command`, which runs this tool.
    pub fn start(self, command: &mut Command) -> Result<Child, OperationError> {
        command.spawn().map_err(|error| self.failed(&error.to_string()))
    }

    /// The error for a run of this tool that failed because of `why`.
    pub fn failed(self, why: &str) -> OperationError {
        OperationError::failed("program", format!("{} failed: {}", self.name(), why.trim()))
    }

    /// Turns a failed exit status into an error that names `log` and quotes its errors.
    pub fn ended(self, status: ExitStatus, log: &Path) -> Result<(), OperationError> {
        if status.success() {
            return Ok(());
        }
        let said = fs::read(log).unwrap_or_default();
        let cause = error_lines(&String::from_utf8_lossy(&said));
        Err(self.failed(&format!("{status}: {cause} (log: {})", log.display())))
    }
}

/// The tools that match one server's dialect.
#[derive(Clone, Debug)]
pub struct Toolset {
    /// The server's dialect.
    pub dialect: Dialect,
    /// The server's own `bin` directory, which exists only if the server is on this host.
    folder: PathBuf,
}

impl Toolset {
    /// Detects the dialect and `bin` directory of `server`.
    pub async fn of(server: &mut Server) -> Result<Self, OperationError> {
        let dialect = Dialect::of_server(server).await?;
        let base = server.texts("SELECT @@basedir").await?.concat().concat();
        Ok(Self { dialect, folder: Path::new(&base).join("bin") })
    }

    /// Maps a MariaDB tool to its equivalent in this dialect.
    pub fn tool(&self, tool: Tool) -> Tool {
        match (self.dialect, tool) {
            (Dialect::Mysql, Tool::Binlog) => Tool::MysqlBinlog,
            (Dialect::Mysql, Tool::Client) => Tool::MysqlClient,
            (Dialect::Mysql, Tool::Server) => Tool::MysqlServer,
            _ => tool,
        }
    }

    /// Builds a command for this dialect's equivalent of `tool`.
    pub fn command(&self, tool: Tool) -> Result<Command, OperationError> {
        let folder = (self.dialect == Dialect::Mysql).then_some(&*self.folder);
        self.tool(tool).command_in(folder)
    }

    /// The binlog reader of a server on this host. An older one omits the settings that it does not know.
    pub fn own_binlog_reader(&self) -> Result<Command, OperationError> {
        self.tool(Tool::Binlog).command_in(Some(&self.folder))
    }
}

/// An owner-only option file with connection settings and credentials. Removed on drop.
pub struct LoginFile {
    path: PathBuf,
    roots: Option<PathBuf>,
}

impl LoginFile {
    /// Writes the file to `beside` with the extension `login`.
    pub fn write(
        beside: &Path,
        address: &ServerAddress,
        account: &Account,
        dialect: Dialect,
    ) -> Result<Self, OperationError> {
        let path = beside.with_extension("login");
        let socket = address.socket.as_ref().filter(|socket| Path::new(socket).exists());
        let roots = account.roots.as_ref().filter(|_| socket.is_none());
        let file = Self { path, roots: roots.map(|_| beside.with_extension("ca")) };
        let mut text = format!(
            "[client]\nuser={}\npassword={}\nloose-default-character-set=utf8mb4\n",
            quoted(&account.user),
            quoted(&account.password)
        );
        match socket {
            Some(socket) => text.push_str(&format!("socket={}\n", quoted(socket))),
            None => text.push_str(&format!(
                "protocol=tcp\nhost={}\nport={}\n",
                quoted(&address.host),
                address.port
            )),
        }
        if let (Some(path), Some(roots)) = (&file.roots, roots) {
            secret(path, &roots.pem)?;
            let path = quoted(&path.display().to_string());
            let verify = match dialect {
                Dialect::Mariadb => "ssl-verify-server-cert",
                Dialect::Mysql => "ssl-mode=VERIFY_IDENTITY",
            };
            text.push_str(&format!("ssl-ca={path}\n{verify}\n"));
        } else if dialect == Dialect::Mysql && socket.is_none() {
            text.push_str("get-server-public-key\n");
        }
        secret(&file.path, text.as_bytes())?;
        Ok(file)
    }

    /// The `--defaults-file` argument, which must be the tool's first argument.
    pub fn argument(&self) -> String {
        format!("--defaults-file={}", self.path.display())
    }
}

impl Drop for LoginFile {
    fn drop(&mut self) {
        for path in std::iter::once(&self.path).chain(&self.roots) {
            if let Err(error) = fs::remove_file(path) {
                tracing::warn!(path = %path.display(), %error, "cannot remove credentials file");
            }
        }
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn secret(path: &Path, text: &[u8]) -> Result<(), OperationError> {
    let open =
        fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    open.and_then(|mut file| file.write_all(text)).map_err(|error| {
        OperationError::failed("files", format!("cannot write {}: {error}", path.display()))
    })
}
