//! The foreign keys by which other databases reference the tables that a restore replaces. They are in no
//! backup, and follow the old tables when those are renamed.

use super::{foreign_keys, session::Session, target::Target};
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::Table, reserved_names::STAGED_PREFIX, sql::quote_qualified, swap::Constraint,
};
use std::collections::BTreeSet;

fn name_of(key: &Constraint) -> &str {
    key.drop.trim_start_matches("DROP FOREIGN KEY ")
}

fn spare_name(target: &Target) -> String {
    format!("{STAGED_PREFIX}{}", target.meta.catalog().epoch.0)
}

/// Fails if a key cannot reference the `new` table instead of the `old`. It tries that on an empty copy.
pub(super) async fn check(
    session: &mut Session,
    target: &Target,
    key: &Constraint,
    old: &Table,
    new: &Table,
) -> Result<(), OperationError> {
    let spare = spare_name(target);
    let copy = quote_qualified(&new.database, &spare);
    let [from, to] = [old, new].map(|it| quote_qualified(&it.database, &it.name));
    let line = key.line.replacen(name_of(key), &spare, 1).replace(&from, &to);

    session.run(&format!("CREATE TABLE {copy} LIKE {}", key.table)).await?;
    let added = session.run(&format!("ALTER TABLE {copy} ADD {line}")).await;
    session.run(&format!("DROP TABLE {copy}")).await?;
    added.map_err(|error| {
        if !foreign_keys::is_malformed(&error) {
            return error;
        }
        let message = format!(
            "in the backup, {from} lacks the index or the column type that foreign key {} of {} needs",
            name_of(key),
            key.table
        );
        OperationError::precondition("foreign_key", message)
            .hint(format!("run ALTER TABLE {} {}, then the restore again", key.table, key.drop))
    })
}

/// Makes the keys reference the tables that now have their parents' names.
pub(super) async fn repoint_all(
    session: &mut Session,
    target: &Target,
    keys: &[Constraint],
) -> Result<(), OperationError> {
    // An interrupted restore may have left a key's copy beside it.
    let is_copy = |key: &Constraint| key.drop.contains(&format!("`{STAGED_PREFIX}"));
    let unnamed = |key: &Constraint| (key.table.clone(), key.line.replacen(name_of(key), "", 1));
    let mut kept = BTreeSet::from_iter(keys.iter().filter(|it| !is_copy(it)).map(unnamed));
    for key in keys {
        if is_copy(key) && !kept.insert(unnamed(key)) {
            session.alter(&format!("ALTER TABLE {} {}", key.table, key.drop)).await?;
        } else {
            repoint(session, target, key).await?;
        }
    }
    Ok(())
}

/// Recreates a key. A copy stands in while it is dropped.
async fn repoint(
    session: &mut Session,
    target: &Target,
    key: &Constraint,
) -> Result<(), OperationError> {
    let Constraint { table, drop, line, index } = key;
    let (name, copy) = (name_of(key), format!("`{}`", spare_name(target)));
    let add = format!("ADD {line}");
    for clause in [&add.replacen(name, &copy, 1), drop, &add, &drop.replacen(name, &copy, 1)] {
        session.alter(&format!("ALTER TABLE {table} {clause}")).await?;
    }

    // A server names an implicit index after the last key that needed it.
    let recreated =
        foreign_keys::read(session, table).await?.into_iter().find(|it| it.drop == *drop);
    match index.as_ref().zip(recreated.and_then(|it| it.index)) {
        Some((old, new)) if *old != new => {
            session.alter(&format!("ALTER TABLE {table} RENAME INDEX {new} TO {old}")).await
        }
        Some(_) | None => Ok(()),
    }
}
