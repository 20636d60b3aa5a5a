//! The servers' global settings that a proxy must know, because its sessions start with them.

use crate::{Distributed, isolation::Isolation};
use futures_util::{StreamExt, stream::FuturesOrdered};
use parking_lot::Mutex;
use shardline_backend::state::SqlLiteral;
use shardline_base::Shutdown;
use shardline_model::{replay::is_unlogged, session_defaults::SYNTAX_MODES};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    time::Duration,
};
use tokio::sync::watch;

/// Interval between reads, and while no server has responded.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// If one of these changes, the pooled connections that have its old value are closed.
const READ: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('binlog_format', 'binlog_row_image', \
     'binlog_row_value_options', 'block_encryption_mode', 'default_regex_flags', \
     'default_week_format', 'div_precision_increment', 'explicit_defaults_for_timestamp', \
     'lc_time_names', 'old_passwords', 'sql_mode', 'time_zone', 'transaction_isolation', 'tx_isolation')";

/// The settings of the first shard that responds.
#[derive(Debug, Default)]
pub struct ServerDefaults {
    isolation: AtomicUsize,
    has_isolation_differed: AtomicBool,
    are_known: AtomicBool,
    /// `None` until the first attempt to read it has ended.
    sql_mode: watch::Sender<Option<String>>,
    /// The values of the variables that the binary log omits.
    unlogged: Mutex<HashMap<String, String>>,
}

impl ServerDefaults {
    /// The isolation level.
    pub fn isolation(&self) -> Isolation {
        Isolation::ALL[self.isolation.load(Relaxed)]
    }

    /// Whether a connection may have begun with another level than REPEATABLE READ.
    pub fn has_isolation_differed(&self) -> bool {
        self.has_isolation_differed.load(Relaxed)
    }

    /// The SQL mode, if a session must set it because it has one of the [`SYNTAX_MODES`].
    pub fn syntax_mode(&self) -> Option<String> {
        self.sql_mode
            .borrow()
            .as_ref()
            .filter(|it| it.split(',').any(|it| SYNTAX_MODES.contains(&it)))
            .cloned()
    }

    /// The SQL mode of a connection whose session has set none.
    pub fn plain_mode(&self) -> String {
        let mode = self.sql_mode.borrow();
        let names = mode.iter().flat_map(|it| it.split(','));
        Vec::from_iter(names.filter(|it| !SYNTAX_MODES.contains(it))).join(",")
    }

    /// The value of a session's `sql_mode` as a server prints it.
    pub fn mode_names(&self, value: Option<&SqlLiteral>) -> String {
        match value {
            None => self.plain_mode(),
            // The expression for a client that logs in with CLIENT_IGNORE_SPACE.
            Some(value) if value.as_str().starts_with("CONCAT(") => {
                self.plain_mode() + ",IGNORE_SPACE"
            }
            Some(value) => value.plain_text().into_owned(),
        }
    }

    /// Whether a variable that the binary log omits has this value on the servers.
    pub fn is_default(&self, name: &str, value: &str) -> bool {
        let is_it = |known: &String| match known.as_str() {
            "ON" => value == "1",
            "OFF" => value == "0",
            known => known.eq_ignore_ascii_case(value),
        };
        self.unlogged.lock().get(name).is_some_and(is_it)
    }

    /// Whether a server has responded. Until then, the settings are guessed.
    pub fn are_known(&self) -> bool {
        self.are_known.load(Acquire)
    }

    /// Waits for the first attempt to read them.
    pub async fn first_read(&self) {
        let _ = self.sql_mode.subscribe().wait_for(Option::is_some).await;
    }

    fn observe(&self, name: &[u8], value: &str, is_first: bool) {
        if name.ends_with(b"_isolation") {
            let level = Isolation::of(value);
            self.has_isolation_differed.fetch_or(level != Isolation::RepeatableRead, Relaxed);
            if is_first {
                self.isolation.store(level as usize, Relaxed);
            }
        } else if is_first && name == b"sql_mode" {
            self.sql_mode.send_replace(Some(value.to_owned()));
        } else if let Some(name) =
            str::from_utf8(name).ok().filter(|it| is_first && is_unlogged(it))
        {
            self.unlogged.lock().insert(name.to_owned(), value.to_owned());
        }
    }
}

/// Keeps [`Distributed::server_defaults`] current, until shutdown.
pub async fn follow(distributed: Arc<Distributed>, stop: Shutdown) {
    let Distributed { control, meta, server_defaults, .. } = &*distributed;
    let poll = async {
        let mut known = HashMap::new();
        loop {
            let shards = meta.catalog().shard_ids();
            let mut reads = FuturesOrdered::from_iter(
                shards.into_iter().map(|it| async move { (it, control.query(it, READ).await) }),
            );
            let mut is_first = true;
            while let Some((shard, result)) = reads.next().await {
                let Ok(result) = result else { continue };
                for row in result.rows.iter().rev() {
                    if let [Some(name), Some(value)] = &row[..] {
                        server_defaults.observe(name, &String::from_utf8_lossy(value), is_first);
                    }
                }
                if known.insert(shard, result.rows.clone()).is_some_and(|old| old != result.rows) {
                    control.pools.retire_connections(Some(shard));
                }
                is_first = false;
                server_defaults.are_known.store(true, Release);
            }
            server_defaults
                .sql_mode
                .send_modify(|mode| *mode = Some(mode.take().unwrap_or_default()));
            tokio::time::sleep(if is_first { RETRY_INTERVAL } else { POLL_INTERVAL }).await;
        }
    };
    let _: Option<()> = stop.or(poll).await;
}
