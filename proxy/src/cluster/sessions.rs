//! Cluster-wide session listing and KILL. Each proxy tracks its own sessions and queries the rest.

use super::{context::Shared, peers::PEER_USER};
use shardline_error::SqlError;
use shardline_model::id::ProxyId;
use shardline_registry::{COUNTER_BITS, Kill, SessionView};
use std::time::Duration;

/// The query sent to other proxies; each returns only its own sessions.
const QUESTION: &str = "SHOW SESSIONS";
/// Timeout for another proxy's response; short, because a user is waiting.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

impl Shared {
    /// The sessions of this proxy, by id.
    pub(crate) fn sessions_here(&self) -> Vec<SessionView> {
        let catalog = self.meta.catalog();
        self.registry.list(|shard| catalog.shard_name(shard))
    }

    /// Returns the other proxies' sessions, and notes on those that could not be listed.
    pub(crate) async fn sessions_elsewhere(&self) -> (Vec<SessionView>, Vec<String>) {
        let answers = match self.ask_others(QUESTION, PEER_TIMEOUT).await {
            Ok(answers) => answers,
            Err(error) => {
                let missing = format!("cannot list the sessions of other proxies: {error}");
                return (Vec::new(), vec![missing]);
            }
        };
        let (mut sessions, mut missing) = (Vec::new(), Vec::new());
        for answer in answers {
            let rows = answer.rows.and_then(|rows| {
                let read: Option<Vec<SessionView>> = rows.into_iter().map(read).collect();
                read.ok_or_else(|| "unexpected response format".to_owned())
            });
            match rows {
                Ok(theirs) => sessions.extend(theirs.into_iter().filter(|one| !is_question(one))),
                Err(reason) => missing.push(format!(
                    "cannot list the sessions of proxy {}: {reason}",
                    answer.address
                )),
            }
        }
        (sessions, missing)
    }

    /// Kills a session on another proxy. If `user` is given, the session must belong to that user.
    pub(crate) async fn kill_elsewhere(
        &self,
        id: u64,
        kill: Kill,
        user: Option<&str>,
    ) -> Result<(), SqlError> {
        let unknown = || SqlError::unknown_thread(id);
        let proxy =
            u32::try_from(id).map(|id| ProxyId(id >> COUNTER_BITS)).map_err(|_| unknown())?;
        let here = self.lease.load().as_ref().map(|lease| lease.proxy_id());
        if here == Some(proxy) {
            return Err(unknown());
        }
        let unreachable = |reason: String| SqlError::proxy_unreachable(id, &reason);
        let status = self.meta.cluster_status().await;
        let leases = status.map_err(|error| unreachable(error.to_string()))?.leases;
        let lease = leases.into_iter().find(|lease| lease.proxy == proxy).ok_or_else(unknown)?;
        let address = lease.registration.address;
        let rows = self.ask(&address, QUESTION, PEER_TIMEOUT).await.map_err(unreachable)?;
        let found = rows.into_iter().filter_map(read).find(|one| u64::from(one.id) == id);
        let found = found.ok_or_else(unknown)?;
        if user.is_some_and(|user| user != found.user) {
            return Err(SqlError::not_owner(id));
        }
        let sql = match kill {
            Kill::Query => format!("KILL QUERY {id}"),
            Kill::Connection => format!("KILL {id}"),
        };
        self.ask(&address, &sql, PEER_TIMEOUT).await.map_err(unreachable)?;
        Ok(())
    }
}

/// Whether a session is another proxy's request for the session list.
pub(crate) fn is_question(session: &SessionView) -> bool {
    session.user == PEER_USER && session.statement == QUESTION.as_bytes()
}

/// Parses a row of SHOW SESSIONS.
fn read(row: Vec<Option<String>>) -> Option<SessionView> {
    let mut values = row.into_iter();
    let mut next = || values.next();
    let (id, user, host, database) = (next()??, next()??, next()??, next()?);
    let (command, seconds, state, statement) = (next()??, next()??, next()??, next()?);
    let (_progress, pinned_by) = (next()?, next()?);
    Some(SessionView {
        id: id.parse().ok()?,
        user,
        host,
        database,
        command: command.into(),
        elapsed: Duration::from_secs(seconds.parse().ok()?),
        statement: statement.unwrap_or_default().into_bytes(),
        state: state.into(),
        pinned_by,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_other_proxies_are_read() {
        let row = |info: Option<&str>| {
            let texts = ["4194305", "app", "10.0.0.1:5", "", "Query", "12", "waiting"];
            let mut row: Vec<Option<String>> =
                texts.iter().map(|text| Some((*text).into())).collect();
            row[3] = None;
            row.extend([info.map(str::to_owned), Some("0.000".into()), Some("named locks".into())]);
            row
        };
        let read_back = read(row(Some("SELECT 1"))).unwrap();
        assert_eq!((read_back.id, read_back.elapsed.as_secs()), (4_194_305, 12));
        assert_eq!(read_back.pinned_by.as_deref(), Some("named locks"));
        assert_eq!((read_back.database, read_back.statement.as_slice()), (None, &b"SELECT 1"[..]));
        assert!(read(row(None)).unwrap().statement.is_empty());
        assert!(read(row(None)[..5].to_vec()).is_none());
    }
}
