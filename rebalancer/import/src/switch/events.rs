//! Disables the origin's events for a switch, since no hold can stop them. Both sides keep their own
//! schedules, so an execution that falls into the switch would be skipped or repeated. The switch therefore
//! begins at a time when none is due, and none is running. Proxies hold clients' changes of events
//! meanwhile, which the import would otherwise overwrite.

use super::{POLL_INTERVAL, SWITCH_MAX};
use crate::{
    error::{ImportError, Result},
    job::{Name, ObjectKind},
    link::Link,
    server::Server,
    tracker::Tracker,
};
use shardline_model::{
    event::{Event, Interval},
    import::Side,
    sql::quote_string,
};
use shardline_programs::event::schedule;
use shardline_router::utf8_literal;
use std::time::{Duration, Instant};

/// An event with a shorter period may skip executions.
const PERIOD_MIN_S: u64 = 60;
/// A scheduler may begin an execution this late.
const LATE_S: u64 = 2;
/// The time that is allowed for disabling or enabling all events: a base, and an amount for each.
const STATUS_CHANGE: Duration = Duration::from_secs(2);
const STATUS_CHANGE_EACH: Duration = Duration::from_millis(200);
/// Its limit, so that a switch fits between two executions of the shortest period.
const STATUS_CHANGE_MAX: Duration = Duration::from_secs(10);
/// A switch does not wait for a longer gap between executions than this.
const AMPLE_GAP_MAX: Duration = Duration::from_secs(45);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl Link {
    pub(super) async fn refuse_starting_events(&mut self, databases: &[String]) -> Result<()> {
        if runs_events(&mut self.origin).await? || !runs_events(&mut self.target).await? {
            return Ok(());
        }
        let Some(event) = enabled_events(&mut self.origin, databases).await?.pop() else {
            return Ok(());
        };
        Err(ImportError::Blocked(format!(
            "the old server would run event {}, while the cluster's scheduler is off; disable the \
             event or the old server's scheduler, or pass --force",
            name_of(&event)
        )))
    }

    /// Disables the enabled events on the origin's `primary`. Returns the time at which the switch must be
    /// aborted, so that they are enabled again before the next one is due.
    pub(super) async fn pause_events(
        &mut self,
        primary: &mut Server,
        force: bool,
        tracker: &mut Tracker,
    ) -> Result<Option<Instant>> {
        let databases = tracker.job.settings.databases.clone();
        let mut events = enabled_events(primary, &databases).await?;
        let is_running = events.is_empty() || runs_events(primary).await?;
        if !is_running && primary.side == Side::Source {
            let text = "The old server's event scheduler is off, so its events stay disabled in the cluster.";
            tracker.job.note(text.to_owned());
            return tracker.save().await.map(|()| None);
        }

        if events.is_empty() {
            return Ok(None);
        }

        let mut limit = None;
        if !force {
            refuse_changed_variables(primary, &events).await?;
            if is_running {
                limit = self.wait_for_gap(primary, &events, tracker).await?;
            }
        }
        let earlier = tracker.job.switch.paused_events.clone();
        tracker.job.switch.paused_events.extend(events.iter().map(name_of));
        tracker.save().await?;
        self.wait_for_statements(limit, tracker).await?;
        // One of those statements may have changed an event, and one that runs once may have ended.
        events = enabled_events(primary, &databases).await?;

        // The event that is due next is disabled last, and enabled first.
        let now = unix_s(primary).await?;
        let mut order = Vec::new();
        for event in &events {
            let next = next_execution(primary, std::slice::from_ref(event), now).await?;
            order.push((next.map_or(u64::MAX, |(time, _)| time), name_of(event)));
        }
        order.sort();
        let names = Vec::from_iter(order.into_iter().map(|(_, name)| name));
        let earlier = earlier.into_iter().filter(|name| !names.contains(name));
        tracker.job.switch.paused_events = earlier.chain(names.iter().cloned()).collect();
        tracker.save().await?;
        for event in names.iter().rev() {
            let disabled = primary.set_event(event, "DISABLE").await;
            disabled.map_err(|error| error.during(format!("disable event {event}")))?;
        }

        if !force && is_running {
            self.wait_for_executions(primary, &events, limit, tracker).await?;
        }
        Ok(limit)
    }

    /// Waits for the statements that began before the proxies saw the paused events.
    async fn wait_for_statements(
        &mut self,
        limit: Option<Instant>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let deadline = limit.into_iter().fold(Instant::now() + SWITCH_MAX, Instant::min);
        let (meta, since) = (tracker.importer.meta.clone(), tracker.saved_at());
        while !meta.cluster_status().await.is_ok_and(|status| status.is_acknowledged(since)) {
            if Instant::now() >= deadline {
                let text = "a statement did not end in time; check SHOW PROCESSLIST, and retry";
                return Err(ImportError::Blocked(text.to_owned()));
            }
            self.follow(tracker, POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Waits until no event is running, and none is due before a switch could end. It skips a tight gap
    /// if the next one is longer.
    async fn wait_for_gap(
        &mut self,
        primary: &mut Server,
        events: &[Event],
        tracker: &mut Tracker,
    ) -> Result<Option<Instant>> {
        let deadline = Instant::now() + SWITCH_MAX;
        let status_change = STATUS_CHANGE + STATUS_CHANGE_EACH * events.len() as u32;
        let ample_gap = (2 * status_change).min(AMPLE_GAP_MAX);
        let status_change = status_change.min(STATUS_CHANGE_MAX);
        loop {
            let clocks = [unix_s(primary).await?, unix_s(&mut self.target).await?];
            let (asked_at, [earlier, later]) =
                (Instant::now(), [u64::min, u64::max].map(|it| it(clocks[0], clocks[1])));
            let next = next_execution(primary, events, earlier.saturating_sub(LATE_S + 1)).await?;
            let due = next
                .map(|(time, _)| asked_at + Duration::from_secs(time.saturating_sub(later + 1)));
            let mut least_gap = 2 * status_change;
            if let Some(((time, _), due)) = next.zip(due)
                && due < asked_at + ample_gap
                && due + status_change < deadline
            {
                let following = next_execution(primary, events, time).await?;
                let next_gap = following.map(|it| Duration::from_secs(it.0.saturating_sub(time)));
                if next_gap.is_none_or(|it| it > ample_gap + status_change) {
                    least_gap = ample_gap;
                }
            }
            let obstacle = match (next, running_definer(primary, events).await?) {
                (_, Some(user)) => format!("an event of user {user} is running"),
                (Some((_, event)), None) if due < Some(Instant::now() + least_gap) => {
                    format!("event {} is about to run", name_of(event))
                }
                _ => return Ok(due.map(|it| it - status_change)),
            };
            self.wait_out(&obstacle, deadline, tracker).await?;
        }
    }

    /// Waits for the executions that began before the events were disabled, and for the next second,
    /// in which the target cannot repeat one.
    async fn wait_for_executions(
        &mut self,
        primary: &mut Server,
        events: &[Event],
        limit: Option<Instant>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let disabled_at = Instant::now();
        let deadline = limit.into_iter().fold(disabled_at + SWITCH_MAX, Instant::min);
        while events.iter().any(is_frequent) && disabled_at.elapsed() < Duration::from_secs(1) {
            self.follow(tracker, POLL_INTERVAL).await?;
        }
        while let Some(user) = running_definer(primary, events).await? {
            self.wait_out(&format!("an event of user {user} is running"), deadline, tracker)
                .await?;
        }
        if !events.is_empty() && primary.side == Side::Source && !sees_scheduler(primary).await? {
            let text = "Without the PROCESS privilege, the import cannot see whether an event is still \
                        running on the old server.";
            tracker.job.note(text.to_owned());
        }
        Ok(())
    }

    /// Follows the origin for a moment. Fails at the deadline.
    async fn wait_out(
        &mut self,
        obstacle: &str,
        deadline: Instant,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let begun = Instant::now();
        if begun >= deadline {
            return Err(ImportError::Blocked(format!("{obstacle}; retry later, or pass --force")));
        }
        while begun.elapsed() < CHECK_INTERVAL {
            self.follow(tracker, POLL_INTERVAL).await?;
        }
        Ok(())
    }
}

/// Whether [`Link::pause_events`] has more to do, because an event was created or enabled since.
pub(super) async fn has_unpaused(primary: &mut Server, databases: &[String]) -> Result<bool> {
    Ok(!enabled_events(primary, databases).await?.is_empty()
        && (primary.side == Side::Cluster || runs_events(primary).await?))
}

fn name_of(event: &Event) -> Name {
    Name(event.database.clone(), event.name.clone())
}

fn is_frequent(event: &Event) -> bool {
    event
        .every
        .as_ref()
        .is_some_and(|it| !Interval::is_in_months(&it.unit) && it.length < PERIOD_MIN_S)
}

async fn runs_events(server: &mut Server) -> Result<bool> {
    Ok(!matches!(&*server.value("SELECT @@global.event_scheduler").await?, "OFF" | "DISABLED"))
}

async fn unix_s(server: &mut Server) -> Result<u64> {
    let time = server.value("SELECT UNIX_TIMESTAMP()").await?;
    time.parse().map_err(|_| ImportError::Blocked(format!("a server reports the time '{time}'")))
}

/// Reads the names, definers and schedules of the enabled events.
async fn enabled_events(server: &mut Server, databases: &[String]) -> Result<Vec<Event>> {
    let mut events = Vec::new();
    for database in databases {
        let names = server.objects(database, ObjectKind::Event).await?;
        let sql = format!(
            "SELECT event_name, definer, time_zone, IFNULL(execute_at, starts), ends, interval_value, \
             interval_field FROM information_schema.events WHERE event_schema = {} AND status = 'ENABLED'",
            utf8_literal(database)
        );
        for [name, definer, time_zone, starts, ends, value, unit] in server.texts(&sql).await? {
            // The query may match a database whose name differs in case.
            if names.iter().all(|(it, _)| it.1 != name) {
                continue;
            }
            let mut every = None;
            if !unit.is_empty() {
                let length = schedule::length_sql(&quote_string(value.trim_matches('\'')), &unit);
                let length =
                    server.value(&format!("SELECT {length}")).await?.parse().map_err(|_| {
                        ImportError::Blocked(format!(
                            "cannot read the period of event {database}.{name}; disable the event"
                        ))
                    })?;
                every = Some(Interval { value, unit, length });
            }
            let (database, ends) = (database.clone(), Some(ends).filter(|it| !it.is_empty()));
            events.push(Event {
                database,
                name,
                definer,
                time_zone,
                starts,
                ends,
                every,
                ..Event::default()
            });
        }
    }
    Ok(events)
}

async fn refuse_changed_variables(server: &mut Server, events: &[Event]) -> Result<()> {
    for name in events.iter().map(name_of) {
        if server.would_change_variables(&name).await? {
            return Err(ImportError::Blocked(format!(
                "event {name} is older than the default collation of its database, which its \
                 variables would get when it is disabled; declare their collation, or pass --force"
            )));
        }
    }
    Ok(())
}

/// Returns the Unix time of the first execution after `after` that must not be skipped, and its event.
async fn next_execution<'e>(
    server: &mut Server,
    events: &'e [Event],
    after: u64,
) -> Result<Option<(u64, &'e Event)>> {
    let mut times = Vec::new();
    for event in events.iter().filter(|it| !is_frequent(it)) {
        let candidates = server.rows(&schedule::next_sql(event, after)).await?.concat();
        times.extend(schedule::next(&candidates, after).map(|time| (time, event)));
    }
    Ok(times.into_iter().min_by_key(|it| it.0))
}

/// Returns the user of a server's thread that executes an event. In a cluster, the hold waits for those.
async fn running_definer(server: &mut Server, events: &[Event]) -> Result<Option<String>> {
    if server.side == Side::Cluster || events.is_empty() {
        return Ok(None);
    }
    let sql = "SELECT user FROM information_schema.processlist WHERE command = 'Connect'";
    let is_definer = |user: &String| {
        events.iter().any(|it| it.definer.rsplit_once('@').is_some_and(|it| it.0 == user))
    };
    Ok(server.texts::<1>(sql).await?.concat().into_iter().find(is_definer))
}

async fn sees_scheduler(server: &mut Server) -> Result<bool> {
    let sql = "SELECT 1 FROM information_schema.processlist WHERE user = 'event_scheduler'";
    Ok(!server.rows(sql).await?.is_empty())
}
