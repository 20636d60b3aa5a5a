//! The background work of announcements: timeouts, the list of the proxies, links to them, the
//! handling of silent ones, and the scans that cover a shard.

use super::Announcements;
use crate::Distributed;
use futures_util::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use metrics::gauge;
use shardline_backend::BackendConnection;
use shardline_base::{BackoffConfig, Shutdown};
use shardline_meta_client::{ClusterStatus, IncarnationState, ProxyLease};
use shardline_model::{
    change::Change,
    id::{Incarnation, ShardId},
};
use shardline_txn::{
    announce::{
        ANNOUNCEMENTS_VERSION, Disconnect, Link, MEMBERS_PERIOD, Members, OrphanScan, ScanResult,
    },
    sql,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

/// Resolution of the gate's timeouts while commits are running.
const BUSY_TICK: Duration = Duration::from_millis(10);
/// Interval of the other checks, which cost no I/O while all is well.
const IDLE_TICK: Duration = Duration::from_millis(50);
/// Interval between requests for the list of the proxies, and between scans that cover nothing.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for the metadata service, a shard or a proxy's login.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The catalog records in which a proxy lists its expired subscriptions. The name is its
/// incarnation, and the text a JSON object from each publisher to its last link.
const UNSUBSCRIBED: &str = "unsubscribed";
/// Interval between updates of that record.
const RECORD_INTERVAL: Duration = Duration::from_millis(200);

/// What the proxy provides to the upkeep.
pub trait Host: Send + Sync {
    /// The proxy's lease, if it has one.
    fn lease(&self) -> Option<Arc<ProxyLease>>;
    /// Logs in to another proxy. An error is a human-readable reason.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<BackendConnection, String>>;
}

/// Runs the upkeep of each incarnation in turn, until shutdown.
pub async fn run(distributed: Arc<Distributed>, host: Arc<dyn Host>, stop: Shutdown) {
    let all = async {
        loop {
            let announcements = distributed.announcements();
            let upkeep = Upkeep { distributed: &distributed, announcements: &announcements };
            let work = async {
                let members = upkeep.follow_members(&host);
                tokio::join!(upkeep.tick(), members, upkeep.scan(), upkeep.record_unsubscribed())
            };
            announcements.stop.or(work).await;
            sleep(BUSY_TICK).await;
        }
    };
    let _: Option<()> = stop.or(all).await;
}

struct Upkeep<'a> {
    distributed: &'a Distributed,
    announcements: &'a Arc<Announcements>,
}

