//! Runs the merger on the leading proxy, and restarts it when the shards or the settings change.

use crate::{CdcError, ClusterBinlog, merger::round::Merger, store::Store};
use shardline_base::{BackoffConfig, Shutdown};
use shardline_model::{
    binlog::{BinlogSettings, KIND},
    catalog::{Catalog, ServerAddress},
    change::Change,
    id::{Epoch, ShardId},
};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRIES: BackoffConfig = BackoffConfig { first_ms: 100, longest_ms: 2_000 };
/// A merger that has run for this long starts its retries anew.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

/// What a merger depends on.
#[derive(PartialEq, Eq)]
struct Premise {
    settings: (BinlogSettings, Epoch),
    primaries: Vec<(ShardId, ServerAddress)>,
}

impl Premise {
    /// `None` while the binlog is disabled or a primary is being replaced.
    fn of(catalog: &Catalog) -> Option<Self> {
        let settings = catalog.binlog().filter(|_| catalog.handovers.is_empty())?;
        let primaries = catalog.shards.values().map(|shard| (shard.id, shard.primary.clone()));
        Some(Self { settings, primaries: primaries.collect() })
    }
}

/// Merges the binlogs while `leads` is true, until `stop`. Two mergers at once are harmless: only one
/// of them can append. `obstacle` says why the binlog must not continue.
pub async fn run(
    binlog: ClusterBinlog,
    leads: impl Fn() -> bool + Send + Sync + 'static,
    obstacle: fn(&Catalog) -> Option<String>,
    stop: Shutdown,
) {
    while !binlog.meta.catalog().has_binlog() {
        if stop.or(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return;
        }
    }
    // On its own thread, a large transaction cannot delay this process's lease renewals.
    let merged = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok::<_, std::io::Error>(runtime.block_on(stop.or(supervise(&binlog, &leads, obstacle))))
    });
    match merged.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(Err(error)) => tracing::error!(%error, "cannot start the binlog merger"),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Ok(Ok(_)) | Err(Err(_)) => {}
    }
}

async fn supervise(
    binlog: &ClusterBinlog,
    leads: &impl Fn() -> bool,
    obstacle: fn(&Catalog) -> Option<String>,
) {
    let premise = || Premise::of(&binlog.meta.catalog()).filter(|_| leads());
    let mut retries = RETRIES.build();
    loop {
        let Some(known) = premise() else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let reason = obstacle(&binlog.meta.catalog());
        let changed = async {
            while premise().as_ref() == Some(&known) && obstacle(&binlog.meta.catalog()) == reason {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let work = async {
            let begun = Instant::now();
            let worked = match reason.clone() {
                Some(reason) => Err(CdcError::Unavailable(reason)),
                None => work(binlog, known.settings).await,
            };
            let Err(error) = worked else { return };
            tracing::warn!(%error, "the cluster binlog is not being written; retrying");
            let (settings, _) = known.settings;
            if let Ok(mut store) = Store::open(binlog, settings.id, settings.shard).await {
                // The log has the error too.
                let _ = store.report(&error.to_string()).await;
            }
            if begun.elapsed() > HEALTHY_AFTER {
                retries = RETRIES.build();
            }
            tokio::time::sleep(retries.next_delay()).await;
        };
        tokio::select! {
            () = work => {}
            () = changed => {}
        }
    }
}

/// Merges, or moves the store if the settings ask for that.
async fn work(
    binlog: &ClusterBinlog,
    (settings, since): (BinlogSettings, Epoch),
) -> Result<(), CdcError> {
    let Some(shard) = settings.moves_to else {
        let catalog = Catalog::clone(&binlog.meta.catalog());
        return Merger::open(binlog, &catalog, (settings, since)).await?.run().await;
    };
    let mut store = Store::open(binlog, settings.id, settings.shard).await?;
    store.move_to(&mut Store::open(binlog, settings.id, shard).await?).await?;
    let text = serde_json::to_string(&BinlogSettings { shard, moves_to: None, ..settings });
    let text = text.map_err(|error| CdcError::Invalid(error.to_string()))?;
    let change =
        Change::PutRecord { kind: KIND.into(), name: KIND.into(), from: Some(since), text };
    let moved = binlog.meta.propose(change).await;
    moved.map(drop).map_err(|error| {
        CdcError::Unavailable(format!("cannot record the binlog's new shard: {error}"))
    })
}
