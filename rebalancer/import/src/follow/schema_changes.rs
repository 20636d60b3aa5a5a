//! Applies the origin's statements. A schema change that cannot be replayed exactly makes its tables be
//! copied again.

use super::{
    direct_writes,
    statement::{self, Effect},
};
use crate::{
    error::{ImportError, Result},
    job::{Name, ObjectKind, Position},
    link::Link,
    tables::{self, Listed},
    tracker::Tracker,
};
use shardline_binlog::control::Query;
use shardline_model::{binlog::incident_prefix, er, import::Side};
use shardline_replicate::logged;
use shardline_syntax::ddl::ShownTable;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// How often rows that do not match a table's definition make it be copied again.
const MISMATCHES_MAX: u32 = 3;
/// A schema change that is repeated finds its object, column or key present or absent.
const ALREADY_DONE: [u16; 7] = [
    er::TABLE_EXISTS_ERROR,
    er::DUP_FIELDNAME,
    er::DUP_KEYNAME,
    er::MULTIPLE_PRI_KEY,
    er::CANT_DROP_FIELD_OR_KEY,
    er::NO_SUCH_TABLE,
    er::FK_DUP_NAME,
];
/// How long a schema change may take on the target.
const SCHEMA_CHANGE_MAX: Duration = Duration::from_secs(7 * 86_400);

impl Link {
    pub(super) async fn copy_unfit(&mut self, table: Name, tracker: &mut Tracker) -> Result<()> {
        let count = self.follower.mismatches.entry(table.clone()).or_default();
        *count += 1;
        if *count > MISMATCHES_MAX {
            return Err(ImportError::Blocked(format!(
                "the binlog's rows of {table} do not match its definition; all sessions need \
                 binlog_row_image=FULL"
            )));
        }
        let tables = [table];
        self.suspect_json_types(&tables, tracker).await?;
        self.copy_anew(&tables, tracker).await
    }

    pub(super) async fn apply_effect(
        &mut self,
        effect: Effect,
        query: Option<&Query>,
        (at, end): (&Position, Option<Position>),
        tracker: &mut Tracker,
    ) -> Result<()> {
        if let Effect::Replay(names) | Effect::Copy(names) = &effect
            && query.is_some_and(statement::renames)
        {
            self.invalidate_renamed(names, tracker).await?;
        }
        let checkpoint = &mut tracker.job.checkpoint;
        match effect {
            Effect::Nothing => {}
            Effect::Elsewhere => {
                checkpoint.has_foreign_statements |= tracker.job.settings.follows_only
            }
            Effect::EventStatus(name) => {
                let catalog = tracker.importer.catalog();
                self.follow_event_status(&name, &mut tracker.job, &catalog).await?;
            }
            Effect::Objects(kind, names) => {
                // A later routine of this name must not inherit the privileges on this one.
                let drops = query.is_some_and(|it| it.starts_with("DROP"));
                if drops && kind.is_routine() && self.target.side == Side::Source {
                    for name in &names {
                        self.target.drop_object(kind, name).await?;
                    }
                }
                checkpoint.stale.extend(names.into_iter().map(|name| (kind, name)));
                let was_stale = std::mem::replace(&mut checkpoint.has_stale_list, true);
                tracker.save().await?;
                if kind == ObjectKind::Sequence {
                    // The next table or row may need it.
                    self.sync_kinds(&[kind], tracker).await?;
                    // An object that is left out may have needed it.
                    let job = &mut tracker.job;
                    job.checkpoint.has_stale_list =
                        was_stale || !job.left_out.is_empty() || !job.checkpoint.stale.is_empty();
                    tracker.save().await?;
                }
            }
            Effect::Replay(names) | Effect::Copy(names)
                if names.iter().all(|it| checkpoint.is_copied(it, at)) =>
            {
                let mut outdated = self.outdated_children(&names, tracker).await?;
                outdated.retain(|it| !tracker.job.checkpoint.is_copied(it, at));
                if !outdated.is_empty() {
                    return self.copy_anew(&outdated, tracker).await;
                }
            }
            Effect::Replay(names) if !names.iter().any(|it| checkpoint.overlaps_copy(it, at)) => {
                checkpoint.has_stale_list = true;
                checkpoint.is_suspect |= query.is_some_and(statement::needs_verification);
                if self.has_later_child(query, &names, at, tracker).await?
                    || !self.replay(query, &names, tracker).await?
                {
                    self.suspect_json_types(&names, tracker).await?;
                    return self.copy_anew(&names, tracker).await;
                }
            }
            Effect::Replay(names) | Effect::Copy(names) => {
                self.suspect_json_types(&names, tracker).await?;
                return self.copy_anew(&names, tracker).await;
            }
            Effect::Database(name) => {
                tables::define_database((&mut self.origin, &mut self.target), &self.dialect, &name)
                    .await?;
                self.follow_database_collation(&name, &mut tracker.job).await?;
                (tracker.job.checkpoint.has_stale_list, tracker.job.checkpoint.is_suspect) =
                    (true, true);
            }
            Effect::Unknown => (checkpoint.has_stale_list, checkpoint.is_suspect) = (true, true),
        }
        end.into_iter().for_each(|position| tracker.job.checkpoint.advance(position));
        match tracker.job.checkpoint.schema_before.take() {
            Some(_) => tracker.save().await,
            None => tracker.save_if_due().await,
        }
    }

