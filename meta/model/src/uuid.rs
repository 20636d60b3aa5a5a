//! MariaDB's UUID type as a shard key: parsing, formatting and the server's sort order.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

/// Size of a UUID, in bytes.
pub(crate) const BYTES: usize = 16;
/// Positions of the hyphens, as the number of bytes before each.
const HYPHENS: [usize; 4] = [4, 6, 8, 10];

/// Parses `8-4-4-4-12` or 32 hex digits. Servers also accept hyphens in other positions.
pub(crate) fn parse(text: &str) -> Option<[u8; BYTES]> {
    let with_hyphens = text.len() == 2 * BYTES + HYPHENS.len();
    let mut digits = text.as_bytes();
    let mut bytes = [0; BYTES];
    for (place, byte) in bytes.iter_mut().enumerate() {
        if with_hyphens && HYPHENS.contains(&place) {
            digits = digits.strip_prefix(b"-")?;
        }
        let (pair, rest) = digits.split_first_chunk::<2>()?;
        HEXLOWER_PERMISSIVE.decode_mut(pair, std::slice::from_mut(byte)).ok()?;
        digits = rest;
    }
    digits.is_empty().then_some(bytes)
}

/// Appends `8-4-4-4-12` digits in lower case, as servers print it.
pub(crate) fn print(bytes: &[u8], text: &mut Vec<u8>) {
    for (place, byte) in bytes.iter().enumerate() {
        if HYPHENS.contains(&place) {
            text.push(b'-');
        }
        let mut digits = [0; 2];
        HEXLOWER.encode_mut(&[*byte], &mut digits);
        text.extend(digits);
    }
}

/// Whether servers accept the UUID. They reject values that look segment-swapped.
pub(crate) fn is_storable(bytes: &[u8]) -> bool {
    bytes.len() == BYTES && !(bytes[6] >= 0x80 && (1..=0x80).contains(&bytes[8]))
}

/// Returns the server's sort key. Versions 1 to 5 swap segments, so high time bits sort first.
pub(crate) fn order(bytes: &[u8]) -> [u8; BYTES] {
    let mut natural = [0; BYTES];
    for (to, from) in natural.iter_mut().zip(bytes) {
        *to = *from;
    }
    let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p] = natural;
    match i >= 0x80 && (1..0x60).contains(&g) {
        true => [k, l, m, n, o, p, i, j, g, h, e, f, a, b, c, d],
        false => natural,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_read_as_they_are_printed() {
        let text = "123e4567-e89b-12d3-a456-426655440000";
        let bytes = parse(text).unwrap();
        let mut printed = Vec::new();
        print(&bytes, &mut printed);
        assert_eq!(printed, text.as_bytes());
        assert_eq!(parse(&text.to_uppercase().replace('-', "")), Some(bytes));
        for wrong in ["", "123e4567", "123e-4567e89b12d3a456426655440000", &text[1..]] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
