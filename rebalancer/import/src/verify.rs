//! Compares both sides while the origin takes writes.
//!
//! A row that the engine's verifier cannot match is read with the origin's binlog position under a
//! shared lock, and compared when the target is at that position. That settles it even for a hot row.

mod databases;
mod definitions;
mod reference_systems;
mod row_contents;

use crate::{
    Inconsistency,
    error::{ImportError, Result},
    job::{self, DifferingRow, LISTED_MAX, Name, ObjectKind, Verification},
    link::Link,
    objects::{JSON_TYPES, PACKAGE},
    server::Server,
    shape::Shape,
    tracker::Tracker,
};
use row_contents::RowContents;
use shardline_base::unix_s;
use shardline_codec::{definition::TableSchema, object::DefinitionEntry};
use shardline_replicate::{
    key::{Key, readable},
    verify::{
        DifferenceKind, Replication, Verifier,
        programs::{self, Programs},
        virtual_index::{REMEDY, find_local_index},
    },
};
use std::{collections::BTreeSet, slice};

/// With more differing rows than this in one chunk, none is locked, and a repair copies the table.
const LOCKED_MAX: usize = 500;
/// The number of rows that are read under locks before the target catches up.
const LOCKED_AT_ONCE: usize = 16;
/// How often a verification is repeated because it has repaired rows. A cutover has one of its own.
const REVERIFICATIONS_MAX: u32 = 3;
const DOCUMENTS_AT_ONCE: usize = 100;
/// How often the follower catches up while the shards are compared.
const CHECK_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);
const LOCKING: &str = "LOCK IN SHARE MODE";

struct Following<'a>(&'a mut Link, &'a mut Tracker);

impl Replication for Following<'_> {
    type Error = ImportError;
    type Session = Server;
    const RECHECKS: u32 = 2;

    fn sessions(&mut self) -> (&mut Server, &mut Server) {
        (&mut self.0.origin, &mut self.0.target)
    }

    async fn catch_up(&mut self) -> Result<()> {
        Box::pin(self.0.catch_up(self.1)).await
    }
}

impl Server {
    /// The definition of a base table, if it exists, without the cluster's hidden key.
    pub(crate) async fn visible_schema(&mut self, name: &Name) -> Result<Option<TableSchema>> {
        let Some(shown) = self.create_table(name).await? else { return Ok(None) };
        let mut schema = self.schema(name).await?;
        schema.create = shardline_ddl::row_id::hide(&self.with_own_keys(&schema.create, &shown));
        schema.columns.retain(|column| column.name != shardline_model::details::ROW_ID);
        Ok(Some(schema))
    }
}

impl Link {
    /// The last verification may be days old. `force` accepts differences, and so needs none.
    pub(crate) async fn verify_before_switch(
        &mut self,
        force: bool,
        tracker: &mut Tracker,
    ) -> Result<()> {
        if force {
            return Ok(());
        }
        if let Some(reason) = self.origin.read_only_problem(&tracker.job.settings.databases).await?
        {
            return Err(ImportError::Blocked(reason.join("; ")));
        }
        self.refuse_missing_reference_systems().await?;
        // A statement that raises suspicion must not be found only during the verification.
        self.catch_up(tracker).await?;
        self.sync_objects(tracker).await?;
        let repairs = tracker.job.checkpoint.is_suspect
            && self.target.side != shardline_model::import::Side::Source;
        Box::pin(self.verify(repairs, tracker)).await
    }

