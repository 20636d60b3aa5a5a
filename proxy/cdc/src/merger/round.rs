//! The merger's loop. Each round writes a mark on every shard, reads the shards' binlogs up to these
//! marks, and stores what can be merged.
//!
//! A server sends a transaction to its binlog readers before a replica has acknowledged it. The mark
//! behind it has been acknowledged, so no failover can lose what a round merges.

use crate::{
    CdcError, ClusterBinlog,
    checkpoint::{File, ShardProgress},
    mark::{Action, Markers},
    merger::{
        combine::{combine, drop_unlinked_copies},
        entry::Entry,
        order::{Order, Output},
        parse::{Parsed, Parser},
        retention,
        writer::Writer,
    },
    store::{Head, Store},
};
use futures_util::future::{select_all, try_join_all};
use shardline_base::unix_s;
use shardline_meta_client::binlog_incident::BinlogIncident;
use shardline_model::{
    binlog::BinlogSettings,
    catalog::Catalog,
    id::{Epoch, ShardId},
    retention_clock::RetentionClock,
};
use shardline_mysql::{connection::Error, stream::BinlogStream};
use std::time::Duration;
use tokio::time::Instant;

/// The least time from one round to the next. A longer one means fewer commits and more lag.
const ROUND: Duration = Duration::from_millis(100);
/// The time between rounds while nothing happens. They keep the checkpoint out of purged binlogs.
const IDLE_ROUND: Duration = Duration::from_secs(10);
/// The size at which a segment is stored before its round ends.
const SEGMENT_BYTES: usize = 1 << 20;
/// How many transactions are read from one shard at a time.
const BATCH: usize = 256;
/// Maximum size of the transactions that wait for others, in bytes.
const PENDING_BYTES_MAX: usize = 4 << 30;

/// One shard's binlog.
struct Source {
    binlog: ClusterBinlog,
    shard: ShardId,
    name: String,
    events: BinlogStream,
    parser: Parser,
}

impl Source {
    async fn open(
        binlog: &ClusterBinlog,
        stream: u64,
        from: &ShardProgress,
    ) -> Result<Self, CdcError> {
        let primary = binlog.connect(from.shard).await?;
        let name = primary.name;
        match BinlogStream::open_after(primary.connection, &from.gtids).await {
            Ok(events) => Ok(Self {
                binlog: binlog.clone(),
                shard: from.shard,
                name,
                events,
                parser: Parser::new(stream, from.shard),
            }),
            Err(error) => Err(CdcError::Shard { shard: name, error }),
        }
    }

    /// Reads the next transaction. Cancel-safe.
    async fn next(&mut self) -> Result<Parsed, CdcError> {
        loop {
            let event = self.events.wait().await;
            match event.and_then(|event| self.parser.push(event).map_err(Error::Binlog)) {
                Ok(Some(mut parsed)) => {
                    if let (Entry::Local(changes), false) =
                        (&mut parsed.entry, parsed.is_transactional)
                    {
                        drop_unlinked_copies(changes, self.shard, &self.binlog.meta.catalog());
                    }
                    return Ok(parsed);
                }
                Ok(None) => {}
                Err(error) => return Err(CdcError::Shard { shard: self.name.clone(), error }),
            }
        }
    }
}

/// A running merger. It ends at any error, and its successor continues from the checkpoint.
pub(crate) struct Merger {
    binlog: ClusterBinlog,
    settings: BinlogSettings,
    markers: Markers,
    sources: Vec<Source>,
    order: Order,
    writer: Writer,
    store: Store,
    head: Head,
    closed: Vec<File>,
}

