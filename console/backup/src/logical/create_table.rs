//! Rewrites a backup's `CREATE TABLE` statements for the cluster that they are restored into. They
//! are `SHOW CREATE TABLE` output, with one column, key or constraint per line. No I/O.

use super::manifest::{GlobalIndexEntry, TableEntry};
use shardline_model::sql::{quote_identifier, quote_qualified};

/// The names of a system-versioned table's period columns, unless it declares its own.
pub(super) const IMPLICIT_PERIOD: [&str; 2] = ["row_start", "row_end"];

/// Whether the table has `WITH SYSTEM VERSIONING`.
pub(super) fn is_versioned(create: &str) -> bool {
    let options = create.split_once("\n)").map_or("", |it| it.1);
    options.split('\'').step_by(2).any(|unquoted| unquoted.contains(" WITH SYSTEM VERSIONING"))
}

/// Declares the implicit period columns, because a proxy routes no INSERT with unknown columns.
/// Returns the statement that makes them implicit again; `None` if there are none to load.
pub(super) fn declare_period(table: &mut TableEntry) -> Option<String> {
    if !table.history || elements(&table.create).any(|it| it.starts_with("PERIOD FOR SYSTEM_TIME"))
    {
        return None;
    }
    let [start, end] = IMPLICIT_PERIOD;
    let period = format!(
        ",\n  {start} timestamp(6) AS ROW START INVISIBLE,\n  {end} timestamp(6) AS ROW END INVISIBLE,\
         \n  PERIOD FOR SYSTEM_TIME ({start}, {end})\n)"
    );
    table.create = table.create.replacen("\n)", &period, 1);
    let name = quote_qualified(&table.database, &table.name);
    Some(format!("ALTER TABLE {name} DROP COLUMN {start}, DROP COLUMN {end}"))
}

