//! The invisible primary key of a distributed table that was declared without one. Staged writes,
//! global indexes and moves identify rows by it, as does replication. Clients do not see it.

use shardline_model::{
    details::{ROW_ID, ROW_ID_DEFAULT},
    generated::reads_value,
    sql::quote_identifier,
};
use shardline_syntax::ddl::{AttributeKind, Element, ShownTable};

/// The servers' limits, and the prefix with which that many strings fit into 3,072 bytes.
const KEYS_MAX: usize = 64;
const PARTS_MAX: usize = 16;
const PREFIX_MAX: u32 = 48;

/// Returns the column's definition.
pub fn column() -> String {
    format!("`{ROW_ID}` BINARY(16) NOT NULL DEFAULT ({ROW_ID_DEFAULT}) INVISIBLE")
}

/// Whether a table needs the key and can have it. Partitioning columns would have to be part of it.
pub fn is_needed(definition: &str) -> bool {
    let table = ShownTable::parse(definition);
    !table.has_primary_key() && table.is_plain_innodb() && !table.is_partitioned
}

/// Whether a server needs a key to replay this table's binary log. For a `DELETE`, it looks for the values that
/// the deleting session's zone gives stored generated columns, so a comparison of whole rows may fail.
pub fn is_needed_for_replay(definition: &str) -> bool {
    let table = ShownTable::parse(definition);
    let stored = table.columns().filter(|it| it.has(&AttributeKind::Stored));
    stored.filter_map(|it| Some(&definition[it.expression()?])).any(|expression| {
        let mut timestamps = table.columns().filter(|it| it.type_name == "timestamp");
        ["from_unixtime(", "unix_timestamp("].iter().any(|call| expression.contains(call))
            || timestamps.any(|it| reads_value(expression, &it.name))
    })
}

/// The clause for an index, named like the column, by which a replica finds each row that gets its id.
/// It would scan the table for each of them otherwise.
pub fn lookup_index(definition: &str) -> Option<String> {
    let table = ShownTable::parse(definition);
    let parts = table.columns().filter(|it| it.expression().is_none()).filter_map(|column| {
        let (name, kind) = (quote_identifier(&column.name), &column.type_name);
        let is_any = |ends: &str| ends.split(' ').any(|it| kind.ends_with(it));
        if table.column_line(&column.name)?.contains("COMPRESSED") || is_any("point") {
            None
        } else if is_any("char binary text blob") {
            let length =
                column.arguments.first().and_then(|it| definition[it.clone()].parse().ok());
            let length = length.unwrap_or(PREFIX_MAX).min(PREFIX_MAX);
            (length > 0).then(|| format!(", {name}({length})"))
        } else {
            is_any("int decimal float double date time timestamp year enum set uuid inet4 inet6")
                .then(|| format!(", {name}"))
        }
    });
    let parts = String::from_iter(parts.take(PARTS_MAX - 1));
    (table.keys().len() < KEYS_MAX).then(|| format!("ADD KEY {ROW_ID} ({ROW_ID}{parts})"))
}

/// Adds the key to a definition.
pub fn add(definition: &str) -> String {
    ShownTable::parse(definition).with_added(&[&column(), &format!("PRIMARY KEY (`{ROW_ID}`)")])
}

/// Removes the key from SHOW CREATE TABLE output.
pub fn hide(definition: &str) -> String {
    let is_own = |element: &Element| {
        element.column().is_some_and(|column| column.name == ROW_ID)
            || element.index().is_some_and(|index| index.columns().take(1).eq([ROW_ID]))
    };
    let table = ShownTable::parse(definition);
    if table.elements.iter().any(is_own) { table.without(is_own) } else { definition.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_added_and_hidden_again() {
        let declared = "CREATE TABLE `t` (\n  `a` int,\n  KEY `a` (`a`)\n) ENGINE=InnoDB";
        assert!(is_needed(declared) && !is_needed(&add(declared)));
        assert!(!is_needed(&format!("{declared}\n PARTITION BY HASH (`a`)")));
        assert_eq!(hide(&add(declared)), declared);
    }
}
