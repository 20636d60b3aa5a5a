//! The cutover and the rollback, which are one procedure in opposite directions: catch up, hold new
//! statements, wait for the older ones, apply the rest, and change the route.
//!
//! The change of the route is the one atomic step. Whatever is done to a server before it is recorded
//! first, and [`settle`] then gives each side the state that its role needs, also after a crash.

pub(crate) mod counters;
mod events;
pub(crate) mod suspended_events;

use crate::{
    built_in_functions::missing_on_source,
    definers,
    error::{ImportError, Result},
    follow::unlogged_definitions,
    job::{Checkpoint, LeftOut, ObjectKind, OldServer, State},
    link::Link,
    objects::{self, Object},
    other_databases, rehearsal,
    server::{Log, Server, Sides, other},
    tracker::Tracker,
};
use shardline_base::unix_s;
use shardline_model::{
    details::Trigger,
    er,
    id::Epoch,
    import::{ImportRoute, Side},
};
use shardline_router::utf8_literal;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use suspended_events::SuspendedEvents;

/// The target must be this close behind before statements are held.
const LAG_MAX: Duration = Duration::from_millis(300);
/// How long a hold waits for older transactions before it is released and tried again.
const DRAIN_MAX: Duration = Duration::from_millis(400);
/// For how long it is tried, and the pause between two attempts.
const SWITCH_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// An application uses the proxies if a statement has passed through within this many seconds.
const PASSED_WITHIN_S: u64 = 60;

/// Releases the import's hold, and makes the job follow the route. It needs no server.
pub(crate) async fn adopt_route(tracker: &mut Tracker) -> Result<()> {
    let Some((route, version)) = tracker.route().await? else { return Ok(()) };
    if route.is_held {
        tracker
            .importer
            .meta
            .propose(ImportRoute { is_held: false, ..route.clone() }.put(Some(version)))
            .await?;
    }
    let job = &mut tracker.job;
    if let Some((server_id, position)) =
        job.switch.next.take().filter(|_| route.serving != job.origin)
    {
        job.checkpoint = Checkpoint { server_id, position, ..Checkpoint::default() };
        job.state = if route.serving == Side::Cluster { State::CutOver } else { State::Ready };
        (job.origin, job.lag_s, job.verification) = (route.serving, 0, None);
        job.switch.written_directly.clear();
        if route.serving == Side::Source && job.settings.with_accounts {
            job.note("Changes to the cluster's accounts do not reach the old server.".to_owned());
        }
    }
    tracker.save().await
}

/// Enables the serving side's events, and ends `read_only` if that side is the source.
pub(crate) async fn settle(sides: &Sides, tracker: &mut Tracker) -> Result<()> {
    let mut suspended = SuspendedEvents::read(tracker).await?;
    let job = &mut tracker.job;
    let is_source = job.origin == Side::Source;
    let ends_read_only = job.switch.made_read_only && is_source;
    let resumed = if is_source { std::mem::take(&mut suspended.events) } else { BTreeSet::new() };
    if !ends_read_only && resumed.is_empty() && job.switch.paused_events.is_empty() {
        return tracker.save().await;
    }

    let mut server = sides.writer(job.origin).open().await?;
    if ends_read_only {
        server.run("SET GLOBAL read_only = 0").await?;
        job.switch.made_read_only = false;
    }
    // The cluster may have created an event of that name since, whose status prevails.
    let resumed = resumed.into_iter().filter(|it| job.is_left_out(ObjectKind::Event, it));
    for event in Vec::from_iter(job.switch.paused_events.iter().cloned().chain(resumed)) {
        match server.set_event(&event, "ENABLE").await {
            Err(error) if error.code() == Some(er::EVENT_DOES_NOT_EXIST) => {
                if !is_source && job.is_left_out(ObjectKind::Event, &event) {
                    job.note(format!(
                        "Event {event} is left out, so it runs on neither side until a rollback."
                    ));
                    suspended.events.insert(event);
                }
            }
            enabled => enabled?,
        }
    }
    suspended.store(tracker).await?;
    tracker.job.switch.paused_events.clear();
    tracker.save().await
}

