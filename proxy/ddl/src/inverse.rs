//! Derives the statement that reverts an ALTER from the SHOW CREATE TABLE output before and after
//! it (one line per column and key). An ALTER that discards data has no inverse. No I/O.

use crate::definition::{self, Key};
use std::fmt::Write as _;

/// The parts of a table definition, as text.
#[derive(Debug, Default, PartialEq, Eq)]
struct DefinitionParts<'a> {
    /// A column's quoted name, and the rest of its line.
    columns: Vec<(&'a str, &'a str)>,
    /// Lines of keys and constraints.
    keys: Vec<&'a str>,
    /// The table options: the text between the closing parenthesis and the partitioning.
    options: &'a str,
    /// PARTITION BY and what follows.
    partitions: &'a str,
}

impl<'a> DefinitionParts<'a> {
    /// Parses a table definition; `None` if its format is not recognized.
    fn of(text: &'a str) -> Option<Self> {
        let (_, body) = text.split_once("(\n")?;
        let (lines, rest) = body.split_once("\n)")?;
        let mut parts = DefinitionParts::default();
        for line in lines.lines() {
            let line = line.trim_start();
            let line = line.strip_suffix(',').unwrap_or(line);
            if line.starts_with('`') {
                let end = name_end(line)?;
                parts.columns.push(line.split_at(end));
            } else {
                parts.keys.push(line);
            }
        }
        let at = rest.find("\n PARTITION BY").or_else(|| rest.find("\n/*!50100 PARTITION BY"));
        (parts.options, parts.partitions) = rest.split_at(at.unwrap_or(rest.len()));
        Some(parts)
    }
}

/// Returns the end offset of the quoted identifier that `text` starts with.
fn name_end(text: &str) -> Option<usize> {
    let mut at = 1;
    loop {
        at += text.get(at..)?.find('`')? + 1;
        if !text[at..].starts_with('`') {
            return Some(at);
        }
        at += 1;
    }
}

/// The effect of an ALTER on a table.
#[derive(Debug, PartialEq, Eq)]
pub struct AlterDiff {
    /// The statement that reverts the ALTER; `None` if it is irreversible.
    pub back: Option<String>,
    /// Whether only non-unique indexes changed, so that no query result is affected.
    pub only_speed: bool,
}

/// Compares two table definitions. `table` is the name to use in the reverting statement.
pub fn difference(table: &str, before: &str, after: &str) -> AlterDiff {
    let (Some(before), Some(after)) = (DefinitionParts::of(before), DefinitionParts::of(after))
    else {
        return AlterDiff { back: None, only_speed: false };
    };
    let same = before.columns == after.columns
        && before.options == after.options
        && before.partitions == after.partitions;
    let mut differing = before.keys.iter().filter(|key| !after.keys.contains(key));
    let mut new = after.keys.iter().filter(|key| !before.keys.contains(key));
    let plain = |key: &&&str| key.starts_with("KEY ");
    let only_speed = same
        && before.keys != after.keys
        && differing.by_ref().all(|key| plain(&key))
        && new.by_ref().all(|key| plain(&key));
    AlterDiff { back: back(table, &before, &after), only_speed }
}

/// Returns `after` with the names that a server generates for new foreign keys in `table`, instead
/// of those that it generated in `copy`. They follow the highest number that the table has.
pub fn with_generated_names(table: &str, copy: &str, before: &str, after: &str) -> String {
    let prefix = |name: &str| format!("CONSTRAINT `{}_ibfk_", name.replace('`', "``"));
    let numbers = |text: &str, prefix: &str| -> Vec<u64> {
        let number = |line: &str| line.strip_prefix(prefix)?.split('`').next()?.parse().ok();
        definition::lines(text).filter_map(number).collect()
    };
    let (own, copied) = (prefix(table), prefix(copy));
    let highest = numbers(before, &own).into_iter().max().unwrap_or(0);
    // Otherwise, the numbers depend on the server and its algorithm.
    if numbers(after, &own).into_iter().max().unwrap_or(0) != highest {
        return after.to_owned();
    }
    numbers(after, &copied).into_iter().fold(after.to_owned(), |text, number| {
        text.replace(
            &format!("{copied}{number}`"),
            &format!("{own}{}`", highest.saturating_add(number)),
        )
    })
}

