//! The servers' own programs, which dump a server, read logs and write what comes of both.

use shardline_admin::{dialect::Dialect, error::OperationError, server::Server};
use shardline_local::Programs;
use shardline_model::catalog::ServerAddress;
use shardline_mysql::account::Account;
use std::{
    fs,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
};

/// What is kept of what a program says on its way to failure.
const SAID_BYTES_MAX: usize = 600;

/// One of the programs.
#[derive(Clone, Copy, Debug)]
pub enum Tool {
    /// `mariadb-dump`.
    Dump,
    /// `mariadb-binlog`.
    Binlog,
    /// `mariadb`.
    Client,
    /// Copies the files of a server that works, and makes them ready for another one.
    Files,
    /// Unpacks what that one has written.
    Unpack,
    /// A server that only runs what it is told at its start.
    Server,
    /// `mysqldump`.
    MysqlDump,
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
            Tool::Dump => "mariadb-dump",
            Tool::Binlog => "mariadb-binlog",
            Tool::Client => "mariadb",
            Tool::Files => "mariadb-backup",
            Tool::Unpack => "mbstream",
            Tool::Server => "mariadbd",
            Tool::MysqlDump => "mysqldump",
            Tool::MysqlBinlog => "mysqlbinlog",
            Tool::MysqlClient => "mysql",
            Tool::MysqlServer => "mysqld",
        }
    }

    /// Debian's package.
    fn package(self) -> &'static str {
        match self {
            Tool::Dump | Tool::Binlog | Tool::Client => "mariadb-client",
            Tool::Files | Tool::Unpack => "mariadb-backup",
            Tool::Server => "mariadb-server-core",
            Tool::MysqlDump | Tool::MysqlBinlog | Tool::MysqlClient => "mysql-client",
            Tool::MysqlServer => "mysql-server",
        }
    }

    /// The program, about to be started.
    pub fn command(self) -> Result<Command, OperationError> {
        self.command_in(None)
    }

    /// The same, from a folder if it is there.
    fn command_in(self, first: Option<&Path>) -> Result<Command, OperationError> {
        let folders = first.map(Path::to_owned).into_iter().chain(Programs::default_folders());
        match folders.map(|one| one.join(self.name())).find(|path| path.is_file()) {
            Some(path) => Ok(Command::new(path)),
            None => {
                let message = format!("{} is not on this machine", self.name());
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

    /// An error with what the program has said, unless it was successful.
    pub fn ended(self, status: ExitStatus, log: &Path) -> Result<(), OperationError> {
        if status.success() {
            return Ok(());
        }
        let said = fs::read(log).unwrap_or_default();
        let last = &said[said.len().saturating_sub(SAID_BYTES_MAX)..];
        Err(self.failed(&format!("{status}: {}", String::from_utf8_lossy(last))))
    }
}

/// The programs of one server's kind.
#[derive(Clone, Debug)]
pub(crate) struct Kit {
    pub dialect: Dialect,
    /// Where the server's own are, if it is on this machine.
    folder: PathBuf,
}

impl Kit {
    /// Those for a server.
    pub(crate) async fn of(server: &mut Server) -> Result<Self, OperationError> {
        let dialect = Dialect::of_server(server).await?;
        let base = server.texts("SELECT @@basedir").await?.concat().concat();
        Ok(Self { dialect, folder: Path::new(&base).join("bin") })
    }

    /// The program of this kind that does the same.
    pub(crate) fn tool(&self, tool: Tool) -> Tool {
        match (self.dialect, tool) {
            (Dialect::Mysql, Tool::Dump) => Tool::MysqlDump,
            (Dialect::Mysql, Tool::Binlog) => Tool::MysqlBinlog,
            (Dialect::Mysql, Tool::Client) => Tool::MysqlClient,
            (Dialect::Mysql, Tool::Server) => Tool::MysqlServer,
            _ => tool,
        }
    }

    /// It, about to be started.
    pub(crate) fn command(&self, tool: Tool) -> Result<Command, OperationError> {
        let folder = (self.dialect == Dialect::Mysql).then_some(&*self.folder);
        self.tool(tool).command_in(folder)
    }
}

/// Who logs in where, in a file for its owner alone, which is gone with this value.
pub struct LoginFile {
    path: PathBuf,
    roots: Option<PathBuf>,
}

impl LoginFile {
    /// Writes it beside `beside`.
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
            "[client]\nuser={}\npassword={}\ndefault-character-set=utf8mb4\n",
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

    /// The argument, which must come first.
    pub fn argument(&self) -> String {
        format!("--defaults-file={}", self.path.display())
    }
}

impl Drop for LoginFile {
    fn drop(&mut self) {
        for path in std::iter::once(&self.path).chain(&self.roots) {
            if let Err(error) = fs::remove_file(path) {
                tracing::warn!(path = %path.display(), %error, "a login is left on the disk");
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
