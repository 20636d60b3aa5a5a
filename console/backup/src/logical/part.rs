//! A backup data file: rows of one table as portable SQL, one row per line, compressed with zstd.
//! The reader and the writer both hash the file, to detect corruption and truncation. Files are
//! streamed in bounded memory.

use super::{
    checksum::RowChecksum,
    encryption::{EncryptingWriter, Identities, Recipients},
    manifest::PartEntry,
    store::Output,
};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    sync::Arc,
};

/// Target size of a statement in the file. The row that reaches it is the statement's last.
const STATEMENT_BYTES: u64 = 1 << 20;
/// Maximum line length when reading. A row never exceeds one packet.
const LINE_BYTES_MAX: u64 = 2 << 30;
/// zstd compression level.
const LEVEL: i32 = 3;
/// The session settings required to load a data file.
pub const SETTINGS: &str = "SET NAMES utf8mb4, time_zone = '+00:00', foreign_key_checks = 0, \
     sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'";

/// Running hash and length of a byte stream.
#[derive(Default)]
struct StreamDigest {
    hash: Sha256,
    bytes: u64,
}

/// A reader or writer that hashes the bytes passing through it.
struct Hashed<T> {
    inner: T,
    passed: Arc<Mutex<StreamDigest>>,
}

impl<T> Hashed<T> {
    fn new(inner: T) -> Self {
        Self { inner, passed: Arc::default() }
    }

    fn note(&mut self, some: &[u8]) {
        let mut passed = self.passed.lock();
        passed.hash.update(some);
        passed.bytes += some.len() as u64;
    }
}

impl StreamDigest {
    fn check(&mut self, entry: &PartEntry) -> io::Result<()> {
        if self.bytes != entry.bytes {
            let (now, then) = (self.bytes, entry.bytes);
            let text = format!("file size is {now} bytes, expected {then}");
            return Err(io::Error::other(text));
        }
        match to_hex(&self.hash.finalize_reset()) == entry.sha256 {
            true => Ok(()),
            false => Err(io::Error::other("file checksum mismatch")),
        }
    }
}

impl<T: Write> Write for Hashed<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.note(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for Hashed<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.note(&buffer[..read]);
        Ok(read)
    }
}

impl PartEntry {
    /// Verifies the file's size and SHA-256 without decoding it.
    ///
    /// # Errors
    /// Either differs, or an I/O error occurs.
    pub(super) fn check_bytes(&self, file: impl Read) -> io::Result<()> {
        let mut file = Hashed::new(file);
        io::copy(&mut file, &mut io::sink())?;
        file.passed.lock().check(self)
    }
}

/// Encodes bytes as lowercase hexadecimal.
pub fn to_hex(hash: &[u8]) -> String {
    HEXLOWER.encode(hash)
}

/// Writes a data file.
pub struct PartWriter {
    name: String,
    /// The INSERT prefix, up to `VALUES`.
    head: String,
    out: zstd::stream::write::Encoder<'static, EncryptingWriter<Hashed<Box<dyn Output>>>>,
    content: RowChecksum,
    text_bytes: u64,
    /// Text offset after which the open statement ends; `None` before the first row.
    statement_until: Option<u64>,
}

impl PartWriter {
    /// Starts a compressed, then encrypted file. `head` is `INSERT INTO t (a, b) VALUES`.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn new(
        name: String,
        file: Box<dyn Output>,
        recipients: &Recipients,
        head: String,
    ) -> io::Result<Self> {
        let out = zstd::stream::write::Encoder::new(recipients.encrypt(Hashed::new(file))?, LEVEL)?;
        let (content, text_bytes, statement_until) = (RowChecksum::default(), 0, None);
        let mut part = Self { name, head, out, content, text_bytes, statement_until };
        part.write(SETTINGS.as_bytes())?;
        part.write(b";\n")?;
        Ok(part)
    }

    fn write(&mut self, text: &[u8]) -> io::Result<()> {
        self.text_bytes += text.len() as u64;
        self.out.write_all(text)
    }

    /// Appends a row such as `(1,'a')`.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn push(&mut self, row: &[u8]) -> io::Result<()> {
        match self.statement_until {
            Some(until) if self.text_bytes < until => self.write(b",\n")?,
            open => {
                if open.is_some() {
                    self.write(b";\n")?;
                }
                let head = std::mem::take(&mut self.head);
                self.write(head.as_bytes())?;
                self.write(b"\n")?;
                self.head = head;
                self.statement_until = Some(self.text_bytes + STATEMENT_BYTES);
            }
        }
        self.content.add(row);
        self.write(row)
    }

    /// Uncompressed bytes written so far.
    pub fn text_bytes(&self) -> u64 {
        self.text_bytes
    }

    /// Finishes the file and makes it durable.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn finish(mut self) -> io::Result<PartEntry> {
        if self.statement_until.is_some() {
            self.write(b";\n")?;
        }
        let Hashed { inner, passed } = self.out.finish()?.finish()?;
        inner.keep()?;
        let mut passed = passed.lock();
        Ok(PartEntry {
            file: self.name,
            bytes: passed.bytes,
            text_bytes: self.text_bytes,
            sha256: to_hex(&passed.hash.finalize_reset()),
            content: self.content,
        })
    }
}

