//! Derives the statement that reverts an ALTER from the SHOW CREATE TABLE output before and after
//! it. An ALTER that discards data has no inverse. No I/O.

use crate::inherited_collation::without_inherited_collations;
use shardline_lexer::SqlMode;
use shardline_model::sql::quote_identifier;
use shardline_syntax::ddl::{
    AlterSpec, AlterTable, AttributeKind, Column, DropKind, Element, ElementKind, IndexKind, Key,
    ShownTable, splice,
};
use std::fmt::Write as _;

/// The values with which ALTER TABLE removes a table option.
const UNSET_OPTIONS: [(&str, &str); 9] = [
    ("AVG_ROW_LENGTH", "0"),
    ("COMMENT", "''"),
    ("KEY_BLOCK_SIZE", "0"),
    ("MAX_ROWS", "0"),
    ("MIN_ROWS", "0"),
    ("ROW_FORMAT", "DEFAULT"),
    ("STATS_AUTO_RECALC", "DEFAULT"),
    ("STATS_PERSISTENT", "DEFAULT"),
    ("STATS_SAMPLE_PAGES", "DEFAULT"),
];

/// Each column's quoted name, and the rest of its definition.
fn columns<'a>(table: &ShownTable<'a>) -> Vec<(&'a str, &'a str)> {
    let split = |it: &Element| Some(table.line(it).split_at(it.column()?.name_end - it.span.start));
    table.elements.iter().filter_map(split).collect()
}

/// The keys and constraints of `table` that `other` lacks.
fn only_in<'t>(table: &'t ShownTable<'_>, other: &ShownTable<'_>) -> Vec<&'t Element> {
    let others = other.lines(|_| true);
    table
        .elements
        .iter()
        .filter(|it| it.column().is_none() && !others.contains(&table.line(it)))
        .collect()
}

/// The effect of an ALTER on a table.
#[derive(Debug, PartialEq, Eq)]
pub struct AlterDiff {
    /// The statement that reverts the ALTER; `None` if it is irreversible.
    pub back: Option<String>,
    /// Whether only non-unique indexes changed, so that no query result is affected.
    pub only_speed: bool,
}

/// Whether two definitions differ in non-unique indexes, and in nothing else.
pub fn changes_only_speed(before: &ShownTable<'_>, after: &ShownTable<'_>) -> bool {
    let is_plain = |it: &Element| it.index().is_some_and(|index| index.kind == IndexKind::Plain);
    before.text != after.text && before.without(is_plain) == after.without(is_plain)
}

/// Returns `after` with the names that a server generates for new foreign keys in `table`, instead
/// of those that it generated in `copy`. They follow the highest number that the table has.
pub fn with_generated_names(
    table: &str,
    copy: &str,
    before: &ShownTable<'_>,
    after: &ShownTable<'_>,
) -> String {
    let number = |element: &Element, table: &str| -> Option<u64> {
        element.foreign_key()?.name.strip_prefix(table)?.strip_prefix("_ibfk_")?.parse().ok()
    };
    let highest = |shown: &ShownTable<'_>| {
        shown.elements.iter().filter_map(|it| number(it, table)).max().unwrap_or(0)
    };
    // Otherwise, the numbers depend on the server and its algorithm.
    if highest(before) != highest(after) {
        return after.text.to_owned();
    }
    after.with_replaced(|element| {
        let name =
            format!("{table}_ibfk_{}", highest(before).saturating_add(number(element, copy)?));
        let generated = quote_identifier(&element.foreign_key()?.name);
        Some(after.line(element).replacen(&generated, &quote_identifier(&name), 1))
    })
}

/// Returns the lines of the indexes that a server may have created for foreign keys, and drops
/// silently if a new index can serve instead. A definition does not tell them from declared ones.
fn replaceable_indexes(before: &ShownTable<'_>, after: &ShownTable<'_>) -> Vec<String> {
    let (old, new) = (before.keys(), after.keys());
    let foreign_keys = before.foreign_keys("");
    let is_replaceable = |key: &&Key| {
        let columns = || key.parts.iter().map(|(name, _)| name);
        !key.is_unique
            && new.contains(key)
            && foreign_keys.iter().any(|it| columns().eq(&it.columns))
            && new.iter().any(|it| !old.contains(it) && it.parts.starts_with(&key.parts))
    };
    old.iter().filter(is_replaceable).map(|key| key.line.clone()).collect()
}