/// Drops the old server's triggers, so that it can follow the cluster.
pub(crate) async fn drop_triggers(source: &mut Server, databases: &[String]) -> Result<()> {
    for database in databases {
        for (name, _) in source.objects(database, ObjectKind::Trigger).await? {
            source.drop_object(ObjectKind::Trigger, &name).await?;
        }
    }
    Ok(())
}

impl Link {
    /// Reads the cluster's triggers, as the old server is to have them.
    pub(crate) async fn triggers_for_source(
        &mut self,
        tracker: &mut Tracker,
    ) -> Result<Vec<Object>> {
        let mut triggers = Vec::new();
        for database in tracker.job.settings.databases.clone() {
            for (name, _) in self.origin.objects(&database, ObjectKind::Trigger).await? {
                let trigger = self.origin.listed_object(ObjectKind::Trigger, &name).await?;
                let Some(mut trigger) = trigger else { continue };
                let catalog = tracker.importer.catalog();
                definers::restore_recorded(&mut trigger, &self.origin, &tracker.job, &catalog);
                triggers.push(trigger);
            }
        }
        Ok(triggers)
    }

    /// Fails if one of the cluster's triggers would behave differently on the old server.
    async fn refuse_changed_triggers(&mut self, triggers: &[Object]) -> Result<()> {
        for trigger in triggers {
            let servers = (&mut self.origin, &mut self.target);
            let missing = missing_on_source(trigger, servers, &self.dialect).await?;
            if let Some(reason) =
                missing.or_else(|| self.dialect.changed_program(&trigger.definition))
            {
                return Err(ImportError::Blocked(format!(
                    "trigger {} would behave differently on the old server: {reason}, or pass --force",
                    trigger.name
                )));
            }
        }
        Ok(())
    }

    pub(crate) async fn create_triggers(
        &mut self,
        triggers: &[Object],
        tracker: &mut Tracker,
    ) -> Result<()> {
        for trigger in triggers {
            let created = self.target.create_object(trigger, &self.dialect, &tracker.job).await;
            if !created.map_err(|error| error.during(format!("create trigger {}", trigger.name)))? {
                tracker.job.note(objects::definer_note(trigger.kind, &trigger.name));
            }
        }
        Ok(())
    }

