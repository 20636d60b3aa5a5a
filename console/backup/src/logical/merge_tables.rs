//! A MERGE table may be on other shards than its members, where it finds none of their rows. A proxy
//! refuses to create such a table, but the backup must still restore, so it gets no members.

use super::{manifest::TableEntry, session::Session};
use shardline_admin::error::OperationError;
use shardline_model::{
    er,
    sql::{quote_identifier, quote_qualified},
};
use shardline_syntax::ddl::ShownTable;

fn union_of(create: &str) -> Option<&str> {
    ShownTable::parse(create).option("UNION").map(|it| &create[it.span.clone()])
}

/// The definition of a MERGE table with an empty `UNION`; `None` for another table.
pub(super) fn without_members(create: &str) -> Option<String> {
    let mut emptied = create.to_owned();
    emptied.replace_range(ShownTable::parse(create).option("UNION")?.span.clone(), "UNION=()");
    Some(emptied)
}

/// Whether a proxy has refused the members of a MERGE table.
pub(super) fn is_misplaced(error: &OperationError) -> bool {
    error.server_number() == Some(er::NOT_SUPPORTED_YET)
}

/// The note for a table whose members were refused.
pub(super) fn lost_members(table: &TableEntry) -> String {
    format!(
        "MERGE table {} has no members, because they are on other shards; create it again beside them, with {}",
        table.full_name(),
        union_of(&table.create).unwrap_or_default()
    )
}

/// Gives the MERGE tables among `tables` their members. Returns notes.
pub(super) async fn set_members(
    session: &mut Session,
    tables: &[TableEntry],
) -> Result<Vec<String>, OperationError> {
    let mut notes = Vec::new();
    for table in tables {
        let Some(union) = union_of(&table.create) else { continue };
        let name = quote_qualified(&table.database, &table.name);
        session.run(&format!("USE {}", quote_identifier(&table.database))).await?;
        match session.alter(&format!("ALTER TABLE {name} {union}")).await {
            Err(error) if is_misplaced(&error) => notes.push(lost_members(table)),
            altered => altered?,
        }
    }
    Ok(notes)
}
