//! Drives one distributed commit: executes the [`Coordinator`]'s commands, on the transaction's own
//! connections and on control connections, and reports the results to it.
//!
//! The commit runs as a separate task, so a client disconnect cannot leave it half done. Anything
//! that it cannot finish is handed over to a resolver.

use crate::{Distributed, announce::AnnouncedCommit, fault, holders::AwaitedHolders};
use futures_util::{
    StreamExt,
    future::{AbortHandle, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use shardline_backend::{BackendError, PacketResponse, PooledConnection, TextLimits};
use shardline_model::{catalog::Catalog, er, id::ShardId};
use shardline_txn::{
    announce::message::Ending,
    commit::{
        Alarm, BranchFate, Command, CommitEnding, DecideFailure, Event, HolderState, Participants,
    },
    coordinator::Coordinator,
    forget::CommittedTxn,
    lock_key::{LockCheck, LockSet},
    outcome::{AbortReason, BranchResolution, Decision, Outcome},
    rules::Rules,
    sql::{self, LockReads, OUT_OF_RANGE, StatementRole, TxnParticipants},
    xid::Xid,
};
use smallvec::SmallVec;
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, OnceLock},
    time::Instant,
};

/// Result limits for prepare and decide packets, which return no rows.
const LIMITS: TextLimits = TextLimits { rows_max: 16, bytes_max: 64 << 10 };

/// A shard that was written, with the connection that holds its transaction.
pub struct WrittenShard {
    /// The branch's backend connection.
    pub connection: PooledConnection,
    /// The keys that the branch locks until the decision.
    pub locks: LockSet,
    /// The keys that no other transaction may have locked.
    pub check: LockCheck,
    /// The transaction may see an old snapshot, so the check must run on another connection.
    pub is_stale: bool,
}

/// A transaction to commit on several shards.
pub struct CommitRequest {
    /// The shard that records the decision.
    pub anchor: WrittenShard,
    /// The rows written on the anchor; `None` if they are unknown.
    pub anchor_rows: Option<LockSet>,
    /// The other written shards, at least one.
    pub branches: Vec<WrittenShard>,
    /// Shards that were only read.
    pub readers: Vec<PooledConnection>,
    /// The read-only shards with locking reads, and the lock check for each.
    pub locked: Vec<(ShardId, LockCheck)>,
    /// The catalog in which the transaction's guards are on. Held until the end, also by the
    /// resolver after a handover, so that no guard is lowered during the commit.
    pub catalog: Arc<Catalog>,
}

/// The result of a distributed commit.
pub struct CommitResult {
    /// The outcome to report to the client.
    pub outcome: Outcome,
    /// Whether recovery took over, so that changes of an aborted transaction may remain for now.
    pub is_unfinished: bool,
    /// The error of the first server that refused to prepare.
    pub refusal: Option<String>,
    /// The connections that are still usable.
    pub connections: Vec<PooledConnection>,
}

/// A connection with an open transaction. Dropping it closes the connection without KILL: killing
/// one that waits for a semi-sync acknowledgement would expose data that a failover can lose.
struct OwnedTxnConnection(Option<PooledConnection>);

impl OwnedTxnConnection {
    fn take(mut self) -> Option<PooledConnection> {
        self.0.take()
    }

    async fn run(&mut self, packet: &sql::Packet) -> Option<Result<PacketResponse, BackendError>> {
        match &mut self.0 {
            Some(connection) => Some(connection.run_packet(packet, LIMITS).await),
            None => None,
        }
    }
}

impl Drop for OwnedTxnConnection {
    fn drop(&mut self) {
        if let Some(connection) = &mut self.0 {
            connection.poison();
        }
    }
}

/// The result of an executed command.
struct CommandResult {
    event: Option<Event>,
    own: Option<(ShardId, OwnedTxnConnection)>,
    looked: Option<(ShardId, Vec<Xid>, AwaitedHolders)>,
}

impl CommandResult {
    fn of(event: Event) -> Self {
        CommandResult { event: Some(event), own: None, looked: None }
    }
}

