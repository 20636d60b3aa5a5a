//! The open sessions of one direction of an import, and the steps that fill its target.

use crate::{
    accounts,
    copy::{CHUNK_ROWS, TableCopy},
    definers::Definers,
    dialect::Dialect,
    error::{ImportError, Result},
    follow::Follower,
    job::{Checkpoint, CopyProgress, Name, ObjectKind, State},
    objects::{self, KINDS, Pair},
    server::{Log, Server, Sides, other},
    source_history,
    tables::{self, copy_order},
    tracker::Tracker,
    writer::{self, Destination},
};
use data_encoding::HEXLOWER;
use shardline_model::{catalog::Catalog, import::Side};
use shardline_replicate::{apply::Applier, checkpoint, copy::Copier, key::Key};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The interval at which accounts are imported while a copy keeps the binlog from being read.
const ACCOUNTS_INTERVAL: Duration = Duration::from_secs(5);

/// Sessions on the origin and the target. After an error they are dropped, which rolls back.
pub(crate) struct Link {
    pub(crate) sides: Sides,
    pub(crate) origin: Server,
    /// The origin's binlog.
    pub(crate) log: Log,
    pub(crate) target: Server,
    /// What the target accepts.
    pub(crate) dialect: Dialect,
    /// Whether the origin stores the names of databases and tables in lower case.
    pub(crate) folds_names: bool,
    pub(crate) follower: Follower,
    /// How many verifications in a row have repaired rows beside cascades.
    pub(crate) uncertain_repairs: u32,
    definers: Definers,
    /// When the accounts were last imported.
    accounts_at: Instant,
}

impl Link {
    pub(crate) async fn open(tracker: &mut Tracker) -> Result<Self> {
        let (sides, job) = (tracker.importer.sides(&tracker.job.settings)?, &mut tracker.job);
        let (mut origin, log) =
            (sides.reader(job.origin).open().await?, sides.log(job.origin).await?);
        let (now, before) = (log.server_id, job.checkpoint.server_id);
        if job.state != State::Preparing && now != before {
            return Err(ImportError::Blocked(format!(
                "{} has server_id {now} instead of {before}, so its binlog is another one",
                sides.reader(job.origin).name
            )));
        }
        if job.state != State::Preparing && job.origin == Side::Source {
            let checked =
                source_history::check(&sides.source, &mut origin, &mut job.checkpoint).await;
            source_history::update_fence(tracker).await.and(checked)?;
        }
        let job = &tracker.job;
        let mut target = sides.writer(other(job.origin)).open().await?;
        if target.side == Side::Source {
            take_over(&mut target, job.id, &job.settings.databases).await?;
        }
        let dialect = target.dialect(&mut origin).await?;
        let folds_names = origin.value("SELECT @@lower_case_table_names").await? == "1";
        Ok(Self {
            sides,
            origin,
            log,
            target,
            dialect,
            folds_names,
            follower: Follower::default(),
            uncertain_repairs: 0,
            definers: Definers::default(),
            accounts_at: Instant::now(),
        })
    }

    /// Whether the two sides are of different release series.
    pub(crate) fn has_other_version(&self) -> bool {
        self.origin.release_series() != self.target.release_series()
    }

    /// The cluster's catalog, if the cluster is the target.
    pub(crate) async fn target_catalog(&self, tracker: &Tracker) -> Result<Option<Catalog>> {
        match self.target.side {
            Side::Cluster => tracker.importer.fresh_catalog().await.map(Some),
            Side::Source => Ok(None),
        }
    }

    pub(crate) async fn sync_kinds(
        &mut self,
        kinds: &[ObjectKind],
        tracker: &mut Tracker,
    ) -> Result<()> {
        tracker.importer.fresh_catalog().await?;
        // What a client has changed must be noted before it is replaced.
        Box::pin(self.find_direct_writes(tracker)).await?;
        let is_to_source = self.target.side == Side::Source;
        if is_to_source {
            Box::pin(self.undo_unlogged_definitions(tracker)).await?;
        }
        let pair =
            Pair { origin: &mut self.origin, target: &mut self.target, dialect: &self.dialect };
        Box::pin(objects::sync(pair, kinds, &mut tracker.job, &tracker.importer.meta)).await?;
        if is_to_source {
            Box::pin(self.record_definitions(tracker)).await?;
        }
        Ok(())
    }

