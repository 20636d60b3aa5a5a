//! Classes of backend connections. Capabilities negotiated in the handshake cannot change later, so
//! a session can only use a connection that negotiated the same ones.

/// The properties that a session requires of its backend connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnClass {
    /// CLIENT_DEPRECATE_EOF: results are forwarded undecoded, so both sides must agree.
    pub deprecate_eof: bool,
    /// CLIENT_FOUND_ROWS: UPDATE reports matched rows instead of changed rows.
    pub found_rows: bool,
    /// CLIENT_SESSION_TRACK: OK packets carry session state changes.
    pub session_track: bool,
    /// MariaDB's EXTENDED_METADATA: column definitions are forwarded undecoded.
    pub extended_metadata: bool,
    /// A default database is selected. No command deselects it, so a session without one needs a
    /// connection without one; a session with one can use either.
    pub database: bool,
    /// Temporary tables of earlier statements hide real ones. Only a compute plan can use such a
    /// connection, but it can use one without them too.
    pub kept_tables: bool,
}

impl ConnClass {
    /// The number of classes.
    pub const COUNT: usize = 64;

    /// Returns the class's index, which is below [`ConnClass::COUNT`].
    pub fn index(self) -> usize {
        usize::from(self.deprecate_eof)
            | usize::from(self.found_rows) << 1
            | usize::from(self.session_track) << 2
            | usize::from(self.database) << 3
            | usize::from(self.extended_metadata) << 4
            | usize::from(self.kept_tables) << 5
    }

    /// Whether a connection of this class can serve a session of class `wanted`.
    pub fn serves(self, wanted: ConnClass) -> bool {
        wanted.served_by().any(|class| class == self)
    }

    /// The classes whose connections can serve a session of this class, best first.
    pub(crate) fn served_by(self) -> impl Iterator<Item = ConnClass> {
        let without = self.database.then_some(ConnClass { database: false, ..self });
        let plain = self.kept_tables.then_some(ConnClass { kept_tables: false, ..self });
        let fresh = (self.database && self.kept_tables).then_some(ConnClass {
            database: false,
            kept_tables: false,
            ..self
        });
        [Some(self), without, plain, fresh].into_iter().flatten()
    }
}

/// A proxy worker thread. A backend connection belongs to the thread that opened it: when used
/// there, its responses wake no other thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub u16);

/// Priority in the queue for a pooled connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueuePriority {
    /// Served in arrival order, after all holders.
    #[default]
    Usual,
    /// A transaction that holds other connections while it waits; served before `Usual`.
    Holder,
    /// A holder with an overflow permit: it opens a connection over the limit instead of waiting.
    Pass,
}

/// A request for a pooled connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnRequest {
    /// The required connection class.
    pub class: ConnClass,
    /// The thread that will use the connection.
    pub worker: WorkerId,
    /// The request's priority in the queue.
    pub rank: QueuePriority,
}

impl From<ConnClass> for ConnRequest {
    /// Requests a connection on the first thread; for single-threaded processes.
    fn from(class: ConnClass) -> Self {
        ConnRequest { class, ..ConnRequest::default() }
    }
}
