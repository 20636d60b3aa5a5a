//! The account for backend connections, and which servers of a shard serve reads.

/// Which servers of a shard a session reads from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadFrom {
    /// The one that takes writes.
    #[default]
    Primary,
    /// A replica, best one of the proxy's zone.
    Replica,
    /// One of the proxy's zone, best the primary.
    Nearest,
}

impl ReadFrom {
    /// As it is written.
    pub fn name(self) -> &'static str {
        match self {
            ReadFrom::Primary => "primary",
            ReadFrom::Replica => "replica",
            ReadFrom::Nearest => "nearest",
        }
    }

    /// What is meant by a name.
    pub fn of(name: &str) -> Option<Self> {
        let all = [ReadFrom::Primary, ReadFrom::Replica, ReadFrom::Nearest];
        all.into_iter().find(|one| one.name().eq_ignore_ascii_case(name))
    }
}

/// The account by which the proxy connects to the shards.
#[derive(Clone)]
pub struct BackendAccount {
    /// User name.
    pub user: String,
    /// Password; empty for none.
    pub password: String,
}

impl std::fmt::Debug for BackendAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackendAccount").field("user", &self.user).finish_non_exhaustive()
    }
}
