//! A session that logs in before its proxy has reached any server, as after a power cut. Its dialect and SQL
//! mode are guessed, so its statements wait for the real ones.

use super::Session;
use crate::cluster::context::Shared;
use shardline_error::{SqlError, failure::Failure};
use shardline_router::lexer::SqlMode;
use shardline_wire::command::Command;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How the statements begin with which clients connect, and operators look into an outage.
const HARMLESS: [&str; 6] = ["SHOW", "SET", "USE", "KILL", "SELECT @@", "CALL SHARDLINE."];
/// What makes those wait too.
const SENSITIVE: [&str; 6] = ["\\", "\"", "|", ";", "/*", "SQL_MODE"];

/// Whether the proxy knows the servers' version and global settings.
pub(super) fn knows_servers(shared: &Shared) -> bool {
    !shared.settings().config.adopts_server_version
        && shared.distributed.server_defaults.are_known()
}

fn depends_on_dialect(payload: &[u8]) -> bool {
    match Command::decode(payload) {
        Ok(Command::Query(sql)) => {
            let sql = String::from_utf8_lossy(sql.trim_ascii()).to_ascii_uppercase();
            !HARMLESS.iter().any(|it| sql.starts_with(it))
                || SENSITIVE.iter().any(|it| sql.contains(it))
        }
        command => matches!(command, Ok(Command::StmtPrepare(_))),
    }
}

impl Session {
    /// Replaces the guesses before a command, and waits for a server if the command depends on them.
    pub(super) async fn learn_dialect(&mut self, payload: &[u8]) -> Result<(), Failure> {
        let shared = self.exec.shared.clone();
        if !knows_servers(&shared) {
            let first = shared.meta.catalog().shards.values().next().map(|it| it.name.clone());
            let Some(shard) = first.filter(|_| depends_on_dialect(payload)) else { return Ok(()) };
            let known = async {
                while !knows_servers(&shared) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            let limits = shared.settings().config.limits.clone();
            let waited =
                tokio::time::timeout(limits.unreachable_wait.max(limits.connect_timeout), known);
            if self.exec.await_interruptibly(waited).await?.is_err() {
                let reason = "no shard has responded since this proxy started";
                return Err(SqlError::shard_unreachable(&shard, reason).into());
            }
        }

        self.is_dialect_guessed = false;
        let SqlMode { utf8, utf8_names, .. } = self.exec.mode();
        self.reset_sql_mode()?;
        *self.exec.variables.mode_mut() = SqlMode { utf8, utf8_names, ..self.exec.mode() };
        Ok(())
    }
}