/// Returns the lines of the indexes that a server may have created for foreign keys, and drops
/// silently if a new index can serve instead. A definition does not tell them from declared ones.
pub fn replaceable_indexes(before: &str, after: &str) -> Vec<String> {
    let (old, new) = (definition::keys(before), definition::keys(after));
    let foreign_keys = definition::constraints(before, "").foreign_keys;
    let is_replaceable = |key: &&Key| {
        let columns = || key.parts.iter().map(|(name, _)| name);
        !key.is_unique
            && new.contains(key)
            && foreign_keys.iter().any(|it| columns().eq(&it.columns))
            && new.iter().any(|it| !old.contains(it) && it.parts.starts_with(&key.parts))
    };
    old.iter().filter(is_replaceable).map(|key| key.line.clone()).collect()
}

fn back(table: &str, before: &DefinitionParts<'_>, after: &DefinitionParts<'_>) -> Option<String> {
    if before == after {
        return Some("DO 0".to_owned());
    }
    // The old options would restore neither a row history nor rows that an engine discards.
    let differs = |option: &str| before.options.contains(option) != after.options.contains(option);
    let is_lossy = ["WITH SYSTEM VERSIONING", "ENGINE=BLACKHOLE"].into_iter().any(differs);
    if before.partitions != after.partitions || is_lossy {
        return None;
    }
    let mut clauses = Vec::new();
    for key in after.keys.iter().filter(|key| !before.keys.contains(key)) {
        clauses.push(dropped(key)?);
    }
    columns_back(before, after, &mut clauses)?;
    for key in before.keys.iter().filter(|key| !after.keys.contains(key)) {
        clauses.push(format!("ADD {key}"));
    }
    if before.options != after.options {
        clauses.push(before.options.trim().to_owned());
        for (option, default) in [("COMMENT=", "''"), ("ROW_FORMAT=", "DEFAULT")] {
            if after.options.contains(option) && !before.options.contains(option) {
                clauses.push(format!("{option}{default}"));
            }
        }
    }
    (!clauses.is_empty()).then(|| format!("ALTER TABLE {table} {}", clauses.join(", ")))
}

/// Returns the clause that drops the key defined by this line.
fn dropped(key: &str) -> Option<String> {
    if key.starts_with("PRIMARY KEY") {
        return Some("DROP PRIMARY KEY".to_owned());
    }
    let at = key.find('`')?;
    let (before, rest) = key.split_at(at);
    let (name, rest) = rest.split_at(name_end(rest)?);
    let word = match before.trim_end() {
        "CONSTRAINT" if rest.starts_with(" FOREIGN KEY") => "FOREIGN KEY",
        "CONSTRAINT" => "CONSTRAINT",
        "KEY" | "UNIQUE KEY" | "FULLTEXT KEY" | "SPATIAL KEY" => "INDEX",
        _ => return None,
    };
    Some(format!("DROP {word} {name}"))
}

