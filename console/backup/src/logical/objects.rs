//! Reads all views and stored programs of databases, and creates them in an order that works. Backups,
//! server dumps and new shards share it.

mod references;
mod stand_ins;
pub(crate) mod unprintable;

use super::{manifest::DefinitionEntry, part::SETTINGS, session::Session};
use references::References;
use shardline_admin::error::OperationError;
use shardline_codec::object::{self, Destination};
pub use shardline_codec::object::{KINDS, list_sql};
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
    sql::{quote_identifier, quote_string},
};
use stand_ins::StandIns;

/// Added to the default SQL mode, in turn, for a program whose mode is unknown.
const SYNTAX_MODES: [&str; 4] = ["", ",ANSI_QUOTES", ",NO_BACKSLASH_ESCAPES", ",ORACLE"];

/// Reads the objects of `databases` from a server, in the order for [`create`]. Omits its events,
/// which belong to that server alone.
///
/// # Errors
/// A query fails, or the account may not see a definition.
pub async fn read(
    server: &mut Session,
    catalog: &Catalog,
    databases: &[String],
) -> Result<Vec<DefinitionEntry>, OperationError> {
    let mut all =
        read_verbatim(server, catalog, &KINDS, databases, |kind, _, _| kind != "EVENT").await?;
    // A trigger runs as the backend account, whose host may differ between servers.
    all.iter_mut().filter(|it| it.kind == "TRIGGER").for_each(|it| it.set_definer(""));
    Ok(all)
}

/// The names of the triggers whose tables the cluster does not serve from `shard`, or from any.
///
/// # Errors
/// A query fails.
pub async fn stray_triggers(
    server: &mut Session,
    shard: Option<ShardId>,
    catalog: &Catalog,
    database: &str,
) -> Result<Vec<String>, OperationError> {
    let list = format!(
        "SELECT trigger_name, event_object_table FROM information_schema.triggers WHERE CAST(trigger_schema AS BINARY) = {0} \
         AND event_object_schema = {0} AND @@lower_case_table_names = 0",
        quote_string(database)
    );
    let is_served = |name: &str| {
        catalog.table(database, name).is_some_and(|table| match table.kind {
            TableKind::Single { shard: owner } => shard.is_none_or(|it| it == owner),
            TableKind::Broadcast | TableKind::Sharded(_) => true,
        })
    };
    let rows = server.texts(&list).await?.into_iter();
    Ok(rows.filter(|row| !is_served(&row[1])).map(|mut row| row.swap_remove(0)).collect())
}

/// Reads the objects whose kind, database and name `is_wanted` accepts, as the server prints them.
///
/// # Errors
/// See [`read`].
pub async fn read_verbatim(
    server: &mut Session,
    catalog: &Catalog,
    kinds: &[&str],
    databases: &[String],
    is_wanted: impl Fn(&str, &str, &str) -> bool,
) -> Result<Vec<DefinitionEntry>, OperationError> {
    // A view's definition omits the current database.
    server.run("USE information_schema").await?;
    server.run("SET character_set_results = binary").await?;
    let mut all = Vec::new();
    for &kind in kinds {
        for database in databases {
            for name in server.texts(&list_sql(kind, database)).await?.concat() {
                if is_wanted(kind, database, &name) {
                    let entry = match read_one(server, kind, database, &name).await {
                        Err(error) if kind == "VIEW" => {
                            unprintable::rebuild(server, catalog, (database, &name), error).await?
                        }
                        entry => entry?,
                    };
                    if entry.create.is_empty() {
                        let message = format!(
                            "cannot read the definition of {}; check the account's privileges",
                            entry.label()
                        );
                        return Err(OperationError::failed("definition", message));
                    }
                    all.push(entry);
                }
            }
        }
    }
    Ok(all)
}