    /// Compares all tables, and with `repairs`, makes the target equal.
    pub(crate) async fn verify(&mut self, repairs: bool, tracker: &mut Tracker) -> Result<()> {
        let (databases, mut result) =
            (tracker.job.settings.databases.clone(), Verification::default());
        // A change that raises the suspicion again may be in a table that is already compared.
        let is_conclusive = repairs || self.target.side == shardline_model::import::Side::Source;
        tracker.owes_verification =
            is_conclusive && std::mem::take(&mut tracker.job.checkpoint.is_suspect);
        self.follower.has_cascaded = false;
        self.find_direct_writes(tracker).await?;
        let verified = async {
            let names = |tables: Vec<crate::tables::Listed>| {
                BTreeSet::from_iter(tables.into_iter().map(|it| it.name))
            };
            let wanted = names(self.origin.tables(&databases).await?);
            self.catch_up(tracker).await?;
            let present = names(self.target.tables(&databases).await?);
            self.follower.typed_json.clear();
            for name in wanted.union(&present) {
                self.verify_and_recheck(name, repairs, &mut result, tracker)
                    .await
                    .map_err(|it| it.during(format!("verify {name}")))?;
            }
            for database in &databases {
                Box::pin(self.verify_database(database, repairs, &mut result, tracker)).await?;
            }
            if self.target.side == shardline_model::import::Side::Cluster {
                let typed = &self.follower.typed_json;
                tracker.job.left_out.retain(|it| it.kind != JSON_TYPES || typed.contains(&it.name));
                Box::pin(self.replace_differing_programs(tracker)).await?;
                self.leave_out_packages(tracker).await?;
                Box::pin(self.verify_shards(repairs, &mut result, tracker)).await?;
            } else {
                Box::pin(self.undo_unlogged_definitions(tracker)).await?;
                self.sync_objects(tracker).await?;
            }
            Ok(())
        };
        let verified: Result<()> = verified.await;
        verified?;
        tracker.owes_verification = false;
        // A cascade from a row that was still wrong may have missed children that were already compared.
        let is_uncertain = result.repaired > 0 && self.follower.has_cascaded;
        let count = &mut self.uncertain_repairs;
        *count = if is_uncertain { *count + 1 } else { 0 };
        tracker.job.checkpoint.is_suspect |= (1..=REVERIFICATIONS_MAX).contains(count);
        if *count > REVERIFICATIONS_MAX {
            tracker.job.note(format!(
                "More than {REVERIFICATIONS_MAX} verifications in a row have repaired rows while \
                 foreign keys cascaded. Run `shardline import verify --repair` until it finds none."
            ));
        }
        if repairs {
            tracker.job.switch.written_directly.clear();
        }
        tracker.job.verification = Some(Verification { at_unix_s: unix_s(), ..result });
        Ok(())
    }

    /// Records the source's packages as left out, so that a cutover does not lose them unasked.
    async fn leave_out_packages(&mut self, tracker: &mut Tracker) -> Result<()> {
        let mut names = Vec::new();
        for database in &tracker.job.settings.databases {
            let packages = self.origin.packages(database).await?;
            names.extend(packages.into_iter().map(|name| Name(database.clone(), name)));
        }
        tracker.job.left_out.retain(|it| it.kind != PACKAGE);
        for name in names {
            tracker.job.leave_out(
                PACKAGE,
                name.to_string(),
                "a cluster has no packages".to_owned(),
            );
        }
        Ok(())
    }

    /// Creates the programs again whose bodies are not the origin's. That is no reason to stop, since a
    /// body may have been adapted to the target.
    async fn replace_differing_programs(&mut self, tracker: &mut Tracker) -> Result<()> {
        let has_other_version = self.has_other_version();
        let comparable = |all: Programs| {
            let all = all.into_iter().map(|mut it| {
                // Versions differ in their SQL modes, and in how they print views and types.
                if has_other_version {
                    it.sql_mode.clear();
                    it.header.retain(|_| it.kind != "function");
                    it.body.retain(|_| it.kind != "view");
                }
                it
            });
            Programs::from_iter(all)
        };

        for database in &tracker.job.settings.databases {
            let stale = self.differing_objects(database).await?;
            tracker.job.checkpoint.has_stale_list |= !stale.is_empty();
            tracker.job.checkpoint.stale.extend(stale);
        }
        let job = &mut tracker.job;
        for database in &job.settings.databases {
            let wanted = comparable(programs::read(&mut self.origin, database).await?);
            let found = comparable(programs::read(&mut self.target, database).await?);
            for program in wanted.symmetric_difference(&found) {
                let name = Name(database.clone(), program.name.clone());
                job.checkpoint.stale.extend(ObjectKind::named(&program.kind).map(|it| (it, name)));
                job.checkpoint.has_stale_list = true;
            }
        }
        self.sync_objects(tracker).await
    }

