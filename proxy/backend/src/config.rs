//! The account for backend connections, and which servers of a shard serve reads.

/// Which servers of a shard a session reads from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadFrom {
    /// The shard's primary.
    #[default]
    Primary,
    /// A replica, preferably in the proxy's zone.
    Replica,
    /// A server in the proxy's zone, preferably the primary.
    Nearest,
}

impl ReadFrom {
    /// Returns the name used in settings.
    pub fn name(self) -> &'static str {
        match self {
            ReadFrom::Primary => "primary",
            ReadFrom::Replica => "replica",
            ReadFrom::Nearest => "nearest",
        }
    }

    /// Parses a name, ignoring case.
    pub fn of(name: &str) -> Option<Self> {
        let all = [ReadFrom::Primary, ReadFrom::Replica, ReadFrom::Nearest];
        all.into_iter().find(|one| one.name().eq_ignore_ascii_case(name))
    }
}

/// The account that the proxy uses to connect to the shards.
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
