//! A flow moves rows from one server to another, by initial copy and change stream. One task
//! supervises it. Progress is stored on the receiver, so a flow can resume after any failure.

use crate::{
    JobThrottle,
    apply_worker::ApplyWorker,
    binlog_stream::{self, Stream},
    checkpoint::{self, Checkpoint},
    copy,
    dispatch::dispatch,
    error::{MoveError, Side},
    estimate::estimated_rows,
    fault,
    in_flight::{BinlogMarkers, InFlight},
    progress::{Progress, ProgressCounters},
    route::ChangeRouter,
    session::{Session, WRITING},
    spec::MoveSpec,
    state::{self, Direction, FlowStateSql},
    table::Table,
    weights::WeightFetcher,
};
use parking_lot::Mutex;
use shardline_base::BackoffConfig;
use shardline_binlog::position::Position;
use shardline_mysql::{
    account::Endpoint,
    connection::{QueryResult, text},
};
use shardline_replicate::{apply::Applier, checkpoint::CopyProgress};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::JoinSet,
};

/// How often positions are stored.
const SAVE_PERIOD: Duration = Duration::from_millis(100);
/// How often the flow's lag is measured.
const HEARTBEAT_PERIOD: Duration = Duration::from_millis(250);
/// Minimum time between two GTID checkpoints.
const CHECKPOINT_PERIOD: Duration = Duration::from_secs(2);
/// The `move_mark.place` of heartbeats, distinct from those of the readers.
const HEARTBEAT_PLACE: u32 = 1_000_000;
/// The `move_mark.place` of drain requests.
pub(crate) const DRAIN_PLACE: u32 = 1_000_001;
/// How long to wait for the remaining tasks to report the root cause of a failure.
const ROOT_CAUSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Backoff between restarts.
const BACKOFF: BackoffConfig = BackoffConfig { first_ms: 50, longest_ms: 5_000 };

/// Concurrency settings of a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowSettings {
    /// Number of apply workers, each with a connection to the receiver.
    pub lanes: usize,
    /// Number of connections that read chunks from the sender.
    pub readers: usize,
    /// Maximum number of chunks that are read but not yet written.
    pub chunks_max: usize,
}

impl Default for FlowSettings {
    fn default() -> Self {
        FlowSettings { lanes: 4, readers: 2, chunks_max: 6 }
    }
}

/// The state of a flow.
#[derive(Clone, Debug, PartialEq)]
pub enum FlowState {
    /// Connecting and loading the saved progress.
    Starting,
    /// Copying rows or applying changes.
    Running,
    /// Waiting to retry after this error.
    Waiting(MoveError),
    /// Stopped by an error that is not retryable.
    Failed(MoveError),
}

/// A flow's row in `move_flow` on its receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FlowRecord {
    /// The epoch at which the flow started.
    pub(crate) since: u64,
    /// The epoch of the cutover that ended the flow, if any.
    pub(crate) switched: Option<u64>,
    pub(crate) lanes: usize,
    pub(crate) sender: String,
    pub(crate) position: Position,
    /// The server on which the opposite flow starts, at position `back`.
    pub(crate) back_server: String,
    pub(crate) back: Position,
}

/// The copy and change stream of one move in one direction.
pub(crate) struct Flow {
    pub(crate) spec: Arc<MoveSpec>,
    pub(crate) tables: Arc<TableCache>,
    pub(crate) names: FlowStateSql,
    pub(crate) settings: FlowSettings,
    pub(crate) marks: Arc<BinlogMarkers>,
    pub(crate) meter: Arc<ProgressCounters>,
    pub(crate) state: watch::Sender<FlowState>,
    pub(crate) copied: watch::Sender<bool>,
    /// The sender has had a failover, and no verification has passed since.
    pub(crate) needs_repair: AtomicBool,
    pub(crate) pace: Arc<JobThrottle>,
    pub(crate) run: Mutex<Option<Arc<InFlight>>>,
}

/// The tables of a move, read once: they are the same on both servers, and do not change.
pub(crate) type TableCache = tokio::sync::OnceCell<Vec<Arc<Table>>>;

/// Returns the side that sends rows in `direction`.
pub(crate) fn sender(direction: Direction) -> Side {
    match direction {
        Direction::Forward => Side::Source,
        Direction::Reverse => Side::Target,
    }
}

pub(crate) fn endpoint(spec: &MoveSpec, side: Side) -> &Endpoint {
    match side {
        Side::Source => &spec.source,
        Side::Target => &spec.target,
    }
}

