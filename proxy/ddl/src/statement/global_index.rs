//! DDL for global indexes. An internal index table is created on every shard; from then on, DML
//! maintains it in the same transaction. Existing rows are backfilled.

use super::{
    change::{self, Additions},
    dry_run, prepare,
};
pub(crate) use crate::index_change::{
    added, attach, check_cascades, described, dropped, filled, is_one,
};
use crate::{
    DdlExecutor, DdlSession,
    job::of_state,
    logged,
    shard::triggers,
    spec::{SchemaChangeSpec, full_name},
    unique,
};
use shardline_backend::state::{Names, SessionState};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Catalog, global_index::GlobalIndex, id::Incarnation, schema::NewSchemaChange,
    sql::quote_identifier,
};
use shardline_router::plan::{Ddl, DdlKind, TableName};
use shardline_syntax::ddl::{Key, ShownTable};
use std::time::Instant;

/// Adds global indexes to an existing table, all or none. A unique index fails on duplicates.
pub async fn add_global_indexes(
    session: &mut impl DdlSession,
    name: &TableName,
    keys: &[Key],
    deadline: Instant,
) -> Result<(), Failure> {
    let (mut indexes, mut local_keys) = (Vec::new(), Vec::new());
    let built = async {
        for key in keys {
            indexes.push((add_empty_index(session, name, key, deadline).await?, key));
        }
        build_indexes(session, name, &indexes, &mut local_keys, deadline).await
    };
    let built = built.await;
    // The failure may be that the statement's time is over.
    let deadline = change::schema_deadline(session.exec());
    for (_, key) in indexes.iter().filter(|_| built.is_err()) {
        session.exec().registration().kill.rearm();
        apply_until_done(session, |catalog| dropped(catalog, name, &key.name), deadline).await?;
    }
    for key in local_keys.iter().filter(|_| built.is_err()) {
        let clause = format!("DROP INDEX {}", quote_identifier(key));
        let logged = logged::of_table(name, &format!("ALTER TABLE {} {clause}", full_name(name)));
        // A foreign key needs one that has replaced its own index.
        if let Err(error) =
            alter_with(session, name, &clause, Additions { logged, backfills: &[] }, deadline).await
        {
            tracing::warn!(key, ?error, "keeping the shards' key of a global index that failed");
        }
    }
    built
}

/// Starts the maintenance of a global index. It is dropped again unless a backfill follows.
async fn add_empty_index(
    session: &mut impl DdlSession,
    name: &TableName,
    key: &Key,
    deadline: Instant,
) -> Result<GlobalIndex, Failure> {
    loop {
        let catalog = Catalog::clone(&session.exec().catalog());
        let check = catalog.check_table_not_moving(&name.database, &name.table);
        check.map_err(|error| SqlError::table_moves(error.to_string()))?;
        let table = catalog.table(&name.database, &name.table);
        let table = table.ok_or_else(|| SqlError::no_such_table(&name.database, &name.table))?;
        if table.sharding().is_none() {
            let reason =
                format!("table '{}' is not sharded, so it needs no global index", table.name);
            return Err(SqlError::invalid_sharding(reason + "; use an ordinary index").into());
        }
        let shard = prepare::first_shard(&catalog)?;
        triggers::check_all_recorded(
            session.exec().cluster(),
            shard,
            &[name],
            "staged writes would not fire it",
        )
        .await?;
        check_cascades(
            &catalog,
            name,
            &dry_run::definition_text(session.exec_mut(), shard, name).await?,
        )?;
        let index =
            GlobalIndex { filling: true, ..described(table, key, &table.key_column_names())? };
        if change::apply_prerequisite(
            session.exec_mut(),
            added(&catalog, table, index.clone())?,
            deadline,
        )
        .await?
        {
            return Ok(index);
        }
    }
}

