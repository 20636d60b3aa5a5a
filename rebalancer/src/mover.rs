//! The handle through which a workflow runs one move, step by step. Every step is idempotent and
//! starts from the state on the servers, so a new driver with a new owner name resumes where the
//! last one stopped. Dropping a step's future, or the whole handle, loses nothing.

use crate::{
    JobThrottle, binlog_stream,
    checkpoint::{self, Checkpoint},
    error::{MoveError, Side},
    flow::{self, DRAIN_PLACE, Flow, FlowRecord, FlowSettings, FlowState, endpoint, sender},
    in_flight::BinlogMarkers,
    preflight::{self, Finding},
    progress::{Progress, ProgressCounters},
    purge,
    session::{Session, WRITING},
    spec::{MoveSpec, NAME_MAX, TABLES_MAX},
    state::{self, Direction, FlowStateSql},
    verify::{self, VerificationReport},
};
use parking_lot::Mutex;
use shardline_binlog::position::Position;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, task::JoinHandle};

/// How long verification waits for the change stream to drain.
const DRAIN_MAX: Duration = Duration::from_secs(60);
/// How long it lets a commit reach all copies of a broadcast table, before it reads a differing row again.
const BROADCAST_COMMIT_PAUSE: Duration = Duration::from_millis(200);

/// Runs the steps of one move between two servers.
#[derive(Debug)]
pub struct Mover {
    spec: Arc<MoveSpec>,
    tables: Arc<flow::TableCache>,
    settings: FlowSettings,
    pace: Arc<JobThrottle>,
    running: Option<RunningFlow>,
    /// The active direction, if it needs no flow because the receiver already has the rows.
    resting: Option<Direction>,
    purged: AtomicU64,
}

struct RunningFlow {
    flow: Arc<Flow>,
    task: JoinHandle<MoveError>,
}

impl std::fmt::Debug for RunningFlow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Running")
            .field("direction", &self.flow.names.direction)
            .finish_non_exhaustive()
    }
}

impl Drop for RunningFlow {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The cutovers recorded on a move's servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutoverRecords {
    /// The epoch of the last cutover to the target.
    pub forward: Option<u64>,
    /// The epoch of the last cutover back to the source.
    pub reverse: Option<u64>,
}

impl Mover {
    /// Creates a mover without starting it.
    ///
    /// # Errors
    /// A name is empty or too long, or the number of tables or apply workers is out of range.
    pub fn new(spec: MoveSpec, settings: FlowSettings) -> Result<Self, MoveError> {
        let named = |name: &str| !name.is_empty() && name.len() <= NAME_MAX;
        let reason = if !named(&spec.id) || !named(&spec.owner) {
            Some(format!("the move id and owner name must be 1 to {NAME_MAX} bytes long"))
        } else if spec.tables.is_empty() || spec.tables.len() > TABLES_MAX {
            Some(format!("it must have 1 to {TABLES_MAX} tables"))
        } else if settings.lanes == 0 {
            Some("it needs at least one apply worker".to_owned())
        } else {
            None
        };
        if let Some(reason) = reason {
            return Err(MoveError::Step { id: spec.id, step: "be created", reason });
        }
        Ok(Self {
            spec: Arc::new(spec),
            tables: Arc::default(),
            settings,
            pace: Arc::default(),
            running: None,
            resting: None,
            purged: AtomicU64::new(0),
        })
    }

    /// Makes this mover share `pace` with other movers.
    #[must_use]
    pub fn at_pace(self, pace: Arc<JobThrottle>) -> Self {
        Self { pace, ..self }
    }

    /// Returns the throttle of the copy.
    pub fn pace(&self) -> &Arc<JobThrottle> {
        &self.pace
    }

    /// Runs the preflight checks.
    ///
    /// # Errors
    /// A server cannot be queried.
    pub async fn preflight(&self) -> Result<Vec<Finding>, MoveError> {
        preflight::preflight(&self.spec).await
    }

    pub(crate) fn spec(&self) -> &MoveSpec {
        &self.spec
    }

    pub(crate) fn id(&self) -> &str {
        &self.spec.id
    }

    pub(crate) fn names(&self, direction: Direction) -> FlowStateSql {
        FlowStateSql { id: self.spec.id.clone(), owner: self.spec.owner.clone(), direction }
    }

    pub(crate) async fn session(&self, side: Side) -> Result<Session, MoveError> {
        Session::open(side, endpoint(&self.spec, side), WRITING).await
    }

    pub(crate) fn step(&self, step: &'static str, reason: impl Into<String>) -> MoveError {
        MoveError::Step { id: self.spec.id.clone(), step, reason: reason.into() }
    }

