//! Writes MySQL's JSON so that its numbers keep their digits. The server's JSON parser reads every
//! fraction as a double, and a long one inexactly; its SQL parser does neither.

/// Appends the literal of a UTF-8 string.
type PushString = fn(&mut Vec<u8>, &[u8]);

/// The JSON parser reads a number of up to this many characters exactly.
const EXACT_LENGTH_MAX: usize = 15;

/// One leg of the path to the current value.
enum Leg<'a> {
    Index(usize),
    /// The quoted key; empty until it has been read.
    Key(&'a [u8]),
}

/// Appends an expression for a document as the server printed it.
pub fn push_json(out: &mut Vec<u8>, document: &[u8], push_string: PushString) {
    let replacements = replacements(document, push_string);
    if replacements.is_empty() {
        return push_string(out, document);
    }
    out.extend_from_slice(b"JSON_REPLACE(");
    push_string(out, document);
    out.extend_from_slice(&replacements);
    out.push(b')');
}

/// Returns `,path,number` for each number that needs an SQL literal.
fn replacements(mut rest: &[u8], push_string: PushString) -> Vec<u8> {
    let mut out = Vec::new();
    let mut path = Vec::new();
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest));
        match (token[0], path.last_mut()) {
            (b'[', _) => path.push(Leg::Index(0)),
            (b'{', _) => path.push(Leg::Key(b"")),
            (b']' | b'}', _) => drop(path.pop()),
            (b',', Some(Leg::Index(index))) => *index += 1,
            (b',', Some(Leg::Key(key))) => *key = b"",
            (b'"', Some(Leg::Key(key))) if key.is_empty() => *key = token,
            (b'-' | b'0'..=b'9', _) => {
                if let Some(number) = str::from_utf8(token).ok().and_then(sql_number) {
                    out.push(b',');
                    push_string(&mut out, &path_text(&path));
                    out.push(b',');
                    out.extend_from_slice(number.as_bytes());
                }
            }
            _ => {}
        }
    }
    out
}

fn token_length(text: &[u8]) -> usize {
    match text[0] {
        b'"' => {
            let mut at = 1;
            while at < text.len() && text[at] != b'"' {
                at += if text[at] == b'\\' { 2 } else { 1 };
            }
            text.len().min(at + 1)
        }
        b'-' | b'0'..=b'9' => text.iter().take_while(|it| b"+-.e0123456789".contains(it)).count(),
        _ => 1,
    }
}

fn path_text(path: &[Leg<'_>]) -> Vec<u8> {
    let legs = path.iter().flat_map(|leg| match leg {
        Leg::Index(index) => format!("[{index}]").into_bytes(),
        Leg::Key(key) => [b".", *key].concat(),
    });
    std::iter::once(b'$').chain(legs).collect()
}

/// The SQL literal of a number, unless the JSON parser keeps it.
fn sql_number(text: &str) -> Option<String> {
    if text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok() {
        return None;
    }
    let double: f64 = text.parse().ok()?;
    // Outside this range, the server may print a double with an exponent.
    let is_fixed = double == 0.0 || (1e-15..1e15).contains(&double.abs());
    let is_double = is_fixed && double.to_string() == text.strip_suffix(".0").unwrap_or(text);
    if !is_double {
        return Some(text.to_owned());
    }
    (text.len() > EXACT_LENGTH_MAX).then(|| format!("{text}e0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_and_long_doubles_become_sql_literals() {
        let of = |text: &str| {
            String::from_utf8(replacements(text.as_bytes(), crate::push_quoted)).expect("UTF-8")
        };
        assert_eq!(of(r#"{"a": [1, 0.25, 2.0, "1.50\""], "b": true}"#), "");
        assert_eq!(of(r#"{"a": "x", "b": [{}, 1.50]}"#), r#",'$."b"[1]',1.50"#);
        assert_eq!(of("12345678901234567.89"), ",'$',12345678901234567.89");
        assert_eq!(of("[0.3333333333333333, 1e300]"), ",'$[0]',0.3333333333333333e0,'$[1]',1e300");
    }
}
