//! Drives one import through its phases, and handles the operator's requests. Any error closes all
//! sessions, and the work continues from the last checkpoint.

use crate::{
    Importer, POLL_INTERVAL, accounts,
    error::{ImportError, Result},
    job::{self, JOBS, Job, OldServer, Recopied, Request, State},
    link::Link,
    objects::JSON_TYPES,
    rehearsal,
    switch::{adopt_route, drop_triggers, settle},
    tables::cascading_keys,
    tracker::Tracker,
    upkeep::Upkeep,
};
use shardline_base::BackoffConfig;
use shardline_codec::other_family::TYPED_JSON;
use shardline_meta_client::job::{JobSet, Resumable, RunningJob, Takeover, Unfinished};
use shardline_meta_client::pause::Activity;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::Incarnation,
    import::{ImportRoute, ROUTES, Side},
    sql::quote_identifier,
};
use shardline_replicate::throttle::Throttle;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

const RETRIES: BackoffConfig = BackoffConfig { first_ms: 100, longest_ms: 1_000 };
/// An import that has worked for this long starts its retries anew.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// The interval at which idle sessions are used, so that no server closes them.
const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// How long the end of an import tries to leave the old server in order.
const TIDYING_MAX: Duration = Duration::from_secs(30);
/// How many outdated objects a refusal names.
const NAMED_OBJECTS_MAX: usize = 20;

impl Resumable for Importer {
    type Id = u32;
    const TAKEOVER: Takeover = Takeover::AfterFencing;

    fn incarnation(&self) -> Option<Incarnation> {
        self.host.lease().map(|(_, incarnation)| incarnation)
    }

    fn running(&self) -> &JobSet<u32> {
        &self.running
    }

    fn unfinished(&self, catalog: &Catalog, me: Incarnation) -> Vec<Unfinished<u32>> {
        let jobs = Job::all(catalog).into_iter().filter(|(job, _)| !job.state.has_ended());
        let jobs = jobs.filter(|(job, version)| {
            let control =
                catalog.records.get(job::CONTROLS).and_then(|all| all.get(&job.id.to_string()));
            let steered = control.map(|record| record.version).unwrap_or_default();
            !Activity::Imports.holds(catalog, steered.max(*version))
        });
        jobs.map(|(job, version)| {
            let (id, owner, mine) = (job.id, job.owner, Job { owner: Some(me), ..job });
            let claim =
                (owner != Some(me)).then(|| job::put(JOBS, id.to_string(), Some(version), &mine));
            Unfinished { id, owner, claim }
        })
        .collect()
    }

    fn admits(&self, _: &Unfinished<u32>, _: Incarnation) -> bool {
        true
    }

    async fn resume(self: Arc<Self>, running: RunningJob<u32>, me: Incarnation) {
        let Ok(catalog) = self.fresh_catalog().await else { return };
        let job = job::read::<Job>(&catalog, JOBS, &running.id.to_string());
        let Some((job, version)) = job.filter(|(job, _)| job.owner == Some(me)) else { return };
        let mut tracker = Tracker::new(self.clone(), job.clone(), version);
        let throttle = tracker.throttle.clone();
        let limits = || {
            let max_mbps = job.control(&self.meta.catalog()).max_mbps.map(f64::from);
            Throttle { max_mbps, ..Throttle::default() }
        };
        let deposed = async {
            while self.incarnation() == Some(me) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = deposed => {}
            never = throttle.follow(&self.meta, limits) => match never {},
            () = Box::pin(drive(&mut tracker)) => {}
        }
    }
}