    /// Returns the routines, views and events whose statements or settings differ, but for their definers and an event's status.
    async fn differing_objects(&mut self, database: &str) -> Result<Vec<(ObjectKind, Name)>> {
        let mut differing = Vec::new();
        for kind in
            [ObjectKind::Function, ObjectKind::Procedure, ObjectKind::View, ObjectKind::Event]
        {
            let present = self.target.objects(database, kind).await?;
            let wanted = self.origin.objects(database, kind).await?;
            for (name, _) in wanted.into_iter().filter(|it| present.iter().any(|own| own.0 == it.0))
            {
                let both = async {
                    let mut wanted = self.origin.object(kind, &name).await?.definition;
                    self.dialect.adapt_object(&mut wanted);
                    Ok::<_, ImportError>([
                        wanted,
                        self.target.object(kind, &name).await?.definition,
                    ])
                };
                let essence = |mut it: DefinitionEntry| {
                    it.set_definer("");
                    it.disable("DISABLE");
                    (
                        it.statement(),
                        it.settings.map(|it| (it.sql_mode, it.time_zone, it.collation)),
                    )
                };
                match both.await.map(|it| it.map(essence)) {
                    Ok([wanted, found]) if wanted != found => differing.push((kind, name)),
                    Err(error) if !error.is_rejection() => return Err(error),
                    // One that was dropped, or that a shard lacks, is found by the other comparisons.
                    Ok(_) | Err(_) => {}
                }
            }
        }
        Ok(differing)
    }

    /// A proxy reads one shard's definition and one copy of a broadcast table, and a scan uses no
    /// global index and no shard key. This compares the others with them.
    async fn verify_shards(
        &mut self,
        repairs: bool,
        result: &mut Verification,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let found = self.find_inconsistencies(tracker).await?;
        let mut remaining = Vec::new();
        if repairs && !found.is_empty() {
            let mut tables = BTreeSet::new();
            for one in &found {
                match ObjectKind::named(&one.kind) {
                    Some(kind) => self.target.drop_object(kind, &one.name()).await?,
                    None if one.kind == "database" => {
                        self.target.reassign_collation(&one.database).await?
                    }
                    None => drop(tables.insert(one.name())),
                }
            }
            if !tables.is_empty() {
                self.copy_anew(&Vec::from_iter(tables), tracker).await?;
            }
            self.replace_differing_programs(tracker).await?;
            remaining = self.find_inconsistencies(tracker).await?;
        }
        let mut add = |it: &Inconsistency, is_repaired| {
            result.add(
                &it.name(),
                job::shortened(it.problem.clone()),
                DifferenceKind::Changed,
                is_repaired,
            );
        };
        remaining.iter().for_each(|it| add(it, false));
        for one in found.iter().filter(|one| remaining.iter().all(|it| it.name() != one.name())) {
            add(one, repairs);
        }
        Ok(())
    }

    async fn find_inconsistencies(&mut self, tracker: &mut Tracker) -> Result<Vec<Inconsistency>> {
        let incomplete =
            |reason: String| ImportError::Blocked(format!("cannot compare the shards: {reason}"));
        let (importer, databases) =
            (tracker.importer.clone(), tracker.job.settings.databases.clone());
        let mut found =
            importer.host.compare_shards(databases.clone()).await.map_err(incomplete)?;
        let mut check = tokio::task::JoinSet::new();
        check.spawn(importer.host.compare_copies(databases));
        loop {
            if let Ok(Some(checked)) = tokio::time::timeout(CHECK_PAUSE, check.join_next()).await {
                found.extend(checked.unwrap_or_else(|it| Err(it.to_string())).map_err(incomplete)?);
                return Ok(found);
            }
            self.catch_up(tracker).await?;
        }
    }