/// Reads a flow's row. Returns `None` if there is none.
pub(crate) async fn read_record(
    session: &mut Session,
    names: &FlowStateSql,
) -> Result<Option<FlowRecord>, MoveError> {
    let answer = match session.one("reading the move's state", &names.read_flow()).await {
        // The state tables do not exist on this server yet.
        Err(MoveError::Refused { error, .. }) if matches!(error.code, 1049 | 1146) => {
            return Ok(None);
        }
        answer => answer?,
    };
    Ok(answer.rows.first().and_then(record_of))
}

fn record_of(row: &shardline_mysql::connection::Row) -> Option<FlowRecord> {
    let number = |place| text(row, place)?.parse::<u64>().ok();
    let position = |place| Some(Position { file: text(row, place)?, offset: number(place + 1)? });
    Some(FlowRecord {
        since: number(0)?,
        switched: number(1),
        lanes: usize::try_from(number(2)?).ok()?,
        sender: text(row, 3)?,
        position: position(4)?,
        back_server: text(row, 6)?,
        back: position(7)?,
    })
}

pub(crate) async fn read_tables(
    session: &mut Session,
    side: Side,
    spec: &MoveSpec,
) -> Result<Vec<Arc<Table>>, MoveError> {
    let mut tables = Vec::with_capacity(spec.tables.len());
    for (number, table) in spec.tables.iter().enumerate() {
        tables.push(Arc::new(Table::read(session, side, number, table).await?));
    }
    Ok(tables)
}

pub(crate) async fn transaction(
    session: &mut Session,
    what: &'static str,
    statements: &[String],
) -> Result<Vec<QueryResult>, MoveError> {
    let sql = format!("BEGIN; {}; COMMIT", statements.join("; "));
    session.run(what, sql.as_bytes()).await
}

impl Flow {
    fn sides(&self) -> (Side, Side) {
        let from = sender(self.names.direction);
        (from, from.other())
    }

    /// Runs the flow, restarting it after retryable errors. Returns the error that ends it.
    pub(crate) async fn run(self: Arc<Self>) -> MoveError {
        let mut backoff = BACKOFF.build();
        loop {
            let begun = Instant::now();
            self.state.send_replace(FlowState::Starting);
            let error = match self.clone().run_once().await {
                Ok(never) => match never {},
                Err(error) => error,
            };
            *self.run.lock() = None;
            self.marks.forget_heartbeats();
            let id = &self.names.id;
            if !error.is_retryable() {
                tracing::error!(%id, %error, "move stopped by a permanent error");
                self.state.send_replace(FlowState::Failed(error.clone()));
                return error;
            }
            if begun.elapsed() > Duration::from_secs(30) {
                backoff.reset();
            }
            let delay = backoff.next_delay();
            tracing::warn!(%id, %error, ?delay, "move interrupted; resuming from its saved position");
            self.meter.restarts.fetch_add(1, Ordering::Relaxed);
            self.state.send_replace(FlowState::Waiting(error));
            tokio::time::sleep(delay).await;
        }
    }

    async fn run_once(self: Arc<Self>) -> Result<std::convert::Infallible, MoveError> {
        let (from, to) = self.sides();
        let (spec, names) = (self.spec.clone(), self.names.clone());
        let mut receiver = Session::open(to, endpoint(&spec, to), WRITING).await?;
        transaction(&mut receiver, "claiming the move", &names.claim()).await?;
        let mut session = Session::open(from, endpoint(&spec, from), WRITING).await?;
        let databases = Vec::from_iter(spec.tables.iter().map(|it| it.database.as_str()));
        crate::preflight::require_logged(&mut session, from, &names.id, &databases).await?;
        self.follow_sender(&mut session, &mut receiver).await?;
        let (record, written, copied) = self.read_state(&mut receiver).await?;
        let tables =
            self.tables.get_or_try_init(|| read_tables(&mut session, from, &spec)).await?.clone();
        self.begin_meter(&mut session, &tables, &copied).await?;
        let stream =
            Stream::open(from, endpoint(&spec, from), &record.sender, &record.position).await?;
        let run = Arc::new(InFlight::new(
            self.marks.clone(),
            self.meter.clone(),
            record.position.clone(),
            copied.clone(),
        ));
        *self.run.lock() = Some(run.clone());
        let has_bulk = receiver.connection.can_run_bulk().await;
        let has_bulk =
            has_bulk.map_err(|error| MoveError::of(to, "preparing a statement", error))?;
        if !has_bulk {
            tracing::info!(
                side = %to,
                "copying rows as SQL text: the server has no bulk execution, or has reached \
                 max_prepared_stmt_count"
            );
        }
        let mut tasks = JoinSet::new();
        let mut lanes = Vec::with_capacity(record.lanes);
        for (number, written) in written.into_iter().enumerate() {
            let lane = ApplyWorker {
                number,
                side: to,
                endpoint: endpoint(&spec, to).clone(),
                sender: (from, endpoint(&spec, from).clone()),
                names: names.clone(),
                tables: tables.clone(),
                run: run.clone(),
                written,
            };
            lanes.push(lane.connect());
        }
        let applier = Applier::new(futures_util::future::try_join_all(lanes).await?);
        let router = ChangeRouter::new(tables.clone(), record.lanes, &names.id, &names.owner);
        let weigher = WeightFetcher::new(from, endpoint(&spec, from), tables.clone());
        tasks.spawn(dispatch(stream, router, weigher, applier, run.clone()));
        tasks.spawn(self.clone().save(receiver, run.clone()));
        tasks.spawn(self.clone().send_heartbeats(session, from, run.clone()));
        if copied.iter().any(|table| !table.done) {
            self.spawn_copy(&mut tasks, tables, run, copied, has_bulk);
        }
        self.state.send_replace(FlowState::Running);
        Err(first_error(&mut tasks).await)
    }

