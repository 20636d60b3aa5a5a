//! Splits a backup's encoded row into its literals. No I/O.

/// Splits an encoded row into its literals.
pub(super) fn values(row: &[u8]) -> Vec<&[u8]> {
    let inside = row.strip_prefix(b"(").and_then(|row| row.strip_suffix(b")")).unwrap_or_default();
    let (mut values, mut start, mut quoted, mut escaped) = (Vec::new(), 0, false, false);
    for (place, byte) in inside.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'\'' => quoted = !quoted,
            b',' if !quoted => {
                values.push(&inside[start..place]);
                start = place + 1;
            }
            _ => {}
        }
    }
    values.push(&inside[start..]);
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_taken_apart() {
        let row = br"(-7,'a,\'b\\',NULL,x'0a2c',1.5e0)";
        let expected: [&[u8]; 5] = [b"-7", br"'a,\'b\\'", b"NULL", b"x'0a2c'", b"1.5e0"];
        assert_eq!(values(row), expected);
    }
}
