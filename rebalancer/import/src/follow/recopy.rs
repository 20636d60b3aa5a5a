//! Copies tables again. They get the origin's current definitions while the target's other tables are at
//! the follower's position, so the copy includes the tables with which their foreign keys would not fit.

use crate::{
    check::is_colocated,
    error::{ImportError, Result},
    job::{Name, Recopied},
    link::Link,
    tables::{self, copy_order},
    tracker::Tracker,
    writer,
};
use shardline_codec::other_family::lost_properties;
use shardline_model::{er, import::Side, schema::SchemaObject};
use shardline_replicate::{key::Key, verify::has_same_foreign_keys};
use shardline_syntax::ddl::ShownTable;
use std::collections::{BTreeMap, BTreeSet};

/// The errors for a foreign key that does not match its parent's columns or keys.
const MISMATCHED_KEY: [u16; 8] = [
    er::CANT_CREATE_TABLE,
    er::CANNOT_ADD_FOREIGN,
    er::FK_NO_INDEX_PARENT,
    er::FK_CANNOT_OPEN_PARENT,
    er::FK_INCORRECT_OPTION,
    er::FK_NO_COLUMN_PARENT,
    er::FK_INCOMPATIBLE_COLUMNS,
    er::FK_NO_UNIQUE_INDEX_PARENT,
];

/// The errors for a constraint's name that another table has. MariaDB reports 1005.
const DUPLICATE_NAME: [u16; 2] = [er::FK_DUP_NAME, er::CHECK_CONSTRAINT_DUP_NAME];

/// How often a definition is read while other schema changes begin.
const READS_MAX: usize = 10;

/// The outcome of creating tables.
enum Defined {
    /// The origin has these of them.
    Tables(BTreeSet<Name>),
    /// This one's constraints conflict with another table.
    Mismatch(Name, ImportError),
}

fn is_mismatch(code: u16) -> bool {
    MISMATCHED_KEY.contains(&code) || DUPLICATE_NAME.contains(&code)
}

impl Link {
    /// Creates and fills these tables again, or drops those that the origin lacks. The follower then reads
    /// on from the checkpoint.
    pub(crate) async fn copy_anew(&mut self, tables: &[Name], tracker: &mut Tracker) -> Result<()> {
        self.follower.reader = None;
        self.follower.shapes.clear();
        let since = self.log.visible().await?;
        let (order, present) = self.define_with_related(tables, tracker).await?;

        let mut writers = None;
        for name in order.iter().filter(|it| present.contains(it)) {
            let writers = match &mut writers {
                Some(writers) => writers,
                none => none.insert(writer::writers(self.sides.writer(self.target.side)).await?),
            };
            self.copy_table(name, Key::new(), writers, tracker).await?;
        }
        self.find_direct_writes(tracker).await?;

        let (until, checkpoint) = (self.log.end().await?, &mut tracker.job.checkpoint);
        checkpoint.partial.clear();
        checkpoint.recopied.retain(|Recopied(name, ..)| !order.contains(name));
        let copied = order.into_iter().map(|name| Recopied(name, since.clone(), until.clone()));
        checkpoint.recopied.extend(copied);
        tracker.save().await
    }

    /// Empties these tables and those that must be copied with them. Returns all in the order in which to
    /// fill them, and those that still exist.
    async fn define_with_related(
        &mut self,
        tables: &[Name],
        tracker: &mut Tracker,
    ) -> Result<(Vec<Name>, BTreeSet<Name>)> {
        let mut names = [tables, &Vec::from_iter(tracker.job.checkpoint.partial.clone())].concat();
        names = self.with_cascades(&names, tracker).await?;
        names.extend(self.outdated_children(&names, tracker).await?);

        // Each repetition has more tables, but for the first that drops them all at once.
        let mut drops_first = false;
        loop {
            names = self.with_cascades(&names, tracker).await?;
            match self.define(&names, drops_first, tracker).await? {
                Defined::Tables(present) => {
                    let order = self.with_cascades(&names, tracker).await?;
                    if order.len() == names.len() {
                        return Ok((order, present));
                    }
                }
                Defined::Mismatch(table, error) => {
                    let mut related = self.related(&table, tracker).await?;
                    related.retain(|it| !names.contains(it));
                    if related.is_empty() && drops_first {
                        return Err(error);
                    }
                    names.extend(related);
                    drops_first = true;
                }
            }
        }
    }

    /// Adds the tables that changes of these cascade to, as the follower will skip those changes.
    async fn with_cascades(&self, tables: &[Name], tracker: &Tracker) -> Result<Vec<Name>> {
        let catalog = self.target_catalog(tracker).await?.unwrap_or_default();
        Ok(copy_order(&catalog, &tracker.job.settings.databases, tables))
    }

