//! Names what a backup lacks of its tables, from its manifest alone. No I/O.

use super::{
    create_table::{elements, is_versioned},
    manifest::{Manifest, TableEntry},
};

/// Character sets whose text survives a conversion to UTF-8 and back, by prefix.
const CONVERTIBLE: [&str; 5] = ["utf", "ucs2", "latin1", "ascii", "binary"];

/// One entry for each table with a loss, as `database.table (what is missing)`.
pub fn losses(manifest: &Manifest) -> Vec<String> {
    let of_table = |table: &TableEntry| {
        let (create, is_old) = (&table.create, !manifest.is_exact());
        let mut sets =
            ["CHARACTER SET ", "CHARSET="].iter().flat_map(|it| create.split(it).skip(1));
        let is_replaced = |line: &str| {
            let literals = line.split(" COMMENT '").next().and_then(|it| it.split_once('\''));
            literals.is_some_and(|it| it.1.contains(['?', char::REPLACEMENT_CHARACTER]))
        };
        let checks = [
            (is_versioned(create) && !table.history, "row history"),
            (
                is_old && may_depend_on_time_zone(create),
                "the time zone of stored generated columns",
            ),
            (
                is_old && sets.any(|set| !CONVERTIBLE.iter().any(|it| set.starts_with(it))),
                "any characters that do not convert to Unicode and back",
            ),
            (
                is_old && elements(create).any(is_replaced),
                "any characters of defaults and members that show as ?",
            ),
        ];
        let lost: Vec<_> = checks.iter().filter(|it| it.0).map(|it| it.1).collect();
        (!lost.is_empty()).then(|| format!("{} ({})", table.full_name(), lost.join("; ")))
    };
    manifest.tables.iter().filter_map(of_table).collect()
}

/// Whether rebuilding a table may change its stored generated columns.
pub(super) fn may_depend_on_time_zone(create: &str) -> bool {
    create.contains(") STORED") && ["timestamp", "unixtime"].iter().any(|it| create.contains(it))
}
