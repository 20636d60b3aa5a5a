//! Rewrites a backup's `CREATE TABLE` statements for the cluster that they are restored into. They
//! are `SHOW CREATE TABLE` output. No I/O.

use super::{
    definitions::LOST,
    manifest::{GlobalIndexEntry, TableEntry},
};
use shardline_model::sql::{quote_identifier, quote_qualified};
use shardline_router::clause::render;
use shardline_syntax::ddl::{ElementKind, ShownTable};

/// The names of a system-versioned table's period columns, unless it declares its own.
pub(super) const IMPLICIT_PERIOD: [&str; 2] = ["row_start", "row_end"];

/// Declares the implicit period columns, because a proxy routes no INSERT with unknown columns.
/// Returns the statement that makes them implicit again; `None` if there are none to load.
pub(super) fn declare_period(table: &mut TableEntry) -> Option<String> {
    let shown = table.definition();
    if !table.history || shown.elements.iter().any(|it| it.kind == ElementKind::SystemPeriod) {
        return None;
    }
    let kept = shown.kept_defaults();
    let [start, end] = IMPLICIT_PERIOD;
    table.create = shown.with_added(&[
        &format!("{start} timestamp(6) AS ROW START INVISIBLE"),
        &format!("{end} timestamp(6) AS ROW END INVISIBLE"),
        &format!("PERIOD FOR SYSTEM_TIME ({start}, {end})"),
    ]);
    let name = quote_qualified(&table.database, &table.name);
    Some(format!("ALTER TABLE {name} DROP COLUMN {start}, DROP COLUMN {end}{kept}"))
}

/// Earlier releases wrote U+FFFD for each byte of a binary default that is not UTF-8, which makes it
/// too long for its column. The bytes are lost, and `?` takes their place.
pub(super) fn shorten_damaged_defaults(create: &str) -> String {
    let shown = ShownTable::parse(create);
    shown.with_replaced(|it| {
        it.column()?
            .type_name
            .ends_with("binary")
            .then(|| shown.line(it).replace(char::REPLACEMENT_CHARACTER, "?"))
    })
}

/// Removes the defaults that no table of a cluster can be created with. Returns a note on each.
pub(super) fn omit_unsupported_defaults(table: &mut TableEntry, name: &str) -> Vec<String> {
    let defaults = shardline_router::unsupported_defaults(&table.definition());
    let notes = defaults.into_iter().rev().map(|(column, span)| {
        let default: String = table.create.drain(span).collect();
        format!("{LOST} {default} of {name}.{column}: a cluster does not support it; INSERT must give the value")
    });
    notes.collect()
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

/// Leaves a unique key to `CREATE TABLE` if that also creates a later one. The order of their creation
/// decides which row an upsert updates.
pub(super) fn keep_order_of_unique_keys(table: &mut TableEntry) {
    let keys = table.definition().keys();
    let is_deferred = |name: &String| table.global_indexes.iter().any(|it| it.name == *name);
    let last = keys.iter().rposition(|key| key.is_unique && !is_deferred(&key.name));
    let earlier = &keys[..last.unwrap_or(0)];
    table.global_indexes.retain(|it| it.repeats || earlier.iter().all(|key| key.name != it.name));
}

/// Gives a table another distribution clause.
pub(super) fn set_clause(table: &mut TableEntry, clause: &str) {
    table.create = match table.clause.replace(clause.to_owned()) {
        Some(old) => table.create.replacen(&carrier(&old), &carrier(clause), 1),
        None => {
            let (body, options) =
                table.create.split_at(table.create.len() - table.definition().tail().len());
            format!("{body} {}{options}", carrier(clause))
        }
    };
}

/// The end of the clause of a table in `database` that is colocated with `with`.
pub(super) fn colocation(database: &str, with: &TableEntry) -> String {
    match with.database == database {
        true => format!(" COLOCATE ({})", render::name(&with.name)),
        false => {
            format!(" COLOCATE ({}.{})", render::name(&with.database), render::name(&with.name))
        }
    }
}

/// Removes the foreign keys, and the names of the CHECK constraints.
pub(super) fn unnamed_checks(shown: &ShownTable<'_>) -> String {
    let lines = shown.elements.iter().filter_map(|element| match element.kind {
        ElementKind::ForeignKey(_) => None,
        ElementKind::Check { start, .. } => Some(&shown.text[start..element.span.end]),
        _ => Some(shown.line(element)),
    });
    shown.with_lines(&Vec::from_iter(lines))
}

/// Adapts a `CREATE TABLE` to the current shards, replacing missing ones round-robin. Unique global
/// indexes become plain keys until the rows are loaded.
pub(super) fn adapt_create_table(table: &TableEntry, before: &[String], now: &[String]) -> String {
    let shown = table.definition();
    let lines = shown.elements.iter().filter_map(|element| {
        match element
            .index()
            .filter(|key| global_indexes(table).iter().any(|it| it.name == key.name))
        {
            // For a long column, the global index adds its own key on a prefix.
            Some(key) if key.parts.iter().any(|(_, prefix)| *prefix > 0) => None,
            Some(_) => Some(shown.line(element).trim_start_matches("UNIQUE ")),
            None => Some(shown.line(element)),
        }
    });
    let mut create = shown.with_lines(&Vec::from_iter(lines));
    // A server may print the name in lower case.
    create.replace_range(shown.name.span.clone(), &quote_identifier(&table.name));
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
        let table = TableEntry {
            name: "t".into(),
            create,
            clause: Some(clause.into()),
            ..TableEntry::default()
        };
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
