//! Unique keys that do not include the shard key. A global index enforces each of them. The shards
//! have it as a plain index for lookups, except for the primary key, which stays.

use shardline_model::{
    catalog::Table,
    details::ROW_ID,
    global_index::{GlobalIndex, IndexPart, row_locator_columns},
    id::TableId,
    sql::quote_identifier,
};
use shardline_syntax::ddl::{Key, ShownTable};

/// The prefix length of the plain index on a column that is too long to be indexed whole.
const LOOKUP_PREFIX: u32 = 32;

/// Returns the unique keys that need a global index under this shard key. The AUTO_INCREMENT column
/// and the invisible row id are unique without one.
pub fn global_keys(definition: &str, auto_increment: Option<&str>, shard_key: &[&str]) -> Vec<Key> {
    let is_generated = |key: &Key| matches!(&key.parts[..], [(name, _)] if name == ROW_ID || Some(name.as_str()) == auto_increment);
    let keys = ShownTable::parse(definition).keys().into_iter();
    keys.filter(|key| key.is_unique && !key.covers(shard_key) && !is_generated(key)).collect()
}

/// Describes the global index for a key of a table that has, or is about to get, this shard key.
///
/// # Errors
/// Why the table cannot have it.
pub fn describe(table: &Table, key: &Key, shard_key: &[&str]) -> Result<GlobalIndex, String> {
    let kept = row_locator_columns(table, shard_key).ok_or_else(|| {
        format!(
            "table '{}' has no primary key, which global index '{}' needs",
            table.name, key.name
        )
    })?;
    let (mut columns, mut parts) = (Vec::new(), Vec::new());
    for (name, prefix) in &key.parts {
        let missing = || format!("key '{}' has a part that is not a column", key.name);
        let column = table.column(name).ok_or_else(missing)?;
        columns.push(column.name.clone());
        parts.push(IndexPart::of(column, *prefix));
    }
    if parts.iter().all(|part| *part == IndexPart::Whole) {
        parts.clear();
    }
    let others = &kept[table.primary_key().len()..];
    let is_nullable = others.iter().any(|name| table.column(name).is_some_and(|it| it.nullable));
    Ok(GlobalIndex {
        table: TableId(0),
        of: table.id,
        name: key.name.clone(),
        unique: key.is_unique,
        unkeyed: if is_nullable { others.len() } else { 0 },
        columns,
        kept,
        filling: false,
        parts,
    })
}

fn is_hashed(index: &GlobalIndex) -> bool {
    index.parts.iter().any(|part| matches!(part, IndexPart::Digest(_)))
}

/// Returns the definition of the shards' index for a global index. `declared` is the key's own line.
pub fn plain_line(index: &GlobalIndex, declared: Option<&str>) -> String {
    if let Some(line) = declared.filter(|_| !is_hashed(index)) {
        return line.trim_start_matches("UNIQUE ").replace(") USING HASH", ")");
    }
    let parts = index.columns.iter().enumerate().map(|(at, name)| match index.part(at) {
        IndexPart::Digest(_) => format!("{}({LOOKUP_PREFIX})", quote_identifier(name)),
        IndexPart::Prefix(length) | IndexPart::TrimmedPrefix(_, length) => {
            format!("{}({length})", quote_identifier(name))
        }
        IndexPart::Whole | IndexPart::Text => quote_identifier(name),
    });
    format!("KEY {} ({})", quote_identifier(&index.name), parts.collect::<Vec<_>>().join(","))
}

/// Returns the key as it was declared, given the shards' index for it.
pub fn declared(index: &GlobalIndex, mut plain: Key) -> Key {
    for (at, part) in plain.parts.iter_mut().enumerate() {
        if let (IndexPart::Digest(length), LOOKUP_PREFIX) = (index.part(at), part.1) {
            part.1 = length;
        }
    }
    Key { is_unique: index.unique, ..plain }
}

/// Returns the line of a unique global index as clients see it. `plain` is the shards' line.
pub fn shown_line(index: &GlobalIndex, plain: Option<&str>) -> String {
    match plain.filter(|_| !is_hashed(index)) {
        Some(line) => format!("UNIQUE {line}"),
        None => {
            let (name, using) =
                (quote_identifier(&index.name), if is_hashed(index) { " USING HASH" } else { "" });
            format!("UNIQUE KEY {name} ({}){using}", index.key_parts_sql())
        }
    }
}

/// Gives a key of a definition another line.
pub fn replace_key(definition: &str, key: &Key, line: &str) -> String {
    ShownTable::parse(definition)
        .with_replaced(|it| (it.index()?.name == key.name).then(|| line.to_owned()))
}

/// Returns a table's definition as clients see it, with its unique global indexes marked UNIQUE.
pub fn shown<'i>(definition: &str, indexes: impl Iterator<Item = &'i GlobalIndex>) -> String {
    let (keys, mut text) = (ShownTable::parse(definition).keys(), definition.to_owned());
    let is_ansi = definition.starts_with("CREATE TABLE \"");
    for index in indexes {
        let plain = keys.iter().find(|key| key.name.eq_ignore_ascii_case(&index.name));
        let mut line = shown_line(index, plain.map(|key| key.line.as_str()));
        if is_ansi {
            line = line.replace('`', "\"");
        }
        match plain {
            Some(key) if key.is_unique => {}
            Some(key) => text = replace_key(&text, key, &line),
            None => text = ShownTable::parse(&text).with_added(&[&line]),
        }
    }
    text
}

/// Whether an ALTER adds these keys and does nothing else.
pub fn adds_alone(before: &ShownTable<'_>, after: &ShownTable<'_>, keys: &[Key]) -> bool {
    after.without(|it| keys.iter().any(|key| key.line == after.line(it))) == before.text
}
