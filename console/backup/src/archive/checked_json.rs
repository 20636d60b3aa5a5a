//! The archive's JSON objects. The last field of each is a checksum of the text before it. Earlier
//! releases wrote none, and ignore it. No I/O.

use crate::logical::part::to_hex;
use serde::{
    Serialize,
    de::{DeserializeOwned, Error},
};
use sha2::{Digest, Sha256};

const FIELD: &str = ",\"checksum\":\"";
/// How much of the SHA-256 digest is stored.
const DIGEST_BYTES: usize = 8;
const TRAILER_BYTES: usize = FIELD.len() + 2 * DIGEST_BYTES + "\"}".len();

fn trailer(body: &[u8]) -> Vec<u8> {
    format!("{FIELD}{}\"}}", to_hex(&Sha256::digest(body)[..DIGEST_BYTES])).into_bytes()
}

/// Encodes a value. Only an object gets a checksum.
pub(super) fn encode(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let text = serde_json::to_vec(value)?;
    let body = text.strip_suffix(b"}").filter(|body| body.len() > 1);
    Ok(body.map(|body| [body, &trailer(body)].concat()).unwrap_or(text))
}

/// Decodes a value, and verifies its checksum if it has one.
pub(super) fn decode<T: DeserializeOwned>(text: &[u8]) -> serde_json::Result<T> {
    let text = text.trim_ascii_end();
    let (body, end) = text.split_at(text.len().saturating_sub(TRAILER_BYTES));
    if end.starts_with(FIELD.as_bytes()) && end != trailer(body) {
        return Err(Error::custom("checksum mismatch"));
    }
    serde_json::from_slice(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::record::ArchiveHeader;

    const GOLDEN: &str = r#"{"format":1,"cluster":"bank","checksum":"94eced58c966e501"}"#;

    #[test]
    fn no_flipped_bit_changes_a_record() {
        let header = ArchiveHeader { format: 1, cluster: "bank".to_owned() };
        assert_eq!(encode(&header).unwrap(), GOLDEN.as_bytes());
        assert_eq!(decode::<ArchiveHeader>(GOLDEN.as_bytes()).unwrap(), header);
        for bit in 0..8 * GOLDEN.len() {
            let mut text = GOLDEN.as_bytes().to_vec();
            text[bit / 8] ^= 1 << (bit % 8);
            assert!(decode::<ArchiveHeader>(&text).ok().is_none_or(|it| it == header), "{bit}");
        }
    }
}
