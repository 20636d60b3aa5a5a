//! Backup encryption in the `age` format. Writing needs only public keys, so the host that takes
//! backups holds no secret. Reading needs a matching secret key.

#![expect(deprecated, reason = "existing backups and schedules have X25519 keys")]

use age::{
    Decryptor, Encryptor, Identity, Recipient,
    secrecy::ExposeSecret,
    stream::{StreamReader, StreamWriter},
    x25519,
};
use shardline_admin::error::OperationError;
use std::{
    fmt, fs,
    io::{self, Read, Write},
    path::Path,
};

const RECIPIENTS_MAX: usize = 20;
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Public keys to encrypt to.
#[derive(Clone, Debug, Default)]
pub struct Recipients(Vec<x25519::Recipient>);

/// Secret keys to decrypt with.
#[derive(Clone, Default)]
pub struct Identities(Vec<x25519::Identity>);

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identities").field(&self.0.len()).finish()
    }
}

impl Recipients {
    /// Parses public keys of the form `age1...`.
    ///
    /// # Errors
    /// A key is invalid, or there are too many.
    pub fn parse(texts: &[String]) -> Result<Self, OperationError> {
        if texts.len() > RECIPIENTS_MAX {
            let message = format!("a backup can be encrypted to at most {RECIPIENTS_MAX} keys");
            return Err(OperationError::usage(message));
        }
        let key = |text: &String| {
            text.trim().to_ascii_lowercase().parse::<x25519::Recipient>().map_err(|_| {
                OperationError::usage(format!("invalid public key {text:?}"))
                    .hint("use an age1... key; generate one with shardline backup key")
            })
        };
        texts.iter().map(key).collect::<Result<_, _>>().map(Self)
    }

    /// Whether there are no keys, which disables encryption.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys in `age1...` form.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// Wraps `out` in an encrypting writer, or passes data through if there are no keys.
    pub fn encrypt<W: Write>(&self, out: W) -> io::Result<EncryptingWriter<W>> {
        if self.is_empty() {
            return Ok(EncryptingWriter::Open(out));
        }
        let keys = self.0.iter().map(|key| key as &dyn Recipient);
        let encryptor = Encryptor::with_recipients(keys).map_err(io::Error::other)?;
        Ok(EncryptingWriter::Closed(Box::new(encryptor.wrap_output(out)?)))
    }
}

impl Identities {
    /// Generates a key pair. Returns the content of the secret key file and the public key.
    pub fn generate() -> (String, String) {
        let identity = x25519::Identity::generate();
        let public = identity.to_public().to_string();
        let secret = identity.to_string();
        (format!("# public key: {public}\n{}\n", secret.expose_secret()), public)
    }

    /// Reads a local key file, as written by `age-keygen` or `shardline backup key`.
    ///
    /// # Errors
    /// The file is unreadable or contains no key.
    pub fn read(path: &Path) -> Result<Self, OperationError> {
        let wrong = |why: String| {
            OperationError::usage(format!("{}: {why}", path.display()))
                .hint("use a file with AGE-SECRET-KEY-... on the host that handles the request")
        };
        let size = fs::metadata(path).map_err(|error| wrong(error.to_string()))?.len();
        if size > FILE_BYTES_MAX {
            return Err(wrong("too large for a key file".to_owned()));
        }
        let text = fs::read_to_string(path).map_err(|error| wrong(error.to_string()))?;
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = lines
            .filter(|line| !line.starts_with('#'))
            .map(|line| line.to_ascii_uppercase().parse());
        let keys: Vec<x25519::Identity> =
            keys.collect::<Result<_, _>>().map_err(|why: &str| wrong(why.to_owned()))?;
        if keys.is_empty() { Err(wrong("no key found".to_owned())) } else { Ok(Self(keys)) }
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the keys belongs to one of these public keys.
    pub fn match_any(&self, recipients: &[String]) -> bool {
        self.0.iter().any(|key| recipients.contains(&key.to_public().to_string()))
    }

    /// Wraps `from` in a reader that decrypts with any matching key.
    pub fn open<R: Read>(&self, from: R) -> io::Result<StreamReader<R>> {
        let keys = self.0.iter().map(|key| key as &dyn Identity);
        let opened = Decryptor::new(from).and_then(|decryptor| decryptor.decrypt(keys));
        opened.map_err(io::Error::other)
    }
}

/// A writer that optionally encrypts.
pub enum EncryptingWriter<W: Write> {
    /// Not encrypted.
    Open(W),
    /// Encrypted.
    Closed(Box<StreamWriter<W>>),
}

impl<W: Write> EncryptingWriter<W> {
    /// Finishes encryption and returns the inner writer.
    pub(crate) fn finish(self) -> io::Result<W> {
        match self {
            EncryptingWriter::Open(out) => Ok(out),
            EncryptingWriter::Closed(stream) => stream.finish(),
        }
    }
}

impl<W: Write> Write for EncryptingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            EncryptingWriter::Open(out) => out.write(bytes),
            EncryptingWriter::Closed(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            EncryptingWriter::Open(out) => out.flush(),
            EncryptingWriter::Closed(stream) => stream.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_has_a_key_reads() {
        let folder = tempfile::tempdir().expect("folder");
        let keys = |name: &str| {
            let (text, public) = Identities::generate();
            let path = folder.path().join(name);
            fs::write(&path, text).expect("written");
            (Identities::read(&path).expect("keys"), public)
        };
        let ((own, public), (other, _)) = (keys("own"), keys("other"));
        let mut out =
            Recipients::parse(&[public]).expect("a key").encrypt(Vec::new()).expect("begun");
        out.write_all(b"rows").expect("written");
        let sealed = out.finish().expect("ended");
        assert!(!sealed.windows(4).any(|four| four == b"rows"));
        let mut text = String::new();
        own.open(&sealed[..]).expect("open").read_to_string(&mut text).expect("read");
        assert_eq!(text, "rows");
        assert!(other.open(&sealed[..]).is_err());
        assert!(Recipients::parse(&["age1x".to_owned()]).is_err());
        assert!(Identities::read(folder.path()).is_err());
    }
}
