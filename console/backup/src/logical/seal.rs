//! Encryption of backups, in the format of `age`: anybody may write for a public key, who has its secret one reads.
//! The machine that takes backups needs no secret.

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

/// Keys that one backup is written for.
const RECIPIENTS_MAX: usize = 20;
/// The largest file of secret keys.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Public keys.
#[derive(Clone, Debug, Default)]
pub struct Recipients(Vec<x25519::Recipient>);

/// Secret keys.
#[derive(Clone, Default)]
pub struct Identities(Vec<x25519::Identity>);

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identities").field(&self.0.len()).finish()
    }
}

impl Recipients {
    /// From texts like `age1...`.
    ///
    /// # Errors
    /// One of them is no public key, or there are too many.
    pub fn parse(texts: &[String]) -> Result<Self, OperationError> {
        if texts.len() > RECIPIENTS_MAX {
            let message = format!("a backup is encrypted for {RECIPIENTS_MAX} keys at most");
            return Err(OperationError::usage(message));
        }
        let key = |text: &String| {
            text.trim().parse::<x25519::Recipient>().map_err(|_| {
                OperationError::usage(format!("{text:?} is no public key"))
                    .hint("write it as age1...; shardline backup key makes one")
            })
        };
        texts.iter().map(key).collect::<Result<_, _>>().map(Self)
    }

    /// Whether nothing is encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys as texts.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// What is written from now on is encrypted, if there are keys.
    pub fn seal<W: Write>(&self, out: W) -> io::Result<Sealed<W>> {
        if self.is_empty() {
            return Ok(Sealed::Open(out));
        }
        let keys = self.0.iter().map(|key| key as &dyn Recipient);
        let encryptor = Encryptor::with_recipients(keys).map_err(io::Error::other)?;
        Ok(Sealed::Closed(Box::new(encryptor.wrap_output(out)?)))
    }
}

impl Identities {
    /// A new one as the text of its file, and its public key.
    pub fn generate() -> (String, String) {
        let identity = x25519::Identity::generate();
        let public = identity.to_public().to_string();
        let secret = identity.to_string();
        (format!("# public key: {public}\n{}\n", secret.expose_secret()), public)
    }

    /// The keys in a file of this machine, as `age-keygen` and `shardline backup key` write it.
    ///
    /// # Errors
    /// It cannot be read, or has none.
    pub fn read(path: &Path) -> Result<Self, OperationError> {
        let wrong = |why: String| {
            OperationError::usage(format!("{}: {why}", path.display())).hint(
                "name a file with AGE-SECRET-KEY-... on the machine of the process that is asked",
            )
        };
        let size = fs::metadata(path).map_err(|error| wrong(error.to_string()))?.len();
        if size > FILE_BYTES_MAX {
            return Err(wrong("it is too large for keys".to_owned()));
        }
        let text = fs::read_to_string(path).map_err(|error| wrong(error.to_string()))?;
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = lines.filter(|line| !line.starts_with('#')).map(str::parse);
        let keys: Vec<x25519::Identity> =
            keys.collect::<Result<_, _>>().map_err(|why: &str| wrong(why.to_owned()))?;
        if keys.is_empty() { Err(wrong("it has no key".to_owned())) } else { Ok(Self(keys)) }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads what was encrypted for one of them.
    pub fn open<R: Read>(&self, from: R) -> io::Result<StreamReader<R>> {
        let keys = self.0.iter().map(|key| key as &dyn Identity);
        let opened = Decryptor::new(from).and_then(|decryptor| decryptor.decrypt(keys));
        opened.map_err(io::Error::other)
    }
}

/// A writer that encrypts, or does not.
pub enum Sealed<W: Write> {
    /// Not encrypted.
    Open(W),
    /// Encrypted.
    Closed(Box<StreamWriter<W>>),
}

impl<W: Write> Sealed<W> {
    /// Ends the encryption.
    pub(crate) fn finish(self) -> io::Result<W> {
        match self {
            Sealed::Open(out) => Ok(out),
            Sealed::Closed(stream) => stream.finish(),
        }
    }
}

impl<W: Write> Write for Sealed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Sealed::Open(out) => out.write(bytes),
            Sealed::Closed(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Sealed::Open(out) => out.flush(),
            Sealed::Closed(stream) => stream.flush(),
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
        let mut out = Recipients::parse(&[public]).expect("a key").seal(Vec::new()).expect("begun");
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