/// Adds the local indexes with which each shard finds its own rows, and backfills the global ones.
/// If it can be undone, both are one schema change, so that another proxy can complete it or roll it
/// back. `local_keys` gets the names of the local indexes that stay if a later backfill fails.
async fn build_indexes(
    session: &mut impl DdlSession,
    table: &TableName,
    indexes: &[(GlobalIndex, &Key)],
    local_keys: &mut Vec<String>,
    deadline: Instant,
) -> Result<(), Failure> {
    let (mut local, mut shown, mut names, mut made_unique) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (index, key) in indexes {
        let existing = shards_key(session, table, index).await?.filter(|it| it.parts == key.parts);
        let declared = existing.as_ref().unwrap_or(key).line.as_str();
        let line = unique::plain_line(index, Some(declared).filter(|line| !line.is_empty()));
        let add = match index.unique {
            true => format!("ADD {}", unique::shown_line(index, Some(&line))),
            false => format!("ADD {line}"),
        };
        let becomes_unique = index.unique && !existing.as_ref().is_some_and(|it| it.is_unique);
        let replace =
            becomes_unique.then(|| format!("DROP INDEX {}, {add}", quote_identifier(&index.name)));
        made_unique.extend(replace.clone());
        if existing.is_some() {
            shown.extend(replace);
            continue;
        }
        shown.push(add);
        names.push(index.name.clone());
        local.push(format!("ADD {line}"));
    }
    let backfills = Vec::from_iter(indexes.iter().map(|(_, key)| (table, key.name.as_str())));
    if !local.is_empty() {
        let sql = format!("ALTER TABLE {} {}", full_name(table), shown.join(", "));
        let additions = Additions { logged: logged::of_table(table, &sql), backfills: &backfills };
        alter_with(session, table, &local.join(", "), additions, deadline).await?;
        *local_keys = names;
    }
    for (at, (_, name)) in backfills.iter().enumerate() {
        let catalog = session.exec().catalog();
        let found = catalog.table(&table.database, &table.table);
        let index = found.and_then(|found| catalog.global_index(found, name));
        let is_filled = index.is_some_and(|index| !index.filling);
        drop(catalog);
        if !is_filled {
            // So far, the cluster binlog has only the local indexes.
            let sql = format!("ALTER TABLE {} {}", full_name(table), made_unique.join(", "));
            let is_due = at + 1 == backfills.len() && !made_unique.is_empty();
            let logged = logged::of_table(table, &sql).filter(|_| is_due);
            let fill = |catalog: &Catalog| {
                Ok(SchemaChangeSpec { logged: logged.clone(), ..filled(catalog, table, name)? })
            };
            apply_until_done(session, fill, deadline).await?;
        }
    }
    Ok(())
}

async fn apply_until_done(
    session: &mut impl DdlSession,
    prepare: impl Fn(&Catalog) -> Result<SchemaChangeSpec, SqlError>,
    deadline: Instant,
) -> Result<(), Failure> {
    loop {
        let wanted = prepare(&session.exec().catalog())?;
        if change::apply(session.exec_mut(), wanted, deadline).await? {
            return Ok(());
        }
    }
}

/// Returns the shards' index with a global index's name.
async fn shards_key(
    session: &mut impl DdlSession,
    table: &TableName,
    index: &GlobalIndex,
) -> Result<Option<Key>, Failure> {
    let shard = prepare::first_shard(&session.exec().catalog())?;
    let keys =
        ShownTable::parse(&dry_run::definition_text(session.exec_mut(), shard, table).await?)
            .keys();
    Ok(keys.into_iter().find(|key| key.name.eq_ignore_ascii_case(&index.name)))
}

/// Runs an ALTER TABLE that the cluster binlog does not get.
pub(super) async fn alter(
    session: &mut impl DdlSession,
    table: &TableName,
    clauses: &str,
    deadline: Instant,
) -> Result<(), Failure> {
    alter_with(session, table, clauses, Additions { logged: None, backfills: &[] }, deadline).await
}

async fn alter_with(
    session: &mut impl DdlSession,
    table: &TableName,
    clauses: &str,
    additions: Additions<'_>,
    deadline: Instant,
) -> Result<(), Failure> {
    let shard = prepare::first_shard(&session.exec().catalog())?;
    let kept =
        crate::shard::exact_definition::kept_defaults(session.exec().cluster(), shard, table)
            .await?;
    let sql = format!("ALTER TABLE {} {clauses}{kept}", full_name(table));
    let kind = DdlKind::AlterTable { table: table.clone(), renamed: None };
    change::change_schema_as(session, &Ddl { kind, sql: sql.into_bytes() }, additions, deadline)
        .await
}

/// After a reshard, leaves to the shards the unique keys that they can now enforce themselves.
pub async fn drop_needless_indexes(
    session: &mut impl DdlSession,
    name: &TableName,
    deadline: Instant,
) -> Result<(), Failure> {
    let catalog = Catalog::clone(&session.exec().catalog());
    let Some(table) = catalog.table(&name.database, &name.table) else { return Ok(()) };
    for index in catalog.unique_global_indexes(table.id) {
        let Some(key) = shards_key(session, name, index).await? else { continue };
        // The ALTER TABLE for an earlier index may have dropped this one too.
        let is_gone = !session.exec().catalog().is_global_index(index.table);
        if is_gone || !key.covers(&table.key_column_names()) {
            continue;
        }
        if key.is_unique {
            apply_until_done(session, |catalog| dropped(catalog, name, &index.name), deadline)
                .await?;
        } else {
            let line = unique::shown_line(index, Some(&key.line));
            alter(
                session,
                name,
                &format!("DROP INDEX {}, ADD {line}", quote_identifier(&key.name)),
                deadline,
            )
            .await?;
        }
    }
    Ok(())
}

/// Builds the schema change that drops a global index whose backfill was abandoned.
pub fn abandoned(
    catalog: &Catalog,
    index: &GlobalIndex,
    owner: Incarnation,
) -> Option<NewSchemaChange> {
    let table = catalog.table_by_id(index.of)?;
    let name = TableName { database: table.database.clone(), table: table.name.clone() };
    let state = SessionState::new(Names::utf8mb4(), None);
    Some(dropped(catalog, &name, &index.name).ok()?.asked_by(owner, of_state(&state), catalog))
}
