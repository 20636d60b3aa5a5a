//! Decompresses MariaDB's events and columns to a known size. Memory grows with the actual output,
//! not with the declared size.

use crate::{decoder::EVENT_MAX, error::DecodeError, reader::Reader};
use bytes::Bytes;
use std::io::Read;

/// Maximum number of bytes allocated up front.
const FIRST_RESERVED_MAX: usize = 1 << 20;

/// Inflates to exactly `length` bytes. `wrapped` means the data has a zlib header and checksum.
pub(crate) fn inflate(
    compressed: &[u8],
    length: usize,
    wrapped: bool,
) -> Result<Bytes, DecodeError> {
    if wrapped {
        read_exact_length(flate2::read::ZlibDecoder::new(compressed), length)
    } else {
        read_exact_length(flate2::read::DeflateDecoder::new(compressed), length)
    }
}

fn read_exact_length(source: impl Read, length: usize) -> Result<Bytes, DecodeError> {
    let field = "compressed data";
    let mut out = Vec::with_capacity(length.min(FIRST_RESERVED_MAX));
    // Read one extra byte to detect output longer than declared.
    let read = source.take(length as u64 + 1).read_to_end(&mut out);
    match read {
        Ok(found) if found == length => Ok(Bytes::from(out)),
        Ok(_) | Err(_) => Err(DecodeError::Invalid { field }),
    }
}

/// Decompresses the rest of a compressed MariaDB event. The header byte has bit 7 set, the
/// algorithm in bits 4-6 (0 is zlib) and the size of the length field in the low bits. The
/// big-endian uncompressed length and the zlib data follow.
pub(crate) fn decompress_event_rest(reader: &mut Reader) -> Result<Bytes, DecodeError> {
    let field = "compressed event";
    let head = reader.u8(field)?;
    let length_bytes = usize::from(head & 7);
    if head & 0xf0 != 0x80 || !(1..=4).contains(&length_bytes) {
        return Err(DecodeError::Invalid { field });
    }
    let length = reader.uint_be(length_bytes, field)?;
    let length = usize::try_from(length)
        .ok()
        .filter(|length| *length <= EVENT_MAX)
        .ok_or(DecodeError::TooLarge { field, limit: EVENT_MAX })?;
    inflate(&reader.rest(), length, true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn zlib(bytes: &[u8]) -> Vec<u8> {
        let mut encoder =
            flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(bytes).expect("memory");
        encoder.finish().expect("memory")
    }

    #[test]
    fn the_promised_size_must_be_the_real_one() {
        let bytes = vec![7u8; 5_000];
        let packed = zlib(&bytes);
        assert_eq!(inflate(&packed, 5_000, true).as_deref(), Ok(&bytes[..]));
        for length in [0, 4_999, 5_001] {
            assert!(inflate(&packed, length, true).is_err(), "{length}");
        }
        assert!(inflate(&packed, 5_000, false).is_err());
    }

    #[test]
    fn an_events_rest_tells_its_length() {
        let mut rest = vec![0x82, 0x13, 0x88];
        rest.extend(zlib(&[7u8; 5_000]));
        let found = decompress_event_rest(&mut Reader::new(Bytes::from(rest.clone())));
        assert_eq!(found.map(|bytes| bytes.len()), Ok(5_000));
        rest[0] = 0x92;
        assert!(decompress_event_rest(&mut Reader::new(Bytes::from(rest.clone()))).is_err());
        rest[0] = 0x80;
        assert!(decompress_event_rest(&mut Reader::new(Bytes::from(rest))).is_err());
    }
}