/// A commit in progress.
struct CommitDriver {
    distributed: Arc<Distributed>,
    xid: Xid,
    anchor: ShardId,
    anchor_thread: u64,
    anchor_rows: Option<LockSet>,
    branches: SmallVec<ShardId, 4>,
    locks: HashMap<ShardId, LockSet>,
    checks: HashMap<ShardId, LockCheck>,
    /// The checks to run inside each shard's packet; removed once run on a control connection.
    own_checks: HashMap<ShardId, LockCheck>,
    freed: HashMap<ShardId, Vec<Xid>>,
    waited: HashMap<ShardId, AwaitedHolders>,
    own: HashMap<ShardId, OwnedTxnConnection>,
    /// Abort handles for the commands that are running on the transaction's own connections.
    busy: HashMap<ShardId, AbortHandle>,
    running: FuturesUnordered<BoxFuture<'static, Option<CommandResult>>>,
    outcome: Option<Outcome>,
    /// The first error with which a server refused to prepare.
    refusal: Arc<OnceLock<String>>,
    catalog: Arc<Catalog>,
}

impl Distributed {
    /// Commits a transaction atomically on all its shards.
    pub async fn commit(self: &Arc<Self>, xid: Xid, commit: CommitRequest) -> CommitResult {
        let (drive, participants) = CommitDriver::new(self.clone(), xid, commit);
        match shardline_wire::meter::spawn(drive.run(participants)).await {
            Ok(done) => done,
            // The task ended with the proxy; other proxies resolve what it left behind.
            Err(_) => {
                let (outcome, connections) = (Outcome::Unknown, Vec::new());
                CommitResult { outcome, is_unfinished: true, refusal: None, connections }
            }
        }
    }
}

impl CommitDriver {
    fn new(distributed: Arc<Distributed>, xid: Xid, commit: CommitRequest) -> (Self, Participants) {
        let anchor = commit.anchor.connection.shard();
        let anchor_thread = u64::from(commit.anchor.connection.thread_id());
        let branches: SmallVec<ShardId, 4> =
            commit.branches.iter().map(|branch| branch.connection.shard()).collect();
        let readers: SmallVec<ShardId, 4> =
            commit.readers.iter().map(|reader| reader.shard()).collect();
        let (mut own, mut locks, mut checks) = (HashMap::new(), HashMap::new(), HashMap::new());
        let (mut own_checks, mut aside) = (HashMap::new(), SmallVec::new());
        for WrittenShard { connection, locks: its_locks, check, is_stale } in
            [commit.anchor].into_iter().chain(commit.branches)
        {
            let shard = connection.shard();
            own.insert(shard, OwnedTxnConnection(Some(connection)));
            // Also check the keys to be locked: an INSERT that hits an existing lock row keeps a
            // row lock on it, which would block forgetting that row.
            let check = check.and(&its_locks);
            match is_stale {
                true => aside.push(shard),
                false => {
                    own_checks.insert(shard, check.clone());
                }
            }
            checks.insert(shard, check);
            locks.insert(shard, its_locks);
        }
        aside.extend(commit.locked.iter().map(|(shard, _)| *shard));
        for connection in commit.readers {
            own.insert(connection.shard(), OwnedTxnConnection(Some(connection)));
        }
        checks.extend(commit.locked);
        let participants =
            Participants { anchor, branches: branches.clone(), readers, checks: aside };
        let driver = CommitDriver {
            distributed,
            xid,
            anchor_rows: commit.anchor_rows,
            anchor,
            anchor_thread,
            branches,
            locks,
            checks,
            own_checks,
            freed: HashMap::new(),
            waited: HashMap::new(),
            own,
            busy: HashMap::new(),
            running: FuturesUnordered::new(),
            outcome: None,
            refusal: Arc::default(),
            catalog: commit.catalog,
        };
        (driver, participants)
    }

    async fn run(mut self, mut participants: Participants) -> CommitResult {
        let distributed = self.distributed.clone();
        let entry = distributed.commits.enter(self.xid, &self.checks, &self.locks).await;
        self.expect_lock_rows_of(&entry.earlier);
        if self.check_in_memory().await {
            participants.checks.clear();
        }
        let branches: Vec<_> =
            self.branches.iter().map(|it| (*it, self.locks[it].clone())).collect();
        let announce =
            distributed.announcements().announce(self.xid, &branches, self.anchor_rows.as_ref());
        let Some(announced) = announce.await else {
            // Closing the connections rolls the branches back.
            self.outcome = Some(Outcome::Aborted(AbortReason::NotAdmitted));
            distributed.ledgers.aborted(self.xid);
            return self.into_result();
        };
        let mut machine = Coordinator::new(self.xid, participants, Rules::default());
        let fenced = distributed.wait_until_fenced(self.xid.incarnation);
        tokio::pin!(fenced);
        let mut is_fenced = false;
        let mut wake: Option<Instant> = None;
        let mut event = Event::Begin;
        loop {
            for command in machine.step(Instant::now(), event) {
                match command {
                    Command::WakeAt(at) => wake = Some(at),
                    Command::Finish(ending) => return self.finish(ending, announced),
                    command => self.carry_out(command),
                }
            }
            event = tokio::select! {
                biased;
                () = &mut fenced, if !is_fenced => {
                    is_fenced = true;
                    Event::Fenced
                }
                Some(report) = self.running.next() => match report.and_then(|report| self.take(report)) {
                    Some(event) => event,
                    None => Event::Time,
                },
                () = sleep_until(wake) => {
                    wake = None;
                    Event::Time
                }
            };
        }
    }

