//! Splits a backup's encoded row into its literals. No I/O.

use super::value::push_text;
use data_encoding::HEXLOWER;

/// Appends a row with its long binary values as strings. In hexadecimal they take twice their
/// size, which may exceed `max_allowed_packet`.
pub(super) fn push_compact(out: &mut Vec<u8>, row: &[u8]) {
    for (at, value) in values(row).into_iter().enumerate() {
        out.push(if at == 0 { b'(' } else { b',' });
        let digits = value.strip_prefix(b"x'").and_then(|rest| rest.strip_suffix(b"'"));
        match digits.filter(|it| it.len() > 8 << 10).and_then(|it| HEXLOWER.decode(it).ok()) {
            Some(bytes) => {
                out.extend_from_slice(b"_binary");
                push_text(out, &bytes);
            }
            None => out.extend_from_slice(value),
        }
    }
    out.push(b')');
}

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