    /// Makes the target the serving side. The link is useless afterwards, whatever the outcome.
    pub(crate) async fn switch(
        mut self,
        old_server: OldServer,
        force: bool,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let (deadline, is_cutover) =
            (Instant::now() + SWITCH_MAX, self.origin.side == Side::Source);
        self.close_in(tracker, LAG_MAX, deadline).await?;
        check_ready(tracker, force, &objects::left_behind(&mut self.target, &tracker.job).await?)?;
        refuse_open_alter(tracker).await?;
        let mut primary = self.sides.writer(self.origin.side).open().await?;
        let locks_out = is_cutover && needs_read_only(&mut primary, old_server, tracker).await?;
        if !force {
            let catalog = tracker.importer.fresh_catalog().await?;
            other_databases::refuse(&mut self.origin, &tracker.job.settings, &catalog).await?;
        }
        if is_cutover {
            if !force {
                refuse_prepared_xa(&mut primary).await?;
            }
            self.import_accounts(tracker).await?;
            self.record_definers(tracker).await?;
            unlogged_definitions::forget(tracker).await?;
            enable_binlog(tracker).await?;
        } else if !force {
            self.refuse_starting_events(&tracker.job.settings.databases).await?;
        }
        let mut next_event = self.pause_events(&mut primary, force, tracker).await?;
        let end = Instant::now() + SWITCH_MAX;
        let mut next_log = self.sides.log(self.target.side).await?;
        let mut counters = counters::Counters::default();
        counters.carry(&mut self, None, tracker).await?;
        loop {
            let deadline = next_event.map_or(end, |it| it.min(end));
            if !self.close_in(tracker, LAG_MAX, deadline).await? {
                return Err(ImportError::Blocked(if next_event == Some(deadline) {
                    "the transactions did not end before the next event was due; check SHOW \
                     PROCESSLIST, and retry"
                        .to_owned()
                } else {
                    format!(
                        "within {} s, there was no moment at which the copy was current and all \
                         transactions ended in time; check SHOW PROCESSLIST, and retry",
                        SWITCH_MAX.as_secs()
                    )
                }));
            }
            // A later change of an event reaches the binlog, and fails the attempt.
            if events::has_unpaused(&mut primary, &tracker.job.settings.databases).await? {
                let due = self.pause_events(&mut primary, force, tracker).await?;
                next_event = next_event.into_iter().chain(due).min();
                continue;
            }
            let recorded = recorded_triggers(tracker).await?;
            let triggers =
                if is_cutover { Vec::new() } else { self.triggers_for_source(tracker).await? };
            if !force {
                self.refuse_changed_triggers(&triggers).await?;
            }
            self.catch_up(tracker).await?;
            let (held_at, held) = (Instant::now(), hold(tracker).await?);
            let finish = Finish {
                primary: &mut primary,
                next_log: &mut next_log,
                locks_out,
                force,
                triggers: &triggers,
                recorded: &recorded,
            };
            if self.finish_held(held, finish, &mut counters, tracker).await? {
                tracker.job.switch.pause_ms = Some(held_at.elapsed().as_millis() as u64);
                return adopt_route(tracker).await;
            }
            adopt_route(tracker).await?;
            if !is_cutover {
                drop_triggers(&mut self.target, &tracker.job.settings.databases).await?;
            } else if tracker.job.switch.made_read_only {
                primary.run("SET GLOBAL read_only = 0").await?;
                tracker.job.switch.made_read_only = false;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// The part that clients wait for. Returns false if the attempt must be repeated.
    async fn finish_held(
        &mut self,
        (route, since): (ImportRoute, Epoch),
        Finish { primary, next_log, locks_out, force, triggers, recorded }: Finish<'_>,
        counters: &mut counters::Counters,
        tracker: &mut Tracker,
    ) -> Result<bool> {
        let (meta, deadline) = (tracker.importer.meta.clone(), Instant::now() + DRAIN_MAX);
        while !meta.cluster_status().await.is_ok_and(|status| status.is_acknowledged(since)) {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            self.follow(tracker, POLL_INTERVAL).await?;
        }
        if self.target.side == Side::Source && recorded_triggers(tracker).await? != recorded {
            return Ok(false);
        }
        refuse_open_alter(tracker).await?;
        if locks_out {
            tracker.job.switch.made_read_only = true;
            tracker.save().await?;
            make_read_only(primary, tracker).await?;
        }
        let is_cutover = self.target.side == Side::Cluster;
        let mut primary_end = None;
        if is_cutover && tracker.job.settings.primary.is_some() {
            primary_end = Some(primary.binlog_status().await?.0);
        }
        self.catch_up(tracker).await?;
        if is_cutover && !self.follower.has_current_accounts {
            self.import_accounts(tracker).await?;
        }
        if is_cutover && !primary.is_shardline() {
            // A cluster's binlog has no savepoints, which mark the import's own writes.
            let applied = tracker.job.checkpoint.position.clone();
            tracker.job.switch.scanned_to = Some(primary_end.unwrap_or(applied));
        }
        if tracker.job.checkpoint.has_stale_list || tracker.job.checkpoint.is_suspect {
            return check_ready(tracker, true, &[]).map(|()| false);
        }
        if is_cutover {
            // The changes since the first check may have left out more.
            check_ready(tracker, force, &[])?;
        }
        let changed = self.follower.changed.clone();
        counters.carry(self, Some(&changed), tracker).await?;
        self.create_triggers(triggers, tracker).await?;
        // Without a rollback, nothing follows the cluster.
        let is_last = is_cutover && tracker.job.settings.runs_to_end;
        let position = if is_last { Default::default() } else { next_log.end().await? };
        tracker.job.switch.next = Some((next_log.server_id, position));
        tracker.save().await?;
        let switched = ImportRoute { serving: other(route.serving), is_held: false, ..route };
        match meta.propose(switched.put(Some(since))).await.map_err(ImportError::from) {
            // A statement has waited too long, and released the hold.
            Err(ImportError::Superseded) => Ok(false),
            done => done.map(|_| true),
        }
    }

    async fn record_definers(&mut self, tracker: &mut Tracker) -> Result<()> {
        let mut definers = Vec::new();
        for database in &tracker.job.settings.databases {
            for kind in [ObjectKind::Trigger, ObjectKind::Event] {
                for (name, _) in self.origin.objects(database, kind).await? {
                    let Some(object) = self.origin.listed_object(kind, &name).await? else {
                        continue;
                    };
                    definers.extend(
                        object.definition.definer_clause().map(|clause| (name, clause.to_owned())),
                    );
                }
            }
        }
        tracker.job.switch.definers = definers;
        tracker.save().await
    }
}

/// What the held part of a switch works with.
struct Finish<'f> {
    /// The origin's primary.
    primary: &'f mut Server,
    /// The target's binlog.
    next_log: &'f mut Log,
    /// Whether the origin becomes read-only.
    locks_out: bool,
    /// Whether the operator accepts what is left out.
    force: bool,
    /// The triggers that the target gets.
    triggers: &'f [Object],
    /// The [`recorded_triggers`] before those were read.
    recorded: &'f [(String, Vec<Trigger>)],
}

/// Returns the catalog's triggers of each imported table that has any.
async fn recorded_triggers(tracker: &Tracker) -> Result<Vec<(String, Vec<Trigger>)>> {
    let catalog = tracker.importer.fresh_catalog().await?;
    let tables =
        catalog.tables().filter(|it| tracker.job.settings.databases.contains(&it.database));
    let tables = tables.filter(|it| !it.triggers().is_empty());
    Ok(tables.map(|it| (it.name.clone(), it.triggers().to_vec())).collect())
}

/// Refuses a rollback during an online ALTER, whose cutover or revert would change only the cluster's copy.
async fn refuse_open_alter(tracker: &Tracker) -> Result<()> {
    if tracker.job.origin == Side::Source {
        return Ok(());
    }
    let (catalog, databases) =
        (tracker.importer.fresh_catalog().await?, &tracker.job.settings.databases);
    let open = catalog.schema_changes.values().find(|change| {
        change.work.shadow.is_some()
            && change
                .objects
                .iter()
                .any(|object| databases.iter().any(|it| it == object.database()))
    });
    open.map_or(Ok(()), |change| {
        Err(ImportError::Blocked(format!(
            "job {} is altering an imported table; end it with `shardline rebalance finish` or `rollback`",
            change.job
        )))
    })
}

/// Refuses a switch that would lose something, unless the operator may and does accept that.
/// The target has the objects in `kept`, although they are listed as left out.
fn check_ready(tracker: &Tracker, force: bool, kept: &[LeftOut]) -> Result<()> {
    let job = &tracker.job;
    let is_lost = |it: &&LeftOut| !it.is_of_account() && !kept.contains(it);
    let mut objects = job.left_out.iter().filter(is_lost);
    let reason = if job.checkpoint.is_suspect {
        "the copy must be verified again first; retry when that has ended".to_owned()
    } else if let Some(trigger) = objects.clone().find(|it| it.kind == "trigger") {
        format!("trigger {} is left out; change or drop it on the old server", trigger.name)
    } else if force {
        return Ok(());
    } else if let Some(object) = objects.next() {
        let remedy = match &*object.kind {
            objects::JSON_TYPES => &object.reason,
            _ => "run `shardline import verify --repair`, change or drop it",
        };
        format!("{} {} is left out; {remedy}, or pass --force", object.kind, object.name)
    } else if let Some(rows) = job.verification.as_ref().map(|it| it.differing).filter(|it| *it > 0)
    {
        format!(
            "{rows} rows or definitions differ; run `shardline import verify --repair`, or pass --force"
        )
    } else if job.origin == Side::Source && job.settings.was_read_only {
        "the source is read-only, so it may be a replica whose primary still takes writes; stop \
         those writes, wait for the replica, and pass --force"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(ImportError::Blocked(reason))
}

/// The rows of an XA transaction that was prepared before the import are in neither the copy nor the
/// binlog that it reads. Such a transaction stays, while those of other databases come and go.
async fn refuse_prepared_xa(source: &mut Server) -> Result<()> {
    let mut list = async || match source.rows("XA RECOVER").await {
        Err(error) if error.is_rejection() => Ok(Vec::new()),
        rows => rows,
    };
    let before = list().await?;
    if !before.is_empty() {
        tokio::time::sleep(RETRY_PAUSE).await;
        if list().await?.iter().any(|it| before.contains(it)) {
            let text = "the old server has a prepared XA transaction, whose rows the copy may lack; \
                        see XA RECOVER and end it, or pass --force";
            return Err(ImportError::Blocked(text.to_owned()));
        }
    }
    Ok(())
}

/// Whether clients may still write to the old server directly.
async fn needs_read_only(
    source: &mut Server,
    choice: OldServer,
    tracker: &Tracker,
) -> Result<bool> {
    if choice == OldServer::Unchanged || source.value("SELECT @@global.read_only + 0").await? == "1"
    {
        return Ok(false);
    }
    let passed = rehearsal::report(&tracker.importer.catalog(), tracker.job.id).passed_unix_s;
    let databases = tracker.job.settings.databases.iter().map(utf8_literal);
    let others = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE db IN ({}) AND user <> {}",
        databases.collect::<Vec<_>>().join(", "),
        utf8_literal(&tracker.job.settings.source.user)
    );
    Ok(choice == OldServer::ReadOnly
        || passed.is_none_or(|passed| passed + PASSED_WITHIN_S < unix_s())
        || source.value(&others).await? != "0")
}

async fn make_read_only(source: &mut Server, tracker: &mut Tracker) -> Result<()> {
    match source.run("SET lock_wait_timeout = 1; SET GLOBAL read_only = 1").await {
        Err(error) if error.is_rejection() => {
            tracker.job.switch.made_read_only = false;
            Err(ImportError::Blocked(format!(
                "clients may still write to the old server, and it cannot be made read-only \
                 ({error}); point them at Shardline, set read_only yourself, or pass \
                 --old-server unchanged"
            )))
        }
        done => done,
    }
}

async fn enable_binlog(tracker: &mut Tracker) -> Result<()> {
    if tracker.job.settings.runs_to_end {
        return Ok(());
    }
    tracker.job.switch.enabled_binlog |= !tracker.importer.meta.catalog().has_binlog();
    tracker.save().await?;
    let enabled = tracker.importer.host.set_binlog(true).await;
    enabled
        .map_err(|why| ImportError::Blocked(why).during("enable the cluster binlog for a rollback"))
}

/// Holds new statements, and returns the held route with its version.
async fn hold(tracker: &Tracker) -> Result<(ImportRoute, Epoch)> {
    let (route, version) = tracker.route().await?.ok_or(ImportError::Superseded)?;
    let held = ImportRoute { is_held: true, ..route };
    let since = tracker.importer.meta.propose(held.put(Some(version))).await?.epoch;
    Ok((held, since))
}
