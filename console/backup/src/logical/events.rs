//! Keeps events from running during a restore. Those of a replaced database find their tables by name, and
//! would change the restored rows. The backup's own need all its objects and accounts.

use super::{progress::Progress, session::Session, target::Target};
use shardline_admin::error::OperationError;
use shardline_meta_client::ProposeError;
use shardline_model::{
    event::{Event, EventStatus},
    sql::quote_identifier,
};
use std::time::{Duration, Instant};

/// How long a restore waits for the executions that have begun.
const RUNNING_MAX: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The events that a restore has disabled.
#[derive(Default)]
#[must_use]
pub struct DisabledEvents(pub(super) Vec<Event>);

impl DisabledEvents {
    /// Disables the events of `databases`, and waits until none runs.
    pub(super) async fn stop(
        &mut self,
        target: &Target,
        databases: &[String],
        progress: &Progress,
    ) -> Result<(), OperationError> {
        let (mut session, begun) = (Session::open(&target.login).await?, Instant::now());
        loop {
            let are_disabled = self.disable(target, databases).await?;
            let obstacle = match self.find_running(&mut session, databases).await? {
                Some(running) => running,
                None if are_disabled => return Ok(()),
                None => "the events to be disabled".to_owned(),
            };
            if begun.elapsed() > RUNNING_MAX {
                let message = format!("timed out waiting for {obstacle}");
                return Err(OperationError::timed_out("event", message)
                    .hint("KILL it, then run the restore again"));
            }
            progress.check()?;
            progress.begin(&format!("waiting for {obstacle}"), 0);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns false if an execution has changed an event's record first.
    async fn disable(
        &mut self,
        target: &Target,
        databases: &[String],
    ) -> Result<bool, OperationError> {
        for (event, version) in target.catalog().await?.events() {
            if event.status != EventStatus::Enabled || !databases.contains(&event.database) {
                continue;
            }
            let disabled = Event { status: EventStatus::Disabled, ..event };
            let proposed = target.meta.propose(disabled.put(Some(version))).await;
            if matches!(proposed, Err(ProposeError::Rejected(_))) {
                return Ok(false);
            }
            self.0.push(disabled);
            proposed.map_err(unavailable)?;
        }
        Ok(true)
    }

    async fn find_running(
        &self,
        session: &mut Session,
        databases: &[String],
    ) -> Result<Option<String>, OperationError> {
        for row in session.texts("SHOW FULL PROCESSLIST").await? {
            let [id, _, _, _, _, _, _, statement, ..] = &row[..] else { continue };
            let Some(event) = statement.strip_prefix("RUN EVENT ") else { continue };
            if databases.iter().any(|it| event.starts_with(&format!("{}.", quote_identifier(it)))) {
                return Ok(Some(format!("event {event} in connection {id}")));
            }
        }
        let is_incomplete = !self.0.is_empty() && !session.texts("SHOW WARNINGS").await?.is_empty();
        Ok(is_incomplete
            .then(|| "a proxy that does not respond, and may be running an event".to_owned()))
    }

    /// Enables them, unless a client has altered them meanwhile.
    ///
    /// # Errors
    /// The metadata service is unavailable.
    pub async fn enable(self, target: &Target) -> Result<(), OperationError> {
        for event in self.0 {
            let current = target.catalog().await?.event(&event.database, &event.name);
            if let Some((_, version)) = current.filter(|(it, _)| *it == event) {
                let enabled = Event { status: EventStatus::Enabled, ..event };
                target.meta.propose(enabled.put(Some(version))).await.map_err(unavailable)?;
            }
        }
        Ok(())
    }
}

fn unavailable(error: ProposeError) -> OperationError {
    OperationError::unavailable("metadata", shardline_base::chain(&error))
}