    /// Creates the state tables on both servers and records the binlog position at which the change
    /// stream starts. Does not touch user tables.
    ///
    /// # Errors
    /// A statement fails, or a server has state tables of an unsupported version.
    pub async fn prepare(&self) -> Result<(), MoveError> {
        const WHAT: &str = "creating the move state tables";
        let (mut source, mut target) =
            (self.session(Side::Source).await?, self.session(Side::Target).await?);
        for (session, side) in [(&mut source, Side::Source), (&mut target, Side::Target)] {
            state::create_tables(session).await?;
            let version = session.one(WHAT, state::VERSIONS).await?.text(0);
            let version: Option<u32> = version.and_then(|text| text.parse().ok());
            if version != Some(state::VERSION) {
                let reason = format!(
                    "the move state tables on the {side} have version {}, but this binary \
                     supports version {}",
                    version.unwrap_or(0),
                    state::VERSION
                );
                return Err(self.step("be prepared", reason));
            }
        }
        let names = self.names(Direction::Forward);
        if flow::read_record(&mut target, &names).await?.is_some() {
            return Ok(());
        }
        let start = Checkpoint::take(&mut source, Side::Source).await?;
        start.save(&mut source, self.id()).await?;
        let server = binlog_stream::server_name(&mut source, Side::Source).await?;
        let mut statements = names.begin(0, self.settings.lanes, &server, &start.position);
        statements.push(names.begin_tables(self.spec.tables.len()));
        flow::transaction(&mut target, WHAT, &statements).await?;
        Ok(())
    }

    /// Whether this or an earlier driver has run [`Mover::prepare`].
    ///
    /// # Errors
    /// The target cannot be queried.
    pub async fn is_prepared(&self) -> Result<bool, MoveError> {
        Ok(self.record(Direction::Forward).await?.is_some())
    }

    /// Reads the cutover records, from which a new driver learns whether a cutover happened.
    ///
    /// # Errors
    /// A server cannot be queried.
    pub async fn read_cutover_records(&self) -> Result<CutoverRecords, MoveError> {
        let forward = self.record(Direction::Forward).await?;
        let reverse = self.record(Direction::Reverse).await?;
        let epoch = |record: Option<FlowRecord>| record.and_then(|record| record.switched);
        Ok(CutoverRecords { forward: epoch(forward), reverse: epoch(reverse) })
    }

    /// Whether the running flow's sender has had a failover, so that [`Mover::verify`] must run before
    /// a cutover.
    pub fn needs_repair(&self) -> bool {
        self.running.as_ref().is_some_and(|it| it.flow.needs_repair.load(Ordering::SeqCst))
    }

    async fn record(&self, direction: Direction) -> Result<Option<FlowRecord>, MoveError> {
        let mut session = self.session(sender(direction).other()).await?;
        flow::read_record(&mut session, &self.names(direction)).await
    }

    /// Starts or resumes the flow in `direction`: copy and change stream to the target or, after a
    /// cutover, reverse replication. A flow already running in this direction continues; one in the
    /// opposite direction must have been ended by a cutover.
    ///
    /// # Errors
    /// The move is not prepared, or the last cutover was not in the opposite direction.
    pub async fn start(&mut self, direction: Direction) -> Result<(), MoveError> {
        if let Some(running) = &self.running
            && running.flow.names.direction == direction
            && !running.task.is_finished()
        {
            return Ok(());
        }
        if self.resting == Some(direction) {
            return Ok(());
        }
        self.stop().await;
        let back = match direction {
            Direction::Forward => Direction::Reverse,
            Direction::Reverse => Direction::Forward,
        };
        let (mine, other) = (self.record(direction).await?, self.record(back).await?);
        let since = mine.as_ref().map(|record| record.since);
        let turned = other.filter(|other| other.switched.is_some() && other.switched > since);
        match (mine, turned) {
            (_, Some(other)) => self.begin_back(direction, &other).await?,
            (Some(FlowRecord { switched: None, .. }), None) => {}
            (Some(_), None) => return Err(self.step("start", "it has already been cut over")),
            (None, None) => return Err(self.step("start", "it has not been prepared")),
        }
        if self.spec.needs_transfer(direction) {
            self.spawn(direction);
        } else {
            let mut session = self.session(sender(direction).other()).await?;
            let claim = self.names(direction).claim();
            flow::transaction(&mut session, "claiming the move", &claim).await?;
            self.resting = Some(direction);
        }
        Ok(())
    }

    /// Records a new flow that starts where a cutover ended the opposite one.
    async fn begin_back(&self, direction: Direction, other: &FlowRecord) -> Result<(), MoveError> {
        let mut session = self.session(sender(direction).other()).await?;
        // The receiver may be back on a disk from before its first move.
        state::create_tables(&mut session).await?;
        let names = self.names(direction);
        let since = other.switched.unwrap_or(0);
        let statements = names.begin(since, other.lanes, &other.back_server, &other.back);
        flow::transaction(&mut session, "saving the move's state", &statements).await?;
        Ok(())
    }

