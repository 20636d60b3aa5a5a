//! Writes MySQL's JSON so that each value keeps its type. The server's JSON parser has no dates,
//! decimals or binary strings, reads a long fraction inexactly, and chooses signedness by size.

use data_encoding::BASE64;
use shardline_binlog::literal;
use shardline_model::sql::JSON_TYPES;

/// Appends the literal of a UTF-8 string.
type PushString = fn(&mut Vec<u8>, &[u8]);

/// The JSON parser reads a number of up to this many characters exactly.
const EXACT_LENGTH_MAX: usize = 15;

/// An open array or object, and the position in it.
struct Leg<'a> {
    /// The number of the container, in the order of the text.
    container: usize,
    index: usize,
    /// The quoted key in an object; empty until it has been read.
    key: Option<&'a [u8]>,
}

/// Appends an expression for a document as the server printed it, or as
/// [`shardline_model::sql::select_json`] returned it.
pub fn push_json(out: &mut Vec<u8>, selected: &[u8], push_string: PushString) {
    let mut parts = selected.splitn(2, |byte| *byte == 0);
    let document = parts.next().unwrap_or_default();
    let types = parts.next().and_then(|listed| ValueTypes::new(document, listed));

    let mut replacements = Vec::new();
    visit_values(document, |token, path| {
        let kind = types.as_ref().and_then(|it| it.of(path));
        if let Some(literal) = str::from_utf8(token).ok().and_then(|text| sql_value(text, kind)) {
            replacements.push(b',');
            push_string(&mut replacements, &path_text(path));
            replacements.push(b',');
            replacements.extend_from_slice(literal.as_bytes());
        }
    });
    if replacements.is_empty() {
        return push_string(out, document);
    }
    out.extend_from_slice(b"JSON_REPLACE(");
    push_string(out, document);
    out.extend_from_slice(&replacements);
    out.push(b')');
}

/// The result of [`shardline_model::sql::json_types`].
struct ValueTypes {
    numbers: Vec<u8>,
    /// Where the values of each container start in it.
    starts: Vec<usize>,
}

impl ValueTypes {
    /// `None` if the list is not of this document.
    fn new(document: &[u8], listed: &[u8]) -> Option<Self> {
        let mut sizes = Vec::new();
        visit_values(document, |token, path| {
            if let Some(leg) = path.last() {
                let (_, size) = &mut sizes[leg.container];
                *size += 1;
            }
            if let [bracket @ (b'[' | b'{')] = token {
                sizes.push((*bracket, 0));
            }
        });
        let mut starts = vec![0; sizes.len()];
        let mut next = 1;
        for bracket in *b"[{" {
            for (start, (_, size)) in starts.iter_mut().zip(&sizes).filter(|it| it.1.0 == bracket) {
                *start = next;
                next += size;
            }
        }
        let numbers =
            Vec::from_iter(listed.iter().filter(|it| it.is_ascii_digit()).map(|it| it - b'0'));
        (numbers.len() == next).then_some(Self { numbers, starts })
    }

    /// One of the [`JSON_TYPES`], or the empty string.
    fn of(&self, path: &[Leg<'_>]) -> Option<&'static str> {
        let at = path.last().map_or(0, |leg| self.starts[leg.container] + leg.index);
        let number = usize::from(*self.numbers.get(at)?);
        Some(number.checked_sub(1).and_then(|it| JSON_TYPES.get(it)).unwrap_or(&""))
    }
}

/// Calls `visit` with the first token of each value, and its path.
fn visit_values<'a>(mut rest: &'a [u8], mut visit: impl FnMut(&'a [u8], &[Leg<'a>])) {
    let mut path: Vec<Leg<'a>> = Vec::new();
    let mut containers = 0;
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest));
        match (token[0], path.last_mut()) {
            (bracket @ (b'[' | b'{'), _) => {
                visit(token, &path);
                let key = (bracket == b'{').then_some(&b""[..]);
                path.push(Leg { container: containers, index: 0, key });
                containers += 1;
            }
            (b']' | b'}', _) => drop(path.pop()),
            (b',', Some(leg)) => {
                leg.index += 1;
                leg.key = leg.key.and(Some(b""));
            }
            (b'"', Some(Leg { key: Some(key), .. })) if key.is_empty() => *key = token,
            (b'"' | b'-' | b'0'..=b'9' | b'a'..=b'z', _) => visit(token, &path),
            _ => {}
        }
    }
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
        b'-' | b'0'..=b'9' | b'a'..=b'z' => {
            text.iter().take_while(|it| it.is_ascii_alphanumeric() || b"+-.".contains(it)).count()
        }
        _ => 1,
    }
}

