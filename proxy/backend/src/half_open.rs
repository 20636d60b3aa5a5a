//! Kills the server's side of connections that broke. If the network has hidden their end from the
//! server, they keep their locks until its `wait_timeout`.

use crate::{BackendConnection, BackendError, TextLimits, pool::ShardPool};
use shardline_model::sql::kill_connection;
use std::time::Instant;

/// Maximum number of broken connections that a pool remembers.
const REMEMBERED_MAX: usize = 10_000;
/// How long a server gets to notice a closed connection by itself, in seconds.
const IDLE_S_MIN: u64 = 1;

/// Identifies a connection. Its id alone does not, since other server processes use the same ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerThread {
    pub(crate) id: u32,
    /// The pool's term, which changes with the primary.
    pub(crate) term: u64,
    pub(crate) opened: Instant,
}

fn number(value: Option<&Option<impl AsRef<[u8]>>>) -> Option<u64> {
    std::str::from_utf8(value?.as_ref()?.as_ref()).ok()?.parse().ok()
}

impl ShardPool {
    pub(crate) fn remember_broken(&self, thread: Option<ServerThread>) {
        let broken = &mut self.core().lock().broken;
        broken.extend(thread.filter(|_| broken.len() < REMEMBERED_MAX));
    }

    /// Kills those that are idle, and forgets those that are gone. A running statement may finish.
    pub(crate) async fn kill_half_open(
        &self,
        control: &mut BackendConnection,
    ) -> Result<(), BackendError> {
        let threads = self.core().lock().broken.clone();
        if threads.is_empty() {
            return Ok(());
        }
        let ids = Vec::from_iter(threads.iter().map(|it| it.id.to_string())).join(",");
        let sql = format!(
            "SELECT id, command = 'Sleep' AND time > {IDLE_S_MIN} \
             FROM information_schema.processlist WHERE id IN ({ids})"
        );
        let open = control.query_rows(sql.as_bytes(), TextLimits::default()).await?.rows;
        let mut busy = Vec::new();
        for row in &open {
            let thread = threads.iter().rfind(|it| Some(it.id.into()) == number(row.first()));
            let Some(thread) = thread else { continue };
            if number(row.get(1)) != Some(1) {
                busy.push(*thread);
            } else if is_on_same_process(thread, control).await? {
                tracing::warn!(shard = %self.name(), thread = thread.id, "killing a half-open connection");
                control.query_ok(kill_connection(thread.id).as_bytes()).await?;
            }
        }
        // Only the pool's probe removes entries.
        self.core().lock().broken.splice(..threads.len(), busy);
        Ok(())
    }
}

async fn is_on_same_process(
    thread: &ServerThread,
    control: &mut BackendConnection,
) -> Result<bool, BackendError> {
    let age_s = thread.opened.elapsed().as_secs();
    let status =
        control.query_rows(b"SHOW GLOBAL STATUS LIKE 'Uptime'", TextLimits::default()).await?;
    let uptime_s = status.rows.first().and_then(|row| number(row.get(1)));
    Ok(control.server_thread.is_some_and(|it| it.term == thread.term) && uptime_s >= Some(age_s))
}
