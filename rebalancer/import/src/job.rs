//! The stored state of an import. Only its owner writes the [`Job`], and only operators write the
//! [`Control`], so that a request never conflicts with a checkpoint. No I/O.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, Incarnation},
    import::{Side, SourceLogin},
    sql::quote_qualified,
};
use std::{collections::BTreeSet, fmt};

/// The kind of the records that hold a [`Job`], named by its id.
pub const JOBS: &str = shardline_model::import::JOBS;
/// The kind of the records that hold a [`Control`], named by the job's id.
pub const CONTROLS: &str = "import-control";
/// Maximum number of notes, of objects that are left out, and of differing rows that a job lists.
pub(crate) const LISTED_MAX: usize = 200;
/// Maximum length of each of them, in bytes.
const TEXT_BYTES_MAX: usize = 300;

/// The qualified name of a table or another schema object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename = "ImportedName")]
pub struct Name(pub String, pub String);

impl Name {
    pub(crate) fn quoted(&self) -> String {
        quote_qualified(&self.0, &self.1)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// A binlog file and an offset in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportPosition")]
pub struct Position(pub String, pub u64);

impl Position {
    /// Whether it comes before `other` in the same binlog.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        let number = |file: &str| file.rsplit('.').next().and_then(|it| it.parse::<u64>().ok());
        (number(&self.0), self.1) < (number(&other.0), other.1)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0, self.1)
    }
}

/// The kinds of schema objects other than tables, in the order in which they are created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "named as in SQL")]
pub enum ObjectKind {
    Sequence,
    Function,
    Procedure,
    View,
    Trigger,
    Event,
}

/// The phase of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "ImportState", rename_all = "snake_case")]
pub enum State {
    /// The schema is being created.
    Preparing,
    /// The rows are being copied.
    Copying,
    /// The changes since the start of the copy are being applied.
    CatchingUp,
    /// Both sides are being compared.
    Verifying,
    /// The cluster follows the source, and is ready for the cutover.
    Ready,
    /// The cluster serves the databases, and the source follows it.
    CutOver,
    /// The source is no longer used.
    Finished,
    /// The copy was dropped.
    Cancelled,
}

impl State {
    /// Whether the import is over.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Finished | Self::Cancelled)
    }
}

/// What the operator chose at the start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportSettings")]
pub struct Settings {
    /// The imported databases.
    pub databases: Vec<String>,
    /// The server that is read. Its password is erased when the import ends.
    pub source: SourceLogin,
    /// The host and port of that server's primary, if it is a replica.
    pub primary: Option<(String, u16)>,
    /// Whether accounts are imported too.
    pub with_accounts: bool,
    /// Whether it cuts over and finishes by itself.
    pub runs_to_end: bool,
    /// Whether the copy is served read-only, instead of passing statements through.
    pub follows_only: bool,
    /// The percentage of passing statements that are rehearsed.
    pub rehearse_percent: u8,
    /// Whether the source was read-only, and may therefore be a replica of an unknown primary.
    pub was_read_only: bool,
}

/// How far the initial copy is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The table that is being copied.
    pub table: Option<Name>,
    /// The key of its last copied row, as SQL literals in hexadecimal.
    pub after: Vec<String>,
    /// The number of tables that are complete.
    pub tables_done: u64,
    /// The number of all tables.
    pub tables: u64,
    /// The number of rows copied.
    pub rows_done: u64,
    /// The source's estimate of all rows.
    pub rows: u64,
}

/// A table that was copied while the origin's binlog went from one position to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recopied(pub Name, pub Position, pub Position);

/// The start of a binlog event, and its timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Landmark(pub Position, pub u32);

/// How far the target has followed the origin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportCheckpoint")]
pub struct Checkpoint {
    /// The `server_id` of the origin, to whose binlog the positions refer.
    pub server_id: u64,
    /// Everything before this is applied.
    pub position: Position,
    /// The end of the binlog when the initial copy was complete.
    pub copied_at: Position,
    /// The tables that were copied again, until `position` has passed that.
    pub recopied: Vec<Recopied>,
    /// While the schema change at `position` is applied: a hash of its tables before it.
    pub schema_before: Option<u64>,
    /// The objects that have changed on the origin, and are not yet replaced.
    pub stale: BTreeSet<(ObjectKind, Name)>,
    /// Whether the target's list of objects may differ from the origin's.
    pub has_stale_list: bool,
    /// Whether the target may lack changes, so that it must be verified and repaired.
    pub is_suspect: bool,
    /// The tables that are being copied again, so that the target has only some of their rows.
    #[serde(default)]
    pub partial: BTreeSet<Name>,
    /// The last event that was read and that begins a transaction or a file.
    #[serde(default)]
    pub landmark: Option<Landmark>,
    /// Whether the source lacked that event when it was last possible to tell.
    #[serde(default)]
    pub has_lost_history: bool,
    /// Whether a standby's source has logged a write to another database as a statement. A trigger
    /// or a view may lead from there to an imported table.
    #[serde(default)]
    pub has_foreign_statements: bool,
    /// When a shard last returned from a loss of commits that has made the target suspect.
    #[serde(default)]
    pub last_loss: Option<Epoch>,
}