    /// Returns a table's definition, if both sides have the same one after the target has caught up.
    async fn compare_definitions(
        &mut self,
        name: &Name,
        tracker: &mut Tracker,
    ) -> Result<std::result::Result<Option<TableSchema>, DifferenceKind>> {
        let wanted = self.origin.visible_schema(name).await?;
        self.catch_up(tracker).await?;
        if let Some(schema) = &wanted
            && let Some(problem) = find_local_index(&mut self.origin, schema, usize::MAX).await?
        {
            return Err(ImportError::Blocked(format!("{problem}; {REMEDY}")));
        }
        if let Some(schema) = &wanted
            && let Some(change) = self.dialect.changed_table(&schema.create)
        {
            return Err(ImportError::Blocked(change));
        }
        if let Some(schema) =
            wanted.as_ref().filter(|_| self.target.side == shardline_model::import::Side::Cluster)
            && let Some(own) = self.origin.stopwords(name, &schema.create).await?
            && let Some(other) = self.target.stopwords(name, &schema.create).await?
            && own != other
        {
            return Err(ImportError::Blocked(format!(
                "the full-text indexes of {name} have {own}, but their copies have {other}; give all \
                 servers the same global stopword settings, and run ALTER TABLE .. FORCE"
            )));
        }
        Ok(match (wanted, self.target.visible_schema(name).await?) {
            (Some(_), None) => Err(DifferenceKind::Missing),
            (None, Some(_)) => Err(DifferenceKind::Extra),
            (Some(wanted), Some(found)) if self.definitions_differ(name, &wanted, &found) => {
                Err(DifferenceKind::Changed)
            }
            (_, found) => Ok(found),
        })
    }

    /// A repair has no effect if the target cannot store a value, or tell two keys apart.
    async fn verify_and_recheck(
        &mut self,
        name: &Name,
        repairs: bool,
        result: &mut Verification,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let repaired_before = result.repaired;
        Box::pin(self.verify_table(name, repairs, result, tracker)).await?;
        if result.repaired > repaired_before {
            let mut again = Verification::default();
            Box::pin(self.verify_table(name, false, &mut again, tracker)).await?;
            result.differing += again.differing;
            result.repaired = result.repaired.saturating_sub(again.differing).max(repaired_before);
        }
        Ok(())
    }

    async fn verify_table(
        &mut self,
        name: &Name,
        repairs: bool,
        result: &mut Verification,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let mut columns = self.compare_definitions(name, tracker).await?;
        if columns.is_err() {
            // A schema change may have come between the reads.
            columns = self.compare_definitions(name, tracker).await?;
        }
        if let Err(kind) = columns {
            result.add(name, "the table's columns or constraints".to_owned(), kind, repairs);
            if repairs {
                self.copy_anew(slice::from_ref(name), tracker).await?;
            }
        }
        let Ok(Some(schema)) = columns else { return Ok(()) };

        result.tables += 1;
        let shape = self.target.shape(name, None).await?;
        Box::pin(self.find_json_types(name, &shape.keyed(), tracker)).await?;
        let contents =
            RowContents::new(shape.keyed(), schema, self.origin.family(), self.target.family());
        let mut verifier = Verifier::new(shape.keyed(), contents.hash.clone());
        let throttle = tracker.throttle.clone();
        while let Some(mut compared) =
            verifier.next(&mut Following(self, tracker), &throttle).await?
        {
            result.rows += compared.rows;
            if contents.has_documents() {
                let keys = Vec::from_iter(compared.differences.iter().map(|(key, _)| key.clone()));
                for keys in keys.chunks(DOCUMENTS_AT_ONCE) {
                    let wanted = contents.read(&mut self.origin, keys, "").await?;
                    let found = contents.read(&mut self.target, keys, "").await?;
                    compared.differences.retain(|(key, _)| {
                        wanted.get(key).is_none_or(|row| found.get(key) != Some(row))
                    });
                }
            }
            let mut suspects = compared.undecided;
            let is_damaged = compared.differences.len() > LOCKED_MAX;
            for (key, kind) in compared.differences {
                if is_damaged {
                    result.add(name, condition(&shape, &key), kind, repairs);
                } else {
                    suspects.push(key);
                }
            }
            if is_damaged && repairs {
                return self.copy_anew(slice::from_ref(name), tracker).await;
            }
            for keys in suspects.chunks(LOCKED_AT_ONCE) {
                for (key, kind) in
                    self.compare_locked(&shape, &contents, keys, repairs, tracker).await?
                {
                    result.add(name, condition(&shape, &key), kind, repairs);
                }
            }
            self.catch_up(tracker).await?;
        }
        Ok(())
    }