impl Merger {
    /// Connects to the shards of `catalog`, in which the binlog has had these settings since `since`.
    pub(crate) async fn open(
        binlog: &ClusterBinlog,
        catalog: &Catalog,
        (settings, since): (BinlogSettings, Epoch),
    ) -> Result<Self, CdcError> {
        let mut store = Store::open(binlog, settings.id, settings.shard).await?;
        let (head, closed) = (store.head().await?, store.closed_files().await?);
        let mut markers =
            Markers::open(binlog, settings.id, catalog.shards.keys().copied()).await?;
        let (mut progress, tail) = (head.checkpoint.progress.clone(), head.checkpoint.tail);
        let last_shard = ShardId(catalog.last_ids.shard);
        if progress.shards.iter().any(|known| known.shard > last_shard) {
            return Err(CdcError::Unavailable("this proxy's catalog is out of date".to_owned()));
        }
        let lane = |(shard, start): (ShardId, &str)| {
            let known = progress.shards.iter().find(|known| known.shard == shard);
            let serves_from = (tail.is_none() && !catalog.is_joining(shard)).then_some(0);
            let new = || ShardProgress {
                shard,
                gtids: start.to_owned(),
                serves_from,
                ..Default::default()
            };
            known.cloned().unwrap_or_else(new)
        };
        progress.shards = markers.starts().map(lane).collect();
        if tail.is_none() {
            start(binlog, &mut markers, settings.id, since).await?;
        }
        let sources = progress.shards.iter().map(|from| Source::open(binlog, settings.id, from));
        Ok(Self {
            binlog: binlog.clone(),
            settings,
            markers,
            sources: try_join_all(sources).await?,
            order: Order::new(progress, last_shard).map_err(CdcError::Invalid)?,
            writer: Writer::new(binlog.identity(&settings), tail),
            store,
            head,
            closed,
        })
    }

    /// Runs rounds until one fails.
    pub(crate) async fn run(mut self) -> Result<(), CdcError> {
        loop {
            let begun = Instant::now();
            self.round().await?;
            let is_purging = self.purge().await?;
            // The thread is the merger's own. Its runtime would wake up for each event that arrives.
            std::thread::sleep(ROUND.saturating_sub(begun.elapsed()));
            if !is_purging && self.order.oldest_pending().is_none() {
                tokio::time::timeout(IDLE_ROUND, self.activity()).await.unwrap_or(Ok(()))?;
            }
        }
    }

    /// Reads until some shard has something to merge.
    async fn activity(&mut self) -> Result<(), CdcError> {
        loop {
            let reads = self.sources.iter_mut().map(|source| Box::pin(source.next()));
            let (parsed, lane, _) = select_all(reads).await;
            let parsed = parsed?;
            let is_activity = parsed.entry.is_activity();
            self.order.push(lane, parsed);
            if is_activity {
                return Ok(());
            }
        }
    }

    async fn round(&mut self) -> Result<(), CdcError> {
        let (begun_unix_s, marks) = (unix_s(), self.markers.mark().await?);
        // A copy, because holding the shared one would delay this proxy's acknowledgements.
        let catalog = Catalog::clone(&self.binlog.meta.catalog());
        let mut turn = 0;
        loop {
            let is_behind = |lane: &usize| self.order.load(*lane).0 < marks[*lane].1;
            let lanes = (1..=marks.len()).map(|ahead| (turn + ahead) % marks.len());
            // A shard whose transactions wait for others is read last.
            let next =
                lanes.filter(is_behind).min_by_key(|lane| self.order.load(*lane).1 / SEGMENT_BYTES);
            let Some(lane) = next else { break };
            for _ in 0..BATCH {
                self.order.push(lane, self.sources[lane].next().await?);
                let (mark, bytes) = self.order.load(lane);
                if mark >= marks[lane].1 || bytes > SEGMENT_BYTES {
                    break;
                }
            }
            self.merge(&catalog).await?;
            turn = lane;
        }
        self.order.end_round();
        self.merge(&catalog).await?;
        let pending = self.order.oldest_pending().map(u64::from);
        self.head.checkpoint.merged_unix_s = pending.unwrap_or(begun_unix_s).min(begun_unix_s);
        self.rotate_if_full()?;
        self.store().await
    }

