//! Compares the tables, views and stored programs of all shards. A repair gives an outdated shard
//! the objects that it lacks, and replaces its views and programs. It never alters or drops a table.

use super::{plan::Authority, report::ObjectReport, serves};
use crate::control::{ControlPlane, schema_copy};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    manifest::DefinitionEntry,
    objects::{self, list_sql},
    session::Session,
};
use shardline_model::{
    catalog::{Catalog, Shard},
    id::ShardId,
    schema::SchemaObject,
    sql::quote_qualified,
    swap::INTERNAL_DATABASE,
};
use shardline_repair::lost_commits::Stage;
use std::collections::{BTreeMap, BTreeSet};

/// A database, and a table in it.
type TableName = (String, String);

/// The definitions on one shard.
struct Definitions<'a> {
    shard: &'a Shard,
    session: Session,
    databases: Vec<String>,
    /// The lines of each CREATE TABLE, since the order of indexes does not matter.
    tables: BTreeMap<TableName, BTreeSet<String>>,
    objects: Vec<DefinitionEntry>,
    /// The tables that the catalog does not have, in any database.
    unknown: Vec<String>,
}

/// Runs the check, and adds the results to `report`. Returns the shards on which a table, trigger
/// or routine is missing or differs.
pub(super) async fn check(
    control: &ControlPlane,
    authority: &Authority,
    report: &mut ObjectReport,
) -> BTreeSet<ShardId> {
    let compared = repair_and_compare(control, authority, report).await;
    compared.inspect_err(|error| report.set_error(&error.message)).unwrap_or_default()
}

/// Whether a schema change that has reached only some shards may have changed a table.
fn is_changing(catalog: &Catalog, (database, name): &TableName) -> bool {
    let table = SchemaObject::Table(database.clone(), name.clone());
    catalog.schema_change_of(&table).is_some_and(|it| it.stage.is_running())
}

async fn repair_and_compare(
    control: &ControlPlane,
    authority: &Authority,
    report: &mut ObjectReport,
) -> Result<BTreeSet<ShardId>, OperationError> {
    let catalog = control.catalog();
    let mut all = read_all(control, &catalog, authority).await?;
    if authority.repairs {
        for at in 0..all.len() {
            let mut own = all.remove(at);
            if !authority.trusts(own.shard.id) {
                own.create_tables(&catalog, &mut all, report).await?;
                own.replace_objects(authority, &all, report).await?;
            }
            all.insert(at, own);
        }
        all = read_all(control, &catalog, authority).await?;
    }

    let mut differing = BTreeSet::new();
    for own in &all {
        for difference in own.table_differences(&catalog, &all[0]) {
            report.add_inconsistent(&difference);
            differing.insert(own.shard.id);
        }
        if !own.has_programs_of(&all[0]) || !all[0].has_programs_of(own) {
            differing.insert(own.shard.id);
        }
        own.other_differences(&all[0]).iter().for_each(|it| report.add_inconsistent(it));
    }
    match catalog.shards.values().find(|shard| !serves(&catalog, shard.id)) {
        Some(shard) => {
            Err(OperationError::precondition("fenced", format!("shard {} is fenced", shard.name)))
        }
        None => Ok(differing),
    }
}

/// Reads the shards that serve, the trusted ones first. Fails if DDL has run since `catalog`.
async fn read_all<'a>(
    control: &ControlPlane,
    catalog: &'a Catalog,
    authority: &Authority,
) -> Result<Vec<Definitions<'a>>, OperationError> {
    let mut all = Vec::new();
    for shard in catalog.shards.values() {
        if serves(catalog, shard.id) && !catalog.is_joining(shard.id) {
            all.push(Definitions::read(control, catalog, shard).await?);
        }
    }
    all.sort_by_key(|it| {
        (!authority.trusts(it.shard.id), std::cmp::Reverse((it.tables.len(), it.objects.len())))
    });

    let now = control.catalog();
    // Schema changes wait for a shard's repair, so this must not wait for them.
    if !Stage::Rows.pending(&now).is_empty() && now.databases == catalog.databases {
        return Ok(all);
    }
    let runs_ddl = |it: &Catalog| {
        it.schema_changes.values().any(|one| one.work.shadow.is_none() || one.holds())
    };
    if runs_ddl(catalog) || runs_ddl(&now) || now.jobs.keys().last() != catalog.jobs.keys().last() {
        return Err(OperationError::precondition(
            "changed_meanwhile",
            "the schema was changed during the check",
        ));
    }
    Ok(all)
}

impl<'a> Definitions<'a> {
    async fn read(
        control: &ControlPlane,
        catalog: &Catalog,
        shard: &'a Shard,
    ) -> Result<Self, OperationError> {
        let mut session = Session::on_server(&shard.primary, &control.account).await?;
        let mut databases = session.texts("SHOW DATABASES").await?.concat();
        databases.retain(|name| catalog.databases.contains_key(name));
        let mut tables = BTreeMap::new();
        for database in &databases {
            for name in session.texts(&list_sql("TABLE", database)).await?.concat() {
                let lines = session.read_table(database, &name).await?.comparable_lines();
                tables.insert((database.clone(), name), lines);
            }
        }
        let objects = objects::read(&mut session, &databases).await?;

        let list = format!(
            "SELECT table_schema, table_name FROM information_schema.tables \
             WHERE table_type <> 'VIEW' AND table_schema NOT IN {}",
            schema_copy::NOT_OURS
        );
        let unknown = session
            .texts(&list)
            .await?
            .into_iter()
            .filter(|it| catalog.table(&it[0], &it[1]).is_none());
        let unknown = unknown.map(|name| name.join(".")).collect();
        Ok(Self { shard, session, databases, tables, objects, unknown })
    }

