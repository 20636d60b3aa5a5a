//! The steps of a cutover that run while statements are held. Connections are opened beforehand, to
//! keep the hold as short as possible.

use crate::{
    binlog_stream,
    checkpoint::{self, Checkpoint},
    error::{MoveError, Side},
    flow::sender,
    mover::{Mover, drain},
    session::{Session, WRITING},
};
use futures_util::future::try_join_all;
use shardline_binlog::literal;
use shardline_model::id::ShardId;
use shardline_mysql::{account::Endpoint, connection::text};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// Maximum number of transaction ids per statement.
const XIDS_MAX: usize = 1_000;

/// Sessions opened for a cutover, and the identity of the server that the opposite flow reads.
#[derive(Debug)]
pub struct CutoverPreparation {
    owner: Session,
    receiver: Session,
    receiver_name: String,
    anchors: Anchors,
    drained: Duration,
}

/// The shards that can be asked for commit decisions.
#[derive(Debug)]
pub(crate) struct Anchors(BTreeMap<ShardId, Anchor>);

/// A shard that stores the commit decisions of distributed transactions.
#[derive(Debug)]
struct Anchor {
    endpoint: Endpoint,
    session: Option<Session>,
}

impl CutoverPreparation {
    /// Returns the in-doubt distributed transactions on the current owner: their branch has
    /// committed there, but the whole is not known to be committed, so it may be compensated.
    ///
    /// # Errors
    /// A shard cannot be queried.
    pub async fn undecided(&mut self) -> Result<BTreeSet<Vec<u8>>, MoveError> {
        self.anchors.undecided(&mut self.owner).await
    }

    /// Waits until the transactions that are in doubt on the current owner now are resolved.
    pub(crate) async fn wait_for_in_doubt(&mut self) -> Result<(), MoveError> {
        self.anchors.wait_for_in_doubt(&mut self.owner, Duration::MAX).await.map(drop)
    }

    /// Returns how long the change stream took to apply the final changes.
    pub fn drained(&self) -> Duration {
        self.drained
    }
}

impl Anchors {
    pub(crate) fn new(shards: impl IntoIterator<Item = (ShardId, Endpoint)>) -> Self {
        Self(
            shards
                .into_iter()
                .map(|(id, endpoint)| (id, Anchor { endpoint, session: None }))
                .collect(),
        )
    }

