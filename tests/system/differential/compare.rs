//! Compares two responses. This module alone defines which differences are allowed.

use crate::differential::answer::{Answer, Set, Shape, Statement};
use mysql_async::{Value, consts::ColumnFlags};
use std::fmt::Write;

/// Number of rows shown in a difference report.
const ROWS_SHOWN: usize = 6;

/// The result of comparing two responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Same,
    /// The proxy rejected the statement with a hint.
    Refused(String),
    /// The responses differ as described.
    Different(String),
}

/// Compares the plain server's answer with the cluster's.
pub(crate) fn compare(statement: &Statement, plain: &Answer, sharded: &Answer) -> Verdict {
    match (&plain.error, &sharded.error) {
        (_, Some(error)) if error.is_refusal() => return Verdict::Refused(error.message.clone()),
        (None, None) => {}
        (Some(a), Some(b)) if a.code == b.code && a.state == b.state => {}
        // MySQL has another number for a parameter that it cannot convert than for the literal that shards get.
        (Some(a), Some(b)) if a.code == 3988 && matches!(b.code, 1267 | 1270 | 1271) => {}
        (a, b) => return Verdict::Different(format!("error: {a:?}\n  got:   {b:?}")),
    }
    if plain.sets.len() != sharded.sets.len() {
        let (a, b) = (plain.sets.len(), sharded.sets.len());
        return Verdict::Different(format!("{a} result sets, got {b}"));
    }
    for (a, b) in plain.sets.iter().zip(&sharded.sets) {
        if let Some(difference) = sets(statement, a, b) {
            return Verdict::Different(difference);
        }
    }
    Verdict::Same
}

fn sets(statement: &Statement, a: &Set, b: &Set) -> Option<String> {
    if let Some(text) = columns(statement, &a.columns, &b.columns) {
        return Some(text);
    }
    let ids_differ = match statement.own_ids {
        true => a.insert_id.is_some() != b.insert_id.is_some(),
        false => a.insert_id != b.insert_id,
    };
    if a.affected != b.affected || ids_differ {
        return Some(format!(
            "affected {} insert id {:?}, got affected {} insert id {:?}",
            a.affected, a.insert_id, b.affected, b.insert_id
        ));
    }
    if statement.strict && a.warnings != b.warnings {
        return Some(format!("{} warnings, got {}", a.warnings, b.warnings));
    }
    if statement.strict && a.info != b.info {
        return Some(format!("info {:?}, got {:?}", a.info, b.info));
    }
    let (a, b) = (shown(statement, a), shown(statement, &with_digits_of(a, b)));
    (a != b).then(|| difference_of_rows(&a, &b))
}