    /// Finds the tables to copy after an unknown change at `at`: the one that its incident names, and those
    /// whose definitions differ, since rows are applied by position. Others are verified.
    pub(super) async fn unknown_effect(
        &mut self,
        incident: Option<&str>,
        at: &Position,
        tracker: &Tracker,
    ) -> Result<Effect> {
        let mut changed = Vec::new();
        for Listed { name, .. } in self.origin.tables(&tracker.job.settings.databases).await? {
            if tracker.job.checkpoint.is_copied(&name, at) {
                continue;
            }
            let is_named =
                incident.is_some_and(|it| it.starts_with(&incident_prefix(&name.0, &name.1)));
            let wanted = self.origin.visible_schema(&name).await?;
            let both = wanted.zip(self.target.visible_schema(&name).await?);
            if is_named
                || both
                    .is_none_or(|(wanted, found)| self.definitions_differ(&name, &wanted, &found))
            {
                changed.push(name);
            }
        }
        Ok(if changed.is_empty() { Effect::Unknown } else { Effect::Copy(changed) })
    }

    /// Has views and sequences created again if a rename involves one. Each name may then belong to
    /// another definition than on the target.
    async fn invalidate_renamed(&mut self, names: &[Name], tracker: &mut Tracker) -> Result<()> {
        for name in names {
            if let Some(kind) = self.target.table_like_kind(name).await? {
                let checkpoint = &mut tracker.job.checkpoint;
                checkpoint.stale.extend(names.iter().map(|it| (kind, it.clone())));
                checkpoint.has_stale_list = true;
            }
        }
        Ok(())
    }

    /// Whether the statement at `at` would rename the parent of a foreign key that may have the new name already.
    async fn has_later_child(
        &mut self,
        query: Option<&Query>,
        parents: &[Name],
        at: &Position,
        tracker: &Tracker,
    ) -> Result<bool> {
        let checkpoint = &tracker.job.checkpoint;
        if !checkpoint.has_later_copy(at) || !query.is_some_and(statement::renames) {
            return Ok(false);
        }
        let children = self.children(parents, tracker).await?;
        Ok(children.iter().any(|it| checkpoint.overlaps_copy(it, at)))
    }

    /// Runs a schema change on the target, once. Returns false if its tables must be copied instead.
    async fn replay(
        &mut self,
        query: Option<&Query>,
        tables: &[Name],
        tracker: &mut Tracker,
    ) -> Result<bool> {
        let Some((query, sql)) = query.and_then(|it| Some((it, str::from_utf8(&it.sql).ok()?)))
        else {
            return Ok(false);
        };
        self.protect_direct_writes(tables, tracker).await?;
        self.follower.shapes.clear();
        if tables.iter().any(|it| tracker.job.checkpoint.partial.contains(it)) {
            tracker.job.checkpoint.schema_before = None;
            return Ok(false);
        }
        let mut definitions = String::new();
        for table in tables {
            let create = self.target.create_table(table).await?.unwrap_or_default();
            let shown = ShownTable::parse(&create);
            if statement::may_differ(query, &shown, self.has_other_version()) {
                tracker.job.checkpoint.schema_before = None;
                return Ok(false);
            }
            definitions.extend([shown.without_counter(), ";".into()]);
        }
        let now = xxh3_64(definitions.as_bytes());
        let is_repeated = match tracker.job.checkpoint.schema_before.replace(now) {
            Some(before) if before != now => return Ok(true),
            // A swap can leave all definitions as they were, and a second run would undo it.
            Some(_) if statement::renames(query) => {
                tracker.job.checkpoint.schema_before = None;
                return Ok(false);
            }
            before => before.is_some(),
        };
        tracker.save().await?;
        let is_ours = tracker.job.settings.databases.iter().any(|it| **it == *query.database);
        self.target.use_database(if is_ours { &query.database } else { &tables[0].0 }).await?;
        let sql_mode = logged::sql_mode(query);
        let mark = if self.target.side == Side::Source { direct_writes::OWN_COMMENT } else { "" };
        let sql = format!("{mark}{}", self.dialect.adapt(sql, &sql_mode));
        let usual = std::mem::replace(&mut self.target.connection.timeout, SCHEMA_CHANGE_MAX);
        let done = self.target.run_in_mode(sql.as_bytes(), &sql_mode).await;
        self.target.connection.timeout = usual;
        match done {
            Err(error)
                if is_repeated && error.code().is_some_and(|it| ALREADY_DONE.contains(&it)) =>
            {
                Ok(true)
            }
            Err(error) if error.is_rejection() => {
                tracing::warn!(import = tracker.job.id, %error, "copying the tables of a schema change again");
                tracker.job.checkpoint.schema_before = None;
                Ok(false)
            }
            done => done.map(|()| true),
        }
    }
}
