//! Chooses the catalog that a statement is planned with during an import. No I/O.

use crate::Imports;
use shardline_backend::import_sources::source_shard;
use shardline_model::{
    catalog::{Catalog, Database, Table, TableKind},
    details::TableDetails,
    id::{Epoch, ShardId, TableId},
    import::{ImportRoute, Side},
};
use shardline_router::{named_tables::NamedTables, plan::TableName, view::SessionView};
use std::{collections::BTreeMap, sync::Arc};

/// Marks the `planned` epoch of a source's catalog, which is the plan cache key.
const OF_SOURCE: u64 = 1 << 62;
/// The id of the tables that only the source has.
const UNKNOWN_TABLE: TableId = TableId(1 << 62);

type Databases = BTreeMap<String, Arc<Database>>;

/// One unfinished import.
#[derive(Debug)]
pub(crate) struct Import {
    pub(crate) route: ImportRoute,
    /// The version of its route.
    pub(crate) since: Epoch,
    /// Its databases, with every table on the source.
    on_source: Databases,
    /// Those of its databases that have triggers, without them.
    without_triggers: Databases,
}

/// What the choice needs to know about a session.
#[derive(Clone, Copy)]
pub struct SessionFacts<'a> {
    /// Its default database and SQL mode.
    pub view: SessionView<'a>,
    /// The shards and sources of its transaction.
    pub branches: &'a [ShardId],
    /// Those of them that it has written.
    pub writers: &'a [ShardId],
    /// Whether it has a temporary table of this name.
    pub is_temporary: &'a dyn Fn(&TableName) -> bool,
    /// Whether a source would show it rows of this table that only the import's account may see.
    pub would_reveal: &'a dyn Fn(&TableName) -> bool,
}

/// The source that is the only shard of `catalog`, if it is a source's catalog.
pub fn source_of(catalog: &Catalog) -> Option<ShardId> {
    catalog.shards.keys().next().copied().filter(|shard| shard.is_import_source())
}

fn map_tables(database: &Database, change: impl Fn(&Table) -> Table) -> Database {
    let tables = database.tables.iter().map(|(name, it)| (name.clone(), Arc::new(change(it))));
    Database { tables: tables.collect(), ..database.clone() }
}

/// A table that only the source has.
pub(crate) fn unknown_table(name: &TableName, shard: ShardId) -> Table {
    Table {
        id: UNKNOWN_TABLE,
        database: name.database.clone(),
        name: name.table.clone(),
        kind: TableKind::Single { shard },
        columns: Vec::new(),
        unique_keys: Vec::new(),
        auto_increment: None,
        view: None,
        definer: None,
        details: Some(Arc::default()),
    }
}

impl Import {
    pub(crate) fn new(route: ImportRoute, since: Epoch, catalog: &Catalog) -> Self {
        let (mut on_source, mut without_triggers) = (Databases::new(), Databases::new());
        let shard = route.source_id();
        for name in &route.databases {
            let (tables, collation) = Default::default();
            let empty = Database { name: name.clone(), home: shard, collation, tables };
            let database = catalog.databases.get(name).map_or(&empty, |it| it);
            // The source enforces its foreign keys and fires its triggers.
            let mut moved = map_tables(database, |table| Table {
                kind: TableKind::Single { shard },
                details: table.details.as_ref().map(|_| Arc::default()),
                ..table.clone()
            });
            moved.home = shard;
            on_source.insert(name.clone(), Arc::new(moved));
            if database.tables.values().any(|table| !table.triggers().is_empty()) {
                let strip = |it: &Arc<TableDetails>| {
                    Arc::new(TableDetails { triggers: Vec::new(), ..TableDetails::clone(it) })
                };
                let stripped = map_tables(database, |table| Table {
                    details: table.details.as_ref().map(strip),
                    ..table.clone()
                });
                without_triggers.insert(name.clone(), Arc::new(stripped));
            }
        }
        Self { route, since, on_source, without_triggers }
    }

    /// Whether a statement names a table or a function in another database of the cluster. The source may
    /// have an abandoned copy of it, even if the cluster has dropped its own.
    pub(crate) fn lacks_any(
        &self,
        names: &NamedTables,
        view: &SessionView<'_>,
        cluster: &Catalog,
    ) -> bool {
        let tables = names.tables.iter().map(|it| (&it.database, &it.table));
        let mut all = tables.chain(names.calls.iter().map(|it| (&it.0, &it.1)));
        all.any(|(database, name)| {
            // A name in the default database may also be a CTE or a built-in function.
            let exists = || {
                cluster.table(database, name).is_some()
                    || cluster.function(database, name).is_some()
            };
            self.lacks(database, cluster) && (view.database != Some(database) || exists())
        })
    }

