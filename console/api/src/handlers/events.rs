//! The server-sent event stream that feeds the console's live pages.

use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use axum::response::{
    IntoResponse,
    sse::{Event, KeepAlive, Sse},
};
use futures_util::stream;
use serde::Serialize;
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_model::access::Scope;
use shardline_operations::{
    Operations,
    statistics::live::{PointView, StatementVisibility},
};
use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::OwnedSemaphorePermit;

/// Polling interval.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// Interval between cluster status events.
const CLUSTER_PAUSE: Duration = Duration::from_secs(10);
/// Keep-alive interval, used to detect dead connections.
const ALIVE_PAUSE: Duration = Duration::from_secs(15);
/// Maximum stream lifetime. The client then reconnects, which rechecks its privileges.
const LIFE: Duration = Duration::from_secs(600);

pub(super) fn table() -> Vec<Endpoint> {
    vec![
        Endpoint::get::<String, _>(
            "streamEvents",
            "/events",
            AccessRule::Any(&[Scope::Read]),
            events,
        )
        .query(&[crate::endpoint::QueryParameter {
            name: "lang",
            kind: "string",
            text: "en or zh",
        }])
        .cli("cluster watch")
        .does("Stream live events: metrics, jobs, slow, cluster")
        .streams(),
    ]
}

/// The state of one event stream.
struct EventStream {
    operations: Arc<Operations>,
    sight: StatementVisibility,
    began: Instant,
    waiting: VecDeque<Event>,
    /// Whether messages are translated. A browser cannot set a header on an event stream.
    is_chinese: bool,
    point_unix_s: u64,
    /// Number of the last slow statement sent, per proxy.
    slow: BTreeMap<u32, u64>,
    slow_since_ms: u64,
    jobs: String,
    cluster: Option<Instant>,
    first: bool,
    _place: OwnedSemaphorePermit,
}

async fn events(call: Arc<Call>) -> Result<Reply, OperationError> {
    let place =
        call.api.streams.clone().try_acquire_owned().map_err(|_| {
            OperationError::unavailable("busy", "too many concurrent event streams")
        })?;
    let operations = call.operations();
    operations.statistics.inside()?;
    let watch = EventStream {
        operations,
        sight: call.statement_visibility(),
        began: Instant::now(),
        waiting: VecDeque::new(),
        is_chinese: call.query("lang") == Some("zh"),
        point_unix_s: 0,
        slow: BTreeMap::new(),
        slow_since_ms: unix_s() * 1_000,
        jobs: String::new(),
        cluster: None,
        first: true,
        _place: place,
    };
    let (stop, live) = (call.api.settings.stop.clone(), KeepAlive::new().interval(ALIVE_PAUSE));
    let events = stream::unfold(watch, move |mut watch| {
        let stop = stop.clone();
        async move {
            let event = stop.or(watch.next()).await??;
            Some((Ok::<_, Infallible>(event), watch))
        }
    });
    Ok(Reply::Other(Sse::new(events).keep_alive(live).into_response()))
}

impl EventStream {
    /// Returns the next event; `None` once the stream has reached its maximum lifetime.
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.waiting.pop_front() {
                return Some(event);
            }
            if self.began.elapsed() > LIFE {
                return None;
            }
            if self.first {
                self.first = false;
                self.add("hello", &serde_json::json!({"version": env!("CARGO_PKG_VERSION")}));
            } else {
                tokio::time::sleep(LOOK_PAUSE).await;
            }
            self.look().await;
        }
    }

    async fn look(&mut self) {
        let operations = self.operations.clone();
        if let Ok(live) = operations.statistics.live_statements().await {
            let newest = live.points.last().map_or(0, |point| point.unix_s);
            // A new client already has the earlier points.
            let after = if self.point_unix_s == 0 { newest - 1 } else { self.point_unix_s };
            for point in live.points.iter().filter(|point| point.unix_s > after) {
                self.add("metrics", &PointView::from(point));
            }
            self.point_unix_s = newest.max(after);
            let since = self.slow_since_ms;
            for one in live.slow.iter().filter(|one| one.unix_ms >= since) {
                let view = operations.statistics.slow_view(one, self.sight);
                let sent = self.slow.entry(view.proxy).or_default();
                if *sent < view.number {
                    *sent = view.number;
                    self.add("slow", &view);
                }
            }
        }
        let jobs = operations.rebalancing.jobs().await;
        let text = serde_json::to_string(&jobs).unwrap_or_default();
        if text != self.jobs {
            self.jobs = text;
            self.add("jobs", &jobs);
        }
        if self.cluster.is_none_or(|seen| seen.elapsed() >= CLUSTER_PAUSE) {
            self.cluster = Some(Instant::now());
            let cluster = operations.cluster().await;
            self.add("cluster", &cluster);
        }
    }

    fn add(&mut self, name: &str, value: &impl Serialize) {
        // A serialization failure is a bug; the event is dropped.
        let mut value = serde_json::to_value(value).unwrap_or_default();
        if self.is_chinese {
            crate::translation::document(&mut value);
        }
        if let Ok(event) = Event::default().event(name).json_data(value) {
            self.waiting.push_back(event);
        }
    }
}