    /// Creates the catalog's databases and tables, each as the first of `others` that has it.
    async fn create_tables(
        &mut self,
        catalog: &Catalog,
        others: &mut [Self],
        report: &mut ObjectReport,
    ) -> Result<(), OperationError> {
        for other in others {
            for database in &other.databases {
                if !self.databases.contains(database) {
                    schema_copy::copy_database(database, &mut other.session, &mut self.session)
                        .await?;
                    self.databases.push(database.clone());
                }
            }
            for (name, lines) in &other.tables {
                if !self.tables.contains_key(name)
                    && catalog.table(&name.0, &name.1).is_some()
                    && !is_changing(catalog, name)
                {
                    schema_copy::copy_table(
                        &name.0,
                        &name.1,
                        &mut other.session,
                        &mut self.session,
                    )
                    .await?;
                    self.tables.insert(name.clone(), lines.clone());
                    report.repaired += 1;
                }
            }
        }
        let recycled = self.session.texts(&list_sql("TABLE", INTERNAL_DATABASE)).await?.concat();
        for entry in &catalog.recycle_bin.tables {
            let is_missing =
                entry.shards.contains(&self.shard.id) && !recycled.contains(&entry.stored_as);
            // An open change may be restoring it.
            if is_missing && !entry.is_purging && catalog.schema_changes.is_empty() {
                self.session
                    .run(&format!("CREATE TABLE {} {}", entry.sql_name(), entry.definition))
                    .await?;
            }
        }
        Ok(())
    }

    /// Creates the views and programs of the first of `others`. Only a trusted shard's replace any.
    async fn replace_objects(
        &mut self,
        authority: &Authority,
        others: &[Self],
        report: &mut ObjectReport,
    ) -> Result<(), OperationError> {
        let Some(source) = others.first() else { return Ok(()) };
        let is_trusted = authority.trusts(source.shard.id);
        let outdated: Vec<_> =
            self.objects.extract_if(.., |it| is_trusted && !source.has(it)).collect();
        for object in outdated {
            tracing::warn!(
                shard = self.shard.name,
                definition = object.create,
                "dropping an outdated object"
            );
            let name = quote_qualified(&object.database, &object.name);
            self.session.run(&format!("DROP {} {name}", object.kind)).await?;
        }
        let is_missing =
            |it: &&DefinitionEntry| self.objects.iter().all(|own| !own.is_same_object(it));
        let missing: Vec<_> = source.objects.iter().filter(is_missing).cloned().collect();
        // The comparison reports those that the server rejects. No table changes for a stale view.
        let rejected = objects::create(&mut self.session, &missing, &[]).await?;
        report.repaired += (missing.len() - rejected.len()) as u64;
        Ok(())
    }

    fn has(&self, object: &DefinitionEntry) -> bool {
        self.objects.iter().any(|own| own.has_definition_of(object))
    }

    fn has_programs_of(&self, other: &Self) -> bool {
        other.objects.iter().all(|it| it.kind == "VIEW" || self.has(it))
    }

    fn table_differences(&self, catalog: &Catalog, first: &Self) -> Vec<String> {
        let (own, other) = (&self.shard.name, &first.shard.name);
        let mut found = Vec::new();
        for table in catalog.tables().filter(|table| !table.is_view()) {
            let name = (table.database.clone(), table.name.clone());
            let problem = match (self.tables.get(&name), first.tables.get(&name)) {
                _ if is_changing(catalog, &name) => continue,
                (None, _) => "it is missing".to_owned(),
                (Some(lines), Some(expected)) if lines != expected => {
                    format!("its definition differs from that on {other}")
                }
                _ => continue,
            };
            found.push(format!("TABLE {}.{} on {own}: {problem}", name.0, name.1));
        }
        found
    }

    fn other_differences(&self, first: &Self) -> Vec<String> {
        let (own, other) = (&self.shard.name, &first.shard.name);
        let mut found = Vec::from_iter(self.unknown.iter().map(|name| {
            format!("TABLE {name} on {own}: the cluster has no such table; it may have been renamed or dropped")
        }));
        let differing = self
            .objects
            .iter()
            .filter(|it| !first.has(it))
            .chain(first.objects.iter().filter(|it| !self.has(it)));
        let labels: BTreeSet<_> = differing.map(DefinitionEntry::label).collect();
        if labels.is_empty()
            && let Some((trigger, _)) = self
                .objects
                .iter()
                .zip(&first.objects)
                .find(|(own, other)| own.kind == "TRIGGER" && !own.is_same_object(other))
        {
            found.push(format!(
                "{} on {own}: it fires in another order than on {other}",
                trigger.label()
            ));
        }
        found.extend(
            labels.iter().map(|label| format!("{label}: it differs between {own} and {other}")),
        );
        found
    }
}
