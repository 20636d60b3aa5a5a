//! Dumps one shard directly from its server, including all table types and the proxies' own tables.

use super::{
    directory::ArchiveDir,
    invalid_views::InvalidViews,
    record::{BaseDump, DumpFormat},
    tools::{LoginFile, Tool, Toolset},
};
use crate::logical::part::to_hex;
use sha2::{Digest, Sha256};
use shardline_admin::{dialect::Dialect, error::OperationError};
use shardline_binlog::{Position, gtid::executed::ExecutedGtids};
use shardline_model::{catalog::ServerAddress, id::ShardId};
use shardline_mysql::account::Account;
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    path::Path,
    process::Stdio,
};

/// zstd compression level.
const LEVEL: i32 = 3;
/// Number of leading dump lines that are searched for the binlog position.
const HEAD_LINES_MAX: usize = 200;
/// Prefix of the line with the binlog position in a MariaDB dump.
const WHERE: &str = "-- CHANGE MASTER TO MASTER_LOG_FILE='";
/// Prefix of the line with the GTID set in a MySQL dump.
const PURGED: &str = "SET @@GLOBAL.GTID_PURGED=";
/// System databases. They are not dumped, because a new server has its own.
const SYSTEM: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

/// Dump tool options for a logical dump.
const STATEMENTS: [&str; 7] = [
    "--single-transaction",
    "--routines",
    "--events",
    "--triggers",
    "--hex-blob",
    "--max-allowed-packet=1G",
    "--databases",
];

/// Whether a logical dump includes `database`.
pub fn is_dumped(database: &str) -> bool {
    !SYSTEM.contains(&database)
}

