//! The hash chain. An entry's hash is the SHA-256 of the previous hash, in hexadecimal, followed by
//! the entry's own text up to `,"hash":`.

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use std::io::Write;

const HASH_CHARS: usize = 64;
const BEFORE_HASH: &[u8] = br#","hash":""#;
const AFTER_HASH: &[u8] = br#""}"#;
const PREVIOUS: &str = r#""previous":""#;

/// The end of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chain {
    /// The number of the last entry; 0 before the first.
    pub(crate) seq: u64,
    hash: [u8; HASH_CHARS],
}

impl Default for Chain {
    fn default() -> Self {
        Self { seq: 0, hash: [b'0'; HASH_CHARS] }
    }
}

impl Chain {
    pub(crate) fn hash(&self) -> String {
        String::from_utf8_lossy(&self.hash).into_owned()
    }

    /// Returns the fields of an entry from which a reader can start to verify.
    pub(crate) fn start_fields(&self) -> String {
        format!("{PREVIOUS}{}\"", self.hash())
    }

    fn advance(&mut self, text: &[u8]) {
        let mut context = Context::new(&SHA256);
        context.update(&self.hash);
        context.update(text);
        HEXLOWER.encode_mut(context.finish().as_ref(), &mut self.hash);
        self.seq += 1;
    }

    /// Appends a line with these fields to `out`.
    pub(crate) fn append(&mut self, fields: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        // Writing to a Vec does not fail.
        let _ = write!(out, r#"{{"seq":{},"#, self.seq + 1);
        out.extend_from_slice(fields);
        self.advance(&out[start..]);
        for part in [BEFORE_HASH, &self.hash, AFTER_HASH, b"\n"] {
            out.extend_from_slice(part);
        }
    }

    /// Splits a line into its hashed text and the chain that ends with it.
    pub(crate) fn split(line: &[u8]) -> Option<(&[u8], Self)> {
        let (rest, hash) = line.strip_suffix(AFTER_HASH)?.split_last_chunk::<HASH_CHARS>()?;
        let digits = line.strip_prefix(br#"{"seq":"#)?.split(|byte| *byte == b',').next()?;
        let seq = std::str::from_utf8(digits).ok()?.parse().ok()?;
        Some((rest.strip_suffix(BEFORE_HASH)?, Self { seq, hash: *hash }))
    }

    /// Returns the chain before the first line of a file.
    pub(crate) fn before(line: &[u8]) -> Option<Self> {
        let at = memchr::memmem::find(line, PREVIOUS.as_bytes())? + PREVIOUS.len();
        let seq = Self::split(line)?.1.seq.checked_sub(1)?;
        Some(Self { seq, hash: *line.get(at..)?.first_chunk()? })
    }

    /// Continues the chain with a line, and returns whether the line belongs there.
    pub(crate) fn accepts(&mut self, line: &[u8]) -> bool {
        Self::split(line).is_some_and(|(text, after)| {
            self.advance(text);
            *self == after
        })
    }
}