/// Returns the statement that gives `table` its definition `before` again; `None` if none can.
pub fn back(
    table: &str,
    before: &ShownTable<'_>,
    after: &ShownTable<'_>,
    is_mariadb: bool,
) -> Option<String> {
    if before.text == after.text {
        return Some("DO 0".to_owned());
    }
    let mut clauses: Vec<String> =
        only_in(after, before).into_iter().map(dropped).collect::<Option<_>>()?;
    // The undo itself would round these defaults.
    let unrounded = before.float_defaults().filter(|(_, literal)| literal.contains('e'));
    let mut restated = recoded_columns(before, after);
    restated.extend(unrounded.map(|(name, _)| quote_identifier(name)));
    columns_back(&columns(before), &columns(after), &restated, &mut clauses)?;

    // A server appends an index to those of its kind, so all later ones are added again too.
    let (missing, replaceable) = (only_in(before, after), replaceable_indexes(before, after));
    let mut disordered = Vec::new();
    for element in &before.elements {
        let (line, index) = (before.line(element), element.index());
        if replaceable.iter().any(|it| it == line) {
            // MySQL has no IF EXISTS for an index.
            clauses.push(format!(
                "DROP INDEX IF EXISTS {}",
                quote_identifier(&index.filter(|_| is_mariadb)?.name)
            ));
        } else if !missing.contains(&element) {
            if !index.is_some_and(|index| disordered.contains(&index.kind)) {
                continue;
            }
            clauses.push(dropped(element)?);
        }
        disordered.extend(index.map(|index| index.kind));
        clauses.push(format!("ADD {line}"));
    }

    clauses.extend(options_back(before, after)?);
    (!clauses.is_empty()).then(|| format!("ALTER TABLE {table} {}", clauses.join(", ")))
}

/// The quoted names of the text columns, if the table's collation changes. A server omits that collation
/// from a column, so the same line then denotes another.
fn recoded_columns(before: &ShownTable<'_>, after: &ShownTable<'_>) -> Vec<String> {
    let collation = |table: &ShownTable<'_>| {
        ["CHARSET", "COLLATE"].map(|name| table.option(name).map(|it| it.value.clone()))
    };
    let is_text = |it: &&Column| {
        ["char", "text", "enum", "set"].iter().any(|end| it.type_name.ends_with(end))
    };
    let texts = before.columns().filter(is_text).map(|it| quote_identifier(&it.name));
    if collation(before) == collation(after) { Vec::new() } else { texts.collect() }
}

/// Whether an undo has restored a definition. MySQL prints more of a column's collation once a statement has named it.
pub fn is_restored(before: &str, restored: &str) -> bool {
    let normalized = |create: &str| {
        let table = ShownTable::parse(create);
        let collated = table.columns().filter(|column| {
            column.attributes.iter().any(|it| matches!(it.kind, AttributeKind::Collate(_)))
        });
        let charsets = collated
            .flat_map(|it| &it.attributes)
            .filter(|it| matches!(it.kind, AttributeKind::Charset(_)));
        let text =
            splice(create.as_bytes(), charsets.map(|it| (it.span.start - 1..it.span.end, "")));
        ShownTable::parse(&without_inherited_collations(&String::from_utf8_lossy(&text)))
            .comparable()
    };
    normalized(before) == normalized(restored)
}

/// Returns a definition without the keys and constraints that the undo `back` removes for good.
pub fn without_added_keys(create: &str, back: &str) -> String {
    let specs = AlterTable::parse(back.as_bytes(), SqlMode::default())
        .map(|it| it.specs)
        .unwrap_or_default();
    let is_added = |element: &Element| {
        let clause = dropped(element);
        let (mut is_dropped, mut is_added_again) = (false, false);
        for spec in &specs {
            match spec {
                AlterSpec::Drop { kind, name, .. } => {
                    is_dropped |= match &element.kind {
                        ElementKind::Index(it) => *kind == DropKind::Index && it.name == *name,
                        ElementKind::ForeignKey(it) => {
                            *kind == DropKind::ForeignKey && it.name == *name
                        }
                        ElementKind::Check { name: own, .. } => {
                            *kind == DropKind::Constraint && own == name
                        }
                        _ => false,
                    };
                }
                AlterSpec::Add(other) => is_added_again |= dropped(other) == clause,
                _ => {}
            }
        }
        is_dropped && !is_added_again && !element.is_primary_key()
    };
    ShownTable::parse(create).without(is_added)
}

/// Returns the clauses that restore the table options; `None` if none can.
fn options_back(before: &ShownTable<'_>, after: &ShownTable<'_>) -> Option<Vec<String>> {
    // The partitioning, and options in version comments.
    let unparsed = |table: &ShownTable<'_>| {
        let spans =
            table.options.iter().map(|option| option.span.clone()).chain(table.body.clone());
        let mut rest = splice(table.text.as_bytes(), spans.map(|span| (span, "")));
        rest.retain(|byte| *byte != b' ');
        rest
    };
    // The old options would restore neither a row history nor rows that an engine discards.
    if before.is_versioned() != after.is_versioned()
        || after.has_engine("BLACKHOLE")
        || unparsed(before) != unparsed(after)
    {
        return None;
    }

    let text = |table: &ShownTable<'_>, name: &str| {
        Some(table.text[table.option(name)?.span.clone()].to_owned())
    };
    let differs = |name: &str| text(before, name) != text(after, name);
    let is_collation = |name: &str| name == "CHARSET" || name == "COLLATE";
    let is_recoded = differs("CHARSET") || differs("COLLATE");
    let names = before.options.iter().map(|option| option.name.as_str());
    let changed = names.filter(|name| differs(name) || (is_recoded && is_collation(name)));
    let mut clauses: Vec<_> = changed.filter_map(|name| text(before, name)).collect();
    for added in after
        .options
        .iter()
        .filter(|it| before.option(&it.name).is_none() && !is_collation(&it.name))
    {
        let (name, value) = UNSET_OPTIONS.iter().find(|(name, _)| *name == added.name)?;
        clauses.push(format!("{name}={value}"));
    }
    Some(clauses)
}