/// Reads the rows of a data file.
pub struct PartReader {
    lines: BufReader<zstd::stream::read::Decoder<'static, BufReader<Box<dyn Read + Send>>>>,
    passed: Arc<Mutex<StreamDigest>>,
    line: Vec<u8>,
    content: RowChecksum,
}

impl PartReader {
    /// Opens a data file. Pass `keys` if it is encrypted.
    ///
    /// # Errors
    /// An I/O error occurs, or no key matches.
    pub fn new(file: impl Read + Send + 'static, keys: Option<&Identities>) -> io::Result<Self> {
        let file = Hashed::new(file);
        let passed = file.passed.clone();
        let file: Box<dyn Read + Send> = match keys {
            None => Box::new(file),
            Some(keys) => Box::new(keys.open(file)?),
        };
        let file = BufReader::with_capacity(1 << 18, file);
        let text = zstd::stream::read::Decoder::with_buffer(file)?;
        let lines = BufReader::with_capacity(1 << 18, text);
        Ok(Self { lines, passed, line: Vec::new(), content: RowChecksum::default() })
    }

    /// Reads the next row; `None` at the end of the file.
    ///
    /// # Errors
    /// An I/O error occurs, or the file is not valid zstd.
    pub fn next_row(&mut self) -> io::Result<Option<&[u8]>> {
        loop {
            self.line.clear();
            let read = (&mut self.lines).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line)?;
            if read == 0 {
                return Ok(None);
            }
            if self.line.first() != Some(&b'(') {
                continue;
            }
            // Strip the comma or semicolon after the row.
            let end = self.line.iter().rposition(|byte| *byte == b')');
            let row = end.and_then(|end| self.line.get(..=end));
            let row = row.ok_or_else(|| io::Error::other("unterminated row"))?;
            self.content.add(row);
            return Ok(Some(row));
        }
    }

    /// Reads the rest of the file and verifies it against `entry`.
    ///
    /// # Errors
    /// The size or a checksum differs, or an I/O error occurs.
    pub fn finish(mut self, entry: &PartEntry) -> io::Result<()> {
        while self.next_row()?.is_some() {}
        let mut rest = self.lines.into_inner().finish();
        io::copy(&mut rest, &mut io::sink())?;
        self.passed.lock().check(entry)?;
        if self.content != entry.content {
            return Err(io::Error::other("row checksum mismatch"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        fs::{self, File},
        path::Path,
    };

    fn written(path: &Path, recipients: &Recipients, rows: u32) -> PartEntry {
        let file = Box::new(io::BufWriter::new(File::create(path).expect("file")));
        let head = "INSERT INTO `t` (`a`) VALUES".to_owned();
        let mut part = PartWriter::new("t".into(), file, recipients, head).expect("begun");
        (0..rows).for_each(|row| part.push(format!("({row},'(x)')").as_bytes()).expect("row"));
        part.finish().expect("ended")
    }

    fn checked(path: &Path, entry: &PartEntry) -> io::Result<()> {
        PartReader::new(File::open(path)?, None)?.finish(entry)
    }

    #[test]
    fn rows_come_back_and_every_damage_is_found() {
        let folder = tempfile::tempdir().expect("folder");
        let path = folder.path().join("t");
        let entry = written(&path, &Recipients::default(), 5_000);
        assert_eq!(entry.content.rows, 5_000);
        checked(&path, &entry).expect("whole");
        let mut reader = PartReader::new(File::open(&path).expect("file"), None).expect("begun");
        assert_eq!(reader.next_row().expect("read"), Some(&b"(0,'(x)')"[..]));

        let good = fs::read(&path).expect("read");
        for at in [0, good.len() / 2, good.len() - 1] {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(&path, bad).expect("written");
            assert!(checked(&path, &entry).is_err(), "byte {at}");
        }
        for length in [0, good.len() / 2, good.len() - 1] {
            fs::write(&path, &good[..length]).expect("written");
            assert!(checked(&path, &entry).is_err(), "{length} bytes");
        }
        fs::write(&path, [&good[..], b"x"].concat()).expect("written");
        assert!(checked(&path, &entry).is_err(), "a byte more");
    }

    #[test]
    fn an_empty_table_has_an_empty_file() {
        let folder = tempfile::tempdir().expect("folder");
        let path = folder.path().join("t");
        let entry = written(&path, &Recipients::default(), 0);
        checked(&path, &entry).expect("whole");
        assert_eq!(entry.content.rows, 0);
    }

    #[test]
    fn what_is_encrypted_is_checked_with_a_key_and_without() {
        let folder = tempfile::tempdir().expect("folder");
        let (path, file) = (folder.path().join("t"), folder.path().join("key"));
        let (text, public) = Identities::generate();
        fs::write(&file, text).expect("written");
        let keys = Identities::read(&file).expect("keys");
        let recipients = Recipients::parse(&[public]).expect("a key");
        let entry = written(&path, &recipients, 5_000);
        let bytes = || entry.check_bytes(File::open(&path)?);
        let rows = || PartReader::new(File::open(&path)?, Some(&keys))?.finish(&entry);
        bytes().expect("the bytes");
        rows().expect("the rows");
        assert!(checked(&path, &entry).is_err(), "nobody reads it without a key");
        let good = fs::read(&path).expect("read");
        for bad in [&good[..good.len() - 1], &[&good[..], b"x"].concat()] {
            fs::write(&path, bad).expect("written");
            assert!(bytes().is_err() && rows().is_err(), "{} bytes", bad.len());
        }
    }
}
