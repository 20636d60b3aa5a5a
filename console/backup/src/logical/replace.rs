//! Replaces the contents of databases in a restore. The backup's tables are loaded under temporary
//! names beside the old ones, and one `RENAME TABLE` exchanges them all. The old ones go last.

use super::{
    counters,
    create_table::{colocation, set_clause, unnamed_checks},
    foreign_keys,
    losses::may_depend_on_session,
    manifest::{Manifest, TableEntry},
    merge_tables,
    objects::stray_triggers,
    outside_keys,
    restore::SINGLE,
    session::Session,
    target::Target,
};
use shardline_admin::error::OperationError;
use shardline_model::import::Side;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::TableId,
    reserved_names::{STAGED_PREFIX, is_index_table, is_staged},
    schema::SchemaObject,
    sql::{quote_identifier, quote_qualified, quote_string},
    swap::Constraint,
};
use shardline_syntax::ddl::Element;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Name prefix of a table that a restore has replaced.
pub const DISPLACED_PREFIX: &str = "_shardline_old_";
/// Maximum characters in such a name. Servers derive constraint names of up to 64 from it.
const NAME_CHARS_MAX: usize = 52;
/// How long a statement waits for open transactions and for jobs, in seconds.
const LOCK_WAIT_S: u32 = 30;

/// Refuses to replace databases that a job or an import is changing.
///
/// # Errors
/// Names the job.
pub fn check_replaceable(catalog: &Catalog, databases: &[String]) -> Result<(), OperationError> {
    for name in databases {
        let moving = tables_of(catalog, name)
            .find_map(|table| catalog.check_table_not_moving(name, &table.name).err());
        let altering = catalog.schema_change_of(&SchemaObject::Database(name.clone()));
        let import = catalog.import_routes().find(|(route, _)| route.has(name));
        let reason = match (moving, altering.filter(|it| it.copy.is_some()), import) {
            (Some(error), ..) => error.to_string(),
            (_, Some(change), _) => format!("job {} is altering a table", change.job),
            (.., Some((route, _))) => format!("import {} is open", route.id),
            (None, None, None) => continue,
        };
        let message = format!("cannot replace database {name}; nothing was changed: {reason}");
        return Err(OperationError::precondition("busy", message)
            .hint("finish or cancel that first, then run the restore again"));
    }
    Ok(())
}

/// Refuses to add a table to a database that is still a copy of an import's source.
///
/// # Errors
/// Names the import.
pub fn check_not_following(catalog: &Catalog, database: &str) -> Result<(), OperationError> {
    let mut routes = catalog.import_routes().map(|(route, _)| route);
    let Some(route) = routes.find(|it| it.serving == Side::Source && it.has(database)) else {
        return Ok(());
    };
    let message = format!(
        "cannot restore a table into {database}: it follows the source of import {}",
        route.id
    );
    Err(OperationError::precondition("busy", message)
        .hint("restore the table on the source, or here after `shardline import cutover`"))
}

/// The tables and views of a database, without those of global indexes.
pub(super) fn tables_of<'c>(
    catalog: &'c Catalog,
    database: &str,
) -> impl Iterator<Item = &'c Arc<Table>> + use<'c> {
    let tables = catalog.databases.get(database).into_iter().flat_map(|it| it.tables.values());
    // An index table outlives its index for a moment.
    tables.filter(|table| !catalog.is_global_index(table.id) && !is_index_table(&table.name))
}

/// A restore that replaces existing tables.
pub(super) struct Replacement<'a> {
    target: &'a Target,
    manifest: &'a Manifest,
    databases: &'a [String],
    is_mariadb: bool,
    /// The manifest's tables under temporary names, without constraints whose names are taken.
    pub(super) staged: Vec<TableEntry>,
}

/// What the exchange has set aside. Names are quoted and qualified.
#[derive(Default)]
pub(super) struct Displaced {
    tables: Vec<String>,
    views: Vec<String>,
    /// Each old table, with the one that takes its name.
    successors: Vec<(TableId, TableId)>,
    /// The foreign keys by which tables in other databases referenced the old tables.
    references: Vec<Constraint>,
}