/// Earlier releases wrote U+FFFD for each byte of a binary default that is not UTF-8, which makes it
/// too long for its column. The bytes are lost, and `?` takes their place.
pub(super) fn shorten_damaged_defaults(create: &str) -> String {
    let lines = create.split('\n').map(|line| match line.contains("binary(") {
        true => line.replace(char::REPLACEMENT_CHARACTER, "?"),
        false => line.to_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// MySQL prints the table's collation on each column that inherits it. A copy would take that as
/// explicit, and print differently from the original.
pub(super) fn without_inherited_collations(create: &str) -> String {
    let options = create.split_once("\n)").and_then(|it| it.1.split('\'').next());
    let mut options = options.unwrap_or_default().split_whitespace();
    let Some(collation) = options.find_map(|it| it.strip_prefix("COLLATE=")) else {
        return create.to_owned();
    };
    let clause = format!(" COLLATE {collation}");
    let later = [" CHARACTER SET ", " DEFAULT ", " GENERATED ", " COMMENT ", " CHECK "];
    let strip = |line: &str| {
        let (head, rest) = line.split_once(&clause).filter(|_| line.starts_with("  `"))?;
        let is_quoted = ['\'', '`'].iter().any(|quote| head.matches(*quote).count() % 2 == 1);
        let follows_type = !is_quoted && !later.iter().any(|word| head.contains(word));
        (follows_type && !rest.starts_with('_')).then(|| format!("{head}{rest}"))
    };
    let lines = create.split('\n').map(|line| strip(line).unwrap_or_else(|| line.to_owned()));
    lines.collect::<Vec<_>>().join("\n")
}

fn carrier(clause: &str) -> String {
    format!("/*!999999 {clause} */")
}

/// The global indexes to build after the load. A table that was resharded into a single or
/// broadcast one may list some; its own keys take their place.
pub(super) fn global_indexes(table: &TableEntry) -> &[GlobalIndexEntry] {
    let is_sharded = table.clause.as_ref().is_some_and(|clause| clause.starts_with("SHARD BY"));
    if is_sharded { &table.global_indexes } else { &[] }
}

/// Gives a table another distribution clause.
pub(super) fn set_clause(table: &mut TableEntry, clause: &str) {
    table.create = match table.clause.replace(clause.to_owned()) {
        Some(old) => table.create.replacen(&carrier(&old), &carrier(clause), 1),
        None => table.create.replacen("\n)", &format!("\n) {}", carrier(clause)), 1),
    };
}

/// The end of the clause of a table in `database` that is colocated with `with`.
pub(super) fn colocation(database: &str, with: &TableEntry) -> String {
    match with.database == database {
        true => format!(" COLOCATE ({})", quote_identifier(&with.name)),
        false => format!(" COLOCATE ({})", quote_qualified(&with.database, &with.name)),
    }
}

/// The columns, keys and constraints, without indentation and commas.
pub(super) fn elements(create: &str) -> impl Iterator<Item = &str> {
    create.split('\n').filter_map(element)
}

fn element(line: &str) -> Option<&str> {
    Some(line.strip_prefix("  ")?.trim_end_matches(','))
}

/// Removes the [`elements`] that `is_removed` selects.
pub(super) fn without(create: &str, is_removed: impl Fn(&str) -> bool) -> String {
    let lines = create.split('\n').filter(|line| !element(line).is_some_and(&is_removed));
    lines.collect::<Vec<_>>().join("\n").replace(",\n)", "\n)")
}

/// Removes the foreign keys, and the names of the CHECK constraints.
pub(super) fn unnamed_checks(create: &str) -> String {
    let lines = create.split('\n').filter_map(|line| match line.starts_with("  CONSTRAINT ") {
        true => line.split_once("` CHECK (").map(|(_, check)| format!("  CHECK ({check}")),
        false => Some(line.to_owned()),
    });
    lines.collect::<Vec<_>>().join("\n").replace(",\n)", "\n)")
}

/// Adapts a `CREATE TABLE` to the current shards, replacing missing ones round-robin. Unique global
/// indexes become plain keys until the rows are loaded.
pub(super) fn adapt_create_table(table: &TableEntry, before: &[String], now: &[String]) -> String {
    let mut create = table.create.clone();
    for index in global_indexes(table) {
        let name = quote_identifier(&index.name);
        create =
            create.replacen(&format!("\n  UNIQUE KEY {name} ("), &format!("\n  KEY {name} ("), 1);
        // For a long column, the global index adds its own key on a prefix.
        let key = format!("KEY {name} (");
        create = without(&create, |it| it.strip_prefix(&key).is_some_and(|it| it.contains("`(")));
    }
    let Some(clause) = &table.clause else { return create };
    let mut placed = clause.clone();
    for (place, name) in before.iter().enumerate() {
        if now.contains(name) || now.is_empty() {
            continue;
        }
        let on = |name: &String| format!(" ON {}", quote_identifier(name));
        placed = placed.replace(&on(name), &on(&now[place % now.len()]));
    }
    create.replacen(&carrier(clause), &carrier(&placed), 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_that_are_gone_are_replaced_in_turn() {
        let clause = "SHARD BY RANGE (`d`) (VALUES LESS THAN (1) ON `s1`, VALUES LESS THAN (MAXVALUE) ON `s3`)";
        let create =
            format!("CREATE TABLE `t` (\n  `d` int\n) /*!999999 {clause} */ ENGINE=InnoDB");
        let table = TableEntry { create, clause: Some(clause.into()), ..TableEntry::default() };
        let names =
            |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let before = names(&["s1", "s2", "s3"]);
        assert_eq!(adapt_create_table(&table, &before, &before), table.create);
        let two = adapt_create_table(&table, &before, &names(&["s1", "s2"]));
        assert!(two.contains("(1) ON `s1`") && two.contains("(MAXVALUE) ON `s1`"), "{two}");
        let others = adapt_create_table(&table, &before, &names(&["a", "b"]));
        assert!(others.contains("(1) ON `a`") && others.contains("(MAXVALUE) ON `a`"), "{others}");
    }
}
