//! The invisible primary key of a distributed table that was declared without one. Staged writes,
//! global indexes and moves identify rows by it. Clients do not see it.

use crate::definition;
use shardline_model::details::{ROW_ID, ROW_ID_DEFAULT};

/// Returns the column's definition.
pub fn column() -> String {
    format!("`{ROW_ID}` BINARY(16) NOT NULL DEFAULT ({ROW_ID_DEFAULT}) INVISIBLE")
}

/// Whether a table needs the key and can have it. Partitioning columns would have to be part of it.
pub fn is_needed(definition: &str) -> bool {
    let options = definition.split_once("\n)").map_or("", |(_, options)| options);
    !definition::lines(definition).any(|line| line.starts_with("PRIMARY KEY "))
        && options.starts_with(" ENGINE=InnoDB")
        && !options.contains("PARTITION BY ")
        && !options.contains(" WITH SYSTEM VERSIONING")
}

/// Adds the key to a definition.
pub fn add(definition: &str) -> String {
    definition.replacen("\n)", &format!(",\n  {},\n  PRIMARY KEY (`{ROW_ID}`)\n)", column()), 1)
}

/// Removes the key from SHOW CREATE TABLE output.
pub fn hide(definition: &str) -> String {
    let (Some((head, _)), Some(end)) = (definition.split_once('\n'), definition.find("\n)")) else {
        return definition.to_owned();
    };
    let is_own = |line: &&str| {
        line.trim_start_matches("PRIMARY KEY (").trim_start_matches(['`', '"']).starts_with(ROW_ID)
    };
    let lines: Vec<&str> = definition::lines(definition).filter(|line| !is_own(line)).collect();
    format!("{head}\n  {}{}", lines.join(",\n  "), &definition[end..])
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
