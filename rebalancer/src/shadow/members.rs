//! Finds the columns whose members `INSERT .. SELECT` must copy by number. It copies them as text
//! otherwise, which is the only way to copy the error value of an ENUM in a strict mode.

use crate::{MoveError, session::Session};
use shardline_codec::definition::TableSchema;
use shardline_mysql::connection::text;
use std::collections::BTreeSet;

const WHAT: &str = "comparing the members of an ENUM";
const ER_DUPLICATED_VALUE_IN_TYPE: &str = "1291";
const PROBE: &str = "_shardline.shadow_members";

/// Returns the SET columns, which may have an empty member, and the ENUM columns with members that
/// their collation equates. The session's mode must not be strict.
pub(super) async fn numbered_columns(
    session: &mut Session,
    table: &TableSchema,
) -> Result<BTreeSet<String>, MoveError> {
    let mut names = BTreeSet::new();
    for column in &table.columns {
        let is_numbered = match column.data_type.as_str() {
            "enum" => has_equal_members(session, &column.declared_type).await?,
            other => other == "set",
        };
        names.extend(is_numbered.then(|| column.name.clone()));
    }
    Ok(names)
}

/// A server notes a duplicate member when it creates the column.
async fn has_equal_members(session: &mut Session, declared_type: &str) -> Result<bool, MoveError> {
    let sql = format!(
        "SET sql_notes = 1; CREATE TEMPORARY TABLE {PROBE} (id INT PRIMARY KEY, e {declared_type}); \
         SHOW WARNINGS"
    );
    let notes = session.one(WHAT, &sql).await?.rows;
    session.one(WHAT, &format!("DROP TEMPORARY TABLE {PROBE}")).await?;
    Ok(notes.iter().any(|note| text(note, 1).as_deref() == Some(ER_DUPLICATED_VALUE_IN_TYPE)))
}