    async fn follow_sender(
        &self,
        sender: &mut Session,
        receiver: &mut Session,
    ) -> Result<(), MoveError> {
        let (record, ..) = self.read_state(receiver).await?;
        checkpoint::create_table(sender).await?;
        let needs_repair = checkpoint::follow_sender(self, &record, sender, receiver).await?;
        self.needs_repair.store(needs_repair, Ordering::SeqCst);
        Ok(())
    }

    async fn read_state(
        &self,
        session: &mut Session,
    ) -> Result<(FlowRecord, Vec<Position>, Vec<CopyProgress>), MoveError> {
        const WHAT: &str = "reading the move's state";
        let wrong = |reason: &str| MoveError::Step {
            id: self.names.id.clone(),
            step: "run",
            reason: reason.to_owned(),
        };
        let record = read_record(session, &self.names).await?;
        let record = record.ok_or_else(|| wrong("it has not been prepared"))?;
        if record.switched.is_some() {
            return Err(wrong("it has already been cut over"));
        }
        let rows = session.one(WHAT, &self.names.read_lanes()).await?.rows;
        let position =
            |row| Some(Position { file: text(row, 1)?, offset: text(row, 2)?.parse().ok()? });
        let written: Option<Vec<Position>> = rows.iter().map(position).collect();
        let written = written.filter(|lanes| lanes.len() == record.lanes);
        let written = written.ok_or_else(|| wrong("its saved state is corrupt"))?;
        let count = self.spec.tables.len();
        let copied = match self.names.direction {
            Direction::Forward => read_copy_progress(session, &self.names, count).await?,
            Direction::Reverse => {
                vec![CopyProgress { done: true, ..CopyProgress::default() }; count]
            }
        };
        Ok((record, written, copied))
    }

    async fn begin_meter(
        &self,
        session: &mut Session,
        tables: &[Arc<Table>],
        copied: &[CopyProgress],
    ) -> Result<(), MoveError> {
        let rows = copied.iter().map(|table| table.rows).sum();
        self.meter.begin(rows, copied.iter().map(|table| table.bytes).sum());
        // The total is estimated once, so that it does not change during the copy.
        if self.meter.rows_estimated.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
        let mut estimated = 0.0;
        for (table, copied) in tables.iter().zip(copied) {
            estimated += match copied.done {
                true => copied.rows as f64,
                false => estimated_rows(session, table).await?,
            };
        }
        self.meter.rows_estimated.store(estimated as u64, Ordering::Relaxed);
        Ok(())
    }

    fn spawn_copy(
        &self,
        tasks: &mut JoinSet<Result<(), MoveError>>,
        tables: Vec<Arc<Table>>,
        run: Arc<InFlight>,
        copied: Vec<CopyProgress>,
        has_bulk: bool,
    ) {
        let (side, _) = self.sides();
        let places = u32::try_from(self.settings.chunks_max).unwrap_or(u32::MAX).max(1);
        let copy = copy::InitialCopy {
            side,
            endpoint: endpoint(&self.spec, side).clone(),
            names: self.names.clone(),
            tables,
            run,
            places: Arc::new(Semaphore::new(places as usize)),
            places_max: places,
            pace: self.pace.clone(),
            has_bulk,
        };
        let (pieces, cut) = mpsc::channel(self.settings.readers.max(1));
        let cut = Arc::new(tokio::sync::Mutex::new(cut));
        tasks.spawn(copy.clone().split_tables(copied, pieces));
        for reader in 0..self.settings.readers.max(1) {
            let place = u32::try_from(reader).unwrap_or(0);
            tasks.spawn(copy.clone().read(place, cut.clone()));
        }
    }

