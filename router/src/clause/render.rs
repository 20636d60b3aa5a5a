//! Renders sharding clauses as SQL. The output has no string quotes and, unless a name contains it,
//! no WITH keyword, so that dumps, drivers and schema tools pass it through intact.

use crate::plan::{ShardingClause, TableName};
use data_encoding::HEXUPPER;
use shardline_model::sql::quote_identifier;

/// Renders a clause as SHOW CREATE TABLE shows it: `/*!999999 SHARD BY ... */`. Tables in
/// `database` are left unqualified.
pub fn render_as_comment(clause: &ShardingClause, database: &str) -> String {
    format!("/*!999999 {} */", render(clause, database))
}

/// Renders a clause without the enclosing comment.
pub fn render(clause: &ShardingClause, database: &str) -> String {
    render_with(clause, database, literal)
}

/// Renders a clause for people, with quoted strings.
pub fn render_readable(clause: &ShardingClause, database: &str) -> String {
    render_with(clause, database, str::to_owned)
}

fn render_with(clause: &ShardingClause, database: &str, literal: fn(&str) -> String) -> String {
    let literals = |key: &[String]| Vec::from_iter(key.iter().map(|text| literal(text))).join(", ");
    let list_key = |key: &[String]| {
        if key.len() == 1 { literals(key) } else { format!("({})", literals(key)) }
    };
    let mut text = String::new();
    match clause {
        ShardingClause::Broadcast => text.push_str("BROADCAST"),
        ShardingClause::Single { shard } => {
            text.push_str("SINGLE");
            if let Some(shard) = shard {
                on(&mut text, shard);
            }
        }
        ShardingClause::Hash { columns, colocate } => {
            shard_by(&mut text, "HASH", columns);
            colocated(&mut text, colocate.as_ref(), database);
        }
        ShardingClause::Range { columns, units, colocate } => {
            shard_by(&mut text, "RANGE", columns);
            let units = units.iter().map(|unit| {
                let bound = match &unit.less_than {
                    Some(key) => literals(key),
                    None => "MAXVALUE".into(),
                };
                let mut text = format!("VALUES LESS THAN ({bound})");
                on(&mut text, &unit.shard);
                text
            });
            in_parentheses(&mut text, units.collect());
            colocated(&mut text, colocate.as_ref(), database);
        }
        ShardingClause::List { columns, units, default, colocate } => {
            shard_by(&mut text, "LIST", columns);
            let mut parts: Vec<String> = Vec::with_capacity(units.len() + 1);
            for unit in units {
                let values: Vec<String> = unit.values.iter().map(|key| list_key(key)).collect();
                let mut part = format!("VALUES IN ({})", values.join(", "));
                on(&mut part, &unit.shard);
                parts.push(part);
            }
            if let Some(shard) = default {
                let mut part = "DEFAULT".to_owned();
                on(&mut part, shard);
                parts.push(part);
            }
            in_parentheses(&mut text, parts);
            colocated(&mut text, colocate.as_ref(), database);
        }
    }
    text
}

fn shard_by(text: &mut String, method: &str, columns: &[String]) {
    let columns: Vec<String> = columns.iter().map(|column| name(column)).collect();
    text.push_str(&format!("SHARD BY {method} ({})", columns.join(", ")));
}

fn in_parentheses(text: &mut String, parts: Vec<String>) {
    if !parts.is_empty() {
        text.push_str(&format!(" ({})", parts.join(", ")));
    }
}

fn on(text: &mut String, shard: &str) {
    text.push_str(" ON ");
    text.push_str(&quote_identifier(shard));
}

fn colocated(text: &mut String, table: Option<&TableName>, database: &str) {
    let Some(table) = table else { return };
    text.push_str(" COLOCATE (");
    if table.database != database && !table.database.is_empty() {
        text.push_str(&name(&table.database));
        text.push('.');
    }
    text.push_str(&name(&table.table));
    text.push(')');
}

/// Quotes a name. One that would end the enclosing comment, or begin another, is in hexadecimal.
pub fn name(name: &str) -> String {
    if name.contains("*/") || name.contains("/*") {
        // The spaces keep it apart from a qualifier's period.
        format!(" 0x{} ", hex(name.as_bytes()))
    } else {
        quote_identifier(name)
    }
}

/// Renders a canonical literal without quotes: dates bare, other text in hexadecimal.
fn literal(text: &str) -> String {
    let Some(content) = text.strip_prefix('\'').and_then(|text| text.strip_suffix('\'')) else {
        return match text.strip_suffix('\'').and_then(|text| text.split_once("x'")) {
            Some((introducer, digits)) => format!("{introducer}0x{digits}"),
            None => text.to_owned(),
        };
    };
    let bytes = content.as_bytes();
    if is_temporal(bytes) {
        let word = if bytes.len() == 10 { "DATE" } else { "TIMESTAMP" };
        return format!("{word} {content}");
    }
    format!("_utf8mb4 0x{}", hex(content.replace("''", "'").as_bytes()))
}

/// `2026-01-31` or `2026-01-31 12:00:00[.000000]`.
pub(super) fn is_temporal(text: &[u8]) -> bool {
    const SHAPE: &[u8] = b"0000-00-00 00:00:00.000000";
    let length_is_right = matches!(text.len(), 10 | 19 | 21..=26);
    let fits = |(&byte, &shape): (&u8, &u8)| match shape {
        b'0' => byte.is_ascii_digit(),
        _ => byte == shape,
    };
    length_is_right && text.iter().zip(SHAPE).all(fits)
}

/// Encodes bytes as uppercase hexadecimal.
pub(super) fn hex(bytes: &[u8]) -> String {
    HEXUPPER.encode(bytes)
}