    /// Drops the packets' lock checks if the announcements show that they would pass.
    async fn check_in_memory(&mut self) -> bool {
        let checks: Vec<_> = self.checks.clone().into_iter().collect();
        let is_clear = self.distributed.announcements().is_clear(&checks).await;
        if is_clear {
            self.own_checks.clear();
            // A lock row may be left of another proxy's commit. A plain INSERT would take a shared
            // lock on it, and could then deadlock with its cleanup.
            for shard in &self.branches {
                self.freed.entry(*shard).or_default().push(self.xid);
            }
        }
        is_clear
    }

    /// Lets the first packets pass the lock rows of those `earlier` transactions that have committed.
    /// Finding these rows and their holders would take two more round trips.
    fn expect_lock_rows_of(&mut self, earlier: &[(ShardId, BTreeSet<Xid>)]) {
        let ledgers = &self.distributed.ledgers;
        let has_committed = |xid: &Xid| ledgers.decision(*xid) == Some(Decision::Committed);
        for (shard, xids) in earlier {
            let committed: Vec<Xid> = xids.iter().copied().filter(has_committed).collect();
            if let Some(check) = self.own_checks.get_mut(shard) {
                check.committed.clone_from(&committed);
            }
            self.freed.insert(*shard, committed);
        }
    }

    /// Stores a finished command's connection and check results, and returns its event.
    fn take(&mut self, report: CommandResult) -> Option<Event> {
        if let Some((shard, own)) = report.own {
            self.busy.remove(&shard);
            self.own.insert(shard, own);
        }
        if let Some((shard, freed, waited)) = report.looked {
            self.freed.entry(shard).or_default().extend(freed);
            self.waited.insert(shard, waited);
        }
        if let Some(Event::PrepareLocked(shard)) = report.event {
            // A conflict on taking the locks may involve holders that the row check ignored.
            self.waited.remove(&shard);
        }
        report.event
    }