/// Counts and hashes what is written through it.
struct Hashed<W> {
    inner: W,
    hash: Sha256,
    bytes: u64,
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hash.update(&bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// The binlog position at which a dump was taken.
pub(super) enum DumpPosition {
    /// Binlog coordinates, as MariaDB's tools report them.
    At(Position),
    /// The executed GTID set, as MySQL's tools report it.
    Had(ExecutedGtids),
}

/// The server to dump.
pub(super) struct DumpSource<'a> {
    pub(super) kit: &'a Toolset,
    pub(super) address: &'a ServerAddress,
    pub(super) account: &'a Account,
    /// Databases in a logical dump. A physical dump includes all databases.
    pub(super) databases: &'a [String],
    pub(super) invalid_views: &'a InvalidViews,
}

/// Dumps a server into the archive and returns the dump's record and binlog position. Blocks the
/// thread for as long as it takes to read all rows.
pub(super) fn dump(
    place: &ArchiveDir,
    shard: ShardId,
    began_ms: u64,
    form: DumpFormat,
    source: &DumpSource<'_>,
) -> Result<(BaseDump, DumpPosition), OperationError> {
    if (form, source.kit.dialect) == (DumpFormat::Files, Dialect::Mysql) {
        return super::clone::take(place, shard, began_ms, source);
    }
    let path = place.dump(shard, began_ms, form);
    let (log, scratch) = (path.with_extension("log"), path.with_extension("room"));
    let login = LoginFile::write(&path, source.address, source.account, source.kit.dialect)?;
    let tool = if form == DumpFormat::Files { Tool::Files } else { Tool::Dump };
    let (mut command, tool) = (source.kit.command(tool)?, source.kit.tool(tool));
    command.arg(login.argument());
    match form {
        DumpFormat::Statements => {
            command.args(match source.kit.dialect {
                Dialect::Mariadb => ["--master-data=2"],
                Dialect::Mysql => ["--set-gtid-purged=ON"],
            });
            command.args(source.invalid_views.options()).args(STATEMENTS).args(source.databases)
        }
        DumpFormat::Files => command
            .args(["--backup", "--stream=mbstream"])
            .arg(format!("--target-dir={}", scratch.display())),
    };
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = tool.start(command.stderr(place.create(&log)?))?;
    let written = write_compressed(place, &path, began_ms, form, |out| {
        let mut said = child
            .stdout
            .take()
            .ok_or_else(|| io::Error::other("cannot capture the tool's output"))?;
        let at = match (form, source.kit.dialect) {
            (DumpFormat::Statements, Dialect::Mariadb) => {
                copy_from_head(said, &mut *out)?.map(DumpPosition::At)
            }
            (DumpFormat::Statements, Dialect::Mysql) => {
                copy_with_set(said, &mut *out)?.map(DumpPosition::Had)
            }
            (DumpFormat::Files, _) => return io::copy(&mut said, out).map(|_| None),
        };
        out.write_all(source.invalid_views.placeholders().as_bytes()).map(|()| at)
    });
    // Closing the pipe makes the tool exit.
    drop(child.stdout.take());
    let status = child.wait().map_err(|error| tool.failed(&error.to_string()))?;
    let ended = tool.ended(status, &log);
    let told = fs::read_to_string(&log).unwrap_or_default();
    drop((fs::remove_file(&log), fs::remove_dir_all(&scratch)));
    let dumped = ended.and(written).and_then(|(base, at)| {
        let at = at.or_else(|| told.lines().rev().find_map(copied_place).map(DumpPosition::At));
        let at = at.ok_or_else(|| tool.failed("its output has no binlog position"))?;
        Ok((base, at))
    });
    dumped.inspect_err(|_| drop(fs::remove_file(&path)))
}

/// Writes a compressed dump file. The returned record has `run` and `has` unset.
pub(super) fn write_compressed<T>(
    place: &ArchiveDir,
    path: &Path,
    began_ms: u64,
    form: DumpFormat,
    write: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> Result<(BaseDump, T), OperationError> {
    let disk = |error: io::Error| {
        OperationError::failed("disk", format!("cannot write {}: {error}", path.display()))
    };
    let out = Hashed { inner: place.create(path)?, hash: Sha256::new(), bytes: 0 };
    let mut encoder = zstd::Encoder::new(out, LEVEL).map_err(disk)?;
    let written = write(&mut encoder).map_err(disk)?;
    let Hashed { inner, hash, bytes } = encoder.finish().map_err(disk)?;
    inner.sync_all().map_err(disk)?;
    let (has, sha256) = (ExecutedGtids::default(), to_hex(&hash.finalize()));
    Ok((BaseDump { began_ms, run: 0, form, has, bytes, sha256 }, written))
}

/// Copies a MariaDB dump and returns the binlog coordinates in its header.
pub fn copy_from_head(said: impl Read, mut out: impl Write) -> io::Result<Option<Position>> {
    let (mut said, mut line, mut at) = (BufReader::with_capacity(1 << 20, said), Vec::new(), None);
    for _ in 0..HEAD_LINES_MAX {
        line.clear();
        (&mut said).take(1 << 20).read_until(b'\n', &mut line)?;
        out.write_all(&line)?;
        at = std::str::from_utf8(&line).ok().and_then(log_place);
        if at.is_some() || line.is_empty() {
            break;
        }
    }
    io::copy(&mut said, &mut out)?;
    Ok(at)
}

/// Copies a MySQL dump and returns the GTID set in its header.
fn copy_with_set(said: impl Read, mut out: impl Write) -> io::Result<Option<ExecutedGtids>> {
    let (mut said, mut line) = (BufReader::with_capacity(1 << 20, said), Vec::new());
    let mut set = None::<String>;
    for _ in 0..HEAD_LINES_MAX {
        line.clear();
        (&mut said).take(1 << 20).read_until(b'\n', &mut line)?;
        out.write_all(&line)?;
        let text = String::from_utf8_lossy(&line);
        let begins = text.strip_prefix(PURGED).and_then(|rest| rest.rsplit_once(" '"));
        match (&mut set, begins) {
            (Some(set), _) => set.push_str(&text),
            (none, Some((_, begins))) => *none = Some(begins.to_owned()),
            (None, None) => {}
        }
        if line.is_empty() || set.as_ref().is_some_and(|set| set.trim_end().ends_with("';")) {
            break;
        }
    }
    io::copy(&mut said, &mut out)?;
    Ok(set.and_then(|set| set.trim_end().strip_suffix("';")?.parse().ok()))
}

/// Parses `-- CHANGE MASTER TO MASTER_LOG_FILE='binlog.000001', MASTER_LOG_POS=16553;`.
fn log_place(line: &str) -> Option<Position> {
    let (file, rest) = line.strip_prefix(WHERE)?.split_once('\'')?;
    let digits = rest.strip_prefix(", MASTER_LOG_POS=")?.trim_end().strip_suffix(';')?;
    Some(Position { file: file.to_owned(), offset: digits.parse().ok()? })
}

/// Parses `... binlog position: filename 'binlog.000001', position '920', ...`.
fn copied_place(line: &str) -> Option<Position> {
    let (file, rest) = line.split_once("binlog position: filename '")?.1.split_once('\'')?;
    let digits = rest.strip_prefix(", position '")?.split_once('\'')?.0;
    Some(Position { file: file.to_owned(), offset: digits.parse().ok()? })
}

/// Verifies the SHA-256 checksum of a dump file.
pub(super) fn check(path: &Path, base: &BaseDump) -> Result<(), OperationError> {
    let mut hashed = Hashed { inner: io::sink(), hash: Sha256::new(), bytes: 0 };
    let read = File::open(path).and_then(|mut file| io::copy(&mut file, &mut hashed));
    let sound = to_hex(&hashed.hash.finalize()) == base.sha256;
    match read {
        Ok(_) if sound => Ok(()),
        Ok(_) => {
            let message = format!("dump {} is corrupt: checksum mismatch", base.began_ms);
            Err(OperationError::precondition("damaged", message)
                .hint("restore to an earlier point in time"))
        }
        Err(error) => Err(OperationError::failed("disk", error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_says_where_the_log_was() {
        let line = "-- CHANGE MASTER TO MASTER_LOG_FILE='binlog.000001', MASTER_LOG_POS=16553;\n";
        assert_eq!(
            log_place(line),
            Some(Position { file: "binlog.000001".to_owned(), offset: 16553 })
        );
        assert_eq!(log_place("-- CHANGE MASTER TO MASTER_USE_GTID=slave_pos;\n"), None);
        let line = "[00] 2026-12-23 05:37:33 MySQL binlog position: filename 'binlog.000001', position '920', GTID \
                    of the last change '0-7-4'";
        assert_eq!(
            copied_place(line),
            Some(Position { file: "binlog.000001".to_owned(), offset: 920 })
        );
        let one = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let dump =
            format!("--\nSET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ '{one}:1-5,\n{one}:7';\nUSE a;\n");
        let mut copied = Vec::new();
        let set = copy_with_set(dump.as_bytes(), &mut copied).expect("copied");
        assert_eq!(set.map(|set| set.to_string()), Some(format!("{one}:1-5:7")));
        assert_eq!(copied, dump.as_bytes());
    }
}
