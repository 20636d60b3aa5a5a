//! What one look at the servers of a shard has found. Plain data; [`crate::member`] asks.

use crate::gtid::{History, Writer};
use shardline_admin::server::place;
use shardline_model::catalog::ServerAddress;

/// One look at all servers of a shard.
#[derive(Clone, Debug)]
pub struct Look {
    /// The primary by the catalog.
    pub primary: Seen,
    /// The replicas by the catalog.
    pub replicas: Vec<Seen>,
    /// Whether the catalog says that no replica near this primary acknowledges.
    pub distant: bool,
}

/// One server.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Where it is.
    pub address: ServerAddress,
    /// What it says.
    pub answer: Answer,
    /// A replica in the zone of its primary, while others are elsewhere.
    pub near: bool,
}

/// What a server says.
#[derive(Clone, Debug)]
pub enum Answer {
    /// It answers.
    Status(Box<Status>),
    /// Nobody is there: a connection was refused, or broke.
    Gone(String),
    /// Somebody is there and did not answer in time.
    Silent(String),
    /// It answers, but not to this account, or not what was asked.
    Strange(String),
    /// Its disk is too full to tell its state.
    Full(String),
}

/// The state of a server that answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whose transactions are its own.
    pub writer: Writer,
    /// Seconds since it was started.
    pub uptime_s: u64,
    /// Whether it takes no writes.
    pub read_only: bool,
    /// Whether writes wait there for room on its disk.
    pub disk_full: bool,
    /// Whether its commits wait for a replica, for ever, before anybody sees them.
    pub waits_for_replica: bool,
    /// Whether semi-synchronous replication is on at all.
    pub semi_sync: bool,
    /// Replicas that acknowledge.
    pub acknowledging: u32,
    /// Whether it acknowledges what it replicates.
    pub acknowledges: bool,
    /// All that it has in its log.
    pub history: History,
    /// What it replicates, if it does.
    pub replication: Option<Replication>,
}

/// A replica's view of its primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// `host:port` of its primary.
    pub source: String,
    /// Whether it is connected to it.
    pub connected: bool,
    /// Whether it tries to be.
    pub receiving: bool,
    /// Whether it applies what it has received.
    pub applying: bool,
    /// Whether it goes on by GTID, as it should.
    pub by_gtid: bool,
    /// The last of what it has received.
    pub received: History,
    /// Why it does not receive or apply.
    pub error: Option<String>,
    /// Whether the error is one of applying, which does not go away.
    pub broken: bool,
}

impl Seen {
    /// Its state, if it answers.
    pub fn status(&self) -> Option<&Status> {
        match &self.answer {
            Answer::Status(status) => Some(status),
            _ => None,
        }
    }

    /// The same, if it can work.
    pub fn working(&self) -> Option<&Status> {
        self.status().filter(|status| !status.disk_full)
    }

    /// `host:port`, for people.
    pub fn place(&self) -> String {
        place(&self.address)
    }

    /// Why there is no state.
    pub fn trouble(&self) -> Option<&str> {
        match &self.answer {
            Answer::Status(_) => None,
            Answer::Gone(reason)
            | Answer::Silent(reason)
            | Answer::Strange(reason)
            | Answer::Full(reason) => Some(reason),
        }
    }
}

impl Status {
    /// Whether it follows the server at `source`, and does what a replica does.
    pub fn follows(&self, source: &str) -> bool {
        self.applies(source) && self.replication.as_ref().is_some_and(|one| one.receiving)
    }

    /// Whether it applies what it has received from the server at `source`.
    pub fn applies(&self, source: &str) -> bool {
        let found = self.replication.as_ref();
        found.is_some_and(|one| one.source == source && one.applying && one.by_gtid)
    }

    /// Whether it has the part that it had at another look.
    pub fn has_part_of(&self, other: &Status) -> bool {
        let part = |status: &Status| {
            let replication = status.replication.as_ref();
            let replication =
                replication.map(|one| (one.source.clone(), one.receiving, one.applying));
            (status.writer, status.read_only, replication)
        };
        part(self) == part(other)
    }

    /// All that it has, applied or not.
    pub fn received(&self) -> History {
        let received = self.replication.as_ref().map(|one| one.received.clone());
        self.history.clone().with(&received.unwrap_or_default())
    }

    /// Whether everything that it has received is applied.
    pub fn has_applied_all(&self) -> bool {
        self.replication.as_ref().is_none_or(|one| self.history.contains(&one.received))
    }
}
