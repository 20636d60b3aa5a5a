//! Dumps one shard directly from its server, including all table types and the proxies' own tables.

use super::{
    directory::ArchiveDir,
    record::{BaseDump, DumpFormat},
    tools::{LoginFile, Tool, Toolset},
};
use crate::{
    logical::part::to_hex,
    server_dump::{DumpPosition, environment, write_script},
};
use sha2::{Digest, Sha256};
use shardline_admin::{dialect::Dialect, error::OperationError};
use shardline_binlog::{Position, gtid::executed::ExecutedGtids};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    id::ShardId,
};
use shardline_mysql::account::Account;
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
    process::Stdio,
};

/// zstd compression level.
const LEVEL: i32 = 3;

/// An empty skippable zstd frame. It starts a dump that needs its environment file, in format 1.
const HAS_ENVIRONMENT: [u8; 8] = [0x51, 0x2a, 0x4d, 0x18, 0, 0, 0, 0];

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

/// The server to dump.
pub(super) struct DumpSource<'a> {
    pub(super) kit: &'a Toolset,
    pub(super) address: &'a ServerAddress,
    pub(super) account: &'a Account,
    pub(super) catalog: &'a Catalog,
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
    let path = place.dump(shard, began_ms, form);
    let dumped = match (form, source.kit.dialect) {
        (DumpFormat::Statements, _) => dump_statements(place, &path, began_ms, source),
        (DumpFormat::Files, Dialect::Mariadb) => dump_files(place, &path, began_ms, source),
        (DumpFormat::Files, Dialect::Mysql) => super::clone::take(place, shard, began_ms, source),
    };
    let dumped = dumped.and_then(|dumped| {
        let write = |out: &mut dyn Write| {
            Ok(environment::write_script(source.address, source.account, out))
        };
        write_compressed(place, &place.environment(shard, began_ms), began_ms, form, write)?
            .1
            .map(|()| dumped)
    });
    dumped.inspect_err(|_| discard(place, shard, began_ms, form))
}

/// Removes the files of a dump that is not recorded.
pub(super) fn discard(place: &ArchiveDir, shard: ShardId, began_ms: u64, form: DumpFormat) {
    drop(
        [place.dump(shard, began_ms, form), place.environment(shard, began_ms)]
            .map(fs::remove_file),
    );
}

fn dump_statements(
    place: &ArchiveDir,
    path: &Path,
    began_ms: u64,
    source: &DumpSource<'_>,
) -> Result<(BaseDump, DumpPosition), OperationError> {
    let (base, position) =
        write_compressed(place, path, began_ms, DumpFormat::Statements, |out| {
            let position = write_script(source.address, source.account, source.catalog, &mut *out);
            if let Ok(DumpPosition::Had(executed)) = &position {
                writeln!(out, "SET GLOBAL gtid_purged = '+{executed}';")?;
            }
            Ok(position)
        })?;
    Ok((base, position?))
}

fn dump_files(
    place: &ArchiveDir,
    path: &Path,
    began_ms: u64,
    source: &DumpSource<'_>,
) -> Result<(BaseDump, DumpPosition), OperationError> {
    let (log, scratch) = (path.with_extension("log"), path.with_extension("room"));
    let login = LoginFile::write(path, source.address, source.account, source.kit.dialect)?;
    let tool = Tool::Files;
    let mut command = source.kit.command(tool)?;
    command.arg(login.argument()).args(["--backup", "--stream=mbstream"]);
    command.arg(format!("--target-dir={}", scratch.display()));
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = tool.start(command.stderr(place.create(&log)?))?;
    let written = write_compressed(place, path, began_ms, DumpFormat::Files, |out| {
        let missing = || io::Error::other("cannot capture the tool's output");
        io::copy(&mut child.stdout.take().ok_or_else(missing)?, out)
    });
    // Closing the pipe makes the tool exit.
    drop(child.stdout.take());
    let status = child.wait().map_err(|error| tool.failed(&error.to_string()))?;
    let ended = tool.ended(status, &log);
    let told = fs::read_to_string(&log).unwrap_or_default();
    drop((fs::remove_file(&log), fs::remove_dir_all(&scratch)));
    let (base, _) = ended.and(written)?;
    let at = told.lines().rev().find_map(copied_place);
    Ok((
        base,
        DumpPosition::At(at.ok_or_else(|| tool.failed("its output has no binlog position"))?),
    ))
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
    let mut out = Hashed { inner: place.create(path)?, hash: Sha256::new(), bytes: 0 };
    out.write_all(&HAS_ENVIRONMENT).map_err(disk)?;
    let mut encoder = zstd::Encoder::new(out, LEVEL).map_err(disk)?;
    encoder.include_checksum(true).map_err(disk)?;
    let written = write(&mut encoder).map_err(disk)?;
    let Hashed { inner, hash, bytes } = encoder.finish().map_err(disk)?;
    inner.sync_all().map_err(disk)?;
    let (has, sha256) = (ExecutedGtids::default(), to_hex(&hash.finalize()));
    Ok((BaseDump { began_ms, run: 0, form, has, bytes, sha256 }, written))
}

/// Parses `... binlog position: filename 'binlog.000001', position '920', ...`.
fn copied_place(line: &str) -> Option<Position> {
    let (file, rest) = line.split_once("binlog position: filename '")?.1.split_once('\'')?;
    let digits = rest.strip_prefix(", position '")?.split_once('\'')?.0;
    Some(Position { file: file.to_owned(), offset: digits.parse().ok()? })
}

/// Verifies the checksums of a dump's files.
pub(super) fn check(
    place: &ArchiveDir,
    shard: ShardId,
    base: &BaseDump,
) -> Result<(), OperationError> {
    let path = place.dump(shard, base.began_ms, base.form);
    let environment = File::open(place.environment(shard, base.began_ms)).ok();
    let mut head = [0; 8];
    drop(File::open(&path).and_then(|mut file| file.read_exact(&mut head)));
    if head == HAS_ENVIRONMENT && environment.is_none() {
        let message = format!("dump {} lacks its environment file", base.began_ms);
        return Err(OperationError::precondition("damaged", message)
            .hint("restore to an earlier point in time"));
    }
    let mut hashed = Hashed { inner: io::sink(), hash: Sha256::new(), bytes: 0 };
    let read = File::open(&path).and_then(|mut file| io::copy(&mut file, &mut hashed));
    let sound = to_hex(&hashed.hash.finalize()) == base.sha256
        && environment.is_none_or(|it| zstd::stream::copy_decode(it, io::sink()).is_ok());
    match read {
        Ok(_) if sound => Ok(()),
        Ok(_) => {
            let message = format!("dump {} is corrupt: checksum mismatch", base.began_ms);
            Err(OperationError::precondition("damaged", message)
                .hint("restore to an earlier point in time"))
        }
        Err(error) => Err(crate::logical::store::failed("read", &path, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_says_where_the_log_was() {
        let line = "[00] 2026-12-23 05:37:33 MySQL binlog position: filename 'binlog.000001', position '920', GTID \
                    of the last change '0-7-4'";
        assert_eq!(
            copied_place(line),
            Some(Position { file: "binlog.000001".to_owned(), offset: 920 })
        );
    }
}