    fn spawn(&mut self, direction: Direction) {
        let flow = Arc::new(Flow {
            spec: self.spec.clone(),
            tables: self.tables.clone(),
            names: self.names(direction),
            settings: self.settings.clone(),
            marks: Arc::new(BinlogMarkers::default()),
            meter: Arc::new(ProgressCounters::default()),
            state: watch::Sender::new(FlowState::Starting),
            copied: watch::Sender::new(false),
            needs_repair: false.into(),
            pace: self.pace.clone(),
            run: Mutex::new(None),
        });
        let task = tokio::spawn(flow.clone().run());
        self.running = Some(RunningFlow { flow, task });
    }

    /// Stops the running flow; [`Mover::start`] resumes it.
    pub async fn stop(&mut self) {
        self.resting = None;
        if let Some(mut running) = self.running.take() {
            running.task.abort();
            // Wait for the task to end, so that the flow writes nothing after this.
            let _ = (&mut running.task).await;
        }
    }

    pub(crate) fn flow(&self, step: &'static str) -> Result<&Arc<Flow>, MoveError> {
        let running = self.running.as_ref().ok_or_else(|| self.step(step, "it is not running"))?;
        Ok(&running.flow)
    }

    /// Returns the progress of the running flow.
    pub fn progress(&self) -> Progress {
        if self.resting.is_some() {
            return Progress { copied: true, lag_ms: Some(0), ..Progress::default() };
        }
        self.running.as_ref().map(|running| running.flow.progress()).unwrap_or_default()
    }

    /// Returns the state of the flow, or `None` if none is started.
    pub fn state(&self) -> Option<FlowState> {
        if self.resting.is_some() {
            return Some(FlowState::Running);
        }
        self.running.as_ref().map(|running| running.flow.state.borrow().clone())
    }

    /// Waits until every row has been copied.
    ///
    /// # Errors
    /// No flow is running, or the flow fails.
    pub async fn copied(&self) -> Result<(), MoveError> {
        if self.resting.is_some() {
            return Ok(());
        }
        let flow = self.flow("complete its copy")?;
        let (mut copied, mut state) = (flow.copied.subscribe(), flow.state.subscribe());
        tokio::select! {
            done = copied.wait_for(|copied| *copied) => done.map(|_| ()).map_err(|_| MoveError::Stopped),
            failed = state.wait_for(|state| matches!(state, FlowState::Failed(_))) => {
                Err(failure(failed.ok().as_deref()))
            }
        }
    }

    /// Waits until the receiver has applied everything that the sender has committed so far.
    ///
    /// # Errors
    /// No flow is running, the flow fails, or `limit` elapses.
    pub async fn drain(&self, limit: Duration) -> Result<Position, MoveError> {
        let flow = self.flow("catch up")?;
        let mut session = self.session(sender(flow.names.direction)).await?;
        drain(flow, &mut session, limit).await
    }

    /// Returns the current end of the sender's binlog.
    ///
    /// # Errors
    /// No flow is running, or the sender cannot be queried.
    pub async fn end_of_log(&self) -> Result<Position, MoveError> {
        let side = sender(self.flow("read the binlog position")?.names.direction);
        binlog_stream::end_of_log(&mut self.session(side).await?, side).await
    }

    /// Compares the moving rows on both servers, online. The copy must be complete. After a failover
    /// of the sender, rows that differ are copied again.
    ///
    /// # Errors
    /// A server cannot be queried, or the flow is not making progress.
    pub async fn verify(&self) -> Result<VerificationReport, MoveError> {
        if let Some(direction) = self.resting {
            return Box::pin(self.verify_broadcast_copies(direction)).await;
        }
        let flow = self.flow("be verified")?;
        if !*flow.copied.borrow() {
            return Err(self.step("be verified", "the copy has not finished"));
        }
        let drained = || async {
            let mut session = self.session(sender(flow.names.direction)).await?;
            drain(flow, &mut session, DRAIN_MAX).await.map(|_| ())
        };
        drained().await?;
        let tables = self.tables.get().cloned().ok_or(MoveError::Stopped)?;
        let repairs = self.needs_repair();
        let mut report =
            verify::verify(&self.spec, &flow.names, &self.pace, &tables, repairs, &drained).await?;
        if repairs && !report.differences.is_empty() {
            // A lost row in a later chunk may have held the unique value of an earlier row.
            report =
                verify::verify(&self.spec, &flow.names, &self.pace, &tables, repairs, &drained)
                    .await?;
        }
        if repairs && report.differences.is_empty() {
            let mut session = self.session(sender(flow.names.direction)).await?;
            checkpoint::set_needs_repair(&mut session, self.id(), false).await?;
            flow.needs_repair.store(false, Ordering::SeqCst);
        }
        Ok(report)
    }