impl<'a> Replacement<'a> {
    /// Chooses the temporary names, and drops what an interrupted restore has loaded, unless it
    /// resumes with the tables named `resumed`.
    pub(super) async fn begin(
        target: &'a Target,
        manifest: &'a Manifest,
        databases: &'a [String],
        resumed: Vec<String>,
    ) -> Result<Self, OperationError> {
        let catalog = Catalog::clone(&target.meta.catalog());
        check_replaceable(&catalog, databases)?;
        let is_mariadb = Session::open(&target.login).await?.is_mariadb().await?;
        let mut new = Self { target, manifest, databases, is_mariadb, staged: Vec::new() };
        new.drop_tables(|table| is_staged(&table.name) && !resumed.contains(&table.name)).await?;
        new.staged = new.stage(&catalog);
        new.empty_broken_unions().await?;
        new.staged.iter_mut().zip(resumed).for_each(|(table, name)| table.name = name);
        Ok(new)
    }

    fn stage(&self, catalog: &Catalog) -> Vec<TableEntry> {
        let (originals, mut staged) = (&self.manifest.tables, self.manifest.tables.clone());
        for (at, table) in staged.iter_mut().enumerate() {
            let name = temporary_name(STAGED_PREFIX, catalog, at, &table.name);
            table.create = match self.keeps_checks(table) {
                true => unnamed_checks(&table.definition()),
                false => table
                    .definition()
                    .without(|it| it.is_foreign_key() || self.is_deferred_check(it)),
            };
            if table.clause.is_none() {
                // Rules go by the final name.
                let rule = catalog.rule_for(&table.database, &table.name);
                table.global_indexes.clear();
                set_clause(table, rule.map_or(SINGLE, |rule| &rule.clause));
            }
            table.name = name;
        }
        for at in 0..staged.len() {
            let TableEntry { database, clause: Some(clause), .. } = &staged[at] else { continue };
            let mut pairs = originals.iter().zip(&staged).filter(|_| clause.contains("COLOCATE"));
            if let Some((old, new)) = pairs.find(|it| clause.contains(&colocation(database, it.0)))
            {
                let clause = clause.replace(&colocation(database, old), &colocation(database, new));
                set_clause(&mut staged[at], &clause);
            }
        }
        staged
    }

    /// A MERGE table cannot be created on members that are missing or altered, as those of a broken one are.
    /// It then has none until [`Self::hand_over`].
    async fn empty_broken_unions(&mut self) -> Result<(), OperationError> {
        let mut session = self.session().await?;
        for (staged, table) in self.staged.iter_mut().zip(&self.manifest.tables) {
            let probe =
                format!("SELECT 1 FROM {} LIMIT 0", quote_qualified(&table.database, &table.name));
            if let Some(emptied) = merge_tables::without_members(&staged.create)
                && session.texts(&probe).await.is_err()
            {
                staged.create = emptied;
            }
        }
        Ok(())
    }

    /// In MySQL the name of a CHECK constraint is unique in its database, like a foreign key's.
    fn is_deferred_check(&self, element: &Element) -> bool {
        !self.is_mariadb && element.is_check()
    }

    /// Adding a CHECK constraint rebuilds a table, which may change its generated columns, or test
    /// its rows in the wrong zone. Such a table has its constraints from the start, under names that the
    /// server chooses.
    fn keeps_checks(&self, table: &TableEntry) -> bool {
        let shown = table.definition();
        (may_depend_on_session(&shown) || !shown.zone_dependent_checks().is_empty())
            && shown.elements.iter().any(|it| self.is_deferred_check(it))
    }

    /// Returns a note for each table that [`Self::keeps_checks`].
    pub(super) fn renamed_checks(&self) -> Vec<String> {
        let tables = self.manifest.tables.iter().filter(|table| self.keeps_checks(table));
        tables
            .map(|it| format!("the CHECK constraints of {} have generated names", it.full_name()))
            .collect()
    }

