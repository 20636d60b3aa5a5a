//! Splits a backup's encoded row into its literals. No I/O.

use super::legacy_value::push_text;
use data_encoding::HEXLOWER;

/// Appends a row with its long binary values as strings. Before format 4 they are in hexadecimal,
/// which may exceed `max_allowed_packet`.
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

/// Adds the values of stored generated columns to a row. Both are lists in parentheses. No statement
/// can write those columns, so they become a comment, in hexadecimal.
pub(super) fn push_generated(row: &mut Vec<u8>, generated: &[u8]) {
    row.pop();
    row.extend_from_slice(format!("/*{}*/)", HEXLOWER.encode(generated)).as_bytes());
}

/// The inverse of [`push_generated`].
pub(super) fn split_generated(row: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let split = row.strip_suffix(b"*/)").and_then(|row| {
        let start = row.iter().rposition(|byte| *byte == b'/')?;
        Some(([&row[..start], b")"].concat(), HEXLOWER.decode(row.get(start + 2..)?).ok()?))
    });
    split.unwrap_or_else(|| (row.to_vec(), Vec::new()))
}

/// Removes the character set from a hexadecimal literal.
pub(super) fn without_introducer(value: &[u8]) -> &[u8] {
    let space = value.iter().position(|byte| *byte == b' ').filter(|_| value.starts_with(b"_"));
    space.map_or(value, |at| &value[at + 1..])
}

/// Splits an encoded row into its literals.
pub(super) fn values(row: &[u8]) -> Vec<&[u8]> {
    each_value(row).collect()
}

/// Like [`values`], and reads only as far as needed.
pub(super) fn each_value(row: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest =
        row.strip_prefix(b"(").and_then(|row| row.strip_suffix(b")")).unwrap_or_default();
    std::iter::from_fn(move || {
        let value = (!rest.is_empty()).then(|| &rest[..value_length(rest)])?;
        rest = rest.get(value.len() + 1..).unwrap_or_default();
        Some(value)
    })
}

fn value_length(list: &[u8]) -> usize {
    let (mut quoted, mut escaped) = (false, false);
    let mut depth = 0;
    for (place, byte) in list.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'\'' => quoted = !quoted,
            b'(' if !quoted => depth += 1,
            b')' if !quoted => depth -= 1,
            b',' if !quoted && depth == 0 => return place,
            _ => {}
        }
    }
    list.len()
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