/// Runs the import until it ends or its record changes under it.
async fn drive(tracker: &mut Tracker) {
    let mut retries = RETRIES.build();
    while !tracker.job.state.has_ended() {
        let began = Instant::now();
        let ending = tracker.pending().filter(|(_, request)| request.ends());
        let done = match ending {
            Some((serial, request)) => Box::pin(end(request, serial, tracker)).await,
            None => {
                let (importer, job) = (tracker.importer.clone(), tracker.job.clone());
                let interrupted = async {
                    while !job.pending(&importer.meta.catalog()).is_some_and(|it| it.1.ends()) {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                };
                tokio::select! {
                    done = Box::pin(advance(tracker)) => done,
                    () = interrupted => Ok(()),
                }
            }
        };
        tracker.job.checkpoint.is_suspect |= std::mem::take(&mut tracker.owes_verification);
        let Err(error) = done else { continue };
        tracing::warn!(import = tracker.job.id, %error, "an import failed a step; retrying");
        if matches!(error, ImportError::Superseded)
            || report(&error, ending.is_some(), tracker).await.is_err()
        {
            return;
        }
        if began.elapsed() > HEALTHY_AFTER {
            retries = RETRIES.build();
        }
        let resume_at = Instant::now() + retries.next_delay();
        while Instant::now() < resume_at && tracker.pending().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Records an error, as the answer to the pending request if there is one. A request that ends the
/// import needs no source, so it fails only if the step `was_ending` it.
async fn report(error: &ImportError, was_ending: bool, tracker: &mut Tracker) -> Result<()> {
    adopt_route(tracker).await?;
    // Such a request has arrived after the error, and the next attempt overrides that.
    let is_overridden = error.is_direct_write() && tracker.accepts_loss();
    match tracker.pending().filter(|(_, request)| (was_ending || !request.ends()) && !is_overridden)
    {
        Some((serial, request)) => {
            tracker.answer(serial, (!is_done(request, tracker)).then_some(error)).await
        }
        None => {
            tracker.job.problem = Some(error.to_string());
            tracker.save().await
        }
    }
}

/// Whether a request has taken effect, perhaps under a previous owner.
fn is_done(request: Request, tracker: &Tracker) -> bool {
    match request {
        Request::Cutover { .. } => tracker.job.origin == Side::Cluster,
        Request::Rollback { .. } => tracker.job.origin == Side::Source,
        Request::Verify { .. } | Request::Finish | Request::Cancel => false,
    }
}

/// Works in one direction, until a switch or an error.
async fn advance(tracker: &mut Tracker) -> Result<()> {
    adopt_route(tracker).await?;
    if tracker.route().await?.is_none() && tracker.job.state == State::Preparing {
        let Job { id, settings, .. } = &tracker.job;
        let route = ImportRoute {
            id: *id,
            databases: settings.databases.clone(),
            source: settings.primary(),
            serving: Side::Source,
            passes_through: !settings.follows_only,
            is_held: false,
            rehearse_percent: settings.rehearse_percent,
        };
        tracker.importer.meta.propose(route.put(None)).await?;
    }
    settle(&tracker.importer.sides(&tracker.job.settings)?, tracker).await?;
    if let Some((serial, _)) = tracker.pending().filter(|(_, it)| is_done(*it, tracker)) {
        tracker.answer(serial, None).await?;
    }
    if tracker.job.state == State::CutOver && tracker.job.settings.runs_to_end {
        return end(Request::Finish, tracker.job.answered.0, tracker).await;
    }
    let mut link = Link::open(tracker).await?;
    if tracker.job.state == State::Preparing {
        link.prepare(tracker).await?;
        tracker.job.problem = None;
    }
    if tracker.job.state == State::Copying {
        link.copy_all(tracker).await?;
        // The other sessions may have been idle for too long.
        return Ok(());
    }
    if link.target.side == Side::Source {
        drop_triggers(&mut link.target, &tracker.job.settings.databases).await?;
        link.undo_unlogged_definitions(tracker).await?;
    } else {
        // Statements pass through even if the follower fails at once.
        link.import_accounts(tracker).await?;
    }
    follow(link, tracker).await
}

async fn follow(mut link: Link, tracker: &mut Tracker) -> Result<()> {
    let (mut alive_at, mut upkeep) = (Instant::now(), Upkeep::default());
    link.follow(tracker, POLL_INTERVAL).await?;
    loop {
        // A repair may have failed in the middle of a table.
        let incomplete = Vec::from_iter(tracker.job.checkpoint.partial.clone());
        if !incomplete.is_empty() {
            link.copy_anew(&incomplete, tracker).await?;
        }
        let checkpoint = &tracker.job.checkpoint;
        if checkpoint.has_stale_list || checkpoint.is_suspect || tracker.job.problem.is_some() {
            link.catch_up(tracker).await?;
            link.sync_objects(tracker).await?;
            tracker.job.problem = None;
        }
        Box::pin(upkeep.run(&mut link, tracker)).await?;
        let is_first = matches!(tracker.job.state, State::CatchingUp | State::Verifying);
        if tracker.job.checkpoint.is_suspect || is_first {
            tracker.job.state = if is_first { State::Verifying } else { tracker.job.state };
            tracker.save().await?;
            // A repair would erase what only the old server has. Differences there stop a rollback.
            link.verify(link.target.side != Side::Source, tracker).await?;
            if is_first && tracker.job.checkpoint.is_suspect && link.uncertain_repairs > 0 {
                continue;
            }
            tracker.job.state = if is_first { State::Ready } else { tracker.job.state };
            tracker.save().await?;
            continue;
        }
        match tracker.pending() {
            Some((serial, Request::Verify { repair })) => {
                link.verify(repair, tracker).await?;
                tracker.answer(serial, None).await?;
            }
            Some((_, request @ Request::Cutover { old_server, force })) if !request.ends() => {
                link.verify_before_switch(force, tracker).await?;
                return link.switch(old_server, force, tracker).await;
            }
            Some((_, Request::Rollback { force })) => {
                link.verify_before_switch(force, tracker).await?;
                return link.switch(OldServer::Unchanged, force, tracker).await;
            }
            None if tracker.job.settings.runs_to_end => {
                return link.switch(OldServer::Auto, false, tracker).await;
            }
            Some(_) | None => {}
        }
        if alive_at.elapsed() >= KEEP_ALIVE {
            link.log.end().await?;
            link.origin.run("DO 0").await?;
            link.target.run("DO 0").await?;
            alive_at = Instant::now();
        }
        link.follow(tracker, POLL_INTERVAL).await?;
    }
}

/// Finishes or cancels the import. Each step can be repeated.
async fn end(request: Request, serial: u64, tracker: &mut Tracker) -> Result<()> {
    let importer = tracker.importer.clone();
    adopt_route(tracker).await?;
    let route = tracker.route().await?;
    let is_lost = matches!(request, Request::Cutover { .. });
    if route.is_some()
        && !request.applies_to(tracker.job.state)
        && !(is_lost && is_done(request, tracker))
    {
        let name = request.name();
        return Err(ImportError::Blocked(format!(
            "the import's state does not allow {name} any more"
        )));
    }
    if matches!(request, Request::Cutover { force: false, .. }) && route.is_some() {
        refuse_inexact_copy(&tracker.job, &importer.fresh_catalog().await?)?;
    }
    let sides = importer.sides(&tracker.job.settings);
    if let Some((route, version)) = route {
        // A switch that was interrupted must not take effect later.
        let version = importer.meta.propose(ImportRoute::put(&route, Some(version))).await?.epoch;
        if request == Request::Cancel {
            let mut cluster = importer.cluster_address()?.open().await?;
            for database in &route.databases {
                cluster
                    .run(format!("DROP DATABASE IF EXISTS {}", quote_identifier(database)))
                    .await?;
            }
            accounts::drop_unused(tracker).await?;
        }
        let tidied = async {
            match request {
                Request::Cancel => settle(&sides?, tracker).await,
                Request::Finish if !tracker.job.settings.runs_to_end => {
                    restore_triggers(tracker).await
                }
                _ => Ok(()),
            }
        };
        let timed_out = || Err(ImportError::Blocked("it did not respond in time".into()));
        if let Err(error) =
            tokio::time::timeout(TIDYING_MAX, tidied).await.unwrap_or_else(|_| timed_out())
        {
            tracker.job.note(format!(
                "The old server may lack its triggers or have events disabled: {error}"
            ));
        }
        let (kind, name) = (ROUTES.to_owned(), route.id.to_string());
        importer.meta.propose(Change::DropRecord { kind, name, from: version }).await?;
    }
    if is_lost {
        tracker.job.note("The source was lost. Its events are disabled in the cluster.".to_owned());
        if tracker.job.checkpoint.has_lost_history {
            tracker.job.note(
                "The cluster lacks what the source has taken since it lost history.".to_owned(),
            );
        }
        if tracker.job.checkpoint.is_suspect || tracker.job.checkpoint.has_foreign_statements {
            tracker
                .job
                .note("The copy may lack earlier changes too, or have wrong rows: a verification was due.".to_owned());
        }
    }
    if request == Request::Finish && tracker.job.checkpoint.is_suspect {
        tracker.job.note("The old server may differ: a verification was due.".to_owned());
    }
    forget(tracker).await?;
    let job = &mut tracker.job;
    job.state = if request == Request::Cancel { State::Cancelled } else { State::Finished };
    job.settings.source.sealed_password.clear();
    job.settings.source.tls_ca = None;
    (job.problem, job.lag_s, job.switch.definers) = (None, 0, Vec::new());
    tracker.answer(serial, None).await
}

/// Fails if a table or an object may not be at the position of the others. No verification can show that without the source.
fn refuse_inexact_copy(job: &Job, catalog: &Catalog) -> Result<()> {
    let (checkpoint, databases) = (&job.checkpoint, &job.settings.databases);
    let mut keys = cascading_keys(catalog, databases);
    let reason = if let Some(table) = checkpoint.partial.first() {
        format!(
            "table {table} was being copied again and is incomplete; pass --force, and restore \
             its earlier copy from the recycle bin"
        )
    } else if let Some(Recopied(table, ..)) = checkpoint.recopied.first() {
        format!(
            "table {table} was copied again, and may have transactions that the other tables \
             lack; pass --force to accept that"
        )
    } else if let Some((table, key)) = keys.find(|it| !databases.contains(&it.1.parent_database)) {
        format!(
            "table {}.{} lacks the changes that have cascaded from {}.{}, which is not imported; \
             pass --force to accept that",
            table.database, table.name, key.parent_database, key.parent_table
        )
    } else if let Some(column) = job.left_out.iter().find(|it| it.kind == JSON_TYPES) {
        format!("column {} has lost {TYPED_JSON}; pass --force to accept that", column.name)
    } else if checkpoint.has_stale_list {
        let stale = checkpoint.stale.iter().map(|(kind, name)| format!("{} {name}", kind.word()));
        let mut objects = Vec::from_iter(stale.take(NAMED_OBJECTS_MAX)).join(", ");
        if checkpoint.stale.is_empty() {
            objects = "views, triggers or routines".into();
        } else if checkpoint.stale.len() > NAMED_OBJECTS_MAX {
            objects += " and more";
        }
        format!(
            "the source's last schema changes have not reached {objects}; pass --force, and \
             repeat those changes in the cluster"
        )
    } else {
        return Ok(());
    };
    Err(ImportError::Blocked(reason))
}

/// Gives the old server the cluster's last changes, and then its triggers again.
async fn restore_triggers(tracker: &mut Tracker) -> Result<()> {
    let mut link = Link::open(tracker).await?;
    drop_triggers(&mut link.target, &tracker.job.settings.databases).await?;
    link.find_direct_writes(tracker).await?;
    match link.catch_up(tracker).await {
        Err(ImportError::DirectWrites(_)) => {
            tracker
                .job
                .note("The old server lacks the cluster's changes since those writes.".into());
        }
        done => done?,
    }
    link.sync_objects(tracker).await?;
    let triggers = link.triggers_for_source(tracker).await?;
    link.create_triggers(&triggers, tracker).await
}

/// Removes the import's auxiliary records, and the cluster binlog if only this import needed it.
async fn forget(tracker: &mut Tracker) -> Result<()> {
    let (importer, id) = (tracker.importer.clone(), tracker.job.id);
    accounts::forget(&importer, id).await?;
    let catalog = importer.fresh_catalog().await?;
    for kind in [
        crate::follow::cascades::KIND,
        crate::follow::unlogged_definitions::KIND,
        crate::switch::suspended_events::KIND,
    ] {
        if let Some(change) = crate::job::forget(&catalog, kind, id) {
            importer.meta.propose(change).await?;
        }
    }
    for (name, from) in rehearsal::records(&catalog, id) {
        let kind = rehearsal::KIND.to_owned();
        // A proxy that has just written its record drops it itself.
        let _ = importer.meta.propose(Change::DropRecord { kind, name, from }).await;
    }
    if tracker.job.switch.enabled_binlog && !catalog.has_imports() {
        importer
            .host
            .set_binlog(false)
            .await
            .map_err(|why| ImportError::Blocked(why).during("disable the cluster binlog"))?;
    }
    Ok(())
}
