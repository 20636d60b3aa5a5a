//! Narrows a backup's manifest to some of its tables. No I/O.

use super::{
    create_table::unnamed_checks,
    manifest::{DefinitionEntry, Manifest, TableEntry},
};
use shardline_admin::error::OperationError;
use shardline_model::{catalog::Catalog, sql::quote_identifier};
use shardline_syntax::{ddl::ShownTable, trigger::with_database_collation};

/// Keeps only `tables`, which are `database.table` names, and their triggers. With `rename`, the one
/// table gets that name in its database, and has no foreign keys or triggers.
///
/// # Errors
/// The backup lacks one of the tables, or `rename` is given for other than one table with its own rows.
pub fn select(
    manifest: &mut Manifest,
    tables: &[String],
    rename: Option<&str>,
    catalog: &Catalog,
) -> Result<(), OperationError> {
    if rename.is_some() && tables.len() != 1 {
        return Err(OperationError::usage(
            "a new name needs exactly one table: --table database.table",
        ));
    }
    if tables.is_empty() {
        return Ok(());
    }
    if let Some(name) =
        tables.iter().find(|name| manifest.tables.iter().all(|it| it.full_name() != **name))
    {
        return Err(OperationError::not_found("table in the backup", name)
            .hint("use the form database.table"));
    }
    manifest.tables.retain(|table| tables.contains(&table.full_name()));
    let kept = &mut manifest.tables;
    manifest.databases.retain(|database| kept.iter().any(|it| it.database == database.name));
    manifest
        .definitions
        .retain(|one| rename.is_none() && kept.iter().any(|it| is_trigger_of(one, it)));
    for trigger in &mut manifest.definitions {
        let current = catalog.databases.get(&trigger.database).map(|it| it.collation.as_str());
        keep_inherited_collation(trigger, current, manifest.is_mariadb);
    }
    if let Some((table, name)) = kept.first_mut().zip(rename) {
        if !table.definition().has_own_rows() {
            let message = format!(
                "{} has no rows of its own, so its copy would show and change current ones",
                table.full_name()
            );
            return Err(OperationError::precondition("engine", message)
                .hint("restore the tables that store its rows"));
        }
        table.create = renamed(&table.create, name);
        name.clone_into(&mut table.name);
    }
    Ok(())
}

/// The database is in use, so its `current` collation must not change even briefly. The trigger's text
/// therefore names the one that its variables had.
fn keep_inherited_collation(
    trigger: &mut DefinitionEntry,
    current: Option<&str>,
    is_mariadb: bool,
) {
    let Some(settings) = trigger.settings.as_mut().filter(|_| current.is_some()) else { return };
    let (inherited, sql_mode) =
        (std::mem::take(&mut settings.database_collation), settings.sql_mode.clone());
    if !inherited.is_empty() && current != Some(&inherited) {
        trigger.edit(|text| with_database_collation(text, &sql_mode, &inherited, is_mariadb));
    }
}

/// Checks that the selected tables can get their triggers and foreign keys. A renamed table has kept the
/// names of its own.
///
/// # Errors
/// A table of the cluster has one of such a name.
pub fn check_free_names(manifest: &Manifest, catalog: &Catalog) -> Result<(), OperationError> {
    for DefinitionEntry { database, name, .. } in &manifest.definitions {
        let mut tables = catalog.tables().filter(|it| it.database == *database);
        if let Some(table) = tables.find(|it| it.triggers().iter().any(|it| it.name == *name)) {
            let message = format!("trigger {database}.{name} exists, on table {}", table.name);
            return Err(OperationError::precondition("exists", message)
                .hint("restore it under another name with --as NAME, or drop that trigger first"));
        }
    }
    for TableEntry { database, create, .. } in &manifest.tables {
        for key in ShownTable::parse(create).foreign_keys(database) {
            let mut tables = catalog.tables().filter(|it| it.database == *database);
            if let Some(table) =
                tables.find(|it| it.foreign_keys().iter().any(|it| it.name == key.name))
            {
                let message =
                    format!("foreign key {database}.{} exists, on table {}", key.name, table.name);
                return Err(OperationError::precondition("exists", message)
                    .hint("restore it under another name with --as NAME, or drop that key first"));
            }
        }
    }
    Ok(())
}

fn is_trigger_of(definition: &DefinitionEntry, table: &TableEntry) -> bool {
    let words: Vec<&str> = definition.create.split_whitespace().collect();
    let is_end = |three: &[&str]| three.join(" ").eq_ignore_ascii_case("FOR EACH ROW");
    let head = words[..words.windows(3).position(is_end).unwrap_or(0)].join(" ");
    let names = [
        quote_identifier(&table.name),
        format!("\"{}\"", table.name.replace('"', "\"\"")),
        table.name.clone(),
    ];
    definition.kind == "TRIGGER"
        && definition.database == table.database
        && names
            .iter()
            .filter_map(|name| head.strip_suffix(name))
            .any(|rest| rest.ends_with([' ', '.']))
}

/// Renames a CREATE TABLE, and removes what must have a unique name in its database.
fn renamed(create: &str, name: &str) -> String {
    let shown = ShownTable::parse(create);
    let mut create = unnamed_checks(&shown);
    create.replace_range(shown.name.span.clone(), &quote_identifier(name));
    create
}
