//! Gives a shard the databases, tables, views and stored programs of the others.

use super::{Definitions, is_changing};
use crate::{
    control::schema_copy,
    data_check::{plan::Authority, report::ObjectReport},
};
use shardline_admin::error::OperationError;
use shardline_backup::logical::{
    manifest::DefinitionEntry,
    objects::{self, list_sql},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::ShardId,
    sql::quote_qualified,
    swap::INTERNAL_DATABASE,
};
use shardline_replicate::verify::programs::{self, Programs};
use shardline_router::{expand, function_dependencies, lexer::SqlMode};

/// Whether clients read rows of the table from this shard.
pub(super) fn is_served_by(catalog: &Catalog, table: &Table, shard: ShardId) -> bool {
    match &table.kind {
        TableKind::Single { shard: owner } => *owner == shard,
        TableKind::Sharded(sharding) => catalog
            .groups
            .get(&sharding.group)
            .is_some_and(|it| it.placement.shards().contains(&shard)),
        TableKind::Broadcast => true,
    }
}

/// Whether an object is the one that the proxies use; `None` if the catalog has none of its name.
fn matches_catalog(catalog: &Catalog, object: &DefinitionEntry) -> Option<bool> {
    let DefinitionEntry { kind, database, name, create, .. } = object;
    match kind.as_str() {
        "VIEW" => {
            let select = catalog.table(database, name)?.view.as_ref()?;
            Some(expand::of_create(create).as_ref() == Some(select))
        }
        "TRIGGER" => {
            let mut triggers =
                catalog.databases.get(database)?.tables.values().flat_map(|it| it.triggers());
            Some(create.contains(&triggers.find(|it| it.name == *name)?.body))
        }
        "FUNCTION" => {
            let found = function_dependencies(create, SqlMode::default(), database);
            Some(catalog.function(database, name)?.tables == found.tables)
        }
        _ => None,
    }
}

/// Returns the first of the `present` triggers that fires after this one. `all` has their order.
fn next_trigger<'p>(name: &str, all: &'p Programs, present: &[&str]) -> Option<&'p str> {
    let triggers = all.iter().filter(|it| it.kind == "trigger").filter_map(|it| {
        let (event, position) = it.header.rsplit_once(' ')?;
        Some(((&it.table, event), position.parse::<u32>().ok()?, it.name.as_str()))
    });
    let (event, position, _) = triggers.clone().find(|it| it.2 == name)?;
    let later = triggers.filter(|it| it.0 == event && it.1 > position && present.contains(&it.2));
    Some(later.min()?.2)
}

impl Definitions<'_> {
    /// Creates the catalog's databases and tables, each as the first of `others` that has it.
    pub(super) async fn create_tables(
        &mut self,
        catalog: &Catalog,
        authority: &Authority,
        others: &mut [Self],
        report: &mut ObjectReport,
    ) -> Result<(), OperationError> {
        let is_outdated = authority.outdated.contains(&self.shard.id);
        for other in others {
            for (database, collation) in &other.databases {
                let differs = |own: &String| own != collation && authority.trusts(other.shard.id);
                if self.databases.get(database).is_none_or(differs) {
                    schema_copy::copy_database(database, &mut other.session, &mut self.session)
                        .await?;
                    self.databases.insert(database.clone(), collation.clone());
                    report.repaired += 1;
                }
            }
            for (name, lines) in &other.tables {
                // An empty table would give wrong answers, unless the shard is known to be outdated.
                let may_be_empty = |it| is_outdated || !is_served_by(catalog, it, self.shard.id);
                if !self.tables.contains_key(name)
                    && catalog.table(&name.0, &name.1).is_some_and(|it| may_be_empty(it))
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
    pub(super) async fn replace_objects(
        &mut self,
        catalog: &Catalog,
        authority: &Authority,
        others: &mut [Self],
        report: &mut ObjectReport,
    ) -> Result<(), OperationError> {
        let Some(source) = others.first() else { return Ok(()) };
        let has_lost_commits = authority.outdated.contains(&self.shard.id);
        // The operator's choice does not overrule the catalog, and removes only what two or more other
        // shards all lack.
        let is_outdated = |own: &mut DefinitionEntry| match source.find(own) {
            Some(wanted) if wanted.has_definition_of(own) => false,
            _ if has_lost_commits => true,
            Some(wanted) => {
                matches_catalog(catalog, own) != Some(true)
                    || matches_catalog(catalog, wanted) == Some(true)
            }
            None => {
                matches_catalog(catalog, own).is_none()
                    && others.len() > 1
                    && others.iter().all(|it| it.find(own).is_none())
            }
        };
        let is_trusted = authority.trusts(source.shard.id);
        let outdated: Vec<_> =
            self.objects.extract_if(.., |it| is_trusted && is_outdated(it)).collect();
        for object in outdated {
            tracing::warn!(
                shard = self.shard.name,
                definition = object.create,
                "dropping an outdated object"
            );
            let name = quote_qualified(&object.database, &object.name);
            self.session.run(&format!("DROP {} {name}", object.kind)).await?;
            report.repaired += u64::from(source.find(&object).is_none());
        }

        let missing = source.objects.iter().filter(|it| self.find(it).is_none());
        let mut missing = Vec::from_iter(missing.cloned());
        for trigger in missing.iter_mut().filter(|it| it.kind == "TRIGGER") {
            let all = programs::read(&mut others[0].session, &trigger.database).await?;
            let is_sibling =
                |it: &&DefinitionEntry| it.kind == "TRIGGER" && it.database == trigger.database;
            let present =
                Vec::from_iter(self.objects.iter().filter(is_sibling).map(|it| it.name.as_str()));
            if let Some(next) = next_trigger(&trigger.name, &all, &present) {
                trigger.set_precedes(next);
            }
        }
        // The comparison reports those that the server rejects. No table changes for a stale view.
        let rejected = objects::create(&mut self.session, &missing, &[]).await?;
        report.repaired += (missing.len() - rejected.len()) as u64;
        Ok(())
    }
}