impl Upkeep<'_> {
    async fn tick(&self) {
        let (mut running, mut started) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let (due, is_blocked, is_quiet) = self.announcements.update(|state, now| {
                state.announcer.tick(now);
                let gate = &state.announcer.gate;
                let is_quiet = gate.is_quiet_since(now - POLL_INTERVAL);
                (state.announcer.disconnects(now), !gate.blocking_writes(now).is_empty(), is_quiet)
            });
            if is_blocked {
                self.announcements.write_blocks.notify_one();
            }
            let new = due.into_iter().filter(|due| started.insert(*due));
            running.extend(new.map(|due| self.disconnect(due)));
            tokio::select! {
                () = sleep(if is_quiet { IDLE_TICK } else { BUSY_TICK }) => {}
                Some(done) = running.next() => drop(started.remove(&done)),
            }
        }
    }

    async fn disconnect(&self, due: Disconnect) -> Disconnect {
        // This proxy may itself have been paused, so give the link time to come back.
        sleep(RECORD_INTERVAL).await;
        if !self.announcements.inspect(|announcer, now| announcer.disconnects(now).contains(&due)) {
            return due;
        }
        let (incarnation, shard) = (due.link.peer, due.shard);
        match timeout(RESPONSE_TIMEOUT, self.distributed.disconnect(shard, incarnation)).await {
            Ok(Ok(())) => self.announcements.update(|state, _| state.announcer.disconnected(due)),
            Ok(Err(_)) | Err(_) => sleep(IDLE_TICK).await,
        }
        due
    }

    async fn follow_members(&self, host: &Arc<dyn Host>) {
        let mut dialers = BTreeMap::new();
        loop {
            let mut pause = IDLE_TICK;
            if let Some((status, members)) = self.read_members(&**host).await {
                self.announcements.update(|state, now| state.announcer.set_members(now, &members));
                let is_live = |peer: &Incarnation| members.peers.get(peer) == Some(&true);
                let ended = dialers.extract_if(.., |peer, _| !is_live(peer));
                ended.for_each(|(_, stop): (_, Shutdown)| stop.trigger());
                let peers = status.leases.into_iter().filter(|it| is_live(&it.incarnation));
                for lease in peers.filter(|_| members.all_announce) {
                    dialers.entry(lease.incarnation).or_insert_with(|| {
                        let stop = self.announcements.stop.child();
                        let peer = (lease.incarnation, lease.registration.address);
                        let announcements = self.announcements.clone();
                        tokio::spawn(dial(announcements, host.clone(), peer, stop.clone()));
                        stop
                    });
                }
                self.drop_old_records(&members).await;
                let left = MEMBERS_PERIOD.saturating_sub(members.requested.elapsed());
                pause = (left / 4).clamp(IDLE_TICK, POLL_INTERVAL);
            }
            let _ = timeout(pause, self.announcements.members_changed.notified()).await;
        }
    }

    async fn read_members(&self, host: &dyn Host) -> Option<(ClusterStatus, Members)> {
        let (meta, own) = (&self.distributed.meta, self.announcements.incarnation);
        let (now, all_announce) = (Instant::now(), meta.catalog().version >= ANNOUNCEMENTS_VERSION);
        // The list must not outlast the lease: nobody waits for a proxy without one.
        let remaining = host.lease().filter(|lease| lease.incarnation() == own)?.remaining();
        let requested = now.checked_sub(MEMBERS_PERIOD.saturating_sub(remaining))?;
        let status = timeout(RESPONSE_TIMEOUT, meta.cluster_status()).await.ok()?.ok()?;
        let others = status.incarnations.iter().filter(|it| it.incarnation != own);
        let peers = others.filter_map(|it| match it.state {
            IncarnationState::Live(_) => Some((it.incarnation, true)),
            IncarnationState::Ended => Some((it.incarnation, false)),
            IncarnationState::Fenced { .. } => None,
        });
        let latest = status.incarnations.iter().map(|it| it.incarnation).max()?;
        let members = Members { requested, all_announce, peers: peers.collect(), latest };
        (status.confirmed && latest >= own).then_some((status, members))
    }

    async fn drop_old_records(&self, members: &Members) {
        let records = self.distributed.meta.catalog().records.clone();
        for (name, record) in records.get(UNSUBSCRIBED).into_iter().flat_map(|all| all.iter()) {
            let is_old = |it| it != self.announcements.incarnation && members.is_fenced(it);
            if name.parse().map(Incarnation).is_ok_and(is_old) {
                let (kind, name) = (UNSUBSCRIBED.to_owned(), name.clone());
                self.propose(Change::DropRecord { kind, name, from: record.version }).await;
            }
        }
    }

    /// Exchanges expired subscriptions through the catalog, so that proxies which cannot reach each
    /// other need not kill each other's connections.
    async fn record_unsubscribed(&self) {
        let (own, mut earlier) = (self.announcements.incarnation.0, BTreeMap::new());
        loop {
            sleep(RECORD_INTERVAL).await;
            let catalog = self.distributed.meta.catalog();
            let (mut stored, mut from) = (BTreeMap::new(), None);
            for (name, record) in
                catalog.records.get(UNSUBSCRIBED).into_iter().flat_map(|it| it.iter())
            {
                let links: BTreeMap<u64, u64> =
                    serde_json::from_str(&record.text).unwrap_or_default();
                match (name.parse(), links.get(&own)) {
                    (Ok(peer), _) if peer == own => (stored, from) = (links, Some(record.version)),
                    (Ok(peer), Some(&number)) => self.announcements.update(|state, _| {
                        state.announcer.note_unsubscribed(Link { peer: Incarnation(peer), number });
                    }),
                    (Ok(_), None) | (Err(_), _) => {}
                }
            }
            let all_announce = catalog.version >= ANNOUNCEMENTS_VERSION;
            drop(catalog);
            let links = self.announcements.inspect(|announcer, now| announcer.unsubscribed(now));
            // An earlier proxy has promised nothing before its first link.
            let promised = links.iter().filter(|link| link.number > 0 || link.peer.0 > own);
            let expired: BTreeMap<u64, u64> = promised.map(|it| (it.peer.0, it.number)).collect();
            let is_news = expired.iter().any(|(peer, number)| stored.get(peer) != Some(number));
            if all_announce && is_news && expired == earlier {
                let (kind, name) = (UNSUBSCRIBED.to_owned(), own.to_string());
                let text = serde_json::json!(expired).to_string();
                self.propose(Change::PutRecord { kind, name, from, text }).await;
            }
            earlier = expired;
        }
    }

    async fn propose(&self, change: Change) {
        // The next round repeats it if necessary.
        let _ = timeout(RESPONSE_TIMEOUT, self.distributed.meta.propose(change)).await;
    }

    /// Scans the shards that are not covered or did not respond.
    async fn scan(&self) {
        let (uncovered, mut last) =
            (gauge!("shardline_proxy_lock_checked_shards"), None::<Instant>);
        let mut could_cover = false;
        loop {
            let announcements = self.announcements;
            let mut shards = self.distributed.meta.catalog().shard_ids();
            shards.retain(|it| !announcements.covers([*it]) || !announcements.is_responsive(*it));
            uncovered.set(shards.len() as f64);
            let scan = announcements.update(|state, now| state.announcer.begin_scan(now));
            // A server that was restored or changed by hand can have branches that nobody announced.
            let found = self.distributed.recovery.in_doubt().into_iter();
            let lasting = found.filter(|it| it.since.elapsed() > RESPONSE_TIMEOUT);
            let orphans =
                lasting.filter(|it| !scan.publishers.contains(&it.in_doubt.xid.incarnation));
            shards.extend(orphans.flat_map(|it| it.on));
            shards.sort_unstable();
            shards.dedup();
            let is_due = last.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);
            if !shards.is_empty() && (is_due || (scan.can_cover() && !could_cover)) {
                last = Some(Instant::now());
                join_all(shards.into_iter().map(|shard| self.scan_shard(&scan, shard))).await;
            }
            could_cover = scan.can_cover();
            sleep(IDLE_TICK).await;
        }
    }

    async fn scan_shard(&self, scan: &OrphanScan, shard: ShardId) {
        let sql = sql::count_orphans(&scan.publishers);
        let result = match timeout(RESPONSE_TIMEOUT, self.distributed.count(shard, &sql)).await {
            Ok(Ok(0)) => ScanResult::Clean,
            Ok(Ok(_)) => ScanResult::Orphans,
            Ok(Err(_)) | Err(_) => return self.announcements.note_unresponsive(shard),
        };
        self.announcements.update(|state, _| state.announcer.scanned(scan, shard, result));
        self.announcements.unresponsive.lock().remove(&shard);
    }
}