/// An object that the target does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeftOut {
    /// Its kind, such as `view` or `account`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Why it could not be created.
    pub reason: String,
}

impl LeftOut {
    /// Whether it is an account or a grant. These do not prevent a cutover.
    pub(crate) fn is_of_account(&self) -> bool {
        ["account", "grant"].contains(&&*self.kind)
    }
}

/// A row that differs between the sides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DifferingRow {
    /// Its table, as `database.table`.
    pub table: String,
    /// Its key, as an SQL condition.
    pub key: String,
    /// `missing` from the copy, `extra` in it, or `changed`.
    pub difference: String,
}

/// The result of comparing both sides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "ImportVerification")]
pub struct Verification {
    /// When it ended, in Unix seconds.
    pub at_unix_s: u64,
    /// The number of tables compared.
    pub tables: u64,
    /// The number of rows compared.
    pub rows: u64,
    /// The number of rows that still differ.
    pub differing: u64,
    /// The number of rows that differed and were repaired.
    pub repaired: u64,
    /// Some of the rows that differ or were repaired.
    pub examples: Vec<DifferingRow>,
}

/// What a cutover or a rollback has changed on the servers, so that a successor can undo it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchState {
    /// Where the new target starts to follow if the route has switched: a `server_id` and a position.
    pub next: Option<(u64, Position)>,
    /// The events that are disabled, and belong enabled on the serving side. While there are any,
    /// proxies hold the statements that change events.
    pub paused_events: Vec<Name>,
    /// The `DEFINER` clauses of the source's triggers and events.
    pub definers: Vec<(Name, String)>,
    /// Whether the import has set `read_only` on the source.
    pub made_read_only: bool,
    /// Whether the import has enabled the cluster binlog.
    pub enabled_binlog: bool,
    /// For how long the last switch held statements, in milliseconds.
    pub pause_ms: Option<u64>,
    /// How far the old server's binlog has been searched for clients' writes since the cutover.
    #[serde(default)]
    pub scanned_to: Option<Position>,
    /// The tables that such writes have changed. `None` may be any.
    #[serde(default)]
    pub written_directly: BTreeSet<Option<Name>>,
}

/// An import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportJob")]
#[expect(missing_docs, reason = "the types of the fields describe them")]
pub struct Job {
    pub id: u32,
    pub owner: Option<Incarnation>,
    pub created_unix_s: u64,
    pub settings: Settings,
    pub state: State,
    /// The side whose binlog the checkpoint refers to.
    pub origin: Side,
    pub copy: CopyProgress,
    pub checkpoint: Checkpoint,
    /// How far the target is behind, in seconds.
    pub lag_s: u64,
    pub switch: SwitchState,
    pub verification: Option<Verification>,
    pub left_out: Vec<LeftOut>,
    pub notes: Vec<String>,
    /// Why it makes no progress.
    pub problem: Option<String>,
    /// The serial of the last request that was handled, and why that failed.
    pub answered: (u64, Option<String>),
}

/// What a cutover does to the old server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OldServer {
    /// Make it read-only, unless statements pass through and no other client uses the databases.
    #[default]
    Auto,
    /// Make it read-only.
    ReadOnly,
    /// Leave it as it is.
    Unchanged,
    /// It is lost. Cut over without its last changes, and finish.
    Lost,
}

/// What an operator can ask of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportRequest")]
#[expect(missing_docs, reason = "named as the commands and their options")]
pub enum Request {
    Verify { repair: bool },
    Cutover { old_server: OldServer, force: bool },
    Rollback { force: bool },
    Finish,
    Cancel,
}

/// The operator's part of an import's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ImportControl")]
pub struct Control {
    /// The maximum rate of copying and verifying, in MB per second.
    pub max_mbps: Option<u32>,
    /// The last request, with its serial.
    pub request: Option<(u64, Request)>,
}

impl Request {
    /// The name of its command.
    pub fn name(self) -> &'static str {
        match self {
            Self::Verify { .. } => "verify",
            Self::Cutover { .. } => "cutover",
            Self::Rollback { .. } => "rollback",
            Self::Finish => "finish",
            Self::Cancel => "cancel",
        }
    }

    /// Whether it ends the import. Such a request interrupts other work, and needs no source.
    pub fn ends(self) -> bool {
        matches!(
            self,
            Self::Finish | Self::Cancel | Self::Cutover { old_server: OldServer::Lost, .. }
        )
    }

    /// Whether an import in `state` can handle it.
    pub fn applies_to(self, state: State) -> bool {
        match self {
            Self::Verify { .. } => matches!(state, State::Ready | State::CutOver),
            Self::Cutover { .. } => state == State::Ready,
            Self::Rollback { .. } | Self::Finish => state == State::CutOver,
            Self::Cancel => !state.has_ended() && state != State::CutOver,
        }
    }
}