    /// Compares each row as of one binlog position, and returns how the target differs.
    async fn compare_locked(
        &mut self,
        shape: &Shape,
        contents: &RowContents,
        keys: &[Key],
        repairs: bool,
        tracker: &mut Tracker,
    ) -> Result<Vec<(Key, DifferenceKind)>> {
        let mut locker = self.sides.writer(self.origin.side).open().await?;
        let mut read = Vec::new();
        // One lock at a time causes no deadlock, and no client waits for the target.
        for key in keys.chunks(1) {
            locker.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; BEGIN").await?;
            let hashes = contents.read(&mut locker, key, LOCKING).await?;
            let mut rows = Vec::new();
            if repairs {
                let (columns, table) = (shape.select_list(), shape.keyed());
                let sql = format!(
                    "SELECT {columns} FROM {} WHERE {} {LOCKING}",
                    table.from,
                    table.key.any_of(key)
                );
                locker.each_row(shape, &sql, |row| rows.push(row.clone())).await?;
            }
            read.push((key, hashes, rows, self.log.end().await?));
            locker.run("ROLLBACK").await?;
        }

        let mut differences = Vec::new();
        for (key, wanted, rows, position) in read {
            self.apply_until(tracker, &position).await?;
            let found = contents.read(&mut self.target, key, "").await?;
            let [wanted, found] = [wanted, found].map(|it| Some(it).filter(|it| !it.is_empty()));
            let Some(kind) = DifferenceKind::of(wanted, found) else { continue };
            if repairs {
                if !shape.autocommits {
                    self.target.run("BEGIN").await?;
                }
                self.target.run(shape.delete(&shape.key, key)).await?;
                for row in &rows {
                    self.target.replace(shape, row.text()).await?;
                }
                self.target.commit().await?;
            }
            differences.push((key[0].clone(), kind));
        }
        Ok(differences)
    }
}

fn condition(shape: &Shape, key: &Key) -> String {
    let values: Key = key.iter().map(|it| readable(it)).collect();
    job::shortened(shape.columns_at(&shape.key).equal(&values))
}

impl Inconsistency {
    fn name(&self) -> Name {
        Name(self.database.clone(), self.name.clone())
    }
}

impl Verification {
    fn add(&mut self, table: &Name, key: String, kind: DifferenceKind, is_repaired: bool) {
        let difference = match kind {
            DifferenceKind::Missing => "missing",
            DifferenceKind::Extra => "extra",
            DifferenceKind::Changed => "changed",
        };
        *if is_repaired { &mut self.repaired } else { &mut self.differing } += 1;
        if self.examples.len() < LISTED_MAX / 2 {
            let (table, difference) = (table.to_string(), difference.to_owned());
            self.examples.push(DifferingRow { table, key, difference });
        }
    }
}