    /// Replaces the objects that have changed on the origin.
    pub(crate) async fn sync_objects(&mut self, tracker: &mut Tracker) -> Result<()> {
        if tracker.job.checkpoint.has_stale_list {
            if self.target.side == Side::Cluster {
                self.import_accounts(tracker).await?;
            }
            self.sync_kinds(&KINDS, tracker).await?;
            tracker.job.checkpoint.has_stale_list = false;
            // Another session would take these statements for a client's.
            Box::pin(self.find_direct_writes(tracker)).await?;
            tracker.save().await?;
        }
        Ok(())
    }

    /// Updates the cluster's substitutes for definers, and its accounts if the operator asked for them.
    pub(crate) async fn import_accounts(&mut self, tracker: &mut Tracker) -> Result<()> {
        self.follower.has_current_accounts = true;
        let done = Box::pin(accounts::sync(&mut self.origin, &mut self.definers, tracker)).await;
        self.accounts_at = Instant::now();
        done.map_err(|error| error.during("import the accounts"))
    }

    /// Imports the accounts during long work, in which the follower may not see their changes soon.
    pub(crate) async fn import_accounts_if_due(&mut self, tracker: &mut Tracker) -> Result<()> {
        let may_differ =
            !self.follower.has_current_accounts || tracker.job.lag_s > ACCOUNTS_INTERVAL.as_secs();
        if self.target.side == Side::Cluster
            && may_differ
            && self.accounts_at.elapsed() >= ACCOUNTS_INTERVAL
        {
            self.import_accounts(tracker).await?;
        }
        Ok(())
    }

    /// Notes the binlog's position, and then creates the schema without its triggers.
    pub(crate) async fn prepare(&mut self, tracker: &mut Tracker) -> Result<()> {
        let (position, databases) =
            (self.log.visible().await?, tracker.job.settings.databases.clone());
        for database in &databases {
            tables::define_database((&mut self.origin, &mut self.target), &self.dialect, database)
                .await?;
        }
        self.sync_kinds(&[ObjectKind::Sequence], tracker).await?;
        let listed = self.origin.tables(&databases).await?;
        let rows = listed.iter().map(|table| table.rows).sum();
        // An earlier attempt may have created tables that the origin has dropped since.
        let earlier = self.target.tables(&databases).await?;
        let gone = earlier.iter().filter(|old| listed.iter().all(|table| table.name != old.name));
        let mut names: Vec<&Name> = gone.chain(&listed).map(|table| &table.name).collect();
        let catalog = tracker.importer.catalog();
        names.sort_by_key(|name| crate::check::is_colocated(&catalog, name));
        for name in names {
            let create = tables::exact_definition(&mut self.origin, name).await?;
            tables::define_table((&mut self.origin, &mut self.target), &self.dialect, name, create)
                .await?;
        }
        self.import_accounts(tracker).await?;
        use ObjectKind::{Function, Procedure, View};
        self.sync_kinds(&[Function, Procedure, View], tracker).await?;
        let (job, server_id) = (&mut tracker.job, self.log.server_id);
        job.checkpoint =
            Checkpoint { server_id, position, has_stale_list: true, ..Checkpoint::default() };
        job.copy = CopyProgress { tables: listed.len() as u64, rows, ..CopyProgress::default() };
        job.state = State::Copying;
        tracker.save().await
    }

    /// Copies the rows of all tables, from where the last checkpoint left off.
    pub(crate) async fn copy_all(&mut self, tracker: &mut Tracker) -> Result<()> {
        let databases = tracker.job.settings.databases.clone();
        let names: Vec<Name> =
            self.target.tables(&databases).await?.into_iter().map(|it| it.name).collect();
        let order = copy_order(&tracker.importer.fresh_catalog().await?, &databases, &names);
        let writers = writer::writers(&self.sides.cluster).await?;
        // A copy that keeps failing never reaches its interval.
        self.import_accounts(tracker).await?;
        let first = order.iter().position(|name| tracker.job.copy.table.as_ref() == Some(name));
        for (done, name) in order.iter().enumerate().skip(first.unwrap_or(0)) {
            let progress = &mut tracker.job.copy;
            if progress.table.replace(name.clone()).as_ref() != Some(name) {
                progress.after.clear();
            }
            progress.tables_done = done as u64;
            let decode = |it: &String| String::from_utf8(HEXLOWER.decode(it.as_bytes()).ok()?).ok();
            let after: Option<Key> = progress.after.iter().map(decode).collect();
            self.copy_table(name, after.unwrap_or_default(), &writers, tracker).await?;
        }
        let (end, job) = (self.log.end().await?, &mut tracker.job);
        let (tables, rows) = (order.len() as u64, job.copy.rows_done);
        job.copy = CopyProgress {
            tables,
            tables_done: tables,
            rows,
            rows_done: rows,
            ..CopyProgress::default()
        };
        (job.checkpoint.copied_at, job.checkpoint.is_suspect, job.state) =
            (end, true, State::CatchingUp);
        tracker.save().await
    }

