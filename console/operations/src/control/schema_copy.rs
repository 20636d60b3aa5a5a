//! Copies the schema (databases, empty tables, views, triggers and routines) to a new server.
//! The copy can be repeated: objects that differ are re-created.

use shardline_admin::{error::OperationError, server::Server};
use shardline_backup::logical::{
    manifest::DefinitionEntry,
    objects::{self, KINDS, list_sql},
    read_only,
    session::Session,
};
use shardline_codec::stopwords::Stopwords;
use shardline_model::{
    catalog::{Catalog, ServerAddress, TableKind},
    sql::{quote_identifier, quote_qualified},
};
use shardline_mysql::account::Account;
use shardline_syntax::ddl::ShownTable;
use std::collections::{BTreeMap, BTreeSet};

/// The definitions of copied tables, as the source and the target show them. Servers of different
/// versions show the same table differently.
pub(crate) type CopiedTables = BTreeSet<[String; 2]>;

/// Makes the schema of the target, which owns no rows, match the source. Returns `true` if a
/// broadcast table was changed, which loses its rows on the target.
pub(crate) async fn copy_schema(
    catalog: &Catalog,
    [source, target]: [&ServerAddress; 2],
    account: &Account,
    copied: &mut CopiedTables,
) -> Result<bool, OperationError> {
    let databases: Vec<String> = catalog.databases.keys().cloned().collect();
    let name = shardline_admin::server::place(target);
    refuse_other_databases(&databases, &mut Server::connect(&name, target, account).await?).await?;
    let source = &mut Session::on_server(source, account).await?;
    let target = &mut Session::on_server(target, account).await?;
    let wanted = objects::read(source, catalog, &databases).await?;
    drop_outdated(catalog, &wanted, &databases, target).await?;
    let mut lost = false;
    for database in &databases {
        for name in copy_tables(database, source, target, copied).await? {
            lost |=
                catalog.table(database, &name).is_some_and(|it| it.kind == TableKind::Broadcast);
        }
    }
    // A dropped table takes its triggers along, so look again.
    let present = objects::read(target, catalog, &databases).await?;
    let is_missing = |it: &DefinitionEntry| present.iter().all(|own| !own.is_same_object(it));
    let missing: Vec<_> = wanted.into_iter().filter(is_missing).collect();
    if let Some((object, error)) = objects::create(target, &missing, &databases).await?.first() {
        let message = format!("cannot create {object} on the new shard: {}", error.message);
        return Err(
            OperationError::failed("definition", message).hint("drop or replace it, then retry")
        );
    }
    Ok(lost)
}

/// Makes the cluster's databases read-only on the target, if they are on the source.
pub(crate) async fn copy_read_only(
    catalog: &Catalog,
    [source, target]: [&ServerAddress; 2],
    account: &Account,
) -> Result<(), OperationError> {
    let mut names = read_only::databases(&mut Session::on_server(source, account).await?).await?;
    names.retain(|it| catalog.databases.contains_key(it));
    read_only::set(&mut Session::on_server(target, account).await?, &names, true).await
}

/// Drops the views and stored programs that differ from `wanted`. Triggers fire in the order of
/// their creation, so those of a database go together.
async fn drop_outdated(
    catalog: &Catalog,
    wanted: &[DefinitionEntry],
    databases: &[String],
    target: &mut Session,
) -> Result<(), OperationError> {
    let present = objects::read(target, catalog, databases).await?;
    for object in &present {
        let is_sibling =
            |it: &&DefinitionEntry| it.kind == object.kind && it.database == object.database;
        let is_current = match object.kind.as_str() {
            "TRIGGER" => wanted.iter().filter(is_sibling).eq(present.iter().filter(is_sibling)),
            _ => wanted.contains(object),
        };
        if !is_current {
            let name = quote_qualified(&object.database, &object.name);
            target.run(&format!("DROP {} {name}", object.kind)).await?;
        }
    }
    Ok(())
}

/// Creates a database, or gives it the source's options.
pub(crate) async fn copy_database(
    database: &str,
    source: &mut Session,
    target: &mut Session,
) -> Result<(), OperationError> {
    let quoted = quote_identifier(database);
    let show = format!("SHOW CREATE DATABASE {quoted}");
    let create = source.texts(&show).await?.concat().pop().unwrap_or_default();
    target.run(&create.replacen("CREATE DATABASE", "CREATE DATABASE IF NOT EXISTS", 1)).await?;
    if target.texts(&show).await?.concat().last() != Some(&create) {
        target.run(&create.replacen("CREATE", "ALTER", 1)).await?;
    }
    Ok(())
}