    /// Makes the new tables continue after the ids and sequence values of the old ones.
    async fn carry_counters(
        &self,
        session: &mut Session,
        displaced: &Displaced,
    ) -> Result<(), OperationError> {
        let catalog = self.target.catalog().await?;
        let tables: BTreeMap<_, _> = catalog.tables().map(|it| (it.id, it)).collect();
        for (old, new) in &displaced.successors {
            if let Some((old, new)) = tables.get(old).zip(tables.get(new)) {
                counters::carry_over(session, self.target, &catalog, [old, new]).await?;
            }
        }
        Ok(())
    }

    async fn session(&self) -> Result<Session, OperationError> {
        let mut session = Session::for_schema_changes(self.target).await?;
        session.run(&format!("SET lock_wait_timeout = {LOCK_WAIT_S}")).await?;
        if self.is_mariadb {
            session.run("SET system_versioning_alter_history = KEEP").await?;
        }
        Ok(session)
    }

    /// Drops the tables that still have their temporary names.
    pub(super) async fn discard_staged(&self) -> Result<(), OperationError> {
        self.drop_tables(|table| self.staged.iter().any(|it| it.name == table.name)).await
    }

    async fn drop_tables(&self, is_dropped: impl Fn(&Table) -> bool) -> Result<(), OperationError> {
        let catalog = Catalog::clone(&self.target.meta.catalog());
        let mut session = self.session().await?;
        for database in &self.manifest.databases {
            let tables = tables_of(&catalog, &database.name).filter(|table| is_dropped(table));
            let drop = |it: &Arc<Table>| {
                let kind = if it.is_view() { "VIEW" } else { "TABLE" };
                format!("DROP {kind} IF EXISTS {}", quote_qualified(&it.database, &it.name))
            };
            for sql in tables.map(drop).collect::<Vec<_>>() {
                session.run(&sql).await?;
            }
        }
        Ok(())
    }

    /// Exchanges the tables in one schema change, which all shards apply or none.
    pub(super) async fn swap(&self) -> Result<Displaced, OperationError> {
        let catalog = Catalog::clone(&self.target.meta.catalog());
        check_replaceable(&catalog, self.databases)?;
        let (mut session, mut displaced) = (self.session().await?, Displaced::default());
        let old = self.databases.iter().flat_map(|name| tables_of(&catalog, name));
        let old: Vec<_> = old.filter(|table| !is_staged(&table.name)).collect();
        let mut renames = Vec::new();
        for (at, table) in old.into_iter().enumerate() {
            let mut name = quote_qualified(&table.database, &table.name);
            let former = self.former_name(table);
            let is_same = |it: &TableEntry| {
                it.database == table.database && it.name == *former.unwrap_or(&table.name)
            };
            let staged = self.manifest.tables.iter().position(is_same).map(|at| &self.staged[at]);
            let successor = staged.and_then(|it| catalog.table(&it.database, &it.name));
            displaced.successors.extend(successor.map(|new| (table.id, new.id)));
            if former.is_none() && (!table.is_view() || staged.is_some()) {
                let aside = temporary_name(DISPLACED_PREFIX, &catalog, at, &table.name);
                let aside = quote_qualified(&table.database, &aside);
                renames.push(format!("{name} TO {aside}"));
                name = aside;
            }
            if table.is_view() { &mut displaced.views } else { &mut displaced.tables }.push(name);
            for (child, key) in catalog.children_of(table) {
                if !self.databases.contains(&child.database) {
                    let child = quote_qualified(&child.database, &child.name);
                    let drop = format!("DROP FOREIGN KEY {}", quote_identifier(&key.name));
                    let mut keys = foreign_keys::read(&mut session, &child).await?;
                    keys.retain(|key| key.drop == drop);
                    if let Some((key, new)) = keys.first().zip(successor) {
                        outside_keys::check(&mut session, self.target, key, table, new).await?;
                    }
                    if let Some(former) = former {
                        let [from, to] = [&table.name, former].map(|name| quote_identifier(name));
                        keys.iter_mut().for_each(|key| key.line = key.line.replace(&from, &to));
                    }
                    displaced.references.extend(keys);
                }
            }
        }
        for pair in self.staged.iter().zip(&self.manifest.tables) {
            let [from, to] = [pair.0, pair.1].map(|it| quote_qualified(&it.database, &it.name));
            renames.push(format!("{from} TO {to}"));
        }
        self.carry_counters(&mut session, &displaced).await?;
        if !renames.is_empty() {
            session.run(&format!("RENAME TABLE {}", renames.join(", "))).await?;
        }
        Ok(displaced)
    }