    pub(crate) async fn copy_table(
        &mut self,
        name: &Name,
        after: Key,
        writers: &Applier<Server>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let catalog = self.target_catalog(tracker).await?;
        let shape = self.target.shape(name, catalog.as_ref()).await?;
        let start = checkpoint::CopyProgress { key: after, ..Default::default() };
        let mut copier = Copier::new(shape.keyed(), start, CHUNK_ROWS);
        let destination = Destination::of(&shape, catalog.as_ref());
        let mut copy =
            TableCopy { shape: Arc::new(shape), destination, origin: &mut self.origin, writers };
        let rows_before = tracker.job.copy.rows_done;
        while !copier.progress().done {
            if let Err(error) = copier.step(&mut copy, &tracker.throttle).await {
                // The follower will meet the schema change, and copy the table again.
                if error.is_rejection() && self.has_changed(name).await? {
                    return Ok(());
                }
                return Err(error.during(format!("copy {name}")));
            }
            if self.target.side == Side::Cluster && self.accounts_at.elapsed() >= ACCOUNTS_INTERVAL
            {
                Box::pin(accounts::sync(copy.origin, &mut self.definers, tracker)).await?;
                self.accounts_at = Instant::now();
            }
            if tracker.job.state == State::Copying {
                let (copied, progress) = (copier.progress(), &mut tracker.job.copy);
                if !copied.done {
                    progress.after =
                        copied.key.iter().map(|it| HEXLOWER.encode(it.as_bytes())).collect();
                }
                progress.rows_done = rows_before + copied.rows;
                tracker.job.problem = None;
                tracker.save_if_due().await?;
            }
        }
        Ok(())
    }

    /// Whether a table has other columns on the origin than on the target.
    async fn has_changed(&mut self, name: &Name) -> Result<bool> {
        let mut columns = Vec::new();
        for server in [&mut self.origin, &mut self.target] {
            let all = server.definition(name).await?.into_iter().flat_map(|it| it.columns);
            let kind = |text: &str| text.split(['(', ' ']).next().map(str::to_owned);
            columns
                .push(Vec::from_iter(all.map(|it| (kind(&it.column_type), it.name, it.nullable))));
        }
        Ok(columns[0] != columns[1])
    }
}

/// Ends the session with which a previous owner of the import may still write to the old server.
async fn take_over(source: &mut Server, id: u32, databases: &[String]) -> Result<()> {
    // Another cluster may import other databases under the same id and account.
    let databases = shardline_router::utf8_literal(databases.join("/"));
    let lock =
        format!("CONCAT('shardline import {id} ', MD5(CONCAT(CURRENT_USER(), {databases})))");
    end_holder(source, &format!("SELECT IS_USED_LOCK({lock})")).await?;
    // Earlier releases know only this name. A session of another cluster that has it too is marked.
    let shared = format!("CONCAT('shardline import {id} ', MD5(CURRENT_USER()))");
    let mark = |session: &str| format!("CONCAT('shardline import session ', {session})");
    let holder = format!("IS_USED_LOCK({shared})");
    let its_mark = mark(&format!("IFNULL({holder}, 0)"));
    let unmarked = format!("SELECT IF(IS_FREE_LOCK({its_mark}), {holder}, NULL)");
    let wait_s = if end_holder(source, &unmarked).await? { 10 } else { 0 };

    let own = mark("CONNECTION_ID()");
    source.run(format!("DO GET_LOCK({own}, 0), GET_LOCK({shared}, {wait_s})").as_bytes()).await?;
    match &*source.value(&format!("SELECT GET_LOCK({lock}, 10)")).await? {
        "1" => Ok(()),
        _ => Err(ImportError::Blocked(
            "another session of the import still writes to the old server".into(),
        )),
    }
}

/// Kills the session whose id the query returns. Returns whether there was one.
async fn end_holder(source: &mut Server, query: &str) -> Result<bool> {
    let Ok(holder) = source.value(query).await?.parse::<u64>() else { return Ok(false) };
    // ER_NO_SUCH_THREAD: it has just ended.
    source.run_unless(shardline_model::sql::kill_connection(holder).as_bytes(), &[1094]).await?;
    Ok(true)
}