/// Reads a record, with its version.
pub fn read<T: DeserializeOwned>(catalog: &Catalog, kind: &str, name: &str) -> Option<(T, Epoch)> {
    let record = catalog.records.get(kind)?.get(name)?;
    Some((serde_json::from_str(&record.text).ok()?, record.version))
}

/// The change that stores a record if it still has version `from`.
pub fn put(kind: &str, name: String, from: Option<Epoch>, value: &impl Serialize) -> Change {
    // The stored types have only string keys, so they always encode.
    let text = serde_json::to_string(value).unwrap_or_default();
    Change::PutRecord { kind: kind.to_owned(), name, from, text }
}

/// The change that removes an import's record of this kind, if it has one.
pub(crate) fn forget(catalog: &Catalog, kind: &str, id: u32) -> Option<Change> {
    let name = id.to_string();
    let from = catalog.records.get(kind)?.get(&name)?.version;
    Some(Change::DropRecord { kind: kind.to_owned(), name, from })
}

/// Cuts a text that is stored in a list.
pub(crate) fn shortened(mut text: String) -> String {
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push_str("...");
    }
    text
}

impl Job {
    pub(crate) fn is_left_out(&self, kind: ObjectKind, name: &Name) -> bool {
        self.left_out.iter().any(|it| it.kind == kind.word() && it.name == name.to_string())
    }

    /// Creates an import that has not begun.
    pub fn new(id: u32, settings: Settings, created_unix_s: u64) -> Self {
        Self {
            id,
            owner: None,
            created_unix_s,
            settings,
            state: State::Preparing,
            origin: Side::Source,
            copy: CopyProgress::default(),
            checkpoint: Checkpoint::default(),
            lag_s: 0,
            switch: SwitchState::default(),
            verification: None,
            left_out: Vec::new(),
            notes: Vec::new(),
            problem: None,
            answered: (0, None),
        }
    }

    /// Returns all imports by id, each with its record's version.
    pub fn all(catalog: &Catalog) -> Vec<(Self, Epoch)> {
        let names = catalog.records.get(JOBS).into_iter().flat_map(|records| records.keys());
        let mut all: Vec<(Self, _)> = names.filter_map(|name| read(catalog, JOBS, name)).collect();
        all.sort_by_key(|(job, _)| job.id);
        all
    }

    /// The operator's settings and last request.
    pub fn control(&self, catalog: &Catalog) -> Control {
        read(catalog, CONTROLS, &self.id.to_string()).map(|it| it.0).unwrap_or_default()
    }

    /// The request that is not yet answered, with its serial.
    pub fn pending(&self, catalog: &Catalog) -> Option<(u64, Request)> {
        self.control(catalog).request.filter(|(serial, _)| *serial > self.answered.0)
    }

    pub(crate) fn note(&mut self, text: String) {
        let text = shortened(text);
        if self.notes.len() < LISTED_MAX && !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    pub(crate) fn leave_out(&mut self, kind: &str, name: String, reason: String) {
        tracing::warn!(import = self.id, kind, name, reason, "an object is left out");
        self.left_out.retain(|it| it.kind != kind || it.name != name);
        let entry = LeftOut { kind: kind.to_owned(), name, reason: shortened(reason) };
        // Accounts must not take the places of objects, which prevent a cutover.
        let alike = self.left_out.iter().filter(|it| it.is_of_account() == entry.is_of_account());
        if alike.count() < LISTED_MAX {
            self.left_out.push(entry);
        } else {
            self.note(format!("More than {LISTED_MAX} objects are left out. The log names all."));
        }
    }
}

impl Checkpoint {
    /// Whether the copy of `table` already has the transaction that starts at `at`.
    pub(crate) fn is_copied(&self, table: &Name, at: &Position) -> bool {
        self.recopied.iter().any(|Recopied(name, since, _)| name == table && at.precedes(since))
    }

    /// Whether the copy of `table` may have parts of that transaction, or of later ones.
    pub(crate) fn overlaps_copy(&self, table: &Name, at: &Position) -> bool {
        at.precedes(&self.copied_at)
            || self.recopied.iter().any(|Recopied(name, _, end)| name == table && at.precedes(end))
    }

    /// Whether any table's copy may have transactions after the one at `at`.
    pub(crate) fn has_later_copy(&self, at: &Position) -> bool {
        at.precedes(&self.copied_at)
            || self.recopied.iter().any(|Recopied(.., end)| at.precedes(end))
    }

    pub(crate) fn advance(&mut self, to: Position) {
        self.recopied.retain(|Recopied(.., end)| to.precedes(end));
        self.position = to;
    }
}
