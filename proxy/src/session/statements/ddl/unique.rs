//! Unique keys that do not include the shard key. Each shard has them as plain indexes for lookups,
//! and a global index enforces uniqueness. Works on SHOW CREATE TABLE output; no I/O.

use crate::cluster::schema::Definition;
use shardline_model::{catalog::UniqueKey, sql::quote_identifier};

/// Referential actions with which a server changes rows implicitly.
const CASCADES: [&str; 6] = [
    " ON DELETE CASCADE",
    " ON DELETE SET NULL",
    " ON DELETE SET DEFAULT",
    " ON UPDATE CASCADE",
    " ON UPDATE SET NULL",
    " ON UPDATE SET DEFAULT",
];

/// Removes and returns the unique keys that need a global index. The primary key, keys that include
/// the shard key, and a key on just the AUTO_INCREMENT column stay.
pub(super) fn take_global_keys(definition: &mut Definition, shard_key: &[&str]) -> Vec<UniqueKey> {
    let same = |one: &str, other: &str| one.eq_ignore_ascii_case(other);
    let numbered = definition.auto_increment.map(|at| definition.columns[at].name.clone());
    let is_whole = |key: &UniqueKey| {
        let has = |name: &&str| key.columns.iter().any(|column| same(column, name));
        let is_sequence = matches!(key.columns.as_slice(), [one] if numbered.as_ref().is_some_and(|name| same(name, one)));
        key.name == "PRIMARY" || is_sequence || shard_key.iter().all(has)
    };
    let (whole, others) =
        std::mem::take(&mut definition.unique_keys).into_iter().partition(is_whole);
    definition.unique_keys = whole;
    others
}

/// Renders the key's plain index as SHOW CREATE TABLE prints it.
pub(super) fn line(key: &UniqueKey) -> String {
    let columns: Vec<String> = key.columns.iter().map(|name| quote_identifier(name)).collect();
    format!("KEY {} ({})", quote_identifier(&key.name), columns.join(","))
}

/// Returns the offset of the definition line that starts with `line` and lists no further columns.
fn place(definition: &str, line: &str) -> Option<usize> {
    let line = format!("\n  {line}");
    let at = definition.find(&line)?;
    let rest = &definition[at + line.len()..];
    rest.starts_with([',', '\n', ' ']).then_some(at + 3)
}

/// Whether the definition has the key's plain index.
pub(super) fn has_plain(definition: &str, key: &UniqueKey) -> bool {
    place(definition, &line(key)).is_some()
}

/// Turns these unique keys into plain indexes. `Err` names a key that is not on full columns.
pub(super) fn plain(definition: &str, keys: &[UniqueKey]) -> Result<String, String> {
    let mut text = definition.to_owned();
    for key in keys {
        let unique = format!("UNIQUE {}", line(key));
        let at = place(&text, &unique).ok_or_else(|| key.name.clone())?;
        text.replace_range(at..at + "UNIQUE ".len(), "");
    }
    Ok(text)
}

/// Whether an ALTER adds these keys and does nothing else.
pub(super) fn adds_alone(before: &str, after: &str, keys: &[UniqueKey]) -> bool {
    let mut text = after.to_owned();
    for key in keys {
        let line = format!("UNIQUE {}", line(key));
        let Some(at) = place(&text, &line) else { return false };
        // Remove from the end of the previous line, including the comma.
        let end = at + text[at..].find('\n').unwrap_or_default();
        let is_last = !text[..end].ends_with(',');
        let start = at - "\n  ".len();
        text.replace_range(start - usize::from(is_last)..end, "");
    }
    text == before
}

/// Whether the key's index was only renamed.
pub(super) fn has_renamed(before: &str, after: &str, key: &UniqueKey) -> bool {
    let columns = line(key).split_once(" (").map(|(_, columns)| format!("` ({columns}"));
    let Some(columns) = columns else { return false };
    let new = after.lines().filter(|line| !before.contains(*line));
    new.filter(|line| line.trim_start().starts_with("KEY ")).any(|line| line.contains(&columns))
}

/// Returns the definition as clients see it, with the global unique keys marked UNIQUE.
pub(crate) fn shown(definition: &str, keys: &[UniqueKey]) -> String {
    let mut text = definition.to_owned();
    // ANSI_QUOTES
    let is_ansi = definition.starts_with("CREATE TABLE \"");
    for key in keys {
        let line = if is_ansi { line(key).replace('`', "\"") } else { line(key) };
        match (place(&text, &line), text.find("\n)")) {
            (Some(at), _) => text.insert_str(at, "UNIQUE "),
            (None, Some(end)) => text.insert_str(end, &format!(",\n  UNIQUE {line}")),
            (None, None) => {}
        }
    }
    text
}

/// Whether the table has a foreign key with a CASCADE, SET NULL or SET DEFAULT action.
pub(super) fn cascades(definition: &str) -> bool {
    let mut lines = definition.lines().filter(|line| line.contains(" FOREIGN KEY ("));
    lines.any(|line| CASCADES.iter().any(|rule| line.contains(rule)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIQUE: &str = "(\n  `id` int(11) NOT NULL,\n  `mail` varchar(9) DEFAULT NULL,\n  PRIMARY KEY (`id`),\n  \
                          UNIQUE KEY `m` (`mail`),\n  KEY `i` (`mail`,`id`)\n) ENGINE=InnoDB";

    fn key(name: &str, columns: &[&str]) -> UniqueKey {
        let columns = columns.iter().map(|name| (*name).to_owned()).collect();
        UniqueKey { name: name.to_owned(), columns }
    }

    #[test]
    fn servers_have_a_plain_index_and_clients_see_a_unique_one() {
        let keys = [key("m", &["mail"])];
        let plain = plain(UNIQUE, &keys).unwrap();
        assert!(plain.contains("),\n  KEY `m` (`mail`),\n"), "{plain}");
        assert!(has_plain(&plain, &keys[0]) && !has_plain(UNIQUE, &keys[0]));
        assert_eq!(shown(&plain, &keys), UNIQUE);
        let without = plain.replace("  KEY `m` (`mail`),\n", "");
        let end = ",\n  UNIQUE KEY `m` (`mail`)\n) ENGINE=InnoDB";
        assert!(shown(&without, &keys).ends_with(end));
    }

    #[test]
    fn a_key_of_a_part_of_a_column_is_another_one() {
        let prefix = UNIQUE.replace("(`mail`),", "(`mail`(3)),");
        assert_eq!(plain(&prefix, &[key("m", &["mail"])]), Err("m".to_owned()));
        assert_eq!(plain(UNIQUE, &[key("i", &["mail"])]), Err("i".to_owned()));
    }

    #[test]
    fn only_foreign_keys_that_change_rows_are_in_the_way() {
        let with = |rule: &str| {
            format!("(\n  CONSTRAINT `f` FOREIGN KEY (`a`) REFERENCES `p` (`id`){rule}\n)")
        };
        assert!(!cascades(&with("")) && !cascades(&with(" ON DELETE NO ACTION")));
        assert!(cascades(&with(" ON DELETE CASCADE")) && cascades(&with(" ON UPDATE SET NULL")));
    }
}