    fn names(&self) -> TxnParticipants<'_> {
        TxnParticipants { xid: self.xid, anchor: self.anchor, branches: &self.branches }
    }

    /// Starts a command; its event is delivered through `running`.
    fn carry_out(&mut self, command: Command) {
        match command {
            Command::Check(shard) => self.ask(shard, Event::Checked),
            Command::AskHolders(shard) => self.ask(shard, Event::HoldersAsked),
            Command::Prepare(shard) => self.prepare(shard),
            Command::EndReader(shard) => self.on_own(shard, move |mut own| async move {
                let packet = sql::end_reader();
                let ended = fault::point("commit.reader", shard).await.is_ok()
                    && matches!(own.run(&packet).await, Some(Ok(answer)) if answer.failed.is_none());
                (Event::ReaderEnded(shard, ended), own)
            }),
            Command::Decide => self.decide(),
            Command::Rollback(shard) => self.roll_back(shard),
            Command::InsertAborted => self.run_on_control(|distributed, names| async move {
                // An injected fault here simulates a missing response.
                let _ = fault::point("commit.insert_aborted", names.anchor).await;
                Event::Abort(distributed.control.insert_aborted(names.of()).await)
            }),
            Command::KillAnchor => {
                let thread = self.anchor_thread;
                self.run_on_control(move |distributed, names| async move {
                    distributed.control.kill_anchor(names.xid, names.anchor, thread).await;
                    Event::Killed
                });
            }
            Command::ResolveBranch(shard) => self.run_on_control(move |distributed, names| async move {
                let settled = match fault::point("commit.settle", shard).await {
                    Ok(()) => distributed.recovery.branch_resolver.settle(names.of(), shard).await,
                    Err(_) => BranchResolution::Failed,
                };
                Event::BranchResolved(shard, settled)
            }),
            Command::Answer(outcome) => self.outcome = Some(outcome),
            Command::Alarm(alarm) => self.alarm(alarm),
            // Handled by the main loop.
            Command::WakeAt(_) | Command::Finish(_) => {}
        }
    }

    fn ask(
        &mut self,
        shard: ShardId,
        event: impl FnOnce(ShardId, HolderState) -> Event + Send + 'static,
    ) {
        self.own_checks.remove(&shard);
        let check = self.checks.get(&shard).cloned().unwrap_or_default();
        let mut waited = self.waited.remove(&shard).unwrap_or_default();
        let (distributed, xid) = (self.distributed.clone(), self.xid);
        self.running.push(Box::pin(async move {
            if fault::point("commit.check", shard).await.is_err() {
                return Some(CommandResult::of(event(shard, HolderState::Held)));
            }
            let met = distributed.holders(shard, &check, Some(xid), &mut waited).await;
            let looked = Some((shard, met.freed, waited));
            Some(CommandResult { event: Some(event(shard, met.holders)), own: None, looked })
        }));
    }

    /// The lock check to include in a shard's packet, if any.
    fn own_check(&self, shard: ShardId) -> Option<(&LockCheck, LockReads)> {
        let connection = self.own.get(&shard)?.0.as_ref()?;
        Some((self.own_checks.get(&shard)?, connection.lock_reads()))
    }

    fn prepare(&mut self, shard: ShardId) {
        let locks = self.locks.get(&shard).cloned().unwrap_or_default();
        let freed = self.freed.get(&shard).cloned().unwrap_or_default();
        let check = self.own_check(shard);
        let connection = self.own.get(&shard).and_then(|own| own.0.as_ref());
        let mut packet = sql::prepare(self.names(), self.anchor_thread, check, &locks, &freed);
        if let Some(connection) = connection {
            packet = packet.for_server(connection.server_version());
        }
        let refusal = self.refusal.clone();
        self.on_own(shard, move |mut own| async move {
            if fault::point("commit.before_prepare", shard).await.is_err() {
                return (Event::PrepareFailed(shard, BranchFate::Uncommitted), own);
            }
            let answer = own.run(&packet).await;
            let lost = fault::point("commit.after_prepare", shard).await.is_err();
            let event = match answer {
                None => Event::PrepareFailed(shard, BranchFate::Uncommitted),
                Some(Err(_)) => Event::PrepareFailed(shard, BranchFate::Unknown),
                Some(Ok(_)) if lost => Event::PrepareFailed(shard, BranchFate::Unknown),
                Some(Ok(answer)) => prepare_event(shard, &answer, &refusal),
            };
            (event, own)
        });
    }

    fn decide(&mut self) {
        let anchor = self.anchor;
        let packet = sql::decide(self.names(), self.own_check(anchor));
        self.on_own(anchor, move |mut own| async move {
            if fault::point("commit.before_decide", anchor).await.is_err() {
                return (Event::DecideFailed(DecideFailure::Uncommitted), own);
            }
            let answer = own.run(&packet).await;
            let lost = fault::point("commit.after_decide", anchor).await.is_err();
            let event = match answer {
                None => Event::DecideFailed(DecideFailure::Uncommitted),
                Some(Err(_)) => Event::DecideFailed(DecideFailure::Unknown),
                Some(Ok(_)) if lost => Event::DecideFailed(DecideFailure::Unknown),
                Some(Ok(answer)) => decide_event(&answer),
            };
            (event, own)
        });
    }

    /// Runs `work` on a participant's own connection, which is returned with the event.
    fn on_own<F>(&mut self, shard: ShardId, work: impl FnOnce(OwnedTxnConnection) -> F)
    where
        F: Future<Output = (Event, OwnedTxnConnection)> + Send + 'static,
    {
        let own = self.own.remove(&shard).unwrap_or(OwnedTxnConnection(None));
        let (work, handle) = abortable(work(own));
        self.busy.insert(shard, handle);
        self.running.push(Box::pin(async move {
            let (event, own) = work.await.ok()?;
            Some(CommandResult { event: Some(event), own: Some((shard, own)), looked: None })
        }));
    }

    /// Rolls back on a shard, or closes its connection if a command is still running there.
    fn roll_back(&mut self, shard: ShardId) {
        if let Some(busy) = self.busy.remove(&shard) {
            busy.abort();
            return;
        }
        let Some(mut own) = self.own.remove(&shard) else { return };
        self.running.push(Box::pin(async move {
            let rolled_back = own.run(&sql::roll_back()).await;
            let clean = matches!(rolled_back, Some(Ok(answer)) if answer.failed.is_none());
            // If the rollback fails, dropping the connection closes it.
            clean.then(|| CommandResult { event: None, own: Some((shard, own)), looked: None })
        }));
    }

    fn run_on_control<F>(&mut self, work: impl FnOnce(Arc<Distributed>, OwnedNames) -> F)
    where
        F: Future<Output = Event> + Send + 'static,
    {
        let names =
            OwnedNames { xid: self.xid, anchor: self.anchor, branches: self.branches.clone() };
        let work = work(self.distributed.clone(), names);
        self.running.push(Box::pin(async move { Some(CommandResult::of(work.await)) }));
    }

    fn alarm(&self, alarm: Alarm) {
        let xid = self.xid;
        match alarm {
            Alarm::CommittedByAnother => {
                tracing::error!(%xid, "commit protocol violation: an aborted transaction is committed on \
                     its anchor");
            }
            Alarm::Stuck(shard) => {
                tracing::error!(%xid, %shard, "cannot undo a branch; an operator must resolve it with CALL \
                     shardline.txn_resolve");
            }
        }
    }

    fn committed(&mut self) -> CommittedTxn {
        let mut locks = std::mem::take(&mut self.locks);
        let mut with_locks = |shard| (shard, locks.remove(&shard).unwrap_or_default());
        let branches = self.branches.iter().map(|shard| with_locks(*shard)).collect();
        CommittedTxn { xid: self.xid, anchor: self.anchor, branches }
    }

    fn finish(mut self, ending: CommitEnding, announced: AnnouncedCommit) -> CommitResult {
        let committed = self.committed();
        match ending {
            CommitEnding::Committed => {
                self.distributed.ledgers.committed(committed);
                announced.end(Ending::Clean);
            }
            CommitEnding::NeverPrepared => {
                self.distributed.ledgers.aborted(self.xid);
                announced.end(Ending::Clean);
            }
            CommitEnding::Aborted => {
                self.distributed.ledgers.aborted(self.xid);
                announced.end(Ending::Compensated);
            }
            CommitEnding::HandedOver => {
                let catalog = self.catalog.clone();
                self.distributed.hand_over((committed, announced), self.anchor_thread, catalog);
            }
        }
        CommitResult { is_unfinished: ending == CommitEnding::HandedOver, ..self.into_result() }
    }

    fn into_result(self) -> CommitResult {
        for busy in self.busy.values() {
            busy.abort();
        }
        let connections = self.own.into_values().filter_map(OwnedTxnConnection::take);
        let connections = connections.filter(|connection| connection.is_clean()).collect();
        let outcome = self.outcome.unwrap_or(Outcome::Unknown);
        self.distributed.recovery.branch_resolver.telemetry.answered(&outcome);
        CommitResult {
            outcome,
            is_unfinished: false,
            refusal: self.refusal.get().cloned(),
            connections,
        }
    }
}