    fn lacks(&self, database: &str, cluster: &Catalog) -> bool {
        !self.route.has(database) && cluster.databases.contains_key(database)
    }

    /// Builds the source's catalog. It has all `named` tables, as the copy's schema may be behind.
    fn source_catalog(&self, base: Arc<Catalog>, named: &[TableName]) -> Catalog {
        let (shard, mut databases) = (self.route.source_id(), self.on_source.clone());
        for name in named {
            let found = databases.get_mut(&name.database);
            let Some(found) = found.filter(|it| !it.tables.contains_key(&name.table)) else {
                continue;
            };
            Arc::make_mut(found)
                .tables
                .insert(name.table.clone(), Arc::new(unknown_table(name, shard)));
        }
        Catalog {
            version: base.version,
            epoch: base.epoch,
            planned: Epoch(OF_SOURCE | u64::from(self.route.id) << 40 | base.planned.0),
            shards: [(shard, Arc::new(source_shard(&self.route)))].into(),
            databases,
            users: base.users.clone(),
            table_locks: base.table_locks.clone(),
            records: base.records.clone(),
            under: Some(base),
            ..Catalog::default()
        }
    }
}

impl Imports {
    pub(crate) fn of_database(&self, database: &str) -> Option<&Import> {
        self.all.iter().find(|import| import.route.has(database))
    }

    /// The routes of the imports whose statements pass through.
    pub fn passing(&self) -> impl Iterator<Item = &ImportRoute> {
        self.all.iter().map(|import| &import.route).filter(|route| route.is_passing())
    }

    /// Returns the source's catalog if a client's statement passes through.
    pub fn passing_catalog(
        &self,
        base: &Arc<Catalog>,
        sql: &[u8],
        session: SessionFacts<'_>,
    ) -> Option<Arc<Catalog>> {
        let mut passing = self.all.iter().filter(|import| import.route.is_passing()).peekable();
        passing.peek()?;
        let names = NamedTables::of(sql, &session.view)?;
        let NamedTables { tables, qualifiers, strings, is_definition, .. } = &names;
        let shows_other =
            names.shown_database.as_ref().is_some_and(|it| self.of_database(it).is_none());
        let is_of_cluster = |it| (session.is_temporary)(it) || (session.would_reveal)(it);
        if *is_definition || shows_other || tables.iter().any(is_of_cluster) {
            return None;
        }
        // Other names are those of system tables, which the source has too, or of CTEs.
        let mut own = tables.iter().filter(|TableName { database, table }| {
            self.of_database(database).is_some() || base.table(database, table).is_some()
        });
        let import = match own.next() {
            Some(first) => passing
                .find(|import| import.route.has(&first.database))
                .filter(|import| own.all(|table| import.route.has(&table.database))),
            None => passing.find(|import| {
                // A qualifier may be that of a routine, and a string may select rows of a system table.
                let is_about_other =
                    qualifiers.iter().chain(strings).any(|it| import.lacks(it, base));
                let route = &import.route;
                let is_current = session.branches.contains(&route.source_id())
                    || (session.writers.is_empty()
                        && session.view.database.is_some_and(|name| route.has(name)));
                qualifiers.iter().any(|name| route.has(name)) || (is_current && !is_about_other)
            }),
        };
        let import = import.filter(|import| !import.lacks_any(&names, &session.view, base))?;
        Some(Arc::new(import.source_catalog(base.clone(), tables)))
    }

    /// Returns the catalog of the sessions that apply a source's changes, whose triggers have
    /// already fired there. It shares cached plans with clients, as these cannot write the tables.
    pub fn applier_catalog(&self, base: Arc<Catalog>) -> Arc<Catalog> {
        let following = self.all.iter().filter(|import| import.route.serving == Side::Source);
        let mut stripped = following.flat_map(|it| it.without_triggers.clone()).peekable();
        if stripped.peek().is_none() {
            return base;
        }
        let mut catalog = Catalog::clone(&base);
        catalog.databases.extend(stripped);
        catalog.under = Some(base);
        Arc::new(catalog)
    }
}