fn path_text(path: &[Leg<'_>]) -> Vec<u8> {
    let legs = path.iter().flat_map(|leg| match leg.key {
        None => format!("[{}]", leg.index).into_bytes(),
        Some(key) => [b".", key].concat(),
    });
    std::iter::once(b'$').chain(legs).collect()
}

/// The SQL for a value, unless the JSON parser keeps it. Without `kind`, its text decides.
fn sql_value(token: &str, kind: Option<&str>) -> Option<String> {
    let Some(text) = token.strip_prefix('"').and_then(|it| it.strip_suffix('"')) else {
        return sql_number(token, kind);
    };
    let is_temporal = || text.bytes().all(|it| it.is_ascii_digit() || b"-:. ".contains(&it));
    match kind? {
        "DATE" if is_temporal() => Some(format!("DATE'{text}'")),
        "TIME" if is_temporal() => Some(literal::json_time(text)),
        "DATETIME" if is_temporal() => Some(format!("TIMESTAMP'{text}'")),
        "TIMESTAMP" if is_temporal() => Some(literal::json_timestamp(text)),
        "BIT" | "BLOB" => {
            let (code, digits) = text.strip_prefix("base64:type")?.split_once(':')?;
            let bytes = BASE64.decode(digits.replace("\\n", "").as_bytes()).ok()?;
            literal::json_opaque(code.parse().ok()?, &bytes)
        }
        _ => None,
    }
}

fn sql_number(text: &str, kind: Option<&str>) -> Option<String> {
    let double = text.parse::<f64>().ok().filter(|it| it.is_finite())?;
    let is_parsed_as_unsigned = double > f64::from(u32::MAX);
    match kind {
        Some("INTEGER") => return is_parsed_as_unsigned.then(|| text.to_owned()),
        Some("UNSIGNED INTEGER") => {
            return (!is_parsed_as_unsigned).then(|| format!("CAST({text} AS UNSIGNED)"));
        }
        Some("DECIMAL") => return Some(literal::decimal(text)),
        _ if text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok() => return None,
        _ => {}
    }
    // Outside this range, the server may print a double with an exponent.
    let is_fixed = double == 0.0 || (1e-15..1e15).contains(&double.abs());
    let is_shortest = is_fixed && double.to_string() == text.strip_suffix(".0").unwrap_or(text);
    if !is_shortest && (kind.is_none() || text.contains('e')) {
        return Some(text.to_owned());
    }
    (text.len() > EXACT_LENGTH_MAX).then(|| format!("{text}e0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replacements(document: &str, types: &str) -> String {
        let mut out = Vec::new();
        push_json(&mut out, format!("{document}{types}").as_bytes(), |out, text| out.extend(text));
        let sql = String::from_utf8(out).unwrap();
        let list = sql.split_once(document).unwrap().1;
        list.strip_suffix(')').unwrap_or(list).to_owned()
    }

    #[test]
    fn listed_types_become_sql_literals() {
        let document = r#"{"a": ["2020-01-01", "2020-01-02", null], "b": {"c": 1.25}, "d": [1]}"#;
        assert_eq!(
            replacements(document, "\x000[0, 4, 0, 2, 0, 0, 0, 3]"),
            r#",$."a"[1],DATE'2020-01-02',$."b"."c",1.25,$."d"[0],CAST(1 AS UNSIGNED)"#
        );
        assert_eq!(replacements(document, "\x000[4]"), "");
        assert_eq!(replacements(r#""'); DO 1""#, "\x004"), "");
    }

    #[test]
    fn decimals_and_long_doubles_become_sql_literals() {
        let of = |text: &str| replacements(text, "");
        assert_eq!(of(r#"{"a": [1, 0.25, 2.0, "1.50\""], "b": true}"#), "");
        assert_eq!(of(r#"{"a": "x", "b": [{}, 1.50]}"#), r#",$."b"[1],1.50"#);
        assert_eq!(of("12345678901234567.89"), ",$,12345678901234567.89");
        assert_eq!(of("[0.3333333333333333, 1e300]"), ",$[0],0.3333333333333333e0,$[1],1e300");
    }
}