/// An owned [`TxnParticipants`] that can move into a task.
struct OwnedNames {
    xid: Xid,
    anchor: ShardId,
    branches: SmallVec<ShardId, 4>,
}

impl OwnedNames {
    fn of(&self) -> TxnParticipants<'_> {
        TxnParticipants { xid: self.xid, anchor: self.anchor, branches: &self.branches }
    }
}

/// Converts the response to a prepare packet to an event.
fn prepare_event(shard: ShardId, answer: &PacketResponse, refusal: &OnceLock<String>) -> Event {
    match &answer.failed {
        None => Event::Prepared(shard),
        Some((StatementRole::Lock | StatementRole::Check, error))
            if matches!(error.code, er::DUP_ENTRY | OUT_OF_RANGE) =>
        {
            Event::PrepareLocked(shard)
        }
        Some((StatementRole::Commit, _)) => Event::PrepareFailed(shard, BranchFate::Unknown),
        Some((
            StatementRole::Lock
            | StatementRole::Decisive
            | StatementRole::Plain
            | StatementRole::Check,
            error,
        )) => {
            tracing::debug!(%shard, %error, "a shard refused to prepare");
            // Only the first error is kept.
            let _ = refusal.set(error.to_string());
            Event::PrepareFailed(shard, BranchFate::Uncommitted)
        }
    }
}

/// Converts the response to a decide packet to an event.
fn decide_event(answer: &PacketResponse) -> Event {
    match &answer.failed {
        None => Event::Decided,
        Some((StatementRole::Check, error)) if error.code == OUT_OF_RANGE => Event::DecideLocked,
        Some((StatementRole::Commit, _)) => Event::DecideFailed(DecideFailure::Unknown),
        Some((
            StatementRole::Lock
            | StatementRole::Decisive
            | StatementRole::Plain
            | StatementRole::Check,
            error,
        )) => {
            tracing::debug!(%error, "the anchor refused the commit decision");
            Event::DecideFailed(DecideFailure::Uncommitted)
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
