//! The invisible primary key of a distributed table that was declared without one. Staged writes,
//! global indexes and moves identify rows by it. Clients do not see it.

use shardline_model::details::{ROW_ID, ROW_ID_DEFAULT};
use shardline_syntax::ddl::{Element, ShownTable};

/// Returns the column's definition.
pub fn column() -> String {
    format!("`{ROW_ID}` BINARY(16) NOT NULL DEFAULT ({ROW_ID_DEFAULT}) INVISIBLE")
}

/// Whether a table needs the key and can have it. Partitioning columns would have to be part of it.
pub fn is_needed(definition: &str) -> bool {
    let table = ShownTable::parse(definition);
    !table.has_primary_key() && table.is_plain_innodb() && !table.is_partitioned
}

/// Adds the key to a definition.
pub fn add(definition: &str) -> String {
    ShownTable::parse(definition).with_added(&[&column(), &format!("PRIMARY KEY (`{ROW_ID}`)")])
}

/// Removes the key from SHOW CREATE TABLE output.
pub fn hide(definition: &str) -> String {
    let is_own = |element: &Element| {
        element.column().is_some_and(|column| column.name == ROW_ID)
            || element.index().is_some_and(|index| index.columns().eq([ROW_ID]))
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