/// MySQL would omit `information_schema` from a view that reads it. Such a view is read in its own
/// database, in which it is also created.
async fn read_one(
    server: &mut Session,
    kind: &str,
    database: &str,
    name: &str,
) -> Result<DefinitionEntry, OperationError> {
    if kind == "VIEW" && !server.is_mariadb().await? {
        server.run(&format!("USE {}", quote_identifier(database))).await?;
        let view = object::read(server, kind, database, name).await;
        server.run("USE information_schema").await?;
        if view.as_ref().is_ok_and(|it| it.create.contains("`information_schema`.")) {
            return view;
        }
    }
    object::read(server, kind, database, name).await
}

/// The labels of the views and functions that an object uses, if it is a view.
pub(crate) fn dependencies(object: &DefinitionEntry) -> Vec<String> {
    let used =
        References::of(if object.kind == "VIEW" { &object.create } else { "" }, &object.database);
    let views = used.tables.into_keys().map(|name| ("VIEW", name));
    let all = views.chain(used.functions.into_keys().map(|name| ("FUNCTION", name)));
    all.map(|(kind, (database, name))| format!("{kind} {database}.{name}")).collect()
}

/// Creates objects on a server or through a proxy, and returns the labels of those that it rejects.
/// A view on something that no longer exists is created too, by briefly changing `databases`.
///
/// # Errors
/// The connection fails.
pub async fn create(
    session: &mut Session,
    objects: &[DefinitionEntry],
    databases: &[String],
) -> Result<Vec<(String, OperationError)>, OperationError> {
    let mut rejected = Vec::new();
    for kind in KINDS {
        let mut left: Vec<_> = objects.iter().filter(|it| it.kind == kind).collect();
        // Repeat for views that use later ones.
        let mut before = usize::MAX;
        while kind == "VIEW" && left.len() < before {
            before = left.len();
            for view in std::mem::take(&mut left) {
                left.extend(create_one(session, view).await?.map(|_| view));
            }
        }
        for object in left {
            let mut stand_ins = StandIns::default();
            if kind == "VIEW"
                && let Err(error) = stand_ins.create(session, object, databases).await
            {
                tracing::warn!(view = object.label(), %error, "cannot create what a view lacks");
            }
            let rejection = create_one(session, object).await;
            stand_ins.remove(session).await?;
            rejected.extend(rejection?.map(|error| (object.label(), error)));
        }
    }
    Ok(rejected)
}

/// Creates an object under its own settings, and puts the session's back. Returns its rejection.
pub(crate) async fn create_one(
    session: &mut Session,
    object: &DefinitionEntry,
) -> Result<Option<OperationError>, OperationError> {
    if object.settings.is_none() {
        session.run(&format!("USE {}", quote_identifier(&object.database))).await?;
        let rejection = create_in_unknown_mode(session, object).await.err();
        return session.run(SETTINGS).await.map(|()| rejection);
    }
    let mut object = object.clone();
    if session.is_proxy {
        object.transcode_for_proxy(session).await?;
    }
    let query = shardline_ddl::information_schema::collation_sql(&object.database);
    let creation = object.creation(Destination {
        collation: &session.texts(&query).await?.concat().concat(),
        may_be_mariadb_proxy: session.is_proxy && session.is_mariadb().await?,
        settings: SETTINGS,
    });

    let created = async {
        for sql in &creation.before {
            session.run(sql).await?;
        }
        session.run_with_retries(&creation.create).await
    };
    let rejection = created.await.err();
    for sql in &creation.after {
        session.run(sql).await?;
    }
    Ok(rejection)
}

async fn create_in_unknown_mode(
    session: &mut Session,
    object: &DefinitionEntry,
) -> Result<(), OperationError> {
    if object.kind == "VIEW" {
        return session.run(&object.create).await;
    }
    let (usual, mut first) = (session.texts("SELECT @@global.sql_mode").await?.concat(), None);
    for mode in SYNTAX_MODES {
        let set = session.run(&format!("SET sql_mode = '{}{mode}'", usual.concat())).await;
        match if set.is_ok() { session.run(&object.create).await } else { set } {
            Ok(()) => return Ok(()),
            Err(error) => first = first.or(Some(error)),
        }
    }
    first.map_or(Ok(()), Err)
}