    async fn define(
        &mut self,
        tables: &[Name],
        drops_first: bool,
        tracker: &mut Tracker,
    ) -> Result<Defined> {
        tracing::info!(import = tracker.job.id, ?tables, "copying tables again");
        self.protect_direct_writes(tables, tracker).await?;
        self.follower.scan = None;
        // The old copies stay whole for as long as a new one is impossible.
        let mut definitions = BTreeMap::new();
        for name in tables {
            let definition = self.committed_definition(name, tracker).await?;
            if let Some(create) = definition.as_ref().filter(|_| self.has_other_version()) {
                self.protect_definition(name, create, tracker).await?;
            }
            definitions.insert(name, definition);
        }
        self.follower.changed.extend(tables.iter().cloned());
        tracker.job.checkpoint.has_stale_list = true;
        tracker.job.checkpoint.partial.extend(tables.iter().cloned());
        tracker.save().await?;

        for name in tables.iter().filter(|_| drops_first) {
            tables::drop_table(&mut self.target, name).await?;
        }
        let (mut tables, catalog) = (tables.to_vec(), tracker.importer.catalog());
        tables.sort_by_key(|name| is_colocated(&catalog, name));
        let mut present = BTreeSet::new();
        for name in tables {
            let sides = (&mut self.origin, &mut self.target);
            let create = definitions.get(&name).cloned().flatten();
            match tables::define_table(sides, &self.dialect, &name, create).await {
                Err(error) if error.code().is_some_and(is_mismatch) => {
                    return Ok(Defined::Mismatch(name, error));
                }
                exists => present.extend(exists?.then_some(name)),
            }
        }
        Ok(Defined::Tables(present))
    }

    /// Fails if the target cannot have a table again, or if the old server's would lose what the cluster's
    /// lacks and the operator has not accepted that.
    async fn protect_definition(
        &mut self,
        name: &Name,
        create: &str,
        tracker: &mut Tracker,
    ) -> Result<()> {
        if let Some(reason) = self.target.rejection_of((&name.0, create), &self.dialect).await? {
            return Err(ImportError::Blocked(format!(
                "{name} must be copied again, but {reason}; change the table"
            )));
        }
        if self.target.side == Side::Cluster || self.dialect.keeps_collations {
            return Ok(());
        }
        let Some(own) = self.target.create_table(name).await? else { return Ok(()) };
        if let Some(lost) = lost_properties(&own, self.origin.family()).first()
            && !tracker.accepts_loss()
        {
            return Err(ImportError::Blocked(format!(
                "{name} must be copied to the old server again, where it would lose {lost}; the old server \
                 no longer follows the cluster until you accept that with `shardline import verify --repair`"
            )));
        }
        tracker.job.note(format!(
            "The old server's {name} was created again from the cluster's definition, so it lacks what the \
             shards' server family does not keep."
        ));
        Ok(())
    }

    /// Reads a definition that no undo will change. The cluster shows one shard's, which may be ahead of the
    /// others, and its binlog has nothing of an ALTER that fails.
    async fn committed_definition(
        &mut self,
        name: &Name,
        tracker: &Tracker,
    ) -> Result<Option<String>> {
        if self.origin.side == Side::Source {
            return tables::exact_definition(&mut self.origin, name).await;
        }
        let object = SchemaObject::Table(name.0.clone(), name.1.clone());
        for _ in 0..READS_MAX {
            let before = tracker.importer.fresh_catalog().await?;
            let mut in_place = before.schema_changes.values().filter(|it| it.work.shadow.is_none());
            if in_place.any(|it| it.objects.contains(&object)) {
                break;
            }
            let definition = tables::exact_definition(&mut self.origin, name).await?;
            if tracker.importer.fresh_catalog().await?.last_ids.job == before.last_ids.job {
                return Ok(definition);
            }
        }
        Err(ImportError::Blocked(format!(
            "{name} must be copied again, but a schema change is running; the import continues when that has ended"
        )))
    }

    /// Returns a table's parents on the origin, its children on the target, and the tables that have the names
    /// of its constraints there.
    async fn related(&mut self, table: &Name, tracker: &Tracker) -> Result<BTreeSet<Name>> {
        let create = self.origin.create_table(table).await?.unwrap_or_default();
        let keys = ShownTable::parse(&create).foreign_keys(&table.0).into_iter();
        let mut related = self.children(std::slice::from_ref(table), tracker).await?;
        related.extend(keys.map(|it| Name(it.parent_database, it.parent_table)));
        related.retain(|it| tracker.job.settings.databases.contains(&it.0));

        let mut own = self.origin.constraints(&table.0).await?;
        own.retain(|[holder, _]| *holder == table.1);
        let taken = self.target.constraints(&table.0).await?.into_iter();
        let taken = taken.filter(|[_, name]| own.iter().any(|[_, it]| it == name));
        related.extend(taken.map(|[holder, _]| Name(table.0.clone(), holder)));
        Ok(related)
    }

    /// Returns the target's imported tables that have a foreign key to one of `parents`, which need not exist.
    pub(super) async fn children(
        &mut self,
        parents: &[Name],
        tracker: &Tracker,
    ) -> Result<BTreeSet<Name>> {
        let catalog = self.target_catalog(tracker).await?.unwrap_or_default();
        let mut children = BTreeSet::new();
        for database in &tracker.job.settings.databases {
            let keys = self.target.references(database, &catalog).await?.into_iter();
            children.extend(keys.filter(|[_, parent]| parents.contains(parent)).map(|[it, _]| it));
        }
        Ok(children)
    }

    /// Returns those [`Self::children`] that have other foreign keys on the origin, as after a rename.
    pub(super) async fn outdated_children(
        &mut self,
        parents: &[Name],
        tracker: &Tracker,
    ) -> Result<Vec<Name>> {
        let mut outdated = Vec::new();
        for child in self.children(parents, tracker).await? {
            let wanted = self.origin.create_table(&child).await?.unwrap_or_default();
            let found = self.target.create_table(&child).await?.unwrap_or_default();
            if !has_same_foreign_keys(&child.0, &wanted, &found) {
                outdated.push(child);
            }
        }
        Ok(outdated)
    }
}