/// Keeps a link to a subscriber open. `stop` leaves an open one to send its last messages.
async fn dial(
    announcements: Arc<Announcements>,
    host: Arc<dyn Host>,
    (peer, address): (Incarnation, String),
    stop: Shutdown,
) {
    const FAILURES_BEFORE_WARNING: u32 = 20;
    let new_backoff = || BackoffConfig { first_ms: 20, longest_ms: 1_000 }.build();
    let (mut backoff, mut failures) = (new_backoff(), 0);
    for number in 1.. {
        let reason = match stop.or(timeout(RESPONSE_TIMEOUT, host.connect(&address))).await {
            None => return,
            Some(Ok(Ok(mut connection))) => {
                let since = Instant::now();
                let reason = announcements.publish(Link { peer, number }, connection.wire()).await;
                if since.elapsed() > RESPONSE_TIMEOUT {
                    (backoff, failures) = (new_backoff(), 0);
                }
                reason
            }
            Some(Ok(Err(reason))) => reason,
            Some(Err(_)) => "the login timed out".to_owned(),
        };
        failures += 1;
        tracing::debug!(address, reason, "not announcing commits to a proxy");
        if failures == FAILURES_BEFORE_WARNING {
            tracing::warn!(
                address,
                reason,
                "cannot announce commits to a proxy, so its statements \
                run slower lock checks; make its listen address reachable from the other proxies"
            );
        }
        stop.or(sleep(backoff.next_delay())).await;
    }
}
