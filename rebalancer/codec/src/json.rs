//! Writes MySQL's JSON so that numbers keep their digits, and dates their types. The server's JSON
//! parser has no dates, and reads every fraction as a double, a long one inexactly.

use std::collections::BTreeSet;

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

/// Appends an expression for a document as the server printed it, or as
/// [`shardline_model::sql::select_json`] returned it.
pub fn push_json(out: &mut Vec<u8>, selected: &[u8], push_string: PushString) {
    let mut parts = selected.splitn(2, |byte| *byte == 0);
    let document = parts.next().unwrap_or_default();
    let strings = parts.next().map(listed_paths);
    let replacements = replacements(document, strings.as_ref(), push_string);
    if replacements.is_empty() {
        return push_string(out, document);
    }
    out.extend_from_slice(b"JSON_REPLACE(");
    push_string(out, document);
    out.extend_from_slice(&replacements);
    out.push(b')');
}

/// Returns `,path,literal` for each value that needs an SQL literal. Without `strings`, none is a date.
fn replacements(
    mut rest: &[u8],
    strings: Option<&BTreeSet<Vec<u8>>>,
    push_string: PushString,
) -> Vec<u8> {
    let mut out = Vec::new();
    let mut path = Vec::new();
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest));
        let mut literal = None;
        match (token[0], path.last_mut()) {
            (b'[', _) => path.push(Leg::Index(0)),
            (b'{', _) => path.push(Leg::Key(b"")),
            (b']' | b'}', _) => drop(path.pop()),
            (b',', Some(Leg::Index(index))) => *index += 1,
            (b',', Some(Leg::Key(key))) => *key = b"",
            (b'"', Some(Leg::Key(key))) if key.is_empty() => *key = token,
            (b'"', _) => {
                literal = strings.and_then(|strings| {
                    sql_temporal(token).filter(|_| !strings.contains(&path_text(&path)))
                });
            }
            (b'-' | b'0'..=b'9', _) => literal = str::from_utf8(token).ok().and_then(sql_number),
            _ => {}
        }
        if let Some(literal) = literal {
            out.push(b',');
            push_string(&mut out, &path_text(&path));
            out.push(b',');
            out.extend_from_slice(literal.as_bytes());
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

/// Reads the paths in nested JSON arrays, and writes them as [`path_text`] does.
fn listed_paths(mut rest: &[u8]) -> BTreeSet<Vec<u8>> {
    let mut paths = BTreeSet::new();
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest));
        if let [b'"', text @ .., b'"'] = token {
            // A path has escaped its control characters already.
            let mut bytes = text.iter().copied();
            let unescape =
                || bytes.next().and_then(|it| if it == b'\\' { bytes.next() } else { Some(it) });
            paths.insert(quote_keys(&Vec::from_iter(std::iter::from_fn(unescape))));
        }
    }
    paths
}

/// The server quotes a key only if it is no identifier.
fn quote_keys(mut rest: &[u8]) -> Vec<u8> {
    let mut path = Vec::new();
    while !rest.is_empty() {
        let is_bare_key = path.last() == Some(&b'.') && rest[0] != b'"';
        let (length, quote) = if is_bare_key {
            (1 + rest[1..].iter().take_while(|byte| !b".[".contains(byte)).count(), &b"\""[..])
        } else {
            (if rest[0] == b'"' { token_length(rest) } else { 1 }, &b""[..])
        };
        path.extend([quote, &rest[..length], quote].concat());
        rest = &rest[length..];
    }
    path
}

/// The SQL literal of a quoted text that looks like a printed date or time.
fn sql_temporal(token: &[u8]) -> Option<String> {
    let text = str::from_utf8(token.get(1..token.len() - 1)?).ok()?;
    let keyword = match &*text.replace(|it: char| it.is_ascii_digit(), "0") {
        "0000-00-00" => "DATE",
        "0000-00-00 00:00:00.000000" => "TIMESTAMP",
        // MySQL changes a time of 32 hours or more when it puts it into JSON.
        "00:00:00.000000" | "-00:00:00.000000" if text.trim_start_matches('-') < "32" => "TIME",
        _ => return None,
    };
    Some(format!("{keyword}'{text}'"))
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
    fn dates_become_sql_literals_and_strings_like_them_stay() {
        let document = br#"{"a": ["2020-01-01", "2020-01-02"], "b.\"": {"c": "01:00:00.000000"}}"#;
        let strings = listed_paths(br#"["$.a[0]", ["$.\"b.\\\"\".c"]]"#);
        let found = replacements(document, Some(&strings), crate::push_quoted);
        assert_eq!(found, br#",'$."a"[1]',DATE'2020-01-02'"#);
    }

    #[test]
    fn decimals_and_long_doubles_become_sql_literals() {
        let of = |text: &str| {
            String::from_utf8(replacements(text.as_bytes(), None, crate::push_quoted))
                .expect("UTF-8")
        };
        assert_eq!(of(r#"{"a": [1, 0.25, 2.0, "1.50\""], "b": true}"#), "");
        assert_eq!(of(r#"{"a": "x", "b": [{}, 1.50]}"#), r#",'$."b"[1]',1.50"#);
        assert_eq!(of("12345678901234567.89"), ",'$',12345678901234567.89");
        assert_eq!(of("[0.3333333333333333, 1e300]"), ",'$[0]',0.3333333333333333e0,'$[1]',1e300");
    }
}