/// Adds the clauses that restore the columns; `None` if a column's data is lost.
fn columns_back(
    before: &DefinitionParts<'_>,
    after: &DefinitionParts<'_>,
    clauses: &mut Vec<String>,
) -> Option<()> {
    let in_after = |name: &str| after.columns.iter().find(|(other, _)| *other == name);
    let in_before = |name: &str| before.columns.iter().find(|(other, _)| *other == name);
    let new: Vec<_> = after.columns.iter().filter(|(name, _)| in_before(name).is_none()).collect();
    let gone: Vec<_> = before.columns.iter().filter(|(name, _)| in_after(name).is_none()).collect();
    match (new.as_slice(), gone.as_slice()) {
        (_, []) => {
            for (name, _) in &new {
                clauses.push(format!("DROP COLUMN {name}"));
            }
        }
        // A pure rename.
        ([(now, one)], [(was, other)])
            if one == other
                && before.columns.iter().position(|it| it.0 == *was)
                    == after.columns.iter().position(|it| it.0 == *now) =>
        {
            clauses.push(format!("CHANGE COLUMN {now} {was}{other}"));
        }
        _ => return None,
    }
    let kept = |columns: &[(&str, &str)], other: &dyn Fn(&str) -> bool| -> Vec<String> {
        let names = columns.iter().map(|(name, _)| (*name).to_owned());
        names.filter(|name| other(name)).collect()
    };
    let moved = kept(&before.columns, &|name| in_after(name).is_some())
        != kept(&after.columns, &|name| in_before(name).is_some());
    let mut place = "FIRST".to_owned();
    for (name, definition) in &before.columns {
        let now = in_after(name);
        let differs = now.is_some_and(|(_, now)| now != definition);
        if differs || (moved && now.is_some()) {
            let mut clause = format!("MODIFY COLUMN {name}{definition}");
            if moved {
                // Writing to a String cannot fail.
                let _ = write!(clause, " {place}");
            }
            clauses.push(clause);
        }
        place = format!("AFTER {name}");
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "CREATE TABLE `t` (\n  `a` int(11) NOT NULL,\n  `b` varchar(9) DEFAULT NULL,\n  \
                          PRIMARY KEY (`a`),\n  KEY `i` (`b`)\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";

    fn check(from: &str, to: &str) -> AlterDiff {
        let after = BEFORE.replace(from, to);
        assert_ne!(after, BEFORE);
        difference("`d`.`t`", BEFORE, &after)
    }

    #[test]
    fn what_was_added_is_dropped() {
        let done = check("\n  KEY `i`", "\n  UNIQUE KEY `u` (`b`),\n  KEY `i`");
        assert_eq!(done.back.as_deref(), Some("ALTER TABLE `d`.`t` DROP INDEX `u`"));
        assert!(!done.only_speed);
        let done = check("\n  PRIMARY", "\n  `c,` int(11) DEFAULT 1,\n  PRIMARY");
        assert_eq!(done.back.as_deref(), Some("ALTER TABLE `d`.`t` DROP COLUMN `c,`"));
    }

    #[test]
    fn what_was_changed_is_changed_back() {
        let done = check("varchar(9) DEFAULT NULL", "int(11) NOT NULL");
        let back = "ALTER TABLE `d`.`t` MODIFY COLUMN `b` varchar(9) DEFAULT NULL";
        assert_eq!(done.back.as_deref(), Some(back));
        let done = check("`b` varchar", "`x` varchar");
        let back = "ALTER TABLE `d`.`t` CHANGE COLUMN `x` `b` varchar(9) DEFAULT NULL";
        assert_eq!(done.back.as_deref(), Some(back));
        let done = check("utf8mb4", "latin1");
        let back = "ALTER TABLE `d`.`t` ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";
        assert_eq!(done.back.as_deref(), Some(back));
    }

    #[test]
    fn what_is_lost_does_not_come_back() {
        assert_eq!(check("\n  `b` varchar(9) DEFAULT NULL,", "").back, None);
        let done =
            check(" DEFAULT CHARSET=utf8mb4", " DEFAULT CHARSET=utf8mb4\n PARTITION BY HASH (`a`)");
        assert_eq!(done.back, None);
    }

    #[test]
    fn indexes_alone_change_no_answer() {
        let done = check(",\n  KEY `i` (`b`)", "");
        assert!(done.only_speed);
        assert_eq!(done.back.as_deref(), Some("ALTER TABLE `d`.`t` ADD KEY `i` (`b`)"));
        assert!(!difference("t", BEFORE, BEFORE).only_speed);
    }
}
