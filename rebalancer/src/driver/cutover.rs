//! The cutover: transfers ownership of rows while statements on them are held. The hold ends
//! whatever fails: the catalog records the new owners, the driver releases it, or a proxy times
//! out.

use super::{sequence, transfer::TransferRun};
use crate::{cutover_preparation::CutoverPreparation, fault::point, state::Direction};
use futures_util::future::try_join_all;
use shardline_cdc::{CdcError, mark::Markers};
use shardline_model::{change::Change, id::Epoch, moves::MoveState, reshard::Transfer};
use std::{
    collections::BTreeSet,
    fmt,
    time::{Duration, Instant},
};

/// The driver releases a hold this long before the proxies would time out.
const MARGIN: Duration = Duration::from_millis(100);
/// Polling interval for proxy acknowledgements.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// Keeps the order of a row's changes in the cluster binlog `stream` across a cutover.
struct CutoverMarkers {
    stream: u64,
    senders: Markers,
    receivers: Markers,
}

impl TransferRun {
    /// Makes one cutover attempt.
    ///
    /// # Errors
    /// The reason for aborting. Either nothing changed, or the next read of the catalog and the
    /// servers shows how far the cutover got.
    pub(super) async fn cut_over(
        &mut self,
        one: &Transfer,
        direction: Direction,
    ) -> Result<(), String> {
        let (held, moved) = match direction {
            Direction::Forward => (MoveState::Held, MoveState::Outgoing),
            Direction::Reverse => (MoveState::HeldBack, MoveState::Incoming),
        };
        let turns = self.pairs.iter().map(|pair| pair.mover.turn(self.driver.shards()));
        let mut turns = try_join_all(turns).await.map_err(text)?;
        let mut markers = self.open_markers(direction).await.map_err(text)?;
        let (mut laps, begun) = (CutoverTimings::default(), Instant::now());
        let hold_max = one.hold_max.saturating_sub(MARGIN);
        let hold = Change::SetMove { id: self.id, from: (one.state, one.since), to: Some(held) };
        let since = match self.driver.change(hold).await {
            Ok(Some(applied)) => applied.epoch,
            Ok(None) => return Err("the move's state was changed concurrently".into()),
            Err(error) => return Err(text(error)),
        };
        laps.held = begun.elapsed();
        point("cutover.held").await.map_err(text)?;
        let budget = hold_max.saturating_sub(begun.elapsed());
        let ready = self.run_held_steps(
            direction,
            (&mut turns, &mut markers),
            (since, hold_max),
            &mut laps,
        );
        let ready = tokio::time::timeout(budget, ready).await;
        let (to, why) = match ready {
            Ok(Ok(())) => (moved, None),
            Ok(Err(why)) => (held.released(), Some(why)),
            Err(_) => {
                let why = format!("cutover timed out after {} ms ({laps})", hold_max.as_millis());
                (held.released(), Some(why))
            }
        };
        point("cutover.before_switch").await.map_err(text)?;
        let end = Change::SetMove { id: self.id, from: (held, since), to: Some(to) };
        match (self.driver.change(end).await, why) {
            (Ok(Some(_)), None) => {
                self.pause = Some(begun.elapsed());
                point("cutover.switched").await.map_err(text)?;
                tracing::info!(transfer = %self.id, pause = ?begun.elapsed(), %laps, "cutover completed");
                Ok(())
            }
            (Ok(Some(_)), Some(why)) => Err(why),
            (Ok(None), why) => {
                Err(why
                    .unwrap_or_else(|| "the hold was released before the cutover completed".into()))
            }
            (Err(error), _) => Err(text(error)),
        }
    }

    async fn open_markers(&self, direction: Direction) -> Result<Option<CutoverMarkers>, CdcError> {
        let binlog = &self.driver.binlog;
        let Some(stream) = binlog.settings().map(|it| it.id) else { return Ok(None) };
        let ends = self.pairs.iter().map(|pair| match direction {
            Direction::Forward => (pair.source, pair.target),
            Direction::Reverse => (pair.target, pair.source),
        });
        let (senders, receivers): (BTreeSet<_>, BTreeSet<_>) = ends.unzip();
        let senders = Markers::open(binlog, stream, senders).await?;
        Ok(Some(CutoverMarkers {
            stream,
            senders,
            receivers: Markers::open(binlog, stream, receivers).await?,
        }))
    }

    /// Runs the steps between the hold and the catalog update. On success, no statement can reach
    /// the old owners, and the new owners have all rows and have recorded the cutover.
    async fn run_held_steps(
        &mut self,
        direction: Direction,
        (turns, markers): (&mut [CutoverPreparation], &mut Option<CutoverMarkers>),
        (since, hold_max): (Epoch, Duration),
        laps: &mut CutoverTimings,
    ) -> Result<(), String> {
        let mut lap = Instant::now();
        while !self.driver.is_acknowledged(since).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        laps.acknowledged = Some(lap.elapsed());
        point("cutover.acknowledged").await.map_err(text)?;
        lap = Instant::now();
        if self.driver.binlog.settings().map(|it| it.id) != markers.as_ref().map(|it| it.stream) {
            return Err("the cluster binlog was enabled or disabled meanwhile".into());
        }
        // The marks precede the wait, so that the branches before them are decided before the barrier.
        let marks = match markers {
            Some(markers) => markers.senders.mark().await.map_err(text)?,
            None => Vec::new(),
        };
        // No new in-doubt transaction can appear now. An owner that sends no rows keeps them all.
        let mut seen = BTreeSet::new();
        let senders = self.pairs.iter().zip(turns.iter_mut()).filter(|(pair, _)| {
            seen.insert(match direction {
                Direction::Forward => pair.source,
                Direction::Reverse => pair.target,
            })
        });
        try_join_all(senders.map(|(_, turn)| turn.wait_for_in_doubt())).await.map_err(text)?;
        if let Some(markers) = markers {
            markers.receivers.barrier(marks, Vec::new(), None).await.map_err(text)?;
        }
        let catalog = self.driver.meta.catalog();
        sequence::advance(&self.driver, &catalog, self.id, direction).await?;
        drop(catalog);
        laps.settled = Some(lap.elapsed());
        lap = Instant::now();
        let recorded = self.pairs.iter_mut().zip(turns.iter_mut());
        let recorded =
            recorded.map(|(pair, turn)| pair.mover.record_cutover(turn, since.0, hold_max));
        try_join_all(recorded).await.map_err(text)?;
        let drained = turns.iter().map(CutoverPreparation::drained).max().unwrap_or_default();
        laps.drained = Some(drained);
        laps.recorded = Some(lap.elapsed().saturating_sub(drained));
        Ok(())
    }
}

fn text(error: impl fmt::Display) -> String {
    error.to_string()
}

/// The duration of each cutover phase; `None` if the phase did not complete.
#[derive(Debug, Default)]
struct CutoverTimings {
    held: Duration,
    acknowledged: Option<Duration>,
    settled: Option<Duration>,
    drained: Option<Duration>,
    recorded: Option<Duration>,
}

impl fmt::Display for CutoverTimings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "held in {} ms", self.held.as_millis())?;
        let laps = [
            ("acknowledged", self.acknowledged),
            ("settled", self.settled),
            ("drained", self.drained),
            ("recorded", self.recorded),
        ];
        for (what, lap) in laps {
            match lap {
                Some(lap) => write!(f, ", {what} in {} ms", lap.as_millis())?,
                None => return write!(f, ", not {what}"),
            }
        }
        Ok(())
    }
}