    /// The receiver needs no flow, but its copy may be damaged, and the others are about to be purged.
    async fn verify_broadcast_copies(
        &self,
        direction: Direction,
    ) -> Result<VerificationReport, MoveError> {
        let from = sender(direction);
        let tables = flow::read_tables(&mut self.session(from).await?, from, &self.spec).await?;
        let committed = || async {
            tokio::time::sleep(BROADCAST_COMMIT_PAUSE).await;
            Ok(())
        };
        verify::verify(&self.spec, &self.names(direction), &self.pace, &tables, false, committed)
            .await
    }

    /// Clears a cutover record that never reached the catalog and never will, so that the flow in
    /// `direction` resumes when it is started.
    ///
    /// # Errors
    /// The receiver cannot be queried, or has no such flow.
    pub async fn clear_cutover_record(&mut self, direction: Direction) -> Result<(), MoveError> {
        self.stop().await;
        let mut session = self.session(sender(direction).other()).await?;
        let sql = self.names(direction).unsave_switch();
        match session.one("clearing the cutover record", &sql).await?.affected {
            1 => Ok(()),
            _ => Err(self.step("resume", "its saved state is missing")),
        }
    }

    /// Returns the direction of the running flow.
    pub fn direction(&self) -> Option<Direction> {
        let running = self.running.as_ref().map(|running| running.flow.names.direction);
        running.or(self.resting)
    }

    /// Waits for all transactions that are currently open on a server to end: they may be reading
    /// from a snapshot taken before the cutover.
    ///
    /// # Errors
    /// The server cannot be queried.
    pub async fn wait_for_open_transactions(&self, side: Side) -> Result<(), MoveError> {
        crate::open_transactions::wait(&mut self.session(side).await?).await
    }

    /// Deletes the moving rows from the server that does not own them. Safe to retry.
    ///
    /// # Errors
    /// A statement fails, or another driver has taken over.
    pub async fn purge(&mut self, side: Side) -> Result<(), MoveError> {
        self.stop().await;
        let brought = match side {
            Side::Source => Direction::Reverse,
            Side::Target => Direction::Forward,
        };
        if !self.spec.needs_transfer(brought) {
            // This side holds a copy of every row, whichever side owns them.
            return Ok(());
        }
        if side == Side::Target && !self.is_prepared().await? {
            // The move has copied nothing, so any rows there have another origin.
            return Ok(());
        }
        purge::purge(&self.spec, &self.names(Direction::Forward), side, &self.purged).await
    }

    /// Returns the number of rows that this handle has purged.
    pub fn purged(&self) -> u64 {
        self.purged.load(Ordering::Relaxed)
    }

    /// Cancels the move before cutover by purging the target. [`Mover::forget`] removes its state.
    ///
    /// # Errors
    /// As [`Mover::purge`].
    pub async fn cancel(&mut self) -> Result<(), MoveError> {
        self.purge(Side::Target).await
    }

    /// Deletes the move's state from both servers.
    ///
    /// # Errors
    /// A statement fails.
    pub async fn forget(&mut self) -> Result<(), MoveError> {
        self.stop().await;
        let statements = self.names(Direction::Forward).forget();
        for side in [Side::Source, Side::Target] {
            let mut session = self.session(side).await?;
            // The move may have been cancelled before its state tables were created.
            state::create_tables(&mut session).await?;
            flow::transaction(&mut session, "deleting the move's state", &statements).await?;
        }
        Ok(())
    }
}

/// Writes a marker on the sender and waits until the receiver has applied everything before it.
pub(crate) async fn drain(
    flow: &Flow,
    session: &mut Session,
    limit: Duration,
) -> Result<Position, MoveError> {
    let mut state = flow.state.subscribe();
    let drained = async {
        let mark = flow.marks.next();
        let reached = flow.marks.wait(mark);
        session.one("writing a binlog marker", &flow.names.mark(DRAIN_PLACE, mark)).await?;
        tokio::select! {
            reached = reached => reached.map_err(|_| MoveError::Stopped),
            failed = state.wait_for(|state| matches!(state, FlowState::Failed(_))) => {
                Err(failure(failed.ok().as_deref()))
            }
        }
    };
    let late = |_| MoveError::TimedOut {
        what: "waiting for the change stream",
        limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
    };
    tokio::time::timeout(limit, drained).await.map_err(late)?
}

fn failure(state: Option<&FlowState>) -> MoveError {
    match state {
        Some(FlowState::Failed(error) | FlowState::Waiting(error)) => error.clone(),
        Some(FlowState::Starting | FlowState::Running) | None => MoveError::Stopped,
    }
}
