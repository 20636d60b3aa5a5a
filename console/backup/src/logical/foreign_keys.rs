//! Adds foreign keys to restored tables. With `foreign_key_checks` off, MariaDB lets a parent lose
//! the index or the column type that a key needs, but it rejects such a key as a new one.

use super::session::Session;
use shardline_admin::error::OperationError;

/// Whether a server rejected a foreign key that does not fit its parent.
pub(super) fn is_malformed(error: &OperationError) -> bool {
    ["(errno: 150", "Failed to add the foreign key"].iter().any(|it| error.message.contains(it))
}

/// Adds constraints to a table, and returns a note for each foreign key that had to be omitted.
pub(super) async fn add(
    session: &mut Session,
    table: &str,
    constraints: &[&str],
) -> Result<Vec<String>, OperationError> {
    let alter = |added: &[&str]| format!("ALTER TABLE {table} ADD {}", added.join(", ADD "));
    let mut notes = Vec::new();
    if constraints.is_empty() {
        return Ok(notes);
    }
    match session.run(&alter(constraints)).await {
        Err(error) if is_malformed(&error) => {}
        added => return added.map(|()| notes),
    }
    for key in constraints {
        match session.run(&alter(&[key])).await {
            Err(error) if is_malformed(&error) => notes.push(format!(
                "{table} lacks {key}, because the parent has no matching index or column type; \
                 correct the parent, then add the key"
            )),
            added => added?,
        }
    }
    Ok(notes)
}