/// Creates an empty table or a new sequence, and returns its definition on the source.
pub(crate) async fn copy_table(
    database: &str,
    name: &str,
    source: &mut Session,
    target: &mut Session,
) -> Result<String, OperationError> {
    let table = source.read_table(database, name).await?;
    let mut create = table.create.clone();
    // As a table, a sequence would lose its bounds and increment.
    if ShownTable::parse(&create).is_sequence {
        let show = format!("SHOW CREATE SEQUENCE {}", table.qualified());
        create = source.texts(&show).await?.concat().pop().unwrap_or(create);
    }
    target.run(&format!("USE {}", quote_identifier(database))).await?;
    let (create, rename) = ShownTable::parse(&create).defer_long_name(name);
    let stopwords = Stopwords::read(source, database, name, &table.create).await;
    let defaults = ShownTable::parse(&table.create).drop_defaults(&table.qualified());
    let create = Stopwords::around(stopwords.as_ref(), vec![create]);
    for sql in create.into_iter().chain(rename).chain(defaults) {
        target.run(&sql).await?;
    }
    Ok(table.comparable_definition())
}

/// Copies a database and its tables, and returns the names of those created or dropped.
async fn copy_tables(
    database: &str,
    source: &mut Session,
    target: &mut Session,
    copied: &mut CopiedTables,
) -> Result<Vec<String>, OperationError> {
    copy_database(database, source, target).await?;
    let quoted = quote_identifier(database);
    target.run(&format!("USE {quoted}")).await?;
    source.run(&format!("USE {quoted}")).await?;
    let (list, mut wanted, mut changed) =
        (list_sql("TABLE", database), BTreeMap::new(), Vec::new());
    for name in source.texts(&list).await?.concat() {
        wanted.insert(
            name.clone(),
            source.read_table(database, &name).await?.comparable_definition(),
        );
    }
    for name in target.texts(&list).await?.concat() {
        let own = target.read_table(database, &name).await?.comparable_definition();
        if wanted.get(&name).is_some_and(|it| *it == own || copied.contains(&[it.clone(), own])) {
            wanted.remove(&name);
        } else {
            target.run(&format!("DROP TABLE {}", quote_identifier(&name))).await?;
            changed.push(name);
        }
    }
    for name in wanted.into_keys() {
        let original = copy_table(database, &name, source, target).await?;
        copied
            .insert([original, target.read_table(database, &name).await?.comparable_definition()]);
        changed.push(name);
    }
    Ok(changed)
}

/// The kind and name of every table, view and stored program in a database.
pub(crate) async fn objects(
    database: &str,
    server: &mut Server,
) -> Result<Vec<(&'static str, String)>, OperationError> {
    let mut all = Vec::new();
    for kind in ["TABLE"].into_iter().chain(KINDS) {
        let names = server.texts(&list_sql(kind, database)).await?;
        all.extend(names.into_iter().flatten().map(|name| (kind, name)));
    }
    Ok(all)
}

/// Refuses a server that has tables in databases which the cluster does not have. Changes nothing.
pub(crate) async fn refuse_other_databases(
    databases: &[String],
    target: &mut Server,
) -> Result<(), OperationError> {
    for row in target.texts("SELECT schema_name FROM information_schema.schemata").await? {
        let name = row.into_iter().next().unwrap_or_default();
        let system = ["information_schema", "performance_schema", "mysql", "sys", "_shardline"];
        if system.contains(&name.to_ascii_lowercase().as_str()) || databases.contains(&name) {
            continue;
        }
        let list = format!("{} LIMIT 1", list_sql("TABLE", &name));
        if !target.rows(&list).await?.is_empty() {
            return Err(OperationError::precondition(
                "not_empty",
                format!("the new server has tables in database {name}, unknown to the cluster"),
            )
            .hint("use an empty server, or drop that database there if an earlier attempt has left it"));
        }
    }
    Ok(())
}

/// SQL list of the system schemas and Shardline's own schema.
pub(crate) const NOT_OURS: &str =
    "('information_schema', 'performance_schema', 'mysql', 'sys', '_shardline')";
