//! Names what a backup lacks of its tables. No I/O.

use super::{
    checkpoint::Checkpoint,
    manifest::{Manifest, TableEntry},
    replace::DISPLACED_PREFIX,
};
use shardline_model::{catalog::Catalog, import::Side};
use shardline_syntax::ddl::{AttributeKind, Column, ShownTable};

/// Character sets whose text survives a conversion to UTF-8 and back, by prefix.
const CONVERTIBLE: [&str; 5] = ["utf", "ucs2", "latin1", "ascii", "binary"];

/// One entry for each table with a loss, as `database.table (what is missing)`.
pub fn losses(manifest: &Manifest) -> Vec<String> {
    let of_table = |table: &TableEntry| {
        let (shown, is_old) = (table.definition(), !manifest.is_exact());
        let attributes = shown.columns().flat_map(|column| &column.attributes);
        let mut sets = attributes
            .filter_map(
                |it| if let AttributeKind::Charset(name) = &it.kind { Some(name) } else { None },
            )
            .chain(shown.option("CHARSET").map(|option| &option.value));
        let is_replaced = |column: &Column| {
            let mut literals = column.members().iter().cloned().chain(column.default_literal());
            literals.any(|span| shown.text[span].contains(['?', char::REPLACEMENT_CHARACTER]))
        };
        let checks = [
            (shown.is_versioned() && !table.history, "row history"),
            (
                is_old && may_depend_on_time_zone(&shown),
                "the time zone of stored generated columns",
            ),
            (
                is_old && sets.any(|set| !CONVERTIBLE.iter().any(|it| set.starts_with(it))),
                "any characters that do not convert to Unicode and back",
            ),
            (
                is_old && shown.columns().any(is_replaced),
                "any characters of defaults and members that show as ?",
            ),
        ];
        let lost: Vec<_> = checks.iter().filter(|it| it.0).map(|it| it.1).collect();
        (!lost.is_empty()).then(|| format!("{} ({})", table.full_name(), lost.join("; ")))
    };
    manifest.tables.iter().filter_map(of_table).collect()
}

/// One such entry for each of `databases` (all if empty) that an import or a restore has not completed.
pub fn unfinished_databases(catalog: &Catalog, databases: &[String]) -> Vec<String> {
    let routes = catalog.import_routes().filter(|(route, _)| route.serving == Side::Source);
    let imported = routes
        .flat_map(|(route, _)| route.databases)
        .map(|name| (name, "any rows that its import had not copied yet"));
    let exchanged = catalog
        .databases
        .values()
        .filter(|it| it.tables.keys().any(|name| name.starts_with(DISPLACED_PREFIX)));
    let restored = exchanged.map(|it| {
        (
            it.name.clone(),
            "any constraints and stored programs that its unfinished restore had not created yet",
        )
    });
    let unfilled = Checkpoint::unfilled_databases(catalog).into_iter();
    imported
        .chain(
            unfilled.map(|name| (name, "any rows that its unfinished restore had not loaded yet")),
        )
        .chain(restored)
        .filter(|(name, _)| databases.is_empty() || databases.contains(name))
        .map(|(name, missing)| format!("{name} ({missing})"))
        .collect()
}

/// Whether rebuilding a table may change its stored generated columns.
fn may_depend_on_time_zone(table: &ShownTable<'_>) -> bool {
    table.columns().any(|column| column.has(&AttributeKind::Stored))
        && ["timestamp", "unixtime"].iter().any(|it| table.text.contains(it))
}

/// Whether another session may compute other values for the table's generated columns.
pub(super) fn may_depend_on_session(table: &ShownTable<'_>) -> bool {
    table.columns().any(|it| it.has(&AttributeKind::Stored)) || table.subtracts_unsigned()
}

/// The note for a loaded table with [`ShownTable::has_limited_history_partitions`].
pub fn history_partitions_note(table: &str) -> String {
    format!(
        "the copied history of {table} is all in its first partition, where MariaDB puts it; \
         remove old versions with DELETE HISTORY, since DROP PARTITION removes others than on the original"
    )
}
