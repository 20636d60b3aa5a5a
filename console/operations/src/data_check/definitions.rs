//! Compares the tables, views and stored programs of all shards. A repair gives an outdated shard
//! the objects that it lacks, and replaces its views and programs. It never alters or drops a table.

mod repair;

use super::{plan::Authority, report::ObjectReport, serves};
use crate::control::{ControlPlane, schema_copy};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    manifest::DefinitionEntry,
    objects::{self, list_sql},
    session::Session,
};
use shardline_codec::stopwords::Stopwords;
use shardline_model::{
    catalog::{Catalog, Shard, TableKind},
    id::ShardId,
    repair::lost_commits::Stage,
    schema::SchemaObject,
};
use std::collections::{BTreeMap, BTreeSet};

/// A database, and a table in it.
type TableName = (String, String);

/// The definitions on one shard.
struct Definitions<'a> {
    shard: &'a Shard,
    session: Session,
    /// The default collation of each database.
    databases: BTreeMap<String, String>,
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
                own.create_tables(&catalog, authority, &mut all, report).await?;
                own.replace_objects(&catalog, authority, &mut all, report).await?;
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
        let list = "SELECT schema_name, default_collation_name FROM information_schema.schemata";
        let rows = session.texts(list).await?.into_iter();
        let rows = rows.filter(|row| catalog.databases.contains_key(&row[0]));
        // Versions differ in whether they write utf8mb3 as utf8.
        let databases = BTreeMap::from_iter(
            rows.map(|row| (row[0].clone(), row[1].replace("utf8_", "utf8mb3_"))),
        );
        let mut tables = BTreeMap::new();
        for database in databases.keys() {
            for name in session.texts(&list_sql("TABLE", database)).await?.concat() {
                let table = session.read_table(database, &name).await?;
                let stopwords = Stopwords::read(&mut session, database, &name, &table.create).await;
                let mut lines = table.comparable_lines();
                lines.extend(stopwords.map(|it| format!("full-text indexes with {it}")));
                tables.insert((database.clone(), name), lines);
            }
        }
        let objects =
            objects::read(&mut session, catalog, &Vec::from_iter(databases.keys().cloned()))
                .await?;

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

    /// Returns the object of the same kind and name.
    fn find(&self, object: &DefinitionEntry) -> Option<&DefinitionEntry> {
        self.objects.iter().find(|own| own.is_same_object(object))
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
                (None, _) if !repair::is_served_by(catalog, table, self.shard.id) => {
                    "it is missing".to_owned()
                }
                (None, _)
                    if table.kind == TableKind::Broadcast || catalog.is_global_index(table.id) =>
                {
                    "it is missing; stop its clients, create it on that server, and repair it"
                        .to_owned()
                }
                (None, _) => {
                    "it is missing, with any rows that it had; create it on that server, and \
                              restore them from a backup"
                        .to_owned()
                }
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
        for (name, collation) in &self.databases {
            if first.databases.get(name).is_some_and(|it| it != collation) {
                found.push(format!(
                    "DATABASE {name}: its collation differs between {own} and {other}"
                ));
            }
        }

        let mut labels = BTreeMap::new();
        for (one, another) in [(self, first), (first, self)] {
            for object in one.objects.iter().filter(|it| !another.has(it)) {
                let problem = match another.find(object) {
                    Some(_) => format!("it differs between {own} and {other}"),
                    None => {
                        format!("{} has it, but {} does not", one.shard.name, another.shard.name)
                    }
                };
                labels.insert(object.label(), problem);
            }
        }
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
        found.extend(labels.iter().map(|(label, problem)| format!("{label}: {problem}")));
        found
    }
}
