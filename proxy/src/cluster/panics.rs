//! Reports a panic of one of this process's tasks to the catalog, where it raises an alarm.

use super::context::Shared;
use shardline_base::Shutdown;
use shardline_meta_client::panic::{PANIC_KIND, PANIC_NAME, ReportedPanic};
use shardline_model::change::Change;
use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Interval between checks for a new panic.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum length of the stored description, in bytes.
const DESCRIPTION_BYTES_MAX: usize = 1_000;

/// Reports new panics until it is stopped.
pub(crate) async fn report(shared: Arc<Shared>, stop: Shutdown) {
    let mut reported = 0;
    while stop.or(tokio::time::sleep(PAUSE)).await.is_some() {
        let Some(panic) = shardline_base::last_panic().filter(|one| one.count > reported) else {
            continue;
        };
        let proxy =
            shared.lease.load().as_ref().map(|lease| format!("proxy {}, ", lease.proxy_id()));
        let mut description = format!("{}task {}", proxy.unwrap_or_default(), panic.description);
        description.truncate(description.floor_char_boundary(DESCRIPTION_BYTES_MAX));
        let unix_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let text = serde_json::json!(ReportedPanic { unix_s, description }).to_string();
        let from = shared
            .meta
            .catalog()
            .records
            .get(PANIC_KIND)
            .and_then(|all| Some(all.get(PANIC_NAME)?.version));
        let change =
            Change::PutRecord { kind: PANIC_KIND.into(), name: PANIC_NAME.into(), from, text };
        if let Some(Ok(_)) = stop.or(shared.meta.propose(change)).await {
            reported = panic.count;
        }
    }
}