    /// Waits until the transactions that are in doubt on `owner` now are resolved. Returns false if
    /// that takes longer than `limit`.
    pub(crate) async fn wait_for_in_doubt(
        &mut self,
        owner: &mut Session,
        limit: Duration,
    ) -> Result<bool, MoveError> {
        let (undecided, begun) = (self.undecided(owner).await?, Instant::now());
        while !undecided.is_empty() && !undecided.is_disjoint(&self.undecided(owner).await?) {
            if begun.elapsed() >= limit {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    async fn undecided(&mut self, owner: &mut Session) -> Result<BTreeSet<Vec<u8>>, MoveError> {
        const PREPARED: &str = "SELECT anchor, xid FROM _shardline.branch WHERE state = 1";
        let answer = match owner.one("listing in-doubt transactions", PREPARED).await {
            // This server has never had a distributed transaction.
            Err(MoveError::Refused { error, .. }) if matches!(error.code, 1049 | 1146) => {
                return Ok(BTreeSet::new());
            }
            answer => answer?,
        };
        let mut open = BTreeSet::new();
        let mut by_anchor: BTreeMap<ShardId, Vec<Vec<u8>>> = BTreeMap::new();
        for row in answer.rows {
            let anchor = text(&row, 0).and_then(|number| number.parse().ok()).map(ShardId);
            let Some(xid) = row.get(1).and_then(Option::as_ref) else { continue };
            open.insert(xid.to_vec());
            if let Some(anchor) = anchor {
                by_anchor.entry(anchor).or_default().push(xid.to_vec());
            }
        }
        let asked = self.0.iter_mut().filter_map(|(shard, anchor)| {
            let xids = by_anchor.remove(shard)?;
            Some(async move {
                let committed = anchor.committed(&xids).await;
                let reason = |error| format!("cannot query anchor shard {shard}: {error}");
                committed.map_err(|error| MoveError::Step {
                    id: shard.to_string(),
                    step: "resolve in-doubt transactions",
                    reason: reason(error),
                })
            })
        });
        for committed in try_join_all(asked).await? {
            open.retain(|xid| !committed.contains(xid));
        }
        Ok(open)
    }
}

impl Anchor {
    /// Returns the committed transactions among `xids`. It rewrites each decision first, so that
    /// with semi-synchronous replication it never trusts a decision that a failover could lose.
    async fn committed(&mut self, xids: &[Vec<u8>]) -> Result<BTreeSet<Vec<u8>>, MoveError> {
        const WHAT: &str = "reading commit decisions";
        let mut session = match self.session.take() {
            Some(session) => session,
            None => Session::open(Side::Source, &self.endpoint, WRITING).await?,
        };
        let mut committed = BTreeSet::new();
        for xids in xids.chunks(XIDS_MAX) {
            let list: Vec<String> = xids.iter().map(|xid| literal::binary(xid)).collect();
            let those = format!("xid IN ({}) AND state = 1", list.join(", "));
            let confirm =
                format!("UPDATE _shardline.gtx SET confirmed = confirmed + 1 WHERE {those}");
            session.one(WHAT, &confirm).await?;
            let read = format!("SELECT xid FROM _shardline.gtx WHERE {those}");
            let rows = session.one(WHAT, &read).await?.rows;
            let xids = rows.into_iter().filter_map(|row| row.into_iter().next().flatten());
            committed.extend(xids.map(|xid| xid.to_vec()));
        }
        self.session = Some(session);
        Ok(committed)
    }
}

impl Mover {
    /// Prepares a cutover in the direction of the running flow. `anchors` are the shards that can
    /// be queried for commit decisions; transactions anchored elsewhere count as in doubt.
    ///
    /// # Errors
    /// No flow is running, or a server is unreachable.
    pub async fn turn(
        &self,
        anchors: impl IntoIterator<Item = (ShardId, Endpoint)>,
    ) -> Result<CutoverPreparation, MoveError> {
        let anchors = Anchors::new(anchors);
        let direction =
            self.direction().ok_or_else(|| self.step("cut over", "it is not running"))?;
        let from = sender(direction);
        let to = from.other();
        let (owner, mut receiver) = (self.session(from).await?, self.session(to).await?);
        checkpoint::create_table(&mut receiver).await?;
        let receiver_name = binlog_stream::server_name(&mut receiver, to).await?;
        let drained = Duration::ZERO;
        let mut turn = CutoverPreparation { owner, receiver, receiver_name, anchors, drained };
        // Open the anchor sessions before the hold starts.
        turn.undecided().await?;
        Ok(turn)
    }

    /// Drains and stops the flow, then atomically records on the receiver the cutover `epoch` and
    /// the position at which the opposite flow starts. The moving rows must not be written on
    /// either server between the hold and the catalog's new epoch.
    ///
    /// # Errors
    /// The drain times out, another driver has taken over, or a statement fails. The flow resumes
    /// when it is started again, unless [`Mover::switches`] shows that the record was written.
    pub async fn record_cutover(
        &mut self,
        turn: &mut CutoverPreparation,
        epoch: u64,
        limit: Duration,
    ) -> Result<(), MoveError> {
        let direction =
            self.direction().ok_or_else(|| self.step("cut over", "it is not running"))?;
        if self.spec().needs_transfer(direction) {
            let flow = self.flow("cut over")?;
            if !*flow.copied.borrow() {
                return Err(self.step("cut over", "the copy has not finished"));
            }
            let begun = Instant::now();
            drain(flow, &mut turn.owner, limit).await?;
            turn.drained = begun.elapsed();
            if self.needs_repair() {
                return Err(self.step("cut over", "it has not been verified since a failover"));
            }
        }
        self.stop().await;
        let to = sender(direction).other();
        let back = Checkpoint::take(&mut turn.receiver, to).await?;
        crate::fault::point("switch.before_record").await?;
        let sql = self.names(direction).save_switch(epoch, &turn.receiver_name, &back.position);
        if turn.receiver.one("recording the cutover", &sql).await?.affected != 1 {
            return Err(MoveError::NotOwner { id: self.id().to_owned() });
        }
        back.save(&mut turn.receiver, self.id()).await?;
        crate::fault::point("switch.recorded").await
    }
}
