//! Adds foreign keys to restored tables. With `foreign_key_checks` off, a server lets a parent lose
//! the index or the column type that a key needs, but it rejects such a key as a new one.

use super::{checks::violated_check, manifest::TableEntry, session::Session, target::Target};
use shardline_admin::error::OperationError;
use shardline_model::{
    sql::{quote_identifier, quote_qualified},
    swap::Constraint,
};
use shardline_syntax::ddl::ShownTable;
use xxhash_rust::xxh3::xxh3_64;

/// MySQL's ER_FK_INCOMPATIBLE_COLUMNS, which it also gives for the parent.
const INCOMPATIBLE: &str = "ERROR 3780 ";
/// ER_TOO_LONG_IDENT. MariaDB's RENAME TABLE derives names that no statement can give.
const LONG_NAME: &str = "ERROR 1059 ";

/// Whether a server rejected a foreign key that does not fit its parent, or its name.
pub(super) fn is_malformed(error: &OperationError) -> bool {
    ["(errno: 150", "Failed to add the foreign key", INCOMPATIBLE, LONG_NAME]
        .iter()
        .any(|it| error.message.contains(it))
}

/// Reads the foreign keys of the table with this quoted name.
pub(super) async fn read(
    session: &mut Session,
    table: &str,
) -> Result<Vec<Constraint>, OperationError> {
    let mut constraints =
        ShownTable::parse(&session.show_create(table).await?).detachable_constraints(table);
    constraints.retain(|it| it.drop.starts_with("DROP FOREIGN"));
    Ok(constraints)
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
    match session.alter(&alter(constraints)).await {
        Err(error) if is_malformed(&error) || violated_check(&error.message).is_some() => {}
        added => return added.map(|()| notes),
    }
    for key in constraints {
        let shortened = with_short_name(key);
        notes.extend(
            shortened
                .iter()
                .map(|it| format!("{table} has a foreign key under a shorter name: {it}")),
        );
        let key = shortened.as_deref().unwrap_or(key);
        match session.alter(&alter(&[key])).await {
            Err(error) if is_malformed(&error) => notes.push(omission(table, key)),
            Err(error) if violated_check(&error.message).is_some() => {
                session.alter(&(alter(&[key]) + " NOT ENFORCED")).await?;
            }
            added => added?,
        }
    }
    Ok(notes)
}

/// Returns the line of a foreign key with a valid name, if its own is too long.
fn with_short_name(line: &str) -> Option<String> {
    let name = ShownTable::parse(&format!("({line})")).overlong_foreign_keys().pop()?;
    let start = String::from_iter(name.chars().take(40));
    let short = format!("{start}_{:016x}", xxh3_64(name.as_bytes()));
    Some(line.replacen(&quote_identifier(&name), &quote_identifier(&short), 1))
}

fn omission(table: &str, key: &str) -> String {
    format!(
        "{table} lacks {key}, because the parent has no matching index or column type; \
         correct the parent, then add the key"
    )
}

/// Drops the foreign key of a `restored` table that has kept its parent from being created with
/// `error`. Returns a note, or `None` if there is no such key.
pub(super) async fn drop_incompatible(
    session: &mut Session,
    target: &Target,
    (parent, restored): (&TableEntry, &[TableEntry]),
    error: &OperationError,
) -> Result<Option<String>, OperationError> {
    let catalog = target.catalog().await?;
    for child in restored.iter().filter(|_| error.message.contains(INCOMPATIBLE)) {
        let keys = catalog.table(&child.database, &child.name).map(|it| it.foreign_keys());
        let Some(key) = keys.unwrap_or_default().iter().find(|it| {
            (&it.parent_database, &it.parent_table) == (&parent.database, &parent.name)
                && error.message.contains(&format!("constraint '{}'", it.name))
        }) else {
            continue;
        };
        let table = quote_qualified(&child.database, &child.name);
        let drop = format!("DROP FOREIGN KEY {}", quote_identifier(&key.name));
        let Some(key) = child
            .definition()
            .detachable_constraints(&table)
            .into_iter()
            .find(|it| it.drop == drop)
        else {
            continue;
        };
        session.alter(&format!("ALTER TABLE {table} {drop}")).await?;
        return Ok(Some(omission(&table, &key.line)));
    }
    Ok(None)
}