    /// The name that a table had before an interrupted restore displaced it.
    fn former_name(&self, table: &Table) -> Option<&'a String> {
        let kept = table.name.strip_prefix(DISPLACED_PREFIX)?.splitn(3, '_').nth(2)?;
        let is_cut = table.name.chars().count() == NAME_CHARS_MAX;
        let entries = self.manifest.tables.iter().filter(|it| it.database == table.database);
        let mut names = entries
            .map(|it| &it.name)
            .filter(|name| *name == kept || (is_cut && name.starts_with(kept)));
        names.next().filter(|_| names.next().is_none())
    }

    /// Frees the names of the old foreign keys, views and stored programs, and gives the new tables
    /// their foreign keys. Those from other databases have followed the old tables. Returns notes.
    pub(super) async fn hand_over(
        &self,
        displaced: &Displaced,
    ) -> Result<Vec<String>, OperationError> {
        let mut session = self.session().await?;
        let members = merge_tables::set_members(&mut session, &self.manifest.tables).await?;
        // Again, for the writes that the exchange waited for.
        self.carry_counters(&mut session, displaced).await?;
        outside_keys::repoint_all(&mut session, self.target, &displaced.references).await?;
        for view in &displaced.views {
            session.run(&format!("DROP VIEW IF EXISTS {view}")).await?;
        }
        for database in &self.manifest.databases {
            if self.databases.contains(&database.name) {
                drop_programs(&mut session, self.target, &database.name).await?;
                session.redefine_database(database).await?;
            }
        }
        for table in &displaced.tables {
            let constraints = foreign_keys::read(&mut session, table).await?;
            let drops = Vec::from_iter(constraints.into_iter().map(|it| it.drop));
            if !drops.is_empty() {
                session.alter(&format!("ALTER TABLE {table} {}", drops.join(", "))).await?;
            }
        }
        let notes = self.add_constraints(&mut session, |_, it| it.is_foreign_key()).await?;
        Ok([members, notes, self.lost_colocations(displaced)].concat())
    }

    /// Returns a note for each table of another database that stays with an old table's placement.
    fn lost_colocations(&self, displaced: &Displaced) -> Vec<String> {
        let catalog = self.target.meta.catalog();
        let group = |id: TableId| match &catalog.table_by_id(id)?.kind {
            TableKind::Sharded(sharding) => Some(sharding.group),
            TableKind::Single { .. } | TableKind::Broadcast => None,
        };
        let note = |table: &Arc<Table>| {
            let own = Some(group(table.id)?);
            let mut left =
                displaced.successors.iter().filter(|it| group(it.0) == own && group(it.1) != own);
            let new = catalog.table_by_id(left.next()?.1)?;
            Some(format!(
                "{}.{} is no longer colocated with {}.{}; reshard it with COLOCATE",
                table.database, table.name, new.database, new.name
            ))
        };
        catalog
            .tables()
            .filter(|it| !self.databases.contains(&it.database))
            .filter_map(note)
            .collect()
    }

    async fn add_constraints(
        &self,
        session: &mut Session,
        is_added: impl Fn(&TableEntry, &Element) -> bool,
    ) -> Result<Vec<String>, OperationError> {
        let mut notes = Vec::new();
        for table in &self.manifest.tables {
            let added = table.definition().lines(|it| is_added(table, it));
            session.run(&format!("USE {}", quote_identifier(&table.database))).await?;
            let name = quote_qualified(&table.database, &table.name);
            notes.extend(foreign_keys::add(session, &name, &added).await?);
        }
        Ok(notes)
    }

    /// Drops the old tables into the recycle bin, which frees the names of their CHECK constraints.
    /// Returns a note if the bin did not take the rows of some.
    pub(super) async fn drop_displaced(
        &self,
        displaced: &Displaced,
    ) -> Result<Option<String>, OperationError> {
        let mut session = self.session().await?;
        let before = Catalog::clone(&self.target.meta.catalog());
        let is_late = |table: &TableEntry, it: &Element| {
            self.is_deferred_check(it) && !self.keeps_checks(table)
        };
        // Alarms and backups recognize an unfinished restore by a displaced table, so an empty one
        // stays until the constraints are complete.
        let unchecked = self
            .manifest
            .tables
            .iter()
            .filter(|table| table.definition().elements.iter().any(|it| is_late(table, it)));
        let marker = format!("{DISPLACED_PREFIX}{}", before.epoch.0);
        let markers =
            BTreeSet::from_iter(unchecked.map(|it| quote_qualified(&it.database, &marker)));
        for marker in &markers {
            session.run(&format!("CREATE TABLE {marker} (id INT PRIMARY KEY) {SINGLE}")).await?;
        }

        let mut erased = Vec::new();
        for table in &displaced.tables {
            let old = before.tables().find(|it| quote_qualified(&it.database, &it.name) == *table);
            let is_sequence = match old {
                Some(old) => counters::is_sequence(&mut session, old).await.unwrap_or(false),
                None => false,
            };
            // A damaged table must still be dropped.
            let rows = session.texts(&format!("SELECT 1 FROM {table} LIMIT 1")).await;
            session.run(&format!("DROP TABLE IF EXISTS {table}")).await?;
            let catalog = self.target.catalog().await?;
            let mut kept = catalog.recycle_bin.tables.iter().map(|it| &it.table);
            if !is_sequence
                && !rows.is_ok_and(|it| it.is_empty())
                && !kept.any(|it| quote_qualified(&it.database, &it.name) == *table)
            {
                erased.push(table.as_str());
            }
        }
        self.add_constraints(&mut session, is_late).await?;
        for marker in markers {
            session.run(&format!("DROP TABLE {marker}")).await?;
        }
        // A proxy may have completed an interrupted restore's CREATE TABLE after this one began.
        self.drop_tables(|table| is_staged(&table.name)).await?;
        Ok((!erased.is_empty()).then(|| {
            format!("replaced tables that are not in the recycle bin: {}", erased.join(", "))
        }))
    }
}

