//! Finds the JSON documents in a backup of MySQL that have values of types which MariaDB's text lacks.

use super::{
    manifest::TableEntry,
    progress::Progress,
    row_values::each_value,
    store::StoredBackup,
    value_search::{self, ColumnTest},
};
use shardline_admin::error::OperationError;
use shardline_codec::other_family::TYPED_JSON;
use std::sync::Arc;

/// Returns a note for each table that has one, or may have.
pub(super) async fn notes(
    kept: &Arc<StoredBackup>,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    let found = value_search::find(kept, progress, tests).await?;
    let tables = kept
        .manifest
        .tables
        .iter()
        .zip(found)
        .filter(|(it, has_any)| *has_any || computes_documents(it));
    Ok(tables
        .map(|(it, _)| format!("on these servers, TABLE {} loses {TYPED_JSON}", it.full_name()))
        .collect())
}

/// The backup cannot show the types in generated documents.
fn computes_documents(table: &TableEntry) -> bool {
    table.content.rows > 0
        && table
            .definition()
            .columns()
            .any(|it| it.type_name == "json" && it.expression().is_some())
}

fn tests(table: &TableEntry) -> Vec<ColumnTest> {
    let shown = table.definition();
    let documents = shown.columns().filter(|it| it.type_name == "json");
    documents.map(|it| (it.name.clone(), Box::new(is_typed) as _)).collect()
}

/// Reads an expression of [`shardline_codec::push_json`]: a text, and then pairs of a path and a value.
fn is_typed(literal: &[u8]) -> bool {
    let is_integer_or_double = |value: &[u8]| {
        let text = str::from_utf8(value).unwrap_or_default();
        text.parse::<i128>().is_ok()
            || (text.contains('e') && text.parse::<f64>().is_ok())
            || (text.strip_prefix("CAST(").and_then(|it| it.strip_suffix(" AS UNSIGNED)")))
                .is_some_and(|it| it.parse::<u64>().is_ok())
    };
    let arguments = literal.strip_prefix(b"JSON_REPLACE").unwrap_or_default();
    !each_value(arguments).skip(2).step_by(2).all(is_integer_or_double)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dates_decimals_and_binary_strings_count() {
        for (selected, expected) in [
            ("[1, \"2020-01-02\", 1.25]\x000[1, 0, 0]", false),
            ("[5000000000, 7, 0.12345678901234568]\x000[1, 2, 0]", false),
            ("[5000000000, 7]\x000[1, 3]", true),
            ("{\"a,'b\": 1.25}\x000[3]", true),
            ("\"2020-01-02\"\x004", true),
            ("[\"base64:type15:YQ==\"]\x000[9]", true),
        ] {
            let mut literal = Vec::new();
            shardline_codec::push_json(
                &mut literal,
                selected.as_bytes(),
                shardline_codec::push_quoted,
            );
            assert_eq!(is_typed(&literal), expected, "{}", String::from_utf8_lossy(&literal));
        }
    }
}