/// Treats variances that agree in 12 digits as equal; later digits depend on row order.
fn with_digits_of(plain: &Set, sharded: &Set) -> Set {
    let number = |value: &Value| match value {
        Value::Double(number) => Some(*number),
        Value::Bytes(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    };
    let mut sharded = sharded.clone();
    for (place, column) in plain.columns.iter().enumerate() {
        let name = column.name.to_uppercase();
        if !["STD(", "STDDEV", "VAR_POP(", "VAR_SAMP(", "VARIANCE("]
            .iter()
            .any(|call| name.starts_with(call))
        {
            continue;
        }
        for (plain, sharded) in plain.rows.iter().zip(&mut sharded.rows) {
            if number(&plain[place])
                .zip(number(&sharded[place]))
                .is_some_and(|(a, b)| a != b && (a - b).abs() <= a * 1e-12)
            {
                sharded[place] = plain[place].clone();
            }
        }
    }
    sharded
}

/// Compares column metadata. The shards may have received parameters as literals, whose length and
/// sign they can infer.
fn columns(statement: &Statement, a: &[Shape], b: &[Shape]) -> Option<String> {
    if a.len() != b.len() {
        return Some(format!("{} columns, got {}", a.len(), b.len()));
    }
    let alike = |a: &Shape, b: &Shape| {
        // By its plan a server shows a key of totals as a column or as an expression.
        let is_open = !statement.origins
            && a.is_expression()
            && String::from_utf8_lossy(&statement.sql).contains("ROLLUP");
        let b = &Shape { origin: if is_open { &a.origin } else { &b.origin }.clone(), ..b.clone() };
        a == b || (!statement.strict && loosened(statement, a) == loosened(statement, b))
    };
    let (a, b) = a.iter().zip(b).find(|(a, b)| !alike(a, b))?;
    Some(format!("column {a:?}\n  got:   {b:?}"))
}

/// Removes metadata that depends on the execution plan (such as use of a temporary table) and, if
/// the shards may have received parameters as literals, their length and sign.
fn loosened(statement: &Statement, shape: &Shape) -> Shape {
    let mut shape = shape.clone();
    // MariaDB 11.8 reports uca1400_ai_ci as utf8mb4_unicode_ci; the proxy's own results say general_ci.
    if shape.charset == 224 && std::env::var_os("SHARDLINE_TEST_SERVER").is_some() {
        shape.charset = 45;
    }
    shape.flags &= ColumnFlags::UNSIGNED_FLAG
        | ColumnFlags::ENUM_FLAG
        | ColumnFlags::SET_FLAG
        | ColumnFlags::BLOB_FLAG;
    if !statement.strict && shardline_tests::server::is_mysql() {
        // It says other things of the same column with a temporary table and without.
        (shape.charset, shape.decimals, shape.length) = (0, 0, 0);
        (shape.origin, shape.kind, shape.flags) =
            (String::new(), String::new(), ColumnFlags::empty());
        return shape;
    }
    if !shape.is_expression() {
        if !statement.origins {
            shape.origin.clear();
        }
        return shape;
    }
    shape.origin.clear();
    shape.length = 0;
    shape.flags = ColumnFlags::empty();
    if shape.kind == "MYSQL_TYPE_STRING" {
        shape.kind = "MYSQL_TYPE_VAR_STRING".into();
    }
    if shape.kind.ends_with("BLOB") {
        shape.kind = "MYSQL_TYPE_BLOB".into();
    }
    if shape.kind.ends_with("_STRING") || shape.kind.ends_with("BLOB") {
        shape.decimals = 0;
    }
    if statement.params.as_ref().is_some_and(|params| !params.is_empty()) {
        shape.decimals = 0;
    }
    // The session's own numbers are literals in what the shards get.
    if matches!(shape.kind.as_str(), "MYSQL_TYPE_LONG" | "MYSQL_TYPE_TINY" | "MYSQL_TYPE_SHORT") {
        shape.kind = "MYSQL_TYPE_LONGLONG".into();
    }
    shape
}

/// Formats the rows as text, sorted unless their order is deterministic.
fn shown(statement: &Statement, set: &Set) -> Vec<String> {
    let show = |row: &Vec<Value>| {
        let mut text = String::new();
        for (index, value) in row.iter().enumerate() {
            match value {
                Value::Bytes(bytes) if statement.representative.contains(&index) => {
                    let _ = write!(text, "~{:?} ", folded(bytes));
                }
                Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
                    Ok(plain) => _ = write!(text, "{plain:?} "),
                    Err(_) => _ = write!(text, "{bytes:02x?} "),
                },
                Value::Double(number) if statement.representative.contains(&index) => {
                    _ = write!(text, "~{:?} ", number + 0.0)
                }
                other => _ = write!(text, "{other:?} "),
            }
        }
        text
    };
    let mut rows: Vec<String> = set.rows.iter().map(show).collect();
    if !statement.ordered {
        rows.sort();
    }
    rows
}

/// Normalizes strings that any collation of the suite may consider equal.
fn folded(bytes: &[u8]) -> String {
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        // A session that reads latin1.
        Err(_) => bytes.iter().map(|byte| char::from(*byte)).collect(),
    };
    let lower = text.to_lowercase();
    let plain: String = lower
        .trim_end_matches([' ', '\0'])
        .chars()
        .filter(|letter| !letter.is_control())
        .map(|letter| match letter {
            'é' => 'e',
            'ñ' => 'n',
            'ß' => 's',
            'ÿ' => 'y',
            other => other,
        })
        .collect();
    // The two zeros of floating point are one group too.
    if plain == "-0" { "0".into() } else { plain.replace("ss", "s") }
}

fn difference_of_rows(a: &[String], b: &[String]) -> String {
    let at = a.iter().zip(b).position(|(a, b)| a != b).unwrap_or(a.len().min(b.len()));
    let shown = |rows: &[String]| {
        let from = if rows.len() <= ROWS_SHOWN { 0 } else { at };
        let rows: Vec<&str> = rows.iter().skip(from).take(ROWS_SHOWN).map(String::as_str).collect();
        rows.join("\n         ")
    };
    let (want, got) = (shown(a), shown(b));
    format!("{} rows, got {}; row {at}:\n  want:  {want}\n  got:   {got}", a.len(), b.len())
}