    /// Writes everything that is ready.
    async fn merge(&mut self, catalog: &Catalog) -> Result<(), CdcError> {
        if self.writer.format.is_empty() {
            let mut formats = self.sources.iter().map(|source| &source.parser.format);
            self.writer.format =
                formats.find(|it| !it.is_empty()).cloned().unwrap_or_default().into();
        }
        while let Some((timestamp, output)) = self.order.next(catalog) {
            match output {
                Output::Action(action) => {
                    if let (Action::Incident(message), Some(_)) = (&action, self.writer.tail) {
                        report_incident(&self.binlog, message).await?;
                    }
                    self.writer.action(timestamp, action)?;
                }
                Output::Transaction(parts) => {
                    let changes = combine(parts, catalog)
                        .map_err(|error| CdcError::Invalid(error.to_string()))?;
                    self.writer.transaction(timestamp, &changes)?;
                }
            }
            if self.rotate_if_full()? || self.writer.unstored() >= SEGMENT_BYTES {
                self.head.checkpoint.merged_unix_s = timestamp.into();
                self.store().await?;
            }
        }
        let pending: usize = (0..self.sources.len()).map(|lane| self.order.load(lane).1).sum();
        if pending > PENDING_BYTES_MAX {
            return Err(CdcError::Unavailable(format!(
                "over {PENDING_BYTES_MAX} bytes of transactions wait for an in-doubt one; see SHOW TRANSACTIONS"
            )));
        }
        Ok(())
    }

    fn rotate_if_full(&mut self) -> Result<bool, CdcError> {
        let now = unix_s();
        let is_full =
            self.writer.tail.is_some_and(|tail| retention::is_full(&self.settings, tail, now));
        if is_full {
            self.writer.rotate(now)?;
        }
        Ok(is_full)
    }

    async fn store(&mut self) -> Result<(), CdcError> {
        let (segments, closed) = self.writer.take()?;
        let count = |head: &Head| head.checkpoint.tail.map_or(0, |tail| tail.transactions);
        let before = count(&self.head);
        (self.head.checkpoint.tail, self.head.checkpoint.progress) =
            (self.writer.tail, self.order.progress());
        self.store.append(&mut self.head, &segments, &closed).await?;
        metrics::counter!("shardline_binlog_transactions_total")
            .increment(count(&self.head) - before);
        self.closed.extend(closed);
        Ok(())
    }

    /// Deletes expired files for at most one round's time. Returns whether some remain.
    async fn purge(&mut self) -> Result<bool, CdcError> {
        let (Some(tail), deadline) = (self.writer.tail, Instant::now() + ROUND) else {
            return Ok(false);
        };
        let now = RetentionClock::of(&self.binlog.meta.catalog()).earliest(unix_s());
        while let Some(file) = retention::expired(&self.settings, &self.closed, tail.file, now) {
            if Instant::now() >= deadline {
                return Ok(true);
            }
            if self.store.purge(file).await? {
                self.closed.remove(0);
            }
        }
        Ok(false)
    }
}

/// Raises the alarm. This precedes the event, so that a crash cannot leave an event without one.
async fn report_incident(binlog: &ClusterBinlog, message: &str) -> Result<(), CdcError> {
    let incident = BinlogIncident { unix_s: unix_s(), message: message.to_owned() };
    let change = incident.put(&binlog.meta.catalog());
    let failed = |error| CdcError::Unavailable(format!("cannot record an incident event: {error}"));
    binlog.meta.propose(change).await.map(drop).map_err(failed)
}

/// Marks the start of the binlog, once every proxy reports its schema changes and runs cascades itself.
async fn start(
    binlog: &ClusterBinlog,
    markers: &mut Markers,
    stream: u64,
    since: Epoch,
) -> Result<(), CdcError> {
    while !binlog.meta.cluster_status().await.is_ok_and(|status| status.is_acknowledged(since)) {
        tokio::time::sleep(ROUND / 4).await;
    }
    let mut serving = Markers::open(binlog, stream, binlog.serving_shards()).await?;
    serving.barrier(markers.mark().await?, Vec::new(), Some((stream, Action::Start))).await
}