/// Returns the clause that drops a key or constraint.
fn dropped(element: &Element) -> Option<String> {
    let (kind, name) = match &element.kind {
        _ if element.is_primary_key() => return Some("DROP PRIMARY KEY".to_owned()),
        ElementKind::Index(index) => ("INDEX", &index.name),
        ElementKind::ForeignKey(key) => ("FOREIGN KEY", &key.name),
        ElementKind::Check { name, .. } => ("CONSTRAINT", name),
        _ => return None,
    };
    Some(format!("DROP {kind} {}", quote_identifier(name)))
}

/// Adds the clauses that restore the changed and the `restated` columns; `None` if a column's data is lost.
fn columns_back(
    before: &[(&str, &str)],
    after: &[(&str, &str)],
    restated: &[String],
    clauses: &mut Vec<String>,
) -> Option<()> {
    let in_after = |name: &str| after.iter().find(|(other, _)| *other == name);
    let in_before = |name: &str| before.iter().find(|(other, _)| *other == name);
    let new: Vec<_> = after.iter().filter(|(name, _)| in_before(name).is_none()).collect();
    let gone: Vec<_> = before.iter().filter(|(name, _)| in_after(name).is_none()).collect();
    match (new.as_slice(), gone.as_slice()) {
        (_, []) => {
            for (name, _) in &new {
                clauses.push(format!("DROP COLUMN {name}"));
            }
        }
        // A pure rename.
        ([(now, one)], [(was, other)])
            if one == other
                && before.iter().position(|it| it.0 == *was)
                    == after.iter().position(|it| it.0 == *now) =>
        {
            clauses.push(format!("CHANGE COLUMN {now} {was}{other}"));
        }
        _ => return None,
    }
    let kept = |columns: &[(&str, &str)], other: &dyn Fn(&str) -> bool| -> Vec<String> {
        let names = columns.iter().map(|(name, _)| (*name).to_owned());
        names.filter(|name| other(name)).collect()
    };
    let moved = kept(before, &|name| in_after(name).is_some())
        != kept(after, &|name| in_before(name).is_some());
    let mut place = "FIRST".to_owned();
    for (name, definition) in before {
        let now = in_after(name);
        let differs =
            now.is_some_and(|(_, now)| now != definition || restated.iter().any(|it| it == name));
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
        let (before, after) = (ShownTable::parse(BEFORE), ShownTable::parse(&after));
        AlterDiff {
            back: back("`d`.`t`", &before, &after, true),
            only_speed: changes_only_speed(&before, &after),
        }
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
        let back = "ALTER TABLE `d`.`t` MODIFY COLUMN `b` varchar(9) DEFAULT NULL, DEFAULT CHARSET=utf8mb4";
        assert_eq!(done.back.as_deref(), Some(back));
    }

    #[test]
    fn only_the_spelling_of_a_collation_may_differ_after_an_undo() {
        let table = |column: &str| {
            BEFORE.replace("varchar(9)", &format!("varchar(9){column}")) + " COLLATE=utf8mb4_bin"
        };
        let named = table(" CHARACTER SET utf8mb4 COLLATE utf8mb4_bin");
        assert!(is_restored(&table(" COLLATE utf8mb4_bin"), &named));
        assert!(is_restored(&table(""), &named));
        assert!(!is_restored(&table(""), &table(" CHARACTER SET latin1 COLLATE latin1_bin")));
        assert!(!is_restored(&table(""), &table(" CHARACTER SET utf8mb4")));
        assert!(!is_restored(BEFORE, &BEFORE.replace("(`b`)", "(`b`) IGNORED")));
    }

    #[test]
    fn the_undo_names_the_keys_that_an_alter_adds() {
        let added = "KEY `i` (`b`),\n  UNIQUE KEY `u` (`b`),\n  CONSTRAINT `c` CHECK (`a` > 0)";
        let back = check("KEY `i` (`b`)", added).back.unwrap();
        assert_eq!(without_added_keys(&BEFORE.replace("KEY `i` (`b`)", added), &back), BEFORE);
        let back = check("`i` (`b`)", "`i` (`b`,`a`)").back.unwrap();
        assert_eq!(without_added_keys(BEFORE, &back), BEFORE);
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
        let same = ShownTable::parse(BEFORE);
        assert!(!changes_only_speed(&same, &same));
    }
}
