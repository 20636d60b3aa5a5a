//! Recorded client operations and their reported outcomes.

/// One recorded operation.
#[derive(Clone, Debug)]
pub(crate) struct RecordedOperation {
    pub(crate) kind: Kind,
    /// The outcome reported to the client.
    pub(crate) fate: Fate,
    /// The SQL variant used, for violation reports.
    #[expect(dead_code, reason = "shown by Debug")]
    pub(crate) way: &'static str,
}

/// The type of an operation.
#[derive(Clone, Debug)]
pub(crate) enum Kind {
    /// Transfers money between two accounts and inserts a journal row.
    Transfer(Transfer),
    /// Moves money from `balance` to `saved` within one account.
    Move { account: u64 },
    /// Moves money from `balance` to `saved` in every account of a trio.
    Round { trio: usize },
}

/// A row of the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    pub(crate) id: u64,
    pub(crate) source: u64,
    pub(crate) target: u64,
    pub(crate) amount: i64,
}

/// The outcome of an operation, as far as the client can tell.
#[derive(Clone, Debug)]
pub(crate) enum Fate {
    /// The operation committed.
    Acknowledged,
    /// The operation had no effect.
    Refused(String),
    /// The operation either committed in full or had no effect.
    Unknown(Unknown),
}

/// Details of an operation whose outcome was not reported to the client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unknown {
    /// The error message.
    pub(crate) text: String,
    /// The transaction id, if the error includes it.
    pub(crate) xid: Option<String>,
    /// The result of SHOW TRANSACTION STATUS immediately afterwards.
    pub(crate) status: Option<String>,
}

impl Fate {
    /// Classifies an error returned for a commit.
    pub(crate) fn of_commit(error: &mysql_async::Error) -> Self {
        let mysql_async::Error::Server(server) = error else {
            return Fate::Unknown(Unknown { text: error.to_string(), ..Unknown::default() });
        };
        // 08S01: a shard was lost during a write that commits by itself.
        if server.state != "08007" && server.state != "08S01" {
            return Fate::Refused(error.to_string());
        }
        let text = error.to_string();
        let xid = text
            .split_once("COMMIT of transaction ")
            .and_then(|(_, rest)| rest.split_once('.').map(|(xid, _)| xid.trim().to_owned()));
        Fate::Unknown(Unknown { text, xid, status: None })
    }
}