    /// Periodically saves the applied position and the copy progress on the receiver.
    async fn save(
        self: Arc<Self>,
        mut session: Session,
        run: Arc<InFlight>,
    ) -> Result<(), MoveError> {
        const WHAT: &str = "saving the move's progress";
        let not_owner = || MoveError::NotOwner { id: self.names.id.clone() };
        let (mut saved, mut saved_tables) = (run.applied(), run.copied());
        self.copied.send_replace(saved_tables.iter().all(|table| table.done));
        loop {
            tokio::time::sleep(SAVE_PERIOD).await;
            // Read the copy progress first, so that it is never ahead of the position.
            let (tables, applied) = (run.copied(), run.applied());
            if applied != saved {
                let sql = self.names.save_position(&applied);
                if session.one(WHAT, &sql).await?.affected != 1 {
                    return Err(not_owner());
                }
                saved = applied;
            }
            fault::point("state.save").await?;
            for (number, table) in tables.iter().enumerate() {
                if saved_tables[number] == *table {
                    continue;
                }
                let CopyProgress { done, rows, bytes, key } = table;
                let sql = self.names.save_table(number, *done, *rows, *bytes, key);
                if session.one(WHAT, &sql).await?.affected != 1 {
                    return Err(not_owner());
                }
            }
            saved_tables = tables;
            let all = saved_tables.iter().all(|table| table.done);
            self.copied.send_if_modified(|copied| std::mem::replace(copied, all) != all);
        }
    }

    /// Writes heartbeat markers and checkpoints, and measures the flow's lag.
    async fn send_heartbeats(
        self: Arc<Self>,
        mut session: Session,
        side: Side,
        run: Arc<InFlight>,
    ) -> Result<(), MoveError> {
        let (mut pending, mut taken) =
            (Checkpoint::take(&mut session, side).await?, Instant::now());
        loop {
            if taken.elapsed() >= CHECKPOINT_PERIOD && run.applied() >= pending.position {
                pending.save(&mut session, &self.names.id).await?;
                (pending, taken) = (Checkpoint::take(&mut session, side).await?, Instant::now());
            }
            let mark = self.marks.next();
            self.marks.heartbeat(mark);
            let sql = self.names.mark(HEARTBEAT_PLACE, mark);
            session.one("writing a binlog marker", &sql).await?;
            let end = binlog_stream::end_of_log(&mut session, side).await?;
            let bytes = binlog_stream::bytes_between(&mut session, &run.applied(), &end).await?;
            self.meter.lag_bytes.store(bytes, Ordering::Relaxed);
            tokio::time::sleep(HEARTBEAT_PERIOD).await;
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        let mut progress = self.meter.progress(*self.copied.borrow());
        progress.lag_ms = self.marks.lag_ms();
        if let Some(run) = &*self.run.lock() {
            progress.applied = run.applied();
        }
        progress.waits_for = match &*self.state.borrow() {
            FlowState::Waiting(error) | FlowState::Failed(error) => Some(error.clone()),
            FlowState::Starting | FlowState::Running => None,
        };
        progress
    }
}

/// Waits for a task to fail, preferring a root cause to `Stopped`, and stops the other tasks.
async fn first_error(tasks: &mut JoinSet<Result<(), MoveError>>) -> MoveError {
    let mut found = None;
    loop {
        let next = match &found {
            None => tasks.join_next().await,
            Some(_) => {
                tokio::time::timeout(ROOT_CAUSE_TIMEOUT, tasks.join_next()).await.unwrap_or(None)
            }
        };
        match next {
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err(MoveError::Stopped))) => found = Some(MoveError::Stopped),
            Some(Ok(Err(error))) => {
                found = Some(error);
                break;
            }
            Some(Err(error)) => {
                tracing::error!(%error, "move task panicked");
                break;
            }
            None => break,
        }
    }
    tasks.shutdown().await;
    found.unwrap_or(MoveError::Stopped)
}

/// Reads the copy progress of `count` tables.
pub(crate) async fn read_copy_progress(
    session: &mut Session,
    names: &FlowStateSql,
    count: usize,
) -> Result<Vec<CopyProgress>, MoveError> {
    let mut copied = vec![CopyProgress { done: true, ..CopyProgress::default() }; count];
    for row in session.one("reading the move's state", &names.read_tables()).await?.rows {
        let number = |place| text(&row, place).and_then(|text| text.parse::<u64>().ok());
        let place = number(0).and_then(|place| usize::try_from(place).ok());
        let table =
            place.and_then(|place| copied.get_mut(place)).ok_or_else(|| MoveError::Step {
                id: names.id.clone(),
                step: "run",
                reason: "its tables do not match its saved state".to_owned(),
            })?;
        *table = CopyProgress {
            done: number(1) == Some(1),
            rows: number(2).unwrap_or(0),
            bytes: number(3).unwrap_or(0),
            key: state::key_of(&text(&row, 4).unwrap_or_default()),
        };
    }
    Ok(copied)
}