fn temporary_name(prefix: &str, catalog: &Catalog, at: usize, name: &str) -> String {
    let name = format!("{prefix}{}_{at}_{name}", catalog.epoch.0);
    name.chars().take(NAME_CHARS_MAX).collect::<String>().trim_end().to_owned()
}

/// Keeps packages and the triggers of unregistered tables, which are in no backup.
async fn drop_programs(
    session: &mut Session,
    target: &Target,
    database: &str,
) -> Result<(), OperationError> {
    let catalog = target.catalog().await?;
    let list = |kind: &str, noun: &str| {
        format!(
            "SELECT {kind}, {noun}_name FROM information_schema.{noun}s WHERE CAST({noun}_schema AS BINARY) = {}",
            quote_string(database)
        )
    };
    let (mut kept, mut programs) = (Vec::new(), session.texts(&list("'EVENT'", "event")).await?);
    // A proxy would list only those of one shard.
    let mut on_shards = BTreeSet::new();
    for mut server in target.servers(&catalog).await?.into_values() {
        kept.extend(stray_triggers(&mut server, None, &catalog, database).await?);
        on_shards.extend(server.texts(&list("'TRIGGER'", "trigger")).await?);
        on_shards.extend(server.texts(&list("routine_type", "routine")).await?);
    }
    // Triggers go before the routines that they call.
    programs.extend(on_shards.into_iter().rev());

    for row in programs {
        let [kind, name] = &row[..] else { continue };
        if !kind.starts_with("PACKAGE") && (kind != "TRIGGER" || !kept.contains(name)) {
            session
                .run(&format!("DROP {kind} IF EXISTS {}", quote_qualified(database, name)))
                .await?;
        }
    }
    Ok(())
}
